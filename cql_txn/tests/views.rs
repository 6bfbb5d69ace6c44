//! Materialized views, unique indexes and row images.

use crate::world::World;
use cql_txn::program::{duplicates_in, read_duplicates};
use cql_txn::{
    Build, ChangeJson, CqlSemantics, Ddl, Pause, Schema, SchemaLog, ViewChange, apply_ddl, members_of, schema_key,
};
use protocol::{SOLE_ENTRY, Semantics};

const VIEW: &str = "CREATE MATERIALIZED VIEW by_g AS SELECT g, p, c, v FROM t \
                    WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c)";
const INDEX: &str = "CREATE UNIQUE INDEX one_v ON t (v) WITH OPTIONS = {'allow_expiry': 'true'}";
const ALL: &str = "SELECT g, p, c, v FROM by_g WHERE g IN (0, 1, 2)";

fn with(ddl: &[&str]) -> World {
    World::with("CREATE TABLE t (p int, c int, g int, v int, other int, PRIMARY KEY (p, c))", ddl)
}

#[test]
fn a_write_reads_ahead_only_if_it_needs_the_old_key() {
    let mut world = with(&[VIEW]);
    for (write, guesses, rows) in [
        ("INSERT INTO t (p, c, g, v) VALUES (1, 1, 0, 5)", (0, 0), vec![["0", "1", "1", "5"]]),
        ("UPDATE t SET other = 1 WHERE p = 1 AND c = 1", (0, 0), vec![["0", "1", "1", "5"]]),
        ("UPDATE t SET g = 1 WHERE p = 1 AND c = 1", (1, 0), vec![["1", "1", "1", "5"]]),
        ("INSERT INTO t (p, c, g) VALUES (1, 1, 2)", (0, 1), vec![["2", "1", "1", "5"]]),
        ("DELETE v FROM t WHERE p = 1 AND c = 1", (1, 0), vec![["2", "1", "1", "null"]]),
        ("DELETE FROM t USING TIMESTAMP 1 WHERE p = 1", (1, 0), vec![["2", "1", "1", "null"]]),
        ("DELETE FROM t WHERE p = 1 AND c >= 0", (1, 0), vec![]),
    ] {
        world.ok(write);
        assert_eq!(world.guesses, guesses, "{write}");
        assert_eq!(world.rows_of(ALL), rows, "{write}");
    }
}

#[test]
fn other_tables_and_reads_run_no_program() {
    let world = with(&[VIEW, INDEX]);
    for text in [ALL, "SELECT * FROM t WHERE p = 1", "DELETE FROM accounts WHERE id = 1"] {
        assert_eq!(world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().program, None, "{text}");
    }
}

#[test]
fn a_row_leaves_its_view_and_frees_its_value_when_the_key_expires() {
    let mut world = with(&[VIEW, INDEX]);
    world.ok("UPDATE t USING TTL 20 SET v = 5 WHERE p = 1 AND c = 1");
    world.ok("UPDATE t USING TTL 10 SET g = 1 WHERE p = 1 AND c = 1");
    world.wait(10);
    assert!(world.rows_of(ALL).is_empty());
    world.ok("UPDATE t SET g = 1 WHERE p = 1 AND c = 1");
    assert_eq!(world.rows_of(ALL), [["1", "1", "1", "5"]]);
    world.error("INSERT INTO t (p, c, v) VALUES (2, 2, 5)");
    world.wait(10);
    world.ok("INSERT INTO t (p, c, v) VALUES (2, 2, 5)");
    assert_eq!(world.rows_of(ALL), [["1", "1", "1", "null"]]);
}

#[test]
fn a_build_copies_wide_partitions_and_does_not_wait_for_a_hot_row() {
    let mut world = with(&["ALTER TABLE t WITH cdc = true"]);
    for row in 0..900 {
        world.ok(&format!("INSERT INTO t (p, c, g, v) VALUES ({}, {row}, {}, {row})", row.min(100), row % 3));
    }
    let mut key = 10;
    world.build_with(VIEW, |world| {
        key += 1;
        world.ok(&format!("UPDATE t SET g = {key} WHERE p = 100 AND c = 500"));
        assert!(world.error(ALL).message.contains("still being built"));
    });
    assert!(key < 100, "the batches grow");
    assert_eq!(world.rows_of(ALL).len(), 899);
    let all = Vec::from_iter((10..=key).map(|key| key.to_string())).join(", ");
    assert_eq!(world.rows_of(&format!("SELECT g FROM by_g WHERE g IN ({all})")), [[key.to_string()]]);
}

