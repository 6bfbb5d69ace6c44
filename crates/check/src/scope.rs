//! Chooses the tables of a check.

use cql_txn::{Build, Keyspace, Schema, Storage, Table};
use protocol::TableId;
use std::collections::{BTreeMap, BTreeSet};

/// A table, a view or a unique index.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) id: TableId,
    keyspace: String,
    name: String,
    /// `keyspace.name`, as its user knows it.
    pub(crate) title: String,
}

impl Target {
    pub(crate) fn of(keyspace: &Keyspace, table: &Table) -> Self {
        let title = format!("{}.{}", keyspace.name, table.view().map_or(&table.name[..], |view| view.name));
        Self { id: table.id, keyspace: keyspace.name.clone(), name: table.name.clone(), title }
    }

    /// `None` once the table is dropped or truncated. It then has no value from before the check.
    pub(crate) fn find<'s>(&self, schema: &'s Schema) -> Option<(&'s Keyspace, &'s Table)> {
        let keyspace = schema.keyspaces.get(&self.keyspace)?;
        Some((keyspace, keyspace.tables.get(&self.name).filter(|table| table.id == self.id)?))
    }
}

/// The tables that `scopes` name, or all without any. A base and its views are always checked together. `notes` get the kinds
/// of table among them that no check can compare.
pub(crate) fn targets(schema: &Schema, scopes: &[String], notes: &mut BTreeSet<String>) -> Result<Vec<Target>, String> {
    let mut bases = Vec::new();
    if scopes.is_empty() {
        bases.extend(schema.tables());
    }
    for scope in scopes {
        // No name has a quote, but users know case-sensitive names with them.
        bases.extend(bases_in(schema, &scope.replace('"', ""))?);
    }
    let mut targets = BTreeMap::new();
    for (keyspace, base) in bases.into_iter().filter(|(_, table)| table.view().is_none()) {
        for table in keyspace.views_of(base).map(|(view, _)| view).chain([base]) {
            if let Some(why) = exclusion(keyspace, table) {
                notes.insert(why.to_owned());
                continue;
            }
            if keyspace.replication.factor == 1 {
                notes.insert("a table with one replica is compared only with its views and indexes".to_owned());
            }
            targets.insert(table.id, Target::of(keyspace, table));
        }
    }
    Ok(targets.into_values().collect())
}

/// Why `table` is never checked.
fn exclusion(keyspace: &Keyspace, table: &Table) -> Option<&'static str> {
    if table.storage() != Storage::Accord {
        return Some("quorum and hardened tables are not checked; `accordd repair` compares them");
    }
    // A restore loads the replicas one by one and without transactions, so they differ until it ends.
    if Keyspace::staged_by(&keyspace.name).is_some() {
        return Some("the tables of an unfinished restore are not checked");
    }
    matches!(table.build(), Build::Failed(_)).then_some("a view or unique index whose build has failed is not checked")
}

/// The schema lacks the hardened tables, so their names are unknown here.
const NAME_ADVICE: &str =
    "names are case-sensitive, and hardened tables are not checked: `accordd repair` compares them";

fn bases_in<'s>(schema: &'s Schema, scope: &str) -> Result<Vec<(&'s Keyspace, &'s Table)>, String> {
    let (keyspace, name) = scope.split_once('.').map_or((scope, None), |(keyspace, name)| (keyspace, Some(name)));
    let Some(keyspace) = schema.keyspaces.get(keyspace) else {
        return Err(format!("there is no keyspace {keyspace:?} with stored tables; {NAME_ADVICE}"));
    };
    let mut tables = Vec::new();
    match name {
        None => tables.extend(keyspace.tables.values()),
        Some(name) => {
            let indexed = || keyspace.unique_index(name).or(keyspace.index(name).map(|(table, _)| table));
            let Some(table) = keyspace.tables.get(name).or_else(indexed) else {
                return Err(format!("there is no table, view or index {scope:?}; {NAME_ADVICE}"));
            };
            let view = table.view().filter(|_| exclusion(keyspace, table).is_none());
            tables.push(view.and_then(|view| keyspace.tables.get(view.base)).unwrap_or(table));
        }
    }
    if tables.iter().all(|table| exclusion(keyspace, table).is_some()) {
        let why = tables.first().and_then(|table| exclusion(keyspace, table)).unwrap_or("it has no table");
        return Err(format!("{scope}: {why}"));
    }
    Ok(tables.into_iter().map(|table| (keyspace, table)).collect())
}
