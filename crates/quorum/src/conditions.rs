//! Statements with IF on quorum tables, and their serial reads. Accord orders them through a [`register`] per partition.
//!
//! 1. The coordinator reads the register. If that has a write, it stores the write on a majority of the replicas.
//! 2. It reads the rows from a majority, and runs the plan.
//! 3. If the plan writes, it replaces the register by that write, on the condition that the register is unchanged.
//!    Otherwise it only checks that. If the register has changed, the statement starts again.
//! 4. It stores the write on a majority and at the client's level, answers, and drops the write from the register.
//!
//! After step 1 a majority has every decided write, and step 3 shows that no other was decided up to then. The plan has
//! therefore seen exactly the decided writes, and the statement takes effect at step 3. Each write has a higher timestamp
//! than the one that it replaces in the register, so the rows order them alike whatever the clocks.
//!
//! A write that stays in its register is stored again by the next statement. That would undo a deletion which has been
//! purged meanwhile. So where the register may outlast a deletion, the client is answered only after step 4 has ended.
//!
//! An idle register expires. A coordinator that finds none knows that all earlier timestamps are at least [`RETENTION`]
//! old, and that a register which is written later will exist for as long. Both are measured by Accord's execution
//! times, which never fall for one key.
//!
//! A conditional write always waits for a majority, whatever its consistency level. The rows then have every
//! acknowledged write. Backups and a change of mode can ignore the registers, and idle registers can expire.

mod aside;

pub use aside::{Computation, Computed};

use crate::row_pool::Claim;
use crate::{Failure, Outcome, RowPool, Submission};
use cql_txn::register::{self, Proposal, RETENTION, State};
use cql_txn::{At, Class};
use protocol::{Blob, Entry, Epoch, Hlc, Key, Micros, NodeId, Now, Timestamp, TxnKind, invariant};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::{Consistency, Query, Run, RunStep};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The most statements with IF that wait for one partition at one coordinator.
const QUEUE_MAX: usize = 1024;

/// The most bytes of a conditional write, with the timestamps of its cells.
const WRITE_BYTES_MAX: usize = 16 << 20;

/// A write that no coordinator finishes stays in its register for the table's `gc_grace_seconds`, or for this long. It was
/// not acknowledged, and by then repair has brought it to all replicas if it has reached any.
const KEEP_MIN: Micros = Micros::from_secs(3 * 3600);

/// A statement with IF, or a SELECT at a serial level.
#[derive(Clone, PartialEq, Debug)]
pub struct Statement {
    /// The plan.
    pub body: Blob,
    /// Its partitions. A statement with IF has one.
    pub keys: Vec<Key>,
    /// The level of the write; `None` for a SELECT.
    pub commit: Option<Consistency>,
}

/// A transaction on one register.
#[derive(Clone, PartialEq, Debug)]
pub struct Transaction {
    /// A write, a read or an ephemeral read.
    pub kind: TxnKind,
    /// The register.
    pub key: Key,
    /// The body.
    pub body: Blob,
}

/// How a [`Transaction`] has ended.
#[derive(Clone, PartialEq, Debug)]
pub enum Verdict {
    /// With this result.
    Executed(Blob),
    /// The transaction never executes, but another attempt may.
    Invalidated,
    /// The transaction was not started, for this reason.
    Refused(Error),
    /// The transaction may still execute.
    Unknown,
}

/// Why a statement has failed. It has changed nothing, unless the variant says otherwise.
#[derive(Clone, PartialEq, Debug)]
pub enum Error {
    /// The plan has failed.
    Rejected(cql_txn::Error),
    /// The level of the write is invalid, or too few replicas for it are connected.
    Level(Failure),
    /// A majority of the replicas has not served a step.
    Replicas(Failure),
    /// A limit was reached.
    Overloaded(String),
    /// Other statements, or Accord, have held it up until its deadline. It has started again this often.
    Late(u16),
    /// The write may take effect.
    Unknown,
    /// The write has taken effect, and a majority has it, but too few replicas for its level.
    BelowLevel {
        /// Replicas needed.
        required: usize,
        /// Replicas that stored it.
        received: usize,
    },
}

/// An event.
#[derive(Debug)]
pub enum Input {
    /// A statement, with a number for its [`Effect::Answer`].
    Start(u64, Statement),
    /// The outcome of [`Effect::Submit`].
    Outcome(u64, Outcome),
    /// The outcome of [`Effect::Transact`].
    Verdict(u64, Verdict),
}

