//! Runs each request as the CQL server does, with the real [`Driver`] and [`Transaction`]. After a failure or an
//! unknown outcome its client sends the statement again, to any node.

use super::super::World;
use super::ProgramEvent;
use super::claims::Handle;
use crate::cql::programs::{Attempt, KEYSPACE, Purpose, Request, Told, lacks_column};
use crate::options::TICK;
use cql_txn::interactive::{Context, Transaction};
use cql_txn::program::contention::SharedClaims;
use cql_txn::program::{Aborted, Driver, DriverAction, DriverOptions, Interactive, Program, TxnAnswer};
use cql_txn::{Bound, Error, Once, Schema, prepare};
use protocol::{Blob, ClientOutcome, Micros, Mutant, NodeId, NotApplied, TxnKind};
use std::sync::Arc;

/// Every second miss needs a write of another request, and a run has fewer that meet.
const MISSES_MAX: u32 = 64;
/// A request without faults has fewer wrong guesses, and fewer conflicts. Two of them lead to a claim.
const LOSSES_MAX: u32 = 12;
/// How often the client of an interactive transaction starts again during faults.
const RERUNS_MAX: u32 = 3;
const KEYS_MAX: usize = 1024;
/// Seconds, which no jump of the clocks reaches.
const RETENTION: u32 = 1 << 24;

pub(super) struct Session {
    request: Request,
    node: NodeId,
    /// The number of steps that are done. An interactive transaction commits after the last.
    position: usize,
    /// The state that an interactive client has from its last response.
    state: Vec<u8>,
    /// The ticks between binding its first write and sending it, during which the schema may change.
    pub(super) delay: u64,
    /// Gives the request id, and the id of the interactive transaction.
    id: u32,
    /// Whether T-TURN applies to it.
    must_progress: bool,
    conflicts: u32,
    misses: u32,
    failures: u32,
    running: Option<Running>,
}

/// What a node holds for the current statement.
struct Running {
    incarnation: u32,
    attempt: Attempt,
    /// `None` for a statement whose keys are known.
    driver: Option<Driver<Handle>>,
    began: u64,
    /// The result of the last transaction, if that was applied.
    result: Option<Blob>,
    /// The transaction that is bound and not sent yet.
    next: Option<Bound>,
    /// The interactive transaction with this statement.
    transaction: Option<Transaction>,
}

fn request_id(session: u32) -> [u8; 16] {
    u128::from(session).to_be_bytes()
}

fn first_state(id: u32) -> Vec<u8> {
    Transaction::start(request_id(id)).encode().expect("an empty transaction is small")
}

impl Session {
    pub(super) fn text(&self) -> &str {
        &self.request.steps[self.position.min(self.request.steps.len() - 1)].statement.text
    }

    /// The transaction with its next statement, and what must run for that or for COMMIT.
    fn bind_interactive(&self, schema: &Schema) -> Result<(Transaction, Option<Program>), Error> {
        let mut transaction = Transaction::decode(&self.state)?;
        let commits = self.position == self.request.steps.len();
        if !commits {
            transaction.push(self.text(), Some(KEYSPACE), &[], None);
        }
        let compiled = transaction
            .texts()
            .iter()
            .map(|(text, keyspace)| prepare(&cql_txn::parse(text)?, schema, keyspace.as_deref()));
        let prepared = compiled.collect::<Result<Vec<_>, _>>()?;
        let context = Context { prepared: &Vec::from_iter(&prepared), schema, bytes_max: 1 << 20 };
        let program =
            if commits { transaction.commit(context)? } else { transaction.trial(context)?.map(|trial| trial.program) };
        Ok((transaction, program))
    }

