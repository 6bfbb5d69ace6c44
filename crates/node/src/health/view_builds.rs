//! Follows the builds of views and unique indexes. It keeps no reason of a failure, which may quote values.

use cql_txn::{Build, Fence, Keyspace, Schema};
use protocol::{Micros, TableId};
use std::collections::BTreeMap;

/// The builds in the last schema that was observed.
#[derive(Debug, Default)]
pub(crate) struct ViewBuilds {
    version: u64,
    active: Vec<(TableId, Build)>,
    /// When `active` last changed.
    progressed_at: Micros,
    /// The title of each view whose build has failed.
    pub(crate) failed: Vec<String>,
    /// Since when the writes to each of these tables have waited for the drop of a view.
    fenced: BTreeMap<String, Micros>,
}

impl ViewBuilds {
    pub(crate) fn observe(&mut self, schema: &Schema, now: Micros) {
        if self.version == schema.version {
            return;
        }
        self.version = schema.version;
        self.failed.clear();
        let known = std::mem::take(&mut self.fenced);
        for (keyspace, table) in schema.tables().filter(|(_, table)| matches!(table.fence(), Some(Fence::Readers(_)))) {
            let name = format!("{}.{}", keyspace.name, table.name);
            let since = known.get(&name).copied().unwrap_or(now);
            self.fenced.insert(name, since);
        }
        let mut active = Vec::new();
        // The views of an unfinished restore are not built yet.
        for (keyspace, table, view) in schema.views().filter(|(of, ..)| Keyspace::staged_by(&of.name).is_none()) {
            match table.build() {
                Build::Done => {}
                Build::Failed(_) => self.failed.push(view.title(&keyspace.name)),
                build => active.push((table.id, build)),
            }
        }
        if active != self.active {
            self.active = active;
            self.progressed_at = now;
        }
    }

    /// See [`super::verdict::Facts::fenced_tables`].
    pub(crate) fn fenced_tables(&self, now: Micros) -> Vec<(String, Micros)> {
        self.fenced.iter().map(|(table, since)| (table.clone(), now - *since)).collect()
    }

    /// The time since any build made progress, or zero if none is active.
    pub(crate) fn idle(&self, now: Micros) -> Micros {
        if self.active.is_empty() { Micros(0) } else { now - self.progressed_at }
    }
}
