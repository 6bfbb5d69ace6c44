//! Decides what a backup holds that is read from the stopped nodes of a cluster that has lost a quorum.
//!
//! A replica applies the transactions of a key in order, so the merged rows of a shard's [`Sources`] hold a prefix of each
//! key's writes. The prefixes of two keys may end on different sides of a transaction. But a replica journals the whole
//! outcome, with the writes to every shard, and keeps it until garbage collection. The salvage therefore goes through the
//! journalled transactions in the order of their execution, and for each that some key lacks:
//!
//! | its outcome | its dependencies on all keys | already in some rows | it is |
//! |---|---|---|---|
//! | is known | are in the backup | either | completed |
//! | is known | may be lost | yes | completed, and listed as [`LossKind::Dependent`] |
//! | is known | may be lost | no | left out, and listed as [`LossKind::Omitted`] |
//! | is unknown | | no | left out, and listed as [`LossKind::Omitted`] |
//! | is unknown, or writes to a shard without a source | | perhaps | listed as [`LossKind::Partial`] |
//!
//! A split bundle without an outcome is treated as one whose outcome is that of its stored parts. If it has other parts and
//! is not left out, it is listed as [`LossKind::Partial`].
//!
//! Only an outcome is ever added, and an outcome exists only for a committed transaction. A write is added only above
//! the key's GC watermark, so no purged deletion covers it. Nothing is decided by a vote or a clock. What the survivors
//! have no record of cannot be listed; [`Remains`] and [`Sources::unlisted`] say where that may be.
//!
//! After a lost quorum, the remaining data is salvaged offline, into a backup. A salvage changes no remaining disk, so
//! it can be repeated. The new cluster's id shuts the lost nodes out.

mod sources;

pub use sources::{Remains, ShardSources, Sources, Survivor};

use protocol::bundle::{self, Parts};
use protocol::{
    Bytes, Command, CommandDiff, DepSet, Execution, Hlc, Hooks, Key, Mutant, NodeId, Outcome, Scope, Semantics, Status,
    StoreId, Timestamp, Txn, TxnId, TxnKind,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a transaction that the survivors know falls short.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossKind {
    /// The backup may have some of its writes, and lack others.
    Partial,
    /// The backup has all its writes, but may lack an earlier write to one of its keys.
    Dependent,
    /// The backup has none of its writes. It may have been acknowledged.
    Omitted,
}

/// A transaction that the operator must be told of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// What is wrong.
    pub kind: LossKind,
    /// The transaction.
    pub id: TxnId,
    /// Its keys, as far as they are known.
    pub keys: Vec<Key>,
}

/// A write that is missing from the rows of a key's sources.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Completion {
    /// The source to whose rows it must be added, in memory.
    pub node: NodeId,
    /// The execution time.
    pub at: Timestamp,
    /// The key and the write.
    pub write: (Key, Bytes),
}

/// The result of a [`Salvage`].
#[derive(Debug)]
pub struct Salvaged {
    /// Which rows to read.
    pub sources: Sources,
    /// What to add to them.
    pub completions: Vec<Completion>,
    /// The worst kind comes first.
    pub losses: Vec<Loss>,
    /// No write in the backup executed later.
    pub latest: Hlc,
}

/// What all survivors together know of a write transaction.
#[derive(Default)]
struct Known {
    keys: BTreeSet<Key>,
    has_route: bool,
    /// The execution time, if it is decided.
    at: Option<Timestamp>,
    outcome: Option<Arc<Outcome>>,
    /// The body and the stored parts of a split bundle, unless a survivor has its outcome.
    split: Option<(Txn, Parts)>,
    /// The final dependencies at each key, as a source of that key has stored them.
    deps: BTreeMap<Key, DepSet>,
    /// The keys at which the backup has the transaction and everything before it.
    applied: BTreeSet<Key>,
}

/// Collects the journals. It holds the id of each write transaction in them, and the state of the unfinished ones.
pub struct Salvage {
    sources: Sources,
    /// The commands whose last record has not been read.
    open: BTreeMap<(NodeId, StoreId, TxnId), Command>,
    known: BTreeMap<TxnId, Known>,
    /// The transactions that are invalidated, or applied at all their keys.
    finished: BTreeSet<TxnId>,
    latest: Hlc,
}

impl Salvage {
    /// Chooses the sources.
    pub fn new(survivors: BTreeMap<NodeId, Survivor>) -> Self {
        let sources = Sources::new(survivors);
        let latest = sources.unlogged_through();
        Self { sources, open: BTreeMap::new(), known: BTreeMap::new(), finished: BTreeSet::new(), latest }
    }

