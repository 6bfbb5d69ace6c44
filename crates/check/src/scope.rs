//! Chooses the tables of a check.

use cql_txn::{Build, Keyspace, Schema, Storage, Table};
use protocol::TableId;
use std::collections::BTreeMap;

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

/// The tables that `scopes` name, or all without any. A base and its views are always checked together.
pub(crate) fn targets(schema: &Schema, scopes: &[String]) -> Result<Vec<Target>, String> {
    let mut bases = Vec::new();
    if scopes.is_empty() {
        bases.extend(schema.tables().filter(|(keyspace, table)| is_checkable(keyspace, table)));
    }
    for scope in scopes {
        bases.extend(bases_in(schema, scope)?);
    }
    let mut targets = BTreeMap::new();
    for (keyspace, base) in bases.into_iter().filter(|(_, table)| table.view().is_none()) {
        let views = keyspace.views_of(base).map(|(view, _)| view);
        // Nothing reads a view whose build has failed.
        for table in views.chain([base]).filter(|table| !matches!(table.build(), Build::Failed(_))) {
            targets.insert(table.id, Target::of(keyspace, table));
        }
    }
    Ok(targets.into_values().collect())
}

/// A restore loads the replicas one by one and without transactions, so they differ until it ends.
fn is_checkable(keyspace: &Keyspace, table: &Table) -> bool {
    table.storage() == Storage::Accord && Keyspace::staged_by(&keyspace.name).is_none()
}

fn bases_in<'s>(schema: &'s Schema, scope: &str) -> Result<Vec<(&'s Keyspace, &'s Table)>, String> {
    let (keyspace, name) = scope.split_once('.').map_or((scope, None), |(keyspace, name)| (keyspace, Some(name)));
    let Some(keyspace) = schema.keyspaces.get(keyspace) else {
        return Err(format!("there is no keyspace {keyspace:?} with stored tables; names are case-sensitive"));
    };
    let mut tables = Vec::new();
    match name {
        None => tables.extend(keyspace.tables.values()),
        Some(name) => {
            let indexed = || keyspace.unique_index(name).or(keyspace.index(name).map(|(table, _)| table));
            let Some(table) = keyspace.tables.get(name).or_else(indexed) else {
                return Err(format!("there is no table, view or index {scope:?}; names are case-sensitive"));
            };
            tables.push(table.view().and_then(|view| keyspace.tables.get(view.base)).unwrap_or(table));
        }
    }
    tables.retain(|table| is_checkable(keyspace, table));
    if tables.is_empty() {
        return Err(format!(
            "{scope:?} names no transactional table; `accordd repair` compares quorum and hardened tables"
        ));
    }
    Ok(tables.into_iter().map(|table| (keyspace, table)).collect())
}
