//! Finds what wins of a batch's entries against a transactional partition. The rules are part of the format of the body.
//!
//! Each cell competes with the stored one as if its statement had USING TIMESTAMP, and each deletion becomes a retained
//! tombstone. In version 1 that is all, and list elements keep their paths, so a repeated write changes nothing.
//!
//! Write times alone do not tell which of two writes came first, so a replay of version 2 also compares the execution
//! time of the stored data with the time at which the batch began:
//!
//! - It loses to what a transaction has written since then without USING TIMESTAMP.
//! - If the partition was transactional, its statements without USING TIMESTAMP win over all that is from before.
//! - It adds list elements at the ends of the list, because readers have seen the list without them.

use super::Replay;
use crate::row::by_timestamp::{converted, purge_entry, retention_of};
use crate::row::{
    Cell, CellWrite, Header, RangeWrite, Retention, Row, RowWrite, StoredRow, Undecodable, Version, Write,
    clustering_of, hlc_of, rank, seconds_of, span_of,
};
use cql_value::{ListPath, Type};
use protocol::{Bytes, Entry, HEADER, PartitionReader, SizeLimits, Timestamp};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The head of a body, at one execution time.
pub(super) struct Late {
    pub(super) at: Timestamp,
    /// What version 1 adds to every timestamp.
    pub(super) delay: i64,
    /// Present in version 2.
    pub(super) replay: Option<Replay>,
    /// The second until which a deletion at the execution time is retained.
    pub(super) retained_until: u64,
    pub(super) types: BTreeMap<u16, Type>,
}

/// A stored row, and the timestamps of the replay's own deletions that cover it.
struct Target<'r> {
    row: &'r Row<'r>,
    deletions: Vec<i64>,
}

impl Replay {
    fn began(&self) -> i64 {
        self.began.hlc().0.cast_signed()
    }

    /// Whether `timestamp` is that of the statements without USING TIMESTAMP, if those count from `default`. An overwrite
    /// of a collection has a tombstone just before it.
    fn is_default(&self, timestamp: i64, default: i64) -> bool {
        self.was_transactional && matches!(default.checked_sub(timestamp), Some(0 | 1))
    }
}

impl Late {
    /// Returns `None` if an entry or a stored row cannot be decoded, or if the write is too large.
    pub(super) fn write(&self, entries: &[Entry], rows: &mut dyn PartitionReader) -> Option<Write> {
        let own_header = entries.first().filter(|(name, _)| **name == *HEADER).map(|(_, value)| &**value);
        let own = Header::open(own_header)?;
        let header = rows.get(HEADER);
        let header = Header::open(header.as_deref())?;
        let mut ranges = Vec::new();
        for (start, end, version) in own.ranges_by_timestamp()? {
            let retention = Some(self.retention_of(version));
            ranges.push(RangeWrite { start: start.to_vec(), end: end.map(Vec::from), retention });
        }
        let mut written =
            if self.replay.is_some() { self.corrections(&ranges, &header, rows)? } else { BTreeMap::new() };
        for (name, value) in entries {
            let Some(clustering) = clustering_of(name) else { continue };
            // What a transaction writes survives its own deletions, so the cells that those cover are left out here.
            let value = match purge_entry(own_header, name, value, 0) {
                Ok(Some(value)) => value,
                Ok(None) => continue,
                // A stored body of version 1 must execute as it always has. The batch log sends no such entry.
                Err(Undecodable) if self.replay.is_none() => continue,
                Err(Undecodable) => return None,
            };
            let stored = rows.get(name);
            let stored = Row::of_entry(&header, clustering, stored.as_deref(), seconds_of(self.at))?;
            let outer = own.covering(clustering)?.plain.map(|version| self.retention_of(version));
            let row = self.row_write(StoredRow::open(&value)?, &stored, outer)?;
            if row.delete || row.live || row.retention.is_some() || !row.cells.is_empty() {
                written.insert(row.clustering.clone(), row);
            }
        }
        Some(Write { delete: false, ranges, rows: written.into_values().collect() })
    }

    /// The writes to the stored rows in `ranges` that their tombstones alone would leave wrong, by clustering key.
    fn corrections(
        &self,
        ranges: &[RangeWrite],
        header: &Header<'_>,
        rows: &mut dyn PartitionReader,
    ) -> Option<BTreeMap<Bytes, RowWrite>> {
        let mut corrections = BTreeMap::new();
        let mut bytes = 0;
        for range in ranges {
            let mut visit = |name: &[u8], value: &Bytes| {
                let stored = Row::open(header, clustering_of(name)?, value, seconds_of(self.at))?;
                let row = self.row_write(StoredRow::default(), &stored, range.retention)?;
                if row.delete {
                    let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
                    let cells =
                        row.cells.iter().map(|cell| size_of::<Version>() + size(&cell.path) + size(&cell.value));
                    bytes += size_of::<Version>() + name.len() + cells.sum::<usize>();
                    corrections.insert(row.clustering.clone(), row);
                }
                (bytes <= SizeLimits::LARGE.outcome).then_some(())
            };
            let mut outcome = Some(());
            rows.scan(&span_of(&range.start, range.end.as_deref()), false, &mut |name, value| {
                outcome = visit(name, value);
                outcome.is_some()
            });
            outcome?;
        }
        Some(corrections)
    }

