//! Says whether a node is up. No other code asks a link, because a frozen peer keeps its links open.

use crate::links::Links;
use arc_swap::ArcSwap;
use protocol::{Key, NodeId, NodeSet, Topology, VotingGroup};
use std::sync::Arc;

/// What is wrong with the peers whose links are open.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Verdicts {
    /// See [`cluster::detector::Detector::silent`].
    pub(crate) silent: NodeSet,
    /// See [`cluster::detector::Detector::hung`].
    pub(crate) hung: NodeSet,
    /// The peers that have sent no frame lately.
    pub(crate) unresponsive: NodeSet,
}

/// A handle that any thread may use.
#[derive(Clone)]
pub(crate) struct Presence {
    node: NodeId,
    links: Links,
    verdicts: Arc<ArcSwap<Verdicts>>,
}

impl Presence {
    pub(crate) fn new(node: NodeId, links: Links) -> Self {
        Self { node, links, verdicts: Arc::default() }
    }

    /// Replaces the verdicts. Returns the earlier ones, if they were different.
    pub(crate) fn publish(&self, verdicts: &Verdicts) -> Option<Arc<Verdicts>> {
        (**self.verdicts.load() != *verdicts).then(|| self.verdicts.swap(Arc::new(verdicts.clone())))
    }

    /// Whether a request may count on `node`.
    pub(crate) fn counts_on(&self, node: NodeId) -> bool {
        self.is_well(node, |verdicts| verdicts.silent.contains(node) || verdicts.hung.contains(node))
    }

    /// Whether `node` is down for the operator. One whose disk hangs still answers, and has a report of its own.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        !self.is_well(node, |verdicts| verdicts.silent.contains(node) || verdicts.unresponsive.contains(node))
    }

    /// Whether `node` gets what is sent now, if it is only frozen and resumes. No request may wait for that.
    pub(crate) fn may_resume(&self, node: NodeId) -> bool {
        self.is_well(node, |_| false)
    }

    fn is_well(&self, node: NodeId, is_sick: impl Fn(&Verdicts) -> bool) -> bool {
        node == self.node || (self.links.is_connected(node) && !is_sick(&self.verdicts.load()))
    }

    /// How many of `nodes` a request may count on.
    pub(crate) fn count(&self, nodes: &NodeSet) -> usize {
        nodes.iter().filter(|node| self.counts_on(*node)).count()
    }

    /// The replicas of a shard of `keys` in which a new transaction would find no quorum.
    pub(crate) fn without_quorum(&self, topology: &Topology, keys: &[Key]) -> Option<VotingGroup> {
        let mut groups = topology.voting_groups(topology.epoch(), keys).into_iter();
        groups.find(|group| self.count(&group.nodes) < group.slow_quorum())
    }
}
