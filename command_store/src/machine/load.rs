//! Evicts finished commands from memory, and reloads them from the journal on demand.

use super::replay::{is_done, is_reloadable};
use super::{CommandStore, ReplyTo, StoreInput, Tracked, Turn};
use crate::cfk::EntryStatus;
use protocol::message::Verb;
use protocol::{Command, CommandDiff, Durability, Effect, Hlc, Hooks, Key, Scope, Size, Status, TxnId, invariant};
use std::collections::{BTreeMap, VecDeque};

/// Maximum reloaded commands kept in memory. The oldest is evicted first.
const RELOADED_MAX: Size = Size::new("reloaded commands", 256, 1);

/// A reloaded command whose body and outcome are larger is evicted as soon as its requests are served.
const RELOADED_BYTES_MAX: Size = Size::new("reloaded command", 64 << 10, 16);

/// Maximum inputs held for one loading command. Further ones are dropped, like lost messages.
const HELD_MAX: usize = 64;

/// The state of pending loads and evictions.
#[derive(Clone, Debug, Default)]
pub(super) struct Loading {
    held: BTreeMap<TxnId, Vec<StoreInput>>,
    reloaded: VecDeque<TxnId>,
    finished: Vec<TxnId>,
    /// The highest time in the id of any command that has had an entry at a key.
    pub(super) newest: Hlc,
}

impl<H: Hooks> CommandStore<H> {
    /// Evicts the commands that the current input finished. This runs after the handler, whose reply may still need
    /// them.
    pub(super) fn evict_finished(&mut self) {
        while let Some(id) = self.loading.finished.pop() {
            self.evict_if_idle(id);
        }
    }

    /// Schedules `id` for eviction after the current input.
    pub(super) fn finish(&mut self, id: TxnId) {
        self.loading.finished.push(id);
    }

    /// Evicts a finished command. Its CommandsForKey entries remain.
    fn evict_if_idle(&mut self, id: TxnId) {
        if self.config.evict && self.commands.get(&id).is_some_and(|tracked| self.may_evict(id, tracked)) {
            let evicted = self.commands.remove(&id);
            invariant!(
                self.hooks.has_mutant() || evicted.is_none_or(|tracked| tracked.waiting_on.is_empty()),
                "{id} was evicted while waiting for its deps"
            );
        }
    }

    /// A command stays while a load of it is in flight. The load may have read an older state, which would replace it.
    fn may_evict(&self, id: TxnId, tracked: &Tracked) -> bool {
        tracked.readers.is_empty() && is_reloadable(&tracked.command) && !self.loading.held.contains_key(&id)
    }

    /// Evicts `id` immediately if it is finished, for a host that is low on memory. Returns whether it was evicted.
    pub fn evict(&mut self, id: TxnId) -> bool {
        let is_idle = |tracked: &Tracked| is_done(&tracked.command) && self.may_evict(id, tracked);
        let is_evicted = self.commands.get(&id).is_some_and(is_idle);
        if is_evicted {
            self.commands.remove(&id);
        }
        is_evicted
    }

    /// Whether `id` may have been evicted, so that it must be loaded before a request is served.
    pub(super) fn must_load(&self, id: TxnId, scope: &Scope) -> bool {
        if self.commands.contains_key(&id) {
            return false;
        }
        if scope.is_nowhere() {
            // Without a key there is no entry to check, so only the journal can tell whether the id is known.
            return true;
        }
        // That saves most new transactions a lookup of each key.
        if id.hlc() > self.loading.newest {
            return false;
        }
        // Only local keys have entries, so no ownership check is needed.
        let entry = |key| self.keys.get(key).and_then(|cfk| cfk.get(id));
        self.config.keys_near(scope).iter().any(|key| entry(key).is_some_and(|e| e.status > EntryStatus::Transitive))
    }

    /// Holds `input` until its command has been loaded.
    pub(super) fn load_first(&mut self, turn: &mut Turn<'_>, input: StoreInput) {
        let id = match &input {
            StoreInput::Request { request, .. } => request.txn_id,
            StoreInput::Propagate(propagate) => propagate.txn_id,
            StoreInput::Rewrite { txn_id } => *txn_id,
            StoreInput::Rows(_)
            | StoreInput::RewriteBounds
            | StoreInput::Loaded { .. }
            | StoreInput::InformDurable(_)
            | StoreInput::Topology(_)
            | StoreInput::Dropped(_)
            | StoreInput::EvictSnapshots
            | StoreInput::EvictSnapshot(_)
            | StoreInput::Roles { .. }
            | StoreInput::Suspicions(_)
            | StoreInput::PeerChanged(_) => return,
        };
        self.hold_until_loaded(turn, id, input);
    }

