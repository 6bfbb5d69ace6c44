//! CHECK constraints. What Cassandra 6 can express behaves as it does there.

use crate::world::World;
use cql_txn::{Class, Value, by_timestamp};

fn refused(world: &mut World, text: &str, named: &str) {
    let before = world.writes.len();
    let error = world.error(text);
    assert!(error.class == Class::Invalid && error.message.contains(named), "{text}: {error}");
    assert_eq!(world.writes.len(), before, "{text}");
}

fn bank() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE a (id int PRIMARY KEY, balance bigint CHECK balance >= 0, note text)");
    world.ok("INSERT INTO a (id, balance) VALUES (1, 100)");
    world.ok("INSERT INTO a (id, balance) VALUES (2, 0)");
    world
}

#[test]
fn each_form_accepts_and_refuses_values() {
    for (definition, accepted, others) in [
        ("int CHECK v > -1 AND v <= 5 AND v != 3", &["0", "5", "null"][..], &["-1", "3", "6"][..]),
        ("double CHECK v > 0", &["0.1", "Infinity"], &["0", "NaN"]),
        ("float CHECK v <= 0", &["-Infinity"], &["NaN", "blobAsFloat(0xffc00000)"]),
        ("decimal CHECK v = 1.0", &["1.00"], &["1.01"]),
        ("timestamp CHECK v >= '2024-01-01'", &["'2024-01-01'"], &["'2023-12-31 23:59'"]),
        ("text CHECK LENGTH() < 3", &["'éé'", "null"], &["'abc'", "''"]),
        ("text CHECK OCTET_LENGTH() < 3", &["'é'"], &["'éé'"]),
        ("blob CHECK length() = 2", &["0xffff"], &["0xff"]),
        ("text CHECK JSON", &["'{\"a\": [1]}'", "'1'"], &["'{a}'", "'1 2'"]),
        (r"text CHECK REGEXP() = 'a|\d+'", &["'a'", "'12'"], &["'a1'", "'1a'", "'١'"]),
        ("ascii CHECK REGEXP() != 'a.*'", &["'ba'"], &["'ab'"]),
        ("text NOT NULL", &["'a'", "''"], &["null"]),
        ("frozen<list<int>> CHECK NOT NULL", &["[]"], &["null"]),
    ] {
        let mut world = World::new();
        world.ok(&format!("CREATE TABLE t (k int PRIMARY KEY, v {definition})"));
        for value in accepted {
            world.ok(&format!("INSERT INTO t (k, v) VALUES (1, {value})"));
        }
        for value in others {
            refused(&mut world, &format!("INSERT INTO t (k, v) VALUES (1, {value})"), "because of CHECK");
            refused(&mut world, &format!("UPDATE t SET v = {value} WHERE k = 1"), "bank.t.v");
        }
    }
}

#[test]
fn an_overdraft_aborts_the_whole_transaction() {
    let mut world = bank();
    for debit in ["balance -= 101", "balance = x.balance - 101"] {
        let text = format!(
            "BEGIN TRANSACTION LET x = (SELECT * FROM a WHERE id = 1); UPDATE a SET balance += 101 WHERE id = 2; \
             UPDATE a SET {debit} WHERE id = 1; COMMIT TRANSACTION"
        );
        refused(&mut world, &text, "CHECK balance >= 0");
        world.ok(&text.replace("101", "50"));
    }
    assert_eq!(world.rows_of("SELECT balance FROM a WHERE id IN (1, 2)"), [["0"], ["100"]]);
}

#[test]
fn writes_that_do_not_apply_are_not_checked() {
    let mut world = bank();
    assert_eq!(world.rows_of("UPDATE a SET balance = -1 WHERE id = 1 IF balance = 7"), [["false", "100"]]);
    world.ok(
        "BEGIN TRANSACTION LET x = (SELECT * FROM a WHERE id = 1); IF x.balance > 100 THEN \
         UPDATE a SET balance = -1 WHERE id = 1; ELSE UPDATE a SET note = 'low' WHERE id = 1; END IF COMMIT TRANSACTION",
    );
    refused(&mut world, "UPDATE a SET balance = -1 WHERE id = 1 IF balance = 100", "CHECK");
}

