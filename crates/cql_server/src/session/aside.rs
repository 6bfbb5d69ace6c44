//! Finds and binds the statement of a request, on another thread if that would hold up the worker.

use super::retry::Deferral;
use super::{Attempt, Halt};
use crate::batch::{Batch, Sent, TEXT_FACTOR};
use crate::error::Error;
use crate::request::Request;
use crate::statement::{Dialect, Plan, Statement, Target};
use cql_txn::{Bound, Paging, Scan, Schema};
use protocol::ClusterVersion;
use std::sync::Arc;

/// The most text of a batch's prepared statements that the worker joins, so that it can find the batch in its cache.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// What another thread does for a request.
pub(super) type Work = Box<dyn FnOnce(Request<'_>) -> Result<Ready, Error> + Send>;

/// The result of [`Work`].
pub(super) enum Ready {
    /// The request's statement, and its key in the cache of texts if it belongs there.
    Compiled(Box<Statement>, Option<u64>),
    /// A prepared statement that the request uses, for the current schema.
    Renewed(Box<Statement>),
    Bound(Arc<Statement>, Box<Binding>),
}

/// A statement with its values. It has one of the two.
pub(super) struct Binding {
    pub(super) scan: Option<Scan>,
    pub(super) bound: Option<Bound>,
}

/// What another thread needs to compile a text.
struct Compiler {
    schema: Arc<Schema>,
    version: ClusterVersion,
    dialect: Dialect,
    is_measured: bool,
}

impl Compiler {
    fn member(&self, text: &str, keyspace: Option<&str>) -> Result<Statement, Error> {
        Statement::of(text, keyspace, Target { schema: &self.schema, version: self.version }, self.dialect)
    }

    fn whole(&self, text: &str, keyspace: Option<&str>) -> Result<Box<Statement>, Error> {
        let statement = self.member(text, keyspace)?;
        if self.is_measured {
            // Normalizing a long text would hold up the worker too.
            statement.label();
        }
        Ok(Box::new(statement))
    }
}

fn another_request() -> Error {
    Error::Server("internal error: a request has changed while it waited".into())
}

impl Attempt<'_> {
    /// Defers the request until `work` is done. Work may hold much memory, so a request first waits for its turn without it.
    fn aside(&self, work: impl FnOnce(&Compiler, Request<'_>) -> Result<Ready, Error> + Send + 'static) -> Halt {
        if self.history.progress.is_none() {
            return self.defer(Deferral::Memory);
        }
        let compiler = Compiler {
            schema: self.server.backend().schema(),
            version: self.server.backend().cluster_version(),
            dialect: Dialect::of(self.server.config()),
            is_measured: self.server.config().statistics.is_enabled,
        };
        self.defer(Deferral::Work(Box::new(move |request| work(&compiler, request))))
    }

    /// The request's statement, if another thread has compiled or bound it and the schema has not changed since.
    #[inline]
    pub(super) fn ready_statement(&mut self, target: Target<'_>) -> Result<Option<Arc<Statement>>, Error> {
        let Some(progress) = &mut self.history.progress else { return Ok(None) };
        let statement = match progress.ready.take() {
            Some(Ready::Compiled(statement, Some(hash))) => self.server.statements().offer(hash, *statement),
            Some(Ready::Compiled(statement, None)) => statement.into(),
            Some(Ready::Renewed(statement)) => return self.server.statements().keep(*statement).map(|_| None),
            Some(Ready::Bound(statement, binding)) if statement.generation() == target.generation() => {
                progress.ready = Some(Ready::Bound(Arc::clone(&statement), binding));
                statement
            }
            Some(Ready::Bound(..)) | None => return Ok(None),
        };
        Ok((statement.generation() == target.generation()).then_some(statement))
    }

    /// The binding that goes with [`Self::ready_statement`].
    pub(super) fn ready_binding(&mut self) -> Option<Box<Binding>> {
        if let Ready::Bound(_, binding) = self.history.progress.as_mut()?.ready.take()? { Some(binding) } else { None }
    }

    pub(super) fn text_statement(
        &self,
        text: &str,
        keyspace: Option<&str>,
        target: Target<'_>,
    ) -> Result<Arc<Statement>, Halt> {
        let statements = self.server.statements();
        if !statements.is_long(text.len(), target.schema) {
            return Ok(statements.text(text, keyspace, target)?);
        }
        let hash = (text.len() <= 2 * JOINED_BYTES_MAX).then(|| statements.hash(text, keyspace));
        let known = hash.and_then(|hash| statements.cached(hash, text, keyspace, target));
        known.ok_or_else(|| self.compile_aside(text, keyspace, hash))
    }

    fn compile_aside(&self, text: &str, keyspace: Option<&str>, hash: Option<u64>) -> Halt {
        if self.history.progress.is_none() {
            return self.defer(Deferral::Memory);
        }
        let text = text.to_owned();
        let keyspace = keyspace.map(str::to_owned);
        self.aside(move |compiler, _| Ok(Ready::Compiled(compiler.whole(&text, keyspace.as_deref())?, hash)))
    }

    /// Performs PREPARE.
    pub(super) fn new_prepared(
        &mut self,
        text: &str,
        keyspace: Option<&str>,
        target: Target<'_>,
    ) -> Result<Arc<Statement>, Halt> {
        if let Some(statement) = self.ready_statement(target)?.and_then(Arc::into_inner) {
            return Ok(self.server.statements().keep(statement)?);
        }
        let keyspace = keyspace.or(self.history.keyspace.as_deref());
        if self.server.statements().is_long(text.len(), target.schema) {
            return Err(self.compile_aside(text, keyspace, None));
        }
        Ok(self.server.statements().prepare(text, keyspace, target)?)
    }

    #[inline]
    pub(super) fn prepared_statement(&self, id: &[u8], target: Target<'_>) -> Result<Arc<Statement>, Halt> {
        let known = self.server.statements().prepared(id, target)?;
        if known.generation() == target.generation() {
            return Ok(known);
        }
        Err(self.aside(move |compiler, _| compiler.whole(known.text(), known.keyspace()).map(Ready::Renewed)))
    }

    pub(super) fn batch_statement(&self, batch: &Batch<'_>, target: Target<'_>) -> Result<Arc<Statement>, Halt> {
        let mut prepared = Vec::new();
        let mut text_bytes = 0;
        for sent in batch.members() {
            match sent {
                Sent::Text(text) => text_bytes += text.len(),
                Sent::Prepared(id) => {
                    let statement = self.prepared_statement(id, target)?;
                    self.session.metadata.check(&statement)?;
                    prepared.push(statement);
                }
            }
        }
        let prepared_bytes: usize = prepared.iter().map(|statement| statement.text().len()).sum();
        let mut prepared = prepared.into_iter();
        let keyspace = batch.parameters.keyspace.or(self.history.keyspace.as_deref());
        let most = self.server.txn_max().saturating_mul(TEXT_FACTOR);
        if prepared_bytes <= JOINED_BYTES_MAX && !self.server.statements().is_long(text_bytes, target.schema) {
            let (text, keyspace) = batch.join(most, |sent| match sent {
                Sent::Text(text) => self.server.statements().text(text, keyspace, target),
                Sent::Prepared(_) => prepared.next().ok_or_else(another_request),
            })?;
            return self.text_statement(&text, keyspace.as_deref(), target);
        }
        let keyspace = keyspace.map(str::to_owned);
        Err(self.aside(move |compiler, request| {
            let Request::Batch(batch) = request else { return Err(another_request()) };
            let (text, keyspace) = batch.join(most, |sent| match sent {
                Sent::Text(text) => compiler.member(text, keyspace.as_deref()).map(Arc::new),
                Sent::Prepared(_) => prepared.next().ok_or_else(another_request),
            })?;
            Ok(Ready::Compiled(compiler.whole(&text, keyspace.as_deref())?, None))
        }))
    }

    /// Defers the request until its values are bound to `statement`.
    pub(super) fn bind_aside(&self, statement: &Arc<Statement>) -> Halt {
        let statement = Arc::clone(statement);
        let moment = self.server.moment();
        let bytes_max = self.server.config().result_max_bytes;
        let txn_max = self.server.txn_max();
        self.aside(move |Compiler { schema, version, .. }, request| {
            let parameters = match request {
                Request::Query { parameters, .. } | Request::Execute { parameters, .. } => parameters,
                Request::Batch(batch) => batch.parameters,
                _ => return Err(another_request()),
            };
            let Plan::Language(prepared) = statement.plan() else { return Err(another_request()) };
            let values = match &parameters.names {
                Some(names) => statement.in_marker_order(names, &parameters.values)?,
                None => parameters.values,
            };
            let paging =
                Paging { page: crate::snapshots::without_token(parameters.page), text: statement.text(), bytes_max };
            let scan = prepared.scan(&values, Some(&moment), schema, paging, *version)?;
            let bound = match scan {
                Some(_) => None,
                None => Some(prepared.bind_within(&values, Some(&moment), schema, *version, txn_max)?),
            };
            Ok(Ready::Bound(statement, Box::new(Binding { scan, bound })))
        })
    }
}
