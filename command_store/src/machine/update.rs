//! The only code that changes a command. It applies and journals the delta, updates the indexes and wakes dependents.

use super::replay::{is_done, needs_no_progress_check};
use super::{CommandStore, Turn};
use crate::cfk::{Entry, EntryStatus};
use crate::ledger::GcState;
use protocol::{
    Command, CommandDiff, DepsKnown, Durability, Hooks, Key, Micros, Mutant, NodeId, Participants, Scope, Status,
    Timestamp, Topology, TxnId, invariant, paranoid,
};
use smallvec::SmallVec;

impl<H: Hooks> CommandStore<H> {
    /// The command of `id`, or an empty one if it is not in memory.
    pub(super) fn known(&self, id: TxnId) -> &Command {
        self.commands.get(&id).map_or(&self.unknown, |tracked| &tracked.command)
    }

    /// The body to which the outcome in `diff`, a delta of the last turn, may refer; empty if there is none. A store
    /// journals a body before or with its outcome.
    pub fn journalled_body(&self, id: TxnId, diff: &CommandDiff) -> &[u8] {
        diff.outcome.as_ref().and_then(|_| self.known(id).txn()).map_or(&[], |txn| &txn.body.bytes)
    }

    /// The route to which the deps in `diff`, a delta of the last turn, may refer; empty if there is none. Before a
    /// commit, the command may have learned its route only later in that turn.
    pub fn journalled_route(&self, id: TxnId, diff: &CommandDiff) -> &[Key] {
        let has_route = matches!(diff.scope, Some(Scope::Full(_))) || has_decided_deps(diff);
        self.known(id).route().filter(|_| has_route).map_or(&[], |route| route.keys())
    }

    /// Whether `diff`, a delta of the last turn, has a body, an outcome or keys that other stores of the node journal too.
    pub fn is_shared(&self, id: TxnId, diff: &CommandDiff) -> bool {
        let config = &self.config;
        if config.slices.count() == 1 || (diff.txn.is_none() && diff.outcome.is_none() && !has_decided_deps(diff)) {
            return false;
        }
        let is_of_another = |key: &Key| {
            config.slices.store_of(key.routing) != config.store && config.topology.votes(config.node, id.epoch(), key)
        };
        let scope = diff.scope.as_ref().or_else(|| self.known(id).scope());
        scope.is_some_and(|scope| scope.keys().iter().any(is_of_another))
    }

    /// A copy of the command, for use across an update.
    pub(super) fn record(&self, id: TxnId) -> Command {
        self.known(id).clone()
    }

    /// Applies `diff` to the command, appends it to the journal, and updates all derived state.
    pub(super) fn update(&mut self, turn: &mut Turn<'_>, id: TxnId, scope: &Scope, diff: CommandDiff) {
        self.change(turn, id, Some(scope), diff, true);
    }

    /// Raises the durability of those of `ids` that are committed locally, with one journal record for all.
    pub(super) fn learn_durable(&mut self, turn: &mut Turn<'_>, ids: &[TxnId], durability: Durability) {
        let rises = |command: &Command| command.durability() < durability && command.status().is_committed();
        let mut ids = ids.iter().copied().filter(|id| rises(self.known(*id)) && self.known(*id).scope().is_some());
        let Some(first) = ids.next() else { return };
        let others: Vec<TxnId> = ids.collect();
        if !self.hooks.mutant(Mutant::DurabilityNotPersisted) {
            let also_durable = (!others.is_empty()).then(|| others.clone());
            turn.out.append(first, CommandDiff { also_durable, ..CommandDiff::durable(durability) });
        }
        for id in std::iter::once(first).chain(others) {
            self.change(turn, id, None, CommandDiff::durable(durability), false);
        }
    }

