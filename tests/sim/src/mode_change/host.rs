//! Runs a node with two slices and its copier, and performs their effects.

use super::accord::{Requester, Txn};
use super::moves::Metadata;
use super::world::{Event, Waiter, World, nodes};
use crate::hardened::Store;
use cql_txn::Schema;
use protocol::{Bytes, Micros, NodeId, NodeSet};
use quorum::conditions::{self, Conditions};
use quorum::message::Message;
use quorum::mode_change::{Copier, Routes, Task, TaskResult, View};
use quorum::{Config, Done, Effect, Input, Node, Outcome, Slices, Submission};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How long a coordinator waits for replicas, and holds a statement.
pub(super) const TIMEOUT: Micros = Micros::from_millis(400);

const SLICES: usize = 2;

/// What is wrong with a running node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Faults {
    pub(super) is_isolated: bool,
    /// It loses the messages that it sends.
    pub(super) is_mute: bool,
    pub(super) misses_schemas: bool,
    pub(super) persists_nothing: bool,
    pub(super) is_copier_paused: bool,
    /// It gets no status from this node, although they are connected.
    pub(super) unheard: Option<NodeId>,
}

pub(super) struct Process {
    pub(super) slices: Vec<Node>,
    pub(super) schema: Arc<Schema>,
    pub(super) routes: Routes,
    pub(super) conditions: Conditions,
    copier: Copier,
    has_task: bool,
}

pub(super) struct Host {
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
    pub(super) faults: Faults,
    store: Store,
    /// By target and number.
    hints: BTreeMap<(NodeId, u64), Bytes>,
    pub(super) persisted: Arc<Schema>,
    pub(super) metadata: Metadata,
    pub(super) is_incomplete: bool,
}

impl Host {
    pub(super) fn new(schema: &Arc<Schema>, metadata: &Metadata) -> Self {
        Self {
            process: None,
            incarnation: 0,
            faults: Faults::default(),
            store: Store::default(),
            hints: BTreeMap::new(),
            persisted: Arc::clone(schema),
            metadata: metadata.clone(),
            is_incomplete: false,
        }
    }

    pub(super) fn holds_batches(&self) -> bool {
        self.process.iter().flat_map(|process| &process.slices).any(|slice| slice.counts().batches_held > 0)
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.process.is_some() && !self.faults.is_isolated
    }
}

impl World {
    pub(super) fn host(&self, node: NodeId) -> &Host {
        &self.hosts[node.0 as usize]
    }

    pub(super) fn host_mut(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[node.0 as usize]
    }

    pub(super) fn start(&mut self, id: NodeId) {
        let first_id = self.next_number() << 32;
        let period = |seconds| Micros::from_secs(if self.settings.has_hints_and_repair { seconds } else { 0 });
        let host = self.host(id);
        let Metadata { topology, moving } = host.metadata.clone();
        let config = Config {
            id,
            topology: Arc::clone(&topology),
            stream_rate: 1 << 20,
            keys: None,
            timeout: TIMEOUT,
            hint_window: period(3600),
            repair_period: period(4),
            first_id,
            is_incomplete: [host.is_incomplete, false],
        };
        let schema = Arc::clone(&host.persisted);
        let mut node = Node::new(config, None).expect("there is no policy");
        node.set_mutant(self.settings.mutant);
        let mut copier = Copier::new(id, self.settings.rate, self.now().mono);
        copier.set_mutant(self.settings.mutant);
        let slices = node.split(Slices::new(SLICES), None);
        let conditions = Conditions::new(id, TIMEOUT);
        let routes = Routes::default();
        let process = Process { slices, schema: Arc::clone(&schema), routes, conditions, copier, has_task: false };
        self.host_mut(id).process = Some(process);
        self.give(id, Input::Topology(topology, moving));
        self.publish(id, schema);
        self.give(id, Input::SchemaConfirmed);
        self.give(id, Input::ReplayBatchLog);
        self.announce_links();
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        let host = self.host_mut(node);
        host.process = None;
        host.incarnation += 1;
        self.statements.retain(|_, statement| statement.node != node);
        self.announce_links();
    }

