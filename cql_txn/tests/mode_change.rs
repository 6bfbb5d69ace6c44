//! The language's part in a change of mode: the schema's steps, the conversion of entries, and routed plans.

use crate::world::World;
use cql_txn::mode_change::{Converter, Frozen, ModeChange, plan_part, step_body};
use cql_txn::{Bound, ChangeKind, CqlSemantics, Outcome, Storage, Table, by_timestamp, decode_result, schema_key};
use protocol::{Bytes, Epoch, Key, MemoryPartition, NodeId, Semantics, Timestamp, Token};
use std::collections::BTreeMap;

const TABLE: &str = "CREATE TABLE t (p int, c decimal, s int STATIC, v int, e set<int>, l list<int>, m map<int, int>, \
    PRIMARY KEY (p, c)) WITH gc_grace_seconds = 100 AND transactional_mode = 'off'";
const ALTER: &str = "ALTER TABLE t WITH transactional_mode = 'full'";

/// Writes of every kind. Each goes to only one of two replicas.
const WRITES: [&str; 16] = [
    "INSERT INTO t (p, c, s, v, e, l, m) VALUES (1, 1.50, 1, 1, {1, 2}, [1, 2], {1: 1, 2: 2}) USING TIMESTAMP 10",
    "UPDATE t USING TIMESTAMP 12 AND TTL 50 SET m[3] = 3, l = l + [3] WHERE p = 1 AND c = 1.50",
    "UPDATE t USING TIMESTAMP 20 SET e = e - {1}, l = [0] + l WHERE p = 1 AND c = 1.50",
    "DELETE m[2] FROM t USING TIMESTAMP 20 WHERE p = 1 AND c = 1.50",
    "INSERT INTO t (p, c, v) VALUES (1, 2, 2) USING TIMESTAMP 10 AND TTL 500",
    "DELETE v FROM t USING TIMESTAMP 20 WHERE p = 1 AND c = 2",
    "INSERT INTO t (p, c, v) VALUES (1, 3, 3) USING TIMESTAMP 10",
    "DELETE FROM t USING TIMESTAMP 20 WHERE p = 1 AND c = 3",
    "INSERT INTO t (p, c, v) VALUES (1, 5, 5) USING TIMESTAMP 20",
    "DELETE FROM t USING TIMESTAMP 20 WHERE p = 1 AND c > 4 AND c < 8",
    "INSERT INTO t (p, c, v) VALUES (1, 6, 6) USING TIMESTAMP 21",
    "UPDATE t USING TIMESTAMP 30 SET e = {7} WHERE p = 1 AND c = 6",
    "INSERT INTO t (p, c, s, v) VALUES (2, 1, 1, 1) USING TIMESTAMP -5",
    "DELETE FROM t USING TIMESTAMP 20 WHERE p = 2",
    "INSERT INTO t (p, c) VALUES (2, 2) USING TIMESTAMP 25",
    "INSERT INTO t (p, s) VALUES (3, 3) USING TIMESTAMP -5",
];

/// Each is older than a deletion, or just newer.
const LATE_WRITES: [&str; 8] = [
    "UPDATE t USING TIMESTAMP 15 SET e = e + {1, 9}, m[2] = 9, v = 9 WHERE p = 1 AND c = 1.50",
    "UPDATE t USING TIMESTAMP 20 SET v = 9 WHERE p = 1 AND c = 2",
    "INSERT INTO t (p, c, v) VALUES (1, 3, 9) USING TIMESTAMP 20",
    "INSERT INTO t (p, c, v) VALUES (1, 7, 9) USING TIMESTAMP 20",
    "INSERT INTO t (p, c, v) VALUES (1, 5, 9) USING TIMESTAMP 21",
    "UPDATE t USING TIMESTAMP 29 SET e = e + {9} WHERE p = 1 AND c = 6",
    "INSERT INTO t (p, c, s, v) VALUES (2, 1, 9, 9) USING TIMESTAMP 19",
    "UPDATE t USING TIMESTAMP 40 SET l = l + [9] WHERE p = 1 AND c = 1.50",
];

