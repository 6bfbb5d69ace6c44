//! Runs the real state machines in virtual time, over links with a delay and on clocks with an offset.

use crate::machines::*;
use command_store::StoreInput;
use coordinator::{CoordinatorConfig, CoordinatorInput};
use cql_txn::Bound;
use protocol::codec::{decode, encode_compact};
use protocol::message::Message;
use protocol::*;
use row_store::{MemoryFiles, Started};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The time of one fsync, in microseconds.
const SYNC: u64 = 500;

const START: u64 = 1_000_000_000;

/// Where the nodes are. Times are in microseconds.
#[derive(Clone, Copy)]
pub(crate) struct World {
    pub(crate) nodes: usize,
    /// The one-way delay between the first and the third of three regions. The second is 0.4 and 0.7 of that from them.
    pub(crate) delay: u64,
    /// The difference between the fastest and the slowest clock.
    pub(crate) skew: u64,
    pub(crate) reorder_window: u64,
    /// Whether the nodes form disjoint sets of three, and are always busy, so that their bundles wait for members.
    pub(crate) is_loaded: bool,
}

/// What has happened since it was last taken.
#[derive(Default)]
pub(crate) struct Tally {
    /// Of the applied transactions, in microseconds.
    pub(crate) latencies: Vec<u64>,
    pub(crate) fast: usize,
    pub(crate) failed: usize,
    /// The bundles, and the transactions that ran alone.
    pub(crate) rounds: usize,
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

enum Event {
    Begin(Bound),
    Local(Message),
    Remote(usize, Vec<u8>),
    /// A store's reply whose journal record is durable.
    Synced(Ticket, NodeId, message::Reply),
    /// The timer of a store, or after those of the coordinator.
    Wake(usize),
}

pub(crate) struct Network {
    world: World,
    topology: Arc<Topology>,
    nodes: Vec<Node>,
    time: u64,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    serial: u64,
    /// The time of the earliest queued `Wake` of each machine of each node.
    timers: BTreeMap<(usize, usize), u64>,
    /// When each unanswered request began.
    requests: BTreeMap<RequestId, u64>,
    /// The transactions that clients send next, each once another has been answered.
    backlog: Vec<(usize, Bound)>,
    pub(crate) tally: Tally,
}

const COORDINATOR: usize = STORES as usize;

/// Sets of three consecutive nodes, each with an equal part of the ring. The last set may reuse the first nodes.
fn copysets(count: usize) -> Arc<Topology> {
    let mut map = ring(count).map().clone();
    map.shards.retain(|shard| shard.range.group == 3);
    for (index, shard) in map.shards.iter_mut().enumerate() {
        let first = index % count / 3 * 3;
        *shard = Shard::new(shard.range, Replicas::of((first..first + 3).map(|node| id_of(node % count)).collect()));
    }
    Arc::new(Topology::new(map).expect("each shard has three replicas"))
}

fn id_of(node: usize) -> NodeId {
    NodeId(node as u32 + 1)
}

impl Network {
    pub(crate) fn new(world: World) -> Self {
        let topology = if world.is_loaded { copysets(world.nodes) } else { ring(world.nodes) };
        let node = |node| {
            let mut config = CoordinatorConfig::new(id_of(node), Arc::clone(&topology));
            // As an operator would, allow for the distance, and for the transactions that it keeps in flight.
            let more = Micros(2 * (world.delay + world.skew + world.reorder_window));
            (config.slow_pre_accept, config.slow_read) = (config.slow_pre_accept + more, config.slow_read + more);
            config.active_max = config.in_flight_max;
            Node::new(config, Micros(world.reorder_window))
        };
        let (nodes, (events, serial, timers, tally)) = ((0..world.nodes).map(node).collect(), Default::default());
        let requests = BTreeMap::new();
        Self { world, topology, nodes, time: START, events, serial, timers, requests, backlog: Vec::new(), tally }
    }

    /// Like [`Self::run`], for `clients` that each send their next transaction when the last one is answered.
    pub(crate) fn run_clients(&mut self, clients: usize, mut txns: Vec<(usize, Bound)>) -> Tally {
        self.backlog = txns.split_off(clients);
        self.run(txns.into_iter().map(|(nth, bound)| (1, nth, bound)))
    }

    fn queue_begin(&mut self, after: u64, nth: usize, bound: Bound) {
        let replicas = self.topology.shard_of(bound.keys[0].routing).expect("a shard").nodes();
        let node = replicas.iter().nth(nth % replicas.len()).expect("a replica").0 as usize - 1;
        self.queue(after, node, Event::Begin(bound));
    }

    /// Runs each transaction, which starts that long after the one before it at the `nth` replica of its first key.
    pub(crate) fn run(&mut self, txns: impl Iterator<Item = (u64, usize, Bound)>) -> Tally {
        let mut after = 0;
        let mut count = self.backlog.len();
        for (gap, nth, bound) in txns {
            after += gap;
            count += 1;
            self.queue_begin(after, nth, bound);
        }
        let mut end = u64::MAX;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 < end) {
            self.time = next.key().0;
            let (node, event) = next.remove();
            self.take(node, event);
            if end == u64::MAX && self.tally.latencies.len() + self.tally.failed == count {
                // Let the outcomes reach all replicas.
                end = self.time + 4 * self.world.delay + 20_000;
            }
        }
        std::mem::take(&mut self.tally)
    }

    fn queue(&mut self, after: u64, node: usize, event: Event) {
        self.serial += 1;
        self.events.insert((self.time + after, self.serial), (node, event));
    }

    fn now(&self, node: usize) -> Now {
        Now { mono: Micros(self.time), wall: Micros(self.time + self.world.skew * (node as u64 % 3) / 2) }
    }

