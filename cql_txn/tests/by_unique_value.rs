//! Statements that name their row by a value of a unique index.

use crate::interactive::Client;
use crate::world::World;

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c int, email text, v int, s int static, l list<int>, PRIMARY KEY (p, c))");
    world.build("CREATE UNIQUE INDEX ON t (email)");
    world.ok("INSERT INTO t (p, c, email, v) VALUES (1, 1, 'a', 1)");
    world.ok("INSERT INTO t (p, c, email, v) VALUES (2, 2, 'b', 2)");
    world
}

fn rows(world: &mut World) -> String {
    world.rows_of("SELECT email, v FROM t WHERE p IN (1, 2)").concat().join(" ")
}

#[test]
fn a_write_changes_the_row_with_the_value_or_nothing() {
    for (text, expected) in [
        ("UPDATE t SET v = 5 WHERE email = 'a'", "a 5 b 2"),
        ("UPDATE t SET v = 5, l = l + [1] WHERE email = 'x'", "a 1 b 2"),
        ("UPDATE t SET email = 'c' WHERE email = 'a'", "c 1 b 2"),
        ("UPDATE t USING TIMESTAMP 1 SET v = 5 WHERE email = 'a'", "a 1 b 2"),
        ("DELETE v FROM t WHERE email = 'b'", "a 1 b null"),
        ("DELETE FROM t WHERE email = 'a'", "b 2"),
        ("DELETE FROM t WHERE email = 'x'", "a 1 b 2"),
        (
            "BEGIN BATCH UPDATE t SET email = 'b' WHERE email = 'a'; UPDATE t SET email = 'a' WHERE email = 'b'; \
             DELETE FROM t WHERE email = 'x'; APPLY BATCH",
            "b 1 a 2",
        ),
        (
            "BEGIN BATCH UPDATE t SET v = 9 WHERE email = 'a'; UPDATE t SET v = 8 WHERE p = 1 AND c = 1; APPLY BATCH",
            "a 9 b 2",
        ),
        (
            "BEGIN TRANSACTION LET r = (SELECT * FROM t WHERE p = 2 AND c = 2); DELETE FROM t WHERE email = 'x'; \
             IF r.v = 0 THEN DELETE FROM t WHERE email = 'a'; ELSE UPDATE t SET v += r.v WHERE email = r.email; END IF \
             COMMIT TRANSACTION",
            "a 1 b 4",
        ),
    ] {
        let mut world = world();
        world.ok(text);
        assert_eq!(world.guesses.1, 0, "{text}");
        assert_eq!(rows(&mut world), expected, "{text}");
    }
}

#[test]
fn a_condition_tells_whether_the_row_was_found() {
    let mut world = world();
    world.ok("UPDATE t SET s = 3 WHERE email = 'a'");
    for (text, result) in [
        ("UPDATE t SET v = 5 WHERE email = 'x' IF EXISTS", "false"),
        ("UPDATE t SET v = 5 WHERE email = 'x' IF v = null", "false"),
        ("UPDATE t SET v = 5 WHERE email = 'a' IF v = 0", "false 1"),
        ("UPDATE t SET v = 5 WHERE email = 'a' IF s = 0", "false 3"),
        ("UPDATE t SET v += 5 WHERE email = 'a' IF v = 1 AND s = 3", "true"),
        ("DELETE FROM t WHERE email = 'b' IF EXISTS", "true"),
    ] {
        assert_eq!(world.rows_of(text).concat().join(" "), result, "{text}");
    }
    assert_eq!(rows(&mut world), "a 6");
}

#[test]
fn an_interactive_transaction_finds_the_values_that_it_has_written() {
    let mut world = world();
    let mut client = Client::start();
    for (text, result) in [
        ("UPDATE t SET email = 'c' WHERE email = 'a'", ""),
        ("DELETE FROM t WHERE email = 'a'", ""),
        ("INSERT INTO t (p, c, email, v) VALUES (2, 3, 'a', 7)", ""),
        ("UPDATE t SET v += 1 WHERE email = 'a'", ""),
        ("DELETE FROM t WHERE email = 'b' IF EXISTS", "true"),
        ("SELECT v FROM t WHERE p = 2", "8"),
        ("COMMIT", ""),
    ] {
        assert_eq!(client.send(&mut world, text).unwrap(), result, "{text}");
    }
    assert_eq!(rows(&mut world), "c 1 a 8");
}

