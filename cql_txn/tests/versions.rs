//! The statements that need a version 2 plan, and their bytes.

use crate::world::World;
use cql_txn::{Class, CqlSemantics, Once};
use protocol::{Blob, Bytes, ClusterVersion, Epoch, Hlc, Key, NodeId, Semantics, Timestamp, TxnId};
use std::fmt::Write;

fn world() -> World {
    let mut world = World::new();
    world.version = ClusterVersion::FLOOR;
    world.ok("CREATE TABLE t (p int, c decimal, s int STATIC, v int, e set<int>, l list<int>, gone int, \
        PRIMARY KEY (p, c)) WITH transactional_mode = 'full'");
    world.run_old_ddl("ALTER TABLE t DROP gone", 2);
    world.ok("INSERT INTO t (p, c, s, v, e, l) VALUES (1, 1.0, 2, 3, {2}, [1, 2])");
    world
}

/// Statements that a version 1 plan would execute differently.
const OLD: [&str; 6] = [
    "INSERT INTO t (p, c, v) VALUES (1, 2.50, 1)",
    "SELECT c, v FROM t WHERE p = 1",
    "INSERT INTO t (p, s) VALUES (1, 1) IF NOT EXISTS",
    "BEGIN BATCH UPDATE t SET v = 1 WHERE p = 1 AND c = 1 IF v = 0; \
     DELETE FROM t WHERE p = 1 AND c = 2.5 IF s = 0 AND v = 0; APPLY BATCH",
    "BEGIN BATCH DELETE e FROM t WHERE p = 1 AND c = 1; DELETE FROM t WHERE p = 1 AND c > 2; \
     UPDATE t SET e = e + {7}, l[0] = 5 WHERE p = 1 AND c = 1; APPLY BATCH",
    "BEGIN TRANSACTION UPDATE t SET l += [3], v += 1 WHERE p = 1 AND c = 1; COMMIT TRANSACTION",
];

/// Statements that a version 1 plan cannot express.
const NEW: [&str; 6] = [
    "UPDATE t SET e = e + {1}, e = e - {2} WHERE p = 1 AND c = 1",
    "UPDATE t SET s = 5 WHERE p = 1 IF EXISTS",
    "SELECT v FROM t WHERE p = 1 AND v > 0 PER PARTITION LIMIT 1 ALLOW FILTERING",
    "UPDATE t USING TTL 60 AND TIMESTAMP 5000 SET e = e + {3}, v = 1, s = 1 WHERE p = 1 AND c = 1",
    "SELECT ttl(e), writetime(e[3]), maxwritetime(l) FROM t WHERE p = 1",
    "BEGIN BATCH DELETE FROM t USING TIMESTAMP 5 WHERE p = 1 AND c > 1; \
     UPDATE t USING TTL 9 SET l[0] = 1 WHERE p = 1 AND c = 1; APPLY BATCH",
];

const ONCE: Once = Once { request_id: [1; 16], statement: [2; 16], retention: 60 };

#[test]
fn a_request_id_changes_neither_the_format_nor_the_result() {
    for text in OLD {
        let mut world = world();
        let guarded = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().once(&ONCE).unwrap().body;
        CqlSemantics.check_format(&guarded).unwrap();
        assert_eq!(world.once(text, &ONCE).unwrap(), self::world().ok(text), "{text}");
    }
}

#[test]
fn what_cassandra_refuses_is_refused() {
    for text in [
        "UPDATE t SET s = 1 WHERE p = 1 AND c = 1",
        "SELECT v FROM t WHERE p = 1 AND c > 0 AND c > 1",
        "DELETE FROM t WHERE p = 1 IF s = 2",
        "UPDATE t USING TIMESTAMP 5 SET v = 1 WHERE p = 1 AND c = 1 IF v = 3",
        "UPDATE t SET v = 1 WHERE p = 1 AND c = 1 IF l > []",
    ] {
        assert_eq!(world().error(text).class, Class::Invalid, "{text}");
    }
}

