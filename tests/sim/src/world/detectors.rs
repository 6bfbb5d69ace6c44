//! Runs each node's failure detector on the simulated links, syncs and reads, and injects wrong suspicions.

use super::{Event, World, distances, stream};
use crate::checker::Rng;
use crate::links::LinkFault;
use crate::options::{Detection, Options, TICK};
use cluster::detector::{self, Detector, Local, Operations, Probe};
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::{Distances, Micros, NodeId, NodeSet, StoreId, Suspicions};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The detectors pause once nothing else has happened for this many ticks.
const IDLE_TICKS: u64 = 1500;

/// The percentage of a detector's ticks at which wrong suspicions start, and their longest duration in ticks.
const WRONG_PERCENT: u32 = 10;
const WRONG_TICKS: u64 = 400;

/// The detector of one process, and what its host has measured.
struct Host {
    incarnation: u32,
    detector: Detector,
    /// That of the topology whose neighbours the detector has.
    epoch: Option<protocol::Epoch>,
    local: Local,
    sync_started_at: Option<u64>,
    /// The start and the end of each read in flight.
    reads: Vec<(u64, u64)>,
    /// The probes on their way here, with their times of arrival. As events they would outnumber all others.
    probes: Vec<(u64, NodeId, Probe)>,
    /// What the state machines were last told, and until when that stays in force although it is wrong.
    told: Suspicions,
    wrong_until: u64,
}

impl Host {
    fn new(node: NodeId, incarnation: u32) -> Self {
        Self {
            incarnation,
            detector: Detector::new(node),
            epoch: None,
            local: Local::default(),
            sync_started_at: None,
            reads: Vec::new(),
            probes: Vec::new(),
            told: Suspicions::default(),
            wrong_until: 0,
        }
    }

    fn tick(&mut self, time: u64, members: &NodeSet, connected: &NodeSet) -> Vec<(NodeId, Probe)> {
        self.probes.sort_by_key(|(at, ..)| *at);
        for (at, from, probe) in self.probes.extract_if(.., |(at, ..)| *at <= time) {
            self.detector.on_probe(Micros(at), from, probe);
        }
        for (start, end) in self.reads.extract_if(.., |(_, end)| *end <= time) {
            count(&mut self.local.reads, start, end);
        }
        self.local.reads.oldest = Micros(time) - Micros(self.reads.first().map_or(time, |(start, _)| *start));
        self.local.syncs.oldest = Micros(time) - Micros(self.sync_started_at.unwrap_or(time));
        self.detector.tick(Micros(time), members, connected, self.local)
    }
}

fn count(operations: &mut Operations, start: u64, end: u64) {
    operations.count += 1;
    operations.total = operations.total + (Micros(end) - Micros(start));
}

pub(crate) struct Detectors {
    rng: Rng,
    /// Whether the run has link notifications. The replay of a tape takes those from the tape, so only the seed tells.
    sees_links: bool,
    hosts: BTreeMap<NodeId, Host>,
    /// They replace what the detectors have measured.
    distances: BTreeMap<NodeId, Distances>,
    distance_rng: Rng,
    is_ticking: bool,
    active_at: u64,
    /// The ticks that a slow disk adds to each sync and to each read of a node.
    pub(crate) slow_syncs: BTreeMap<NodeId, u64>,
    pub(crate) slow_reads: BTreeMap<NodeId, u64>,
}

impl Detectors {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        Self {
            rng: stream(seed, 781),
            sees_links: seed.is_multiple_of(2),
            hosts: BTreeMap::new(),
            distances: distances::of_run(seed, options),
            distance_rng: stream(seed, 972),
            is_ticking: false,
            active_at: 0,
            slow_syncs: BTreeMap::new(),
            slow_reads: BTreeMap::new(),
        }
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<&Detector> {
        self.hosts.get(&node).map(|host| &host.detector)
    }

    pub(super) fn distances(&self, node: NodeId) -> &Distances {
        self.distances.get(&node).unwrap_or(Distances::NONE)
    }

    /// Records the start of a sync that takes `ticks` on a healthy disk. Returns how long it takes on this one.
    pub(super) fn start_sync(&mut self, node: NodeId, time: u64, ticks: u64) -> u64 {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.sync_started_at = Some(time);
        }
        ticks + self.slow_syncs.get(&node).unwrap_or(&0)
    }

    pub(super) fn end_sync(&mut self, node: NodeId, time: u64) {
        if let Some(host) = self.hosts.get_mut(&node)
            && let Some(start) = host.sync_started_at.take()
        {
            count(&mut host.local.syncs, start, time);
        }
    }

    /// Like [`Self::start_sync`], for a read.
    pub(super) fn start_read(&mut self, node: NodeId, time: u64, ticks: u64) -> u64 {
        let ticks = ticks + self.slow_reads.get(&node).unwrap_or(&0);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.reads.push((time, time + ticks * TICK));
        }
        ticks
    }
}