/// Something for the host to do. It must answer each ticket once.
#[derive(Debug)]
pub enum Effect {
    /// Pass a submission to the [`crate::Node`].
    Submit(u64, Submission),
    /// Coordinate a transaction.
    Transact(u64, Transaction),
    /// Answer the statement with this number.
    Answer(u64, Result<Blob, Error>),
}

/// The write of a plan whose conditions hold.
#[derive(Debug)]
struct Decision {
    timestamp: i64,
    entries: Vec<Entry>,
    result: Blob,
    /// Whether the register keeps the write for longer than the table keeps a deletion.
    outlasts_deletions: bool,
}

/// A write that is decided.
#[derive(Debug)]
struct Commit {
    timestamp: i64,
    result: Result<Blob, Error>,
    /// Whether the answer waits until the write has left the register.
    awaits_release: bool,
}

/// What a statement waits for.
#[derive(Debug)]
enum Phase {
    Queued,
    /// Whether enough replicas for the write are connected.
    Checking,
    Observing,
    /// The writes that it has found in the registers.
    Finishing,
    Reading(Box<Run>),
    /// A step of the plan that the host runs.
    Computing,
    Computed(Box<Computed>),
    /// The registers again. If they are unchanged, this is its result.
    Confirming(Result<Blob, Error>),
    Deciding(Decision),
    /// The replicas of the write.
    Committing(Commit),
    /// The transaction that drops the write from the register.
    Releasing(Commit),
    /// The transactions that drop the writes that it has found. It then has this result.
    ReleasingFound(Result<Blob, Error>),
}

/// What the transactions of a phase have shown, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Finding {
    Unchanged,
    /// The statement has the new states.
    Changed,
    /// The statement must read the registers again.
    Unobserved,
}

#[derive(Debug)]
struct Active {
    statement: Statement,
    deadline: Micros,
    phase: Phase,
    /// The unanswered tickets of the phase.
    waiting: usize,
    /// The register of each key.
    states: Vec<State>,
    finding: Finding,
    restarts: u16,
    claim: Claim,
}

/// What a ticket is for.
#[derive(Debug)]
struct Request {
    number: u64,
    /// The index of the key.
    index: usize,
    query: Option<Query>,
}

/// The state machine of one worker. The host passes all statements with IF on one partition to the same worker.
#[derive(Debug)]
pub struct Conditions {
    id: NodeId,
    timeout: Micros,
    mutant: Option<Mutant>,
    now: Now,
    active: BTreeMap<u64, Active>,
    /// The statements with IF on each partition. Only the first runs, because the others would have to start again.
    queues: BTreeMap<Key, VecDeque<u64>>,
    /// The statements that can take their next step.
    ready: Vec<u64>,
    requests: BTreeMap<u64, Request>,
    last_ticket: u64,
    out: Vec<Effect>,
    pool: Option<Arc<RowPool>>,
    /// `None` if the host runs none.
    computations: Option<Vec<Computation>>,
}

impl Conditions {
    /// A statement makes no new attempt once it is `timeout` old.
    pub fn new(id: NodeId, timeout: Micros) -> Self {
        Self {
            id,
            timeout,
            mutant: None,
            now: Now::default(),
            active: BTreeMap::new(),
            queues: BTreeMap::new(),
            ready: Vec::new(),
            requests: BTreeMap::new(),
            last_ticket: 0,
            out: Vec::new(),
            pool: None,
            computations: None,
        }
    }

    /// Turns on a deliberate bug.
    pub fn set_mutant(&mut self, mutant: Option<Mutant>) {
        self.mutant = mutant;
    }

    fn has(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.mutant == Some(mutant)
    }

