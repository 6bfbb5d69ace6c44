//! The state that a restore produces: a full backup, the changes after it up to some time, and perhaps only some tables.

use crate::files::row_times;
use crate::restore::staged_by;
use crate::{BackupId, Files, Manifest, Segment, SegmentId, Span, Stage, Subject};
use cluster::Register;
use cql_txn::{Build, CqlSemantics, REQUESTS_TABLE, Schema, Table};
use protocol::{Bytes, ChangeKey, Entry, Hlc, Key, Micros, RowFormat, TableId};
use std::collections::BTreeSet;

/// A restore also applies the changes of this long before the point of its full backup, where the segments have them. A
/// stored backup may lack a transaction that a coordinator with a slow clock committed below the point after the
/// snapshot.
const OVERLAP: Micros = Micros::from_secs(10);

/// A keyspace and a table.
pub type TableName = (String, String);

/// The tables that get rows without a change in the feed: by a change of mode, or by a restore.
pub fn bypasses_feed(schema: &Schema) -> impl Iterator<Item = TableId> {
    let is_bypassed = |(keyspace, table): &(&cql_txn::Keyspace, &Table)| {
        table.mode_change().is_some() || staged_by(&keyspace.name).is_some()
    };
    schema.tables().filter(is_bypassed).map(|(_, table)| table.id)
}

fn building(schema: &Schema) -> impl Iterator<Item = TableId> {
    schema.tables().filter(|(_, table)| table.build().is_active()).map(|(_, table)| table.id)
}

/// Begins the builds of the views whose rows in the backup may differ from their bases'.
///
/// A salvage may have a transaction in part. The `unfinished` views were being built at or after the point of the `full`
/// backup. The schema may record their progress at an earlier time than that of the writes on which it rests, because only
/// transactions on a common key are certain to execute in the order of their times.
fn restart_builds(schema: &mut Schema, full: &Manifest, unfinished: &BTreeSet<TableId>) {
    // A backup has no rows of a dropped table.
    schema.retention = Default::default();
    for (keyspace, table) in schema.clone().tables() {
        if table.fence().is_some() {
            schema.keyspaces[&keyspace.name].tables[&table.name].remove_fences();
        }
        schema.keyspaces[&keyspace.name].tables[&table.name].restore_jobs();
        if table.is_dropping_columns() {
            schema.keyspaces[&keyspace.name].tables[&table.name].reopen_columns();
        }
        let may_differ =
            full.salvage.is_some() || unfinished.contains(&table.id) || full.omission(Some(table.id)).is_some();
        if table.view().is_some() && may_differ && !matches!(table.build(), Build::Failed(_)) {
            schema.keyspaces[&keyspace.name].restart_build(&table.name);
        }
    }
}

/// The tables that a restore is asked for. The default is all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Choice {
    /// Single tables.
    pub tables: Vec<TableName>,
    /// Keyspaces with all their transactional and quorum tables.
    pub keyspaces: Vec<String>,
}

impl Choice {
    fn is_all(&self) -> bool {
        self.tables.is_empty() && self.keyspaces.is_empty()
    }

    /// Whether `subject` is asked for.
    pub fn has(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Table(name) => self.is_all() || self.keyspaces.contains(&name.0) || self.tables.contains(name),
            Subject::Hardened => self.is_all(),
        }
    }

    /// Identifies the state that `full` gives at `moment`. An interrupted restore continues only with the same state.
    pub fn state_id(&self, full: &Manifest, moment: Hlc) -> BackupId {
        if self.is_all() && moment.0 == full.point_us {
            return full.id;
        }
        let mut state = cluster::encode(&[], &(full.id, moment.0, &self.tables));
        if !self.keyspaces.is_empty() {
            state = cluster::encode(&state, &self.keyspaces);
        }
        BackupId(protocol::murmur3(&state).cast_unsigned())
    }

    /// Fails if `schema` lacks something that is asked for by name.
    fn check(&self, schema: &Schema) -> Result<(), String> {
        let has_keyspace = |name: &str| schema.keyspaces.contains_key(name) && staged_by(name).is_none();
        for (keyspace, table) in &self.tables {
            if let Some(view) = schema.table(keyspace, table).and_then(Table::view) {
                let why = format!(
                    "{} is restored with its base table, so name {keyspace}.{}",
                    view.title(keyspace),
                    view.base
                );
                return Err(format!("{}, which has it at that time", why.escape_debug()));
            }
            if !has_keyspace(keyspace) || schema.table(keyspace, table).is_none() {
                let name = format!("{}.{}", keyspace.escape_debug(), table.escape_debug());
                return Err(format!("the backup has no transactional or quorum table {name} at that time"));
            }
        }
        match self.keyspaces.iter().find(|name| !has_keyspace(name)) {
            Some(name) => Err(format!("the backup has no keyspace {} at that time", name.escape_debug())),
            None => Ok(()),
        }
    }
}

/// The schema and the roles at a time, and which entries belong to it.
#[derive(Clone, Debug)]
pub struct Moment {
    /// That of this state. Its sections are those of the full backup.
    pub manifest: Manifest,
    /// For each replication group, the time below which its changes have been returned.
    loaded: Vec<Hlc>,
    /// The stage, table and group of the entries to restore.
    kept: BTreeSet<(Stage, TableId, u8)>,
}

