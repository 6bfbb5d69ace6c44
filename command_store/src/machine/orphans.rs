//! Checks transactions early when their coordinator may have crashed.
//!
//! A false alarm costs only a status request, because a progress check first asks whether a coordinator is active.

use super::CommandStore;
use protocol::{Hooks, Micros, NodeId, Suspicions, TxnId};
use std::sync::Arc;

impl<H: Hooks> CommandStore<H> {
    /// Brings forward the progress checks of the transactions that `peer` was coordinating or recovering.
    pub(super) fn on_peer_changed(&mut self, now: Micros, peer: NodeId) {
        let orphans: Vec<TxnId> =
            self.progress.lowest(usize::MAX).into_iter().filter(|id| self.is_coordinated_by(*id, peer)).collect();
        for id in orphans {
            self.expedite(id, now);
        }
    }

    pub(super) fn on_suspicions(&mut self, now: Micros, suspicions: Arc<Suspicions>) {
        for peer in suspicions.failed.without(&self.suspicions.failed).iter() {
            self.on_peer_changed(now, peer);
        }
        self.suspicions = suspicions;
    }

    fn is_coordinated_by(&self, id: TxnId, peer: NodeId) -> bool {
        let promised = self.command(id).map(|command| command.promised()).filter(|promised| !promised.is_zero());
        promised.map_or(id.node(), |ballot| ballot.as_timestamp().node()) == peer
    }

    /// Schedules the first progress check of `id` after only this replica's stagger delay.
    pub(super) fn expedite(&mut self, id: TxnId, now: Micros) {
        let scope = self.command(id).and_then(|command| command.scope());
        let index = scope.map_or(0, |scope| self.index_in_home_shard(scope));
        self.progress.expedite(id, now, index);
    }
}
