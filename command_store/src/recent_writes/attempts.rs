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
//! The first rule needs only a replica that has voted for both attempts, and there always is one. The second needs that
//! replica to know the other client's write too, and relies on the cluster time.

use super::{Chain, Outcome, RecentWrites, Record};
use crate::cfk::{Entry, EntryStatus};
use protocol::stamp::{Change, Objection, Stamp, Touch, Touches};
use protocol::{Micros, TxnKind};
use std::ops::Range;

/// How much earlier than the write itself another attempt of it can have been sent, as far as a store looks.
pub(super) const SPECULATION_MAX: Micros = Micros::from_secs(2);

/// A write that takes this many microseconds longer to arrive than an equal one counts as a stale attempt of that.
const ATTEMPT_DELAY_MAX: u64 = 100_000;

/// A younger write that cannot be confirmed runs although it seems overtaken. Its age is within the errors of the clocks.
const UNCONFIRMED_AGE_MAX: Micros = Micros::from_millis(10);

/// Whether a driver may speculate on the write, and a further attempt would run again.
fn is_idempotent(stamp: &Stamp, touches: &[u8]) -> bool {
    stamp.flags & (Stamp::UNCONDITIONAL | Stamp::HAS_REQUEST_ID) == Stamp::UNCONDITIONAL
        && Touch::all(touches).all(|touch| !matches!(touch.change, Change::Adjusts | Change::Unknown))
}

impl Record {
    fn overlaps<'a>(&'a self, touches: &Touches<'a>) -> bool {
        Touch::all(&self.touches).any(|own| touches.overlapping(&own).next().is_some())
    }
}

impl RecentWrites {
    /// The records of `chain` that may be attempts of the same write as `stamp`, by their timestamps. Newest first.
    fn near(&self, chain: &Chain, stamp: &Stamp) -> impl Iterator<Item = &Record> {
        let since = stamp.timestamp.saturating_sub_unsigned(SPECULATION_MAX.0);
        self.walk(chain).map(|(_, record)| record).take_while(move |record| record.newest >= since)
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

    /// The objection to a write that equals an earlier one, if another client's write has overtaken it. The store knows
    /// the transactions `known` at its partition. The records from the number `own` on are of earlier members of its bundle.
    pub(super) fn doubt_attempt(
        &self,
        chain: &Chain,
        stamp: &Stamp,
        (partition, touches): (u64, &[u8]),
        (known, own): (&[Entry], u64),
        now: Micros,
    ) -> Option<Objection> {
        let sent_at = Micros(stamp.sent_at);
        let is_confirmable = stamp.flags & Stamp::CONFIRMABLE != 0;
        if !(is_confirmable || now - sent_at > UNCONFIRMED_AGE_MAX) || !is_idempotent(stamp, touches) {
            return None;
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
        if !is_overtaken {
            return None;
        }
        // An error needs better evidence than a repetition does, which also covers the writes of other threads in between.
        if is_confirmable {
            return self.other_attempt(chain, stamp).map(|_| Objection::Unconfirmed);
        }
        self.last_equal(chain, stamp, &touches).next().map(|other| match other.outcome {
            // Its coordinator may have answered already. This write's coordinator tries again.
            Outcome::Unfinished => Objection::Unfinished,
            _ => Objection::Repeated,
        })
    }
}