    /// Binds the current statement. Neither a driver nor a transaction results if it need not run before COMMIT.
    fn bind(&self, schema: &Arc<Schema>, world: &mut World<'_>) -> Result<Running, Error> {
        let number = self.id;
        let Request { steps, is_interactive, has_id } = &self.request;
        let attempt = match steps.get(..=self.position) {
            Some(steps) => {
                Attempt::new(if *is_interactive { Purpose::Trial } else { Purpose::Statement }, steps, schema)
            }
            None => Attempt::new(Purpose::Commit, steps, schema),
        };
        let incarnation = world.nodes[self.node.0 as usize - 1].incarnation;
        let mut running = Running {
            incarnation,
            attempt,
            driver: None,
            began: world.time,
            result: None,
            next: None,
            transaction: None,
        };
        let mut program = if *is_interactive {
            let (transaction, program) = self.bind_interactive(schema)?;
            running.transaction = Some(transaction);
            program
        } else {
            let mut bound = prepare(&steps[0].statement.parsed, schema, Some(KEYSPACE))?.bind(&[], schema)?;
            let program = bound.program.take().map(|program| *program);
            running.next = program.is_none().then_some(bound);
            program
        };
        let kind = program.as_ref().map(Program::kind).or(running.next.as_ref().map(|bound| bound.kind));
        if *has_id && kind == Some(TxnKind::Write) {
            let once = Once { request_id: request_id(number), statement: request_id(number), retention: RETENTION };
            running.attempt.request_id = Some(number);
            running.next = running.next.map(|bound| bound.once(&once)).transpose()?;
            if let Some(program) = &mut program {
                program.set_once(once);
            }
        }
        let transaction = is_interactive.then(|| Interactive {
            id: request_id(number),
            losses: self.conflicts,
            may_hold: true,
            may_read_near: self.conflicts == 0,
        });
        let timeout = Micros(world.options.deadline * TICK);
        let options = DriverOptions {
            schema_version: schema.version,
            keys_max: KEYS_MAX,
            timeout,
            seed: number.into(),
            transaction,
        };
        running.driver = program.map(|program| Driver::new(program, options, world.claims_of(self.node)));
        Ok(running)
    }
}

impl Running {
    /// `None` if the statement has nothing to run.
    fn next_action(&mut self, time: u64, schema: &Arc<Schema>) -> Result<Option<DriverAction>, Aborted> {
        if let Some(bound) = self.next.take() {
            return Ok(Some(bound.immediate_result.clone().map_or(DriverAction::Submit(bound), DriverAction::Return)));
        }
        let Some(driver) = &mut self.driver else { return Ok(None) };
        // The oracle knows one schema for all views of an attempt, and a truncated table would keep those of another.
        let mut bases =
            self.attempt.bound.tables().filter(|(keyspace, table)| keyspace.name == KEYSPACE && table.view().is_none());
        if schema.version > self.attempt.followed.version && !bases.any(|(_, base)| schema.has_dropped(base.id)) {
            self.attempt.followed = Arc::clone(schema);
        }
        driver.next_action(Micros(time - self.began), &self.attempt.followed).map(Some)
    }
}

pub(in crate::world) fn answer_of(outcome: &ClientOutcome) -> TxnAnswer<'_> {
    match outcome {
        ClientOutcome::Applied { result, .. } => TxnAnswer::Applied(result),
        ClientOutcome::NotApplied(NotApplied::Overloaded | NotApplied::Shed(_) | NotApplied::Misplaced) => {
            TxnAnswer::Failed
        }
        ClientOutcome::NotApplied(_) => TxnAnswer::Refused,
        ClientOutcome::Unknown | ClientOutcome::Forgotten => TxnAnswer::Unknown,
    }
}

