//! A cluster client with token-aware routing and a cache of prepared statements.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use tokio::task::JoinSet;

use crate::bind::Binds;
use crate::connection::{ConnectOptions, Connection, checked};
use crate::error::{Class, Detail, Error, ErrorCode};
use crate::hardened::{Hardened, HardenedStatement, Route};
use crate::request::{Page, RequestOptions};
use crate::response::{Prepared, Response};
use crate::ring::{Ring, partition};
use crate::slot::{ConnectionSlot, keep_connected};
use crate::tls_options::TlsOptions;
use crate::value::Value;

/// Capacity of the statement cache. A full cache is cleared; statements that callers hold stay valid.
const STATEMENTS_MAX: usize = 1024;

/// Contact points and connection settings of a session.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// Nodes, each `host:port`.
    pub contacts: Vec<String>,
    /// Connections per node, at least 1.
    pub connections_per_node: usize,
    /// The login, timeouts and limits of each connection.
    pub connect: ConnectOptions,
}

impl SessionOptions {
    /// Default options, with one connection to each contact point.
    pub fn new(contacts: Vec<String>) -> Self {
        Self { contacts, connections_per_node: 1, connect: ConnectOptions::default() }
    }
}

/// A client of a cluster; clones share connections and prepared statements.
///
/// The first node to respond sets the expected cluster name, and nodes that report another name receive no requests. A
/// prepared statement with a bound partition key goes to a replica of that key. Other requests go round robin over the
/// live connections. An unsent request fails over to the next node; a sent request is repeated only if its node
/// refuses it as stopping, hung or cut off, and only once.
#[derive(Clone, Debug)]
pub struct Session {
    inner: Arc<Inner>,
    /// How many of a key's replicas take turns as its coordinator.
    coordinators: usize,
    /// The last timestamp, if requests have one.
    last_timestamp: Option<Arc<AtomicI64>>,
}

#[derive(Debug)]
struct Inner {
    /// Ordered by connection number, then by contact point: every node's first connection comes first.
    slots: Vec<Arc<ConnectionSlot>>,
    contact_count: usize,
    /// Maps tokens to the slot of each node's first connection.
    ring: Ring,
    next: AtomicUsize,
    statements: Mutex<HashMap<String, Statement>>,
    hardened: Option<Hardened>,
}

impl Session {
    /// Connects to all contacts and returns once each has answered or failed; must be called inside a tokio runtime.
    ///
    /// Fails with [`Error::Options`] without contacts; the last failure if no contact can be reached.
    pub async fn connect(options: SessionOptions) -> Result<Self, Error> {
        Self::connect_with_tls(options, None).await
    }

    /// Like [`Session::connect`], over TLS if `tls` is given. It never falls back to plain text.
    pub async fn connect_with_tls(options: SessionOptions, tls: Option<&TlsOptions>) -> Result<Self, Error> {
        Self::open(options, tls, None).await
    }

    /// Like [`Session::connect_with_tls`], but `hardened` runs the statements on its tables. Their names must include the
    /// keyspace. The session is usable for them even if no node accepts its login.
    pub async fn connect_with_key(
        options: SessionOptions,
        tls: Option<&TlsOptions>,
        hardened: Hardened,
    ) -> Result<Self, Error> {
        Self::open(options, tls, Some(hardened)).await
    }

    /// The client of hardened tables, if the session has one.
    pub fn hardened(&self) -> Option<&Hardened> {
        self.inner.hardened.as_ref()
    }

    async fn prepare_hardened(&self, text: &str) -> Result<Option<HardenedStatement>, Error> {
        let Some(hardened) = self.hardened() else { return Ok(None) };
        Box::pin(hardened.prepare(text, None)).await
    }

