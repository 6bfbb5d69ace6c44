//! Counts the requests of one role on all threads of a node, against its limits and its share.

use crate::clients::lock;
use cql_txn::roles::RoleLimits;
use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::{Semaphore, oneshot};

const SECOND_NS: u64 = 1_000_000_000;

/// The permits of [`RoleLoad::scan_units`]. A read takes a fraction of them, so the limit can change.
pub(crate) const SCAN_UNITS: usize = 1 << 16;

pub(crate) struct RoleLoad {
    in_flight: AtomicUsize,
    /// The requests that hold a slot of the share.
    running: AtomicUsize,
    share: AtomicUsize,
    queue: Mutex<VecDeque<oneshot::Sender<()>>>,
    /// The length of `queue`. A request that queues writes this and then reads `running`. One that ends does the
    /// reverse, so one of them sees that the slot can be passed on.
    waiting: AtomicUsize,
    created: Instant,
    /// When the requests so far would have started at exactly the role's rate, in nanoseconds since `created`.
    rate_used_until: AtomicU64,
    /// Whether the role has wanted a slot since the last tick.
    pub(super) was_used: AtomicBool,
    pub(crate) scan_units: Arc<Semaphore>,
}

impl Default for RoleLoad {
    fn default() -> Self {
        Self {
            in_flight: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            share: AtomicUsize::new(usize::MAX),
            queue: Mutex::default(),
            waiting: AtomicUsize::new(0),
            created: Instant::now(),
            rate_used_until: AtomicU64::new(0),
            was_used: AtomicBool::new(false),
            scan_units: Arc::new(Semaphore::new(SCAN_UNITS)),
        }
    }
}

/// The limit that refuses a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Exceeded {
    #[error("requests_in_flight = {0}")]
    InFlight(NonZeroU32),
    #[error("requests_per_second = {0}")]
    Rate(NonZeroU32),
}

impl RoleLoad {
    pub(super) fn running(&self) -> usize {
        self.running.load(SeqCst)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(SeqCst)
    }

    pub(super) fn demand(&self) -> usize {
        self.running() + self.waiting()
    }

    pub(super) fn set_share(&self, share: usize) {
        self.share.store(share, SeqCst);
        self.start_waiting();
    }

    pub(super) fn has_used_rate(&self) -> bool {
        u128::from(self.rate_used_until.load(Relaxed)) > self.created.elapsed().as_nanos()
    }

    /// A role may use the requests of one second at once.
    fn take_rate(&self, per_second: NonZeroU32, now: Instant) -> bool {
        let now_ns = now.saturating_duration_since(self.created).as_nanos() as u64;
        let take = |used_until: u64| {
            let used_until = used_until.max(now_ns) + SECOND_NS / u64::from(per_second.get());
            (used_until <= now_ns + SECOND_NS).then_some(used_until)
        };
        self.rate_used_until.try_update(Relaxed, Relaxed, take).is_ok()
    }

    fn take_slot(&self) -> bool {
        let share = self.share.load(SeqCst);
        self.running.try_update(SeqCst, SeqCst, |count| (count < share).then_some(count + 1)).is_ok()
    }

    /// Passes the free slots to the oldest waiting requests.
    fn start_waiting(&self) {
        if self.waiting() == 0 {
            return;
        }
        let mut queue = lock(&self.queue);
        while let Some(first) = queue.pop_front() {
            if first.is_closed() {
                continue;
            }
            if !self.take_slot() {
                queue.push_front(first);
                break;
            }
            if first.send(()).is_err() {
                self.running.fetch_sub(1, SeqCst);
            }
        }
        self.waiting.store(queue.len(), SeqCst);
    }
}

/// Requests clone their connection's `Rc`, which needs no atomic operation.
pub(crate) type LocalLoad = Rc<Arc<RoleLoad>>;

enum Slot {
    None,
    Awaited(oneshot::Receiver<()>),
    Held,
}

/// One request of a role. Dropping the value ends its counts.
pub(crate) struct Usage {
    pub(crate) load: LocalLoad,
    slot: Slot,
}

impl Usage {
    pub(crate) fn begin(load: &LocalLoad, limits: &RoleLimits, now: Instant) -> Result<Self, Exceeded> {
        let most = limits.requests_in_flight.unwrap_or(NonZeroU32::MAX);
        let enter = |count: usize| (count < most.get() as usize).then_some(count + 1);
        load.in_flight.try_update(Relaxed, Relaxed, enter).map_err(|_| Exceeded::InFlight(most))?;
        let usage = Self { load: Rc::clone(load), slot: Slot::None };
        match limits.requests_per_second {
            Some(rate) if !load.take_rate(rate, now) => Err(Exceeded::Rate(rate)),
            _ => Ok(usage),
        }
    }

    /// Takes a slot, unless the role's share is used up or earlier requests wait for it.
    pub(crate) fn try_start(&mut self) -> bool {
        let has_slot = self.load.waiting() == 0 && self.load.take_slot();
        if has_slot {
            self.slot = Slot::Held;
        }
        has_slot
    }

    /// Takes a slot beyond the role's share.
    pub(crate) fn force_start(&mut self) {
        self.load.running.fetch_add(1, SeqCst);
        self.slot = Slot::Held;
    }

    pub(crate) fn enqueue(&mut self) {
        let (sender, receiver) = oneshot::channel();
        let mut queue = lock(&self.load.queue);
        queue.push_back(sender);
        self.load.waiting.store(queue.len(), SeqCst);
        drop(queue);
        self.slot = Slot::Awaited(receiver);
        self.load.start_waiting();
    }

    /// Waits for the slot after [`Self::enqueue`].
    pub(crate) async fn started(&mut self) {
        if let Slot::Awaited(receiver) = &mut self.slot {
            receiver.await.expect("a request stays queued while it waits");
            self.slot = Slot::Held;
        }
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.load.in_flight.fetch_sub(1, Relaxed);
        let has_slot = match &mut self.slot {
            Slot::None => false,
            Slot::Held => true,
            // Another thread may just have passed it one.
            Slot::Awaited(receiver) => {
                receiver.close();
                receiver.try_recv().is_ok()
            }
        };
        if has_slot {
            self.load.running.fetch_sub(1, SeqCst);
            self.load.start_waiting();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_rate_allows_the_burst_of_one_second_and_refusals_use_none_of_it() {
        let load = Rc::new(Arc::new(RoleLoad::default()));
        let limits = RoleLimits { requests_per_second: NonZeroU32::new(10), ..RoleLimits::default() };
        let admitted = |at_ms: u64| {
            let now = load.created + Duration::from_millis(at_ms);
            (0..100).filter(|_| Usage::begin(&load, &limits, now).is_ok()).count()
        };
        assert_eq!([0, 99, 100, 600, 60_000].map(admitted), [10, 0, 1, 5, 10]);
        assert_eq!(load.in_flight.load(Relaxed), 0);
    }

    #[test]
    fn a_request_that_leaves_the_queue_loses_no_slot() {
        let load = Rc::new(Arc::new(RoleLoad::default()));
        load.set_share(1);
        let [first, second, third, fourth] = [(); 4].map(|()| {
            let mut usage = Usage::begin(&load, &RoleLimits::default(), load.created).unwrap();
            usage.enqueue();
            usage
        });
        for (usage, running, waiting) in [(second, 1, 3), (first, 1, 1), (third, 1, 0), (fourth, 0, 0)] {
            drop(usage);
            assert_eq!((load.running(), load.waiting()), (running, waiting));
        }
    }
}
