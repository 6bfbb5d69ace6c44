//! The connections to one cluster, with its clock. Requests go round the nodes and are retried on others.

use crate::Error;
use crate::catalog::Cluster;
use crate::output::log;
use crate::pace::{Next, PageSize, Throttle, advice, after_failure};
use crate::rows::Statement;
use crate::survey;
use client::{
    Binds, ConnectOptions, Connection, Consistency, Page, RequestOptions, Rows, Session, SessionOptions, Version,
};
use client_args::Security;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Above the time after which either server aborts a scan.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response of the protocol.
const BODY_MAX: usize = 256 << 20;
/// The least time between two messages about retries.
const COMPLAINT_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct Side {
    /// "source" or "target".
    pub(crate) name: &'static str,
    pub(crate) cluster: Cluster,
    pub(crate) login: Option<String>,
    pub(crate) version: Version,
    pub(crate) throttle: RefCell<Throttle>,
    session: Session,
    options: RequestOptions,
    retry_for: Duration,
    /// A time of the cluster in microseconds, and a moment at which its clock had passed it.
    clock: (i64, Instant),
    /// Until when each node that has failed is asked only if all have.
    avoided: RefCell<BTreeMap<String, Instant>>,
    complained_at: Cell<Option<Instant>>,
}

/// A page of a result.
pub(crate) struct Read {
    pub(crate) rows: Rows,
    /// When it was requested, in microseconds. Its TTLs count from that second.
    pub(crate) at: i64,
}

impl Side {
    /// Connects to `contacts`, and to the other nodes in the data centre of the first that answers.
    pub(crate) async fn connect(
        name: &'static str,
        contacts: &[String],
        security: Security,
        consistency: Consistency,
        retry_for: Duration,
    ) -> Result<Self, Error> {
        let failed =
            |error: client::Error| Error::Failed(error.to_string()).during(&format!("connecting to the {name}"));
        let login = security.credentials.as_ref().map(|credentials| credentials.user.clone());
        let mut options = SessionOptions::new(contacts.to_vec());
        options.connect = ConnectOptions {
            credentials: security.credentials,
            connect_timeout: Duration::from_secs(15),
            request_timeout: REQUEST_TIMEOUT,
            body_max: BODY_MAX,
            driver_name: "accordd import".to_owned(),
            ..ConnectOptions::default()
        };
        let tls = security.tls.as_ref();
        let mut first = Session::connect_with_tls(options.clone(), tls).await;
        if matches!(&first, Err(error @ client::Error::Handshake { .. }) if !error.is_interrupted_handshake()) {
            // Cassandra has protocol v5 from release 4 on.
            options.connect.version = Version::V4;
            first = Session::connect_with_tls(options.clone(), tls).await;
        }
        if matches!(first, Err(client::Error::Auth { .. })) && login.is_none() {
            let option = if name == "source" { "--from-user" } else { "--user" };
            return Err(Error::Failed(format!("the {name} requires a login; give {option}")));
        }
        let first = first.map_err(failed)?;
        let connection = first.connection().map_err(failed)?;
        let (cluster, peers) = survey::cluster(&connection).await.map_err(failed)?;
        let micros = survey::time(&connection).await.map_err(failed)?;
        let clock = (micros, Instant::now());
        options.contacts.extend(peers.into_iter().filter(|peer| !contacts.contains(peer)));
        let version = options.connect.version;
        let session = match options.contacts.len() > contacts.len() {
            true => Session::connect_with_tls(options, tls).await.map_err(failed)?,
            false => first,
        };
        Ok(Self {
            name,
            cluster,
            login,
            version,
            throttle: RefCell::default(),
            session,
            options: RequestOptions { consistency, ..RequestOptions::default() },
            retry_for,
            clock,
            avoided: RefCell::default(),
            complained_at: Cell::new(None),
        })
    }

    /// The cluster's time in microseconds. It is never ahead, because a read at a later time would miss live cells.
    pub(crate) fn now(&self) -> i64 {
        self.clock.0 + self.clock.1.elapsed().as_micros() as i64
    }

    pub(crate) fn addresses(&self) -> Vec<&str> {
        self.session.addresses().collect()
    }

    /// One for each node that is connected.
    pub(crate) fn connections(&self) -> Vec<Connection> {
        self.session.connections()
    }

    pub(crate) fn connected_count(&self) -> usize {
        self.session.live_count()
    }

