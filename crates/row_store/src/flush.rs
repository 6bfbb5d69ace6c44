//! Merges sealed buffers with the stored entries, and purges the result.

use crate::buffer::Deltas;
use crate::delta::Delta;
use crate::snapshot::READ_AHEAD_MAX;
use crate::update::{Replaced, Update};
use crate::{Buffer, Change, Cursor, Error, GroupHorizons, Run, Snapshot, Spill, Summary, key, spill};
use protocol::{Bytes, HEADER, Hlc, Key, RowFormat, Size, paranoid};
use std::ops::Bound;
use std::sync::Arc;

/// The most entries and bytes that are merged ahead of the consumer. Each entry may need a read from the disk, and
/// writes may wait for the progress, so a batch is small.
const BATCH_ENTRIES: Size = Size::new("batch of a flush", 128, 1);
const BATCH_BYTES: usize = 1 << 20;

/// The sealed buffers of all stores, and what the tree covers once they are flushed.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// Counts the checkpoints since the start, from 1.
    pub number: u64,
    /// No two of them share a partition.
    pub buffers: Vec<Arc<Buffer>>,
    /// The tree then holds every write that the journal records as applied up to this position.
    pub position: u64,
    /// See [`Summary::horizon`]: the lowest GC watermark of the stores when they were sealed.
    pub horizon: Hlc,
    /// See [`Summary::ahead`].
    pub ahead: GroupHorizons,
    /// Whether purge records may be final. That needs cluster version 7, because earlier releases would not retract them.
    pub marks_final: bool,
}

/// The changes of one checkpoint in key order. They must be stored atomically.
pub struct Flush<'a> {
    update: Update<'a>,
    stored: Cursor<'a>,
    /// The header of the next partition, once `after` is set.
    header: Option<Bytes>,
    /// The partitions that remain, the next one last.
    partitions: Vec<(&'a Key, &'a Deltas)>,
    /// The entries of all partitions, and those of them that have been merged.
    entry_count: usize,
    merged_count: usize,
    /// The entries that have not been passed to [`Snapshot::read_ahead`].
    unannounced: Box<dyn Iterator<Item = (&'a Key, &'a [u8])> + 'a>,
    buffers: &'a [Arc<Buffer>],
    /// The last name that was merged in the next partition.
    after: Option<&'a Bytes>,
    ready: Run<'a>,
    spill: Option<&'a dyn Spill>,
    /// The index keys that `spill` has taken.
    spilled: Vec<Run<'a>>,
    is_finished: bool,
}

impl<'a> Flush<'a> {
    /// Starts to merge `checkpoint` into `snapshot`, which `summary` describes.
    pub fn new(
        format: &'a dyn RowFormat,
        snapshot: &'a dyn Snapshot,
        mut summary: Summary,
        checkpoint: &'a Checkpoint,
    ) -> Self {
        let buffered = checkpoint.buffers.iter().flat_map(|buffer| buffer.iter());
        let mut partitions: Vec<_> = buffered.filter(|(key, _)| !summary.dropped.contains(&key.table)).collect();
        partitions.sort_unstable_by_key(|(key, _)| std::cmp::Reverse((key.table, *key)));
        paranoid!(partitions.is_sorted_by(|one, next| one.0 != next.0), "no two stores buffer the same partition");
        // The horizon and the position are stored in the same atomic write as the entries. After a crash, replay
        // therefore knows which writes the tree holds, and repeats none whose tombstone this flush has purged.
        if format.horizon_may_fall() || checkpoint.horizon > summary.horizon {
            summary.horizon = checkpoint.horizon;
        }
        summary.ahead.advance(&checkpoint.ahead, summary.horizon);
        let position = (Bytes::copy_of(key::POSITION), Some(Bytes::copy_of(&checkpoint.position.to_be_bytes())));
        let ready = Box::new(std::iter::once(Ok(position)));
        let mut update = Update::new(format, snapshot, summary);
        update.marks_final = checkpoint.marks_final;
        let entry_count = partitions.iter().map(|(_, deltas)| deltas.len()).sum();
        let entries_of = |(key, deltas): (&'a Key, &'a Deltas)| {
            deltas.range((Bound::Unbounded, Bound::Unbounded), false).map(move |(name, _)| (key, &name[..]))
        };
        let unannounced = Box::new(partitions.clone().into_iter().rev().flat_map(entries_of));
        Self {
            update,
            stored: snapshot.cursor(),
            header: None,
            partitions,
            entry_count,
            merged_count: 0,
            unannounced,
            buffers: &checkpoint.buffers,
            after: None,
            ready,
            spill: None,
            spilled: Vec::new(),
            is_finished: false,
        }
    }

    /// Bounds the memory of the changed index keys.
    #[must_use]
    pub fn spilling_to(self, spill: &'a dyn Spill) -> Self {
        Self { spill: Some(spill), ..self }
    }

