//! Maintains views from cluster version 5 on, without reading or writing whole rows.
//!
//! While a row keeps its key in a view, the view gets only the cells that the base gets. That is right during a build too:
//! the view's row may then be a part of the base's, and the copy adds the rest. A row that gets a new key is written whole,
//! because the copy may have passed it.

use super::Maintenance;
use crate::program::cells::Patch;
use crate::program::fetch::{Fetch, Piece};
use crate::program::followers::{Base, View};
use crate::program::view_row::{BaseRow, ViewRow};
use crate::program::{damaged, decode};
use crate::row::image::{COPIED, CellPosition, RowChange};
use crate::row::{self, CellWrite, Depth, RowWrite, Selection};
use crate::semantics::size::Failure;
use cql_value::error::{At, Error};
use protocol::{Bytes, Key, SOLE_ENTRY, SizeLimits};

/// The outcome of a row's DELETE must hold its image, and its keys.
const IMAGE_BYTES_MAX: usize = SizeLimits::LARGE.outcome - (256 << 10);

/// A row of a base table that a step writes.
struct Written<'w> {
    key: &'w Key,
    name: Bytes,
    change: RowChange,
    /// Whether the columns that decide about its keys were fetched. If not, the run only looks for its footprint.
    is_fetched: bool,
    /// What `before` has of the row.
    selection: Selection,
    before: RowWrite,
}

impl Written<'_> {
    /// The old values that `view` copies and that the write may leave, as outlines.
    fn kept(&self, base: &Base, view: &View) -> impl Iterator<Item = &CellWrite> {
        let values = self.before.cells.iter().filter(|cell| cell.value.is_some());
        values.filter(move |cell| base.is_copied(view, cell.column) && !self.change.overwrites(cell.column))
    }

    /// What must be fetched to write its whole row in `view`.
    fn unwritten(&self, base: &Base, view: &View) -> Selection {
        let mut selection = base.copied(view, Depth::WHOLE);
        for cell in self.change.cells.iter().filter(|cell| cell.path.is_none()) {
            selection.set(cell.column, Depth::OUTLINE);
        }
        selection
    }
}

impl<'m> Maintenance<'m> {
    pub(super) fn write_cells(&mut self, base: &'m Base, key: &Key, write: Bytes) -> Result<(), Failure> {
        let entries = self.image.entries(key, &write)?;
        let mut rows = Vec::new();
        for (name, is_fetched) in self.affected(base, key, &entries).ok_or_else(damaged)? {
            if base.has_images && !self.image.has_before(key, &name) {
                let before = self.image.row(key, &name)?;
                self.image.keep_before(key, &name, &before);
            }
            let change = RowChange::of(&entries, &name).ok_or_else(damaged)?;
            let mut selection = base.deciding_for_views();
            if change.deletes_by_time {
                selection.extend(&Selection::all(Depth::TIMES));
            }
            let before = self.image.cells(key, &name, &selection, is_fetched)?;
            rows.push(Written { key, name, change, is_fetched, selection, before });
        }
        self.image.write(key, write, entries)?;
        for row in &rows {
            if base.has_images && row.change.cells.iter().any(|cell| cell.value.is_some()) {
                self.check_image(row)?;
            }
            if !base.views.is_empty() {
                self.follow_row(base, row)?;
            }
        }
        Ok(())
    }

    /// Refuses a row that no later write could change or delete.
    fn check_image(&self, row: &Written<'_>) -> Result<(), Error> {
        if !self.image.exceeds(row.key, &row.name, IMAGE_BYTES_MAX)? {
            return Ok(());
        }
        let message =
            format!("a row of a table with cdc_row_images can have {IMAGE_BYTES_MAX} bytes; nothing was written");
        Err(Error::invalid(At::NOWHERE, message))
    }

