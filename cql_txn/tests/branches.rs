//! Transactions with branches, compound conditions, expressions, aliases and TTLs.

use crate::world::World;
use cql_txn::{Class, Value};

const LETS: &str = "LET a = (SELECT * FROM t WHERE p = 1); LET b = (SELECT * FROM t WHERE p = 2); \
    LET none = (SELECT * FROM t WHERE p = 3);";

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int PRIMARY KEY, v int, big bigint, name text, tags set<text>, m map<int, int>)");
    world.ok("INSERT INTO t (p, v, big, name, tags, m) VALUES (1, 10, 100, 'ann', {'x'}, {1: 2})");
    world.ok("INSERT INTO t (p, v, name) VALUES (2, 3, 'bob')");
    world
}

fn txn(body: &str) -> String {
    format!("BEGIN TRANSACTION {LETS} {body} COMMIT TRANSACTION")
}

fn set(value: i32) -> String {
    format!("UPDATE t SET v = {value} WHERE p = 9;")
}

fn written(world: &mut World, column: &str) -> String {
    world.rows_of(&format!("SELECT {column} FROM t WHERE p = 9")).concat().concat()
}

#[test]
fn conditions_combine_and_compare_references() {
    for (condition, holds) in [
        ("a.v > b.v", true),
        ("a.v = b.v", false),
        ("a.big > a.v", true),
        ("a.v - 7 = b.v", true),
        ("(a.v + b.v) * 2 = 26", true),
        ("a.v = 0 OR b.v = 3", true),
        ("a.v = 10 OR b.v = 0 AND b.v = 1", true),
        ("(a.v = 10 OR b.v = 0) AND b.v = 1", false),
        ("NOT a.v = 10", false),
        ("NOT (a.v = 10 AND none IS NOT NULL)", true),
        ("a.name < b.name", true),
        ("a.v IN (1, b.v + 7)", true),
        ("a.tags CONTAINS 'x' AND a.m CONTAINS KEY 1 AND NOT a.m CONTAINS 1", true),
        ("none.v = b.big", false),
        ("none.v != b.big", false),
        ("none.v != a.v", false),
        ("none.v + 1 IS NULL", true),
        ("NOT none.v > 0", false),
        ("b.v = 3 OR 1 / (b.v - 3) = 0", true),
    ] {
        let mut world = world();
        world.ok(&txn(&format!("IF {condition} THEN {} ELSE {} END IF", set(1), set(0))));
        assert_eq!(written(&mut world, "v"), u8::from(holds).to_string(), "{condition}");
    }
}

#[test]
fn only_the_first_true_branch_runs() {
    let body = format!(
        "IF a.v < ? THEN {} ELSE IF a.v < ? THEN IF b.v = ? THEN {} ELSE {} END IF ELSE {} END IF",
        set(1),
        set(2),
        set(3),
        set(4)
    );
    for (bounds, expected) in [([11, 11, 3], "1"), ([0, 11, 3], "2"), ([0, 11, 0], "3"), ([0, 0, 3], "4")] {
        let (mut world, bounds) = (world(), bounds.map(i32::to_be_bytes));
        world.run(&txn(&body), &bounds.each_ref().map(|bytes| Value::Bytes(bytes))).unwrap();
        assert_eq!(written(&mut world, "v"), expected);
    }
}

#[test]
fn writes_outside_a_block_always_apply_and_may_not_repeat_its_cells() {
    let mut world = world();
    world.ok(&txn(&format!("UPDATE t SET big = 5 WHERE p = 9; IF a IS NULL THEN {} END IF", set(1))));
    assert_eq!(world.rows_of("SELECT big, v FROM t WHERE p = 9"), [["5", "null"]]);
    assert_eq!(world.error(&txn(&format!("{} IF a IS NULL THEN {} END IF", set(1), set(2)))).class, Class::Invalid);
}

