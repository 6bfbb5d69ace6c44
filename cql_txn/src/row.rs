//! The stored entries of a partition, and the writes that are merged into them.
//!
//! A partition is a [`header`] and one entry per row, named by the byte 1 and the clustering key. Clustering keys are
//! ordered bytes ([`cql_value::Type::put_ordered`]), so rows are compared without a schema. The static columns are
//! the row with the empty clustering key, which no other row of such a table can have.
//!
//! ```text
//! row        format=2 | deletions | liveness: 0, or a body with an empty value | cell*     cells by column, then path
//! cell       column u16 | body
//! body       flags | version 20 | [shown 8] | [expiry 8] | [path] | [value]
//! ```
//!
//! A cell's version is the executeAt of its write, and the higher version wins. Its write time is the version's time,
//! or `shown` if it has one. Write times do not affect merging: a statement with USING TIMESTAMP reads them and writes
//! only what wins. A cell without a value is a tombstone. Tombstones are kept until they are purged, because an older
//! write may arrive later.
//!
//! An expiry is the second since 1970 from which a cell no longer counts. Readers compare it against their executeAt,
//! and merging ignores it. A tombstone with an expiry is *retained*: until then, writes with an older USING TIMESTAMP
//! lose to it.
//!
//! A cell with a path is an element of a collection or a field of a user type. The cell of the column itself, which
//! holds a whole value or a tombstone, covers the elements with a lower version.
//!
//! Ordered bytes drop a decimal's trailing zeros. Such a clustering value is also stored as written, in a cell with the
//! clustering column's id and an expiry of 0, so that the cell never keeps its row alive.
//!
//! Every kind of table, the feed and the batch log take their rules from here:
//!
//! | rule | implementation |
//! |---|---|
//! | which of two writes to a cell wins by timestamp | [`rank`] |
//! | which of two stored cells wins | `merge.rs` |
//! | what a deletion covers | [`Deletions`], and [`Cell::is_replaced_by`] for the elements of a column |
//! | what is live at a time | [`Row`] |
//! | what cannot be decoded | `damage.rs` |

pub(crate) mod by_timestamp;
pub(crate) mod captured;
mod compose;
mod convert;
mod damage;
mod deletions;
mod fetched;
mod header;
pub(crate) mod image;
pub(crate) mod json;
pub(crate) mod late;
mod merge;
mod purge;
mod selection;
#[cfg(test)]
mod tests;
mod view;
mod write;

pub(crate) use compose::{WrittenRow, compose, written_rows};
pub use convert::{Batch, Converter};
pub(crate) use damage::has_known_format;
pub use damage::{Undecodable, check_entry, keep_both};
pub(crate) use deletions::{Deletions, Retention};
pub(crate) use header::Header;
pub(crate) use merge::{merge, merge_rows, merge_shared};
pub(crate) use purge::{is_void, purge, purge_due, values_before, written_from};
pub(crate) use selection::{Depth, Selection, shortened_columns};
pub(crate) use view::Row;
pub(crate) use write::{CellWrite, DELETED, EncodedCells, LIVE, RangeWrite, RowWrite, Write, entries, list_entries};

use cql_value::encoding::{Reader, put_bytes, put_some};
use smallvec::SmallVec;

/// The format of a stored row or header. Format 1 was a whole partition; see [`crate::version1::rows`].
const FORMAT: u8 = 2;

/// The first byte of a row's entry name.
const ROW: u8 = 1;

/// The cell has a value; otherwise it is a tombstone.
const VALUE: u8 = 1;

/// The cell has a write time other than that of its version.
const SHOWN: u8 = 2;

/// The cell has an expiry.
pub(crate) const EXPIRES: u8 = 4;

/// The cell is an element or a field.
const PATH: u8 = 8;

const MICROS_PER_SECOND: u64 = 1_000_000;

/// The executeAt of a write, as 20 bytes that sort in timestamp order.
pub(crate) type Version = [u8; protocol::TIMESTAMP_BYTES];

