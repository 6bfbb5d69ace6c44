//! Cuts links between the regions, and then keeps a whole region away. Each feature must resume at every node that reaches
//! a majority, after a few changes of the electorates (T-REGION).

use super::super::World;
use super::ending::Outage;
use crate::list_append;
use crate::options::TICK;
use crate::regions::{self, Cuts, REGIONS};
use cluster::{Change, Input};
use feed::coverage::Keys;
use protocol::{Blame, Epoch, Hlc, Judgement, NoHooks, NodeId, NodeSet, Placement, Shard};

/// Ticks between checks, and within which all must have resumed. The storm may have left a move that waits for the region.
pub(super) const POLL_TICKS: u64 = 20;
pub(super) const RESUME_TICKS_MAX: u64 = 30_000;

/// Ticks for which cuts stay after all has resumed. Two nodes that undid each other's changes would make about ten by then.
const CUT_TICKS: u64 = 2000;

/// Ticks for which one node may try to change the schema. A silence is noticed, and a lease ends, within that time.
const DDL_TICKS: u64 = 1000;

/// The most epochs that adapt electorates to one matrix of cuts, and to what the storm has left.
const ADAPTATIONS_MAX: usize = 4;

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
        self.heal_links();
        for node in region.iter() {
            self.end_outage(node);
        }
    }

    fn heal_links(&mut self) {
        self.options.storm.links.retain(|period| period.until != u64::MAX);
    }

    pub(super) fn outlast_a_region(&mut self) {
        let region = regions::region(self.changes.rng.index(REGIONS.len()), self.nodes.len());
        let loss = LOSSES[self.changes.rng.index(LOSSES.len())];
        // Otherwise the moves and builds of the storm are still running.
        let is_stable = self.changes.rng.percent(50);
        if is_stable {
            self.await_stable();
        }
        let is_latest = self.options.node_ids().into_iter().all(|node| self.is_upgraded(node));
        if !is_latest || self.ghost.violation.is_some() {
            return;
        }
        let rng = &mut self.changes.outage_rng;
        let cuts = if rng.percent(60) { Cuts::draw(rng) } else { Cuts::default() };
        let [has_home, is_blamed, abandons] = [70, 30, 60].map(|percent| rng.percent(percent) && is_stable);
        // A backup cannot hold a list, and no id tells a new view from a table of lists.
        if has_home && !self.founding().has_capture && !self.options.has_programs {
            self.create_home(&region);
        }
        if is_blamed {
            self.blame_a_member();
        }
        if cuts != Cuts::default() {
            self.outlast_cuts(cuts, RESUME_TICKS_MAX);
        }
        if !self.needs_region(&region) {
            self.span_home();
            self.lose_region(&region, loss);
            self.run_until(self.time + 10 * POLL_TICKS * TICK);
            self.await_features_across(cuts, &region, RESUME_TICKS_MAX);
            if abandons && !is_blamed && matches!(loss, Some(Outage::Dead)) && self.options.mix().is_none() {
                self.heal_links();
                self.abandon_region(&region);
            }
        }
        self.return_region(&region);
        if is_blamed {
            self.end_blames();
        }
    }

    /// Stores a blame for the lists, as a check would. Its rows are right, so no checker needs to know.
    fn blame_a_member(&mut self) {
        let mut judgement = Judgement { began: self.newest_cluster().epoch(), ..Judgement::default() };
        let blame = Blame { group: self.options.group(), rows: None, since: Epoch(0) };
        judgement.blames.add(self.any_member(), list_append::table(), blame);
        self.store_judgement(&judgement, false);
        self.counters.add("blame stored", 1);
    }

    fn end_blames(&mut self) {
        let decided = [list_append::table()].into();
        self.store_judgement(&Judgement { began: Epoch(u64::MAX), decided, ..Judgement::default() }, true);
    }

    fn store_judgement(&mut self, judgement: &Judgement, ends_blames: bool) {
        let deadline = self.time + RESUME_TICKS_MAX * TICK;
        while self.newest_cluster().topology.blames().is_empty() != ends_blames && self.ghost.violation.is_none() {
            if self.time > deadline {
                self.ghost.violate("T-REGION", format!("{judgement:?} is not stored"));
            }
            let node = self.any_member();
            self.step_agent(node, Some(Input::Change(0, Change::Judge(Box::new(judgement.clone())))));
            self.run_until(self.time + 20 * POLL_TICKS * TICK);
        }
    }

    /// Makes the `cuts`, which stay. Each feature may take `ticks` to resume.
    pub(super) fn outlast_cuts(&mut self, cuts: Cuts, ticks: u64) {
        self.trace.say(self.time, || format!("!! the links between the regions have {cuts:?}"));
        self.counters.add("cuts between regions", 1);
        let first = self.newest_cluster().epoch();
        self.options.storm.links.push(cuts.period(&self.options.node_ids(), 0, u64::MAX));
        self.await_features_across(cuts, &NodeSet::new(), ticks);
        self.run_until(self.time + CUT_TICKS * TICK);
        let adapts = |(epoch, cluster): &(&Epoch, &std::sync::Arc<cluster::Cluster>)| {
            cluster.topology.shards().iter().any(|shard| match &shard.placements[..] {
                [.., earlier, latest] if latest.since == **epoch && latest.current.is_adapted() => {
                    (&earlier.current.absent, earlier.current.is_slow)
                        != (&latest.current.absent, latest.current.is_slow)
                }
                _ => false,
            })
        };
        // Fencing takes absent replicas back into their electorate, in as many epochs as the shards need to catch up.
        let fenced_in = |epoch: Epoch| -> usize {
            let shards = self.changes.epochs.get(&epoch).into_iter().flat_map(|cluster| cluster.topology.shards());
            shards.map(|shard| shard.latest().current.fenced.len()).sum()
        };
        let adapted = self.changes.epochs.range(Epoch(first.0 + 1)..).filter(adapts).map(|(epoch, _)| *epoch);
        let count = adapted.filter(|epoch| fenced_in(*epoch) <= fenced_in(Epoch(epoch.0 - 1))).count();
        if count > ADAPTATIONS_MAX {
            self.ghost.violate("T-REGION", format!("under {cuts:?} the electorates have changed {count} times"));
        }
    }

    /// Runs until every feature works in each region that reaches a majority under `cuts` and without the `lost` nodes.
    pub(super) fn await_features_across(&mut self, cuts: Cuts, lost: &NodeSet, ticks: u64) {
        if cuts == Cuts::default() {
            return self.await_features_without(lost, ticks);
        }
        let nodes = self.options.node_ids();
        for index in 0..REGIONS.len() {
            let region = regions::region(index, nodes.len()).without(lost);
            let Some(first) = region.iter().next() else { continue };
            self.changes.lost_region = cuts.unreached_by(first, &nodes).union(lost);
            self.await_features(&region, &self.changes.lost_region.clone(), false, ticks);
        }
        self.changes.lost_region = lost.clone();
    }

    /// Whether some shard has no quorum without `region`. Those of `home` are meant to have none.
    pub(super) fn needs_region(&self, region: &NodeSet) -> bool {
        let cluster = self.newest_cluster();
        let shards = cluster.topology.shards().iter().filter(|shard| Some(shard.range.group) != self.changes.home);
        let placements = shards.flat_map(|shard| &shard.placements);
        !placements.flat_map(Placement::deciding_sets).all(|set| set.has_quorum_without(region))
    }

    /// Runs until every feature of the run works without `region`, which may take `ticks`.
    pub(super) fn await_features_without(&mut self, region: &NodeSet, ticks: u64) {
        let others = NodeSet::from_iter(self.options.node_ids()).without(region);
        self.await_features(&others, region, true, ticks);
    }

    /// The features must work at the nodes `at`, which do not reach `region`. Only nodes that agree have a fast path.
    fn await_features(&mut self, at: &NodeSet, region: &NodeSet, is_agreed: bool, ticks: u64) {
        let deadline = self.time + ticks * TICK;
        let resumes = |world: &mut Self, what: &str, has_resumed: &dyn Fn(&mut Self, NodeId) -> bool| {
            for attempt in 0.. {
                let present: NodeSet =
                    world.newest_cluster().participants().iter().filter(|node| at.contains(*node)).collect();
                // A change that was under way may have moved a shard into the region.
                if world.ghost.violation.is_some() || world.needs_region(region) || present.is_empty() {
                    return;
                }
                let node = present.iter().nth(attempt % present.len()).expect("the index is in range");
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
        resumes(self, "a change of the schema", &|world, node| world.changes_schema(node));
        let now = self.latest_reading();
        if self.capture.is_some() {
            // A change of mode waits for the region, and no backup has all tables until it has ended.
            let is_excused = |world: &Self| world.newest_schema().mode_changes().next().is_some();
            resumes(self, "the capture", &|world, _| world.has_captured(now) || is_excused(world));
        } else if self.options.has_feed {
            resumes(self, "the feed", &|world, node| world.has_feed_reached(now, node));
        }
        if is_agreed && self.capture.is_none() && self.options.is_fast && !self.options.recovery_can_starve() {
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
        // Only the transactions that span `home` may be stuck, and they use no list.
        let lists = [list_append::table()];
        let keys = if self.changes.home.is_some() { Keys::Of(&lists) } else { Keys::All };
        let has_adapted =
            |shard: &Shard| !shard.is_electing() && feed::coverage::suffices(shard, keys, &present, &NoHooks);
        let is_needed = |shard: &&Shard| !shard.is_closed && Some(shard.range.group) != self.changes.home;
        cluster.topology.shards().iter().filter(is_needed).all(has_adapted)
    }

    /// Whether a DDL statement through `node` is acknowledged in time.
    fn changes_schema(&mut self, node: NodeId) -> bool {
        let before = self.newest_schema().version;
        let end = self.time + DDL_TICKS * TICK;
        while self.changes.leased_version <= before && self.time < end {
            // A node with a slow clock learns the time from a rejection, which helps only a prompt repetition.
            if self.newest_schema().version == before {
                self.run_ddl(node, &format!("ALTER TABLE lists.cells WITH comment = '{before}'"));
            }
            self.run_until(self.time + 3 * POLL_TICKS * TICK);
        }
        self.changes.leased_version > before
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
