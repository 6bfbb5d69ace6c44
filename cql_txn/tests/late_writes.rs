//! The writes of a logged batch to a transactional partition: the first attempt, a replay, and both in either order.

use crate::world::World;
use cql_txn::by_timestamp::{self, Receipt, Replay};
use cql_txn::mode_change::{Converter, plan_part};
use cql_txn::{Bound, CqlSemantics, Outcome, Storage, decode_result};
use protocol::{Blob, Bytes, Entry, Epoch, Key, MemoryPartition, NodeId, RowFormat, Semantics, Timestamp, TxnId};

const ROW: &str = "WHERE p = 1 AND c = 1";
const FUTURE: i64 = 1 << 60;
const RECEIPT: Receipt = Receipt { id: [7; 16], retention: 7200 };

/// The timestamps of a driver whose clock is far behind, and of one whose clock is far ahead.
const CLOCKS: [i64; 2] = [5, 1 << 50];

const VALUES: &str = "SELECT c, s, v, w, e, l, m FROM t WHERE p = 1";
const TIMES: &str = "SELECT writetime(s), writetime(v), ttl(v), writetime(e), writetime(l), ttl(m) FROM t WHERE p = 1";

type Transaction = (Vec<Key>, Blob);

/// What the partition may hold before a batch.
fn histories() -> Vec<Vec<String>> {
    let insert = |c: i32, using: &str| {
        format!("INSERT INTO t (p, c, s, v, w, e, l, m) VALUES (1, {c}, 1, 1, 1, {{1, 2}}, [1, 2], {{1: 1}}) {using}")
    };
    let future = format!("USING TIMESTAMP {FUTURE}");
    vec![
        vec![],
        vec![insert(1, ""), insert(2, "")],
        vec![insert(1, ""), format!("UPDATE t SET l = [0] + l, l = l + [3], e = e - {{2}} {ROW}")],
        vec![insert(1, &future), insert(2, &future), insert(3, "")],
        vec![insert(1, ""), format!("UPDATE t {future} SET v = 2, e = e + {{5}}, l = l + [5] {ROW}")],
        vec![format!("DELETE FROM t {future} WHERE p = 1"), format!("DELETE v, e FROM t {future} {ROW}")],
    ]
}

/// The statements of a batch on the transactional table.
fn statements() -> Vec<String> {
    let mut all = Vec::from(["DELETE FROM t WHERE p = 1", "DELETE FROM t WHERE p = 1 AND c < 3"].map(String::from));
    all.extend([
        format!("UPDATE t SET s = 7, v = 7 {ROW}"),
        format!("UPDATE t USING TTL 1000 SET v = 7, m[7] = 7 {ROW}"),
        format!("UPDATE t SET l = l + [7, 8], e = e + {{7}} {ROW}"),
        format!("UPDATE t SET l = [7, 8] + l, e = e - {{1}} {ROW}"),
        format!("UPDATE t SET l = l + [7] {ROW}; UPDATE t SET l = [8] + l, l = l + [9] {ROW}"),
        format!("UPDATE t SET l = [7], e = {{7}}, m = null {ROW}"),
        format!("DELETE v, l, m[1] FROM t {ROW}"),
        format!("DELETE FROM t {ROW}"),
        format!("DELETE FROM t {ROW}; UPDATE t SET v = 7 {ROW}; INSERT INTO t (p, c) VALUES (1, 7)"),
        format!("UPDATE t USING TIMESTAMP 3 SET w = 7 {ROW}; UPDATE t SET v = 7 {ROW}"),
        format!("DELETE FROM t USING TIMESTAMP {} {ROW}", FUTURE - 1),
    ]);
    all
}

/// Writes that follow a batch.
fn later_writes() -> Vec<String> {
    vec![
        format!("UPDATE t SET s = 9, v = 9, e = e + {{9}}, m[1] = 9 {ROW}"),
        "INSERT INTO t (p, c, v, e, l, m) VALUES (1, 1, 9, {9}, [9], {9: 9})".to_owned(),
        format!("DELETE v, e, l FROM t {ROW}"),
        format!("DELETE FROM t {ROW}"),
        "DELETE FROM t WHERE p = 1".to_owned(),
    ]
}

