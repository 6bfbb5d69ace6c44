//! Looks up a transaction's outcome by id alone, by asking every store of every node.
//!
//! A reply with the outcome ends the lookup. A reply with the route turns it into an ordinary progress check. A
//! transaction that no node knows cannot take effect once every node has raised its admission watermark above the id.
//! Its age decides only when they are asked to, because their clocks may be behind the coordinator's.
//!
//! The lookup does not invalidate an unknown id, because a promise without keys could never be garbage-collected.

use super::bundles::outcome_of_member;
use super::delegation::is_deadline_id;
use super::inquire::Inquiring;
use super::subject::Subject;
use super::{Coordinator, Env, Phase, Transition};
use protocol::message::{CheckStatus, CheckStatusReply, SliceReport, Verb};
use protocol::{
    Ballot, ClientOutcome, Effect, Effects, Epoch, Hlc, Hooks, Micros, NodeClock, NodeId, NodeSet, NotApplied, Now,
    Path, RequestId, Status, TxnId, Waits,
};

/// A client's outcome lookup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lookup {
    pub(super) request: RequestId,
    pub(super) txn_id: TxnId,
    pub(super) deadline: Micros,
}

/// The ids that every node has promised to reject unless it has voted on them already.
#[derive(Debug, Default)]
pub(super) struct Closure {
    /// They are below this, and of no later epoch.
    pub(super) bound: (Hlc, Epoch),
    /// The highest id for which a lookup has needed that promise in this turn.
    pub(super) wanted: Option<Hlc>,
}

impl Lookup {
    fn answer_unknown(self, out: &mut Effects) {
        self.answer(out, ClientOutcome::Unknown);
    }

    fn answer(self, out: &mut Effects, outcome: ClientOutcome) {
        let Self { request, txn_id, .. } = self;
        out.push(Effect::Answer { request, txn_id: Some(txn_id), outcome, txn_trace: None });
    }
}

impl<H: Hooks> Coordinator<H> {
    /// Starts a lookup, or answers "unknown" if the node is overloaded or cannot issue a ballot.
    fn ask(&mut self, turn: (Now, &NodeClock), out: &mut Effects, lookup: Lookup) {
        let Lookup { request, txn_id, deadline } = lookup;
        let ballot = match turn.1.ballot(turn.0, Ballot::ZERO) {
            Some(ballot) if self.live_count < self.config.in_flight_max => ballot,
            _ => return lookup.answer_unknown(out),
        };
        self.live_count += 1;
        let subject = Subject::asked_for(txn_id, ballot, request, deadline);
        self.open(turn, out, subject, |subject, env| Phase::Locate(Locating::start(subject, env)));
    }

    /// Starts the queued lookups whose transaction has no local coordination, and times out the others when due.
    pub(super) fn start_queued_lookups(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        for lookup in std::mem::take(&mut self.lookups) {
            if is_deadline_id(lookup.txn_id) {
                // The replicas know no such id, although the transaction may have taken effect.
                lookup.answer_unknown(out);
                continue;
            }
            // The existing coordination may be another lookup of the same id.
            if !self.coordinations.contains_key(&protocol::bundle::split_id(lookup.txn_id).0) {
                self.ask(turn, out, lookup);
            } else if let Some(outcome) = self.outcome_in_split_bundle(lookup.txn_id) {
                lookup.answer(out, outcome);
            } else if turn.0.mono < lookup.deadline {
                self.lookups.push(lookup);
            } else {
                lookup.answer_unknown(out);
            }
        }
    }

    /// The outcome of the member `id`, if this node has split its bundle and executed its part.
    fn outcome_in_split_bundle(&self, id: TxnId) -> Option<ClientOutcome> {
        let (bundle, index) = protocol::bundle::split_id(id);
        let Phase::Execute(phase) = &self.coordinations.get(&bundle)?.phase else { return None };
        Some(outcome_of_member(phase.outcome_with_member(index?)?, index?))
    }
}

/// The phase that asks all nodes for a transaction's status.
#[derive(Debug)]
pub(super) struct Locating {
    heard: NodeSet,
    unreachable: NodeSet,
    is_coordinated: bool,
    is_truncated: bool,
    /// Whether the transaction was older than `unheard_after` when this round started.
    is_old: bool,
    /// Whether all nodes had stopped admitting it by then.
    is_closed: bool,
    pub(super) due: Micros,
}

