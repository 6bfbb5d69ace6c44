//! A random run: clients, a faulty network, crashes and wrong clocks, and at most one change of the cluster.

use super::cluster::{Cluster, Event, Layout, TIMEOUT};
use super::workload::Workload;
use crate::checker::Rng;
use cql_txn::register::RETENTION;
use protocol::{Epoch, Micros, NodeId, NodeSet, Replicas, TxnKind};
use quorum::conditions::Verdict;
use quorum::hardened::Mutant;
use std::collections::BTreeMap;

const TICK: Micros = Micros::from_millis(10);

/// The ticks with faults and clients.
const TICKS: u64 = 800;

/// The cluster must be idle this many seconds after the faults.
const HEALING_MAX: u64 = 300;

/// What one seed has done and found, or the counts of several.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// How often each outcome and fault occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The first violation.
    pub violation: Option<String>,
}

impl Report {
    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        for (what, count) in &other.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Nothing,
    /// The shards get other replicas, again and again.
    Moves,
    /// A node dies for good.
    Loss,
    /// The table of the batches becomes transactional.
    Conversion,
}

struct World {
    rng: Rng,
    cluster: Cluster,
    workload: Workload,
    layout: Layout,
    change: Change,
    /// The events of the cluster, by their time and a unique number.
    scheduled: BTreeMap<(Micros, u64), Event>,
    last_number: u64,
    /// The percentage of messages and outcomes that are lost.
    loss: u32,
    /// No message crosses its border.
    island: NodeSet,
    lost: Option<NodeId>,
}

/// Two or more replicas in each data centre, and at least three in all, so that a majority outlives one.
fn draw_replicas(data_centres: &[u32], rng: &mut Rng) -> NodeSet {
    let least = if data_centres.len() == 1 { 3 } else { 2 };
    let mut replicas = NodeSet::new();
    let mut first = 0;
    for count in data_centres {
        let wanted = replicas.len() + least + rng.index(*count as usize - least + 1);
        while replicas.len() < wanted {
            replicas.insert(NodeId(first + rng.below((*count).into()) as u32));
        }
        first += count;
    }
    replicas
}

/// Runs one seed.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Report {
    let mut rng = Rng::from_seed(seed);
    let data_centres = [&[3][..], &[5], &[2, 2], &[3, 3]][rng.index(4)].to_vec();
    let replicas = [(); 2].map(|()| draw_replicas(&data_centres, &mut rng));
    let layout = Layout { data_centres, replicas };
    let mut world = World {
        cluster: Cluster::new(&layout, mutant),
        workload: Workload::default(),
        layout,
        change: [Change::Nothing, Change::Moves, Change::Loss, Change::Conversion][rng.index(4)],
        scheduled: BTreeMap::new(),
        last_number: 0,
        loss: [0, 1, 5][rng.index(3)],
        island: NodeSet::new(),
        lost: None,
        rng,
    };
    let violation = world.storm().and_then(|()| world.heal()).err();
    Report { counts: world.workload.counts, violation }
}

impl World {
    fn count(&mut self, what: &'static str, count: u64) {
        *self.workload.counts.entry(what).or_default() += count;
    }

    fn any_of(&mut self, nodes: &NodeSet) -> Option<NodeId> {
        nodes.iter().nth(self.rng.index(nodes.len()))
    }

