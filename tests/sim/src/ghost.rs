//! Ghost state: a global record of votes, promises and decisions that survives simulated crashes. Every protocol event
//! is checked against it.
//!
//! The checker codes are defined in `tests/sim/README.md`. Quorum sizes are computed independently of the
//! code under test.

mod abandoned;
mod applies;
mod stamps;
#[cfg(test)]
mod tests;
mod votes;

use crate::report::Violation;
use command_store::Slices;
use protocol::bundle::{self, Bundle, Parts, split_id};
use protocol::message::{AcceptOutcome, CommitOutcome, Reply, ReplyVerb, Request, Split, StableKind, Verb};
use protocol::{
    Ballot, Blob, Bytes, ClientOutcome, CommandDiff, Deps, FastPathKind, Hlc, Key, NodeId, NodeSet, Outcome, Path,
    Range, Route, Semantics, Shard, Status, StoreId, Timestamp, Topology, TxnId, TxnTrace, VotingGroup,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The decision on a transaction, as recorded by any node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    Commit(Timestamp),
    Invalidate,
}

#[derive(Default)]
pub(crate) struct TxnGhost {
    pub(crate) route: Option<Route>,
    /// If it is a bundle, the keys of each member.
    members: Vec<Vec<Key>>,
    /// If it is a bundle, its body and the parts that any store has journalled.
    split: Option<(Blob, Parts)>,
    pub(crate) decided: Option<Decision>,
    /// Whether a coordinator completed the fast or medium path, after which the transaction must execute at its id.
    is_decided_at_id: bool,
    /// Whether the original coordinator sent Accept, so that the decision rests on a quorum instead of its own journal.
    is_proposed: bool,
    is_stamped: bool,
    /// The nodes that have journalled a vote in answer to its PreAccept.
    admitted: NodeSet,
    voted: NodeSet,
    accepted: BTreeMap<Ballot, NodeSet>,
    committed: BTreeMap<Ballot, NodeSet>,
    /// Nodes on which the status has reached at least Committed.
    holders: NodeSet,
    pub(crate) outcome: Option<Arc<Outcome>>,
    /// The nodes that have journalled its outcome, a part of it, or its invalidation.
    witnesses: NodeSet,
    /// The stable dependencies recorded by each store.
    pub(crate) stable: BTreeMap<(NodeId, StoreId), Deps>,
}

impl TxnGhost {
    /// The keys of each client transaction that it runs.
    pub(crate) fn client_keys(&self) -> impl Iterator<Item = &[Key]> {
        let alone = self.route.as_ref().filter(|_| self.members.is_empty());
        alone.map(Route::keys).into_iter().chain(self.members.iter().map(Vec::as_slice))
    }

    /// Its outcome. Until a replica has that, the outcome of the parts of a split bundle.
    pub(crate) fn known_outcome(&self, id: TxnId, language: &dyn Semantics) -> Option<Arc<Outcome>> {
        match (&self.outcome, &self.split, &self.route, self.decided) {
            (None, Some((body, parts)), Some(route), Some(Decision::Commit(at))) => {
                let executed = bundle::execute_parts(language, body, (id, at), route.keys(), &parts.data);
                Some(Arc::new(Outcome { writes: executed.writes, result: executed.result }))
            }
            _ => self.outcome.clone(),
        }
    }

    /// The writes of its known outcome.
    pub(crate) fn writes(&self, id: TxnId, language: &dyn Semantics) -> Vec<(Key, Bytes)> {
        self.known_outcome(id, language).map_or_else(Vec::new, |outcome| outcome.writes.clone())
    }
}

type At = (NodeId, StoreId);

