//! The Accept round, which stores a proposed execution time and deps at a quorum of every shard.

use super::execute::{Decision, Executing};
use super::stabilise::Stabilising;
use super::subject::{Round, Subject};
use super::{Env, Phase, Transition};
use crate::tracker::Groups;
use protocol::message::{Accept, AcceptKind, AcceptOutcome, AcceptReply, StableKind, Verb};
use protocol::{Deps, Hooks, Key, Mutant, NodeId, NodeSet, Outcome, Path, Timestamp, invariant, paranoid};
use std::sync::Arc;

/// What to do once the decision is committed.
#[derive(Clone, Debug)]
pub(super) enum After {
    /// Execute the transaction.
    Execute,
    /// Distribute this outcome, which another coordinator computed.
    Persist(Arc<Outcome>),
}

/// A proposal and the groups that must accept it.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) kind: AcceptKind,
    pub(super) execute_at: Timestamp,
    /// The deps of all keys, including those outside `groups`, because a replica stores one set for all its keys.
    pub(super) deps: Deps,
    /// The groups that must accept the proposal.
    pub(super) groups: Groups,
    /// Restricts the proposal to these keys. The deps of the other keys are already committed.
    pub(super) keys: Option<Vec<Key>>,
    /// The groups that must store the subsequent Commit.
    pub(super) commit_groups: Groups,
    pub(super) after: After,
}

/// The phase that collects Accept replies.
#[derive(Debug)]
pub(super) struct Proposing {
    proposal: Proposal,
    new: Deps,
    /// If any, the votes have decided the proposal, and only these replicas need to accept it.
    first_voters: NodeSet,
    pub(super) round: Round,
}

impl Proposing {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, proposal: Proposal) -> Transition {
        Self::start_with(subject, env, proposal, NodeSet::new())
    }

    /// Like [`Self::start`], for a transaction that may have [`super::first_voters`].
    pub(super) fn start_with<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        proposal: Proposal,
        first_voters: NodeSet,
    ) -> Transition {
        invariant!(
            proposal.kind == AcceptKind::Slow
                || (subject.ballot.is_zero() && proposal.execute_at == subject.txn_id.as_timestamp()),
            "only the original coordinator takes the medium path, and only at the id"
        );
        let accept = Accept {
            kind: proposal.kind,
            ballot: subject.ballot,
            execute_at: proposal.execute_at,
            deps: proposal.deps.clone(),
        };
        let idle = Round::idle(proposal.groups.clone(), env);
        let idle = match &proposal.keys {
            Some(keys) => idle.about(keys),
            None => idle,
        };
        let mut round = idle.begin(subject, env, Verb::Accept(accept));
        if env.hooks.mutant(Mutant::SlowQuorumMinusOne) {
            round.tracker = round.tracker.sparing(1);
        }
        Transition::Enter(Phase::Propose(Self { proposal, new: Deps::NONE, first_voters, round }))
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: AcceptReply,
    ) -> Transition {
        if let Some(promised) = reply.promised {
            subject.heard_promise(promised);
        }
        match reply.outcome {
            AcceptOutcome::Success | AcceptOutcome::AlreadyDone | AcceptOutcome::Retired => {
                self.round.tracker.succeed(from);
                if !self.first_voters.is_empty() && self.first_voters.iter().all(|node| self.round.tracker.has(node)) {
                    let Proposal { execute_at, deps, .. } = self.proposal.clone();
                    let decision = Decision { kind: StableKind::Fast, execute_at, deps, path: Path::Fast };
                    return Executing::start(subject, env, decision);
                }
                self.new = std::mem::take(&mut self.new).union(&reply.deps);
                if self.round.tracker.is_reached() {
                    return self.accepted(subject, env);
                }
            }
            AcceptOutcome::RejectedBallot => return subject.preempted(env),
            AcceptOutcome::Superseded if reply.promised.is_some() || subject.ballot.is_zero() => {
                return subject.preempted(env);
            }
            AcceptOutcome::Superseded | AcceptOutcome::Insufficient | AcceptOutcome::Truncated => {
                subject.known_at = subject.known_at.or(reply.committed_at);
                self.round.tracker.fail(from);
                if self.round.tracker.is_impossible() {
                    return subject.restart(env);
                }
            }
        }
        Transition::Stay
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) { Transition::Stay } else { subject.preempted(env) }
    }

    fn accepted<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let proposal = &self.proposal;
        let mut new = std::mem::take(&mut self.new).without(&proposal.deps);
        // No quorum has accepted these new deps. Marked unstable, they order execution but are not recovery evidence.
        if subject.txn_id.shape().medium_path {
            new = new.mark_unstable_below(subject.txn_id);
        }
        let deps = proposal.deps.clone().union(&new);
        paranoid!(proposal.deps.without(&deps).ids().next().is_none(), "a decision keeps the accepted deps");
        let execute_at = proposal.execute_at;
        // A recovery proposes the accepted medium-path deps unchanged, so they are final without a Commit round.
        if proposal.kind == AcceptKind::Medium {
            return Executing::start(
                subject,
                env,
                Decision { kind: StableKind::Medium, execute_at, deps, path: Path::Medium },
            );
        }
        if env.hooks.mutant(Mutant::SlowWithoutCommit) && matches!(proposal.after, After::Execute) {
            return Executing::start(
                subject,
                env,
                Decision { kind: StableKind::Full, execute_at, deps, path: Path::Slow },
            );
        }
        Stabilising::start(subject, env, execute_at, deps, proposal.commit_groups.clone(), proposal.after.clone())
    }
}
