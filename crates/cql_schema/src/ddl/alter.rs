//! Execution of ALTER TABLE, TRUNCATE, CREATE TYPE and DROP TYPE. The error texts are part of the DDL format.

use super::{Change, ChangeKind, ColumnChange, ColumnRules, Ddl, DropStep, apply_ddl, exists, invalid};
use crate::{Column, ColumnKind, ModeChange, Schema, Table, TransactionalMode};
use cql_value::error::Error;
use cql_value::{Type, UserType};
use protocol::TableId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The change that an ALTER TABLE statement makes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TableChange {
    /// ADD
    Add {
        /// Whether existing columns are skipped instead of causing an error.
        if_not_exists: bool,
        /// The new columns. Their ids are assigned when the statement executes.
        columns: Vec<Column>,
    },
    /// DROP
    Drop(Vec<String>),
    /// RENAME, with the old and new name of each key column.
    Rename(Vec<(String, String)>),
    /// WITH
    With {
        /// The new `transactional_mode`, if the statement sets it.
        mode: Option<TransactionalMode>,
        /// The text of the other options that the statement sets.
        options: BTreeMap<String, String>,
    },
    /// `DROP IF EXISTS`, since version 2.
    DropIfExists(Vec<String>),
    /// `RENAME IF EXISTS`, since version 2.
    RenameIfExists(Vec<(String, String)>),
    /// DROP that records the columns, since version 3.
    DropRecorded {
        /// Whether missing columns are skipped instead of causing an error.
        if_exists: bool,
        /// The column names.
        names: Vec<String>,
        /// The time to record. Column ids are not reused, so it does not decide which values are gone.
        micros: i64,
    },
    /// ADD with constraints, since version 3.
    AddChecked {
        /// Whether existing columns are skipped instead of causing an error.
        if_not_exists: bool,
        /// The new columns.
        columns: Vec<Column>,
        /// For each column, the text of its constraints, which may be empty.
        checks: Vec<String>,
        /// Since version 7.
        #[serde(default, skip_serializing_if = "ColumnRules::is_unused")]
        rules: ColumnRules,
    },
    /// `ALTER column CHECK` and `DROP CHECK`, since version 3.
    Check {
        /// Whether a missing column is skipped instead of causing an error.
        if_exists: bool,
        /// The column name.
        column: String,
        /// The type for which the coordinator has checked `text`; `None` if it knew no such column.
        ty: Option<Type>,
        /// The text of the constraints, which may be empty.
        text: String,
        /// Whether a job checks the stored rows. Since version 7.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        checks_rows: bool,
    },
    /// `WITH transactional_mode = 'full'`, since version 3. It begins the change of a quorum table.
    BeginModeChange {
        /// The text of the other options that the statement sets.
        options: BTreeMap<String, String>,
    },
    /// The next step of that change, which a node takes. Since version 3.
    ModeStep {
        /// The id that the table must have.
        table: TableId,
        /// The new state.
        next: ModeChange,
    },
    /// A step of `DROP … USING TIMESTAMP`, which its coordinator takes. Since version 5.
    TimedDrop {
        /// Whether missing columns are skipped instead of causing an error.
        if_exists: bool,
        /// The column names.
        names: Vec<String>,
        /// What happens to them.
        step: DropStep,
    },
    /// Like [`Self::DropRecorded`], but a materialized view refuses only the columns that it needs. Since version 5.
    DropBesideViews {
        /// Whether missing columns are skipped instead of causing an error.
        if_exists: bool,
        /// The column names.
        names: Vec<String>,
        /// The time to record.
        micros: i64,
    },
    /// A change of one column that keeps its values. Since version 7.
    Column {
        /// The column as the coordinator has found it.
        column: Column,
        /// What happens to it.
        change: ColumnChange,
    },
}

/// The maximum number of user types in a keyspace.
const TYPES_MAX: usize = 1024;

