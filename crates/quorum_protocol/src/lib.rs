//! What the nodes and the clients of quorum and hardened tables share.
//!
//! Replicas store opaque entries and merge them by timestamp. A [`Run`] turns a CQL plan into queries and changes of
//! single partitions, which travel in a [`message`]. [`hardened`] has the signed writes and the policy.
#![deny(missing_docs)]

pub mod codec;
mod consistency;
pub mod fingerprint;
pub mod format;
pub mod hardened;
pub mod merkle;
pub mod message;
mod mutant;
pub mod query;
pub mod run;

pub use codec::{decode, encode};
pub use consistency::Consistency;
pub use fingerprint::continue_range_read;
pub use format::Format;
pub use query::{Answer, Query};
pub use run::{Run, RunStep};
