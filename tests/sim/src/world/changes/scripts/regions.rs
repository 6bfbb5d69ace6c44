//! Regions that are lost and return, and the electorates that follow them.

use super::super::regions::LOSSES;
use super::{Outcome, Scene, check};
use crate::layout::Layout;
use crate::list_append;
use crate::options::TICK;
use crate::regions::region;
use crate::reshape::Founding;
use crate::script::{Ruling, Setting};
use cluster::{Change, Cluster, Register};
use protocol::message::Message;
use protocol::{Ballot, Mutant, NodeId, NodeSet, Sealing, TxnId};

/// Fifty heartbeats, which are 25 s on a real node.
pub(super) const BOUND: u64 = 3000;

pub(super) fn in_regions(count: u32, mutant: Option<Mutant>) -> Scene {
    Scene::with_setting(
        Founding::in_regions(count),
        Setting { mutant, has_feed: true, has_bundles: true, ..Setting::default() },
    )
}

impl Scene {
    /// The first region, which has the node that proposes first.
    pub(super) fn east(&self) -> NodeSet {
        region(0, self.world.newest_cluster().metadata.members.len())
    }

    pub(super) fn epoch(&self) -> u64 {
        self.world.newest_cluster().epoch().0
    }

    /// Starts an append through node 1 of which only `Stable` reaches it, and only PreAccept the `voters`. Its coordinator
    /// then dies.
    pub(super) fn abandon_append(&mut self, voters: NodeSet) -> Result<TxnId, String> {
        self.world.network.rule = Some(Box::new(move |_, to, message| match message.name() {
            "PreAccept" if !voters.contains(to) => Ruling::Drop,
            "Apply" | "Accept" => Ruling::Drop,
            "Stable" if to != NodeId(1) => Ruling::Drop,
            _ => Ruling::Pass,
        }));
        let number = self.world.begin_scripted(NodeId(1), 1, 1);
        self.run_for(20)?;
        let id = self.world.ids[&number];
        self.world.kill_coordination(NodeId(1), id, Ballot::ZERO);
        Ok(id)
    }

    /// Drops all messages about `id`.
    pub(super) fn hide(&mut self, id: TxnId) {
        let rule = move |_, _, message: &Message| match message.subject() == Some(id) {
            true => Ruling::Drop,
            false => Ruling::Pass,
        };
        self.world.network.rule = Some(Box::new(rule));
    }

    pub(super) fn end(mut self) -> Outcome {
        self.world.network.rule = None;
        let east = self.east();
        self.world.return_region(&east);
        self.finish()
    }
}

fn outlasts_every_loss(count: u32) {
    for loss in LOSSES {
        let script = |mutant| {
            let mut scene = in_regions(count, mutant);
            let east = scene.east();
            scene.write(1)?;
            scene.world.lose_region(&east, loss);
            scene.write(2)?;
            scene.world.await_features_without(&east, BOUND);
            scene.checked()?;
            for feature in ["the electorates", "the feed", "the fast path"] {
                assert_eq!(scene.world.counters.get(&format!("without a region: {feature}")), 1, "{loss:?}: {feature}");
            }
            assert_eq!(scene.world.newest_cluster().absent(), east);
            assert_eq!(scene.waits_for(2), "", "no move is reported");
            scene.world.take_snapshot(NodeId(2)).map_err(|error| error.to_string())?;
            scene.world.begin_scripted_backup(scene.world.newest_cluster().participants().without(&east));
            scene.until_world("the backup", |world| world.counters.get("backup taken") == 1)?;

            let before = ["Bundle", "path medium", "path slow"].map(|name| scene.world.counters.get(name));
            for key in 0..4 {
                scene.world.begin_scripted(NodeId(2), 0, 1 << key);
            }
            scene.run_for(100)?;
            let after = ["Bundle", "path medium", "path slow"].map(|name| scene.world.counters.get(name));
            assert!(
                after[0] > before[0] && after[1..] == before[1..],
                "a bundle takes the fast path: {before:?} {after:?}"
            );

            scene.world.return_region(&east);
            scene.settle()?;
            assert_eq!(["node fenced", "move begun"].map(|name| scene.world.counters.get(name)), [0, 0], "{loss:?}");
            scene.finish()
        };
        check(script, &[]);
    }
}

