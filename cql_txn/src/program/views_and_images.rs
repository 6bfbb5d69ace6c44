//! What a program knows of the views, unique indexes and row images of the tables that it writes.

use super::ColumnFilter;
use super::fetch::{Fetch, Rows};
use super::working_set::WorkingSet;
use crate::plan::{Plan, PlanWrite, Returning, Value, WriteKind};
use crate::row::{name_of, span_of};
use cql_schema::{Build, Column, ColumnKind, Keyspace, Pause, Schema, Table, ViewKind};
use cql_syntax::ast::Comparison;
use cql_value::error::Error;
use cql_value::{Analyzer, Type};
use protocol::{Bytes, Key, TableId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Each table that a program may write, with its views and row images if it [is followed](Table::is_followed).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ViewsAndImages(Arc<BTreeMap<TableId, Option<Base>>>);

impl Serialize for ViewsAndImages {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        BTreeMap::serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for ViewsAndImages {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|tables| Self(Arc::new(tables)))
    }
}

/// A table that is followed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Base {
    generation: u32,
    pub(super) key: PrimaryKey,
    /// The ids of its dropped columns, sorted.
    pub(super) dropped: Vec<u16>,
    pub(super) has_images: bool,
    pub(super) views: Vec<View>,
    /// A program is not sent while it has one.
    #[serde(skip)]
    pause: Option<Pause>,
    /// The ids of its regular columns. Only a guess knows them, because a column may be added before the execution.
    #[serde(skip)]
    pub(super) regular: Option<Vec<u16>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct PrimaryKey {
    pub(super) partition: Vec<KeyColumn>,
    pub(super) clustering: Vec<KeyColumn>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct KeyColumn {
    pub(super) id: u16,
    pub(super) ty: Type,
    pub(super) descending: bool,
}

/// A materialized view or unique index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) id: TableId,
    /// `keyspace.name`, for errors.
    pub(super) name: String,
    pub(super) is_unique: bool,
    /// See [`Build::Announced`] and [`Build::Failed`].
    pub(super) only_removes: bool,
    /// In columns of the base. A unique index has only its columns.
    pub(super) key: PrimaryKey,
    /// The first regular column of the base in which the key or a filter needs a value, if any.
    pub(super) regular: Option<u16>,
    /// The ids of the other columns that it copies. `None` is all, even those that the program's schema lacks.
    pub(super) columns: Option<Vec<u16>>,
    pub(super) filters: Vec<KeyFilter>,
    #[serde(default, skip_serializing_if = "Extension::is_unused")]
    pub(super) extension: Extension,
}

/// What only the views in a program of [`super::LAYOUT_2`] have.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Extension {
    /// The regular columns of the base in the key, after [`View::regular`].
    further_regular: Vec<u16>,
    pub(super) filters: Vec<ColumnFilter>,
    /// One for each column of a unique index, unless all are exact.
    analyzers: Vec<Analyzer>,
    /// See [`Table::follows_drops`].
    pub(super) has_witnesses: bool,
    /// See [`Column::is_tie_breaker`]. [`View::key`] lacks that column.
    pub(super) has_tie_breaker: bool,
    /// See [`Table::has_lasting_values`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_lasting_values: bool,
}

impl Extension {
    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// A [`crate::plan::Filter`] on the primary key of a base table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyFilter {
    pub(crate) column: usize,
    pub(crate) comparison: Comparison,
    /// The number of columns, if the values are tuples.
    pub(crate) width: Option<usize>,
    pub(crate) is_negated: bool,
    pub(crate) values: Vec<Bytes>,
}

