//! What the ghost forgets when the operator gives up a shard: the ends of its transactions that no other replica knows.
//!
//! A commit is never forgotten, because a quorum of every other shard has voted for it.

use super::{Decision, Ghost};
use protocol::{CommandDiff, Key, Loss, NodeId, NodeSet, Range, Status, TxnId};

#[derive(Default)]
pub(super) struct Abandoned {
    nodes: NodeSet,
    /// The shards that are lost with them.
    lost: Vec<Range>,
    marks: Vec<Loss>,
}

impl Ghost {
    /// `nodes` are given up, and the shards `lost` with them.
    pub(crate) fn abandon(&mut self, nodes: &NodeSet, lost: &[Range]) {
        self.abandoned = Abandoned { nodes: nodes.clone(), lost: lost.to_vec(), marks: Vec::new() };
        let is_lost = |key: &Key| lost.iter().any(|range| range.contains(key.routing));
        for txn in self.txns.values_mut() {
            let spans_loss = txn.route.as_ref().is_some_and(|route| route.keys().iter().any(is_lost));
            if spans_loss && txn.witnesses.without(nodes).is_empty() {
                txn.outcome = None;
                txn.decided.take_if(|decision| *decision == Decision::Invalidate);
                if let Some((_, parts)) = &mut txn.split {
                    *parts = Default::default();
                }
            }
        }
    }

    /// Remembers the marks of the abandoned shards, which the topology drops later.
    pub(crate) fn record_losses(&mut self, losses: &[Loss]) {
        if losses.iter().any(Loss::is_abandoned) {
            self.abandoned.marks = losses.to_vec();
        }
    }

    /// Whether the shard of `key` was abandoned after `id` began.
    pub(crate) fn is_abandoned(&self, id: TxnId, key: &Key) -> bool {
        self.abandoned.marks.iter().any(|loss| id.epoch() < loss.abandoned_in && loss.range.contains(key.routing))
    }

    /// Records who knows the end of `id`. Returns false if an abandoned node has returned, and still works on a lost shard.
    pub(super) fn counts_append(&mut self, node: NodeId, id: TxnId, diff: &CommandDiff) -> bool {
        let Abandoned { nodes, lost, .. } = &self.abandoned;
        let txn = self.txns.entry(id).or_default();
        let is_lost = |key: &Key| lost.iter().any(|range| range.contains(key.routing));
        if nodes.contains(node) && txn.route.as_ref().is_some_and(|route| route.keys().iter().any(is_lost)) {
            return false;
        }
        if diff.outcome.is_some() || diff.parts.is_some() || diff.status == Some(Status::Invalidated) {
            txn.witnesses.insert(node);
        }
        true
    }
}