/// The ghost state of a run and its first violation.
#[derive(Default)]
pub(crate) struct Ghost {
    /// The nodes that have begun a rebuild.
    pub(crate) lost_disks: NodeSet,
    abandoned: abandoned::Abandoned,
    pub(crate) txns: BTreeMap<TxnId, TxnGhost>,
    /// The highest ballot that each store has promised in a reply.
    promised: BTreeMap<(At, TxnId), Ballot>,
    /// Stores that have replied with a fast-path vote for the transaction.
    fast_voters: BTreeSet<(At, TxnId)>,
    pub(crate) votes: votes::Votes,
    /// Ids and ballots seen, with the request they were issued for.
    issued: BTreeMap<Timestamp, Issue>,
    applied: BTreeMap<At, BTreeSet<TxnId>>,
    /// The keys at which a store has applied a split bundle ahead of its other keys.
    applied_early: BTreeSet<(At, TxnId, Key)>,
    /// The committed transactions, in the order of their decisions.
    pub(crate) commits: Vec<(TxnId, Timestamp)>,
    /// For each store, how many of `commits` it has been compared with, and those that it may still have to apply.
    unapplied: BTreeMap<At, (usize, Vec<(TxnId, Timestamp)>)>,
    last_write: BTreeMap<(At, Key), Timestamp>,
    /// Execution times each store has recorded, witnessed or decided.
    times: BTreeMap<At, BTreeMap<TxnId, Timestamp>>,
    /// Garbage-collection watermarks announced by sync points, by range.
    pub(crate) gc_watermarks: BTreeSet<(Range, Hlc)>,
    pub(crate) violation: Option<Violation>,
    judges: Option<&'static [&'static str]>,
    place: Option<(Slices, Arc<Topology>)>,
    /// The topologies of the nodes that have left the first epoch.
    pub(crate) topologies: BTreeMap<NodeId, Arc<Topology>>,
    /// The topology that each store has taken from its inbox, in the runs that have agents.
    pub(crate) store_topologies: BTreeMap<At, Arc<Topology>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Issue {
    Id(u32),
    Ballot(TxnId, u32),
}

