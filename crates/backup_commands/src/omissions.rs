//! Decides what a full backup leaves out, so that one table's trouble does not cost the others theirs.

use crate::nodes::Nodes;
use backup::{Coverage, Manifest, Omission, Stage};
use cql_txn::{Keyspace, Schema, Table};
use std::collections::BTreeMap;

/// The replication groups that cannot be read, each with the cause.
pub(crate) type Troubled = BTreeMap<u8, String>;

/// What a full backup may leave out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tolerance {
    /// The groups whose changes the capture cannot read.
    pub(crate) hindered: Troubled,
    /// Whether an attempt has failed. The first one waits for the end of a cut-over, which is usually near.
    pub(crate) has_failed: bool,
    /// Whether the hardened tables are left out if they cannot be copied.
    pub(crate) spares_hardened: bool,
}

impl Tolerance {
    pub(crate) fn troubled(&self, nodes: &Nodes) -> Troubled {
        let mut troubled = self.hindered.clone();
        for keyspace in nodes.schema.keyspaces.values() {
            let mut alone = nodes.schema.clone();
            alone.keyspaces = [(keyspace.name.clone(), keyspace.clone())].into_iter().collect();
            let trouble = match Coverage::of_transactions(&nodes.cluster, &alone) {
                Ok(coverage) => coverage.check(&nodes.available()).err(),
                Err(why) => self.has_failed.then_some(why),
            };
            if let Some(why) = trouble {
                troubled.entry(keyspace.replication.group()).or_insert(why);
            }
        }
        // Every table needs the schema.
        troubled.remove(&nodes.cluster.metadata.group);
        troubled
    }
}

/// Why a table cannot be copied now.
pub(crate) fn cause(troubled: &Troubled, keyspace: &Keyspace, table: &Table) -> Option<String> {
    if table.mode_change().is_some() {
        return Some("it was changing its mode".to_owned());
    }
    troubled.get(&keyspace.replication.group()).cloned()
}

/// Records the tables of a stage that cannot be copied now.
pub(crate) fn record(manifest: &mut Manifest, schema: &Schema, stage: Stage, troubled: &Troubled) {
    let schema = copied(manifest, schema);
    for (keyspace, table) in schema.tables().filter(|(_, table)| stage.has(table)) {
        if let Some(why) = cause(troubled, keyspace, table) {
            manifest.omitted.push(Omission { table: Some(table.id), why });
        }
    }
}

/// The tables whose rows a backup has. Those of an unfinished restore are never restored from it.
pub(crate) fn copied(manifest: &Manifest, schema: &Schema) -> Schema {
    let mut copied = schema.clone();
    for (keyspace, table) in schema.tables() {
        if manifest.omission(Some(table.id)).is_some() || Keyspace::staged_by(&keyspace.name).is_some() {
            copied.keyspaces[&keyspace.name].tables.remove(&table.name);
        }
    }
    copied
}

/// The keyspaces that can be read.
pub(crate) fn without(schema: &Schema, troubled: &Troubled) -> Schema {
    let mut rest = schema.clone();
    for keyspace in schema.keyspaces.values().filter(|keyspace| troubled.contains_key(&keyspace.replication.group())) {
        rest.keyspaces.remove(&keyspace.name);
    }
    rest
}
