//! Transactions that one node passes to another.

use crate::scripted::kit::*;
use protocol::bundle::split_id;
use protocol::{ClientOutcome, Path};
use sim::{Layout, Ruling, Script, Sent, Setting};

/// Key 0 is on the nodes 1 to 3, and key 2 on the nodes 4 to 6.
const BOTH_SETS: u8 = 0b0101;

fn two_sets() -> Setting {
    Setting { layout: Layout::SixDisjoint, has_bundles: true, has_delegates: true, ..setting() }
}

fn request_of(script: &Script) -> Option<&Sent> {
    script.sent().iter().find(|sent| sent.message.name() == "Delegate")
}

/// The delegate of both sets, and two other replicas of key 0.
fn roles() -> (u32, [u32; 2]) {
    let mut script = Script::new(two_sets());
    script.begin(1, 0, BOTH_SETS);
    script.run_for(20);
    let delegate = request_of(&script).map_or(1, |sent| sent.to.0);
    let others = Vec::from_iter((1..=3).filter(|node| *node != delegate));
    (delegate, [others[0], others[1]])
}

fn counts(script: &Script) -> [u64; 3] {
    ["Delegated", "Withdrawal", "Undelegated"].map(|name| script.counters().get(name))
}

fn await_applied(script: &mut Script, op: u32) {
    run_until(script, 1400, |script| script.is_applied(op)).expect("the client gets its result");
}

/// Delivers everything, and checks that both sets have the append once.
fn assert_applied_once(mut script: Script, op: u32, origin: u32) {
    script.release();
    script.run_for(3000);
    let other = if roles().0 == 4 { 5 } else { 4 };
    assert!(script.is_applied(op));
    assert_eq!([script.list(origin, 0), script.list(other, 2)], [[op], [op]]);
    script.finish();
}

#[test]
fn transactions_of_two_nodes_share_a_bundle_on_the_fast_path() {
    for workers in [1, 3] {
        let (delegate, [one, other]) = roles();
        let mut script = Script::new(Setting { workers, ..two_sets() });
        rule(&mut script, |m| hold_if(m.name == "Delegate"));
        let ops = [script.begin(one, 0, BOTH_SETS), script.begin(other, 0, BOTH_SETS << 1)];
        script.run_for(5);
        script.release();
        script.run_for(30);
        for op in ops {
            assert!(matches!(script.answer(op), Some(ClientOutcome::Applied { path: Path::Fast, .. })));
        }
        let bundles = ops.map(|op| split_id(id_of(&script, op)).0);
        assert_eq!((bundles[0].node().0, counts(&script)), (delegate, [2, 0, 0]));
        assert!(bundles[0] == bundles[1] || workers > 1);
        script.finish();
    }
}

#[test]
fn transaction_stays_if_it_has_one_set_or_a_distant_replica() {
    let (_, [origin, _]) = roles();
    let mut script = Script::new(two_sets());
    let near = script.begin(origin, 0, 0b0011);
    await_applied(&mut script, near);
    script.set_distances(origin, &[(6, 40)]);
    let far = script.begin(origin, 0, BOTH_SETS);
    await_applied(&mut script, far);
    assert_eq!(counts(&script), [0, 0, 0]);
    script.finish();
}

#[test]
fn origin_runs_a_lost_request_itself_and_then_avoids_the_delegate() {
    let (_, [origin, _]) = roles();
    let mut script = Script::new(two_sets());
    rule(&mut script, |m| drop_if(m.name == "Delegate"));
    for _ in 0..2 {
        let op = script.begin(origin, 0, BOTH_SETS);
        await_applied(&mut script, op);
        assert_eq!((id_of(&script, op).node().0, counts(&script)), (origin, [1, 1, 1]));
    }
    script.finish();
}

#[test]
fn lost_result_of_a_read_is_looked_up() {
    let (_, [origin, _]) = roles();
    let mut script = Script::new(two_sets());
    rule(&mut script, |m| drop_if(m.name == "InformDelegated"));
    let op = script.begin(origin, BOTH_SETS, 0);
    await_applied(&mut script, op);
    assert_eq!(counts(&script), [1, 1, 0]);
    script.finish();
}

