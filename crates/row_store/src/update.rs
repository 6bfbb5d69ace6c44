//! The bookkeeping of one atomic write to the tree: table sizes, index keys, and the records of when to purge each entry.

use crate::index::IndexChanges;
use crate::{Change, Error, Snapshot, Summary, key};
use protocol::{Bytes, Hlc, RowFormat, TableId, paranoid};
use std::collections::BTreeSet;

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
    /// The due keys to add.
    due: BTreeSet<Bytes>,
    /// The budget that the sweeper will need for the replaced entries that have got one.
    pub(crate) purge_cost: usize,
    pub(crate) indexes: IndexChanges,
}

impl<'a> Update<'a> {
    pub(crate) fn new(format: &'a dyn RowFormat, snapshot: &'a dyn Snapshot, summary: Summary) -> Self {
        Self { format, snapshot, summary, due: BTreeSet::new(), purge_cost: 0, indexes: IndexChanges::default() }
    }

    /// Accounts for a changed entry, and schedules its purge unless that of the old value comes first. `purged` is the
    /// horizon at which the new value was purged, or zero.
    pub(crate) fn replace(&mut self, entry: &Replaced<'_>, purged: Hlc) -> Result<(), Error> {
        let &Replaced { table, key, name, old, new } = entry;
        self.account(table, key, old, new)?;
        let Some(due) = new.and_then(|new| self.format.purge_due(table, name, new, purged)) else { return Ok(()) };
        let scheduled = old.and_then(|old| self.format.purge_due(table, name, old, Hlc(0)));
        if scheduled.is_some_and(|scheduled| scheduled <= due) {
            return Ok(());
        }
        self.purge_cost += crate::sweep::cost_of_entry(new.unwrap_or_default());
        self.schedule(table, key, due)
    }

    /// Updates the table's size and indexes for a changed entry.
    pub(crate) fn account(
        &mut self,
        table: TableId,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<(), Error> {
        self.summary.replace(table, key, old, new);
        self.indexes.replace(self.format, self.snapshot, &mut self.summary, table, key, [old, new])
    }

    /// Schedules a purge of the entry `key`. The sweeper has passed the current horizon, so it is scheduled above that.
    pub(crate) fn schedule(&mut self, table: TableId, key: &[u8], due: Hlc) -> Result<(), Error> {
        let horizon = self.summary.horizon_of(key::group_of(key).ok_or_else(|| Error::unknown("the key of an entry"))?);
        let due = key::due(due.max(Hlc(horizon.0.saturating_add(1))), key);
        if self.snapshot.get(&due)?.is_none() && self.due.insert(due.clone()) {
            self.summary.replace(table, &due, None, Some(&[]));
        }
        Ok(())
    }

    /// All changes of the atomic write: `entries`, which are in key order, and then those of [`Self::finish`].
    pub(crate) fn complete(mut self, entries: impl IntoIterator<Item = Change>) -> Vec<Change> {
        let mut changes: Vec<Change> = entries.into_iter().chain(self.finish()).collect();
        if !self.summary.ahead.0.is_empty() {
            // A new due key of one group may precede those that a sweep has removed from a group that is ahead.
            changes.sort_by(|one, other| one.0.cmp(&other.0));
        }
        paranoid!(changes.is_sorted_by(|one, next| one.0 < next.0), "a write has each key once and in order");
        changes
    }

    /// The changes that complete the update, in order. Their keys are above those of all entries.
    pub(crate) fn finish(&mut self) -> impl Iterator<Item = Change> + use<> {
        let due = std::mem::take(&mut self.due).into_iter().map(|key| (key, Some(Bytes::default())));
        due.chain(self.indexes.take()).chain([self.summary.to_change()])
    }
}
