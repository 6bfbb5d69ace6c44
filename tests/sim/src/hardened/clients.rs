//! The correct clients. Each has several sessions, which run one statement at a time and retry it until it succeeds.

use super::acknowledged::Acknowledged;
use super::history::{Floors, Row, STATIC_ROW};
use super::scans::Scanning;
use super::setup::TIMEOUT;
use super::statement::{COLUMNS, FIRST_ELEMENT, Statement, run_of};
use super::tables::{Event, MILLISECOND, PARTITIONS, SECOND, Tables};
use super::{Check, Convergence};
use crate::checker::Rng;
use cql_txn::by_timestamp::Executed;
use protocol::{Entry, Micros, NodeId};
use quorum::hardened::{CheckedClock, Mode, Operation, Progress, Unsigned, Verifier};
use quorum::{Answer, Consistency, Outcome, Query, Run, RunStep, Submission};
use std::sync::Arc;

/// A read takes up to three rounds at its proxy.
pub(super) const REQUEST_TIMEOUT: u64 = 3 * TIMEOUT.0 + 50 * MILLISECOND;

/// How long a statement may take after the network has healed.
const STATEMENT_TIMEOUT: u64 = 60 * SECOND;

/// A scan costs as much as some twenty other statements.
const STATEMENTS_PER_SCAN: u64 = 150;

/// How many of the reads that may share a request wait for others.
const SHARING_PERCENT: u32 = 60;

pub(super) struct Client {
    pub(super) verifier: Verifier,
    /// Its clock is off by the sum of these. The second is minutes or zero.
    pub(super) clock_error: i64,
    pub(super) clock_shift: i64,
    pub(super) clock: CheckedClock,
    /// How much faster its suspicions expire. A client that trusts a liar again soon meets more lies.
    pub(super) haste: u64,
    per_signature: usize,
    /// The writes that wait for a signature, with their sessions.
    unsigned: Vec<(usize, Unsigned)>,
}

impl Client {
    pub(super) fn new(verifier: Verifier, rng: &mut Rng) -> Self {
        let (clock_error, haste) = (rng.below(4 * MILLISECOND) as i64 - 2000, [1, 2000][rng.index(2)]);
        Self {
            verifier,
            clock_error,
            clock_shift: 0,
            clock: CheckedClock::default(),
            haste,
            per_signature: [1, 3, 64, 64, 64][rng.index(5)],
            unsigned: Vec::new(),
        }
    }
}

pub(super) struct Session {
    pub(super) client: usize,
    task: Option<Task>,
    /// During a scan, the task is the read of one partition.
    pub(super) scan: Option<Box<Scanning>>,
}

impl Session {
    fn began_at(&self) -> Option<u64> {
        self.scan.as_ref().map(|scan| scan.began_at).or(self.task.as_ref().map(|task| task.began_at))
    }

    fn describe(&self) -> String {
        let Some(task) = &self.task else { return "the listing of a scan hangs".to_owned() };
        let state = task.operation.as_ref().map_or("unverified".to_owned(), Operation::describe);
        format!("{:?} of partition {} hangs: {state}", task.statement, task.partition)
    }
}

/// A statement in flight.
struct Task {
    partition: i32,
    statement: Statement,
    timestamp: u64,
    /// The client's time at the start.
    wall: Micros,
    began_at: u64,
    floors: Floors,
    run: Run,
    /// The level at which a correct node coordinates it; `None` if the client verifies it.
    level: Option<Consistency>,
    /// The current query of a read, or the entries of a write.
    query: Option<Query>,
    entries: Vec<Entry>,
    operation: Option<Operation>,
}

impl Tables {
    pub(super) fn start_sessions(&mut self) {
        for client in 0..self.clients.len() - 1 {
            self.clients[client].verifier.crypto.set_mutant(self.options.mutant);
            for _ in 0..1 + self.rng.below(5) {
                self.schedule(0, Event::Resume(self.sessions.len()));
                self.sessions.push(Session { client, task: None, scan: None });
            }
        }
    }

    /// A session of the first client. Unlike one that has run, it has no pause whose end would repeat its next request.
    pub(super) fn add_session(&mut self) -> usize {
        self.sessions.push(Session { client: 0, task: None, scan: None });
        self.sessions.len() - 1
    }

    pub(super) fn verifier_of(&mut self, session: usize) -> &mut Verifier {
        &mut self.clients[self.sessions[session].client].verifier
    }

