//! Parses CREATE INDEX.

use super::Parser;
use crate::ast::{CreateIndex, CreateUniqueIndex, IndexTarget, Name, TableName};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;

impl Parser<'_> {
    /// Parses the rest of a statement that starts with CREATE, from CUSTOM or INDEX on.
    pub(super) fn create_index(&mut self) -> Result<CreateIndex, Error> {
        let is_custom = self.accept_word("custom")?;
        let (if_not_exists, name, table) = self.index_head()?;
        let target = self.index_target()?;
        let column = self.name("a column")?;
        if target.is_some() {
            self.expect(Symbol::Close)?;
        }
        if self.is(Symbol::Comma) {
            return Err(self.refused("indexes on several columns"));
        }
        self.expect(Symbol::Close)?;
        let class = if self.accept_word("using")? { Some(self.option_constant()?) } else { None };
        if is_custom && class.is_none() {
            return Err(Error::config(self.token.at, "a CUSTOM index needs USING 'StorageAttachedIndex'"));
        }
        let options = self.index_options()?;
        Ok(CreateIndex { name, if_not_exists, table, column, target, class, options })
    }

    /// Parses the rest of a statement that starts with CREATE UNIQUE.
    pub(super) fn create_unique_index(&mut self) -> Result<CreateUniqueIndex, Error> {
        let (if_not_exists, name, table) = self.index_head()?;
        let columns = self.list(Self::unique_column)?;
        self.expect(Symbol::Close)?;
        if self.is_word("using") {
            return Err(self.refused("unique indexes with USING"));
        }
        let relations = if self.accept_word("where")? { self.relations()? } else { Vec::new() };
        let options = self.index_options()?;
        if let Some(marker) = self.markers.first() {
            return Err(Error::invalid(marker.at, "the definition of an index cannot contain bind markers"));
        }
        Ok(CreateUniqueIndex { name, if_not_exists, table, columns, relations, options })
    }

    /// Parses `INDEX [IF NOT EXISTS] [name] ON table (`.
    fn index_head(&mut self) -> Result<(bool, Option<Name>, TableName), Error> {
        self.expect_word("index")?;
        let if_not_exists = self.if_not_exists()?;
        let name = if self.is_word("on") { None } else { Some(self.name("an index")?) };
        self.expect_word("on")?;
        let table = self.table_name()?;
        self.expect(Symbol::Open)?;
        Ok((if_not_exists, name, table))
    }

    /// Parses `column` or `lower(column)`.
    fn unique_column(&mut self) -> Result<(Name, bool), Error> {
        if self.second().0 != Kind::Symbol(Symbol::Open) {
            return Ok((self.name("a column")?, false));
        }
        if !self.accept_word("lower")? {
            return Err(self.refused("in a unique index, functions other than lower()"));
        }
        self.expect(Symbol::Open)?;
        let column = self.name("a column")?;
        self.expect(Symbol::Close)?;
        Ok((column, true))
    }

    fn index_options(&mut self) -> Result<Vec<(String, String)>, Error> {
        if !self.accept_word("with")? {
            return Ok(Vec::new());
        }
        self.expect_word("options")?;
        self.expect(Symbol::Eq)?;
        self.option_map()
    }

    /// Consumes `KEYS(`, `VALUES(`, `ENTRIES(` or `FULL(`, if one is next.
    fn index_target(&mut self) -> Result<Option<IndexTarget>, Error> {
        let is_call = self.second().0 == Kind::Symbol(Symbol::Open);
        let target = IndexTarget::ALL.into_iter().find(|target| is_call && self.is_word(target.name()));
        if target.is_some() {
            self.advance()?;
            self.advance()?;
        }
        Ok(target)
    }
}
