//! Spreads the signed policy between nodes, without Accord, and attests to it.

use super::Effect;
use super::context::{Budgets, Context, NO_KEYS};
use protocol::{Bytes, Micros, NodeId, NodeSet};
use quorum_protocol::hardened::{Attestation, Order, Policy};
use quorum_protocol::message::{MALFORMED, Message, Reply};
use std::sync::Arc;

/// What sending a policy costs a peer's budget, and what a wrong signature of the administrator costs its sender's.
const SEND_COST: Micros = Micros::from_secs(1);
const USELESS_COST: Micros = Micros::from_millis(100);

/// What an attestation costs the budget of its connection: 50 a second.
const ATTESTATION_COST: Micros = Micros::from_millis(20);

const NONCE_MAX: usize = 64;

/// How old the time in an order may be.
const ORDER_AGE_MAX: Micros = Micros::from_secs(30);

const OVER_BUDGET: &str = "this connection has caused too many signatures; try again";

/// A peer, or a client's connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Sender {
    Peer(NodeId),
    Connection(u64),
}

#[derive(Debug, Default)]
pub(super) struct Gossip {
    sent: Budgets<NodeId>,
    signatures: Budgets<Sender>,
    /// The time in the last order.
    ordered_at: u64,
}

/// Tells `peers` which policy this node has. An empty node must also hear that there is none.
pub(super) fn announce(context: &mut Context, peers: NodeSet) {
    if context.config.keys.is_some() {
        context.send(peers, Message::Epoch(context.epoch()));
    }
}

impl Gossip {
    pub(super) fn on_epoch(&mut self, context: &mut Context, from: NodeId, epoch: u64) {
        context.epochs.insert(from, epoch);
        let own = context.epoch();
        let message = match &context.policy {
            Some(policy) if own > epoch => Message::Policy(policy.signed().clone()),
            // This asks for the policy before the next announcement.
            None if epoch > 0 => Message::Epoch(0),
            _ => return,
        };
        if self.sent.allows(&from, context.now) {
            self.sent.charge(from, context.now, SEND_COST);
            context.send_to(from, message);
        }
    }

    /// Installs a policy if the administrator has signed it and it is newer.
    pub(super) fn on_policy(&mut self, context: &mut Context, from: Sender, signed: &[u8]) {
        let is_newer = Policy::claimed_epoch(signed).is_some_and(|epoch| epoch > context.epoch());
        if !is_newer || !self.signatures.allows(&from, context.now) {
            return;
        }
        let follows = |policy: &Policy| {
            policy.epoch() > context.epoch() && context.policy.as_ref().is_none_or(|own| policy.keeps_lists_of(own))
        };
        let Some(policy) = context.open_policy(signed).ok().filter(follows) else {
            return self.signatures.charge(from, context.now, USELESS_COST);
        };
        let policy = Arc::new(policy);
        context.out.push(Effect::SavePolicy(Arc::clone(&policy)));
        context.crypto.clear_keys();
        context.set_policy(policy);
        context.follow_own_keys();
    }

    /// Signs the node's state. The reply follows the effect that makes its policy durable.
    pub(super) fn attest(&mut self, context: &Context, from: Sender, nonce: &[u8], policy: Option<Bytes>) -> Reply {
        let Some(keys) = &context.config.keys else { return Reply::Refused(NO_KEYS.to_owned()) };
        if nonce.len() > NONCE_MAX {
            return Reply::Refused(MALFORMED.to_owned());
        }
        if !self.signatures.allows(&from, context.now) {
            return Reply::Refused(OVER_BUDGET.to_owned());
        }
        self.signatures.charge(from, context.now, ATTESTATION_COST);
        let attestation = Attestation {
            epoch: context.epoch(),
            digest: context.policy.as_deref().map(Attestation::digest_of).unwrap_or_default(),
            received: context.received(true).unwrap_or(0),
            wall: context.now.wall.0,
            version: context.version.unwrap_or(protocol::ClusterVersion::FLOOR) as u8,
        };
        let signature = keys.secrets.sign(&attestation.message(keys.cluster, context.config.id, nonce));
        Reply::Attested { attestation, signature: Bytes::copy_of(&signature), policy }
    }

    /// Succeeds once for an order that the administrator has signed for this node.
    pub(super) fn check_order(&mut self, context: &Context, from: Sender, order: &Order) -> Result<(), &'static str> {
        let keys = context.config.keys.as_ref().ok_or(NO_KEYS)?;
        // An order from before the clocks were set back is outdated by its own time, and must not outdate the later ones.
        let is_repeated = order.at <= self.ordered_at && self.ordered_at <= (context.now.wall + ORDER_AGE_MAX).0;
        if is_repeated || order.at.abs_diff(context.now.wall.0) > ORDER_AGE_MAX.0 {
            return Err("the signed request is outdated");
        }
        if !self.signatures.allows(&from, context.now) {
            return Err(OVER_BUDGET);
        }
        if !keys.admin.has_signed(&order.message(keys.cluster, context.config.id), &order.signature) {
            self.signatures.charge(from, context.now, USELESS_COST);
            return Err("the request is not signed by this cluster's administrator");
        }
        self.ordered_at = order.at;
        Ok(())
    }

    /// Frees the budgets of idle connections.
    pub(super) fn tick(&mut self, context: &Context) {
        self.signatures.prune(context.now);
    }
}
