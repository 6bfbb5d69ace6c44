//! Applies the writes of one step to the working set, and changes the views and unique indexes to match.

mod abridged;
mod selective;

use super::fetch::Fetch;
use super::view_row::{BaseRow, ViewRow, bytes_of};
use super::views_and_images::{Base, View, ViewsAndImages};
use super::working_set::WorkingSet;
use super::{Statement, unique};
use crate::row::image::{deleted_spans, written_columns};
use crate::row::{RowWrite, Write, clustering_of};
use crate::semantics::size::{self, Failure};
use cql_value::error::Error;
use protocol::{Bytes, Entry, HEADER, Key, SOLE_ENTRY};
use std::collections::BTreeMap;

/// The changes of one step to the views.
pub(super) struct Maintenance<'m> {
    views_and_images: &'m ViewsAndImages,
    working_set: &'m mut WorkingSet,
    /// Whether a later step may read what this one writes.
    is_read_later: bool,
    /// Whether nothing uses the rows of the views, because the step is the last of a guess.
    needs_only_keys: bool,
    /// By partition and clustering key.
    changes: BTreeMap<Key, BTreeMap<Bytes, RowWrite>>,
    /// These wait for all removals, so that two rows can exchange their unique values.
    additions: Vec<(&'m View, ViewRow)>,
    /// A lower bound of their size.
    bytes: usize,
}

impl<'m> Maintenance<'m> {
    pub(super) fn new(
        views_and_images: &'m ViewsAndImages,
        working_set: &'m mut WorkingSet,
        is_read_later: bool,
    ) -> Self {
        Self {
            views_and_images,
            working_set,
            is_read_later,
            needs_only_keys: false,
            changes: BTreeMap::new(),
            additions: Vec::new(),
            bytes: 0,
        }
    }

    /// Applies the writes of a statement.
    pub(super) fn apply(mut self, writes: Vec<(Key, Bytes)>, statement: Option<&Statement>) -> Result<(), Failure> {
        self.needs_only_keys = self.working_set.is_guess && self.working_set.is_selective && !self.is_read_later;
        for (key, write) in writes {
            match self.views_and_images.of_table(key.table).filter(|base| base.has_images || !base.views.is_empty()) {
                Some(base) if self.working_set.is_selective => self.write_cells(base, &key, write)?,
                Some(base) => self.write_whole_rows(base, &key, write)?,
                None => self.write(&key, write)?,
            }
        }
        if self.working_set.is_selective {
            self.remove_orphans()?;
        }
        let views_and_images = self.views_and_images;
        let statement = statement.filter(|_| self.working_set.is_selective);
        let Some((index, key)) = self.finish()?.into_iter().next() else { return Ok(()) };
        let base = views_and_images.base_of(index).map(|(id, _)| id);
        Err(unique::duplicate(index, &key, base.zip(statement)).into())
    }

    fn write(&mut self, key: &Key, write: Bytes) -> Result<(), Failure> {
        let entries = if self.is_read_later { self.working_set.entries(key, &write)? } else { Vec::new() };
        self.working_set.write(key, write, entries)
    }

    /// The names of the rows whose change by `entries` concerns a follower, each with whether it was fetched.
    fn affected(&mut self, base: &Base, key: &Key, entries: &[Entry]) -> Option<BTreeMap<Bytes, bool>> {
        let selection = self.working_set.deciding(key.table);
        let mut names = BTreeMap::new();
        for (name, value) in entries {
            if **name == *HEADER {
                for span in deleted_spans(value)? {
                    let (found, is_fetched) = self.working_set.need_rows(key, &span, &selection);
                    names.extend(found.into_iter().map(|name| (name, is_fetched)));
                }
            } else if base.needs_row(clustering_of(name)?, written_columns(value).as_deref()) {
                names.insert(
                    name.clone(),
                    self.working_set.need_row(key, name, &selection, self.working_set.prefetches_all_rows),
                );
            }
        }
        Some(names)
    }

