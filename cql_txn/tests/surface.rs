//! Collections, statics, ranges, IF of single statements, batches and ALTER, beyond the conformance cases.

use crate::world::World;
use cql_txn::{Class, Outcome, Type, Value};

fn world() -> World {
    let mut world = World::new();
    for table in [
        "CREATE TABLE grid (p int, q int, w int, z int, PRIMARY KEY (p, q))",
        "CREATE TABLE down (p int, q int, w int, PRIMARY KEY (p, q)) WITH CLUSTERING ORDER BY (q DESC)",
        "CREATE TABLE club (org text, member text, rev int static, level int, PRIMARY KEY (org, member))",
        "CREATE TABLE bag (id int PRIMARY KEY, li list<int>, st set<int>, mp map<text, int>, fl frozen<list<int>>, n int)",
    ] {
        let word = if table.contains(" WITH ") { "AND" } else { "WITH" };
        world.ok(&format!("{table} {word} transactional_mode = 'full'"));
    }
    world
}

fn txn(body: &str) -> String {
    format!("BEGIN TRANSACTION {body} COMMIT TRANSACTION")
}

fn ints(items: &[i32]) -> String {
    let each = items.iter().map(|item| format!("00000004{item:08x}")).collect::<String>();
    format!("{:08x}{each}", items.len())
}

#[test]
fn bounds_select_rows_in_either_order() {
    let mut world = world();
    for table in ["grid", "down"] {
        for q in [-1, 0, 1, 2, 3] {
            world.ok(&format!("INSERT INTO {table} (p, q, w) VALUES (1, {q}, {q})"));
        }
        for (bounds, wanted) in [
            ("q > 0", vec!["1", "2", "3"]),
            ("q >= 0 AND q < 2", vec!["0", "1"]),
            ("q <= -1", vec!["-1"]),
            ("q BETWEEN 1 AND 2", vec!["1", "2"]),
            ("q > 3", vec![]),
            ("q > 2 AND q < 1", vec![]),
            ("q IN (3, 1, 1, 9)", vec!["1", "3"]),
        ] {
            let mut rows = world.rows_of(&format!("SELECT q FROM {table} WHERE p = 1 AND {bounds}")).concat();
            if table == "down" {
                rows.reverse();
            }
            assert_eq!(rows, wanted, "{table}: {bounds}");
        }
    }
    assert_eq!(world.rows_of("SELECT q FROM down WHERE p = 1 ORDER BY q ASC LIMIT 2").concat(), ["-1", "0"]);
    assert_eq!(world.rows_of("SELECT q FROM down WHERE p = 1 ORDER BY q DESC LIMIT 2").concat(), ["3", "2"]);
}

#[test]
fn a_range_is_deleted_and_statics_stay() {
    let mut world = world();
    for member in ["a", "b", "c"] {
        world.ok(&format!("INSERT INTO club (org, member, rev, level) VALUES ('x', '{member}', 7, 1)"));
    }
    world.ok("DELETE FROM club WHERE org = 'x' AND member >= 'b'");
    assert_eq!(world.rows_of("SELECT member, rev FROM club WHERE org = 'x'"), [["a", "7"]]);
    world.ok("DELETE FROM club WHERE org = 'x' AND member = 'a'");
    assert_eq!(world.rows_of("SELECT * FROM club WHERE org = 'x'"), [["x", "null", "7", "null"]]);
    world.ok("DELETE rev FROM club WHERE org = 'x'");
    assert!(world.rows_of("SELECT * FROM club WHERE org = 'x'").is_empty());
    world.ok("UPDATE club SET rev = 1 WHERE org = 'x'");
    world.ok("DELETE FROM club WHERE org = 'x'");
    assert!(world.rows_of("SELECT * FROM club WHERE org = 'x'").is_empty());
}

#[test]
fn one_static_cell_is_assigned_by_one_statement() {
    let mut world = world();
    let both = "UPDATE club SET rev = 1 WHERE org = 'x' AND member = 'a'; UPDATE club SET rev = 2 WHERE org = 'x';";
    assert_eq!(world.error(&txn(both)).class, Class::Invalid);
    world.ok(&txn("UPDATE club SET rev = 1, level = 1 WHERE org = 'x' AND member IN ('a', 'b');"));
    world.ok("UPDATE club SET rev = 0 WHERE org = 'y'");
    world.ok(&txn("UPDATE club SET rev += 1 WHERE org IN ('x', 'y');"));
    assert_eq!(world.rows_of("SELECT member, rev FROM club WHERE org = 'x'"), [["a", "2"], ["b", "2"]]);
}

