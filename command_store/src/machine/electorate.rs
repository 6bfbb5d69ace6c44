//! A store's part in a change of the electorate. `cluster::steps::electorate` has the argument.

use super::CommandStore;
use protocol::{Hooks, Key, Mutant, Sealing, TxnId};

impl<H: Hooks> CommandStore<H> {
    /// Whether a vote for `id` on the store's `own` keys may support the fast path.
    pub(super) fn permits_fast_path(&self, id: TxnId, own: &[Key]) -> bool {
        let topology = &self.config.topology;
        let floor = topology.map().fast_floor;
        let enforced = self.capture.version.min(self.view_fence.version()).unwrap_or(0);
        (id.hlc() > floor.through && enforced >= floor.schema && !topology.bars_fast_path(own))
            || self.hooks.mutant(Mutant::ElectorateVotesAtOnce)
            || (self.hooks.mutant(Mutant::SlowReplicaVotesFast) && !topology.is_electing())
    }

    /// Whether `id` cannot have taken the fast path, unless every quorum has a replica that has applied it.
    pub(super) fn is_sealed(&self, id: TxnId, own: &[Key]) -> bool {
        let is_sealed_at = |key: &Key| {
            let shard = self.config.topology.shard_of(key.routing);
            shard.is_some_and(|shard| shard.placement(id.epoch()).sealing_at(key) != Sealing::Open)
        };
        own.iter().any(is_sealed_at) && !self.hooks.mutant(Mutant::SealIgnored)
    }
}