#[test]
fn a_counter_is_checked_after_its_increments() {
    let mut world = World::new();
    world.ok("CREATE TABLE c (k int PRIMARY KEY, n counter CHECK n >= 0)");
    world.ok("UPDATE c SET n = n + 2 WHERE k = 1");
    world.ok("UPDATE c SET n = n - 2 WHERE k = 1");
    refused(&mut world, "UPDATE c SET n = n - 1 WHERE k = 1", "CHECK n >= 0");
}

#[test]
fn not_null_needs_a_value_in_every_row_and_only_it_forbids_a_deletion() {
    let mut world = World::new();
    world.ok(
        "CREATE TABLE t (k int, c int, s int STATIC NOT NULL, a int NOT NULL, b int CHECK b > 0, PRIMARY KEY (k, c))",
    );
    world.ok("INSERT INTO t (k, c, a) VALUES (1, 1, 1)");
    world.ok("INSERT INTO t (k, s) VALUES (1, 1)");
    world.ok("DELETE b FROM t WHERE k = 1 AND c = 1");
    world.ok("UPDATE t SET b = 1 WHERE k = 1 AND c = 1");
    for text in [
        "INSERT INTO t (k, c) VALUES (1, 2)",
        "UPDATE t SET b = 1 WHERE k = 1 AND c = 2",
        "DELETE a FROM t WHERE k = 1 AND c = 1",
        "UPDATE t SET s = null WHERE k = 1",
    ] {
        refused(&mut world, text, "CHECK NOT NULL");
    }
    let result = world.run("INSERT INTO t (k, c, a) VALUES (1, 2, ?)", &[Value::NotSet]).unwrap();
    assert!(matches!(result.outcome, cql_txn::Outcome::Rejected(_)), "{result:?}");
    world.ok("DELETE FROM t WHERE k = 1 AND c = 1");
}

#[test]
fn key_columns_are_checked_also_after_a_rename_and_older_rows_can_be_deleted() {
    let mut world = World::new();
    world.ok("CREATE TABLE t (j text, k int CHECK k > 0, b text, c int, PRIMARY KEY ((j, k), b, c)) WITH CLUSTERING ORDER BY (b DESC)");
    let insert = |k: i32, c: i32| format!("INSERT INTO t (j, k, b, d) VALUES ('j', {k}, 'b', {c})");
    world.ok("INSERT INTO t (j, k, b, c) VALUES ('j', 1, 'b', 9)");
    world.ok("ALTER TABLE t ALTER c CHECK c < 5");
    world.ok("ALTER TABLE t RENAME c TO d");
    refused(&mut world, &insert(0, 1), "CHECK k > 0");
    refused(&mut world, &insert(1, 5), "CHECK d < 5");
    world.ok(&insert(1, 4));
    world.ok("DELETE FROM t WHERE j = 'j' AND k = 1 AND b = 'b' AND d = 9");
    assert_eq!(world.rows_of("SELECT d FROM t WHERE j = 'j' AND k = 1"), [["4"]]);
}

#[test]
fn alter_table_adds_replaces_and_drops_constraints() {
    let mut world = bank();
    world.ok("ALTER TABLE a ADD (x int CHECK x > 0, y int)");
    world.ok("ALTER TABLE a ADD IF NOT EXISTS x int CHECK x < 0");
    refused(&mut world, "UPDATE a SET x = -1 WHERE id = 1", "CHECK x > 0");
    world.ok("ALTER TABLE a ALTER x CHECK x < 0 NOT VALID");
    world.ok("UPDATE a SET x = -1, y = -1 WHERE id = 1");
    world.ok("ALTER TABLE a DROP x USING TIMESTAMP 1700000000000000");
    world.ok("ALTER TABLE a ALTER IF EXISTS x CHECK x < 0");
    world.ok("ALTER TABLE a ALTER balance DROP CHECK");
    assert_eq!(world.schema().table("bank", "a").unwrap().options.keys().collect::<Vec<_>>(), ["dropped:x"]);
    world.ok("UPDATE a SET balance = -1 WHERE id = 1");
    refused(&mut world, "ALTER TABLE a ALTER x DROP CHECK", "does not exist");
}

