//! Polls replicas with `CheckStatus` to learn whether a transaction is decided, has an active coordinator, or needs
//! recovery or invalidation.
//!
//! A node repeats CheckStatus once it has learned the transaction's route. A reply covers only the stores that were
//! asked, and the first request may have missed some.

use super::execute::{Decision, Executing};
use super::invalidate::{Invalidating, commit_invalidate};
use super::subject::Subject;
use super::{Env, Phase, Transition, lost};
use crate::tracker::QuorumTracker;
use protocol::message::{Apply, CheckStatus, CheckStatusReply, SliceReport, Stable, StableKind, Verb};
use protocol::{
    Ballot, ClientOutcome, Deps, DepsKnown, Durability, Effect, Hooks, Key, Learned, Micros, Mutant, NodeId, NodeSet,
    NotApplied, Path, Propagate, Status, Txn,
};

/// A poll waits one more RPC timeout for this many bytes of the body and the outcome, up to [`LONGER_WAITS_MAX`].
const BYTES_PER_WAIT: usize = 512 << 10;
const LONGER_WAITS_MAX: usize = 15;

/// When to ask again. Every reply has the body, so early repeats for a large one would fill the links that they wait for.
fn next_poll<H>(subject: &Subject, env: &Env<'_, H>) -> Micros {
    let due = env.now.mono + env.config.rpc_timeout;
    let waits = (subject.bytes() / BYTES_PER_WAIT).min(LONGER_WAITS_MAX);
    let later = env.now.mono + subject.timeout(env, 1) + Micros(env.config.rpc_timeout.0 * waits as u64);
    if subject.client.is_some() { subject.deadline.clamp(due, later) } else { later }
}

/// Whether to wait for `node` after a quorum has replied. A regular check gives a slow coordinator the time to say that
/// it is still working. It also needs the local stores, which may be the last that have the transaction.
fn is_awaited<H>(subject: &Subject, env: &Env<'_, H>, node: NodeId) -> bool {
    let suspicions = env.laggards.suspicions();
    let is_needed = (node == subject.last_coordinator() || node == env.config.node) && !subject.is_early_check;
    !suspicions.failed.contains(node) && (is_needed || !suspicions.slow_voters.contains(node))
}

/// The phase that collects `CheckStatus` replies.
#[derive(Debug)]
pub(super) struct Inquiring {
    tracker: QuorumTracker,
    heard: NodeSet,
    unreachable: NodeSet,
    /// The only node asked at first. Cleared if it does not supply the final outcome.
    only: Option<NodeId>,
    slices: Vec<SliceReport>,
    is_coordinated: bool,
    /// Whether the request covered the full route. If not, it is repeated once the route is known.
    is_full: bool,
    /// The keys at which a replica had reported the transaction as truncated before this round started.
    truncated_before: Option<Vec<Key>>,
    attempt: u32,
    pub(super) due: Micros,
}

impl Inquiring {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Self {
        subject.drop_lost_groups(env, &subject.marked_keys(env));
        let due = next_poll(subject, env);
        let phase = Self { attempt: 1, due, ..Self::blank(subject) };
        phase.send(subject, env);
        phase
    }

    /// Asks a single peer first. If this node merely missed the transaction, any peer knows the outcome.
    pub(super) fn start_with_one<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Self {
        subject.drop_lost_groups(env, &subject.marked_keys(env));
        let due = env.now.mono + env.config.slow_read;
        let mut phase = Self { attempt: 1, due, ..Self::blank(subject) };
        let own = env.config.node;
        let original = subject.txn_id.node();
        let slow = &env.laggards.suspicions().slow_voters;
        let peers = phase.asked(subject, env).without(slow);
        phase.only = peers.iter().filter(|node| *node != own).min_by_key(|node| *node != original);
        phase.send(subject, env);
        phase
    }

    /// All replicas plus the original coordinator, which need not be a replica. A learner may be the only one that
    /// still waits for the transaction.
    fn asked<H>(&self, subject: &Subject, env: &Env<'_, H>) -> NodeSet {
        let mut asked = subject.replicas().union(&subject.learners(env));
        asked.insert(subject.txn_id.node());
        asked
    }

