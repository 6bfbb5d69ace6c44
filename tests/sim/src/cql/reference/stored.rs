//! What the reference keeps between requests: every element with its write time, and the deletions that writes with
//! USING TIMESTAMP lose to. No run lasts as long as `gc_grace_seconds`, so these deletions never end.

use super::rows::{Cell, PartitionId, Partitions};
use super::select::Where;
use crate::cql::table::{Role, Table};
use crate::cql::value::{Type, Value};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CellId {
    pub(super) partition: PartitionId,
    /// Empty for a static column.
    pub(super) row: Vec<Value>,
    pub(super) column: usize,
}

impl CellId {
    /// The clustering key; `None` for a static column.
    pub(super) fn clustering(&self, tables: &[Table]) -> Option<&[Value]> {
        tables[self.partition.0].columns.get(self.column).is_none_or(|of| of.role != Role::Static).then_some(&self.row)
    }
}

/// The value of an element, or `None` for a deletion, and its timestamp.
#[derive(Clone, Debug)]
pub(super) struct Element {
    pub(super) value: Option<Value>,
    pub(super) time: i64,
    /// The time in microseconds from which the value is gone.
    pub(super) expires: Option<i64>,
    /// The second in which it was written.
    pub(super) second: i64,
}

impl Element {
    pub(super) fn is_expired(&self, now: i64) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// The higher timestamp wins, then a deletion, then the deletion that is retained longer, then the greater
    /// serialized value.
    pub(super) fn rank(&self) -> (i64, Option<i64>, Option<Vec<u8>>) {
        (self.time, self.value.is_none().then_some(self.second), self.value.as_ref().map(Value::encoded))
    }
}

/// A column is a map of elements; one that is not a collection has one.
#[derive(Clone, Debug, Default)]
pub(super) struct Column {
    pub(super) elements: BTreeMap<Value, Element>,
    /// The timestamp of the latest deletion or overwrite of a whole collection.
    pub(super) cleared: Option<i64>,
}

impl Column {
    /// Removes everything up to and including `time`.
    pub(super) fn delete(&mut self, time: Option<i64>) {
        self.elements.retain(|_, element| Some(element.time) > time);
        self.cleared = self.cleared.filter(|cleared| Some(*cleared) > time);
    }

    /// What is left at `now`.
    pub(super) fn at(&self, now: i64) -> Self {
        let mut column = self.clone();
        column.elements.retain(|_, element| !element.is_expired(now));
        column
    }

    fn cell(&self, ty: &Type) -> Option<Cell> {
        let live = || self.elements.iter().filter_map(|(key, of)| Some((key.clone(), of.value.clone()?)));
        let time = self.elements.values().filter(|of| of.value.is_some()).map(|of| of.time).max()?;
        let value = match ty {
            Type::List(_) => Value::List(live().map(|(_, value)| value).collect()),
            Type::Set(_) => Value::Set(live().map(|(key, _)| key).collect()),
            Type::Map(_) => Value::Map(live().collect()),
            _ => live().next()?.1,
        };
        Some(Cell { value, time })
    }
}

/// Deletions of rows: the table, the rows and a timestamp.
#[derive(Clone, Debug, Default)]
pub(super) struct Deletions(pub(super) Vec<(usize, Where, i64)>);

impl Deletions {
    /// The timestamp of the latest deletion of a row, or for `None` of the static columns.
    pub(super) fn latest(&self, partition: &PartitionId, row: Option<&[Value]>) -> Option<i64> {
        let covers =
            |of: &Where| of.partitions.contains(&partition.1) && row.map_or(of.is_bare(), |row| of.accepts(row));
        let covering = self.0.iter().filter(|(table, of, _)| *table == partition.0 && covers(of));
        covering.map(|(.., time)| *time).max()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) columns: BTreeMap<CellId, Column>,
    /// The timestamp and the expiry of each row's INSERT.
    pub(super) inserts: BTreeMap<(PartitionId, Vec<Value>), Element>,
    /// The deletions with USING TIMESTAMP.
    pub(super) deletions: Deletions,
}

impl Stored {
    /// Whether any value has expired at `now`, or ever will if that is the highest time.
    pub(super) fn has_expired(&self, now: i64) -> bool {
        self.columns
            .values()
            .flat_map(|column| column.elements.values())
            .chain(self.inserts.values())
            .any(|element| element.is_expired(now))
    }

    /// The rows that reads see at `now`.
    pub(super) fn visible(&self, tables: &[Table], now: i64) -> Partitions {
        let mut state = Partitions::new();
        for ((id, row), _) in self.inserts.iter().filter(|(_, insert)| !insert.is_expired(now)) {
            state.entry(id.clone()).or_default().rows.entry(row.clone()).or_default().is_inserted = true;
        }
        for (id, stored) in &self.columns {
            // A table may have lost its last column.
            let Some(column) = tables[id.partition.0].columns.get(id.column) else { continue };
            if let Some(cell) = stored.at(now).cell(&column.ty) {
                state.entry(id.partition.clone()).or_default().cells(column.role, &id.row).insert(id.column, cell);
            }
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_deletions_with_one_timestamp_the_later_one_wins() {
        let rank = |value, time, second| Element { value, time, expires: None, second }.rank();
        assert!(rank(None, 5, 2) > rank(None, 5, 1));
        assert!(rank(None, 6, 1) > rank(None, 5, 2));
        assert!(rank(None, 5, 1) > rank(Some(Value::Int(1)), 5, 2));
    }
}
