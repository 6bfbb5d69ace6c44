//! Decides the next epoch. `docs/reference/moves.md` explains why each step is safe.
//!
//! ```text
//! stable ─ begin ─▶ learning ─ promote ─▶ joint ─ cut over ─▶ stable
//! ```
//!
//! Each of these steps adds a placement. The next one waits until `retire` has dropped the earlier placement.
//!
//! Learners count for no quorum, so a shard has the quorums of its old replicas alone until the promotion. The learning
//! placement is retired before the cut-over, by which time the learners have applied all its transactions. The cut-over
//! therefore finds what it would find if the placement had been joint from the start.
//!
//! A move that only takes fenced replicas back is joint from the start, which saves one wait for garbage collection.

pub(crate) mod bypass;
pub(crate) mod electorate;
pub(crate) mod fencing;
pub(crate) mod proximity;
pub(crate) mod stalling;

pub(crate) use fencing::{Obstacle, Urgency};

use crate::layout::{self, merge, overlay};
use crate::tokens::Balancer;
use crate::trust::drops_last_unblamed;
use crate::{Cluster, Copysets, Metadata, Move, State, Status, TOKENS_DEFAULT, copysets, identity};
use cql_txn::Schema;
use protocol::{Distances, invariant, paranoid};
use protocol::{
    Epoch, Hlc, Hooks, Loss, Micros, Mutant, NodeId, NodeSet, Placement, Range, Replicas, Shard, Token, quorum,
};
use std::collections::{BTreeMap, BTreeSet};

/// What the cluster is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MovePhase {
    /// Nothing.
    Stable,
    /// The cluster waits until the transactions of earlier placements have finished.
    Draining,
    /// The same, where the earlier placements differ only in the replicas that were absent. No data has moved.
    Adapting,
    /// New replicas receive their rows.
    Streaming,
}

impl Cluster {
    /// What the cluster is doing.
    pub fn phase(&self) -> MovePhase {
        let has_history = |shard: &Shard| shard.placements.len() > 1 && !self.topology.is_blocked(shard);
        let is_draining = |shard: &Shard| {
            self.is_obsolete(shard) || (has_history(shard) && (shard.has_moved() || self.metadata.moving.is_some()))
        };
        match self.metadata.moving {
            _ if self.topology.shards().iter().any(is_draining) => MovePhase::Draining,
            Some(_) => MovePhase::Streaming,
            None if self.topology.shards().iter().any(has_history) => MovePhase::Adapting,
            None => MovePhase::Stable,
        }
    }

    /// Whether a move or a fencing has yet to end.
    pub fn is_changing(&self) -> bool {
        matches!(self.phase(), MovePhase::Draining | MovePhase::Streaming)
    }

    /// Whether the next retirement drops `shard`. That step waits for no blocked shard, where a transaction that spans
    /// both may be unfinished. Its recovery needs the answer of `shard`, even if that has never seen it.
    fn is_obsolete(&self, shard: &Shard) -> bool {
        let is_blocked_in_use = |other: &Shard| !other.is_closed && self.topology.is_blocked(other);
        shard.is_closed && !self.topology.shards().iter().any(is_blocked_in_use)
    }

    /// The replicas of the moving shards after the move, including those that stay.
    pub fn successors(&self) -> NodeSet {
        let pending = self.topology.shards().iter().filter_map(|shard| shard.latest().pending.as_ref());
        pending.fold(NodeSet::new(), |all, set| all.union(&set.voters()))
    }

    /// Whether a move is in progress whose new replicas have no vote yet.
    pub fn is_learning(&self) -> bool {
        self.topology.shards().iter().any(|shard| shard.latest().is_learning)
    }

    /// The epoch in which the move in progress began or its learners were promoted. Zero without a move.
    pub fn move_stage(&self) -> Epoch {
        let Some(moving) = &self.metadata.moving else { return Epoch(0) };
        let shards = self.topology.shards().iter().filter(|shard| shard.is_moving());
        shards.map(|shard| shard.latest().since).fold(moving.since, Epoch::max)
    }

    /// The nodes that every step waits for.
    pub fn participants(&self) -> NodeSet {
        self.topology.voters().without(&self.metadata.map.fenced)
    }

    /// Whether the replicas differ from those that the members and `schema` call for.
    pub fn has_work(&self, schema: &Schema) -> bool {
        self.metadata.nodes().any(|(_, member)| member.state != State::Normal) || self.is_misplaced(schema)
    }

