//! The parameters of a run, generated from its seed.

mod bundles;
mod capture;
mod extremes;
mod language;
mod machines;
mod mix;
mod mixed;
mod programs;

pub(crate) use extremes::{Detection, Extremes, WideCells};
pub(crate) use language::Language;

use crate::checker::Rng;
use crate::cql::Cql;
use crate::faults::{Fault, FaultClass, Planned, Storm};
use crate::features::Features;
use crate::layout::Layout;
use crate::world::stream;
use command_store::Slices;
use protocol::{Micros, Mutant, NodeId, NodeSet, Token, Topology};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Length of one tick of virtual time, in microseconds.
pub(crate) const TICK: u64 = 1000;

/// The strategy that generates a run's faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Generator {
    /// Random message faults and crashes, usually with up to a dozen transactions.
    Swarm,
    /// A random subset of all fault classes: nodes, journals, links, clocks and messages.
    Storm,
    /// A few conflicting transactions. Each coordination reaches one side of a partition and may be killed in a random
    /// phase.
    Island,
    /// Like `Island`, but coordinations are killed while proposing, so that several ballots compete.
    Duel,
    /// Like `Island`, but coordinations are killed after answering the client and before informing the replicas.
    Orphan,
    /// Like `Duel`, with frequent restarts to test that promises are durable. Used only when requested.
    Relapse,
    /// Like `Swarm`, and one disk is lost under load, also with one or two replicas. The rebuild has a wrong clock.
    LostDisk,
    /// No fault at all.
    Calm,
    /// One replica is always slow, and garbage collection runs without delay. Used only when requested.
    Lagging,
    /// Like `Storm`, while nodes join, leave and are fenced, and the schema changes.
    Reshape,
    /// Quorum and hardened tables instead of transactions; see [`crate::hardened`].
    Quorum,
    /// Like `Reshape`, with a subset of all features on the same nodes; see [`crate::Feature`].
    Mixed,
    /// Like `Storm`, while the commands of a continuous backup run against a faulty store, and are killed.
    Capture,
    /// Like `Storm`, with keys from references, views and their builds, row images and interactive transactions.
    Programs,
}

impl Generator {
    const fn has_island(self) -> bool {
        matches!(self, Self::Island | Self::Duel | Self::Orphan | Self::Relapse)
    }
}

/// The client workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// List-append transactions.
    ListAppend,
    /// CQL statements on randomly generated tables.
    Cql,
}

/// Percentage of runs that use the CQL workload.
const CQL_PERCENT: u32 = 30;

/// Parameters set by the caller instead of by the seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Overrides {
    /// The fault generator.
    pub generator: Option<Generator>,
    /// The cluster topology.
    pub layout: Option<Layout>,
    /// The workload. Defaults to CQL if the mutant is in the CQL layer.
    pub work: Option<Work>,
    /// Whether coordinators may use the privileged fast path, on which their own replica votes first.
    pub is_privileged: Option<bool>,
    /// Whether privileged coordinators also send their dependencies when that shrinks the fast quorum.
    pub counts_deps: Option<bool>,
    /// Whether backlog limits are low enough to trigger load shedding.
    pub sheds: Option<bool>,
    /// The most workers of a node.
    pub workers: Option<u16>,
    /// Whether a CQL run also has a table of counters.
    pub has_counters: Option<bool>,
    /// Whether the faults are held for a check of progress whenever the set of healthy nodes changes.
    pub has_holds: Option<bool>,
    /// Whether replicas capture all writes, and a consumer reads the feed.
    pub has_feed: bool,
    /// Whether coordinators form bundles, for which the run gets more clients.
    pub has_bundles: Option<bool>,
    /// Whether the run may have tiny sizes and retentions, an idle stretch, a long stall and a further keyspace.
    pub has_extremes: Option<bool>,
    /// Whether a mixed run has programs.
    pub has_programs: Option<bool>,
    /// Whether a run with a changing topology has three regions, and loses whole ones.
    pub has_regions: Option<bool>,
    /// Whether a run with lists also has clients that resend and speculate.
    pub has_drivers: Option<bool>,
    /// The features that a mixed run has besides those that its seed draws.
    pub features: Features,
    /// Runs this numbered variation of the seed's schedule.
    pub variation: Option<u32>,
    /// The window of the reorder buffer, in ticks.
    pub reorder: u64,
    /// A deliberately injected bug.
    pub mutant: Option<Mutant>,
    /// A deliberately injected bug of quorum and hardened tables.
    pub quorum_mutant: Option<quorum::hardened::Mutant>,
    /// Codes of the enabled checkers; `None` enables all.
    pub judges: Option<&'static [&'static str]>,
}

