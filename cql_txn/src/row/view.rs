//! A stored row as a reader sees it at a given time. Nothing here depends on what has been purged.

use super::deletions::{Deletions, Retained};
use super::{Cell, Header, StoredRow};

/// A row without its deleted and expired cells.
///
/// It decodes only the cells that its caller needs, so the caller must confirm what it has found with [`Self::end`].
#[derive(Debug)]
pub(crate) struct Row<'a> {
    pub(crate) clustering: &'a [u8],
    pub(super) stored: StoredRow<'a>,
    /// The partition and range tombstones that cover the row.
    outer: Deletions<'a>,
    /// Seconds since 1970.
    now: u64,
    /// Whether a method has met a cell that cannot be decoded.
    is_damaged: std::cell::Cell<bool>,
}

impl<'a> Row<'a> {
    /// Opens a row's entry as of `now` (seconds since 1970). Returns `None` if it cannot be decoded.
    pub(crate) fn open(header: &Header<'a>, clustering: &'a [u8], value: &'a [u8], now: u64) -> Option<Self> {
        Self::new(header, clustering, StoredRow::open(value)?, now)
    }

    /// Like [`Self::open`], for a row that may have no entry.
    pub(crate) fn of_entry(
        header: &Header<'a>,
        clustering: &'a [u8],
        value: Option<&'a [u8]>,
        now: u64,
    ) -> Option<Self> {
        Self::new(header, clustering, value.map_or(Some(StoredRow::default()), StoredRow::open)?, now)
    }

    fn new(header: &Header<'a>, clustering: &'a [u8], stored: StoredRow<'a>, now: u64) -> Option<Self> {
        Some(Self { clustering, stored, outer: header.covering(clustering)?, now, is_damaged: false.into() })
    }

    /// Returns `value` unless a cell that was needed so far cannot be decoded.
    pub(crate) fn end<T>(&self, value: T) -> Option<T> {
        (!self.is_damaged.get()).then_some(value)
    }

    fn decoded_cells(&self) -> impl Iterator<Item = Cell<'a>> {
        let mut cells = self.stored.cells;
        std::iter::from_fn(move || {
            cells.next().or_else(|| {
                if cells.end(()).is_none() {
                    self.is_damaged.set(true);
                }
                None
            })
        })
    }

    fn is_covered(&self, cell: &Cell<'_>) -> bool {
        self.outer.covers(cell) || self.stored.deletions.covers(cell)
    }

    /// Whether `cell` is a value or a retained tombstone, and neither expired nor deleted.
    pub(super) fn is_visible(&self, cell: &Cell<'_>) -> bool {
        !cell.is_plain_tombstone() && cell.expiry.is_none_or(|expiry| expiry > self.now) && !self.is_covered(cell)
    }

    /// Whether the row was inserted or has any value, ignoring the `dropped` columns (sorted ids).
    pub(crate) fn exists_without(&self, dropped: &[u16]) -> bool {
        self.liveness().is_some() || self.decoded_cells().any(|cell| self.keeps_alive(&cell, dropped))
    }

    /// The lowest timestamp with which a DELETE ends the row, ignoring the `dropped` columns (sorted ids).
    pub(crate) fn write_time_without(&self, dropped: &[u16]) -> Option<i64> {
        let values = self.decoded_cells().filter(|cell| self.keeps_alive(cell, dropped));
        values.chain(self.liveness()).map(|cell| cell.write_time()).max()
    }

    fn keeps_alive(&self, cell: &Cell<'_>, dropped: &[u16]) -> bool {
        cell.value.is_some() && self.is_visible(cell) && dropped.binary_search(&cell.column).is_err()
    }

    /// Whether the row has a liveness marker, or a value or retained tombstone in any column.
    pub(crate) fn is_occupied(&self) -> bool {
        self.stored.live.into_iter().chain(self.decoded_cells()).any(|cell| self.is_visible(&cell))
    }

    /// The retained row, range and partition tombstones that cover the row and have not ended.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = Retained> {
        self.outer.retained().chain(self.stored.deletions.retained()).filter(|of| of.retention.until > self.now)
    }

    /// A tombstone with the newest timestamp of [`Self::tombstones`].
    pub(crate) fn tombstone(&self) -> Option<Cell<'a>> {
        self.tombstones().map(|of| of.retention.timestamp).max().map(Cell::of_time)
    }

    /// The values and retained tombstones of all columns, and the clustering values as written.
    pub(super) fn all_cells(&self) -> impl Iterator<Item = Cell<'a>> {
        self.decoded_cells().filter(|cell| self.is_visible(cell) || cell.is_key_as_written() && !self.is_covered(cell))
    }

    /// The liveness marker of an INSERT.
    pub(crate) fn liveness(&self) -> Option<Cell<'a>> {
        self.stored.live.filter(|live| self.is_visible(live))
    }

    /// The value that [`super::CellWrite::key_as_written`] stored for a clustering column.
    pub(crate) fn key_as_written(&self, column: u16) -> Option<&'a [u8]> {
        self.stored_cells(column).find(|cell| !self.is_covered(cell))?.value
    }

    fn stored_cells(&self, column: u16) -> impl Iterator<Item = Cell<'a>> {
        self.decoded_cells().skip_while(move |cell| cell.column < column).take_while(move |cell| cell.column == column)
    }

    /// The values and retained tombstones of the column with this id: its own cell first, then its elements in order.
    pub(crate) fn cells(&self, column: u16) -> impl Iterator<Item = Cell<'a>> {
        self.stored_cells(column).filter(|cell| self.is_visible(cell))
    }

    /// Calls `visit` with the position and the value of each of the `columns` that has one. They are sorted ids of columns
    /// without elements.
    #[inline]
    pub(crate) fn visit_values(&self, columns: &[u16], mut visit: impl FnMut(usize, &'a [u8])) {
        let mut position = 0;
        let mut cells = self.decoded_cells();
        while position < columns.len()
            && let Some(cell) = cells.next()
        {
            while columns.get(position).is_some_and(|column| *column < cell.column) {
                position += 1;
            }
            if columns.get(position) == Some(&cell.column)
                && let Some(value) = cell.value.filter(|_| self.is_visible(&cell))
            {
                visit(position, value);
                position += 1;
            }
        }
    }

    /// The cells of the column that have a value.
    pub(crate) fn values(&self, column: u16) -> impl Iterator<Item = Cell<'a>> {
        self.cells(column).filter(|cell| cell.value.is_some())
    }
}
