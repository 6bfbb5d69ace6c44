//! Version 7 DDL: jobs, defaults, new names, wider types, constraints that are checked against the stored rows, and
//! drops that can be undone.

use super::in_place::WIDENED;
use super::{ColumnChange, Ddl, JobChange, TableChange, ViewChange};
use crate::unique::{ALLOWS_EXPIRY, LASTS};
use crate::{JobWork, Schema, Storage};

impl Ddl {
    /// The part of the statement that a node before cluster version 7 could not execute, if any.
    pub fn v7_feature(&self) -> Option<&'static str> {
        match self {
            Self::Job { .. } => Some("a job"),
            Self::RenameTable { .. } => Some("RENAME TO"),
            Self::Retaining(..) | Self::Undrop { .. } | Self::Purge(_) => Some("undoing a DROP"),
            Self::AlterTable { change: TableChange::Column { change: ColumnChange::Rename(_), .. }, .. } => {
                Some("RENAME COLUMN")
            }
            _ => self.transactional_feature(),
        }
    }

    /// The part of the statement that only a transactional table can have, if any. Each needs version 7.
    pub(super) fn transactional_feature(&self) -> Option<&'static str> {
        let change = match self {
            Self::CreateTable { table, .. } => return table.has_defaults().then_some("DEFAULT"),
            Self::AlterTable { change, .. } => change,
            _ => return None,
        };
        match change {
            TableChange::Column { change: ColumnChange::Widen(_), .. } => Some("a change of a column's type"),
            TableChange::Column { change: ColumnChange::Default(_), .. } => Some("DEFAULT"),
            TableChange::AddChecked { rules, .. } if !rules.defaults.is_empty() => Some("DEFAULT"),
            TableChange::AddChecked { rules: super::ColumnRules { fills_at: Some(_), .. }, .. }
            | TableChange::Check { checks_rows: true, .. } => Some("checking the stored rows"),
            _ => None,
        }
    }

    /// Gives the statement the meaning that it has from cluster version 7 on. `skips_rows` is its NOT VALID.
    pub fn raise_to_v7(&mut self, schema: &Schema, skips_rows: bool) {
        match self {
            Self::AlterTable { keyspace, name, change, .. } => {
                let is_transactional = schema.table(keyspace, name).is_some_and(|of| of.storage() == Storage::Accord);
                match change {
                    _ if skips_rows || !is_transactional => {}
                    TableChange::AddChecked { rules, .. } => rules.fills_at = Some(0),
                    TableChange::Check { text, checks_rows, .. } => *checks_rows = !text.is_empty(),
                    _ => {}
                }
            }
            Self::View { change: ViewChange::Create { view, .. }, .. }
                if view.is_hidden() && !view.options.contains_key(ALLOWS_EXPIRY) =>
            {
                view.options.insert(LASTS.to_owned(), String::new());
            }
            _ => {}
        }
    }

    /// If the statement starts a job: the same, with the current time and the `random` id of the job.
    pub fn starting_at(&self, micros: u64, random: u64) -> Option<Self> {
        let mut ddl = self.clone();
        match &mut ddl {
            Self::Job { id, change: JobChange::Create { work: JobWork::Statement(statement), .. }, .. } => {
                *id = random | 1 << 63;
                statement.micros = micros;
            }
            Self::AlterTable { change: TableChange::AddChecked { rules, .. }, .. } => {
                *rules.fills_at.as_mut()? = micros
            }
            _ => return None,
        }
        Some(ddl)
    }
}

impl Schema {
    /// Whether a build without cluster version 7 could not read this schema, or would misread or mistreat its rows.
    pub fn needs_v7(&self) -> bool {
        !self.retention.is_unused()
            || self.tables().any(|(_, table)| table.has_defaults() || table.options.contains_key(WIDENED))
            || self.jobs().any(|(.., job)| job.statement().is_some() && !job.state.is_final())
    }
}
