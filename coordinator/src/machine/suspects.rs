//! Follows the failure detector's advice: chooses readers, and ends the waits for nodes that have become suspect.

use super::{Coordinator, Env, Phase, Transition};
use protocol::{Effects, Hooks, NodeClock, NodeId, NodeSet, Now, Suspicions, TxnId};
use smallvec::SmallVec;
use std::sync::Arc;

/// What the failure detector expects of a replica's read, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Prospect {
    Timely,
    Slow,
    Unreachable,
}

impl<H> Env<'_, H> {
    pub(super) fn prospect(&self, node: NodeId) -> Prospect {
        let suspicions = self.laggards.suspicions();
        if !suspicions.slow_readers.contains(node) {
            Prospect::Timely
        } else if suspicions.unreachable.contains(node) {
            Prospect::Unreachable
        } else {
            Prospect::Slow
        }
    }

    /// Among replicas with the same prospect, this node reads first, and those whose last vote was late read last.
    fn read_rank(&self, node: NodeId) -> (Prospect, bool, bool) {
        (self.prospect(node), node != self.config.node, self.laggards.nodes().contains(node))
    }

    /// `nodes` in read preference order. Equals are rotated by `id`.
    pub(super) fn by_preference(&self, nodes: &NodeSet, id: TxnId) -> SmallVec<[NodeId; 4]> {
        let mut order: SmallVec<[NodeId; 4]> = nodes.iter().collect();
        order.rotate_left(id.hlc().0 as usize % nodes.len().max(1));
        order.sort_by_key(|node| self.read_rank(*node));
        order
    }

    /// The best of `readers` that has not been `asked`.
    pub(super) fn next_reader(&self, readers: &NodeSet, asked: &NodeSet) -> Option<NodeId> {
        readers.iter().filter(|node| !asked.contains(*node)).min_by_key(|node| self.read_rank(*node))
    }

    /// The next reader, if it has a better prospect than all of `readers` that have been `asked`.
    pub(super) fn better_reader(&self, readers: &NodeSet, asked: &NodeSet) -> Option<NodeId> {
        let best = readers.iter().filter(|node| asked.contains(*node)).map(|node| self.prospect(node)).min()?;
        self.next_reader(readers, asked).filter(|node| self.prospect(*node) < best)
    }
}

impl<H: Hooks> Coordinator<H> {
    pub(super) fn on_suspicions(&mut self, turn: (Now, &NodeClock), out: &mut Effects, suspicions: Arc<Suspicions>) {
        self.laggards.suspect(suspicions);
        let mut ids: Vec<_> = self.coordinations.iter().map(|(id, one)| (*id, one.subject.ballot)).collect();
        ids.sort_unstable();
        for id in ids {
            self.step(turn, out, id, |phase, subject, env| match phase {
                Phase::PreAccept(phase) => phase.on_suspicions(subject, env),
                Phase::Read(phase) => phase.on_suspicions(subject, env),
                Phase::Execute(phase) => phase.on_suspicions(subject, env),
                Phase::Range(phase) => phase.on_suspicions(subject, env),
                Phase::Inquire(phase) => phase.on_suspicions(subject, env),
                // The other phases wait for any quorum, or need every node.
                _ => Transition::Stay,
            });
        }
    }
}
