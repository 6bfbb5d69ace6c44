//! Which outcome the client receives, and when.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

/// A write that got three fast votes and is waiting for read data.
fn executing() -> Stage {
    let mut stage = Stage::write(3);
    for node in 1..=3 {
        stage.vote(node, deps(&[]));
    }
    stage
}

#[test]
fn client_is_answered_after_the_read_without_waiting_for_apply() {
    let mut stage = executing();
    let done = stage.data(1, &[key(1)]);
    let applied =
        ClientOutcome::Applied { result: body(), path: Path::Fast, at: stage.at_id(), waits: Waits::default() };
    assert_eq!(done.answer(), Some(&applied));
    assert_eq!(done.sent()[0].0, &nodes(1..=3));
    let Verb::Apply(apply) = done.verb() else { panic!("expected Apply, got {done:?}") };
    assert_eq!((apply.execute_at, apply.outcome.writes.len()), (stage.at_id(), 1));
}

#[test]
fn blind_write_with_applied_deps_is_answered_after_the_votes() {
    let mut stage = Stage::blind_write(3);
    stage.vote_ready(1, deps(&[id(5)]));
    stage.vote_ready(2, deps(&[id(5)]));
    let done = stage.vote_ready(3, deps(&[id(5)]));
    let result = blind_body();
    assert_eq!(
        done.answer(),
        Some(&ClientOutcome::Applied { result, path: Path::Fast, at: stage.at_id(), waits: Waits::default() })
    );
    let Verb::Apply(apply) = done.verb() else { panic!("expected Apply, got {done:?}") };
    assert_eq!((apply.deps.clone(), apply.outcome.writes.len()), (deps(&[id(5)]), 1));
}

/// An acknowledgement implies that all predecessors are decided, and another client's next transaction may rely on
/// that.
#[test]
fn blind_write_needs_a_read_round_if_deps_are_unapplied_or_differ() {
    let mut waits = Stage::blind_write(3);
    waits.vote_ready(1, deps(&[id(5)]));
    waits.vote(2, deps(&[id(5)]));
    let mut knows_more = Stage::blind_write(3);
    knows_more.vote_ready(1, deps(&[]));
    knows_more.vote_ready(2, deps(&[id(5)]));
    for mut stage in [waits, knows_more] {
        let done = stage.vote_ready(3, deps(&[id(5)]));
        assert_eq!((done.answer(), done.verb().name()), (None, "Stable"));
    }
}

#[test]
fn durability_is_announced_after_a_quorum_without_races() {
    let mut stage = executing();
    let delay = stage.config.inform_delay;
    stage.data(1, &[key(1)]);
    stage.applied(1, false);
    stage.applied(2, true);
    assert_eq!(stage.wait(delay).informed(), None, "a race with a recovery does not count");
    stage.applied(3, false);
    assert_eq!(stage.wait(delay).informed(), Some(&nodes(1..=3)));
}

#[test]
fn durability_is_announced_sooner_on_a_hot_key() {
    for count in [1, 4] {
        let mut stage = Stage::blind_write(3);
        for node in 1..=3 {
            stage.vote_ready(node, deps(&[id(5), id(6), id(7), id(8)][..count]));
        }
        stage.applied(1, false);
        stage.applied(2, false);
        assert_eq!(stage.wait(Micros::from_millis(5)).informed().is_some(), count == 4);
        assert_eq!(stage.wait(Micros::from_millis(20)).informed().is_some(), count == 1);
    }
}

#[test]
fn outcome_is_fetched_if_every_replica_has_applied_it() {
    let mut stage = executing();
    let superseded = || ReplyVerb::ReadSuperseded(ReadSuperseded {});
    for node in 1..=2 {
        let done = stage.reply(node, superseded());
        assert!(done.notes(Note::AnotherReader) && done.answer().is_none());
    }
    let done = stage.reply(3, superseded());
    assert!(done.sends("CheckStatus") && done.answer().is_none());
}