    fn follow_row(&mut self, base: &'m Base, row: &Written<'_>) -> Result<(), Failure> {
        if !base.views.iter().all(View::needs_value) {
            self.image.need_outlines(row.key, &row.name);
        }
        let before = BaseRow::of(base, row.key, row.before.clone(), true)?;
        let after =
            BaseRow::of(base, row.key, self.image.cells(row.key, &row.name, &row.selection, row.is_fetched)?, true)?;
        for view in &base.views {
            match super::rows_in(view, before.as_ref(), after.as_ref())? {
                (old, new) if before.as_ref().is_some_and(|row| row.may_have_lost_entry(view)) && old == new => {
                    self.replace(view, None, new)?;
                }
                (old, new) if view.is_unique => self.replace(view, old, new)?,
                (Some(old), Some(new)) if self.can_patch(base, view, row, &old, &new) => {
                    self.patch(base, view, row, old, new)?;
                }
                (old, new) => {
                    if let Some(old) = old {
                        self.remove(view, old)?;
                    }
                    if let Some(new) = new.filter(|_| !view.only_removes) {
                        let whole = self.whole_row(base, view, row, new)?;
                        self.add(view, whole)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Frees the claimed unique values whose rows have ended with a dropped column.
    pub(super) fn remove_orphans(&mut self) -> Result<(), Failure> {
        let followers = self.followers;
        let additions = std::mem::take(&mut self.additions);
        for (index, claim) in additions.iter().filter(|(view, _)| view.is_unique && !view.needs_value()) {
            let (table, base) = followers.base_of(index).ok_or_else(damaged)?;
            if !base.may_have_orphans(index) || !self.is_taken(claim)? {
                continue;
            }
            let entry = self.image.row(&claim.0, SOLE_ENTRY)?;
            let values = Vec::from_iter(entry.cells.iter().filter_map(|cell| cell.value.as_deref()));
            let (key, name) = base.key.locate(claim.0.routing.group, table, &values).ok_or_else(damaged)?;
            let selection = self.image.deciding(table);
            let is_fetched = self.image.need_row(&key, &name, &selection, false);
            self.image.need_outlines(&key, &name);
            let owner = BaseRow::of(base, &key, self.image.cells(&key, &name, &selection, is_fetched)?, true)?;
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
        !self.image.has_stale_outlines(row.key, &row.name)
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
            if row.kept(base, view).any(|cell| cell.path.is_some()) || self.image.has_stale_outlines(row.key, &row.name)
            {
                self.image.need_row(row.key, &row.name, &base.copied(view, Depth::TIMES), false);
            }
            patch.remove_lost(old.1.cells.iter());
        }
        patch.copy(&row.change.cells);
        if view.deciding_columns().any(|column| row.change.overwrites(column)) {
            // By the time of the execution, the stored key may differ from the one that is written.
            self.image.declare_if_small(row.key, &row.name, &row.unwritten(base, view));
        }
        if patch.is_empty() {
            Ok(())
        } else if view.only_removes {
            self.remove(view, old)
        } else {
            self.add(view, (key, patch.finish()))
        }
    }

    /// Gives values to `outline`, which is the new row in `view`.
    fn whole_row(&mut self, base: &Base, view: &View, row: &Written<'_>, outline: ViewRow) -> Result<ViewRow, Error> {
        let mut patch = Patch::between(base, view, &RowWrite::default(), &outline.1);
        let unwritten = row.unwritten(base, view);
        let is_fetched = if row.kept(base, view).next().is_some() || self.image.has_stale_outlines(row.key, &row.name) {
            self.image.need_row(row.key, &row.name, &unwritten, false)
        } else {
            // A guess may not have seen the row. If that is large and keeps its key, it must not be read.
            self.image.declare_if_small(row.key, &row.name, &unwritten);
            true
        };
        let mut stored = self.image.cells(row.key, &row.name, &base.copied(view, Depth::WHOLE), is_fetched)?;
        stored.cells.retain(|cell| cell.value.is_some());
        patch.copy(&stored.cells);
        Ok((outline.0, patch.finish()))
    }

    /// Like [`Self::fill`], for the cells of one row from `start` on. Returns where the next piece starts, if there is one.
    pub(in crate::program) fn fill_piece(
        mut self,
        key: &Key,
        name: &Bytes,
        start: &CellPosition,
    ) -> Result<Option<CellPosition>, Failure> {
        let base = self.followers.of_table(key.table).ok_or_else(damaged)?;
        let view = base.views.first().filter(|view| !view.is_unique).ok_or_else(damaged)?;
        let deciding = base.deciding_for_views();
        self.image.need_row(key, name, &deciding, false);
        let piece = self.image.need_cells(key, Fetch::Piece(name.clone(), start.clone()), &base.filling());
        let Some(row) = BaseRow::of(base, key, self.image.cells(key, name, &deciding, true)?, true)? else {
            return Ok(None);
        };
        // If the key has changed since the guess, the writer has added the whole row.
        let Some((target, outline)) = row.in_view(view)?.filter(|(key, _)| self.image.is_declared(key)) else {
            return Ok(None);
        };
        let mut patch = Patch::between(base, view, &RowWrite::default(), &outline);
        let mut next = None;
        if let Some(piece) = piece {
            let piece: Piece = decode(&piece).ok_or_else(damaged)?;
            let entries = row::entries(&piece.write, COPIED).ok_or_else(damaged)?;
            patch.copy(&RowChange::of(&entries, name).ok_or_else(damaged)?.cells);
            next = piece.next;
        }
        self.add(view, (target, patch.finish()))?;
        self.finish()?;
        Ok(next)
    }
}
