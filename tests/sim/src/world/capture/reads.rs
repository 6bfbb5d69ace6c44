//! Runs the nodes' reads of the feed, for the capture and for the consumer, and their retention.

use super::process::Peer;
use super::{CaptureEvent, World};
use crate::hooks::SimHooks;
use crate::options::TICK;
use backup::Groups;
use cluster::{Change, Input};
use feed::retention::Limits;
use feed::{CaptureRead, Context, Env, Read, Reader};
use protocol::message::Reply;
use protocol::{CHANGES_TABLE, Hlc, Micros, NodeId, Timestamp};
use row_store::{Summary, Trimmer, change_after};
use std::sync::Arc;

const KNOWN: &str = "the simulator writes only known formats";

/// The bytes of changes that one step removes.
const TRIM_BYTES: usize = 300;

pub(super) enum Machine {
    /// It has the number of its call.
    Capture(Box<CaptureRead>),
    Consumer(Box<Read>),
}

pub(super) struct Reading {
    peer: Peer,
    machine: Machine,
    /// The time of its earliest timer.
    wakes_at: u64,
}

impl World<'_> {
    pub(super) fn read_changes(&mut self, call: u64, node: NodeId, groups: &Groups, from: Option<Timestamp>) {
        let read = backup::serve::read_changes(groups, from, Micros(self.time));
        self.start_reading(call, node, Machine::Capture(Box::new(read)));
    }

    pub(super) fn start_reading(&mut self, number: u64, node: NodeId, machine: Machine) {
        let reading = Reading { peer: self.peer(node), machine, wakes_at: 0 };
        self.capture().readings.insert(number, reading);
        self.advance_reading(number);
    }

    pub(in crate::world) fn on_resolved_page(&mut self, from: NodeId, to: NodeId, reply: &Reply) {
        let mut numbers = Vec::new();
        for (number, reading) in self.capture().readings.iter_mut().filter(|(_, reading)| reading.peer.0 == to) {
            match &mut reading.machine {
                Machine::Capture(read) => read.take(from, reply.clone()),
                Machine::Consumer(read) => read.take(from, reply.clone()),
            }
            numbers.push(*number);
        }
        for number in numbers {
            self.advance_reading(number);
        }
    }

    pub(super) fn advance_reading(&mut self, number: u64) {
        let Some(mut reading) = self.capture().readings.remove(&number) else { return };
        let (node, incarnation) = reading.peer;
        if !self.is_alive(node, incarnation) {
            return;
        }
        let due = match &mut reading.machine {
            Machine::Capture(read) => match self.with_context(node, |env, context| read.advance(env, context)) {
                Some(result) => return self.reply_changes(number, backup::serve::changes_reply(result, None)),
                None => read.due(Micros(self.time)),
            },
            Machine::Consumer(read) => match self.with_context(node, |env, context| read.advance(env, context)) {
                Some(result) => return self.on_consumer_answer(node, result),
                None => read.due(Micros(self.time)),
            },
        };
        let due = due.0.max(self.time + TICK);
        if reading.wakes_at <= self.time || due < reading.wakes_at {
            reading.wakes_at = due;
            self.capture_at(due, CaptureEvent::ReadDue(node, number));
        }
        self.capture().readings.insert(number, reading);
    }

    fn reply_changes(&mut self, call: u64, reply: Result<backup::wire::Reply, String>) {
        use backup::wire::{Hindrance, Reply};
        let is_gap = matches!(reply, Ok(Reply::Gap(_) | Reply::Hindered(Hindrance { lost_until: Some(_), .. })));
        self.counters.add("capture: gap", is_gap.into());
        self.counters.add("capture: keyspace hindered", matches!(reply, Ok(Reply::Hindered(_))).into());
        self.reply(call, reply);
    }

    /// Runs `step` with what `node` knows, and sends its requests.
    fn with_context<T>(&mut self, node: NodeId, step: impl FnOnce(&mut Env<'_, SimHooks>, &mut Context<'_>) -> T) -> T {
        let mut history = std::mem::take(&mut self.service(node).history);
        let delay = self.capture().plan.feed_delay;
        let hooks = SimHooks::with_mutant(self.options.mutant);
        let state = &self.nodes[node.0 as usize - 1];
        let host = &self.hosts[node.0 as usize - 1];
        let now = state.now(self.time);
        let cluster = host.agent.cluster();
        let statuses = host.agent.statuses(now);
        let mut nodes = Vec::from_iter(statuses.keys().copied());
        nodes.sort_by_key(|other| (statuses[other].is_behind, other.0.wrapping_sub(node.0)));
        let topology = &cluster.topology;
        let mut env = Env {
            now,
            clock: &state.clock,
            topology,
            nodes: &nodes,
            distances: protocol::Distances::NONE,
            hooks: &hooks,
            out: Vec::new(),
        };
        let floor = cluster.metadata.feed_floor.unwrap_or_default();
        let result = step(&mut env, &mut Context { schema: &host.published, history: &mut history, floor, delay });
        let requests = env.out;
        self.service(node).history = history;
        for (to, message) in requests {
            self.send(node, to, &message);
        }
        result
    }

    /// Removes the changes of `node` below the floor, and raises that if one of its stores exceeds `limits`.
    pub(super) fn keep_retention(&mut self, node: NodeId, limits: Limits) {
        let format = self.options.language.format();
        let cluster = Arc::clone(self.host(node).agent.cluster());
        let floor = cluster.metadata.feed_floor.unwrap_or_default();
        let state = &mut self.nodes[node.0 as usize - 1];
        let now = Hlc(state.now(self.time).wall.0);
        let mut wanted = None;
        state.write_rows();
        for files in state.stores.iter_mut().map(|store| &mut store.rows.files) {
            let mut trimmer = Trimmer::new(floor);
            while let Some(changes) =
                trimmer.step(&*format, files, Summary::read(files).expect(KNOWN), TRIM_BYTES).expect(KNOWN)
            {
                self.counters.add("capture: changes trimmed", 1);
                files.write(changes);
            }
            let stored = Summary::read(files).expect(KNOWN).tables.get(&CHANGES_TABLE).map_or(0, |size| size.bytes);
            let time_after = |bytes| change_after(files, floor, bytes).expect(KNOWN);
            if let Some((oldest, after_excess)) = time_after(0).zip(time_after(limits.excess(stored))) {
                wanted = wanted.max(limits.floor(now, oldest, after_excess));
            }
        }
        if let Some(wanted) = wanted {
            self.step_agent(node, Some(Input::Change(0, Change::TrimFeed(wanted))));
        }
    }
}
