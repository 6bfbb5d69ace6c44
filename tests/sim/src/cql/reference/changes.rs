//! The timestamped changes of one request, and the rules that decide between them.
//!
//! A write with USING TIMESTAMP is discarded if it loses to stored data. Among the remaining writes of an element the
//! highest [`Element::rank`] wins, and replaces what is stored.

use super::rows::PartitionId;
use super::stored::{CellId, Column, Deletions, Element, Stored};
use crate::cql::table::Table;
use crate::cql::value::Value;
use std::collections::BTreeMap;

/// The timestamp of a statement.
#[derive(Clone, Copy, Default)]
pub(super) struct Stamp {
    pub(super) time: i64,
    /// Whether it comes from USING TIMESTAMP.
    pub(super) is_explicit: bool,
    /// See [`Element::expires`].
    pub(super) expires: Option<i64>,
    /// See [`Element::second`].
    pub(super) second: i64,
}

impl Stamp {
    /// The newest stored data that a deletion removes.
    pub(super) fn reach(self) -> i64 {
        if self.is_explicit { self.time } else { i64::MAX }
    }
}

#[derive(Default)]
pub(super) struct Changes {
    /// The deletions of rows, with the timestamps up to which they cover the request's own writes.
    pub(super) of_own: Deletions,
    /// The same deletions, each with its [`Stamp::reach`].
    pub(super) of_stored: Deletions,
    /// Partition, clustering key and timestamp.
    pub(super) inserts: Vec<(PartitionId, Vec<Value>, Stamp)>,
    pub(super) columns: BTreeMap<CellId, ColumnChanges>,
}

impl Changes {
    pub(super) fn applied_to(mut self, before: &Stored, tables: &[Table], now: i64) -> Stored {
        let mut state = before.clone();
        state.inserts.retain(|(id, row), insert| Some(insert.time) > self.of_stored.latest(id, Some(row)));
        for (id, column) in &mut state.columns {
            column.delete(self.of_stored.latest(&id.partition, id.clustering(tables)));
        }
        self.inserts.sort_by_key(|(.., stamp)| stamp.time);
        for (id, row, Stamp { time, is_explicit, expires, second }) in self.inserts {
            let (own, retained) = (self.of_own.latest(&id, Some(&row)), before.deletions.latest(&id, Some(&row)));
            let key = (id, row);
            let live = before.inserts.get(&key).filter(|insert| !insert.is_expired(now));
            let stored = retained.max(live.map(|insert| insert.time)).filter(|_| is_explicit);
            if Some(time) > own.max(stored) {
                state.inserts.insert(key, Element { value: None, time, expires, second });
            }
        }
        for (id, changes) in self.columns {
            let deleted = self.of_own.latest(&id.partition, id.clustering(tables));
            changes.apply(state.columns.entry(id).or_default(), deleted);
        }
        state.deletions.0.extend(self.of_stored.0.into_iter().filter(|(.., reach)| *reach < i64::MAX));
        state
    }
}

struct ElementWrite {
    key: Value,
    element: Element,
    is_explicit: bool,
    statement: usize,
}

/// The writes to one column of one row.
#[derive(Default)]
pub(super) struct ColumnChanges {
    stored: Column,
    /// Writes with USING TIMESTAMP lose up to and including this timestamp.
    blocked: Option<i64>,
    writes: Vec<ElementWrite>,
    /// Up to which timestamps the request deletes its own and the stored elements.
    cleared: (Option<i64>, Option<i64>),
    /// The timestamp that later writes with USING TIMESTAMP must exceed.
    retained: Option<i64>,
    has_explicit: bool,
    /// The current statement and its timestamp.
    statement: usize,
    stamp: Stamp,
}

impl ColumnChanges {
    /// `deleted` is the timestamp of the row's latest deletion with USING TIMESTAMP.
    pub(super) fn new(stored: Column, deleted: Option<i64>) -> Self {
        Self { blocked: deleted.max(stored.cleared), stored, ..Self::default() }
    }

    pub(super) fn begin(&mut self, statement: usize, stamp: Stamp) {
        (self.statement, self.stamp) = (statement, stamp);
    }

    pub(super) fn write(&mut self, key: Value, value: Option<Value>) {
        let Stamp { time, is_explicit, expires, second } = self.stamp;
        let element = Element { value, time, expires, second };
        let stored = self.stored.elements.get(&key).map(Element::rank);
        self.has_explicit |= is_explicit;
        let wins_tie = element.value.is_none() && Some(element.rank()) == stored;
        if !is_explicit || wins_tie || Some(element.rank()) > stored {
            self.writes.push(ElementWrite { key, element, is_explicit, statement: self.statement });
        }
    }

