//! The cluster, its clock and its events.

use super::Report;
use super::accord::{Accord, Requester, Txn};
use super::clients::Statement;
use super::conditions::Registers;
use super::history::History;
use super::host::Host;
use super::moves::{Metadata, Moves};
use crate::checker::Rng;
use protocol::{Micros, NodeId, Now};
use quorum::hardened::Mutant;
use quorum::message::Message;
use quorum::mode_change::TaskResult;
use quorum::{Done, Input, Query};
use std::collections::BTreeMap;

pub(super) const MILLISECOND: u64 = 1000;
pub(super) const SECOND: u64 = 1000 * MILLISECOND;

pub(super) const NODES: u32 = 5;

/// The time since 1970 at which a run starts.
const START: u64 = 1_800_000_000 * SECOND;

const TICK: u64 = 10 * MILLISECOND;

/// What a run does not leave to chance.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) mutant: Option<Mutant>,
    pub(super) gc_grace_seconds: u32,
    /// The bytes per second of the copy, which determine the size of its ranges.
    pub(super) rate: u64,
    /// The entries in a replica's page.
    pub(super) page_size: usize,
    pub(super) has_hints_and_repair: bool,
    /// The replicas of each shard.
    pub(super) shards: Vec<Vec<u32>>,
}

pub(super) enum Event {
    Tick,
    /// From and to these nodes, with the sender's metadata.
    Deliver(NodeId, NodeId, Metadata, Box<Message>),
    /// The requester has given up if there is none.
    Execute(Txn, Option<Requester>),
    Reply(Requester, TaskResult),
    /// A statement that is held looks at its routes again.
    Resume(u64),
}

/// What waits for the outcome of a submission.
pub(super) enum Waiter {
    Copier,
    /// A statement, with the index of the key and the query if it reads.
    Statement(u64, Option<(usize, Query)>),
    /// The node's conditions, with their ticket.
    Conditions(u64),
}

pub(super) struct World {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub(super) time: u64,
    events: BTreeMap<(u64, u64), Event>,
    last_number: u64,
    pub(super) hosts: Vec<Host>,
    pub(super) accord: Accord,
    pub(super) moves: Moves,
    pub(super) statements: BTreeMap<u64, Statement>,
    pub(super) waiters: BTreeMap<u64, Waiter>,
    pub(super) history: History,
    pub(super) registers: Registers,
    /// The rows of each batch that must apply whole or not at all.
    pub(super) batches: Vec<Vec<u64>>,
    /// Whether messages and transactions are lost and delayed at random.
    pub(super) has_faults: bool,
    pub(super) report: Report,
}

impl World {
    pub(super) fn new(seed: u64, settings: Settings) -> Self {
        let accord = Accord::new(settings.gc_grace_seconds);
        let moves = Moves::new(accord.group(), &settings.shards);
        let mut world = Self {
            settings,
            rng: Rng::from_seed(seed),
            time: 0,
            events: BTreeMap::new(),
            last_number: 0,
            hosts: (0..NODES).map(|_| Host::new(&accord.schema, &moves.newest)).collect(),
            accord,
            moves,
            statements: BTreeMap::new(),
            waiters: BTreeMap::new(),
            history: History::default(),
            registers: Registers::default(),
            batches: Vec::new(),
            has_faults: false,
            report: Report::default(),
        };
        for node in nodes() {
            world.start(node);
        }
        world.schedule(TICK, Event::Tick);
        world
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: Micros(self.time), wall: Micros(START + self.time) }
    }

    /// A number above all earlier ones.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn schedule(&mut self, delay: u64, event: Event) {
        let number = self.next_number();
        self.events.insert((self.time + delay, number), event);
    }

    /// The time that a message takes.
    pub(super) fn latency(&mut self) -> u64 {
        let most = if self.has_faults && self.rng.percent(3) { 300 * MILLISECOND } else { 3 * MILLISECOND };
        1 + self.rng.below(most)
    }

    pub(super) fn fail(&mut self, violation: String) {
        self.report.violation.get_or_insert(format!("at {} ms: {violation}", self.time / MILLISECOND));
    }

    /// Runs for at most `limit`. Returns whether `is_done` holds.
    pub(super) fn run_until(&mut self, limit: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.time + limit;
        while !is_done(self) {
            let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) else {
                self.time = end;
                return false;
            };
            let ((time, _), event) = next.remove_entry();
            self.time = time;
            self.handle(event);
        }
        true
    }

    pub(super) fn run_for(&mut self, time: u64) {
        self.run_until(time, |_| false);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick => {
                for node in nodes() {
                    self.tick(node);
                }
                self.advance_move();
                self.schedule(TICK, Event::Tick);
            }
            Event::Deliver(from, to, metadata, message) => self.deliver(from, to, &metadata, *message),
            Event::Execute(txn, requester) => self.execute(&txn, requester),
            Event::Reply(Requester::Copier(node, incarnation), result) => {
                if self.host(node).incarnation == incarnation {
                    self.on_task_result(node, result);
                }
            }
            Event::Reply(Requester::Statement(id), result) => self.on_accord_result(id, result),
            Event::Reply(Requester::Conditions(node, incarnation, ticket), result) => {
                if self.host(node).incarnation == incarnation {
                    self.on_register_result(node, ticket, result);
                }
            }
            Event::Reply(Requester::BatchLog(node, incarnation, ticket), result) => {
                if self.host(node).incarnation == incarnation {
                    let done = if matches!(result, TaskResult::Executed(_)) { Done::Stored } else { Done::Refused };
                    self.give(node, Input::Done(ticket, done));
                }
            }
            Event::Resume(id) => self.advance_statement(id),
        }
    }
}

pub(super) fn nodes() -> impl Iterator<Item = NodeId> {
    (0..NODES).map(NodeId)
}
