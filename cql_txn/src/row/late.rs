//! A transaction that applies a write to a quorum table after its partition has become transactional.
//!
//! ```text
//! body   0, or 1 | default timestamp 8 | gc_grace_seconds u32 | count | (column u16 | type)* | entries
//! ```
//!
//! Each cell competes with the stored one as if its statement had USING TIMESTAMP, and each deletion becomes a retained
//! tombstone. List elements keep their paths, so a repeated write changes nothing. The types are those of the non-frozen
//! columns, which a transaction may have stored as one cell.

use super::by_timestamp::{end_of, purge_entry, timestamp_of};
use super::{
    Cell, CellWrite, Header, MICROS_PER_SECOND, RangeWrite, Retention, Row, RowWrite, StoredRow, Version, Write,
    clustering_of, seconds_of,
};
use crate::register::{put_entries, put_version, take_entries, take_version};
use cql_schema::Table;
use cql_value::Type;
use cql_value::encoding::{Reader, put_count};
use protocol::{Blob, Bytes, Entry, HEADER, PartitionReader, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The body of the transaction. Its only key is the partition.
///
/// With the `default_timestamp` of all its statements, the write takes the time of the transaction if that is later. Like
/// any write without USING TIMESTAMP, it then wins over earlier transactions although its client's clock is behind.
pub fn late_write(table: &Table, entries: &[Entry], default_timestamp: Option<i64>) -> Blob {
    let mut bytes = Vec::new();
    put_version(&mut bytes, default_timestamp);
    bytes.extend_from_slice(&table.gc_grace().to_be_bytes());
    let rows = entries.iter().filter(|(name, _)| clustering_of(name).is_some());
    let cells = rows.filter_map(|(_, value)| StoredRow::open(value)).flat_map(|row| row.cells);
    let written = BTreeSet::from_iter(cells.map(|cell| cell.column));
    let open =
        Vec::from_iter(table.columns.iter().filter(|column| column.ty.is_open() && written.contains(&column.id)));
    put_count(&mut bytes, open.len());
    for column in open {
        bytes.extend_from_slice(&column.id.to_be_bytes());
        column.ty.put(&mut bytes);
    }
    put_entries(&mut bytes, entries);
    Blob { kind: crate::BLOB_LATE_WRITE, version: crate::BLOB_VERSION, bytes: bytes.into() }
}

/// The head of a body, at one execution time.
struct Late {
    /// What is added to every timestamp.
    delay: i64,
    /// The second until which a deletion at the execution time is retained.
    retained_until: u64,
    types: BTreeMap<u16, Type>,
}

/// The encoded write with what wins against `rows`; `None` if an entry cannot be decoded.
pub(crate) fn winners(body: &[u8], rows: &mut dyn PartitionReader, at: Timestamp) -> Option<Vec<u8>> {
    let mut from = Reader(body);
    let late = Late::take(&mut from, at)?;
    let entries = take_entries(from)?;
    let own_header = entries.first().filter(|(name, _)| **name == *HEADER).map(|(_, value)| &**value);
    let mut write = Write::default();
    for (start, end, version) in Header::open(own_header)?.ranges_by_timestamp()? {
        let retention = Some(late.retention_of(version));
        write.ranges.push(RangeWrite { start: start.to_vec(), end: end.map(Vec::from), retention });
    }
    let header = rows.get(HEADER);
    let header = Header::open(header.as_deref())?;
    for (name, value) in &entries {
        let Some(clustering) = clustering_of(name) else { continue };
        // What a transaction writes survives its own deletions, so the cells that those cover are left out here.
        let Some(value) = purge_entry(own_header, name, value, 0) else { continue };
        let stored = rows.get(name);
        let stored = match &stored {
            Some(stored) => Row::open(&header, clustering, stored, seconds_of(at))?,
            None => Row::absent(&header, clustering, seconds_of(at))?,
        };
        let row = late.row_write(StoredRow::open(&value)?, &stored)?;
        if row.live || row.retention.is_some() || !row.cells.is_empty() {
            write.rows.push(row);
        }
    }
    Some(write.encode(crate::PLAN_VERSION_2))
}

fn beats(new: &Cell<'_>, stored: &Cell<'_>) -> bool {
    (new.write_time(), new.value.is_none(), new.expiry, new.value)
        > (stored.write_time(), stored.value.is_none(), stored.expiry, stored.value)
}

fn cell_write(cell: &Cell<'_>) -> CellWrite {
    CellWrite {
        column: cell.column,
        path: cell.path.map(Vec::from),
        value: cell.value.map(Vec::from),
        shown: Some(cell.write_time()),
        expiry: cell.expiry,
    }
}

impl Late {
    fn take(from: &mut Reader<'_>, at: Timestamp) -> Option<Self> {
        let delay = take_version(from)?.map_or(0, |default| at.hlc().0.cast_signed().saturating_sub(default).max(0));
        let retained_until = seconds_of(at) + u64::from(from.u32()?);
        let mut types = BTreeMap::new();
        for _ in 0..from.count_of(3)? {
            types.insert(from.u16()?, Type::take_from(from)?);
        }
        Some(Self { delay, retained_until, types })
    }

    fn retention_of(&self, version: &Version) -> Retention {
        let timestamp = timestamp_of(version).saturating_add(self.delay);
        Retention { timestamp, until: end_of(version).unwrap_or(0) / MICROS_PER_SECOND }
    }

    /// A cell of a quorum table in the form of a transactional one.
    fn converted<'c>(&self, cell: Cell<'c>) -> Cell<'c> {
        let Retention { timestamp, until } = self.retention_of(cell.version);
        Cell { shown: Some(timestamp), expiry: if cell.value.is_some() { cell.expiry } else { Some(until) }, ..cell }
    }

    fn row_write(&self, new: StoredRow<'_>, stored: &Row<'_>) -> Option<RowWrite> {
        let mut row = RowWrite {
            clustering: Bytes::copy_of(stored.clustering),
            retention: new.deletions.plain.map(|version| self.retention_of(version)),
            ..RowWrite::default()
        };
        let deleted = stored.tombstone().map(|tombstone| tombstone.write_time());
        let is_undeleted = |cell: &Cell<'_>| Some(cell.write_time()) > deleted;
        let live = new.live.map(|live| self.converted(live)).filter(is_undeleted);
        if let Some(live) = live.filter(|live| stored.liveness().is_none_or(|old| beats(live, &old))) {
            row.live = true;
            row.live_expiry = live.expiry;
            row.live_shown = live.shown;
        }
        let cells: Vec<Cell<'_>> = new.cells.map(|cell| self.converted(cell)).filter(is_undeleted).collect();
        for column in cells.chunk_by(|one, next| one.column == next.column) {
            let first = &column[0];
            if !first.is_key_as_written() {
                row.cells.extend(self.column_writes(column, stored)?);
            } else if stored.key_as_written(first.column).is_none() {
                row.cells.push(CellWrite::key_as_written(first.column, first.value.map(Vec::from)));
            }
        }
        Some(row)
    }

    /// The cells to write for one column, in order. `new` is not empty.
    fn column_writes(&self, new: &[Cell<'_>], stored: &Row<'_>) -> Option<Vec<CellWrite>> {
        let old: Vec<Cell<'_>> = stored.cells(new[0].column).collect();
        let (Some(ty), Some(whole @ Cell { path: None, value: Some(value), .. })) =
            (self.types.get(&new[0].column), old.first())
        else {
            return Some(column_writes(new, &old, false));
        };
        // A whole value stands for its elements, and for a tombstone just before them.
        let elements = ty.split(value)?.into_iter();
        let mut elements = Vec::from_iter(elements.map(|of| (of.path, ty.pack_element(of.key, of.value))));
        elements.sort_unstable();
        let until = whole.expiry.unwrap_or(u64::MAX).min(self.retained_until);
        let shown = Some(whole.write_time().saturating_sub(1));
        let mut parts = vec![Cell { value: None, shown, expiry: Some(until), ..*whole }];
        for (path, value) in &elements {
            parts.push(Cell { path: Some(path), value: Some(value), ..*whole });
        }
        Some(column_writes(new, &parts, true))
    }
}