    pub(super) fn resume(&mut self, session: usize) {
        if let Some(mut task) = self.sessions[session].task.take() {
            self.refresh_policy(session);
            task.operation.take_if(|operation| operation.is_outdated(self.verifier_of(session).policy()));
            return self.request(session, task);
        }
        if let Some(scan) = self.sessions[session].scan.take() {
            self.refresh_policy(session);
            return self.advance_scan(session, scan);
        }
        if self.begun >= self.options.operations {
            return;
        }
        let client = self.sessions[session].client;
        if !self.prepare_clock(client) {
            return self.schedule(50 * MILLISECOND, Event::Resume(session));
        }
        if self.options.table.is_some() && self.rng.below(STATEMENTS_PER_SCAN) == 0 {
            let scan = self.draw_scan();
            return self.begin(session, (0, scan), None);
        }
        let value = self.unique().cast_signed();
        let added = self.planner.added_in(self.clients[client].verifier.policy().definitions());
        let wall = self.client_now(client).wall;
        let partition = self.rng.below(PARTITIONS as u64) as i32;
        let statement = Statement::draw(&mut self.rng, value, wall, added);
        // A driver without a key trusts its coordinator. Such reads are not ordered with the writes of one proxy.
        let is_trusting = statement.is_read() && !self.options.is_fault_free() && self.rng.percent(5);
        let level = (self.options.table.is_none() || is_trusting).then_some(Consistency::QUORUM);
        self.begin(session, (partition, statement), level);
    }

    pub(super) fn begin(
        &mut self,
        session: usize,
        (partition, statement): (i32, Statement),
        level: Option<Consistency>,
    ) {
        let client = self.sessions[session].client;
        let wall = self.client_now(client).wall;
        self.begun += 1;
        if matches!(statement, Statement::Scan { .. }) {
            return self.begin_scan(session, statement, wall);
        }
        // Coarse timestamps make writes of different clients tie.
        let timestamp = self.clients[client].verifier.timestamp(Micros(wall.0 - wall.0 % (4 * MILLISECOND)));
        let run = self.planner.run(partition, statement, wall, timestamp);
        self.history.begin(partition, statement, timestamp);
        let floors = self.history.floors(partition);
        self.advance(session, Task { partition, timestamp, floors, level, ..self.task(statement, run, wall) });
    }

    fn task(&self, statement: Statement, run: Run, wall: Micros) -> Task {
        Task {
            partition: 0,
            statement,
            timestamp: 0,
            wall,
            began_at: self.time,
            floors: Floors::default(),
            run,
            level: None,
            query: None,
            entries: Vec::new(),
            operation: None,
        }
    }

    pub(super) fn read_for_scan(&mut self, session: usize, scan: Statement, bound: cql_txn::Bound, wall: Micros) {
        self.advance(session, self.task(scan, run_of(bound, wall, 0), wall));
    }

    fn advance(&mut self, session: usize, mut task: Task) {
        let client = self.sessions[session].client;
        match task.run.step() {
            Err(error) => self.fail(Check::Liveness, format!("{:?} failed: {error}", task.statement)),
            Ok(RunStep::Read(mut queries)) => {
                self.report.add("further queries", u64::from(task.began_at < self.time));
                task.query = queries.pop().map(|(_, query)| query);
                task.operation = None;
                let verifier = &self.clients[client].verifier;
                let key = task.run.key(0).clone();
                let shared = task.query.clone().filter(|of| task.level.is_none() && verifier.may_share(key.table, of));
                match shared.filter(|_| self.rng.percent(SHARING_PERCENT)) {
                    Some(query) => {
                        self.sessions[session].task = Some(task);
                        self.queue_shared(session, key, query);
                    }
                    None => self.request(session, task),
                }
            }
            Ok(RunStep::Done(Executed { mut changes, result, .. })) => match changes.remove(&0) {
                None if matches!(task.statement, Statement::Scan { .. }) => self.on_scan_read(session, &result),
                None => self.finish_read(session, &task, &result),
                Some(change) if task.level.is_some() => {
                    self.request(session, Task { entries: change.into_entries(), ..task })
                }
                Some(change) => {
                    let Client { verifier, unsigned, .. } = &mut self.clients[client];
                    unsigned.push((session, verifier.prepare(task.run.key(0), change).expect("a small change")));
                    if unsigned.len() == 1 {
                        self.schedule(8 * MILLISECOND, Event::Sign(client));
                    }
                    // The operation is that of the read which has checked the limits.
                    self.sessions[session].task = Some(Task { operation: None, ..task });
                }
            },
        }
    }

    /// Without an `answer`, the session sends a request of its own.
    pub(super) fn after_sharing(&mut self, session: usize, answer: Option<Answer>) {
        let mut task = self.sessions[session].task.take().expect("the session waits for its shared read");
        let Some(answer) = answer else { return self.request(session, task) };
        task.run.found(0, task.query.take().expect("a query"), answer);
        self.advance(session, task);
    }

