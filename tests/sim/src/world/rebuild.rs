//! Rebuilds a node that lost its disk, during or after the fault period, while clients keep writing.
//!
//! Like `accordd rebuild`, the state machine knows only its own machine's clock and what the peers send it.

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::faults::FaultClass;
use crate::hooks::SimHooks;
use crate::links::{LinkFault, LinkPeriod};
use crate::list_append::key_of;
use crate::node::{Record, SimNode};
use crate::options::{Language, TICK};
use crate::rows::{SimRows, files_of};
use cluster::{NodeRebuild, Register};
use coordinator::{CoordinatorConfig, Copied, Rebuilt};
use protocol::message::Message;
use protocol::{BatchNumber, Effect, Effects, Epoch, Micros, NodeId, Range, StoreId, Topology};
use std::sync::Arc;

/// Ticks between steps of the rebuild.
const POLL_TICKS: u64 = 25;

/// Number of steps after which the rebuild is reported as stuck.
const POLLS_MAX: u32 = 4000;

/// Steps between the periodic sync points of the other nodes.
const SETTLE_POLLS: u32 = 40;

/// The errors, in seconds, of the clock of a machine that runs a rebuild.
const CLOCK_ERRORS: [i64; 8] = [0, -5, -60, -60, -3600, -86_400, 60, 86_400];

/// The node being rebuilt and its pending messages, each with its sender's epoch.
pub(super) type Inbox = (NodeId, Vec<(Epoch, NodeId, Message)>);

/// A running `accordd rebuild`.
pub(crate) struct RebuildProcess {
    node: NodeId,
    machine: NodeRebuild<SimHooks>,
    /// Microseconds by which its clock differs from that of the lost node.
    clock_error: i64,
    rows: Vec<Copied>,
    polls: u32,
}

impl RebuildProcess {
    /// What it would log at virtual time `time`.
    pub(crate) fn waiting(&self, time: u64) -> String {
        self.machine.waiting(Micros(time)).to_string()
    }
}