/// Converts an executeAt to seconds since 1970.
pub(crate) fn seconds_of(at: protocol::Timestamp) -> u64 {
    at.hlc().0 / MICROS_PER_SECOND
}

/// The clock reading of a version, in microseconds.
fn hlc_of(version: &Version) -> u64 {
    let [_, _, _, _, _, _, hlc @ .., _, _, _, _, _, _] = *version;
    u64::from_be_bytes(hlc)
}

/// The entry name of the row with this clustering key.
pub(crate) fn name_of(clustering: &[u8]) -> SmallVec<u8, 64> {
    let mut name = SmallVec::with_capacity(1 + clustering.len());
    name.push(ROW);
    name.extend_from_slice_copy(clustering);
    name
}

/// The entry names of the rows from `start` (inclusive) to `end` (exclusive; `None` is unbounded).
pub(crate) fn span_of(start: &[u8], end: Option<&[u8]>) -> protocol::Span {
    let name = |clustering| protocol::Bytes::copy_of(&name_of(clustering));
    protocol::Span { start: name(start), end: end.map(name) }
}

/// The clustering key in a row's entry name.
pub fn clustering_of(name: &[u8]) -> Option<&[u8]> {
    name.strip_prefix(&[ROW])
}

/// The values of a column in a row's entry, also deleted and expired ones, each with whether it is an element.
pub(crate) fn stored_values(entry: &[u8], column: u16) -> impl Iterator<Item = (bool, &[u8])> {
    let cells = StoredRow::open(entry).into_iter().flat_map(|row| row.cells);
    cells.filter(move |cell| cell.column == column).filter_map(|cell| Some((cell.path.is_some(), cell.value?)))
}

/// A row's entry with only the cells of these sorted `columns`; `None` if it cannot be decoded.
pub(crate) fn only_columns(entry: &[u8], columns: &[u16]) -> Option<protocol::Bytes> {
    let mut row = StoredRow::open(entry)?;
    let mut out = Vec::new();
    StoredRow::put_head(row.deletions, row.live, &mut out);
    let last = *columns.last()?;
    for cell in &mut row.cells {
        if cell.column > last {
            return Some(out.into());
        }
        if columns.binary_search(&cell.column).is_ok() {
            cell.put(&mut out);
        }
    }
    row.cells.end(out.into())
}

/// Whether a row's entry has a liveness marker or a value that never expires.
pub(crate) fn has_lasting_value(entry: &[u8]) -> bool {
    let mut cells = StoredRow::open(entry).into_iter().flat_map(|row| row.live.into_iter().chain(row.cells));
    cells.any(|cell| cell.value.is_some() && cell.expiry.is_none())
}

fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

/// Cassandra's order of the writes to one cell. The greatest wins: the higher timestamp, then a tombstone, then a value
/// with a TTL, then the later expiry, then the greater bytes.
pub(crate) fn rank<T>(timestamp: T, expiry: Option<u64>, value: Option<&[u8]>) -> Rank<'_, T> {
    (timestamp, value.is_none(), expiry, value)
}

/// See [`rank`].
pub(crate) type Rank<'a, T> = (T, bool, Option<u64>, Option<&'a [u8]>);