impl World<'_> {
    pub(super) fn open_session(&mut self, node: NodeId, request: Request, delay: u64) {
        let number = self.programs.session_count;
        self.programs.session_count += 1;
        let session = Session {
            request,
            node,
            position: 0,
            state: first_state(number),
            delay,
            id: number,
            must_progress: self.programs.checks_turns,
            conflicts: 0,
            misses: 0,
            failures: 0,
            running: None,
        };
        self.programs.sessions.insert(number, session);
        self.resume_session(number);
    }

    /// Lets `step` work on a session, which stays open if that returns true.
    fn step_session(&mut self, number: u32, step: impl FnOnce(&mut Self, &mut Session) -> Result<bool, Error>) {
        let Some(mut session) = self.programs.sessions.remove(&number) else { return };
        let node = session.node;
        self.perform_claims(node);
        match step(self, &mut session) {
            Ok(true) => drop(self.programs.sessions.insert(number, session)),
            Ok(false) => drop(session),
            Err(error) => self.ghost.violate("T-REPLAY", format!("`{}` is refused: {error}", session.text())),
        }
        self.perform_claims(node);
    }

    pub(super) fn resume_session(&mut self, number: u32) {
        self.step_session(number, |world, session| world.send_attempt(number, session));
    }

    pub(super) fn on_attempt_answered(&mut self, number: u32, outcome: ClientOutcome) {
        self.step_session(number, |world, session| world.take_attempt(number, session, outcome));
    }

    fn send_attempt(&mut self, number: u32, session: &mut Session) -> Result<bool, Error> {
        let node = session.node;
        let incarnation = session.running.as_ref().map_or(self.node(node).incarnation, |running| running.incarnation);
        if !self.is_alive(node, incarnation) {
            self.send_again(number, session);
            return Ok(true);
        }
        if let Some(ticks) = self.frozen_ticks(node) {
            self.programs_after(ticks, ProgramEvent::Resume(number));
            return Ok(true);
        }
        let schema = Arc::clone(&self.host(node).published);
        let running = match session.running.take() {
            Some(running) => running,
            // The client gets the error for a view that is dropped or not built.
            None if !session.request.steps.iter().all(|step| step.statement.can_run(&schema)) => return Ok(false),
            None => session.bind(&schema, self)?,
        };
        let running = session.running.insert(running);
        let mut bound = match running.next_action(self.time, &schema) {
            Ok(Some(DriverAction::Submit(bound))) => bound,
            Ok(Some(DriverAction::Sleep(time))) => {
                let is_paused = running.driver.as_ref().is_some_and(|driver| driver.guesser().pause().is_some());
                self.counters.add("programs: write paused", is_paused.into());
                self.programs_after(time.0 / TICK, ProgramEvent::Resume(number));
                return Ok(true);
            }
            Ok(Some(DriverAction::Wait(owner, most))) => {
                self.await_claim(node, number, owner, most);
                return Ok(true);
            }
            Ok(Some(DriverAction::Report)) => return self.report_answer(number, session),
            Ok(Some(DriverAction::Return(result))) => return self.end_step(number, session, Some(&result)),
            Ok(None) => return self.end_step(number, session, None),
            Err(aborted) => return self.on_aborted(number, session, aborted),
        };
        if bound.kind == TxnKind::Write && session.delay > 0 {
            running.next = Some(bound);
            self.programs_after(std::mem::take(&mut session.delay), ProgramEvent::Resume(number));
            return Ok(true);
        }
        let mut attempt = running.attempt.clone();
        attempt.is_near = running.driver.as_ref().is_some_and(Driver::may_read_near);
        if running.driver.as_ref().is_some_and(|driver| driver.guesser().is_scouting()) {
            attempt.purpose = Purpose::Scout;
            // Other reads need an execution time for the replay.
            if self.options.is_ephemeral && bound.ephemeral_candidate {
                bound.kind = TxnKind::EphemeralRead;
            }
        }
        self.submit_attempt(node, number, running.driver.as_ref().and_then(Driver::owner), bound, attempt);
        Ok(true)
    }

    fn take_attempt(&mut self, number: u32, session: &mut Session, outcome: ClientOutcome) -> Result<bool, Error> {
        let running = session.running.as_mut().expect("the session has sent an attempt");
        self.end_tracked_write(session.node, number);
        let answer = answer_of(&outcome);
        running.result = if let TxnAnswer::Applied(result) = answer { Some(result.clone()) } else { None };
        let Some(driver) = &mut running.driver else { return self.report_answer(number, session) };
        let misses = driver.guesser().misses();
        if let Err(aborted) = driver.on_answer(answer) {
            return self.on_aborted(number, session, aborted);
        }
        if driver.guesser().misses() > misses {
            self.count_miss(session);
        }
        self.programs_after(0, ProgramEvent::Resume(number));
        Ok(session.misses < MISSES_MAX)
    }

    fn report_answer(&mut self, number: u32, session: &mut Session) -> Result<bool, Error> {
        if let Some(result) = session.running.as_mut().and_then(|running| running.result.take()) {
            return self.end_step(number, session, Some(&result));
        }
        self.send_again(number, session);
        Ok(true)
    }

    fn on_aborted(&mut self, number: u32, session: &mut Session, aborted: Aborted) -> Result<bool, Error> {
        if let Aborted::Invalid(error) = aborted {
            return Err(error);
        }
        self.send_again(number, session);
        Ok(true)
    }

    fn count_miss(&mut self, session: &mut Session) {
        self.counters.add("programs: miss", 1);
        self.counters.add("programs: miss with a request id", session.request.has_id.into());
        session.misses += 1;
        self.check_turn(session);
        if session.misses == MISSES_MAX {
            self.ghost.violate("T-FINISH", format!("`{}` has missed {MISSES_MAX} times", session.text()));
        }
        if self.options.mutant == Some(Mutant::MissForgotten) {
            session.running = None;
        }
    }

    fn check_turn(&mut self, session: &Session) {
        let Session { misses, conflicts, .. } = *session;
        if session.must_progress && misses.max(conflicts) >= LOSSES_MAX {
            let verdict = format!("`{}` has {misses} wrong guesses and {conflicts} conflicts", session.text());
            self.ghost.violate("T-TURN", verdict);
        }
    }

    /// Ends a request. Returns true if it is an interactive transaction whose client starts again after a conflict.
    fn end_request(&mut self, number: u32, session: &mut Session, result: Option<&Blob>) -> bool {
        if !session.request.is_interactive {
            return false;
        }
        if let Some(claims) = self.claims_of(session.node) {
            claims.finish_transaction(request_id(session.id));
        }
        if result.map(Told::of) != Some(Told::Conflict) || !session.must_progress && session.conflicts >= RERUNS_MAX {
            return false;
        }
        session.conflicts += 1;
        self.check_turn(session);
        session.id = self.programs.session_count;
        self.programs.session_count += 1;
        session.state = first_state(session.id);
        session.position = 0;
        session.misses = 0;
        for step in &mut session.request.steps {
            step.seen = None;
        }
        self.programs_after(1, ProgramEvent::Resume(number));
        true
    }

    fn send_again(&mut self, number: u32, session: &mut Session) {
        self.counters.add("programs: request sent again", 1);
        session.running = None;
        session.node = self.draw_coordinator();
        session.failures += 1;
        let pause = 1 + self.programs.rng.below(50 << session.failures.min(6));
        self.programs_after(pause, ProgramEvent::Resume(number));
    }

    fn end_step(&mut self, number: u32, session: &mut Session, result: Option<&Blob>) -> Result<bool, Error> {
        let running = session.running.take().expect("the statement is bound");
        drop(running.driver);
        let Some(mut transaction) = running.transaction.filter(|_| running.attempt.purpose == Purpose::Trial) else {
            let is_response_lost =
                running.attempt.request_id.is_some() && self.is_faulty() && self.programs.rng.percent(15);
            if is_response_lost {
                self.send_again(number, session);
            }
            return Ok(is_response_lost || self.end_request(number, session, result));
        };
        if let Some(result) = result {
            let told = Told::of(result);
            if !told.is_success() {
                return Ok(self.end_request(number, session, Some(result)));
            }
            transaction.record(result);
            if session.conflicts == 0 {
                transaction.mark_near_read();
            }
            let step = &mut session.request.steps[session.position];
            step.seen = Some(told);
            step.lacked_column = lacks_column(&running.attempt.bound);
        }
        session.state = transaction.encode()?;
        session.position += 1;
        if self.programs.rng.percent(30) {
            session.node = self.draw_coordinator();
        }
        let pause = self.programs.rng.below(60);
        self.programs_after(pause, ProgramEvent::Resume(number));
        Ok(true)
    }
}
