//! Invalidation: decides that a transaction never executes.
//!
//! An invalidation applies at every key where the id is a dependency. The invalidating node may not know all the
//! transaction's keys. A dependent transaction on another key would wait forever.

use super::subject::{Round, Subject};
use super::{Env, Phase, Transition};
use crate::tracker::Groups;
use protocol::message::{
    AcceptOutcome, AcceptReply, BeginInvalidation, CommitInvalidate, InvalidateReply, NotAccept, Verb,
};
use protocol::{Hooks, NodeId, NotApplied, Note, Status, VotingGroup, invariant};

/// The phase that waits for one shard to accept the invalidation. One is enough, because a commit needs every shard.
/// A moving shard accepts it in both sets of replicas, because the pending set is dropped if the move is cancelled.
#[derive(Debug)]
pub(super) struct NotAccepting {
    reason: NotApplied,
    pub(super) round: Round,
}

impl NotAccepting {
    /// Proposes the invalidation to the home shard at the current ballot.
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, reason: NotApplied) -> Transition {
        let groups = subject.home_groups();
        Self::start_at(subject, env, groups, reason)
    }

    fn start_at<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        groups: Groups,
        reason: NotApplied,
    ) -> Transition {
        let round = Round::start(subject, env, groups, Verb::NotAccept(NotAccept { ballot: subject.ballot }));
        Transition::Enter(Phase::NotAccept(Self { reason, round }))
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: AcceptReply,
    ) -> Transition {
        match reply.outcome {
            AcceptOutcome::Success | AcceptOutcome::AlreadyDone => self.round.tracker.succeed(from),
            _ => {
                subject.heard_promise(reply.promised.unwrap_or_default());
                return subject.preempted(env);
            }
        }
        if !self.round.tracker.is_reached() {
            return Transition::Stay;
        }
        commit_invalidate(subject, env, self.reason.clone())
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) { Transition::Stay } else { subject.preempted(env) }
    }
}

/// Sends `CommitInvalidate` to all known replicas. Only now may the client be told that the transaction was not
/// applied.
pub(super) fn commit_invalidate<H: Hooks>(
    subject: &mut Subject,
    env: &mut Env<'_, H>,
    reason: NotApplied,
) -> Transition {
    let to = subject.replicas().union(&subject.learners(env));
    env.send(to, subject.request(Verb::CommitInvalidate(CommitInvalidate {})));
    subject.not_applied(env, reason);
    Transition::End
}

/// The phase that collects promises for a transaction of which only the id and some keys are known.
#[derive(Debug)]
pub(super) struct Invalidating {
    replies: Vec<(NodeId, InvalidateReply)>,
    pub(super) round: Round,
}

impl Invalidating {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        invariant!(
            subject.ballot > subject.highest_promise,
            "an invalidation of {} outbids ballot zero and every known promise",
            subject.txn_id
        );
        env.note(Note::InvalidationStarted);
        let verb = Verb::BeginInvalidation(BeginInvalidation { ballot: subject.ballot });
        let round = Round::start(subject, env, subject.groups.clone(), verb);
        Transition::Enter(Phase::Invalidate(Self { replies: Vec::new(), round }))
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        reply: InvalidateReply,
    ) -> Transition {
        if self.round.tracker.has(from) {
            return Transition::Stay;
        }
        self.round.tracker.succeed(from);
        subject.heard_promise(reply.promised);
        if let Some(route) = &reply.route {
            env.learn_route(subject, route);
        }
        if subject.txn.is_none() {
            subject.txn = reply.txn.clone();
        }
        let is_invalidated = reply.status == Status::Invalidated;
        self.replies.push((from, reply));
        if is_invalidated {
            return commit_invalidate(subject, env, NotApplied::Invalidated);
        }
        if self.round.tracker.is_reached() { self.decide(subject, env) } else { Transition::Stay }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.round.repeat(subject, env) { Transition::Stay } else { subject.leave_to_others(env) }
    }

    fn decide<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let is_proposed = self.replies.iter().any(|(_, reply)| reply.status >= Status::AcceptedMedium);
        let is_voted = self.replies.iter().any(|(_, reply)| reply.status == Status::PreAccepted);
        let groups = self.round.tracker.groups();
        let is_rejected = groups.iter().any(|group| self.rules_out_fast_path(subject, group));
        // The transaction may be decided already, which only a full recovery can find out.
        if is_proposed || (is_voted && !is_rejected) {
            return subject.recover(env);
        }
        let has_promised = |group: &VotingGroup| self.promises_in(group) >= group.slow_quorum();
        let mut shards = groups.iter().flat_map(|group| &group.keys).map(|key| -> Groups {
            groups.iter().filter(|group| group.keys.binary_search(key).is_ok()).cloned().collect()
        });
        match shards.find(|shard| shard.iter().all(has_promised)) {
            Some(shard) => NotAccepting::start_at(subject, env, shard, NotApplied::Invalidated),
            None => subject.leave_to_others(env),
        }
    }

    fn rules_out_fast_path(&self, subject: &Subject, group: &VotingGroup) -> bool {
        let is_against =
            |(node, reply): &&(NodeId, InvalidateReply)| group.electorate.contains(*node) && !reply.accepts_fast_path;
        let kind = subject.txn_id.shape().fast_path;
        self.replies.iter().filter(is_against).count() > group.fast_rejects_max(kind)
    }

    fn promises_in(&self, group: &VotingGroup) -> usize {
        self.replies.iter().filter(|(node, reply)| group.nodes.contains(*node) && reply.is_promised).count()
    }
}
