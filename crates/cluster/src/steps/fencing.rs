//! Decides which nodes the cluster stops waiting for, and when it takes them back.
//!
//! Bypassing a node and cancelling a move are safe at any time, so a wrong guess here costs only the streaming of rows.
//! A fenced node must compare all its rows, and the cluster therefore waits for it as long as it can afford to.

use super::{Planner, bypass, cancel_move, following};
use crate::{Cluster, Metadata, Pressure, State, Status};
use protocol::{Hooks, Micros, Mutant, NodeId, NodeSet, Placement, Replicas, Shard};
use std::collections::BTreeMap;

/// A move waits this many times `fence_after` for a node, which may only be restarting.
pub(crate) const RETURN_FACTOR: u64 = 10;

/// Beside an unavailable shard, a bypass ends after this many comparisons for each placement of a shard. Each attempt adds
/// a placement, so replicas that are merely slow get enough time in the end.
const ROUNDS_PER_PLACEMENT: usize = 10;

/// The obstacles of a node that does not vote.
pub(crate) const DOWN: [Obstacle; 2] = [Obstacle::Silent, Obstacle::Unable];
/// The obstacles of a node whose votes this one does not get.
pub(crate) const MISSING: [Obstacle; 3] = [Obstacle::Silent, Obstacle::Unable, Obstacle::CutOff];
/// The obstacles of a node from which this one sees no progress.
pub(super) const FAILED: [Obstacle; 4] = [Obstacle::Silent, Obstacle::Unable, Obstacle::CutOff, Obstacle::Outdated];

/// Why a node holds garbage collection back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// Neither this node nor a peer reaches the node.
    Silent,
    /// A peer reaches the node, but this one does not.
    CutOff,
    /// See [`crate::Status::is_able`].
    Unable,
    /// The node has not adopted the current epoch, or it receives rows and has not stored the current schema.
    Outdated,
    /// The node lacks transactions that the others have applied.
    CatchingUp,
}

impl Obstacle {
    /// Completes "node 3, which ...".
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Silent => "is down or unreachable",
            Self::CutOff => "is up, but has no working link to this node",
            Self::Unable => "cannot vote (check its disk, its clock and its log)",
            Self::Outdated => "has not stored the current metadata",
            Self::CatchingUp => "is fetching transactions that it missed",
        }
    }
}

/// Whether the nodes that this one reaches agree with it on who is down. See `agent/reach.rs`.
#[derive(Clone, Debug)]
pub(crate) struct Dispute {
    /// The nodes about which they differ.
    pub(crate) nodes: NodeSet,
    /// Whether those include a participant.
    pub(crate) is_open: bool,
    /// For how long `is_open` has been as it is.
    pub(crate) lasted: Micros,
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
    /// Whether the lowest GC watermark has stood still for longer than a busy cluster explains.
    pub(crate) is_collection_stalled: bool,
}

impl Urgency {
    /// A replica that has been down for this long may be taken out of an electorate.
    pub(crate) fn absent_after(self) -> Micros {
        Micros(self.fence_after.0 / 2)
    }
}

/// Whether the operator has removed or replaced `node`.
pub(crate) fn is_unwanted(metadata: &Metadata, node: NodeId) -> bool {
    metadata.nodes().any(|(other, member)| match member.state {
        State::Leaving => other == node,
        State::Replacing(old) => old == node,
        _ => false,
    })
}

/// The highest pressure that a fencing could relieve. A node that has an obstacle and that no step waits for, because it
/// is fenced or has yet to join, collects no garbage whatever the others do. Its pressure would get them fenced, and keep
/// them so, to no purpose.
pub(crate) fn pressure(
    cluster: &Cluster,
    statuses: &BTreeMap<NodeId, Status>,
    has_obstacle: impl Fn(NodeId) -> bool,
) -> Pressure {
    let pressed = statuses.iter().filter(|(_, status)| status.pressure != Pressure::Low);
    let relievable = pressed.filter(|(node, _)| !has_obstacle(**node) || cluster.participants().contains(**node));
    relievable.map(|(_, status)| status.pressure).max().unwrap_or_default()
}

/// The obstacle of each node that has one, and how long it has lasted.
pub(crate) type Obstacles = BTreeMap<NodeId, (Obstacle, Micros)>;

/// The nodes that have had one of these `kinds` of obstacle for at least `time`.
pub(crate) fn having(obstacles: &Obstacles, kinds: &[Obstacle], time: Micros) -> NodeSet {
    let found = obstacles.iter().filter(|(_, (obstacle, lasted))| kinds.contains(obstacle) && *lasted >= time);
    found.map(|(node, _)| *node).collect()
}

/// A node that may still vote is spared while another is down. Their shards may have no quorum without it, and would
/// still wait for the other.
fn fenceable(cluster: &Cluster, obstacles: &Obstacles) -> &'static [Obstacle] {
    let awaited = cluster.participants().without(&cluster.bypassed());
    if having(obstacles, &DOWN, Micros(0)).count_in(&awaited) > 0 { &DOWN } else { &FAILED }
}

