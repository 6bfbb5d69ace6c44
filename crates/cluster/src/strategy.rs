//! The replicas of a token under SimpleStrategy and NetworkTopologyStrategy, as drivers compute them.

use crate::{Member, Site, State, copysets};
use cql_txn::Replication;
use protocol::{NodeId, NodeSet, Token, paranoid};
use std::collections::{BTreeMap, BTreeSet};

/// How a keyspace chooses its replicas.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Strategy {
    /// The next nodes on the ring.
    Simple(usize),
    /// The next nodes of each data centre, in different racks as far as there are any.
    PerDataCentre(BTreeMap<String, usize>),
}

impl Strategy {
    pub(crate) fn of(replication: &Replication, members: &BTreeMap<NodeId, Member>) -> Self {
        let factors: BTreeMap<String, usize> =
            replication.data_centres().map(|(name, factor)| (name.to_owned(), factor.into())).collect();
        // The first release accepted any name for the only data centre.
        if members.values().any(|member| member.state != State::Left && factors.contains_key(&member.site.data_centre))
        {
            Self::PerDataCentre(factors)
        } else {
            Self::Simple(replication.factor.into())
        }
    }
}

/// The walk along the ring for one data centre, or for all nodes.
struct Walk {
    /// For each token, the rack of its node, if the walk takes that node.
    racks: Vec<Option<usize>>,
    replicas: usize,
    /// How many replicas must share a rack with another.
    repeats: usize,
}

/// A strategy on one ring.
pub(crate) struct Placer<'r> {
    ring: &'r [(NodeId, Token)],
    walks: Vec<Walk>,
}

impl<'r> Placer<'r> {
    pub(crate) fn new(strategy: &Strategy, members: &BTreeMap<NodeId, Member>, ring: &'r [(NodeId, Token)]) -> Self {
        let nodes: NodeSet = ring.iter().map(|(node, _)| *node).collect();
        let walk = |data_centre: Option<&str>, factor: usize| {
            let site = |node: NodeId| members.get(&node).map(|member| &member.site);
            let is_taken = |site: &&Site| data_centre.is_none_or(|name| name == site.data_centre);
            let rack = |node| site(node).filter(is_taken).map(|site| data_centre.map(|_| &site.rack));
            let racks = Vec::from_iter(nodes.iter().filter_map(rack).collect::<BTreeSet<_>>());
            let by_node: BTreeMap<NodeId, usize> =
                nodes.iter().filter_map(|node| Some((node, racks.binary_search(&rack(node)?).ok()?))).collect();
            Walk {
                racks: ring.iter().map(|(node, _)| by_node.get(node).copied()).collect(),
                replicas: factor.min(by_node.len()),
                repeats: factor.saturating_sub(racks.len()),
            }
        };
        let walks = match strategy {
            Strategy::Simple(factor) => vec![walk(None, *factor)],
            Strategy::PerDataCentre(factors) => {
                factors.iter().map(|(name, factor)| walk(Some(name), *factor)).collect()
            }
        };
        Self { ring, walks }
    }

    /// The replicas of the range that ends at the token with index `first`.
    pub(crate) fn replicas(&self, first: usize) -> NodeSet {
        let first = copysets::start_of_walk(self.ring, first);
        let mut nodes = NodeSet::new();
        for walk in &self.walks {
            let wanted = nodes.len() + walk.replicas;
            let mut repeats = walk.repeats;
            let mut seen = 0u128;
            for index in (first..self.ring.len()).chain(0..first) {
                if nodes.len() == wanted {
                    break;
                }
                let Some(rack) = walk.racks[index] else { continue };
                let node = self.ring[index].0;
                let is_repeat = seen >> (rack % 128) & 1 == 1;
                if (!is_repeat || repeats > 0) && nodes.insert(node) {
                    repeats -= usize::from(is_repeat);
                    seen |= 1 << (rack % 128);
                }
            }
            paranoid!(nodes.len() == wanted, "one walk around the ring finds all replicas of a data centre");
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_take_new_racks_first_and_each_node_once() {
        let sites = [("a", "1"), ("a", "1"), ("b", "1"), ("a", "1"), ("a", "2"), ("b", "1")];
        let member = |(data_centre, rack): (&str, &str)| Member {
            site: Site { data_centre: data_centre.into(), rack: rack.into() },
            ..Member::default()
        };
        let members = (1..).map(NodeId).zip(sites.map(member)).collect();
        let ring: Vec<_> = [1, 1, 2, 3, 4, 5, 6].into_iter().map(NodeId).zip((0..).map(Token)).collect();
        let replicas = |strategy, first| -> Vec<u32> {
            Placer::new(&strategy, &members, &ring).replicas(first).iter().map(|node| node.0).collect()
        };
        let each = |a, b| Strategy::PerDataCentre([("a".to_owned(), a), ("b".to_owned(), b)].into());
        assert_eq!(replicas(Strategy::Simple(3), 0), [1, 2, 3]);
        assert_eq!(replicas(Strategy::Simple(3), 6), [1, 2, 6]);
        assert_eq!(replicas(each(2, 1), 0), [1, 3, 5]);
        assert_eq!(replicas(each(3, 1), 4), [1, 4, 5, 6]);
        assert_eq!(replicas(each(1, 3), 2), [2, 3, 6]);
    }
}
