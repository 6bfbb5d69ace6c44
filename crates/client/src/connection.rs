//! A shareable connection that multiplexes concurrent requests by stream id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tls::Stream;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::bind::Binds;
use crate::error::Error;
use crate::frame::{Envelope, Version, opcode};
use crate::handshake::Handshake;
use crate::request::{self, Page, RequestOptions};
use crate::response::{self, Answer, Prepared, Response};
use crate::ring::decode_tokens;
use crate::socket::{self, Shared};
use crate::streams::{Arrival, Ticket};
use crate::tls_options::TlsOptions;
use crate::value::Value;

/// Node metadata from `system.local`.
#[derive(Debug)]
pub(crate) struct Local {
    /// The cluster name.
    pub(crate) cluster: String,
    /// The node's tokens; empty if it reports none.
    pub(crate) tokens: Vec<i64>,
}

/// User name and password for SASL PLAIN authentication.
#[derive(Clone)]
pub struct Credentials {
    /// The name of a role that may log in.
    pub user: String,
    /// The password. It is sent unencrypted unless the connection uses TLS.
    pub password: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Connection settings.
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    /// The protocol version to speak.
    pub version: Version,
    /// The login, for a node that requires one.
    pub credentials: Option<Credentials>,
    /// Timeout for the TCP connection and the handshake together.
    pub connect_timeout: Duration,
    /// Default request timeout, including any wait for a stream id.
    pub request_timeout: Duration,
    /// Maximum requests in flight, 1 to 32,768. Further callers wait for a free stream id.
    pub in_flight_max: usize,
    /// Maximum size of a response body, in bytes.
    pub body_max: usize,
    /// The `DRIVER_NAME` sent in STARTUP.
    pub driver_name: String,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            version: Version::V5,
            credentials: None,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(12),
            in_flight_max: 2048,
            body_max: 64 << 20,
            driver_name: "accordd client".to_owned(),
        }
    }
}

/// A connection to one node. It closes once every clone is dropped and no caller awaits a response.
#[derive(Clone, Debug)]
pub struct Connection {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    version: Version,
    request_timeout: Duration,
    address: String,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.drain("closed by this client");
    }
}

/// Fails unless there is one value per marker of `statement`.
pub(crate) fn checked<'v>(statement: &Prepared, values: &'v [Value]) -> Result<Binds<'v>, Error> {
    let (wanted, got) = (statement.parameters.len(), values.len());
    if wanted == got { Ok(Binds::Values(values)) } else { Err(Error::ValueCount { wanted, got }) }
}

impl Connection {
    /// Connects to `address` (`host:port`) and runs the handshake; must be called inside a tokio runtime.
    ///
    /// Fails with [`Error::Connect`], [`Error::Handshake`], [`Error::Auth`], [`Error::Options`].
    pub async fn connect(address: &str, options: &ConnectOptions) -> Result<Self, Error> {
        Self::connect_with_tls(address, options, None).await
    }

    /// Like [`Connection::connect`], over TLS if `tls` is given. It never falls back to plain text.
    ///
    /// Also fails with [`Error::Tls`] and [`Error::TlsOptions`].
    pub async fn connect_with_tls(
        address: &str,
        options: &ConnectOptions,
        tls: Option<&TlsOptions>,
    ) -> Result<Self, Error> {
        Self::open(address, options, tls, false).await
    }

    /// Connects without a login. The node then serves only [`Connection::relay`] for hardened tables and their policy.
    pub async fn connect_for_keys(
        address: &str,
        options: &ConnectOptions,
        tls: Option<&TlsOptions>,
    ) -> Result<Self, Error> {
        Self::open(address, options, tls, true).await
    }

    async fn open(
        address: &str,
        options: &ConnectOptions,
        tls: Option<&TlsOptions>,
        is_keyed: bool,
    ) -> Result<Self, Error> {
        if !(1..=1 << 15).contains(&options.in_flight_max) {
            return Err(Error::Options { reason: "in_flight_max must be between 1 and 32768".to_owned() });
        }
        let is_logging_in = AtomicBool::new(false);
        let opening = open(address, options, tls, is_keyed, &is_logging_in);
        let late = || {
            let address = address.to_owned();
            let limit = options.connect_timeout;
            if !is_logging_in.load(Ordering::Relaxed) {
                return Error::Connect { address, reason: format!("no connection within {limit:?}") };
            }
            let cause = "it may be delaying logins because others have failed";
            Error::interrupted_handshake(
                &address,
                &format!("the node has not answered the login within {limit:?}; {cause}"),
            )
        };
        let (socket, inbox) = timeout(options.connect_timeout, opening).await.map_err(|_| late())??;
        let shared = Arc::new(Shared::new(options.in_flight_max));
        tokio::spawn(socket::serve(socket, inbox, options.version, shared.clone()));
        let handle = Handle {
            shared,
            version: options.version,
            request_timeout: options.request_timeout,
            address: address.to_owned(),
        };
        Ok(Self { handle: Arc::new(handle) })
    }

