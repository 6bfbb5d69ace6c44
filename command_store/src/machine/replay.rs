//! Journal replay. The state is rebuilt by applying the deltas in order, without making any decision again.
//!
//! One journal record marks a whole batch of transactions as durable. It replaces a record for each transaction. The
//! journal indexes it under the first id only, so a reloaded command takes its durability from the entries of its keys.
//!
//! Replay does not repeat the writes of a durable command that compaction has copied. Since then, the node may have
//! erased those rows in a move and received them again. If a deletion was purged in between, the old write would bring
//! a row back.
//!
//! A journal holds far more transactions than the running store did, because segments outlive garbage collection. Replay
//! therefore reads the watermarks first, and indexes no key for a transaction that is below them.

use super::{CommandStore, StoreConfig, Tracked};
use crate::cfk::{Entry, EntryStatus};
use protocol::{
    Bytes, Command, CommandDiff, Durability, Hooks, Key, Micros, Mutant, Scope, Semantics, Status, Timestamp, TxnId,
    UnknownFormat,
};
use std::sync::Arc;

type Reapply<'a> = &'a mut dyn FnMut(Timestamp, &[(Key, Bytes)]) -> Result<(), UnknownFormat>;

/// A store that is being restored from its journal.
pub struct Replay<H> {
    store: CommandStore<H>,
    /// Whether the journal had any delta.
    has_run: bool,
}

impl<H: Hooks> Replay<H> {
    /// Starts a replay with an empty store.
    pub fn new(config: StoreConfig, semantics: Arc<dyn Semantics>, hooks: H) -> Self {
        Self { store: CommandStore::new(config, semantics, hooks), has_run: false }
    }

    /// Takes the watermark of a delta, if it has one. Pass it all deltas of sync points before any call of [`Self::fold`].
    pub fn foresee(&mut self, id: TxnId, diff: &CommandDiff) {
        if id.kind().is_sync_point() {
            self.store.watermarks.fold(diff);
        }
    }

    /// The number of keys that are indexed so far.
    pub fn key_count(&self) -> usize {
        self.store.keys.len()
    }

    /// Replays one delta. Deltas must arrive in append order. Passes the execution time and the writes of an applied
    /// transaction to `apply`, also if the rows hold them already, unless the delta is a copy made by compaction.
    pub fn fold(&mut self, id: TxnId, diff: &CommandDiff, apply: Reapply<'_>) -> Result<(), UnknownFormat> {
        if let (Some(durability), Some(others)) = (diff.durability, &diff.also_durable) {
            let diff = CommandDiff::durable(durability);
            self.fold(id, &diff, apply)?;
            for other in others {
                self.fold(*other, &diff, apply)?;
            }
            return Ok(());
        }
        self.has_run = true;
        let store = &mut self.store;
        if id.kind().is_sync_point() {
            store.watermarks.fold(diff);
            if !store.hooks.mutant(Mutant::RestartKeepsRivals) {
                store.stamps.recent.clients.fold(diff);
            }
            return Ok(());
        }
        if diff.is_dangling() {
            store.commands.remove(&id);
            return Ok(());
        }
        if let Some(txn) = &diff.txn {
            store.semantics.check_format(&txn.body)?;
        }
        if store.is_left_over(id, diff.scope.as_ref()) {
            return Ok(());
        }
        store.drain.record(id, diff, &store.hooks);
        let tracked = store.commands.entry(id).or_default();
        tracked.command.fold(diff);
        tracked.is_scheduled = tracked.command.status().is_terminal();
        if diff.status == Some(Status::Applied) {
            // Only a copy has both this status and a durability. Its writes are in the checkpoint or in an earlier
            // record, and the node may since have erased their rows and received them again without a tombstone.
            let is_copy = diff.durability.is_some();
            store.reapply(id, is_copy, apply)?;
        } else if let Some(parts) = diff.parts.as_ref().filter(|parts| !parts.applied.is_empty()) {
            // Only a copy has both parts and a status.
            let is_copy = diff.status.is_some() || store.hooks.mutant(Mutant::SplitNotReplayed);
            store.reapply_early(id, if is_copy { &[] } else { &parts.applied }, apply)?;
        }
        store.raise(id, diff);
        let command = &store.commands[&id].command;
        let is_finished = command.status() == Status::Invalidated
            || (command.status().is_terminal() && command.durability() >= Durability::Majority);
        if is_finished && store.config.evict && is_reloadable(command) {
            if !store.is_collectable(id) {
                store.project(id);
            }
            store.commands.remove(&id);
        }
        Ok(())
    }

