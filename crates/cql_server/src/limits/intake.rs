//! Slows the arrival and the start of requests while they fill the memory that the port has for them.
//!
//! A request counts against `input_max` until it starts, and then against `in_flight_memory_max`.

use crate::config::PortConfig;
use crate::group::PortGroup;
use crate::limits::admission::COUNTED_BYTES_MIN;
use crate::limits::heavy::until;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// What any connection may buffer, so that small requests pass the large ones.
const FREE_BYTES: usize = 4 << 10;

/// How often a connection that waits for its turn checks whether it still needs one.
const RECHECK: Duration = Duration::from_millis(200);

/// One more request may be compiled at once for this much of `in_flight_memory_max`. The longest take 250 MB.
const BYTES_PER_START: usize = 64 << 20;

/// The turns that the threads of one port share. All are given in the order of arrival.
pub(crate) struct Intake {
    /// The turn to receive beyond `input_max`. Without it, partial requests could fill that and none would end.
    receiving: Arc<Semaphore>,
    starts: Arc<Semaphore>,
    /// Held by a request that has its turn to start and waits for memory.
    awaiting_memory: Mutex<()>,
}

impl Intake {
    pub(crate) fn new(config: &PortConfig, threads: usize) -> Self {
        let starts = threads.div_ceil(2).min(config.in_flight_max_bytes / BYTES_PER_START).max(1);
        Self {
            receiving: Arc::new(Semaphore::new(1)),
            starts: Arc::new(Semaphore::new(starts)),
            awaiting_memory: Mutex::new(()),
        }
    }
}

impl PortGroup {
    /// The bytes of the requests that have not started.
    pub(crate) fn input_bytes(&self) -> usize {
        self.held_input.load(Relaxed) + self.in_flight.waiting_bytes()
    }

    fn is_input_full(&self) -> bool {
        self.input_bytes() > self.config.input_max_bytes
    }

    /// The most bytes in flight, unless one request has them all.
    pub(crate) fn in_flight_bytes_max(&self) -> usize {
        if self.is_short_of_memory() { 0 } else { self.config.in_flight_max_bytes }
    }

    /// Whether a new request of `bytes` would take memory for which an older one waits.
    pub(crate) fn would_overtake(&self, bytes: usize) -> bool {
        bytes >= COUNTED_BYTES_MIN && self.intake.awaiting_memory.try_lock().is_err()
    }

    /// Waits until a request of `bytes` may be compiled and bound. While it has the turn, it is admitted at any size.
    pub(crate) async fn turn_to_start(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let turn = Arc::clone(&self.intake.starts).acquire_owned().await.ok();
        let _awaiting = self.intake.awaiting_memory.lock().await;
        until(|| self.in_flight.bytes() <= self.in_flight_bytes_max().saturating_sub(bytes)).await;
        turn
    }

    /// Waits for the turn to receive. Returns `None` if it is no longer needed.
    async fn turn_to_receive(self: Arc<Self>) -> Option<OwnedSemaphorePermit> {
        let mut acquire = pin!(Arc::clone(&self.intake.receiving).acquire_owned());
        while self.is_input_full() {
            if let Ok(turn) = timeout(RECHECK, &mut acquire).await {
                // Waiting requests free their memory without any further input.
                let has_few_waiting = || self.in_flight.waiting_bytes() <= self.config.input_max_bytes / 4;
                until(|| has_few_waiting() || !self.is_input_full()).await;
                return turn.ok();
            }
        }
        None
    }
}

/// One connection's place in the queue for the turn to receive.
#[derive(Default)]
pub(crate) struct Receiving {
    waiting: Option<Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>>>>>,
    turn: Option<OwnedSemaphorePermit>,
}

impl Receiving {
    /// The most bytes that a connection may read, if it has `buffered` this much of a request.
    pub(crate) fn poll_limit(&mut self, group: &Arc<PortGroup>, buffered: usize, cx: &mut Context<'_>) -> Poll<usize> {
        if !group.is_input_full() {
            self.end();
        } else if buffered < FREE_BYTES {
            return Poll::Ready(FREE_BYTES);
        } else if self.turn.is_none() {
            let waiting = self.waiting.get_or_insert_with(|| Box::pin(Arc::clone(group).turn_to_receive()));
            self.turn = ready!(waiting.as_mut().poll(cx));
            self.waiting = None;
        }
        Poll::Ready(usize::MAX)
    }

    /// Releases the turn, or the place in the queue.
    pub(crate) fn end(&mut self) {
        *self = Self::default();
    }
}
