//! Sends one request to several nodes, and repeats it until they have answered.

use feed::Env;
use protocol::message::{
    Message, ReadResolved, Reply, ReplyVerb, Request, SnapshotId, SnapshotReply, SnapshotStep, UseSnapshot, Verb,
};
use protocol::{Micros, NodeId, NodeSet, Participants, Scope, TxnId};
use std::collections::BTreeMap;

/// A node that has been silent for this long is asked again, and is awaited only if the others do not suffice.
const SLOW: Micros = Micros::from_millis(300);

/// The pause before a node that has refused is asked again, in an operation of this `age`.
pub(crate) fn retry_pause(age: Micros) -> Micros {
    Micros(age.0 / 2).clamp(Micros::from_millis(2), SLOW)
}

/// `None` while the node's clock waits for a reservation. The id would be in the past then.
pub(crate) fn request_id<H>(env: &Env<'_, H>) -> Option<TxnId> {
    if !env.clock.can_issue(env.now) {
        return None;
    }
    Some(env.clock.txn_id(env.now, ReadResolved::shape())?.in_epoch(env.topology.epoch()))
}

pub(crate) fn message(txn_id: TxnId, id: SnapshotId, step: SnapshotStep) -> Message {
    let verb = Verb::UseSnapshot(UseSnapshot { id, step: Box::new(step) });
    Message::Request(Request { txn_id, scope: Scope::Part(Participants::of_keys(Vec::new())), verb })
}

pub(crate) struct Poll {
    snapshot: SnapshotId,
    step: SnapshotStep,
    /// The id of the requests, and when the first was sent.
    round: Option<(TxnId, Micros)>,
    /// When each node was last asked.
    asked: BTreeMap<NodeId, Micros>,
    /// The nodes whose last request has no reply.
    awaited: NodeSet,
    /// The nodes that have replied at all.
    heard: NodeSet,
    /// Their final replies.
    pub(crate) answers: BTreeMap<NodeId, SnapshotReply>,
}

impl Poll {
    pub(crate) fn new(snapshot: SnapshotId, step: SnapshotStep) -> Self {
        let asked = BTreeMap::new();
        Self {
            snapshot,
            step,
            round: None,
            asked,
            awaited: NodeSet::new(),
            heard: NodeSet::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Asks those of `nodes` that are due. Afterwards all answers are valid for the shards of the current topology.
    pub(crate) fn ask<H>(&mut self, env: &mut Env<'_, H>, nodes: &NodeSet) {
        let now = env.now.mono;
        if self.round.is_none_or(|(id, _)| id.epoch() < env.topology.reshaped()) {
            *self = Self { round: request_id(env).map(|id| (id, now)), ..Self::new(self.snapshot, self.step.clone()) };
        }
        let Some((id, began)) = self.round else { return };
        for node in nodes.iter().filter(|node| !self.answers.contains_key(node)) {
            let pause =
                if self.awaited.contains(node) { SLOW + env.distances.to(node) } else { retry_pause(now - began) };
            if self.asked.get(&node).is_none_or(|asked| *asked + pause <= now) {
                self.asked.insert(node, now);
                self.awaited.insert(node);
                env.out.push((node, message(id, self.snapshot, self.step.clone())));
            }
        }
    }

    pub(crate) fn take(&mut self, from: NodeId, reply: Reply) {
        if self.round.is_none_or(|(id, _)| id != reply.txn_id) {
            return;
        }
        self.awaited.remove(from);
        self.heard.insert(from);
        if let ReplyVerb::SnapshotReply(answer) = reply.verb
            && answer != SnapshotReply::Behind
        {
            self.answers.entry(from).or_insert(answer);
        }
    }

    /// Whether each node that is up, and at most this `distance` away, has replied or is slow.
    pub(crate) fn has_heard_all<H>(&self, env: &Env<'_, H>, distance: Micros) -> bool {
        let is_awaited = |node: &NodeId| {
            self.asked.contains_key(node) && !self.heard.contains(*node) && env.distances.to(*node) <= distance
        };
        self.round
            .is_some_and(|(_, began)| began + SLOW + distance <= env.now.mono || !env.nodes.iter().any(is_awaited))
    }

    pub(crate) fn is_release(&self) -> bool {
        self.step == SnapshotStep::Release
    }

    /// The nodes that have done what was asked.
    pub(crate) fn served(&self) -> NodeSet {
        let served =
            self.answers.iter().filter(|(_, answer)| !matches!(answer, SnapshotReply::Full | SnapshotReply::Lost(_)));
        served.map(|(node, _)| *node).collect()
    }
}
