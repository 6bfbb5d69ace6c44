//! A client's clock, checked against the members' clocks. It dates writes and decides which cells have expired.

use protocol::{Micros, Now};

/// A smaller step of the local clock, or difference from the members' time, is ignored.
const TOLERANCE: Micros = Micros::from_secs(1);

/// A correction is confirmed this often. It may be the members' clocks that are wrong, and those are corrected in the end.
const CORRECTION_AGE_MAX: Micros = Micros::from_secs(1);

/// A write that a driver has dated further back would silently lose to older writes. A driver repeats a write that has
/// timed out with its first timestamp, so this is above the gateway's timeout.
const DRIVER_LAG_MAX: Micros = Micros::from_secs(10);

/// What to do with the timestamp that a driver has attached to a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DriverTime {
    /// Use it.
    Plausible,
    /// Use the checked time. The driver has read the same wrong clock as this process.
    SameWrongClock,
    /// Refuse the write, because the timestamp is this far behind the members' clocks.
    Behind(Micros),
}

/// Turns the local time into one that agrees with the members.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckedClock {
    /// The local wall clock less the monotonic one at the last check.
    offset: Option<i64>,
    /// What is added to the local wall clock.
    correction: i64,
    /// The monotonic time of the last check.
    checked_at: Micros,
}

fn offset_of(now: Now) -> i64 {
    now.wall.0.cast_signed() - now.mono.0.cast_signed()
}

impl CheckedClock {
    /// Whether the clock has not been checked, or has stepped since. A machine that was suspended also shows a step.
    pub fn is_in_doubt(&self, local: Now) -> bool {
        self.offset.is_none_or(|offset| offset.abs_diff(offset_of(local)) > TOLERANCE.0)
    }

    /// Whether the members must be asked before the next statement takes its time.
    pub fn needs_check(&self, local: Now) -> bool {
        self.is_in_doubt(local) || self.correction != 0 && local.mono >= self.checked_at + CORRECTION_AGE_MAX
    }

    /// Takes the [`super::Survey::time`] of a survey between two local times. Without one, the local clock counts.
    pub fn check(&mut self, (asked, answered): (Now, Now), time: Option<Micros>) {
        self.offset = Some(offset_of(answered));
        self.checked_at = answered.mono;
        let earliest = answered.wall.0.saturating_sub((answered.mono - asked.mono + TOLERANCE).0);
        let is_plausible = |time: &Micros| (earliest..=(answered.wall + TOLERANCE).0).contains(&time.0);
        let wrong_by = |time: Micros| time.0.cast_signed().saturating_sub(answered.wall.0.cast_signed());
        self.correction = time.filter(|time| !is_plausible(time)).map_or(0, wrong_by);
    }

    /// Discards the last check, because the clock has stepped and the members have not answered.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// Judges a driver's `timestamp`, in microseconds since 1970.
    pub fn judge(&self, local: Now, timestamp: i64) -> DriverTime {
        let timestamp = u64::try_from(timestamp).unwrap_or(0);
        let checked = self.now(local).wall.0;
        let from_local = timestamp.abs_diff(local.wall.0);
        if from_local <= DRIVER_LAG_MAX.0 && from_local < timestamp.abs_diff(checked) {
            DriverTime::SameWrongClock
        } else if timestamp + DRIVER_LAG_MAX.0 < checked {
            DriverTime::Behind(Micros(checked - timestamp))
        } else {
            DriverTime::Plausible
        }
    }

    /// The time to use. A step has no effect before the next check.
    pub fn now(&self, local: Now) -> Now {
        let wall = match self.offset {
            Some(offset) if self.is_in_doubt(local) => local.mono.0.saturating_add_signed(offset),
            _ => local.wall.0,
        };
        Now { wall: Micros(wall.saturating_add_signed(self.correction)), ..local }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE: u64 = 1_800_000_000;

    /// The local time after `seconds`, on a clock that is off by `error` seconds.
    fn local(seconds: u64, error: i64) -> Now {
        Now { mono: Micros::from_secs(seconds), wall: Micros::from_secs((TRUE + seconds).saturating_add_signed(error)) }
    }

    #[test]
    fn a_clock_that_steps_and_returns_never_shows_the_wrong_time() {
        let mut clock = CheckedClock::default();
        for (seconds, error) in (0..).zip([0, 3600, 0, -300, -300, 0]) {
            let now = local(seconds, error);
            assert_eq!(clock.is_in_doubt(now), seconds != 4);
            assert_eq!(clock.now(now), local(seconds, 0), "before the check");
            clock.check((now, now), Some(local(seconds, 0).wall));
            assert_eq!((clock.now(now), clock.is_in_doubt(now)), (local(seconds, 0), false));
        }
    }

    #[test]
    fn a_correction_ends_once_the_members_clocks_are_corrected() {
        let mut clock = CheckedClock::default();
        clock.check((local(0, 0), local(0, 0)), Some(local(0, 3600).wall));
        assert_eq!((clock.now(local(0, 0)), clock.needs_check(local(0, 0))), (local(0, 3600), false));
        assert!(clock.needs_check(local(1, 0)));
        assert_eq!(clock.now(local(1, 0)), local(1, 3600), "it holds if the members do not answer");
        clock.check((local(1, 0), local(1, 0)), Some(local(1, 0).wall));
        assert_eq!((clock.now(local(900, 0)), clock.needs_check(local(900, 0))), (local(900, 0), false));
    }

    #[test]
    fn a_drivers_timestamp_is_used_corrected_or_refused() {
        let judge = |own_error, drivers_error| {
            let mut clock = CheckedClock::default();
            let now = local(0, own_error);
            clock.check((now, now), Some(local(0, 0).wall));
            clock.judge(now, local(0, drivers_error).wall.0.cast_signed())
        };
        for (own, drivers) in [(0, 0), (0, -9), (0, 600), (-600, 0), (-3, 0)] {
            assert_eq!(judge(own, drivers), DriverTime::Plausible, "{own} {drivers}");
        }
        for (own, drivers) in [(-600, -600), (-600, -608), (600, 600), (-3, -3)] {
            assert_eq!(judge(own, drivers), DriverTime::SameWrongClock, "{own} {drivers}");
        }
        assert_eq!([judge(0, -600), judge(3600, -600)], [DriverTime::Behind(Micros::from_secs(600)); 2]);
    }

    #[test]
    fn a_slow_survey_does_not_correct_a_right_clock() {
        let mut clock = CheckedClock::default();
        clock.check((local(0, 0), local(4, 0)), Some(local(0, 0).wall));
        assert_eq!(clock.now(local(5, 0)), local(5, 0));
    }
}
