//! The recovery evidence that a replica derives from conflicting transactions.

use crate::rules::stage::*;
use protocol::message::*;
use protocol::*;

/// The clock value of the recovered transaction.
const X: u64 = 9_000;
/// The clock values of an earlier and a later conflict.
const EARLIER: u64 = X - 10;
const LATER: u64 = X + 10;

/// A replica that voted for `X` and then processed `requests` for the conflict `other`.
fn with_conflict(other: TxnId, requests: Vec<Verb>) -> Replica {
    let mut replica = Replica::new();
    replica.vote(id(X));
    for request in requests {
        replica.effects(other, request);
    }
    replica
}

fn recovery_reply(other: u64, requests: Vec<Verb>) -> RecoverOk {
    with_conflict(id(other), requests).recovery_reply(id(X), ballot(1))
}

/// Whether the reply has no evidence for or against the fast path.
fn says_nothing(ok: &RecoverOk) -> bool {
    !ok.superseding_rejects && ok.wait.is_empty() && ok.no_wait.is_empty() && ok.coordinator_rejects.is_empty()
}

fn stable_at(at: Timestamp, deps: Deps) -> Verb {
    stable(StableKind::Full, Ballot::ZERO, at, deps)
}

fn unstable(id: TxnId) -> Deps {
    Deps::from_sets([(key(1), DepSet::from_entries(vec![Dep { id, unstable: true }]))])
}

#[test]
fn earlier_stable_conflict_with_the_dep_is_not_awaited() {
    let ok = recovery_reply(EARLIER, vec![stable_at(time(X + 5), deps(&[id(X)]))]);
    assert_eq!((ok.no_wait, ok.superseding_rejects, ok.wait), (vec![id(EARLIER)], false, Deps::NONE));
}

#[test]
fn earlier_conflict_executing_later_without_the_dep_rejects() {
    let requests = vec![pre_accept(), commit(Ballot::ZERO, time(X + 5), deps(&[]))];
    assert!(recovery_reply(EARLIER, requests).superseding_rejects);
    assert!(
        recovery_reply(EARLIER, vec![stable_at(time(X + 5), unstable(id(X)))]).superseding_rejects,
        "an unstable dep is not evidence"
    );
}

#[test]
fn conflict_executing_before_the_id_is_no_evidence() {
    assert!(says_nothing(&recovery_reply(EARLIER, vec![stable_at(time(X - 5), deps(&[]))])));
}

#[test]
fn earlier_invalidated_conflict_is_not_awaited() {
    let ok = recovery_reply(EARLIER, vec![pre_accept(), commit_invalidate()]);
    assert_eq!((ok.no_wait, ok.superseding_rejects), (vec![id(EARLIER)], false));
}

#[test]
fn earlier_conflict_proposed_after_the_id_is_awaited() {
    let ok = recovery_reply(EARLIER, vec![accept(Ballot::ZERO, time(X + 5), deps(&[]))]);
    assert_eq!((ok.wait, ok.superseding_rejects), (deps(&[id(EARLIER)]), false));
    assert!(says_nothing(&recovery_reply(EARLIER, vec![accept(Ballot::ZERO, time(X - 5), deps(&[]))])));
}

#[test]
fn earlier_undecided_conflict_is_awaited_only_with_a_privileged_coordinator() {
    assert!(says_nothing(&recovery_reply(EARLIER, vec![pre_accept()])));
    assert!(says_nothing(&recovery_reply(EARLIER, vec![not_accept(Ballot::ZERO)])));
    let fast_path = FastPathKind::PrivilegedWithoutDeps;
    let privileged = shaped(EARLIER, TxnShape { kind: TxnKind::Write, fast_path, ..TxnShape::default() });
    let ok = with_conflict(privileged, vec![pre_accept()]).recovery_reply(id(X), ballot(1));
    assert_eq!(ok.wait, deps(&[privileged]));
}

#[test]
fn later_proposed_or_decided_conflict_without_the_dep_rejects() {
    let rows = |deps: fn() -> Deps| {
        vec![
            vec![accept(Ballot::ZERO, time(LATER + 5), deps())],
            vec![pre_accept(), commit(Ballot::ZERO, time(LATER + 5), deps())],
            vec![stable_at(time(LATER + 5), deps())],
            vec![apply(Ballot::ZERO, time(LATER + 5), deps())],
        ]
    };
    for requests in rows(|| deps(&[])) {
        assert!(recovery_reply(LATER, requests).superseding_rejects);
    }
    for requests in rows(|| deps(&[id(X)])) {
        assert!(says_nothing(&recovery_reply(LATER, requests)));
    }
    for requests in rows(|| unstable(id(X))) {
        assert!(recovery_reply(LATER, requests).superseding_rejects, "an unstable dep is not evidence");
    }
}

#[test]
fn later_conflict_with_unknown_deps_is_no_evidence() {
    assert!(says_nothing(&recovery_reply(LATER, vec![pre_accept()])));
    assert!(says_nothing(&recovery_reply(LATER, vec![not_accept(Ballot::ZERO)])));
    assert!(says_nothing(&recovery_reply(LATER, vec![pre_accept(), commit_invalidate()])));
}

