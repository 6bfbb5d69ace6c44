//! The definitions of dropped and truncated tables whose rows the replicas still have, so that UNDROP can return them.
//!
//! Such a table is gone in every other respect: replicas refuse its transactions, and no backup has it. Only the removal of
//! its rows waits, and the replication group of a dropped keyspace stays placed, so that the rows follow every move.

use crate::ddl::{Ddl, Purge};
use crate::former::FormerColumn;
use crate::{Keyspace, Schema, Table};
use imbl::Vector;
use protocol::{Micros, TableId};
use serde::{Deserialize, Serialize};

/// How long the rows stay.
pub const RETENTION_PERIOD: Micros = Micros::from_secs(24 * 3600);

/// The part of the schema that has what can be undone.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Retention {
    /// The oldest comes first.
    pub entries: Vector<Retained>,
    /// The number of table ids that UNDROP has returned so far.
    pub returned: u64,
    /// The oldest comes first.
    pub(crate) former: Vector<FormerColumn>,
}

/// What one statement has removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retained {
    /// The version of the schema that the statement has made.
    pub version: u64,
    /// When the statement ran, since the Unix epoch.
    pub at: Micros,
    /// Which statement it was.
    pub removal: Removal,
    /// The keyspace as it was, with only the tables whose rows stay.
    pub keyspace: Keyspace,
    /// Whether a node has freed the rows early, because it was short of disk space. No table is left then.
    pub is_freed: bool,
    /// The encoded size of `keyspace`.
    pub(crate) bytes: usize,
}

/// A statement that can be undone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Removal {
    /// DROP TABLE, with the name.
    Table(String),
    /// TRUNCATE, with the name.
    Rows(String),
    /// DROP KEYSPACE, with the names of the tables whose rows did not stay.
    Keyspace(Vec<String>),
}

impl Retained {
    /// The table that the statement has named. `None` for a keyspace.
    pub fn table_name(&self) -> Option<&str> {
        match &self.removal {
            Removal::Table(name) | Removal::Rows(name) => Some(name),
            Removal::Keyspace(_) => None,
        }
    }

    /// When the rows are removed.
    pub fn until(&self) -> Micros {
        self.at + RETENTION_PERIOD
    }
}

impl Retention {
    pub(crate) fn is_unused(&self) -> bool {
        self.entries.is_empty() && self.returned == 0 && self.former.is_empty()
    }

    /// The tables whose rows stay, each with its keyspace.
    pub fn tables(&self) -> impl Iterator<Item = (&Keyspace, &Table)> {
        self.entries.iter().flat_map(|entry| entry.keyspace.tables.values().map(|table| (&entry.keyspace, table)))
    }

    /// The dropped keyspaces whose rows stay.
    pub fn keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        let dropped = self.entries.iter().filter(|entry| entry.table_name().is_none() && !entry.is_freed);
        dropped.map(|entry| &entry.keyspace)
    }

    /// The statement that a node must run at the time `now` since the Unix epoch, if any.
    pub fn due_purge(&self, now: Micros, lacks_space: bool) -> Option<Ddl> {
        let newest = self.entries.iter().rfind(|entry| !entry.is_freed);
        if let Some(newest) = newest.filter(|_| lacks_space) {
            return Some(Ddl::Purge(Purge::ForSpace { through: newest.version }));
        }
        self.entries.iter().any(|entry| entry.until() <= now).then_some(Ddl::Purge(Purge::Expired(now)))
    }
}

impl Schema {
    /// The keyspaces that need replicas: those that exist, and the dropped ones whose rows stay.
    pub fn placed_keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.values().chain(self.retention.keyspaces())
    }

    /// Whether `table` [is gone](Self::has_dropped), and can never return.
    pub fn has_discarded(&self, table: TableId) -> bool {
        self.has_dropped(table) && self.retention.tables().all(|(_, retained)| retained.id != table)
    }

    /// The tables that UNDROP has returned since the version `old`.
    pub fn returned_since<'s>(&'s self, old: &'s Self) -> impl Iterator<Item = TableId> {
        let has_any = self.retention.returned != old.retention.returned;
        let retained = old.retention.tables().take_while(move |_| has_any).map(|(_, table)| table.id);
        retained.filter(|id| !self.has_dropped(*id))
    }
}
