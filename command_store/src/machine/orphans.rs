//! Checks transactions early when their coordinator may have crashed, or cannot reach this node.
//!
//! A progress check first asks the other replicas. It fetches a decision that only this one has missed.

use super::CommandStore;
use protocol::{Hooks, Micros, NodeId, Scope, Status, Suspicions, TxnId};

/// A larger transaction gets no early check. It may itself be what keeps its coordinator from sending probes, and its
/// recovery would stall the next node in the same way.
const EARLY_BYTES_MAX: usize = 1 << 20;
const EARLY_KEYS_MAX: usize = 1024;

impl<H: Hooks> CommandStore<H> {
    /// Brings forward the progress checks of the transactions that `peer` was coordinating or recovering.
    pub(super) fn on_peer_changed(&mut self, now: Micros, peer: NodeId) {
        let orphans: Vec<TxnId> =
            self.progress.lowest(usize::MAX).into_iter().filter(|id| self.last_coordinator(*id) == peer).collect();
        for id in orphans {
            self.expedite(id, now);
        }
    }

    /// Schedules early checks for the transactions of suspects, staggered so that usually one replica acts.
    pub(super) fn on_suspicions(&mut self, now: Micros, suspicions: &Suspicions) {
        self.reorder.follow(suspicions);
        let suspects = suspicions.unreachable.union(&suspicions.failed);
        let has_suspects = !suspects.is_empty();
        self.progress.set_suspects(suspects, now);
        if !has_suspects {
            return;
        }
        let orphans = self.progress.scopes().filter(|(id, _)| self.has_suspect_coordinator(*id));
        let orphans: Vec<_> = orphans.map(|(id, scope)| (id, self.index_in_home_shard(scope))).collect();
        for (id, index) in orphans {
            self.progress.check_early(id, now, index as u64);
        }
    }

    pub(super) fn needs_early_check(&self, id: TxnId, scope: &Scope, now: Micros) -> bool {
        let command = self.known(id);
        // With its outcome, a transaction blocks others only while its own dependencies do.
        let may_block = command.status() < Status::PreApplied;
        let is_small = super::memory::bytes_of(command) <= EARLY_BYTES_MAX && scope.keys().len() <= EARLY_KEYS_MAX;
        let is_suspect = self.has_suspect_coordinator(id) || self.progress.was_suspect(id.node(), now);
        let is_gone = self.is_truncated(id, scope) || self.has_no_key(id, scope);
        may_block && is_small && is_suspect && !is_gone && !self.defers_to_catch_up(id, now)
    }

    fn has_suspect_coordinator(&self, id: TxnId) -> bool {
        self.progress.is_suspect(id.node()) || self.progress.is_suspect(self.last_coordinator(id))
    }

    fn last_coordinator(&self, id: TxnId) -> NodeId {
        let promised = self.command(id).map(|command| command.promised()).filter(|promised| !promised.is_zero());
        promised.map_or(id.node(), |ballot| ballot.as_timestamp().node())
    }

    /// Schedules the first progress check of `id` after only this replica's stagger delay.
    pub(super) fn expedite(&mut self, id: TxnId, now: Micros) {
        let scope = self.command(id).and_then(|command| command.scope());
        let index = scope.map_or(0, |scope| self.index_in_home_shard(scope));
        self.progress.expedite(id, now, index);
    }
}
