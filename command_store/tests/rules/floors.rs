//! A transaction that is unfinished at key 1, and below the floor of its other key.

use super::stage::{
    Replica, accept, apply, ballot, commit_invalidate, id, invalidate, key, not_accept, pre_accept, recover, stable,
    time, txn,
};
use protocol::message::{Apply, StableKind, Verb};
use protocol::{Ballot, Bytes, DepSet, Deps, Effect, Hlc, Key, Outcome, Route, Scope, Status, TableId, Token, TxnId};
use std::sync::Arc;

const GROUP: u8 = 4;

fn other_key() -> Key {
    Key::with_token(GROUP, Token(2), TableId(2), &[2])
}

fn both() -> Scope {
    Scope::Full(Route::of_keys(vec![key(1), other_key()], &key(1)))
}

fn deps_at_both(ids: &[TxnId]) -> Deps {
    Deps::from_sets([(key(1), DepSet::stable(ids.iter().copied())), (other_key(), DepSet::default())])
}

#[test]
fn no_vote_or_promise_is_recorded_below_a_floor() {
    let mut replica = Replica::new();
    replica.effects_over(id(9000), both(), pre_accept());
    replica.gain_group(GROUP);
    replica.raise_floor(GROUP, Hlc(9500));
    let before = replica.command(id(9000));
    let ballot = ballot(9600);
    for verb in [
        recover(ballot),
        invalidate(ballot),
        not_accept(ballot),
        accept(ballot, time(9100), deps_at_both(&[])),
        stable(StableKind::Full, ballot, time(9100), deps_at_both(&[])),
    ] {
        replica.effects_over(id(9000), both(), verb);
        assert_eq!(replica.command(id(9000)), before);
    }
    replica.effects_over(id(9000), both(), apply(ballot, time(9100), deps_at_both(&[])));
    assert_eq!(replica.status(id(9000)), Status::Applied);
}

/// The replica was fenced in the other shard after it had stored the outcome, and has rejoined it.
#[test]
fn an_outcome_that_has_waited_is_not_written_below_a_floor() {
    let mut replica = Replica::new();
    replica.gain_group(GROUP);
    let writes = [key(1), other_key()].into_iter().map(|key| (key, Bytes::copy_of(&[1]))).collect();
    let outcome = Arc::new(Outcome { writes, ..Outcome::default() });
    let deps = deps_at_both(&[id(8000)]);
    let waiting =
        Apply { ballot: Ballot::ZERO, execute_at: time(9100), deps, outcome, txn: Some(txn()), omitted: None };
    replica.effects_over(id(9000), both(), Verb::Apply(waiting));
    assert_eq!(replica.status(id(9000)), Status::PreApplied);
    replica.raise_floor(GROUP, Hlc(9500));
    replica.restart();
    let mut written = Vec::new();
    for effect in replica.effects(id(8000), commit_invalidate()) {
        if let Effect::WriteRows { writes, .. } = effect {
            written.extend(writes.into_iter().map(|(key, _)| key));
        }
    }
    assert_eq!(written, [key(1)]);
    assert!(replica.logged(id(9000)).deps().at(&other_key()).is_none(), "replay would write the key");
}
