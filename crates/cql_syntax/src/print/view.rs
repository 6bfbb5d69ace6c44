//! Prints the statements on materialized views and unique indexes.

use super::Printer;
use crate::ast::{CreateUniqueIndex, CreateView, DropTable, OptionValue, Relation, ViewStatement};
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

    pub(super) fn create_unique_index(&mut self, create: &CreateUniqueIndex) -> fmt::Result {
        write!(self.f, "CREATE UNIQUE INDEX {}", if create.if_not_exists { "IF NOT EXISTS " } else { "" })?;
        if let Some(name) = &create.name {
            self.name(name)?;
            self.text(" ")?;
        }
        self.text("ON ")?;
        self.table(&create.table)?;
        self.bracketed(" (", &create.columns, ")", |printer, (name, is_lower)| match is_lower {
            true => write!(printer.f, "lower({})", super::quote_name(&name.text)),
            false => printer.name(name),
        })?;
        self.relations(&create.relations)?;
        if create.options.is_empty() {
            return Ok(());
        }
        write!(self.f, " WITH OPTIONS = {}", OptionValue::Map(create.options.clone()))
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
