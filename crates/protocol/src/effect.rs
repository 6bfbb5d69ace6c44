//! Effects: the I/O that a state machine asks its actor, or the simulator, to perform.

use crate::bytes::{Blob, Bytes};
use crate::command::CommandDiff;
use crate::id::{NodeId, RequestId};
use crate::key::{Key, Range};
use crate::message::{Apply, Message, RangeRead, Reply, Stable};
use crate::node_set::NodeSet;
use crate::outcome::{ClientOutcome, NotApplied, Path};
use crate::route::Scope;
use crate::row_query::RowQuery;
use crate::semantics::Semantics;
use crate::status::Durability;
use crate::time::Micros;
use crate::timestamp::{Hlc, Timestamp, TxnId};
use crate::txn::Txn;
use crate::txn_trace::TxnTrace;
use crate::{invariant, paranoid};
use smallvec::SmallVec;

/// The number of a journal batch: the count of batches that one store has appended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BatchNumber(pub u64);

/// Matches a store's reply to its request. The node's `FanIn` assigns it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ticket(pub u64);

/// An action to perform. Effects are performed in order.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Append a delta to the journal. All deltas of one turn form one batch.
    Append {
        /// The transaction.
        txn_id: TxnId,
        /// What changed.
        diff: CommandDiff,
    },
    /// Send a message to nodes, which may include the local node.
    Send {
        /// The recipients.
        to: NodeSet,
        /// The message, identical for all recipients.
        message: Message,
    },
    /// Reply to a request once the store's journal is durable up to `after`.
    Reply {
        /// The requesting node.
        to: NodeId,
        /// Identifies the request.
        ticket: Ticket,
        /// The answer.
        reply: Reply,
        /// The batch that must be durable first; zero if the reply need not wait for fsync.
        after: BatchNumber,
    },
    /// Tell a client how its transaction ended.
    Answer {
        /// The client's request.
        request: RequestId,
        /// The transaction, unless none was begun.
        txn_id: Option<TxnId>,
        /// The transaction's outcome.
        outcome: ClientOutcome,
        /// The transaction's trace, if the client requested one.
        txn_trace: Option<Box<TxnTrace>>,
    },
    /// A client request is being retried under a new transaction id. The client is not told; history checkers use this.
    Again {
        /// The client's request.
        request: RequestId,
        /// The previous id, which never takes effect.
        txn_id: TxnId,
        /// The transaction body.
        body: Blob,
    },
    /// Return the partitions that a range scan requested.
    Listed {
        /// The client's request.
        request: RequestId,
        /// The partitions, or the reason why they could not be listed.
        listed: Result<RangeRead, NotApplied>,
    },
    /// Read the record of a transaction back from the log.
    Load {
        /// The transaction.
        txn_id: TxnId,
    },
    /// Query the rows as they are after all earlier effects. The answer comes back as an input at any later time.
    QueryRows(RowQuery),
    /// Apply writes of one transaction to partitions.
    WriteRows {
        /// The version of every cell written.
        at: Timestamp,
        /// One opaque write per key.
        writes: SmallVec<(Key, Bytes), 2>,
    },
    /// Start a progress check: query the transaction's status and complete it if necessary.
    ProgressCheck(ProgressCheck),
    /// Pass a decision learned from other replicas to the local stores.
    Propagate(Box<Propagate>),
    /// Stop the node, because continuing could break consistency.
    Fatal {
        /// The reason, for the operator.
        why: String,
    },
    /// Report an event to metrics and traces.
    Note(Note),
}

/// A store's request that its node's coordinator check on a transaction that makes no progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProgressCheck {
    /// The transaction.
    pub txn_id: TxnId,
    /// The transaction's known keys.
    pub scope: Scope,
    /// The definition, if the store knows it.
    pub txn: Option<Txn>,
    /// The number of earlier progress checks by this store for the transaction.
    pub attempt: u32,
    /// Whether only a suspicion has caused the check. It then starts no recovery unless the coordinator has failed.
    pub is_early: bool,
    /// Whether the replicas cannot reach each other, so that the coordinator must also tell them what it learns.
    pub is_for_peers: bool,
}

