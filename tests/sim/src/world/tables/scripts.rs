//! One schedule for each rule of a change of mode. Nodes 1 to 3 are the replicas, and node 1 copies.

mod false_alarms;

use super::World;
use super::clients::{Batch, CONDITION_PARTITIONS};
use super::copying::ALTER;
use super::nodes::Handicaps;
use super::transactions::Txn;
use crate::features::{Feature, Features};
use crate::layout::Layout;
use crate::mixed::Mix;
use crate::options::{Generator, Options, TICK};
use crate::reshape::Founding;
use crate::script::Setting;
use protocol::{ClientOutcome, NodeId};
use quorum::Consistency;
use quorum::hardened::Mutant;

const OWNER: NodeId = NodeId(1);
const REPLICA: NodeId = NodeId(3);
const OUTSIDER: NodeId = NodeId(5);

const SECOND: u64 = 1000 * TICK;

/// A transaction that has not reached Accord, with its coordinator and its ticket.
type Held = Option<(NodeId, u64, Txn)>;

fn replicas_in(data_centre: &str, factor: u32) -> String {
    format!("replication = {{'class': 'NetworkTopologyStrategy', '{data_centre}': {factor}}}")
}

fn world(quorum_mutant: Option<Mutant>, gc_grace_seconds: u32, copy_rate: u64) -> World<'static> {
    let mix = Mix { gc_grace_seconds, copy_rate, ..Mix::idle(1, replicas_in("east", 3)) };
    let founding = Founding::in_sites(5, 3, ["east", "east", "east", "west", "north", "", "", "", ""]);
    let mut options = Options { generator: Generator::Reshape, quorum_mutant, ..Setting::default().options() };
    options.found(Founding { layout: Layout::Five, mix: Some(mix), ..founding });
    let mut world = World::new(7, options, None);
    world.found_tables();
    world.options.features = Features::default().with(Feature::ModeChange);
    world.await_stable();
    world
}

/// `script` must pass, and with `mutant` have a violation that contains `expected`.
fn assert_only_the_mutant_fails(mutant: Mutant, gc_grace_seconds: u32, expected: &str, script: fn(&mut World<'_>)) {
    let violation = |mutant| {
        let mut world = world(mutant, gc_grace_seconds, 1 << 20);
        script(&mut world);
        world.heal_and_finish()
    };
    assert_eq!(violation(None), None);
    let found = violation(Some(mutant));
    assert!(found.as_ref().is_some_and(|found| found.contains(expected)), "{mutant:?}: {found:?}");
}

impl World<'_> {
    fn run_for(&mut self, duration: u64) {
        self.run_until(self.time + duration);
    }

    fn handicaps(&mut self, node: NodeId) -> &mut Handicaps {
        &mut self.mixed.hosts.get_mut(&node).unwrap().handicaps
    }

    fn heal_and_finish(mut self) -> Option<String> {
        for node in self.options.node_ids() {
            *self.handicaps(node) = Handicaps::default();
            self.host(node).cannot_persist = false;
            if !self.node(node).is_up {
                self.restart(node);
            }
            self.follow_schema(node);
        }
        self.finish_tables();
        self.ghost.violation.map(|found| found.verdict)
    }

    fn await_statements(&mut self) {
        assert!(
            self.run_for_at_most(4 * SECOND, |world| world.mixed.statements.is_empty())
                || self.ghost.violation.is_some()
        );
    }

    fn alter(&mut self) {
        self.run_ddl(OWNER, ALTER);
    }

    /// Inserts a row into partition 1. Returns its id if that is acknowledged.
    fn insert_now(&mut self, node: NodeId, level: Consistency) -> Option<u64> {
        let id = self.insert(node, &[1], level, false)[0];
        self.await_statements();
        self.mixed.clients.rows.kept().contains(&id).then_some(id)
    }

    fn delete_now(&mut self, id: u64) {
        self.delete(REPLICA, id, Consistency::ALL);
        self.await_statements();
        assert_eq!(self.mixed.clients.rows.deleted(), [id]);
    }

    /// Begins the change of a table with one row, and holds back the transaction that copies it. All pages have been read
    /// by then. The outsider does not learn of the change.
    fn alter_and_hold_copy(&mut self) -> (u64, Held) {
        let id = self.insert_now(REPLICA, Consistency::ALL).expect("all replicas are up");
        self.handicaps(OUTSIDER).misses_schemas = true;
        self.mixed.trap.holds_copy = true;
        self.alter();
        self.run_for_at_most(SECOND, |world| world.mixed.trap.held.is_some());
        self.mixed.trap.holds_copy = false;
        (id, self.mixed.trap.held.take())
    }

    fn release_copy(&mut self, held: Held) {
        if let Some((node, ticket, txn)) = held {
            self.coordinate(node, ticket, txn);
        }
    }

    fn kill(&mut self, node: NodeId) {
        self.cut_power(node, u64::MAX);
    }

    fn kill_and_restart(&mut self, node: NodeId) {
        self.kill(node);
        self.restart(node);
        self.run_for(20 * TICK);
    }
}

