//! Reservations and per-worker ids of the node clock.

use protocol::*;

fn now(wall: u64) -> Now {
    Now { mono: Micros(0), wall: Micros(wall) }
}

fn clock() -> NodeClock {
    NodeClock::new(NodeId(1), Epoch(1), Hlc(0))
}

#[test]
fn nothing_is_issued_before_a_reservation_is_durable() {
    let clock = clock();
    let wall = 10_000_000;
    assert_eq!(clock.txn_id(now(wall), TxnShape::default()), None);
    clock.reserved(clock.reservation_due(now(wall)).expect("due at once"));
    assert!(clock.txn_id(now(wall), TxnShape::default()).is_some());
}

#[test]
fn issued_values_stay_below_what_is_durable_when_the_wall_jumps() {
    let clock = clock();
    let upto = clock.reservation_due(now(10_000_000)).expect("due");
    clock.reserved(upto);
    let id = clock.txn_id(now(9_000_000_000), TxnShape::default()).expect("the clock advances within its reservation");
    assert!(id.hlc() <= upto);
    assert!(!clock.can_issue(now(9_000_000_000)), "clients wait for an id of the present");
}

#[test]
fn a_restart_from_the_reservation_reissues_nothing() {
    let clock = clock();
    let upto = clock.reservation_due(now(10_000_000)).expect("due");
    clock.reserved(upto);
    let before = clock.txn_id(now(10_000_001), TxnShape::default()).expect("issued");
    let after = NodeClock::new(NodeId(1), Epoch(1), upto);
    after.reserved(after.reservation_due(now(5)).expect("due"));
    assert!(after.txn_id(now(5), TxnShape::default()).expect("issued") > before);
}

#[test]
fn a_ballot_from_the_future_is_outbid_at_once_and_advances_no_clock() {
    let clock = clock();
    let now = now(5_000_000);
    clock.reserved(clock.reservation_due(now).expect("due"));
    for lead in [3_000_000, 3_600_000_000, 86_400_000_000] {
        let far = Ballot::new(Epoch(7), Hlc(now.wall.0 + lead), NodeId(2));
        let first = clock.ballot(now, far).expect("reserved");
        let second = clock.ballot(now, far).expect("reserved");
        assert!(far < first && first < second, "{far:?} {first:?} {second:?}");
    }
    assert_eq!(clock.reservation_due(now), None);
    assert!(clock.txn_id(now, TxnShape::default()).expect("issued").hlc().0 < 6_000_000);
    assert_eq!(clock.ballot(now, Ballot::MAX), None);
}

#[test]
fn a_held_clock_reserves_nothing_and_resumes_at_the_time_that_it_is_given() {
    let clock = clock();
    clock.hold();
    assert_eq!(clock.reservation_due(now(86_400_000_000)), None);
    clock.advance_to(Hlc(10_000_000));
    clock.reserved(clock.reservation_due(now(5)).expect("due"));
    let id = clock.txn_id(now(5), TxnShape::default()).expect("issued");
    assert_eq!(id.hlc(), Hlc(10_000_001));
}

#[test]
fn repeated_restarts_do_not_accumulate_full_reservations() {
    let mut resume_at = Hlc(0);
    for _ in 0..20 {
        let clock = NodeClock::new(NodeId(1), Epoch(1), resume_at);
        resume_at = clock.reservation_due(now(10_000_000)).expect("due at the start");
        clock.reserved(resume_at);
        assert!(clock.txn_id(now(10_000_000), TxnShape::default()).is_some());
    }
    assert!(resume_at.0 < 10_000_000 + 5 * RESERVATION.0, "{resume_at:?}");
}

#[test]
fn unique_after_passes_the_other_and_never_repeats() {
    let clock = clock();
    let far = Timestamp::new(Epoch(2), Hlc(99_000_000), 3, NodeId(9));
    let first = clock.unique_after(now(5), far);
    let second = clock.unique_after(now(5), far);
    assert!(far < first && first < second);
    assert_eq!(first.epoch(), Epoch(2));
}