/// A decision about a transaction, learned from other replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Propagate {
    /// The transaction.
    pub txn_id: TxnId,
    /// The transaction's known keys.
    pub scope: Scope,
    /// The decision.
    pub learned: Learned,
    /// How widely the outcome is persisted.
    pub durability: Durability,
}

/// State that may be copied from another replica without a quorum, because it is final.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Learned {
    /// The transaction never executes.
    Invalidated,
    /// The transaction's final execution time and dependencies.
    Stable(Stable),
    /// The transaction's outcome.
    Applied(Apply),
    /// The local node is far behind its peers. This concerns no particular transaction.
    Behind(Behind),
}

/// Tells the local stores that catch-up is running, so that they limit the work that would wait for it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Behind {
    /// Catch-up has requested the missed transactions with ids below this time.
    pub fetched_below: Hlc,
    /// Shards whose other replicas currently form a quorum without this node.
    pub optional_ranges: Vec<Range>,
    /// Monotonic time at which this notice expires unless it is renewed.
    pub expires: Micros,
}

/// A protocol event, for metrics and traces.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Note {
    /// The original coordinator chose a path.
    PathTaken(Path),
    /// A recovery started.
    RecoveryStarted,
    /// A recovery came to this branch of the decision procedure.
    Recovery(RecoveryBranch),
    /// An invalidation without a known definition started.
    InvalidationStarted,
    /// A coordination was preempted by a higher ballot.
    Preempted,
    /// A transaction was refused before its path was chosen.
    Rejected,
    /// A replica soft-rejected a transaction because of the backlog on its keys.
    SoftReject,
    /// A transaction was aborted because too many replicas soft-rejected it.
    Shed,
    /// A read was sent to another replica, because the first was slow or could not serve it.
    AnotherReader,
    /// A write that reads nothing completed without a read round.
    BlindWrite,
    /// A transaction has got all its data, some of them remote, without a read round.
    EarlyRead,
    /// The nearest replicas have served a read alone.
    NearRead,
    /// A client's transaction was invalidated and retried under a new id.
    BegunAgain,
    /// A bundle began.
    Bundle,
    /// A client's transaction began in a bundle.
    Bundled,
    /// A member of a bundle had no effect, and runs again alone.
    Unbundled,
    /// Some members of a bundle executed while the others still waited for their keys.
    BundleSplit,
    /// A message about a transaction from beyond the clock-skew bound was refused.
    ClockSkew,
    /// All replicas of some shards agreed to advance the GC watermark.
    Settled,
    /// Replicas' checksums for a period differed, so they compare their transaction ids.
    Recounted,
}

/// The branches of the recovery decision procedure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RecoveryBranch {
    /// A replica has invalidated the transaction: broadcast the invalidation.
    FoundInvalidated,
    /// A replica accepted an invalidation: complete it.
    FoundAcceptedInvalidate,
    /// A replica accepted a proposal: propose it again.
    FoundAccepted,
    /// A replica committed the transaction: commit, then execute.
    FoundCommitted,
    /// A replica has the final dependencies: execute.
    FoundStable,
    /// A replica has the outcome: broadcast it.
    FoundApplied,
    /// Decided, but some keys' dependencies had to be proposed again.
    PartialDeps,
    /// Some keys had no proposed dependencies and earlier conflicts had to be decided first.
    AwaitedBareKeys,
    /// No proposal was accepted, and enough votes rule out a fast-path decision.
    RejectedByVotes,
    /// No proposal was accepted, and the privileged coordinator has promised the recovery's ballot, so it can no longer
    /// decide.
    RejectedByCoordinator,
    /// No proposal was accepted, and a later transaction did not witness the recovered one.
    RejectedByWitness,
    /// No proposal was accepted, and the fast path may have been taken: propose the id as execution time.
    ProposedAtId,
    /// Like `ProposedAtId`, after waiting for earlier conflicting transactions to be decided.
    AwaitedThenProposed,
    /// An awaited transaction executes later without having witnessed the recovered one.
    AwaitedThenRejected,
    /// An awaited transaction gave no evidence: restart the recovery.
    AwaitedUnknown,
}

