//! Schedules of logged batches.

use super::{A, B, assert_only_the_mutant_fails, involves, nodes, reply};
use protocol::{NodeId, NodeSet};
use quorum::hardened::Mutant;
use quorum::message::Message;
use quorum::{Consistency, Outcome};
use sim::conditions::{Cluster, Event, Layout, Reply};

/// Partition 1 is on the nodes 0 to 2, and partition 3 on the nodes 3 to 5.
const BATCH: &str = "BEGIN BATCH INSERT INTO b (p, c) VALUES (1, 0); INSERT INTO b (p, c) VALUES (3, 0); APPLY BATCH";

fn cluster(mutant: Option<Mutant>) -> Cluster {
    let layout = Layout { data_centres: vec![3, 3], replicas: [nodes(&[0, 1, 2]), nodes(&[3, 4, 5])] };
    let cluster = Cluster::new(&layout, mutant);
    assert_ne!(cluster.replicas(&cluster.key("b", 1)), cluster.replicas(&cluster.key("b", 3)));
    cluster
}

/// Whether the event is a message about the rows of a partition, and not about the log.
fn is_row_write(event: &Event) -> bool {
    matches!(event, Event::Message { message: Message::Write { write, .. }, .. } if write.key.routing.group != 0)
}

fn is_remote(event: &Event) -> bool {
    (3..6).any(|node| involves(event, NodeId(node)))
}

fn held(cluster: &Cluster) -> u64 {
    cluster.nodes().iter().filter_map(|node| cluster.node(node)).map(|node| node.counts().batches_held).sum()
}

/// Loses the coordinator and all that is in flight. Returns whether the batch ends up partly applied.
fn is_torn_by_loss(cluster: &mut Cluster) -> bool {
    cluster.events.clear();
    cluster.lose(A);
    cluster.connect(&NodeSet::new());
    cluster.settle(5);
    assert_eq!(held(cluster), 0);
    cluster.holders(&cluster.key("b", 1), 0).is_empty() != cluster.holders(&cluster.key("b", 3), 0).is_empty()
}

#[test]
fn no_partition_is_written_before_another_node_holds_the_batch() {
    assert_only_the_mutant_fails(Mutant::BatchLoggedAlone, |mutant| {
        let cluster = &mut cluster(mutant);
        cluster.write(A, BATCH, Consistency::ONE);
        cluster.deliver(|event| is_row_write(event) && is_remote(event));
        is_torn_by_loss(cluster)
    });
}

#[test]
fn a_batch_stays_in_the_log_while_only_its_coordinator_has_a_partition() {
    assert_only_the_mutant_fails(Mutant::BatchRemovedEarly, |mutant| {
        let cluster = &mut cluster(mutant);
        let number = cluster.write(A, BATCH, Consistency::ONE);
        cluster.deliver(|event| !is_row_write(event) || is_remote(event));
        assert_eq!(cluster.replies[&number], Reply::Plain(Outcome::Written));
        is_torn_by_loss(cluster)
    });
}

#[test]
fn a_restarted_node_replays_the_batches_in_its_store() {
    let cluster = &mut cluster(None);
    cluster.write(A, BATCH, Consistency::QUORUM);
    cluster.deliver(|event| !is_remote(event));
    for node in nodes(&[1, 2]).iter() {
        cluster.start(node);
    }
    assert_eq!(held(cluster), 1, "only the coordinator has the batch in memory");
    assert!(!is_torn_by_loss(cluster));
    assert_eq!(cluster.holders(&cluster.key("b", 3), 0), nodes(&[3, 4, 5]));
}

#[test]
fn a_finished_batch_leaves_the_logs_without_a_replay() {
    let cluster = &mut cluster(None);
    let number = cluster.write(A, BATCH, Consistency::ONE);
    assert_eq!(reply(cluster, number), Reply::Plain(Outcome::Written));
    assert_eq!(held(cluster), 0);
}

#[test]
fn a_batch_is_replayed_into_a_table_that_has_become_transactional() {
    assert_only_the_mutant_fails(Mutant::LateWriteSkipped, |mutant| {
        let cluster = &mut cluster(mutant);
        cluster.write(A, BATCH, Consistency::QUORUM);
        cluster.deliver(|event| !is_remote(event));
        cluster.convert();
        cluster.settle(5);
        assert_eq!(held(cluster), 0);
        cluster.transact("SELECT c FROM b WHERE p = 3").is_empty()
    });
}

#[test]
fn a_replay_into_a_transactional_table_follows_the_timestamps() {
    let cluster = &mut cluster(None);
    let old = "BEGIN BATCH USING TIMESTAMP 10 INSERT INTO b (p, c, v) VALUES (3, 4, 1); \
               INSERT INTO b (p, c, v) VALUES (3, 6, 1); UPDATE b SET log = [1] WHERE p = 3; APPLY BATCH";
    let number = cluster.write(B, old, Consistency::ALL);
    reply(cluster, number);
    let late = "BEGIN BATCH USING TIMESTAMP 20 UPDATE b SET log = log + [7] WHERE p = 1; \
                INSERT INTO b (p, c, v) VALUES (3, 1, 2); INSERT INTO b (p, c, v) VALUES (3, 2, 2); \
                INSERT INTO b (p, c, v) VALUES (3, 3, 2); DELETE FROM b WHERE p = 3 AND c IN (4, 5); \
                DELETE FROM b WHERE p = 3 AND c > 5; INSERT INTO b (p, c, v) VALUES (3, 8, 2); \
                UPDATE b SET log = [2] WHERE p = 3; APPLY BATCH";
    cluster.write(A, late, Consistency::QUORUM);
    cluster.deliver(|event| !is_remote(event));
    cluster.convert();
    for newer in [
        "INSERT INTO b (p, c, v) VALUES (3, 2, 3)",
        "DELETE FROM b USING TIMESTAMP 30 WHERE p = 3 AND c = 3",
        "INSERT INTO b (p, c, v) VALUES (3, 5, 3)",
        "INSERT INTO b (p, c, v) VALUES (3, 7, 3)",
        "UPDATE b SET log = log + [3] WHERE p = 3",
    ] {
        cluster.transact(newer);
    }
    cluster.settle(5);
    assert_eq!(cluster.transact("SELECT c, v FROM b WHERE p = 3").concat().concat(), [1, 2, 2, 3, 5, 3, 7, 3]);
    let mut log = cluster.transact("SELECT log FROM b WHERE p = 3 LIMIT 1").concat().concat();
    log.sort_unstable();
    assert_eq!(log, [2, 3]);
    assert_eq!(cluster.transact("SELECT log FROM b WHERE p = 1").concat().concat(), [7], "it is appended once");
}
