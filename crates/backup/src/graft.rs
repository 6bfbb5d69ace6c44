//! The schemas through which a restore takes one table or one keyspace into a cluster that is in use.
//!
//! The rows are loaded into new tables in a staging keyspace. For a table, that keyspace shares the shards of the target
//! keyspace. One transaction then moves the table or renames the keyspace, so that no client sees it partly restored.

use crate::restore::{check_factors, simple_replication, staged_by};
use crate::{BackupId, TableName, staging_prefix};
use cluster::Metadata;
use cql_txn::{Keyspace, Schema, Table, is_system_keyspace, quote_name};
use protocol::{Entry, Key, TableId};
use std::collections::BTreeMap;

/// The longest name that a statement on a view accepts.
const VIEW_NAME_MAX: usize = 222;

/// One table or keyspace of a backup, and its new name.
#[derive(Debug)]
pub struct Graft {
    /// As the backup has it, but with only the tables to restore, which have their new names.
    source: Keyspace,
    /// The keyspace that has the tables in the end.
    keyspace: String,
    /// The new name of the only table; `None` if the whole keyspace is restored.
    table: Option<String>,
    /// Whether that table gets another name or keyspace.
    is_copy: bool,
    staging: String,
}

/// Where the rows of a [`Graft`] are loaded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// The ids of the staged tables, by their ids in the backup.
    tables: BTreeMap<TableId, TableId>,
    group: u8,
}

impl Place {
    /// The new id of the backup's table `old`, if that is restored.
    pub fn table(&self, old: TableId) -> Option<TableId> {
        self.tables.get(&old).copied()
    }

    /// The replication group of the new tables.
    pub fn group(&self) -> u8 {
        self.group
    }
}

fn check_name(kind: &str, name: &str) -> Result<(), String> {
    if (1..=48).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(());
    }
    Err(format!("the new name of a {kind} has 1 to 48 letters, digits and underscores"))
}

impl Graft {
    /// `schema` has only the table to restore, with its views and unique indexes.
    pub fn new(backup: BackupId, schema: &Schema, target: TableName) -> Result<Self, String> {
        let (source, table) =
            schema.tables().find(|(_, table)| table.view().is_none()).ok_or("the backup has no such table")?;
        check_name("table", &target.1)?;
        let is_copy = target.0 != source.name || target.1 != table.name;
        let renamed = source.with_only(table, &target.1);
        if let Some(view) = renamed.tables.values().filter_map(Table::view).find(|view| view.name.len() > VIEW_NAME_MAX)
        {
            let title = view.title(&target.0);
            return Err(format!(
                "the name of {} would be too long; choose a shorter one for the table",
                title.escape_debug()
            ));
        }
        Ok(Self { is_copy, ..Self::to(backup, renamed, target.0, Some(target.1))? })
    }

    /// `schema` has only the keyspace to restore. `factor` replaces its replication.
    pub fn of_keyspace(
        backup: BackupId,
        schema: &Schema,
        new_name: String,
        factor: Option<u8>,
    ) -> Result<Self, String> {
        let mut source = schema.keyspaces.values().next().ok_or("the backup has no such keyspace")?.clone();
        check_name("keyspace", &new_name)?;
        // A keyspace of the first release is placed by its factor alone, whatever data centre it names.
        if factor.is_some() || source.replication.layout.is_none() {
            source.replication = simple_replication(factor.unwrap_or(source.replication.factor), 0);
        }
        Self::to(backup, source, new_name, None)
    }

    fn to(backup: BackupId, source: Keyspace, keyspace: String, table: Option<String>) -> Result<Self, String> {
        if staged_by(&keyspace).is_some() {
            return Err(format!("{} is the name of an unfinished restore; choose another", keyspace.escape_debug()));
        }
        let staging = staging_prefix(backup) + &keyspace;
        Ok(Self { source, keyspace, table, is_copy: false, staging })
    }

    /// Fails if the cluster has too few nodes for the new keyspace.
    pub fn check_nodes(&self, metadata: &Metadata) -> Result<(), String> {
        if self.table.is_some() { Ok(()) } else { check_factors(&self.source, metadata) }
    }

    /// The indexes that the new tables lack in the `published` schema.
    pub fn omitted_indexes(&self, published: &Schema) -> Vec<&str> {
        let mut omitted = Vec::new();
        for (table, index) in self.source.indexes() {
            let new = published.table(&self.keyspace, &table.name);
            if new.is_some_and(|new| new.indexes.iter().all(|kept| kept.name != index.name)) {
                omitted.push(&*index.name);
            }
        }
        omitted
    }

