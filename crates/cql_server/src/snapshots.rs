//! The snapshot in which a request reads: its opening, its place in paging states, and its release.

mod shared;

pub(crate) use shared::{StatementSnapshot, StatementSnapshots};

use crate::error::Error;
use crate::reply::dropped;
use crate::server::Server;
use cql_txn::{Page, Rejection};
use protocol::message::{SnapshotId, SnapshotOrigin, SnapshotTerms};
use protocol::{Micros, TxnKind};
use snapshot::{Draft, Point, Recent, Request, Response, Token};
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
    /// The age at which a snapshot ends.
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
            snapshot::Error::Lost(_) | snapshot::Error::OtherRole | snapshot::Error::NoLongerValid(_) => {
                Self::Invalid(message)
            }
            snapshot::Error::Full => Self::Overloaded(message),
            snapshot::Error::Unavailable | snapshot::Error::Stuck | snapshot::Error::TimedOut => {
                Self::Unavailable { message, required: 1, alive: 0 }
            }
        }
    }
}

pub(crate) fn send(server: &Server, request: Request, answer: impl FnOnce(Result<Response, Error>) + 'static) {
    match server.backend().snapshots() {
        Some(snapshots) => snapshots.request(request, Box::new(answer)),
        None => answer(Err(crate::backend::lacks("snapshots"))),
    }
}

pub(crate) async fn ask(server: &Server, request: Request) -> Result<Response, Error> {
    let (sender, receiver) = oneshot::channel();
    send(server, request, move |response| drop(sender.send(response)));
    receiver.await.map_err(|_| dropped(TxnKind::Read))?
}

/// Makes a request whose result does not matter. Without it, the snapshot expires.
fn tell(server: &Server, request: Request) {
    send(server, request, |_| {});
}

/// Tells the replicas that the client has come back with `token`, in a request with the timestamp `sent`.
pub(crate) fn resume(server: &Server, token: &Token, sent: Option<i64>) {
    if token.has_origin() {
        tell(server, Request::Resume(token.point.id, sent));
    }
}

pub(crate) fn is_loss(error: &Error) -> bool {
    matches!(error, Error::Invalid(message) if Rejection::of_invalid(message) == Some(Rejection::SnapshotLost))
}

pub(crate) fn unexpected() -> Error {
    Error::Server("internal error: a request about a snapshot got the response to another".into())
}

/// `page` without the token in front of its state.
pub(crate) fn without_token(page: Page<'_>) -> Page<'_> {
    Page { state: page.state.map(|state| Token::decode(state).map_or(state, |(_, rest)| rest)), ..page }
}

/// A snapshot that a request opens.
pub(crate) struct Opening {
    pub(crate) draft: Draft,
    pub(crate) role: Option<String>,
    /// Present if the client may repeat the request.
    pub(crate) origin: Option<SnapshotOrigin>,
}

/// What a request reads. A local read goes on to a later source if an earlier one fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// A moment, with its age on the first page.
    Moment(Point, Option<Micros>),
    /// The latest rows, if one transaction gives the whole answer. That needs no snapshot.
    Transaction,
    /// The same, if that is a read of one partition, for which no write waits.
    Partition,
    /// What the statement would read without its table's `local_reads`, because it has asked for no snapshot.
    Latest,
    /// A [`StatementSnapshot`], which no paging state names.
    Statement(Point),
    /// A snapshot of its own.
    Snapshot,
}

/// One request's use of a snapshot.
pub(crate) struct SnapshotUse {
    server: Rc<Server>,
    id: SnapshotId,
    /// Empty until the first read has opened the snapshot. That follows the admission of the request.
    token: OnceCell<Token>,
    /// `None` if the client holds the token.
    opening: Option<Opening>,
    /// Whether the snapshot belongs to a transaction, and so outlives the statement's last page.
    is_of_transaction: bool,
    /// Whether the snapshot ends with this request.
    must_release: Cell<bool>,
    source: Cell<Source>,
    /// The source after a moment has failed.
    fallback: Option<Source>,
}

impl SnapshotUse {
    /// A new snapshot.
    pub(crate) fn new(server: Rc<Server>, opening: Opening, is_of_transaction: bool) -> Self {
        let id = opening.draft.id;
        let must_release = Cell::new(false);
        let source = Cell::new(Source::Snapshot);
        Self {
            server,
            id,
            token: OnceCell::new(),
            opening: Some(opening),
            is_of_transaction,
            must_release,
            source,
            fallback: None,
        }
    }

    /// The use of an open [`StatementSnapshot`].
    pub(crate) fn of_statement(server: Rc<Server>, point: Point) -> Self {
        Self {
            server,
            id: point.id,
            token: OnceCell::new(),
            opening: None,
            is_of_transaction: false,
            must_release: Cell::new(false),
            source: Cell::new(Source::Statement(point)),
            fallback: None,
        }
    }

    /// Whether the request goes on as if it had never had a snapshot.
    pub(crate) fn reads_latest(&self) -> bool {
        self.source.get() == Source::Latest
    }

