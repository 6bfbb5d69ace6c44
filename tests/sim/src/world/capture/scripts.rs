//! Scripted faults of a continuous backup. Each script passes, and fails with the bugs that it is about.

use super::World;
use super::commands::Command;
use super::grafts::Graft;
use super::plan::{Action, Plan};
use crate::layout::Layout;
use crate::options::{Options, TICK};
use crate::report::Violation;
use crate::reshape::Founding;
use backup::SegmentId;
use backup::origin::Owner;
use backup_commands::{Mutant, prune};
use protocol::{Hlc, Micros, NodeId};

type Script = fn(&mut World<'_>);

/// Runs `script` beside a capture that has its first full backup, and then the final checks of a random run.
fn run(script: Script, of_command: Option<Mutant>, of_node: Option<protocol::Mutant>) -> Option<Violation> {
    let mut world = World::new(7, Options::calm_capture(Founding::for_capture(Layout::Three, 1), of_node), None);
    world.capture().plan = Plan { keeps_capturing: true, mutant: of_command, ..Plan::idle() };
    world.begin_capture();
    write_for(&mut world, 1);
    world.await_last_write(world.highest_time());
    script(&mut world);
    world.finish_capture();
    world.await_stable();
    world.check_capture();
    world.ghost.violation
}

fn assert_fails(found: Option<Violation>, symptom: &str) {
    assert!(found.as_ref().is_some_and(|found| found.verdict.contains(symptom)), "{found:?}");
}

fn assert_detects(script: Script, mutant: Mutant, symptom: &str) {
    assert_eq!(run(script, None, None), None);
    assert_fails(run(script, Some(mutant), None), symptom);
}

fn wait(world: &mut World<'_>, ticks: u64) {
    world.run_until(world.time + ticks * TICK);
}

fn write_for(world: &mut World<'_>, seconds: u64) {
    for _ in 0..4 * seconds {
        world.act(Action::Write);
        wait(world, 250);
    }
}

fn lose_second_segment(world: &mut World<'_>) {
    world.damage_files(|files, _| {
        let second = files.0.keys().filter(|path| path.starts_with(SegmentId::FOLDER)).nth(1)?.clone();
        files.0.remove(&second).map(|_| format!("{second} is lost"))
    });
}

#[test]
fn verify_fails_without_a_segment_in_the_middle() {
    let script: Script = |world| {
        write_for(world, 3);
        lose_second_segment(world);
    };
    assert_detects(script, Mutant::HoleEndsBackup, "verify passes");
}

#[test]
fn a_repeated_restore_leaves_no_keyspace_although_the_backup_has_grown() {
    let script: Script = |world| {
        let mut graft = Graft::new(false, world.capture().promises.reported);
        graft.order(("lists".to_owned(), "cells".to_owned()), None, 3);
        world.capture().operator.graft = Some(graft);
        world.act(Action::Graft);
        assert!(world.run_for_at_most(10_000 * TICK, |world| world.newest_schema().unfinished_restore().is_some()));
        world.capture().processes.retain(|_, running| running.is_capture());
        write_for(world, 2);
        world.act(Action::Graft);
    };
    assert_detects(script, Mutant::RepeatStartsAnother, "has left the keyspace");
}

#[test]
fn a_backup_has_the_rows_that_a_restore_has_loaded() {
    let script: Script = |world| {
        let mut graft = Graft::new(false, world.capture().promises.reported);
        graft.order(("lists".to_owned(), "cells".to_owned()), None, 3);
        world.capture().operator.graft = Some(graft);
        world.act(Action::Graft);
        world.await_capture("the restore does not end", |world| world.capture().operator.graft.is_none());
        assert!(!world.restored_entries(&world.published_tables(), &Default::default()).is_empty());
        world.await_stable();
        world.begin_scripted_backup((1..=3).map(NodeId).collect());
        assert!(world.run_for_at_most(10_000 * TICK, |world| world.counters.get("backup taken") > 0));
    };
    assert_eq!(run(script, None, None), None);
}

#[test]
fn full_backups_go_on_after_a_refused_deletion() {
    let script: Script = |world| {
        world.capture().store.refuses_deletion = true;
        world.await_capture("the capture deletes nothing", |world| !world.capture().store.refuses_deletion);
    };
    assert_detects(script, Mutant::FinishedFolderReused, "takes no full backup");
}

#[test]
fn a_keyspace_without_its_only_replica_holds_up_no_other() {
    let script: Script = |world| world.capture().plan.has_last_outage = true;
    assert_detects(script, Mutant::CaptureWaitsForAll, "healthy keyspace");
    if cfg!(feature = "mutants") {
        assert_fails(run(script, None, Some(protocol::Mutant::CaptureNeedsAllGroups)), "healthy keyspace");
    }
}

/// Takes a full backup without the keyspace `small`, and later a whole one. Returns a period that starts between them.
fn omit_a_keyspace(world: &mut World<'_>) -> Micros {
    world.take_down(NodeId(3));
    world.await_capture("the capture leaves nothing out", |world| {
        world.counters.get("capture: snapshot without a keyspace") > 0
    });
    wait(world, 4000);
    let kept_from = world.time - 1000 * TICK;
    world.restart(NodeId(3));
    world.await_last_write(world.highest_time());
    Micros(world.time - kept_from)
}

#[test]
fn pruning_keeps_the_last_full_backup_that_has_all_tables() {
    let script: Script = |world| {
        let keep = omit_a_keyspace(world);
        world.act(Action::Prune(keep));
    };
    assert_detects(script, Mutant::PruneTrustsLastFull, "the backup has lost");
}

#[test]
fn pruning_keeps_the_full_backup_that_changes_yet_to_be_stored_will_continue() {
    let script: Script = |world| {
        let keep = omit_a_keyspace(world);
        world.audit();
        let mut late = world.capture().store.files.0.clone();
        late.retain(|path, _| path.contains("-only-"));
        assert!(!late.is_empty(), "the capture has caught up with the keyspace");
        world.capture().store.files.0.retain(|path, _| !late.contains_key(path));
        let kept_from = Hlc(world.nodes[0].true_time(world.time) - keep.0);
        world.capture().promises.on_pruning(kept_from);
        let options = prune::Options { keep, dry_run: false };
        assert_eq!(world.inspect(async move |location| prune::run(&location, options).await), Ok(()));
        world.capture().store.files.0.extend(late);
        world.audit();
    };
    assert_detects(script, Mutant::PruneTrustsLastFull, "the backup has lost");
}

#[test]
fn pruning_does_not_hide_a_loss_that_reaches_into_its_period() {
    let script: Script = |world| {
        let keep = omit_a_keyspace(world);
        lose_second_segment(world);
        world.act(Action::Prune(keep));
    };
    assert_detects(script, Mutant::PruneTrustsLastFull, "verify passes");
}

#[test]
fn the_late_record_of_one_pruning_does_not_undo_that_of_the_next() {
    let script: Script = |world| {
        world.act(Action::Prune(Micros::from_secs(60)));
        world.await_commands();
        let mut records = world.capture().store.files.0.clone();
        records.retain(|path, _| path.starts_with("pruned"));
        assert_eq!(records.len(), 1);
        let first = world.capture().promises.reported_full;
        world.await_capture("no full backup follows", |world| world.capture().promises.reported_full > first);
        world.act(Action::Prune(Micros(0)));
        world.await_commands();
        assert!(records.keys().all(|path| !world.capture().store.files.0.contains_key(path)));
        world.capture().store.files.0.extend(records);
        assert_eq!(world.verify_now(), Ok(()));
    };
    assert_eq!(run(script, None, None), None);
}

#[test]
fn a_restored_cluster_refuses_the_cursors_of_the_old_one() {
    let script: Script = |world| world.capture().plan.has_consumer = true;
    assert_eq!(run(script, None, None), None);
    if cfg!(feature = "mutants") {
        assert_fails(run(script, None, Some(protocol::Mutant::FeedIgnoresRestore)), "accepts a cursor");
    }
}

/// Starts a capture of an empty cluster with the same id on the files. Only if it refuses them does the old cluster go on.
fn capture_an_empty_successor(world: &mut World<'_>) {
    let files = world.capture().store.files.clone();
    let mut successor = world.found_new_cluster(None).world;
    successor.capture().store.files = files.clone();
    successor.start_command(Command::Capture);
    successor.await_capture("the capture neither ends nor works", |successor| {
        successor.capture().promises.reported_full > world.highest_time()
    });
    if let Some(refusal) = &successor.capture().operator.last_error {
        assert!(refusal.to_string().contains("is of another cluster"), "{refusal}");
        assert!(successor.capture().store.files.0 == files.0 && !successor.newest_schema().feed.captures_all);
        return;
    }
    world.capture().store.files = successor.capture().store.files.clone();
    restore_last_moment(world);
    let capture = world.capture();
    if let Err(verdict) = capture.restored.iter().try_for_each(|state| state.check(&capture.history)) {
        world.ghost.violate("T-CAPTURE", verdict);
    }
}

#[test]
fn a_cluster_that_has_lost_all_disks_does_not_continue_the_backup() {
    let script: Script = |world| {
        capture_an_empty_successor(world);
        // A stored backup may have no owner.
        assert!(world.capture().store.files.0.remove(Owner::FILE).is_some());
        if world.ghost.violation.is_none() {
            capture_an_empty_successor(world);
        }
        world.act(Action::Interrupt);
        world.await_capture("the capture does not claim its own files", |world| {
            world.capture().store.files.0.contains_key(Owner::FILE)
        });
    };
    assert_detects(script, Mutant::ConfiguredIdSuffices, "as None, and the history has");
}

/// Runs until the points of the nodes' snapshots are as wanted.
fn await_points(world: &mut World<'_>, are_wanted: fn(&[Hlc]) -> bool) {
    assert!(world.run_for_at_most(10_000 * TICK, |world| {
        let services = world.capture.iter().flat_map(|capture| capture.services.values());
        are_wanted(&Vec::from_iter(services.flat_map(|service| service.pins.values()).map(|pin| pin.point)))
    }));
}

/// Writes right after a full backup whose point is ahead of the clocks.
fn write_behind_a_point(world: &mut World<'_>) {
    await_points(world, |points| points.is_empty());
    await_points(world, |points| !points.is_empty());
    // The clock is ahead only while the point is chosen, so that no sync point raises the others.
    world.shift_clock(NodeId(3), 2_000_000);
    await_points(world, |points| points.iter().any(|point| *point < Hlc(u64::MAX)));
    world.shift_clock(NodeId(3), -2_000_000);
    await_points(world, |points| points.is_empty());
    world.run_on_cells(NodeId(1), "INSERT INTO lists.cells (k, c, v) VALUES (9, 9, 9)");
    wait(world, 200);
}

fn restore_last_moment(world: &mut World<'_>) {
    let moment = world.audit().inventory.whole().last();
    let mut new = world.found_new_cluster(moment);
    while !world.restore_into(&mut new) {}
}

#[test]
fn the_full_backup_of_a_capture_has_every_write_below_its_point() {
    let script: Script = |world| {
        write_behind_a_point(world);
        restore_last_moment(world);
    };
    assert_detects(script, Mutant::PointLeftOpen, "and the history has");
}

/// A stored full backup may be one that the mutant takes.
#[test]
fn the_changes_before_an_open_point_supply_the_write_that_its_full_backup_lacks() {
    let script: Script = |world| {
        write_behind_a_point(world);
        wait(world, 3000);
        restore_last_moment(world);
    };
    assert_eq!(run(script, Some(Mutant::PointLeftOpen), None), None);
}

#[test]
fn the_check_of_a_restore_reads_all_pages() {
    let _sizes = crate::world::scripts::with_tiny("page of entries");
    let script: Script = |world| {
        for key in 0..30 {
            world.run_on_cells(NodeId(1), &format!("INSERT INTO lists.cells (k, c, v) VALUES ({key}, 0, 0)"));
            wait(world, 20);
        }
        world.await_last_write(world.highest_time());
        restore_last_moment(world);
    };
    assert_eq!(run(script, None, None), None);
}
