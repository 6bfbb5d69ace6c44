//! Tells which transactions lose their quorums to the same failures. Only those may share a bundle.
//!
//! A transaction stops if any of its replica sets lacks a quorum. A set of three lacks one if two of its nodes fail, so
//! its three pairs describe it. Different sets can add up to the same pairs: while a fourth node joins, the fifteen
//! combinations of shards have only five failure domains.

use protocol::Replicas;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use std::hash::BuildHasher;

/// The distinct replica sets of a transaction, each with its replication group.
#[derive(Default)]
pub(super) struct FailureDomain<'a> {
    sets: SmallVec<(u64, &'a Replicas), 4>,
}

impl<'a> FailureDomain<'a> {
    pub(super) fn add(&mut self, group: u64, set: &'a Replicas) {
        if !self.sets.contains(&(group, set)) {
            self.sets.push((group, set));
        }
    }

    pub(super) fn has_sole_replica(&self) -> bool {
        self.sets.iter().any(|(_, set)| set.nodes.len() == 1)
    }

    /// Whether the sets have different nodes.
    pub(super) fn spans_sets(&self) -> bool {
        self.sets.iter().skip(1).any(|(_, set)| set.nodes != self.sets[0].1.nodes)
    }

    /// Transactions with equal hashes have the same voters in all, and the same failures stop them.
    pub(super) fn hash(&self) -> u64 {
        let mut causes = SmallVec::<u64, 12>::new();
        for (group, set) in &self.sets {
            let voters: SmallVec<u32, 8> = set.voters().iter().map(|node| node.0).collect();
            match (set.nodes.len(), &voters[..]) {
                (3, &[a, b, c]) => {
                    causes.extend([(a, b), (a, c), (b, c)].map(|pair| FxBuildHasher.hash_one((group, pair))));
                }
                other => causes.push(FxBuildHasher.hash_one((group, other))),
            }
        }
        causes.sort_unstable();
        causes.dedup();
        FxBuildHasher.hash_one(&causes[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{NodeId, NodeSet};
    use std::collections::{BTreeMap, BTreeSet};

    fn nodes(bits: u32) -> NodeSet {
        (1..=5).filter(|node| bits >> (node - 1) & 1 == 1).map(NodeId).collect()
    }

    fn hash_of(sets: &[&Replicas]) -> u64 {
        let mut domain = FailureDomain::default();
        for set in sets {
            domain.add(0, set);
        }
        domain.hash()
    }

    #[test]
    fn equal_domains_have_equal_voters_and_stop_for_the_same_failures() {
        let whole = (1..32).map(|bits| Replicas::of(nodes(bits)));
        let fenced = [0b111, 0b1011, 0b1111].map(|bits| Replicas { fenced: nodes(1), ..Replicas::of(nodes(bits)) });
        let all = Vec::from_iter(whole.chain(fenced));
        let mut seen = BTreeMap::new();
        for number in 0..all.len().pow(3) {
            let sets = [0, 1, 2].map(|place| &all[number / all.len().pow(place) % all.len()]);
            let stops = |down| sets.iter().any(|set| set.voters().without(&nodes(down)).len() * 2 <= set.nodes.len());
            let voters = sets.iter().fold(NodeSet::new(), |voters, set| voters.union(&set.voters()));
            let domain = (voters, Vec::from_iter((0..32).map(stops)));
            assert_eq!(*seen.entry(hash_of(&sets)).or_insert_with(|| domain.clone()), domain, "{sets:?}");
        }
    }

    #[test]
    fn a_fourth_node_that_joins_makes_five_domains() {
        let all = [0b0111, 0b1011, 0b1101, 0b1110].map(|bits| Replicas::of(nodes(bits)));
        let domains =
            (0..64).map(|number| hash_of(&[&all[0], &all[number % 4], &all[number / 4 % 4], &all[number / 16]]));
        assert_eq!(BTreeSet::from_iter(domains).len(), 5);
    }
}
