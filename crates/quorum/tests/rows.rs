//! Two nodes with their rows in memory: batches that also write a transactional table, damaged rows and large ones.

use cql_txn::by_timestamp::{Executed, Narrowing};
use cql_txn::mode_change::plan_part;
use cql_txn::{Action, Bound, CqlSemantics, Schema, Storage, decode_result};
use protocol::message::EntryPosition;
use protocol::{
    Blob, Bytes, ClusterVersion, Epoch, Hlc, Key, MemoryPartition, Micros, NodeId, Now, RowFormat, Semantics,
    Timestamp, Token, Topology, TxnId,
};
use quorum::conditions::{self, Conditions, Verdict};
use quorum::hardened::Mutant;
use quorum::statement::{Kind, Statement};
use quorum::{
    Config, Consistency, Done, Effect, Failure, Format, Input, Node, Outcome, Page, Query, RowPool, Run, RunStep,
    Slices, Submission,
};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const NODES: [NodeId; 2] = [NodeId(0), NodeId(1)];

type Rows = BTreeMap<Key, MemoryPartition>;

struct Cluster {
    schema: Arc<Schema>,
    nodes: Vec<Node>,
    stores: [Rows; 2],
    /// The rows of Accord, which runs each transaction at once.
    accord: Rows,
    /// The kind and version of the body of each transaction that a node has run.
    bodies: Vec<(u8, u8)>,
    /// Whether the nodes learn that their transactions have executed.
    is_accord_heard: bool,
    now: Now,
}

fn schema() -> Schema {
    let mut schema = Schema::new(2);
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
        "CREATE TABLE k.q (p int PRIMARY KEY, v int, s text, l list<int>, texts list<text>) WITH transactional_mode = 'off'",
        "CREATE TABLE k.t (p int PRIMARY KEY, v int, l list<int>) WITH transactional_mode = 'full' AND keep_deletions = true",
        "CREATE TABLE k.w (p int, c int, v int, s text, PRIMARY KEY (p, c)) WITH transactional_mode = 'off'",
    ] {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, None).unwrap();
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
        schema = cql_txn::apply_ddl(&schema, ddl).unwrap().0;
    }
    schema
}

impl Cluster {
    fn new(version: ClusterVersion, mutant: Option<Mutant>) -> Self {
        let topology = Arc::new(Topology::ring(Epoch(1), &[(NODES[0], Token(0)), (NODES[1], Token(1))]).unwrap());
        let node = |id: NodeId| {
            let config = Config {
                id,
                topology: Arc::clone(&topology),
                stream_rate: 1 << 20,
                keys: None,
                timeout: Micros::from_secs(1),
                hint_window: Micros(0),
                repair_period: Micros::from_secs(2),
                first_id: 0,
                is_incomplete: [false; 2],
            };
            let mut node = Node::new(config, None).unwrap();
            node.set_mutant(mutant);
            node
        };
        let mut cluster = Self {
            schema: Arc::new(schema()),
            nodes: NODES.map(node).into(),
            stores: Default::default(),
            accord: Rows::new(),
            bodies: Vec::new(),
            is_accord_heard: true,
            now: Now { mono: Micros(0), wall: Micros::from_secs(1_800_000_000) },
        };
        for node in NODES {
            cluster.give(node, Input::Schema(Arc::clone(&cluster.schema)));
            cluster.give(node, Input::SchemaConfirmed);
            cluster.give(node, Input::Version(version));
            cluster.give(node, Input::Live(NODES.into_iter().collect()));
        }
        cluster
    }

