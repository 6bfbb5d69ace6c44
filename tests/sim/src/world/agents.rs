//! Runs each node's cluster agent and performs its effects.

mod adoption;
mod checks;
mod disk;
mod maintenance;

use super::{Event, World};
use crate::hooks::SimHooks;
use crate::links::LinkFault;
use crate::options::{Language, TICK};
use crate::reshape::Founding;
use cluster::{Agent, Effect, Gate, Input, Job, Local, Pressure, Register, Stored};
use command_store::StoreInput;
use coordinator::{CatchUpStatus, CoordinatorInput};
use cql_txn::Schema;
use protocol::message::Message;
use protocol::{Bytes, Epoch, Key, Micros, NodeId, SOLE_ENTRY, StoreId, StoreReport};
use std::collections::BTreeMap;
use std::sync::Arc;

/// In ticks: the interval between an agent's steps and between its statuses, and the silence that allows fencing.
const STEP: u64 = 20;
const HEARTBEAT: u64 = 60;
const FENCE_AFTER: u64 = 400;

/// A node starts sync points in one of this many steps.
const SETTLE_STEPS: u64 = 5;

/// A node's agent and what it has persisted.
pub(super) struct Host {
    pub(super) agent: Agent<SimHooks>,
    pub(super) stored: Stored,
    config: cluster::Config,
    gate: Gate<(NodeId, Message)>,
    /// The schema of the node's clients.
    pub(super) published: Arc<Schema>,
    /// Whether the agent has had its first report, which enables it.
    pub(super) has_leases: bool,
    /// Whether some effects of a step are still to be performed. One of them may step the agent again.
    is_stepping: bool,
    /// The pressure on the node's journal when it was last measured.
    pub(super) pressure: Pressure,
    /// While set, the node cannot store the metadata or the schema.
    pub(super) cannot_persist: bool,
    /// If set, the next page that outdates a row of `lists.cells` fails before its entries are merged.
    pub(super) loses_page_of_cells: bool,
    erasing: Option<Job>,
    maintenance: maintenance::Maintenance,
    /// When the agent last got a status of each peer, or else when it started.
    heard_at: BTreeMap<NodeId, u64>,
    /// Until when each store leaves a new topology in its inbox.
    adopts_at: BTreeMap<StoreId, u64>,
}

pub(super) enum AgentEvent {
    /// The periodic step of this incarnation.
    Step(u32),
    Input(Box<Input>),
    /// An effect of this incarnation reaches the disk.
    Disk(u32, Box<Effect>),
    /// A job of this incarnation has failed halfway.
    Failed(u32, Job),
}

