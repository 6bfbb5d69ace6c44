//! Distributes a request to the stores that own its keys, and merges their replies into one.
//!
//! A node's reply covers the keys of all its stores. Each store releases its part only after the fsync that it needs,
//! so the merged reply is durable for all of them.

use crate::machine::StoreInput;
use crate::stores::Slices;
use protocol::message::{
    AcceptReply, ApplyOutcome, ApplyReply, Closed, CommitOutcome, InvalidateReply, PreAcceptOk, ReadOk, RecoverNack,
    RecoverOk, RecoverRefusal, Reply, ReplyVerb, Request, SliceReport, Verb,
};
use protocol::{Key, NodeId, Status, StoreId, Ticket, Timestamp, invariant};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Maximum requests awaiting store replies. Beyond it the oldest is dropped, like a lost message.
const PENDING_MAX: usize = 65_536;

/// The ticket of a request whose replies need no merging.
pub(crate) const SINGLE: Ticket = Ticket(0);

#[derive(Debug)]
struct PartialReply {
    missing: usize,
    merged: Option<Reply>,
}

/// Distributes requests to a node's stores and merges their replies.
#[derive(Debug)]
pub struct FanIn {
    slices: Slices,
    /// The difference between two tickets.
    step: u64,
    last: u64,
    pending: BTreeMap<Ticket, PartialReply>,
}

impl FanIn {
    /// Creates the fan-in for a node whose stores divide the ring by `slices`.
    pub fn new(slices: Slices) -> Self {
        Self::of_worker(slices, 0, 1)
    }

    /// Creates the fan-in of one of a node's `count` workers.
    pub fn of_worker(slices: Slices, worker: usize, count: usize) -> Self {
        invariant!(worker < count, "a ticket modulo the number of workers identifies its fan-in");
        Self { slices, step: count as u64, last: worker as u64, pending: BTreeMap::new() }
    }

    /// The worker whose fan-in must reduce the replies with `ticket`, unless any can.
    pub fn worker_of(&self, ticket: Ticket) -> Option<usize> {
        (ticket != SINGLE).then(|| (ticket.0 % self.step) as usize)
    }

    /// Delivers `request` to the store of each key that the node `owns`. Shard-wide requests and lookups by id go to
    /// all stores.
    pub fn spread(
        &mut self,
        from: NodeId,
        request: Request,
        owns: impl Fn(&Key) -> bool,
        mut deliver: impl FnMut(StoreId, StoreInput),
    ) {
        let is_for_all = request.verb.is_about_shards()
            || (matches!(request.verb, Verb::CheckStatus(_)) && request.scope.is_nowhere());
        let stores: SmallVec<StoreId, 4> = if is_for_all {
            self.all()
        } else {
            self.slices.stores_of(request.scope.keys().iter().filter(|key| owns(key)))
        };
        let answers_apart = matches!(
            request.verb,
            Verb::RecoverAwait(_) | Verb::Split(_) | Verb::CommitInvalidate(_) | Verb::Forget(_) | Verb::Missed(_)
        );
        let ticket = if stores.len() <= 1 || answers_apart { SINGLE } else { self.open(stores.len()) };
        if let Some((last, others)) = stores.split_last() {
            for store in others {
                deliver(*store, StoreInput::Request { from, ticket, request: request.clone() });
            }
            deliver(*last, StoreInput::Request { from, ticket, request });
        }
    }

    fn all(&self) -> SmallVec<StoreId, 4> {
        (0..self.slices.count()).map(StoreId).collect()
    }

    fn open(&mut self, missing: usize) -> Ticket {
        self.last += self.step;
        let ticket = Ticket(self.last);
        let earlier = self.pending.insert(ticket, PartialReply { missing, merged: None });
        invariant!(earlier.is_none() && ticket != SINGLE, "each request whose replies are merged has its own ticket");
        if self.pending.len() > PENDING_MAX {
            self.pending.pop_first();
        }
        ticket
    }

