//! Transactions across shards. Nodes 1 to 3 have the keys 0 and 1, and nodes 4 to 6 the keys 2 and 3.

use crate::scripted::kit::*;
use protocol::message::{Message, Request, Verb};
use sim::{Layout, Script, Setting};

/// The keys 0 and 2.
const BOTH: u8 = 0b101;

fn six_nodes() -> Script {
    Script::new(Setting { layout: Layout::SixDisjoint, ..quiet() })
}

fn await_answer(script: &mut Script, txn: u32) {
    run_until(script, 1400, |script| script.is_applied(txn)).expect("the client is answered");
}

fn run(script: &mut Script, node: u32, reads: u8, appends: u8) -> u32 {
    let txn = script.begin(node, reads, appends);
    await_answer(script, txn);
    script.run_for(10);
    txn
}

/// The recipients of the Stable requests of node 1.
fn second_rounds(script: &Script) -> Vec<u32> {
    script.sent().iter().filter(|m| m.from.0 == 1 && m.message.name() == "Stable").map(|m| m.to.0).collect()
}

#[test]
fn uncontended_transaction_across_shards_takes_one_round_trip() {
    for layout in [Layout::FourOverlapping, Layout::FiveOverlapping, Layout::SixDisjoint] {
        for store_count in [1, 4] {
            let mut script = Script::new(Setting { layout, store_count, ..quiet() });
            script.use_encodings();
            let mut list = Vec::new();
            for appends in [0b1111, 0, 0b1111, 0] {
                let txn = run(&mut script, 1, 0b1111, appends);
                assert_eq!(script.reads(txn), Some((0..4).map(|key| (key, list.clone())).collect()));
                if appends != 0 {
                    list.push(txn);
                }
            }
            assert!(second_rounds(&script).is_empty());
            assert_eq!(["path fast", "EarlyRead"].map(|name| script.counters().get(name)), [4, 4]);
            script.finish();
        }
    }
}

#[test]
fn bundle_across_shards_takes_one_round_trip() {
    let mut script = Script::new(Setting { layout: Layout::SixDisjoint, has_bundles: true, ..quiet() });
    let write = run(&mut script, 2, 0, 0b1111);
    script.run_for(50);
    let members = [BOTH, BOTH << 1].map(|keys| script.begin(1, keys, keys));
    await_answer(&mut script, members[1]);
    assert_eq!(script.reads(members[1]), Some(vec![(1, vec![write]), (3, vec![write])]));
    assert_eq!(["Bundle", "EarlyRead"].map(|name| script.counters().get(name)), [1, 2]);
    assert!(second_rounds(&script).is_empty());
    script.finish();
}

#[test]
fn slow_early_read_is_awaited_and_a_lost_one_is_repeated() {
    for is_lost in [false, true] {
        let mut script = six_nodes();
        rule(&mut script, |m| hold_if(m.name == "EarlyRead" && m.from > 3));
        let txn = script.begin(1, BOTH, BOTH);
        script.run_for(20);
        assert!(script.counters().get("path fast") == 1 && script.answer(txn).is_none());
        if !is_lost {
            script.release();
        }
        await_answer(&mut script, txn);
        assert_eq!(second_rounds(&script).is_empty(), !is_lost);
        script.finish();
    }
}

#[test]
fn transaction_with_early_reads_survives_its_coordinator() {
    let mut script = six_nodes();
    rule(&mut script, |m| drop_if(m.is_live && m.name == "Apply"));
    let txn = run(&mut script, 1, BOTH, BOTH);
    assert!(second_rounds(&script).is_empty(), "no replica knows the decision");
    script.kill(1);
    script.progress_check(4, txn);
    script.run_for(1000);
    assert_eq!([script.list(2, 0), script.list(5, 2)], [[txn], [txn]]);
    script.finish();
}

#[test]
pub(crate) fn voter_does_not_read_before_it_has_applied_its_dependencies() {
    let mut script = six_nodes();
    rule(&mut script, |m| hold_if(m.name == "Apply"));
    let write = run(&mut script, 4, 0, 0b100);
    let txn = script.begin(1, BOTH, BOTH);
    script.run_for(20);
    script.release();
    await_answer(&mut script, txn);
    assert_eq!(script.reads(txn), Some(vec![(0, vec![]), (2, vec![write])]));
    assert!(matches!(second_rounds(&script)[..], [4..=6]), "only the shard with the conflict reads again");
    script.finish();
}