#[test]
fn a_write_to_too_many_view_partitions_is_refused_whole() {
    let mut world = with(&[]);
    for row in 0..1001 {
        world.ok(&format!("INSERT INTO t (p, c, g) VALUES (1, {row}, {row})"));
    }
    world.build(VIEW);
    let before = world.writes.len();
    assert!(world.error("DELETE FROM t WHERE p = 1").message.contains("fewer rows at a time"));
    assert_eq!(world.writes.len(), before);
    world.ok("DELETE FROM t WHERE p = 1 AND c < 900");
    assert_eq!(world.guesses, (1, 0));
    assert!(world.rows_of(ALL).is_empty());
}

#[test]
fn a_unique_index_refuses_duplicates_but_not_nulls_or_an_exchange() {
    let mut world = with(&[INDEX]);
    world.ok("INSERT INTO t (p, c, v) VALUES (1, 1, 1)");
    assert_eq!(world.guesses, (0, 0));
    world.ok("INSERT INTO t (p, c, v) VALUES (2, 2, 2)");
    world.ok("UPDATE t SET g = 0, v = null WHERE p = 3 AND c IN (1, 2)");
    for write in ["INSERT INTO t (p, c, v) VALUES (1, 2, 1)", "UPDATE t SET v = 9 WHERE p = 3 AND c IN (1, 2)"] {
        assert!(world.error(write).message.contains("unique index bank.one_v"));
    }
    world.ok(
        "BEGIN BATCH UPDATE t SET v = 2 WHERE p = 1 AND c = 1; UPDATE t SET v = 1 WHERE p = 2 AND c = 2; APPLY BATCH",
    );
    assert!(!world.prepare("SELECT * FROM t WHERE v = 2").unwrap().lists_partitions());
    assert_eq!(world.rows_of("SELECT p, c FROM t WHERE v = 2"), [["1", "1"]]);
    assert_eq!(world.guesses, (1, 0));
    assert_eq!(world.rows_of("SELECT count(*) FROM t WHERE v = 2 AND p = 2"), [["0"]]);
    assert!(world.rows_of("SELECT JSON * FROM t WHERE v = 9").is_empty());
    world
        .ok("BEGIN TRANSACTION LET r = (SELECT * FROM t WHERE v = 2); DELETE FROM t WHERE p = r.p; COMMIT TRANSACTION");
    world.ok("INSERT INTO t (p, c, v) VALUES (7, 7, 2)");
    world.ok("TRUNCATE t");
    world.ok("INSERT INTO t (p, c, v) VALUES (8, 8, 2)");
    world.build("DROP INDEX one_v");
    world.ok("INSERT INTO t (p, c, v) VALUES (9, 9, 2)");
}

#[test]
fn equal_values_collide_whatever_their_bytes() {
    let mut world = with(&[
        "CREATE TABLE d (p int PRIMARY KEY, v decimal, s text)",
        "CREATE UNIQUE INDEX ON d (v)",
        "CREATE UNIQUE INDEX ON d (s)",
    ]);
    world.ok("INSERT INTO d (p, v, s) VALUES (1, 1.0, '')");
    assert!(world.error("INSERT INTO d (p, v) VALUES (2, 1.00)").message.contains("d_v_idx"));
    assert!(world.error("INSERT INTO d (p, s) VALUES (2, '')").message.contains("d_s_idx"));
    assert!(
        world
            .error(&format!("INSERT INTO d (p, s) VALUES (2, '{}')", "x".repeat(70_000)))
            .message
            .contains("65535 bytes")
    );
    assert_eq!(world.rows_of("SELECT p FROM d WHERE s = ''"), [["1"]]);
}

const DUPLICATES: &str = "several rows have each of these values: 41, 42";

