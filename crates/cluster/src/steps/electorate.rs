//! Takes replicas that stay down out of the electorate, and ends every change of an electorate.
//!
//! The others then form a fast quorum, and are enough for the feed. An *absent* replica still counts for slow quorums, and
//! garbage collection waits for it. So it only catches up when it returns, where a fenced one compares all its rows.
//!
//! A new electorate is a new placement. The fast quorums of the two need not overlap by enough for a recovery, and the
//! earlier one cannot be retired without the absent replicas. The replicas that are up, a quorum Q, end it instead:
//!
//! 1. Q has the new placement, and so supports no new id of the earlier one. Every fast quorum has a member of Q. Once Q
//!    has finished the same transactions, it has therefore applied each one that took the fast path.
//! 2. The earlier placement is then *sealed*: a recovery that finds only votes invalidates its transaction.
//! 3. A recovery that has not heard of the seal has the promise of a member of Q, which therefore knows its transaction.
//!    Once Q has again finished the same transactions, no other can commit, and the placement is *drained*.
//!
//! Until then no replica casts a fast-path vote in the shard. The last step also raises the [`FastFloor`]. Replicas that
//! have resolved a time, or enforce a schema, may be enough for one electorate and too few for the next.
//!
//! The steps hold key by key. A key whose transaction waits for an unavailable shard is left out of the comparison. It stays
//! behind as a [`StuckKey`], and takes the steps later.
//!
//! If the nodes disagree on who is down, no electorate suits them all. A node that reaches a majority, but too few
//! replicas for the feed, then makes the replicas *slow*: they cast no fast-path vote, and any majority is enough. No
//! further outage needs another placement, so the last one that a shard may get is slow too.
//!
//! The absent replicas return to the electorate like any other change of it, once the cluster is stable.

use super::fencing::{DOWN, FAILED, MISSING, Obstacles, Urgency, having};
use super::{Planner, bypass, cancel_move, following};
use crate::{Cluster, Metadata};
use protocol::{
    FastFloor, Hooks, Key, Micros, Mutant, NodeId, NodeSet, Placement, Range, Replicas, Sealing, Shard, StuckKey,
};
use std::collections::{BTreeMap, BTreeSet};

/// No electorate shrinks in a shard with this many placements. They add up only while one node or another is always down.
const PLACEMENTS_MAX: usize = 16;

/// The most stuck keys of all placements together. Beyond that, their shards wait as a whole.
const STUCK_MAX: usize = 32_768;

impl Cluster {
    /// The nodes that some electorate does without, because they were down.
    pub fn absent(&self) -> NodeSet {
        self.topology.shards().iter().fold(NodeSet::new(), |all, shard| all.union(&shard.latest().current.absent))
    }

    fn spans_data_centres(&self, nodes: &NodeSet) -> bool {
        let data_centres = nodes.iter().filter_map(|node| Some(&self.metadata.members.get(&node)?.site.data_centre));
        BTreeSet::from_iter(data_centres).len() > 1
    }
}

/// The nodes without which the earlier placements are sealed and drained.
pub(crate) fn away(obstacles: &Obstacles, urgency: Urgency) -> NodeSet {
    having(obstacles, &FAILED, urgency.down_after)
}

/// Whether the replicas other than `away` can seal or drain the earlier placements of `shard`.
pub(crate) fn can_seal(shard: &Shard, away: &NodeSet) -> bool {
    let mut sets = shard.placements.iter().flat_map(Placement::deciding_sets);
    (shard.is_electing() || shard.has_stuck_keys()) && sets.all(|set| set.has_quorum_without(away))
}

/// `set` with exactly its voters among `down` absent.
fn without(set: &Replicas, down: &NodeSet) -> Replicas {
    let present = set.voters().without(down);
    // The replicas that have returned may be no electors by the user's choice, so they only replace others.
    let returning = if down.count_in(&set.electorate) > 0 { set.absent.clone() } else { NodeSet::new() };
    let electorate = bypass::electorate_among(set, &set.electorate.union(&returning), &present);
    Replicas { electorate, absent: set.voters().without(&present), is_slow: false, ..set.clone() }
}

/// Takes `placement` to its next stage, except at the `stuck` keys.
fn advance(placement: &mut Placement, stuck: &[Key]) {
    let mut stages: BTreeMap<_, _> = placement.stuck.iter().map(|key| (key.name(), key.sealing.next())).collect();
    stages.extend(stuck.iter().map(|key| (StuckKey::name_of(key), placement.sealing_at(key))));
    placement.sealing = placement.sealing.next();
    stages.retain(|_, sealing| *sealing != placement.sealing);
    placement.stuck = stages.into_iter().map(|((table, token), sealing)| StuckKey { table, token, sealing }).collect();
}