    /// Adds one store's reply. Returns the node's reply once all stores have replied or one has refused.
    pub fn reduce(&mut self, ticket: Ticket, reply: Reply) -> Option<Reply> {
        if ticket == SINGLE {
            return Some(reply);
        }
        if is_refusal(&reply.verb) {
            // Only the first refusal is sent.
            self.pending.remove(&ticket)?;
            return Some(reply);
        }
        let pending = self.pending.get_mut(&ticket)?;
        pending.missing -= 1;
        pending.merged = Some(match pending.merged.take() {
            None => reply,
            Some(before) => Reply { verb: merge(before.verb, reply.verb), ..reply },
        });
        if pending.missing == 0 { self.pending.remove(&ticket)?.merged } else { None }
    }
}

/// Whether one store's reply makes the whole node refuse. It is sent immediately, because the other stores may take
/// long.
fn is_refusal(verb: &ReplyVerb) -> bool {
    match verb {
        ReplyVerb::Unavailable(_) | ReplyVerb::ReadSuperseded(_) | ReplyVerb::PreAcceptNack(_) => true,
        ReplyVerb::Objection(_) => true,
        ReplyVerb::StableReply(reply) => !matches!(reply.outcome, CommitOutcome::Ok | CommitOutcome::AlreadyDone),
        ReplyVerb::RecoverNack(nack) => nack.refusal != RecoverRefusal::Retired,
        _ => false,
    }
}

/// Merges two stores' replies to the same request.
fn merge(one: ReplyVerb, other: ReplyVerb) -> ReplyVerb {
    match (one, other) {
        (ReplyVerb::PreAcceptOk(a), ReplyVerb::PreAcceptOk(b)) => ReplyVerb::PreAcceptOk(merge_votes(a, b)),
        (ReplyVerb::AcceptReply(a), ReplyVerb::AcceptReply(b)) => ReplyVerb::AcceptReply(AcceptReply {
            outcome: a.outcome.max(b.outcome),
            promised: a.promised.max(b.promised),
            deps: a.deps.union(&b.deps),
            committed_at: a.committed_at.or(b.committed_at),
        }),
        (ReplyVerb::CommitReply(a), ReplyVerb::CommitReply(b)) => {
            ReplyVerb::CommitReply(if a.outcome >= b.outcome { a } else { b })
        }
        (ReplyVerb::StableReply(a), ReplyVerb::StableReply(b)) => {
            ReplyVerb::StableReply(if a.outcome >= b.outcome { a } else { b })
        }
        (ReplyVerb::ReadOk(a), ReplyVerb::ReadOk(b)) => ReplyVerb::ReadOk(merge_data(a, b)),
        (ReplyVerb::ApplyReply(a), ReplyVerb::ApplyReply(b)) => ReplyVerb::ApplyReply(merge_applied(a, b)),
        (ReplyVerb::RecoverOk(a), ReplyVerb::RecoverOk(b)) => ReplyVerb::RecoverOk(merge_recover(a, b)),
        (ReplyVerb::RecoverNack(RecoverNack { .. }), ok @ ReplyVerb::RecoverOk(_)) => ok,
        (ok @ ReplyVerb::RecoverOk(_), ReplyVerb::RecoverNack(RecoverNack { .. })) => ok,
        (ReplyVerb::InvalidateReply(a), ReplyVerb::InvalidateReply(b)) => {
            ReplyVerb::InvalidateReply(merge_invalidate(a, b))
        }
        (ReplyVerb::KeysListed(a), ReplyVerb::KeysListed(b)) => ReplyVerb::KeysListed(a.join(b)),
        (ReplyVerb::ListedWithDeps(a), ReplyVerb::ListedWithDeps(b)) => ReplyVerb::ListedWithDeps(a.join(b)),
        (ReplyVerb::EphemeralReadDeps(a), ReplyVerb::EphemeralReadDeps(b)) => ReplyVerb::EphemeralReadDeps(a.join(b)),
        (ReplyVerb::RangeDeps(a), ReplyVerb::RangeDeps(b)) => ReplyVerb::RangeDeps(a.join(b)),
        (ReplyVerb::RangeRead(a), ReplyVerb::RangeRead(b)) => ReplyVerb::RangeRead(a.join(b)),
        (ReplyVerb::Closed(a), ReplyVerb::Closed(b)) => ReplyVerb::Closed(Closed { bound: a.bound.min(b.bound) }),
        (ReplyVerb::EntriesFetched(a), ReplyVerb::EntriesFetched(b)) => ReplyVerb::EntriesFetched(a.join(b)),
        (ReplyVerb::EntriesHashed(a), ReplyVerb::EntriesHashed(b)) => ReplyVerb::EntriesHashed(a.join(b)),
        (ReplyVerb::EntriesCompared(a), ReplyVerb::EntriesCompared(b)) => ReplyVerb::EntriesCompared(a.join(b)),
        (ReplyVerb::EntriesInspected(a), ReplyVerb::EntriesInspected(b)) => ReplyVerb::EntriesInspected(a.join(b)),
        (ReplyVerb::ResolvedPage(a), ReplyVerb::ResolvedPage(b)) => ReplyVerb::ResolvedPage(a.join(b)),
        (ReplyVerb::SnapshotReply(a), ReplyVerb::SnapshotReply(b)) => ReplyVerb::SnapshotReply(a.join(b)),
        (ReplyVerb::Settled(a), ReplyVerb::Settled(b)) => ReplyVerb::Settled(a.join(b)),
        (ReplyVerb::Recounted(mut a), ReplyVerb::Recounted(b)) => {
            a.applied.extend(b.applied);
            ReplyVerb::Recounted(a)
        }
        (ReplyVerb::CheckStatusReply(mut a), ReplyVerb::CheckStatusReply(b)) => {
            a.slices.extend(b.slices);
            drop_copies(&mut a.slices);
            ReplyVerb::CheckStatusReply(a)
        }
        // Replies differ in kind only if one is a refusal, which `reduce` has already returned.
        (one, _) => one,
    }
}

