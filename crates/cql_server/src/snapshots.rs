//! The snapshot in which a request reads: its opening, its place in paging states, and its release.

use crate::error::Error;
use crate::reply::dropped;
use crate::server::Server;
use cql_txn::{Page, Rejection};
use protocol::message::{SnapshotId, SnapshotTerms};
use protocol::{TableId, TxnKind};
use snapshot::{Point, Request, Response, Token};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{OnceCell, oneshot};

/// The limits of the snapshots that a port opens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotLimits {
    /// The most snapshots that are open in the cluster.
    pub count_max: u32,
    /// A snapshot ends once it has not been read for this long.
    pub idle_max: Duration,
    /// It ends at this age.
    pub age_max: Duration,
}

impl Default for SnapshotLimits {
    fn default() -> Self {
        Self { count_max: 32, idle_max: Duration::from_secs(60), age_max: Duration::from_secs(3600) }
    }
}

impl From<snapshot::Error> for Error {
    fn from(error: snapshot::Error) -> Self {
        let message = error.to_string();
        match error {
            snapshot::Error::Lost(_) => Self::Invalid(message),
            snapshot::Error::Full => Self::Overloaded(message),
            snapshot::Error::Unavailable | snapshot::Error::TimedOut => {
                Self::Unavailable { message, required: 1, alive: 0 }
            }
        }
    }
}

pub(crate) async fn ask(server: &Server, request: Request) -> Result<Response, Error> {
    let (sender, receiver) = oneshot::channel();
    server.backend().use_snapshot(request, Box::new(move |response| drop(sender.send(response))));
    receiver.await.map_err(|_| dropped(TxnKind::Read))?
}

pub(crate) fn unexpected() -> Error {
    Error::Server("internal error: a request about a snapshot got the response to another".into())
}

/// `page` without the token in front of its state.
pub(crate) fn without_token(page: Page<'_>) -> Page<'_> {
    Page { state: page.state.map(|state| Token::decode(state).map_or(state, |(_, rest)| rest)), ..page }
}

/// One request's use of a snapshot.
pub(crate) struct SnapshotUse {
    server: Rc<Server>,
    id: SnapshotId,
    /// Empty until the first read has opened the snapshot. That follows the admission of the request.
    token: OnceCell<Token>,
    /// What to open: the tables with their replication groups, and the owner.
    tables: Vec<(TableId, u8)>,
    role: Option<String>,
    /// Whether the snapshot belongs to a transaction, and so outlives the statement's last page.
    is_of_transaction: bool,
    /// Whether the snapshot ends with this request.
    must_release: Cell<bool>,
}

impl SnapshotUse {
    /// A new snapshot of `tables`, which must have had all their rows by now.
    pub(crate) fn new(
        server: Rc<Server>,
        tables: Vec<(TableId, u8)>,
        role: Option<String>,
        is_of_transaction: bool,
    ) -> Self {
        let random = u128::from_be_bytes(server.moment().random);
        let id = SnapshotId { number: (random >> 64) as u64, secret: random as u64 };
        Self { server, id, token: OnceCell::new(), tables, role, is_of_transaction, must_release: Cell::new(false) }
    }

    /// A snapshot that the client holds. After most errors it stays open, so that the request can be repeated.
    pub(crate) fn held(server: Rc<Server>, token: Token, is_of_transaction: bool) -> Self {
        let id = token.point.id;
        let token = OnceCell::new_with(Some(token));
        Self { server, id, token, tables: Vec::new(), role: None, is_of_transaction, must_release: Cell::new(false) }
    }

    /// Opens the snapshot unless it is open.
    pub(crate) async fn point(&self) -> Result<Point, Error> {
        Ok(self.token.get_or_try_init(|| self.open()).await?.point)
    }

    async fn open(&self) -> Result<Token, Error> {
        let SnapshotLimits { count_max, idle_max, age_max } = self.server.config().snapshots;
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let terms =
            SnapshotTerms { role: self.role.clone(), count_max, idle_max: micros(idle_max), age_max: micros(age_max) };
        let groups = self.tables.iter().map(|(_, group)| *group).collect();
        self.must_release.set(true);
        let Response::Opened(at, groups) = ask(&self.server, Request::Open(self.id, terms, groups)).await? else {
            return Err(unexpected());
        };
        let tables = self.tables.iter().map(|(table, _)| *table).collect();
        Ok(Token { point: Point { id: self.id, at }, groups, tables })
    }

    /// Call it for a result. Returns the paging state for the client, given that of the scan.
    pub(crate) fn paging_state(&self, next: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let token = self.token.get()?;
        self.must_release.set(next.is_none() && !self.is_of_transaction);
        Some(token.encode(&next?))
    }

    /// A statement that has lost its own snapshot has no further use for it. A transaction may still read other tables.
    pub(crate) fn on_error(&self, error: &Error) {
        let is_lost =
            matches!(error, Error::Invalid(message) if Rejection::of_invalid(message) == Some(Rejection::SnapshotLost));
        if is_lost && !self.is_of_transaction {
            self.must_release.set(true);
        }
    }

    /// Call it for a result. Returns the state of the transaction, if there is one.
    pub(crate) fn transaction_state(&self) -> Option<Vec<u8>> {
        let token = self.token.get().filter(|_| self.is_of_transaction)?;
        self.must_release.set(false);
        Some(token.encode(&[]))
    }
}

impl Drop for SnapshotUse {
    fn drop(&mut self) {
        if self.must_release.get() {
            self.server.backend().release_snapshot(self.id);
        }
    }
}
