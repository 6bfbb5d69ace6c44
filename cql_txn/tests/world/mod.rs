//! A single replica without consensus. It executes and applies each transaction twice, to check determinism and
//! idempotence.

#![allow(dead_code, reason = "each test binary uses a different subset")]

use cql_txn::program::{BuildTask, Builder, Guesser, JobRights, Program, TaskResult, Verdict};
use cql_txn::{
    Action, Bound, CqlSemantics, Error, Moment, Once, Outcome, Prepared, Schema, TxnResult, Value, schema_key,
};
use protocol::message::{KeysListed, ListKeys, RangeRead};
use protocol::{
    Bytes, ClusterVersion, Epoch, Hlc, Key, MemoryPartition, Micros, NodeId, SOLE_ENTRY, Semantics, Timestamp, TxnId,
    TxnKind, TxnShape,
};
use std::collections::BTreeMap;

pub(crate) const ACCOUNTS: &str = "CREATE TABLE accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind)) \
     WITH transactional_mode = 'full'";

pub(crate) struct World {
    pub(crate) rows: BTreeMap<Key, MemoryPartition>,
    /// Every write so far.
    pub(crate) writes: Vec<(Key, Bytes)>,
    pub(crate) version: ClusterVersion,
    /// The scouting reads and the misses of the last program.
    pub(crate) guesses: (u32, u32),
    /// The size of all data that programs have read.
    pub(crate) read_bytes: usize,
    /// If present, it gets the body, the data and the outcome of each program.
    pub(crate) transcript: Option<Vec<(&'static str, Bytes)>>,
    clock: u64,
}

impl World {
    /// An empty keyspace `bank`, as the first release creates it, with the table of SimpleBank.
    pub(crate) fn new() -> Self {
        let mut world = Self {
            rows: BTreeMap::new(),
            writes: Vec::new(),
            version: ClusterVersion::LATEST,
            guesses: (0, 0),
            read_bytes: 0,
            transcript: None,
            clock: 0,
        };
        world.run_old_ddl(
            "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
            1,
        );
        world.ok(ACCOUNTS);
        world
    }

    /// A world with one more table, after `statements` and the builds that they start.
    pub(crate) fn with(table: &str, statements: &[&str]) -> Self {
        let mut world = Self::new();
        world.ok(table);
        for text in statements {
            world.build(text);
        }
        world
    }

    /// Runs a schema statement as an earlier release has sent it, in a body of this `version`.
    pub(crate) fn run_old_ddl(&mut self, text: &str, version: u8) {
        let prepared = self.prepare(text).unwrap();
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
        let result = cql_txn::decode_result(&self.run_body(&[schema_key(3)], &ddl.body(version))).unwrap();
        assert!(matches!(result.outcome, Outcome::Schema(..)), "{text}: {result:?}");
    }

    /// Advances the clock.
    pub(crate) fn wait(&mut self, seconds: u64) {
        self.clock += seconds * 1_000_000;
    }

    /// A time after all writes so far.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::new(Epoch(1), Hlc(self.clock + 1), 0, NodeId(1))
    }

    /// Purges all partitions up to the present.
    pub(crate) fn purge(&mut self) {
        self.rows.iter_mut().for_each(|(key, rows)| rows.purge(&CqlSemantics, key.table, Hlc(self.clock + 1)));
        self.rows.retain(|_, rows| !rows.0.is_empty());
    }

    pub(crate) fn schema(&self) -> Schema {
        match self.rows.get(&schema_key(3)) {
            Some(rows) => Schema::decode(&rows.0[SOLE_ENTRY]).expect("the stored schema decodes"),
            None => Schema::new(3),
        }
    }

    pub(crate) fn prepare(&self, text: &str) -> Result<Prepared, Error> {
        cql_txn::prepare_at(&cql_txn::parse(text)?, &self.schema(), Some("bank"), self.version)
    }