    /// A program of the first layout replaces each row of a view that changes.
    fn write_whole_rows(&mut self, base: &'m Base, key: &Key, write: Bytes) -> Result<(), Failure> {
        let entries = self.working_set.entries(key, &write)?;
        let names = self.affected(base, key, &entries).ok_or_else(super::damaged)?;
        let before = names.keys().map(|name| self.working_set.row(key, name)).collect::<Result<Vec<_>, _>>()?;
        self.working_set.write(key, write, entries)?;
        for (name, before) in names.keys().zip(before) {
            if base.has_images {
                self.working_set.keep_before(key, name, &before);
            }
            if base.views.is_empty() {
                continue;
            }
            let before = BaseRow::of(base, key, before, false)?;
            let after = BaseRow::of(base, key, self.working_set.row(key, name)?, false)?;
            for view in &base.views {
                let (old, new) = rows_in(view, before.as_ref(), after.as_ref())?;
                self.replace(view, old, new)?;
            }
        }
        Ok(())
    }

    fn replace(&mut self, view: &'m View, old: Option<ViewRow>, new: Option<ViewRow>) -> Result<(), Failure> {
        if old == new {
            return Ok(());
        }
        if let Some(old) = old {
            self.remove(view, old)?;
        }
        if let Some(new) = new.filter(|_| !view.only_removes) {
            self.add(view, new)?;
        }
        Ok(())
    }

    /// Whether the entry of a unique index belongs to another row than the one that `claim` names.
    fn is_taken(&mut self, (key, claim): &ViewRow) -> Result<bool, Error> {
        if let Some(changed) = self.changes.get(key).and_then(|rows| rows.values().next()) {
            return Ok(unique::names_another_row(changed, claim));
        }
        self.working_set.need(key, Fetch::Row(Bytes::copy_of(SOLE_ENTRY)), false);
        Ok(unique::names_another_row(&self.working_set.row(key, SOLE_ENTRY)?, claim))
    }

    fn remove(&mut self, view: &View, old: ViewRow) -> Result<(), Failure> {
        if self.needs_only_keys && !view.is_unique {
            self.working_set.declare(&old.0, None);
            return Ok(());
        }
        // During a build two rows may have the value, and the entry may be that of the other.
        if view.is_unique && self.is_taken(&old)? {
            return Ok(());
        }
        let (key, RowWrite { clustering, .. }) = old;
        self.bytes += key.partition.len() + clustering.len();
        self.changes
            .entry(key)
            .or_default()
            .insert(clustering.clone(), RowWrite { clustering, delete: true, ..RowWrite::default() });
        size::check(self.bytes)
    }

    fn add(&mut self, view: &'m View, new: ViewRow) -> Result<(), Failure> {
        protocol::invariant!(new.0.table == view.id && !new.1.delete, "an addition only adds to its own view");
        if self.needs_only_keys && !view.is_unique {
            self.working_set.declare(&new.0, None);
            return Ok(());
        }
        self.bytes += bytes_of(&new);
        self.additions.push((view, new));
        size::check(self.bytes)
    }

    /// Writes the changes. Returns the keys of unique indexes that two rows claim.
    fn finish(mut self) -> Result<Vec<(&'m View, Key)>, Failure> {
        let mut duplicates = Vec::new();
        for (view, new) in std::mem::take(&mut self.additions) {
            if view.is_unique && self.is_taken(&new)? {
                duplicates.push((view, new.0));
                continue;
            }
            if self.needs_only_keys {
                continue;
            }
            let (key, row) = new;
            let change = self.changes.entry(key).or_default().entry(row.clustering.clone()).or_default();
            *change = RowWrite { delete: change.delete, ..row };
        }
        // An entry of a unique index is read before it is changed, so the footprint has its key.
        if self.needs_only_keys {
            return Ok(duplicates);
        }
        for (key, rows) in std::mem::take(&mut self.changes) {
            let write = Write { rows: rows.into_values().collect(), ..Write::default() };
            self.write(&key, write.encode(crate::PLAN_VERSION_2).into())?;
        }
        Ok(duplicates)
    }
}

/// What `view` has for a row of its base before a write, and after it.
fn rows_in(
    view: &View,
    before: Option<&BaseRow<'_>>,
    after: Option<&BaseRow<'_>>,
) -> Result<(Option<ViewRow>, Option<ViewRow>), Error> {
    let old = before.and_then(|row| row.left_in(view));
    match after.map_or(Ok(None), |row| row.in_view(view)) {
        Err(_) if view.only_removes => Ok((old, None)),
        new => Ok((old, new?)),
    }
}