    fn storm(&mut self) -> Result<(), String> {
        let change_at = TICKS / 4 + self.rng.below(TICKS / 2);
        for tick in 0..TICKS {
            if self.rng.percent(3) {
                self.inject_fault();
            }
            match self.change {
                Change::Moves => self.advance_move(true),
                Change::Loss if tick == change_at => self.lose_node(),
                Change::Conversion if tick == change_at => {
                    self.cluster.convert();
                    self.workload.is_converted = true;
                    self.count("conversions", 1);
                }
                _ => {}
            }
            let running = self.cluster.running();
            if self.workload.in_flight() < 8
                && self.rng.percent(30)
                && let Some(node) = self.any_of(&running)
            {
                self.workload.start(&mut self.cluster, node, &mut self.rng);
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Performs the events of one tick.
    fn tick(&mut self) -> Result<(), String> {
        let end = self.cluster.time + TICK;
        loop {
            self.workload.collect(&mut self.cluster)?;
            for event in std::mem::take(&mut self.cluster.events) {
                self.disturb(event);
            }
            let Some(next) = self.scheduled.first_entry().filter(|next| next.key().0 < end) else { break };
            self.cluster.time = self.cluster.time.max(next.key().0);
            match next.remove() {
                Event::Message { from, to, .. } if self.island.contains(from) != self.island.contains(to) => {}
                event => self.cluster.perform(event),
            }
        }
        self.cluster.pass(Micros(end.0 - self.cluster.time.0));
        self.workload.collect(&mut self.cluster)
    }

    fn schedule(&mut self, event: Event) {
        let delay_max = if self.rng.percent(3) { 2 * TIMEOUT.0 } else { TICK.0 };
        self.last_number += 1;
        self.scheduled.insert((self.cluster.time + Micros(self.rng.below(delay_max)), self.last_number), event);
    }

    /// Schedules a new event, or what a fault makes of it.
    fn disturb(&mut self, event: Event) {
        let is_hit = self.rng.percent(self.loss);
        match event {
            Event::Message { .. } if is_hit => {}
            Event::Transaction { node, run, ticket, transaction } if is_hit => {
                let is_of_log = transaction.body.kind == cql_txn::BLOB_LATE_WRITE;
                let verdict = if self.rng.percent(50) { Verdict::Unknown } else { Verdict::Invalidated };
                // Recovery may execute it later, and its coordinator does not hear of that.
                if verdict == Verdict::Unknown && transaction.kind == TxnKind::Write && self.rng.percent(70) {
                    self.schedule(Event::Transaction { node, run: u64::MAX, ticket, transaction });
                }
                self.schedule(Event::Verdict { node, run, ticket, is_of_log, verdict });
            }
            event => self.schedule(event),
        }
    }

    fn crash(&mut self, node: NodeId) {
        let replayed = self.cluster.node(node).map_or(0, |node| node.counts().batches_replayed);
        self.count("batches that were replayed", replayed);
        self.workload.abandon(node);
        self.cluster.stop(node);
    }

    fn lose_node(&mut self) {
        let node = NodeId(self.rng.index(self.cluster.hosts.len()) as u32);
        self.crash(node);
        self.lost = Some(node);
        self.count("lost nodes", 1);
    }

    fn restart_all(&mut self) {
        for node in self.cluster.nodes().without(&self.cluster.running()).iter() {
            if Some(node) != self.lost {
                self.cluster.start(node);
            }
        }
    }

    fn inject_fault(&mut self) {
        let node = NodeId(self.rng.index(self.cluster.hosts.len()) as u32);
        match self.rng.below(10) {
            0 | 1 => {
                self.crash(node);
                self.count("crashes", 1);
            }
            2 => {
                let local = self.cluster.data_centres[0].clone();
                self.island = if self.rng.percent(50) { local } else { NodeSet::from_iter([node]) };
                self.count("partitions", 1);
            }
            3 => {
                let most = [100_000, 30_000_000, 3_600_000_000][self.rng.index(3)];
                self.cluster.skew(node, self.rng.below(2 * most).cast_signed() - most.cast_signed());
                self.count("clock jumps", 1);
            }
            // Idle registers expire when Accord's clock leaps, and ephemeral reads lag when it falls back.
            4 => self.cluster.accord_skew += self.rng.below(4 * RETENTION).cast_signed() - RETENTION.cast_signed(),
            _ => {
                self.island = NodeSet::new();
                self.restart_all();
                self.cluster.connect(&self.island);
            }
        }
        // The nodes do not notice every fault at once.
        if self.rng.percent(50) {
            self.cluster.connect(&self.island);
        }
    }

    /// Takes the next step of a move once every node has adopted the last. A new move begins only if it `may_begin`.
    fn advance_move(&mut self, may_begin: bool) {
        let cluster = &mut self.cluster;
        let has_adopted = |node: NodeId| {
            let known = cluster.hosts[node.0 as usize].topology.as_ref();
            cluster.node(node).is_none() || known.is_some_and(|known| known.epoch() == cluster.epoch)
        };
        if !cluster.nodes().iter().all(has_adopted) {
            return;
        }
        let next = Epoch(cluster.epoch.0 + 1);
        let has_merged =
            |node| cluster.node(node).and_then(|of| of.streamed()).is_some_and(|of| of.0 == cluster.moving);
        let pending = cluster.shards.iter().filter_map(|shard| shard.latest().pending.as_ref());
        let is_merged = pending.flat_map(|replicas| replicas.nodes.iter()).all(has_merged);
        let has_history = cluster.shards[0].placements.len() > 1;
        let is_moving = cluster.shards[0].is_moving();
        if !has_history && if is_moving { !is_merged } else { !may_begin } {
            return;
        }
        for shard in &mut cluster.shards {
            let mut placement = shard.latest().clone();
            if has_history {
                shard.placements.clear();
            } else if let Some(pending) = placement.pending.take() {
                placement.since = next;
                placement.current = pending;
                cluster.moving = Epoch(0);
            } else {
                placement.since = next;
                placement.pending = Some(Replicas::of(draw_replicas(&self.layout.data_centres, &mut self.rng)));
                cluster.moving = next;
            }
            shard.placements.push(placement);
        }
        cluster.epoch = next;
        let adoptions = Vec::from_iter(cluster.nodes().iter().map(Event::Adopt));
        cluster.events.extend(adoptions);
        self.count("moves", u64::from(is_moving && !has_history));
    }

    fn heal(&mut self) -> Result<(), String> {
        self.loss = 0;
        self.island = NodeSet::new();
        self.restart_all();
        self.cluster.connect(&self.island);
        for _ in 0..100 {
            self.tick()?;
        }
        // Until now, the checks of the levels had to count the acknowledgements that it gave before it died.
        if let Some(node) = self.lost {
            self.cluster.lose(node);
        }
        self.cluster.events.extend(std::mem::take(&mut self.scheduled).into_values());
        let mut idle_for = 0;
        for _ in 0..HEALING_MAX {
            self.advance_move(false);
            self.cluster.settle(1);
            self.workload.collect(&mut self.cluster)?;
            let is_empty = |node| self.cluster.node(node).is_none_or(|node| node.counts().batches_held == 0);
            let is_placed = self.cluster.shards.iter().all(|shard| !shard.is_moving() && shard.placements.len() == 1);
            idle_for = if is_placed && self.cluster.nodes().iter().all(is_empty) { idle_for + 1 } else { 0 };
            // Hints are delivered once a second.
            if idle_for == 3 {
                self.workload.check(&mut self.cluster, self.lost)?;
                for node in self.cluster.nodes().iter() {
                    self.crash(node);
                }
                return Ok(());
            }
        }
        Err("a batch log does not empty, or a move does not end".to_owned())
    }
}
