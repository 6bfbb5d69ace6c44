//! A snapshot has exactly the writes below its time, or its read fails.

use crate::scripted::kit::{drop_if, hold_if, quiet, rule};
use protocol::message::SnapshotLoss;
use sim::{Layout, Script, Setting};
use snapshot::Error;

fn append(script: &mut Script, node: u32) -> u32 {
    let number = script.begin(node, 0, 0b1);
    script.run_for(300);
    assert!(script.is_applied(number));
    number
}

fn first_list(script: &mut Script, snapshot: usize, node: u32) -> Result<Vec<u32>, Error> {
    script.read_snapshot(snapshot, node).map(|lists| lists[&0].clone())
}

fn restart(script: &mut Script, node: u32) {
    script.kill(node);
    script.start(node);
    script.run_for(50);
}

#[test]
pub(crate) fn snapshot_through_a_slow_clock_has_the_acknowledged_write() {
    read_through_a_slow_clock(Script::open_snapshot);
}

#[test]
pub(crate) fn statement_through_a_slow_clock_has_the_acknowledged_write() {
    read_through_a_slow_clock(|script, node| {
        // The first answers of the other replicas are lost, so the node hears only itself for a while.
        let mut answered = Vec::new();
        rule(script, move |m| {
            let is_first = m.is(&["SnapshotReply"]) && m.from != node && !answered.contains(&m.from);
            if is_first {
                answered.push(m.from);
            }
            drop_if(is_first || (m.to == node && !m.is(&["SnapshotReply", "UseSnapshot"])))
        });
        script.open_statement_snapshot(node)
    });
}

fn read_through_a_slow_clock(open: fn(&mut Script, u32) -> Result<usize, Error>) {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| drop_if(m.to == 3));
    for node in [1, 2] {
        script.shift_clock(node, 1000);
    }
    script.run_for(100);
    let write = append(&mut script, 1);
    rule(&mut script, |m| drop_if(m.to == 3 && !m.is(&["SnapshotReply", "UseSnapshot"])));
    let snapshot = open(&mut script, 3).unwrap();
    assert_eq!(first_list(&mut script, snapshot, 3), Ok(vec![write]));
    script.shift_clock(3, 1000);
    script.release();
    script.finish();
}

#[test]
pub(crate) fn snapshot_waits_for_an_earlier_write_and_leaves_out_a_later_one() {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| hold_if(m.is(&["Apply"])));
    let earlier = append(&mut script, 1);
    let snapshot = script.open_snapshot(2).unwrap();
    let read = first_list(&mut script, snapshot, 2);
    assert!(read == Err(Error::TimedOut) || read == Ok(vec![earlier]), "{read:?}");
    script.release();
    append(&mut script, 1);
    assert_eq!(first_list(&mut script, snapshot, 3), Ok(vec![earlier]));
    script.finish();
}

