//! Correct clients that compare and set. They run beside the others on partitions of their own, and sometimes crash.

use super::Check;
use super::chain::{Chain, Clearing, NONE, Violation};
use super::clients::REQUEST_TIMEOUT;
use super::history::Row;
use super::setup::LYING_CLIENT;
use super::tables::{Event, MILLISECOND, SECOND, Tables};
use cql_txn::{Prepared, Schema, Value};
use protocol::{Blob, Entry};
use quorum::hardened::{Operation, Progress, SerialError, SerialRun, SerialStep, Verifier};
use quorum::{Outcome, Query, Submission};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const PARTITIONS: [i32; 2] = [-100, -101];

const READ: &str = "SELECT c, a FROM t WHERE p = ?";
const WRITE: &str = "UPDATE t SET a = :value WHERE p = :p AND c = 0 IF a = :expected; \
                     UPDATE t SET a = :value WHERE p = :p AND c = :set_row; \
                     DELETE FROM t WHERE p = :p AND c = :deleted_row;";

/// The statement that a batch has for each [`Clearing`], in the order of its variants.
const CLEARINGS: [&str; 3] = ["", "DELETE FROM t WHERE p = :p AND c < :range_end;", "DELETE FROM t WHERE p = :p;"];

struct Session {
    verifier: Verifier,
    clock_error: i64,
    /// The last value that it has seen of each partition.
    seen: [i64; PARTITIONS.len()],
    task: Option<Task>,
}

struct Task {
    /// An index into [`PARTITIONS`].
    partition: usize,
    /// `None` for a read.
    value: Option<i64>,
    floor: usize,
    run: SerialRun,
    /// The current step, unless that is a pause.
    request: Option<Request>,
    /// `None` while the request is not in flight.
    operation: Option<Operation>,
    is_paused: bool,
}

enum Request {
    Read(Query),
    Write(Vec<Entry>),
}

#[derive(Default)]
pub(super) struct Serial {
    /// The table's schema as if it were serial, with the read and a write for each of [`CLEARINGS`].
    statements: Option<(Schema, Prepared, [Prepared; CLEARINGS.len()])>,
    sessions: Vec<Session>,
    /// The session that waits for each ticket.
    waiting: BTreeMap<u64, usize>,
    chains: [Chain; PARTITIONS.len()],
    begun: u64,
    ended: u64,
}

impl Serial {
    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.waiting.contains_key(&ticket)
    }

    /// Checks the stored rows of one of [`PARTITIONS`], which may lack part of its last write.
    pub(super) fn check_stored(&self, partition: i32, rows: &[Row]) -> Result<(), Violation> {
        let index = PARTITIONS.iter().position(|known| *known == partition).expect("a serial partition");
        let is_written = |(_, columns): &&Row| {
            columns[0].is_some_and(|value| self.chains[index].has_begun(value))
                && columns[1..].iter().all(Option::is_none)
        };
        match rows.iter().find(|row| !is_written(row)) {
            Some(row) => Err((Check::Authenticity, format!("no client wrote {row:?} to partition {partition}"))),
            None => Ok(()),
        }
    }
}

fn number(value: &Option<Vec<u8>>) -> i64 {
    value.iter().flatten().fold(0, |all, byte| all << 8 | i64::from(*byte))
}

impl Tables {
    pub(super) fn start_serial_sessions(&mut self) {
        if self.options.table.is_none() || self.options.serial_operations == 0 {
            return;
        }
        let mut schema = Schema::clone(self.policy.definitions());
        schema.keyspaces.get_mut("h").and_then(|of| of.tables.get_mut("t")).expect("the table").make_serial();
        let prepare =
            |text: &str| cql_txn::prepare(&cql_txn::parse(text).expect(text), &schema, Some("h")).expect(text);
        let read = prepare(READ);
        let writes = CLEARINGS.map(|clearing| prepare(&format!("BEGIN BATCH {WRITE} {clearing} APPLY BATCH")));
        self.serial.statements = Some((schema, read, writes));
        for session in 0..2 + self.rng.index(3) {
            self.serial.sessions.push(Session {
                verifier: self.setup.verifier(1 + session as u32 % (LYING_CLIENT - 1)),
                clock_error: self.rng.below(20 * MILLISECOND) as i64 - 10_000,
                seen: [NONE; PARTITIONS.len()],
                task: None,
            });
            self.wake_serial(session, 0);
        }
    }

