//! Runs clients' statements at their coordinators, by the real routes.

use super::accord::{Requester, Txn};
use super::history::{Found, TTL};
use super::host::TIMEOUT;
use super::world::{Event, MILLISECOND, Waiter, World};
use crate::conditions::history::Seen;
use cql_txn::{Projection, Storage, decode_result};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, Epoch, Hlc, Key, NodeId, Range, Timestamp, TxnKind};
use quorum::conditions;
use quorum::mode_change::{Leg, ListLeg, Routed, RoutedList, TaskResult};
use quorum::{Consistency, Outcome, Query, Run, RunStep, Submission};

const HOLD_POLL: u64 = 10 * MILLISECOND;

/// What a statement does, for the history.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Insert(Vec<u64>),
    /// The same through the batch log.
    InsertLogged(Vec<u64>),
    /// A statement with IF, or a serial read, by its index among the operations of the registers.
    Serial(usize),
    Delete(u64),
    Read(i32),
    /// It must have no effect.
    Replay,
    List,
}

enum Routing {
    Partitions(Box<Routed>),
    Listing(Box<RoutedList>),
}

/// A leg with quorums.
struct Running {
    run: Run,
    pending: usize,
    has_failed: bool,
    /// Present once it writes.
    result: Option<Blob>,
}

pub(super) struct Statement {
    pub(super) node: NodeId,
    action: Action,
    level: Consistency,
    began: u64,
    keys: Vec<Key>,
    projection: Option<Box<Projection>>,
    routing: Routing,
    running: Option<Running>,
}

