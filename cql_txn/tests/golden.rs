//! Pins the bytes of the version 1 formats, which every later build must read. `UPDATE=1` rewrites the golden file;
//! review the diff.

use cql_txn::{Action, CqlSemantics, Schema, decode_result};
use protocol::{Blob, Bytes, Epoch, Hlc, Key, MemoryPartition, NodeId, RowFormat, Semantics, Timestamp, TxnId};
use std::collections::BTreeMap;
use std::path::PathBuf;

const STATEMENTS: [(&str, &str); 6] = [
    ("insert", "INSERT INTO accounts (id, kind, balance) VALUES (1, 'CHECKING', 100)"),
    ("update", "UPDATE accounts SET balance = null WHERE id = 2 AND kind = 'b'"),
    ("delete_row", "DELETE FROM accounts WHERE id = 1 AND kind = 'SAVINGS'"),
    ("delete_partition", "DELETE FROM accounts WHERE id = 3"),
    ("select", "SELECT * FROM accounts WHERE id = 1 LIMIT 5"),
    (
        "transaction",
        "BEGIN TRANSACTION LET a = (SELECT * FROM accounts WHERE id = 1 AND kind = 'CHECKING'); SELECT a.kind, a.balance; \
         IF a IS NOT NULL AND a.balance >= 5 THEN UPDATE accounts SET balance -= 3 WHERE id = 1 AND kind = 'CHECKING'; \
         UPDATE accounts SET balance += a.balance WHERE id = 9 AND kind = 'SAVINGS'; END IF COMMIT TRANSACTION",
    ),
];

fn at(clock: u64) -> Timestamp {
    Timestamp::new(Epoch(1), Hlc(clock), 0, NodeId(1))
}

/// The pinned bytes with this name.
fn pinned(name: &str) -> Vec<u8> {
    let line = include_str!("golden/formats.txt").lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let digits = line.expect(name);
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect(name)).collect()
}

/// A named sample of each format: bodies, read data, writes, results, rows and the schema.
fn now() -> Vec<(String, Vec<u8>)> {
    let world = crate::world::World::new();
    let schema = world.schema();
    let mut out = vec![("schema".to_owned(), schema.encode())];
    let create = world
        .prepare("CREATE TABLE t (a int PRIMARY KEY, b boolean) WITH comment = 'c' AND transactional_mode = 'off'")
        .expect("statement");
    assert!(matches!(create.action(), Action::Ddl(_)));
    let bound = create.bind(&[], &schema).expect("binds");
    out.push(("ddl_body".to_owned(), bound.body.bytes.to_vec()));
    let data = [(bound.keys[0].clone(), schema.encode().into())];
    let result = CqlSemantics.execute(&bound.body, TxnId::NONE, at(1), &data).result;
    out.push(("ddl_result".to_owned(), result.bytes.to_vec()));
    let mut rows: BTreeMap<Key, MemoryPartition> = BTreeMap::new();
    for (clock, (name, text)) in STATEMENTS.into_iter().enumerate() {
        let mut bound = world.prepare(text).expect(text).bind(&[], &schema).expect(text);
        if name == "transaction" {
            // A new plan with arithmetic also states its rule for an overflow.
            bound.body.bytes = pinned("transaction_body").into();
        }
        // No release has sent this flag, with which a result also has its branches.
        bound.body.version &= !cql_txn::PLAN_LARGE;
        let at = at(clock as u64 + 1_000);
        out.push((format!("{name}_body"), bound.body.bytes.to_vec()));
        let read = |key: &Key| {
            CqlSemantics.read(&bound.body, key, &mut rows.get(key).unwrap_or(&MemoryPartition::default()), at)
        };
        let data: Vec<(Key, Bytes)> = bound.keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        out.extend(data.iter().enumerate().map(|(place, (_, bytes))| (format!("{name}_data_{place}"), bytes.to_vec())));
        let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, at, &data);
        out.push((format!("{name}_result"), execution.result.bytes.to_vec()));
        for (place, (key, write)) in execution.writes.iter().enumerate() {
            out.push((format!("{name}_write_{place}"), write.to_vec()));
            let rows = rows.entry(key.clone()).or_default();
            rows.apply(&CqlSemantics, key.table, at, write).expect("a known format");
            // The partition that the first release stored must convert to the same entries.
            let name = format!("{name}_rows_{place}");
            let released = pinned(&name);
            assert_eq!(CqlSemantics.split(key.table, &released), Ok(rows.0.clone().into_iter().collect()), "{name}");
            out.push((name, released));
        }
    }
    out
}

#[test]
fn formats_match_the_golden_file() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/formats.txt");
    let text: String = now().iter().map(|(name, bytes)| format!("{name} {}\n", hex::encode(bytes))).collect();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &text).expect("the golden file can be written");
    }
    let golden = std::fs::read_to_string(&path).expect("the golden file");
    for (line, known) in text.lines().zip(golden.lines()) {
        assert_eq!(line, known, "a stored format has changed");
    }
    assert_eq!(text.lines().count(), golden.lines().count());
}

#[test]
fn stored_schemas_and_results_open() {
    for (name, bytes) in now() {
        if name == "schema" {
            assert_eq!(Schema::decode(&bytes).expect("schema").version, 2);
        } else if name.ends_with("_result") {
            decode_result(&Blob { kind: cql_txn::BLOB_RESULT, version: 1, bytes: bytes.into() }).expect(&name);
        }
    }
}
