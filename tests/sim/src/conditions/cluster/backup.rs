//! A backup whose steps a script takes, and what a restore makes of the logged batches in it.

use super::{COLUMNS, Cluster, START, rows_of};
use crate::hardened::{Store, after_ddl};
use cql_txn::{Bound, CqlSemantics};
use protocol::message::FetchEntries;
use protocol::{
    Blob, Bytes, ClusterVersion, Entry, Execution, Hlc, Key, MemoryPartition, Micros, NodeId, Range, RowFormat,
    Semantics, TableId, Timestamp, TxnId,
};
use quorum::Input;
use quorum::backups::{Completion, Finding, LOG, Recording};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A restore runs this many microseconds later, when all receipts have expired.
const RESTORE_DELAY: u64 = 30 * 24 * 3600 * 1_000_000;

/// What one node does for a backup.
#[derive(Clone, Copy, Debug)]
pub enum BackupStep {
    /// It starts its recording.
    Record,
    /// It takes the snapshot of its quorum tables.
    Pin,
    /// It seals the recording.
    Seal,
    /// It stops the recording.
    Stop,
}

/// A node's part of the backup.
#[derive(Default)]
pub(super) struct Pin {
    pub(super) recording: Recording,
    rows: Vec<(Key, Entry)>,
}

/// The tables of a new cluster.
#[derive(Default)]
pub struct Restored {
    quorum: Store,
    transactional: BTreeMap<Key, MemoryPartition>,
    /// The batches for which the restore would be refused.
    pub cut_batches: usize,
}

fn entries_of(store: &Store, (table, range): (TableId, Range)) -> Vec<(Key, Entry)> {
    let page = store.scan(table, &FetchEntries { ranges: vec![range], from: None }, usize::MAX, Micros(START));
    page.entries.into_iter().map(|(at, value)| (at.key, (at.name, value))).collect()
}

fn restore_time(step: u64) -> Timestamp {
    Timestamp::new(protocol::Epoch(1000), Hlc(START + RESTORE_DELAY + step), 0, NodeId(0))
}

impl Restored {
    fn execute(&mut self, at: Timestamp, keys: &[Key], body: &Blob) -> Execution {
        let empty = MemoryPartition::default();
        let read = |key| CqlSemantics.read(body, key, &mut self.transactional.get(key).unwrap_or(&empty), at);
        let data = Vec::from_iter(keys.iter().map(|key| (key.clone(), Bytes::from(read(key)))));
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &data);
        for (key, write) in &execution.writes {
            let rows = self.transactional.entry(key.clone()).or_default();
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
        }
        execution
    }

    /// Whether partition `p` of the quorum table `b` has the row `c`.
    pub fn has_row(&self, cluster: &Cluster, p: i32, c: i32) -> bool {
        let read = |store: &Store| store.read(&cluster.key("b", p), &cluster.query_of(c).encode(), Micros(START));
        read(&self.quorum) != read(&Store::default())
    }

    /// The list of partition `p` of the transactional table `lists`.
    pub fn list(&mut self, cluster: &Cluster, p: i32) -> Vec<i32> {
        let Bound { keys, body, .. } = cluster.bind(&format!("SELECT log FROM lists WHERE p = {p}"));
        rows_of(&self.execute(restore_time(1_000_000), &keys, &body).result).concat().concat()
    }
}

impl Cluster {
    /// Adds the transactional table `lists`.
    pub fn prepare_backup(&mut self, is_continuous: bool) {
        let text = format!("CREATE TABLE q.lists {COLUMNS} WITH transactional_mode = 'full' AND keep_deletions = true");
        let mut schema = after_ddl(&self.schema, &text);
        schema.feed.captures_all = is_continuous;
        self.schema = Arc::new(schema);
        for node in self.nodes().iter() {
            self.give(node, Input::Schema(Arc::clone(&self.schema)));
            self.give(node, Input::Version(ClusterVersion::FLOOR));
        }
    }

    /// Has a node take a step, unless it is down.
    pub fn step_backup(&mut self, node: NodeId, step: BackupStep) {
        let key = self.key("b", 0);
        let host = &mut self.hosts[node.0 as usize];
        if host.machines.is_none() {
            return;
        }
        let pin = host.pin.get_or_insert_default();
        match step {
            BackupStep::Record => {
                for (key, (_, row)) in entries_of(&host.store, LOG) {
                    pin.recording.add(&key, &row);
                }
            }
            BackupStep::Pin => pin.rows = entries_of(&host.store, (key.table, Range::whole(key.routing.group))),
            BackupStep::Seal => pin.recording.seal(),
            BackupStep::Stop => pin.recording.stop().expect("the batches are small"),
        }
    }

    /// The number of transactions so far, which names the present as a point or a moment.
    pub fn point(&self) -> usize {
        self.accord.executed.len()
    }

    /// Restores the backup with this `point`, and the changes up to `moment`.
    pub fn restore(&self, point: usize, moment: usize) -> Restored {
        let mut restored = Restored::default();
        let findings = self.load(&mut restored, point, moment);
        let mut completion = Completion::new(&self.schema, self.mutant);
        for finding in &findings {
            completion.first_pass(finding);
        }
        for finding in &findings {
            if completion.needs_second_pass() {
                completion.second_pass(finding);
            }
        }
        let table = self.schema.table("q", "lists").expect("a prepared backup");
        // An interrupted restore does all this again.
        for (step, finding) in (0..).zip(findings.iter().chain(&findings)) {
            for (key, entry) in completion.quorum_entries(finding) {
                restored.quorum.write(&key, &[entry]);
            }
            for write in completion.missing_writes(finding) {
                let (keys, body) = write.transaction(table);
                restored.execute(restore_time(step), &keys, &body);
            }
        }
        Restored { cut_batches: completion.cut_batches(), ..restored }
    }

    /// Loads the rows and the changes.
    fn load(&self, restored: &mut Restored, point: usize, moment: usize) -> Vec<Finding> {
        let mut findings = Vec::new();
        for pin in self.hosts.iter().filter_map(|host| host.pin.as_ref()) {
            for (key, entry) in &pin.rows {
                restored.quorum.write(key, std::slice::from_ref(entry));
            }
            for piece in pin.recording.page(None).expect("a stopped recording").pieces {
                findings.push(Finding::of_entry(&piece.at.key, &(piece.at.name, piece.bytes)));
            }
        }
        for (at, keys, body) in &self.accord.executed[..point] {
            restored.execute(*at, keys, body);
        }
        for (key, rows) in &restored.transactional {
            findings.extend(rows.0.clone().into_iter().map(|entry| Finding::of_entry(key, &entry)));
        }
        for (at, keys, body) in &self.accord.executed[point..moment] {
            for (key, write) in restored.execute(*at, keys, body).writes {
                assert!(CqlSemantics.captured_as(key.table, &write).is_some(), "the changes lack a write to {key:?}");
                findings.push(Finding::of_change(key.table, &write));
            }
        }
        findings.into_iter().filter_map(|finding| finding.expect("an intact batch")).collect()
    }
}
