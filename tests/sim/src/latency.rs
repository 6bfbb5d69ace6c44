//! Measures latency in virtual time while one node is sick, with the timers of a real node.
//!
//! Clients send about 200 requests a second through all nodes, and 30 % of them append to three hot keys. Like a driver,
//! they leave out a node that is down or says that it cannot serve. A message takes 1 or 2 ms, and a sync up to 1 ms.

use crate::checker::Rng;
use crate::faults::FaultClass;
use crate::layout::Layout;
use crate::links::{LinkFault, LinkPeriod};
use crate::node::Stall;
use crate::options::{Detection, TICK};
use crate::report::Counters;
use crate::script::Setting;
use crate::world::{World, stream};
use cluster::detector::{Detector, Finding};
use protocol::{ClientOutcome, NodeId, NodeSet};
use std::collections::BTreeMap;

/// The ticks of load before the fault, at least, and with it.
const HEALTHY_TICKS: u64 = 500;
const FAULT_TICKS: u64 = 8000;

/// The ticks after which a client is told that the outcome is unknown.
const DEADLINE: u64 = 8000;

/// TCP's shortest retransmission timeout, in ticks.
const RETRANSMISSION: u64 = 200;

/// What happens to the sick node, or to the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sickness {
    /// Nothing.
    Healthy,
    /// Its process ends.
    Killed,
    /// Its process stops.
    Frozen,
    /// Its process runs for 200 ms of every second.
    Pausing,
    /// It receives nothing.
    Deaf,
    /// Like `Deaf`, while all messages take 20 ms longer. Recoveries then overlap.
    DeafAndDistant,
    /// Nothing that it sends arrives.
    Mute,
    /// Its link to the next node is cut.
    CutLink,
    /// That link is cut for 600 ms of every 1,200.
    FlappingLink,
    /// Each of its connections waits for a retransmission about once a second.
    LossyLinks,
    /// Its sync does not end.
    HungDisk,
    /// Its syncs take 200 ms.
    SlowSyncs,
    /// Its reads take 200 ms.
    SlowReads,
    /// All messages take 50 ms longer.
    AllDistant,
    /// The syncs, reads and turns of all nodes get slower and slower, until requests queue up.
    AllBusy,
    /// No sync of any node ends.
    AllDisksHung,
}

/// One client request. Times are in ticks.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// Its coordinator.
    pub node: NodeId,
    /// When it was sent, after the start of the fault. Zero if before.
    pub sent_at: u64,
    /// Whether it appends to a hot key.
    pub is_hot: bool,
    /// `None` if it failed.
    pub latency: Option<u64>,
}

/// The result of [`measure`].
#[derive(Debug, Default)]
pub struct Measurement {
    /// The sick node.
    pub sick: NodeId,
    /// All requests.
    pub requests: Vec<Request>,
    /// The nodes that have ever said that they cannot serve.
    pub refusing: NodeSet,
    /// What the node before the sick one tells the operator at the end of the load.
    pub findings: Vec<Finding>,
    /// The counters at the end of the load.
    pub counters: Counters,
}

struct Run {
    world: World<'static>,
    rng: Rng,
    result: Measurement,
    /// For each unanswered operation, its index among the requests and the tick at which it was sent.
    pending: BTreeMap<u32, (usize, u64)>,
}

/// Runs the load beside `sickness`. The `seed` chooses the sick node, the start of the fault and the schedule.
///
/// # Panics
/// If a checker of the ordinary runs finds a violation.
pub fn measure(sickness: Sickness, layout: Layout, has_detector: bool, seed: u64) -> Measurement {
    let setting = Setting { layout, workers: 2, is_privileged: true, has_bundles: true, ..Setting::default() };
    let mut options = Setting { deadline: DEADLINE, ..setting }.options();
    options.keys = u8::MAX;
    options.base = 2;
    options.sync = 1;
    options.row_cache = 0;
    options.is_batched = false;
    options.spares_laggards = true;
    options.key_in_flight_max = 8;
    options.extremes.has_default_timers = true;
    options.extremes.detection = if has_detector { Detection::On } else { Detection::Off };
    let sick = NodeId(1 + (seed % u64::from(layout.node_count())) as u32);
    let mut run = Run {
        world: World::new(seed, options, None),
        rng: stream(seed, 782),
        result: Measurement { sick, ..Measurement::default() },
        pending: BTreeMap::new(),
    };
    run.world.row_io = None;
    for _ in 0..HEALTHY_TICKS + run.rng.below(1000) {
        run.maybe_send(0);
        run.advance();
    }
    // The fault meets the sick node in some phase of a transaction on a hot key.
    run.send(sick, true, 0);
    for _ in 0..=run.rng.below(8) {
        run.advance();
    }
    for elapsed in 0..FAULT_TICKS {
        run.inject(sickness, elapsed);
        run.maybe_send(elapsed);
        run.advance();
    }
    let observer = run.after_sick(layout.node_count() - 1);
    run.result.findings = run.world.detectors.of(observer).map(Detector::findings).unwrap_or_default();
    run.result.counters = run.world.counters.clone();
    run.finish()
}

impl Run {
    fn now(&self) -> u64 {
        self.world.time / TICK
    }

    fn after_sick(&self, steps: u32) -> NodeId {
        NodeId(1 + (self.result.sick.0 - 1 + steps) % self.world.nodes.len() as u32)
    }

