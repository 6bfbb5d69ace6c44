//! PreAccept, BeginRecovery and Accept at a replica.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

const X: u64 = 9_000;

fn b0() -> Ballot {
    Ballot::ZERO
}

fn at_id() -> Timestamp {
    id(X).as_timestamp()
}

fn is_nack(reply: &ReplyVerb) -> bool {
    matches!(reply, ReplyVerb::PreAcceptNack(_))
}

// PreAccept

#[test]
fn pre_accept_after_invalidation_is_refused() {
    let mut replica = Replica::new();
    replica.effects(id(X), commit_invalidate());
    assert!(is_nack(&replica.ask(id(X), pre_accept())));
    assert_eq!(replica.status(id(X)), Status::Invalidated);
}

#[test]
fn pre_accept_after_any_promise_is_refused() {
    let mut replica = Replica::new();
    replica.ask(id(X), invalidate(ballot(1)));
    let nack = replica.ask(id(X), pre_accept());
    assert_eq!(nack, ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot(1) }));
    assert_eq!(replica.status(id(X)), Status::NotDefined);
}

#[test]
fn repeated_pre_accept_repeats_the_vote_with_fresh_deps() {
    let mut replica = Replica::new();
    assert_eq!(replica.vote(id(X)).witnessed_at, at_id());
    replica.vote(id(X - 10));
    let again = replica.vote(id(X));
    assert_eq!((again.witnessed_at, again.rejected), (at_id(), false));
    assert_eq!(again.deps, deps(&[id(X - 10)]), "the deps are recomputed");
}

#[test]
fn repeated_vote_also_waits_for_fsync() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    let effects = replica.effects(id(X), pre_accept());
    let after = effects.iter().find_map(|effect| match effect {
        Effect::Reply { after, .. } => Some(*after),
        _ => None,
    });
    assert_eq!(after, Some(replica.store.appended()));
    assert!(replica.store.appended() > BatchNumber(0));
}

#[test]
fn pre_accept_beyond_pre_accepted_is_refused() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    replica.proposal(id(X), accept(b0(), time(X + 5), deps(&[])));
    assert!(is_nack(&replica.ask(id(X), pre_accept())));
    assert_eq!(replica.status(id(X)), Status::AcceptedSlow);
}

#[test]
fn late_pre_accept_preserves_an_accepted_proposal() {
    let mut replica = Replica::new();
    replica.proposal(id(X), accept(b0(), time(X + 5), deps(&[id(X - 10)])));
    let before = replica.command(id(X));
    assert!(is_nack(&replica.ask(id(X), pre_accept())));
    let after = replica.command(id(X));
    assert!(before.txn().is_none() && after.txn().is_some(), "the definition is recorded");
    assert_eq!((after.status(), after.execute_at()), (Status::AcceptedSlow, Some(time(X + 5))));
    assert_eq!((after.accepted(), after.deps()), (before.accepted(), before.deps()));
}

#[test]
fn late_pre_accept_preserves_an_accepted_invalidation() {
    let mut replica = Replica::new();
    replica.proposal(id(X), not_accept(b0()));
    assert!(is_nack(&replica.ask(id(X), pre_accept())));
    let command = replica.command(id(X));
    assert_eq!((command.status(), command.accepted()), (Status::AcceptedInvalidate, b0()));
    assert!(command.txn().is_some());
    assert!(command.execute_at() > Some(at_id()), "an accepted invalidation rules out a fast-path vote");
}

#[test]
fn without_a_later_conflict_the_vote_is_for_the_id() {
    let mut replica = Replica::new();
    replica.vote(id(X - 10));
    let vote = replica.vote(id(X));
    assert_eq!((vote.witnessed_at, vote.deps), (at_id(), deps(&[id(X - 10)])));
    assert_eq!((replica.status(id(X)), replica.command(id(X)).execute_at()), (Status::PreAccepted, Some(at_id())));
}

#[test]
fn later_conflict_causes_a_later_vote() {
    let mut replica = Replica::new();
    replica.vote(id(X + 10));
    let vote = replica.vote(id(X));
    assert!(vote.witnessed_at > id(X + 10).as_timestamp());
    assert_eq!(vote.witnessed_at.node(), NodeId(1), "the time comes from the replica's clock");
    assert_eq!(vote.deps, deps(&[]), "only lower ids are dependencies");
    assert_eq!(replica.command(id(X)).execute_at(), Some(vote.witnessed_at));
}

