//! Parses ALTER TABLE, in the grammar of Cassandra and with the clauses that PostgreSQL adds to it.

use super::Parser;
use crate::ast::{AlterTable, Alteration, ColumnAlteration};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;

impl Parser<'_> {
    /// Parses all that follows ALTER TABLE.
    pub(super) fn alter_table(&mut self) -> Result<AlterTable, Error> {
        let if_exists = self.if_exists()?;
        let table = self.table_name()?;
        let change = if self.accept_word("add")? {
            self.after_column_word(|parser, _| parser.add_columns())?
        } else if self.accept_word("drop")? {
            self.after_column_word(|parser, _| parser.drop_columns())?
        } else if self.accept_word("rename")? {
            self.after_column_word(Self::rename)?
        } else if self.accept_word("alter")? {
            self.after_column_word(|parser, _| parser.alter_column())?
        } else if self.is_word("with") {
            Alteration::With(self.with_options()?)
        } else {
            return Err(self.unexpected("ADD, ALTER, DROP, RENAME or WITH"));
        };
        Ok(AlterTable { table, if_exists, change })
    }

    /// Skips the word COLUMN, unless the rest of the statement takes it for a name. `parse` is told whether it was skipped.
    fn after_column_word(
        &mut self,
        parse: impl Fn(&mut Self, bool) -> Result<Alteration, Error>,
    ) -> Result<Alteration, Error> {
        if !self.is_word("column") {
            return parse(self, false);
        }
        let as_name = self.attempt(|parser| {
            let change = parse(parser, false)?;
            parser.expect_end().map(|()| change)
        });
        as_name.or_else(|_| self.advance().and_then(|_| parse(self, true)))
    }

    fn add_columns(&mut self) -> Result<Alteration, Error> {
        let if_not_exists = self.if_not_exists()?;
        let columns = self.optionally_parenthesized(Self::column_definition)?;
        Ok(Alteration::Add { if_not_exists, columns, skips_rows: self.not_valid()? })
    }

    fn drop_columns(&mut self) -> Result<Alteration, Error> {
        if self.is_word("compact") && self.second().1.eq_ignore_ascii_case("storage") {
            return Err(self.unsupported("COMPACT STORAGE"));
        }
        let if_exists = self.if_exists()?;
        let columns = self.optionally_parenthesized(|parser| parser.name("a column"))?;
        let mut timestamp = None;
        if self.accept_word("using")? {
            self.expect_word("timestamp")?;
            timestamp = self.lexer.slice(self.token).parse().ok();
            if self.token.kind != Kind::Integer || timestamp.is_none() {
                return Err(self.unexpected("a timestamp"));
            }
            self.advance()?;
        }
        Ok(Alteration::Drop { if_exists, columns, timestamp })
    }

    fn rename(&mut self, says_column: bool) -> Result<Alteration, Error> {
        if says_column {
            let column = self.name("a column")?;
            self.expect_word("to")?;
            return Ok(Alteration::Column(column, ColumnAlteration::Rename(self.name("a column")?)));
        }
        if !self.accept_word("to")? {
            return Ok(Alteration::Rename { if_exists: self.if_exists()?, columns: self.renamings()? });
        }
        let name = self.name("a table")?;
        if self.is(Symbol::Dot) {
            return Err(Error::syntax(name.at, "a table stays in its keyspace; write only its new name"));
        }
        Ok(Alteration::RenameTo(name))
    }

    fn alter_column(&mut self) -> Result<Alteration, Error> {
        let if_exists = self.if_exists()?;
        let column = self.name("a column")?;
        if self.is_word("masked") || self.second().1.eq_ignore_ascii_case("masked") {
            return Err(self.refused("masked columns (dynamic data masking)"));
        }
        let constraints = self.column_constraints()?;
        if !constraints.is_empty() {
            return Ok(Alteration::Check { if_exists, column, constraints, skips_rows: self.not_valid()? });
        }
        if self.accept_words("drop", "check")? {
            return Ok(Alteration::Check { if_exists, column, constraints, skips_rows: false });
        }
        let change = if self.accept_words("drop", "default")? {
            ColumnAlteration::Default(None)
        } else if self.accept_words("set", "default")? {
            ColumnAlteration::Default(Some(self.term()?))
        } else if self.accept_words("drop", "not")? {
            self.expect_word("null").map(|()| ColumnAlteration::DropNotNull)?
        } else if self.accept_words("set", "not")? {
            self.expect_word("null")?;
            ColumnAlteration::SetNotNull { skips_rows: self.not_valid()? }
        } else if self.accept_words("set", "data")? || self.is_word("type") {
            self.expect_word("type")?;
            ColumnAlteration::Type(self.type_name()?)
        } else {
            return Err(self.unexpected("TYPE, CHECK, SET or DROP DEFAULT, SET or DROP NOT NULL, or DROP CHECK"));
        };
        if if_exists {
            return Err(Error::invalid(column.at, "IF EXISTS before a column goes only with CHECK and DROP CHECK"));
        }
        Ok(Alteration::Column(column, change))
    }

    fn not_valid(&mut self) -> Result<bool, Error> {
        self.accept_words("not", "valid")
    }

    /// Consumes two words, or nothing.
    fn accept_words(&mut self, first: &str, second: &str) -> Result<bool, Error> {
        if !self.is_word(first) || !self.second().1.eq_ignore_ascii_case(second) {
            return Ok(false);
        }
        self.advance()?;
        self.advance().map(|_| true)
    }

    fn optionally_parenthesized<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let bracketed = self.accept(Symbol::Open)?;
        let items = self.list(item)?;
        if bracketed {
            self.expect(Symbol::Close)?;
        }
        Ok(items)
    }
}
