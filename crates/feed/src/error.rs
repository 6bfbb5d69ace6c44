//! Why a request of a consumer fails.

use protocol::Hlc;

/// Only [`Self::Unavailable`] is worth a retry.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The list of tables is malformed, or names something without a feed.
    #[error("{0}")]
    Invalid(String),
    /// The cursor is damaged or foreign.
    #[error(
        "the start must be 'oldest', 'now', 'snapshot' or a whole cursor from the feed of this cluster; after a \
         restore, start again from a snapshot"
    )]
    BadCursor,
    /// The paging state is damaged or foreign.
    #[error("the paging state is not from this query of the feed")]
    BadState,
    /// Changes after the cursor have been removed.
    #[error(
        "the cursor is too old: changes after it are no longer retained; start again from a snapshot, and raise \
         [feed] retention or max_bytes to let consumers lag further"
    )]
    TooOld,
    /// The replicas of some changes are no longer known.
    #[error("keyspace {0} has been dropped, and its changes after the cursor are gone; start again from a snapshot")]
    KeyspaceDropped(String),
    /// A shard has lost its rows, and its changes before this time.
    #[error(
        "a node has lost the only replica of some rows after the cursor, and their changes with it; start again from \
         a snapshot"
    )]
    Gap(Hlc),
    /// A selected table has got rows that are not in the feed.
    #[error("table {0} was restored from a backup after the cursor; start again from a snapshot")]
    Restored(String),
    /// A continuous backup was stopped at some time after the cursor.
    #[error("the cluster has not captured all tables since the cursor")]
    NotCaptured,
    /// Too few replicas have answered.
    #[error("the feed cannot advance: {0}; try again")]
    Unavailable(String),
    /// The node cannot issue a timestamp, so it can start no round for any shard.
    #[error("the feed cannot advance: the node has no time; try again")]
    NoTime,
    /// A replica has sent something that this build cannot read.
    #[error("the feed cannot decode {0}")]
    Unreadable(String),
}
