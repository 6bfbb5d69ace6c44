//! Nodes whose messages arrive at once, unless the test holds them back or drops them. By default they store no hints.

use cql_txn::by_timestamp::{CellChange, Grace, PartitionChange, WriteOrigin};
use protocol::message::EntryPosition;
use protocol::{
    Bytes, ClusterVersion, Epoch, Key, Micros, NodeId, NodeSet, Now, Range, Replicas, Shard, ShardMap, Token, Topology,
};
use quorum::hardened::{Mutant, Operation, Options, Progress, Verifier};
use quorum::message::{Cause, Message, Waiter};
use quorum::mode_change::PageRequest;
use quorum::{Config, Consistency, Done, Effect, Input, Node, Outcome, Query, Submission};
use sim::hardened::{Setup, Store};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const NODES: u32 = 4;
const GROUP: u8 = 4;
const START: Micros = Micros(1_800_000_000_000_000);
const ROW: &[u8] = b"\x01row";

#[derive(Default)]
pub(super) struct Host {
    /// While set, the node adopts no epoch.
    pub(super) is_stuck: bool,
    node: Option<Node>,
    store: Store,
    has_policy: bool,
    pub(super) is_incomplete: [bool; 2],
    pub(super) doubtful: Vec<String>,
    /// How far its wall clock is behind.
    pub(super) lag: Micros,
    /// It counts from the next start.
    pub(super) hint_window: Micros,
    /// By target and number.
    pub(super) hints: BTreeMap<(NodeId, u64), Bytes>,
    /// Whether it refuses all writes.
    pub(super) is_full: bool,
    /// Whether its transactions succeed.
    pub(super) reaches_accord: bool,
}

pub(super) struct Script {
    setup: Setup,
    mutant: Option<Mutant>,
    pub(super) hosts: Vec<Host>,
    /// The only shard of the quorum table.
    shard: Shard,
    epoch: Epoch,
    moving: Epoch,
    /// The nodes that the cluster does not wait for.
    fenced: NodeSet,
    time: Micros,
    /// The messages to these nodes are held back.
    pub(super) slow: NodeSet,
    held: Vec<(NodeId, Input)>,
    /// Why the links drop a message, if they do.
    pub(super) drops: fn(&Message) -> Option<Cause>,
    /// The outcome of the last submission.
    pub(super) outcome: Option<Outcome>,
    client: Verifier,
    nonce: u8,
    /// Without it, a node gets no cluster version at its start, and purges by the clock alone.
    version: Option<ClusterVersion>,
}

pub(super) fn nodes(ids: &[u32]) -> NodeSet {
    ids.iter().copied().map(NodeId).collect()
}

pub(super) fn assert_only_the_mutant_fails(mutant: Mutant, fails: fn(Option<Mutant>) -> bool) {
    assert!(fails(Some(mutant)), "the script does not expose {mutant:?}");
    assert!(!fails(None), "the script fails without {mutant:?}");
}

fn change() -> PartitionChange {
    let timestamp = START.0.cast_signed();
    let cell = CellChange { column: 0, path: None, timestamp, expiry: None, value: Some(vec![1].into()) };
    let mut change = PartitionChange::default();
    change.rows.entry(Bytes::copy_of(ROW)).or_default().cells.push(cell);
    change
}

/// The node that learns of a message, and what it gets.
fn arrival(from: NodeId, to: NodeId, message: &Message, dropped: Option<Cause>) -> Option<(NodeId, Input)> {
    let Some(cause) = dropped else { return Some((to, Input::Message(from, message.clone()))) };
    Some(match message.waiter()? {
        Waiter::Sender(id) => (from, Input::Message(to, Message::Dropped { id, cause })),
        Waiter::Receiver(id) => (to, Input::Message(from, Message::Dropped { id, cause })),
    })
}

impl Script {
    /// Four nodes, which all have the hardened table. The quorum table is on the `replicas`.
    pub(super) fn new(replicas: &[u32], mutant: Option<Mutant>) -> Self {
        let setup = Setup::new(NODES as usize, GROUP.into(), Options::default());
        let mut script = Self {
            client: setup.verifier(1),
            setup,
            mutant,
            hosts: (0..NODES).map(|_| Host { has_policy: true, ..Host::default() }).collect(),
            shard: Shard::new(Range::whole(GROUP), Replicas::of(nodes(replicas))),
            epoch: Epoch(2),
            moving: Epoch(0),
            fenced: NodeSet::new(),
            time: Micros(0),
            slow: NodeSet::new(),
            held: Vec::new(),
            drops: |_| None,
            outcome: None,
            nonce: 0,
            version: None,
        };
        for id in 0..NODES {
            script.start(id);
        }
        script
    }

