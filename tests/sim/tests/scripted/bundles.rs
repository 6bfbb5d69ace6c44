//! Bundles.

use crate::scripted::kit::*;
use protocol::bundle::split_id;
use protocol::{ClientOutcome, NotApplied};
use sim::{Layout, Script, Setting};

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

/// Keys 0 and 1 are on the nodes 1 to 3, and keys 2 and 3 on the nodes 3 to 5.
pub(super) fn two_shards() -> Setting {
    Setting { layout: Layout::FiveOverlapping, has_bundles: true, is_evicted: false, ..setting() }
}

/// Leaves an append to the keys 0 and 2 undecided, and the second shard without a majority. Returns that append.
pub(super) fn block_key_0(script: &mut Script) -> u32 {
    rule(script, |m| drop_if(m.to == 2 && m.is(&["PreAcceptOk"])));
    let blocker = script.begin(2, 0, 0b101);
    script.run_for(10);
    script.kill_coordination(blocker);
    script.kill(4);
    script.kill(5);
    script.release();
    blocker
}

/// Starts one bundle at node 1, whose members read and append to these sets of keys.
fn bundle_of<const N: usize>(script: &mut Script, members: [u8; N]) -> [u32; N] {
    let ops = members.map(|keys| script.begin(1, keys, keys));
    run_until(script, 100, |script| script.txn_id(ops[0]).is_some()).expect("the bundle begins");
    let bundle = split_id(id_of(script, ops[0])).0;
    for (index, op) in ops.into_iter().enumerate() {
        assert_eq!(split_id(id_of(script, op)), (bundle, Some(index)));
    }
    ops
}

/// Appends to key 1 at `node`, and returns what that append has read.
fn append_to_key_1(script: &mut Script, node: u32) -> (u32, Vec<u32>) {
    let op = script.begin(node, 0b10, 0b10);
    run_until(script, 1400, |script| script.is_applied(op)).expect("key 1 is served");
    (op, script.reads(op).expect("it has read").remove(0).1)
}

#[test]
pub(crate) fn member_does_not_wait_for_the_blocked_key_of_another() {
    for (store_count, workers) in [(1, 1), (4, 1), (1, 2)] {
        let mut script = Script::new(Setting { store_count, workers, ..two_shards() });
        block_key_0(&mut script);
        let [stuck, free] = bundle_of(&mut script, [0b1, 0b10]);
        // The read is late after 50 ticks.
        run_until(&mut script, 150, |script| script.is_applied(free)).expect("the free member is answered");
        let (later, seen) = append_to_key_1(&mut script, 2);
        assert_eq!((seen, script.answer(stuck)), (vec![free], None));
        let read = script.read(3, 1);
        all_applied(&mut script, &[read]);
        assert_eq!(script.reads(read), Some(vec![(1, vec![free, later])]));
        assert_eq!(script.counters().get("BundleSplit"), 1);
        // The whole bundle executes on what key 1 held before it.
        script.finish();
    }
}

#[test]
pub(crate) fn key_that_a_member_links_to_a_blocked_one_keeps_waiting() {
    let mut script = Script::new(two_shards());
    block_key_0(&mut script);
    let ops = bundle_of(&mut script, [0b11, 0b10]);
    script.run_for(1000);
    assert_eq!((ops.map(|op| script.answer(op)), script.list(1, 1)), ([None, None], Vec::new()));
    assert_eq!(script.counters().get("bundle applied early"), 0);
    script.finish();
}

/// The coordinator loses power at each tick around the split, with or without the other replicas.
#[test]
pub(crate) fn split_bundle_survives_a_power_cut_at_any_time() {
    for (tick, victims) in (50..66).flat_map(|tick| [(tick, &[1][..]), (tick, &[1, 2, 3])]) {
        let mut script = Script::new(Setting { progress: 100, ..two_shards() });
        block_key_0(&mut script);
        let [_, free] = bundle_of(&mut script, [0b1, 0b10]);
        script.run_for(tick);
        for node in victims {
            script.kill(*node);
        }
        for node in &victims[1..] {
            script.start(*node);
        }
        let (later, seen) = append_to_key_1(&mut script, 2);
        assert_eq!(seen, [free], "after {tick} ticks");
        script.start(1);
        assert_eq!(append_to_key_1(&mut script, 1).1, [free, later], "after {tick} ticks");
        script.finish();
    }
}

