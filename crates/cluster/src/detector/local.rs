//! Judges the node's own syncs, reads and workers against those of its peers.

use super::LASTING;
use super::history::times;
use super::machine::DISK_HUNG;
use protocol::Micros;
use std::collections::VecDeque;

/// The mean covers the operations that ended within this time before the last one, in at most [`SAMPLES_MAX`] ticks.
const MEAN_WINDOW: Micros = Micros::from_millis(500);
const SAMPLES_MAX: usize = 32;

/// The bounds of the time for which a mean holds without a new operation. The longer a disk has been slow, the longer
/// its trial reads must be fast.
const HOLD_MIN: Micros = Micros::from_millis(1500);
const HOLD_MAX: Micros = Micros::from_secs(10);

/// The host's counters for one kind of operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Operations {
    /// How many have ended since the process started.
    pub count: u64,
    /// The sum of their durations.
    pub total: Micros,
    /// The age of the oldest one in flight, or zero.
    pub oldest: Micros,
}

/// What the host samples for each tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Local {
    /// The syncs of the journals.
    pub syncs: Operations,
    /// Reads of a bounded size. A long scan is no sign of a slow disk.
    pub reads: Operations,
    /// The waits of a task for its worker.
    pub workers: Operations,
}

/// For how long the process has run without being paused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Running {
    pub(super) since_pause: Micros,
    pub(super) since_tick: Micros,
}

/// The recent duration of one kind of operation.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    /// Whether a cache serves some operations, so that a fast one does not show that the disk has recovered.
    has_cache: bool,
    counters: Operations,
    /// The time of each recent tick in which operations ended, their number, and their total duration.
    samples: VecDeque<(Micros, u64, Micros)>,
    /// The first and the last slow observation of the present trouble.
    slow: Option<(Micros, Micros)>,
    /// The age of the oldest operation in flight, without pauses of the process.
    pub(super) oldest: Micros,
    pub(super) delay: Micros,
    pub(super) is_slow: bool,
}

impl Gauge {
    pub(super) fn with_cache() -> Self {
        Self { has_cache: true, ..Self::default() }
    }

    /// Takes the counters of one tick. A delay above `limit` is slow.
    pub(super) fn sample(&mut self, now: Micros, counters: Operations, running: Running, limit: Option<Micros>) {
        let Running { since_pause: running, since_tick } = running;
        let count = counters.count.saturating_sub(self.counters.count);
        let total = counters.total - self.counters.total;
        if self.oldest >= HOLD_MIN && counters.oldest < self.oldest && self.slow_for() <= self.oldest {
            // A single hang that has ended is no lasting slowness.
            self.slow = None;
        }
        // The peers may be slow or out of reach for a moment. That does not end a hang.
        let still_hangs = self.is_slow && self.oldest >= DISK_HUNG && counters.oldest >= self.counters.oldest;
        self.counters = counters;
        // A pause adds nothing to the age, and takes nothing from it.
        self.oldest = counters.oldest.min(running.max(self.oldest + since_tick));
        // An operation that spans a pause says nothing about the disk.
        let has_sample = count > 0 && (total <= running || running > MEAN_WINDOW && total <= times(running, count));
        if has_sample {
            self.samples.retain(|(at, ..)| now < *at + MEAN_WINDOW);
            self.samples.truncate(SAMPLES_MAX - 1);
            self.samples.push_front((now, count, total));
        }
        let hold = times(self.slow_for(), 2).clamp(HOLD_MIN, HOLD_MAX);
        if self.samples.front().is_some_and(|(at, ..)| now > *at + hold) {
            self.samples.clear();
        }
        self.delay = self.mean().max(self.oldest);
        let exceeds = |delay: Micros| limit.is_some_and(|limit| delay > limit);
        self.is_slow = exceeds(self.delay) || still_hangs;
        if self.is_slow && (has_sample || exceeds(self.oldest)) {
            self.slow = Some((self.slow.map_or(now, |(first, _)| first), now));
        } else if (has_sample && !self.has_cache) || self.slow.is_some_and(|(_, last)| now > last + hold + HOLD_MIN) {
            self.slow = None;
        }
        self.is_slow |= self.has_cache && self.slow.is_some_and(|(_, last)| now <= last + hold);
    }

    fn mean(&self) -> Micros {
        let count: u64 = self.samples.iter().map(|(_, count, _)| count).sum();
        let total: u64 = self.samples.iter().map(|(.., total)| total.0).sum();
        Micros(total / count.max(1))
    }

    fn slow_for(&self) -> Micros {
        self.slow.map_or(Micros(0), |(first, last)| last - first)
    }

    pub(super) fn is_lastingly_slow(&self) -> bool {
        self.slow_for() >= LASTING
    }
}