    /// The share of the entries that have been merged, from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.merged_count as f64 / self.entry_count.max(1) as f64
    }

    /// The budget that a [`crate::Sweeper`] will need for the tombstones and expiring values that have been merged.
    pub fn purge_cost(&self) -> usize {
        self.update.purge_cost
    }

    /// Merges the next entries of one partition.
    fn merge_batch(&mut self, key: &'a Key, deltas: &'a Deltas) -> Result<Vec<Change>, Error> {
        let format = self.update.format;
        let table = key.table;
        let horizon = self.update.summary.horizon_of(key.routing.group);
        let mut stored = key::partition_prefix(key);
        let name_start = stored.len();
        let merge = |name: &[u8], old: Option<&Bytes>, delta: &Delta| {
            let mut delta = delta.merged(format, table, name)?;
            if name == HEADER {
                // A stream or a restore brings a header that was swept elsewhere. This tree may still have its rows.
                delta = format.without_sweep_marks(table, &delta).unwrap_or(delta);
            }
            old.map_or(Ok(delta.clone()), |old| format.merge(table, name, old, &delta))
        };
        let mut old_header = None;
        if self.after.is_none() {
            old_header = (self.stored)(&stored)?;
            let merged = deltas.get(HEADER).map(|delta| merge(HEADER, old_header.as_ref(), delta)).transpose()?;
            self.header = merged.or_else(|| old_header.clone());
        }
        let header = self.header.clone();
        let purge = format.purge(table, header.as_deref(), horizon);
        let from = self.after.take().map_or(Bound::Unbounded, |after| Bound::Excluded(&after[..]));
        let mut changes = Vec::new();
        let mut bytes = 0;
        for (name, delta) in deltas.range((from, Bound::Unbounded), false) {
            if self.merged_count.is_multiple_of(READ_AHEAD_MAX) {
                self.update
                    .snapshot
                    .read_ahead(format, &Vec::from_iter(self.unannounced.by_ref().take(READ_AHEAD_MAX)));
            }
            self.merged_count += 1;
            stored.truncate(name_start);
            stored.extend_from_slice(name);
            let old = if **name == *HEADER { old_header.take() } else { (self.stored)(&stored)? };
            let merged = merge(name, old.as_ref(), delta)?;
            // Only the sweeper purges a header, after the entries that it covers.
            let (new, purged) =
                if **name == *HEADER { (Some(merged), Hlc(0)) } else { (purge(name, &merged), horizon) };
            if new != old {
                self.update.replace(
                    &Replaced { table, key: &stored, name, old: old.as_deref(), new: new.as_deref() },
                    purged,
                )?;
                bytes += stored.len() + new.as_ref().map_or(0, |new| new.len());
                changes.push((Bytes::copy_of(&stored), new));
                if let Some(spill) = self.spill.filter(|spill| self.update.indexes.memory() > spill.memory_max()) {
                    self.spilled.push(spill.store(self.update.indexes.take())?);
                }
            }
            if changes.len() >= BATCH_ENTRIES.get() || bytes >= BATCH_BYTES {
                self.after = Some(name);
                return Ok(changes);
            }
        }
        self.partitions.pop();
        Ok(changes)
    }

    /// Those that the tree lacks. A stream or a replay may have brought one again.
    fn new_captured_writes(&mut self) -> Result<Vec<Change>, Error> {
        let mut buffered = Vec::from_iter(self.buffers.iter().flat_map(|buffer| &buffer.changes));
        buffered.sort_by_key(|(change, _)| *change);
        let mut new = Vec::with_capacity(buffered.len());
        for (change, write) in buffered {
            let stored = key::of_change(change);
            if (self.stored)(&stored)?.is_none() {
                self.update.summary.replace(protocol::CHANGES_TABLE, &stored, None, Some(write));
                new.push((stored, Some(write.clone())));
            }
        }
        Ok(new)
    }

    /// The changes that follow all entries.
    fn finish(&mut self) -> Run<'a> {
        let mut runs = std::mem::take(&mut self.spilled);
        match self.new_captured_writes() {
            Ok(captured) => runs.push(Box::new(captured.into_iter().map(Ok))),
            Err(error) => return Box::new(std::iter::once(Err(error))),
        }
        runs.push(Box::new(self.update.finish().map(Ok)));
        Box::new(spill::merge(runs))
    }
}

impl Iterator for Flush<'_> {
    type Item = Result<Change, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(change) = self.ready.next() {
                return Some(change);
            }
            self.ready = match self.partitions.last().copied() {
                _ if self.is_finished => return None,
                Some((key, deltas)) => match crate::turn::run(|| self.merge_batch(key, deltas)) {
                    Ok(changes) => Box::new(changes.into_iter().map(Ok)),
                    Err(error) => {
                        self.is_finished = true;
                        return Some(Err(error));
                    }
                },
                None => {
                    self.is_finished = true;
                    self.finish()
                }
            };
        }
    }
}
