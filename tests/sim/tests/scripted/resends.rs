//! Writes that a driver sends twice, or that arrive after its newer ones.

use crate::scripted::bundles::{block_key_0, two_shards};
use crate::scripted::kit::*;
use protocol::stamp::Change::{Adjusts, Assigns};
use protocol::stamp::Objection;
use protocol::{ClientOutcome, NotApplied, Status};
use sim::Driver::{Gocql, Java, Node, Python};
use sim::{Layout, Script, Setting};

/// Waits for the answer to `op`. Returns `None` if it is applied.
fn objection_to(script: &mut Script, op: u32) -> Option<Objection> {
    run_until(script, 1400, |script| script.answer(op).is_some()).expect("the attempt is answered");
    match script.answer(op) {
        Some(ClientOutcome::NotApplied(NotApplied::Objected(objection))) => Some(objection),
        Some(ClientOutcome::Applied { .. }) => None,
        other => panic!("op {op} is {other:?}"),
    }
}

fn send(script: &mut Script, write: usize, node: u32) -> Option<Objection> {
    let op = script.attempt(write, node);
    objection_to(script, op)
}

/// Node 3 misses both the repeated write and the newer one, and then reads the first attempt from its socket.
#[test]
pub(crate) fn attempt_from_a_frozen_node_does_not_undo_a_newer_write() {
    for (driver, ticks, objection) in
        [(Python, 1, Objection::Overtaken), (Node, 1, Objection::Replaced), (Node, 5000, Objection::Overtaken)]
    {
        let mut script = Script::new(setting());
        rule(&mut script, |m| hold_if(m.to == 3));
        let first = script.draft(driver, 0b1, Assigns);
        script.run_for(ticks);
        for _ in 0..2 {
            let newer = script.draft(driver, 0b1, Assigns);
            assert_eq!(send(&mut script, newer, 1), None);
        }
        script.release();
        assert_eq!(send(&mut script, first, 3), Some(objection));
        script.finish();
    }
}

/// The driver speculates after a tick. Its second attempt arrives after the answer to the first, and after the write of
/// another client, if there is one. Only the first of the two writes is prepared.
#[test]
pub(crate) fn speculative_attempt_does_not_undo_the_write_of_another_client() {
    for (driver, is_overtaken) in [(Java, true), (Gocql, true), (Java, false)] {
        let mut script = Script::new(setting());
        for refusal in [Objection::Unconfirmed, Objection::Repeated] {
            let write = script.draft(driver, 0b1, Assigns);
            let first = script.attempt(write, 1);
            script.run_for(1);
            let second = script.send_attempt(write, 2);
            assert_eq!(objection_to(&mut script, first), None);
            if is_overtaken {
                let other = script.begin(3, 0, 0b1);
                assert_eq!(objection_to(&mut script, other), None);
            }
            script.run_for(15);
            let second = script.read_attempt(second);
            assert_eq!(objection_to(&mut script, second), is_overtaken.then_some(refusal));
        }
        script.finish();
    }
}

/// The second attempt waits in a frozen node until the replicas have evicted the first, whose timestamp is lower.
#[test]
fn speculative_attempt_is_refused_after_the_other_attempt_is_evicted() {
    for driver in [Java, Gocql] {
        let mut script = Script::new(quiet());
        let write = script.draft(driver, 0b1, Assigns);
        let first = script.attempt(write, 1);
        script.run_for(1);
        let second = script.send_attempt(write, 3);
        assert_eq!(objection_to(&mut script, first), None);
        let other = script.begin(2, 0, 0b1);
        assert_eq!(objection_to(&mut script, other), None);
        script.run_for(30_000);
        let second = script.read_attempt(second);
        assert_eq!(objection_to(&mut script, second), Some(Objection::TooOld));
        let next = script.draft(driver, 0b1, Assigns);
        assert_eq!(send(&mut script, next, 3), None);
        script.finish();
    }
}

/// Releases all messages, and checks that `attempt` does not execute after `other`.
fn assert_not_undone(mut script: Script, other: u32, attempt: u32) {
    script.release();
    let objection = objection_to(&mut script, attempt);
    assert_eq!(objection_to(&mut script, other), None);
    script.run();
    assert_eq!(script.list(1, 0).last(), Some(&other), "the attempt has got {objection:?}");
    script.finish();
}

