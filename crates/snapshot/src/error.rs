//! Why a snapshot cannot be opened or read.

use protocol::message::SnapshotLoss;

/// A request may be repeated after any error but [`Self::Lost`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot cannot go on. Clients recognize the message by the words before the colon.
    #[error("snapshot lost: {}; start again with a new snapshot", cause(.0))]
    Lost(SnapshotLoss),
    /// The replicas have as many snapshots as they may.
    #[error("too many snapshots are open ([snapshots] count_max); try again, or cancel one of accord.snapshots")]
    Full,
    /// Too few replicas have answered.
    #[error("too few replicas of a shard have answered for the snapshot; try again")]
    Unavailable,
    /// No replica that holds the snapshot has read it in time.
    #[error("the replicas of the snapshot are slow, or wait for an earlier transaction; try again")]
    TimedOut,
}

fn cause(loss: &SnapshotLoss) -> &'static str {
    match loss {
        SnapshotLoss::Unknown => {
            "no replica of some rows holds it, because they have restarted or moved, or were down when it began"
        }
        SnapshotLoss::Moved => "some rows have moved to other replicas",
        SnapshotLoss::Evicted => "its replicas needed the memory or the disk space",
        SnapshotLoss::Idle => "it has expired, because it was not read for [snapshots] idle_max",
        SnapshotLoss::TooOld => "it has expired, because it is older than [snapshots] age_max",
        SnapshotLoss::TableChanged => {
            "a table or view of the statement was created, truncated or dropped after it began"
        }
        SnapshotLoss::Released => "it has ended with its transaction or its last page",
        SnapshotLoss::Cancelled => "it was cancelled",
    }
}
