//! A node loses its disk while a transaction waits for an unavailable shard.

use super::{Outage, Outcome, Scene, check, row_count};
use crate::reshape::{Founding, simple};
use crate::script::Setting;
use cluster::MovePhase;
use protocol::{Mutant, NodeId, TxnId};

const STEPS_MAX: usize = 2000;

#[test]
fn a_committed_write_finishes_after_its_other_shard_has_lost_its_only_replica() {
    for replicas in [&[3][..], &[2, 3]] {
        let script = |mutant| -> Outcome {
            let founding = Founding { journal_max: 10, ..Founding::new(5, 5) };
            let mut scene = Scene::with_setting(founding, Setting { mutant, is_fast: false, ..Setting::default() });
            scene.create_keyspaces(&[("solo", 1), ("blocked", replicas.len() as u64)])?;
            let blocked = scene.key_on("blocked", replicas);
            let stuck = scene.start_stuck(vec![blocked.clone(), scene.key_on("solo", &[5])], "Stable", &[5])?;
            scene.run_for(20)?;
            scene.fence(3, Outage::Dead, 1)?;
            scene.until_stable_beside(&scene.key_on("solo", &[5]))?;
            scene.world.wipe(NodeId(5));
            scene.lift_rule();
            scene.world.end_outage(NodeId(5));
            scene.run_for(500)?;
            assert!(scene.world.nodes[4].is_up && row_count(&scene.world, replicas[0], &blocked) == 0);
            scene.world.end_outage(NodeId(3));
            scene
                .until_world("the write", |world| replicas.iter().all(|node| row_count(world, *node, &blocked) == 1))?;
            scene.finish_with_return_of(3, stuck)
        };
        check(script, &[]);
        // The bug invalidates the write, or waits for the lost shard if the floor has passed the write by then.
        let is_caught = |why: String| why.contains("nvalidat") || why.contains("before the write");
        assert!(!cfg!(feature = "mutants") || script(Some(Mutant::LostShardInvalidates)).is_err_and(is_caught));
        // Stored metadata may lack the mark.
        assert_eq!(script(Some(Mutant::LossUnmarked)), Ok(()));
    }
}

impl Scene {
    /// Five nodes. With `is_fast`, only the coordinator knows a decision until its Apply arrives.
    fn with_solo_and_pair(mutant: Option<Mutant>, is_fast: bool, store_count: u16) -> Result<Self, String> {
        let founding = Founding { journal_max: 10, ..Founding::new(5, 5) };
        let mut scene = Self::with_setting(founding, Setting { mutant, is_fast, store_count, ..Setting::default() });
        scene.create_keyspaces(&[("solo", 1), ("pair", 2)])?;
        Ok(scene)
    }

    /// Commits a write of a key that only node 5 has, and of one on nodes 2 and 3. The nodes `deaf` miss its requests
    /// of the kind `lost`. The coordinator then restarts, node 3 is fenced, and node 5 loses its disk.
    fn lose_one_of_two_shards(&mut self, lost: &'static str, deaf: &'static [u32]) -> Result<TxnId, String> {
        let stuck = self.start_stuck(vec![self.key_on("pair", &[2, 3]), self.key_on("solo", &[5])], lost, deaf)?;
        self.run_for(20)?;
        self.world.begin_outage(NodeId(3), Outage::Dead);
        self.world.begin_outage(NodeId(1), Outage::Dead);
        self.world.end_outage(NodeId(1));
        self.fence(3, Outage::Dead, 1)?;
        self.until_stable_beside(&self.key_on("solo", &[5]))?;
        self.world.wipe(NodeId(5));
        self.world.changes.rebuild_at = u64::MAX;
        self.lift_rule();
        Ok(stuck)
    }

    fn until_pair_is_written(&mut self) -> Outcome {
        let key = self.key_on("pair", &[2, 3]);
        self.until_world("the write", |world| [2, 3].iter().all(|node| row_count(world, *node, &key) == 1))
    }
}

fn raise_factor_of_lost_shard(mutant: Option<Mutant>, factor: u32, store_count: u16) -> Outcome {
    let mut scene = Scene::with_solo_and_pair(mutant, false, store_count)?;
    let stuck = scene.lose_one_of_two_shards("Stable", &[5])?;
    let lost = scene.key_on("solo", &[5]);
    scene.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE solo WITH {}", simple(factor.into())));
    scene.run_for(200)?;
    scene.world.end_outage(NodeId(5));
    scene.until("the move", |cluster| {
        cluster.topology.reads(NodeId(factor - 1), &lost) && cluster.phase() == MovePhase::Stable
    })?;
    scene.world.end_outage(NodeId(3));
    scene.until_pair_is_written()?;
    scene.finish_with_return_of(3, stuck)
}

#[test]
fn a_committed_write_finishes_although_its_lost_shard_has_gained_a_replica() {
    check(|mutant| raise_factor_of_lost_shard(mutant, 2, 1), &[(Mutant::LossUnmarked, "nvalidat")]);
}

#[test]
fn a_committed_write_finishes_on_a_replica_that_has_received_its_lost_shard() -> Outcome {
    raise_factor_of_lost_shard(None, 3, 1)?;
    raise_factor_of_lost_shard(None, 3, 2)
}

