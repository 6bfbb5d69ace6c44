//! What the statements on a table mean for its views and unique indexes. The error texts are part of the DDL format.

use super::{ColumnChange, Ddl, TableChange, TypeChange, invalid};
use crate::view::{TIE_BREAKER, WHERE};
use crate::{Build, Column, ColumnKind, Commented, Fence, Schema, Table, View, ViewKind};
use cql_syntax::ast::{Relation, RelationTest};
use cql_syntax::print::Where;
use cql_value::error::Error;
use protocol::TableId;

impl Schema {
    /// Refuses a statement for tables that names a view.
    pub(super) fn check_views(&self, ddl: &Ddl) -> Result<(), Error> {
        let (keyspace, name, advice) = match ddl {
            Ddl::AlterTable { keyspace, name, .. } => (keyspace, name, "use ALTER MATERIALIZED VIEW"),
            Ddl::RenameTable { keyspace, name, .. } => (keyspace, name, "create it again under the new name"),
            Ddl::DropTable { keyspace, name, .. } => (keyspace, name, "use DROP MATERIALIZED VIEW"),
            Ddl::Truncate { keyspace, name } => (keyspace, name, "truncate its base table"),
            Ddl::CreateIndex { keyspace, table, .. } => (keyspace, table, "it cannot have an index"),
            Ddl::Comment { keyspace, subject: Commented::Column(table, _), .. } => {
                (keyspace, table, "comment on its base table")
            }
            _ => return Ok(()),
        };
        match self.table(keyspace, name).and_then(Table::view) {
            Some(view) if view.is_unique() => Err(super::alter::unknown(keyspace, name)),
            Some(view) => Err(invalid(format!("{} is not a table; {advice}", view.title(keyspace)))),
            None => Ok(()),
        }
    }

    /// Completes `ddl`, which has made this schema of `old`.
    pub(super) fn follow_base(&mut self, old: &Self, ddl: &Ddl) -> Result<(), Error> {
        if let Ddl::AlterType { keyspace, change, .. } = ddl {
            if let TypeChange::Rename { .. } = change {
                self.check_defaults(old, keyspace)?;
            }
            return self.check_key_types(old, keyspace);
        }
        let (Ddl::AlterTable { keyspace, name, .. }
        | Ddl::DropTable { keyspace, name, .. }
        | Ddl::Truncate { keyspace, name }) = ddl
        else {
            return Ok(());
        };
        let Some(before) = old.table(keyspace, name) else { return Ok(()) };
        let tables = &mut self.keyspaces[keyspace].tables;
        if let Some(after) = tables.get_mut(name).filter(|after| after.has_row_images() != before.has_row_images()) {
            after.raise_generation();
            if after.has_row_images() {
                after.begin_fence(Fence::Writers(after.generation()));
            }
        }
        let is_v5 = matches!(
            ddl,
            Ddl::AlterTable { change: TableChange::DropBesideViews { .. } | TableChange::TimedDrop { .. }, .. }
        );
        for (table, view) in old.keyspaces[keyspace].views_of(before) {
            let blocked =
                |what: &str| Err(invalid(format!("{what} cannot be dropped; drop {} first", view.title(keyspace))));
            let Some(after) = tables.get(name) else {
                if !view.is_unique() {
                    return blocked(&format!("table {keyspace}.{name}"));
                }
                tables.remove(&table.name);
                continue;
            };
            for column in before.columns.iter().filter(|column| after.columns.iter().all(|kept| kept.id != column.id)) {
                if !is_v5 && !view.is_unique() || uses(table, view, column)? {
                    return blocked(&format!("column {}", column.name));
                }
                if column.kind == ColumnKind::Regular && !survives_drops(table, before) {
                    return Err(invalid(format!(
                        "column {} cannot be dropped, because {} was created before cluster version 5, and would keep \
                         the rows that have no other value; drop the view and create it again",
                        column.name,
                        view.title(keyspace)
                    )));
                }
            }
            if let Ddl::AlterTable { change: TableChange::Column { column, change: ColumnChange::Widen(ty) }, .. } = ddl
                && column.ty != *ty
                && (view.compares(column)? || is_in_key(table, view, column))
            {
                return Err(type_is_used(keyspace, view, column));
            }
            if table.has_tie_breaker() && after.next_column > TIE_BREAKER {
                return Err(invalid("the table has used all column numbers".to_owned()));
            }
            let mut table = table.clone();
            if let ViewKind::Materialized { has_all_columns, .. } = view.kind {
                follow_columns(&mut table, before, after, has_all_columns);
            }
            if let Some(filter) = table.options.get_mut(WHERE) {
                *filter = renamed(view.relations()?, before, after);
            }
            if table.follows_drops() && after.columns.len() < before.columns.len() {
                table.copy_drops(after);
            }
            if after.id != before.id {
                table.id = TableId(self.next_table);
                self.next_table += 1;
                // The base is empty, and every writer that knows its new id knows the view.
                if table.build().is_active() {
                    table.set_build(&Build::Done);
                }
            }
            tables.insert(table.name.clone(), table);
        }
        Ok(())
    }

