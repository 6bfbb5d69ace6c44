//! The feed never passes a time at which a transaction may still commit.

use crate::scripted::kit::{drop_if, hold_if, quiet, rule};
use sim::{Layout, Script, Setting};

fn with_feed(layout: Layout) -> Script {
    Script::new(Setting { has_feed: true, layout, ..quiet() })
}

/// Reads through `node`, and returns the number of changes that the consumer has had in all.
fn read(script: &mut Script, node: u32) -> u64 {
    script.run_for(45);
    script.read_feed(node);
    script.run_for(700);
    script.counters().get("feed change")
}

#[test]
pub(crate) fn late_transaction_executes_after_the_time_that_the_feed_has_passed() {
    let mut script = Script::new(Setting { has_feed: true, timeout: 5000, deadline: 9000, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"])));
    let late = script.begin(1, 0, 0b1);
    assert_eq!(read(&mut script, 2), 0);
    script.release();
    script.run_for(100);
    assert!(script.is_applied(late));
    assert_eq!(script.counters().get("path slow"), 1);
    assert_eq!(read(&mut script, 3), 1);
    script.finish();
}

#[test]
pub(crate) fn feed_waits_for_a_decided_transaction_that_no_replica_has_applied() {
    let mut script = with_feed(Layout::Three);
    rule(&mut script, |m| hold_if(m.is(&["Apply"])));
    script.begin(1, 0, 0b1);
    assert_eq!(read(&mut script, 2), 0);
    script.release();
    assert_eq!(read(&mut script, 2), 1);
    script.finish();
}

#[test]
pub(crate) fn three_of_five_replicas_resolve_nothing_that_a_recovery_can_undercut() {
    let mut script = with_feed(Layout::Five);
    rule(&mut script, |m| drop_if(m.is(&["PreAccept"]) && m.to > 2 || m.is(&["ReadResolved"]) && m.to <= 2));
    let abandoned = script.begin(1, 0, 0b1);
    script.run_for(10);
    script.kill_coordination(abandoned);
    assert_eq!(read(&mut script, 3), 0);
    // With one vote against it, the recovery cannot rule out the fast path.
    rule(&mut script, |m| drop_if(m.is(&["BeginRecovery"]) && m.to > 3));
    script.progress_check(1, abandoned);
    script.run_for(500);
    assert_eq!(script.list(1, 0), [abandoned]);
    script.release();
    script.finish();
}

#[test]
fn feed_goes_on_with_two_of_three_replicas_and_asks_only_two() {
    let mut script = with_feed(Layout::Three);
    script.begin(1, 0, 0b1);
    assert_eq!(read(&mut script, 1), 1);
    let asked = script.sent().iter().filter(|sent| sent.message.name() == "ReadResolved").map(|sent| sent.to);
    assert_eq!(std::collections::BTreeSet::from_iter(asked).len(), 2);
    script.kill(3);
    script.begin(1, 0, 0b1);
    script.run_for(300);
    assert_eq!(read(&mut script, 2), 2);
    script.start(3);
    script.finish();
}

#[test]
pub(crate) fn restarted_replicas_keep_their_vote_floor() {
    let mut script = Script::new(Setting { has_feed: true, timeout: 5000, deadline: 9000, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["PreAccept"]) || m.is(&["ReadResolved"]) && m.to == 1));
    let late = script.begin(1, 0, 0b1);
    assert_eq!(read(&mut script, 2), 0);
    for node in [2, 3] {
        script.kill(node);
        script.start(node);
    }
    crate::scripted::kit::release(&mut script, |m| m.is(&["PreAccept"]));
    script.run_for(100);
    assert!(script.is_applied(late));
    script.release();
    script.finish();
}

#[test]
pub(crate) fn feed_reports_a_gap_after_the_only_replica_is_rebuilt() {
    let mut script = with_feed(Layout::PairAndSingle);
    script.begin(1, 0, 0b100);
    assert_eq!(read(&mut script, 1), 1);
    script.begin(1, 0, 0b101);
    script.run_for(100);
    script.lose_disk(3);
    script.start_rebuild(3, 0);
    assert_eq!(script.run_rebuild(20_000), Ok(1));
    // The other shard's half of the second transaction is never returned alone.
    assert_eq!(read(&mut script, 1), 1);
    assert_eq!(script.counters().get("feed gap"), 1);
    script.begin(1, 0, 0b1);
    assert_eq!(read(&mut script, 1), 2);
    script.finish();
}

/// Node 2 would vote against the fast path, but a rebuild cannot tell that from the vote of node 1 alone.
#[test]
fn one_of_two_replicas_resolves_nothing_that_its_rebuild_can_undercut() {
    let mut script = Script::new(Setting { has_feed: true, layout: Layout::Pairs, progress: 2000, ..quiet() });
    rule(&mut script, |m| drop_if(m.is(&["PreAccept"]) && m.to == 2));
    let abandoned = script.begin(1, 0, 0b1);
    script.run_for(10);
    script.kill_coordination(abandoned);
    rule(&mut script, |m| drop_if(m.to == 1 || m.from == 1));
    assert_eq!(read(&mut script, 2), 0);
    script.lose_disk(2);
    script.release();
    script.start_rebuild(2, 0);
    assert_eq!(script.run_rebuild(20_000), Ok(0));
    assert_eq!(script.list(1, 0), [abandoned]);
    script.finish();
}
