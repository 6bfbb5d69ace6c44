//! Sound runs that the checks of time and liveness must accept.

use crate::faults::{ClockError, Fault, FaultClass, Planned};
use crate::layout::Layout;
use crate::options::TICK;
use crate::script::Setting;
use crate::world::World;
use crate::world::real_time::Timed;
use protocol::message::{BeginInvalidation, CheckStatus, CommitInvalidate, Message, Request, Verb};
use protocol::{Ballot, ClientOutcome, Effect, Epoch, Hlc, NodeId, NotApplied, RequestId, Scope, TxnId, TxnShape};

const NODE: NodeId = NodeId(1);
const SECOND: u64 = 1000 * TICK;

fn calm() -> World<'static> {
    World::new(7, Setting::default().options(), None)
}

fn failed_check(world: &World<'_>) -> Option<&'static str> {
    world.ghost.violation.as_ref().map(|found| found.checker)
}

fn true_time(world: &World<'_>) -> Hlc {
    Hlc(world.nodes[0].true_time(world.time))
}

#[test]
fn the_last_reads_turn_to_another_node_if_the_ids_of_one_have_expired() {
    let mut options = Setting { expire: 1000, ..Setting::default() }.options();
    options.storm.clocks = vec![ClockError { offset: -200 * SECOND as i64, drift: 0 }];
    let mut world = World::new(7, options, None);
    world.close();
    assert!(world.answers.values().any(|answer| matches!(answer, ClientOutcome::NotApplied(_))));
    assert_eq!(world.ghost.violation, None);
}

#[test]
fn the_final_collection_waits_until_an_invalidated_id_is_in_the_past() {
    let mut world = calm();
    let number = world.begin_scripted(NODE, 0, 1);
    world.run();
    let done = world.ids[&number];
    let ahead = TxnId::new(done.epoch(), Hlc(done.hlc().0 + 400 * SECOND), NODE, done.shape());
    let route = world.ghost.txns[&done].route.clone().expect("the transaction has run");
    world.tell_all(ahead, route, Verb::CommitInvalidate(CommitInvalidate {}));
    world.run();
    world.close();
    assert_eq!(world.ghost.violation, None);
    assert!(true_time(&world) > ahead.hlc());
}

#[test]
fn status_checks_do_not_count_as_competing_ballots() {
    let after_100_ballots = |verb: fn(Ballot) -> Verb| {
        let mut world = calm();
        world.healing = Some(Default::default());
        for hlc in 1..=100 {
            let verb = verb(Ballot::new(Epoch(1), Hlc(hlc), NODE));
            world.count_effort(&Message::Request(Request { txn_id: TxnId::NONE, scope: Scope::nowhere(), verb }));
        }
        failed_check(&world)
    };
    assert_eq!(after_100_ballots(|ballot| Verb::CheckStatus(CheckStatus { ballot })), None);
    assert_eq!(after_100_ballots(|ballot| Verb::BeginInvalidation(BeginInvalidation { ballot })), Some("T-LIVE"));
}

/// The node may refuse a request as overloaded now, but not after a client's deadline.
fn assert_excused_for_one_deadline(mut world: World<'_>) {
    for expected in [None, Some("T-LIVE")] {
        let request = RequestId(world.begin_scripted(NODE, 0, 1).into());
        let outcome = ClientOutcome::NotApplied(NotApplied::Overloaded);
        world.perform_coordinator(NODE, Effect::Answer { request, txn_id: None, outcome, txn_trace: None });
        assert_eq!(failed_check(&world), expected);
        world.time += world.options.deadline * TICK;
    }
}

/// A world whose node has begun a pause of 100 ticks, and has become slow at once.
fn slowed_during_a_pause() -> World<'static> {
    let mut world = calm();
    world.options.fault_end = 1000;
    let faults = [(Fault::Pause(100), FaultClass::Pause), (Fault::Slow { step: 1, ticks: 10 }, FaultClass::SlowNode)];
    world.options.storm.planned = faults.map(|(fault, class)| Planned { at: 0, node: NODE, fault, class }).into();
    world.fault(0);
    world.fault(1);
    world
}

#[test]
fn a_pause_excuses_a_refusal_although_the_node_became_slow_during_it() {
    let mut world = slowed_during_a_pause();
    world.time += 110 * TICK;
    assert_excused_for_one_deadline(world);
}

