//! Changes of a table that keep its rows: names, types, defaults and constraints, and drops that are undone.

use crate::world::World;
use cql_txn::{Bound, JobState, Schema};
use protocol::{ClusterVersion, Micros};

const TABLE: &str = "CREATE TABLE t (k int PRIMARY KEY, a int, b text)";
const ROW: &str = "INSERT INTO t (k, a, b) VALUES (1, -5, 'x')";
const VIEW: &str =
    "CREATE MATERIALIZED VIEW v AS SELECT * FROM t WHERE b IS NOT NULL AND k IS NOT NULL PRIMARY KEY (b, k)";

fn assert_refused(world: &mut World, cases: &[(&str, &str)]) {
    for (text, part) in cases {
        let error = world.error(text);
        assert!(error.message.contains(part), "{text}: {error}");
    }
}

#[test]
fn a_filter_finds_null() {
    let mut world =
        World::with(TABLE, &[ROW, "INSERT INTO t (k, a) VALUES (2, 0)", "INSERT INTO t (k, b) VALUES (3, '')"]);
    for (test, keys) in [("b IS NULL", &["2"][..]), ("b IS NOT NULL", &["1", "3"]), ("a IS NOT NULL AND a < 0", &["1"])]
    {
        let found = world.rows_of(&format!("SELECT k FROM t WHERE k IN (1, 2, 3, 4) AND {test} ALLOW FILTERING"));
        assert_eq!(found.concat(), keys, "{test}");
    }
    assert_refused(&mut world, &[("SELECT k FROM t WHERE k = 1 AND b IS NULL", "ALLOW FILTERING")]);
}

#[test]
fn a_habit_of_sql_works_or_gets_the_way_to_write_it() {
    let mut world = World::with(TABLE, &["ALTER TABLE t ADD COLUMN c int", "ALTER TABLE t DROP COLUMN c"]);
    assert_refused(
        &mut world,
        &[
            ("SELECT * FROM t LIMIT 10 OFFSET 20", "next page"),
            ("UPDATE t SET a = 1 WHERE k = 1 RETURNING a", "BEGIN TRANSACTION"),
            ("INSERT INTO t (k) VALUES (1) ON CONFLICT DO NOTHING", "IF NOT EXISTS"),
        ],
    );
}

#[test]
fn views_and_indexes_follow_new_names_and_types() {
    let mut world = World::with(TABLE, &[ROW, VIEW, "CREATE UNIQUE INDEX ON t (b)"]);
    let stale = world.prepare("UPDATE t SET a = -6 WHERE k = 1").unwrap().bind(&[], &world.schema()).unwrap();
    let stale_read = world.prepare("SELECT a FROM t WHERE k = 1").unwrap().bind(&[], &world.schema()).unwrap();
    let writes = world.writes.len();
    world.ok("ALTER TABLE t RENAME COLUMN b TO name");
    world.ok("ALTER TABLE t ALTER COLUMN a TYPE bigint");
    world.ok("ALTER TABLE t RENAME TO u");
    assert_eq!(world.writes.len(), writes + 3, "no row is written");
    assert_eq!(world.rows_of("SELECT a FROM v WHERE name = 'x'"), [["-5"]]);
    world.run_bound(&stale).unwrap();
    world.ok("BEGIN TRANSACTION UPDATE u SET a += 5000000000 WHERE k = 1; COMMIT TRANSACTION");
    assert!(matches!(world.run_bound(&stale_read).unwrap().outcome, cql_txn::Outcome::Rejected(_)));
    assert_eq!(world.rows_of("SELECT a FROM v WHERE name = 'x' AND a > 0 ALLOW FILTERING"), [["4999999994"]]);
    assert_refused(
        &mut world,
        &[
            ("INSERT INTO u (k, name) VALUES (2, 'x')", "unique"),
            ("SELECT * FROM t WHERE k = 1", "unknown table"),
            ("SELECT b FROM u WHERE k = 1", "b"),
            ("ALTER TABLE u ALTER a TYPE int", "bigint"),
            ("ALTER TABLE u ALTER k TYPE bigint", "key"),
            ("ALTER TABLE u RENAME COLUMN a TO name", "exists"),
            ("ALTER TABLE u RENAME TO accounts", "exists"),
        ],
    );
}