#[test]
fn later_conflict_is_reported_if_its_coordinator_omitted_the_dep() {
    let fast_path = FastPathKind::PrivilegedWithDeps;
    let with_deps = shaped(LATER, TxnShape { kind: TxnKind::Write, fast_path, ..TxnShape::default() });
    let request =
        |deps| PreAccept { txn: txn(), coordinator_vote: true, coordinator_deps: Some(deps), ..Default::default() };
    let ok = |deps| with_conflict(with_deps, vec![Verb::PreAccept(request(deps))]).recovery_reply(id(X), ballot(1));
    assert_eq!(ok(deps(&[])).coordinator_rejects, deps(&[with_deps]));
    assert!(says_nothing(&ok(deps(&[id(X)]))));
}

#[test]
fn dep_must_be_present_at_every_shared_key() {
    let scope = || Scope::Full(Route::of_keys(vec![key(1), key(2)], &key(1)));
    let named_at = |at: &[u8]| {
        let set = |number: u8| DepSet::stable(at.contains(&number).then_some(id(X)));
        Deps::from_sets([(key(1), set(1)), (key(2), set(2))])
    };
    for (at, is_rejected) in [(&[1, 2][..], false), (&[1], true), (&[2], true)] {
        let mut replica = Replica::new();
        replica.effects_over(id(X), scope(), pre_accept());
        replica.effects_over(id(LATER), scope(), accept(Ballot::ZERO, time(LATER + 5), named_at(at)));
        let effects = replica.effects_over(id(X), scope(), recover(ballot(1)));
        let rejects = effects.iter().find_map(|effect| match effect {
            Effect::Reply { reply: Reply { verb: ReplyVerb::RecoverOk(ok), .. }, .. } => Some(ok.superseding_rejects),
            _ => None,
        });
        assert_eq!(rejects, Some(is_rejected), "dep present at keys {at:?}");
    }
}

/// The verdicts of the RecoverAwait replies in `effects`.
fn verdicts(effects: &[Effect]) -> Vec<AwaitVerdict> {
    let verdict = |effect: &Effect| match effect {
        Effect::Reply { reply: Reply { verb: ReplyVerb::RecoverAwaitReply(reply), .. }, .. } => Some(reply.verdict),
        _ => None,
    };
    effects.iter().filter_map(verdict).collect()
}

fn ask_about_earlier(replica: &mut Replica) -> Vec<AwaitVerdict> {
    let wait = RecoverAwait { ballot: ballot(1), awaited: id(EARLIER), until: AwaitUntil::HasStableDeps };
    verdicts(&replica.effects(id(X), Verb::RecoverAwait(wait)))
}

#[test]
fn await_is_answered_when_the_conflict_becomes_stable() {
    let mut replica = with_conflict(id(EARLIER), vec![accept(Ballot::ZERO, time(X + 5), deps(&[]))]);
    assert_eq!(ask_about_earlier(&mut replica), []);
    let effects = replica.effects(id(EARLIER), stable_at(time(X + 5), deps(&[])));
    assert_eq!(verdicts(&effects), [AwaitVerdict::Reject]);
}

#[test]
fn verdict_depends_on_the_time_and_deps_of_the_conflict() {
    let rows = [
        (vec![stable_at(time(X + 5), deps(&[id(X)]))], AwaitVerdict::Accept),
        (vec![stable_at(time(X + 5), deps(&[]))], AwaitVerdict::Reject),
        (vec![stable_at(time(X + 5), unstable(id(X)))], AwaitVerdict::Reject),
        (vec![stable_at(time(X - 5), deps(&[]))], AwaitVerdict::Accept),
        (vec![pre_accept(), commit_invalidate()], AwaitVerdict::Accept),
    ];
    for (requests, verdict) in rows {
        let mut replica = with_conflict(id(EARLIER), requests.clone());
        assert_eq!(ask_about_earlier(&mut replica), [verdict], "{requests:?}");
    }
}

#[test]
fn verdict_is_unknown_once_the_recovered_transaction_is_committed() {
    let mut replica = with_conflict(id(EARLIER), vec![stable_at(time(X + 5), deps(&[]))]);
    replica.effects(id(X), commit(Ballot::ZERO, id(X).as_timestamp(), deps(&[])));
    assert_eq!(ask_about_earlier(&mut replica), [AwaitVerdict::Unknown]);
}

/// A later transaction's fast path had `X` in its deps, but its recovery did not. A replica that accepted the
/// recovery's proposal must keep reporting that `X` was absent.
#[test]
fn stable_deps_from_another_coordinator_keep_recovery_evidence() {
    let later = id(LATER).as_timestamp();
    let recovered = [recover(ballot(1)), accept(ballot(1), later, deps(&[])), commit(ballot(1), later, deps(&[]))];
    for seen in [&recovered[..2], &recovered] {
        for last in [stable_at(later, deps(&[id(X)])), apply(Ballot::ZERO, later, deps(&[id(X)]))] {
            assert!(recovery_reply(LATER, [seen, &[last]].concat()).superseding_rejects);
        }
    }
    let without_proposal = recovery_reply(LATER, vec![pre_accept(), stable_at(later, deps(&[id(X)]))]);
    assert!(!without_proposal.superseding_rejects);
}
