//! CommandsForKey: everything one store knows about the conflicts at one key.
//!
//! *Jobs*, each with what breaks if it is forgotten:
//! 1. compute dependencies of a new transaction (`deps.rs`): a conflict left out executes in another order elsewhere;
//! 2. remember the highest execution time (`max_conflict`): without it two conflicting transactions both keep their ids;
//! 3. say when a stable transaction may run (`ready.rs`): too early breaks the order, too late blocks the key;
//! 4. testify to recoveries who witnessed whom (`witness.rs`): a wrong answer invalidates a committed transaction.
//!
//! Every entry is the projection of the store's [`Command`] onto this key; ids known only from somebody's dependencies are there as
//! `Transitive`. *Source*: [SPEC 5.1 to 5.5].

mod deps;
mod entries;
#[cfg(test)]
mod model;
mod ready;
mod witness;

pub(crate) use witness::Witness;

use crate::ledger::Standing;
use protocol::{Command, DepSet, DepsKnown, Durability, Hlc, Key, Status, Timestamp, TxnId, invariant, paranoid};

/// How far a transaction has come, as this key sees it. Ordered: later knows more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EntryStatus {
    /// Only named in somebody's dependencies.
    Transitive,
    /// Voted for.
    PreAccepted,
    /// Voted for, with the coordinator's dependencies.
    PreAcceptedWithDeps,
    /// An invalidation was accepted.
    NotAccepted,
    /// A proposal was accepted.
    Accepted,
    /// Decided.
    Committed,
    /// Dependencies final.
    Stable,
    /// Applied here.
    Applied,
    /// Never executes.
    Invalidated,
}

impl EntryStatus {
    /// Whether the execution time is final, or there is none.
    pub fn is_decided(self) -> bool {
        self >= Self::Committed
    }

    fn is_committed(self) -> bool {
        self.is_decided() && self != Self::Invalidated
    }

    /// Whether dependents need not wait for it any more.
    pub fn is_done(self) -> bool {
        self >= Self::Applied
    }
}

/// One transaction at one key.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// The transaction.
    pub id: TxnId,
    /// How far it has come.
    pub status: EntryStatus,
    /// A quorum of every shard is known to hold its outcome.
    pub is_durable: bool,
    /// Witnessed, proposed or decided; the id where nothing is known.
    pub at: Timestamp,
    /// Its dependencies at this key, where it has any.
    pub deps: Option<DepSet>,
    /// This replica has asked to be spared it. Never on disk.
    pub is_spared: bool,
}

impl Entry {
    fn transitive(id: TxnId) -> Self {
        Self {
            id,
            status: EntryStatus::Transitive,
            is_durable: false,
            at: id.as_timestamp(),
            deps: None,
            is_spared: false,
        }
    }

    /// The projection of `command` onto `key`.
    pub fn project(id: TxnId, command: &Command, key: &Key) -> Self {
        let status = match command.status() {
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
            deps: has_deps.then(|| command.deps().at(key).cloned().unwrap_or_default()),
            is_spared: false,
        }
    }

    /// It will hardly execute, so nobody is turned away for it: what is shed would otherwise be the reason to shed the next.
    fn is_given_up(&self) -> bool {
        self.status == EntryStatus::NotAccepted || (self.is_spared && self.status < EntryStatus::Accepted)
    }

    /// Nothing will ever change here, and elision may pass over it.
    fn is_quiet(&self) -> bool {
        self.standing() != Standing::Open
    }

    /// How replicas compare it before they forget.
    pub(crate) fn standing(&self) -> Standing {
        match self.status {
            EntryStatus::Invalidated => Standing::Dead,
            EntryStatus::Applied if self.is_durable => Standing::Applied,
            _ => Standing::Open,
        }
    }
}

/// The conflicts at one key.
///
/// *Shape*: entries sorted by id, each id once. The first `quiet` of them are applied and durable, or invalidated; hot paths look
/// at the rest only.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CommandsForKey {
    entries: entries::Entries,
    quiet: usize,
    quiet_writes: deps::QuietFrontier,
    max_conflict: Timestamp,
    /// Stable transactions that may not run yet, by execution time.
    waiting: Vec<(Timestamp, TxnId)>,
}