#[test]
fn a_transaction_that_deletes_a_row_changes_its_collection_from_empty() {
    let mut world = world();
    world.ok("INSERT INTO bag (id, st, n) VALUES (1, {1, 2}, 5)");
    world.ok(&txn("UPDATE bag SET st += {3} WHERE id = 1; DELETE FROM bag WHERE id = 1;"));
    assert_eq!(world.rows_of("SELECT st, n FROM bag WHERE id = 1"), [[ints(&[3]), "null".into()]]);
}

#[test]
fn parts_of_collections_change() {
    let mut world = world();
    world.ok("INSERT INTO bag (id, li, mp, fl) VALUES (1, [1, 2, 1], {'a': 1}, [1])");
    world.ok("UPDATE bag SET li -= [1], mp['b'] = 2, mp['c'] = 3 WHERE id = 1");
    world.ok("DELETE mp['a'] FROM bag WHERE id = 1");
    assert_eq!(
        world.rows_of("SELECT li, mp['b'], mp['a'] FROM bag WHERE id = 1"),
        [[ints(&[2]), "2".into(), "null".into()]]
    );
    world.ok("DELETE li[0] FROM bag WHERE id = 1");
    assert_eq!(world.rows_of("SELECT li FROM bag WHERE id = 1"), [["null"]]);
    for text in [
        "UPDATE bag SET li[0] = 1 WHERE id = 1",
        "UPDATE bag SET fl[0] = 1 WHERE id = 1",
        "UPDATE bag SET fl += [1] WHERE id = 1",
        "UPDATE bag SET st[1] = 1 WHERE id = 1",
        "UPDATE bag SET n = n + 1 WHERE id = 1",
        "INSERT INTO bag (id, st) VALUES (1, {1, null})",
        "INSERT INTO bag (id, mp) VALUES (1, {'a', 'b'})",
        "SELECT n[0] FROM bag WHERE id = 1",
    ] {
        assert_eq!(world.error(text).class, Class::Invalid, "{text}");
    }
}

#[test]
fn markers_stand_inside_collections_and_bound_sets_are_sorted() {
    let mut world = world();
    let insert = world.prepare("INSERT INTO bag (id, li, st) VALUES (1, [?, 2], ?)").unwrap();
    let set: Vec<u8> = [&[0, 0, 0, 2][..], &[0, 0, 0, 4, 0, 0, 0, 9], &[0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff]].concat();
    world.execute(&insert, &[Value::Bytes(&[0, 0, 0, 7]), Value::Bytes(&set)]).unwrap();
    assert_eq!(world.rows_of("SELECT li, st FROM bag WHERE id = 1"), [[ints(&[7, 2]), ints(&[-1, 9])]]);
    for bad in [&set[..7], &[0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff], &[0x7f, 0xff, 0xff, 0xff]] {
        let values = [Value::Bytes(&[0, 0, 0, 7]), Value::Bytes(bad)];
        assert_eq!(world.execute(&insert, &values).unwrap_err().class, Class::Invalid);
    }
    assert_eq!(insert.variables()[1].ty, Type::Set(Box::new(Type::Int)));
}

#[test]
fn a_conditional_statement_returns_applied_and_the_tested_values() {
    let mut world = world();
    world.ok("INSERT INTO grid (p, q, w, z) VALUES (1, 1, 10, 5)");
    for (text, wanted) in [
        ("UPDATE grid SET w += 1 WHERE p = 1 AND q = 1 IF z = 5 AND w != 3", vec!["true"]),
        ("UPDATE grid SET w = 1 WHERE p = 1 AND q = 1 IF w > 20 AND z = 5", vec!["false", "11", "5"]),
        ("UPDATE grid SET w = 1 WHERE p = 1 AND q = 2 IF w = 1", vec!["false"]),
        ("UPDATE grid SET w = 1 WHERE p = 1 AND q = 2 IF w = null", vec!["true"]),
        ("INSERT INTO grid (p, q) VALUES (1, 1) IF NOT EXISTS", vec!["false", "1", "1", "11", "5"]),
        ("DELETE z FROM grid WHERE p = 1 AND q = 1 IF EXISTS", vec!["true"]),
        (
            "BEGIN BATCH INSERT INTO grid (p, q) VALUES (1, 8); UPDATE grid SET z = 1 WHERE p = 1 AND q = 1 IF z != null; APPLY BATCH",
            vec!["false", "1", "1", "null"],
        ),
    ] {
        assert_eq!(world.rows_of(text), [wanted], "{text}");
    }
    assert!(world.rows_of("SELECT * FROM grid WHERE p = 1 AND q = 8").is_empty());
    let two =
        "BEGIN BATCH UPDATE grid SET w = 1 WHERE p = 1 AND q = 1 IF EXISTS; DELETE FROM grid WHERE p = 2; APPLY BATCH";
    assert_eq!(world.error(two).class, Class::Invalid);
}

