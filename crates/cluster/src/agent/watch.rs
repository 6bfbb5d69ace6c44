//! Watches what holds the cluster up: the nodes that keep garbage collection back, and a move without progress.

use super::Agent;
use crate::steps::fencing::{Dispute, MISSING, RETURN_FACTOR, is_unwanted, pressure};
use crate::steps::{Obstacle, Urgency};
use crate::{Cluster, MovePhase, Pressure, Register, State, Status};
use protocol::{Epoch, Hlc, Hooks, Micros, NodeId, NodeSet, Now};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Watch {
    /// Each with the time since which its node has had one.
    obstacles: BTreeMap<NodeId, (Obstacle, Micros)>,
    /// When a participant was last down or disputed, or this node began to listen.
    unsteady_at: Micros,
    /// Whether a participant is disputed, and when that last changed or this node began to listen.
    dispute: (bool, Micros),
    /// The lowest GC watermark that the nodes report, and when that last rose or this node had no quorum.
    collected: (Hlc, Micros),
    /// The epoch and schema version for which the next three were computed, which is slow.
    examined: Option<(Epoch, u64)>,
    is_misplaced: bool,
    /// See [`Cluster::is_move_reverted`].
    pub(super) is_move_reverted: bool,
    /// See [`Cluster::awaited_cure`].
    awaited_cure: Option<NodeId>,
    /// Whether the cluster has a step to take, now or once a node has started.
    is_busy: bool,
    /// The epoch, the sum of the nodes' work and whether data has to move, and when one of them last changed.
    progress: (Epoch, u64, bool),
    progressed_at: Micros,
}

fn obstacle_of(node: NodeId, status: Option<&Status>, cluster: &Cluster, schema: u64) -> Option<Obstacle> {
    // A new replica cannot have the rows of all quorum tables before it has stored the schema that lists them.
    let lacks_tables = |status: &Status| {
        status.schema < schema && status.streamed != cluster.move_stage() && cluster.successors().contains(node)
    };
    match status {
        None => Some(Obstacle::Silent),
        Some(status) if !status.is_able => Some(Obstacle::Unable),
        Some(status) if status.stores.epoch < cluster.epoch() || lacks_tables(status) => Some(Obstacle::Outdated),
        Some(status) if status.is_behind => Some(Obstacle::CatchingUp),
        Some(_) => None,
    }
}