impl Schema {
    pub(super) fn alter_table(
        &mut self,
        keyspace: &str,
        name: &str,
        if_exists: bool,
        change: &TableChange,
    ) -> Result<Change, Error> {
        if let TableChange::TimedDrop { if_exists: may_lack, names, step: DropStep::Close } = change {
            // A column that cannot be dropped must go on taking writes.
            let change = TableChange::DropBesideViews { if_exists: *may_lack, names: names.clone(), micros: 0 };
            apply_ddl(
                self,
                &Ddl::AlterTable { keyspace: keyspace.to_owned(), name: name.to_owned(), if_exists, change },
            )?;
        }
        let next_version = self.version + 1;
        let tables = &mut self.keyspace_mut(keyspace)?.tables;
        let Some(table) = tables.get_mut(name) else {
            let nothing = Change::of(ChangeKind::Nothing, keyspace, name);
            return if if_exists { Ok(nothing) } else { Err(unknown(keyspace, name)) };
        };
        let mut next = table.clone();
        next.change(change, next_version)?;
        if !next.is_well_formed() {
            return Err(invalid(format!("table {keyspace}.{name} would not be sound after this change")));
        }
        if next.has_counters() && next.transactional_mode == TransactionalMode::Full {
            return Err(invalid(format!(
                "table {keyspace}.{name}: counters and transactional_mode exclude each other"
            )));
        }
        *table = next;
        Ok(Change::of(ChangeKind::Updated, keyspace, name))
    }

    pub(super) fn truncate(&mut self, keyspace: &str, name: &str) -> Result<Change, Error> {
        let id = TableId(self.next_table);
        let mut next_id = id.0 + 1;
        let table = self.keyspace_mut(keyspace)?.tables.get_mut(name).ok_or_else(|| unknown(keyspace, name))?;
        table.id = id;
        // There is nothing left to copy.
        table.end_mode_change();
        table.renew_indexes(&mut next_id, |_| true);
        self.next_table = next_id;
        Ok(Change::of(ChangeKind::Updated, keyspace, name))
    }

    pub(super) fn create_type(&mut self, if_not_exists: bool, ty: &UserType) -> Result<Change, Error> {
        let types = &mut self.keyspace_mut(&ty.keyspace)?.types;
        if types.contains_key(&ty.name) {
            let nothing = Change::of(ChangeKind::Nothing, &ty.keyspace, "");
            return if if_not_exists { Ok(nothing) } else { Err(exists(&ty.keyspace, &ty.name)) };
        }
        if types.len() >= TYPES_MAX {
            return Err(invalid(format!("keyspace {} has {TYPES_MAX} types already", ty.keyspace)));
        }
        types.insert(ty.name.clone(), ty.clone());
        Ok(Change::of(ChangeKind::Updated, &ty.keyspace, ""))
    }

    pub(super) fn drop_type(&mut self, keyspace: &str, name: &str, if_exists: bool) -> Result<Change, Error> {
        let of = self.keyspace_mut(keyspace)?;
        let user = of.tables.values().find(|table| table.columns.iter().any(|column| uses(&column.ty, name)));
        if let Some(table) = user {
            return Err(invalid(format!("type {name} is used by table {keyspace}.{}", table.name)));
        }
        of.remove_type_comments(name);
        match of.types.remove(name) {
            Some(_) => Ok(Change::of(ChangeKind::Updated, keyspace, "")),
            None if if_exists => Ok(Change::of(ChangeKind::Nothing, keyspace, "")),
            None => Err(invalid(format!("type {keyspace}.{name} does not exist"))),
        }
    }
}