fn world(history: &[String]) -> World {
    let mut world = World::new();
    world.wait(1000);
    world.ok("CREATE TABLE q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off'");
    world.ok("CREATE TABLE t (p int, c int, s int STATIC, v int, w int, e set<int>, l list<int>, m map<int, int>, \
        PRIMARY KEY (p, c)) WITH keep_deletions = true");
    for text in history {
        world.ok(text);
        world.wait(1);
    }
    world
}

struct Logged {
    key: Key,
    entries: Vec<Entry>,
    first_attempt: Transaction,
    replay: Transaction,
}

/// Logs a batch with `text` and writes to other partitions. Its driver has sent `timestamp`.
fn log(world: &World, text: &str, timestamp: i64, was_transactional: bool) -> Logged {
    let others = "DELETE FROM t WHERE p = 2 AND c > 0; UPDATE q USING TIMESTAMP 1 SET v = 1 WHERE p = 1;";
    let prepared = world.prepare(&format!("BEGIN BATCH {others} {text}; APPLY BATCH")).unwrap();
    let Bound { keys, body, .. } = prepared.bind(&[], &world.schema()).unwrap();
    let body = plan_part(&body, Storage::Quorum, |_| true).unwrap();
    let began = Timestamp::new(Epoch(0), world.now().hlc(), 0, NodeId(2));
    let read = |key: &Key| CqlSemantics.read(&body, key, &mut &MemoryPartition::default(), began).into();
    let data = Vec::from_iter(keys.iter().map(|key| (key.clone(), read(key))));
    let mut executed = by_timestamp::execute(&body, began, timestamp, &data).unwrap();
    let table = world.schema().table("bank", "t").unwrap().clone();
    let index = keys.iter().position(|key| key.table == table.id && *key.partition == 1i32.to_be_bytes()).unwrap();
    let key = keys[index].clone();
    let entries = executed.changes.remove(&index).unwrap().into_entries();
    let plans = by_timestamp::partition_plans(&executed.origin.plan, &[&key]).unwrap();
    Logged {
        first_attempt: RECEIPT.first_attempt(key.clone(), &plans[0]),
        replay: RECEIPT.replay(key.clone(), &table, &entries, Replay { began, timestamp, was_transactional }),
        key,
        entries,
    }
}

fn is_applied(world: &mut World, (keys, body): &Transaction) -> bool {
    assert_eq!(CqlSemantics.check_format(body), Ok(()));
    decode_result(&world.run_body(keys, body)).unwrap().outcome == Outcome::Void
}

fn run_alone(world: &mut World, text: &str) {
    world.ok(&format!("BEGIN BATCH {text}; APPLY BATCH"));
}

/// Calls `test` with every history, statement and clock of the driver.
fn for_each_case(test: impl Fn(&[String], &str, i64)) {
    for history in histories() {
        for text in statements() {
            for timestamp in CLOCKS {
                test(&history, &text, timestamp);
            }
        }
    }
}

#[test]
fn the_first_attempt_has_the_effect_of_its_statements_alone_and_a_replay_has_none() {
    for_each_case(|history, text, timestamp| {
        let [mut batched, mut alone] = [world(history), world(history)];
        let logged = log(&batched, text, timestamp, true);
        assert!(is_applied(&mut batched, &logged.first_attempt));
        run_alone(&mut alone, text);
        for read in [VALUES, TIMES] {
            assert_eq!(batched.rows_of(read), alone.rows_of(read), "{text} after {history:?}");
        }
        // Write times could not protect a later write that has expired.
        batched.ok(&format!("UPDATE t USING TTL 1 SET v = 9, l = [9] {ROW}"));
        batched.wait(3600);
        batched.purge();
        let writes = batched.writes.len();
        assert!(is_applied(&mut batched, &logged.replay));
        assert_eq!(batched.writes.len(), writes, "{text} after {history:?}");
    });
}