#[test]
fn a_batch_keeps_the_greater_value_and_all_appends() {
    let mut world = world();
    world.ok("BEGIN BATCH UPDATE grid SET w = 1 WHERE p = 1 AND q = 1; UPDATE grid SET w = 2 WHERE p = 1 AND q = 1; \
         UPDATE bag SET li += [1] WHERE id = 1; UPDATE bag SET li += [2] WHERE id = 1; APPLY BATCH");
    assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = 1"), [["2"]]);
    assert_eq!(world.rows_of("SELECT li FROM bag WHERE id = 1"), [[ints(&[1, 2])]]);
}

#[test]
fn aggregates_count_all_rows_whatever_the_limit() {
    let mut world = world();
    for q in 1..=4 {
        world.ok(&format!("INSERT INTO grid (p, q, w) VALUES (1, {q}, {})", q * 10));
    }
    world.ok("INSERT INTO grid (p, q, z) VALUES (1, 9, 1)");
    let text = "SELECT count(*), count(w), min(w), max(w), sum(w) FROM grid WHERE p = 1 LIMIT 1";
    assert_eq!(world.rows_of(text), [["5", "4", "10", "40", "100"]]);
    assert_eq!(world.rows_of("SELECT count(*), max(w) FROM grid WHERE p = 7"), [["0", "null"]]);
}

#[test]
fn alter_and_truncate_take_effect() {
    let mut world = world();
    world.ok("INSERT INTO grid (p, q, w, z) VALUES (1, 1, 10, 5)");
    world.ok("ALTER TABLE grid DROP z");
    for retyped in ["z float", "(a int, z text)", "IF NOT EXISTS z decimal"] {
        let refusal = world.prepare(&format!("ALTER TABLE grid ADD {retyped}")).unwrap_err().message;
        assert!(refusal.contains("previous type int; choose another name"), "{refusal}");
    }
    world.ok("ALTER TABLE grid ADD (z int, a frozen<list<int>>)");
    world.ok("ALTER TABLE grid DROP a");
    world.ok("ALTER TABLE grid ADD a list<int>");
    assert_eq!(world.rows_of("SELECT * FROM grid WHERE p = 1"), [["1", "1", "null", "10", "null"]]);
    world.ok("ALTER TABLE grid RENAME q TO r");
    assert_eq!(world.rows_of("SELECT r FROM grid WHERE p = 1"), [["1"]]);
    let stale = world.prepare("INSERT INTO grid (p, r) VALUES (1, 2)").unwrap();
    world.ok("TRUNCATE grid");
    assert!(world.rows_of("SELECT * FROM grid WHERE p = 1").is_empty());
    assert_eq!(world.execute(&stale, &[]).unwrap_err().class, Class::Invalid);
    for text in [
        "ALTER TABLE grid DROP p",
        "ALTER TABLE grid ADD w int",
        "ALTER TABLE grid RENAME w TO v",
        "ALTER TABLE nope ADD w int",
    ] {
        assert_eq!(world.error(text).class, Class::Invalid, "{text}");
    }
}

#[test]
fn a_type_in_use_cannot_be_dropped_and_its_fields_are_assignable() {
    let mut world = world();
    world.ok("CREATE TYPE person (height int, age int)");
    world.ok("CREATE TABLE people (id int PRIMARY KEY, who person) WITH transactional_mode = 'full'");
    assert_eq!(world.error("DROP TYPE person").class, Class::Invalid);
    world.ok("UPDATE people SET who.age = 5 WHERE id = 1");
    world.ok("UPDATE people SET who.height = 6 WHERE id = 1");
    assert_eq!(world.rows_of("SELECT who.age, who.height FROM people WHERE id = 1"), [["5", "6"]]);
    world.ok("DELETE who.age FROM people WHERE id = 1");
    assert_eq!(world.rows_of("SELECT who.age, who.height FROM people WHERE id = 1"), [["null", "6"]]);
    assert_eq!(world.error("UPDATE people SET who.nose = 5 WHERE id = 1").class, Class::Invalid);
    world.ok("DROP TABLE people");
    world.ok("DROP TYPE person");
}

#[test]
fn json_gives_columns_and_nulls_the_others() {
    let mut world = world();
    world.ok("INSERT INTO bag (id, n, st) VALUES (1, 4, {1})");
    world.ok("INSERT INTO bag JSON '{\"id\": 1, \"li\": [1, 2]}' DEFAULT UNSET");
    assert_eq!(world.rows_of("SELECT li, n FROM bag WHERE id = 1"), [[ints(&[1, 2]), "4".into()]]);
    world.ok("INSERT INTO bag JSON '{\"id\": 1, \"mp\": {\"a\": 5}}'");
    assert_eq!(world.rows_of("SELECT mp['a'], n, li FROM bag WHERE id = 1"), [["5", "null", "null"]]);
    for text in ["INSERT INTO bag JSON '[1]'", "INSERT INTO bag JSON '{\"id\": }'"] {
        assert_eq!(world.error(text).class, Class::Invalid, "{text}");
    }
    assert_eq!(world.error("INSERT INTO bag JSON '{\"nope\": 1}'").class, Class::Missing);
}

