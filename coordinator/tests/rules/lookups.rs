//! Outcome lookups by transaction id, and status checks.

use crate::rules::stage::*;
use coordinator::CoordinatorInput;
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

/// A lookup of a transaction that is too old to receive votes.
fn asked() -> Stage {
    Stage::question(id(5), |config| config.unheard_after = Micros(1_000))
}

fn unheard(stage: &mut Stage, from: u32) -> Done {
    report_status(stage, from, slice(Status::NotDefined))
}

#[test]
fn durable_outcome_is_learned_from_a_single_peer() {
    let outcome = Arc::new(Outcome { writes: Vec::new(), result: body() });
    let known = SliceReport {
        durability: Durability::Majority,
        route: Some(Route::of_keys(vec![key(1)], &key(1))),
        execute_at: Some(id(9_000).as_timestamp()),
        deps_known: DepsKnown::Known,
        deps: Deps::from_sets([(key(1), DepSet::default())]),
        outcome: Some(outcome),
        ..slice(Status::Applied)
    };
    let mut stage = Stage::named(id(9_000), vec![key(1)]);
    let done = report_status(&mut stage, id(9_000).node().0, known.clone());
    assert!(done.sent().is_empty() && done.learned(), "{done:?}");
    // An outcome that may not be durable needs a recovery, so all replicas are asked.
    let mut stage = Stage::named(id(9_000), vec![key(1)]);
    let not_durable = SliceReport { durability: Durability::NotDurable, ..known };
    assert!(report_status(&mut stage, id(9_000).node().0, not_durable).sends("CheckStatus"));
}

#[test]
fn one_reply_with_the_outcome_ends_the_lookup() {
    let (mut stage, at) = (asked(), ballot(77).as_timestamp());
    assert!(unheard(&mut stage, 1).nothing());
    let outcome = Arc::new(Outcome { writes: Vec::new(), result: body() });
    let done = report_status(
        &mut stage,
        3,
        SliceReport { execute_at: Some(at), outcome: Some(outcome), ..slice(Status::Applied) },
    );
    assert_eq!(
        done.answer(),
        Some(&ClientOutcome::Applied { result: body(), path: Path::Recovery, at, waits: Waits::default() })
    );
}

#[test]
fn concurrent_lookups_of_one_id_are_answered_in_turn() {
    let (mut stage, at) = (asked(), ballot(77).as_timestamp());
    let others = [8, 9].map(|request| CoordinatorInput::Ask { request: RequestId(request), txn_id: id(5) });
    assert!(stage.turn(others.into()).nothing());
    let outcome = Arc::new(Outcome { writes: Vec::new(), result: body() });
    let ended = SliceReport { execute_at: Some(at), outcome: Some(outcome), ..slice(Status::Applied) };
    for left in [2, 1, 0] {
        let done = report_status(&mut stage, 3, ended.clone());
        assert_eq!(
            done.answer(),
            Some(&ClientOutcome::Applied { result: body(), path: Path::Recovery, at, waits: Waits::default() })
        );
        assert_eq!(done.sent().len(), usize::from(left > 0), "the next lookup should start: {done:?}");
        if left > 0 {
            stage.ballot = done.verb().ballot();
        }
    }
    assert!(stage.wait(Micros::from_secs(60)).nothing());
}

#[test]
fn reply_with_the_route_starts_a_progress_check() {
    let mut stage = asked();
    let route = Route::of_keys(vec![key(1)], &key(1));
    let done = report_status(&mut stage, 2, SliceReport { route: Some(route), ..slice(Status::PreAccepted) });
    assert!(done.answer().is_none() && done.sends("CheckStatus"));
    assert_eq!(done.sent()[0].1.scope.keys(), &[key(1)]);
}

