//! Scans a quorum table whose replicas differ, on nodes with real row stores whose messages arrive at once.

use cql_txn::{Outcome as Result, Page, Paging, ScanStep, decode_result};
use protocol::message::{KeysListed, RangeRead, ReplyVerb};
use protocol::{
    Blob, ClusterVersion, Epoch, Hlc, Key, Micros, NodeId, NodeSet, Now, ReadId, Requester, RowAnswer, RowQuery,
    Ticket, Timestamp, Token, TxnId,
};
use quorum::hardened::{Mutant, Options};
use quorum::message::Message;
use quorum::{Consistency, Done, Effect, Format, Input, Node, Outcome, RangeRequest, Run, RunStep, Submission};
use row_store::{MemoryFiles, Rows, RowsConfig, Started};
use sim::checker::Rng;
use sim::hardened::Setup;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const START: Micros = Micros(1_800_000_000_000_000);

struct Cluster {
    setup: Setup,
    nodes: Vec<(Node, Rows)>,
    time: Micros,
    /// These nodes get no range read.
    deaf: NodeSet,
    /// The partitions that were read alone.
    single_reads: usize,
}

fn query(rows: &mut Rows, query: RowQuery) -> Done {
    let answer = match rows.start(query, || Arc::new(MemoryFiles::default())) {
        Started::Answered(answer) => answer,
        Started::Job(job) => rows.finish(job.run()).unwrap(),
    };
    match answer {
        RowAnswer::Data { mut data, .. } => Done::Read(data.remove(0).1),
        RowAnswer::Reply { verb: ReplyVerb::KeysListed(keys), .. } => Done::Listed(keys),
        RowAnswer::Reply { verb: ReplyVerb::RangeRead(found), .. } => Done::RangeRead(found),
        other => panic!("{other:?}"),
    }
}

impl Cluster {
    fn new(nodes: u32, replicas: usize, mutant: Option<Mutant>) -> Self {
        let setup = Setup::new(nodes as usize, replicas, Options::default());
        let start = |id| {
            let mut node = Node::new(setup.config(NodeId(id)), None).unwrap();
            node.set_mutant(mutant);
            let format = Arc::new(Format);
            let tokens = Token(i64::MIN)..=Token(i64::MAX);
            (node, Rows::new(RowsConfig { format: format.clone(), semantics: format, tokens, cache_bytes: 1 << 20 }))
        };
        let all = (0..nodes).map(start).collect();
        let mut cluster = Self { setup, nodes: all, time: Micros(0), deaf: NodeSet::new(), single_reads: 0 };
        for id in (0..nodes).map(NodeId) {
            cluster.give(id, Input::Schema(Arc::clone(&cluster.setup.schema)));
            cluster.give(id, Input::Live((0..nodes).map(NodeId).filter(|other| *other != id).collect()));
        }
        cluster
    }

    fn at(&self) -> Timestamp {
        Timestamp::new(Epoch(0), Hlc((START + self.time).0), 0, NodeId(0))
    }

    fn give(&mut self, id: NodeId, input: Input) -> Option<Outcome> {
        let now = Now { mono: self.time, wall: START + self.time };
        let at = self.at();
        let requester = Requester { node: id, ticket: Ticket(0), txn_id: TxnId::NONE };
        let mut inputs = VecDeque::from([(id, input)]);
        let mut outcome = None;
        while let Some((id, input)) = inputs.pop_front() {
            if self.deaf.contains(id) && matches!(input, Input::Message(_, Message::ReadRange { .. })) {
                continue;
            }
            let (node, rows) = &mut self.nodes[id.0 as usize];
            let mut effects = Vec::new();
            node.step(now, input, &mut effects);
            for effect in effects {
                let (ticket, done) = match effect {
                    Effect::Write(ticket, key, entries) => {
                        rows.merge(&key, &entries).unwrap();
                        (ticket, Done::Stored)
                    }
                    Effect::Read(ticket, key, bytes) => {
                        let id = ReadId { txn_id: TxnId::NONE, serial: ticket };
                        let body = Blob { bytes, ..Blob::default() };
                        (ticket, query(rows, RowQuery::Read { id, body, at, keys: vec![key].into() }))
                    }
                    Effect::List(ticket, list) => {
                        let known = KeysListed { keys: Vec::new(), is_all: true };
                        (ticket, query(rows, RowQuery::List { requester, list, known, names_deps: false }))
                    }
                    Effect::ReadRange(ticket, read) => {
                        (ticket, query(rows, RowQuery::Range { requester, read, unread: Vec::new() }))
                    }
                    Effect::Send(to, message) => {
                        inputs.extend(to.iter().map(|to| (to, Input::Message(id, message.clone()))));
                        continue;
                    }
                    Effect::Answer(_, answer) => {
                        outcome = Some(answer);
                        continue;
                    }
                    _ => continue,
                };
                inputs.push_back((id, Input::Done(ticket, done)));
            }
        }
        outcome
    }

