//! The keyspaces and tables that a consumer follows.

mod rights;

use crate::Error;
use cql_txn::{Keyspace, Schema, Table, is_system_keyspace, quote_name};
use protocol::TableId;
use rights::Grant;
use std::collections::BTreeSet;

/// The most names in one selection.
const NAMES_MAX: usize = 4096;

/// A keyspace with one of its tables, or with all that have a feed at the time of a change.
type Name = (String, Option<String>);

/// What one request of a consumer follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    names: Vec<Name>,
    /// The grant that covers each name. Empty if the consumer may read all keyspaces.
    grants: Vec<(Name, Grant)>,
    /// The dropped tables that had one of the names, and that no grant covers.
    withheld: BTreeSet<TableId>,
}

/// Takes a name as CQL reads it: in lower case, unless it is quoted.
fn take_name(rest: &mut &str) -> Option<String> {
    *rest = rest.trim_start();
    let (name, after) = match rest.strip_prefix('"') {
        // The name of a keyspace or table has no quote in it.
        Some(quoted) => quoted.split_once('"').map(|(name, after)| (name.to_owned(), after))?,
        None => {
            let end = rest.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(rest.len());
            (rest[..end].to_ascii_lowercase(), &rest[end..])
        }
    };
    *rest = after.trim_start();
    Some(name).filter(|name| !name.is_empty())
}

impl Selection {
    /// Reads a list such as `bank.accounts, shop`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let parse = || {
            let mut names = Vec::new();
            let mut rest = text;
            while names.len() < NAMES_MAX {
                let keyspace = take_name(&mut rest)?;
                let mut table = None;
                if let Some(after) = rest.strip_prefix('.') {
                    rest = after;
                    table = Some(take_name(&mut rest)?);
                }
                names.push((keyspace, table));
                if rest.is_empty() {
                    names.sort_unstable();
                    return Some(Self { names, grants: Vec::new(), withheld: BTreeSet::new() });
                }
                rest = rest.strip_prefix(',')?;
            }
            None
        };
        parse().ok_or_else(|| {
            Error::Invalid(format!("name 1 to {NAMES_MAX} keyspaces or tables, as in 'bank.accounts, shop'"))
        })
    }

    fn named<'s>(name: &Name, schema: &'s Schema) -> Vec<(&'s Keyspace, &'s Table)> {
        let Some(keyspace) = schema.keyspaces.get(&name.0) else { return Vec::new() };
        match &name.1 {
            Some(table) => Vec::from_iter(
                keyspace.tables.get(table).filter(|table| !table.is_hidden()).map(|table| (keyspace, table)),
            ),
            None => keyspace.tables.values().map(|table| (keyspace, table)).collect(),
        }
    }

    /// The selected tables of `schema` that have a feed and are not withheld, sorted by id.
    pub(crate) fn tables<'s>(&self, schema: &'s Schema) -> Vec<(&'s Keyspace, &'s Table)> {
        self.tables_with(schema, |id| !self.withheld.contains(&id))
    }

    /// Like [`Self::tables`], for the withheld ones.
    pub(crate) fn withheld<'s>(&self, schema: &'s Schema) -> Vec<(&'s Keyspace, &'s Table)> {
        if self.withheld.is_empty() {
            return Vec::new();
        }
        self.tables_with(schema, |id| self.withheld.contains(&id))
    }

    fn tables_with<'s>(&self, schema: &'s Schema, is_kept: impl Fn(TableId) -> bool) -> Vec<(&'s Keyspace, &'s Table)> {
        let mut tables = Vec::from_iter(self.names.iter().flat_map(|name| Self::named(name, schema)));
        tables.retain(|(_, table)| table.has_feed() && is_kept(table.id));
        tables.sort_unstable_by_key(|(_, table)| table.id);
        tables.dedup_by_key(|(_, table)| table.id);
        tables
    }

    /// Fails unless each name has a feed in the `current` schema or in one of the `earlier` ones.
    pub(crate) fn check<'s>(
        &self,
        current: &'s Schema,
        earlier: impl Iterator<Item = &'s Schema> + Clone,
    ) -> Result<(), Error> {
        for name in &self.names {
            let has_feed = |schema: &Schema| Self::named(name, schema).iter().any(|(_, table)| table.has_feed());
            if has_feed(current) || earlier.clone().any(has_feed) {
                continue;
            }
            let keyspace = quote_name(&name.0);
            let is_missing = !current.keyspaces.contains_key(&name.0);
            return Err(Error::Invalid(match (&name.1, &Self::named(name, current)[..]) {
                _ if is_missing && is_system_keyspace(&name.0) => format!("system keyspace {keyspace} has no feed"),
                _ if is_missing => format!("keyspace {keyspace} does not exist"),
                (None, _) => {
                    format!("no table of keyspace {keyspace} has a feed; set cdc = true on a transactional one")
                }
                (Some(table), []) => format!("table {keyspace}.{} does not exist", quote_name(table)),
                (Some(table), [(_, found), ..]) if found.storage() != cql_txn::Storage::Accord => {
                    format!("table {keyspace}.{} has no feed, because it is not transactional", quote_name(table))
                }
                (Some(table), [(_, found), ..]) if found.view().is_some() => {
                    format!("materialized view {keyspace}.{} has no feed; follow its base table", quote_name(table))
                }
                (Some(table), _) => {
                    let table = format!("{keyspace}.{}", quote_name(table));
                    format!("table {table} has no feed; run ALTER TABLE {table} WITH cdc = true")
                }
            }));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_in_cql() {
        let expected = vec![("Shop".to_owned(), None), ("bank".to_owned(), Some("a_1".to_owned()))];
        assert_eq!(Selection::parse(" Bank . A_1,\"Shop\" ").map(|selection| selection.names), Ok(expected));
        for text in ["", ",", "a,", "a.", "a.b.c", "a b", "\"a", "\"\"", "a;", "ü", &"a,".repeat(NAMES_MAX + 1)] {
            assert!(Selection::parse(text).is_err(), "{text}");
        }
    }
}
