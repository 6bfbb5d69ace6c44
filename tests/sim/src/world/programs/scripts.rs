//! Scripted programs and builds. Each script passes, and fails with the bugs that it is about.

use super::super::{World, stream};
use crate::cql::programs::{Catalog, KEYSPACE, Request};
use crate::layout::Layout;
use crate::options::{Generator, Options, TICK};
use crate::reshape::Founding;
use crate::script::{Ruling, Setting};
use cql_txn::Build;
use protocol::message::{Message, Verb};
use protocol::{Mutant, NodeId, TxnKind};

const VIEW: &str = "owners_by_g";
const INDEX: &str = "owners_u.unique";
const FOLLOWS_REFERENCE: &str = "BEGIN TRANSACTION LET r0 = (SELECT * FROM owners WHERE p = 0); \
                                  UPDATE owners SET g = 3 WHERE p = r0.n; COMMIT TRANSACTION";

struct Scene {
    world: World<'static>,
}

impl Scene {
    /// Three nodes and one owner. If `has_views`, all views and indexes are built and the tables have row images.
    fn new(has_views: bool, mutant: Option<Mutant>) -> Self {
        Self::of(Catalog::draw(&mut stream(7, 0), mutant), has_views, mutant)
    }

    fn of(catalog: Catalog, has_views: bool, mutant: Option<Mutant>) -> Self {
        let calm = Setting { mutant, ..Setting::default() }.options();
        let mut options = Options { generator: Generator::Reshape, has_programs: true, ..calm };
        let founding = Founding { layout: Layout::Three, ..Founding::new(3, 3) };
        options.found(founding.with_catalog(catalog, || has_views));
        let mut scene = Self { world: World::new(7, options, None) };
        scene.world.programs.builders.rate = u64::MAX;
        scene.world.programs.builders.rival = None;
        scene.world.await_stable();
        scene.world.poll_builders();
        scene.run("INSERT INTO owners (p, g, n, u) VALUES (0, 1, 1, 5)");
        scene
    }

