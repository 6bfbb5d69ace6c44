//! An operator cancels a change, in each step of its move.

use super::{Outage, Scene, WAIT_TICKS, check};
use crate::options::TICK;
use crate::reshape::Founding;
use cluster::{Change, Cluster, MovePhase};
use protocol::NodeId;

const FOURTH: NodeId = NodeId(4);

/// The steps of a move, each with whether it precedes the cut-over.
const STEPS: [(Step, bool); 4] = [
    (Cluster::is_learning, true),
    (|cluster| cluster.is_learning() && cluster.phase() == MovePhase::Streaming, true),
    (|cluster| cluster.metadata.moving.is_some() && !cluster.is_learning(), true),
    (|cluster| cluster.metadata.moving.is_none(), false),
];

type Step = fn(&Cluster) -> bool;

impl Scene {
    /// Runs until node 1 has seen a move begin, and then `step`.
    pub(super) fn until_step(&mut self, step: Step) {
        for step in [Cluster::is_learning, step] {
            assert!(self.world.run_for_at_most(WAIT_TICKS * TICK, |world| step(world.hosts[0].agent.cluster())));
        }
    }
}

#[test]
fn a_removal_or_an_addition_is_cancelled_until_its_cut_over() {
    for (step, is_in_time) in STEPS {
        for is_removal in [true, false] {
            let script = |mutant| {
                let mut scene = Scene::new(Founding::new(3 + u32::from(is_removal), 3), mutant);
                scene.write(1)?;
                let ring = scene.world.newest_cluster().metadata.map.ring.clone();
                if is_removal {
                    scene.change(1, Change::Remove(FOURTH));
                } else {
                    scene.add(4);
                }
                scene.until_step(step);
                scene.change(1, if is_removal { Change::Keep(FOURTH) } else { Change::Withdraw(FOURTH) });
                scene.write(2)?;
                scene.settle()?;
                let cluster = scene.world.newest_cluster();
                assert_eq!(cluster.state_of(FOURTH), if is_removal == is_in_time { "normal" } else { "left" });
                assert_eq!(cluster.metadata.map.ring == ring, is_in_time);
                assert_eq!(scene.world.counters.get("change refused"), u64::from(!is_in_time));
                scene.finish()
            };
            check(script, &[]);
        }
    }
}

#[test]
fn a_dead_node_whose_removal_is_cancelled_can_return() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(4, 3), mutant);
        scene.write(1)?;
        scene.world.begin_outage(FOURTH, Outage::Dead);
        scene.change(1, Change::Remove(FOURTH));
        scene.until_step(Cluster::is_learning);
        scene.until("the fence", |cluster| cluster.metadata.map.fenced.contains(FOURTH))?;
        scene.until_step(Cluster::is_learning);
        scene.change(1, Change::Keep(FOURTH));
        scene.until("the cancellation", |cluster| cluster.state_of(FOURTH) == "fenced")?;
        scene.write(1)?;
        scene.world.end_outage(FOURTH);
        scene.until("the return", |cluster| cluster.state_of(FOURTH) == "normal")?;
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn altering_a_keyspace_back_cancels_its_move() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(4, 3), mutant);
        scene.write(1)?;
        scene.alter(1, 4);
        scene.until_step(Cluster::is_learning);
        scene.alter(1, 3);
        scene.settle()?;
        assert_eq!(scene.world.counters.get("move begun"), 1, "no second move undoes the first");
        scene.finish()
    };
    check(script, &[]);
}
