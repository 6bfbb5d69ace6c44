//! Strict arithmetic, which is the default, and the warnings of tables with `strict = false`.

use crate::bundles::{bind, run_bundle};
use crate::interactive::Client;
use crate::paging::Pager;
use crate::world::World;
use cql_txn::{Action, Class, Once, Outcome, Page, Schema};
use protocol::ClusterVersion;

/// `s` and `sn` have no options, and `o` and `n` are their twins with `strict = false`. Row 1 has the least values, row 2 the greatest, and row
/// 3 small ones. Row 4 has only nulls, and there is no row 9.
fn world() -> World {
    world_at(ClusterVersion::LATEST, "", " WITH strict = false")
}

/// Likewise for the tables that are strict, and those that are not, at cluster version 6.
fn world_at_v6() -> World {
    world_at(ClusterVersion::V6, " WITH strict = true", "")
}

fn world_at(version: ClusterVersion, strict: &str, lenient: &str) -> World {
    let mut world = World::new();
    world.version = version;
    for (table, counters, options) in [("s", "sn", strict), ("o", "n", lenient)] {
        world.ok(&format!(
            "CREATE TABLE {table} (p int PRIMARY KEY, t tinyint, h smallint, i int, b bigint, v varint, d double, \
             e decimal, x text, l list<int>){options}"
        ));
        world.ok(&format!("CREATE TABLE {counters} (p int PRIMARY KEY, c counter){options}"));
        let insert = format!("INSERT INTO {table} (p, t, h, i, b, v, d, e, x, l) VALUES");
        world.ok(&format!("{insert} (1, -128, -32768, {}, {}, 0, NaN, -129, 'a', [{0}, -1])", i32::MIN, i64::MIN));
        world.ok(&format!("{insert} (2, 127, 32767, {}, {}, 128, 1e300, 1e50, 'a', [{0}, 1])", i32::MAX, i64::MAX));
        world.ok(&format!("{insert} (3, 1, 1, 1, 1, 1, 1.5, 1.5, 'a', [{}, 1, -1])", i32::MAX));
        world.ok(&format!("INSERT INTO {table} (p) VALUES (4)"));
        world.ok(&format!("UPDATE {counters} SET c += {} WHERE p = 2", i64::MAX));
    }
    world
}

fn txn(body: &str) -> String {
    format!("BEGIN TRANSACTION {body} COMMIT TRANSACTION")
}

/// Asserts that the statement fails with an error that has all the `words`, and writes nothing.
#[track_caller]
fn assert_fails(world: &mut World, text: &str, words: &[&str]) {
    let before = world.writes.len();
    let error = world.error(text);
    assert!(error.class == Class::Invalid && words.iter().all(|word| error.message.contains(word)), "{text}: {error}");
    assert_eq!(world.writes.len(), before, "{text}");
}

/// Asserts that `text` fails with the strict tables in the places of `$t` and `$n`, and warns with the others.
#[track_caller]
fn assert_overflows(text: &str, words: &[&str]) {
    let mut world = world();
    assert_fails(&mut world, &text.replace("$t", "s").replace("$n", "sn"), &[&["overflow in"], words].concat());
    let warnings = world.ok(&text.replace("$t", "o").replace("$n", "n")).warnings;
    let [warning] = &warnings[..] else { panic!("{text} has the warnings {warnings:?}") };
    assert!(warning.contains("was wrapped") && words.iter().all(|word| warning.contains(word)), "{text}: {warning}");
}

#[test]
fn an_increment_beyond_any_integer_type_overflows() {
    for (column, ty) in [("t", "tinyint"), ("h", "smallint"), ("i", "int"), ("b", "bigint")] {
        for (sign, row) in [("-=", 1), ("+=", 2)] {
            let update = format!("UPDATE $t SET {column} {sign} 1 WHERE p = {row}");
            let words = [&format!(".{column}: the result of {sign} does not fit type {ty}")[..]];
            assert_overflows(&txn(&format!("UPDATE $t SET x = 'b' WHERE p = 3; {update};")), &words);
            assert_overflows(&format!("{update} IF EXISTS"), &words);
            assert_overflows(
                &format!("BEGIN BATCH {update} IF EXISTS; DELETE x FROM $t WHERE p = {row}; APPLY BATCH"),
                &words,
            );
        }
    }
}