fn execute(world: &World, body: &Blob, key: &Key) -> (Bytes, protocol::Execution) {
    let at = Timestamp::new(Epoch(1), Hlc(1_000), 0, NodeId(1));
    let data: Bytes = CqlSemantics.read(body, key, &mut &world.rows[key], at).into();
    (data.clone(), CqlSemantics.execute(body, TxnId::NONE, at, &[(key.clone(), data)]))
}

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn version_2_bytes_match_the_golden_file() {
    let (mut world, mut actual) = (world(), String::new());
    for (number, text) in OLD.iter().chain(&NEW).enumerate() {
        let mut bound = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap();
        // New plans have further flags, so the pinned one is executed.
        let pinned =
            include_str!("golden/plans_v2.txt").lines().find_map(|line| line.strip_prefix(&format!("body_{number} ")));
        bound.body.bytes = hex::decode(pinned.unwrap()).unwrap().into();
        let (data, execution) = execute(&world, &bound.body, &bound.keys[0]);
        let mut parts = vec![("body", &bound.body.bytes[..]), ("data", &data), ("result", &execution.result.bytes)];
        parts.extend(execution.writes.iter().map(|(_, write)| ("write", &write[..])));
        for (name, bytes) in parts {
            writeln!(actual, "{name}_{number} {}", crate::world::shown(&cql_txn::Type::Blob, Some(bytes))).unwrap();
        }
        world.ok(text);
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/plans_v2.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    assert_eq!(actual, std::fs::read_to_string(path).unwrap());
}

#[test]
fn a_corrupted_version_2_plan_still_gives_a_valid_result() {
    let world = world();
    for text in OLD.iter().chain(&NEW) {
        let bound = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap();
        for position in 0..bound.body.bytes.len() {
            for byte in [0, 1, 2, 3, 4, 5, 6, 11, 0x40, 0xff] {
                let mut bytes = bound.body.bytes.to_vec();
                bytes[position] = byte;
                let (_, execution) = execute(&world, &Blob { bytes: bytes.into(), ..bound.body }, &bound.keys[0]);
                assert!(cql_txn::decode_result(&execution.result).is_ok(), "{text}: byte {position} set to {byte}");
            }
        }
    }
}

/// Schema changes that version 1 lacks, in an order in which all succeed.
const LATER_DDL: [&str; 8] = [
    "CREATE TABLE hits (p int PRIMARY KEY, n counter)",
    "CREATE TABLE kinds (p int PRIMARY KEY, d duration, x vector<float, 2>, u frozen<pair>)",
    "ALTER TYPE pair ADD c text",
    "ALTER TYPE pair RENAME a TO z",
    "CREATE INDEX ON t (v)",
    "CREATE INDEX by_element ON t (values(e)) USING 'sai'",
    "CREATE INDEX ON t (c)",
    "DROP INDEX t_v_idx",
];

/// Plans with filters, branches and expressions that version 1 lacks.
const LATER: [&str; 5] = [
    "SELECT v FROM t WHERE p = 1 AND l CONTAINS 2 AND v NOT IN (1, 2) AND l[0] = 1 ALLOW FILTERING",
    "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1 AND c = 1); SELECT a.v * 2, -a.s, a.l[0] + 1; \
     IF a.v < a.s OR NOT a.e CONTAINS 2 THEN UPDATE t SET v = 0 WHERE p = 1 AND c = 1; \
     ELSE IF a.v IN (3, 4) AND a.s IS NOT NULL THEN UPDATE t SET v = abs(a.v - 9) % 4, e += {a.s} WHERE p = 1 AND c = 1; \
     ELSE DELETE FROM t WHERE p = 1; END IF COMMIT TRANSACTION",
    "BEGIN TRANSACTION LET a = (SELECT v, ttl(v) AS life FROM t WHERE p = 1 AND c = 1); \
     UPDATE t USING TTL a.v SET s = a.life WHERE p = 1; COMMIT TRANSACTION",
    "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1 AND c = 1); \
     SELECT CAST(a.c AS int), collection_max(a.l), a.c / 3; COMMIT TRANSACTION",
    "UPDATE hits SET n += 2 WHERE p = 1",
];

fn later_world() -> World {
    let mut world = world();
    world.ok("CREATE TYPE pair (a int, b int)");
    world
}

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn bytes_of_later_language_match_the_golden_file() {
    let (mut world, mut actual) = (later_world(), String::new());
    let mut pin = |name: String, bytes: &[u8]| {
        writeln!(actual, "{name} {}", crate::world::shown(&cql_txn::Type::Blob, Some(bytes))).unwrap()
    };
    for (number, text) in LATER_DDL.iter().chain(&LATER).enumerate() {
        let mut bytes = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().body.bytes.to_vec();
        // A new plan with arithmetic also states its rule for an overflow, in the flags of its first column.
        match number {
            9 | 11 => bytes[22] ^= 4,
            12 => bytes[23] ^= 4,
            _ => {}
        }
        pin(format!("body_{number}"), &bytes);
        if number < LATER_DDL.len() {
            world.run_old_ddl(text, 2);
        } else {
            world.ok(text);
        }
    }
    pin("schema".to_owned(), &world.schema().encode());
    for (id, table, definition) in world.schema().index_definitions(cql_txn::Storage::Accord) {
        pin(format!("index_{}", id.0), &definition);
        let indexer = protocol::RowFormat::indexer(&CqlSemantics, &definition).unwrap();
        for (key, rows) in world.rows.iter().filter(|(key, _)| key.table == table) {
            let terms = rows.0.iter().flat_map(|(name, value)| indexer(key, name, value, usize::MAX));
            terms.for_each(|term| pin(format!("term_{}", id.0), &term));
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/language_v2.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    assert_eq!(actual, std::fs::read_to_string(path).unwrap());
}

const CHECKED: [&str; 5] = [
    "CREATE TABLE checked (k int PRIMARY KEY CHECK k > 0, t text NOT NULL CHECK LENGTH() < 9 AND OCTET_LENGTH() > 0)",
    "ALTER TABLE checked ADD j text CHECK JSON AND REGEXP() != 'a'",
    "ALTER TABLE checked ALTER k CHECK k != 7",
    "CREATE INDEX ON checked (t) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false'}",
    "INSERT INTO checked (k, t, j) VALUES (1, 'T', '1')",
];

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn bytes_of_constraints_and_analyzers_match_the_golden_file() {
    let mut world = World::new();
    world.version = ClusterVersion::V6;
    let mut actual = String::new();
    let mut pin =
        |bytes: &[u8]| writeln!(actual, "{}", crate::world::shown(&cql_txn::Type::Blob, Some(bytes))).unwrap();
    for text in CHECKED {
        pin(&world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().body.bytes);
        world.ok(text);
    }
    pin(&world.schema().encode());
    pin(&world.schema().index_definitions(cql_txn::Storage::Accord)[0].2);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/language_v3.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    assert_eq!(actual, std::fs::read_to_string(path).unwrap());
}

#[test]
fn a_corrupted_plan_with_expressions_still_gives_a_valid_result() {
    let mut world = world();
    for text in CHECKED {
        world.ok(text);
    }
    for text in LATER[..4].iter().chain(&CHECKED[4..]) {
        let bound = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap();
        for position in 0..bound.body.bytes.len() {
            for byte in [0, 1, 2, 3, 5, 0x40, 0x90, 0x91, 0xc0, 0xff] {
                let mut bytes = bound.body.bytes.to_vec();
                bytes[position] = byte;
                let (_, execution) = execute(&world, &Blob { bytes: bytes.into(), ..bound.body }, &bound.keys[0]);
                assert!(cql_txn::decode_result(&execution.result).is_ok(), "{text}: byte {position} set to {byte}");
            }
        }
    }
}
