//! Language rules that SimpleBank does not cover: conditions, assignments, rows, DDL and validation.

use crate::world::World;
use cql_txn::{ChangeKind, Class, Outcome, Value};

fn grid() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE grid (p int, q int, w int, z int, PRIMARY KEY (p, q)) WITH transactional_mode = 'full'");
    world.ok("CREATE TABLE notes (id int PRIMARY KEY, body text, n int, ok boolean) WITH transactional_mode = 'full'");
    world.ok("CREATE TABLE pairs (a int, b text, c int, d int, v int, PRIMARY KEY ((a, b), c, d)) \
         WITH CLUSTERING ORDER BY (c DESC, d ASC) AND transactional_mode = 'Full' AND comment = 'two'");
    world.ok("CREATE TABLE flat (id int PRIMARY KEY, n int) WITH transactional_mode = 'off'");
    world
}

fn txn(body: &str) -> String {
    format!("BEGIN TRANSACTION {body} COMMIT TRANSACTION")
}

/// Comparing with a literal or bound null is an error that suggests IS NULL.
#[test]
fn comparison_with_null_is_refused() {
    let mut world = grid();
    for op in ["=", "!=", "<", "<=", ">", ">="] {
        let text = |value: &str| {
            txn(&format!(
                "LET r = (SELECT * FROM grid WHERE p = 5 AND q = 5); \
                 IF r.w {op} {value} THEN UPDATE grid SET w = 2 WHERE p = 5 AND q = 5; END IF"
            ))
        };
        let error = world.error(&text("null"));
        assert!(error.class == Class::Invalid && error.message.contains("IS NOT NULL") && error.line() == 1, "{error}");
        let prepared = world.prepare(&text("?")).unwrap();
        for value in [Value::Null, Value::NotSet] {
            assert_eq!(world.execute(&prepared, &[value]).unwrap_err().class, Class::Invalid);
        }
    }
    assert!(world.rows_of("SELECT * FROM grid WHERE p = 5").is_empty());
}

#[test]
fn a_null_column_satisfies_only_is_null() {
    let mut world = grid();
    world.ok("INSERT INTO grid (p, q, z) VALUES (1, 1, 0)");
    for (condition, holds) in [
        ("r.w = 1", false),
        ("r.w != 1", false),
        ("r.w < 1", false),
        ("r.w >= 1", false),
        ("r.w IS NULL", true),
        ("r.w IS NOT NULL", false),
        ("r IS NOT NULL", true),
        ("none IS NULL", true),
        ("none.p IS NULL AND none.q IS NULL", true),
        ("r.p = 1 AND 1 = r.q", true),
        ("0 < r.z", false),
        ("0 >= r.z AND r.z > -1", true),
    ] {
        world.ok("UPDATE grid SET z = 0 WHERE p = 1 AND q = 1");
        world.ok(&txn(&format!(
            "LET r = (SELECT * FROM grid WHERE p = 1 AND q = 1); LET none = (SELECT * FROM grid WHERE p = 9 AND q = 1); \
             IF {condition} THEN UPDATE grid SET z = 7 WHERE p = 1 AND q = 1; END IF"
        )));
        let rows = world.rows_of("SELECT z FROM grid WHERE p = 1 AND q = 1");
        assert_eq!(rows, [[if holds { "7" } else { "0" }]], "{condition}");
    }
}

#[test]
fn a_static_row_is_not_null() {
    let mut world = grid();
    world.ok("CREATE TABLE club (a text, b int, c int, s int static, v int, PRIMARY KEY ((a, b), c))");
    world.ok("INSERT INTO club (a, b, s) VALUES ('', 1, 1)");
    world.ok("INSERT INTO club (a, b, c) VALUES ('', 2, 1)");
    for (read, holds) in [
        ("* FROM club WHERE a = '' AND b = 1 LIMIT 1", true),
        ("v FROM club WHERE a = '' AND b = 1 LIMIT 1", true),
        ("* FROM club WHERE a = '' AND b = 1 AND c = 1", false),
        ("* FROM club WHERE a = '' AND b = 1 AND c > 0 LIMIT 1", false),
        ("v FROM club WHERE a = '' AND b = 2 LIMIT 1", true),
        ("* FROM club WHERE a = '' AND b = 3 LIMIT 1", false),
    ] {
        // The second form runs as an expression.
        for condition in ["r IS NOT NULL", "NOT (r IS NULL)"] {
            let text =
                txn(&format!("LET r = (SELECT {read}); IF {condition} THEN INSERT INTO notes (id) VALUES (1); END IF"));
            world.ok("DELETE FROM notes WHERE id = 1");
            world.ok(&text);
            assert_eq!(world.rows_of("SELECT id FROM notes WHERE id = 1").len(), usize::from(holds), "{text}");
        }
    }
}

