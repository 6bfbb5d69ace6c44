//! Stops waiting for the healthy shards of a transaction that also needs an unavailable one.
//!
//! Such a shard is marked as *stalled*, and then counts as blocked: the nodes' reports leave out its GC watermark. The mark
//! changes no quorum, and may be set or lifted at any time, because these rules hold while it is set:
//!
//! - The shard keeps its placements and its floor, and its replicas purge its group only up to its own watermark.
//! - It does not move. A new mark therefore cancels the move in progress.
//! - Its replicas may receive other shards, and then count as voters of those shards' old transactions. But a store
//!   neither votes nor writes below a shard's floor (see `floor.rs` of the command store).

use super::{Planner, cancel_move, following};
use crate::Metadata;
use protocol::{Hooks, Range, Shard};
use std::collections::BTreeSet;

/// What the replicas have reported about the transactions that should have been collected by now.
pub(crate) struct Overdue {
    /// The shards in which some replica has an unfinished one.
    pub(crate) unfinished: BTreeSet<Range>,
    /// The shards in which every replica has finished them all.
    pub(crate) finished: BTreeSet<Range>,
}

impl<H: Hooks> Planner<'_, H> {
    /// Marks the shards with overdue transactions, and lifts the marks of those without.
    pub(crate) fn update_stalled(&self, overdue: &Overdue) -> Option<Metadata> {
        // A participant with an obstacle may be the cause. It recovers or is fenced first.
        let may_mark = self.has_fenced_voter()
            && self.has_unavailable_shard()
            && self.cluster.bypassed().is_empty()
            && self.cluster.participants().iter().all(|node| !self.obstacles.contains_key(&node));
        self.with_stalled(|shard| {
            if shard.is_stalled {
                !overdue.finished.contains(&shard.range)
            } else {
                may_mark && overdue.unfinished.contains(&shard.range)
            }
        })
    }

    /// Lifts all marks once no shard waits for a fenced node.
    pub(super) fn lift_stalled(&self) -> Option<Metadata> {
        if self.has_fenced_voter() { None } else { self.with_stalled(|_| false) }
    }

    fn has_fenced_voter(&self) -> bool {
        let topology = &self.cluster.topology;
        topology.shards().iter().any(|shard| topology.has_fenced_voter(shard))
    }

    /// `None` if no mark changes.
    fn with_stalled(&self, is_stalled: impl Fn(&Shard) -> bool) -> Option<Metadata> {
        let shards = self.cluster.topology.shards();
        if shards.iter().all(|shard| shard.is_stalled == is_stalled(shard)) {
            return None;
        }
        let mut next = self.metadata().clone();
        if shards.iter().any(|shard| !shard.is_stalled && is_stalled(shard)) {
            cancel_move(&mut next);
        }
        for shard in &mut next.map.shards {
            shard.is_stalled = is_stalled(shard);
        }
        next.map.reshaped = following(&next);
        Some(next)
    }
}
