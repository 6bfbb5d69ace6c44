//! A transaction spans a keyspace that lives in a lost region, and one that is everywhere.

use super::regions::{BOUND, in_regions};
use super::{Outage, Outcome, Scene, check, row_count};
use crate::script::Ruling;
use protocol::message::Message;
use protocol::{Ballot, Mutant, NodeId, Shard, TxnId};

impl Scene {
    /// `home` has a row, so that an execution without its shard has another outcome.
    fn with_home(count: u32, mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = in_regions(count, mutant);
        scene.world.create_home(&scene.east());
        scene.world.start_probe(NodeId(1), vec![scene.world.probe_key("home", 0)]);
        scene.run_for(500)?;
        Ok(scene)
    }

    /// Starts a transaction through `node` on both keyspaces. `rule` judges its requests, and must hold one.
    fn start_spanning(&mut self, node: u32, rule: fn(&str, u32) -> Ruling) -> Result<TxnId, String> {
        let keys = ["home", "lists"].map(|keyspace| self.world.probe_key(keyspace, 0));
        let spanned = keys[0].clone();
        self.world.network.rule = Some(Box::new(move |_, to, message| match message {
            Message::Request(request) if request.scope.keys().contains(&spanned) => rule(message.name(), to.0),
            _ => Ruling::Pass,
        }));
        self.world.start_probe(NodeId(node), keys.to_vec());
        self.until_world("a held request", |world| !world.network.held.is_empty())?;
        self.run_for(20)?;
        Ok(self.world.network.held[0].2.subject().expect("a request has an id"))
    }

    /// The first region dies while the other nodes have the decision of such a transaction, and no outcome.
    fn with_stuck_transaction(mutant: Option<Mutant>) -> Result<(Self, TxnId), String> {
        let mut scene = Self::with_home(5, mutant)?;
        let stuck = scene.start_spanning(1, |name, _| if name == "Apply" { Ruling::Hold } else { Ruling::Pass })?;
        scene.world.lose_region(&scene.east(), Some(Outage::Dead));
        scene.lift_rule();
        Ok((scene, stuck))
    }

    fn abandon_east(&mut self) -> Outcome {
        self.run_for(500)?;
        assert!(self.world.order_abandonment(&self.east()));
        self.checked()
    }

    fn until_spanning_is_applied(&mut self) -> Outcome {
        let key = self.world.probe_key("lists", 0);
        self.until_world("the write", |world| [2, 3, 5].iter().all(|node| row_count(world, *node, &key) == 1))
    }
}

#[test]
fn a_stuck_transaction_stops_only_its_own_key_and_is_named() -> Outcome {
    let (mut scene, stuck) = Scene::with_stuck_transaction(None)?;
    let east = scene.east();
    scene.world.await_features_without(&east, BOUND);
    scene.checked()?;
    assert_eq!(scene.world.counters.get("without a region: the fast path"), 1);
    scene.world.take_snapshot(NodeId(2)).map_err(|error| error.to_string())?;

    let cluster = scene.world.newest_cluster();
    let [own, other] = [0, 1].map(|number| cluster.topology.bars_fast_path(&[scene.world.probe_key("lists", number)]));
    assert!(own && !other);
    let outage = scene.world.hosts[1].agent.outage(scene.world.nodes[1].now(scene.world.time)).expect("an outage");
    assert!(
        outage.to_string().starts_with("keyspace home, which has no majority without nodes 1, 4; start"),
        "{outage}"
    );
    let named = scene.world.nodes[1].stores.iter().flat_map(|store| store.machine.find_stuck(&outage.down));
    assert_eq!(Vec::from_iter(named), [(stuck, scene.world.probe_key("lists", 0))]);

    let epoch = scene.epoch();
    scene.run_for(BOUND)?;
    assert_eq!(scene.epoch(), epoch);
    scene.world.return_region(&east);
    scene.until("the end of the change", |cluster| !cluster.topology.shards().iter().any(Shard::has_stuck_keys))?;
    scene.end()
}

#[test]
fn a_bundle_that_waits_for_a_stuck_transaction_stops_no_key_of_its_other_members() -> Outcome {
    let mut scene = Scene::with_home(5, None)?;
    scene.start_spanning(1, |name, _| if name == "PreAccept" { Ruling::Pass } else { Ruling::Hold })?;
    let east = scene.east();
    scene.world.lose_region(&east, Some(Outage::Dead));
    scene.lift_rule();
    scene.world.start_probe(NodeId(2), vec![scene.world.probe_key("lists", 0)]);
    scene.write(2)?;
    assert_eq!(scene.world.counters.get("BundleSplit").min(1), 1);
    scene.world.await_features_without(&east, BOUND);
    scene.checked()?;
    assert_eq!(scene.world.counters.get("without a region: the feed"), 1);
    scene.world.take_snapshot(NodeId(2)).map_err(|error| error.to_string())?;
    scene.end()
}