#[test]
fn the_copy_reads_every_replica() {
    assert_only_the_mutant_fails(Mutant::CopyReadsMajority, 1000, "is lost", |world| {
        world.handicaps(REPLICA).is_mute = true;
        world.insert_now(REPLICA, Consistency::ONE).expect("the coordinator is a replica");
        world.handicaps(REPLICA).is_mute = false;
        world.alter();
    });
}

#[test]
fn a_replica_refuses_writes_after_it_has_served_a_page() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "is lost", |world| {
        let (_, held) = world.alter_and_hold_copy();
        // The partitions are in several slices.
        for partition in 0..8 {
            world.insert(OUTSIDER, &[partition], Consistency::ONE, false);
        }
        world.await_statements();
        world.release_copy(held);
    });
}

#[test]
fn a_replica_refuses_reads_until_it_learns_of_the_conversion() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "is back", |world| {
        let (id, held) = world.alter_and_hold_copy();
        for node in [OWNER, NodeId(2)] {
            world.handicaps(node).misses_schemas = true;
        }
        world.release_copy(held);
        world.run_for(200 * TICK);
        assert!(world.has_changed_mode());
        world.delete_now(id);
        world.run_for(TICK);
        world.read(OUTSIDER, 1, Consistency::QUORUM);
        world.await_statements();
    });
}

#[test]
fn a_fence_outlasts_a_restart() {
    assert_only_the_mutant_fails(Mutant::FenceForgotten, 1000, "is lost", |world| {
        let (_, held) = world.alter_and_hold_copy();
        world.kill_and_restart(REPLICA);
        world.insert_now(OUTSIDER, Consistency::ONE);
        world.release_copy(held);
    });
}

#[test]
fn a_new_replica_fences_the_frozen_range() {
    assert_only_the_mutant_fails(Mutant::FenceForgotten, 1000, "is lost", |world| {
        let (_, held) = world.alter_and_hold_copy();
        let earlier = world.counters.get("move begun");
        world.run_ddl(OWNER, &format!("ALTER KEYSPACE q WITH {}", replicas_in("west", 1)));
        world.await_stable();
        assert_eq!(world.counters.get("move begun"), earlier + 1);
        world.insert_now(OUTSIDER, Consistency::QUORUM);
        world.release_copy(held);
    });
}

#[test]
fn the_copy_waits_until_the_replicas_have_persisted_the_freeze() {
    assert_only_the_mutant_fails(Mutant::FenceNotPersisted, 1000, "is lost", |world| {
        world.host(REPLICA).cannot_persist = true;
        let (_, held) = world.alter_and_hold_copy();
        world.handicaps(REPLICA).misses_schemas = true;
        world.kill_and_restart(REPLICA);
        world.insert_now(REPLICA, Consistency::ONE).expect("the replica knows of no change");
        world.release_copy(held);
    });
}