#[test]
fn a_result_at_the_end_of_its_type_is_no_overflow() {
    let mut world = world();
    let text = txn("UPDATE s SET t += 126, i -= -2147483646, v += 99999999999999999999 WHERE p = 3; \
                    UPDATE s SET b += 0, d += 1.7e308 WHERE p = 2; UPDATE o SET t -= 127 WHERE p = 2;");
    assert_eq!(world.ok(&text).warnings, [""; 0]);
    let text =
        "SELECT i, CAST(t AS int), i % -1, CAST(d AS int), collection_sum(l), collection_avg(l) FROM s WHERE p = 3";
    assert_eq!(world.rows_of(text), [["2147483647", "127", "0", "1", "2147483647", "715827882"]]);
}

#[test]
fn every_operator_and_cast_overflows_in_selectors_conditions_and_assignments() {
    for (row, expression, operation) in [
        (2, "$i + 1", "'+'"),
        (1, "$i - 1", "'-'"),
        (2, "$i * 2", "'*'"),
        (1, "$i / -1", "'/'"),
        (1, "-$i", "'-'"),
        (1, "abs($i)", "abs()"),
        (2, "CAST($b AS int)", "CAST"),
        (2, "CAST($v AS tinyint)", "CAST"),
        (1, "CAST($e AS tinyint)", "CAST"),
        (1, "CAST($d AS int)", "CAST"),
        (2, "CAST($d AS int)", "CAST"),
        (2, "collection_sum($l)", "collection_sum()"),
    ] {
        let [selector, computed] = ["", "a."].map(|prefix| expression.replace('$', prefix));
        let words = [&format!("the result of {operation} does not fit")[..]];
        assert_overflows(&format!("SELECT {selector} FROM $t WHERE p = {row}"), &words);
        let read = format!("LET a = (SELECT * FROM $t WHERE p = {row});");
        for rest in [
            format!("UPDATE $t SET i = {computed} WHERE p = 3;"),
            format!("SELECT {computed}; UPDATE $t SET i = 0 WHERE p = 3;"),
            format!("IF {computed} != 7 THEN UPDATE $t SET i = 0 WHERE p = 3; END IF"),
            format!("UPDATE $t SET i = 0 WHERE p = {computed};"),
            format!("SELECT x FROM $t WHERE p = {computed};"),
        ] {
            assert_overflows(&txn(&format!("{read} {rest}")), &words);
        }
    }
    for (selector, row) in
        [("exp(i)", 2), ("log(i)", 1), ("round(d)", 2), ("CAST(d AS float)", 2), ("CAST(e AS float)", 2)]
    {
        assert_overflows(&format!("SELECT {selector} FROM $t WHERE p = {row}"), &["of bank."]);
    }
}

#[test]
fn the_error_names_the_column_and_shows_no_value() {
    let mut world = world();
    let error = world.error(&txn("LET a = (SELECT i FROM s WHERE p = 2); UPDATE s SET i = a.i + a.i WHERE p = 3;"));
    assert_eq!(
        error.message,
        "overflow in bank.s.i: the result of '+' does not fit type int, which is an error with a strict table"
    );
    assert_fails(
        &mut world,
        &txn("LET a = (SELECT i FROM s WHERE p = 2); SELECT a.i * 2;"),
        &["expression on bank.s.i"],
    );
}

#[test]
fn a_constant_that_overflows_fails_when_it_is_bound() {
    let mut world = world();
    for text in [
        "UPDATE $t SET i = 2000000000 + 2000000000 WHERE p = 3".to_owned(),
        "SELECT i FROM $t WHERE p = 2000000000 * 2".to_owned(),
        txn("LET a = (SELECT i FROM $t WHERE p = 3); UPDATE o SET i = a.i + 2000000000 * 2 WHERE p = 3;"),
    ] {
        assert_fails(&mut world, &text.replace("$t", "s"), &["overflow in", "type int"]);
        assert_eq!(bind(&world, &text.replace("$t", "o")).warnings.len(), 1, "{text}");
    }
}

