//! Handles Accept, which proposes an execution time and deps, and NotAccept, which proposes invalidation.

use super::update::widened;
use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{Accept, AcceptKind, AcceptOutcome, AcceptReply, NotAccept, ReplyVerb};
use protocol::{Ballot, Command, CommandDiff, Deps, DepsKnown, Hooks, Scope, Status};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_accept(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: Scope, accept: Accept) {
        let id = reply_to.txn_id;
        let ballot = accept.ballot;
        let command = self.record(id);
        if let Some(refusal) = refusal(&command, ballot, Status::PreCommitted) {
            return self.answer(turn, reply_to, refusal, true);
        }
        let is_other_decision = command.status() == Status::PreCommitted
            && (command.promised() == ballot && command.accepted() == ballot
                || command.execute_at() != Some(accept.execute_at));
        if is_other_decision {
            return self.answer(turn, reply_to, rejected_ballot(&command), true);
        }
        self.pauses.on_accept(&command, &accept);
        let (status, known) = match accept.kind {
            AcceptKind::Medium => (Status::AcceptedMedium, DepsKnown::ProposedFixed),
            AcceptKind::Slow => (Status::AcceptedSlow, DepsKnown::Proposed),
        };
        let proposed = accept.deps.slice(|key| self.owns(id, key));
        let diff = CommandDiff {
            status: (command.status() != Status::PreCommitted).then_some(status),
            promised: Some(ballot),
            accepted: Some(ballot),
            execute_at: Some(accept.execute_at),
            deps: Some((known, proposed.clone())),
            ..CommandDiff::default()
        };
        let asked_keys: Vec<_> = proposed.sets().iter().map(|(key, _)| key.clone()).collect();
        // A recovery may name only the uncommitted keys, but the store accepts the proposal at every key of its deps.
        let scope = widened(&scope, &asked_keys).unwrap_or(scope);
        self.update(turn, id, &scope, diff);
        let deps = if id.kind().is_sync_point() {
            Deps::NONE
        } else {
            // The votes reported only the conflicts below the id, but any below the proposed time may execute first.
            self.conflicts(id, &asked_keys, accept.execute_at).0.without(&proposed)
        };
        self.answer(turn, reply_to, success(deps), false);
    }

    pub(super) fn on_not_accept(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: Scope,
        not_accept: NotAccept,
    ) {
        let id = reply_to.txn_id;
        let ballot = not_accept.ballot;
        let command = self.record(id);
        if let Some(refusal) = refusal(&command, ballot, Status::AcceptedSlow) {
            return self.answer(turn, reply_to, refusal, true);
        }
        let diff = CommandDiff {
            status: Some(Status::AcceptedInvalidate),
            promised: Some(ballot),
            accepted: Some(ballot),
            deps: (command.deps_known() != DepsKnown::Unknown).then_some((DepsKnown::Unknown, Deps::NONE)),
            ..CommandDiff::default()
        };
        self.update(turn, id, &scope, diff);
        self.answer(turn, reply_to, success(Deps::NONE), false);
    }
}

/// Returns a refusal if the command's status is beyond `last_open` or it has promised a ballot above `ballot`.
fn refusal(command: &Command, ballot: Ballot, last_open: Status) -> Option<ReplyVerb> {
    if command.status() > last_open {
        return Some(ReplyVerb::AcceptReply(AcceptReply {
            outcome: AcceptOutcome::Superseded,
            promised: (command.promised() > ballot).then_some(command.promised()),
            deps: Deps::NONE,
            committed_at: if command.status() == Status::Invalidated { None } else { command.execute_at() },
        }));
    }
    (command.promised() > ballot).then(|| rejected_ballot(command))
}

fn rejected_ballot(command: &Command) -> ReplyVerb {
    ReplyVerb::AcceptReply(AcceptReply {
        outcome: AcceptOutcome::RejectedBallot,
        promised: Some(command.promised()),
        deps: Deps::NONE,
        committed_at: None,
    })
}

fn success(deps: Deps) -> ReplyVerb {
    ReplyVerb::AcceptReply(AcceptReply { outcome: AcceptOutcome::Success, promised: None, deps, committed_at: None })
}