const READ: &str = "SELECT p, c, s, writetime(s), v, writetime(v), ttl(v), e, writetime(e), l, m, writetime(m), ttl(m) \
    FROM t WHERE p IN (1, 2, 3)";

type Replica = BTreeMap<Key, MemoryPartition>;

fn world() -> World {
    let mut world = World::new();
    world.wait(1000);
    world.ok(TABLE);
    world
}

fn table(world: &World) -> Table {
    world.schema().table("bank", "t").unwrap().clone()
}

fn bind(world: &World, text: &str) -> Bound {
    world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap()
}

fn merge(replica: &mut Replica, key: &Key, name: &Bytes, value: &Bytes) {
    let rows = &mut replica.entry(key.clone()).or_default().0;
    let merged = rows.get(name).map(|old| by_timestamp::merge_entries(name, old, value).unwrap());
    rows.insert(name.clone(), merged.unwrap_or_else(|| value.clone()));
}

/// Runs a statement on one replica of the quorum table.
fn run_on(replica: &mut Replica, world: &World, bound: &Bound) -> Outcome {
    let at = Timestamp::new(Epoch(0), world.now().hlc(), 0, NodeId(1));
    let empty = MemoryPartition::default();
    let read = |key: &Key| CqlSemantics.read(&bound.body, key, &mut replica.get(key).unwrap_or(&empty), at).into();
    let data = Vec::from_iter(bound.keys.iter().map(|key| (key.clone(), read(key))));
    let executed = by_timestamp::execute(&bound.body, at, at.hlc().0.cast_signed(), &data).unwrap();
    for (index, change) in executed.changes {
        for (name, value) in change.into_entries() {
            merge(replica, &bound.keys[index], &name, &value);
        }
    }
    let result = decode_result(&executed.result).unwrap();
    bound.projection.clone().map_or(result.clone(), |projection| projection.apply(result)).outcome
}

/// Runs a statement that was bound for the quorum table as a transaction.
fn run_routed(world: &mut World, mut bound: Bound) -> Outcome {
    bound.body = plan_part(&bound.body, Storage::Accord, |_| true).unwrap();
    world.run_projected(bound).unwrap().outcome
}

fn copy(world: &mut World, merged: &Replica, batch_bytes: usize) -> usize {
    let mut converter = Converter::new(batch_bytes);
    for (key, rows) in merged {
        for (name, value) in &rows.0 {
            converter.add(key, name, value).unwrap();
        }
    }
    let batches = Vec::from_iter(std::iter::from_fn(|| converter.pop()));
    for batch in &batches {
        let (keys, body) = batch.transaction(3, table(world).id, 1);
        assert_eq!(decode_result(&world.run_body(&keys, &body)).unwrap().outcome, Outcome::Void);
    }
    batches.len()
}

#[test]
fn converted_rows_read_and_resist_late_writes_as_they_did_under_quorums() {
    for (batch_bytes, batches) in [(1 << 20, 1..2), (1, 30..100)] {
        let mut world = world();
        let mut replicas = [Replica::new(), Replica::new()];
        for (number, text) in WRITES.iter().enumerate() {
            world.wait(1);
            run_on(&mut replicas[number % 2], &world, &bind(&world, text));
        }
        let [mut merged, other] = replicas;
        for (key, rows) in &other {
            for (name, value) in &rows.0 {
                merge(&mut merged, key, name, value);
            }
        }
        let count = copy(&mut world, &merged, batch_bytes);
        assert!(batches.contains(&count), "{count}");
        let read = bind(&world, READ);
        let compare = |world: &mut World, merged: &mut Replica, after: &str| {
            world.purge();
            let expected = run_on(merged, world, &read);
            assert!(matches!(&expected, Outcome::Rows(rows) if rows.len() >= 5), "{expected:?}");
            assert_eq!(run_routed(world, read.clone()), expected, "after {after}");
        };
        compare(&mut world, &mut merged, "the copy");
        for text in LATE_WRITES {
            let bound = bind(&world, text);
            run_on(&mut merged, &world, &bound);
            assert_eq!(run_routed(&mut world, bound), Outcome::Void);
            compare(&mut world, &mut merged, text);
        }
        world.wait(60);
        compare(&mut world, &mut merged, "the TTL of 50 s");

        // The deletions end when the quorum table would have purged them.
        world.wait(40);
        let late = bind(&world, LATE_WRITES[2]);
        run_routed(&mut world, late);
        let row = bind(&world, "SELECT v FROM t WHERE p = 1 AND c = 3");
        assert_eq!(run_routed(&mut world, row), Outcome::Rows(vec![vec![Some(vec![0, 0, 0, 9])]]));
    }
}

