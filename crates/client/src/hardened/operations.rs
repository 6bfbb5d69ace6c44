//! Performs the reads and writes of a plan. The verifier decides what to send and what to accept.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cql_txn::by_timestamp::PartitionChange;
use hardened_client::{Attempt, Operation, Progress, ProvenRead, Unsigned, Verifier};
use protocol::{Blob, Epoch, Hlc, Key, NodeId, Now, Timestamp};
use quorum_protocol::hardened::Refusal;
use quorum_protocol::{Answer, Query, Run, RunStep};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::proof::Saved;
use super::{Hardened, invalid, refused};
use crate::error::{Error, ErrorCode};

/// How long one proxy may take. It is above the nodes' default timeout, after which a proxy sends what it has.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2500);

/// A second proxy is asked once the first has taken this many times the average, and at least this long.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(50);

/// Each reply makes up one part in this many of the average.
const LATENCY_WEIGHT: u64 = 16;

/// The first and the longest pause after all proxies have failed.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The most partitions of one statement that are read or written at a time.
const CONCURRENT_MAX: usize = 32;

/// A scan reads more partitions at once while the answers of a round have at most this size.
const SMALL_ROUND_BYTES: usize = 1 << 20;
/// What a read with a request of its own adds to that size, so that rounds of such reads do not grow.
const LONE_READ_BYTES: usize = SMALL_ROUND_BYTES / CONCURRENT_MAX;

/// Where a statement gets its answers.
#[derive(Clone)]
pub(super) enum Source {
    Live(Live),
    Saved(Arc<Saved>),
}

#[derive(Clone)]
pub(super) struct Live {
    pub(super) client: Hardened,
    pub(super) deadline: Instant,
    /// The statement's time in microseconds, which no other statement of this client has.
    pub(super) at: u64,
    /// Collects the proof of each read, if present.
    pub(super) proofs: Option<Arc<Mutex<Vec<ProvenRead>>>>,
    /// The size of the answers since [`Source::has_read_little`].
    read_bytes: Arc<AtomicUsize>,
}

impl Live {
    pub(super) fn new(client: &Hardened, timeout: Option<Duration>) -> Self {
        let deadline = Instant::now() + timeout.unwrap_or(client.inner.options.connect.request_timeout);
        let at = client.verifier().timestamp(client.now().wall);
        Self { client: client.clone(), deadline, at, proofs: None, read_bytes: Arc::default() }
    }
}

impl Source {
    pub(super) fn live(client: &Hardened, timeout: Option<Duration>) -> Self {
        Self::Live(Live::new(client, timeout))
    }

    pub(super) fn at(&self) -> u64 {
        match self {
            Self::Live(live) => live.at,
            Self::Saved(saved) => saved.at,
        }
    }

    /// Whether the answers since the last call were small. Never for a proof, whose check must read the same partitions.
    pub(super) fn has_read_little(&self) -> bool {
        matches!(self, Self::Live(live @ Live { proofs: None, .. }) if live.read_bytes.swap(0, Relaxed) <= SMALL_ROUND_BYTES)
    }

    pub(super) async fn run(&self, body: Blob, keys: Vec<Key>, timestamp: Option<i64>) -> Result<Blob, Error> {
        // A proof shows the stored rows, whatever the kind of the table.
        if let (Self::Live(live @ Live { proofs: None, .. }), Some(key)) = (self, keys.first())
            && live.client.policy().rules(key.table).is_some_and(|rules| rules.options.is_serial)
        {
            return Box::pin(live.run_serial(body, keys)).await;
        }
        let origin = if let Self::Live(live) = self { live.client.inner.origin } else { NodeId(0) };
        let at = Timestamp::new(Epoch(0), Hlc(self.at()), 0, origin);
        let mut run = Run::new(body, keys, at, timestamp.unwrap_or(self.at().cast_signed()));
        loop {
            match run.step().map_err(invalid)? {
                // Most statements have one partition, and need no task for it.
                RunStep::Read(mut queries) if queries.len() == 1 => {
                    let (index, query) = queries.swap_remove(0);
                    let answer = self.read(run.key(index), &query).await?;
                    run.found(index, query, answer);
                }
                RunStep::Read(queries) => {
                    let read = |(index, query): (usize, Query)| {
                        let (source, key) = (self.clone(), run.key(index).clone());
                        async move { source.read(&key, &query).await.map(|answer| (index, query, answer)) }
                    };
                    let reads = queries.into_iter().map(read).collect();
                    let take = |(index, query, answer)| {
                        run.found(index, query, answer);
                        !run.is_exceeded()
                    };
                    Box::pin(take_while(reads, take)).await?;
                }
                RunStep::Done(executed) if executed.changes.is_empty() => return Ok(executed.result),
                RunStep::Done(executed) => {
                    let Self::Live(live) = self else {
                        return Err(Error::Key { reason: "a proof has no writes".into() });
                    };
                    // Every change is checked before any is signed, so that a refused statement writes nothing.
                    let mut writes = Vec::with_capacity(executed.changes.len());
                    for (index, change) in executed.changes {
                        let key = run.key(index).clone();
                        let unsigned = live.admit(&key, change).await?;
                        writes.push(live.clone().write(key, unsigned));
                    }
                    return take_while(writes, |()| true).await.map(|()| executed.result);
                }
            }
        }
    }

