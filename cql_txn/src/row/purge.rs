//! Removes what no reader can see any more: tombstones, and deleted and expired cells.

use super::deletions::{Deletions, Record, Retained};
use super::{Cell, Header, MICROS_PER_SECOND, StoredRow, Undecodable, clustering_of, hlc_of};
use protocol::{Bytes, HEADER};
use smallvec::SmallVec;

/// Whether a row has nothing that a reader could see at any time.
pub(crate) fn is_void(header: &Header<'_>, name: &[u8], value: &[u8]) -> bool {
    let check = || {
        let (mut row, outer) = (StoredRow::open(value)?, header.covering(clustering_of(name)?)?);
        let is_hidden = |cell: Cell<'_>| cell.is_plain_tombstone() || outer.covers(&cell);
        let is_void = row.deletions.records.is_empty() && row.live.is_none_or(is_hidden) && row.cells.all(is_hidden);
        row.cells.end(is_void)
    };
    check().unwrap_or(false)
}

/// What remains of an entry at `horizon`, if anything.
pub(crate) fn purge(
    header: &Header<'_>,
    name: &[u8],
    value: &Bytes,
    horizon: u64,
) -> Result<Option<Bytes>, Undecodable> {
    match clustering_of(name) {
        Some(clustering) => purge_row(value, header.covering(clustering).ok_or(Undecodable)?, horizon),
        None if name == HEADER => Header::open(Some(value)).and_then(|header| header.purge(horizon)).ok_or(Undecodable),
        None => Err(Undecodable),
    }
}

/// The lowest horizon at which `cell` can be dropped. Older versions of it must have been merged by then.
fn end_of(cell: &Cell<'_>, deletions: [Deletions<'_>; 2]) -> Option<u64> {
    let merged = hlc_of(cell.version).saturating_add(1);
    if cell.is_plain_tombstone() || deletions.iter().any(|of| of.covers(cell)) {
        return Some(merged);
    }
    let expiry = cell.expiry.filter(|_| !cell.is_key_as_written())?;
    Some(expiry.saturating_mul(MICROS_PER_SECOND).max(merged))
}

fn purge_row(value: &Bytes, outer: Deletions<'_>, horizon: u64) -> Result<Option<Bytes>, Undecodable> {
    let row = StoredRow::open(value).ok_or(Undecodable)?;
    let is_kept = |cell: &Cell<'_>| end_of(cell, [row.deletions, outer]).is_none_or(|end| end > horizon);
    let records: Vec<Record> = row.deletions.retained().filter(|of| of.end() > horizon).map(Retained::encode).collect();
    let deletions = Deletions { plain: row.deletions.plain.filter(|at| hlc_of(at) >= horizon), records: &records };
    // The rest of the row may be merged later.
    retain(value, row, deletions, is_kept, |key_as_written| hlc_of(key_as_written.version) >= horizon)
}

/// A row without the cells that were written below `floor`, if anything remains. Its deletions stay true.
pub(crate) fn written_from(value: &Bytes, floor: u64) -> Result<Option<Bytes>, Undecodable> {
    let row = StoredRow::open(value).ok_or(Undecodable)?;
    retain(value, row, row.deletions, |cell| hlc_of(cell.version) >= floor, |_| true)
}

/// Only the values of a purged row that were written below `before`, if it has any.
pub(crate) fn values_before(value: &Bytes, before: u64) -> Result<Option<Bytes>, Undecodable> {
    let row = StoredRow::open(value).ok_or(Undecodable)?;
    // Whether a clustering value as written has outlasted its row depends on when the replica has purged.
    let is_old = |cell: &Cell<'_>| cell.value.is_some() && !cell.is_key_as_written() && hlc_of(cell.version) < before;
    retain(value, row, Deletions::default(), is_old, |_| false)
}

/// `row`, which is stored as `value`, with only `deletions` and the cells for which `is_kept` holds; `None` if nothing
/// remains. A clustering value as written goes with the rest of its row, unless it `stays_alone`.
pub(super) fn retain(
    value: &Bytes,
    row: StoredRow<'_>,
    deletions: Deletions<'_>,
    is_kept: impl Fn(&Cell<'_>) -> bool,
    stays_alone: impl Fn(&Cell<'_>) -> bool,
) -> Result<Option<Bytes>, Undecodable> {
    let mut cells = row.cells;
    let mut is_unchanged = deletions == row.deletions;
    let mut remains = !deletions.is_empty();
    for cell in row.live.into_iter().chain(&mut cells) {
        let is_kept = is_kept(&cell);
        is_unchanged &= is_kept;
        remains |= is_kept && (!cell.is_key_as_written() || stays_alone(&cell));
    }
    cells.end(()).ok_or(Undecodable)?;
    if !remains || is_unchanged {
        return Ok(remains.then(|| value.clone()));
    }
    let mut out = Vec::with_capacity(value.len());
    StoredRow::put_head(deletions, row.live.filter(&is_kept), &mut out);
    for cell in row.cells.filter(&is_kept) {
        cell.put(&mut out);
    }
    Ok(Some(out.into()))
}

/// The lowest horizon at which an entry is worth purging: when all of a row can be dropped, or a quarter of its bytes.
pub(crate) fn purge_due(name: &[u8], value: &[u8]) -> Option<u64> {
    if name == HEADER {
        return Header::open(Some(value))?.purge_due();
    }
    let mut row = StoredRow::open(value)?;
    let own = [row.deletions, Deletions::default()];
    // The horizon and the approximate size of each part that can be dropped.
    let mut parts: SmallVec<(u64, usize), 8> = SmallVec::new();
    parts.extend(row.deletions.plain.map(|at| (hlc_of(at).saturating_add(1), at.len())));
    parts.extend(row.deletions.retained().map(|of| (of.end(), size_of::<Record>())));
    let mut is_permanent = false;
    for cell in row.live.into_iter().chain(&mut row.cells) {
        let size = 32 + cell.path.map_or(0, <[u8]>::len) + cell.value.map_or(0, <[u8]>::len);
        match end_of(&cell, own) {
            Some(end) => parts.push((end, size)),
            None if cell.is_key_as_written() => parts.push((hlc_of(cell.version).saturating_add(1), 0)),
            None => is_permanent = true,
        }
    }
    parts.sort_unstable();
    let mut freed = 0;
    let quarter = parts.iter().find(|(_, size)| {
        freed += size;
        freed * 4 >= value.len()
    });
    let whole = parts.last().map_or(0, |(end, _)| *end);
    row.cells.end(quarter.map(|(end, _)| *end).or((!is_permanent).then_some(whole)))?
}
