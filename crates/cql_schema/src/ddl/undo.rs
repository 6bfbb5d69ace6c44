//! Execution of the statements that keep, return and free the rows of dropped tables. The error texts are part of the DDL
//! format.

use super::index::free_name;
use super::{Change, ChangeKind, Ddl, KEYSPACES_MAX, TABLES_MAX, exists, invalid};
use crate::{Keyspace, Removal, Retained, Schema, Storage, Table};
use cql_value::error::Error;
use protocol::{Micros, invariant};
use serde::{Deserialize, Serialize};

/// The most statements that can be undone: for one table name, for keyspaces, and in all. A new one replaces the oldest.
/// The first limit keeps a test suite's TRUNCATE from replacing the others, and the second bounds the idle shards.
const SAME_NAME_MAX: usize = 8;
const DROPPED_KEYSPACES_MAX: usize = 16;
const ENTRIES_MAX: usize = 1024;
/// The most bytes of definitions besides those of the newest statement.
const BYTES_MAX: usize = 2 << 20;

const NOT_KEPT: &str = "rows are kept for a day, for transactional tables with allow_auto_snapshot = true; see \
                        accord.dropped";

/// The rows that a [`Ddl::Purge`] frees.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Purge {
    /// PURGE TABLE or PURGE KEYSPACE
    Named {
        /// The keyspace name.
        keyspace: String,
        /// `None` for all that the keyspaces of that name have had.
        table: Option<String>,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// PURGE ALL
    All,
    /// Those whose day has ended by this time since the Unix epoch.
    Expired(Micros),
    /// All that a node has found when it was short of disk space. They stay listed.
    ForSpace {
        /// The newest [`Retained::version`] that it has found.
        through: u64,
    },
}

impl Ddl {
    /// If the statement removes rows that can be kept, or a table's name: the same, with its time.
    pub fn retaining_from(&self, schema: &Schema, at: Micros) -> Option<Self> {
        let leaves_a_record = matches!(self, Self::DropTable { .. }) || schema.removed_by(self).is_some();
        leaves_a_record.then(|| Self::Retaining(Box::new(self.clone()), at))
    }

    /// What an UNDROP does not bring back.
    pub fn undo_warnings(&self, schema: &Schema) -> Vec<String> {
        let Self::Undrop { keyspace, table, .. } = self else { return Vec::new() };
        let Ok(index) = schema.find_retained(keyspace, table.as_deref()) else { return Vec::new() };
        let entry = &schema.retention.entries[index];
        let mut warnings = Vec::new();
        if let Removal::Keyspace(lost) = &entry.removal
            && !lost.is_empty()
        {
            warnings.push(format!("the rows of these tables were not kept, so they are missing: {}", lost.join(", ")));
        }
        if entry.keyspace.tables.values().any(Table::is_marked_for_feed) {
            warnings.push("cdc is off now; turn it on, and start the consumers again from a snapshot".to_owned());
        }
        warnings
    }
}

impl Table {
    fn may_be_retained(&self) -> bool {
        self.storage() == Storage::Accord && self.allows_auto_snapshot()
    }
}

impl Schema {
    /// Keeps what `ddl`, which has made this schema of `old`, has removed.
    pub(super) fn retain(&mut self, old: &Self, ddl: &Ddl, at: Micros) {
        if let Ddl::DropTable { keyspace, name, .. } = ddl
            && let Some(table) = old.table(keyspace, name)
        {
            self.record_former(keyspace, table);
        }
        let Some((removal, mut keyspace)) = old.removed_by(ddl) else { return };
        for name in Vec::from_iter(keyspace.tables.keys().cloned()) {
            if keyspace.tables[&name].build().quoting_reason().is_some() {
                keyspace.tables[&name].redact();
            }
        }
        let bytes = rmp_serde::to_vec(&keyspace).expect("encoding into a vector cannot fail").len();
        let entry = Retained { version: self.version, at, removal, keyspace, is_freed: false, bytes };
        let is_alike = |other: &Retained| match entry.table_name() {
            Some(name) => other.table_name() == Some(name) && other.keyspace.id == entry.keyspace.id,
            None => other.table_name().is_none(),
        };
        let alike_max = if entry.table_name().is_some() { SAME_NAME_MAX } else { DROPPED_KEYSPACES_MAX };
        let entries = &mut self.retention.entries;
        if entries.iter().filter(|other| is_alike(other)).count() >= alike_max
            && let Some(oldest) = entries.iter().position(is_alike)
        {
            entries.remove(oldest);
        }
        while entries.len() >= ENTRIES_MAX || entries.iter().map(|other| other.bytes).sum::<usize>() > BYTES_MAX {
            entries.pop_front();
        }
        entries.push_back(entry);
        self.discard_orphans();
    }

