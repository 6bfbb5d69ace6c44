//! Turns the outcome of a transaction into the response to its client.

mod agreement;

use crate::backend::{Answer, NewTxn, QuorumOptions, Reason};
use crate::envelope::{Prefix, opcode};
use crate::error::{CONSISTENCY_SERIAL, Error, WriteType};
use crate::limits::admission::Permit;
use crate::limits::heavy;
use crate::limits::holding::Holding;
use crate::limits::reservation::Origin;
use crate::payload::{RequestOptions, Trace};
use crate::requests::Running;
use crate::response::{Metadata, SchemaChange, put_page, put_rows, put_scanned, put_void};
use crate::security::Concealment;
use crate::server::Server;
use crate::session::LOST_STATE;
use crate::snapshots::SnapshotUse;
use crate::statement::{Plan, Statement};
use crate::statistics::{Label, Meter};
use crate::traces::{TraceDetails, Traced};
use agreement::PendingAgreement;
use cql_txn::{Bound, CELL_BYTES, Outcome, Projection, Scanned, TxnResult, decode_result};
use protocol::stamp::{Objection, Stamp};
use protocol::{Blob, TxnId, TxnKind, TxnTrace};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;

/// How long rows are still computed for a client that has closed its side of the connection.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(2);

/// The pending response to a request. If dropped unanswered, it tells the client that the outcome is unknown.
pub(crate) struct Reply {
    /// Counts the request as in flight until the response is queued.
    permit: Permit,
    pub(crate) running: Running,
    server: Rc<Server>,
    statement: Arc<Statement>,
    stream: i16,
    metadata: Metadata,
    asked: RequestOptions,
    traced: Option<Traced>,
    details: TraceDetails,
    warnings: Vec<String>,
    trace: Trace,
    kind: TxnKind,
    /// Present if the statement does not go through Accord.
    pub(crate) quorum: Option<QuorumOptions>,
    /// Present if the statement reads a snapshot.
    pub(crate) snapshot: Option<Rc<SnapshotUse>>,
    /// Turns the rows of the transaction into those of the response.
    pub(crate) projection: Option<Box<Projection>>,
    /// The paging state that goes with those rows.
    pub(crate) next_page: Option<Vec<u8>>,
    pub(crate) meter: Meter,
    /// Present for a COMMIT, which the statistics count by the statements of its transaction.
    pub(crate) label: Option<Arc<Label>>,
    /// Present for EXPLAIN ANALYZE: how the pages have found their partitions.
    pub(crate) accesses: Option<BTreeSet<String>>,
    /// See [`Origin::waited`].
    pub(crate) waited: Duration,
    /// The state of an interactive transaction, which only a result carries.
    state: Option<Box<[u8]>>,
    /// Whether an error carries [`LOST_STATE`].
    pub(crate) marks_errors: bool,
    /// Present if the transaction reads rows that the client's role may not read.
    pub(crate) concealment: Option<Box<Concealment>>,
    /// See [`NewTxn::is_schema_unconfirmed`].
    pub(crate) is_schema_unconfirmed: bool,
    /// The stamp of a program, which each of its attempts gets.
    pub(crate) stamp: Option<Box<Stamp>>,
    is_answered: bool,
}

/// The stream, metadata and tracing options of a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyOptions {
    pub(crate) stream: i16,
    pub(crate) metadata: Metadata,
    pub(crate) asked: RequestOptions,
}

impl Reply {
    pub(crate) fn new(
        (server, permit): (Rc<Server>, Permit),
        running: Running,
        statement: Arc<Statement>,
        ReplyOptions { stream, metadata, asked }: ReplyOptions,
        kind: TxnKind,
    ) -> Self {
        let traced = asked.session.then(|| server.trace(permit.outbox(), &statement.redacted_text()));
        Self {
            permit,
            running,
            server,
            statement,
            stream,
            metadata,
            asked,
            traced,
            details: TraceDetails::default(),
            warnings: Vec::new(),
            trace: Trace::default(),
            kind,
            quorum: None,
            snapshot: None,
            projection: None,
            next_page: None,
            meter: Meter::default(),
            label: None,
            accesses: None,
            waited: Duration::ZERO,
            state: None,
            marks_errors: false,
            concealment: None,
            is_schema_unconfirmed: false,
            stamp: None,
            is_answered: false,
        }
    }

