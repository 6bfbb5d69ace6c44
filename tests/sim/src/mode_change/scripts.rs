//! One schedule for each rule of the change. Nodes 0 to 2 are the replicas, and node 0 copies.

use super::accord::{Requester, Txn};
use super::world::{Event, MILLISECOND, SECOND, Settings, World};
use protocol::NodeId;
use quorum::Consistency;
use quorum::hardened::Mutant;
use quorum::mode_change::TaskResult;

const OWNER: NodeId = NodeId(0);
const REPLICA: NodeId = NodeId(2);
const OUTSIDER: NodeId = NodeId(4);

fn world(mutant: Option<Mutant>, gc_grace_seconds: u32, rate: u64) -> World {
    let shards = vec![vec![0, 1, 2]];
    World::new(1, Settings { mutant, gc_grace_seconds, rate, page_size: 100, has_hints_and_repair: false, shards })
}

/// `script` must pass, and with `mutant` have a violation that contains `expected`.
fn assert_only_the_mutant_fails(mutant: Mutant, gc_grace_seconds: u32, expected: &str, script: fn(&mut World)) {
    let violation = |mutant| {
        let mut world = world(mutant, gc_grace_seconds, 1 << 20);
        script(&mut world);
        world.finish_run();
        world.report.violation
    };
    assert_eq!(violation(None), None);
    let found = violation(Some(mutant));
    assert!(found.as_ref().is_some_and(|found| found.contains(expected)), "{mutant:?}: {found:?}");
}

impl World {
    fn await_statements(&mut self) {
        assert!(self.run_until(2 * SECOND, |world| world.statements.is_empty()));
    }

    /// Inserts a row into partition 1. Returns its id if that is acknowledged.
    fn insert_now(&mut self, node: NodeId, level: Consistency) -> Option<u64> {
        let id = self.insert(node, &[1], level)[0];
        self.await_statements();
        self.history.deletable().contains(&id).then_some(id)
    }

    fn delete_now(&mut self, id: u64) {
        self.delete(REPLICA, id, Consistency::ALL);
        self.await_statements();
        assert_eq!(self.history.deleted(), [id]);
    }

    /// Begins the change of a table with one row, and holds back the transaction that copies it. All pages have been read
    /// by then. The outsider does not learn of the change.
    fn alter_and_trap_copy(&mut self) -> (u64, Option<(Txn, Requester)>) {
        let id = self.insert_now(REPLICA, Consistency::ALL).expect("all replicas are up");
        self.host_mut(OUTSIDER).faults.misses_schemas = true;
        self.accord.traps_copy = true;
        self.alter();
        self.run_until(SECOND, |world| world.accord.trapped.is_some());
        self.accord.traps_copy = false;
        (id, self.accord.trapped.take())
    }

    fn release(&mut self, trapped: Option<(Txn, Requester)>) {
        if let Some((txn, requester)) = trapped {
            self.execute(&txn, Some(requester));
        }
    }

    fn restart(&mut self, node: NodeId) {
        self.crash(node);
        self.start(node);
    }
}

#[test]
fn the_copy_reads_every_replica() {
    assert_only_the_mutant_fails(Mutant::CopyReadsMajority, 1000, "is lost", |world| {
        world.host_mut(REPLICA).faults.is_mute = true;
        world.insert_now(REPLICA, Consistency::ONE).expect("the coordinator is a replica");
        world.host_mut(REPLICA).faults.is_mute = false;
        world.alter();
    });
}

#[test]
fn a_replica_refuses_writes_after_it_has_served_a_page() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "is lost", |world| {
        let (_, trapped) = world.alter_and_trap_copy();
        // The partitions are in both slices.
        for partition in 0..8 {
            world.insert(OUTSIDER, &[partition], Consistency::ONE);
        }
        world.await_statements();
        world.release(trapped);
    });
}

#[test]
fn a_replica_refuses_reads_until_it_learns_of_the_conversion() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "is back", |world| {
        let (id, trapped) = world.alter_and_trap_copy();
        for node in [OWNER, NodeId(1)] {
            world.host_mut(node).faults.misses_schemas = true;
        }
        world.release(trapped);
        world.run_for(200 * MILLISECOND);
        assert!(world.accord.has_changed());
        world.delete_now(id);
        world.run_for(MILLISECOND);
        world.read(OUTSIDER, 1);
        world.await_statements();
    });
}

#[test]
fn a_fence_outlasts_a_restart() {
    assert_only_the_mutant_fails(Mutant::FenceForgotten, 1000, "is lost", |world| {
        let (_, trapped) = world.alter_and_trap_copy();
        world.restart(REPLICA);
        world.insert_now(OUTSIDER, Consistency::ONE);
        world.release(trapped);
    });
}

#[test]
fn a_new_replica_fences_the_frozen_range() {
    assert_only_the_mutant_fails(Mutant::FenceForgotten, 1000, "is lost", |world| {
        let (_, trapped) = world.alter_and_trap_copy();
        world.moves.begin(&[vec![3]]);
        assert!(world.run_until(20 * SECOND, |world| world.moves.is_stable()));
        world.run_for(100 * MILLISECOND);
        world.insert_now(OUTSIDER, Consistency::QUORUM);
        world.release(trapped);
    });
}

