//! Null and empty values in conditions and transactions.

use crate::world::World;
use cql_txn::{Outcome, Value};
use protocol::ClusterVersion;

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int PRIMARY KEY, v int, w int, s set<int>)");
    world.ok("INSERT INTO t (p, v) VALUES (1, 10)");
    world
}

fn branching(condition: &str) -> String {
    format!(
        "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1); LET none = (SELECT * FROM t WHERE p = 2); \
         IF {condition} THEN UPDATE t SET v = 1 WHERE p = 9; END IF COMMIT TRANSACTION"
    )
}

fn has_applied(world: &mut World) -> bool {
    !world.rows_of("SELECT v FROM t WHERE p = 9").is_empty()
}

#[test]
fn neither_a_comparison_with_null_nor_its_negation_holds_in_a_transaction() {
    for (condition, holds) in [
        ("a.w != a.w", false),
        ("none.v + 1 != a.w", false),
        ("NOT a.s != none.s", false),
        ("a.w != a.w OR a.v = 10", true),
        ("a.v != a.v", false),
        ("a.w != a.v", false),
        ("none.v != 1", false),
        ("1 != a.w AND a.v = 10", false),
        ("a.v != 1", true),
        ("a.v != a.p", true),
        ("a.v != none.v", false),
        ("a.v + 1 != (int) null", false),
        ("none.v + 1 != 1", false),
        ("a.s != {1}", false),
        ("NOT none.v = 1", false),
        ("NOT a.v = 1", true),
        ("NOT NOT none.v != 1", false),
        ("none.v NOT IN (1, 2)", false),
        ("a.v NOT IN (1, 2)", true),
        ("a.v NOT IN (1, a.w)", false),
        ("NOT (none.v = 1 OR a.v = 0)", false),
        ("NOT (none.v = 1 AND a.v = 0)", true),
        ("a.s NOT CONTAINS 1", true),
        ("none.v != 1 OR a.v = 0", false),
        ("none.v IS NULL OR none.v != 1", true),
    ] {
        // Every node understands these plans, so the rule waits for no cluster version.
        for version in [ClusterVersion::V6, ClusterVersion::V7] {
            let mut world = world();
            world.version = version;
            let warnings = world.ok(&branching(condition)).warnings;
            assert_eq!((has_applied(&mut world), warnings), (holds, Vec::new()), "{condition}");
        }
    }
}

#[test]
fn an_inequality_with_null_is_true_in_the_condition_of_one_statement_as_in_cassandra() {
    assert_eq!(world().rows_of("UPDATE t SET v = 1 WHERE p = 1 IF w != 1"), [["true"]]);
}

fn is_applied(world: &mut World, text: &str, value: &[u8]) -> bool {
    let Outcome::Rows(rows) = world.run(text, &[Value::Bytes(value)]).unwrap().outcome else { panic!("no rows") };
    rows[0][0] == Some(vec![1])
}

#[test]
fn zero_bytes_are_null_in_a_bound_list_and_an_empty_value_otherwise() {
    let mut world = world();
    world.ok("INSERT INTO t (p, v) VALUES (3, blobAsInt(0x))");
    let five_or_none = [0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 5, 0, 0, 0, 0];
    for (p, is_null) in [(2, true), (3, false)] {
        assert_eq!(
            is_applied(&mut world, &format!("UPDATE t SET w = 1 WHERE p = {p} IF v IN ?"), &five_or_none),
            is_null
        );
        assert_eq!(is_applied(&mut world, &format!("UPDATE t SET w = 1 WHERE p = {p} IF v = ?"), &[]), !is_null);
    }
    assert!(!is_applied(&mut world, "UPDATE t SET w = 1 WHERE p = 3 IF v = ?", &[0; 4]));
}

#[test]
fn a_transaction_computes_with_an_empty_value_as_with_null() {
    let mut world = world();
    world.ok("INSERT INTO t (p, v) VALUES (1, blobAsInt(0x))");
    let txn = |body| format!("BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1); {body}; COMMIT TRANSACTION");
    assert!(world.error(&txn("UPDATE t SET v += 1 WHERE p = 1")).message.contains("arithmetic on null"));
    world.ok("ALTER TABLE t WITH strict = false");
    world.ok(&txn("UPDATE t SET v = a.v, w = a.v + 1, s = {1} WHERE p = 9"));
    assert_eq!(world.rows_of("SELECT v, w FROM t WHERE p = 9"), [["null", "null"]]);
    assert!(world.error(&txn("UPDATE t SET s += {a.v} WHERE p = 9")).message.contains("null"));
}