    /// Runs a statement, with values for its `?` markers.
    pub async fn query(&self, text: &str, values: &[Value], options: &RequestOptions) -> Result<Response, Error> {
        self.query_bound(text, Binds::Values(values), options).await
    }

    /// Runs a statement with named or unset values. The server validates them against the markers.
    pub async fn query_bound(&self, text: &str, binds: Binds<'_>, options: &RequestOptions) -> Result<Response, Error> {
        self.query_page(text, binds, options, Page::default()).await
    }

    /// Runs a statement and returns one page of its rows. Repeat it with each page's paging state until there is none.
    pub async fn query_page(
        &self,
        text: &str,
        binds: Binds<'_>,
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        let envelope = request::query(self.handle.version, text, binds, options, page)?;
        let answer = self.round_trip(envelope, options.timeout).await?;
        response::decode(&answer, self.handle.version, None)
    }

    /// Like [`Connection::query_page`], but Cassandra takes `now`, in seconds since 1970, as the present. `now + ttl(c)` is
    /// then the exact expiry of a cell. Protocol v4 cannot carry the time, and accordd ignores it.
    pub async fn query_page_at(
        &self,
        text: &str,
        binds: Binds<'_>,
        options: &RequestOptions,
        page: Page<'_>,
        now: Option<u32>,
    ) -> Result<Response, Error> {
        let envelope = request::query_at(self.handle.version, text, binds, options, page, now)?;
        let answer = self.round_trip(envelope, options.timeout).await?;
        response::decode(&answer, self.handle.version, None)
    }

    /// Prepares a statement on this node.
    pub async fn prepare(&self, text: &str) -> Result<Prepared, Error> {
        let envelope = request::prepare(self.handle.version, text)?;
        let answer = self.round_trip(envelope, None).await?;
        match response::decode(&answer, self.handle.version, None)?.answer {
            Answer::Prepared(prepared) => Ok(prepared),
            other => Err(Error::Unexpected { wanted: "prepared statement", got: other.name() }),
        }
    }

    /// Runs a prepared statement; one value per marker, in text order.
    pub async fn execute(
        &self,
        statement: &Prepared,
        values: &[Value],
        options: &RequestOptions,
    ) -> Result<Response, Error> {
        self.execute_bound(statement, checked(statement, values)?, options).await
    }

    /// Runs a prepared statement with named or unset values. The server validates them against the markers.
    pub async fn execute_bound(
        &self,
        statement: &Prepared,
        binds: Binds<'_>,
        options: &RequestOptions,
    ) -> Result<Response, Error> {
        self.execute_page(statement, binds, options, Page::default()).await
    }

    /// Like [`Connection::query_page`], for a prepared statement.
    pub async fn execute_page(
        &self,
        statement: &Prepared,
        binds: Binds<'_>,
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        self.execute_at(statement, binds, options, page, None).await
    }

    /// Like [`Connection::execute_page`], with a default timestamp in microseconds.
    pub(crate) async fn execute_at(
        &self,
        statement: &Prepared,
        binds: Binds<'_>,
        options: &RequestOptions,
        page: Page<'_>,
        timestamp: Option<i64>,
    ) -> Result<Response, Error> {
        let envelope = request::execute(self.handle.version, statement, binds, options, page, timestamp)?;
        let answer = self.round_trip(envelope, options.timeout).await?;
        response::decode(&answer, self.handle.version, Some(&statement.columns))
    }

    /// Sends an encoded request of the `quorum` crate, and returns the encoded reply, which is not verified.
    pub async fn relay(&self, request: &[u8], timeout: Option<Duration>) -> Result<Vec<u8>, Error> {
        let answer = self.round_trip(request::relay(self.handle.version, request)?, timeout).await?;
        match answer.opcode {
            opcode::EXTENSION => Ok(answer.body),
            opcode::ERROR => Err(response::server_error(&answer)?),
            _ => Err(Error::Unexpected { wanted: "quorum reply", got: "another message type" }),
        }
    }

