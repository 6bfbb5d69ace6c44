//! Keeps logged batches whole through a backup and a restore.
//!
//! A backup takes these steps. Each has ended on all nodes before the next begins.
//!
//! 1. Each node starts a [`Recording`] of the batches that enter its log, and adds those that the log has.
//! 2. It takes a snapshot of its quorum tables.
//! 3. It seals the recording. The batches so far are *early*, and the others *late*.
//! 4. The backup finds its point in the order of the transactions.
//! 5. The recordings stop, and the backup stores them.
//!
//! No partition is written before two nodes have logged its batch. The batch stays in the logs until two
//! replicas have each partition; see `batch_log::await_replicas` for the limit. So if at most one node is not read:
//!
//! - A batch that is in no recording was either finished before step 2 and is whole, or it is absent.
//! - An early batch may be there in part. It began before the point, and a restore completes it.
//! - A late batch has no write in the snapshots. A restore completes it only if it finds one of its receipts, because it
//!   may have begun after the point.
//!
//! During a continuous backup, a batch adds a copy of itself to the captured changes before its first transaction. A
//! restore completes the batches whose copies precede its moment. A [`Completion`] makes the decisions of a restore.

mod completion;
mod recording;

pub use completion::{Completion, Finding, MissingWrite};
pub use recording::Recording;

/// The table and the range of the entries of a [`Recording`].
pub const LOG: (protocol::TableId, protocol::Range) = (crate::node::batch_log::TABLE, crate::node::batch_log::RANGE);

/// The names of the entries of an early and of a late batch. Their keys and values are those of the log.
const EARLY: &[u8] = &[1, 0];
const LATE: &[u8] = &[1, 1];
