//! Turns the merged entries of one stage into parts, whether they come from running or from stopped nodes.

use crate::Env;
use crate::Error;
use crate::text::{Reporter, counted_entries, mebibytes, plain};
use crate::writer::Writer;
use backup::part::{self, PartId};
use backup::{Manifest, Merge, Rules, Stage};
use cql_txn::{REQUESTS_TABLE, Schema};
use protocol::message::EntryPosition;
use protocol::{Bytes, Entry, Hlc, Key, RowFormat, TableId};
use quorum::hardened::{Auditor, Policy};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) fn schema_of(manifest: &Manifest) -> Result<Schema, Error> {
    Schema::decode(&manifest.schema).map_err(|error| Error::Failed(error.to_string()))
}

/// The rules by which the entries of a stage are verified, merged and purged.
pub struct Screen {
    format: &'static dyn RowFormat,
    horizon: Hlc,
    /// For hardened tables.
    auditor: Option<(Arc<Policy>, Auditor)>,
    env: Env,
    invalid: u64,
    /// For a salvage, the number of copies of rows that it has left out because they cannot be decoded.
    undecodable: Option<u64>,
}

impl Screen {
    /// For the schema and the roles, of which nothing is purged.
    pub fn of_registers(env: &Env) -> Self {
        Self {
            format: &cluster::WithMetadata(cql_txn::CqlSemantics),
            horizon: Hlc(0),
            auditor: None,
            env: env.clone(),
            invalid: 0,
            undecodable: None,
        }
    }

    /// For the rows of a stage. Those of hardened tables must be valid under `policy`.
    pub fn new(env: &Env, stage: Stage, manifest: &Manifest, policy: Option<&Arc<Policy>>) -> Self {
        let screen = Self { horizon: Hlc(manifest.point_us), ..Self::of_registers(env) };
        if stage == Stage::Transactional {
            return screen;
        }
        // These tables expire by the calendar, which the point may be ahead of. Purging less does no harm.
        let horizon = screen.horizon.min(Hlc(screen.env.now().wall.0));
        let auditor = policy.map(|policy| (Arc::clone(policy), Auditor::new(Arc::clone(policy))));
        Self { format: &quorum::Format, horizon, auditor, ..screen }
    }

    /// Goes on without a copy that cannot be decoded, because a salvage cannot wait for its node to be rebuilt.
    pub fn salvaging(self) -> Self {
        Self { undecodable: Some(0), ..self }
    }

    /// See [`Merge::next`].
    pub fn next(&mut self, merge: &mut Merge) -> Result<Option<(EntryPosition, Bytes)>, Error> {
        let mut screen = |at: &EntryPosition, value: &Bytes| {
            let Some((policy, auditor)) = &mut self.auditor else {
                if let Some(count) = &mut self.undecodable
                    && self.format.check(at.key.table, &at.name, value).is_err()
                {
                    *count += 1;
                    return None;
                }
                return Some(value.clone());
            };
            // The rows of a dropped table are not invalid.
            policy.rules(at.key.table)?;
            let valid = auditor.valid(self.env.now().wall, &at.key, &at.name, value);
            self.invalid += u64::from(valid.as_ref() != Some(value));
            valid
        };
        merge
            .next(&mut Rules { format: self.format, horizon: self.horizon, screen: &mut screen })
            .map_err(Error::Failed)
    }

    /// The number of copies of rows that a salvage has left out because they cannot be decoded.
    pub fn undecodable(&self) -> u64 {
        self.undecodable.unwrap_or(0)
    }

    /// Warns of the writes that it has left out because their signatures are invalid.
    pub fn warn(&self) {
        let invalid = self.invalid;
        if invalid > 0 {
            self.env.log(&format!(
                "warning: left out writes without a valid signature in {invalid} copies of rows; run `accordd repair`"
            ));
        }
    }
}

/// Collects entries, and stores them whenever they fill a part.
pub struct Parts<'a> {
    writer: &'a Writer,
    stage: Stage,
    /// The tables of the stage, by id and group.
    names: BTreeMap<(TableId, u8), String>,
    entries: Vec<(Key, Entry)>,
    bytes: usize,
    is_over: bool,
    reporter: Reporter,
}

impl<'a> Parts<'a> {
    /// Creates the parts of one stage, which keep the entries of the tables in `schema`.
    pub fn new(writer: &'a Writer, stage: Stage, schema: &Schema) -> Self {
        let mut names = BTreeMap::new();
        for (keyspace, table) in schema.tables().filter(|(_, table)| stage.has(table)) {
            names.insert((table.id, keyspace.group_of(table)), plain(format!("{}.{}", keyspace.name, table.name)));
            if stage == Stage::Transactional {
                names.insert((REQUESTS_TABLE, keyspace.group_of(table)), "request ids".to_owned());
            }
        }
        if stage == Stage::Batches {
            let (table, range) = quorum::backups::LOG;
            names.insert((table, range.group), "the batch logs".to_owned());
        }
        let is_over = names.is_empty();
        Self {
            writer,
            stage,
            names,
            entries: Vec::new(),
            bytes: 0,
            is_over,
            reporter: Reporter::new(&writer.location.env),
        }
    }

    /// Whether the stage has ended, or has no tables.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Takes the next entry, or `None` at the end. Returns whether it has stored a part, and added that to `manifest`.
    pub async fn add(&mut self, entry: Option<(EntryPosition, Bytes)>, manifest: &mut Manifest) -> Result<bool, Error> {
        match entry {
            // The rows of a dropped table stay on the nodes for a while.
            Some((at, _)) if !self.names.contains_key(&(at.key.table, at.key.routing.group)) => {}
            Some((at, value)) => {
                let entry = (at.key, (at.name, value));
                self.bytes += part::weight(&entry);
                self.entries.push(entry);
            }
            None => self.is_over = true,
        }
        let is_due = self.is_over || self.bytes >= self.writer.location.env.part_bytes();
        let Some((last, _)) = self.entries.last().filter(|_| is_due) else { return Ok(false) };
        let section = manifest.sections.entry(self.stage).or_default();
        let id = PartId { backup: manifest.id, stage: self.stage, number: section.parts };
        let encoded = self.writer.location.stored_part(id, &self.entries)?;
        section.add(&encoded, self.entries.len());
        self.writer.put(&id.file(), encoded).await?;
        self.reporter.report(|| {
            // Tokens are spread evenly, so the last one tells how much of the table is done.
            let percent = (last.routing.token.0 as f64 / u64::MAX as f64 + 0.5) * 100.0;
            let name = &self.names[&(last.table, last.routing.group)];
            let size = mebibytes(section.bytes);
            let entries = counted_entries(section.entries);
            format!("{}: {entries}, {size}; {percent:.0} % of {name}", self.stage.contents())
        });
        self.entries.clear();
        self.bytes = 0;
        Ok(true)
    }
}
