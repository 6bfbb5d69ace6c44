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
//! | [`Detector::silent`], [`Detector::cannot_serve`] | 1 s | refusing requests, readiness |
//! | [`Detector::findings`] | 3 s, or repeated suspicions | the operator |
//!
//! # Rules
//!
//! A node sends each peer a probe every 50 ms; the interval grows by as much for each further 16 peers. The probe says
//! for how long the recipient's own probe is overdue, so both ends notice a link that fails in one direction. It also
//! has the sender's verdicts, and the times of its syncs, reads and workers. The limits follow the last 4 s.
//!
//! Nodes that are not [neighbours](crate::non_neighbours) probe each other only every 500 ms, and say so in the probe. That
//! ends as soon as any node reports trouble, so all rules below then apply as between neighbours. A node suspects such a
//! peer at once if two others have found it unreachable since its last probe. Only a cut between two such nodes, or the
//! loss of a whole replica set, takes up to 600 ms to be noticed.
//!
//! *Unreachable:* The link is closed, or a probe in either direction is overdue by the *timeout*. That is twice the
//! recent gaps of the other peers or the node's own lag, and at least 100 ms. The fast path does not wait for the peer,
//! and it reads last. Its transactions are fetched from other replicas.
//!
//! *Failed:* Most other nodes have also found the peer unreachable in the last 3 s, or it says that it cannot serve.
//! Its unfinished transactions are recovered at once, without its reply.
//!
//! *Slow:* The node's syncs or reads take 40 ms, or its workers lag by 250 ms, and that is four times as long as at
//! most of its peers. Other replicas read, also for the node itself, which tries its disk in the background. Unless
//! only its reads are slow, no coordinator waits for its vote.
//!
//! *Lost:* The peer has been unreachable for eight timeouts, or for 3 s. It counts as down after those 3 s, or at once
//! if another peer with an open link is lost too. A request for a shard that then has no quorum is refused.
//!
//! *Cannot serve:* The node has lost all its peers, and has at least two. Or a slow sync has lasted 1 s, or a worker
//! has stood for 3 s, while a majority is well. A worker runs links, so for it the peers that are still heard suffice,
//! if all are well. Clients are sent to other nodes.
//!
//! *Finding:* Trouble has lasted 3 s, or has recurred five times in 12 s. Three times suffice if each took a second.
//! The operator sees the node and the reason.
//!
//! *Distance:* The shortest round trip of the probes in the last 15 to 30 s. Requests prefer near peers, and their timers
//! allow for it.
//!
//! If one link is cut, neither end has failed. Each misses the transactions of the other, so both read at a replica
//! that reaches them both.
//!
//! A node that serves only hardened tables takes [only what a peer says about itself](Probe::only_about). A liar can then
//! blame no other node, and a node refuses requests only for a hang that it has measured itself.
//!
//! Suspicions give a transaction at most 16 *early checks* at each store, beside its regular progress checks. A
//! transaction above 1 MiB or 1,024 keys gets none, because it may itself have stalled its coordinator.

mod distance;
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
