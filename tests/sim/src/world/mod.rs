//! The discrete-event loop, which advances virtual time and performs the state machines' effects.

mod agents;
mod backup;
mod bounds;
mod capture;
mod changes;
mod checks;
mod clients;
mod clocks;
mod detectors;
mod distances;
mod drivers;
mod encodings;
mod events;
mod faults;
mod feed;
mod gc;
mod heal;
mod link_events;
mod listing;
mod log;
mod messages;
mod outcomes;
mod programs;
mod progress;
mod real_time;
mod rebuild;
mod restore;
mod row_io;
mod salvage;
mod scripts;
mod tables;
mod trace;
mod traps;
mod turns;
mod unnamed;
mod workers;

pub use drivers::Driver;
pub(crate) use heal::Away;
pub(crate) use rebuild::RebuildProcess;
pub(crate) use tables::ints;
pub(crate) use traps::{Death, KillPoint, Trap};

use crate::checker::Rng;
use crate::faults::ClockError;
use crate::ghost::Ghost;
use crate::judge::{End, check_aged_rows, check_restart_equivalence, judge, times_are_unique};
use crate::network::Network;
use crate::node::SimNode;
use crate::options::{Generator, Options, Overrides, TICK};
use crate::report::{Counters, SeedReport, Violation};
use crate::script::Sent;
use crate::tape::{Entries, Tape};
use crate::variation;
use crate::workload::Workload;
use command_store::StoreInput;
use events::{Event, Queued};
use protocol::message::Message;
use protocol::{BatchNumber, ClientOutcome, Effects, NodeId, TxnId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use trace::{Trace, shown, shown_diff};

/// A run that exceeds this base limit plus the per-transaction limit is reported as a livelock.
const EVENTS_MAX: u64 = 200_000;
const EVENTS_PER_TXN_MAX: u64 = 2000;

/// The limit for a transaction holds up to this many nodes. Beyond, it grows with their square, because in a storm every
/// replica checks on a transaction by asking all others.
const EVENTS_NODES: u64 = 7;

/// Each epoch adds to that limit, because its step may wait many seconds for a slow clock while statuses and sync points
/// go on. Epochs that never end are a livelock too.
const EVENTS_PER_EPOCH_MAX: u64 = 20_000;
const EPOCHS_MAX: u64 = 200;

/// The end of the stall of a node that is frozen until further notice.
const FROZEN: u64 = u64::MAX / 4;

/// Attempts at the final read of a key before a liveness violation is reported.
const CLOSING_MAX: u32 = 20;

pub(crate) struct World<'a> {
    pub(crate) options: Options,
    pub(crate) time: u64,
    sequence: u64,
    events: u64,
    queue: BinaryHeap<Reverse<Queued>>,
    pub(crate) nodes: Vec<SimNode>,
    pub(crate) network: Network,
    schedule: Rng,
    /// Chooses how many journal records each compaction deletes.
    compaction: Rng,
    /// Chooses the delays of link notifications. `None` in half of the runs, which deliver no notifications.
    link_events: Option<Rng>,
    /// Chooses the delays of row reads and the times of checkpoints. `None` in half of the runs, which read at once and
    /// checkpoint only for compaction.
    pub(crate) row_io: Option<Rng>,
    pub(crate) workload: Workload,
    pub(crate) ghost: Ghost,
    pub(crate) counters: Counters,
    /// Transaction ids and client outcomes, by operation number.
    pub(crate) ids: BTreeMap<u32, TxnId>,
    pub(crate) answers: BTreeMap<u32, ClientOutcome>,
    backups: backup::Backups,
    capture: Option<Box<capture::Capture<'a>>>,
    listings: listing::Listings,
    consumer: feed::Consumer,
    /// The node being rebuilt and the messages that it has received.
    rebuilding: Option<rebuild::Inbox>,
    /// One for each node; empty unless the topology changes.
    hosts: Vec<agents::Host>,
    changes: changes::Changes,
    /// The quorum and hardened tables, if the run has any.
    pub(crate) tables: Option<Box<crate::hardened::Tables>>,
    mixed: tables::Mixed,
    programs: programs::Programs,
    drivers: drivers::Drivers,
    checks: checks::Checks,
    clocks: clocks::Clocks,
    pub(crate) detectors: detectors::Detectors,
    real_time: real_time::RealTime,
    outcome_queries: outcomes::OutcomeQueries,
    /// Unanswered transactions, by operation number.
    waiting: BTreeMap<u32, clients::Waiting>,
    /// Whether the next operation that begins may be a near read.
    is_next_near: bool,
    unnamed: unnamed::Unnamed,
    /// Every message sent, for scripts.
    pub(crate) sent: Option<Vec<Sent>>,
    pub(crate) tape: Tape,
    /// Number of transactions that each client has started.
    begun: BTreeMap<u32, u32>,
    healing: Option<heal::Healing>,
    progress: progress::Progress,
    pub(crate) traps: traps::Traps,
    trace: Trace<'a>,
    /// Buffers that are empty between events.
    effects: Effects,
    released: Vec<crate::node::Held>,
}

