//! Conditions, logged batches and local consistency levels on quorum tables.

mod backups;
mod batches;
mod levels;
mod registers;

use protocol::{NodeId, NodeSet};
use quorum::hardened::Mutant;
use sim::conditions::{Cluster, Event, Layout, Reply};

const A: NodeId = NodeId(0);
const B: NodeId = NodeId(1);
const C: NodeId = NodeId(2);

fn nodes(ids: &[u32]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

/// All nodes are replicas of everything.
fn cluster_of(data_centres: &[u32], mutant: Option<Mutant>) -> Cluster {
    let all: NodeSet = (0..data_centres.iter().sum()).map(NodeId).collect();
    Cluster::new(&Layout { data_centres: data_centres.to_vec(), replicas: [all.clone(), all] }, mutant)
}

fn is_message(event: &Event) -> bool {
    matches!(event, Event::Message { .. })
}

/// Whether the event is a message from or to `node`.
fn involves(event: &Event, node: NodeId) -> bool {
    matches!(event, Event::Message { from, to, .. } if *from == node || *to == node)
}

/// Performs all events, and returns the reply with this number.
fn reply(cluster: &mut Cluster, number: u64) -> Reply {
    cluster.deliver(|_| true);
    cluster.replies.remove(&number).expect("the request has ended")
}

fn assert_only_the_mutant_fails(mutant: Mutant, fails: fn(Option<Mutant>) -> bool) {
    assert!(fails(Some(mutant)), "the script does not expose {mutant:?}");
    assert!(!fails(None), "the script fails without {mutant:?}");
}
