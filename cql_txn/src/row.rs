//! The stored partition, and how a write is merged into it.
//!
//! ```text
//! partition  format=1 | flags | [deletion 20] | row*          rows in clustering order
//! row        length u32 | clustering | flags | [liveness 20] | [its expiry 8] | [deletion 20] | cell*
//! cell       column u16 | flags | version 20 | [shown 8] | [expiry 8] | [value]       cells in column order
//! write      format=1 | flags | row*                          without versions: the executeAt supplies them
//! write row  clustering | flags | [expiry 8] | cell count | cell*     cell: column u16 | flags | [shown 8] | [expiry 8] | [value]
//! ```
//!
//! An expiry is the second since 1970 from which a value or liveness marker no longer counts. Only readers compare it,
//! against their executeAt. Merging ignores it, so expired data stays stored until it is overwritten or deleted, and
//! the stored bytes do not depend on the order in which writes arrive.
//!
//! Clustering keys are ordered bytes ([`crate::value::Type::put_ordered`]), so rows are compared without a schema. A
//! cell's version is the executeAt of its write. The higher version wins; at equal versions a value beats a deletion.
//! Tombstones are kept, because an older write may arrive later, and the data that they cover is dropped. `writetime()`
//! returns the version's time, or `shown` if the client supplied a timestamp. `shown` does not affect merging.
//!
//! Ordered bytes drop a decimal's trailing zeros. Such a clustering value is also stored as written, in a cell with the
//! clustering column's id and an expiry of 0, so that the cell never keeps its row alive.
//!
//! The static columns of a partition are the row with the empty clustering key, which no other row of such a table can have.

mod merge;

pub(crate) use merge::merge;

use crate::encoding::{Reader, put_bytes, put_some};
use crate::plan::Slice;

const FORMAT: u8 = 1;

/// The partition or row has a deletion.
const DELETED: u8 = 1;

/// The row was inserted: it exists without cells.
const LIVE: u8 = 2;

/// The cell has a value; otherwise it is a tombstone.
const VALUE: u8 = 1;

/// The cell has a client-supplied write time (USING TIMESTAMP).
const SHOWN: u8 = 2;

/// The row's liveness, or the cell's value, has an expiry.
const EXPIRES: u8 = 4;

/// The executeAt of a write, as 20 bytes that sort in timestamp order.
pub(crate) type Version = [u8; protocol::TIMESTAMP_BYTES];

/// Converts an executeAt to seconds since 1970.
pub(crate) fn seconds_of(at: protocol::Timestamp) -> u64 {
    at.hlc().0 / 1_000_000
}

/// A stored partition as seen at a given time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Partition<'a> {
    deleted: Option<&'a Version>,
    rows: &'a [u8],
    /// Seconds since 1970.
    now: u64,
}

/// A stored row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) clustering: &'a [u8],
    live: Option<Live<'a>>,
    deleted: Option<&'a Version>,
    cells: &'a [u8],
    now: u64,
}

/// The liveness marker that an INSERT puts on a row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Live<'a> {
    version: &'a Version,
    expiry: Option<u64>,
}

#[derive(Clone, Copy)]
struct Cell<'a> {
    column: u16,
    version: &'a Version,
    shown: Option<&'a [u8; 8]>,
    expiry: Option<u64>,
    value: Option<&'a [u8]>,
}

fn is_expired(expiry: Option<u64>, now: u64) -> bool {
    expiry.is_some_and(|expiry| expiry <= now)
}

impl<'a> Partition<'a> {
    /// Opens a stored partition as of `now` (seconds since 1970). Absent bytes are an empty partition. Returns `None`
    /// if the header cannot be decoded.
    pub(crate) fn open(bytes: Option<&'a [u8]>, now: u64) -> Option<Self> {
        let Some(bytes) = bytes else { return Some(Self { deleted: None, rows: &[], now }) };
        let mut reader = Reader(bytes);
        if reader.u8()? != FORMAT {
            return None;
        }
        let deleted = match reader.u8()? {
            0 => None,
            DELETED => Some(reader.array()?),
            _ => return None,
        };
        Some(Self { deleted, rows: reader.0, now })
    }