    /// What the operator should know about the feeds and the types of the new tables.
    pub fn warnings(&self, current: &Schema) -> Vec<String> {
        let mut warnings = Vec::new();
        for table in self.source.tables.values() {
            if let Some(view) = table.view() {
                if self.is_copy {
                    warnings.push(format!("the new table comes with {}", view.title(&self.keyspace).escape_debug()));
                }
                continue;
            }
            let name = format!("{}.{}", self.keyspace, table.name);
            let name = name.escape_debug();
            if table.has_feed() && self.keeps_feed() {
                warnings
                    .push(format!("the feed lacks the restored rows of {name}; start its consumers from a snapshot"));
            } else if table.has_feed() {
                warnings.push(format!("table {name} has cdc = false"));
            }
            let target = current.keyspaces.get(&self.keyspace).filter(|_| self.keyspace == self.source.name);
            if target.and_then(|target| table.with_types_of(target).ok()).is_some_and(|fitted| fitted != *table) {
                warnings.push(format!(
                    "table {name} has its user types as they are now; fields are matched by position, and new ones are null"
                ));
            }
        }
        warnings
    }

    /// A restored table with a feed sends its consumers to a snapshot. A copy beside the original must not do that to the
    /// consumers of the keyspace.
    fn keeps_feed(&self) -> bool {
        !self.is_copy
    }

    /// `table` with the user types of `target`, and with the indexes whose names are free there. A copy leaves those names
    /// to the original.
    fn fitted(&self, table: &Table, target: &Keyspace) -> Result<Table, String> {
        let is_unique_index = |name: &str| {
            target.tables.values().filter_map(Table::view).any(|view| view.is_unique() && view.name == name)
        };
        let mut table = table.clone();
        table
            .indexes
            .retain(|index| !self.is_copy && target.index(&index.name).is_none() && !is_unique_index(&index.name));
        table.with_types_of(target).and_then(|fitted| self.check_compared_types(fitted)).map_err(|ty| {
            format!(
                "keyspace {} has no type {} that reads the table's values; restore the table with the types that it had, \
                 by `restore --keyspace {} --as NEW_KEYSPACE`",
                target.name.escape_debug(),
                ty.escape_debug(),
                quote_name(&self.source.name)
            )
        })
    }

    /// Fails with the name of a type that has changed since the backup, although a unique index or the WHERE of a view may
    /// compare its values.
    fn check_compared_types(&self, fitted: Table) -> Result<Table, String> {
        let source = self.source.with_types_in(&self.keyspace);
        let Some(base) = source.tables.get(&fitted.name) else { return Ok(fitted) };
        for (old, _) in base.columns.iter().zip(&fitted.columns).filter(|(old, new)| old.ty != new.ty) {
            let is_key = base.partition_key().contains(old) || base.clustering().contains(old);
            if source.views_of(base).any(|(_, view)| is_key || view.compares(old).unwrap_or(true)) {
                return Err(old.ty.cql_name().into_owned());
            }
        }
        Ok(fitted)
    }

    /// Fails if `target` has the name of one of the table's views or unique indexes.
    fn check_view_names(&self, target: &Keyspace) -> Result<(), String> {
        for table in self.source.tables.values() {
            let Some(view) = table.view() else { continue };
            if target.tables.contains_key(&table.name) || view.is_unique() && target.index(view.name).is_some() {
                let title = view.title(&self.keyspace);
                return Err(format!(
                    "the name of the table's {} is taken; choose another name for the table",
                    title.escape_debug()
                ));
            }
        }
        Ok(())
    }