/// Two statements that assign one cell have no order, so they are refused. A row deletion and an insert do not
/// conflict.
#[test]
fn one_cell_is_assigned_by_one_statement() {
    let mut world = grid();
    world.ok("INSERT INTO grid (p, q, w, z) VALUES (1, 1, 100, 5)");
    let update = |set: &str| format!("UPDATE grid SET {set} WHERE p = 1 AND q = 1;");
    for (first, second) in [("w -= 1", "w -= 2"), ("w = 7", "w += 1"), ("w = 1, z = 1", "z = 2")] {
        let error = world.error(&txn(&format!("{}\n{}", update(first), update(second))));
        assert_eq!((error.class, error.at.line), (Class::Invalid, 2));
    }
    assert_eq!(
        world.error(&txn(&format!("DELETE w FROM grid WHERE p=1 AND q=1; {}", update("w=1")))).class,
        Class::Invalid
    );
    assert_eq!(world.rows_of("SELECT w, z FROM grid WHERE p = 1 AND q = 1"), [["100", "5"]]);
    world.ok(&txn(&format!("{} {}", update("w -= 1"), update("z += 1"))));
    assert_eq!(world.rows_of("SELECT w, z FROM grid WHERE p = 1 AND q = 1"), [["99", "6"]]);
    world.ok(&txn("DELETE FROM grid WHERE p = 1 AND q = 1; INSERT INTO grid (p, q, w) VALUES (1, 1, 3);"));
    assert_eq!(world.rows_of("SELECT * FROM grid WHERE p = 1"), [["1", "1", "3", "null"]]);
    let payment = "UPDATE grid SET w -= 1 WHERE p = ? AND q = 1; UPDATE grid SET w += 1 WHERE p = ? AND q = 1;";
    let (prepared, one) = (world.prepare(&txn(payment)).unwrap(), 1i32.to_be_bytes());
    assert_eq!(world.execute(&prepared, &[Value::Bytes(&one); 2]).unwrap_err().class, Class::Invalid);
}

#[test]
fn reads_see_the_state_before_so_values_swap() {
    let mut world = grid();
    world.ok("INSERT INTO grid (p, q, w) VALUES (1, 1, 10)");
    world.ok("INSERT INTO grid (p, q, w) VALUES (2, 2, 20)");
    let swap =
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); LET b = (SELECT w FROM grid WHERE p = 2 AND q = 2); \
         SELECT a.w, b.w; \
         UPDATE grid SET w = b.w, z = a.w WHERE p = 1 AND q = 1; UPDATE grid SET w = a.w WHERE p = 2 AND q = 2;");
    assert_eq!(world.rows_of(&swap), [["10", "20"]]);
    assert_eq!(world.rows_of("SELECT w, z FROM grid WHERE p = 1"), [["20", "10"]]);
    assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = 2"), [["10"]]);
}

#[test]
fn every_form_of_arithmetic_works_and_wraps_unless_the_table_is_strict() {
    let mut world = grid();
    world.ok("ALTER TABLE grid WITH strict = false");
    world.ok("INSERT INTO grid (p, q, w, z) VALUES (1, 1, 10, 2147483647)");
    world.ok("INSERT INTO notes (id, body, n) VALUES (1, 'ab', 1)");
    for (set, expected) in
        [("w = w + 5", "15"), ("w = w - 1", "14"), ("w = w -4", "10"), ("w += 3", "13"), ("w -= r.q", "12")]
    {
        world.ok(&txn(&format!(
            "LET r = (SELECT q FROM grid WHERE p = 1 AND q = 1); UPDATE grid SET {set} WHERE p = 1 AND q = 1;"
        )));
        assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = 1"), [[expected]], "{set}");
    }
    world.ok(&txn("UPDATE grid SET z += 1 WHERE p = 1 AND q = 1; UPDATE notes SET body += 'c' WHERE id = 1;"));
    assert_eq!(world.rows_of("SELECT z FROM grid WHERE p = 1"), [["-2147483648"]]);
    assert_eq!(world.rows_of("SELECT body FROM notes WHERE id = 1"), [["abc"]]);
    let null = "LET r = (SELECT w FROM grid WHERE p = 9 AND q = 9); UPDATE grid SET w += r.w WHERE p = 1 AND q = 1;";
    assert_eq!(world.error(&txn(null)).class, Class::Invalid);
    let clear = "LET r = (SELECT w FROM grid WHERE p = 9 AND q = 9); UPDATE grid SET w = r.w WHERE p = 1 AND q = 1;";
    world.ok(&txn(clear));
    assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = 1"), [["null"]]);
}

