//! The state that a restore produces: a full backup, the changes after it up to some time, and perhaps only some tables.

use crate::restore::staged_by;
use crate::{BackupId, Manifest, Segment, Stage};
use cluster::Register;
use cql_txn::{CqlSemantics, REQUESTS_TABLE, Schema, SchemaLog};
use protocol::{ChangeKey, ChangeKind, Entry, Hlc, Key, RowFormat, TableId};
use std::collections::BTreeSet;

/// A keyspace and a table.
pub type TableName = (String, String);

/// The tables that get rows without a change in the feed: by a change of mode, or by a restore.
pub fn bypasses_feed(schema: &Schema) -> impl Iterator<Item = TableId> {
    let is_bypassed = |(keyspace, table): &(&cql_txn::Keyspace, &cql_txn::Table)| {
        table.mode_change().is_some() || staged_by(&keyspace.name).is_some()
    };
    schema.tables().filter(is_bypassed).map(|(_, table)| table.id)
}

/// The schema and the roles at a time, and which entries belong to it.
#[derive(Debug)]
pub struct Moment {
    manifest: Manifest,
    schema: Schema,
    /// The execution times of the changes that the full backup lacks.
    times: std::ops::Range<Hlc>,
    /// The tables that have got rows which the segments lack.
    bypassed: BTreeSet<TableId>,
    /// The stage, table and group of the entries to restore.
    kept: BTreeSet<(Stage, TableId, u8)>,
}

impl Moment {
    /// Starts from a full backup. `until` (exclusive) is not before its point.
    pub fn new(full: &Manifest, until: Hlc) -> Result<Self, String> {
        let schema = Schema::decode(&full.schema).map_err(|error| error.to_string())?;
        let bypassed = if until.0 > full.point_us { bypasses_feed(&schema).collect() } else { BTreeSet::new() };
        Ok(Self { manifest: full.clone(), schema, times: Hlc(full.point_us)..until, bypassed, kept: BTreeSet::new() })
    }

    /// Takes the schema and the roles from the next segment.
    pub fn follow(&mut self, segment: &Segment) -> Result<(), String> {
        if segment.cluster_id != self.manifest.cluster_id {
            return Err("it is of another cluster than the full backup".to_owned());
        }
        for (key, write) in &segment.changes {
            let is_due = |key: &ChangeKey<'_>| key.kind != ChangeKind::Rows && self.times.contains(&key.at.hlc());
            // Segments may overlap.
            if !ChangeKey::decode(key).as_ref().is_some_and(is_due)
                || SchemaLog::version_of(write) <= Some(self.schema.version)
            {
                continue;
            }
            let next = Schema::newest(Some(&self.schema), write).map_err(|error| error.to_string())?;
            self.schema = next
                .filter(|next| next.version == self.schema.version + 1)
                .ok_or("a version of the schema is missing")?;
            self.bypassed.extend(bypasses_feed(&self.schema));
        }
        for (_, roles) in segment.roles.iter().filter(|(seen_at, _)| *seen_at < self.times.end) {
            if Register::version_of(roles) > Register::version_of(&self.manifest.roles) {
                self.manifest.roles = roles.clone();
            }
        }
        Ok(())
    }

    /// Ends the following, and keeps only `tables`, or all if there are none. Returns a manifest of that state, whose
    /// sections are those of the full backup.
    pub fn choose(&mut self, tables: &[TableName]) -> Result<Manifest, String> {
        let name = |keyspace: &str, table: &str| format!("{keyspace}.{table}").escape_debug().to_string();
        if let Some((keyspace, table)) = tables.iter().find(|(of, table)| self.schema.table(of, table).is_none()) {
            return Err(format!(
                "the backup has no transactional or quorum table {} at that time",
                name(keyspace, table)
            ));
        }
        for keyspace in Vec::from_iter(self.schema.keyspaces.keys().cloned()) {
            let chosen = Vec::from_iter(tables.iter().filter(|(of, _)| *of == keyspace).map(|(_, table)| table));
            if staged_by(&keyspace).is_some() || (!tables.is_empty() && chosen.is_empty()) {
                self.schema.keyspaces.remove(&keyspace);
            } else if !tables.is_empty() {
                let all = &mut self.schema.keyspaces[&keyspace].tables;
                *all = std::mem::take(all).into_iter().filter(|(name, _)| chosen.contains(&name)).collect();
            }
        }
        for (keyspace, table) in self.schema.tables() {
            if self.bypassed.contains(&table.id) {
                return Err(format!(
                    "table {} has changed its mode or was restored after the last full backup before that time, so the \
                     changes lack its rows; choose another time, or other tables with --table",
                    name(&keyspace.name, &table.name)
                ));
            }
            for stage in Stage::ALL.into_iter().filter(|stage| stage.has(table)) {
                self.kept.insert((stage, table.id, keyspace.group_of(table)));
            }
            if Stage::Transactional.has(table) {
                self.kept.insert((Stage::Transactional, REQUESTS_TABLE, keyspace.group_of(table)));
            }
        }
        let mut manifest = self.manifest.clone();
        manifest.schema = self.schema.encode().into();
        manifest.point_us = self.times.end.0;
        if !tables.is_empty() {
            manifest.policy = protocol::Bytes::default();
        }
        // An interrupted restore continues only with the same state.
        if !tables.is_empty() || !self.times.is_empty() {
            let state = cluster::encode(&[], &(manifest.id, manifest.point_us, tables));
            manifest.id = BackupId(protocol::murmur3(&state).cast_unsigned());
        }
        Ok(manifest)
    }

    /// Removes the entries of a part that are not restored.
    pub fn filter(&self, stage: Stage, entries: &mut Vec<(Key, Entry)>) {
        entries
            .retain(|(key, _)| stage == Stage::Hardened || self.kept.contains(&(stage, key.table, key.routing.group)));
    }

    /// The entries that the changes of a segment merge into the transactional tables. Load them after the full backup and
    /// in order, because a node may purge a tombstone as soon as it has it.
    pub fn entries(&self, segment: &Segment) -> Result<Vec<(Key, Entry)>, String> {
        let mut entries = Vec::new();
        for (key, write) in &segment.changes {
            let key = ChangeKey::decode(key).ok_or("a change is malformed")?;
            if self.times.contains(&key.at.hlc())
                && self.kept.contains(&(Stage::Transactional, key.table, key.routing.group))
            {
                let written = CqlSemantics.entries(key.table, key.at, write).map_err(|error| error.to_string())?;
                entries.extend(written.into_iter().map(|entry| (key.written(), entry)));
            }
        }
        Ok(entries)
    }
}
