//! Moves of a quorum table.

use super::script::{Script, assert_only_the_mutant_fails, nodes};
use quorum::hardened::Mutant;
use quorum::{Consistency, Input, Outcome};

const QUORUM: Consistency = Consistency::QUORUM;

/// Nodes 0 to 2 are the replicas, and node 0 has missed the write to partition 1.
fn with_a_missed_write(mutant: Option<Mutant>) -> Script {
    let mut script = Script::new(&[0, 1, 2], mutant);
    script.stop(0);
    assert!(script.write(1, 1));
    script.start(0);
    script
}

#[test]
fn the_only_replica_that_stays_has_missed_a_write() {
    assert_only_the_mutant_fails(Mutant::StayingReplicaSkipsMerge, |mutant| {
        let mut script = with_a_missed_write(mutant);
        script.begin_move(&[0]);
        script.retire(&[]);
        script.wait();
        script.end_move();
        script.read(3, 1, QUORUM) != Some(true)
    });
}

#[test]
fn a_merge_ends_although_its_link_never_lasts_for_the_whole_table() {
    let mut script = Script::new(&[0], None);
    assert!((0..20).all(|partition| script.write(0, partition)));
    script.slow = nodes(&[0]);
    script.begin_move(&[0, 1]);
    script.retire(&[]);
    for _ in 0..12 {
        script.wait();
        // A page has two rows, and takes one or two requests.
        for _ in 0..4 {
            for (receiver, sender) in [(0, 1), (1, 0)] {
                let held = script.take_held();
                script.slow = nodes(&[sender]);
                for (_, input) in held {
                    script.give(receiver, input);
                }
            }
        }
        script.give(1, Input::Live(nodes(&[2, 3])));
        script.pass_tenths(20, &[]);
        script.give(1, Input::Live(nodes(&[0, 2, 3])));
    }
    assert!(script.has_merged(1) && (0..20).all(|partition| script.stores(1, partition)));
}

#[test]
fn the_replica_that_stays_misses_a_write_after_its_merge() {
    assert_only_the_mutant_fails(Mutant::WriteIgnoresMove, |mutant| {
        let mut script = Script::new(&[0, 1, 2], mutant);
        script.begin_move(&[0]);
        script.retire(&[]);
        script.wait();
        script.slow = nodes(&[0]);
        let is_acknowledged = script.write(1, 1);
        script.take_held();
        script.end_move();
        is_acknowledged && script.read(3, 1, QUORUM) != Some(true)
    });
}

#[test]
fn a_move_waits_for_an_old_replica_and_names_it() {
    let mut script = with_a_missed_write(None);
    script.begin_move(&[0, 3]);
    script.wait();
    assert!(!script.has_merged(0), "a coordinator may not know of the move yet");
    script.stop(2);
    script.retire(&[]);
    script.wait();
    assert_eq!(script.node(0).move_wait(), Some("the node has yet to merge q.t from node 2 (not connected)"));
    script.start(2);
    script.wait();
    script.end_move();
    assert_eq!([0, 3].map(|node| script.read(node, 1, Consistency::ONE)), [Some(true); 2]);
}

#[test]
fn a_replica_with_another_placement_is_no_source() {
    let mut script = with_a_missed_write(None);
    script.begin_move(&[0]);
    script.retire(&[2]);
    script.wait();
    assert!(!script.has_merged(0));
    script.adopt(2);
    script.wait();
    assert!(script.has_merged(0));
}

#[test]
fn an_old_replica_that_refills_is_no_source() {
    let mut script = with_a_missed_write(None);
    script.stop(2);
    script.empty(1);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait();
    let wait = "the node has yet to merge q.t from node 1 (refilling), node 2 (not connected)";
    assert_eq!(script.node(0).move_wait(), Some(wait));
    script.start(2);
    script.wait();
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}

#[test]
fn a_write_from_before_a_move_is_acknowledged_only_with_the_new_replicas() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.slow = nodes(&[0, 1, 2]);
    assert!(!script.write(3, 1));
    let held = script.take_held();
    script.begin_move(&[3]);
    for (node, input) in held {
        script.give(node.0, input);
    }
    assert_eq!(script.outcome, Some(Outcome::Written));
    assert!(script.stores(3, 1));
}

