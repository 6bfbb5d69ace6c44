//! Consistent online backups. See `docs/reference/backups.md`.
//!
//! A [`Barrier`] chooses a point of the transaction order, and finds replicas that together hold exactly the writes
//! before it. A [`Merge`] joins their pages into one sorted stream, which is stored as parts and a [`Manifest`].
//! [`Restore`] adapts the schema to a new cluster, and a [`Load`] distributes the parts. After a lost quorum, a
//! [`salvage`] takes the place of the barrier. A [`lease`] keeps two commands from writing to one bucket prefix.
//!
//! A continuous backup adds [`Segment`]s of changes to full backups. [`chain`] decides which times they can restore,
//! and a [`Moment`] is the state at one of them. A [`Graft`] takes one table into a cluster that is in use.
//!
//! Only the `storage` module performs I/O.
#![deny(missing_docs)]

mod barrier;
pub mod chain;
mod coverage;
mod graft;
mod groups;
pub mod lease;
mod load;
mod manifest;
mod merge;
mod moment;
pub mod part;
pub mod pieces;
mod restore;
pub mod salvage;
#[cfg(test)]
mod schema_tests;
mod segment;
pub mod serve;
#[cfg(feature = "storage")]
pub mod storage;
pub mod wire;

pub use barrier::{Barrier, BarrierStep, Round};
pub use coverage::Coverage;
pub use graft::{Graft, Place};
pub use groups::Groups;
pub use load::{Load, LoadRound};
pub use manifest::{BackupId, Manifest, SalvageRecord, Section, Stage};
pub use merge::{Merge, Rules};
pub use moment::{Moment, TableName, bypasses_feed};
pub use restore::{Restore, placement, staging_prefix, unfinished_restore};
pub use segment::{Segment, Span};
