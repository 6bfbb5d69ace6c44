//! Parses COMMENT ON.

use super::Parser;
use crate::ast::{
    AlterTable, Alteration, Comment, CommentSubject, Name, OptionValue, StatementKind, TableName, TableOption,
};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;

impl Parser<'_> {
    /// Parses the rest of a statement that starts with COMMENT.
    pub(super) fn comment_on(&mut self) -> Result<StatementKind, Error> {
        self.expect_word("on")?;
        if self.accept_word("table")? {
            return self.table_comment();
        }
        let subject = if self.accept_word("keyspace")? {
            CommentSubject::Keyspace(self.name("a keyspace")?)
        } else if self.accept_word("type")? {
            CommentSubject::Type(self.table_name()?)
        } else if self.accept_word("field")? {
            let (ty, field) = self.member_name("a field")?;
            CommentSubject::Field(ty, field)
        } else if self.accept_word("column")? {
            let (table, column) = self.member_name("a column")?;
            CommentSubject::Column(table, column)
        } else {
            return Err(self.unexpected("KEYSPACE, TABLE, COLUMN, TYPE or FIELD"));
        };
        self.expect_word("is")?;
        let text = if matches!(self.token.kind, Kind::Text | Kind::DollarText) {
            Some(self.option_constant()?)
        } else if self.accept_word("null")? {
            None
        } else {
            return Err(self.unexpected("a string or NULL"));
        };
        Ok(StatementKind::Comment(Comment { subject, text }))
    }

    /// `COMMENT ON TABLE` is another way to set the `comment` option.
    fn table_comment(&mut self) -> Result<StatementKind, Error> {
        let table = self.table_name()?;
        self.expect_word("is")?;
        let name = Name { text: "comment".to_owned(), at: self.token.at };
        let text = if self.accept_word("null")? { String::new() } else { self.option_constant()? };
        let change = Alteration::With(vec![TableOption { name, value: OptionValue::Scalar(text) }]);
        Ok(StatementKind::AlterTable(AlterTable { table, if_exists: false, change }))
    }

    /// Parses `[keyspace.]parent.name`, where the parent is a table or type.
    fn member_name(&mut self, what: &str) -> Result<(TableName, Name), Error> {
        let first = self.name("a table or type")?;
        self.expect(Symbol::Dot)?;
        let second = self.name(what)?;
        if !self.accept(Symbol::Dot)? {
            return Ok((TableName { keyspace: None, name: first }, second));
        }
        Ok((TableName { keyspace: Some(first), name: second }, self.name(what)?))
    }
}
