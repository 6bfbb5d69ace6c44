//! The state that all phases of a coordination share, and request rounds with retries.

use super::Env;
use super::queues::{Arrival, Queues};
use super::stopwatch::Stopwatch;
use crate::tracker::{Groups, QuorumTracker};
use protocol::bundle::Parts;
use protocol::message::{Message, Request, Verb};
use protocol::stamp::Stamp;
use protocol::{
    Ballot, FastPathKind, Hooks, Key, Micros, NodeId, NodeSet, Participants, RequestId, Route, Scope, Timestamp, Txn,
    TxnId, TxnKind, TxnTrace, VotingGroup,
};
use std::sync::Arc;

/// A repeated request waits one more timeout for this many bytes of the body and the outcome.
const BYTES_PER_TIMEOUT: usize = 4 << 20;

/// The coordinated transaction, its current ballot and its client.
#[derive(Debug)]
pub(super) struct Subject {
    pub(super) txn_id: TxnId,
    pub(super) ballot: Ballot,
    pub(super) scope: Scope,
    /// The body. A progress check or lookup may start without it.
    pub(super) txn: Option<Txn>,
    /// Zero until the outcome is known.
    pub(super) outcome_bytes: usize,
    pub(super) groups: Groups,
    /// The client request, until it is answered.
    pub(super) client: Option<RequestId>,
    /// The stamp of that request, unless this is a bundle.
    pub(super) stamp: Option<Box<Stamp>>,
    /// If this is a bundle, its members. They are answered in place of `client`, and hold the slots.
    pub(super) members: Vec<Arrival>,
    /// A bit for each member that has been answered, or runs again.
    pub(super) answered: u32,
    /// A bit for each of those that has released its slots.
    released: u32,
    /// If `client` has looked up one member of a bundle, its position.
    pub(super) asked_member: Option<usize>,
    /// The trace, if the client requested one.
    pub(super) txn_trace: Option<Box<TxnTrace>>,
    pub(super) stopwatch: Stopwatch,
    /// When the last waiting client times out.
    pub(super) deadline: Micros,
    /// When the first does. Each member of a bundle keeps its own deadline.
    pub(super) first_deadline: Micros,
    /// The decided execution time, if a reply has revealed it.
    pub(super) known_at: Option<Timestamp>,
    /// The highest promised ballot seen in any reply.
    pub(super) highest_promise: Ballot,
    pub(super) restarts: u32,
    /// Whether the recovery has waited for conflicts for longer than a round's timeout at this ballot.
    pub(super) has_waited_long: bool,
    /// Whether the transaction holds admission slots at its keys and at the node.
    pub(super) holds_slots: bool,
    /// Whether this is the retry of an invalidated transaction.
    pub(super) is_retry: bool,
    /// See [`protocol::ProgressCheck::is_early`].
    pub(super) is_early_check: bool,
    /// See [`protocol::ProgressCheck::is_for_peers`].
    pub(super) is_for_peers: bool,
    /// See [`protocol::message::PreAccept::is_contended`].
    pub(super) is_contended: bool,
    /// Whether `groups` may leave out a shard that has lost its only replica.
    pub(super) has_lost_keys: bool,
    /// The parts that replicas have stored of a bundle with lost keys.
    pub(super) lost_parts: Option<Arc<Parts>>,
    /// The replicas that have replied at this ballot.
    pub(super) heard: NodeSet,
    /// Nodes that have ceased to vote on a key during the coordination. Their replies are ignored.
    pub(super) distrusted: NodeSet,
}

impl Subject {
    /// A transaction without a body or client.
    fn bare(txn_id: TxnId, ballot: Ballot, scope: Scope, groups: Groups, deadline: Micros) -> Self {
        Self {
            txn_id,
            ballot,
            scope,
            txn: None,
            outcome_bytes: 0,
            groups,
            client: None,
            stamp: None,
            members: Vec::new(),
            answered: 0,
            released: 0,
            asked_member: None,
            txn_trace: None,
            stopwatch: Stopwatch::default(),
            deadline,
            first_deadline: deadline,
            known_at: None,
            highest_promise: Ballot::ZERO,
            restarts: 0,
            has_waited_long: false,
            holds_slots: false,
            is_retry: false,
            is_early_check: false,
            is_for_peers: false,
            is_contended: false,
            has_lost_keys: false,
            lost_parts: None,
            heard: NodeSet::new(),
            distrusted: NodeSet::new(),
        }
    }