impl PrimaryKey {
    fn of(partition: &[Column], clustering: &[Column]) -> Self {
        let of = |column: &Column| KeyColumn { id: column.id, ty: column.ty.clone(), descending: column.descending };
        Self {
            partition: partition.iter().map(of).collect(),
            clustering: clustering.iter().filter(|column| !column.is_tie_breaker()).map(of).collect(),
        }
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &KeyColumn> {
        self.partition.iter().chain(&self.clustering)
    }

    pub(super) fn position(&self, id: u16) -> Option<usize> {
        self.columns().position(|column| column.id == id)
    }
}

impl View {
    fn of(
        schema: &Schema,
        keyspace: &Keyspace,
        base: &Table,
        table: &Table,
        view: cql_schema::View<'_>,
    ) -> Result<Self, Error> {
        let mut extension = Extension { has_tie_breaker: table.has_tie_breaker(), ..Extension::default() };
        let (key, columns) = match view.kind {
            ViewKind::Unique(index) => {
                if index.columns().any(|(_, analyzer)| !analyzer.is_exact()) {
                    extension.analyzers.extend(index.columns().map(|(_, analyzer)| analyzer));
                }
                let columns = Vec::from_iter(index.columns_in(base).map(|(column, _)| column.clone()));
                (PrimaryKey::of(&columns, &[]), Some(Vec::new()))
            }
            ViewKind::Materialized { has_all_columns, .. } => {
                let others = table.columns.iter().filter(|column| column.kind == ColumnKind::Regular);
                let others = (!has_all_columns).then(|| others.map(|column| column.id).collect());
                (PrimaryKey::of(table.partition_key(), table.clustering()), others)
            }
        };
        let (filters, column_filters) = crate::bind::view_filters(schema, keyspace, base, view)?;
        let is_regular =
            |id: &u16| base.columns.iter().any(|column| column.id == *id && column.kind == ColumnKind::Regular);
        let in_key = Vec::from_iter(key.columns().map(|column| column.id).filter(is_regular));
        let tested =
            column_filters.iter().filter(|filter| !filter.wants_null()).map(|filter| filter.id).find(is_regular);
        let regular = in_key.first().copied().or(tested);
        extension.further_regular.extend(in_key.iter().skip(1));
        extension.filters = column_filters;
        extension.has_witnesses = table.follows_drops() && regular.is_none() && columns.is_some();
        extension.has_lasting_values = table.has_lasting_values() && !in_key.is_empty();
        Ok(Self {
            id: table.id,
            name: format!("{}.{}", keyspace.name, view.name),
            is_unique: view.is_unique(),
            only_removes: matches!(table.build(), Build::Announced | Build::Failed(_)),
            key,
            regular,
            columns,
            filters,
            extension,
        })
    }

    /// The columns whose cells decide whether a row is in the view, and under which key. One may occur twice.
    pub(super) fn deciding_columns(&self) -> impl Iterator<Item = u16> {
        let filtered = self.extension.filters.iter().map(|filter| filter.id);
        self.regular.into_iter().chain(self.extension.further_regular.iter().copied()).chain(filtered)
    }

    /// Whether a row needs a value in one of those. If not, any of its columns can keep it in the view.
    pub(super) fn needs_value(&self) -> bool {
        self.regular.is_some()
    }

    /// The columns of a unique index, each with the form in which its text is compared.
    pub(super) fn indexed(&self) -> impl Iterator<Item = (&KeyColumn, Analyzer)> {
        self.key
            .partition
            .iter()
            .zip(self.extension.analyzers.iter().copied().chain(std::iter::repeat(Analyzer::default())))
    }

    /// Whether a write of these columns may change the view. `None` is a deletion of the row.
    fn is_affected(&self, written: Option<&[u16]>) -> bool {
        let (Some(written), Some(copied)) = (written, &self.columns) else { return true };
        !self.needs_value()
            || self.deciding_columns().chain(copied.iter().copied()).any(|column| written.contains(&column))
    }
}

impl Base {
    fn of(schema: &Schema, keyspace: &Keyspace, base: &Table) -> Result<Self, Error> {
        let base_key = PrimaryKey::of(base.partition_key(), base.clustering());
        let mut views = Vec::new();
        for (table, view) in keyspace.views_of(base) {
            if view.is_unique() || !matches!(table.build(), Build::Failed(_)) {
                views.push(View::of(schema, keyspace, base, table, view)?);
            }
        }
        let dropped = base.dropped_ids();
        let regular = base.columns.iter().filter(|column| column.kind == ColumnKind::Regular);
        Ok(Self {
            generation: base.generation(),
            key: base_key,
            dropped,
            has_images: base.has_row_images(),
            views,
            pause: keyspace.pause_of(base),
            regular: Some(regular.map(|column| column.id).collect()),
        })
    }

