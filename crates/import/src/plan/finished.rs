//! Finds the tables whose import is finished, or can be.

use super::Wishes;
use super::definition::parse_table;
use super::schema::option;
use crate::catalog::Catalog;

/// The table option that `--finish` sets.
pub(crate) const IMPORT_FINISHED: &str = "import_finished";

pub(crate) struct ImportedTable<'c> {
    pub(crate) keyspace: &'c str,
    pub(crate) name: &'c str,
    pub(crate) is_finished: bool,
}

/// The chosen tables that both clusters have, even if their columns differ by now.
pub(crate) fn imported_tables<'c>(source: &Catalog, target: &'c Catalog, wishes: &Wishes) -> Vec<ImportedTable<'c>> {
    let mut tables = Vec::new();
    for (keyspace, content) in target.keyspaces.iter().filter(|(name, _)| wishes.takes_keyspace(name)) {
        for (name, table) in &content.tables {
            let described = table.described.as_deref().unwrap_or_default();
            // CQL can neither write nor alter a hardened table.
            let is_hardened = has_flag(described, "hardened");
            if wishes.takes_table(keyspace, name) && source.table(keyspace, name).is_some() && !is_hardened {
                tables.push(ImportedTable { keyspace, name, is_finished: is_finished(described) });
            }
        }
    }
    tables
}

/// `described` is the target's CREATE TABLE.
pub(crate) fn is_finished(described: &str) -> bool {
    has_flag(described, IMPORT_FINISHED)
}

fn has_flag(described: &str, name: &str) -> bool {
    parse_table(described).is_ok_and(|create| option(&create, name).as_deref() == Some("true"))
}
