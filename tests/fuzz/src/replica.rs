//! One replica without consensus, which takes statements from their text to their writes.

use cql_txn::program::{BuildTask, Builder, Guesser, Program, TaskResult, Verdict};
use cql_txn::{Bound, CqlSemantics, Error, Moment, Outcome, Schema, Value, decode_result, schema_key};
use protocol::message::KeysListed;
use protocol::{
    Blob, Bytes, ClusterVersion, Epoch, Execution, Hlc, Key, MemoryPartition, Micros, NodeId, SOLE_ENTRY, Semantics,
    SizeLimits, Timestamp, TxnId,
};
use std::collections::BTreeMap;

/// The default of `[limits] txn_max`.
pub(crate) const TXN_MAX: usize = 2 << 20;
pub(crate) const MOMENT: Moment = Moment { micros: 1, random: [0; 16] };
const KEYS_MAX: usize = 10_000;
/// Without other clients, each miss finds one more step of a chain of keys.
const MISSES_MAX: u32 = 64;

/// The rows of all tables. Unqualified names are in the keyspace `k`.
#[derive(Clone, Default)]
pub struct Replica {
    rows: BTreeMap<Key, MemoryPartition>,
    clock: u64,
}

impl Replica {
    /// Runs a statement with `value` for each marker. Returns its writes, which are not applied.
    pub fn run(&self, text: &str, value: &[u8]) -> Result<Vec<(Key, Bytes)>, Error> {
        let mut bound = self.bind(text, value)?;
        let execution = match bound.program.take() {
            Some(program) => self.run_program(*program, |_| {})?,
            None => self.execute(&bound.keys, &bound.body),
        };
        let mut result = decode_result(&execution.result)?;
        if let Some(projection) = bound.projection {
            result = projection.apply(result);
        }
        match result.outcome {
            Outcome::Rejected(error) => Err(error),
            _ => Ok(execution.writes),
        }
    }

    /// Stores the writes of the last transaction. Panics if one is malformed.
    pub fn apply(&mut self, writes: &[(Key, Bytes)]) {
        let at = self.now();
        for (key, write) in writes {
            self.rows
                .entry(key.clone())
                .or_default()
                .apply(&CqlSemantics, key.table, at, write)
                .expect("a valid write");
        }
        self.clock += 1;
    }

    fn now(&self) -> Timestamp {
        Timestamp::new(Epoch(1), Hlc(self.clock + 1), 0, NodeId(1))
    }

    pub(crate) fn schema(&self) -> Schema {
        let stored = self.rows.get(&schema_key(3));
        stored.map_or_else(|| Schema::new(3), |rows| Schema::decode(&rows.0[SOLE_ENTRY]).expect("a valid schema"))
    }

    pub(crate) fn bind(&self, text: &str, value: &[u8]) -> Result<Bound, Error> {
        let schema = self.schema();
        let prepared = cql_txn::prepare(&cql_txn::parse(text)?, &schema, Some("k"))?;
        let values = vec![Value::Bytes(value); prepared.variables().len()];
        prepared.bind_within(&values, Some(&MOMENT), &schema, ClusterVersion::LATEST, TXN_MAX)
    }

    pub(crate) fn read(&self, keys: &[Key], body: &Blob) -> Vec<(Key, Bytes)> {
        let read = CqlSemantics.reader(body, self.now());
        let empty = MemoryPartition::default();
        keys.iter().map(|key| (key.clone(), read(key, &mut self.rows.get(key).unwrap_or(&empty)).into())).collect()
    }

    /// Reads and executes, within the size limits that the protocol enforces.
    pub(crate) fn execute(&self, keys: &[Key], body: &Blob) -> Execution {
        let data = self.read(keys, body);
        if data.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > SizeLimits::LARGE.read {
            return CqlSemantics.refuse("it reads more than the limit");
        }
        let execution = CqlSemantics.execute(body, TxnId::NONE, self.now(), &data);
        if execution.result.bytes.len() > SizeLimits::LARGE.outcome {
            return CqlSemantics.refuse("it returns more than the limit");
        }
        execution
    }

    /// Returns the last execution. `observe` gets each transaction that the guesser has chosen.
    pub(crate) fn run_program(&self, program: Program, mut observe: impl FnMut(Bound)) -> Result<Execution, Error> {
        let mut guesser = Guesser::new(program, 0, KEYS_MAX);
        loop {
            let bound = guesser.next_txn()?;
            let execution = self.execute(&bound.keys, &bound.body);
            observe(bound);
            if guesser.on_result(&execution.result)? == Verdict::Done {
                return Ok(execution);
            }
            assert!(execution.writes.is_empty(), "only the last transaction may write");
            assert!(guesser.misses() < MISSES_MAX, "the guesses do not converge");
        }
    }

    /// Builds the new views and unique indexes. `observe` gets each transaction of the builds.
    pub(crate) fn build(&mut self, mut observe: impl FnMut(Bound)) {
        let mut builder = Builder::new(u64::MAX);
        while let Some(task) = builder.poll(Micros(0), &self.schema(), &|_, _, _| true) {
            let result = match task {
                BuildTask::List(list, _) => TaskResult::Listed(KeysListed::of(self.rows.keys(), &list).into()),
                BuildTask::Transact(bound) => {
                    let execution = self.execute(&bound.keys, &bound.body);
                    self.apply(&execution.writes);
                    observe(bound);
                    TaskResult::Executed(execution.result)
                }
            };
            builder.on_result(Micros(0), result);
        }
        assert!(!builder.is_busy(), "a build has failed");
    }
}