#[test]
fn a_replay_that_comes_first_has_that_effect_once_and_fails_the_first_attempt() {
    for_each_case(|history, text, timestamp| {
        let [mut batched, mut alone] = [world(history), world(history)];
        let logged = log(&batched, text, timestamp, true);
        batched.wait(4);
        assert!(is_applied(&mut batched, &logged.replay));
        let writes = batched.writes.len();
        assert!(is_applied(&mut batched, &logged.replay));
        assert!(!is_applied(&mut batched, &logged.first_attempt));
        assert_eq!(batched.writes.len(), writes);
        run_alone(&mut alone, text);
        assert_eq!(batched.rows_of(VALUES), alone.rows_of(VALUES), "{text} after {history:?}");
    });
}

#[test]
fn a_replay_that_comes_first_undoes_no_later_write() {
    for_each_case(|history, text, timestamp| {
        for later in later_writes() {
            let [mut batched, mut alone] = [world(history), world(history)];
            let logged = log(&batched, text, timestamp, true);
            run_alone(&mut alone, text);
            for world in [&mut batched, &mut alone] {
                world.wait(1);
                world.ok(&later);
            }
            batched.wait(4);
            batched.purge();
            assert!(is_applied(&mut batched, &logged.replay));
            assert_eq!(batched.rows_of(VALUES), alone.rows_of(VALUES), "{text} between {history:?} and {later}");
        }
    });
}

#[test]
fn a_replay_changes_nothing_that_a_change_of_mode_has_copied() {
    for text in statements() {
        for timestamp in CLOCKS {
            for later in later_writes().into_iter().chain([format!("UPDATE t SET l = l - [7], l = l + [9] {ROW}")]) {
                let mut world = world(&[]);
                let logged = log(&world, &text, timestamp, false);
                let mut converter = Converter::new(1 << 20);
                for (name, value) in &logged.entries {
                    converter.add(&logged.key, name, value).unwrap();
                }
                world.wait(1);
                assert!(is_applied(&mut world, &converter.pop().unwrap().transaction(3, logged.key.table, 1)));
                world.ok(&later);
                let expected = world.rows_of(VALUES);
                assert!(is_applied(&mut world, &logged.replay));
                assert_eq!(world.rows_of(VALUES), expected, "{text} at {timestamp} before {later}");
            }
        }
    }
}

#[test]
fn a_replay_writes_what_a_rejected_first_attempt_has_not() {
    let mut world = world(&[]);
    let replay = log(&world, &format!("UPDATE t SET v = 7 {ROW}"), 5, true).replay;
    let bound = world.prepare(&format!("UPDATE t SET l[0] = 7 {ROW}")).unwrap().bind(&[], &world.schema()).unwrap();
    assert!(!is_applied(&mut world, &RECEIPT.first_attempt(bound.keys[0].clone(), &bound.body)));
    for expected in ["7", "8"] {
        assert!(is_applied(&mut world, &replay));
        assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1"), [[expected]]);
        world.ok(&format!("UPDATE t USING TIMESTAMP {FUTURE} SET v = 8 {ROW}"));
    }
    world.wait(RECEIPT.retention.into());
    world.purge();
    assert!(world.rows.keys().all(|key| key.table != cql_txn::REQUESTS_TABLE), "the receipt expires");
}

#[test]
fn a_replay_is_rejected_if_its_entries_or_the_stored_row_cannot_be_decoded() {
    let truncated = |value: &Bytes| Bytes::copy_of(&value[..value.len() - 1]);
    for text in [format!("UPDATE t SET m[7] = 7 {ROW}"), "DELETE FROM t WHERE p = 1".to_owned()] {
        let mut world = world(&histories()[1]);
        let Logged { key, mut entries, replay, .. } = log(&world, &text, 5, true);
        entries[0].1 = truncated(&entries[0].1);
        let terms = Replay { began: world.now(), timestamp: 5, was_transactional: true };
        let damaged = RECEIPT.replay(key.clone(), world.schema().table("bank", "t").unwrap(), &entries, terms);
        let writes = world.writes.len();
        assert!(!is_applied(&mut world, &damaged), "{text}");
        for value in world.rows.get_mut(&key).unwrap().0.values_mut() {
            *value = truncated(value);
        }
        assert!(!is_applied(&mut world, &replay), "{text}");
        assert_eq!(world.writes.len(), writes);
    }
}

