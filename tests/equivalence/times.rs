//! The timestamps, TTLs and expiries that statements use, and how to recognise them in a result.

use std::time::{SystemTime, UNIX_EPOCH};

/// Every TTL is a multiple of this many seconds, which is longer than a round.
pub(super) const TTL_STEP: i64 = 10_000;

/// Twenty years.
pub(super) const TTL_MAX: i64 = 630_720_000;

/// Two seconds in 2065.
pub(super) const FUTURE_EXPIRIES: [i64; 2] = [3_000_000_000, 3_000_005_000];

/// A second in 2001, which is further back than any `gc_grace_seconds`.
const ANCIENT_EXPIRY: i64 = 1_000_000_000;

/// How far the cluster time may be from the clock of the test, in seconds.
const SKEW: i64 = 2;

/// The highest `max_future_skew_ms`, in seconds.
pub(super) const HARDENED_SKEW: i64 = 3600;

/// The future timestamps are this many seconds ahead, which is longer than a round.
const LEAD: i64 = HARDENED_SKEW - 60;

const MICROS: i64 = 1_000_000;

pub(super) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs().cast_signed()
}

/// The second in which a round began. A seed gives the same statements, except for the times that count from here.
#[derive(Clone, Copy)]
pub(super) struct Start(pub(super) i64);

impl Start {
    pub(super) fn past_timestamp(self) -> i64 {
        (self.0 - 3600) * MICROS
    }

    pub(super) fn future_timestamp(self) -> i64 {
        (self.0 + LEAD) * MICROS
    }

    /// A hardened table accepts the timestamps below this one.
    pub(super) fn hardened_limit(self) -> i64 {
        (self.0 + HARDENED_SKEW) * MICROS
    }

    pub(super) fn past_expiries(self) -> [i64; 2] {
        [self.0 - 3600, ANCIENT_EXPIRY]
    }

    /// A timestamp that compares with those of the statements as the present does.
    pub(super) fn present(self) -> i64 {
        self.0 * MICROS
    }

    /// Whether a clock can have given this write time.
    pub(super) fn is_present(self, timestamp: i64) -> bool {
        ((self.0 - SKEW) * MICROS..(now() + 1 + SKEW) * MICROS).contains(&timestamp)
    }

    /// The `USING EXPIRY` that leaves `ttl` seconds to a read that was sent in the second `sent`.
    pub(super) fn expiry_of(ttl: i64, sent: i64) -> Option<i64> {
        FUTURE_EXPIRIES.into_iter().find(|expiry| (sent - SKEW..=now() + SKEW).contains(&(expiry - ttl)))
    }

    /// The `USING TTL` of a write of this round that has `ttl` seconds left.
    pub(super) fn ttl_of(self, ttl: i64) -> Option<i64> {
        let whole = (ttl + TTL_STEP - 1) / TTL_STEP * TTL_STEP;
        (whole - ttl <= now() - self.0 + SKEW).then_some(whole)
    }
}