    async fn read(&self, key: &Key, query: &Query) -> Result<Answer, Error> {
        match self {
            Self::Live(live) => live.read(key, query).await,
            Self::Saved(saved) => saved.answer(key, query),
        }
    }
}

/// Runs the futures concurrently until one fails or `take` returns false. It gets the results in no particular order.
pub(super) async fn take_while<T, F>(mut futures: Vec<F>, mut take: impl FnMut(T) -> bool) -> Result<(), Error>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    if futures.len() == 1 {
        take(futures.swap_remove(0).await?);
        return Ok(());
    }
    let mut rest = futures.into_iter();
    let mut running: JoinSet<_> = rest.by_ref().take(CONCURRENT_MAX).collect();
    while let Some(ended) = running.join_next().await {
        if !take(ended.map_err(|error| Error::Unverified { reason: error.to_string() })??) {
            break;
        }
        rest.next().map(|next| running.spawn(next));
    }
    Ok(())
}

/// The error for a refusal that leaves nothing stored.
pub(super) fn definite(refusal: Refusal) -> Error {
    let code = if matches!(refusal, Refusal::Denied(_)) { ErrorCode::Unauthorized } else { ErrorCode::Invalid };
    refused(code, refusal.to_string())
}

/// Counts an operation while it is in flight.
struct InFlight<'a>(&'a AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Live {
    fn begin(&self) -> InFlight<'_> {
        self.client.inner.operations.fetch_add(1, Relaxed);
        self.client.inner.in_flight.fetch_add(1, Relaxed);
        InFlight(&self.client.inner.in_flight)
    }

    pub(super) async fn read(&self, key: &Key, query: &Query) -> Result<Answer, Error> {
        let _in_flight = self.begin();
        if self.proofs.is_none()
            && let Some(answer) = self.client.read_shared(key, query, self.deadline).await
        {
            self.read_bytes.fetch_add(answer.size(), Relaxed);
            return Ok(answer);
        }
        let nonce = self.client.inner.random.next()?;
        let start = |verifier: &mut Verifier, now| verifier.read(now, key, query.clone(), nonce, self.proofs.is_some());
        // The state of an operation is large, and every caller would have to move it.
        match Box::pin(self.drive(start)).await? {
            Progress::Found(answer, proof) => {
                self.read_bytes.fetch_add(LONE_READ_BYTES + answer.size(), Relaxed);
                if let Some((proofs, proof)) = self.proofs.as_ref().zip(proof) {
                    proofs.lock().unwrap_or_else(PoisonError::into_inner).push(*proof);
                }
                Ok(answer)
            }
            Progress::Refused(refusal) => Err(definite(refusal)),
            _ => Err(Error::Unexpected { wanted: "an answer", got: "an acknowledgement" }),
        }
    }

    /// Refuses what the replicas would refuse.
    pub(super) async fn admit(&self, key: &Key, change: PartitionChange) -> Result<Unsigned, Error> {
        let check = || self.client.verifier().check_write(self.client.now(), key, &change);
        if check().is_err() {
            Box::pin(self.client.refresh()).await;
            check().map_err(definite)?;
        }
        self.client.verifier().prepare(key, change).map_err(definite)
    }

    pub(super) async fn write(self, key: Key, unsigned: Unsigned) -> Result<(), Error> {
        let _in_flight = self.begin();
        let entries = self.client.sign(unsigned).await?;
        match Box::pin(self.drive(|verifier, now| verifier.write(now, &key, entries.clone()))).await? {
            // A write to a table that is gone cannot be read.
            Progress::Refused(refusal @ Refusal::UnknownTable) => Err(definite(refusal)),
            Progress::Refused(refusal) => Err(Error::Unverified { reason: refusal.to_string() }),
            _ => Ok(()),
        }
    }

    /// Runs an operation to its end, or until the deadline. It starts again if the table's rules change.
    async fn drive(&self, start: impl Fn(&mut Verifier, Now) -> Result<Operation, Refusal>) -> Result<Progress, Error> {
        let (client, mut pause) = (&self.client, PAUSE_MIN);
        loop {
            let (started, epoch) = {
                let mut verifier = client.verifier();
                (start(&mut verifier, client.now()), verifier.policy().epoch())
            };
            let mut operation = match started {
                Ok(operation) => operation,
                // The identities in the policy of an idle client may have expired, and have been renewed.
                Err(_) if client.has_policy_above(epoch).await => continue,
                Err(refusal) => return Ok(Progress::Refused(refusal)),
            };
            loop {
                let left = self.deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    // If the members' addresses lead nowhere, no statement lasts until its first pause.
                    let client = client.clone();
                    tokio::spawn(async move { client.recover(PAUSE_MAX).await });
                    return Err(Error::Unverified { reason: operation.describe() });
                }
                match self.attempt(&mut operation, left.min(ATTEMPT_TIMEOUT)).await {
                    Progress::Continue => {}
                    Progress::Pause => {
                        Box::pin(client.refresh_if_older(pause - PAUSE_MIN, pause > PAUSE_MIN)).await;
                        if operation.is_outdated(&client.policy()) {
                            break;
                        }
                        sleep(pause.min(left)).await;
                        pause = (pause * 2).min(PAUSE_MAX);
                    }
                    ended => return Ok(ended),
                }
            }
        }
    }

    /// Asks one proxy, and a second one as well if the first is slow.
    async fn attempt(&self, operation: &mut Operation, limit: Duration) -> Progress {
        let client = &self.client;
        client.inner.requests.fetch_add(1, Relaxed);
        let attempt = client.verifier().attempt(client.now(), operation);
        let mut first = pin!(client.ask(attempt, limit));
        let delay = client.slow_reply();
        let reply = match timeout(delay, &mut first).await {
            Ok(reply) => reply,
            Err(_) => tokio::select! {
                biased;
                reply = &mut first => reply,
                Some((hedge, progress)) = Box::pin(self.hedge(operation, limit.saturating_sub(delay))) => {
                    client.verifier().on_overtaken(client.now(), operation);
                    *operation = hedge;
                    return progress;
                }
            },
        };
        client.verifier().on_reply(client.now(), operation, reply.as_deref().map_err(ToString::to_string))
    }

    /// Runs an attempt of a copy of `operation` at the next proxy. `None` if that proxy is of no use.
    async fn hedge(&self, operation: &Operation, limit: Duration) -> Option<(Operation, Progress)> {
        let client = &self.client;
        let mut hedge = Verifier::hedge(operation)?;
        client.inner.hedges.fetch_add(1, Relaxed);
        let attempt = client.verifier().attempt(client.now(), &mut hedge);
        let reply = client.ask(attempt, limit).await.ok()?;
        let progress = client.verifier().on_reply(client.now(), &mut hedge, Ok(&reply));
        (!hedge.is_between_proxies()).then_some((hedge, progress))
    }
}

impl Hardened {
    /// After how long a proxy counts as slow.
    pub(super) fn slow_reply(&self) -> Duration {
        HEDGE_DELAY_MIN.max(HEDGE_FACTOR * Duration::from_micros(self.inner.latency.load(Relaxed)))
    }

    pub(super) async fn ask(&self, attempt: Attempt, limit: Duration) -> Result<Vec<u8>, Error> {
        let inner = &self.inner;
        let policy = self.policy();
        let address = policy.members().get(&attempt.proxy).map_or("", |member| &member.address);
        let began = Instant::now();
        let reply = inner.members.ask(address, &attempt.request, limit).await?;
        let latest = began.elapsed().as_micros() as u64;
        let average = inner.latency.load(Relaxed);
        // From zero, the average would take several replies from another region to stop calling them slow.
        let average = if average == 0 { latest } else { average };
        inner.latency.store(average - average / LATENCY_WEIGHT + latest / LATENCY_WEIGHT, Relaxed);
        Ok(reply)
    }
}
