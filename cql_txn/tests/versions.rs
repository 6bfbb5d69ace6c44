//! Statements during and after an upgrade from cluster version 1 to 2, and the bytes of version 2 plans.

use crate::world::World;
use cql_txn::{Class, CqlSemantics, Once, Outcome};
use protocol::{Blob, Bytes, ClusterVersion, Epoch, Hlc, Key, NodeId, Semantics, Timestamp, TxnId};
use std::fmt::Write;

fn world(version: ClusterVersion) -> World {
    let mut world = World::new();
    world.version = version;
    world.ok("CREATE TABLE t (p int, c decimal, s int STATIC, v int, e set<int>, l list<int>, gone int, \
        PRIMARY KEY (p, c)) WITH transactional_mode = 'full'");
    world.ok("ALTER TABLE t DROP gone");
    world.ok("INSERT INTO t (p, c, s, v, e, l) VALUES (1, 1.0, 2, 3, {2}, [1, 2])");
    world
}

/// Statements that run at both versions.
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
fn the_plan_version_follows_the_cluster_version() {
    for version in [ClusterVersion::V1, ClusterVersion::V2] {
        for text in OLD {
            let mut world = world(version);
            let bound = world.prepare(text).unwrap().bind_at(&[], None, &world.schema(), version).unwrap();
            assert_eq!(bound.body.version, version as u8, "{text}");
            let guarded = bound.once(&ONCE).unwrap().body;
            assert_eq!(guarded.version, version as u8, "{text}");
            CqlSemantics.check_format(&guarded).unwrap();
            assert_eq!(world.once(text, &ONCE).unwrap(), self::world(version).ok(text), "{text}");
        }
    }
}

#[test]
fn new_statements_wait_for_the_upgrade() {
    for text in NEW {
        let mut world = world(ClusterVersion::V1);
        let prepared = world.prepare(text).unwrap();
        assert!(world.execute(&prepared, &[]).unwrap_err().message.contains("finish the upgrade"), "{text}");
        world.version = ClusterVersion::V2;
        assert!(!matches!(world.execute(&prepared, &[]).unwrap().outcome, Outcome::Rejected(_)), "{text}");
    }
}

#[test]
fn statements_that_cassandra_refuses_run_until_the_upgrade_is_finished() {
    for text in [
        "UPDATE t SET s = 1 WHERE p = 1 AND c = 1",
        "SELECT v FROM t WHERE p = 1 AND c > 0 AND c > 1",
        "DELETE FROM t WHERE p = 1 IF s = 2",
        "UPDATE t USING TIMESTAMP 5 SET v = 1 WHERE p = 1 AND c = 1 IF v = 3",
        "UPDATE t SET v = 1 WHERE p = 1 AND c = 1 IF l > []",
    ] {
        world(ClusterVersion::V1).ok(text);
        assert_eq!(world(ClusterVersion::V2).error(text).class, Class::Invalid, "{text}");
    }
}

#[test]
fn the_times_of_a_collection_are_single_values_until_the_upgrade_is_finished() {
    let mut world = world(ClusterVersion::V1);
    world.ok("UPDATE t USING TIMESTAMP 7 SET l = [5, 6] WHERE p = 1 AND c = 1");
    let text = "SELECT writetime(l) FROM t WHERE p = 1";
    assert_eq!(world.rows_of(text), [["7"]]);
    world.version = ClusterVersion::V2;
    let item = format!("{:08x}{:016x}", 8, 7);
    assert_eq!(world.rows_of(text), [[format!("00000002{item}{item}")]]);
}

#[test]
fn conditions_are_correct_during_the_upgrade() {
    let mut world = world(ClusterVersion::V1);
    for (condition, applied) in [("s = null AND v = null", "false"), ("s = 2 AND v = null AND l = []", "true")] {
        assert_eq!(
            world.rows_of(&format!("UPDATE t SET s = 9, v = 1 WHERE p = 1 AND c = 7 IF {condition}"))[0][0],
            applied
        );
    }
    assert_eq!(world.rows_of("UPDATE t SET v = 0 WHERE p = 1 AND c = 7 IF v = 0"), [["false", "1"]]);
}