impl Moment {
    /// The times of the changes that a restore of `moment` applies to the full backup with this `point`.
    pub fn times(point: Hlc, moment: Hlc) -> Span {
        Span { from: Hlc(point.0.saturating_sub(OVERLAP.0)), until: moment }
    }

    /// The chosen tables, except for those that are `left_out`. The [`crate::Route`] of that full backup must offer them.
    pub fn new(files: &Files, full: usize, moment: Hlc, choice: &Choice, left_out: &[Subject]) -> Result<Self, String> {
        let full = &files.fulls[full];
        let mut schema = full.schema.clone();
        let mut unfinished = BTreeSet::from_iter(building(&schema));
        for ((_, version), write) in files.schema_changes.range((full.point(), 0)..(moment, 0)) {
            if *version > schema.version {
                let next = Schema::newest(Some(&schema), write).map_err(|error| error.to_string())?;
                schema = next.ok_or("a version of the schema is missing")?;
                unfinished.extend(building(&schema));
            }
        }
        choice.check(&schema)?;
        let is_kept = |subject: Subject| choice.has(&subject) && !left_out.contains(&subject);
        for name in Vec::from_iter(schema.keyspaces.keys().cloned()) {
            let tables = &mut schema.keyspaces[&name].tables;
            let all = std::mem::take(tables).into_iter();
            let base_of = |table: &Table| table.view().map_or(&*table.name, |view| view.base).to_owned();
            *tables = all.filter(|(_, table)| is_kept(Subject::Table((name.clone(), base_of(table))))).collect();
            let is_wanted = !tables.is_empty() || choice.is_all() || choice.keyspaces.contains(&name);
            if !is_wanted || staged_by(&name).is_some() {
                schema.keyspaces.remove(&name);
            }
        }
        restart_builds(&mut schema, &full.manifest, &unfinished);
        let mut kept = BTreeSet::new();
        // A build only adds rows, so it must start without any.
        for (keyspace, table) in schema.tables().filter(|(_, table)| table.build() == Build::Done) {
            for stage in Stage::ALL.into_iter().filter(|stage| stage.has(table)) {
                kept.insert((stage, table.id, keyspace.group_of(table)));
            }
            if Stage::Transactional.has(table) {
                kept.insert((Stage::Transactional, REQUESTS_TABLE, keyspace.group_of(table)));
            }
        }
        let mut manifest = full.manifest.clone();
        manifest.id = choice.state_id(&full.manifest, moment);
        manifest.schema = schema.encode().into();
        manifest.point_us = moment.0;
        if !is_kept(Subject::Hardened) {
            manifest.policy = Bytes::default();
        }
        let mut loaded = vec![full.point(); usize::from(u8::MAX) + 1];
        for group in BTreeSet::from_iter(kept.iter().map(|(_, _, group)| *group)) {
            // Only changes without a gap up to the point are applied again, because a later deletion must follow each write.
            let overlap = row_times(&files.segments, group).within(Self::times(full.point(), full.point()));
            if let Some(last) = overlap.spans().last().filter(|last| last.until == full.point()) {
                loaded[usize::from(group)] = last.from;
            }
        }
        Ok(Self { manifest, loaded, kept })
    }

    /// Takes the roles from a segment.
    pub fn follow_roles(&mut self, segment: &Segment) {
        for (seen_at, roles) in &segment.roles {
            let is_newer = Register::version_of(roles) > Register::version_of(&self.manifest.roles);
            if is_newer && seen_at.0 < self.manifest.point_us {
                self.manifest.roles = roles.clone();
            }
        }
    }

    /// Removes the entries of a part that are not restored.
    pub fn filter(&self, stage: Stage, entries: &mut Vec<(Key, Entry)>) {
        entries
            .retain(|(key, _)| stage == Stage::Hardened || self.kept.contains(&(stage, key.table, key.routing.group)));
    }

    /// The entries that the changes of a segment merge into the transactional tables. Load them after the full backup and
    /// in order, because a node may purge a tombstone as soon as it has it. For the same reason, a change that
    /// two segments have is returned only once.
    pub fn entries(&mut self, id: &SegmentId, segment: &Segment) -> Result<Vec<(Key, Entry)>, String> {
        let mut entries = Vec::new();
        for (key, write) in &segment.changes {
            let key = ChangeKey::decode(key).ok_or("a change is malformed")?;
            let times = self.loaded[usize::from(key.routing.group)]..Hlc(self.manifest.point_us);
            if times.contains(&key.at.hlc())
                && id.groups.contains(key.routing.group)
                && self.kept.contains(&(Stage::Transactional, key.table, key.routing.group))
            {
                let written = CqlSemantics.entries(key.table, key.at, write).map_err(|error| error.to_string())?;
                entries.extend(written.into_iter().map(|entry| (key.written(), entry)));
            }
        }
        for group in (0..=u8::MAX).filter(|group| id.groups.contains(*group)) {
            let loaded = &mut self.loaded[usize::from(group)];
            *loaded = id.span.until.max(*loaded);
        }
        Ok(entries)
    }
}
