//! Derives the row that a view or unique index has for a row of its base.
//!
//! Nothing runs when a value expires, so the derived row carries expiries that end it with the base row.
//!
//! A view's columns have the ids of the base's. A writer with an older schema copies an added column without knowing
//! it, so `ALTER TABLE ADD` need not wait for writers.

use super::IndexKey;
use super::views_and_images::{Base, KeyFilter, PrimaryKey, View};
use crate::plan::{Filter, FilterKind};
use crate::row::{CellWrite, RowWrite, name_of};
use crate::template::{KEY_MAX, join_partition};
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::{Type, partition_component};
use protocol::{Bytes, Key, TableId};
use std::borrow::Cow;

/// A row of a view, and its partition.
pub(super) type ViewRow = (Key, RowWrite);

/// A lower bound of the size of the write that adds a row.
pub(super) fn bytes_of((key, row): &ViewRow) -> usize {
    let cells = row.cells.iter().map(|cell| size_of::<u64>() + cell.value.as_ref().map_or(0, Vec::len));
    key.partition.len() + row.clustering.len() + cells.sum::<usize>()
}

/// Stands for no expiry where expiries are compared.
const NEVER: u64 = u64::MAX;

/// When the last of `cells` expires; `None` if there is none.
fn end_of<'c>(cells: impl IntoIterator<Item = &'c CellWrite>) -> Option<u64> {
    cells.into_iter().map(|cell| cell.expiry.unwrap_or(NEVER)).max()
}

fn expiry_of(end: u64) -> Option<u64> {
    (end != NEVER).then_some(end)
}

impl PrimaryKey {
    /// The values of the key of a row. Its `cells` may have clustering values as written.
    pub(super) fn values(&self, key: &Key, clustering: &[u8], cells: &[CellWrite]) -> Option<Vec<Vec<u8>>> {
        let count = self.partition.len();
        let partition =
            (0..count).map(|position| partition_component(&key.partition, position, count).map(Cow::into_owned));
        let mut from = Reader(clustering);
        let clustering = self.clustering.iter().map(|column| {
            let ordered = column.ty.take_ordered(&mut from, column.descending);
            cells.iter().find(|cell| cell.column == column.id).map_or(ordered, |cell| cell.value.clone())
        });
        partition.chain(clustering).collect()
    }

    /// The partition and the entry name of the row whose key has these values.
    pub(super) fn locate(&self, group: u8, table: TableId, values: &[&[u8]]) -> Option<(Key, Bytes)> {
        let (partition, clustering) = values.split_at_checked(self.partition.len())?;
        let mut ordered = Vec::new();
        for (column, value) in self.clustering.iter().zip(clustering) {
            column.ty.put_ordered(&mut ordered, value, column.descending);
        }
        Some((Key::new(group, table, &join_partition(partition)), Bytes::copy_of(&name_of(&ordered))))
    }
}

/// A row of a base table that exists, or that would exist if no column had been dropped.
pub(super) struct BaseRow<'b> {
    base: &'b Base,
    group: u8,
    /// Whether the program has the rules of [`super::LAYOUT_2`].
    is_v5: bool,
    /// The values of its primary key.
    key: Vec<Vec<u8>>,
    /// Its other values.
    pub(super) cells: Vec<CellWrite>,
    /// Those in dropped columns.
    dropped: Vec<CellWrite>,
    /// When its liveness marker ends, if it has one.
    marker: Option<u64>,
}

impl<'b> BaseRow<'b> {
    /// Returns `None` for the static row and for a row without a liveness marker or any value.
    pub(super) fn of(base: &'b Base, key: &Key, row: RowWrite, is_v5: bool) -> Result<Option<Self>, Error> {
        let mut cells = row.cells.into_vec();
        let mut as_written = Vec::new();
        cells.retain(|cell| {
            let is_of_key = base.key.position(cell.column).is_some();
            if is_of_key && cell.value.is_some() {
                as_written.push(cell.clone());
            }
            !is_of_key && cell.value.is_some()
        });
        let marker = row.live.then_some(row.live_expiry.unwrap_or(NEVER));
        if marker.is_none() && cells.is_empty() || base.is_static(&row.clustering) {
            return Ok(None);
        }
        let mut dropped = Vec::new();
        if !base.dropped.is_empty() {
            dropped.extend(cells.extract_if(.., |cell| base.dropped.binary_search(&cell.column).is_ok()));
        }
        let values = base.key.values(key, &row.clustering, &as_written).ok_or_else(super::damaged)?;
        Ok(Some(Self { base, group: key.routing.group, is_v5, key: values, cells, dropped, marker }))
    }

