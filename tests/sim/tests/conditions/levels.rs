//! Consistency levels in two data centres.

use super::{A, B, C, assert_only_the_mutant_fails, cluster_of, involves, nodes, reply};
use protocol::message::ListKeys;
use protocol::{Micros, NodeId, NodeSet, Range};
use quorum::hardened::Mutant;
use quorum::{Consistency, Failure, Outcome, Submission};
use sim::conditions::{Cluster, Event, Layout, Reply};

const INSERT: &str = "INSERT INTO b (p, c) VALUES (0, 0)";

fn read(cluster: &mut Cluster, node: NodeId, level: Consistency) -> u64 {
    let read = Submission::Read(cluster.key("b", 0), cluster.query_of(0), level);
    cluster.submit(node, read)
}

/// Starts a write, a read and a listing at node 0.
fn start_each(cluster: &mut Cluster, level: Consistency) -> [u64; 3] {
    let key = cluster.key("b", 0);
    let list = ListKeys { range: Range::whole(key.routing.group), table: key.table, after: None, most: 9, index: None };
    [cluster.write(A, INSERT, level), read(cluster, A, level), cluster.submit(A, Submission::List(list, level))]
}

fn has_succeeded(cluster: &Cluster, number: u64) -> bool {
    cluster.replies.get(&number).is_some_and(|reply| !matches!(reply, Reply::Plain(Outcome::Failed(_))))
}

fn is_among(event: &Event, members: &[u32]) -> bool {
    matches!(event, Event::Message { from, to, .. } if members.contains(&from.0) && members.contains(&to.0))
}

#[test]
fn each_level_counts_the_connected_replicas_of_its_data_centres() {
    let unavailable = |required, alive| Some(Failure::Unavailable { required, alive });
    for (down, level, failure) in [
        (&[3, 4, 5][..], Consistency::LOCAL_QUORUM, None),
        (&[3, 4, 5], Consistency::QUORUM, unavailable(4, 3)),
        (&[1, 2], Consistency::LOCAL_QUORUM, unavailable(2, 1)),
        (&[1, 2], Consistency::LOCAL_ONE, None),
        (&[4, 5], Consistency::QUORUM, None),
        (&[4, 5], Consistency::EACH_QUORUM, unavailable(2, 1)),
        (&[2, 5], Consistency::EACH_QUORUM, None),
    ] {
        let cluster = &mut cluster_of(&[3, 3], None);
        cluster.connect(&nodes(down));
        for number in start_each(cluster, level) {
            let found =
                if let Reply::Plain(Outcome::Failed(found)) = reply(cluster, number) { Some(found) } else { None };
            assert_eq!(found, failure, "{level:?} without {down:?}");
        }
    }
}

#[test]
fn a_local_level_is_not_reached_by_remote_replicas() {
    assert_only_the_mutant_fails(Mutant::RemoteReplicaCounts, |mutant| {
        let cluster = &mut cluster_of(&[3, 3], mutant);
        let numbers = start_each(cluster, Consistency::LOCAL_QUORUM);
        cluster.deliver(|event| !involves(event, B) && !involves(event, C));
        numbers.iter().any(|number| has_succeeded(cluster, *number))
    });
}

#[test]
fn each_quorum_waits_for_a_majority_of_the_slow_data_centre() {
    let cluster = &mut cluster_of(&[3, 3], None);
    let numbers = start_each(cluster, Consistency::EACH_QUORUM);
    for (answering, expected) in [(&[0, 1, 2, 3][..], false), (&[0, 1, 2, 3, 5], true)] {
        cluster.deliver(|event| is_among(event, answering));
        cluster.pass(Micros::from_millis(60));
        cluster.deliver(|event| is_among(event, answering));
        assert_eq!(numbers.map(|number| has_succeeded(cluster, number)), [expected; 3]);
    }
}

#[test]
fn a_data_centre_without_replicas_counts_those_of_the_others() {
    let replicas = nodes(&[1, 2, 3]);
    let cluster = &mut Cluster::new(&Layout { data_centres: vec![1, 3], replicas: [replicas.clone(), replicas] }, None);
    let numbers = start_each(cluster, Consistency::LOCAL_QUORUM);
    cluster.deliver(|_| true);
    assert!(numbers.iter().all(|number| has_succeeded(cluster, *number)));
}

#[test]
fn a_refill_keeps_a_write_that_only_a_local_majority_had() {
    assert_only_the_mutant_fails(Mutant::RefillIgnoresDataCentre, |mutant| {
        let cluster = &mut cluster_of(&[3, 3], mutant);
        let number = cluster.write(A, INSERT, Consistency::LOCAL_QUORUM);
        cluster.deliver(|event| is_among(event, &[0, 1]));
        assert!(has_succeeded(cluster, number));
        cluster.events.clear();
        cluster.stop(A);
        cluster.lose(B);
        cluster.start(B);
        cluster.connect(&NodeSet::new());
        cluster.settle(5);
        let number = read(cluster, C, Consistency::LOCAL_QUORUM);
        cluster.settle(1);
        matches!(reply(cluster, number), Reply::Plain(Outcome::Found(answer)) if answer.entries.is_empty())
    });
}