#[test]
fn the_head_of_a_replay_and_the_key_of_its_receipt_are_pinned() {
    let schema = world(&[]).schema();
    let table = schema.table("bank", "t").unwrap();
    let key = Key::new(3, table.id, b"k");
    let began = Timestamp::new(Epoch(0), protocol::Hlc(6), 0, NodeId(2));
    let (keys, body) = RECEIPT.replay(key.clone(), table, &[], Replay { began, timestamp: 5, was_transactional: true });
    assert_eq!(keys, [key.clone(), Key::with_token(3, key.routing.token, cql_txn::REQUESTS_TABLE, &[7; 16])]);
    assert_eq!((body.kind, body.version), (9, 2));
    assert_eq!(
        hex::encode(&body.bytes),
        "070707070707070707070707070707070101010101010101010101010101010100001c20\
         0000000000000000000000000006000000000002000000000000000501000d2f0000"
    );
}

#[test]
fn what_a_batch_leaves_in_the_captured_changes_is_pinned() {
    let schema = world(&[]).schema();
    let table = schema.table("bank", "t").unwrap();
    let key = Key::new(3, table.id, b"k");
    let at = Timestamp::new(Epoch(1), protocol::Hlc(6), 0, NodeId(2));
    let captured = |(keys, body): Transaction| {
        let read =
            |key: &Key| (key.clone(), CqlSemantics.read(&body, key, &mut &MemoryPartition::default(), at).into());
        let mut writes = CqlSemantics.execute(&body, TxnId::NONE, at, &Vec::from_iter(keys.iter().map(read))).writes;
        assert_eq!(writes.len(), keys.len());
        writes.retain(|(key, write)| CqlSemantics.captured_as(key.table, write).is_some());
        writes.pop().map(|(_, write)| hex::encode(write))
    };
    let replay = Replay { began: at, timestamp: 5, was_transactional: true };
    let copy = RECEIPT.copy(&key, b"batch");
    assert_eq!((copy.1.kind, copy.1.version, &copy.1.bytes[..]), (10, 1, &b"batch"[..]));
    assert_eq!(captured(RECEIPT.restore(key.clone(), table, &[], replay)), None);
    assert_eq!(
        [copy, RECEIPT.replay(key, table, &[], replay)].map(|of| captured(of).unwrap()),
        [
            "07070707070707070707070707070707000000000000000000000000000000000000000000000006020000016261746368",
            "070707070707070707070707070707070101010101010101010101010101010100000001ad27480602000000"
        ]
    );
}

/// The digest is that of release 0.3.0.
#[test]
fn version_1_writes_what_it_always_has() {
    let mut written = Vec::new();
    for history in histories() {
        // The paths of a batch that both prepends and appends are its coordinator's choice.
        for text in statements().iter().filter(|text| !text.contains("[8] + l")) {
            for (timestamp, is_replay) in [(5, false), (5, true), (FUTURE, true)] {
                let mut world = world(&history);
                let Logged { key, entries, .. } = log(&world, text, timestamp, true);
                let default_timestamp = (!is_replay).then_some(timestamp);
                let body =
                    by_timestamp::late_write(world.schema().table("bank", "t").unwrap(), &entries, default_timestamp);
                assert!(is_applied(&mut world, &(vec![key], body)));
                written.extend_from_slice(&world.writes.last().unwrap().1);
            }
        }
    }
    assert_eq!((written.len(), protocol::murmur3(&written)), (10_338, 7_591_543_101_202_376_384));
}
