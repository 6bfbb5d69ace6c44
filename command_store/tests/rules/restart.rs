//! The state of a store after journal replay.

use crate::stage::*;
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