    /// A new client transaction, at ballot zero.
    pub(super) fn live(
        txn_id: TxnId,
        route: Route,
        txn: Txn,
        groups: Groups,
        request: RequestId,
        deadline: Micros,
    ) -> Self {
        Self {
            txn: Some(txn),
            client: Some(request),
            ..Self::bare(txn_id, Ballot::ZERO, Scope::Full(route), groups, deadline)
        }
    }

    /// An operation on whole shards, such as a key listing or a sync point.
    pub(super) fn range(txn_id: TxnId, groups: Groups, client: Option<RequestId>, deadline: Micros) -> Self {
        Self { client, ..Self::bare(txn_id, Ballot::ZERO, Scope::nowhere(), groups, deadline) }
    }

    /// An existing transaction whose progress is being checked.
    pub(super) fn seeking(txn_id: TxnId, ballot: Ballot, scope: Scope, groups: Groups) -> Self {
        Self::bare(txn_id, ballot, scope, groups, Micros(u64::MAX))
    }

    /// A transaction that a client looks up by id.
    pub(super) fn asked_for(txn_id: TxnId, ballot: Ballot, request: RequestId, deadline: Micros) -> Self {
        let (txn_id, asked_member) = protocol::bundle::split_id(txn_id);
        Self {
            client: Some(request),
            asked_member,
            ..Self::bare(txn_id, ballot, Scope::nowhere(), Groups::default(), deadline)
        }
    }

    /// Releases the admission slots, if any are held.
    pub(super) fn release_slots(&mut self, queues: &mut Queues) {
        if !std::mem::take(&mut self.holds_slots) {
            return;
        }
        if self.members.is_empty() {
            queues.leave(if self.txn_id.kind() == TxnKind::EphemeralRead { &[] } else { self.scope.keys() });
        }
        self.answered = u32::MAX;
        self.release_answered(queues);
        self.members = Vec::new();
    }

    /// Releases the slots of the members that no longer wait for this bundle.
    pub(super) fn release_answered(&mut self, queues: &mut Queues) {
        let new = self.answered & !std::mem::replace(&mut self.released, self.answered);
        if new != 0 {
            for (_, member) in self.members.iter().enumerate().filter(|(index, _)| new >> index & 1 == 1) {
                queues.leave(member.counted());
            }
        }
    }

    /// The members that wait for this bundle, with their positions.
    pub(super) fn waiting_members(&self) -> impl Iterator<Item = (usize, &Arrival)> {
        self.members.iter().enumerate().filter(|(index, _)| self.answered >> index & 1 == 0)
    }

    /// See [`protocol::message::PreAccept::stamps`].
    pub(super) fn stamps(&self) -> Vec<(u8, Stamp)> {
        let of_members = (0..).zip(&self.members).filter_map(|(index, member)| Some((index, member.stamp.as_deref()?)));
        let own = self.stamp.as_deref().map(|stamp| (0, stamp));
        own.into_iter().chain(of_members).map(|(index, stamp)| (index, stamp.clone())).collect()
    }

    /// The number of client transactions that wait for this one.
    pub(super) fn client_count(&self) -> usize {
        if self.members.is_empty() { 1 } else { self.waiting_members().count() }
    }

    /// Whether the transaction is a bundle whose members can be decided one by one.
    pub(super) fn can_split(&self) -> bool {
        self.txn.as_ref().is_some_and(|txn| protocol::bundle::can_split(&txn.body))
    }

    /// See [`super::first_voters`].
    pub(super) fn is_unanimous(&self) -> bool {
        self.txn_id.shape().fast_path == FastPathKind::Unanimous
    }

    /// Whether the fast path needs the votes of all electors.
    pub(super) fn needs_all_votes(&self) -> bool {
        self.is_unanimous() || (self.can_split() && !self.txn_id.shape().fast_path.is_privileged())
    }

    /// Records that a replica has promised `ballot`.
    pub(super) fn heard_promise(&mut self, ballot: Ballot) {
        self.highest_promise = self.highest_promise.max(ballot);
    }

    /// The node with the highest known ballot: the original coordinator, or the last one to begin a recovery.
    pub(super) fn last_coordinator(&self) -> NodeId {
        if self.highest_promise.is_zero() { self.txn_id.node() } else { self.highest_promise.as_timestamp().node() }
    }

    /// The replicas of all known keys.
    pub(super) fn replicas(&self) -> NodeSet {
        self.groups.iter().fold(NodeSet::new(), |all, group| all.union(&group.nodes))
    }

    /// The electors of all known keys.
    pub(super) fn electors(&self) -> NodeSet {
        self.groups.iter().fold(NodeSet::new(), |all, group| all.union(&group.electorate))
    }

