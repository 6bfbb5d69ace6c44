//! Moves, rejoins and purging beside a transaction that spans an unavailable shard and a healthy one.

use super::{Outage, Outcome, Scene, check};
use crate::reshape::{Founding, simple};
use cluster::{Cluster, MovePhase};
use protocol::{Key, Mutant, NodeId, Range, TxnId};

fn stalled(cluster: &Cluster) -> Vec<Range> {
    cluster.topology.shards().iter().filter(|shard| shard.is_stalled).map(|shard| shard.range).collect()
}

impl Scene {
    /// All nodes replicate `lists`. Each of the `keyspaces` has a replication factor.
    fn with_keyspaces(nodes: u32, keyspaces: &[(&str, u64)], mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = Self::new(Founding { journal_max: 10, ..Founding::new(nodes, nodes) }, mutant);
        scene.create_keyspaces(keyspaces)?;
        Ok(scene)
    }

    pub(super) fn create_keyspaces(&mut self, keyspaces: &[(&str, u64)]) -> Outcome {
        for (name, factor) in keyspaces {
            self.world.run_ddl(NodeId(1), &format!("CREATE KEYSPACE {name} WITH {}", simple(*factor)));
            self.run_for(1000)?;
            self.world.run_ddl(NodeId(1), &format!("CREATE TABLE {name}.probe (k int PRIMARY KEY)"));
            self.run_for(1000)?;
        }
        Ok(())
    }

    /// Five nodes, of which node 3 is fenced. The write needs it, and also has a key on nodes 1 and 2.
    fn with_stalled_pair(mutant: Option<Mutant>) -> Result<(Self, TxnId), String> {
        let mut scene = Self::with_keyspaces(5, &[("solo", 1), ("pair", 2)], mutant)?;
        let healthy = scene.key_on("pair", &[1, 2]);
        let stuck = scene.start_stuck(vec![scene.key_on("solo", &[3]), healthy.clone()], "Apply", &[3])?;
        scene.fence(3, Outage::Dead, 1)?;
        scene.lift_rule();
        scene.until_stable_beside(&healthy)?;
        Ok((scene, stuck))
    }

    /// Waits until only the shard of `key` is stalled, and the others have retired their placements.
    fn until_stable_beside(&mut self, key: &Key) -> Outcome {
        self.until("the mark and the retirement", |cluster| {
            cluster.phase() == MovePhase::Stable && matches!(stalled(cluster)[..], [only] if only.contains(key.routing))
        })
    }

    /// Waits until node 1 may purge `lists` beyond `stuck`, which has the key `held` there.
    fn until_purged_beside(&mut self, stuck: TxnId, held: &Key) -> Outcome {
        let lists = self.world.hosts[0].published.keyspaces["lists"].replication.group();
        self.until_world("the purge", |world| {
            let limit = world.purge_limit_ahead(NodeId(1));
            world.nodes[0].stores.iter().all(|store| store.machine.horizons_ahead().of(lists).min(limit) > stuck.hlc())
        })?;
        for store in &self.world.nodes[0].stores {
            assert!(store.machine.horizons_ahead().of(held.routing.group).max(store.machine.horizon()) <= stuck.hlc());
        }
        Ok(())
    }

    fn finish_with_return_of(mut self, node: u32, stuck: TxnId) -> Outcome {
        self.world.end_outage(NodeId(node));
        self.settle()?;
        self.until_world("the collection of the transaction", |world| {
            world.newest_cluster().topology.blocked_groups().is_empty()
                && world.nodes[0].stores.iter().all(|store| store.machine.horizon() > stuck.hlc())
        })?;
        self.finish()
    }
}

#[test]
fn other_shards_purge_and_take_a_node_back_beside_a_stalled_shard() -> Outcome {
    let (mut scene, stuck) = Scene::with_stalled_pair(None)?;
    let held = scene.key_on("pair", &[1, 2]);
    scene.until_purged_beside(stuck, &held)?;
    scene.fence(5, Outage::Dead, 1)?;
    let has_fenced = |cluster: &Cluster| cluster.topology.shards().iter().any(|shard| shard.has_fenced(NodeId(5)));
    assert!(has_fenced(&scene.world.newest_cluster()));
    scene.world.end_outage(NodeId(5));
    scene.until("the rejoin", |cluster| !has_fenced(cluster))?;
    scene.until_stable_beside(&held)?;
    scene.write(5)?;
    scene.finish_with_return_of(3, stuck)
}

#[test]
fn other_shards_move_but_not_to_the_replicas_of_a_stalled_shard() {
    let script = |mutant| {
        let (mut scene, stuck) = Scene::with_stalled_pair(mutant)?;
        let [to_fifth, to_first] = [4, 5].map(|node| scene.key_on("solo", &[node]));
        scene.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE solo WITH {}", simple(2)));
        scene.until("the move", |cluster| cluster.topology.reads(NodeId(5), &to_fifth))?;
        scene.run_for(2000)?;
        if scene.world.newest_cluster().topology.votes(NodeId(1), stuck.epoch(), &to_first) {
            return Err("node 1 has gained a vote in the epoch of its unfinished transaction".to_owned());
        }
        scene.world.end_outage(NodeId(3));
        scene.until("the rest of the move", |cluster| cluster.topology.reads(NodeId(1), &to_first))?;
        scene.finish()
    };
    check(script, &[(Mutant::StalledReplicaReceives, "has gained a vote")]);
}

#[test]
fn a_stalled_shard_leaves_its_move_and_resumes_it_once_its_transaction_finishes() -> Outcome {
    let mut scene = Scene::with_keyspaces(5, &[("pair", 2)], None)?;
    let held = scene.key_on("pair", &[1, 2]);
    let other = scene.key_on("pair", &[4, 5]);
    scene.fence(3, Outage::Dead, 1)?;
    scene.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
    let stuck = scene.start_stuck(vec![held.clone()], "any", &[2])?;
    scene.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE pair WITH {}", simple(1)));
    scene
        .until("the move", |cluster| cluster.topology.shard_of(held.routing).is_some_and(protocol::Shard::is_moving))?;
    scene.until("the move of another shard", |cluster| !cluster.topology.replicates(NodeId(5), &other))?;
    scene.until_stable_beside(&held)?;
    assert!(scene.world.newest_cluster().topology.reads(NodeId(2), &held));
    scene.lift_rule();
    scene.until("the rest of the move", |cluster| !cluster.topology.replicates(NodeId(2), &held))?;
    scene.finish_with_return_of(3, stuck)
}

#[test]
fn a_shard_is_stalled_until_one_of_two_dead_replicas_of_another_returns() -> Outcome {
    let mut scene = Scene::with_keyspaces(6, &[("trio", 3)], None)?;
    let held = scene.key_on("trio", &[1, 2, 3]);
    let stuck = scene.start_stuck(vec![held.clone(), scene.key_on("trio", &[4, 5, 6])], "Apply", &[4, 5])?;
    scene.world.begin_outage(NodeId(4), Outage::Dead);
    scene.fence(5, Outage::Dead, 1)?;
    scene.lift_rule();
    scene.until_stable_beside(&held)?;
    scene.until_purged_beside(stuck, &held)?;
    scene.world.end_outage(NodeId(4));
    scene.until("the rejoin", |cluster| stalled(cluster).is_empty() && cluster.state_of(NodeId(4)) == "normal")?;
    scene.finish_with_return_of(5, stuck)
}
