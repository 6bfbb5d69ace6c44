//! Recovers the transactions that have no quorum without the node that is being rebuilt, as with two replicas.
//!
//! Such a shard needs all its voters for every decision. So the remaining ones took part in each vote, promise and
//! acceptance that counted, and a recovery among them alone reaches the same decision and outcome. Every later quorum
//! contains them too. In the transaction's other shards the lost node counts as failed, which the protocol tolerates.
//! This module runs the ordinary recovery on a topology that says so.
//!
//! Its ballots come from [`NodeClock::for_rebuild`], so neither the node nor another rebuild issues them. Should two
//! rebuilds draw the same number, a ballot of the first has a proposal only if a quorum promised it. The status check that
//! precedes a recovery finds that promise, and the second rebuild outbids it.
//!
//! A transaction above the bound never had the node's vote, so its fast path is ruled out and it is invalidated. That
//! counts as the node's vote against it, so the rebuilt node must reject these ids: see [`Recovery::reject_before`].
//!
//! The replicas name the transactions: their progress logs send `CheckStatus` to the lost node until each is finished.
//!
//! A partition that had no other replica has no votes and no rows left. The transaction's other shards decide it, and
//! unless one of them has its outcome, it executes as if that partition were empty. Once that loss is marked (see
//! `machine/lost.rs`), the other nodes wait for the answer of every replica, which this node cannot give. So it recovers
//! those transactions too, even in a shard that has a quorum without it. There it only counts as failed.

use super::is_lost;
use crate::machine::lost::read_lost;
use crate::{Coordinator, CoordinatorConfig, CoordinatorInput};
use protocol::message::{Message, ReadOk, Reply, ReplyVerb, Request, Stable, Verb};
use protocol::{
    Effect, Effects, Hlc, Hooks, Inbox, Key, Machine, Mutant, NodeClock, NodeId, Now, Placement, ProgressCheck,
    Replicas, Semantics, Shard, ShardMap, Topology, TxnId, VotingGroup,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum concurrent recoveries. The replicas ask again about a transaction that is left out.
const RECOVERIES_MAX: usize = 16_384;

pub(super) struct Recovery<H> {
    node: NodeId,
    /// The node has voted on no id from here on.
    bound: Hlc,
    /// Ids from here on are too far ahead of the replicas' clocks. Those above the bound are left until later.
    limit: Hlc,
    reject_before: Hlc,
    /// The marked transactions whose quorums do not need this node. Its missing vote does not rule out their fast path.
    only_marked: BTreeSet<TxnId>,
    topology: Arc<Topology>,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    /// Its topology is the one without the node.
    coordinator: Coordinator<H>,
    inbox: Inbox<CoordinatorInput>,
}

impl<H: Hooks> Recovery<H> {
    pub(super) fn new(config: &CoordinatorConfig, semantics: Arc<dyn Semantics>, hooks: H, bound: Hlc) -> Self {
        let without_node = CoordinatorConfig {
            topology: without(&config.topology, config.node),
            // Other coordinators report that they are at work, but cannot reach a quorum.
            eager_recovery: true,
            inquiries_max: RECOVERIES_MAX,
            ..config.clone()
        };
        Self {
            node: config.node,
            bound,
            limit: Hlc(0),
            reject_before: Hlc(0),
            only_marked: BTreeSet::new(),
            topology: Arc::clone(&config.topology),
            coordinator: Coordinator::new(without_node, Arc::clone(&semantics), hooks.clone()),
            semantics,
            hooks,
            inbox: Vec::new(),
        }
    }

    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) {
        self.inbox.push(CoordinatorInput::Topology(without(&topology, self.node)));
        self.topology = topology;
    }

    /// Lets the recovery take transactions below `limit`.
    pub(super) fn raise_limit(&mut self, limit: Hlc) {
        self.limit = self.limit.max(limit);
    }

    /// A time above the transactions that have been recovered, also those below the bound, which may yet fall. A
    /// coordinator may still be collecting the votes for one, and a vote of the rebuilt node would complete its fast
    /// quorum.
    pub(super) fn reject_before(&self) -> Hlc {
        self.reject_before
    }

    /// Starts to recover the transaction of a status check if it needs this node. No request is answered.
    pub(super) fn on_request(&mut self, request: Request) {
        let Request { txn_id, scope, verb: Verb::CheckStatus(_) } = request else { return };
        let groups = self.topology.voting_groups(txn_id.epoch(), scope.keys());
        let needs_node = |group: &VotingGroup| group.nodes.contains(self.node) && group.max_failures() == 0;
        let has_others = |group: &VotingGroup| group.nodes.iter().any(|node| node != self.node);
        let is_needed = groups.iter().any(needs_node);
        let is_marked = scope.keys().iter().any(|key| self.topology.has_lost(txn_id, key));
        if txn_id.hlc() >= self.limit.max(self.bound) || !(is_needed || is_marked) || !groups.iter().any(has_others) {
            return;
        }
        let is_full = self.coordinator.len() + self.inbox.len() >= RECOVERIES_MAX;
        if !is_full && !self.hooks.mutant(Mutant::RebuildAwaitsLostVotes) {
            if is_needed {
                self.only_marked.remove(&txn_id);
            } else {
                self.only_marked.insert(txn_id);
            }
            // A replica refuses an id that is so far ahead, and rejecting up to it would stop all transactions.
            if txn_id.hlc() < self.limit {
                self.reject_before = self.reject_before.max(Hlc(txn_id.hlc().0 + 1));
            }
            self.inbox.push(CoordinatorInput::ProgressCheck(ProgressCheck {
                txn_id,
                scope,
                txn: None,
                attempt: 0,
                is_early: false,
                is_for_peers: false,
            }));
        }
    }

    pub(super) fn on_reply(&mut self, from: NodeId, mut reply: Reply) {
        // Committing would be safe too, but would acknowledge a write that this node's shards may never get.
        let lacks_vote = reply.txn_id.hlc() >= self.bound || self.hooks.mutant(Mutant::RebuildAbortsUndecided);
        if lacks_vote
            && !self.only_marked.contains(&reply.txn_id)
            && let ReplyVerb::RecoverOk(ok) = &mut reply.verb
        {
            ok.superseding_rejects = true;
        }
        self.inbox.push(CoordinatorInput::Reply { from, reply });
    }

    pub(super) fn turn(&mut self, now: Now, clock: &NodeClock, out: &mut Effects) {
        let mut effects = Effects::default();
        self.coordinator.turn(now, clock, std::mem::take(&mut self.inbox), &mut effects);
        for effect in effects.drain() {
            if let Effect::Send { message: Message::Request(request), .. } = &effect
                && let Some(reply) = self.read_lost_keys(request)
            {
                self.inbox.push(CoordinatorInput::Reply { from: self.node, reply });
            }
            out.push(effect);
        }
    }

    /// If `request` starts a read, the reply for the keys that had no other replica.
    fn read_lost_keys(&self, request: &Request) -> Option<Reply> {
        let Verb::Stable(Stable { txn: Some(txn), ballot, execute_at, .. }) = &request.verb else { return None };
        let is_gone = |key: &&Key| self.topology.shard_of(key.routing).is_some_and(|shard| is_lost(shard, self.node));
        let lost = request.scope.keys().iter().filter(is_gone);
        let data: Vec<_> = lost.map(|key| (key.clone(), read_lost(&*self.semantics, txn, key, *execute_at))).collect();
        if data.is_empty() {
            return None;
        }
        Some(Reply { txn_id: request.txn_id, ballot: *ballot, verb: ReplyVerb::ReadOk(ReadOk::of(data)) })
    }
}