impl Ghost {
    pub(crate) fn new(judges: Option<&'static [&'static str]>, slices: Slices, topology: Arc<Topology>) -> Self {
        Self { judges, place: Some((slices, topology)), ..Self::default() }
    }

    /// Records a violation if it is the first and its checker is enabled.
    pub(crate) fn violate(&mut self, checker: &'static str, verdict: String) {
        if self.violation.is_none() && self.judges.is_none_or(|judges| judges.contains(&checker)) {
            self.violation = Some(Violation { checker, verdict });
        }
    }

    /// Aborts a run that does not terminate. Reports L1 even if that checker is disabled.
    pub(crate) fn report_livelock(&mut self, verdict: String) {
        self.violation.get_or_insert(Violation { checker: "L1", verdict });
    }

    fn txn(&mut self, id: TxnId) -> &mut TxnGhost {
        self.txns.entry(id).or_default()
    }

    // ---- coordinators
    // -----------------------------------------------------------------------------------------------------

    /// Checks a request that `node` sends to `to`. `incarnation` distinguishes restarts of the node.
    pub(crate) fn on_request(
        &mut self,
        (node, incarnation): (NodeId, u32),
        to: &NodeSet,
        request: &Request,
        groups: &[VotingGroup],
    ) {
        let id = request.txn_id;
        if to.iter().any(|to| to != node) {
            self.check_persisted_before_send(id, &request.verb);
        }
        if let Some(route) = request.scope.route() {
            self.txn(id).route = Some(route.clone());
        }
        let ballot = request.verb.ballot();
        if matches!(request.verb, Verb::Accept(_)) && ballot.is_zero() {
            self.txn(id).is_proposed = true;
        }
        self.check_issued(node, incarnation, id, ballot, &request.verb);
        self.check_admission(request, groups);
        match &request.verb {
            Verb::Forget(forget) => {
                self.gc_watermarks.extend(forget.ranges.iter().map(|range| (*range, forget.bound)));
            }
            Verb::PreAccept(pre_accept) => {
                if let Some(bundle) = Bundle::open(&pre_accept.txn.body) {
                    let key = |index: &u8| request.scope.keys()[usize::from(*index)].clone();
                    self.txn(id).members = bundle.key_indices().map(|own| own.iter().map(key).collect()).collect();
                    self.txn(id).split.get_or_insert_with(|| (pre_accept.txn.body.clone(), Parts::default()));
                }
            }
            Verb::Stable(stable) | Verb::Split(Split { stable, .. }) => {
                self.on_decision_sent(node, request, stable.kind, groups)
            }
            // A blind write and a transaction with early reads send no Stable.
            Verb::Apply(_)
                if ballot.is_zero()
                    && self.txns.get(&id).is_some_and(|txn| !txn.is_proposed && !txn.is_decided_at_id) =>
            {
                self.on_decision_sent(node, request, StableKind::Fast, groups);
            }
            Verb::NotAccept(_) => self.on_invalidation_decided(id, groups),
            Verb::Accept(accept) if accept.execute_at < id.as_timestamp() => {
                self.violate("I18", format!("{id} proposed at {}, before its id", accept.execute_at));
            }
            _ => {}
        }
    }

    fn on_decision_sent(&mut self, node: NodeId, request: &Request, kind: StableKind, groups: &[VotingGroup]) {
        let id = request.txn_id;
        // Below a shard's floor, the placement that voted may be retired, and no replica acts on the message.
        let shard = |key: &Key| self.topologies.get(&node).and_then(|topology| topology.shard_of(key.routing));
        let is_open = |key: &Key| shard(key).is_none_or(|shard| id.hlc() >= shard.gc_floor);
        let open = Vec::from_iter(groups.iter().filter(|group| group.keys.iter().any(is_open)).cloned());
        // The watermark passes only finished transactions, so no decision may be new at such a key.
        let is_covered = |key: &Key| open.iter().any(|group| group.keys.contains(key));
        let keys = request.scope.keys();
        if (keys.is_empty() || !keys.iter().all(is_covered)) && !self.is_decided(id) {
            self.violate("I8", format!("{id} is stable at keys for which no placement can have voted"));
        }
        self.on_stable_sent(id, kind, request.verb.ballot(), &open);
    }

    /// Checks that a privileged coordinator persists its vote and its decision before sending them to other nodes.
    fn check_persisted_before_send(&mut self, id: TxnId, verb: &Verb) {
        let txn = self.txn(id);
        let is_true = match verb {
            Verb::PreAccept(pre_accept) if pre_accept.coordinator_vote => match id.shape().fast_path {
                FastPathKind::Unanimous => !txn.voted.is_empty(),
                _ => txn.voted.contains(id.node()),
            },
            Verb::Stable(_) | Verb::Split(_) | Verb::Apply(_)
                if verb.ballot().is_zero() && id.shape().fast_path.is_privileged() =>
            {
                txn.is_decided_at_id || txn.is_proposed
            }
            _ => true,
        };
        if !is_true {
            self.violate("I6", format!("{} sent a vote or decision for {id} before persisting it", id.node()));
        }
    }

    fn check_issued(&mut self, node: NodeId, incarnation: u32, id: TxnId, ballot: Ballot, verb: &Verb) {
        let issue = match verb {
            Verb::PreAccept(_) => (id.as_timestamp(), Issue::Id(incarnation)),
            _ if !ballot.is_zero() && ballot != Ballot::MAX => (ballot.as_timestamp(), Issue::Ballot(id, incarnation)),
            _ => return,
        };
        let hlc_only = Timestamp::new(issue.0.epoch(), issue.0.hlc(), 0, node);
        let before = *self.issued.entry(hlc_only).or_insert(issue.1);
        if before != issue.1 {
            self.violate("I11", format!("{node} issued {} twice: {before:?} and {:?}", issue.0, issue.1));
        }
    }

    fn on_stable_sent(&mut self, id: TxnId, kind: StableKind, ballot: Ballot, groups: &[VotingGroup]) {
        let txn = self.txn(id);
        let none = NodeSet::new();
        let accepted = txn.accepted.get(&ballot).unwrap_or(&none);
        let committed = txn.committed.get(&ballot).unwrap_or(&none);
        let majority = |group: &VotingGroup, nodes: &NodeSet| nodes.count_in(&group.nodes) * 2 > group.replica_count();
        let is_backed = groups.iter().all(|group| match kind {
            StableKind::Fast => {
                txn.voted.count_in(&group.electorate) >= first_principles_fast_quorum(id, group)
                    && (id.shape().fast_path != FastPathKind::Unanimous
                        || stamps::is_unanimous(group, &txn.voted, accepted))
            }
            StableKind::Medium => majority(group, &txn.voted) && majority(group, accepted),
            StableKind::Slow => majority(group, accepted) && majority(group, committed),
            StableKind::Full => true,
        });
        let voted = txn.voted.clone();
        // A privileged coordinator's fast-path decision is final only once it is in its own journal.
        let is_open = kind != StableKind::Fast || !id.shape().fast_path.is_privileged();
        if matches!(kind, StableKind::Fast | StableKind::Medium) && ballot.is_zero() && is_open {
            txn.is_decided_at_id = true;
        }
        if !is_backed {
            self.violate(
                "I8",
                format!("{id} took the {kind:?} path at {ballot:?} without a quorum; fast-path votes: {voted:?}"),
            );
        }
    }

    /// Checks a proposal to invalidate `id`. If `id` is already decided, the proposal is safe only if a majority holds
    /// the commit and will reject it.
    fn on_invalidation_decided(&mut self, id: TxnId, groups: &[VotingGroup]) {
        let txn = self.txn(id);
        let is_held = |group: &VotingGroup| txn.holders.count_in(&group.nodes) * 2 > group.replica_count();
        let is_overtaken = !groups.is_empty() && groups.iter().all(is_held);
        if txn.is_decided_at_id && !is_overtaken {
            self.violate(
                "I7",
                format!("a coordinator proposed to invalidate {id}, which was decided on the fast or medium path"),
            );
        }
    }

    /// Whether any node has committed or invalidated `id`.
    pub(crate) fn is_decided(&self, id: TxnId) -> bool {
        self.txns.get(&split_id(id).0).is_some_and(|txn| txn.decided.is_some())
    }

    /// The highest id that any node has invalidated.
    pub(crate) fn latest_invalidated(&self) -> Option<TxnId> {
        let invalidated = self.txns.iter().filter(|(_, txn)| txn.decided == Some(Decision::Invalidate));
        invalidated.map(|(id, _)| *id).max()
    }

    // ---- replicas
    // ---------------------------------------------------------------------------------------------------------

    /// Checks a store's reply against its earlier promises, and records new promises.
    pub(crate) fn on_store_reply(&mut self, at: At, reply: &Reply) {
        let id = reply.txn_id;
        if let ReplyVerb::PreAcceptOk(ok) = &reply.verb
            && let Err(verdict) = self.votes.on_store_vote(at, id, (ok.witnessed_at, ok.rejected))
        {
            self.violate("I6", verdict);
        }
        match &reply.verb {
            ReplyVerb::PreAcceptOk(ok) if ok.witnessed_at == id.as_timestamp() => {
                let promised = self.promise(at, id);
                if !promised.is_zero() && self.fast_voters.insert((at, id)) {
                    let verdict = format!("{} {} casts a fast vote for {id} after promising {promised:?}", at.0, at.1);
                    self.violate("I20", verdict);
                }
                self.fast_voters.insert((at, id));
            }
            ReplyVerb::AcceptReply(accept) if accept.outcome == AcceptOutcome::Success => {
                let promised = self.promise(at, id);
                if promised > reply.ballot {
                    let verdict =
                        format!("{} {} accepts {id} at {:?} after promising {promised:?}", at.0, at.1, reply.ballot);
                    self.violate("I5", verdict);
                }
                self.promised.insert((at, id), reply.ballot.max(promised));
            }
            ReplyVerb::RecoverOk(ok) if ok.status != Status::Invalidated => self.on_promise(at, id, reply.ballot),
            ReplyVerb::InvalidateReply(invalidate) if invalidate.is_promised => self.on_promise(at, id, reply.ballot),
            _ => {}
        }
    }

    fn promise(&self, at: At, id: TxnId) -> Ballot {
        self.promised.get(&(at, id)).copied().unwrap_or_default()
    }

    fn on_promise(&mut self, at: At, id: TxnId, ballot: Ballot) {
        let promised = self.promise(at, id);
        if promised > ballot {
            self.violate("I5", format!("{} {} promises {ballot:?} for {id} after {promised:?}", at.0, at.1));
        }
        self.promised.insert((at, id), ballot.max(promised));
    }

    /// Checks and records a node's reply, merged from all its stores.
    pub(crate) fn on_reply(&mut self, node: NodeId, reply: &Reply) {
        let id = reply.txn_id;
        match &reply.verb {
            ReplyVerb::PreAcceptOk(ok) => self.on_vote(node, id, ok.witnessed_at, ok.rejected),
            ReplyVerb::AcceptReply(accept) if accept.outcome == AcceptOutcome::Success => {
                self.txn(id).accepted.entry(reply.ballot).or_default().insert(node);
            }
            ReplyVerb::CommitReply(commit) => {
                if matches!(commit.outcome, CommitOutcome::Ok | CommitOutcome::AlreadyDone) {
                    self.txn(id).committed.entry(reply.ballot).or_default().insert(node);
                }
            }
            ReplyVerb::ReadOk(_) | ReplyVerb::SplitRead(_) if self.txn(id).decided == Some(Decision::Invalidate) => {
                self.violate("I16", format!("{node} serves a read of {id}, which is invalidated"));
            }
            ReplyVerb::ReadOk(_) => self.on_local_decision(node, id, reply.ballot),
            ReplyVerb::StableReply(stable)
                if matches!(stable.outcome, CommitOutcome::Ok | CommitOutcome::AlreadyDone) =>
            {
                self.on_local_decision(node, id, reply.ballot);
            }
            _ => {}
        }
    }

    /// Records a privileged coordinator's fast-path decision once its own node has persisted it.
    fn on_local_decision(&mut self, node: NodeId, id: TxnId, ballot: Ballot) {
        if node == id.node() && ballot.is_zero() && id.shape().fast_path.is_privileged() {
            let decided = self.first_decision(id, Decision::Commit(id.as_timestamp()));
            self.txn(id).is_decided_at_id |= decided == Decision::Commit(id.as_timestamp());
        }
    }

    fn on_vote(&mut self, node: NodeId, id: TxnId, witnessed_at: Timestamp, rejected: bool) {
        if witnessed_at == id.as_timestamp() {
            self.txn(id).voted.insert(node);
        }
        if let Err(verdict) = self.votes.on_node_vote(node, id, (witnessed_at, rejected)) {
            self.violate("I6", verdict);
        }
    }

    /// Checks and records a delta that a store appends to the journal.
    pub(crate) fn on_append(&mut self, at: At, id: TxnId, diff: &CommandDiff) {
        if !self.counts_append(at.0, id, diff) {
            return;
        }
        if diff.status == Some(Status::PreAccepted) && diff.promised.is_none() {
            self.txn(id).admitted.insert(at.0);
        }
        if let Some(route) = diff.scope.as_ref().and_then(|scope| scope.route()) {
            self.txn(id).route = Some(route.clone());
        }
        if let Some((_, deps)) = &diff.deps {
            self.check_deps(id, deps);
        }
        let is_rewrite = self.times.get(&at).is_some_and(|times| times.get(&id) == diff.execute_at.as_ref());
        if diff.status == Some(Status::PreAccepted) && diff.execute_at == Some(id.as_timestamp()) && !is_rewrite {
            self.check_fast_vote(at, id);
        }
        self.record_time(at, id, diff);
        self.on_applied_early(at, id, diff);
        let Some(status) = diff.status else { return };
        match status {
            Status::Invalidated => self.decide(id, Decision::Invalidate, at),
            status if status >= Status::Committed => self.on_committed(at, id, status, diff),
            _ => {}
        }
    }

    fn on_committed(&mut self, at: At, id: TxnId, status: Status, diff: &CommandDiff) {
        // A privileged coordinator's Stable record can still be lost in a power cut. It counts only once acknowledged;
        // see `on_local_decision`.
        let is_local_decision = status == Status::Stable && at.0 == id.node() && id.shape().fast_path.is_privileged();
        if let Some(execute_at) = diff.execute_at.filter(|_| !is_local_decision) {
            self.decide(id, Decision::Commit(execute_at), at);
        }
        self.txn(id).holders.insert(at.0);
        if status >= Status::Stable
            && let Some((_, deps)) = &diff.deps
        {
            self.txn(id).stable.insert(at, deps.clone());
        }
        if let Some(outcome) = &diff.outcome {
            let known = self.txn(id).outcome.get_or_insert_with(|| outcome.clone()).clone();
            if known != *outcome {
                self.violate("I10", format!("{id} has two outcomes: {known:?} and {outcome:?}"));
            }
        }
        if status == Status::Applied {
            self.on_applied(at, id);
        }
    }

    /// Records `decision` unless `id` has one. Returns the one that it then has.
    fn first_decision(&mut self, id: TxnId, decision: Decision) -> Decision {
        let decided = &mut self.txns.entry(id).or_default().decided;
        if let (None, Decision::Commit(time)) = (*decided, decision) {
            self.commits.push((id, time));
        }
        *decided.get_or_insert(decision)
    }

    fn decide(&mut self, id: TxnId, decision: Decision, at: At) {
        let before = self.first_decision(id, decision);
        if before != decision {
            self.violate(
                "I1",
                format!("conflicting decisions for {id}: first {before:?}, then {decision:?} at {} {}", at.0, at.1),
            );
        }
        if let Decision::Commit(time) = decision
            && time < id.as_timestamp()
        {
            self.violate("I18", format!("{id} executes at {time}, before its id"));
        }
    }

    fn check_deps(&mut self, id: TxnId, deps: &Deps) {
        for (_, set) in deps.sets() {
            for dep in set.iter() {
                let is_wrong = dep.id == id || !id.witnesses(dep.id) || (dep.unstable && dep.id > id);
                if is_wrong {
                    self.violate("I22", format!("{id} has the invalid dependency {dep:?}"));
                }
            }
        }
    }

    /// Whether the store takes part in `id` at `key`. It gets the writes of other transactions with the streamed rows.
    fn is_at(&self, at: At, id: TxnId, key: &Key) -> bool {
        let is_local = self.place.as_ref().is_some_and(|(slices, _)| slices.store_of(key.routing) == at.1);
        let shard = self.topology_of(at).and_then(|topology| topology.shard_of(key.routing));
        let is_abandoned = self.topology_of(at).is_some_and(|of| of.has_abandoned(id, std::slice::from_ref(key)));
        is_local && !is_abandoned && shard.is_some_and(|shard| takes_part(shard, at.0, id))
    }

    fn topology_of(&self, at: At) -> Option<&Arc<Topology>> {
        self.store_topologies.get(&at).or(self.place.as_ref().map(|(_, first)| first))
    }

    fn record_time(&mut self, at: At, id: TxnId, diff: &CommandDiff) {
        let times = self.times.entry(at).or_default();
        if diff.status == Some(Status::Invalidated) {
            times.remove(&id);
        } else if let Some(time) = diff.execute_at {
            times.insert(id, time);
        }
    }

    /// Checks that a store casts a fast-path vote for `id` only if it knows no later transaction on the same keys.
    fn check_fast_vote(&mut self, at: At, id: TxnId) {
        let shares =
            |other: &TxnId| match (&self.txns[&id].route, self.txns.get(other).and_then(|txn| txn.route.as_ref())) {
                (Some(own), Some(theirs)) => own
                    .keys()
                    .iter()
                    .any(|key| theirs.keys().contains(key) && self.is_at(at, id, key) && self.is_at(at, *other, key)),
                _ => false,
            };
        let later = self
            .times
            .get(&at)
            .into_iter()
            .flatten()
            .find(|(other, time)| **other != id && **time > id.as_timestamp() && shares(other));
        if let Some((later, time)) = later {
            let verdict = format!(
                "{} {} cast a fast-path vote for {id} although the conflicting {later} has timestamp {time}",
                at.0, at.1
            );
            self.violate("I20", verdict);
        }
    }

    /// Whether a lookup may fail to find the outcome of `id`. A decided transaction must be below the GC watermark of
    /// one of its own keys. One that was undecided when the lookup began may have had no record that names its keys, so
    /// any watermark will do.
    pub(crate) fn may_be_forgotten(&self, id: TxnId, was_undecided: bool) -> bool {
        let decided = self.txns.get(&split_id(id).0).filter(|txn| txn.decided.is_some() && !was_undecided);
        let route = decided.and_then(|txn| txn.route.as_ref());
        let is_own =
            |range: &Range| route.is_none_or(|route| route.keys().iter().any(|key| range.contains(key.routing)));
        let shards = self.topologies.values().flat_map(|topology| topology.shards());
        let mut watermarks =
            self.gc_watermarks.iter().copied().chain(shards.map(|shard| (shard.range, shard.gc_floor)));
        watermarks.any(|(range, bound)| id.hlc() < bound && is_own(&range))
    }

    /// Checks that the trace returned to a client is consistent with the outcome and total duration.
    pub(crate) fn on_trace(&mut self, outcome: &ClientOutcome, txn_trace: &TxnTrace) {
        let legs: u64 = txn_trace.legs().map(|(_, took)| took.0).sum();
        let is_fast = matches!(outcome, ClientOutcome::Applied { path: Path::Fast, .. });
        if legs != txn_trace.took.0 || (is_fast && txn_trace.fast_path_obstacle().is_some()) {
            self.violate("I16", format!("the trace is inconsistent with the outcome {outcome:?}: {txn_trace:?}"));
        }
    }

    /// Checks that a transaction reported as applied was not invalidated.
    pub(crate) fn on_success(&mut self, id: TxnId) {
        if self.txn(id).decided == Some(Decision::Invalidate) {
            self.violate("I16", format!("{id} was reported as applied but is invalidated"));
        }
    }

    /// Checks that a transaction reported as not applied was not committed.
    pub(crate) fn on_failure(&mut self, id: TxnId) {
        let (whole, member) = split_id(id);
        let txn = self.txn(whole);
        // A bundle may have been executed before any replica has its outcome. The history then shows the member's
        // writes.
        let is_deferred = member.is_some_and(|index| {
            txn.outcome.as_ref().is_none_or(|outcome| bundle::results(&outcome.result).get(index) == Some(&None))
        });
        let is_possible = txn.is_decided_at_id || matches!(txn.decided, Some(Decision::Commit(_)));
        if is_possible && !is_deferred {
            self.violate("I16", format!("{id} was reported as not applied but is committed"));
        }
    }
}

fn takes_part(shard: &Shard, node: NodeId, id: TxnId) -> bool {
    id.hlc() >= shard.gc_floor && shard.placement(id.epoch()).has_voter(node)
}

/// Whether the order of two transactions matters where they share a key.
pub(crate) fn conflict(one: TxnId, other: TxnId) -> bool {
    one.witnesses(other) || other.witnesses(one)
}

/// Returns the smallest majority for which any two fast quorums still intersect when f nodes are unreachable.
///
/// A privileged coordinator lowers the required overlap by one, because every member of its quorum knows its vote. It
/// lowers it by two if it also sends its dependencies, which reveal whether it had witnessed the other transaction.
fn first_principles_fast_quorum(id: TxnId, group: &VotingGroup) -> usize {
    let (n, e) = (group.replica_count(), group.elector_count());
    let known = match id.shape().fast_path {
        FastPathKind::Unoptimised | FastPathKind::Unanimous => 0,
        FastPathKind::PrivilegedWithoutDeps => 1,
        FastPathKind::PrivilegedWithDeps => 2,
    };
    let f = (n - 1) / 2;
    (1..=e).find(|fast| 2 * fast + known > e + f && 2 * fast > n).unwrap_or(e)
}
