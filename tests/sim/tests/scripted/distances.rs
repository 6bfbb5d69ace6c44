//! What changes when some replicas are distant.

use crate::scripted::kit::*;
use sim::{Script, Setting};

fn append(script: &mut Script, node: u32) -> u32 {
    let number = script.begin(node, 0, 0b1);
    run_until(script, 500, |script| script.is_applied(number)).expect("the append is answered");
    number
}

/// Node 3 is alone in its region, and makes moments.
fn with_moments() -> Script {
    let mut script = Script::new(quiet());
    script.set_distances(3, &[(1, 10), (2, 10)]);
    script.make_moments(3, 50);
    script
}

fn local_list(script: &mut Script, ticks: u64) -> Option<Vec<u32>> {
    script.read_locally(ticks).map(|lists| lists.unwrap()[&0].clone())
}

#[test]
fn a_region_that_is_cut_off_reads_locally_until_the_bound() {
    let mut script = with_moments();
    let write = append(&mut script, 1);
    script.run_for(100);
    rule(&mut script, |m| drop_if((m.from == 3) != (m.to == 3)));
    append(&mut script, 1);
    script.run_for(200);
    assert_eq!(local_list(&mut script, 400), Some(vec![write]));
    assert_eq!(local_list(&mut script, 150), None);
    script.finish();
}

#[test]
pub(crate) fn replica_that_has_missed_a_write_holds_no_later_moment() {
    let mut script = with_moments();
    script.run_for(100);
    assert_eq!(local_list(&mut script, 100), Some(vec![]));
    rule(&mut script, |m| drop_if(m.to == 3 && !m.is(&["SnapshotReply", "UseSnapshot"])));
    append(&mut script, 1);
    script.run_for(200);
    assert_eq!(local_list(&mut script, 100), None);
    script.finish();
}

#[test]
pub(crate) fn clock_that_falls_back_makes_no_moment_newer() {
    let mut script = with_moments();
    script.run_for(100);
    rule(&mut script, |m| drop_if((m.from == 3) != (m.to == 3)));
    script.shift_clock(3, -1000);
    append(&mut script, 1);
    script.run_for(200);
    assert_eq!(local_list(&mut script, 100), None);
    script.shift_clock(3, 1000);
    script.finish();
}

/// Returns how many of the appends of all three nodes to one key take the fast path, if each link has this delay.
fn fast_appends(is_known: bool) -> u64 {
    let mut script = Script::new(Setting { timeout: 200, ..quiet() });
    for node in (1..=3).filter(|_| is_known) {
        script.set_distances(node, &Vec::from_iter((1..=3).filter(|peer| *peer != node).map(|peer| (peer, 60))));
    }
    rule(&mut script, |m| sim::Ruling::Repeat { copies: 1, first: if m.from == m.to { 0 } else { 29 }, apart: 0 });
    for _ in 0..30 {
        let ops = [1, 2, 3].map(|node| {
            script.run_for(3);
            script.begin(node, 0, 0b1)
        });
        run_until(&mut script, 1000, |script| ops.iter().all(|op| script.is_applied(*op))).expect("all are answered");
    }
    let fast = script.counters().get("path fast");
    script.finish();
    fast
}

#[test]
fn a_key_that_all_regions_write_keeps_the_fast_path() {
    let (without, with) = (fast_appends(false), fast_appends(true));
    assert!(without <= 45 && with >= 81, "{without} and {with} of 90");
}