#[test]
fn a_widened_value_is_right_in_conditions_and_references() {
    let mut world = World::with("CREATE TABLE t (k int PRIMARY KEY, a smallint, f float, b bigint)", &[]);
    world.ok("INSERT INTO t (k, a, f) VALUES (1, -5, 1.5)");
    world.ok("ALTER TABLE t ALTER a TYPE bigint");
    world.ok("ALTER TABLE t ALTER f SET DATA TYPE double");
    assert_eq!(world.rows_of("UPDATE t SET b = 0 WHERE k = 1 IF a = -5 AND f = 1.5"), [["true"]]);
    world.ok(
        "BEGIN TRANSACTION LET r = (SELECT a FROM t WHERE k = 1); UPDATE t SET b = r.a WHERE k = 2; COMMIT TRANSACTION",
    );
    assert_eq!(world.rows_of("SELECT b FROM t WHERE k = 2"), [["-5"]]);
    assert_eq!(world.rows_of("SELECT toJson(f), sum(a) FROM t WHERE k = 1"), [["1.5", "-5"]]);
}

#[test]
fn a_default_fills_a_new_row_and_leaves_a_stored_one() {
    let mut world =
        World::with("CREATE TABLE t (k int PRIMARY KEY, a int DEFAULT 7, b text NOT NULL DEFAULT 'b')", &[]);
    world.ok("INSERT INTO t (k) VALUES (1)");
    world.ok("INSERT INTO t (k, a) VALUES (2, null)");
    world.ok("UPDATE t SET b = 'own' WHERE k IN (2, 3)");
    world.ok("UPDATE t SET a = 8 WHERE k = 3");
    world.ok("ALTER TABLE t ALTER a DROP DEFAULT");
    world.ok("INSERT INTO t (k) VALUES (4)");
    let rows = world.rows_of("SELECT a, b FROM t WHERE k IN (1, 2, 3, 4)");
    assert_eq!(rows, [["7", "b"], ["null", "own"], ["8", "own"], ["null", "b"]]);
    assert_refused(
        &mut world,
        &[("ALTER TABLE t ALTER a SET DEFAULT 'x'", "int"), ("DELETE b FROM t WHERE k = 1", "NOT NULL")],
    );
}

#[test]
fn no_change_of_a_type_breaks_a_default_or_a_constraint() {
    let table = "CREATE TABLE t (k int PRIMARY KEY, p frozen<point> DEFAULT {x: 1}, f float CHECK f <= 0.1)";
    let mut world = World::with("CREATE TYPE point (x int)", &[table, "ALTER TYPE point ADD y int"]);
    assert_refused(
        &mut world,
        &[("ALTER TYPE point RENAME x TO z", "DEFAULT"), ("ALTER TABLE t ALTER f TYPE double", "CHECK")],
    );
    world.ok("INSERT INTO t (k) VALUES (1)");
    assert_eq!(world.rows_of("SELECT p.x FROM t WHERE k = 1"), [["1"]]);
}

#[test]
fn a_required_column_is_judged_by_the_stored_row() {
    let mut world = World::with(TABLE, &[ROW, "ALTER TABLE t ADD COLUMN c int NOT NULL DEFAULT 3"]);
    assert_eq!(world.rows_of("SELECT c FROM t WHERE k = 1"), [["3"]]);
    world.build("ALTER TABLE t ALTER b SET NOT NULL");
    world.build("ALTER TABLE t ALTER a CHECK a < 100");
    assert_eq!(world.schema().jobs().count(), 0);
    world.ok("UPDATE t SET a = null WHERE k = 1");
    assert_refused(
        &mut world,
        &[("UPDATE t SET a = 1 WHERE k = 2", "b"), ("UPDATE t SET a = 100 WHERE k = 1", "a < 100")],
    );
}

#[test]
fn a_constraint_that_a_stored_row_fails_is_removed_again() {
    let mut world = World::with(TABLE, &[ROW]);
    world.build_with("ALTER TABLE t ALTER a CHECK a >= 0", |world| {
        assert!(world.error("UPDATE t SET a = -1 WHERE k = 2").message.contains("a >= 0"));
    });
    assert_eq!(Vec::from_iter(world.schema().jobs().map(|(.., job)| job.state)), [JobState::Failed]);
    world.ok("UPDATE t SET a = -1 WHERE k = 2");
    world.build("ALTER TABLE t ALTER a CHECK a >= 0 NOT VALID");
    assert_refused(&mut world, &[("UPDATE t SET a = -1 WHERE k = 2", "a >= 0")]);
}

