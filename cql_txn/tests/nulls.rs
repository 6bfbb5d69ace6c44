//! Null and empty values in conditions and transactions.

use crate::world::World;
use cql_txn::ast::StatementKind;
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

/// This many of the [`INEQUALITIES`], at their start, had the other value in release 0.4.0.
const DECIDED_BY_TWO_NULLS: usize = 3;

/// Each with whether it holds by our rule, and by Cassandra's.
const INEQUALITIES: [(&str, bool, bool); 17] = [
    ("a.w != a.w", false, false),
    ("none.v + 1 != a.w", false, false),
    ("NOT a.s != none.s", true, true),
    ("a.w != a.w OR a.v = 10", true, true),
    ("a.w IS NOT NULL AND a.w != a.w", false, false),
    ("a.v != a.v", false, false),
    ("a.w != a.v", true, false),
    ("none.v != 1", true, false),
    ("1 != a.w AND a.v = 10", true, false),
    ("a.v != 1", true, true),
    ("none.v != 1 AND a.v = 0", false, false),
    ("none.v IS NOT NULL AND none.v != 1", false, false),
    ("a.v != none.v", true, false),
    ("none.v + 1 != 1", true, false),
    ("NOT none.v != 1", false, true),
    ("none.v != 1 OR a.v = 10", true, true),
    ("none.v IS NULL OR none.v != 1", true, true),
];

#[test]
fn a_transaction_warns_exactly_if_cassandra_or_release_0_4_0_would_take_another_branch() {
    for (number, (condition, ours, theirs)) in INEQUALITIES.into_iter().enumerate() {
        for version in [ClusterVersion::V5, ClusterVersion::V6] {
            let mut world = world();
            world.version = version;
            let warnings = world.ok(&branching(condition)).warnings;
            let causes = Vec::from_iter(warnings.iter().filter_map(|warning| warning.split(',').next()));
            let expected: &[&str] = if ours != theirs {
                &["a branch was chosen because != is true for null"]
            } else if number < DECIDED_BY_TWO_NULLS && version == ClusterVersion::V6 {
                &["a branch was chosen because != is false for two nulls"]
            } else {
                &[]
            };
            assert_eq!((has_applied(&mut world), &causes[..]), (ours, expected), "{condition}");
        }
    }
}

#[test]
fn only_a_plan_of_cluster_version_6_has_the_function_that_warns_of_two_nulls() {
    let mut world = world();
    for version in [ClusterVersion::V5, ClusterVersion::V6] {
        world.version = version;
        let prepared = world.prepare(&branching("a.w != a.w")).unwrap();
        let body = prepared.bind_at(&[], None, &world.schema(), version).unwrap().body.bytes;
        assert_eq!(body.windows(9).any(|bytes| bytes == b"\x81\xa7Differs"), version == ClusterVersion::V6);
    }
}

#[test]
fn with_cassandras_rule_an_inequality_is_false_for_null() {
    for (condition, _, theirs) in INEQUALITIES {
        let mut world = world();
        let mut parsed = cql_txn::parse(&branching(condition)).unwrap();
        let StatementKind::Transaction(transaction) = &mut parsed.kind else { panic!("not a transaction") };
        transaction.use_cassandras_nulls();
        let prepared = cql_txn::prepare(&parsed, &world.schema(), Some("bank")).unwrap();
        let warnings = world.execute(&prepared, &[]).unwrap().warnings;
        assert_eq!((has_applied(&mut world), warnings), (theirs, Vec::new()), "{condition}");
    }
}

#[test]
fn neither_a_plain_condition_nor_a_plan_for_older_nodes_warns() {
    let mut world = world();
    assert_eq!(world.ok("UPDATE t SET v = 1 WHERE p = 1 IF w != 1").warnings, [""; 0]);
    world.version = ClusterVersion::V2;
    assert_eq!(world.ok(&branching("none.v != 1")).warnings, [""; 0]);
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
    assert!(world.ok(&txn("UPDATE t SET v += 1 WHERE p = 1")).warnings[0].contains("wrote nothing"));
    world.ok(&txn("UPDATE t SET v = a.v, w = a.v + 1, s = {1} WHERE p = 9"));
    assert_eq!(world.rows_of("SELECT v, w FROM t WHERE p = 9"), [["null", "null"]]);
    assert!(world.error(&txn("UPDATE t SET s += {a.v} WHERE p = 9")).message.contains("null"));
}

#[test]
fn older_nodes_get_no_empty_value() {
    let mut world = world();
    world.version = ClusterVersion::V2;
    assert!(world.error("INSERT INTO t (p, v) VALUES (1, blobAsInt(0x))").message.contains("must have 4 bytes"));
}
