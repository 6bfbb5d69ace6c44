//! The privileged-coordinator fast path: without deps on three nodes, and with deps on five.

use crate::rules::stage::*;
use coordinator::Privileged;
use protocol::message::*;
use protocol::*;

/// A client's write whose coordinator, node 1, votes first.
fn first() -> Stage {
    Stage::write_tuned(3, |config| config.privileged = Privileged::Always)
}

fn pre_accept(done: &Done) -> (&NodeSet, &PreAccept) {
    match done.sent()[..] {
        [(to, Request { verb: Verb::PreAccept(pre_accept), .. })] => (to, pre_accept),
        _ => panic!("expected one PreAccept, got {done:?}"),
    }
}

#[test]
fn local_vote_comes_first_and_one_more_vote_suffices() {
    let mut stage = first();
    assert_eq!(stage.id.shape().fast_path, FastPathKind::PrivilegedWithoutDeps);
    let done = stage.vote(1, deps(&[id(5)]));
    let (to, asked) = pre_accept(&done);
    assert_eq!((to, asked.coordinator_vote), (&nodes(2..=3), true));
    let done = stage.vote(3, deps(&[id(6)]));
    assert_eq!((done.stable().kind, &done.stable().deps), (StableKind::Fast, &deps(&[id(5), id(6)])));
    assert_eq!(done.sent()[0].0, &nodes(1..=1), "the decision goes to the local journal first");
}

#[test]
fn later_local_vote_rules_out_the_fast_path() {
    let mut stage = first();
    let later = stage.later(3);
    let done = stage.vote_at(1, later, Deps::NONE);
    assert!(!pre_accept(&done).1.coordinator_vote);
    let done = stage.vote(2, Deps::NONE);
    assert_eq!((done.accept().kind, done.accept().execute_at), (AcceptKind::Slow, later));
}

#[test]
fn local_vote_timeout_rules_out_the_fast_path() {
    let mut stage = first();
    let done = stage.wait(stage.config.slow_pre_accept);
    assert!(!pre_accept(&done).1.coordinator_vote);
    assert!(stage.vote(2, Deps::NONE).nothing());
    assert_eq!(stage.vote(1, Deps::NONE).accept().kind, AcceptKind::Slow);
}

#[test]
fn other_readers_are_asked_only_after_the_decision_is_stored_locally() {
    let mut stage = first();
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    let done = stage.wait(stage.config.slow_read);
    assert_eq!((done.sent()[0].0, done.stable().readers.len()), (&nodes(1..=1), 0));
    let stored = StableReply { outcome: CommitOutcome::AlreadyDone, promised: Ballot::ZERO };
    let done = stage.reply(1, ReplyVerb::StableReply(stored));
    assert_eq!((done.sent()[0].0, done.stable().kind), (&nodes(2..=2), StableKind::Full));
}

#[test]
fn superseded_local_read_checks_whether_the_decision_was_stored() {
    let mut stage = first();
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    let done = stage.reply(1, ReplyVerb::ReadSuperseded(ReadSuperseded {}));
    assert_eq!((done.sent()[0].0, done.stable().readers.len()), (&nodes(1..=1), 0));
    let forgotten = StableReply { outcome: CommitOutcome::Superseded, promised: Ballot::ZERO };
    let done = stage.reply(1, ReplyVerb::StableReply(forgotten));
    assert!(!done.sends("Stable") && !done.sends("Apply"), "another coordinator decided the transaction: {done:?}");
}

#[test]
fn local_recovery_promise_stops_the_fast_path() {
    let mut stage = first();
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    let refused = StableReply { outcome: CommitOutcome::Rejected, promised: ballot(9) };
    let done = stage.reply(1, ReplyVerb::StableReply(refused));
    assert!(!done.sends("Stable") && !done.sends("Apply"), "{done:?}");
}

#[test]
fn as_needed_is_privileged_only_while_a_replica_is_late() {
    let mut stage = Stage::write_tuned(3, |config| config.privileged = Privileged::AsNeeded);
    assert_eq!(stage.id.shape().fast_path, FastPathKind::Unoptimised);
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    stage.wait(stage.config.slow_pre_accept);
    assert_eq!(stage.begin().sent()[0].0, &nodes(1..=1), "node 3 was late, so the local replica votes first");
    assert_eq!(stage.id.shape().fast_path, FastPathKind::PrivilegedWithoutDeps);
}

/// The id of a write with the given fast-path variant.
fn by_kind(fast_path: FastPathKind, hlc: u64, node: u32) -> TxnId {
    let shape = TxnShape { kind: TxnKind::Write, medium_path: true, fast_path, ..TxnShape::default() };
    TxnId::new(Epoch(1), Hlc(hlc), NodeId(node), shape)
}