fn duplicates(world: &mut World) -> Option<String> {
    let schema = world.schema();
    let keyspace = &schema.keyspaces["bank"];
    let read = read_duplicates(&schema, keyspace, keyspace.unique_index("one_v").unwrap()).unwrap();
    assert_eq!(*read.keys[0].partition, *b"duplicates");
    duplicates_in(&world.run_body(&read.keys, &read.body))
}

/// A snapshot of the schema has the state of a build in hexadecimal digits.
fn quotes_duplicates(stored: &[u8]) -> bool {
    ["41, 42", "34312c203432"].iter().any(|values| String::from_utf8_lossy(stored).contains(values))
}

#[test]
fn the_duplicates_that_an_older_builder_has_stored_leave_the_schema() {
    let mut forms = std::collections::BTreeSet::new();
    // The number of earlier statements decides whether the failure is stored as a statement or in a snapshot.
    for (earlier, has_feed) in (0..12).map(|number| (number / 2, number % 2 == 1)) {
        let mut world = with(&[&format!("ALTER TABLE t WITH cdc = {has_feed}")]);
        world.ok(INDEX);
        for number in 0..earlier {
            world.ok(&format!("ALTER TABLE t WITH comment = '{number}'"));
        }
        let before = world.schema();
        let index = before.table("bank", "one_v.unique").unwrap();
        let ddl = |change| Ddl::View { keyspace: "bank".to_owned(), base: None, name: index.name.clone(), change };
        let failure = ddl(ViewChange::Advance(index.id, Build::Failed(DUPLICATES.to_owned())));
        world.run_body(&[schema_key(3)], &failure.encode(&before).unwrap());

        let (_, write) = world.writes.last().unwrap();
        let log = SchemaLog::open(write).unwrap();
        forms.insert((log.snapshot_version().is_some(), has_feed));
        let redacted = log.redacted().unwrap();
        assert!(quotes_duplicates(write) && !quotes_duplicates(&redacted));
        assert_eq!(Schema::newest(Some(&before), &redacted).unwrap(), Some(world.schema().redacted()));

        let is_stored = |world: &World| quotes_duplicates(&world.rows[&schema_key(3)].0[SOLE_ENTRY]);
        assert!(is_stored(&world));
        world.build("DELETE FROM t WHERE p = 1");
        assert!(!is_stored(&world));
        assert_eq!(duplicates(&mut world).as_deref(), Some(DUPLICATES));
        let body = ddl(ViewChange::Redact).encode(&before).unwrap();
        assert_eq!((body.version, &*body.bytes), (5, &b"\x81\xa4View\x94\xa4bank\xc0\xacone_v.unique\xa6Redact"[..]));
    }
    assert_eq!(forms.len(), 4);
}

#[test]
fn a_build_that_meets_duplicates_lists_them_and_can_be_repeated() {
    let mut world = with(&[
        "UPDATE t SET v = 41 WHERE p = 1 AND c IN (1, 2)",
        "UPDATE t SET v = 42 WHERE p IN (2, 3) AND c = 1",
        INDEX,
    ]);
    let build = |world: &World| world.schema().keyspaces["bank"].unique_index("one_v").unwrap().build();
    assert_eq!(build(&world), Build::Failed("several rows have the same value".to_owned()));
    assert_eq!(duplicates(&mut world).as_deref(), Some(DUPLICATES));
    assert!(!world.writes.iter().any(|(key, write)| *key == schema_key(3) && quotes_duplicates(write)));
    assert!(world.error("SELECT * FROM t WHERE v = 41").message.contains("its unique index is not built"));
    world.ok("DELETE FROM t WHERE p IN (1, 2) AND c = 1");
    world.build(INDEX);
    assert_eq!(build(&world), Build::Done);
}

#[test]
fn a_writer_that_has_not_learned_of_a_failed_build_finds_no_false_duplicate() {
    let mut world = with(&["UPDATE t SET v = 41 WHERE p = 1 AND c IN (1, 2)"]);
    let mut stale = None;
    world.build_with(INDEX, |world| {
        world.ok("DELETE FROM t WHERE p = 2");
        world.ok("UPDATE t SET v = 5 WHERE p = 2 AND c = 1");
        let claim = world.prepare("UPDATE t SET v = 5 WHERE p = 3 AND c = 1").unwrap();
        stale = claim.bind(&[], &world.schema()).unwrap().program;
    });
    world.ok("UPDATE t SET v = 41 WHERE p = 2 AND c = 1");
    world.run_program(*stale.unwrap()).unwrap();
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 3"), [["5"]]);
}