    /// Looks the command up once, and derives from it all that the indexes need.
    fn change(&mut self, turn: &mut Turn<'_>, id: TxnId, scope: Option<&Scope>, mut diff: CommandDiff, appends: bool) {
        self.drain.record(id, &diff, &self.hooks);
        let command = &mut self.commands.entry(id).or_default().command;
        match (command.scope(), scope) {
            (None, _) | (Some(Scope::Part(_)), Some(Scope::Full(_))) => diff.scope = scope.cloned(),
            // Later votes must see the time at each key for which it is recorded, not only at those known first.
            (Some(known @ Scope::Part(_)), Some(named)) if diff.execute_at.is_some() => {
                diff.scope = widened(known, named.keys());
            }
            _ => {}
        }
        if let Err(why) = command.allows(&diff)
            && !self.hooks.has_mutant()
        {
            return self.violation(turn, id, &why);
        }
        command.fold(&diff);
        invariant!(command.scope().is_some(), "replay skips the deltas of {id} until one has its scope");
        paranoid!(
            self.hooks.has_mutant()
                || !diff.status.is_some_and(Status::is_committed)
                || (command.execute_at().is_some() && command.deps_known() >= DepsKnown::Committed),
            "{id} commits with an execution time and deps"
        );
        paranoid!(
            !matches!(diff.status, Some(Status::PreApplied | Status::Applied)) || command.outcome().is_some(),
            "{id} is applied only with its outcome"
        );
        paranoid!(!has_decided_deps(&diff) || command.route().is_some(), "the deps of {id} may refer to its route");
        invariant!(diff.status.is_none() || diff.durability.is_none(), "replay takes a delta with both for a copy");
        let is_over = command.status().is_terminal();
        let execute_at = command.execute_at();
        let is_unwatched = needs_no_progress_check(command);
        let is_finished = is_done(command);
        let grown_to = if diff.txn.is_some() || diff.outcome.is_some() { super::memory::bytes_of(command) } else { 0 };
        let scope = command.scope().cloned();
        let known = scope.as_ref().map_or(&[][..], Scope::keys);
        let own = known.iter().filter(|key| self.config.owns(id, key));
        let mut entries: SmallVec<_, 2> = SmallVec::new();
        let mut deps_at = command.deps().cursor();
        for key in own {
            entries.push((key, Entry::with_deps(id, command, key, deps_at(key))));
        }
        drop(deps_at);

        if diff.status == Some(Status::Applied)
            && let Some(at) = execute_at
        {
            self.latest_write = self.latest_write.max(at.hlc());
        }
        if self.hooks.mutant(Mutant::PromiseNotPersisted) {
            diff.promised = None;
            diff.accepted = None;
        }
        // The delta precedes the replies of the waiters below, so they wait for its fsync.
        if appends {
            turn.out.append(id, diff);
        }
        let mut entries = entries.into_iter();
        while let Some((key, entry)) = entries.next() {
            protocol::prefetch_rest(&self.keys, entries.as_slice().iter().map(|(key, _)| *key));
            self.index_entry(turn.now.mono, key, entry, execute_at);
        }
        if !self.transitive_keys.is_empty() {
            self.index_transitive(turn, id, known, is_over);
        }
        if is_unwatched {
            self.progress.done(id);
            if is_finished {
                self.finish(id);
            }
        } else if let Some(scope) = &scope {
            let node = self.config.node;
            let topology = &self.config.topology;
            self.progress.watch(id, scope, turn.now.mono, || index_in_home_shard(scope, node, topology));
            self.progress.postpone_for(id, grown_to);
        }
        if !self.waiters.is_empty() {
            self.answer_waiters(turn, id);
        }
        if is_over {
            self.finish_stamps(id, turn.now);
            self.release_ephemeral_reads(turn, id, |_| true);
        }
    }

    /// The keys in the known scope of `id` that this store owns.
    pub(super) fn keys_of(&self, id: TxnId) -> SmallVec<Key, 2> {
        let scope = self.commands.get(&id).and_then(|tracked| tracked.command.scope());
        scope.map_or_else(SmallVec::new, |scope| self.own_keys(id, scope.keys()))
    }

    /// Updates the command's entries at the keys outside `known` at which it is a dependency.
    fn index_transitive(&mut self, turn: &mut Turn<'_>, id: TxnId, known: &[Key], is_terminal: bool) {
        if let Some(transitive_keys) = self.transitive_keys.get(&id).cloned() {
            for key in transitive_keys.iter().filter(|key| known.binary_search(key).is_err()) {
                self.index_at(turn, id, key);
            }
        }
        if is_terminal {
            self.transitive_keys.remove(&id);
        }
    }

    /// Updates the command's entry at `key`.
    pub(super) fn index_at(&mut self, turn: &mut Turn<'_>, id: TxnId, key: &Key) {
        let Some(tracked) = self.commands.get(&id) else { return };
        let entry = Entry::project(id, &tracked.command, key);
        self.index_entry(turn.now.mono, key, entry, tracked.command.execute_at());
    }

    /// Stores `entry` at `key`, and wakes the transactions that it unblocks.
    fn index_entry(&mut self, now: Micros, key: &Key, entry: Entry, execute_at: Option<Timestamp>) {
        let (unknown, has_waiting) = self.enter(key, entry, execute_at);
        for unknown in unknown {
            self.register_dep(unknown, key, now);
        }
        if has_waiting {
            self.wake(key, now);
        }
    }