    /// Holds `input` until the command of `id` has been loaded.
    pub(super) fn hold_until_loaded(&mut self, turn: &mut Turn<'_>, id: TxnId, input: StoreInput) {
        invariant!(!self.commands.contains_key(&id), "{id} is loaded only while it is not in memory");
        let held = self.loading.held.entry(id).or_insert_with(|| {
            turn.out.push(Effect::Load { txn_id: id });
            Vec::new()
        });
        if held.len() < HELD_MAX || matches!(input, StoreInput::Rewrite { .. }) {
            held.push(input);
        }
    }

    /// Number of transactions being loaded so that compaction can copy them forward.
    pub fn rewrites_left(&self) -> usize {
        let held = self.loading.held.values().flatten();
        held.filter(|input| matches!(input, StoreInput::Rewrite { .. })).count()
    }

    /// Serves the held requests after a load found nothing. The transaction is unknown, or was compacted away during
    /// the load.
    fn answer_unknown(&mut self, turn: &mut Turn<'_>, held: Vec<StoreInput>) {
        for input in held {
            let StoreInput::Request { from, ticket, request } = input else { continue };
            let reply_to = ReplyTo { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
            if let Some(why) = self.refusal(&request) {
                self.refuse(turn, reply_to, why);
            } else if matches!(request.verb, Verb::Withdraw(_)) {
                self.refuse(turn, reply_to, "a transaction of that time is garbage-collected");
            } else if self.is_truncated(request.txn_id, &request.scope) {
                self.answer_truncated(turn, reply_to, &request);
            } else {
                self.serve(turn, from, ticket, request);
            }
        }
    }

    /// Serves the held requests for a garbage-collected transaction that the journal still has. Lookups by id get the
    /// loaded record. No request triggers another load.
    fn answer_from_truncated_record(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        command: Command,
        held: Vec<StoreInput>,
    ) {
        for input in held {
            match input {
                // The request is about another id, and would load this one again. Its sender repeats it.
                StoreInput::Request { request, .. } if request.txn_id != id => {}
                StoreInput::Request { from, ticket, request } if self.must_load(id, &request.scope) => {
                    self.commands.insert(id, Tracked { command: command.clone(), ..Tracked::default() });
                    self.serve(turn, from, ticket, request);
                    self.commands.remove(&id);
                }
                StoreInput::Request { .. } => self.take(turn, input),
                _ => {}
            }
        }
    }

    /// A load misses the record of a command's durability if that is indexed under another id. The entries have it.
    fn restore_durability(&self, id: TxnId, command: &mut Command) {
        let is_durable =
            |key: &Key| self.keys.get(key).and_then(|cfk| cfk.get(id)).is_some_and(|entry| entry.is_durable);
        let was_durable = |scope: &Scope| scope.keys().iter().any(is_durable) || self.is_truncated(id, scope);
        if command.status() == Status::Applied && command.scope().is_some_and(was_durable) {
            command.fold(&CommandDiff::durable(Durability::Majority));
        }
    }

    /// Restores the entries of an invalidation, through which garbage collection finds it. A move does not wait for
    /// an id that was only invalidated, so its record can outlast the loss and the return of its keys.
    fn index_invalidation(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        if self.known(id).status() != Status::Invalidated {
            return;
        }
        let keys = self.keys_of(id);
        if !keys.iter().any(|key| self.keys.get(key).is_some_and(|cfk| cfk.get(id).is_some())) {
            for key in keys {
                self.index_at(turn, id, &key);
            }
        }
    }

    pub(super) fn on_loaded(&mut self, turn: &mut Turn<'_>, id: TxnId, mut command: Command) {
        self.restore_durability(id, &mut command);
        let held = self.loading.held.remove(&id).unwrap_or_default();
        // A command's first delta has its scope. Without it, these deltas are leftovers from a deleted segment.
        if command.scope().is_none() && !self.commands.contains_key(&id) {
            return self.answer_unknown(turn, held);
        }
        if command.scope().is_some_and(|scope| {
            self.is_truncated(id, scope) || (self.has_no_key(id, scope) && !self.commands.contains_key(&id))
        }) {
            return self.answer_from_truncated_record(turn, id, command, held);
        }
        // A command created during the load is newer than the loaded one, and is evicted only once it is finished.
        let is_reloaded = !self.commands.contains_key(&id);
        let bytes = command.txn().map_or(0, |txn| txn.body.bytes.len())
            + command.outcome().map_or(0, |outcome| outcome.len_bytes());
        self.commands.entry(id).or_insert_with(|| Tracked { command, is_scheduled: true, ..Tracked::default() });
        if is_reloaded {
            self.index_invalidation(turn, id);
        }
        for input in held {
            self.take(turn, input);
        }
        if is_reloaded {
            self.loading.reloaded.push_back(id);
            if bytes > RELOADED_BYTES_MAX.get() {
                self.finish(id);
            }
        } else if self.command(id).is_some_and(is_done) {
            self.finish(id);
        }
        let is_full = self.loading.reloaded.len() > RELOADED_MAX.get();
        if is_full && let Some(oldest) = self.loading.reloaded.pop_front() {
            self.evict_if_idle(oldest);
        }
    }
}
