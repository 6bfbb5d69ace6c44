//! What the writes of a version 2 plan compete with: stored cells and retained tombstones.

use super::candidate::{Candidate, Time};
use crate::plan::{Plan, ROW_TIMES, ReadMode, fetched_of};
use crate::row::Cell;
use crate::semantics::slots::Slots;
use std::collections::BTreeMap;

/// The index of a key, and a clustering key.
pub(super) type RowId<'p> = (usize, &'p [u8]);

/// The data of a plan's [`ReadMode::Stored`] and [`ReadMode::Retained`] reads.
#[derive(Default)]
pub(super) struct Stored<'p> {
    /// By row and column index.
    cells: BTreeMap<(RowId<'p>, usize), &'p [u8]>,
    /// For each key that has the most retained tombstones allowed, the newest of their timestamps.
    pub(super) full: BTreeMap<usize, i64>,
}

impl<'p> Stored<'p> {
    pub(super) fn of(plan: &Plan<'_>, slots: &Slots<'p>) -> Self {
        let mut stored = Self::default();
        for (index, read) in plan.steps.reads.iter().enumerate() {
            let is_for_writes = matches!(read.mode, ReadMode::Stored | ReadMode::Retained);
            let Some(row) = slots.rows(index).next().filter(|_| is_for_writes) else { continue };
            for (column, data) in read.columns.iter().zip(row.values()) {
                let Some(data) = data else { continue };
                if read.mode == ReadMode::Stored {
                    // Two derived keys may turn out to be one, and a read of all cells includes the column's own.
                    let cells = stored.cells.entry(((read.key, row.clustering()), fetched_of(column).1)).or_default();
                    *cells = data.max(*cells);
                } else if let Ok(newest) = data.try_into() {
                    stored.full.insert(read.key, i64::from_be_bytes(newest));
                }
            }
        }
        stored
    }

    /// The fetched cells of a column: its own first, then its elements in order.
    pub(super) fn cells(&self, row: RowId<'p>, column: usize) -> impl Iterator<Item = Cell<'p>> + use<'p> {
        Cell::fetched(self.cells.get(&(row, column)).copied().unwrap_or_default())
    }

    fn row_times(&self, row: RowId<'p>) -> impl Iterator<Item = Cell<'p>> {
        self.cells(row, fetched_of(ROW_TIMES.into()).1)
    }

    /// The newest timestamp of the retained tombstones that cover a row.
    pub(super) fn deleted(&self, row: RowId<'p>) -> Option<Time> {
        self.row_times(row).find(|cell| cell.value.is_none()).map(|cell| cell.write_time().into())
    }

    pub(super) fn liveness(&self, row: RowId<'p>) -> Option<Candidate> {
        self.row_times(row).find(|cell| cell.value.is_some()).map(|cell| Candidate::stored(&cell, cell.value))
    }
}
