//! Declines the transactions that a peer of the previous release delegates, so that the peer runs them itself.
//!
//! That peer gives each such transaction a *deadline id*, which no transaction has. It relies on every answer, so a node
//! declines only what none of its runs can have accepted. After no answer, the peer asks the replicas with `Withdraw`.

use protocol::message::{Delegate, DelegatedResult, InformDelegated, Message};
use protocol::{Cardinality, Domain, Effect, Effects, NodeClock, Now, TxnId, TxnKind, TxnShape};

/// Whether `id` is a deadline id. A client gets one with the error of a delegated transaction, and no replica knows it.
pub(super) fn is_deadline_id(id: TxnId) -> bool {
    let cardinality = Cardinality::Any;
    id.shape() == TxnShape { domain: Domain::Range, kind: TxnKind::Write, cardinality, ..TxnShape::default() }
}

pub(super) fn decline((now, hlc): (Now, &NodeClock), out: &mut Effects, request: Delegate) {
    let mut results = Vec::new();
    for id in request.members.iter().map(|member| member.deadline_id) {
        // Once the clock's reservation covers the id, a later run resumes above it and ignores a copy of the request.
        hlc.hear(id.hlc());
        let is_reserved = hlc.can_issue(now) && hlc.read(now) >= id.hlc();
        if is_reserved && id.hlc() > hlc.resumed_at() {
            results.push(DelegatedResult { deadline_id: id, applied: None });
        }
    }
    if let Some(first) = results.first() {
        let to = [first.deadline_id.node()].into_iter().collect();
        out.push(Effect::Send { to, message: Message::InformDelegated(InformDelegated { results }) });
    }
}
