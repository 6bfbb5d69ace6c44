//! Keeps the values of rows out of the schema, which is readable even in an encrypted backup.
//!
//! The error that ends the build of a unique index quotes the duplicates. A stored schema may have it as it was.

use crate::ddl::{Ddl, ViewChange};
use crate::{Build, Schema, Table, decode_exactly};

/// The start of the one reason that quotes values. It is part of the format of programs.
pub const QUOTED_DUPLICATES: &str = "several rows have each of these values";

/// What the schema stores in its place.
const DUPLICATES: &str = "several rows have the same value";

impl Build {
    /// The reason of a failure, if it quotes values.
    pub fn quoting_reason(&self) -> Option<&str> {
        match self {
            Self::Failed(why) if why.starts_with(QUOTED_DUPLICATES) => Some(why),
            _ => None,
        }
    }

    /// This state without any value of a row.
    #[must_use]
    pub fn redacted(&self) -> Self {
        if self.quoting_reason().is_some() { Self::Failed(DUPLICATES.to_owned()) } else { self.clone() }
    }

    /// Whether [`Self::redacted`] has left values out of it.
    pub fn is_redacted(&self) -> bool {
        matches!(self, Self::Failed(why) if why == DUPLICATES)
    }
}

impl Table {
    pub(crate) fn redact(&mut self) {
        self.set_build(&self.build().redacted());
    }
}

impl Schema {
    /// This version of the schema without any value of a row. Later statements have the same effect on both.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut redacted = self.clone();
        for (keyspace, table) in self.tables().filter(|(_, table)| table.build().quoting_reason().is_some()) {
            redacted.keyspaces[&keyspace.name].tables[&table.name].redact();
        }
        redacted
    }
}

/// An encoded statement without the values that it quotes; `None` if it quotes none.
pub(crate) fn redacted_statement(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut ddl: Ddl = decode_exactly(bytes)?;
    let Ddl::View { change: ViewChange::Advance(_, build), .. } = &mut ddl else { return None };
    build.quoting_reason()?;
    *build = build.redacted();
    rmp_serde::to_vec(&ddl).ok()
}
