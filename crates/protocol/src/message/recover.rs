//! Messages that query a transaction's status and recover it at a higher ballot.

use crate::command::Outcome;
use crate::deps::Deps;
use crate::latest_deps::LatestDeps;
use crate::numbered::numbered;
use crate::route::{Participants, Route};
use crate::status::{DepsKnown, Durability, Status};
use crate::timestamp::{Ballot, Timestamp, TxnId};
use crate::txn::Txn;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Asks all replicas to promise a ballot and return their recovery evidence.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginRecovery {
    /// The ballot to promise.
    pub ballot: Ballot,
    /// The transaction's definition.
    pub txn: Txn,
}

/// A replica's promise and recovery evidence. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverOk {
    /// Highest status over the node's stores.
    pub status: Status,
    /// The ballot at which `status` was accepted.
    pub accepted: Ballot,
    /// The witnessed, proposed or decided execution time, depending on `status`.
    pub execute_at: Option<Timestamp>,
    /// Dependencies, key by key.
    pub latest: LatestDeps,
    /// Whether the replica's vote could be part of a fast-path quorum.
    pub accepts_fast_path: bool,
    /// The replica has voted for the id, and its request had [`super::PreAccept::coordinator_vote`].
    pub coordinator_vote: bool,
    /// Some transaction proves that this one cannot have been committed on the fast path.
    pub superseding_rejects: bool,
    /// Conflicting transactions, per key, that must be decided before the recovery can proceed.
    pub wait: Deps,
    /// Conflicting transactions that are already decided. They cancel entries in other replicas' `wait`.
    pub no_wait: Vec<TxnId>,
    /// Later with-deps transactions whose coordinators' dependencies omit this one.
    pub coordinator_rejects: Deps,
    /// The outcome, if applied here.
    pub outcome: Option<Arc<Outcome>>,
    /// What the replica has stored of a split bundle, if one of its shards was abandoned. It is not encoded if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<Arc<crate::bundle::Parts>>,
}

numbered! {
    /// Why a replica gives no promise.
    pub enum RecoverRefusal {
        /// A higher ballot is promised.
        Rejected = 0,
        /// The replica has garbage-collected the transaction.
        Truncated = 1,
        /// The replica no longer owns any of the keys. Counts as a promise without evidence.
        Retired = 2,
    }
}

/// A replica's refusal to promise a recovery's ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverNack {
    /// The reason.
    pub refusal: RecoverRefusal,
    /// The highest ballot that the replica has promised.
    pub promised: Ballot,
}

numbered! {
    /// What an awaited transaction must have reached.
    pub enum AwaitUntil {
        /// Stable or later, or invalidated.
        HasStableDeps = 0,
        /// Committed or later, or its privileged coordinator has promised a ballot and so cannot take the fast path.
        CommittedOrNotFastPathCommit = 1,
        /// An execution time is decided, or it is invalidated.
        HasDecidedExecuteAt = 2,
    }
}

/// Holds a recovery until another transaction is decided. The message's transaction is the one being recovered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverAwait {
    /// The recovery's ballot.
    pub ballot: Ballot,
    /// The transaction to wait for.
    pub awaited: TxnId,
    /// The status to wait for.
    pub until: AwaitUntil,
}

numbered! {
    /// The awaited transaction's evidence about the recovered transaction's fast path. A node reports the highest value
    /// among its stores.
    pub enum AwaitVerdict {
        /// The awaited transaction does not rule out the fast path.
        Accept = 0,
        /// The replica cannot tell; the recovery must restart.
        Unknown = 1,
        /// The awaited transaction executes later without having witnessed the recovered one.
        Reject = 2,
    }
}

/// Reply to [`RecoverAwait`], sent after the awaited status is reached and synced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoverAwaitReply {
    /// The transaction waited for.
    pub awaited: TxnId,
    /// The evidence that `awaited` gives.
    pub verdict: AwaitVerdict,
    /// The keys that this reply covers.
    pub covering: Participants,
}

/// Asks for a promise without knowing the definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginInvalidation {
    /// The ballot to promise.
    pub ballot: Ballot,
}

/// Reply to [`BeginInvalidation`]. A promise is sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InvalidateReply {
    /// Whether the ballot is promised.
    pub is_promised: bool,
    /// The highest ballot that the replica has promised.
    pub promised: Ballot,
    /// Highest status over the node's stores.
    pub status: Status,
    /// The ballot at which `status` was accepted.
    pub accepted: Ballot,
    /// Whether the replica's vote could be part of a fast-path quorum.
    pub accepts_fast_path: bool,
    /// The full route, if known here.
    pub route: Option<Route>,
    /// The definition, if known here.
    pub txn: Option<Txn>,
}

/// Tells all known participants that the transaction is invalidated. Has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommitInvalidate {}

/// Asks replicas for their state of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckStatus {
    /// Only matches replies to this request; replicas do not promise it.
    pub ballot: Ballot,
}

/// One store's state of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SliceReport {
    /// The keys asked for that this store owns.
    pub keys: Participants,
    /// The transaction's status at the store.
    pub status: Status,
    /// The highest ballot that the store has promised.
    pub promised: Ballot,
    /// Ballot of the last Accept or Commit here.
    pub accepted: Ballot,
    /// Durability known here.
    pub durability: Durability,
    /// The full route, if known.
    pub route: Option<Route>,
    /// The definition, if known.
    pub txn: Option<Txn>,
    /// The witnessed, proposed or decided execution time, depending on `status`.
    pub execute_at: Option<Timestamp>,
    /// The protocol phase that `deps` comes from.
    pub deps_known: DepsKnown,
    /// Dependencies over the store's slice of the transaction.
    pub deps: Deps,
    /// The outcome, if known.
    pub outcome: Option<Arc<Outcome>>,
}

/// Reply to [`CheckStatus`]. Sent after fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckStatusReply {
    /// Whether this node is coordinating or recovering the transaction.
    pub is_coordinating: bool,
    /// One report per store.
    pub slices: Vec<SliceReport>,
}