    /// Like [`Self::new`], at the latest cluster version.
    pub(super) fn latest(replicas: &[u32], mutant: Option<Mutant>) -> Self {
        let mut script = Self { version: Some(ClusterVersion::LATEST), ..Self::new(replicas, mutant) };
        for id in 0..NODES {
            script.give(id, Input::Version(ClusterVersion::LATEST));
        }
        script
    }

    /// Changes the schema of all nodes, and returns its version.
    pub(super) fn alter(&mut self, text: &str) -> u64 {
        self.setup.alter(text);
        for id in 0..NODES {
            self.give(id, Input::Schema(Arc::clone(&self.setup.schema)));
        }
        self.setup.schema.version
    }

    pub(super) fn node(&self, id: u32) -> &Node {
        self.hosts[id as usize].node.as_ref().expect("the node runs")
    }

    fn topology(&self) -> Arc<Topology> {
        let shards = vec![self.shard.clone()];
        let fenced = self.fenced.clone();
        let map =
            ShardMap { epoch: self.epoch, reshaped: self.epoch, fenced, shards, ..self.setup.topology.map().clone() };
        Arc::new(Topology::new(map).unwrap())
    }

    pub(super) fn start(&mut self, id: u32) {
        let host = &self.hosts[id as usize];
        let config = Config {
            topology: self.topology(),
            hint_window: host.hint_window,
            first_id: self.time.0 << 16,
            is_incomplete: host.is_incomplete,
            ..self.setup.config(NodeId(id))
        };
        let mut node = Node::new(config, host.has_policy.then(|| &**self.setup.policy.signed())).unwrap();
        node.set_mutant(self.mutant);
        self.hosts[id as usize].node = Some(node);
        self.adopt(id);
        self.give(id, Input::Schema(Arc::clone(&self.setup.schema)));
        self.give(id, Input::SchemaConfirmed);
        if let Some(version) = self.version {
            self.give(id, Input::Version(version));
            self.give(id, Input::ReplayBatchLog);
        }
        self.announce_links();
    }

    pub(super) fn stop(&mut self, id: u32) {
        self.hosts[id as usize].node = None;
        self.announce_links();
    }

    /// Starts a node again with an empty disk.
    pub(super) fn empty(&mut self, id: u32) {
        self.hosts[id as usize] = Host { is_incomplete: [true; 2], ..Host::default() };
        self.announce_links();
        self.start(id);
    }

    fn announce_links(&mut self) {
        let running = Vec::from_iter((0..NODES).filter(|id| self.hosts[*id as usize].node.is_some()));
        for id in &running {
            self.give(*id, Input::Live(nodes(&running).without(&nodes(&[*id]))));
        }
    }

    fn now(&self) -> Now {
        Now { mono: self.time, wall: START + self.time }
    }

