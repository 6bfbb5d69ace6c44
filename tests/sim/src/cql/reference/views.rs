//! Views and unique indexes in the reference. It stores neither, and computes each read of one from the base's rows.

use super::rows::{Cells, Found, Partition, PartitionId, Partitions, Row};
use super::stored::Stored;
use super::strict::Rule;
use super::{Reference, Run, Stop};
use crate::cql::table::{Role, Table};
use crate::cql::value::Value;
use crate::cql::views_and_indexes::{Filter, View};
use cql_txn::ast::{Relation, RelationTest};
use std::collections::{BTreeMap, BTreeSet};

/// Rows by their primary key, each with its other values by name. A static row has only the partition key.
pub(crate) type NamedRows = BTreeMap<Vec<Value>, BTreeMap<String, Value>>;

/// A row of a base table, without the static columns.
struct BaseRow<'r> {
    table: &'r Table,
    place: &'r PartitionId,
    partition: &'r Partition,
    clustering: &'r [Value],
    row: &'r Row,
}

impl BaseRow<'_> {
    fn value(&self, name: &str) -> Option<&Value> {
        let column = self.table.column(name)?;
        let of_key = self.place.1.iter().chain(self.clustering).nth(column);
        of_key.or(self.row.cells.get(&column).map(|cell| &cell.value))
    }

    fn passes(&self, filter: Option<&Filter>) -> bool {
        filter.is_none_or(|filter| filter.accepts(self.value(filter.column)))
    }

    /// Its entry in the table's unique index.
    fn entry(&self) -> Option<Vec<Value>> {
        let index = self.table.unique.as_ref().filter(|index| self.passes(index.filter.as_ref()))?;
        index.entry(index.columns.iter().map(|name| self.value(name).cloned()))
    }
}

fn base_rows<'r>(tables: &'r [Table], partitions: &'r Partitions, table: usize) -> impl Iterator<Item = BaseRow<'r>> {
    partitions.range((table, Vec::new())..(table + 1, Vec::new())).flat_map(move |(place, partition)| {
        let table = &tables[table];
        partition.rows.iter().map(move |(clustering, row)| BaseRow { table, place, partition, clustering, row })
    })
}

impl<'m> Reference<'m> {
    /// Changes to definitions in which a table has lost its last column, or still has it. The values stay.
    pub(crate) fn redefine(&mut self, tables: &'m [Table]) {
        if !std::ptr::eq(self.tables, tables) {
            self.tables = tables;
            self.partitions = self.stored.visible(tables, i64::MAX);
        }
    }

    /// Makes names stand for none of these tables. After TRUNCATE, two tables have one name.
    pub(crate) fn hide(&mut self, tables: BTreeSet<usize>) {
        self.hidden = tables;
    }

    /// A copy for reading, with the values that exist at `time` in the columns of `tables`.
    pub(crate) fn at(&self, tables: &'m [Table], time: i64) -> Self {
        let partitions = self.stored.visible(tables, time);
        Self { tables, hidden: self.hidden.clone(), stored: Stored::default(), partitions, checks_conditions: true }
    }

    /// An entry of the unique index that two rows of `table` would have, in a copy from [`Self::at`].
    pub(crate) fn duplicate(&self, table: usize) -> Option<Vec<Value>> {
        let mut seen = BTreeSet::new();
        base_rows(self.tables, &self.partitions, table)
            .filter_map(|row| row.entry())
            .find(|entry| !seen.insert(entry.clone()))
    }

    pub(crate) fn named_rows(&self, table: usize) -> NamedRows {
        let columns = &self.tables[table].columns;
        let named = |cells: &Cells| {
            cells.iter().map(|(column, cell)| (columns[*column].name.clone(), cell.value.clone())).collect()
        };
        let mut rows = NamedRows::new();
        for ((_, key), partition) in self.partitions.iter().filter(|(place, _)| place.0 == table) {
            if !partition.statics.is_empty() {
                rows.insert(key.clone(), named(&partition.statics));
            }
            for (clustering, row) in &partition.rows {
                rows.insert([&key[..], clustering].concat(), named(&row.cells));
            }
        }
        rows
    }
}

impl Run<'_> {
    /// The rows that a WHERE clause finds in the unique index of `table`; `None` if it does not use that.
    pub(super) fn look_up(&self, table: usize, relations: &[Relation]) -> Result<Option<Vec<Found>>, Stop> {
        let unique = self.tables[table].unique.as_ref();
        let Some(index) = unique.filter(|index| relations[0].column.text == index.columns[0]) else { return Ok(None) };
        let mut values = Vec::new();
        for Relation { column, test } in &relations[..index.columns.len()] {
            let RelationTest::Compare(_, term) = test else { return Err(Stop::Unsupported("this lookup")) };
            let ty = &self.tables[table].columns[self.column(table, &column.text)?].ty;
            values.push(self.evaluated(term, ty, self.rule_of_term(term).max(Rule::of(&self.tables[table])))?);
        }
        let wanted = index.entry(values);
        let rows = base_rows(self.tables, self.before, table).filter(|row| wanted.is_some() && row.entry() == wanted);
        Ok(Some(rows.map(|of| Found::of_row(of.place, of.partition, of.clustering, of.row)).collect()))
    }

    /// The partition `place` of a view.
    pub(super) fn view_partition(&self, place: &PartitionId, view: &View) -> Partition {
        let table = &self.tables[place.0];
        let name = |column: usize| &*table.columns[column].name;
        let mut partition = Partition::default();
        for base in base_rows(self.tables, self.before, view.base) {
            let is_elsewhere =
                place.1.iter().enumerate().any(|(column, value)| base.value(name(column)) != Some(value));
            if is_elsewhere || !base.passes(view.filter.as_ref()) {
                continue;
            }
            let value = |column| base.value(name(column)).cloned();
            let cell = |column| Some((column, base.row.cells.get(&base.table.column(name(column))?)?.clone()));
            if let Some(clustering) = table.of_role(Role::Clustering).map(value).collect() {
                let cells = table.of_role(Role::Regular).filter_map(cell).collect();
                partition.rows.insert(clustering, Row { is_inserted: true, cells });
            }
        }
        partition
    }
}