    fn send<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        let is_asked = |node: &NodeId| self.only.is_none_or(|only| only == *node) && !self.heard.contains(*node);
        let to = self.asked(subject, env).iter().filter(is_asked).collect();
        env.send(to, subject.request(Verb::CheckStatus(CheckStatus { ballot: subject.ballot })));
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: CheckStatusReply,
    ) -> Transition {
        if !self.heard.insert(from) {
            return Transition::Stay;
        }
        self.tracker.succeed(from);
        self.is_coordinated |= reply.is_coordinating;
        for slice in reply.slices {
            subject.heard_promise(slice.promised);
            if let Some(route) = &slice.route {
                env.learn_route(subject, route);
            }
            if subject.txn.is_none() {
                subject.txn = slice.txn.clone();
            }
            if let Some(outcome) = &slice.outcome {
                subject.outcome_bytes = outcome.len_bytes();
            }
            self.slices.push(slice);
        }
        self.conclude_if_all_heard(subject, env)
    }

    /// Whether a quorum can still reply if the `failed` nodes do not.
    pub(super) fn can_finish_without(&self, failed: &NodeSet) -> bool {
        let mut tracker = self.tracker.clone();
        for node in failed.union(&self.unreachable).iter() {
            tracker.fail(node);
        }
        !tracker.is_impossible()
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

    fn conclude_if_all_heard<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.only.is_some() && !self.is_conclusive(subject) {
            return self.ask_the_others(subject, env);
        }
        let is_done = |node: NodeId| {
            self.heard.contains(node) || self.unreachable.contains(node) || !is_awaited(subject, env, node)
        };
        let all_heard = self.tracker.is_reached() && self.asked(subject, env).iter().all(is_done);
        if all_heard || self.is_conclusive(subject) { self.conclude(subject, env) } else { Transition::Stay }
    }

    fn ask_the_others<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        self.only = None;
        self.due = next_poll(subject, env);
        self.send(subject, env);
        Transition::Stay
    }

    /// Stops waiting for the nodes that have become suspect.
    pub(super) fn on_suspicions<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.only.is_some_and(|only| !env.laggards.suspicions().slow_voters.contains(only)) {
            return Transition::Stay;
        }
        self.conclude_if_all_heard(subject, env)
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.only.is_some() {
            return self.ask_the_others(subject, env);
        }
        if subject.client.is_some() && env.now.mono >= subject.deadline {
            subject.answer(env, ClientOutcome::Unknown);
            return Transition::End;
        }
        if !self.tracker.is_reached() && self.attempt > 0 {
            env.laggards.note_unanswered(&subject.replicas().without(&self.heard));
        }
        if self.tracker.is_reached() || self.attempt >= env.config.attempts_max {
            return self.conclude(subject, env);
        }
        self.attempt += 1;
        self.due = next_poll(subject, env);
        self.send(subject, env);
        Transition::Stay
    }

    /// Whether the replies are conclusive: an invalidation, or a durable outcome with the deps of every key.
    fn is_conclusive(&self, subject: &Subject) -> bool {
        if self.slices.iter().any(|slice| slice.status == Status::Invalidated) {
            return true;
        }
        let is_final = |slice: &SliceReport| slice.outcome.is_some() && slice.durability >= Durability::Majority;
        !subject.is_for_peers
            && self.slices.iter().any(is_final)
            && final_deps(&self.slices).covers(subject.scope.keys())
    }

    fn conclude<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let is_truncated = |slice: &SliceReport| slice.status == Status::Truncated;
        // The route or the mark may have arrived since the start.
        let lost = subject.marked_keys(env);
        if !lost.is_empty() {
            subject.drop_lost_groups(env, &lost);
            let is_lost = |slice: &SliceReport| slice.keys.keys().iter().all(|key| lost.binary_search(key).is_ok());
            self.slices.retain(|slice| !(is_truncated(slice) && is_lost(slice)));
        }
        let truncated = self.slices.iter().filter(|slice| is_truncated(slice)).count();
        // An outcome is truncated only after a quorum of every shard has stored it.
        let least = if truncated > 0 { Durability::Majority } else { Durability::NotDurable };
        let durability = self.slices.iter().map(|slice| slice.durability).fold(least, Durability::max);
        let learned = learned(&self.slices, subject.txn.clone());
        let is_invalidated = learned == Some(Learned::Invalidated);
        let outcome = self.slices.iter().find_map(|slice| slice.execute_at.zip(slice.outcome.clone()));
        if let Some(learned) = learned {
            let propagate = Propagate { txn_id: subject.txn_id, scope: subject.scope.clone(), learned, durability };
            env.out.push(Effect::Propagate(Box::new(propagate)));
        }
        if is_invalidated && subject.is_for_peers {
            return commit_invalidate(subject, env, NotApplied::Invalidated);
        }
        if is_invalidated {
            if subject.client.is_some() || env.outcomes.is_unresolved(subject.txn_id) {
                subject.not_applied(env, NotApplied::Invalidated);
            }
            return Transition::End;
        }
        if truncated > 0 && outcome.is_none() {
            return self.resolve_truncated(subject, env, truncated);
        }
        if !self.is_full && subject.scope.route().is_some() && !self.is_conclusive(subject) {
            return Transition::Enter(Phase::Inquire(Self::start(subject, env)));
        }
        if outcome.is_none() && !lost.is_empty() && !self.has_heard_all(subject) {
            return self.wait_for_other(subject, env);
        }
        if let Some((at, outcome)) = outcome {
            if subject.client.is_some() || env.outcomes.is_unresolved(subject.txn_id) {
                subject.applied(env, at, &outcome, Path::Recovery);
            }
            // A recovery sends the outcome to every replica.
            if durability >= Durability::Majority && !subject.is_for_peers {
                return Transition::End;
            }
        }
        if self.is_coordinated && !env.config.eager_recovery {
            return self.wait_for_other(subject, env);
        }
        if !self.tracker.is_reached() || (subject.is_early_check && !self.is_orphan(subject, env)) {
            return self.wait_for_other(subject, env);
        }
        if subject.scope.route().is_some() && subject.txn.is_some() {
            return match subject.begin_recovery(env) {
                Some(step) => step,
                None => self.wait_for_other(subject, env),
            };
        }
        self.invalidate(subject, env)
    }

    /// A silent replica may have the real outcome, which an execution without the lost rows would contradict.
    fn has_heard_all(&self, subject: &Subject) -> bool {
        subject.replicas().without(&self.heard).is_empty()
    }

    /// Whether the last coordinator has failed, or has replied after giving up its recovery from a failed one.
    fn is_orphan<H>(&self, subject: &Subject, env: &Env<'_, H>) -> bool {
        let failed = &env.laggards.suspicions().failed;
        let last = subject.last_coordinator();
        failed.contains(last) || (failed.contains(subject.txn_id.node()) && self.heard.contains(last))
    }

    /// Handles a transaction that some replica has truncated and for which no reply has an outcome.
    ///
    /// Truncation means that the transaction can never commit, or that all replicas of one shard applied it and a
    /// quorum of every other shard stored its outcome. A quorum that is asked after the truncation and has no outcome
    /// therefore proves that it never commits. Earlier replies prove nothing, so all replicas are asked again.
    /// The same holds for a truncation at a further key, because that replica may have had the outcome.
    /// `lost.rs` has the exception.
    fn resolve_truncated<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>, truncated: usize) -> Transition {
        if truncated == self.slices.len() {
            // The outcome is no longer retained, and no transaction is waiting for it.
            subject.answer(env, ClientOutcome::Unknown);
            return Transition::End;
        }
        let mut keys = self.truncated_before.clone().unwrap_or_default();
        for slice in self.slices.iter().filter(|slice| slice.status == Status::Truncated) {
            keys.extend_from_slice(slice.keys.keys());
        }
        keys.sort_unstable();
        keys.dedup();
        if self.truncated_before.as_ref() == Some(&keys) && self.tracker.is_reached() {
            if !lost::shows_loss(&subject.groups, &self.slices, &keys) || env.hooks.mutant(Mutant::LostShardInvalidates)
            {
                return commit_invalidate(subject, env, NotApplied::Invalidated);
            }
            if self.is_full {
                if !self.has_heard_all(subject) {
                    return self.wait_for_other(subject, env);
                }
                subject.drop_lost_groups(env, &keys);
                return subject.begin_recovery(env).unwrap_or_else(|| self.wait_for_other(subject, env));
            }
        }
        let Some(ballot) = env.ballot_above(subject.ballot.max(subject.highest_promise)) else {
            return self.wait_for_other(subject, env);
        };
        subject.ballot = ballot;
        Transition::Enter(Phase::Inquire(Self { truncated_before: Some(keys), ..Self::start(subject, env) }))
    }

    /// Backs off because another coordinator is active or too few replicas replied. Polling continues until the
    /// deadline if a client is waiting; otherwise the progress log retries later.
    fn wait_for_other<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if subject.client.is_none() {
            return Transition::End;
        }
        if let Some(decision) = self.stable_bundle(subject)
            && let Some(ballot) = env.ballot_above(subject.ballot.max(subject.highest_promise))
        {
            // The whole outcome may wait for a key that the client's member does not have.
            subject.ballot = ballot;
            return Executing::observe(subject, env, decision);
        }
        let mut next = Self { due: env.now.mono + env.config.rpc_timeout, ..Self::blank(subject) };
        next.due = next.due.min(subject.deadline);
        Transition::Enter(Phase::Inquire(next))
    }

    /// The decision, if the transaction is a bundle that can be split, is stable at all keys and has no outcome.
    fn stable_bundle(&self, subject: &Subject) -> Option<Decision> {
        if !subject.can_split() || subject.scope.route().is_none() || subject.has_lost_keys {
            return None;
        }
        let is_truncated = self.slices.iter().any(|slice| slice.status == Status::Truncated);
        match learned(&self.slices, None)? {
            Learned::Stable(Stable { kind, execute_at, deps, .. })
                if !is_truncated && deps.covers(subject.scope.keys()) =>
            {
                Some(Decision { kind, execute_at, deps, path: Path::Recovery })
            }
            _ => None,
        }
    }

    fn blank(subject: &Subject) -> Self {
        Self {
            tracker: QuorumTracker::new(subject.groups.clone()),
            heard: NodeSet::new(),
            unreachable: NodeSet::new(),
            only: None,
            slices: Vec::new(),
            is_coordinated: false,
            is_full: subject.scope.route().is_some(),
            truncated_before: None,
            attempt: 0,
            due: Micros(0),
        }
    }

    fn invalidate<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let floor = subject.ballot.max(subject.highest_promise);
        match env.ballot_above(floor) {
            Some(ballot) => {
                subject.ballot = ballot;
                Invalidating::start(subject, env)
            }
            None => self.wait_for_other(subject, env),
        }
    }
}