    /// Sends the outcome of the transaction.
    pub(crate) fn deliver(mut self, answer: Answer, txn_trace: Option<Box<TxnTrace>>) {
        match self.record(answer, txn_trace) {
            Ok(result) => self.deliver_result(result),
            Err(error) => self.fail(&error),
        }
    }

    /// Records a transaction for the trace, and returns its result or the error for the client.
    pub(crate) fn record(&mut self, answer: Answer, txn_trace: Option<Box<TxnTrace>>) -> Result<TxnResult, Error> {
        // The number of keys and the dependencies show which rows of a view the transaction has touched.
        self.details.txn_trace = txn_trace.filter(|_| self.concealment.is_none());
        match answer {
            Answer::Applied { result, txn_id, path, waits } => {
                self.meter.waits = waits;
                self.record_path(txn_id, Some(path));
                self.decode(&result)
            }
            // The write counts as executed just before the one that has replaced it.
            Answer::NotApplied { reason: Reason::Objected(Objection::Replaced), .. } => Ok(Outcome::Void.into()),
            // The driver prepares the statement and sends it again, unless another attempt has answered its caller.
            Answer::NotApplied { reason: Reason::Objected(Objection::Unconfirmed), .. } => {
                Err(Error::Unprepared(self.statement.id().to_vec()))
            }
            Answer::NotApplied { reason, text, txn_id } => {
                if let Some(txn_id) = txn_id {
                    self.record_path(txn_id, None);
                }
                self.trace = std::mem::take(&mut self.trace).with(self.asked, reason);
                Err(not_applied(reason, text))
            }
            Answer::Quorum(result) => self.decode(&result?),
            Answer::Unknown { txn_id } => {
                self.record_path(txn_id, None);
                Err(unknown(self.kind, txn_id))
            }
        }
    }

    /// Decodes the result of one of the request's transactions, and counts the rows that it has read.
    pub(crate) fn decode(&mut self, result: &Blob) -> Result<TxnResult, Error> {
        let result = decode_result(result)?;
        self.meter.rows_read += result.rows_read;
        Ok(result)
    }

    /// Records for the trace that the rows do not come from one transaction.
    pub(crate) fn record_separate_reads(&mut self) {
        self.details = TraceDetails::default();
        self.trace = Trace::default();
    }

    /// Records the transaction's id and path for the trace.
    fn record_path(&mut self, txn_id: TxnId, path: Option<&'static str>) {
        (self.details.txn_id, self.details.path) = (Some(txn_id), path);
        self.trace = Trace::of(self.asked, txn_id, path).along(self.details.txn_trace.as_deref());
    }

    /// Sends the encoded result of a statement that touches no key.
    pub(crate) fn deliver_admitted(mut self, result: &Blob) {
        match decode_result(result) {
            Ok(result) => self.deliver_result(result),
            Err(error) => self.fail(&error.into()),
        }
    }

    pub(crate) fn deliver_result(mut self, mut result: TxnResult) {
        if self.concealment.is_some() {
            Concealment::filter(&mut result.warnings);
            // A later error is about the selected values, and must say that the transaction has committed.
            self.concealment.take_if(|_| !matches!(result.outcome, Outcome::Rejected(_)));
        }
        match self.projection.take() {
            None => self.deliver_projected(result),
            Some(projection) if projection.is_costly(&result) => self.project_aside(projection, result),
            Some(projection) => self.deliver_projected(projection.apply(result)),
        }
    }

    fn project_aside(mut self, mut projection: Box<Projection>, result: TxnResult) {
        let holding = Holding::new(&self.server, None);
        if let Outcome::Rows(rows) = &result.outcome
            && !holding.add(size_of_rows(rows) + CELL_BYTES * rows.iter().map(Vec::len).sum::<usize>())
        {
            // The rows have no memory to wait in. Projecting them here slows the reads that would bring more.
            return self.deliver_projected(projection.apply(result));
        }
        drop(spawn_local(async move {
            let interrupt = Some(projection.interrupt());
            let computed =
                heavy::compute_rows(&self.server, || self.is_abandoned(), interrupt, move || projection.apply(result))
                    .await;
            match computed {
                Ok(result) => self.deliver_projected(result),
                // A transaction that writes has committed, so its client must not be told to retry it.
                Err(_) if self.kind == TxnKind::Write => self.fail(&dropped(TxnKind::Write)),
                Err(error) => self.fail(&error),
            }
            drop(holding);
        }));
    }

