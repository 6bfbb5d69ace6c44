//! List-append: transactions read whole lists and append their own id, so the reads reveal the execution order.
//!
//! The method is from Kingsbury and Alvaro, "Elle" (VLDB 2020).

mod history;
mod interactive;
mod lists;
mod rotation;
mod statement;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use client::{Class, Connection, RequestOptions, Session, SessionOptions};
use tokio::task::JoinSet;

use crate::error::Error;
use crate::keyspace::create_schema;
use crate::outcome::{Failure, FailureClass};
use crate::random::{Purpose, Random};
use lists::{Lists, Plan};
use rotation::RotatingConnection;

pub use history::{History, Op, Outcome};

/// Number of lists per transaction in the final reads.
const FINAL_READ_KEYS: usize = 32;
/// How long each final read is retried.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(60);
const FINAL_READ_BACKOFF: Duration = Duration::from_millis(100);

/// In the interactive mode, one client in this many still sends one-shot transactions, so that both kinds meet.
const ONE_SHOT_EVERY: u32 = 4;

/// How the interactive transactions have ended so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct InteractiveCounts {
    pub commits: u64,
    /// The commits that have read one of their own appends.
    pub own_reads: u64,
    pub conflicts: u64,
}

/// Options of a list-append run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Client ports as `host:port`.
    pub contacts: Vec<String>,
    pub keyspace: String,
    pub clients: u32,
    /// Number of active lists. Fewer lists cause more conflicts.
    pub lists: u32,
    /// Number of appends after which a list is replaced by a new one.
    pub appends_max: u32,
    /// Pause of a client after each transaction.
    pub pause: Duration,
    pub seed: u64,
}

/// A running workload. Dropping it aborts the clients and discards the history.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    options: Options,
    contacts: Mutex<Arc<[String]>>,
    lists: Lists,
    /// Set in the interactive mode.
    session: OnceLock<Session>,
    interactive: Mutex<InteractiveCounts>,
    next_id: AtomicU32,
    applied: AtomicU64,
    started: Instant,
    is_over: AtomicBool,
    ops: Mutex<Vec<Op>>,
    refused: Mutex<Option<Error>>,
}

impl Load {
    /// Creates the keyspace and table if needed and starts the clients. Must be called inside a tokio runtime.
    ///
    /// *Errors*: [`Error::Connect`], [`Error::Statement`], [`Error::SchemaDisagreement`].
    pub async fn start(options: Options) -> Result<Self, Error> {
        let session = Session::connect(SessionOptions::new(options.contacts.clone())).await.map_err(Error::Connect)?;
        create_schema(&session, &options.keyspace, 3, &statement::create_table(&options.keyspace)).await?;
        let shared = Arc::new(Shared {
            lists: Lists::new(options.lists, options.appends_max),
            contacts: Mutex::new(options.contacts.as_slice().into()),
            options,
            session: OnceLock::new(),
            interactive: Mutex::default(),
            next_id: AtomicU32::new(0),
            applied: AtomicU64::new(0),
            started: Instant::now(),
            is_over: AtomicBool::new(false),
            ops: Mutex::default(),
            refused: Mutex::default(),
        });
        let mut clients = JoinSet::new();
        (0..shared.options.clients).for_each(|client| _ = clients.spawn(run_client(shared.clone(), client)));
        Ok(Self { shared, clients })
    }

    /// Switches three clients in four to interactive transactions, whose statements go to the present contacts in turn.
    ///
    /// *Errors*: [`Error::Connect`].
    pub async fn make_interactive(&self) -> Result<(), Error> {
        let options = SessionOptions::new(self.shared.contacts().to_vec());
        let session = Session::connect(options).await.map_err(Error::Connect)?;
        self.shared.session.get_or_init(|| session);
        Ok(())
    }

    pub fn interactive_counts(&self) -> InteractiveCounts {
        *self.shared.interactive.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an error has stopped the clients. [`Self::finish`] returns it.
    pub fn has_failed(&self) -> bool {
        self.shared.is_over.load(Ordering::Relaxed)
    }

    /// Returns the current time on the history's clock, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Transactions that were acknowledged so far.
    pub fn applied_count(&self) -> u64 {
        self.shared.applied.load(Ordering::Relaxed)
    }

    /// Replaces the contacts, after the cluster's members have changed. There must be at least one.
    pub fn set_contacts(&self, contacts: &[String]) {
        assert!(!contacts.is_empty(), "the clients need a contact");
        *self.shared.contacts.lock().unwrap_or_else(PoisonError::into_inner) = contacts.into();
    }

    /// Runs one additional transaction on `node` and returns its outcome.
    ///
    /// *Errors*: [`Error::Connect`] if the node cannot be reached.
    pub async fn run_one(&self, node: usize) -> Result<Outcome, Error> {
        let connection = rotation::connect(&self.shared.contacts()[node]).await.map_err(Error::Connect)?;
        let id = self.shared.take_id();
        let plan = self.shared.lists.plan(self.shared.options.seed, id);
        Ok(self.shared.issue(self.shared.options.clients, node, &connection, id, plan).await)
    }

    /// Stops the clients, reads every list through every node and returns the history.
    ///
    /// The final reads are part of the history, so diverged replicas show up as an anomaly.
    ///
    /// *Errors*: [`Error::Refused`] if the server rejected a statement as invalid; [`Error::Closing`] if a list cannot
    /// be read; [`Error::Answer`] if the reads of one interactive transaction contradict each other.
    pub async fn finish(mut self) -> Result<History, Error> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.map_err(|error| Error::Worker(error.to_string()))?;
        }
        let mut finals = BTreeMap::new();
        for node in 0..self.shared.contacts().len() {
            for keys in self.shared.lists.all().chunks(FINAL_READ_KEYS) {
                finals.extend(self.shared.read_at(node, keys).await?);
            }
        }
        if let Some(error) = self.shared.refused.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Err(error);
        }
        let ops = std::mem::take(&mut *self.shared.ops.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(History { ops, finals })
    }
}