    pub(crate) fn execute(&mut self, prepared: &Prepared, values: &[Value<'_>]) -> Result<TxnResult, Error> {
        let micros = 1_700_000_000_000_000 + self.clock;
        let moment = Moment { micros, random: u128::from(self.clock).to_be_bytes() };
        self.run_projected(prepared.bind_at(values, Some(&moment), &self.schema(), self.version)?)
    }

    /// Runs a transaction and computes the selectors from its result.
    pub(crate) fn run_projected(&mut self, mut bound: Bound) -> Result<TxnResult, Error> {
        let result = self.run_bound(&bound)?;
        Ok(match bound.projection.take() {
            Some(projection) => projection.apply(result),
            None => result,
        })
    }

    /// Runs a statement with a request id.
    pub(crate) fn once(&mut self, text: &str, once: &Once) -> Result<TxnResult, Error> {
        let bound = self.prepare(text)?.bind_at(&[], None, &self.schema(), self.version)?;
        self.run_bound(&bound.once(once)?)
    }

    pub(crate) fn run_bound(&mut self, bound: &Bound) -> Result<TxnResult, Error> {
        assert!(bound.keys.is_sorted() && bound.keys.is_empty() == bound.immediate_result.is_some());
        if let Some(result) = &bound.immediate_result {
            return cql_txn::decode_result(result);
        }
        if let Some(program) = &bound.program {
            return cql_txn::decode_result(&self.run_program((**program).clone())?);
        }
        let before = self.writes.len();
        let result = self.run_body(&bound.keys, &bound.body);
        assert!(self.writes.len() == before || bound.kind == TxnKind::Write);
        cql_txn::decode_result(&result)
    }

    pub(crate) fn run_program(&mut self, program: Program) -> Result<protocol::Blob, Error> {
        let mut guesser = Guesser::new(program, self.schema().version, 1000);
        self.guesses = (0, 0);
        loop {
            let bound = guesser.next_txn()?;
            self.guesses = (self.guesses.0 + u32::from(guesser.is_scouting()), guesser.misses());
            assert!(guesser.misses() < 4, "without other clients a guess is soon right");
            let result = self.run_body(&bound.keys, &bound.body);
            if guesser.on_result(&result)? == Verdict::Done {
                return Ok(result);
            }
        }
    }

    /// Runs a transaction and returns its encoded result.
    pub(crate) fn run_body(&mut self, keys: &[Key], body: &protocol::Blob) -> protocol::Blob {
        self.clock += 1;
        let at = Timestamp::new(Epoch(1), Hlc(self.clock), 0, NodeId(1));
        let id = TxnId::new(Epoch(1), Hlc(self.clock), NodeId(1), TxnShape::default());
        let read = |key: &Key| {
            CqlSemantics.read(body, key, &mut self.rows.get(key).unwrap_or(&MemoryPartition::default()), at)
        };
        let data: Vec<(Key, Bytes)> = keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let is_program = body.kind == cql_txn::BodyKind::Program.tag();
        if is_program {
            let bytes: usize = data.iter().map(|(_, data)| data.len()).sum();
            self.read_bytes += bytes;
            if bytes > CqlSemantics.size_limits(body).read {
                return CqlSemantics.refuse("the transaction reads more than it may").result;
            }
        }
        let execution = CqlSemantics.execute(body, id, at, &data);
        assert_eq!(execution, CqlSemantics.execute(body, id, at, &data));
        assert!(execution.writes.is_sorted_by(|(left, _), (right, _)| left < right));
        for (key, write) in &execution.writes {
            assert!(keys.contains(key));
            let rows = self.rows.entry(key.clone()).or_default();
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
            let once = rows.clone();
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
            assert_eq!(*rows, once, "applied twice");
        }
        if let Some(transcript) = self.transcript.as_mut().filter(|_| is_program) {
            transcript.push(("body", [&[body.version], &*body.bytes].concat().into()));
            transcript.extend(data.into_iter().map(|(_, data)| ("data", data)));
            transcript.push(("result", execution.result.bytes.clone()));
            transcript.extend(execution.writes.iter().map(|(_, write)| ("write", write.clone())));
        }
        self.writes.extend(execution.writes);
        execution.result
    }

    /// Runs DDL, and the builds and jobs that it starts. `between` runs before each task.
    pub(crate) fn build_with(&mut self, ddl: &str, between: impl FnMut(&mut Self)) {
        self.ok(ddl);
        self.run_builder(&mut Builder::new(u64::MAX), Micros(0), between);
    }

    /// Performs a [`BuildTask::List`].
    pub(crate) fn list(&self, list: &ListKeys, body: Option<&protocol::Blob>) -> TaskResult {
        let mut read = RangeRead::from(KeysListed::of(self.rows.keys(), list));
        if let Some(mut reader) = body.and_then(|body| CqlSemantics.range_reader(body, self.now())) {
            for part in &mut read.parts {
                part.data = reader.read(&part.last, &mut &self.rows[&part.last]).then(|| reader.take().into());
            }
        }
        TaskResult::Listed(read)
    }

    /// Performs all tasks that are due at `now`.
    pub(crate) fn run_builder(&mut self, builder: &mut Builder, now: Micros, mut between: impl FnMut(&mut Self)) {
        builder.set_job_rights(JobRights::Unchecked);
        builder.set_cluster_version(self.version);
        while let Some(task) = builder.poll(now, &self.schema(), &|_, _, _| true) {
            between(self);
            let result = match task {
                BuildTask::List(list, body) => self.list(&list, body.as_ref()),
                BuildTask::Transact(bound) => {
                    let captured = self.schema().dropped_tables().captured;
                    assert!(!CqlSemantics.evades_capture(&bound.body, &bound.keys, &|table| captured.contains(&table)));
                    TaskResult::Executed(self.run_body(&bound.keys, &bound.body))
                }
            };
            builder.on_result(now, result);
        }
        assert!(!builder.is_busy(), "no task has failed");
    }

    pub(crate) fn build(&mut self, ddl: &str) {
        self.build_with(ddl, |_| {});
    }

    /// The encoded read data and result of a read of one partition.
    pub(crate) fn trace_read(&self, bound: &Bound) -> (Vec<u8>, Vec<u8>) {
        let (key, at) = (&bound.keys[0], Timestamp::new(Epoch(1), Hlc(self.clock), 0, NodeId(1)));
        let data = CqlSemantics.read(&bound.body, key, &mut &self.rows[key], at);
        let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, at, &[(key.clone(), data.clone().into())]);
        (data, execution.result.bytes.to_vec())
    }

