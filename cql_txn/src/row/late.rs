//! A transaction that applies a write to a quorum table after that table has become transactional.
//!
//! The body is the write's entries. Each cell competes with the stored one as if its statement had USING TIMESTAMP, and
//! each deletion becomes a retained tombstone. List elements keep their paths, so a repeated write changes nothing.

use super::by_timestamp::{end_of, purge_entry, timestamp_of};
use super::{
    Cell, CellWrite, Header, MICROS_PER_SECOND, RangeWrite, Retention, Row, RowWrite, StoredRow, Version, Write,
    clustering_of, seconds_of,
};
use crate::encoding::Reader;
use crate::register::{put_entries, take_entries};
use protocol::{Blob, Bytes, Entry, HEADER, PartitionReader, Timestamp};

/// The body of the transaction. Its only key is the partition.
pub fn late_write(entries: &[Entry]) -> Blob {
    let mut bytes = Vec::new();
    put_entries(&mut bytes, entries);
    Blob { kind: crate::BLOB_LATE_WRITE, version: crate::BLOB_VERSION, bytes: bytes.into() }
}

/// The encoded write with what wins against `rows`; `None` if an entry cannot be decoded.
pub(crate) fn winners(body: &[u8], rows: &mut dyn PartitionReader, at: Timestamp) -> Option<Vec<u8>> {
    let entries = take_entries(Reader(body))?;
    let own_header = entries.first().filter(|(name, _)| **name == *HEADER).map(|(_, value)| &**value);
    let mut write = Write::default();
    for (start, end, version) in Header::open(own_header)?.ranges_by_timestamp()? {
        let retention = Some(retention_of(version));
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
        let row = row_write(StoredRow::open(&value)?, &stored);
        if row.live || row.retention.is_some() || !row.cells.is_empty() {
            write.rows.push(row);
        }
    }
    Some(write.encode(crate::PLAN_VERSION_2))
}

fn retention_of(version: &Version) -> Retention {
    Retention { timestamp: timestamp_of(version), until: end_of(version).unwrap_or(0) / MICROS_PER_SECOND }
}

/// A cell of a quorum table in the form of a transactional one.
fn converted<'c>(cell: Cell<'c>) -> Cell<'c> {
    let Retention { timestamp, until } = retention_of(cell.version);
    Cell { shown: Some(timestamp), expiry: if cell.value.is_some() { cell.expiry } else { Some(until) }, ..cell }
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

fn row_write(new: StoredRow<'_>, stored: &Row<'_>) -> RowWrite {
    let mut row = RowWrite {
        clustering: Bytes::copy_of(stored.clustering),
        retention: new.deletions.plain.map(retention_of),
        ..RowWrite::default()
    };
    let deleted = stored.tombstone().map(|tombstone| tombstone.write_time());
    let is_undeleted = |cell: &Cell<'_>| Some(cell.write_time()) > deleted;
    let live = new.live.map(converted).filter(is_undeleted);
    if let Some(live) = live.filter(|live| stored.liveness().is_none_or(|old| beats(live, &old))) {
        row.live = true;
        row.live_expiry = live.expiry;
        row.live_shown = live.shown;
    }
    let cells: Vec<Cell<'_>> = new.cells.map(converted).filter(is_undeleted).collect();
    for column in cells.chunk_by(|one, next| one.column == next.column) {
        let first = &column[0];
        if !first.is_key_as_written() {
            row.cells.extend(column_winners(column, stored).iter().map(cell_write));
        } else if stored.key_as_written(first.column).is_none() {
            row.cells.push(CellWrite::key_as_written(first.column, first.value.map(Vec::from)));
        }
    }
    row
}

/// The cells to write for one column, in order. `new` is not empty.
fn column_winners<'c>(new: &[Cell<'c>], stored: &Row<'c>) -> Vec<Cell<'c>> {
    let old: Vec<Cell<'c>> = stored.cells(new[0].column).collect();
    let cleared = old.first().filter(|first| first.path.is_none()).map(Cell::write_time);
    let wins = |cell: &&Cell<'c>| {
        let rival = old.binary_search_by(|of| of.path.cmp(&cell.path)).ok().map(|index| &old[index]);
        rival.is_none_or(|rival| beats(cell, rival)) && (cell.path.is_none() || Some(cell.write_time()) > cleared)
    };
    let mut winners: Vec<Cell<'c>> = new.iter().filter(wins).copied().collect();
    // The column's own cell replaces all stored elements, so those with a newer timestamp are written again.
    if let Some(whole) = winners.first().filter(|first| first.path.is_none()).map(Cell::write_time) {
        winners.extend(old.iter().filter(|of| of.path.is_some() && of.write_time() > whole));
        winners.sort_by_key(|cell| cell.path);
        winners.dedup_by_key(|cell| cell.path);
    }
    winners
}
