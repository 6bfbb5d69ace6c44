//! Finds the shards whose GC watermark an unfinished transaction holds back, for `steps/stalling.rs`.

use super::Agent;
use super::comparison::{Comparison, Subject};
use crate::Status;
use crate::steps::stalling::Overdue;
use protocol::{Hlc, Hooks, Micros, NodeClock, NodeId, Now};
use std::collections::BTreeMap;

/// A transaction is overdue at this multiple of the age at which a sync point collects it.
const OVERDUE_FACTOR: u64 = 2;

#[derive(Default)]
pub(super) struct OverdueSearch {
    pub(super) comparison: Comparison,
    /// The comparison covers the ids below this.
    bound: Hlc,
    /// When the next comparison may begin.
    next_at: Micros,
}

impl<H: Hooks> Agent<H> {
    /// Continues the search, and returns each result once. It asks the replicas only beside a blocked shard.
    pub(super) fn find_overdue(
        &mut self,
        now: Now,
        clock: &NodeClock,
        statuses: &BTreeMap<NodeId, Status>,
    ) -> Option<Overdue> {
        let topology = &self.cluster.topology;
        let search = &mut self.overdue;
        if topology.blocked_groups().is_empty() || now.mono < search.next_at {
            return None;
        }
        let (lag, period) = self.config.sync_point;
        if search.comparison.rounds() == 0 {
            search.bound = Hlc(now.wall.0.saturating_sub(OVERDUE_FACTOR * lag.0) / period.0 * period.0);
        }
        let bound = search.bound;
        let only_stalled = statuses.values().filter_map(|status| status.stores.gc_before).all(|at| at >= bound);
        let subject = Subject::Overdue { bound, only_stalled };
        search.comparison.ask((now, clock), (&self.cluster, subject), self.config.heartbeat, &mut self.out);
        let finished = search.comparison.matching()?.clone();
        let unfinished = search.comparison.unfinished();
        *search = OverdueSearch { next_at: now.mono + lag, ..OverdueSearch::default() };
        Some(Overdue { unfinished, finished })
    }
}
