//! Fuzzes the bodies of programs. A replica must read and execute any bytes without a panic, and write only declared keys.
//!
//! The first input byte chooses the valid transaction whose keys are used. The rest replaces its body.

use super::InputReader;
use crate::{Outcome, Replica, Target, measure_memory};
use cql_txn::{BodyKind, Bound, CqlSemantics, Once, Outcome as Answer, Schema, decode_result};
use protocol::{Blob, Bytes, Execution, Semantics};
use std::sync::LazyLock;

/// The fuzz target described in the module documentation.
pub const TARGET: Target = Target { name: "programs", run, seeds, dictionary: MESSAGE_PACK, input_max: 8 << 10 };

/// Nil, true, short arrays, the largest integer, and the longest array and byte string.
pub(super) const MESSAGE_PACK: &[&[u8]] = &[
    b"\xc0",
    b"\xc3",
    b"\x90",
    b"\x91",
    b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xdd\xff\xff\xff\xff",
    b"\xc6\xff\xff\xff\xff",
];

/// No length in an input may be trusted for an allocation.
pub(super) const PEAK_MAX: usize = 64 << 20;

const SETUP: [&str; 6] = [
    "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
    "CREATE TABLE t (p int, c int, v int, u text, m map<int, text>, PRIMARY KEY (p, c)) \
     WITH cdc = true AND cdc_row_images = true",
    "INSERT INTO t (p, c, v, u, m) VALUES (1, 1, 2, 'a', {1: 'x'})",
    "INSERT INTO t (p, c, v, u) VALUES (2, 1, 3, 'b') USING TTL 100",
    "CREATE MATERIALIZED VIEW by_v AS SELECT * FROM t WHERE v IS NOT NULL AND p IS NOT NULL AND c > 0 \
     PRIMARY KEY (v, p, c)",
    "CREATE UNIQUE INDEX by_u ON t (u)",
];

/// Each needs a program. A marker takes [`ONE`].
pub(super) const STATEMENTS: [&str; 5] = [
    "UPDATE t SET v = 5, u = 'c', m[2] = 'y' WHERE p = ? AND c = 1",
    "SELECT p, v FROM t WHERE u = 'b'",
    "INSERT INTO t (p, c, v, u) VALUES (3, ?, 1, 'd') IF NOT EXISTS USING TTL 5",
    "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1 AND c = ?); \
     LET b = (SELECT * FROM t WHERE p = a.v AND c >= a.c LIMIT 1); SELECT b.u; \
     IF b.v > 0 THEN UPDATE t SET v = a.v WHERE p = b.v + 1 AND c = abs(a.c); END IF COMMIT TRANSACTION",
    "DELETE FROM t WHERE p = 2 AND c >= ?",
];
pub(super) const ONE: &[u8] = &[0, 0, 0, 1];

/// A table with a view, a unique index and row images.
pub(super) struct Fixture {
    pub(super) replica: Replica,
    pub(super) schema: Schema,
    /// The copies of the builds, and the scouts and attempts of the statements.
    transactions: Vec<Bound>,
}

pub(super) static FIXTURE: LazyLock<Fixture> = LazyLock::new(|| {
    let mut replica = Replica::default();
    let mut transactions = Vec::new();
    for text in SETUP {
        replica.apply(&replica.run(text, ONE).expect(text));
        replica.build(|bound| transactions.push(bound));
    }
    for text in STATEMENTS {
        let mut program = *replica.bind(text, ONE).expect(text).program.expect(text);
        program.set_once(Once { request_id: [1; 16], statement: [2; 16], retention: 600 });
        let execution = replica.run_program(program, |bound| transactions.push(bound)).expect(text);
        assert_eq!(refusal(&execution), None, "{text}");
    }
    transactions.retain(|bound| bound.body.kind == BodyKind::Program.tag());
    Fixture { schema: replica.schema(), replica, transactions }
});

/// The error of an execution that has failed or missed.
pub(super) fn refusal(execution: &Execution) -> Option<cql_txn::Error> {
    match decode_result(&execution.result).map(|result| result.outcome) {
        Ok(Answer::Rejected(error)) | Err(error) => Some(error),
        Ok(_) => None,
    }
}

fn run(input: &[u8]) -> Outcome {
    let Fixture { replica, transactions, .. } = &*FIXTURE;
    let mut input = InputReader::new(input);
    let Bound { keys, body, .. } = &transactions[usize::from(input.byte()) % transactions.len()];
    let body = Blob { bytes: Bytes::copy_of(input.rest()), ..body.clone() };

    let (execution, memory) = measure_memory(|| replica.execute(keys, &body));
    assert!(memory.peak <= PEAK_MAX, "{memory:?}");
    assert!(execution.writes.iter().all(|(key, _)| keys.contains(key)), "an undeclared key is written");
    assert!(execution.writes.is_sorted_by(|(left, _), (right, _)| left < right));
    // A later member of a bundle reads through the writes of this one.
    for (key, data) in replica.read(keys, &body) {
        if let Some((_, write)) = execution.writes.iter().find(|(written, _)| *written == key) {
            drop(CqlSemantics.read_after(&body, &key, &data, write));
        }
    }
    replica.clone().apply(&execution.writes);

    let is_stale = CqlSemantics.evades_views(&body, keys, &|_| Some(1));
    let error = refusal(&execution).map(|error| error.message).unwrap_or_default();
    Outcome::of(&format!("{is_stale} {} {error:.40}", Outcome::letter(execution.writes.len())))
}

fn seeds() -> Vec<Vec<u8>> {
    (0..).zip(&FIXTURE.transactions).map(|(index, bound)| [&[index][..], &bound.body.bytes].concat()).collect()
}