/// The id of a write whose privileged coordinator is node 2.
fn privileged() -> TxnId {
    by_kind(FastPathKind::PrivilegedWithoutDeps, 9_000, 2)
}

fn promise(holds_vote: bool) -> ReplyVerb {
    ReplyVerb::RecoverOk(promised(holds_vote))
}

fn promised(holds_vote: bool) -> RecoverOk {
    let execute_at = privileged().as_timestamp();
    let latest = LatestDeps::from_entries(vec![(key(1), LatestAt::default())]);
    RecoverOk {
        status: Status::PreAccepted,
        accepted: Ballot::ZERO,
        execute_at: Some(execute_at),
        latest,
        accepts_fast_path: holds_vote,
        coordinator_vote: holds_vote,
        superseding_rejects: false,
        wait: Deps::NONE,
        no_wait: Vec::new(),
        coordinator_rejects: Deps::NONE,
        parts: None,
        outcome: None,
    }
}

/// Delivers two promises, each given as (node, whether it holds the coordinator's vote).
fn after_promises(one: (u32, bool), other: (u32, bool)) -> Done {
    let mut stage = Stage::recovery(privileged(), vec![key(1)]);
    assert!(stage.reply(one.0, promise(one.1)).nothing());
    stage.reply(other.0, promise(other.1))
}

#[test]
fn promise_from_the_coordinator_rules_out_the_fast_path() {
    let done = after_promises((1, true), (2, true));
    assert!(done.notes(Note::Recovery(RecoveryBranch::RejectedByCoordinator)) && done.sends("NotAccept"));
}

#[test]
fn vote_of_an_absent_coordinator_is_learned_from_other_replicas() {
    assert!(after_promises((1, true), (3, false)).notes(Note::Recovery(RecoveryBranch::ProposedAtId)));
    assert!(after_promises((1, false), (3, false)).notes(Note::Recovery(RecoveryBranch::RejectedByVotes)));
}

#[test]
fn sending_deps_allows_a_fast_quorum_of_three_in_five() {
    let mut stage = Stage::write_tuned(5, |config| {
        (config.privileged, config.privileged_with_deps) = (Privileged::Always, true);
    });
    assert_eq!(stage.id.shape().fast_path, FastPathKind::PrivilegedWithDeps);
    let done = stage.vote(1, deps(&[id(5)]));
    let (to, asked) = pre_accept(&done);
    assert_eq!((to, asked.coordinator_deps.as_ref()), (&nodes(2..=5), Some(&deps(&[id(5)]))));
    assert!(stage.vote(3, deps(&[id(6)])).nothing());
    let done = stage.vote(4, Deps::NONE);
    assert_eq!((done.stable().kind, &done.stable().deps), (StableKind::Fast, &deps(&[id(5), id(6)])));
}

/// Delivers three promises while coordinator 2 is absent. Node `reporter` reports a later transaction, coordinated by
/// node `later`, whose deps omit the recovered one.
fn after_promises_of_five(votes: [(u32, bool); 3], reporter: u32, later: u32) -> (TxnId, Done) {
    let [recovered, later] =
        [(9_000, 2), (9_500, later)].map(|(hlc, node)| by_kind(FastPathKind::PrivilegedWithDeps, hlc, node));
    let mut stage = Stage::recovery_among(5, recovered, vec![key(1)]);
    let mut done = stage.wait(Micros(0));
    for (node, holds_vote) in votes {
        assert!(done.nothing(), "three of five are a quorum");
        let rejects = if node == reporter { deps(&[later]) } else { Deps::NONE };
        done =
            stage.reply(node, ReplyVerb::RecoverOk(RecoverOk { coordinator_rejects: rejects, ..promised(holds_vote) }));
    }
    (later, done)
}

#[test]
fn absent_later_coordinator_without_the_dep_counts_against_the_fast_path() {
    let [one, two] = [[(1, false), (3, true), (4, true)], [(1, false), (3, false), (4, true)]];
    assert!(after_promises_of_five(one, 4, 5).1.notes(Note::Recovery(RecoveryBranch::ProposedAtId)));
    assert!(after_promises_of_five(two, 4, 5).1.notes(Note::Recovery(RecoveryBranch::RejectedByVotes)));
}

#[test]
fn present_later_coordinator_is_awaited_if_its_vote_was_needed() {
    let [one, two] = [[(1, false), (3, true), (4, true)], [(1, false), (3, false), (4, true)]];
    assert!(after_promises_of_five(one, 4, 4).1.notes(Note::Recovery(RecoveryBranch::ProposedAtId)));
    let (later, done) = after_promises_of_five(two, 4, 4);
    let Verb::RecoverAwait(wait) = done.verb() else { panic!("expected RecoverAwait, got {done:?}") };
    assert_eq!((wait.awaited, wait.until), (later, AwaitUntil::CommittedOrNotFastPathCommit));
}
