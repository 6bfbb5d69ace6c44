//! The services that only some backends have.

use super::{Listed, Reason, TxnOutcome};
use crate::error::Error;
use crate::{Caller, FeedQuery, NodeClaims};
use protocol::message::{ListKeys, SnapshotId, TraceSession};
use protocol::{Blob, Micros, NodeId, TxnId};

/// What transactional tables need besides [`super::Backend::submit`].
pub trait Accord {
    /// The reason and message if the node currently refuses every transaction. The port checks this before it binds a
    /// statement, to keep refusals cheap.
    fn refuses_all(&self) -> Option<(Reason, String)>;

    /// Whether much data of earlier transactions still waits for the disk or for a peer.
    fn is_congested(&self) -> bool;

    /// The node's claims, once they have started.
    fn claims(&self) -> Option<NodeClaims>;

    /// Looks up the outcome of a transaction from any coordinator, and calls `answer` once.
    fn lookup_outcome(&self, txn_id: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>);

    /// Lists the partitions in a token range, and calls `answer` once. It may run `body` on any of them.
    fn list_keys(&self, list: ListKeys, body: Option<Blob>, answer: Box<dyn FnOnce(Listed)>);
}

/// Reads of transactional tables as of one time.
pub trait Snapshots {
    /// Opens, reads or ends a snapshot, and calls `answer` once.
    fn request(&self, request: snapshot::Request, answer: Box<dyn FnOnce(Result<snapshot::Response, Error>)>);

    /// Ends a snapshot in the background. The port may call it while its thread stops.
    fn release(&self, id: SnapshotId);

    /// The newest moment that near replicas hold of the `wanted` tables, if it is at most `within` old. The node keeps
    /// making such moments for a while after each call.
    fn recent_moment(&self, wanted: &snapshot::Wanted, within: Micros) -> Option<snapshot::Recent>;
}

/// The change feed.
pub trait Feed {
    /// Reads a page, and calls `answer` once.
    fn read(&self, query: FeedQuery, answer: Box<dyn FnOnce(Result<feed::Page, Error>)>);
}

/// The requests of verifying clients and of the operator's commands, which the port does not decode.
pub trait Relay {
    /// Passes a request to the node, and calls `answer` once with the reply.
    fn relay(&self, request: Vec<u8>, caller: Caller, answer: Box<dyn FnOnce(Vec<u8>)>);

    /// Whether a reply of [`Self::relay`] shows that the request had a valid MAC.
    fn proves_key(&self, reply: &[u8]) -> bool;
}

/// The cluster's time. The defaults are those of a system clock that nothing steers.
pub trait Clock {
    /// The time for `now()` and traces, in microseconds since 1970.
    fn now_us(&self) -> u64 {
        let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or_default()
    }

    /// The time of transaction ids.
    fn cluster_time(&self) -> Micros {
        Micros(self.now_us())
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
}

pub(super) struct SystemClock;

impl Clock for SystemClock {}

/// The other nodes of the cluster. The defaults are those of a server that has none.
pub trait Peers {
    /// Calls `agreed` once all live nodes have schema `version` or later, and no node can serve a table that it has
    /// dropped from `keyspace`. The caller enforces the timeout.
    fn when_schema_agreed(&self, _version: u64, _keyspace: Option<String>, agreed: Box<dyn FnOnce()>) {
        agreed();
    }

    /// Calls `answer` with whether every node has reported schema `version`. Agreement leaves out those that are silent.
    fn is_schema_everywhere(&self, _version: u64, answer: Box<dyn FnOnce(bool)>) {
        answer(true);
    }

    /// Calls `answer` with whether a quorum of some shard of a replication group has not reported schema `version`.
    fn may_quorum_lack_schema(&self, _group: u8, _version: u64, answer: Box<dyn FnOnce(bool)>) {
        answer(false);
    }

    /// Present if too few replicas of a replication group are up to confirm a [`cql_txn::Fence`]: how many some
    /// partition needs, and how many it has.
    fn fence_shortfall(&self, _group: u8) -> Option<(usize, usize)> {
        None
    }

    /// Whether some peers are in other regions.
    fn has_distant_peers(&self) -> bool {
        false
    }

    /// Queues a message for [`crate::PortGroup::take_message`] on another node. Returns false if it cannot.
    fn send_to_port(&self, _node: NodeId, _message: &[u8]) -> bool {
        false
    }

    /// Sends a request trace to all other nodes.
    fn broadcast_trace(&self, _session: &TraceSession) {}
}

pub(super) struct Alone;

impl Peers for Alone {}