    async fn open(
        options: SessionOptions,
        tls: Option<&TlsOptions>,
        hardened: Option<Hardened>,
    ) -> Result<Self, Error> {
        let reason = match (options.contacts.is_empty(), options.connections_per_node) {
            (true, _) => Some("at least one contact point is needed"),
            (_, 0) => Some("connections_per_node must be at least 1"),
            _ => None,
        };
        if let Some(reason) = reason {
            return Err(Error::Options { reason: reason.to_owned() });
        }
        let rounds = (0..options.connections_per_node).flat_map(|_| &options.contacts);
        let cluster = Arc::new(OnceLock::new());
        let slot = |address: &String| {
            ConnectionSlot::new(address.clone(), options.connect.clone(), tls.cloned(), cluster.clone())
        };
        let slots: Vec<_> = rounds.map(|address| Arc::new(slot(address))).collect();
        let connected = connect_all(&slots, options.contacts.len()).await;
        if hardened.is_none() {
            connected?;
        }
        for slot in &slots {
            tokio::spawn(keep_connected(Arc::downgrade(slot)));
        }
        let contact_count = options.contacts.len();
        let tokens: Vec<_> = slots.iter().take(contact_count).map(|slot| slot.tokens()).collect();
        // Route by token only if every node reported its tokens. Otherwise one node would also get a missing node's
        // keys.
        let is_complete = tokens.iter().all(|tokens| !tokens.is_empty());
        let ring = Ring::new(tokens.into_iter().enumerate().filter(|_| is_complete));
        let (next, statements) = (AtomicUsize::new(0), Mutex::default());
        let inner = Inner { slots, contact_count, ring, next, statements, hardened };
        Ok(Self { inner: Arc::new(inner), coordinators: 1, last_timestamp: None })
    }

    /// Sends the requests for a key to its first `replicas` nodes on the ring in turns, instead of always to the first.
    /// Transactions on one key then conflict more often, because they meet in no coordinator's queue.
    #[must_use]
    pub fn with_any_replica(self, replicas: usize) -> Self {
        Self { coordinators: replicas.max(1), ..self }
    }

    /// Attaches a rising timestamp to each execution of a prepared statement, as Cassandra's drivers do.
    #[must_use]
    pub fn with_timestamps(self) -> Self {
        Self { last_timestamp: Some(Arc::default()), ..self }
    }

