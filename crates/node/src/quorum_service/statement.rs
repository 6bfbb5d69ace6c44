//! Runs the statements of this node's clients on quorum tables, and their unverified reads of hardened tables.

use super::QuorumService;
use cql_server::{Error, Form, NewTxn, QuorumOptions, Shortfall, WriteType};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, Epoch, Hlc, NodeSet, Timestamp, TxnKind};
use quorum::mode_change::PageRequest;
use quorum::statement::{self, Kind, Part, Statement, Submit, Writing};
use quorum::{Consistency, Failure, Outcome, Page, RangeRequest, Run, Submission};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::oneshot;
use tokio::task::{spawn_blocking, spawn_local};

/// A statement in flight, shared by the callbacks of its partitions.
struct Running {
    service: Rc<QuorumService>,
    consistency: u16,
    /// `None` while another thread has it, and once it has ended.
    statement: RefCell<Option<Statement>>,
    /// Taken by the result or the first error.
    answer: Cell<Option<Answered>>,
}

type Answered = Box<dyn FnOnce(Result<Blob, Error>)>;

/// The level at which the replicas of a statement are counted. That of a serial read applies to its listings.
pub(super) fn level_of(options: QuorumOptions) -> Consistency {
    match options.form {
        Form::SerialRead => Consistency::QUORUM,
        _ if options.counts_data_centres => Consistency(options.consistency),
        _ => Consistency(options.consistency).cluster_wide(),
    }
}

/// The error for a request at the level `consistency`. A read has no `write_type`.
pub(super) fn error_of(failure: Failure, consistency: u16, write_type: Option<WriteType>) -> Error {
    let shortfall = |kind, required: usize, found: usize, message| Error::TooFewReplicas {
        message,
        kind,
        consistency,
        required: required as i32,
        found: found as i32,
    };
    let write_timeout = |write_type, required: usize, found: usize, message| Error::QuorumWriteTimeout {
        message,
        write_type,
        consistency,
        required: required as i32,
        found: found as i32,
    };
    match failure {
        Failure::Unavailable { required, alive } => {
            let message = format!("{required} replicas are needed and {alive} are connected to this node");
            shortfall(Shortfall::Unavailable, required, alive, message)
        }
        Failure::Timeout { required, received } | Failure::BelowLevel { required, received } => match write_type {
            Some(write_type) => {
                let message =
                    format!("outcome unknown: {received} of the {required} replicas needed have stored the write");
                write_timeout(write_type, required, received, message)
            }
            None => {
                let message = format!("{received} of the {required} replicas needed have answered");
                shortfall(Shortfall::ReadTimeout, required, received, message)
            }
        },
        Failure::Unlogged { required, received } => {
            let message = format!(
                "outcome unknown: {received} of the {required} nodes needed have logged the batch, and the others are \
                 slow or their batch logs are full; all of it will be applied, or none"
            );
            write_timeout(WriteType::BatchLog, required, received, message)
        }
        Failure::Overloaded | Failure::Withheld => {
            Error::Overloaded("too many requests to quorum tables are in flight".to_owned())
        }
        Failure::Invalid(why) => Error::Invalid(why.to_owned()),
    }
}

fn listed(outcome: Outcome, consistency: u16) -> Result<RangeRead, Error> {
    match outcome {
        Outcome::RangeRead(found) => Ok(found),
        Outcome::Listed(listed) if listed.is_all || !listed.keys.is_empty() => Ok(listed.into()),
        Outcome::Listed(_) => Err(error_of(Failure::Overloaded, consistency, None)),
        Outcome::Failed(failure) => Err(error_of(failure, consistency, None)),
        _ => Err(Error::Server("internal error: a listing has another outcome".to_owned())),
    }
}

impl QuorumService {
    /// Runs a statement and calls `answer` once.
    pub(crate) fn run(
        self: &Rc<Self>,
        txn: NewTxn,
        options: QuorumOptions,
        answer: impl FnOnce(Result<Blob, Error>) + 'static,
    ) {
        if matches!(options.form, Form::Conditional | Form::SerialRead) {
            return self.run_serial(txn, options, answer);
        }
        let time = self.statement_clock.next(self.clock.calendar().wall).0;
        let kind = match txn.kind {
            TxnKind::Write if options.form == Form::Logged && txn.keys.len() > 1 => Kind::LoggedBatch,
            TxnKind::Write => Kind::Write,
            _ => Kind::Read,
        };
        let at = Timestamp::new(Epoch(0), Hlc(time), 0, self.id);
        let run = Run::new(txn.body, txn.keys, at, options.timestamp.unwrap_or(time.cast_signed()));
        let mut statement = Statement::new(run, kind, level_of(options));
        statement.limit_to(&self.row_pool);
        let running = Rc::new(Running {
            service: Rc::clone(self),
            consistency: options.consistency,
            statement: RefCell::new(Some(statement)),
            answer: Cell::new(Some(Box::new(answer))),
        });
        running.step(None);
    }

