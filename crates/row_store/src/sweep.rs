//! Purges the stored entries that have come due, in bounded steps. Its work is proportional to what it removes.
//!
//! Purges are scheduled by records in the tree. A compaction filter sees neither a partition's header nor the files
//! that no merge touches. A periodic scan would read all the data.

use crate::snapshot::READ_AHEAD_MAX;
use crate::update::{Replaced, Update, final_length};
use crate::{Change, Checkpoint, Error, GroupHorizons, Scan, Snapshot, Summary, key};
use protocol::{Bytes, HEADER, Hlc, Key, RowFormat, Span, TableId, invariant, paranoid};
use std::collections::{BTreeMap, VecDeque};

/// The least that one entry counts against a step's budget, in bytes.
const ENTRY_COST: usize = 128;

/// What the purge of an entry with this value counts against a step's budget, with its due key.
pub(crate) fn cost_of_entry(value: &[u8]) -> usize {
    2 * ENTRY_COST + value.len()
}

/// Removes deleted and expired data from the tree. It keeps only cursors, so a restart loses nothing.
#[derive(Clone, Debug, Default)]
pub struct Sweeper {
    /// The stored horizons at the last step.
    horizon: Hlc,
    ahead: GroupHorizons,
    /// A horizon that has since risen. The cursor returns there, because it may have skipped keys that are now due.
    rewind: Option<Hlc>,
    /// The due keys below this one are done, or wait for the horizon of their group.
    resume: Option<Bytes>,
    /// The header whose deletions are being applied. Its due key is the one at `resume`.
    header: Option<HeaderSweep>,
}

#[derive(Clone, Debug)]
struct HeaderSweep {
    partition: Key,
    /// The horizon when the sweep began. The header is purged at that horizon, because `spans` omits later deletions.
    horizon: Hlc,
    /// The spans that remain, the next one last.
    spans: Vec<Span>,
}

struct SweepBatch<'a> {
    update: Update<'a>,
    changes: BTreeMap<Bytes, Option<Bytes>>,
    /// Bytes that the step may still read.
    budget: usize,
}

impl Sweeper {
    /// Call it for each checkpoint that is flushed between two steps.
    ///
    /// A restore or a stream can bring a deletion from below the horizon. The sweep of its partition must then begin again,
    /// or it would purge that deletion and leave the rows that it has already passed.
    pub fn on_flush(&mut self, format: &dyn RowFormat, checkpoint: &Checkpoint) {
        if format.horizon_may_fall() && checkpoint.horizon < self.horizon {
            // The horizon may have risen again by the next step, which would then miss what is due below the cursor.
            *self = Self::default();
        }
        let Some(HeaderSweep { partition, horizon, .. }) = &self.header else { return };
        let headers = checkpoint.buffers.iter().filter_map(|buffer| buffer.get(partition)?.get(HEADER));
        let is_old = |run: &Bytes| {
            let flushed = format.without_sweep_marks(partition.table, run).unwrap_or_else(|| run.clone());
            format.purge_due(partition.table, HEADER, &flushed, Hlc(0)).is_some_and(|due| due <= *horizon)
        };
        let has_old_deletion = headers.flat_map(|header| header.runs()).any(is_old);
        if has_old_deletion {
            self.header = None;
        }
    }

    /// Reads about `budget` bytes, and returns the changes to store atomically in key order; `None` if nothing is due.
    /// If the caller cannot store them, it must start again with a new sweeper.
    pub fn step(
        &mut self,
        format: &dyn RowFormat,
        snapshot: &dyn Snapshot,
        summary: Summary,
        budget: usize,
    ) -> Result<Option<Vec<Change>>, Error> {
        self.step_reporting(format, snapshot, summary, budget, &mut |_| {})
    }

