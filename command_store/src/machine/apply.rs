//! Handles Apply. An outcome is stored immediately, and applied once its deps are.

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{Apply, ApplyOutcome, ApplyReply, ReplyVerb};
use protocol::{CommandDiff, DepsKnown, Hooks, Mutant, Scope, Status, TxnId};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_apply(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: Scope, apply: Apply) {
        let race = self.known(reply_to.txn_id).promised() > apply.ballot;
        if race && self.has_abandoned_key(reply_to.txn_id) && !self.hooks.mutant(Mutant::LateOutcomeTaken) {
            return;
        }
        let taken = self.take_apply(turn, reply_to.txn_id, &scope, apply);
        let Some(outcome) = taken else { return };
        let is_repeated = outcome != ApplyOutcome::Stored;
        let outcome = match (outcome, self.is_applied(reply_to.txn_id)) {
            // Storing the outcome may also have applied it.
            (ApplyOutcome::Stored, true) => ApplyOutcome::Applied,
            (ApplyOutcome::AlreadyDone, false) => ApplyOutcome::Stored,
            (other, _) => other,
        };
        self.answer(turn, reply_to, ReplyVerb::ApplyReply(ApplyReply { outcome, race }), is_repeated);
    }

    fn is_applied(&self, id: TxnId) -> bool {
        self.commands.get(&id).is_none_or(|tracked| tracked.command.status() >= Status::Applied)
    }

    /// Stores the outcome, and applies it if it is not blocked. Returns `None` if it contradicts the local decision.
    pub(super) fn take_apply(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        mut apply: Apply,
    ) -> Option<ApplyOutcome> {
        let command = self.known(id);
        if self.contradicts(turn, id, command, apply.execute_at) {
            return None;
        }
        if command.status() >= Status::PreApplied {
            return Some(ApplyOutcome::AlreadyDone);
        }
        let is_stable = command.status() == Status::Stable;
        let deps = if is_stable {
            command.deps().clone()
        } else {
            self.preserve_evidence(command, id, apply.execute_at, apply.deps.slice(|key| self.owns(id, key)))
        };
        let trimmed = self.trim_to_floor(id, &deps);
        let has_new_deps = !is_stable || trimmed.is_some();
        let deps = trimmed.unwrap_or(deps);
        if self.lacks(id, command, apply.txn.is_some(), &deps, scope) {
            return Some(ApplyOutcome::Insufficient);
        }
        if let Some(omitted) = &apply.omitted
            && !self.hooks.mutant(Mutant::OmittedValuesLost)
        {
            let whole = command.txn().and_then(|txn| omitted.restore(&apply.outcome, &txn.body.bytes));
            let Some(whole) = whole else { return Some(ApplyOutcome::Insufficient) };
            apply.outcome = whole;
        }
        let is_free = self.is_free_with(id, apply.execute_at, &deps);
        if is_free {
            // Storing and applying in one step saves a journal record.
            self.write_rows(turn, (id, command), apply.execute_at, &apply.outcome, &deps);
        }
        let diff = CommandDiff {
            status: Some(if is_free { Status::Applied } else { Status::PreApplied }),
            txn: if command.txn().is_none() { apply.txn } else { None },
            execute_at: Some(apply.execute_at),
            deps: has_new_deps.then_some((DepsKnown::Known, deps)),
            outcome: Some(apply.outcome),
            ..CommandDiff::default()
        };
        if is_free {
            self.refuse_readers(turn, id);
            self.update(turn, id, scope, diff);
        } else {
            self.update(turn, id, scope, diff);
            self.schedule(turn.now.mono, id);
            self.run_now(turn, id);
            self.watch_outcome(id, turn.now.mono);
        }
        Some(ApplyOutcome::Stored)
    }
}