    /// Performs all effects that follow from `input`. Returns the answer to a submission.
    fn give(&mut self, node: NodeId, input: Input) -> Option<Outcome> {
        let mut answer = None;
        let mut inputs = VecDeque::from([(node, input)]);
        while let Some((node, input)) = inputs.pop_front() {
            let mut effects = Vec::new();
            self.nodes[node.0 as usize].step(self.now, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Answer(_, outcome) => answer = Some(outcome),
                    Effect::Send(to, message) => {
                        inputs.extend(to.iter().map(|to| (to, Input::Message(node, message.clone()))));
                    }
                    other => inputs.extend(self.perform(node, other).map(|input| (node, input))),
                }
            }
        }
        answer
    }

    fn perform(&mut self, node: NodeId, effect: Effect) -> Option<Input> {
        let store = &mut self.stores[node.0 as usize];
        Some(match effect {
            Effect::Write(ticket, key, entries) => {
                let rows = &mut store.entry(key.clone()).or_default().0;
                for (name, new) in entries {
                    let merged = rows.get(&name).map(|old| Format::merged(key.table, &name, old, &new));
                    rows.insert(name, merged.unwrap_or(new));
                }
                Input::Done(ticket, Done::Stored)
            }
            Effect::Read(ticket, key, query) => {
                let rows = store.get(&key).cloned().unwrap_or_default();
                let body = Format::query_body(query, self.nodes[node.0 as usize].read_limit(ticket));
                let answer =
                    Format.read(&body, &key, &mut &rows, Timestamp::new(Epoch(0), Hlc(self.now.wall.0), 0, node));
                Input::Done(ticket, Done::Read(answer.into()))
            }
            Effect::Scan(ticket, table, fetch) => {
                let mut page = Page::default();
                for (key, rows) in store.iter().filter(|(key, _)| key.table == table && fetch.covers(key.routing)) {
                    let at = |name: &Bytes| EntryPosition { key: key.clone(), name: name.clone(), offset: 0 };
                    page.entries.extend(rows.0.iter().map(|(name, value)| (at(name), value.clone())));
                }
                Input::Done(ticket, Done::Scanned(page))
            }
            Effect::Transact(ticket, keys, body) => {
                self.bodies.push((body.kind, body.version));
                let is_applied = self.transact(&keys, &body) == cql_txn::Outcome::Void;
                Input::Done(ticket, if is_applied && self.is_accord_heard { Done::Stored } else { Done::Refused })
            }
            _ => return None,
        })
    }

    fn time(&mut self, epoch: u64) -> Timestamp {
        self.now.wall = self.now.wall + Micros(10);
        Timestamp::new(Epoch(epoch), Hlc(self.now.wall.0), 0, NODES[0])
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = Now { mono: self.now.mono + Micros::from_secs(1), wall: self.now.wall + Micros::from_secs(1) };
            for node in NODES {
                self.give(node, Input::Tick);
            }
        }
    }

    fn transact(&mut self, keys: &[Key], body: &Blob) -> cql_txn::Outcome {
        let at = self.time(1);
        let empty = MemoryPartition::default();
        let read = |key: &Key| CqlSemantics.read(body, key, &mut self.accord.get(key).unwrap_or(&empty), at).into();
        let data = Vec::from_iter(keys.iter().map(|key| (key.clone(), read(key))));
        let execution = CqlSemantics.execute(body, TxnId::NONE, at, &data);
        for (key, write) in execution.writes {
            self.accord.entry(key.clone()).or_default().apply(&CqlSemantics, key.table, at, &write).unwrap();
        }
        decode_result(&execution.result).unwrap().outcome
    }

    fn bind(&self, text: &str) -> Bound {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &self.schema, Some("k")).unwrap();
        prepared.bind(&[], &self.schema).unwrap()
    }

    fn alone(&mut self, text: &str) -> cql_txn::Outcome {
        let Bound { keys, body, .. } = self.bind(text);
        self.transact(&keys, &body)
    }

    /// The numbers in the only value that a SELECT of the transactional table returns.
    fn numbers(&mut self, column: &str, p: usize) -> Vec<i32> {
        let found = self.alone(&format!("SELECT {column} FROM t WHERE p = {p}"));
        let cql_txn::Outcome::Rows(rows) = found else { panic!("{found:?}") };
        let value = rows.into_iter().flatten().flatten().next().unwrap_or_default();
        let numbers = value.as_chunks().0.iter().map(|bytes| i32::from_be_bytes(*bytes));
        // A list has a count, and a length before each element.
        if column == "l" { numbers.skip(2).step_by(2).collect() } else { numbers.collect() }
    }

    fn execute(&mut self, text: &str) -> (Vec<Key>, Executed) {
        let Bound { keys, body, .. } = self.bind(text);
        let body = plan_part(&body, Storage::Quorum, |_| true).unwrap();
        let at = self.time(0);
        let step = Run::new(body, keys.clone(), at, at.hlc().0.cast_signed()).step();
        let RunStep::Done(executed) = step.unwrap() else { panic!("the batch reads") };
        (keys, executed)
    }

    /// Runs `text` in a batch that also writes the quorum table. Returns whether that is acknowledged.
    fn in_batch(&mut self, text: &str) -> bool {
        let (keys, executed) =
            self.execute(&format!("BEGIN BATCH {text}; UPDATE q SET v = 1 WHERE p = 0; APPLY BATCH"));
        let writes = executed.changes.into_iter().map(|(index, change)| (keys[index].clone(), change.into_entries()));
        let batch = Submission::Batch(writes.collect(), Consistency::ALL, executed.origin);
        self.give(NODES[0], Input::Submit(1, batch)) == Some(Outcome::Written)
    }

    fn batches_held(&self) -> u64 {
        self.nodes.iter().map(|node| node.counts().batches_held).sum()
    }
}