    /// The write time in the partition of what has `timestamp` in the entries.
    fn write_time(&self, timestamp: i64) -> i64 {
        match &self.replay {
            // A driver's timestamp does not order the writes to a transactional table.
            Some(replay) if replay.is_default(timestamp, replay.timestamp) => {
                replay.began() - (replay.timestamp - timestamp)
            }
            _ => timestamp.saturating_add(self.delay),
        }
    }

    fn retention_of(&self, version: &Version) -> Retention {
        let retention = retention_of(version);
        Retention { timestamp: self.write_time(retention.timestamp), ..retention }
    }

    fn converted<'c>(&self, cell: Cell<'c>) -> Cell<'c> {
        let cell = converted(cell);
        Cell { shown: Some(self.write_time(cell.write_time())), ..cell }
    }

    /// Whether data that is stored with `version` and `write_time` is older or newer than a write at `timestamp`.
    fn order(&self, version: &Version, write_time: i64, timestamp: i64) -> Ordering {
        if let Some(replay) = &self.replay {
            let executed = hlc_of(version).cast_signed();
            if executed < replay.began() && replay.is_default(timestamp, replay.began()) {
                return Ordering::Less;
            }
            if executed >= replay.began() && matches!(executed.checked_sub(write_time), Some(0 | 1)) {
                return Ordering::Greater;
            }
        }
        write_time.cmp(&timestamp)
    }

    fn order_of(&self, stored: &Cell<'_>, timestamp: i64) -> Ordering {
        self.order(stored.version, stored.write_time(), timestamp)
    }

    fn beats(&self, new: &Cell<'_>, stored: &Cell<'_>) -> bool {
        rank(Ordering::Equal, new.expiry, new.value)
            > rank(self.order_of(stored, new.write_time()), stored.expiry, stored.value)
    }

    fn survives(&self, stored: &Cell<'_>, target: &Target<'_>) -> bool {
        target.deletions.iter().all(|timestamp| self.order_of(stored, *timestamp).is_gt())
    }

    /// `outer` is the batch's own deletion of the partition or of a range that covers the row.
    fn row_write(&self, new: StoredRow<'_>, stored: &Row<'_>, outer: Option<Retention>) -> Option<RowWrite> {
        let retention = new.deletions.plain.map(|version| self.retention_of(version));
        let mut row = RowWrite { clustering: Bytes::copy_of(stored.clustering), retention, ..RowWrite::default() };
        let deletions = outer.into_iter().chain(retention).filter(|_| self.replay.is_some());
        let target = Target { row: stored, deletions: deletions.map(|of| of.timestamp).collect() };
        let is_undeleted = |cell: &Cell<'_>| {
            stored.tombstones().all(|of| self.order(&of.version, of.retention.timestamp, cell.write_time()).is_lt())
        };
        let old_live = stored.liveness().filter(|old| self.survives(old, &target));
        if let Some(live) = new.live.map(|live| self.converted(live)).filter(is_undeleted)
            && old_live.is_none_or(|old| self.beats(&live, &old))
        {
            row.set_liveness(&live);
        }
        let cells: Vec<Cell<'_>> = new.cells.map(|cell| self.converted(cell)).filter(is_undeleted).collect();
        for column in cells.chunk_by(|one, next| one.column == next.column) {
            let first = &column[0];
            if !first.is_key_as_written() {
                row.cells.extend(self.column_writes(column, &target)?);
            } else if stored.key_as_written(first.column).is_none() {
                row.cells.push(CellWrite::key_as_written(first.column, first.value.map(Vec::from)));
            }
        }
        self.correct_deletions(&mut row, &target);
        stored.end(row)
    }

    /// A retained tombstone covers cells by their write times. If those are not the cells that the deletion should remove,
    /// `row` deletes all that is stored and writes the survivors again.
    fn correct_deletions(&self, row: &mut RowWrite, target: &Target<'_>) {
        let Some(newest) = target.deletions.iter().max() else { return };
        let is_wrong =
            |cell: Cell<'_>| !cell.is_key_as_written() && self.survives(&cell, target) != (cell.write_time() > *newest);
        if !target.row.liveness().into_iter().chain(target.row.all_cells()).any(is_wrong) {
            return;
        }
        row.delete = true;
        if let Some(live) = target.row.liveness().filter(|live| !row.live && self.survives(live, target)) {
            row.set_liveness(&live);
        }
        let written = BTreeSet::from_iter(row.cells.iter().map(|cell| (cell.column, cell.path.as_deref())));
        // A write of a column's own cell comes with all the elements that survive it.
        let is_written = |cell: &Cell<'_>| [None, cell.path].iter().any(|path| written.contains(&(cell.column, *path)));
        let survivors = target.row.all_cells().filter(|cell| cell.is_key_as_written() || self.survives(cell, target));
        let survivors = Vec::from_iter(survivors.filter(|cell| !is_written(cell)).map(|cell| CellWrite::from(&cell)));
        row.cells.extend(survivors);
        row.cells.sort_by(|one, other| (one.column, &one.path).cmp(&(other.column, &other.path)));
    }

    /// The cells to write for one column, in order. `new` is not empty.
    fn column_writes(&self, new: &[Cell<'_>], target: &Target<'_>) -> Option<Vec<CellWrite>> {
        let ty = self.types.get(&new[0].column);
        let old = Vec::from_iter(target.row.cells(new[0].column).filter(|cell| self.survives(cell, target)));
        let moved = if let Some(Type::List(_)) = ty { self.moved_paths(new, &old) } else { Vec::new() };
        let mut new = new.to_vec();
        for (index, path) in &moved {
            new[*index].path = Some(path);
        }
        new.sort_by_key(|cell| cell.path);
        let (Some(ty), Some(whole @ Cell { path: None, value: Some(value), .. })) = (ty, old.first()) else {
            return Some(self.winners(&new, &old, false));
        };
        // A whole value stands for its elements, and for a tombstone just before them.
        let elements = ty.split(value)?;
        let mut elements = Vec::from_iter(elements.map(|of| (of.path, ty.pack_element(of.key, of.value))));
        elements.sort_unstable();
        let Retention { timestamp, until } = whole.implied_tombstone(self.retained_until);
        let mut parts = vec![Cell { value: None, shown: Some(timestamp), expiry: Some(until), ..*whole }];
        for (path, value) in &elements {
            parts.push(Cell { path: Some(path), value: Some(value), ..*whole });
        }
        Some(self.winners(&new, &parts, true))
    }

    /// The paths at the ends of a list for the elements that a replay adds, each with its index in `new`.
    fn moved_paths(&self, new: &[Cell<'_>], old: &[Cell<'_>]) -> Vec<(usize, Vec<u8>)> {
        // The elements of an overwrite stay where they are, inside those that were added after the batch.
        let Some(replay) = self.replay.filter(|_| new[0].path.is_some()) else { return Vec::new() };
        let moved =
            |(index, cell): (usize, &Cell<'_>)| Some((index, ListPath::moved(cell.path?, replay.began, self.at)?));
        let moved = Vec::from_iter(new.iter().enumerate().filter_map(moved));
        let is_stored = |index: usize| old.binary_search_by(|of| of.path.cmp(&new[index].path)).is_ok();
        // Then the replicas of the quorum table had the write, and the change of mode has copied it.
        if moved.iter().any(|(index, _)| is_stored(*index)) { Vec::new() } else { moved }
    }

    /// What wins of `new` against `old`. If `is_split`, the column is stored as one cell, which any winner replaces.
    fn winners<'c>(&self, new: &[Cell<'c>], old: &[Cell<'c>], is_split: bool) -> Vec<CellWrite> {
        let cleared = old.first().filter(|first| first.path.is_none());
        let wins = |cell: &&Cell<'c>| {
            let rival = old.binary_search_by(|of| of.path.cmp(&cell.path)).ok().map(|index| &old[index]);
            rival.is_none_or(|rival| self.beats(cell, rival))
                && (cell.path.is_none() || cleared.is_none_or(|of| self.order_of(of, cell.write_time()).is_lt()))
        };
        let mut winners: Vec<Cell<'c>> = new.iter().filter(wins).copied().collect();
        let only_edits = is_split && winners.first().is_some_and(|first| first.path.is_some());
        if only_edits {
            winners.insert(0, old[0]);
        }
        // The column's own cell replaces all stored elements, so the newer ones are written again.
        if let Some(whole) = winners.first().filter(|first| first.path.is_none()).map(Cell::write_time) {
            let is_newer =
                |of: &Cell<'_>| if only_edits { of.write_time() > whole } else { self.order_of(of, whole).is_gt() };
            winners.extend(old.iter().filter(|of| of.path.is_some() && is_newer(of)));
            winners.sort_by_key(|cell| cell.path);
            winners.dedup_by_key(|cell| cell.path);
        }
        winners.iter().map(CellWrite::from).collect()
    }
}
