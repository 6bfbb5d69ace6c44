//! Jobs that change rows by a condition, and those that check constraints and erase dropped columns.

use crate::world::World;
use cql_txn::program::{BuildTask, Builder, JobRights, TaskResult};
use cql_txn::{CqlSemantics, Job, JobState};
use protocol::{Micros, Semantics};

const TABLE: &str = "CREATE TABLE t (p int, c int, a int, b text, PRIMARY KEY (p, c))";

/// Partition `p` has the rows from 0 to `p`.
fn filled(partitions: i32, statements: &[&str]) -> World {
    let mut world = World::with(TABLE, statements);
    for (p, c) in (0..partitions).flat_map(|p| (0..=p).map(move |c| (p, c))) {
        world.ok(&format!("INSERT INTO t (p, c, a) VALUES ({p}, {c}, {})", 100 * p + c));
    }
    world
}

fn job(world: &World, name: &str) -> Job {
    world.schema().keyspaces["bank"].job(name).expect(name).1
}

fn column(world: &mut World, select: &str) -> String {
    let keys = Vec::from_iter((0..60).map(|key| key.to_string())).join(", ");
    let mut values = world.rows_of(&format!("{select} WHERE p IN ({keys})")).concat();
    values.sort();
    values.join(" ")
}

#[test]
fn an_update_changes_the_rows_that_pass_its_filter() {
    let mut world = filled(3, &[]);
    world.ok("UPDATE t SET b = 'set' WHERE p = 2 AND c = 1");
    world.build("CREATE JOB j AS UPDATE t SET a = a * 2, b = 'new' WHERE b IS NULL AND a > 100");
    assert_eq!(column(&mut world, "SELECT a FROM t"), "0 100 201 202 400 404");
    assert_eq!(column(&mut world, "SELECT b FROM t"), "new new new null null set");
    let done = job(&world, "j");
    assert_eq!((done.state, done.progress.read, done.progress.changed), (JobState::Done, 6, 3));
}

#[test]
fn a_job_that_names_its_partitions_reads_no_other() {
    let mut world = filled(20, &[]);
    world.build("CREATE JOB j AS DELETE FROM t WHERE p IN (2, 3) AND c > 0");
    assert_eq!((job(&world, "j").progress.read, job(&world, "j").progress.changed), (7, 5));
    assert_eq!(world.rows_of("SELECT a FROM t WHERE p IN (2, 3)").concat(), ["200", "300"]);
}

#[test]
fn each_row_has_one_turn_under_rival_builders_and_lost_answers() {
    let mut world = filled(40, &[]);
    world.ok("CREATE JOB j AS UPDATE t SET a += 1");
    let mut builders = [(); 2].map(|()| Builder::new(u64::MAX));
    let mut late = Vec::new();
    for turn in 0.. {
        assert!(turn < 2000, "the job ends");
        let now = Micros::from_secs(turn);
        let builder = &mut builders[turn as usize % 5 / 3];
        builder.set_job_rights(JobRights::Unchecked);
        let result = match builder.poll(now, &world.schema(), &|_, _, _| true) {
            None if job(&world, "j").state == JobState::Done => break,
            None => continue,
            Some(BuildTask::List(list, body)) => world.list(&list, body.as_ref()),
            Some(BuildTask::Transact(bound)) => {
                let result = world.run_body(&bound.keys, &bound.body);
                late.push(bound);
                if turn % 7 == 3 { TaskResult::Failed } else { TaskResult::Executed(result) }
            }
        };
        builder.on_result(now, result);
    }
    for bound in late {
        world.run_body(&bound.keys, &bound.body);
    }
    for p in 0..40 {
        let expected = Vec::from_iter((0..=p).map(|c| (100 * p + c + 1).to_string()));
        assert_eq!(world.rows_of(&format!("SELECT a FROM t WHERE p = {p}")).concat(), expected);
    }
    assert_eq!(job(&world, "j").progress.changed, 820);
}

#[test]
fn a_job_passes_over_the_partitions_that_need_no_change() {
    for (table, columns, rest) in [
        ("CREATE TABLE t (p int PRIMARY KEY, a int)", "p, a", ""),
        ("CREATE TABLE t (p int, c int, s int STATIC, a int, PRIMARY KEY (p, c))", "p, a, c", ", 1"),
    ] {
        let mut world = World::with(table, &[]);
        for p in 0..1000 {
            world.ok(&format!("INSERT INTO t ({columns}) VALUES ({p}, {}{rest})", p % 100));
        }
        world.ok("CREATE JOB j AS UPDATE t SET a += 1000 WHERE a = 7");
        let mut builder = Builder::new(u64::MAX);
        builder.set_job_rights(JobRights::Unchecked);
        let mut keys = 0;
        for turn in 0.. {
            let now = Micros::from_secs(turn);
            let result = match builder.poll(now, &world.schema(), &|_, _, _| true) {
                None => break,
                Some(BuildTask::List(list, body)) => {
                    let listed = world.list(&list, body.as_ref());
                    world.ok(&format!("INSERT INTO t ({columns}) VALUES (107, 8{rest})"));
                    listed
                }
                Some(BuildTask::Transact(bound)) => {
                    keys += if CqlSemantics.is_bulk(&bound.body) { bound.keys.len() } else { 0 };
                    let result = world.run_body(&bound.keys, &bound.body);
                    if turn % 4 == 3 { TaskResult::Failed } else { TaskResult::Executed(result) }
                }
            };
            builder.on_result(now, result);
        }
        let done = job(&world, "j");
        assert_eq!((done.state, done.progress.read, done.progress.changed), (JobState::Done, 1000, 9));
        assert_eq!(world.rows_of("SELECT a FROM t WHERE p IN (7, 8, 107)").concat(), ["1007", "8", "8"]);
        assert!((10..100).contains(&keys), "its batches have had {keys} keys");
    }
}

