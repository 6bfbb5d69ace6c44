//! Which keys a store serves, and how it follows changes of the topology and the schema. See
//! `docs/reference/moves.md`.
//!
//! Ownership depends on the epoch of a transaction's id. A new replica ignores older transactions, also as
//! dependencies: their writes reach it in the streamed rows, and it serves no read until then. `floor.rs` has the rules
//! for the time after their placement is retired.

use super::replay::{is_done, is_reloadable};
use super::{CommandStore, StoreConfig};
use protocol::message::{Request, Verb};
use protocol::{
    CommandDiff, DroppedTables, Enforced, GroupSet, Hlc, Hooks, Key, Mutant, Range, Scope, Shard, Status, StoreReport,
    Topology, TxnId,
};
use row_store::GroupHorizons;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What must finish before the last change of the topology or the schema is complete.
#[derive(Default)]
pub(super) struct Drain {
    /// The highest id that the store has supported.
    pub(super) highest: Hlc,
    /// The highest execution time that it has voted for, accepted or seen decided.
    pub(super) highest_time: Hlc,
    /// The highest id of an older placement that it has supported.
    highest_before: Hlc,
    /// The higher ids that it had in memory when the placement changed. Each counts until it is invalidated.
    unsupported: BTreeSet<TxnId>,
    pub(super) dropped: DroppedTables,
    /// The keys of dropped tables that had unfinished transactions.
    dropped_keys: Vec<Key>,
}

impl Drain {
    /// Counts `id` if `diff` supports it: a vote, proposal or decision for an execution at or after the id.
    ///
    /// A supported id counts even if it is invalidated later, because its proposal may still be in flight and only the
    /// GC watermark stops that. Any transaction that can be proposed has the support of a replica. An id that was only
    /// ever invalidated may come from a wrong clock, and the watermark would take as long to pass it.
    pub(super) fn record(&mut self, id: TxnId, diff: &CommandDiff, hooks: &impl Hooks) {
        self.highest_time = self.highest_time.max(diff.execute_at.unwrap_or_default().hlc());
        let is_supported = diff.execute_at.is_some_and(|at| at.hlc() >= id.hlc());
        if is_supported || hooks.mutant(Mutant::InvalidatedIdsAwaited) {
            self.highest = self.highest.max(id.hlc());
            if self.unsupported.remove(&id) {
                self.highest_before = self.highest_before.max(id.hlc());
            }
        }
    }
}