/// Collects the stable deps of each key from the reports that have them.
fn final_deps(slices: &[SliceReport]) -> Deps {
    let mut deps = Deps::NONE;
    for slice in slices.iter().filter(|slice| slice.deps_known == DepsKnown::Known) {
        // Two stable sets for one key may differ, and either is sufficient.
        for (key, set) in slice.deps.sets() {
            if deps.at(key).is_none() {
                deps.set(key, set.clone());
            }
        }
    }
    deps
}

/// Extracts the most advanced decision from the reports. A store ignores it unless its deps cover the store's keys.
pub(super) fn learned(slices: &[SliceReport], txn: Option<Txn>) -> Option<Learned> {
    if slices.iter().any(|slice| slice.status == Status::Invalidated) {
        return Some(Learned::Invalidated);
    }
    let deps = final_deps(slices);
    let decided = slices.iter().filter(|slice| slice.status.is_decided());
    let execute_at = decided.filter_map(|slice| slice.execute_at).next()?;
    // A decision holds at every ballot, so no promise may make it look like a race with a recovery.
    let ballot = Ballot::MAX;
    let learned = match slices.iter().find_map(|slice| slice.outcome.clone()) {
        Some(outcome) => Learned::Applied(Apply { ballot, execute_at, deps, outcome, txn, omitted: None }),
        None => {
            let readers = NodeSet::new();
            Learned::Stable(Stable { kind: StableKind::Full, ballot, execute_at, deps, txn, readers })
        }
    };
    Some(learned)
}
