//! Watermarks, per-period counts and garbage collection.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

const X: u64 = 9_000;
/// The replica's clock, in microseconds.
const NOW: u64 = 10_000;
/// The end of the first period, which contains `X`.
const BOUND: Hlc = Hlc(PERIOD.0);

fn ranges() -> Vec<Range> {
    vec![Range { group: 3, start: None, end: Token(i64::MAX) }]
}

fn sync_point() -> TxnId {
    shaped(X + 900, TxnShape { kind: TxnKind::ExclusiveSyncPoint, ..TxnShape::default() })
}

fn close(replica: &mut Replica) {
    let closed = replica.ask(sync_point(), Verb::Close(Close { ranges: ranges(), bound: BOUND }));
    assert_eq!(closed, ReplyVerb::Closed(Closed { bound: Hlc(NOW) }), "the watermark must not pass the local clock");
}

fn forget(replica: &mut Replica) {
    replica.effects(sync_point(), Verb::Forget(Forget { ranges: ranges(), bound: BOUND }));
}

/// The replica's counts for the first period.
fn period(replica: &mut Replica) -> Period {
    match replica.ask(sync_point(), Verb::Settle(Settle::new(ranges(), BOUND))) {
        ReplyVerb::Settled(settled) => settled.periods.first().copied().unwrap_or_default(),
        other => panic!("expected Settled, got {other:?}"),
    }
}

/// A replica at which `id` is applied and durable.
fn applied(id: TxnId) -> Replica {
    let mut replica = Replica::new();
    replica.vote(id);
    replica.ask(id, apply(Ballot::ZERO, id.as_timestamp(), deps(&[])));
    replica.inform_durable(id);
    replica
}

#[test]
fn admission_watermark_rejects_new_transactions_and_keeps_earlier_votes() {
    let mut replica = Replica::new();
    assert!(!replica.vote(id(X)).rejected);
    close(&mut replica);
    assert!(replica.vote(id(X + 1)).rejected);
    assert!(!replica.vote(id(X)).rejected, "the vote predates the watermark");
}

#[test]
fn replay_indexes_no_key_of_a_collected_transaction() {
    let mut replica = applied(id(X));
    assert_eq!(replica.replayed_keys(), 1);
    forget(&mut replica);
    assert_eq!(replica.replayed_keys(), 0);
    replica.restart_evicting();
    let reply = replica.ask(id(X - 1), pre_accept());
    assert!(matches!(reply, ReplyVerb::PreAcceptNack(_)), "a vote below the collected conflict: {reply:?}");
}

#[test]
fn new_shard_rejects_what_another_has_closed_whatever_its_floor() {
    let keys = vec![Key::with_token(4, Token(1), TableId(2), &[1])];
    let is_rejected = |replica: &mut Replica, hlc| {
        let id = TxnId::new(Epoch(2), Hlc(hlc), NodeId(2), id(X).shape());
        match replica.effects_over(id, Scope::Full(Route::of_keys(keys.clone(), &keys[0])), pre_accept()).pop() {
            Some(Effect::Reply { reply: Reply { verb: ReplyVerb::PreAcceptOk(vote), .. }, .. }) => vote.rejected,
            other => panic!("expected PreAcceptOk, got {other:?}"),
        }
    };
    let mut replica = Replica::new();
    close(&mut replica);
    replica.gain_group(4);
    assert!(is_rejected(&mut replica, X));
    replica.restart();
    assert!(is_rejected(&mut replica, X + 1));
    assert!(!is_rejected(&mut replica, NOW));
}

#[test]
fn report_bounds_an_id_that_is_ahead_of_the_clock() {
    let mut replica = Replica::new();
    replica.ask(id(3 * NOW), accept(Ballot::ZERO, id(3 * NOW).as_timestamp(), deps(&[])));
    assert_eq!(replica.store.report().supported, Some(Hlc(3 * NOW)));
    replica.restart();
    assert_eq!(replica.store.report().supported, Some(Hlc(3 * NOW)));
}

#[test]
fn period_is_open_until_its_transactions_are_applied_and_durable() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    assert_eq!(period(&mut replica).open, 1);
    replica.ask(id(X), apply(Ballot::ZERO, id(X).as_timestamp(), deps(&[])));
    assert_eq!(period(&mut replica).open, 1, "the outcome is not yet known to be durable");
    replica.inform_durable(id(X));
    let over = period(&mut replica);
    assert_eq!((over.open, over.applied), (0, 1));
    assert_eq!(over, period(&mut applied(id(X))));
    assert_ne!(over, period(&mut applied(id(X + 1))));
}

#[test]
fn part_of_a_shard_that_is_ahead_is_not_counted_after_a_restart() {
    let mut replica = applied(id(X));
    let part = Range { end: Token(5), ..ranges()[0] };
    replica.effects(sync_point(), Verb::Forget(Forget { ranges: vec![part], bound: BOUND }));
    assert_eq!(period(&mut replica).applied, 0);
    replica.restart_evicting();
    assert_eq!(period(&mut replica).applied, 0);
    assert_eq!(replica.store.entry_count(), 0);
}

#[test]
fn invalidated_transaction_is_not_counted() {
    let mut replica = Replica::new();
    replica.vote(id(X));
    replica.effects(id(X), commit_invalidate());
    assert_eq!((period(&mut replica).open, period(&mut replica).applied), (0, 0));
}

