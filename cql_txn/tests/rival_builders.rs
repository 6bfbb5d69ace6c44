//! Two nodes build one view, because each takes the other for down.

use crate::world::World;
use cql_txn::program::{BuildTask, Builder, TaskResult};
use cql_txn::{Build, CqlSemantics};
use protocol::{Micros, Semantics, TxnKind};

#[test]
fn two_builders_get_through_a_partition_that_takes_several_reports() {
    let mut world = World::new();
    world.ok("CREATE TABLE wide (p int, c int, g int, PRIMARY KEY (p, c))");
    for c in 0..100 {
        world.ok(&format!("INSERT INTO wide (p, c, g) VALUES (1, {c}, 7)"));
    }
    world.ok("CREATE MATERIALIZED VIEW by_g AS SELECT * FROM wide \
              WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c)");
    let mut builders = [u64::MAX; 2].map(Builder::new);
    for step in 0..400 {
        // A report is due at every step, and after each it is the other's turn.
        let now = Micros::from_secs(5 * step);
        let schema = world.schema();
        let builder = &mut builders[usize::from(schema.version.is_multiple_of(2))];
        let result = match builder.poll(now, &schema, &|_, _, _| true) {
            Some(BuildTask::List(list, body)) => world.list(&list, body.as_ref()),
            Some(BuildTask::Transact(bound)) => TaskResult::Executed(world.run_body(&bound.keys, &bound.body)),
            // It waits for the other to report again.
            None => continue,
        };
        builder.on_result(now, result);
    }
    assert_eq!(world.schema().table("bank", "by_g").unwrap().build(), Build::Done);
    assert_eq!(world.rows_of("SELECT c FROM by_g WHERE g = 7").len(), 100);
}

#[test]
fn a_build_scouts_narrow_partitions_while_it_lists_them_and_fills_no_cache() {
    let mut world = with_announced_view();
    for p in 2..=100 {
        world.ok(&format!("INSERT INTO narrow (p, g) VALUES ({p}, 7)"));
    }
    let mut builder = Builder::new(u64::MAX);
    let mut batches = 0;
    while let Some(task) = builder.poll(Micros(0), &world.schema(), &|_, _, _| true) {
        let result = match task {
            BuildTask::List(list, body) => {
                let listed = world.list(&list, body.as_ref());
                world.ok("UPDATE narrow SET g = 8 WHERE p = 50");
                world.ok("DELETE FROM narrow WHERE p = 51");
                listed
            }
            BuildTask::Transact(bound) => {
                assert_eq!(bound.kind, TxnKind::Write, "no transaction scouts");
                batches += usize::from(CqlSemantics.is_bulk(&bound.body));
                TaskResult::Executed(world.run_body(&bound.keys, &bound.body))
            }
        };
        builder.on_result(Micros(0), result);
    }
    assert_eq!(batches, 3);
    assert_eq!([7, 8].map(|g| world.rows_of(&format!("SELECT p FROM by_g WHERE g = {g}")).len()), [98, 1]);
}

#[test]
fn a_value_that_moves_while_the_rows_are_read_ahead_is_no_duplicate() {
    let mut world = World::with("CREATE TABLE t (p int PRIMARY KEY, u int)", &[]);
    world.ok("INSERT INTO t (p, u) VALUES (1, 7)");
    world.ok("INSERT INTO t (p, u) VALUES (2, 8)");
    world.ok("CREATE UNIQUE INDEX by_u ON t (u)");
    let mut builder = Builder::new(u64::MAX);
    while let Some(task) = builder.poll(Micros(0), &world.schema(), &|_, _, _| true) {
        let result = match task {
            BuildTask::List(list, body) => {
                let TaskResult::Listed(mut read) = world.list(&list, body.as_ref()) else { unreachable!() };
                world.ok("BEGIN BATCH UPDATE t SET u = 8 WHERE p = 1; UPDATE t SET u = 7 WHERE p = 2; APPLY BATCH");
                let TaskResult::Listed(mut later) = world.list(&list, body.as_ref()) else { unreachable!() };
                read.parts[1] = later.parts.remove(1);
                TaskResult::Listed(read)
            }
            BuildTask::Transact(bound) => TaskResult::Executed(world.run_body(&bound.keys, &bound.body)),
        };
        builder.on_result(Micros(0), result);
    }
    assert!(world.schema().tables().all(|(_, table)| table.build() == Build::Done));
    assert_eq!(world.rows_of("SELECT p FROM t WHERE u = 7"), [["2"]]);
}