#[test]
fn a_client_waits_from_the_end_of_a_pause_although_the_node_became_slow_during_it() {
    let mut world = slowed_during_a_pause();
    let incarnation = world.node(NODE).incarnation;
    world.waiting.insert(7, crate::world::clients::Waiting { node: NODE, incarnation, since: world.time });
    world.time += (100 + 2 * world.options.deadline) * TICK;
    assert_eq!(world.unanswered(), None);
    world.time += 1;
    assert_eq!(world.unanswered(), Some(7));
}

#[test]
fn a_short_pause_does_not_end_a_longer_one() {
    let mut world = calm();
    world.options.fault_end = 1000;
    let pause = |ticks| Planned { at: 0, node: NODE, fault: Fault::Pause(ticks), class: FaultClass::Pause };
    world.options.storm.planned = [100, 10].map(pause).into();
    world.fault(0);
    let until = world.node(NODE).stall.until;
    world.fault(1);
    assert_eq!(world.node(NODE).stall.until, until);
}

#[test]
fn a_stall_of_the_journal_excuses_a_refusal_after_its_end() {
    let mut world = calm();
    world.stall_syncs(NODE, true);
    world.time += SECOND;
    world.stall_syncs(NODE, false);
    world.time += 2 * TICK;
    assert_excused_for_one_deadline(world);
}

#[test]
fn the_last_garbage_collection_waits_for_an_id_that_no_clock_of_a_node_shows() {
    let mut world = calm();
    let of_worker = Hlc(true_time(&world).0 + 5 * SECOND);
    world.ids.insert(0, TxnId::new(Epoch(1), of_worker, NODE, TxnShape::default()));
    world.outwait_clocks();
    assert_eq!(true_time(&world), of_worker);
}

#[test]
fn a_crash_before_the_first_reservation_does_not_set_a_clock_back() {
    let mut options = Setting::default().options();
    options.storm.keeps_time = true;
    let mut world = World::new(7, options, None);
    let resumed_at = world.node(NODE).clock.last();
    assert!(resumed_at > Hlc(0));
    world.cut_power(NODE, 0);
    world.restart(NODE);
    assert_eq!(world.node(NODE).clock.last(), resumed_at);
}

#[test]
fn a_listing_and_a_transaction_with_one_number_have_their_own_times() {
    let mut world = calm();
    let [earlier, later] = [Timed::Transaction(RequestId(5)), Timed::Range(RequestId(5))];
    let start = true_time(&world);
    world.note_request(NODE, earlier);
    world.time += SECOND;
    world.note_request(NODE, later);
    world.check_request_time(NODE, earlier, start);
    assert_eq!(failed_check(&world), None);
    world.check_request_time(NODE, later, start);
    assert_eq!(failed_check(&world), Some("T-TTL"));
}

#[test]
fn a_request_may_be_as_early_as_its_clock_was_slow_when_it_was_sent() {
    for (early, expected) in [(5000, None), (5001, Some("T-TTL"))] {
        let mut world = calm();
        world.node(NODE).clock_error = ClockError { offset: -5000, drift: 1000 };
        let request = Timed::Transaction(RequestId(5));
        let at = Hlc(true_time(&world).0 - early);
        world.note_request(NODE, request);
        world.time += 2 * SECOND;
        world.check_request_time(NODE, request, at);
        assert_eq!(failed_check(&world), expected);
    }
}

#[test]
fn the_feed_may_wait_for_two_of_five_replicas_but_not_for_one() {
    for (lost, waits) in [(5..=5, 0), (4..=5, 1)] {
        let setting = Setting { layout: Layout::Five, has_feed: true, ..Setting::default() };
        let mut world = World::new(7, setting.options(), None);
        for node in lost {
            world.cut_power(NodeId(node), 0);
        }
        world.begin_scripted(NODE, 0, 1);
        world.run();
        world.finish_feed();
        assert_eq!(world.ghost.violation, None);
        assert_eq!(world.counters.get("feed waits for lost replicas"), waits);
    }
}

#[test]
fn a_transaction_on_nine_nodes_may_take_more_events_than_one_on_seven() {
    let limits = [Layout::Three, Layout::Seven, Layout::Nine].map(|layout| {
        let mut world = World::new(7, Setting { layout, ..Setting::default() }.options(), None);
        let before = world.events_max();
        world.begin_scripted(NODE, 0, 0b1);
        world.events_max() - before
    });
    assert_eq!(limits, [2000, 2000, 3306]);
}
