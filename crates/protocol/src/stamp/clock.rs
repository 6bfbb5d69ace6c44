//! Estimates how long ago a client sent a request, from the driver's timestamp and whatever the client's clock shows.

use crate::time::Micros;
use std::ops::Range;

/// How long before its connection opened a request may have been sent on another: the drivers' usual timeout.
const RESENT_WITHIN: i64 = 10_000_000;

/// Apparent ages that differ by less count as equal.
const JITTER: u64 = 500_000;

/// Requests that seem about equally old for this long come from a slow clock.
const STEADY_FOR: i64 = 1_000_000;

/// The ages of delayed requests fall while the node works them off. A fall by this much therefore ends a steady period.
const FALL_MAX: i64 = 100_000;

/// A clock that seems to have fallen back by more must be steady for as long. If its requests were only delayed, the replicas
/// would take them for those of another host, and let them undo newer writes.
const LARGE_STEP: i64 = 10_000_000;

/// The apparent ages with which a request comes from a right clock.
const PROMPT: Range<i64> = -(JITTER as i64)..2_000_000;

/// The fastest request of one or two such periods shows the client's clock. It hardly drifts meanwhile.
const PERIOD: i64 = 10_000_000;

/// A request that seems to have taken longer may come from a clock that was set back.
const DELAY_MAX: u64 = 100_000;

/// A period in which a connection's requests have seemed about equally late.
#[derive(Clone, Copy, Debug)]
struct Steady {
    since: i64,
    /// The first and the least difference between arrival and timestamp.
    first: i64,
    least: i64,
}

/// The clock of the client of one connection.
#[derive(Clone, Copy, Debug)]
pub struct DriverClock {
    opened_at: i64,
    /// When the first request arrived.
    first_at: Option<i64>,
    /// The arrival and the apparent age of the last request that seemed much younger than those before it.
    last_fall: (i64, i64),
    /// Whether the ages have once ceased to fall, so that the requests since then were not all delayed.
    is_proven: bool,
    /// Whether `offset` can be trusted.
    is_known: bool,
    /// The node's time minus the client's.
    offset: i64,
    /// The lowest `offset` since the last [`LARGE_STEP`], so that many small steps count as one.
    lowest_offset: i64,
    late: Option<Steady>,
    /// The number of the current [`PERIOD`].
    period: i64,
    /// The least difference between arrival and timestamp in the previous period and in the current one.
    fastest: [i64; 2],
}

impl DriverClock {
    /// The clock of a connection that opens at `now`, by the node's calendar.
    pub fn new(now: Micros) -> Self {
        Self {
            opened_at: now.0.cast_signed(),
            first_at: None,
            last_fall: (now.0.cast_signed(), i64::MAX),
            is_proven: false,
            is_known: false,
            offset: 0,
            lowest_offset: 0,
            late: None,
            period: 0,
            fastest: [i64::MAX; 2],
        }
    }

    /// The age that a request has at least, because an earlier one has arrived that much faster.
    pub fn least_age(&mut self, now: Micros, timestamp: i64) -> Micros {
        let now = now.0.cast_signed();
        let sample = now.saturating_sub(timestamp);
        match now / PERIOD - std::mem::replace(&mut self.period, now / PERIOD) {
            0 => self.fastest[1] = self.fastest[1].min(sample),
            1 => self.fastest = [self.fastest[1], sample],
            _ => self.fastest = [i64::MAX, sample],
        }
        let delay = sample.abs_diff(self.fastest[0].min(self.fastest[1]));
        Micros(if delay <= DELAY_MAX { delay } else { 0 })
    }

    /// Whether a request with a timestamp has arrived.
    pub fn has_sample(&self) -> bool {
        self.first_at.is_some()
    }

    /// The highest age of a request that arrives at `now`, and has the likely `age`.
    ///
    /// A clock that is ahead by just the delay of a connection's first requests looks like a right one. Only a period in
    /// which the ages do not fall rules that out.
    pub fn highest_age(&self, now: Micros, age: Micros) -> Micros {
        if self.is_proven { age } else { age.max(Micros(now.0.cast_signed().abs_diff(self.opened_at))) }
    }

    /// The likely age of a request with this `timestamp` that arrives at `now`.
    ///
    /// The first requests cannot tell a wrong clock from a delay, and may have both. Unless one of them seems prompt, they
    /// get the highest age that the connection allows.
    pub fn age(&mut self, now: Micros, timestamp: i64) -> Micros {
        let now = now.0.cast_signed();
        let sample = now.saturating_sub(timestamp);
        let precedes_connection = timestamp.saturating_add(self.offset) < self.opened_at - RESENT_WITHIN;
        if precedes_connection {
            self.lowest_offset = sample;
        }
        if sample <= self.offset || precedes_connection {
            self.offset = sample;
            self.lowest_offset = self.lowest_offset.min(sample);
            self.late = None;
        } else {
            self.follow_late(now, sample);
        }
        if sample <= self.last_fall.1.saturating_sub(FALL_MAX) {
            self.last_fall = (now, sample);
        }
        self.is_proven |= now - self.last_fall.0 >= STEADY_FOR;
        let first_at = *self.first_at.get_or_insert(now);
        self.is_known |= PROMPT.contains(&sample) || now - first_at >= STEADY_FOR;
        let age = sample.abs_diff(self.offset);
        Micros(if self.is_known { age } else { age.max(now.abs_diff(self.opened_at - RESENT_WITHIN)) })
    }