    fn deliver_projected(mut self, mut result: TxnResult) {
        self.warnings.append(&mut result.warnings);
        if let Some(branches) = &result.branches {
            self.trace.add_branches(self.asked, branches);
        }
        self.deliver_outcome(result.outcome);
    }

    /// What runs the transactions of this request.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            server: Rc::clone(&self.server),
            outbox: Rc::clone(self.permit.outbox()),
            statement: Arc::clone(&self.statement),
            waited: self.waited,
            is_of_scan: false,
            ticket: self.running.ticket,
            snapshot: self.snapshot.clone(),
        }
    }

    pub(crate) fn wants_trace(&self) -> bool {
        self.asked.trace || self.asked.session
    }

    /// What the backend runs for `bound`.
    pub(crate) fn txn(&self, bound: Bound) -> NewTxn {
        NewTxn {
            quorum: self.quorum,
            is_schema_unconfirmed: self.is_schema_unconfirmed,
            ..NewTxn::of(bound, self.wants_trace())
        }
    }

    pub(crate) fn carry_state(&mut self, state: Vec<u8>) {
        self.state = Some(state.into());
    }

    /// Records for the trace what a program has needed before its last transaction.
    pub(crate) fn record_guesses(&mut self, key_reads: u32, wrong: u32) {
        if self.concealment.is_none() {
            self.trace.add_guesses(self.asked, key_reads, wrong);
        }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    #[inline]
    pub(crate) fn warn_of_all(&mut self, warnings: Vec<String>) {
        self.warnings.extend(warnings);
    }

    pub(crate) fn deliver_outcome(mut self, outcome: Outcome) {
        match outcome {
            Outcome::Void => self.send(put_void),
            Outcome::Rows(rows) => {
                self.meter.rows = rows.len();
                let statement = Arc::clone(&self.statement);
                if let Plan::Language(prepared) = statement.plan()
                    && let Some(warning) = prepared.warning_for(&rows)
                {
                    self.warn(warning.to_owned());
                }
                match statement.columns() {
                    Some(columns) => {
                        let metadata = if statement.first_column().is_some() { Metadata::Full } else { self.metadata };
                        let max = self.server.config().result_max_bytes;
                        // The size limit does not apply to a write: it has committed, so it must not be reported as
                        // failed.
                        if self.kind != TxnKind::Write && size_of_rows(&rows) > max {
                            let text = format!("the result has more than {max} bytes (result_max): read fewer rows");
                            return self.fail(&Error::Invalid(text));
                        }
                        // A conditional statement that was applied returns only the `[applied]` column.
                        let is_short = rows.first().is_some_and(|row| row.len() == 1);
                        let next = self.next_page.take();
                        let next = self.paging_state(next);
                        match statement.first_column().filter(|_| is_short) {
                            Some(first) => self.send(|body| put_rows(body, first, Metadata::Full, &rows)),
                            None => self.send(|body| put_page(body, columns, metadata, &rows, next.as_deref())),
                        }
                    }
                    None => self.fail(&Error::Server("internal error: rows without result columns".into())),
                }
            }
            // A statement that changes nothing waits too, because it may repeat one that is not yet in force.
            Outcome::Schema(change, version) => {
                let event = SchemaChange::of_statement(&change, self.statement.ddl());
                self.await_agreement(change.keyspace, event, version);
            }
            Outcome::Rejected(error) => self.fail(&error.into()),
            _ => self.fail(&Error::Server("this build does not support the transaction's result kind".into())),
        }
    }

    /// Sends one page of a SELECT.
    pub(crate) fn deliver_page(mut self, page: Scanned) {
        let statement = Arc::clone(&self.statement);
        let Some(columns) = statement.columns() else {
            return self.fail(&Error::Server("internal error: rows without result columns".into()));
        };
        let metadata = self.metadata;
        self.warnings.extend(page.warnings);
        self.meter.rows = page.rows.len();
        self.meter.is_scan = self.details.txn_id.is_none();
        if self.details.txn_id.is_none() && self.quorum.is_none() {
            self.trace = Trace::of_range(self.asked);
        }
        let next = self.paging_state(page.next);
        self.send(|body| put_scanned(body, columns, metadata, &page.rows, next.as_deref()));
    }

    fn paging_state(&self, of_scan: Option<Vec<u8>>) -> Option<Vec<u8>> {
        match &self.snapshot {
            Some(snapshot) => snapshot.paging_state(of_scan),
            None => of_scan,
        }
    }

    /// Whether the client's connection is closed, or the client has been told that the request was stopped.
    pub(crate) fn is_client_gone(&self) -> bool {
        self.permit.outbox().is_closed() || self.running.early_answer().is_some()
    }

    /// Whether the client has closed its side of the connection.
    pub(crate) fn has_input_ended(&self) -> bool {
        self.permit.outbox().input_ended_at().is_some()
    }

    /// Whether computing its rows is no longer worth the CPU time.
    pub(crate) fn is_abandoned(&self) -> bool {
        let has_left = || self.permit.outbox().input_ended_at().is_some_and(|at| at.elapsed() > HALF_CLOSED_MAX);
        self.is_client_gone() || self.kind != TxnKind::Write && has_left()
    }

    /// Sends `error` as the response.
    pub(crate) fn deliver_error(mut self, error: &Error) {
        self.fail(error);
    }

    /// Sends an `error` that quotes the values of rows. The audit log and the trace get the `redacted` one.
    pub(crate) fn deliver_confidential_error(mut self, error: &Error, redacted: &Error) {
        self.answered(Some(redacted));
        self.send_error(error);
    }

    /// Responds once the schema is in force, or with an error after the agreement timeout.
    fn await_agreement(self, keyspace: String, change: Option<SchemaChange>, version: u64) {
        let server = Rc::clone(&self.server);
        let waiting = Rc::new(RefCell::new(Some(PendingAgreement { reply: self, change, timer: None })));
        let agreed = Rc::clone(&waiting);
        let finish = move || {
            let waiting = agreed.borrow_mut().take();
            if let Some(waiting) = waiting {
                waiting.agreed(version);
            }
        };
        server.backend().peers().when_schema_agreed(version, Some(keyspace), Box::new(finish));
        if waiting.borrow().is_none() {
            return;
        }
        let timeout = server.config().schema_agreement_timeout;
        let late = Rc::clone(&waiting);
        let timer = spawn_local(async move {
            tokio::time::sleep(timeout).await;
            let waiting = late.borrow_mut().take();
            if let Some(waiting) = waiting {
                waiting.time_out(version, timeout);
            }
        });
        if let Some(waiting) = waiting.borrow_mut().as_mut() {
            waiting.timer = Some(timer.abort_handle());
        }
    }

    fn prefix<'a>(&'a self, entries: &'a [(&'a str, &'a [u8])]) -> Prefix<'a> {
        let tracing = self.traced.as_ref().map(Traced::id);
        Prefix { tracing, warnings: &self.warnings, payload: entries }
    }

    fn send(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if let Some(sent) = self.running.early_answer() {
            return self.answered(Some(&sent));
        }
        self.answered(None);
        if let Some(state) = self.snapshot.as_deref().and_then(SnapshotUse::transaction_state) {
            self.carry_state(state);
        }
        if let Some(age) = self.snapshot.as_deref().and_then(SnapshotUse::age) {
            self.trace.add_age(self.asked, age);
        }
        let mut entries = self.trace.entries();
        if let Some(state) = &self.state {
            entries.push((crate::payload::TRANSACTION_KEY, state));
        }
        let outbox = self.permit.outbox();
        let measured = |body: &mut Vec<u8>| {
            let start = body.len();
            write(body);
            if self.statement.columns().is_some() {
                outbox.load().record_result(body.len() - start);
            }
        };
        outbox.send(self.stream, opcode::RESULT, self.prefix(&entries), measured);
    }

    /// Marks the request as answered. A trace is stored first, so that it exists when the client queries it.
    fn answered(&mut self, error: Option<&Error>) {
        self.is_answered = true;
        let counted = (&*self.statement, self.label.as_ref());
        self.meter.record((&self.server, self.permit.outbox()), counted, (&self.details, self.quorum), error);
        self.server.security().audit_request(self.permit.outbox(), Some(&self.statement), error);
        if let Some(traced) = &self.traced {
            self.details.summary = TraceDetails::summary_of(error);
            // A role that only writes must not learn how many rows its statement has met.
            self.details.rows =
                (self.kind != TxnKind::Write).then(|| [self.meter.all_rows_read(), self.meter.rows as u64]);
            self.server.traced(traced.finish(self.server.backend().clock().now_us(), &self.details));
        }
    }

    /// What replaces `error`, if its cause is withheld. The error of a cancelled request depends on no row.
    fn concealed(&self, error: &Error) -> Option<Error> {
        let concealment = self.concealment.as_ref()?;
        let stop = self.server.requests().check(self.running.ticket).err();
        (stop.as_ref() != Some(error)).then(|| concealment.error(error))
    }

    fn fail(&mut self, error: &Error) {
        let reworded = self.concealed(error).or_else(|| self.statement.local_read.as_ref()?.explain(error));
        let error = reworded.as_ref().unwrap_or(error);
        if let Some(snapshot) = &self.snapshot {
            snapshot.on_error(error);
        }
        if let Some(sent) = self.running.early_answer() {
            return self.answered(Some(&sent));
        }
        self.answered(Some(error));
        self.send_error(error);
    }

    fn send_error(&self, error: &Error) {
        let mut entries = self.trace.entries();
        if let Some(code) = crate::payload::error_code(self.asked, error) {
            entries.push(code);
        }
        if self.marks_errors {
            entries.push((crate::payload::TRANSACTION_KEY, LOST_STATE));
        }
        self.permit.outbox().send_error(self.stream, self.prefix(&entries), error);
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if !self.is_answered {
            self.fail(&dropped(self.kind));
        }
    }
}