impl<H: Hooks> Planner<'_, H> {
    /// Gives new electorates to the shards that need them because replicas are down or cut off.
    pub(super) fn adapt(&self) -> Option<Metadata> {
        if self.obstacles.is_empty() || !self.cluster.bypassed().is_empty() {
            return None;
        }
        let overdue = having(&self.obstacles, &DOWN, self.urgency.absent_after());
        // The margin below `absent_after` must exist also if that is shorter than the timeout.
        let down_after = self.urgency.down_after.min(Micros(self.urgency.absent_after().0 / 2));
        let down = having(&self.obstacles, &DOWN, down_after);
        let adapted = |shard: &Shard, overdue: &NodeSet| {
            self.shrunk(shard, overdue, &down).or_else(|| self.slowed(shard)).filter(|_| !shard.is_closed)
        };
        if self.cluster.topology.shards().iter().all(|shard| adapted(shard, &overdue).is_none()) {
            return None;
        }
        let mut next = self.metadata().clone();
        cancel_move(&mut next);
        let since = following(&next);
        for shard in &mut next.map.shards {
            // The nodes of a region fall silent moments apart, and one epoch takes them all.
            shard.placements.extend(adapted(shard, &down).map(|current| Placement::new(since, current)));
        }
        next.map.reshaped = since;
        Some(next)
    }

    /// The replicas of `shard` with a new electorate, if it has a newly absent replica and would gain by that.
    /// The `overdue` nodes are those among `down` that have been so for long enough to cause a change.
    fn shrunk(&self, shard: &Shard, overdue: &NodeSet, down: &NodeSet) -> Option<Replicas> {
        let set = &shard.latest().current;
        let is_agreed = match &self.dispute {
            Some(dispute) => !dispute.is_open && (!set.is_slow || dispute.lasted >= self.urgency.fence_after),
            // Without stuck keys, a transaction that waits for an unavailable shard would keep the earlier placement open.
            None => !self.cluster.topology.is_blocked(shard),
        };
        // If garbage collection goes on, only this node misses the replicas, unless it does not wait for them.
        let is_unawaited =
            self.dispute.is_some() && (self.cluster.topology.is_blocked(shard) || down.count_in(&set.fenced) > 0);
        let may_shrink = is_agreed
            && (self.urgency.is_collection_stalled || is_unawaited)
            && !down.is_empty()
            && shard.placements.len() < PLACEMENTS_MAX
            && shard.placements.iter().all(|placement| placement.current.has_quorum_without(down));
        if !may_shrink {
            return None;
        }
        let gains = if set.outvotes_recovery(&set.voters().without(down)) {
            let in_use = self.cluster.topology.shards().iter().filter(|shard| !shard.is_closed);
            let electors = if set.is_slow { set.voters() } else { set.electorate.without(&set.fenced) };
            // The fast path alone is not worth the rows that a move has streamed. At one site a further round is cheap.
            // Slow replicas would otherwise stay so until a move, which waits for the fenced ones that are down.
            (overdue.count_in(&electors) > 0 || (set.is_slow && is_unawaited))
                && self.metadata().moving.is_none()
                && (set.is_slow || self.cluster.spans_data_centres(&set.nodes))
                && (self.dispute.is_some() || !self.lacks_quorum_in(in_use))
        } else {
            // The feed stands still. That is the fault of the last change, if a replica has returned since.
            let cause = if set.absent.without(down).is_empty() { overdue } else { down };
            cause.without(&set.absent).iter().any(|node| set.has_voter(node))
        };
        gains.then(|| without(set, down))
    }

    /// The replicas of `shard` without a fast path, if this node needs that for the feed and no electorate may shrink.
    fn slowed(&self, shard: &Shard) -> Option<Replicas> {
        let dispute = self.dispute.as_ref()?;
        let set = &shard.latest().current;
        let missing = having(&self.obstacles, &MISSING, self.urgency.absent_after());
        let is_disputed = dispute.is_open && dispute.lasted >= self.urgency.absent_after();
        let is_needed = (is_disputed || shard.placements.len() >= PLACEMENTS_MAX)
            && !set.outvotes_recovery(&set.voters().without(&missing))
            && missing.without(&set.absent).iter().any(|node| set.has_voter(node))
            && shard.placements.iter().all(|placement| placement.current.has_quorum_without(&missing));
        is_needed.then(|| Replicas { is_slow: true, ..set.clone() })
    }

    /// Seals or drains the earlier placements of the shards that are `finished` at the replicas other than `away`. The
    /// comparison has left the `stuck` keys out.
    pub(crate) fn seal(
        &self,
        finished: Option<&BTreeSet<Range>>,
        stuck: &BTreeMap<Range, Vec<Key>>,
        away: &NodeSet,
    ) -> Option<Metadata> {
        let shards = self.cluster.topology.shards();
        let stuck_in = |shard: &Shard| match stuck.get(&shard.range) {
            Some(keys) if !self.hooks.mutant(Mutant::StuckKeySealed) => &keys[..],
            _ => &[],
        };
        let fits =
            shards.iter().map(|shard| stuck_in(shard).len() * shard.placements.len()).sum::<usize>() <= STUCK_MAX;
        let is_due = |shard: &Shard| {
            let is_sealed_early = self.hooks.mutant(Mutant::SealedBeforeApplied)
                && shard.placements.iter().all(|placement| placement.sealing == Sealing::Open);
            let is_finished = finished.is_some_and(|all| all.contains(&shard.range));
            can_seal(shard, away) && ((is_finished && (fits || stuck_in(shard).is_empty())) || is_sealed_early)
        };
        let due = shards.iter().filter(|shard| is_due(shard));
        let present = due.flat_map(|shard| &shard.placements).fold(NodeSet::new(), |all, of| all.union(&of.voters()));
        // Any replicas that have resolved a time include one of these, which reports its vote floor.
        let highest = |node: NodeId| Some(self.status(node)?.stores.highest);
        let through = present.without(away).iter().map(highest).collect::<Option<Vec<_>>>()?.into_iter().max()?;
        // A time from a wrong clock would close the fast path for as long.
        if through > self.now {
            return None;
        }
        let mut next = self.metadata().clone();
        for shard in next.map.shards.iter_mut().filter(|shard| is_due(shard)) {
            let stuck = stuck_in(shard);
            let Some((_, earlier)) = shard.placements.split_last_mut() else { continue };
            for placement in earlier {
                advance(placement, stuck);
            }
        }
        if next == *self.metadata() {
            return None;
        }
        // The proposal fails if the schema is outdated.
        next.map.fast_floor =
            FastFloor { through: through.max(next.map.fast_floor.through), schema: self.schema.version };
        next.map.reshaped = following(&next);
        Some(next)
    }
}
