//! Transactions of which a store knows only some keys.

use crate::rules::stage::*;
use protocol::message::{Forget, PERIOD, Verb};
use protocol::*;

const X: u64 = 9_000;

fn at_first_key(replica: &mut Replica, verb: Verb) {
    replica.effects_over(id(X), Scope::Part(Participants::of_keys(vec![key(1)])), verb);
}

/// Delivers the outcome of a transaction that depends on `X` at the key `number`.
fn add_dependent(replica: &mut Replica, number: u8) -> TxnId {
    let dependent = id(X + u64::from(number));
    let scope = Scope::Full(Route::of_keys(vec![key(number)], &key(number)));
    let deps = Deps::from_sets([(key(number), DepSet::stable([id(X)]))]);
    replica.effects_over(dependent, scope, apply(Ballot::ZERO, dependent.as_timestamp(), deps));
    dependent
}

#[test]
fn an_invalidation_at_one_key_unblocks_the_dependents_at_all_keys() {
    let mut replica = Replica::new();
    let dependents = [1, 2].map(|number| add_dependent(&mut replica, number));
    assert_eq!(dependents.map(|id| replica.status(id)), [Status::PreApplied; 2]);
    at_first_key(&mut replica, commit_invalidate());
    assert_eq!(dependents.map(|id| replica.status(id)), [Status::Applied; 2]);
}

#[test]
fn a_transaction_that_is_known_at_one_key_is_followed_as_a_dependency_at_another() {
    for restarts in [false, true] {
        let mut replica = Replica::new();
        at_first_key(&mut replica, not_accept(ballot(1)));
        let dependent = add_dependent(&mut replica, 2);
        if restarts {
            replica.restart();
        }
        assert_eq!(replica.status(dependent), Status::PreApplied);
        at_first_key(&mut replica, commit_invalidate());
        assert_eq!(replica.status(dependent), Status::Applied, "{restarts}");
    }
}

#[test]
fn a_partial_invalidation_is_not_evicted() {
    for restarts in [false, true] {
        let mut replica = Replica::evicting();
        at_first_key(&mut replica, commit_invalidate());
        if restarts {
            replica.restart_evicting();
        }
        let dependent = add_dependent(&mut replica, 2);
        assert_eq!(replica.status(dependent), Status::Applied, "{restarts}");
    }
}

#[test]
fn a_partial_invalidation_stays_until_every_local_shard_has_collected_it() {
    let sync_point = shaped(X + 900, TxnShape { kind: TxnKind::ExclusiveSyncPoint, ..TxnShape::default() });
    let forget = |group| Verb::Forget(Forget { ranges: vec![Range::whole(group)], bound: Hlc(PERIOD.0) });
    let mut replica = Replica::new();
    replica.gain_group(4);
    at_first_key(&mut replica, commit_invalidate());
    replica.effects(sync_point, forget(3));
    assert_eq!((replica.store.entry_count(), replica.status(id(X))), (0, Status::Invalidated));
    replica.restart();
    assert_eq!(replica.status(id(X)), Status::Invalidated);
    replica.effects(sync_point, forget(4));
    assert_eq!(replica.store.command_count(), 0);
}
