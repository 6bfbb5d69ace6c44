//! Single links between regions are cut, in one direction or in both.

use super::regions::{BOUND, in_regions};
use super::{ALL_KEYS, Outage, Outcome, Scene, check};
use crate::options::TICK;
use crate::regions::{Cuts, REGIONS, region};
use crate::reshape::Founding;
use crate::script::{Ruling, Setting};
use cluster::Cluster;
use protocol::message::Message;
use protocol::{Mutant, NodeId, NodeSet};
use std::collections::BTreeSet;

/// The link between the first and the second region, both ways.
const EAST_WEST: Cuts = Cuts(0b001_001);

fn is_slow(cluster: &Cluster) -> bool {
    cluster.topology.shards().iter().any(|shard| shard.latest().current.is_slow)
}

/// Returns the number of epochs under the cuts.
fn outlast(count: u32, cuts: Cuts, mutant: Option<Mutant>) -> Result<u64, String> {
    let mut scene = in_regions(count, mutant);
    let first = scene.epoch();
    scene.world.options.fault_end = scene.world.time / TICK + 3 * BOUND;
    scene.world.outlast_cuts(cuts, BOUND);
    scene.checked()?;
    let epochs = scene.epoch() - first;
    scene.end().map(|()| epochs)
}

#[test]
fn one_cut_link_of_three_replicas_takes_no_epoch() {
    for cuts in [EAST_WEST, Cuts(0b010_010), Cuts(0b100_100), Cuts(0b000_100), Cuts(0b100_000)] {
        assert_eq!(outlast(3, cuts, None), Ok(0), "{cuts:?}");
    }
    check(|mutant| outlast(3, EAST_WEST, mutant).map(drop), &[(Mutant::OwnViewShrinks, "T-REGION")]);
}

#[test]
fn the_schema_changes_beside_a_region_that_sends_but_receives_nothing() {
    let script = |mutant| outlast(3, Cuts(0b001_100), mutant).map(drop);
    check(script, &[(Mutant::DeafNodeKeepsLease, "it waits for a change of the schema")]);
}

/// Each replica has the vote for an append of its own node. Only the third node can finish those, and it is no replica.
#[test]
fn a_third_region_writes_although_the_link_between_the_only_two_replicas_is_cut() {
    let script = |mutant| {
        let mut scene = in_regions(3, mutant);
        let replication = "replication = {'class': 'NetworkTopologyStrategy', 'east': 1, 'west': 1}";
        scene.world.run_ddl(NodeId(1), &format!("ALTER KEYSPACE lists WITH {replication}"));
        scene.run_for(200)?;
        scene.settle()?;
        let world = &mut scene.world;
        world.options.storm.links.push(EAST_WEST.period(&world.options.node_ids(), 0, u64::MAX));
        for node in [1, 2] {
            scene.world.begin_scripted(NodeId(node), ALL_KEYS, ALL_KEYS);
        }
        scene.run_for(BOUND)?;
        scene.write(3)?;
        assert!(scene.world.counters.get("progress checked for stranded replicas") > 0);
        scene.end()
    };
    check(script, &[(Mutant::StrandedNotRecovered, "a write is Unknown")]);
}

#[test]
fn five_replicas_settle_after_a_few_epochs_under_each_cut_link() {
    for cuts in [EAST_WEST, Cuts(0b010_010), Cuts(0b100_100), Cuts(0b000_001), Cuts(0b011_000)] {
        let epochs = outlast(5, cuts, None);
        // The shards become slow and retire together, but may be sealed and drained in two or three groups.
        assert!(epochs.as_ref().is_ok_and(|epochs| *epochs <= 8), "{cuts:?}: {epochs:?}");
    }
}

/// Each shard of the lists has one replica in the lost region.
#[test]
fn nodes_that_fall_silent_moments_apart_become_absent_in_one_epoch() -> Outcome {
    let sites = std::array::from_fn(|index| REGIONS[index % REGIONS.len()]);
    let founding = Founding { layout: Founding::in_regions(9).layout, ..Founding::in_sites(9, 3, sites) };
    let mut scene = Scene::with_setting(founding, Setting { has_feed: true, ..Setting::default() });
    let east = scene.east();
    for node in east.iter() {
        scene.world.begin_outage(node, Outage::Dead);
        scene.run_for(30)?;
    }
    scene.until("a new electorate", |cluster| !cluster.absent().is_empty())?;
    let cluster = scene.world.newest_cluster();
    let latest = cluster.topology.shards().iter().map(|shard| shard.latest());
    let epochs = BTreeSet::from_iter(latest.filter(|of| !of.current.absent.is_empty()).map(|of| of.since));
    assert_eq!((cluster.absent(), epochs.len()), (east, 1));
    scene.end()
}