fn appends_in_order(mutant: Option<Mutant>) -> bool {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, mutant);
    for n in [1, 3, 5] {
        cluster.alone(&format!("UPDATE t SET l = l + [{n}] WHERE p = 0"));
        assert!(cluster.in_batch(&format!("UPDATE t SET l = l + [{}] WHERE p = 0", n + 1)));
    }
    cluster.numbers("l", 0) == [1, 2, 3, 4, 5, 6]
}

fn wins_over_a_future_write_time(mutant: Option<Mutant>) -> bool {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, mutant);
    cluster.alone("UPDATE t USING TIMESTAMP 4000000000000000 SET v = 1 WHERE p IN (0, 1)");
    assert!(cluster.in_batch("UPDATE t SET v = 2 WHERE p = 0; DELETE FROM t WHERE p = 1"));
    cluster.numbers("v", 0) == [2] && cluster.numbers("v", 1).is_empty()
}

#[test]
fn a_batch_appends_in_order_and_wins_over_a_future_write_time() {
    assert!(appends_in_order(None));
    assert!(wins_over_a_future_write_time(None));
    if cfg!(feature = "mutants") {
        assert!(!appends_in_order(Some(Mutant::BatchWritesByTimestamp)));
        assert!(!wins_over_a_future_write_time(Some(Mutant::BatchWritesByTimestamp)));
    }
}

#[test]
fn a_replay_changes_nothing_twice() {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, None);
    cluster.is_accord_heard = false;
    assert!(!cluster.in_batch("UPDATE t SET v = 1, l = l + [1] WHERE p = 0"));
    assert_eq!(cluster.bodies.remove(0).0, cql_txn::BodyKind::Once.tag());
    cluster.alone("UPDATE t SET v = 2, l = l + [2] WHERE p = 0");
    cluster.is_accord_heard = true;
    cluster.wait(4);
    assert_eq!((cluster.batches_held(), &cluster.bodies[..]), (0, &[(9, 2)][..]));
    assert_eq!([cluster.numbers("v", 0), cluster.numbers("l", 0)], [vec![2], vec![1, 2]]);
}

#[test]
fn a_batch_is_stalled_only_while_its_replays_fail_with_all_members_up() {
    let stalled = |cluster: &Cluster| cluster.nodes[0].counts().batches_stalled;
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, None);
    cluster.is_accord_heard = false;
    assert!(!cluster.in_batch("UPDATE t SET v = 1 WHERE p = 0"));
    cluster.give(NODES[0], Input::Live(NODES[..1].iter().copied().collect()));
    cluster.wait(300);
    assert_eq!(stalled(&cluster), 0, "a member is down");
    cluster.give(NODES[0], Input::Live(NODES.into_iter().collect()));
    cluster.wait(61);
    assert_eq!(stalled(&cluster), 0, "too few replays have failed since");
    cluster.wait(300);
    assert_eq!(stalled(&cluster), 1);
    cluster.is_accord_heard = true;
    cluster.wait(62);
    assert_eq!((stalled(&cluster), cluster.batches_held()), (0, 0));
}

