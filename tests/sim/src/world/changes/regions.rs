//! Keeps a whole region away, and checks that each feature resumes without it (T-REGION).

use super::super::World;
use super::ending::Outage;
use crate::options::TICK;
use crate::regions::{self, REGIONS};
use cluster::{Change, Input};
use protocol::{Hlc, NoHooks, NodeId, NodeSet, Placement, Shard};

/// Ticks between checks, and within which all must have resumed. The storm may have left a move that waits for the region.
const POLL_TICKS: u64 = 20;
const RESUME_TICKS_MAX: u64 = 30_000;

/// How a region is lost: `None` cuts its links.
pub(super) const LOSSES: [Option<Outage>; 4] =
    [None, Some(Outage::Dead), Some(Outage::Frozen), Some(Outage::StalledJournal)];

impl World<'_> {
    /// The operator tells the node `at` to fence the region of `node`, which it refuses if that is up.
    pub(super) fn order_fencing(&mut self, at: NodeId, node: NodeId) {
        let region = regions::region((node.0 as usize - 1) % REGIONS.len(), self.nodes.len());
        let voters = self.newest_cluster().topology.voters();
        let nodes = region.iter().filter(|node| voters.contains(*node)).collect();
        self.step_agent(at, Some(Input::Change(0, Change::Fence(nodes))));
    }

    pub(super) fn lose_region(&mut self, region: &NodeSet, loss: Option<Outage>) {
        self.trace.say(self.time, || format!("!! the region of {region:?} is lost: {loss:?}"));
        self.changes.lost_region = region.clone();
        match loss {
            Some(outage) => region.iter().for_each(|node| self.begin_outage(node, outage)),
            None => self.options.storm.links.push(regions::cut(region, &self.options.node_ids(), 0, u64::MAX)),
        }
    }

    pub(super) fn return_region(&mut self, region: &NodeSet) {
        self.changes.lost_region = NodeSet::new();
        self.options.storm.links.retain(|period| period.until != u64::MAX);
        for node in region.iter() {
            self.end_outage(node);
        }
    }

    pub(super) fn outlast_a_region(&mut self) {
        let region = regions::region(self.changes.rng.index(REGIONS.len()), self.nodes.len());
        let loss = LOSSES[self.changes.rng.index(LOSSES.len())];
        // Otherwise the moves and builds of the storm are still running.
        if self.changes.rng.percent(50) {
            self.await_stable();
        }
        let is_latest = self.options.node_ids().into_iter().all(|node| self.is_upgraded(node));
        if is_latest && self.ghost.violation.is_none() && !self.needs_region(&region) {
            self.lose_region(&region, loss);
            self.await_features_without(&region, RESUME_TICKS_MAX);
            self.return_region(&region);
        }
    }

    /// Whether some shard has no quorum without `region`.
    fn needs_region(&self, region: &NodeSet) -> bool {
        let cluster = self.newest_cluster();
        let placements = cluster.topology.shards().iter().flat_map(|shard| &shard.placements);
        !placements.flat_map(Placement::deciding_sets).all(|set| set.has_quorum_without(region))
    }

    /// Runs until every feature of the run works without `region`, which may take `ticks`.
    pub(super) fn await_features_without(&mut self, region: &NodeSet, ticks: u64) {
        let deadline = self.time + ticks * TICK;
        let resumes = |world: &mut Self, what: &str, has_resumed: &dyn Fn(&mut Self, NodeId) -> bool| {
            for attempt in 0.. {
                // A change that was under way may have moved a shard into the region.
                if world.ghost.violation.is_some() || world.needs_region(region) {
                    return;
                }
                let present = world.newest_cluster().participants().without(region);
                let node = present.iter().nth(attempt % present.len()).expect("a quorum is present");
                if has_resumed(world, node) {
                    return world.counters.add(&format!("without a region: {what}"), 1);
                }
                if world.time > deadline {
                    let metadata = &world.newest_cluster().metadata;
                    world.ghost.violate("T-REGION", format!("without {region:?}, it waits for {what}: {metadata:?}"));
                }
                world.run_until(world.time + POLL_TICKS * TICK);
            }
        };
        resumes(self, "the electorates", &|world, _| world.has_adapted(region));
        let now = self.latest_reading();
        if self.capture.is_some() {
            // A change of mode waits for the region, and no backup has all tables until it has ended.
            let is_excused = |world: &Self| world.newest_schema().mode_changes().next().is_some();
            resumes(self, "the capture", &|world, _| world.has_captured(now) || is_excused(world));
        } else if self.options.has_feed {
            resumes(self, "the feed", &|world, node| world.has_feed_reached(now, node));
        }
        if self.capture.is_none() && self.options.is_fast && !self.options.recovery_can_starve() {
            resumes(self, "the fast path", &|world, node| world.takes_fast_path(node));
        }
        if self.has_snapshots() && !self.options.recovery_can_starve() {
            resumes(self, "a snapshot", &|world, node| world.take_snapshot(node).is_ok());
        }
        if self.options.has_programs {
            resumes(self, "the builds", &|world, _| {
                world.newest_schema().tables().all(|(_, table)| !table.build().is_active() && table.fence().is_none())
            });
        }
    }

    /// The latest time that the clock of a running node shows.
    pub(super) fn latest_reading(&self) -> Hlc {
        let running = self.nodes.iter().filter(|node| node.is_up);
        running.map(|node| node.clock.read(node.now(self.time))).max().unwrap_or_default()
    }

    fn has_adapted(&self, region: &NodeSet) -> bool {
        let cluster = self.newest_cluster();
        let present = cluster.topology.voters().without(region);
        let has_adapted = |shard: &Shard| !shard.is_electing() && feed::coverage::suffices(shard, &present, &NoHooks);
        cluster.topology.shards().iter().filter(|shard| !shard.is_closed).all(has_adapted)
    }

    fn takes_fast_path(&mut self, node: NodeId) -> bool {
        let Some(key) = self.options.key_numbers().first().copied() else { return true };
        let before = self.counters.get("path fast");
        let number = self.begin_scripted(node, 1 << key, 1 << key);
        let end = self.time + self.options.deadline * TICK;
        while !self.answers.contains_key(&number) && self.time < end {
            self.run_until(self.time + POLL_TICKS * TICK);
        }
        self.workload.is_ok(number) && self.counters.get("path fast") > before
    }
}
