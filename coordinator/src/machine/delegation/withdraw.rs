//! The round that withdraws a lease.
//!
//! It answers "not applied" if a quorum knows no bundle with the lease. Otherwise it answers "unknown", with the id of the
//! member if a replica has found it.

use crate::machine::subject::{Round, Subject};
use crate::machine::{Env, Transition};
use protocol::message::{ReplyVerb, Verb, Withdraw, Withdrawn};
use protocol::{ClientOutcome, Effect, Hooks, Mutant, NodeId, NotApplied};

/// The phase that collects the replies to [`Withdraw`].
#[derive(Debug)]
pub(in crate::machine) struct Withdrawing {
    pub(in crate::machine) round: Round,
}

impl Withdrawing {
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, withdraw: Withdraw) -> Self {
        let mut round = Round::idle(subject.groups.clone(), env);
        if env.hooks.mutant(Mutant::WithdrawsFromOneReplica) {
            round.tracker = round.tracker.sparing(usize::MAX / 2);
        }
        Self { round: round.begin(subject, env, Verb::Withdraw(withdraw)) }
    }

    pub(in crate::machine) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        match verb {
            ReplyVerb::Withdrawn(Withdrawn { member: txn_id @ Some(_) }) => {
                if let Some(request) = subject.client.take() {
                    env.out.push(Effect::Answer { request, txn_id, outcome: ClientOutcome::Unknown, txn_trace: None });
                }
                return Transition::End;
            }
            ReplyVerb::Withdrawn(_) => self.round.tracker.succeed(from),
            ReplyVerb::Unavailable(_) => self.round.tracker.fail(from),
            _ => return Transition::Stay,
        }
        // The key of a dropped keyspace has no groups.
        if subject.groups.is_empty() || self.round.tracker.is_impossible() {
            subject.answer(env, ClientOutcome::Unknown);
        } else if self.round.tracker.is_reached() {
            subject.answer(env, ClientOutcome::NotApplied(NotApplied::Invalidated));
        } else {
            return Transition::Stay;
        }
        Transition::End
    }

    pub(in crate::machine) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) {
            return Transition::Stay;
        }
        subject.answer(env, ClientOutcome::Unknown);
        Transition::End
    }
}
