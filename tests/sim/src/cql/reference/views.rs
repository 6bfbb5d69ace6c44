//! Views and unique indexes in the reference. It stores neither, and computes each read of one from the base's rows.

use super::rows::{Cell, Cells, Found, Partition, PartitionId, Row};
use super::stored::Stored;
use super::{Reference, Run};
use crate::cql::table::{Role, View};
use crate::cql::value::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Rows by their primary key, each with its other values by name. A static row has only the partition key.
pub(crate) type NamedRows = BTreeMap<Vec<Value>, BTreeMap<String, Value>>;

impl Reference<'_> {
    /// Makes names stand for none of these tables. After TRUNCATE, two tables have one name.
    pub(crate) fn hide(&mut self, tables: BTreeSet<usize>) {
        self.hidden = tables;
    }

    /// A copy for reading, with the values that exist at `time`.
    pub(crate) fn at(&self, time: i64) -> Self {
        let partitions = self.stored.visible(self.tables, time);
        Self { tables: self.tables, hidden: self.hidden.clone(), stored: Stored::default(), partitions }
    }

    /// A value that two rows of `table` have in the regular `column` at `time`.
    pub(crate) fn duplicate(&self, table: usize, column: &str, time: i64) -> Option<Value> {
        let column = self.tables[table].column(column)?;
        let cells = self.stored.columns.iter().filter(|(id, _)| id.partition.0 == table && id.column == column);
        let live = cells.flat_map(|(_, cell)| cell.elements.values()).filter(|element| !element.is_expired(time));
        let mut seen = BTreeSet::new();
        live.filter_map(|element| element.value.as_ref()).find(|value| !seen.insert(*value)).cloned()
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
    /// The rows of `table` whose `column` has `value`. The table has one partition key column.
    pub(super) fn rows_with(&self, table: usize, column: usize, value: &Value) -> Vec<Found> {
        let mut found = Vec::new();
        for (place, partition) in self.before.iter().filter(|(place, _)| place.0 == table) {
            for (clustering, row) in &partition.rows {
                let of_key = place.1.iter().chain(clustering).nth(column);
                if of_key.or(row.cells.get(&column).map(|cell| &cell.value)) == Some(value) {
                    found.push(Found::of_row(place, partition, clustering, row));
                }
            }
        }
        found
    }

    /// The partition `place` of a view; `None` if its WHERE clause excludes that.
    pub(super) fn view_partition(&self, place: &PartitionId, view: &View) -> Option<Partition> {
        let table = &self.tables[place.0];
        let base = &self.tables[view.base];
        let key = place.1.first().filter(|key| view.least_key.is_none_or(|least| **key >= Value::Integer(least)))?;
        let of_base = |column: usize| base.column(&table.columns[column].name);
        let mut partition = Partition::default();
        for row in self.rows_with(view.base, of_base(0)?, key) {
            let value = |column| row.value(base, of_base(column)?);
            let cell = |column| Some((column, Cell { value: value(column)?, time: row.time(of_base(column)?)? }));
            if let Some(clustering) = table.of_role(Role::Clustering).map(value).collect() {
                let cells = table.of_role(Role::Regular).filter_map(cell).collect();
                partition.rows.insert(clustering, Row { is_inserted: true, cells });
            }
        }
        Some(partition)
    }
}