#[test]
fn a_failed_element_rejects_the_whole_transaction() {
    let mut world = world();
    let text = txn("UPDATE grid SET w = 1 WHERE p = 1 AND q = 1; UPDATE bag SET li[3] = 1 WHERE id = 1;");
    let result = world.run(&text, &[]).unwrap();
    assert!(matches!(result.outcome, Outcome::Rejected(error) if error.class == Class::Invalid));
    assert!(world.rows_of("SELECT * FROM grid WHERE p = 1").is_empty());
}

#[test]
fn the_token_of_a_whole_partition_key_is_selected() {
    let mut world = world();
    world.ok("CREATE TABLE two (a int, b int, c int, PRIMARY KEY ((a, b), c)) WITH transactional_mode = 'full'");
    world.ok("INSERT INTO two (a, b, c) VALUES (1, 2, 3)");
    world.ok("INSERT INTO grid (p, q) VALUES (0, 1)");
    world.ok("INSERT INTO grid (p, q) VALUES (1, 1)");
    assert_eq!(world.rows_of("SELECT token(a, b), c FROM two WHERE a = 1 AND b = 2"), [["4881097376275569167", "3"]]);
    let tokens = world.rows_of("SELECT token(p) AS t, p FROM grid WHERE p IN (0, 1)");
    assert_eq!(tokens, [["-3485513579396041028", "0"], ["-4069959284402364209", "1"]]);
    let prepared = world.prepare("SELECT token(a, b) FROM two WHERE a = 1 AND b = 2").unwrap();
    assert_eq!(prepared.result_columns().unwrap()[0].name, "system.token(a, b)");
    for wrong in ["token(a)", "token(a, b, c)", "token(nope)"] {
        assert_eq!(world.error(&format!("SELECT {wrong} FROM two WHERE a = 1 AND b = 2")).class, Class::Invalid);
    }
}

fn list_of(items: &[i32]) -> Vec<u8> {
    let mut out = (items.len() as u32).to_be_bytes().to_vec();
    for item in items {
        out.extend_from_slice(&4u32.to_be_bytes());
        out.extend_from_slice(&item.to_be_bytes());
    }
    out
}

#[test]
fn in_takes_a_list_as_one_value_on_every_column_of_the_key() {
    let mut world = world();
    for (p, q) in [(1, 1), (-1, 1), (0, 1), (1, 2), (1, 3)] {
        world.ok(&format!("INSERT INTO grid (p, q, w) VALUES ({p}, {q}, {q})"));
    }
    let by_key = world.prepare("SELECT p, q FROM grid WHERE p IN ? AND q IN ?").unwrap();
    let names: Vec<&str> = by_key.variables().iter().map(|variable| &*variable.name).collect();
    assert_eq!(names, ["in(p)", "in(q)"]);
    assert_eq!(by_key.variables()[0].ty, Type::List(Box::new(Type::Int)));
    assert!(by_key.partition_key_markers().is_empty());
    let mut rows_of = |lists: [&[i32]; 2]| {
        let [p, q] = lists.map(list_of);
        let result = world.execute(&by_key, &[Value::Bytes(&p), Value::Bytes(&q)]).unwrap();
        let Outcome::Rows(rows) = result.outcome else { panic!("no rows") };
        let int = |value: &Option<Vec<u8>>| i32::from_be_bytes(value.as_deref().unwrap().try_into().unwrap());
        rows.iter().map(|row| (int(&row[0]), int(&row[1]))).collect::<Vec<_>>()
    };
    assert_eq!(rows_of([&[1, -1, 1, 0, 9], &[2, 1, 2]]), [(-1, 1), (0, 1), (1, 1), (1, 2)]);
    assert_eq!(rows_of([&[1], &[]]), []);
    assert_eq!(rows_of([&[], &[1]]), []);
    let (good, with_null) = (list_of(&[1]), [0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff]);
    for bad in [Value::Null, Value::NotSet, Value::Bytes(&with_null), Value::Bytes(&[0, 0, 0, 9])] {
        assert_eq!(world.execute(&by_key, &[bad, Value::Bytes(&good)]).unwrap_err().class, Class::Invalid);
        assert_eq!(world.execute(&by_key, &[Value::Bytes(&good), bad]).unwrap_err().class, Class::Invalid);
    }
    let many = list_of(&(0..200).collect::<Vec<_>>());
    let error = world.execute(&by_key, &[Value::Bytes(&many), Value::Bytes(&many)]);
    assert!(error.is_ok(), "each part has its own bound, and the server counts the keys");
    let huge = list_of(&(0..10_001).collect::<Vec<_>>());
    assert_eq!(world.execute(&by_key, &[Value::Bytes(&huge), Value::Bytes(&good)]).unwrap_err().class, Class::Invalid);
}

