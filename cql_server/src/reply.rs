//! The answer to one transaction: waits for the node, then writes to the line of its client.

use crate::admission::Permit;
use crate::backend::{Answer, Reason};
use crate::envelope::{Prefix, opcode};
use crate::error::Error;
use crate::payload::{Asked, Trace};
use crate::response::{Metadata, SchemaChange, put_page, put_rows, put_schema_change, put_void};
use crate::server::Server;
use crate::statement::Statement;
use crate::traces::{Traced, Went};
use cql_txn::{Ddl, Outcome, Scanned, decode_result};
use protocol::{Blob, Journey, TxnId, TxnKind};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::task::{AbortHandle, spawn_local};

/// A request under way. Dropped without an answer, it tells the client that the outcome is unknown.
pub(crate) struct Reply {
    /// Held until the answer is written.
    permit: Permit,
    server: Rc<Server>,
    statement: Rc<Statement>,
    stream: i16,
    metadata: Metadata,
    asked: Asked,
    traced: Option<Traced>,
    went: Went,
    warnings: Vec<String>,
    trace: Trace,
    kind: TxnKind,
    is_answered: bool,
}

/// How the request wants its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Manner {
    pub(crate) stream: i16,
    pub(crate) metadata: Metadata,
    pub(crate) asked: Asked,
}

impl Reply {
    pub(crate) fn new(
        (server, permit): (Rc<Server>, Permit),
        statement: Rc<Statement>,
        Manner { stream, metadata, asked }: Manner,
        (kind, warnings): (TxnKind, Vec<String>),
    ) -> Self {
        let traced = asked.session.then(|| server.trace(permit.line().client(), statement.text()));
        Self {
            permit,
            server,
            statement,
            stream,
            metadata,
            asked,
            traced,
            went: Went::default(),
            warnings,
            trace: Trace::default(),
            kind,
            is_answered: false,
        }
    }

    /// Writes what became of the transaction.
    pub(crate) fn deliver(mut self, answer: Answer, journey: Option<Box<Journey>>) {
        self.went.journey = journey;
        match answer {
            Answer::Applied { result, txn_id, path } => {
                self.tell_way(txn_id, Some(path));
                self.deliver_settled(&result);
            }
            Answer::NotApplied { reason, text, txn_id } => {
                if let Some(txn_id) = txn_id {
                    self.tell_way(txn_id, None);
                }
                self.trace = std::mem::take(&mut self.trace).with(self.asked, reason);
                self.fail(&not_applied(reason, text));
            }
            Answer::Unknown { txn_id } => {
                self.tell_way(txn_id, None);
                let error = unknown(self.kind, txn_id);
                self.fail(&error);
            }
        }
    }

    /// The transaction had this id and took this path, as far as known.
    fn tell_way(&mut self, txn_id: TxnId, path: Option<&'static str>) {
        (self.went.txn_id, self.went.path) = (Some(txn_id), path);
        self.trace = Trace::of(self.asked, txn_id, path).along(self.went.journey.as_deref());
    }

    /// Writes a result, of a transaction or of a statement that needed none.
    pub(crate) fn deliver_settled(mut self, result: &Blob) {
        match decode_result(result) {
            Ok(mut result) => {
                self.warnings.append(&mut result.warnings);
                self.deliver_outcome(result.outcome);
            }
            Err(error) => self.fail(&error.into()),
        }
    }

    fn deliver_outcome(mut self, outcome: Outcome) {
        match outcome {
            Outcome::Void => self.send(put_void),
            Outcome::Rows(rows) => {
                let statement = Rc::clone(&self.statement);
                match statement.columns() {
                    Some(columns) => {
                        let metadata = self.metadata;
                        let max = self.server.config().result_max_bytes;
                        // What was written stays written, so a transaction that wrote is answered whatever it returns.
                        if self.kind != TxnKind::Write && size_of_rows(&rows) > max {
                            let text = format!("the result has more than {max} bytes (result_max): read fewer rows");
                            return self.fail(&Error::Invalid(text));
                        }
                        // A statement with IF shows the row only if it was not applied; otherwise one column is left.
                        let is_short = rows.first().is_some_and(|row| row.len() == 1);
                        match statement.first_column().filter(|_| is_short) {
                            Some(first) => self.send(|body| put_rows(body, first, Metadata::Full, &rows)),
                            None => self.send(|body| put_rows(body, columns, metadata, &rows)),
                        }
                    }
                    None => self.fail(&Error::Server("rows from a statement without result columns".into())),
                }
            }
            Outcome::Schema(change, version) => match SchemaChange::of_statement(&change, self.statement.ddl()) {
                Some(change) => self.await_agreement(change, version),
                None => self.send(put_void),
            },
            Outcome::Rejected(error) => self.fail(&error.into()),
            _ => self.fail(&Error::Server("result of a kind this build does not know".into())),
        }
    }

