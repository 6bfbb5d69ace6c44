//! The seam to the node: what this port needs of it.
//!
//! Used through `Rc<dyn Backend>` on one thread. Completions may be called at once, from within the call, or at any later turn of
//! the same thread; each exactly once. One that is dropped instead is answered as an unknown outcome.

use cql_txn::Schema;
use protocol::message::{KeysListed, ListKeys, TraceSession};
use protocol::{Blob, ClusterVersion, Journey, Key, NodeId, TxnId, TxnKind};
use std::net::IpAddr;
use std::sync::Arc;

/// A transaction to coordinate.
#[derive(Clone, PartialEq, Debug)]
pub struct NewTxn {
    /// Read or write.
    pub kind: TxnKind,
    /// Whether it may go without a durable record: it reads one key and writes nothing.
    pub ephemeral_candidate: bool,
    /// All keys it touches, sorted, each once.
    pub keys: Vec<Key>,
    /// What to do, meaningful to the language.
    pub body: Blob,
    /// Whether the client asked how it went.
    pub wants_trace: bool,
}

/// Why a transaction was certainly not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The node or its peers refuse new work for now.
    Overloaded,
    /// Too much waits on its keys.
    Shed {
        /// Transactions that wait there.
        waiting: u64,
        /// *Units*: microseconds that the oldest has waited.
        oldest_us: u64,
        /// *Units*: microseconds after which it may be tried again.
        retry_after_us: u64,
    },
    /// Recovery or a competing coordinator made sure that it never executes.
    Invalidated,
    /// Too few replicas of one of its keys are alive.
    Unavailable {
        /// Replicas needed.
        required: u32,
        /// Replicas believed alive.
        alive: u32,
    },
    /// The node is stopping.
    Stopping,
    /// The transaction breaks a rule of the node: too many keys, too large.
    Refused,
    /// A bug.
    Internal,
}

/// The keys there are, or why that cannot be told just now, in words too.
pub type Listed = Result<KeysListed, (Reason, String)>;

/// Takes what became of a transaction, and how it went if that was asked for.
pub type Answered = Box<dyn FnOnce(Answer, Option<Box<Journey>>)>;

/// What became of a transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// It executed; `result` is the language's, and may itself say "rejected".
    Applied {
        /// The result, to be read by `cql_txn::decode_result`.
        result: Blob,
        /// Its id.
        txn_id: TxnId,
        /// The way it took: fast, medium, slow, ephemeral or recovery.
        path: &'static str,
    },
    /// It did not and will not execute.
    NotApplied {
        /// Why.
        reason: Reason,
        /// The same in words, with what to do.
        text: String,
        /// Its id, if it got that far.
        txn_id: Option<TxnId>,
    },
    /// Nobody knows yet; it may still execute.
    Unknown {
        /// Its id, under which the outcome can be asked for later.
        txn_id: TxnId,
    },
}

/// What is known of a transaction that somebody asks about by id.
#[derive(Clone, PartialEq, Debug)]
pub enum Ending {
    /// It executed.
    Applied {
        /// The result, as in [`Answer::Applied`].
        result: Blob,
        /// When. *Units*: microseconds since 1970, by the clocks of the cluster.
        at_us: u64,
    },
    /// It did not and will not execute.
    NotApplied {
        /// Why.
        text: String,
    },
    /// Nobody who answers knows yet.
    Unknown,
    /// It came to its end, and nobody knows any more to which.
    Forgotten,
}

/// A node as its clients see it.
#[derive(Clone, PartialEq, Debug)]
pub struct NodeInfo {
    /// Its id.
    pub id: NodeId,
    /// Address of its client port, reachable by clients; unspecified while it is unknown.
    pub address: IpAddr,
    /// Client port.
    pub port: u16,
    /// Peer port.
    pub peer_port: u16,
    /// Its places on the ring.
    pub tokens: Vec<i64>,
    /// Whether it is believed alive.
    pub is_up: bool,
    /// Version of the schema it last reported.
    pub schema_version: u64,
    /// Data centre.
    pub data_centre: String,
    /// Rack.
    pub rack: String,
}

/// A table of keyspace `accord`: what a node shows of itself, made when it is asked for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum VirtualTable {
    /// All nodes, as this one sees them.
    Nodes,
    /// The command stores of this node.
    Stores,
    /// Transactions this node is at work on.
    Transactions,
    /// Who waits for whom.
    BlockedBy,
    /// The log.
    Journal,
    /// What is held in memory.
    Caches,
    /// The links to the other nodes.
    Peers,
    /// The configuration in force.
    Settings,
    /// Everything that is counted.
    Metrics,
}

/// A value of a virtual table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Field {
    /// A `text`.
    Text(String),
    /// An `int`.
    Int(i32),
    /// A `bigint`.
    Bigint(i64),
    /// A `boolean`.
    Boolean(bool),
}

/// A row of a virtual table, by column; a column left out is null.
pub type VirtualRow = Vec<(&'static str, Field)>;

/// The node behind this port.
pub trait Backend: 'static {
    /// The schema in force here, an immutable snapshot.
    fn schema(&self) -> Arc<Schema>;

    /// The newest formats that new transactions may use.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    /// Why no transaction can be begun just now, whatever it is, in words too; asked before one is read, since refusing must cost little.
    fn refuses_all(&self) -> Option<(Reason, String)> {
        None
    }

    /// Coordinates `txn` and calls `answer` once.
    fn submit(&self, txn: NewTxn, answer: Answered);

    /// Finds out what became of a transaction of any node and calls `answer` once.
    fn find_out(&self, txn_id: TxnId, answer: Box<dyn FnOnce(Ending)>) {
        let _ = txn_id;
        answer(Ending::Unknown);
    }

    /// Finds out which keys there are and calls `answer` once.
    fn list_keys(&self, list: ListKeys, answer: Box<dyn FnOnce(Listed)>);

    /// Whether this node surely knows the schema in force. One that was away may have missed that a column was dropped and made anew, and would
    /// write where nobody reads.
    fn knows_schema(&self) -> bool {
        true
    }

    /// Calls `renewed` with true once this node knows every schema that was agreed on before the call, or with false if it cannot find out.
    fn renew_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        renewed(true);
    }

    /// Calls `agreed` once all live nodes have the schema of `version` or a later one. The port keeps the deadline.
    fn when_schema_agreed(&self, version: u64, agreed: Box<dyn FnOnce()>);

    /// All nodes, this one included.
    fn nodes(&self) -> Vec<NodeInfo>;

    /// This node.
    fn local_node(&self) -> NodeId;

    /// Name of the cluster.
    fn cluster_name(&self) -> String;

    /// Calls `answer` once with all rows of `table`; a node that shows nothing of itself has none.
    fn look(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        let _ = table;
        answer(Vec::new());
    }

    /// Lets the client ports of all other nodes know how a request of this one went.
    fn spread_trace(&self, session: &TraceSession) {
        let _ = session;
    }
}
