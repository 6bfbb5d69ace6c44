//! Prints UNDROP and PURGE.

use super::Printer;
use crate::ast::{Dropped, Undo};
use std::fmt;

impl Printer<'_, '_> {
    pub(super) fn undo(&mut self, statement: &Undo) -> fmt::Result {
        match statement {
            Undo::Undrop { dropped, to } => {
                self.dropped("UNDROP", dropped, false)?;
                let Some(to) = to else { return Ok(()) };
                self.text(" AS ")?;
                self.name(to)
            }
            Undo::Purge { dropped, if_exists } => self.dropped("PURGE", dropped, *if_exists),
            Undo::PurgeAll => self.text("PURGE ALL"),
        }
    }

    fn dropped(&mut self, verb: &str, dropped: &Dropped, if_exists: bool) -> fmt::Result {
        self.text(verb)?;
        self.text(if let Dropped::Table(_) = dropped { " TABLE " } else { " KEYSPACE " })?;
        if if_exists {
            self.text("IF EXISTS ")?;
        }
        match dropped {
            Dropped::Table(table) => self.table(table),
            Dropped::Keyspace(name) => self.name(name),
        }
    }
}