#[test]
fn in_with_a_list_selects_rows_to_write_too() {
    let mut world = world();
    let update = world.prepare("UPDATE grid SET w = 7 WHERE p IN (?, ?) AND q IN ?").unwrap();
    let (one, two, rows) = (1i32.to_be_bytes(), 2i32.to_be_bytes(), list_of(&[4, 5]));
    world.execute(&update, &[Value::Bytes(&one), Value::Bytes(&two), Value::Bytes(&rows)]).unwrap();
    let all = world.rows_of("SELECT p, q, w FROM grid WHERE p IN (1, 2)");
    assert_eq!(all, [["1", "4", "7"], ["1", "5", "7"], ["2", "4", "7"], ["2", "5", "7"]]);
}

#[test]
fn writes_that_select_no_row_bind_as_a_read_or_no_transaction() {
    let mut world = world();
    world.ok("INSERT INTO grid (p, q, w) VALUES (1, 1, 10)");
    let before = world.rows.clone();
    let read = txn("SELECT w FROM grid WHERE p = 1; UPDATE grid SET w = 1 WHERE p = 1 AND q IN ();");
    assert_eq!(world.rows_of(&read), [["10"]]);
    let bound = world.prepare(&read).unwrap().bind(&[], &world.schema()).unwrap();
    assert!(bound.ephemeral_candidate && bound.keys.len() == 1, "it only reads");
    let condition = "LET a = (SELECT w FROM grid WHERE p = 1 AND q = 1); SELECT a.w; IF a.w = 11 THEN \
                     UPDATE grid SET w = 1 WHERE p IN () AND q = 1; END IF";
    assert_eq!(world.rows_of(&txn(condition)), [["10"]]);
    for nothing in [
        txn("UPDATE grid SET w = 1 WHERE p IN () AND q = 1;"),
        txn("DELETE FROM grid WHERE p = 1 AND q > 5 AND q < 5; UPDATE grid SET w += 1 WHERE p = 1 AND q IN ();"),
        "UPDATE grid SET w = 1 WHERE p = 1 AND q IN ()".to_owned(),
        "DELETE FROM grid WHERE p IN ()".to_owned(),
        "BEGIN BATCH DELETE FROM grid WHERE p IN (); APPLY BATCH".to_owned(),
    ] {
        let bound = world.prepare(&nothing).unwrap().bind(&[], &world.schema()).unwrap();
        assert!(bound.immediate_result.is_some() && bound.keys.is_empty(), "{nothing}");
        assert_eq!(world.ok(&nothing).outcome, Outcome::Void, "{nothing}");
    }
    assert!(world.rows_of("SELECT * FROM grid WHERE p IN ()").is_empty());
    assert_eq!(world.rows_of("SELECT count(*), max(w) FROM grid WHERE p IN ()"), [["0", "null"]]);
    assert_eq!(world.rows, before);
    world.ok(&txn("UPDATE grid SET w = 1 WHERE p IN () AND q = 1; UPDATE grid SET z = 2 WHERE p = 1 AND q = 1;"));
    assert_eq!(world.rows_of("SELECT w, z FROM grid WHERE p = 1"), [["10", "2"]]);
}