/// The topology in which `node` has no vote, and every shard that has another voter has a quorum.
fn without(topology: &Topology, node: NodeId) -> Arc<Topology> {
    let mut shards = Vec::new();
    for shard in topology.shards() {
        let mut placements = Vec::new();
        for placement in &shard.placements {
            // Learners stay learners, and cannot stand in for a lost replica.
            if placement.is_learning && remaining(&placement.current, node).is_none() {
                continue;
            }
            let mut sets = placement.sets().filter_map(|set| remaining(set, node));
            let Some(current) = sets.next() else { continue };
            placements.push(match sets.next() {
                Some(pending) => Placement { current, pending: Some(pending), ..placement.clone() },
                None => Placement::new(placement.since, current),
            });
        }
        if !placements.is_empty() {
            shards.push(Shard { placements, ..shard.clone() });
        }
    }
    let topology = Topology::new(ShardMap { shards, ..topology.map().clone() });
    Arc::new(topology.expect("the ranges are unchanged, and each set of replicas is well formed"))
}

/// What is left of `set` without `node`; `None` if it has no other voter.
fn remaining(set: &Replicas, node: NodeId) -> Option<Replicas> {
    let mut set = set.clone();
    if !set.has_voter(node) {
        return Some(set);
    }
    if set.can_fence(node) {
        set.fenced.insert(node);
        return Some(set);
    }
    let mut voters = set.voters();
    voters.remove(node);
    (!voters.is_empty()).then(|| Replicas::of(voters))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::NodeSet;

    fn set(nodes: &[u32]) -> NodeSet {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_quorum_shrinks_only_if_it_needed_every_voter() {
        let left = |nodes: &[u32], fenced: &[u32]| {
            let replicas = Replicas { fenced: set(fenced), ..Replicas::of(set(nodes)) };
            remaining(&replicas, NodeId(1)).map(|left| (left.nodes, left.fenced))
        };
        assert_eq!(left(&[1], &[]), None);
        assert_eq!(left(&[1, 2], &[]), Some((set(&[2]), set(&[]))));
        assert_eq!(left(&[1, 2, 3], &[]), Some((set(&[1, 2, 3]), set(&[1]))));
        assert_eq!(left(&[1, 2, 3], &[3]), Some((set(&[2]), set(&[]))));
        assert_eq!(left(&[1, 2, 3, 4, 5], &[5]), Some((set(&[1, 2, 3, 4, 5]), set(&[1, 5]))));
        assert_eq!(left(&[2, 3], &[]), Some((set(&[2, 3]), set(&[]))));
    }
}
