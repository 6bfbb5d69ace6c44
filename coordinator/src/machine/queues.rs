//! Admission control: queues client transactions while one of their keys, or the whole node, is busy.
//!
//! Conflicting transactions execute serially, and each active one lists all earlier ones as deps. Once a key is
//! saturated, more concurrency only raises the cost per transaction and lowers throughput. The coordinator therefore
//! limits active transactions per key and in total. The rest wait here in arrival order, unknown to any replica.
//!
//! Transactions that can run in one bundle follow the first of them into its key beyond that limit, so contention makes
//! bundles fuller and not queues longer.
//!
//! A worker has at most 256 transactions in flight, and that limit does not adapt. An adaptive limit needs the unloaded
//! latency, which a busy node never observes.
//!
//! Transactions wait for keys and for the worker in one queue, ordered by age. Separate queues would make hot keys wait
//! for cold ones, or would refuse requests that have already waited.

use super::bundles::BundleClass;
use protocol::message::Backlog;
use protocol::{Blob, Key, Micros, RequestId, TxnKind, TxnTrace, invariant, paranoid};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// A client transaction that has not started. Its keys must be sorted and unique before it is queued.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) request: RequestId,
    pub(super) kind: TxnKind,
    pub(super) keys: Vec<Key>,
    pub(super) body: Blob,
    pub(super) stamp: Option<Box<protocol::stamp::Stamp>>,
    /// The trace, if the client requested one.
    pub(super) txn_trace: Option<Box<TxnTrace>>,
    pub(super) arrived_at: Micros,
    /// When the client is told that the outcome is unknown.
    pub(super) deadline: Micros,
    /// Whether this is the retry of an invalidated transaction.
    pub(super) is_retry: bool,
    /// Whether it runs again because its bundle had no effect for it. It has been admitted, so a full queue takes it.
    pub(super) was_bundled: bool,
    /// An ephemeral read is never a dependency, so it needs no slot at its key.
    pub(super) is_ephemeral: bool,
    /// `None` if it runs alone.
    pub(super) class: Option<BundleClass>,
    /// Number of leading keys at which the transaction holds a slot.
    pub(super) held: usize,
}

impl Arrival {
    /// The keys at which the transaction needs a slot.
    pub(super) fn counted(&self) -> &[Key] {
        if self.is_ephemeral { &[] } else { &self.keys }
    }

    /// The class of the transactions with which it can share a key, and the current `round` of bundles.
    fn sharing(&self, round: u64) -> Option<(u64, u64)> {
        self.class.filter(|class| class.shares_keys).map(|class| (class.hash, round))
    }
}

/// Maximum total bytes of queued transaction bodies.
const BYTES_MAX: usize = 64 << 20;

/// Number of dequeues needed to estimate a queue's drain rate.
const RATE_SAMPLES: u64 = 16;

/// The queue for which a transaction is rejected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crowd {
    pub(super) backlog: Backlog,
    /// Whether it is the node-wide queue, and not that of a key.
    pub(super) is_of_worker: bool,
}

/// The admission decision for a new transaction.
#[derive(Debug)]
pub(super) enum Admission {
    /// The transaction holds all its slots and can start.
    Now(Arrival),
    /// The transaction was queued.
    Later,
    /// The transaction is rejected because of this backlog at a key or at the node.
    Never(Arrival, Crowd),
}

/// Concurrency and queue limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Maximum active transactions per key.
    pub(super) key_active_max: usize,
    /// Replaces `key_active_max` for a transaction that follows another into its bundle.
    pub(super) key_shared_max: usize,
    /// Maximum queued transactions per key.
    pub(super) key_waiting_max: usize,
    /// Maximum active transactions in total.
    pub(super) active_max: usize,
    /// A transaction is rejected on arrival if its estimated wait in one queue is longer than this.
    pub(super) wait_max: Micros,
}

/// The per-key queues and the node-wide queue of one coordinator.
#[derive(Debug)]
pub(super) struct Queues {
    limits: Limits,
    keys: FxHashMap<Key, SlotQueue>,
    /// The node-wide queue. A transaction enters it last, holding the slots of all its keys.
    node: SlotQueue,
    /// All queued transactions by arrival number.
    waiting: BTreeMap<u64, Arrival>,
    /// Total size of the queued bodies.
    bytes: usize,
    /// Keys with a nonempty queue at which a slot was released.
    freed: Vec<Key>,
    arrival_count: u64,
    /// Counts the calls of [`Self::end_sharing`].
    round: u64,
}