#[test]
fn a_counter_starts_at_zero_and_only_its_total_can_overflow() {
    assert_overflows("UPDATE $n SET c += 1 WHERE p = 2", &[".c: the result of += does not fit type counter"]);
    assert_overflows(&format!("UPDATE $n SET c -= {} WHERE p = 9", i64::MIN), &["-="]);
    let mut world = world();
    world.ok(
        "BEGIN COUNTER BATCH UPDATE sn SET c += 5 WHERE p IN (2, 9); UPDATE sn SET c -= 6 WHERE p = 2; APPLY BATCH",
    );
    assert_eq!(world.rows_of("SELECT c FROM sn WHERE p IN (2, 9)"), [["9223372036854775806"], ["5"]]);
}

#[test]
fn a_transfer_to_a_missing_row_or_value_has_no_effect() {
    let mut world = world();
    for row in [4, 9] {
        let debit = format!("LET a = (SELECT * FROM s WHERE p = {row}); UPDATE s SET i -= 1 WHERE p = 3;");
        for credit in ["i += 1", "d -= 1", "x += 'b'", "i = a.i + 1", "i = -a.i", "x = a.x + 'b'", "l += [a.i * 2]"] {
            let column = format!("arithmetic on null in bank.s.{}", &credit[..1]);
            assert_fails(&mut world, &txn(&format!("{debit} UPDATE s SET {credit} WHERE p = {row};")), &[&column]);
        }
        assert_fails(&mut world, &format!("UPDATE s SET i += 1 WHERE p = {row} IF i = null"), &["no row or no value"]);
    }
    assert_eq!(world.rows_of("SELECT i FROM s WHERE p = 3"), [["1"]]);
}

#[test]
fn a_null_may_be_copied_tested_and_selected() {
    let mut world = world();
    let read = "LET a = (SELECT * FROM s WHERE p = 9);";
    let guarded =
        "IF a.i + 1 > 0 THEN UPDATE s SET i += 1 WHERE p = 9; ELSE UPDATE s SET i = a.i, l += [1] WHERE p = 9; END IF";
    assert_eq!(world.rows_of(&txn(&format!("{read} SELECT a.i + 1; {guarded}"))), [["null"]]);
    assert_eq!(world.rows_of("SELECT p, i + 1 FROM s WHERE p = 9"), [["9", "null"]]);
}

#[test]
fn arithmetic_by_a_unique_value_needs_its_row() {
    let mut world = world();
    for table in ["s", "o"] {
        world.build(&format!("CREATE UNIQUE INDEX ON {table} (b)"));
    }
    let transfer =
        |table: &str| txn(&format!("UPDATE {table} SET i -= 1 WHERE p = 3; UPDATE {table} SET i += 1 WHERE b = 77;"));
    assert_fails(&mut world, &transfer("s"), &["arithmetic on null in bank.s.i"]);
    world.ok(&transfer("o"));
    for source in ["b = 77", "p = 3"] {
        let credit = |table: &str, value: &str| {
            let debit =
                format!("LET a = (SELECT i FROM {table} WHERE {source}); UPDATE {table} SET i -= 1 WHERE p = 3;");
            txn(&format!("{debit} UPDATE {table} SET i = {value} WHERE b = 77;"))
        };
        for value in ["a.i + 1", "-a.i", "abs(a.i)"] {
            assert_fails(&mut world, &credit("s", value), &["arithmetic on null in bank.s.i"]);
            world.ok(&credit("o", value));
        }
    }
    assert_eq!(world.rows_of("SELECT i FROM s WHERE p = 3"), [["1"]]);
    world.ok("UPDATE s SET i = 1 WHERE b = 77");
    // The sum would overflow, but no row needs it.
    world.ok(&txn("LET a = (SELECT i FROM s WHERE p = 2); UPDATE o SET i = a.i + 1 WHERE b = 77;"));
    assert_eq!(world.rows_of("UPDATE s SET i += 1 WHERE b = 77 IF EXISTS"), [["false"]]);
    world.ok(&txn(
        "LET a = (SELECT i FROM s WHERE b = 77); IF a IS NOT NULL THEN UPDATE s SET i += 1 WHERE b = 77; END IF",
    ));
    assert_fails(&mut world, &txn(&format!("UPDATE s SET i += 1 WHERE b = {};", i64::MAX)), &["overflow in bank.s.i"]);
}

