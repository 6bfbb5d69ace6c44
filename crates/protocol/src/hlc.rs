//! The node's hybrid logical clock. It reserves ranges in the journal so that a restart never reissues a value.

use crate::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::id::NodeId;
use crate::time::{Micros, Now};
use crate::timestamp::{Ballot, Epoch, Hlc, Timestamp, TxnId, TxnShape};
use crate::{invariant, paranoid};
use std::sync::Arc;

/// How far ahead of the wall clock a reservation reaches. A node that restarts at once comes back with a clock at most this far ahead.
pub const RESERVATION: Micros = Micros::from_secs(2);

/// How far another node's vote may move the reservation ahead of the wall clock.
const LEAD_MAX: Micros = Micros::from_secs(60);

/// The size of a reservation while the logical clock is ahead of the wall clock and advances by one per value. With
/// full-size reservations, repeated restarts would push the cluster's clocks further ahead each time.
const STRIDE: u64 = 200_000;

/// Issued values may pass the durable reservation by this much before issuing stops; the journal record already includes it.
const SLACK: u64 = 100_000;

/// How far a worker may run ahead of the node's clock. One of `n` workers has a value every `n` microseconds.
const WORKER_LEAD_MAX: u64 = 10_000;

/// The flags of the timestamps that a clock with several workers witnesses. No transaction id has them.
const WITNESSED: u8 = 0x0e;

/// The flags of the ballots of a rebuild. Those of a running node have none.
const REBUILDING: u8 = 1;

/// The clock of one node, shared by its stores and coordinators and handed to each turn. It is thread-safe.
///
/// Every value it issues is unique on the node, and with the node id unique in the cluster. Ids and ballots leave the node without
/// a record of their own, so they are issued only up to the durable reservation; a witnessed timestamp is journalled before it
/// leaves and needs none.
#[derive(Debug)]
pub struct NodeClock {
    node: NodeId,
    epoch: Epoch,
    shared: Arc<ClockState>,
    worker: Option<WorkerSequence>,
    /// Identifies the process if it rebuilds the node; see [`Self::for_rebuild`].
    rebuild: Option<u32>,
}

#[derive(Debug)]
struct ClockState {
    last: AtomicU64,
    /// See [`NodeClock::resumed_at`].
    resumed_at: AtomicU64,
    reserved: AtomicU64,
    wanted: AtomicU64,
    is_held: AtomicBool,
    /// The monotonic time of the last [`NodeClock::keep_pace`].
    paced_at: AtomicU64,
}

/// Issues the ids and ballots that equal `index` modulo `count`. They do not advance the other workers, because each
/// skips up to `count` values.
#[derive(Debug)]
struct WorkerSequence {
    index: u64,
    count: u64,
    last: AtomicU64,
    /// The highest wall time at which this worker has issued a value.
    wall: AtomicU64,
}

impl NodeClock {
    /// A clock that resumes above `resume_at`, the highest reservation or local timestamp in the journal.
    ///
    /// It issues nothing until [`NodeClock::reserved`] reports a durable reservation.
    pub fn new(node: NodeId, epoch: Epoch, resume_at: Hlc) -> Self {
        let shared = ClockState {
            last: AtomicU64::new(resume_at.0),
            resumed_at: AtomicU64::new(resume_at.0),
            reserved: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
            is_held: AtomicBool::new(false),
            paced_at: AtomicU64::new(0),
        };
        Self { node, epoch, shared: Arc::new(shared), worker: None, rebuild: None }
    }

    /// A clock that issues only ballots, for a process that rebuilds `node` and so has no journal to reserve them in.
    ///
    /// Such a ballot is no time. Its epoch counts the ballots of the process, its clock value is the random `process`,
    /// and its flags set it apart from every ballot that the node has issued or will issue.
    pub fn for_rebuild(node: NodeId, process: u32) -> Self {
        Self { rebuild: Some(process), ..Self::new(node, Epoch(1), Hlc(0)) }
    }

    /// Divides the clock among `count` workers, so that an id tells which of them issued it.
    pub fn per_worker(self, count: usize) -> Vec<Self> {
        let Self { node, epoch, shared, rebuild, .. } = self;
        let count = count as u64;
        let sequence = |index| WorkerSequence { index, count, last: AtomicU64::new(0), wall: AtomicU64::new(0) };
        let worker = |index| (count > 1).then(|| sequence(index));
        let clock = |index| Self { node, epoch, shared: Arc::clone(&shared), worker: worker(index), rebuild };
        (0..count).map(clock).collect()
    }

