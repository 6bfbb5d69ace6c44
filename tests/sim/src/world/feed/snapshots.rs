//! Clients that open snapshots and read them through any node while the faults go on (T-SNAPSHOT).
//!
//! The history is every write that any replica ever applies. Each list in a snapshot must be exactly the history below
//! the snapshot's time, and that must include the writes that were acknowledged before the snapshot began. Once the
//! faults are over, a snapshot must succeed.
//!
//! A client sends some requests twice, at once or later and through any node. Another client stands for each copy.

mod local_reads;

use super::FeedEvent;
use crate::Feature;
use crate::checker::Rng;
use crate::hooks::SimHooks;
use crate::list_append::{self, decode_list, key_of, number_of, observations, table};
use crate::options::{Language, TICK};
use crate::world::{Event, World, stream};
use ::feed::Env;
use local_reads::LocalReads;
use protocol::message::{
    IndexLookup, ListKeys, RangeRead, Reply, SnapshotId, SnapshotOrigin, SnapshotScope, SnapshotTerms,
};
use protocol::{Blob, Bytes, Hlc, Key, NodeId, Range, Timestamp};
use snapshot::{Error, Operation, Point, Renewals, Request, Response};
use std::collections::{BTreeMap, BTreeSet};

/// The percentage of the runs with lists and extremes that have snapshots, unless they are mixed.
const PERCENT: u32 = 40;

/// The snapshots of a run during its faults, the reads of each, and the attempts after the faults.
const SNAPSHOTS_MAX: usize = 10;
const READS_MAX: u64 = 5;
const LAST_ATTEMPTS: u64 = 20;

/// The percentage of the requests that are sent twice.
const COPY_PERCENT: u32 = 30;

/// One in this many snapshots of a run is a statement snapshot.
const STATEMENT_EVERY: usize = 3;

/// The roles of the clients that choose their own requests.
const ROLES: [&str; 2] = ["a", "b"];

pub(in crate::world) enum SnapshotEvent {
    /// Open a snapshot, and plan the next.
    Open,
    /// Start the next request of the client with this index.
    Next(usize),
    /// The timer of its request.
    Due(usize),
    /// Send a request of that client again.
    Repeat(usize, Box<Request>),
    /// Let this node make moments, and perhaps read one.
    Survey(NodeId),
}

struct Running {
    node: NodeId,
    incarnation: u32,
    request: Request,
    operation: Operation,
}

struct Client {
    id: SnapshotId,
    /// The number of the event at which it began.
    began: u64,
    at: Option<Hlc>,
    /// Whether its requests have an origin.
    has_origin: bool,
    /// `None` unless the client chooses its own requests.
    reads_left: Option<u64>,
    first: Option<Request>,
    running: Option<Running>,
    /// When its timer fires.
    due: u64,
    /// Each list that it has read.
    seen: Vec<(Key, Vec<u32>)>,
    error: Option<Error>,
}

pub(super) struct Snapshots {
    rng: Rng,
    is_enabled: bool,
    clients: Vec<Client>,
    /// How many of them choose their own requests.
    started: usize,
    history: BTreeMap<Key, BTreeMap<Timestamp, Bytes>>,
    /// The event at which each execution time was first acknowledged.
    acknowledged: BTreeMap<Timestamp, u64>,
    /// The shards that have lost their only replica, and so a part of the history.
    pub(super) lost: Vec<Range>,
    local: LocalReads,
}

impl Snapshots {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: stream(seed, 231),
            is_enabled: false,
            clients: Vec::new(),
            started: 0,
            history: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            lost: Vec::new(),
            local: LocalReads::new(seed),
        }
    }

    pub(super) fn record(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        for (key, write) in writes.iter().filter(|(key, _)| key.table == table()) {
            self.history.entry(key.clone()).or_default().insert(at, write.clone());
        }
    }

    fn judge(&self, client: &Client) -> Result<(), String> {
        let Some(at) = client.at else { return Ok(()) };
        for (key, list) in &client.seen {
            let mut expected = Vec::new();
            for (executed, write) in self.history.get(key).into_iter().flatten() {
                if executed.hlc() < at {
                    expected.extend(decode_list(write));
                } else if self.acknowledged.get(executed).is_some_and(|event| *event <= client.began) {
                    return Err(format!(
                        "the snapshot at {at:?} lacks the write at {executed}, acknowledged before it began"
                    ));
                }
            }
            if *list != expected {
                return Err(format!("the snapshot at {at:?} has {list:?} in {key:?}, and the history {expected:?}"));
            }
        }
        Ok(())
    }
}

