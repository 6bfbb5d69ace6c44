//! Runs `accordd check` on any node while the faults go on (T-CHECK).
//!
//! The other checkers show that replicas and views are right, so a check must never report a difference. Once the faults
//! are over, a check must also compare everything. Only scripts damage rows, and only their checks store blames.

use super::{Event, World, stream};
use crate::Feature;
use crate::checker::Rng;
use crate::options::TICK;
use check::{Check, Limits, Progress, Record, Report, Task};
use cluster::{Change, Input};
use protocol::message::{InspectEntries, Message, ReadResolved, Reply, ReplyVerb, Request, Verb};
use protocol::{Blob, Micros, Mutant, NodeId, NodeSet, Participants, Rebuilds, Scope, TxnId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The percentage of the runs with agents and extremes that have checks, unless they are mixed.
const PERCENT: u32 = 40;

/// In ticks: how long a replica may take for a page, and how long the last check may take.
const REPLY_TICKS: u64 = 500;
const FINISH_TICKS: u64 = 120_000;

pub(super) enum CheckEvent {
    Start,
    /// The task with this ticket has its answer, or has timed out.
    Resume(NodeId, u64),
}

enum Awaited {
    Time,
    Replies { id: Option<TxnId>, count: usize, replies: BTreeMap<NodeId, ReplyVerb> },
    Result(Option<Blob>),
}

struct Running {
    node: NodeId,
    incarnation: u32,
    check: Check,
    awaited: Awaited,
}

pub(super) struct Checks {
    rng: Rng,
    is_enabled: bool,
    running: Option<Running>,
    ticket: u64,
    /// The report of the last check; `None` until it ends.
    report: Option<Report>,
    is_scripted: bool,
    /// What the nodes have learned from their handshakes.
    pub(super) rebuilds: Rebuilds,
}

impl Checks {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: stream(seed, 190),
            is_enabled: false,
            running: None,
            ticket: 0,
            report: None,
            is_scripted: false,
            rebuilds: Rebuilds::new(),
        }
    }
}

