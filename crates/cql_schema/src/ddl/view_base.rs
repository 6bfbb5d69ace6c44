//! What the statements on a table mean for its views and unique indexes. The error texts are part of the DDL format.

use super::{Ddl, invalid};
use crate::view::WHERE;
use crate::{Build, ColumnKind, Commented, Fence, Schema, Table, ViewKind};
use cql_syntax::ast::RelationTest;
use cql_syntax::parser::parse_view_where;
use cql_syntax::print::Where;
use cql_value::error::Error;
use protocol::TableId;

impl Schema {
    /// Refuses a statement for tables that names a view.
    pub(super) fn check_views(&self, ddl: &Ddl) -> Result<(), Error> {
        let (keyspace, name, advice) = match ddl {
            Ddl::AlterTable { keyspace, name, .. } => (keyspace, name, "use ALTER MATERIALIZED VIEW"),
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
        if let Ddl::AlterType { keyspace, .. } = ddl {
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
            let mut dropped =
                before.columns.iter().filter(|column| after.columns.iter().all(|kept| kept.id != column.id));
            // Any column can keep the row of a materialized view alive.
            if let Some(column) = dropped.find(|column| !view.is_unique() || view.kind == ViewKind::Unique(column.id)) {
                return blocked(&format!("column {}", column.name));
            }
            let mut table = table.clone();
            if let ViewKind::Materialized { filter, has_all_columns } = view.kind {
                follow_columns(&mut table, before, after, has_all_columns);
                table.options.insert(WHERE.to_owned(), renamed(filter, before, after)?);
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

    /// A new field would change the keys of a unique index, and a view's WHERE may name the old fields.
    fn check_key_types(&self, old: &Self, keyspace: &str) -> Result<(), Error> {
        let of = &old.keyspaces[keyspace];
        for view in of.tables.values().filter_map(Table::view) {
            let (Some(before), Some(after)) = (of.tables.get(view.base), self.table(keyspace, view.base)) else {
                continue;
            };
            for (column, _) in before.columns.iter().zip(&after.columns).filter(|(was, now)| was.ty != now.ty) {
                let is_compared = match view.kind {
                    ViewKind::Unique(id) => id == column.id,
                    ViewKind::Materialized { filter, .. } => {
                        parse_view_where(filter)?.iter().any(|relation| match &relation.test {
                            RelationTest::NotNull => false,
                            RelationTest::Tuple(names, _) => names.iter().any(|name| name.text == column.name),
                            _ => relation.column.text == column.name,
                        })
                    }
                };
                if is_compared {
                    return Err(invalid(format!(
                        "the type of column {} cannot change; drop {} first",
                        column.name,
                        view.title(keyspace)
                    )));
                }
            }
        }
        Ok(())
    }
}

fn follow_columns(view: &mut Table, before: &Table, after: &Table, has_all_columns: bool) {
    for column in &after.columns {
        if let Some(own) = view.columns.iter_mut().find(|own| own.id == column.id) {
            own.name.clone_from(&column.name);
        } else if has_all_columns && column.id >= before.next_column && column.kind == ColumnKind::Regular {
            view.columns.push(column.clone());
            view.next_column = after.next_column;
        }
    }
    let keys = view.partition_key().len() + view.clustering().len();
    view.columns[keys..].sort_by(|one, other| one.name.cmp(&other.name));
}

/// The WHERE clause `filter` with the names that the columns of `before` have in `after`.
fn renamed(filter: &str, before: &Table, after: &Table) -> Result<String, Error> {
    let mut relations = parse_view_where(filter)?;
    for relation in &mut relations {
        let tuple = if let RelationTest::Tuple(names, _) = &mut relation.test { &mut names[..] } else { &mut [] };
        for name in tuple.iter_mut().chain([&mut relation.column]) {
            let id = before.column(&name.text).map(|column| column.id);
            if let Some(column) = after.columns.iter().find(|column| Some(column.id) == id) {
                name.text.clone_from(&column.name);
            }
        }
    }
    Ok(Where(&relations).to_string())
}