impl StoreConfig {
    /// The keys of `scope`, without most of those of the node's other stores.
    pub(super) fn keys_near<'k>(&self, scope: &'k Scope) -> &'k [Key] {
        self.slices.narrow(self.store, scope.keys())
    }

    pub(super) fn owns(&self, id: TxnId, key: &Key) -> bool {
        self.slices.store_of(key.routing) == self.store && self.topology.handles(self.node, id, key)
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Whether this store replicates `key` for the transaction `id`.
    pub(crate) fn owns(&self, id: TxnId, key: &Key) -> bool {
        self.config.owns(id, key)
    }

    pub(crate) fn own_keys(&self, id: TxnId, keys: &[Key]) -> SmallVec<Key, 2> {
        keys.iter().filter(|key| self.owns(id, key)).cloned().collect()
    }

    /// Whether this store has all rows of one of its keys.
    pub(super) fn can_read(&self, key: &Key) -> bool {
        self.config.topology.reads(self.config.node, key)
    }

    /// Whether a dependency on `id` at `key` is satisfied without a record.
    pub(super) fn skips(&self, id: TxnId, key: &Key) -> bool {
        self.watermarks.is_below_gc(id, key) || !self.owns(id, key)
    }

    /// Returns the reason if the topology or the schema forbids `request`.
    pub(super) fn refusal(&self, request: &Request) -> Option<&'static str> {
        let topology = &self.config.topology;
        let epoch = request.txn_id.epoch();
        let keys = request.scope.keys();
        let is_outdated = match &request.verb {
            Verb::PreAccept(_) | Verb::GetEphemeralReadDeps(_)
                if keys.iter().any(|key| self.drain.dropped.contains(key.table)) =>
            {
                return Some("a table of the transaction has been dropped");
            }
            Verb::PreAccept(pre_accept) if self.evades_capture(request.txn_id, keys, pre_accept) => {
                return Some("the coordinator does not know yet that a table of the transaction has a feed");
            }
            Verb::PreAccept(pre_accept) if self.evades_views(request.txn_id, keys, pre_accept) => {
                return Some("the coordinator does not know yet that a table of the transaction has a view");
            }
            Verb::ReadResolved(read) => {
                let ranges = &read.fetch.ranges;
                epoch < topology.reshaped() || ranges.is_empty() || !ranges.iter().all(|range| self.decides(*range))
            }
            Verb::CheckStatus(_) if self.would_hide_loss(request.txn_id, keys) => {
                return Some("the cluster has not recorded yet that this replica lost the transaction");
            }
            Verb::GetRangeDeps(get) if self.drain.dropped.contains(get.list.table) => {
                return Some("the table has been dropped");
            }
            Verb::ListWithDeps(list) if self.drain.dropped.contains(list.0.table) => {
                return Some("the table has been dropped");
            }
            Verb::GetEphemeralReadDeps(_) | Verb::ReadEphemeral(_) => topology.is_outdated(epoch, keys),
            Verb::Settle(settle) if settle.ranges.is_empty() => false,
            Verb::ListKeys(_) | Verb::ListWithDeps(_) | Verb::GetRangeDeps(_) | Verb::Close(_) | Verb::Settle(_) => {
                epoch < topology.reshaped()
            }
            Verb::ReadRange(read) => {
                epoch < topology.reshaped() || !read.ranges.iter().all(|range| self.serves(*range))
            }
            Verb::FetchEntries(fetch) => !fetch.ranges.iter().all(|range| self.serves(*range)),
            Verb::CompareEntries(compare) => !compare.page.fetch.ranges.iter().all(|range| self.serves(*range)),
            Verb::InspectEntries(inspect) => {
                // Each replica erases the rows of such a table at its own time.
                if inspect.fetch.from.as_ref().is_some_and(|from| self.drain.dropped.contains(from.key.table)) {
                    return Some("the table has been dropped");
                }
                epoch < topology.reshaped() || !inspect.fetch.ranges.iter().all(|range| self.serves(*range))
            }
            verb if verb.is_about_shards() || matches!(verb, Verb::RecoverAwait(_)) => false,
            // A request that waited for a load may have outlasted the store's part in its transaction.
            _ => !keys.is_empty() && epoch < topology.epoch() && self.has_no_key(request.txn_id, &request.scope),
        };
        is_outdated.then_some("the topology has changed")
    }

    /// Whether a status of `id` would tell its other shards that it never commits, only because this node lost its disk.
    /// After the mark is set, the epoch gate makes the asking node learn of it before it takes the reply.
    fn would_hide_loss(&self, id: TxnId, keys: &[Key]) -> bool {
        let is_lost = |key: &Key| id.hlc() < self.watermarks.lost_before_at(key);
        id.hlc() < self.watermarks.max_lost_before()
            && keys.iter().any(is_lost)
            && !keys.iter().all(is_lost)
            && self.unmarked_loss().is_some()
    }

    fn unmarked_loss(&self) -> Option<Hlc> {
        let bound = self.watermarks.max_lost_before();
        let is_unmarked =
            bound > Hlc(0) && self.config.topology.unmarked_losses(self.config.node, bound).next().is_some();
        is_unmarked.then_some(bound)
    }

    /// Whether the operator has given up a shard of `id`. A recovery then computes the outcome without that shard's rows,
    /// so the store takes none of a lower ballot (see `lost.rs` of the coordinator).
    pub(super) fn has_abandoned_key(&self, id: TxnId) -> bool {
        self.known(id).scope().is_some_and(|scope| self.config.topology.has_abandoned(id, scope.keys()))
    }

    pub(super) fn has_no_key(&self, id: TxnId, scope: &Scope) -> bool {
        !scope.keys().iter().any(|key| self.owns(id, key))
    }

    fn serves(&self, range: Range) -> bool {
        let mut shards = self.config.topology.shards_in(range).peekable();
        shards.peek().is_some() && shards.all(|(_, shard)| shard.has_reader(self.config.node))
    }

    fn decides(&self, range: Range) -> bool {
        let mut shards = self.config.topology.shards_in(range).peekable();
        let has_vote = |shard: &Shard| shard.latest().deciding_sets().any(|set| set.has_voter(self.config.node));
        shards.peek().is_some() && shards.all(|(_, shard)| has_vote(shard))
    }

    fn own_shards(&self) -> impl Iterator<Item = &Shard> {
        self.config.topology.shards().iter().filter(|shard| shard.has_voter(self.config.node))
    }

    /// The lowest GC watermark of this node's shards.
    pub fn min_gc_before(&self) -> Hlc {
        self.own_shards().map(|shard| self.watermarks.gc_before(&shard.range)).min().unwrap_or_default()
    }

    /// The lowest GC watermark of this node's shards outside the `skipped` groups. `None` if it has none.
    pub(crate) fn gc_before_outside(&self, skipped: GroupSet) -> Option<Hlc> {
        let shards = self.own_shards().filter(|shard| !skipped.contains(shard.range.group));
        shards.map(|shard| self.watermarks.gc_before(&shard.range)).min()
    }

    /// The lowest GC watermark of the shards that are not blocked.
    fn live_gc_before(&self) -> Option<Hlc> {
        let live = self.own_shards().filter(|shard| !self.config.topology.is_blocked(shard));
        live.map(|shard| self.watermarks.gc_before(&shard.range)).min()
    }

    /// The time below which the rows may be purged. It does not advance while a shard moves: a new replica merges the
    /// streamed rows with the writes that it has applied meanwhile, and needs the tombstones of both.
    pub fn horizon(&self) -> Hlc {
        if self.own_shards().any(Shard::is_moving) { Hlc(0) } else { self.min_gc_before() }
    }

    /// While a blocked shard holds back [`Self::horizon`], the horizons of the groups without one. They may pass the
    /// GC watermark of the metadata, so the caller limits them by `cluster::Agent::purge_limit_ahead`.
    pub fn horizons_ahead(&self) -> GroupHorizons {
        let blocked = self.config.topology.blocked_groups();
        if blocked.is_empty() || self.own_shards().any(Shard::is_moving) {
            return GroupHorizons::default();
        }
        let horizon = self.live_gc_before().unwrap_or_default();
        let groups = self.own_shards().map(|shard| shard.range.group).filter(|group| !blocked.contains(*group));
        GroupHorizons(groups.map(|group| (group, horizon)).collect())
    }

    /// How far the store has finished the transactions of earlier topologies and schemas.
    pub fn report(&self) -> StoreReport {
        let Drain { highest, highest_before, unsupported, dropped, dropped_keys, .. } = &self.drain;
        let undecided = unsupported.iter().rev().find(|id| self.may_commit(**id));
        let unfinished = dropped_keys.iter().filter(|key| self.has_unfinished(key));
        let drops = Enforced { version: dropped.version, except: unfinished.map(|key| key.routing.group).collect() };
        let views = self.views_enforced();
        let generations = views.unwrap_or_default();
        StoreReport {
            epoch: self.config.topology.epoch(),
            highest: undecided.map_or(Hlc(0), |id| id.hlc()).max(*highest_before),
            gc_before: self.live_gc_before(),
            schema_drained: drops.everywhere().unwrap_or(0),
            supported: Some(*highest),
            views_enforced: views.and_then(Enforced::everywhere),
            by_group: (!drops.except.union(generations.except).is_empty()).then_some((drops, generations)),
            unmarked_loss: self.unmarked_loss(),
        }
    }

    fn may_commit(&self, id: TxnId) -> bool {
        self.command(id).is_some_and(|command| command.status() != Status::Invalidated)
    }

    fn has_unfinished(&self, key: &Key) -> bool {
        self.keys.get(key).is_some_and(|cfk| cfk.has_unfinished())
    }

    pub(super) fn on_dropped(&mut self, dropped: DroppedTables) {
        let keys = self.keys.keys().filter(|key| dropped.contains(key.table) && self.has_unfinished(key));
        self.drain.dropped_keys = keys.cloned().collect();
        self.drain.dropped = dropped;
    }

    /// From now on, the store supports no id of an older placement.
    pub(super) fn begin_drain(&mut self) {
        // New replicas know nothing of the vote floor, so the GC watermark must pass it before they decide alone.
        let closed = self.watermarks.max_gc_before().max(self.watermarks.vote_floor());
        self.drain.highest_before = self.drain.highest.max(closed);
        let higher = self.commands.keys().copied().filter(|id| id.hlc() > self.drain.highest_before);
        self.drain.unsupported = higher.filter(|id| self.may_commit(*id)).collect();
    }

    pub(super) fn on_topology(&mut self, topology: Arc<Topology>) {
        let old = std::mem::replace(&mut self.config.topology, Arc::clone(&topology));
        let node = self.config.node;
        self.watermarks.adopt(&topology);
        self.pins.adopt(&topology, node);
        // A shard keeps its counts only if its range and its GC watermark are still those that they were counted for.
        let new_index = |index: usize| {
            let was = &old.shards()[index];
            let (index, shard) = topology.shards_in(was.range).next()?;
            (shard.range == was.range && shard.has_voter(node) && self.watermarks.is_even(was.range)).then_some(index)
        };
        let recounted = self.ledger.renumber(new_index);
        if topology.reshaped() != old.reshaped() {
            self.begin_drain();
            self.ephemeral_reads.clear();
            self.drop_lost_keys();
        }
        if old.blocked_groups().is_empty() && !topology.blocked_groups().is_empty() {
            self.list_all_as_lingering();
        }
        self.recount(recounted);
        for index in 0..topology.shards().len() {
            self.queue_gc(index);
        }
    }

    /// Removes the keys that the store no longer owns, and the commands that have no other.
    fn drop_lost_keys(&mut self) {
        let topology = Arc::clone(&self.config.topology);
        let node = self.config.node;
        let is_held = |key: &Key| topology.shard_of(key.routing).is_some_and(|shard| shard.has_voter(node));
        self.keys.retain(is_held);
        self.lingering.retain(|_, keys| {
            keys.retain(|key| is_held(key));
            !keys.is_empty()
        });
        self.transitive_keys.retain(|_, keys| {
            keys.retain(|key| is_held(key));
            !keys.is_empty()
        });
        for waiters in self.waiters.values_mut() {
            waiters.retain(|waiter| waiter.keys.iter().all(is_held));
        }
        for id in self.txn_ids() {
            let own = self.keys_of(id);
            let is_on_record = own.iter().any(|key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some()));
            let Some(tracked) = self.commands.get_mut(&id) else { continue };
            if own.is_empty() || (!is_on_record && is_done(&tracked.command) && is_reloadable(&tracked.command)) {
                self.commands.remove(&id);
            } else if !tracked.waiting_on.iter().all(is_held) {
                tracked.waiting_on.retain(|key| is_held(key));
                if tracked.waiting_on.is_empty() {
                    self.runnable.push_back(id);
                }
            }
        }
        let lost = self.progress.scopes().filter(|(id, scope)| self.has_no_key(*id, scope));
        for id in lost.map(|(id, _)| id).collect::<Vec<_>>() {
            self.unwatch_truncated(id, protocol::Micros(0));
        }
    }

    /// A transaction that spans a blocked shard can stop any GC watermark, so compaction must know the transactions one by
    /// one. `enter` adds the later ones.
    fn list_all_as_lingering(&mut self) {
        for (key, cfk) in self.keys.iter() {
            for entry in cfk.entries() {
                self.lingering.entry(entry.id).or_default().insert(key.clone());
            }
        }
    }
}