#[test]
fn garbage_is_collected_while_the_first_node_misses_a_replica() -> Outcome {
    let mut scene = in_regions(3, None);
    scene.world.outlast_cuts(EAST_WEST, BOUND);
    scene.write(1)?;
    let written = scene.world.latest_reading();
    scene.until_world("the collection", |world| {
        let mut stores = world.nodes[..3].iter().flat_map(|node| &node.stores);
        stores.all(|store| store.machine.min_gc_before() > written)
    })?;
    scene.end()
}

#[test]
fn slow_replicas_get_a_fast_path_again_once_the_nodes_agree_on_a_lost_region() -> Outcome {
    let mut scene = in_regions(5, None);
    scene.world.outlast_cuts(EAST_WEST, BOUND);
    assert!(is_slow(&scene.world.newest_cluster()));
    let east = scene.east();
    scene.world.lose_region(&east, Some(Outage::Dead));
    scene.world.await_features_without(&east, BOUND);
    scene.checked()?;
    assert!(!is_slow(&scene.world.newest_cluster()));
    scene.end()
}

/// The region returns for a moment, so the cluster waits for it again while the shards still have it fenced.
#[test]
fn slow_replicas_get_a_fast_path_again_beside_fenced_ones_that_are_down() -> Outcome {
    let mut scene = in_regions(5, None);
    scene.world.outlast_cuts(EAST_WEST, BOUND);
    let east = scene.east();
    scene.world.lose_region(&east, Some(Outage::Dead));
    scene.run_for(400)?;
    scene.world.order_fencing(NodeId(2), NodeId(1));
    scene.until("the fencing", |cluster| cluster.metadata.map.fenced == east)?;
    scene.world.return_region(&east);
    scene.until("the return", |cluster| cluster.metadata.map.fenced != east)?;
    scene.world.lose_region(&east, Some(Outage::Dead));
    assert!(is_slow(&scene.world.newest_cluster()));
    scene.until("a fast path", |cluster| !is_slow(cluster))?;
    scene.world.await_features_without(&east, BOUND);
    scene.checked()?;
    scene.end()
}

/// Only the first region votes for the append, and a majority without it resolves a later time.
#[test]
fn no_recovery_commits_a_transaction_of_slow_replicas_below_the_feed() {
    let script = |mutant| {
        let mut scene = in_regions(5, mutant);
        scene.world.outlast_cuts(EAST_WEST, BOUND);
        let abandoned = scene.abandon_append(scene.east())?;
        scene.hide(abandoned);
        scene.world.await_features_across(EAST_WEST, &scene.east(), BOUND);
        scene.world.network.rule = Some(Box::new(move |_, to, message: &Message| match (message.name(), to.0) {
            ("BeginRecovery", 2 | 5) if message.subject() == Some(abandoned) => Ruling::Drop,
            _ => Ruling::Pass,
        }));
        scene.run_for(BOUND)?;
        scene.end()
    };
    check(script, &[(Mutant::SlowReplicaVotesFast, "T-FEED")]);
}

#[test]
fn the_feed_outlasts_any_number_of_outages_without_a_retirement() -> Outcome {
    let mut scene = in_regions(5, None);
    scene.world.changes.survey_rounds = 1;
    let mut lost = NodeSet::new();
    for turn in 0..20 {
        scene.world.return_region(&lost);
        lost = region(turn % 2, 5);
        scene.world.lose_region(&lost, None);
        scene.run_for(1200)?;
    }
    let placements = scene.world.newest_cluster().topology.shards().iter().map(|shard| shard.placements.len()).max();
    assert_eq!(placements, Some(17));
    let now = scene.world.latest_reading();
    for _ in 0..BOUND / 100 {
        scene.world.has_feed_reached(now, NodeId(3));
        scene.run_for(100)?;
    }
    assert!(scene.world.has_feed_reached(now, NodeId(3)));
    scene.end()
}

/// The third matrix cuts only what the first region sends, so it still hears every node.
#[test]
fn only_a_node_that_is_cut_off_from_both_other_regions_reaches_no_quorum() -> Outcome {
    for (cuts, is_reached) in [(EAST_WEST, true), (Cuts(0b101_101), false), (Cuts(0b100_001), false)] {
        let mut scene = in_regions(3, None);
        let world = &mut scene.world;
        world.options.storm.links.push(cuts.period(&world.options.node_ids(), 0, u64::MAX));
        scene.run_for(600)?;
        let reaches = |index: usize| {
            let now = scene.world.nodes[index].now(scene.world.time);
            scene.world.hosts[index].agent.reaches_quorum(now)
        };
        assert_eq!([0, 1, 2].map(reaches), [is_reached, true, true], "{cuts:?}");
    }
    Ok(())
}
