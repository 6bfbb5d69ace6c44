//! The nodes, and the events that are in flight between them. A script decides when each happens.

pub(super) mod backup;

use super::accord::Accord;
use crate::hardened::{Store, after_ddl};
use crate::world::ints;
use cql_txn::by_timestamp::late_write;
use cql_txn::{Bound, Schema, decode_result};
use protocol::message::FetchEntries;
use protocol::{
    Blob, Bytes, Entry, Epoch, Hlc, Key, Micros, NodeId, NodeSet, Now, Range, Replicas, Shard, ShardMap, Timestamp,
    Token, Topology, TxnKind,
};
use quorum::conditions::{self, Conditions, Statement, Transaction, Verdict};
use quorum::hardened::Mutant;
use quorum::message::Message;
use quorum::{Config, Consistency, Done, Effect, Failure, Input, Node, Outcome, Query, Run, RunStep, Submission};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How long a coordinator waits for replicas.
pub const TIMEOUT: Micros = Micros::from_millis(200);

const START: u64 = 1_800_000_000_000_000;

/// Marks the numbers of the submissions of [`Conditions`].
const OF_CONDITIONS: u64 = 1 << 63;

const COLUMNS: &str = "(p int, c int, v int, last int STATIC, log list<int> STATIC, PRIMARY KEY (p, c))";

/// The nodes, which count from zero, and their replicas.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The number of nodes in each data centre.
    pub data_centres: Vec<u32>,
    /// The replicas of the tokens up to zero, and of the others.
    pub replicas: [NodeSet; 2],
}

/// Something that is in flight.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Event {
    /// A message that was sent in `epoch`.
    Message { from: NodeId, to: NodeId, epoch: Epoch, message: Message },
    /// A transaction that has not executed. Only its coordinator's process `run` can learn the outcome.
    Transaction { node: NodeId, run: u64, ticket: u64, transaction: Transaction },
    /// The same for a transaction of a logged batch.
    BatchTransaction { node: NodeId, run: u64, ticket: u64, keys: Vec<Key>, body: Blob },
    /// The outcome of a transaction, which `is_of_log` if a batch has started it.
    Verdict { node: NodeId, run: u64, ticket: u64, is_of_log: bool, verdict: Verdict },
    /// The node learns the current placement.
    Adopt(NodeId),
}

/// The answer to a request.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// Of a statement with IF or a serial read: the rows, with each value as the `int`s in it.
    Serial(Result<Vec<Vec<Vec<i32>>>, conditions::Error>),
    /// Of any other request.
    Plain(Outcome),
}

#[derive(Default)]
struct Host {
    machines: Option<(Node, Conditions)>,
    store: Store,
    hints: BTreeMap<(NodeId, u64), Bytes>,
    /// Names its process.
    run: u64,
    topology: Option<Arc<Topology>>,
    /// The peers that it takes for connected.
    live: NodeSet,
    skew: i64,
    is_incomplete: bool,
    pin: Option<backup::Pin>,
}

/// A cluster with the quorum tables `t` and `b`, and `brief`, which keeps deletions for one second.
pub struct Cluster {
    hosts: Vec<Host>,
    data_centres: Vec<NodeSet>,
    shards: Vec<Shard>,
    epoch: Epoch,
    moving: Epoch,
    time: Micros,
    /// In the order of their creation.
    pub events: Vec<Event>,
    /// By the number of the request.
    pub replies: BTreeMap<u64, Reply>,
    /// How far the times that Accord's coordinators propose are ahead.
    pub accord_skew: i64,
    schema: Arc<Schema>,
    accord: Accord,
    mutant: Option<Mutant>,
    last_number: u64,
}

fn rows_of(result: &Blob) -> Vec<Vec<Vec<i32>>> {
    match decode_result(result).expect("a result").outcome {
        cql_txn::Outcome::Rows(rows) => rows.into_iter().map(|row| row.into_iter().map(ints).collect()).collect(),
        cql_txn::Outcome::Void => Vec::new(),
        other => panic!("unexpected result {other:?}"),
    }
}

