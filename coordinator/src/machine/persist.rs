//! Sends the outcome to all replicas, and notifies them once a quorum of every shard has stored it.

use super::filling::SPANNING_FACTOR;
use super::subject::{Round, Subject};
use super::{Env, Phase, Transition};
use protocol::excerpt::{self, Omitted};
use protocol::message::{Apply, ApplyOutcome, ApplyReply, Verb};
use protocol::{Deps, Hooks, Micros, Mutant, NodeId, Outcome, Path, Timestamp, invariant};
use std::sync::Arc;

/// The longest delay of `InformDurable` for a transaction that has so many deps at one key, or is so large.
const PROMPT_NOTICE_DELAY: Micros = Micros::from_millis(5);
const HOT_KEY_DEPS: usize = 4;
const LARGE_BYTES: usize = 64 << 10;

/// Bytes cost more between regions, so Apply leaves out shorter values if it has a distant recipient.
const DISTANT_OMITTED_MIN: usize = 128;

/// The phase that waits for replicas to store the outcome. The client has already been answered.
#[derive(Debug)]
pub(super) struct Persisting {
    execute_at: Timestamp,
    deps: Deps,
    outcome: Arc<Outcome>,
    is_announced: bool,
    pub(super) round: Round,
}

impl Persisting {
    pub(super) fn start<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        execute_at: Timestamp,
        deps: Deps,
        outcome: Arc<Outcome>,
    ) -> Transition {
        if subject.client.is_some() || env.outcomes.is_unresolved(subject.txn_id) {
            // Another coordinator executed the transaction, and this node has just learned the outcome.
            subject.applied(env, execute_at, &outcome, Path::Recovery);
        }
        invariant!(subject.client.is_none(), "the client of {} does not wait for Apply", subject.txn_id);
        subject.outcome_bytes = outcome.len_bytes();
        let is_recovery = !subject.ballot.is_zero();
        let round = Round::idle(subject.groups.clone(), env);
        let mut phase = Self { execute_at, deps, outcome, is_announced: false, round };
        let apply = phase.apply(subject, is_recovery);
        if is_recovery {
            phase.round = phase.round.begin(subject, env, apply);
        } else {
            phase.send_shortened(subject, env);
            phase.round = phase.round.begun(subject, env, apply);
        }
        if subject.groups.len() > 1 {
            env.durable.send_with_apply(&subject.replicas(), env.now.mono - env.config.inform_delay, env.out);
        }
        let learners = subject.learners(env);
        if !learners.is_empty() {
            // A learner that misses this message fetches the outcome after the next sync point.
            env.send(learners, subject.request(phase.apply(subject, true)));
        }
        Transition::Enter(Phase::Persist(phase))
    }

    /// Leaves out the values that the replicas have from PreAccept, and the deps at the keys of other groups. A replica
    /// that needs more says so, and then gets everything.
    fn send_shortened<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        let replicas = self.round.tracker.nodes();
        let has_peers = replicas.iter().any(|node| node != env.config.node);
        let body = subject.txn.as_ref().filter(|_| has_peers).map_or(&[][..], |txn| &txn.body.bytes[..]);
        let mut length_min = env.config.omitted_bytes_min;
        if env.laggards.distances().farthest_of(&replicas) > Micros(0) {
            length_min = length_min.min(DISTANT_OMITTED_MIN);
        }
        let (outcome, omitted) = match excerpt::shorten_outcome(&self.outcome, body, length_min) {
            Some((shortened, excerpts)) => (Arc::new(shortened), Some(Omitted::new(excerpts))),
            None => (self.outcome.clone(), None),
        };
        let apply = Apply {
            ballot: subject.ballot,
            execute_at: self.execute_at,
            deps: Deps::NONE,
            outcome,
            txn: None,
            omitted,
        };
        if !has_disjoint_groups(subject, env) {
            return env.send(replicas, subject.request(Verb::Apply(Apply { deps: self.deps.clone(), ..apply })));
        }
        for group in subject.groups.iter() {
            let mut deps = self.deps.slice(|key| group.keys.binary_search(key).is_ok());
            if env.hooks.mutant(Mutant::ApplyOmitsDeps) {
                deps = deps.without(&self.deps);
            }
            env.send(group.nodes.clone(), subject.request(Verb::Apply(Apply { deps, ..apply.clone() })));
        }
    }

    fn apply(&self, subject: &Subject, with_txn: bool) -> Verb {
        Verb::Apply(Apply {
            ballot: subject.ballot,
            execute_at: self.execute_at,
            deps: self.deps.clone(),
            outcome: self.outcome.clone(),
            txn: if with_txn { subject.txn.clone() } else { None },
            omitted: None,
        })
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: ApplyReply,
    ) -> Transition {
        match reply.outcome {
            ApplyOutcome::Insufficient => {
                let whole = self.apply(subject, true);
                self.round.send_to(subject, env, from, whole);
            }
            // The replica stored the outcome, but has promised a higher ballot, so it does not count towards
            // durability.
            _ if reply.race => self.round.tracker.fail(from),
            _ => self.round.tracker.succeed(from),
        }
        if self.round.tracker.is_reached() && !self.is_announced {
            self.is_announced = true;
            let to = subject.replicas().union(&subject.learners(env));
            let delay = self.notice_delay(subject, env.config.inform_delay);
            env.durable.add(&to, subject.txn_id, env.now.mono, delay, env.out);
        }
        if self.round.tracker.is_complete() { Transition::End } else { Transition::Stay }
    }

    /// How long `InformDurable` may wait for others. Until it arrives, the transaction stays in the replicas' memory and
    /// among the deps at its keys.
    fn notice_delay(&self, subject: &Subject, of_one_set: Micros) -> Micros {
        // A coordinator has fewer transactions with each replica outside its own set, so their batches fill more slowly.
        let spans_sets = subject.groups.iter().any(|group| group.nodes != subject.groups[0].nodes);
        let longest = if spans_sets { Micros(SPANNING_FACTOR * of_one_set.0) } else { of_one_set };
        let has_hot_key = self.deps.sets().iter().any(|(_, set)| set.as_slice().len() >= HOT_KEY_DEPS);
        if has_hot_key || subject.bytes() >= LARGE_BYTES { longest.min(PROMPT_NOTICE_DELAY) } else { longest }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        // Once the outcome is durable, a replica that missed it fetches it through its progress log.
        if !self.is_announced && self.round.repeat(subject, env) { Transition::Stay } else { Transition::End }
    }
}

/// Whether the transaction has several groups, and each replica needs only the keys of one. A voter of one key may be a
/// learner of another.
fn has_disjoint_groups<H>(subject: &Subject, env: &Env<'_, H>) -> bool {
    subject.groups.len() > 1
        && subject.groups.iter().map(|group| group.nodes.len()).sum::<usize>() == subject.replicas().len()
        && env.config.topology.learners(subject.txn_id.epoch(), subject.scope.keys()).is_empty()
}
