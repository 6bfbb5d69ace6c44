//! The transactions that the port submits, and their outcomes.

use crate::error::Error;
use cql_txn::Bound;
use cql_txn::program::contention::Owner;
use protocol::message::RangeRead;
use protocol::{Blob, Key, TableId, TxnId, TxnKind, TxnTrace, Waits};

/// A transaction to coordinate.
#[derive(Clone, PartialEq, Debug)]
pub struct NewTxn {
    /// Whether the transaction reads or writes.
    pub kind: TxnKind,
    /// Whether the transaction may run as an ephemeral read: it reads one key and writes nothing.
    pub ephemeral_candidate: bool,
    /// The keys of the transaction, sorted and distinct.
    pub keys: Vec<Key>,
    /// The encoded statement, which only `cql_txn` interprets.
    pub body: Blob,
    /// Whether the client asked for a trace.
    pub wants_trace: bool,
    /// Present if the statement is on quorum or hardened tables, so that it does not go through Accord.
    pub quorum: Option<QuorumOptions>,
    /// For DDL: the quorum table that it makes transactional.
    pub leaves_quorum: Option<TableId>,
    /// The claims of this owner do not hold it back.
    pub owner: Option<Owner>,
    /// Present if it reads this snapshot, and so is no transaction of Accord.
    pub snapshot: Option<snapshot::Point>,
    /// Whether it belongs to a write that was bound while no quorum could confirm the schema.
    pub is_schema_unconfirmed: bool,
    /// Whether it is a read that may miss the latest writes, because a later transaction checks its result.
    pub may_read_near: bool,
    /// Present for a client's write to transactional tables, if it has a driver's timestamp.
    pub stamp: Option<Box<protocol::stamp::Stamp>>,
}

impl NewTxn {
    /// A write that the node itself starts.
    pub fn write(keys: Vec<Key>, body: Blob) -> Self {
        let kind = TxnKind::Write;
        Self {
            kind,
            ephemeral_candidate: false,
            keys,
            body,
            wants_trace: false,
            quorum: None,
            leaves_quorum: None,
            owner: None,
            snapshot: None,
            is_schema_unconfirmed: false,
            may_read_near: false,
            stamp: None,
        }
    }

    /// The transaction that runs `bound` through Accord.
    pub fn of(bound: Bound, wants_trace: bool) -> Self {
        let Bound { kind, ephemeral_candidate, keys, body, .. } = bound;
        Self { kind, ephemeral_candidate, wants_trace, ..Self::write(keys, body) }
    }
}

/// The query parameters that only quorum and hardened tables use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuorumOptions {
    /// The number of the consistency level.
    pub consistency: u16,
    /// The write time of statements without USING TIMESTAMP.
    pub timestamp: Option<i64>,
    /// The number of the serial consistency level, if the request has one.
    pub serial: Option<u16>,
    /// How a quorum table runs the statement.
    pub form: Form,
    /// Whether the local levels and EACH_QUORUM count per data centre. On hardened tables they do not.
    pub counts_data_centres: bool,
}

/// How a quorum table runs a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Form {
    /// Each partition is read or written by itself.
    #[default]
    Plain,
    /// The writes of several partitions go through the batch log.
    Logged,
    /// A write with IF.
    Conditional,
    /// A read at SERIAL or LOCAL_SERIAL.
    SerialRead,
}

impl QuorumOptions {
    /// The number of the level at which a condition is decided.
    pub fn serial_consistency(&self) -> u16 {
        self.serial.unwrap_or(crate::error::CONSISTENCY_SERIAL)
    }
}

/// Why a transaction was certainly not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The node or its peers refuse new work for now.
    Overloaded,
    /// Load shedding: too many transactions are queued on one of the keys.
    Shed {
        /// The number of queued transactions.
        waiting: u64,
        /// How long the oldest queued transaction has waited, in microseconds.
        oldest_us: u64,
        /// The suggested delay before a retry, in microseconds.
        retry_after_us: u64,
    },
    /// Recovery or a competing coordinator invalidated the transaction.
    Invalidated,
    /// The write repeats another, or came after a newer one of its client.
    Objected(protocol::stamp::Objection),
    /// One of the keys has too few live replicas.
    Unavailable {
        /// Replicas needed.
        required: u32,
        /// Replicas believed alive.
        alive: u32,
    },
    /// The node is stopping or hangs, so the client should use another.
    Stopping,
    /// The transaction exceeds a limit on keys or size.
    Refused,
    /// An internal error.
    Internal,
}

/// The listed keys, or the reason and message of a refusal.
pub type Listed = Result<RangeRead, (Reason, String)>;

/// The callback that receives a transaction's outcome, and its trace if one was requested.
pub type Answered = Box<dyn FnOnce(Answer, Option<Box<TxnTrace>>)>;

/// The outcome of a submitted transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// The transaction executed. Its result may still be a CQL rejection.
    Applied {
        /// The result, to be read by `cql_txn::decode_result`.
        result: Blob,
        /// The transaction id.
        txn_id: TxnId,
        /// The consensus path: fast, medium, slow, ephemeral or recovery.
        path: &'static str,
        /// How long it has waited for other transactions.
        waits: Waits,
    },
    /// The transaction did not execute and never will.
    NotApplied {
        /// The cause, which determines the error code.
        reason: Reason,
        /// The error message for the client.
        text: String,
        /// The transaction id, if one was assigned.
        txn_id: Option<TxnId>,
    },
    /// The result or error of a statement that did not go through Accord, or an error of the port itself.
    Quorum(Result<Blob, Error>),
    /// The outcome is not known yet; the transaction may still execute.
    Unknown {
        /// The id by which the client can look up the outcome later.
        txn_id: TxnId,
    },
}

/// The outcome of a transaction that a client looks up by id.
#[derive(Clone, PartialEq, Debug)]
pub enum TxnOutcome {
    /// The transaction executed.
    Applied {
        /// The result, as in [`Answer::Applied`].
        result: Blob,
        /// The execution timestamp, in microseconds since the Unix epoch by the cluster's clocks.
        at_us: u64,
    },
    /// The transaction did not execute and never will.
    NotApplied {
        /// The reason, as a message for the client.
        text: String,
    },
    /// No reachable replica knows the outcome yet.
    Unknown,
    /// The transaction has finished and its outcome was garbage-collected.
    Forgotten,
}
