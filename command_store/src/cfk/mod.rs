//! CommandsForKey: a store's index of the transactions at one key. It has four jobs:
//!
//! 1. Compute deps (`deps.rs`). An omitted conflict could execute in a different order on another replica.
//! 2. Track the highest execution time (`max_conflict`), so that a transaction with a lower id gets no fast-path vote.
//! 3. Decide when a stable transaction can execute (`ready.rs`). Too early breaks the order, and too late blocks the
//!    key.
//! 4. Supply recovery evidence (`witness.rs`). Wrong evidence could invalidate a committed transaction.
//!
//! Each entry is the projection of a [`Command`] onto the key. An id known only as a dependency has a `Transitive`
//! entry.
//!
//! `CommandsForKey` keeps full dependency lists. It shares them with the command. Compressing them would save little
//! memory, and would cost a scan for each transaction that arrives late.
//!
//! A command looks its keys up at each step, and holds no handles to them. Each batch prefetches its keys, so the
//! lookups are cheap. Handles would save little.

mod deps;
mod entries;
#[cfg(test)]
mod model;
mod ready;
mod witness;

pub(crate) use witness::Witness;

use crate::ledger::GcState;
use protocol::{Command, DepSet, DepsKnown, Durability, Hlc, Key, Status, Timestamp, TxnId, invariant, paranoid};

/// The status of a transaction at one key, ordered by progress.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EntryStatus {
    /// Known only by id, usually from another transaction's deps.
    Transitive,
    /// This replica has voted.
    PreAccepted,
    /// This replica has voted, and has stored the privileged coordinator's deps.
    PreAcceptedWithDeps,
    /// An invalidation was accepted.
    NotAccepted,
    /// A proposal was accepted.
    Accepted,
    /// The execution time is decided.
    Committed,
    /// The deps are final.
    Stable,
    /// The writes are applied at this store.
    Applied,
    /// The transaction never executes.
    Invalidated,
}

impl EntryStatus {
    /// Whether the transaction is committed or invalidated.
    pub fn is_decided(self) -> bool {
        self >= Self::Committed
    }

    fn is_committed(self) -> bool {
        self.is_decided() && self != Self::Invalidated
    }

    /// Whether the transaction is applied or invalidated, so that it blocks no dependent.
    pub fn is_done(self) -> bool {
        self >= Self::Applied
    }
}

/// One transaction at one key.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The transaction.
    pub id: TxnId,
    /// The transaction's status at this key.
    pub status: EntryStatus,
    /// Whether a quorum of every shard is known to store the outcome.
    pub is_durable: bool,
    /// The voted, proposed or decided execution time, or the id if none is known.
    pub at: Timestamp,
    /// The transaction's deps at this key, if known.
    pub deps: Option<DepSet>,
    /// Whether this replica's vote was a soft reject. Not persisted.
    pub is_soft_rejected: bool,
    /// Whether this is a bundle that is applied at this key, and not yet at all keys of the store.
    pub is_applied_early: bool,
}

impl Entry {
    fn transitive(id: TxnId) -> Self {
        Self {
            id,
            status: EntryStatus::Transitive,
            is_durable: false,
            at: id.as_timestamp(),
            deps: None,
            is_soft_rejected: false,
            is_applied_early: false,
        }
    }

    /// The projection of `command` onto `key`.
    pub fn project(id: TxnId, command: &Command, key: &Key) -> Self {
        Self::with_deps(id, command, key, command.deps().at(key))
    }

    /// The projection of `command` onto a `key` at which it has `deps`.
    pub(crate) fn with_deps(id: TxnId, command: &Command, key: &Key, deps: Option<&DepSet>) -> Self {
        let is_applied_early = command.is_applied_early(key) && !command.status().is_terminal();
        let status = match command.status() {
            _ if is_applied_early => EntryStatus::Applied,
            Status::NotDefined => EntryStatus::Transitive,
            Status::PreAccepted if command.deps_known() == DepsKnown::FromCoordinator => {
                EntryStatus::PreAcceptedWithDeps
            }
            Status::PreAccepted => EntryStatus::PreAccepted,
            Status::AcceptedInvalidate => EntryStatus::NotAccepted,
            Status::AcceptedMedium | Status::AcceptedSlow | Status::PreCommitted => EntryStatus::Accepted,
            Status::Committed => EntryStatus::Committed,
            Status::Stable | Status::PreApplied => EntryStatus::Stable,
            Status::Applied | Status::Truncated => EntryStatus::Applied,
            Status::Invalidated => EntryStatus::Invalidated,
        };
        let has_deps = command.deps_known() != DepsKnown::Unknown;
        Self {
            id,
            status,
            is_durable: command.durability() >= Durability::Majority,
            at: command.execute_at().unwrap_or(id.as_timestamp()),
            deps: has_deps.then(|| deps.cloned().unwrap_or_default()),
            is_soft_rejected: false,
            is_applied_early,
        }
    }