    /// Like [`Self::step`]. Calls `report` after each due key with the budget that it has used so far.
    pub fn step_reporting(
        &mut self,
        format: &dyn RowFormat,
        snapshot: &dyn Snapshot,
        summary: Summary,
        budget: usize,
        report: &mut dyn FnMut(usize),
    ) -> Result<Option<Vec<Change>>, Error> {
        self.follow(&summary);
        let start = self.resume.clone().unwrap_or_else(|| key::due(Hlc(0), &[]));
        let span = Span { start, end: Some(first_due_after(summary.highest_horizon())) };
        let mut batch = SweepBatch { update: Update::new(format, snapshot, summary), changes: BTreeMap::new(), budget };
        let mut was_due = false;
        let mut due_keys = snapshot.scan(&span, false);
        let mut window = VecDeque::new();
        loop {
            if window.is_empty() {
                window = batch.next_window(&mut due_keys)?;
            }
            let Some((due, record)) = window.pop_front() else { break };
            was_due = true;
            if self.resume.replace(due.clone()).as_ref() != Some(&due) {
                self.header = None;
            }
            let is_done = self.sweep(&mut batch, &due, &record)?;
            report(budget - batch.budget);
            if !is_done {
                break;
            }
            self.resume = Some(key::successor(&due));
            if batch.budget == 0 {
                break;
            }
        }
        if !was_due {
            // The files may hold many deleted due keys, which each idle step would read again.
            self.resume = span.end;
        }
        Ok(was_due.then(|| batch.update.complete(batch.changes)))
    }

    /// Moves the cursor back as far as the new horizons require.
    fn follow(&mut self, summary: &Summary) {
        if summary.horizon < self.horizon {
            // New entries may be due below the cursor. A header whose sweep is abandoned keeps its deletions and its
            // due key, so it is swept again.
            *self = Self::default();
        }
        let changes = (0..=u8::MAX).map(|group| (self.horizon.max(self.ahead.of(group)), summary.horizon_of(group)));
        self.rewind = changes.filter(|(old, new)| old < new).map(|(old, _)| old).chain(self.rewind).min();
        self.horizon = summary.horizon;
        self.ahead = summary.ahead.clone();
        // Otherwise the sweep of a wide partition could start again after every checkpoint.
        if self.header.is_none()
            && let Some(horizon) = self.rewind.take()
        {
            self.resume = self.resume.take().min(Some(first_due_after(horizon)));
        }
    }

    /// Purges the entry of one due key. Returns false if the budget ran out first.
    fn sweep(&mut self, batch: &mut SweepBatch<'_>, due: &Bytes, record: &Bytes) -> Result<bool, Error> {
        let stored = key::due_entry(due).ok_or_else(|| Error::unknown("a purge record"))?;
        let (partition, name) = key::decode_entry(stored)?;
        let table = partition.table;
        let prefix = &stored[..stored.len() - name.len()];
        let format = batch.update.format;
        let mut horizon = batch.update.summary.horizon_of(partition.routing.group);
        batch.charge(0);
        if *due >= first_due_after(horizon) {
            return Ok(true);
        }
        // Merges remove the entries of a dropped table.
        if batch.update.summary.dropped.contains(&table) {
            batch.remove_record(table, due, record);
            return Ok(true);
        }
        if let Some(length) = batch.unread_length(table, &batch.update.current_record(due, record)) {
            invariant!(!batch.changes.contains_key(stored), "a change of an entry retracts its final record");
            paranoid!(
                batch
                    .get(stored)?
                    .is_some_and(|old| old.len() == length && format.purge(table, None, horizon)(name, &old).is_none()),
                "nothing remains of the entry of a final record"
            );
            batch.charge(0);
            batch.update.summary.resize(table, stored, Some(length), None);
            batch.changes.insert(Bytes::copy_of(stored), None);
            batch.remove_record(table, due, record);
            return Ok(true);
        }
        let header = batch.get(prefix)?;
        if name == HEADER
            && let Some(header) = &header
        {
            let spans = || format.deleted_spans(table, header, horizon).into_iter().rev().collect();
            let sweep = self.header.get_or_insert_with(|| HeaderSweep { partition, horizon, spans: spans() });
            invariant!(sweep.horizon <= horizon, "a header is never purged above the stored horizon");
            // The rows go before the deletions that cover them, or they would be visible again between two steps.
            if !batch.sweep_spans(table, prefix, header, sweep)? {
                return Ok(false);
            }
            horizon = sweep.horizon;
        }
        self.header = None;
        if let Some(old) = batch.get(stored)? {
            batch.charge(old.len() + header.as_ref().map_or(0, |header| header.len()));
            let new = format.purge(table, header.as_deref(), horizon)(name, &old);
            if let Some(next) = new.as_ref().and_then(|new| format.purge_due(table, name, new, horizon)) {
                batch.update.schedule(table, stored, next)?;
            }
            batch.replace(table, (stored, name), &old, new)?;
        }
        batch.remove_record(table, due, record);
        Ok(true)
    }
}

fn first_due_after(horizon: Hlc) -> Bytes {
    key::due(Hlc(horizon.0.saturating_add(1)), &[])
}