fn event(event: SnapshotEvent) -> Event {
    Event::Feed(FeedEvent::Snapshot(event))
}

impl World<'_> {
    pub(super) fn plan_snapshots(&mut self) {
        let snapshots = &mut self.consumer.snapshots;
        let is_drawn = match self.options.mix() {
            Some(_) => self.options.features.has(Feature::Snapshots),
            None => snapshots.rng.percent(PERCENT),
        };
        let has_lists = !matches!(self.options.language, Language::Cql(_)) && self.options.txn_count > 0;
        snapshots.is_enabled = is_drawn && has_lists && self.options.extremes.sizes != 0;
        if snapshots.is_enabled {
            self.after_pause(SnapshotEvent::Open);
            self.plan_local_reads();
        }
    }

    /// Long pauses let a snapshot outlast checkpoints, restarts and moves.
    fn after_pause(&mut self, next: SnapshotEvent) {
        let span = self.options.fault_end.max(200);
        let rng = &mut self.consumer.snapshots.rng;
        let longest = [1, span / 20, span / 5, span / 2][rng.index(4)];
        let pause = 1 + rng.below(longest);
        self.after(pause, event(next));
    }

    pub(in crate::world) fn note_acknowledged(&mut self, at: Timestamp) {
        self.consumer.snapshots.acknowledged.entry(at).or_insert(self.events);
        self.consumer.snapshots.local.acknowledgements.push((self.time, self.events));
    }

    fn snapshot_node(&mut self) -> Option<NodeId> {
        let up = Vec::from_iter(self.nodes.iter().filter(|node| node.is_up).map(|node| node.id));
        (!up.is_empty()).then(|| up[self.consumer.snapshots.rng.index(up.len())])
    }

    pub(super) fn on_snapshot_event(&mut self, event: SnapshotEvent) {
        match event {
            SnapshotEvent::Open => {
                if let Some(node) = self.snapshot_node() {
                    let rng = &mut self.consumer.snapshots.rng;
                    let role = ROLES[rng.index(ROLES.len())];
                    let has_origin = rng.percent(80);
                    let (index, request) = if self.consumer.snapshots.started % STATEMENT_EVERY == 1 {
                        self.draft_statement_snapshot()
                    } else {
                        self.draft_snapshot(Some(role), has_origin)
                    };
                    let snapshots = &mut self.consumer.snapshots;
                    snapshots.started += 1;
                    snapshots.clients[index].reads_left = Some(1 + snapshots.rng.below(READS_MAX));
                    self.request_snapshot(index, node, request);
                }
                let is_early = self.fault_time() < self.options.fault_end.max(200) * TICK;
                if is_early && self.consumer.snapshots.started < SNAPSHOTS_MAX {
                    self.after_pause(SnapshotEvent::Open);
                }
            }
            SnapshotEvent::Next(index) => self.continue_snapshot(index),
            SnapshotEvent::Due(index) if self.consumer.snapshots.clients[index].due <= self.time => {
                self.advance_snapshot(index)
            }
            SnapshotEvent::Due(_) => {}
            SnapshotEvent::Survey(node) => self.step_moments(node),
            SnapshotEvent::Repeat(index, request) => {
                if let Some(node) = self.snapshot_node() {
                    self.counters.add("snapshot request repeated", 1);
                    self.request_beside(index, node, *request);
                }
            }
        }
    }

    /// Returns the index of the new client.
    pub(crate) fn open_snapshot(&mut self, node: NodeId) -> usize {
        self.open_snapshot_as(node, None)
    }

    /// Like [`Self::open_snapshot`]. All first requests of one role are equal.
    pub(crate) fn open_snapshot_as(&mut self, node: NodeId, role: Option<&str>) -> usize {
        let (index, request) = self.draft_snapshot(role, true);
        self.request_snapshot(index, node, request);
        index
    }

    /// Like [`Self::open_snapshot`], for a statement that has not asked for one.
    pub(crate) fn open_statement_snapshot(&mut self, node: NodeId) -> usize {
        let (index, request) = self.draft_statement_snapshot();
        self.request_snapshot(index, node, request);
        index
    }

    /// Like [`Self::draft_snapshot`]. Its client sends neither `Resume` nor `Finish`.
    fn draft_statement_snapshot(&mut self) -> (usize, Request) {
        let index = self.add_snapshot_client(None, false);
        let id = SnapshotId::of_statements(index as u64);
        self.consumer.snapshots.clients[index].id = id;
        (index, Request::OpenTable(id, table(), self.options.group()))
    }

    /// Adds a client. Returns its index and its first request.
    fn draft_snapshot(&mut self, role: Option<&str>, has_origin: bool) -> (usize, Request) {
        let index = self.add_snapshot_client(None, has_origin);
        let idle_max = if self.options.txn_count == 0 { 30_000 } else { self.options.fault_end.max(1000) } * TICK;
        let terms = SnapshotTerms { role: role.map(str::to_owned), count_max: 6, idle_max, age_max: 2 * idle_max };
        let digest = protocol::murmur3(role.unwrap_or_default().as_bytes()) as u64;
        let origin = has_origin.then(|| SnapshotOrigin { role_id: None, digest, sent: self.client_timestamp() });
        let id = self.consumer.snapshots.clients[index].id;
        (index, Request::Open(id, terms, origin, BTreeSet::from([self.options.group()])))
    }

    fn client_timestamp(&self) -> Option<i64> {
        Some(self.events as i64)
    }

    /// Adds a client of a new snapshot, or of that of the client with the index `original`. Returns its index.
    fn add_snapshot_client(&mut self, original: Option<usize>, has_origin: bool) -> usize {
        let clients = &mut self.consumer.snapshots.clients;
        let index = clients.len();
        let original = original.map(|original| &clients[original]);
        let client = Client {
            id: original.map_or(SnapshotId { number: index as u64, secret: 1 }, |original| original.id),
            began: original.map_or(self.events, |original| original.began),
            at: original.and_then(|original| original.at),
            has_origin,
            reads_left: None,
            first: None,
            running: None,
            due: 0,
            seen: Vec::new(),
            error: None,
        };
        clients.push(client);
        index
    }

    /// Makes a request beside those of the client with this index. Returns the index of the client that awaits it.
    fn request_beside(&mut self, index: usize, node: NodeId, mut request: Request) -> usize {
        let has_origin = self.consumer.snapshots.clients[index].has_origin;
        let is_first = matches!(request, Request::Open(..) | Request::OpenTable(..));
        let other = self.add_snapshot_client((!is_first).then_some(index), has_origin);
        // The client port draws an id for each copy of a first request.
        if let Request::Open(id, ..) | Request::OpenTable(id, ..) = &mut request {
            id.number = other as u64;
            self.consumer.snapshots.clients[other].id = *id;
        }
        self.request_snapshot(other, node, request);
        other
    }

    /// Sends the first request of a client again. Returns the index of the client that has the copy's snapshot.
    pub(crate) fn repeat_opening(&mut self, index: usize, node: NodeId) -> usize {
        let request = self.consumer.snapshots.clients[index].first.clone().expect("the client has made a request");
        self.request_beside(index, node, request)
    }

    /// Tells the replicas that the client has come back with its token.
    pub(crate) fn resume_snapshot(&mut self, index: usize, node: NodeId) -> usize {
        let request = Request::Resume(self.consumer.snapshots.clients[index].id, self.client_timestamp());
        self.request_beside(index, node, request)
    }

    /// Tells the replicas that the client has been sent the last page.
    pub(crate) fn finish_snapshot(&mut self, index: usize, node: NodeId) {
        self.request_snapshot(index, node, Request::Finish(self.consumer.snapshots.clients[index].id));
    }

    /// The snapshots of a node's stores by the index of their client, each with the reason if it is only retained.
    pub(crate) fn held_snapshots(&self, node: NodeId) -> BTreeMap<usize, Option<&'static str>> {
        let pins = self.nodes[node.0 as usize - 1].stores.iter().flat_map(|store| store.machine.pinned_snapshots());
        pins.filter(|(id, _)| !id.is_moment()).map(|(id, pin)| (id.number as usize, pin.retained_as())).collect()
    }

    fn list_keys(&self) -> Vec<Key> {
        let keys =
            (0..8).filter(|number| self.options.keys >> number & 1 == 1).map(|number| key_of(number, &self.options));
        BTreeSet::from_iter(keys).into_iter().collect()
    }

    fn continue_snapshot(&mut self, index: usize) {
        let Some(node) = self.snapshot_node() else { return };
        let mut keys = self.list_keys();
        let Snapshots { rng, clients, .. } = &mut self.consumer.snapshots;
        let client = &mut clients[index];
        client.reads_left = client.reads_left.and_then(|left| left.checked_sub(1)).filter(|_| client.at.is_some());
        if client.reads_left.is_none() {
            let is_paged = client.has_origin && client.at.is_some() && rng.percent(50);
            let request = if is_paged { Request::Finish(client.id) } else { Request::Release(client.id) };
            // The others expire.
            if !client.id.is_moment() && rng.percent(80) {
                if rng.percent(COPY_PERCENT) {
                    self.after_pause(SnapshotEvent::Repeat(index, Box::new(request.clone())));
                }
                self.request_snapshot(index, node, request);
            }
            return;
        }
        let one = keys[rng.index(keys.len())].clone();
        let scope = if rng.percent(40) {
            keys.retain(|key| *key == one || rng.percent(70));
            SnapshotScope::Keys(keys)
        } else {
            // A replica lists every partition for an index that it does not know.
            let lookup = IndexLookup { id: table(), definition: Bytes::default(), start: Bytes::default(), end: None };
            SnapshotScope::Range(ListKeys {
                range: Range::whole(self.options.group()),
                table: table(),
                after: rng.percent(30).then_some(one),
                most: 1 + rng.below(8) as u32,
                index: rng.percent(30).then_some(lookup),
            })
        };
        if client.has_origin {
            self.resume_snapshot(index, node);
        }
        self.read_snapshot_in(index, node, scope);
    }

    /// Starts to read all lists, if the snapshot is open.
    pub(crate) fn read_snapshot(&mut self, index: usize, node: NodeId) {
        self.read_snapshot_in(index, node, SnapshotScope::Keys(self.list_keys()));
    }

    fn read_snapshot_in(&mut self, index: usize, node: NodeId, scope: SnapshotScope) {
        let Client { id, at: Some(at), .. } = self.consumer.snapshots.clients[index] else { return };
        let body = list_append::Operation { number: 0, reads: u8::MAX, appends: 0 }.to_body();
        self.request_snapshot(index, node, Request::Read(Point { id, at }, scope, body));
    }

    fn request_snapshot(&mut self, index: usize, node: NodeId, request: Request) {
        self.trace.say(self.time, || format!("** snapshot {index} at {node}: {request:?}"));
        let Snapshots { rng, clients, .. } = &mut self.consumer.snapshots;
        clients[index].first.get_or_insert_with(|| request.clone());
        if clients[index].reads_left.is_some() && rng.percent(COPY_PERCENT) {
            let repeat = SnapshotEvent::Repeat(index, Box::new(request.clone()));
            if rng.percent(50) { self.after(0, event(repeat)) } else { self.after_pause(repeat) }
        }
        let state = &self.nodes[node.0 as usize - 1];
        let mut operation = Operation::new(request.clone(), state.now(self.time).mono, &mut Renewals::default());
        if let Request::Read(point, ..) = &request
            && point.id.is_moment()
        {
            operation =
                operation.at_holders(self.consumer.snapshots.local.holders(node, self.options.group(), point.at));
        }
        let client = &mut self.consumer.snapshots.clients[index];
        client.running = Some(Running { node, incarnation: state.incarnation, request, operation });
        client.due = 0;
        self.advance_snapshot(index);
    }

    pub(super) fn on_snapshot_reply(&mut self, from: NodeId, to: NodeId, reply: &Reply) {
        self.consumer.snapshots.local.take(from, to, reply);
        for index in 0..self.consumer.snapshots.clients.len() {
            if let Some(running) =
                self.consumer.snapshots.clients[index].running.as_mut().filter(|running| running.node == to)
            {
                running.operation.take(from, reply.clone());
                self.advance_snapshot(index);
            }
        }
    }

    fn advance_snapshot(&mut self, index: usize) {
        let Some(mut running) = self.consumer.snapshots.clients[index].running.take() else { return };
        if !self.is_alive(running.node, running.incarnation) {
            return self.conclude_snapshot(index, running.request, Err(Error::Unavailable));
        }
        // A real node renews its clock's reservation on a timer, but an idle one here does not.
        let state = &self.nodes[running.node.0 as usize - 1];
        if state.clock.reservation_due(state.now(self.time)).is_some() {
            self.sync_soon(running.node);
        }
        let operation = &mut running.operation;
        let step = |env: &mut Env<'_, SimHooks>| (operation.advance(env), operation.due(env.now.mono) - env.now.mono);
        let (result, wait) = self.with_env(running.node, step);
        if let Some(result) = result {
            return self.conclude_snapshot(index, running.request, result);
        }
        let client = &mut self.consumer.snapshots.clients[index];
        client.running = Some(running);
        if client.due <= self.time {
            let due = self.time + wait.0.max(TICK);
            client.due = due;
            self.at(due, event(SnapshotEvent::Due(index)));
        }
    }

    fn conclude_snapshot(&mut self, index: usize, request: Request, result: Result<Response, Error>) {
        self.trace.say(self.time, || format!("** snapshot {index} has {result:?}"));
        self.consumer.snapshots.clients[index].error = result.as_ref().err().cloned();
        let mut seen = Vec::new();
        match (result, request) {
            (Ok(Response::Opened(at, _)), _) => {
                self.counters.add("snapshot opened", 1);
                self.consumer.snapshots.clients[index].at = Some(at);
            }
            (Ok(Response::Data(data)), Request::Read(_, SnapshotScope::Keys(keys), _)) => {
                if !data.iter().map(|(key, _)| key).eq(&keys) {
                    self.ghost.violate("T-SNAPSHOT", format!("a read of {keys:?} has returned {data:?}"));
                }
                seen.extend(data.into_iter().map(|(key, list)| (key, decode_list(&list))));
            }
            (Ok(Response::Range(read)), Request::Read(_, SnapshotScope::Range(list), _)) => {
                seen = self.lists_in(&list, read)
            }
            (Ok(_), _) => {}
            (Err(Error::Lost(_)), _) => self.counters.add("snapshot lost", 1),
            (Err(_), _) => self.counters.add("snapshot request failed", 1),
        }
        self.counters.add("snapshot: lists read", seen.len() as u64);
        if self.consumer.snapshots.clients[index].id.is_moment() {
            self.counters.add("local read: lists read", seen.len() as u64);
        }
        if self.is_faulty() {
            self.counters.add("snapshot: lists read during faults", seen.len() as u64);
        }
        let Snapshots { clients, lost, .. } = &mut self.consumer.snapshots;
        seen.retain(|(key, _)| !lost.iter().any(|range| range.contains(key.routing)));
        clients[index].seen.extend(seen);
        if clients[index].reads_left.is_some() {
            self.after_pause(SnapshotEvent::Next(index));
        }
    }

    /// A range read also claims that the lists which it has left out are empty.
    fn lists_in(&mut self, list: &ListKeys, RangeRead { parts, through }: RangeRead) -> Vec<(Key, Vec<u32>)> {
        let mut covered = BTreeSet::from_iter(self.list_keys());
        let is_within = |key: &Key| list.takes(key) && through.as_ref().is_none_or(|last| key <= last);
        covered.retain(is_within);
        // A reply in flight may have keys that the clients have since given up with a lost disk.
        let mut returned = BTreeSet::new();
        let mut lists = Vec::new();
        for part in parts {
            let Some(bytes) = part.data else {
                returned.insert(part.last);
                continue;
            };
            for (number, found) in observations(&Blob { bytes, ..Blob::default() }) {
                let key = key_of(number, &self.options);
                if !is_within(&key) || !returned.insert(key.clone()) {
                    self.ghost.violate("T-SNAPSHOT", format!("{list:?} has returned {key:?} twice or beyond its end"));
                }
                lists.push((key, found));
            }
        }
        lists.extend(covered.difference(&returned).map(|key| (key.clone(), Vec::new())));
        lists
    }

    /// Runs until the client's request has ended. Returns the lists that it has read so far, by key number.
    pub(crate) fn await_snapshot(&mut self, index: usize) -> Result<BTreeMap<u32, Vec<u32>>, Error> {
        while self.consumer.snapshots.clients[index].running.is_some() && self.ghost.violation.is_none() {
            self.run_until(self.time + TICK);
        }
        let client = &self.consumer.snapshots.clients[index];
        match &client.error {
            Some(error) => Err(error.clone()),
            None => Ok(client.seen.iter().map(|(key, list)| (number_of(key), list.clone())).collect()),
        }
    }

    fn take_last_snapshot(&mut self) -> Result<(), Error> {
        let node = self.snapshot_node().ok_or(Error::Unavailable)?;
        let read = self.take_snapshot(node);
        self.run();
        read
    }

    pub(in crate::world) fn has_snapshots(&self) -> bool {
        self.consumer.snapshots.is_enabled
    }

    /// Opens, reads and releases a snapshot through `node`.
    pub(in crate::world) fn take_snapshot(&mut self, node: NodeId) -> Result<(), Error> {
        let index = self.open_snapshot(node);
        let read = self.await_snapshot(index).and_then(|_| {
            self.read_snapshot(index, node);
            self.await_snapshot(index)
        });
        self.request_snapshot(index, node, Request::Release(self.consumer.snapshots.clients[index].id));
        read.map(drop)
    }

    pub(super) fn finish_snapshots(&mut self) {
        let must_succeed =
            self.consumer.snapshots.is_enabled && !self.lacks_feed_replicas() && !self.options.recovery_can_starve();
        if must_succeed && !(0..LAST_ATTEMPTS).any(|_| self.take_last_snapshot().is_ok()) {
            self.ghost.violate("T-SNAPSHOT", "no snapshot succeeds when all faults are over".to_owned());
        }
        let snapshots = &self.consumer.snapshots;
        if let Err(verdict) = snapshots.clients.iter().try_for_each(|client| snapshots.judge(client)) {
            self.ghost.violate("T-SNAPSHOT", verdict);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::RangePart;

    #[test]
    fn a_reply_may_have_a_key_of_a_lost_disk_but_none_twice_or_beyond_its_end() {
        let is_accepted = |copies: usize, ends_earlier: bool| {
            let mut world = World::new(7, crate::Setting::default().options(), None);
            let keys = world.list_keys();
            let lost = number_of(&keys[1]);
            // The clients give the key up while the reply is in flight.
            world.options.keys &= !(1 << lost);
            let empty_list = Bytes::copy_of(&[lost as u8, 0, 0]);
            let parts = vec![RangePart { last: keys[1].clone(), data: Some(empty_list), cost: 0 }; copies];
            let range = Range::whole(world.options.group());
            let list = ListKeys { range, table: table(), after: None, most: u32::MAX, index: None };
            let lists = world.lists_in(&list, RangeRead { parts, through: ends_earlier.then(|| keys[0].clone()) });
            assert_eq!(lists[0].0, keys[1], "its list is still compared with the history");
            world.ghost.violation.is_none()
        };
        assert!(is_accepted(1, false));
        assert!(!is_accepted(2, false));
        assert!(!is_accepted(1, true));
    }
}