/// The parameters of one run. Field names are part of the case file format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Options {
    pub(crate) generator: Generator,
    pub(crate) layout: Layout,
    #[serde(skip)]
    pub(crate) language: Language,
    /// Derived from `layout`.
    #[serde(skip, default = "placeholder_topology")]
    pub(crate) topology: Arc<Topology>,
    #[serde(skip)]
    pub(crate) mutant: Option<Mutant>,
    #[serde(skip)]
    pub(crate) quorum_mutant: Option<quorum::hardened::Mutant>,
    /// Empty unless the run is mixed.
    #[serde(default, skip_serializing_if = "Features::is_empty")]
    pub(crate) features: Features,
    #[serde(skip)]
    pub(crate) judges: Option<&'static [&'static str]>,
    pub(crate) store_count: u16,
    /// The most workers of a node. Below 2, all its messages pass through mailboxes and the network.
    #[serde(default)]
    pub(crate) workers: u16,
    #[serde(default)]
    pub(crate) has_counters: bool,
    #[serde(default)]
    pub(crate) has_holds: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_feed: bool,
    #[serde(default)]
    pub(crate) has_bundles: bool,
    /// Whether bundles have the format without splits, and so are never split.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_old_bundles: bool,
    /// Whether workers are often busy, so that bundles wait for members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_busy_workers: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_wide_bundles: bool,
    /// Whether messages and deltas pass through their encodings, and outcomes refer to their bodies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_encodings: bool,
    /// Whether the run is one of [`Generator::Programs`], or is mixed and has programs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_programs: bool,
    /// Whether the run has regions, unless it is mixed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_regions: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_drivers: bool,
    /// The size of the electorate, if the layout has one shard and only its first nodes are electors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) electors: Option<u32>,
    pub(crate) is_batched: bool,
    pub(crate) txn_count: u32,
    pub(crate) client_count: u32,
    pub(crate) keys: u8,
    pub(crate) read_percent: u32,
    pub(crate) multi_percent: u32,
    pub(crate) drop_percent: u32,
    pub(crate) duplicate_percent: u32,
    pub(crate) slow_percent: u32,
    pub(crate) slow: u64,
    pub(crate) base: u64,
    pub(crate) sync: u64,
    /// Probability per thousand sends that the coordination is killed.
    pub(crate) death_permille: u64,
    pub(crate) crashes: u32,
    pub(crate) has_permanent_loss: bool,
    pub(crate) skew: u64,
    pub(crate) progress: u64,
    pub(crate) timeout: u64,
    pub(crate) expire: u64,
    /// Ticks after which a client is told that the outcome is unknown.
    pub(crate) deadline: u64,
    pub(crate) fault_end: u64,
    pub(crate) is_medium: bool,
    pub(crate) is_fast: bool,
    pub(crate) is_elided: bool,
    pub(crate) is_evicted: bool,
    pub(crate) is_thrifty: bool,
    /// Whether single-key reads are ephemeral, meaning not journaled.
    #[serde(default)]
    pub(crate) is_ephemeral: bool,
    /// Whether the coordinator's replica votes first when that shrinks the fast quorum.
    #[serde(default)]
    pub(crate) is_privileged: bool,
    /// Whether the coordinator also sends its dependencies when that shrinks the quorum further.
    #[serde(default)]
    pub(crate) counts_deps: bool,
    /// Whether load shedding starts at a backlog of two or three transactions.
    #[serde(default)]
    pub(crate) sheds: bool,
    /// Whether coordinators skip waiting for a replica whose last vote was late.
    #[serde(default)]
    pub(crate) spares_laggards: bool,
    /// A coordinator's limit on transactions in flight per key; 0 means unlimited.
    #[serde(default)]
    pub(crate) key_in_flight_max: usize,
    /// A coordinator's limit on all transactions in flight; 0 means unlimited.
    #[serde(default)]
    pub(crate) under_way_max: usize,
    /// The capacity of each store's row cache, in bytes.
    #[serde(default)]
    pub(crate) row_cache: usize,
    /// The window of the reorder buffer, in ticks.
    #[serde(default)]
    pub(crate) reorder: u64,
    /// Ticks by which the garbage-collection watermark trails the clock.
    pub(crate) lag: u64,
    /// Length in ticks of the periods whose transaction digests replicas compare.
    pub(crate) period: u64,
    /// Probability in percent of compacting a journal at each sync point.
    pub(crate) compact_percent: u32,
    /// A coordinator's limit on concurrent status inquiries.
    pub(crate) inquiries_max: usize,
    pub(crate) is_eager: bool,
    pub(crate) lag_percent: u32,
    pub(crate) is_cut: bool,
    pub(crate) island: NodeSet,
    /// In a `Duel`, whether each recovery reaches a minimal quorum instead of one side of the partition.
    pub(crate) hears_bare_quorum: bool,
    /// Maximum client think time, in ticks.
    pub(crate) pause: u64,
    #[serde(default)]
    pub(crate) extremes: Extremes,
    pub(crate) storm: Storm,
}

