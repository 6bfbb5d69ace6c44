//! The timestamped changes of one request, and the rules that decide between them.
//!
//! Every column is a map of elements; a column that is not a collection has one. For each element the higher timestamp
//! wins, then a deletion, then the greater serialized value.

use super::rows::{Cell, Partition, PartitionId, Partitions};
use super::select::Where;
use crate::cql::table::{Role, Table};
use crate::cql::value::{Type, Value};
use std::collections::BTreeMap;

/// The timestamp of data that existed before the request.
pub(super) const STORED: i64 = i64::MIN;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CellId {
    pub(super) partition: PartitionId,
    /// Empty for a static column.
    pub(super) row: Vec<Value>,
    pub(super) column: usize,
}

#[derive(Default)]
pub(super) struct Changes {
    /// Table, rows and timestamp.
    pub(super) deletions: Vec<(usize, Where, i64)>,
    /// Partition, clustering key and timestamp.
    pub(super) inserts: Vec<(PartitionId, Vec<Value>, i64)>,
    pub(super) columns: BTreeMap<CellId, ColumnChanges>,
}

impl Changes {
    pub(super) fn applied_to(&self, mut state: Partitions, tables: &[Table]) -> Partitions {
        for (id, partition) in &mut state {
            partition.rows.retain(|row, _| self.deleted(id, Some(row)).is_none());
            partition.statics.retain(|_, _| self.deleted(id, None).is_none());
        }
        for (id, row, time) in &self.inserts {
            if Some(*time) > self.deleted(id, Some(row)) {
                state.entry(id.clone()).or_default().rows.entry(row.clone()).or_default().is_inserted = true;
            }
        }
        for (id, changes) in &self.columns {
            let column = &tables[id.partition.0].columns[id.column];
            let deleted = self.deleted(&id.partition, (column.role != Role::Static).then_some(&id.row));
            let cells = state.entry(id.partition.clone()).or_default().cells(column.role, &id.row);
            let stored = cells.remove(&id.column);
            if let Some(mut cell) = changes.outcome(&column.ty, deleted) {
                if let Some(stored) = stored.filter(|_| cell.time == STORED) {
                    cell.time = stored.time;
                }
                cells.insert(id.column, cell);
            }
        }
        state.values_mut().for_each(Partition::prune);
        state.retain(|_, partition| !partition.is_empty());
        state
    }

    /// The timestamp of the latest deletion of a row, or for `None` of the static columns.
    fn deleted(&self, partition: &PartitionId, row: Option<&[Value]>) -> Option<i64> {
        let covers =
            |of: &Where| of.partitions.contains(&partition.1) && row.map_or(of.is_bare(), |row| of.accepts(row));
        let covering = self.deletions.iter().filter(|(table, of, _)| *table == partition.0 && covers(of));
        covering.map(|(.., time)| *time).max()
    }
}

struct ElementWrite {
    key: Value,
    value: Option<Value>,
    time: i64,
    /// `None` for a stored element.
    statement: Option<usize>,
}

/// The stored elements of one cell and the writes to them.
pub(super) struct ColumnChanges {
    writes: Vec<ElementWrite>,
    /// Elements up to and including this timestamp are deleted.
    cleared: Option<i64>,
    /// The current statement and its timestamp.
    statement: Option<usize>,
    time: i64,
}

impl ColumnChanges {
    pub(super) fn new(stored: Option<&Value>) -> Self {
        let mut changes = Self { writes: Vec::new(), cleared: None, statement: None, time: STORED };
        stored.into_iter().for_each(|value| changes.add(value, false));
        changes
    }

    pub(super) fn begin(&mut self, statement: usize, time: i64) {
        (self.statement, self.time) = (Some(statement), time);
    }

    pub(super) fn write(&mut self, key: Value, value: Option<Value>) {
        self.writes.push(ElementWrite { key, value, time: self.time, statement: self.statement });
    }

    pub(super) fn delete(&mut self) {
        self.cleared = self.cleared.max(Some(self.time));
    }

    pub(super) fn overwrite(&mut self, value: Option<&Value>) {
        self.cleared = self.cleared.max(Some(self.time - 1));
        value.into_iter().for_each(|value| self.add(value, false));
    }

    pub(super) fn add(&mut self, value: &Value, in_front: bool) {
        match value {
            Value::List(items) => {
                let first =
                    if in_front { -((self.writes.len() + items.len()) as i64) } else { self.writes.len() as i64 };
                (first..).zip(items).for_each(|(at, item)| self.write(Value::Integer(at), Some(item.clone())));
            }
            Value::Set(items) => items.iter().for_each(|item| self.write(item.clone(), Some(item.clone()))),
            Value::Map(entries) => entries.iter().for_each(|(key, value)| self.write(key.clone(), Some(value.clone()))),
            scalar => self.write(Value::Int(0), Some(scalar.clone())),
        }
    }

    /// Removes list elements by value, or set elements and map entries by key.
    pub(super) fn remove(&mut self, operand: &Value) {
        let keys: Vec<Value> = match operand {
            Value::List(items) => {
                self.visible().into_iter().filter(|(_, cell)| items.contains(&cell.value)).map(|(key, _)| key).collect()
            }
            Value::Set(keys) => keys.iter().cloned().collect(),
            _ => Vec::new(),
        };
        keys.into_iter().for_each(|key| self.write(key, None));
    }

    /// The key of the list element at `index`; `None` if the index is out of range.
    pub(super) fn list_position(&self, index: &Value) -> Option<Value> {
        let Value::Int(index) = index else { return None };
        self.visible().into_keys().nth(usize::try_from(*index).ok()?)
    }

    /// A statement sees the stored elements and its own writes.
    fn visible(&self) -> BTreeMap<Value, Cell> {
        self.live(|write| write.statement.is_none() || write.statement == self.statement)
    }

    fn live(&self, counts: impl Fn(&ElementWrite) -> bool) -> BTreeMap<Value, Cell> {
        let mut writes: Vec<&ElementWrite> = self.writes.iter().filter(|write| counts(write)).collect();
        writes
            .sort_by_cached_key(|write| (write.time, write.value.is_none(), write.value.as_ref().map(Value::encoded)));
        let mut live = BTreeMap::new();
        for write in writes {
            match &write.value {
                Some(value) => live.insert(write.key.clone(), Cell { value: value.clone(), time: write.time }),
                None => live.remove(&write.key),
            };
        }
        live
    }

    fn outcome(&self, ty: &Type, row_deleted: Option<i64>) -> Option<Cell> {
        let live = self.live(|write| Some(write.time) > self.cleared.max(row_deleted));
        let time = live.values().map(|cell| cell.time).max()?;
        let value = match ty {
            Type::List(_) => Value::List(live.into_values().map(|cell| cell.value).collect()),
            Type::Set(_) => Value::Set(live.into_keys().collect()),
            Type::Map(_) => Value::Map(live.into_iter().map(|(key, cell)| (key, cell.value)).collect()),
            _ => live.into_values().next()?.value,
        };
        Some(Cell { value, time })
    }
}