#[derive(Debug, Default)]
struct SlotQueue {
    active: usize,
    /// The time at which each transaction entered this queue, by arrival number.
    waiting: BTreeMap<u64, Micros>,
    /// The sum of the times in `waiting`.
    since: u64,
    /// Dequeues since `busy_since`. The count and the interval are halved periodically, so that old samples decay.
    dequeues: u64,
    busy_since: Micros,
    /// [`Arrival::sharing`] of the last transaction that took a slot.
    sharing: Option<(u64, u64)>,
}

impl SlotQueue {
    fn is_busy(&self, active_max: usize) -> bool {
        self.active >= active_max || !self.waiting.is_empty()
    }

    /// Whether the transaction with arrival number `number` may take a slot now.
    fn has_slot_for(&self, number: u64, active_max: usize) -> bool {
        self.active < active_max && self.waiting.first_key_value().is_none_or(|(first, _)| *first >= number)
    }

    /// The limit of a key's queue for a transaction with this [`Arrival::sharing`].
    fn active_max(&self, limits: &Limits, sharing: Option<(u64, u64)>) -> usize {
        if sharing.is_some() && sharing == self.sharing { limits.key_shared_max } else { limits.key_active_max }
    }

    fn first(&self) -> Option<u64> {
        self.waiting.keys().next().copied()
    }

    fn wait(&mut self, number: u64, now: Micros) {
        if self.waiting.is_empty() {
            self.dequeues = 0;
            self.busy_since = now;
        }
        let earlier = self.waiting.insert(number, now);
        invariant!(earlier.is_none(), "a transaction has one position in a queue");
        self.since += now.0;
    }

    fn remove(&mut self, number: u64) {
        self.since -= self.waiting.remove(&number).map_or(0, |since| since.0);
        invariant!(!self.waiting.is_empty() || self.since == 0, "an empty queue has no backlog");
    }

    /// Dequeues a transaction that is getting a slot, and updates the drain rate.
    fn dequeue(&mut self, number: u64, now: Micros) {
        self.remove(number);
        self.dequeues += 1;
        if self.dequeues == 2 * RATE_SAMPLES {
            self.dequeues = RATE_SAMPLES;
            self.busy_since = Micros(now.0 - (now - self.busy_since).0 / 2);
        }
    }

    /// How many more transactions can be queued before the estimated wait exceeds `wait_max`. Until the drain rate is
    /// known, the queue is full if it has at least `active_max` entries and the oldest has waited longer than
    /// `wait_max`.
    fn capacity(&self, now: Micros, active_max: usize, wait_max: Micros) -> usize {
        let count = self.waiting.len();
        match self.dequeues {
            // The drain rate of an earlier burst does not apply to an empty queue.
            _ if count == 0 => usize::MAX,
            RATE_SAMPLES.. => {
                let in_time = wait_max.0.saturating_mul(self.dequeues) / (now - self.busy_since).0.max(1);
                (in_time as usize).saturating_sub(count)
            }
            _ if count >= active_max && self.backlog(now).max_age > wait_max.0 => 0,
            _ => usize::MAX,
        }
    }

    /// The number and ages of the queued transactions.
    fn backlog(&self, now: Micros) -> Backlog {
        let count = self.waiting.len() as u64;
        let max_age = self.waiting.values().next().map_or(0, |since| (now - *since).0);
        Backlog { count, max_age, sum_age: (now.0 * count).saturating_sub(self.since) }
    }
}

