//! Chooses stamps for the cells whose own the source does not show: before Cassandra 5, those of non-frozen values.
//!
//! Such a copy must lose to every write and deletion of the application, and win over an earlier copy. Its timestamp is
//! therefore the time of its read, moved below zero.

use super::compare::{cells_of, have_same_value};
use super::layout::Layout;
use super::record::{Cell, Record, Stamp};
use cql_txn::Type;
use std::collections::BTreeMap;

/// In microseconds. The timestamps stay negative until the year 2255, and a double holds them exactly.
const COPY_OFFSET: i64 = 1 << 53;

/// The cells that a copy writes for one record.
#[derive(Default)]
pub(super) struct Dated<'t> {
    pub(super) cells: Vec<Cell>,
    /// The target's list elements from earlier copies, which these replace.
    pub(super) outdated: Vec<&'t Cell>,
}

/// Whether the copy of `record` depends on the target's row.
pub(crate) fn has_untimed_list(layout: &Layout, record: &Record) -> bool {
    record.cells.iter().any(|cell| cell.stamp.is_none() && matches!(layout.columns[cell.column].ty, Type::List(_)))
}

/// The expiry on which all other cells of the row agree, or else the default TTL from `now`, in microseconds.
pub(super) fn assumed_expiry(layout: &Layout, source: Option<&Record>, now: i64) -> Option<i64> {
    let mut expiries = source.iter().flat_map(|row| &row.cells).filter_map(|cell| Some(cell.stamp?.expiry));
    if let Some(first) = expiries.next()
        && expiries.all(|expiry| expiry == first)
    {
        return first;
    }
    let ttl = i64::from(layout.default_ttl);
    (ttl > 0).then_some(now / 1_000_000 + ttl)
}

/// `source` was read at `now`, in microseconds. `target` has all its stamps.
pub(super) fn date<'t>(layout: &Layout, source: &Record, target: Option<&'t Record>, now: i64) -> Dated<'t> {
    let stamp = Stamp { timestamp: now - COPY_OFFSET, expiry: assumed_expiry(layout, Some(source), now) };
    let mut dated = Dated::default();
    for column in source.cells.chunk_by(|one, next| one.column == next.column) {
        let position = column[0].column;
        if column[0].stamp.is_none() && matches!(layout.columns[position].ty, Type::List(_)) {
            let mut known = cells_of(target);
            known.retain(|cell| cell.column == position);
            dated.add_list(layout, column, known, stamp, now);
        } else {
            dated.add(column, stamp);
        }
    }
    dated
}

impl<'t> Dated<'t> {
    fn add(&mut self, cells: &[Cell], stamp: Stamp) {
        self.cells.extend(cells.iter().map(|cell| Cell { stamp: cell.stamp.or(Some(stamp)), ..cell.clone() }));
    }

    /// The elements that the application has written to the target have their true stamps, so they stay if they can.
    fn add_list(&mut self, layout: &Layout, source: &[Cell], target: Vec<&'t Cell>, stamp: Stamp, now: i64) {
        let are_equal = |ones: &[Cell], others: &[&Cell]| {
            ones.len() == others.len()
                && ones.iter().zip(others).all(|(one, other)| have_same_value(layout, one, other))
        };
        let is_equal = are_equal(source, &target);
        let (copied, written): (Vec<&Cell>, Vec<&Cell>) =
            target.into_iter().partition(|cell| cell.stamp.is_some_and(|known| known.timestamp < 0));
        if is_equal && copied.iter().all(|cell| cell.stamp.is_some_and(|known| known.expiry == stamp.expiry)) {
            return;
        }
        self.outdated.extend(copied);
        let (head, tail) = source.split_at(source.len().saturating_sub(written.len()));
        if are_equal(tail, &written) {
            return self.add(head, stamp);
        }
        // The application's elements must move, and only a removal with a timestamp of the present reaches them.
        let stamps = BTreeMap::from_iter(written.iter().filter_map(|cell| Some((&cell.value, cell.stamp?))));
        for cell in source {
            let known = stamps.get(&cell.value).copied();
            self.add(std::slice::from_ref(cell), Stamp { timestamp: now, ..known.unwrap_or(stamp) });
        }
    }
}