/// Appends to key 0 while node 1, which reads that key for its own transactions, hears nothing of it.
fn write_without_node_1(script: &mut Script) -> u32 {
    rule(script, |m| hold_if(m.from == 2 && m.to == 1));
    run(script, 2, 0, 0b1)
}

#[test]
pub(crate) fn early_read_of_a_replica_that_has_missed_a_write_is_repeated() {
    for is_slow in [false, true] {
        let mut script = six_nodes();
        let write = write_without_node_1(&mut script);
        rule(&mut script, move |m| hold_if((m.owner == 2 && m.to == 1) || (is_slow && m.name == "EarlyRead")));
        let txn = script.begin(1, BOTH, BOTH);
        script.run_for(20);
        script.release();
        await_answer(&mut script, txn);
        assert_eq!(script.reads(txn), Some(vec![(0, vec![write]), (2, vec![])]));
        assert_eq!(second_rounds(&script), [1]);
        script.finish();
    }
}

/// The other replicas collect the write before they vote, so no vote names it.
#[test]
pub(crate) fn early_read_is_repeated_if_a_write_is_collected_meanwhile() {
    let mut script = Script::new(Setting { layout: Layout::SixDisjoint, timeout: 400, ..quiet() });
    let write = write_without_node_1(&mut script);
    // The GC watermark will lie between the two ids.
    script.run_for(250);
    rule(&mut script, |m| hold_if(m.name == "PreAccept" && m.to != 1));
    let txn = script.begin(1, BOTH, BOTH);
    script.run_for(20);
    assert!(script.list(1, 0).is_empty() && count(&script, 1, id_of(&script, txn), "EarlyRead") == 1);
    release(&mut script, |m| m.to == 1);
    for _ in 0..4 {
        script.sync_point(1);
        script.run_for(30);
    }
    assert!((2..=3).all(|node| script.commands(node, write).is_empty()));
    script.release();
    await_answer(&mut script, txn);
    assert_eq!(script.reads(txn), Some(vec![(0, vec![write]), (2, vec![])]));

    // The watermarks of the two shards now differ, which costs no round.
    script.run_for(20);
    run(&mut script, 1, BOTH, BOTH);
    assert_eq!(second_rounds(&script), [1]);
    script.finish();
}

#[test]
pub(crate) fn blind_write_across_shards_waits_only_for_unapplied_dependencies() {
    let mut script = six_nodes();
    run(&mut script, 1, 0, BOTH);
    rule(&mut script, |m| hold_if(m.name == "Apply" && m.to > 3));
    run(&mut script, 1, 0, BOTH);
    assert!(second_rounds(&script).is_empty());
    let blocked = script.begin(1, 0, BOTH);
    script.run_for(30);
    assert!(script.answer(blocked).is_none());
    script.finish();
}

#[test]
pub(crate) fn replica_gets_only_the_dependencies_at_its_keys_and_waits_for_them() {
    let mut script = six_nodes();
    rule(&mut script, |m| hold_if(m.owner == 2 && m.to == 3));
    run(&mut script, 2, 0, 0b1);
    run(&mut script, 1, BOTH, BOTH);
    assert!(script.list(3, 0).is_empty(), "node 3 lacks the first write");
    let applies = script.sent().iter().filter(|m| m.from.0 == 1).filter_map(|m| match &m.message {
        Message::Request(Request { verb: Verb::Apply(apply), .. }) => Some(apply.deps.sets().len()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(applies), [1; 6]);
    script.finish();
}

#[test]
pub(crate) fn replica_takes_the_values_from_the_body_or_asks_for_them() {
    let mut script = six_nodes();
    rule(&mut script, |m| drop_if(m.name == "PreAccept" && m.to == 6));
    let txn = run(&mut script, 1, BOTH, BOTH);
    script.run_for(30);
    let shortened_to = |node: u32| {
        Vec::from_iter(script.sent().iter().filter(|m| m.to.0 == node).filter_map(|m| match &m.message {
            Message::Request(Request { verb: Verb::Apply(apply), .. }) => Some(apply.omitted.is_some()),
            _ => None,
        }))
    };
    assert_eq!(shortened_to(5), [true]);
    assert_eq!(shortened_to(6), [true, false]);
    for (node, key) in [(1, 0), (2, 0), (5, 2), (6, 2)] {
        assert_eq!(script.list(node, key), [txn], "node {node}");
    }
    script.finish();
}