#[test]
fn workers_issue_their_own_residues_and_witness_under_other_flags() {
    let (workers, now) = (clock().per_worker(3), now(10_000_000));
    workers[2].reserved(workers[0].reservation_due(now).expect("due at once"));
    let mut seen = std::collections::BTreeSet::new();
    for (worker, clock) in workers.iter().enumerate().cycle().take(300) {
        let id = clock.txn_id(now, TxnShape { kind: TxnKind::Read, ..TxnShape::default() }).expect("reserved");
        assert_eq!(NodeClock::worker_of(id, 3), worker);
        assert!(seen.insert(id.as_timestamp()) && seen.insert(clock.unique_after(now, Timestamp::NONE)));
    }
}

#[test]
fn a_worker_waits_instead_of_running_ahead_of_the_node() {
    let (workers, wall) = (clock().per_worker(64), 10_000_000);
    workers[0].reserved(workers[0].reservation_due(now(wall)).expect("due at once"));
    let issue = || workers[5].can_issue(now(wall)).then(|| workers[5].txn_id(now(wall), TxnShape::default())).flatten();
    let last = std::iter::from_fn(issue).last().expect("some ids");
    assert!(last.hlc().0 <= wall + 10_000, "{last}");
    assert!(workers[6].can_issue(now(wall)) && workers[5].can_issue(now(wall + 100)));
}

#[test]
fn the_ballots_of_a_rebuild_differ_from_those_of_its_node_and_of_other_rebuilds() {
    let now = Now::default();
    let node = NodeClock::new(NodeId(1), Epoch(1), Hlc(6));
    node.reserved(Hlc(1_000_000));
    let clocks = [node, NodeClock::for_rebuild(NodeId(1), 7), NodeClock::for_rebuild(NodeId(1), 8)];
    let mut issued = std::collections::BTreeSet::new();
    for rival in [Ballot::ZERO, Ballot::ZERO, Ballot::new(Epoch(9), Hlc(1 << 60), NodeId(2)), Ballot::ZERO] {
        for clock in &clocks {
            let ballot = clock.ballot(now, rival).expect("a ballot");
            assert!(ballot > rival && issued.insert(ballot), "{ballot:?} after {issued:?}");
        }
    }
    assert_eq!(clocks[1].ballot(now, Ballot::MAX), None);
}

#[test]
fn a_worker_goes_on_at_half_speed_while_the_wall_clock_is_behind() {
    let start = 10_000_000;
    for has_restarted in [false, true] {
        let resume_at = Hlc(if has_restarted { start } else { 0 });
        let workers = NodeClock::new(NodeId(1), Epoch(1), resume_at).per_worker(64);
        workers[0].reserved(workers[0].reservation_due(now(start)).expect("due at once"));
        let last_id_at = |now: Now| {
            let issue = || workers[5].can_issue(now).then(|| workers[5].txn_id(now, TxnShape::default())).flatten();
            std::iter::from_fn(issue).last().expect("the worker issues ids").hlc().0
        };
        if !has_restarted {
            last_id_at(Now { mono: Micros(0), wall: Micros(start) });
        }
        for elapsed in (1..=200).map(|millis| millis * 1000) {
            let last = last_id_at(Now { mono: Micros(elapsed), wall: Micros(start - 2_000_000 + elapsed) });
            assert!(last <= start + 10_000 + elapsed / 2, "{last} after {elapsed}");
        }
    }
}

#[test]
fn clients_wait_before_the_last_ids_of_a_reservation_are_gone() {
    let clock = clock();
    let now = now(10_000_000);
    let upto = clock.reservation_due(now).expect("due");
    clock.reserved(upto);
    clock.advance_to(Hlc(upto.0 - 2));
    assert!(!clock.can_issue(now), "one turn may start many transactions");
    assert!(clock.txn_id(now, TxnShape::default()).is_some());
}