    pub(super) fn sign(&mut self, client: usize) {
        let Client { verifier, unsigned, per_signature, .. } = &mut self.clients[client];
        let (sessions, batch): (Vec<usize>, Vec<Unsigned>) = std::mem::take(unsigned).into_iter().unzip();
        for (session, entries) in sessions.into_iter().zip(verifier.sign(&batch, *per_signature)) {
            let task = self.sessions[session].task.take().expect("the session waits for its signature");
            self.permit(task.run.key(0), &entries);
            self.request(session, Task { entries, ..task });
        }
    }

    /// Takes the policy of some node.
    fn refresh_policy(&mut self, session: usize) {
        let node = self.hosts[self.rng.index(self.hosts.len())].node.as_ref();
        if let Some(policy) = node.and_then(|node| node.policy()).map(Arc::clone) {
            self.verifier_of(session).update(policy);
        }
    }

    /// Sends the next request of a task.
    fn request(&mut self, session: usize, mut task: Task) {
        let (client, key) = (self.sessions[session].client, task.run.key(0).clone());
        let (node, submission) = if let Some(level) = task.level {
            let node = if self.options.convergence == Convergence::Hints { NodeId(0) } else { self.any_correct_node() };
            match task.query.clone() {
                Some(query) => (node, Submission::Read(key, query, level)),
                None => (node, Submission::Write(key, task.entries.clone(), level)),
            }
        } else {
            let (now, nonce) = (self.client_now(client), u128::from(self.unique()).to_be_bytes());
            let wants_proof = self.options.mode() == Some(Mode::PublicKey) && self.rng.percent(10);
            let verifier = &mut self.clients[client].verifier;
            let operation = task.operation.get_or_insert_with(|| {
                let begun = match task.query.clone() {
                    Some(query) => verifier.read(now, &key, query, nonce, wants_proof),
                    None => verifier.write(now, &key, task.entries.clone()),
                };
                begun.expect("the table exists and has a quorum of members")
            });
            let attempt = verifier.attempt(now, operation);
            // Requests through different proxies reach the replicas in different orders, so that those disagree.
            let proxy = if self.has_faults && self.rng.percent(10) { self.any_correct_node() } else { attempt.proxy };
            (proxy, Submission::Relay { request: attempt.request, is_operator: false, connection: 0 })
        };
        let ticket = self.unique();
        self.say(|_| format!("** request {ticket} at {node}: {:?} with {:?}", task.statement, task.entries));
        self.report.add("requests", 1);
        self.waiting.insert(ticket, session);
        self.sessions[session].task = Some(task);
        self.send_request(node, ticket, &submission);
        self.schedule(REQUEST_TIMEOUT, Event::Outcome(ticket, None));
    }

    pub(super) fn on_outcome(&mut self, ticket: u64, outcome: Option<Outcome>) {
        let Some(session) = self.waiting.remove(&ticket) else { return self.tell_administrator(ticket, outcome) };
        let Some(mut task) = self.sessions[session].task.take() else {
            return self.on_listed(session, ticket, outcome);
        };
        let client = self.sessions[session].client;
        let (now, verifier) = (self.client_now(client), &mut self.clients[client].verifier);
        let progress = match (&mut task.operation, outcome) {
            (Some(operation), Some(Outcome::Relayed(reply))) => verifier.on_reply(now, operation, Ok(&reply)),
            (Some(operation), _) => verifier.on_reply(now, operation, Err("no reply".to_owned())),
            (None, Some(Outcome::Written)) => Progress::Written,
            (None, Some(Outcome::Found(answer))) => Progress::Found(answer, None),
            (None, _) => Progress::Pause,
        };
        match progress {
            Progress::Continue => self.request(session, task),
            Progress::Pause => {
                self.sessions[session].task = Some(task);
                self.schedule(50 * MILLISECOND, Event::Resume(session));
            }
            Progress::Written => self.finish_write(session, &task),
            Progress::Found(answer, proof) => {
                if let Some(proven) = proof.map(|proof| proof.verify(verifier.policy())) {
                    self.check_proof(&answer, proven);
                }
                task.run.found(0, task.query.take().expect("a query"), answer);
                self.advance(session, task);
            }
            Progress::Refused(why) => self.fail(Check::Liveness, format!("{:?} was refused: {why}", task.statement)),
        }
    }