#[test]
fn conditions_test_elements_and_fields() {
    let mut world = world();
    world.ok("CREATE TYPE pt (x int, y int)");
    world.ok("CREATE TABLE spot (id int PRIMARY KEY, at pt, n int) WITH transactional_mode = 'full'");
    world.ok("INSERT INTO bag (id, li, st, mp, fl, n) VALUES (1, [4, 5], {7, 8}, {'a': 1, 'b': 2}, [9], 10)");
    world.ok("INSERT INTO spot (id, at) VALUES (1, {x: 3})");
    for (table, condition, holds) in [
        ("bag", "n IN (1, 10)", true),
        ("bag", "n IN (1, 2)", false),
        ("bag", "n IN ()", false),
        ("bag", "n IN (null, 1)", false),
        ("bag", "li[1] = 5 AND li[0] < 5", true),
        ("bag", "li[2] = null", true),
        ("bag", "li[1] = null", false),
        ("bag", "li[1] IN (5, 6)", true),
        ("bag", "li CONTAINS 4", true),
        ("bag", "li CONTAINS 6", false),
        ("bag", "fl CONTAINS 9", true),
        ("bag", "st CONTAINS 8", true),
        ("bag", "mp CONTAINS 2", true),
        ("bag", "mp CONTAINS 3", false),
        ("bag", "mp CONTAINS KEY 'b'", true),
        ("bag", "mp CONTAINS KEY 'c'", false),
        ("bag", "mp['a'] >= 1 AND mp['c'] != 1", true),
        ("bag", "mp['c'] IN (1, null)", true),
        ("spot", "at.x = 3 AND at.y = null", true),
        ("spot", "at.x IN (1, 2)", false),
    ] {
        let text = format!("UPDATE {table} SET n = 10 WHERE id = 1 IF {condition}");
        assert_eq!(world.rows_of(&text)[0][0], holds.to_string(), "{condition}");
    }
    for wrong in [
        "st[7] = 7",
        "n CONTAINS 1",
        "li CONTAINS KEY 1",
        "li CONTAINS null",
        "mp CONTAINS KEY 1",
        "n[0] = 1",
        "li[null] = 1",
        "id IN (1)",
        "n IN ('x')",
    ] {
        let text = format!("UPDATE bag SET n = 10 WHERE id = 1 IF {wrong}");
        assert_eq!(world.error(&text).class, Class::Invalid, "{wrong}");
    }
    let in_list = world.prepare("UPDATE bag SET n = 1 WHERE id = 1 IF n IN ?").unwrap();
    for (list, holds) in [(list_of(&[1, 10]), true), (list_of(&[]), false)] {
        let result = world.execute(&in_list, &[Value::Bytes(&list)]).unwrap();
        let Outcome::Rows(rows) = result.outcome else { panic!("no rows") };
        assert_eq!(rows[0][0], Some(vec![u8::from(holds)]));
    }
    for bad in [Value::Null, Value::NotSet] {
        assert_eq!(world.execute(&in_list, &[bad]).unwrap_err().class, Class::Invalid);
    }
}

#[test]
fn values_with_a_ttl_are_gone_after_it() {
    let mut world = world();
    world.ok("INSERT INTO grid (p, q, w) VALUES (1, 1, 10) USING TTL 60");
    world.ok("INSERT INTO grid (p, q, w) VALUES (1, 2, 20)");
    world.ok("UPDATE grid USING TTL 30 SET z = 5 WHERE p = 1 AND q = 2");
    world.ok("UPDATE grid USING TTL 0 SET w = 7 WHERE p = 1 AND q = 3");
    let left = "SELECT q, w, z, ttl(w), ttl(z) FROM grid WHERE p = 1";
    let all = [["1", "10", "null", "60", "null"], ["2", "20", "5", "null", "30"], ["3", "7", "null", "null", "null"]];
    assert_eq!(world.rows_of(left), all);
    world.wait(29);
    assert_eq!(world.rows_of("SELECT ttl(w) FROM grid WHERE p = 1 AND q = 1"), [["31"]]);
    assert_eq!(world.rows_of("SELECT ttl(z) FROM grid WHERE p = 1 AND q = 2"), [["1"]]);
    world.wait(1);
    assert_eq!(
        world.rows_of("SELECT q, z, writetime(z), ttl(z) FROM grid WHERE p = 1 AND q = 2").concat()[1..],
        ["null"; 3]
    );
    let is_null = "LET a = (SELECT z FROM grid WHERE p = 1 AND q = 2); IF a.z IS NULL THEN \
                   UPDATE grid SET w = 21 WHERE p = 1 AND q = 2; END IF";
    world.ok(&txn(is_null));
    assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = 1 AND q = 2"), [["21"]]);
    assert_eq!(world.rows_of("UPDATE grid SET w = 0 WHERE p = 1 AND q = 1 IF w = 10"), [["true"]]);
    world.wait(40);
    assert_eq!(
        world.rows_of("SELECT q FROM grid WHERE p = 1").concat(),
        ["1", "2", "3"],
        "a value without TTL holds row 1"
    );
    world.ok("DELETE w FROM grid WHERE p = 1 AND q = 1");
    assert_eq!(world.rows_of("SELECT q FROM grid WHERE p = 1").concat(), ["2", "3"], "its liveness has expired");
    assert_eq!(world.rows_of("INSERT INTO grid (p, q) VALUES (1, 1) IF NOT EXISTS USING TTL 5"), [["true"]]);
    assert_eq!(world.rows_of("INSERT INTO grid (p, q) VALUES (1, 1) IF NOT EXISTS").concat()[0], "false");
    world.wait(5);
    assert_eq!(world.rows_of("INSERT INTO grid (p, q) VALUES (1, 1) IF NOT EXISTS"), [["true"]]);
}

