//! Requests that wait for the schema, for memory, for their role's share or for another thread, and are then attempted again.

use super::aside::{Ready, Work};
use super::{Attempt, Halt, kept_deletions};
use crate::envelope::Header;
use crate::error::Error;
use crate::limits::admission::Permit;
use crate::limits::load::Weight;
use crate::outbox::Retry;
use crate::request::Request;
use crate::requests::Running;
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
    /// A refresh of the schema.
    Schema,
    Memory,
    Share,
    Work(Work),
    /// This table must keep its deletions.
    KeptDeletions(TableId),
}

/// What a request keeps from one attempt to the next.
pub(crate) struct History {
    /// The connection's keyspace when the request arrived.
    pub(super) keyspace: Option<Rc<str>>,
    /// After a refresh, whether the node has every schema change that was committed before the request arrived.
    pub(super) renewed: Option<bool>,
    pub(super) progress: Option<Box<Progress>>,
    /// Its entry in the list of requests, until its reply takes that.
    pub(super) running: Option<Running>,
}

/// What a request has got while it waited.
#[derive(Default)]
pub(super) struct Progress {
    /// See [`crate::PortGroup::turn_to_start`].
    turn: Option<OwnedSemaphorePermit>,
    rounds: u32,
    /// How long the turn has taken to come.
    pub(super) waited: Duration,
    pub(super) ready: Option<Ready>,
    pub(super) failure: Option<Error>,
}

impl Attempt<'_> {
    /// Ends this attempt. The request waits, unless it has done so too often.
    pub(super) fn defer(&self, deferral: Deferral) -> Halt {
        if self.history.progress.as_ref().is_some_and(|progress| progress.rounds >= ROUNDS_MAX) {
            let text = "the schema changes faster than this request can be prepared; try again";
            return Halt::Failed(Error::Overloaded(text.into()));
        }
        Halt::Waits(deferral)
    }

    /// Defers a long statement while others wait. The worker would otherwise bind each one only to find that it must wait.
    #[inline]
    pub(super) fn queue_if_long(&self, statement: &Statement, values: &[Value<'_>]) -> Result<(), Halt> {
        let key_bytes = if statement.columns().is_some() { size_of_values(values) } else { 0 };
        let must_wait = statement.text().len() + key_bytes >= LONG_BYTES
            && self.history.progress.is_none()
            && !self.session.throws_on_overload
            && self.server.group().in_flight.waiting_bytes() > 0;
        if must_wait { Err(self.defer(Deferral::Memory)) } else { Ok(()) }
    }

    /// Admits a request whose bytes count too, or defers it until they fit.
    pub(super) fn admit(&self, weight: Weight) -> Result<Permit, Halt> {
        let mut permit = self.server.admit(&self.outbox)?;
        let group = self.server.group();
        let is_admitted = match self.history.progress {
            Some(_) => permit.weigh(weight, usize::MAX),
            None => !group.would_overtake(weight.bytes) && permit.weigh(weight, group.in_flight_bytes_max()),
        };
        if is_admitted {
            Ok(permit)
        } else if self.session.throws_on_overload {
            Err(self.server.lacks_memory(weight.bytes).into())
        } else {
            Err(self.defer(Deferral::Memory))
        }
    }

    /// Admits the request for the time that it waits.
    fn set_aside(&mut self, header: &Header, body: &[u8]) -> Result<Retry, Error> {
        let config = self.server.config();
        // Only compressed and small requests get this far, because the port reads no others by then.
        let most = config.input_max_bytes.saturating_add(2 * config.envelope_max_bytes);
        if self.history.progress.is_none() && self.server.group().in_flight.waiting_bytes() > most {
            return Err(self.server.lacks_memory(body.len()));
        }
        let mut permit = self.server.admit(&self.outbox)?;
        permit.weigh_waiting(body.len());
        // A turn to start is not held during another kind of wait.
        let History { keyspace, renewed, running, .. } = &mut self.history;
        let history = History { keyspace: keyspace.take(), renewed: *renewed, progress: None, running: running.take() };
        Ok(Retry { permit, header: *header, body: body.to_vec(), history })
    }

    /// Gets what the request needs, after which it is attempted again.
    pub(super) fn wait(&mut self, header: &Header, body: &[u8], deferral: Deferral) -> Result<(), Error> {
        let mut retry = self.set_aside(header, body)?;
        let outbox = Rc::clone(&self.outbox);
        match deferral {
            Deferral::Schema => self.server.backend().refresh_schema(Box::new(move |is_current| {
                retry.history.renewed = Some(is_current);
                outbox.queue_retry(retry);
            })),
            Deferral::Share => self.await_share(retry),
            Deferral::Memory | Deferral::Work(_) | Deferral::KeptDeletions(_) => {
                let mut progress = self.history.progress.take().unwrap_or_default();
                let server = Rc::clone(&self.server);
                drop(spawn_local(async move {
                    progress.failure = progress.advance(&server, &mut retry, deferral).await.err();
                    retry.history.progress = Some(progress);
                    outbox.queue_retry(retry);
                }));
            }
        }
        Ok(())
    }
}

impl Progress {
    async fn advance(&mut self, server: &Server, retry: &mut Retry, deferral: Deferral) -> Result<(), Error> {
        self.rounds += 1;
        self.ready = None;
        if let Deferral::KeptDeletions(table) = deferral {
            kept_deletions::turn_on(server, table).await?;
        }
        if self.turn.is_none() {
            let bytes = retry.body.len();
            let began = Instant::now();
            let turn = timeout(server.config().wait_max, server.group().turn_to_start(bytes));
            let turn = match &retry.history.running {
                Some(running) => server.requests().unless_stopped(running.ticket, turn).await?,
                None => turn.await,
            };
            self.waited = began.elapsed();
            self.turn = turn.map_err(|_| server.lacks_memory(bytes))?;
        }
        let Deferral::Work(work) = deferral else { return Ok(()) };
        if retry.permit.outbox().is_closed() {
            return Ok(());
        }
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