#[test]
fn later_vote_does_not_store_the_coordinator_vote_or_deps() {
    let shape = TxnShape { kind: TxnKind::Write, fast_path: FastPathKind::PrivilegedWithDeps, ..TxnShape::default() };
    let verb = || {
        Verb::PreAccept(PreAccept {
            txn: txn(),
            coordinator_vote: true,
            coordinator_deps: Some(deps(&[])),
            ..Default::default()
        })
    };
    let mut replica = Replica::new();
    replica.ask(shaped(X, shape), verb());
    replica.vote(id(X + 20));
    replica.ask(shaped(X + 10, shape), verb());
    let (with, without) = (replica.command(shaped(X, shape)), replica.command(shaped(X + 10, shape)));
    assert_eq!((with.privileged_vote(), with.deps_known()), (true, DepsKnown::FromCoordinator));
    assert_eq!((without.privileged_vote(), without.deps_known()), (false, DepsKnown::Unknown));
}

#[test]
fn expired_pre_accept_is_rejected_without_deps_also_when_repeated() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    let first = replica.vote(expired());
    assert!(first.rejected && first.witnessed_at > expired().as_timestamp());
    assert_eq!(first.deps, Deps::NONE);
    assert_eq!(replica.vote(expired()), first, "the rejection is stored with the vote");
}

// BeginRecovery

#[test]
fn recovery_below_a_promise_is_refused() {
    let mut replica = Replica::new();
    replica.recovery_reply(id(X), ballot(2));
    let nack = replica.ask(id(X), recover(ballot(1)));
    assert_eq!(nack, ReplyVerb::RecoverNack(RecoverNack { refusal: RecoverRefusal::Rejected, promised: ballot(2) }));
}

#[test]
fn invalidation_is_reported_to_a_recovery_at_any_ballot() {
    let mut replica = Replica::new();
    replica.ask(id(X), invalidate(ballot(2)));
    replica.effects(id(X), commit_invalidate());
    assert_eq!(replica.recovery_reply(id(X), ballot(1)).status, Status::Invalidated);
}

#[test]
fn recovery_promise_preserves_the_vote() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    let recovery_reply = replica.recovery_reply(id(X), ballot(1));
    assert_eq!((recovery_reply.status, recovery_reply.execute_at), (Status::PreAccepted, Some(at_id())));
    assert!(recovery_reply.accepts_fast_path);
    assert_eq!(replica.command(id(X)).promised(), ballot(1));
}

#[test]
fn recovery_adds_the_body_and_preserves_an_accepted_proposal() {
    let mut replica = Replica::new();
    replica.proposal(id(X), accept(ballot(1), time(X + 5), deps(&[id(X - 10)])));
    let recovery_reply = replica.recovery_reply(id(X), ballot(2));
    assert_eq!((recovery_reply.status, recovery_reply.accepted), (Status::AcceptedSlow, ballot(1)));
    assert_eq!(recovery_reply.execute_at, Some(time(X + 5)));
    assert!(recovery_reply.superseding_rejects, "an accepted proposal supersedes the fast path");
    assert!(replica.command(id(X)).txn().is_some());
}

#[test]
fn recovery_preserves_an_accepted_invalidation_and_casts_no_fast_vote() {
    let mut replica = Replica::new();
    replica.proposal(id(X), not_accept(ballot(1)));
    let recovery_reply = replica.recovery_reply(id(X), ballot(2));
    assert_eq!((recovery_reply.status, recovery_reply.accepted), (Status::AcceptedInvalidate, ballot(1)));
    assert!(!recovery_reply.accepts_fast_path && recovery_reply.execute_at > Some(at_id()));
    assert!(replica.command(id(X)).txn().is_some());
}

#[test]
fn recovery_of_an_unknown_transaction_casts_a_slow_vote() {
    let mut replica = Replica::new();
    let recovery_reply = replica.recovery_reply(id(X), ballot(1));
    assert_eq!(recovery_reply.status, Status::PreAccepted);
    assert!(!recovery_reply.accepts_fast_path && recovery_reply.execute_at > Some(at_id()));
    assert_eq!(replica.command(id(X)).promised(), ballot(1));
}

// Accept and NotAccept