    fn maybe_send(&mut self, sent_at: u64) {
        let mut serving = Vec::new();
        for node in self.world.nodes.iter().filter(|node| node.is_up) {
            if self.world.detectors.of(node.id).and_then(Detector::cannot_serve).is_some() {
                self.result.refusing.insert(node.id);
            } else {
                serving.push(node.id);
            }
        }
        assert!(!serving.is_empty(), "all nodes refuse their clients");
        if self.rng.percent(20) {
            let node = serving[self.rng.index(serving.len())];
            let is_hot = self.rng.percent(30);
            self.send(node, is_hot, sent_at);
        }
    }

    fn send(&mut self, node: NodeId, is_hot: bool, sent_at: u64) {
        let number = if is_hot {
            let key = 1 << self.rng.below(3);
            self.world.begin_scripted(node, key, key)
        } else if self.rng.percent(20) {
            self.world.begin_scripted(node, 0, 8 << self.rng.below(5))
        } else {
            self.world.begin_ephemeral_read(node, self.rng.below(8) as u32)
        };
        self.pending.insert(number, (self.result.requests.len(), self.now()));
        self.result.requests.push(Request { node, sent_at, is_hot, latency: None });
    }

    fn advance(&mut self) {
        self.world.run_until(self.world.time + TICK);
        assert_eq!(self.world.ghost.violation, None);
        let now = self.now();
        self.pending.retain(|number, (index, since)| {
            let answer = self.world.answers.get(number);
            if let Some(ClientOutcome::Applied { .. }) = answer {
                self.result.requests[*index].latency = Some(now - *since);
            }
            answer.is_none() && now < *since + DEADLINE
        });
    }

    fn inject(&mut self, sickness: Sickness, elapsed: u64) {
        let sick = self.result.sick;
        let next = self.after_sick(1);
        let nodes = self.world.options.node_ids();
        let peers = nodes.iter().copied().filter(|node| *node != sick);
        let time = self.world.time;
        let end = time + (FAULT_TICKS - elapsed) * TICK;
        match sickness {
            Sickness::Pausing if elapsed.is_multiple_of(1000) => self.world.node(sick).stall.until = time + 800 * TICK,
            Sickness::FlappingLink if elapsed.is_multiple_of(1200) => {
                self.break_links([(sick, next), (next, sick)], LinkFault::Cut, 600);
            }
            Sickness::LossyLinks => {
                for link in peers.flat_map(|peer| [(sick, peer), (peer, sick)]) {
                    if self.rng.below(1000) == 0 {
                        let held = LinkFault::Held { release: self.now() + RETRANSMISSION, copies: 1 };
                        self.break_links([link], held, RETRANSMISSION);
                    }
                }
            }
            Sickness::AllBusy => {
                let ticks = (elapsed / 20).min(100);
                for node in nodes {
                    self.world.detectors.slow_syncs.insert(node, ticks);
                    self.world.detectors.slow_reads.insert(node, ticks / 2);
                    self.world.node(node).stall = Stall { until: end, step: Some(ticks / 5) };
                }
            }
            _ if elapsed > 0 => {}
            Sickness::Healthy | Sickness::Pausing | Sickness::FlappingLink => {}
            Sickness::Killed => self.world.cut_power(sick, 0),
            Sickness::Frozen => self.world.node(sick).stall.until = end,
            Sickness::Deaf => self.break_links(peers.map(|peer| (peer, sick)), LinkFault::Cut, FAULT_TICKS),
            Sickness::DeafAndDistant => {
                self.world.network.distance = 20;
                self.inject(Sickness::Deaf, 0);
            }
            Sickness::Mute => self.break_links(peers.map(|peer| (sick, peer)), LinkFault::Cut, FAULT_TICKS),
            Sickness::CutLink => self.break_links([(sick, next), (next, sick)], LinkFault::Cut, FAULT_TICKS),
            Sickness::HungDisk => self.hang_disks(&[sick], end),
            Sickness::AllDisksHung => self.hang_disks(&nodes, end),
            Sickness::SlowSyncs => self.world.detectors.slow_syncs = [(sick, 200)].into(),
            Sickness::SlowReads => self.world.detectors.slow_reads = [(sick, 200)].into(),
            Sickness::AllDistant => self.world.network.distance = 50,
        }
    }

    fn hang_disks(&mut self, nodes: &[NodeId], until: u64) {
        for node in nodes {
            self.world.node(*node).hung_until = until;
            self.world.node(*node).delayed_until = until;
        }
    }

    fn break_links(&mut self, links: impl IntoIterator<Item = (NodeId, NodeId)>, fault: LinkFault, ticks: u64) {
        let from = self.now();
        let links = links.into_iter().collect();
        let period = LinkPeriod { from, until: from + ticks, fault, links, class: FaultClass::Partition };
        self.world.options.storm.links.push(period);
    }

    /// Ends the fault, waits for the last answers, and runs the final checks.
    fn finish(mut self) -> Measurement {
        self.world.detectors.slow_syncs.clear();
        self.world.detectors.slow_reads.clear();
        self.world.network.distance = 0;
        while !self.pending.is_empty() {
            self.advance();
        }
        if !self.world.node(self.result.sick).is_up {
            self.world.restart(self.result.sick);
        }
        self.world.run();
        self.world.close();
        assert_eq!(self.world.ghost.violation, None);
        self.result
    }
}