#[test]
fn truncated_transaction_leaves_no_state_and_gets_no_vote() {
    let mut replica = applied(id(X));
    forget(&mut replica);
    assert_eq!((replica.store.entry_count(), replica.store.command_count()), (0, 0));
    assert!(matches!(replica.ask(id(X), pre_accept()), ReplyVerb::PreAcceptNack(_)));
    let late = replica.ask(id(X), recover(ballot(5)));
    assert!(matches!(late, ReplyVerb::RecoverNack(RecoverNack { refusal: RecoverRefusal::Truncated, .. })));
    let again = replica.applied(id(X), apply(Ballot::ZERO, id(X).as_timestamp(), deps(&[])));
    assert_eq!(again.outcome, ApplyOutcome::AlreadyDone);
    assert_eq!(replica.proposal(id(X), not_accept(ballot(5))).outcome, AcceptOutcome::Truncated);
    let ReplyVerb::CheckStatusReply(status) = replica.ask(id(X), Verb::CheckStatus(CheckStatus { ballot: ballot(5) }))
    else {
        panic!("expected CheckStatusReply")
    };
    assert_eq!(status.slices[0].status, Status::Truncated);
    assert_eq!(replica.store.command_count(), 0);
}

#[test]
fn transaction_executing_above_the_watermark_is_kept() {
    let mut replica = Replica::new();
    let late = time(BOUND.0 + 5);
    replica.vote(id(X));
    replica.ask(id(X), apply(Ballot::ZERO, late, deps(&[])));
    replica.inform_durable(id(X));
    forget(&mut replica);
    assert_eq!(replica.status(id(X)), Status::Applied);
}

#[test]
fn dependency_below_the_watermark_does_not_block() {
    let mut replica = applied(id(X));
    forget(&mut replica);
    let next = id(BOUND.0 + 7);
    let outcome = replica.applied(next, apply(Ballot::ZERO, next.as_timestamp(), deps(&[id(X), id(X + 3)])));
    assert_eq!(outcome.outcome, ApplyOutcome::Applied);
}

#[test]
fn transaction_collected_during_its_load_is_reported_as_truncated() {
    let mut replica = applied(id(X));
    assert!(replica.store.evict(id(X)));
    let effects = replica.effects(id(X), Verb::CheckStatus(CheckStatus { ballot: ballot(5) }));
    assert!(matches!(effects[..], [Effect::Load { .. }]), "{effects:?}");
    forget(&mut replica);
    // Compaction deleted the records during the load.
    assert_eq!(replica.loaded(id(X), Command::default()), [Status::Truncated]);
}

#[test]
fn recovery_of_an_evicted_transaction_gets_its_outcome() {
    let mut replica = Replica::evicting();
    replica.vote(id(X));
    replica.ask(id(X), apply(Ballot::ZERO, id(X).as_timestamp(), deps(&[])));
    replica.inform_durable(id(X));
    assert_eq!(replica.store.command_count(), 0);
    let finished = replica.logged(id(X));
    let effects = replica.effects(id(X), recover(ballot(5)));
    assert!(matches!(effects[..], [Effect::Load { .. }]), "{effects:?}");
    let replies = replica.read_back(id(X), finished);
    let [ReplyVerb::RecoverOk(told)] = &replies[..] else { panic!("expected RecoverOk, got {replies:?}") };
    assert_eq!((told.status, told.execute_at), (Status::Applied, Some(id(X).as_timestamp())));
}

#[test]
fn deltas_left_over_from_a_deleted_segment_are_ignored() {
    let mut replica = Replica::new();
    let nowhere = Scope::Part(Participants::of_keys(Vec::new()));
    let effects = replica.effects_over(id(X), nowhere, Verb::CheckStatus(CheckStatus { ballot: ballot(5) }));
    assert!(matches!(effects[..], [Effect::Load { .. }]), "{effects:?}");
    let mut rest = Command::default();
    rest.fold(&CommandDiff { promised: Some(ballot(4)), ..CommandDiff::default() });
    replica.read_back(id(X), rest);
    assert_eq!(replica.store.command_count(), 0);
}

#[test]
fn period_larger_than_a_page_is_listed_completely() {
    let mut replica = Replica::new();
    let keys: Vec<Key> = (0..=u8::MAX).map(key).collect();
    let no_deps = Deps::from_sets(keys.iter().map(|key| (key.clone(), DepSet::default())));
    let ids: Vec<TxnId> = (X..X + 70).map(id).collect();
    for &id in &ids {
        let scope = Scope::Full(Route::of_keys(keys.clone(), &keys[0]));
        replica.effects_over(id, scope, apply(Ballot::ZERO, id.as_timestamp(), no_deps.clone()));
        replica.inform_durable(id);
    }
    let mut list = |after: Option<Key>| {
        let scope = Scope::Part(Participants::of_keys(after.into_iter().collect()));
        let verb = Verb::Recount(Recount { ranges: ranges(), periods: vec![0] });
        match replica.effects_over(sync_point(), scope, verb).pop() {
            Some(Effect::Reply { reply: Reply { verb: ReplyVerb::Recounted(page), .. }, .. }) => page,
            other => panic!("expected Recounted, got {other:?}"),
        }
    };
    let mut first = list(None);
    let mut second = list(first.cut_to_page());
    assert_eq!(second.cut_to_page(), None);
    let expected: Vec<_> = keys.iter().flat_map(|key| ids.iter().map(|id| (key.clone(), *id))).collect();
    assert!(expected.len() > RecountPage::ENTRIES_MAX.get());
    assert!([first.applied, second.applied].concat() == expected, "the pages have gaps or duplicates");
}

#[test]
fn a_node_reports_its_watermark_although_one_store_has_lost_it() {
    let kept = || Settled { gc_before: BOUND, ..Settled::default() };
    assert_eq!(kept().join(Settled::default()), kept());
    assert_eq!(Settled::default().join(kept()), kept());
}