#[test]
fn each_of_many_partitions_gets_its_own_statements() {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, None);
    let updates = Vec::from_iter((0..1100).map(|p| format!("UPDATE t SET l = l + [{p}] WHERE p = {p}")));
    assert!(cluster.in_batch(&updates.join("; ")));
    assert!(cluster.bodies.iter().all(|(kind, _)| *kind == cql_txn::BodyKind::Once.tag()));
    assert!((0..1100).all(|p| cluster.numbers("l", p) == [p as i32]));
}

#[test]
fn every_slice_learns_the_cluster_version() {
    let mut told = Vec::new();
    Slices::new(3).distribute(Input::Version(ClusterVersion::FLOOR), |slice, _| told.push(slice));
    assert_eq!(told, [0, 1, 2]);
}

#[test]
fn a_damaged_row_fails_reads_and_is_neither_purged_nor_spread() {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, None);
    assert!(cluster.in_batch("UPDATE t SET v = 1 WHERE p = 0"));
    let Bound { keys, body, .. } = cluster.bind("SELECT v FROM q WHERE p = 0");
    let key = &keys[0];
    let intact = cluster.stores[0][key].clone();
    let (name, value) = intact.0.first_key_value().unwrap();
    let damaged = Bytes::copy_of(&value[..value.len() - 1]);
    assert_eq!(Format.purge(key.table, None, Hlc(u64::MAX))(name, &damaged), Some(damaged.clone()));
    cluster.stores[1].get_mut(key).unwrap().0.insert(name.clone(), damaged.clone());

    // Performs the next read of a run. Returns whether it has succeeded.
    let read = |cluster: &mut Cluster, run: &mut Run, node, level| {
        let Ok(RunStep::Read(mut queries)) = run.step() else { panic!("a SELECT reads") };
        let query = queries.remove(0).1;
        match cluster.give(node, Input::Submit(1, Submission::Read(key.clone(), query.clone(), level))) {
            Some(Outcome::Found(answer)) => run.found(0, query, answer),
            Some(Outcome::Failed(_)) => return false,
            _ => panic!("no answer"),
        }
        true
    };
    let mut run = Run::new(body.clone(), keys.clone(), cluster.time(0), 0);
    assert!(read(&mut cluster, &mut run, NODES[1], Consistency::ONE));
    assert_eq!(run.step().unwrap_err().class, cql_txn::Class::Server);
    // The first read is narrowed, and finds that the replicas differ. The second merges their rows.
    let mut run = Run::new(body, keys.clone(), cluster.time(0), 0);
    assert!(read(&mut cluster, &mut run, NODES[0], Consistency::ALL));
    assert!(!read(&mut cluster, &mut run, NODES[0], Consistency::ALL));

    // Both nodes repair themselves, and the second gets the intact row beside its damaged one.
    cluster.wait(6);
    assert_eq!(cluster.stores[0][key], intact);
    assert_eq!(cluster.stores[1][key].0[name], Format::merged(key.table, name, &damaged, value));
    assert!(Format.check(key.table, name, &cluster.stores[1][key].0[name]).is_err());
}