impl World<'_> {
    /// Rebuilds the lost node if there is exactly one. A rebuild needs all the other replicas.
    pub(super) fn rebuild_lost(&mut self) {
        let lost: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_lost).map(|node| node.id).collect();
        if let [node] = lost[..] {
            self.rebuild(node, 0);
        }
    }

    /// Loses one disk under load, whatever the replication factor, and rebuilds it on a machine with a wrong clock.
    pub(super) fn lose_and_rebuild_a_disk(&mut self, seed: u64) {
        let mut rng = stream(seed, 51);
        let nodes = self.options.node_ids();
        let node = nodes[rng.index(nodes.len())];
        let lost_at = rng.below(self.options.fault_end);
        let starts_at = lost_at + rng.below(self.options.fault_end);
        if rng.percent(50) {
            self.cut_off_a_peer(&mut rng, node, lost_at, starts_at);
        }
        self.run_until(lost_at * TICK);
        while !self.node(node).is_up && self.ghost.violation.is_none() {
            self.run_until(self.time + TICK);
        }
        self.lose_disk(node);
        self.run_until(starts_at * TICK);
        self.check_progress();
        if !self.only_on(node).is_empty() {
            // A request on a lost key that outlasted the rebuild would find it empty.
            self.run_until(self.time + (2 * self.options.fault_end + self.options.deadline) * TICK);
        }
        self.rebuild(node, CLOCK_ERRORS[rng.index(CLOCK_ERRORS.len())] * 1_000_000);
    }

    /// Makes a peer miss the last transactions of `node`. During the rebuild it at first reaches only that node.
    fn cut_off_a_peer(&mut self, rng: &mut Rng, node: NodeId, lost_at: u64, starts_at: u64) {
        let mut peers = self.options.node_ids();
        peers.retain(|peer| *peer != node);
        let cut = peers.swap_remove(rng.index(peers.len()));
        let from = rng.below(lost_at + 1);
        for (others, until) in [(vec![node], starts_at), (peers, starts_at + rng.below(3000))] {
            let links = others.into_iter().flat_map(|other| [(cut, other), (other, cut)]).collect();
            let period = LinkPeriod { from, until, fault: LinkFault::Cut, links, class: FaultClass::Partition };
            self.options.storm.links.push(period);
        }
    }

    /// The shards that have no replica but `node`.
    fn only_on(&self, node: NodeId) -> Vec<Range> {
        let shards = self.nodes[node.0 as usize - 1].topology.shards().iter();
        shards.filter(|shard| shard.nodes().iter().eq([node])).map(|shard| shard.range).collect()
    }

    /// Ends `node` for good. The clients stop using the keys that only it had.
    pub(crate) fn lose_disk(&mut self, node: NodeId) {
        self.trace.say(self.time, || format!("!! {node} loses its disk"));
        let shards = self.options.topology.shards().iter().filter(|shard| shard.has_voter(node));
        if let Some(factor) = shards.map(|shard| shard.nodes().len()).min() {
            self.counters.add(&format!("disk lost with factor {factor}"), 1);
        }
        self.unnamed.forget_node(node);
        self.cut_power(node, 0);
        self.node(node).is_lost = true;
        self.notify_peers(node);
        let lost = self.only_on(node);
        self.expect_gap(&lost);
        for key in 0..8 {
            if lost.iter().any(|range| range.contains(key_of(key, &self.options).routing)) {
                self.options.keys &= !(1 << key);
            }
        }
    }

    /// Runs a rebuild to its end, with a clock that is off by `clock_error` microseconds, and starts the node.
    pub(super) fn rebuild(&mut self, node: NodeId, clock_error: i64) {
        let mut process = self.start_rebuild(node, clock_error);
        while process.polls < POLLS_MAX {
            self.write_meanwhile(process.polls);
            if self.step_rebuild(&mut process).is_some() || self.ghost.violation.is_some() {
                return;
            }
        }
        self.ghost.violate("L6", format!("{node} cannot be rebuilt: {}", process.waiting(self.time)));
    }

    pub(crate) fn start_rebuild(&mut self, node: NodeId, clock_error: i64) -> RebuildProcess {
        self.counters.add("disk rebuilt", 1);
        self.trace.say(self.time, || format!("++ {node} is rebuilt on an empty disk"));
        // A peer has one connection from each node, and closes that of the lost process when it admits the rebuild.
        self.queue.retain(|queued| !matches!(queued.0.event, Event::Deliver { from, .. } if from == node));
        self.network.held.retain(|(from, ..)| *from != node);
        let topology = self.newest_topology();
        self.node(node).topology = Arc::clone(&topology);
        let config = CoordinatorConfig { topology, ..self.options.coordinator_config(node) };
        let schema = match &self.options.language {
            Language::Reshape(founding) => Some(Register::Schema.key(founding.cluster.metadata.group)),
            Language::ListAppend | Language::Cql(_) => None,
        };
        let hooks = SimHooks::with_mutant(self.options.mutant);
        // The simulated clocks read whole ticks, so a real random number would be less likely to meet their ids.
        let nonce = (self.time + TICK / 2) as u32;
        let mut machine = NodeRebuild::new(config, self.options.language.semantics(), hooks, schema, nonce);
        for peer in self.options.node_ids() {
            machine.on_admitted(peer);
        }
        self.rebuilding = Some((node, Vec::new()));
        RebuildProcess { node, machine, clock_error, rows: Vec::new(), polls: 0 }
    }

    /// The topology that a node without data gets when it asks the running ones.
    fn newest_topology(&self) -> Arc<Topology> {
        let known = self.nodes.iter().filter(|node| node.is_up).map(|node| &node.topology);
        Arc::clone(known.max_by_key(|topology| topology.epoch()).unwrap_or(&self.options.topology))
    }

    /// Gives `message` to the rebuild if it is for the node that is being rebuilt. Returns whether it was.
    pub(super) fn is_taken_by_rebuild(&mut self, from: NodeId, to: NodeId, epoch: Epoch, message: &Message) -> bool {
        let Some((_, inbox)) = self.rebuilding.as_mut().filter(|(node, _)| *node == to) else { return false };
        inbox.push((epoch, from, message.clone()));
        self.trace.say(self.time, || format!("{from}->{to} (rebuild) {}", super::shown(message)));
        true
    }

    /// Runs the cluster for one step of the rebuild. When that ends, starts the node and returns its lost shards.
    pub(crate) fn step_rebuild(&mut self, process: &mut RebuildProcess) -> Option<Vec<Range>> {
        let node = process.node;
        process.polls += 1;
        if process.polls.is_multiple_of(SETTLE_POLLS) && self.hosts.is_empty() {
            for peer in self.options.node_ids() {
                self.after(0, Event::Settle(peer));
            }
        }
        self.run_until(self.time + POLL_TICKS * TICK);
        let messages = self.rebuilding.as_mut().map(|(_, inbox)| std::mem::take(inbox)).unwrap_or_default();
        let newest = self.newest_topology();
        let epoch = process.machine.epoch();
        if newest.epoch() > epoch && messages.iter().any(|(sent_in, ..)| *sent_in > epoch) {
            self.node(node).topology = Arc::clone(&newest);
            process.machine.adopt(newest);
        }
        let time = self.time;
        let mut now = self.node(node).system(time);
        now.wall = Micros(now.wall.0.saturating_add_signed(process.clock_error));
        let mut effects = Effects::default();
        process.machine.step(now, messages, &mut effects);
        for effect in effects.drain() {
            self.perform_rebuild(node, effect);
        }
        process.rows.extend(process.machine.take_copied());
        let rebuilt = process.machine.result().filter(|_| self.ghost.violation.is_none())?;
        if rebuilt.lost != self.only_on(node) {
            self.ghost.violate("L6", format!("the rebuild of {node} reports {:?} as lost", rebuilt.lost));
        }
        // No sync point announces the watermark with which a lost shard starts.
        for part in &rebuilt.restored {
            let lost = part.ranges.iter().filter(|range| rebuilt.lost.contains(range));
            self.ghost.gc_watermarks.extend(lost.map(|range| (*range, part.gc_before)));
        }
        self.rebuilding = None;
        process.rows.extend(rebuilt.gaps.clone());
        self.restart_rebuilt(node, &rebuilt, std::mem::take(&mut process.rows));
        Some(rebuilt.lost)
    }

    fn perform_rebuild(&mut self, node: NodeId, effect: Effect) {
        let Effect::Send { to, message } = effect else {
            return self.ghost.violate("I12", format!("the rebuild of {node} emitted {effect:?}"));
        };
        if let Message::Request(request) = &message {
            let groups = self.node(node).topology.voting_groups(request.txn_id.epoch(), request.scope.keys());
            // Each rebuild is a process of its own.
            let incarnation = u32::MAX - self.counters.get("disk rebuilt") as u32;
            self.ghost.lost_disks.insert(node);
            self.ghost.on_request((node, incarnation), &to, request, &groups);
        }
        for peer in to.iter() {
            self.send(node, peer, &message);
        }
    }

    fn write_meanwhile(&mut self, poll: u32) {
        let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_up).map(|node| node.id).collect();
        let is_due = poll.is_multiple_of(8) && poll < 200 && !up.is_empty();
        if matches!(self.options.language, Language::ListAppend) && is_due {
            let keys = self.options.key_numbers();
            let key = 1 << keys[poll as usize / 8 % keys.len()];
            let begun = self.workload.scripted(&self.options, self.events, key, key);
            self.begin(up[poll as usize / 8 % up.len()], begun);
        }
    }

    fn restart_rebuilt(&mut self, node: NodeId, rebuilt: &Rebuilt, rows: Vec<Copied>) {
        let slices = self.options.slices();
        let options = self.options.clone();
        let old = self.node(node);
        let mut new = SimNode::new(node, &options, old.clock_error);
        new.incarnation = old.incarnation + 1;
        new.topology = Arc::clone(&old.topology);
        let format = options.language.format();
        for (state, store) in new.stores.iter_mut().zip((0..).map(StoreId)) {
            let entries = rows.iter().filter(|(key, _)| slices.store_of(key.routing) == store).cloned();
            state.rows = SimRows::open(&options, store, files_of(&*format, entries));
        }
        new.log = vec![Record::Reserved(rebuilt.reserved)];
        for store in 0..options.store_count {
            if let Some(bound) = rebuilt.lost_before {
                let (id, diff) = command_store::lost(node, &rebuilt.lost, bound);
                new.log.push(Record::Delta(StoreId(store), BatchNumber(0), id, Box::new(diff)));
            }
            for part in &rebuilt.restored {
                let records = command_store::rebuilt(node, &part.ranges, part.gc_before, part.latest);
                let rejecting = command_store::rejecting(node, &part.ranges, rebuilt.reject_before);
                for (id, diff) in records.into_iter().chain([rejecting]) {
                    new.log.push(Record::Delta(StoreId(store), BatchNumber(0), id, Box::new(diff)));
                }
            }
        }
        new.synced = new.log.len();
        new.is_up = false;
        if new.topology.epoch() > Epoch(1) {
            self.ghost.topologies.insert(node, Arc::clone(&new.topology));
        }
        *self.node(node) = new;
        self.reset_agent(node);
        self.ghost.on_rebuilt(node, options.store_count);
        self.restart(node);
    }
}
