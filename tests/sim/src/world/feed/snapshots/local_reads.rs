//! Clients that read recent moments through one node while the faults go on.
//!
//! Each is judged as a snapshot that began as long ago as its reply says, by the true time.

use super::{READS_MAX, SnapshotEvent, event};
use crate::checker::Rng;
use crate::hooks::SimHooks;
use crate::list_append::table;
use crate::options::TICK;
use crate::world::{World, stream};
use protocol::message::Reply;
use protocol::{Hlc, Micros, NodeId, NodeSet};
use snapshot::{Moments, Wanted};

/// The percentage of the runs with snapshots that have local reads.
const PERCENT: u32 = 40;

/// The most steps in which a run makes moments, and the most reads of them.
const STEPS_MAX: u64 = 600;
const CLIENTS_MAX: u64 = 25;

/// The node that makes moments.
pub(super) struct LocalReads {
    rng: Rng,
    /// With the incarnation of the node.
    maker: Option<(NodeId, u32, Moments)>,
    steps_left: u64,
    clients_left: u64,
    /// The time and the event of each acknowledgement, in order.
    pub(super) acknowledgements: Vec<(u64, u64)>,
}

impl LocalReads {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: stream(seed, 973), maker: None, steps_left: 0, clients_left: 0, acknowledgements: Vec::new() }
    }

    /// The replicas that `node` knows to have all writes below `at`.
    pub(super) fn holders(&self, node: NodeId, group: u8, at: Hlc) -> NodeSet {
        let maker = self.maker.as_ref().filter(|(maker, ..)| *maker == node);
        maker.map(|(.., moments)| moments.holders(group, at)).unwrap_or_default()
    }

    pub(super) fn take(&mut self, from: NodeId, to: NodeId, reply: &Reply) {
        if let Some((.., moments)) = self.maker.as_mut().filter(|(maker, ..)| *maker == to) {
            moments.take(from, reply.clone());
        }
    }
}

impl World<'_> {
    pub(super) fn plan_local_reads(&mut self) {
        let local = &mut self.consumer.snapshots.local;
        if local.rng.percent(PERCENT) {
            let node = NodeId(1 + local.rng.index(self.nodes.len().min(5)) as u32);
            local.clients_left = CLIENTS_MAX;
            let steps = (self.options.fault_end.max(200) * TICK / self.moment_step()).min(STEPS_MAX);
            self.make_moments(node, steps);
        }
    }

    fn moment_step(&self) -> u64 {
        (self.options.period / 8).max(1) * TICK
    }

    /// Lets `node` make moments for this many steps, of which a period has eight.
    pub(crate) fn make_moments(&mut self, node: NodeId, steps: u64) {
        self.consumer.snapshots.local.steps_left = steps;
        self.after(0, event(SnapshotEvent::Survey(node)));
    }

    fn wanted(&self) -> Wanted {
        Wanted { group: self.options.group(), tables: vec![(table(), 0)] }
    }

    pub(super) fn step_moments(&mut self, node: NodeId) {
        let next = self.time + self.moment_step();
        let local = &mut self.consumer.snapshots.local;
        let Some(steps_left) = local.steps_left.checked_sub(1) else { return };
        local.steps_left = steps_left;
        let maker = local.maker.take();
        self.at(next, event(SnapshotEvent::Survey(node)));
        let state = &self.nodes[node.0 as usize - 1];
        if !state.is_up {
            return;
        }
        let incarnation = state.incarnation;
        let now = state.now(self.time);
        let is_frozen = state.stall.step.is_none() && state.stall.until > self.time;
        if state.clock.reservation_due(now).is_some() {
            self.sync_soon(node);
        }
        let mut moments = match maker {
            Some((_, known, moments)) if known == incarnation => moments,
            _ => Moments::new(Micros(self.options.period * TICK)),
        };
        if !is_frozen {
            // The demand would end between two rare reads.
            moments.find(now, (&self.wanted(), Micros(0)), &protocol::Blames::default(), &SimHooks::with_mutant(None));
            self.with_env(node, |env| moments.advance(env));
        }
        let local = &mut self.consumer.snapshots.local;
        local.maker = Some((node, incarnation, moments));
        if local.clients_left > 0 && !is_frozen && local.rng.below(steps_left + 1) < 2 * local.clients_left {
            let within = (1 + local.rng.below(20 * self.options.period.max(20))) * TICK;
            let reads = 1 + local.rng.below(READS_MAX);
            if let Some(index) = self.read_locally(Micros(within)) {
                self.consumer.snapshots.local.clients_left -= 1;
                // Further pages go through any node.
                self.consumer.snapshots.clients[index].reads_left = Some(reads);
            }
        }
    }

    /// Starts to read all lists at the newest moment, if that is at most `within` old. Returns the index of the client.
    pub(crate) fn read_locally(&mut self, within: Micros) -> Option<usize> {
        let wanted = self.wanted();
        let hooks = SimHooks::with_mutant(self.options.mutant);
        let local = &mut self.consumer.snapshots.local;
        let (node, _, moments) = local.maker.as_mut()?;
        let node = *node;
        let state = &self.nodes[node.0 as usize - 1];
        let Some(recent) = moments.find(state.now(self.time), (&wanted, within), state.topology.blames(), &hooks)
        else {
            self.counters.add("local read: no moment", 1);
            return None;
        };
        assert!(recent.age <= within, "{recent:?} is older than {within:?}");
        self.counters.add("local read", 1);
        let earlier = local.acknowledgements.iter().rfind(|(time, _)| time + recent.age.0 < self.time);
        let began = earlier.map_or(0, |(_, event)| *event);
        let index = self.add_snapshot_client(None, false);
        let client = &mut self.consumer.snapshots.clients[index];
        client.id = recent.point.id;
        client.at = Some(recent.point.at);
        client.began = began;
        self.read_snapshot(index, node);
        Some(index)
    }
}