    pub(crate) fn run(&mut self, text: &str, values: &[Value<'_>]) -> Result<TxnResult, Error> {
        let prepared = self.prepare(text)?;
        if let Action::Use(_) = prepared.action() {
            return Ok(Outcome::Void.into());
        }
        self.execute(&prepared, values)
    }

    /// Runs a statement that must succeed.
    pub(crate) fn ok(&mut self, text: &str) -> TxnResult {
        let result = self.run(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert!(!matches!(result.outcome, Outcome::Rejected(_)), "{text}: {result:?}");
        result
    }

    /// Runs a statement that must fail, at whatever stage.
    pub(crate) fn error(&mut self, text: &str) -> Error {
        match self.run(text, &[]) {
            Err(error) => error,
            Ok(TxnResult { outcome: Outcome::Rejected(error), .. }) => error,
            Ok(result) => panic!("{text} gave {result:?}"),
        }
    }

    /// The rows of a statement, as text.
    pub(crate) fn rows_of(&mut self, text: &str) -> Vec<Vec<String>> {
        let prepared = self.prepare(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let columns = prepared.result_columns().expect("a statement with rows").to_vec();
        let result = self.execute(&prepared, &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
        let Outcome::Rows(rows) = result.outcome else { panic!("{text} gave {result:?}") };
        let show = |row: Vec<Option<Vec<u8>>>| {
            row.into_iter().zip(&columns).map(|(value, column)| shown(&column.ty, value.as_deref())).collect()
        };
        rows.into_iter().map(show).collect()
    }
}

pub(crate) fn shown(ty: &cql_txn::Type, value: Option<&[u8]>) -> String {
    match (&*ty.cql_name(), value) {
        (_, None) => "null".to_owned(),
        ("text", Some(text)) => String::from_utf8(text.to_vec()).expect("text"),
        ("boolean", Some(value)) => (value != [0]).to_string(),
        ("int", Some(value)) => i32::from_be_bytes(value.try_into().expect("int")).to_string(),
        ("bigint" | "counter", Some(value)) => i64::from_be_bytes(value.try_into().expect("bigint")).to_string(),
        (_, Some(value)) => hex::encode(value),
    }
}
