//! Merges a write into a stored partition. [`super`] describes both formats.

use super::{
    Cell, DELETED, EXPIRES, FORMAT, LIVE, Live, Partition, Row, SHOWN, VALUE, Version, next_row, put_cell, take_expiry,
};
use crate::encoding::{Reader, put_bytes, put_some};
use std::cmp::Ordering;

/// A row of an encoded write.
#[derive(Clone, Copy)]
struct NewRow<'a> {
    clustering: &'a [u8],
    flags: u8,
    live_expiry: Option<u64>,
    count: usize,
    cells: &'a [u8],
}

fn next_new_row<'a>(rest: &mut Reader<'a>) -> Option<NewRow<'a>> {
    let (clustering, flags) = (rest.bytes()?, rest.u8()?);
    let live_expiry = take_expiry(rest, flags)?;
    let count = rest.count_of(3)?;
    let cells = rest.0;
    for _ in 0..count {
        next_new_cell(rest, &[0; protocol::TIMESTAMP_BYTES])?;
    }
    Some(NewRow { clustering, flags, live_expiry, count, cells: &cells[..cells.len() - rest.0.len()] })
}

fn next_new_cell<'a>(rest: &mut Reader<'a>, version: &'a Version) -> Option<Cell<'a>> {
    let (column, flags) = (rest.u16()?, rest.u8()?);
    let shown = if flags & SHOWN == 0 { None } else { Some(rest.array()?) };
    let expiry = take_expiry(rest, flags)?;
    let value = if flags & VALUE == 0 { None } else { Some(rest.bytes()?) };
    Some(Cell { column, version, shown, expiry, value })
}

impl<'a> NewRow<'a> {
    fn cells(self, at: &'a Version) -> impl Iterator<Item = Cell<'a>> {
        let mut rest = Reader(self.cells);
        (0..self.count).map_while(move |_| next_new_cell(&mut rest, at))
    }
}

/// Applies `write`, executed at `at`, to the partition `rows`. The inner `None` means that nothing remains stored; the
/// outer `None` means that an input cannot be decoded.
///
/// The merge is idempotent and does not depend on the order in which writes arrive.
pub(crate) fn merge(rows: Option<&[u8]>, write: &[u8], at: &Version) -> Option<Option<Vec<u8>>> {
    let old = Partition::open(rows, 0)?;
    let mut new_rows = Reader(write);
    if new_rows.u8()? != FORMAT {
        return None;
    }
    let deletes = new_rows.u8()? & DELETED != 0;
    let deleted = old.deleted.max(deletes.then_some(at));
    let mut out = Vec::with_capacity(rows.map_or(0, <[u8]>::len) + write.len() + 96);
    out.extend_from_slice(&[FORMAT, if deleted.is_some() { DELETED } else { 0 }]);
    put_some(&mut out, deleted);
    let head = out.len();
    let merging = Merging { at, floor: deleted, is_floor_new: deleted != old.deleted };
    merging.rows(old.rows, new_rows, &mut out)?;
    Some((out.len() > head || deleted.is_some()).then_some(out))
}

struct Merging<'a> {
    at: &'a Version,
    /// The version of the latest partition deletion.
    floor: Option<&'a Version>,
    /// Whether this write raised `floor`, so that stored rows must be checked against it.
    is_floor_new: bool,
}

impl Merging<'_> {
    fn rows(&self, old: &[u8], mut new: Reader<'_>, out: &mut Vec<u8>) -> Option<()> {
        let mut old = Reader(old);
        let mut stored = if old.is_empty() { None } else { Some(next_row(&mut old)?) };
        let mut written = if new.is_empty() { None } else { Some(next_new_row(&mut new)?) };
        loop {
            let order = match (&stored, &written) {
                (None, None) => return Some(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((row, _)), Some(new)) => row.clustering.cmp(new.clustering),
            };
            match stored {
                Some((_, bytes)) if order == Ordering::Less && !self.is_floor_new => out.extend_from_slice(bytes),
                _ => {
                    let row = stored.filter(|_| order != Ordering::Greater).map(|(row, _)| row);
                    self.row(row, written.filter(|_| order != Ordering::Less), out);
                }
            }
            if order != Ordering::Greater {
                stored = if old.is_empty() { None } else { Some(next_row(&mut old)?) };
            }
            if order != Ordering::Less {
                written = if new.is_empty() { None } else { Some(next_new_row(&mut new)?) };
            }
        }
    }

    fn row(&self, old: Option<Row<'_>>, new: Option<NewRow<'_>>, out: &mut Vec<u8>) {
        let has = |flag| new.is_some_and(|row| row.flags & flag != 0).then_some(self.at);
        let deleted = old.and_then(|row| row.deleted).max(has(DELETED)).filter(|at| Some(*at) > self.floor);
        let floor = deleted.max(self.floor);
        let new_live = has(LIVE).map(|version| Live { version, expiry: new.and_then(|row| row.live_expiry) });
        let live = old.and_then(|row| row.live).max(new_live).filter(|live| Some(live.version) >= floor);
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        put_bytes(out, old.map(|row| row.clustering).or(new.map(|row| row.clustering)).unwrap_or_default());
        let expiry = live.and_then(|live| live.expiry);
        let expires = if expiry.is_some() { EXPIRES } else { 0 };
        out.push(if live.is_some() { LIVE } else { 0 } | if deleted.is_some() { DELETED } else { 0 } | expires);
        put_some(out, live.map(|live| live.version));
        put_some(out, expiry.map(u64::to_be_bytes).as_ref());
        put_some(out, deleted);
        let cells_start = out.len();
        self.cells(old, new, floor, out);
        if live.is_none() && deleted.is_none() && out.len() == cells_start {
            out.truncate(start);
            return;
        }
        let length = u32::try_from(out.len() - start - 4).expect("a row is bounded far below 4 GiB");
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }

    fn cells(&self, old: Option<Row<'_>>, new: Option<NewRow<'_>>, floor: Option<&Version>, out: &mut Vec<u8>) {
        let mut old = old.into_iter().flat_map(Row::cells).peekable();
        let mut new = new.into_iter().flat_map(|row| row.cells(self.at)).peekable();
        loop {
            let order = match (old.peek(), new.peek()) {
                (None, None) => return,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(old), Some(new)) => old.column.cmp(&new.column),
            };
            let stored = if order == Ordering::Greater { None } else { old.next() };
            let written = if order == Ordering::Less { None } else { new.next() };
            let winner = match (stored, written) {
                (Some(old), Some(new)) if new.rank() > old.rank() => Some(new),
                (old, new) => old.or(new),
            };
            if let Some(cell) = winner {
                cell.put_unless_covered(floor, out);
            }
        }
    }
}

impl Cell<'_> {
    /// Orders cells by version. At equal versions a value beats a tombstone.
    fn rank(&self) -> (&Version, bool) {
        (self.version, self.value.is_some())
    }

    fn put_unless_covered(self, floor: Option<&Version>, out: &mut Vec<u8>) {
        let is_above = match self.value {
            Some(_) => Some(self.version) >= floor,
            None => Some(self.version) > floor,
        };
        if !is_above {
            return;
        }
        put_cell(out, self.column, Some(self.version), (self.shown, self.expiry), self.value);
    }
}