    /// Whether a keyspace was altered back to the replicas that the move in progress takes one of its shards from.
    pub(crate) fn is_move_reverted(&self, schema: &Schema) -> bool {
        let metadata = &self.metadata;
        let Some(moving) = &metadata.moving else { return false };
        let current = by_range(metadata);
        let wanted = layout::wanted(metadata, schema, &moving.ring);
        overlay(&current, &wanted).into_iter().any(|(_, shard, wanted)| {
            let Some(Placement { current, pending: Some(pending), .. }) = shard.map(Shard::latest) else {
                return false;
            };
            pending.nodes != current.nodes && wanted.is_some_and(|wanted| wanted.nodes == current.nodes)
        })
    }

    /// Whether data has to move even if no new node ever starts.
    pub(crate) fn is_misplaced(&self, schema: &Schema) -> bool {
        let metadata = &self.metadata;
        let current = by_range(metadata);
        let wanted = layout::wanted(metadata, schema, &metadata.map.ring);
        let differs = |(_, shard, wanted): &(Range, Option<&Shard>, Option<&Replicas>)| {
            wanted.is_some_and(|wanted| shard.is_none_or(|shard| *shard.nodes() != wanted.nodes))
        };
        let is_returning =
            |shard: &Shard| !shard.is_closed && !shard.latest().current.fenced.without(&metadata.map.fenced).is_empty();
        metadata.moving.is_some()
            || metadata.nodes().any(|(_, member)| member.state == State::Leaving)
            || metadata.map.shards.iter().any(is_returning)
            || overlay(&current, &wanted).iter().any(differs)
    }
}

/// What one node knows when it decides.
pub(crate) struct Planner<'a, H> {
    pub(crate) node: NodeId,
    pub(crate) cluster: &'a Cluster,
    pub(crate) schema: &'a Schema,
    /// The nodes that this one reaches.
    pub(crate) statuses: &'a BTreeMap<NodeId, Status>,
    /// What each node has last reported, in a cluster with several data centres.
    pub(crate) distances: &'a BTreeMap<NodeId, Distances>,
    /// The nodes that would hold garbage collection back, and for how long each has been like that.
    pub(crate) obstacles: BTreeMap<NodeId, (Obstacle, Micros)>,
    pub(crate) urgency: Urgency,
    /// `None` before cluster version 7.
    pub(crate) dispute: Option<fencing::Dispute>,
    /// The shards in which the replicas that are not bypassed have applied all transactions of earlier placements.
    pub(crate) matching: Option<&'a BTreeSet<Range>>,
    /// How often those replicas have been asked.
    pub(crate) compared_rounds: u32,
    /// Whether this node has heard all participants for `fence_after`. It may itself be one that was absent.
    pub(crate) is_steady: bool,
    /// `None` if they are turned off.
    pub(crate) copysets: Option<Copysets>,
    /// See [`Cluster::is_move_reverted`].
    pub(crate) is_move_reverted: bool,
    /// The GC watermark for new shards.
    pub(crate) floor: Hlc,
    /// The time of this node's logical clock.
    pub(crate) now: Hlc,
    pub(crate) hooks: &'a H,
}

pub(crate) fn by_range(metadata: &Metadata) -> Vec<(Range, Shard)> {
    metadata.map.shards.iter().map(|shard| (shard.range, shard.clone())).collect()
}

fn owners(ring: &[(NodeId, Token)]) -> NodeSet {
    ring.iter().map(|(node, _)| *node).collect()
}

/// The epoch that follows `metadata`.
pub(crate) fn following(metadata: &Metadata) -> Epoch {
    Epoch(metadata.epoch().0 + 1)
}

/// Drops the pending replicas from all epochs. No decision has rested on them alone.
pub(crate) fn cancel_move(metadata: &mut Metadata) {
    if let Some(Move { since, .. }) = metadata.moving.take() {
        let placements = metadata.map.shards.iter_mut().flat_map(|shard| &mut shard.placements);
        for placement in placements.filter(|placement| placement.since >= since) {
            placement.pending = None;
            placement.is_learning = false;
        }
        metadata.map.reshaped = following(metadata);
    }
}

