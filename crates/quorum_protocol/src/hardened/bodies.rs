//! Divides a statement's changes to one partition into the bodies of signed writes.

use crate::hardened::coverage::Bounds;
use crate::hardened::envelope::{body, clearing_body, deletion_body};
use crate::hardened::{Refusal, Unit};
use cql_txn::by_timestamp::{CellChange, PartitionChange};
use protocol::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The parts of one signed write to a row.
#[derive(Default)]
struct Parts {
    cleared: Vec<u16>,
    cells: Vec<CellChange<'static>>,
}

fn unsigned(timestamp: i64) -> Result<u64, Refusal> {
    u64::try_from(timestamp).map_err(|_| Refusal::Invalid("a hardened table takes no negative timestamp"))
}

/// The entry name and body of each write, sorted. `has_elements` tells the non-frozen collections and user types.
pub fn bodies(
    client: u32,
    unit: Unit,
    has_elements: impl Fn(u16) -> bool,
    change: PartitionChange,
) -> Result<Vec<(Bytes, Vec<u8>)>, Refusal> {
    let mut writes = Vec::new();
    for range in &change.ranges {
        let bounds = Bounds { start: &range.start, end: range.end.as_deref() };
        if !bounds.is_empty() {
            writes.push((Bytes::default(), deletion_body(client, unsigned(range.timestamp)?, bounds)));
        }
    }
    for (name, mut row) in change.rows {
        if let Some(timestamp) = row.deleted {
            writes.push((name.clone(), body(client, unsigned(timestamp)?, &[])));
        }
        row.cells.sort_by(|a, b| {
            (a.timestamp, a.column, &a.path, b.rank()).cmp(&(b.timestamp, b.column, &b.path, a.rank()))
        });
        row.cells.dedup_by(|a, b| (a.timestamp, a.column, &a.path) == (b.timestamp, b.column, &b.path));
        let timestamps = BTreeSet::from_iter(row.cells.iter().map(|cell| cell.timestamp));
        let mut units: BTreeMap<(u64, Option<u16>), Parts> = BTreeMap::new();
        for cell in row.cells {
            // An assignment to a collection has a tombstone just below its timestamp. In a write of its own, a liar could
            // deliver that alone, and readers would see an empty collection that no client has assigned.
            let is_tombstone = cell.path.is_none() && cell.value.is_none() && has_elements(cell.column);
            let next = cell.timestamp.checked_add(1).filter(|next| *next == 0 || timestamps.contains(next));
            let column = (unit == Unit::Column).then_some(cell.column);
            match next.filter(|_| is_tombstone) {
                Some(next) => units.entry((unsigned(next)?, column)).or_default().cleared.push(cell.column),
                None => units.entry((unsigned(cell.timestamp)?, column)).or_default().cells.push(cell),
            }
        }
        for ((timestamp, _), Parts { cleared, cells }) in units {
            writes.push((name.clone(), clearing_body(client, timestamp, &cleared, &cells)));
        }
    }
    writes.sort_unstable();
    writes.dedup();
    Ok(writes)
}