#[test]
fn old_transaction_unknown_to_all_nodes_is_not_applied_once_all_reject_it() {
    let mut stage = asked();
    let step = stage.config.rpc_timeout;
    // At first the clock of node 3 is behind the id, so that node could still vote for it.
    for is_slow in [true, false] {
        assert!(unheard(&mut stage, 1).nothing() && unheard(&mut stage, 2).nothing());
        let done = unheard(&mut stage, 3);
        assert_eq!(done.answer(), None);
        let Verb::Close(close) = done.verb() else { panic!("{done:?}") };
        assert!(close.bound > id(5).hlc());
        for node in 1..=3 {
            let verb = ReplyVerb::Closed(Closed { bound: if is_slow && node == 3 { Hlc(0) } else { close.bound } });
            let reply = Reply { txn_id: done.sent()[0].1.txn_id, ballot: Ballot::ZERO, verb };
            assert!(stage.turn(vec![CoordinatorInput::Reply { from: NodeId(node), reply }]).nothing());
        }
        stage.ballot = stage.wait(step).verb().ballot();
    }
    assert!(unheard(&mut stage, 1).nothing() && unheard(&mut stage, 2).nothing());
    assert_eq!(unheard(&mut stage, 3).answer(), Some(&ClientOutcome::NotApplied(NotApplied::Unheard)));
}

#[test]
fn recent_unknown_transaction_is_polled_again() {
    let mut stage = Stage::question(id(5), |config| config.unheard_after = Micros::from_secs(3600));
    for node in 1..=3 {
        assert!(unheard(&mut stage, node).nothing());
    }
    let step = stage.config.rpc_timeout;
    assert!(stage.wait(step).sends("CheckStatus"), "the lookup repeats under a new ballot");
    assert!(unheard(&mut stage, 1).nothing(), "replies to the first round are ignored");
}

#[test]
fn unreachable_node_makes_the_outcome_unknown() {
    let mut stage = asked();
    assert!(unheard(&mut stage, 1).nothing() && unheard(&mut stage, 2).nothing());
    assert_eq!(stage.unavailable(3).answer(), Some(&ClientOutcome::Unknown));
}

#[test]
fn truncated_transaction_has_no_retained_outcome() {
    let mut stage = asked();
    assert!(report_status(&mut stage, 1, slice(Status::Truncated)).nothing() && unheard(&mut stage, 2).nothing());
    assert_eq!(unheard(&mut stage, 3).answer(), Some(&ClientOutcome::Forgotten));
}

#[test]
fn recovering_node_retains_the_outcome() {
    let mut stage = Stage::recovery(id(5), vec![key(1)]);
    let word = |stage: &Stage| {
        let mut status = CheckStatusReply { is_coordinating: false, slices: Vec::new() };
        stage.complete_status(&mut status);
        status.slices.first().map(|slice| slice.status)
    };
    assert_eq!(word(&stage), None);
    let invalidated = RecoverOk {
        status: Status::Invalidated,
        accepted: Ballot::ZERO,
        execute_at: None,
        latest: LatestDeps::default(),
        accepts_fast_path: false,
        coordinator_vote: false,
        superseding_rejects: true,
        wait: Deps::NONE,
        no_wait: Vec::new(),
        coordinator_rejects: Deps::NONE,
        parts: None,
        outcome: None,
    };
    stage.reply(1, ReplyVerb::RecoverOk(invalidated.clone()));
    assert!(stage.reply(2, ReplyVerb::RecoverOk(invalidated)).sends("CommitInvalidate"));
    assert_eq!(word(&stage), Some(Status::Invalidated));
}

#[test]
fn an_inquirer_that_reaches_no_quorum_leaves_the_recovery_to_others() {
    let mut stage = Stage::named(id(5), vec![key(1)]);
    for (failed, proceeds) in [(NodeSet::new(), true), (nodes(3..=3), true), (nodes(2..=3), false)] {
        let cut_off = Suspicions { unreachable: failed.clone(), ..Suspicions::default() };
        for suspicions in [Suspicions { failed, ..Suspicions::default() }, cut_off] {
            stage.turn(vec![CoordinatorInput::Suspicions(Arc::new(suspicions))]);
            assert_eq!(stage.coordinator.is_coordinating(id(5), NodeId(2)), proceeds);
        }
    }
}

#[test]
fn an_inquirer_whose_poll_has_timed_out_leaves_the_recovery_to_others() {
    let mut stage = Stage::named(id(5), vec![key(1)]);
    assert!(stage.coordinator.is_coordinating(id(5), NodeId(2)));
    for _ in 0..2 {
        assert!(stage.wait(Micros::from_secs(5)).sends("CheckStatus"));
    }
    assert!(!stage.coordinator.is_coordinating(id(5), NodeId(2)));
}

