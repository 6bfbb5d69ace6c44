//! Execution of the statements on views and unique indexes. The error texts are part of the DDL format.

use super::alter::unknown;
use super::index::free_name;
use super::{Change, ChangeKind, Ddl, TableChange, exists, invalid};
use crate::feed::ROW_IMAGES;
use crate::view::index_table_name;
use crate::{Build, Column, Fence, Keyspace, Schema, Storage, Table};
use cql_value::error::Error;
use protocol::TableId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most views and unique indexes of one table. Each adds up to two partitions to the write of a row.
const VIEWS_MAX: usize = 32;

/// What happens to a materialized view or unique index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ViewChange {
    /// CREATE. It replaces one whose build has failed.
    Create {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The table that holds it.
        view: Table,
        /// Whether an index gets a suffix if its name is taken.
        may_rename: bool,
        /// The columns of the base from which the coordinator has derived the view.
        base_columns: Vec<Column>,
    },
    /// ALTER
    Alter {
        /// `IF EXISTS`
        if_exists: bool,
        /// The text of the options.
        options: BTreeMap<String, String>,
    },
    /// DROP
    Drop {
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// A node advances the build of the view with this id.
    Advance(TableId, Build),
    /// A node ends [`Table::is_followed`] for a base without views or row images, which is then the named table.
    Release,
    /// A node ends a fence of the base with this id, which is then the named table.
    Confirm(TableId, Fence),
    /// A node takes the values out of the reason of a failed build. Since version 5.
    Redact,
}

impl Ddl {
    /// The table of the view or unique index that this statement has created or found, in a `schema` after it.
    pub fn created_view<'s>(&self, schema: &'s Schema) -> Option<&'s Table> {
        let Self::View { keyspace, change: ViewChange::Create { view, .. }, .. } = self else { return None };
        schema.keyspaces.get(keyspace)?.twin_of(view)
    }

    /// The base table for which this statement may start a build or a fence, in the `schema` before it.
    pub fn awaited_base<'s>(&self, schema: &'s Schema) -> Option<(&'s Keyspace, &'s Table)> {
        let (keyspace, base) = match self {
            Self::View { keyspace, base, change: ViewChange::Create { .. }, .. } => (keyspace, base.as_deref()?),
            Self::View { keyspace, .. } | Self::DropIndex { keyspace, .. } => {
                (keyspace, self.removed_view(schema)?.view()?.base)
            }
            Self::AlterTable { keyspace, name, change: TableChange::With { options, .. }, .. }
                if options.contains_key(ROW_IMAGES)
                    || schema.table(keyspace, name)?.options.contains_key(ROW_IMAGES) =>
            {
                (keyspace, &**name)
            }
            _ => return None,
        };
        let keyspace = schema.keyspaces.get(keyspace)?;
        Some((keyspace, keyspace.tables.get(base)?))
    }

    /// Whether this statement would make the writes to its [base](Self::awaited_base) wait.
    pub fn pauses_writes(&self, schema: &Schema) -> bool {
        self.removed_view(schema).is_some_and(Table::may_be_in_use)
    }

    fn removed_view<'s>(&self, schema: &'s Schema) -> Option<&'s Table> {
        match self {
            Self::View { keyspace, name, change: ViewChange::Drop { .. }, .. } => schema.table(keyspace, name),
            Self::DropIndex { keyspace, name, .. } => schema.keyspaces.get(keyspace)?.unique_index(name),
            _ => self.created_view(schema).filter(|twin| matches!(twin.build(), Build::Failed(_))),
        }
    }
}

impl Keyspace {
    /// The view of the same base with the name of `new`, or the unique index with the same definition.
    fn twin_of(&self, new: &Table) -> Option<&Table> {
        let wanted = new.view()?;
        let mut views = self.views_of(self.tables.get(wanted.base)?);
        let twin = views
            .find(|(table, view)| if wanted.is_unique() { view.kind == wanted.kind } else { table.name == new.name });
        twin.map(|(table, _)| table)
    }

    /// Removes the table of a view or unique index, and its entry in the base.
    fn remove_view(&mut self, name: &str) {
        let Some(table) = self.tables.remove(name) else { return };
        if let Some(base) = table.view().and_then(|view| self.tables.get_mut(view.base)) {
            let others = base.view_names().filter(|other| *other != name).map(str::to_owned).collect();
            base.set_view_names(Some(others));
            if table.may_be_in_use() {
                base.begin_fence(Fence::Readers(table.id));
            }
        }
    }
}