#[test]
fn a_read_is_repeated_later_only_if_most_replicas_vote_slowly() {
    for (votes_ms, due_ms) in [([1, 2, 3], 100), ([1, 2, 45], 100), ([1, 20, 30], 320), ([40, 45, 45], 500)] {
        let mut stage = Stage::write(3);
        let mut elapsed = 0;
        for (node, ms) in (1..).zip(votes_ms) {
            stage.age(Micros::from_millis(ms - std::mem::replace(&mut elapsed, ms)));
            stage.vote(node, deps(&[]));
        }
        assert!(stage.wait(Micros::from_millis(due_ms - 1)).nothing(), "{votes_ms:?}");
        assert!(stage.wait(Micros::from_millis(2)).notes(Note::AnotherReader), "{votes_ms:?}");
    }
}

#[test]
fn fast_stable_refused_by_a_promise_is_preempted() {
    let mut stage = executing();
    let refused = StableReply { outcome: CommitOutcome::Rejected, promised: ballot(99) };
    let done = stage.reply(1, ReplyVerb::StableReply(refused));
    assert!(done.notes(Note::Preempted) && done.answer().is_none());
}

#[test]
fn rejected_transaction_is_retried_once_after_a_quorum_accepts_the_invalidation() {
    let reject = |stage: &mut Stage| {
        stage.vote(1, deps(&[]));
        let done = stage.refuse_to_start(2);
        assert!(done.notes(Note::Rejected) && done.answer().is_none());
        assert!(matches!(done.verb(), Verb::NotAccept(NotAccept { ballot }) if ballot.is_zero()));
        assert!(stage.accepted(1).nothing(), "one acceptance is not a quorum");
        assert!(stage.accepted(1).nothing(), "a duplicate reply counts once");
        let done = stage.accepted(2);
        assert!(done.sends("CommitInvalidate"));
        done
    };
    let mut stage = Stage::write(3);
    let first = reject(&mut stage);
    stage.follow_retry(&first);
    assert_eq!(reject(&mut stage).answer(), Some(&ClientOutcome::NotApplied(NotApplied::Rejected)));
}

/// The client sees no error when another node wrongly treats its coordinator as dead.
#[test]
fn preempted_and_invalidated_transaction_is_retried_if_time_remains() {
    let overtaken = || {
        let mut stage = Stage::write(3);
        let nack = ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot(99) });
        assert!(stage.reply(2, nack).sends("CheckStatus"));
        stage
    };
    let mut stage = overtaken();
    let done = report_status(&mut stage, 2, slice(Status::Invalidated));
    stage.follow_retry(&done);
    stage.vote(1, deps(&[]));
    stage.vote(2, deps(&[]));
    assert!(stage.vote(3, deps(&[])).notes(Note::PathTaken(Path::Fast)));

    // After a process pause, the clock is past its reservation.
    let mut stage = overtaken();
    let upto = stage.run_ahead();
    assert!(report_status(&mut stage, 2, slice(Status::Invalidated)).answer().is_none());
    assert!(stage.wait(Micros::from_millis(5)).nothing());
    stage.reserve(upto);
    assert!(stage.wait(Micros::from_millis(5)).sends("PreAccept"));

    let mut stage = overtaken();
    let half = Micros(stage.config.client_deadline.0 / 2);
    assert!(stage.wait(half).answer().is_none());
    let done = report_status(&mut stage, 2, slice(Status::Invalidated));
    assert_eq!(done.answer(), Some(&ClientOutcome::NotApplied(NotApplied::Invalidated)));
}

#[test]
fn majority_of_soft_rejects_sheds_the_transaction() {
    let mut stage = Stage::write(3);
    stage.vote(1, deps(&[]));
    stage.vote_soft_reject(2, 200);
    let done = stage.vote_soft_reject(3, 300);
    assert!(done.notes(Note::Shed) && done.sends("NotAccept") && done.answer().is_none());
    stage.accepted(1);
    let done = stage.accepted(2);
    let backlog = Backlog { count: 300, max_age: 3_000_000, sum_age: 6_000_000 };
    let shed = Shed { backlog, nodes: nodes(2..=3), is_of_worker: false };
    assert_eq!(shed.retry_after(), Micros(20_000));
    assert_eq!(done.answer(), Some(&ClientOutcome::NotApplied(NotApplied::Shed(shed))));
}

#[test]
fn one_soft_reject_in_three_is_ignored() {
    let mut stage = Stage::write(3);
    stage.vote(1, deps(&[]));
    stage.vote_soft_reject(2, 200);
    assert_eq!(stage.vote(3, deps(&[])).stable().kind, StableKind::Fast);
}