    /// Makes a new snapshot read the `recent` moment instead, and otherwise the `fallback`.
    pub(crate) fn preferring(mut self, recent: Option<Recent>, fallback: Source) -> Self {
        self.source.set(recent.map_or(fallback, |recent| Source::Moment(recent.point, Some(recent.age))));
        self.fallback = Some(fallback);
        self
    }

    /// Lets a further page go on with the latest rows if its moment is lost.
    pub(crate) fn or_latest(mut self) -> Self {
        self.fallback = Some(Source::Latest);
        self
    }

    /// Turns from a moment to the next source after `error`. Returns whether the request must start again.
    pub(crate) fn falls_back(&self, error: &Error) -> bool {
        let has_failed = is_loss(error) || matches!(error, Error::Unavailable { .. });
        match (self.source.get(), self.fallback) {
            (Source::Moment(..), Some(fallback)) if has_failed => {
                self.source.set(fallback);
                true
            }
            _ => false,
        }
    }

    /// Call it if one transaction was not the whole answer. Returns whether the request must start again in a snapshot.
    pub(crate) fn needs_snapshot(&self) -> bool {
        let was_transaction = matches!(self.source.get(), Source::Transaction | Source::Partition);
        if was_transaction {
            self.source.set(Source::Snapshot);
        }
        was_transaction
    }

    /// Call it before a read of several partitions.
    pub(crate) fn widen(&self) {
        if self.source.get() == Source::Partition {
            self.source.set(Source::Snapshot);
        }
    }

    /// The age of the moment that the first page has read.
    pub(crate) fn age(&self) -> Option<Micros> {
        if let Source::Moment(_, age) = self.source.get() { age } else { None }
    }

    /// A snapshot that the client holds. After most errors it stays open, so that the request can be repeated.
    pub(crate) fn held(server: Rc<Server>, token: Token, is_of_transaction: bool) -> Self {
        let id = token.point.id;
        let source = Cell::new(if id.is_moment() { Source::Moment(token.point, None) } else { Source::Snapshot });
        let token = OnceCell::new_with(Some(token));
        Self {
            server,
            id,
            token,
            opening: None,
            is_of_transaction,
            must_release: Cell::new(false),
            source,
            fallback: None,
        }
    }

    /// Opens the snapshot unless it is open. `None` if the request reads the latest rows.
    pub(crate) async fn point(&self) -> Result<Option<Point>, Error> {
        match self.source.get() {
            Source::Moment(point, _) | Source::Statement(point) => Ok(Some(point)),
            Source::Transaction | Source::Partition | Source::Latest => Ok(None),
            Source::Snapshot => Ok(Some(self.token.get_or_try_init(|| self.open()).await?.point)),
        }
    }

    async fn open(&self) -> Result<Token, Error> {
        let SnapshotLimits { count_max, idle_max, age_max } = self.server.config().snapshots;
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let Opening { draft, role, origin } = self.opening.as_ref().expect("a held snapshot has its token");
        let terms =
            SnapshotTerms { role: role.clone(), count_max, idle_max: micros(idle_max), age_max: micros(age_max) };
        let request = Request::Open(self.id, terms, *origin, draft.groups.clone());
        self.must_release.set(true);
        let Response::Opened(at, groups) = ask(&self.server, request).await? else {
            return Err(unexpected());
        };
        Ok(draft.opened(at, groups))
    }

    /// Call it for a result. Returns the paging state for the client, given that of the scan.
    pub(crate) fn paging_state(&self, next: Option<Vec<u8>>) -> Option<Vec<u8>> {
        match self.source.get() {
            Source::Moment(point, _) => {
                let next = next?;
                tell(&self.server, Request::Resume(point.id, None));
                let first = || Some(self.opening.as_ref()?.draft.at_moment(point));
                return Some(self.token.get().cloned().or_else(first)?.encode(&next));
            }
            Source::Transaction | Source::Partition | Source::Latest | Source::Statement(_) => return next,
            Source::Snapshot => {}
        }
        let token = self.token.get()?;
        let is_last = next.is_none() && !self.is_of_transaction;
        self.must_release.set(false);
        if is_last {
            self.finish();
        }
        Some(token.encode(&next?))
    }

    /// Ends the snapshot of a statement that has no further page.
    fn finish(&self) {
        // A client that holds the token sends it again if this reply is lost, so the replicas retain the snapshot.
        let is_retained = self.opening.is_none() && self.token.get().is_some_and(Token::has_origin);
        if is_retained {
            tell(&self.server, Request::Finish(self.id));
        } else {
            self.must_release.set(true);
        }
    }

    /// A statement that has lost its own snapshot, or cannot go on, has no further use for it. A transaction may still
    /// read other tables.
    pub(crate) fn on_error(&self, error: &Error) {
        if self.is_of_transaction || self.source.get() != Source::Snapshot {
            return;
        }
        let is_final = matches!(error, Error::Invalid(_) | Error::FunctionFailure { .. });
        if is_loss(error) {
            self.must_release.set(true);
        } else if is_final && self.opening.is_none() && self.token.get().is_some_and(Token::has_origin) {
            self.finish();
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
        if self.must_release.get()
            && let Some(snapshots) = self.server.backend().snapshots()
        {
            snapshots.release(self.id);
        }
    }
}