#[test]
fn a_unique_value_lasts_as_long_as_its_row_unless_the_index_allows_less() {
    let mut world = World::with(TABLE, &["CREATE UNIQUE INDEX strict ON t (b)"]);
    world.ok("INSERT INTO t (k, a, b) VALUES (1, 0, 'seat') USING TTL 100");
    world.ok("UPDATE t USING TTL 50 SET a = 1 WHERE k = 1");
    assert_refused(&mut world, &[("UPDATE t SET a = 1 WHERE k = 1", "allow_expiry")]);
    world.build("DROP INDEX strict");
    world.build("CREATE UNIQUE INDEX lax ON t (b) WITH OPTIONS = {'allow_expiry': 'true'}");
    world.ok("UPDATE t SET a = 1 WHERE k = 1");
}

#[test]
fn a_table_returns_with_its_rows_views_and_indexes() {
    let mut world = World::with(TABLE, &[ROW, "CREATE UNIQUE INDEX ON t (a)", "CREATE INDEX ON t (b)"]);
    let before = world.schema();
    let id = before.table("bank", "t").unwrap().id;
    world.ok("DROP TABLE t");
    let dropped = world.schema();
    assert!(dropped.dropped_tables().contains(id) && !dropped.has_discarded(id));
    assert!(dropped.has_discarded(before.table("bank", "t").unwrap().indexes[0].id));
    assert_eq!(Schema::decode(&dropped.encode()).unwrap(), dropped);
    world.ok("UNDROP TABLE t");
    assert_eq!(world.schema().returned_since(&dropped).count(), 2);
    world.build(VIEW);
    world.ok("TRUNCATE t");
    world.ok("INSERT INTO t (k, a, b) VALUES (2, -5, 'x')");
    assert_refused(&mut world, &[("UNDROP TABLE t", "add AS"), ("UNDROP TABLE t AS accounts", "exists")]);
    world.ok("UNDROP TABLE t AS old");
    assert_eq!(world.rows_of("SELECT k FROM old_v WHERE b = 'x'"), [["1"]]);
    assert_eq!(world.rows_of("SELECT k FROM v WHERE b = 'x'"), [["2"]]);
    assert_refused(
        &mut world,
        &[("INSERT INTO old (k, a) VALUES (3, -5)", "unique"), ("UNDROP TABLE t AS u", "no rows")],
    );
}

#[test]
fn a_check_goes_on_once_its_table_has_returned() {
    let mut world = World::with(TABLE, &[ROW]);
    world.ok("ALTER TABLE t ADD c int NOT NULL DEFAULT 3");
    world.ok("DROP TABLE t");
    world.ok("UNDROP TABLE t");
    assert!(world.schema().table("bank", "t").unwrap().is_followed(), "replicas refuse a write without a generation");
    world.build("INSERT INTO t (k) VALUES (2)");
    assert_eq!(world.rows_of("SELECT c FROM t WHERE k IN (1, 2)"), [["3"], ["3"]]);
}

