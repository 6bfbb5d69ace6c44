//! Fencing and garbage collection beside a keyspace that has no quorum without a fenced node.

use super::super::Purpose;
use super::{Outage, Outcome, Scene, World, with_small_journals};
use crate::list_append::Operation;
use crate::reshape::simple;
use crate::script::Ruling;
use cluster::MovePhase;
use protocol::message::{Message, Request, Verb};
use protocol::{Hlc, Key, NodeId, TxnId, TxnKind};

impl Scene {
    /// `lists` and `twin` have the same three replicas in different shards, and `side` has two.
    fn with_three_keyspaces(nodes: u32) -> Result<Self, String> {
        let mut scene = Self::new(with_small_journals(nodes), None);
        let keyspaces = [
            format!("CREATE KEYSPACE side WITH {}", simple(2)),
            "CREATE KEYSPACE twin WITH replication = {'class': 'NetworkTopologyStrategy', 'dc': 3}".to_owned(),
        ];
        let tables = ["side", "twin", "lists"].map(|name| format!("CREATE TABLE {name}.probe (k int PRIMARY KEY)"));
        for text in keyspaces.iter().chain(&tables) {
            scene.world.run_ddl(NodeId(1), text);
            scene.run_for(1000)?;
        }
        assert_ne!(scene.key_in("twin").routing.group, scene.key_in("lists").routing.group);
        Ok(scene)
    }

    /// A key that nodes 1 and 3 replicate.
    fn key_in(&self, keyspace: &str) -> Key {
        self.key_on(keyspace, &[1, 3])
    }

    pub(super) fn key_on(&self, keyspace: &str, nodes: &[u32]) -> Key {
        let keyspace = &self.world.hosts[0].published.keyspaces[keyspace];
        let topology = &self.world.nodes[0].topology;
        let key = |nth| Key::new(keyspace.replication.group(), keyspace.tables["probe"].id, &[0, nth]);
        let is_wanted = |key: &Key| nodes.iter().all(|node| topology.replicates(NodeId(*node), key));
        (0..=u8::MAX).map(key).find(is_wanted).expect("the nodes share a shard")
    }

    /// Starts a write through node 1. Its requests of the kind `lost` reach none of the nodes `deaf`, until the network's
    /// rule is removed.
    pub(super) fn start_stuck(
        &mut self,
        mut keys: Vec<Key>,
        lost: &'static str,
        deaf: &'static [u32],
    ) -> Result<TxnId, String> {
        keys.sort();
        let own = keys.clone();
        self.world.network.rule = Some(Box::new(move |_, to, message| {
            let Message::Request(request) = message else { return Ruling::Pass };
            let is_own = request.scope.keys().iter().any(|key| own.contains(key));
            let is_lost = lost == "any" || message.name() == lost;
            if is_own && is_lost && deaf.contains(&to.0) { Ruling::Hold } else { Ruling::Pass }
        }));
        let body = Operation { number: u32::MAX / 2, reads: 1, appends: 1 }.to_body();
        self.world.start(NodeId(1), Purpose::Probe(keys[0].table, false), (TxnKind::Write, keys, body));
        self.until_world(lost, |world| !world.network.held.is_empty())?;
        let Some((_, _, Message::Request(request))) = self.world.network.held.pop() else { unreachable!() };
        Ok(request.txn_id)
    }

    /// Fences node 3 while a write to `side` and `keyspace` needs it.
    fn fence_beside_stuck(&mut self, keyspace: &str, lost: &'static str) -> Result<TxnId, String> {
        let stuck = self.start_stuck(vec![self.key_in("side"), self.key_in(keyspace)], lost, &[3])?;
        self.fence(3, Outage::Dead, 1)?;
        self.lift_rule();
        self.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
        assert!(self.is_kept_at(&self.key_in(keyspace)), "{keyspace} without {lost}");
        Ok(stuck)
    }

    pub(super) fn lift_rule(&mut self) {
        self.world.network.rule = None;
        self.world.network.held.clear();
    }

    /// Whether node 3 is still a replica of `key`.
    fn is_kept_at(&self, key: &Key) -> bool {
        self.world.newest_cluster().topology.shard_of(key.routing).is_some_and(|shard| shard.has_voter(NodeId(3)))
    }
}

#[test]
fn a_transaction_that_spans_a_blocked_keyspace_keeps_no_garbage_of_another() -> Outcome {
    let mut scene = Scene::new(with_small_journals(3), None);
    for text in [&format!("CREATE KEYSPACE side WITH {}", simple(2)), "CREATE TABLE side.probe (k int PRIMARY KEY)"] {
        scene.world.run_ddl(NodeId(1), text);
        scene.run_for(1000)?;
    }
    let side = &scene.world.hosts[0].published.keyspaces["side"];
    let topology = &scene.world.nodes[0].topology;
    let mut keys = Vec::from_iter([false, true].map(|is_blocked| {
        let mut keys = (0..=u8::MAX).map(|nth| Key::new(side.replication.group(), side.tables["probe"].id, &[0, nth]));
        keys.find(|key| topology.replicates(NodeId(3), key) == is_blocked).expect("a key in each shard")
    }));
    keys.sort();
    // The transaction commits, but its outcome never reaches a quorum of the shard with node 3.
    scene.world.network.rule = Some(Box::new(|_, to, message| match message {
        Message::Request(Request { verb: Verb::Apply(_), .. }) if to == NodeId(3) => Ruling::Hold,
        _ => Ruling::Pass,
    }));
    let body = Operation { number: u32::MAX / 2, reads: 1, appends: 1 }.to_body();
    scene.world.start(NodeId(1), Purpose::Probe(keys[0].table, false), (TxnKind::Write, keys, body));
    scene.until_world("the outcome", |world| !world.network.held.is_empty())?;
    scene.world.network.rule = None;
    scene.world.network.held.clear();
    scene.fence(3, Outage::Dead, 1)?;
    scene.write(1)?;
    let mut ids = scene.world.ghost.txns.keys().copied();
    let last = ids.rfind(|id| id.kind() == TxnKind::Write).expect("the last write");
    scene.until_world("the collection of the last write", |world| {
        world.nodes[0].stores.iter().all(|store| store.machine.survivors([last].into_iter()).is_empty())
    })?;
    scene.until("the transaction stalls the shard of nodes 1 and 2", |cluster| {
        cluster.topology.shards().iter().any(|shard| shard.is_stalled && !shard.has_voter(NodeId(3)))
    })?;
    scene.world.end_outage(NodeId(3));
    scene.finish()
}

