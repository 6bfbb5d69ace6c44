//! The rows of open snapshots.
//!
//! A pin holds the files and the sealed buffer of one instant. It shares the active buffer, and copies a partition from
//! it before that partition changes. Once that buffer is sealed too, the pin holds it and later writes cost nothing.

use crate::buffer::{Deltas, ENTRY_OVERHEAD};
use crate::{Buffer, Snapshot};
use protocol::message::{ReadRange, SnapshotId};
use protocol::{CHANGES_TABLE, Entry, Hlc, Key, RowFormat, TableId, UnknownFormat, invariant};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory that the pins of all stores of a node share.
#[derive(Debug)]
pub struct PinBudget {
    used: AtomicUsize,
    bytes_max: usize,
}

impl PinBudget {
    /// Beyond `bytes_max`, stores drop their oldest pins. They drop retained ones from three quarters of it on, because
    /// a store cannot free those of another.
    pub fn new(bytes_max: usize) -> Self {
        Self { used: AtomicUsize::new(0), bytes_max }
    }
}

#[derive(Clone)]
pub(crate) struct Pin {
    id: SnapshotId,
    pub(crate) files: Arc<dyn Snapshot>,
    /// The buffer that was being flushed, unless `files` contain it.
    pub(crate) sealed: Option<Arc<Buffer>>,
    /// The buffer that was active, once it is sealed.
    pub(crate) base: Option<Arc<Buffer>>,
    /// Partitions that replace those of that buffer.
    pub(crate) copies: Buffer,
    /// The snapshot's time, once it is known.
    at: Option<Hlc>,
    /// The writes since the pin, until that time is known.
    recorded: Vec<(Hlc, Key, Entry)>,
    recorded_bytes: usize,
    /// See [`protocol::PinQuery::SetRetained`].
    is_retained: bool,
    /// If present, the only tables that may be read, sorted. Writes to others cost the pin nothing.
    tables: Option<Vec<TableId>>,
}

impl Pin {
    fn has(&self, table: TableId) -> bool {
        self.tables.as_ref().is_none_or(|tables| tables.binary_search(&table).is_ok())
    }

    /// The changes to `key` that follow the sealed buffer.
    pub(crate) fn get<'a>(&'a self, active: &'a Buffer, key: &Key) -> Option<&'a Deltas> {
        self.copies.get(key).or_else(|| self.base.as_deref().unwrap_or(active).get(key))
    }

    /// The same for at least the first keys of `read`, unordered.
    pub(crate) fn partitions<'a>(&'a self, active: &'a Buffer, read: &ReadRange) -> Vec<(&'a Key, &'a Deltas)> {
        let base = self.base.as_deref().unwrap_or(active);
        let unchanged = base.first_of(&read.list, |key| read.takes(key) && self.copies.get(key).is_none());
        unchanged.chain(self.copies.first_of(&read.list, |key| read.takes(key))).collect()
    }

    fn add(&mut self, format: &dyn RowFormat, active: &Buffer, key: &Key, entry: &Entry) -> Result<(), UnknownFormat> {
        self.copies.copy_once(self.base.as_deref().unwrap_or(active), key);
        self.copies.merge(format, key, entry)
    }

    fn buffers(&self) -> impl Iterator<Item = &Arc<Buffer>> {
        self.sealed.iter().chain(&self.base)
    }

    fn own_bytes(&self) -> usize {
        self.copies.memory() + self.recorded_bytes
    }
}

/// The pins of one store. The command store limits their number.
#[derive(Clone, Default)]
pub(crate) struct Pins {
    /// Oldest first.
    pins: Vec<Pin>,
    pub(crate) budget: Option<Arc<PinBudget>>,
    /// This store's part of the budget.
    bytes: usize,
}

impl Pins {
    pub(crate) fn is_empty(&self) -> bool {
        self.pins.is_empty()
    }

    pub(crate) fn get(&self, id: SnapshotId) -> Option<&Pin> {
        self.pins.iter().find(|pin| pin.id == id)
    }

    /// The memory that a pin holds, alone or with others.
    pub(crate) fn bytes_of(&self, id: SnapshotId) -> Option<usize> {
        self.get(id).map(|pin| pin.own_bytes() + pin.buffers().map(|buffer| buffer.memory()).sum::<usize>())
    }

    pub(crate) fn pin(&mut self, id: SnapshotId, files: Arc<dyn Snapshot>, sealed: Option<Arc<Buffer>>) {
        invariant!(self.get(id).is_none(), "a snapshot is pinned once");
        let copies = Buffer::default();
        self.pins.push(Pin {
            id,
            files,
            sealed,
            base: None,
            copies,
            at: None,
            recorded: Vec::new(),
            recorded_bytes: 0,
            is_retained: false,
            tables: None,
        });
        self.keep_budget();
    }

    /// Such a pin is cheap to replace, so it is also dropped first.
    pub(crate) fn restrict(&mut self, id: SnapshotId, tables: Vec<TableId>) {
        if let Some(pin) = self.pins.iter_mut().find(|pin| pin.id == id) {
            pin.tables = Some(tables);
            pin.is_retained = true;
        }
    }

    pub(crate) fn unpin(&mut self, id: SnapshotId) {
        self.pins.retain(|pin| pin.id != id);
        self.keep_budget();
    }

