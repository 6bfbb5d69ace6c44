//! Execution of the changes that keep a table's rows as they are: new names, wider types, defaults and constraints. The
//! error texts are part of the DDL format.

use super::alter::unknown;
use super::{Change, ChangeKind, exists, invalid};
use crate::view::BASE;
use crate::{Column, ColumnKind, JobWork, Schema, Table};
use cql_value::Type;
use cql_value::error::Error;
use serde::{Deserialize, Serialize};

/// Marks a table whose stored values may be narrower than their columns.
pub(super) const WIDENED: &str = "widened:columns";

/// What version 7 adds to the new columns of an ALTER TABLE.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ColumnRules {
    /// For each column, the text of its default, which may be empty. It is empty if no column has one.
    pub defaults: Vec<String>,
    /// Present if the stored rows must get a value for each required column: the time for the defaults, in microseconds.
    pub fills_at: Option<u64>,
}

impl ColumnRules {
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// A change of one column, since version 7.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ColumnChange {
    /// Its new name.
    Rename(String),
    /// Its new type.
    Widen(Type),
    /// The text of its new default, which may be empty.
    Default(String),
}

impl Schema {
    pub(super) fn rename_table(
        &mut self,
        keyspace: &str,
        name: &str,
        to: &str,
        if_exists: bool,
    ) -> Result<Change, Error> {
        let Some(table) = self.table(keyspace, name) else {
            return if if_exists {
                Ok(Change::of(ChangeKind::Nothing, keyspace, ""))
            } else {
                Err(unknown(keyspace, name))
            };
        };
        if self.table(keyspace, to).is_some() {
            return Err(exists(keyspace, to));
        }
        // Consumers name the tables that they follow, and would take the new name for another table.
        if table.is_marked_for_feed() {
            return Err(invalid(format!(
                "table {keyspace}.{name} has a feed, whose consumers would lose it; set cdc = false first, and start \
                 them again from a snapshot"
            )));
        }
        if table.mode_change().is_some() {
            return Err(invalid(format!("table {keyspace}.{name} is changing its mode; rename it afterwards")));
        }
        let mut table = table.clone();
        self.record_former(keyspace, &table);
        to.clone_into(&mut table.name);
        self.check_name_reused(keyspace, &table).map_err(invalid)?;
        let tables = &mut self.keyspace_mut(keyspace)?.tables;
        for view in table.view_names() {
            tables[view].options.insert(BASE.to_owned(), to.to_owned());
        }
        tables.remove(name);
        tables.insert(to.to_owned(), table);
        Ok(Change::of(ChangeKind::Created, keyspace, to))
    }
}

impl Table {
    /// `known` is the column as the coordinator has found it.
    pub(super) fn change_column(&mut self, known: &Column, change: &ColumnChange) -> Result<(), Error> {
        let Some(index) = self.columns.iter().position(|column| column == known) else {
            return Err(invalid(format!("column {} was changed by a concurrent statement", known.name)));
        };
        match change {
            ColumnChange::Rename(to) => {
                if self.column(to).is_some() {
                    return Err(invalid(format!("column {to} exists already")));
                }
                self.record_renamed(known);
                self.columns[index].name.clone_from(to);
                self.sort_columns();
            }
            ColumnChange::Widen(ty) if *ty == known.ty => {}
            ColumnChange::Widen(ty) => {
                if known.kind < ColumnKind::Static || !known.ty.widens_to(ty) {
                    return Err(invalid(format!("the type of column {} cannot be changed to that", known.name)));
                }
                self.refuse_indexed(index, "widened")?;
                // The float nearest to a bound may lie beyond the nearest double.
                if known.ty == Type::Float && crate::check::adds_constraint("NOT NULL", self.stored_checks(known.id)) {
                    return Err(invalid(format!("column {} cannot be widened; drop its CHECK first", known.name)));
                }
                self.columns[index].ty = ty.clone();
                self.options.insert(WIDENED.to_owned(), String::new());
            }
            ColumnChange::Default(text) => self.set_default(known.id, text),
        }
        Ok(())
    }

    /// Gives a column that has just been added its constraints and its default.
    pub(super) fn constrain_new(
        &mut self,
        column: u16,
        checks: &str,
        default: &str,
        rules: &ColumnRules,
        version: u64,
    ) {
        self.set_checks(column, checks);
        self.set_default(column, default);
        // The column has no values yet, so only NOT NULL can fail.
        let added = self.columns.iter().find(|added| added.id == column);
        if rules.fills_at.is_some() && added.is_some_and(|added| self.requires(added)) {
            self.begin_check(column, String::new(), rules.fills_at, version);
        }
    }

    /// Replaces the constraints of a column. If `checks_rows`, a job checks the stored rows against the new ones.
    pub(super) fn constrain(&mut self, column: u16, text: &str, checks_rows: bool, version: u64) {
        let stored = self.stored_checks(column).to_owned();
        if stored == text {
            return;
        }
        // The constraints of an unfinished job are not known to hold yet.
        let (previous, fills_at) =
            match self.take_check_job(column).filter(|job| job.state.is_active()).map(|job| job.work) {
                Some(JobWork::Check { previous, fills_at, .. }) => (previous, fills_at),
                _ => (stored, None),
            };
        self.set_checks(column, text);
        if checks_rows && crate::check::adds_constraint(&previous, text) {
            self.begin_check(column, previous, fills_at, version);
        }
    }
}
