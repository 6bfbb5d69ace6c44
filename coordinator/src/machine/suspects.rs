//! Follows the failure detector's advice: chooses readers, and ends the waits for nodes that have become suspect.
//!
//! A replica that a check has blamed for a key reads it only after the others have failed to.

use super::{Coordinator, Env, Phase, Transition};
use protocol::{Bytes, Effects, Hooks, Key, Micros, NodeClock, NodeId, NodeSet, Now, Suspicions, TxnId, VotingGroup};
use smallvec::SmallVec;
use std::sync::Arc;

/// What the failure detector expects of a replica's read, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Prospect {
    Timely,
    Slow,
    Unreachable,
}

/// After this many timeouts of a read, a blamed replica may serve it although another one seems well.
const TIMELY_TIMEOUTS: u32 = 4;

/// When a blamed replica first answered a read.
///
/// All replicas may have waited for the same dependency, for any number of timeouts. The blamed one can then be the
/// first to answer, so the others get one more `rpc_timeout`. Each further timeout asks it again.
#[derive(Debug, Default)]
pub(super) struct BlamedAnswer(Option<Micros>);

impl BlamedAnswer {
    /// Removes the `data` that `reader` may not supply yet. A reader returns all its keys, whichever it was chosen for.
    pub(super) fn drop_withheld<H>(
        &mut self,
        env: &Env<'_, H>,
        groups: &[VotingGroup],
        reader: NodeId,
        timeouts: u32,
        data: &mut Vec<(Key, Bytes)>,
    ) {
        let is_blamed = |key: &Key| env.config.topology.blames().covers(reader, key);
        if !data.iter().any(|(key, _)| is_blamed(key)) {
            return;
        }
        if timeouts >= TIMELY_TIMEOUTS {
            self.0.get_or_insert(env.now.mono);
        }
        let has_waited = self.0.is_some_and(|first| env.now.mono >= first + env.config.rpc_timeout);
        let timeouts = if has_waited { timeouts } else { timeouts.min(TIMELY_TIMEOUTS - 1) };
        let is_withheld = |key: &Key| {
            let mut of_key = groups.iter().filter(|group| group.keys.binary_search(key).is_ok());
            of_key.any(|group| env.withheld(&group.readers, std::slice::from_ref(key), timeouts).contains(reader))
        };
        data.retain(|(key, _)| !is_blamed(key) || !is_withheld(key));
    }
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

    /// Among replicas with the same prospect, this node reads first, and then the nearest. Those whose last vote was late
    /// follow the others at their distance.
    fn read_rank(&self, node: NodeId) -> (Prospect, bool, Micros, bool) {
        let distance = self.laggards.distances().to(node);
        (self.prospect(node), node != self.config.node, distance, self.laggards.nodes().contains(node))
    }

    /// `nodes` in the order of preference, with the reader of `keys` first. Equals are rotated by `id`.
    pub(super) fn by_preference(&self, nodes: &NodeSet, keys: &[Key], id: TxnId) -> SmallVec<NodeId, 4> {
        let mut order: SmallVec<NodeId, 4> = nodes.iter().collect();
        order.rotate_left(id.hlc().0 as usize % nodes.len().max(1));
        order.sort_by_key(|node| self.read_rank(*node));
        let blames = self.config.topology.blames();
        if !blames.is_empty() {
            let blamed = blames.at(keys);
            // A blamed replica still completes a quorum sooner than a suspect does.
            if let Some(reader) = order.iter().position(|node| !blamed.contains(*node)) {
                order[..=reader].rotate_right(1);
            }
        }
        order
    }

    /// The `readers` that may not read `keys` yet, after this many `timeouts` of the read.
    fn withheld(&self, readers: &NodeSet, keys: &[Key], timeouts: u32) -> NodeSet {
        let blamed = self.config.topology.blames().at(keys);
        // A timely replica most likely waits for a dependency, and the blamed one could answer first when that is applied.
        let needed = match readers.without(&blamed).iter().map(|node| self.prospect(node)).min() {
            None => 0,
            Some(Prospect::Unreachable) => 1,
            Some(Prospect::Slow) => 2,
            Some(Prospect::Timely) => TIMELY_TIMEOUTS,
        };
        if timeouts < needed { blamed } else { NodeSet::new() }
    }

    /// The best reader of `group` that has not been `asked`, after this many `timeouts` of the read.
    pub(super) fn next_reader(&self, group: &VotingGroup, asked: &NodeSet, timeouts: u32) -> Option<NodeId> {
        let left = group.readers.without(asked).without(&self.withheld(&group.readers, &group.keys, timeouts));
        left.iter().min_by_key(|node| self.read_rank(*node))
    }

    /// The next reader, if it has a better prospect than all readers of `group` that have been `asked`.
    pub(super) fn better_reader(&self, group: &VotingGroup, asked: &NodeSet) -> Option<NodeId> {
        let best = group.readers.iter().filter(|node| asked.contains(*node)).map(|node| self.prospect(node)).min()?;
        self.next_reader(group, asked, 0).filter(|node| self.prospect(*node) < best)
    }
}

impl<H: Hooks> Coordinator<H> {
    pub(super) fn on_suspicions(&mut self, turn: (Now, &NodeClock), out: &mut Effects, suspicions: Arc<Suspicions>) {
        let configured = self.config.rpc_timeout - self.laggards.distances().farthest();
        self.config.rpc_timeout = configured + suspicions.distances.farthest();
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
