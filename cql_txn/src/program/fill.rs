//! One batch of a build, which adds the fetched rows of a base table to its view.
//!
//! A batch reads each row once and cannot miss, so it works on the fetched data and needs no working set.

use super::fetch::{Fetch, Footprint, Rows, open_data};
use super::guesser::Scouted;
use super::run::column_of;
use super::view_row::{BaseRow, bytes_of};
use super::views_and_images::{Base, View};
use super::{Work, damaged, unique};
use crate::row::image::COPIED;
use crate::row::{self, Header, Row, RowWrite, Selection, Write, captured, clustering_of, seconds_of};
use crate::semantics::size::{self, Failure};
use cql_schema::QUOTED_DUPLICATES;
use cql_value::error::{At, Error};
use protocol::{Bytes, Execution, Key, SOLE_ENTRY, Timestamp};
use std::collections::BTreeSet;

/// How many duplicates a failed build names.
const LISTED_MAX: usize = 5;

/// A row for a view, with the index of its partition among the keys of the batch.
struct Addition<'v> {
    index: usize,
    view: &'v View,
    row: RowWrite,
}

/// The rows in the data of one key, as they are at the time `at`.
fn rows_in(data: &[u8], at: Timestamp) -> Result<Vec<RowWrite>, Error> {
    let rows = || {
        let header = Header::open(None)?;
        let copies = row::entries(open_data(data)?.0, COPIED)?;
        let row = |(name, entry): &(Bytes, Bytes)| {
            Row::of_entry(&header, clustering_of(name)?, Some(&**entry), seconds_of(at))?.copy(&Selection::WHOLE)
        };
        copies.iter().map(row).collect::<Option<Vec<_>>>()
    };
    rows().ok_or_else(damaged)
}

/// The footprint of the batch that copies these rows, with the keys of the view that the `scouted` data lead to.
///
/// Those data may be from different times, so two equal values in them prove no duplicate.
pub(super) fn footprint(base: &Base, batch: &[(Key, Rows)], scouted: &[Scouted]) -> Result<Footprint, Error> {
    let selection = base.filling();
    let mut keys = Vec::with_capacity(2 * batch.len());
    for ((key, rows), (.., data)) in batch.iter().zip(scouted) {
        keys.push((key.clone(), [Fetch::Rows(rows.clone()).only(selection.clone())].into()));
        for row in rows_in(data, Timestamp::NONE)? {
            let Some(row) = BaseRow::of(base, key, row, true)? else { continue };
            for view in &base.views {
                let Some((target, _)) = row.in_view(view)? else { continue };
                let entry = view.is_unique.then(|| Fetch::Row(Bytes::copy_of(SOLE_ENTRY)));
                keys.push((target, BTreeSet::from_iter(entry)));
            }
        }
    }
    Ok(Footprint::from_iter(keys))
}

/// Returns the writes to the view, and the number of rows. Fails with some of the values that a unique index has twice.
pub(super) fn execute(work: &Work, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Failure> {
    let (count, mut additions) = additions_of(work, at, data)?;
    additions.sort_by(|one, other| (one.index, &one.row.clustering).cmp(&(other.index, &other.row.clustering)));
    let mut duplicates = BTreeSet::new();
    let mut writes = Vec::with_capacity(additions.len());
    let mut bytes = 0;
    for partition in additions.chunk_by(|one, next| one.index == next.index) {
        let Addition { index, view, row: first } = &partition[0];
        let (key, stored) = &data[*index];
        if view.is_unique {
            let stored = rows_in(stored, at)?;
            let mut entries = stored.iter().chain(partition.iter().map(|addition| &addition.row));
            if entries.any(|entry| unique::names_another_row(entry, first)) {
                duplicates.insert(unique::shown(view, key));
                continue;
            }
        }
        let mut write = Write::default().encode(crate::PLAN_VERSION_2);
        for equal in partition.chunk_by(|one, next| one.row.clustering == next.row.clustering) {
            equal[equal.len() - 1].row.put(&mut write);
        }
        bytes += write.len();
        size::check(bytes)?;
        writes.push((key.clone(), if work.is_captured { captured::wrap(&write) } else { write.into() }));
    }
    if !duplicates.is_empty() {
        let listed = Vec::from_iter(duplicates.into_iter().take(LISTED_MAX)).join(", ");
        return Err(Error::invalid(At::NOWHERE, format!("{QUOTED_DUPLICATES}: {listed}")).into());
    }
    Ok(Execution { writes, result: column_of([&count.to_be_bytes()[..]].into_iter())? })
}

/// The number of rows of the base in `data`, and their rows in the view.
fn additions_of<'w>(work: &'w Work, at: Timestamp, data: &[(Key, Bytes)]) -> Result<(u64, Vec<Addition<'w>>), Failure> {
    let mut count = 0;
    let mut bytes = 0;
    let mut additions = Vec::with_capacity(data.len());
    for (key, fetched) in data {
        let Some(base) = work.views_and_images.of_table(key.table) else { continue };
        for row in rows_in(fetched, at)? {
            let Some(row) = BaseRow::of(base, key, row, work.is_selective)? else { continue };
            count += u64::from(row.exists());
            for view in &base.views {
                let Some(new) = row.in_view(view)? else { continue };
                // If the key has changed since the guess, the writer has added the row. So no build waits for a hot row.
                let Ok(index) = data.binary_search_by(|(declared, _)| declared.cmp(&new.0)) else { continue };
                bytes += bytes_of(&new);
                size::check(bytes)?;
                additions.push(Addition { index, view, row: new.1 });
            }
        }
    }
    Ok((count, additions))
}
