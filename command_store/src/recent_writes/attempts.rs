//! Recognises the speculative attempts of Java and gocql, which have timestamps of their own.
//!
//! Such an attempt is the same on the wire as a new, equal write. It does harm only if another attempt has answered its
//! caller, and another client has then written the same cells. Two rules look for that:
//!
//! - An equal write that took much longer to arrive than the one before it gets an error.
//! - The attempt was sent before that answer, and so before the other client's write began. An equal write that such a write
//!   has overtaken therefore gets no vote. If it is prepared, its driver is told to send it again. A driver that has the
//!   answer ignores that, so a new write succeeds and an abandoned attempt ends.
//!
//! The first rule needs only a replica that has voted for both attempts, and there always is one. The second relies on the
//! cluster time. No single replica need know both other writes, so each tells its [`Doubts`] with its vote:
//!
//! - A write that executes at its id has a majority of votes for that id, and no such vote follows the other client's write.
//!   One of those replicas votes on that write later, and so orders it after the attempt.
//! - If no voter knows the other attempt, one has seen this write first. The other attempt is then answered only once this
//!   one is decided, and the other client's write begins after that.
//! - Otherwise a late vote could move the attempt behind a write that no voter has seen, so the coordinator tries again. It
//!   does so only once, unless a voter has seen such a write, because a write to a busy partition may never get its id.

use super::{Chain, Obstacle, Outcome, RecentWrites, Record};
use crate::cfk::{Entry, EntryStatus};
use protocol::stamp::{Change, Doubts, Objection, Stamp, Touch, Touches};
use protocol::{Micros, TxnId, TxnKind};
use std::ops::Range;

/// How much earlier than the write itself another attempt of it can have been sent, as far as a store looks.
pub(super) const SPECULATION_MAX: Micros = Micros::from_secs(2);

/// A write that takes this many microseconds longer to arrive than an equal one counts as a stale attempt of that.
const ATTEMPT_DELAY_MAX: u64 = 100_000;

/// A younger write that cannot be confirmed runs although it seems overtaken. Its age is within the errors of the clocks.
const UNCONFIRMED_AGE_MAX: Micros = Micros::from_millis(10);

/// A client with more writes to a partition within [`SPECULATION_MAX`] raises no [`Doubts::may_be_attempt`]. They conflict
/// all the time, so each would begin again.
const BUSY_ABOVE: usize = 32;

/// Whether a driver may speculate on the write, and a further attempt would run again.
fn is_idempotent(stamp: &Stamp, touches: &[u8]) -> bool {
    stamp.flags & (Stamp::UNCONDITIONAL | Stamp::HAS_REQUEST_ID) == Stamp::UNCONDITIONAL
        && Touch::all(touches).all(|touch| !matches!(touch.change, Change::Adjusts | Change::Unknown))
}

impl Record {
    /// The highest timestamp that counts as an attempt of this write, if the store evicts the record at `now`.
    ///
    /// The attempt that arrives late may be the one that was sent second. A busy store evicts early, so the margin is at
    /// most half of the record's age. A prompt write then still gets a vote.
    pub(super) fn latest_attempt(&self, now: Micros) -> i64 {
        if self.flags & Stamp::RENEWS == 0 {
            return self.timestamp;
        }
        let margin = SPECULATION_MAX.0.min((now - self.voted_at).0 / 2);
        self.timestamp.saturating_add_unsigned(margin)
    }

    /// Whether this record or an earlier one of its chain may be an attempt of the same write as `stamp`.
    fn is_near(&self, stamp: &Stamp) -> bool {
        self.newest >= stamp.timestamp.saturating_sub_unsigned(SPECULATION_MAX.0)
    }

    fn overlaps<'a>(&'a self, touches: &Touches<'a>) -> bool {
        Touch::all(&self.touches).any(|own| touches.overlapping(&own).next().is_some())
    }
}

impl RecentWrites {
    /// The records of `chain` that may be attempts of the same write as `stamp`, by their timestamps. Newest first.
    fn near(&self, chain: &Chain, stamp: &Stamp) -> impl Iterator<Item = &Record> {
        self.walk(chain).map(|(_, record)| record).take_while(|record| record.is_near(stamp))
    }

    /// Whether the write looks like a speculative attempt with a timestamp of its own, and another attempt was applied a
    /// while ago. Its caller has had that result, so it could undo what any client has written since.
    pub(super) fn is_late_attempt(&self, chain: &Chain, stamp: &Stamp, touches: &[u8], now: Micros) -> bool {
        // The first test only saves the search. The delay below compares two attempts, so a wrong clock does not enter it.
        if (now - Micros(stamp.sent_at)).0 < ATTEMPT_DELAY_MAX / 2 || !is_idempotent(stamp, touches) {
            return false;
        }
        let own = Touches::of(touches);
        let is_late = |record: &Record| {
            let lead = stamp.timestamp.saturating_sub(record.timestamp);
            let delay = (now - record.voted_at).0.saturating_sub(lead.unsigned_abs());
            // A driver speculates until it has read the reply, which may have been as slow as this request.
            let in_flight = record.took.0 + if stamp.flags & Stamp::RENEWS != 0 { delay } else { 0 };
            (-SPECULATION_MAX.0.cast_signed()..=in_flight.cast_signed()).contains(&lead) && delay > ATTEMPT_DELAY_MAX
        };
        self.last_equal(chain, stamp, &own).filter(|record| record.outcome != Outcome::Unfinished).any(is_late)
    }