/// Node 3 misses the first attempt, and node 2 the other client's write. Only these two vote on the second attempt.
#[test]
pub(crate) fn attempt_is_refused_although_no_voter_knows_both_other_writes() {
    let mut script = Script::new(Setting { timeout: 10, ..quiet() });
    rule(&mut script, |m| hold_if(matches!((m.owner, m.to), (1, 3) | (3, 2) | (2, 1))));
    let write = script.draft(Java, 0b1, Assigns);
    let first = script.attempt(write, 1);
    let second = script.send_attempt(write, 2);
    assert_eq!(objection_to(&mut script, first), None);
    let other = script.begin(3, 0, 0b1);
    script.run_for(20);
    let second = script.read_attempt(second);
    script.run_for(20);
    assert_not_undone(script, other, second);
}

/// Both voters see the abandoned attempt before the other client's write, but node 2 only after that write has its time.
#[test]
pub(crate) fn late_vote_does_not_move_an_attempt_behind_the_write_of_another_client() {
    let mut script = Script::new(Setting { timeout: 10, ..quiet() });
    rule(&mut script, |m| hold_if(m.owner == 2 && m.is(&["PreAccept"]) || (m.owner, m.to) == (3, 2)));
    let write = script.draft(Java, 0b1, Assigns);
    let answered = script.send_attempt(write, 1);
    let abandoned = script.attempt(write, 2);
    script.run_for(1);
    let answered = script.read_attempt(answered);
    assert_eq!(objection_to(&mut script, answered), None);
    release(&mut script, |m| (m.owner, m.to) == (2, 1));
    script.run_for(2);
    let other = script.begin(3, 0, 0b1);
    script.run_for(20);
    release(&mut script, |m| (m.owner, m.to) == (2, 2));
    script.run_for(5);
    assert_not_undone(script, other, abandoned);
}

/// The other client's write has no stamp, and begins together with the attempt, or with a stamped write to another key.
#[test]
fn bundle_hides_no_write_from_a_speculative_attempt() {
    for is_with_attempt in [false, true] {
        let mut script = Script::new(Setting { has_bundles: true, ..setting() });
        let write = script.draft(Java, 0b1, Assigns);
        let first = script.attempt(write, 1);
        script.run_for(1);
        let second = script.send_attempt(write, 2);
        assert_eq!(objection_to(&mut script, first), None);
        let other = script.begin(2, 0, 0b1);
        if !is_with_attempt {
            let elsewhere = script.draft(Java, 0b10, Assigns);
            script.attempt(elsewhere, 2);
            assert_eq!(objection_to(&mut script, other), None);
            assert_eq!(script.counters().get("Bundle"), 1);
        }
        let second = script.read_attempt(second);
        assert_eq!(objection_to(&mut script, second), Some(Objection::Unconfirmed));
        script.finish();
    }
}

/// The connection's first request waits for 30 s, which is just what the client's clock is ahead. The replicas have evicted
/// the newer write meanwhile.
#[test]
pub(crate) fn fast_clock_hides_no_delay_of_a_first_request() {
    let mut script = Script::new(quiet());
    script.add_client(Python, 30_000);
    let older = script.draft(Python, 0b1, Assigns);
    script.run_for(1);
    let newer = script.draft(Python, 0b1, Assigns);
    assert_eq!(send(&mut script, newer, 1), None);
    script.run_for(30_000);
    assert_eq!(send(&mut script, older, 3), Some(Objection::TooOld));
    let next = script.draft(Python, 0b1, Assigns);
    assert_eq!(send(&mut script, next, 3), None);
    script.finish();
}

/// Node 3 takes two seconds for the requests that have waited in it. The replicas have evicted the newer write meanwhile.
#[test]
fn slowly_read_backlog_is_not_taken_for_a_slow_clock() {
    let mut script = Script::new(quiet());
    let backlog = Vec::from_iter((0..50).map(|_| {
        script.run_for(300);
        let write = script.draft(Python, 0b1, Assigns);
        script.send_attempt(write, 3)
    }));
    let newer = script.draft(Python, 0b1, Assigns);
    assert_eq!(send(&mut script, newer, 1), None);
    script.run_for(45_000);
    for attempt in backlog {
        let older = script.read_attempt(attempt);
        script.run_for(40);
        assert_eq!(objection_to(&mut script, older), Some(Objection::TooOld));
    }
    script.finish();
}

/// Node 3 is killed at each tick of the first attempt, and the driver resends at once or much later.
#[test]
pub(crate) fn resent_transfer_is_applied_once() {
    for (ticks, pause) in (0..10).flat_map(|ticks| [(ticks, 0), (ticks, 3000)]) {
        let mut script = Script::new(Setting { progress: 50, ..setting() });
        let transfer = script.draft(Python, 0b11, Adjusts);
        script.attempt(transfer, 3);
        script.run_for(ticks);
        script.kill(3);
        script.run_for(pause);
        let objection = send(&mut script, transfer, 1);
        assert!(matches!(objection, None | Some(Objection::Repeated)), "{objection:?}");
        script.run_for(3000);
        assert_eq!([0, 1].map(|key| script.list(1, key).len()), [1, 1]);
        script.finish();
    }
}

