//! Finds out whether a rebuild may drop acknowledged writes that a fenced node still has.
//!
//! A rebuild takes no rows and no votes from a fenced replica. That is safe once the other replicas have applied all
//! transactions from before the fencing. Until then, the fenced replicas and the lost disk may have been the whole quorum
//! of a write. No running node can tell whether they were, so the operator decides.

use protocol::{NodeId, NodeSet, Topology, quorum};
use std::fmt;

/// The fenced nodes that may have the last copy of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Doubt(NodeSet);

impl Doubt {
    /// `None` if every quorum that included `node` also included a replica from which it is rebuilt, or no other.
    pub fn of(topology: &Topology, node: NodeId) -> Option<Self> {
        let mut holders = NodeSet::new();
        for shard in topology.shards().iter().filter(|shard| shard.has_reader(node) && !shard.is_closed) {
            let fenced = shard.recently_fenced();
            if fenced.len() + 1 >= quorum::slow_quorum(shard.nodes().len()) {
                holders = holders.union(&fenced);
            }
        }
        (!holders.is_empty()).then_some(Self(holders))
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = Vec::from_iter(self.0.iter().map(|node| format!("node {}", node.0))).join(" and ");
        write!(f, "the acknowledged transactions that only the lost disk and the fenced {nodes} had")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::fencing::fence;
    use crate::{Member, Metadata};
    use protocol::{Epoch, Range, Replicas, Shard, ShardMap};

    fn set(nodes: &[u32]) -> NodeSet {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// One shard on the nodes 1 to `count`, after some of them have been fenced.
    fn fenced(count: u32, electors: u32, nodes: &[u32]) -> ShardMap {
        let ring = Vec::from_iter((1..=count).map(NodeId).zip(Topology::even_tokens(count as usize)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let mut metadata = Metadata::first(members, &ring).unwrap();
        let electorate = (1..=electors).map(NodeId).collect();
        let replicas = Replicas { electorate, ..Replicas::of((1..=count).map(NodeId).collect()) };
        metadata.map.shards = vec![Shard::new(Range::whole(1), replicas)];
        for node in nodes {
            fence(&mut metadata, NodeId(*node));
            metadata.map.epoch = Epoch(metadata.epoch().0 + 1);
        }
        metadata.map
    }

    fn doubt(map: &ShardMap, node: u32) -> Option<NodeSet> {
        Doubt::of(&Topology::new(map.clone()).unwrap(), NodeId(node)).map(|doubt| doubt.0)
    }

    #[test]
    fn a_write_is_in_doubt_until_the_placement_from_before_the_fencing_is_retired() {
        for electors in [3, 2] {
            let mut map = fenced(3, electors, &[3]);
            assert_eq!([2, 3].map(|node| doubt(&map, node)), [Some(set(&[3])), None]);
            map.shards[0].placements.remove(0);
            assert_eq!(doubt(&map, 2), None);
        }
    }

    #[test]
    fn only_a_whole_quorum_of_fenced_and_lost_replicas_is_in_doubt() {
        assert_eq!(doubt(&fenced(3, 3, &[]), 1), None);
        assert_eq!(doubt(&fenced(2, 2, &[2]), 1), None, "the rebuild waits for node 2");
        assert_eq!(doubt(&fenced(5, 5, &[5]), 1), None);
        assert_eq!(doubt(&fenced(5, 5, &[4, 5]), 1), Some(set(&[4, 5])));
    }
}