fn number(value: &Option<Vec<u8>>) -> Option<u64> {
    Some(value.as_ref()?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

impl World {
    fn insertion(&self, id: u64) -> String {
        let row = &self.history.0[&id];
        let ttl = if row.has_ttl { TTL } else { 0 };
        let (partition, timestamp) = (row.partition, row.timestamp);
        format!("INSERT INTO q.t (p, c, v) VALUES ({partition}, {id}, 1) USING TIMESTAMP {timestamp} AND TTL {ttl};")
    }

    /// Inserts a new row into each of the `partitions`, with one unlogged batch. Returns their ids.
    pub(super) fn insert(&mut self, node: NodeId, partitions: &[i32], level: Consistency) -> Vec<u64> {
        self.insert_as(node, partitions, level, Action::Insert)
    }

    pub(super) fn insert_logged(&mut self, node: NodeId, partitions: &[i32], level: Consistency) {
        let ids = self.insert_as(node, partitions, level, Action::InsertLogged);
        self.batches.push(ids);
    }

    fn insert_as(
        &mut self,
        node: NodeId,
        partitions: &[i32],
        level: Consistency,
        action: fn(Vec<u64>) -> Action,
    ) -> Vec<u64> {
        let mut ids = Vec::new();
        for partition in partitions {
            let id = self.next_number();
            let has_ttl = self.rng.percent(50);
            self.history.on_inserting(id, *partition, self.now().wall.0.cast_signed(), has_ttl, self.time);
            ids.push(id);
        }
        let text = format!("BEGIN BATCH {} APPLY BATCH", String::from_iter(ids.iter().map(|id| self.insertion(*id))));
        self.begin(node, &text, action(ids.clone()), level);
        ids
    }

    /// Deletes a row, by its key or as a range.
    pub(super) fn delete(&mut self, node: NodeId, id: u64, level: Consistency) {
        let rows = if self.rng.percent(50) { format!("c = {id}") } else { format!("c >= {id} AND c <= {id}") };
        let text = format!("DELETE FROM q.t WHERE p = {} AND {rows}", self.history.0[&id].partition);
        self.history.on_deleting(id);
        self.begin(node, &text, Action::Delete(id), level);
    }

    /// Repeats the insertion of a deleted row with its old timestamp.
    pub(super) fn replay(&mut self, node: NodeId, id: u64) {
        self.begin(node, &self.insertion(id), Action::Replay, Consistency::QUORUM);
    }

    pub(super) fn read(&mut self, node: NodeId, partition: i32) {
        let text = format!("SELECT c, writetime(v), ttl(v) FROM q.t WHERE p = {partition}");
        self.begin(node, &text, Action::Read(partition), Consistency::QUORUM);
    }

    pub(super) fn list(&mut self, node: NodeId) {
        let range = Range::whole(self.accord.group());
        let list = ListKeys { range, table: self.accord.table().id, after: None, most: u32::MAX, index: None };
        let id = self.next_number();
        let statement = Statement {
            node,
            action: Action::List,
            level: Consistency::QUORUM,
            began: self.time,
            keys: Vec::new(),
            projection: None,
            routing: Routing::Listing(Box::new(RoutedList::new(list))),
            running: None,
        };
        self.statements.insert(id, statement);
        self.advance_statement(id);
    }

    pub(super) fn begin(&mut self, node: NodeId, text: &str, action: Action, level: Consistency) {
        let Some(process) = &self.host(node).process else { return };
        let prepared = cql_txn::prepare(&cql_txn::parse(text).expect(text), &process.schema, None).expect(text);
        let bound = prepared.bind(&[], &process.schema).expect(text);
        let routed = match action {
            Action::InsertLogged(_) => Routed::logged(bound.keys.clone(), bound.body.clone()),
            _ => Routed::new(bound.keys.clone(), bound.body.clone(), bound.kind == TxnKind::Write),
        };
        let id = self.next_number();
        let statement = Statement {
            node,
            action,
            level,
            began: self.time,
            keys: bound.keys.clone(),
            projection: bound.projection,
            routing: Routing::Partitions(Box::new(routed)),
            running: None,
        };
        self.statements.insert(id, statement);
        match prepared.storage() {
            Storage::Accord => {
                self.transact(node, Txn { keys: bound.keys, body: bound.body }, Requester::Statement(id))
            }
            _ => self.advance_statement(id),
        }
    }

    /// Starts the next leg.
    pub(super) fn advance_statement(&mut self, id: u64) {
        let wall = self.now().wall.0;
        let Some(statement) = self.statements.get_mut(&id) else { return };
        let node = statement.node;
        let Some(process) = &self.hosts[node.0 as usize].process else { return self.give_up(id) };
        match &mut statement.routing {
            Routing::Partitions(routed) => match routed.next_leg(&process.routes) {
                Leg::Wait => self.hold(id),
                Leg::Answer(result) => unreachable!("a read of one partition is refused: {result:?}"),
                Leg::Accord(body) => {
                    let txn = Txn { keys: statement.keys.clone(), body };
                    self.report.count("statements routed to Accord");
                    self.transact(node, txn, Requester::Statement(id));
                }
                Leg::Quorum(body) if matches!(statement.action, Action::Serial(_)) => {
                    let commit = cql_txn::by_timestamp::writes(&body).then_some(statement.level);
                    let statement = conditions::Statement { body, keys: statement.keys.clone(), commit };
                    self.give_conditions(node, conditions::Input::Start(id, statement));
                }
                Leg::Quorum(body) => {
                    let at = Timestamp::new(Epoch(0), Hlc(wall), 0, node);
                    let run = Run::new(body, statement.keys.clone(), at, wall.cast_signed());
                    statement.running = Some(Running { run, pending: 0, has_failed: false, result: None });
                    self.step_run(id);
                }
            },
            Routing::Listing(routed) => match routed.next_leg(&process.routes) {
                ListLeg::Wait => self.hold(id),
                ListLeg::Accord(part) => self.list_through_accord(&part, Requester::Statement(id)),
                ListLeg::Quorum(part) => {
                    self.submit(node, Submission::List(part, Consistency::QUORUM), Waiter::Statement(id, None));
                }
                ListLeg::Done(found) => self.finish_listing(id, &found),
            },
        }
    }

    fn hold(&mut self, id: u64) {
        if self.time >= self.statements[&id].began + TIMEOUT.0 {
            return self.give_up(id);
        }
        self.report.count("waits for a frozen range");
        self.schedule(HOLD_POLL, Event::Resume(id));
    }

    /// The history takes the outcome of every failed statement for unknown.
    fn give_up(&mut self, id: u64) {
        self.statements.remove(&id);
        self.report.count("statements that failed");
    }

    fn step_run(&mut self, id: u64) {
        let statement = self.statements.get_mut(&id).expect("a running statement");
        let (node, level) = (statement.node, statement.level);
        let running = statement.running.as_mut().expect("a leg with quorums");
        let mut submissions = Vec::new();
        match running.result.is_none().then(|| running.run.step().expect("a valid statement")) {
            Some(RunStep::Read(queries)) => {
                for (index, query) in queries {
                    let read = Submission::Read(running.run.key(index).clone(), query.clone(), level);
                    submissions.push((read, Some((index, query))));
                }
            }
            Some(RunStep::Done(executed))
                if matches!(statement.action, Action::InsertLogged(_)) && statement.keys.len() > 1 =>
            {
                running.result = Some(executed.result);
                let changes = executed.changes.into_iter();
                let writes = changes.map(|(index, change)| (statement.keys[index].clone(), change.into_entries()));
                submissions.push((Submission::Batch(writes.collect(), level, executed.origin), None));
            }
            Some(RunStep::Done(executed)) => {
                running.result = Some(executed.result);
                for (index, change) in executed.changes {
                    submissions
                        .push((Submission::Write(running.run.key(index).clone(), change.into_entries(), level), None));
                }
            }
            None => {}
        }
        running.pending = submissions.len();
        if let Some(result) = running.result.take_if(|_| submissions.is_empty()) {
            if matches!(&statement.routing, Routing::Partitions(routed) if routed.is_done()) {
                return self.finish(id, &result, false);
            }
            self.report.count("batches in several legs");
            return self.advance_statement(id);
        }
        for (submission, read) in submissions {
            self.submit(node, submission, Waiter::Statement(id, read));
        }
    }

    pub(super) fn on_quorum_outcome(&mut self, id: u64, read: Option<(usize, Query)>, outcome: Outcome) {
        let Some(statement) = self.statements.get_mut(&id) else { return };
        let Some(process) = &self.hosts[statement.node.0 as usize].process else { return };
        let retries = match (&mut statement.routing, &mut statement.running, outcome) {
            (Routing::Listing(routed), _, Outcome::Listed(listed)) => {
                routed.on_read(listed.into());
                true
            }
            (Routing::Listing(routed), ..) => routed.retries(&process.routes),
            (Routing::Partitions(routed), running, outcome) => {
                let running = running.as_mut().expect("a leg with quorums");
                running.pending -= 1;
                running.has_failed |= matches!(outcome, Outcome::Failed(_));
                if let (Some((index, query)), Outcome::Found(answer)) = (read, outcome) {
                    running.run.found(index, query, answer);
                }
                if running.pending > 0 {
                    return;
                }
                if !running.has_failed {
                    return self.step_run(id);
                }
                routed.retries(&process.routes)
            }
        };
        if retries { self.advance_statement(id) } else { self.give_up(id) }
    }

    /// Takes the answer of the node's conditions.
    pub(super) fn on_serial_answer(&mut self, id: u64, answer: Result<Blob, conditions::Error>) {
        let Some(statement) = self.statements.get_mut(&id) else { return };
        let Some(process) = &self.hosts[statement.node.0 as usize].process else { return };
        let (Action::Serial(index), Routing::Partitions(routed)) = (&statement.action, &mut statement.routing) else {
            unreachable!("only these statements go to the conditions");
        };
        let index = *index;
        match answer {
            Ok(result) => return self.finish(id, &result, false),
            Err(conditions::Error::Rejected(error)) => self.fail(format!("a plan has failed: {error}")),
            Err(_) if routed.retries(&process.routes) => return self.advance_statement(id),
            Err(conditions::Error::Unknown) => self.report.count("conditions with an unknown outcome"),
            Err(conditions::Error::BelowLevel { .. }) => self.registers.end_write(index, Seen::Applied, self.time),
            Err(_) => self.registers.end_write(index, Seen::NotApplied, self.time),
        }
        self.give_up(id);
    }

    pub(super) fn on_accord_result(&mut self, id: u64, result: TaskResult) {
        let Some(statement) = self.statements.get_mut(&id) else { return };
        match (&mut statement.routing, result) {
            (Routing::Listing(routed), TaskResult::Listed(listed)) => {
                routed.on_read(listed.into());
                self.advance_statement(id);
            }
            (_, TaskResult::Executed(result)) => self.finish(id, &result, true),
            _ => self.give_up(id),
        }
    }

    fn finish_listing(&mut self, id: u64, found: &RangeRead) {
        let statement = self.statements.remove(&id).expect("a running statement");
        self.report.count("listings");
        let partition = |key: &Key| i32::from_be_bytes((*key.partition).try_into().expect("an int"));
        let partitions = Vec::from_iter(found.parts.iter().map(|part| partition(&part.last)));
        if !found.parts.is_sorted_by(|one, next| one.last < next.last) {
            self.fail(format!("a listing is out of order or has a partition twice: {partitions:?}"));
        }
        if let Err(violation) = self.history.on_listed(&partitions, statement.began) {
            self.fail(violation);
        }
    }

    fn finish(&mut self, id: u64, result: &Blob, is_transaction: bool) {
        let statement = self.statements.remove(&id).expect("a running statement");
        self.report.count("statements that succeeded");
        if let Action::Serial(index) = statement.action {
            return self.on_serial_result(index, result, is_transaction);
        }
        let mut result = decode_result(result).expect("a known result");
        if let Some(projection) = statement.projection {
            result = projection.apply(result);
        }
        // A batch may have written some of its rows with quorums.
        let is_quorum = statement.level != Consistency::ONE || is_transaction && statement.keys.len() == 1;
        match (statement.action, result.outcome) {
            (Action::Insert(ids) | Action::InsertLogged(ids), cql_txn::Outcome::Void) => {
                for id in ids {
                    self.history.on_inserted(id, is_quorum, self.time);
                }
            }
            (Action::Delete(id), cql_txn::Outcome::Void) => self.history.on_deleted(id, is_quorum, self.time),
            (Action::Replay, cql_txn::Outcome::Void) => {}
            (Action::Read(partition), cql_txn::Outcome::Rows(rows)) => {
                let found = rows.iter().map(|row| {
                    let write_time = number(&row[1]).unwrap_or(0).cast_signed();
                    (number(&row[0]).unwrap_or(0), Found { write_time, ttl: number(&row[2]) })
                });
                if let Err(violation) = self.history.on_read(partition, &found.collect(), (statement.began, self.time))
                {
                    self.fail(violation);
                }
            }
            (action, outcome) => self.fail(format!("{action:?} has the outcome {outcome:?}")),
        }
    }
}
