//! Handles Commit, which stores a decision, and Stable, which makes its deps final.

use super::{CommandStore, ReadRequest, ReplyTo, Turn};
use protocol::message::{Commit, CommitOutcome, CommitReply, ReplyVerb, Stable, StableKind, StableReply};
use protocol::{Ballot, Command, CommandDiff, Deps, DepsKnown, Hooks, Key, Mutant, Scope, Status, Timestamp, TxnId};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_commit(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: Scope, commit: Commit) {
        let command = self.record(reply_to.txn_id);
        let promised = command.promised();
        let reply = |outcome| ReplyVerb::CommitReply(CommitReply { outcome, promised });
        match self.take_commit(turn, reply_to.txn_id, &scope, &command, commit) {
            Ok(()) => self.answer(turn, reply_to, reply(CommitOutcome::Ok), false),
            Err(outcome) => self.answer(turn, reply_to, reply(outcome), true),
        }
    }

    fn take_commit(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        command: &Command,
        commit: Commit,
    ) -> Result<(), CommitOutcome> {
        if commit.ballot < command.promised() {
            return Err(CommitOutcome::Rejected);
        }
        if self.contradicts(turn, id, command, commit.execute_at) {
            return Err(CommitOutcome::Rejected);
        }
        let is_retransmission = command.status() == Status::Committed && commit.ballot == command.accepted();
        if command.status() >= Status::Stable || is_retransmission {
            return Err(CommitOutcome::AlreadyDone);
        }
        if self.lacks(id, command, commit.txn.is_some(), &commit.deps, scope) {
            return Err(CommitOutcome::Insufficient);
        }
        let diff = CommandDiff {
            status: Some(Status::Committed),
            promised: Some(commit.ballot),
            accepted: Some(commit.ballot),
            txn: if command.txn().is_none() { commit.txn } else { None },
            execute_at: Some(commit.execute_at),
            deps: Some((DepsKnown::Committed, commit.deps.slice(|key| self.owns(id, key)))),
            ..CommandDiff::default()
        };
        self.update(turn, id, scope, diff);
        Ok(())
    }

    pub(super) fn on_stable(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: Scope, stable: Stable) {
        let id = reply_to.txn_id;
        let promised = self.known(reply_to.txn_id).promised();
        let reads = stable.readers.contains(self.config.node);
        let outcome = self.take_stable(turn, id, &scope, stable);
        let is_taken = matches!(outcome, Ok(()) | Err(CommitOutcome::AlreadyDone));
        if reads && is_taken {
            // The read result serves as the reply, so nothing is sent while the read is blocked.
            let reader = ReadRequest { from: reply_to.from, ticket: reply_to.ticket, ballot: reply_to.ballot };
            return self.add_reader(turn, id, reader);
        }
        let is_repeated = outcome.is_err();
        let outcome = outcome.err().unwrap_or(CommitOutcome::Ok);
        self.answer(turn, reply_to, ReplyVerb::StableReply(StableReply { outcome, promised }), is_repeated);
    }

    pub(super) fn take_stable(
        &mut self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        stable: Stable,
    ) -> Result<(), CommitOutcome> {
        let diff = self.stable_step(turn, id, scope, stable)?;
        self.update(turn, id, scope, diff);
        self.schedule(turn.now.mono, id);
        Ok(())
    }

    fn stable_step(
        &self,
        turn: &mut Turn<'_>,
        id: TxnId,
        scope: &Scope,
        stable: Stable,
    ) -> Result<CommandDiff, CommitOutcome> {
        let command = self.known(id);
        // A recovery that has the promise of a privileged coordinator concludes that the fast path was not taken.
        if stable.kind == StableKind::Fast && command.promised() != Ballot::ZERO {
            return Err(CommitOutcome::Rejected);
        }
        if self.contradicts(turn, id, command, stable.execute_at) {
            return Err(CommitOutcome::Rejected);
        }
        if command.status() >= Status::Stable {
            return Err(CommitOutcome::AlreadyDone);
        }
        let is_slow = stable.kind == StableKind::Slow;
        // Deps that were only proposed, or were committed at another ballot, must not become stable.
        if is_slow && !(command.status() == Status::Committed && command.accepted() == stable.ballot) {
            return Err(CommitOutcome::Insufficient);
        }
        let deps = if is_slow { command.deps().clone() } else { stable.deps.slice(|key| self.owns(id, key)) };
        if self.lacks(id, command, stable.txn.is_some(), &deps, scope) {
            return Err(CommitOutcome::Insufficient);
        }
        Ok(CommandDiff {
            status: Some(Status::Stable),
            txn: if command.txn().is_none() { stable.txn } else { None },
            execute_at: Some(stable.execute_at),
            deps: Some((DepsKnown::Known, self.preserve_evidence(command, id, stable.execute_at, deps))),
            ..CommandDiff::default()
        })
    }

    /// Whether committing at `at` contradicts the local decision. If so, the node is stopped.
    pub(super) fn contradicts(&self, turn: &mut Turn<'_>, id: TxnId, command: &Command, at: Timestamp) -> bool {
        let is_other = command.status().is_decided() && command.execute_at() != Some(at);
        if is_other || command.status() == Status::Invalidated {
            let what = format!(
                "received a commit at {at}, but the local state is {:?} at {:?}",
                command.status(),
                command.execute_at()
            );
            self.violation(turn, id, &what);
            return true;
        }
        false
    }

    /// Whether the body, the full route or the deps of any local key are missing.
    pub(super) fn lacks(&self, id: TxnId, command: &Command, brings_txn: bool, deps: &Deps, scope: &Scope) -> bool {
        let is_undefined = command.txn().is_none() && !brings_txn;
        let is_partial = command.route().is_none() && scope.route().is_none();
        let owned = |key: &&Key| self.owns(id, key) && !self.is_below_floor(id, key);
        is_undefined || is_partial || !deps.covers(scope.keys().iter().filter(owned))
    }

    /// Adjusts stable deps at a replica that accepted a recovery's proposal. Each lower id that the proposal lacked is
    /// marked unstable, so that it orders execution but is not recovery evidence.
    ///
    /// The fast path and a recovery of the same transaction may decide different deps. A recovery of `Y < id` must
    /// still find, at a replica of the proposal's quorum, that `id` was decided without `Y`, whichever set arrives
    /// later.
    pub(super) fn preserve_evidence(&self, command: &Command, id: TxnId, at: Timestamp, deps: Deps) -> Deps {
        let has_recovered_proposal = command.accepted() != Ballot::ZERO && command.deps_known() >= DepsKnown::Proposed;
        if !has_recovered_proposal || at != id.as_timestamp() || self.hooks.mutant(Mutant::StableForgetsProposal) {
            return deps;
        }
        deps.mark_unstable(|key, dep| dep < id && !command.deps().at(key).is_some_and(|set| set.contains_stable(dep)))
    }
}
