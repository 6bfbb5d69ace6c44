//! Runs the timekeepers, and injects what a wrong clock has left behind under an older release.
//!
//! T-CLOCK: no jump of the system clocks enters a journal, and no clock error makes a node wait. T-TTL: a quorum table
//! purges no row before every clock has passed its expiry.

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::expiry::ExpiringRows;
use crate::faults::{Leftover, Tail};
use crate::links::LinkFault;
use crate::node::Record;
use crate::options::TICK;
use cluster::time::Message as ClockMessage;
use protocol::message::{BeginInvalidation, CommitInvalidate, Message, Request, Verb};
use protocol::{Ballot, Hlc, NodeId, NodeSet, Route, Scope, TxnId};
use std::collections::BTreeMap;

/// Ticks between the ticks of the timekeepers.
const STEP: u64 = 50;

/// The timekeepers pause once nothing else has happened for this many ticks, so that the event queue can empty.
const IDLE_TICKS: u64 = 600;

/// By how much reservations, restarts and initial offsets may put a logical clock ahead, in microseconds.
const LEAD_MAX: u64 = 20_000_000;

/// After this many microseconds, the cluster time may step to system clocks that have been steady.
const STEADY_AFTER: u64 = 600_000_000;

/// The issuer of leftover ids and ballots. It has been rebuilt or removed since.
const GONE: NodeId = NodeId(99);

pub(super) enum ClockEvent {
    Tick,
    Deliver { from: NodeId, to: NodeId, message: Box<ClockMessage> },
}

pub(super) struct Clocks {
    /// Chooses the fate of the timekeepers' messages, and the targets of leftovers.
    rng: Rng,
    is_ticking: bool,
    /// The time of the last event that the timekeepers did not cause.
    active_at: u64,
    /// The number of [`ClockEvent`]s so far. They never end by themselves, so they are no sign of a livelock.
    pub(super) events: u64,
    /// The highest error that each node's system clock has had.
    errors: BTreeMap<NodeId, u64>,
    /// How far ahead the cluster time may be, because nodes had to take it from wrong clocks or journals.
    excused_lead: u64,
    /// The highest leftover id.
    latest_leftover: Hlc,
    rows: BTreeMap<NodeId, ExpiringRows>,
}

impl Clocks {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: stream(seed, 61),
            is_ticking: false,
            active_at: 0,
            events: 0,
            errors: BTreeMap::new(),
            excused_lead: 0,
            latest_leftover: Hlc(0),
            rows: BTreeMap::new(),
        }
    }
}