    /// The rebuild of a node fetches the committed schema.
    pub(super) fn lose_disk(&mut self, node: NodeId) {
        self.crash(node);
        // The disk may have held the only copy of a batch, or of one of its writes.
        self.batches.clear();
        let empty = Host::new(&self.accord.schema, &self.moves.newest);
        let host = self.host_mut(node);
        *host = Host { incarnation: host.incarnation, is_incomplete: true, ..empty };
    }

    fn peers_of(&self, node: NodeId) -> NodeSet {
        nodes()
            .filter(|peer| *peer != node && self.host(node).is_reachable() && self.host(*peer).is_reachable())
            .collect()
    }

    pub(super) fn announce_links(&mut self) {
        for node in nodes() {
            self.give(node, Input::Live(self.peers_of(node)));
        }
    }

    fn publish(&mut self, node: NodeId, schema: Arc<Schema>) {
        let Some(process) = &mut self.host_mut(node).process else { return };
        process.routes.follow(&schema);
        process.schema = Arc::clone(&schema);
        self.give(node, Input::Schema(schema));
    }

    pub(super) fn tick(&mut self, node: NodeId) {
        let is_prompt = !self.has_faults || self.rng.percent(60);
        let persists = !self.has_faults || self.rng.percent(60);
        let host = self.host_mut(node);
        let Some(schema) = host.process.as_ref().map(|process| Arc::clone(&process.schema)) else { return };
        if persists && !host.faults.persists_nothing {
            host.persisted = Arc::clone(&schema);
        }
        if is_prompt && host.is_reachable() {
            if !host.faults.misses_schemas && schema.version < self.accord.schema.version {
                self.publish(node, Arc::clone(&self.accord.schema));
            }
            self.adopt(node, &self.moves.newest.clone());
        }
        self.give(node, Input::Tick);
        self.poll_copier(node);
    }

    fn poll_copier(&mut self, node: NodeId) {
        let now = self.now().mono;
        let Faults { unheard, is_copier_paused, .. } = self.host(node).faults;
        let mut heard: NodeSet = self.peers_of(node).iter().filter(|peer| Some(*peer) != unheard).collect();
        heard.insert(node);
        let persisted = heard.iter().map(|peer| (peer, self.host(peer).persisted.version)).collect();
        let host = self.host_mut(node);
        let requester = Requester::Copier(node, host.incarnation);
        let topology = Arc::clone(&host.metadata.topology);
        let Some(process) = host.process.as_mut().filter(|process| !process.has_task && !is_copier_paused) else {
            return;
        };
        let view = View { schema: Arc::clone(&process.schema), topology, persisted };
        let Some(task) = process.copier.poll(now, &view) else { return };
        process.has_task = true;
        match task {
            Task::Pages(replicas, request) => self.submit(node, Submission::Pages(replicas, request), Waiter::Copier),
            Task::List(list) => self.list_through_accord(&list, requester),
            Task::Transact(keys, body) => self.transact(node, Txn { keys, body }, requester),
        }
    }

    pub(super) fn on_task_result(&mut self, node: NodeId, result: TaskResult) {
        let now = self.now().mono;
        let Some(process) = &mut self.host_mut(node).process else { return };
        process.has_task = false;
        process.copier.on_result(now, result);
        self.poll_copier(node);
    }

    pub(super) fn submit(&mut self, node: NodeId, submission: Submission, waiter: Waiter) {
        let number = self.next_number();
        self.waiters.insert(number, waiter);
        self.give(node, Input::Submit(number, submission));
    }

    /// Like a real node, the receiver first adopts the sender's epoch, and drops a request from a retired placement.
    pub(super) fn deliver(&mut self, from: NodeId, to: NodeId, metadata: &Metadata, message: Message) {
        if !self.host(to).is_reachable() {
            return;
        }
        self.adopt(to, metadata);
        let oldest = self.host(to).metadata.topology.shards().iter().map(|shard| shard.placements[0].since).max();
        if !message.depends_on_topology() || Some(metadata.topology.epoch()) >= oldest {
            self.give(to, Input::Message(from, message));
        }
    }