#[test]
fn proposal_is_stored_with_its_ballot() {
    let mut replica = Replica::new();
    replica.vote(id(X - 10));
    replica.vote(id(X));
    replica.vote(id(X + 2));
    let reply = replica.proposal(id(X), accept(ballot(1), time(X + 5), deps(&[id(X - 10)])));
    assert_eq!(
        (reply.outcome, reply.deps),
        (AcceptOutcome::Success, deps(&[id(X + 2)])),
        "only deps missing from the proposal are returned"
    );
    let command = replica.command(id(X));
    assert_eq!((command.promised(), command.accepted()), (ballot(1), ballot(1)));
    assert_eq!((command.status(), command.execute_at()), (Status::AcceptedSlow, Some(time(X + 5))));
    assert_eq!((command.deps_known(), command.deps()), (DepsKnown::Proposed, &deps(&[id(X - 10)])));
    assert!(command.txn().is_some());
}

#[test]
fn repeated_proposal_is_accepted_again() {
    let mut replica = Replica::new();
    let verb = || accept(ballot(1), time(X + 5), deps(&[]));
    assert_eq!(replica.proposal(id(X), verb()).outcome, AcceptOutcome::Success);
    assert_eq!(replica.proposal(id(X), verb()).outcome, AcceptOutcome::Success);
}

#[test]
fn proposal_at_ballot_zero_is_refused_after_any_promise() {
    for proposal in [accept(b0(), at_id(), deps(&[])), not_accept(b0())] {
        let mut replica = Replica::new();
        replica.vote(id(X));
        replica.recovery_reply(id(X), ballot(1));
        let reply = replica.proposal(id(X), proposal);
        assert_eq!((reply.outcome, reply.promised), (AcceptOutcome::RejectedBallot, Some(ballot(1))));
        assert_eq!(replica.status(id(X)), Status::PreAccepted);
    }
}

#[test]
fn proposal_after_commit_is_superseded_with_the_decided_time() {
    for proposal in [accept(ballot(1), time(X + 5), deps(&[])), not_accept(ballot(1))] {
        let mut replica = Replica::new();
        replica.vote(id(X));
        replica.ask(id(X), commit(b0(), at_id(), deps(&[])));
        replica.recovery_reply(id(X), ballot(2));
        let reply = replica.proposal(id(X), proposal);
        assert_eq!((reply.outcome, reply.promised), (AcceptOutcome::Superseded, Some(ballot(2))));
        assert_eq!(reply.committed_at, Some(at_id()));
        assert_eq!(replica.status(id(X)), Status::Committed);
    }
}

#[test]
fn proposal_after_invalidation_is_superseded_without_a_time() {
    let mut replica = Replica::new();
    replica.effects(id(X), commit_invalidate());
    let reply = replica.proposal(id(X), accept(ballot(1), at_id(), deps(&[])));
    assert_eq!((reply.outcome, reply.committed_at), (AcceptOutcome::Superseded, None));
}

#[test]
fn accepted_invalidation_clears_the_proposed_deps() {
    let mut replica = Replica::new();
    replica.proposal(id(X), accept(b0(), at_id(), deps(&[id(X - 10)])));
    assert_eq!(replica.proposal(id(X), not_accept(ballot(1))).outcome, AcceptOutcome::Success);
    let command = replica.command(id(X));
    assert_eq!((command.status(), command.accepted()), (Status::AcceptedInvalidate, ballot(1)));
    assert_eq!((command.deps_known(), command.deps()), (DepsKnown::Unknown, &Deps::NONE));
}

#[test]
fn an_accept_with_a_partial_scope_rules_out_earlier_fast_votes_at_all_its_keys() {
    let part = |number| Scope::Part(Participants::of_keys(vec![key(number)]));
    for (first_known, named) in [(None, 2), (Some(2), 1), (Some(2), 2)] {
        for restarts in [false, true] {
            let mut replica = Replica::new();
            if let Some(number) = first_known {
                replica.effects_over(id(X), part(number), invalidate(ballot(1)));
            }
            let proposed = Deps::from_sets([1, 2].map(|number| (key(number), DepSet::stable([]))));
            replica.effects_over(id(X), part(named), accept(ballot(2), time(X + 20), proposed));
            if restarts {
                replica.restart();
            }
            let vote = replica.vote(id(X + 10));
            assert!(vote.witnessed_at > time(X + 20), "{first_known:?} {named} {restarts}");
            assert_eq!(vote.deps, deps(&[id(X)]));
        }
    }
}
