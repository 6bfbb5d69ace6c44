//! The client of hardened tables. It runs CQL itself, signs each write, and accepts only what a quorum has authenticated.

mod members;
mod operations;
mod partitions;
mod proof;
mod routing;
mod serial;
mod sharing;
mod signer;
mod statement;

pub use proof::Proof;
pub(crate) use routing::Route;
pub use statement::HardenedStatement;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use auth::ClientKey;
use hardened_client::{CheckedClock, DriverTime, Verifier};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Blob, Key, Micros, NodeId, Now};
use quorum_protocol::hardened::Policy;
use tokio::time::Instant;

use crate::connection::ConnectOptions;
use crate::error::{Detail, Error, ErrorCode, ServerError};
use crate::tls_options::TlsOptions;
use members::Members;
use operations::Source;
use partitions::Partitions;

/// Settings of a [`Hardened`] client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HardenedOptions {
    /// The credentials are not used: the key authenticates each request.
    pub connect: ConnectOptions,
    /// The TLS settings; `None` connects in plain text.
    pub tls: Option<TlsOptions>,
    /// The most concurrent writes that share one signature, from 1 to 64.
    pub writes_per_signature: usize,
    /// Whether [`Hardened::prepare`] fails for a statement that it would leave to a node, except for USE and reads of system
    /// tables.
    pub verified_only: bool,
}

impl HardenedOptions {
    /// Options with 64 writes per signature, and without `verified_only`.
    pub fn new(connect: ConnectOptions, tls: Option<TlsOptions>) -> Self {
        Self { connect, tls, writes_per_signature: 64, verified_only: false }
    }
}

/// What a [`Hardened`] client has done since it connected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HardenedCounts {
    /// Reads and writes of single partitions.
    pub operations: u64,
    /// Requests sent for them. Without faults there is at most one for each, since concurrent reads share them.
    pub requests: u64,
    /// Further requests, sent to a second proxy because the first was slow.
    pub hedges: u64,
    /// Pages of partition keys that scans have asked the replicas of a shard for.
    pub listings: u64,
    /// Signatures that the client has made. Concurrent writes share one.
    pub signatures: u64,
    /// Signatures that the client has verified.
    pub verifications: u64,
    /// The nodes that were involved in failed requests recently, by id, with a weight. This proves nothing.
    pub suspects: BTreeMap<u32, u64>,
}

/// A verifying client of a cluster's hardened tables. Clones share connections and signatures.
#[derive(Clone)]
pub struct Hardened {
    inner: Arc<Inner>,
}

struct Inner {
    options: HardenedOptions,
    key: ClientKey,
    contacts: Vec<String>,
    /// A random id, which keeps apart the list elements that two clients add in the same microsecond.
    origin: NodeId,
    verifier: Mutex<Verifier>,
    members: Arc<Members>,
    /// When the last refresh of the policy that has ended began. Held during a refresh.
    refreshed: tokio::sync::Mutex<Instant>,
    surveyed: tokio::sync::Mutex<routing::Surveyed>,
    clock: Mutex<CheckedClock>,
    unsigned: Mutex<signer::Queue>,
    unsent: Mutex<sharing::Queue>,
    turns: Mutex<serial::Turns>,
    random: RandomPool,
    started: Instant,
    in_flight: AtomicUsize,
    operations: AtomicU64,
    requests: AtomicU64,
    hedges: AtomicU64,
    listings: AtomicU64,
    /// The moving average of the time that a proxy takes, in microseconds.
    latency: AtomicU64,
}

impl std::fmt::Debug for Hardened {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hardened").field("client", &self.inner.key.id).finish_non_exhaustive()
    }
}

