//! The columns of a base row that its views need, and the cells of a view's row that a write changes.

use super::views_and_images::{Base, View};
use crate::row::{CellWrite, Depth, RowWrite, Selection};
use std::collections::BTreeMap;

/// A second that has always passed. A liveness marker with this expiry replaces another without deleting the row.
const EXPIRED: u64 = 1;

impl Base {
    /// What every write needs of a row: enough to find its keys in the views, and all of it for a row image.
    pub(super) fn deciding(&self, is_abridged: bool) -> Selection {
        if is_abridged {
            self.compared_columns(Depth::KEY)
        } else if self.has_images {
            Selection::WHOLE
        } else {
            self.deciding_for_views()
        }
    }

    pub(super) fn deciding_for_views(&self) -> Selection {
        self.compared_columns(Depth::WHOLE)
    }

    /// The deciding columns of all views at this depth, except for those whose outline decides.
    fn compared_columns(&self, depth: Depth) -> Selection {
        let mut selection = Selection::default();
        for view in &self.views {
            for column in view.deciding_columns().filter(|column| view.key.position(*column).is_some()) {
                selection.set(column, depth);
            }
            for filter in view.extension.filters.iter().filter(|filter| filter.needs_cells()) {
                selection.set(filter.id, depth);
            }
        }
        selection
    }

    /// What a build needs to add a row to the views.
    pub(super) fn filling(&self) -> Selection {
        let mut selection = self.deciding_for_views();
        for view in &self.views {
            selection.extend(&self.copied(view, Depth::WHOLE));
        }
        selection
    }

    /// At least the columns that `view` [copies](Self::is_copied), at this depth.
    pub(super) fn copied(&self, view: &View, depth: Depth) -> Selection {
        let mut selection = Selection::all(if view.columns.is_none() { depth } else { Depth::OUTLINE });
        for column in view.columns.iter().flatten() {
            selection.set(*column, depth);
        }
        for column in &self.dropped {
            selection.set(*column, Depth::OUTLINE);
        }
        selection
    }

    /// Whether the cells of this column in `view` are those of the base.
    pub(super) fn is_copied(&self, view: &View, column: u16) -> bool {
        view.key.position(column).is_none()
            && self.dropped.binary_search(&column).is_err()
            && view.columns.as_ref().is_none_or(|columns| columns.contains(&column))
    }
}

/// Builds a write to a row of a view whose key stays. Of two changes to one cell, the later one counts.
pub(super) struct Patch<'p> {
    base: &'p Base,
    view: &'p View,
    /// The row after the write, with outlines of its copied columns.
    new: &'p RowWrite,
    cells: BTreeMap<(u16, Option<Vec<u8>>), CellWrite>,
    /// The expiry of the liveness marker, if that is written.
    marker: Option<Option<u64>>,
}

fn find<'r>(row: &'r RowWrite, cell: &CellWrite) -> Option<&'r CellWrite> {
    let found = row.cells.binary_search_by(|other| (other.column, &other.path).cmp(&(cell.column, &cell.path)));
    found.ok().map(|index| &row.cells[index])
}

impl<'p> Patch<'p> {
    /// Starts with what differs between `old` and `new` outside the copied columns.
    pub(super) fn between(base: &'p Base, view: &'p View, old: &RowWrite, new: &'p RowWrite) -> Self {
        protocol::invariant!(!view.is_unique, "an entry of a unique index is written whole");
        let [before, after] = [old, new].map(|row| if row.live { row.live_expiry } else { Some(EXPIRED) });
        let mut patch = Self { base, view, new, cells: BTreeMap::new(), marker: (before != after).then_some(after) };
        let is_derived = |cell: &&CellWrite| !base.is_copied(view, cell.column);
        patch.remove_lost(old.cells.iter().filter(is_derived));
        for cell in new.cells.iter().filter(is_derived).filter(|cell| find(old, cell) != Some(cell)) {
            patch.put(cell.clone());
        }
        patch
    }

    fn put(&mut self, cell: CellWrite) {
        self.cells.insert((cell.column, cell.path.clone()), cell);
    }

    /// No write to a view has USING TIMESTAMP, so it retains no tombstone.
    fn remove(&mut self, cell: &CellWrite) {
        self.put(CellWrite { column: cell.column, path: cell.path.clone(), ..CellWrite::default() });
    }

    /// Removes those of the `old` cells that the new row lacks.
    pub(super) fn remove_lost<'c>(&mut self, old: impl Iterator<Item = &'c CellWrite>) {
        for cell in old {
            if find(self.new, cell).is_none() {
                self.remove(cell);
            }
        }
    }

    /// Repeats in the view a write of these `cells` to the base.
    pub(super) fn copy(&mut self, cells: impl Iterator<Item = CellWrite>) {
        // A value that outlived the key would keep the row in the view.
        let end = self.new.live_expiry.filter(|_| self.view.needs_value());
        for cell in cells {
            if !self.base.is_copied(self.view, cell.column) {
                continue;
            }
            if cell.value.is_some() {
                self.put(CellWrite { expiry: cell.expiry.into_iter().chain(end).min(), ..cell });
            } else {
                self.remove(&cell);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells.is_empty() && self.marker.is_none()
    }

    pub(super) fn finish(self) -> RowWrite {
        RowWrite {
            clustering: self.new.clustering.clone(),
            live: self.marker.is_some(),
            live_expiry: self.marker.flatten(),
            cells: self.cells.into_values().collect(),
            ..RowWrite::default()
        }
    }
}