#[test]
fn both_modes_spell_a_decimal_clustering_value_alike() {
    let insert = |c: &str, timestamp: u8| format!("INSERT INTO t (p, c) VALUES (1, {c}) USING TIMESTAMP {timestamp}");
    let batch = |first: &str, second: &str| format!("BEGIN BATCH {first}; {second}; APPLY BATCH");
    let deletion = |rows: &str| format!("DELETE FROM t USING TIMESTAMP 2 WHERE p = 1 {rows}");
    for (texts, scale) in [
        (vec![batch(&insert("1", 1), &insert("1.0", 1))], 0),
        (vec![batch(&insert("1.0", 1), &insert("1.00", 2))], 1),
        (vec![insert("1.0", 1), batch(&insert("1", 3), &insert("1.00", 3))], 1),
        (vec![insert("1.0", 1), batch(&insert("1.00", 3), &deletion(""))], 2),
        (vec![insert("1.0", 1), batch(&deletion("AND c > 0"), &insert("1", 3))], 0),
        (vec![insert("1.0", 1), batch(&deletion("AND c > 1"), &insert("1", 3))], 1),
    ] {
        let mut world = world();
        let mut replica = Replica::new();
        for text in &texts {
            let bound = bind(&world, text);
            run_on(&mut replica, &world, &bound);
            run_routed(&mut world, bound);
        }
        let read = bind(&world, "SELECT c FROM t WHERE p = 1");
        let expected = Outcome::Rows(vec![vec![Some(vec![0, 0, 0, scale, 10u8.pow(scale.into())])]]);
        assert_eq!(run_on(&mut replica, &world, &read), expected, "{texts:?}");
        assert_eq!(run_routed(&mut world, read), expected, "{texts:?}");
    }
}

#[test]
fn both_modes_spell_a_decimal_element_of_a_batch_alike() {
    for (first, second, expected) in [
        ("e += {1}", "e += {1.0}", "{1}"),
        ("e += {1.00}", "e = {1}", "{1.00}"),
        ("m[1] = 5", "m[1.0] = 3", "{1: 5}"),
        ("m[1.0] = 3", "m[1] = 5", "{1: 5}"),
        ("m[1.0] = 5", "m[1.00] = 5", "{1.0: 5}"),
    ] {
        let mut world = world();
        world.ok(
            "CREATE TABLE d (p int PRIMARY KEY, e set<decimal>, m map<decimal, int>) WITH transactional_mode = 'off'",
        );
        let mut replica = Replica::new();
        let column = &first[..1];
        for text in [
            format!("BEGIN BATCH UPDATE d SET {first} WHERE p = 1; UPDATE d SET {second} WHERE p = 1; APPLY BATCH"),
            format!("UPDATE d SET {column} = {expected} WHERE p = 2"),
        ] {
            let bound = bind(&world, &text);
            run_on(&mut replica, &world, &bound);
            run_routed(&mut world, bound);
        }
        let [batched, alone] = [1, 2].map(|p| bind(&world, &format!("SELECT {column} FROM d WHERE p = {p}")));
        let expected = run_on(&mut replica, &world, &alone);
        assert_eq!(run_on(&mut replica, &world, &batched), expected, "{first}; {second}");
        assert_eq!(run_routed(&mut world, batched), expected, "{first}; {second}");
    }
}

