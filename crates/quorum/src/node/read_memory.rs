//! Reserves memory for the answers to a read before any replica is asked.
//!
//! The request tells the replicas how much was reserved. One whose answer is larger sends only its size, and the read
//! starts again once that much is free. Small and large reads have a pool each, so that small ones pass large ones.

use super::Failure;
use super::context::Context;
use super::coordinator::Coordinator;
use super::read::Reading;
use protocol::Micros;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The first reservation of a read.
const SMALL_BYTES: usize = 16 << 10;

/// The first reservation while the large pool has space. Few answers are larger, so few reads of an idle node repeat.
const GENEROUS_BYTES: usize = 2 << 20;

/// A part of a pool. Dropping the value frees it.
pub(super) struct Reservation {
    pub(super) bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Relaxed);
    }
}

struct Waiting {
    reading: Reading,
    bytes: usize,
    deadline: Micros,
}

#[derive(Default)]
struct Pool {
    used: Arc<AtomicUsize>,
    /// Oldest first.
    waiting: VecDeque<Waiting>,
}

impl Pool {
    /// A read that is larger than the pool runs alone.
    fn reserve(&self, bytes: usize, capacity: usize) -> Option<Reservation> {
        let used = self.used.load(Relaxed);
        if used > 0 && used + bytes > capacity {
            return None;
        }
        self.used.fetch_add(bytes, Relaxed);
        Some(Reservation { bytes, used: Arc::clone(&self.used) })
    }

    /// Like [`Self::reserve`], but passes no read that waits.
    fn reserve_in_turn(&self, bytes: usize, capacity: usize) -> Option<Reservation> {
        if self.waiting.is_empty() { self.reserve(bytes, capacity) } else { None }
    }
}

#[derive(Default)]
pub(super) struct ReadMemory {
    /// The size of each pool; `None` while some peer does not know the messages.
    pub(super) capacity: Option<usize>,
    /// For small reads, and for large ones.
    pools: [Pool; 2],
}

impl ReadMemory {
    /// The reads that have not started.
    pub(super) fn waiting(&self) -> usize {
        self.pools.iter().map(|pool| pool.waiting.len()).sum()
    }

    /// Queues `reading`, which has no reservation, for one of `bytes`.
    pub(super) fn queue(&mut self, context: &Context, reading: Reading, bytes: usize) {
        let deadline = context.now.mono + context.config.timeout;
        self.pools[usize::from(bytes > SMALL_BYTES)].waiting.push_back(Waiting { reading, bytes, deadline });
    }
}

impl Coordinator {
    /// Starts a new read, now or when there is memory for it.
    pub(super) fn read(&mut self, context: &mut Context, mut reading: Reading) {
        context.counts.reads += 1;
        if let Some(capacity) = self.memory.capacity {
            let [small, large] = &self.memory.pools;
            let bytes = reading.bytes_max.min(SMALL_BYTES);
            let generous = large.reserve_in_turn(reading.bytes_max.min(GENEROUS_BYTES), capacity);
            reading.reservation = generous.or_else(|| small.reserve_in_turn(bytes, capacity));
            if reading.reservation.is_none() {
                return self.memory.queue(context, reading, bytes);
            }
        }
        self.ask_first(context, reading);
    }

    /// Starts the waiting reads for which there is memory, and fails those that have waited too long.
    pub(super) fn start_waiting_reads(&mut self, context: &mut Context) {
        let capacity = self.memory.capacity.unwrap_or(usize::MAX);
        for index in 0..self.memory.pools.len() {
            while let Some(first) = self.memory.pools[index].waiting.front() {
                let reservation = self.memory.pools[index].reserve(first.bytes, capacity);
                if reservation.is_none() && context.now.mono < first.deadline {
                    break;
                }
                let Some(Waiting { mut reading, .. }) = self.memory.pools[index].waiting.pop_front() else { break };
                if reservation.is_some() {
                    reading.reservation = reservation;
                    self.ask_first(context, reading);
                } else {
                    reading.refuse(context, Failure::Overloaded);
                }
            }
        }
    }
}