#[test]
fn a_keyspace_returns_and_keeps_its_replicas_meanwhile() {
    let mut world = World::with(TABLE, &[ROW, "DROP TABLE t", "DROP KEYSPACE bank"]);
    assert_eq!(world.schema().placed_keyspaces().count(), 1);
    assert_refused(&mut world, &[("UNDROP TABLE t", "UNDROP KEYSPACE")]);
    world.ok("CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
    assert_refused(&mut world, &[("UNDROP TABLE t", "no rows"), ("UNDROP KEYSPACE bank", "add AS")]);
    world.ok("UNDROP KEYSPACE bank AS old");
    world.ok("UNDROP TABLE old.t");
    assert_eq!(world.rows_of("SELECT a FROM old.t WHERE k = 1"), [["-5"]]);
    world.ok("DROP KEYSPACE old");
    world.ok("PURGE KEYSPACE old");
    assert_eq!((world.schema().placed_keyspaces().count(), world.schema().retention.entries.len()), (1, 0));
}

#[test]
fn rows_are_freed_on_request_after_a_day_and_for_space() {
    let purge = |world: &mut World, now, lacks_space| {
        let schema = world.schema();
        let due = schema.retention.due_purge(now, lacks_space);
        due.map(|ddl| world.run_bound(&Bound::of_ddl(&ddl, &schema).unwrap()).unwrap()).is_some()
    };
    let mut world = World::with(TABLE, &[]);
    let id = world.schema().table("bank", "t").unwrap().id;
    world.ok("TRUNCATE t");
    let end = world.schema().retention.entries[0].at + Micros::from_secs(86_400);
    assert!(!purge(&mut world, end - Micros(1), false) && purge(&mut world, end, false));
    assert!(world.schema().has_discarded(id));
    world.ok("TRUNCATE t");
    assert!(purge(&mut world, Micros(0), true) && !purge(&mut world, Micros(0), true));
    assert_refused(&mut world, &[("UNDROP TABLE t AS u", "short of disk space"), ("PURGE TABLE u", "no rows")]);
    world.ok("PURGE TABLE IF EXISTS u");
    world.ok("PURGE ALL");
    assert!(world.schema().retention.entries.is_empty());
}

#[test]
fn only_the_rows_that_may_stay_do_so() {
    let mut world = World::with(TABLE, &["DROP TABLE accounts"]);
    for _ in 0..20 {
        world.ok("TRUNCATE t");
    }
    assert_eq!(world.schema().retention.entries.len(), 1 + 8);
    world.ok("UNDROP TABLE accounts");
    world.ok("PURGE KEYSPACE bank");
    world.ok("ALTER TABLE t WITH allow_auto_snapshot = false");
    world.ok("DROP TABLE t");
    world.ok("CREATE TABLE q (k int PRIMARY KEY) WITH transactional_mode = 'off'");
    world.ok("DROP TABLE q");
    world.version = ClusterVersion::V6;
    world.ok("DROP TABLE accounts");
    assert!(world.schema().retention.entries.is_empty());
    assert_refused(
        &mut world,
        &[("UNDROP TABLE accounts", "version 7"), ("CREATE JOB j AS DELETE FROM t", "version 7")],
    );
}

#[test]
fn the_name_of_a_table_returns_only_with_compatible_types() {
    let mut world = World::with("CREATE TABLE t (k int PRIMARY KEY, v int)", &[]);
    for (name, ty) in [("floats", "float"), ("gone", "float"), ("wider", "bigint")] {
        world.ok(&format!("CREATE TABLE {name} (k int PRIMARY KEY, v {ty})"));
    }
    world.ok("DROP TABLE gone");
    let misread = [("ALTER TABLE floats RENAME TO t", "type int"), ("UNDROP TABLE gone AS t", "type int")];
    world.ok("ALTER TABLE t RENAME TO old");
    assert_refused(&mut world, &misread);
    world.ok("DROP TABLE old");
    assert_refused(&mut world, &misread);
    world.ok("PURGE TABLE old");
    assert_refused(&mut world, &misread);
    world.ok("ALTER TABLE wider RENAME TO t");
    world.ok("ALTER TABLE t RENAME TO second");
    world.ok("ALTER TABLE second RENAME TO third");
    assert_refused(&mut world, &[("ALTER TABLE floats RENAME TO t", "type bigint")]);

    world.ok("CREATE TABLE unkept (k int PRIMARY KEY, v int) WITH allow_auto_snapshot = false");
    world.ok("DROP TABLE unkept");
    assert_refused(&mut world, &[("ALTER TABLE floats RENAME TO unkept", "type int")]);
    world.ok("ALTER TABLE floats RENAME COLUMN v TO amount");
    world.ok("ALTER TABLE floats RENAME TO unkept");
}

#[test]
fn the_record_of_former_columns_has_a_limit_in_bytes() {
    let mut world = World::with("CREATE TABLE floats (k float PRIMARY KEY)", &[]);
    let long = "c".repeat(60_000);
    for number in 0..20 {
        world.ok(&format!("CREATE TABLE t{number} (k int PRIMARY KEY, {long} int) WITH allow_auto_snapshot = false"));
        world.ok(&format!("DROP TABLE t{number}"));
    }
    assert_refused(&mut world, &[("ALTER TABLE floats RENAME TO t19", "type int")]);
    world.ok("ALTER TABLE floats RENAME TO t0");
}
