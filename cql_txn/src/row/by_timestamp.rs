//! Rows of quorum and hardened tables, whose versions are ordered by client timestamp as in Cassandra.
//!
//! They have the format and the merge of transactional rows. Only the 20 bytes of a version differ:
//!
//! ```text
//! version    0 x 5 | timestamp >= 0 u8 | timestamp 8 | tombstone u8 | until 5
//! ```
//!
//! `until` is the second since 1970 from which a tombstone or an expired value may be purged; zero is never.

use super::deletions::Deletions;
use super::{Cell, Header, MICROS_PER_SECOND, Retention, StoredRow, Undecodable, Version, clustering_of, name_of};
use protocol::{Bytes, Entry, HEADER, Span};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The column of a [`CellChange`] that sets the liveness marker of an INSERT.
pub const LIVENESS: u16 = u16::MAX;

const UNTIL_MAX: u64 = (1 << 40) - 1;

/// A write of one cell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CellChange<'a> {
    /// The column id, or [`LIVENESS`].
    pub column: u16,
    /// The element or field; `None` is the whole column.
    pub path: Option<Vec<u8>>,
    /// Microseconds.
    pub timestamp: i64,
    /// When the value expires, in seconds since 1970.
    pub expiry: Option<u64>,
    /// `None` writes a tombstone.
    pub value: Option<Cow<'a, [u8]>>,
}

impl CellChange<'_> {
    /// Of two writes to one cell, the one with the greater rank wins.
    pub fn rank(&self) -> impl Ord + '_ {
        super::rank(self.timestamp, self.expiry, self.value.as_deref())
    }
}

/// Changes to one row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowChange<'a> {
    /// Deletes the row up to and including this timestamp.
    pub deleted: Option<i64>,
    /// In any order, and possibly several for one cell.
    pub cells: Vec<CellChange<'a>>,
}

/// A deletion of the rows from `start` (inclusive) to `end` (exclusive; `None` is unbounded).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeChange {
    /// Empty for a deletion of the partition.
    pub start: Vec<u8>,
    /// A clustering key.
    pub end: Option<Vec<u8>>,
    /// Microseconds.
    pub timestamp: i64,
}

/// When a change was made, and how long its tombstones are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Grace {
    /// Seconds since 1970.
    pub now: u64,
    /// The table's `gc_grace_seconds`.
    pub seconds: u32,
}

/// One statement's changes to one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionChange {
    /// How long tombstones are kept.
    pub grace: Grace,
    /// Partition and range deletions.
    pub ranges: Vec<RangeChange>,
    /// By entry name.
    pub rows: BTreeMap<Bytes, RowChange<'static>>,
}

impl Grace {
    fn version(self, timestamp: i64, is_tombstone: bool, expiry: Option<u64>) -> Version {
        let end = if is_tombstone { Some(self.now.max(1)) } else { expiry.filter(|expiry| *expiry != 0) };
        let until = end.map_or(0, |end| end.saturating_add(self.seconds.into()).min(UNTIL_MAX));
        let mut version = [0; _];
        version[5] = u8::from(timestamp >= 0);
        version[6..14].copy_from_slice(&timestamp.to_be_bytes());
        version[14] = u8::from(is_tombstone);
        version[15..].copy_from_slice(&until.to_be_bytes()[3..]);
        version
    }
}

fn timestamp_of(version: &Version) -> i64 {
    super::hlc_of(version).cast_signed()
}

/// The lowest horizon at which data of this version can be purged.
pub(super) fn end_of(version: &Version) -> Option<u64> {
    let until = version[15..].iter().fold(0, |until, byte| until << 8 | u64::from(*byte));
    (until != 0).then(|| until * MICROS_PER_SECOND)
}

pub(super) fn is_over(version: &Version, horizon: u64) -> bool {
    end_of(version).is_some_and(|end| end <= horizon)
}

/// The retained tombstone that stands for a tombstone of this version in a transactional table. It ends when the quorum
/// table would have purged that.
pub(super) fn retention_of(version: &Version) -> Retention {
    Retention { timestamp: timestamp_of(version), until: end_of(version).map_or(0, |end| end / MICROS_PER_SECOND) }
}

/// A cell of a quorum table with the write time and expiry that it has in a transactional one.
pub(super) fn converted(cell: Cell<'_>) -> Cell<'_> {
    let Retention { timestamp, until } = retention_of(cell.version);
    Cell { shown: Some(timestamp), expiry: if cell.value.is_some() { cell.expiry } else { Some(until) }, ..cell }
}

impl RowChange<'_> {
    /// The value of the row's entry.
    pub fn encode(mut self, grace: Grace) -> Bytes {
        // The winner of each cell comes first.
        let cell = |of: &CellChange<'_>| of.column.wrapping_add(1);
        self.cells.sort_unstable_by(|a, b| (cell(a), &a.path, b.rank()).cmp(&(cell(b), &b.path, a.rank())));
        self.cells.dedup_by(|loser, winner| (loser.column, &loser.path) == (winner.column, &winner.path));
        let size = self.cells.iter().map(|of| 32 + of.value.as_ref().map_or(0, |value| value.len()));
        let mut out = Vec::with_capacity(32 + size.sum::<usize>());
        let deleted = self.deleted.map(|timestamp| grace.version(timestamp, true, None));
        let live = self.cells.first().filter(|first| first.column == LIVENESS);
        let version = live.map(|live| grace.version(live.timestamp, false, live.expiry));
        let marker = live.zip(version.as_ref()).map(|(live, version)| Cell::liveness(version, None, live.expiry));
        let deletions = Deletions { plain: deleted.as_ref(), records: &[] };
        StoredRow::put_head(deletions, marker.filter(|marker| !deletions.plain_covers(marker)), &mut out);
        let mut whole = None;
        for of in &self.cells[usize::from(live.is_some())..] {
            let (value, path) = (of.value.as_deref(), of.path.as_deref());
            let version = grace.version(of.timestamp, value.is_none(), of.expiry);
            if path.is_none() {
                whole = Some((of.column, version));
            }
            let cell = Cell { column: of.column, path, version: &version, shown: None, expiry: of.expiry, value };
            let is_replaced = whole.as_ref().is_some_and(|(column, whole)| cell.is_replaced_by((*column, whole)));
            if !is_replaced && !deletions.plain_covers(&cell) {
                cell.put(&mut out);
            }
        }
        out.into()
    }
}