impl Cluster {
    /// Starts all nodes.
    pub fn new(layout: &Layout, mutant: Option<Mutant>) -> Self {
        let mut ids = (0..).map(NodeId);
        let data_centres: Vec<NodeSet> =
            layout.data_centres.iter().map(|count| ids.by_ref().take(*count as usize).collect()).collect();
        let count: u32 = layout.data_centres.iter().sum();
        let table = |name| format!("CREATE TABLE q.{name} {COLUMNS} WITH transactional_mode = 'off'");
        let keyspace =
            "CREATE KEYSPACE q WITH replication = {'class': 'NetworkTopologyStrategy', 'east': 3}".to_owned();
        let statements = [keyspace, table("t"), table("b"), table("brief") + " AND gc_grace_seconds = 1"];
        let schema = statements.iter().fold(Schema::new(3), |of, text| after_ddl(&of, text));
        let whole = Range::whole(schema.keyspaces["q"].replication.group());
        let ranges = [Range { end: Token(0), ..whole }, Range { start: Some(Token(0)), ..whole }];
        let shards = ranges.into_iter().zip(&layout.replicas);
        let mut cluster = Self {
            hosts: (0..count).map(|_| Host::default()).collect(),
            data_centres,
            shards: shards.map(|(range, nodes)| Shard::new(range, Replicas::of(nodes.clone()))).collect(),
            epoch: Epoch(2),
            moving: Epoch(0),
            time: Micros(0),
            events: Vec::new(),
            replies: BTreeMap::new(),
            accord_skew: 0,
            schema: Arc::new(schema),
            accord: Accord::new(START),
            mutant,
            last_number: 0,
        };
        for node in cluster.nodes().iter() {
            cluster.start(node);
        }
        cluster.connect(&NodeSet::new());
        cluster.deliver(|_| true);
        cluster
    }

    /// All nodes.
    pub fn nodes(&self) -> NodeSet {
        (0..self.hosts.len() as u32).map(NodeId).collect()
    }

    /// The state machine of a node that runs.
    pub fn node(&self, node: NodeId) -> Option<&Node> {
        self.hosts[node.0 as usize].machines.as_ref().map(|(node, _)| node)
    }

