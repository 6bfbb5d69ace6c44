//! Moves, rejoins and purging beside a transaction that spans an unavailable shard and a healthy one.

mod feed;

use super::{Outage, Outcome, Scene, row_count};
use crate::reshape::{Founding, simple};
use crate::script::Setting;
use cluster::{Cluster, MovePhase};
use protocol::{Key, NodeId, Range, TxnId};

fn stalled(cluster: &Cluster) -> Vec<Range> {
    cluster.topology.shards().iter().filter(|shard| shard.is_stalled).map(|shard| shard.range).collect()
}

impl Scene {
    /// All nodes replicate `lists`. Each of the `keyspaces` has a replication factor.
    pub(super) fn with_keyspaces(nodes: u32, keyspaces: &[(&str, u64)]) -> Result<Self, String> {
        let mut scene = Self::new(Founding { journal_max: 10, ..Founding::new(nodes, nodes) }, None);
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
    fn with_stalled_pair() -> Result<(Self, TxnId), String> {
        let mut scene = Self::with_keyspaces(5, &[("solo", 1), ("pair", 2)])?;
        let healthy = scene.key_on("pair", &[1, 2]);
        let stuck = scene.start_stuck(vec![scene.key_on("solo", &[3]), healthy.clone()], "Apply", &[3])?;
        scene.fence(3, Outage::Dead, 1)?;
        scene.lift_rule();
        scene.until_stable_beside(&healthy)?;
        Ok((scene, stuck))
    }

    /// Waits until only the shard of `key` is stalled, and the others have retired their placements.
    pub(super) fn until_stable_beside(&mut self, key: &Key) -> Outcome {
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

    /// Makes node 1 the second replica of `key`, which is in `solo`.
    fn move_to_first(&mut self, key: &Key) -> Outcome {
        self.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE solo WITH {}", simple(2)));
        self.until("the move", |cluster| {
            cluster.topology.reads(NodeId(1), key) && cluster.phase() == MovePhase::Stable
        })?;
        self.run_for(500)
    }

    pub(super) fn finish_with_return_of(mut self, node: u32, stuck: TxnId) -> Outcome {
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
    // Node 2 is a replica of the stalled shard.
    for node in [5, 2] {
        let (mut scene, stuck) = Scene::with_stalled_pair()?;
        let held = scene.key_on("pair", &[1, 2]);
        scene.until_purged_beside(stuck, &held)?;
        scene.fence(node, Outage::Dead, 1)?;
        let has_fenced =
            |cluster: &Cluster| cluster.topology.shards().iter().any(|shard| shard.has_fenced(NodeId(node)));
        assert!(has_fenced(&scene.world.newest_cluster()));
        scene.world.end_outage(NodeId(node));
        scene.until("the rejoin", |cluster| !has_fenced(cluster))?;
        scene.until_stable_beside(&held)?;
        scene.write(node)?;
        scene.finish_with_return_of(3, stuck)?;
    }
    Ok(())
}

#[test]
fn other_shards_move_to_the_replicas_of_a_stalled_shard() -> Outcome {
    let (mut scene, stuck) = Scene::with_stalled_pair()?;
    scene.move_to_first(&scene.key_on("solo", &[5]))?;
    scene.until_stable_beside(&scene.key_on("pair", &[1, 2]))?;
    scene.finish_with_return_of(3, stuck)
}

#[test]
fn a_replica_of_a_blocked_shard_receives_a_shard_that_its_transaction_has_missed() -> Outcome {
    // With two replicas the shard is stalled, and with three it keeps the fenced node.
    for (replicas, store_count) in [(&[1, 2][..], 1), (&[1, 2], 2), (&[1, 2, 3], 1), (&[1, 2, 3], 2)] {
        let founding = Founding { journal_max: 10, ..Founding::new(5, 5) };
        let mut scene = Scene::with_setting(founding, Setting { store_count, ..Setting::default() });
        scene.create_keyspaces(&[("solo", 1), ("held", replicas.len() as u64)])?;
        let received = scene.key_on("solo", &[5]);
        let held = scene.key_on("held", replicas);
        let stuck = scene.start_stuck(vec![scene.key_on("solo", &[3]), held.clone(), received.clone()], "any", &[5])?;
        scene.run_for(20)?;
        // The coordinator would otherwise give up, and propose an invalidation.
        scene.world.begin_outage(NodeId(1), Outage::Dead);
        scene.world.end_outage(NodeId(1));
        scene.run_for(500)?;
        scene.fence(3, Outage::Dead, 1)?;
        scene.move_to_first(&received)?;
        let topology = &scene.world.nodes[0].topology;
        assert!(topology.shard_of(held.routing).is_some_and(|shard| topology.is_blocked(shard)));
        scene.lift_rule();
        scene.start_append(1, vec![received.clone()]);
        scene.until_world("a write to the received key", |world| row_count(world, 1, &received) == 1)?;
        scene.world.end_outage(NodeId(3));
        scene.settle()?;
        assert_eq!([&held, &received].map(|key| row_count(&scene.world, 1, key)), [0, 1]);
        scene.finish_with_return_of(3, stuck)?;
    }
    Ok(())
}

#[test]
fn a_stalled_shard_leaves_its_move_and_resumes_it_once_its_transaction_finishes() -> Outcome {
    let mut scene = Scene::with_keyspaces(5, &[("pair", 2)])?;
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
    let mut scene = Scene::with_keyspaces(6, &[("trio", 3)])?;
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

#[test]
fn a_returning_node_need_not_rejoin_a_dropped_keyspace_that_a_blocked_shard_keeps() -> Outcome {
    let mut scene = Scene::with_keyspaces(5, &[("solo", 1), ("trio", 3)])?;
    let dropped = scene.key_on("trio", &[5, 1, 2]);
    scene.fence(3, Outage::Dead, 1)?;
    scene.fence(5, Outage::Dead, 1)?;
    scene.world.run_ddl(NodeId(1), "DROP KEYSPACE trio");
    scene.until("the closing", |cluster| {
        cluster.topology.shard_of(dropped.routing).is_some_and(|shard| shard.is_closed)
    })?;
    scene.world.end_outage(NodeId(5));
    scene.until("the rejoin", |cluster| cluster.state_of(NodeId(5)) == "normal")?;
    assert!(
        scene
            .world
            .newest_cluster()
            .topology
            .shard_of(dropped.routing)
            .is_some_and(|shard| shard.has_fenced(NodeId(5)))
    );
    scene.world.end_outage(NodeId(3));
    scene.finish()
}

#[test]
fn a_closed_shard_that_is_kept_does_not_merge_with_that_of_the_metadata() -> Outcome {
    let mut scene = Scene::with_keyspaces(5, &[("solo", 1)])?;
    let dropped = crate::list_append::key_of(0, &scene.world.options);
    assert_eq!(dropped.routing.group, scene.world.newest_cluster().metadata.group);
    let is_closed = |cluster: &Cluster| cluster.topology.shard_of(dropped.routing).is_some_and(|shard| shard.is_closed);
    scene.fence(3, Outage::Dead, 1)?;
    scene.world.run_ddl(NodeId(1), "DROP KEYSPACE lists");
    scene.until("the closing", is_closed)?;
    scene.move_to_first(&scene.key_on("solo", &[5]))?;
    assert!(is_closed(&scene.world.newest_cluster()));
    scene.world.end_outage(NodeId(3));
    scene.until("the rejoin", |cluster| cluster.state_of(NodeId(3)) == "normal")
}
