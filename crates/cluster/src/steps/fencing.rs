//! Decides which nodes the cluster stops waiting for, and when it takes them back.
//!
//! Fencing a node and cancelling a move are safe at any time, so a wrong guess here costs only the streaming of rows.
//! A fenced node must stream all its rows again, and the cluster therefore waits for it as long as it can afford to.

use super::{Planner, cancel_move, following};
use crate::{Metadata, Pressure, State};
use protocol::{Hooks, Micros, Mutant, NodeId, NodeSet, Placement, Replicas, Shard, invariant, quorum};

/// A move waits this many times `fence_after` for a node, which may only be restarting.
pub(crate) const RETURN_FACTOR: u64 = 10;

/// Why a node holds garbage collection back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// It sends no status.
    Silent,
    /// See [`crate::Status::is_able`].
    Unable,
    /// It has not adopted the current epoch.
    OldEpoch,
    /// It lacks transactions that the others have applied.
    CatchingUp,
}

impl Obstacle {
    /// Completes "node 3, which ...".
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Silent => "is down or unreachable",
            Self::Unable => "cannot vote (check its disk, its clock and its log)",
            Self::OldEpoch => "has not stored the current metadata",
            Self::CatchingUp => "is fetching transactions that it missed",
        }
    }
}

/// How long the cluster can wait for a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Urgency {
    /// No node is fenced for an obstacle that has lasted less than this, except one that is catching up.
    pub(crate) fence_after: Micros,
    /// A node that has been silent or unable for this long is not expected to vote soon.
    pub(crate) down_after: Micros,
    /// Whether data has to move, and no step or streamed page has been seen for longer than a step takes.
    pub(crate) is_move_stalled: bool,
}

/// Whether the operator has removed or replaced `node`.
pub(crate) fn is_unwanted(metadata: &Metadata, node: NodeId) -> bool {
    metadata.nodes().any(|(other, member)| match member.state {
        State::Leaving => other == node,
        State::Replacing(old) => old == node,
        _ => false,
    })
}

/// Makes `node` count as failed in every shard that has a quorum without it.
pub(crate) fn fence(metadata: &mut Metadata, node: NodeId) {
    invariant!(!metadata.map.fenced.contains(node), "only a node that the others wait for is fenced");
    // The move may wait for this node, as a source or as a receiver. It begins again once the cluster is stable.
    cancel_move(metadata);
    let since = following(metadata);
    metadata.map.fenced.insert(node);
    metadata.map.reshaped = since;
    let can_fence = |shard: &Shard| shard.placements.iter().flat_map(Placement::sets).all(|set| set.can_fence(node));
    for shard in metadata.map.shards.iter_mut().filter(|shard| shard.has_voter(node) && can_fence(shard)) {
        let is_current = shard.has_reader(node);
        // Earlier placements are marked too, because their transactions must finish without the node. The node stays
        // in `nodes`, so the quorum sizes do not change, and old and new quorums still intersect.
        for placement in &mut shard.placements {
            let sets = std::iter::once(&mut placement.current).chain(&mut placement.pending);
            for set in sets.filter(|set| set.nodes.contains(node)) {
                set.fenced.insert(node);
            }
        }
        // A smaller electorate keeps the fast path open.
        let mut current = shard.latest().current.clone();
        // The placement is added even if it is unchanged; see `Shard::recently_fenced`.
        if current.electorate.remove(node) || is_current {
            let spare = current.voters().without(&current.electorate);
            let lacking = quorum::slow_quorum(current.nodes.len()).saturating_sub(current.electorate.len());
            current.electorate = current.electorate.union(&spare.iter().take(lacking).collect());
            shard.placements.push(Placement::new(since, current));
        }
    }
}

impl<H: Hooks> Planner<'_, H> {
    fn pressure(&self) -> Pressure {
        self.statuses.values().map(|status| status.pressure).max().unwrap_or_default()
    }

    fn is_overdue(&self, node: NodeId) -> bool {
        let Some(&(obstacle, lasted)) = self.obstacles.get(&node) else { return false };
        let Urgency { fence_after, is_move_stalled, .. } = self.urgency;
        let pressure = self.pressure();
        let is_gone = is_move_stalled && lasted.0 >= RETURN_FACTOR * fence_after.0;
        let is_pressing = pressure >= Pressure::High || is_unwanted(self.metadata(), node);
        match obstacle {
            Obstacle::CatchingUp => pressure == Pressure::Critical || is_gone,
            Obstacle::Unable | Obstacle::OldEpoch if self.hooks.mutant(Mutant::OnlySilenceFences) => false,
            _ => (lasted >= fence_after && is_pressing) || is_gone,
        }
    }

    /// Fences a node that holds garbage collection back, once a journal or a move can wait no longer.
    pub(super) fn fence(&self) -> Option<Metadata> {
        let node = self.cluster.participants().iter().find(|node| self.is_overdue(*node))?;
        let mut next = self.metadata().clone();
        fence(&mut next, node);
        Some(next)
    }

    /// Cancels a move that makes a shard unavailable, because its new replicas have no quorum and its old ones have.
    pub(super) fn abandon(&self) -> Option<Metadata> {
        // Without learners the streaming happens in the joint placement, and a restart would throw it away.
        if !self.allows_learners || self.metadata().moving.is_none() || self.cluster.is_learning() {
            return None;
        }
        let is_down = |obstacle: Obstacle, lasted: Micros| {
            matches!(obstacle, Obstacle::Silent | Obstacle::Unable) && lasted >= self.urgency.down_after
        };
        let down = self.obstacles.iter().filter(|(_, (obstacle, lasted))| is_down(*obstacle, *lasted));
        let down: NodeSet = down.map(|(node, _)| *node).collect();
        let has_quorum = |set: &Replicas| set.voters().without(&down).len() >= quorum::slow_quorum(set.nodes.len());
        let is_held_up = |placement: &Placement| {
            has_quorum(&placement.current) && placement.pending.as_ref().is_some_and(|pending| !has_quorum(pending))
        };
        if !self.cluster.topology.shards().iter().map(Shard::latest).any(is_held_up) {
            return None;
        }
        let mut next = self.metadata().clone();
        cancel_move(&mut next);
        Some(next)
    }

    pub(super) fn unfence(&self) -> Option<Metadata> {
        let is_back = |node: &NodeId| self.status(*node).is_some() && !self.obstacles.contains_key(node);
        let node = self.metadata().map.fenced.iter().find(is_back)?;
        if self.pressure() != Pressure::Low {
            return None;
        }
        let mut next = self.metadata().clone();
        // The node's rows are stale, so it stays fenced in each shard. A later move makes it a voter again.
        next.map.fenced.remove(node);
        if self.hooks.mutant(Mutant::FencedReplicaCounts) {
            for placement in next.map.shards.iter_mut().flat_map(|shard| &mut shard.placements) {
                placement.current.fenced.remove(node);
            }
        }
        next.map.reshaped = following(&next);
        Some(next)
    }
}
