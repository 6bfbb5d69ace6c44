//! Transactions that are unfinished in one shard of a store, but below the GC floor of another.
//!
//! A retirement waits for no blocked shard. Afterwards the new replicas of a shard count as voters of its old transactions,
//! and one of them may have yet to finish such a transaction in a blocked shard. Its command then says nothing about the
//! received shard, where the transaction was either applied and durable, or can never commit. So the store acts as if a
//! separate store had those keys and had truncated the transaction:
//!
//! - It casts no vote, because the coordinator would count that for both shards.
//! - It reports the truncation beside its command. A progress check then finds the outcome, or invalidates.
//! - It needs no deps at those keys, because no replica may have them any more.
//! - It lets no later transaction wait for it there.
//! - It neither reads nor writes them. The received rows have the write, unless it was deleted and purged.
//!
//! The store still owns the keys, because replay must repeat the writes that it applied before the floor rose.

use super::CommandStore;
use super::replay::is_done;
use crate::cfk::Entry;
use protocol::message::{Request, Verb};
use protocol::{Deps, Hooks, Key, Mutant, Scope, TxnId};

impl<H: Hooks> CommandStore<H> {
    /// No floor is above the GC watermarks, which spares recent transactions all lookups.
    fn may_be_below_floor(&self, id: TxnId) -> bool {
        id.hlc() < self.watermarks.max_gc_before() && !self.hooks.mutant(Mutant::FloorIgnored)
    }

    pub(super) fn is_below_floor(&self, id: TxnId, key: &Key) -> bool {
        self.may_be_below_floor(id)
            && self.config.topology.shard_of(key.routing).is_some_and(|shard| id.hlc() < shard.gc_floor)
    }

    /// Whether `entry` would newly block a key whose floor has passed it.
    pub(super) fn needs_no_entry(&self, key: &Key, entry: &Entry) -> bool {
        self.is_below_floor(entry.id, key)
            && !entry.status.is_done()
            && self.keys.get(key).is_none_or(|cfk| cfk.get(entry.id).is_none())
    }

    /// The store's keys in `scope` whose floor has passed `id`. Empty if the store has finished `id`.
    pub(super) fn unfinished_below_floor(&self, id: TxnId, scope: &Scope) -> Vec<Key> {
        if !self.may_be_below_floor(id) || is_done(self.known(id)) {
            return Vec::new();
        }
        scope.keys().iter().filter(|key| self.owns(id, key) && self.is_below_floor(id, key)).cloned().collect()
    }

    /// Whether `request` asks for a vote or a read at such a key.
    pub(super) fn asks_below_floor(&self, request: &Request) -> bool {
        let is_vote_or_read = matches!(
            request.verb,
            Verb::PreAccept(_)
                | Verb::Accept(_)
                | Verb::NotAccept(_)
                | Verb::Commit(_)
                | Verb::Stable(_)
                | Verb::Split(_)
                | Verb::BeginRecovery(_)
                | Verb::BeginInvalidation(_)
        );
        is_vote_or_read && !self.unfinished_below_floor(request.txn_id, &request.scope).is_empty()
    }

    /// `deps` without the keys whose floor has passed `id`, if there are any. A store writes only the keys at which it has
    /// deps. The caller journals the result, so that replay skips the same writes.
    pub(super) fn trim_to_floor(&self, id: TxnId, deps: &Deps) -> Option<Deps> {
        let has_any = self.may_be_below_floor(id) && deps.sets().iter().any(|(key, _)| self.is_below_floor(id, key));
        has_any.then(|| deps.slice(|key| !self.is_below_floor(id, key)))
    }
}