impl RangeChange {
    /// The value of the partition's header.
    pub fn encode(&self, grace: Grace) -> Vec<u8> {
        let version = grace.version(self.timestamp, true, None);
        let deletions = Deletions { plain: Some(&version), records: &[] };
        Header::of_range_by_timestamp(&self.start, self.end.as_deref(), deletions)
    }
}

impl PartitionChange {
    pub(crate) fn row(&mut self, clustering: &[u8]) -> &mut RowChange<'static> {
        self.rows.entry(Bytes::copy_of(&name_of(clustering))).or_default()
    }

    /// The entries to merge into the partition, in order.
    pub fn into_entries(self) -> Vec<Entry> {
        let headers: Vec<Vec<u8>> = self.ranges.iter().map(|range| range.encode(self.grace)).collect();
        let header = super::write::merge_headers(&headers).map(|header| (Bytes::default(), header.into()));
        header.into_iter().chain(self.rows.into_iter().map(|(name, row)| (name, row.encode(self.grace)))).collect()
    }
}

/// Merges two values of one entry. Returns `None` if one cannot be decoded.
pub fn merge_entries(name: &[u8], one: &[u8], other: &[u8]) -> Option<Bytes> {
    super::merge_shared(name, one, other)
}

/// What remains of an entry at `horizon`, a time in microseconds, if anything.
pub fn purge_entry(
    header: Option<&[u8]>,
    name: &[u8],
    value: &Bytes,
    horizon: u64,
) -> Result<Option<Bytes>, Undecodable> {
    let Some(clustering) = clustering_of(name) else {
        return Header::open(Some(value)).filter(|_| name == HEADER).ok_or(Undecodable)?.purge_by_timestamp(horizon);
    };
    let outer = Header::open(header).and_then(|header| header.covering(clustering)).ok_or(Undecodable)?;
    let row = StoredRow::open(value).ok_or(Undecodable)?;
    let is_kept = |cell: &Cell<'_>| !is_over(cell.version, horizon) && !outer.plain_covers(cell);
    let plain = row.deletions.plain.filter(|at| !is_over(at, horizon) && Some(*at) > outer.plain);
    super::purge::retain(value, row, Deletions { plain, records: &[] }, is_kept, |_| false)
}

/// Whether the range or partition deletions in `header` cover all of a row, so that [`purge_entry`] never leaves any.
pub fn is_covered(header: &[u8], name: &[u8], value: &[u8]) -> bool {
    let check = || {
        let outer = Header::open(Some(header))?.covering(clustering_of(name)?)?;
        let mut row = StoredRow::open(value)?;
        let is_hidden = |cell: Cell<'_>| outer.plain_covers(&cell);
        let is_covered =
            row.deletions.plain <= outer.plain && row.live.is_none_or(is_hidden) && row.cells.all(is_hidden);
        row.cells.end(is_covered)
    };
    check().unwrap_or(false)
}

/// The lowest horizon at which a part of the entry can be purged.
pub fn entry_due(name: &[u8], value: &[u8]) -> Option<u64> {
    if name == HEADER {
        return Header::open(Some(value))?.due_by_timestamp();
    }
    let row = StoredRow::open(value)?;
    row.live.into_iter().chain(row.cells).map(|cell| cell.version).chain(row.deletions.plain).filter_map(end_of).min()
}

/// The newest timestamp up to `limit` of the values and tombstones in an entry.
pub fn newest_timestamp(name: &[u8], value: &[u8], limit: i64) -> Option<i64> {
    let versions: Vec<&Version> = if name == HEADER {
        Header::open(Some(value))?.ranges_by_timestamp()?.into_iter().map(|(.., version)| version).collect()
    } else {
        let row = StoredRow::open(value)?;
        row.live.into_iter().chain(row.cells).map(|cell| cell.version).chain(row.deletions.plain).collect()
    };
    versions.into_iter().map(timestamp_of).filter(|timestamp| *timestamp <= limit).max()
}

/// The value of the first cell in a row's entry, unless that is a tombstone.
pub fn first_value(entry: &[u8]) -> Result<Option<&[u8]>, Undecodable> {
    let mut cells = StoredRow::open(entry).ok_or(Undecodable)?.cells;
    match cells.next() {
        Some(first) => Ok(first.value),
        None => cells.end(None).ok_or(Undecodable),
    }
}

/// Whether an entry has only tombstones.
pub fn is_deletion(name: &[u8], value: &[u8]) -> bool {
    let has_no_value = |mut row: StoredRow<'_>| row.live.is_none() && row.cells.all(|cell| cell.value.is_none());
    name == HEADER || StoredRow::open(value).is_some_and(has_no_value)
}

/// The rows that `header` deletes.
pub fn deleted_spans(header: &[u8]) -> Vec<Span> {
    Header::open(Some(header)).map_or_else(Vec::new, |header| header.spans_by_timestamp())
}