    /// The writes that equal `stamp` and may have taken effect, back to the client's previous write to the same cells. A
    /// driver sends no further attempt once its caller has gone on to the next write.
    fn last_equal<'r>(
        &'r self,
        chain: &Chain,
        stamp: &Stamp,
        touches: &Touches<'r>,
    ) -> impl Iterator<Item = &'r Record> {
        let mut is_past = false;
        let through_previous = move |record: &&'r Record| {
            let is_previous =
                record.outcome != Outcome::Unfinished && record.timestamp < stamp.timestamp && record.overlaps(touches);
            !std::mem::replace(&mut is_past, is_previous)
        };
        let effective = self.near(chain, stamp).filter(|record| record.outcome != Outcome::NoEffect);
        effective.take_while(through_previous).filter(|record| record.digest == stamp.digest)
    }

    /// The last write with which the client has sent the same statement under another timestamp. Its caller may have that
    /// result.
    pub(super) fn other_attempt(&self, chain: &Chain, stamp: &Stamp) -> Option<&Record> {
        self.near(chain, stamp).find(|record| record.digest == stamp.digest && record.outcome != Outcome::NoEffect)
    }

    /// Whether an equal write that has finished may have been in flight with this one. Fails if one is unfinished, because
    /// attempts that doubt each other would all begin again, without end. Earlier members of its bundle are answered with it.
    fn may_be_attempt(&self, chain: &Chain, stamp: &Stamp, own: u64) -> Result<bool, Obstacle> {
        if self.near(chain, stamp).filter(|record| record.outcome != Outcome::NoEffect).nth(BUSY_ABOVE).is_some() {
            return Ok(false);
        }
        let mut was_in_flight = false;
        let near = self.walk(chain).take_while(|(_, record)| record.is_near(stamp));
        for (number, record) in near.filter(|(number, record)| *number < own && record.digest == stamp.digest) {
            match record.outcome {
                Outcome::NoEffect => {}
                Outcome::Unfinished => return Err(self.awaiting(number)),
                Outcome::MaybeApplied | Outcome::Applied => {
                    let answered_by = record.timestamp.saturating_add_unsigned(record.took.0 + ATTEMPT_DELAY_MAX);
                    was_in_flight |= stamp.timestamp <= answered_by;
                }
            }
        }
        Ok(was_in_flight)
    }

    /// Objects to a write that equals an earlier one, if another client's write has overtaken it. The store knows the
    /// transactions `known` at its partition. The records from the number `own` on are of earlier members of its bundle.
    pub(super) fn doubt_attempt(
        &self,
        chain: Option<&Chain>,
        stamp: &Stamp,
        (partition, touches): (u64, &[u8]),
        (known, own): (&[Entry], u64),
        now: Micros,
    ) -> Result<Doubts, Obstacle> {
        let sent_at = Micros(stamp.sent_at);
        let is_confirmable = stamp.flags & Stamp::CONFIRMABLE != 0;
        let is_checked = is_confirmable || now - sent_at > UNCONFIRMED_AGE_MAX;
        if !is_checked || !is_idempotent(stamp, touches) {
            return Ok(Doubts::default());
        }
        let touches = Touches::of(touches);
        let at_partition = |numbers: Range<u64>| {
            numbers.filter_map(|number| self.record(number)).filter(|record| record.partition == partition)
        };
        let would_be_undone = |record: &Record| {
            record.client != stamp.client
                && record.digest != stamp.digest
                && record.outcome != Outcome::NoEffect
                && record.began_at >= sent_at
                && record.overlaps(&touches)
        };
        let has_overtaken = |entry: &Entry| {
            let mut records = at_partition(self.latest.get(&entry.id).cloned().unwrap_or_default()).peekable();
            match records.peek() {
                // A bundle's writes to one partition all have stamps, or none has.
                Some(_) => records.any(would_be_undone),
                // The attempts to which the store has objected have no records either.
                None => {
                    entry.id.kind() == TxnKind::Write
                        && !matches!(entry.status, EntryStatus::NotAccepted | EntryStatus::Invalidated)
                }
            }
        };
        let later = &known[known.partition_point(|entry| entry.id.hlc().0 < sent_at.0)..];
        let is_overtaken = later.iter().any(has_overtaken) || at_partition(own..self.end()).any(would_be_undone);
        let doubts = Doubts { is_overtaken, may_be_attempt: false };
        let Some(chain) = chain else { return Ok(doubts) };
        let may_be_attempt = self.may_be_attempt(chain, stamp, own)?;
        if !is_overtaken {
            return Ok(Doubts { may_be_attempt, ..doubts });
        }
        // An error needs better evidence than a repetition does, which also covers the writes of other threads in between.
        let other = if is_confirmable {
            self.other_attempt(chain, stamp)
        } else {
            self.last_equal(chain, stamp, &touches).next()
        };
        let Some(other) = other else { return Ok(doubts) };
        Err(Obstacle::Objection(match other.outcome {
            _ if is_confirmable => Objection::Unconfirmed,
            // Its coordinator may have answered already. This write's coordinator tries again.
            Outcome::Unfinished => Objection::Unfinished,
            _ => Objection::Repeated,
        }))
    }

    /// The doubts about the writes of the unfinished transaction `id`. All apply if its records may be lost.
    pub(crate) fn doubts(&self, id: TxnId) -> Doubts {
        if self.unrecorded.contains(&id) {
            return Doubts { is_overtaken: true, may_be_attempt: true };
        }
        let numbers = self.unfinished.get(&id).cloned().unwrap_or_default();
        numbers.filter_map(|number| self.record(number)).fold(Doubts::default(), |all, record| all.join(record.doubts))
    }
}
