//! Lets one coordinator bundle the transactions that several nodes have on the same combination of replica sets.
//!
//! The combinations multiply as a cluster grows, so each node has few transactions for each, and pays a whole round for
//! them. A busy worker, the *origin*, therefore passes such a small bundle to the combination's *delegate*, one of its
//! replicas. The delegate adds the members to its own bundles, and returns their results.
//!
//! A sick delegate must neither fail a transaction nor make it run twice. Four rules ensure that:
//!
//! 1. Each member has a *lease*, a range of cluster time that is part of the bundle's body. The member is deferred unless
//!    the bundle's id and execution time lie inside it ([`protocol::bundle::Lease`]).
//! 2. The delegate puts a lease into at most one bundle, whatever copies of the request it gets ([`delegate`]). That
//!    bundle has the epoch of the lease, and no privileged coordinator.
//! 3. The origin delegates only if all replicas are electors, and no shard is moving. Such a bundle commits at a time only
//!    if a majority of each shard has voted for that time or an earlier one. That holds for a recovery too, which
//!    invalidates a bundle as soon as one elector is against its id.
//! 4. If no result comes, the origin *withdraws* the lease ([`withdraw`]). Each replica of one of the member's keys raises
//!    its vote floor to the end of the lease, and then searches for the bundle among its commands.
//!
//! If one replica finds the bundle, the origin looks up the member's outcome. If a majority finds none, no majority can
//! ever vote inside the lease, so the member has no effect. Then, or if the lookup says so, the origin runs it itself.
//! A replica that has garbage-collected transactions of that time refuses to answer.

mod delegate;
mod origin;
pub(super) mod withdraw;

pub(super) use delegate::Serving;
pub(super) use origin::{Delegated, is_lease};

use super::Coordinator;
use protocol::{Effect, Effects, Hooks, NodeClock, Now, RequestId};

/// Marks the requests that the coordinator makes of itself, as a delegate or as an origin.
const INTERNAL: u64 = 1 << 63;

pub(super) const fn is_internal(request: RequestId) -> bool {
    request.0 & INTERNAL != 0
}

/// The state of both roles.
#[derive(Debug, Default)]
pub(super) struct Delegation {
    pub(super) delegated: Delegated,
    pub(super) serving: Serving,
    request_count: u64,
}

impl Delegation {
    fn new_request(&mut self) -> RequestId {
        self.request_count += 1;
        RequestId(INTERNAL | self.request_count)
    }

    /// Forgets an internal request that will get no answer.
    pub(super) fn abandon(&mut self, request: RequestId) {
        self.serving.abandon(request);
        self.delegated.abandon(request);
    }
}

impl<H: Hooks> Coordinator<H> {
    /// Takes the answers to internal requests out of the turn's effects. Every phase thus treats those like any client.
    pub(super) fn take_internal_answers(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        if self.delegation.serving.has_requests() || self.delegation.delegated.has_searches() {
            let is_taken = |effect: &Effect| matches!(effect, Effect::Answer { request, .. } if is_internal(*request));
            for effect in Vec::from_iter(out.extract(is_taken)) {
                let Effect::Answer { request, txn_id, outcome, .. } = effect else { continue };
                if self.delegation.serving.has(request) {
                    self.delegation.serving.on_answer(request, txn_id, outcome);
                } else {
                    self.on_search_answer(turn.0, out, request, txn_id, outcome);
                }
            }
        }
        self.delegation.serving.flush(out);
    }
}
