//! Runs clients' statements at their coordinators, by the real routes and state machines.

use super::nodes::STATEMENT_TIMEOUT;
use super::transactions::Waiter;
use super::{TableEvent, World};
use cql_txn::{Projection, Storage, decode_result};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, ClientOutcome, Epoch, Hlc, Key, Micros, NodeId, Timestamp, TxnKind};
use quorum::conditions::{self, Effect};
use quorum::mode_change::{Leg, ListLeg, Routed, RoutedList};
use quorum::statement::{self, Kind, Part};
use quorum::{Consistency, Failure, Outcome, Run, Submission};
use std::sync::Arc;

/// The level of a serial read.
pub(super) const SERIAL: Consistency = Consistency(8);

/// The interval at which a held statement looks at the schema, in ticks.
const HOLD_TICKS: u64 = 10;

/// What has served a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Server {
    /// Quorums, when the coordinator had this calendar time.
    Quorums(Micros),
    /// One transaction, at this execution time.
    Accord(Micros),
    /// First quorums and then a transaction.
    Both,
}

pub(super) type Row = Vec<Option<Vec<u8>>>;

/// What a client learns.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Answer {
    Rows(Vec<Row>, Server),
    Listed(Vec<Key>),
    /// The statement with IF has applied, but its level was not reached.
    BelowLevel,
    NotApplied,
    Unknown,
}

/// The `int`s of a value or a list. A boolean counts as one.
pub(crate) fn ints(value: Option<Vec<u8>>) -> Vec<i32> {
    let value = value.unwrap_or_default();
    let words = value.as_chunks().0.iter().map(|word| i32::from_be_bytes(*word));
    match value.len() {
        1 => vec![value[0].into()],
        4 => words.collect(),
        // A list has its count, and each element its length.
        _ => words.skip(2).step_by(2).collect(),
    }
}

/// A statement in flight.
pub(super) struct Statement {
    node: NodeId,
    incarnation: u32,
    level: Consistency,
    began: u64,
    work: Work,
}

enum Work {
    Partitions(Box<Partitions>),
    /// The current page, the request for the first, and the keys of the earlier pages.
    Listing(Box<RoutedList>, Box<ListKeys>, Vec<Key>),
}

struct Partitions {
    keys: Vec<Key>,
    kind: Kind,
    /// Whether it has IF, or is a serial read.
    is_serial: bool,
    projection: Option<Box<Projection>>,
    routed: Routed,
    /// The leg with quorums that runs, and the calendar time at its start.
    running: Option<statement::Statement>,
    leg_began: Micros,
    /// Whether an earlier leg has written.
    has_written: bool,
}

impl Partitions {
    fn txn_kind(&self) -> TxnKind {
        match self.kind {
            Kind::Read if self.keys.len() == 1 => TxnKind::EphemeralRead,
            Kind::Read => TxnKind::Read,
            Kind::Write | Kind::LoggedBatch => TxnKind::Write,
        }
    }
}

