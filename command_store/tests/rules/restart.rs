//! The state of a store after journal replay.

use crate::rules::stage::*;
use protocol::message::StableKind;
use protocol::*;

const X: u64 = 9_000;

/// Makes `id` stable at two keys, with `dep` as the dependency at both.
fn stable_after(replica: &mut Replica, id: TxnId, at: Timestamp, dep: TxnId) {
    let keys = vec![key(1), key(2)];
    let deps = Deps::from_sets(keys.iter().map(|key| (key.clone(), DepSet::stable([dep]))));
    let route = Route::of_keys(keys, &key(1));
    replica.effects_over(id, Scope::Full(route), stable(StableKind::Full, Ballot::ZERO, at, deps));
}

#[test]
fn invalidating_a_transitive_dependency_unblocks_all_keys_after_restart() {
    let mut replica = Replica::new();
    let (unheard, named, first) = (id(X + 1), id(X + 2), id(X));
    stable_after(&mut replica, named, named.as_timestamp(), unheard);
    stable_after(&mut replica, first, time(X + 9), named);
    replica.restart();
    assert_eq!(replica.store.snapshot(9).oldest_blocked, Some(first));
    assert_eq!(replica.store.snapshot(9).blocked_count, 2);
    // The invalidation covers only one of the two keys.
    replica.effects(unheard, commit_invalidate());
    assert_eq!(replica.store.snapshot(9).blocked_count, 1);
}

#[test]
fn each_half_of_a_split_store_has_the_commands_of_its_keys() {
    let (mut replica, low) = (Replica::new(), Key::with_token(3, Token(-1), TableId(1), b"low"));
    let both = Scope::Full(Route::of_keys(vec![low.clone(), key(1)], &low));
    replica.effects_over(id(X), both.clone(), pre_accept());
    replica.effects_over(id(X), both, recover(ballot(X + 5)));
    replica.effects(id(X + 1), pre_accept());
    let [lower, upper] = replica.split().unwrap().map(|half| half.store);
    assert_eq!((lower.txn_ids(), upper.txn_ids()), (vec![id(X)], vec![id(X), id(X + 1)]));
    assert_eq!([&lower, &upper].map(|half| half.command(id(X))), [replica.store.command(id(X)); 2]);
    assert_eq!([&lower, &upper].map(|half| half.entry_count()), [1, 2]);
    assert!(lower.commands_for_key(&key(1)).is_none() && upper.commands_for_key(&low).is_none());
}

#[test]
fn a_store_is_not_split_while_a_promise_has_only_some_of_its_keys() {
    let mut replica = Replica::new();
    replica.effects_over(id(X), Scope::Part(Participants::of_keys(vec![key(1)])), invalidate(ballot(X + 5)));
    assert!(replica.split().is_none());
    replica.effects(id(X), recover(ballot(X + 6)));
    assert_eq!(replica.split().unwrap()[1].store.command(id(X)).unwrap().promised(), ballot(X + 6));
}

#[test]
fn copy_of_a_durable_command_does_not_write_rows_that_may_have_been_erased() {
    let mut replica = Replica::new();
    replica.ask(id(X), apply(Ballot::ZERO, time(X), deps(&[])));
    replica.inform_durable(id(X));
    assert!(matches!(replica.rewrite(id(X))[..], [Effect::Append { .. }]));
    assert_eq!(replica.replayed_writes(0), [time(X)], "the original record has the write");
    assert_eq!(replica.replayed_writes(2), []);
}

/// The receiver must not serve a transaction that executes before a write in the page.
#[test]
fn page_of_a_rebuilt_store_counts_the_writes_that_came_with_its_rows() {
    let mut replica = Replica::new();
    let ranges = vec![Range::whole(3)];
    replica.log.extend(command_store::rebuilt(NodeId(1), &ranges, Hlc(100), Hlc(X)));
    replica.restart();
    let effects = replica.effects(id(X + 1), message::Verb::FetchEntries(message::FetchEntries { ranges, from: None }));
    let is_right = |effect: &Effect| matches!(effect, Effect::QueryRows(RowQuery::Fetch { latest: Hlc(X), .. }));
    assert!(effects.iter().any(is_right), "{effects:?}");
}
