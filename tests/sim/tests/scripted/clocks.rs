//! Wrong clocks.

use crate::scripted::kit::*;
use protocol::message::{BeginRecovery, CommitInvalidate, Message, PreAccept, Request, Verb};
use protocol::{Hlc, TxnId};
use sim::{Layout, Script, Sent, Setting};

/// The wall clock at the start of virtual time, in microseconds.
const WALL_START: u64 = 1_000_000_000;

/// How far an id may be ahead of its node's wall clock, in microseconds.
const DRIFT: u64 = 5_000_000;

/// One clock is two hours ahead, and the skew limit is one hour. The other nodes must not adopt its time or wait for
/// it.
#[test]
pub(crate) fn fast_clock_does_not_advance_other_clocks() {
    let mut script = Script::new(Setting { is_evicted: false, ..setting() });
    script.shift_clock(2, AHEAD);
    load(&mut script);
    script.shift_clock(2, -AHEAD);
    script.kill(2);
    script.start(2);
    load(&mut script);
    assert!(script.counters().get("ClockSkew") > 0);
    script.finish();
}

/// Two hours in ticks.
const AHEAD: i64 = 2 * 3_600_000;

/// Runs transactions on all nodes. Those on nodes 1 and 3 must finish promptly, with ids close to the wall clock.
fn load(script: &mut Script) {
    let first = script.sent().len();
    for nth in 0..90 {
        let node = 1 + nth % 3;
        let txn = script.begin(node, 0b1, 1 << (nth % 4));
        script.run_for(20);
        if node != 2 {
            run_until(script, 200, |script| script.is_applied(txn))
                .unwrap_or_else(|| panic!("{txn} through {node} is {:?} at {}", script.answer(txn), script.now()));
        }
    }
    script.run_for(2_000);
    script.sent()[first..].iter().for_each(assert_near_wall_clock);
}

fn assert_near_wall_clock(sent: &Sent) {
    let Message::Request(Request { txn_id, .. }) = &sent.message else { return };
    let m = seen(sent.from, sent.to, &sent.message);
    if m.name == "PreAccept" && m.owner != 2 {
        let wall = WALL_START + sent.at * 1000;
        assert!(txn_id.hlc().0 < wall + DRIFT, "{txn_id} was issued at wall time {wall}");
    }
}

/// A PreAccept from a day in the future must not be recorded or advance a clock.
#[test]
pub(crate) fn future_pre_accept_is_refused_and_advances_no_clock() {
    let mut script = Script::new(quiet());
    let txn = script.begin(2, 0, 0b1);
    script.run_for(100);
    let (request, _) = pre_accept_of(&script, id_of(&script, txn));
    let id = request.txn_id;
    let tomorrow = TxnId::new(id.epoch(), Hlc(id.hlc().0 + 24 * 3_600_000_000), id.node(), id.shape());
    for node in [1, 3] {
        script.deliver(2, node, Message::Request(Request { txn_id: tomorrow, ..request.clone() }));
    }
    script.run_for(5);
    for node in [1, 3] {
        assert_eq!(count(&script, node, tomorrow, "Unavailable"), 1);
    }
    assert_eq!(script.counters().get("ClockSkew"), 2);
    let next = script.begin(1, 0, 0b1);
    script.run_for(100);
    assert!(script.is_applied(next));
    script.sent().iter().for_each(assert_near_wall_clock);
    assert_eq!(script.counters().get("path fast"), 2);
    script.finish();
}

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// Runs a write through `node`, which must be applied.
fn write_through(script: &mut Script, node: u32) {
    let txn = script.begin(node, 0b1, 0b1);
    let applied = run_until(script, 1400, |script| script.is_applied(txn));
    assert!(applied.is_some(), "{txn} through {node} is {:?}", script.answer(txn));
}

/// Node 2 dies with an undecided write. Node 1 is an hour ahead, and dies once its recovery has been promised.
#[test]
pub(crate) fn promise_to_a_fast_clock_is_outbid() {
    let mut script = Script::new(Setting { layout: Layout::Five, progress: 100, ..quiet() });
    rule(&mut script, |seen| drop_if(seen.is(&["PreAcceptOk", "RecoverOk"])));
    let orphan = script.begin(2, 0, 0b1);
    script.run_for(10);
    script.kill(2);
    script.shift_clock(1, HOUR);
    // The first turn after the jump reserves the new time.
    script.catch_up(1);
    script.run_for(10);
    script.progress_check(1, orphan);
    let is_promised = |script: &Script| {
        (3..=5).all(|node| command(script, node, orphan).promised().as_timestamp().hlc().0 > HOUR as u64 * 1000)
    };
    assert!(run_until(&mut script, 1000, is_promised).is_some());
    script.kill(1);
    script.release();
    write_through(&mut script, 3);
    assert!(script.clock_lead(3) < 5000);
    script.finish();
}

/// Node 3 gets the id of a transaction from tomorrow in `verb`.
fn tell_of_tomorrow(script: &mut Script, verb: impl Fn(PreAccept) -> Verb) -> TxnId {
    let txn = script.begin(2, 0, 0b1);
    script.run_for(100);
    let (request, pre_accept) = pre_accept_of(script, id_of(script, txn));
    let id = request.txn_id;
    let txn_id = TxnId::new(id.epoch(), Hlc(id.hlc().0 + DAY as u64 * 1000), id.node(), id.shape());
    script.deliver(2, 3, Message::Request(Request { txn_id, verb: verb(pre_accept), ..request }));
    script.run_for(10);
    txn_id
}