#[test]
fn a_narrowed_read_repairs_a_deletion_before_it_returns_it() {
    let mut cluster = Cluster::new(ClusterVersion::V6, None);
    assert!(cluster.in_batch("UPDATE w SET v = 1 WHERE p = 1 AND c = 1"));
    let before = cluster.stores[1].clone();
    cluster.wait(1);
    assert!(cluster.in_batch("DELETE FROM w WHERE p = 1"));
    cluster.stores[1] = before;

    let Bound { keys, body, .. } = cluster.bind("SELECT v FROM w WHERE p = 1");
    let header_of = |cluster: &Cluster, node: usize| cluster.stores[node][&keys[0]].0.get(protocol::HEADER).cloned();
    assert_ne!(header_of(&cluster, 1), header_of(&cluster, 0));
    let Ok(RunStep::Read(mut queries)) = Run::new(body, keys.clone(), cluster.time(0), 0).step() else { panic!() };
    let narrowing = Some(Box::new(Narrowing { lookup: None, columns: None }));
    let query = Query { narrowing, ..queries.remove(0).1 };
    let read = Submission::Read(keys[0].clone(), query, Consistency::ALL);
    assert!(matches!(cluster.give(NODES[0], Input::Submit(1, read)), Some(Outcome::Found(_))));
    assert_eq!(header_of(&cluster, 1), header_of(&cluster, 0));
}

/// Nodes with 150 kB for large reads, and the key and query of a row of `size` bytes.
fn with_large_row(size: usize) -> (Cluster, Key, Query) {
    let mut cluster = Cluster::new(ClusterVersion::FLOOR, None);
    cluster.nodes[0].set_read_memory(Some(150_000));
    assert!(cluster.in_batch(&format!("UPDATE q SET s = '{}' WHERE p = 1", "x".repeat(size))));
    let key = cluster.bind("SELECT s FROM q WHERE p = 1").keys.remove(0);
    let query = Query::of_name(cluster.stores[0][&key].0.last_key_value().unwrap().0);
    (cluster, key, query)
}

#[test]
fn an_aggregate_asks_for_more_rows_than_a_default_page_in_one_query() {
    let mut cluster = Cluster::new(ClusterVersion::LATEST, None);
    let Bound { keys, body, .. } = cluster.bind("SELECT sum(v) FROM w WHERE p = 1");
    let Ok(RunStep::Read(queries)) = Run::new(body, keys, cluster.time(0), 0).step() else { panic!("it reads") };
    assert_eq!(Vec::from_iter(queries.iter().map(|(_, query)| query.limit)), [8192]);
}

#[test]
fn a_large_read_waits_for_memory_and_a_small_one_passes_it() {
    let (mut cluster, key, query) = with_large_row(100_000);
    let read = |key: &Key, level| Input::Submit(1, Submission::Read(key.clone(), query.clone(), level));
    // The store does not answer the first read yet, which keeps its reservation.
    let mut stalled = Vec::new();
    cluster.nodes[0].step(cluster.now, read(&key, Consistency::ONE), &mut stalled);
    assert_eq!(cluster.give(NODES[0], read(&key, Consistency::ALL)), None);
    let small = cluster.bind("SELECT s FROM q WHERE p = 0").keys.remove(0);
    assert!(matches!(cluster.give(NODES[0], read(&small, Consistency::ALL)), Some(Outcome::Found(_))));

    let [Effect::Read(ticket, ..)] = stalled[..] else { panic!("{stalled:?}") };
    let empty = Done::Read(quorum::Answer::default().encode().into());
    let last = cluster.give(NODES[0], Input::Done(ticket, empty));
    assert!(matches!(last, Some(Outcome::Found(answer)) if answer.size() > 100_000));
}

#[test]
fn a_read_grows_up_to_its_limit_for_a_large_row_that_one_replica_has() {
    let (mut cluster, key, query) = with_large_row(5_000_000);
    cluster.stores[0].remove(&key);
    let mut read = |limit| {
        cluster.give(
            NODES[0],
            Input::Submit(1, Submission::ReadWithin(key.clone(), query.clone(), Consistency::ALL, limit)),
        )
    };
    assert_eq!(read(4_000_000), Some(Outcome::Failed(Failure::Withheld)));
    assert!(matches!(read(6_000_000), Some(Outcome::Found(answer)) if answer.size() > 5_000_000));
    assert!(cluster.stores[0][&key] == cluster.stores[1][&key]);
}

