//! The schemas through which a restore takes a new cluster.
//!
//! The rows are loaded while the keyspaces have other names. One transaction then gives them their own, so that no
//! client sees a partly restored table.

use crate::{BackupId, Manifest};
use cluster::{Cluster, Metadata, State};
use cql_txn::{Keyspace, Layout, Replication, Schema};
use std::collections::BTreeSet;

/// What the names of the keyspaces start with while the backup is restored.
pub fn staging_prefix(backup: BackupId) -> String {
    Keyspace::staging_prefix(backup.0)
}

/// The backup whose restore has staged the keyspaces of `schema`, and has not given them their names.
pub fn unfinished_restore(schema: &Schema) -> Option<BackupId> {
    schema.unfinished_restore().map(BackupId)
}

pub(crate) fn staged_by(keyspace: &str) -> Option<BackupId> {
    Keyspace::staged_by(keyspace).map(BackupId)
}

/// A digest of the replicas of all keyspaces. `None` while one lacks its shards, moves or has a fenced replica, because
/// rows that are loaded then could miss a replica.
pub fn placement(cluster: &Cluster, schema: &Schema) -> Option<i64> {
    let groups: BTreeSet<u8> = schema.keyspaces.values().map(|of| of.replication.group()).collect();
    let shards = || cluster.topology.shards().iter().filter(|shard| groups.contains(&shard.range.group));
    let is_stable = shards().all(|shard| !shard.is_moving() && shard.latest().current.fenced.is_empty());
    let mut starts = Vec::from_iter(shards().map(|shard| (shard.range.start, shard.range.group, shard.nodes())));
    // Neighbouring shards with the same replicas may be merged at any time.
    starts.dedup_by_key(|(_, group, nodes)| (*group, *nodes));
    (is_stable && cluster.has_placed(schema)).then(|| protocol::murmur3(&cluster::encode(&[], &starts)))
}

pub(crate) fn simple_replication(factor: u8, group: u8) -> Replication {
    let options = [("class", "SimpleStrategy".to_owned()), (Replication::FACTOR, factor.to_string())];
    let options = options.map(|(name, value)| (name.to_owned(), value)).into();
    Replication { factor, options, layout: Some(Layout { group, ..Layout::default() }) }
}

/// Fails if the cluster has too few nodes for the replicas of `keyspace`.
pub(crate) fn check_factors(keyspace: &Keyspace, metadata: &Metadata) -> Result<(), String> {
    let mut factors = Vec::new();
    // A keyspace of the first release may have any name for its only data centre.
    if keyspace.replication.layout.is_some() {
        factors.extend(keyspace.replication.data_centres().map(|(name, of)| (Some(name), of)));
    }
    factors.push((None, keyspace.replication.factor));
    for (site, wanted) in factors {
        let nodes = metadata.nodes().filter(|(_, member)| member.state == State::Normal);
        let count = nodes.filter(|(_, member)| site.is_none_or(|name| name == member.site.data_centre)).count();
        if count < usize::from(wanted) {
            let location = site.map(|name| format!(" in data centre {name:?}")).unwrap_or_default();
            return Err(format!(
                "keyspace {} has {wanted} replicas{location}, where this cluster has {count} nodes",
                keyspace.name.escape_debug()
            ));
        }
    }
    Ok(())
}

/// The schema of a backup, fitted to a new cluster.
#[derive(Debug)]
pub struct Restore {
    schema: Schema,
    prefix: String,
}

impl Restore {
    /// `factor` replaces the replication of every keyspace.
    pub fn new(manifest: &Manifest, metadata: &Metadata, factor: Option<u8>) -> Result<Self, String> {
        let mut schema = Schema::decode(&manifest.schema).map_err(|error| error.to_string())?;
        schema.largest_group = metadata.group;
        schema.retention = Default::default();
        schema.feed.lineage = Some(manifest.id.0);
        for name in Vec::from_iter(schema.keyspaces.keys().cloned()) {
            let keyspace = &mut schema.keyspaces[&name];
            if let Some(factor) = factor {
                // The group is a part of every key.
                keyspace.replication = simple_replication(factor, keyspace.replication.group());
            }
        }
        Ok(Self { schema, prefix: staging_prefix(manifest.id) })
    }

