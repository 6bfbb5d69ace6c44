//! Each branch of the recovery decision, on three nodes.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

const X: u64 = 9_000;

/// The transaction's decided or proposed time.
fn time() -> Timestamp {
    Timestamp::new(Epoch(1), Hlc(X + 50), 0, NodeId(9))
}

fn at(known: DepsKnown, ballot: Ballot, coordinated: &[TxnId], local: &[TxnId]) -> LatestAt {
    LatestAt { known, ballot, coordinated: set(coordinated), local: set(local) }
}

/// A recovery reply for key 1.
fn ok(status: Status, accepted: Ballot, execute_at: Timestamp, latest: LatestAt) -> RecoverOk {
    let is_vote = status == Status::PreAccepted;
    RecoverOk {
        status,
        accepted,
        execute_at: Some(execute_at),
        latest: LatestDeps::from_entries(vec![(key(1), latest)]),
        accepts_fast_path: execute_at == id(X).as_timestamp(),
        coordinator_vote: false,
        superseding_rejects: !is_vote,
        wait: Deps::NONE,
        no_wait: Vec::new(),
        coordinator_rejects: Deps::NONE,
        parts: None,
        outcome: None,
    }
}

fn voted(local: &[TxnId]) -> RecoverOk {
    let latest = at(DepsKnown::Unknown, Ballot::ZERO, &[], local);
    ok(Status::PreAccepted, Ballot::ZERO, id(X).as_timestamp(), latest)
}

fn accepted(at_ballot: Ballot, coordinated: &[TxnId]) -> RecoverOk {
    ok(Status::AcceptedSlow, at_ballot, time(), at(DepsKnown::Proposed, at_ballot, coordinated, &[id(77)]))
}

fn accepted_invalidate(at_ballot: Ballot) -> RecoverOk {
    let latest = at(DepsKnown::Unknown, at_ballot, &[], &[]);
    ok(Status::AcceptedInvalidate, at_ballot, time(), latest)
}

fn committed(at_ballot: Ballot, coordinated: &[TxnId]) -> RecoverOk {
    ok(Status::Committed, at_ballot, time(), at(DepsKnown::Committed, at_ballot, coordinated, &[]))
}

fn start() -> Stage {
    Stage::recovery(id(X), vec![key(1)])
}

/// Delivers promises from two of three replicas and returns the result.
fn after_promises(stage: &mut Stage, one: RecoverOk, other: RecoverOk) -> Done {
    assert!(stage.reply(1, ReplyVerb::RecoverOk(one)).nothing(), "one promise is not a quorum");
    stage.reply(2, ReplyVerb::RecoverOk(other))
}

fn is_not_accept(done: &Done, at_ballot: Ballot) -> bool {
    matches!(done.verb(), Verb::NotAccept(NotAccept { ballot }) if *ballot == at_ballot)
}

#[test]
fn existing_invalidation_is_broadcast() {
    let mut stage = start();
    let mut invalidated = voted(&[]);
    invalidated.status = Status::Invalidated;
    let done = after_promises(&mut stage, accepted(ballot(1), &[]), invalidated);
    assert!(done.notes(Note::Recovery(RecoveryBranch::FoundInvalidated)) && done.sends("CommitInvalidate"));
}

#[test]
fn accepted_invalidation_is_finished_at_the_recovery_ballot() {
    let mut stage = start();
    let done = after_promises(&mut stage, accepted(ballot(1), &[]), accepted_invalidate(ballot(2)));
    assert!(is_not_accept(&done, stage.ballot), "the higher ballot wins in the accept phase");
    stage.accepted(1);
    assert!(stage.accepted(2).sends("CommitInvalidate"));
}

#[test]
fn accepted_proposal_is_proposed_again_without_local_deps() {
    let mut stage = start();
    let done = after_promises(&mut stage, accepted_invalidate(ballot(1)), accepted(ballot(2), &[id(5)]));
    let accept = done.accept();
    assert_eq!((accept.kind, accept.ballot, accept.execute_at), (AcceptKind::Slow, stage.ballot, time()));
    assert_eq!(accept.deps, deps(&[id(5)]));
}