#[test]
fn an_index_of_several_columns_with_a_filter_serves_writes() {
    let mut world = world();
    world.build("CREATE UNIQUE INDEX pair ON t (c, lower(email)) WHERE v > 0");
    for value in [0, 9] {
        world.ok(&format!("UPDATE t SET v = {value} WHERE c = 1 AND email = 'A' AND v > 0"));
        assert_eq!(rows(&mut world), "a 0 b 2");
    }
    let error = world.error("DELETE FROM t WHERE c = 2 AND email = 'b'").message;
    assert!(error.contains("unique index pair needs exactly WHERE c = ? AND email = ? AND "), "{error}");
}

#[test]
fn an_index_that_ignores_case_takes_both_small_sigmas_for_one_letter() {
    let mut world = world();
    world.build("CREATE UNIQUE INDEX pair ON t (c, lower(email))");
    world.ok("INSERT INTO t (p, c, email) VALUES (3, 3, 'ΟΔΟΣ')");
    for email in ["οδοσ", "οδος"] {
        let error = world.error(&format!("INSERT INTO t (p, c, email) VALUES (4, 3, '{email}')")).message;
        assert!(error.contains("duplicate value"), "{error}");
        assert_eq!(world.rows_of(&format!("SELECT p FROM t WHERE c = 3 AND email = '{email}'")), [["3"]]);
    }
}

#[test]
fn a_write_does_not_bring_back_a_row_that_has_ended_with_a_dropped_column() {
    let mut world = world();
    world.build("CREATE UNIQUE INDEX ON t (c)");
    world.ok("UPDATE t SET l = [1] WHERE p = 1 AND c = 5");
    world.build("ALTER TABLE t DROP l");
    world.ok("UPDATE t SET v = 5 WHERE c = 5");
    world.ok("DELETE FROM t WHERE c = 2");
    assert_eq!(rows(&mut world), "a 1");
}

#[test]
fn other_forms_are_refused_and_write_nothing() {
    let mut world = world();
    for (text, why) in [
        ("UPDATE t SET email = 'b' WHERE email = 'a'", "duplicate value"),
        ("DELETE FROM t WHERE email IN ('a', 'b')", "not part of the primary key"),
        ("DELETE FROM t WHERE email = 'a' AND p = 2", "not part of the primary key"),
        ("BEGIN BATCH DELETE FROM t WHERE email = 'a' IF EXISTS; APPLY BATCH", "a batch with IF"),
        (
            "BEGIN TRANSACTION UPDATE t SET v = 9 WHERE email = 'a'; UPDATE t SET v = 8 WHERE p = 1 AND c = 1; \
             COMMIT TRANSACTION",
            "two statements assign",
        ),
    ] {
        assert!(world.error(text).message.contains(why), "{text}");
    }
    assert_eq!(rows(&mut world), "a 1 b 2");
}

#[test]
fn a_case_insensitive_index_does_not_hide_the_unique_one() {
    let mut world = world();
    world.ok("CREATE INDEX loose ON t (email) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false'}");
    world.ok("UPDATE t SET v = 5 WHERE email = 'a'");
    let text = "BEGIN TRANSACTION LET r = (SELECT v FROM t WHERE email = 'a'); SELECT r.v; COMMIT TRANSACTION";
    assert_eq!(world.rows_of(text), [["5"]]);
}

#[test]
fn a_value_of_zero_bytes_may_be_as_long_as_any_other() {
    let mut world = World::new();
    world.ok("CREATE TABLE b (p int PRIMARY KEY, v blob)");
    world.build("CREATE UNIQUE INDEX ON b (v)");
    let values = [33_000, 33_001, 65_535].map(|length| (length, format!("0x{}", "00".repeat(length))));
    for (p, value) in &values {
        world.ok(&format!("INSERT INTO b (p, v) VALUES ({p}, {value})"));
    }
    for (p, value) in &values {
        let rival = format!("INSERT INTO b (p, v) VALUES (0, {value})");
        assert!(world.error(&rival).message.contains("duplicate value"));
        assert_eq!(world.rows_of(&format!("SELECT p FROM b WHERE v = {value}")), [[p.to_string()]]);
        world.ok(&format!("DELETE FROM b WHERE v = {value}"));
        world.ok(&rival);
    }
}