impl World<'_> {
    /// Starts a statement at a node that runs. [`Self::on_answer`] gets its `id` once.
    pub(super) fn begin_statement(&mut self, id: u64, node: NodeId, text: &str, level: Consistency) {
        self.trace.say(self.time, || format!("** statement {id} at {node}, level {}: {text}", level.0));
        let schema = Arc::clone(&self.process(node).expect("the coordinator runs").schema);
        let prepared = cql_txn::prepare(&cql_txn::parse(text).expect(text), &schema, None).expect(text);
        let bound = prepared.bind(&[], &schema).expect(text);
        let is_logged = prepared.is_logged_batch() && !prepared.is_conditional();
        let kind = match bound.kind {
            TxnKind::Write if is_logged && bound.keys.len() > 1 => Kind::LoggedBatch,
            TxnKind::Write => Kind::Write,
            _ => Kind::Read,
        };
        let routed = match is_logged {
            true => Routed::logged(bound.keys.clone(), bound.body.clone()),
            false => Routed::new(bound.keys.clone(), bound.body.clone(), kind != Kind::Read),
        };
        let partitions = Partitions {
            keys: bound.keys.clone(),
            kind,
            is_serial: prepared.is_conditional() || level == SERIAL,
            projection: bound.projection,
            routed,
            running: None,
            leg_began: Micros(0),
            has_written: false,
        };
        let txn = (partitions.txn_kind(), bound.keys, bound.body);
        self.add_statement(id, node, level, Work::Partitions(Box::new(partitions)));
        match (prepared.storage(), bound.program) {
            (_, Some(program)) => self.drive(node, *program, Waiter::Statement(id, None)),
            (Storage::Accord, None) => self.transact(node, txn, Waiter::Statement(id, None)),
            _ => self.advance_statement(id),
        }
    }

    pub(super) fn begin_listing_statement(&mut self, id: u64, node: NodeId, list: ListKeys) {
        let work = Work::Listing(Box::new(RoutedList::new(list.clone())), Box::new(list), Vec::new());
        self.add_statement(id, node, Consistency::QUORUM, work);
        self.advance_statement(id);
    }

    fn add_statement(&mut self, id: u64, node: NodeId, level: Consistency, work: Work) {
        let incarnation = self.node(node).incarnation;
        self.mixed.statements.insert(id, Statement { node, incarnation, level, began: self.time, work });
    }

    /// The clients of a node that has crashed get no answer.
    pub(super) fn end_abandoned_statements(&mut self) {
        let abandoned = self.mixed.statements.iter().filter(|(_, of)| !self.is_alive(of.node, of.incarnation));
        for id in Vec::from_iter(abandoned.map(|(id, _)| *id)) {
            self.end_statement(id, Answer::Unknown);
        }
    }

    fn end_statement(&mut self, id: u64, mut answer: Answer) {
        let statement = self.mixed.statements.remove(&id).expect("a statement ends once");
        if answer == Answer::NotApplied && matches!(&statement.work, Work::Partitions(of) if of.has_written) {
            answer = Answer::Unknown;
        }
        self.trace.say(self.time, || format!("** statement {id} is {answer:?}"));
        self.on_answer(id, answer);
    }

    /// A statement and the routes of its coordinator; `None` if either has ended.
    fn with_routes(&mut self, id: u64) -> Option<(&mut Statement, &quorum::mode_change::Routes)> {
        let Statement { node, incarnation, .. } = *self.mixed.statements.get(&id)?;
        if !self.is_alive(node, incarnation) {
            return None;
        }
        Some((self.mixed.statements.get_mut(&id)?, &self.mixed.hosts[&node].process.as_ref()?.routes))
    }

    /// Starts the next leg.
    pub(super) fn advance_statement(&mut self, id: u64) {
        let Some((statement, routes)) = self.with_routes(id) else { return };
        let node = statement.node;
        let waiter = Waiter::Statement(id, None);
        match &mut statement.work {
            Work::Partitions(partitions) => match partitions.routed.next_leg(routes) {
                Leg::Wait => self.hold(id),
                Leg::Answer(result) => unreachable!("a statement of the workload is refused: {result:?}"),
                Leg::Accord(body) => {
                    let txn = (partitions.txn_kind(), partitions.keys.clone(), body);
                    self.counters.add("statements routed to Accord", 1);
                    self.transact(node, txn, waiter);
                }
                Leg::Quorum(body) => self.begin_quorum_leg(id, node, body),
            },
            Work::Listing(routed, list, keys) => match routed.next_leg(routes) {
                ListLeg::Wait => self.hold(id),
                ListLeg::Accord(part) => self.list_through_accord(node, part, waiter),
                ListLeg::Quorum(part) => self.submit(node, Submission::List(part, Consistency::QUORUM), waiter),
                ListLeg::Done(found) => {
                    keys.extend(found.parts.into_iter().map(|part| part.last));
                    if found.through.is_some() {
                        **routed = RoutedList::new(ListKeys { after: found.through, ..ListKeys::clone(list) });
                        return self.advance_statement(id);
                    }
                    let keys = std::mem::take(keys);
                    self.end_statement(id, Answer::Listed(keys));
                }
            },
        }
    }

    fn hold(&mut self, id: u64) {
        if self.time >= self.mixed.statements[&id].began + STATEMENT_TIMEOUT.0 {
            return self.end_statement(id, Answer::NotApplied);
        }
        self.counters.add("waits for a frozen range", 1);
        self.tables_after(HOLD_TICKS, TableEvent::Resume(id));
    }

    fn begin_quorum_leg(&mut self, id: u64, node: NodeId, body: Blob) {
        let calendar = self.calendar(node).wall;
        let time = self.process(node).expect("the coordinator runs").clock.next(calendar);
        let Some(Statement { level, work: Work::Partitions(partitions), .. }) = self.mixed.statements.get_mut(&id)
        else {
            unreachable!("only a statement on partitions has a plan");
        };
        partitions.leg_began = calendar;
        let keys = partitions.keys.clone();
        if partitions.is_serial {
            let commit = (*level != SERIAL).then_some(*level);
            return self
                .give_conditions(node, conditions::Input::Start(id, conditions::Statement { body, keys, commit }));
        }
        let run = Run::new(body, keys, Timestamp::new(Epoch(0), Hlc(time.0), 0, node), time.0.cast_signed());
        partitions.running = Some(statement::Statement::new(run, partitions.kind, *level));
        self.step_quorum_leg(id, None);
    }

    fn step_quorum_leg(&mut self, id: u64, outcome: Option<(Part, Outcome)>) {
        let Some((Statement { node, work: Work::Partitions(partitions), .. }, routes)) = self.with_routes(id) else {
            return;
        };
        let node = *node;
        let running = partitions.running.as_mut().expect("a leg with quorums");
        let mut submissions = Vec::new();
        let submit = &mut |part, submission| submissions.push((part, submission));
        let ended = match outcome {
            None => running.start(submit),
            Some((part, outcome)) => running.on_outcome(part, outcome, submit),
        };
        match ended {
            None => {
                for (part, submission) in submissions {
                    self.submit(node, submission, Waiter::Statement(id, Some(part)));
                }
            }
            Some(Ok(result)) if partitions.routed.is_done() => {
                let server = Server::Quorums(partitions.leg_began);
                self.end_with_result(id, &result, server);
            }
            Some(Ok(_)) => {
                partitions.has_written = true;
                self.counters.add("batches in several legs", 1);
                self.advance_statement(id);
            }
            Some(Err(statement::Error::Rejected(error))) => panic!("a plan of the workload has failed: {error}"),
            Some(Err(_)) if partitions.routed.retries(routes) => self.advance_statement(id),
            Some(Err(statement::Error::Replicas(Failure::Unavailable { .. }, _))) => {
                self.end_statement(id, Answer::NotApplied);
            }
            Some(Err(_)) => self.end_statement(id, Answer::Unknown),
        }
    }

    pub(super) fn on_quorum_outcome(&mut self, id: u64, part: Option<Part>, outcome: Outcome) {
        if let Some(part) = part {
            return self.step_quorum_leg(id, Some((part, outcome)));
        }
        let time = self.time;
        let Some((Statement { began, work: Work::Listing(routed, ..), .. }, routes)) = self.with_routes(id) else {
            return;
        };
        match outcome {
            Outcome::Listed(listed) => routed.on_read(listed.into()),
            _ if time < *began + 2 * STATEMENT_TIMEOUT.0 && routed.retries(routes) => {}
            _ => return self.end_statement(id, Answer::NotApplied),
        }
        self.advance_statement(id);
    }

    pub(super) fn give_conditions(&mut self, node: NodeId, input: conditions::Input) {
        let now = self.calendar(node);
        let Some(process) = self.process(node) else { return };
        for effect in process.conditions.step(now, input) {
            match effect {
                Effect::Submit(ticket, submission) => self.submit(node, submission, Waiter::Conditions(ticket)),
                Effect::Transact(ticket, conditions::Transaction { kind, key, body }) => {
                    self.transact(node, (kind, vec![key], body), Waiter::Conditions(ticket));
                }
                Effect::Answer(id, answer) => self.on_serial_answer(id, answer),
            }
        }
    }

    fn on_serial_answer(&mut self, id: u64, answer: Result<Blob, conditions::Error>) {
        let Some((Statement { work: Work::Partitions(partitions), .. }, routes)) = self.with_routes(id) else { return };
        let server = Server::Quorums(partitions.leg_began);
        match answer {
            Ok(result) => self.end_with_result(id, &result, server),
            Err(conditions::Error::Rejected(error)) => panic!("a plan of the workload has failed: {error}"),
            Err(_) if partitions.routed.retries(routes) => self.advance_statement(id),
            Err(conditions::Error::Unknown) => self.end_statement(id, Answer::Unknown),
            Err(conditions::Error::BelowLevel { .. }) => self.end_statement(id, Answer::BelowLevel),
            Err(_) => self.end_statement(id, Answer::NotApplied),
        }
    }

    pub(super) fn on_accord_outcome(&mut self, id: u64, outcome: &ClientOutcome) {
        match outcome {
            ClientOutcome::Applied { result, at, .. } => {
                self.end_with_result(id, result, Server::Accord(Micros(at.hlc().0)));
            }
            ClientOutcome::NotApplied(_) => self.end_statement(id, Answer::NotApplied),
            ClientOutcome::Unknown | ClientOutcome::Forgotten => self.end_statement(id, Answer::Unknown),
        }
    }

    pub(super) fn on_accord_listing(&mut self, id: u64, read: RangeRead) {
        if let Some((Statement { work: Work::Listing(routed, ..), .. }, _)) = self.with_routes(id) {
            routed.on_read(read);
            self.advance_statement(id);
        }
    }

    fn end_with_result(&mut self, id: u64, result: &Blob, server: Server) {
        let Some(Statement { work: Work::Partitions(partitions), .. }) = self.mixed.statements.get_mut(&id) else {
            unreachable!("only a statement on partitions has a result");
        };
        let server = if partitions.has_written { Server::Both } else { server };
        let mut result = decode_result(result).expect("a known result");
        if let Some(projection) = partitions.projection.take() {
            result = projection.apply(result);
        }
        let rows = match result.outcome {
            cql_txn::Outcome::Rows(rows) => rows,
            cql_txn::Outcome::Void => Vec::new(),
            other => return self.ghost.violate("Q-LIVE", format!("statement {id} has the outcome {other:?}")),
        };
        self.counters.add("statements that quorums served", matches!(server, Server::Quorums(_)).into());
        self.end_statement(id, Answer::Rows(rows, server));
    }
}