impl Hardened {
    /// Fetches the signed policy from the contacts, and then from the members that it names. Must be called inside a
    /// tokio runtime.
    ///
    /// Fails with [`Error::Key`] if no node has a policy that is signed by the key's administrator and lists the key.
    pub async fn connect(contacts: &[String], key: ClientKey, options: HardenedOptions) -> Result<Self, Error> {
        let (members, started) = (Arc::new(Members::new(&options)), Instant::now());
        let first = members.newest_policy(contacts.to_vec(), &key, 0).await?;
        let first =
            first.ok_or_else(|| Error::Key { reason: "no node has a policy for hardened tables".to_owned() })?;
        let newer = members.follow(&first, (&[], false), &key).await;
        let verifier = Verifier::new(&key, Arc::new(newer.unwrap_or(first)));
        let mut verifier = verifier.map_err(|reason| Error::Key { reason: reason.to_owned() })?;
        members.report_round_trips(&mut verifier);
        let random = RandomPool::default();
        let inner = Inner {
            options,
            key,
            contacts: contacts.to_vec(),
            origin: NodeId(u128::from_be_bytes(random.next()?) as u32),
            verifier: Mutex::new(verifier),
            members,
            refreshed: started.into(),
            surveyed: tokio::sync::Mutex::default(),
            clock: Mutex::default(),
            unsigned: Mutex::default(),
            unsent: Mutex::default(),
            turns: Mutex::default(),
            random,
            started,
            in_flight: AtomicUsize::new(0),
            operations: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            hedges: AtomicU64::new(0),
            listings: AtomicU64::new(0),
            latency: AtomicU64::new(0),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Prepares a statement on hardened tables. Returns `None` for any other statement; send that to a node.
    ///
    /// Fails with [`Error::NotSent`] if the policy lacks the tables, and too few members confirm that it is current.
    pub async fn prepare(&self, text: &str, keyspace: Option<&str>) -> Result<Option<HardenedStatement>, Error> {
        if !self.takes(&self.route(text, keyspace)?).await? {
            return Ok(None);
        }
        let prepare = || HardenedStatement::new(self.clone(), text, keyspace).map(Some);
        if let Ok(statement) = prepare() {
            return Ok(statement);
        }
        self.refresh().await;
        prepare()
    }

    /// Runs a plan that `cql_txn` has bound against the schema of [`Self::policy`], and returns its encoded result.
    /// `timestamp` is the write time of statements without USING TIMESTAMP.
    pub async fn run(&self, body: Blob, keys: Vec<Key>, timestamp: Option<i64>) -> Result<Blob, Error> {
        self.check_clock().await;
        Source::live(self, None).run(body, keys, timestamp).await
    }

    /// Like [`Self::run`], for a write that a driver has dated by its own clock. If that is this machine's clock and is
    /// wrong, the members' time counts. Any other timestamp that is over 10 s old is refused.
    pub async fn run_for_driver(&self, body: Blob, keys: Vec<Key>, timestamp: i64) -> Result<Blob, Error> {
        self.check_clock().await;
        let policy = self.policy();
        let is_serial = keys.first().and_then(|key| policy.rules(key.table)).is_some_and(|of| of.options.is_serial);
        let judged = self.clock().judge(self.local_now(), timestamp);
        let timestamp = match judged {
            // A serial table ignores the timestamp.
            DriverTime::Behind(lag) if !is_serial => {
                let message = format!(
                    "the driver's timestamp is {} s behind the cluster, so this write could lose to older ones; \
                     correct the application's clock, or write an old timestamp with USING TIMESTAMP",
                    lag.0 / 1_000_000
                );
                return Err(refused(ErrorCode::Invalid, message));
            }
            DriverTime::Plausible => Some(timestamp),
            DriverTime::Behind(_) | DriverTime::SameWrongClock => None,
        };
        Source::live(self, None).run(body, keys, timestamp).await
    }

    /// Lists partitions for a scan of `cql_txn`. The keys include all that have a completed write, and may include others.
    pub async fn list(&self, list: ListKeys) -> Result<KeysListed, Error> {
        self.check_clock().await;
        Partitions::live(self, None, None).list(list).await
    }

    /// The newest signed policy that the client has seen.
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(self.verifier().policy())
    }

    /// Asks the members for a newer policy.
    pub async fn refresh(&self) {
        self.refresh_if_older(Duration::ZERO, false).await;
    }

    /// The current counters of this client and its clones.
    pub fn counts(&self) -> HardenedCounts {
        let verifier = self.verifier();
        HardenedCounts {
            operations: self.inner.operations.load(Relaxed),
            requests: self.inner.requests.load(Relaxed),
            hedges: self.inner.hedges.load(Relaxed),
            listings: self.inner.listings.load(Relaxed),
            signatures: verifier.crypto.signatures,
            verifications: verifier.crypto.verifications,
            suspects: verifier.suspects().iter().map(|(node, weight)| (node.0, *weight)).collect(),
        }
    }

    /// Refreshes the policy after requests have failed, unless that was done within `age`.
    async fn recover(&self, age: Duration) {
        self.refresh_if_older(age, true).await;
    }

    /// Whether a refresh brings a policy above `epoch`, which may allow what that one has refused.
    async fn has_policy_above(&self, epoch: u64) -> bool {
        Box::pin(self.recover(Duration::ZERO)).await;
        self.policy().epoch() > epoch
    }

    /// Concurrent callers share one refresh.
    async fn refresh_if_older(&self, age: Duration, is_stuck: bool) {
        let Inner { members, contacts, key, refreshed, .. } = &*self.inner;
        let asked = Instant::now();
        let mut refreshed = refreshed.lock().await;
        if *refreshed + age > asked {
            return;
        }
        let began = Instant::now();
        if let Some(newer) = members.follow(&self.policy(), (contacts, is_stuck), key).await {
            self.verifier().update(Arc::new(newer));
        }
        members.report_round_trips(&mut self.verifier());
        *refreshed = began;
    }

    fn verifier(&self) -> MutexGuard<'_, Verifier> {
        self.inner.verifier.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn clock(&self) -> MutexGuard<'_, CheckedClock> {
        self.inner.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time, corrected by the members' clocks.
    fn now(&self) -> Now {
        self.clock().now(self.local_now())
    }

    fn local_now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: Micros(self.inner.started.elapsed().as_micros() as u64), wall: Micros(wall.as_micros() as u64) }
    }
}

/// Random values that the client has not used yet. One system call fetches [`RANDOM_BATCH`] of them.
#[derive(Default)]
struct RandomPool(Mutex<Vec<[u8; 16]>>);

const RANDOM_BATCH: usize = 256;

impl RandomPool {
    fn next(&self) -> Result<[u8; 16], Error> {
        let mut pool = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(value) = pool.pop() {
                return Ok(value);
            }
            let mut fresh = vec![[0; 16]; RANDOM_BATCH];
            getrandom::fill(fresh.as_flattened_mut())
                .map_err(|error| Error::NotSent { reason: format!("no random numbers: {error}") })?;
            *pool = fresh;
        }
    }
}

/// An error that the client finds before it sends a write, in the form that a server would give it.
fn refused(code: ErrorCode, message: String) -> Error {
    let (payload, warnings) = Default::default();
    Error::Server(Box::new(ServerError { code, message, detail: Detail::None, payload, warnings }))
}

fn invalid(error: cql_txn::Error) -> Error {
    let code = match error.class {
        cql_txn::Class::Syntax => ErrorCode::SyntaxError,
        cql_txn::Class::Server => ErrorCode::ServerError,
        cql_txn::Class::FunctionFailure { .. } => ErrorCode::FunctionFailure,
        _ => ErrorCode::Invalid,
    };
    refused(code, error.to_string())
}
