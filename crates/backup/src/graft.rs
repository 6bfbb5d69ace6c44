//! The schemas through which a restore takes one table into a cluster that is in use.
//!
//! The rows are loaded into a new table in a keyspace of its own, which shares the shards of the target keyspace. One
//! transaction then moves the table there, so that no client sees it partly restored.

use crate::{BackupId, TableName, staging_prefix};
use cql_txn::{Keyspace, Schema, Table, is_system_keyspace};
use protocol::{Entry, Key, TableId};

/// One table of a backup, and its new name.
#[derive(Debug)]
pub struct Graft {
    source: Keyspace,
    table: Table,
    target: TableName,
    staging: String,
}

impl Graft {
    /// `schema` has only the table to restore.
    pub fn new(backup: BackupId, schema: &Schema, target: TableName) -> Result<Self, String> {
        let (source, table) = schema.tables().next().ok_or("the backup has no such table")?;
        let is_name =
            |name: &str| (1..=48).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        if !is_name(&target.1) {
            return Err("the new name of a table has 1 to 48 letters, digits and underscores".to_owned());
        }
        let staging = staging_prefix(backup) + &target.0;
        Ok(Self { source: source.clone(), table: table.clone(), target, staging })
    }

    /// The names of the table's indexes. They are left out, because the original table may still have them.
    pub fn omitted_indexes(&self) -> impl Iterator<Item = &str> {
        self.table.indexes.iter().map(|index| &*index.name)
    }

    fn target_keyspace<'s>(&self, current: &'s Schema) -> Result<&'s Keyspace, String> {
        let keyspace = self.target.0.escape_debug();
        let name = &self.target.1;
        let found = match current.keyspaces.get(&self.target.0) {
            Some(found) => found,
            None if is_system_keyspace(&self.target.0) => {
                return Err(format!("{keyspace} is a system keyspace; choose another"));
            }
            None => return Err(format!("keyspace {keyspace} does not exist; create it first")),
        };
        if found.tables.contains_key(name) {
            return Err(format!("table {keyspace}.{name} exists; choose another name"));
        }
        let mut used = self.table.columns.iter().flat_map(|column| column.ty.named_user_types());
        match used.find(|ty| found.types.get(&ty.name) != Some(ty)) {
            None => Ok(found),
            Some(ty) => Err(format!(
                "the table needs the type {}.{} as it was then; restore it into that keyspace, or into a new cluster",
                self.source.name.escape_debug(),
                ty.name.escape_debug()
            )),
        }
    }

    /// The schema under which the rows are loaded, as the version after `current`; `None` if that has the table already.
    pub fn staged(&self, current: &Schema) -> Result<Option<Schema>, String> {
        let target = self.target_keyspace(current)?;
        if self.place(current).is_some() {
            return Ok(None);
        }
        let mut staged = current.clone();
        staged.version += 1;
        let (id, table_id) = staged.take_ids();
        let mut table = Table { id: table_id, name: self.target.1.clone(), indexes: Vec::new(), ..self.table.clone() };
        // A consumer would get later changes without the rows.
        table.remove_feed();
        let tables = [(table.name.clone(), table)].into_iter().collect();
        staged
            .keyspaces
            .insert(self.staging.clone(), Keyspace { id, name: self.staging.clone(), tables, ..target.clone() });
        Ok(Some(staged))
    }

    /// The id and the replication group of the staged table.
    pub fn place(&self, current: &Schema) -> Option<(TableId, u8)> {
        let table = current.table(&self.staging, &self.target.1)?;
        Some((table.id, current.keyspaces[&self.staging].replication.group()))
    }

    /// Moves the table's entries to its [`Self::place`], and removes all others.
    pub fn relocate(&self, (table, group): (TableId, u8), entries: &mut Vec<(Key, Entry)>) {
        entries.retain(|(key, _)| key.table == self.table.id);
        for (key, _) in entries {
            key.table = table;
            key.routing.group = group;
        }
    }

    /// The schema that ends the restore, as the version after `current`. The rows must have been loaded at `place`.
    pub fn published(&self, current: &Schema, place: (TableId, u8)) -> Result<Schema, String> {
        let is_intact =
            self.place(current) == Some(place) && self.target_keyspace(current)?.replication.group() == place.1;
        let mut schema = current.clone();
        schema.version += 1;
        let staged = schema.keyspaces.remove(&self.staging).filter(|_| is_intact);
        let staged = staged.ok_or("the keyspace was dropped or truncated meanwhile")?;
        schema.keyspaces[&self.target.0].tables.extend(staged.tables);
        Ok(schema)
    }
}