    /// Handles one input, and returns its effects. `now` has the calendar time.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Effect> {
        self.now = now;
        match input {
            Input::Start(number, statement) => self.start(number, statement),
            Input::Outcome(ticket, outcome) => self.take(ticket, |active, request| active.on_outcome(request, outcome)),
            Input::Verdict(ticket, verdict) => {
                let window = self.window();
                self.take(ticket, |active, request| active.on_verdict(request.index, verdict, window));
            }
        }
        self.advance_ready()
    }

    fn advance_ready(&mut self) -> Vec<Effect> {
        while let Some(number) = self.ready.pop() {
            let mut active = self.active.remove(&number).expect("only an active statement is ready");
            match self.advance(number, &mut active) {
                Some(result) => self.end(number, &active, result),
                None => drop(self.active.insert(number, active)),
            }
        }
        std::mem::take(&mut self.out)
    }

    /// For how long a register that was absent is unchanged if it is absent again.
    fn window(&self) -> u64 {
        if self.has(Mutant::AbsenceTrustedForEver) { u64::MAX } else { RETENTION }
    }

    fn start(&mut self, number: u64, statement: Statement) {
        invariant!(statement.commit.is_none() || statement.keys.len() == 1, "a statement with IF has one partition");
        let mut is_first = true;
        if statement.commit.is_some() {
            let queue = self.queues.entry(statement.keys[0].clone()).or_default();
            if queue.len() >= QUEUE_MAX {
                let why = format!("{QUEUE_MAX} statements with IF are waiting for this partition; nothing was applied");
                return self.out.push(Effect::Answer(number, Err(Error::Overloaded(why))));
            }
            is_first = queue.is_empty();
            queue.push_back(number);
        }
        let active = Active {
            states: vec![State::default(); statement.keys.len()],
            statement,
            deadline: self.now.mono + self.timeout,
            phase: Phase::Queued,
            waiting: 0,
            finding: Finding::Unchanged,
            restarts: 0,
            claim: self.pool.as_ref().map(Claim::on).unwrap_or_default(),
        };
        self.active.insert(number, active);
        self.ready.extend(is_first.then_some(number));
    }

    /// Passes the answer for `ticket` to its statement, unless that has ended.
    fn take(&mut self, ticket: u64, accept: impl FnOnce(&mut Active, Request) -> Result<(), Error>) {
        let Some(request) = self.requests.remove(&ticket) else { return };
        let number = request.number;
        let Some(mut active) = self.active.remove(&number) else { return };
        active.waiting -= 1;
        if let Err(error) = accept(&mut active, request) {
            return self.end(number, &active, Err(error));
        }
        self.ready.extend((active.waiting == 0).then_some(number));
        self.active.insert(number, active);
    }

    fn end(&mut self, number: u64, active: &Active, result: Result<Blob, Error>) {
        self.out.push(Effect::Answer(number, result));
        let Some(key) = active.statement.keys.first().filter(|_| active.statement.commit.is_some()) else { return };
        let queue = self.queues.get_mut(key).expect("a statement with IF is in its partition's queue");
        let first = queue.pop_front();
        invariant!(first == Some(number), "only the first statement of a queue runs");
        match queue.front() {
            Some(next) => self.ready.push(*next),
            None => drop(self.queues.remove(key)),
        }
    }

    fn ticket(&mut self, active: &mut Active, request: Request) -> u64 {
        self.last_ticket += 1;
        self.requests.insert(self.last_ticket, request);
        active.waiting += 1;
        self.last_ticket
    }

    fn submit(&mut self, number: u64, active: &mut Active, submission: Submission) {
        let ticket = self.ticket(active, Request { number, index: 0, query: None });
        self.out.push(Effect::Submit(ticket, submission));
    }

    fn transact(&mut self, number: u64, active: &mut Active, index: usize, kind: TxnKind, body: Blob) {
        let key = register::key_of(&active.statement.keys[index]);
        let ticket = self.ticket(active, Request { number, index, query: None });
        self.out.push(Effect::Transact(ticket, Transaction { kind, key, body }));
    }

    /// Drops a write that a majority has from its register. If that fails, the next statement stores the write again.
    fn release_in_background(&mut self, partition: &Key, version: i64) {
        self.last_ticket += 1;
        let transaction =
            Transaction { kind: TxnKind::Write, key: register::key_of(partition), body: register::finish(version) };
        self.out.push(Effect::Transact(self.last_ticket, transaction));
    }

    /// Goes through the phases until one has to wait. Returns the result if the statement has ended.
    fn advance(&mut self, number: u64, active: &mut Active) -> Option<Result<Blob, Error>> {
        while active.waiting == 0 {
            let finding = std::mem::replace(&mut active.finding, Finding::Unchanged);
            let phase = std::mem::replace(&mut active.phase, Phase::Queued);
            let begins_attempt = finding != Finding::Unchanged || matches!(phase, Phase::Queued);
            if begins_attempt && self.now.mono > active.deadline {
                return Some(Err(Error::Late(active.restarts)));
            }
            active.restarts = active.restarts.saturating_add(u16::from(finding != Finding::Unchanged));
            active.phase = match (phase, finding) {
                (_, Finding::Unobserved) | (Phase::Checking, _) => self.observe(number, active),
                (_, Finding::Changed) | (Phase::Observing, _) => self.store_pending(number, active),
                (Phase::Queued, _) => self.check_level(number, active),
                (Phase::Finishing, _) => Phase::Reading(Box::new(self.run_of(active))),
                (Phase::Reading(run), _) => self.compute(number, active, run),
                (Phase::Computing, _) => unreachable!("a statement waits while the host has its step"),
                (Phase::Computed(computed), _) => self.follow(number, active, *computed),
                (Phase::Confirming(result), _) => self.release_found(number, active, result),
                (Phase::ReleasingFound(result), _) => return Some(result),
                (Phase::Deciding(Decision { timestamp, entries, result, outlasts_deletions }), _) => {
                    let level = active.statement.commit.expect("only a statement with IF writes");
                    self.submit(number, active, Submission::Commit(active.statement.keys[0].clone(), entries, level));
                    let awaits_release = outlasts_deletions && !self.has(Mutant::ReleaseNotAwaited);
                    Phase::Committing(Commit { timestamp, result: Ok(result), awaits_release })
                }
                (Phase::Committing(commit), _) if !commit.awaits_release => {
                    self.release_in_background(&active.statement.keys[0], commit.timestamp);
                    return Some(commit.result);
                }
                (Phase::Releasing(commit), _) if !commit.awaits_release => return Some(commit.result),
                (Phase::Releasing(_), _) if self.now.mono > active.deadline => return Some(Err(Error::Unknown)),
                (Phase::Committing(commit) | Phase::Releasing(commit), _) => {
                    self.transact(number, active, 0, TxnKind::Write, register::finish(commit.timestamp));
                    Phase::Releasing(commit)
                }
            };
        }
        None
    }

    fn check_level(&mut self, number: u64, active: &mut Active) -> Phase {
        if let Some(level) = active.statement.commit {
            self.submit(number, active, Submission::CheckCommit(active.statement.keys[0].clone(), level));
        }
        Phase::Checking
    }

    /// These reads are not ephemeral, because every later write to a register must execute after their time.
    fn observe(&mut self, number: u64, active: &mut Active) -> Phase {
        for index in 0..active.states.len() {
            self.transact(number, active, index, TxnKind::Read, register::observe(None));
        }
        Phase::Observing
    }

    fn store_pending(&mut self, number: u64, active: &mut Active) -> Phase {
        for index in 0..active.states.len() {
            let entries = active.states[index].pending.clone();
            if !entries.is_empty() && !self.has(Mutant::PendingWriteSkipped) {
                let key = active.statement.keys[index].clone();
                self.submit(number, active, Submission::Write(key, entries, Consistency::QUORUM));
            }
        }
        Phase::Finishing
    }

    /// The client learns of the writes that the statement has found, so no later statement may store them again.
    fn release_found(&mut self, number: u64, active: &mut Active, result: Result<Blob, Error>) -> Phase {
        for index in 0..active.states.len() {
            let state = &active.states[index];
            if let Some(version) = state.version.filter(|_| !state.pending.is_empty()) {
                self.transact(number, active, index, TxnKind::Write, register::finish(version));
            }
        }
        Phase::ReleasingFound(result)
    }

    fn run_of(&self, active: &Active) -> Run {
        let Statement { body, keys, commit } = active.statement.clone();
        let at = Timestamp::new(Epoch(0), Hlc(self.now.wall.0), 0, self.id);
        let clock = self.now.wall.0.cast_signed();
        if commit.is_none() {
            return Run::new(body, keys, at, clock).bounded();
        }
        let last = match active.states[0].version {
            Some(_) if self.has(Mutant::RegisterTimestampIgnored) => 0,
            Some(timestamp) => timestamp,
            None if self.has(Mutant::ExpiredTimestampIgnored) => 0,
            None => active.states[0].at.saturating_sub(RETENTION).cast_signed(),
        };
        Run::conditional(body, keys, at, clock.max(last + 1))
    }

    /// Does what a step of the plan asks for.
    fn follow(&mut self, number: u64, active: &mut Active, Computed { run, step, .. }: Computed) -> Phase {
        let mut executed = match step {
            Ok(RunStep::Read(queries)) => {
                for (index, query) in queries {
                    let read = Submission::Read(run.key(index).clone(), query.clone(), Consistency::QUORUM);
                    let ticket = self.ticket(active, Request { number, index, query: Some(query) });
                    self.out.push(Effect::Submit(ticket, read));
                }
                return Phase::Reading(run);
            }
            Ok(RunStep::Done(executed)) => executed,
            // An error can depend on the rows too.
            Err(error) => return self.confirm(number, active, Err(Error::Rejected(error))),
        };
        let change = executed.changes.remove(&0).unwrap_or_default();
        let grace = Micros::from_secs(change.grace.seconds.into());
        let keep = grace.max(KEEP_MIN).0;
        let entries = change.into_entries();
        if entries.is_empty() {
            return self.confirm(number, active, Ok(executed.result));
        }
        if entries.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > WRITE_BYTES_MAX {
            let why = format!("a statement with IF may write {WRITE_BYTES_MAX} bytes to a quorum table; split it");
            return Phase::Confirming(Err(Error::Rejected(cql_txn::Error::new(Class::Invalid, At::NOWHERE, why))));
        }
        let State { at, version, .. } = active.states[0];
        let before = if version.is_some() { u64::MAX } else { at.saturating_add(self.window()) };
        let timestamp = run.timestamp();
        let body = register::decide(version, Proposal { before, timestamp, keep, entries: &entries });
        self.transact(number, active, 0, TxnKind::Write, body);
        Phase::Deciding(Decision { timestamp, entries, result: executed.result, outlasts_deletions: grace < KEEP_MIN })
    }

    /// Replicas answer at different moments, so the rows may have had a later write without an earlier one.
    fn confirm(&mut self, number: u64, active: &mut Active, result: Result<Blob, Error>) -> Phase {
        if self.has(Mutant::RowsUnconfirmed) {
            return Phase::Confirming(result);
        }
        for index in 0..active.states.len() {
            // Only the absence of a register is judged by the time of the read.
            let version = active.states[index].version;
            let kind = if version.is_some() { TxnKind::EphemeralRead } else { TxnKind::Read };
            self.transact(number, active, index, kind, register::observe(version));
        }
        Phase::Confirming(result)
    }
}

