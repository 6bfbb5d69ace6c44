//! Syntax trees of the statements on what DROP or TRUNCATE has removed.

use super::{Name, TableName};

/// A statement on the rows that stay after a DROP or TRUNCATE.
#[derive(Clone, PartialEq, Debug)]
pub enum Undo {
    /// `UNDROP TABLE name AS to`
    Undrop {
        /// What returns.
        dropped: Dropped,
        /// Its new name.
        to: Option<Name>,
    },
    /// `PURGE TABLE name`
    Purge {
        /// What is freed.
        dropped: Dropped,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// `PURGE ALL`
    PurgeAll,
}

/// What a DROP or TRUNCATE has named.
#[derive(Clone, PartialEq, Debug)]
pub enum Dropped {
    /// `TABLE name`
    Table(TableName),
    /// `KEYSPACE name`
    Keyspace(Name),
}
