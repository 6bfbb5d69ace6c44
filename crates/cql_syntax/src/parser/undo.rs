//! Parses UNDROP and PURGE.

use super::Parser;
use crate::ast::{Dropped, Undo};
use cql_value::error::Error;

impl Parser<'_> {
    /// Parses what follows UNDROP.
    pub(super) fn undrop(&mut self) -> Result<Undo, Error> {
        let is_table = self.table_or_keyspace("TABLE or KEYSPACE")?;
        let dropped = self.dropped(is_table)?;
        let to = if self.accept_word("as")? { Some(self.name("a new name")?) } else { None };
        Ok(Undo::Undrop { dropped, to })
    }

    /// Parses what follows PURGE.
    pub(super) fn purge(&mut self) -> Result<Undo, Error> {
        if self.accept_word("all")? {
            return Ok(Undo::PurgeAll);
        }
        let is_table = self.table_or_keyspace("TABLE, KEYSPACE or ALL")?;
        let if_exists = self.if_exists()?;
        Ok(Undo::Purge { dropped: self.dropped(is_table)?, if_exists })
    }

    /// Returns whether the word is TABLE.
    fn table_or_keyspace(&mut self, expected: &str) -> Result<bool, Error> {
        let is_table = self.accept_word("table")?;
        if is_table || self.accept_word("keyspace")? { Ok(is_table) } else { Err(self.unexpected(expected)) }
    }

    fn dropped(&mut self, is_table: bool) -> Result<Dropped, Error> {
        if is_table { self.table_name().map(Dropped::Table) } else { self.name("a keyspace").map(Dropped::Keyspace) }
    }
}
