//! Injects the planned faults of nodes, journals, clocks and links.

use super::clocks::ClockEvent;
use super::drivers::DriverEvent;
use super::{Event, World};
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::links::LinkFault;
use crate::node::Stall;
use crate::options::TICK;
use protocol::{Mutant, NodeId, StoreId};

impl World<'_> {
    /// Schedules the events of the fault plan.
    pub(super) fn plan_storm(&mut self) {
        let mut storm = std::mem::take(&mut self.options.storm);
        let tape = &mut self.tape;
        storm.planned.retain(|Planned { at, node, class, .. }| tape.keeps(|| format!("fault {class:?} {node} {at}")));
        storm.links.retain(|period| tape.keeps(|| format!("links {:?} {}", period.class, period.from)));
        for class in [FaultClass::ClockOffset, FaultClass::ClockDrift].into_iter().filter(|class| storm.has(*class)) {
            self.counters.add(&class.counter(), 1);
        }
        for (at, planned) in storm.planned.iter().enumerate() {
            self.after(planned.at, Event::Fault(at));
        }
        self.options.storm = storm;
    }

    pub(super) fn fault(&mut self, at: usize) {
        let Planned { node, fault, class, .. } = self.options.storm.planned[at];
        let needs_process = !matches!(class, FaultClass::ClockLeap | FaultClass::FutureRecords);
        if (needs_process && !self.node(node).is_up) || !self.is_faulty() {
            return;
        }
        self.trace.say(self.time, || format!("!! {node}: {class:?}: {fault:?}"));
        let time = self.time;
        let until = |ticks: u64| time + ticks * TICK;
        match fault {
            Fault::Crash { tail, down } => return self.end_node(node, tail, down, class),
            Fault::FailSync { tail, down } => self.node(node).next_sync_fails = Some((tail, down)),
            Fault::Pause(ticks) => {
                // The events of an earlier pause stay deferred until its end, which the checkers must know.
                let stall = &mut self.node(node).stall;
                let earlier = if stall.step.is_none() { stall.until } else { 0 };
                *stall = Stall { until: until(ticks).max(earlier), step: None };
            }
            Fault::HangSync(ticks) => {
                let state = self.node(node);
                state.hung_until = until(ticks);
                state.delayed_until = state.delayed_until.max(state.hung_until);
            }
            Fault::Slow { step, ticks } => {
                let state = self.node(node);
                state.delayed_until = state.delay_end();
                if state.stall.step.is_none() {
                    state.paused_until = state.paused_until.max(state.stall.until);
                }
                state.stall = Stall { until: until(ticks), step: Some(step) };
            }
            Fault::ClockJump(micros) => self.shift_clock(node, micros),
            Fault::Leftover(leftover, lead) => self.leave_over(leftover, lead),
            Fault::Rot(place) => return self.rot(node, place as usize),
        }
        if !matches!(fault, Fault::FailSync { .. }) {
            self.counters.add(&class.counter(), 1);
        }
    }

    /// Crashes `node`, applying `tail` to its unsynced records and discarding its held replies.
    fn end_node(&mut self, node: NodeId, tail: Tail, down: Option<u64>, class: FaultClass) {
        let is_needed = || if self.hosts.is_empty() { self.is_too_many_down() } else { !self.may_lose_disk(node) };
        if down.is_none() && is_needed() {
            return;
        }
        self.counters.add(&class.counter(), 1);
        self.unnamed.forget_node(node);
        self.spoil_log(node, tail);
        let state = self.node(node);
        let unsynced = state.log.len() - state.synced;
        let kept = state.crash(tail);
        state.is_lost = down.is_none();
        self.notify_peers(node);
        if kept > 0 {
            self.counters.add(if kept < unsynced { "log torn" } else { "unsynced log kept" }, 1);
        } else if unsynced > 0 {
            self.counters.add("unsynced log lost", 1);
        }
        if let Some(down) = down {
            self.after(down, Event::Restart(node));
        }
    }

    /// Corrupts a synced record. The node must not vote from an incomplete journal, so it stays down until it is
    /// rebuilt.
    fn rot(&mut self, node: NodeId, place: usize) {
        if self.options.mutant != Some(Mutant::RotTakenForTorn) {
            return self.end_node(node, Tail::Torn(0), None, FaultClass::Rot);
        }
        self.end_node(node, Tail::Torn(0), Some(20), FaultClass::Rot);
        let state = self.node(node);
        state.log.truncate(place % state.log.len().max(1));
        state.synced = state.log.len();
    }

    /// Applies the effect of journal mutants during a power cut.
    pub(super) fn spoil_log(&mut self, node: NodeId, tail: Tail) {
        let mutant = self.options.mutant;
        let state = self.node(node);
        let Tail::Torn(written) = tail else { return };
        if let Some(hollow) = state.not_durable_from {
            state.log.truncate(hollow);
            state.synced = state.synced.min(state.log.len());
        }
        if mutant == Some(Mutant::HolesReplayed) {
            let (synced, mut place) = (state.synced, 0);
            state.log.retain(|_| {
                place += 1;
                place <= synced || written >> ((place - synced - 1) % 63) & 1 == 1
            });
            state.synced = state.log.len();
        }
    }

    /// Whether losing another node permanently could leave a shard without a majority, or a rebuild without its
    /// sources.
    pub(super) fn is_too_many_down(&self) -> bool {
        if self.rebuilding.is_some() {
            return true;
        }
        let down = self.nodes.iter().filter(|node| !node.is_up).count() + 1;
        self.options.topology.shards().iter().any(|shard| down > (shard.nodes().len() - 1) / 2)
    }

    /// Injects a planned sync failure. Returns true if the node crashed.
    pub(super) fn has_failed_sync(&mut self, node: NodeId) -> bool {
        let is_faulty = self.is_faulty();
        let Some((tail, down)) = self.node(node).next_sync_fails.take().filter(|_| is_faulty) else { return false };
        self.trace.say(self.time, || format!("!! {node}: its sync failed"));
        if self.options.mutant == Some(Mutant::FailedSyncTrusted) {
            let state = self.node(node);
            state.not_durable_from = state.not_durable_from.or(Some(state.synced));
            return false;
        }
        self.end_node(node, tail, Some(down), FaultClass::FailedSync);
        true
    }

    /// Returns the node that processes `event`, if any.
    fn actor_of(event: &Event) -> Option<NodeId> {
        match event {
            Event::Deliver { to, .. } | Event::Agent(to, _) | Event::Clock(ClockEvent::Deliver { to, .. }) => Some(*to),
            Event::StoreTurn(node, ..)
            | Event::CoordinatorTurn(node, ..)
            | Event::Reduce(node, ..)
            | Event::Synced(node, ..)
            | Event::Loaded(node, ..) => Some(*node),
            Event::Check(super::checks::CheckEvent::Resume(node, _)) => Some(*node),
            Event::Driver(DriverEvent::Arrive(node, _)) => Some(*node),
            Event::Tables(event) => event.node(),
            Event::Capture(event) => event.node(),
            _ => None,
        }
    }

    /// Returns the time until which `event` is deferred, because its node is stalled or the clients are idle.
    pub(super) fn held_until(&self, event: &Event) -> Option<u64> {
        // Without Accord the tables have nodes of their own.
        if matches!(event, Event::Tables(_)) && !self.has_live_tables() {
            return None;
        }
        let idle = &self.options.extremes.idle;
        if matches!(event, Event::Client(..) | Event::Driver(DriverEvent::Write(_)) | Event::List | Event::Change)
            && idle.contains(&(self.fault_time() / TICK))
        {
            return Some(self.time + idle.end * TICK - self.fault_time());
        }
        let node = &self.nodes[Self::actor_of(event)?.0 as usize - 1];
        if matches!(event, Event::Synced(..)) && node.hung_until > self.time {
            return Some(node.hung_until);
        }
        let stall = node.stall;
        (stall.step.is_none() && stall.until > self.time).then_some(stall.until)
    }

    /// Returns the extra delay of one step on a slow node, in ticks.
    pub(super) fn step_delay(&mut self, node: NodeId) -> u64 {
        let (time, stall) = (self.time, self.node(node).stall);
        stall.step.filter(|_| stall.until > time).map_or(0, |step| self.schedule.below(step + 1))
    }

    /// Returns the ticks until a state machine on `node` runs its next step.
    pub(super) fn turn_delay(&mut self, node: NodeId) -> u64 {
        if self.tape.is_playing() {
            return self.tape.number(|| format!("turn {node}"), 0, || 0);
        }
        let delay = if self.options.is_batched { self.schedule.below(2) } else { 0 } + self.step_delay(node);
        self.tape.number(|| format!("turn {node}"), 0, || delay)
    }

    /// Returns the fault currently active on the link, if any.
    pub(super) fn link_fault(&mut self, from: NodeId, to: NodeId) -> Option<LinkFault> {
        let tick = self.fault_time() / TICK;
        let period = self.options.storm.links.iter().find(|period| period.holds(tick, from, to))?;
        self.counters.add(&period.class.counter(), 1);
        Some(match period.fault {
            LinkFault::Cut => LinkFault::Cut,
            LinkFault::Held { release, copies } => {
                LinkFault::Held { release: release + self.time / TICK - tick, copies }
            }
        })
    }

    /// Randomly evicts a completed command, and checks that the journal reproduces its in-memory state.
    pub(super) fn evict_some(&mut self, node: NodeId, store: StoreId) {
        let permille = self.options.storm.evict_permille;
        if permille == 0 {
            return;
        }
        let machine = &self.nodes[node.0 as usize - 1].stores[usize::from(store.0)].machine;
        let (ids, schedule) = (machine.txn_ids(), &mut self.schedule);
        // The decision is the command's index plus one, or 0 for no eviction.
        let draw = || if schedule.below(1000) < permille { 1 + schedule.below(ids.len() as u64) } else { 0 };
        let place = self.tape.number(|| format!("evict {node} {store}"), 0, draw);
        let Some(id) = (place as usize).checked_sub(1).and_then(|place| ids.get(place)).copied() else { return };
        let known = machine.command(id).cloned();
        if !self.node(node).stores[usize::from(store.0)].machine.evict(id) {
            return;
        }
        self.counters.add(&FaultClass::Eviction.counter(), 1);
        let logged = self.node(node).logged(store, id);
        if known.as_ref() != Some(&logged) {
            self.ghost.violate(
                "T-JRN",
                format!("{id} at {node} {store} is {known:?} in memory but {logged:?} in the journal"),
            );
        }
    }
}