    /// Lists partitions of a quorum table, and with a `body` reads them.
    pub(crate) fn list(
        &self,
        list: ListKeys,
        body: Option<Blob>,
        options: QuorumOptions,
        answer: Box<dyn FnOnce(Result<RangeRead, Error>)>,
    ) {
        let level = level_of(options);
        let at = Timestamp::new(Epoch(0), Hlc(self.clock.calendar().wall.0), 0, self.id);
        // A serial scan only lists, so that each partition is read through its register.
        let submission = match body.filter(|_| options.form != Form::SerialRead) {
            Some(body) => Submission::ReadRange(Box::new(RangeRequest { list, body, at, level })),
            None => Submission::List(list, level),
        };
        self.submit(submission, move |outcome| answer(listed(outcome, options.consistency)));
    }

    /// The merged pages of all `replicas`, for a change of mode.
    pub(crate) async fn pages(&self, replicas: NodeSet, request: PageRequest) -> Result<Page, Error> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Submission::Pages(replicas, request), |outcome| drop(sender.send(outcome)));
        match receiver.await {
            Ok(Outcome::Page(page)) => Ok(page),
            Ok(Outcome::Failed(failure)) => Err(error_of(failure, Consistency::ALL.0, None)),
            _ => Err(Error::Stopping("the node is stopping".to_owned())),
        }
    }
}

type Ended = Option<Result<Blob, statement::Error>>;

fn advance(statement: &mut Statement, outcome: Option<(Part, Outcome)>, submit: Submit<'_>) -> Ended {
    match outcome {
        None => statement.start(submit),
        Some((part, outcome)) => statement.on_outcome(part, outcome, submit),
    }
}

impl Running {
    /// Starts the statement or passes it an outcome, and answers the client if that ends it.
    fn step(self: &Rc<Self>, outcome: Option<(Part, Outcome)>) {
        let mut held = self.statement.borrow_mut();
        if let Some(statement) = held.take_if(|held| held.is_costly(outcome.as_ref().map(|(_, outcome)| outcome))) {
            return drop(spawn_local(Rc::clone(self).step_aside(statement, outcome)));
        }
        let Some(statement) = held.as_mut() else { return };
        let ended = advance(statement, outcome, &mut |part, submission| self.submit(part, submission));
        drop(held);
        self.conclude(ended);
    }

    /// Like [`Self::step`], on another thread. The statements that wait for it keep their permits of the client port.
    async fn step_aside(self: Rc<Self>, mut statement: Statement, outcome: Option<(Part, Outcome)>) {
        let _turn = self.service.computing.lock().await;
        let work = move || {
            let mut submissions = Vec::new();
            let ended = advance(&mut statement, outcome, &mut |part, submission| submissions.push((part, submission)));
            (statement, submissions, ended)
        };
        // It fails only while the node stops.
        let Ok((statement, submissions, ended)) = spawn_blocking(work).await else { return };
        self.statement.replace(Some(statement));
        for (part, submission) in submissions {
            self.submit(part, submission);
        }
        self.conclude(ended);
    }

    fn submit(self: &Rc<Self>, part: Part, submission: Submission) {
        let running = Rc::clone(self);
        self.service.submit(submission, move |outcome| running.step(Some((part, outcome))));
    }

    fn conclude(&self, ended: Ended) {
        if let Some(result) = ended
            && let Some(answer) = self.answer.take()
        {
            // Reads that are still in flight must not keep the rows, whose reservation ends with the answer.
            *self.statement.borrow_mut() = None;
            answer(result.map_err(|error| self.client_error(error)));
        }
    }

    fn client_error(&self, error: statement::Error) -> Error {
        let write_type = |writing| match writing {
            Writing::Partition => WriteType::Simple,
            Writing::Partitions => WriteType::UnloggedBatch,
            Writing::Batch => WriteType::Batch,
        };
        match error {
            statement::Error::Rejected(error) => error.into(),
            statement::Error::Replicas(failure, writing) => {
                error_of(failure, self.consistency, writing.map(write_type))
            }
        }
    }
}