#[test]
fn preempted_invalidation_is_reported_as_unknown() {
    let mut stage = Stage::write(3);
    stage.vote(1, deps(&[]));
    stage.refuse_to_start(2);
    stage.accepted(1);
    let done = stage.proposal(2, AcceptOutcome::RejectedBallot, Deps::NONE);
    assert!(done.notes(Note::Preempted) && done.answer().is_none() && !done.sends("CommitInvalidate"));
    let (step, deadline) = (stage.config.rpc_timeout, stage.config.client_deadline);
    let mut told = None;
    for _ in 0..=deadline.0.div_ceil(step.0) {
        told = told.or(stage.wait(step).answer().cloned());
    }
    assert_eq!(told, Some(ClientOutcome::Unknown));
}

#[test]
fn one_rejection_does_not_stop_a_fast_quorum() {
    let mut stage = Stage::write(5);
    stage.refuse_to_start(1);
    for node in 2..=4 {
        stage.vote(node, deps(&[]));
    }
    let done = stage.vote(5, deps(&[]));
    assert!(done.notes(Note::PathTaken(Path::Fast)) && !done.sends("NotAccept"));
}

#[test]
fn refusal_does_not_stop_the_medium_path() {
    let mut stage = Stage::write(3);
    stage.vote(1, deps(&[]));
    stage.vote(2, deps(&[]));
    let done = stage.refuse_to_start(3);
    assert!(done.notes(Note::PathTaken(Path::Medium)) && !done.sends("NotAccept"));
}

#[test]
fn transaction_without_a_quorum_is_invalidated_before_the_client_is_answered() {
    let mut stage = Stage::write(3);
    stage.vote(1, deps(&[]));
    stage.unavailable(2);
    assert_eq!(stage.unavailable(3).answer(), None);
    stage.accepted(1);
    let done = stage.accepted(2);
    assert_eq!(done.answer(), Some(&ClientOutcome::NotApplied(NotApplied::Invalidated)));
}

#[test]
fn nack_preempts_and_starts_a_status_check() {
    let mut stage = Stage::write(3);
    let done = stage.reply(2, ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot(99) }));
    assert!(done.notes(Note::Preempted) && done.answer().is_none());
    assert!(done.sends("CheckStatus") && !done.sends("NotAccept"));
}

#[test]
fn proposal_refused_by_a_promise_is_preempted() {
    let mut stage = Stage::write(3);
    let later = stage.later(5);
    stage.vote(1, deps(&[]));
    stage.vote_at(2, later, deps(&[]));
    let done = stage.proposal(1, AcceptOutcome::RejectedBallot, Deps::NONE);
    assert!(done.notes(Note::Preempted) && done.answer().is_none());
}

#[test]
fn client_times_out_while_the_read_is_blocked() {
    let mut stage = executing();
    let (step, deadline) = (stage.config.rpc_timeout, stage.config.client_deadline);
    for _ in 1..deadline.0 / step.0 {
        assert_eq!(stage.wait(step).answer(), None);
    }
    assert_eq!(stage.wait(step).answer(), Some(&ClientOutcome::Unknown));
    let done = stage.data(1, &[key(1)]);
    assert!(done.sends("Apply") && done.answer().is_none(), "the coordination continues without answering twice");
    let mut status = CheckStatusReply { is_coordinating: false, slices: Vec::new() };
    stage.complete_status(&mut status);
    assert_eq!(status.slices[0].status, Status::Applied, "the outcome is retained for lookups");
}

#[test]
fn request_waits_for_a_clock_reservation() {
    let mut stage = Stage::write(3);
    let ahead = stage.run_ahead();
    assert!(stage.begin().nothing(), "the request is neither started nor rejected");
    assert!(stage.wait(Micros::from_millis(5)).nothing());
    stage.reserve(ahead);
    assert!(stage.wait(Micros::from_millis(5)).sends("PreAccept"));
    // This time the reservation never becomes durable.
    stage.run_ahead();
    let timeout = stage.config.client_deadline;
    assert!(stage.begin().nothing());
    assert_eq!(stage.wait(timeout).answer(), Some(&ClientOutcome::NotApplied(NotApplied::Overloaded)));
}
