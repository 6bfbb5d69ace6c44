//! Watches what holds the cluster up: the nodes that keep garbage collection back, and a move without progress.

use super::Agent;
use crate::steps::{Obstacle, Urgency};
use crate::{MovePhase, Register, State, Status};
use protocol::{Epoch, Hooks, Micros, NodeId, NodeSet, Now};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Watch {
    /// Each with the time since which its node has had one.
    obstacles: BTreeMap<NodeId, (Obstacle, Micros)>,
    /// The epoch and schema version for which `is_misplaced` was computed, which is slow.
    examined: Option<(Epoch, u64)>,
    is_misplaced: bool,
    /// Whether the cluster has a step to take, now or once a node has started.
    is_busy: bool,
    /// The epoch, the sum of the nodes' work and whether data has to move, and when one of them last changed.
    progress: (Epoch, u64, bool),
    progressed_at: Micros,
}

fn obstacle_of(status: Option<&Status>, epoch: Epoch) -> Option<Obstacle> {
    match status {
        None => Some(Obstacle::Silent),
        Some(status) if !status.is_able => Some(Obstacle::Unable),
        Some(status) if status.stores.epoch < epoch => Some(Obstacle::OldEpoch),
        Some(status) if status.is_behind => Some(Obstacle::CatchingUp),
        Some(_) => None,
    }
}