/// A table with one row, and its view `by_g`.
fn with_announced_view() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE narrow (p int PRIMARY KEY, g int)");
    world.ok("INSERT INTO narrow (p, g) VALUES (1, 7)");
    world.ok("CREATE MATERIALIZED VIEW by_g AS SELECT * FROM narrow \
              WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p)");
    world
}

#[test]
fn a_builder_takes_over_only_while_the_one_before_it_makes_no_progress() {
    let mut world = with_announced_view();
    let mut builder = Builder::new(u64::MAX);
    builder.set_rank(2);
    let mut seconds_at_work = Vec::new();
    for second in 0..60 {
        let now = Micros::from_secs(second);
        while let Some(task) = builder.poll(now, &world.schema(), &|_, _, _| true) {
            seconds_at_work.push(second);
            let result = match task {
                BuildTask::List(list, body) => world.list(&list, body.as_ref()),
                BuildTask::Transact(bound) => TaskResult::Executed(world.run_body(&bound.keys, &bound.body)),
            };
            builder.on_result(now, result);
        }
    }
    seconds_at_work.dedup();
    assert_eq!(seconds_at_work, [4], "it waits once for each of the two, and not again for the next stage");
    assert_eq!(world.schema().table("bank", "by_g").unwrap().build(), Build::Done);
}

#[test]
fn each_further_builder_waits_only_for_a_first_report_of_the_one_before() {
    let mut world = with_announced_view();
    let mut first = Builder::new(u64::MAX);
    while world.schema().table("bank", "by_g").unwrap().build() == Build::Announced {
        let Some(BuildTask::Transact(bound)) = first.poll(Micros(0), &world.schema(), &|_, _, _| true) else {
            panic!("the first builder does not begin the copy")
        };
        first.on_result(Micros(0), TaskResult::Executed(world.run_body(&bound.keys, &bound.body)));
    }
    let takes_over_at = |rank| {
        let mut builder = Builder::new(u64::MAX);
        builder.set_rank(rank);
        (0..60).find(|second| builder.poll(Micros::from_secs(*second), &world.schema(), &|_, _, _| true).is_some())
    };
    assert_eq!([1, 2, 3].map(takes_over_at), [Some(15), Some(22), Some(29)]);
}

/// How long a builder pauses after its first batch, if that takes `elapsed` while clients get `requests` answers.
fn pause_after_batch(rate: u64, elapsed: Micros, requests: u64) -> Micros {
    let mut world = with_announced_view();
    let mut builder = Builder::new(rate);
    builder.set_requests(1000);
    loop {
        let result = match builder.poll(Micros(0), &world.schema(), &|_, _, _| true).expect("a task") {
            BuildTask::List(list, body) => world.list(&list, body.as_ref()),
            BuildTask::Transact(bound) if CqlSemantics.is_bulk(&bound.body) => {
                builder.set_requests(1000 + requests);
                builder.on_result(elapsed, TaskResult::Executed(world.run_body(&bound.keys, &bound.body)));
                break;
            }
            BuildTask::Transact(bound) => TaskResult::Executed(world.run_body(&bound.keys, &bound.body)),
        };
        builder.on_result(Micros(0), result);
    }
    let resume_at = builder.resume_at();
    assert!(builder.poll(resume_at - Micros(1), &world.schema(), &|_, _, _| true).is_none());
    assert!(builder.poll(resume_at, &world.schema(), &|_, _, _| true).is_some());
    resume_at - elapsed
}

#[test]
fn a_build_pauses_only_for_clients_and_for_its_rate() {
    let ms = Micros::from_millis;
    let rate = 32 << 20;
    assert_eq!([0, 4, 1000].map(|requests| pause_after_batch(rate, ms(5), requests)), [ms(0), ms(8), ms(15)]);
    assert_eq!(pause_after_batch(rate, ms(200), 1000), ms(60), "a task that waits for distant replicas");
    assert!(pause_after_batch(10, ms(5), 0) > ms(1000));
}