/// Placeholder topology for deserialised options, replaced by `placed`.
fn placeholder_topology() -> Arc<Topology> {
    Arc::new(Layout::Three.topology())
}

impl Options {
    fn without_extremes(seed: u64, overrides: &Overrides) -> Self {
        if overrides.generator == Some(Generator::Programs)
            || overrides.generator.is_none() && overrides.mutant.is_some_and(Mutant::is_of_programs)
        {
            return Self::with_programs(seed, overrides);
        }
        if let Some(features) = overrides.mixed_features(seed) {
            return Self::mixed(seed, overrides, features);
        }
        if overrides.has_capture(seed) {
            return Self::with_capture(seed, overrides);
        }
        let overrides = &overrides.with_feed(seed).with_lost_disk(seed);
        let options = Self::draw(&mut stream(seed, 1), overrides).with_mix(seed, overrides);
        let options = options.with_language(&mut stream(seed, 7), overrides);
        if options.yields_to_changes(seed, overrides) {
            return Self::of_seed(seed, &Overrides { generator: Some(Generator::Reshape), ..*overrides });
        }
        if options.yields_to_programs(seed, overrides) {
            return Self::with_programs(seed, overrides);
        }
        let options = options.with_gc(&mut stream(seed, 8)).with_rot(&mut stream(seed, 11));
        // Island generators target recovery, so they disable ephemeral reads and other ways to avoid conflicts.
        let is_open = !options.generator.has_island();
        let is_ephemeral = is_open && stream(seed, 12).percent(60);
        let spares_laggards = is_open && stream(seed, 13).percent(60);
        let is_privileged = overrides.is_privileged.unwrap_or(stream(seed, 14).percent(60));
        let counts_deps = overrides.counts_deps.unwrap_or(stream(seed, 17).percent(50));
        let sheds = overrides.sheds.unwrap_or(stream(seed, 15).percent(30));
        let key_in_flight_max = if is_open { [0, 1, 2][stream(seed, 16).index(3)] } else { 0 };
        let under_way_max = if is_open { [0, 0, 1, 3][stream(seed, 18).index(4)] } else { 0 };
        let row_cache = [0, 2 << 10, 8 << 10, 1 << 20][stream(seed, 31).index(4)];
        let options = Self { key_in_flight_max, under_way_max, row_cache, reorder: overrides.reorder, ..options };
        let options = Self { has_feed: overrides.has_feed, ..options };
        let options = Self { is_ephemeral, spares_laggards, is_privileged, counts_deps, sheds, ..options };
        let options =
            if options.generator == Generator::Reshape { options.with_changes(seed, overrides) } else { options };
        options.with_clock_faults(&mut stream(seed, 60)).with_bundles(seed, overrides)
    }

    /// Whether the writes to `key` go into the feed.
    pub(crate) fn captures(&self, key: &protocol::Key) -> bool {
        self.has_feed && crate::rows::is_captured(key, (self.group(), self.mixed_tables()))
    }

    /// Whether recovery can starve active transactions, in which case liveness is not checked. Eager recovery, which
    /// real nodes never use, preempts a privileged coordinator that is still working.
    pub(crate) fn recovery_can_starve(&self) -> bool {
        self.is_eager && self.is_privileged
    }