    /// Raises the offset once the requests have seemed equally late for long enough.
    fn follow_late(&mut self, now: i64, sample: i64) {
        let goes_on =
            |late: &Steady| sample > late.first.saturating_sub(FALL_MAX) && sample.abs_diff(late.least) < JITTER;
        let mut late = self.late.take().filter(goes_on).unwrap_or(Steady { since: now, first: sample, least: sample });
        late.least = late.least.min(sample);
        let is_large = late.least.saturating_sub(self.lowest_offset) > LARGE_STEP;
        if now - late.since < if is_large { LARGE_STEP } else { STEADY_FOR } {
            self.late = Some(late);
            return;
        }
        self.offset = late.least;
        if is_large {
            self.lowest_offset = late.least;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPENED: u64 = 1_800_000_000;

    /// The ages in seconds of requests that arrive so many seconds after the opening, and have timestamps so many after it.
    fn ages<const N: usize>(requests: [(u64, i64); N]) -> [u64; N] {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        let age =
            |(now, sent): (u64, i64)| clock.age(Micros::from_secs(OPENED + now), (OPENED as i64 + sent) * 1_000_000);
        requests.map(age).map(|age| age.0 / 1_000_000)
    }

    #[test]
    fn the_requests_that_waited_for_a_frozen_node_are_old_even_if_they_are_the_first() {
        assert_eq!(ages([(90, 30), (90, 30), (90, 85), (91, 91)]), [100, 100, 100, 0]);
        assert_eq!(ages([(1, 1), (90, 30), (90, 85), (91, 91)]), [0, 60, 5, 0]);
    }

    #[test]
    fn a_wrong_clock_makes_only_the_first_requests_as_old_as_a_resend_can_be() {
        assert_eq!(ages([(1, -3599), (2, -3598), (40, -3590)]), [11, 0, 30]);
        assert_eq!(ages([(1, 3601), (2, 3602), (40, 3610)]), [11, 0, 30]);
    }

    #[test]
    fn a_clock_that_steps_back_is_followed_after_a_second_or_after_ten_if_the_step_is_large() {
        assert_eq!(ages([(100, 100), (101, 96), (102, 97), (103, 98)]), [0, 5, 0, 0]);
        assert_eq!(ages([(100, 100), (101, 41), (102, 42), (110, 50), (111, 51)]), [0, 60, 60, 60, 0]);
    }

    /// The age in ms of the last of 300 requests. They arrive every 100 ms, and their delay changes evenly.
    fn last_age(first_delay: i64, change: i64) -> u64 {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        let age = |nth: i64| {
            let now = Micros::from_secs(OPENED + 100) + Micros::from_millis(100 * nth.cast_unsigned());
            clock.age(now, now.0.cast_signed() - (first_delay + nth * change) * 1000).0 / 1000
        };
        Vec::from_iter((0..300).map(age))[299]
    }

    #[test]
    fn requests_that_a_node_works_off_slowly_stay_old() {
        assert_eq!([-200, -20, -2].map(|change| last_age(90_000, change)), [30_200, 84_020, 89_402]);
        assert_eq!(last_age(9000, -20), 3020);
    }

    #[test]
    fn a_growing_delay_counts_as_a_slow_clock_for_at_most_a_large_step() {
        assert!(last_age(5000, 40) >= 5000 + 299 * 40 - 10_000);
    }

    #[test]
    fn a_clock_that_is_a_little_slow_is_followed_after_a_second() {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        let age = |(now, late): (u64, i64)| {
            let now = Micros::from_secs(OPENED) + Micros::from_millis(now);
            clock.age(now, now.0.cast_signed() - late * 1000).0 / 1000
        };
        assert_eq!([(0, 300), (500, 290), (1000, 320), (1100, 290)].map(age), [300, 290, 30, 0]);
    }

    #[test]
    fn the_first_requests_may_be_as_old_as_their_connection() {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        let highest = |seconds: u64| {
            let now = Micros::from_secs(OPENED + seconds);
            let age = clock.age(now, now.0.cast_signed());
            clock.highest_age(now, age).0 / 1_000_000
        };
        assert_eq!([90, 90, 91].map(highest), [90, 90, 0]);
    }

    #[test]
    fn a_slowly_read_backlog_proves_no_clock() {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        for second in 0..5 {
            let now = Micros::from_secs(OPENED + 90 + second);
            let age = clock.age(now, Micros::from_secs(OPENED + 90 + 2 * second).0.cast_signed());
            assert_eq!(clock.highest_age(now, age), Micros::from_secs(90 + second));
        }
    }

    #[test]
    fn the_least_age_is_the_delay_beyond_the_fastest_recent_request() {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        let mut least = |(now, sent): (u64, i64)| {
            clock.least_age(Micros::from_secs(OPENED) + Micros::from_millis(now), sent * 1000).0 / 1000
        };
        let requests = [(9, 0), (11, 10), (40, 20), (400, 30), (10_050, 10_000), (30_050, 30_000)];
        assert_eq!(requests.map(&mut least), [0, 0, 19, 0, 49, 0]);
    }

    #[test]
    fn extreme_timestamps_do_not_overflow() {
        let mut clock = DriverClock::new(Micros::from_secs(OPENED));
        for timestamp in [i64::MIN, i64::MAX, 0, i64::MIN] {
            clock.age(Micros::from_secs(OPENED), timestamp);
        }
        assert_eq!(clock.age(Micros::from_secs(OPENED), OPENED as i64 * 1_000_000), Micros(0));
    }
}
