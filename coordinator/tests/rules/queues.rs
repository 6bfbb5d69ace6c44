//! Admission control: which transactions start, wait or are rejected.

use crate::rules::stage::*;
use protocol::*;

/// A coordinator with one active transaction at key 1, which is the limit.
fn busy(waiting_max: usize) -> Stage {
    Stage::write_tuned(3, |config| (config.key_in_flight_max, config.key_waiting_max) = (1, waiting_max))
}

fn shed(done: &Done) -> &Shed {
    match done.answer() {
        Some(ClientOutcome::NotApplied(NotApplied::Shed(shed))) => shed,
        other => panic!("expected a shed transaction, got {other:?}"),
    }
}

#[test]
fn queued_transaction_starts_when_its_predecessor_is_answered() {
    let mut stage = busy(9);
    assert!(stage.begin().nothing());
    (1..=3).for_each(|node| drop(stage.vote(node, deps(&[]))));
    let done = stage.data(1, &[key(1)]);
    assert!(done.answer().is_some() && done.sends("Apply") && done.sends("PreAccept"), "{done:?}");
}

#[test]
fn other_keys_are_not_held_up() {
    let mut stage = busy(9);
    assert!(stage.begin_at(vec![key(1), key(2)]).nothing());
    assert!(stage.begin_at(vec![key(2)]).sends("PreAccept"));
}

#[test]
fn full_queue_rejects_immediately_and_reports_its_length() {
    let mut stage = busy(1);
    assert!(stage.begin().nothing());
    let done = stage.begin();
    assert_eq!((shed(&done).backlog.count, &shed(&done).nodes), (1, &nodes(1..=1)));
    assert!(done.sent().is_empty());
}

#[test]
fn queued_transaction_is_rejected_after_half_its_deadline() {
    let mut stage = busy(9);
    assert!(stage.begin().nothing());
    let timeout = Micros(stage.config.client_deadline.0 / 2);
    assert_eq!(stage.wait(timeout - Micros(1)).answer(), None);
    assert_eq!(shed(&stage.wait(Micros(1))).backlog.max_age, timeout.0);
}

#[test]
fn busy_node_starts_the_next_transaction_when_one_ends() {
    let mut stage = Stage::write_tuned(3, |config| config.active_max = 1);
    assert!(stage.begin_at(vec![key(2)]).nothing(), "the node limit applies to every key");
    (1..=3).for_each(|node| drop(stage.vote(node, deps(&[]))));
    let done = stage.data(1, &[key(1)]);
    assert!(done.answer().is_some() && done.sends("PreAccept"), "{done:?}");
}

#[test]
fn a_rejection_says_whether_a_key_or_the_worker_is_busy() {
    let busy_worker = Stage::write_tuned(3, |config| config.active_max = 1);
    for (mut stage, number, words) in [(busy(9), 1, "on the same keys wait"), (busy_worker, 2, "for a busy worker")] {
        assert!(stage.begin_at(vec![key(number)]).nothing());
        let text = shed(&stage.wait(Micros(stage.config.client_deadline.0 / 2))).to_string();
        assert!(text.contains(words), "{text}");
    }
}
