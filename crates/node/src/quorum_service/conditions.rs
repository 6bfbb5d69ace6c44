//! Performs the effects of one worker's [`Conditions`], and the transactions of the batch log.

use super::QuorumService;
use super::statement::{error_of, level_of};
use cql_server::{Answer, Error, Form, NewTxn, QuorumOptions, Reason, Shortfall, WriteType};
use cql_txn::{Outcome, decode_result};
use protocol::{Blob, Key, TxnKind};
use quorum::conditions::{self, Computation, Conditions, Effect, Input, Statement, Transaction, Verdict};
use quorum::{Consistency, Done, Failure};
use rustc_hash::FxHashMap;
use std::rc::Rc;
use tokio::task::{spawn_blocking, spawn_local};

type Answered = Box<dyn FnOnce(Result<Blob, conditions::Error>)>;

/// What quorum tables need of Accord.
pub(crate) trait Transactor {
    /// Calls `answer` once with the outcome of `txn`, unless the node stops first.
    fn coordinate(self: Rc<Self>, txn: NewTxn, answer: Box<dyn FnOnce(Answer)>);
}

/// The state machine, and the clients that wait for it.
pub(super) struct ConditionHost {
    machine: Conditions,
    waiting: FxHashMap<u64, Answered>,
    last_number: u64,
}

impl ConditionHost {
    pub(super) fn new(machine: Conditions) -> Self {
        Self { machine, waiting: FxHashMap::default(), last_number: 0 }
    }
}

fn verdict_of(answer: Answer) -> Verdict {
    match answer {
        Answer::Applied { result, .. } => Verdict::Executed(result),
        Answer::NotApplied { reason: Reason::Invalidated, .. } => Verdict::Invalidated,
        Answer::NotApplied { reason: Reason::Unavailable { required, alive }, .. } => {
            let failure = Failure::Unavailable { required: required as usize, alive: alive as usize };
            Verdict::Refused(conditions::Error::Replicas(failure))
        }
        Answer::NotApplied { text, .. } => Verdict::Refused(conditions::Error::Overloaded(text)),
        Answer::Quorum(_) | Answer::Unknown { .. } => Verdict::Unknown,
    }
}

/// As in Cassandra, the write type SIMPLE tells a client that its condition has held, and CAS tells it nothing.
fn client_error(error: conditions::Error, options: QuorumOptions) -> Error {
    let is_write = options.form == Form::Conditional;
    let serial = if is_write { options.serial_consistency() } else { options.consistency };
    let timeout = |message: String, required: usize, found: usize, contentions: u16| {
        let required = required as i32;
        let found = found as i32;
        if is_write {
            let write_type = WriteType::Cas { contentions };
            Error::QuorumWriteTimeout { message, write_type, consistency: serial, required, found }
        } else {
            Error::TooFewReplicas { message, kind: Shortfall::ReadTimeout, consistency: serial, required, found }
        }
    };
    match error {
        conditions::Error::Rejected(error) => error.into(),
        conditions::Error::Level(failure) => error_of(failure, options.consistency, None),
        conditions::Error::Replicas(Failure::Timeout { required, received }) => {
            let message = format!("not applied: {received} of the {required} replicas needed have answered; try again");
            timeout(message, required, received, 0)
        }
        conditions::Error::Replicas(failure) => error_of(failure, serial, None),
        conditions::Error::Overloaded(text) => Error::Overloaded(text),
        conditions::Error::Late(restarts) => {
            let message = format!(
                "not applied: other statements on the partition, or slow replicas, have held this one up beyond \
                 [quorum] timeout ({restarts} restarts); try again"
            );
            timeout(message, 1, 0, restarts)
        }
        conditions::Error::Unknown => {
            let message = "outcome unknown: the write may be applied, now or later; repeat it only if its condition \
                           prevents a second application";
            timeout(message.to_owned(), 1, 0, 0)
        }
        conditions::Error::BelowLevel { required, received } => Error::QuorumWriteTimeout {
            message: format!("applied, but only {received} of the {required} replicas needed have stored the write"),
            write_type: WriteType::Simple,
            consistency: options.consistency,
            required: required as i32,
            found: received as i32,
        },
    }
}

