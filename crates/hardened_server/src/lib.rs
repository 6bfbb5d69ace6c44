//! Keeps forged and revoked writes out of the rows that a node stores for hardened tables.
//!
//! A [`Backlog`] holds the writes of clients until their signatures are verified, an [`Audit`] verifies what a peer
//! sends, and [`PolicyFormat`] applies revocations to stored entries. The node itself is in the `quorum` crate, because
//! both kinds of table share its reads, writes and repair.
#![deny(missing_docs)]

mod audit;
mod backlog;
mod policy_format;

pub use audit::{Audit, Audited, Auditor};
pub use backlog::{Backlog, Forgery, Ready, Replay, Sealed, Verification, Verified};
pub use policy_format::PolicyFormat;
