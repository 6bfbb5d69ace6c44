//! Pauses a recovery until conflicting transactions are decided.

use super::invalidate::NotAccepting;
use super::recover::{RecoveredState, propose_at_id};
use super::subject::Subject;
use super::{Env, Phase, Transition};
use protocol::message::{AwaitUntil, AwaitVerdict, Message, RecoverAwait, RecoverAwaitReply, Request, Verb};
use protocol::{
    Deps, Hooks, Key, Micros, NodeSet, NotApplied, Note, Participants, RecoveryBranch, Scope, TxnId, invariant,
};

/// A conflicting transaction to wait for, and the shared keys for which no replica has replied yet.
#[derive(Clone, Debug)]
pub(super) struct AwaitedConflict {
    id: TxnId,
    until: AwaitUntil,
    uncovered: Vec<Key>,
}

impl AwaitedConflict {
    pub(super) fn new(id: TxnId, until: AwaitUntil, keys: Vec<Key>) -> Self {
        Self { id, until, uncovered: keys }
    }
}

/// What the recovery does after the wait.
#[derive(Clone, Debug)]
pub(super) enum AfterAwait {
    /// Propose execution at the transaction id, or invalidate if any verdict is `Reject`.
    ProposeAtId(Deps),
    /// Continue from the recovered state, ignoring the verdicts.
    Finish(Box<RecoveredState>),
}

/// The phase that waits for `RecoverAwait` replies.
#[derive(Debug)]
pub(super) struct Awaiting {
    waits: Vec<AwaitedConflict>,
    then: AfterAwait,
    attempt: u32,
    pub(super) due: Micros,
}

impl Awaiting {
    pub(super) fn start<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        waits: Vec<AwaitedConflict>,
        then: AfterAwait,
    ) -> Transition {
        invariant!(!waits.is_empty(), "a recovery that awaits no transaction would get no reply");
        let phase = Self { waits, then, attempt: 1, due: env.now.mono + env.config.rpc_timeout };
        phase.send(subject, env);
        Transition::Enter(Phase::Await(phase))
    }

    fn send<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        for wait in self.waits.iter().filter(|wait| !wait.uncovered.is_empty()) {
            let groups = subject.groups_of(&wait.uncovered);
            let to = groups.iter().fold(NodeSet::new(), |all, group| all.union(&group.nodes));
            let scope = Scope::Part(Participants::of_keys(wait.uncovered.clone()));
            let verb = Verb::RecoverAwait(RecoverAwait { ballot: subject.ballot, awaited: wait.id, until: wait.until });
            env.send(to, Message::Request(Request { txn_id: subject.txn_id, scope, verb }));
        }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        reply: RecoverAwaitReply,
    ) -> Transition {
        if matches!(self.then, AfterAwait::ProposeAtId(_)) {
            match reply.verdict {
                AwaitVerdict::Accept => {}
                AwaitVerdict::Reject => {
                    env.note(Note::Recovery(RecoveryBranch::AwaitedThenRejected));
                    return NotAccepting::start(subject, env, NotApplied::Invalidated);
                }
                AwaitVerdict::Unknown => {
                    env.note(Note::Recovery(RecoveryBranch::AwaitedUnknown));
                    return subject.restart(env);
                }
            }
        }
        for wait in self.waits.iter_mut().filter(|wait| wait.id == reply.awaited) {
            wait.uncovered.retain(|key| reply.covering.keys().binary_search(key).is_err());
        }
        self.waits.retain(|wait| !wait.uncovered.is_empty());
        if !self.waits.is_empty() {
            return Transition::Stay;
        }
        subject.has_waited_long = self.attempt > 1;
        match std::mem::replace(&mut self.then, AfterAwait::ProposeAtId(Deps::NONE)) {
            AfterAwait::ProposeAtId(deps) => {
                env.note(Note::Recovery(RecoveryBranch::AwaitedThenProposed));
                propose_at_id(subject, env, deps)
            }
            AfterAwait::Finish(found) => found.finish(subject, env),
        }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.attempt > env.config.attempts_max * 2 {
            return subject.preempted(env);
        }
        self.attempt += 1;
        self.due = env.now.mono + subject.timeout(env, self.attempt);
        self.send(subject, env);
        Transition::Stay
    }
}
