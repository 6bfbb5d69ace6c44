//! The counters of a worker, and their sum over a node.

pub(crate) mod latency;
mod writes;

pub(crate) use writes::WriteOutcomes;

use latency::{Histogram, Minute};
use protocol::codec::DecodeError;
use protocol::{ClientOutcome, Micros, NodeId, NotApplied, Note, Path, TxnKind};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tracing::{debug, warn};
use transport::SendError;

/// Metric labels of the client-visible results: the outcome, and the path or reason.
pub(crate) const ENDS: [(&str, &str); 13] = [
    ("applied", "fast"),
    ("applied", "medium"),
    ("applied", "slow"),
    ("applied", "ephemeral"),
    ("applied", "recovery"),
    ("not_applied", "overloaded"),
    ("not_applied", "invalidated"),
    ("not_applied", "rejected"),
    ("not_applied", "unavailable"),
    ("not_applied", "misplaced"),
    ("not_applied", "refused"),
    ("unknown", "unknown"),
    ("not_applied", "shed"),
];

/// An index into [`ENDS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct End(usize);

impl End {
    /// The transaction was not started because the node is not accepting work.
    pub(crate) const REFUSED: Self = Self(10);

    pub(crate) fn of(outcome: &ClientOutcome) -> Self {
        Self(match outcome {
            ClientOutcome::Applied { path: Path::Fast, .. } => 0,
            ClientOutcome::Applied { path: Path::Medium, .. } => 1,
            ClientOutcome::Applied { path: Path::Slow, .. } => 2,
            ClientOutcome::Applied { path: Path::Ephemeral, .. } => 3,
            ClientOutcome::Applied { path: Path::Recovery, .. } => 4,
            ClientOutcome::NotApplied(NotApplied::Overloaded) => 5,
            ClientOutcome::NotApplied(NotApplied::Invalidated | NotApplied::Unheard) => 6,
            ClientOutcome::NotApplied(NotApplied::Rejected | NotApplied::Objected(_)) => 7,
            ClientOutcome::NotApplied(NotApplied::Shed(_)) => 12,
            ClientOutcome::NotApplied(NotApplied::Unavailable) => 8,
            ClientOutcome::NotApplied(NotApplied::Misplaced) => 9,
            ClientOutcome::Unknown | ClientOutcome::Forgotten => 11,
        })
    }

    const fn is_applied(self) -> bool {
        self.0 < 5
    }
}

/// Outcome counts of this node's client transactions, and latencies of the applied ones.
#[derive(Debug, Default)]
pub(crate) struct Ends {
    counts: [Cell<u64>; ENDS.len()],
    latencies: Histogram,
    latency_sum_us: Cell<u64>,
    minute: Minute<{ ENDS.len() }>,
}

impl Ends {
    pub(crate) fn count(&self, end: End, began: Micros, now: Micros) {
        let count = &self.counts[end.0];
        count.set(count.get() + 1);
        let latency = now.0.saturating_sub(began.0);
        if end.is_applied() {
            self.latencies.record(latency);
            self.latency_sum_us.set(self.latency_sum_us.get() + latency);
        }
        self.minute.record(now.0, end.0, end.is_applied().then_some(latency));
    }

    /// Counts transactions that were rejected before they reached the coordinator.
    pub(crate) fn count_refused(&self, refused: u64, why: NotApplied, now: Micros) {
        let end = End::of(&ClientOutcome::NotApplied(why));
        (0..refused).for_each(|_| self.count(end, now, now));
    }

    /// Returns the outcome counts since the node started.
    pub(crate) fn counts(&self) -> [u64; ENDS.len()] {
        std::array::from_fn(|at| self.counts[at].get())
    }

    /// Returns the latency histogram since the node started, and the sum of latencies in microseconds.
    pub(crate) fn latencies(&self) -> (&Histogram, u64) {
        (&self.latencies, self.latency_sum_us.get())
    }