/// The encoded size of `rows` in a response, in bytes.
fn size_of_rows(rows: &[Vec<Option<Vec<u8>>>]) -> usize {
    let cells = rows.iter().flatten();
    cells.map(|cell| size_of::<i32>() + cell.as_ref().map_or(0, Vec::len)).sum()
}

pub(crate) fn not_applied(reason: Reason, text: String) -> Error {
    let count = |replicas: u32| i32::try_from(replicas).unwrap_or(i32::MAX);
    match reason {
        Reason::Overloaded | Reason::Shed { .. } => Error::Overloaded(text),
        Reason::Stopping => Error::Stopping(text),
        // An invalidated transaction never executes, so a driver can safely retry it.
        Reason::Invalidated => Error::Unavailable { message: text, required: 1, alive: 0 },
        Reason::Unavailable { required, alive } => {
            Error::Unavailable { message: text, required: count(required), alive: count(alive) }
        }
        // Another attempt may have been applied, and no driver repeats a write after this error.
        // The type CAS would have a further field, on which the Java driver closes its connection.
        Reason::Objected(_) => Error::QuorumWriteTimeout {
            message: text,
            write_type: WriteType::Simple,
            consistency: CONSISTENCY_SERIAL,
            required: 1,
            found: 0,
        },
        Reason::Refused => Error::Invalid(text),
        Reason::Internal => Error::Server(text),
    }
}

/// The error for a transaction whose outcome was not known before the timeout.
pub(crate) fn unknown(kind: TxnKind, id: TxnId) -> Error {
    match kind {
        TxnKind::Read | TxnKind::EphemeralRead => {
            Error::ReadTimeout(format!("transaction {id} timed out; the statement only reads and is safe to retry"))
        }
        _ => Error::WriteTimeout(format!(
            "outcome unknown: transaction {id} may or may not be applied; do not repeat it, but ask any node: \
             SELECT * FROM accord.outcomes WHERE txn_id = '{id}'"
        )),
    }
}

/// The error for a transaction whose callback the node dropped. Its id is not known.
pub(crate) fn dropped(kind: TxnKind) -> Error {
    match kind {
        TxnKind::Read | TxnKind::EphemeralRead => {
            Error::Stopping("the node stopped before it answered; the statement only reads and is safe to retry".into())
        }
        _ => Error::WriteTimeout(
            "outcome unknown: the node stopped before it answered; it may or may not be applied".into(),
        ),
    }
}