impl RecoveryBranch {
    /// Every branch, for coverage counters.
    pub const ALL: [Self; 15] = [
        Self::FoundInvalidated,
        Self::FoundAcceptedInvalidate,
        Self::FoundAccepted,
        Self::FoundCommitted,
        Self::FoundStable,
        Self::FoundApplied,
        Self::PartialDeps,
        Self::AwaitedBareKeys,
        Self::RejectedByVotes,
        Self::RejectedByCoordinator,
        Self::RejectedByWitness,
        Self::ProposedAtId,
        Self::AwaitedThenProposed,
        Self::AwaitedThenRejected,
        Self::AwaitedUnknown,
    ];
}

/// The effects of one turn, in order. Each reply carries the journal position that it must wait for.
#[derive(Debug, Default)]
pub struct Effects {
    list: Vec<Effect>,
    appended: BatchNumber,
    batch_open: bool,
}

impl Effects {
    /// An empty list for a store whose last appended batch is `appended`.
    pub fn after(appended: BatchNumber) -> Self {
        Self { list: Vec::new(), appended, batch_open: false }
    }

    /// Reuses the buffer for another turn.
    pub fn restart(&mut self, appended: BatchNumber) {
        paranoid!(self.list.is_empty(), "the effects of a turn are performed before the next turn");
        self.list.clear();
        self.appended = appended;
        self.batch_open = false;
    }

    /// Adds a delta to this turn's batch.
    pub fn append(&mut self, txn_id: TxnId, diff: CommandDiff) {
        invariant!(
            diff.also_durable.is_none()
                || (diff.durability.is_some() && diff.status.is_none() && diff.promised.is_none()),
            "replay takes only the durability from a delta for several commands"
        );
        if !self.batch_open {
            self.batch_open = true;
            self.appended = BatchNumber(self.appended.0 + 1);
        }
        self.list.push(Effect::Append { txn_id, diff });
    }

    /// Queues a reply. If [`crate::message::ReplyVerb::requires_fsync`], it is sent only after all earlier journal
    /// appends are durable.
    ///
    /// It waits for the last append and not for a record of its own, because the reply to a duplicate request appends
    /// nothing.
    pub fn reply(&mut self, to: NodeId, ticket: Ticket, reply: Reply) {
        let after = if reply.verb.requires_fsync() { self.appended } else { BatchNumber::default() };
        self.list.push(Effect::Reply { to, ticket, reply, after });
    }

    /// Queues a reply that waits for all earlier journal appends, whatever its kind.
    pub fn reply_durable(&mut self, to: NodeId, ticket: Ticket, reply: Reply) {
        self.list.push(Effect::Reply { to, ticket, reply, after: self.appended });
    }

    /// Returns whether this build can execute `txn`. If it cannot, queues [`Effect::Fatal`].
    #[must_use]
    pub fn require_format(&mut self, semantics: &dyn Semantics, txn: &Txn) -> bool {
        let Err(error) = semantics.check_format(&txn.body) else { return true };
        self.list.push(Effect::Fatal { why: error.to_string() });
        false
    }

    /// Adds any other effect.
    pub fn push(&mut self, effect: Effect) {
        self.list.push(effect);
    }

    /// The position of the last batch appended, this turn's included.
    pub fn appended(&self) -> BatchNumber {
        self.appended
    }

    /// Whether this turn appended anything.
    pub fn has_batch(&self) -> bool {
        self.batch_open
    }

    /// Takes the effects out, keeping the buffer.
    pub fn drain(&mut self) -> std::vec::Drain<'_, Effect> {
        self.list.drain(..)
    }

    /// The effects so far.
    pub fn as_slice(&self) -> &[Effect] {
        &self.list
    }
}