    /// Generates the base parameters of a run.
    pub fn draw(rng: &mut Rng, overrides: &Overrides) -> Self {
        let drawn = match rng.below(100) {
            0..36 => Generator::Island,
            36..44 => Generator::Duel,
            44..52 => Generator::Orphan,
            52..72 => Generator::Swarm,
            72..95 => Generator::Storm,
            _ => Generator::Calm,
        };
        let generator = overrides.generator.unwrap_or(drawn);
        let layout = Layout::DRAWN[rng.index(Layout::DRAWN.len())];
        // Three replicas exercise few recovery branches, so bias island runs towards five.
        let layout = if generator.has_island() && rng.percent(40) { Layout::Five } else { layout };
        let layout = overrides.layout.unwrap_or(layout);
        let mut options = Self::swarm(rng, generator, layout);
        options.mutant = overrides.mutant;
        options.judges = overrides.judges;
        if options.has_island() {
            options.make_island(rng);
        }
        match generator {
            Generator::Duel => options.make_duel(rng),
            Generator::Relapse => {
                options.make_duel(rng);
                (options.crashes, options.sync) = (6 + rng.below(20) as u32, [1, 10, 40][rng.index(3)]);
            }
            Generator::LostDisk => options.make_lost_disk(rng),
            Generator::Orphan => options.make_orphan(rng),
            Generator::Storm => options.make_storm(rng, 4000),
            Generator::Lagging => options.make_lagging(rng),
            Generator::Swarm | Generator::Island | Generator::Calm => {}
            Generator::Reshape | Generator::Quorum | Generator::Mixed | Generator::Capture | Generator::Programs => {}
        }
        options
    }

    /// Generates the garbage-collection parameters from a separate random stream.
    pub(crate) fn with_gc(mut self, rng: &mut Rng) -> Self {
        if self.generator == Generator::Lagging {
            (self.lag, self.period, self.compact_percent) = (0, 1, 100);
            return self;
        }
        self.lag = [0, 40, 200, 1000][rng.index(4)];
        self.period = [1, 20, 100][rng.index(3)];
        self.compact_percent = [0, 20, 100][rng.index(3)];
        self.inquiries_max = [16, 64, 256][rng.index(3)];
        self
    }

    fn with_rot(mut self, rng: &mut Rng) -> Self {
        if self.generator == Generator::Storm {
            let nodes = self.node_ids();
            self.storm.add_rot(rng, &nodes, self.fault_end);
        }
        self
    }

    fn with_clock_faults(mut self, rng: &mut Rng) -> Self {
        if matches!(self.generator, Generator::Storm | Generator::Reshape) {
            let nodes = self.node_ids();
            self.storm.add_clock_faults(rng, &nodes, self.fault_end);
        }
        self
    }

    /// A node's default if the nodes keep the cluster time. Otherwise it is above every error of their system clocks.
    pub(crate) fn max_clock_skew(&self) -> Micros {
        Micros::from_secs(if self.storm.keeps_time { 10 } else { 3600 })
    }

    /// Chooses the workload from a separate random stream, so that the choice does not affect other parameters.
    pub(crate) fn with_language(mut self, rng: &mut Rng, overrides: &Overrides) -> Self {
        let is_drawn = rng.percent(CQL_PERCENT);
        let is_of_language = overrides.mutant.is_some_and(Mutant::is_of_language);
        let is_cql = overrides.work.map_or(is_drawn || is_of_language, |work| work == Work::Cql);
        if is_cql {
            self.language = Language::Cql(Arc::new(Cql::draw(rng, &self)));
        }
        self
    }