#[test]
fn three_replicas_outlast_a_region() {
    outlasts_every_loss(3);
}

#[test]
fn five_replicas_outlast_a_region() {
    outlasts_every_loss(5);
}

#[test]
fn nine_replicas_outlast_a_region() {
    outlasts_every_loss(9);
}

#[test]
fn a_region_that_comes_and_goes_changes_the_electorate_at_most_once() {
    for (away, shrinks) in [(150, 0), (800, 1)] {
        let script = |mutant| {
            let mut scene = in_regions(5, mutant);
            let (east, first) = (scene.east(), scene.epoch());
            for _ in 0..10 {
                scene.world.lose_region(&east, None);
                scene.run_for(away)?;
                scene.world.return_region(&east);
                scene.run_for(200)?;
            }
            assert_eq!(scene.world.counters.get("electorate shrunk"), shrinks);
            // The steps shrink, seal, drain and retire.
            assert!(scene.epoch() <= first + 4 * shrinks, "{first} to {}", scene.epoch());
            scene.finish()
        };
        check(script, &[]);
    }
}

#[test]
fn the_electorate_follows_when_another_region_is_lost_as_the_first_returns() {
    let script = |mutant| {
        let mut scene = in_regions(9, mutant);
        // As on a real node. The region that returns must catch up before a placement can be sealed with it.
        scene.world.changes.survey_rounds = 1;
        for lost in [0, 1, 2].map(|index| region(index, 9)) {
            scene.world.lose_region(&lost, None);
            scene.world.await_features_without(&lost, BOUND);
            scene.checked()?;
            assert_eq!(scene.world.newest_cluster().absent(), lost);
            scene.world.return_region(&lost);
        }
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn one_cut_link_changes_no_electorate() {
    let script = |mutant| {
        let mut scene = in_regions(5, mutant);
        let first = scene.epoch();
        // Sync points become rare after the faults, which would look like stalled garbage collection.
        scene.world.options.fault_end = scene.world.time / TICK + BOUND;
        let cut = crate::regions::cut(&[NodeId(4)].into_iter().collect(), &[NodeId(5)], 0, u64::MAX);
        scene.world.options.storm.links.push(cut);
        scene.run_for(BOUND)?;
        assert_eq!(scene.epoch(), first);
        scene.end()
    };
    check(script, &[]);
}

#[test]
fn the_operator_fences_a_region_only_while_it_is_down_and_it_rejoins_by_itself() {
    for loss in LOSSES {
        let script = |mutant| {
            let mut scene = in_regions(5, mutant);
            let east = scene.east();
            scene.write(1)?;
            scene.change(2, Change::Fence(east.clone()));
            scene.world.lose_region(&east, loss);
            scene.run_for(BOUND)?;
            scene.change(2, Change::Fence([NodeId(1)].into_iter().collect()));
            assert_eq!(scene.world.counters.get("change refused"), 2, "{loss:?}");
            scene.change(2, Change::Fence(east.clone()));
            scene.until("the fencing", |cluster| cluster.metadata.map.fenced == east && !cluster.is_changing())?;
            scene.write(2)?;
            scene.end()
        };
        check(script, &[]);
    }
}

#[test]
fn the_metadata_leaves_a_region_that_has_half_of_it() {
    let script = |mutant| {
        let sites = ["east", "east", "east", "east", "east", "west", "west", "north", "north"];
        let mut scene = Scene::new(Founding { layout: Layout::Nine, ..Founding::in_sites(9, 3, sites) }, mutant);
        let cluster = scene.world.newest_cluster();
        let shard = cluster.topology.shard_of(Register::Schema.key(cluster.metadata.group).routing).unwrap();
        let east: NodeSet = (1..=5).map(NodeId).collect();
        assert_eq!((shard.nodes().len(), shard.nodes().count_in(&east)), (7, 3));
        scene.world.lose_region(&east, None);
        let version = scene.world.newest_schema().version;
        scene.world.run_ddl(NodeId(6), "CREATE TABLE lists.late (k int PRIMARY KEY)");
        scene.until_world("the DDL", |world| world.newest_schema().version > version)?;
        scene.world.return_region(&east);
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_placement_is_not_sealed_while_a_quorum_lacks_what_its_fast_path_has_decided() {
    let script = |mutant| {
        let mut scene = in_regions(5, mutant);
        let decided = scene.abandon_append((1..=5).map(NodeId).collect())?;
        scene.hide(decided);
        scene.world.lose_region(&scene.east(), None);
        scene.run_for(BOUND)?;
        scene.world.network.rule = None;
        scene.until("the end of the change", |cluster| !cluster.topology.is_electing())?;
        scene.run_for(BOUND)?;
        scene.end()
    };
    check(script, &[(Mutant::SealedBeforeApplied, "I7"), (Mutant::StuckKeySealed, "I7")]);
}

/// The two votes of the lost region and one against leave the fast path of five replicas possible.
#[test]
fn no_recovery_commits_a_transaction_of_a_sealed_placement_below_the_feed() {
    let script = |mutant| {
        let mut scene = in_regions(5, mutant);
        let east = scene.east();
        let abandoned = scene.abandon_append(east.clone())?;
        scene.hide(abandoned);
        scene.world.lose_region(&east, None);
        let is_drained =
            |cluster: &Cluster| cluster.topology.shards().iter().any(|of| of.placements[0].sealing == Sealing::Drained);
        scene.until("the end of the change", |cluster| is_drained(cluster) && !cluster.topology.is_electing())?;
        let now = scene.world.latest_reading();
        while !scene.world.has_feed_reached(now, NodeId(2)) {
            scene.run_for(100)?;
        }
        scene.world.network.rule = Some(Box::new(move |_, to, message| match (message.name(), to.0) {
            ("BeginRecovery", 3 | 5) if message.subject() == Some(abandoned) => Ruling::Drop,
            _ => Ruling::Pass,
        }));
        scene.world.return_region(&east);
        scene.run_for(BOUND)?;
        scene.end()
    };
    check(script, &[(Mutant::SealIgnored, "T-FEED")]);
}

/// The new fast quorum and the quorum of the recovery share only node 3, whose one vote against rules nothing out.
#[test]
fn the_new_electorate_takes_no_fast_path_while_an_earlier_transaction_may_commit() {
    let script = |mutant| {
        let mut scene = in_regions(5, mutant);
        let east = scene.east();
        let earlier = scene.abandon_append(east.clone())?;
        // Without `Settle` the placement stays open. Of the later append, the recovery's quorum learns only the id.
        let set_rule = |scene: &mut Scene, recovers: bool| {
            scene.world.network.rule = Some(Box::new(move |_, to, message| {
                let Message::Request(request) = message else { return Ruling::Pass };
                let is_of_lists = request.scope.keys().iter().any(|key| key.table == list_append::table());
                let passes = match message.name() {
                    "Settle" => false,
                    _ if request.txn_id == earlier => recovers && [1, 3, 4].contains(&to.0),
                    "PreAccept" if is_of_lists => [2, 3, 5].contains(&to.0),
                    _ => !is_of_lists || [2, 5].contains(&to.0),
                };
                if passes { Ruling::Pass } else { Ruling::Drop }
            }));
        };
        set_rule(&mut scene, false);
        scene.world.lose_region(&east, None);
        scene.until("the new electorate", |cluster| cluster.absent() == east)?;
        scene.run_for(200)?;
        scene.world.begin_scripted(NodeId(2), 1, 1);
        scene.run_for(50)?;
        set_rule(&mut scene, true);
        scene.world.return_region(&east);
        scene.run_for(BOUND)?;
        scene.end()
    };
    check(script, &[(Mutant::ElectorateVotesAtOnce, "I")]);
}