/// The second attempt is the first request of its connection, so its timestamp alone says nothing about its age. A clock
/// that is 120 ticks ahead makes it look new.
#[test]
pub(crate) fn restarted_replicas_refuse_an_attempt_from_before() {
    for clock_error in [0, 120, -3_600_000, -5000, 5000, 3_600_000] {
        let mut script = Script::new(setting());
        script.add_client(Python, clock_error);
        let transfer = script.draft(Python, 0b1, Adjusts);
        assert_eq!(send(&mut script, transfer, 1), None);
        script.run_for(20);
        script.compact(2, script.journal_len(2));
        script.run_for(80);
        for node in [1, 2] {
            script.kill(node);
            script.start(node);
        }
        rule(&mut script, |m| hold_if(m.to == 3));
        assert_eq!(send(&mut script, transfer, 1), Some(Objection::TooOld));
        // To learn a wrong clock, the node needs two requests that are a second apart and were not delayed.
        if clock_error != 0 {
            let probe = script.draft(Python, 0b10, Adjusts);
            send(&mut script, probe, 1);
            script.run_for(1000);
        }
        let next = script.draft(Python, 0b1, Adjusts);
        assert_eq!(send(&mut script, next, 1), None);
        script.finish();
    }
}

/// Only node 2 has voted for the older write when it restarts. A vote of node 1 that comes after the newer write
/// would place the older one behind it.
#[test]
pub(crate) fn restarted_replica_holds_a_newer_write_for_an_unfinished_one() {
    let mut script = Script::new(Setting { timeout: 200, deadline: 5000, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"]) && (m.owner, m.to) != (1, 2)));
    let older = script.draft(Python, 0b1, Assigns);
    let older = script.attempt(older, 1);
    script.run_for(10);
    script.kill(2);
    script.start(2);
    script.run_for(1);
    let newer = script.draft(Python, 0b1, Assigns);
    let newer = script.attempt(newer, 3);
    script.run_for(5);
    release(&mut script, |m| m.owner == 3 && m.to != 1);
    script.run_for(20);
    assert_eq!(count(&script, 2, id_of(&script, newer), "PreAcceptOk"), 0);
    release(&mut script, |m| m.owner == 1 && m.to == 1);
    script.run_for(300);
    script.release();
    assert_eq!([older, newer].map(|op| objection_to(&mut script, op)), [None, None]);
    script.finish();
}

/// The replicas `voters` miss the first attempt, and vote for the second. They then recover it with one other replica.
#[test]
pub(crate) fn recovery_does_not_revive_an_attempt_that_a_minority_has_voted_for() {
    let cases = [(Layout::Five, None, 1..3, 3), (Layout::Five, Some(4), 1..3, 5), (Layout::Three, Some(2), 1..2, 3)];
    for (layout, electors, voters, other) in cases {
        let mut script = Script::new(Setting { layout, electors, ..quiet() });
        let missed = voters.clone();
        rule(&mut script, move |m| drop_if(missed.contains(&m.to)));
        let transfer = script.draft(Python, 0b1, Adjusts);
        assert_eq!(send(&mut script, transfer, other), None);
        let reached = voters.clone();
        rule(&mut script, move |m| drop_if(!reached.contains(&m.to)));
        let repeat = script.attempt(transfer, other);
        script.run_for(5);
        script.kill_coordination(repeat);
        assert!(voters.clone().all(|node| count(&script, node, id_of(&script, repeat), "PreAcceptOk") == 1));
        rule(&mut script, move |m| drop_if(!voters.contains(&m.to) && m.to != other));
        script.progress_check(1, repeat);
        script.run_for(500);
        assert_eq!(command(&script, 1, repeat).status(), Status::Invalidated);
        script.release();
        script.finish();
    }
}

#[test]
fn stamped_write_takes_the_fast_path_with_all_five_votes_and_the_medium_path_with_four() {
    for (silent, path) in [(0, "path fast"), (5, "path medium")] {
        let mut script = Script::new(Setting { layout: Layout::Five, ..setting() });
        rule(&mut script, move |m| drop_if(m.to == silent));
        let transfer = script.draft(Python, 0b1, Adjusts);
        assert_eq!(send(&mut script, transfer, 1), None);
        assert_eq!(script.counters().get(path), 1);
        script.release();
        script.finish();
    }
}

/// The layouts 1 + 1 + 1, 2 + 2 + 1 and 3 + 3 + 3, each with its number of nodes and of electors.
const SMALL_ELECTORATES: [(Layout, u32, u32); 3] = [(Layout::Three, 3, 2), (Layout::Five, 5, 4), (Layout::Nine, 9, 6)];

/// Node `count` coordinates. As it is no elector, it is not privileged.
fn with_first_voters(layout: Layout, electors: u32) -> Script {
    Script::new(Setting { layout, electors: Some(electors), is_privileged: true, ..quiet() })
}

/// Only the electors hear of the write, and only its first voters of the decision. Every majority then recovers it.
#[test]
pub(crate) fn answered_write_with_first_voters_survives_the_loss_of_any_minority() {
    for (layout, count, electors) in SMALL_ELECTORATES {
        for quorum in (0u32..1 << count).filter(|nodes| nodes.count_ones() == count / 2 + 1) {
            let mut script = with_first_voters(layout, electors);
            rule(&mut script, move |m| {
                let is_first = m.to <= count - electors;
                drop_if(
                    m.is(&["Apply"]) || (m.is(&["PreAccept"]) && m.to > electors) || (m.is(&["Accept"]) && !is_first),
                )
            });
            let transfer = script.draft(Python, 0b1, Adjusts);
            let op = script.attempt(transfer, count);
            assert_eq!(objection_to(&mut script, op), None);
            assert_eq!(script.counters().get("path fast"), 1);
            script.kill_coordination(op);
            let is_heard = move |node: u32| quorum >> (node - 1) & 1 == 1;
            rule(&mut script, move |m| drop_if(!is_heard(m.to)));
            let recoverer = (1..=electors).find(|node| is_heard(*node)).expect("an electorate is a majority");
            script.progress_check(recoverer, op);
            script.run_for(300);
            assert_eq!(script.list(recoverer, 0), [op], "{quorum:b}");
            script.release();
            script.finish();
        }
    }
}

/// The second attempt reaches only its first voter, which has missed the first.
#[test]
fn recovery_does_not_revive_an_attempt_that_only_its_first_voter_has_admitted() {
    let mut script = with_first_voters(Layout::Three, 2);
    rule(&mut script, |m| drop_if(m.to == 1));
    let transfer = script.draft(Python, 0b1, Adjusts);
    assert_eq!(send(&mut script, transfer, 3), None);
    rule(&mut script, |m| drop_if(m.to != 1));
    let repeat = script.attempt(transfer, 3);
    script.run_for(5);
    script.kill_coordination(repeat);
    assert_eq!(count(&script, 1, id_of(&script, repeat), "PreAcceptOk"), 1);
    rule(&mut script, |m| drop_if(m.to == 2));
    script.progress_check(1, repeat);
    script.run_for(500);
    assert_eq!(command(&script, 1, repeat).status(), Status::Invalidated);
    script.release();
    script.finish();
}

/// The third increment of key 1 is deferred, and runs again with its stamp while key 0 still blocks the bundle.
#[test]
fn split_bundle_tells_its_applied_members_from_the_deferred_one() {
    let mut script = Script::new(two_shards());
    block_key_0(&mut script);
    let writes = [0b1, 0b10, 0b10, 0b10].map(|keys| script.draft(Python, keys, Adjusts));
    let [stuck, free @ ..] = writes.map(|write| script.attempt(write, 1));
    assert_eq!(free.map(|op| objection_to(&mut script, op)), [None; 3]);
    assert_eq!(send(&mut script, writes[1], 2), Some(Objection::Repeated));
    assert_eq!((script.answer(stuck), script.list(1, 1)), (None, free.to_vec()));
    assert_eq!(["BundleSplit", "Unbundled"].map(|name| script.counters().get(name)), [1, 1]);
    script.finish();
}

/// The first PreAccept that reaches a replica is sent after the clients of all members have timed out.
#[test]
fn bundle_keeps_its_stamps_after_its_clients_have_timed_out() {
    let mut script = Script::new(Setting { has_bundles: true, timeout: 200, deadline: 100, ..quiet() });
    let writes = [0b1, 0b10].map(|keys| script.draft(Python, keys, Adjusts));
    assert_eq!(writes.map(|write| send(&mut script, write, 2)), [None; 2]);
    rule(&mut script, |m| drop_if(m.is(&["PreAccept"])));
    let repeats = writes.map(|write| script.attempt(write, 1));
    script.run_for(120);
    assert!(repeats.iter().all(|op| matches!(script.answer(*op), Some(ClientOutcome::Unknown))));
    assert_eq!(script.counters().get("Bundle"), 1);
    script.release();
    script.run_for(2000);
    let bundle = protocol::bundle::split_id(id_of(&script, repeats[0])).0;
    assert_eq!(count(&script, 2, bundle, "Objection"), 1);
    assert_eq!([0, 1].map(|key| script.list(1, key).len()), [1, 1]);
    script.finish();
}