#[test]
fn the_feed_of_a_table_waits_for_its_own_old_transaction() {
    let script = |mutant| {
        let mut scene = Scene::with_home(5, mutant)?;
        let decided = scene.abandon_append((1..=5).map(NodeId).collect())?;
        scene.hide(decided);
        for _ in 0..10 {
            scene.run_for(100)?;
            scene.world.read_feed(NodeId(2));
        }
        scene.end()
    };
    check(script, &[(Mutant::FeedPassesStuckTable, "T-FEED")]);
}

#[test]
fn an_abandoned_region_leaves_and_its_transaction_finishes_in_the_other_keyspace() -> Outcome {
    for is_dropped in [false, true] {
        let (mut scene, _) = Scene::with_stuck_transaction(None)?;
        let east = scene.east();
        if is_dropped {
            scene.world.run_ddl(NodeId(2), "DROP KEYSPACE home");
        }
        scene.run_for(BOUND)?;
        let now = scene.world.nodes[1].now(scene.world.time);
        let agent = &scene.world.hosts[1].agent;
        let lost = if is_dropped { vec![] } else { vec![("home".to_owned(), 100)] };
        assert_eq!(agent.abandonment(now, &east).map(|loss| loss.keyspaces), Ok(lost));
        assert!(
            agent.abandonment(now, &[NodeId(3)].into_iter().collect()).is_err_and(|why| why.contains("still reaches"))
        );
        scene.abandon_east()?;
        scene.until_spanning_is_applied()?;
        scene.world.await_departure(&east);
        scene.write(2)?;
        if !is_dropped {
            let key = scene.world.probe_key("home", 0);
            scene.world.start_probe(NodeId(2), vec![key.clone()]);
            scene.until_world("a new row", |world| [2, 3, 5].iter().any(|node| row_count(world, *node, &key) == 1))?;
        }
        scene.end()?;
    }
    Ok(())
}

#[test]
fn the_survivor_of_two_replicas_keeps_its_rows() -> Outcome {
    let mut scene = in_regions(5, None);
    scene.create_keyspaces(&[("pair", 2)])?;
    let key = scene.key_on("pair", &[1, 2]);
    scene.world.start_probe(NodeId(2), vec![key.clone()]);
    scene.run_for(500)?;
    let first = [NodeId(1)].into_iter().collect();
    scene.world.lose_region(&first, Some(Outage::Dead));
    scene.run_for(500)?;
    assert!(scene.world.order_abandonment(&first));
    assert!(scene.world.newest_cluster().metadata.map.losses.is_empty());
    scene.world.await_departure(&first);
    assert_eq!((2..=5).filter(|node| row_count(&scene.world, *node, &key) == 1).count(), 2);
    scene.end()
}

/// Node 5 gets the real outcome just after it has told the recovery that it has none. Of nine, the others are a quorum.
fn deliver_late_outcome(mutant: Option<Mutant>, has_promised: bool) -> Outcome {
    let mut scene = Scene::with_home(9, mutant)?;
    let id = scene.start_spanning(2, |name, _| if name == "Apply" { Ruling::Hold } else { Ruling::Pass })?;
    scene.world.kill_coordination(NodeId(2), id, Ballot::ZERO);
    scene.world.lose_region(&scene.east(), Some(Outage::Dead));
    scene.world.network.held.retain(|(_, to, _)| *to == NodeId(5));
    scene.world.network.held.truncate(1);
    let held = if has_promised { "Apply" } else { "BeginRecovery" };
    scene.world.network.rule = Some(Box::new(move |_, _, message| match message.name() {
        name if name == held && message.subject() == Some(id) => Ruling::Hold,
        _ => Ruling::Pass,
    }));
    scene.abandon_east()?;
    scene.until_world("the recovery", |world| world.network.held.len() > 1)?;
    // From now on node 5 is alone with what it knows.
    scene.world.network.rule = Some(Box::new(move |from, to, message| match message.subject() {
        Some(subject) if subject == id && (from == NodeId(5) || to == NodeId(5)) => Ruling::Drop,
        _ => Ruling::Pass,
    }));
    let is_real = |message: &Message| matches!(message, Message::Request(request) if request.verb.ballot().is_zero());
    scene.world.release_held(|_, to, message| to != NodeId(5) || is_real(message));
    scene.run_for(500)?;
    scene.lift_rule();
    scene.until_spanning_is_applied()?;
    scene.end()
}

#[test]
fn a_replica_refuses_the_real_outcome_after_it_has_promised_the_recovery() {
    check(|mutant| deliver_late_outcome(mutant, true), &[(Mutant::LateOutcomeTaken, "I10")]);
}

#[test]
fn a_recovery_without_the_lost_shard_needs_every_replica_that_is_left() {
    check(|mutant| deliver_late_outcome(mutant, false), &[(Mutant::LostShardHearsQuorum, "I10")]);
}
