//! The keyspaces into which a restore loads rows, before it gives them or their tables their real names.

use super::{Keyspace, Schema};

impl Keyspace {
    /// What the names of the keyspaces start with while the backup with this id is restored.
    pub fn staging_prefix(backup: u64) -> String {
        format!("restoring_{backup:016x}_")
    }

    /// The id of the backup whose restore has staged the keyspace called `name`.
    pub fn staged_by(name: &str) -> Option<u64> {
        let backup = u64::from_str_radix(name.split('_').nth(1)?, 16).ok()?;
        name.starts_with(&Self::staging_prefix(backup)).then_some(backup)
    }
}

impl Schema {
    /// The id of a backup whose restore has begun and not ended.
    pub fn unfinished_restore(&self) -> Option<u64> {
        self.keyspaces.keys().find_map(|name| Keyspace::staged_by(name))
    }
}
