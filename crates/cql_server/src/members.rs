//! Checks the nodes and data centres that a statement names against the cluster's membership.

use crate::backend::NodeInfo;
use crate::error::Error;
use cql_txn::{Action, Ddl, Prepared, Schema, Storage};
use protocol::{ClusterVersion, TxnId};
use std::collections::BTreeMap;

/// Checks that the cluster has the data centres and the nodes for the replication that a statement sets. Returns the
/// statement with a factor for each data centre, or `None` if it sets no replication.
pub(crate) fn fit_replication(
    prepared: &Prepared,
    schema: &Schema,
    version: impl FnOnce() -> ClusterVersion,
    nodes: impl FnOnce() -> Vec<NodeInfo>,
) -> Result<Option<Prepared>, Error> {
    let (name, electorate, mut ddl) = match prepared.action() {
        // An application may repeat its CREATE after the cluster has changed.
        Action::Ddl(Ddl::CreateKeyspace { name, .. }) if schema.keyspaces.contains_key(name) => return Ok(None),
        Action::Ddl(ddl @ Ddl::CreateKeyspace { name, replication, .. }) => {
            (name, replication.electorate(), ddl.clone())
        }
        Action::Ddl(ddl @ Ddl::AlterKeyspace { name, electorate, .. }) => {
            (name, electorate.clone().unwrap_or_default(), ddl.clone())
        }
        _ => return Ok(None),
    };
    let mut sizes = BTreeMap::<String, usize>::new();
    nodes()
        .into_iter()
        .filter(|node| !node.tokens.is_empty())
        .for_each(|node| *sizes.entry(node.data_centre).or_default() += 1);
    let size_of = |named: &str| {
        sizes.get(named).copied().ok_or_else(|| {
            let known = Vec::from_iter(sizes.keys().map(String::as_str)).join(", ");
            Error::Config(format!("keyspace {name}: there is no data centre {named}; this cluster has {known}"))
        })
    };
    let check = |factor: u8, most: usize, place: String| match usize::from(factor) <= most {
        true => Ok(()),
        false => {
            let advice = if most == 1 {
                "there is one; choose 1".to_owned()
            } else {
                format!("there are {most}; choose 1 to {most}")
            };
            let problem = format!("keyspace {name}: replication factor {factor} needs {factor} nodes{place}");
            Err(Error::Config(format!("{problem}, but {advice}, or add nodes")))
        }
    };
    electorate.data_centres.iter().try_for_each(|named| size_of(named).map(drop))?;
    let Some((_, replication)) = ddl.replication_mut() else { return Ok(None) };
    replication
        .expand(sizes.keys().map(String::as_str), schema.keyspaces.get(name).map(|keyspace| &keyspace.replication));
    for (named, factor) in replication.data_centres().filter(|(_, factor)| *factor > 0) {
        check(factor, size_of(named)?, if sizes.len() > 1 { format!(" in {named}") } else { String::new() })?;
    }
    check(replication.factor, sizes.values().sum(), String::new())?;
    if let Some(table) = thinned_table(schema, name, replication.factor)
        && version() < ClusterVersion::V3
    {
        return Err(Error::Config(format!(
            "keyspace {name}: a lower replication factor needs cluster version 3, because nodes of earlier releases could \
             lose acknowledged writes to {table}; upgrade and start every node first"
        )));
    }
    Ok(Some(prepared.with_ddl(ddl)))
}

/// A quorum table that may lose replicas if the keyspace `name` gets this `factor`. Keyspaces of a group share their shards.
fn thinned_table(schema: &Schema, name: &str, factor: u8) -> Option<String> {
    let old = &schema.keyspaces.get(name)?.replication;
    if factor >= old.factor {
        return None;
    }
    let mut tables = schema.tables().filter(|(_, table)| table.storage() == Storage::Quorum);
    let (keyspace, table) = tables.find(|(keyspace, _)| keyspace.replication.group() == old.group())?;
    Some(format!("{}.{}", keyspace.name, table.name))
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
