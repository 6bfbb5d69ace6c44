//! Parses the statements on materialized views, after the word MATERIALIZED.

use super::Parser;
use crate::ast::{CreateTable, CreateView, DropTable, Name, Relation, ViewStatement};
use crate::lexer::Symbol;
use cql_value::error::Error;

/// Parses the stored WHERE clause of a view or unique index, which may be empty.
pub fn parse_view_where(text: &str) -> Result<Vec<Relation>, Error> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut parser = Parser::new(text)?;
    let relations = parser.relations()?;
    parser.expect_end().map(|()| relations)
}

impl Parser<'_> {
    pub(super) fn create_view(&mut self) -> Result<ViewStatement, Error> {
        self.expect_word("view")?;
        let if_not_exists = self.if_not_exists()?;
        let table = self.table_name()?;
        self.expect_word("as")?;
        self.expect_word("select")?;
        let columns = if self.accept(Symbol::Star)? { None } else { Some(self.list(Self::view_column)?) };
        self.expect_word("from")?;
        let base = self.table_name()?;
        let relations = if self.accept_word("where")? { self.relations()? } else { Vec::new() };
        let primary_key = Some(self.primary_key()?);
        let mut view = CreateTable {
            table,
            if_not_exists,
            columns: vec![],
            primary_key,
            clustering_order: vec![],
            options: vec![],
        };
        self.table_options(&mut view)?;
        if let Some(marker) = self.markers.first() {
            return Err(Error::invalid(marker.at, "the definition of a view cannot contain bind markers"));
        }
        Ok(ViewStatement::Create(Box::new(CreateView { view, columns, base, relations })))
    }

    fn view_column(&mut self) -> Result<Name, Error> {
        let selector = self.selector()?;
        match selector.term.as_name() {
            Some(name) if selector.alias.is_none() => Ok(name.clone()),
            _ => Err(Error::invalid(selector.term.at, "a view selects only whole columns, without aliases")),
        }
    }

    pub(super) fn alter_view(&mut self) -> Result<ViewStatement, Error> {
        let view = self.existing_view()?;
        if !self.is_word("with") {
            return Err(self.unexpected("WITH"));
        }
        Ok(ViewStatement::Alter(view, self.with_options()?))
    }

    /// Parses `VIEW [IF EXISTS] name`.
    pub(super) fn existing_view(&mut self) -> Result<DropTable, Error> {
        self.expect_word("view")?;
        let if_exists = self.if_exists()?;
        Ok(DropTable { table: self.table_name()?, if_exists })
    }
}
