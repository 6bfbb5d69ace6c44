//! Replicas with real rows, which apply one log of writes at their own pace.

use crate::{Check, Limits, Record, Report, Task};
use cql_txn::program::{BuildTask, Builder, Guesser, TaskResult, Verdict};
use cql_txn::{Bound, CqlSemantics, Outcome, Schema, Storage, schema_key};
use protocol::message::{InspectEntries, KeysListed, ReplyVerb};
use protocol::{
    Blob, Bytes, Epoch, Hlc, Judgement, Key, MemoryPartition, Micros, NodeId, NodeSet, Rebuilds, Requester, RowAnswer,
    RowQuery, SOLE_ENTRY, Semantics, Ticket, Timestamp, Token, Topology, TxnId,
};
use row_store::{Checkpoint, MemoryFiles, Rows, RowsConfig, Snapshot, Started, Summary};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const SECOND: u64 = 1_000_000;
const GC_LAG: u64 = 10 * SECOND;

pub(super) struct Replica {
    pub(super) rows: Rows,
    pub(super) files: MemoryFiles,
    /// How long after its execution the replica applies each write.
    pub(super) lag: u64,
    pub(super) is_down: bool,
    /// The position in the log.
    pub(super) applied: usize,
    latest: Hlc,
}

pub(super) struct Replicas {
    pub(super) nodes: Vec<Replica>,
    /// What transactions read.
    truth: BTreeMap<Key, MemoryPartition>,
    log: Vec<(Timestamp, Vec<(Key, Bytes)>)>,
    pub(super) schema: Schema,
    pub(super) topology: Topology,
    pub(super) now: u64,
    gc_before: Hlc,
    pub(super) limits: Limits,
    pub(super) record: Record,
    pub(super) rebuilds: Rebuilds,
    /// That of the last check.
    pub(super) judgement: Option<Judgement>,
    /// The most rows that a check has held as undecided.
    pub(super) undecided_max: u64,
    /// The writes to this table are lost on all replicas.
    pub(super) losing: Option<&'static str>,
}