impl Locating {
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>) -> Self {
        let age = env.hlc.read(env.now).0.saturating_sub(subject.txn_id.hlc().0);
        let (closed_before, closed_epoch) = env.closure.bound;
        let phase = Self {
            heard: NodeSet::new(),
            unreachable: NodeSet::new(),
            is_coordinated: false,
            is_truncated: false,
            is_old: age > env.config.unheard_after.0,
            is_closed: subject.txn_id.hlc() < closed_before && subject.txn_id.epoch() <= closed_epoch,
            due: (env.now.mono + env.config.rpc_timeout).min(subject.deadline),
        };
        phase.send(subject, env);
        phase
    }

    /// The reachable nodes that have not replied.
    fn silent<H>(&self, env: &Env<'_, H>) -> NodeSet {
        env.config.topology.voters().without(&self.heard).without(&self.unreachable)
    }

    fn send<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        env.send(self.silent(env), subject.request(Verb::CheckStatus(CheckStatus { ballot: subject.ballot })));
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: CheckStatusReply,
    ) -> Transition {
        self.heard.insert(from);
        self.is_coordinated |= reply.is_coordinating;
        if let Some(outcome) = reply.slices.iter().find_map(ended) {
            subject.answer(env, outcome);
            return Transition::End;
        }
        if let Some(route) = reply.slices.iter().find_map(|slice| slice.route.as_ref()) {
            // Replies to the lookup must not count in the inquiry: they name no keys, and a store that has never had the
            // transaction may report it as truncated.
            let Some(ballot) = env.hlc.ballot(env.now, subject.ballot) else {
                subject.answer(env, ClientOutcome::Unknown);
                return Transition::End;
            };
            subject.ballot = ballot;
            env.learn_route(subject, route);
            return Transition::Enter(Phase::Inquire(Inquiring::start(subject, env)));
        }
        self.is_truncated |= reply.slices.iter().any(|slice| slice.status == Status::Truncated);
        self.conclude_if_all_heard(subject, env)
    }

    /// Stops waiting for `from`, which is unreachable.
    pub(super) fn on_unavailable<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
    ) -> Transition {
        self.unreachable.insert(from);
        self.conclude_if_all_heard(subject, env)
    }

    /// Answers the client once all nodes have replied without an outcome or a route.
    fn conclude_if_all_heard<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if !self.silent(env).is_empty() || self.is_coordinated {
            return Transition::Stay;
        }
        let outcome = match (self.is_truncated, self.unreachable.is_empty()) {
            // An unreachable node may have the record.
            (_, false) => ClientOutcome::Unknown,
            (true, true) => ClientOutcome::Forgotten,
            (false, true) if self.is_closed => ClientOutcome::NotApplied(NotApplied::Unheard),
            (false, true) => {
                if self.is_old {
                    env.closure.wanted = env.closure.wanted.max(Some(subject.txn_id.hlc()));
                }
                return Transition::Stay;
            }
        };
        subject.answer(env, outcome);
        Transition::End
    }

    /// Asks all nodes again under a new ballot, because their earlier replies may be out of date.
    pub(super) fn on_timer<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        match env.hlc.ballot(env.now, subject.ballot) {
            Some(ballot) if env.now.mono < subject.deadline => {
                subject.ballot = ballot;
                Transition::Enter(Phase::Locate(Self::start(subject, env)))
            }
            _ => {
                subject.answer(env, ClientOutcome::Unknown);
                Transition::End
            }
        }
    }
}

/// The final outcome in `slice`, if it has one.
fn ended(slice: &SliceReport) -> Option<ClientOutcome> {
    match (slice.status, &slice.outcome, slice.execute_at) {
        (Status::Invalidated, ..) => Some(ClientOutcome::NotApplied(NotApplied::Invalidated)),
        (_, Some(outcome), Some(at)) => Some(ClientOutcome::Applied {
            result: outcome.result.clone(),
            path: Path::Recovery,
            at,
            waits: Waits::default(),
        }),
        _ => None,
    }
}