    fn affects_views(&self, written: Option<&[u16]>) -> bool {
        self.views.iter().any(|view| view.is_affected(written))
    }

    /// Whether any write may make a row outlive a unique value, so that it must read the row.
    pub(super) fn has_lasting_values(&self) -> bool {
        self.views.iter().any(|view| view.extension.has_lasting_values)
    }

    /// Whether `view` is a unique index that may have entries of rows which ended when a column was dropped.
    pub(super) fn may_have_orphans(&self, view: &View) -> bool {
        view.is_unique && !view.needs_value() && !self.dropped.is_empty()
    }

    pub(super) fn is_static(&self, clustering: &[u8]) -> bool {
        clustering.is_empty() && !self.key.clustering.is_empty()
    }

    /// Whether a write of these columns needs the row as it was. `None` is a deletion.
    pub(super) fn needs_row(&self, clustering: &[u8], written: Option<&[u16]>) -> bool {
        self.has_images || !self.is_static(clustering) && (self.affects_views(written) || self.has_lasting_values())
    }
}

/// The ids of the columns that `write` assigns; `None` if it deletes rows.
fn written_columns(plan: &Plan<'_>, write: &PlanWrite<'_>) -> Option<Vec<u16>> {
    let table = &plan.tables[plan.steps.keys[write.key].table];
    let columns = write.assignments.iter().map(|assigned| table.columns[assigned.column].id);
    matches!(write.kind, WriteKind::Insert | WriteKind::Update).then(|| columns.collect())
}

impl ViewsAndImages {
    pub(crate) fn of<'s>(
        schema: &Schema,
        written: impl Iterator<Item = (&'s Keyspace, &'s Table)>,
    ) -> Result<Self, Error> {
        let mut tables = BTreeMap::new();
        for (keyspace, table) in written {
            tables.insert(table.id, table.is_followed().then(|| Base::of(schema, keyspace, table)).transpose()?);
        }
        Ok(Self(Arc::new(tables)))
    }

    pub(super) fn of_ids(schema: &Schema, written: &BTreeSet<TableId>) -> Result<Self, Error> {
        Self::of(schema, schema.tables().filter(|(_, table)| written.contains(&table.id)))
    }

    /// Takes the views and row images that the tables have in `schema`. A table that it lacks keeps its own.
    pub(super) fn renew(&mut self, schema: &Schema) -> Result<(), Error> {
        self.extend(&Self::of_ids(schema, &self.0.keys().copied().collect())?);
        Ok(())
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        for (table, base) in other.0.iter() {
            if self.0.get(table) != Some(base) {
                Arc::make_mut(&mut self.0).insert(*table, base.clone());
            }
        }
    }

    /// For writes that the feed does not get.
    pub(super) fn without_images(mut self) -> Self {
        for base in Arc::make_mut(&mut self.0).values_mut().flatten() {
            base.has_images = false;
        }
        self
    }

    /// Whether a table has had a constraint checked in `schema` that a write with these generations lacks.
    pub(super) fn lacks_constraint(&self, schema: &Schema) -> bool {
        let mut checked = schema.tables().map(|(_, table)| table).filter(|table| self.0.contains_key(&table.id));
        checked.any(|table| self.of_table(table.id).map_or(0, |base| base.generation) < table.checked_since())
    }

    /// Keeps only the view with this id.
    pub(super) fn keep_view(&mut self, id: TableId) {
        for base in Arc::make_mut(&mut self.0).values_mut().flatten() {
            base.views.retain(|view| view.id == id);
        }
    }

    #[cfg(feature = "mutants")]
    pub(super) fn set_only_removes(&mut self, only_removes: bool) {
        for view in Arc::make_mut(&mut self.0).values_mut().flatten().flat_map(|base| &mut base.views) {
            view.only_removes = only_removes;
        }
    }