    /// Takes the next delta in the journal of a survivor's store.
    pub fn read(&mut self, node: NodeId, store: StoreId, id: TxnId, diff: &CommandDiff) {
        let place = (node, store, id);
        if diff.is_dangling() {
            self.open.remove(&place);
            return;
        }
        // A delta without a scope continues a command that has ended, or that began in a deleted segment.
        if id.kind() != TxnKind::Write || (diff.scope.is_none() && !self.open.contains_key(&place)) {
            return;
        }
        let command = self.open.entry(place).or_default();
        command.fold(diff);
        if command.status().is_terminal()
            && let Some(command) = self.open.remove(&place)
        {
            self.learn(place, &command);
        }
    }

    fn learn(&mut self, (node, store, id): (NodeId, StoreId, TxnId), command: &Command) {
        let status = command.status();
        if let Some(at) = command.execute_at().filter(|_| command.outcome().is_some() || command.parts().is_some()) {
            self.latest = self.latest.max(at.hlc());
        }
        if self.finished.contains(&id) {
            return;
        }
        let known = self.known.entry(id).or_default();
        known.has_route |= command.route().is_some();
        known.keys.extend(command.scope().map_or(&[][..], Scope::keys).iter().cloned());
        if status.is_decided() {
            known.at = known.at.or(command.execute_at());
        }
        if let Some(outcome) = command.outcome() {
            known.keys.extend(outcome.writes.iter().map(|(key, _)| key.clone()));
            known.outcome = Some(Arc::clone(outcome));
            known.split = None;
        } else if let (Some(txn), Some(parts), None) = (command.txn(), command.parts(), &known.outcome) {
            known.split.get_or_insert_with(|| (txn.clone(), Parts::default())).1.merge(parts);
        }
        for (key, deps) in command.deps().sets().iter().filter(|_| status >= Status::Stable) {
            // Dependencies leave out what garbage collection has removed. A source had applied that when it stored them,
            // but another node, such as a new replica, may have got them long after the sources had stopped.
            if self.sources.of(key.routing).any(|(source, _)| source == node) {
                known.deps.entry(key.clone()).or_insert_with(|| deps.clone());
            }
            let is_source = self.sources.of(key.routing).any(|(source, held)| (source, held.store) == (node, store));
            if (status == Status::Applied || command.is_applied_early(key)) && is_source {
                known.applied.insert(key.clone());
            }
        }
        let collected = known.keys.iter().filter(|key| id.hlc() < self.sources.gc_before(key.routing));
        known.applied.extend(collected.cloned());
        if status == Status::Invalidated || (known.has_route && known.keys.is_subset(&known.applied)) {
            self.known.remove(&id);
            self.finished.insert(id);
        }
    }

    /// Call it after all journals have been read. `language` must know the formats of their transactions.
    pub fn decide(mut self, language: &dyn Semantics, hooks: &impl Hooks) -> Salvaged {
        for (place, command) in std::mem::take(&mut self.open) {
            self.learn(place, &command);
        }
        for (id, known) in &mut self.known {
            if let (Some((txn, parts)), Some(at)) = (&known.split, known.at) {
                let keys = Vec::from_iter(known.keys.iter().cloned());
                let Execution { writes, result } =
                    bundle::execute_parts(language, &txn.body, (*id, at), &keys, &parts.data);
                known.outcome = Some(Arc::new(Outcome { writes, result }));
            }
        }
        let mut order = Vec::from_iter(self.known.iter().map(|(id, known)| (known.at, *id)));
        order.sort_unstable();
        let mut completions = Vec::new();
        let mut losses = Vec::new();
        for (_, id) in order {
            if let Some(kind) = self.complete(id, &mut completions) {
                losses.push(Loss { kind, id, keys: self.known[&id].keys.iter().cloned().collect() });
            }
        }
        if hooks.mutant(Mutant::SalvageTakesOnlyRows) {
            completions.clear();
        }
        losses.sort_unstable_by_key(|loss| (loss.kind, loss.id));
        Salvaged { sources: self.sources, completions, losses, latest: self.latest }
    }

