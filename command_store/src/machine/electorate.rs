//! A store's part in a change of the electorate. `cluster::steps::electorate` has the argument.

use super::CommandStore;
use protocol::{Hooks, Key, Mutant, Sealing, Shard, TxnId};

impl<H: Hooks> CommandStore<H> {
    fn is_in_shard(&self, keys: &[Key], matches: impl Fn(&Shard) -> bool) -> bool {
        keys.iter().filter_map(|key| self.config.topology.shard_of(key.routing)).any(matches)
    }

    /// Whether a vote for `id` on the store's `own` keys may support the fast path.
    pub(super) fn permits_fast_path(&self, id: TxnId, own: &[Key]) -> bool {
        let topology = &self.config.topology;
        let floor = topology.map().fast_floor;
        let enforced = self.capture.version.min(self.view_fence.version()).unwrap_or(0);
        let is_electing = topology.is_electing() && self.is_in_shard(own, Shard::is_electing);
        (id.hlc() > floor.through && enforced >= floor.schema && !is_electing)
            || self.hooks.mutant(Mutant::ElectorateVotesAtOnce)
    }

    /// Whether `id` cannot have taken the fast path, unless every quorum has a replica that has applied it.
    pub(super) fn is_sealed(&self, id: TxnId, own: &[Key]) -> bool {
        self.is_in_shard(own, |shard| shard.placement(id.epoch()).sealing != Sealing::Open)
            && !self.hooks.mutant(Mutant::SealIgnored)
    }
}
