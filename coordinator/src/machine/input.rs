//! The inputs of the coordinator state machine.

use super::catch_up::CatchUp;
use protocol::message::{Delegate, ListKeys, Reply};
use protocol::stamp::Stamp;
use protocol::{
    Ballot, Blob, Hlc, Key, NodeClock, NodeId, ProgressCheck, Range, RequestId, Suspicions, Topology, TxnId, TxnKind,
};
use std::sync::Arc;

/// A client transaction to coordinate.
#[derive(Clone, Debug)]
pub struct Submission {
    /// Read, write, or ephemeral read (a read that replicas need not record).
    pub kind: TxnKind,
    /// Every key that the transaction reads or writes.
    pub keys: Vec<Key>,
    /// The encoded statements, opaque to the protocol.
    pub body: Blob,
    /// Whether the client requested a trace.
    pub is_traced: bool,
    /// Present for a write with a driver's timestamp.
    pub stamp: Option<Box<Stamp>>,
}

/// An input to the coordinator.
#[derive(Clone, Debug)]
pub enum CoordinatorInput {
    /// Starts a client transaction.
    Begin {
        /// Identifies the request in the reply.
        request: RequestId,
        /// Read, write, or ephemeral read (a read that replicas need not record).
        kind: TxnKind,
        /// Every key that the transaction reads or writes.
        keys: Vec<Key>,
        /// The encoded statements, opaque to the protocol.
        body: Blob,
        /// Whether the client requested a trace.
        is_traced: bool,
        /// Present for a write with a driver's timestamp.
        stamp: Option<Box<Stamp>>,
    },
    /// Starts a read that may miss the latest writes, if the nearest replicas answer sooner than a quorum.
    BeginNear(RequestId, Submission),
    /// Transactions that a peer of the previous release wants this node to coordinate.
    Delegate(Delegate),
    /// Looks up the outcome of a transaction for a client.
    Ask {
        /// Identifies the request in the reply.
        request: RequestId,
        /// The transaction to look up.
        txn_id: TxnId,
    },
    /// Lists the partitions in a token range for a client.
    List {
        /// Identifies the request in the reply.
        request: RequestId,
        /// The table and range to list.
        list: ListKeys,
        /// What to run on each partition, where that is possible without waiting.
        body: Option<Blob>,
        /// Whether every replica knows [`protocol::message::ListWithDeps`].
        names_deps: bool,
    },
    /// A reply from a replica, which may be the local one.
    Reply {
        /// The sender.
        from: NodeId,
        /// The reply.
        reply: Reply,
    },
    /// The result of a [`super::Computation`].
    Executed {
        /// The transaction.
        txn_id: TxnId,
        /// The ballot of its coordination.
        ballot: Ballot,
        /// Its result and writes.
        outcome: Arc<protocol::Outcome>,
    },
    /// A local store requests a progress check.
    ProgressCheck(ProgressCheck),
    /// Periodic tick: compares this node with its peers and fetches the transactions that it missed.
    CatchUp,
    /// Starts a sync point, which advances the GC watermark.
    SyncPoint,
    /// Starts the sync points of the replica sets with these shards, whose first node does not reach all replicas.
    SyncPointFor(Vec<Range>),
    /// Starts a sync point that excludes this node, which is being rebuilt. The watermark advances towards `bound` as
    /// far as the other replicas' clocks allow.
    SyncPointWithout {
        /// It must trail the other replicas' clocks, like that of any sync point.
        bound: Hlc,
        /// The shards that are being rebuilt.
        ranges: Vec<Range>,
    },
    /// A newer topology. The node must deliver no reply that was sent in its epoch before it.
    Topology(Arc<Topology>),
    /// The failure detector's new advice. Every worker gets it.
    Suspicions(Arc<Suspicions>),
}

impl CoordinatorInput {
    /// The one of a node's `count` workers that must get this input. The first one catches up and runs sync points.
    pub fn worker(&self, count: usize) -> usize {
        match self {
            Self::Reply { reply, .. } if CatchUp::expects(reply) => 0,
            Self::Reply { reply: Reply { txn_id, .. }, .. }
            | Self::Ask { txn_id, .. }
            | Self::Executed { txn_id, .. }
            | Self::ProgressCheck(ProgressCheck { txn_id, .. }) => NodeClock::worker_of(*txn_id, count),
            _ => 0,
        }
    }
}
