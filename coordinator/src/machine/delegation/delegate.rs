//! The delegate's role: runs each transaction of another node at most once, and returns its result.

use super::Coordinator;
use crate::Submission;
use crate::machine::queues::Arrival;
use protocol::bundle::Lease;
use protocol::message::{AppliedMember, Delegate, DelegatedResult, DelegatedTxn, InformDelegated, Message};
use protocol::{
    ClientOutcome, ClusterVersion, Effect, Effects, Hlc, Hooks, Mutant, NodeClock, NodeId, Now, RequestId, TxnId,
    TxnKind,
};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};

/// The transactions that this worker runs for other nodes.
#[derive(Debug, Default)]
pub(in crate::machine) struct Serving {
    /// The lease of each.
    leases: FxHashMap<RequestId, TxnId>,
    /// The leases that it has taken, by their end. Their origins' admission limits and lengths bound the size.
    taken: BTreeSet<(Hlc, TxnId)>,
    /// `taken` has dropped the leases that ended by this time.
    dropped_through: Hlc,
    /// The results of this turn, by origin.
    results: BTreeMap<NodeId, Vec<DelegatedResult>>,
}

impl Serving {
    pub(super) fn has_requests(&self) -> bool {
        !self.leases.is_empty()
    }

    pub(super) fn has(&self, request: RequestId) -> bool {
        self.leases.contains_key(&request)
    }

    pub(super) fn abandon(&mut self, request: RequestId) {
        self.leases.remove(&request);
    }

    fn drop_ended(&mut self, clock: Hlc) {
        self.dropped_through = self.dropped_through.max(clock);
        while self.taken.first().is_some_and(|(end, _)| *end <= self.dropped_through) {
            self.taken.pop_first();
        }
    }

    fn report(&mut self, lease: TxnId, applied: Option<AppliedMember>) {
        self.results.entry(lease.node()).or_default().push(DelegatedResult { lease, applied });
    }

    pub(super) fn on_answer(&mut self, request: RequestId, txn_id: Option<TxnId>, outcome: ClientOutcome) {
        let Some(lease) = self.leases.remove(&request) else { return };
        match (outcome, txn_id) {
            (ClientOutcome::Applied { result, path, at, waits }, Some(txn_id)) => {
                self.report(lease, Some(AppliedMember { txn_id, at, path, waits, result }));
            }
            (ClientOutcome::NotApplied(_), _) => self.report(lease, None),
            // The origin has long begun to withdraw the lease.
            _ => {}
        }
    }

    pub(super) fn flush(&mut self, out: &mut Effects) {
        while let Some((origin, results)) = self.results.pop_first() {
            let message = Message::InformDelegated(InformDelegated { results });
            out.push(Effect::Send { to: [origin].into_iter().collect(), message });
        }
    }
}

impl<H: Hooks> Coordinator<H> {
    /// Admits the members of `request`, or returns them if the node `is_refusing` clients.
    pub(in crate::machine) fn on_delegate(
        &mut self,
        turn: (Now, &NodeClock),
        out: &mut Effects,
        request: Delegate,
        is_refusing: bool,
    ) {
        self.delegation.serving.drop_ended(turn.1.read(turn.0));
        for DelegatedTxn { lease, is_write, keys, body } in request.members {
            // An earlier copy may have run, so any answer to this one could be wrong.
            if !self.take_lease(turn, lease, request.end) {
                continue;
            }
            if is_refusing || self.config.version < ClusterVersion::V6 || lease.epoch() != self.config.topology.epoch()
            {
                self.delegation.serving.report(lease, None);
                continue;
            }
            let internal = self.delegation.new_request();
            self.delegation.serving.leases.insert(internal, lease);
            let kind = if is_write { TxnKind::Write } else { TxnKind::Read };
            let arrival =
                self.arrival(turn.0, internal, Submission { kind, keys, body, is_traced: false, stamp: None });
            self.arrive(turn, out, Arrival { lease: Some(Lease::new(lease, request.end)), ..arrival });
        }
    }

    /// Records `lease`. Returns false unless this is certainly the first time that the node gets it.
    fn take_lease(&mut self, (now, hlc): (Now, &NodeClock), lease: TxnId, end: Hlc) -> bool {
        // The bundle needs a higher id. And once the reservation covers the lease, the next run resumes above it.
        hlc.hear(lease.hlc());
        let is_reserved = hlc.can_issue(now) && hlc.read(now) >= lease.hlc();
        let is_of_this_run = lease.hlc() > hlc.resumed_at() || self.hooks.mutant(Mutant::DelegateIgnoresRestart);
        let serving = &mut self.delegation.serving;
        is_reserved
            && is_of_this_run
            && end > serving.dropped_through
            && (serving.taken.insert((end, lease)) || self.hooks.mutant(Mutant::DelegateRunsCopies))
    }
}
