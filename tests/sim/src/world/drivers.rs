//! Clients that resend and speculate as Cassandra's drivers do, and the client port that stamps their writes.
//!
//! Each attempt is a list-append operation of its own, so the lists show which attempts have executed, and in which order.
//! Its stamp says that it changes one cell in each of those partitions.

mod judge;

use super::{Event, TICK, World, stream};
use crate::checker::Rng;
use crate::list_append::key_of;
use protocol::stamp::{Change, DriverClock, Extent, Objection, Stamp, Touch, partition_id};
use protocol::{Bytes, ClientOutcome, Micros, NodeId, NotApplied};
use std::collections::BTreeMap;

/// A driver sends a write at most this often.
const ATTEMPTS_MAX: u32 = 3;

/// The ticks in which a driver notices that a node has closed its connection.
const WATCH_TICKS: u64 = 20;

/// The client port delays the error for a repeated attempt by this long.
const REPEAT_ERROR_TICKS: u64 = 1000;

/// The same for its request to send a write again.
const CONFIRMATION_TICKS: u64 = 10;

/// The errors of the clients' clocks, in milliseconds.
const CLOCK_ERRORS: [i64; 12] = [0, 0, 0, 0, -30, 30, -700, 700, -5000, 5000, -3_600_000, 86_400_000];

/// A driver with its default policies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Driver {
    /// Known by its address. It resends any write, with the same timestamp.
    Python,
    /// Like `Python`, with a `CLIENT_ID`.
    Node,
    /// Has a `CLIENT_ID`. It resends only idempotent writes, each time with a new timestamp.
    Java,
    /// Like `Java` without an id, and its callers wait for each write.
    Gocql,
}

impl Driver {
    fn keeps_timestamp(self) -> bool {
        matches!(self, Self::Python | Self::Node)
    }
}

pub(super) enum DriverEvent {
    /// The application of this client sends its next writes.
    Write(usize),
    /// The node reads this attempt from its socket.
    Arrive(NodeId, usize),
    /// The driver looks whether the connection of this attempt is broken.
    Watch(usize),
    /// The driver sends this write again, because it speculates or a connection is broken.
    Resend(usize),
    /// The client port sends the error for a repeated attempt of this write.
    Repeated(usize),
    /// The client port tells the driver to send this write again.
    Confirm(usize),
    /// The application stops waiting for this write.
    Timeout(usize),
}

struct Client {
    driver: Driver,
    /// In microseconds.
    clock_error: i64,
    last_timestamp: i64,
    /// The most writes that it sends without waiting.
    burst_max: u64,
    /// The ticks after which it speculates, if it does.
    speculation: Option<u64>,
    /// The longest pause between its bursts, in ticks.
    pause: u64,
    left: u64,
    in_flight: u32,
    connections: BTreeMap<NodeId, Connection>,
}

struct Connection {
    incarnation: u32,
    clock: DriverClock,
    /// When the node reads the last request. No later one overtakes it.
    read_at: u64,
}

/// What an application has asked its driver to write.
struct Write {
    client: usize,
    /// A bit for each list.
    keys: u8,
    row: u8,
    change: Change,
    is_unconditional: bool,
    timestamp: i64,
    /// The node of the last attempt.
    node: NodeId,
    attempts: u32,
    is_done: bool,
}

struct Attempt {
    write: usize,
    timestamp: i64,
    node: NodeId,
    incarnation: u32,
}

pub(super) struct Drivers {
    rng: Rng,
    clients: Vec<Client>,
    writes: Vec<Write>,
    attempts: Vec<Attempt>,
    /// The attempt of each operation.
    arrived: BTreeMap<u32, usize>,
}

impl Drivers {
    pub(super) fn new(seed: u64) -> Self {
        let rng = stream(seed, 1061);
        Self { rng, clients: Vec::new(), writes: Vec::new(), attempts: Vec::new(), arrived: BTreeMap::new() }
    }
}

impl Client {
    fn new(driver: Driver) -> Self {
        Self {
            driver,
            clock_error: 0,
            last_timestamp: i64::MIN,
            burst_max: u64::MAX,
            speculation: None,
            pause: 1,
            left: 0,
            in_flight: 0,
            connections: BTreeMap::new(),
        }
    }