#[test]
fn rows_come_in_clustering_order_and_a_prefix_selects() {
    let mut world = grid();
    for (c, d) in [(1, 2), (2, 1), (2, -5), (-3, 0), (1, 1)] {
        world.ok(&format!("INSERT INTO pairs (a, b, c, d, v) VALUES (1, 'x', {c}, {d}, 0)"));
    }
    let rows = world.rows_of("SELECT c, d FROM pairs WHERE b = 'x' AND a = 1");
    assert_eq!(rows, [["2", "-5"], ["2", "1"], ["1", "1"], ["1", "2"], ["-3", "0"]]);
    assert_eq!(world.rows_of("SELECT d FROM pairs WHERE a = 1 AND b = 'x' AND c = 1 LIMIT 1"), [["1"]]);
    let first = txn("LET f = (SELECT * FROM pairs WHERE a = 1 AND b = 'x' LIMIT 1); SELECT f.a, f.b, f.c, f.d, f.v;");
    assert_eq!(world.rows_of(&first), [["1", "x", "2", "-5", "0"]]);
    world.ok("DELETE FROM pairs WHERE a = 1 AND b = 'x'");
    assert!(world.rows_of("SELECT * FROM pairs WHERE a = 1 AND b = 'x'").is_empty());
    assert_eq!(world.error("SELECT * FROM pairs WHERE a = 1 AND b = 'x' AND d = 1").class, Class::Invalid);
    assert_eq!(world.error("SELECT * FROM pairs WHERE a = 1").class, Class::Invalid);
}

#[test]
fn a_row_created_by_update_disappears_with_its_last_value() {
    let mut world = grid();
    world.ok("UPDATE notes SET n = 1, ok = true WHERE id = 1");
    assert_eq!(world.rows_of("SELECT * FROM notes WHERE id = 1"), [["1", "null", "1", "true"]]);
    world.ok("DELETE n, ok FROM notes WHERE id = 1");
    assert!(world.rows_of("SELECT * FROM notes WHERE id = 1").is_empty());
    world.ok("INSERT INTO notes (id, n) VALUES (1, null)");
    assert_eq!(world.rows_of("SELECT id, n FROM notes WHERE id = 1"), [["1", "null"]]);
    world.ok("DELETE FROM notes WHERE id = 1");
    assert!(world.rows_of("SELECT * FROM notes WHERE id = 1").is_empty());
}

#[test]
fn unset_values_leave_their_column_alone() {
    let mut world = grid();
    world.ok("INSERT INTO grid (p, q, w, z) VALUES (1, 1, 10, 20)");
    let prepared = world.prepare("INSERT INTO grid (p, q, w, z) VALUES (?, ?, ?, ?)").unwrap();
    assert_eq!(prepared.partition_key_markers(), [0]);
    let (one, five) = (1i32.to_be_bytes(), 5i32.to_be_bytes());
    let key = [Value::Bytes(&one); 2];
    world.execute(&prepared, &[key[0], key[1], Value::NotSet, Value::Bytes(&five)]).unwrap();
    assert_eq!(world.rows_of("SELECT w, z FROM grid WHERE p = 1"), [["10", "5"]]);
    for bad in [Value::NotSet, Value::Null, Value::Bytes(b"abc")] {
        assert_eq!(world.execute(&prepared, &[bad, key[1], key[0], key[0]]).unwrap_err().class, Class::Invalid);
    }
    assert_eq!(world.execute(&prepared, &key).unwrap_err().class, Class::Invalid);
}

#[test]
fn ddl_answers_with_its_change_and_the_new_version() {
    let mut world = grid();
    let before = world.schema().version;
    let Outcome::Schema(change, version) = world.ok("DROP TABLE grid").outcome else { panic!("a change") };
    assert_eq!((change.keyspace.as_str(), change.table.as_str(), version), ("bank", "grid", before + 1));
    let Outcome::Schema(change, version) = world.ok("DROP TABLE IF EXISTS grid").outcome else { panic!("an answer") };
    assert_eq!((change.kind, version), (ChangeKind::Nothing, before + 1));
    assert_eq!((world.error("DROP TABLE grid").class, world.schema().version), (Class::Invalid, before + 1));
    let exists = Class::AlreadyExists { keyspace: "bank".into(), table: "notes".into() };
    assert_eq!(world.error("CREATE TABLE notes (id int PRIMARY KEY)").class, exists);
}