/// A copy times out, and executes only after the change has ended and a client has deleted the row.
fn copy_executes_late(world: &mut World<'_>) {
    let (id, held) = world.alter_and_hold_copy();
    let (_, ticket, _) = held.as_ref().expect("the copy has begun");
    world.on_transacted(*ticket, &ClientOutcome::Unknown);
    assert!(world.run_for_at_most(10 * SECOND, World::has_changed_mode));
    world.run_for(100 * TICK);
    world.delete_now(id);
    world.release_copy(held);
    world.run_for(100 * TICK);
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
        let (id, held) = world.alter_and_hold_copy();
        world.handicaps(OWNER).is_copier_paused = true;
        world.release_copy(held);
        world.run_for(100 * TICK);
        world.kill(OWNER);
        world.run_for(2 * SECOND);
        world.restart(OWNER);
        // It has yet to learn that the range has thawed.
        world.run_for(500 * TICK);
        world.delete_now(id);
        // The replicas purge the tombstone, once the restarted node has repaired itself.
        world.run_for(15 * SECOND);
    });
}

#[test]
fn a_range_thaws_when_its_owner_dies() {
    assert_only_the_mutant_fails(Mutant::AbandonedRangeStaysFrozen, 1000, "stays frozen", |world| {
        world.alter_and_hold_copy();
        world.kill(OWNER);
        world.run_for(2 * SECOND);
        if world.insert_now(REPLICA, Consistency::QUORUM).is_none() {
            world.ghost.violate("Q-LIVE", "the range stays frozen while a majority is up".to_owned());
        }
    });
}

#[test]
fn a_replica_refuses_a_conditional_write_after_it_has_served_a_page() {
    assert_only_the_mutant_fails(Mutant::PageNotFenced, 1000, "an acknowledged write is lost", |world| {
        let (_, held) = world.alter_and_hold_copy();
        world.append(OUTSIDER, CONDITION_PARTITIONS.start, true, Consistency::QUORUM);
        world.await_statements();
        world.release_copy(held);
    });
}

/// A table with a row in each of the returned partitions, which takes several ranges to copy.
fn slow_to_copy() -> (World<'static>, Vec<i32>) {
    let mut world = world(None, 1000, 2 << 10);
    let partitions = Vec::from_iter(0..24);
    world.insert(REPLICA, &partitions, Consistency::ALL, false);
    world.await_statements();
    (world, partitions)
}

/// A batch over converted and other partitions, during which Accord fails and the coordinator dies.
fn batch_fails_halfway(is_logged: bool) -> Option<String> {
    let (mut world, partitions) = slow_to_copy();
    world.alter();
    let is_begun = |world: &World<'_>| world.events_table().mode_change().is_some_and(|of| of.converted.is_some());
    assert!(world.run_for_at_most(10 * SECOND, is_begun));
    world.handicaps(OWNER).is_copier_paused = true;
    world.run_for(100 * TICK);
    world.mixed.trap.refuses = true;
    let ids = world.insert(OUTSIDER, &partitions, Consistency::QUORUM, is_logged);
    world.mixed.clients.batches = vec![Batch { ids, began: world.time, alone_at: None }];
    world.await_statements();
    world.kill(OUTSIDER);
    world.mixed.trap.refuses = false;
    world.heal_and_finish()
}

#[test]
fn a_logged_batch_over_converted_and_other_partitions_applies_whole() {
    let control = batch_fails_halfway(false);
    assert!(control.as_ref().is_some_and(|found| found.contains("partly applied")), "{control:?}");
    assert_eq!(batch_fails_halfway(true), None);
}

#[test]
fn a_logged_batch_waits_for_its_frozen_partitions_and_needs_no_replay() {
    let (mut world, partitions) = slow_to_copy();
    world.mixed.trap.holds_copy = true;
    world.alter();
    assert!(world.run_for_at_most(10 * SECOND, |world| world.mixed.trap.held.is_some()));
    world.insert(REPLICA, &partitions, Consistency::QUORUM, true);
    world.run_for(50 * TICK);
    assert_eq!(world.mixed.statements.len(), 1);
    let held = world.mixed.trap.held.take();
    world.release_copy(held);
    world.await_statements();
    assert_eq!(world.mixed.clients.rows.kept().len(), 48, "both batches are acknowledged");
    assert!(world.counters.get("writes of logged batches through Accord") > 0);
    assert_eq!(world.heal_and_finish(), None);
}