impl Queues {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            keys: FxHashMap::default(),
            node: SlotQueue::default(),
            waiting: BTreeMap::new(),
            bytes: 0,
            freed: Vec::new(),
            arrival_count: 0,
            round: 0,
        }
    }

    /// The queue of a key follows a higher limit once one of its active transactions ends.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Admits `arrival`, queues it, or rejects it if a queue that it needs is full.
    pub(super) fn enter(&mut self, arrival: Arrival) -> Admission {
        paranoid!(
            arrival.keys.is_sorted_by(|a, b| a < b),
            "keys must be acquired in ascending order to avoid deadlock"
        );
        if !arrival.was_bundled
            && let Some(crowd) = self.excess(&arrival)
        {
            return Admission::Never(arrival, crowd);
        }
        self.arrival_count += 1;
        let now = arrival.arrived_at;
        self.advance(self.arrival_count, arrival, now).map_or(Admission::Later, Admission::Now)
    }

    /// The remaining capacity and the backlog of the node-wide queue.
    pub(super) fn capacity(&self, now: Micros) -> (usize, Backlog) {
        let Limits { active_max, wait_max, .. } = self.limits;
        let capacity = match self.node.is_busy(active_max) {
            true => self.node.capacity(now, active_max, wait_max),
            false => usize::MAX,
        };
        (capacity, self.node.backlog(now))
    }

    /// The backlog of the first full queue that `arrival` would need.
    fn excess(&self, arrival: &Arrival) -> Option<Crowd> {
        let Limits { key_active_max, key_waiting_max, active_max, wait_max, .. } = self.limits;
        let needed = arrival.counted().iter().filter_map(|key| self.keys.get(key));
        let needed = needed.map(|queue| (queue, key_active_max, key_waiting_max));
        let busy = needed.chain([(&self.node, active_max, usize::MAX)]);
        let mut busy = busy.filter(|(queue, active_max, _)| queue.is_busy(*active_max));
        busy.find_map(|(queue, active_max, waiting_max)| {
            let backlog = queue.backlog(arrival.arrived_at);
            let is_slow = queue.capacity(arrival.arrived_at, active_max, wait_max) == 0;
            let is_much = backlog.count >= waiting_max as u64 || self.bytes + arrival.body.bytes.len() > BYTES_MAX;
            (is_slow || is_much).then_some(Crowd { backlog, is_of_worker: std::ptr::eq(queue, &self.node) })
        })
    }

    fn keep(&mut self, number: u64, arrival: Arrival) {
        self.bytes += arrival.body.bytes.len();
        self.waiting.insert(number, arrival);
    }

    fn take(&mut self, number: u64) -> Option<Arrival> {
        let arrival = self.waiting.remove(&number)?;
        self.bytes -= arrival.body.bytes.len();
        invariant!(!self.waiting.is_empty() || self.bytes == 0, "only queued bodies count towards the size limit");
        Some(arrival)
    }

    /// Removes the queue of a key that has no active or queued transaction.
    fn remove_if_idle(&mut self, key: &Key) {
        if self.keys.get(key).is_some_and(|queue| queue.active == 0 && queue.waiting.is_empty()) {
            self.keys.remove(key);
        }
    }

    /// Releases the slots of a finished transaction, at `keys` and at the node.
    pub(super) fn leave(&mut self, keys: &[Key]) {
        invariant!(self.node.active > 0, "a transaction released an admission slot that it did not hold");
        self.node.active -= 1;
        self.release_keys(keys);
    }

    fn release_keys(&mut self, keys: &[Key]) {
        for key in keys {
            let Some(queue) = self.keys.get_mut(key) else { continue };
            queue.active -= 1;
            if queue.waiting.is_empty() {
                self.remove_if_idle(key);
            } else {
                self.freed.push(key.clone());
            }
        }
    }

    /// Dequeues the next transaction that can start, and counts it as active.
    pub(super) fn next(&mut self, now: Micros) -> Option<Arrival> {
        while let Some(key) = self.freed.last().cloned() {
            let first = self.keys.get(&key).and_then(|queue| {
                let number = queue.first()?;
                let sharing = self.waiting.get(&number)?.sharing(self.round);
                (queue.active < queue.active_max(&self.limits, sharing)).then_some(number)
            });
            let Some(number) = first else {
                self.freed.pop();
                self.remove_if_idle(&key);
                continue;
            };
            let arrival = self.take(number)?;
            self.keys.get_mut(&key)?.dequeue(number, now);
            if let Some(arrival) = self.advance(number, arrival, now) {
                return Some(arrival);
            }
        }
        if self.node.active >= self.limits.active_max {
            return None;
        }
        let first = self.node.first()?;
        let arrival = self.take(first)?;
        self.node.dequeue(first, now);
        self.advance(first, arrival, now)
    }

    /// Acquires a slot at each key and then at the node, queueing at the first that is busy. All transactions acquire
    /// slots in the same order, which prevents deadlock and starvation.
    fn advance(&mut self, number: u64, mut arrival: Arrival, now: Micros) -> Option<Arrival> {
        let sharing = arrival.sharing(self.round);
        while let Some(key) = arrival.counted().get(arrival.held) {
            let queue = self.keys.entry(key.clone()).or_default();
            if !queue.has_slot_for(number, queue.active_max(&self.limits, sharing)) {
                queue.wait(number, now);
                self.keep(number, arrival);
                return None;
            }
            queue.active += 1;
            queue.sharing = sharing;
            arrival.held += 1;
        }
        if !self.node.has_slot_for(number, self.limits.active_max) {
            self.node.wait(number, now);
            self.keep(number, arrival);
            return None;
        }
        self.node.active += 1;
        Some(arrival)
    }

    /// Removes the oldest transaction if it has waited for `timeout`, and returns it with the backlog of its queue.
    pub(super) fn expire(&mut self, timeout: Micros, now: Micros) -> Option<(Arrival, Crowd)> {
        let (number, _) = self.waiting.first_key_value().filter(|(_, first)| first.arrived_at + timeout <= now)?;
        let number = *number;
        let arrival = self.waiting.get(&number)?;
        // A transaction is queued at the first key at which it holds no slot.
        let key = arrival.counted().get(arrival.held).cloned();
        let backlog = match &key {
            Some(key) => self.keys.get(key)?.backlog(now),
            None => self.node.backlog(now),
        };
        let arrival = self.take(number)?;
        match &key {
            Some(key) => {
                self.keys.get_mut(key)?.remove(number);
                self.remove_if_idle(key);
            }
            None => self.node.remove(number),
        }
        self.release_keys(&arrival.counted()[..arrival.held]);
        Some((arrival, Crowd { backlog, is_of_worker: key.is_none() }))
    }

    /// The admitted transactions have begun, so no other can follow them into a bundle.
    pub(super) fn end_sharing(&mut self) {
        self.round += 1;
    }

    /// Like [`Self::end_sharing`], for the transactions on `keys`.
    pub(super) fn end_sharing_at(&mut self, keys: &[Key]) {
        for key in keys {
            if let Some(queue) = self.keys.get_mut(key) {
                queue.sharing = None;
            }
        }
    }

    /// Whether a transaction holds or waits for a slot at `key`.
    pub(super) fn is_in_use(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    /// Whether a queued transaction may be able to start.
    pub(super) fn has_freed(&self) -> bool {
        let has_capacity = self.node.active < self.limits.active_max && !self.node.waiting.is_empty();
        has_capacity || !self.freed.is_empty()
    }

    /// The arrival time of the oldest queued transaction.
    pub(super) fn oldest_arrival(&self) -> Option<Micros> {
        self.waiting.values().next().map(|arrival| arrival.arrived_at)
    }

    /// Number of transactions that hold a slot at the node.
    pub(super) fn active_count(&self) -> usize {
        self.node.active
    }

    /// Number of queued transactions.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::{TableId, Token};
    use std::collections::VecDeque;

    fn arrival(number: usize, keys: u8) -> Arrival {
        let chosen = (0..4u8).filter(|key| keys >> key & 1 == 1);
        Arrival {
            request: RequestId(number as u64),
            kind: TxnKind::Write,
            keys: chosen.map(|key| Key::with_token(3, Token(key.into()), TableId(1), &[key])).collect(),
            body: Blob { bytes: vec![0; number % 3].into(), ..Blob::default() },
            stamp: None,
            txn_trace: None,
            arrived_at: Micros(0),
            deadline: Micros(0),
            is_retry: false,
            was_bundled: false,
            is_ephemeral: false,
            class: None,
            held: 0,
        }
    }

    /// Creates queues without a node-wide limit.
    fn queues(active_max: usize, waiting_max: usize) -> Queues {
        queues_of(active_max, waiting_max, usize::MAX)
    }

    fn queues_of(key_max: usize, waiting_max: usize, capacity: usize) -> Queues {
        let wait_max = Micros(100);
        Queues::new(Limits {
            key_active_max: key_max,
            key_shared_max: key_max,
            key_waiting_max: waiting_max,
            active_max: capacity,
            wait_max,
        })
    }

    proptest! {
        #[test]
        fn limits_hold_and_every_transaction_eventually_starts(
            most in 1usize..4,
            capacity in 1usize..8,
            steps in proptest::collection::vec((1u8..16, any::<bool>(), any::<prop::sample::Index>()), 1..60),
        ) {
            let (mut queues, mut active, mut begun) = (queues_of(most, usize::MAX, capacity), Vec::<Arrival>::new(), 0);
            for (number, (keys, leaves, which)) in steps.iter().enumerate() {
                match queues.enter(arrival(number, *keys)) {
                    Admission::Now(arrival) => active.push(arrival),
                    Admission::Later => {}
                    Admission::Never(..) => prop_assert!(false, "an unbounded queue rejected a transaction"),
                }
                if *leaves && !active.is_empty() {
                    queues.leave(&active.swap_remove(which.index(active.len())).keys);
                    begun += 1;
                }
                active.extend(std::iter::from_fn(|| queues.next(Micros(0))));
                prop_assert!(queues.keys.values().all(|queue| queue.active <= most) && active.len() <= capacity);
                for arrival in &active {
                    let is_earlier = |other: &&Arrival| other.keys == arrival.keys && other.request.0 < arrival.request.0;
                    prop_assert!(!queues.waiting.values().any(|other| is_earlier(&other)), "{arrival:?} overtook an earlier transaction");
                }
                for key in arrival(0, 15).keys {
                    prop_assert!(active.iter().filter(|arrival| arrival.keys.contains(&key)).count() <= most);
                }
            }
            while let Some(arrival) = active.pop() {
                queues.leave(&arrival.keys);
                begun += 1;
                active.extend(std::iter::from_fn(|| queues.next(Micros(0))));
            }
            prop_assert_eq!((begun, queues.len(), queues.keys.len(), queues.bytes), (steps.len(), 0, 0, 0));
        }
    }

    /// Single-key transactions do not starve one that needs two busy keys, and it does not overtake earlier ones.
    #[test]
    fn transaction_on_two_busy_keys_is_not_starved() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 100);
        let mut active = VecDeque::new();
        for (number, keys) in [a, b, both, a, b, a, b].into_iter().enumerate() {
            if let Admission::Now(arrival) = queues.enter(arrival(number, keys)) {
                active.push_back(arrival);
            }
        }
        let mut begun = Vec::new();
        while let Some(arrival) = active.pop_front() {
            begun.push(arrival.request.0);
            queues.leave(&arrival.keys);
            active.extend(std::iter::from_fn(|| queues.next(Micros(0))));
        }
        assert_eq!(begun, [0, 1, 2, 4, 3, 6, 5]);
    }

    #[test]
    fn expired_transaction_releases_its_slots() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 100);
        let mut enter = |number, keys| queues.enter(arrival(number, keys));
        let (Admission::Now(first), Admission::Now(_)) = (enter(0, a), enter(1, b)) else {
            panic!("both keys should be free")
        };
        assert!(matches!((enter(2, both), enter(3, a)), (Admission::Later, Admission::Later)));
        queues.leave(&first.keys);
        assert!(queues.next(Micros(0)).is_none());
        assert_eq!(queues.expire(Micros(1), Micros(1)).map(|(late, _)| late.request.0), Some(2));
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(3));
    }

    #[test]
    fn rejection_reports_the_backlog() {
        let mut queues = queues(1, 2);
        let coming = |number, arrived_at| Arrival { arrived_at: Micros(arrived_at), ..arrival(number, 1) };
        assert!(matches!(queues.enter(coming(0, 5)), Admission::Now(_)));
        assert!(matches!(queues.enter(coming(1, 10)), Admission::Later));
        assert!(matches!(queues.enter(coming(2, 20)), Admission::Later));
        let Admission::Never(_, Crowd { backlog, .. }) = queues.enter(coming(3, 40)) else {
            panic!("the queue should be full")
        };
        assert_eq!(backlog, Backlog { count: 2, max_age: 30, sum_age: 50 });
        let (first, _) = queues.expire(Micros(30), Micros(45)).expect("the oldest transaction has expired");
        assert_eq!((first.request, queues.len()), (RequestId(1), 1));
        assert!(queues.expire(Micros(30), Micros(45)).is_none());
    }

    #[test]
    fn busy_node_starts_the_oldest_transaction_first() {
        let (a, b, c) = (1, 2, 4);
        let mut queues = queues_of(1, 100, 2);
        let coming = |number, keys, arrived_at| Arrival { arrived_at: Micros(arrived_at), ..arrival(number, keys) };
        let (Admission::Now(first), Admission::Now(second)) =
            (queues.enter(coming(0, a, 0)), queues.enter(coming(1, b, 0)))
        else {
            panic!("the node should admit two transactions")
        };
        assert!(matches!(
            (queues.enter(coming(2, a, 10)), queues.enter(coming(3, c, 20))),
            (Admission::Later, Admission::Later)
        ));
        // Transaction 2, queued at its key, arrived before transaction 3, queued at the node.
        queues.leave(&first.keys);
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(2));
        assert!(queues.next(Micros(0)).is_none());
        let read = Arrival { is_ephemeral: true, ..coming(4, b, 40) };
        assert!(matches!(queues.enter(read), Admission::Later), "an ephemeral read also needs a node slot");
        queues.leave(&second.keys);
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(3));
        assert_eq!(
            queues.expire(Micros(30), Micros(90)).map(|(late, crowd)| (late.request.0, crowd.backlog.count)),
            Some((4, 1))
        );
        assert_eq!(queues.len(), 0);
    }

    #[test]
    fn full_queue_at_the_second_key_rejects_the_transaction() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 1);
        let mut enter = |number, keys| queues.enter(arrival(number, keys));
        assert!(matches!((enter(0, b), enter(1, b)), (Admission::Now(_), Admission::Later)));
        assert!(matches!((enter(2, both), enter(3, a)), (Admission::Never(..), Admission::Now(_))));
    }

    #[test]
    fn drain_rate_predicts_the_wait() {
        let mut queues = queues(1, 10_000);
        let coming = |number, arrived_at| Arrival { arrived_at: Micros(arrived_at), ..arrival(number, 1) };
        let mut active = vec![coming(0, 0)];
        assert!(matches!(queues.enter(coming(0, 0)), Admission::Now(_)));
        // Ten transactions arrive per dequeue. The run lasts 60 µs, so only the estimate can exceed the 100 µs limit.
        let mut refused = 0;
        for now in 1..=60 {
            for nth in 0..5 {
                if let Admission::Never(..) = queues.enter(coming(nth, now)) {
                    refused += 1;
                }
            }
            if now % 2 == 0 {
                for one in active.drain(..) {
                    queues.leave(&one.keys);
                }
                active.extend(queues.next(Micros(now)));
            }
        }
        assert!(refused > 50 && queues.len() <= 160, "{refused} refused, {} wait", queues.len());
    }

    #[test]
    fn zero_capacity_means_that_nothing_is_queued() {
        let mut queues = queues_of(1_000, 10_000, 1);
        let coming = |now: u64| Arrival { arrived_at: Micros(now), ..arrival(0, 1 << (now % 4)) };
        let (mut active, mut refused) = (Vec::new(), 0);
        for now in 1..=400 {
            let refuses_all = queues.capacity(Micros(now)).0 == 0;
            refused += usize::from(refuses_all);
            match queues.enter(coming(now)) {
                Admission::Now(arrival) => active.push(arrival),
                Admission::Later => assert!(!refuses_all, "at {now}"),
                Admission::Never(_, Crowd { backlog, .. }) => assert!(backlog.count > 0),
            }
            if now % 5 == 0 {
                for one in active.drain(..) {
                    queues.leave(&one.keys);
                }
                active.extend(queues.next(Micros(now)));
            }
        }
        assert!((50..350).contains(&refused), "{refused}");
    }

    #[test]
    fn drain_rate_resets_when_the_queue_empties() {
        let mut queues = queues(1, 10_000);
        let coming = |number, arrived_at| Arrival { arrived_at: Micros(arrived_at), ..arrival(number, 1) };
        for now in [0, 1_000_000] {
            assert!(matches!(queues.enter(coming(0, now)), Admission::Now(_)));
            for number in 1..100 {
                assert!(matches!(queues.enter(coming(number, now)), Admission::Later), "{number} at {now}");
            }
            for _ in 0..100 {
                queues.leave(&coming(0, now).keys);
                queues.next(Micros(now + 1));
            }
            assert_eq!((queues.len(), queues.node.active), (0, 0));
        }
    }

    #[test]
    fn arrival_is_rejected_when_the_oldest_entry_has_waited_too_long() {
        let mut queues = queues(1, 100);
        let coming = |number, arrived_at| Arrival { arrived_at: Micros(arrived_at), ..arrival(number, 1) };
        assert!(matches!(queues.enter(coming(0, 0)), Admission::Now(_)));
        assert!(matches!(
            (queues.enter(coming(1, 10)), queues.enter(coming(2, 110))),
            (Admission::Later, Admission::Later)
        ));
        assert!(matches!(queues.enter(coming(3, 111)), Admission::Never(..)));
    }
}