#[test]
fn a_job_sees_the_writes_between_its_batches() {
    let mut world = filled(10, &[]);
    let mut added = 0;
    world.build_with("CREATE JOB j AS UPDATE t SET a += 1000", |world| {
        world.ok("BEGIN TRANSACTION UPDATE t SET a += 1 WHERE p = 9 AND c = 9; COMMIT TRANSACTION");
        added += 1;
    });
    assert_eq!(world.rows_of("SELECT a FROM t WHERE p = 9 AND c = 9"), [[(1909 + added).to_string()]]);
}

#[test]
fn a_job_maintains_views_and_stops_at_a_duplicate() {
    let view = "CREATE MATERIALIZED VIEW v AS SELECT * FROM t WHERE a IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL \
                PRIMARY KEY (a, p, c)";
    let mut world = filled(4, &[view, "CREATE UNIQUE INDEX ON t (b)"]);
    world.build("CREATE JOB j AS UPDATE t SET a = 7 WHERE c = 1");
    assert_eq!(world.rows_of("SELECT p FROM v WHERE a IN (7, 101)").concat(), ["1", "2", "3"]);
    world.build("CREATE JOB same AS UPDATE t SET b = 'x' WHERE c = 2");
    assert_eq!((job(&world, "same").state, job(&world, "same").progress.changed), (JobState::Failed, 1));
    world.build("CREATE JOB clear AS DELETE b FROM t");
    world.build("RESUME JOB same");
    assert_eq!((job(&world, "same").state, job(&world, "same").progress.changed), (JobState::Done, 2));
    assert_eq!(column(&mut world, "SELECT b FROM t").matches('x').count(), 1);
}

#[test]
fn a_job_makes_no_expiring_row_permanent() {
    let mut world = filled(1, &["CREATE TABLE copy (a int PRIMARY KEY, p int, b text)"]);
    world.ok("INSERT INTO t (p, c, a) VALUES (1, 0, 5) USING TTL 100");
    world.build("CREATE JOB fill AS UPDATE t SET b = 'x'");
    world.build("CREATE JOB j AS INSERT INTO copy SELECT a, p, b FROM t");
    assert_eq!(world.rows_of("SELECT p, b FROM copy WHERE a IN (0, 5)").concat(), ["0", "x", "1", "x"]);
    world.wait(101);
    assert_eq!(column(&mut world, "SELECT p FROM t"), "0");
    assert_eq!(world.rows_of("SELECT p FROM copy WHERE a IN (0, 5)"), [["0"]]);
}

