//! Compares some rows of a base table with their *counterparts* in a view or unique index, or the other way round.
//!
//! A first read finds the keys of the counterparts. A second reads both sides in one transaction, and so sees no write in
//! part. If a row has another counterpart by then, a writer has just derived that one, and the row is passed over.

use super::fetch::{Fetch, Footprint};
use super::guesser::{scouted, working_set_of};
use super::view_row::{BaseRow, ViewRow};
use super::views_and_images::{Base, View};
use super::working_set::WorkingSet;
use super::{Program, ViewsAndImages, damaged};
use crate::Bound;
use crate::row::{CellWrite, Depth, RowWrite, Selection, name_of};
use cql_schema::{Keyspace, Schema, Table};
use cql_value::error::Error;
use protocol::message::EntryPosition;
use protocol::{Blob, Bytes, Key, TableId};

/// How a view differs from a row of its base.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mismatch {
    /// The view lacks the row.
    Missing,
    /// The view has other values, or its row belongs to another row of the base.
    Changed,
    /// The view has the row although the base does not, or has it under an outdated key.
    Extra,
}

/// The comparison of one batch of rows.
#[derive(Debug)]
pub struct Pairs {
    base_id: TableId,
    base: Base,
    view: View,
    rows: Vec<EntryPosition>,
    footprint: Footprint,
    has_counterparts: bool,
}

fn position(key: Key, clustering: &[u8]) -> EntryPosition {
    EntryPosition { key, name: Bytes::copy_of(&name_of(clustering)), offset: 0 }
}

/// Leaves out tombstones, and the clustering values as written.
fn values(row: &RowWrite) -> impl Iterator<Item = &CellWrite> {
    row.cells.iter().filter(|cell| cell.value.is_some() && cell.expiry != Some(0))
}

impl Pairs {
    /// `rows` are in `view`, which is built, or in its base.
    pub fn new(schema: &Schema, keyspace: &Keyspace, view: &Table, rows: Vec<EntryPosition>) -> Result<Self, Error> {
        let unknown = || Error::server("the schema does not link the view to a base table");
        let table = view.view().and_then(|view| keyspace.tables.get(view.base)).ok_or_else(unknown)?;
        let views_and_images = ViewsAndImages::of(schema, [(keyspace, table)].into_iter())?;
        let base = views_and_images.of_table(table.id).ok_or_else(unknown)?.clone();
        let view = base.views.iter().find(|other| other.id == view.id).ok_or_else(unknown)?.clone();
        let mut pairs =
            Self { base_id: table.id, base, view, rows, footprint: Footprint::new(), has_counterparts: false };
        for row in &pairs.rows {
            let fetch = pairs.fetch_of(row);
            pairs.footprint.entry(row.key.clone()).or_default().insert(fetch);
        }
        Ok(pairs)
    }

    /// A whole row may be too large for a read, so long values are compared by their digests.
    fn fetch_of(&self, row: &EntryPosition) -> Fetch {
        let mut selection = self.base.deciding_for_views();
        if !self.view.is_unique {
            selection.extend(&Selection::all(Depth::DIGESTS));
        } else if row.key.table != self.base_id {
            selection = Selection::WHOLE;
        }
        Fetch::Row(row.name.clone()).only(selection)
    }

    /// The next read.
    pub fn txn(&self) -> Bound {
        Program::default().scout(&self.footprint)
    }

    /// Takes the result of that read. After the last one it returns the mismatches, each with its row in the base.
    pub fn on_result(&mut self, result: &Blob) -> Result<Option<Vec<(EntryPosition, Mismatch)>>, Error> {
        let working_set = working_set_of(&scouted(self.footprint.clone(), result)?, false)?;
        let mut mismatches = Vec::new();
        for row in &self.rows {
            let Some(counterpart) = self.counterpart(&working_set, row)? else { continue };
            let fetch = self.fetch_of(&counterpart);
            if !self.has_counterparts {
                self.footprint.entry(counterpart.key).or_default().insert(fetch);
            } else if self.footprint.get(&counterpart.key).is_some_and(|fetches| fetches.contains(&fetch)) {
                mismatches.extend(self.compare(&working_set, row, counterpart)?);
            }
        }
        let was_last = std::mem::replace(&mut self.has_counterparts, true);
        Ok(was_last.then_some(mismatches))
    }