#[test]
fn a_new_replica_erases_a_write_that_it_has_acknowledged_in_a_cancelled_move() {
    assert_only_the_mutant_fails(Mutant::StaleAcknowledgementCounts, |mutant| {
        let mut script = Script::new(&[0], mutant);
        script.begin_move(&[3]);
        script.retire(&[]);
        script.slow = nodes(&[0]);
        assert!(!script.write(1, 1));
        let held = script.take_held();
        script.cancel_move();
        script.begin_move(&[3]);
        script.retire(&[]);
        script.give(3, Input::Tick);
        assert!(script.has_merged(3) && !script.stores(3, 1));
        for (node, input) in held {
            script.give(node.0, input);
        }
        assert_eq!(script.outcome, Some(Outcome::Written));
        script.end_move();
        script.read(1, 1, QUORUM) != Some(true)
    });
}

#[test]
fn what_a_read_has_returned_during_a_move_survives_it() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.begin_move(&[3]);
    script.retire(&[]);
    script.wait();
    script.slow = nodes(&[3]);
    assert!(!script.write(0, 1));
    script.take_held();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}

#[test]
fn a_move_does_not_wait_for_a_fenced_replica() {
    let mut script = with_a_missed_write(None);
    script.stop(2);
    script.fence(2);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait();
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}

#[test]
fn a_move_merges_from_a_fenced_replica_that_has_returned() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.slow = nodes(&[0, 1]);
    assert!(script.write_at(2, 1, Consistency::ONE));
    script.take_held();
    script.fence(2);
    script.unfence(2);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait();
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}

#[test]
fn a_new_replica_asks_a_distant_one_only_after_the_near_one() {
    let mut script = Script::new(&[0, 1], None);
    assert!(script.write(0, 1));
    script.give(2, Input::Distances(protocol::Distances::new([(protocol::NodeId(0), protocol::Micros(60_000))])));
    script.slow = nodes(&[1]);
    script.begin_move(&[0, 1, 2]);
    script.retire(&[]);
    script.wait();
    assert!(!script.stores(2, 1), "the row has come from the distant replica");
    script.pass_tenths(400, &[]);
    assert!(script.stores(2, 1), "the near replica has failed, and the distant one is not asked");
}

#[test]
fn a_move_stops_waiting_for_a_returned_replica_that_is_frozen() {
    let mut script = with_a_missed_write(None);
    script.fence(2);
    script.unfence(2);
    script.slow = nodes(&[2]);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait_without(&[2]);
    assert!(!script.has_merged(0), "the node may only be slow");
    script.pass_tenths(400, &[2]);
    assert!(script.has_merged(0));
}

#[test]
fn a_frozen_source_does_not_hold_up_the_others() {
    for frozen in 0..3 {
        let mut script = Script::new(&[0, 1, 2], None);
        assert!(script.write(0, 1));
        script.slow = nodes(&[frozen]);
        script.begin_move(&[3]);
        script.retire(&[]);
        script.wait_without(&[frozen]);
        assert!(script.stores(3, 1), "node {frozen} is frozen");
    }
}

#[test]
fn a_move_merges_a_returned_node_that_is_stuck_in_an_old_epoch() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.slow = nodes(&[0, 1]);
    assert!(script.write_at(2, 1, Consistency::ONE));
    script.take_held();
    script.fence(2);
    script.hosts[2].is_stuck = true;
    script.give(0, Input::Version(protocol::ClusterVersion::FLOOR));
    script.unfence(2);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait();
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}

#[test]
fn a_batch_stays_in_the_log_while_only_a_leaving_replica_has_its_write() {
    let mut script = Script::new(&[0], None);
    script.begin_move(&[1]);
    script.retire(&[]);
    script.wait();
    script.cut_over();
    script.slow = nodes(&[1]);
    assert_eq!(script.try_batch(2, 1), None);
    script.take_held();
    script.stop(1);
    script.wait();
    assert!(script.stores(0, 1));
    script.retire(&[]);
    script.start(1);
    script.pass_tenths(700, &[]);
    assert!(script.stores(1, 1), "no replay has brought the write");
}

#[test]
fn a_move_takes_what_a_returned_node_has_although_its_refill_is_stuck() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.empty(2);
    script.slow = nodes(&[0, 1]);
    assert!(script.write_at(2, 1, Consistency::ONE));
    script.take_held();
    script.fence(2);
    script.hosts[2].is_stuck = true;
    script.give(0, Input::Version(protocol::ClusterVersion::FLOOR));
    script.unfence(2);
    script.begin_move(&[0]);
    script.retire(&[]);
    script.wait();
    assert_eq!(script.read(2, 1, Consistency::ALL), None, "the refill has ended");
    script.end_move();
    assert_eq!(script.read(0, 1, QUORUM), Some(true));
}
