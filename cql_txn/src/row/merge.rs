//! Merges two values of one entry. The merge is commutative, associative and idempotent.

use super::{Cell, Header, StoredRow};
use protocol::{Bytes, HEADER};
use std::cmp::Ordering;

/// Larger rows are merged twice, first to learn the size. That saves the memory of a copy.
const COPIED_MAX: usize = 33 << 20;

/// Like [`merge`], for a result that is kept.
pub(crate) fn merge_shared(name: &[u8], one: &[u8], other: &[u8]) -> Option<Bytes> {
    if name == HEADER || one.len() + other.len() <= COPIED_MAX {
        return merge(name, one, other).map(Bytes::from);
    }
    let mut part = Vec::new();
    let mut length = 0;
    merge_in_parts(one, other, &mut part, |part| length += part.drain(..).len())?;
    let (merged, decoded) = Bytes::filled_by(length, |mut rest| {
        merge_in_parts(one, other, &mut part, |part| {
            rest.split_off_mut(..part.len()).expect("both passes give the same bytes").copy_from_slice(part);
            part.clear();
        })
    });
    decoded.map(|()| merged)
}

/// Returns `None` if a value cannot be decoded.
pub(crate) fn merge(name: &[u8], one: &[u8], other: &[u8]) -> Option<Vec<u8>> {
    if name == HEADER {
        return Header::open(Some(one))?.merge(Header::open(Some(other))?);
    }
    let mut out = Vec::with_capacity(one.len() + other.len());
    merge_rows(one, other, &mut out).map(|()| out)
}

/// Appends the merged value of a row's entry to `out`.
pub(crate) fn merge_rows(one: &[u8], other: &[u8], out: &mut Vec<u8>) -> Option<()> {
    merge_in_parts(one, other, out, |_| {})
}

/// Calls `take` after each part that it has appended.
fn merge_in_parts(one: &[u8], other: &[u8], out: &mut Vec<u8>, mut take: impl FnMut(&mut Vec<u8>)) -> Option<()> {
    let (mut one, mut other) = (StoredRow::open(one)?, StoredRow::open(other)?);
    let mut scratch = Vec::new();
    let deletions = one.deletions.union(other.deletions, &mut scratch);
    // A cell under a retained tombstone stays: it must still beat an older version that has a newer write time.
    let is_kept = |cell: &Cell<'_>| !deletions.plain_covers(cell);
    StoredRow::put_head(deletions, newer(one.live, other.live).filter(is_kept), out);
    let (mut left, mut right) = (one.cells.next(), other.cells.next());
    let mut whole = None;
    loop {
        take(out);
        let order = match (&left, &right) {
            (Some(left), Some(right)) => (left.column, left.path).cmp(&(right.column, right.path)),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let first = if order.is_le() { std::mem::replace(&mut left, one.cells.next()) } else { None };
        let second = if order.is_ge() { std::mem::replace(&mut right, other.cells.next()) } else { None };
        let Some(cell) = newer(first, second) else { return one.cells.end(other.cells.end(())?) };
        if cell.path.is_none() {
            whole = Some((cell.column, cell.version));
        }
        if !whole.is_some_and(|whole| cell.is_replaced_by(whole)) && is_kept(&cell) {
            cell.put(out);
        }
    }
}

/// The cell with the higher version. Cells of equal version differ only if clients chose the same timestamp.
fn newer<'a>(one: Option<Cell<'a>>, other: Option<Cell<'a>>) -> Option<Cell<'a>> {
    std::cmp::max_by_key(one, other, |cell| cell.map(|cell| (cell.version, cell.expiry, cell.value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::by_timestamp::{CellChange, Grace, RowChange};

    #[test]
    fn very_large_rows_merge_like_others() {
        let [one, other] = [1, 2].map(|first: u16| {
            let value = || Some(vec![first as u8; COPIED_MAX / 4].into());
            let cell =
                |column| CellChange { column, path: None, timestamp: first.into(), expiry: None, value: value() };
            RowChange { deleted: None, cells: vec![cell(first), cell(first + 1)] }.encode(Grace { now: 0, seconds: 0 })
        });
        assert_eq!(merge_shared(&[1], &one, &other).unwrap(), Bytes::from(merge(&[1], &one, &other).unwrap()));
        assert_eq!(merge_shared(&[1], &one, &other[..other.len() - 1]), None);
    }
}
