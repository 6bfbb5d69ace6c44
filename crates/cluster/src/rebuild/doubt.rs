//! Finds out whether a rebuild may drop acknowledged writes that a fenced node still has.
//!
//! A rebuild takes no rows and no votes from a fenced replica. That is safe once the other replicas have applied all
//! transactions from before the fencing, which `steps/bypass.rs` waits for. A node of an earlier release does not wait, and
//! for a while the fenced replicas and the lost disk may then have been the whole quorum of a write. No running node can
//! tell whether they were, so the operator decides.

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
    use crate::steps::bypass;
    use crate::{Member, Metadata};
    use protocol::{Epoch, Placement, Range, Replicas, Shard, ShardMap};

    fn set(nodes: &[u32]) -> NodeSet {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// One shard on the nodes 1 to `count`.
    fn founded(count: u32) -> Metadata {
        let ring = Vec::from_iter((1..=count).map(NodeId).zip(Topology::even_tokens(count as usize)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let mut metadata = Metadata::first(members, &ring).unwrap();
        metadata.map.shards = vec![Shard::new(Range::whole(1), Replicas::of((1..=count).map(NodeId).collect()))];
        metadata
    }

    /// That shard, after a node of an earlier release has fenced some of its replicas.
    fn fenced(count: u32, nodes: &[u32]) -> ShardMap {
        let mut map = founded(count).map;
        map.fenced = set(nodes);
        let placements = &mut map.shards[0].placements;
        if nodes.len() <= quorum::max_failures(count as usize) {
            placements[0].current.fenced = set(nodes);
            placements.push(Placement::new(Epoch(2), placements[0].current.clone()));
        }
        map
    }

    fn doubt(map: &ShardMap, node: u32) -> Option<NodeSet> {
        Doubt::of(&Topology::new(map.clone()).unwrap(), NodeId(node)).map(|doubt| doubt.0)
    }

    #[test]
    fn a_write_is_in_doubt_until_the_placement_from_before_the_fencing_is_retired() {
        let mut map = fenced(3, &[3]);
        assert_eq!([2, 3].map(|node| doubt(&map, node)), [Some(set(&[3])), None]);
        map.shards[0].placements.remove(0);
        assert_eq!(doubt(&map, 2), None);
    }

    #[test]
    fn no_write_is_in_doubt_after_a_bypass() {
        let mut metadata = founded(3);
        // The second bypass leaves the first behind as a cancelled move.
        for _ in 0..2 {
            bypass::begin(&mut metadata, &set(&[3]));
            metadata.map.epoch = Epoch(metadata.epoch().0 + 1);
            assert_eq!(doubt(&metadata.map, 2), None, "the rebuild waits for node 3");
        }
        bypass::finish(&mut metadata, |_| true);
        assert_eq!((doubt(&metadata.map, 2), &metadata.map.fenced), (None, &set(&[3])));
    }

    #[test]
    fn only_a_whole_quorum_of_fenced_and_lost_replicas_is_in_doubt() {
        assert_eq!(doubt(&fenced(3, &[]), 1), None);
        assert_eq!(doubt(&fenced(2, &[2]), 1), None, "the rebuild waits for node 2");
        assert_eq!(doubt(&fenced(5, &[5]), 1), None);
        assert_eq!(doubt(&fenced(5, &[4, 5]), 1), Some(set(&[4, 5])));
    }
}