#[test]
fn each_table_of_a_transaction_keeps_its_own_rule() {
    let mut world = world();
    let wrapped = world.ok(&txn("UPDATE s SET i += 1 WHERE p = 3; UPDATE o SET i += 1 WHERE p IN (2, 9);")).warnings;
    assert!(wrapped[0].contains("wrote nothing") && wrapped[1].starts_with("overflow in bank.o.i"), "{wrapped:?}");
    assert_fails(&mut world, &txn("UPDATE o SET i += 1 WHERE p = 3; UPDATE s SET i += 1 WHERE p = 2;"), &["bank.s.i"]);
    let copy = |from: &str, to: &str| {
        let reads = format!("LET a = (SELECT b FROM {from} WHERE p = 2); LET z = (SELECT b FROM s WHERE p = 2);");
        txn(&format!("{reads} UPDATE {to} SET b = a.b + 1 WHERE p = 3;"))
    };
    assert_fails(&mut world, &copy("o", "s"), &["overflow in bank.s.b"]);
    assert_fails(&mut world, &copy("s", "o"), &["overflow in bank.o.b"]);
    assert_eq!(world.ok(&copy("o", "o")).warnings.len(), 1);
}

#[test]
fn a_selector_that_could_fail_after_the_commit_is_refused() {
    let mut world = world();
    let text = |selector: &str| txn(&format!("SELECT {selector} FROM s WHERE p = 3; UPDATE o SET i = 0 WHERE p = 3;"));
    for selector in [
        "i + 1",
        "i / 0",
        "i % i",
        "v / v",
        "e / e",
        "CAST(d AS decimal)",
        "[i]",
        "log(v)",
        "blobAsInt(textAsBlob(x))",
        "toDate(toTimestamp(b))",
        "toJson(i % i)",
    ] {
        assert_fails(&mut world, &text(selector), &["might fail after the commit", "read the row with LET"]);
    }
    for selector in ["CAST(i AS bigint)", "d / 0", "toJson(l)", "x + 'b'", "collection_max(l)", "now()"] {
        assert_eq!(world.rows_of(&text(selector)).len(), 1, "{selector}");
    }
    let by_reference = "LET a = (SELECT i FROM s WHERE p = 3); SELECT a.i / 0; UPDATE s SET i = 0 WHERE p = 3;";
    assert_fails(&mut world, &txn(by_reference), &["division by zero"]);
}

/// The partitions 0 to 19 of a strict and a lenient table each add up to one, although their first three rows overflow.
fn summed() -> Pager {
    let mut world = World::new();
    for (table, options) in [("s", ""), ("o", " WITH strict = false")] {
        world.ok(&format!("CREATE TABLE {table} (p int, c int, v int, PRIMARY KEY (p, c)){options}"));
        for p in 0..20 {
            for (c, v) in [2_000_000_000, 1, 2_000_000_000, -2_000_000_000, -2_000_000_000].into_iter().enumerate() {
                world.ok(&format!("INSERT INTO {table} (p, c, v) VALUES ({p}, {c}, {v})"));
            }
        }
    }
    world.build(
        "CREATE MATERIALIZED VIEW s_by_c AS SELECT * FROM s WHERE p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, p)",
    );
    Pager::of(world)
}