#[test]
fn a_bound_ttl_is_range_checked() {
    let mut world = world();
    let insert = world.prepare("INSERT INTO grid (p, q, w) VALUES (1, 1, 1) USING TTL ?").unwrap();
    assert_eq!((&*insert.variables()[0].name, &insert.variables()[0].ty), ("[ttl]", &Type::Int));
    let mut run = |ttl: i32| world.execute(&insert, &[Value::Bytes(&ttl.to_be_bytes())]).map_err(|error| error.class);
    assert!(run(630_720_000).is_ok() && run(0).is_ok());
    assert_eq!(run(-1), Err(Class::Invalid));
    assert_eq!(run(630_720_001), Err(Class::Invalid));
    assert_eq!(world.error("DELETE FROM bag USING TTL 5 WHERE id = 1").class, Class::Syntax);
    world.ok("UPDATE bag USING TTL 5 SET li = [1, 2], n = 3 WHERE id = 1");
    assert_eq!(world.rows_of("SELECT n, ttl(li[0]) FROM bag WHERE id = 1"), [["3", "5"]]);
    world.wait(5);
    assert!(world.rows_of("SELECT n FROM bag WHERE id = 1").is_empty());
}

#[test]
fn functions_give_values_when_a_statement_is_bound() {
    let mut world = world();
    world.ok("CREATE TABLE log (id uuid, at timeuuid, ts timestamp, d date, n bigint, PRIMARY KEY (id, at)) \
              WITH transactional_mode = 'full'");
    for _ in 0..3 {
        world.ok("INSERT INTO log (id, at, ts, d, n) VALUES \
                  (5b6962dd-3f90-4c93-8f61-eabfa4a803e2, now(), toTimestamp(now()), currentDate(), toUnixTimestamp(now()))");
    }
    let rows = world.rows_of("SELECT at, ts, d, n FROM log WHERE id = 5b6962dd-3f90-4c93-8f61-eabfa4a803e2");
    assert_eq!(rows.len(), 3, "now() gives each row a key of its own");
    for row in &rows {
        assert_eq!(row[1], format!("{:016x}", row[3].parse::<i64>().unwrap()));
        assert_eq!(row[2], format!("{:08x}", 19_675 + (1u32 << 31)));
    }
    let insert = world.prepare("INSERT INTO log (id, at) VALUES (uuid(), maxTimeuuid(?))").unwrap();
    assert_eq!(insert.variables()[0].ty, Type::Timestamp);
    assert!(insert.needs_moment() && insert.partition_key_markers().is_empty());
    let moment = cql_txn::Moment { micros: 5, random: [7; 16] };
    let value = 5i64.to_be_bytes();
    let bind = |moment| insert.bind_at(&[Value::Bytes(&value)], moment, &world.schema(), world.version);
    assert_eq!(bind(Some(&moment)).unwrap(), bind(Some(&moment)).unwrap());
    assert_eq!(bind(None).unwrap_err().class, Class::Server);
    for wrong in ["nosuch()", "now(1)", "uuid()", "toTimestamp(uuid())", "toTimestamp(5.5)", "minTimeuuid(now())"] {
        let text = format!("UPDATE log SET n = {wrong} WHERE id = uuid() AND at = now()");
        assert_eq!(world.error(&text).class, Class::Invalid, "{wrong}");
    }
}

#[test]
fn a_cast_sets_the_type_of_a_value() {
    let mut world = world();
    world.ok("INSERT INTO grid (p, q, w) VALUES ((int) 1, 1, (int) 5)");
    assert_eq!(world.rows_of("SELECT w FROM grid WHERE p = (int) 1 AND q IN ((int) 1)"), [["5"]]);
    let prepared = world.prepare("UPDATE bag SET li = (list<int>) ?, n = (int) :n WHERE id = 1").unwrap();
    assert_eq!(prepared.variables()[0].ty, Type::List(Box::new(Type::Int)));
    for wrong in ["(bigint) 5", "(text) 'x'", "(int) 'x'", "(nosuch) 5"] {
        let error = world.error(&format!("UPDATE grid SET w = {wrong} WHERE p = 1 AND q = 1"));
        // An unknown type may have been created through another node.
        assert_eq!(error.class, if wrong.contains("nosuch") { Class::Missing } else { Class::Invalid }, "{wrong}");
    }
}