#[test]
fn proposal_with_the_higher_ballot_wins() {
    let mut stage = start();
    let done = after_promises(&mut stage, accepted(ballot(2), &[id(6)]), accepted(ballot(1), &[id(5)]));
    assert_eq!(done.accept().deps, deps(&[id(6)]));
}

#[test]
fn commit_wins_over_an_invalidation_accepted_at_any_ballot() {
    let mut stage = start();
    let done = after_promises(&mut stage, accepted_invalidate(ballot(9)), committed(ballot(1), &[id(5)]));
    assert!(done.notes(Note::Recovery(RecoveryBranch::FoundCommitted)));
    let commit = done.commit();
    assert_eq!((commit.ballot, commit.execute_at), (stage.ballot, time()));
    assert_eq!((&commit.deps, commit.txn.is_some()), (&deps(&[id(5)]), true));
    stage.committed(1, CommitOutcome::Ok);
    assert_eq!(stage.committed(3, CommitOutcome::Ok).stable().kind, StableKind::Full, "execution follows the commit");
}

#[test]
fn stable_transaction_is_executed_with_its_deps() {
    let mut stage = start();
    let stable = ok(Status::Stable, ballot(1), time(), at(DepsKnown::Known, ballot(1), &[id(5)], &[]));
    let done = after_promises(&mut stage, stable, voted(&[]));
    assert!(done.notes(Note::Recovery(RecoveryBranch::FoundStable)));
    let stable = done.stable();
    assert_eq!((stable.kind, stable.execute_at, &stable.deps), (StableKind::Full, time(), &deps(&[id(5)])));
}

#[test]
fn existing_outcome_is_broadcast_without_executing_again() {
    let mut stage = start();
    let outcome = Arc::new(Outcome { writes: vec![(key(1), Bytes::copy_of(b"theirs"))], result: Blob::default() });
    let latest = at(DepsKnown::Known, ballot(1), &[id(5)], &[]);
    let applied = RecoverOk { outcome: Some(outcome.clone()), ..ok(Status::Applied, ballot(1), time(), latest) };
    let done = after_promises(&mut stage, voted(&[]), applied);
    let Verb::Apply(apply) = done.verb() else { panic!("expected Apply, got {done:?}") };
    assert_eq!((&apply.outcome, apply.execute_at, &apply.deps), (&outcome, time(), &deps(&[id(5)])));
}

/// Another node finishes the transaction between the coordinator's status check and its recovery.
#[test]
fn recovered_outcome_is_sent_to_the_waiting_client() {
    let mut stage = Stage::write(3);
    assert!(stage.reply(2, ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot(1) })).sends("CheckStatus"));
    report_status(&mut stage, 1, slice(Status::PreAccepted));
    report_status(&mut stage, 2, slice(Status::PreAccepted));
    let recovery = report_status(&mut stage, 3, slice(Status::PreAccepted));
    assert_eq!((recovery.verb().name(), recovery.answer()), ("BeginRecovery", None));
    stage.ballot = recovery.verb().ballot();
    let outcome = Arc::new(Outcome { writes: Vec::new(), result: body() });
    let latest = at(DepsKnown::Known, ballot(1), &[], &[]);
    let applied = RecoverOk { outcome: Some(outcome), ..ok(Status::Applied, ballot(1), time(), latest) };
    let done = after_promises(&mut stage, voted(&[]), applied);
    let told = ClientOutcome::Applied { result: body(), path: Path::Recovery, at: time(), waits: Waits::default() };
    assert_eq!((done.verb().name(), done.answer()), ("Apply", Some(&told)));
}