    /// A cursor positioned at the first row.
    pub(crate) fn cursor(self) -> Cursor<'a> {
        Cursor { partition: self, rest: self.rows, passed: None }
    }

    /// The static columns, if any has a value.
    pub(crate) fn static_row(self) -> Option<Row<'a>> {
        let (row, _) = next_row(&mut Reader(self.rows))?;
        Some(Row { now: self.now, ..row }).filter(|row| row.clustering.is_empty() && row.exists())
    }
}

/// A cursor over the rows of a partition. Slices requested in ascending order are served in one pass.
pub(crate) struct Cursor<'a> {
    partition: Partition<'a>,
    rest: &'a [u8],
    /// The clustering key of the last row before `rest`.
    passed: Option<&'a [u8]>,
}

impl<'a> Cursor<'a> {
    /// The live rows in `slice`, in clustering order.
    pub(crate) fn rows<'s>(&mut self, slice: &'s Slice<'_>) -> impl Iterator<Item = Row<'a>> + use<'a, 's> {
        self.seek(slice.start());
        let (mut rest, now) = (Reader(self.rest), self.partition.now);
        std::iter::from_fn(move || next_row(&mut rest).map(|(row, _)| Row { now, ..row }))
            .take_while(move |row| slice.reaches(row.clustering))
            .filter(Row::exists)
    }

    fn seek(&mut self, start: &[u8]) {
        if self.passed.is_some_and(|passed| passed >= start) {
            *self = self.partition.cursor();
        }
        let mut rest = Reader(self.rest);
        while let Some((row, _)) = next_row(&mut rest)
            && row.clustering < start
        {
            (self.rest, self.passed) = (rest.0, Some(row.clustering));
        }
    }
}

/// Decodes the next row and also returns its encoded bytes.
fn next_row<'a>(rest: &mut Reader<'a>) -> Option<(Row<'a>, &'a [u8])> {
    let start = rest.0;
    let length = rest.u32()? as usize;
    let mut body = Reader(rest.take(length)?);
    let clustering = body.bytes()?;
    let flags = body.u8()?;
    let live = if flags & LIVE == 0 {
        None
    } else {
        Some(Live { version: body.array()?, expiry: take_expiry(&mut body, flags)? })
    };
    let deleted = if flags & DELETED == 0 { None } else { Some(body.array()?) };
    Some((Row { clustering, live, deleted, cells: body.0, now: 0 }, &start[..4 + length]))
}

/// Reads the expiry if `flags` announce one. The outer `None` means that the input is truncated.
fn take_expiry(from: &mut Reader<'_>, flags: u8) -> Option<Option<u64>> {
    if flags & EXPIRES == 0 { Some(None) } else { from.u64().map(Some) }
}

impl<'a> Row<'a> {
    fn cells(self) -> impl Iterator<Item = Cell<'a>> {
        let mut rest = Reader(self.cells);
        std::iter::from_fn(move || {
            let (column, flags, version) = (rest.u16()?, rest.u8()?, rest.array()?);
            let shown = if flags & SHOWN == 0 { None } else { Some(rest.array()?) };
            let expiry = take_expiry(&mut rest, flags)?;
            let value = if flags & VALUE == 0 { None } else { Some(rest.bytes()?) };
            Some(Cell { column, version, shown, expiry, value })
        })
    }

    /// Whether a cell has an unexpired value.
    fn has(&self, cell: &Cell<'_>) -> bool {
        cell.value.is_some() && !is_expired(cell.expiry, self.now)
    }

    /// A row exists if it was inserted or has any value.
    fn exists(&self) -> bool {
        self.exists_without(&[])
    }

    /// Whether the row exists when the cells of the `dropped` columns (sorted ids) are ignored.
    pub(crate) fn exists_without(&self, dropped: &[u16]) -> bool {
        self.is_inserted() || self.cells().any(|cell| self.has(&cell) && dropped.binary_search(&cell.column).is_err())
    }

    /// Whether the row has an unexpired liveness marker from an INSERT.
    pub(crate) fn is_inserted(&self) -> bool {
        self.live.is_some_and(|live| !is_expired(live.expiry, self.now))
    }

    /// The value that [`CellWrite::key_as_written`] stored for a clustering column.
    pub(crate) fn key_as_written(&self, column: u16) -> Option<&'a [u8]> {
        self.cells().find(|cell| cell.column == column)?.value
    }

    /// The cell with this column id, if it has an unexpired value.
    fn cell(&self, column: u16) -> Option<Cell<'a>> {
        self.cells().find(|cell| cell.column == column).filter(|cell| self.has(cell))
    }

    /// The value of the column with this id.
    pub(crate) fn value(&self, column: u16) -> Option<&'a [u8]> {
        self.cell(column)?.value
    }

    /// The remaining TTL of a column in seconds; `None` if it is null or does not expire.
    pub(crate) fn time_to_live(&self, column: u16) -> Option<i32> {
        i32::try_from(self.cell(column)?.expiry?.saturating_sub(self.now)).ok()
    }

    /// The `writetime()` of a column, in microseconds.
    pub(crate) fn write_time(&self, column: u16) -> Option<[u8; 8]> {
        let cell = self.cell(column)?;
        Some(cell.shown.copied().unwrap_or_else(|| {
            let [_, _, _, _, _, _, hlc @ .., _, _, _, _, _, _] = *cell.version;
            hlc
        }))
    }
}