    /// The learners of the known keys, except those that vote on another key. They are asked for no vote.
    pub(super) fn learners<H>(&self, env: &Env<'_, H>) -> NodeSet {
        let learners = env.config.topology.learners(self.txn_id.epoch(), self.scope.keys());
        if learners.is_empty() { learners } else { learners.without(&self.replicas()) }
    }

    /// The voting groups that contain any of `keys`, which must be sorted.
    pub(super) fn groups_of(&self, keys: &[Key]) -> Groups {
        let holds = |group: &&VotingGroup| group.keys.iter().any(|key| keys.binary_search(key).is_ok());
        self.groups.iter().filter(holds).cloned().collect()
    }

    /// The voting groups of the home key, or of the first key that has any.
    pub(super) fn home_groups(&self) -> Groups {
        let first = self.groups.first().and_then(|group| group.keys.first());
        let keys = self.scope.route().map(Route::home).into_iter().chain(first);
        keys.map(|key| self.groups_of(std::slice::from_ref(key))).find(|groups| !groups.is_empty()).unwrap_or_default()
    }

    /// The size of the body and the outcome, as far as they are known.
    pub(super) fn bytes(&self) -> usize {
        self.outcome_bytes + self.txn.as_ref().map_or(0, |txn| txn.body.bytes.len())
    }

    /// How long to wait for the replies to the `attempt`-th request of a round.
    pub(super) fn timeout<H>(&self, env: &Env<'_, H>, attempt: u32) -> Micros {
        // A full link drops a large message, so the first repeat comes soon.
        let further = if attempt > 1 { (self.bytes() / BYTES_PER_TIMEOUT) as u64 } else { 0 };
        self.scope.stretch(Micros(env.config.rpc_timeout.0 * (u64::from(attempt) + further)))
    }

    /// Builds a request for this transaction.
    pub(super) fn request(&self, verb: Verb) -> Message {
        Message::Request(Request { txn_id: self.txn_id, scope: self.scope.clone(), verb })
    }
}

/// A request to a set of replicas, resent with backoff until enough have replied.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) tracker: QuorumTracker,
    pub(super) due: Micros,
    verb: Option<Verb>,
    /// Restricts the request to a subset of the keys.
    part: Option<Scope>,
    attempt: u32,
}

impl Round {
    /// Creates a round without sending anything.
    pub(super) fn idle<H>(groups: Groups, env: &Env<'_, H>) -> Self {
        Self {
            tracker: QuorumTracker::new(groups),
            due: env.now.mono + env.config.rpc_timeout,
            verb: None,
            part: None,
            attempt: 1,
        }
    }

    /// Restricts the round to `keys`, so that stores owning only other keys do not reply.
    pub(super) fn about(self, keys: &[Key]) -> Self {
        Self { part: Some(Scope::Part(Participants::of_keys(keys.to_vec()))), ..self }
    }

    fn message(&self, subject: &Subject, verb: Verb) -> Message {
        let scope = self.part.as_ref().unwrap_or(&subject.scope).clone();
        Message::Request(Request { txn_id: subject.txn_id, scope, verb })
    }

    /// Sends `verb` to every node of the round's groups.
    pub(super) fn begin<H: Hooks>(self, subject: &Subject, env: &mut Env<'_, H>, verb: Verb) -> Self {
        env.send(self.tracker.nodes(), self.message(subject, verb.clone()));
        self.begun(subject, env, verb)
    }

    /// Like [`Self::begin`], if the caller has sent the first requests. `verb` is for the repeats.
    pub(super) fn begun<H>(mut self, subject: &Subject, env: &Env<'_, H>, verb: Verb) -> Self {
        self.verb = Some(verb);
        self.due = self.due.max(env.now.mono + subject.timeout(env, 1));
        self
    }

    /// Creates a round and sends `verb` to every node of `groups`.
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, groups: Groups, verb: Verb) -> Self {
        Self::idle(groups, env).begin(subject, env, verb)
    }

    /// Resends the request to the nodes that have not succeeded. Returns false once the attempts are exhausted.
    pub(super) fn repeat<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>) -> bool {
        if self.attempt >= env.config.attempts_max {
            return false;
        }
        self.attempt += 1;
        self.due = env.now.mono + subject.timeout(env, self.attempt);
        if let Some(verb) = self.verb.clone() {
            env.send(self.tracker.missing(), self.message(subject, verb));
        }
        true
    }

    /// Sends a variant of the request to one node.
    pub(super) fn send_to<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>, node: NodeId, verb: Verb) {
        env.send([node].into_iter().collect(), subject.request(verb));
    }
}
