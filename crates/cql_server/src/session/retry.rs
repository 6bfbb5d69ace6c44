//! Requests that wait for the schema, for memory, for their role's share or for another thread, and are then attempted again.
//!
//! An attempt that cannot go on calls [`Session::defer`] and returns its error. It must have had no effect.

use super::aside::{Ready, Work};
use super::{Session, Step, kept_deletions};
use crate::envelope::Header;
use crate::error::Error;
use crate::limits::admission::Permit;
use crate::limits::load::Weight;
use crate::outbox::Retry;
use crate::request::Request;
use crate::server::{Server, size_of_values};
use crate::statement::Statement;
use cql_txn::Value;
use protocol::TableId;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, timeout};

/// How often a request goes to another thread. It does so again if the schema has changed meanwhile.
const ROUNDS_MAX: u32 = 16;

/// A text or the values of a read of this size may name thousands of partitions.
const LONG_BYTES: usize = 32 << 10;

/// What a request needs before its next attempt.
pub(super) enum Deferral {
    Memory,
    Share,
    Work(Work),
    /// This table must keep its deletions.
    KeptDeletions(TableId),
}

/// What a request has got while it waited.
#[derive(Default)]
pub(crate) struct Progress {
    /// See [`crate::PortGroup::turn_to_start`].
    turn: Option<OwnedSemaphorePermit>,
    rounds: u32,
    /// How long the turn has taken to come.
    pub(super) waited: Duration,
    pub(super) ready: Option<Ready>,
    pub(super) failure: Option<Error>,
}

impl Session {
    /// Attempts a request again. After a schema refresh, an unknown name is final.
    pub(crate) fn handle_retry(&mut self, retry: Retry) -> Step {
        let Retry { permit, header, body, keyspace, renewed, progress, running } = retry;
        drop(permit);
        // Resolve names in the keyspace that was in use when the request arrived.
        let current = std::mem::replace(&mut self.keyspace, keyspace.clone());
        self.renewed = renewed;
        self.progress = progress;
        *self.running.get_mut() = running;
        let step = self.handle(&header, &body);
        self.renewed = None;
        self.progress = None;
        if self.keyspace == keyspace {
            self.keyspace = current;
        }
        step
    }

    /// Returns the error that ends this attempt. The client gets it only if the request has been deferred too often.
    pub(super) fn defer(&self, deferral: Deferral) -> Error {
        if self.progress.as_ref().is_none_or(|progress| progress.rounds < ROUNDS_MAX) {
            self.deferred.replace(Some(deferral));
        }
        Error::Overloaded("the schema changes faster than this request can be prepared; try again".into())
    }

    pub(super) fn is_deferred(&self) -> bool {
        self.deferred.borrow().is_some()
    }

    /// Defers a long statement while others wait. The worker would otherwise bind each one only to find that it must wait.
    #[inline]
    pub(super) fn queue_if_long(&self, statement: &Statement, values: &[Value<'_>]) -> Result<(), Error> {
        let key_bytes = if statement.columns().is_some() { size_of_values(values) } else { 0 };
        let must_wait = statement.text().len() + key_bytes >= LONG_BYTES
            && self.progress.is_none()
            && !self.throws_on_overload
            && self.server.group().in_flight.waiting_bytes() > 0;
        if must_wait { Err(self.defer(Deferral::Memory)) } else { Ok(()) }
    }

    /// Admits a request whose bytes count too, or defers it until they fit.
    pub(super) fn admit(&self, weight: Weight) -> Result<Permit, Error> {
        let mut permit = self.server.admit(&self.outbox)?;
        let group = self.server.group();
        let is_admitted = match self.progress {
            Some(_) => permit.weigh(weight, usize::MAX),
            None => !group.would_overtake(weight.bytes) && permit.weigh(weight, group.in_flight_bytes_max()),
        };
        if is_admitted {
            Ok(permit)
        } else if self.throws_on_overload {
            Err(self.server.lacks_memory(weight.bytes))
        } else {
            Err(self.defer(Deferral::Memory))
        }
    }

    /// Admits the request for the time that it waits.
    fn set_aside(&self, header: &Header, body: &[u8]) -> Result<Retry, Error> {
        let config = self.server.config();
        // Only compressed and small requests get this far, because the port reads no others by then.
        let most = config.input_max_bytes.saturating_add(2 * config.envelope_max_bytes);
        if self.progress.is_none() && self.server.group().in_flight.waiting_bytes() > most {
            return Err(self.server.lacks_memory(body.len()));
        }
        let mut permit = self.server.admit(&self.outbox)?;
        permit.weigh_waiting(body.len());
        let keyspace = self.keyspace.clone();
        Ok(Retry {
            permit,
            header: *header,
            body: body.to_vec(),
            keyspace,
            renewed: self.renewed,
            progress: None,
            running: self.running.take(),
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

    /// Gets what the deferred request needs, after which it is retried.
    pub(super) fn wait(&mut self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        let deferral = self.deferred.take();
        let mut retry = self.set_aside(header, body)?;
        if matches!(deferral, Some(Deferral::Share)) {
            return Ok(self.await_share(retry));
        }
        let mut progress = self.progress.take().unwrap_or_default();
        let server = Rc::clone(&self.server);
        let outbox = Rc::clone(&self.outbox);
        drop(spawn_local(async move {
            progress.failure = progress.advance(&server, &mut retry, deferral).await.err();
            outbox.queue_retry(Retry { progress: Some(progress), ..retry });
        }));
        Ok(Step::Continue)
    }
}

impl Progress {
    async fn advance(&mut self, server: &Server, retry: &mut Retry, deferral: Option<Deferral>) -> Result<(), Error> {
        self.rounds += 1;
        self.ready = None;
        if let Some(Deferral::KeptDeletions(table)) = deferral {
            kept_deletions::turn_on(server, table).await?;
        }
        if self.turn.is_none() {
            let bytes = retry.body.len();
            let began = Instant::now();
            let turn = timeout(server.config().wait_max, server.group().turn_to_start(bytes));
            let turn = match &retry.running {
                Some(running) => server.requests().unless_stopped(running.ticket, turn).await?,
                None => turn.await,
            };
            self.waited = began.elapsed();
            self.turn = turn.map_err(|_| server.lacks_memory(bytes))?;
        }
        let Some(Deferral::Work(work)) = deferral.filter(|_| !retry.permit.outbox().is_closed()) else { return Ok(()) };
        let header = retry.header;
        let body = std::mem::take(&mut retry.body);
        let run = move || {
            let ready = Request::decode(&header, &body).and_then(|(request, _)| work(request));
            (ready, body)
        };
        let stopping = |_| Error::Stopping("the node stopped before it had started the request".into());
        let (ready, body) = spawn_blocking(run).await.map_err(stopping)?;
        retry.body = body;
        self.ready = Some(ready?);
        Ok(())
    }
}
