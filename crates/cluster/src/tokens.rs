//! Chooses tokens, so that the nodes own equal shares of the data.

use crate::strategy::{Placer, Strategy};
use crate::{Member, Metadata, Site};
use cql_txn::Schema;
use protocol::{NodeId, Token};
use std::collections::{BTreeMap, BTreeSet};

type Ring = Vec<(NodeId, Token)>;

/// Tokens are adjusted until every node is this close to the mean.
const TOLERANCE: f64 = 0.05;

/// The most adjustments for one change, and the most tokens after them.
const STEPS_MAX: usize = 96;
const RING_MAX: usize = 4096;

/// The most rings that are compared for one step.
const CANDIDATES_MAX: usize = 48;

/// The nodes in an order in which data centres and racks alternate.
pub(crate) fn interleaved(nodes: &[(NodeId, Site)]) -> Vec<NodeId> {
    /// Spreads each class evenly over the result.
    fn spread<'n>(nodes: &[&'n (NodeId, Site)], class: fn(&Site) -> &str) -> Vec<&'n (NodeId, Site)> {
        let alike =
            |of: &[&(NodeId, Site)], site: &Site| of.iter().filter(|(_, other)| class(other) == class(site)).count();
        let place = |at: usize| (alike(&nodes[..at], &nodes[at].1) << 16) / alike(nodes, &nodes[at].1);
        let mut order: Vec<usize> = (0..nodes.len()).collect();
        order.sort_by_key(|at| place(*at));
        order.into_iter().map(|at| nodes[at]).collect()
    }
    let names: BTreeSet<&str> = nodes.iter().map(|(_, site)| &*site.data_centre).collect();
    let local = |name: &str| Vec::from_iter(nodes.iter().filter(|(_, site)| site.data_centre == name));
    let by_rack: Vec<_> = names.into_iter().flat_map(|name| spread(&local(name), |site| &site.rack)).collect();
    spread(&by_rack, |site| &site.data_centre).into_iter().map(|(node, _)| *node).collect()
}

/// The width of the range that ends at the token with this index.
fn width(ring: &[(NodeId, Token)], index: usize) -> u64 {
    let previous = ring[(index + ring.len() - 1) % ring.len()].1;
    ring[index].1.0.wrapping_sub(previous.0).cast_unsigned().wrapping_sub(1)
}

/// The part of the ring that each node replicates.
fn shares(strategy: &Strategy, members: &BTreeMap<NodeId, Member>, ring: &Ring) -> BTreeMap<NodeId, f64> {
    let placer = Placer::new(strategy, members, ring);
    let mut shares = BTreeMap::new();
    for index in 0..ring.len() {
        shares.entry(ring[index].0).or_default();
        let part = width(ring, index) as f64 / u64::MAX as f64;
        for node in placer.replicas(index).iter() {
            *shares.entry(node).or_default() += part;
        }
    }
    shares
}

/// For each node, how far its share is above the mean of its peers, as a fraction of the mean.
pub(crate) fn deviations(strategy: &Strategy, members: &BTreeMap<NodeId, Member>, ring: &Ring) -> Vec<(NodeId, f64)> {
    let mut peers: BTreeMap<Option<&str>, Vec<(NodeId, f64)>> = BTreeMap::new();
    for (node, share) in shares(strategy, members, ring) {
        let data_centre = members.get(&node).map(|member| &*member.site.data_centre);
        let is_local = matches!(strategy, Strategy::PerDataCentre(_));
        peers.entry(data_centre.filter(|_| is_local)).or_default().push((node, share));
    }
    let mut deviations = Vec::new();
    for shares in peers.values() {
        let mean = shares.iter().map(|(_, share)| share).sum::<f64>() / shares.len() as f64;
        if mean > 0.0 {
            deviations.extend(shares.iter().map(|(node, share)| (*node, share / mean - 1.0)));
        }
    }
    deviations
}

/// The part of the data that each node replicates, as the mean over the keyspaces' strategies.
pub fn ownership(metadata: &Metadata, schema: &Schema) -> BTreeMap<NodeId, f64> {
    let strategies = strategies(&metadata.members, schema);
    let mut all = BTreeMap::new();
    for (node, share) in strategies.iter().flat_map(|of| shares(of, &metadata.members, &metadata.map.ring)) {
        *all.entry(node).or_default() += share / strategies.len() as f64;
    }
    all
}

/// The distinct strategies of the keyspaces, or the usual one if there is no keyspace yet.
pub(crate) fn strategies(members: &BTreeMap<NodeId, Member>, schema: &Schema) -> BTreeSet<Strategy> {
    let used: BTreeSet<_> = schema.keyspaces.values().map(|of| Strategy::of(&of.replication, members)).collect();
    if used.is_empty() { [usual(members)].into() } else { used }
}

fn usual(members: &BTreeMap<NodeId, Member>) -> Strategy {
    Strategy::PerDataCentre(members.values().map(|member| (member.site.data_centre.clone(), 3)).collect())
}

/// Improves a ring one token at a time, because each change of a token moves data.
pub(crate) struct Balancer<'m> {
    members: &'m BTreeMap<NodeId, Member>,
    strategies: Vec<Strategy>,
    pub(crate) ring: Ring,
}