/// The changes that purge one row before it is due; `None` if nothing of it can go. A row under the deletion of its
/// partition otherwise stays as long as the deletion does.
#[cfg(feature = "disk")]
pub(crate) fn purge_early(
    format: &dyn RowFormat,
    snapshot: &dyn Snapshot,
    summary: Summary,
    stored: &Bytes,
) -> Result<Option<Vec<Change>>, Error> {
    let (Key { table, routing, .. }, name) = key::decode_entry(stored)?;
    invariant!(name != HEADER, "a header is purged only after the rows that it covers");
    let Some(old) = snapshot.get(stored)?.filter(|_| !summary.dropped.contains(&table)) else { return Ok(None) };
    let horizon = summary.horizon_of(routing.group);
    let header = snapshot.get(&stored[..stored.len() - name.len()])?;
    let new = format.purge(table, header.as_deref(), horizon)(name, &old);
    if new.as_ref() == Some(&old) {
        return Ok(None);
    }
    let mut update = Update::new(format, snapshot, summary);
    let replaced = Replaced { table, key: stored, name, old: Some(&old), new: new.as_deref() };
    update.replace(&replaced, horizon)?;
    Ok(Some(update.complete([(stored.clone(), new)])))
}

impl SweepBatch<'_> {
    /// The next purge records, but no more than the budget can cover. Their entries lie anywhere in the tree, so it announces
    /// those that it will read.
    fn next_window(&self, records: &mut Scan<'_>) -> Result<VecDeque<(Bytes, Bytes)>, Error> {
        let count = self.budget.div_ceil(ENTRY_COST).clamp(1, READ_AHEAD_MAX);
        let window: VecDeque<(Bytes, Bytes)> = records.take(count).collect::<Result<_, Error>>()?;
        let to_read = window.iter().filter_map(|(due, record)| {
            let (partition, name) = key::decode_entry(key::due_entry(due)?).ok()?;
            self.unread_length(partition.table, record).is_none().then_some((partition, name))
        });
        let entries = Vec::from_iter(to_read);
        let upcoming = Vec::from_iter(entries.iter().map(|(partition, name)| (partition, *name)));
        self.update.snapshot.read_ahead(self.update.format, &upcoming);
        Ok(window)
    }

    /// The length of the entry's value, if its purge `record` saves reading it. Only the value names its index keys.
    fn unread_length(&self, table: TableId, record: &[u8]) -> Option<usize> {
        final_length(record).filter(|_| !self.update.summary.is_indexed(table))
    }

    fn remove_record(&mut self, table: TableId, due: &Bytes, stored: &Bytes) {
        let record = self.update.current_record(due, stored);
        self.update.set_record(table, due.clone(), Some(&record), None);
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.changes.get(key).map_or_else(|| self.update.snapshot.get(key), |changed| Ok(changed.clone()))
    }

    fn charge(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes + ENTRY_COST);
    }

    fn replace(
        &mut self,
        table: TableId,
        (key, name): (&[u8], &[u8]),
        old: &Bytes,
        new: Option<Bytes>,
    ) -> Result<(), Error> {
        if new.as_ref() != Some(old) {
            self.update.account(&Replaced { table, key, name, old: Some(old), new: new.as_deref() })?;
            self.changes.insert(Bytes::copy_of(key), new);
        }
        Ok(())
    }

    /// Purges the entries that a header deletes. Returns false if the budget ran out first.
    fn sweep_spans(
        &mut self,
        table: TableId,
        prefix: &[u8],
        header: &[u8],
        sweep: &mut HeaderSweep,
    ) -> Result<bool, Error> {
        let format = self.update.format;
        let snapshot = self.update.snapshot;
        let purge = format.purge(table, Some(header), sweep.horizon);
        while let Some(span) = sweep.spans.last_mut() {
            for entry in snapshot.scan(&key::entries_in(prefix, span), false) {
                let (stored, value) = entry?;
                let name = &stored[prefix.len()..];
                if let Some(old) = self.changes.get(&stored).cloned().unwrap_or(Some(value)) {
                    self.charge(old.len());
                    let new = purge(name, &old);
                    if let Some(new) = new.as_ref().filter(|new| **new != old)
                        && let Some(next) = format.purge_due(table, name, new, sweep.horizon)
                    {
                        self.update.schedule(table, &stored, next)?;
                    }
                    self.replace(table, (&stored, name), &old, new)?;
                }
                if self.budget == 0 {
                    span.start = key::successor(name);
                    return Ok(false);
                }
            }
            sweep.spans.pop();
        }
        Ok(true)
    }
}
