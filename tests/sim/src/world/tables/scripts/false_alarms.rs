//! Sound batches and listings, which the checks of a mixed run must accept.

use super::{OUTSIDER, OWNER, World, slow_to_copy, world};
use crate::features::Features;
use crate::options::TICK;
use crate::world::scripts::with_tiny;
use cluster::{Change, Input};
use protocol::NodeId;
use quorum::Consistency;

/// The simulator keeps its process running.
fn remove_outsider(world: &mut World<'_>) {
    world.options.features = Features::default();
    world.step_agent(OWNER, Some(Input::Change(0, Change::Remove(OUTSIDER))));
    world.await_stable();
    assert_eq!(world.newest_cluster().state_of(OUTSIDER), "left");
}

#[test]
fn a_removed_node_need_not_replay_its_batches() {
    let mut world = world(None, 1000, 1 << 20);
    world.handicaps(OUTSIDER).is_mute = true;
    world.insert(OUTSIDER, &[1, 2], Consistency::QUORUM, true);
    remove_outsider(&mut world);
    assert_eq!(Vec::from_iter(world.tables().batches_held().into_keys()), [OUTSIDER]);
    world.finish_tables();
    assert_eq!(world.ghost.violation, None);
}

#[test]
fn a_node_outside_the_cluster_is_no_second_holder_of_a_batch() {
    let mut world = world(None, 1000, 1 << 20);
    remove_outsider(&mut world);
    for (node, alone_at) in [(2, None), (3, None), (4, Some(OWNER))] {
        world.kill(NodeId(node));
        world.run_for(20 * TICK);
        assert!(world.process(OWNER).unwrap().live.contains(OUTSIDER));
        world.insert(OWNER, &[1, 2], Consistency::ONE, true);
        assert_eq!(world.mixed.clients.batches.last().unwrap().alone_at, alone_at);
    }
}

#[test]
fn a_client_reads_all_pages_of_a_listing() {
    let (mut world, partitions) = slow_to_copy();
    assert_eq!(world.mixed.clients.rows.kept().len(), partitions.len());
    world.run_for(TICK);
    let _sizes = with_tiny("page of keys");
    world.list_events(OWNER);
    world.await_statements();
    assert_eq!(world.ghost.violation, None);
    assert_eq!(world.counters.get("listings of a quorum table"), 1);
}
