//! Recovery: collects promises from a quorum and decides how to finish the transaction. See
//! `docs/internals/protocol.md`.
//!
//! If a recovery needs a new proposal for only some keys, it addresses only those keys. A store that has already
//! committed would answer Superseded, and the recovery would never finish.

use super::await_conflicts::{AfterAwait, Awaiting};
use super::evidence::RecoveryReplies;
use super::execute::{Decision, Executing};
use super::invalidate::{NotAccepting, commit_invalidate};
use super::persist::Persisting;
use super::propose::{After, Proposal, Proposing};
use super::stabilise::Stabilising;
use super::subject::{Round, Subject};
use super::{Env, Transition};
use protocol::bundle::Parts;
use protocol::message::{
    AcceptKind, AwaitUntil, BeginRecovery, RecoverOk, RecoverRefusal, ReplyVerb, StableKind, Verb,
};
use protocol::{
    Deps, DepsKnown, Hooks, LatestDeps, Mutant, NodeId, NotApplied, Note, Outcome, Path, RecoveryBranch, Status,
    Timestamp, invariant, paranoid,
};
use std::sync::Arc;

/// The phase that collects promises and recovery evidence.
#[derive(Debug)]
pub(super) struct Recovering {
    oks: RecoveryReplies,
    pub(super) round: Round,
}

/// The most advanced state among the replies, with their merged deps.
#[derive(Clone, Debug)]
pub(super) struct RecoveredState {
    status: Status,
    execute_at: Timestamp,
    outcome: Option<Arc<Outcome>>,
    latest: LatestDeps,
}

