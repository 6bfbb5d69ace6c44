//! Ephemeral reads, and writes that read nothing.

use crate::scripted::kit::*;
use sim::{Ruling, Script};

/// A replica must not serve an ephemeral read until it has applied all previously acknowledged writes.
#[test]
pub(crate) fn ephemeral_read_sees_every_acknowledged_write() {
    // The 2,000 rounds are split over 20 clusters to keep the lists short.
    (0..20).for_each(|_| write_and_read(100));
}

fn write_and_read(rounds: usize) {
    let mut script = Script::new(quiet());
    let late = Ruling::Repeat { copies: 1, first: 300, apart: 1 };
    rule(&mut script, move |m| if m.name == "Apply" && m.to == 3 { late } else { Ruling::Pass });
    let mut written = Vec::new();
    for round in 0..rounds {
        let write = script.begin(1, 0, 0b1);
        run_until(&mut script, 1000, |script| script.is_applied(write)).expect("the writer is answered");
        written.push(write);
        for node in [3, 2] {
            let read = script.read(node, 0);
            run_until(&mut script, 1000, |script| script.is_applied(read)).expect("the reader is answered");
            let lists = script.reads(read).expect("the read succeeded");
            assert_eq!(lists, [(0, written.clone())], "round {round}, read at {node}");
            assert!((1..=3).all(|node| script.commands(node, read).is_empty()), "the ephemeral read was recorded");
        }
    }
    assert_eq!(script.counters().get("path ephemeral"), 2 * rounds as u64);
    script.finish();
}

/// The reader reads before it hears of an acknowledged write. The other replicas collect that write before they reply.
#[test]
pub(crate) fn ephemeral_read_sees_a_write_that_is_collected_meanwhile() {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| hold_if(m.to == 3 && m.from != 3));
    let write = script.begin(1, 0, 0b1);
    run_until(&mut script, 1000, |script| script.is_applied(write)).expect("the writer is answered");
    // The GC watermark will lie between the write's id and the read's.
    script.run_for(250);
    rule(&mut script, |m| hold_if(m.to != 3 && m.name == "GetEphemeralReadDeps"));
    let read = script.read(3, 0);
    script.run_for(20);
    assert!(script.list(3, 0).is_empty(), "the reader has read without the write");
    release(&mut script, |m| m.to == 3);
    let is_collected = |script: &Script| (1..=2).all(|node| script.commands(node, write).is_empty());
    for _ in 0..4 {
        script.sync_point(1);
        script.run_for(30);
    }
    assert!(is_collected(&script) && script.answer(read).is_none());
    script.release();
    run_until(&mut script, 1000, |script| script.is_applied(read)).expect("the reader is answered");
    assert_eq!(script.reads(read), Some(vec![(0, vec![write])]));

    // Equal watermarks allow one round again.
    let second_rounds = |script: &Script| script.sent().iter().filter(|m| m.message.name() == "ReadEphemeral").count();
    let before = second_rounds(&script);
    let read = script.read(3, 0);
    run_until(&mut script, 1000, |script| script.is_applied(read)).expect("the reader is answered");
    assert_eq!(second_rounds(&script), before);
    script.finish();
}

/// Node 3 misses one append to each of the keys in `missed`. It gets only node 1's replies to range reads, so it is in
/// the quorum of its own and becomes their reader.
fn with_a_lagging_reader(missed: u8) -> Script {
    let mut script = Script::new(quiet());
    let append = |script: &mut Script, keys| {
        let write = script.begin(1, 0, keys);
        run_until(script, 1000, |script| script.is_applied(write)).expect("the writer is answered");
        script.run_for(100);
    };
    append(&mut script, 0b111);
    rule(&mut script, |m| hold_if(m.to == 3 && m.from != 3 && !(m.from == 1 && m.name == "RangeDeps")));
    append(&mut script, missed);
    script
}

fn sent(script: &Script, name: &str) -> usize {
    script.sent().iter().filter(|m| m.message.name() == name).count()
}

#[test]
pub(crate) fn range_read_leaves_a_partition_that_its_reader_has_missed() {
    let mut script = with_a_lagging_reader(0b010);
    script.read_range(3, 8);
    script.run_for(100);
    assert_eq!(script.counters().get("partition read in a range"), 2);
    assert_eq!(sent(&script, "ListKeys"), 0);
    script.release();
    script.finish();
}

/// The reader has no record of the first key, so it would reach one key further than the others have named.
#[test]
pub(crate) fn range_read_ends_where_the_named_writes_end() {
    for missed in [0b011, 0b101, 0b110, 0b111] {
        let mut script = Script::new(quiet());
        rule(&mut script, |m| hold_if(m.to == 3 && m.from != 3 && !(m.from == 1 && m.name == "RangeDeps")));
        let write = script.begin(1, 0, missed);
        run_until(&mut script, 1000, |script| script.is_applied(write)).expect("the writer is answered");
        script.read_range(3, 1);
        script.run_for(100);
        assert_eq!(script.counters().get("keys listed"), 1);
        script.release();
        script.finish();
    }
}

