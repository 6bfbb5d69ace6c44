//! USING TIMESTAMP against stored data, range tombstones, and the bytes that they are stored as.

use crate::world::World;
use cql_txn::{Class, Value};
use protocol::{ClusterVersion, HEADER};
use std::fmt::Write;

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c int, s int STATIC, v int, e set<int>, l list<int>, m map<int, int>, \
        PRIMARY KEY (p, c)) WITH gc_grace_seconds = 100 AND transactional_mode = 'full'");
    world
}

fn values(world: &mut World) -> Vec<String> {
    world.rows_of("SELECT v FROM t WHERE p = 1").concat()
}

fn insert(world: &mut World, value: i32, timestamp: i64) {
    world.ok(&format!("INSERT INTO t (p, c, v) VALUES (1, 1, {value}) USING TIMESTAMP {timestamp}"));
}

const DELETED: [&str; 3] = ["p = 1", "p = 1 AND c > 0", "p = 1 AND c = 1"];

#[test]
fn an_older_timestamp_loses_and_a_write_without_one_wins() {
    let mut world = world();
    for (value, timestamp, expected) in [(5, 10, "5"), (9, 9, "5"), (4, 10, "5"), (6, 10, "6"), (1, i64::MAX, "1")] {
        insert(&mut world, value, timestamp);
        assert_eq!(values(&mut world), [expected]);
    }
    world.ok("UPDATE t SET v = 0 WHERE p = 1 AND c = 1");
    insert(&mut world, 7, 1);
    assert_eq!(values(&mut world), ["0"]);
}

#[test]
fn a_deletion_with_a_timestamp_is_retained_for_gc_grace_seconds() {
    for rows in DELETED {
        let mut world = world();
        insert(&mut world, 1, 10);
        world.ok(&format!("DELETE FROM t USING TIMESTAMP 9 WHERE {rows}"));
        assert_eq!(values(&mut world), ["1"], "{rows}");
        world.ok(&format!("DELETE FROM t USING TIMESTAMP 10 WHERE {rows}"));
        world.wait(99);
        world.purge();
        insert(&mut world, 2, 10);
        assert!(values(&mut world).is_empty(), "{rows}");
        world.wait(1);
        insert(&mut world, 3, 1);
        assert_eq!(values(&mut world), ["3"], "{rows}");
    }
}

#[test]
fn a_deletion_with_a_future_timestamp_does_not_hide_a_write_without_one() {
    for rows in DELETED {
        let mut world = world();
        world.ok(&format!("DELETE FROM t USING TIMESTAMP {} WHERE {rows}", i64::MAX));
        world.ok("INSERT INTO t (p, c, v) VALUES (1, 1, 1)");
        world.purge();
        assert_eq!(values(&mut world), ["1"], "{rows}");
    }
}

/// What remains if a batch repeats a write from the future after some `seconds`, beside a `rival` without a timestamp.
fn after_repeating(write: &str, seconds: u64, rival: &str) -> Vec<String> {
    let mut world = world();
    let write = write.replace("FUTURE", "USING TIMESTAMP 4000000000000000");
    world.ok(&write);
    world.wait(seconds);
    world.ok(&format!("BEGIN BATCH {write}; {rival}; APPLY BATCH"));
    world.wait(20);
    world.rows_of("SELECT c FROM t WHERE p = 1").concat()
}

#[test]
fn a_repeated_write_competes_with_its_batch_in_any_second() {
    let update = |text| format!("UPDATE t {text} WHERE p = 1 AND c = 1");
    let insert = |text| format!("INSERT INTO t (p, c) VALUES (1, 1) {text}");
    for (write, rival) in [
        (update("FUTURE SET m = m - {1}"), update("SET m[1] = 1")),
        (update("FUTURE SET v = null"), update("SET v = 1")),
        (update("FUTURE AND TTL 10 SET v = 2"), update("SET v = 1")),
        (update("FUTURE AND TTL 10 SET e = e + {1}"), update("SET e = e + {1}")),
        (insert("FUTURE AND TTL 10"), insert("")),
    ] {
        for seconds in [0, 1] {
            assert!(after_repeating(&write, seconds, &rival).is_empty(), "{write}, {seconds}");
        }
    }
}