    /// Decides one transaction, after all that execute before it.
    fn complete(&mut self, id: TxnId, completions: &mut Vec<Completion>) -> Option<LossKind> {
        let known = &self.known[&id];
        let source = |key: &Key| self.sources.of(key.routing).next().map(|(node, _)| node);
        if known.keys.is_subset(&known.applied) || known.keys.iter().all(|key| source(key).is_none()) {
            return None;
        }
        let (Some(at), Some(outcome)) = (known.at, &known.outcome) else {
            return Some(if known.applied.is_empty() { LossKind::Omitted } else { LossKind::Partial });
        };
        let is_executed = |key: &Key| known.split.as_ref().is_none_or(|(_, parts)| parts.data_at(key).is_some());
        let is_ready = |key: &&Key| {
            let has_deps = |deps: &DepSet| deps.iter().all(|dep| self.is_satisfied(dep.id, key, at));
            known.applied.contains(*key)
                || (is_executed(key) && source(key).is_some() && known.deps.get(*key).is_some_and(has_deps))
        };
        let ready: BTreeSet<Key> = known.keys.iter().filter(is_ready).cloned().collect();
        let mut loss = (ready != known.keys && !outcome.writes.is_empty()).then_some(LossKind::Dependent);
        if loss.is_some() && !outcome.writes.iter().any(|(key, _)| known.applied.contains(key)) {
            return Some(LossKind::Omitted);
        }
        if !known.keys.iter().all(is_executed) {
            loss = Some(LossKind::Partial);
        }
        for write in outcome.writes.iter().filter(|(key, _)| !known.applied.contains(key)) {
            match source(&write.0) {
                Some(node) => completions.push(Completion { node, at, write: write.clone() }),
                None => loss = Some(LossKind::Partial),
            }
        }
        self.known.entry(id).or_default().applied = ready;
        loss
    }

    /// Whether a transaction that executes at `at` finds in the backup what it needs of `dep` at `key`.
    fn is_satisfied(&self, dep: TxnId, key: &Key, at: Timestamp) -> bool {
        let is_met = |known: &Known| known.applied.contains(key) || known.at.is_some_and(|other| other > at);
        dep.kind() != TxnKind::Write
            || dep.as_timestamp() > at
            || dep.hlc() < self.sources.gc_before(key.routing)
            || self.finished.contains(&dep)
            || self.known.get(&dep).is_some_and(is_met)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use command_store::HeldRange;
    use protocol::{Blob, Deps, DepsKnown, Epoch, NoHooks, Range, Replicas, Route, Shard, TableId, Topology, TxnShape};

    const SOURCE: NodeId = NodeId(1);
    const JOINER: NodeId = NodeId(2);

    /// Salvages a write without dependencies that only `node` has journalled, and that no rows have.
    fn salvage_journalled_at(node: NodeId) -> Salvaged {
        let range = Range::whole(1);
        let shard = Shard::new(range, Replicas::of([SOURCE].into_iter().collect()));
        let topology = Arc::new(Topology::of_shards(Epoch(1), vec![shard]).unwrap());
        let survivor = |held| Survivor { topology: Arc::clone(&topology), held, has_whole_journal: true };
        let held =
            HeldRange { range, store: StoreId(0), reject_before: Hlc(0), gc_before: Hlc(0), unlogged_through: Hlc(0) };
        let mut salvage = Salvage::new([(SOURCE, survivor(vec![held])), (JOINER, survivor(Vec::new()))].into());

        let key = Key::new(1, TableId(64), b"k");
        let id = TxnId::new(Epoch(1), Hlc(9), SOURCE, TxnShape { kind: TxnKind::Write, ..TxnShape::default() });
        let outcome = Outcome { writes: vec![(key.clone(), Bytes::copy_of(b"w"))], result: Blob::default() };
        let diff = CommandDiff {
            status: Some(Status::PreApplied),
            scope: Some(Scope::Full(Route::of_keys(vec![key.clone()], &key))),
            execute_at: Some(id.as_timestamp()),
            deps: Some((DepsKnown::Known, Deps::from_sets([(key, DepSet::default())]))),
            outcome: Some(Arc::new(outcome)),
            ..CommandDiff::default()
        };
        salvage.read(node, StoreId(0), id, &diff);
        salvage.decide(&cql_txn::CqlSemantics, &NoHooks)
    }

    #[test]
    fn only_the_dependencies_that_a_source_has_stored_show_that_nothing_is_missing() {
        let summary = |salvaged: Salvaged| {
            (salvaged.completions.len(), salvaged.losses.iter().map(|loss| loss.kind).collect::<Vec<_>>())
        };
        assert_eq!(summary(salvage_journalled_at(SOURCE)), (1, Vec::new()));
        assert_eq!(summary(salvage_journalled_at(JOINER)), (0, vec![LossKind::Omitted]));
    }
}
