//! A node loses its disk while a transaction waits for an unavailable shard.

use super::{Outage, Outcome, Scene, check, row_count};
use crate::reshape::Founding;
use crate::script::Setting;
use protocol::{Mutant, NodeId};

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
        check(script, &[(Mutant::LostShardInvalidates, "nvalidat")]);
    }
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