/// A cell, or the liveness marker that an INSERT puts on a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cell<'a> {
    column: u16,
    pub(crate) path: Option<&'a [u8]>,
    version: &'a Version,
    shown: Option<i64>,
    pub(crate) expiry: Option<u64>,
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Cell<'a> {
    pub(crate) fn liveness(version: &'a Version, shown: Option<i64>, expiry: Option<u64>) -> Self {
        Self { column: 0, path: None, version, shown, expiry, value: Some(&[]) }
    }

    /// Decodes a cell. A write has no versions, so its cells get the version `at`.
    fn take(from: &mut Reader<'a>, at: Option<&'a Version>) -> Option<Self> {
        let (column, flags) = (from.u16()?, from.u8()?);
        Self::take_body(from, column, flags, at)
    }

    fn take_body(from: &mut Reader<'a>, column: u16, flags: u8, at: Option<&'a Version>) -> Option<Self> {
        if flags & !(VALUE | SHOWN | EXPIRES | PATH) != 0 {
            return None;
        }
        let version = at.or_else(|| from.array())?;
        let shown = if flags & SHOWN == 0 { None } else { Some(from.u64()?.cast_signed()) };
        let expiry = if flags & EXPIRES == 0 { None } else { Some(from.u64()?) };
        let path = if flags & PATH == 0 { None } else { Some(from.bytes()?) };
        let value = if flags & VALUE == 0 { None } else { Some(from.bytes()?) };
        Some(Self { column, path, version, shown, expiry, value })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.column.to_be_bytes());
        self.put_body(Some(self.version), out);
    }

    fn put_body(&self, version: Option<&Version>, out: &mut Vec<u8>) {
        let times = flag(self.shown.is_some(), SHOWN) | flag(self.expiry.is_some(), EXPIRES);
        out.push(flag(self.value.is_some(), VALUE) | times | flag(self.path.is_some(), PATH));
        put_some(out, version);
        put_some(out, self.shown.map(i64::to_be_bytes).as_ref());
        put_some(out, self.expiry.map(u64::to_be_bytes).as_ref());
        self.path.into_iter().chain(self.value).for_each(|bytes| put_bytes(out, bytes));
    }

    /// The `writetime()`, in microseconds.
    pub(crate) fn write_time(&self) -> i64 {
        self.shown.unwrap_or_else(|| hlc_of(self.version).cast_signed())
    }

    /// Whether `whole`, the id of a column and the version of its own cell, covers this element.
    fn is_replaced_by(&self, (column, version): (u16, &Version)) -> bool {
        self.column == column && self.version < version
    }

    /// The tombstone that the whole value of a collection implies, just before its elements. It ends with the value, and
    /// at the second `until` at the latest.
    pub(crate) fn implied_tombstone(&self, until: u64) -> Retention {
        Retention { timestamp: self.write_time().saturating_sub(1), until: self.expiry.unwrap_or(u64::MAX).min(until) }
    }

    /// Whether this is a tombstone that no reader sees.
    fn is_plain_tombstone(&self) -> bool {
        self.value.is_none() && self.expiry.is_none()
    }

    fn is_key_as_written(&self) -> bool {
        self.value.is_some() && self.expiry == Some(0)
    }
}

/// Encoded cells. Iteration stops in front of one that cannot be decoded.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cells<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for Cells<'a> {
    type Item = Cell<'a>;

    #[inline]
    fn next(&mut self) -> Option<Cell<'a>> {
        let mut rest = Reader(self.0);
        let cell = Cell::take(&mut rest, None)?;
        self.0 = rest.0;
        Some(cell)
    }
}

impl Cells<'_> {
    /// Returns `value` if every cell was decoded.
    pub(crate) fn end<T>(&self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}

/// The value of a row's entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredRow<'a> {
    deletions: Deletions<'a>,
    live: Option<Cell<'a>>,
    cells: Cells<'a>,
}

impl<'a> StoredRow<'a> {
    fn open(value: &'a [u8]) -> Option<Self> {
        let mut from = Reader(value.strip_prefix(&[FORMAT])?);
        let deletions = Deletions::take(&mut from)?;
        let live = match from.u8()? {
            0 => None,
            flags => Some(Cell::take_body(&mut from, 0, flags, None)?),
        };
        Some(Self { deletions, live, cells: Cells(from.0) })
    }

    /// Appends all of a row that precedes its cells.
    pub(crate) fn put_head(deletions: Deletions<'_>, live: Option<Cell<'_>>, out: &mut Vec<u8>) {
        out.push(FORMAT);
        deletions.put(out);
        match live {
            Some(live) => live.put_body(Some(live.version), out),
            None => out.push(0),
        }
    }
}
