//! Takes encoded writes apart by row, and composes two that execute at one time.

use super::image::flatten;
use super::write::{DELETED, LIVE, LIVE_SHOWN, RETAINED};
use super::{Cell, EXPIRES, Retention};
use cql_value::encoding::{Reader, put_bytes, put_count};
use protocol::{Bytes, Timestamp};
use smallvec::SmallVec;

/// The start of a write without range tombstones.
const ROWS_ONLY: [u8; 2] = [2, 0];

/// The changes of an encoded write to one row.
pub(crate) struct WrittenRow<'a> {
    pub(crate) clustering: &'a [u8],
    /// The flags, and the fields that they announce.
    head: &'a [u8],
    cells: SmallVec<Cell<'a>, 2>,
}

impl<'a> WrittenRow<'a> {
    fn take(from: &mut Reader<'a>) -> Option<Self> {
        let clustering = from.bytes()?;
        let start = from.0;
        let flags = from.u8()?;
        from.take(8 * (flags & (EXPIRES | LIVE_SHOWN)).count_ones() as usize)?;
        if flags & RETAINED != 0 {
            Retention::take(from)?;
        }
        let head = &start[..start.len() - from.0.len()];
        let cells = (0..from.count()?).map(|_| Cell::take(from, Some(&[0; _]))).collect::<Option<_>>()?;
        Some(Self { clustering, head, cells })
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.clustering);
        out.extend_from_slice(self.head);
        put_count(out, self.cells.len());
        for cell in &self.cells {
            out.extend_from_slice(&cell.column.to_be_bytes());
            cell.put_body(None, out);
        }
    }

    /// Whether it only assigns whole columns. A deletion or an element takes effect by comparing execution times.
    fn only_assigns(&self) -> bool {
        self.head[0] & (DELETED | RETAINED) == 0 && self.cells.iter().all(|cell| cell.path.is_none())
    }

    /// Whether it only assigns values, so that an existing row goes on existing.
    pub(crate) fn only_sets_values(&self) -> bool {
        self.only_assigns() && self.cells.iter().all(|cell| cell.value.is_some() && !cell.is_key_as_written())
    }

    /// The value that it assigns to the column with this id.
    pub(crate) fn value(&self, column: u16) -> Option<&'a [u8]> {
        self.cells.iter().find(|cell| cell.column == column)?.value
    }

    /// Whether it has a tombstone that takes effect by comparing write times.
    fn retains(&self) -> bool {
        self.head[0] & RETAINED != 0 || self.cells.iter().any(|cell| cell.value.is_none() && cell.expiry.is_some())
    }

    /// Appends the effect of this and then `later`, which may delete the row or change elements.
    fn put_merged(&self, later: &Self, out: &mut Vec<u8>) -> Option<()> {
        if self.retains() || later.retains() {
            return None;
        }
        let writes = [self, later].map(|row| {
            let mut write = ROWS_ONLY.to_vec();
            row.put(&mut write);
            Bytes::from(write)
        });
        // Only retained tombstones would depend on the time.
        out.extend_from_slice(flatten(&writes, Timestamp::NONE)?.strip_prefix(&ROWS_ONLY)?);
        Some(())
    }

    fn then(mut self, later: Self) -> Option<Self> {
        if !self.only_assigns() || !later.only_assigns() {
            return None;
        }
        self.cells.retain(|cell| later.cells.iter().all(|other| other.column != cell.column));
        self.cells.extend(later.cells);
        self.cells.sort_unstable_by_key(|cell| cell.column);
        Some(Self { head: if later.head[0] & LIVE == 0 { self.head } else { later.head }, ..self })
    }
}

/// The rows of a write in order; `None` if it deletes a range or the partition, or cannot be decoded.
pub(crate) fn written_rows(write: &[u8]) -> Option<SmallVec<WrittenRow<'_>, 2>> {
    let [1 | 2, 0, rows @ ..] = write else { return None };
    let mut from = Reader(rows);
    std::iter::from_fn(|| (!from.is_empty()).then(|| WrittenRow::take(&mut from))).collect()
}

/// See [`protocol::Semantics::compose`]. Without `merges_rows`, both may only assign columns in a row that they share.
pub(crate) fn compose(first: &[u8], second: &[u8], merges_rows: bool) -> Option<Vec<u8>> {
    let mut earlier = written_rows(first)?.into_iter().peekable();
    let later = written_rows(second)?;
    let mut out = Vec::with_capacity(first.len() + second.len());
    out.extend_from_slice(&[first[0].max(second[0]), 0]);
    for row in later {
        while let Some(before) = earlier.next_if(|other| other.clustering < row.clustering) {
            before.put(&mut out);
        }
        match earlier.next_if(|other| other.clustering == row.clustering) {
            Some(same) if merges_rows && !(same.only_assigns() && row.only_assigns()) => {
                same.put_merged(&row, &mut out)?
            }
            Some(same) => same.then(row)?.put(&mut out),
            None => row.put(&mut out),
        }
    }
    for row in earlier {
        row.put(&mut out);
    }
    Some(out)
}