    fn next_timestamp(&mut self, true_time: u64) -> i64 {
        self.last_timestamp = (true_time.cast_signed() + self.clock_error).max(self.last_timestamp + 1);
        self.last_timestamp
    }
}

impl World<'_> {
    pub(super) fn plan_drivers(&mut self) {
        if !self.options.has_drivers {
            return;
        }
        for index in 0..1 + self.drivers.rng.index(2) {
            let rng = &mut self.drivers.rng;
            let driver = [Driver::Python, Driver::Node, Driver::Java, Driver::Gocql][rng.index(4)];
            let left = 3 + rng.below(if self.options.has_island() { 3 } else { 12 + self.options.fault_end / 300 });
            let client = Client {
                clock_error: CLOCK_ERRORS[rng.index(CLOCK_ERRORS.len())] * 1000,
                burst_max: if driver != Driver::Gocql && rng.percent(40) { 4 } else { 1 },
                speculation: [None, None, Some(5), Some(50), Some(150)][rng.index(5)],
                pause: 1 + 4 * self.options.fault_end / left,
                left,
                ..Client::new(driver)
            };
            let delay = rng.below(40);
            self.drivers.clients.push(client);
            self.after(delay, Event::Driver(DriverEvent::Write(index)));
        }
    }

    pub(super) fn on_driver_event(&mut self, event: DriverEvent) {
        match event {
            DriverEvent::Write(client) => self.write_burst(client),
            DriverEvent::Arrive(_, attempt) => {
                let Attempt { write, node, incarnation, .. } = self.drivers.attempts[attempt];
                // The clients stop using a key whose only replica has lost its disk.
                if self.is_alive(node, incarnation) && self.drivers.writes[write].keys & !self.options.keys == 0 {
                    self.read_attempt(attempt);
                }
            }
            DriverEvent::Watch(attempt) => {
                let Attempt { write, node, incarnation, .. } = self.drivers.attempts[attempt];
                if !self.is_alive(node, incarnation) {
                    self.resend(write);
                } else if !self.drivers.writes[write].is_done && self.is_faulty() {
                    self.after(WATCH_TICKS, Event::Driver(event));
                }
            }
            DriverEvent::Resend(write) => self.resend(write),
            DriverEvent::Repeated(write) => {
                self.check_objection_is_needed(write, Objection::Repeated);
                self.end_write(write);
            }
            DriverEvent::Confirm(write) if self.drivers.writes[write].is_done => {}
            DriverEvent::Confirm(write) => self.send_write(write),
            DriverEvent::Timeout(write) => self.end_write(write),
        }
    }

    fn write_burst(&mut self, client: usize) {
        let lists = self.options.key_numbers();
        let has_faults = self.options.fault_end > 0;
        if lists.is_empty() || (has_faults && !self.is_faulty()) {
            return;
        }
        let Client { burst_max, left, .. } = self.drivers.clients[client];
        for _ in 0..left.min(1 + self.drivers.rng.below(burst_max)) {
            let rng = &mut self.drivers.rng;
            let count = if rng.percent(self.options.multi_percent / 2) { 2 } else { 1 };
            let keys = (0..count).fold(0, |keys, _| keys | 1 << lists[rng.index(lists.len())]);
            let change = if rng.percent(70) { Change::Assigns } else { Change::Adjusts };
            let (row, is_unconditional) = (rng.percent(15).into(), rng.percent(85));
            let node = NodeId(1 + rng.index(self.nodes.len()) as u32);
            let timeout = if has_faults { 100 + rng.below(700) } else { 2 * self.options.deadline };
            let write = self.draft(client, keys, change);
            self.drivers.writes[write] = Write { row, is_unconditional, node, ..self.drivers.writes[write] };
            self.drivers.clients[client].left -= 1;
            self.send_write(write);
            self.after(timeout, Event::Driver(DriverEvent::Timeout(write)));
        }
    }

    /// Gives a write to the driver, which has a connection to every running node.
    fn draft(&mut self, client: usize, keys: u8, change: Change) -> usize {
        self.connect(client);
        let state = &mut self.drivers.clients[client];
        let timestamp = state.next_timestamp(self.nodes[0].true_time(self.time));
        state.in_flight += 1;
        let (row, node) = (0, NodeId(1));
        let write =
            Write { client, keys, row, change, is_unconditional: true, timestamp, node, attempts: 0, is_done: false };
        self.drivers.writes.push(write);
        self.drivers.writes.len() - 1
    }

    fn connect(&mut self, client: usize) {
        let connections = &mut self.drivers.clients[client].connections;
        for node in self.nodes.iter().filter(|node| node.is_up) {
            if connections.get(&node.id).is_none_or(|open| open.incarnation != node.incarnation) {
                let clock = DriverClock::new(node.now(self.time).wall);
                connections.insert(node.id, Connection { incarnation: node.incarnation, clock, read_at: 0 });
            }
        }
    }

    fn resend(&mut self, write: usize) {
        let Write { client, change, is_unconditional, attempts, is_done, .. } = self.drivers.writes[write];
        let is_idempotent = change == Change::Assigns && is_unconditional;
        if !is_done
            && attempts < ATTEMPTS_MAX
            && (is_idempotent || self.drivers.clients[client].driver.keeps_timestamp())
        {
            self.counters.add("drivers: resent", 1);
            self.send_write(write);
        }
    }

    /// Sends the write to the next running node. During the faults, the connection may stall or break.
    fn send_write(&mut self, write: usize) {
        let Write { client, node: last, .. } = self.drivers.writes[write];
        let mut in_turn = self.nodes.iter().cycle().skip(last.0 as usize).take(self.nodes.len());
        let Some(node) = in_turn.find(|node| node.is_up).map(|node| node.id) else { return };
        let attempt = self.add_attempt(write, node);
        let (is_faulty, fault_end) = (self.is_faulty(), self.fault_end());
        let rng = &mut self.drivers.rng;
        let mut read_at = self.time + rng.below(3) * TICK;
        if is_faulty && rng.percent(12) {
            read_at += rng.below(fault_end.saturating_sub(self.time).min(3000 * TICK) / TICK + 1) * TICK;
        }
        let broken_after = (is_faulty && rng.percent(15)).then(|| 1 + rng.below(40));
        let client = &mut self.drivers.clients[client];
        let connection = client.connections.get_mut(&node).expect("the node is running");
        connection.read_at = connection.read_at.max(read_at);
        let (read_at, speculation) = (connection.read_at, client.speculation);
        self.at(read_at, Event::Driver(DriverEvent::Arrive(node, attempt)));
        self.after(WATCH_TICKS, Event::Driver(DriverEvent::Watch(attempt)));
        for ticks in broken_after.into_iter().chain(speculation) {
            self.after(ticks, Event::Driver(DriverEvent::Resend(write)));
        }
    }

    fn add_attempt(&mut self, index: usize, node: NodeId) -> usize {
        self.connect(self.drivers.writes[index].client);
        let incarnation = self.node(node).incarnation;
        let write = &mut self.drivers.writes[index];
        let client = &mut self.drivers.clients[write.client];
        let timestamp = if write.attempts == 0 || client.driver.keeps_timestamp() {
            write.timestamp
        } else {
            client.next_timestamp(self.nodes[0].true_time(self.time))
        };
        write.attempts += 1;
        write.node = node;
        self.drivers.attempts.push(Attempt { write: index, timestamp, node, incarnation });
        self.drivers.attempts.len() - 1
    }

    /// Does what the client port does with a request. Returns its operation.
    fn read_attempt(&mut self, attempt: usize) -> u32 {
        let Attempt { write, timestamp, node, .. } = self.drivers.attempts[attempt];
        let Write { client, keys, row, change, is_unconditional, .. } = self.drivers.writes[write];
        let mut touches = Vec::new();
        Touch { change, extent: Extent::Row(&[row]), columns: 1, element: None }.put(&mut touches);
        let lists = (0..8).filter(|key| keys >> key & 1 == 1);
        let partitions = lists.map(|key| (partition_id(&key_of(key, &self.options)), Bytes::copy_of(&touches)));
        let mut stamp = Stamp { client: client as u64, timestamp, digest: write as u32, ..Stamp::default() };
        stamp.partitions.extend(partitions);
        stamp.partitions.sort_unstable_by_key(|(partition, _)| *partition);

        let now = self.nodes[node.0 as usize - 1].now(self.time).wall;
        let Client { driver, connections, .. } = &mut self.drivers.clients[client];
        let clock = &mut connections.get_mut(&node).expect("the attempt has one").clock;
        let age: Micros = clock.age(now, timestamp);
        stamp.sent_at = (now - age).0;
        stamp.sent_after = (now - clock.highest_age(now, age)).0;
        stamp.sent_by = if matches!(driver, Driver::Node | Driver::Java) { 0 } else { now.0 };
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        stamp.flags = flag(keys.count_ones() == 1, Stamp::REPLACEABLE)
            | flag(*driver == Driver::Gocql, Stamp::SYNCHRONOUS)
            | flag(!driver.keeps_timestamp(), Stamp::RENEWS)
            // Every other write is prepared.
            | flag(write.is_multiple_of(2), Stamp::CONFIRMABLE)
            | flag(is_unconditional, Stamp::UNCONDITIONAL);

        let is_blind = change == Change::Assigns && is_unconditional;
        let begun = self.workload.scripted(&self.options, self.events, if is_blind { 0 } else { keys }, keys);
        let number = begun.request.0 as u32;
        self.trace.say(self.time, || format!("** op {number} is write {write} of {driver:?}, {age:?} old: {stamp:?}"));
        self.drivers.arrived.insert(number, attempt);
        self.begin_stamped(node, begun, Some(Box::new(stamp)));
        number
    }

    /// Gives a driver the answer to the operation `number`, if that is one of its attempts.
    pub(super) fn notify_drivers(&mut self, number: u32, outcome: &ClientOutcome) {
        let Some(attempt) = self.drivers.arrived.get(&number) else { return };
        let write = self.drivers.attempts[*attempt].write;
        if let ClientOutcome::NotApplied(NotApplied::Objected(objection)) = outcome {
            self.counters.add(&format!("drivers: {objection:?}"), 1);
            if *objection == Objection::Repeated {
                return self.after(REPEAT_ERROR_TICKS, Event::Driver(DriverEvent::Repeated(write)));
            }
            if *objection == Objection::Unconfirmed {
                return self.after(CONFIRMATION_TICKS, Event::Driver(DriverEvent::Confirm(write)));
            }
            if *objection != Objection::Replaced {
                self.check_objection_is_needed(write, *objection);
            }
        }
        self.end_write(write);
    }

    fn end_write(&mut self, write: usize) {
        let Write { client, is_done, .. } = &mut self.drivers.writes[write];
        if std::mem::replace(is_done, true) {
            return;
        }
        let (index, client) = (*client, &mut self.drivers.clients[*client]);
        client.in_flight -= 1;
        if client.in_flight == 0 && client.left > 0 {
            let rng = &mut self.drivers.rng;
            let pause = if rng.percent(60) { 1 } else { rng.below(client.pause) };
            self.after(pause, Event::Driver(DriverEvent::Write(index)));
        }
    }

    /// Adds a script's only client, whose clock is `ticks` ahead.
    pub(crate) fn add_scripted_client(&mut self, driver: Driver, ticks: i64) {
        self.drivers.clients.push(Client { clock_error: ticks * TICK.cast_signed(), ..Client::new(driver) });
    }

    /// Gives a write to a script's only client, by default one with a correct clock. It gets its timestamp now.
    pub(crate) fn draft_scripted(&mut self, driver: Driver, keys: u8, change: Change) -> usize {
        if self.drivers.clients.is_empty() {
            self.add_scripted_client(driver, 0);
        }
        self.draft(0, keys, change)
    }

    /// Lets `node` read an attempt of `write` now. Returns its operation.
    pub(crate) fn attempt_scripted(&mut self, write: usize, node: NodeId) -> u32 {
        let attempt = self.send_scripted(write, node);
        self.read_scripted(attempt)
    }

    /// Sends an attempt of `write` to `node`, which does not read it yet. Returns the attempt.
    pub(crate) fn send_scripted(&mut self, write: usize, node: NodeId) -> usize {
        self.add_attempt(write, node)
    }

    /// Lets its node read an attempt now. Returns its operation.
    pub(crate) fn read_scripted(&mut self, attempt: usize) -> u32 {
        let number = self.read_attempt(attempt);
        self.events += 1;
        number
    }
}