impl World<'_> {
    /// Notes that the cluster is active, and lets the timekeepers tick if they have paused.
    pub(super) fn keep_time(&mut self) {
        self.clocks.active_at = self.time;
        if self.options.storm.keeps_time && !std::mem::replace(&mut self.clocks.is_ticking, true) {
            self.after(0, Event::Clock(ClockEvent::Tick));
        }
    }

    pub(super) fn on_clock_event(&mut self, event: ClockEvent) {
        self.clocks.events += 1;
        for node in &self.nodes {
            let error = self.clocks.errors.entry(node.id).or_default();
            *error = node.system(self.time).wall.0.saturating_sub(node.true_time(self.time)).max(*error);
        }
        match event {
            ClockEvent::Tick => {
                for node in self.options.node_ids() {
                    self.tick_clock(node);
                }
                self.clocks.is_ticking = self.time < self.clocks.active_at + IDLE_TICKS * TICK;
                if self.clocks.is_ticking {
                    self.after(STEP, Event::Clock(ClockEvent::Tick));
                }
            }
            ClockEvent::Deliver { from, to, message } => {
                let time = self.time;
                let node = &mut self.nodes[to.0 as usize - 1];
                let system = node.system(time);
                let Some(keeper) = node.keeper.as_mut().filter(|_| node.is_up) else { return };
                if let ClockMessage::Reply(sent_at, reading) = *message
                    && reading.time.is_some()
                    && !keeper.is_confirmed()
                {
                    self.real_time.reply_ages += time - sent_at;
                }
                if let Some(reply) = keeper.on_message(system, &node.clock, from, *message) {
                    self.send_clock(to, from, reply);
                }
            }
        }
    }

    fn tick_clock(&mut self, id: NodeId) {
        let time = self.time;
        let node = &mut self.nodes[id.0 as usize - 1];
        let system = node.system(time);
        let is_paused = node.stall.step.is_none() && node.stall.until > time;
        let Some(keeper) = node.keeper.as_mut().filter(|_| node.is_up && !is_paused) else { return };
        let owners: NodeSet = node.topology.nodes().iter().map(|(node, _)| *node).collect();
        // The fixed layouts have shards, but no ring.
        let voters = if owners.is_empty() { node.topology.voters() } else { owners };
        let was_confirmed = keeper.is_confirmed();
        let time_before = keeper.offsets().time;
        let probe = keeper.tick(system, &node.clock, &voters);
        let is_quiet = probe.is_some() && keeper.probes_only_neighbours();
        let left_out = if is_quiet { cluster::non_neighbours(&node.topology, id) } else { NodeSet::new() };
        let offsets = keeper.offsets();
        let is_outvoted = keeper.status().is_outvoted;
        if (!was_confirmed && offsets.time != time_before) || time > STEADY_AFTER {
            self.excuse_system_clocks(voters.len());
        }
        if self.node(id).clock.reservation_due(offsets.now(system)).is_some() {
            self.sync_soon(id);
        }
        self.check_lead(id);
        let Some(probe) = probe else { return };
        self.counters.add("clock outvoted", is_outvoted.into());
        for peer in self.options.node_ids().into_iter().filter(|peer| *peer != id && !left_out.contains(*peer)) {
            self.send_clock(id, peer, probe);
        }
        let mutant = self.options.mutant;
        let rows = self.clocks.rows.entry(id).or_insert_with(|| ExpiringRows::new(mutant));
        if let Err(verdict) = rows.write_and_purge(offsets.calendar(system).wall, offsets.purge_horizon(system)) {
            self.ghost.violate("T-TTL", format!("{id} {verdict}"));
        }
    }

    /// A node that finds no peer with the time cannot tell a jump of several clocks from a long outage. One wrong
    /// clock is no excuse, unless it is the only one.
    fn excuse_system_clocks(&mut self, voter_count: usize) {
        let mut errors = Vec::from_iter(self.clocks.errors.values().copied());
        errors.sort_unstable_by(|one, other| other.cmp(one));
        let error = errors.get(usize::from(voter_count > 1)).copied().unwrap_or_default();
        self.clocks.excused_lead = self.clocks.excused_lead.max(error);
    }

    fn check_lead(&mut self, id: NodeId) {
        let node = &self.nodes[id.0 as usize - 1];
        let lead = node.clock.highest().0.saturating_sub(node.true_time(self.time));
        // The cluster time slews by a twentieth.
        if lead > self.clocks.excused_lead + self.time / 20 + LEAD_MAX {
            self.ghost.violate("T-CLOCK", format!("{id} has reserved timestamps {} s ahead", lead / 1_000_000));
        }
    }

    fn send_clock(&mut self, from: NodeId, to: NodeId, message: ClockMessage) {
        let is_faulty = self.is_faulty_between(from, to);
        let delay = match self.link_fault(from, to) {
            Some(LinkFault::Cut) => return,
            Some(LinkFault::Held { release, .. }) => release + 1 - self.time / TICK,
            None if is_faulty && self.clocks.rng.percent(self.options.drop_percent) => return,
            None if is_faulty && self.clocks.rng.percent(self.options.slow_percent) => {
                1 + self.clocks.rng.below(self.options.slow)
            }
            None => 1 + self.clocks.rng.below(self.options.base),
        };
        self.after(delay, Event::Clock(ClockEvent::Deliver { from, to, message: Box::new(message) }));
    }

    /// Injects what a clock that was `lead` microseconds ahead has left behind.
    pub(crate) fn leave_over(&mut self, leftover: Leftover, lead: u64) {
        let future = Hlc(self.nodes[0].true_time(self.time) + lead);
        match leftover {
            Leftover::Reservations => {
                self.clocks.excused_lead = self.clocks.excused_lead.max(lead);
                self.restart_all_at(future);
            }
            Leftover::Promise => {
                let Some((id, route)) = self.newest_txn() else { return };
                let ballot = Ballot::new(protocol::Epoch(1), future, GONE);
                self.kill_coordination(id.node(), id, Ballot::ZERO);
                self.tell_all(id, route, Verb::BeginInvalidation(BeginInvalidation { ballot }));
            }
            Leftover::Invalidation => {
                let Some((id, route)) = self.newest_txn() else { return };
                self.clocks.latest_leftover = self.clocks.latest_leftover.max(future);
                let id = TxnId::new(id.epoch(), future, GONE, id.shape());
                self.tell_all(id, route, Verb::CommitInvalidate(CommitInvalidate {}));
            }
        }
    }

    fn restart_all_at(&mut self, reserved: Hlc) {
        for id in self.options.node_ids() {
            if self.node(id).is_up {
                self.unnamed.forget_node(id);
                self.node(id).crash(Tail::Kept);
                self.notify_peers(id);
                let down = 5 + self.clocks.rng.below(100);
                self.after(down, Event::Restart(id));
            }
            self.node(id).log.push(Record::Reserved(reserved));
        }
    }

    fn newest_txn(&self) -> Option<(TxnId, Route)> {
        let mut txns = self.ghost.txns.iter().rev();
        txns.find_map(|(id, txn)| {
            let is_ordinary = id.node() != GONE && id.kind() == protocol::TxnKind::Write;
            Some((*id, txn.route.clone().filter(|_| is_ordinary)?))
        })
    }

    /// Each node gets the request from itself, so the replies reach no other coordinator.
    pub(super) fn tell_all(&mut self, txn_id: TxnId, route: Route, verb: Verb) {
        let message = Message::Request(Request { txn_id, scope: Scope::Full(route), verb });
        for node in self.options.node_ids() {
            let message = Box::new(message.clone());
            self.after(0, Event::Deliver { from: node, to: node, epoch: txn_id.epoch(), message });
        }
    }

    /// Advances the time until the slowest clock has passed every id. Nodes that keep the cluster time must not need it.
    pub(super) fn outwait_clocks(&mut self) {
        let latest = self.nodes.iter().map(|node| node.clock.last().0).max().unwrap_or_default();
        let slowest = self.slowest_clock();
        if self.options.storm.keeps_time && latest > slowest + LEAD_MAX {
            let seconds = (latest - slowest) / 1_000_000;
            self.ghost.violate("T-CLOCK", format!("garbage collection waits {seconds} s for a clock"));
        }
        // A replica keeps an invalidation until its id is in the past, because the id could be proposed until then.
        // The cluster time falls behind an id if the only node that knew the time loses its disk, and all clocks go back.
        let invalidated = self.ghost.latest_invalidated().map_or(0, |id| id.hlc().0);
        let mut latest = latest.max(self.clocks.latest_leftover.0).max(invalidated);
        if !self.options.storm.keeps_time {
            // A clock's last value omits the ids of its workers.
            latest = self.ids.values().map(|id| id.hlc().0).fold(latest, u64::max);
        }
        // A clock that drifts has not got there after one step.
        while self.slowest_clock() < latest {
            self.time += latest - self.slowest_clock();
        }
    }

    fn slowest_clock(&self) -> u64 {
        self.nodes.iter().map(|node| node.now(self.time).wall.0).min().unwrap_or_default()
    }
}
