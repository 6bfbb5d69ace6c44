//! Reads and writes without consensus: quorum tables, and hardened tables that tolerate Byzantine nodes.
//!
//! Replicas store opaque entries and merge them by timestamp. A [`Run`] turns a CQL plan into queries and changes of
//! single partitions. A [`Node`] coordinates those, serves them as a replica, and repairs its data. For a hardened
//! table the client holds the `Run`, and a [`hardened::Verifier`] checks what the replicas say. [`conditions`] orders
//! the statements with IF on quorum tables through Accord.
//!
//! It re-exports `quorum_protocol`, `hardened_server` and `hardened_client`, so a node needs only this crate.
//!
//! The crate does no I/O. See `docs/reference/quorum.md` and `docs/reference/hardened.md`.
#![deny(missing_docs)]

pub mod backups;
pub mod conditions;
pub mod forger;
pub mod mode_change;
mod node;
mod row_pool;
pub mod statement;
mod sync_queue;

pub use hardened_server::{Backlog, Forgery, Ready, Replay, Sealed, Verification, Verified};
pub use node::{Checked, Checking, Internal, Outgoing, Signing, Slices};
pub use node::{
    Config, Counts, Culprit, Done, Effect, Evidence, Failure, Input, Interceptor, Node, NodeKeys, Outcome,
    RangeRequest, Submission,
};
pub use quorum_protocol::hardened::Roots;
pub use quorum_protocol::merkle::Page;
pub use quorum_protocol::{
    Answer, Consistency, Format, Query, Run, RunStep, continue_range_read, decode, encode, message,
};
pub use row_pool::RowPool;
pub use sync_queue::SyncQueue;

/// Hardened tables: signed writes, authenticated answers, and the policy that the administrator signs.
pub mod hardened {
    pub use hardened_client::*;
    pub use hardened_server::{Audit, Audited, Auditor, PolicyFormat};
    pub use quorum_protocol::hardened::*;
}