#[test]
pub(crate) fn delayed_transaction_does_not_enter_a_snapshot_that_was_read() {
    let mut script = Script::new(Setting { timeout: 5000, deadline: 9000, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"])));
    let delayed = script.begin(1, 0, 0b1);
    script.run_for(10);
    let snapshot = script.open_snapshot(2).unwrap();
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"]) || m.to == 1));
    assert_eq!(first_list(&mut script, snapshot, 2), Ok(vec![]));
    script.release();
    script.run_for(100);
    assert!(script.is_applied(delayed));
    script.finish();
}

#[test]
pub(crate) fn replica_that_pins_after_a_later_write_serves_no_read() {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| hold_if(m.is(&["UseSnapshot"]) && m.to == 3));
    let snapshot = script.open_snapshot(1).unwrap();
    append(&mut script, 1);
    script.release();
    script.run_for(50);
    restart(&mut script, 1);
    restart(&mut script, 2);
    assert_eq!(first_list(&mut script, snapshot, 3), Err(Error::Lost(SnapshotLoss::Unknown)));
    script.finish();
}

#[test]
pub(crate) fn three_of_five_replicas_open_no_snapshot() {
    let mut script = Script::new(Setting { layout: Layout::Five, ..quiet() });
    rule(&mut script, |m| drop_if(m.to <= 2));
    assert_eq!(script.open_snapshot(3), Err(Error::Unavailable));
    script.release();
    script.finish();
}

#[test]
fn snapshot_opens_with_a_replica_down_and_survives_the_loss_of_another() {
    let mut script = Script::new(quiet());
    script.kill(3);
    let earlier = append(&mut script, 1);
    let snapshot = script.open_snapshot(1).unwrap();
    append(&mut script, 1);
    assert_eq!(first_list(&mut script, snapshot, 1), Ok(vec![earlier]));
    script.start(3);
    script.kill(1);
    assert_eq!(first_list(&mut script, snapshot, 3), Ok(vec![earlier]));
    script.start(1);
    script.finish();
}

#[test]
fn snapshots_are_limited_in_number_idle_time_and_age() {
    let mut script = Script::new(quiet());
    let open = Vec::from_iter((0..6).map(|_| script.open_snapshot(1).unwrap()));
    assert_eq!(script.open_snapshot(2), Err(Error::Full));
    for _ in 0..2 {
        script.run_for(21_000);
        assert_eq!(first_list(&mut script, open[0], 2), Ok(vec![]));
    }
    assert_eq!(first_list(&mut script, open[1], 2), Err(Error::Lost(SnapshotLoss::Idle)));
    assert!(script.open_snapshot(2).is_ok());
    script.run_for(21_000);
    assert_eq!(first_list(&mut script, open[0], 2), Err(Error::Lost(SnapshotLoss::TooOld)));
    script.finish();
}

fn open_ones(script: &Script, node: u32) -> Vec<usize> {
    script.held_snapshots(node).into_iter().filter(|(_, reason)| reason.is_none()).map(|(number, _)| number).collect()
}

#[test]
fn statements_take_the_place_of_no_other_snapshot_and_open_with_a_replica_down() {
    let mut script = Script::new(quiet());
    let earlier = append(&mut script, 1);
    let finished = script.open_snapshot(1).unwrap();
    script.finish_snapshot(finished, 1);
    let open = Vec::from_iter((0..5).map(|_| script.open_snapshot(1).unwrap()));
    rule(&mut script, |m| drop_if(m.to == 3));
    let statements = Vec::from_iter((0..20).map(|_| script.open_statement_snapshot(2).unwrap()));
    assert!(script.open_snapshot(1).is_ok());
    assert_eq!(script.open_snapshot(1), Err(Error::Full));
    let statement = script.open_statement_snapshot(1).unwrap();
    script.release();
    append(&mut script, 1);
    for snapshot in [statement, statements[0], finished, open[0]] {
        assert_eq!(first_list(&mut script, snapshot, 3), Ok(vec![earlier]));
    }
    // Their coordinators never release them.
    script.run_for(31_000);
    assert!(!script.held_snapshots(1).values().any(|reason| *reason == Some("statement")));
    script.finish();
}

#[test]
fn the_last_page_can_be_read_again_through_any_node_until_it_expires() {
    let mut script = Script::new(quiet());
    let earlier = append(&mut script, 1);
    let snapshot = script.open_snapshot(1).unwrap();
    for node in [1, 2, 3] {
        script.resume_snapshot(snapshot, node);
        assert_eq!(first_list(&mut script, snapshot, node), Ok(vec![earlier]));
        script.finish_snapshot(snapshot, node);
        append(&mut script, node);
    }
    // A late copy of an earlier page does not open it again.
    script.resume_snapshot(snapshot, 1);
    assert_eq!(script.held_snapshots(2), [(snapshot, Some("finished"))].into());
    script.run_for(31_000);
    assert_eq!(first_list(&mut script, snapshot, 2), Err(Error::Lost(SnapshotLoss::Idle)));
    script.finish();
}

#[test]
fn early_and_late_copies_of_a_first_request_leave_nothing_open() {
    let mut script = Script::new(quiet());
    let mut finished = Vec::new();
    for _ in 0..10 {
        let unanswered = script.open_snapshot(1).unwrap();
        let snapshot = script.repeat_opening(unanswered, 2).unwrap();
        script.resume_snapshot(snapshot, 3);
        script.finish_snapshot(snapshot, 3);
        script.repeat_opening(unanswered, 3).unwrap();
        script.run_for(200);
        assert!((1..=3).all(|node| open_ones(&script, node).is_empty()));
        assert!(script.held_snapshots(1).len() <= 7);
        finished.push(snapshot);
    }
    // The duplicates are twice as many, and have not evicted the latest finished ones.
    assert_eq!(first_list(&mut script, finished[8], 1), Ok(vec![]));
    assert_eq!(first_list(&mut script, finished[0], 1), Err(Error::Lost(SnapshotLoss::Evicted)));
    script.finish();
}

#[test]
fn a_slow_client_keeps_its_snapshot_although_it_looks_like_a_duplicate() {
    let mut script = Script::new(quiet());
    let slow = script.open_snapshot(1).unwrap();
    let write = append(&mut script, 1);
    let fast = script.open_snapshot(2).unwrap();
    script.resume_snapshot(fast, 2);
    script.run_for(10);
    let later = script.open_snapshot(2).unwrap();
    script.run_for(1000);
    assert_eq!(open_ones(&script, 3), [fast, later]);
    script.resume_snapshot(slow, 3);
    assert_eq!(open_ones(&script, 3), [slow, fast, later]);
    assert_eq!(first_list(&mut script, slow, 3), Ok(vec![]));
    assert_eq!(first_list(&mut script, fast, 3), Ok(vec![write]));
    script.finish();
}

#[test]
fn roles_get_equal_shares_and_a_displaced_snapshot_can_still_be_read() {
    let mut script = Script::new(quiet());
    let greedy = Vec::from_iter((0..6).map(|_| script.open_snapshot_as(1, "greedy").unwrap()));
    assert_eq!(script.open_snapshot_as(1, "greedy"), Err(Error::Full));
    append(&mut script, 1);
    for _ in 0..3 {
        script.open_snapshot_as(2, "second").unwrap();
    }
    assert_eq!(script.open_snapshot_as(2, "second"), Err(Error::Full));
    for _ in 0..2 {
        script.open_snapshot_as(3, "third").unwrap();
    }
    for role in ["greedy", "second", "third"] {
        assert_eq!(script.open_snapshot_as(3, role), Err(Error::Full));
    }
    assert_eq!(open_ones(&script, 1)[..2], greedy[..2]);
    assert!((2..=3).all(|node| script.held_snapshots(node) == script.held_snapshots(1)));
    script.resume_snapshot(greedy[5], 1);
    assert_eq!(first_list(&mut script, greedy[5], 1), Ok(vec![]));
    assert_eq!(open_ones(&script, 1).len(), 6);
    script.finish();
}

#[test]
fn a_replica_that_hears_of_the_last_page_before_the_opening_pins_nothing() {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| hold_if(m.is(&["UseSnapshot"]) && m.from == 1 && m.to == 3));
    let snapshot = script.open_snapshot(1).unwrap();
    script.finish_snapshot(snapshot, 2);
    script.release();
    script.run_for(50);
    assert_eq!(script.held_snapshots(3), [].into());
    assert_eq!(first_list(&mut script, snapshot, 3), Ok(vec![]));
    script.finish();
}
