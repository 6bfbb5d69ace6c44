//! Which nodes a backup must read, so that it sees every acknowledged write.

use cluster::{Cluster, Register};
use cql_txn::{Schema, Storage};
use protocol::{Blames, NodeId, NodeSet, Range, Shard, invariant, quorum};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Sorted ranges, each with the nodes that hold it and how many of those must be read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Coverage(pub Vec<(Range, NodeSet, usize)>);

impl Coverage {
    /// A majority of each shard of the schema and of its keyspaces. Fails while the transactions of a shard may have
    /// different replicas, which is for a short time after a cut-over.
    pub fn of_transactions(cluster: &Cluster, schema: &Schema) -> Result<Self, String> {
        let groups: BTreeSet<u8> = schema.keyspaces.values().map(|of| of.replication.group()).collect();
        let registers = Register::Schema.key(cluster.metadata.group).routing;
        let is_used = |shard: &&Shard| groups.contains(&shard.range.group) || shard.range.contains(registers);
        match Self::of_shards(cluster.topology.shards().iter().filter(is_used)) {
            Some(coverage) if cluster.has_placed(schema) => Ok(coverage),
            _ => Err("the cluster is changing the replicas of some data".to_owned()),
        }
    }

    /// A majority of each of `shards`; `None` if the transactions of one may have different replicas.
    pub fn of_shards<'s>(shards: impl Iterator<Item = &'s Shard>) -> Option<Self> {
        let part = |shard: &Shard| {
            let sets = || shard.placements.iter().map(|placement| &placement.current);
            let voters = shard.nodes().iter().filter(|node| sets().all(|set| set.has_voter(*node))).collect();
            let is_stable = sets().all(|set| set.nodes == *shard.nodes());
            is_stable.then(|| (shard.range, voters, quorum::slow_quorum(shard.nodes().len())))
        };
        shards.map(part).collect::<Option<_>>().map(Self)
    }

    /// A majority of each shard of the keyspaces that have quorum tables.
    pub fn of_quorum_tables(cluster: &Cluster, schema: &Schema) -> Self {
        let tables = schema.tables().filter(|(_, table)| table.storage() == Storage::Quorum);
        let groups: BTreeSet<u8> = tables.map(|(keyspace, _)| keyspace.replication.group()).collect();
        let shards = cluster.topology.shards().iter().filter(|shard| groups.contains(&shard.range.group));
        Self(
            shards
                .map(|shard| (shard.range, shard.nodes().clone(), quorum::slow_quorum(shard.nodes().len())))
                .collect(),
        )
    }

    /// Fails unless `available` has enough holders of every range.
    pub fn check(&self, available: &NodeSet) -> Result<(), String> {
        match self.0.iter().find(|(_, holders, needed)| holders.count_in(available) < *needed) {
            None => Ok(()),
            Some((_, holders, needed)) => Err(format!(
                "some data needs {needed} of the nodes {:?}, and {} can be used",
                Vec::from_iter(holders.iter().map(|node| node.0)),
                holders.count_in(available)
            )),
        }
    }

    /// The ranges to read from each node. With `is_thrifty`, only as many holders of a range are read as it needs.
    pub fn assign(&self, available: &NodeSet, is_thrifty: bool) -> Result<BTreeMap<NodeId, Vec<Range>>, String> {
        self.assign_around(&Blames::default(), available, is_thrifty)
    }

    /// Like [`Self::assign`], but a thrifty read takes a blamed holder only if the others are too few.
    pub fn assign_around(
        &self,
        blames: &Blames,
        available: &NodeSet,
        is_thrifty: bool,
    ) -> Result<BTreeMap<NodeId, Vec<Range>>, String> {
        self.check(available)?;
        let mut assigned = BTreeMap::<NodeId, Vec<Range>>::new();
        for (range, holders, needed) in &self.0 {
            let mut chosen = Vec::from_iter(holders.iter().filter(|node| available.contains(*node)));
            let blamed = blames.within(*range);
            // Among equals, the nodes with the fewest ranges so far come first, which spreads the reads.
            chosen.sort_by_key(|node| (blamed.contains(*node), assigned.get(node).map_or(0, Vec::len)));
            if is_thrifty {
                chosen.truncate(*needed);
            }
            invariant!(chosen.len() >= *needed, "a range is read from enough holders to see every acknowledged write");
            for node in chosen {
                assigned.entry(node).or_default().push(*range);
            }
        }
        Ok(assigned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u32]) -> NodeSet {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_blamed_holder_is_read_only_if_a_majority_needs_it() {
        let coverage = Coverage(vec![(Range::whole(1), nodes(&[1, 2, 3]), 2)]);
        let mut blames = Blames::default();
        blames.add(
            NodeId(1),
            protocol::TableId(64),
            protocol::Blame { group: 1, rows: None, since: protocol::Epoch(2) },
        );
        for (available, read) in [(&[1, 2, 3][..], [2, 3]), (&[1, 3], [1, 3])] {
            let assigned = coverage.assign_around(&blames, &nodes(available), true).unwrap();
            assert_eq!(NodeSet::from_iter(assigned.into_keys()), nodes(&read));
        }
    }

    #[test]
    fn each_range_is_read_from_a_majority_of_its_own_holders() {
        let coverage = Coverage(vec![(Range::whole(1), nodes(&[1, 2, 3]), 2), (Range::whole(2), nodes(&[3, 4, 5]), 2)]);
        let readers = |available: &[u32], is_thrifty| {
            let assigned = coverage.assign(&nodes(available), is_thrifty)?;
            Ok::<_, String>(Vec::from_iter(assigned.iter().map(|(node, ranges)| (node.0, ranges.len()))))
        };
        assert_eq!(readers(&[1, 3, 5], true).unwrap(), [(1, 1), (3, 2), (5, 1)]);
        assert_eq!(readers(&[1, 2, 3, 4, 5], true).unwrap().len(), 4);
        assert_eq!(readers(&[1, 2, 3, 4, 5], false).unwrap().len(), 5);
        assert_eq!(
            readers(&[1, 2, 3], true).unwrap_err(),
            "some data needs 2 of the nodes [3, 4, 5], and 1 can be used"
        );
    }
}
