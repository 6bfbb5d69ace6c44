//! Replicas that are away for longer than `gc_grace_seconds`, which is ten days.

use super::script::{Script, assert_only_the_mutant_fails};
use quorum::Consistency;
use quorum::hardened::Mutant;

const REPLICAS: [u32; 3] = [0, 1, 2];
const NODES: [u32; 4] = [0, 1, 2, 3];

/// All replicas have had partitions 1 and 2. Node 2 is down, and has missed the deletion of partition 1.
fn with_a_missed_deletion(mutant: Option<Mutant>) -> Script {
    let mut script = Script::latest(&REPLICAS, mutant);
    script.wait();
    repair_all(&mut script);
    assert!(script.write(0, 1) && script.write(0, 2));
    script.stop(2);
    assert!(script.delete(0, 1, Consistency::QUORUM));
    script
}

fn repair_all(script: &mut Script) {
    for node in NODES {
        script.repair(node);
    }
    script.wait();
}

fn values(script: &Script, partition: u8) -> [bool; 3] {
    REPLICAS.map(|node| script.stores_value(node, partition))
}

#[test]
fn a_node_that_returns_after_eleven_days_brings_no_row_back() {
    for mutant in [Mutant::PurgeIgnoresAbsence, Mutant::ReturnedReplicaSkipsRepair] {
        assert_only_the_mutant_fails(mutant, |mutant| {
            let mut script = with_a_missed_deletion(mutant);
            script.pass_days(11);
            script.start(2);
            // The node hears its peers for a while before a comparison succeeds.
            script.hosts[2].is_full = true;
            script.pass_days(0);
            script.hosts[2].is_full = false;
            repair_all(&mut script);
            values(&script, 1) != [false; 3]
        });
    }
}

#[test]
fn a_node_that_returns_catches_up_by_itself_and_the_tombstones_are_purged() {
    let mut script = with_a_missed_deletion(None);
    script.pass_days(11);
    assert!(script.stores(0, 1), "the tombstone is kept");
    script.start(2);
    script.pass_days(0);
    assert_eq!(REPLICAS.map(|node| script.stores(node, 1)), [false; 3]);
    assert_eq!(values(&script, 2), [true; 3]);
}

#[test]
fn a_node_that_was_paused_catches_up_although_no_link_has_broken() {
    let mut script = Script::latest(&REPLICAS, None);
    script.wait();
    repair_all(&mut script);
    assert!(script.write(0, 1));
    script.slow.insert(protocol::NodeId(2));
    assert!(script.delete(0, 1, Consistency::QUORUM));
    script.pass_days_without(11, &[2]);
    script.take_held();
    script.pass_days(0);
    repair_all(&mut script);
    assert_eq!(values(&script, 1), [false; 3]);
}

#[test]
fn a_cluster_that_was_stopped_for_eleven_days_keeps_every_write_and_deletion() {
    let mut script = with_a_missed_deletion(None);
    script.stop(1);
    assert!(script.write_at(0, 3, Consistency::ONE));
    script.stop(0);
    script.stop(3);
    script.pass_days(11);
    for node in NODES {
        script.start(node);
        script.pass_days(0);
    }
    // No node knows how long the others were away, so each repairs itself after ten minutes.
    script.pass_days(1);
    script.pass_days(0);
    assert_eq!([1, 2, 3].map(|partition| values(&script, partition)), [[false; 3], [true; 3], [true; 3]]);
    assert!(!script.stores(0, 1), "the tombstone is purged");
}

#[test]
fn the_last_copy_of_a_write_outlasts_an_absence() {
    for replicas in [&[2][..], &REPLICAS] {
        let mut script = Script::latest(replicas, None);
        script.stop(1);
        assert!(script.write(2, 1));
        script.start(1);
        script.stop(2);
        script.empty(0);
        script.pass_days(11);
        script.start(2);
        script.pass_days(1);
        assert!(replicas.iter().all(|node| script.stores_value(*node, 1)), "{replicas:?}");
    }
}

#[test]
fn a_short_grace_ends_on_time_while_all_nodes_are_connected() {
    let mut script = Script::latest(&REPLICAS, None);
    script.alter("ALTER TABLE q.t WITH gc_grace_seconds = 8");
    script.wait();
    assert!(script.write(0, 1) && script.delete(0, 1, Consistency::ALL));
    assert!(script.stores(0, 1));
    script.pass_days(0);
    assert!(!script.stores(0, 1));
}
