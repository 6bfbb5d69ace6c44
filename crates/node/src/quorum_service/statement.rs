//! Runs the statements of this node's clients on quorum tables, and their unverified reads of hardened tables.

use super::QuorumService;
use cql_server::{Error, Form, NewTxn, QuorumOptions, Shortfall, WriteType};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, Epoch, Hlc, NodeSet, Range, TableId, Timestamp, Token, TxnKind};
use quorum::mode_change::PageRequest;
use quorum::{Consistency, Failure, Outcome, Page, RangeRequest, Run, RunStep, Submission};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::oneshot;

/// A statement in flight, shared by the callbacks of its partitions.
struct Running {
    service: Rc<QuorumService>,
    run: Run,
    options: QuorumOptions,
    is_write: bool,
    /// Whether its writes go through the batch log.
    is_logged: bool,
    /// The reads or writes of the current step that have not ended.
    pending: usize,
    /// The replicas required and alive for a partition whose write was not sent.
    unavailable: Option<(usize, usize)>,
    /// Whether the write of some partition has succeeded.
    has_written: bool,
    /// Both are present once the statement writes.
    result: Option<Blob>,
    write_type: Option<WriteType>,
    /// Taken by the result or the first error.
    answer: Option<Answered>,
}

type Answered = Box<dyn FnOnce(Result<Blob, Error>)>;
type Shared = Rc<RefCell<Running>>;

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
        Failure::Overloaded => Error::Overloaded("too many requests to quorum tables are in flight".to_owned()),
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
        self.last_time.fetch_max(self.clock.calendar().wall.0.saturating_sub(1), Relaxed);
        let at = Timestamp::new(Epoch(0), Hlc(self.last_time.fetch_add(1, Relaxed) + 1), 0, self.id);
        let is_logged = options.form == Form::Logged && txn.keys.len() > 1;
        let run = Run::new(txn.body, txn.keys, at, options.timestamp.unwrap_or(at.hlc().0.cast_signed()));
        let service = Rc::clone(self);
        let is_write = txn.kind == TxnKind::Write;
        let answer: Box<dyn FnOnce(_)> = Box::new(answer);
        advance(&Rc::new(RefCell::new(Running {
            service,
            run,
            options,
            is_write,
            is_logged,
            pending: 0,
            unavailable: None,
            has_written: false,
            result: None,
            write_type: None,
            answer: Some(answer),
        })));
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

    /// Fails unless a quorum table is empty on every replica. If it is, they refuse writes to it for a while. Only cluster
    /// version 2 changes a table's mode like this.
    pub(crate) async fn fence_if_empty(&self, (table, group): (TableId, u8)) -> Result<(), Error> {
        let list = ListKeys {
            range: Range { group, start: None, end: Token(i64::MAX) },
            table,
            after: None,
            most: 1,
            index: None,
        };
        // The first round spares a table that is in use from the fence.
        for submission in [Submission::List(list.clone(), Consistency::ALL), Submission::Fence(list)] {
            let (sender, receiver) = oneshot::channel();
            self.submit(submission, |outcome| drop(sender.send(outcome)));
            let outcome = receiver.await.unwrap_or(Outcome::Failed(Failure::Overloaded));
            if !listed(outcome, Consistency::ALL.0)?.parts.is_empty() {
                return Err(Error::Invalid(
                    "the table has rows or tombstones, and converting those requires cluster version 3; finish the \
                     upgrade of all nodes, or TRUNCATE the table first"
                        .to_owned(),
                ));
            }
        }
        Ok(())
    }
}

/// Starts the next step, or answers the client.
fn advance(shared: &Shared) {
    let running = &mut *shared.borrow_mut();
    let service = Rc::clone(&running.service);
    let consistency = level_of(running.options);
    match running.result.is_none().then(|| running.run.step()) {
        Some(Err(error)) => return running.finish(Err(error.into())),
        Some(Ok(RunStep::Read(queries))) => {
            running.pending = queries.len();
            // A write that reads first does so at its own level, except that ANY cannot read.
            let consistency = if running.is_write && consistency.0 == 0 { Consistency::ONE } else { consistency };
            for (index, query) in queries {
                let shared = Rc::clone(shared);
                let read = Submission::Read(running.run.key(index).clone(), query.clone(), consistency);
                service.submit(read, move |outcome| match outcome {
                    Outcome::Found(answer) => {
                        shared.borrow_mut().run.found(index, query, answer);
                        end_part(&shared, Outcome::Written);
                    }
                    other => end_part(&shared, other),
                });
            }
        }
        Some(Ok(RunStep::Done(executed))) if running.is_logged && !executed.changes.is_empty() => {
            running.pending = 1;
            running.result = Some(executed.result);
            running.write_type = Some(WriteType::Batch);
            let changes = executed.changes.into_iter();
            let writes = changes.map(|(index, change)| (running.run.key(index).clone(), change.into_entries()));
            let shared = Rc::clone(shared);
            let batch = Submission::Batch(writes.collect(), consistency, executed.origin);
            service.submit(batch, move |outcome| end_part(&shared, outcome));
        }
        Some(Ok(RunStep::Done(executed))) => {
            running.pending = executed.changes.len();
            running.write_type = Some(if running.pending > 1 { WriteType::UnloggedBatch } else { WriteType::Simple });
            running.result = Some(executed.result);
            for (index, change) in executed.changes {
                let shared = Rc::clone(shared);
                let key = running.run.key(index).clone();
                service.submit(Submission::Write(key, change.into_entries(), consistency), move |outcome| {
                    end_part(&shared, outcome)
                });
            }
        }
        None => {}
    }
    if running.pending == 0
        && let Some(result) = running.result.take()
    {
        running.finish(Ok(result));
    }
}

/// Ends one read or write of the current step.
fn end_part(shared: &Shared, outcome: Outcome) {
    let mut running = shared.borrow_mut();
    running.pending -= 1;
    let is_writing = running.result.is_some();
    match outcome {
        Outcome::Failed(Failure::Unavailable { required, alive }) if is_writing => {
            running.unavailable = Some((required, alive));
        }
        Outcome::Failed(failure) => running.fail(failure),
        _ => running.has_written |= is_writing,
    }
    if let Some((required, alive)) = running.unavailable
        && running.pending == 0
    {
        // Unavailable tells the client that nothing was written.
        let failure = if running.has_written {
            Failure::Timeout { required, received: 0 }
        } else {
            Failure::Unavailable { required, alive }
        };
        running.fail(failure);
    }
    if running.pending == 0 && running.answer.is_some() {
        drop(running);
        advance(shared);
    }
}

impl Running {
    fn fail(&mut self, failure: Failure) {
        self.finish(Err(error_of(failure, self.options.consistency, self.write_type)));
    }

    fn finish(&mut self, result: Result<Blob, Error>) {
        if let Some(answer) = self.answer.take() {
            answer(result);
        }
    }
}
