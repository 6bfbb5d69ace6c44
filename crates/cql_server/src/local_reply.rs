//! The response to a request that runs no transaction, such as a read of a system table.

use crate::envelope::{Prefix, opcode};
use crate::error::Error;
use crate::outbox::Outbox;
use crate::payload::TRANSACTION_KEY;
use crate::reply::ReplyOptions;
use crate::response::put_page;
use crate::server::Server;
use crate::statement::Statement;
use crate::traces::{TraceDetails, Traced};
use crate::wire_type::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// A pending response, with the trace of its request if the client has asked for one.
pub(crate) struct LocalReply {
    server: Rc<Server>,
    outbox: Rc<Outbox>,
    pub(crate) statement: Arc<Statement>,
    reply_options: ReplyOptions,
    traced: Option<Traced>,
    state: Option<Box<[u8]>>,
    /// Sent with the rows.
    pub(crate) warnings: Vec<String>,
}

impl LocalReply {
    pub(crate) fn new(
        server: &Rc<Server>,
        outbox: &Rc<Outbox>,
        statement: &Arc<Statement>,
        reply_options: ReplyOptions,
    ) -> Self {
        let traced = reply_options.asked.session.then(|| server.trace(outbox, &statement.redacted_text()));
        Self {
            server: Rc::clone(server),
            outbox: Rc::clone(outbox),
            statement: Arc::clone(statement),
            reply_options,
            traced,
            state: None,
            warnings: Vec::new(),
        }
    }

    /// Makes the result return the `state` of an interactive transaction unchanged, so that a client can take any result
    /// without a state for an error.
    pub(crate) fn echoing(self, state: Option<&[u8]>) -> Self {
        Self { state: state.map(Box::from), ..self }
    }

    /// The size of the state that it holds.
    pub(crate) fn held_bytes(&self) -> usize {
        self.state.as_ref().map_or(0, |state| state.len())
    }

    /// Sends a result with the body that `write` appends.
    pub(crate) fn send(&self, warnings: &[String], write: impl FnOnce(&mut Vec<u8>)) {
        let state = self.state.as_deref().map(|state| (TRANSACTION_KEY, state));
        let prefix = Prefix { warnings, payload: state.as_slice(), ..self.end_trace(None) };
        self.outbox.send(self.reply_options.stream, opcode::RESULT, prefix, write);
    }

    /// Sends all rows of the statement.
    pub(crate) fn send_rows(&self, rows: &[Vec<Cell>]) {
        self.send_page(rows, None);
    }

    /// Sends rows of the statement, and the paging state of the `next` ones.
    pub(crate) fn send_page(&self, rows: &[Vec<Cell>], next: Option<&[u8]>) {
        match self.statement.columns() {
            Some(columns) => {
                self.send(&self.warnings, |body| put_page(body, columns, self.reply_options.metadata, rows, next))
            }
            None => self.fail(&Error::Server("internal error: rows without result columns".into())),
        }
    }

    pub(crate) fn fail(&self, error: &Error) {
        self.outbox.send_error(self.reply_options.stream, self.end_trace(Some(error)), error);
    }

    /// Stores the trace before the response is sent, so that it exists when the client queries it.
    fn end_trace(&self, error: Option<&Error>) -> Prefix<'static> {
        let Some(traced) = &self.traced else { return Prefix::NONE };
        let details = TraceDetails { summary: TraceDetails::summary_of(error), ..TraceDetails::default() };
        self.server.traced(traced.finish(self.server.backend().clock().now_us(), &details));
        Prefix { tracing: Some(traced.id()), ..Prefix::NONE }
    }
}
