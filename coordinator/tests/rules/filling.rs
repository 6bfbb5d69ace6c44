//! When a bundle waits for more members.

use super::stage::*;
use coordinator::{CoordinatorConfig, CoordinatorInput};
use protocol::bundle::Bundle;
use protocol::message::{Delegate, DelegatedResult, DelegatedTxn, Message, Verb};
use protocol::*;

fn report(stage: &mut Stage, busy_percent: u64) {
    for _ in 0..20 {
        stage.coordinator.observe_load(Micros(busy_percent), Micros(100));
    }
}

/// The number of client transactions in each PreAccept.
fn begun(done: &Done) -> Vec<usize> {
    let count = |body| Bundle::open(body).map_or(1, |bundle| bundle.bodies().count());
    let bodies = done.sent().into_iter().filter_map(|(_, request)| match &request.verb {
        Verb::PreAccept(pre_accept) => Some(&pre_accept.txn.body),
        _ => None,
    });
    bodies.map(count).collect()
}

fn arrive(stage: &mut Stage, number: u8) -> Vec<usize> {
    begun(&stage.begin_with(vec![key(number)], member_body()))
}

/// A busy worker with one member in flight, and two that wait behind it.
fn with_two_waiting() -> Stage {
    let mut stage = Stage::write_tuned(3, |config| config.bundle_max = 4);
    report(&mut stage, 100);
    let first = stage.begin_with(vec![key(2)], member_body());
    assert_eq!(begun(&first), [1], "a lone transaction does not wait");
    stage.id = first.sent()[0].1.txn_id;
    assert!(arrive(&mut stage, 3).is_empty() && arrive(&mut stage, 4).is_empty());
    stage
}

#[test]
fn a_bundle_begins_when_the_one_ahead_is_answered() {
    let mut stage = with_two_waiting();
    for node in 1..=3 {
        assert!(begun(&stage.vote(node, Deps::NONE)).is_empty());
    }
    assert_eq!(begun(&stage.data(1, &[key(2)])), [2]);
}

#[test]
fn a_bundle_begins_when_it_is_full_or_its_time_is_up() {
    let mut stage = with_two_waiting();
    assert_eq!([5, 6, 7].map(|number| arrive(&mut stage, number)), [vec![], vec![4], vec![]]);
    assert_eq!(stage.coordinator.next_wakeup(), Some(stage.config.bundle_wait));
    assert_eq!(begun(&stage.wait(stage.config.bundle_wait)), [1]);
}

#[test]
fn a_bundle_over_two_replica_sets_waits_four_times_as_long() {
    let mut stage = Stage::write_over_two_shards();
    report(&mut stage, 100);
    assert_eq!(begun(&stage.begin_with(vec![key(2), key(202)], member_body())), [1]);
    assert!(begun(&stage.begin_with(vec![key(3), key(203)], member_body())).is_empty());
    assert!(begun(&stage.wait(Micros(3 * stage.config.bundle_wait.0))).is_empty());
    assert_eq!(begun(&stage.wait(stage.config.bundle_wait)), [1]);
}

#[test]
fn nothing_waits_on_a_worker_that_mostly_waits_for_its_replicas() {
    let mut stage = with_two_waiting();
    report(&mut stage, 15);
    assert_eq!([5, 6, 7].map(|number| arrive(&mut stage, number)), [[3], [1], [1]]);
}

#[test]
fn a_waiting_bundle_outlasts_the_renewal_of_the_clock_reservation() {
    let mut stage = with_two_waiting();
    let upto = stage.run_ahead();
    assert!(stage.wait(stage.config.bundle_wait).nothing());
    stage.reserve(upto);
    assert_eq!(begun(&stage.wait(Micros::from_millis(5))), [2]);
}

#[test]
fn a_waiting_bundle_does_not_raise_the_limit_at_the_keys_of_one_that_has_begun() {
    let mut stage = Stage::write_over_two_shards();
    stage.coordinator.reconfigure(&CoordinatorConfig { key_in_flight_max: 1, ..stage.config.clone() });
    report(&mut stage, 100);
    assert_eq!([2, 3, 3].map(|number| arrive(&mut stage, number)), [vec![1], vec![], vec![]]);
    // The other shard has bundles of its own.
    assert_eq!([202, 202].map(|number| arrive(&mut stage, number)), [vec![1], vec![]]);
    assert_eq!(begun(&stage.wait(stage.config.bundle_wait)), [2], "the second write to key 202 waits for the first");
}

fn request(kind: TxnKind, number: u8) -> CoordinatorInput {
    let keys = vec![key(number)];
    CoordinatorInput::Begin { request: RequestId(8), kind, keys, body: member_body(), is_traced: false, stamp: None }
}

#[test]
fn a_busy_worker_bundles_reads_of_unused_keys_with_writes() {
    use TxnKind::{Read, Write};
    let bundles = |busy_percent, requests: &[(TxnKind, u8)]| {
        let mut stage = Stage::write_tuned(3, |config| config.bundle_wait = Micros(0));
        report(&mut stage, busy_percent);
        let done = stage.turn(requests.iter().map(|(kind, number)| request(*kind, *number)).collect());
        Vec::from_iter(done.sent().iter().map(|(_, request)| request.txn_id.kind()).zip(begun(&done)))
    };
    assert_eq!(bundles(100, &[(Read, 2), (Write, 3)]), [(Write, 2)]);
    assert_eq!(bundles(100, &[(Read, 2), (Read, 3)]), [(Read, 2)]);
    assert_eq!(bundles(100, &[(Write, 3), (Read, 2), (Read, 2), (Read, 2)]), [(Write, 2), (Read, 2)]);
    assert_eq!(bundles(15, &[(Read, 2), (Write, 3)]), [(Read, 1), (Write, 1)]);
}

#[test]
fn a_delegated_transaction_is_declined_unless_an_earlier_run_may_have_accepted_it() {
    let mut stage = Stage::write_over_two_shards();
    let shape =
        TxnShape { domain: Domain::Range, kind: TxnKind::Write, cardinality: Cardinality::Any, ..TxnShape::default() };
    let [old, new] = [Hlc(0), stage.id.hlc()].map(|hlc| TxnId::new(Epoch(1), hlc, NodeId(2), shape));
    let member = |deadline_id| DelegatedTxn { deadline_id, is_write: true, keys: vec![key(2)], body: member_body() };
    let request = Delegate { class: 0, end: new.hlc(), members: vec![member(old), member(new)] };
    let done = stage.turn(vec![CoordinatorInput::Delegate(request)]);
    let answer = done.0.iter().find_map(|effect| match effect {
        Effect::Send { message: Message::InformDelegated(inform), .. } => Some(&inform.results[..]),
        _ => None,
    });
    assert_eq!(answer, Some(&[DelegatedResult { deadline_id: new, applied: None }][..]));
    assert!(begun(&done).is_empty());

    let lookup = stage.turn(vec![CoordinatorInput::Ask { request: RequestId(8), txn_id: old }]);
    assert!(lookup.0.iter().any(|effect| matches!(effect, Effect::Answer { outcome: ClientOutcome::Unknown, .. })));
}
