//! Keeps large transactions and long computations from delaying the other clients of a node.

use crate::backend::{Answer, NewTxn};
use crate::config::PortConfig;
use crate::envelope::Prefix;
use crate::error::Error;
use crate::limits::pacing::{Entered, Pacing};
use crate::outbox::Outbox;
use crate::server::Server;
use cql_txn::Interrupt;
use protocol::TxnTrace;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

/// A transaction of this size waits for its turn. Smaller ones are limited by their number alone.
const LARGE_BYTES: usize = 32 << 10;

/// A transaction of this size may hold up its worker, and is then paced.
const PACED_BYTES: usize = 256 << 10;

/// What a key adds to the messages of a transaction besides its bytes.
const KEY_BYTES: usize = 64;

/// What a key adds to its turn. Transactions on the same keys list each other at every key, so few may run together.
const KEY_TURN_BYTES: usize = 448;

/// How long a large transaction waits for the disk, the links and memory. One slow peer must not stop it.
const CONGESTION_WAIT_MAX: Duration = Duration::from_millis(500);

/// While the node is short of memory, it also waits a second for each MiB, up to this.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(5);

/// The period of [`until`].
const POLL: Duration = Duration::from_millis(2);

/// The period in which a computation checks that its result is still wanted.
const ABANDONED_POLL: Duration = Duration::from_millis(50);

/// One more scan may hold a large page for this much of `in_flight_memory_max`.
const BYTES_PER_PAGE: usize = 16 << 20;

/// The refusal of a large request is delayed by as long as its bytes take at this rate, at most [`REFUSAL_DELAY_MAX`].
const REFUSED_BYTES_PER_MS: usize = 2_000;
const REFUSAL_DELAY_MAX: Duration = Duration::from_millis(500);

/// The turns that the threads of one port share. All are given in the order of arrival.
pub(crate) struct Turns {
    /// One permit for each KiB of the large transactions that are running.
    large: Arc<Semaphore>,
    large_kib_max: usize,
    pacing: Pacing,
    /// One permit for each KiB of the allowances that are reserved.
    reserved: Arc<Semaphore>,
    reserved_kib_max: usize,
    /// For the scans whose rows have not fitted the memory that all share.
    pub(crate) pages: Semaphore,
    pub(crate) pages_max: u32,
    computations: Arc<Semaphore>,
}

impl Turns {
    pub(crate) fn new(config: &PortConfig, threads: usize) -> Self {
        let large_kib_max = config.large_in_flight_max_bytes.div_ceil(1 << 10);
        let reserved_kib_max = config.in_flight_max_bytes.div_ceil(1 << 10);
        let pages_max = u32::try_from(config.in_flight_max_bytes / BYTES_PER_PAGE).unwrap_or(u32::MAX).max(1);
        Self {
            large: Arc::new(Semaphore::new(large_kib_max)),
            large_kib_max,
            pacing: Pacing::default(),
            reserved: Arc::new(Semaphore::new(reserved_kib_max)),
            reserved_kib_max,
            pages: Semaphore::new(pages_max as usize),
            pages_max,
            computations: Arc::new(Semaphore::new(threads.div_ceil(2))),
        }
    }

    pub(crate) fn note_small(&self) {
        self.pacing.note_small();
    }

    /// Waits until an allowance of `bytes` is free.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        acquire(&self.reserved, bytes, self.reserved_kib_max).await
    }

    pub(crate) fn reserved_bytes(&self) -> usize {
        (self.reserved_kib_max - self.reserved.available_permits()) << 10
    }
}

/// Takes one permit for each KiB. What is larger than all `kib_max` runs alone.
async fn acquire(kibs: &Arc<Semaphore>, bytes: usize, kib_max: usize) -> Option<OwnedSemaphorePermit> {
    let kib = u32::try_from((bytes >> 10).min(kib_max)).unwrap_or(u32::MAX);
    Arc::clone(kibs).acquire_many_owned(kib).await.ok()
}

/// Polls `condition`. Only the holders of a turn do that, and small requests then need not notify anything.
pub(crate) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL).await;
    }
}

fn size_of(txn: &NewTxn) -> usize {
    txn.body.bytes.len() + KEY_BYTES * txn.keys.len()
}

/// Whether `txn` needs a [`Turn`].
pub(crate) fn is_large(txn: &NewTxn) -> bool {
    size_of(txn) >= LARGE_BYTES
}

