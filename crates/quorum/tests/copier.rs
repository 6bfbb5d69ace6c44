//! A change of mode beside a restore. The simulator searches the other interleavings of the copier.

use cql_txn::{CqlSemantics, Schema, Storage, schema_key};
use protocol::message::KeysListed;
use protocol::{Blob, Epoch, Key, MemoryPartition, Micros, NodeId, NodeSet, Range, SOLE_ENTRY, Semantics};
use protocol::{Replicas, Shard, Timestamp, Topology, TxnId};
use quorum::Page;
use quorum::mode_change::{Copier, Task, TaskResult, View};
use std::collections::BTreeMap;
use std::sync::Arc;

const NODE: NodeId = NodeId(1);
const STAGED: &str = "restoring_00000000000000ab_k";

/// One node, whose table `k.t` has no rows.
struct Host {
    copier: Copier,
    rows: BTreeMap<Key, MemoryPartition>,
    now: Micros,
    /// A further node that is up.
    peer: Option<NodeId>,
}

impl Host {
    fn new() -> Self {
        let mut host =
            Self { copier: Copier::new(NODE, 1 << 20, Micros(0)), rows: BTreeMap::new(), now: Micros(0), peer: None };
        host.create_keyspace("k");
        host.ddl("CREATE TABLE k.t (id int PRIMARY KEY) WITH transactional_mode = 'off'");
        host.ddl("ALTER TABLE k.t WITH transactional_mode = 'full'");
        host
    }

    fn schema(&self) -> Schema {
        self.rows.get(&schema_key(1)).map_or(Schema::new(1), |stored| Schema::decode(&stored.0[SOLE_ENTRY]).unwrap())
    }

    fn view(&self) -> View {
        let schema = Arc::new(self.schema());
        let group = schema.keyspaces["k"].group_of(schema.table("k", "t").unwrap());
        let shards = vec![Shard::new(Range::whole(group), Replicas::of(NodeSet::from_iter([NODE])))];
        let topology = Arc::new(Topology::of_shards(Epoch(1), shards).unwrap());
        let persisted = self.peer.into_iter().chain([NODE]).map(|node| (node, schema.version)).collect();
        View { persisted, schema, topology }
    }

    fn transact(&mut self, keys: &[Key], body: &Blob) -> Blob {
        let at = Timestamp::NONE;
        let mut data = Vec::new();
        for key in keys {
            let partition = self.rows.entry(key.clone()).or_default();
            data.push((key.clone(), CqlSemantics.read(body, key, &mut &*partition, at).into()));
        }
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &data);
        for (key, write) in &execution.writes {
            self.rows.entry(key.clone()).or_default().apply(&CqlSemantics, key.table, at, write).unwrap();
        }
        execution.result
    }

    fn ddl(&mut self, text: &str) {
        let schema = self.schema();
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, None).unwrap();
        let bound = prepared.bind(&[], &schema).unwrap();
        self.transact(&bound.keys, &bound.body);
        assert!(self.schema().version > schema.version, "{text}");
    }

    fn create_keyspace(&mut self, name: &str) {
        let replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}";
        self.ddl(&format!("CREATE KEYSPACE {name} WITH replication = {replication}"));
    }

    /// Performs the task that is due. Returns whether there was one.
    fn step(&mut self) -> bool {
        let result = match self.copier.poll(self.now, &self.view()) {
            None => return false,
            Some(Task::Pages(..)) => TaskResult::Page(Page::default()),
            Some(Task::List(_)) => TaskResult::Listed(KeysListed { keys: Vec::new(), is_all: true }),
            Some(Task::Transact(keys, body)) => TaskResult::Executed(self.transact(&keys, &body)),
        };
        self.copier.on_result(self.now, result);
        true
    }

    /// Lets ten seconds pass, and returns the number of tasks.
    fn wait(&mut self) -> usize {
        let mut tasks = 0;
        for _ in 0..100 {
            self.now = self.now + Micros::from_millis(100);
            tasks += usize::from(self.step());
        }
        tasks
    }

    fn is_frozen(&self) -> bool {
        self.schema().mode_changes().any(|(.., change)| change.frozen.is_some())
    }

    fn is_converted(&self) -> bool {
        self.schema().table("k", "t").unwrap().storage() == Storage::Accord
    }
}

#[test]
fn a_frozen_range_thaws_as_soon_as_a_restore_begins_and_the_change_goes_on_after_it() {
    let mut frozen_runs = 0;
    for is_restarted in [false, true] {
        for steps in 0.. {
            let mut host = Host::new();
            for _ in 0..steps {
                assert!(host.step());
            }
            if host.is_converted() {
                break;
            }
            frozen_runs += usize::from(host.is_frozen());
            if is_restarted {
                host.copier = Copier::new(NODE, 1 << 20, host.now);
            }
            host.create_keyspace(STAGED);
            host.step();
            assert!(!host.is_frozen(), "after {steps} steps");
            assert_eq!(host.wait(), 0, "after {steps} steps");
            if !host.is_converted() {
                let table = host.schema().table("k", "t").unwrap().id;
                assert_eq!(host.copier.waits_for(&host.view(), table).as_deref(), Some("the end of a restore"));
            }

            host.ddl(&format!("DROP KEYSPACE {STAGED}"));
            host.wait();
            assert!(host.is_converted(), "after {steps} steps");
        }
    }
    assert!(frozen_runs >= 6, "only {frozen_runs} restores met a frozen range");
}

#[test]
fn a_copier_takes_over_from_a_lower_node_that_is_up_but_makes_no_progress() {
    for has_frozen in [false, true] {
        let mut host = Host { peer: Some(NodeId(0)), ..Host::new() };
        if has_frozen {
            let own = std::mem::replace(&mut host.copier, Copier::new(NodeId(0), 1 << 20, Micros(0)));
            while !host.is_frozen() {
                assert!(host.step());
            }
            host.copier = own;
        }
        assert_eq!(host.wait(), 0);
        host.wait();
        assert!(host.is_converted());
    }
}