#[test]
fn only_the_whole_sum_must_fit_however_its_rows_are_read() {
    let mut pager = summed();
    for (unread, size) in [(None, None), (Some(1), Some(2))] {
        pager.unread = unread;
        for selectors in ["sum(v), avg(v)", "sum(v + 0)"] {
            for (rest, total) in
                [("WHERE p = 1", 1), ("WHERE p IN (1, 2)", 2), ("WHERE p >= 0", 20), ("WHERE p >= 0 GROUP BY p", 1)]
            {
                let mut page = |table: &str, rows: &str| {
                    let rest = rest.replace("WHERE", &format!("WHERE {rows} AND"));
                    pager.page(
                        &format!("SELECT {selectors} FROM {table} {rest} ALLOW FILTERING"),
                        &[],
                        Page { size, state: None },
                    )
                };
                for table in ["s", "o"] {
                    let all = page(table, "c >= 0").unwrap();
                    assert_eq!(
                        (&all.rows[0][0], all.warnings.len()),
                        (&Some(i32::to_be_bytes(total).into()), 0),
                        "{rest}"
                    );
                    let error = page(table, "c < 3").unwrap_err().message;
                    assert!(error.contains(&format!("bank.{table}")), "{error}");
                    assert!(error.contains("sum() does not fit type int"), "{error}");
                }
            }
        }
    }
    assert_eq!(
        pager.world.rows_of("SELECT avg(v), sum(CAST(v AS bigint)) FROM s WHERE p = 1 AND c < 3"),
        [["1333333333", "4000000001"]]
    );
    assert_fails(&mut pager.world, "SELECT sum(v) FROM o WHERE p = 1 AND c < 3", &["overflow in bank.o.v"]);
    assert_fails(&mut pager.world, "SELECT sum(v) FROM s_by_c WHERE c = 0", &["overflow in bank.s_by_c.v"]);
}

#[test]
fn a_failing_member_of_a_bundle_leaves_the_others_alone() {
    let mut world = world();
    let add = |amount: i32| txn(&format!("UPDATE s SET b += 1 WHERE p = 1; UPDATE s SET t += {amount} WHERE p = 3;"));
    let members = [100, 100, 26, 1].map(|amount| bind(&world, &add(amount)));
    let outcomes =
        run_bundle(&mut world, &members).into_iter().map(|result| result.expect("it is not deferred").outcome);
    assert_eq!(Vec::from_iter(outcomes.map(|outcome| outcome == Outcome::Void)), [true, false, true, false]);
    assert_eq!(world.rows_of("SELECT b, t FROM s WHERE p IN (1, 3)"), [["-9223372036854775806", "80"], ["1", "7f"]]);
}

#[test]
fn an_interactive_transaction_with_an_overflow_does_not_commit() {
    let mut world = world();
    let mut client = Client::start();
    for text in
        ["UPDATE o SET i = 5 WHERE p = 3", "UPDATE s SET t += 100 WHERE p = 3", "UPDATE s SET t += 100 WHERE p = 3"]
    {
        client.send(&mut world, text).unwrap();
    }
    for text in ["SELECT t FROM s WHERE p = 3", "COMMIT"] {
        assert!(client.send(&mut world, text).unwrap_err().message.starts_with("overflow in bank.s.t"));
    }
    assert_eq!(world.rows_of("SELECT i FROM o WHERE p = 3"), [["1"]]);
}

#[test]
fn a_request_id_keeps_the_failure() {
    let mut world = world();
    let once = Once { request_id: [1; 16], statement: [2; 16], retention: 60 };
    let text = txn("UPDATE s SET i += 1 WHERE p = 9;");
    let first = world.once(&text, &once).unwrap();
    world.ok("INSERT INTO s (p, i) VALUES (9, 0)");
    assert!(matches!(first.outcome, Outcome::Rejected(_)));
    assert_eq!(world.once(&text, &once).unwrap(), first);
}

#[test]
fn alter_and_like_set_the_rule() {
    let mut world = world();
    let text = |table: &str| txn(&format!("UPDATE {table} SET i += 1 WHERE p = 9;"));
    for statement in ["CREATE TABLE u LIKE s", "ALTER TABLE o WITH strict = true", "ALTER TABLE s WITH strict = false"]
    {
        world.ok(statement);
    }
    world.ok(&text("s"));
    for table in ["u", "o"] {
        assert_fails(&mut world, &text(table), &["arithmetic on null"]);
    }
}