    /// Reads the page after `state`. With `fixes_time`, a Cassandra that can do so computes TTLs exactly at [`Read::at`].
    pub(crate) async fn read(
        &self,
        select: &Statement,
        size: &mut PageSize,
        state: Option<&[u8]>,
        fixes_time: bool,
    ) -> Result<Read, Error> {
        let mut attempts = Attempts::new(self);
        loop {
            let connection = attempts.connection().await?;
            let page = Page { size: Some(size.rows()), state };
            let at = self.now();
            let second = u32::try_from(at / 1_000_000).ok().filter(|_| fixes_time);
            match connection
                .query_page_at(&select.text, Binds::Values(&select.values), &self.options, page, second)
                .await
            {
                Ok(response) => {
                    let client::Answer::Rows(rows) = response.answer else {
                        return Err(Error::Failed(format!("the {} has answered a SELECT without rows", self.name)));
                    };
                    return Ok(Read { rows, at });
                }
                Err(error) => attempts.failed(Some(&connection), &error).await?,
            }
            size.failed();
        }
    }

    /// Counts what has been read, and returns when the throttle will have allowed it.
    pub(crate) fn charge(&self, rows: usize, bytes: usize) -> Duration {
        self.throttle.borrow_mut().charge(self.clock.1.elapsed(), rows, bytes)
    }

    /// A reader waits before it reads, because a page that waited would be stale when it is written.
    pub(crate) async fn await_throttle(&self) {
        let wait = self.charge(0, 0);
        if !wait.is_zero() {
            sleep(wait).await;
        }
    }

    /// Sends `requests` in order through one node, and all of them again after a failure. Returns the warnings.
    pub(crate) async fn write(&self, requests: &[Statement]) -> Result<Vec<String>, Error> {
        let mut attempts = Attempts::new(self);
        'again: loop {
            let connection = attempts.connection().await?;
            let mut warnings = Vec::new();
            for request in requests {
                match connection.query(&request.text, &request.values, &self.options).await {
                    Ok(response) => warnings.extend(response.warnings),
                    // The index exists, and the import follows its build for as long as that takes.
                    Err(error) if error.server().is_some_and(|of| of.message.contains("index is not built yet")) => {}
                    Err(error) => {
                        attempts.failed(Some(&connection), &error).await?;
                        continue 'again;
                    }
                }
            }
            return Ok(warnings);
        }
    }

    /// Fails with [`Error::Refused`] unless the cluster accepts `text`. It does not run it.
    pub(crate) async fn check(&self, text: &str) -> Result<(), Error> {
        let mut attempts = Attempts::new(self);
        loop {
            let connection = attempts.connection().await?;
            match connection.prepare(text).await {
                Ok(_) => return Ok(()),
                Err(error) => attempts.failed(Some(&connection), &error).await?,
            }
        }
    }

    fn pick(&self) -> Result<Connection, client::Error> {
        let now = Instant::now();
        for _ in 0..self.session.live_count() {
            let connection = self.session.connection()?;
            if self.avoided.borrow().get(connection.address()).is_none_or(|until| *until <= now) {
                return Ok(connection);
            }
        }
        self.session.connection()
    }
}

/// The attempts at one request.
struct Attempts<'s> {
    side: &'s Side,
    began: Instant,
    failures: u32,
}

impl<'s> Attempts<'s> {
    fn new(side: &'s Side) -> Self {
        Self { side, began: Instant::now(), failures: 0 }
    }

    async fn connection(&mut self) -> Result<Connection, Error> {
        loop {
            match self.side.pick() {
                Ok(connection) => return Ok(connection),
                Err(error) => self.failed(None, &error).await?,
            }
        }
    }

    /// Returns when the next attempt is due, or fails if there is to be none.
    async fn failed(&mut self, connection: Option<&Connection>, error: &client::Error) -> Result<(), Error> {
        let Side { name, retry_for, avoided, complained_at, .. } = self.side;
        let now = Instant::now();
        let reason = error.server().map_or_else(|| error.to_string(), |server| server.message.clone());
        let advice = advice(error).filter(|_| *name == "source").map(|text| format!("; {text}")).unwrap_or_default();
        let (pause, avoid) = match after_failure(error, self.failures, now - self.began >= *retry_for) {
            Next::Retry { pause, avoid } => (pause, avoid),
            Next::Refused => return Err(Error::Refused(format!("the {name} refuses it: {reason}"))),
            Next::Denied => return Err(Error::Denied(format!("the {name} denies it: {reason}"))),
            Next::GiveUp => {
                return Err(Error::Failed(format!(
                    "the {name} has failed {} times: {error}{advice}",
                    self.failures + 1
                )));
            }
        };
        if let Some(connection) = connection {
            avoided.borrow_mut().insert(connection.address().to_owned(), now + avoid);
        }
        if complained_at.get().is_none_or(|at| now - at >= COMPLAINT_PERIOD) {
            complained_at.set(Some(now));
            log(&format!("retrying a request to the {name}: {error}{advice}"));
        }
        self.failures += 1;
        sleep(pause).await;
        Ok(())
    }
}
