//! The origin's role: chooses the delegate, and answers each client once the outcome is certain.

use super::Coordinator;
use super::withdraw::Withdrawing;
use crate::machine::locate::Lookup;
use crate::machine::phase::Phase;
use crate::machine::queues::Arrival;
use crate::machine::reshape;
use crate::machine::subject::Subject;
use protocol::message::{AppliedMember, Delegate, DelegatedResult, DelegatedTxn, Message, Withdraw};
use protocol::{
    Ballot, Cardinality, ClientOutcome, ClusterVersion, Domain, Effect, Effects, Hlc, Hooks, Micros, NodeClock, NodeId,
    NodeSet, NotApplied, Note, Now, Participants, RequestId, Scope, TxnId, TxnKind, TxnShape, Waits,
};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// A lease lasts for `rpc_timeout` divided by this.
const LEASE_SHARE: u64 = 2;

/// A node that has returned a transaction, or has been late, gets none for this many lease lengths.
const PAUSE_LEASES: u64 = 4;

/// The shape of a lease's id. No transaction has it.
fn lease_shape() -> TxnShape {
    TxnShape { domain: Domain::Range, kind: TxnKind::Write, cardinality: Cardinality::Any, ..TxnShape::default() }
}

/// Whether `id` names a lease, of which no replica has a record.
pub(in crate::machine) fn is_lease(id: TxnId) -> bool {
    id.shape() == lease_shape()
}

/// A delegated transaction whose client waits. It keeps its admission slots.
#[derive(Debug)]
struct Pending {
    arrival: Arrival,
    delegate: NodeId,
    sent_at: Micros,
    /// The end of the lease.
    end: Hlc,
    /// Its id in the delegate's bundle, once a replica has found that.
    member: Option<TxnId>,
    /// When the origin next acts without an answer.
    due: Micros,
}

/// The transactions that this worker has passed to other nodes.
#[derive(Debug, Default)]
pub(in crate::machine) struct Delegated {
    /// By lease.
    pending: BTreeMap<TxnId, Pending>,
    /// No transaction is due earlier.
    due: Option<Micros>,
    /// The lease of each running withdrawal and lookup.
    searches: FxHashMap<RequestId, TxnId>,
    /// The time until which a node gets no transaction.
    paused: BTreeMap<NodeId, Micros>,
}

impl Delegated {
    pub(in crate::machine) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(in crate::machine) fn request_of(&self, lease: TxnId) -> Option<RequestId> {
        self.pending.get(&lease).map(|pending| pending.arrival.request)
    }

    pub(in crate::machine) fn due(&self) -> Option<Micros> {
        self.due
    }

    pub(super) fn has_searches(&self) -> bool {
        !self.searches.is_empty()
    }

    pub(super) fn abandon(&mut self, request: RequestId) {
        self.searches.remove(&request);
    }

    fn insert(&mut self, lease: TxnId, mut pending: Pending) {
        pending.due = pending.due.min(pending.arrival.deadline);
        self.due = Some(self.due.map_or(pending.due, |due| due.min(pending.due)));
        self.pending.insert(lease, pending);
    }
}

impl<H: Hooks> Coordinator<H> {
    fn lease_length(&self) -> Micros {
        Micros(self.config.rpc_timeout.0 / LEASE_SHARE)
    }

    /// The other node that should coordinate a bundle of `members`, if there is one.
    pub(in crate::machine) fn delegate_of(&self, now: Micros, members: &[Arrival]) -> Option<NodeId> {
        let class = members[0].class.filter(|class| class.spans_sets && class.joins_waves)?;
        // A trace has the phases of this node only, and a delegate gets no stamps.
        let stays = |member: &Arrival| member.lease.is_some() || member.txn_trace.is_some() || member.stamp.is_some();
        if members.len() > self.config.delegate_max
            || !self.filling.is_busy()
            || self.bundle_version() < ClusterVersion::V6
            || class.epoch != self.config.topology.epoch()
            || members.iter().any(stays)
        {
            return None;
        }
        let mut replicas = NodeSet::new();
        for key in members.iter().flat_map(|member| &member.keys) {
            let shard = self.config.topology.shard_of(key.routing)?;
            let set = &shard.latest().current;
            if shard.is_moving() || set.electorate != set.nodes || !set.fenced.is_empty() {
                return None;
            }
            replicas = replicas.union(&set.nodes);
        }
        // Every origin makes the same choice, or no bundle would get fuller.
        let delegate = replicas.iter().nth(class.domain as usize % replicas.len())?;
        let is_usable = delegate != self.config.node
            && self.laggards.distances().farthest_of(&replicas) == Micros(0)
            && !self.laggards.suspicions().slow_readers.contains(delegate)
            && self.delegation.delegated.paused.get(&delegate).is_none_or(|until| *until <= now);
        is_usable.then_some(delegate)
    }

    /// Passes `members`, which hold their slots, to `delegate`.
    pub(in crate::machine) fn delegate(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        delegate: NodeId,
        members: Vec<Arrival>,
    ) {
        let now = turn.0.mono;
        let length = self.lease_length();
        let mut request: Option<Delegate> = None;
        for arrival in members {
            let (Some(lease), Some(class)) = (self.config.current_id(turn, lease_shape()), arrival.class) else {
                self.refuse_admitted(out, &arrival, &[], &NotApplied::Overloaded);
                continue;
            };
            let request = request.get_or_insert_with(|| {
                self.filling.began(class, lease, now);
                Delegate { class: class.domain, end: Hlc(lease.hlc().0 + length.0), members: Vec::new() }
            });
            let is_write = arrival.kind == TxnKind::Write;
            request.members.push(DelegatedTxn {
                lease,
                is_write,
                keys: arrival.keys.clone(),
                body: arrival.body.clone(),
            });
            let pending =
                Pending { arrival, delegate, sent_at: now, end: request.end, member: None, due: now + length };
            self.delegation.delegated.insert(lease, pending);
            out.push(Effect::Note(Note::Delegated));
        }
        if let Some(request) = request {
            out.push(Effect::Send { to: [delegate].into_iter().collect(), message: Message::Delegate(request) });
        }
    }

