//! Estimates how long ago a client sent a request, from the driver's timestamp and whatever the client's clock shows.

use crate::time::Micros;

/// How long before its connection opened a request may have been sent on another: the drivers' usual timeout.
const RESENT_WITHIN: i64 = 10_000_000;

/// Apparent ages that differ by less count as equal.
const JITTER: u64 = 500_000;

/// Requests that seem equally old for this long come from a slow clock. Delayed ones arrive together, with all ages.
const STEADY_FOR: i64 = 1_000_000;

/// The clock of the client of one connection. It counts as right until the requests show that it is not.
///
/// No write is applied or dropped because of this estimate. It only tells a replica how far back it must know the
/// client's writes.
#[derive(Clone, Copy, Debug)]
pub struct DriverClock {
    opened_at: i64,
    /// The node's time minus the client's.
    offset: i64,
    /// Since when the requests have seemed late, and the offset that would explain it.
    late: Option<(i64, i64)>,
}

impl DriverClock {
    /// The clock of a connection that opens at `now`, by the node's calendar.
    pub fn new(now: Micros) -> Self {
        Self { opened_at: now.0.cast_signed(), offset: 0, late: None }
    }

    /// The age of a request with this `timestamp` that arrives at `now`.
    pub fn age(&mut self, now: Micros, timestamp: i64) -> Micros {
        let now = now.0.cast_signed();
        let sample = now.saturating_sub(timestamp);
        let precedes_connection = timestamp.saturating_add(self.offset) < self.opened_at - RESENT_WITHIN;
        if sample < self.offset || precedes_connection {
            self.offset = sample;
        }
        self.late = match self.late {
            _ if sample.abs_diff(self.offset) < JITTER => None,
            Some((since, offset)) if sample.abs_diff(offset) < JITTER => {
                if now - since >= STEADY_FOR {
                    self.offset = sample;
                }
                Some((since, offset))
            }
            _ => Some((now, sample)),
        };
        Micros(sample.abs_diff(self.offset))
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
        assert_eq!(ages([(90, 30), (90, 30), (90, 85), (91, 91)]), [60, 60, 5, 0]);
    }

    #[test]
    fn a_wrong_clock_makes_no_request_old() {
        assert_eq!(ages([(1, -3599), (2, -3598), (40, -3590)]), [0, 0, 30]);
        assert_eq!(ages([(1, 3601), (2, 3602), (40, 3610)]), [0, 0, 30]);
    }

    #[test]
    fn a_clock_that_steps_back_is_followed_after_a_second() {
        assert_eq!(ages([(100, 100), (101, 41), (102, 42), (103, 43)]), [0, 60, 0, 0]);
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
