//! Finds the periods in which a peer has applied transactions that this node has not.

use super::CatchUpEnv;
use protocol::message::{Period, Settle, Settled, Verb};
use protocol::{Epoch, ReplicaSet};
use protocol::{Hlc, NodeId, NodeSet, Range, Scope, TxnId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// What a node lacks in one period of one replica set.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) period: u64,
    pub(super) ranges: Vec<Range>,
    /// The peers that have applied the most. Never empty.
    pub(super) sources: Vec<NodeId>,
    /// Lower bound on the missing transactions, counted once per key.
    pub(super) missing: u64,
    /// Entries in each source's list for the period.
    pub(super) listed: u64,
}

/// The shards that have the same replicas, and the counts that each replica has reported for them.
#[derive(Debug)]
struct SurveyedSet {
    request: TxnId,
    replicas: ReplicaSet,
    counts: BTreeMap<NodeId, Settled>,
}

/// One round of `Settle` requests to every replica set that this node shares with a peer.
#[derive(Debug)]
pub(super) struct Survey {
    node: NodeId,
    /// Length of a period, in microseconds.
    period_len: u64,
    sets: Vec<SurveyedSet>,
}

impl Survey {
    /// Leaves out the `skipped` replica sets. Returns `None` while the clock cannot issue request ids.
    pub(super) fn new(cx: &CatchUpEnv<'_>, skipped: &[NodeSet]) -> Option<Self> {
        let node = cx.config.node;
        let mut sets = Vec::new();
        let is_shared = |set: &&ReplicaSet| set.nodes.contains(node) && set.nodes.len() > 1;
        for set in
            cx.config.topology.replica_sets().iter().filter(is_shared).filter(|set| !skipped.contains(&set.nodes))
        {
            sets.push(SurveyedSet { request: cx.request_id()?, replicas: set.clone(), counts: BTreeMap::new() });
        }
        Some(Self { node, period_len: cx.config.period.0, sets })
    }

    /// Sends the request to each replica that has not replied.
    pub(super) fn send(&self, cx: &mut CatchUpEnv<'_>) {
        let bound = Hlc((cx.hlc.read(cx.now).0 + cx.config.max_clock_skew.0).next_multiple_of(self.period_len));
        for set in &self.sets {
            let silent = set.replicas.nodes.iter().filter(|node| !set.counts.contains_key(node));
            cx.send(
                silent,
                set.request,
                Scope::nowhere(),
                Verb::Settle(Settle::new(set.replicas.ranges.clone(), bound)),
            );
        }
    }

    pub(super) fn on_counts(&mut self, from: NodeId, request: TxnId, counts: Settled) {
        if let Some(set) = self.sets.iter_mut().find(|set| set.request == request && set.replicas.nodes.contains(from))
        {
            set.counts.insert(from, counts);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.sets.iter().all(|set| set.counts.len() == set.replicas.nodes.len())
    }

    /// Whether this node and a majority of each largest replica set have replied. Smaller sets need no majority,
    /// because a single failed node already deprives a set of two of it.
    pub(super) fn has_quorum(&self) -> bool {
        let largest = self.sets.iter().map(|set| set.replicas.nodes.len()).max().unwrap_or_default();
        self.sets.iter().all(|set| {
            set.counts.contains_key(&self.node)
                && (set.replicas.nodes.len() < largest || set.counts.len() > largest / 2)
        })
    }

    /// The sets in which all replicas report no recent transaction, unless they are among the node's smallest. In a large
    /// cluster that is the set of the metadata, which has up to nine replicas to ask.
    pub(super) fn large_idle_sets(&self) -> Vec<NodeSet> {
        let smallest = self.sets.iter().map(|set| set.replicas.nodes.len()).min().unwrap_or_default();
        let is_idle =
            |set: &&SurveyedSet| set.counts.len() == set.replicas.nodes.len() && set.applied_periods().next().is_none();
        let large = self.sets.iter().filter(|set| set.replicas.nodes.len() > smallest);
        large.filter(is_idle).map(|set| set.replicas.nodes.clone()).collect()
    }

    /// The newest period in which any replica has applied a transaction, or zero.
    pub(super) fn newest_period(&self) -> u64 {
        self.sets.iter().flat_map(|set| set.applied_periods().map(|(number, _)| number)).max().unwrap_or_default()
    }

    /// This node's gaps in period order, up to and including period `last`.
    pub(super) fn gaps(&self, last: u64) -> VecDeque<Gap> {
        let mut gaps: Vec<Gap> = self.sets.iter().flat_map(|set| set.gaps(self.node, self.period_len, last)).collect();
        gaps.sort_by_key(|gap| gap.period);
        gaps.into()
    }

    /// The shards in which a majority has replied and lacks less than half as much as this node. The factor keeps two
    /// lagging replicas from each relying on the other.
    pub(super) fn optional_ranges(&self, last: u64) -> Vec<Range> {
        let is_optional = |set: &&SurveyedSet| {
            let missing =
                |node| set.gaps(node, self.period_len, last).map(|gap| gap.missing).fold(0, u64::saturating_add);
            let own = missing(self.node);
            set.replicas.generations.len() == 1
                && set.counts.keys().filter(|node| missing(**node).saturating_mul(2) < own).count()
                    > set.replicas.nodes.len() / 2
        };
        self.sets.iter().filter(is_optional).flat_map(|set| set.replicas.ranges.iter().copied()).collect()
    }
}

impl SurveyedSet {
    fn applied_periods(&self) -> impl Iterator<Item = (u64, Epoch)> {
        let periods = self.counts.values().flat_map(|counts| &counts.periods);
        periods.filter(|period| period.applied > 0).map(Period::key)
    }

    /// The gaps of `node` from the highest reported GC watermark up to and including period `last`.
    fn gaps(&self, node: NodeId, period_len: u64, last: u64) -> impl Iterator<Item = Gap> {
        let first = self.counts.values().map(|counts| counts.gc_before.0 / period_len).max().unwrap_or_default();
        let is_wanted = |(period, generation): &(u64, Epoch)| {
            (first..=last).contains(period) && self.replicas.has_voter(*generation, node)
        };
        let keys: BTreeSet<(u64, Epoch)> = self.applied_periods().filter(is_wanted).collect();
        keys.into_iter().filter_map(move |key| self.gap(node, key))
    }

    fn gap(&self, node: NodeId, (period, generation): (u64, Epoch)) -> Option<Gap> {
        let tally = |counts: &Settled| {
            let Period { applied, sum, .. } = counts.at((period, generation));
            (applied, sum)
        };
        let own = tally(self.counts.get(&node)?);
        // A different set that is at least as large holds at least one transaction that `node` lacks.
        let best = self.counts.values().map(tally).filter(|other| *other != own && other.0 >= own.0).max()?;
        let sources = self.counts.iter().filter(|(_, counts)| tally(counts) == best).map(|(node, _)| *node).collect();
        Some(Gap {
            period,
            listed: best.0,
            ranges: self.replicas.ranges.clone(),
            sources,
            missing: (best.0 - own.0).max(1),
        })
    }
}