/// A statement prepared before a DROP must not reach a new table of the same name.
#[test]
fn dropping_a_table_invalidates_its_prepared_statements() {
    let mut world = grid();
    let prepared = world.prepare("SELECT * FROM notes WHERE id = 1").unwrap();
    world.ok("DROP TABLE flat");
    world.execute(&prepared, &[]).expect("the table is still the same");
    world.ok("DROP TABLE notes");
    world.ok("CREATE TABLE notes (id int PRIMARY KEY, n int) WITH transactional_mode = 'full'");
    assert_eq!(world.execute(&prepared, &[]).unwrap_err().class, Class::Invalid);
}

#[test]
fn select_star_lists_key_clustering_and_the_rest_by_name() {
    let world = grid();
    let names = |text: &str| -> Vec<String> {
        world.prepare(text).unwrap().result_columns().unwrap().iter().map(|column| column.name.clone()).collect()
    };
    assert_eq!(names("SELECT * FROM pairs WHERE a = 1 AND b = ''"), ["a", "b", "c", "d", "v"]);
    assert_eq!(names("SELECT * FROM notes WHERE id = 1"), ["id", "body", "n", "ok"]);
    assert_eq!(names("SELECT n AS count FROM notes WHERE id = 1"), ["count"]);
}

#[test]
fn binder_errors_have_a_class_and_position() {
    let mut world = grid();
    let write = "UPDATE grid SET w = 1 WHERE p = 1 AND q = 1;";
    for text in [
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1);"),
        txn(""),
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); SELECT a.w; IF a.w = 1 THEN END IF"),
        txn(&format!(
            "LET a = (SELECT w FROM grid WHERE p=1 AND q=1); LET a = (SELECT w FROM grid WHERE p=1 AND q=1); {write}"
        )),
        txn("LET a = (SELECT w FROM grid WHERE p = 1); SELECT a.w;"),
        txn("LET a = (SELECT w FROM grid WHERE p = 1 LIMIT 2); SELECT a.w;"),
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); SELECT a.z;"),
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); SELECT a;"),
        txn("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); SELECT b.w;"),
        txn("SELECT a.nope;"),
        txn("SELECT * FROM grid;"),
        txn("UPDATE grid SET w = 1 WHERE p = 1 AND q = 1 IF EXISTS;"),
        txn("UPDATE grid USING TIMESTAMP 5 SET w = 1 WHERE p = 1 AND q = 1;"),
        txn("UPDATE grid SET p = 2 WHERE p = 1 AND q = 1;"),
        txn("INSERT INTO flat (id, n) VALUES (1, 1);"),
        txn(&format!("LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); IF a = 1 THEN {write} END IF")),
        txn("LET a = (SELECT id, body FROM notes WHERE id = 1); UPDATE grid SET w = a.body WHERE p = 1 AND q = 1;"),
        txn("LET a = (SELECT body FROM notes WHERE id = 1); INSERT INTO grid (p, q) VALUES (a.body, 1);"),
        txn("UPDATE notes SET ok += true WHERE id = 1;"),
        txn("UPDATE notes SET body -= 'x' WHERE id = 1;"),
        "UPDATE grid SET w += 1 WHERE p = 1 AND q = 1".into(),
        "UPDATE grid SET w = 1 WHERE p = 1 AND q IN (1, 2) IF w = 2".into(),
        "UPDATE grid SET w = 1 WHERE p = 1 AND q = 1 IF w > null".into(),
        "INSERT INTO grid (p, q, w) VALUES (1, 1, 2147483648)".into(),
        "INSERT INTO grid (p, q, w) VALUES (1, 1, 99999999999999999999999999)".into(),
        "INSERT INTO grid (p, w) VALUES (1, 1)".into(),
        "INSERT INTO grid (p, q, w) VALUES (1, 1)".into(),
        "INSERT INTO grid (p, q, w) VALUES (null, 1, 1)".into(),
        "INSERT INTO notes (id, body) VALUES (1, 5)".into(),
        "SELECT nope FROM grid WHERE p = 1".into(),
        "SELECT * FROM grid WHERE w = 1".into(),
        "SELECT * FROM grid WHERE p > 1".into(),
        "SELECT * FROM grid WHERE p IN (1, 2) ORDER BY p".into(),
        "SELECT sum(body) FROM notes WHERE id = 1".into(),
        "SELECT writetime(p) FROM grid WHERE p = 1".into(),
        "SELECT * FROM nowhere.grid WHERE p = 1".into(),
        "UPDATE flat USING TIMESTAMP 1 SET n = 1 WHERE id = 1 IF EXISTS".into(),
        "BEGIN BATCH DELETE FROM flat WHERE id = 1; DELETE FROM notes WHERE id = 1; APPLY BATCH".into(),
        "USE nowhere".into(),
        "CREATE TABLE t (a int)".into(),
        "CREATE TABLE t (a int PRIMARY KEY, b nosuchtype)".into(),
        "CREATE TABLE t (a int PRIMARY KEY, b list<set<int>>)".into(),
        "CREATE TABLE t (a list<int> PRIMARY KEY)".into(),
        "CREATE TABLE t (a int PRIMARY KEY, b int STATIC)".into(),
        "CREATE TABLE t (a int PRIMARY KEY, b counter, c int) WITH transactional_mode = 'full'".into(),
        "INSERT INTO notes (id, n) VALUES (1, 1) USING TTL -1".into(),
        "INSERT INTO notes (id, n) VALUES (1, 1) USING TTL 630720001".into(),
        txn("INSERT INTO notes (id, n) VALUES (1, 1) USING TIMESTAMP 5;"),
    ] {
        let error = world.error(&text);
        let is_invalid = matches!(error.class, Class::Invalid | Class::Missing);
        assert!(is_invalid && error.line() == 1, "{text}: {error:?}");
    }
}

