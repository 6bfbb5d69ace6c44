//! Copies of stored rows to which a [`crate::program`] applies several writes at one execution time.
//!
//! A copy has write times but no versions, so it does not depend on what its replica has purged. The writes then get
//! made-up versions that rise in their order.

use super::{
    Cell, CellWrite, EncodedCells, Header, RangeWrite, Retention, Row, RowWrite, Selection, StoredRow, Version, Write,
    clustering_of, span_of,
};
use protocol::{Bytes, Entry, HEADER, MemoryPartition, Span, Timestamp};

/// The version of the copied cells.
pub(crate) const COPIED: &Version = &[0; _];

/// A copy of a row has room for this many cells at first. Each stored cell takes more bytes than its version.
const RESERVED_CELLS_MAX: usize = 8;

/// The version of the write with this number, from 1. It has the write time of `at`.
pub(crate) fn version_of(at: Timestamp, number: usize) -> Version {
    let mut version = at.to_bytes();
    version[..6].copy_from_slice(&(number as u64).to_be_bytes()[2..]);
    version
}

/// Merges `entries` into `partition`, and returns the size of the results. `None` if one cannot be decoded.
pub(crate) fn merge_into(partition: &mut MemoryPartition, entries: Vec<Entry>) -> Option<usize> {
    let mut bytes = 0;
    for (name, new) in entries {
        let merged = match partition.0.get(&name) {
            Some(old) => super::merge_shared(&name, old, &new)?,
            None => new,
        };
        bytes += merged.len();
        partition.0.insert(name, merged);
    }
    Some(bytes)
}

/// The column and the path of a cell. The default precedes all cells.
pub(crate) type CellPosition = (u16, Option<Bytes>);

impl<'a> Row<'a> {
    /// The write that stores all that a plan can see of the selected cells; `None` if the row is damaged.
    pub(crate) fn copy(&self, selection: &Selection) -> Option<RowWrite> {
        let mut copy = self.copied_head();
        if self.stored.cells.0.is_empty() {
            return self.end(copy);
        }
        copy.cells.reserve((self.stored.cells.0.len() / size_of::<Version>()).min(RESERVED_CELLS_MAX));
        self.visit_selected(selection, |cell| {
            copy.cells.push(CellWrite::from(&cell));
            true
        });
        self.end(copy)
    }

    /// Appends [`Self::copy`] to a write. It leaves out the cells that follow after `bytes_max`.
    pub(crate) fn put_copy(&self, out: &mut Vec<u8>, selection: &Selection, bytes_max: usize) -> Option<()> {
        let mut cells = EncodedCells::of(0);
        self.visit_selected(selection, |cell| {
            let value = cell.value.map(|value| &value[..value.len().min(bytes_max)]);
            cells.push_stored(&Cell { shown: Some(cell.write_time()), value, ..cell }) <= bytes_max
        });
        RowWrite { collections: vec![cells], ..self.copied_head() }.put(out);
        self.end(())
    }

    /// Appends to a write the selected values from `start` on: the first, and others up to about `bytes_max`. Returns the
    /// position of the first that it has left out.
    pub(crate) fn put_piece(
        &self,
        out: &mut Vec<u8>,
        selection: &Selection,
        start: &CellPosition,
        bytes_max: usize,
    ) -> Option<Option<CellPosition>> {
        let mut cells = EncodedCells::of(0);
        let mut bytes = 0;
        let mut next = None;
        self.visit_selected(selection, |cell| {
            let is_due = (cell.column, cell.path) >= (start.0, start.1.as_deref());
            let Some(value) = cell.value.filter(|_| is_due) else { return true };
            if bytes > 0 && bytes + value.len() > bytes_max {
                next = Some((cell.column, cell.path.map(Bytes::copy_of)));
                return false;
            }
            bytes = cells.push_stored(&Cell { shown: Some(cell.write_time()), ..cell });
            true
        });
        RowWrite { collections: vec![cells], ..self.copied_head() }.put(out);
        self.end(next)
    }

    pub(super) fn copied_cells(&self) -> impl Iterator<Item = Cell<'a>> {
        let exists = self.exists_without(&[]);
        self.all_cells().filter(move |cell| exists || !cell.is_key_as_written())
    }

    fn copied_head(&self) -> RowWrite {
        let mut copy = RowWrite { clustering: Bytes::copy_of(self.clustering), ..RowWrite::default() };
        copy.retention = self.tombstone().map(|newest| Retention { timestamp: newest.write_time(), until: u64::MAX });
        if let Some(live) = self.liveness() {
            copy.set_liveness(&live);
        }
        copy
    }
}