    fn next_timestamp(&self) -> Option<i64> {
        let last = self.last_timestamp.as_ref()?;
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as i64;
        last.fetch_max(now - 1, Ordering::Relaxed);
        Some(last.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Runs a statement, with values for its `?` markers.
    pub async fn query(&self, text: &str, values: &[Value], options: &RequestOptions) -> Result<Response, Error> {
        self.query_page(text, values, options, Page::default()).await
    }

    /// Runs a statement and returns one page of its rows. Repeat it with each page's paging state until there is none.
    pub async fn query_page(
        &self,
        text: &str,
        values: &[Value],
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        if let Some(statement) = self.prepare_hardened(text).await? {
            return Box::pin(statement.execute(Binds::Values(values), options, page)).await;
        }
        let mut tries = self.inner.slots.len();
        let mut second = None;
        loop {
            let connection = second.clone().filter(Connection::is_live).map_or_else(|| self.connection(), Ok)?;
            let outcome = connection.query_page(text, Binds::Values(values), options, page).await;
            if second.is_none()
                && let Some(other) = self.second_choice(&outcome, &connection)
            {
                second = Some(other);
                continue;
            }
            tries -= 1;
            if tries == 0 || !may_fail_over(&outcome, &connection) {
                return outcome;
            }
        }
    }

    /// Returns the statement from the cache, or prepares it on one node.
    pub async fn prepare(&self, text: &str) -> Result<Statement, Error> {
        if let Some(known) = self.statements().get(text) {
            return Ok(known.clone());
        }
        let route = self.hardened().map_or_else(|| Ok(Route::default()), |hardened| hardened.route(text, None))?;
        let statement = match self.prepare_hardened(text).await? {
            Some(hardened) => Statement::new(text, hardened.describe(), route, Some(hardened)),
            None => Statement::new(text, self.connection()?.prepare(text).await?, route, None),
        };
        let mut statements = self.statements();
        if statements.len() >= STATEMENTS_MAX {
            statements.clear();
        }
        Ok(statements.entry(text.to_owned()).or_insert(statement).clone())
    }

    /// Executes a prepared statement on a replica of its partition key, or round robin if the key is not bound.
    /// Prepares the statement again if the node does not know it.
    pub async fn execute(
        &self,
        statement: &Statement,
        values: &[Value],
        options: &RequestOptions,
    ) -> Result<Response, Error> {
        self.execute_page(statement, values, options, Page::default()).await
    }

    /// Like [`Session::query_page`], for a prepared statement.
    pub async fn execute_page(
        &self,
        statement: &Statement,
        values: &[Value],
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        // A hardened table may have come to hide the table for which the statement was prepared.
        if let Some(client) = self.hardened().filter(|_| statement.inner.hardened.get().is_none())
            && Box::pin(client.takes(&statement.inner.route)).await?
            && let Some(hardened) = self.prepare_hardened(statement.text()).await?
        {
            statement.replace(Arc::new(hardened.describe()));
            statement.inner.hardened.get_or_init(|| hardened);
        }
        if let Some(hardened) = statement.inner.hardened.get() {
            return Box::pin(hardened.execute(Binds::Values(values), options, page)).await;
        }
        let owner = self.owner(statement, values);
        let mut tries = self.inner.slots.len();
        let mut second = None;
        loop {
            let connection =
                second.clone().filter(Connection::is_live).map_or_else(|| self.connection_at(owner), Ok)?;
            let outcome = execute_on(&connection, statement, values, options, page, self.next_timestamp()).await;
            if let (Some(owner), Err(Error::Timeout { .. })) = (owner, &outcome) {
                self.inner.slots[owner].record_timeout();
            }
            if second.is_none()
                && let Some(other) = self.second_choice(&outcome, &connection)
            {
                second = Some(other);
                continue;
            }
            tries -= 1;
            if tries == 0 || !may_fail_over(&outcome, &connection) {
                return outcome;
            }
        }
    }

    /// A connection to the next node, if `outcome` says that the node of `first` cannot serve and has applied nothing.
    fn second_choice(&self, outcome: &Result<Response, Error>, first: &Connection) -> Option<Connection> {
        let error = outcome.as_ref().err()?.server()?;
        // An Unavailable that needs one replica stands for a timeout, or for a partition that no node can reach.
        let lacks_quorum = matches!(error.detail, Detail::Unavailable { required: 2.., .. });
        if error.code != ErrorCode::IsBootstrapping && !lacks_quorum {
            return None;
        }
        let mut others = self.connections();
        let place = others.iter().position(|other| other.address() == first.address());
        others.rotate_left(place.unwrap_or(0));
        others.into_iter().find(|other| other.address() != first.address())
    }

    /// Returns the next live connection in round-robin order.
    ///
    /// Fails with [`Error::NoConnection`] if none is live, or with [`Error::Auth`] if a node also refused the login.
    /// The session keeps reconnecting in the background.
    pub fn connection(&self) -> Result<Connection, Error> {
        self.connection_at(None)
    }

    /// Returns the slot of a replica of the key. `None` if there is only one node, the key is not bound, or the
    /// replica timed out recently.
    fn owner(&self, statement: &Statement, values: &[Value]) -> Option<usize> {
        if self.inner.contact_count < 2 {
            return None;
        }
        let nth = self.inner.next.load(Ordering::Relaxed) % self.coordinators;
        let owner = self.inner.ring.replica(&partition(&statement.current().partition_key, values)?, nth);
        owner.filter(|owner| !self.inner.slots[*owner].is_suspect())
    }

    /// Returns a live connection to `owner`, falling back to the following slots.
    fn connection_at(&self, owner: Option<usize>) -> Result<Connection, Error> {
        let Inner { slots, contact_count, next, .. } = &*self.inner;
        let turn = next.fetch_add(1, Ordering::Relaxed);
        let start = owner.map_or(turn, |owner| owner + turn % slots.len() * contact_count) % slots.len();
        let turn = slots[start..].iter().chain(&slots[..start]);
        turn.clone().find_map(|slot| slot.live()).ok_or_else(|| {
            if let Some(refusal) = slots.iter().find_map(|slot| slot.refusal()) {
                return refusal;
            }
            let last = turn.map(|slot| slot.last_failure()).find(|failure| !failure.is_empty());
            Error::NoConnection { nodes: slots.len(), last: last.unwrap_or_else(|| "none yet".to_owned()) }
        })
    }

    /// Returns one live connection per connected node.
    pub fn connections(&self) -> Vec<Connection> {
        let mut found: Vec<Connection> = Vec::new();
        for connection in self.inner.slots.iter().filter_map(|slot| slot.live()) {
            if found.iter().all(|known| known.address() != connection.address()) {
                found.push(connection);
            }
        }
        found
    }

    /// Number of connections that accept requests.
    pub fn live_count(&self) -> usize {
        self.inner.slots.iter().filter(|slot| slot.live().is_some()).count()
    }

    /// The node address of each configured connection, live or not.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.inner.slots.iter().map(|slot| slot.address.as_str())
    }

    fn statements(&self) -> std::sync::MutexGuard<'_, HashMap<String, Statement>> {
        self.inner.statements.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn connect_all(slots: &[Arc<ConnectionSlot>], contact_count: usize) -> Result<(), Error> {
    let mut attempts = JoinSet::new();
    for (at, first) in slots.iter().enumerate().take(contact_count) {
        let others = slots.iter().skip(at + contact_count).step_by(contact_count);
        attempts.spawn(connect_node(first.clone(), others.cloned().collect()));
    }
    let outcomes = attempts.join_all().await;
    if outcomes.iter().any(Result::is_ok) {
        return Ok(());
    }
    if let Some(refusal) = slots.iter().find_map(|slot| slot.refusal()) {
        return Err(refusal);
    }
    outcomes.into_iter().last().unwrap_or_else(|| Err(Error::Options { reason: "no contacts".to_owned() }))
}

/// Opens a node's first connection before the others, so that a wrong password counts as one failed login.
async fn connect_node(first: Arc<ConnectionSlot>, others: Vec<Arc<ConnectionSlot>>) -> Result<(), Error> {
    first.connect().await.inspect_err(|error| others.iter().for_each(|slot| slot.record_failure(error)))?;
    let attempts: JoinSet<_> = others.into_iter().map(|slot| async move { slot.connect().await }).collect();
    attempts.join_all().await;
    Ok(())
}

/// Failover is safe only if the connection closed before the request was sent.
fn may_fail_over(outcome: &Result<Response, Error>, connection: &Connection) -> bool {
    matches!(outcome, Err(Error::NotSent { .. })) && !connection.is_live()
}

async fn execute_on(
    connection: &Connection,
    statement: &Statement,
    values: &[Value],
    options: &RequestOptions,
    page: Page<'_>,
    timestamp: Option<i64>,
) -> Result<Response, Error> {
    let prepared = statement.current();
    let mut outcome = connection.execute_at(&prepared, checked(&prepared, values)?, options, page, timestamp).await;
    // Unprepared guarantees that the statement did not run, so resending it is safe.
    if is_unprepared(&outcome) {
        let renewed = connection.prepare(&statement.inner.text).await.map_err(into_definite_failure)?;
        let renewed = Arc::new(renewed);
        statement.replace(renewed.clone());
        outcome = connection.execute_at(&renewed, checked(&renewed, values)?, options, page, timestamp).await;
    }
    if let Ok(response) = &outcome {
        statement.update_metadata(response);
    }
    outcome
}

/// Converts a failed PREPARE into a definite failure: even if PREPARE timed out, the statement did not execute.
fn into_definite_failure(error: Error) -> Error {
    match error.class() {
        Class::DefiniteNo => error,
        Class::Unknown => Error::NotSent { reason: format!("statement could not be prepared again: {error}") },
    }
}

fn is_unprepared(outcome: &Result<Response, Error>) -> bool {
    outcome.as_ref().err().and_then(Error::server).is_some_and(|error| error.code == ErrorCode::Unprepared)
}

/// A statement prepared in a session. Clones share its latest id and metadata.
#[derive(Clone, Debug)]
pub struct Statement {
    inner: Arc<StatementInner>,
}

#[derive(Debug)]
struct StatementInner {
    text: String,
    prepared: RwLock<Arc<Prepared>>,
    route: Route,
    hardened: OnceLock<HardenedStatement>,
}

impl Statement {
    fn new(text: &str, prepared: Prepared, route: Route, hardened: Option<HardenedStatement>) -> Self {
        let hardened = hardened.map_or_else(OnceLock::new, OnceLock::from);
        let prepared = RwLock::new(Arc::new(prepared));
        Self { inner: Arc::new(StatementInner { text: text.to_owned(), prepared, route, hardened }) }
    }

    /// The CQL text of the statement.
    pub fn text(&self) -> &str {
        &self.inner.text
    }

    /// The latest id and metadata received from a server.
    pub fn current(&self) -> Arc<Prepared> {
        self.inner.prepared.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replace(&self, prepared: Arc<Prepared>) {
        *self.inner.prepared.write().unwrap_or_else(PoisonError::into_inner) = prepared;
    }

    /// Stores the new result metadata if the response reports a change (v5 only).
    fn update_metadata(&self, response: &Response) {
        let Some(rows) = response.rows() else { return };
        let Some(id) = &rows.changed_metadata_id else { return };
        let mut prepared = Prepared::clone(&self.current());
        prepared.result_metadata_id.clone_from(id);
        prepared.columns = rows.columns().clone();
        self.replace(Arc::new(prepared));
    }
}