    /// Passes no outcome to a session after `delay`, unless its ticket has got one before.
    fn wake_serial(&mut self, session: usize, delay: u64) -> u64 {
        let ticket = self.unique();
        self.serial.waiting.insert(ticket, session);
        self.schedule(delay, Event::Outcome(ticket, None));
        ticket
    }

    fn begin_serial(&mut self, session: usize) {
        if self.serial.begun == self.options.serial_operations {
            return;
        }
        self.serial.begun += 1;
        let partition = usize::from(self.rng.percent(25));
        let value = self.rng.percent(70).then(|| self.unique().cast_signed());
        let Session { seen, clock_error, .. } = self.serial.sessions[session];
        let expected = seen[partition];
        let chain = &mut self.serial.chains[partition];
        let floor = chain.floor();
        let [set, deleted] = value.map_or([0; 2], |value| chain.begin(value, expected));
        let (schema, read, writes) = self.serial.statements.as_ref().expect("the statements are prepared");
        let prepared = value.map_or(read, |value| &writes[Clearing::of(value) as usize]);
        let bytes = Vec::from_iter(prepared.variables().iter().map(|marker| match &*marker.name {
            "value" => value.map(|value| value.to_be_bytes().to_vec()),
            "expected" => (expected != NONE).then(|| expected.to_be_bytes().to_vec()),
            "set_row" => Some(set.to_be_bytes().to_vec()),
            "range_end" => Some(Clearing::RANGE_END.to_be_bytes().to_vec()),
            "deleted_row" => Some(deleted.to_be_bytes().to_vec()),
            _ => Some(PARTITIONS[partition].to_be_bytes().to_vec()),
        }));
        let values = Vec::from_iter(bytes.iter().map(|value| value.as_deref().map_or(Value::Null, Value::Bytes)));
        let bound = prepared.bind(&values, schema).expect("valid values");
        let id = self.rng.next_u64();
        let run = SerialRun::new(self.now(clock_error), bound.body, bound.keys, id, self.options.mutant);
        let run = run.expect("one partition");
        self.advance_serial(
            session,
            Task { partition, value, floor, run, request: None, operation: None, is_paused: false },
        );
    }

    fn advance_serial(&mut self, session: usize, mut task: Task) {
        if self.has_faults && self.rng.percent(2) {
            self.report.add("serial statements abandoned", 1);
            return self.end_serial(session);
        }
        let now = self.now(self.serial.sessions[session].clock_error);
        let key = task.run.key(0).clone();
        let verifier = &mut self.serial.sessions[session].verifier;
        task.operation = None;
        match task.run.step(now) {
            Ok(SerialStep::Read(mut queries)) => task.request = Some(Request::Read(queries.remove(0).1)),
            Ok(SerialStep::Prepare(change)) => {
                task.run.prepared(verifier.prepare(&key, change).expect("a small change"));
                return self.advance_serial(session, task);
            }
            Ok(SerialStep::Write(bodies)) => {
                let unsigned = verifier.adopt(&key, bodies).expect("the table exists");
                let entries = verifier.sign(&[unsigned], usize::MAX).remove(0);
                self.permit(&key, &entries);
                task.request = Some(Request::Write(entries));
            }
            Ok(SerialStep::Pause(pause)) => {
                self.report.add("serial pauses", 1);
                task.request = None;
                return self.pause_serial(session, task, pause.0);
            }
            Ok(SerialStep::Done(result)) => {
                match self.check_serial(&task, &result) {
                    Ok(seen) => self.serial.sessions[session].seen[task.partition] = seen,
                    Err((check, what)) => {
                        self.fail(check, format!("in partition {}: {what}", PARTITIONS[task.partition]))
                    }
                }
                return self.end_serial(session);
            }
            Err(SerialError::Overtaken) => {
                self.report.add("serial outcomes unknown", 1);
                return self.end_serial(session);
            }
            Err(error) => return self.fail(Check::Liveness, format!("a serial statement failed: {error}")),
        }
        self.send_serial(session, task);
    }