#[test]
fn a_quorum_table_enforces_constraints() {
    let mut world = World::new();
    world.ok("CREATE TABLE q (k int PRIMARY KEY CHECK k > 0, v int CHECK v > 0) WITH transactional_mode = 'off'");
    let run = |k: i32, v: i32| {
        let prepared = world.prepare(&format!("INSERT INTO q (k, v) VALUES ({k}, {v})")).unwrap();
        let bound = prepared.bind(&[], &world.schema()).unwrap();
        let data = [(bound.keys[0].clone(), Default::default())];
        by_timestamp::execute(&bound.body, world.now(), 1, &data).map(|executed| executed.changes.len())
    };
    assert_eq!(run(1, 1), Ok(1));
    assert!(run(0, 1).unwrap_err().message.contains("CHECK k > 0"));
    assert!(run(1, 0).unwrap_err().message.contains("CHECK v > 0"));
}

#[test]
fn invalid_constraints_are_refused() {
    let mut world = World::new();
    for (definition, named) in [
        ("int CHECK k > 0", "cannot name column k"),
        ("int CHECK v > 'a'", "column v"),
        ("int CHECK v > abs(1)", "literal"),
        ("text CHECK v > 'a'", "comparison"),
        ("int CHECK LENGTH() > 1", "LENGTH()"),
        ("text CHECK LENGTH() > -1", "negative"),
        ("text CHECK SIZE() > 1", "unknown function"),
        ("text CHECK XML", "comparison"),
        ("int CHECK JSON", "JSON"),
        ("text CHECK REGEXP() > 'a'", "'=' or '!='"),
        ("text CHECK REGEXP() = 'a)|(b'", "pattern"),
        ("text CHECK REGEXP() = '(?=a)'", "pattern"),
        ("text CHECK REGEXP() = '(a{1000}){1000}'", "pattern"),
        ("list<int> NOT NULL", "frozen"),
        (&format!("int CHECK v > 0{}", " AND v > 0".repeat(32)), "32 constraints"),
        (&format!("text CHECK REGEXP() = '[{}]'", "a".repeat(5000)), "4096 bytes"),
    ] {
        refused(&mut world, &format!("CREATE TABLE t (k int PRIMARY KEY, v {definition})"), named);
    }
    refused(&mut world, "CREATE TABLE t (k int NOT NULL PRIMARY KEY)", "never null");
}

#[test]
fn a_pattern_is_not_matched_against_a_huge_value() {
    let mut world = World::new();
    world.ok("CREATE TABLE t (k int PRIMARY KEY, v text CHECK REGEXP() = 'a*')");
    let insert = |length: usize| format!("INSERT INTO t (k, v) VALUES (1, '{}')", "a".repeat(length));
    world.ok(&insert(65_536));
    refused(&mut world, &insert(65_537), "65536 bytes");
}

#[test]
fn contradictions_and_the_syntax_of_sql_are_refused_with_advice() {
    let mut world = World::new();
    let create = |definition| format!("CREATE TABLE t (k int PRIMARY KEY, v {definition})");
    for definition in [
        "int CHECK v > 5 AND v < 3",
        "int CHECK v < 5 AND v != 0 AND v >= 5",
        "decimal CHECK v = 1.0 AND v != 1.00",
        "text CHECK LENGTH() < 2 AND LENGTH() > 8",
    ] {
        refused(&mut world, &create(definition), "no value satisfies");
    }
    assert!(world.error(&create("int CHECK (v > 0)")).message.contains("has no parentheses"));
    world.ok(&create("int CHECK v >= 5 AND v <= 5 AND v > 3"));
}
