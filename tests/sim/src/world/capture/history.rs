//! Every write that a replica has applied, from which the schema and the rows of any moment follow.

use cql_txn::{Build, CqlSemantics, SCHEMA_TABLE, Schema};
use protocol::{Bytes, Entry, Hlc, Key, MemoryPartition, RowFormat, TableId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

const KNOWN: &str = "the simulator writes only known formats";

/// The live rows of one table, by partition key.
pub(super) type TableRows = BTreeMap<Bytes, MemoryPartition>;

pub(super) struct History {
    first_schema: Arc<Schema>,
    writes: BTreeMap<(Timestamp, Key), Bytes>,
    /// What restores have loaded. Such a table gets its name only after the last of these entries.
    pub(super) loaded: Vec<(Key, Entry)>,
}

/// Merges the entries of `table`, and removes deleted data, which replicas purge at different times.
pub(super) fn live_rows(table: TableId, entries: impl IntoIterator<Item = (Key, Entry)>) -> TableRows {
    let mut rows = TableRows::new();
    for (key, (name, value)) in entries.into_iter().filter(|(key, _)| key.table == table) {
        let partition = &mut rows.entry(key.partition).or_default().0;
        let merged = partition.get(&name).map(|old| CqlSemantics.merge(table, &name, old, &value).expect(KNOWN));
        partition.insert(name, merged.unwrap_or(value));
    }
    rows.retain(|_, partition| {
        partition.purge(&CqlSemantics, table, Hlc(u64::MAX));
        !partition.0.is_empty()
    });
    rows
}

impl History {
    pub(super) fn new(first_schema: Arc<Schema>) -> Self {
        Self { first_schema, writes: BTreeMap::new(), loaded: Vec::new() }
    }

    pub(super) fn on_applied(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        for (key, write) in writes.iter().filter(|(key, _)| key.table != cluster::METADATA_TABLE) {
            self.writes.insert((at, key.clone()), write.clone());
        }
    }

    pub(super) fn on_loaded(&mut self, entries: &[(Key, Entry)]) {
        self.loaded.extend_from_slice(entries);
    }

    /// The first moment after each write, in order.
    pub(super) fn moments(&self) -> impl DoubleEndedIterator<Item = Hlc> {
        self.writes.keys().map(|(at, _)| Hlc(at.hlc().0 + 1))
    }

    /// The first moment that has all writes so far.
    pub(super) fn end(&self) -> Hlc {
        self.moments().next_back().unwrap_or_default()
    }

    /// When the schema has last stopped capturing all tables. The builder of a view may change it later.
    pub(super) fn stopped_at(&self) -> Hlc {
        let changes = self.writes.keys().filter(|(_, key)| key.table == SCHEMA_TABLE);
        let stop = changes.map(|(at, _)| *at).rfind(|at| self.schema_before(*at).feed.captures_all);
        stop.map_or(Hlc(0), |at| at.hlc())
    }

    pub(super) fn has_write_to(&self, key: &Key) -> bool {
        self.writes.keys().any(|(_, written)| written == key)
    }

    fn writes_to(&self, table: TableId, until: Timestamp) -> impl Iterator<Item = (Timestamp, &Key, &Bytes)> {
        let writes = self.writes.iter().map(|((at, key), write)| (*at, key, write));
        writes.filter(move |(at, key, _)| *at < until && key.table == table)
    }

    pub(super) fn schema_before(&self, until: Timestamp) -> Schema {
        let mut schema = Schema::clone(&self.first_schema);
        for (_, _, write) in self.writes_to(SCHEMA_TABLE, until) {
            schema = Schema::newest(Some(&schema), write).expect(KNOWN).unwrap_or(schema);
        }
        schema
    }

    /// Whether some version of the schema has `view` without all its rows.
    pub(super) fn has_had_build(&self, view: TableId) -> bool {
        let mut schema = Schema::clone(&self.first_schema);
        for (_, _, write) in self.writes_to(SCHEMA_TABLE, Timestamp::MAX) {
            schema = Schema::newest(Some(&schema), write).expect(KNOWN).unwrap_or(schema);
            if schema.tables().any(|(_, table)| table.id == view && table.build() != Build::Done) {
                return true;
            }
        }
        false
    }

    pub(super) fn rows_before(&self, table: TableId, until: Timestamp) -> TableRows {
        let mut entries = self.loaded.clone();
        for (at, key, write) in self.writes_to(table, until) {
            let written = CqlSemantics.entries(table, at, write).expect(KNOWN);
            entries.extend(written.into_iter().map(|entry| (key.clone(), entry)));
        }
        live_rows(table, entries)
    }
}