    /// Whether the transaction is likely to be invalidated. It then does not count as backlog, or each shed transaction
    /// would cause the next one to be shed.
    fn is_likely_invalidated(&self) -> bool {
        self.status == EntryStatus::NotAccepted || (self.is_soft_rejected && self.status < EntryStatus::Accepted)
    }

    /// Whether the entry is applied and durable, or invalidated.
    fn is_final(&self) -> bool {
        self.gc_state() != GcState::Open
    }

    /// Whether hot paths can pass over the entry. A bundle may wait at another key for as long as an outage lasts, and
    /// each vote would otherwise visit all transactions since.
    fn is_quiet(&self) -> bool {
        self.is_final() || self.is_applied_early
    }

    /// The state that replicas compare before garbage collection.
    pub(crate) fn gc_state(&self) -> GcState {
        match self.status {
            EntryStatus::Invalidated => GcState::Invalidated,
            EntryStatus::Applied if self.is_durable && !self.is_applied_early => GcState::Applied,
            _ => GcState::Open,
        }
    }
}

/// The transactions at one key.
///
/// Entries are unique and sorted by id. The first `quiet` entries, the quiet prefix, are applied and durable,
/// applied early, or invalidated. Hot paths visit only the rest.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CommandsForKey {
    entries: entries::Entries,
    quiet: usize,
    quiet_writes: deps::QuietFrontier,
    max_conflict: Timestamp,
    /// Stable transactions that are blocked at this key, sorted by execution time.
    waiting: Vec<(Timestamp, TxnId)>,
}

impl protocol::Prefetch for CommandsForKey {
    fn touch(&self) -> usize {
        let times = self.max_conflict.hlc().0 as usize ^ self.quiet_writes.touch();
        times ^ self.quiet ^ self.waiting.len() ^ self.entries.len()
    }

    /// A request concerns the last entry or depends on it, and garbage collection begins with the first.
    fn touch_heap(&self) -> usize {
        let ends = self.entries.iter().rev().take(2).chain(self.entries.first());
        ends.fold(0, |sum, entry| {
            sum ^ entry.id.hlc().0 as usize ^ entry.status as usize ^ usize::from(entry.deps.is_some())
        })
    }
}

impl CommandsForKey {
    /// The highest execution time ever voted, proposed or decided at this key.
    pub fn max_conflict(&self) -> Timestamp {
        self.max_conflict
    }

    /// Raises the highest execution time to at least `at`.
    pub fn raise_max_conflict(&mut self, at: Timestamp) {
        self.max_conflict = self.max_conflict.merge_max(at);
    }

    /// All entries in id order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entry of `id`.
    pub fn get(&self, id: TxnId) -> Option<&Entry> {
        self.index_of(id).ok().map(|at| &self.entries[at])
    }

    fn index_of(&self, id: TxnId) -> Result<usize, usize> {
        // A new id is usually the highest, and its dependency the one before. A search would miss the CPU's cache.
        match &self.entries[..] {
            [.., last] if last.id < id => Err(self.entries.len()),
            [.., last] if last.id == id => Ok(self.entries.len() - 1),
            [.., before, _] if before.id == id => Ok(self.entries.len() - 2),
            _ => self.entries.binary_search_by_key(&id, |entry| entry.id),
        }
    }

    /// Inserts or replaces `entry`, and adds a `Transitive` entry for each unknown dep, unless `is_skipped` holds for it.
    ///
    /// Returns the ids of the added deps.
    pub fn update(&mut self, entry: Entry, is_skipped: impl Fn(TxnId) -> bool) -> Vec<TxnId> {
        let mut unknown = Vec::new();
        // An unknown dependency needs an entry to block on. A finished transaction waits for nothing.
        if let Some(deps) = &entry.deps
            && !entry.status.is_done()
        {
            for dep in deps.iter().filter(|dep| !is_skipped(dep.id)) {
                if let Err(at) = self.index_of(dep.id) {
                    self.insert(at, Entry::transitive(dep.id));
                    unknown.push(dep.id);
                }
            }
        }
        match self.index_of(entry.id) {
            Ok(at) => {
                invariant!(
                    at >= self.quiet || self.entries[at].is_quiet(),
                    "{} is in the quiet prefix but still open",
                    entry.id
                );
                let is_soft_rejected = self.entries[at].is_soft_rejected;
                let entry = Entry { is_soft_rejected, ..entry };
                let changes_quiet = at < self.quiet && self.entries[at] != entry;
                self.entries[at] = entry;
                if changes_quiet {
                    self.recount_quiet(at);
                }
            }
            Err(_) if entry.status == EntryStatus::Transitive => return unknown,
            Err(at) => self.insert(at, entry),
        }
        self.extend_quiet();
        unknown
    }

