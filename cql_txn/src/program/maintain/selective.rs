//! Maintains views without reading or writing whole rows.
//!
//! While a row keeps its key in a view, the view gets only the cells that the base gets. That is right during a build too:
//! the view's row may then be a part of the base's, and the copy adds the rest. A row that gets a new key is written whole,
//! because the copy may have passed it.

use super::Maintenance;
use crate::program::cells::Patch;
use crate::program::fetch::{Fetch, Piece};
use crate::program::view_row::{BaseRow, ViewRow};
use crate::program::views_and_images::{Base, View};
use crate::program::{damaged, decode, unique};
use crate::row::image::{COPIED, CellPosition, RowChange};
use crate::row::{self, CellWrite, Depth, RowWrite, Selection};
use crate::semantics::size::Failure;
use protocol::{Bytes, Key, SOLE_ENTRY};

/// A row of up to this size is derived with its values at once, in case a view needs them all.
const EAGER_BYTES: usize = 1 << 10;

/// A row of a base table that a step writes.
pub(super) struct Written<'w> {
    pub(super) key: &'w Key,
    pub(super) name: Bytes,
    pub(super) change: RowChange,
    /// Whether the columns that decide about its keys were fetched. If not, the run only looks for its footprint.
    is_fetched: bool,
    /// What `before` has of the row.
    selection: Selection,
    before: Option<BaseRow<'w>>,
}

impl Written<'_> {
    /// Its values before the write, at least as outlines.
    pub(super) fn old_values(&self) -> &[CellWrite] {
        match &self.before {
            Some(row) => &row.cells,
            None => &[],
        }
    }

    /// The old values that `view` copies and that the write may leave, as outlines.
    fn kept(&self, base: &Base, view: &View) -> impl Iterator<Item = &CellWrite> {
        self.old_values().iter().filter(move |cell| self.leaves(base, view, cell.column))
    }

    fn leaves(&self, base: &Base, view: &View, column: u16) -> bool {
        !self.change.overwrites(column) && base.is_copied(view, column)
    }

    /// What must be fetched to write its whole row in `view`.
    fn unwritten(&self, base: &Base, view: &View) -> Selection {
        let mut selection = base.copied(view, Depth::WHOLE);
        for column in &self.change.overwritten {
            selection.set(*column, Depth::OUTLINE);
        }
        selection
    }
}

impl<'m> Maintenance<'m> {
    pub(super) fn write_cells(&mut self, base: &'m Base, key: &Key, write: Bytes) -> Result<(), Failure> {
        let entries = self.working_set.entries(key, &write)?;
        let mut rows = Vec::new();
        let mut without_values = Vec::new();
        for (name, is_fetched) in self.affected(base, key, &entries).ok_or_else(damaged)? {
            let change = RowChange::of(&entries, &name).ok_or_else(damaged)?;
            if base.has_images && !self.keep_image(key, &name, &change)? {
                without_values.push(name.clone());
            }
            // Such a guess is repeated once it has the row.
            if base.views.is_empty() || !is_fetched && self.working_set.prefetches_all_rows && self.needs_only_keys {
                continue;
            }
            let mut selection = base.deciding_for_views();
            if change.deletes_by_time {
                selection.extend(&Selection::all(Depth::TIMES));
            }
            let before = BaseRow::of(base, key, self.working_set.cells(key, &name, &selection, is_fetched)?, true)?;
            rows.push(Written { key, name, change, is_fetched, selection, before });
        }
        self.working_set.write(key, write, entries)?;
        for name in &without_values {
            self.working_set.need_outlines(key, name);
        }
        for row in &rows {
            self.follow_row(base, row)?;
        }
        Ok(())
    }