    /// A default is stored as text, which may name the old fields.
    fn check_defaults(&self, old: &Self, keyspace: &str) -> Result<(), Error> {
        for (before, after) in old.keyspaces[keyspace].tables.values().zip(self.keyspaces[keyspace].tables.values()) {
            let mut changed = before.columns.iter().zip(&after.columns).filter(|(was, now)| was.ty != now.ty);
            if let Some((column, _)) = changed.find(|(column, _)| before.default_text(column).is_some()) {
                return Err(invalid(format!(
                    "a field cannot be renamed; drop the DEFAULT of column {keyspace}.{}.{} first",
                    before.name, column.name
                )));
            }
        }
        Ok(())
    }

    /// A new field would change the keys of a unique index, and a view's WHERE may name the old fields.
    fn check_key_types(&self, old: &Self, keyspace: &str) -> Result<(), Error> {
        let of = &old.keyspaces[keyspace];
        for view in of.tables.values().filter_map(Table::view) {
            let (Some(before), Some(after)) = (of.tables.get(view.base), self.table(keyspace, view.base)) else {
                continue;
            };
            for (column, _) in before.columns.iter().zip(&after.columns).filter(|(was, now)| was.ty != now.ty) {
                if view.compares(column)? {
                    return Err(type_is_used(keyspace, view, column));
                }
            }
        }
        Ok(())
    }
}

fn type_is_used(keyspace: &str, view: View<'_>, column: &Column) -> Error {
    invalid(format!("the type of column {} cannot change; drop {} first", column.name, view.title(keyspace)))
}

fn is_in_key(table: &Table, view: View<'_>, column: &Column) -> bool {
    !view.is_unique() && table.columns.iter().any(|own| own.id == column.id && own.kind < ColumnKind::Static)
}

/// Whether the definition of the view in `table` has this column of its base.
fn uses(table: &Table, view: View<'_>, column: &Column) -> Result<bool, Error> {
    let holds = match view.kind {
        ViewKind::Unique(index) => index.has_column(column.id),
        ViewKind::Materialized { .. } => table.columns.iter().any(|own| own.id == column.id),
    };
    Ok(holds || view.relations()?.iter().flat_map(Relation::columns).any(|name| name.text == column.name))
}

/// Whether `view` stays right when a DROP ends the rows of `base` that have no other value. The writers of a unique index
/// check that the row of an entry still exists.
fn survives_drops(view: &Table, base: &Table) -> bool {
    view.is_hidden() || view.follows_drops() || view.has_regular_key(&base.columns)
}

fn follow_columns(view: &mut Table, before: &Table, after: &Table, has_all_columns: bool) {
    for column in &after.columns {
        if let Some(own) = view.columns.iter_mut().find(|own| own.id == column.id) {
            own.name.clone_from(&column.name);
            if own.ty.widens_to(&column.ty) {
                own.ty = column.ty.clone();
            }
        } else if has_all_columns && column.id >= before.next_column && column.kind == ColumnKind::Regular {
            view.columns.push(column.clone());
            view.next_column = view.next_column.max(after.next_column);
        }
    }
    let keys = view.partition_key().len() + view.clustering().len();
    view.columns[keys..].sort_by(|one, other| one.name.cmp(&other.name));
}

/// The text of a WHERE clause, with the names that the columns of `before` have in `after`.
fn renamed(mut relations: Vec<Relation>, before: &Table, after: &Table) -> String {
    for relation in &mut relations {
        let tuple = if let RelationTest::Tuple(names, _) = &mut relation.test { &mut names[..] } else { &mut [] };
        for name in tuple.iter_mut().chain([&mut relation.column]) {
            let id = before.column(&name.text).map(|column| column.id);
            if let Some(column) = after.columns.iter().find(|column| Some(column.id) == id) {
                name.text.clone_from(&column.name);
            }
        }
    }
    Where(&relations).to_string()
}