    fn submit(&mut self, submission: Submission) -> Outcome {
        let mut outcome = self.give(NodeId(0), Input::Submit(1, submission));
        while outcome.is_none() {
            self.time = self.time + Micros::from_millis(10);
            outcome = self.give(NodeId(0), Input::Tick);
        }
        outcome.unwrap()
    }

    fn prepare(&self, text: &str) -> cql_txn::Prepared {
        cql_txn::prepare(&cql_txn::parse(text).unwrap(), &self.setup.schema, Some("q")).unwrap()
    }

    /// Stores a write on all replicas but those at the positions in `missed`.
    fn write(&mut self, text: &str, missed: &[usize]) {
        self.time = self.time + Micros(1);
        let bound = self.prepare(text).bind(&[], &self.setup.schema).unwrap();
        let key = bound.keys[0].clone();
        let mut run = Run::new(bound.body, bound.keys, self.at(), self.at().hlc().0.cast_signed());
        let RunStep::Done(mut executed) = run.step().unwrap() else { panic!("{text} reads") };
        let entries = executed.changes.remove(&0).unwrap().into_entries();
        for (position, node) in self.setup.topology.shard_of(key.routing).unwrap().nodes().iter().enumerate() {
            if !missed.contains(&position) {
                self.nodes[node.0 as usize].1.merge(&key, &entries).unwrap();
            }
        }
    }

    fn read(&mut self, body: Blob, keys: Vec<Key>, level: Consistency) -> Result {
        self.single_reads += 1;
        let mut run = Run::new(body, keys, self.at(), 0);
        loop {
            let (_, query) = match run.step().unwrap() {
                RunStep::Done(executed) => return decode_result(&executed.result).unwrap().outcome,
                RunStep::Read(mut queries) => queries.remove(0),
            };
            match self.submit(Submission::Read(run.key(0).clone(), query.clone(), level)) {
                Outcome::Found(answer) => run.found(0, query, answer),
                other => panic!("{other:?}"),
            }
        }
    }

    /// All pages of a SELECT of integers.
    fn scan(&mut self, text: &str, size: u32, level: Consistency) -> Vec<Vec<i64>> {
        let prepared = self.prepare(text);
        let schema = Arc::clone(&self.setup.schema);
        let mut rows = Vec::new();
        let mut state = None;
        loop {
            let page = Page { size: Some(size), state: state.as_deref() };
            let paging = Paging { page, text, bytes_max: 1 << 20 };
            let mut scan = prepared.scan(&[], None, &schema, paging, ClusterVersion::LATEST).unwrap().unwrap();
            loop {
                match scan.step(&prepared, &schema).unwrap() {
                    ScanStep::ReadRanges(lists, body) => {
                        for list in lists {
                            let request = RangeRequest { list, body: body.clone(), at: self.at(), level };
                            let found = match self.submit(Submission::ReadRange(Box::new(request))) {
                                Outcome::RangeRead(found) => found,
                                Outcome::Listed(listed) => RangeRead::from(listed),
                                other => panic!("{other:?}"),
                            };
                            scan.range_read(found).unwrap();
                        }
                    }
                    ScanStep::ListRanges(lists) => {
                        for list in lists {
                            let Outcome::Listed(listed) = self.submit(Submission::List(list, level)) else {
                                panic!("no keys")
                            };
                            scan.range_read(listed.into()).unwrap();
                        }
                    }
                    ScanStep::Read(reads) => {
                        for bound in reads {
                            scan.read(self.read(bound.body, bound.keys, level)).unwrap();
                        }
                    }
                    ScanStep::Take { count, .. } => scan.take_found(count).unwrap(),
                    ScanStep::Done => break,
                    other => panic!("{other:?}"),
                }
            }
            let page = scan.finish(&prepared, text);
            let number =
                |value: Option<Vec<u8>>| value.unwrap().iter().fold(0, |all, byte| all << 8 | i64::from(*byte));
            rows.extend(page.rows.decode().into_iter().map(|row| row.into_iter().map(number).collect()));
            state = page.next;
            if state.is_none() {
                return rows;
            }
        }
    }
}

fn insert(partition: i64, row: i64, value: i64) -> String {
    format!("INSERT INTO t (p, c, a) VALUES ({partition}, {row}, {value})")
}

fn filled(partitions: i64, mutant: Option<Mutant>) -> Cluster {
    let mut cluster = Cluster::new(5, 4, mutant);
    for partition in 0..partitions {
        cluster.write(&insert(partition, 0, 1), &[]);
    }
    cluster
}

const SUM: &str = "SELECT sum(a) FROM t";