    fn follow_row(&mut self, base: &'m Base, row: &Written<'_>) -> Result<(), Failure> {
        if !base.views.iter().all(View::needs_value) || base.has_lasting_values() {
            self.working_set.need_outlines(row.key, &row.name);
        }
        let Some(unread) = self.unread_columns(base, row)? else { return Ok(()) };
        let before = row.before.as_ref();
        let has_values = !self.needs_only_keys
            && base.views.iter().any(|view| !view.is_unique)
            && (before.is_none() || row.is_fetched && self.working_set.bytes_of(row.key, &row.name) <= EAGER_BYTES);
        let selection = if has_values { Selection::WHOLE } else { row.selection.clone() };
        let after =
            BaseRow::of(base, row.key, self.working_set.cells(row.key, &row.name, &selection, row.is_fetched)?, true)?;
        for view in &base.views {
            // A row that already outlives its value must stay writable, or nothing could mend it.
            let outlives_value = |row: Option<&BaseRow<'_>>| row.is_some_and(|row| row.outlives_value_in(view));
            if view.extension.has_lasting_values
                && row.is_fetched
                && outlives_value(after.as_ref())
                && !outlives_value(before)
            {
                return Err(unique::expires_early(view).into());
            }
            if view.extension.filters.iter().any(|filter| unread.contains(&filter.id)) {
                // The row may not have passed the filter. Removing it all the same removes no other row.
                let old = before.and_then(|row| row.unfiltered_in(view));
                let (_, new) = super::rows_in(view, None, after.as_ref())?;
                self.move_row(base, view, row, [old, new], has_values)?;
                continue;
            }
            match super::rows_in(view, before, after.as_ref())? {
                (old, new) if before.is_some_and(|row| row.may_have_lost_entry(view)) && old == new => {
                    self.replace(view, None, new)?;
                }
                (old, new) if view.is_unique => self.replace(view, old, new)?,
                (Some(old), Some(new)) if self.can_patch(base, view, row, &old, &new) => {
                    self.patch(base, view, row, old, new)?;
                }
                (old, new) => self.move_row(base, view, row, [old, new], has_values)?,
            }
        }
        Ok(())
    }

    /// Frees the claimed unique values whose rows have ended with a dropped column.
    pub(super) fn remove_orphans(&mut self) -> Result<(), Failure> {
        let views_and_images = self.views_and_images;
        let additions = std::mem::take(&mut self.additions);
        for (index, claim) in additions.iter().filter(|(view, _)| view.is_unique && !view.needs_value()) {
            let (table, base) = views_and_images.base_of(index).ok_or_else(damaged)?;
            if !base.may_have_orphans(index) || !self.is_taken(claim)? {
                continue;
            }
            let entry = self.working_set.row(&claim.0, SOLE_ENTRY)?;
            let values = Vec::from_iter(entry.cells.iter().filter_map(|cell| cell.value.as_deref()));
            let (key, name) = base.key.locate(claim.0.routing.group, table, &values).ok_or_else(damaged)?;
            let selection = self.working_set.deciding(table);
            let is_fetched = self.working_set.need_row(&key, &name, &selection, false);
            self.working_set.need_outlines(&key, &name);
            let owner = BaseRow::of(base, &key, self.working_set.cells(&key, &name, &selection, is_fetched)?, true)?;
            if !owner.is_some_and(|row| row.exists()) {
                self.remove(index, (claim.0.clone(), entry))?;
            }
        }
        self.additions = additions;
        Ok(())
    }

    /// Whether the cells that the write leaves alone stay as they are in the view.
    fn can_patch(&self, base: &Base, view: &View, row: &Written<'_>, old: &ViewRow, new: &ViewRow) -> bool {
        if old.0 != new.0 || old.1.clustering != new.1.clustering || row.change.clears {
            return false;
        }
        if !view.needs_value() || old.1.live_expiry == new.1.live_expiry {
            return true;
        }
        // The expiry of the key limits those of the values.
        let first_end = old.1.live_expiry.into_iter().chain(new.1.live_expiry).min();
        !self.working_set.has_stale_outlines(row.key, &row.name)
            && row.kept(base, view).all(|cell| cell.expiry.is_some() && cell.expiry <= first_end)
    }