/// What wins of `new` against `old`. If `is_split`, the column is stored as one cell, which any winner replaces.
fn column_writes<'c>(new: &[Cell<'c>], old: &[Cell<'c>], is_split: bool) -> Vec<CellWrite> {
    let cleared = old.first().filter(|first| first.path.is_none()).map(Cell::write_time);
    let wins = |cell: &&Cell<'c>| {
        let rival = old.binary_search_by(|of| of.path.cmp(&cell.path)).ok().map(|index| &old[index]);
        rival.is_none_or(|rival| beats(cell, rival)) && (cell.path.is_none() || Some(cell.write_time()) > cleared)
    };
    let mut winners: Vec<Cell<'c>> = new.iter().filter(wins).copied().collect();
    if is_split && winners.first().is_some_and(|first| first.path.is_some()) {
        winners.insert(0, old[0]);
    }
    // The column's own cell replaces all stored elements, so those with a newer timestamp are written again.
    if let Some(whole) = winners.first().filter(|first| first.path.is_none()).map(Cell::write_time) {
        winners.extend(old.iter().filter(|of| of.path.is_some() && of.write_time() > whole));
        winners.sort_by_key(|cell| cell.path);
        winners.dedup_by_key(|cell| cell.path);
    }
    winners.iter().map(cell_write).collect()
}