#[test]
fn a_transaction_that_cannot_finish_keeps_a_dead_node_only_in_its_own_shards() -> Outcome {
    // The shard of `lists` is also that of the metadata.
    for (used, other, lost) in [("twin", "lists", "PreAccept"), ("twin", "lists", "Apply"), ("lists", "twin", "Apply")]
    {
        let mut scene = Scene::with_three_keyspaces(3)?;
        let stuck = scene.fence_beside_stuck(used, lost)?;
        assert!(!scene.is_kept_at(&scene.key_in(other)));
        scene.write(2)?;
        let epoch = scene.world.newest_cluster().epoch();
        scene.run_for(3000)?;
        assert_eq!(scene.world.newest_cluster().epoch(), epoch, "the bypass is not repeated");
        for store in &scene.world.nodes[0].stores {
            let ahead = store.machine.horizons_ahead().0;
            let horizon = |name: &str| ahead.get(&scene.key_in(name).routing.group).copied().unwrap_or(Hlc(0));
            assert!(horizon(other) > stuck.hlc(), "{other} is collected and purged");
            assert!(horizon(used).max(store.machine.horizon()) <= stuck.hlc());
        }
        scene.world.end_outage(NodeId(3));
        scene.finish()?;
    }
    Ok(())
}

#[test]
fn a_write_that_cannot_finish_survives_the_loss_of_any_disk_after_the_fencing() -> Outcome {
    for wiped in [1, 2, 3].map(NodeId) {
        let mut scene = Scene::with_three_keyspaces(3)?;
        scene.fence_beside_stuck("twin", "Apply")?;
        scene.world.wipe(wiped);
        scene.world.end_outage(NodeId(3));
        scene.world.end_outage(wiped);
        scene.settle()?;
        let key = scene.key_in("twin");
        let store = usize::from(scene.world.options.slices().store_of(key.routing).0);
        for node in &scene.world.nodes[..3] {
            assert!(!node.stores[store].rows.partition(&key).0.is_empty(), "{} after the loss of {wiped}", node.id);
        }
        scene.finish()?;
    }
    Ok(())
}

#[test]
fn a_shard_fences_the_node_that_it_has_kept_once_its_transaction_finishes() -> Outcome {
    let mut scene = Scene::with_three_keyspaces(3)?;
    let key = scene.key_in("twin");
    scene.start_stuck(vec![key.clone()], "any", &[2, 3])?;
    scene.fence(3, Outage::Dead, 1)?;
    assert!(scene.is_kept_at(&key));
    scene.lift_rule();
    scene.until("the second fence", |cluster| !cluster.topology.blocked_groups().contains(key.routing.group))?;
    assert!(!scene.is_kept_at(&key) && scene.is_kept_at(&scene.key_in("side")));
    scene.world.end_outage(NodeId(3));
    scene.finish()
}

#[test]
fn the_shard_of_a_dropped_keyspace_stays_for_a_transaction_that_cannot_finish() -> Outcome {
    let mut scene = Scene::with_three_keyspaces(3)?;
    let key = scene.key_in("side");
    scene.fence_beside_stuck("twin", "PreAccept")?;
    scene.world.run_ddl(NodeId(1), "DROP KEYSPACE side");
    scene.until("the closing", |cluster| cluster.topology.shard_of(key.routing).is_none_or(|shard| shard.is_closed))?;
    scene.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
    assert!(scene.is_kept_at(&key));
    scene.world.end_outage(NodeId(3));
    scene.until("the removal", |cluster| cluster.topology.shard_of(key.routing).is_none())?;
    scene.finish()
}

#[test]
fn a_transaction_that_cannot_finish_in_a_healthy_shard_keeps_no_garbage_of_another_keyspace() -> Outcome {
    let mut scene = Scene::with_three_keyspaces(4)?;
    let keys = vec![scene.key_on("side", &[3]), scene.key_on("twin", &[1, 2, 4])];
    let stuck = scene.start_stuck(keys, "Apply", &[3])?;
    scene.fence(3, Outage::Dead, 1)?;
    scene.lift_rule();
    let beside = scene.key_on("lists", &[1, 2, 4]);
    let later = scene.start_stuck(vec![beside], "Apply", &[2])?;
    scene.lift_rule();
    let keeps = |world: &World<'_>, id: TxnId| {
        world.nodes[0].stores.iter().any(|store| !store.machine.survivors([id].into_iter()).is_empty())
    };
    scene.until_world("the collection of the later write", |world| !keeps(world, later))?;
    assert!(keeps(&scene.world, stuck));
    scene.world.begin_outage(NodeId(1), Outage::Dead);
    scene.world.end_outage(NodeId(1));
    scene.run_for(1000)?;
    assert!(keeps(&scene.world, stuck), "also after a restart");
    scene.world.end_outage(NodeId(3));
    scene.finish()
}