#[test]
fn member_of_a_blocked_bundle_can_be_looked_up_at_any_node() {
    for node in 1..=3 {
        let mut script = Script::new(two_shards());
        block_key_0(&mut script);
        let [stuck, free] = bundle_of(&mut script, [0b1, 0b10]);
        script.run_for(20);
        script.kill_coordination(free);
        script.run_for(1000);
        script.look_up(node, free);
        script.look_up(node, stuck);
        run_until(&mut script, 700, |script| script.is_applied(free)).expect("the lookup finds the result");
        assert_eq!((script.reads(free), script.answer(stuck)), (Some(vec![(1, Vec::new())]), None));
        script.finish();
    }
}

/// Only node 1 gets the outcome of an append to the keys 0 and 2. It executes a bundle after that append, and dies.
#[test]
pub(crate) fn outcome_of_a_bundle_is_applied_at_the_keys_that_are_ready() {
    let mut script = Script::new(two_shards());
    rule(&mut script, |m| drop_if(m.owner == 4 && m.is(&["Apply"]) && m.to != 1));
    let blocker = script.begin(4, 0b101, 0b101);
    all_applied(&mut script, &[blocker]);
    script.run_for(5);
    let ops = bundle_of(&mut script, [0b1, 0b10]);
    all_applied(&mut script, &ops);
    script.run_for(20);
    for node in [1, 4, 5] {
        script.kill(node);
    }
    assert_eq!(append_to_key_1(&mut script, 2).1, [ops[1]]);
    assert!(script.list(2, 0).is_empty());
    script.finish();
}

/// A privileged transaction with a lower id stays undecided, so the recovery of any other on key 0 would wait for it.
#[test]
pub(crate) fn recovery_of_a_bundle_does_not_wait_for_a_blocked_conflict() {
    let mut script = Script::new(Setting { is_privileged: true, progress: 100, ..two_shards() });
    rule(&mut script, |m| drop_if(m.is(&["PreAcceptOk"]) && m.from != m.to));
    let blocker = script.begin(3, 0, 0b101);
    script.run_for(10);
    script.kill_coordination(blocker);
    let [_, free] = bundle_of(&mut script, [0b1, 0b10]);
    script.run_for(10);
    for node in [1, 4, 5] {
        script.kill(node);
    }
    script.release();
    assert_eq!(append_to_key_1(&mut script, 2).1, [free]);
    script.finish();
}

/// Four of five replicas vote for the id, and then only the fifth and two of them can recover the bundle.
#[test]
pub(crate) fn answered_bundle_is_recovered_by_a_replica_that_has_not_voted() {
    let mut script = Script::new(Setting { layout: Layout::Five, has_bundles: true, ..setting() });
    rule(&mut script, |m| drop_if(m.to == 5 || (m.is(&["Apply"]) && m.is_live)));
    let ops = bundle_of(&mut script, [0b1, 0b10]);
    all_applied(&mut script, &ops);
    script.kill(1);
    script.kill(2);
    script.release();
    assert_eq!(append_to_key_1(&mut script, 3).1, [ops[1]]);
    script.finish();
}

#[test]
pub(crate) fn bundle_needs_no_vote_from_outside_the_electorate() {
    let mut script = Script::new(Setting { layout: Layout::Five, electors: Some(4), has_bundles: true, ..setting() });
    rule(&mut script, |m| drop_if(m.to == 5 || (m.is(&["Apply"]) && m.is_live)));
    let ops = bundle_of(&mut script, [0b1, 0b10]);
    all_applied(&mut script, &ops);
    assert!(script.sent().iter().all(|sent| sent.message.name() != "Accept"), "it takes the fast path");
    script.kill(1);
    script.kill(2);
    script.release();
    assert_eq!(append_to_key_1(&mut script, 3).1, [ops[1]]);
    script.finish();
}