    /// What of this schema can be kept if `ddl` is applied.
    fn removed_by(&self, ddl: &Ddl) -> Option<(Removal, Keyspace)> {
        let (Ddl::DropKeyspace { name: keyspace, .. }
        | Ddl::DropTable { keyspace, .. }
        | Ddl::Truncate { keyspace, .. }) = ddl
        else {
            return None;
        };
        let of = self.keyspaces.get(keyspace).filter(|_| Keyspace::staged_by(keyspace).is_none())?;
        if let Ddl::DropTable { name, .. } | Ddl::Truncate { name, .. } = ddl {
            let base = of.tables.get(name).filter(|table| table.may_be_retained())?;
            let removal = if let Ddl::Truncate { .. } = ddl { Removal::Rows } else { Removal::Table };
            return Some((removal(name.clone()), of.with_only(base, name)));
        }
        let mut kept = of.clone();
        let mut lost = Vec::new();
        for base in of.tables.values().filter(|table| table.view().is_none() && !table.may_be_retained()) {
            for name in base.view_names().chain([base.name.as_str()]) {
                kept.tables.remove(name);
            }
            lost.push(base.name.clone());
        }
        let has_earlier = self.retention.tables().any(|(earlier, _)| earlier.id == of.id);
        (has_earlier || !kept.tables.is_empty()).then_some((Removal::Keyspace(lost), kept))
    }

    /// Removes the tables whose keyspace can never return, because no replica need have their rows any more.
    fn discard_orphans(&mut self) {
        let placed = Vec::from_iter(self.placed_keyspaces().map(|keyspace| keyspace.id));
        self.retention.entries.retain(|entry| entry.is_freed || placed.contains(&entry.keyspace.id));
    }

    /// Whether `entry` is of the dropped keyspace with this name, or of this table of the present one.
    fn is_named(&self, entry: &Retained, keyspace: &str, table: Option<&str>) -> bool {
        entry.table_name() == table
            && match table {
                Some(_) => self.keyspaces.get(keyspace).is_some_and(|of| of.id == entry.keyspace.id),
                None => entry.keyspace.name == keyspace,
            }
    }

    /// The index of the newest entry with this name.
    fn find_retained(&self, keyspace: &str, table: Option<&str>) -> Result<usize, Error> {
        let entries = &self.retention.entries;
        let title = title(keyspace, table);
        match entries.iter().rposition(|entry| self.is_named(entry, keyspace, table)) {
            Some(index) if entries[index].is_freed => Err(invalid(format!(
                "the rows of {title} were freed, because a node was short of disk space; restore a backup"
            ))),
            Some(index) => Ok(index),
            None if table.is_some() && self.retention.keyspaces().any(|dropped| dropped.name == keyspace) => {
                Err(invalid(format!("no rows of {title} are kept, but its keyspace was dropped; run UNDROP KEYSPACE")))
            }
            None => Err(invalid(format!("no rows of {title} are kept; {NOT_KEPT}"))),
        }
    }

