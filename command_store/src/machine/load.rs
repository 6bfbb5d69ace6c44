//! Commands that are finished are forgotten, and read back from the log when somebody asks for one.

use super::replay::{can_be_found, is_done};
use super::{Asked, CommandStore, StoreInput, Tracked, Turn};
use crate::cfk::EntryStatus;
use protocol::{Command, Effect, Hooks, Scope, TxnId, invariant};
use std::collections::{BTreeMap, VecDeque};

/// Reloaded commands kept in memory before the oldest is forgotten again.
const RELOADED_MAX: usize = 256;

/// Inputs held for one command that is being loaded; more are dropped, as the network may drop them.
const HELD_MAX: usize = 64;

/// What is being read back.
#[derive(Clone, Debug, Default)]
pub(super) struct Loading {
    held: BTreeMap<TxnId, Vec<StoreInput>>,
    reloaded: VecDeque<TxnId>,
    finished: Vec<TxnId>,
}

impl<H: Hooks> CommandStore<H> {
    /// Lets go of what this input has finished: not before, since its answer may be about the very same command.
    pub(super) fn forget_finished(&mut self) {
        while let Some(id) = self.loading.finished.pop() {
            self.forget(id);
        }
    }

    /// `id` needs no place in memory once the input is done with.
    pub(super) fn finish(&mut self, id: TxnId) {
        self.loading.finished.push(id);
    }

    /// Lets a finished command go from memory; its entries at its keys stay.
    fn forget(&mut self, id: TxnId) {
        let must_stay = |tracked: &Tracked| !tracked.readers.is_empty() || !can_be_found(&tracked.command);
        if self.config.evict && !self.commands.get(&id).is_some_and(must_stay) {
            let evicted = self.commands.remove(&id);
            invariant!(
                self.hooks.is_planted() || evicted.is_none_or(|tracked| tracked.waiting_on.is_empty()),
                "{id} was evicted while waiting for its deps"
            );
        }
    }

    /// Lets `id` go from memory at once if nothing is left to be done about it; whether it has. For a host short of memory.
    pub fn evict(&mut self, id: TxnId) -> bool {
        let is_idle = |tracked: &Tracked| {
            is_done(&tracked.command) && tracked.readers.is_empty() && can_be_found(&tracked.command)
        };
        self.commands.get(&id).is_some_and(is_idle) && self.commands.remove(&id).is_some()
    }

    /// Whether `id` is finished here and no longer in memory.
    pub(super) fn must_load(&self, id: TxnId, scope: &Scope) -> bool {
        if self.commands.contains_key(&id) {
            return false;
        }
        if scope.is_nowhere() {
            // without a key only the log can tell whether it was ever heard of
            return true;
        }
        // there are entries at own keys only
        let entry = |key| self.keys.get(key).and_then(|cfk| cfk.get(id));
        scope.keys().iter().any(|key| entry(key).is_some_and(|e| e.status > EntryStatus::Transitive))
    }

    /// Holds `input` until its command is back.
    pub(super) fn load_first(&mut self, turn: &mut Turn<'_>, input: StoreInput) {
        let id = match &input {
            StoreInput::Request { request, .. } => request.txn_id,
            StoreInput::Propagate(propagate) => propagate.txn_id,
            StoreInput::Rewrite { txn_id } => *txn_id,
            StoreInput::Rows { .. }
            | StoreInput::RewriteBounds
            | StoreInput::RowsListed { .. }
            | StoreInput::RowsFetched { .. }
            | StoreInput::Loaded { .. }
            | StoreInput::InformDurable(_)
            | StoreInput::PeerChanged(_) => return,
        };
        let held = self.loading.held.entry(id).or_insert_with(|| {
            turn.out.push(Effect::Load { txn_id: id });
            Vec::new()
        });
        if held.len() < HELD_MAX || matches!(input, StoreInput::Rewrite { .. }) {
            held.push(input);
        }
    }

    /// How many transactions are being read back to be written anew.
    pub fn rewrites_left(&self) -> usize {
        let held = self.loading.held.values().flatten();
        held.filter(|input| matches!(input, StoreInput::Rewrite { .. })).count()
    }

    /// The log has nothing of it: it was never heard of, or it was settled and given up while it was looked for.
    fn answer_unheard(&mut self, turn: &mut Turn<'_>, held: Vec<StoreInput>) {
        for input in held {
            let StoreInput::Request { from, ticket, request } = input else { continue };
            if self.is_forgotten(request.txn_id, &request.scope) {
                let asked = Asked { from, ticket, txn_id: request.txn_id, ballot: request.verb.ballot() };
                self.answer_forgotten(turn, asked, &request);
            } else {
                self.serve(turn, from, ticket, request);
            }
        }
    }

    /// It was settled before it was read, and the log had not given it up yet: whoever asks by the id alone is told what is there. None
    /// of `held` leads to another reading.
    fn answer_forgotten_record(&mut self, turn: &mut Turn<'_>, id: TxnId, command: Command, held: Vec<StoreInput>) {
        for input in held {
            match input {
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

    pub(super) fn on_loaded(&mut self, turn: &mut Turn<'_>, id: TxnId, command: Command) {
        let held = self.loading.held.remove(&id).unwrap_or_default();
        // every record begins with its scope: what is left of one whose beginning was given up says nothing
        if command.scope().is_none() && !self.commands.contains_key(&id) {
            return self.answer_unheard(turn, held);
        }
        if command.scope().is_some_and(|scope| self.is_forgotten(id, scope)) {
            return self.answer_forgotten_record(turn, id, command, held);
        }
        // one that came to life while the log was asked for it is under way, and must not be let go like a finished one
        let is_reloaded = !self.commands.contains_key(&id);
        self.commands.entry(id).or_insert_with(|| Tracked { command, is_scheduled: true, ..Tracked::default() });
        for input in held {
            self.take(turn, input);
        }
        if is_reloaded {
            self.loading.reloaded.push_back(id);
        }
        let is_full = self.loading.reloaded.len() > RELOADED_MAX;
        if is_full && let Some(oldest) = self.loading.reloaded.pop_front() {
            self.forget(oldest);
        }
    }
}