    /// The one of `count` workers that issued `id`, if this node did.
    pub fn worker_of(id: TxnId, count: usize) -> usize {
        (id.hlc().0 % count as u64) as usize
    }

    /// The node that owns the clock.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The epoch of the timestamps that the clock issues.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The current reading, without issuing anything.
    pub fn read(&self, now: Now) -> Hlc {
        Hlc(self.shared.last.load(Ordering::Relaxed).max(now.wall.0))
    }

    /// Withholds reservations, and so ids and ballots, until [`Self::advance_to`]. A starting node holds its clock until
    /// it knows the time, because a reservation cannot be taken back.
    pub fn hold(&self) {
        self.shared.is_held.store(true, Ordering::Relaxed);
    }

    /// See [`Self::hold`].
    pub fn is_held(&self) -> bool {
        self.shared.is_held.load(Ordering::Relaxed)
    }

    /// Ends a hold, and issues only values above `time` from now on.
    pub fn advance_to(&self, time: Hlc) {
        self.shared.last.fetch_max(time.0, Ordering::Relaxed);
        self.shared.resumed_at.fetch_max(time.0, Ordering::Relaxed);
        self.shared.is_held.store(false, Ordering::Relaxed);
    }

    /// A time that is not below any reading at which an earlier run of this node could issue ids.
    pub fn resumed_at(&self) -> Hlc {
        Hlc(self.shared.resumed_at.load(Ordering::Relaxed))
    }

    /// The highest value that the clock has reached or reserved.
    pub fn highest(&self) -> Hlc {
        self.last().max(Hlc(self.shared.reserved.load(Ordering::Relaxed)))
    }

    /// The reservation to make durable now, if the present one runs out within half its span.
    pub fn reservation_due(&self, now: Now) -> Option<Hlc> {
        if self.is_held() {
            return None;
        }
        let asked = self.shared.wanted.load(Ordering::Relaxed).min(now.wall.0 + LEAD_MAX.0);
        let ahead = self.shared.last.load(Ordering::Relaxed).max(asked);
        let upto = |span: u64, stride: u64| (now.wall.0 + span).max(ahead + stride);
        let is_due = upto(RESERVATION.0 / 2, STRIDE / 2) > self.shared.reserved.load(Ordering::Relaxed);
        is_due.then(|| Hlc(upto(RESERVATION.0, STRIDE) + SLACK))
    }

    /// Records that a reservation up to `upto` is durable.
    pub fn reserved(&self, upto: Hlc) {
        self.shared.reserved.fetch_max(upto.0.saturating_sub(SLACK), Ordering::Relaxed);
    }

    /// The last value of the sequence from which ids and ballots come.
    fn issued(&self) -> &AtomicU64 {
        self.worker.as_ref().map_or(&self.shared.last, |worker| &worker.last)
    }

    /// The value for an id or ballot that follows `issued`; `None` while the reservation is exhausted, for example
    /// during a stalled fsync.
    fn next(&self, now: Now, issued: u64) -> Option<u64> {
        let reserved = self.shared.reserved.load(Ordering::Relaxed);
        let mut next = now.wall.0.min(reserved).max(issued + 1);
        if let Some(WorkerSequence { index, count, .. }) = self.worker {
            next = next.max(self.last().0 + 1);
            next += (index + count - next % count) % count;
        }
        (reserved != 0 && next <= reserved + SLACK).then_some(next)
    }

    /// Whether the reservation covers the present, and has enough values left for all ids and ballots of one turn.
    pub fn can_issue(&self, now: Now) -> bool {
        let reserved = self.shared.reserved.load(Ordering::Relaxed);
        let next = self.next(now, self.issued().load(Ordering::Relaxed));
        let Some(next) = next.filter(|next| (now.wall.0..=reserved + SLACK / 2).contains(next)) else { return false };
        let is_in_reach = || next <= self.read(now).0 + WORKER_LEAD_MAX;
        if !is_in_reach() {
            self.keep_pace(now);
        }
        is_in_reach()
    }

    /// Advances the node's clock for a worker that has used up its lead, if the wall clock does not.
    ///
    /// After a restart, a peer's timestamp or a step back of the wall clock, the node's clock is ahead and stands still.
    /// It then advances at half speed, so that the workers go on and the wall clock still catches up.
    #[cold]
    fn keep_pace(&self, now: Now) {
        let Some(worker) = &self.worker else { return };
        self.shared.last.fetch_max(worker.wall.load(Ordering::Relaxed), Ordering::Relaxed);
        let last = self.last().0;
        if last > now.wall.0 {
            let elapsed = now.mono.0.saturating_sub(self.shared.paced_at.fetch_max(now.mono.0, Ordering::Relaxed));
            let paced = (last + elapsed / 2).min(worker.last.load(Ordering::Relaxed));
            self.shared.last.fetch_max(paced, Ordering::Relaxed);
        }
    }

