//! Prints the statements on jobs.

use super::Printer;
use crate::ast::{BulkChange, JobAction, JobStatement};
use std::fmt;

/// Writes a text for [`crate::parser::parse_bulk_change`]. The change must have no bind marker.
impl fmt::Display for BulkChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Printer { f, markers: &[] }.bulk_change(self)
    }
}

impl Printer<'_, '_> {
    pub(super) fn job(&mut self, JobStatement { name, action }: &JobStatement) -> fmt::Result {
        self.text(match action {
            JobAction::Create { if_not_exists: true, .. } => "CREATE JOB IF NOT EXISTS ",
            JobAction::Create { .. } => "CREATE JOB ",
            JobAction::Alter(_) => "ALTER JOB ",
            JobAction::Cancel => "CANCEL JOB ",
            JobAction::Resume => "RESUME JOB ",
            JobAction::Drop { if_exists: true } => "DROP JOB IF EXISTS ",
            JobAction::Drop { .. } => "DROP JOB ",
        })?;
        self.table(name)?;
        match action {
            JobAction::Create { options, change, .. } => {
                self.options(" WITH ", options)?;
                self.text(" AS ")?;
                self.bulk_change(change)
            }
            JobAction::Alter(options) => self.options(" WITH ", options),
            JobAction::Cancel | JobAction::Resume | JobAction::Drop { .. } => Ok(()),
        }
    }

    fn bulk_change(&mut self, change: &BulkChange) -> fmt::Result {
        match change {
            BulkChange::Update(update) => self.update(update),
            BulkChange::Delete(delete) => self.delete(delete),
            BulkChange::Insert { table, columns, select, if_not_exists, using } => {
                self.text("INSERT INTO ")?;
                self.table(table)?;
                if !columns.is_empty() {
                    self.bracketed(" (", columns, ")", Self::name)?;
                }
                self.text(" ")?;
                self.select(select)?;
                if *if_not_exists {
                    self.text(" IF NOT EXISTS")?;
                }
                self.using(using)
            }
        }
    }
}
