//! A node loses its disk and is rebuilt.

use crate::scripted::kit::{drop_if, hold_if, id_of, pre_accept_of, quiet, replies, rule, setting};
use protocol::message::{BeginInvalidation, Message, ReplyVerb, Request, Verb};
use protocol::{Ballot, Epoch, Hlc, NodeId};
use sim::{Layout, Script, Setting};

/// Ticks that suffice for a rebuild that nothing holds up.
const REBUILD_TICKS: u64 = 20_000;

/// Node 3 misses an append that nodes 1 and 2 acknowledge. Node 2 is rebuilt with a slow clock while the other two stay
/// apart. If it voted then, it would form a quorum with node 3 in which neither knows the append.
#[test]
pub(crate) fn rebuild_with_a_slow_clock_waits_for_a_replica_that_missed_its_votes() {
    let mut script = Script::new(setting());
    rule(&mut script, |seen| drop_if((seen.from == 3) != (seen.to == 3)));
    let append = script.begin(1, 0b1, 0b1);
    script.run_for(300);
    assert!(script.is_applied(append));

    script.lose_disk(2);
    rule(&mut script, |seen| drop_if(matches!((seen.from, seen.to), (1, 3) | (3, 1))));
    script.start_rebuild(2, -60_000);
    let waiting = script.run_rebuild(REBUILD_TICKS).expect_err("node 3 lacks the append");
    assert!(waiting.contains("waiting for node 3 to finish") && waiting.contains("reach each other"), "{waiting}");

    script.release();
    assert_eq!(script.run_rebuild(REBUILD_TICKS), Ok(0));
    script.kill(1);
    let read = script.begin(3, 0b1, 0);
    script.run_for(1000);
    assert_eq!(script.reads(read), Some(vec![(0, vec![append])]));
    script.finish();
}

/// Node 4 replicates none of the keys. Only it and node 2 know of its transaction, whose id is ahead of the replicas.
#[test]
fn rebuild_covers_a_vote_that_only_a_coordinator_holds() {
    let mut script = Script::new(Setting { layout: Layout::SixDisjoint, ..quiet() });
    script.shift_clock(4, 30_000);
    script.sync_point(4);
    script.run_for(10);
    rule(&mut script, |seen| drop_if(seen.from == 4 && [1, 3].contains(&seen.to)));
    script.begin(4, 0, 0b1);
    script.run_for(10);
    script.lose_disk(2);

    rule(&mut script, |seen| drop_if(seen.from == 4 && seen.to != 4));
    script.start_rebuild(2, 0);
    let waiting = script.run_rebuild(REBUILD_TICKS).expect_err("node 4 is cut off");
    assert!(waiting.starts_with("waiting for node 4 to answer"), "{waiting}");
    script.release();
    assert!(script.run_rebuild(5000).is_err(), "the replicas' clocks are behind the transaction");
    assert_eq!(script.run_rebuild(2 * REBUILD_TICKS), Ok(0));
    script.finish();
}

/// Node 1 acknowledges an append and loses its disk. The other replica of the two has only voted for it.
#[test]
pub(crate) fn one_of_two_replicas_is_rebuilt_without_losing_an_acknowledged_append() {
    let mut script = Script::new(Setting { layout: Layout::Pairs, ..setting() });
    rule(&mut script, |seen| drop_if(seen.to == 2 && seen.is(&["Stable", "Apply"])));
    let acknowledged = script.begin(1, 0b1, 0b1);
    script.run_for(20);
    assert!(script.is_applied(acknowledged));
    script.lose_disk(1);
    script.release();
    let late = script.begin(3, 0, 0b101);
    script.run_for(2000);
    assert!(!script.is_applied(late) && script.list(2, 0).is_empty());

    script.start_rebuild(1, 0);
    assert_eq!(script.run_rebuild(REBUILD_TICKS), Ok(0));
    assert_eq!([1, 2].map(|node| script.list(node, 0)), [[acknowledged]; 2]);
    script.finish();
}