    pub(crate) fn last_minute(&self, now: Micros) -> ([u64; ENDS.len()], Histogram) {
        self.minute.sum(now.0)
    }
}

/// An estimate of how far a peer's clock is ahead, over the last 30 to 60 seconds.
///
/// It is the maximum of a transaction id's timestamp minus the local wall clock on arrival, in microseconds. This
/// underestimates the offset by the minimum one-way network delay.
#[derive(Clone, Copy, Debug, Default)]
struct ClockLead {
    period: u64,
    highest: Option<i64>,
    before: Option<i64>,
}

/// Length of one clock-lead measurement period, in microseconds.
const LEAD_PERIOD_US: u64 = 30_000_000;

impl ClockLead {
    fn turn_to(&mut self, period: u64) {
        if self.period != period {
            self.before = self.highest.filter(|_| self.period + 1 == period);
            (self.period, self.highest) = (period, None);
        }
    }
}

/// Counts of peer messages.
#[derive(Debug)]
struct ByFirstByte([Cell<u64>; 256]);

impl Default for ByFirstByte {
    fn default() -> Self {
        Self([const { Cell::new(0) }; 256])
    }
}

/// Counters of one worker.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    notes: RefCell<BTreeMap<Note, u64>>,
    received: ByFirstByte,
    /// Peer messages that could not be decoded.
    bad_messages: Cell<u64>,
    /// Messages that could not be queued on their link.
    unsent: Cell<u64>,
    /// Unsent messages that exceeded the maximum frame size.
    too_long: Cell<u64>,
    pub(crate) ends: Ends,
    pub(crate) writes: Cell<WriteOutcomes>,
    leads: RefCell<BTreeMap<NodeId, ClockLead>>,
}

impl Counters {
    /// Adds the counts of another worker.
    pub(crate) fn add(&self, other: &Self) {
        let add = |sum: &Cell<u64>, count: &Cell<u64>| sum.set(sum.get() + count.get());
        other
            .notes
            .borrow()
            .iter()
            .for_each(|(note, count)| *self.notes.borrow_mut().entry(*note).or_default() += count);
        for (sum, count) in self.received.0.iter().zip(&other.received.0) {
            add(sum, count);
        }
        add(&self.bad_messages, &other.bad_messages);
        add(&self.unsent, &other.unsent);
        add(&self.ends.latency_sum_us, &other.ends.latency_sum_us);
        self.ends.counts.iter().zip(&other.ends.counts).for_each(|(sum, count)| add(sum, count));
        self.ends.latencies.add(&other.ends.latencies);
        self.ends.minute.add(&other.ends.minute);
        // One worker reads all frames of a peer.
        self.leads.borrow_mut().extend(other.leads.borrow().iter());
    }

    /// Counts the end of a client's transaction.
    pub(crate) fn count_end(&self, kind: TxnKind, end: End, began: Micros, now: Micros) {
        self.ends.count(end, began, now);
        if kind == TxnKind::Write {
            let mut writes = self.writes.get();
            writes.record(end.is_applied(), now);
            self.writes.set(writes);
        }
    }

    pub(crate) fn note(&self, note: Note) {
        *self.notes.borrow_mut().entry(note).or_default() += 1;
        if !matches!(note, Note::PathTaken(_) | Note::Bundle | Note::Bundled | Note::EarlyRead | Note::NearRead) {
            debug!(?note, "coordination");
        }
    }

    pub(crate) fn count_received(&self, message: &[u8]) {
        if let Some(byte) = message.first() {
            let count = &self.received.0[usize::from(*byte)];
            count.set(count.get() + 1);
        }
    }

    /// The number of messages from peers, for each kind of which there was any.
    pub(crate) fn received(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = (0..=u8::MAX).zip(&self.received.0).filter(|(_, count)| count.get() > 0);
        counts.filter_map(|(byte, count)| Some((protocol::message::kind_name(byte)?, count.get())))
    }