    /// Reads the cluster name and tokens from `system.local`.
    pub(crate) async fn local(&self) -> Result<Local, Error> {
        let text = "SELECT cluster_name, tokens FROM system.local WHERE key = 'local'";
        let response = self.query(text, &[], &RequestOptions::default()).await?;
        let row = response.rows().and_then(|rows| rows.row(0));
        let row = row.ok_or(Error::Unexpected { wanted: "a row of system.local", got: "no row" })?;
        let tokens = row.bytes(1).map(decode_tokens).transpose()?.unwrap_or_default();
        Ok(Local { cluster: row.text(0)?.unwrap_or_default().to_owned(), tokens })
    }

    /// Address the connection was made to.
    pub fn address(&self) -> &str {
        &self.handle.address
    }

    /// Protocol version in use.
    pub fn version(&self) -> Version {
        self.handle.version
    }

    /// Whether the connection accepts new requests.
    pub fn is_live(&self) -> bool {
        self.handle.shared.is_live()
    }

    /// Number of requests whose callers are waiting for a response.
    pub fn in_flight(&self) -> usize {
        self.handle.shared.waiting_count()
    }

    /// The reason why the connection stopped accepting requests; `None` while it is live.
    pub fn end_reason(&self) -> Option<String> {
        self.handle.shared.end_reason()
    }

    /// Waits until the connection stops accepting requests, and returns the reason.
    pub async fn ended(&self) -> String {
        self.handle.shared.over().await;
        self.handle.shared.end_reason().unwrap_or_default()
    }

    pub(crate) fn watch_closed(&self) -> tokio::sync::watch::Receiver<bool> {
        self.handle.shared.watch_closed()
    }

    async fn round_trip(&self, envelope: Vec<u8>, limit: Option<Duration>) -> Result<Envelope, Error> {
        let shared = &self.handle.shared;
        let limit = limit.unwrap_or(self.handle.request_timeout);
        let deadline = Instant::now() + limit;
        if shared.permits.try_acquire().map(|permit| permit.forget()).is_err() {
            let permit = timeout_at(deadline, shared.permits.acquire()).await;
            let permit = permit.map_err(|_| not_sent(format!("no free stream id within {limit:?}")))?;
            permit.map_err(|_| not_sent(shared.end_reason().unwrap_or_default()))?.forget();
        }
        let (ticket, answer) = shared.submit(envelope).map_err(not_sent)?;
        // This guard orphans the stream id if the future is dropped before the response arrives.
        let waiting = Waiting { shared, ticket };
        let arrival = timeout_at(deadline, answer).await;
        drop(waiting);
        match arrival {
            Ok(Ok(Arrival::Answered(envelope))) => Ok(envelope),
            Ok(Ok(Arrival::Lost { sent: false })) => Err(not_sent(shared.end_reason().unwrap_or_default())),
            Ok(Ok(Arrival::Lost { sent: true }) | Err(_)) => {
                Err(Error::ConnectionLost { reason: shared.end_reason().unwrap_or_default() })
            }
            Err(_) => Err(Error::Timeout { after: limit }),
        }
    }
}

async fn open(
    address: &str,
    options: &ConnectOptions,
    tls: Option<&TlsOptions>,
    is_keyed: bool,
    is_logging_in: &AtomicBool,
) -> Result<(Stream, crate::inbox::Inbox), Error> {
    let tls = match tls {
        Some(tls) => Some((tls.connector().await?, tls.server_name.as_deref().unwrap_or(address))),
        None => None,
    };
    let refused = |error: std::io::Error| Error::Connect { address: address.to_owned(), reason: error.to_string() };
    let socket = TcpStream::connect(address).await.map_err(refused)?;
    socket.set_nodelay(true).map_err(refused)?;
    let failed = |error: tls::HandshakeError| Error::Tls { address: address.to_owned(), reason: error.to_string() };
    let stream = match tls {
        Some((connector, name)) => connector.connect(socket, name).await.map_err(failed)?,
        None => Stream::plain(socket),
    };
    Handshake::new(address, stream, options).run(is_keyed, is_logging_in).await
}

fn not_sent(reason: String) -> Error {
    Error::NotSent { reason }
}

struct Waiting<'a> {
    shared: &'a Shared,
    ticket: Ticket,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.shared.abandon(self.ticket);
    }
}