    /// The keyspace that gets a single table. Fails if the new name cannot be taken.
    fn target<'s>(&self, current: &'s Schema) -> Result<Option<&'s Keyspace>, String> {
        let keyspace = self.keyspace.escape_debug();
        match (current.keyspaces.get(&self.keyspace), &self.table) {
            (None, _) if is_system_keyspace(&self.keyspace) => {
                Err(format!("{keyspace} is a system keyspace; choose another"))
            }
            (None, Some(_)) => Err(format!("keyspace {keyspace} does not exist; create it first")),
            (Some(_), None) => Err(format!("keyspace {keyspace} exists; choose another name")),
            (Some(found), Some(name)) if found.tables.contains_key(name) => {
                Err(format!("table {keyspace}.{name} exists; choose another name"))
            }
            (Some(found), Some(_)) => self.check_view_names(found).map(|()| Some(found)),
            (None, None) => Ok(None),
        }
    }

    /// The staging keyspace before it has its ids.
    fn template(&self, target: Option<&Keyspace>) -> Result<Keyspace, String> {
        let mut template = match target {
            Some(target) => Keyspace { tables: self.source.tables.clone(), ..target.clone() },
            None => self.source.with_types_in(&self.keyspace),
        };
        template.name.clone_from(&self.staging);
        for (_, mut table) in std::mem::take(&mut template.tables) {
            if !self.keeps_feed() {
                table.remove_feed();
            }
            if let Some(target) = target {
                table = self.fitted(&table, target)?;
            }
            template.tables.insert(table.name.clone(), table);
        }
        Ok(template)
    }

    /// Whether an unfinished restore of another state to the same name has staged `keyspace`.
    fn supersedes(&self, keyspace: &Keyspace) -> bool {
        keyspace.name != self.staging
            && staged_by(&keyspace.name).is_some_and(|other| keyspace.name == staging_prefix(other) + &self.keyspace)
            && self.table.as_ref().is_none_or(|name| {
                keyspace.tables.values().all(|staged| staged.name == *name || staged.view().is_some())
            })
    }

    /// The schema under which the rows are loaded, as the version after `current`; `None` if that is it already.
    pub fn staged(&self, current: &Schema) -> Result<Option<Schema>, String> {
        let target = self.target(current)?;
        let template = self.template(target)?;
        let mut staged = current.clone();
        for superseded in current.keyspaces.values().filter(|keyspace| self.supersedes(keyspace)) {
            staged.keyspaces.remove(&superseded.name);
        }
        // Since the last attempt, the target keyspace may have been created again, or another factor chosen.
        let can_continue = self.place(current).is_some_and(|place| match target {
            Some(target) => target.replication.group() == place.group,
            None => current.keyspaces[&self.staging].replication.options == template.replication.options,
        });
        // This attempt may leave out a table that the last has loaded in part.
        if !can_continue || current.keyspaces[&self.staging].tables.len() != template.tables.len() {
            staged.keyspaces.remove(&self.staging);
            staged.add_staged(template, target.is_some()).map_err(|error| error.to_string())?;
        } else if staged.keyspaces.len() == current.keyspaces.len() {
            return Ok(None);
        }
        staged.version += 1;
        Ok(Some(staged))
    }

    /// The ids and the replication group of the staged tables; `None` if one is missing.
    pub fn place(&self, current: &Schema) -> Option<Place> {
        self.place_in(current.keyspaces.get(&self.staging)?)
    }

    fn place_in(&self, keyspace: &Keyspace) -> Option<Place> {
        let ids = |table: &Table| Some((table.id, keyspace.tables.get(&table.name)?.id));
        let tables = self.source.tables.values().map(ids).collect::<Option<_>>()?;
        Some(Place { tables, group: keyspace.replication.group() })
    }

    /// Moves the entries of the tables to their [`Self::place`], and removes all others.
    pub fn relocate(&self, place: &Place, entries: &mut Vec<(Key, Entry)>) {
        entries.retain(|(key, _)| place.tables.contains_key(&key.table));
        for (key, _) in entries {
            key.table = place.tables[&key.table];
            key.routing.group = place.group;
        }
    }

    /// The schema that ends the restore, as the version after `current`. The rows must have been loaded at `place`.
    pub fn published(&self, current: &Schema, place: &Place) -> Result<Schema, String> {
        let target = self.target(current)?;
        let is_intact = self.place(current).as_ref() == Some(place)
            && target.is_none_or(|target| target.replication.group() == place.group);
        let mut schema = current.clone();
        schema.version += 1;
        let staged = schema.keyspaces.remove(&self.staging).filter(|_| is_intact);
        let staged = staged.ok_or("the keyspace was dropped or truncated meanwhile")?;
        if let Some(target) = target {
            // ALTER TYPE does not reach into the staging keyspace.
            for name in self.source.tables.keys() {
                let table = self.fitted(&staged.tables[name], target)?;
                schema.keyspaces[&self.keyspace].tables.insert(name.clone(), table);
            }
        } else {
            schema.keyspaces.insert(self.keyspace.clone(), Keyspace { name: self.keyspace.clone(), ..staged });
        }
        Ok(schema)
    }

    /// Whether the tables that were loaded at `place` have their new names.
    pub fn is_published(&self, current: &Schema, place: &Place) -> bool {
        current.keyspaces.get(&self.keyspace).and_then(|keyspace| self.place_in(keyspace)).as_ref() == Some(place)
    }
}
