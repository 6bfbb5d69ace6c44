//! The failure detector. It judges each peer in both directions, and the node's own disk and workers.
//!
//! Every limit is a multiple of what the other nodes have lately shown, so a cluster that is evenly busy suspects no
//! node. Only the gaps between probes count and not their travel time, so distance causes no suspicion either.
//!
//! The more a wrong verdict costs, the more evidence it needs:
//!
//! | verdict | after about | used for |
//! |---|---|---|
//! | [`Detector::suspicions`] | 150 ms | recovery, the choice of readers, the fast path's wait |
//! | [`Detector::lost`], [`Detector::cannot_serve`] | 1 s | refusing requests, readiness |
//! | [`Detector::findings`] | 3 s, or repeated suspicions | the operator |

mod history;
mod local;
mod machine;
mod message;
mod peer;
#[cfg(test)]
mod tests;

pub use local::{Local, Operations};
pub use machine::{Detector, Finding, PeerReport};
pub use message::{Delays, PREFIX, Probe, Trouble};

use protocol::Micros;

/// The interval at which the host calls [`Detector::tick`]. A later call counts as a pause of the node.
pub const TICK: Micros = Micros::from_millis(25);

/// Uninterrupted trouble is reported to the operator after this time.
const LASTING: Micros = Micros::from_secs(3);
