//! A choice of replication groups, by which a backup goes on without the keyspaces that it cannot read.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Some replication groups. Keyspaces with the same group have the same shards, so they fail together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Groups {
    /// The schema and the roles, and the rows of all other groups, also of those that are created later.
    AllBut(BTreeSet<u8>),
    /// The rows of one group.
    Only(u8),
}

impl Groups {
    /// Everything.
    pub const ALL: Self = Self::AllBut(BTreeSet::new());

    /// Whether the rows of `group` are included.
    pub fn contains(&self, group: u8) -> bool {
        match self {
            Self::AllBut(omitted) => !omitted.contains(&group),
            Self::Only(only) => *only == group,
        }
    }
}