impl CommandsForKey {
    /// The highest execution time of any transaction at this key, however uncertain.
    pub fn max_conflict(&self) -> Timestamp {
        self.max_conflict
    }

    /// A conflict at `at` was seen; only ever raises.
    pub fn raise_max_conflict(&mut self, at: Timestamp) {
        self.max_conflict = self.max_conflict.merge_max(at);
    }

    /// All entries, by id.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entry of `id`.
    pub fn get(&self, id: TxnId) -> Option<&Entry> {
        self.index_of(id).ok().map(|at| &self.entries[at])
    }

    fn index_of(&self, id: TxnId) -> Result<usize, usize> {
        // new ids are mostly the highest
        match self.entries.last() {
            Some(last) if last.id < id => Err(self.entries.len()),
            _ => self.entries.binary_search_by_key(&id, |entry| entry.id),
        }
    }

    /// Puts in the projection of a command that has changed, and every id its dependencies name that is not `settled` long since.
    ///
    /// Returns the ids that were never heard of here before.
    pub fn update(&mut self, entry: Entry, settled: Hlc) -> Vec<TxnId> {
        let mut unheard = Vec::new();
        if let Some(deps) = entry.deps.as_ref().filter(|_| !entry.status.is_done()) {
            for dep in deps.iter().filter(|dep| dep.id.hlc() >= settled) {
                if let Err(at) = self.index_of(dep.id) {
                    self.insert(at, Entry::transitive(dep.id));
                    unheard.push(dep.id);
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
                let is_spared = self.entries[at].is_spared;
                self.entries[at] = Entry { is_spared, ..entry };
                if at < self.quiet {
                    self.recount_quiet(at);
                }
            }
            Err(_) if entry.status == EntryStatus::Transitive => return unheard,
            Err(at) => self.insert(at, entry),
        }
        self.extend_quiet();
        unheard
    }

    /// This replica has asked to be spared `id`.
    pub(crate) fn spare(&mut self, id: TxnId) {
        if let Ok(at) = self.index_of(id) {
            self.entries[at].is_spared = true;
        }
    }

    /// Puts `id` in by name alone; false if it is on record.
    pub(crate) fn mention(&mut self, id: TxnId) -> bool {
        let place = self.index_of(id);
        if let Err(at) = place {
            self.insert(at, Entry::transitive(id));
        }
        place.is_err()
    }

    /// Takes out what is over and executed, if at all, before `bound`, which is settled. Gives the ids.
    pub(crate) fn forget(&mut self, bound: Hlc) -> Vec<TxnId> {
        let is_over = |entry: &Entry| entry.is_quiet() && entry.id.hlc() < bound && entry.at.hlc() < bound;
        let old = self.entries_below(bound);
        let forgotten: Vec<TxnId> = old.iter().filter(|entry| is_over(entry)).map(|entry| entry.id).collect();
        if !forgotten.is_empty() {
            let (old_len, quiet_removed) =
                (old.len(), old.iter().take(self.quiet).filter(|entry| is_over(entry)).count());
            self.entries.remove_from_prefix(old_len, is_over);
            self.quiet -= quiet_removed;
            self.quiet_writes.remove_below(bound);
            self.extend_quiet();
            paranoid!(
                self.quiet_writes == deps::QuietFrontier::of(&self.entries[..self.quiet]),
                "the quiet frontier does not match the entries after garbage collection"
            );
        }
        forgotten
    }

    fn entries_below(&self, bound: Hlc) -> &[Entry] {
        &self.entries[..self.entries.partition_point(|entry| entry.id.hlc() < bound)]
    }

    /// Number of entries after the quiet prefix. Each vote on this key visits them.
    pub(crate) fn active_len(&self) -> usize {
        self.entries.len() - self.quiet
    }

    /// The latest time that anything on record here was ever meant to execute at; what is below a settled bound can be forgotten.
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