/// The values after two writes with one timestamp and one `life`, of which the second has the smaller values.
fn after_tie(life: &str, seconds: u64) -> Vec<String> {
    let mut world = world();
    let using = format!("UPDATE t USING TIMESTAMP 5 AND {life}");
    world.ok("UPDATE t USING TIMESTAMP 1 SET l = [0] WHERE p = 1 AND c = 1");
    for value in [9, 1] {
        world
            .ok(&format!("{using} SET v = {value}, s = {value}, m[1] = {value}, l[0] = {value} WHERE p = 1 AND c = 1"));
        world.wait(seconds);
    }
    let list = world.rows_of("SELECT collection_max(l) FROM t WHERE p = 1");
    [world.rows_of("SELECT v, s, m[1] FROM t WHERE p = 1"), list].concat().concat()
}

#[test]
fn the_later_of_two_writes_with_one_timestamp_and_ttl_wins_in_any_second() {
    for seconds in [0, 1, 2] {
        assert_eq!(after_tie("TTL 10", seconds), ["1"; 4]);
        assert_eq!(after_tie("EXPIRY 2000000000", seconds), ["9"; 4]);
    }
}

#[test]
fn a_write_with_a_ttl_still_loses_to_a_longer_one_and_to_a_deletion() {
    for (first, expected) in [("AND TTL 99 SET v = 0", &["0"][..]), ("SET v = null", &[])] {
        let mut world = world();
        world.ok(&format!("UPDATE t USING TIMESTAMP 5 {first} WHERE p = 1 AND c = 1"));
        // The deletion is retained for as long as the second value would live.
        let ttl = if expected.is_empty() { 100 } else { 98 };
        world.ok(&format!("UPDATE t USING TIMESTAMP 5 AND TTL {ttl} SET v = 1 WHERE p = 1 AND c = 1"));
        assert_eq!(values(&mut world), expected);
    }
}

#[test]
fn the_flags_of_a_write_with_a_timestamp_and_a_ttl_are_pinned() {
    let world = world();
    let prepared = world.prepare("UPDATE t USING TIMESTAMP 5 AND TTL 10 SET v = 1 WHERE p = 1 AND c = 1").unwrap();
    let bind = |version| prepared.bind_at(&[], None, &world.schema(), version).unwrap().body.bytes;
    let times = |flags: u8| [&[flags][..], &5u64.to_be_bytes(), &10u32.to_be_bytes()].concat();
    assert!(bind(ClusterVersion::FLOOR).windows(13).any(|bytes| bytes == times(7 | 64)));
}

/// The key of the row that is `stored` as 1.00, after a batch has deleted `rows` and inserted it as 1.0.
fn key_after_batch(stored: &str, rows: &str, deleted_at: u8, inserted_at: u8) -> Vec<String> {
    let mut world = World::new();
    world.ok("CREATE TABLE d (p int, c decimal, s int STATIC, v int, e set<int>, PRIMARY KEY (p, c)) \
        WITH transactional_mode = 'full'");
    world.ok(stored);
    // Neither a static value nor a tombstone keeps the row alive.
    world.ok("UPDATE d USING TIMESTAMP 9 SET s = 1, e = e - {2} WHERE p = 1 AND c = 1");
    world.ok(&format!(
        "BEGIN BATCH DELETE FROM d USING TIMESTAMP {deleted_at} WHERE {rows}; \
         INSERT INTO d (p, c) VALUES (1, 1.0) USING TIMESTAMP {inserted_at}; APPLY BATCH"
    ));
    world.rows_of("SELECT CAST(c AS text) FROM d WHERE p = 1").concat()
}

#[test]
fn a_row_that_outlives_the_deletion_of_a_batch_keeps_the_scale_of_its_key() {
    for stored in [
        "INSERT INTO d (p, c) VALUES (1, 1.00) USING TIMESTAMP 5",
        "UPDATE d USING TIMESTAMP 5 SET v = 1 WHERE p = 1 AND c = 1.00",
        "UPDATE d USING TIMESTAMP 5 SET e = e + {1} WHERE p = 1 AND c = 1.00",
    ] {
        for rows in DELETED {
            for (deleted_at, inserted_at, key) in [(4, 3, "1.00"), (4, 6, "1.00"), (5, 6, "1.0")] {
                let found = key_after_batch(stored, rows, deleted_at, inserted_at);
                assert_eq!(found, [key], "{stored}, {rows}, {deleted_at}, {inserted_at}");
            }
        }
    }
}

#[test]
fn a_deletion_without_a_timestamp_removes_everything_and_blocks_nothing() {
    for rows in DELETED {
        let mut world = world();
        insert(&mut world, 1, i64::MAX);
        world.ok(&format!("DELETE FROM t WHERE {rows}"));
        insert(&mut world, 2, 1);
        assert_eq!(values(&mut world), ["2"], "{rows}");
    }
}

