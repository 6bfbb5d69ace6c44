//! Replies to the client, and handles preemption by a higher ballot.

use super::bundles::outcome_of_member;
use super::inquire::Inquiring;
use super::outcomes::FinalOutcome;
use super::queues::Arrival;
use super::recover::Recovering;
use super::subject::Subject;
use super::{Env, Phase, Transition};
use protocol::stamp::Objection;
use protocol::{ClientOutcome, Effect, Hooks, Micros, Mutant, NotApplied, Note, Outcome, Path, Timestamp, TxnKind};
use std::sync::Arc;

/// Maximum consecutive recovery restarts. After that, the progress log retries later.
const RESTARTS_MAX: u32 = 3;

impl Subject {
    /// Sends `outcome` to the client, unless the client has already been answered.
    pub(super) fn answer<H: Hooks>(&mut self, env: &mut Env<'_, H>, outcome: ClientOutcome) {
        if !self.members.is_empty() {
            return self.answer_members(env, &outcome, u32::MAX);
        }
        let Some(request) = self.client.take() else { return };
        let mut txn_trace = self.txn_trace.take();
        if let Some(txn_trace) = &mut txn_trace {
            txn_trace.end(env.now.mono);
        }
        let (txn_id, outcome) = match self.asked_member {
            Some(index) => (protocol::bundle::member_id(self.txn_id, index), outcome_of_member(outcome, index)),
            None => (self.txn_id, outcome),
        };
        env.out.push(Effect::Answer { request, txn_id: Some(txn_id), outcome, txn_trace });
    }

    /// Records the start of a phase in the trace, if the client requested one.
    pub(super) fn enter(&mut self, phase: &Phase, now: Micros) {
        if let Some(txn_trace) = &mut self.txn_trace {
            txn_trace.enter(phase.name(), now);
        }
    }

    /// When the waiting client times out, regardless of the phase. Never, if there is no client or no transaction body.
    pub(super) fn client_timeout(&self) -> Micros {
        if self.client.is_some() && self.txn.is_some() { self.first_deadline } else { Micros(u64::MAX) }
    }

    /// Answers the client if its deadline has passed. The coordination continues, and its outcome is retained for
    /// lookups.
    pub(super) fn time_out_client<H: Hooks>(&mut self, env: &mut Env<'_, H>) {
        if self.client_timeout() > env.now.mono {
            return;
        }
        let outcome = if self.txn_id.kind() == TxnKind::EphemeralRead {
            // An ephemeral read has no effects, so it can always be reported as not applied.
            ClientOutcome::NotApplied(NotApplied::Unavailable)
        } else {
            env.outcomes.track_unresolved(self, env.now.mono);
            ClientOutcome::Unknown
        };
        if self.members.is_empty() {
            return self.answer(env, outcome);
        }
        let late = self.waiting_members().filter(|(_, member)| member.deadline <= env.now.mono);
        let late = late.fold(0, |members, (index, _)| members | 1 << index);
        self.answer_members(env, &outcome, late);
    }

    /// Reports that the transaction executed at `at`. If no client is waiting, retains the outcome for a later lookup.
    pub(super) fn applied<H: Hooks>(
        &mut self,
        env: &mut Env<'_, H>,
        at: Timestamp,
        outcome: &Arc<Outcome>,
        path: Path,
    ) {
        if self.client.is_some() {
            let waits = self.stopwatch.waits(env.now.mono);
            self.answer(env, ClientOutcome::Applied { result: outcome.result.clone(), path, at, waits });
        } else {
            self.keep(env, FinalOutcome::Applied(at, outcome.clone()));
        }
    }

    /// Reports that the transaction never executes, like [`Subject::applied`], unless it can be retried under a new id.
    pub(super) fn not_applied<H: Hooks>(&mut self, env: &mut Env<'_, H>, why: NotApplied) {
        if let Some(arrival) = self.retry(env, &why) {
            env.note(Note::BegunAgain);
            let request = arrival.request;
            let body = arrival.body.clone();
            env.out.push(Effect::Again { request, txn_id: self.txn_id, body });
            env.retries.push(arrival);
        } else if self.client.is_some() {
            self.answer(env, ClientOutcome::NotApplied(why));
        } else {
            self.keep(env, FinalOutcome::Invalidated);
        }
    }