#[test]
pub(crate) fn invalidated_id_from_tomorrow_is_no_barrier_to_a_move() {
    let mut script = Script::new(setting());
    let tomorrow = tell_of_tomorrow(&mut script, |_| Verb::CommitInvalidate(CommitInvalidate {}));
    assert_eq!(script.barrier(3), Hlc(tomorrow.hlc().0 - DAY as u64 * 1000));
}

#[test]
pub(crate) fn recovery_of_an_id_from_tomorrow_advances_no_clock_and_is_a_barrier_until_it_ends() {
    let mut script = Script::new(setting());
    let recover = |pre_accept: PreAccept| Verb::BeginRecovery(BeginRecovery { ballot: ballot(1), txn: pre_accept.txn });
    let tomorrow = tell_of_tomorrow(&mut script, recover);
    assert_eq!(script.barrier(3), tomorrow.hlc());
    script.run();
    assert!(script.barrier(3) < tomorrow.hlc());
    for node in 1..=3 {
        write_through(&mut script, node);
    }
    assert!((1..=3).all(|node| script.clock_lead(node) < 5000));
}

#[test]
pub(crate) fn jump_of_all_clocks_enters_no_journal() {
    for jump in [DAY, -DAY] {
        let mut script = Script::keeping_time(setting());
        for node in 1..=3 {
            script.shift_clock(node, jump);
        }
        for node in 1..=3 {
            write_through(&mut script, node);
            script.kill(node);
            script.start(node);
            write_through(&mut script, node);
            script.run_for(1000);
        }
        assert!((1..=3).all(|node| script.clock_lead(node) < 10_000));
        script.finish();
    }
}

#[test]
pub(crate) fn start_of_all_nodes_a_month_ahead_enters_no_journal() {
    let mut script = Script::keeping_time(setting());
    // A script begins in 1970, where a journal counts as new. The first restart leaves that year.
    let present = 1000 * DAY;
    for jump in [present, 30 * DAY, -30 * DAY] {
        for node in 1..=3 {
            script.kill(node);
            script.shift_clock(node, jump);
        }
        for node in 1..=3 {
            script.start(node);
        }
        script.run_for(3000);
        write_through(&mut script, 1);
        assert!((1..=3).all(|node| script.clock_lead(node).abs_diff(present as u64) < 10_000));
    }
}

/// All nodes restart while their clocks are a day ahead, and so take that for the time. Then the clocks are corrected.
#[test]
pub(crate) fn purge_horizon_of_wrong_clocks_spares_later_writes() {
    let mut script = Script::keeping_time(setting());
    for jump in [DAY, -DAY] {
        for node in 1..=3 {
            script.kill(node);
            script.shift_clock(node, jump);
        }
        for node in 1..=3 {
            script.start(node);
        }
        write_through(&mut script, 1);
        script.run();
    }
    script.finish();
}

#[test]
pub(crate) fn journals_from_tomorrow_stop_neither_writes_nor_garbage_collection() {
    let mut script = Script::keeping_time(setting());
    write_through(&mut script, 1);
    script.restart_with_future_journals(DAY as u64);
    script.run();
    for node in 1..=3 {
        write_through(&mut script, node);
    }
    script.finish();
}

/// All nodes restart a day ahead and take that for the time. Only node 1 syncs a reservation before the power fails.
#[test]
fn the_only_journal_that_has_reserved_the_cluster_time_is_followed() {
    let mut script = Script::keeping_time(setting());
    for jump in [DAY, -DAY] {
        for node in 1..=3 {
            script.kill(node);
            script.shift_clock(node, jump);
        }
        for node in 1..=3 {
            script.start(node);
            script.stall_syncs(node, node != 1 && jump > 0);
        }
        script.run_for(500);
    }
    for node in 1..=3 {
        write_through(&mut script, node);
    }
    script.finish();
}

/// Node 1 gets requests 8 s after it has last synced a reservation, and recovers `stall` ticks later.
fn serve_after_stall(is_frozen: bool, stall: u64, send: impl Fn(&mut Script) -> Vec<u32>) {
    let mut script = Script::keeping_time(Setting { has_bundles: true, ..setting() });
    if is_frozen {
        script.freeze(1, 8000 + stall);
    } else {
        script.stall_syncs(1, true);
    }
    script.run_for(8000);
    let sent = send(&mut script);
    script.run_for(stall);
    script.stall_syncs(1, false);
    script.run_for(500);
    assert_eq!(script.violation(), None);
    let is_refused = !is_frozen && stall > setting().deadline / 2;
    for number in sent {
        assert_eq!(script.is_applied(number), !is_refused, "{:?}", script.answer(number));
    }
    script.finish();
}

fn serve_after_each_stall(send: impl Fn(&mut Script) -> Vec<u32>) {
    for (is_frozen, stall) in [(true, 100), (false, 100), (false, 1000)] {
        serve_after_stall(is_frozen, stall, &send);
    }
}

#[test]
pub(crate) fn write_after_a_stall_has_the_present_time() {
    serve_after_each_stall(|script| vec![script.begin(1, 0b1, 0b1)]);
}

#[test]
pub(crate) fn bundle_after_a_stall_has_the_present_time() {
    serve_after_each_stall(|script| (0..4).map(|key| script.begin(1, 0, 1 << key)).collect());
}

#[test]
pub(crate) fn ephemeral_read_after_a_stall_has_the_present_time() {
    serve_after_each_stall(|script| vec![script.read(1, 0)]);
}

#[test]
pub(crate) fn range_read_after_a_stall_has_the_present_time() {
    serve_after_each_stall(|script| {
        script.read_range(1, 4);
        Vec::new()
    });
}