    /// Records that this replica's vote for `id` was a soft reject.
    pub(crate) fn mark_soft_rejected(&mut self, id: TxnId) {
        if let Ok(at) = self.index_of(id) {
            self.entries[at].is_soft_rejected = true;
        }
    }

    /// Adds a `Transitive` entry for `id`. Returns false if it already has an entry.
    pub(crate) fn add_transitive(&mut self, id: TxnId) -> bool {
        let Err(at) = self.index_of(id) else { return false };
        self.insert(at, Entry::transitive(id));
        true
    }

    /// Removes the final entries whose id and execution time are below the GC watermark `bound`, and returns their ids.
    pub(crate) fn collect_below(&mut self, bound: Hlc) -> Vec<TxnId> {
        // An entry that executes above the watermark may still be evidence in the recovery of a transaction there.
        let is_over = |entry: &Entry| entry.is_final() && entry.id.hlc() < bound && entry.at.hlc() < bound;
        let old = self.entries_below(bound);
        let collected: Vec<TxnId> = old.iter().filter(|entry| is_over(entry)).map(|entry| entry.id).collect();
        if !collected.is_empty() {
            let old_len = old.len();
            let quiet_removed = old.iter().take(self.quiet).filter(|entry| is_over(entry)).count();
            self.entries.remove_from_prefix(old_len, is_over);
            self.quiet -= quiet_removed;
            self.quiet_writes.remove_below(bound);
            if self.entries_below(bound).iter().any(|entry| entry.is_applied_early) {
                // Such an entry stays, so the frontier must keep it.
                self.recount_quiet(self.quiet);
            }
            self.extend_quiet();
            paranoid!(
                self.entries[..self.quiet].iter().all(Entry::is_quiet),
                "the quiet prefix has only quiet entries"
            );
            paranoid!(
                self.quiet_writes == deps::QuietFrontier::of(&self.entries[..self.quiet]),
                "the quiet frontier does not match the entries after garbage collection"
            );
        }
        collected
    }

    fn entries_below(&self, bound: Hlc) -> &[Entry] {
        &self.entries[..self.entries.partition_point(|entry| entry.id.hlc() < bound)]
    }

    /// Whether any transaction is neither applied nor invalidated.
    pub(crate) fn has_unfinished(&self) -> bool {
        self.entries[self.quiet..].iter().any(|entry| !entry.status.is_done())
    }

    /// Number of entries after the quiet prefix. Each vote on this key visits them.
    pub(crate) fn active_len(&self) -> usize {
        self.entries.len() - self.quiet
    }

    /// The time that the GC watermark must pass before this key is collected again. It covers the entries that remain
    /// below `bound`, the newest entry and `max_conflict`.
    pub(crate) fn latest(&self, bound: Hlc) -> Hlc {
        let entries = self.entries_below(bound).iter().chain(self.entries.last());
        entries.map(|entry| entry.id.hlc().max(entry.at.hlc())).fold(self.max_conflict.hlc(), Hlc::max)
    }

    fn insert(&mut self, at: usize, entry: Entry) {
        invariant!(
            self.entries[..at].last().is_none_or(|before| before.id < entry.id)
                && self.entries.get(at).is_none_or(|after| entry.id < after.id),
            "{} was inserted out of id order",
            entry.id
        );
        self.entries.insert(at, entry);
        if at < self.quiet {
            self.recount_quiet(at);
        }
    }

    fn recount_quiet(&mut self, upto: usize) {
        self.quiet = upto;
        self.quiet_writes = deps::QuietFrontier::of(&self.entries[..upto]);
    }

    fn extend_quiet(&mut self) {
        while self.entries.get(self.quiet).is_some_and(Entry::is_quiet) {
            self.quiet_writes.pass(&self.entries[self.quiet]);
            self.quiet += 1;
        }
    }
}