/// The fenced nodes that the shards which have kept them should also fence, if they can.
pub(crate) fn away(cluster: &Cluster, obstacles: &Obstacles, urgency: Urgency) -> NodeSet {
    let failed = having(obstacles, fenceable(cluster, obstacles), urgency.down_after);
    failed.iter().filter(|node| cluster.metadata.map.fenced.contains(*node)).collect()
}

impl<H: Hooks> Planner<'_, H> {
    fn pressure(&self) -> Pressure {
        pressure(self.cluster, self.statuses, |node| self.obstacles.contains_key(&node))
    }

    fn is_overdue(&self, node: NodeId) -> bool {
        let Some(&(obstacle, lasted)) = self.obstacles.get(&node) else { return false };
        let Urgency { fence_after, is_move_stalled, .. } = self.urgency;
        let pressure = self.pressure();
        let is_gone = is_move_stalled && lasted.0 >= RETURN_FACTOR * fence_after.0;
        let is_pressing = pressure >= Pressure::High || is_unwanted(self.metadata(), node);
        match obstacle {
            Obstacle::CatchingUp => pressure == Pressure::Critical || is_gone,
            // Garbage collection goes on as long as any node reaches all replicas.
            Obstacle::CutOff => {
                let is_needed =
                    lasted >= fence_after && pressure >= Pressure::High && self.urgency.is_collection_stalled;
                (is_needed || is_gone) && self.speaks_for_majority()
            }
            Obstacle::Unable | Obstacle::Outdated if self.hooks.mutant(Mutant::OnlySilenceFences) => false,
            _ => (lasted >= fence_after && is_pressing) || is_gone,
        }
    }

    /// Whether this node and those that it reaches are a majority that no fencing affects. Otherwise the two sides of a cut
    /// would fence each other.
    fn speaks_for_majority(&self) -> bool {
        let awaited = self.cluster.participants().without(&self.cluster.bypassed());
        let reached: NodeSet = awaited.iter().filter(|node| self.statuses.contains_key(node)).collect();
        reached.contains(self.node) && 2 * reached.len() > self.metadata().nodes().count()
    }

    /// Whether a transaction may be unable to finish, because one of its shards has no quorum.
    pub(super) fn has_unavailable_shard(&self) -> bool {
        self.lacks_quorum_in(self.cluster.topology.shards().iter())
    }

    pub(super) fn lacks_quorum_in<'s>(&self, shards: impl Iterator<Item = &'s Shard>) -> bool {
        let failed = having(&self.obstacles, &FAILED, self.urgency.down_after);
        let placements = shards.flat_map(|shard| &shard.placements);
        placements.flat_map(Placement::deciding_sets).any(|set| !set.has_quorum_without(&failed))
    }

    fn is_matching(&self, shard: &Shard) -> bool {
        self.matching.is_some_and(|matching| matching.contains(&shard.range))
    }

    /// Begins to fence the nodes that hold garbage collection back, once a journal or a move can wait no longer.
    pub(super) fn bypass(&self) -> Option<Metadata> {
        let bypassed = self.cluster.bypassed();
        let awaited = self.cluster.participants().without(&bypassed);
        let overdue: NodeSet = awaited.iter().filter(|node| self.is_overdue(*node)).collect();
        let kinds = fenceable(self.cluster, &self.obstacles);
        let is_any_down = kinds == DOWN;
        let failed = having(&self.obstacles, kinds, Micros(0));
        let mut due: NodeSet = overdue.iter().filter(|node| failed.contains(*node)).collect();
        if due.is_empty() && !is_any_down && bypassed.is_empty() {
            // These are catching up.
            due = overdue.iter().take(1).collect();
        }
        let away = away(self.cluster, &self.obstacles, self.urgency);
        let can_finish = |shard: &Shard| self.is_matching(shard) || !self.has_unavailable_shard();
        // A shard keeps a fenced node while it needs it, or another that was fenced with it.
        let is_held_up = |shard: &Shard| match shard.latest().bypassed() {
            own if own.is_empty() => bypassed.is_empty() && bypass::can_bypass(shard, &away) && can_finish(shard),
            own => away.without(&own).iter().any(|node| shard.has_voter(node)),
        };
        if due.is_empty() && (away.is_empty() || !self.cluster.topology.shards().iter().any(is_held_up)) {
            return None;
        }
        let mut next = self.metadata().clone();
        bypass::begin(&mut next, &bypassed.union(&due).union(&away));
        Some(next)
    }

    /// Fences the bypassed nodes wherever the other replicas have all their transactions.
    pub(super) fn fence(&self) -> Option<Metadata> {
        let have_applied = |shard: &Shard| {
            shard.placements.len() == 1 || self.is_matching(shard) || self.hooks.mutant(Mutant::FencedBeforeOthersApply)
        };
        let mut shards = self.cluster.topology.shards().iter();
        if !shards.any(|shard| !shard.latest().bypassed().is_empty() && have_applied(shard)) {
            return self.keep();
        }
        let mut next = self.metadata().clone();
        bypass::finish(&mut next, have_applied);
        Some(next)
    }

    /// Ends a bypass whose remaining shards probably wait for a transaction that cannot finish.
    fn keep(&self) -> Option<Metadata> {
        let waiting = self.cluster.topology.shards().iter().filter(|shard| !shard.latest().bypassed().is_empty());
        let rounds_max = waiting.map(|shard| shard.placements.len() * ROUNDS_PER_PLACEMENT).max()?;
        let rounds = self.compared_rounds as usize;
        if rounds <= rounds_max || !self.has_unavailable_shard() {
            return None;
        }
        let mut next = self.metadata().clone();
        bypass::keep(&mut next);
        Some(next)
    }

    /// Cancels a move that makes a shard unavailable, because its new replicas have no quorum and its old ones have.
    pub(super) fn cancel_held_up(&self) -> Option<Metadata> {
        if self.metadata().moving.is_none() || self.cluster.is_learning() {
            return None;
        }
        let down = having(&self.obstacles, &DOWN, self.urgency.down_after);
        let has_quorum = |set: &Replicas| set.has_quorum_without(&down);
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
        let is_disputed = |node: NodeId| self.dispute.as_ref().is_some_and(|dispute| dispute.nodes.contains(node));
        let is_back =
            |node: &NodeId| self.status(*node).is_some() && !self.obstacles.contains_key(node) && !is_disputed(*node);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;
    use protocol::{Hlc, NoHooks, StoreReport, Topology};

    impl<'a> Planner<'a, NoHooks> {
        /// A planner of the latest cluster version with the default timers, while garbage collection stands still.
        fn for_test(
            cluster: &'a Cluster,
            schema: &'a cql_txn::Schema,
            statuses: &'a BTreeMap<NodeId, Status>,
            obstacles: BTreeMap<NodeId, (Obstacle, Micros)>,
        ) -> Self {
            Self {
                node: NodeId(1),
                cluster,
                schema,
                statuses,
                distances: const { &BTreeMap::new() },
                obstacles,
                urgency: Urgency {
                    fence_after: Micros::from_secs(20),
                    down_after: Micros::from_secs(3),
                    is_move_stalled: false,
                    is_collection_stalled: true,
                },
                dispute: Some(Dispute { nodes: NodeSet::new(), is_open: false, lasted: Micros::from_secs(60) }),
                matching: None,
                compared_rounds: 0,
                is_steady: true,
                copysets: None,
                is_move_reverted: false,
                floor: Hlc(0),
                now: Hlc(0),
                hooks: &NoHooks,
            }
        }
    }

    /// The nodes of three that are bypassed first when a journal is nearly full. Each obstacle has lasted some seconds.
    fn bypassed_first(obstacles: &[(u32, Obstacle, u64)]) -> Vec<u32> {
        let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let obstacles = obstacles.iter().map(|(node, kind, time)| (NodeId(*node), (*kind, Micros::from_secs(*time))));
        let cluster = Cluster::new(Metadata::first(members, &ring).unwrap()).unwrap();
        let schema = cql_txn::Schema::new(3);
        let statuses = [(NodeId(2), Status { pressure: Pressure::Critical, ..Status::default() })].into();
        let planner = Planner::for_test(&cluster, &schema, &statuses, obstacles.collect());
        let next = planner.bypass().map(|next| Cluster::new(next).unwrap().bypassed());
        next.unwrap_or_default().iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_failing_node_that_is_fenced_or_joining_keeps_no_other_fenced_with_its_pressure() {
        let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let mut metadata = Metadata::first(members, &ring).unwrap();
        metadata.map.fenced = [2, 3].map(NodeId).into_iter().collect();
        metadata.members.insert(NodeId(4), Member { state: State::Joining(1), ..Member::default() });
        let cluster = Cluster::new(metadata).unwrap();
        let epoch = cluster.epoch();
        let well = Status { epoch, stores: StoreReport { epoch, ..StoreReport::default() }, ..Status::default() };
        let still_fenced = |pressed: u32| {
            let mut statuses: BTreeMap<_, _> = (1..=4).map(|node| (NodeId(node), well)).collect();
            statuses.insert(NodeId(pressed), Status { pressure: Pressure::High, ..well });
            let schema = cql_txn::Schema::new(3);
            let obstacles = [3, 4].map(|node| (NodeId(node), (Obstacle::Outdated, Micros(0))));
            let planner = Planner::for_test(&cluster, &schema, &statuses, obstacles.into());
            planner.unfence().map(|next| Vec::from_iter(next.map.fenced.iter()))
        };
        assert_eq!([1, 2].map(still_fenced), [None, None]);
        assert_eq!([3, 4].map(still_fenced), [Some(vec![NodeId(3)]), Some(vec![NodeId(3)])]);
    }

    #[test]
    fn a_node_that_votes_is_spared_while_another_is_down() {
        for voting in [Obstacle::CatchingUp, Obstacle::Outdated] {
            assert_eq!(bypassed_first(&[(1, voting, 30)]), [1]);
            assert_eq!(bypassed_first(&[(1, voting, 30), (3, Obstacle::Silent, 30)]), [3]);
            assert_eq!(bypassed_first(&[(1, voting, 30), (3, Obstacle::Silent, 5)]), [0; 0]);
        }
    }
}