#[test]
fn the_copy_waits_until_the_replicas_have_persisted_the_freeze() {
    assert_only_the_mutant_fails(Mutant::FenceNotPersisted, 1000, "is lost", |world| {
        world.host_mut(REPLICA).faults.persists_nothing = true;
        let (_, trapped) = world.alter_and_trap_copy();
        world.host_mut(REPLICA).faults.misses_schemas = true;
        world.restart(REPLICA);
        world.insert_now(REPLICA, Consistency::ONE).expect("the replica knows of no change");
        world.release(trapped);
    });
}

/// A copy times out, and executes only after the change has ended and a client has deleted the row.
fn copy_executes_late(world: &mut World) {
    let (id, trapped) = world.alter_and_trap_copy();
    let (txn, requester) = trapped.expect("the copy has begun");
    world.schedule(1, Event::Reply(requester, TaskResult::Unknown));
    assert!(world.run_until(10 * SECOND, |world| world.accord.has_changed()));
    world.run_for(100 * MILLISECOND);
    world.delete_now(id);
    world.execute(&txn, None);
}

#[test]
fn the_guard_voids_a_late_copy() {
    assert_only_the_mutant_fails(Mutant::LateCopyApplies, 1000, "is back", copy_executes_late);
}

#[test]
fn a_copy_that_times_out_ends_its_step() {
    assert_only_the_mutant_fails(Mutant::UnknownCopyRepeated, 1000, "is back", copy_executes_late);
}

#[test]
fn a_step_deletes_what_an_earlier_one_has_copied() {
    assert_only_the_mutant_fails(Mutant::EarlierCopyKept, 1, "is back", |world| {
        let (id, trapped) = world.alter_and_trap_copy();
        world.release(trapped);
        world.crash(OWNER);
        world.run_for(SECOND);
        world.host_mut(OWNER).faults.is_copier_paused = true;
        world.start(OWNER);
        // It has yet to learn that the range has thawed.
        world.run_for(100 * MILLISECOND);
        world.delete_now(id);
        // The replicas purge the tombstone.
        world.run_for(3 * SECOND);
    });
}

#[test]
fn a_range_thaws_when_its_owner_dies() {
    assert_only_the_mutant_fails(Mutant::AbandonedRangeStaysFrozen, 1000, "stays frozen", |world| {
        world.alter_and_trap_copy();
        world.crash(OWNER);
        world.run_for(SECOND);
        if world.insert_now(REPLICA, Consistency::QUORUM).is_none() {
            world.fail("the range stays frozen while a majority is up".to_owned());
        }
    });
}

#[test]
fn a_replica_refuses_a_conditional_write_after_it_has_served_a_page() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "an acknowledged write is lost", |world| {
        let (_, trapped) = world.alter_and_trap_copy();
        world.append(OUTSIDER, super::conditions::PARTITIONS.start, true, Consistency::QUORUM);
        world.await_statements();
        world.release(trapped);
    });
}

/// A batch over converted and other partitions, during which Accord fails and the coordinator dies.
fn batch_fails_halfway(is_logged: bool) -> Option<String> {
    let mut world = world(None, 1000, 2 << 10);
    let partitions = Vec::from_iter(0..24);
    world.insert(REPLICA, &partitions, Consistency::ALL);
    world.await_statements();
    world.alter();
    let is_begun = |world: &World| world.accord.table().mode_change().is_some_and(|change| change.converted.is_some());
    assert!(world.run_until(10 * SECOND, is_begun));
    world.host_mut(OWNER).faults.is_copier_paused = true;
    world.run_for(100 * MILLISECOND);
    world.accord.is_down = true;
    if is_logged {
        world.insert_logged(OUTSIDER, &partitions, Consistency::QUORUM);
    } else {
        let ids = world.insert(OUTSIDER, &partitions, Consistency::QUORUM);
        world.batches.push(ids);
    }
    world.await_statements();
    world.crash(OUTSIDER);
    world.accord.is_down = false;
    world.finish_run();
    world.report.violation
}

#[test]
fn a_logged_batch_over_converted_and_other_partitions_applies_whole() {
    let control = batch_fails_halfway(false);
    assert!(control.as_ref().is_some_and(|found| found.contains("partly applied")), "{control:?}");
    assert_eq!(batch_fails_halfway(true), None);
}

#[test]
fn a_logged_batch_waits_for_its_frozen_partitions_and_needs_no_replay() {
    let mut world = world(None, 1000, 2 << 10);
    let partitions = Vec::from_iter(0..24);
    world.insert(REPLICA, &partitions, Consistency::ALL);
    world.await_statements();
    world.accord.traps_copy = true;
    world.alter();
    assert!(world.run_until(10 * SECOND, |world| world.accord.trapped.is_some()));
    world.insert_logged(REPLICA, &partitions, Consistency::QUORUM);
    world.run_for(50 * MILLISECOND);
    assert_eq!(world.statements.len(), 1);
    let trapped = world.accord.trapped.take();
    world.release(trapped);
    world.await_statements();
    assert_eq!(world.history.deletable().len(), 48, "both batches are acknowledged");
    assert!(world.report.counts.contains_key("writes of logged batches through Accord"));
    world.finish_run();
    assert_eq!(world.report.violation, None);
}