    fn until(&mut self, is_reached: impl Fn(&World<'_>) -> bool) {
        let deadline = self.world.time + 10_000 * TICK;
        while !is_reached(&self.world) && self.world.ghost.violation.is_none() {
            assert!(self.world.time < deadline, "the script's next event has not happened\n{}", self.world.counters);
            self.world.run_until(self.world.time + TICK);
        }
    }

    /// Runs a request with an id up to its first write, which is bound and waits for [`Self::release`].
    fn hold(&mut self, texts: &[&str]) -> u32 {
        let number = self.world.programs.session_count;
        self.world.open_session(NodeId(2), Request::of(texts.iter().map(|text| (*text).to_owned()), true), 1_000_000);
        self.until(|world| world.programs.sessions[&number].delay == 0);
        number
    }

    fn release(&mut self, number: u32) {
        self.world.resume_session(number);
        self.until(|world| !world.programs.sessions.contains_key(&number));
    }

    fn run(&mut self, text: &str) {
        let number = self.world.programs.session_count;
        self.world.open_session(NodeId(1), Request::of([text.to_owned()], false), 0);
        self.until(|world| !world.programs.sessions.contains_key(&number));
    }

    fn create(&mut self, name: &str) {
        let text = self.world.catalog().creation(name);
        self.world.run_ddl(NodeId(1), &text);
    }

    /// Runs until the first node knows that the build has reached `stage`.
    fn await_build(&mut self, name: &str, stage: &Build) {
        self.until(|world| world.hosts[0].published.table(KEYSPACE, name).is_some_and(|view| view.build() >= *stage));
    }
}

/// Without a bug the script must pass and count the `event`. With each of `mutants` its checker must fail.
fn check(has_views: bool, event: &str, mutants: &[(Mutant, &str)], script: impl Fn(&mut Scene)) {
    check_scene(|mutant| Scene::new(has_views, mutant), event, mutants, script);
}

fn check_scene(
    scene: impl Fn(Option<Mutant>) -> Scene,
    event: &str,
    mutants: &[(Mutant, &str)],
    script: impl Fn(&mut Scene),
) {
    let run = |mutant| {
        let mut scene = scene(mutant);
        script(&mut scene);
        scene.world.finish_programs();
        scene.world.run_until(scene.world.time + 100 * TICK);
        scene.world.judge_programs();
        scene.world.report(0)
    };
    let clean = run(None);
    assert_eq!(clean.violation, None);
    assert!(clean.counters.get(&format!("programs: {event}")) > 0, "{}", clean.counters);
    for (mutant, checker) in mutants {
        let violation = run(Some(*mutant)).violation;
        assert_eq!(violation.as_ref().map(|found| found.checker), Some(*checker), "{mutant:?}: {violation:?}");
    }
}

#[test]
fn a_wrong_guess_has_no_effect_and_leaves_the_request_id_unused() {
    let mutants = [(Mutant::WrongGuessApplied, "T-REPLAY"), (Mutant::MissUsesRequestId, "T-REPLAY")];
    check(false, "miss with a request id", &mutants, |scene| {
        let guess = scene.hold(&[FOLLOWS_REFERENCE]);
        scene.run("UPDATE owners SET n = 2 WHERE p = 0");
        scene.release(guess);
    });
}

#[test]
fn an_insert_over_a_row_moves_it_in_the_view_and_shows_both_images() {
    let mutants = [
        (Mutant::ViewKeepsOldRow, "T-VIEW"),
        (Mutant::ImageLacksOldRow, "T-IMAGE"),
        (Mutant::MissForgotten, "T-FINISH"),
    ];
    check(true, "image compared", &mutants, |scene| scene.run("INSERT INTO owners (p, g) VALUES (0, 2)"));
}

#[test]
fn a_program_that_learns_of_row_images_after_a_miss_gives_them() {
    check(false, "image compared", &[], |scene| {
        let guess = scene.hold(&[FOLLOWS_REFERENCE]);
        scene.world.run_ddl(NodeId(1), "ALTER TABLE lists.owners WITH cdc = true AND cdc_row_images = true");
        scene.until(|world| world.hosts[1].published.tables().any(|(_, table)| table.has_row_images()));
        scene.run("UPDATE owners SET n = 2 WHERE p = 0");
        scene.release(guess);
    });
}

#[test]
fn a_second_row_cannot_take_a_unique_value() {
    check(true, "duplicate refused", &[(Mutant::UniquenessUnchecked, "T-UNIQUE")], |scene| {
        scene.run("INSERT INTO owners (p, u) VALUES (1, 5)");
    });
}

/// The coordinator is cut off after its PreAccept, so another node executes the transfer. With views, it is a program.
#[test]
fn a_recovered_transfer_that_a_strict_table_refuses_has_no_effect() {
    let credits = [format!("n += {} WHERE p = 0", i64::MAX), "n += 1 WHERE p = 2".to_owned()];
    for (has_views, credit) in [false, true].into_iter().flat_map(|has_views| credits.clone().map(|of| (has_views, of)))
    {
        let scene = |mutant| Scene::of(Catalog::draw(&mut stream(7, 0), mutant), has_views, mutant);
        check_scene(scene, "refused by a strict table", &[(Mutant::StrictTableWraps, "T-REPLAY")], |scene| {
            scene.run("INSERT INTO owners (p, n) VALUES (1, 1)");
            let debit = "UPDATE owners SET n -= 1 WHERE p = 1";
            let transfer =
                scene.hold(&[&format!("BEGIN TRANSACTION {debit}; UPDATE owners SET {credit}; COMMIT TRANSACTION")]);
            scene.world.network.rule = Some(Box::new(|from, to, message| match message {
                Message::Request(request) if matches!(request.verb, Verb::PreAccept(_)) => Ruling::Pass,
                _ if from == NodeId(2) || to == NodeId(2) => Ruling::Drop,
                _ => Ruling::Pass,
            }));
            let executed = |world: &World<'_>| {
                let writes =
                    world.ghost.txns.iter().filter(|(id, _)| id.node() == NodeId(2) && id.kind() == TxnKind::Write);
                writes.filter(|(_, txn)| txn.outcome.is_some()).count()
            };
            let before = executed(&scene.world);
            scene.world.resume_session(transfer);
            scene.until(|world| executed(world) > before);
            assert!(scene.world.counters.iter().any(|(name, count)| name.starts_with("recovery ") && count > 0));
            scene.world.network.rule = None;
        });
    }
}

#[test]
fn a_commit_fails_if_a_row_has_changed_since_it_was_read() {
    check(false, "conflict", &[(Mutant::CommitSkipsDigests, "T-REPLAY")], |scene| {
        let commit = scene.hold(&["SELECT * FROM owners WHERE p = 0", "UPDATE owners SET n = 1 WHERE p = 1"]);
        scene.run("UPDATE owners SET n = 2 WHERE p = 0");
        scene.release(commit);
    });
}