#[test]
fn keys_without_committed_deps_are_proposed_alone_at_the_decided_time() {
    let keys = [key(1), key(2)];
    let mut stage = Stage::recovery(id(X), keys.to_vec());
    let mut partly = committed(ballot(1), &[id(5)]);
    let bare = at(DepsKnown::Unknown, Ballot::ZERO, &[], &[id(6)]);
    partly.latest = LatestDeps::from_entries(vec![
        (key(1), at(DepsKnown::Committed, ballot(1), &[id(5)], &[])),
        (key(2), bare.clone()),
    ]);
    let mut other = voted(&[]);
    other.latest = LatestDeps::from_entries(vec![(key(1), bare.clone()), (key(2), bare)]);
    let done = after_promises(&mut stage, partly, other);
    assert!(done.notes(Note::Recovery(RecoveryBranch::PartialDeps)));
    assert_eq!((done.accept().execute_at, done.sent()[0].1.scope.keys()), (time(), &keys[1..]));
    stage.accepted(1);
    let commit = stage.accepted(2);
    assert_eq!(commit.commit().deps.at(&key(1)), Some(&set(&[id(5)])), "committed deps must not change");
    assert_eq!(commit.commit().deps.at(&key(2)), Some(&set(&[id(6)])));
}

#[test]
fn keys_without_proposed_deps_await_earlier_conflicts_and_ignore_verdicts() {
    let mut stage = Stage::recovery(id(X), vec![key(1), key(2)]);
    let mut partly = accepted(ballot(1), &[id(5)]);
    partly.latest = LatestDeps::from_entries(vec![
        (key(1), at(DepsKnown::Proposed, ballot(1), &[id(5)], &[])),
        (key(2), LatestAt::default()),
    ]);
    let wait = Deps::from_sets([(key(1), set(&[id(3)])), (key(2), set(&[id(4)]))]);
    let mut other = voted(&[]);
    (other.wait, other.latest) = (wait, LatestDeps::default());
    let done = after_promises(&mut stage, partly, other);
    assert!(done.notes(Note::Recovery(RecoveryBranch::AwaitedBareKeys)));
    let Verb::RecoverAwait(wait) = done.verb() else { panic!("expected RecoverAwait, got {done:?}") };
    assert_eq!((wait.awaited, wait.until), (id(4), AwaitUntil::HasDecidedExecuteAt));
    assert_eq!(done.sent()[0].1.scope.keys(), &[key(2)]);
    let done = stage.reply(1, verdict(id(4), AwaitVerdict::Reject, 2));
    assert_eq!(done.accept().execute_at, time(), "only completion matters");
}

fn verdict(awaited: TxnId, verdict: AwaitVerdict, at_key: u8) -> ReplyVerb {
    let covering = Participants::of_keys(vec![key(at_key)]);
    ReplyVerb::RecoverAwaitReply(RecoverAwaitReply { awaited, verdict, covering })
}

#[test]
fn votes_for_the_id_are_proposed_at_the_id_with_all_local_deps() {
    let mut stage = start();
    let done = after_promises(&mut stage, voted(&[id(5)]), voted(&[id(6)]));
    assert!(done.notes(Note::Recovery(RecoveryBranch::ProposedAtId)));
    let accept = done.accept();
    assert_eq!((accept.kind, accept.execute_at, accept.ballot), (AcceptKind::Slow, stage.at_id(), stage.ballot));
    assert_eq!(accept.deps, deps(&[id(5), id(6)]));
}

#[test]
fn too_many_slow_votes_invalidate() {
    let mut stage = start();
    let against = RecoverOk { accepts_fast_path: false, ..voted(&[]) };
    let done = after_promises(&mut stage, voted(&[]), against);
    assert!(done.notes(Note::Recovery(RecoveryBranch::RejectedByVotes)));
    assert!(is_not_accept(&done, stage.ballot), "the fast path needs all three votes");
}

#[test]
fn later_conflict_without_the_dep_invalidates() {
    let mut stage = start();
    let witness = RecoverOk { superseding_rejects: true, ..voted(&[]) };
    let done = after_promises(&mut stage, voted(&[]), witness);
    assert!(done.notes(Note::Recovery(RecoveryBranch::RejectedByWitness)));
    assert!(is_not_accept(&done, stage.ballot));
}

