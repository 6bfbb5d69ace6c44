//! Prints the statements on materialized views.

use super::Printer;
use crate::ast::{CreateView, DropTable, Relation, ViewStatement};
use std::fmt;

/// The text after WHERE in the definition of a view.
pub struct Where<'r>(pub &'r [Relation]);

impl fmt::Display for Where<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Printer { f, markers: &[] }.conjunction(self.0)
    }
}

impl Printer<'_, '_> {
    pub(super) fn view(&mut self, statement: &ViewStatement) -> fmt::Result {
        match statement {
            ViewStatement::Create(create) => self.create_view(create),
            ViewStatement::Alter(view, options) => {
                self.existing_view("ALTER", view)?;
                self.options(" WITH ", options)
            }
            ViewStatement::Drop(view) => self.existing_view("DROP", view),
        }
    }

    fn existing_view(&mut self, verb: &str, view: &DropTable) -> fmt::Result {
        write!(self.f, "{verb} MATERIALIZED VIEW {}", if view.if_exists { "IF EXISTS " } else { "" })?;
        self.table(&view.table)
    }

    fn create_view(&mut self, CreateView { view, columns, base, relations }: &CreateView) -> fmt::Result {
        write!(self.f, "CREATE MATERIALIZED VIEW {}", if view.if_not_exists { "IF NOT EXISTS " } else { "" })?;
        self.table(&view.table)?;
        match columns {
            Some(columns) => self.bracketed(" AS SELECT ", columns, " FROM ", Self::name)?,
            None => self.text(" AS SELECT * FROM ")?,
        }
        self.table(base)?;
        self.relations(relations)?;
        self.primary_key("", view)?;
        self.table_options(view)
    }
}