async fn run_client(shared: Arc<Shared>, client: u32) {
    let mut rotating = RotatingConnection::new(client);
    while !shared.is_over.load(Ordering::Relaxed) {
        if let Some(session) = shared.session.get()
            && !client.is_multiple_of(ONE_SHOT_EVERY)
        {
            shared.issue_interactive(client, session).await;
        } else {
            let Some((node, connection)) = rotating.take(&shared.contacts()).await else { continue };
            let id = shared.take_id();
            let plan = shared.lists.plan(shared.options.seed, id);
            shared.issue(client, node, &connection, id, plan).await;
        }
        tokio::time::sleep(shared.options.pause).await;
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    fn contacts(&self) -> Arc<[String]> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn take_id(&self) -> u32 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a transaction without retrying and records it in the history.
    async fn issue(&self, client: u32, node: usize, connection: &Connection, id: u32, plan: Plan) -> Outcome {
        let text = statement::text(&self.options.keyspace, &plan, id);
        let invoke = self.now();
        let answer = connection.query(&text, &[], &RequestOptions::default()).await;
        let lists = answer.and_then(|response| statement::lists(&plan, &response));
        self.record(client, node, id, invoke, plan, lists)
    }

    async fn issue_interactive(&self, client: u32, session: &Session) {
        let id = self.take_id();
        let plan = self.lists.plan(self.options.seed, id);
        // The plan has used the sequence of the seed itself.
        let steps = interactive::steps(&plan, &mut Random::new(!self.options.seed, u64::from(id), Purpose::Keys));
        let invoke = self.now();
        let answer = interactive::run(session, &self.options.keyspace, &steps, id).await;
        let mut counts = self.interactive.lock().unwrap_or_else(PoisonError::into_inner);
        let lists = match answer {
            Ok(reads) => {
                counts.commits += 1;
                counts.own_reads += u64::from(reads.iter().any(|read| read.follows_append));
                match interactive::lists_before(reads, id) {
                    Ok(lists) => Ok(lists),
                    Err(got) => return self.stop(Error::Answer { what: format!("transaction {id}"), got }),
                }
            }
            Err(error) => {
                counts.conflicts += u64::from(error.is_conflict());
                Err(error)
            }
        };
        self.record(client, self.contacts().len(), id, invoke, plan, lists);
    }

    /// Adds a transaction that has just ended to the history.
    fn record(
        &self,
        client: u32,
        node: usize,
        id: u32,
        invoke: u64,
        plan: Plan,
        lists: Result<Vec<(u32, Vec<u32>)>, client::Error>,
    ) -> Outcome {
        let complete = self.now();
        let (outcome, reads, error) = match lists {
            Ok(reads) => (Outcome::Applied, reads, None),
            Err(error) => (self.failed(id, &error), Vec::new(), Some(error.to_string())),
        };
        self.applied.fetch_add(u64::from(outcome == Outcome::Applied), Ordering::Relaxed);
        let op = Op { id, client, node: node as u32, invoke, complete, outcome, reads, appends: plan.appends, error };
        self.ops.lock().unwrap_or_else(PoisonError::into_inner).push(op);
        outcome
    }

    fn failed(&self, id: u32, error: &client::Error) -> Outcome {
        let outcome = if error.class() == Class::Unknown { Outcome::Unknown } else { Outcome::NotApplied };
        if Failure::from(error).class == FailureClass::Invalid && !error.is_conflict() {
            self.stop(Error::Refused { cycle: u64::from(id), kind: "list-append", source: error.clone() });
        }
        outcome
    }

    fn stop(&self, error: Error) {
        self.is_over.store(true, Ordering::Relaxed);
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
    }

    /// Reads lists through `node`, retrying until the read succeeds or the timeout expires.
    async fn read_at(&self, node: usize, keys: &[u32]) -> Result<Vec<(u32, Vec<u32>)>, Error> {
        let began = Instant::now();
        while began.elapsed() < FINAL_READ_TIMEOUT {
            if let Ok(connection) = rotation::connect(&self.contacts()[node]).await {
                let plan = Plan { reads: keys.to_vec(), appends: Vec::new() };
                let outcome = self.issue(self.options.clients, node, &connection, self.take_id(), plan).await;
                let ops = self.ops.lock().unwrap_or_else(PoisonError::into_inner);
                if let (Outcome::Applied, Some(last)) = (outcome, ops.last()) {
                    return Ok(last.reads.clone());
                }
            }
            tokio::time::sleep(FINAL_READ_BACKOFF).await;
        }
        Err(Error::Closing { node: self.contacts()[node].clone(), waited: FINAL_READ_TIMEOUT })
    }
}
