//! Replicas that have lost their disks.

use super::script::{Script, assert_only_the_mutant_fails, nodes};
use protocol::Micros;
use quorum::hardened::Mutant;
use quorum::{Consistency, Input, Outcome};

const QUORUM: Consistency = Consistency::QUORUM;

/// Only node 0 still has the acknowledged write to partition 1, and it is down. Node 1 has lost its disk.
fn with_one_copy_left(mutant: Option<Mutant>) -> Script {
    let mut script = Script::new(&[0, 1, 2], mutant);
    script.stop(2);
    assert!(script.write(0, 1));
    script.start(2);
    script.stop(0);
    script.empty(1);
    script.wait();
    script
}

#[test]
fn an_emptied_and_a_stale_replica_are_no_quorum() {
    for mutant in [Mutant::RefillingReplicaReads, Mutant::RefillSkipped] {
        assert_only_the_mutant_fails(mutant, |mutant| with_one_copy_left(mutant).read(2, 1, QUORUM) == Some(false));
    }
}

#[test]
fn a_replica_takes_writes_and_says_what_it_waits_for_until_it_is_refilled() {
    let mut script = with_one_copy_left(None);
    let wait = script.node(1).refill_wait().unwrap();
    assert!(wait.contains("q.t") && wait.contains("the rows of node 0 (not connected); start"), "{wait}");
    assert!(script.write(2, 2));
    assert_eq!(script.read(1, 2, Consistency::ONE), Some(true), "node 2 answers");
    script.stop(1);
    script.start(1);
    script.wait();
    assert_eq!(script.read(1, 1, QUORUM), None);

    script.start(0);
    script.wait();
    assert_eq!(script.node(1).refill_wait(), None);
    assert!(script.hosts[1].doubtful.is_empty());
    script.stop(0);
    script.stop(2);
    assert_eq!([1, 2].map(|partition| script.read(1, partition, Consistency::ONE)), [Some(true); 2]);
}

#[test]
fn a_refill_ends_without_a_node_that_the_operator_has_given_up() {
    let mut script = with_one_copy_left(None);
    script.give(1, Input::Abandoned(nodes(&[0])));
    script.wait();
    assert!(script.hosts[1].is_incomplete[0], "the shard still counts on node 0");
    script.fence(0);
    script.wait();
    assert!(!script.hosts[1].is_incomplete[0]);
    assert_eq!(script.hosts[1].doubtful, ["q.t"]);
}

#[test]
fn a_refill_takes_the_last_copy_from_a_fenced_node_that_is_stuck_in_an_old_epoch() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.stop(2);
    assert!(script.write(0, 1));
    script.start(2);
    script.hosts[0].is_stuck = true;
    script.fence(0);
    script.empty(1);
    script.wait();
    script.pass_tenths(400, &[]);
    assert!(!script.hosts[1].is_incomplete[0] && script.stores(1, 1));
    assert!(script.hosts[1].doubtful.is_empty());
}

#[test]
fn two_emptied_replicas_do_not_wait_for_each_other() {
    let mut script = Script::new(&[0, 1, 2], None);
    assert!(script.write(0, 1));
    script.empty(1);
    script.empty(2);
    script.wait();
    script.stop(0);
    assert_eq!(script.read(1, 1, QUORUM), Some(true));
}

#[test]
fn an_acknowledgement_from_before_the_loss_does_not_count_after_the_refill() {
    let mut script = Script::new(&[0, 1, 2], None);
    script.slow = nodes(&[0, 2]);
    assert!(!script.write(3, 1));
    let held = script.take_held();
    script.empty(1);
    script.wait_without(&[3]);
    assert!(!script.hosts[1].is_incomplete[0]);
    for (node, input) in held.into_iter().filter(|(node, _)| node.0 == 0) {
        script.give(node.0, input);
    }
    assert!(matches!(script.outcome, Some(Outcome::Failed(_))), "{:?}", script.outcome);
}

#[test]
fn a_hardened_table_is_emptied_node_by_node() {
    assert_only_the_mutant_fails(Mutant::RefillSkipped, |mutant| {
        let mut script = Script::new(&[0], mutant);
        assert!((0..5).all(|partition| script.write_hardened(partition)));
        for node in 0..4 {
            script.empty(node);
            script.wait();
            assert_eq!(script.node(node).refill_wait(), None);
        }
        !(0..5).all(|partition| script.read_hardened(partition) == Some(true))
    });
}

#[test]
fn an_emptied_hardened_replica_takes_writes_but_needs_all_three_others_for_reads() {
    let mut script = Script::new(&[0], None);
    assert!(script.write_hardened(1));
    script.stop(3);
    script.empty(1);
    script.wait();
    let wait = script.node(1).refill_wait().unwrap();
    assert!(wait.contains("node 3 (not connected)") && wait.contains("revoke-node"), "{wait}");
    assert!(script.write_hardened(2));
    assert_eq!(script.read_hardened(1), None);
    script.start(3);
    script.wait();
    script.stop(0);
    assert_eq!([1, 2].map(|partition| script.read_hardened(partition)), [Some(true); 2]);
}

#[test]
fn a_hardened_refill_ends_despite_a_slow_clock_and_drops_no_write() {
    let mut script = Script::new(&[0], None);
    assert!(script.write_hardened(1));
    script.empty(1);
    script.hosts[1].lag = Micros::from_secs(3600);
    script.wait();
    assert_eq!(script.node(1).refill_wait(), None);
    script.hosts[1].lag = Micros(0);
    script.wait();
    script.stop(0);
    assert_eq!(script.read_hardened(1), Some(true));
}

#[test]
fn a_node_without_a_policy_is_ready_once_a_majority_has_none() {
    let mut script = Script::new(&[0], None);
    for node in 0..4 {
        script.stop(node);
    }
    script.empty(0);
    script.empty(1);
    script.wait();
    let wait = "the node has no rows of hardened tables, and waits for the policy of nodes [2, 3]";
    assert_eq!(script.node(0).refill_wait(), Some(wait));
    script.empty(2);
    assert!((0..3).all(|node| script.node(node).refill_wait().is_none()));
    assert!(script.hosts[..3].iter().all(|host| host.is_incomplete == [false; 2]));
}

#[test]
fn new_nodes_that_get_a_policy_before_they_have_met_say_that_they_refill_and_soon_serve() {
    let mut script = Script::new(&[0], None);
    for node in 0..4 {
        script.stop(node);
        script.hosts[node as usize].is_incomplete = [false, true];
    }
    for node in 0..4 {
        script.start(node);
    }
    let wait = script.node(0).refill_wait().unwrap();
    assert!(wait.ends_with("serves no reads of it; it waits for the rows of node 1, node 2, node 3"), "{wait}");
    assert!(script.write_hardened(1));
    script.wait();
    assert!((0..4).all(|node| script.node(node).refill_wait().is_none()));
    assert_eq!(script.read_hardened(1), Some(true));
}
