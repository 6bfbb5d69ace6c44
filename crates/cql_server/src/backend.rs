//! The interface through which the client port uses its node.
//!
//! The port calls it on one thread. The node calls each callback exactly once on that thread, either during the call or
//! later. If the node drops a callback instead, the client receives an unknown outcome.

use crate::error::Error;
use crate::security::Security;
use cql_txn::program::contention::Owner;
use cql_txn::{Bound, Schema};
use protocol::message::{ListKeys, RangeRead, SnapshotId, TraceSession};
use protocol::{Blob, ClusterVersion, Key, NodeId, TableId, TxnId, TxnKind, TxnTrace, Waits};
use std::net::IpAddr;
use std::sync::Arc;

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
    /// For DDL: the id and replication group of the quorum table that it makes transactional.
    pub leaves_quorum: Option<(TableId, u8)>,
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

impl NewTxn {
    /// The transaction that runs `bound` through Accord.
    pub fn of(bound: Bound, wants_trace: bool) -> Self {
        let Bound { kind, ephemeral_candidate, keys, body, .. } = bound;
        Self {
            kind,
            ephemeral_candidate,
            keys,
            body,
            wants_trace,
            quorum: None,
            leaves_quorum: None,
            owner: None,
            snapshot: None,
            is_schema_unconfirmed: false,
            may_read_near: false,
            stamp: None,
        }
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

/// A node as its clients see it.
#[derive(Clone, PartialEq, Debug)]
pub struct NodeInfo {
    /// The node id.
    pub id: NodeId,
    /// The address at which clients reach the node; the unspecified address while it is unknown.
    pub address: IpAddr,
    /// Client port.
    pub port: u16,
    /// Peer port.
    pub peer_port: u16,
    /// The node's tokens on the ring.
    pub tokens: Vec<i64>,
    /// Whether the local node considers this node alive.
    pub is_up: bool,
    /// The schema version reported for the node.
    pub schema_version: u64,
    /// Data centre.
    pub data_centre: String,
    /// Rack.
    pub rack: String,
}

/// A table of keyspace `accord`. Its rows are computed from the node's state on each read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum VirtualTable {
    /// All nodes, as this one sees them.
    Nodes,
    /// The command stores of this node.
    Stores,
    /// Active transactions on this node.
    Transactions,
    /// Blocked transactions and their blockers.
    BlockedBy,
    /// The state of the journal.
    Journal,
    /// The memory use of caches.
    Caches,
    /// The memory of each part of the node, and its bound.
    Memory,
    /// The links to the other nodes.
    Peers,
    /// The effective configuration.
    Settings,
    /// All metrics.
    Metrics,
    /// The hits and misses of the caches of role data.
    AuthCaches,
    /// Storage reads per table.
    TableReads,
    /// The `keys` and `bytes` that this node stores for each `table_id`. The size estimates are computed from them.
    TableSizes,
    /// What nodes and clients of hardened tables were caught doing.
    Evidence,
    /// The problems that this node knows of.
    Health,
    /// The tables that are changing from `'off'` to `'full'`.
    ModeChanges,
    /// The open snapshots that this node holds.
    Snapshots,
    /// The snapshots that it holds only for repeated requests.
    RetainedSnapshots,
    /// What this node stores of each table.
    Sizes(SizeTable),
}

/// A virtual table about the sizes of tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SizeTable {
    /// `accord.table_sizes`
    Tables,
    /// `accord.largest_partitions`
    LargestPartitions,
    /// `system_views.disk_usage`
    DiskUsage,
    /// `system_views.max_partition_size`
    MaxPartitionSize,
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

/// What a node knows about the age of its schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SchemaState {
    /// The node has every acknowledged change.
    Current,
    /// The node may have missed a change, and a refresh would tell.
    Stale,
    /// The node may have missed a change, and reaches too few nodes to find out. It serves with a warning.
    Unconfirmed,
}

