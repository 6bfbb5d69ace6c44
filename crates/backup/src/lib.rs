//! Consistent online backups. See `docs/backup.md`.
//!
//! A [`Barrier`] chooses a point of the transaction order, and finds replicas that together hold exactly the writes
//! before it. A [`Merge`] joins their pages into one sorted stream, which is stored as parts and a [`Manifest`].
//! [`Restore`] adapts the schema to a new cluster, and a [`Load`] distributes the parts. After a lost quorum, a
//! [`salvage`] takes the place of the barrier. A [`lease`] keeps two commands from writing to one bucket prefix.
//!
//! Only the `storage` module performs I/O.
#![deny(missing_docs)]

mod barrier;
mod coverage;
pub mod lease;
mod load;
mod manifest;
mod merge;
pub mod part;
pub mod pieces;
mod restore;
pub mod salvage;
#[cfg(feature = "storage")]
pub mod storage;
pub mod wire;

pub use barrier::{Barrier, BarrierStep, Round};
pub use coverage::Coverage;
pub use load::{Load, LoadRound};
pub use manifest::{BackupId, Manifest, SalvageRecord, Section, Stage};
pub use merge::{Merge, Rules};
pub use restore::{Restore, placement, staging_prefix, unfinished_restore};