#[test]
fn replicas_that_agree_read_no_partition_alone() {
    let mut cluster = filled(500, None);
    for level in [Consistency::ONE, Consistency::QUORUM, Consistency::ALL] {
        assert_eq!(cluster.scan(SUM, 100, level), [[500]]);
        assert_eq!(cluster.scan("SELECT p FROM t", 70, level).len(), 500);
    }
    assert_eq!(cluster.single_reads, 0);
}

#[test]
fn a_partition_that_differs_is_read_alone_and_repaired() {
    let mut cluster = filled(500, None);
    cluster.write(&insert(7, 0, 11), &[1]);
    assert_eq!(cluster.scan(SUM, 100, Consistency::ALL), [[510]]);
    assert_eq!(cluster.single_reads, 1);
    assert_eq!(cluster.scan(SUM, 100, Consistency::ALL), [[510]]);
    assert_eq!(cluster.single_reads, 1);
}

#[test]
fn a_scan_lists_its_keys_if_a_replica_is_silent() {
    let mut cluster = filled(50, None);
    cluster.deaf = (1..4).map(NodeId).collect();
    assert_eq!(cluster.scan(SUM, 100, Consistency::QUORUM), [[50]]);
    assert_eq!(cluster.single_reads, 50);
}

#[test]
fn a_suspected_replica_is_asked_only_if_the_level_needs_it() {
    for suspect in 0..4 {
        let mut cluster = filled(50, None);
        cluster.deaf = NodeSet::from_iter([NodeId(suspect)]);
        cluster.give(NodeId(0), Input::Suspects(cluster.deaf.clone()));
        assert_eq!(cluster.scan(SUM, 100, Consistency::QUORUM), [[50]]);
        assert_eq!(cluster.single_reads, 0);
        assert_eq!(cluster.scan(SUM, 100, Consistency::ALL), [[50]]);
    }
}

#[test]
fn a_reader_that_ignores_its_witnesses_returns_old_values() {
    let sum = |mutant| {
        let mut cluster = filled(30, mutant);
        for partition in 0..30 {
            cluster.write(&insert(partition, 0, 2), &[0]);
        }
        cluster.scan(SUM, 100, Consistency::QUORUM)
    };
    assert_eq!(sum(None), [[60]]);
    assert_ne!(sum(Some(Mutant::RangeReadIgnoresWitnesses)), [[60]]);
}

#[test]
fn a_coordinator_that_trusts_the_keys_of_its_reader_misses_partitions() {
    let sum = |mutant| {
        let mut cluster = filled(30, mutant);
        for partition in 30..60 {
            cluster.write(&insert(partition, 0, 1), &[0]);
        }
        cluster.scan(SUM, 100, Consistency::QUORUM)
    };
    assert_eq!(sum(None), [[60]]);
    assert_ne!(sum(Some(Mutant::RangeReadSkipsLacking)), [[60]]);
}

#[test]
fn a_scan_returns_every_write_that_a_majority_has() {
    for seed in 0..24 {
        let mut rng = Rng::from_seed(seed);
        let replicas = [4, 5][rng.index(2)];
        let mut cluster = Cluster::new((replicas + rng.index(3)) as u32, replicas, None);
        let mut model = BTreeMap::new();
        for row in 0..150 {
            cluster.write(&insert(1000, row, 3), &[]);
            model.insert((1000, row), 3);
        }
        for value in 0..200 {
            let partition = rng.below(60) as i64;
            let row = rng.below(3) as i64;
            let text = match rng.below(10) {
                0 => {
                    model.retain(|(of, _), _| *of != partition);
                    format!("DELETE FROM t WHERE p = {partition}")
                }
                1 => {
                    model.remove(&(partition, row));
                    format!("DELETE FROM t WHERE p = {partition} AND c = {row}")
                }
                _ => {
                    model.insert((partition, row), value);
                    insert(partition, row, value)
                }
            };
            let missed = Vec::from_iter((0..(replicas - 1) / 2).map(|_| rng.index(6 * replicas)));
            cluster.write(&text, &missed);
        }
        let filtered = rng.percent(50);
        let text =
            if filtered { "SELECT p, c, a FROM t WHERE a > 99 ALLOW FILTERING" } else { "SELECT p, c, a FROM t" };
        let expected = model.iter().map(|((partition, row), value)| vec![*partition, *row, *value]);
        let expected = Vec::from_iter(expected.filter(|row| !filtered || row[2] > 99));
        let mut found = cluster.scan(text, [3, 20, 5000][rng.index(3)], Consistency::QUORUM);
        found.sort();
        assert_eq!(found, expected, "seed {seed}");
        assert_eq!(cluster.scan(SUM, 100, Consistency::QUORUM), [[model.values().sum::<i64>()]], "seed {seed}");
    }
}
