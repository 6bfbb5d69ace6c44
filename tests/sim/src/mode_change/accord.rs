//! Stands for Accord: one store that executes the real transactions in one order, and purges at once.

use super::world::{Event, NODES, SECOND, World};
use cql_txn::mode_change::ModeChange;
use cql_txn::{CqlSemantics, Outcome, SCHEMA_TABLE, Schema, Storage, Table, decode_result, schema_key};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Blob, Bytes, Epoch, Hlc, Key, MemoryPartition, NodeId, SOLE_ENTRY, Semantics, Timestamp, TxnId};
use quorum::mode_change::TaskResult;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct Txn {
    pub(super) keys: Vec<Key>,
    pub(super) body: Blob,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    /// The copier of this incarnation of a node.
    Copier(NodeId, u64),
    Statement(u64),
    /// The conditions of this incarnation of a node, with their ticket.
    Conditions(NodeId, u64, u64),
    /// Its batch log, likewise.
    BatchLog(NodeId, u64, u64),
}

pub(super) struct Accord {
    rows: BTreeMap<Key, MemoryPartition>,
    clock: u64,
    /// The committed schema.
    pub(super) schema: Arc<Schema>,
    /// Makes the next transaction that copies rows wait in `trapped`.
    pub(super) traps_copy: bool,
    pub(super) trapped: Option<(Txn, Requester)>,
    /// Makes it refuse every transaction.
    pub(super) is_down: bool,
}

impl Accord {
    pub(super) fn new(gc_grace_seconds: u32) -> Self {
        let schema = Arc::new(Schema::new(NODES as u8));
        let mut accord =
            Self { rows: BTreeMap::new(), clock: 0, schema, traps_copy: false, trapped: None, is_down: false };
        accord.run_ddl("CREATE KEYSPACE q WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
        accord.run_ddl(&format!(
            "CREATE TABLE q.t (p int, c bigint, v int, last int STATIC, log list<int> STATIC, PRIMARY KEY (p, c)) \
             WITH transactional_mode = 'off' AND gc_grace_seconds = {gc_grace_seconds}"
        ));
        accord
    }

    pub(super) fn run_ddl(&mut self, text: &str) {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).expect(text), &self.schema, None).expect(text);
        let bound = prepared.bind(&[], &self.schema).expect(text);
        self.run(0, &Txn { keys: bound.keys, body: bound.body });
    }

    pub(super) fn table(&self) -> &Table {
        self.schema.table("q", "t").expect("the table exists")
    }

    pub(super) fn group(&self) -> u8 {
        self.schema.keyspaces["q"].group_of(self.table())
    }

    pub(super) fn has_changed(&self) -> bool {
        self.table().storage() == Storage::Accord
    }

    pub(super) fn list(&self, list: &ListKeys) -> KeysListed {
        KeysListed::of(self.rows.keys(), list)
    }

    fn run(&mut self, wall: u64, Txn { keys, body }: &Txn) -> Blob {
        self.clock = wall.max(self.clock + 1);
        let at = Timestamp::new(Epoch(1), Hlc(self.clock), 0, NodeId(0));
        let empty = MemoryPartition::default();
        let read = |key: &Key| CqlSemantics.read(body, key, &mut self.rows.get(key).unwrap_or(&empty), at);
        let data: Vec<(Key, Bytes)> = keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &data);
        for (key, write) in &execution.writes {
            let rows = self.rows.entry(key.clone()).or_default();
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
            rows.purge(&CqlSemantics, key.table, Hlc(self.clock + 1));
        }
        if execution.writes.iter().any(|(key, _)| key.table == SCHEMA_TABLE) {
            let stored = &self.rows[&schema_key(NODES as u8)].0[SOLE_ENTRY];
            let newest = Schema::newest(Some(&self.schema), stored).expect("a stored schema");
            self.schema = Arc::new(newest.expect("a known schema"));
        }
        execution.result
    }
}

impl World {
    /// Submits a transaction at `node`.
    pub(super) fn transact(&mut self, node: NodeId, txn: Txn, requester: Requester) {
        // The guard is the only key of a transaction that copies nothing.
        if txn.body.kind == cql_txn::BLOB_COPY && txn.keys.len() > 1 && std::mem::take(&mut self.accord.traps_copy) {
            self.accord.trapped = Some((txn, requester));
            return;
        }
        let delay = self.latency();
        if self.accord.is_down || self.host(node).faults.is_isolated || self.has_faults && self.rng.percent(3) {
            self.schedule(delay, Event::Reply(requester, TaskResult::Failed("refused".to_owned())));
        } else if self.has_faults && self.rng.percent(3) {
            self.report.count("transactions with an unknown outcome");
            self.schedule(delay, Event::Reply(requester, TaskResult::Unknown));
            if self.rng.percent(80) {
                let late = self.rng.below(3 * SECOND);
                self.schedule(late, Event::Execute(txn, None));
            }
        } else {
            self.schedule(delay, Event::Execute(txn, Some(requester)));
        }
    }

    pub(super) fn list_through_accord(&mut self, list: &ListKeys, requester: Requester) {
        let delay = self.latency();
        self.schedule(delay, Event::Reply(requester, TaskResult::Listed(self.accord.list(list))));
    }

    pub(super) fn execute(&mut self, txn: &Txn, requester: Option<Requester>) {
        let before = self.accord.table().mode_change();
        let result = self.accord.run(self.now().wall.0, txn);
        self.count_step(before, self.accord.table().mode_change());
        if txn.body.kind == cql_txn::BLOB_COPY
            && !decode_result(&result).is_ok_and(|result| result.outcome == Outcome::Void)
        {
            self.report.count("copies that the guard refused");
        }
        if let Some(requester) = requester {
            let delay = self.latency();
            self.schedule(delay, Event::Reply(requester, TaskResult::Executed(result)));
        }
    }

    fn count_step(&mut self, before: Option<ModeChange>, after: Option<ModeChange>) {
        let Some((before, after)) = before.zip(after).filter(|(before, after)| before != after) else { return };
        match before.frozen {
            None => {}
            Some(_) if after.converted == before.converted => self.report.count("ranges thawed"),
            Some(frozen) if after.converted < Some(frozen.through) => self.report.count("ranges converted in part"),
            Some(_) => self.report.count("ranges converted"),
        }
    }
}