/// One transaction's changes to one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Write {
    /// Deletes all older data in the partition.
    pub(crate) delete: bool,
    /// Sorted by clustering key, without duplicates.
    pub(crate) rows: Vec<RowWrite>,
}

/// One transaction's changes to one row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RowWrite {
    pub(crate) clustering: Vec<u8>,
    /// Deletes all older data in the row.
    pub(crate) delete: bool,
    /// Sets the liveness marker, so that the row exists even without values.
    pub(crate) live: bool,
    /// When the liveness marker expires, in seconds since 1970.
    pub(crate) live_expiry: Option<u64>,
    /// Sorted by column id, without duplicates.
    pub(crate) cells: Vec<CellWrite>,
}

/// One transaction's change to one cell.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CellWrite {
    pub(crate) column: u16,
    /// `None` writes a tombstone.
    pub(crate) value: Option<Vec<u8>>,
    /// The USING TIMESTAMP value in microseconds, which `writetime()` returns.
    pub(crate) shown: Option<i64>,
    /// When the value expires, in seconds since 1970.
    pub(crate) expiry: Option<u64>,
}

impl CellWrite {
    /// A cell that keeps a clustering value as written. It is already expired, so it does not keep the row alive.
    pub(crate) fn key_as_written(column: u16, value: Option<Vec<u8>>) -> Self {
        Self { column, value, shown: None, expiry: Some(0) }
    }
}

impl Write {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        out.extend_from_slice(&[FORMAT, if self.delete { DELETED } else { 0 }]);
        for row in &self.rows {
            put_bytes(&mut out, &row.clustering);
            let expiry = row.live_expiry.filter(|_| row.live);
            let expires = if expiry.is_some() { EXPIRES } else { 0 };
            out.push(if row.delete { DELETED } else { 0 } | if row.live { LIVE } else { 0 } | expires);
            put_some(&mut out, expiry.map(u64::to_be_bytes).as_ref());
            crate::encoding::put_count(&mut out, row.cells.len());
            for cell in &row.cells {
                let shown = cell.shown.map(i64::to_be_bytes);
                put_cell(&mut out, cell.column, None, (shown.as_ref(), cell.expiry), cell.value.as_deref());
            }
        }
        out
    }
}

/// A cell's client-supplied write time and its expiry. A tombstone has no expiry.
type Times<'a> = (Option<&'a [u8; 8]>, Option<u64>);