#[test]
fn only_the_build_on_a_new_and_unused_table_gives_writers_no_grace() {
    for (is_new, is_written) in [(true, false), (true, true), (false, false)] {
        let mut scene = Scene::new(false, None);
        scene.world.run_ddl(NodeId(1), "TRUNCATE lists.owners");
        scene.world.run_until(scene.world.time + if is_new { 500 } else { 11_000 } * TICK);
        if is_written {
            scene.run("INSERT INTO owners (p, g) VALUES (0, 1)");
        }
        let began = scene.world.time;
        scene.create(VIEW);
        scene.await_build(VIEW, &Build::Copying { through: None, rows: 0 });
        let ticks = (scene.world.time - began) / TICK;
        assert_eq!(ticks < 300, is_new && !is_written, "{ticks}");
    }
}

#[test]
fn a_write_from_before_a_view_is_refused_after_its_build() {
    let mutants = [(Mutant::StaleWriterAdmitted, "T-VIEW"), (Mutant::BuildSkipsFence, "T-VIEW")];
    check(false, "stale writer refused", &mutants, |scene| {
        let stale = scene.hold(&["UPDATE owners SET g = 2 WHERE p = 0"]);
        scene.create(VIEW);
        scene.await_build(VIEW, &Build::Done);
        scene.release(stale);
    });
}

#[test]
fn a_write_from_before_a_view_leaves_no_row_of_a_newer_writer_behind() {
    check(false, "view built", &[(Mutant::BuildSkipsAnnouncement, "T-VIEW")], |scene| {
        let stale = scene.hold(&["DELETE FROM owners WHERE p = 0"]);
        scene.create(VIEW);
        scene.await_build(VIEW, &Build::Announced);
        scene.run("UPDATE owners SET g = 2 WHERE p = 0");
        scene.release(stale);
    });
}

#[test]
fn a_build_accepts_the_entry_that_a_writer_has_added() {
    check(false, "index built", &[(Mutant::OwnEntryFailsBuild, "T-UNIQUE")], |scene| {
        scene.create("owners");
        scene.await_build(INDEX, &Build::Copying { through: None, rows: 0 });
        scene.run("UPDATE owners SET u = 6 WHERE p = 0");
    });
}

#[test]
fn a_build_fails_if_two_rows_have_one_value() {
    check(false, "build failed", &[], |scene| {
        scene.create("owners");
        scene.await_build(INDEX, &Build::Copying { through: None, rows: 0 });
        scene.run("INSERT INTO owners (p, u) VALUES (1, 5)");
    });
}

#[test]
fn a_build_goes_on_after_a_task_has_timed_out() {
    check(false, "build task failed", &[(Mutant::BuildNeverRetries, "T-FINISH")], |scene| {
        scene.create(VIEW);
        scene.until(|world| !world.programs.waiters.is_empty());
        for node in [2, 3] {
            scene.world.stall_syncs(NodeId(node), true);
        }
        scene.until(|world| world.programs.waiters.is_empty());
        for node in [2, 3] {
            scene.world.stall_syncs(NodeId(node), false);
        }
    });
}

#[test]
fn a_write_leaves_out_a_dropped_view_only_after_its_last_reader() {
    check(true, "write paused", &[(Mutant::DropSkipsFence, "T-DROP")], |scene| {
        scene.world.network.rule = Some(Box::new(|_, _, message| match message {
            Message::Reply(reply) if reply.txn_id.kind() == TxnKind::Read && reply.txn_id.node() == NodeId(3) => {
                Ruling::Hold
            }
            _ => Ruling::Pass,
        }));
        scene.world.open_session(NodeId(3), Request::of([format!("SELECT * FROM {VIEW} WHERE g = 1")], false), 0);
        scene.until(|world| world.network.held.len() >= 2);
        scene.world.run_ddl(NodeId(1), &format!("DROP MATERIALIZED VIEW lists.{VIEW}"));
        scene.until(|world| world.hosts[0].published.table(KEYSPACE, VIEW).is_none());
        scene.world.open_session(NodeId(1), Request::of(["UPDATE owners SET g = 2 WHERE p = 0".to_owned()], false), 0);
        scene.world.run_until(scene.world.time + 300 * TICK);
        scene.world.network.rule = None;
        scene.world.release_held(|_, _, _| true);
    });
}