#[test]
fn a_statement_on_many_partitions_stops_fetching_at_its_limit() {
    for (size, expected_reads, is_served) in [(10, 200, true), (1_000_000, 36, false)] {
        let (mut cluster, key, _) = with_large_row(size);
        let answer = quorum::Answer { entries: cluster.stores[0][&key].0.clone().into_iter().collect(), cut: None };
        let list = Vec::from_iter((0..200).map(|key| key.to_string())).join(", ");
        let Bound { keys, body, .. } = cluster.bind(&format!("SELECT s FROM q WHERE p IN ({list})"));
        let mut statement = Statement::new(Run::new(body, keys, cluster.time(0), 0), Kind::Read, Consistency::ONE);
        let mut parts = Vec::new();
        let mut ended = statement.start(&mut |part, _| parts.push(part));
        let mut answered = 0;
        while ended.is_none() {
            let part = parts.pop().expect("a read is in flight");
            ended = statement.on_outcome(part, Outcome::Found(answer.clone()), &mut |part, _| parts.push(part));
            answered += 1;
        }
        let outcome = decode_result(&ended.unwrap().unwrap()).unwrap().outcome;
        let has_all = matches!(outcome, cql_txn::Outcome::Rows(rows) if rows.len() == 200);
        assert_eq!((answered + parts.len(), has_all), (expected_reads, is_served));
    }
}

#[test]
fn a_write_to_many_partitions_fetches_all_the_rows_that_it_edits() {
    let (mut cluster, key, _) = with_large_row(3_000_000);
    assert!(cluster.in_batch("UPDATE q SET l = [77] WHERE p = 1"));
    let answer = quorum::Answer { entries: cluster.stores[0][&key].0.clone().into_iter().collect(), cut: None };
    for kind in [Kind::Write, Kind::LoggedBatch] {
        let Bound { keys, body, .. } = cluster.bind("UPDATE q SET l = l - [77] WHERE p IN (0, 1, 2, 3, 4, 5, 6, 7)");
        let mut statement = Statement::new(Run::new(body, keys, cluster.time(0), 0), kind, Consistency::ONE);
        let mut reads = Vec::new();
        assert_eq!(statement.start(&mut |part, _| reads.push(part)), None);
        let mut written = 0;
        let mut count = |_, write| written += if let Submission::Batch(writes, ..) = write { writes.len() } else { 1 };
        for read in reads {
            assert_eq!(statement.on_outcome(read, Outcome::Found(answer.clone()), &mut count), None);
        }
        assert_eq!(written, 8);
    }
}

#[test]
fn a_write_holds_only_the_lists_that_it_edits_and_fails_whole_if_they_exceed_the_pool() {
    let list = Vec::from_iter((0..40).map(|key| key.to_string())).join(", ");
    let large = format!("'{}'", "x".repeat(1_000_000));
    let in_text = format!("s = {large}, texts = ['a']");
    let in_list = format!("texts = ['a', {large}]");
    for (columns, memory, is_served) in [(&in_text, 0, true), (&in_list, 256 << 20, true), (&in_list, 64 << 20, false)]
    {
        let (mut cluster, key, _) = with_large_row(1);
        assert!(cluster.in_batch(&format!("UPDATE q SET {columns} WHERE p = 1")));
        let answer = quorum::Answer { entries: cluster.stores[0][&key].0.clone().into_iter().collect(), cut: None };
        let Bound { keys, body, .. } = cluster.bind(&format!("UPDATE q SET texts = texts - ['a'] WHERE p IN ({list})"));
        let mut statement = Statement::new(Run::new(body, keys, cluster.time(0), 0), Kind::Write, Consistency::ONE);
        statement.limit_to(&RowPool::of_node(memory));
        let mut submitted = Vec::new();
        let mut ended = statement.start(&mut |part, submission| submitted.push((part, submission)));
        while let Some((read, _)) = submitted.pop_if(|(_, submission)| matches!(submission, Submission::Read(..))) {
            let found = Outcome::Found(answer.clone());
            ended = ended.or(statement.on_outcome(read, found, &mut |part, next| submitted.push((part, next))));
        }
        let is_refused = matches!(ended, Some(Err(quorum::statement::Error::Replicas(Failure::Invalid(_), None))));
        assert_eq!((submitted.len(), is_refused), if is_served { (40, false) } else { (0, true) }, "{ended:?}");
    }
}