#[test]
fn a_list_index_counts_the_elements_of_its_statement_even_if_they_lose() {
    let mut world = world();
    world.ok("DELETE FROM t USING TIMESTAMP 9 WHERE p = 1");
    world.ok("UPDATE t USING TIMESTAMP 5 SET l = [1, 2] + l, l[1] = 3 WHERE p = 1 AND c = 1");
    assert!(values(&mut world).is_empty());
}

#[test]
fn a_large_range_gets_one_tombstone_that_spares_the_static_row() {
    for (count, has_header) in [(64, false), (65, true)] {
        let mut world = world();
        let keys: Vec<String> = (0..count).map(|key| key.to_string()).collect();
        world.ok(&format!("UPDATE t SET v = 1, s = 7 WHERE p = 1 AND c IN ({}, 100)", keys.join(", ")));
        world.ok("DELETE FROM t WHERE p = 1 AND c < 100");
        assert_eq!(world.rows.values().any(|rows| rows.0.contains_key(HEADER)), has_header);
        assert_eq!(world.rows_of("SELECT c, s FROM t WHERE p = 1"), [["100", "7"]]);
        world.purge();
        assert_eq!(world.rows.values().map(|rows| rows.0.len()).max(), Some(2));
    }
}

#[test]
fn retained_range_tombstones_are_limited() {
    let mut world = world();
    world.ok("CREATE TABLE r (p int, a int, b int, PRIMARY KEY (p, a, b)) \
        WITH gc_grace_seconds = 100 AND transactional_mode = 'full'");
    let mut list = 10_000u32.to_be_bytes().to_vec();
    (0..10_000u32).for_each(|key| list.extend([4, 2 * key].map(u32::to_be_bytes).as_flattened()));
    let fill = |world: &mut World| {
        world.run("DELETE FROM r USING TIMESTAMP 5 WHERE p = 1 AND a IN ?", &[Value::Bytes(&list)]).unwrap();
    };
    let one_more = "DELETE FROM r USING TIMESTAMP 6 WHERE p = 1 AND a = 1";
    fill(&mut world);
    assert_eq!(world.error(one_more).class, Class::Invalid);
    assert_eq!(world.error("DELETE FROM r USING TIMESTAMP 4 WHERE p = 1").class, Class::Invalid);
    world.ok("DELETE FROM r WHERE p = 1 AND a = 1");
    world.ok("DELETE FROM r USING TIMESTAMP 6 WHERE p = 1 AND a = 1 AND b = 1");
    world.wait(100);
    world.ok(one_more);
    fill(&mut world);
    world.ok("DELETE FROM r USING TIMESTAMP 6 WHERE p = 1");
    world.ok(one_more);
}

/// `UPDATE=1` rewrites the file. Only additions to it are acceptable.
#[test]
fn entries_match_the_golden_file() {
    let (mut world, mut actual) = (world(), String::new());
    let hex = |bytes: &[u8]| crate::world::shown(&cql_txn::Type::Blob, Some(bytes));
    let once = cql_txn::Once { request_id: [1; 16], statement: [2; 16], retention: 60 };
    world.once("INSERT INTO t (p, c, s, v, e, l) VALUES (1, 1, 2, 3, {4}, [5]) USING TTL 60", &once).unwrap();
    for text in [
        "UPDATE t SET e = e + {6}, l = [7] + l, l = l + [8], m[1] = 2 WHERE p = 1 AND c = 1",
        "INSERT INTO t (p, c, v, e) VALUES (1, 2, null, {1}) USING TIMESTAMP 20",
        "DELETE FROM t USING TIMESTAMP 10 WHERE p = 1 AND c = 2",
        "DELETE FROM t USING TIMESTAMP 11 WHERE p = 1 AND c > 2 AND c < 9",
        "DELETE FROM t WHERE p = 1 AND c = 3",
        "DELETE FROM t WHERE p = 2",
    ] {
        world.ok(text);
    }
    for (key, write) in world.writes.iter().filter(|(key, _)| key.table != cql_txn::SCHEMA_TABLE) {
        writeln!(actual, "write {} {}", hex(&key.partition), hex(write)).unwrap();
    }
    for (key, rows) in world.rows.iter().filter(|(key, _)| key.table != cql_txn::SCHEMA_TABLE) {
        for (name, value) in &rows.0 {
            writeln!(actual, "entry {}/{} {}", hex(&key.partition), hex(name), hex(value)).unwrap();
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/entries.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    assert_eq!(actual, std::fs::read_to_string(path).unwrap());
}