    /// Counts an authenticated message that was dropped as undecodable, which indicates a version mismatch or a bug.
    pub(crate) fn count_bad_message(&self, from: NodeId, error: &DecodeError) {
        let count = self.bad_messages.get() + 1;
        self.bad_messages.set(count);
        // Log only at powers of two, so that one peer cannot flood the log.
        if count.is_power_of_two() {
            warn!(%from, count, "dropped an undecodable message from {from}: {error}; check that the nodes run compatible versions");
        }
    }

    pub(crate) fn count_unsent(&self, to: NodeId, error: SendError) {
        self.unsent.set(self.unsent.get() + 1);
        if !matches!(error, SendError::TooLong { .. }) {
            return;
        }
        let count = self.too_long.get() + 1;
        self.too_long.set(count);
        // Log only at powers of two, because the peer keeps retrying its request.
        if count.is_power_of_two() {
            warn!(%to, count, "{error}: a partition may have grown too large; raise [peer_port] frame_max on all nodes, or delete some of its rows");
        }
    }

    /// Records that a new transaction id from `peer` was `lead_us` ahead of the local wall clock.
    pub(crate) fn note_lead(&self, peer: NodeId, lead_us: i64, now: Micros) {
        let mut leads = self.leads.borrow_mut();
        let lead = leads.entry(peer).or_default();
        lead.turn_to(now.0 / LEAD_PERIOD_US);
        lead.highest = lead.highest.max(Some(lead_us));
    }

    /// Returns the estimated clock lead of `peer` in microseconds, or `None` if it started no transaction recently.
    pub(crate) fn lead_of(&self, peer: NodeId, now: Micros) -> Option<i64> {
        let mut lead = self.leads.borrow().get(&peer).copied()?;
        lead.turn_to(now.0 / LEAD_PERIOD_US);
        lead.highest.max(lead.before)
    }

    /// Returns a snapshot of the protocol counters.
    pub(crate) fn figures(&self) -> ProtocolCounts {
        let notes = self.notes.borrow();
        let path = |path| notes.get(&Note::PathTaken(path)).copied().unwrap_or(0);
        let of = |note| notes.get(&note).copied().unwrap_or(0);
        ProtocolCounts {
            fast: path(Path::Fast),
            medium: path(Path::Medium),
            slow: path(Path::Slow),
            recoveries: of(Note::RecoveryStarted),
            invalidations: of(Note::InvalidationStarted),
            preempted: of(Note::Preempted),
            rejected: of(Note::Rejected),
            soft_rejects: of(Note::SoftReject),
            shed: of(Note::Shed),
            clock_skew: of(Note::ClockSkew),
            another_reader: of(Note::AnotherReader),
            bundles: of(Note::Bundle),
            bundled: of(Note::Bundled),
            unbundled: of(Note::Unbundled),
            bundles_split: of(Note::BundleSplit),
            early_reads: of(Note::EarlyRead),
            near_reads: of(Note::NearRead),
            bad_messages: self.bad_messages.get(),
            unsent_messages: self.unsent.get(),
        }
    }
}

/// Protocol event counts since the node started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProtocolCounts {
    /// Transactions coordinated here that were decided on the fast path.
    pub fast: u64,
    /// Transactions coordinated here that were decided on the medium path.
    pub medium: u64,
    /// Transactions coordinated here that were decided on the slow path.
    pub slow: u64,
    /// Recoveries started by this node.
    pub recoveries: u64,
    /// Invalidations started by this node.
    pub invalidations: u64,
    /// Coordinations preempted by a higher ballot.
    pub preempted: u64,
    /// Transactions that a replica rejected at PreAccept.
    pub rejected: u64,
    /// Votes by this node that requested load shedding because of a backlog.
    pub soft_rejects: u64,
    /// Transactions coordinated here that were aborted by load shedding.
    pub shed: u64,
    /// Messages rejected because their transaction's timestamp was too far ahead of the local clock.
    pub clock_skew: u64,
    /// Reads retried on another replica.
    pub another_reader: u64,
    /// Bundles that began.
    pub bundles: u64,
    /// Their members.
    pub bundled: u64,
    /// The members that ran again alone.
    pub unbundled: u64,
    /// The bundles of which some members executed while others waited.
    pub bundles_split: u64,
    /// Client transactions that have got remote data without a read round.
    pub early_reads: u64,
    /// Reads of programs that the nearest replicas served without a quorum.
    pub near_reads: u64,
    /// Peer messages that could not be decoded.
    pub bad_messages: u64,
    /// Messages that could not be queued on their link.
    pub unsent_messages: u64,
}