    /// Writes a column that is not a collection.
    pub(super) fn assign(&mut self, value: Option<Value>) {
        self.write(Value::Int(0), value);
    }

    /// Takes back the value that the request has assigned so far, so that its next increment of a counter adds to it.
    pub(super) fn take_value(&mut self) -> Option<Value> {
        let at = self.writes.iter().position(|write| write.element.value.is_some())?;
        self.writes.remove(at).element.value
    }

    /// Deletes a collection.
    pub(super) fn delete(&mut self) {
        self.clear(self.stamp, self.stamp.is_explicit);
    }

    /// Replaces a collection. That deletes only older elements.
    pub(super) fn overwrite(&mut self, value: Option<&Value>) {
        let before = self.writes.len();
        value.into_iter().for_each(|value| self.add(value, false));
        let is_retained = self.stamp.is_explicit || self.writes.len() > before;
        self.clear(Stamp { time: self.stamp.time - 1, ..self.stamp }, is_retained);
    }

    fn clear(&mut self, stamp: Stamp, is_retained: bool) {
        self.cleared = (self.cleared.0.max(Some(stamp.time)), self.cleared.1.max(Some(stamp.reach())));
        self.retained = self.retained.max(is_retained.then_some(stamp.time));
        self.has_explicit |= stamp.is_explicit;
    }

    pub(super) fn add(&mut self, value: &Value, in_front: bool) {
        self.has_explicit |= self.stamp.is_explicit;
        match value {
            Value::List(items) => {
                let keys = self.stored.elements.keys().chain(self.writes.iter().map(|write| &write.key));
                let used: Vec<i64> = keys.map(|key| if let Value::Integer(at) = key { *at } else { 0 }).collect();
                let (lowest, highest) = (used.iter().min().unwrap_or(&0), used.iter().max().unwrap_or(&0));
                let first = if in_front { lowest - items.len() as i64 } else { highest + 1 };
                (first..).zip(items).for_each(|(at, item)| self.write(Value::Integer(at), Some(item.clone())));
            }
            Value::Set(items) => items.iter().for_each(|item| self.write(item.clone(), Some(item.clone()))),
            Value::Map(entries) => entries.iter().for_each(|(key, value)| self.write(key.clone(), Some(value.clone()))),
            _ => {}
        }
    }

    /// Removes list elements by value, or set elements and map entries by key.
    pub(super) fn remove(&mut self, operand: &Value) {
        self.has_explicit |= self.stamp.is_explicit;
        let keys: Vec<Value> = match operand {
            Value::List(items) => {
                self.visible().filter(|(_, value)| items.contains(value)).map(|(key, _)| key).collect()
            }
            Value::Set(keys) => keys.iter().cloned().collect(),
            _ => Vec::new(),
        };
        keys.into_iter().for_each(|key| self.write(key, None));
    }

    /// The key of the list element at `index`; `None` if the index is out of range.
    pub(super) fn list_position(&self, index: &Value) -> Option<Value> {
        let Value::Int(index) = index else { return None };
        Some(self.visible().nth(usize::try_from(*index).ok()?)?.0)
    }

    /// A statement sees the stored elements and its own writes.
    fn visible(&self) -> impl Iterator<Item = (Value, Value)> {
        let mut elements = self.stored.elements.clone();
        self.write_to(&mut elements, |write| write.statement == self.statement);
        elements.into_iter().filter_map(|(key, element)| Some((key, element.value?)))
    }

    fn write_to(&self, elements: &mut BTreeMap<Value, Element>, counts: impl Fn(&ElementWrite) -> bool) {
        let mut writes: Vec<&ElementWrite> = self.writes.iter().filter(|write| counts(write)).collect();
        writes.sort_by_cached_key(|write| write.element.rank());
        for write in writes {
            // A deletion without USING TIMESTAMP leaves nothing that a later write could lose to.
            match write.element.value.is_some() || write.is_explicit {
                true => elements.insert(write.key.clone(), write.element.clone()),
                false => elements.remove(&write.key),
            };
        }
    }

    fn apply(self, column: &mut Column, row_deleted: Option<i64>) {
        column.delete(self.cleared.1);
        self.write_to(&mut column.elements, |write| {
            Some(write.element.time) > self.cleared.0.max(row_deleted).max(self.blocked.filter(|_| write.is_explicit))
        });
        let is_retained = self.has_explicit || !column.elements.is_empty();
        column.cleared = column.cleared.max(self.retained.filter(|_| is_retained));
    }
}
