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
//! The absent replicas return to the electorate like any other change of it, once the cluster is stable.

use super::fencing::{DOWN, FAILED, Obstacles, Urgency, having};
use super::{Planner, bypass, cancel_move, following};
use crate::{Cluster, Metadata};
use protocol::{FastFloor, Hooks, Mutant, NodeId, NodeSet, Placement, Range, Replicas, Sealing, Shard, invariant};
use std::collections::BTreeSet;

/// No electorate shrinks in a shard with this many placements. They add up only while one node or another is always down.
const PLACEMENTS_MAX: usize = 16;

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
    shard.is_electing() && sets.all(|set| set.has_quorum_without(away))
}

/// `set` with exactly its voters among `down` absent.
fn without(set: &Replicas, down: &NodeSet) -> Replicas {
    let present = set.voters().without(down);
    // The replicas that have returned may be no electors by the user's choice, so they only replace others.
    let returning = if down.count_in(&set.electorate) > 0 { set.absent.clone() } else { NodeSet::new() };
    let electorate = bypass::electorate_among(set, &set.electorate.union(&returning), &present);
    Replicas { electorate, absent: set.voters().without(&present), ..set.clone() }
}

impl<H: Hooks> Planner<'_, H> {
    /// Chooses new electorates in the shards that have a newly absent replica, and would gain by it.
    pub(super) fn shrink(&self) -> Option<Metadata> {
        // If garbage collection goes on, only this node misses the replicas.
        if !self.adapts || !self.urgency.is_collection_stalled || !self.cluster.bypassed().is_empty() {
            return None;
        }
        // The nodes of a region fall silent moments apart, and one step takes them all.
        let overdue = having(&self.obstacles, &DOWN, self.urgency.absent_after());
        let down = having(&self.obstacles, &DOWN, self.urgency.down_after).union(&overdue);
        let may_shrink = |shard: &Shard| {
            shard.placements.iter().all(|placement| placement.current.has_quorum_without(&down))
                && shard.placements.len() < PLACEMENTS_MAX
                && !shard.is_closed
                && !self.cluster.topology.is_blocked(shard)
        };
        // The fast path alone is not worth the rows that a move has streamed. Nor is it worth the risk that a transaction
        // waits for an unavailable shard, which would keep the earlier placement open and the fast path closed.
        let in_use = self.cluster.topology.shards().iter().filter(|shard| !shard.is_closed);
        let wants_fast_path = !overdue.is_empty() && self.metadata().moving.is_none() && !self.lacks_quorum_in(in_use);
        let gains = |set: &Replicas| {
            let is_new = |nodes: &NodeSet| nodes.without(&set.absent).iter().any(|node| set.has_voter(node));
            if set.outvotes_recovery(&set.voters().without(&down)) {
                // At one site a further round is cheap.
                return overdue.count_in(&set.electorate.without(&set.fenced)) > 0
                    && wants_fast_path
                    && self.cluster.spans_data_centres(&set.nodes);
            }
            // The feed stands still. That is the fault of the last change, if a replica has returned since.
            is_new(if set.absent.without(&down).is_empty() { &overdue } else { &down })
        };
        let shrinks = |shard: &Shard| gains(&shard.latest().current) && may_shrink(shard);
        if down.is_empty() || !self.cluster.topology.shards().iter().any(shrinks) {
            return None;
        }
        let mut next = self.metadata().clone();
        cancel_move(&mut next);
        let since = following(&next);
        for shard in next.map.shards.iter_mut().filter(|shard| shrinks(shard)) {
            shard.placements.push(Placement::new(since, without(&shard.latest().current, &down)));
        }
        next.map.reshaped = since;
        Some(next)
    }

    /// Seals or drains the earlier placements of the shards that are `finished` at the replicas other than `away`.
    pub(crate) fn seal(&self, finished: Option<&BTreeSet<Range>>, away: &NodeSet) -> Option<Metadata> {
        let is_due = |shard: &Shard| {
            let is_sealed_early = self.hooks.mutant(Mutant::SealedBeforeApplied)
                && shard.placements.iter().all(|placement| placement.sealing == Sealing::Open);
            can_seal(shard, away) && (finished.is_some_and(|all| all.contains(&shard.range)) || is_sealed_early)
        };
        let due = self.cluster.topology.shards().iter().filter(|shard| is_due(shard));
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
            let Some((_, earlier)) = shard.placements.split_last_mut() else { continue };
            invariant!(!earlier.is_empty(), "an electorate changes only with a new placement");
            for placement in earlier {
                placement.sealing = if placement.sealing == Sealing::Open { Sealing::Sealed } else { Sealing::Drained };
            }
        }
        // The proposal fails if the schema is outdated.
        next.map.fast_floor =
            FastFloor { through: through.max(next.map.fast_floor.through), schema: self.schema.version };
        next.map.reshaped = following(&next);
        Some(next)
    }
}
