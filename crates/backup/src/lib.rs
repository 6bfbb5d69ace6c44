//! Consistent online backups. See `docs/reference/backups.md`.
//!
//! A [`Barrier`] chooses a point of the transaction order, and finds replicas that together hold exactly the writes
//! before it. A [`Merge`] joins their pages into one sorted stream, which is stored as parts and a [`Manifest`].
//! [`Restore`] adapts the schema to a new cluster, and a [`Load`] distributes the parts. After a lost quorum, a
//! [`salvage`] takes the place of the barrier. A [`bucket_lock`] keeps two commands from writing to one bucket prefix.
//!
//! A continuous backup adds [`Segment`]s of changes to full backups, on a [`schedule`]. The [`Inventory`] of its [`Files`]
//! says which tables and times it can restore, and a [`Moment`] is the state at one of them. A [`Graft`] takes a table or
//! a keyspace into a cluster that is in use.
//!
//! The crate performs no I/O. `backup_commands` puts these rules together.
//!
//! A backup stores entries, not CQL. Entries keep write times, expiry times and signatures, and a restore loads them
//! without consensus.
//!
//! A backup is neither a transaction nor a sync point. A sync point needs every replica, and a backup must work while
//! one is down. Closing only a majority is not enough, because a recovery may still commit a transaction that the other
//! replicas have voted for.
#![deny(missing_docs)]

mod barrier;
pub mod bucket_lock;
pub mod command_version;
mod coverage;
mod envelope;
mod files;
mod graft;
mod groups;
mod inventory;
pub mod ledger;
#[cfg(test)]
mod leftover_tests;
mod load;
mod manifest;
mod merge;
mod moment;
pub mod origin;
pub mod part;
pub mod pieces;
mod refusal;
mod restore;
pub mod salvage;
pub mod schedule;
#[cfg(test)]
mod schema_tests;
mod segment;
pub mod serve;
mod times;
pub mod wire;

pub use barrier::{Barrier, BarrierStep, Round};
pub use coverage::Coverage;
pub use envelope::{Cipher, Envelope};
pub use files::{Files, Full};
pub use graft::{Graft, Place};
pub use groups::Groups;
pub use inventory::{Inventory, Obstacle, Offer, Route, Subject};
pub use load::{Load, LoadRound};
pub use manifest::{BackupId, Manifest, Omission, SalvageRecord, Section, Stage};
pub use merge::{Merge, Rules};
pub use moment::{Choice, Moment, TableName, bypasses_feed};
pub use restore::{Restore, placement, staging_prefix, unfinished_restore};
pub use segment::{Segment, SegmentId};
pub use times::{Span, Times};