#[test]
fn averages_sums_and_limits_of_partitions() {
    let mut world = world();
    for (p, q) in [(1, 1), (1, 2), (1, 4), (2, 10), (2, 20)] {
        world.ok(&format!("INSERT INTO grid (p, q, w) VALUES ({p}, {q}, {q})"));
    }
    let all = "FROM grid WHERE p IN (1, 2)";
    assert_eq!(world.rows_of(&format!("SELECT avg(w), sum(w), avg(z), sum(z) {all}")), [["7", "37", "0", "0"]]);
    for none in ["p = 9", "p IN (8, 9)", "p IN ()"] {
        assert_eq!(
            world.rows_of(&format!("SELECT avg(w), sum(w), max(w) FROM grid WHERE {none}")),
            [["0", "0", "null"]]
        );
    }
    let names = world.prepare(&format!("SELECT avg(w) {all}")).unwrap();
    assert_eq!(names.result_columns().unwrap()[0].name, "system.avg(w)");
    let q = |text: &str, world: &mut World| world.rows_of(&format!("SELECT q {all} {text}")).concat();
    assert_eq!(q("PER PARTITION LIMIT 1", &mut world), ["1", "10"]);
    assert_eq!(q("PER PARTITION LIMIT 2 LIMIT 3", &mut world), ["1", "2", "10"]);
    assert_eq!(q("PER PARTITION LIMIT 5 LIMIT 4", &mut world), ["1", "2", "4", "10"]);
    assert_eq!(world.rows_of(&format!("SELECT count(*) {all} PER PARTITION LIMIT 2")), [["4"]]);
    assert_eq!(
        world.rows_of("SELECT q FROM grid WHERE p = 1 ORDER BY q DESC PER PARTITION LIMIT 2").concat(),
        ["4", "2"]
    );
    let both = txn("SELECT q FROM grid WHERE p IN (1, 2) PER PARTITION LIMIT 1;");
    assert_eq!(world.rows_of(&both).concat(), ["1", "10"]);
    assert_eq!(world.error(&format!("SELECT q {all} PER PARTITION LIMIT 0")).class, Class::Invalid);
    assert_eq!(world.error("SELECT avg(org) FROM club WHERE org = 'x'").class, Class::Invalid);
}

#[test]
fn decimals_too_far_apart_are_refused_instead_of_left_out_of_the_sum() {
    let mut world = world();
    world.ok("CREATE TABLE far (p int, q int, d decimal, PRIMARY KEY (p, q)) WITH transactional_mode = 'full'");
    for (q, d) in [(1, "1.5"), (2, "2.5"), (3, "1e2000000000")] {
        world.ok(&format!("INSERT INTO far (p, q, d) VALUES (1, {q}, {d})"));
    }
    assert_eq!(
        world.rows_of("SELECT sum(d), avg(d) FROM far WHERE p = 1 AND q < 3"),
        [["0000000128", "0000000114"]],
        "4.0 and 2.0, as they are sent"
    );
    for function in ["sum", "avg"] {
        let error = world.error(&format!("SELECT {function}(d) FROM far WHERE p = 1"));
        assert!(error.class == Class::Invalid && error.to_string().contains("digits apart"), "{function}: {error}");
    }
}

#[test]
fn a_row_of_json_is_bound_as_one_text() {
    let mut world = world();
    world.ok("INSERT INTO bag (id, n, st) VALUES (1, 1, {1})");
    let insert = world.prepare("INSERT INTO bag JSON ?").unwrap();
    assert_eq!((&*insert.variables()[0].name, &insert.variables()[0].ty), ("[json]", &Type::Text));
    assert!(!insert.needs_moment() && insert.partition_key_markers().is_empty());
    let keeping = world.prepare("INSERT INTO bag JSON :row DEFAULT UNSET IF NOT EXISTS").unwrap();
    assert_eq!(keeping.variables()[0].name, "row");
    let mut run = |prepared, text: &str| {
        let result = world.execute(prepared, &[Value::Bytes(text.as_bytes())]).map_err(|error| error.class);
        result.map(|_| world.rows_of("SELECT n, li, mp['a'], st FROM bag WHERE id = 1").concat())
    };
    let all = run(&insert, r#"{"ID": 1, "li": [4, 5], "mp": {"a": 7}}"#).unwrap();
    assert_eq!(all, ["null", &ints(&[4, 5]), "7", "null"]);
    assert_eq!(run(&keeping, r#"{"id": 1, "n": 9}"#).unwrap(), all, "it exists");
    for wrong in [r#"{"n": 1}"#, r#"{"id": 1, "nope": 2}"#, r#"{"id": "x"}"#, "[1]", "{", r#"{"id": 1, "ID": 2}"#] {
        assert_eq!(run(&insert, wrong), Err(Class::Invalid), "{wrong}");
    }
    for bad in [Value::Null, Value::NotSet] {
        assert_eq!(world.execute(&insert, &[bad]).unwrap_err().class, Class::Invalid);
    }
    let unset = world.prepare("INSERT INTO bag JSON ? DEFAULT UNSET").unwrap();
    world.execute(&unset, &[Value::Bytes(br#"{"id": 1, "n": 3}"#)]).unwrap();
    assert_eq!(world.rows_of("SELECT n, li FROM bag WHERE id = 1"), [["3".to_owned(), ints(&[4, 5])]]);
}