    /// Gives a node an input, and performs all effects that follow.
    pub(super) fn give(&mut self, id: u32, input: Input) {
        let mut inputs = VecDeque::from([(NodeId(id), input)]);
        while let Some((id, input)) = inputs.pop_front() {
            if self.slow.contains(id) && matches!(input, Input::Message(..)) {
                self.held.push((id, input));
                continue;
            }
            let now = self.now();
            let host = &mut self.hosts[id.0 as usize];
            let wall = Micros(now.wall.0 - host.lag.0);
            let mut effects = Vec::new();
            if let Some(node) = &mut host.node {
                node.step(Now { wall, ..now }, input, &mut effects);
            }
            let machine = host.node.as_ref().filter(|_| self.version.is_some());
            let horizon = |table| machine.map_or(wall, |machine| Micros(machine.horizon(table, wall).0));
            for effect in effects {
                let mut done = |ticket, done| inputs.push_back((id, Input::Done(ticket, done)));
                match effect {
                    Effect::Write(ticket, ..) if host.is_full => done(ticket, Done::Refused),
                    Effect::Write(ticket, key, entries) => {
                        host.store.write(&key, &entries);
                        done(ticket, Done::Stored);
                    }
                    Effect::Read(ticket, key, query) => {
                        done(ticket, Done::Read(host.store.read(&key, &query, horizon(key.table))))
                    }
                    Effect::Scan(ticket, table, fetch) => {
                        done(ticket, Done::Scanned(host.store.scan(table, &fetch, 2, horizon(table))))
                    }
                    Effect::Transact(ticket, ..) => {
                        done(ticket, if host.reaches_accord { Done::Stored } else { Done::Refused })
                    }
                    Effect::Audit(ticket, audit) => done(ticket, Done::Audited(audit.run())),
                    Effect::Send(to, message) => {
                        inputs.extend(to.iter().filter_map(|to| arrival(id, to, &message, (self.drops)(&message))))
                    }
                    Effect::Answer(_, outcome) => self.outcome = Some(outcome),
                    Effect::Retain { is_hardened, kept } => host.store.retain(is_hardened, &kept),
                    Effect::SavePolicy(_) => host.has_policy = true,
                    Effect::Refilled { is_hardened, doubtful } => {
                        host.is_incomplete[usize::from(is_hardened)] = false;
                        host.doubtful.extend(doubtful);
                    }
                    Effect::SaveHint(to, hint) => {
                        let number = host.hints.keys().map(|(_, number)| number + 1).max().unwrap_or(0);
                        host.hints.insert((to, number), hint.into());
                    }
                    Effect::LoadHints(to) => {
                        let hints = host.hints.range((to, 0)..=(to, u64::MAX));
                        let hints = hints.map(|((_, number), hint)| (*number, hint.clone())).collect();
                        inputs.push_back((id, Input::Hints(to, hints)));
                    }
                    Effect::DropHints(to, numbers) => {
                        host.hints.retain(|(target, number), _| *target != to || !numbers.contains(number))
                    }
                    other => panic!("unexpected effect {other:?}"),
                }
            }
        }
    }

    /// Takes the messages that were held back, with their receivers.
    pub(super) fn take_held(&mut self) -> Vec<(NodeId, Input)> {
        self.slow = NodeSet::new();
        std::mem::take(&mut self.held)
    }

    /// Lets ten seconds pass. The nodes in `paused` get no tick.
    pub(super) fn wait_without(&mut self, paused: &[u32]) {
        self.pass_tenths(100, paused);
    }

    pub(super) fn pass_tenths(&mut self, tenths: u32, paused: &[u32]) {
        for _ in 0..tenths {
            self.time = self.time + Micros::from_millis(100);
            for id in (0..NODES).filter(|id| !paused.contains(id)) {
                self.give(id, Input::Tick);
            }
        }
    }

    /// Lets days pass, in which the running nodes tick every hour and then for ten seconds. Then they purge their stores.
    pub(super) fn pass_days(&mut self, days: u64) {
        self.pass_days_without(days, &[]);
    }

    /// Like [`Self::pass_days`], but the nodes in `paused` get no tick.
    pub(super) fn pass_days_without(&mut self, days: u64, paused: &[u32]) {
        for _ in 0..24 * days {
            self.time = self.time + Micros::from_secs(3600);
            self.pass_tenths(1, paused);
        }
        self.wait_without(paused);
        let wall = self.now().wall;
        for host in &mut self.hosts {
            if let Some(node) = &host.node {
                host.store.purge(wall.min(Micros(node.purge_limit().0)));
            }
        }
    }

    pub(super) fn wait(&mut self) {
        self.wait_without(&[]);
    }

    pub(super) fn adopt(&mut self, id: u32) {
        if !self.hosts[id as usize].is_stuck {
            self.give(id, Input::Topology(self.topology(), self.moving));
        }
    }

    /// Makes the next epoch, and gives it to all nodes but the `late` ones.
    fn publish(&mut self, late: &[u32]) {
        self.epoch = Epoch(self.epoch.0 + 1);
        for id in (0..NODES).filter(|id| !late.contains(id)) {
            self.adopt(id);
        }
    }

    /// Drops the earlier placement.
    pub(super) fn retire(&mut self, late: &[u32]) {
        self.shard.placements.drain(..self.shard.placements.len() - 1);
        self.publish(late);
    }

    pub(super) fn fence(&mut self, id: u32) {
        self.fenced.insert(NodeId(id));
        self.shard.placements[0].current.fenced.insert(NodeId(id));
        self.publish(&[]);
    }

