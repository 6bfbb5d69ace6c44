//! Votes while the unfinished transactions fill a store's memory, and the timers of large transactions.

use crate::rules::stage::*;
use command_store::StoreInput;
use protocol::message::*;
use protocol::*;

fn scope(table: TableId, numbers: std::ops::Range<u16>) -> Scope {
    let keys = Vec::from_iter(numbers.map(|number| Key::with_token(3, Token(number.into()), table, b"k")));
    Scope::Full(Route::of_keys(keys.clone(), &keys[0]))
}

fn large() -> Scope {
    scope(TableId::FIRST_OF_USERS, 0..4096)
}

fn small(number: u16) -> Scope {
    scope(TableId::FIRST_OF_USERS, number..number + 1)
}

/// Whether the vote is a soft reject, and whether it is a rejection.
fn objections(replica: &mut Replica, hlc: u64, scope: Scope) -> (bool, bool) {
    replica.mono = replica.mono + Micros::from_millis(20);
    let vote = |effect| match effect {
        Effect::Reply { reply: Reply { verb: ReplyVerb::PreAcceptOk(ok), .. }, .. } => Some(ok),
        _ => None,
    };
    let ok = replica.effects_over(id(hlc), scope, pre_accept()).into_iter().find_map(vote).unwrap();
    (ok.soft_reject.is_some(), ok.rejected)
}

#[test]
fn a_full_store_sheds_only_what_would_wait_and_only_while_it_is_full() {
    let mut replica = Replica::with_memory(1 << 20);
    assert_eq!(objections(&mut replica, 9000, large()), (false, false));
    assert_eq!(objections(&mut replica, 9001, small(1)), (true, false));
    assert_eq!(objections(&mut replica, 9002, small(5000)), (false, false));
    replica.effects_over(id(9000), large(), commit_invalidate());
    assert_eq!(objections(&mut replica, 9003, small(5000)), (false, false));
}

#[test]
fn a_full_store_that_lags_and_is_needed_rejects_all_but_the_clusters_own_transactions() {
    let mut replica = Replica::with_memory(1 << 20);
    let learned = Learned::Behind(Behind { expires: Micros(u64::MAX), ..Behind::default() });
    let notice =
        Propagate { txn_id: TxnId::NONE, scope: Scope::nowhere(), learned, durability: Durability::NotDurable };
    replica.turn(StoreInput::Propagate(Box::new(notice)));
    assert_eq!(objections(&mut replica, 9000, large()), (false, false));
    assert_eq!(objections(&mut replica, 9001, small(5000)), (false, true));
    for hlc in [9002, 9003] {
        assert_eq!(objections(&mut replica, hlc, scope(TableId(0), 0..1)), (false, false));
    }
}

#[test]
fn the_progress_check_of_a_transaction_on_many_keys_comes_later() {
    let [few, many] = [small(0), large()].map(|scope| {
        let mut replica = Replica::new();
        objections(&mut replica, 9000, scope);
        replica.store.next_wakeup().unwrap() - replica.mono
    });
    assert!(many.0 > 4 * few.0, "{few:?} and {many:?}");
}

#[test]
fn the_progress_check_of_a_large_transaction_comes_later() {
    let [small, large] = [0, 16 << 20].map(|bytes| {
        let mut replica = Replica::new();
        let txn = Txn { body: Blob { bytes: vec![0; bytes].into(), ..Blob::default() } };
        replica.ask(id(9000), Verb::PreAccept(PreAccept { txn, ..Default::default() }));
        replica.store.next_wakeup().unwrap()
    });
    assert!((large - small).0.abs_diff(4_000_000) < 100_000, "{small:?} and {large:?}");
}
