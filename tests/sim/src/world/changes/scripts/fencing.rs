//! Scripted faults while a node is being fenced.

use super::{Outage, Outcome, Scene, check, has_rows};
use crate::reshape::{Founding, member};
use crate::script::Ruling;
use cluster::{Change, Doubt, Member, MovePhase, State};
use protocol::message::Message;
use protocol::{Mutant, NodeId};

impl Scene {
    /// Only nodes 1 and 2 have an acknowledged write when node 1 dies and the others begin to fence it. Node 3 goes on
    /// missing the write until the network's rule is removed.
    fn bypass_a_holder(is_upgraded: bool, mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = Self::new(Founding { is_upgraded, ..Founding::new(3, 3) }, mutant);
        scene.world.begin_outage(NodeId(3), Outage::Dead);
        scene.write(1)?;
        scene.run_for(200)?;
        let written = *scene.world.ids.values().max().expect("the write has an id");
        scene.world.network.rule = Some(Box::new(move |_, to, message| match message {
            Message::Reply(reply) if to.0 == 3 && reply.txn_id == written => Ruling::Drop,
            _ => Ruling::Pass,
        }));
        scene.world.begin_outage(NodeId(1), Outage::Dead);
        scene.world.end_outage(NodeId(3));
        // A move fences a dead node that it waits for.
        scene.change(2, Change::Add(NodeId(4), Member { state: State::Joining(4), ..member(NodeId(4)) }));
        scene.until("the bypass", |cluster| cluster.bypassed().contains(NodeId(1)))?;
        scene.run_for(1000)?;
        assert!(!has_rows(&scene.world, 3));
        Ok(scene)
    }

    fn until_fenced(&mut self, node: u32) -> Outcome {
        self.until("the fence", |cluster| cluster.metadata.map.fenced.contains(NodeId(node)))
    }
}

#[test]
fn a_write_survives_the_loss_of_one_holders_disk_while_the_other_is_being_fenced() {
    for is_upgraded in [true, false] {
        let script = |mutant| {
            let mut scene = Scene::bypass_a_holder(is_upgraded, mutant)?;
            scene.world.wipe(NodeId(2));
            scene.world.network.rule = None;
            scene.world.end_outage(NodeId(1));
            scene.world.end_outage(NodeId(2));
            if scene.checked().is_err() || !scene.has_rows(2) {
                return Err(format!("the write is lost: {:?}", scene.checked()));
            }
            scene.write(3)?;
            scene.finish()
        };
        check(script, &[(Mutant::FencedBeforeOthersApply, "the write is lost")]);
    }
}

#[test]
fn a_rebuild_waits_for_a_bypassed_node_and_says_so() {
    let script = |mutant| {
        let mut scene = Scene::bypass_a_holder(true, mutant)?;
        assert_eq!(scene.waits_for(2), "node 3, which is fetching transactions that it missed");
        scene.world.wipe(NodeId(2));
        scene.world.network.rule = None;
        let mut process = scene.world.start_rebuild(NodeId(2), 0);
        for _ in 0..100 {
            assert_eq!(scene.world.step_rebuild(&mut process), None);
        }
        let waiting = process.waiting(scene.world.time);
        assert!(waiting.starts_with("waiting for node 1 to answer"), "{waiting}");
        scene.world.end_outage(NodeId(1));
        scene.world.end_outage(NodeId(2));
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_rebuild_right_after_a_fencing_needs_nothing_of_the_fenced_node() {
    let script = |mutant| {
        let mut scene = Scene::bypass_a_holder(true, mutant)?;
        scene.world.network.rule = None;
        scene.until_fenced(1)?;
        let cluster = scene.world.newest_cluster();
        assert_eq!(cluster.phase(), MovePhase::Draining);
        assert_eq!(Doubt::of(&cluster.topology, NodeId(2)), None);
        scene.until_world("the epoch", |world| world.nodes[2].topology.epoch() >= cluster.epoch())?;
        scene.world.wipe(NodeId(2));
        scene.world.end_outage(NodeId(2));
        assert!(scene.has_rows(2));
        scene.world.end_outage(NodeId(1));
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_shard_keeps_two_dead_replicas_until_one_returns_and_then_fences_the_other() {
    let script = |mutant| {
        let mut scene = Scene::new(Founding::new(5, 3), mutant);
        scene.write(1)?;
        scene.run_for(500)?;
        for node in [4, 5] {
            scene.world.begin_outage(NodeId(node), Outage::Dead);
        }
        scene.add(6);
        scene.until_fenced(4)?;
        scene.until_fenced(5)?;
        let cluster = scene.world.newest_cluster();
        let mut shards = cluster.topology.shards().iter();
        assert!(shards.any(|shard| shard.has_reader(NodeId(4)) && shard.has_reader(NodeId(5))));
        scene.world.end_outage(NodeId(4));
        scene.until("the second fence", |cluster| !cluster.topology.voters().contains(NodeId(5)))?;
        scene.write(1)?;
        scene.world.end_outage(NodeId(5));
        scene.finish()
    };
    check(script, &[]);
}