impl Table {
    /// `version` is that of the schema after the change.
    pub(super) fn change(&mut self, change: &TableChange, version: u64) -> Result<(), Error> {
        match change {
            TableChange::Add { if_not_exists, columns } => {
                columns.iter().try_for_each(|column| self.add(column, *if_not_exists))
            }
            TableChange::Drop(names) => names.iter().try_for_each(|name| self.drop_column(name)),
            TableChange::Rename(names) => names.iter().try_for_each(|(from, to)| self.rename(from, to)),
            TableChange::DropIfExists(names) => names
                .iter()
                .try_for_each(|name| if self.column(name).is_some() { self.drop_column(name) } else { Ok(()) }),
            TableChange::DropRecorded { if_exists, names, micros }
            | TableChange::DropBesideViews { if_exists, names, micros } => {
                for name in names {
                    match self.column(name).cloned() {
                        Some(column) => self.record_dropped(&column, *micros),
                        None if *if_exists => continue,
                        None => {}
                    }
                    self.drop_column(name)?;
                }
                Ok(())
            }
            TableChange::RenameIfExists(names) => names
                .iter()
                .try_for_each(|(from, to)| if self.column(from).is_some() { self.rename(from, to) } else { Ok(()) }),
            TableChange::AddChecked { if_not_exists, columns, checks, rules } => {
                for (position, (column, text)) in columns.iter().zip(checks).enumerate() {
                    let id = self.next_column;
                    self.add(column, *if_not_exists)?;
                    if self.next_column > id {
                        let default = rules.defaults.get(position).map_or("", String::as_str);
                        self.constrain_new(id, text, default, rules, version);
                    }
                }
                Ok(())
            }
            TableChange::Check { if_exists: true, column, .. } if self.column(column).is_none() => Ok(()),
            TableChange::Check { column, ty, text, checks_rows, .. } => {
                let column = &self.columns[self.index_of(column)?];
                if Some(&column.ty) != ty.as_ref() {
                    return Err(invalid(format!("column {} was changed by a concurrent statement", column.name)));
                }
                self.constrain(column.id, text, *checks_rows, version);
                Ok(())
            }
            TableChange::Column { column, change } => self.change_column(column, change),
            TableChange::With { mode, options } => {
                // A stored statement that sets the mode at once must not cut a change short.
                let mode = mode.filter(|_| self.mode_change().is_none());
                self.transactional_mode = mode.unwrap_or(self.transactional_mode);
                self.options.extend(options.clone());
                Ok(())
            }
            TableChange::BeginModeChange { options } => {
                self.begin_mode_change(options);
                Ok(())
            }
            TableChange::TimedDrop { if_exists, names, step } => self.take_drop_step(*if_exists, names, *step, version),
            TableChange::ModeStep { table, next } => {
                self.take_mode_step(*table, *next);
                Ok(())
            }
        }
    }

    fn add(&mut self, column: &Column, if_not_exists: bool) -> Result<(), Error> {
        if self.column(&column.name).is_some() {
            let message = format!("column {} exists already", column.name);
            return if if_not_exists { Ok(()) } else { Err(invalid(message)) };
        }
        if column.kind == ColumnKind::Static && self.clustering().is_empty() {
            return Err(invalid(format!("column {} cannot be static: there are no clustering columns", column.name)));
        }
        let id = self.next_column;
        self.next_column =
            id.checked_add(1).ok_or_else(|| invalid("the table has used all column numbers".to_owned()))?;
        self.columns.push(Column { id, ..column.clone() });
        self.sort_columns();
        Ok(())
    }

    fn index_of(&self, name: &str) -> Result<usize, Error> {
        let index = self.columns.iter().position(|column| column.name == name);
        index.ok_or_else(|| invalid(format!("column {name} does not exist")))
    }

    fn drop_column(&mut self, name: &str) -> Result<(), Error> {
        let index = self.index_of(name)?;
        self.refuse_indexed(index, "dropped")?;
        if matches!(self.columns[index].kind, ColumnKind::PartitionKey | ColumnKind::Clustering) {
            return Err(invalid(format!("column {name} is part of the primary key and cannot be dropped")));
        }
        let column = self.columns.remove(index);
        self.set_checks(column.id, "");
        self.set_default(column.id, "");
        self.take_check_job(column.id);
        self.set_column_comment(column.id, None);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), Error> {
        let index = self.index_of(from)?;
        self.refuse_indexed(index, "renamed")?;
        if self.column(to).is_some() {
            return Err(invalid(format!("column {to} exists already")));
        }
        let column = &mut self.columns[index];
        if !matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering) {
            return Err(invalid(format!("column {from} is not part of the primary key; only those can be renamed")));
        }
        column.name = to.to_owned();
        Ok(())
    }
}

pub(super) fn uses(ty: &Type, name: &str) -> bool {
    match ty.unfrozen() {
        Type::List(of) | Type::Set(of) | Type::Vector(of, _) => uses(of, name),
        Type::Map(of) => uses(&of.0, name) || uses(&of.1, name),
        Type::Tuple(of) => of.iter().any(|ty| uses(ty, name)),
        Type::User(of) => of.name == name || of.fields.iter().any(|(_, ty)| uses(ty, name)),
        _ => false,
    }
}

pub(super) fn unknown(keyspace: &str, table: &str) -> Error {
    invalid(format!("table {keyspace}.{table} does not exist"))
}
