//! Why a snapshot cannot be opened or read.

use protocol::message::SnapshotLoss;

/// A request may be repeated unless the message of its error starts with `snapshot lost:`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot cannot go on. Clients recognize the message by the words before the colon.
    #[error("snapshot lost: {}; start again with a new snapshot", cause(.0))]
    Lost(SnapshotLoss),
    /// The token is that of another role, which may have had other permissions when the snapshot began.
    #[error("snapshot lost: another role has opened it; start again with a new snapshot")]
    OtherRole,
    /// The statement cannot be prepared, with this error, in a schema that is newer than the snapshot.
    #[error("snapshot lost: the schema has changed after it began, and the statement is not valid now: {0}")]
    NoLongerValid(String),
    /// The replicas have as many snapshots as they may, and the role has its share of them.
    #[error("too many snapshots are open ([snapshots] count_max); try again, or cancel one of accord.snapshots")]
    Full,
    /// Too few replicas have answered.
    #[error("too few replicas of a shard have answered for the snapshot; try again")]
    Unavailable,
    /// See [`feed::coverage::why_stuck`].
    #[error("{}", feed::coverage::STUCK)]
    Stuck,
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
        SnapshotLoss::Evicted => "its replicas needed the memory, the disk space or its place for another snapshot",
        SnapshotLoss::Idle => "it has expired, because it was not read for [snapshots] idle_max",
        SnapshotLoss::TooOld => "it has expired, because it is older than [snapshots] age_max",
        SnapshotLoss::TableChanged => {
            "a table or view of the statement was created, truncated, altered, dropped or granted to the role after it began"
        }
        SnapshotLoss::Released => "it has ended with its transaction or its last page",
        SnapshotLoss::Cancelled => "it was cancelled, or its role was dropped",
    }
}
