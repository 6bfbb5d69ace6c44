//! Requests that wait for a schema refresh or for the compilation of their text, and are then attempted again.

use super::{Session, Step};
use crate::envelope::Header;
use crate::error::Error;
use crate::heavy;
use crate::load::Weight;
use crate::outbox::Retry;
use crate::request::Request;
use crate::statement::{Dialect, Statement, Target};
use std::rc::Rc;
use tokio::task::spawn_local;

/// A longer text is compiled on another thread. One of this size takes a few milliseconds at most.
const LONG_TEXT_BYTES: usize = 32 << 10;

/// The text of a QUERY or PREPARE and the keyspace that it names, if the text is long.
pub(super) fn long_text<'r>(request: &Request<'r>) -> Option<(&'r str, Option<&'r str>)> {
    let (text, keyspace) = match request {
        Request::Query { text, parameters } => (*text, parameters.keyspace),
        Request::Prepare { text, keyspace } => (*text, *keyspace),
        _ => return None,
    };
    (text.len() > LONG_TEXT_BYTES).then_some((text, keyspace))
}

impl Session {
    /// Attempts a request again. After a schema refresh, an unknown name is final.
    pub(crate) fn handle_retry(&mut self, retry: Retry) -> Step {
        let Retry { permit, header, body, keyspace, renewed, compiled } = retry;
        drop(permit);
        // Resolve names in the keyspace that was in use when the request arrived.
        let current = std::mem::replace(&mut self.keyspace, keyspace.clone());
        self.renewed = renewed;
        self.compiled = compiled;
        let step = self.handle(&header, &body);
        self.renewed = None;
        self.compiled = None;
        if self.keyspace == keyspace {
            self.keyspace = current;
        }
        step
    }

    /// Admits the request for the time that it waits.
    fn set_aside(&self, header: &Header, body: &[u8]) -> Result<Retry, Error> {
        Ok(Retry {
            permit: self.server.admit_weighing(&self.outbox, Weight { bytes: body.len(), returns_rows: false })?,
            header: *header,
            body: body.to_vec(),
            keyspace: self.keyspace.clone(),
            renewed: self.renewed,
            compiled: None,
        })
    }

    /// Starts a schema refresh, after which the request is retried.
    pub(super) fn refresh_schema(&self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        let retry = self.set_aside(header, body)?;
        let outbox = Rc::clone(&self.outbox);
        let queue = move |is_current| outbox.queue_retry(Retry { renewed: Some(is_current), ..retry });
        self.server.backend().refresh_schema(Box::new(queue));
        Ok(Step::Continue)
    }

    /// Compiles the request's text on another thread, after which the request is retried.
    pub(super) fn compile_aside(
        &self,
        header: &Header,
        body: &[u8],
        (text, keyspace): (&str, Option<&str>),
    ) -> Result<Step, Error> {
        let retry = self.set_aside(header, body)?;
        let text = text.to_owned();
        let keyspace = keyspace.or(self.keyspace.as_deref()).map(str::to_owned);
        let schema = self.server.backend().schema();
        let version = self.server.backend().cluster_version();
        let dialect = Dialect::of(self.server.config());
        let is_measured = self.server.config().statistics.is_enabled;
        let compile = move || {
            let statement = Statement::of(&text, keyspace.as_deref(), Target { schema: &schema, version }, dialect)?;
            if is_measured {
                // Normalizing a long text would hold up the worker too.
                statement.label();
            }
            Ok(statement)
        };
        let server = Rc::clone(&self.server);
        let outbox = Rc::clone(&self.outbox);
        drop(spawn_local(async move {
            let compiled = heavy::compute(&server, || outbox.is_closed(), compile).await.and_then(|result| result);
            outbox.queue_retry(Retry { compiled: Some(compiled), ..retry });
        }));
        Ok(Step::Continue)
    }

    /// The statement that was compiled for this attempt, unless the schema has changed meanwhile.
    pub(super) fn take_compiled(&mut self, target: Target<'_>) -> Result<Option<Statement>, Error> {
        Ok(self.compiled.take().transpose()?.filter(|statement| statement.generation() == target.generation()))
    }
}
