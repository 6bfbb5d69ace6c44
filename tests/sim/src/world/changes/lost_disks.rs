//! Loses disks while nodes move and are fenced. The operator rebuilds such a node during the faults or after them.

use super::super::World;
use crate::faults::{FaultClass, Tail};
use crate::options::TICK;
use cluster::{Cluster, MovePhase, Progress, Stored};
use protocol::{NodeId, NodeSet, Replicas};
use std::sync::Arc;

/// Whether `node` has the only copy of some rows, or will have it after a cut-over that may be committed already.
fn has_only_copy(cluster: &Cluster, node: NodeId) -> bool {
    let is_alone = |set: &Replicas| set.voters().iter().eq([node]);
    let may_cut_over = cluster.phase() == MovePhase::Streaming && !cluster.is_learning();
    let mut placements = cluster.topology.shards().iter().flat_map(|shard| &shard.placements);
    placements.any(|of| is_alone(&of.current) || (may_cut_over && of.pending.as_ref().is_some_and(is_alone)))
}

impl World<'_> {
    /// Whether every acknowledged write would survive the loss of the disk of `node`.
    pub(in crate::world) fn may_lose_disk(&self, node: NodeId) -> bool {
        let is_only_loss = !self.nodes.iter().any(|node| node.is_lost);
        is_only_loss && !has_only_copy(&self.newest_cluster(), node) && self.tables_may_lose_disk()
    }

    /// Prefers a new replica, because a planned fault rarely hits one.
    pub(in crate::world) fn lose_some_disk(&mut self) {
        let node = match self.any_receiver() {
            Some(node) if self.changes.rng.percent(70) => node,
            _ => self.any_member(),
        };
        if self.options.storm.has(FaultClass::LostNode) && self.node(node).is_up && self.may_lose_disk(node) {
            self.counters.add(&FaultClass::LostNode.counter(), 1);
            self.wipe(node);
        }
    }

    /// Follows half of the fencings with the loss of a disk, which rarely happens by chance. `known` has the nodes that
    /// were bypassed or fenced at the last call.
    pub(super) fn lose_disk_beside_fencing(&mut self, known: &mut NodeSet) {
        let cluster = self.newest_cluster();
        let before = std::mem::replace(known, cluster.bypassed().union(&cluster.metadata.map.fenced));
        if known.without(&before).is_empty() || !self.is_faulty() || self.changes.rng.percent(50) {
            return;
        }
        let others = cluster.participants().without(known);
        let nth = self.changes.rng.index(others.len().max(1));
        let Some(node) = others.iter().nth(nth) else { return };
        if self.node(node).is_up && self.may_lose_disk(node) {
            self.wipe(node);
        }
    }

    pub(super) fn wipe(&mut self, node: NodeId) {
        self.trace.say(self.time, || format!("!! {node} loses its disk"));
        let cluster = self.newest_cluster();
        self.counters.add("disk lost during a move", cluster.metadata.moving.is_some().into());
        self.counters.add("disk lost beside a fenced node", (!cluster.metadata.map.fenced.is_empty()).into());
        self.counters.add("disk lost beside a bypassed node", (!cluster.bypassed().is_empty()).into());
        self.unnamed.forget_node(node);
        self.node(node).crash(Tail::Torn(0));
        self.node(node).is_lost = true;
        self.notify_peers(node);
        if self.changes.rng.percent(60) {
            self.changes.rebuild_at = self.time + self.changes.rng.below(2000) * TICK;
        }
    }

    pub(super) fn rebuild_lost_disk(&mut self) {
        self.changes.rebuild_at = u64::MAX;
        if self.ghost.violation.is_none() {
            self.rebuild_lost();
        }
    }

    /// Replaces what the agent of a rebuilt node had stored. The rebuild has ended in the epoch of `node.topology`.
    pub(in crate::world) fn reset_agent(&mut self, node: NodeId) {
        if self.hosts.is_empty() {
            return;
        }
        let journal = u64::from(self.node(node).incarnation);
        self.checks.rebuilds.insert(node, journal);
        let epoch = self.node(node).topology.epoch();
        let cluster = self.changes.epochs.get(&epoch).cloned();
        let cluster = cluster.unwrap_or_else(|| Arc::clone(&self.founding().cluster));
        let schema = Arc::clone(self.newest_schema());
        self.host(node).stored = Stored { cluster, schema, progress: Progress::default(), drops: Default::default() };
    }
}