    fn swarm(rng: &mut Rng, generator: Generator, layout: Layout) -> Self {
        let is_calm = generator == Generator::Calm;
        let keys = Self::draw_keys(rng, layout);
        let has = |rng: &mut Rng, percent: u32| rng.percent(percent) && !is_calm;
        let drop_percent = if has(rng, 60) { 1 + rng.below(20) as u32 } else { 0 };
        let duplicate_percent = if has(rng, 50) { 15 } else { 0 };
        let slow_percent = if has(rng, 80) { 5 + rng.below(35) as u32 } else { 0 };
        let death_permille = if has(rng, 70) { 5 + rng.below(60) } else { 0 };
        let crashes = if has(rng, 50) { 1 + rng.below(4) as u32 } else { 0 };
        let span = if rng.percent(50) { 4 } else { 11 };
        // Occasionally generate a long run with many transactions per key.
        let is_long = matches!(generator, Generator::Swarm | Generator::Storm) && rng.percent(8);
        Self {
            generator,
            layout,
            language: Language::ListAppend,
            topology: Arc::new(layout.topology()),
            mutant: None,
            quorum_mutant: None,
            features: Features::default(),
            judges: None,
            store_count: [1, 2, 4][rng.index(3)],
            workers: 1,
            has_counters: false,
            has_holds: false,
            has_feed: false,
            has_bundles: false,
            has_old_bundles: false,
            has_busy_workers: false,
            has_wide_bundles: false,
            has_encodings: false,
            has_programs: false,
            has_regions: false,
            has_drivers: false,
            electors: None,
            is_batched: rng.percent(67),
            txn_count: if is_long { 60 + rng.below(140) as u32 } else { 2 + rng.below(span) as u32 },
            client_count: if is_long { 4 + rng.below(12) as u32 } else { 1 + rng.below(4) as u32 },
            keys,
            read_percent: [0, 30, 50][rng.index(3)],
            multi_percent: [20, 50, 90][rng.index(3)],
            drop_percent,
            duplicate_percent,
            slow_percent,
            slow: [60, 200, 600][rng.index(3)],
            base: 1 + rng.below(12),
            sync: rng.below(6),
            death_permille,
            crashes,
            has_permanent_loss: has(rng, 15),
            skew: [0, 20, 200, 1000][rng.index(4)],
            progress: [25, 60, 150, 500][rng.index(4)],
            timeout: [30, 60, 150][rng.index(3)],
            expire: if rng.percent(20) { 100 } else { 1 << 40 },
            deadline: 1500,
            fault_end: if is_calm { 0 } else { 400 + rng.below(1200) },
            is_medium: !rng.percent(10),
            is_fast: !rng.percent(10),
            is_elided: rng.percent(60),
            is_evicted: rng.percent(60),
            is_thrifty: rng.percent(60),
            is_ephemeral: false,
            is_privileged: false,
            counts_deps: false,
            sheds: false,
            spares_laggards: false,
            key_in_flight_max: 0,
            under_way_max: 0,
            row_cache: 1 << 20,
            reorder: 0,
            lag: 1000,
            period: 100,
            compact_percent: 0,
            inquiries_max: 256,
            is_eager: rng.percent(50),
            lag_percent: if has(rng, 70) { [30, 60, 90][rng.index(3)] } else { 0 },
            is_cut: rng.percent(30),
            island: NodeSet::new(),
            hears_bare_quorum: false,
            pause: 60,
            extremes: Extremes::default(),
            storm: Storm::default(),
        }
    }

    fn draw_keys(rng: &mut Rng, layout: Layout) -> u8 {
        if layout.shards().len() == 2 {
            return [0b0101, 0b0111, 0b1111, 0b1101][rng.index(4)];
        }
        let count = 1 + rng.below(3) as u32 + u32::from(rng.percent(30));
        ((1u16 << count.min(4)) - 1) as u8
    }

    fn make_island(&mut self, rng: &mut Rng) {
        let nodes = self.layout.node_count();
        let failures = (nodes as usize - 1) / 2;
        while self.island.len() < failures {
            self.island.insert(NodeId(1 + rng.below(u64::from(nodes)) as u32));
        }
        let is_two = self.layout.shards().len() == 2;
        self.txn_count = 2 + rng.below(3) as u32;
        self.client_count = self.txn_count;
        self.keys = if is_two {
            0b0101
        } else if rng.percent(70) {
            1
        } else {
            3
        };
        (self.lag_percent, self.death_permille, self.drop_percent, self.duplicate_percent) = (0, 0, 0, 0);
        self.slow_percent = [0, 10, 30][rng.index(3)];
        self.slow = [40, 150][rng.index(2)];
        self.progress = [15, 40, 100][rng.index(3)];
        self.timeout = [20, 40][rng.index(2)];
        self.base = 1 + rng.below(4);
        self.sync = rng.below(2);
        (self.crashes, self.has_permanent_loss) = (0, false);
        self.skew = [20, 60, 200][rng.index(3)];
        self.expire = 1 << 40;
        self.read_percent = [0, 0, 30][rng.index(3)];
        self.multi_percent = if is_two { 70 } else { 30 };
        self.fault_end = 300 + rng.below(400);
        self.is_eager = rng.percent(80);
        // Optimisations that omit messages or dependencies can mask recovery bugs, so enable them rarely.
        self.is_elided = rng.percent(25);
        self.is_thrifty = rng.percent(25);
        self.is_fast = rng.percent(97);
    }

