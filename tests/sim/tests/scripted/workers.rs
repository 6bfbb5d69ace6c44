//! Nodes with several workers.

use crate::scripted::kit::{drop_if, id_of, rule, run_until, setting};
use protocol::NodeClock;
use sim::{Script, Setting};

/// Node 1 starts with four workers, and has three after its second restart. Each key has a store of its own.
fn with_workers() -> Script {
    Script::new(Setting { workers: 4, store_count: 4, ..setting() })
}

fn append(script: &mut Script, keys: u8) -> u32 {
    let txn = script.begin(1, 0, keys);
    run_until(script, 200, |script| script.is_applied(txn)).unwrap_or_else(|| panic!("{:?}", script.answer(txn)));
    txn
}

#[test]
fn each_worker_coordinates_its_keys_under_its_own_ids() {
    let mut script = with_workers();
    let txns = [0b0001, 0b0010, 0b0100, 0b1000, 0b1111].map(|keys| append(&mut script, keys));
    assert_eq!(txns.map(|txn| NodeClock::worker_of(id_of(&script, txn), 4)), [2, 3, 0, 1, 2]);
    assert!(script.counters().get("store called directly") > 0);
    assert!(script.counters().get("reply merged by another worker") > 0);
    script.finish();
}

#[test]
fn a_worker_goes_on_after_the_clock_has_stepped_back() {
    let mut script = with_workers();
    script.run_for(500);
    append(&mut script, 0b1);
    script.shift_clock(1, -5000);
    append(&mut script, 0b1);
    script.finish();
}

#[test]
fn transactions_are_recovered_after_a_restart_with_fewer_workers() {
    let mut script = with_workers();
    rule(&mut script, |seen| drop_if(seen.is(&["PreAcceptOk"])));
    let txns = [0b0001, 0b0010, 0b0100, 0b1000].map(|keys| script.begin(1, 0, keys));
    script.run_for(10);
    for _ in 0..2 {
        script.kill(1);
        script.start(1);
    }
    script.release();
    script.run();
    assert_eq!([0, 1, 2, 3].map(|key| script.list(1, key)), txns.map(|txn| vec![txn]));
    script.finish();
}
