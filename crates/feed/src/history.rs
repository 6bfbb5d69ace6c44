//! The versions of the schema, as the feed has captured them. A node keeps one history for all its consumers.

use crate::{Batch, Error};
use cql_txn::{Keyspace, Schema, SchemaLog};
use protocol::{Bytes, ChangeKey, Hlc, TableId, Timestamp, first_time_at};
use std::collections::BTreeSet;

/// The schema from one execution time on.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) at: Timestamp,
    pub(crate) schema: Schema,
    /// The encoded [`ChangeKey`] and the write that have made it.
    pub(crate) change: (Bytes, Bytes),
    /// The tables that were staged by a restore in the version before. Those that now have a real name are new to clients.
    pub(crate) were_staged: BTreeSet<TableId>,
}

fn staged_tables(schema: &Schema) -> BTreeSet<TableId> {
    let staged = schema.keyspaces.values().filter(|keyspace| Keyspace::staged_by(&keyspace.name).is_some());
    staged.flat_map(|keyspace| keyspace.tables.values()).map(|table| table.id).collect()
}

/// The last version before the feed's floor, and all later ones up to some time.
#[derive(Debug, Default)]
pub struct History {
    versions: Vec<Version>,
    /// Those below this time are known.
    through: Timestamp,
}

impl History {
    pub(crate) fn through(&self) -> Timestamp {
        self.through.max(first_time_at(Hlc(0)))
    }

    /// Takes changes that were read from [`Self::through`] or from an earlier time on.
    pub(crate) fn extend(&mut self, batch: Batch, floor: Hlc) -> Result<(), Error> {
        for (key, write) in batch.changes {
            let unreadable = || Error::Unreadable("a change of the schema".to_owned());
            let at = ChangeKey::decode(&key).ok_or_else(unreadable)?.at;
            if at < self.through {
                continue;
            }
            let known = self.versions.last().map(|last| &last.schema);
            let were_staged = known.map(staged_tables).unwrap_or_default();
            let schema = Schema::newest(known, &write).map_err(|_| unreadable())?;
            match schema.filter(|schema| Some(schema.version) == SchemaLog::version_of(&write)) {
                Some(schema) => self.versions.push(Version { at, schema, change: (key, write), were_staged }),
                // Replicas have removed the changes before it, and keep a later one that is whole.
                None if at.hlc() < floor => self.versions.clear(),
                None => return Err(unreadable()),
            }
        }
        self.through = self.through.max(batch.through);
        let outdated = self.versions.partition_point(|version| version.at.hlc() < floor).saturating_sub(1);
        self.versions.drain(..outdated);
        Ok(())
    }

    /// The version before `from`, if there is one, and all from then on.
    pub(crate) fn since(&self, from: Timestamp) -> &[Version] {
        &self.versions[self.versions.partition_point(|version| version.at < from).saturating_sub(1)..]
    }

    /// Like [`Self::since`], but only those below `until`.
    pub(crate) fn between(&self, from: Timestamp, until: Timestamp) -> &[Version] {
        let since = self.since(from);
        &since[..since.partition_point(|version| version.at < until)]
    }

    pub(crate) fn schemas(&self) -> impl Iterator<Item = &Schema> + Clone {
        self.versions.iter().rev().map(|version| &version.schema)
    }
}