    fn issue(&self, now: Now) -> Option<Hlc> {
        let hlc = advance(self.issued(), |issued| self.next(now, issued))?;
        if let Some(worker) = &self.worker {
            // Only the worker's own thread writes it.
            let wall = worker.wall.load(Ordering::Relaxed).max(now.wall.0.min(hlc.0));
            worker.wall.store(wall, Ordering::Relaxed);
        }
        paranoid!(
            self.worker.as_ref().is_none_or(|worker| hlc.0 % worker.count == worker.index),
            "replies are routed by the id, so it must identify its worker"
        );
        Some(hlc)
    }

    /// A new transaction id. It is in the past if the reservation has run out, as after a pause or during a stalled fsync.
    pub fn txn_id(&self, now: Now, shape: TxnShape) -> Option<TxnId> {
        self.issue(now).map(|hlc| TxnId::new(self.epoch, hlc, self.node, shape))
    }

    /// A new ballot above `above`; `None` while the reservation is exhausted.
    ///
    /// The clock value makes a ballot unique. A ballot whose clock value is out of reach is outbid by the epoch, which
    /// is compared first and serves as a counter, so no other node's clock can block a recovery.
    pub fn ballot(&self, now: Now, above: Ballot) -> Option<Ballot> {
        let rival = above.as_timestamp();
        if rival.epoch() == Timestamp::MAX.epoch() {
            return None;
        }
        if let Some(process) = self.rebuild {
            let next = |last: u64| Some(last.max(rival.epoch().0) + 1).filter(|next| *next < Timestamp::MAX.epoch().0);
            let Hlc(count) = advance(&self.shared.last, next)?;
            let timestamp = Timestamp::new(Epoch(count), Hlc(process.into()), REBUILDING, self.node);
            return Some(Ballot::from_timestamp(timestamp));
        }
        if rival.hlc().0 <= self.shared.reserved.load(Ordering::Relaxed) {
            self.hear(rival.hlc());
        }
        let hlc = self.issue(now)?;
        let epoch = Epoch(rival.epoch().0 + u64::from(hlc <= rival.hlc()));
        let ballot = Ballot::new(self.epoch.max(epoch), hlc, self.node);
        invariant!(ballot > above, "a new ballot outbids {above:?}");
        Some(ballot)
    }

    /// Advances the clock past another node's reading `hlc`, as soon as the reservation allows.
    pub fn hear(&self, hlc: Hlc) {
        if hlc.0 <= self.shared.reserved.load(Ordering::Relaxed) {
            self.shared.last.fetch_max(hlc.0, Ordering::Relaxed);
        } else {
            self.shared.wanted.fetch_max(hlc.0, Ordering::Relaxed);
        }
    }

    /// A timestamp of this node, unique and with an hlc above that of `other`.
    pub fn unique_after(&self, now: Now, other: Timestamp) -> Timestamp {
        let floor = now.wall.0.max(other.hlc().0 + 1);
        let next = advance(&self.shared.last, |last| Some(floor.max(last + 1))).unwrap_or_default();
        let flags = if self.worker.is_some() { WITNESSED } else { 0 };
        let witnessed = Timestamp::new(self.epoch.max(other.epoch()), next, flags, self.node);
        invariant!(witnessed > other, "a witnessed timestamp is ordered after the conflict at {other}");
        witnessed
    }

    /// A time above every id and ballot that this node has issued, also in earlier runs and on other workers.
    pub fn issued_before(&self) -> Hlc {
        Hlc(self.last().0.max(self.shared.reserved.load(Ordering::Relaxed) + SLACK) + 1)
    }

    /// The last value issued, apart from the ids and ballots of workers.
    pub fn last(&self) -> Hlc {
        Hlc(self.shared.last.load(Ordering::Relaxed))
    }
}

/// Replaces `value` by its successor in one atomic step, and returns that.
fn advance(value: &AtomicU64, successor: impl Fn(u64) -> Option<u64>) -> Option<Hlc> {
    let mut next = None;
    let update = |value| {
        next = successor(value);
        invariant!(next.is_none_or(|next| next > value), "the clock never repeats a value or goes back");
        next
    };
    value.try_update(Ordering::Relaxed, Ordering::Relaxed, update).ok().and(next).map(Hlc)
}