#[test]
fn invalid_options_are_config_errors() {
    let mut world = grid();
    for text in [
        "CREATE TABLE t (a int PRIMARY KEY) WITH transactional_mode = 'sometimes'",
        "CREATE TABLE t (a int PRIMARY KEY) WITH gc_grace_seconds = -5",
        "CREATE KEYSPACE k WITH replication = {'class': 'Nope', 'replication_factor': 1}",
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 0}",
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 10}",
    ] {
        assert_eq!(world.error(text).class, Class::Config, "{text}");
    }
    assert_eq!(world.error("CREATE TABLE system.t (a int PRIMARY KEY)").class, Class::Unauthorized);
    world.ok("CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2} AND durable_writes = false");
}

#[test]
fn a_client_timestamp_does_not_order_transactions() {
    let mut world = grid();
    let prepared = world.prepare("UPDATE notes USING TIMESTAMP 9999999999999999 SET n = 1 WHERE id = 1").unwrap();
    world.execute(&prepared, &[]).unwrap();
    world.ok(&txn("UPDATE notes SET n = 2 WHERE id = 1;"));
    assert_eq!(world.rows_of("SELECT n FROM notes WHERE id = 1"), [["2"]]);
}

#[test]
fn markers_are_named_as_in_cassandra() {
    let mut world = World::new();
    world.ok("CREATE TYPE ty (a int)");
    world.ok("CREATE TABLE k (p int PRIMARY KEY, m map<text, int>, l list<int>, e set<int>, u ty) \
        WITH transactional_mode = 'full'");
    for (text, expected) in [
        ("UPDATE k SET m[?] = ?, l[?] = ?, u.a = ? WHERE p IN ?", "key(m) value(m) idx(l) value(l) u.a in(p)"),
        ("DELETE m[?], l[?], e[?] FROM k WHERE p = ?", "key(m) idx(l) value(e) p"),
        ("DELETE FROM k WHERE p = 1 IF m[?] = ? AND u.a = ? AND m['a'] IN ?", "key(m) m[?] u.'a' in(m['a'])"),
        ("DELETE FROM k WHERE p = 1 IF m CONTAINS ? AND m CONTAINS KEY ?", "value(m) key(m)"),
        ("SELECT m[:k] FROM k PER PARTITION LIMIT ? LIMIT ?", "k [per_partition_limit] [limit]"),
        ("SELECT p FROM k WHERE token(p) > ? AND token(p) < token(?)", "token(p) arg0(system.token)"),
        ("BEGIN BATCH USING TIMESTAMP ? APPLY BATCH", "[timestamp]"),
        (
            "BEGIN TRANSACTION LET r = (SELECT * FROM k WHERE p = 1); IF r.m[?] = ? AND (int) ? < r.u.a THEN \
             DELETE FROM k WHERE p = 1; END IF COMMIT TRANSACTION",
            "key(m) value(m) u.a",
        ),
    ] {
        let prepared = world.prepare(text).unwrap();
        let names: Vec<&str> = prepared.variables().iter().map(|variable| &*variable.name).collect();
        assert_eq!(names.join(" "), expected, "{text}");
    }
}
