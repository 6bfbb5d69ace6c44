//! Bundles.

use crate::scripted::kit::*;
use protocol::bundle::split_id;
use sim::{Script, Setting};

/// One append to key 0 at node 1, and `count` more that wait for it.
fn queued(count: usize) -> (Script, Vec<u32>) {
    let mut script = Script::new(Setting { has_bundles: true, ..setting() });
    let mut ops = vec![script.begin(1, 0b1, 0b1)];
    run_until(&mut script, 100, |script| script.txn_id(ops[0]).is_some()).expect("the first begins");
    ops.extend((0..count).map(|_| script.begin(1, 0b1, 0b1)));
    (script, ops)
}

fn all_applied(script: &mut Script, ops: &[u32]) {
    run_until(script, 5000, |script| ops.iter().all(|op| script.is_applied(*op))).expect("all are answered");
}

#[test]
fn waiting_transactions_on_one_key_run_as_one_and_see_each_other() {
    let (mut script, ops) = queued(2);
    all_applied(&mut script, &ops);
    let (bundle, first) = split_id(id_of(&script, ops[1]));
    assert_eq!((first, split_id(id_of(&script, ops[2]))), (Some(0), (bundle, Some(1))));
    assert_eq!(script.reads(ops[2]), Some(vec![(0, ops[..2].to_vec())]));
    assert_eq!(script.counters().get("Bundle"), 1);
    script.finish();
}

#[test]
pub(crate) fn deferred_member_runs_again_and_the_others_do_not() {
    let (mut script, ops) = queued(3);
    all_applied(&mut script, &ops);
    assert_eq!(script.counters().get("Unbundled"), 1);
    run_until(&mut script, 100, |script| script.list(1, 0).len() >= ops.len()).expect("the replica applies all");
    assert_eq!(script.list(1, 0), ops);
    script.finish();
}

/// The coordinator dies once the replicas have voted. [`Script::finish`] looks up the outcome of each member.
#[test]
fn recovered_bundle_applies_the_same_members() {
    let (mut script, ops) = queued(3);
    run_until(&mut script, 1000, |script| script.txn_id(ops[1]).is_some()).expect("the bundle begins");
    rule(&mut script, |m| drop_if(m.to == 1));
    script.run_for(20);
    script.kill(1);
    rule(&mut script, |_| sim::Ruling::Pass);
    run_until(&mut script, 20_000, |script| script.list(2, 0).len() == 3).expect("the bundle is recovered");
    assert_eq!(script.list(2, 0), ops[..3]);
    script.finish();
}

#[test]
pub(crate) fn bundle_of_reads_defers_only_the_key_that_its_reader_has_missed() {
    let mut script = Script::new(Setting { has_bundles: true, ..quiet() });
    rule(&mut script, |m| hold_if(m.to == 3 && m.from != 3 && m.name != "EphemeralReadDeps"));
    let write = script.begin(1, 0, 0b1);
    all_applied(&mut script, &[write]);
    let reads = [0, 1, 2].map(|key| script.read(3, key));
    all_applied(&mut script, &reads[1..]);
    assert!(script.answer(reads[0]).is_none());
    assert_eq!(["Bundled", "Unbundled"].map(|name| script.counters().get(name)), [3, 1]);
    script.release();
    all_applied(&mut script, &reads);
    assert_eq!(script.reads(reads[0]), Some(vec![(0, vec![write])]));
    script.finish();
}