    /// Returns a retry of a client transaction that another node invalidated as abandoned, whose id was too old, that
    /// began in an outdated topology, or that met an unfinished write of its client. This saves the client a resend.
    ///
    /// Any other transaction is not retried, because the retry would fail in the same way.
    fn retry<H>(&mut self, env: &Env<'_, H>, why: &NotApplied) -> Option<Arrival> {
        let is_in_time = env.now.mono + Micros(env.config.client_deadline.0 / 2) < self.deadline;
        let was_overtaken = *why == NotApplied::Invalidated && !self.highest_promise.is_zero();
        // The rejection has advanced the clock. A resend after a pause would find it behind again.
        let was_too_old = *why == NotApplied::Rejected;
        let is_outdated = matches!(why, NotApplied::Invalidated | NotApplied::Rejected)
            && env.config.topology.is_outdated(self.txn_id.epoch(), self.scope.keys());
        // With a higher id, the write waits for its rival.
        let has_rival = *why == NotApplied::Objected(Objection::Unfinished);
        let is_wanted = is_outdated || has_rival || ((was_overtaken || was_too_old) && !self.is_retry);
        if is_wanted && is_in_time { self.arrive_again(env) } else { None }
    }

    /// Takes the client's request, to begin it under a new id.
    pub(super) fn arrive_again<H>(&mut self, env: &Env<'_, H>) -> Option<Arrival> {
        // The members of a bundle run again apart.
        if !self.holds_slots || !self.members.is_empty() {
            return None;
        }
        let keys = self.scope.route()?.keys().to_vec();
        let body = self.txn.as_ref()?.body.clone();
        Some(Arrival {
            request: self.client.take()?,
            kind: self.txn_id.kind(),
            keys,
            body,
            stamp: self.stamp.take(),
            txn_trace: self.txn_trace.take().map(|txn_trace| Box::new(txn_trace.begin_again())),
            arrived_at: env.now.mono,
            deadline: self.deadline,
            is_retry: true,
            was_bundled: false,
            is_ephemeral: false,
            class: None,
            held: 0,
        })
    }

    fn keep<H>(&self, env: &mut Env<'_, H>, outcome: FinalOutcome) {
        env.outcomes.keep(self.txn_id, outcome, env.now.mono, env.config.outcome_retention);
    }

    /// Handles preemption by a higher ballot: stops driving the transaction, and polls for its outcome if a client is
    /// waiting.
    pub(super) fn preempted<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Transition {
        env.note(Note::Preempted);
        // The higher ballot may be as old as the wait, and its owner gone. Other recoveries wait for this one in turn, so
        // a back-off here would be paid for each link of that chain.
        if std::mem::take(&mut self.has_waited_long) {
            return self.restart(env);
        }
        // Two recoveries that outbid each other at once would never finish.
        let skips_backoff = env.hooks.mutant(Mutant::NoBackOff) && !self.ballot.is_zero();
        if skips_backoff && let Some(step) = self.begin_recovery(env) {
            return step;
        }
        self.leave_to_others(env)
    }

    /// Ends the coordination, or switches to polling for the outcome if a client is still waiting.
    pub(super) fn leave_to_others<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Transition {
        if self.client.is_some() && env.now.mono < self.deadline {
            return Transition::Enter(Phase::Inquire(Inquiring::start(self, env)));
        }
        self.answer(env, ClientOutcome::Unknown);
        Transition::End
    }

    /// Starts recovery at a ballot above all known ones.
    pub(super) fn recover<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Transition {
        self.begin_recovery(env).unwrap_or_else(|| self.preempted(env))
    }

    /// Starts recovery. Returns `None` if the route or body is unknown, or if the clock cannot issue a ballot.
    pub(super) fn begin_recovery<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Option<Transition> {
        let is_recoverable = self.scope.route().is_some() && self.txn.is_some();
        let ballot = env.ballot_above(self.ballot.max(self.highest_promise))?;
        if !is_recoverable {
            return None;
        }
        self.ballot = ballot;
        self.has_waited_long = false;
        Some(Transition::Enter(Phase::Recover(Recovering::start(self, env))))
    }

    /// Restarts recovery, at most `RESTARTS_MAX` times.
    pub(super) fn restart<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Transition {
        self.restarts += 1;
        if self.restarts > RESTARTS_MAX { self.preempted(env) } else { self.recover(env) }
    }
}
