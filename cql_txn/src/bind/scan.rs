//! Binds token ranges, full-table scans and ALLOW FILTERING.

use super::names::{Given, GivenValues, Restricted};
use super::select::SelectKind;
use super::{Binder, ColumnSpec};
use crate::template::{FilterUse, PartitionUse, TokenUse};
use cql_schema::{Build, Storage};
use cql_syntax::ast::{Comparison, Relation, RelationTest, Select, TermKind, TokenBound, TokenTest};
use cql_value::Type;
use cql_value::error::Error;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A WHERE clause split into key restrictions and filters.
pub(super) struct Split {
    /// Whether the clause does not name its partitions, so that a scan must list them.
    pub(super) is_scan: bool,
    /// The relations that select rows by primary key.
    pub(super) keyed: Vec<Relation>,
    pub(super) filters: Vec<FilterUse>,
    /// The row, if a unique index finds it.
    pub(super) indexed: Option<Restricted>,
}

impl Binder<'_> {
    /// Sorts the relations of a SELECT into key restrictions, token bounds and filters.
    pub(super) fn split(&mut self, table: usize, select: &Select, kind: SelectKind) -> Result<Split, Error> {
        if let Some(split) = self.by_unique_index(table, select, kind)? {
            return Ok(split);
        }
        self.check_relations(&select.relations);
        let partition = self.tables[table].table.partition_key();
        let names_partitions = self.names_partitions(table, &select.relations);
        let is_scan = !self.in_transaction && (self.is_local || !names_partitions);
        let columns = select
            .relations
            .iter()
            .map(|relation| self.filtered_column(table, relation))
            .collect::<Result<Vec<_>, _>>()?;
        let is_keyed = self.keyed(table, select, &columns, is_scan);
        // An index makes ALLOW FILTERING unnecessary if it serves all that the primary key does not.
        let is_allowed = select.clauses.allow_filtering || self.is_local;
        let may_be_indexed = !self.tables[table].table.indexes.is_empty() && is_keyed.contains(&false);
        let may_filter =
            kind == SelectKind::Statement && (is_scan || names_partitions) && (is_allowed || may_be_indexed);
        let mut split = Split { is_scan, keyed: Vec::new(), filters: Vec::new(), indexed: None };
        let mut indexed_columns = BTreeSet::new();
        let mut unindexed = Vec::new();
        for ((relation, column), is_keyed) in select.relations.iter().zip(columns).zip(is_keyed) {
            if !self.in_transaction
                && !self.is_local
                && let RelationTest::Token(test) = &relation.test
            {
                let bound = (test.comparison, self.token_bound(table, test)?);
                if is_scan {
                    self.template.scan.get_or_insert_default().bounds.push(bound);
                } else {
                    self.template.token_bounds.push(bound);
                }
                continue;
            }
            let names_partition = column < partition.len() && Given::of(column, &relation.test).is_some();
            let names_rows = !is_scan && self.tables[table].is_key(column);
            // A page narrows its reads by the filters on clustering columns, but a transaction has no pages.
            let narrows_read = self.in_transaction && is_keyed;
            if may_filter && (is_scan || !names_partition) && !narrows_read {
                let filter = self.filter(table, column, relation)?;
                let filter = if is_keyed { filter } else { self.analyzed(table, filter) };
                if self.index_for(table, &filter).is_some() {
                    indexed_columns.insert(column);
                } else if !is_allowed && !is_keyed {
                    unindexed.push((relation, column));
                }
                split.filters.push(filter);
            } else if names_rows || kind == SelectKind::Let || self.in_transaction && !names_partitions {
                split.keyed.push(relation.clone());
            } else {
                return Err(self.needs_filtering(table, relation));
            }
        }
        // As in Cassandra, an index that serves one restriction on a column admits all others on that column.
        if let Some((relation, _)) = unindexed.iter().find(|(_, column)| !indexed_columns.contains(column)) {
            return Err(self.needs_filtering(table, relation));
        }
        if is_scan {
            self.template.scan.get_or_insert_default().indexes = self.index_uses(table, &split.filters);
        }
        self.template.row_indexes = self.row_indexes(table, &split.filters);
        self.template.filtered_rows = self.filtered_rows(table, &split.filters);
        Ok(split)
    }

    /// Whether each column of the partition key has `=` or IN.
    pub(super) fn names_partitions(&self, table: usize, relations: &[Relation]) -> bool {
        let gives = |relation: &&Relation| {
            matches!(
                relation.test,
                RelationTest::Compare(Comparison::Eq, _) | RelationTest::In(_) | RelationTest::InList(_)
            )
        };
        let mut key = self.tables[table].table.partition_key().iter();
        key.all(|column| relations.iter().filter(gives).any(|relation| relation.column.text == column.name))
    }

    /// For each relation, whether it selects rows by the primary key or the token alone.
    fn keyed(&self, table: usize, select: &Select, columns: &[usize], is_scan: bool) -> Vec<bool> {
        let given: Vec<_> =
            select.relations.iter().zip(columns).map(|(relation, column)| Given::of(*column, &relation.test)).collect();
        let is_equal = |column: &usize| {
            given
                .iter()
                .flatten()
                .any(|(comparison, of)| *comparison == Comparison::Eq && of.columns().contains(column))
        };
        let fixed = (0..).take_while(|column| self.tables[table].is_key(*column) && is_equal(column)).count();
        let is_keyed = |(relation, given): (&Relation, &Option<(Comparison, Given<'_>)>)| match given {
            Some((_, of)) => !is_scan && of.column <= fixed && self.tables[table].is_key(of.column),
            None => matches!(relation.test, RelationTest::Token(_)),
        };
        select.relations.iter().zip(&given).map(is_keyed).collect()
    }

    fn needs_filtering(&self, table: usize, relation: &Relation) -> Error {
        let name = &relation.column.text;
        let used = &self.tables[table].table;
        let key: Vec<&str> = used.partition_key().iter().map(|column| &*column.name).collect();
        let column = used.column(name).map(|column| column.id);
        let indexes: Vec<_> = used.indexes.iter().filter(|index| Some(index.column) == column).collect();
        let has_analyzer = indexes.iter().any(|index| !index.analyzer().is_exact());
        let unique = self.tables[table]
            .keyspace
            .unique_indexes_of(used)
            .find(|(.., index)| column.is_some_and(|id| index.has_column(id)));
        if let Some((table, index, definition)) = unique.filter(|_| indexes.is_empty())
            && table.build() == Build::Done
            && let Some((loose, _)) = definition.columns_in(used).find(|(_, analyzer)| !analyzer.is_exact())
        {
            let message = format!(
                "the restriction on {name} requires filtering, because unique index {index} serves only WHERE {}; \
                 ALLOW FILTERING compares {} exactly, so it misses values that the index takes for equal, such as \
                 those in another case",
                super::unique::lookup_clause(used, definition),
                loose.name
            );
            return Error::invalid(relation.column.at, message);
        }
        let reason = match unique.map(|(index, ..)| index.build()) {
            _ if !indexes.is_empty() => ", because no index of that column serves it",
            Some(Build::Done) if unique.is_some_and(|(index, ..)| index.is_view_of_v5()) => {
                ", because its unique index serves only = on all its columns, with the index's own WHERE clause"
            }
            Some(Build::Done) => ", because its unique index serves only =",
            Some(_) => ", because its unique index is not built (see accord.view_builds)",
            None => "",
        };
        let may_index = used.storage() != Storage::Hardened && !has_analyzer;
        let index = match (may_index, indexes.is_empty()) {
            (false, _) => "",
            (true, true) => " create an index (for =, a range or CONTAINS),",
            (true, false) => {
                " use a test that an index serves (=, a range, CONTAINS for VALUES, CONTAINS KEY for KEYS),"
            }
        };
        let message = format!(
            "the restriction on {name} requires filtering{reason}; restrict only primary key columns, including the whole partition key ({}),{index} or add ALLOW FILTERING",
            key.join(", ")
        );
        Error::invalid(relation.column.at, message)
    }

    /// A placeholder for the partitions that a scan will list.
    pub(super) fn found_partitions(&mut self, table: usize) -> Restricted {
        self.template.partitions.push(PartitionUse { table, parts: Vec::new() });
        Restricted {
            partition: self.template.partitions.len() - 1,
            rows: Arc::default(),
            is_every_row: false,
            is_one_row: false,
            is_one_partition: false,
        }
    }

    fn token_bound(&mut self, table: usize, test: &TokenTest) -> Result<TokenUse, Error> {
        let key = self.tables[table].table.partition_key();
        let fits = key.len() == test.columns.len()
            && key.iter().zip(&test.columns).all(|(column, name)| column.name == name.text);
        let at = test.columns.first().map_or_else(Default::default, |name| name.at);
        if !fits {
            let key: Vec<&str> = key.iter().map(|column| &*column.name).collect();
            let message = format!("token() takes all columns of the partition key in order: token({})", key.join(", "));
            return Err(Error::invalid(at, message));
        }
        if test.comparison == Comparison::Ne {
            return Err(Error::invalid(at, "token() cannot be restricted with '!='"));
        }
        match &test.bound {
            TokenBound::Value(term) => {
                let names: Vec<&str> = key.iter().map(|column| &*column.name).collect();
                let name = format!("token({})", names.join(", "));
                let spec = ColumnSpec { name, ty: Type::BigInt, ..self.tables[table].spec(self.column_at(table, 0)) };
                Ok(TokenUse::Value(self.source_of(spec, term)?, term.at))
            }
            TokenBound::Of(terms) if terms.len() == key.len() => {
                let mut part = |(column, term)| {
                    self.key_part(table, &Given { column, tuple: None, values: GivenValues::One(term) })
                };
                let parts = terms.iter().enumerate().map(&mut part);
                let parts = parts.collect::<Result<_, _>>()?;
                for (position, term) in terms.iter().enumerate() {
                    if let TermKind::Marker(_) = term.kind {
                        // Names the marker after the function argument instead of the key column.
                        let spec = self.tables[table].spec(self.column_at(table, position));
                        self.source_of(ColumnSpec { name: format!("arg{position}(system.token)"), ..spec }, term)?;
                    }
                }
                Ok(TokenUse::Of(PartitionUse { table, parts }))
            }
            TokenBound::Of(terms) => {
                let message = format!("token() takes {} values here, not {}", key.len(), terms.len());
                Err(Error::invalid(at, message))
            }
        }
    }
}
