//! The bookkeeping of one atomic write to the tree: table sizes, index keys, and the records of when to purge each entry.
//!
//! A purge record is *final* if nothing of its entry remains at that time. Its value is then the length of the entry's, so the
//! sweeper removes the entry without reading it. Any change of the entry makes the record an ordinary one again.

use crate::index::IndexChanges;
use crate::{Change, Error, Snapshot, Summary, key};
use protocol::{Bytes, HEADER, Hlc, RowFormat, TableId, paranoid};
use std::collections::BTreeMap;

/// The length of the entry's value, if `record` is the value of a final purge record.
pub(crate) fn final_length(record: &[u8]) -> Option<usize> {
    Some(u32::from_be_bytes(record.try_into().ok()?) as usize)
}

/// A stored entry that is about to change.
pub(crate) struct Replaced<'a> {
    pub(crate) table: TableId,
    pub(crate) key: &'a [u8],
    pub(crate) name: &'a [u8],
    pub(crate) old: Option<&'a [u8]>,
    pub(crate) new: Option<&'a [u8]>,
}

pub(crate) struct Update<'a> {
    pub(crate) format: &'a dyn RowFormat,
    pub(crate) snapshot: &'a dyn Snapshot,
    pub(crate) summary: Summary,
    /// The changes of purge records.
    due: BTreeMap<Bytes, Option<Bytes>>,
    /// Whether new purge records may be final.
    pub(crate) marks_final: bool,
    /// The budget that the sweeper will need for the replaced entries that have got one.
    pub(crate) purge_cost: usize,
    pub(crate) indexes: IndexChanges,
}

impl<'a> Update<'a> {
    pub(crate) fn new(format: &'a dyn RowFormat, snapshot: &'a dyn Snapshot, summary: Summary) -> Self {
        Self {
            format,
            snapshot,
            summary,
            due: BTreeMap::new(),
            marks_final: false,
            purge_cost: 0,
            indexes: IndexChanges::default(),
        }
    }

    /// Accounts for a changed entry, and schedules its purge unless that of the old value comes first. `purged` is the
    /// horizon at which the new value was purged, or zero.
    pub(crate) fn replace(&mut self, entry: &Replaced<'_>, purged: Hlc) -> Result<(), Error> {
        let &Replaced { table, key, name, old, new } = entry;
        self.account(entry)?;
        let Some(new) = new else { return Ok(()) };
        let Some(due) = self.format.purge_due(table, name, new, purged) else { return Ok(()) };
        let scheduled = old.and_then(|old| self.format.purge_due(table, name, old, Hlc(0)));
        // A header need not show whether the sweeper has dealt with its rows, and so has used up that record.
        if name != HEADER && scheduled.is_some_and(|scheduled| scheduled <= due) {
            return Ok(());
        }
        // A later change finds the record only at the time that the value alone determines.
        let is_final = self.marks_final
            && name != HEADER
            && due > self.horizon_of(key)?
            && self.format.purge_due(table, name, new, Hlc(0)) == Some(due)
            && self.format.purge(table, None, due)(name, &Bytes::copy_of(new)).is_none();
        let length = u32::try_from(new.len()).ok().filter(|_| is_final);
        let is_read = length.is_none() || self.summary.is_indexed(table);
        self.purge_cost += crate::sweep::cost_of_entry(if is_read { new } else { &[] });
        self.add_record(
            table,
            key,
            due,
            length.map_or_else(Bytes::default, |length| Bytes::copy_of(&length.to_be_bytes())),
        )
    }

    /// Updates the table's size and indexes for a changed entry, and retracts its final purge record.
    pub(crate) fn account(&mut self, entry: &Replaced<'_>) -> Result<(), Error> {
        let &Replaced { table, key, name, old, new } = entry;
        if let Some(time) = old.and_then(|old| self.format.purge_due(table, name, old, Hlc(0))) {
            let due = key::due(time, key);
            if let Some(record) = self.record(&due)?.filter(|record| !record.is_empty()) {
                self.set_record(table, due, Some(&record), Some(Bytes::default()));
            }
        }
        self.summary.replace(table, key, old, new);
        self.indexes.replace(self.format, self.snapshot, &mut self.summary, table, key, [old, new])
    }

    /// Schedules a purge of the entry `key`.
    pub(crate) fn schedule(&mut self, table: TableId, key: &[u8], due: Hlc) -> Result<(), Error> {
        self.add_record(table, key, due, Bytes::default())
    }

    /// The sweeper has passed the current horizon, so the record goes above that.
    fn add_record(&mut self, table: TableId, key: &[u8], due: Hlc, record: Bytes) -> Result<(), Error> {
        let due = key::due(due.max(Hlc(self.horizon_of(key)?.0.saturating_add(1))), key);
        if self.record(&due)?.is_none() {
            self.set_record(table, due, None, Some(record));
        }
        Ok(())
    }

    fn horizon_of(&self, key: &[u8]) -> Result<Hlc, Error> {
        Ok(self.summary.horizon_of(key::group_of(key).ok_or_else(|| Error::unknown("the key of an entry"))?))
    }

    fn record(&self, due: &[u8]) -> Result<Option<Bytes>, Error> {
        self.due.get(due).map_or_else(|| self.snapshot.get(due), |changed| Ok(changed.clone()))
    }

    /// The value of the purge record `due`, which is `stored` unless this update has changed it.
    pub(crate) fn current_record(&self, due: &[u8], stored: &Bytes) -> Bytes {
        self.due.get(due).and_then(Option::as_ref).unwrap_or(stored).clone()
    }

    /// Changes the purge record `due` of an entry of `table`.
    pub(crate) fn set_record(&mut self, table: TableId, due: Bytes, old: Option<&[u8]>, new: Option<Bytes>) {
        // The summary has stopped counting the keys of a dropped table.
        if !self.summary.dropped.contains(&table) {
            self.summary.replace(table, &due, old, new.as_deref());
        }
        self.due.insert(due, new);
    }

    /// All changes of the atomic write: `entries`, which are in key order, and then those of [`Self::finish`].
    pub(crate) fn complete(mut self, entries: impl IntoIterator<Item = Change>) -> Vec<Change> {
        let changes: Vec<Change> = entries.into_iter().chain(self.finish()).collect();
        paranoid!(changes.is_sorted_by(|one, next| one.0 < next.0), "a write has each key once and in order");
        changes
    }

    /// The changes that complete the update, in order. Their keys are above those of all entries.
    pub(crate) fn finish(&mut self) -> impl Iterator<Item = Change> + use<> {
        std::mem::take(&mut self.due).into_iter().chain(self.indexes.take()).chain([self.summary.to_change()])
    }
}