fn put_cell(
    out: &mut Vec<u8>,
    column: u16,
    version: Option<&Version>,
    (shown, expiry): Times<'_>,
    value: Option<&[u8]>,
) {
    let expiry = expiry.filter(|_| value.is_some());
    out.extend_from_slice(&column.to_be_bytes());
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    out.push(flag(value.is_some(), VALUE) | flag(shown.is_some(), SHOWN) | flag(expiry.is_some(), EXPIRES));
    put_some(out, version);
    put_some(out, shown);
    put_some(out, expiry.map(u64::to_be_bytes).as_ref());
    if let Some(value) = value {
        put_bytes(out, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const ALL: Slice<'static> = Slice::Prefix(std::borrow::Cow::Borrowed(&[]));

    fn version(at: u8) -> Version {
        let mut version = [0; 20];
        version[13] = at;
        version
    }

    fn a_write() -> impl Strategy<Value = Write> {
        let cells = prop::collection::btree_map(0u16..3, prop::option::of(prop::collection::vec(0u8..3, 0..2)), 0..3);
        let row = (0u8..3, prop::bool::weighted(0.2), any::<bool>(), cells);
        let expiry = prop::option::weighted(0.3, 0u64..8);
        (prop::bool::weighted(0.15), prop::collection::vec(row, 0..3), expiry).prop_map(|(delete, rows, expiry)| {
            let rows: BTreeMap<_, _> = rows.into_iter().map(|row| (row.0, row)).collect();
            let row = move |(ck, delete, live, cells): (u8, bool, bool, BTreeMap<u16, Option<Vec<u8>>>)| RowWrite {
                clustering: vec![ck],
                delete,
                live,
                live_expiry: expiry,
                cells: cells
                    .into_iter()
                    .map(|(column, value)| CellWrite { column, value, shown: None, expiry })
                    .collect(),
            };
            Write { delete, rows: rows.into_values().map(row).collect() }
        })
    }

    fn merge_all(writes: &[(u8, Vec<u8>)]) -> Option<Vec<u8>> {
        writes.iter().fold(None, |rows, (at, write)| merge(rows.as_deref(), write, &version(*at)).unwrap())
    }

    /// Reference model of a read: each cell has its newest write, unless a newer deletion covers it.
    fn naive(writes: &[(u8, Write)], now: u64) -> BTreeMap<u8, BTreeMap<u16, Vec<u8>>> {
        let mut seen = BTreeMap::new();
        for ck in 0..3u8 {
            let rows: Vec<_> = writes.iter().flat_map(|(at, w)| w.rows.iter().map(move |row| (*at, row))).collect();
            let mine: Vec<_> = rows.iter().filter(|(_, row)| row.clustering == [ck]).collect();
            let partition = writes.iter().filter(|(_, w)| w.delete).map(|(at, _)| *at).max();
            let floor = mine.iter().filter(|(_, row)| row.delete).map(|(at, _)| *at).max().max(partition);
            let inserted = mine.iter().filter(|(at, row)| row.live && Some(*at) >= floor).max_by_key(|(at, _)| *at);
            let live = inserted.is_some_and(|(_, row)| row.live_expiry.is_none_or(|expiry| expiry > now));
            let mut cells = BTreeMap::new();
            for column in 0..3u16 {
                let of = |row: &RowWrite| row.cells.iter().find(|cell| cell.column == column).cloned();
                let newest = mine.iter().filter_map(|(at, row)| of(row).map(|cell| (*at, cell))).max_by_key(|c| c.0);
                if let Some((at, CellWrite { value: Some(value), expiry, .. })) = newest
                    && Some(at) >= floor
                    && expiry.is_none_or(|expiry| expiry > now)
                {
                    cells.insert(column, value);
                }
            }
            if live || !cells.is_empty() {
                seen.insert(ck, cells);
            }
        }
        seen
    }

    proptest! {
        #[test]
        fn merge_is_commutative_and_idempotent(
            writes in prop::collection::vec(a_write(), 1..6),
            order in Just((0..12usize).collect::<Vec<_>>()).prop_shuffle(),
            now in 0u64..8,
        ) {
            let numbered: Vec<_> = writes.iter().enumerate().map(|(at, w)| (at as u8 + 1, w.encode())).collect();
            let straight = merge_all(&numbered);
            let twice: Vec<_> = numbered.iter().chain(&numbered).cloned().collect();
            prop_assert_eq!(&merge_all(&twice), &straight);
            let shuffled: Vec<_> = order.iter().filter_map(|at| twice.get(*at)).cloned().collect();
            let complete = numbered.iter().all(|write| shuffled.contains(write));
            prop_assert!(!complete || merge_all(&shuffled) == straight);

            let numbered: Vec<_> = writes.iter().enumerate().map(|(at, w)| (at as u8 + 1, w.clone())).collect();
            let partition = Partition::open(straight.as_deref(), now).unwrap();
            let seen: BTreeMap<_, _> = partition.cursor().rows(&ALL).map(|row| {
                let cells = (0..3).filter_map(|column| row.value(column).map(|value| (column, value.to_vec())));
                (row.clustering[0], cells.collect::<BTreeMap<_, _>>())
            }).collect();
            let mut cursor = partition.cursor();
            for clustering in order.iter().map(|place| *place as u8 % 4) {
                let there = cursor.rows(&Slice::Prefix(vec![clustering].into())).count();
                prop_assert_eq!(there, usize::from(seen.contains_key(&clustering)));
            }
            prop_assert_eq!(seen, naive(&numbered, now));
        }

        #[test]
        fn arbitrary_bytes_never_panic(rows: Vec<u8>, write: Vec<u8>, at: u8) {
            let with_head = |bytes: &[u8]| [&[FORMAT, 0][..], bytes].concat();
            let _ = merge(Some(&rows), &write, &version(at));
            let _ = merge(Some(&with_head(&rows)), &with_head(&write), &version(at));
            if let Some(partition) = Partition::open(Some(&with_head(&rows)), 0) {
                partition.cursor().rows(&ALL).for_each(drop);
            }
        }
    }

    fn row(ck: u8, live: bool, delete: bool, cells: &[(u16, Option<&[u8]>)]) -> RowWrite {
        let cell = |(column, value): &(u16, Option<&[u8]>)| CellWrite {
            column: *column,
            value: value.map(<[u8]>::to_vec),
            shown: None,
            expiry: None,
        };
        let cells = cells.iter().map(cell).collect();
        RowWrite { clustering: vec![ck], delete, live, live_expiry: None, cells }
    }

    #[test]
    fn an_assignment_beats_the_deletion_of_its_own_transaction() {
        let write = Write { delete: true, rows: vec![row(1, true, true, &[(7, Some(b"v"))])] };
        let rows = merge(None, &write.encode(), &version(5)).unwrap();
        let found: Vec<_> =
            Partition::open(rows.as_deref(), 0).unwrap().cursor().rows(&ALL).map(|row| row.value(7)).collect();
        assert_eq!(found, [Some(&b"v"[..])]);
    }

    #[test]
    fn a_row_whose_only_value_is_cleared_is_gone_unless_it_was_inserted() {
        for (live, left) in [(false, 0), (true, 1)] {
            let write = Write { delete: false, rows: vec![row(1, live, false, &[(7, Some(b"v"))])] };
            let rows = merge(None, &write.encode(), &version(1)).unwrap();
            let write = Write { delete: false, rows: vec![row(1, false, false, &[(7, None)])] };
            let rows = merge(rows.as_deref(), &write.encode(), &version(2)).unwrap();
            assert_eq!(Partition::open(rows.as_deref(), 0).unwrap().cursor().rows(&ALL).count(), left);
        }
    }

    #[test]
    fn write_time_is_execute_at_unless_the_client_supplied_one() {
        let cells = vec![
            CellWrite { column: 1, value: Some(vec![1]), shown: None, expiry: None },
            CellWrite { column: 2, value: Some(vec![2]), shown: Some(-7), expiry: None },
        ];
        let write = Write { delete: false, rows: vec![RowWrite { clustering: vec![1], cells, ..RowWrite::default() }] };
        let rows = merge(None, &write.encode(), &version(9)).unwrap();
        let row = Partition::open(rows.as_deref(), 0).unwrap().cursor().rows(&ALL).next().unwrap();
        assert_eq!(row.write_time(1), Some(9u64.to_be_bytes()));
        assert_eq!(row.write_time(2), Some((-7i64).to_be_bytes()));
        assert_eq!(row.write_time(3), None);
    }

    #[test]
    fn values_and_rows_disappear_at_their_expiry() {
        let cell = |column, expiry| CellWrite { column, value: Some(vec![1]), shown: None, expiry };
        let cells = vec![cell(1, Some(10)), cell(2, Some(20))];
        let row = RowWrite { clustering: vec![1], live: true, live_expiry: Some(30), cells, ..RowWrite::default() };
        let rows = merge(None, &Write { delete: false, rows: vec![row] }.encode(), &version(1)).unwrap();
        let at = |now| {
            let row = Partition::open(rows.as_deref(), now).unwrap().cursor().rows(&ALL).next()?;
            Some((row.value(1).is_some(), row.value(2).is_some(), row.time_to_live(2), row.write_time(1).is_some()))
        };
        assert_eq!(at(9), Some((true, true, Some(11), true)));
        assert_eq!(at(10), Some((false, true, Some(10), false)));
        assert_eq!(at(20), Some((false, false, None, false)));
        assert_eq!(at(29), Some((false, false, None, false)));
        assert_eq!(at(30), None);
    }

    #[test]
    fn empty_write_to_an_absent_partition_stores_nothing() {
        assert_eq!(merge(None, &Write::default().encode(), &version(1)), Some(None));
    }
}