/// A recovery that is waiting for `id(3)` at key 1.
fn awaiting() -> Stage {
    let mut stage = start();
    let done = after_promises(&mut stage, RecoverOk { wait: deps(&[id(3)]), ..voted(&[id(5)]) }, voted(&[]));
    let Verb::RecoverAwait(wait) = done.verb() else { panic!("expected RecoverAwait, got {done:?}") };
    assert_eq!((wait.awaited, wait.until), (id(3), AwaitUntil::HasStableDeps));
    stage
}

#[test]
fn earlier_conflict_is_awaited_then_proposed_at_the_id() {
    let mut stage = awaiting();
    let done = stage.reply(3, verdict(id(3), AwaitVerdict::Accept, 1));
    assert!(done.notes(Note::Recovery(RecoveryBranch::AwaitedThenProposed)));
    assert_eq!((done.accept().execute_at, &done.accept().deps), (stage.at_id(), &deps(&[id(5)])));
}

#[test]
fn a_recovery_that_is_outbid_after_a_long_wait_starts_again_once() {
    let mut stage = awaiting();
    assert!(stage.wait(stage.config.rpc_timeout).sends("RecoverAwait"));
    assert!(stage.reply(3, verdict(id(3), AwaitVerdict::Accept, 1)).sends("Accept"));
    let done = stage.proposal(1, AcceptOutcome::RejectedBallot, Deps::NONE);
    assert_eq!(done.verb().name(), "BeginRecovery");
    assert!(done.verb().ballot() > stage.ballot);

    stage.ballot = done.verb().ballot();
    assert!(after_promises(&mut stage, voted(&[]), voted(&[])).sends("Accept"));
    let done = stage.proposal(1, AcceptOutcome::RejectedBallot, Deps::NONE);
    assert!(done.notes(Note::Preempted) && done.sent().is_empty(), "two recoveries would outbid each other forever");
}

#[test]
fn a_recovery_that_is_outbid_after_a_short_wait_backs_off() {
    let mut stage = awaiting();
    assert!(stage.reply(3, verdict(id(3), AwaitVerdict::Accept, 1)).sends("Accept"));
    let done = stage.proposal(1, AcceptOutcome::RejectedBallot, Deps::NONE);
    assert!(done.notes(Note::Preempted) && done.sent().is_empty());
}

#[test]
fn reject_verdict_invalidates() {
    let mut stage = awaiting();
    let done = stage.reply(3, verdict(id(3), AwaitVerdict::Reject, 1));
    assert!(is_not_accept(&done, stage.ballot));
}

#[test]
fn unknown_verdict_restarts_at_a_higher_ballot() {
    let mut stage = awaiting();
    let done = stage.reply(3, verdict(id(3), AwaitVerdict::Unknown, 1));
    assert_eq!(done.verb().name(), "BeginRecovery");
    assert!(done.verb().ballot() > stage.ballot);
}

#[test]
fn conflict_decided_at_one_replica_is_not_awaited_for_another() {
    let mut stage = start();
    let decided = RecoverOk { no_wait: vec![id(3)], ..voted(&[]) };
    let done = after_promises(&mut stage, RecoverOk { wait: deps(&[id(3)]), ..voted(&[]) }, decided);
    assert!(done.notes(Note::Recovery(RecoveryBranch::ProposedAtId)));
}

#[test]
fn any_refusal_stops_the_recovery() {
    let mut stage = start();
    stage.reply(1, ReplyVerb::RecoverOk(voted(&[])));
    let refusal = RecoverNack { refusal: RecoverRefusal::Rejected, promised: ballot(99) };
    assert!(stage.reply(2, ReplyVerb::RecoverNack(refusal)).notes(Note::Preempted));
    assert!(stage.reply(3, ReplyVerb::RecoverOk(voted(&[]))).nothing());
}

#[test]
fn duplicate_promise_counts_once_and_a_retired_replica_counts() {
    let mut stage = start();
    stage.reply(1, ReplyVerb::RecoverOk(voted(&[])));
    assert!(stage.reply(1, ReplyVerb::RecoverOk(voted(&[]))).nothing());
    let retired = RecoverNack { refusal: RecoverRefusal::Retired, promised: Ballot::ZERO };
    assert!(stage.reply(2, ReplyVerb::RecoverNack(retired)).sends("Accept"));
}