impl<'m> Balancer<'m> {
    pub(crate) fn new(members: &'m BTreeMap<NodeId, Member>, schema: &Schema, ring: Ring) -> Self {
        let mut strategies = Vec::from_iter(strategies(members, schema).into_iter().rev().take(3));
        // A small cluster has all data on every node, and should still be even once it grows.
        let single = Strategy::Simple(1);
        if !strategies.contains(&single) && members.len() <= 3 {
            strategies.push(single);
        }
        Self { members, strategies, ring }
    }

    fn deviations(&self, ring: &Ring) -> Vec<(NodeId, f64)> {
        self.strategies.iter().flat_map(|strategy| deviations(strategy, self.members, ring)).collect()
    }

    fn cost(&self, ring: &Ring) -> f64 {
        self.deviations(ring).iter().map(|(_, deviation)| deviation * deviation).sum()
    }

    /// The ring with a token of `node` at `eighths` of the range that ends at the token `index`.
    fn with_token(&self, node: NodeId, index: usize, eighths: u64) -> Option<Ring> {
        let token = Token(self.ring[index].1.0.wrapping_sub_unsigned(width(&self.ring, index) / 8 * (8 - eighths)));
        let at = self.ring.binary_search_by_key(&token, |(_, token)| *token).err()?;
        let mut ring = self.ring.clone();
        ring.insert(at, (node, token));
        (token.0 != i64::MIN).then_some(ring)
    }

    /// Rings with one more token of `node`, in the widest ranges. `round` varies the choice.
    fn additions(&self, node: NodeId, round: usize) -> Vec<Ring> {
        let mut widest: Vec<usize> = (0..self.ring.len()).collect();
        widest.sort_by_key(|index| std::cmp::Reverse(width(&self.ring, *index)));
        let places = [4, 2, 6, 1, 7].into_iter().flat_map(|eighths| widest.iter().map(move |index| (*index, eighths)));
        let places: Vec<(usize, u64)> = places.collect();
        let stride = (self.ring.len() / CANDIDATES_MAX).max(1) + round % 2;
        let chosen = places.into_iter().skip(round / 2 % stride).step_by(stride).take(CANDIDATES_MAX);
        chosen.filter_map(|(index, eighths)| self.with_token(node, index, eighths)).collect()
    }

    /// Rings in which a token of `from` belongs to `to`. `from` keeps at least one.
    fn handovers(&self, from: NodeId, to: NodeId) -> Vec<Ring> {
        let owned = (0..self.ring.len()).filter(|index| self.ring[*index].0 == from);
        let handed = |index: usize| {
            let mut ring = self.ring.clone();
            ring[index].0 = to;
            ring
        };
        owned.skip(1).take(CANDIDATES_MAX / 2).map(handed).collect()
    }

    fn best(&self, candidates: Vec<Ring>) -> Option<(f64, Ring)> {
        candidates.into_iter().map(|ring| (self.cost(&ring), ring)).min_by(|one, other| one.0.total_cmp(&other.0))
    }

    /// Gives `node` one more token.
    pub(crate) fn add_token(&mut self, node: NodeId) {
        if let Some((_, ring)) = self.best(self.additions(node, 0)) {
            self.ring = ring;
        }
    }

    /// Adds and hands over tokens until the shares are even, or no step improves them.
    pub(crate) fn even_out(&mut self) {
        for round in 0..STEPS_MAX {
            let mut deviations = self.deviations(&self.ring);
            deviations.sort_by(|one, other| one.1.total_cmp(&other.1));
            if deviations.iter().all(|(_, deviation)| deviation.abs() <= TOLERANCE) || self.ring.len() >= RING_MAX {
                return;
            }
            let poor = deviations[round % 3 % deviations.len()].0;
            let rich = deviations[deviations.len() - 1].0;
            let candidates = [self.additions(poor, round / 3), self.handovers(rich, poor)].concat();
            if let Some((_, ring)) = self.best(candidates).filter(|(cost, _)| *cost < self.cost(&self.ring) - 1e-6) {
                self.ring = ring;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_stay_within_15_percent_of_even_as_nodes_join_and_leave() {
        let schema = Schema::new(3);
        let all = |count| (1..=count).map(|id| (NodeId(id), Member::default())).collect();
        let mut ring = Metadata::even_ring(&[1, 2, 3].map(|id| (NodeId(id), Site::default())), 1);
        let mut previous = 3;
        for count in [6, 4, 5, 12, 13, 24, 23, 7] {
            let members: BTreeMap<NodeId, Member> = all(count);
            ring.retain(|(node, _)| node.0 <= count);
            let mut balancer = Balancer::new(&members, &schema, ring);
            for id in (0..4).flat_map(|_| previous + 1..=count) {
                balancer.add_token(NodeId(id));
            }
            balancer.even_out();
            ring = balancer.ring;
            previous = count;
            let shares = shares(&Strategy::Simple(3), &members, &ring);
            let is_even = shares.values().all(|share| (share * f64::from(count) / 3.0 - 1.0).abs() < 0.15);
            assert!(is_even && shares.len() == count as usize, "{shares:?}");
        }
    }
}