#[test]
fn the_rows_of_a_view_do_not_depend_on_the_rule() {
    let mut world = world();
    world.build(
        "CREATE MATERIALIZED VIEW w AS SELECT * FROM o WHERE i > 2000000000 * 2 AND p IS NOT NULL PRIMARY KEY (i, p)",
    );
    world.ok("ALTER TABLE o WITH strict = true");
    world.ok("UPDATE o SET i = -5 WHERE p = 3");
    assert_eq!(world.rows_of("SELECT p FROM w WHERE i = -5"), [["3"]]);
    assert_fails(&mut world, "ALTER MATERIALIZED VIEW w WITH strict = false", &["as strict as its base"]);
}

#[test]
fn a_table_of_any_kind_can_give_up_strictness_and_take_it_back() {
    let is_strict = |schema: &Schema, name| schema.table("bank", name).unwrap().is_strict_at(ClusterVersion::V7);
    let mut world = world();
    for (text, expected) in [
        ("CREATE TABLE q (p int PRIMARY KEY) WITH transactional_mode = 'off' AND strict = true", true),
        ("ALTER TABLE q WITH strict = false", false),
        ("ALTER TABLE q WITH strict = true", true),
        ("ALTER TABLE q ADD v int", true),
        ("ALTER TABLE q WITH transactional_mode = 'full' AND strict = false", false),
        ("ALTER TABLE q WITH strict = true", true),
    ] {
        world.ok(text);
        assert_eq!(is_strict(&world.schema(), "q"), expected, "{text}");
    }
    for expected in [false, true] {
        let prepared = world.prepare(&format!("CREATE TABLE h (p int PRIMARY KEY) WITH strict = {expected}")).unwrap();
        let Action::Ddl(ddl) = prepared.action() else { panic!("it is DDL") };
        let signed = ddl.apply_signed(&world.schema()).unwrap();
        assert_eq!(is_strict(&signed, "h"), expected);
        assert!(!signed.table("bank", "h").unwrap().says_strict());
    }
}

#[test]
fn an_existing_table_becomes_strict_at_cluster_version_7_unless_it_has_opted_out() {
    let mut world = world_at_v6();
    world.ok("ALTER TABLE s WITH strict = false");
    let credit = |table: &str| txn(&format!("UPDATE {table} SET i += 1 WHERE p = 9;"));
    world.ok(&credit("o"));
    let create = "CREATE TABLE q (p int PRIMARY KEY) WITH transactional_mode = 'off' AND strict = true";
    assert_fails(&mut world, create, &["cannot be strict"]);
    world.version = ClusterVersion::V7;
    assert_fails(&mut world, &credit("o"), &["arithmetic on null in bank.o.i"]);
    world.ok(&credit("s"));
}

#[test]
fn a_number_beyond_the_range_of_a_float_is_refused() {
    let mut world = World::new();
    world.ok("CREATE TABLE f (p int PRIMARY KEY, f float, d double, l list<float>, e vector<float, 1>)");
    let view = "CREATE MATERIALIZED VIEW w AS SELECT p, f FROM f WHERE p IS NOT NULL AND f < 1e39 PRIMARY KEY (f, p)";
    for text in [
        "UPDATE f SET f = 1e39 WHERE p = 1",
        "UPDATE f SET f = -1000000000000000000000000000000000000000 WHERE p = 1",
        "UPDATE f SET f = (float) 1e39 WHERE p = 1",
        "UPDATE f SET f = 1e39 * 1 WHERE p = 1",
        "UPDATE f SET f = CAST(1e39 AS float) WHERE p = 1",
        "UPDATE f SET d = 1e309 WHERE p = 1",
        "UPDATE f SET l = [1, 1e39] WHERE p = 1",
        "UPDATE f SET e = [1e39] WHERE p = 1",
        "UPDATE f SET f = fromJson('1e39') WHERE p = 1",
        r#"INSERT INTO f JSON '{"p": 1, "d": 1e309}'"#,
        r#"INSERT INTO f JSON '{"p": 1, "f": "1e39"}'"#,
        "ALTER TABLE f ALTER f CHECK f < 1e39",
        view,
    ] {
        assert!(world.error(text).message.contains("does not fit type"), "{text}: {}", world.error(text));
    }
    world.ok("UPDATE f SET f = 3.4028235e38, d = -Infinity, l = [Infinity, NaN, 1e-50] WHERE p = 1");
}