#[test]
fn blocked_writes_to_another_keyspace_delay_neither_the_build_nor_the_drop_of_a_view() {
    check(false, "view built", &[], |scene| {
        let change_schema = |scene: &mut Scene, text: &str| {
            let before = scene.world.hosts[0].published.version;
            scene.world.run_ddl(NodeId(1), text);
            scene.until(|world| world.hosts.iter().all(|host| host.published.version > before));
        };
        scene.world.changes.upgraded_at.fill(0);
        change_schema(scene, &format!("CREATE KEYSPACE side WITH {}", crate::reshape::simple(2)));
        change_schema(scene, "CREATE TABLE side.probe (k int PRIMARY KEY)");
        scene.world.stall_syncs(NodeId(3), true);
        for key in 0..12 {
            scene.world.run_on_cells(NodeId(1), &format!("INSERT INTO side.probe (k) VALUES ({key})"));
        }
        scene.create(VIEW);
        scene.await_build(VIEW, &Build::Done);
        change_schema(scene, "TRUNCATE side.probe");
        change_schema(scene, &format!("DROP MATERIALIZED VIEW lists.{VIEW}"));
        scene.until(|world| world.hosts[0].published.tables().all(|(_, table)| table.fence().is_none()));
        let is_blocked = scene.world.nodes[0].stores.iter().any(|store| store.machine.report().schema_drained == 0);
        assert!(is_blocked, "a write to the truncated table is still unfinished");
        scene.run("UPDATE owners SET g = 2 WHERE p = 0");
        scene.world.stall_syncs(NodeId(3), false);
    });
}

#[test]
fn a_copy_that_times_out_holds_up_no_fence_and_yields_to_other_jobs() {
    use cql_txn::program::{BuildTask, Builder, TaskResult};
    let mut scene = Scene::new(false, None);
    scene.create(VIEW);
    scene.await_build(VIEW, &Build::Done);
    scene.create("owners");
    scene.await_build(INDEX, &Build::Copying { through: None, rows: 0 });
    let schema =
        crate::reshape::altered(&scene.world.hosts[0].published, &format!("DROP MATERIALIZED VIEW lists.{VIEW}"));
    let at = protocol::Micros::from_secs;
    let tasks = Builder::pair(u64::MAX).map(|mut builder| builder.poll(at(0), &schema, &|_, _, _| true));
    assert!(matches!(tasks, [Some(BuildTask::List(..)), Some(BuildTask::Transact(_))]), "{tasks:?}");

    let lacks_drops = |_, _: &[_], awaited| matches!(awaited, cql_txn::program::Awaited::Generations(_));
    let mut builder = Builder::new(u64::MAX);
    assert!(builder.poll(at(0), &schema, &lacks_drops).is_some());
    builder.on_result(at(10), TaskResult::Failed);
    assert_eq!([19, 20].map(|time| builder.poll(at(time), &schema, &lacks_drops).is_some()), [false, true]);
}

#[test]
fn a_write_from_before_row_images_is_refused_once_they_are_confirmed() {
    let mutants = [(Mutant::StaleWriterAdmitted, "T-IMAGE"), (Mutant::BuildSkipsFence, "T-IMAGE")];
    check(false, "stale writer refused", &mutants, |scene| {
        let stale = scene.hold(&["UPDATE owners SET g = 2 WHERE p = 0"]);
        scene.world.run_ddl(NodeId(1), "ALTER TABLE lists.owners WITH cdc = true AND cdc_row_images = true");
        scene.until(|world| {
            world.hosts[0].published.tables().any(|(_, table)| table.has_row_images() && table.fence().is_none())
        });
        scene.release(stale);
    });
}

#[test]
fn a_view_that_is_created_after_the_builders_have_stopped_is_built() {
    check(false, "view built", &[], |scene| {
        scene.world.finish_programs();
        scene.create(VIEW);
        scene.world.await_stable();
        assert!(scene.world.unfinished_programs().is_some());
        scene.world.finish_late_builds();
        assert_eq!(scene.world.unfinished_programs(), None);
    });
}

#[test]
fn the_rows_of_a_restored_table_need_not_be_writes_of_transactions() {
    let mut scene = Scene::new(false, None);
    scene.world.run_ddl(NodeId(1), &format!("CREATE TABLE lists.copy {}", crate::reshape::CELLS_COLUMNS));
    let world = &mut scene.world;
    world.await_stable();
    let copy = world.newest_schema().table(KEYSPACE, "copy").unwrap().id;
    world.run_on_cells(NodeId(1), "INSERT INTO lists.copy (k, c, v) VALUES (0, 0, 0)");
    world.await_stable();
    // Without its transaction, the row looks like one that a restore has loaded.
    for txn in world.ghost.txns.values_mut() {
        txn.outcome.take_if(|outcome| outcome.writes.iter().any(|(key, _)| key.table == copy));
    }
    world.run_on_cells(NodeId(1), "INSERT INTO lists.copy (k, c, v) VALUES (0, 1, 0)");
    world.await_stable();
    world.finish_programs();
    assert!(world.divergent_partition(copy).is_some());
    assert_eq!(world.ghost.violation, None);
}