    /// The node stays fenced in the shard until a move has ended.
    pub(super) fn unfence(&mut self, id: u32) {
        self.fenced.remove(NodeId(id));
        self.publish(&[]);
    }

    pub(super) fn begin_move(&mut self, replicas: &[u32]) {
        let mut joint = self.shard.latest().clone();
        self.moving = Epoch(self.epoch.0 + 1);
        joint.since = self.moving;
        joint.pending = Some(Replicas::of(nodes(replicas)));
        self.shard.placements.push(joint);
        self.publish(&[]);
    }

    /// The new replicas erase their rows.
    pub(super) fn cancel_move(&mut self) {
        for placement in &mut self.shard.placements {
            placement.pending = None;
        }
        self.moving = Epoch(0);
        self.publish(&[]);
    }

    pub(super) fn has_merged(&self, id: u32) -> bool {
        self.node(id).streamed().is_some_and(|(moving, _)| moving == self.moving)
    }

    /// Cuts over, and retires the old replicas, which erase their rows.
    pub(super) fn end_move(&mut self) {
        self.cut_over();
        self.retire(&[]);
    }

    pub(super) fn cut_over(&mut self) {
        let mut placement = self.shard.latest().clone();
        placement.since = Epoch(self.epoch.0 + 1);
        placement.current = placement.pending.take().expect("the shard moves");
        assert!(placement.current.nodes.iter().all(|node| self.has_merged(node.0)));
        self.shard.placements.push(placement);
        self.moving = Epoch(0);
        self.publish(&[]);
    }

    fn submit(&mut self, coordinator: u32, submission: Submission) -> Option<Outcome> {
        self.outcome = None;
        self.give(coordinator, Input::Submit(1, submission));
        self.outcome.take()
    }

    fn key(&self, partition: u8) -> Key {
        Key::new(GROUP, self.setup.schema.table("q", "t").unwrap().id, &[partition])
    }

    /// Whether a write at QUORUM is acknowledged at once.
    pub(super) fn write(&mut self, coordinator: u32, partition: u8) -> bool {
        self.write_at(coordinator, partition, Consistency::QUORUM)
    }

    pub(super) fn write_at(&mut self, coordinator: u32, partition: u8, level: Consistency) -> bool {
        self.try_write(coordinator, partition, level) == Some(Outcome::Written)
    }

    /// The outcome of a write, if it has one at once.
    pub(super) fn try_write(&mut self, coordinator: u32, partition: u8, level: Consistency) -> Option<Outcome> {
        self.submit(coordinator, Submission::Write(self.key(partition), change().into_entries(), level))
    }

    /// Whether a deletion of the row is acknowledged at once. Its tombstone has the table's `gc_grace_seconds`.
    pub(super) fn delete(&mut self, coordinator: u32, partition: u8, level: Consistency) -> bool {
        let wall = self.now().wall.0;
        let grace = Grace { now: wall / 1_000_000, seconds: self.setup.schema.table("q", "t").unwrap().gc_grace() };
        let mut change = PartitionChange { grace, ..PartitionChange::default() };
        change.rows.entry(Bytes::copy_of(ROW)).or_default().deleted = Some(wall.cast_signed());
        let deletion = Submission::Write(self.key(partition), change.into_entries(), level);
        self.submit(coordinator, deletion) == Some(Outcome::Written)
    }

    /// Whether a node's store has a value of the row, and not only a tombstone.
    pub(super) fn stores_value(&self, id: u32, partition: u8) -> bool {
        let end_of_time = Micros(u64::MAX);
        let read = |store: &Store| store.read(&self.key(partition), &Query::of_name(ROW).encode(), end_of_time);
        read(&self.hosts[id as usize].store) != read(&Store::default())
    }

    /// Starts a repair of all tables, as an operator does.
    pub(super) fn repair(&mut self, id: u32) {
        let mut request = Vec::new();
        quorum::encode(&quorum::message::Request::Repair(Vec::new()), &mut request);
        self.submit(id, Submission::Relay { request, is_operator: true, connection: 0 });
    }

    pub(super) fn write_value(&mut self, coordinator: u32, partition: u8, value: Vec<u8>) -> Option<Outcome> {
        let mut change = change();
        change.rows.get_mut(ROW).unwrap().cells[0].value = Some(value.into());
        self.submit(coordinator, Submission::Write(self.key(partition), change.into_entries(), Consistency::QUORUM))
    }