#[test]
fn lost_result_is_found_among_the_evicted_bundles_of_the_delegate() {
    let (delegate, [origin, _]) = roles();
    let mut script = Script::new(two_sets());
    rule(&mut script, |m| if m.name == "Delegate" { Ruling::Hold } else { drop_if(m.name == "InformDelegated") });
    let op = script.begin(origin, 0, BOTH_SETS);
    let mut expected = Vec::new();
    for _ in 0..2 {
        script.run_for(2);
        expected.push(script.begin(delegate, 0, 0b1));
        await_applied(&mut script, *expected.last().unwrap());
    }
    release(&mut script, |_| true);
    await_applied(&mut script, op);
    expected.push(op);
    assert_eq!((script.list(origin, 0), counts(&script)), (expected, [1, 1, 0]));
    assert!(script.counters().get("eviction reload") >= 3);
    script.finish();
}

#[test]
pub(crate) fn replica_that_missed_the_bundle_does_not_end_the_search() {
    let (_, [origin, missing]) = roles();
    let mut script = Script::new(two_sets());
    rule(&mut script, move |m| match m.name {
        "InformDelegated" => Ruling::Drop,
        "Withdrawn" => hold_if(m.from != missing),
        "Withdraw" => Ruling::Pass,
        _ => drop_if(m.to == missing),
    });
    let op = script.begin(origin, 0, BOTH_SETS);
    run_until(&mut script, 1000, |script| counts(script)[1] == 1).expect("the origin withdraws the lease");
    script.run_for(30);
    assert_eq!(counts(&script), [1, 1, 0]);
    assert_applied_once(script, op, origin);
}

#[test]
pub(crate) fn late_bundle_has_no_effect_after_the_withdrawal() {
    let (delegate, [origin, _]) = roles();
    let mut script = Script::new(Setting { progress: 20_000, ..two_sets() });
    rule(&mut script, |m| hold_if(m.name == "PreAccept"));
    let op = script.begin(origin, 0, BOTH_SETS);
    run_until(&mut script, 1000, |script| counts(script)[2] == 1).expect("the origin runs it again");
    // The second run must not be what makes the bundle late.
    rule(&mut script, move |m| hold_if(m.name == "PreAccept" && m.owner == origin));
    release(&mut script, |m| m.owner == delegate);
    script.run_for(30);
    assert!(script.sent().iter().any(|sent| sent.message.name() == "Apply"));
    assert_applied_once(script, op, origin);
}

#[test]
fn delegate_may_die_at_any_time() {
    let (delegate, [origin, _]) = roles();
    for ticks in 0..16 {
        let mut script = Script::new(two_sets());
        let op = script.begin(origin, BOTH_SETS, BOTH_SETS);
        script.run_for(ticks);
        script.kill(delegate);
        await_applied(&mut script, op);
        assert_applied_once(script, op, origin);
    }
}

#[test]
pub(crate) fn copies_of_a_request_run_once() {
    let (_, [origin, _]) = roles();
    for apart in [0, 15, 100] {
        let mut script = Script::new(two_sets());
        let twice = Ruling::Repeat { copies: 2, first: 1, apart };
        rule(&mut script, move |m| if m.name == "Delegate" { twice } else { Ruling::Pass });
        let op = script.begin(origin, 0, BOTH_SETS);
        await_applied(&mut script, op);
        assert_applied_once(script, op, origin);
    }
}

/// The lease outlasts the clock's reservation.
#[test]
pub(crate) fn copy_of_a_request_does_not_run_after_a_restart() {
    let (delegate, [origin, _]) = roles();
    let mut script = Script::new(Setting { timeout: 8000, deadline: 60_000, ..two_sets() });
    let op = script.begin(origin, 0, BOTH_SETS);
    await_applied(&mut script, op);
    script.run_for(50);
    script.kill(delegate);
    script.start(delegate);
    script.run_for(200);
    let request = request_of(&script).expect("the origin has delegated").message.clone();
    script.deliver(origin, delegate, request);
    assert_applied_once(script, op, origin);
}
