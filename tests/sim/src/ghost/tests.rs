//! Sound histories that the checks must accept, each beside a similar one that they must refuse.

use super::*;
use protocol::message::AcceptReply;
use protocol::{DepsKnown, Epoch, Replicas, Scope, TableId, TxnShape};

const NODE: NodeId = NodeId(1);

fn id() -> TxnId {
    TxnId::new(Epoch(1), Hlc(100), NODE, TxnShape::default())
}

fn route() -> Route {
    let key = Key::new(3, TableId(1), &[1]);
    Route::of_keys(vec![key.clone()], &key)
}

fn failed_check(ghost: &Ghost) -> Option<&'static str> {
    ghost.violation.as_ref().map(|found| found.checker)
}

/// The transaction is committed, and no current replica of its shard has voted on it.
fn with_floor(floor: u64) -> Ghost {
    let mut shard = Shard::new(Range::whole(3), Replicas::of((1..=3).map(NodeId).collect()));
    shard.gc_floor = Hlc(floor);
    let mut ghost = Ghost::default();
    ghost.topologies.insert(NODE, Arc::new(Topology::of_shards(Epoch(2), vec![shard]).unwrap()));
    ghost.txn(id()).route = Some(route());
    ghost.first_decision(id(), Decision::Commit(id().as_timestamp()));
    ghost
}

#[test]
fn a_promise_binds_only_its_store() {
    let mut ghost = Ghost::default();
    for (store, hlc, expected) in [(0, 2, None), (1, 1, None), (0, 1, Some("I5"))] {
        let accepted =
            AcceptReply { outcome: AcceptOutcome::Success, promised: None, deps: Deps::NONE, committed_at: None };
        let ballot = Ballot::new(Epoch(1), Hlc(hlc), NODE);
        let reply = Reply { txn_id: id(), ballot, verb: ReplyVerb::AcceptReply(accepted) };
        ghost.on_store_reply((NODE, StoreId(store)), &reply);
        ghost.on_reply(NODE, &reply);
        assert_eq!(failed_check(&ghost), expected);
    }
}

#[test]
fn no_votes_are_counted_below_the_floor_of_a_shard() {
    for (floor, expected) in [(101, None), (100, Some("I8"))] {
        let mut ghost = with_floor(floor);
        let groups = ghost.topologies[&NODE].voting_groups(Epoch(1), route().keys());
        let stable = protocol::message::Stable {
            kind: StableKind::Fast,
            ballot: Ballot::ZERO,
            execute_at: id().as_timestamp(),
            deps: Deps::NONE,
            txn: None,
            readers: NodeSet::new(),
        };
        let request = Request { txn_id: id(), scope: Scope::Full(route()), verb: Verb::Stable(stable) };
        ghost.on_request((NODE, 0), &groups[0].nodes, &request, &groups);
        assert_eq!(failed_check(&ghost), expected);
    }
}

#[test]
fn the_floor_of_a_new_shard_counts_as_its_watermark() {
    assert_eq!([100, 101].map(|floor| with_floor(floor).may_be_forgotten(id(), false)), [false, true]);
}

#[test]
fn any_watermark_excuses_a_lookup_that_began_before_the_decision() {
    let mut ghost = with_floor(0);
    assert!(!ghost.may_be_forgotten(id(), true));
    ghost.gc_watermarks.insert((Range::whole(4), Hlc(101)));
    assert!(ghost.may_be_forgotten(id(), true));
    assert!(!ghost.may_be_forgotten(id(), false));
}

#[test]
fn a_privileged_decision_counts_once_a_part_relies_on_it() {
    let shape = TxnShape { fast_path: FastPathKind::PrivilegedWithoutDeps, ..TxnShape::default() };
    let id = TxnId::new(Epoch(1), Hlc(100), NODE, shape);
    let stable = CommandDiff {
        status: Some(Status::Stable),
        execute_at: Some(id.as_timestamp()),
        deps: Some((DepsKnown::Known, Deps::NONE)),
        ..CommandDiff::default()
    };
    let part = CommandDiff { parts: Some(Arc::default()), ..CommandDiff::default() };
    for (applier, expected) in [(NODE, None), (NodeId(2), Some("I4"))] {
        let mut ghost = Ghost::default();
        ghost.on_append((NODE, StoreId(0)), id, &stable);
        assert!(!ghost.is_decided(id), "a power cut may still lose the record");
        ghost.on_append((applier, StoreId(0)), id, &part);
        assert_eq!(failed_check(&ghost), expected);
    }
}