impl World<'_> {
    pub(super) fn begin_checks(&mut self) {
        let is_drawn = match self.options.mix() {
            Some(_) => self.options.features.has(Feature::Checks),
            None => self.checks.rng.percent(PERCENT),
        };
        self.checks.is_enabled = is_drawn && self.options.extremes.sizes != 0;
        if self.checks.is_enabled {
            self.after(100, Event::Check(CheckEvent::Start));
        }
    }

    pub(super) fn on_check_event(&mut self, event: CheckEvent) {
        match event {
            CheckEvent::Start if self.is_faulty() => {
                let pause = 100 + self.checks.rng.below(1500);
                self.after(pause, Event::Check(CheckEvent::Start));
                let node = NodeId(1 + self.checks.rng.index(self.nodes.len()) as u32);
                if self.checks.running.is_none() && self.node(node).is_up {
                    let timeout = [300, 5000][self.checks.rng.index(2)];
                    self.start_check(node, timeout);
                }
            }
            CheckEvent::Resume(_, ticket) if ticket == self.checks.ticket => self.resume_check(),
            CheckEvent::Start | CheckEvent::Resume(..) => {}
        }
    }

    fn start_check(&mut self, node: NodeId, timeout_ticks: u64) {
        let rng = &mut self.checks.rng;
        let limits = Limits {
            rate: 1 << 20,
            timeout: Micros(timeout_ticks * TICK),
            page_bytes: [1, 1000, 1 << 20, 1 << 20][rng.index(4)],
            batch_rows: [2, 128, 128][rng.index(3)],
            suspect_bytes: [1, 1 << 20][rng.index(2)],
        };
        let state = &self.nodes[node.0 as usize - 1];
        let before = state.workers[0].clock.read(state.now(self.time));
        let incarnation = state.incarnation;
        let check = Check::new(&self.host(node).published, &[], before, limits).expect("only a scope can be wrong");
        self.trace.say(self.time, || format!("** {node} checks the values below {before:?}"));
        self.checks.report = None;
        self.checks.running = Some(Running { node, incarnation, check, awaited: Awaited::Time });
        self.resume_check();
    }

    fn resume_check(&mut self) {
        let Some(Running { node, incarnation, mut check, awaited }) = self.checks.running.take() else { return };
        if !self.is_alive(node, incarnation) {
            return;
        }
        let now = self.nodes[node.0 as usize - 1].now(self.time).mono;
        let schema = Arc::clone(&self.host(node).published);
        match awaited {
            Awaited::Time => {}
            Awaited::Replies { replies, .. } => check.on_replies(now, &schema, replies),
            Awaited::Result(result) => check.on_result(now, &schema, result.as_ref()),
        }
        let progress = check.progress();
        self.counters.add("check: write in flight", (progress.undecided_rows > 0).into());
        if progress.differing_rows > 0 && !self.checks.is_scripted {
            return self.ghost.violate("T-CHECK", format!("a check reports {:?}", check.differences()));
        }
        let mut rebuilds = self.checks.rebuilds.clone();
        if self.options.mutant == Some(Mutant::CopyCountsAsWitness) {
            rebuilds.clear();
        }
        let task = check.next(now, &schema, &self.node(node).topology, rebuilds);
        self.checks.ticket += 1;
        self.checks.running = Some(Running { node, incarnation, check, awaited: Awaited::Time });
        let ticks = match task {
            Task::Ask(nodes, request) => {
                self.ask_for_check(node, &nodes, *request);
                REPLY_TICKS
            }
            Task::Transact(bound) => {
                self.counters.add("check: read of a view", 1);
                self.await_for_check(Awaited::Result(None));
                self.start_for_check(node, self.checks.ticket, (bound.kind, bound.keys, bound.body));
                2 * self.options.deadline
            }
            Task::Wait(until) => (until - now).0.div_ceil(TICK),
            Task::Done => return self.end_check(),
        };
        self.resume_check_after(node, ticks);
    }

    fn resume_check_after(&mut self, node: NodeId, ticks: u64) {
        self.after(ticks, Event::Check(CheckEvent::Resume(node, self.checks.ticket)));
    }

    fn await_for_check(&mut self, awaited: Awaited) {
        self.checks.running.as_mut().expect("a check is running").awaited = awaited;
    }

    fn ask_for_check(&mut self, node: NodeId, nodes: &NodeSet, request: InspectEntries) {
        let state = &self.nodes[node.0 as usize - 1];
        let id = state.workers[0].clock.txn_id(state.now(self.time), ReadResolved::shape());
        let id = id.map(|id| id.in_epoch(state.topology.epoch()));
        self.await_for_check(Awaited::Replies { id, count: nodes.len(), replies: BTreeMap::new() });
        let Some(txn_id) = id else { return };
        let scope = Scope::Part(Participants::of_keys(Vec::new()));
        let message = Message::Request(Request { txn_id, scope, verb: Verb::InspectEntries(request) });
        for to in nodes.iter() {
            self.send(node, to, &message);
        }
    }

    /// Returns whether the running check was waiting for `reply`.
    pub(super) fn take_for_check(&mut self, from: NodeId, to: NodeId, reply: &Reply) -> bool {
        let awaited = self.checks.running.as_mut().map(|running| &mut running.awaited);
        let Some(Awaited::Replies { id, count, replies }) = awaited else { return false };
        if *id != Some(reply.txn_id) {
            return false;
        }
        replies.insert(from, reply.verb.clone());
        if replies.len() == *count {
            self.resume_check_after(to, 0);
        }
        true
    }

    pub(super) fn on_check_transacted(&mut self, node: NodeId, ticket: u64, result: Option<&Blob>) {
        if ticket == self.checks.ticket && self.checks.running.is_some() {
            self.await_for_check(Awaited::Result(result.cloned()));
            self.resume_check_after(node, 0);
        }
    }

    fn end_check(&mut self) {
        let running = self.checks.running.take().expect("a check is running");
        if self.checks.is_scripted
            && let Some(judgement) = running.check.judgement(&self.node(running.node).topology)
        {
            self.step_agent(running.node, Some(Input::Change(0, Change::Judge(Box::new(judgement)))));
        }
        let report = running.check.finish(protocol::Hlc(0), &mut Record::default());
        self.counters.add("check: rows", report.rows);
        self.counters.add(if report.gaps.is_empty() { "check: complete" } else { "check: incomplete" }, 1);
        self.checks.report = Some(report);
    }

    /// Runs a last check, once no data has to move.
    pub(super) fn finish_checks(&mut self) {
        if self.checks.is_enabled {
            self.run_last_check();
        }
    }

    pub(super) fn run_last_check(&mut self) {
        if self.ghost.violation.is_some() {
            return;
        }
        let member = self.newest_cluster().participants().iter().next().expect("the cluster has a member");
        let progress = self.run_check(member);
        let gaps = self.checks.report.as_ref().map(|report| &report.gaps);
        if gaps.is_none_or(|gaps| !gaps.is_empty()) {
            self.ghost.violate("T-CHECK", format!("the last check has the gaps {gaps:?}, at {progress:?}"));
        }
    }

    /// Runs a check that may find differences, and proposes its judgement.
    #[cfg(test)]
    pub(super) fn run_scripted_check(&mut self, node: NodeId) -> Report {
        self.checks.is_scripted = true;
        let progress = self.run_check(node);
        self.checks.is_scripted = false;
        self.checks.report.take().unwrap_or_else(|| panic!("{:?} at {progress:?}", self.ghost.violation))
    }

    /// Returns the progress of the check if it has not ended.
    fn run_check(&mut self, node: NodeId) -> Option<Progress> {
        self.start_check(node, FINISH_TICKS);
        let deadline = self.time + FINISH_TICKS * TICK;
        while self.checks.running.is_some() && self.time < deadline && self.ghost.violation.is_none() {
            self.run_until(self.time + 20 * TICK);
        }
        self.checks.running.take().map(|running| running.check.progress())
    }
}