#[test]
fn a_prepared_batch_follows_the_new_rules_after_the_upgrade() {
    let mut world = world(ClusterVersion::V1);
    let text = "BEGIN BATCH UPDATE t SET v = 9 WHERE p = 1 AND c = 1; UPDATE t SET v = 4 WHERE p = 1 AND c = 1; \
        INSERT INTO t (p, c, v) VALUES (1, 2, 0); DELETE FROM t WHERE p = 1 AND c = 2; APPLY BATCH";
    let batch = world.prepare(text).unwrap();
    world.execute(&batch, &[]).unwrap();
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1"), [["4"], ["0"]]);
    world.version = ClusterVersion::V2;
    world.execute(&batch, &[]).unwrap();
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1"), [["9"]]);
}

fn execute(world: &World, body: &Blob, key: &Key) -> (Bytes, protocol::Execution) {
    let at = Timestamp::new(Epoch(1), Hlc(1_000), 0, NodeId(1));
    let data: Bytes = CqlSemantics.read(body, key, &mut &world.rows[key], at).into();
    (data.clone(), CqlSemantics.execute(body, TxnId::NONE, at, &[(key.clone(), data)]))
}

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn version_2_bytes_match_the_golden_file() {
    let (mut world, mut actual) = (world(ClusterVersion::V2), String::new());
    for (number, text) in OLD.iter().chain(&NEW).enumerate() {
        let bound = world.prepare(text).unwrap().bind_at(&[], None, &world.schema(), ClusterVersion::V4).unwrap();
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
fn cluster_version_5_adds_only_the_flag_for_ties_and_the_write_time_of_a_row() {
    let world = world(ClusterVersion::V2);
    let mut changes = Vec::new();
    for (number, text) in OLD.iter().chain(&NEW).enumerate() {
        let prepared = world.prepare(text).unwrap();
        let bind = |version| prepared.bind_at(&[], None, &world.schema(), version).unwrap().body.bytes;
        let old = bind(ClusterVersion::V4);
        let mut new = bind(ClusterVersion::V5).to_vec();
        if number == 11 {
            // The first difference is the number of a read's columns, and the added column follows it.
            let count = old.iter().zip(&new).position(|(old, new)| old != new).unwrap();
            assert_eq!(Vec::from_iter(new.drain(count + 1..count + 3)), [0x80, 0]);
        }
        assert_eq!(old.len(), new.len(), "{text}");
        let pairs = old.iter().zip(new.iter()).filter(|(old, new)| old != new);
        changes.extend(pairs.map(|(old, new)| (number, old ^ new)));
    }
    assert_eq!(changes, [(11, 1), (11, 32)]);
}

#[test]
fn a_corrupted_version_2_plan_still_gives_a_valid_result() {
    let world = world(ClusterVersion::V2);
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

fn later_world(version: ClusterVersion) -> World {
    let mut world = world(version);
    world.ok("CREATE TYPE pair (a int, b int)");
    world
}

#[test]
fn later_language_is_refused_during_the_upgrade() {
    let mut world = later_world(ClusterVersion::V1);
    for text in LATER_DDL[..7].iter().chain(&LATER[..4]) {
        let error = world.error(text);
        assert!(error.class == Class::Invalid && error.message.contains("upgrade"), "{text}: {error}");
    }
}

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn bytes_of_later_language_match_the_golden_file() {
    let (mut world, mut actual) = (later_world(ClusterVersion::V2), String::new());
    let mut pin = |name: String, bytes: &[u8]| {
        writeln!(actual, "{name} {}", crate::world::shown(&cql_txn::Type::Blob, Some(bytes))).unwrap()
    };
    for (number, text) in LATER_DDL.iter().chain(&LATER).enumerate() {
        pin(format!("body_{number}"), &world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().body.bytes);
        world.ok(text);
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
    let mut world = world(ClusterVersion::V3);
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
