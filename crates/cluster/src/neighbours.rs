//! Finds the peers with which an idle node needs little contact.

use crate::layout::metadata_range;
use protocol::{NodeId, NodeSet, Topology};

/// A node needs this many neighbours, so that the others can leave it to those to notice its failure.
pub(crate) const NEIGHBOURS_MIN: usize = 2;

/// The peers that share no shard of a keyspace with `node`. Such *neighbours* watch each other closely. A node with too few
/// of them is the neighbour of all, so the relation is symmetric.
pub fn non_neighbours(topology: &Topology, node: NodeId) -> NodeSet {
    // The metadata has up to nine replicas, and rarely a transaction.
    let of_keyspaces =
        |set: &&protocol::ReplicaSet| set.ranges.iter().any(|range| *range != metadata_range(range.group));
    let mut watched = NodeSet::new();
    let mut neighbours = NodeSet::new();
    for set in topology.replica_sets().iter().filter(of_keyspaces) {
        if set.nodes.len() > NEIGHBOURS_MIN {
            watched = watched.union(&set.nodes);
        }
        if set.nodes.contains(node) {
            neighbours = neighbours.union(&set.nodes);
        }
    }
    if watched.contains(node) { watched.without(&neighbours) } else { NodeSet::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, ShardMap};

    /// The non-neighbours of node 1 in a ring of eight that has only the replication `groups`.
    fn of(groups: &[u8]) -> Vec<u32> {
        let ring = Vec::from_iter((1..=8).map(NodeId).zip(Topology::even_tokens(8)));
        let mut map: ShardMap = Topology::ring(Epoch(1), &ring).unwrap().map().clone();
        map.shards.retain(|shard| groups.contains(&shard.range.group));
        non_neighbours(&Topology::new(map).unwrap(), NodeId(1)).iter().map(|node| node.0).collect()
    }

    #[test]
    fn only_nodes_that_others_watch_are_left_alone() {
        assert_eq!(of(&[1, 3]), [4, 5, 6]);
        assert_eq!(of(&[3, 4]), [5]);
        assert!(of(&[1, 2]).is_empty());
    }
}