/// Every store has the whole route, body and outcome. With a copy for each, the reply could exceed the largest message, and a
/// replica that has missed the transaction would never catch up.
fn drop_copies(slices: &mut [SliceReport]) {
    let with_route = slices.iter().position(|slice| slice.route.is_some());
    let with_txn = slices.iter().position(|slice| slice.txn.is_some());
    // A coordinator reads the durability of an outcome from the same report.
    let with_outcome =
        (0..slices.len()).max_by_key(|index| (slices[*index].outcome.is_some(), slices[*index].durability));
    for (index, slice) in slices.iter_mut().enumerate() {
        if Some(index) != with_route {
            slice.route = None;
        }
        if Some(index) != with_txn {
            slice.txn = None;
        }
        if Some(index) != with_outcome {
            slice.outcome = None;
        }
    }
}

fn merge_votes(a: PreAcceptOk, b: PreAcceptOk) -> PreAcceptOk {
    PreAcceptOk {
        witnessed_at: a.witnessed_at.merge_max(b.witnessed_at),
        rejected: a.rejected || b.rejected,
        soft_reject: a.soft_reject.or(b.soft_reject),
        deps: a.deps.union(&b.deps),
        deps_applied: a.deps_applied && b.deps_applied,
        early_read: a.early_read.zip(b.early_read).map(|(a, b)| a.join(b)),
        doubts: a.doubts.join(b.doubts),
    }
}

fn merge_data(a: ReadOk, b: ReadOk) -> ReadOk {
    let mut data = a.data;
    data.extend(b.data);
    data.sort_by(|one, next| one.0.cmp(&next.0));
    ReadOk::of(data)
}

fn merge_applied(a: ApplyReply, b: ApplyReply) -> ApplyReply {
    let rank = |outcome| match outcome {
        ApplyOutcome::AlreadyDone => 0,
        ApplyOutcome::Applied => 1,
        ApplyOutcome::Stored => 2,
        ApplyOutcome::Insufficient => 3,
    };
    let outcome = if rank(a.outcome) >= rank(b.outcome) { a.outcome } else { b.outcome };
    ApplyReply { outcome, race: a.race || b.race }
}

fn merge_recover(a: RecoverOk, b: RecoverOk) -> RecoverOk {
    let a_is_higher = a.status.rank(a.accepted) >= b.status.rank(b.accepted);
    let (high, low) = if a_is_higher { (a, b) } else { (b, a) };
    let is_vote = high.status == Status::PreAccepted;
    let mut latest = high.latest;
    latest.merge(&low.latest);
    RecoverOk {
        status: high.status,
        accepted: high.accepted,
        execute_at: if is_vote { merge_witnessed(high.execute_at, low.execute_at) } else { high.execute_at },
        latest,
        accepts_fast_path: high.accepts_fast_path && low.accepts_fast_path,
        coordinator_vote: high.coordinator_vote && low.coordinator_vote,
        superseding_rejects: high.superseding_rejects || low.superseding_rejects,
        wait: high.wait.union(&low.wait),
        no_wait: high.no_wait.into_iter().chain(low.no_wait).collect(),
        coordinator_rejects: high.coordinator_rejects.union(&low.coordinator_rejects),
        outcome: high.outcome.or(low.outcome),
        parts: protocol::bundle::Parts::joined(high.parts, low.parts),
    }
}