#[test]
fn expressions_are_selected_and_assigned() {
    let mut world = world();
    let text = txn("SELECT a.v + b.v AS total, a.name + b.name, none.v * 2; \
        INSERT INTO t (p, v, big, tags) VALUES (9, a.v % b.v, a.v * -b.v, {a.name, 'z'}); \
        UPDATE t SET v = v - b.v + 1 WHERE p = 1; UPDATE t SET v += a.v / 4 WHERE p = 2;");
    assert_eq!(world.prepare(&text).unwrap().result_columns().unwrap()[0].name, "total");
    assert_eq!(world.rows_of(&text), [["13", "annbob", "null"]]);
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p IN (1, 2, 9)"), [["8"], ["5"], ["1"]]);
    assert_eq!(world.rows_of("SELECT big, toJson(tags) FROM t WHERE p = 9"), [["-30", r#"["ann", "z"]"#]]);
}

#[test]
fn a_failing_expression_writes_nothing_unless_its_branch_is_skipped() {
    let mut world = world();
    let writes = "UPDATE t SET big = 1 WHERE p = 9; UPDATE t SET v = a.v / (b.v - 3) WHERE p = 9;";
    assert_eq!(world.error(&txn(writes)).class, Class::Invalid);
    assert_eq!(written(&mut world, "big"), "");
    world.ok(&txn(&format!("IF b.v != 3 THEN {writes} ELSE {} END IF", set(7))));
    assert_eq!(written(&mut world, "v"), "7");
}

#[test]
fn a_single_false_condition_skips_expressions_and_ttls() {
    let mut world = world();
    for write in ["UPDATE t SET v = a.v / (b.v - 3) WHERE p = 9;", "UPDATE t USING TTL -a.v SET v = 2 WHERE p = 9;"] {
        assert_eq!(world.rows_of(&txn(&format!("SELECT a.v + 1; IF b.v != 3 THEN {write} END IF"))), [["11"]]);
        assert_eq!(world.error(&txn(&format!("IF b.v = 3 THEN {write} END IF"))).class, Class::Invalid);
    }
    assert_eq!(written(&mut world, "v"), "");
}

#[test]
fn a_list_index_refers_to_the_list_before_a_deletion_of_its_row() {
    let mut world = world();
    world.ok("CREATE TABLE lists (p int PRIMARY KEY, l list<int>)");
    world.ok("INSERT INTO lists (p, l) VALUES (1, [1, 2, 3])");
    let edit =
        |index: i32| txn(&format!("DELETE FROM lists WHERE p = 1; UPDATE lists SET l[{index}] = 7 WHERE p = 1;"));
    assert_eq!(world.error(&edit(3)).class, Class::Invalid);
    world.ok(&edit(1));
    assert_eq!(world.rows_of("SELECT toJson(l) FROM lists WHERE p = 1"), [["[7]"]]);
}

#[test]
fn a_ttl_is_a_constant_or_comes_from_a_reference() {
    let mut world = world();
    world.ok(&txn("UPDATE t USING TTL 100 SET v = 1 WHERE p = 9; UPDATE t USING TTL a.v SET big = 1 WHERE p = 9;"));
    world.wait(4);
    world.ok("BEGIN TRANSACTION LET old = (SELECT v AS value, ttl(v) AS remaining FROM t WHERE p = 9); \
        INSERT INTO t (p, v) VALUES (8, old.value + 1) USING TTL old.remaining; COMMIT TRANSACTION");
    assert_eq!(
        world.rows_of("SELECT v, ttl(v), ttl(big) FROM t WHERE p IN (8, 9)"),
        [["2", "96", "null"], ["1", "96", "6"]]
    );
    assert_eq!(world.error(&txn("UPDATE t USING TTL -a.v SET v = 2 WHERE p = 9;")).class, Class::Invalid);
    world.wait(100);
    assert!(world.rows_of("SELECT * FROM t WHERE p IN (8, 9)").is_empty());
}

#[test]
fn mistyped_expressions_are_refused_when_prepared() {
    let world = world();
    for body in [
        format!("IF a.v = b.name THEN {} END IF", set(1)),
        format!("IF a.v CONTAINS 1 THEN {} END IF", set(1)),
        format!("IF a + 1 = 2 THEN {} END IF", set(1)),
        "UPDATE t SET v = a.big + 1 WHERE p = 9;".to_owned(),
        "UPDATE t SET v = a.name * 2 WHERE p = 9;".to_owned(),
        "UPDATE t USING TTL a.name SET v = 1 WHERE p = 9;".to_owned(),
        "SELECT a.v + missing.v;".to_owned(),
    ] {
        assert_eq!(world.prepare(&txn(&body)).err().map(|error| error.class), Some(Class::Invalid), "{body}");
    }
}

#[test]
fn the_result_numbers_the_branches_that_ran() {
    let write = set(1);
    let other = "DELETE FROM t WHERE p = 8;";
    for (body, expected) in [
        (write.clone(), None),
        (format!("SELECT a.v + 1; {write}"), None),
        (format!("IF a.v = 10 THEN {write} END IF"), Some(vec![1])),
        (format!("SELECT a.v + 1; IF a.v = 0 THEN {write} END IF"), Some(vec![])),
        (format!("SELECT v FROM t WHERE p = 1; {other} IF a.v = 0 THEN {write} END IF"), Some(vec![])),
        (format!("IF a.v = 0 THEN {write} ELSE IF a.v = 1 THEN {write} ELSE {write} END IF"), Some(vec![3])),
        (
            format!(
                "IF a.v > 0 THEN IF b.v = 0 THEN {write} ELSE {write} END IF END IF IF b.v = 3 THEN {other} END IF"
            ),
            Some(vec![1, 3, 4]),
        ),
    ] {
        let mut world = world();
        assert_eq!(world.ok(&txn(&body)).branches, expected, "{body}");
    }
    assert_eq!(world().ok("UPDATE t SET v = 1 WHERE p = 1 IF v = 10").branches, None);
}
