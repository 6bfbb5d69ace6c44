//! The source of time for the state machines, which never read a clock themselves.

mod steering;

use cluster::time::{ClockStatus, Offsets};
use protocol::{Hlc, Micros, Now};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use steering::Steering;

/// The clocks of a process or of a node. Only those of a voting node are steered; the others read the system clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    steering: Option<&'static Steering>,
}

impl Clock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn start() -> Self {
        Self { started: Instant::now(), steering: None }
    }

    /// A clock for one run of a voting node. Its state is never freed, so that every actor can have a plain copy.
    pub(crate) fn steered(self) -> Self {
        Self { steering: Some(Box::leak(Box::<Steering>::default())), ..self }
    }

    /// The monotonic clock and the cluster time.
    pub fn now(&self) -> Now {
        let offsets = self.offsets();
        if offsets.time.is_none() {
            return self.system();
        }
        // Every turn comes here, so the system clock is not read in vain.
        offsets.now(Now { mono: micros(self.started.elapsed()), wall: Micros(0) })
    }

    /// The monotonic clock and the system clock. A time before 1970 reads as 1970.
    pub fn system(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: micros(self.started.elapsed()), wall: micros(wall) }
    }

    /// See [`Offsets::calendar`].
    pub(crate) fn calendar(&self) -> Now {
        self.offsets().calendar(self.system())
    }

    /// See [`Offsets::purge_horizon`].
    pub(crate) fn purge_horizon(&self) -> Hlc {
        self.offsets().purge_horizon(self.system())
    }

    /// Whether [`Self::now`] is the system clock or a confirmed cluster time. After a start it may be long past.
    pub(crate) fn is_current(&self) -> bool {
        let offsets = self.offsets();
        offsets.time.is_none() || offsets.calendar.is_some()
    }

    /// See [`ClockStatus::is_behind`]. It is cheap enough for every request.
    pub(crate) fn is_behind(&self) -> bool {
        self.steering.is_some_and(Steering::is_behind)
    }

    /// See [`ClockStatus::refusal`]. It is cheap enough for every request.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.steering.filter(|steering| steering.is_refusing())?.status().refusal()
    }

    /// See [`ClockStatus::is_ahead`]. It is cheap enough for every request.
    pub(crate) fn is_ahead(&self) -> bool {
        self.steering.is_some_and(Steering::is_ahead)
    }

    /// See [`ClockStatus::start_refusal`]. It is cheap enough for every request.
    pub(crate) fn start_refusal(&self) -> Option<String> {
        self.steering.filter(|steering| steering.has_start_jump())?.status().start_refusal()
    }

    /// See [`ClockStatus::objection`].
    pub(crate) fn objection(&self) -> Option<String> {
        self.status().objection()
    }

    /// See [`ClockStatus::warning`].
    pub(crate) fn warning(&self) -> Option<String> {
        self.status().warning()
    }

    pub(crate) fn status(&self) -> ClockStatus {
        self.steering.map(Steering::status).unwrap_or_default()
    }

    fn offsets(&self) -> Offsets {
        self.steering.map(Steering::offsets).unwrap_or_default()
    }
}

pub(crate) fn micros(time: std::time::Duration) -> Micros {
    Micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_time_starts_near_zero_and_the_wall_is_this_century() {
        let now = Clock::start().now();
        assert!(now.mono < Micros::from_secs(3600));
        assert!(now.wall > Micros::from_secs(1_600_000_000));
    }
}
