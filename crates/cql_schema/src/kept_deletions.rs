//! The table option `keep_deletions`, which the first write with USING TIMESTAMP turns on unless the table has set it.

use crate::Table;
use crate::ddl::{Ddl, TableChange};
use crate::options::KEEP_DELETIONS;

impl Table {
    /// Whether the table has the option, with either value. No logged batch has written a transactional table without it.
    pub fn sets_keep_deletions(&self) -> bool {
        self.options.contains_key(KEEP_DELETIONS)
    }
}

impl Ddl {
    /// `ALTER TABLE IF EXISTS keyspace.name WITH keep_deletions = true`
    pub fn keep_deletions(keyspace: &str, name: &str) -> Self {
        let change = TableChange::With { mode: None, options: [(KEEP_DELETIONS.to_owned(), "true".to_owned())].into() };
        Self::AlterTable { keyspace: keyspace.to_owned(), name: name.to_owned(), if_exists: true, change }
    }
}