    fn running(&self) -> NodeSet {
        self.nodes().iter().filter(|node| self.node(*node).is_some()).collect()
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn topology(&self) -> Arc<Topology> {
        let ring = self.nodes().iter().zip(Topology::even_tokens(self.hosts.len())).collect();
        let shards = self.shards.clone();
        let map = ShardMap { epoch: self.epoch, reshaped: self.epoch, ring, shards, ..ShardMap::default() };
        Arc::new(Topology::new(map).expect("valid shards"))
    }

    /// Starts a new process of a node. Call [`Self::connect`] afterwards.
    pub fn start(&mut self, id: NodeId) {
        let run = self.number();
        let config = Config {
            id,
            topology: self.topology(),
            stream_rate: 1 << 30,
            keys: None,
            timeout: TIMEOUT,
            hint_window: Micros::from_secs(24 * 3600),
            repair_period: Micros(0),
            first_id: run << 32,
            is_incomplete: [self.hosts[id.0 as usize].is_incomplete, false],
        };
        let mut node = Node::new(config, None).expect("there is no policy");
        let mut conditions = Conditions::new(id, Micros(5 * TIMEOUT.0));
        node.set_mutant(self.mutant);
        conditions.set_mutant(self.mutant);
        let host = &mut self.hosts[id.0 as usize];
        host.machines = Some((node, conditions));
        host.run = run;
        host.live = NodeSet::new();
        self.give(id, Input::DataCentres(self.data_centres.clone()));
        self.perform(Event::Adopt(id));
        self.give(id, Input::Schema(Arc::clone(&self.schema)));
        self.give(id, Input::SchemaConfirmed);
        self.give(id, Input::ReplayBatchLog);
    }

    /// Kills a node. Its peers notice at the next [`Self::connect`].
    pub fn stop(&mut self, node: NodeId) {
        self.hosts[node.0 as usize].machines = None;
    }

    /// Kills a node and empties its disk.
    pub fn lose(&mut self, node: NodeId) {
        self.hosts[node.0 as usize] = Host { is_incomplete: true, ..Host::default() };
    }

    /// Tells each running node that it is connected to the others on its side of the `island`'s border.
    pub fn connect(&mut self, island: &NodeSet) {
        let running = self.running();
        for node in running.iter() {
            let is_reached = |other: &NodeId| *other != node && island.contains(*other) == island.contains(node);
            let live: NodeSet = running.iter().filter(is_reached).collect();
            self.hosts[node.0 as usize].live = live.clone();
            self.give(node, Input::Live(live));
        }
    }

    /// Sets how far a node's calendar time is ahead, in microseconds.
    pub fn skew(&mut self, node: NodeId, skew: i64) {
        self.hosts[node.0 as usize].skew = skew;
    }

    fn now(&self, node: NodeId) -> Now {
        let wall = (START + self.time.0).saturating_add_signed(self.hosts[node.0 as usize].skew);
        Now { mono: self.time, wall: Micros(wall) }
    }

    /// Lets time pass, and gives each node a tick.
    pub fn pass(&mut self, time: Micros) {
        self.time = self.time + time;
        for node in self.nodes().iter() {
            self.give(node, Input::Tick);
        }
    }

    /// Removes from all stores what has expired, and what has been deleted for long enough.
    pub fn purge(&mut self) {
        for node in self.nodes().iter() {
            let wall = self.now(node).wall;
            self.hosts[node.0 as usize].store.purge(wall);
        }
    }

    /// Performs the events that `is_due` selects, including those that follow from them.
    pub fn deliver(&mut self, is_due: impl Fn(&Event) -> bool) {
        while let Some(index) = self.events.iter().position(&is_due) {
            let event = self.events.remove(index);
            self.perform(event);
        }
    }

    /// Performs all events for this many seconds.
    pub fn settle(&mut self, seconds: u64) {
        for _ in 0..4 * seconds {
            self.deliver(|_| true);
            self.pass(Micros::from_millis(250));
        }
        self.deliver(|_| true);
    }

    /// Performs an event that the script has taken from [`Self::events`].
    pub fn perform(&mut self, event: Event) {
        match event {
            Event::Message { from, to, epoch, message } => {
                // As in a real node: the sender may not know the replicas that a shard has now.
                let shards = self.hosts[to.0 as usize].topology.iter().flat_map(|topology| topology.shards());
                let oldest = shards.map(|shard| shard.placements[0].since).max().unwrap_or_default();
                if epoch >= oldest || !message.depends_on_topology() {
                    self.give(to, Input::Message(from, message));
                }
            }
            Event::Transaction { node, run, ticket, transaction } => {
                let verdict = Verdict::Executed(self.execute(&transaction));
                self.events.push(Event::Verdict { node, run, ticket, is_of_log: false, verdict });
            }
            Event::BatchTransaction { node, run, ticket, keys, body } => {
                let verdict =
                    Verdict::Executed(self.accord.execute((TxnKind::Write, &keys, &body), self.accord_time()));
                self.events.push(Event::Verdict { node, run, ticket, is_of_log: true, verdict });
            }
            Event::Verdict { node, run, .. } if run != self.hosts[node.0 as usize].run => {}
            Event::Verdict { node, ticket, is_of_log: true, verdict, .. } => {
                let done = if matches!(verdict, Verdict::Executed(_)) { Done::Stored } else { Done::Refused };
                self.give(node, Input::Done(ticket, done));
            }
            Event::Verdict { node, ticket, verdict, .. } => {
                self.give_conditions(node, conditions::Input::Verdict(ticket, verdict));
            }
            Event::Adopt(node) => {
                let topology = self.topology();
                self.hosts[node.0 as usize].topology = Some(Arc::clone(&topology));
                self.give(node, Input::Topology(topology, self.moving));
            }
        }
    }

    fn accord_time(&self) -> u64 {
        (START + self.time.0).saturating_add_signed(self.accord_skew)
    }

    fn execute(&mut self, Transaction { kind, key, body }: &Transaction) -> Blob {
        self.accord.execute((*kind, std::slice::from_ref(key), body), self.accord_time())
    }

    fn give_conditions(&mut self, node: NodeId, input: conditions::Input) {
        let now = self.now(node);
        let Host { machines: Some((_, machine)), run, .. } = &mut self.hosts[node.0 as usize] else { return };
        let run = *run;
        for effect in machine.step(now, input) {
            match effect {
                conditions::Effect::Submit(ticket, submission) => {
                    self.give(node, Input::Submit(ticket | OF_CONDITIONS, submission));
                }
                conditions::Effect::Transact(ticket, transaction) => {
                    self.events.push(Event::Transaction { node, run, ticket, transaction });
                }
                conditions::Effect::Answer(number, result) => {
                    self.reply(number, Reply::Serial(result.map(|result| rows_of(&result))));
                }
            }
        }
    }

    fn reply(&mut self, number: u64, reply: Reply) {
        assert!(self.replies.insert(number, reply).is_none(), "request {number} was answered twice");
    }

    /// Steps a node. Its disk takes no time.
    fn give(&mut self, id: NodeId, input: Input) {
        let now = self.now(id);
        let mut inputs = VecDeque::from([input]);
        let mut answers = Vec::new();
        let mut effects = Vec::new();
        while let Some(input) = inputs.pop_front() {
            let Some((node, _)) = &mut self.hosts[id.0 as usize].machines else { return };
            node.step(now, input, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Answer(number, outcome) => answers.push((number, outcome)),
                    effect => inputs.extend(self.perform_effect(id, now, effect)),
                }
            }
        }
        for (number, outcome) in answers {
            if number & OF_CONDITIONS == 0 {
                self.reply(number, Reply::Plain(outcome));
            } else {
                self.give_conditions(id, conditions::Input::Outcome(number & !OF_CONDITIONS, outcome));
            }
        }
    }