impl QuorumService {
    /// Runs a statement with IF or a serial read, and calls `answer` once.
    pub(super) fn run_serial(
        self: &Rc<Self>,
        txn: NewTxn,
        options: QuorumOptions,
        answer: impl FnOnce(Result<Blob, Error>) + 'static,
    ) {
        let commit: Option<Consistency> = (options.form == Form::Conditional).then(|| level_of(options));
        let mut host = self.conditions.borrow_mut();
        host.last_number += 1;
        let number = host.last_number;
        host.waiting.insert(number, Box::new(move |result| answer(result.map_err(|of| client_error(of, options)))));
        drop(host);
        self.step_conditions(Input::Start(number, Statement { body: txn.body, keys: txn.keys, commit }));
    }

    /// A refused transaction is answered at once, so this may call itself.
    fn step_conditions(self: &Rc<Self>, input: Input) {
        let effects = self.conditions.borrow_mut().machine.step(self.clock.calendar(), input);
        self.perform_for_conditions(effects);
    }

    /// The statements that wait for their turn keep their permits of the client port.
    async fn compute_condition(self: Rc<Self>, computation: Computation) {
        let _turn = self.computing.lock().await;
        // It fails only while the node stops.
        let Ok(computed) = spawn_blocking(|| computation.run()).await else { return };
        let effects = self.conditions.borrow_mut().machine.on_computed(self.clock.calendar(), computed);
        self.perform_for_conditions(effects);
    }

    fn perform_for_conditions(self: &Rc<Self>, effects: Vec<Effect>) {
        while let Some(computation) = self.conditions.borrow_mut().machine.take_computation() {
            spawn_local(Rc::clone(self).compute_condition(computation));
        }
        for effect in effects {
            let service = Rc::clone(self);
            match effect {
                Effect::Submit(ticket, submission) => {
                    self.submit(submission, move |outcome| service.step_conditions(Input::Outcome(ticket, outcome)));
                }
                Effect::Transact(ticket, Transaction { kind, key, body }) => {
                    self.transact(kind, vec![key], body, move |verdict| {
                        service.step_conditions(Input::Verdict(ticket, verdict));
                    })
                }
                Effect::Answer(number, result) => {
                    let answer = self.conditions.borrow_mut().waiting.remove(&number);
                    if let Some(answer) = answer {
                        answer(result);
                    }
                }
            }
        }
    }

    /// Performs [`quorum::Effect::Transact`].
    pub(super) fn write_through_accord(self: &Rc<Self>, ticket: u64, keys: Vec<Key>, body: Blob) {
        let service = Rc::clone(self);
        self.transact(TxnKind::Write, keys, body, move |verdict| {
            let is_void = |result| decode_result(result).is_ok_and(|result| result.outcome == Outcome::Void);
            let is_applied = matches!(&verdict, Verdict::Executed(result) if is_void(result));
            service.push(quorum::Input::Done(ticket, if is_applied { Done::Stored } else { Done::Refused }));
        });
    }

    fn transact(&self, kind: TxnKind, keys: Vec<Key>, body: Blob, then: impl FnOnce(Verdict) + 'static) {
        let Some(worker) = self.worker.get().and_then(std::rc::Weak::upgrade) else {
            let why = "this node is starting or stopping; use another node";
            return then(Verdict::Refused(conditions::Error::Overloaded(why.to_owned())));
        };
        let txn = NewTxn {
            snapshot: None,
            kind: if kind == TxnKind::Write { kind } else { TxnKind::Read },
            ephemeral_candidate: kind == TxnKind::EphemeralRead,
            ..NewTxn::write(keys, body)
        };
        worker.coordinate(txn, Box::new(move |answer| then(verdict_of(answer))));
    }
}