pub(super) fn named(nodes: &NodeSet) -> String {
    let ids: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

fn about(time: Micros) -> String {
    format!("about {} s", time.0.div_ceil(1_000_000).max(1))
}

impl<H: Hooks> Agent<H> {
    /// Call it in every step.
    pub(super) fn watch(&mut self, now: Now, statuses: &BTreeMap<NodeId, Status>) {
        let is_cut_off = !self.watch.obstacles.is_empty() && self.missing_from_quorum(statuses).is_some();
        let cluster = &*self.cluster;
        let listening_since = self.peers.listening_since();
        let before = std::mem::take(&mut self.watch.obstacles);
        for (node, _) in cluster.metadata.nodes() {
            let Some(mut obstacle) = obstacle_of(node, statuses.get(&node), cluster, self.schema.version) else {
                continue;
            };
            if self.reach.cut_off.contains(node) {
                obstacle = Obstacle::CutOff;
            }
            // A node that crashes at every start alternates between obstacles. Catching up is progress, though, and a node
            // that a peer reaches is not down.
            let class = |obstacle| (obstacle == Obstacle::CatchingUp, obstacle == Obstacle::CutOff);
            let since = match before.get(&node) {
                Some((known, since)) if class(*known) == class(obstacle) => *since,
                _ if obstacle == Obstacle::Silent => now.mono - self.silence(node, now.mono),
                _ if obstacle == Obstacle::CutOff => now.mono - self.peers.silence(node, now.mono),
                _ => now.mono,
            };
            self.watch.obstacles.insert(node, (obstacle, since.max(listening_since)));
            if MISSING.contains(&obstacle) && cluster.participants().contains(node) {
                self.watch.unsteady_at = now.mono;
            }
        }
        let watch = &mut self.watch;
        let is_disputed = !self.reach.disputed.is_empty() && self.reach.disputed.count_in(&cluster.participants()) > 0;
        if is_disputed != watch.dispute.0 || is_cut_off {
            watch.dispute = (is_disputed, now.mono);
        }
        watch.dispute.1 = watch.dispute.1.max(listening_since);
        watch.unsteady_at = if is_disputed { now.mono } else { watch.unsteady_at.max(listening_since) };
        let unfenced = statuses.iter().filter(|(node, _)| !cluster.metadata.map.fenced.contains(**node));
        let collected = unfenced.filter_map(|(_, status)| status.stores.gc_before).min().unwrap_or_default();
        // A node that was cut off hears its peers again one by one, and must not take the last ones for absent.
        if collected > watch.collected.0 || is_cut_off {
            watch.collected = (collected.max(watch.collected.0), now.mono);
        }

        let versions = Some((cluster.epoch(), self.schema.version));
        if watch.examined != versions {
            watch.examined = versions;
            let mut placements = cluster.topology.shards().iter().flat_map(|shard| &shard.placements);
            watch.is_misplaced = placements.any(|of| of.pending.is_some()) || cluster.is_misplaced(&self.schema);
            watch.is_move_reverted = cluster.is_move_reverted(&self.schema);
            watch.awaited_cure = cluster.awaited_cure(&self.schema);
        }
        let new = cluster.metadata.nodes().filter(|(_, member)| member.state != State::Normal);
        let new: NodeSet = new.map(|(node, _)| node).collect();
        watch.is_busy = watch.is_misplaced || !new.is_empty() || cluster.is_changing();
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
        let is_move_stalled = must_move && now.mono >= self.stalls_at();
        let fence_after = self.config.fence_after;
        let down_after = self.peers.timeout();
        let is_collection_stalled = now.mono >= self.watch.collected.1 + down_after.max(Micros(fence_after.0 / 4));
        Urgency { fence_after, down_after, is_move_stalled, is_collection_stalled }
    }

    /// `None` while the nodes do not report their links.
    pub(super) fn dispute(&self, now: Now) -> Option<Dispute> {
        let (is_open, since) = self.watch.dispute;
        let dispute = Dispute { nodes: self.reach.disputed.clone(), is_open, lasted: now.mono - since };
        self.local.shares_links.then_some(dispute)
    }

    /// See [`crate::steps::Planner::is_steady`].
    pub(super) fn is_steady(&self, now: Now) -> bool {
        // A failure is noticed only after the timeout.
        now.mono >= self.watch.unsteady_at + self.config.fence_after + self.peers.timeout()
    }

    /// When a move counts as stalled, unless it makes progress.
    fn stalls_at(&self) -> Micros {
        let (sync_point_lag, _) = self.config.sync_point;
        self.watch.progressed_at + sync_point_lag + self.config.fence_after
    }

    /// The replicas of the metadata that cannot vote, if the others are no quorum.
    pub(super) fn missing_from_quorum(&self, statuses: &BTreeMap<NodeId, Status>) -> Option<NodeSet> {
        self.lacking(&statuses.iter().filter(|(_, status)| status.is_able).map(|(node, _)| *node).collect())
    }

    /// The replicas of the metadata that are not `present`, if the others are no quorum.
    fn lacking(&self, present: &NodeSet) -> Option<NodeSet> {
        let cluster = &self.cluster;
        let groups = cluster.topology.voting_groups(cluster.epoch(), &[Register::Metadata.key(cluster.metadata.group)]);
        let short = groups.iter().find(|group| present.count_in(&group.nodes) < group.slow_quorum())?;
        Some(short.nodes.without(present))
    }

    /// Names the quorum that the metadata lacks because nodes are down, and the way out.
    pub(crate) fn lost_quorum(&self, now: Now, statuses: &BTreeMap<NodeId, Status>) -> Option<String> {
        let down = self.lacking(&statuses.keys().copied().collect()).filter(|_| self.peers.has_listened(now.mono))?;
        Some(format!(
            "a quorum of the metadata's replicas, which needs {}; if those are only cut off, ask one of them; \
             if a majority is lost for good, see `accordd backup salvage --help`",
            named(&down)
        ))
    }

    /// Completes "the move waits for ...". `None` if the cluster is stable and no data has to move.
    pub fn waits_for(&self, now: Now) -> Option<String> {
        self.watch.is_busy.then(|| self.reason(now, &self.statuses(now)))
    }

    fn reason(&self, now: Now, statuses: &BTreeMap<NodeId, Status>) -> String {
        if let Some(reason) = self.lost_quorum(now, statuses) {
            return reason;
        }
        if let Some(missing) = self.missing_from_quorum(statuses) {
            // After a pause, the statuses of the peers and the last report of the own stores are all outdated.
            if !self.peers.has_listened(now.mono) {
                return format!("node {}, which has just started or resumed, to hear its peers", self.config.node.0);
            }
            return format!("a quorum of the metadata's replicas, which needs {} to vote again", named(&missing));
        }
        let bypassed = self.cluster.bypassed();
        let awaited = self.cluster.participants().without(&bypassed);
        if let Some((node, obstacle, lasted)) = self.first_obstacle(now, &awaited) {
            let reason = format!("node {}, which {}", node.0, obstacle.describe());
            return match self.time_to_fence(now, statuses, node, lasted) {
                Some(time) if !matches!(obstacle, Obstacle::CatchingUp | Obstacle::CutOff) => {
                    format!("{reason}; unless it recovers, the others stop waiting and fence it in {}", about(time))
                }
                _ => reason,
            };
        }
        if !bypassed.is_empty() {
            return format!("the other replicas to apply the transactions of {} before the fencing", named(&bypassed));
        }
        match self.cluster.phase() {
            MovePhase::Draining | MovePhase::Adapting => format!(
                "garbage collection to pass the transactions of the earlier replicas, which normally takes {}",
                about(self.config.sync_point.0)
            ),
            MovePhase::Streaming => self.streaming_reason(statuses),
            MovePhase::Stable => self.starting_reason(now, statuses),
        }
    }

    /// The first of `nodes` with a lasting obstacle, and for how long it has had it.
    fn first_obstacle(&self, now: Now, nodes: &NodeSet) -> Option<(NodeId, Obstacle, Micros)> {
        // Every node has the old epoch for a moment after each step.
        let mut lasting = self.obstacles(now).into_iter().filter(|(_, (_, lasted))| *lasted >= self.peers.timeout());
        let (node, (obstacle, lasted)) = lasting.find(|(node, _)| nodes.contains(*node))?;
        Some((node, obstacle, lasted))
    }

    /// Forecasts when the planner fences a participant that has failed for `lasted`. `None` if nothing presses yet.
    fn time_to_fence(
        &self,
        now: Now,
        statuses: &BTreeMap<NodeId, Status>,
        node: NodeId,
        lasted: Micros,
    ) -> Option<Micros> {
        let fence_after = self.config.fence_after;
        let pressure = pressure(&self.cluster, statuses, |peer| self.watch.obstacles.contains_key(&peer));
        if is_unwanted(&self.cluster.metadata, node) || pressure >= Pressure::High {
            return Some(fence_after - lasted);
        }
        let (_, _, must_move) = self.watch.progress;
        must_move.then(|| (Micros(RETURN_FACTOR * fence_after.0) - lasted).max(self.stalls_at() - now.mono))
    }

    fn streaming_reason(&self, statuses: &BTreeMap<NodeId, Status>) -> String {
        let stage = self.cluster.move_stage();
        let successors = self.cluster.successors();
        let late = statuses.iter().filter(|(node, status)| successors.contains(**node) && status.streamed != stage);
        if let Some((node, progress)) = late.clone().find_map(|(node, of)| Some((node.0, of.rejoin_progress()?))) {
            return format!("node {node}, which {progress}");
        }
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
        // The data of a fenced node that leaves comes from the other replicas, unless a shard is blocked without it.
        let votes = |node: NodeId| self.cluster.topology.shards().iter().any(|shard| shard.has_voter(node));
        let members = wanted.union(&metadata.map.fenced);
        let needed: NodeSet = members.iter().filter(|node| !is_unwanted(metadata, *node) || votes(*node)).collect();
        if let Some((node, obstacle, _)) = self.first_obstacle(now, &needed) {
            return format!("node {}, which {}; a move that needs it has no time limit", node.0, obstacle.describe());
        }
        if let Some(NodeId(node)) = self.watch.awaited_cure {
            return format!(
                "the cure of node {node}, which is blamed for rows that no other node would keep; run `accordd check`"
            );
        }
        match statuses.iter().find(|(node, status)| wanted.contains(**node) && !status.is_clean) {
            Some((node, _)) => format!("node {} to erase the rows that it does not replicate", node.0),
            None => "the next step".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Config, Input, Local, Member, Message, Metadata, Stored};
    use protocol::{Hlc, NoHooks, NodeClock, StoreReport, Topology};
    use std::sync::Arc;

    /// The agent of node 1 in a cluster of three, to which node 4 was added.
    struct Stage {
        agent: Agent<NoHooks>,
        now: Now,
    }

    impl Stage {
        fn new() -> Self {
            let ring = Vec::from_iter((1..=3).map(NodeId).zip(Topology::even_tokens(3)));
            let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
            let mut metadata = Metadata::first(members, &ring).unwrap();
            metadata.members.insert(NodeId(4), Member { state: State::Joining(4), ..Member::default() });
            let config = Config {
                node: NodeId(1),
                heartbeat: Micros::from_millis(500),
                fence_after: Micros::from_secs(20),
                stream_rate: 1,
                stream_flush: 1,
                copysets: None,
                sync_point: (Micros::from_secs(12), Micros::from_secs(1)),
            };
            let stored = Stored {
                cluster: Arc::new(Cluster::new(metadata).unwrap()),
                schema: Arc::new(cql_txn::Schema::new(3)),
                progress: Default::default(),
                drops: Default::default(),
            };
            Self { agent: Agent::new(config, stored, NoHooks), now: Now { mono: Micros(0), wall: Micros(0) } }
        }

        /// Takes a step each second, in which it hears the `peers`.
        fn run(&mut self, seconds: u64, is_able: bool, peers: &[u32]) -> String {
            let clock = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
            let stores = StoreReport { epoch: Epoch(1), ..StoreReport::default() };
            let status = Status { epoch: Epoch(1), stores, is_able: true, ..Status::default() };
            for _ in 0..seconds {
                self.now.mono = self.now.mono + Micros::from_secs(1);
                let local = Input::Local(Local { stores, is_enabled: true, is_able, ..Local::default() });
                let heard = peers.iter().map(|peer| Input::Message(NodeId(*peer), Message::Status(status)));
                self.agent.step(self.now, &clock, heard.chain([local]));
            }
            self.agent.waits_for(self.now).unwrap()
        }
    }

    #[test]
    fn a_node_that_resumes_advises_a_salvage_only_once_its_peers_stay_silent() {
        let mut stage = Stage::new();
        let joiner = "node 4, which is down or unreachable; a move that needs it has no time limit";
        assert_eq!(stage.run(5, true, &[2, 3]), joiner);
        stage.now.mono = stage.now.mono + Micros::from_secs(60);
        for seconds in [0, 1] {
            assert_eq!(stage.run(seconds, true, &[]), "node 1, which has just started or resumed, to hear its peers");
        }
        let lost = stage.run(5, false, &[]);
        assert!(
            lost.contains("nodes 2, 3; if those are only cut off, ask one of them; if a majority is lost"),
            "{lost}"
        );
        let unable = stage.run(5, false, &[2]);
        assert!(unable.ends_with("which needs nodes 1, 3 to vote again"), "{unable}");
    }

    #[test]
    fn a_refusal_without_a_majority_says_that_no_other_change_would_work() {
        let mut stage = Stage::new();
        let mut refusal = |peers: &[u32]| {
            stage.run(5, true, peers);
            stage.agent.check(stage.now, &Change::Remove(NodeId(9))).unwrap_err()
        };
        assert_eq!(refusal(&[2]), "node 9 is not a member");
        assert!(refusal(&[]).contains("no change is possible without a quorum"));
    }
}
