//! The protocol state of one connection. Each of its requests is served by an [`Attempt`], or by several if it must wait.

mod aside;
mod attempt;
mod explain;
mod failed_start;
mod feed;
mod handshake;
mod interactive;
mod jobs;
mod kept_deletions;
mod language;
mod limits;
mod old_helpers;
mod old_time;
mod quorum;
mod requests;
mod retry;
mod snapshots;
pub(crate) mod stamps;
mod statistics;
mod system;
mod timed_drop;
mod view_build;

pub(crate) use old_helpers::LOST_STATE;
pub(crate) use retry::History;

use crate::client_metadata::ClientMetadata;
use crate::clients::Client;
use crate::envelope::{Header, Prefix};
use crate::error::Error;
use crate::limits::heavy;
use crate::limits::shares::LocalLoad;
use crate::outbox::{Outbox, Retry};
use crate::server::{Server, size_of_values};
use access::User;
use attempt::{Attempt, Halt};
use cql_wire::compression::Compression;
use handshake::Stage;
use limits::Regime;
use std::cell::OnceCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The number of sessions that this process has had.
static SESSIONS: AtomicU64 = AtomicU64::new(0);

/// What the connection does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Continue,
    /// The client was asked to log in, and version 5 starts to use segments.
    Challenged,
    /// The handshake is complete: the normal size limits now apply, and version 5 starts to use segments.
    Opened,
    Close,
}

/// The protocol state of one client connection.
pub(crate) struct Session {
    server: Rc<Server>,
    outbox: Rc<Outbox>,
    /// See [`crate::Caller::connection`].
    number: u64,
    client: Arc<Client>,
    stage: Stage,
    /// The logged-in role; `None` if logins are off.
    user: Option<User>,
    /// Whether the role was dropped and created again. The connection is then closed, so that the driver logs in again.
    is_replaced: bool,
    throws_on_overload: bool,
    /// What STARTUP has asked for.
    compression: Option<Compression>,
    /// Present after STARTUP.
    stamper: Option<stamps::Stamper>,
    keyspace: Option<Rc<str>>,
    role_load: OnceCell<LocalLoad>,
    metadata: ClientMetadata,
    /// When a block after EXPLAIN arrived without its end, so that its other statements may follow singly.
    split_explain: Option<Instant>,
    /// Whether the client has failed to start a transaction, and has not ended it since.
    has_failed_start: bool,
}

/// The worker leaves the binding of a larger plan to another thread.
const INLINE_PLAN_BYTES: usize = 512 << 10;

/// A client cannot choose the time of a statement, because replicas purge expired values by the cluster's time.
const NOW_IS_IGNORED: &str = "now_in_seconds is ignored: TTLs start and expire by the time of the cluster";

impl Session {
    pub(crate) fn new(server: Rc<Server>, outbox: Rc<Outbox>, address: SocketAddr, is_tls: bool) -> Self {
        let number = SESSIONS.fetch_add(1, Ordering::Relaxed);
        let client = server.clients().add(number, address, is_tls);
        Self {
            client: Arc::clone(&client),
            server,
            outbox,
            number,
            stage: Stage::AwaitingStartup,
            user: None,
            is_replaced: false,
            throws_on_overload: false,
            compression: None,
            stamper: None,
            keyspace: None,
            role_load: OnceCell::new(),
            metadata: ClientMetadata::new(client),
            split_explain: None,
            has_failed_start: false,
        }
    }

    /// Whether STARTUP asked for Overloaded errors instead of back-pressure.
    pub(crate) fn throws_on_overload(&self) -> bool {
        self.throws_on_overload
    }

    pub(crate) fn compression(&self) -> Option<Compression> {
        self.compression
    }

    /// Answers a new request, at once or when its transaction finishes.
    pub(crate) fn handle(&mut self, header: &Header, body: &[u8]) -> Step {
        self.client.count_request();
        let history = History { keyspace: self.keyspace.clone(), renewed: None, progress: None, running: None };
        self.attempt(header, body, history)
    }

    /// Attempts a request that has waited.
    pub(crate) fn handle_retry(&mut self, retry: Retry) -> Step {
        let Retry { permit, header, body, history } = retry;
        drop(permit);
        self.attempt(&header, &body, history)
    }

    fn attempt(&mut self, header: &Header, body: &[u8], history: History) -> Step {
        let attempted = Attempt::new(self, history).serve(header, body);
        self.conclude(header.stream, body.len(), attempted, |session, error| session.error_prefix(header, body, error))
    }

    fn conclude(
        &mut self,
        stream: i16,
        bytes: usize,
        attempted: Result<Step, Error>,
        error_prefix: impl FnOnce(&Self, &Error) -> Prefix<'static>,
    ) -> Step {
        match attempted {
            Ok(step) => step,
            Err(error) => {
                if matches!(error, Error::Unprepared(_)) {
                    self.metadata.record_unprepared();
                }
                self.server.security().audit_request(&self.outbox, None, Some(&error));
                heavy::refuse(&self.server, &self.outbox, stream, bytes, error_prefix(self, &error), error);
                // An error during the handshake closes the connection. Later errors leave the framing intact.
                let must_close = !self.is_open() || self.is_replaced && self.outbox.in_flight() == 0;
                if must_close { Step::Close } else { Step::Continue }
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.server.clients().remove(self.number);
    }
}

fn no_page() -> Error {
    Error::Protocol("the request has a paging state, but this statement is never paged".into())
}