    /// Returns the partition's value as the statement has left it.
    fn check_serial(&mut self, task: &Task, result: &Blob) -> Result<i64, Violation> {
        let Ok(cql_txn::Outcome::Rows(rows)) = cql_txn::decode_result(result).map(|result| result.outcome) else {
            return Err((Check::Authenticity, format!("a serial statement gave {result:?}")));
        };
        let chain = &mut self.serial.chains[task.partition];
        let Some(value) = task.value else {
            self.report.add("serial reads", 1);
            let rows = rows.iter().map(|row| (number(&row[0]) as i32, number(&row[1]))).collect();
            return chain.check_snapshot(&rows, task.floor);
        };
        if number(&rows[0][0]) == 1 {
            self.report.add("conditions that held", 1);
            match Clearing::of(value) {
                Clearing::Nothing => {}
                Clearing::Range => self.report.add("serial batches that deleted a range", 1),
                Clearing::Partition => self.report.add("serial batches that deleted the partition", 1),
            }
            return chain.observe(value, task.floor + 1).map(|_| value);
        }
        self.report.add("conditions that failed", 1);
        let found = rows[0][1..].last().map_or(NONE, number);
        chain.refuse(value, found, task.floor).map(|()| found)
    }

    fn end_serial(&mut self, session: usize) {
        self.serial.ended += 1;
        // The statements spread over the time of the others.
        let span = if self.options.is_disrupted() { 40 * SECOND } else { 8 * self.options.operations * MILLISECOND };
        let pause = if self.rng.percent(60) { 0 } else { self.rng.below(span / self.options.serial_operations + 1) };
        self.wake_serial(session, pause);
    }

    fn pause_serial(&mut self, session: usize, task: Task, pause: u64) {
        self.serial.sessions[session].task = Some(Task { is_paused: true, ..task });
        self.wake_serial(session, pause);
    }

    fn send_serial(&mut self, session: usize, mut task: Task) {
        let now = self.now(self.serial.sessions[session].clock_error);
        let nonce = u128::from(self.unique()).to_be_bytes();
        let verifier = &mut self.serial.sessions[session].verifier;
        let operation = task.operation.get_or_insert_with(|| {
            let begun = match task.request.as_ref().expect("a request") {
                Request::Read(query) => verifier.read(now, task.run.key(0), query.clone(), nonce, false),
                Request::Write(entries) => verifier.write(now, task.run.key(0), entries.clone()),
            };
            begun.expect("the table exists and has a quorum of members")
        });
        let attempt = verifier.attempt(now, operation);
        let proxy = if self.has_faults && self.rng.percent(10) { self.any_correct_node() } else { attempt.proxy };
        self.serial.sessions[session].task = Some(task);
        let ticket = self.wake_serial(session, REQUEST_TIMEOUT);
        self.send_request(
            proxy,
            ticket,
            &Submission::Relay { request: attempt.request, is_operator: false, connection: 0 },
        );
    }

    pub(super) fn on_serial_outcome(&mut self, ticket: u64, outcome: Option<Outcome>) {
        let Some(session) = self.serial.waiting.remove(&ticket) else { return };
        let Some(mut task) = self.serial.sessions[session].task.take() else { return self.begin_serial(session) };
        if std::mem::take(&mut task.is_paused) {
            return self.resume_serial(session, task);
        }
        let now = self.now(self.serial.sessions[session].clock_error);
        let reply = match &outcome {
            Some(Outcome::Relayed(reply)) => Ok(&reply[..]),
            _ => Err("no reply".to_owned()),
        };
        let operation = task.operation.as_mut().expect("a request is in flight");
        match self.serial.sessions[session].verifier.on_reply(now, operation, reply) {
            Progress::Continue => self.send_serial(session, task),
            Progress::Pause => self.pause_serial(session, task, 50 * MILLISECOND),
            Progress::Written => self.advance_serial(session, task),
            Progress::Found(answer, _) => {
                if let Some(Request::Read(query)) = task.request.take() {
                    task.run.found(0, query, answer);
                }
                self.advance_serial(session, task);
            }
            Progress::Refused(why) => self.fail(Check::Liveness, format!("a serial statement was refused: {why}")),
        }
    }

    fn resume_serial(&mut self, session: usize, mut task: Task) {
        if task.request.is_none() {
            return self.advance_serial(session, task);
        }
        let verifier = &mut self.serial.sessions[session].verifier;
        if let Some(policy) = self.hosts[self.rng.index(self.hosts.len())].node.as_ref().and_then(|node| node.policy())
        {
            verifier.update(Arc::clone(policy));
        }
        task.operation.take_if(|operation| operation.is_outdated(verifier.policy()));
        self.send_serial(session, task);
    }

    /// The serial statements that have not ended.
    pub(super) fn serial_statements_left(&self) -> u64 {
        if self.serial.sessions.is_empty() { 0 } else { self.options.serial_operations - self.serial.ended }
    }
}