impl World<'_> {
    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[node.0 as usize - 1]
    }

    pub(super) fn founding(&self) -> &Founding {
        let Language::Reshape(founding) = &self.options.language else { unreachable!("only these runs have agents") };
        founding
    }

    /// Starts all agents. Nodes that are not members run too, and coordinate transactions like any other.
    pub(super) fn found_cluster(&mut self) {
        let Language::Reshape(founding) = &self.options.language else { return };
        let (cluster, schema) = (Arc::clone(&founding.cluster), Arc::clone(&founding.schema));
        let stored = Stored { cluster, schema, progress: cluster::Progress::default(), drops: Default::default() };
        self.hosts = self.options.node_ids().into_iter().map(|node| self.new_host(node, stored.clone())).collect();
        self.options.node_ids().into_iter().for_each(|node| self.start_agent(node));
        if self.options.has_moves() {
            self.after(1, Event::Change);
        }
    }

    fn new_host(&self, node: NodeId, stored: Stored) -> Host {
        let ticks = |ticks: u64| Micros(ticks * TICK);
        let config = cluster::Config {
            node,
            heartbeat: ticks(HEARTBEAT * self.founding().slowness),
            fence_after: ticks(FENCE_AFTER * self.founding().slowness),
            stream_rate: 100_000,
            stream_flush: 1000,
            sync_point: (ticks(self.options.lag), ticks(self.options.period)),
            // Copysets exist for bundles. The other runs cover the tokens of clusters without them.
            copysets: self.options.has_bundles.then_some(cluster::Copysets { workers: 1, is_requested: true }),
        };
        let (gate, published) = (Gate::new(stored.cluster.epoch()), Arc::clone(&stored.schema));
        Host {
            agent: Agent::new(config.clone(), stored.clone(), SimHooks::with_mutant(self.options.mutant)),
            stored,
            config,
            gate,
            published,
            has_leases: false,
            is_stepping: false,
            pressure: Pressure::Low,
            cannot_persist: false,
            loses_page_of_cells: false,
            erasing: None,
            maintenance: maintenance::Maintenance::default(),
            heard_at: self.options.node_ids().into_iter().map(|peer| (peer, self.time)).collect(),
            adopts_at: BTreeMap::new(),
        }
    }

    /// Starts the agent of a node that has just replayed its journal.
    pub(super) fn start_agent(&mut self, node: NodeId) {
        let Some(stored) = self.hosts.get(node.0 as usize - 1).map(|host| host.stored.clone()) else { return };
        // As in a real node, the replayed rows may have a newer schema than the file, and no write will announce it again.
        let replayed = self.replayed_schema(node).filter(|schema| schema.version > stored.schema.version);
        let schema = replayed.map_or_else(|| Arc::clone(&stored.schema), Arc::new);
        let host = self.new_host(node, Stored { schema, ..stored.clone() });
        *self.host(node) = Host { stored, ..host };
        self.reset_topologies(node);
        self.start_tables_of(node);
        let incarnation = self.node(node).incarnation;
        self.on_agent_event(node, AgentEvent::Step(incarnation));
    }

    fn replayed_schema(&self, node: NodeId) -> Option<Schema> {
        let index = node.0 as usize - 1;
        let key = Register::Schema.key(self.hosts[index].stored.cluster.metadata.group);
        let store = self.options.slices().store_of(key.routing);
        let value = self.nodes[index].stores[usize::from(store.0)].rows.partition(&key).0.remove(SOLE_ENTRY)?;
        Schema::newest(Some(&self.hosts[index].stored.schema), &value).expect("a valid schema")
    }

    pub(super) fn on_agent_event(&mut self, node: NodeId, event: AgentEvent) {
        match event {
            AgentEvent::Input(input) => self.step_agent(node, Some(*input)),
            AgentEvent::Disk(incarnation, effect) if self.is_alive(node, incarnation) => self.reach_disk(node, *effect),
            AgentEvent::Failed(incarnation, job) if self.is_alive(node, incarnation) => {
                self.step_agent(node, Some(Input::Done(job, false)))
            }
            AgentEvent::Step(incarnation) if self.is_alive(node, incarnation) && !self.changes.is_over => {
                self.step_agent(node, None);
                let step = STEP * self.founding().slowness;
                if (self.time / TICK / step).is_multiple_of(SETTLE_STEPS) {
                    self.maintain(node);
                    self.measure_pressure(node);
                }
                self.after(step, Event::Agent(node, AgentEvent::Step(incarnation)));
            }
            AgentEvent::Step(_) | AgentEvent::Disk(..) | AgentEvent::Failed(..) => {}
        }
    }

    pub(super) fn step_agent(&mut self, node: NodeId, input: Option<Input>) {
        let index = node.0 as usize - 1;
        let state = &self.nodes[index];
        if self.hosts.is_empty() || !state.is_up || self.changes.is_over {
            return;
        }
        let shares_links = self.is_upgraded(node);
        let others_streamed = self.tables_streamed(node);
        let rebuilt = self.checks.rebuilds.get(&node).copied();
        let hides_loss = self.changes.hides_losses;
        let host = &mut self.hosts[index];
        let report = || {
            let stores = state.stores.iter().map(|store| store.machine.report()).reduce(StoreReport::join);
            let mut stores = stores.unwrap_or_default();
            stores.unmarked_loss.take_if(|_| hides_loss);
            Local {
                stores,
                is_enabled: true,
                shares_links,
                rebuilt,
                awaited_sync: state.is_syncing.then_some(state.synced as u64),
                is_able: true,
                is_behind: matches!(state.workers[0].coordinator.catch_up_status(), CatchUpStatus::Behind { .. }),
                pressure: host.pressure,
                others_streamed,
            }
        };
        // As in a real node, a peer's status meets the last report of the stores and not a fresh one.
        let local = match &input {
            Some(Input::Message(from, cluster::Message::Status(_) | cluster::Message::Heartbeat(..))) => {
                host.heard_at.insert(*from, self.time);
                None
            }
            Some(Input::Message(_, cluster::Message::Links(_))) => None,
            _ => Some(Input::Local(report())),
        };
        host.has_leases |= local.is_some();
        let distances = self.detectors.distances(node);
        let distances = (input.is_none() && !distances.is_empty()).then(|| Input::Distances(distances.clone()));
        let inputs = local.into_iter().chain(distances).chain(input);
        let was_stepping = std::mem::replace(&mut host.is_stepping, true);
        for effect in host.agent.step(state.now(self.time), &state.clock, inputs) {
            if self.node(node).is_up {
                self.perform_agent(node, effect);
            }
        }
        self.hosts[index].is_stepping = was_stepping;
        self.check_schema_lease(node);
    }

    fn perform_agent(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Send(to, message) => to.iter().for_each(|to| self.gossip(node, to, &message)),
            Effect::Request(to, message) => to.iter().for_each(|to| self.send(node, to, &message)),
            Effect::Adopt(cluster) => self.adopt(node, &cluster),
            Effect::Drop(mut dropped) => {
                if self.options.has_feed {
                    dropped.captured.clone_from(&dropped.live);
                }
                self.give_stores(node, || StoreInput::Dropped(dropped.clone()));
            }
            Effect::Publish(schema) => {
                self.host(node).published = schema;
                self.follow_schema(node);
            }
            Effect::ProgressCheck(check) => {
                self.counters.add("progress checked for stranded replicas", 1);
                self.give_coordinator(node, CoordinatorInput::ProgressCheck(check));
            }
            Effect::SyncPoint(ranges) => self.give_coordinator(node, CoordinatorInput::SyncPointFor(ranges)),
            Effect::Propose(job, proposal) => {
                self.check_proposal(node);
                self.propose(node, job, proposal);
            }
            Effect::Answer(_, result) => {
                self.counters.add(if result.is_ok() { "change accepted" } else { "change refused" }, 1)
            }
            Effect::Agreed(waiter) if waiter & super::capture::CALL != 0 => self.on_call_agreed(waiter),
            Effect::Agreed(version) => self.on_agreed(node, version),
            Effect::Stuck(why) => self.ghost.violate("T-META", format!("{node} is stuck: {why}")),
            Effect::Ingest(..)
            | Effect::Erase(..)
            | Effect::Persist(..)
            | Effect::SaveProgress(..)
            | Effect::SaveDrops(..)
            | Effect::Flush(_) => self.start_job(node, effect),
        }
    }

    fn gossip(&mut self, from: NodeId, to: NodeId, message: &cluster::Message) {
        let is_faulty = self.is_faulty_between(from, to);
        let deliveries = match self.link_fault(from, to) {
            Some(LinkFault::Cut) => Vec::new(),
            Some(LinkFault::Held { release, copies }) => vec![release + 1 - self.time / TICK; copies as usize],
            None => self.changes.network.plain_deliveries(&self.options, is_faulty),
        };
        for delay in deliveries {
            self.after(delay, Event::Agent(to, AgentEvent::Input(Box::new(Input::Message(from, message.clone())))));
        }
    }

    fn give_stores(&mut self, node: NodeId, input: impl Fn() -> StoreInput) {
        (0..self.options.store_count).for_each(|store| self.give_store(node, StoreId(store), input()));
    }

    /// Returns `message` unless it must wait for its epoch.
    pub(super) fn pass_gate(&mut self, from: NodeId, to: NodeId, epoch: Epoch, message: Message) -> Option<Message> {
        if self.hosts.is_empty() {
            return Some(message);
        }
        let passed = self.host(to).gate.pass(epoch, 1, 0, (from, message));
        if passed.is_none() {
            self.counters.add("message held for its epoch", 1);
            self.step_agent(to, Some(Input::Ahead(from)));
        }
        passed.map(|(_, message)| message)
    }

    /// Tells the agent of the writes to the metadata and the schema.
    pub(super) fn watch_registers(&mut self, node: NodeId, writes: &[(Key, Bytes)]) {
        let Some(group) = self.hosts.first().map(|host| host.stored.cluster.metadata.group) else { return };
        for register in Register::ALL {
            for (_, value) in writes.iter().filter(|(key, _)| *key == register.key(group)) {
                self.after(0, Event::Agent(node, AgentEvent::Input(Box::new(Input::Written(register, value.clone())))));
            }
        }
    }
}
