//! Places electorates and new replicas by the distances between the data centres.
//!
//! A bundle needs the votes of all electors. If the nearest data centres are enough for an electorate, the *core*, their
//! coordinators decide in one short round trip, and the others wait no longer than they would for all replicas.

use super::Planner;
use crate::Metadata;
use protocol::{Distances, GROUP_MAX, Hooks, Micros, NodeId, NodeSet, Replicas, quorum};
use std::collections::{BTreeMap, BTreeSet};

/// A new core must lower the sum of the round trips to this percentage, so that noise changes no electorate.
const GAIN_PERCENT: u64 = 80;

/// A core is dropped once it costs this percentage of all data centres.
const USELESS_PERCENT: u64 = 95;

/// The fewest electors of a core. With one more than a majority, the feed still tolerates a replica that is down.
pub(crate) const fn electors_min(replicas: usize) -> usize {
    quorum::slow_quorum(replicas) + 1
}

/// The data centres with their nodes, and what those have measured.
struct Map<'a> {
    sites: BTreeMap<&'a str, NodeSet>,
    distances: &'a BTreeMap<NodeId, Distances>,
}

impl<'a> Map<'a> {
    /// One slow node does not make its data centre distant.
    fn between(&self, one: &str, other: &str) -> Micros {
        let measured = self.sites[one].iter().map(|node| self.distances[&node].to_nearest(&self.sites[other], 1));
        measured.min().unwrap_or_default()
    }

    /// The sum over all data centres of the round trip to the farthest one of `core`.
    fn cost(&self, core: &BTreeSet<&str>) -> u64 {
        self.sites.keys().filter_map(|from| core.iter().map(|to| self.between(from, to).0).max()).sum()
    }

    fn is_enough(&self, core: &BTreeSet<&str>) -> bool {
        let all: usize = self.sites.values().map(NodeSet::len).sum();
        let of_core: usize = core.iter().map(|name| self.sites[name].len()).sum();
        of_core >= electors_min(all).min(all)
    }

    /// The data centres that are nearest to `centre`, as many as an electorate needs.
    fn around(&self, centre: &str) -> BTreeSet<&'a str> {
        let mut names = Vec::from_iter(self.sites.keys().copied());
        names.sort_by_key(|name| self.between(centre, name));
        let mut core = BTreeSet::new();
        for name in names {
            if !self.is_enough(&core) {
                core.insert(name);
            }
        }
        core
    }

    /// The core that should follow `current`. It is empty if all data centres are as good.
    fn best(&self, current: &BTreeSet<String>) -> BTreeSet<&'a str> {
        let cost_of_all = self.cost(&self.sites.keys().copied().collect());
        let mut core: BTreeSet<&str> = self.sites.keys().copied().filter(|name| current.contains(*name)).collect();
        if !self.is_enough(&core) || 100 * self.cost(&core) >= USELESS_PERCENT * cost_of_all {
            core.clear();
        }
        let cost = if core.is_empty() { cost_of_all } else { self.cost(&core) };
        let nearest = self.sites.keys().map(|centre| self.around(centre)).min_by_key(|other| self.cost(other));
        nearest.filter(|other| 100 * self.cost(other) < GAIN_PERCENT * cost).unwrap_or(core)
    }
}

impl<H: Hooks> Planner<'_, H> {
    /// Stores another core if the distances call for one. The electorates follow once the cluster is stable.
    pub(super) fn choose_core(&self) -> Option<Metadata> {
        let metadata = self.metadata();
        let mut sites: BTreeMap<&str, NodeSet> = BTreeMap::new();
        for (node, member) in metadata.nodes().filter(|(node, _)| metadata.tokens_of(*node).next().is_some()) {
            // The distance to a node that is down may never have been measured.
            if !self.distances.contains_key(&node) || self.status(node).is_none() {
                return None;
            }
            sites.entry(&member.site.data_centre).or_default().insert(node);
        }
        let core = Map { sites, distances: self.distances }.best(&metadata.core);
        let core: BTreeSet<String> = core.into_iter().map(str::to_owned).collect();
        (core != metadata.core).then(|| Metadata { core, ..metadata.clone() })
    }

    /// The nodes of a move that precedes the one from `old` to `new`, if that would send the rows to a distant data centre
    /// several times. It adds one replica there, from which the others then stream.
    pub(super) fn first_stage(&self, old: &Replicas, new: &Replicas) -> Option<NodeSet> {
        let data_centre = |node: NodeId| self.metadata().members.get(&node).map(|member| &member.site.data_centre);
        let is_distant =
            |node: &NodeId| self.distances.get(node).is_some_and(|of| of.to_nearest(&old.voters(), 1) > Micros(0));
        let distant = Vec::from_iter(new.voters().without(&old.nodes).iter().filter(is_distant));
        let first: BTreeMap<_, NodeId> = distant.iter().map(|node| (data_centre(*node), *node)).collect();
        let nodes = old.nodes.union(&first.values().copied().collect());
        // A data centre that has a replica already gains nothing by another stage, however far apart its nodes are.
        let are_new = first.keys().all(|name| old.nodes.iter().all(|node| data_centre(node) != *name));
        (first.len() < distant.len() && are_new && old.fenced.is_empty() && nodes.len() <= GROUP_MAX).then_some(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The core of data centres a, b and c with these numbers of nodes, and the round trips a-b, a-c and b-c.
    fn core(sizes: [u32; 3], [ab, ac, bc]: [u64; 3], current: &str) -> String {
        let nodes = |site: usize| (0..sizes[site]).map(move |nth| NodeId(10 * site as u32 + nth));
        let times = [[0, ab, ac], [ab, 0, bc], [ac, bc, 0]];
        let of = |from: usize| {
            Distances::new(
                (0..3).flat_map(|to| nodes(to).map(move |node| (node, Micros::from_millis(times[from][to])))),
            )
        };
        let distances = (0..3).flat_map(|site| nodes(site).map(move |node| (node, of(site)))).collect();
        let sites = ["a", "b", "c"].into_iter().zip((0..3).map(|site| nodes(site).collect())).collect();
        Map { sites, distances: &distances }.best(&current.chars().map(String::from).collect()).into_iter().collect()
    }

    #[test]
    fn the_core_is_the_nearest_data_centres_that_exceed_a_majority() {
        assert_eq!(core([2, 2, 1], [60, 180, 240], ""), "ab");
        assert_eq!(core([3, 3, 3], [240, 180, 60], "ab"), "bc");
        assert_eq!(core([1, 1, 1], [60, 180, 240], ""), "");
        assert_eq!(core([3, 3, 3], [80, 80, 80], "ab"), "");
        assert_eq!(core([3, 3, 3], [0, 0, 0], "ab"), "");
        assert_eq!(core([3, 3, 3], [70, 60, 200], "ab"), "ab", "a small gain changes nothing");
    }
}