fn at_key(number: u8, status: Status) -> SliceReport {
    SliceReport { keys: Participants::of_keys(vec![key(number)]), ..slice(status) }
}

/// Node 3 has never had the transaction, and reports it as truncated because it has collected other keys that far.
#[test]
fn a_late_reply_to_a_lookup_does_not_count_once_the_route_is_known() {
    let mut stage = asked();
    let route = Some(Route::of_keys(vec![key(1)], &key(1)));
    let inquiry = report_status(&mut stage, 1, SliceReport { route, ..slice(Status::PreAccepted) }).verb().ballot();
    assert!(report_status(&mut stage, 3, slice(Status::Truncated)).nothing());
    stage.ballot = inquiry;
    assert!(report_status(&mut stage, 1, at_key(1, Status::NotDefined)).nothing());
    assert!(report_status(&mut stage, 2, at_key(1, Status::NotDefined)).nothing());
    let done = report_status(&mut stage, 3, at_key(1, Status::NotDefined));
    assert_eq!(done.verb().name(), "BeginInvalidation", "no replica has truncated it");
}

/// Node 3 may have had the outcome at the second key until just now, and node 1 may have applied it since its reply.
#[test]
fn a_truncation_at_a_further_key_proves_nothing_until_the_replicas_are_asked_again() {
    let mut stage = Stage::named(id(5), vec![key(1), key(2)]);
    let mut round = |third: Status| {
        report_status(&mut stage, 2, at_key(1, Status::Truncated));
        report_status(&mut stage, 1, at_key(2, Status::NotDefined));
        let done = report_status(&mut stage, 3, at_key(2, third));
        stage.ballot = done.verb().ballot();
        done.verb().name()
    };
    assert_eq!(round(Status::NotDefined), "CheckStatus");
    assert_eq!(round(Status::Truncated), "CheckStatus");
    assert_eq!(round(Status::Truncated), "CommitInvalidate");
}

#[test]
fn a_check_at_one_key_is_repeated_at_all_keys_of_the_route() {
    let keys = [key(1), key(2)];
    let applied_at = |known: &[Key]| SliceReport {
        durability: Durability::Majority,
        route: Some(Route::of_keys(keys.to_vec(), &keys[0])),
        execute_at: Some(id(9_000).as_timestamp()),
        deps_known: DepsKnown::Known,
        deps: Deps::from_sets(known.iter().map(|key| (key.clone(), DepSet::default()))),
        outcome: Some(Arc::default()),
        ..slice(Status::Applied)
    };
    let mut stage = Stage::named(id(9_000), vec![key(1)]);
    let [.., again] = [2, 1, 3].map(|node| report_status(&mut stage, node, applied_at(&keys[..1])));
    assert_eq!((again.verb().name(), again.sent()[0].1.scope.keys()), ("CheckStatus", &keys[..]));
    assert!(report_status(&mut stage, 1, applied_at(&keys[..1])).nothing(), "the deps at one key are missing");
    let done = report_status(&mut stage, 2, applied_at(&keys));
    assert!(done.learned() && done.sent().is_empty(), "{done:?}");
}

/// The transaction that blocks all others may have the highest id.
#[test]
fn queued_progress_checks_start_in_the_order_of_their_arrival() {
    let mut stage = Stage::write_tuned(3, |config| config.inquiries_max = 1);
    let ids = [20, 40, 10, 30].map(id);
    let check = |txn_id| {
        let scope = Scope::Part(Participants::of_keys(vec![key(1)]));
        CoordinatorInput::ProgressCheck(ProgressCheck {
            txn_id,
            scope,
            txn: None,
            attempt: 0,
            is_early: false,
            is_for_peers: false,
        })
    };
    let mut done = stage.turn(ids.map(check).into());
    for expected in ids {
        assert_eq!((done.verb().name(), done.sent()[0].1.txn_id), ("CheckStatus", expected));
        stage.id = expected;
        stage.ballot = done.verb().ballot();
        done = report_status(&mut stage, 2, slice(Status::Invalidated));
    }
}