#[test]
fn if_not_exists_does_not_take_another_index_for_a_unique_one() {
    let mut world = with(&["CREATE INDEX plain ON t (g)", INDEX]);
    for name in ["plain", "one_v"] {
        let error = world.error(&format!("CREATE UNIQUE INDEX IF NOT EXISTS {name} ON t (g)"));
        assert!(error.message.contains("does not make this column unique"), "{error}");
    }
    world.ok("CREATE UNIQUE INDEX IF NOT EXISTS one_v ON t (v)");
}

#[test]
fn writes_wait_until_a_drop_is_confirmed() {
    for (creation, drop) in [(VIEW, "DROP MATERIALIZED VIEW by_g"), (INDEX, "DROP INDEX one_v")] {
        let mut world = with(&[creation]);
        let mut errors = Vec::new();
        world.build_with(drop, |world| errors.push(world.error("DELETE FROM t WHERE p = 1").message));
        assert_eq!(errors, [Pause::Drop.reason()]);
        world.ok("DELETE FROM t WHERE p = 1");
    }
}

#[test]
fn writes_wait_while_a_restore_builds_a_finished_index_again() {
    let mut schema = Schema::clone(&with(&[VIEW, INDEX]).schema());
    let pause = |schema: &Schema| schema.keyspaces["bank"].pause_of(schema.table("bank", "t").unwrap());
    schema.keyspaces["bank"].restart_build("by_g");
    assert_eq!(pause(&schema), None);
    schema.keyspaces["bank"].restart_build("one_v.unique");
    let index = schema.table("bank", "one_v.unique").unwrap();
    for build in [Build::Copying { through: None, rows: 0 }, Build::Failed(String::new()), Build::Done] {
        let expected = build.is_active().then_some(Pause::Restore);
        let change = ViewChange::Advance(index.id, build);
        let ddl = Ddl::View { keyspace: "bank".to_owned(), base: None, name: index.name.clone(), change };
        assert_eq!(pause(&apply_ddl(&schema, &ddl).unwrap().0), expected);
    }
}

#[test]
fn only_a_write_to_the_base_evades_its_views() {
    let world = with(&[]);
    let base = world.schema().table("bank", "t").unwrap().id;
    let read = "BEGIN TRANSACTION SELECT * FROM t WHERE p = 1; DELETE FROM accounts WHERE id = 1; COMMIT TRANSACTION";
    for (text, evades) in [("DELETE FROM t WHERE p = 1", true), (read, false)] {
        let bound = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap();
        assert_eq!(CqlSemantics.evades_views(&bound.body, &bound.keys, &|table| (table == base).then_some(1)), evades);
    }
}

#[test]
fn the_feed_has_each_row_before_and_after() {
    let mut world = with(&["ALTER TABLE t WITH cdc = true AND cdc_row_images = true"]);
    let schema = world.schema();
    for (write, images) in [
        ("INSERT INTO t (p, c, g) VALUES (1, 2, 3)", r#""before":null,"after":{"g":3}"#),
        ("UPDATE t SET v = 4 WHERE p = 1 AND c = 2", r#""before":{"g":3},"after":{"g":3,"v":4}"#),
        ("DELETE FROM t WHERE p = 1", r#""before":{"g":3,"v":4},"after":null"#),
    ] {
        world.ok(write);
        assert_eq!(world.guesses, (0, 0));
        let (key, write) = world.writes.last().unwrap();
        let (_, part) = members_of(write).unwrap().next().unwrap();
        let mut out = String::from("[");
        ChangeJson::new("bank", schema.table("bank", "t").unwrap())
            .put_write(&mut out, &key.partition, world.now(), part)
            .unwrap();
        assert!(
            out.ends_with(&format!(r#",{{"op":"row","keyspace":"bank","table":"t","key":{{"p":1,"c":2}},{images}}}"#)),
            "{out}"
        );
    }
}
