//! The views and unique indexes of cluster version 5: several columns, filters, dropped columns and decimal keys.

use crate::world::World;
use cql_txn::program::{Guesser, Pairs, duplicates_in, read_duplicates};
use cql_txn::{Action, Ddl, Outcome, Schema, ViewChange};
use protocol::ClusterVersion;
use protocol::message::EntryPosition;
use std::collections::BTreeSet;

const TABLE: &str = "CREATE TABLE t (p int, c int, a int, b int, e text, s set<int>, x int, PRIMARY KEY (p, c))";

/// `filter` is empty or starts with AND.
fn view(name: &str, key: &str, filter: &str) -> String {
    let not_null = key.replace(',', " IS NOT NULL AND");
    format!(
        "CREATE MATERIALIZED VIEW {name} AS SELECT e FROM t WHERE {not_null} IS NOT NULL {filter} PRIMARY KEY ({key})"
    )
}

#[track_caller]
fn refuses(world: &mut World, text: &str, why: &str) {
    let error = world.error(text);
    assert!(error.message.contains(why), "{text}: {error}");
}

/// Compares each view and index with its base as `accordd check` does.
fn check(world: &mut World) {
    let schema = world.schema();
    for (keyspace, table, view) in schema.views() {
        let ids = [table.id, keyspace.tables[view.base].id];
        let mut rows = Vec::new();
        for (key, partition) in world.rows.iter().filter(|(key, _)| ids.contains(&key.table)) {
            let names = partition.0.keys().filter(|name| ***name != *protocol::HEADER);
            rows.extend(names.map(|name| EntryPosition { key: key.clone(), name: name.clone(), offset: 0 }));
        }
        let mut pairs = Pairs::new(&schema, keyspace, table, rows).unwrap();
        let mismatches = loop {
            let read = pairs.txn();
            if let Some(mismatches) = pairs.on_result(&world.run_body(&read.keys, &read.body)).unwrap() {
                break mismatches;
            }
        };
        assert_eq!(mismatches, [], "{}", view.name);
    }
}

#[test]
fn an_address_is_unique_among_the_undeleted_rows_of_a_tenant_whatever_its_case() {
    let mut world = World::with(
        TABLE,
        &[
            "INSERT INTO t (p, c, e) VALUES (1, 1, 'Änn')",
            "CREATE UNIQUE INDEX ON t (p, lower(e)) WHERE x IS NULL AND e != ''",
            "INSERT INTO t (p, c, e) VALUES (2, 1, 'Änn')",
            "UPDATE t SET e = '' WHERE p = 1 AND c IN (8, 9)",
        ],
    );
    let rival = "INSERT INTO t (p, c, e) VALUES (1, 2, 'äNN')";
    refuses(&mut world, rival, "duplicate value in unique index bank.t_p_e_idx");
    world.ok("UPDATE t SET x = 1 WHERE p = 1 AND c = 1");
    world.ok(rival);
    refuses(&mut world, "DELETE x FROM t WHERE p = 1 AND c = 1", "duplicate value");
    let lookup = "SELECT c, e FROM t WHERE e = 'ÄNN' AND e != '' AND x IS NULL AND p = 1";
    assert_eq!(world.rows_of(lookup), [["2", "äNN"]]);
    assert_eq!(
        world.rows_of(&format!("BEGIN TRANSACTION LET r = ({lookup}); SELECT r.c; COMMIT TRANSACTION")),
        [["2"]]
    );
    refuses(&mut world, "SELECT c FROM t WHERE p = 1 AND e = 'Änn'", "AND x IS NULL AND e != ''");
    assert_eq!(world.rows_of("SELECT c FROM t WHERE p = 1 AND e = 'Änn' ALLOW FILTERING"), [["1"]]);
}