    /// Whether no table is followed.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.values().all(Option::is_none)
    }

    /// Whether a deletion may read large values. The only new column in the key of a built view has none.
    pub(super) fn may_abridge(&self) -> bool {
        let has_large = |view: &View| {
            view.only_removes
                || !view.filters.is_empty()
                || !Extension { has_lasting_values: false, ..view.extension.clone() }.is_unused()
        };
        self.0.values().flatten().any(|base| base.has_images || base.views.iter().any(has_large))
    }

    pub(super) fn pause(&self) -> Option<Pause> {
        self.0.values().flatten().find_map(|base| base.pause)
    }

    pub(super) fn of_table(&self, table: TableId) -> Option<&Base> {
        self.0.get(&table)?.as_ref()
    }

    /// The table that has `view`.
    pub(super) fn base_of(&self, view: &View) -> Option<(TableId, &Base)> {
        let mut bases = self.0.iter().filter_map(|(id, base)| Some((*id, base.as_ref()?)));
        bases.find(|(_, base)| base.views.iter().any(|own| own.id == view.id))
    }

    pub(super) fn generations(&self) -> impl Iterator<Item = (TableId, u32)> {
        self.0.iter().map(|(table, base)| (*table, base.as_ref().map_or(0, |base| base.generation)))
    }

    /// The tables that are followed.
    pub(crate) fn bases(&self) -> impl Iterator<Item = TableId> {
        self.0.iter().filter(|(_, base)| base.is_some()).map(|(table, _)| *table)
    }

    /// The id of each view, and whether it is a unique index.
    pub(crate) fn views(&self) -> impl Iterator<Item = (TableId, bool)> {
        self.0.values().flatten().flat_map(|base| &base.views).map(|view| (view.id, view.is_unique))
    }

    /// Whether the footprint of `plan` probably depends on stored rows. An INSERT usually finds none.
    pub(super) fn need_scouting(&self, plan: &Plan<'_>) -> bool {
        let steps = &plan.steps;
        let is_unconditional = steps.logic.is_none()
            && (steps.conditions.is_empty() || matches!(steps.returning, Returning::Conditional { .. }));
        steps.writes.iter().any(|write| {
            let key = &steps.keys[write.key];
            let Some(base) = self.of_table(plan.tables[key.table].id) else { return false };
            let written = written_columns(plan, write);
            if key.partition.is_empty() {
                return base.has_images || base.affects_views(written.as_deref());
            }
            let has_constants =
                write.assignments.iter().all(|assigned| matches!(assigned.value, Value::Null | Value::Bytes(_)));
            let is_plain_insert = write.kind == WriteKind::Insert && is_unconditional && has_constants;
            !is_plain_insert && base.affects_views(written.as_deref())
        })
    }

    /// Declares the rows that `write` needs if it applies.
    pub(crate) fn declare_rows(&self, plan: &Plan<'_>, write: &PlanWrite<'_>, key: &Key, working_set: &mut WorkingSet) {
        let written = || written_columns(plan, write);
        let Some(base) = self.of_table(key.table).filter(|base| base.has_images || !base.views.is_empty()) else {
            return;
        };
        match write.kind {
            WriteKind::DeletePartition => working_set.declare(key, Some(Fetch::Rows(Rows::all(span_of(&[], None))))),
            WriteKind::DeleteFound(read) => {
                for (start, end) in plan.steps.reads[read].slices.iter().map(|slice| slice.deleted_range()) {
                    working_set.declare(key, Some(Fetch::Rows(Rows::all(span_of(&start, end.as_deref())))));
                }
            }
            WriteKind::Insert | WriteKind::Update | WriteKind::DeleteRow => {
                let table = &plan.tables[plan.steps.keys[write.key].table];
                let has_static = write.assignments.iter().any(|assigned| table.columns[assigned.column].is_static);
                for clustering in has_static.then_some(&[][..]).into_iter().chain([&*write.clustering]) {
                    if base.needs_row(clustering, written().as_deref()) {
                        working_set.declare(key, Some(Fetch::Row(Bytes::copy_of(&name_of(clustering)))));
                    }
                }
            }
        }
    }
}