    fn compare(
        &self,
        working_set: &WorkingSet,
        row: &EntryPosition,
        counterpart: EntryPosition,
    ) -> Result<Option<(EntryPosition, Mismatch)>, Error> {
        let is_mutual = self.counterpart(working_set, &counterpart)?.as_ref() == Some(row);
        // Such an entry may outlive its row. It refuses no write then.
        let may_be_orphan = self.base.may_have_orphans(&self.view);
        if row.key.table != self.base_id {
            let is_orphan = may_be_orphan && !self.base_row(working_set, &counterpart)?.is_some_and(|row| row.exists());
            return Ok((!is_mutual && !is_orphan).then_some((counterpart, Mismatch::Extra)));
        }
        let stored = working_set.row(&counterpart.key, &counterpart.name)?;
        if !self.exists(&stored) {
            return Ok(Some((row.clone(), Mismatch::Missing)));
        }
        let (_, derived) = self.derive(working_set, row)?.ok_or_else(damaged)?;
        // A unique index holds only the key of its row.
        let has_values = self.view.is_unique || values(&stored).eq(values(&derived));
        let end = |row: &RowWrite| row.live.then_some(row.live_expiry.unwrap_or(u64::MAX));
        let ends_alike = end(&stored) == end(&derived) || may_be_orphan && end(&stored) > end(&derived);
        let is_equal = is_mutual && has_values && ends_alike;
        Ok((!is_equal).then(|| (row.clone(), Mismatch::Changed)))
    }

    /// A row of a unique index without a liveness marker is no entry. A builder may have left its duplicates there.
    fn exists(&self, row: &RowWrite) -> bool {
        row.live || !self.view.is_unique && values(row).next().is_some()
    }

    fn base_row(&self, working_set: &WorkingSet, row: &EntryPosition) -> Result<Option<BaseRow<'_>>, Error> {
        BaseRow::of(&self.base, &row.key, working_set.row(&row.key, &row.name)?, true)
    }

    /// What the view should have for a row of the base.
    fn derive(&self, working_set: &WorkingSet, row: &EntryPosition) -> Result<Option<ViewRow>, Error> {
        match self.base_row(working_set, row)? {
            Some(row) => row.in_view(&self.view),
            None => Ok(None),
        }
    }

    /// `None` if the row does not exist, or does not belong in the view.
    fn counterpart(&self, working_set: &WorkingSet, row: &EntryPosition) -> Result<Option<EntryPosition>, Error> {
        if row.key.table == self.base_id {
            return Ok(self.derive(working_set, row)?.map(|(key, derived)| position(key, &derived.clustering)));
        }
        let stored = working_set.row(&row.key, &row.name)?;
        if !self.exists(&stored) {
            return Ok(None);
        }
        self.origin(&row.key, &stored).map(Some).ok_or_else(damaged)
    }

    /// The row of the base that a row of the view names.
    fn origin(&self, key: &Key, row: &RowWrite) -> Option<EntryPosition> {
        let own;
        let mut primary_key: Vec<&[u8]> = Vec::new();
        if self.view.is_unique {
            primary_key.extend(values(row).filter_map(|cell| cell.value.as_deref()));
        } else {
            own = self.view.key.values(key, &row.clustering, &row.cells)?;
            for column in self.base.key.columns() {
                primary_key.push(&own[self.view.key.position(column.id)?]);
            }
        }
        let (key, name) = self.base.key.locate(key.routing.group, self.base_id, &primary_key)?;
        Some(EntryPosition { key, name, offset: 0 })
    }
}