#[test]
fn a_job_refuses_to_give_the_elements_of_a_collection_one_expiry() {
    let mut world = World::with("CREATE TABLE t (p int PRIMARY KEY, m map<int, int>)", &["CREATE TABLE copy LIKE t"]);
    world.ok("INSERT INTO t (p, m) VALUES (1, {1: 1})");
    world.ok("UPDATE t USING TTL 100 SET m[2] = 2 WHERE p = 1");
    world.build("CREATE JOB more AS UPDATE t SET m += {3: 3}");
    world.build("CREATE JOB j AS INSERT INTO copy SELECT * FROM t");
    assert_eq!((job(&world, "more").state, job(&world, "j").state), (JobState::Done, JobState::Failed));
    world.wait(101);
    world.build("RESUME JOB j");
    assert_eq!(world.rows_of("SELECT toJson(m) FROM copy WHERE p = 1"), [[r#"{"1": 1, "3": 3}"#]]);
}

#[test]
fn an_insert_with_if_not_exists_keeps_the_rows_of_its_table() {
    let mut world = filled(3, &["CREATE TABLE copy (c int, a int, b text, PRIMARY KEY (c, a))"]);
    world.ok("INSERT INTO copy (c, a, b) VALUES (1, 201, 'newer')");
    world.build("CREATE JOB j AS INSERT INTO copy SELECT c, a, b FROM t WHERE c > 0 IF NOT EXISTS");
    let rows = world.rows_of("SELECT a, b FROM copy WHERE c IN (0, 1, 2)");
    assert_eq!(rows, [["101", "null"], ["201", "newer"], ["202", "null"]]);
    assert_eq!(job(&world, "j").progress.changed, 2);
}

#[test]
fn a_cancelled_job_changes_no_further_row() {
    let mut world = filled(40, &[]);
    let mut tasks = 0;
    world.build_with("CREATE JOB j AS UPDATE t SET b = 'x'", |world| {
        tasks += 1;
        if tasks == 6 {
            world.ok("CANCEL JOB j");
        }
    });
    let changed = column(&mut world, "SELECT b FROM t").matches('x').count() as u64;
    assert!((1..820).contains(&changed));
    assert_eq!((job(&world, "j").state, job(&world, "j").progress.changed), (JobState::Cancelled, changed));
    assert!(world.error("RESUME JOB j").message.contains("cancelled"));
    world.ok("DROP JOB j");
    world.ok("DROP JOB IF EXISTS j");
}

#[test]
fn the_schema_has_no_value_of_a_job() {
    let mut world = filled(1, &[]);
    world.ok("CREATE JOB j AS DELETE FROM t WHERE b = 'ann@example.org'");
    assert_eq!(job(&world, "j").statement().unwrap().shown, "DELETE FROM bank.t WHERE b = ?");
    let stored = &world.rows[&cql_txn::schema_key(3)].0[protocol::SOLE_ENTRY];
    assert!(!stored.windows(4).any(|bytes| bytes == b"ann@"));
}

#[test]
fn what_a_job_cannot_do_is_refused() {
    let mut world = filled(
        1,
        &[
            "CREATE TABLE q (k int PRIMARY KEY, v int) WITH transactional_mode = 'off'",
            "CREATE TABLE s (p int, c int, s int STATIC, u uuid, PRIMARY KEY (p, c))",
        ],
    );
    world.ok("CREATE JOB running AS UPDATE t SET a = 1");
    for (text, part) in [
        ("UPDATE t SET a = 1", "CREATE JOB"),
        ("UPDATE t SET a = 1 WHERE b = 'x'", "CREATE JOB"),
        ("INSERT INTO s (p, c) SELECT p, c FROM t", "CREATE JOB"),
        ("CREATE JOB j AS UPDATE q SET v = 1", "transactional_mode"),
        ("CREATE JOB j AS UPDATE s SET s = 1", "static"),
        ("CREATE JOB j AS DELETE FROM s WHERE p = 1", "static values"),
        ("CREATE JOB j AS UPDATE s SET u = uuid()", "uuid()"),
        ("CREATE JOB j AS UPDATE t SET p = 1", "key"),
        ("CREATE JOB j AS UPDATE t SET a = ?", "bind markers"),
        ("CREATE JOB j AS UPDATE t USING TIMESTAMP 1 SET a = 1", "TIMESTAMP"),
        ("CREATE JOB j AS DELETE FROM t WHERE nothing = 1", "nothing"),
        ("CREATE JOB j AS INSERT INTO t SELECT * FROM t", "own rows"),
        ("CREATE JOB j WITH speed = 1 AS DELETE FROM t", "rows_per_second"),
        ("CREATE JOB running AS DELETE FROM t", "exists"),
        ("DROP JOB running", "cancel it first"),
        ("ALTER TABLE t DROP a", "job bank.running uses"),
    ] {
        let error = world.error(text);
        assert!(error.message.contains(part), "{text}: {error}");
    }
}

#[test]
fn a_job_fails_once_its_other_table_is_truncated() {
    let mut world = filled(3, &["CREATE TABLE copy (a int PRIMARY KEY)"]);
    world.ok("CREATE JOB j AS INSERT INTO copy SELECT a FROM t");
    world.build("TRUNCATE copy");
    assert_eq!(job(&world, "j").state, JobState::Failed);
}

#[test]
fn the_values_of_a_dropped_column_leave_the_rows() {
    let mut world = filled(3, &[]);
    world.ok("UPDATE t SET b = 'a secret' WHERE p = 2 AND c IN (0, 5)");
    let has_secret = |world: &World| {
        let mut values = world.rows.values().flat_map(|rows| rows.0.values());
        values.any(|value| value.windows(6).any(|bytes| bytes == b"secret"))
    };
    world.ok("ALTER TABLE t DROP b");
    assert!(has_secret(&world));
    let mut builder = Builder::new(u64::MAX);
    world.run_builder(&mut builder, Micros(0), |_| {});
    world.run_builder(&mut builder, Micros::from_secs(61), |_| {});
    world.purge();
    assert!(!has_secret(&world));
    assert_eq!(column(&mut world, "SELECT a FROM t"), "0 100 101 200 201 202");
    assert_eq!(world.schema().jobs().count(), 0);
}

#[test]
fn a_job_copies_a_number_of_zero_bytes() {
    let mut world = filled(2, &["CREATE TABLE copy (p int, c int, a int, other int, PRIMARY KEY (p, c))"]);
    world.ok("UPDATE t SET a = blobAsInt(0x) WHERE p = 1 AND c = 0");
    world.build("CREATE JOB one AS INSERT INTO copy SELECT p, c, a FROM t");
    world.build("CREATE JOB two AS UPDATE copy SET other = a");
    let rows = world.rows_of("SELECT intAsBlob(a), intAsBlob(other) FROM copy WHERE p = 1");
    assert_eq!(rows, [["", ""], ["00000065", "00000065"]]);
}