impl Active {
    fn on_outcome(&mut self, request: Request, outcome: Outcome) -> Result<(), Error> {
        match (&mut self.phase, outcome) {
            (Phase::Checking, Outcome::Failed(failure)) => return Err(Error::Level(failure)),
            (Phase::Committing(commit), Outcome::Failed(Failure::BelowLevel { required, received })) => {
                commit.result = Err(Error::BelowLevel { required, received });
            }
            (Phase::Committing(..), Outcome::Failed(_)) => return Err(Error::Unknown),
            (_, Outcome::Failed(failure)) => return Err(Error::Replicas(failure)),
            (Phase::Reading(run), Outcome::Found(answer)) => {
                run.found(request.index, request.query.expect("only a query is answered with entries"), answer);
                self.claim.set(run.held()).map_err(Error::Replicas)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn on_verdict(&mut self, index: usize, verdict: Verdict, window: u64) -> Result<(), Error> {
        if let Phase::Releasing(commit) = &mut self.phase {
            // The write has taken effect, so the statement must neither start again nor claim that it has not.
            match verdict {
                Verdict::Executed(_) => commit.awaits_release = false,
                Verdict::Refused(_) => return Err(Error::Unknown),
                Verdict::Unknown | Verdict::Invalidated => {}
            }
            return Ok(());
        }
        let result = match verdict {
            Verdict::Executed(_) if matches!(self.phase, Phase::ReleasingFound(_)) => return Ok(()),
            Verdict::Executed(result) => result,
            Verdict::Refused(error) => return Err(error),
            Verdict::Unknown if matches!(self.phase, Phase::Deciding(_)) => return Err(Error::Unknown),
            Verdict::Unknown | Verdict::Invalidated => {
                self.finding = Finding::Unobserved;
                return Ok(());
            }
        };
        let Some((is_decided, found)) = register::decode_result(&result) else {
            let why = "the register of the partition cannot be read by this build";
            return Err(Error::Rejected(cql_txn::Error::new(Class::Server, At::NOWHERE, why)));
        };
        let known = &self.states[index];
        let is_unchanged =
            found.version == known.version && (known.version.is_some() || found.at < known.at.saturating_add(window));
        let finding = match self.phase {
            Phase::Observing => Finding::Unchanged,
            Phase::Deciding(_) if is_decided => return Ok(()),
            Phase::Confirming(_) if is_unchanged => return Ok(()),
            _ if found.version.is_none() => Finding::Unobserved,
            _ => Finding::Changed,
        };
        self.finding = self.finding.max(finding);
        self.states[index] = found;
        Ok(())
    }
}