    fn check_proof(&mut self, answer: &Answer, proven: Result<Answer, &'static str>) {
        self.report.add("proven reads", 1);
        // A proof holds only under the policy that it was made with.
        let is_current = self.policy.epoch() == self.setup.policy.epoch();
        if proven.as_ref().map_or(is_current, |proven| proven != answer) {
            self.fail(Check::Authenticity, format!("the proof of {answer:?} gives {proven:?}"));
        }
    }

    fn finish_write(&mut self, session: usize, task: &Task) {
        self.acknowledge(Acknowledged {
            statement: task.statement,
            key: task.run.key(0).clone(),
            entries: task.entries.clone(),
            began_at: task.began_at,
            ended_at: self.time,
        });
        self.history.complete(task.partition, task.statement, task.timestamp);
        self.finish_task(session);
    }

    fn finish_read(&mut self, session: usize, task: &Task, result: &protocol::Blob) {
        // The coordinator of a trusting read of a hardened table does not wait for its write-back.
        let is_binding = task.level.is_none() || self.options.table.is_none();
        let checked = match rows_of(task.statement, result) {
            Some(rows) => {
                self.history.check((task.partition, task.statement), (&task.floors, task.wall), &rows, is_binding)
            }
            None => {
                Err((Check::Authenticity, format!("{:?} gave {:?}", task.statement, cql_txn::decode_result(result))))
            }
        };
        checked.unwrap_or_else(|(check, what)| self.fail(check, what));
        self.finish_task(session);
    }

    pub(super) fn finish_task(&mut self, session: usize) {
        self.report.operations += 1;
        // Moves and refills take seconds, and the statements must go on meanwhile.
        let operations = self.options.operations.max(1);
        let pause_max = match &self.surroundings {
            Some(surroundings) => 2 * surroundings.span * self.sessions.len() as u64 / operations,
            None if self.options.is_disrupted() => 200 * SECOND / operations,
            None => 20 * MILLISECOND,
        };
        let pause = self.rng.below(pause_max);
        self.schedule(pause, Event::Resume(session));
    }

    /// Whether a statement that began before `time` is still in flight.
    pub(super) fn has_statement_from_before(&self, time: u64) -> bool {
        self.sessions.iter().filter_map(Session::began_at).any(|began_at| began_at < time)
    }

    pub(super) fn has_ended_statements(&self) -> bool {
        self.report.operations >= self.options.operations.max(self.begun)
    }

    /// Fails if a statement has taken too long since the faults ended at `healed_at`.
    pub(super) fn check_statements_end(&mut self, healed_at: u64) {
        let is_late = |began_at: u64| self.time > began_at.max(healed_at) + STATEMENT_TIMEOUT;
        if let Some(session) = self.sessions.iter().find(|session| session.began_at().is_some_and(is_late)) {
            self.fail(Check::Liveness, session.describe());
        }
    }
}

/// The outer `None` means that the value is malformed.
fn bigint(cell: Option<&[u8]>) -> Option<Option<i64>> {
    cell.map(|bytes| bytes.try_into().map(i64::from_be_bytes)).transpose().ok()
}

/// Decodes `c, a, b, m`. The inner `None` stands for a partition with only static values.
pub(super) fn row_of(row: &[Option<Vec<u8>>]) -> Option<Option<Row>> {
    let [c, a, b, map] = row else { return None };
    let mut columns = [bigint(a.as_deref())?, bigint(b.as_deref())?, None, None];
    // A count, and for each element the length and bytes of an int and of a bigint.
    let (elements, []) = map.as_deref().map_or(Some(&[][..]), |map| map.get(4..))?.as_chunks::<20>() else {
        return None;
    };
    for element in elements {
        let key = u32::from_be_bytes(element[4..8].try_into().ok()?);
        *columns.get_mut(FIRST_ELEMENT + key as usize)? = bigint(Some(&element[12..]))?;
    }
    match c {
        Some(c) => Some(Some((i32::from_be_bytes(c[..].try_into().ok()?), columns))),
        None => (columns == [None; COLUMNS]).then_some(None),
    }
}

fn rows_of(statement: Statement, result: &protocol::Blob) -> Option<Vec<Row>> {
    let cql_txn::Outcome::Rows(rows) = cql_txn::decode_result(result).ok()?.outcome else { return None };
    if let Statement::Static { column } = statement {
        let mut columns = [None; COLUMNS];
        columns[column] = bigint(rows.first().and_then(|row| row[0].as_deref()))?;
        return Some(vec![(STATIC_ROW, columns)]);
    }
    let rows: Vec<Option<Row>> = rows.iter().map(|row| row_of(row)).collect::<Option<_>>()?;
    Some(rows.into_iter().flatten().collect())
}