/// Nodes 2 and 3 have only voted, so nothing but the mark tells them that the write may have committed.
#[test]
fn a_lost_shard_invalidates_no_write_whose_decision_no_replica_has() {
    let script = |mutant| -> Outcome {
        let mut scene = Scene::with_solo_and_pair(mutant, true, 1)?;
        let stuck = scene.lose_one_of_two_shards("Apply", &[2, 3, 5])?;
        scene.world.end_outage(NodeId(5));
        scene.world.end_outage(NodeId(3));
        scene.until_pair_is_written()?;
        scene.finish_with_return_of(3, stuck)
    };
    check(script, &[(Mutant::LossUnmarked, "before the write")]);
}

#[test]
fn a_rebuilt_node_reports_nothing_of_a_lost_write_until_the_loss_is_marked() -> Outcome {
    let mut scene = Scene::with_solo_and_pair(None, true, 1)?;
    let stuck = scene.lose_one_of_two_shards("Apply", &[2, 3, 5])?;
    // The node then proposes no mark, as if the metadata had no quorum.
    scene.world.changes.hides_losses = true;
    scene.world.end_outage(NodeId(5));
    scene.world.end_outage(NodeId(3));
    scene.run_for(3000)?;
    assert!(scene.world.newest_cluster().metadata.map.losses.is_empty());
    assert_eq!(row_count(&scene.world, 2, &scene.key_on("pair", &[2, 3])), 0);
    scene.world.changes.hides_losses = false;
    scene.until_pair_is_written()?;
    scene.until("the rejoin and the removal of the mark", |cluster| cluster.metadata.map.losses.is_empty())?;
    scene.finish_with_return_of(3, stuck)
}

#[test]
fn only_a_replica_of_the_stalled_shard_waits_for_the_fenced_node_and_names_it() -> Outcome {
    let mut scene = Scene::with_keyspaces(6, &[("pair", 2)])?;
    let held = scene.key_on("pair", &[1, 2]);
    let stuck = scene.start_stuck(vec![scene.key_on("pair", &[3, 4]), held.clone()], "Apply", &[3])?;
    scene.fence(3, Outage::Dead, 1)?;
    scene.lift_rule();
    scene.until_stable_beside(&held)?;

    scene.world.wipe(NodeId(6));
    scene.world.end_outage(NodeId(6));
    scene.run_for(2000)?;
    scene.write(6)?;

    scene.world.wipe(NodeId(1));
    scene.world.changes.rebuild_at = u64::MAX;
    let mut rebuild = scene.world.start_rebuild(NodeId(1), 0);
    for _ in 0..STEPS_MAX {
        assert_eq!(scene.world.step_rebuild(&mut rebuild), None);
        if rebuild.waiting(scene.world.time).ends_with("start node 3") {
            break;
        }
    }
    let waiting = rebuild.waiting(scene.world.time);
    assert!(waiting.ends_with("start node 3"), "{waiting}");
    scene.world.end_outage(NodeId(3));
    assert_eq!((0..STEPS_MAX).find_map(|_| scene.world.step_rebuild(&mut rebuild)), Some(Vec::new()));
    assert_eq!(row_count(&scene.world, 1, &held), 1);
    scene.finish_with_return_of(3, stuck)
}

/// The shard has a quorum again, but its replicas wait for the third one, which may have had the real outcome.
#[test]
fn a_marked_write_finishes_in_the_rebuild_of_a_replica_that_no_quorum_needs() -> Outcome {
    let founding = Founding { journal_max: 10, ..Founding::new(7, 7) };
    let mut scene = Scene::with_setting(founding, Setting { is_fast: true, ..Setting::default() });
    scene.create_keyspaces(&[("solo", 1), ("triple", 3)])?;
    let solo = scene.key_on("solo", &[6]);
    let triple = scene.key_on("triple", &[2, 3, 4]);
    let stuck = scene.start_stuck(vec![triple.clone(), solo], "Apply", &[2, 3, 4, 6])?;
    scene.run_for(20)?;
    for node in [2, 3, 1] {
        scene.world.begin_outage(NodeId(node), Outage::Dead);
    }
    scene.world.end_outage(NodeId(1));
    scene.fence(2, Outage::Dead, 1)?;
    scene.fence(3, Outage::Dead, 1)?;
    scene.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
    scene.world.wipe(NodeId(6));
    scene.world.changes.rebuild_at = u64::MAX;
    scene.lift_rule();
    scene.world.end_outage(NodeId(6));
    scene.until("the mark", |cluster| !cluster.metadata.map.losses.is_empty())?;

    let groups = scene.world.newest_cluster().topology.voting_groups(stuck.epoch(), std::slice::from_ref(&triple));
    assert!(groups.iter().all(|group| group.nodes.contains(NodeId(3)) && group.max_failures() > 0), "{groups:?}");
    scene.world.wipe(NodeId(3));
    scene.world.changes.rebuild_at = u64::MAX;
    scene.world.end_outage(NodeId(2));
    scene.run_for(3000)?;
    assert_eq!(row_count(&scene.world, 4, &triple), 0);
    scene.world.end_outage(NodeId(3));
    scene.until_world("the write", |world| [2, 3, 4].iter().all(|node| row_count(world, *node, &triple) == 1))?;
    scene.finish_with_return_of(3, stuck)
}