fn merge_witnessed(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.merge_max(b)),
        (one, other) => one.or(other),
    }
}

fn merge_invalidate(a: InvalidateReply, b: InvalidateReply) -> InvalidateReply {
    let a_is_higher = a.status.rank(a.accepted) >= b.status.rank(b.accepted);
    let (high, low) = if a_is_higher { (a, b) } else { (b, a) };
    InvalidateReply {
        is_promised: high.is_promised && low.is_promised,
        promised: high.promised.max(low.promised),
        status: high.status,
        accepted: high.accepted,
        accepts_fast_path: high.accepts_fast_path && low.accepts_fast_path,
        route: high.route.or(low.route),
        txn: high.txn.or(low.txn),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{
        AcceptOutcome, Backlog, BeginRecovery, CheckStatus, CheckStatusReply, CommitReply, PreAcceptNack,
        ReadSuperseded, StableReply, Unavailable,
    };
    use protocol::{
        Ballot, Blob, Bytes, DepSet, Deps, Epoch, Hlc, LatestAt, LatestDeps, Participants, Scope, TableId, Token, Txn,
        TxnId, TxnShape,
    };

    fn key(token: i64) -> Key {
        Key::with_token(3, Token(token), TableId(1), b"k")
    }

    #[test]
    fn a_status_has_the_body_once_and_the_outcome_in_its_most_durable_report() {
        use protocol::Durability::{Majority, NotDurable};
        let status = |(durability, is_known): (_, bool)| {
            let slice = SliceReport {
                keys: Participants::of_keys(both()),
                status: Status::Applied,
                promised: Ballot::ZERO,
                accepted: Ballot::ZERO,
                durability,
                route: is_known.then(|| protocol::Route::of_keys(both(), &key(5))),
                txn: is_known.then(|| Txn { body: Blob::default() }),
                execute_at: None,
                deps_known: protocol::DepsKnown::Known,
                deps: Deps::NONE,
                outcome: is_known.then(Default::default),
            };
            ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: vec![slice] })
        };
        let parts = [(Majority, false), (NotDurable, true), (Majority, true), (NotDurable, true)].map(status);
        let Some(ReplyVerb::CheckStatusReply(merged)) = parts.into_iter().reduce(merge) else { panic!("no status") };
        let kept = merged.slices.iter().map(|of| [of.route.is_some(), of.txn.is_some(), of.outcome.is_some()]);
        assert_eq!(Vec::from_iter(kept), [[false; 3], [true, true, false], [false, false, true], [false; 3]]);
    }

    /// One key from each of two stores.
    fn both() -> Vec<Key> {
        vec![key(-5), key(5)]
    }

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(1), TxnShape::default())
    }

    fn ballot(hlc: u64) -> Ballot {
        Ballot::new(Epoch(1), Hlc(hlc), NodeId(1))
    }

    fn deps(token: i64, hlcs: &[u64]) -> Deps {
        Deps::from_sets([(key(token), DepSet::stable(hlcs.iter().map(|hlc| id(*hlc))))])
    }

    fn begin() -> Verb {
        Verb::BeginRecovery(BeginRecovery { ballot: ballot(1), txn: Txn { body: Blob::default() } })
    }

    fn reply(verb: ReplyVerb) -> Reply {
        Reply { txn_id: id(9), ballot: ballot(1), verb }
    }

    /// Distributes a request and returns the stores that received it, with their tickets.
    fn spread(fan_in: &mut FanIn, keys: Vec<Key>, verb: Verb) -> Vec<(StoreId, Ticket)> {
        let request = Request { txn_id: id(9), scope: Scope::Part(Participants::of_keys(keys)), verb };
        let mut delivered = Vec::new();
        fan_in.spread(
            NodeId(2),
            request,
            |_| true,
            |store, input| match input {
                StoreInput::Request { ticket, .. } => delivered.push((store, ticket)),
                other => panic!("expected a request, got {other:?}"),
            },
        );
        delivered
    }

    /// Merges two stores' replies, and checks that their order does not matter.
    fn reduced(one: ReplyVerb, other: ReplyVerb) -> ReplyVerb {
        let in_order = |first: &ReplyVerb, second: &ReplyVerb| {
            let mut fan_in = FanIn::new(Slices::new(2));
            let ticket = spread(&mut fan_in, both(), begin())[0].1;
            let early = fan_in.reduce(ticket, reply(first.clone()));
            let late = fan_in.reduce(ticket, reply(second.clone()));
            assert!(early.is_none() || late.is_none(), "the node replied twice");
            early.or(late).expect("the node replies").verb
        };
        let result = in_order(&one, &other);
        assert_eq!(in_order(&other, &one), result, "the merged reply depends on the order of the stores");
        result
    }

    #[test]
    fn single_store_reply_is_not_merged() {
        let mut fan_in = FanIn::new(Slices::new(2));
        assert_eq!(spread(&mut fan_in, vec![key(5), key(6)], begin()), [(StoreId(1), SINGLE)]);
        let answer = reply(ReplyVerb::ReadSuperseded(ReadSuperseded {}));
        assert_eq!(fan_in.reduce(SINGLE, answer.clone()), Some(answer));
    }

    #[test]
    fn reply_waits_for_every_store() {
        let mut fan_in = FanIn::new(Slices::new(2));
        let delivered = spread(&mut fan_in, both(), Verb::CheckStatus(CheckStatus { ballot: ballot(1) }));
        assert_eq!(delivered.iter().map(|(store, _)| *store).collect::<Vec<_>>(), [StoreId(0), StoreId(1)]);
        let ok = || reply(ReplyVerb::CommitReply(CommitReply { outcome: CommitOutcome::Ok, promised: ballot(1) }));
        assert_eq!(fan_in.reduce(delivered[0].1, ok()), None);
        assert_eq!(fan_in.reduce(delivered[1].1, ok()), Some(ok()));
        assert_eq!(fan_in.reduce(delivered[1].1, ok()), None, "the node has already replied");
    }

    #[test]
    fn nack_from_one_store_is_the_node_reply() {
        let nack = ReplyVerb::PreAcceptNack(PreAcceptNack { promised: ballot(3) });
        let ok = ReplyVerb::PreAcceptOk(vote(9, false, true, deps(-5, &[])));
        assert_eq!(reduced(ok, nack.clone()), nack);
        let unavailable = ReplyVerb::Unavailable(Unavailable { why: String::new() });
        assert_eq!(reduced(ReplyVerb::PreAcceptOk(vote(9, false, true, Deps::NONE)), unavailable.clone()), unavailable);
    }

    fn vote(hlc: u64, rejected: bool, deps_applied: bool, deps: Deps) -> PreAcceptOk {
        let soft_reject = rejected.then(Backlog::default);
        PreAcceptOk {
            witnessed_at: id(hlc).as_timestamp(),
            rejected,
            soft_reject,
            deps,
            deps_applied,
            ..PreAcceptOk::default()
        }
    }

    #[test]
    fn merged_vote_has_the_highest_time_and_all_flags_and_deps() {
        let one = ReplyVerb::PreAcceptOk(vote(9, false, true, deps(-5, &[1])));
        let other = ReplyVerb::PreAcceptOk(vote(12, true, false, deps(5, &[2])));
        let all = deps(-5, &[1]).union(&deps(5, &[2]));
        assert_eq!(reduced(one, other), ReplyVerb::PreAcceptOk(vote(12, true, false, all)));
    }

    fn taken(outcome: AcceptOutcome, promised: Option<Ballot>, deps: Deps) -> ReplyVerb {
        ReplyVerb::AcceptReply(AcceptReply { outcome, promised, deps, committed_at: None })
    }

    #[test]
    fn merged_accept_reply_has_the_worst_outcome() {
        use AcceptOutcome::*;
        let order = [Success, AlreadyDone, Superseded, RejectedBallot, Insufficient, Retired, Truncated];
        let all = deps(-5, &[1]).union(&deps(5, &[2]));
        for (rank, worse) in order.into_iter().enumerate() {
            for better in &order[..=rank] {
                let one = taken(*better, Some(ballot(2)), deps(-5, &[1]));
                let other = taken(worse, Some(ballot(3)), deps(5, &[2]));
                assert_eq!(reduced(one, other), taken(worse, Some(ballot(3)), all.clone()));
            }
        }
    }

    #[test]
    fn merged_commit_reply_has_the_worst_outcome() {
        use CommitOutcome::*;
        let commit = |outcome| ReplyVerb::CommitReply(CommitReply { outcome, promised: ballot(1) });
        let stable = |outcome| ReplyVerb::StableReply(StableReply { outcome, promised: ballot(1) });
        for nack in [Insufficient, Superseded, Rejected] {
            for good in [Ok, AlreadyDone] {
                assert_eq!(reduced(commit(good), commit(nack)), commit(nack));
                assert_eq!(reduced(stable(good), stable(nack)), stable(nack));
            }
        }
        let counts_as_ok = |verb| match verb {
            ReplyVerb::CommitReply(CommitReply { outcome, .. })
            | ReplyVerb::StableReply(StableReply { outcome, .. }) => {
                matches!(outcome, Ok | AlreadyDone)
            }
            _ => false,
        };
        assert!(counts_as_ok(reduced(commit(Ok), commit(AlreadyDone))));
        assert!(counts_as_ok(reduced(stable(Ok), stable(AlreadyDone))));
    }

    #[test]
    fn reads_merge_by_key_unless_one_is_superseded() {
        let read = |tokens: &[i64]| {
            let data = tokens.iter().map(|token| (key(*token), Bytes::copy_of(&[*token as u8]))).collect();
            ReplyVerb::ReadOk(ReadOk { data, moved_to: None })
        };
        assert_eq!(reduced(read(&[5, 7]), read(&[-5])), read(&[-5, 5, 7]));
        let superseded = ReplyVerb::ReadSuperseded(ReadSuperseded {});
        assert_eq!(reduced(read(&[5]), superseded.clone()), superseded);
    }

    #[test]
    fn merged_apply_reply_has_the_least_progress_and_any_race() {
        let apply = |outcome, race| ReplyVerb::ApplyReply(ApplyReply { outcome, race });
        let rows = [
            (ApplyOutcome::AlreadyDone, ApplyOutcome::Applied, ApplyOutcome::Applied),
            (ApplyOutcome::AlreadyDone, ApplyOutcome::AlreadyDone, ApplyOutcome::AlreadyDone),
            (ApplyOutcome::Applied, ApplyOutcome::Stored, ApplyOutcome::Stored),
            (ApplyOutcome::AlreadyDone, ApplyOutcome::Insufficient, ApplyOutcome::Insufficient),
            (ApplyOutcome::Stored, ApplyOutcome::Insufficient, ApplyOutcome::Insufficient),
        ];
        for (one, other, node) in rows {
            assert_eq!(reduced(apply(one, false), apply(other, false)), apply(node, false));
            assert_eq!(
                reduced(apply(one, true), apply(other, false)),
                apply(node, true),
                "a race at one store applies to the node"
            );
        }
    }

    fn recover_ok(status: Status, accepted: Ballot, at: u64, token: i64) -> RecoverOk {
        let entry = LatestAt { local: DepSet::stable([id(at)]), ..LatestAt::default() };
        RecoverOk {
            status,
            accepted,
            execute_at: Some(id(at).as_timestamp()),
            latest: LatestDeps::from_entries(vec![(key(token), entry)]),
            accepts_fast_path: true,
            coordinator_vote: false,
            superseding_rejects: false,
            wait: deps(token, &[at]),
            no_wait: vec![id(at)],
            coordinator_rejects: deps(token, &[at]),
            parts: None,
            outcome: None,
        }
    }

    fn merged(one: RecoverOk, other: RecoverOk) -> RecoverOk {
        let in_order = |a: &RecoverOk, b: &RecoverOk| {
            let verb = merge(ReplyVerb::RecoverOk(a.clone()), ReplyVerb::RecoverOk(b.clone()));
            let ReplyVerb::RecoverOk(mut ok) = verb else { panic!("expected RecoverOk, got {verb:?}") };
            ok.no_wait.sort_unstable();
            ok
        };
        assert_eq!(in_order(&one, &other), in_order(&other, &one));
        in_order(&one, &other)
    }

    #[test]
    fn merged_recovery_reply_covers_the_keys_of_both_stores() {
        let (one, other) = (Status::PreAccepted, Status::PreAccepted);
        let node = merged(recover_ok(one, Ballot::ZERO, 3, -5), recover_ok(other, Ballot::ZERO, 4, 5));
        assert_eq!(node.latest.entries().len(), 2);
        assert_eq!(node.wait, deps(-5, &[3]).union(&deps(5, &[4])));
        assert_eq!(node.coordinator_rejects, node.wait);
        assert_eq!(node.no_wait, [id(3), id(4)]);
    }

    #[test]
    fn merged_recovery_time_is_the_later_vote_or_the_most_advanced_proposal() {
        let votes = merged(
            recover_ok(Status::PreAccepted, Ballot::ZERO, 3, -5),
            recover_ok(Status::PreAccepted, Ballot::ZERO, 4, 5),
        );
        assert_eq!(votes.execute_at, Some(id(4).as_timestamp()));
        let rows = [
            (Status::PreAccepted, Ballot::ZERO, Status::AcceptedSlow, ballot(1)),
            (Status::AcceptedSlow, ballot(1), Status::AcceptedInvalidate, ballot(2)),
            (Status::AcceptedSlow, ballot(9), Status::Committed, ballot(1)),
            (Status::Committed, ballot(9), Status::Stable, ballot(1)),
        ];
        for (low, low_ballot, high, high_ballot) in rows {
            let node = merged(recover_ok(low, low_ballot, 4, -5), recover_ok(high, high_ballot, 3, 5));
            assert_eq!((node.status, node.accepted), (high, high_ballot));
            assert_eq!(
                node.execute_at,
                Some(id(3).as_timestamp()),
                "the time of {high:?} wins over the later time of {low:?}"
            );
        }
    }

    #[test]
    fn one_store_rejecting_the_fast_path_rejects_it_for_the_node() {
        let vote = |at| recover_ok(Status::PreAccepted, Ballot::ZERO, at, at as i64);
        let slow = RecoverOk { accepts_fast_path: false, ..vote(3) };
        assert!(!merged(slow, vote(4)).accepts_fast_path);
        let witness = RecoverOk { superseding_rejects: true, ..vote(3) };
        assert!(merged(witness, vote(4)).superseding_rejects);
        let both = merged(vote(3), vote(4));
        assert!(both.accepts_fast_path && !both.superseding_rejects);
    }

    #[test]
    fn recovery_ignores_a_retired_store_but_not_a_refusal() {
        let nack = |refusal| ReplyVerb::RecoverNack(RecoverNack { refusal, promised: ballot(1) });
        let ok = || ReplyVerb::RecoverOk(recover_ok(Status::PreAccepted, Ballot::ZERO, 3, -5));
        assert_eq!(reduced(ok(), nack(RecoverRefusal::Retired)), ok());
        for refusal in [RecoverRefusal::Truncated, RecoverRefusal::Rejected] {
            assert_eq!(reduced(ok(), nack(refusal)), nack(refusal));
            assert_eq!(reduced(nack(RecoverRefusal::Retired), nack(refusal)), nack(refusal));
        }
    }

    #[test]
    fn invalidation_promise_needs_every_store() {
        let answer = |is_promised, promised, status, accepts_fast_path| InvalidateReply {
            is_promised,
            promised,
            status,
            accepted: Ballot::ZERO,
            accepts_fast_path,
            route: None,
            txn: None,
        };
        let one = answer(true, ballot(1), Status::PreAccepted, true);
        let other = answer(false, ballot(7), Status::AcceptedSlow, false);
        let node = answer(false, ballot(7), Status::AcceptedSlow, false);
        let reduced = |a, b| reduced(ReplyVerb::InvalidateReply(a), ReplyVerb::InvalidateReply(b));
        assert_eq!(reduced(one.clone(), other), ReplyVerb::InvalidateReply(node));
        assert_eq!(reduced(one.clone(), one.clone()), ReplyVerb::InvalidateReply(one));
    }
}
