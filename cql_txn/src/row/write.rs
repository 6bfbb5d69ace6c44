//! One transaction's changes to one partition, and the entries that they become.
//!
//! ```text
//! write      format | flags | [count | range*] | row*            without versions: the executeAt supplies them
//! range      start | 0 or end + 1 | flags | [retention]
//! row        clustering | flags | [expiry 8] | [shown 8] | [retention] | cell count | cell*
//! retention  timestamp 8 | until 8
//! ```
//!
//! A version 1 plan writes format 1, which has no ranges, retentions, paths, expiring tombstones or `shown` in a row.

use super::deletions::{Deletions, Record, Retained, Retention};
use super::{Cell, EXPIRES, Header, StoredRow, Version, flag, name_of};
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable, put_some};
use protocol::{Bytes, Entry, EntryList, HEADER};
use smallvec::SmallVec;

/// The partition, range or row has a plain tombstone.
pub(crate) const DELETED: u8 = 1;

/// The row was inserted: it exists without cells.
pub(crate) const LIVE: u8 = 2;

/// The row's liveness marker has a write time.
pub(super) const LIVE_SHOWN: u8 = 8;

/// The range or row has a retained tombstone.
pub(super) const RETAINED: u8 = 16;

/// The write has range tombstones.
const RANGES: u8 = 2;

/// One transaction's changes to one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Write {
    /// Deletes all older data in the partition.
    pub(crate) delete: bool,
    pub(crate) ranges: Vec<RangeWrite>,
    /// Sorted by clustering key, without duplicates.
    pub(crate) rows: Vec<RowWrite>,
}

/// A tombstone for the rows from `start` (inclusive) to `end` (exclusive; `None` is unbounded).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RangeWrite {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
    /// `None` deletes all older data.
    pub(crate) retention: Option<Retention>,
}

/// One transaction's changes to one row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RowWrite {
    pub(crate) clustering: Bytes,
    /// Deletes all older data in the row.
    pub(crate) delete: bool,
    /// Deletes the older data in the row up to a write time.
    pub(crate) retention: Option<Retention>,
    /// Sets the liveness marker, so that the row exists even without values.
    pub(crate) live: bool,
    /// When the liveness marker expires, in seconds since 1970.
    pub(crate) live_expiry: Option<u64>,
    /// The write time of the liveness marker, if it is not the executeAt.
    pub(crate) live_shown: Option<i64>,
    /// Sorted by column id and path, without duplicates.
    pub(crate) cells: SmallVec<CellWrite, 1>,
    /// The cells of further columns, sorted by column id.
    pub(crate) collections: Vec<EncodedCells>,
}

/// The cells of one column in their order. Encoded, a small one takes a tenth of the memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EncodedCells {
    pub(crate) column: u16,
    count: usize,
    bytes: Vec<u8>,
}

impl EncodedCells {
    pub(crate) fn of(column: u16) -> Self {
        Self { column, count: 0, bytes: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Like [`Self::push`]. Returns the size of all cells so far.
    pub(super) fn push_stored(&mut self, cell: &Cell<'_>) -> usize {
        self.bytes.extend_from_slice(&cell.column.to_be_bytes());
        cell.put_body(None, &mut self.bytes);
        self.count += 1;
        self.bytes.len()
    }

    pub(crate) fn push(&mut self, cell: &CellWrite) {
        cell.put(&mut self.bytes);
        self.count += 1;
    }
}

/// One transaction's change to one cell.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CellWrite {
    pub(crate) column: u16,
    /// The element or field; `None` is the whole column.
    pub(crate) path: Option<Vec<u8>>,
    /// `None` writes a tombstone.
    pub(crate) value: Option<Vec<u8>>,
    /// The write time in microseconds, if it is not the executeAt.
    pub(crate) shown: Option<i64>,
    /// When the value expires or the retained tombstone ends, in seconds since 1970.
    pub(crate) expiry: Option<u64>,
}

impl CellWrite {
    fn put(&self, out: &mut Vec<u8>) {
        let Self { column, shown, expiry, .. } = *self;
        out.extend_from_slice(&column.to_be_bytes());
        let cell =
            Cell { column, path: self.path.as_deref(), version: &[0; _], shown, expiry, value: self.value.as_deref() };
        cell.put_body(None, out);
    }

    /// A cell that keeps a clustering value as written. It is already expired, so it does not keep the row alive.
    pub(crate) fn key_as_written(column: u16, value: Option<Vec<u8>>) -> Self {
        Self { column, value, expiry: Some(0), ..Self::default() }
    }
}

impl From<&Cell<'_>> for CellWrite {
    /// The write that stores `cell` with its write time and expiry.
    fn from(cell: &Cell<'_>) -> Self {
        Self {
            column: cell.column,
            path: cell.path.map(Vec::from),
            value: cell.value.map(Vec::from),
            shown: Some(cell.write_time()),
            expiry: cell.expiry,
        }
    }
}