    /// Stores `entry` at `key` and updates the ledger. Returns the deps that were unknown at that key, and whether a
    /// transaction is blocked there.
    pub(super) fn enter(&mut self, key: &Key, entry: Entry, execute_at: Option<Timestamp>) -> (Vec<TxnId>, bool) {
        if self.needs_no_entry(key, &entry) {
            // Replay may have left an empty index.
            self.gc_queue.push_back(key.clone());
            return (Vec::new(), false);
        }
        let topology = &*self.config.topology;
        let node = self.config.node;
        let Some(shard) = topology.shard_index(key.routing) else { return (Vec::new(), true) };
        let cfk = match self.keys.get_mut(key) {
            Some(cfk) => cfk,
            None => self.keys.get_or_default(key.clone()),
        };
        if let Some(at) = execute_at {
            cfk.raise_max_conflict(at);
        }
        let id = entry.id;
        if id.hlc().0 > self.loading.newest.0 {
            self.loading.newest = id.hlc();
        }
        let before = cfk.get(entry.id).map(Entry::gc_state);
        let after = (before.is_some() || entry.status != EntryStatus::Transitive).then(|| entry.gc_state());
        let is_below_gc = |id| self.watermarks.is_below_gc(id, key);
        let unknown = cfk.update(entry, |dep| is_below_gc(dep) || !topology.votes(node, dep.epoch(), key));
        paranoid!(after == cfk.get(id).map(Entry::gc_state), "the ledger would miscount {id}");
        if after.is_some() && !topology.blocked_groups().is_empty() {
            self.lingering.entry(id).or_default().insert(key.clone());
        }
        if !is_below_gc(id) {
            self.ledger.change(shard, key, id, before, after);
        } else if after != Some(GcState::Open) {
            // The transaction arrived below the GC watermark and is now final, so no period would collect it.
            self.gc_queue.push_back(key.clone());
        }
        for unknown in &unknown {
            self.ledger.change(shard, key, *unknown, None, Some(GcState::Open));
        }
        (unknown, cfk.has_waiting())
    }

    /// Adds and watches a `Transitive` entry for `id` at `key`. Returns false if it has an entry, is below the GC
    /// watermark, or the key is not local.
    pub(super) fn track_unknown(&mut self, id: TxnId, key: &Key, now: Micros) -> bool {
        let Some(shard) = self.config.topology.shard_index(key.routing) else { return false };
        if !self.owns(id, key) || self.watermarks.is_below_gc(id, key) {
            return false;
        }
        if !self.keys.get_or_default(key.clone()).add_transitive(id) {
            return false;
        }
        self.ledger.change(shard, key, id, None, Some(GcState::Open));
        self.register_dep(id, key, now);
        true
    }

    /// Registers `id` as a newly seen dependency at `key`, along with its own unknown deps, transitively.
    pub(super) fn register_dep(&mut self, id: TxnId, key: &Key, now: Micros) {
        let mut unknown = vec![id];
        while let Some(id) = unknown.pop() {
            unknown.extend(self.register_one_dep(id, key, now));
        }
    }

    /// Registers one dependency, and returns those of its deps that are unknown at `key`.
    fn register_one_dep(&mut self, id: TxnId, key: &Key, now: Micros) -> Vec<TxnId> {
        let known = self.commands.get(&id).map(|tracked| &tracked.command);
        let known = known.filter(|command| command.status() != Status::NotDefined);
        if !known.is_some_and(|command| command.status().is_terminal()) {
            self.transitive_keys.entry(id).or_default().push(key.clone());
        }
        if let Some(command) = known {
            // The command is known from other keys, or replay has not indexed it yet. Its state applies to this key
            // too.
            let entry = Entry::project(id, command, key);
            return self.enter(key, entry, None).0;
        }
        let scope = Scope::Part(Participants::of_keys(vec![key.clone()]));
        self.progress.watch_blocker(id, &scope, now);
        Vec::new()
    }

    /// Wakes the transactions that are no longer blocked at `key`.
    fn wake(&mut self, key: &Key, now: Micros) {
        let Some(cfk) = self.keys.get_mut(key).filter(|cfk| cfk.has_waiting()) else { return };
        for id in cfk.wake() {
            let Some(tracked) = self.commands.get_mut(&id) else { continue };
            tracked.waiting_on.remove(key);
            if tracked.waiting_on.is_empty() {
                self.runnable.push_back(id);
                let scope = self.commands.get(&id).and_then(|tracked| tracked.command.scope());
                let index = scope.map_or(0, |scope| self.index_in_home_shard(scope));
                self.progress.reset_backoff(id, now, index);
            } else if tracked.command.can_split() {
                self.on_key_ready(id, now);
            }
        }
    }

    /// This replica's position in the home shard. A node outside that shard comes after all its replicas.
    pub(super) fn index_in_home_shard(&self, scope: &Scope) -> usize {
        index_in_home_shard(scope, self.config.node, &self.config.topology)
    }
}

fn has_decided_deps(diff: &CommandDiff) -> bool {
    diff.deps.as_ref().is_some_and(|(known, _)| *known >= DepsKnown::Committed)
}

/// A partial `scope` together with `keys`. `None` if it lacks none of them.
pub(super) fn widened(scope: &Scope, keys: &[Key]) -> Option<Scope> {
    let Scope::Part(known) = scope else { return None };
    if keys.iter().all(|key| known.keys().binary_search(key).is_ok()) {
        return None;
    }
    Some(Scope::Part(Participants::of_keys([known.keys(), keys].concat())))
}

fn index_in_home_shard(scope: &Scope, node: NodeId, topology: &Topology) -> usize {
    let home = scope.route().and_then(|route| topology.shard_of(route.home().routing));
    home.map_or(0, |shard| shard.nodes().iter().position(|other| other == node).unwrap_or(shard.nodes().len()))
}