/// What one write does to one row.
pub(crate) struct RowChange {
    /// Whether it deletes all that the row had.
    pub(crate) clears: bool,
    /// Whether it deletes only the cells up to some write time.
    pub(crate) deletes_by_time: bool,
    /// Whether it does more to the cells than delete them.
    pub(crate) adds_values: bool,
    /// The columns whose own cell it writes, in order.
    pub(crate) overwritten: Vec<u16>,
    entry: Option<Bytes>,
}

impl RowChange {
    /// `entries` are those of the write, in order.
    pub(crate) fn of(entries: &[Entry], name: &[u8]) -> Option<Self> {
        let entry = |name: &[u8]| {
            entries.binary_search_by(|(other, _)| (**other).cmp(name)).ok().map(|index| &entries[index].1)
        };
        let outer = Header::open(entry(HEADER).map(|header| &**header))?.covering(clustering_of(name)?)?;
        let entry = entry(name);
        let row = entry.map(|entry| &**entry).map_or(Some(StoredRow::default()), StoredRow::open)?;
        let clears = outer.plain.is_some() || row.deletions.plain.is_some();
        let deletes = !outer.is_empty() || !row.deletions.is_empty();
        let mut adds_values = false;
        let mut overwritten = Vec::with_capacity(RESERVED_CELLS_MAX);
        for cell in row.cells {
            adds_values |= cell.value.is_some() && !cell.is_key_as_written();
            if cell.path.is_none() {
                overwritten.push(cell.column);
            }
        }
        Some(Self { clears, deletes_by_time: deletes && !clears, adds_values, overwritten, entry: entry.cloned() })
    }

    /// Its values and tombstones in order, with their write times.
    pub(crate) fn cells(&self) -> impl Iterator<Item = CellWrite> {
        let row = self.entry.as_deref().and_then(StoredRow::open).unwrap_or_default();
        row.cells.map(|cell| CellWrite::from(&cell))
    }

    /// Whether nothing of the column's old value remains.
    pub(crate) fn overwrites(&self, column: u16) -> bool {
        self.clears || self.overwritten.binary_search(&column).is_ok()
    }
}

/// The rows that the header in a write deletes.
pub(crate) fn deleted_spans(header: &[u8]) -> Option<Vec<Span>> {
    let segments = Header::open(Some(header))?.decode()?;
    let ends = segments.iter().skip(1).map(|(start, _)| Some(*start)).chain([None]);
    let deleted = segments.iter().zip(ends).filter(|((_, deletions), _)| !deletions.is_empty());
    Some(deleted.map(|((start, _), end)| span_of(start, end)).collect())
}

/// The ids of the columns that the entry of a write changes; `None` if it may change any.
pub(crate) fn written_columns(entry: &[u8]) -> Option<Vec<u16>> {
    let row = StoredRow::open(entry).filter(|row| row.deletions.is_empty())?;
    let mut columns = Vec::from_iter(row.cells.map(|cell| cell.column));
    columns.dedup();
    Some(columns)
}

/// One write with the effect of `writes` in their order. They have no USING TIMESTAMP, or there is only one.
///
/// What a write stores survives its own deletions, so it suffices to leave out what a later write has deleted.
pub(crate) fn flatten(writes: &[Bytes], at: Timestamp) -> Option<Bytes> {
    if let [only] = writes {
        return Some(only.clone());
    }
    let mut merged = MemoryPartition::default();
    for (number, write) in (1..).zip(writes) {
        merge_into(&mut merged, super::entries(write, &version_of(at, number))?)?;
    }
    let header = merged.0.remove(HEADER);
    let header = Header::open(header.as_deref())?;
    let mut flat = Write::default();
    let segments = header.decode()?;
    for (index, (start, deletions)) in segments.iter().enumerate() {
        let end = segments.get(index + 1).map(|(end, _)| end.to_vec());
        let retained = deletions.retained().map(|of| Some(of.retention));
        for retention in deletions.plain.map(|_| None).into_iter().chain(retained) {
            flat.ranges.push(RangeWrite { start: start.to_vec(), end: end.clone(), retention });
        }
    }
    for (name, value) in &merged.0 {
        let clustering = clustering_of(name)?;
        let outer = header.covering(clustering)?;
        let stored = StoredRow::open(value)?;
        let live = stored.live.filter(|live| !outer.covers(live));
        let cells = stored.cells.filter(|cell| !outer.covers(cell));
        flat.rows.push(RowWrite {
            clustering: Bytes::copy_of(clustering),
            delete: stored.deletions.plain.is_some(),
            retention: stored.deletions.retained().map(|of| of.retention).max(),
            live: live.is_some(),
            live_expiry: live.and_then(|live| live.expiry),
            live_shown: live.and_then(|live| live.shown),
            cells: cells.map(|cell| CellWrite { shown: cell.shown, ..CellWrite::from(&cell) }).collect(),
            collections: Vec::new(),
        });
    }
    Some(flat.encode(crate::PLAN_VERSION_2).into())
}