    pub(super) fn try_batch(&mut self, coordinator: u32, partition: u8) -> Option<Outcome> {
        self.try_batch_on(coordinator, &["t"], partition)
    }

    /// Submits a logged batch that writes one partition of each of these tables.
    pub(super) fn try_batch_on(&mut self, coordinator: u32, tables: &[&str], partition: u8) -> Option<Outcome> {
        let at = protocol::TxnId::NONE.as_timestamp();
        let origin = WriteOrigin { plan: protocol::Blob::default(), at, timestamp: 0, has_own_timestamps: true };
        let key = |name| Key::new(GROUP, self.setup.schema.table("q", name).unwrap().id, &[partition]);
        let writes = tables.iter().map(|name| (key(name), change().into_entries())).collect();
        self.submit(coordinator, Submission::Batch(writes, Consistency::ONE, origin))
    }

    pub(super) fn try_read(&mut self, coordinator: u32, partition: u8, level: Consistency) -> Option<Outcome> {
        self.submit(coordinator, Submission::Read(self.key(partition), Query::of_name(ROW), level))
    }

    /// Asks all replicas for the first page of the quorum table, as a change of mode does.
    pub(super) fn try_pages(&mut self, coordinator: u32) -> Option<Outcome> {
        let from = EntryPosition::start_of(Key::with_token(GROUP, Token(i64::MIN), self.key(0).table, &[]));
        let request = PageRequest { from, range: Range::whole(GROUP), reshaped: self.epoch, step: None };
        self.submit(coordinator, Submission::Pages(self.shard.nodes().clone(), request))
    }

    /// Whether a read finds the row; `None` if it gives no result at once.
    pub(super) fn read(&mut self, coordinator: u32, partition: u8, level: Consistency) -> Option<bool> {
        match self.try_read(coordinator, partition, level)? {
            Outcome::Found(answer) => Some(!answer.entries.is_empty()),
            _ => None,
        }
    }

    /// Whether a node's store has the row.
    pub(super) fn stores(&self, id: u32, partition: u8) -> bool {
        let read = |store: &Store| store.read(&self.key(partition), &Query::of_name(ROW).encode(), START);
        read(&self.hosts[id as usize].store) != read(&Store::default())
    }

    fn hardened_key(&self, partition: u8) -> Key {
        Key::new(GROUP, self.setup.policy.definitions().table("h", "t").unwrap().id, &[partition])
    }

    /// Runs an operation of the verifying client until it ends or has tried every proxy.
    fn perform(&mut self, mut operation: Operation) -> Progress {
        let now = self.now();
        loop {
            let attempt = self.client.attempt(now, &mut operation);
            let outcome = self.submit(
                attempt.proxy.0,
                Submission::Relay { request: attempt.request, is_operator: false, connection: 0 },
            );
            let reply = match &outcome {
                Some(Outcome::Relayed(reply)) => Ok(&reply[..]),
                _ => Err("no reply".to_owned()),
            };
            let progress = self.client.on_reply(now, &mut operation, reply);
            if progress != Progress::Continue {
                return progress;
            }
        }
    }

    pub(super) fn write_hardened(&mut self, partition: u8) -> bool {
        self.write_hardened_cell(partition, 0, vec![1])
    }

    pub(super) fn write_hardened_cell(&mut self, partition: u8, column: u16, value: Vec<u8>) -> bool {
        let key = self.hardened_key(partition);
        let mut change = change();
        let cell = &mut change.rows.get_mut(ROW).unwrap().cells[0];
        cell.column = column;
        cell.value = Some(value.into());
        let unsigned = self.client.prepare(&key, change).unwrap();
        let entries = self.client.sign(&[unsigned], 1).remove(0);
        let now = self.now();
        let operation = self.client.write(now, &key, entries).unwrap();
        self.perform(operation) == Progress::Written
    }

    pub(super) fn try_read_hardened(&mut self, partition: u8) -> Progress {
        let key = self.hardened_key(partition);
        let now = self.now();
        self.nonce += 1;
        let operation = self.client.read(now, &key, Query::of_name(ROW), [self.nonce; 16], false).unwrap();
        self.perform(operation)
    }

    pub(super) fn read_hardened(&mut self, partition: u8) -> Option<bool> {
        match self.try_read_hardened(partition) {
            Progress::Found(answer, _) => Some(!answer.entries.is_empty()),
            _ => None,
        }
    }
}
