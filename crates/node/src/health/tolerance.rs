//! Finds the nodes whose failure would stop writes, from the actual replicas of each shard.

use protocol::{NodeId, NodeSet, Placement, Topology};

/// The remaining fault tolerance of the shards that have tables.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tolerance {
    /// Some shard has no quorum.
    pub is_stopped: bool,
    /// The nodes without which a further shard would have none.
    pub critical: NodeSet,
}

impl Tolerance {
    /// Adds the shards of the replication `groups`. Late in a move, a transaction needs a quorum of the old replicas
    /// and one of the new. `quorum` gives the size of a quorum for a number of replicas.
    pub fn add(
        &mut self,
        topology: &Topology,
        groups: &[u8],
        quorum: fn(usize) -> usize,
        takes_writes: impl Fn(NodeId) -> bool,
    ) {
        let shards = topology.shards().iter().filter(|shard| !shard.is_closed && groups.contains(&shard.range.group));
        for set in shards.flat_map(|shard| &shard.placements).flat_map(Placement::deciding_sets) {
            let able: NodeSet = set.voters().iter().filter(|node| takes_writes(*node)).collect();
            let needed = quorum(set.nodes.len());
            self.is_stopped |= able.len() < needed;
            if able.len() == needed {
                self.critical = self.critical.union(&able);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Epoch;
    use protocol::quorum::slow_quorum;
    use quorum::hardened::quorum_size;

    /// Whether writes are stopped, and the critical nodes.
    fn of(count: u32, group: u8, quorum: fn(usize) -> usize, failed: &[u32]) -> (bool, Vec<u32>) {
        let ring = Vec::from_iter((1..=count).map(NodeId).zip(Topology::even_tokens(count as usize)));
        let topology = Topology::ring(Epoch(1), &ring).expect("a ring");
        let mut tolerance = Tolerance::default();
        tolerance.add(&topology, &[group], quorum, |node| !failed.contains(&node.0));
        (tolerance.is_stopped, tolerance.critical.iter().map(|node| node.0).collect())
    }

    #[test]
    fn only_the_nodes_that_share_a_shard_with_a_failed_one_are_critical() {
        assert_eq!(of(6, 3, slow_quorum, &[]), (false, vec![]));
        assert_eq!(of(6, 3, slow_quorum, &[1]), (false, vec![2, 3, 5, 6]));
        assert!(!of(6, 3, slow_quorum, &[1, 4]).0);
        assert!(of(6, 3, slow_quorum, &[1, 2]).0);
    }

    #[test]
    fn a_hardened_table_on_five_nodes_tolerates_fewer_failures_than_a_majority() {
        assert_eq!(of(5, 5, slow_quorum, &[5]), (false, vec![]));
        assert_eq!(of(5, 5, quorum_size, &[5]), (false, vec![1, 2, 3, 4]));
    }
}