impl Schema {
    pub(super) fn change_view(
        &mut self,
        keyspace: &str,
        expected: Option<&str>,
        name: &str,
        change: &ViewChange,
    ) -> Result<Change, Error> {
        let nothing = Ok(Change::of(ChangeKind::Nothing, keyspace, ""));
        let may_lack = match change {
            ViewChange::Create { if_not_exists, view, may_rename, base_columns } => {
                let base = expected.unwrap_or_default();
                let table = self.table(keyspace, base).ok_or_else(|| unknown(keyspace, base))?;
                if table.columns != *base_columns || table.storage() != Storage::Accord || table.view().is_some() {
                    return Err(invalid(format!(
                        "table {keyspace}.{base} was changed by a concurrent statement; try again"
                    )));
                }
                return self.create_view(keyspace, base, view.clone(), *if_not_exists, *may_rename);
            }
            ViewChange::Release
                if self.table(keyspace, name).is_some_and(|base| base.is_followed() && !base.enforces_generation()) =>
            {
                let base = &mut self.keyspaces[keyspace].tables[name];
                base.set_view_names(None);
                base.options.remove(crate::job::CHECKED_SINCE);
                return Ok(Change::of(ChangeKind::Updated, keyspace, name));
            }
            ViewChange::Confirm(id, fence)
                if self.table(keyspace, name).is_some_and(|base| base.id == *id && base.fence() == Some(*fence)) =>
            {
                self.keyspaces[keyspace].tables[name].end_fence(*fence);
                return Ok(Change::of(ChangeKind::Updated, keyspace, name));
            }
            ViewChange::Release | ViewChange::Confirm(..) | ViewChange::Advance(..) | ViewChange::Redact => true,
            ViewChange::Alter { if_exists, .. } | ViewChange::Drop { if_exists } => *if_exists,
        };
        let Some(base) = self.table(keyspace, name).and_then(Table::view).map(|view| view.base.to_owned()) else {
            return if may_lack {
                nothing
            } else {
                Err(invalid(format!("materialized view {keyspace}.{name} does not exist")))
            };
        };
        if expected.is_some_and(|expected| expected != base) {
            return Err(invalid(format!("{keyspace}.{name} was created again by a concurrent statement")));
        }
        let of = self.keyspace_mut(keyspace)?;
        let table = &mut of.tables[name];
        let mut reported = Change::of(ChangeKind::Updated, keyspace, if table.is_hidden() { &base } else { name });
        match change {
            ViewChange::Alter { options, .. } => table.options.extend(options.clone()),
            ViewChange::Drop { .. } => {
                if !table.is_hidden() {
                    reported.kind = ChangeKind::Dropped;
                }
                of.remove_view(name);
            }
            ViewChange::Advance(id, next) if table.id == *id && table.build().is_active() && table.build() < *next => {
                let was_announced = table.build() == Build::Announced;
                table.set_build(next);
                if was_announced && let Some(base) = of.tables.get_mut(&base) {
                    base.raise_generation();
                }
            }
            ViewChange::Redact if table.build().quoting_reason().is_some() => table.redact(),
            _ => return nothing,
        }
        Ok(reported)
    }

    fn create_view(
        &mut self,
        keyspace: &str,
        base: &str,
        mut view: Table,
        if_not_exists: bool,
        may_rename: bool,
    ) -> Result<Change, Error> {
        let taken = |error| if if_not_exists { Ok(Change::of(ChangeKind::Nothing, keyspace, "")) } else { Err(error) };
        // Nothing changes unless the statement succeeds.
        let mut of = self.keyspaces[keyspace].clone();
        if let Some(failed) = of.twin_of(&view).filter(|twin| matches!(twin.build(), Build::Failed(_))) {
            of.remove_view(&failed.name.clone());
        }
        if let Some(index) = view.view().filter(|view| view.is_unique()) {
            if let Some(twin) = of.twin_of(&view).and_then(Table::view) {
                return taken(invalid(format!("{} covers the same column already", twin.title(keyspace))));
            }
            let free = free_name(&of, index.name);
            // IF NOT EXISTS would leave the client believing that the column is unique.
            if free != index.name && !may_rename {
                return Err(invalid(format!(
                    "index {keyspace}.{} exists already, and does not make this column unique; choose another name",
                    index.name
                )));
            }
            view.name = index_table_name(&free);
        }
        match of.tables.get(&view.name).map(Table::view) {
            Some(Some(_)) => return taken(exists(keyspace, &view.name)),
            Some(None) => return Err(invalid(format!("a table is called {keyspace}.{} already", view.name))),
            None => {}
        }
        let table = &mut of.tables[base];
        let names = Vec::from_iter(table.view_names().chain([&*view.name]).map(str::to_owned));
        if names.len() > VIEWS_MAX {
            return Err(invalid(format!("a table can have {VIEWS_MAX} views and unique indexes; drop one first")));
        }
        table.set_view_names(Some(names));
        table.raise_generation();
        if view.follows_drops() {
            view.copy_drops(table);
        }
        self.keyspaces.insert(keyspace.to_owned(), of);
        view.set_build(&Build::Announced);
        let created = self.create_table(keyspace, false, &view)?;
        Ok(if view.is_hidden() { Change::of(ChangeKind::Updated, keyspace, base) } else { created })
    }
}
