//! Transaction outcomes as reported to clients.

use crate::bytes::Blob;
use crate::message::Backlog;
use crate::node_set::NodeSet;
use crate::stamp::Objection;
use crate::time::Micros;
use crate::timestamp::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

const RETRY_MIN: Micros = Micros(10_000);
const RETRY_MAX: Micros = Micros::from_secs(10);

/// The protocol path on which a transaction was decided.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Path {
    /// A fast quorum of every shard voted for the id as execution time.
    Fast,
    /// A majority voted for the id as execution time, followed by an Accept round.
    Medium,
    /// Accept and Commit rounds.
    Slow,
    /// A read without a durable record.
    Ephemeral,
    /// A recovery coordinator completed the transaction.
    Recovery,
}

impl Path {
    /// The name used in metrics and in the custom payload.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Medium => "medium",
            Self::Slow => "slow",
            Self::Ephemeral => "ephemeral",
            Self::Recovery => "recovery",
        }
    }
}

/// The backlog that made backlog control abort a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shed {
    /// The largest backlog that a replica reported for the transaction's keys.
    pub backlog: Backlog,
    /// The replicas that soft-rejected the transaction.
    pub nodes: NodeSet,
    /// Whether the backlog is instead the queue of the coordinator's worker, which has transactions on any keys.
    pub is_of_worker: bool,
}

impl Shed {
    /// The suggested retry delay: the mean age of the waiting transactions.
    pub fn retry_after(&self) -> Micros {
        Micros(self.backlog.sum_age / self.backlog.count.max(1)).clamp(RETRY_MIN, RETRY_MAX)
    }
}

/// Why a transaction never took and never will take effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NotApplied {
    /// Admission control refused the transaction: too many are in flight.
    Overloaded,
    /// Durably invalidated.
    Invalidated,
    /// A replica rejected the PreAccept, and the transaction was durably invalidated.
    Rejected,
    /// The backlog on the transaction's keys was too large, and it was durably invalidated.
    Shed(Shed),
    /// Not enough replicas could be asked, or a read was not answered in time.
    Unavailable,
    /// The transaction's keys belong to no shard of this cluster.
    Misplaced,
    /// No node has a record of the transaction, and its id is too old to be accepted now.
    Unheard,
    /// A replica objected to the write's stamp, and it was durably invalidated. Another attempt may have been applied.
    Objected(Objection),
}

impl fmt::Display for Shed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Backlog { count, max_age, .. } = self.backlog;
        let nodes: Vec<String> = self.nodes.iter().map(|node| node.to_string()).collect();
        let place = if self.is_of_worker { "wait for a busy worker" } else { "on the same keys wait" };
        write!(f, "{count} transactions {place}, the oldest for {} ms (reported by ", max_age / 1000)?;
        write!(
            f,
            "{}); this transaction was not applied: try again in {} ms",
            nodes.join(", "),
            self.retry_after().0 / 1000
        )
    }
}

impl fmt::Display for NotApplied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Overloaded => "the node has too many transactions in flight; try again shortly",
            Self::Invalidated => "the transaction was invalidated and has no effect; it is safe to try again",
            Self::Rejected => "the transaction reached a replica too late, or one that is far behind, and was invalidated; it is safe to try again",
            Self::Shed(shed) => return shed.fmt(f),
            Self::Objected(objection) => return objection.fmt(f),
            Self::Unavailable => {
                "not enough replicas are reachable, or the read has waited too long for a blocked transaction \
                 (see accord.blocked_by); nothing was applied"
            }
            Self::Misplaced => "the keyspace has no replicas yet, or has been dropped",
            Self::Unheard => "no node has a record of the transaction and its id has expired; it has no effect",
        })
    }
}

/// How long a client's transaction has waited for others in its last attempt, by its coordinator's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Waits {
    /// From its arrival at the coordinator to its start.
    pub queue: Micros,
    /// From its decision to the arrival of its read data, or the second round of an ephemeral read. It is zero if no vote
    /// has reported a conflicting transaction that was unapplied or later.
    pub dependencies: Micros,
}

/// The outcome reported to a client. An unknown outcome is never reported as a failure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientOutcome {
    /// The transaction took effect.
    Applied {
        /// The result blob of the semantics.
        result: Blob,
        /// The path on which it was decided.
        path: Path,
        /// The execution time.
        at: Timestamp,
        /// The waits. A lookup by transaction id has none.
        waits: Waits,
    },
    /// The transaction did not and will not take effect.
    NotApplied(NotApplied),
    /// The transaction may have taken effect, or may do so later.
    Unknown,
    /// The outcome has been garbage-collected. Only a lookup by transaction id returns this.
    Forgotten,
}