    pub(super) fn undrop(&mut self, keyspace: &str, table: Option<&str>, to: Option<&str>) -> Result<Change, Error> {
        let index = self.find_retained(keyspace, table)?;
        let retained = self.retention.entries.remove(index).keyspace;
        let name = to.or(table).unwrap_or(keyspace);
        let is_taken =
            if table.is_some() { self.table(keyspace, name).is_some() } else { self.keyspaces.contains_key(name) };
        if is_taken && to.is_none() {
            let title = title(keyspace, table);
            return Err(invalid(format!("{title} exists; add AS and another name for the rows that were removed")));
        }
        if self.table_count() + retained.tables.len() > TABLES_MAX {
            return Err(invalid(format!("there would be more than {TABLES_MAX} tables; drop some first")));
        }
        self.retention.returned += retained.tables.len() as u64;
        if let Some(table) = table {
            let renamed = retained.with_only(&retained.tables[table], name);
            if !is_taken {
                self.check_name_reused(keyspace, &renamed.tables[name]).map_err(invalid)?;
            }
            self.return_tables(keyspace, &renamed)?;
            return Ok(Change::of(ChangeKind::Created, keyspace, name));
        }
        if is_taken {
            return Err(exists(name, ""));
        }
        if self.keyspaces.len() >= KEYSPACES_MAX {
            return Err(invalid(format!("there are {KEYSPACES_MAX} keyspaces already; drop one first")));
        }
        let renamed = Keyspace { name: name.to_owned(), ..retained.with_types_in(name) };
        self.keyspaces.insert(name.to_owned(), Keyspace { tables: Default::default(), ..renamed.clone() });
        self.return_tables(name, &renamed)?;
        Ok(Change::of(ChangeKind::Created, name, ""))
    }

    /// Adds the tables of `retained` to `keyspace`, under their old ids.
    fn return_tables(&mut self, keyspace: &str, retained: &Keyspace) -> Result<(), Error> {
        let target = &mut self.keyspaces[keyspace];
        invariant!(target.id == retained.id, "the rows of a table stay in the replication group of their keyspace");
        for (name, table) in &retained.tables {
            if target.tables.contains_key(name) {
                return Err(exists(keyspace, name));
            }
            let mut table = table.with_types_of(target).map_err(|ty| {
                invalid(format!("table {name} needs type {keyspace}.{ty} with its old fields; create that first"))
            })?;
            // The replicas have removed the entries of its secondary indexes.
            table.renew_indexes(&mut self.next_table, |_| true);
            for index in &mut table.indexes {
                index.name = free_name(target, &index.name);
            }
            table.indexes.sort_by(|one, other| one.name.cmp(&other.name));
            if table.is_marked_for_feed() {
                table.remove_feed();
            }
            table.return_jobs(self.version + 1);
            target.tables.insert(name.clone(), table);
        }
        Ok(())
    }

    pub(super) fn purge(&mut self, purge: &Purge) -> Result<Change, Error> {
        let mut entries = self.retention.entries.clone();
        match purge {
            Purge::Named { keyspace, table: None, .. } => entries.retain(|entry| {
                entry.keyspace.name != *keyspace
                    && self.keyspaces.get(keyspace).is_none_or(|of| of.id != entry.keyspace.id)
            }),
            Purge::Named { keyspace, table, .. } => {
                entries.retain(|entry| !self.is_named(entry, keyspace, table.as_deref()));
            }
            Purge::All => entries.clear(),
            Purge::Expired(now) => entries.retain(|entry| entry.until() > *now),
            Purge::ForSpace { through } => {
                for entry in entries.iter_mut().filter(|entry| entry.version <= *through) {
                    entry.keyspace.tables.clear();
                    entry.is_freed = true;
                }
            }
        }
        if entries != self.retention.entries {
            self.retention.entries = entries;
            self.discard_orphans();
            return Ok(Change::of(ChangeKind::Updated, "", ""));
        }
        match purge {
            Purge::Named { keyspace, table, if_exists: false } => {
                Err(invalid(format!("no rows of {} are kept; {NOT_KEPT}", title(keyspace, table.as_deref()))))
            }
            _ => Ok(Change::of(ChangeKind::Nothing, "", "")),
        }
    }
}

fn title(keyspace: &str, table: Option<&str>) -> String {
    table.map_or_else(|| format!("keyspace {keyspace}"), |table| format!("table {keyspace}.{table}"))
}