impl Replicas {
    /// Creates `count` replicas with the table `k.t`.
    pub(super) fn new(count: usize, factor: u8) -> Self {
        let replica = |_| {
            let language = Arc::new(CqlSemantics);
            let tokens = Token(i64::MIN)..=Token(i64::MAX);
            let rows = Rows::new(RowsConfig { format: language.clone(), semantics: language, tokens, cache_bytes: 0 });
            Replica { rows, files: MemoryFiles::default(), lag: 0, is_down: false, applied: 0, latest: Hlc(0) }
        };
        let ring = Vec::from_iter((1..).map(NodeId).zip(Topology::even_tokens(count)));
        let mut this = Self {
            nodes: (0..count).map(replica).collect(),
            truth: BTreeMap::new(),
            log: Vec::new(),
            schema: Schema::new(3),
            topology: Topology::ring(Epoch(1), &ring).unwrap(),
            now: 1000 * SECOND,
            gc_before: Hlc(0),
            limits: Limits::new(1 << 20, Micros(60 * SECOND)),
            record: Record::default(),
            rebuilds: Rebuilds::new(),
            judgement: None,
            undecided_max: 0,
            losing: None,
        };
        // At this version the replication group is the factor, which is what the topology has.
        let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}");
        this.run_old_ddl(&format!("CREATE KEYSPACE k WITH replication = {replication}"), 1);
        this.run("CREATE TABLE t (p int, c int, g int, v int, s set<int>, PRIMARY KEY (p, c))");
        this
    }

    pub(super) fn fill(&mut self, partitions: i32, rows: i32) {
        for number in 0..partitions * rows {
            self.run(&format!("INSERT INTO t (p, c, g, v) VALUES ({}, {}, 0, {number})", number / rows, number % rows));
        }
    }

    pub(super) fn run(&mut self, text: &str) {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &self.schema, Some("k")).unwrap();
        self.run_bound(text, &prepared.bind(&[], &self.schema).unwrap());
    }

    /// Runs a schema statement as an earlier release has sent it, in a body of this `version`.
    pub(super) fn run_old_ddl(&mut self, text: &str, version: u8) {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &self.schema, Some("k")).unwrap();
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
        let mut bound = prepared.bind(&[], &self.schema).unwrap();
        bound.body = ddl.body(version);
        self.run_bound(text, &bound);
    }

    fn run_bound(&mut self, text: &str, bound: &Bound) {
        let mut guesser = bound.program.clone().map(|program| Guesser::new(*program, self.schema.version, 10_000));
        let result = loop {
            let Some(guesser) = &mut guesser else { break self.transact(bound) };
            let result = self.transact(&guesser.next_txn().unwrap());
            if guesser.on_result(&result).unwrap() == Verdict::Done {
                break result;
            }
        };
        let outcome = cql_txn::decode_result(&result).unwrap().outcome;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{text}: {outcome:?}");
    }

    /// Runs a statement that `nodes` never apply.
    pub(super) fn run_without(&mut self, nodes: &[usize], text: &str) {
        self.pass(0);
        self.run(text);
        for node in nodes {
            self.nodes[node - 1].applied = self.log.len();
        }
    }

    pub(super) fn build(&mut self, ddl: &str) {
        self.run(ddl);
        let mut builder = Builder::new(u64::MAX);
        while let Some(task) = builder.poll(Micros(0), &self.schema, &|_, _, _| true) {
            let result = match task {
                BuildTask::List(list, _) => TaskResult::Listed(KeysListed::of(self.truth.keys(), &list).into()),
                BuildTask::Transact(bound) => TaskResult::Executed(self.transact(&bound)),
            };
            builder.on_result(Micros(0), result);
        }
    }

    fn transact(&mut self, Bound { keys, body, .. }: &Bound) -> Blob {
        self.now += 1;
        let at = Timestamp::new(Epoch(1), Hlc(self.now), 0, NodeId(1));
        let empty = MemoryPartition::default();
        let read = |key: &Key| CqlSemantics.read(body, key, &mut self.truth.get(key).unwrap_or(&empty), at);
        let data = Vec::from_iter(keys.iter().map(|key| (key.clone(), read(key).into())));
        let mut execution = CqlSemantics.execute(body, TxnId::NONE, at, &data);
        let lost = self.losing.map(|name| self.schema.keyspaces["k"].tables[name].id);
        execution.writes.retain(|(key, _)| Some(key.table) != lost);
        for (key, write) in &execution.writes {
            self.truth.entry(key.clone()).or_default().apply(&CqlSemantics, key.table, at, write).unwrap();
            if *key == schema_key(3) {
                self.schema = Schema::decode(&self.truth[key].0[SOLE_ENTRY]).unwrap();
            }
        }
        self.log.push((at, execution.writes));
        execution.result
    }

    /// Lets time pass, in which the replicas apply writes and the GC watermark follows the slowest.
    pub(super) fn pass(&mut self, time: u64) {
        self.now += time;
        let mut bound = Hlc(self.now - GC_LAG);
        for replica in &mut self.nodes {
            if replica.is_down {
                bound = self.gc_before;
                continue;
            }
            while let Some((at, writes)) = self.log.get(replica.applied) {
                if at.hlc().0 + replica.lag > self.now {
                    bound = bound.min(at.hlc());
                    break;
                }
                replica.rows.apply(*at, writes).unwrap();
                replica.latest = at.hlc();
                replica.applied += 1;
            }
        }
        self.gc_before = self.gc_before.max(bound);
    }

    /// Flushes and purges the rows of a node, and builds its secondary indexes.
    pub(super) fn checkpoint(&mut self, node: usize) {
        self.pass(0);
        let Replica { rows, files, .. } = &mut self.nodes[node - 1];
        let number = files.checkpoint() + 1;
        let checkpoint = Checkpoint {
            number,
            buffers: vec![rows.seal(number)],
            position: 0,
            horizon: self.gc_before,
            ..Checkpoint::default()
        };
        files.flush(&CqlSemantics, &checkpoint).unwrap();
        rows.release(self.gc_before);
        let wanted = self.schema.index_definitions(Storage::Accord);
        let built = row_store::build_indexes(&CqlSemantics, files, Summary::read(files).unwrap(), &wanted, usize::MAX);
        files.write(built.unwrap().unwrap_or_default());
    }

    fn ask(&mut self, nodes: &NodeSet, request: &InspectEntries) -> BTreeMap<NodeId, ReplyVerb> {
        let mut replies = BTreeMap::new();
        for node in nodes.iter() {
            let Replica { rows, files, latest, is_down: false, .. } = &mut self.nodes[node.0 as usize - 1] else {
                continue;
            };
            let query = RowQuery::Inspect {
                requester: Requester { node, ticket: Ticket(0), txn_id: TxnId::NONE },
                request: Box::new(request.clone()),
                gc_before: self.gc_before,
                latest: self.gc_before.max(*latest),
            };
            let Started::Job(job) = rows.start(query, || Arc::new(files.clone())) else { panic!("it needs no job") };
            let Ok(RowAnswer::Reply { verb, .. }) = job.run().into_answer() else { panic!("it gives no reply") };
            replies.insert(node, verb);
        }
        replies
    }

    pub(super) fn check(&mut self) -> Report {
        self.check_with(&[], |_, _| {})
    }

    /// `between` runs before each request and transaction, and gets their number.
    pub(super) fn check_with(&mut self, scopes: &[String], mut between: impl FnMut(&mut Self, u32)) -> Report {
        self.pass(1);
        let mut check = Check::new(&self.schema, scopes, Hlc(self.now), self.limits).unwrap();
        let mut number = 0;
        loop {
            self.undecided_max = self.undecided_max.max(check.progress().undecided_rows);
            let task = check.next(Micros(self.now), &self.schema, &self.topology, self.rebuilds.clone());
            if matches!(task, Task::Ask(..) | Task::Transact(_)) {
                between(self, number);
                number += 1;
                assert!(number < 100_000, "the check does not end");
                self.pass(1000);
            }
            match task {
                Task::Ask(nodes, request) => {
                    let replies = self.ask(&nodes, &request);
                    check.on_replies(Micros(self.now), &self.schema, replies);
                }
                Task::Transact(bound) => {
                    let result = self.transact(&bound);
                    check.on_result(Micros(self.now), &self.schema, Some(&result));
                }
                Task::Wait(until) => self.pass(until.0 - self.now),
                Task::Done => {
                    self.judgement = check.judgement(&self.topology);
                    return check.finish(Hlc(self.now), &mut self.record);
                }
            }
        }
    }
}