impl World<'_> {
    /// Notes that the cluster is active, and lets the detectors tick if they have paused.
    pub(super) fn keep_detecting(&mut self) {
        self.detectors.active_at = self.time;
        if self.options.extremes.detection != Detection::Off && !std::mem::replace(&mut self.detectors.is_ticking, true)
        {
            self.at(self.time + detector::TICK.0, Event::Detect);
        }
    }

    pub(super) fn tick_detectors(&mut self) {
        // Like the ticks of the timekeepers, these are no sign of a livelock.
        self.clocks.events += 1;
        // Without link notifications, a dead peer is merely silent.
        let connected = self.nodes.iter().filter(|node| node.is_up || !self.detectors.sees_links);
        let connected: NodeSet = connected.map(|node| node.id).collect();
        for node in self.options.node_ids() {
            self.tick_detector(node, &connected);
        }
        self.detectors.is_ticking = !self.queue.is_empty() && self.time < self.detectors.active_at + IDLE_TICKS * TICK;
        if self.detectors.is_ticking {
            self.at(self.time + detector::TICK.0, Event::Detect);
        }
    }

    fn tick_detector(&mut self, id: NodeId, connected: &NodeSet) {
        let time = self.time;
        let may_err = self.options.extremes.detection == Detection::Erratic && self.is_faulty_between(id, id);
        let node = &self.nodes[id.0 as usize - 1];
        let Detectors { hosts, rng, slow_reads, distances, distance_rng, .. } = &mut self.detectors;
        if !node.is_up || hosts.get(&id).is_some_and(|host| host.incarnation != node.incarnation) {
            hosts.remove(&id);
        }
        if !node.is_up || (node.stall.step.is_none() && node.stall.until > time) {
            return;
        }
        let lacks_distances = !hosts.contains_key(&id) && !distances.is_empty();
        let host = hosts.entry(id).or_insert_with(|| Host::new(id, node.incarnation));
        // The fixed layouts have shards, but no ring.
        let owners: NodeSet = node.topology.nodes().iter().map(|(node, _)| *node).collect();
        let members = owners.union(&node.topology.voters());
        if host.epoch.replace(node.topology.epoch()) != host.epoch {
            host.detector.set_non_neighbours(cluster::non_neighbours(&node.topology, id));
        }
        let probes = host.tick(time, &members, connected);
        if host.detector.wants_trial_reads() && host.reads.is_empty() {
            host.reads.push((time, time + slow_reads.get(&id).unwrap_or(&0) * TICK));
        }
        let mut believed = distances.get(&id).cloned();
        let advice = if may_err && rng.percent(WRONG_PERCENT) {
            self.counters.add("wrong suspicions", 1);
            host.wrong_until = time + rng.below(WRONG_TICKS) * TICK;
            if believed.is_some() {
                believed = distances::draw(distance_rng, &self.options.node_ids()).remove(&id);
            }
            Some(draw_suspicions(rng, id, &members))
        } else if time >= host.wrong_until && host.told != *host.detector.suspicions() {
            self.counters.add("suspicions changed", 1);
            Some(host.detector.suspicions().clone())
        } else {
            lacks_distances.then(Suspicions::default)
        };
        if let Some(advice) = advice {
            let distances = believed.unwrap_or_else(|| advice.distances.clone());
            host.told = advice.clone();
            self.advise(id, &Arc::new(Suspicions { distances, ..advice }));
        }
        for (to, probe) in probes {
            self.send_probe(id, to, probe);
        }
    }

    /// Sets the distances of a node in a script, which has no detectors.
    pub(crate) fn set_distances(&mut self, node: NodeId, distances: Distances) {
        self.detectors.distances.insert(node, distances.clone());
        self.advise(node, &Arc::new(Suspicions { distances, ..Suspicions::default() }));
    }

    fn advise(&mut self, node: NodeId, advice: &Arc<Suspicions>) {
        self.trace.say(self.time, || format!("?? {node} has {advice:?}"));
        for worker in 0..self.node(node).workers.len() {
            self.give_worker(node, worker, CoordinatorInput::Suspicions(Arc::clone(advice)));
        }
        for store in 0..self.options.store_count {
            self.give_store(node, StoreId(store), StoreInput::Suspicions(Arc::clone(advice)));
        }
        if self.has_live_tables() {
            self.with_tables(|tables| tables.give(node, quorum::Input::Suspects(advice.slow_readers.clone())));
            self.with_tables(|tables| tables.give(node, quorum::Input::Distances(advice.distances.clone())));
        }
    }

    fn send_probe(&mut self, from: NodeId, to: NodeId, probe: Probe) {
        let is_faulty = self.is_faulty_between(from, to);
        let fault = self.link_fault(from, to);
        let rng = &mut self.detectors.rng;
        let delay = match fault {
            Some(LinkFault::Cut) => return,
            Some(LinkFault::Held { release, .. }) => release + 1 - self.time / TICK,
            None if is_faulty && rng.percent(self.options.drop_percent) => return,
            None if is_faulty && rng.percent(self.options.slow_percent) => 1 + rng.below(self.options.slow),
            None => 1 + rng.below(self.options.base) + self.network.distance,
        };
        if let Some(host) = self.detectors.hosts.get_mut(&to) {
            host.probes.push((self.time + delay * TICK, from, probe));
        }
    }
}

fn draw_suspicions(rng: &mut Rng, own: NodeId, members: &NodeSet) -> Suspicions {
    let mut draw = |with_own: bool| -> NodeSet {
        members.iter().filter(|node| rng.percent(30) && (with_own || *node != own)).collect()
    };
    let unreachable = draw(false);
    let failed = draw(false);
    let slow_voters = draw(true).union(&unreachable).union(&failed);
    Suspicions {
        unreachable,
        failed,
        slow_readers: draw(true).union(&slow_voters),
        slow_voters,
        distances: Distances::default(),
    }
}