    fn make_duel(&mut self, rng: &mut Rng) {
        self.hears_bare_quorum = rng.percent(60);
        let skew = if self.hears_bare_quorum { 60 } else { 200 };
        (self.keys, self.skew, self.read_percent) = (1, skew, 0);
        (self.progress, self.timeout) = (15, 20);
        self.fault_end = 600 + rng.below(600);
    }

    /// Sends Stable only to the readers, so that only a minority knows the decision when the coordinator fails.
    fn make_orphan(&mut self, rng: &mut Rng) {
        (self.keys, self.read_percent, self.is_thrifty, self.is_elided) = (1, 0, true, false);
        self.is_medium = rng.percent(50);
        self.txn_count = 3 + rng.below(2) as u32;
        self.client_count = self.txn_count;
    }

    /// Generates a fault plan and sets the rates of disabled fault classes to zero.
    pub(crate) fn make_storm(&mut self, rng: &mut Rng, span_max: u64) {
        self.fault_end = 400 + rng.below(span_max);
        self.storm = Storm::draw(rng, &self.node_ids(), self.fault_end);
        let rate = |class, rate: u32| if self.storm.has(class) { rate } else { 0 };
        self.drop_percent = rate(FaultClass::Loss, 1 + rng.below(30) as u32);
        self.duplicate_percent = rate(FaultClass::Duplication, 1 + rng.below(20) as u32);
        self.slow_percent = rate(FaultClass::Delay, 5 + rng.below(35) as u32);
        self.lag_percent = rate(FaultClass::Laggards, [30, 60, 90][rng.index(3)]);
        self.death_permille = u64::from(rate(FaultClass::DeadCoordinations, 5 + rng.below(60) as u32));
        // The fault plan already covers crashes and clock skew.
        (self.crashes, self.has_permanent_loss, self.skew) = (0, false, 0);
        self.expire = 1 << 40;
        self.is_evicted = self.is_evicted && !self.storm.has(FaultClass::Eviction);
        // Spread the transactions over the whole fault period.
        self.pause = 2 * self.fault_end * u64::from(self.client_count) / u64::from(self.txn_count);
    }

    /// Uses many transactions on few keys, so that the slow replica always has a backlog.
    fn make_lagging(&mut self, rng: &mut Rng) {
        (self.txn_count, self.client_count) = (150 + rng.below(150) as u32, 8);
        (self.is_elided, self.is_evicted, self.has_permanent_loss, self.expire) = (true, true, false, 1 << 40);
        self.fault_end = 2000 + rng.below(4000);
        self.pause = 2 * self.fault_end * u64::from(self.client_count) / u64::from(self.txn_count);
        let nodes = self.node_ids();
        let fault = Fault::Slow { step: [20, 100, 400][rng.index(3)], ticks: self.fault_end };
        let (node, class) = (nodes[rng.index(nodes.len())], FaultClass::SlowNode);
        self.storm.classes.insert(class);
        self.storm.planned.push(Planned { at: 0, node, fault, class });
    }

    /// Whether nodes are cut off from each other per coordination.
    pub(crate) fn has_island(&self) -> bool {
        self.generator.has_island()
    }

    /// Returns a key's token. With two shards, keys 0 and 1 are in the first. Tokens are spread across the stores.
    pub(crate) fn token_of(&self, key: u32) -> Token {
        let quarter = 1i64 << 62;
        match key {
            0 => Token(-quarter * 2 + 5),
            1 => Token(-quarter + 5),
            2 => Token(5),
            _ => Token(quarter + 5),
        }
    }

    pub(crate) fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.layout.node_count()).map(NodeId).collect()
    }

    pub(crate) fn slices(&self) -> Slices {
        Slices::new(self.store_count)
    }
}
