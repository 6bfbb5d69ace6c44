//! Authenticated transport between nodes: one TCP connection per direction, with all queued messages sent as one frame.
//!
//! - [`Link`] queues messages for one peer, and [`LinkTask`] keeps it connected.
//! - [`Listener`] accepts configured, authenticated peers and passes each frame to an [`Inbound`] as a [`Batch`].
//! - [`Endpoint`] holds what they share: the key ring, the process's incarnation and the limits.
//!
//! The crate uses plain tokio tasks. Delivery is at most once. It is ordered within a connection, except for messages
//! that are held or have 2 MiB or more. Messages lost with a connection are counted; the consensus
//! protocol's timers resend them.

mod backoff;
mod batch;
mod compression;
mod counters;
mod directory;
mod endpoint;
mod error;
mod frame;
mod handshake;
mod held;
mod hello;
mod link;
mod link_task;
mod listener;
mod pieces;
mod queue;
mod receive;
mod registry;
mod settings;
mod socket;
mod successors;
#[cfg(test)]
#[path = "../tests/support/rings.rs"]
mod test_rings;
mod verdict;

pub use batch::{Batch, BatchError, Messages};
pub use counters::{Counter, HandshakeCounters, InboundCounters, LinkCounters, ListenerCounters};
pub use directory::{Directory, Signed, ask_directory};
pub use endpoint::{Endpoint, Entropy};
pub use error::Error;
pub use frame::{CutError, FrameDecoder};
pub use handshake::{HandshakeFailure, runs_earlier_release};
pub use link::{Link, SendError, link};
pub use link_task::LinkTask;
pub use listener::{Inbound, Listener};
pub use pieces::MESSAGE_MAX;
pub use protocol::handshake::{
    Candidate, FrameStatus, Introduction, LinkState, Profile, Refusal, RefusalKind, RunPosition, Versions,
};
pub use receive::Incoming;
pub use settings::Settings;
pub use successors::swap_successors;