#[test]
fn a_condition_on_a_large_row_is_computed_by_the_host_with_the_same_result() {
    let run = |size, is_aside| {
        let (mut cluster, ..) = with_large_row(size);
        let Bound { keys, body, .. } = cluster.bind("UPDATE q SET v = 1 WHERE p = 1 IF s = 'a'");
        let mut machine = Conditions::new(NODES[0], Micros::from_secs(1));
        if is_aside {
            machine = machine.within(RowPool::of_node(0));
        }
        let statement = conditions::Statement { body, keys, commit: Some(Consistency::ALL) };
        let mut effects = machine.step(cluster.now, conditions::Input::Start(1, statement));
        let mut computations = 0;
        loop {
            while let Some(computation) = machine.take_computation() {
                computations += 1;
                effects.extend(machine.on_computed(cluster.now, computation.run()));
            }
            let input = match effects.remove(0) {
                conditions::Effect::Answer(_, result) => return (result.unwrap(), computations),
                conditions::Effect::Submit(ticket, submission) => {
                    conditions::Input::Outcome(ticket, cluster.give(NODES[0], Input::Submit(1, submission)).unwrap())
                }
                conditions::Effect::Transact(ticket, conditions::Transaction { key, body, .. }) => {
                    let at = cluster.time(0);
                    let data = CqlSemantics.read(&body, &key, &mut &MemoryPartition::default(), at);
                    let result = CqlSemantics.execute(&body, TxnId::NONE, at, &[(key, data.into())]).result;
                    conditions::Input::Verdict(ticket, Verdict::Executed(result))
                }
            };
            effects.extend(machine.step(cluster.now, input));
        }
    };
    for (size, computations) in [(10, 0), (1_000_000, 1)] {
        let (result, _) = run(size, false);
        assert!(result.bytes.len() > size && run(size, true) == (result, computations));
    }
}

#[test]
fn the_elements_of_a_write_are_counted_against_the_pool_before_their_cells_are_built() {
    const COUNT: u32 = 150_000;
    let (mut cluster, ..) = with_large_row(1);
    let mut run_of = |count: u32, condition: &str| {
        let list = [&count.to_be_bytes()[..], &vec![0; 4 * count as usize]].concat();
        let text = format!("UPDATE q SET texts = texts + ? WHERE p = 1 {condition}");
        let prepared = cql_txn::prepare(&cql_txn::parse(&text).unwrap(), &cluster.schema, Some("k")).unwrap();
        let Bound { keys, body, .. } = prepared.bind(&[cql_txn::Value::Bytes(&list)], &cluster.schema).unwrap();
        (if condition.is_empty() { Run::new } else { Run::conditional })(body, keys, cluster.time(0), 0)
    };
    let pool = RowPool::of_node(100 << 20);
    let mut start = |count| {
        let mut statement = Statement::new(run_of(count, ""), Kind::Write, Consistency::ONE);
        statement.limit_to(&pool);
        let mut writes = 0;
        let failure = match statement.start(&mut |_, _| writes += 1) {
            None => None,
            Some(Err(quorum::statement::Error::Replicas(failure, None))) => Some(failure),
            other => panic!("{other:?}"),
        };
        assert_eq!(writes, usize::from(failure.is_none()));
        (statement, failure)
    };
    assert!(matches!(start(2 * COUNT).1, Some(Failure::Invalid(_))));
    let (first, failure) = start(COUNT);
    assert_eq!((failure, start(COUNT).1), (None, Some(Failure::Overloaded)));
    drop(first);
    assert_eq!(start(COUNT).1, None);

    let mut run = run_of(750_001, "IF v = null");
    let Ok(RunStep::Read(queries)) = run.step() else { panic!("a condition reads first") };
    for (index, query) in queries {
        run.found(index, query, quorum::Answer { entries: Vec::new(), cut: None });
    }
    assert!(run.step().is_err_and(|error| error.message.contains("writes 750001 elements")));
}