#[test]
fn a_routed_plan_is_the_one_that_the_transactional_table_gets() {
    let mut changed = world();
    changed.ok(ALTER);
    // A routed plan is always captured, because the table may have a feed by the time that it runs.
    changed.ok("ALTER TABLE t WITH cdc = true");
    changed.ok("TRUNCATE t");
    // The ids of the tables must be equal.
    let mut world = world();
    world.ok("TRUNCATE t");
    let plain = [
        "DELETE FROM t WHERE p = 1 AND c > 4",
        "DELETE FROM t WHERE p = 1",
        "UPDATE t SET l = l - [1], l[0] = 2, v = null WHERE p = 1 AND c = 1",
    ];
    for text in WRITES.iter().chain(&LATE_WRITES).chain(&plain) {
        let quorum = bind(&world, text).body;
        assert_eq!(plan_part(&quorum, Storage::Accord, |_| true), Some(bind(&changed, text).body), "{text}");
        assert_eq!(plan_part(&quorum, Storage::Quorum, |_| true), Some(quorum), "{text}");
    }
}

#[test]
fn the_parts_of_a_batch_touch_only_their_own_partitions() {
    let mut world = world();
    let mut bound = bind(&world, "UPDATE t SET l = l - [1], v = 1 WHERE p IN (1, 2) AND c = 1");
    let whole = bound.body.clone();
    let mut replica = Replica::new();
    bound.body = plan_part(&whole, Storage::Quorum, |index| index == 0).unwrap();
    run_on(&mut replica, &world, &bound);
    assert_eq!(Vec::from_iter(replica.into_keys()), bound.keys[..1]);
    bound.body = plan_part(&whole, Storage::Accord, |index| index == 1).unwrap();
    world.writes.clear();
    world.run_bound(&bound).unwrap();
    assert_eq!(Vec::from_iter(world.writes.into_iter().map(|(key, _)| key)), bound.keys[1..]);
}