#[test]
fn an_index_that_ignores_case_does_not_change_a_read_by_the_primary_key() {
    let mut world = World::with(
        TABLE,
        &[
            "CREATE TABLE u (name text PRIMARY KEY)",
            "CREATE UNIQUE INDEX ON u (name) WITH OPTIONS = {'case_sensitive': 'false', 'ascii': 'true'}",
            "INSERT INTO u (name) VALUES ('René')",
        ],
    );
    refuses(&mut world, "INSERT INTO u (name) VALUES ('rene')", "duplicate value");
    assert!(world.rows_of("SELECT * FROM u WHERE name = 'rene'").is_empty());
}

#[test]
fn a_failed_build_lists_the_combinations() {
    let mut world = World::with(
        TABLE,
        &["UPDATE t SET a = 7, e = 'Z' WHERE p = 1 AND c IN (1, 2)", "CREATE UNIQUE INDEX i ON t (a, lower(e))"],
    );
    let schema = world.schema();
    let keyspace = &schema.keyspaces["bank"];
    let read = read_duplicates(&schema, keyspace, keyspace.unique_index("i").unwrap()).unwrap();
    assert!(duplicates_in(&world.run_body(&read.keys, &read.body)).unwrap().ends_with(r#": (7, "z")"#));
}

#[test]
fn a_duplicate_names_only_the_values_that_its_client_has_sent() {
    let mut world = World::with(
        TABLE,
        &["CREATE UNIQUE INDEX i ON t (c, a, lower(e))", "INSERT INTO t (p, c, a, e) VALUES (1, 3, 7, 'ann')"],
    );
    world.ok("INSERT INTO t (p, c, a) VALUES (2, 3, 7)");
    let batch = "BEGIN BATCH INSERT INTO t (p, c, a, e) VALUES (4, 4, 4, 'bob'); \
                 INSERT INTO t (p, c, a, e) VALUES (5, 3, 7, 'Ann'); APPLY BATCH";
    let copy = "BEGIN TRANSACTION LET r = (SELECT * FROM t WHERE p = 1 LIMIT 1); \
                UPDATE t SET e = r.e WHERE p = 2 AND c = r.c; COMMIT TRANSACTION";
    for (text, values) in [
        (batch, r#" (c = 3, a = 7, e = "Ann")"#),
        ("UPDATE t SET e = 'ANN' WHERE p = 2 AND c = 3", r#" (c = 3, e = "ANN")"#),
        (copy, ""),
    ] {
        let message =
            format!("duplicate value in unique index bank.i: another row has it; nothing was written{values}");
        assert_eq!(world.error(text).message, message);
    }
}

#[test]
fn a_row_that_ends_with_a_dropped_column_frees_its_unique_value() {
    let mut world = World::with(TABLE, &[]);
    world.build("CREATE UNIQUE INDEX ON t (c)");
    world.ok("UPDATE t SET x = 1 WHERE p = 1 AND c = 1");
    world.ok("UPDATE t SET x = 1, a = 1 WHERE p = 1 AND c = 2");
    let revival = "UPDATE t SET a = 1 WHERE p = 1 AND c = 1";
    let stale = world.prepare(revival).unwrap().bind(&[], &world.schema()).unwrap();
    world.ok("ALTER TABLE t DROP x");
    check(&mut world);
    assert!(world.rows_of("SELECT p FROM t WHERE c = 1").is_empty());
    world.ok("INSERT INTO t (p, c) VALUES (2, 1)");
    refuses(&mut world, "INSERT INTO t (p, c) VALUES (2, 2)", "duplicate value");
    refuses(&mut world, revival, "duplicate value");
    let outcome = world.run_bound(&stale).unwrap().outcome;
    assert!(matches!(outcome, Outcome::Rejected(_)), "a writer that does not know of the DROP makes no duplicate");
    assert_eq!(world.rows_of("SELECT p FROM t WHERE c = 1"), [["2"]]);
}

#[test]
fn only_a_column_that_no_view_uses_can_be_dropped() {
    let mut world = World::with(
        TABLE,
        &[&view("v", "a, p, c", "AND s CONTAINS 1"), "CREATE UNIQUE INDEX ON t (c) WHERE b > 0 AND p > 0"],
    );
    for column in ["a", "b", "e", "s"] {
        refuses(&mut world, &format!("ALTER TABLE t DROP {column}"), "cannot be dropped; drop");
    }
    world.run_old_ddl(&view("old", "c, p", ""), 4);
    world.build("DELETE FROM t WHERE p = 1");
    refuses(&mut world, "ALTER TABLE t DROP x", "bank.old was created before cluster version 5");
    world.build("DROP MATERIALIZED VIEW old");
    world.ok("ALTER TABLE t DROP x");
    world.ok("ALTER TABLE t RENAME p TO q");
    refuses(&mut world, "UPDATE t SET b = 1 WHERE q IN (1, 2) AND c = 1", "duplicate value");
}

#[test]
fn is_not_null_outside_the_key_is_refused_for_a_new_view_and_ignored_by_a_stored_one() {
    let mut world =
        World::with(TABLE, &["INSERT INTO t (p, c) VALUES (1, 1)", "INSERT INTO t (p, c, x) VALUES (2, 1, 0)"]);
    for (name, filter, is_ignored, rows) in [("v", "AND x IS NOT NULL", true, 2), ("w", "AND x != NULL", false, 1)] {
        let create = view(name, "c, p", filter);
        let Action::Ddl(ddl) = world.prepare(&create).unwrap().action().clone() else { panic!("no DDL") };
        let refusal = ddl.misleading_clause(&Schema::new(1));
        assert_eq!(refusal.is_some_and(|why| why.contains("write x != NULL")), is_ignored);
        let Ddl::View { change: ViewChange::Create { view: table, .. }, .. } = &ddl else { panic!("no view") };
        assert_eq!(table.effective_filter().contains(" x "), !is_ignored, "what DESCRIBE shows");
        world.build(&create);
        assert_eq!(world.rows_of(&format!("SELECT p FROM {name} WHERE c = 1")).len(), rows);
    }
}

#[test]
fn a_clustering_order_may_name_only_the_first_columns() {
    let create = view("v", "a, p, c", "") + " WITH CLUSTERING ORDER BY (p DESC)";
    let mut world = World::with(TABLE, &[&create, "UPDATE t SET a = 0 WHERE p IN (1, 2) AND c IN (1, 2)"]);
    assert_eq!(world.rows_of("SELECT p, c FROM v WHERE a = 0"), [["2", "1"], ["2", "2"], ["1", "1"], ["1", "2"]]);
}

#[test]
fn no_expiry_may_add_a_row() {
    let mut world = World::with(TABLE, &["CREATE UNIQUE INDEX ON t (a) WHERE x IS NULL"]);
    world.ok("INSERT INTO t (p, c, a, x) VALUES (1, 1, 1, 1) USING TTL 5");
    for write in ["USING TTL 4 SET x = 2", "SET a = 1"] {
        refuses(&mut world, &format!("UPDATE t {write} WHERE p = 1 AND c = 1"), "cannot expire before");
    }
}

#[test]
fn partitions_whose_keys_differ_in_scale_have_their_own_rows_in_a_view() {
    for (ty, [one, other]) in [("decimal", ["1.0", "1.00"]), ("frozen<list<decimal>>", ["[1.0]", "[1.00]"])] {
        let mut world = World::with(
            TABLE,
            &[
                &format!("CREATE TABLE d (p {ty} PRIMARY KEY, g int)"),
                &format!("INSERT INTO d (p, g) VALUES ({one}, 0)"),
                "CREATE MATERIALIZED VIEW v AS SELECT * FROM d WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p)",
                "ALTER TABLE d ADD n int",
                &format!("INSERT INTO d (p, g, n) VALUES ({other}, 0, 2)"),
            ],
        );
        let rows = [one, other].map(|p| world.rows_of(&format!("SELECT g, p, n FROM d WHERE p = {p}"))).concat();
        let select = format!("SELECT * FROM v WHERE g = 0 AND p = {one}");
        assert_eq!(world.rows_of(&select), rows);
        assert!(world.rows_of(&select.replace("p =", "p >")).is_empty());
        check(&mut world);
        world.ok(&format!("DELETE FROM d WHERE p = {one}"));
        assert_eq!(
            world.rows_of(&format!("BEGIN TRANSACTION LET r = ({select}); SELECT r.n; COMMIT TRANSACTION")),
            [["2"]]
        );
    }
}

#[test]
fn a_definition_that_cannot_be_kept_is_refused() {
    let mut world = World::with(TABLE, &["ALTER TABLE t ADD st int static", "CREATE UNIQUE INDEX ON t (lower(e))"]);
    for (rest, why) in [
        ("(a, a)", "twice"),
        ("(a, s)", "cannot be part of a key"),
        ("(lower(a))", "has no text"),
        ("(upper(e))", "other than lower()"),
        ("(a, e) WITH OPTIONS = {'case_sensitive': 'false'}", "write lower(column)"),
        ("(e) WITH OPTIONS = {'case_sensitive': 'no'}", "takes only the options"),
        ("(e) WITH OPTIONS = {'case_sensitive': 'false'}", "covers the same column"),
        ("(a) WHERE st = 1", "static"),
        ("(a) WHERE a IS NULL", "no row can pass"),
        ("(a) WHERE c IS NULL", "never null"),
        ("(a) WHERE b = null", "compared with null"),
        ("(a) WHERE s NOT CONTAINS 1", "not frozen"),
        ("(a) WHERE e LIKE 'a%'", "filters only with"),
        ("(a) WHERE b = ?", "bind markers"),
    ] {
        refuses(&mut world, &format!("CREATE UNIQUE INDEX ON t {rest}"), why);
    }
}

/// `UPDATE=1` rewrites the file; review the diff.
#[test]
fn their_formats_are_pinned() {
    let mut world =
        World::with(TABLE, &["CREATE TABLE d (p decimal, c int, e text, n int, x int, y int, PRIMARY KEY (p, c))"]);
    world.version = ClusterVersion::FLOOR;
    let mut lines = String::new();
    for text in [
        "CREATE MATERIALIZED VIEW v AS SELECT e FROM d WHERE p > 0 AND c > 0 AND x IS NULL PRIMARY KEY (c, p)",
        "CREATE UNIQUE INDEX i ON d (n, lower(e)) WHERE n > 0",
        "ALTER TABLE d DROP y USING TIMESTAMP 5",
        "UPDATE d USING TIMESTAMP 5 SET e = 'A', n = 3 WHERE p = 1.0 AND c = 2",
        "SELECT c FROM d WHERE n = 3 AND e = 'a' AND n > 0",
    ] {
        let mut bound = world.prepare(text).unwrap().bind_at(&[], None, &world.schema(), world.version).unwrap();
        world.writes.clear();
        if let Some(program) = bound.program.take() {
            let mut guesser = Guesser::new(*program, 0, 100);
            let scout = guesser.next_txn().unwrap();
            guesser.on_result(&world.run_body(&scout.keys, &scout.body)).unwrap();
            bound = guesser.next_txn().unwrap();
        }
        lines += &format!("# {text}\nbody {} {}\n", bound.body.version, hex::encode(&*bound.body.bytes));
        world.build(text);
        for (key, write) in world.writes.iter().filter(|(key, _)| key.table != cql_txn::SCHEMA_TABLE) {
            lines += &format!("write {} {}\n", hex::encode(&*key.partition), hex::encode(&**write));
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/view_kinds.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(path).unwrap());
}

/// Takes the columns p, c, e, a, b and s of a row.
type Predicate = fn(&[String]) -> bool;

fn has_one(set: &str) -> bool {
    set.contains("0000000400000001")
}

/// Each view's key and filter, and the rows that it must have.
const VIEWS: [(&str, &str, Predicate); 6] = [
    ("c, p", "", |_| true),
    ("a, b, p, c", "AND b IS NOT NULL", |row| row[3] != "null" && row[4] != "null"),
    ("c, p", "AND a > 0 AND e != NULL", |row| ["1", "2"].contains(&&*row[3]) && row[2] != "null"),
    ("a, p, c", "AND s CONTAINS 1", |row| row[3] != "null" && has_one(&row[5])),
    ("c, p", "AND b IS NULL", |row| row[4] == "null"),
    ("c, p", "AND s != NULL AND a NOT IN (1, 2)", |row| row[5] != "null" && row[3] == "0"),
];

#[test]
fn every_kind_equals_its_base_through_writes_expiries_and_drops() {
    let mut state = 1u64;
    let mut draw = |bound: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    for (key, filter, is_in_view) in VIEWS {
        let mut world = World::with(
            TABLE,
            &[
                &view("v", key, filter),
                &format!(
                    "CREATE UNIQUE INDEX ON t ({}) WHERE p > 0 {filter} WITH OPTIONS = {{'allow_expiry': 'true'}}",
                    &key[..1]
                ),
            ],
        );
        let mut compared = 0;
        for step in 0..400 {
            let [p, c, n] = [draw(3), draw(2), draw(3)];
            let row = format!("WHERE p = {p} AND c = {c}");
            let ttl = format!("USING TTL {}", draw(4) * 4);
            let column = ["a", "b", "x"][draw(3) as usize];
            let text = match draw(16) {
                0 => format!("INSERT INTO t (p, c, {column}) VALUES ({p}, {c}, {n}) {ttl}"),
                1 | 2 => format!("DELETE FROM t {row}"),
                3 => format!("DELETE {column} FROM t {row}"),
                4 => format!("UPDATE t SET s = s - {{{n}}} {row}"),
                5 | 6 => format!("UPDATE t {ttl} SET s = s + {{{n}}} {row}"),
                7 => format!("UPDATE t {ttl} SET e = '{n}', s = {{1}} {row}"),
                8 => {
                    world.ok("ALTER TABLE t DROP x");
                    "ALTER TABLE t ADD x int".to_owned()
                }
                _ => format!("UPDATE t {ttl} SET {column} = {n} {row}"),
            };
            let context = format!("{key} {filter}, step {step}: {text}");
            let outcome = world.run(&text, &[]).unwrap().outcome;
            let select = "SELECT p, c, e, a, b, s FROM t WHERE p IN (0, 1, 2)";
            let indexed = if key.starts_with('c') { 1 } else { 3 };
            if let Outcome::Rejected(error) = outcome {
                let is_rival =
                    |row: &Vec<String>| row[0] != "0" && is_in_view(row) && (indexed == 3 || row[1] == c.to_string());
                let is_duplicate = error.message.starts_with("duplicate") && world.rows_of(select).iter().any(is_rival);
                assert!(is_duplicate || error.message.contains("IS NULL"), "{context}: {error}");
            }
            world.wait(draw(2));
            let mut rows = world.rows_of(select);
            rows.retain(|row| is_in_view(row));
            let mut found = world.rows_of(&format!("SELECT p, c, e FROM v WHERE {} IN (0, 1, 2)", &key[..1]));
            found.sort();
            assert_eq!(found, Vec::from_iter(rows.iter().map(|row| &row[..3])), "{context}");
            compared += found.len();
            rows.retain(|row| row[0] != "0");
            assert_eq!(BTreeSet::from_iter(rows.iter().map(|row| &row[indexed])).len(), rows.len(), "{context}");
            check(&mut world);
        }
        assert!(compared > 20, "{key} {filter}");
    }
}

#[test]
fn a_select_that_misses_an_index_without_case_is_told_how_to_use_it() {
    let mut world = World::with(TABLE, &["CREATE UNIQUE INDEX u ON t (a, lower(e)) WHERE x IS NULL"]);
    refuses(&mut world, "SELECT p FROM t WHERE a = 1 AND lower(e) = 'ann'", "write `column = value`");
    let advice = "serves only WHERE a = ? AND e = ? AND x IS NULL; ALLOW FILTERING compares e exactly";
    for restrictions in ["e = 'ann'", "a = 1 AND e = 'ann'"] {
        refuses(&mut world, &format!("SELECT p FROM t WHERE {restrictions}"), advice);
    }
}
