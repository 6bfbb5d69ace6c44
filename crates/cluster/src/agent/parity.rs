//! Decides when a new replica's rows may serve reads.
//!
//! The received rows can hold writes that the replica has yet to apply, and a transaction that executes before those
//! must not see them. That is over once the GC watermark has passed the latest write in any page.
//!
//! A replica that only returns from a fencing need not wait so long. After its last page it compares its checksums of
//! transactions with those of all other replicas. A quorum of them has witnessed each write in the pages. So if none
//! has an unfinished transaction and all match, this replica has applied those writes itself, and their dependencies.
//! It has no record of the transactions below the move's floor, so the watermark must still pass their execution times.

use super::Agent;
use super::comparison::Subject;
use super::stream::Stream;
use protocol::{Hlc, Hooks, Mutant, NodeClock, Now, Placement, Shard};

impl<H: Hooks> Agent<H> {
    /// Whether all rows have arrived, and every transaction that is left executes after the writes that it finds in them.
    pub(super) fn are_rows_readable(&self) -> bool {
        let Some(progress) = self.stream.result(&self.cluster, self.config.node) else { return false };
        let gc_before = self.local.stores.gc_before;
        // The next step after learning is no cut-over.
        if self.cluster.is_learning() || gc_before > Some(progress.latest) {
            return true;
        }
        let has_applied = self.parity.is_complete() || self.hooks.mutant(Mutant::RejoinsBeforeApplying);
        has_applied && self.stream.latest_below_floor().is_some_and(|latest| gc_before > Some(latest))
    }

    /// Asks the replicas for their checksums, if that can shorten the wait.
    pub(super) fn check_parity(&mut self, now: Now, clock: &NodeClock) {
        let node = self.config.node;
        if self.cluster.metadata.moving.is_none() || self.stream.latest_below_floor().is_none() {
            return;
        }
        let Some(progress) = self.stream.result(&self.cluster, node) else { return };
        // With the same nodes, every later quorum has a replica that remembers the earlier transactions.
        let only_returns = |shard: &Shard| {
            let Placement { current, pending, .. } = shard.latest();
            shard.placements.len() == 1 && pending.as_ref().is_some_and(|new| new.nodes == current.nodes)
        };
        if self.are_rows_readable() || !Stream::shards(&self.cluster, node).all(only_returns) {
            return;
        }
        // No id is above its transaction's execution time.
        let (_, period) = self.config.sync_point;
        let bound = Hlc((progress.latest.0 / period.0 + 1) * period.0);
        let subject = Subject::Received { node, bound };
        self.parity.ask((now, clock), (&self.cluster, subject), self.config.heartbeat, &mut self.out);
    }
}