/// Whether the step is stored.
fn step(world: &mut World, of: &Table, next: ModeChange) -> bool {
    let body = step_body(&world.schema(), "bank", of, next).unwrap();
    match decode_result(&world.run_body(&[schema_key(3)], &body)).unwrap().outcome {
        Outcome::Schema(change, _) => change.kind == ChangeKind::Updated,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_step_is_a_compare_and_set_and_the_last_one_changes_the_mode() {
    let mut world = world();
    world.ok("CREATE INDEX ON t (v)");
    world.ok("ALTER TABLE t WITH transactional_mode = 'mixed_reads' AND comment = 'c'");
    let begun = table(&world);
    assert_eq!((begun.storage(), begun.mode_change()), (Storage::Quorum, Some(ModeChange::default())));
    assert!([Storage::Accord, Storage::Quorum].iter().all(|of| world.schema().index_definitions(*of).len() == 1));
    let frozen = Some(Frozen { through: Token(5), owner: NodeId(1) });
    assert!(step(&mut world, &begun, ModeChange { step: 1, frozen, ..ModeChange::default() }));
    assert!(!step(&mut world, &begun, ModeChange { step: 1, ..ModeChange::default() }));
    assert!(step(&mut world, &begun, ModeChange { step: 2, converted: Some(Token(5)), ..ModeChange::default() }));
    assert!(!step(&mut world, &begun, ModeChange { step: 3, converted: Some(Token(4)), ..ModeChange::default() }));
    assert!(begun.differs_only_in_progress(&table(&world)));

    let transaction = "BEGIN TRANSACTION DELETE FROM t WHERE p = 1; COMMIT TRANSACTION";
    assert!(world.error(transaction).message.contains("is still changing"));
    assert!(world.error("ALTER TABLE t WITH transactional_mode = 'off'").message.contains("cannot be cancelled"));
    let before = table(&world);
    world.ok(ALTER);
    assert_eq!(table(&world), before, "a repeated ALTER neither restarts nor ends the change");
    world.ok("ALTER TABLE t ADD w int");
    assert!(!world.schema().is_transactional(begun.id));

    let last = ModeChange { step: 3, converted: Some(Token(i64::MAX)), ..ModeChange::default() };
    assert!(step(&mut world, &begun, last));
    let ended = table(&world);
    assert_eq!((ended.id, ended.storage(), ended.mode_change()), (begun.id, Storage::Accord, None));
    assert_eq!(ended.options["keep_deletions"], "true");
    assert!(world.schema().is_transactional(ended.id) && world.schema().is_transactional(ended.indexes[0].id));
    world.ok(transaction);
}

#[test]
fn truncate_ends_a_change_and_a_step_misses_a_new_table_of_the_same_name() {
    let first = ModeChange { step: 1, converted: Some(Token(0)), ..ModeChange::default() };
    let mut world = world();
    world.ok(ALTER);
    let old = table(&world);
    world.ok("TRUNCATE t");
    assert_eq!((table(&world).storage(), table(&world).mode_change()), (Storage::Accord, None));
    world.ok("DROP TABLE t");
    assert!(!step(&mut world, &old, first));
    world.ok(TABLE);
    world.ok(ALTER);
    assert!(!step(&mut world, &old, first));
}

#[test]
fn the_statements_of_a_change_are_pinned() {
    let world = world();
    let begin = bind(&world, ALTER).body;
    assert_eq!(
        (begin.version, &*begin.bytes),
        (0x83, &b"\x81\xaaAlterTable\x94\xa4bank\xa1t\xc2\x81\xafBeginModeChange\x91\x80"[..])
    );
    let frozen = Some(Frozen { through: Token(5), owner: NodeId(2) });
    let next = ModeChange { step: 3, rows: 4, converted: Some(Token(-1)), frozen };
    let step = step_body(&world.schema(), "bank", &table(&world), next).unwrap();
    let pinned = b"\x81\xaaAlterTable\x94\xa4bank\xa1t\xc3\x81\xa8ModeStep\x92\x41\x94\x03\x04\xff\x92\x05\x02";
    assert_eq!((step.version, &*step.bytes), (0x83, &pinned[..]));
}

/// The transaction of a logged batch for the only partition of `text`, whose client has sent `timestamp`.
fn late_write(world: &World, text: &str, timestamp: i64, is_replay: bool) -> (Vec<Key>, protocol::Blob) {
    let Bound { keys, body, .. } = bind(world, text);
    let read = CqlSemantics.read(&body, &keys[0], &mut &MemoryPartition::default(), world.now());
    let data = [(keys[0].clone(), read.into())];
    let mut executed = by_timestamp::execute(&body, world.now(), timestamp, &data).unwrap();
    let entries = executed.changes.remove(&0).unwrap().into_entries();
    let default_timestamp = (!is_replay && !executed.origin.has_own_timestamps).then_some(timestamp);
    (keys, by_timestamp::late_write(&table(world), &entries, default_timestamp))
}

#[test]
fn a_late_write_edits_a_collection_that_a_transaction_has_stored_whole_although_its_clock_is_behind() {
    let row = "WHERE p = 1 AND c = 1";
    for change in
        ["v = 2, e = e + {3}, l = l + [3]", "e = e - {1}, l = [0] + l, m[1] = 5", "e = {7}, l = [7], m = null"]
    {
        let text = format!("UPDATE t SET {change} {row}");
        let [routed, late] = [false, true].map(|is_late| {
            let mut world = world();
            world.wait(1);
            let whole =
                bind(&world, &format!("UPDATE t SET v = 1, e = {{1, 2}}, l = [1, 2], m = {{1: 1, 2: 2}} {row}"));
            run_routed(&mut world, whole);
            let read = bind(&world, &format!("SELECT v, e, l, m FROM t {row}"));
            if is_late {
                let attempts = [false, true].map(|is_replay| late_write(&world, &text, 5, is_replay));
                for (keys, body) in attempts {
                    assert_eq!(decode_result(&world.run_body(&keys, &body)).unwrap().outcome, Outcome::Void);
                }
            } else {
                let bound = bind(&world, &text);
                run_routed(&mut world, bound);
            }
            run_routed(&mut world, read)
        });
        assert_eq!(late, routed, "{change}");
    }
}

#[test]
fn a_replay_and_a_write_with_a_timestamp_lose_to_a_later_transaction() {
    let mut world = world();
    world.wait(1);
    let newer = bind(&world, "UPDATE t SET v = 1, e = {1} WHERE p = 1 AND c = 1");
    run_routed(&mut world, newer);
    let read = bind(&world, "SELECT v, e FROM t WHERE p = 1 AND c = 1");
    let expected = run_routed(&mut world, read.clone());
    for (using, is_replay) in [("", true), ("USING TIMESTAMP 5", false)] {
        let text = format!("UPDATE t {using} SET v = 2, e = e + {{2}} WHERE p = 1 AND c = 1");
        let (keys, body) = late_write(&world, &text, 5, is_replay);
        world.run_body(&keys, &body);
        assert_eq!(run_routed(&mut world, read.clone()), expected, "{text}");
    }
}

#[test]
fn the_head_of_a_late_write_is_pinned() {
    let body = by_timestamp::late_write(&table(&world()), &[], Some(5));
    assert_eq!((body.kind, body.version, &*body.bytes), (9, 1, &[1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 100, 0][..]));
}

#[test]
fn a_batch_may_name_a_quorum_table_and_a_transactional_one_that_keeps_its_deletions() {
    let mut world = world();
    world.ok("CREATE TABLE u (p int PRIMARY KEY, v int)");
    let batch = "BEGIN BATCH DELETE FROM u WHERE p = 1; DELETE FROM t WHERE p = 1; APPLY BATCH";
    assert!(world.error(batch).message.contains("unless that has keep_deletions = true"));
    world.ok("ALTER TABLE u WITH keep_deletions = true");
    let prepared = world.prepare(batch).unwrap();
    assert_eq!(prepared.storage(), Storage::Quorum);
}

fn merged(replicas: [&Replica; 2]) -> Replica {
    let mut merged = Replica::new();
    for (key, rows) in replicas.into_iter().flatten() {
        for (name, value) in &rows.0 {
            merge(&mut merged, key, name, value);
        }
    }
    merged
}

/// Which of two equal decimals a key keeps is not defined. It must be one that a client has written, on every replica.
#[test]
fn replicas_agree_on_a_written_scale_of_a_decimal_key() {
    let world = world();
    let insert = |key: &str, time: u8| format!("INSERT INTO t (p, c) VALUES (1, {key}) USING TIMESTAMP {time}");
    let read = bind(&world, "SELECT CAST(c AS text) FROM t WHERE p = 1");
    let written = ["1.00", "1.0"].map(|key| Outcome::Rows(vec![vec![Some(key.into())]]));
    for (deleted_at, inserted_at) in [(1, 3), (4, 3), (4, 5), (4, 6), (5, 6)] {
        let deletion = format!("DELETE FROM t USING TIMESTAMP {deleted_at} WHERE p = 1 AND c = 1");
        let batch = format!("BEGIN BATCH {deletion}; {}; APPLY BATCH", insert("1.0", inserted_at));
        for second in [insert("1.0", inserted_at), batch] {
            for sees_first in [false, true] {
                let mut one = Replica::new();
                run_on(&mut one, &world, &bind(&world, &insert("1.00", 5)));
                let mut other = if sees_first { one.clone() } else { Replica::new() };
                run_on(&mut other, &world, &bind(&world, &second));
                let keys = [[&one, &other], [&other, &one]].map(|order| run_on(&mut merged(order), &world, &read));
                assert!(keys[0] == keys[1] && written.contains(&keys[0]), "{second}, {sees_first}: {keys:?}");
            }
        }
    }
}