impl Recovering {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Self {
        invariant!(
            subject.ballot > subject.highest_promise,
            "a recovery of {} outbids ballot zero and every known promise",
            subject.txn_id
        );
        env.note(Note::RecoveryStarted);
        subject.drop_lost_groups(env, &subject.marked_keys(env));
        let txn = subject.txn.clone().expect("recovery starts only when the transaction body is known");
        let verb = Verb::BeginRecovery(BeginRecovery { ballot: subject.ballot, txn });
        Self { oks: RecoveryReplies::default(), round: Round::start(subject, env, subject.groups.clone(), verb) }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        match verb {
            ReplyVerb::RecoverOk(ok) if !self.round.tracker.has(from) => {
                self.round.tracker.succeed(from);
                subject.lost_parts = Parts::joined(subject.lost_parts.take(), ok.parts.clone());
                self.oks.push(from, ok);
            }
            ReplyVerb::RecoverNack(nack) if nack.refusal == RecoverRefusal::Retired => self.round.tracker.succeed(from),
            ReplyVerb::RecoverNack(nack) => {
                subject.heard_promise(nack.promised);
                return subject.preempted(env);
            }
            _ => return Transition::Stay,
        }
        // See `lost.rs`.
        let needs_all = subject.has_lost_keys && !env.hooks.mutant(Mutant::LostShardHearsQuorum);
        let has_enough = !needs_all || self.round.tracker.missing().is_empty() || self.oks.has_outcome();
        if self.round.tracker.is_reached() && has_enough { self.decide(subject, env) } else { Transition::Stay }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) { Transition::Stay } else { subject.preempted(env) }
    }

    fn decide<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        // As in Paxos: whatever a quorum has accepted is the most advanced state in every later quorum of promises.
        match self.oks.most_advanced(env.hooks.mutant(Mutant::LowestAcceptedBallot)) {
            Some(ok) if ok.status == Status::Invalidated => {
                env.note(Note::Recovery(RecoveryBranch::FoundInvalidated));
                commit_invalidate(subject, env, NotApplied::Invalidated)
            }
            Some(ok) if ok.status == Status::AcceptedInvalidate => {
                env.note(Note::Recovery(RecoveryBranch::FoundAcceptedInvalidate));
                NotAccepting::start(subject, env, NotApplied::Invalidated)
            }
            Some(ok) => {
                let found = self.found(subject, ok);
                self.finish_found(subject, env, found)
            }
            None => self.judge_fast_path(subject, env),
        }
    }

    fn found(&self, subject: &Subject, best: &RecoverOk) -> RecoveredState {
        let is_proposal = matches!(best.status, Status::AcceptedMedium | Status::AcceptedSlow);
        let (status, execute_at) = match subject.known_at {
            Some(at) if is_proposal => (Status::Committed, at),
            _ => (best.status, best.execute_at.unwrap_or(subject.txn_id.as_timestamp())),
        };
        let outcome = self.oks.iter().find_map(|ok| ok.outcome.clone());
        RecoveredState { status, execute_at, outcome, latest: self.oks.latest() }
    }

    /// Continues from the recovered state. At keys without proposed deps, earlier conflicts must be decided first.
    fn finish_found<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>, found: RecoveredState) -> Transition {
        let bare = subject.without_lost(found.latest.keys_below(DepsKnown::Proposed));
        let waits = self.oks.waits(&bare, AwaitUntil::HasDecidedExecuteAt);
        if waits.is_empty() || needs_no_wait(subject, env.hooks) {
            return found.finish(subject, env);
        }
        env.note(Note::Recovery(RecoveryBranch::AwaitedBareKeys));
        Awaiting::start(subject, env, waits, AfterAwait::Finish(Box::new(found)))
    }

    /// Determines whether the transaction may have committed on the fast path, given that no reply has an accepted
    /// proposal.
    fn judge_fast_path<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        paranoid!(
            self.oks.iter().all(|ok| ok.status <= Status::PreAccepted),
            "votes decide a recovery only if no replica has accepted a proposal"
        );
        let ignores = env.hooks.mutant(Mutant::RecoveryIgnoresFastRejects);
        let heeds_later = !env.hooks.mutant(Mutant::LaterCoordinatorsUnheeded);
        let by_witness = self.oks.iter().any(|ok| ok.superseding_rejects);
        let by_coordinator = self.oks.is_withdrawn(subject.txn_id, env.hooks.mutant(Mutant::AbsentCoordinatorRejects));
        let by_votes = self.oks.is_voted_out(subject, env.hooks);
        // Without a fast-path decision or an accepted proposal, no client can have been told that it was applied.
        if (by_witness || by_votes || by_coordinator) && !ignores {
            let branch = match (by_coordinator, by_votes) {
                (true, _) => RecoveryBranch::RejectedByCoordinator,
                (_, true) => RecoveryBranch::RejectedByVotes,
                _ => RecoveryBranch::RejectedByWitness,
            };
            env.note(Note::Recovery(branch));
            return NotAccepting::start(subject, env, NotApplied::Invalidated);
        }
        // The fast path may have been taken, so only the id is a safe execution time. But if it was not, an undecided
        // conflict may still commit later without this transaction in its deps, so those are awaited first.
        let deps = self.oks.latest().proposal();
        let mut waits = self.oks.waits(subject.scope.keys(), AwaitUntil::HasStableDeps);
        if heeds_later {
            waits.extend(self.oks.later_coordinators(subject));
        }
        // Only the vote of an elector rules out a fast path, so the quorum may lack a majority for the id.
        let has_majority = |group| self.oks.has_majority_for_id(group);
        let has_majorities = subject.groups.iter().all(|group| group.electorate == group.nodes || has_majority(group))
            || subject.txn_id.shape().fast_path.is_privileged();
        if waits.is_empty() || (needs_no_wait(subject, env.hooks) && has_majorities) {
            env.note(Note::Recovery(RecoveryBranch::ProposedAtId));
            return propose_at_id(subject, env, deps);
        }
        Awaiting::start(subject, env, waits, AfterAwait::ProposeAtId(deps))
    }
}