    pub(in crate::machine) fn on_delegated_result(&mut self, now: Now, out: &mut Effects, result: DelegatedResult) {
        let Some(pending) = self.delegation.delegated.pending.remove(&result.lease) else { return };
        let Some(AppliedMember { txn_id, at, path, waits, result }) = result.applied else {
            return self.run_at_origin(now.mono, out, pending);
        };
        let waits = Waits { queue: waits.queue + (pending.sent_at - pending.arrival.arrived_at), ..waits };
        self.answer_delegated(out, &pending, txn_id, ClientOutcome::Applied { result, path, at, waits });
    }

    fn answer_delegated(&mut self, out: &mut Effects, pending: &Pending, txn_id: TxnId, outcome: ClientOutcome) {
        self.queues.leave(pending.arrival.counted());
        out.push(Effect::Answer { request: pending.arrival.request, txn_id: Some(txn_id), outcome, txn_trace: None });
    }

    /// Runs a transaction that has no effect under its lease.
    fn run_at_origin(&mut self, now: Micros, out: &mut Effects, pending: Pending) {
        self.pause_delegate(now, pending.delegate);
        self.queues.leave(pending.arrival.counted());
        self.retries.push(Arrival { arrived_at: now, was_bundled: true, held: 0, ..pending.arrival });
        out.push(Effect::Note(Note::Undelegated));
    }

    fn pause_delegate(&mut self, now: Micros, delegate: NodeId) {
        let until = now + Micros(PAUSE_LEASES * self.lease_length().0);
        self.delegation.delegated.paused.insert(delegate, until);
    }

    /// Goes on with the transactions whose results are late.
    pub(in crate::machine) fn check_delegated(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        let now = turn.0.mono;
        let delegated = &mut self.delegation.delegated;
        if delegated.due.is_none_or(|due| due > now) {
            return;
        }
        let (late, others): (BTreeMap<_, _>, _) =
            std::mem::take(&mut delegated.pending).into_iter().partition(|(_, pending)| pending.due <= now);
        delegated.pending = others;
        delegated.due = delegated.pending.values().map(|pending| pending.due).min();
        for (lease, mut pending) in late {
            self.pause_delegate(now, pending.delegate);
            // A withdrawal adds work, so a delegate that seems only busy gets as long as any replica.
            let busy_until = pending.sent_at + self.config.rpc_timeout;
            if now >= pending.arrival.deadline {
                self.answer_delegated(out, &pending, pending.member.unwrap_or(lease), ClientOutcome::Unknown);
            } else if now < busy_until && !self.laggards.suspicions().slow_readers.contains(pending.delegate) {
                pending.due = busy_until;
                self.delegation.delegated.insert(lease, pending);
            } else {
                self.search(turn, out, lease, pending);
            }
        }
    }

    /// Withdraws the lease, or looks up the member that a withdrawal has found.
    fn search(&mut self, turn: (Now, &NodeClock), out: &mut Effects, lease: TxnId, mut pending: Pending) {
        let deadline = pending.arrival.deadline;
        pending.due = turn.0.mono + Micros(self.config.rpc_timeout.0 * u64::from(self.config.attempts_max));
        if let Some(txn_id) = pending.member {
            let request = self.new_search(lease);
            self.lookups.push(Lookup { request, txn_id, deadline: pending.due.min(deadline) });
        } else if !self.coordinations.contains_key(&lease) {
            let request = self.new_search(lease);
            let keys = pending.arrival.keys[..1].to_vec();
            let groups = reshape::groups(&self.config, &self.hooks, lease.epoch(), &keys);
            let mut subject = Subject::seeking(lease, Ballot::ZERO, Scope::Part(Participants::of_keys(keys)), groups);
            subject.client = Some(request);
            self.live_count += 1;
            out.push(Effect::Note(Note::Withdrawal));
            let withdraw = Withdraw { delegate: pending.delegate, after: lease, end: pending.end };
            self.open(turn, out, subject, |subject, env| Phase::Withdraw(Withdrawing::start(subject, env, withdraw)));
        }
        self.delegation.delegated.insert(lease, pending);
    }

    fn new_search(&mut self, lease: TxnId) -> RequestId {
        let request = self.delegation.new_request();
        self.delegation.delegated.searches.insert(request, lease);
        request
    }

    /// Takes the answer of a withdrawal or a lookup.
    pub(super) fn on_search_answer(
        &mut self,
        now: Now,
        out: &mut Effects,
        request: RequestId,
        txn_id: Option<TxnId>,
        outcome: ClientOutcome,
    ) {
        let delegated = &mut self.delegation.delegated;
        let Some(lease) = delegated.searches.remove(&request) else { return };
        let Some(mut pending) = delegated.pending.remove(&lease) else { return };
        let member = txn_id.filter(|id| *id != lease);
        match (outcome, member) {
            (outcome @ ClientOutcome::Applied { .. }, Some(member)) => {
                self.answer_delegated(out, &pending, member, outcome);
            }
            (ClientOutcome::NotApplied(_), _) => self.run_at_origin(now.mono, out, pending),
            _ => {
                let is_progress = pending.member.is_none() && member.is_some();
                pending.due = if is_progress { now.mono } else { now.mono + self.lease_length() };
                pending.member = pending.member.or(member);
                self.delegation.delegated.insert(lease, pending);
            }
        }
    }
}