/// Runs one seed to completion. `print`, if given, receives each trace line.
pub fn run_seed(seed: u64, overrides: &Overrides, print: Option<&mut dyn FnMut(&str)>) -> SeedReport {
    if let Some(options) = overrides.quorum_options(seed) {
        return crate::quorum_seeds::run(&options, print);
    }
    match overrides.variation {
        Some(number) => variation::world(seed, number, overrides, print).finish(seed).1,
        None => World::new(seed, Options::of_seed(seed, overrides), print).finish(seed).1,
    }
}

/// Returns an independent generator per purpose, so that extra draws for one purpose do not affect the others.
pub(crate) fn stream(seed: u64, purpose: u64) -> Rng {
    Rng::from_seed(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ purpose.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

impl<'a> World<'a> {
    pub(crate) fn new(seed: u64, options: Options, print: Option<&'a mut dyn FnMut(&str)>) -> Self {
        Self::with_tape(seed, options, Tape::default(), print)
    }

    /// Like [`World::new`], with a tape that records or replays the random decisions.
    pub(crate) fn with_tape(
        seed: u64,
        mut options: Options,
        tape: Tape,
        print: Option<&'a mut dyn FnMut(&str)>,
    ) -> Self {
        if options.generator == Generator::Reshape && tape.is_playing() {
            options.found_again(seed);
        }
        if options.storm.clocks.is_empty() && !tape.is_playing() {
            let mut clocks = stream(seed, 2);
            let mut clock = |_| ClockError { offset: (clocks.below(options.skew + 1) * TICK) as i64, drift: 0 };
            options.storm.clocks = options.node_ids().into_iter().map(&mut clock).collect();
        }
        let clocks = options.storm.clocks.iter().copied().chain(std::iter::repeat(ClockError::default()));
        let nodes = options.node_ids().into_iter().zip(clocks).map(|(id, clock)| SimNode::new(id, &options, clock));
        let mut world = Self {
            time: 0,
            sequence: 0,
            events: 0,
            queue: BinaryHeap::new(),
            nodes: nodes.collect(),
            network: Network::new(stream(seed, 3), &options),
            schedule: stream(seed, 4),
            compaction: stream(seed, 16),
            link_events: (seed.is_multiple_of(2) || tape.is_playing()).then_some(stream(seed, 10)),
            row_io: stream(seed, 33).percent(50).then_some(stream(seed, 32)),
            workload: Workload::new(stream(seed, 5), &options),
            rebuilding: None,
            hosts: Vec::new(),
            changes: changes::Changes::new(seed, &options),
            tables: None,
            mixed: tables::Mixed::new(seed, &options),
            programs: programs::Programs::new(seed, &options),
            drivers: drivers::Drivers::new(seed),
            checks: checks::Checks::new(seed),
            clocks: clocks::Clocks::new(seed),
            detectors: detectors::Detectors::new(seed, &options),
            real_time: real_time::RealTime::default(),
            backups: backup::Backups::new(seed),
            capture: capture::Capture::of_run(seed, &options),
            listings: listing::Listings::new(seed, &options),
            consumer: feed::Consumer::new(seed),
            outcome_queries: outcomes::OutcomeQueries::new(stream(seed, 8)),
            ghost: Ghost::new(options.judges, options.slices(), std::sync::Arc::clone(&options.topology)),
            counters: Counters::default(),
            ids: BTreeMap::new(),
            answers: BTreeMap::new(),
            waiting: BTreeMap::new(),
            is_next_near: false,
            unnamed: unnamed::Unnamed::default(),
            sent: None,
            tape,
            begun: BTreeMap::new(),
            healing: None,
            progress: progress::Progress::default(),
            traps: traps::Traps::default(),
            trace: Trace { hash: seed, shape: 0, print },
            effects: Effects::default(),
            released: Vec::new(),
            options,
        };
        world.plan(&mut stream(seed, 6));
        if world.options.mix().is_none() {
            world.plan_backups(seed);
        }
        world.plan_feed();
        world.plan_sync_points(&mut stream(seed, 9));
        world.found_cluster();
        world.keep_time();
        world
    }

    /// Schedules the first client requests and the faults.
    fn plan(&mut self, faults: &mut Rng) {
        for client in 0..self.workload.client_count() {
            let spread = if self.options.hears_bare_quorum { 6 } else { 40 };
            let delay = self.tape.number(
                || format!("start {client}"),
                0,
                || self.options.start_of(client, faults.below(spread)),
            );
            self.after(delay, Event::Client(client, 0));
        }
        let losses = u32::from(self.options.has_permanent_loss);
        for nth in 0..self.options.crashes + losses {
            let draw = || vec![faults.below(self.options.fault_end), 1 + faults.below(self.nodes.len() as u64)];
            if let [delay, node] = self.tape.decide(|| format!("crash {nth}"), &[], draw)[..] {
                self.after(delay, Event::Crash(NodeId(node as u32), nth >= self.options.crashes));
            }
        }
        // The lists have the table id of the roles, whose key a restore uses and a listing would find.
        if !self.options.has_island() && self.capture.is_none() {
            self.plan_listings();
        }
        self.plan_storm();
        self.plan_drivers();
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut SimNode {
        &mut self.nodes[id.0 as usize - 1]
    }

    /// Returns the number of events processed so far.
    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    fn is_faulty(&self) -> bool {
        self.fault_time() < self.options.fault_end * TICK
    }

    fn after(&mut self, ticks: u64, event: Event) {
        self.at(self.time + ticks * TICK, event);
    }

    fn at(&mut self, time: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse(Queued { time: time.max(self.time), sequence: self.sequence, event }));
    }

    /// Like [`World::finish`], but returns what a replay needs: the decisions, and the options before faults changed them.
    pub(crate) fn finish_for_replay(self, seed: u64) -> (Options, Entries, SeedReport) {
        let options = self.options.clone();
        let (world, report) = self.finish(seed);
        (options, world.tape.into_entries(), report)
    }

    /// Runs to completion and performs the final checks.
    pub(crate) fn finish(mut self, seed: u64) -> (Self, SeedReport) {
        let _sizes = protocol::TinySizes::draw(self.options.extremes.sizes);
        self.trace.say(0, || format!("{:?}", self.options));
        let mut rest = None;
        if self.options.generator == Generator::Storm {
            self.run_storm();
            rest = Some(self.heal());
        } else if self.options.generator == Generator::Reshape {
            self.run_changes();
        } else if self.options.generator == Generator::LostDisk {
            self.lose_and_rebuild_a_disk(seed);
        } else if self.options.has_permanent_loss {
            // Rebuild at a random time, often while transactions that the lost node voted on are still undecided.
            let time = stream(seed, 10).below(2 * self.options.fault_end);
            self.run_until(time * TICK);
            self.rebuild_lost();
        }
        self.run();
        if self.ghost.violation.is_none() {
            self.close();
        }
        let report = SeedReport { rest, ..self.report(seed) };
        (self, report)
    }

    /// Runs until the event queue is empty.
    pub(crate) fn run(&mut self) {
        self.run_until(u64::MAX);
    }

    /// Runs until virtual time `end` or until the event queue is empty.
    pub(crate) fn run_until(&mut self, end: u64) {
        while self.queue.peek().is_some_and(|Reverse(next)| next.time <= end) {
            if !self.take_next() {
                return;
            }
        }
        if end != u64::MAX {
            // Advance over the idle period, because scripts read the current time.
            self.time = self.time.max(end);
        }
    }

    /// Handles the next event. Returns false if there is none, or a check has failed before it.
    fn take_next(&mut self) -> bool {
        let Some(Reverse(Queued { time, event, .. })) = self.queue.pop() else { return false };
        self.time = time;
        self.events += 1;
        if self.events.is_multiple_of(bounds::PERIOD) {
            self.check_bounds();
        }
        if self.events - self.clocks.events - self.mixed.events > self.events_max() {
            self.ghost.report_livelock(format!("the cluster is not quiescent after {} events", self.events));
        }
        let is_clean = self.ghost.violation.is_none();
        if is_clean {
            self.take(event);
        }
        is_clean
    }

    fn events_max(&self) -> u64 {
        let epochs = self.changes.epoch_count().min(EPOCHS_MAX);
        let txns = self.workload.ops.len() as u64
            + self.changes.statement_count
            + self.options.mix().map_or(0, |mix| mix.statements + mix.cells.operations);
        let nodes = (self.nodes.len() as u64).max(EVENTS_NODES);
        let per_txn = EVENTS_PER_TXN_MAX * nodes.pow(2) / EVENTS_NODES.pow(2);
        EVENTS_MAX + per_txn * txns + EVENTS_PER_EPOCH_MAX * epochs
    }

    /// Reads every key, which makes lagging replicas catch up, and then runs the final checks.
    pub(crate) fn close(&mut self) {
        self.time = self.time.max(self.fault_end());
        self.rebuild_lost();
        for key in self.options.key_numbers() {
            let mut tries = 0;
            loop {
                let event = self.events;
                let begun = self.workload.closing_read(&self.options, key, event);
                let number = begun.request.0 as u32;
                let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_up).map(|node| node.id).collect();
                // Rotate through the nodes, because replicas may reject ids from a coordinator with a slow clock as
                // expired.
                let node = up[tries as usize % up.len()];
                self.begin(node, begun);
                self.run();
                tries += 1;
                if self.ghost.violation.is_some() || self.workload.is_ok(number) {
                    break;
                }
                if tries >= CLOSING_MAX && self.options.recovery_can_starve() {
                    break;
                }
                if tries >= CLOSING_MAX {
                    self.ghost.violate("L2", format!("key {key} cannot be read when all faults are over"));
                    break;
                }
            }
        }
        self.finish_feed();
        self.ask_all();
        if self.ghost.violation.is_none() {
            let end = End {
                options: &self.options,
                nodes: &self.nodes,
                workload: &self.workload,
                ids: &self.ids,
                answers: &self.answers,
                range_reads: self.listings.reads(),
                lookups: &self.listings.lookups,
            };
            judge(&end, &mut self.ghost, &mut self.counters);
        }
        self.judge_programs();
        self.judge_drivers();
        self.check_final_gc();
        check_restart_equivalence(&self.options, &self.nodes, &mut self.ghost);
        check_aged_rows(&self.options, &self.nodes, &mut self.ghost);
        if let Some((one, other)) = times_are_unique(&self.ghost) {
            self.ghost.violate("I3", format!("{one} and {other} execute at the same time"));
        }
    }

    fn report(&mut self, seed: u64) -> SeedReport {
        let violation = self.ghost.violation.take();
        if let Some(Violation { checker, verdict }) = &violation {
            self.trace.say(self.time, || format!("VIOLATION {checker}: {verdict}"));
        }
        SeedReport {
            seed,
            events: self.events,
            txns: self.workload.ops.len() as u64,
            trace_hash: self.trace.hash,
            shape_hash: self.trace.shape,
            rest: None,
            counters: std::mem::take(&mut self.counters),
            violation,
        }
    }

    fn take(&mut self, event: Event) {
        let Some(event) = self.unless_postponed(event) else { return };
        match self.held_until(&event) {
            Some(FROZEN..) => return self.changes.parked.push(event),
            Some(until) => return self.at(until, event),
            None => {}
        }
        // The timekeepers cause syncs themselves, by renewing the reservations.
        if !matches!(event, Event::Clock(_) | Event::Detect | Event::Synced(..)) {
            self.keep_detecting();
            self.keep_time();
        }
        match event {
            Event::Clock(event) => self.on_clock_event(event),
            Event::Detect => self.tick_detectors(),
            Event::Deliver { from, to, epoch, message } => {
                if !self.is_taken_by_rebuild(from, to, epoch, &message)
                    && let Some(message) = self.pass_gate(from, to, epoch, *message)
                {
                    self.route_and_run(to, self.reader_of(to, from), |world| world.deliver(from, to, message));
                }
            }
            Event::Agent(node, event) => self.on_agent_event(node, event),
            Event::Change => self.change(),
            Event::StoreTurn(node, incarnation, store) => {
                if self.is_alive(node, incarnation) {
                    let store_state = &mut self.node(node).stores[usize::from(store.0)];
                    store_state.is_turn_queued = false;
                    self.store_turn(node, store);
                }
            }
            Event::CoordinatorTurn(node, incarnation, worker) => {
                if self.is_alive(node, incarnation) {
                    self.node(node).workers[worker].is_turn_queued = false;
                    self.coordinator_turn(node, worker);
                }
            }
            Event::Reduce(node, incarnation, worker, held) => {
                if self.is_alive(node, incarnation) {
                    self.reduce(node, worker, *held);
                }
            }
            Event::Synced(node, incarnation, upto) => {
                if self.is_alive(node, incarnation) {
                    self.synced(node, upto);
                }
            }
            Event::Loaded(node, incarnation, store, id) => {
                if self.is_alive(node, incarnation) {
                    let command = Box::new(self.node(node).load(store, id));
                    self.give_store(node, store, StoreInput::Loaded { txn_id: id, command });
                }
            }
            Event::RowsRead(node, incarnation, store, job) => {
                if self.is_alive(node, incarnation) {
                    self.finish_job(node, store, *job);
                }
            }
            Event::Client(client, generation) => self.client(client, generation),
            Event::Driver(event) => self.on_driver_event(event),
            Event::Crash(node, is_permanent) => self.crash(node, is_permanent),
            Event::Restart(node) => {
                if !self.node(node).is_up && !self.is_kept_down(node) {
                    self.restart(node);
                }
            }
            Event::List => self.list(),
            Event::Fault(at) => self.fault(at),
            Event::Flap(node) => self.flap(node),
            Event::Settle(node) => self.settle(node),
            Event::Compact(node, incarnation, compaction) => {
                if self.is_alive(node, incarnation) {
                    self.step_compaction(node, compaction);
                }
            }
            Event::Ask(number) => self.ask(number),
            Event::Backup(event) => self.on_backup_event(event),
            Event::Capture(event) => self.on_capture_event(*event),
            Event::Feed(event) => self.on_feed_event(event),
            Event::Tables(event) => self.on_table_event(*event),
            Event::Programs(event) => self.on_program_event(event),
            Event::Check(event) => self.on_check_event(event),
            Event::LinkChanged { to, about } => self.on_link_changed(to, about),
        }
    }

    fn is_alive(&self, node: NodeId, incarnation: u32) -> bool {
        let node = &self.nodes[node.0 as usize - 1];
        node.is_up && node.incarnation == incarnation
    }
}

/// Returns the position of the batch after `before`. Each step appends at most one batch.
fn effects_position(before: BatchNumber) -> BatchNumber {
    BatchNumber(before.0 + 1)
}

/// Returns the transactions that a restarted store's conflict index marks as applied.
fn applied_ids(store: &crate::node::SimStore) -> BTreeSet<TxnId> {
    store.machine.applied_ids().into_iter().collect()
}

/// Returns the tape entry name for sending `message`. It uses the operation number, because transaction ids change
/// during shrinking.
fn name_of<'n>(
    ids: &'n BTreeMap<u32, TxnId>,
    from: NodeId,
    to: Option<NodeId>,
    message: &'n Message,
) -> impl FnOnce() -> String + 'n {
    move || {
        let to = to.map_or_else(|| "all".to_owned(), |to| to.to_string());
        let subject =
            message.subject().and_then(|id| ids.iter().find(|(_, known)| protocol::bundle::split_id(**known).0 == id));
        let subject = subject.map_or_else(|| "?".to_owned(), |(number, _)| number.to_string());
        format!("{from}->{to} {} {subject}", message.name())
    }
}
