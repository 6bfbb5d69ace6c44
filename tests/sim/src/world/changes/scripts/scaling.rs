//! Bundles during a move and a rejoin, and the growth of a cluster into copysets.

use super::{Outage, Outcome, Scene, check, with_small_journals};
use crate::list_append::key_of;
use crate::reshape::{Founding, member};
use crate::script::Setting;
use cluster::{Change, Cluster, Member, State};
use protocol::{ClientOutcome, Mutant, NodeId};

const KEYS: [u32; 4] = [0, 1, 2, 3];

fn is_joint(cluster: &Cluster) -> bool {
    cluster.metadata.moving.is_some() && !cluster.is_learning()
}

impl Scene {
    fn with_bundles(founding: Founding, mutant: Option<Mutant>) -> Self {
        Self::with_setting(founding, Setting { mutant, has_bundles: true, ..Setting::default() })
    }

    fn append_to_each_key(&mut self) -> [u32; 4] {
        KEYS.map(|key| self.world.begin_scripted(NodeId(1), 1 << key, 1 << key))
    }

    fn until_applied(&mut self, numbers: &[u32]) -> Outcome {
        self.until_world("the answers", |world| {
            numbers.iter().all(|number| matches!(world.answers.get(number), Some(ClientOutcome::Applied { .. })))
        })
    }

    /// Appends to every list and reads every list, which must take two bundles.
    fn run_two_bundles(&mut self) -> Outcome {
        let before = self.world.counters.get("Bundled");
        let reads = KEYS.map(|key| self.world.begin_ephemeral_read(NodeId(1), key));
        let appends = self.append_to_each_key();
        self.until_applied(&[reads, appends].concat())?;
        assert_eq!(self.world.counters.get("Bundled") - before, 8);
        Ok(())
    }

    /// The number of different replica sets of the lists.
    fn set_count(&self) -> usize {
        let cluster = self.world.newest_cluster();
        let shards = cluster.topology.shards_in(protocol::Range::whole(self.world.options.group()));
        // The metadata has token zero of the same group.
        let shards =
            shards.filter(|(_, shard)| shard.range.start != Some(protocol::Token(-1)) || shard.range.end.0 != 0);
        std::collections::BTreeSet::from_iter(shards.map(|(_, shard)| Vec::from_iter(shard.nodes().iter()))).len()
    }
}

#[test]
fn shards_with_different_learners_share_a_bundle() {
    let script = |mutant| {
        let mut scene = Scene::with_bundles(Founding::new(3, 3), mutant);
        scene.add(4);
        scene.until_step(Cluster::is_learning);
        scene.run_two_bundles()?;
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn bundles_go_on_during_a_rejoin() {
    let script = |mutant| {
        let mut scene = Scene::with_bundles(with_small_journals(3), mutant);
        scene.fence(3, Outage::Dead, 1)?;
        scene.world.end_outage(NodeId(3));
        scene.until_world("the rejoin", |world| {
            let cluster = world.hosts[0].agent.cluster();
            is_joint(cluster) && cluster.state_of(NodeId(3)) == "rejoining"
        })?;
        scene.run_two_bundles()?;
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_member_does_not_wait_for_the_new_replicas_of_another() {
    let script = |mutant| {
        let mut scene = Scene::with_bundles(Founding::new(1, 1), mutant);
        scene.add(2);
        scene.until_step(is_joint);
        scene.world.begin_outage(NodeId(2), Outage::Dead);
        let cluster = scene.world.newest_cluster();
        let numbers = scene.append_to_each_key();
        let stays = |key: &u32| {
            let shard = cluster.topology.shard_of(key_of(*key, &scene.world.options).routing);
            shard.is_some_and(|shard| !shard.is_moving())
        };
        let staying = Vec::from_iter(KEYS.into_iter().filter(stays).map(|key| numbers[key as usize]));
        assert!((1..KEYS.len()).contains(&staying.len()), "only some keys move");
        scene.until_applied(&staying)?;
        if scene.world.newest_cluster().epoch() != cluster.epoch() {
            return Err("a member has waited until the move was cancelled".to_owned());
        }
        scene.world.end_outage(NodeId(2));
        scene.finish()
    };
    check(script, &[(Mutant::BundleIgnoresNewReplicas, "a member has waited")]);
}

#[test]
fn a_cluster_grows_into_copysets_and_shrinks_again() {
    let script = |mutant| {
        let mut scene = Scene::with_bundles(Founding::new(3, 3), mutant);
        let add = |node| Change::Add(NodeId(node), Member { state: State::Joining(4), ..member(NodeId(node)) });
        let changes = [
            (Change::All(vec![add(4), add(5), add(6)]), 2),
            (add(7), 5),
            (Change::Remove(NodeId(2)), 2),
            (Change::Remove(NodeId(3)), 5),
        ];
        for (change, sets) in changes {
            scene.write(1)?;
            scene.change(1, change);
            scene.until_step(is_joint);
            scene.write(1)?;
            scene.settle()?;
            assert_eq!(scene.set_count(), sets);
        }
        scene.finish()
    };
    check(script, &[]);
}