    fn perform_effect(&mut self, node: NodeId, now: Now, effect: Effect) -> Option<Input> {
        let number = self.number();
        let host = &mut self.hosts[node.0 as usize];
        let done = |ticket, done| Some(Input::Done(ticket, done));
        match effect {
            Effect::Write(ticket, key, entries) => {
                if let (Some(pin), Some((_, row))) = (&mut host.pin, entries.first()) {
                    pin.recording.add(&key, row);
                }
                host.store.write(&key, &entries);
                return done(ticket, Done::Stored);
            }
            Effect::Read(ticket, key, query) => {
                return done(ticket, Done::Read(host.store.read(&key, &query, now.wall)));
            }
            Effect::List(ticket, list) => return done(ticket, Done::Listed(host.store.list(&list))),
            Effect::ReadRange(ticket, _) => return done(ticket, Done::Refused),
            Effect::Scan(ticket, table, fetch) => {
                return done(ticket, Done::Scanned(host.store.scan(table, &fetch, 64, now.wall)));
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
            Effect::Send(to, message) => {
                let epoch = host.topology.as_ref().map_or(self.epoch, |topology| topology.epoch());
                self.events.extend(to.iter().map(|to| Event::Message {
                    from: node,
                    to,
                    epoch,
                    message: message.clone(),
                }));
            }
            Effect::Transact(ticket, keys, body) => {
                self.events.push(Event::BatchTransaction { node, run: host.run, ticket, keys, body });
            }
            other => panic!("unexpected effect {other:?}"),
        }
        None
    }

    fn bind(&self, text: &str) -> Bound {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).expect(text), &self.schema, Some("q")).expect(text);
        prepared.bind(&[], &self.schema).expect(text)
    }

    /// The key of partition `p` of `table`.
    pub fn key(&self, table: &str, p: i32) -> Key {
        let id = self.schema.table("q", table).expect("a known table").id;
        Key::new(self.shards[0].range.group, id, &p.to_be_bytes())
    }

    /// The current replicas of `key`.
    pub fn replicas(&self, key: &Key) -> NodeSet {
        self.shards[usize::from(key.routing.token > Token(0))].nodes().clone()
    }

    /// Starts a statement with IF, or without a `commit` level a serial read. Returns the number of its reply.
    pub fn serial(&mut self, node: NodeId, text: &str, commit: Option<Consistency>) -> u64 {
        let Bound { body, keys, .. } = self.bind(text);
        let number = self.number();
        self.give_conditions(node, conditions::Input::Start(number, Statement { body, keys, commit }));
        number
    }

    /// Starts a request. Returns the number of its reply.
    pub fn submit(&mut self, node: NodeId, submission: Submission) -> u64 {
        let number = self.number();
        self.give(node, Input::Submit(number, submission));
        number
    }

    /// Starts a write without IF, through the batch log if it has several partitions. Returns the number of its reply.
    pub fn write(&mut self, node: NodeId, text: &str, level: Consistency) -> u64 {
        let Bound { body, keys, .. } = self.bind(text);
        let body = cql_txn::mode_change::plan_part(&body, cql_txn::Storage::Quorum, |_| true).expect(text);
        let wall = self.now(node).wall.0 + self.number();
        let at = Timestamp::new(Epoch(0), Hlc(wall), 0, node);
        let Ok(RunStep::Done(executed)) = Run::new(body, keys.clone(), at, wall.cast_signed()).step() else {
            panic!("{text} fails or reads");
        };
        let changes = executed.changes.into_iter();
        let mut writes: Vec<_> = changes.map(|(index, change)| (keys[index].clone(), change.into_entries())).collect();
        if writes.len() > 1 {
            return self.submit(node, Submission::Batch(writes, level, executed.origin));
        }
        let (key, entries) = writes.remove(0);
        self.submit(node, Submission::Write(key, entries, level))
    }

    /// The query of the row with the clustering key `c`.
    pub fn query_of(&self, c: i32) -> Query {
        let Bound { body, keys, .. } = self.bind(&format!("SELECT v FROM t WHERE p = 0 AND c = {c}"));
        match Run::new(body, keys, Timestamp::NONE, 0).step() {
            Ok(RunStep::Read(mut queries)) => queries.remove(0).1,
            other => panic!("a SELECT reads: {other:?}"),
        }
    }

    /// The nodes whose stores have the row `c` of a partition.
    pub fn holders(&self, key: &Key, c: i32) -> NodeSet {
        let query = self.query_of(c).encode();
        let read = |store: &Store| store.read(key, &query, Micros(START));
        let empty = read(&Store::default());
        self.nodes().iter().filter(|node| read(&self.hosts[node.0 as usize].store) != empty).collect()
    }

    /// Makes table `b` transactional on all nodes at once, with the rows of all replicas.
    pub fn convert(&mut self) {
        self.schema = Arc::new(after_ddl(&self.schema, "ALTER TABLE q.b WITH transactional_mode = 'full'"));
        let table = self.key("b", 0).table;
        let fetch = FetchEntries { ranges: self.shards.iter().map(|shard| shard.range).collect(), from: None };
        for node in self.nodes().iter() {
            self.give(node, Input::Schema(Arc::clone(&self.schema)));
            let page = self.hosts[node.0 as usize].store.scan(table, &fetch, usize::MAX, Micros(START));
            for partition in page.entries.chunk_by(|one, next| one.0.key == next.0.key) {
                let entries: Vec<Entry> =
                    partition.iter().map(|(at, value)| (at.name.clone(), value.clone())).collect();
                let key = partition[0].0.key.clone();
                let body = late_write(self.schema.table("q", "b").expect("a known table"), &entries, None);
                self.execute(&Transaction { kind: TxnKind::Write, key, body });
            }
        }
    }

    /// Runs a statement on one partition of a transactional table.
    pub fn transact(&mut self, text: &str) -> Vec<Vec<Vec<i32>>> {
        let Bound { kind, mut keys, body, .. } = self.bind(text);
        rows_of(&self.execute(&Transaction { kind, key: keys.remove(0), body }))
    }
}

impl Reply {
    /// Whether it says that nothing was sent.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Plain(Outcome::Failed(Failure::Unavailable { .. })))
    }
}