/// A committed transaction has yet to read a key that only node 3 stores. Its other shard must not wait for ever, nor be
/// told by the rebuilt node that the transaction never committed.
#[test]
fn a_transaction_that_reads_a_lost_key_is_finished_before_the_rebuild_ends() {
    let mut script = Script::new(Setting { layout: Layout::PairAndSingle, ..setting() });
    rule(&mut script, |seen| drop_if(seen.to == 3 && seen.is(&["Stable"])));
    let append = script.begin(1, 0b100, 0b1);
    script.run_for(20);
    script.lose_disk(3);
    script.release();

    script.start_rebuild(3, 0);
    assert_eq!(script.run_rebuild(REBUILD_TICKS), Ok(1));
    assert_eq!([1, 2].map(|node| script.list(node, 0)), [[append]; 2]);
    let fresh = script.begin(2, 0b100, 0b101);
    script.run_for(1000);
    assert_eq!(script.reads(fresh), Some(vec![(2, Vec::new())]));
    script.finish();
}

/// Node 3 begins an append during the rebuild and gets the vote of node 2. The rebuild invalidates it, and the request
/// for the other vote arrives when node 1 is back.
#[test]
fn a_rebuilt_node_does_not_vote_for_what_its_rebuild_has_invalidated() {
    let patient = Setting { layout: Layout::Pairs, timeout: 2000, deadline: 60_000, progress: 100, ..setting() };
    let mut script = Script::new(patient);
    script.lose_disk(1);
    script.start_rebuild(1, 0);
    assert!(script.run_rebuild(300).is_err());
    rule(&mut script, |seen| hold_if(seen.to == 1 && seen.is(&["PreAccept", "EntriesFetched", "Settled"])));
    assert!(script.run_rebuild(3000).is_err());
    let append = script.begin(3, 0, 0b1);
    assert!(script.run_rebuild(5000).is_err());
    assert!(script.sent().iter().any(|sent| sent.from.0 == 1 && sent.message.name() == "CommitInvalidate"));
    // The coordinator later retries the append under a new id.
    let invalidated = id_of(&script, append);

    rule(&mut script, |seen| hold_if(seen.to == 1 && seen.is(&["PreAccept"])));
    assert_eq!(script.run_rebuild(REBUILD_TICKS), Ok(0));
    script.release();
    script.run();
    let mut votes = replies(&script, 1, invalidated);
    votes.retain(|verb| matches!(verb, ReplyVerb::PreAcceptOk(_)));
    assert!(!votes.is_empty());
    assert!(votes.iter().all(|verb| matches!(verb, ReplyVerb::PreAcceptOk(ok) if ok.rejected)), "{votes:?}");
    script.finish();
}

/// Node 2 has promised a ballot from tomorrow. A rebuild outbids it and is interrupted before node 2 hears of that.
#[test]
fn a_second_rebuild_uses_other_ballots_and_neither_takes_its_time_from_a_promise() {
    let mut script = Script::new(Setting { layout: Layout::Pairs, progress: 100, ..setting() });
    script.lose_disk(1);
    let append = script.begin(3, 0, 0b1);
    script.run_for(10);
    let (request, _) = pre_accept_of(&script, id_of(&script, append));
    let ballot = Ballot::new(Epoch(1), Hlc(request.txn_id.hlc().0 + 86_400_000_000), NodeId(3));
    let verb = Verb::BeginInvalidation(BeginInvalidation { ballot });
    script.deliver(3, 2, Message::Request(Request { verb, ..request }));

    rule(&mut script, |seen| drop_if(seen.from == 1 && seen.is(&["BeginRecovery"])));
    script.start_rebuild(1, 0);
    assert!(script.run_rebuild(5000).is_err());
    assert!(script.sent().iter().any(|sent| sent.from.0 == 1 && sent.message.name() == "BeginRecovery"));
    script.release();
    script.start_rebuild(1, 0);
    assert_eq!(script.run_rebuild(REBUILD_TICKS), Ok(0));
    assert!(script.clock_lead(1) < 10_000);
    script.finish();
}
