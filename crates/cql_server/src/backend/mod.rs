//! The interface through which the client port uses its node.
//!
//! The port calls it on one thread. The node calls each callback exactly once on that thread, either during the call or
//! later. If the node drops a callback instead, the client receives an unknown outcome.

mod services;
mod txn;
mod virtual_rows;

pub use services::{Accord, Clock, Feed, Peers, Relay, Snapshots};
pub use txn::{Answer, Answered, Form, Listed, NewTxn, QuorumOptions, Reason, TxnOutcome};
pub use virtual_rows::{Field, SizeTable, VirtualRow, VirtualTable};

use crate::error::Error;
use crate::security::Security;
use cql_txn::{Ddl, Prepared, Schema};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, ClusterVersion, NodeId};
use services::{Alone, SystemClock};
use std::net::IpAddr;
use std::sync::Arc;

const UNVERIFIED: &str = "this answer from a hardened table is not verified: the driver trusted its coordinator; \
                          connect through `accordd gateway` to verify it";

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

/// The server behind this port: a node, a node without Accord, or a gateway.
pub trait Backend: 'static {
    /// An immutable snapshot of this node's current schema.
    fn schema(&self) -> Arc<Schema>;

    /// Like [`Self::schema`], without the keyspaces and tables of the policy, and with the tables that those hide.
    fn ordinary_schema(&self) -> Arc<Schema> {
        self.schema()
    }

    /// The message for a name that [`Self::schema`] lacks.
    fn explain_missing(&self, message: String) -> String {
        message
    }

    /// The outcome of `ddl` on a server that cannot change its schema. `None` if the port must submit the statement.
    fn decide_ddl(&self, _ddl: &Ddl, _schema: &Schema) -> Option<Result<(), Error>> {
        None
    }

    /// Refuses a statement on hardened tables, or returns the warning for its answer. A server without a client key can
    /// neither sign a write nor verify a read.
    fn check_hardened(&self, prepared: &Prepared) -> Result<Option<&'static str>, Error> {
        if prepared.accesses().iter().any(|access| access.is_written) {
            let advice = "use `accordd gateway` or `accordd cql --key`";
            return Err(Error::Unauthorized(format!("a write to a hardened table must be signed; {advice}")));
        }
        if prepared.lists_partitions() {
            let advice = "use `accordd gateway` or `accordd cql --key`, or restrict the partition key";
            return Err(Error::Invalid(format!("only a verifying client can scan a hardened table; {advice}")));
        }
        Ok(Some(UNVERIFIED))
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

    /// The newest formats that new transactions may use.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    /// Coordinates `txn` and calls `answer` once.
    fn submit(&self, txn: NewTxn, answer: Answered);

    /// Like [`Accord::list_keys`], for a quorum or hardened table.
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

    /// All nodes, this one included.
    fn nodes(&self) -> Vec<NodeInfo>;

    /// The id of this node.
    fn local_node(&self) -> NodeId;

    /// Name of the cluster.
    fn cluster_name(&self) -> String;

    /// Calls `answer` once with all rows of `table`. By default the table is empty.
    fn virtual_rows(&self, table: VirtualTable, answer: Box<dyn FnOnce(Vec<VirtualRow>)>) {
        let _ = table;
        answer(Vec::new());
    }

    /// `None` on a server without transactional tables.
    fn accord(&self) -> Option<&dyn Accord> {
        None
    }

    /// `None` on a server without snapshots.
    fn snapshots(&self) -> Option<&dyn Snapshots> {
        None
    }

    /// `None` on a server without a change feed.
    fn feed(&self) -> Option<&dyn Feed> {
        None
    }

    /// `None` on a server that takes only CQL.
    fn relay(&self) -> Option<&dyn Relay> {
        None
    }

    /// The server's time.
    fn clock(&self) -> &dyn Clock {
        &SystemClock
    }

    /// The other nodes.
    fn peers(&self) -> &dyn Peers {
        &Alone
    }
}

/// The error for a request that needs a `service` which the backend lacks.
pub(crate) fn lacks(service: &str) -> Error {
    Error::Invalid(format!("this server has no {service}; connect to a node of the cluster"))
}