/// Whether the transaction is a bundle that can be split, whose members must not wait for each other's conflicts.
///
/// Its fast path needs all electors, or a privileged coordinator and one more of three. That replaces
/// both purposes of the waits:
///
/// - Unless the replies rule the fast path out, a majority has voted for the id. Every conflict that executes later
///   meets one of those replicas, and so has the bundle among its deps, as on the medium path.
/// - A conflict with a lower id that the fast path did not wait for reached all those voters after the bundle. Their
///   votes rule out its own fast path in any recovery, even if this one adds it to the bundle's deps.
fn needs_no_wait(subject: &Subject, hooks: &impl Hooks) -> bool {
    subject.can_split() && !hooks.mutant(Mutant::BundleRecoveryWaits)
}

/// Proposes execution at the transaction id, which matches any fast-path decision.
pub(super) fn propose_at_id<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, deps: Deps) -> Transition {
    let proposal = Proposal {
        kind: AcceptKind::Slow,
        execute_at: subject.txn_id.as_timestamp(),
        deps,
        groups: subject.groups.clone(),
        keys: None,
        commit_groups: subject.groups.clone(),
        after: After::Execute,
    };
    Proposing::start(subject, env, proposal)
}

impl RecoveredState {
    /// Resumes the protocol at the phase that the transaction had reached.
    pub(super) fn finish<H: Hooks>(self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        match self.status {
            Status::AcceptedMedium | Status::AcceptedSlow => {
                env.note(Note::Recovery(RecoveryBranch::FoundAccepted));
                self.propose_again(subject, env)
            }
            _ => self.finish_decided(subject, env),
        }
    }

    fn propose_again<H: Hooks>(self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let mut deps = self.latest.proposal();
        if env.hooks.mutant(Mutant::ProposalAddsLocal) {
            let local = self.latest.entries().iter().map(|(key, at)| (key.clone(), at.local.clone()));
            deps = deps.union(&Deps::from_sets(local));
        }
        let proposal = Proposal {
            kind: AcceptKind::Slow,
            execute_at: self.execute_at,
            deps,
            groups: subject.groups.clone(),
            keys: None,
            commit_groups: subject.groups.clone(),
            after: After::Execute,
        };
        Proposing::start(subject, env, proposal)
    }

    fn finish_decided<H: Hooks>(self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        invariant!(self.status.is_decided(), "a recovery skips the Accept round only after a decision");
        env.note(Note::Recovery(match self.status {
            Status::Stable => RecoveryBranch::FoundStable,
            Status::PreApplied | Status::Applied => RecoveryBranch::FoundApplied,
            _ => RecoveryBranch::FoundCommitted,
        }));
        let deps = self.latest.proposal();
        // One replica's decision covers only its own keys. The other keys repeat the rounds that they have missed.
        let unaccepted = subject.without_lost(self.latest.keys_below(DepsKnown::Committed));
        let is_committed_only = self.status <= Status::Committed;
        let unstable =
            if is_committed_only { subject.scope.keys().to_vec() } else { self.latest.keys_below(DepsKnown::Known) };
        let unstable = subject.without_lost(unstable);
        let execute_at = self.execute_at;
        let after = match self.outcome {
            Some(outcome) if self.status >= Status::PreApplied => After::Persist(outcome),
            _ => After::Execute,
        };
        let commit_groups = subject.groups_of(&unstable);
        if !unaccepted.is_empty() {
            env.note(Note::Recovery(RecoveryBranch::PartialDeps));
            let groups = subject.groups_of(&unaccepted);
            let keys = Some(unaccepted);
            let proposal = Proposal { kind: AcceptKind::Slow, execute_at, deps, groups, keys, commit_groups, after };
            return Proposing::start(subject, env, proposal);
        }
        if !unstable.is_empty() {
            return Stabilising::start(subject, env, execute_at, deps, commit_groups, after);
        }
        match after {
            After::Persist(outcome) => Persisting::start(subject, env, execute_at, deps, outcome),
            After::Execute => {
                let decision = Decision { kind: StableKind::Full, execute_at, deps, path: Path::Recovery };
                Executing::start(subject, env, decision)
            }
        }
    }
}
