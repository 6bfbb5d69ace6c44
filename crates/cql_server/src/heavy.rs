//! Keeps large transactions and long computations from delaying the other clients of a node.

use crate::backend::{Answer, Answered, NewTxn, Reason};
use crate::config::PortConfig;
use crate::envelope::Prefix;
use crate::error::Error;
use crate::outbox::Outbox;
use crate::pacing::Pacing;
use crate::server::Server;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

/// A transaction of this size waits for its turn. Smaller ones are limited by their number alone.
const LARGE_BYTES: usize = 32 << 10;

/// A transaction of this size may hold up its worker, and is then paced.
const PACED_BYTES: usize = 256 << 10;

/// What a key adds to the messages of a transaction besides its bytes.
const KEY_BYTES: usize = 64;

/// How long a large transaction waits for its turn.
const WAIT_MAX: Duration = Duration::from_millis(750);

/// The refusal of a large request is delayed by as long as its bytes take at this rate, at most [`REFUSAL_DELAY_MAX`].
const REFUSED_BYTES_PER_MS: usize = 2_000;
const REFUSAL_DELAY_MAX: Duration = Duration::from_millis(500);

/// The turns that the threads of one port share. All are given in the order of arrival.
pub(crate) struct Turns {
    /// One permit for each KiB of the large transactions that are running.
    large: Arc<Semaphore>,
    large_kib_max: usize,
    pacing: Pacing,
    computations: Arc<Semaphore>,
}

impl Turns {
    pub(crate) fn new(config: &PortConfig, threads: usize) -> Self {
        let large_kib_max = config.large_in_flight_max_bytes.div_ceil(1 << 10);
        Self {
            large: Arc::new(Semaphore::new(large_kib_max)),
            large_kib_max,
            pacing: Pacing::default(),
            computations: Arc::new(Semaphore::new(threads.div_ceil(2))),
        }
    }
}

/// Submits `txn`. A large one first waits until few others are running, because each is sent to every replica twice and
/// would otherwise fill the queues to the peers.
pub(crate) fn submit(server: &Rc<Server>, txn: NewTxn, answered: Answered) {
    let bytes = txn.body.bytes.len() + KEY_BYTES * txn.keys.len();
    if bytes < LARGE_BYTES {
        server.group().turns.pacing.note_small();
        return server.backend().submit(txn, answered);
    }
    drop(spawn_local(run_large(Rc::clone(server), txn, bytes, answered)));
}

async fn run_large(server: Rc<Server>, txn: NewTxn, bytes: usize, answered: Answered) {
    let turns = &server.group().turns;
    // The largest transactions run alone.
    let kib = u32::try_from((bytes >> 10).min(turns.large_kib_max)).unwrap_or(u32::MAX);
    let turn = async {
        let paced = if bytes >= PACED_BYTES { Some(turns.pacing.enter().await) } else { None };
        (paced, Arc::clone(&turns.large).acquire_many_owned(kib).await)
    };
    let Ok((paced, Ok(permit))) = timeout(WAIT_MAX, turn).await else {
        let text = format!(
            "the transaction of {bytes} bytes was not started: other large ones kept it waiting for {WAIT_MAX:?}; \
             send fewer at once, or raise [peer_port] queue_max"
        );
        return answered(Answer::NotApplied { reason: Reason::Overloaded, text, txn_id: None }, None);
    };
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

/// Sends `error` for a request of `bytes`. Overloaded is delayed for a large request: a client that retries at once
/// would keep the worker busy with receiving it.
pub(crate) fn refuse(server: &Server, outbox: &Rc<Outbox>, stream: i16, bytes: usize, error: Error) {
    if bytes >= LARGE_BYTES
        && matches!(error, Error::Overloaded(_))
        && let Ok(permit) = server.admit(outbox)
    {
        let delay = Duration::from_millis((bytes / REFUSED_BYTES_PER_MS) as u64).min(REFUSAL_DELAY_MAX);
        drop(spawn_local(async move {
            sleep(delay).await;
            permit.outbox().send_error(stream, Prefix::NONE, &error);
        }));
    } else {
        outbox.send_error(stream, Prefix::NONE, &error);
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
        return Err(Error::Server("the client disconnected before its result was computed".into()));
    }
    let run = move || {
        let _permit = permit;
        work()
    };
    spawn_blocking(run).await.map_err(|_| stopping())
}