#[test]
fn a_stored_constraint_or_view_with_such_a_number_goes_on_working() {
    let mut world = World::new();
    world.ok("CREATE TABLE f (p int PRIMARY KEY, f float CHECK f < 1e30)");
    world.build("CREATE MATERIALIZED VIEW w AS SELECT * FROM f WHERE p IS NOT NULL AND f < 1e30 PRIMARY KEY (f, p)");
    // Release 0.6.0 stored both texts with 1e39.
    let mut stored = world.schema().encode();
    let starts = Vec::from_iter((0..stored.len()).filter(|at| stored[*at..].starts_with(b"1e30")));
    assert_eq!(starts.len(), 2);
    for start in starts {
        stored[start + 3] = b'9';
    }
    world.rows.get_mut(&cql_txn::schema_key(3)).unwrap().0.insert(protocol::SOLE_ENTRY.to_vec().into(), stored.into());
    world.ok("INSERT INTO f (p, f) VALUES (1, 1e35)");
    assert_eq!(world.rows_of("SELECT p FROM w WHERE f = 1e35"), [["1"]]);
}

/// Every node computes the outcome from these bytes, so neither they nor the texts may change.
#[test]
fn the_formats_of_the_rules_are_pinned() {
    let mut world = world_at_v6();
    let mut lines = Vec::new();
    for text in [
        "ALTER TABLE n WITH strict = true".to_owned(),
        txn("UPDATE o SET t += 1 WHERE p = 2;"),
        txn("UPDATE s SET t += 1 WHERE p = 2;"),
        txn("UPDATE s SET t += 1 WHERE p = 9;"),
        txn("LET a = (SELECT t FROM s WHERE p = 9); UPDATE o SET t = -a.t WHERE p = 3;"),
        txn("LET a = (SELECT t FROM s WHERE p = 1); SELECT abs(a.t);"),
        "UPDATE sn SET c += 1 WHERE p = 2".to_owned(),
        "SELECT sum(h) FROM o WHERE p IN (2, 3)".to_owned(),
    ] {
        let bound = bind(&world, &text);
        let result = world.run_body(&bound.keys, &bound.body);
        lines.push(format!("# {text}\nbody {:02x} {}\n", bound.body.version, hex::encode(&*bound.body.bytes)));
        lines.push(format!("result {}\n", result.bytes.escape_ascii()));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/strict.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, lines.concat()).unwrap();
    }
    assert_eq!(lines.concat(), std::fs::read_to_string(path).unwrap());
}

#[test]
fn an_unset_amount_fails_a_transfer_but_not_an_increment_of_a_counter() {
    let mut world = world();
    let values = [cql_txn::Value::Bytes(&[0, 0, 0, 1]), cql_txn::Value::NotSet];
    let transfer = |table| {
        format!(
            "BEGIN TRANSACTION UPDATE {table} SET i -= ? WHERE p = 2; UPDATE {table} SET i += ? WHERE p = 3; \
             COMMIT TRANSACTION"
        )
    };
    assert!(world.run(&transfer("s"), &values).unwrap_err().message.contains("an unset value cannot be added"));
    world.run(&transfer("o"), &values).unwrap();
    for (table, debited) in [("s", i32::MAX), ("o", i32::MAX - 1)] {
        assert_eq!(world.rows_of(&format!("SELECT i FROM {table} WHERE p = 2")), [[debited.to_string()]]);
    }
    world.run("UPDATE sn SET c += ? WHERE p = 3", &values[1..]).unwrap();
}