    /// Whether the store has every command that it needs, also if its deltas come from a store with a wider slice.
    /// A command with a partial scope may hold a promise for keys outside that scope, which a narrower store would drop.
    pub fn may_split(&self) -> bool {
        let bound = self.store.min_gc_before();
        self.store
            .commands
            .iter()
            .all(|(id, tracked)| matches!(tracked.command.scope(), Some(Scope::Full(_))) || id.hlc() < bound)
    }

    /// Returns the restored store, with its timers restarted from `now`.
    pub fn finish(mut self, now: Micros) -> CommandStore<H> {
        self.store.watermarks.adopt(&self.store.config.topology);
        self.store.begin_drain();
        self.store.drop_below_gc();
        if self.has_run {
            self.store.note_restart(now);
        }
        let ids = self.store.txn_ids();
        for id in &ids {
            self.store.project(*id);
        }
        self.store.collect_all_keys();
        for id in ids {
            self.store.resume(id, now);
        }
        self.store
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Whether a delta can be skipped, because its command was already finished and evicted, began in a deleted
    /// segment, or has its keys in another part of a store that was split.
    fn is_left_over(&self, id: TxnId, scope: Option<&Scope>) -> bool {
        let is_in_slice = |key: &Key| self.config.slices.store_of(key.routing) == self.config.store;
        let is_foreign = |scope: &Scope| matches!(scope, Scope::Full(_)) && !scope.keys().iter().any(is_in_slice);
        !self.commands.contains_key(&id) && scope.is_none_or(is_foreign)
    }

    fn reapply(&mut self, id: TxnId, is_copy: bool, apply: Reapply<'_>) -> Result<(), UnknownFormat> {
        let command = &self.commands[&id].command;
        let (Some(at), Some(outcome)) = (command.execute_at(), command.outcome()) else { return Ok(()) };
        self.latest_write = self.latest_write.max(at.hlc());
        if is_copy { Ok(()) } else { apply(at, &self.remaining_writes((id, command), outcome, command.deps())) }
    }

    fn reapply_early(&mut self, id: TxnId, keys: &[Key], apply: Reapply<'_>) -> Result<(), UnknownFormat> {
        let Some(at) = self.known(id).execute_at() else { return Ok(()) };
        self.latest_write = self.latest_write.max(at.hlc());
        apply(at, &self.writes_at(id, keys))
    }

    /// Restores `max_conflict`. Later votes must exceed every time that was ever voted, proposed or decided.
    /// Below the GC watermark they do so anyway, because the store rejects lower ids.
    fn raise(&mut self, id: TxnId, diff: &CommandDiff) {
        let Some(at) = diff.execute_at else { return };
        for key in self.keys_of(id) {
            if at.hlc() >= self.watermarks.gc_before_at(&key) {
                self.keys.get_or_default(key).raise_max_conflict(at);
            }
        }
    }

    fn project(&mut self, id: TxnId) {
        for key in self.keys_of(id) {
            let entry = Entry::project(id, &self.commands[&id].command, &key);
            if entry.status > EntryStatus::Transitive {
                for unknown in self.enter(&key, entry, None).0 {
                    self.register_dep(unknown, &key, Micros(0));
                }
            }
        }
    }

    /// Restarts the progress timer and the execution of an unfinished command.
    fn resume(&mut self, id: TxnId, now: Micros) {
        let Some(Tracked { command, .. }) = self.commands.get(&id) else { return };
        let Some(scope) = command.scope().cloned() else { return };
        let status = command.status();
        if !needs_no_progress_check(command) {
            let index = self.index_in_home_shard(&scope);
            self.progress.watch(id, &scope, now, || index);
        }
        if matches!(status, Status::Stable | Status::PreApplied) {
            self.schedule(now, id);
            self.watch_outcome(id, now);
        }
    }
}

/// Whether every request for the command finds an entry that triggers a reload. An invalidation with a partial scope
/// also applies to keys that have no entry, so it must stay in memory.
pub(super) fn is_reloadable(command: &Command) -> bool {
    command.status() != Status::Invalidated || matches!(command.scope(), Some(Scope::Full(_)))
}

/// Whether the command needs no progress check. A durable but unapplied outcome waits only for its deps, which are
/// watched.
pub(super) fn needs_no_progress_check(command: &Command) -> bool {
    is_done(command) || (command.status() == Status::PreApplied && command.durability() >= Durability::Majority)
}

/// Whether the command is invalidated, or applied and durable.
pub(super) fn is_done(command: &Command) -> bool {
    match command.status() {
        Status::Invalidated => true,
        status => status.is_terminal() && command.durability() >= Durability::Majority,
    }
}