    fn delay(&self, from: usize, to: usize) -> u64 {
        self.world.delay * [[1, 4, 10], [4, 1, 7], [10, 7, 1]][from % 3][to % 3] / 10
    }

    fn take(&mut self, node: usize, event: Event) {
        match event {
            Event::Begin(Bound { kind, keys, body, .. }) => {
                self.serial += 1;
                let request = RequestId(self.serial);
                self.requests.insert(request, self.time);
                let kind = if kind == TxnKind::Read && keys.len() == 1 { TxnKind::EphemeralRead } else { kind };
                if self.world.is_loaded {
                    self.nodes[node].coordinator.observe_load(Micros(1), Micros(1));
                }
                self.coordinate(
                    node,
                    vec![CoordinatorInput::Begin { request, kind, keys, body, is_traced: false, stamp: None }],
                );
            }
            Event::Local(message) => self.deliver(node, node, message),
            Event::Remote(from, bytes) => self.deliver(from, node, decode(&bytes).expect("a message")),
            Event::Synced(ticket, to, reply) => {
                if let Some(reply) = self.nodes[node].fan_in.reduce(ticket, reply) {
                    self.send(node, &[to].into_iter().collect(), Message::Reply(reply));
                }
            }
            Event::Wake(machine) => {
                self.timers.remove(&(node, machine));
                if machine == COORDINATOR {
                    self.coordinate(node, Vec::new())
                } else {
                    self.turn(node, machine, Vec::new())
                }
            }
        }
    }

    fn deliver(&mut self, from: usize, node: usize, message: Message) {
        match message {
            Message::Reply(reply) => self.coordinate(node, vec![CoordinatorInput::Reply { from: id_of(from), reply }]),
            Message::InformDurable(inform) => {
                (0..COORDINATOR)
                    .for_each(|store| self.turn(node, store, vec![StoreInput::InformDurable(inform.clone())]));
            }
            Message::InformTraced(_) | Message::Delegate(_) | Message::InformDelegated(_) => {}
            Message::Request(request) => {
                let (mut inputs, owns) = (Vec::new(), |key: &Key| self.topology.replicates(id_of(node), key));
                self.nodes[node].fan_in.spread(id_of(from), request, owns, |store, input| inputs.push((store, input)));
                inputs.into_iter().for_each(|(store, input)| self.turn(node, store.0.into(), vec![input]));
            }
        }
    }

    fn send(&mut self, from: usize, to: &NodeSet, message: Message) {
        self.tally.rounds += usize::from(matches!(message.name(), "PreAccept" | "GetEphemeralReadDeps"));
        let mut bytes = Vec::new();
        encode_compact(&message, &mut bytes);
        for node in to.iter().map(|node| node.0 as usize - 1).filter(|node| *node != from) {
            (self.tally.messages, self.tally.bytes) = (self.tally.messages + 1, self.tally.bytes + bytes.len());
            self.queue(self.delay(from, node), node, Event::Remote(from, bytes.clone()));
        }
        if to.contains(id_of(from)) {
            self.queue(0, from, Event::Local(message));
        }
    }

    fn arm(&mut self, node: usize, machine: usize, due: Option<Micros>) {
        let armed = self.timers.get(&(node, machine)).copied().unwrap_or(u64::MAX);
        if let Some(due) = due.map(|due| due.0.max(self.time + 1)).filter(|due| *due < armed) {
            self.timers.insert((node, machine), due);
            self.queue(due - self.time, node, Event::Wake(machine));
        }
    }

    fn turn(&mut self, node: usize, store: usize, inbox: Vec<StoreInput>) {
        let (now, Node { clock, stores, .. }) = (self.now(node), &mut self.nodes[node]);
        let mut effects = Effects::after(stores[store].0.appended());
        stores[store].0.turn(now, clock, inbox, &mut effects);
        let mut answers = Vec::new();
        for effect in effects.drain() {
            let rows = &mut self.nodes[node].stores[store].1;
            match effect {
                Effect::Reply { to, ticket, reply, after } => {
                    self.queue(
                        if after > BatchNumber::default() { SYNC } else { 0 },
                        node,
                        Event::Synced(ticket, to, reply),
                    );
                }
                Effect::QueryRows(query) => {
                    answers.push(StoreInput::Rows(match rows.start(query, || Arc::new(MemoryFiles::default())) {
                        Started::Answered(answer) => answer,
                        Started::Job(job) => rows.finish(job.run()).expect("a known format"),
                    }))
                }
                Effect::WriteRows { at, writes } => rows.apply(at, &writes).expect("a known format"),
                // Without faults, progress checks would only find a coordinator at work.
                _ => {}
            }
        }
        if !answers.is_empty() {
            self.turn(node, store, answers);
        }
        self.arm(node, store, self.nodes[node].stores[store].0.next_wakeup());
    }

    fn coordinate(&mut self, node: usize, inbox: Vec<CoordinatorInput>) {
        let (now, Node { clock, coordinator, .. }, mut effects) =
            (self.now(node), &mut self.nodes[node], Effects::default());
        coordinator.turn(now, clock, inbox, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => self.send(node, &to, message),
                Effect::Answer { request, outcome: ClientOutcome::Applied { path, .. }, .. } => {
                    let began = self.requests.remove(&request).expect("a request has one answer");
                    self.tally.latencies.push(self.time - began);
                    self.tally.fast += usize::from(path == Path::Fast);
                    if let Some((nth, bound)) = self.backlog.pop() {
                        self.queue_begin(self.world.delay, nth, bound);
                    }
                }
                Effect::Answer { .. } => self.tally.failed += 1,
                _ => {}
            }
        }
        self.arm(node, COORDINATOR, self.nodes[node].coordinator.next_wakeup());
    }
}