    fn patch(
        &mut self,
        base: &Base,
        view: &'m View,
        row: &Written<'_>,
        old: ViewRow,
        (key, new): ViewRow,
    ) -> Result<(), Failure> {
        let mut patch = Patch::between(base, view, &old.1, &new);
        if row.change.deletes_by_time {
            if row.kept(base, view).any(|cell| cell.path.is_some())
                || self.working_set.has_stale_outlines(row.key, &row.name)
            {
                self.working_set.need_row(row.key, &row.name, &base.copied(view, Depth::TIMES), false);
            }
            patch.remove_lost(old.1.cells.iter());
        }
        patch.copy(row.change.cells());
        if view.deciding_columns().any(|column| row.change.overwrites(column)) {
            // By the time of the execution, the stored key may differ from the one that is written.
            self.declare_unwritten(base, view, row);
        }
        if patch.is_empty() {
            Ok(())
        } else if view.only_removes {
            self.remove(view, old)
        } else {
            self.add(view, (key, patch.finish()))
        }
    }

    /// Declares the cells that the execution needs if it finds the row under another key than this run has.
    fn declare_unwritten(&mut self, base: &Base, view: &View, row: &Written<'_>) {
        if base.regular.as_ref().is_none_or(|all| all.iter().any(|column| row.leaves(base, view, *column))) {
            self.working_set.declare_if_small(row.key, &row.name, &row.unwritten(base, view));
        }
    }

    /// Removes `old` from `view`, and adds the whole of `new`. That has only outlines, unless it `has_values`.
    fn move_row(
        &mut self,
        base: &Base,
        view: &'m View,
        row: &Written<'_>,
        [old, new]: [Option<ViewRow>; 2],
        has_values: bool,
    ) -> Result<(), Failure> {
        if let Some(old) = old {
            self.remove(view, old)?;
        }
        let Some(new) = new.filter(|_| !view.only_removes) else { return Ok(()) };
        if view.is_unique {
            return self.add(view, new);
        }
        let is_fetched =
            if row.kept(base, view).next().is_some() || self.working_set.has_stale_outlines(row.key, &row.name) {
                self.working_set.need_row(row.key, &row.name, &row.unwritten(base, view), false)
            } else {
                // A guess may not have seen the row. If that is large and keeps its key, it must not be read.
                self.declare_unwritten(base, view, row);
                true
            };
        if self.needs_only_keys || has_values && is_fetched {
            return self.add(view, new);
        }
        let (key, outline) = new;
        let stored = self.working_set.cells(row.key, &row.name, &base.copied(view, Depth::WHOLE), is_fetched)?;
        let mut patch = Patch::between(base, view, &RowWrite::default(), &outline);
        patch.copy(stored.cells.into_iter().filter(|cell| cell.value.is_some()));
        self.add(view, (key, patch.finish()))
    }

    /// Adds the cells of one row from `start` on to the view. Returns where the next piece starts, if there is one.
    pub(in crate::program) fn fill_piece(
        mut self,
        key: &Key,
        name: &Bytes,
        start: &CellPosition,
    ) -> Result<Option<CellPosition>, Failure> {
        let base = self.views_and_images.of_table(key.table).ok_or_else(damaged)?;
        let view = base.views.first().filter(|view| !view.is_unique).ok_or_else(damaged)?;
        let deciding = base.deciding_for_views();
        self.working_set.need_row(key, name, &deciding, false);
        let piece = self.working_set.need_cells(key, Fetch::Piece(name.clone(), start.clone()), &base.filling());
        let Some(row) = BaseRow::of(base, key, self.working_set.cells(key, name, &deciding, true)?, true)? else {
            return Ok(None);
        };
        // If the key has changed since the guess, the writer has added the whole row.
        let Some((target, outline)) = row.in_view(view)?.filter(|(key, _)| self.working_set.is_declared(key)) else {
            return Ok(None);
        };
        let mut patch = Patch::between(base, view, &RowWrite::default(), &outline);
        let mut next = None;
        if let Some(piece) = piece {
            let piece: Piece = decode(&piece).ok_or_else(damaged)?;
            let entries = row::entries(&piece.write, COPIED).ok_or_else(damaged)?;
            patch.copy(RowChange::of(&entries, name).ok_or_else(damaged)?.cells());
            next = piece.next;
        }
        self.add(view, (target, patch.finish()))?;
        self.finish()?;
        Ok(next)
    }
}
