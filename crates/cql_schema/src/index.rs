//! Secondary indexes as the schema declares them.

use super::{Column, Keyspace, Schema, Table};
use crate::index_terms::Definition;
use cql_syntax::ast::IndexTarget;
use cql_value::{Analyzer, Similarity, quote_name};
use protocol::{Bytes, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The option of a vector index that names its measure.
pub const SIMILARITY_FUNCTION: &str = "similarity_function";

/// The options that tune an approximate vector search. They have no effect.
pub const VECTOR_TUNING: [&str; 5] =
    ["approximate", "maximum_node_connections", "construction_beam_width", "optimize_for", "source_model"];

/// A secondary index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Index {
    /// Identifies the stored entries. It is taken from the table ids, and changes when they must be built again.
    pub id: TableId,
    /// The name, which is unique in the keyspace.
    pub name: String,
    /// The id of the indexed column.
    pub column: u16,
    /// What is indexed of the column.
    pub target: IndexTarget,
    /// The class after USING, if it names a storage-attached index. All classes work alike.
    pub class: Option<String>,
    /// `WITH OPTIONS`
    pub options: BTreeMap<String, String>,
}

impl Index {
    /// The name of an index whose statement gives none, unless that name is taken.
    pub(crate) fn default_name(table: &str, column: &str) -> String {
        format!("{table}_{column}_idx").replace(|next: char| !next.is_ascii_alphanumeric() && next != '_', "")
    }

    /// The indexed column of `table`.
    pub(crate) fn column_in<'t>(&self, table: &'t Table) -> Option<&'t Column> {
        table.columns.iter().find(|column| column.id == self.column)
    }

    /// The measure, if this is a vector index of `table`. Such an index stores nothing.
    pub fn similarity(&self, table: &Table) -> Option<Similarity> {
        let is_vector = self.class.is_some() && self.column_in(table)?.ty.is_float_vector();
        is_vector
            .then(|| self.options.get(SIMILARITY_FUNCTION).and_then(|name| Similarity::named(name)).unwrap_or_default())
    }

    /// How the index normalises text.
    pub fn analyzer(&self) -> Analyzer {
        Analyzer::of(&self.options)
    }

    /// What CREATE INDEX has in brackets after the name of `table`.
    pub fn target_text(&self, table: &Table) -> String {
        match self.column_in(table) {
            Some(column) if column.ty.contained(false).is_some() => {
                format!("{}({})", self.target.name(), quote_name(&column.name))
            }
            column => column.map(|column| quote_name(&column.name)).unwrap_or_default(),
        }
    }
}

impl Keyspace {
    /// All indexes, each with its table.
    pub fn indexes(&self) -> impl Iterator<Item = (&Table, &Index)> {
        self.tables.values().flat_map(|table| table.indexes.iter().map(move |index| (table, index)))
    }

    /// The index called `name`, with its table.
    pub fn index(&self, name: &str) -> Option<(&Table, &Index)> {
        self.indexes().find(|(_, index)| index.name == name)
    }
}

impl Schema {
    /// For each index of a table in `storage`: its id, the table's id, and what [`protocol::RowFormat::indexer`] takes.
    pub fn index_definitions(&self, storage: super::Storage) -> Vec<(TableId, TableId, Bytes)> {
        let indexes =
            self.keyspaces.values().flat_map(Keyspace::indexes).filter(|(table, _)| table.is_stored_in(storage));
        indexes
            .filter_map(|(table, index)| Some((index.id, table.id, Definition::of(table, index)?.encode())))
            .collect()
    }
}
