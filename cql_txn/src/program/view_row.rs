//! Derives the row that a view or unique index has for a row of its base.
//!
//! Nothing runs when a value expires, so the derived row carries expiries that end it with the base row.

use super::followers::{Base, KeyFilter, PrimaryKey, View};
use crate::plan::{Filter, FilterKind};
use crate::row::{CellWrite, RowWrite};
use crate::template::{KEY_MAX, join_partition};
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::{Type, partition_component};
use protocol::Key;
use std::borrow::Cow;

/// A row of a view, and its partition.
pub(super) type ViewRow = (Key, RowWrite);

/// The partition key under which a unique index has `value`. Equal values have equal keys, as 1.0 and 1.00 do.
pub(crate) fn index_key(ty: &Type, value: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(value.len() + 2);
    ty.put_ordered(&mut key, value, false);
    key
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
}

/// A row of a base table that exists.
pub(super) struct BaseRow<'b> {
    base: &'b Base,
    group: u8,
    /// The values of its primary key.
    key: Vec<Vec<u8>>,
    /// Its other values.
    cells: Vec<CellWrite>,
    /// When the last part of it expires.
    expiry: Option<u64>,
}

impl<'b> BaseRow<'b> {
    /// Returns `None` for the static row and for a row that does not exist.
    pub(super) fn of(base: &'b Base, key: &Key, row: RowWrite) -> Result<Option<Self>, Error> {
        let values = row
            .cells
            .into_iter()
            .filter(|cell| cell.value.is_some() && base.dropped.binary_search(&cell.column).is_err());
        let (as_written, cells): (Vec<_>, Vec<_>) = values.partition(|cell| base.key.position(cell.column).is_some());
        let expiries = cells.iter().map(|cell| cell.expiry).chain(row.live.then_some(row.live_expiry));
        let last = expiries.max_by_key(|expiry| expiry.unwrap_or(u64::MAX));
        let Some(expiry) = last.filter(|_| !base.is_static(&row.clustering)) else { return Ok(None) };
        let values = base.key.values(key, &row.clustering, &as_written).ok_or_else(super::damaged)?;
        Ok(Some(Self { base, group: key.routing.group, key: values, cells, expiry }))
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

    /// Its row in `view`, if it has one. Fails if a value cannot be part of a key.
    pub(super) fn in_view(&self, view: &View) -> Result<Option<ViewRow>, Error> {
        let regular = self.cells.iter().find(|cell| Some(cell.column) == view.regular);
        if regular.is_none() && view.regular.is_some() || !view.filters.iter().all(|filter| self.passes(filter)) {
            return Ok(None);
        }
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
                None => regular.and_then(|cell| cell.value.as_ref()).ok_or_else(super::damaged)?,
            };
            values.push(column.ty.canonical(value).ok().filter(|value| value.len() <= KEY_MAX).ok_or_else(unfit)?);
        }
        let (partition, clustering) = values.split_at(view.key.partition.len());
        let mut partition = join_partition(partition);
        let expiry = regular.map_or(self.expiry, |cell| cell.expiry);
        let mut row = RowWrite { live: true, live_expiry: expiry, ..RowWrite::default() };
        if let Some(column) = view.key.partition.first().filter(|_| view.is_unique) {
            partition = index_key(&column.ty, &partition);
            let cell = |(column, value): (u16, &Vec<u8>)| CellWrite {
                column,
                value: Some(value.clone()),
                expiry,
                ..CellWrite::default()
            };
            row.cells.extend((1..).zip(&self.key).map(cell));
        } else {
            self.copy_into(&mut row, view, clustering);
        }
        if partition.len() > KEY_MAX {
            return Err(unfit());
        }
        Ok(Some((Key::new(self.group, view.id, &partition), row)))
    }

    fn copy_into(&self, row: &mut RowWrite, view: &View, clustering: &[Cow<'_, [u8]>]) {
        let mut ordered = Vec::new();
        for (column, value) in view.key.clustering.iter().zip(clustering) {
            column.ty.put_ordered(&mut ordered, value, column.descending);
            if crate::bind::has_decimal(&column.ty) {
                row.cells.push(CellWrite::key_as_written(column.id, Some(value.to_vec())));
            }
        }
        row.clustering = ordered.into();
        let is_copied = |cell: &&CellWrite| {
            Some(cell.column) != view.regular
                && view.columns.as_ref().is_none_or(|columns| columns.contains(&cell.column))
        };
        for cell in self.cells.iter().filter(is_copied) {
            // A value that outlived the key would keep the row in the view.
            let expiry = cell.expiry.into_iter().chain(row.live_expiry).min();
            row.cells.push(CellWrite { expiry, ..cell.clone() });
        }
        row.cells.sort_by_key(|cell| cell.column);
    }
}