    pub(super) fn exists(&self) -> bool {
        self.marker.is_some() || !self.cells.is_empty()
    }

    /// Whether a writer that knows of a later DROP may have taken the row for absent, and freed its entry in `view`.
    pub(super) fn may_have_lost_entry(&self, view: &View) -> bool {
        self.is_v5 && view.is_unique && !view.needs_value() && self.marker.is_none()
    }

    fn cells_of(&self, column: u16) -> impl Iterator<Item = &CellWrite> {
        self.cells.iter().filter(move |cell| cell.column == column)
    }

    fn passes(&self, filter: &KeyFilter) -> bool {
        let KeyFilter { column, comparison, width, is_negated, .. } = *filter;
        let kind = width.map_or(FilterKind::Compare(comparison), |width| FilterKind::Tuple(comparison, width));
        let values = filter.values.iter().map(|value| Cow::Borrowed(&**value)).collect();
        let types = Vec::from_iter(self.base.key.columns().map(|column| &column.ty));
        column.saturating_add(width.unwrap_or(1).max(1)) <= types.len()
            && Filter { column, kind, is_negated, values }
                .passes(|index| (types[index], Some(Cow::Borrowed(&self.key[index][..]))))
    }

    /// Until when it has all the values that `view` needs; `None` if it lacks one now.
    fn end_in(&self, view: &View, counts_dropped: bool) -> Option<u64> {
        let dropped = if counts_dropped { &self.dropped[..] } else { &[] };
        let mut end = end_of(self.cells.iter().chain(dropped)).max(self.marker)?;
        for column in view.key.columns().filter(|column| self.base.key.position(column.id).is_none()) {
            end = end.min(end_of(self.cells_of(column.id))?);
        }
        for filter in view.extension.filters.iter().filter(|filter| !filter.wants_null()) {
            match self.base.key.position(filter.id) {
                Some(position) if filter.admits(&self.key[position]) => {}
                Some(_) => return None,
                None => end = end.min(end_of(self.cells_of(filter.id).filter(|cell| filter.admits_cell(cell)))?),
            }
        }
        view.filters.iter().all(|filter| self.passes(filter)).then_some(end)
    }

    /// Whether it would still be in the unique index `view` after one of the indexed values has expired.
    pub(super) fn outlives_value_in(&self, view: &View) -> bool {
        let values = view.key.columns().filter_map(|column| end_of(self.cells_of(column.id)));
        self.end_in(view, false).is_some()
            && values.min().is_some_and(|end| Some(end) < end_of(&self.cells).max(self.marker))
    }

    /// Its row in `view`, if it has one. Fails if a value cannot be part of a key, or if an expiry would add the row.
    pub(super) fn in_view(&self, view: &View) -> Result<Option<ViewRow>, Error> {
        self.derive(view, view.extension.has_witnesses)
    }

    /// The row that earlier writes may have left in `view`. A row from before the view may be unfit for it, and must
    /// still be able to change.
    pub(super) fn left_in(&self, view: &View) -> Option<ViewRow> {
        self.derive(view, view.extension.has_witnesses || self.is_v5 && view.is_unique).ok().flatten()
    }

    /// The row that it has in `view` if it passes the filters.
    pub(super) fn unfiltered_in(&self, view: &View) -> Option<ViewRow> {
        self.row_until(view, None).ok()
    }

    fn derive(&self, view: &View, counts_dropped: bool) -> Result<Option<ViewRow>, Error> {
        let Some(end) = self.end_in(view, counts_dropped) else { return Ok(None) };
        let must_be_null = view.extension.filters.iter().filter(|filter| filter.wants_null());
        match end_of(must_be_null.flat_map(|filter| self.cells_of(filter.id))) {
            None => self.row_until(view, expiry_of(end)).map(Some),
            Some(excluded_until) if excluded_until >= end => Ok(None),
            Some(_) => {
                let message = format!(
                    "a value cannot expire before the rest of its row, because {} tests its column with IS NULL, and \
                     nothing would add the row then; write that column without a TTL, or the whole row with one TTL",
                    view.name
                );
                Err(Error::invalid(At::NOWHERE, message))
            }
        }
    }