impl Write {
    /// Encodes the write in the format that has the number of its plan's version.
    pub(crate) fn encode(&self, format: u8) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        out.extend_from_slice(&[format, flag(self.delete, DELETED) | flag(!self.ranges.is_empty(), RANGES)]);
        if !self.ranges.is_empty() {
            put_count(&mut out, self.ranges.len());
        }
        for range in &self.ranges {
            put_bytes(&mut out, &range.start);
            put_nullable(&mut out, range.end.as_deref());
            out.push(if range.retention.is_some() { RETAINED } else { DELETED });
            put_some(&mut out, range.retention.map(Retention::to_bytes).as_ref());
        }
        self.rows.iter().for_each(|row| row.put(&mut out));
        out
    }
}

impl RowWrite {
    /// Sets the liveness marker, with the write time and expiry of `live`.
    pub(super) fn set_liveness(&mut self, live: &Cell<'_>) {
        self.live = true;
        self.live_expiry = live.expiry;
        self.live_shown = Some(live.write_time());
    }

    /// Appends the row to an encoded write.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.clustering);
        let (expiry, shown) = if self.live { (self.live_expiry, self.live_shown) } else { (None, None) };
        let live = flag(self.live, LIVE) | flag(expiry.is_some(), EXPIRES) | flag(shown.is_some(), LIVE_SHOWN);
        out.push(live | flag(self.delete, DELETED) | flag(self.retention.is_some(), RETAINED));
        put_some(out, expiry.map(u64::to_be_bytes).as_ref());
        put_some(out, shown.map(i64::to_be_bytes).as_ref());
        put_some(out, self.retention.map(Retention::to_bytes).as_ref());
        put_count(out, self.cells.len() + self.collections.iter().map(|cells| cells.count).sum::<usize>());
        let mut cells = self.cells.iter().peekable();
        for collection in &self.collections {
            while let Some(cell) = cells.next_if(|cell| cell.column < collection.column) {
                cell.put(out);
            }
            out.extend_from_slice(&collection.bytes);
        }
        for cell in cells {
            cell.put(out);
        }
    }
}

/// The entries of an encoded write that executes at `at`, in order; `None` if it cannot be decoded.
pub(crate) fn entries(write: &[u8], at: &Version) -> Option<Vec<Entry>> {
    let mut list = EntryList::default();
    list_entries(write, at, &mut list).map(|()| list.as_slice().to_vec())
}

/// Like [`entries`], but replaces the contents of `list`.
pub(crate) fn list_entries(write: &[u8], at: &Version, list: &mut EntryList) -> Option<()> {
    let mut from = Reader(super::captured::effective(write)?);
    let (1 | 2, flags @ 0..=3) = (from.u8()?, from.u8()?) else { return None };
    let mut headers = Vec::new();
    if flags & DELETED != 0 {
        headers.push(Header::of_range(&[], None, Deletions { plain: Some(at), records: &[] }));
    }
    for _ in 0..if flags & RANGES == 0 { 0 } else { from.count()? } {
        let (start, end) = (from.bytes()?, from.nullable()?);
        let flags = from.u8().filter(|flags| matches!(*flags, DELETED | RETAINED))?;
        let record = take_record(&mut from, flags, at)?;
        let deletions = Deletions { plain: (flags == DELETED).then_some(at), records: record.as_slice() };
        headers.push(Header::of_range(start, end, deletions));
    }
    list.clear();
    if !headers.is_empty() {
        list.push(HEADER, |out| merge_headers(&headers).map(|header| *out = header))?;
    }
    while !from.is_empty() {
        list.push(&name_of(from.bytes()?), |out| put_row(&mut from, at, out))?;
    }
    Some(())
}

/// Merges by halves, so that many ranges do not take quadratic time.
pub(super) fn merge_headers(headers: &[Vec<u8>]) -> Option<Vec<u8>> {
    if headers.len() < 2 {
        return headers.first().cloned();
    }
    let (left, right) = headers.split_at(headers.len() / 2);
    super::merge(HEADER, &merge_headers(left)?, &merge_headers(right)?)
}

/// Reads a retained tombstone if `flags` announce one. The outer `None` means that the input is truncated.
fn take_record(from: &mut Reader<'_>, flags: u8, at: &Version) -> Option<Option<Record>> {
    if flags & RETAINED == 0 {
        return Some(None);
    }
    Some(Some(Retained { version: *at, retention: Retention::take(from)?, is_swept: false }.encode()))
}

/// Converts the next row of a write, after its clustering key, to a stored row.
fn put_row<'a>(from: &mut Reader<'a>, at: &'a Version, out: &mut Vec<u8>) -> Option<()> {
    let flags = from.u8().filter(|flags| flags & !(DELETED | LIVE | EXPIRES | LIVE_SHOWN | RETAINED) == 0)?;
    let expiry = if flags & EXPIRES == 0 { None } else { Some(from.u64()?) };
    let shown = if flags & LIVE_SHOWN == 0 { None } else { Some(from.u64()?.cast_signed()) };
    let record = take_record(from, flags, at)?;
    let deletions = Deletions { plain: (flags & DELETED != 0).then_some(at), records: record.as_slice() };
    StoredRow::put_head(deletions, (flags & LIVE != 0).then(|| Cell::liveness(at, shown, expiry)), out);
    for _ in 0..from.count()? {
        let cell = Cell::take(from, Some(at))?;
        if !deletions.plain_covers(&cell) {
            cell.put(out);
        }
    }
    Some(())
}