    /// Gives a node an input, and performs all effects that follow.
    pub(super) fn give(&mut self, node: NodeId, input: Input) {
        let now = self.now();
        let slices = Slices::new(SLICES);
        let mut queue = VecDeque::new();
        let mut answers = Vec::new();
        slices.distribute(input, |slice, input| queue.push_back((slice, input)));
        while let Some((slice, input)) = queue.pop_front() {
            let Some(process) = &mut self.host_mut(node).process else { return };
            let mut effects = Vec::new();
            process.slices[slice].step(now, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Pass(slice, internal) => queue.push_back((slice, Input::Internal(internal))),
                    Effect::Answer(number, outcome) => answers.push((number, outcome)),
                    effect => {
                        if let Some(input) = self.perform(node, effect) {
                            slices.distribute(input, |slice, input| queue.push_back((slice, input)));
                        }
                    }
                }
            }
        }
        for (number, outcome) in answers {
            self.on_answer(node, number, outcome);
        }
    }

    fn perform(&mut self, node: NodeId, effect: Effect) -> Option<Input> {
        let wall = self.now().wall;
        let page_size = self.settings.page_size;
        let number = self.next_number();
        let host = self.host_mut(node);
        match effect {
            Effect::Write(ticket, key, entries) => {
                host.store.write(&key, &entries);
                return Some(Input::Done(ticket, Done::Stored));
            }
            Effect::Read(ticket, key, query) => {
                return Some(Input::Done(ticket, Done::Read(host.store.read(&key, &query, wall))));
            }
            Effect::List(ticket, list) => return Some(Input::Done(ticket, Done::Listed(host.store.list(&list)))),
            Effect::Scan(ticket, table, fetch) => {
                return Some(Input::Done(ticket, Done::Scanned(host.store.scan(table, &fetch, page_size, wall))));
            }
            Effect::LoadHints(to) => {
                let hints = host.hints.range((to, 0)..=(to, u64::MAX)).take(16);
                return Some(Input::Hints(to, hints.map(|((_, number), hint)| (*number, hint.clone())).collect()));
            }
            Effect::SaveHint(to, hint) => drop(host.hints.insert((to, number), hint.into())),
            Effect::DropHints(to, numbers) => {
                host.hints.retain(|(of, number), _| *of != to || !numbers.contains(number))
            }
            Effect::Retain { is_hardened, kept } => host.store.retain(is_hardened, &kept),
            Effect::Refilled { .. } => host.is_incomplete = false,
            Effect::Send(_, _) if host.faults.is_isolated || host.faults.is_mute => {}
            Effect::Send(to, message) => self.send(node, &to, &message),
            Effect::Transact(ticket, keys, body) => {
                let requester = Requester::BatchLog(node, host.incarnation, ticket);
                self.report.count("writes of logged batches through Accord");
                self.transact(node, Txn { keys, body }, requester);
            }
            other => unreachable!("a quorum table has no effect {other:?}"),
        }
        None
    }

    fn send(&mut self, from: NodeId, to: &NodeSet, message: &Message) {
        for to in to.iter() {
            let copies = if self.has_faults && self.rng.percent(4) { 2 * self.rng.below(2) } else { 1 };
            for _ in 0..copies {
                let delay = self.latency();
                let metadata = self.host(from).metadata.clone();
                self.schedule(delay, Event::Deliver(from, to, metadata, Box::new(message.clone())));
            }
        }
    }

    fn on_answer(&mut self, node: NodeId, number: u64, outcome: Outcome) {
        match self.waiters.remove(&number).expect("a submission is answered once") {
            Waiter::Statement(id, read) => self.on_quorum_outcome(id, read, outcome),
            Waiter::Conditions(ticket) => self.give_conditions(node, conditions::Input::Outcome(ticket, outcome)),
            Waiter::Copier => {
                let result = match outcome {
                    Outcome::Page(page) => TaskResult::Page(page),
                    other => TaskResult::Failed(format!("{other:?}")),
                };
                self.schedule(1, Event::Reply(Requester::Copier(node, self.host(node).incarnation), result));
            }
        }
    }
}