    pub(crate) fn set_retained(&mut self, id: SnapshotId, is_retained: bool) {
        if let Some(pin) = self.pins.iter_mut().find(|pin| pin.id == id) {
            pin.is_retained = is_retained;
        }
    }

    pub(crate) fn fix(&mut self, format: &dyn RowFormat, active: &Buffer, id: SnapshotId, at: Hlc) {
        let Some(pin) = self.pins.iter_mut().find(|pin| pin.id == id) else { return };
        invariant!(pin.at.is_none(), "a snapshot has one time");
        pin.at = Some(at);
        pin.recorded_bytes = 0;
        for (executed, key, entry) in std::mem::take(&mut pin.recorded) {
            if executed < at && pin.add(format, active, &key, &entry).is_err() {
                return self.unpin(id);
            }
        }
        self.keep_budget();
    }

    /// Call it before `key` changes in the `active` buffer.
    #[cold]
    pub(crate) fn preserve(&mut self, active: &Buffer, key: &Key) {
        if key.table != CHANGES_TABLE {
            for pin in self.pins.iter_mut().filter(|pin| pin.base.is_none() && pin.has(key.table)) {
                pin.copies.copy_once(active, key);
            }
        }
    }

    /// Takes the entries of a write that has `executed` at this time.
    #[cold]
    pub(crate) fn record(
        &mut self,
        format: &dyn RowFormat,
        active: &Buffer,
        executed: Hlc,
        key: &Key,
        entries: &[Entry],
    ) -> Result<(), UnknownFormat> {
        for pin in self.pins.iter_mut().filter(|pin| pin.at.is_none_or(|at| executed < at) && pin.has(key.table)) {
            for entry in entries {
                if pin.at.is_some() {
                    pin.add(format, active, key, entry)?;
                } else {
                    pin.recorded_bytes += ENTRY_OVERHEAD + key.partition.len() + entry.0.len() + entry.1.len();
                    pin.recorded.push((executed, key.clone(), entry.clone()));
                }
            }
        }
        self.keep_budget();
        Ok(())
    }

    pub(crate) fn on_sealed(&mut self, sealed: &Arc<Buffer>) {
        for pin in &mut self.pins {
            pin.base.get_or_insert_with(|| Arc::clone(sealed));
        }
        self.keep_budget();
    }

    /// The memory of all pins. Each buffer counts once.
    fn memory(&self) -> usize {
        let mut bytes = 0;
        let mut previous: Option<&Pin> = None;
        for pin in &self.pins {
            // The pins that share a buffer were taken one after the other.
            let is_counted = |buffer: &Arc<Buffer>| {
                previous.is_some_and(|other| other.buffers().any(|held| Arc::ptr_eq(held, buffer)))
            };
            bytes += pin.own_bytes();
            bytes += pin.buffers().filter(|buffer| !is_counted(buffer)).map(|buffer| buffer.memory()).sum::<usize>();
            previous = Some(pin);
        }
        bytes
    }

    fn keep_budget(&mut self) {
        let Some(budget) = &self.budget else { return };
        loop {
            let bytes = self.memory();
            let change = bytes.wrapping_sub(self.bytes);
            self.bytes = bytes;
            let used = if change == 0 {
                budget.used.load(Relaxed)
            } else {
                budget.used.fetch_add(change, Relaxed).wrapping_add(change)
            };
            if used <= budget.bytes_max / 4 * 3 || bytes == 0 {
                return;
            }
            let retained = self.pins.iter().position(|pin| pin.is_retained && !pin.id.is_of_statements());
            if retained.is_none() && used <= budget.bytes_max {
                return;
            }
            // A statement can start again by itself, and the client of an open snapshot cannot.
            let of_statements = || self.pins.iter().position(|pin| pin.id.is_of_statements());
            let dropped = retained.or_else(of_statements).unwrap_or(0);
            self.pins.remove(dropped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryFiles;

    #[test]
    fn a_retained_pin_is_dropped_before_an_older_open_one() {
        let mut pins = Pins { budget: Some(Arc::new(PinBudget::new(1000))), ..Pins::default() };
        let ids = [1, 2, 3].map(|number| SnapshotId { number, secret: 0 });
        for id in ids {
            pins.pin(id, Arc::new(MemoryFiles::default()), None);
        }
        pins.set_retained(ids[1], true);
        let mut kept_at = |bytes| {
            for pin in &mut pins.pins {
                pin.recorded_bytes = bytes;
            }
            pins.keep_budget();
            ids.map(|id| pins.get(id).is_some())
        };
        assert_eq!(kept_at(250), [true, true, true]);
        assert_eq!(kept_at(500), [true, false, true]);
        assert_eq!(kept_at(501), [false, false, true]);
    }

    #[test]
    fn the_pin_of_a_statement_may_fill_the_budget_but_costs_no_open_pin_its_place() {
        let mut pins = Pins { budget: Some(Arc::new(PinBudget::new(1000))), ..Pins::default() };
        let ids = [SnapshotId { number: 1, secret: 0 }, SnapshotId::of_statements(2)];
        for id in ids {
            pins.pin(id, Arc::new(MemoryFiles::default()), None);
        }
        pins.restrict(ids[1], vec![TableId(64)]);
        for (bytes, kept) in [(500, [true, true]), (501, [true, false])] {
            for pin in &mut pins.pins {
                pin.recorded_bytes = bytes;
            }
            pins.keep_budget();
            assert_eq!(ids.map(|id| pins.get(id).is_some()), kept);
        }
    }
}