#[test]
fn blocked_key_is_kept_out_of_later_bundles_until_it_recovers() {
    let mut script = Script::new(Setting { deadline: 300, ..two_shards() });
    block_key_0(&mut script);
    bundle_of(&mut script, [0b1, 0b10]);
    script.run_for(400);
    let [stuck, free] = [0b1, 0b10].map(|keys| script.begin(1, keys, keys));
    run_until(&mut script, 40, |script| script.is_applied(free)).expect("no read is late");
    assert_eq!([stuck, free].map(|op| split_id(id_of(&script, op)).1), [None, None]);
    script.start(4);
    script.start(5);
    script.run();
    let alone = script.begin(1, 0b1, 0b1);
    all_applied(&mut script, &[alone]);
    let ops = bundle_of(&mut script, [0b1, 0b10]);
    all_applied(&mut script, &ops);
    script.finish();
}

/// Other nodes have built a backlog on key 0, of which node 1 knows nothing.
#[test]
fn only_the_member_on_the_congested_key_is_shed() {
    let mut script = Script::new(Setting { sheds: true, deadline: 100, ..two_shards() });
    block_key_0(&mut script);
    for node in [2, 3, 2, 3] {
        script.begin(node, 0b1, 0b1);
        script.run_for(110);
    }
    let [shed, free] = bundle_of(&mut script, [0b1, 0b10]);
    run_until(&mut script, 100, |script| script.is_applied(free) && script.answer(shed).is_some()).expect("both end");
    assert!(matches!(script.answer(shed), Some(ClientOutcome::NotApplied(NotApplied::Shed(_)))));
    assert_eq!(script.counters().get("Unbundled"), 2);
    script.finish();
}

#[test]
fn member_keeps_its_own_deadline_beside_one_that_has_queued() {
    let mut script = Script::new(Setting { has_bundles: true, deadline: 300, ..quiet() });
    rule(&mut script, |m| hold_if(m.is(&["ReadOk", "SplitRead"])));
    let first = script.begin(1, 0b1, 0b1);
    script.run_for(10);
    let early = script.begin(1, 0b1, 0b1);
    script.run_for(20);
    let late = script.begin(1, 0b1, 0b1);
    script.run_for(5);
    release(&mut script, |_| true);
    run_until(&mut script, 2000, |script| script.answer(early).is_some()).expect("the first member times out");
    assert!(script.is_applied(first));
    assert_eq!(split_id(id_of(&script, early)).0, split_id(id_of(&script, late)).0);
    assert_eq!((script.answer(early), script.answer(late)), (Some(ClientOutcome::Unknown), None));
    script.release();
    run_until(&mut script, 100, |script| script.is_applied(late)).expect("the second member is answered");
    script.finish();
}

/// Node 1 has applied the part on key 1, and is the only replica that a salvage can read.
#[test]
fn salvage_keeps_the_applied_part_of_a_bundle_and_lists_the_bundle() {
    let mut script = Script::new(two_shards());
    block_key_0(&mut script);
    let [_, free] = bundle_of(&mut script, [0b1, 0b10]);
    let (later, _) = append_to_key_1(&mut script, 2);
    script.run_for(20);
    let (lists, _) = script.salvage(&[1]);
    assert_eq!((lists.get(&0), &lists[&1]), (None, &vec![free, later]));
    assert_eq!(script.counters().get("salvage lists Partial"), 1);
    script.finish();
}

/// Only node 3 stores the keys 2 and 3, so the bundle never gets a whole outcome. The checks must count its part.
#[test]
fn applied_part_is_read_before_its_only_replica_loses_its_disk() {
    let mut script = Script::new(Setting { layout: Layout::PairAndSingle, has_bundles: true, ..quiet() });
    rule(&mut script, |m| drop_if(m.to == 2 && m.is(&["PreAcceptOk"])));
    let blocker = script.begin(2, 0, 0b1000);
    script.run_for(10);
    script.kill_coordination(blocker);
    script.release();
    let [stuck, free] = bundle_of(&mut script, [0b1000, 0b100]);
    all_applied(&mut script, &[free]);
    let later = script.begin(2, 0b100, 0b100);
    all_applied(&mut script, &[later]);
    script.run_for(20);
    assert_eq!((script.reads(later), script.answer(stuck)), (Some(vec![(2, vec![free])]), None));
    script.kill_coordination(stuck);
    script.lose_disk(3);
    script.start_rebuild(3, 0);
    assert_eq!(script.run_rebuild(20_000), Ok(1));
    script.finish();
}