/// The node behind this port.
pub trait Backend: 'static {
    /// An immutable snapshot of this node's current schema.
    fn schema(&self) -> Arc<Schema>;

    /// Like [`Self::schema`], without the keyspaces and tables of the policy, and with the tables that those hide.
    fn ordinary_schema(&self) -> Arc<Schema> {
        self.schema()
    }

    /// The node's access control. The port calls this once. The node must install each write to the roles key in it.
    fn security(&self) -> Security {
        Security::default()
    }

    /// Whether this node is a founder that its peers have not admitted yet.
    fn awaits_founding(&self) -> bool {
        false
    }

    /// Whether the cluster stores roles. If not, only `admin` can log in, with the password of the node's settings.
    fn stores_roles(&self) -> bool {
        true
    }

    /// Whether transactions still run at the time at which this node stopped, because no majority has told it the present.
    fn is_time_behind(&self) -> bool {
        false
    }

    /// Why the node runs no statement on tables: its clock is far ahead, and no operator has accepted it.
    fn clock_refusal(&self) -> Option<String> {
        None
    }

    /// Whether writes with USING TIMESTAMP are refused, because the cluster has given write times that lie in the future.
    fn refuses_timestamps(&self) -> bool {
        false
    }

    /// The time of transaction ids.
    fn cluster_time(&self) -> protocol::Micros {
        protocol::Micros(self.now_us())
    }

    /// The time for `now()` and traces, in microseconds since 1970.
    fn now_us(&self) -> u64 {
        let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or_default()
    }

    /// The newest formats that new transactions may use.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    /// The reason and message if the node currently refuses every transaction. The port checks this before it binds a
    /// statement, to keep refusals cheap.
    fn refuses_all(&self) -> Option<(Reason, String)> {
        None
    }

    /// Whether much data of earlier transactions still waits for the disk or for a peer.
    fn is_congested(&self) -> bool {
        false
    }

    /// The node's claims, if its cluster has them.
    fn claims(&self) -> Option<crate::NodeClaims> {
        None
    }

    /// Coordinates `txn` and calls `answer` once.
    fn submit(&self, txn: NewTxn, answer: Answered);

    /// Looks up the outcome of a transaction from any coordinator, and calls `answer` once.
    fn lookup_outcome(&self, txn_id: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>) {
        let _ = txn_id;
        answer(TxnOutcome::Unknown);
    }

    /// Reads a page of the feed, and calls `answer` once.
    fn read_feed(&self, query: crate::FeedQuery, answer: Box<dyn FnOnce(Result<feed::Page, Error>)>) {
        let _ = query;
        answer(Err(Error::Invalid("this server has no feed; query a node of the cluster".into())));
    }

    /// Opens, reads or ends a snapshot, and calls `answer` once.
    fn use_snapshot(&self, _request: snapshot::Request, answer: Box<dyn FnOnce(Result<snapshot::Response, Error>)>) {
        answer(Err(Error::Invalid("this server has no snapshots; query a node of the cluster".into())));
    }

    /// Whether [`Self::use_snapshot`] is served.
    fn has_snapshots(&self) -> bool {
        false
    }

    /// Whether some peers are in other regions.
    fn has_distant_peers(&self) -> bool {
        false
    }

    /// The newest moment that near replicas hold of the `wanted` tables, if it is at most `within` old. The node keeps
    /// making such moments for a while after each call.
    fn recent_moment(&self, _wanted: &snapshot::Wanted, _within: protocol::Micros) -> Option<snapshot::Recent> {
        None
    }

    /// Ends a snapshot in the background. The port may call it while its thread stops.
    fn release_snapshot(&self, _id: SnapshotId) {}

    /// Lists the partitions in a token range, and calls `answer` once. It may run `body` on any of them.
    fn list_keys(&self, list: ListKeys, body: Option<Blob>, answer: Box<dyn FnOnce(Listed)>);

    /// Like [`Self::list_keys`], for a quorum table.
    fn list_quorum_keys(
        &self,
        list: ListKeys,
        body: Option<Blob>,
        options: QuorumOptions,
        answer: Box<dyn FnOnce(Result<RangeRead, Error>)>,
    ) {
        let _ = (list, body, options);
        answer(Err(Error::Invalid("this server has no quorum tables".into())));
    }

    /// Passes a request of the `quorum` crate to the node, and calls `answer` once with the reply.
    fn relay(&self, request: Vec<u8>, caller: crate::Caller, answer: Box<dyn FnOnce(Vec<u8>)>) {
        let _ = (request, caller, answer);
    }

    /// Whether a reply of [`Self::relay`] shows that the request had a valid MAC.
    fn proves_key(&self, _reply: &[u8]) -> bool {
        false
    }

    /// Whether the backend has a client key, with which it signs and verifies the statements on hardened tables.
    fn verifies(&self) -> bool {
        false
    }

    /// Whether this node's schema is known to be current. A node that was disconnected may have missed that a column
    /// was dropped and added again, and would write to the old column id.
    fn schema_state(&self) -> SchemaState {
        SchemaState::Current
    }

    /// Refreshes the schema. Calls `renewed` with true once this node has every change committed before the call, or
    /// with false if the refresh fails.
    fn refresh_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        renewed(true);
    }

    /// Calls `agreed` once all live nodes have schema `version` or later, and no node can serve a table that it has
    /// dropped from `keyspace`. The caller enforces the timeout.
    fn when_schema_agreed(&self, version: u64, keyspace: Option<String>, agreed: Box<dyn FnOnce()>);

    /// Calls `answer` with whether every node has reported schema `version`. Agreement leaves out those that are silent.
    fn is_schema_everywhere(&self, _version: u64, answer: Box<dyn FnOnce(bool)>) {
        answer(true);
    }

    /// Whether enough replicas of a replication group are up to confirm a [`cql_txn::Fence`].
    fn can_fence(&self, _group: u8) -> bool {
        true
    }

    /// Calls `answer` with whether a quorum of some shard of a replication group has not reported schema `version`.
    fn may_quorum_lack_schema(&self, _group: u8, _version: u64, answer: Box<dyn FnOnce(bool)>) {
        answer(false);
    }

    /// All nodes, this one included.
    fn nodes(&self) -> Vec<NodeInfo>;

    /// The id of this node.
    fn local_node(&self) -> NodeId;

    /// Name of the cluster.
    fn cluster_name(&self) -> String;

    /// Calls `answer` once with all rows of `table`. By default the table is empty.
    fn snapshot(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        let _ = table;
        answer(Vec::new());
    }

    /// Queues a message for [`crate::PortGroup::take_message`] on another node. Returns false if it cannot.
    fn send_to_port(&self, _node: NodeId, _message: &[u8]) -> bool {
        false
    }

    /// Sends a request trace to all other nodes.
    fn broadcast_trace(&self, session: &TraceSession) {
        let _ = session;
    }
}
