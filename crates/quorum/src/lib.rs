//! Reads and writes without consensus: quorum tables, and hardened tables that tolerate Byzantine nodes.
//!
//! Replicas store opaque entries and merge them by timestamp. A [`Run`] turns a CQL plan into queries and changes of
//! single partitions. A [`Node`] coordinates those, serves them as a replica, and repairs its data. For a hardened
//! table the client holds the `Run`, and a [`hardened::Verifier`] checks what the replicas say. [`conditions`] orders
//! the statements with IF on quorum tables through Accord.
//!
//! The crate does no I/O. See `docs/reference/quorum.md` and `docs/reference/hardened.md`.
#![deny(missing_docs)]

mod backlog;
mod codec;
pub mod conditions;
mod consistency;
mod fingerprint;
mod format;
pub mod hardened;
pub mod message;
pub mod mode_change;
mod node;
mod query;
mod run;
mod sync_queue;

pub use backlog::{Backlog, Forgery, Ready, Replay, Roots, Sealed, Verification, Verified};
pub use codec::{decode, encode};
pub use consistency::Consistency;
pub use fingerprint::continue_range_read;
pub use format::Format;
pub use node::{Checked, Checking, Internal, Outgoing, Signing, Slices};
pub use node::{
    Config, Counts, Culprit, Done, Effect, Evidence, Failure, Input, Interceptor, Node, NodeKeys, Outcome, Page,
    RangeRequest, Submission,
};
pub use query::{Answer, Query};
pub use run::{Run, RunStep};
pub use sync_queue::SyncQueue;