    fn row_until(&self, view: &View, expiry: Option<u64>) -> Result<ViewRow, Error> {
        let unfit = || {
            let message = format!(
                "a value cannot be in the key of {}: the key would have more than {KEY_MAX} bytes, or an empty number or time",
                view.name
            );
            Error::invalid(At::NOWHERE, message)
        };
        let mut values = Vec::new();
        for column in view.key.columns() {
            let value = match self.base.key.position(column.id) {
                Some(position) => &self.key[position],
                None => {
                    self.cells_of(column.id).next().and_then(|cell| cell.value.as_ref()).ok_or_else(super::damaged)?
                }
            };
            let value = match column.ty.widened(value) {
                Cow::Borrowed(value) => column.ty.canonical(value).ok(),
                widened @ Cow::Owned(_) => Some(widened),
            };
            values.push(value.filter(|value| value.len() <= KEY_MAX).ok_or_else(unfit)?);
        }
        let (partition, clustering) = values.split_at(view.key.partition.len());
        let mut row = RowWrite { live: true, live_expiry: expiry, ..RowWrite::default() };
        let partition = if view.is_unique {
            let cell = |(column, value): (u16, &Vec<u8>)| CellWrite {
                column,
                value: Some(value.clone()),
                expiry,
                ..CellWrite::default()
            };
            row.cells.extend((1..).zip(&self.key).map(cell));
            let mut key = IndexKey::default();
            for ((column, analyzer), value) in view.indexed().zip(partition) {
                key.push(&column.ty, analyzer, value);
            }
            if self.is_v5 { key.shortened() } else { key.ordered }
        } else {
            self.copy_into(&mut row, view, clustering);
            join_partition(partition)
        };
        if partition.len() > KEY_MAX {
            return Err(unfit());
        }
        Ok((Key::new(self.group, view.id, &partition), row))
    }

    fn copy_into(&self, row: &mut RowWrite, view: &View, clustering: &[Cow<'_, [u8]>]) {
        let mut ordered = Vec::new();
        for (column, value) in view.key.clustering.iter().zip(clustering) {
            column.ty.put_ordered(&mut ordered, value, column.descending);
            if crate::bind::has_decimal(&column.ty) {
                row.cells.push(CellWrite::key_as_written(column.id, Some(value.to_vec())));
            }
        }
        if view.extension.has_tie_breaker {
            Type::Blob.put_ordered(&mut ordered, &join_partition(&self.key[..self.base.key.partition.len()]), false);
        }
        row.clustering = ordered.into();
        let is_copied = |cell: &&CellWrite| {
            view.key.position(cell.column).is_none()
                && view.columns.as_ref().is_none_or(|columns| columns.contains(&cell.column))
        };
        row.cells.reserve(view.columns.as_ref().map_or(self.cells.len(), Vec::len));
        for cell in self.cells.iter().filter(is_copied) {
            // A value that outlived the key would keep the row in the view.
            let expiry = cell.expiry.into_iter().chain(row.live_expiry).min();
            row.cells.push(CellWrite { expiry, ..cell.clone() });
        }
        if view.extension.has_witnesses {
            // Only the marker is certain to survive a DROP. Readers that do not know of one yet still count its column.
            row.live = self.marker.is_some();
            row.live_expiry = self.marker.and_then(expiry_of);
            let is_same_column = |one: &CellWrite, other: &CellWrite| one.column == other.column;
            for cells in self.cells.chunk_by(is_same_column).chain(self.dropped.chunk_by(is_same_column)) {
                let end = end_of(cells);
                if end > self.marker && !is_copied(&&cells[0]) {
                    let expiry = end.and_then(expiry_of);
                    row.cells.push(CellWrite {
                        column: cells[0].column,
                        path: None,
                        value: Some(Vec::new()),
                        shown: Some(0),
                        expiry,
                    });
                }
            }
        }
        row.cells.sort_by_key(|cell| cell.column);
    }
}