/// Lets a transaction start. A large one waits until few others are running, because each is sent to every replica twice
/// and would otherwise fill the queues to the peers.
pub(crate) struct Turn<'s> {
    paced: Option<Entered<'s>>,
    permit: Option<OwnedSemaphorePermit>,
}

impl<'s> Turn<'s> {
    pub(crate) async fn take(server: &'s Server, txn: &NewTxn) -> Self {
        let turns = &server.group().turns;
        let bytes = size_of(txn);
        let paced = if bytes >= PACED_BYTES { Some(turns.pacing.enter().await) } else { None };
        let weight = bytes + KEY_TURN_BYTES * txn.keys.len();
        let permit = if is_large(txn) { acquire(&turns.large, weight, turns.large_kib_max).await } else { None };
        // Accord also stores the result of a read of several partitions.
        let is_stored = txn.kind == protocol::TxnKind::Write || txn.quorum.is_none() && !txn.ephemeral_candidate;
        if is_stored {
            // A write stays in buffers and queues after its answer, so even one at a time can outrun them.
            let is_clear = || {
                !server.backend().accord().is_some_and(crate::Accord::is_congested)
                    && !server.group().is_short_of_memory()
            };
            let _ = timeout(CONGESTION_WAIT_MAX, until(is_clear)).await;
            let wait = Duration::from_secs((bytes >> 20) as u64).min(MEMORY_WAIT_MAX);
            let _ = timeout(wait, until(|| !server.group().is_short_of_memory())).await;
        }
        Self { paced, permit }
    }

    pub(crate) async fn submit(
        self,
        server: &Server,
        txn: NewTxn,
        answered: impl FnOnce(Answer, Option<Box<TxnTrace>>) + 'static,
    ) {
        let Self { paced, permit } = self;
        let (running, ended) = oneshot::channel::<()>();
        let release = move |answer, txn_trace| {
            drop(permit);
            drop(running);
            answered(answer, txn_trace);
        };
        server.backend().submit(txn, Box::new(release));
        if let Some(paced) = paced {
            paced.watch(ended).await;
        }
    }
}

/// Sends `error` for a request of `bytes`. Overloaded is delayed for a large request: a client that retries at once
/// would keep the worker busy with receiving it.
pub(crate) fn refuse(
    server: &Server,
    outbox: &Rc<Outbox>,
    stream: i16,
    bytes: usize,
    prefix: Prefix<'static>,
    error: Error,
) {
    if bytes >= LARGE_BYTES
        && matches!(error, Error::Overloaded(_))
        && let Ok(permit) = server.admit(outbox)
    {
        let delay = Duration::from_millis((bytes / REFUSED_BYTES_PER_MS) as u64).min(REFUSAL_DELAY_MAX);
        drop(spawn_local(async move {
            sleep(delay).await;
            permit.outbox().send_error(stream, prefix, &error);
        }));
    } else {
        outbox.send_error(stream, prefix, &error);
    }
}

/// Runs `work` on another thread, once one is free. Fails without running it if `is_abandoned` by then.
///
/// The waiting requests keep their admission permits, which bounds them.
pub(crate) async fn compute<T: Send + 'static>(
    server: &Server,
    is_abandoned: impl FnOnce() -> bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let stopping = || Error::Stopping("the node stopped before it had computed the result".into());
    let permit = Arc::clone(&server.group().turns.computations).acquire_owned().await.map_err(|_| stopping())?;
    if is_abandoned() {
        return Err(abandoned());
    }
    let run = move || {
        let _permit = permit;
        work()
    };
    spawn_blocking(run).await.map_err(|_| stopping())
}

fn abandoned() -> Error {
    Error::Server("the client disconnected before its result was computed".into())
}

struct RaiseOnDrop(Option<Interrupt>);

impl Drop for RaiseOnDrop {
    fn drop(&mut self) {
        if let Some(interrupt) = &self.0 {
            interrupt.raise();
        }
    }
}

/// Like [`compute`], for selectors, which can take many seconds on the rows of one read. It interrupts `work` once that
/// `is_abandoned`, or if this future is dropped.
pub(crate) async fn compute_rows<T: Send + 'static>(
    server: &Server,
    is_abandoned: impl Fn() -> bool,
    interrupt: Option<Interrupt>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let mut guard = RaiseOnDrop(interrupt);
    let mut computing = std::pin::pin!(compute(server, &is_abandoned, work));
    while !is_abandoned() {
        if let Ok(computed) = timeout(ABANDONED_POLL, &mut computing).await {
            // A scan goes on with the same evaluator.
            guard.0.take();
            return computed;
        }
    }
    Err(abandoned())
}