    /// Writes a page of rows that several transactions have read.
    pub(crate) fn deliver_page(mut self, page: Scanned) {
        let statement = Rc::clone(&self.statement);
        let Some(columns) = statement.columns() else {
            return self.fail(&Error::Server("rows from a statement without result columns".into()));
        };
        let metadata = self.metadata;
        self.trace = Trace::of_range(self.asked);
        self.send(|body| put_page(body, columns, metadata, &page.rows, page.next.as_deref()));
    }

    /// Whether the client has gone.
    pub(crate) fn is_in_vain(&self) -> bool {
        self.permit.line().is_closed()
    }

    /// Writes why there is no answer.
    pub(crate) fn deliver_error(mut self, error: &Error) {
        self.fail(error);
    }

    /// Answers once the live nodes have the new schema, or with a warning when the time for that is over.
    fn await_agreement(self, change: SchemaChange, version: u64) {
        let server = Rc::clone(&self.server);
        let waiting = Rc::new(RefCell::new(Some(Waiting { reply: self, change, timer: None })));
        let agreed = Rc::clone(&waiting);
        let finish = move || {
            let waiting = agreed.borrow_mut().take();
            if let Some(waiting) = waiting {
                waiting.finish(None);
            }
        };
        server.backend().when_schema_agreed(version, Box::new(finish));
        if waiting.borrow().is_none() {
            return;
        }
        let timeout = server.config().schema_agreement_timeout;
        let late = Rc::clone(&waiting);
        let timer = spawn_local(async move {
            tokio::time::sleep(timeout).await;
            let waiting = late.borrow_mut().take();
            if let Some(waiting) = waiting {
                let text = format!("not all live nodes had schema version {version} after {timeout:?}; it is in force");
                waiting.finish(Some(text));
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
        self.answered(|| "answered".to_owned());
        let entries = self.trace.entries();
        self.permit.line().send(self.stream, opcode::RESULT, self.prefix(&entries), write);
    }

    /// Keeps its session, if it was traced, before the client can ask for it.
    fn answered(&mut self, told: impl FnOnce() -> String) {
        self.is_answered = true;
        if let Some(traced) = &self.traced {
            self.went.told = told();
            self.server.traced(traced.finish(self.server.statements().moment().micros, &self.went));
        }
    }

    fn fail(&mut self, error: &Error) {
        self.answered(|| format!("refused: {error}"));
        let entries = self.trace.entries();
        self.permit.line().send_error(self.stream, self.prefix(&entries), error);
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if !self.is_answered {
            self.fail(&dropped(self.kind));
        }
    }
}

/// A schema statement that was applied here and is on its way to the other nodes.
struct Waiting {
    reply: Reply,
    change: SchemaChange,
    timer: Option<AbortHandle>,
}

impl Waiting {
    fn finish(mut self, warning: Option<String>) {
        if let Some(timer) = self.timer.take().filter(|_| warning.is_none()) {
            timer.abort();
        }
        self.reply.server.announce_schema();
        self.reply.warnings.extend(warning);
        // To its client a TRUNCATE changes rows, not the schema.
        if matches!(self.reply.statement.ddl(), Some(Ddl::Truncate { .. })) {
            return self.reply.send(put_void);
        }
        let change = self.change;
        self.reply.send(|body| put_schema_change(body, &change));
    }
}

/// *Units*: bytes of the rows in an answer.
fn size_of_rows(rows: &[Vec<Option<Vec<u8>>>]) -> usize {
    let cells = rows.iter().flatten();
    cells.map(|cell| size_of::<i32>() + cell.as_ref().map_or(0, Vec::len)).sum()
}

pub(crate) fn not_applied(reason: Reason, text: String) -> Error {
    let count = |replicas: u32| i32::try_from(replicas).unwrap_or(i32::MAX);
    match reason {
        Reason::Overloaded | Reason::Shed { .. } | Reason::Stopping => Error::Overloaded(text),
        // A driver may send it again without fear: it will never execute.
        Reason::Invalidated => Error::Unavailable { message: text, required: 1, alive: 0 },
        Reason::Unavailable { required, alive } => {
            Error::Unavailable { message: text, required: count(required), alive: count(alive) }
        }
        Reason::Refused => Error::Invalid(text),
        Reason::Internal => Error::Server(text),
    }
}

/// Nobody knows in time how `id` ended.
pub(crate) fn unknown(kind: TxnKind, id: TxnId) -> Error {
    match kind {
        TxnKind::Read | TxnKind::EphemeralRead => silent(&format!("transaction {id}")),
        _ => Error::WriteTimeout(format!(
            "outcome unknown: transaction {id} may or may not be applied; do not repeat it, but ask any node: \
             SELECT * FROM accord.outcomes WHERE txn_id = '{id}'"
        )),
    }
}

/// The node let go of a transaction without an answer, and its id with it.
pub(crate) fn dropped(kind: TxnKind) -> Error {
    match kind {
        TxnKind::Read | TxnKind::EphemeralRead => silent("the node, which stopped before it answered,"),
        _ => Error::WriteTimeout(
            "outcome unknown: the node stopped before it answered; it may or may not be applied".into(),
        ),
    }
}

fn silent(who: &str) -> Error {
    Error::ReadTimeout(format!("{who} gave no answer in time; it only reads: send it again"))
}