#[test]
pub(crate) fn index_query_takes_one_round_if_the_replicas_list_the_same_keys() {
    // Node 3 misses a write to a key that it has, and then to one that it lacks.
    for (missed, read, further_rounds) in [(0b0001, 2, false), (0b1000, 3, true)] {
        let mut script = with_a_lagging_reader(missed);
        let is_reply = |m: Seen| m.from == 1 && ["ListedWithDeps", "RangeDeps"].contains(&m.name);
        rule(&mut script, move |m| hold_if(m.to == 3 && m.from != 3 && !is_reply(m)));
        script.read_by_index(3);
        script.run_for(100);
        assert_eq!(script.counters().get("partition read in a range"), read);
        assert_eq!(sent(&script, "GetRangeDeps") > 0, further_rounds);
        script.release();
        script.finish();
    }
}

#[test]
fn range_read_lists_the_partitions_if_its_reader_is_silent() {
    let mut script = with_a_lagging_reader(0b001);
    rule(&mut script, |m| drop_if(m.name == "ReadRange"));
    script.read_range(1, 8);
    run_until(&mut script, 10_000, |script| script.counters().get("keys listed") == 1).expect("the scan is answered");
    assert!(sent(&script, "ListKeys") > 0 && script.counters().get("partition read in a range") == 0);
    script.release();
    script.finish();
}

/// Otherwise a transaction that starts after the acknowledgement could be ordered before the write's dependency.
#[test]
pub(crate) fn blind_write_is_acknowledged_only_after_its_dependencies_are_applied() {
    let mut script = Script::new(quiet());
    rule(&mut script, |m| hold_if(m.owner == 1 && m.name == "Apply"));
    let earlier = script.begin(1, 0b1, 0b1);
    run_until(&mut script, 1000, |script| script.is_applied(earlier)).expect("the first client is answered");
    let blind = script.begin(2, 0, 0b1);
    script.run_for(100);
    assert!(!script.is_applied(blind), "no replica has applied its dependency");
    script.release();
    run_until(&mut script, 1000, |script| script.is_applied(blind)).expect("the second client is answered");
    script.finish();
}

/// Appends to three keys, and runs until shortly before the end of a second.
fn at_the_end_of_a_second() -> Script {
    let mut script = Script::new(quiet());
    let write = script.begin(1, 0, 0b111);
    script.run_for(100);
    let millis = id_of(&script, write).hlc().0 / 1000 + 100;
    script.run_for((1995 - millis % 1000) % 1000);
    script
}

/// Lets the next second begin, and then appends to the first key.
fn overtake(script: &mut Script) -> u32 {
    script.run_for(10);
    let write = script.begin(1, 0, 0b1);
    script.run_for(30);
    assert!(script.is_applied(write));
    write
}

/// Otherwise the read would return the write beside values that had expired for it.
#[test]
pub(crate) fn ephemeral_read_moves_to_the_second_of_a_write_that_it_sees() {
    for is_reader_behind in [false, true] {
        let mut script = at_the_end_of_a_second();
        let is_late = move |m: Seen| is_reader_behind && m.to == 3 && m.name == "Apply";
        rule(&mut script, move |m| hold_if(m.name == "GetEphemeralReadDeps" || is_late(m)));
        let overtaken = script.read(3, 0);
        let other = script.read(2, 1);
        let write = overtake(&mut script);
        release(&mut script, |m| m.name == "GetEphemeralReadDeps" && m.from == m.to);
        script.run_for(10);
        release(&mut script, |m| m.name == "GetEphemeralReadDeps");
        script.run_for(30);
        script.release();
        script.run_for(30);
        let second_of = |number| match script.answer(number) {
            Some(protocol::ClientOutcome::Applied { at, .. }) => at.hlc().0 / 1_000_000,
            other => panic!("{other:?}"),
        };
        assert_eq!(script.reads(overtaken).unwrap()[0].1.last(), Some(&write));
        assert_eq!(second_of(overtaken), second_of(write));
        assert!(second_of(other) < second_of(write));
        assert_eq!(sent(&script, "ReadEphemeral"), 1, "the read of the other key takes one round");
        script.finish();
    }
}

#[test]
pub(crate) fn range_read_leaves_a_partition_with_a_write_of_a_later_second() {
    let mut script = at_the_end_of_a_second();
    rule(&mut script, |m| hold_if(m.name == "GetRangeDeps"));
    script.read_range(3, 8);
    overtake(&mut script);
    script.release();
    script.run_for(100);
    assert_eq!(script.counters().get("partition read in a range"), 2);
    assert_eq!(sent(&script, "ListKeys"), 0);
    script.finish();
}