fn named(nodes: &NodeSet) -> String {
    let ids: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

impl<H: Hooks> Agent<H> {
    /// Call it in every step.
    pub(super) fn watch(&mut self, now: Now, statuses: &BTreeMap<NodeId, Status>) {
        let cluster = &*self.cluster;
        let watch = &mut self.watch;
        let listening_since = self.peers.listening_since();
        let before = std::mem::take(&mut watch.obstacles);
        for (node, _) in cluster.metadata.nodes() {
            let Some(obstacle) = obstacle_of(statuses.get(&node), cluster.epoch()) else { continue };
            // A node that crashes at every start alternates between obstacles. Catching up is progress, though.
            let is_catching_up = |obstacle| obstacle == Obstacle::CatchingUp;
            let since = match before.get(&node) {
                Some((known, since)) if is_catching_up(*known) == is_catching_up(obstacle) => *since,
                _ if obstacle == Obstacle::Silent => now.mono - self.peers.silence(node, now.mono),
                _ => now.mono,
            };
            watch.obstacles.insert(node, (obstacle, since.max(listening_since)));
        }

        let versions = Some((cluster.epoch(), self.schema.version));
        if watch.examined != versions {
            watch.examined = versions;
            let mut placements = cluster.topology.shards().iter().flat_map(|shard| &shard.placements);
            watch.is_misplaced = placements.any(|of| of.pending.is_some()) || cluster.is_misplaced(&self.schema);
        }
        let new = cluster.metadata.nodes().filter(|(_, member)| member.state != State::Normal);
        let new: NodeSet = new.map(|(node, _)| node).collect();
        watch.is_busy = watch.is_misplaced || !new.is_empty() || cluster.phase() != MovePhase::Stable;
        let must_move = watch.is_misplaced || new.iter().any(|node| !watch.obstacles.contains_key(&node));
        let done = statuses.values().flat_map(|status| [status.streaming.2, status.work.unwrap_or(0)]);
        let progress = (cluster.epoch(), done.fold(0, u64::wrapping_add), must_move);
        if watch.progress != progress {
            watch.progress = progress;
            watch.progressed_at = now.mono;
        }
        watch.progressed_at = watch.progressed_at.max(listening_since);
    }

    /// The nodes that would hold garbage collection back, and for how long each has been like that.
    pub(super) fn obstacles(&self, now: Now) -> BTreeMap<NodeId, (Obstacle, Micros)> {
        self.watch.obstacles.iter().map(|(node, (obstacle, since))| (*node, (*obstacle, now.mono - *since))).collect()
    }

    pub(super) fn urgency(&self, now: Now) -> Urgency {
        let (_, _, must_move) = self.watch.progress;
        let (sync_point_lag, _) = self.config.sync_point;
        let fence_after = self.config.fence_after;
        let is_move_stalled = must_move && now.mono >= self.watch.progressed_at + sync_point_lag + fence_after;
        Urgency { fence_after, down_after: self.peers.timeout(), is_move_stalled }
    }

    /// The replicas of the metadata that cannot vote, if the others are no quorum.
    pub(super) fn missing_from_quorum(&self, statuses: &BTreeMap<NodeId, Status>) -> Option<NodeSet> {
        let cluster = &self.cluster;
        let able: NodeSet = statuses.iter().filter(|(_, status)| status.is_able).map(|(node, _)| *node).collect();
        let groups = cluster.topology.voting_groups(cluster.epoch(), &[Register::Metadata.key(cluster.metadata.group)]);
        let short = groups.iter().find(|group| able.count_in(&group.nodes) < group.slow_quorum())?;
        Some(short.nodes.without(&able))
    }

    /// Completes "the move waits for ...". `None` if the cluster is stable and no data has to move.
    pub fn waits_for(&self, now: Now) -> Option<String> {
        self.watch.is_busy.then(|| self.reason(now, &self.statuses(now)))
    }

    fn reason(&self, now: Now, statuses: &BTreeMap<NodeId, Status>) -> String {
        if let Some(missing) = self.missing_from_quorum(statuses) {
            return format!(
                "a quorum of the metadata's replicas, which needs {}; if a majority is lost for good, see `accordd backup salvage --help`",
                named(&missing)
            );
        }
        if let Some(reason) = self.first_obstacle(now, &self.cluster.participants()) {
            return reason;
        }
        match self.cluster.phase() {
            MovePhase::Draining => "garbage collection to pass the transactions of the earlier replicas".to_owned(),
            MovePhase::Streaming => self.streaming_reason(statuses),
            MovePhase::Stable => self.starting_reason(now, statuses),
        }
    }

    fn first_obstacle(&self, now: Now, nodes: &NodeSet) -> Option<String> {
        // Every node has the old epoch for a moment after each step.
        let mut lasting = self.obstacles(now).into_iter().filter(|(_, (_, lasted))| *lasted >= self.peers.timeout());
        let (node, (obstacle, _)) = lasting.find(|(node, _)| nodes.contains(*node))?;
        Some(format!("node {}, which {}", node.0, obstacle.describe()))
    }

    fn streaming_reason(&self, statuses: &BTreeMap<NodeId, Status>) -> String {
        let stage = self.cluster.move_stage();
        let successors = self.cluster.successors();
        let late = statuses.iter().filter(|(node, status)| successors.contains(**node) && status.streamed != stage);
        match late.map(|(node, status)| (node.0, status.streaming)).max_by_key(|(_, (done, all, _))| done < all) {
            Some((node, (done, all, _))) if done < all => {
                format!("node {node}, which has received {done} of {all} shards")
            }
            Some((node, _)) => {
                format!("node {node} to compare its quorum tables, and for garbage collection to pass its new rows")
            }
            None => "the next step".to_owned(),
        }
    }

    fn starting_reason(&self, now: Now, statuses: &BTreeMap<NodeId, Status>) -> String {
        let metadata = &self.cluster.metadata;
        let wanted = metadata.nodes().filter(|(_, member)| member.state != State::Leaving);
        let wanted: NodeSet = wanted.map(|(node, _)| node).collect();
        if let Some(reason) = self.first_obstacle(now, &wanted.union(&metadata.map.fenced)) {
            return reason;
        }
        match statuses.iter().find(|(node, status)| wanted.contains(**node) && !status.is_clean) {
            Some((node, _)) => format!("node {} to erase the rows that it does not replicate", node.0),
            None => "the next step".to_owned(),
        }
    }
}