    /// Describes each keyspace for which the cluster has too few nodes.
    pub fn shortages(&self, metadata: &Metadata) -> Vec<String> {
        self.schema.keyspaces.values().filter_map(|keyspace| check_factors(keyspace, metadata).err()).collect()
    }

    /// Makes the feed's cursors differ from those after any other restore of this backup.
    #[must_use]
    pub fn begun_at(mut self, now: protocol::Hlc) -> Self {
        if let Some(lineage) = &mut self.schema.feed.lineage {
            *lineage ^= now.0;
        }
        self
    }

    /// The schema under which the rows are loaded, as the version after `current`; `None` if that is it already. Fails if
    /// the cluster is neither new nor in the middle of this restore.
    pub fn staged(&self, current: &Schema) -> Result<Option<Schema>, String> {
        let mut staged = Schema::clone(&self.schema);
        let renamed = std::mem::take(&mut staged.keyspaces).into_iter().map(|(_, mut keyspace)| {
            keyspace.name.insert_str(0, &self.prefix);
            (keyspace.name.clone(), keyspace)
        });
        staged.keyspaces = renamed.collect();
        staged.version = current.version;
        // A capture may start or stop at any time.
        staged.feed = current.feed;
        if staged == *current {
            return Ok(None);
        }
        // Nodes remove the rows of every table id that was dropped.
        if current.keyspaces.is_empty() && current.dropped_tables().assigned.is_empty() {
            staged.version += 1;
            staged.feed = self.schema.feed.replacing(current.feed);
            return Ok(Some(staged));
        }
        Err(match current.keyspaces.keys().next() {
            Some(name) if name.starts_with(&self.prefix) => {
                "this restore was begun with another --replication-factor, or the schema has changed since".to_owned()
            }
            Some(name) if name.starts_with("restoring_") => {
                format!(
                    "{name} is from the unfinished restore of another backup, time or choice of tables; repeat that command, or use a new cluster"
                )
            }
            Some(name) => {
                format!(
                    "the cluster has the keyspace {name}; a restore needs a new cluster, or --table or --keyspace with --as"
                )
            }
            None => "the cluster has had tables; a restore needs a new cluster".to_owned(),
        })
    }

    /// The schema that ends the restore, as the version after `current`.
    pub fn published(&self, current: &Schema) -> Schema {
        let mut schema = Schema::clone(&self.schema);
        schema.version = current.version + 1;
        schema.feed = schema.feed.replacing(current.feed);
        schema
    }

    /// Whether `current` has the keyspaces with which this restore ends, apart from the progress of builds and jobs.
    pub fn is_published(&self, current: &Schema) -> bool {
        let mut keyspaces = current.keyspaces.clone();
        let has_jobs = |table: &cql_txn::Table| table.jobs().next().is_some() || table.unerased_columns().is_some();
        let may_progress = |table: &cql_txn::Table| table.is_followed() || table.view().is_some() || has_jobs(table);
        for (keyspace, table) in self.schema.tables().filter(|(_, table)| may_progress(table)) {
            if let Some(found) = keyspaces.get_mut(&keyspace.name).and_then(|of| of.tables.get_mut(&table.name)) {
                found.options.clone_from(&table.options);
            }
        }
        keyspaces == self.schema.keyspaces
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_whole_backup_id_is_staged() {
        assert_eq!(staged_by(&(staging_prefix(BackupId(0xab)) + "my_shop")), Some(BackupId(0xab)));
        for name in ["shop", "restoring_", "restoring_old_cars", "restoring_ab_shop", "other_00000000000000ab_shop"] {
            assert_eq!(staged_by(name), None, "{name}");
        }
    }
}