impl<H: Hooks> Planner<'_, H> {
    /// The metadata after the next step, still with the current epoch. Unless `may_begin`, no move is considered.
    pub(crate) fn next(&self, may_begin: bool) -> Option<Metadata> {
        // Fencing comes before the steps of a move, because those wait for every participant.
        let fencing =
            || self.fence().or_else(|| self.bypass()).or_else(|| self.cancel_held_up()).or_else(|| self.unfence());
        if let Some(next) =
            self.found_with_copysets().or_else(|| self.place()).or_else(fencing).or_else(|| self.revert())
        {
            return Some(next);
        }
        if let Some(next) = self.lift_stalled().or_else(|| self.adapt()).or_else(|| self.choose_core()) {
            return Some(next);
        }
        let next = match self.cluster.phase() {
            MovePhase::Draining | MovePhase::Adapting => self.retire(),
            MovePhase::Streaming if !self.cluster.bypassed().is_empty() => None,
            MovePhase::Streaming if self.cluster.is_learning() => self.promote(),
            MovePhase::Streaming => self.cut_over(),
            MovePhase::Stable if may_begin => self.depart().or_else(|| self.spread()).or_else(|| self.begin()),
            MovePhase::Stable => self.depart(),
        };
        if next.is_none() && self.cluster.epoch() == Epoch(1) {
            // Epoch 1 comes from each node's configuration. Storing it as epoch 2 makes it the same for all.
            return Some(self.metadata().clone());
        }
        next
    }

    fn metadata(&self) -> &Metadata {
        &self.cluster.metadata
    }

    /// The status of `node`, if it is of the current epoch.
    fn status(&self, node: NodeId) -> Option<&Status> {
        let epoch = self.cluster.epoch();
        self.statuses.get(&node).filter(|status| status.epoch == epoch && status.stores.epoch == epoch)
    }

    pub(crate) fn can_receive(&self, node: NodeId) -> bool {
        self.status(node).is_some_and(|status| status.is_able && status.is_clean)
    }

    /// Replaces the tokens of a new cluster before it has any data. The founders cannot start with these tokens, because
    /// every release must derive the same first epoch from a configuration.
    fn found_with_copysets(&self) -> Option<Metadata> {
        if self.cluster.epoch() != Epoch(1) || !identity::is_unused(self.schema) {
            return None;
        }
        let mut next = self.metadata().clone();
        next.map.ring = self.copysets?.ring(&next.members, self.schema, &owners(&next.map.ring), &[])?;
        Some(next)
    }

    /// Creates the shards of new keyspaces. It precedes the steps that could drop a closed shard.
    fn place(&self) -> Option<Metadata> {
        if self.cluster.has_placed(self.schema) {
            return None;
        }
        let mut next = self.metadata().clone();
        let current = by_range(&next);
        let wanted = layout::wanted(&next, self.schema, &next.map.ring);
        let since = following(&next);
        let is_used = |group| self.schema.placed_keyspaces().any(|of| of.replication.group() == group);
        let new = overlay(&current, &wanted).into_iter().filter(|(_, shard, _)| shard.is_none());
        let new = new.filter_map(|(range, _, wanted)| {
            let placements = vec![Placement::new(since, wanted?.clone())];
            Some(Shard { range, placements, gc_floor: self.floor, is_closed: false, is_stalled: false })
        });
        for shard in &mut next.map.shards {
            shard.is_closed &= !is_used(shard.range.group);
        }
        next.map.shards.extend(new);
        next.map.shards.sort_by_key(|shard| shard.range);
        Some(next)
    }

    /// Cancels a move that the next one would undo.
    fn revert(&self) -> Option<Metadata> {
        if !self.is_move_reverted {
            return None;
        }
        let mut next = self.metadata().clone();
        cancel_move(&mut next);
        Some(next)
    }

    /// Drops the earlier placements and the closed shards, once the GC watermark has passed their transactions.
    fn retire(&self) -> Option<Metadata> {
        let reports = self
            .cluster
            .participants()
            .iter()
            .map(|node| Some(self.status(node)?.stores))
            .collect::<Option<Vec<_>>>()?;
        let all = reports.into_iter().reduce(protocol::StoreReport::join)?;
        invariant!(all.epoch == self.cluster.epoch(), "only reports of the current epoch can retire a placement");
        // Every participant has this epoch, so none supports a new id under an earlier placement. The transactions of
        // those placements are at or below `highest`, and have been applied everywhere once the watermark is above it.
        if all.gc_before.is_some_and(|gc_before| gc_before <= all.highest) && !self.hooks.mutant(Mutant::BarrierSkipped)
        {
            return None;
        }
        let mut next = self.metadata().clone();
        if self.cluster.topology.is_electing() {
            next.map.fast_floor.schema = self.schema.version;
        }
        let is_blocked = |shard: &Shard| self.cluster.topology.is_blocked(shard);
        next.map.shards.retain(|shard| !self.cluster.is_obsolete(shard));
        // The watermark does not cover a blocked shard, whose transactions may wait for the fenced node.
        for shard in next.map.shards.iter_mut().filter(|shard| !is_blocked(shard)) {
            shard.placements.drain(..shard.placements.len() - 1);
            shard.gc_floor = shard.gc_floor.max(all.gc_before.unwrap_or_default());
        }
        if self.cluster.topology.blocked_groups().is_empty() {
            // Every transaction below the watermark has finished in all its shards.
            // The feed learns of the gap in an abandoned shard only from its mark.
            let has_feed = self.schema.feed.changed_at > Hlc(0);
            let is_in_feed = |loss: &Loss| loss.is_abandoned() && has_feed && next.feed_floor < Some(loss.before);
            next.map.losses.retain(|loss| Some(loss.before) > all.gc_before || is_in_feed(loss));
        }
        merge(
            &mut next.map.shards,
            |shard| &mut shard.range,
            |one, next| {
                let [kept] = &mut one.placements[..] else { return false };
                let [other] = &next.placements[..] else { return false };
                let is_same = (&kept.current, &kept.pending, kept.is_learning)
                    == (&other.current, &other.pending, other.is_learning)
                    && (one.gc_floor, one.is_closed, one.is_stalled)
                        == (next.gc_floor, next.is_closed, next.is_stalled);
                if is_same {
                    kept.since = kept.since.max(other.since);
                }
                is_same
            },
        );
        next.map.reshaped = following(&next);
        Some(next)
    }

    /// Whether every replica of the new placement has the rows for this stage of the move. One that stays may lack
    /// writes to quorum tables that only the leaving replicas have.
    fn have_successors_streamed(&self) -> bool {
        let stage = self.cluster.move_stage();
        let has_rows = |node| self.status(node).is_some_and(|status| status.streamed == stage);
        self.cluster.successors().iter().all(has_rows) || self.hooks.mutant(Mutant::ReadBeforeStreamed)
    }

    /// Gives the learners their votes, once they have all rows and keep up with the transactions.
    fn promote(&self) -> Option<Metadata> {
        let keeps_up = |node| self.status(node).is_some_and(|status| status.is_able && !status.is_behind);
        if !self.have_successors_streamed() || !self.cluster.successors().iter().all(keeps_up) {
            return None;
        }
        let mut next = self.metadata().clone();
        let since = following(&next);
        for shard in next.map.shards.iter_mut().filter(|shard| shard.latest().is_learning) {
            shard.placements.push(Placement { since, is_learning: false, ..shard.latest().clone() });
        }
        next.map.reshaped = since;
        Some(next)
    }

    /// Makes the pending replicas the current ones, once they have all rows.
    fn cut_over(&self) -> Option<Metadata> {
        let moving = self.metadata().moving.as_ref()?;
        if !self.have_successors_streamed() {
            return None;
        }
        let mut next = Metadata { moving: None, ..self.metadata().clone() };
        let since = following(&next);
        for shard in &mut next.map.shards {
            let Some(current) = shard.latest().pending.clone() else { continue };
            // The receivers have streamed only what the placements without them wrote, and apply all the rest.
            invariant!(shard.placements.len() == 1, "a shard has one placement at its cut-over: {shard:?}");
            invariant!(!shard.latest().is_learning, "the new replicas vote before the old ones stop: {shard:?}");
            // The joint placement stays until its transactions have finished.
            shard.placements.push(Placement::new(since, current));
        }
        next.map.ring = moving.ring.clone();
        next.map.reshaped = since;
        let has_tokens = |node: &NodeId| moving.ring.iter().any(|(owner, _)| owner == node);
        for (node, member) in &mut next.members {
            member.state = match member.state {
                State::Joining(_) | State::Replacing(_) if has_tokens(node) => State::Normal,
                State::Normal if !has_tokens(node) => State::Leaving,
                state => state,
            };
        }
        Some(next)
    }

    /// Ends the membership of the leaving nodes that have no data any more.
    fn depart(&self) -> Option<Metadata> {
        let metadata = self.metadata();
        let is_replica = |node| {
            metadata
                .map
                .shards
                .iter()
                .flat_map(|shard| &shard.placements)
                .flat_map(Placement::sets)
                .any(|set| set.nodes.contains(node))
        };
        let leaving = metadata.nodes().filter(|(_, member)| member.state == State::Leaving).map(|(node, _)| node);
        let gone: NodeSet =
            leaving.filter(|node| metadata.tokens_of(*node).next().is_none() && !is_replica(*node)).collect();
        if gone.is_empty() {
            return None;
        }
        let mut next = metadata.clone();
        for (node, member) in &mut next.members {
            if gone.contains(*node) {
                member.state = State::Left;
            }
        }
        next.map.fenced = next.map.fenced.without(&gone);
        Some(next)
    }

    /// The tokens after the leaving nodes have left, and the new nodes that run have joined.
    fn next_ring(&self) -> Vec<(NodeId, Token)> {
        let metadata = self.metadata();
        let mut ring = metadata.map.ring.clone();
        let mut joining = Vec::new();
        for (node, member) in metadata.nodes() {
            match member.state {
                State::Leaving => ring.retain(|(owner, _)| *owner != node),
                _ if !self.can_receive(node) => {}
                State::Replacing(old) => {
                    for (owner, _) in ring.iter_mut().filter(|(owner, _)| *owner == old) {
                        *owner = node;
                    }
                }
                State::Joining(count) => joining.extend((0..count).map(|nth| (nth, node))),
                State::Normal | State::Left => {}
            }
        }
        if ring.is_empty() {
            return metadata.map.ring.clone();
        }
        let is_same_size = joining.is_empty() && ring.len() == metadata.map.ring.len();
        let nodes = owners(&ring).union(&joining.iter().map(|(_, node)| *node).collect());
        if let Some(ring) = self.ring_of_copysets(&nodes, is_same_size) {
            return ring;
        }
        if is_same_size {
            return ring;
        }
        // The joining nodes get their tokens in turns, so that the first does not take all the widest ranges.
        joining.sort_unstable();
        let mut balancer = Balancer::new(&metadata.members, self.schema, ring);
        for (_, node) in joining {
            balancer.add_token(node);
        }
        balancer.even_out();
        paranoid!(balancer.ring.is_sorted_by(|one, next| one.1 < next.1), "a ring has distinct tokens in order");
        balancer.ring
    }

    /// A ring of copysets for `nodes`, if the operator has asked for one, or for a change that leaves the tokens open.
    fn ring_of_copysets(&self, nodes: &NodeSet, is_same_size: bool) -> Option<Vec<(NodeId, Token)>> {
        let settings = self.copysets?;
        let metadata = self.metadata();
        let has_chosen_count = |state: State| matches!(state, State::Joining(count) if count != TOKENS_DEFAULT);
        let is_wanted = if is_same_size {
            settings.is_requested && !copysets::has_copysets(&metadata.map.ring)
        } else {
            settings.is_requested || !metadata.nodes().any(|(_, member)| has_chosen_count(member.state))
        };
        // Replacing a dead node is urgent, and must not wait for a move of all data.
        if !is_wanted || is_same_size && !metadata.map.fenced.is_empty() {
            return None;
        }
        settings.ring(&metadata.members, self.schema, nodes, &metadata.map.ring)
    }

    /// Lets the metadata of an upgraded cluster move, if one data centre or rack has too much of it.
    fn spread(&self) -> Option<Metadata> {
        if self.metadata().is_spread {
            return None;
        }
        let next = Metadata { is_spread: true, ..self.metadata().clone() };
        (layout::metadata_nodes(&next, &next.map.ring) != layout::current_metadata_nodes(&next)).then_some(next)
    }

    /// Closes unused shards, updates electorates, and starts to move the shards that have the wrong replicas.
    fn begin(&self) -> Option<Metadata> {
        let metadata = self.metadata();
        // Draining waits for every participant, so a move that began without one could not end.
        let may_move = self.cluster.participants().iter().all(|node| self.status(node).is_some());
        let mut next = None;
        if may_move {
            let ring = self.next_ring();
            if ring != metadata.map.ring {
                next = self.moved(ring, true);
            }
        }
        let next = next.or_else(|| self.moved(metadata.map.ring.clone(), may_move))?;
        (next.moving.is_some() || by_tokens(&next) != by_tokens(metadata)).then_some(next)
    }

    /// The replicas of the metadata in a move to `ring`. They stay as they are if the new ones would have no quorum
    /// without a joining node: if that node were lost, no step could cancel the move. A later move then changes them.
    fn metadata_nodes(&self, ring: &[(NodeId, Token)]) -> NodeSet {
        let metadata = self.metadata();
        let wanted = layout::metadata_nodes(metadata, ring);
        let is_joining = |node: &NodeId| {
            metadata.members.get(node).is_some_and(|of| matches!(of.state, State::Joining(_) | State::Replacing(_)))
        };
        let joining: NodeSet = wanted.iter().filter(is_joining).collect();
        let established = wanted.without(&joining).without(&metadata.map.fenced);
        if joining.is_empty()
            || established.len() >= quorum::slow_quorum(wanted.len())
            || self.hooks.mutant(Mutant::JoinerVotesAtOnce)
        {
            return wanted;
        }
        layout::current_metadata_nodes(metadata)
    }

    /// The first epoch of a move to `ring`. A new ring needs every shard to move; otherwise those that can, do.
    fn moved(&self, ring: Vec<(NodeId, Token)>, may_move: bool) -> Option<Metadata> {
        let metadata = self.metadata();
        invariant!(metadata.moving.is_none(), "a move begins only after the previous one has ended");
        let current = by_range(metadata);
        let wanted = layout::wanted_with(metadata, self.schema, &ring, self.metadata_nodes(&ring));
        let since = following(metadata);
        let mut shards = Vec::new();
        let mut has_receivers = false;
        let is_new_ring = ring != metadata.map.ring;
        for (range, shard, wanted) in overlay(&current, &wanted) {
            let mut shard = Shard { range, is_closed: wanted.is_none(), ..shard?.clone() };
            let old = shard.latest().current.clone();
            let staged = wanted.filter(|_| !is_new_ring).and_then(|new| self.first_stage(&old, new)).map(Replicas::of);
            let wanted = staged.as_ref().or(wanted);
            let receivers = wanted.map(|new| new.voters().without(&old.voters())).unwrap_or_default();
            let is_open = |new: &Replicas| {
                may_move
                    && !self.cluster.topology.is_blocked(&shard)
                    && new.voters().count_in(&metadata.map.fenced) == 0
            };
            // Every node erases after each step. A move that began with the first to finish would be one of many.
            let is_erasing = |node| self.status(node).is_some_and(|status| status.is_able && !status.is_clean);
            if wanted.is_some_and(is_open) && receivers.iter().any(is_erasing) {
                return None;
            }
            let is_possible = |new: &Replicas| {
                is_open(new)
                    && receivers.iter().all(|node| self.can_receive(node))
                    && !drops_last_unblamed(self.cluster.topology.blames(), range, &old, new)
            };
            let keeps_rows = |new: &Replicas| (&new.nodes, &new.fenced) == (&old.nodes, &old.fenced);
            match wanted.filter(|new| **new != old) {
                // A region that comes and goes stays out of the electorate.
                Some(new) if keeps_rows(new) && old.is_adapted() && !self.is_steady => {}
                Some(new) if is_possible(new) && keeps_rows(new) => {
                    shard.placements.push(Placement::new(since, new.clone()));
                }
                Some(new) if is_possible(new) => {
                    has_receivers |= !receivers.is_empty();
                    shard.placements.push(Placement { pending: Some(new.clone()), ..Placement::new(since, old) });
                }
                Some(new) if is_new_ring && new.nodes != old.nodes => return None,
                _ => {}
            }
            shards.push(shard);
        }
        // A quorum of the current replicas is then one of the new replicas too, so no transaction needs a receiver.
        let only_takes_back = |Placement { current, pending, .. }: &Placement| {
            pending
                .as_ref()
                .is_none_or(|new| new.nodes == current.nodes && new.fenced.without(&current.fenced).is_empty())
        };
        let is_rejoin = shards.iter().map(Shard::latest).all(only_takes_back);
        if has_receivers && !is_rejoin && !self.hooks.mutant(Mutant::JoinerVotesAtOnce) {
            for placement in shards.iter_mut().filter_map(|shard| shard.placements.last_mut()) {
                placement.is_learning = placement.pending.is_some();
            }
        }
        let mut next = metadata.clone();
        next.moving = (is_new_ring || shards.iter().any(Shard::is_moving)).then_some(Move { since, ring });
        next.map.shards = shards;
        next.map.reshaped = since;
        Some(next)
    }
}

/// The shards, merged wherever only a bound separates them.
fn by_tokens(metadata: &Metadata) -> Vec<Shard> {
    let mut shards = metadata.map.shards.clone();
    merge(&mut shards, |shard| &mut shard.range, |one, next| *one == Shard { range: one.range, ..next.clone() });
    shards
}
