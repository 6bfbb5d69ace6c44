//! Checks the nodes and data centres that a statement names against the cluster's membership.

use crate::backend::NodeInfo;
use crate::error::Error;
use cql_txn::{Action, Ddl, Prepared};
use protocol::TxnId;

/// Checks that CREATE KEYSPACE names a data centre that has nodes to store its rows.
///
/// *Errors*: Config, listing the existing data centres.
pub(crate) fn check_data_centres(prepared: &Prepared, nodes: impl FnOnce() -> Vec<NodeInfo>) -> Result<(), Error> {
    let Action::Ddl(Ddl::CreateKeyspace { name, replication, .. }) = prepared.action() else { return Ok(()) };
    let named = replication.options.keys().find(|key| !matches!(key.as_str(), "class" | "replication_factor"));
    let Some(named) = named else { return Ok(()) };
    let mut known: Vec<String> = nodes().into_iter().map(|node| node.data_centre).collect();
    known.sort_unstable();
    known.dedup();
    if known.contains(named) {
        return Ok(());
    }
    let known = known.join(", ");
    Err(Error::Config(format!("keyspace {name}: there is no data centre {named}; this cluster has {known}")))
}

/// Checks that the coordinator named in a transaction id is a member of this cluster.
///
/// *Errors*: Invalid if it is not one of `nodes`.
pub(crate) fn check_origin(id: TxnId, nodes: &[NodeInfo]) -> Result<(), Error> {
    if nodes.iter().any(|node| node.id == id.node()) {
        return Ok(());
    }
    Err(Error::Invalid(format!("transaction id {id} names {}, which is not in this cluster; check the id", id.node())))
}