impl std::ops::Add for ProtocolCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            fast: self.fast + other.fast,
            medium: self.medium + other.medium,
            slow: self.slow + other.slow,
            recoveries: self.recoveries + other.recoveries,
            invalidations: self.invalidations + other.invalidations,
            preempted: self.preempted + other.preempted,
            rejected: self.rejected + other.rejected,
            soft_rejects: self.soft_rejects + other.soft_rejects,
            shed: self.shed + other.shed,
            clock_skew: self.clock_skew + other.clock_skew,
            another_reader: self.another_reader + other.another_reader,
            bundles: self.bundles + other.bundles,
            bundled: self.bundled + other.bundled,
            unbundled: self.unbundled + other.unbundled,
            bundles_split: self.bundles_split + other.bundles_split,
            early_reads: self.early_reads + other.early_reads,
            near_reads: self.near_reads + other.near_reads,
            bad_messages: self.bad_messages + other.bad_messages,
            unsent_messages: self.unsent_messages + other.unsent_messages,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Blob, Timestamp};

    const SECOND: u64 = 1_000_000;

    #[test]
    fn outcomes_map_to_their_labels() {
        let applied = |path| ClientOutcome::Applied {
            result: Blob::default(),
            path,
            at: Timestamp::NONE,
            waits: protocol::Waits::default(),
        };
        let paths = [Path::Fast, Path::Medium, Path::Slow, Path::Ephemeral, Path::Recovery];
        for path in paths {
            assert_eq!(ENDS[End::of(&applied(path)).0], ("applied", path.name()));
        }
        assert_eq!(ENDS[End::of(&ClientOutcome::NotApplied(NotApplied::Rejected)).0], ("not_applied", "rejected"));
        assert_eq!(ENDS[End::of(&ClientOutcome::Unknown).0].0, "unknown");
        assert_eq!(ENDS[End::REFUSED.0].1, "refused");
    }

    #[test]
    fn only_applied_transactions_have_a_latency() {
        let ends = Ends::default();
        ends.count(End::of(&ClientOutcome::Unknown), Micros(0), Micros(10 * SECOND));
        ends.count(End(0), Micros(10), Micros(17));
        let (times, sum) = ends.latencies();
        assert_eq!((times.count(), sum), (1, 7));
        let (counts, minute) = ends.last_minute(Micros(10 * SECOND));
        assert_eq!((counts[0], counts[11], minute.quantile(0.99)), (1, 1, Some(7)));
    }

    #[test]
    fn maximum_clock_lead_expires_after_two_periods() {
        let counters = Counters::default();
        let peer = NodeId(2);
        let at = |s: u64| Micros(s * SECOND);
        assert_eq!(counters.lead_of(peer, at(0)), None);
        counters.note_lead(peer, -300, at(1));
        counters.note_lead(peer, -900, at(2));
        assert_eq!(counters.lead_of(peer, at(29)), Some(-300));
        counters.note_lead(peer, -500, at(31));
        assert_eq!(counters.lead_of(peer, at(59)), Some(-300));
        assert_eq!(counters.lead_of(peer, at(61)), Some(-500));
        assert_eq!(counters.lead_of(peer, at(200)), None);
    }
}
