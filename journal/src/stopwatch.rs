//! Times the operations of one thread, so that another thread can tell whether they are slow or hang.

use std::ops::Add;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The reading of a [`Stopwatch`], or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timings {
    /// The operations that have ended.
    pub count: u64,
    /// The sum of their durations.
    pub total: Duration,
    /// The age of the oldest one in flight.
    pub oldest: Option<Duration>,
}

impl Add for Timings {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { count: self.count + other.count, total: self.total + other.total, oldest: self.oldest.max(other.oldest) }
    }
}

/// Times one operation at a time.
#[derive(Debug, Default)]
pub struct Stopwatch(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    started_at: Option<Instant>,
    ended: Timings,
}

impl Stopwatch {
    /// Starts to time an operation, in place of any that is being timed.
    pub fn start(&self) {
        self.lock().started_at = Some(Instant::now());
    }

    /// Records the time since the start as that of `count` operations. Without any, it discards the time.
    pub fn stop(&self, count: u64) {
        let mut state = self.lock();
        if let Some(started_at) = state.started_at.take().filter(|_| count > 0) {
            state.ended.count += count;
            state.ended.total += started_at.elapsed();
        }
    }

    /// The operations so far.
    pub fn timings(&self) -> Timings {
        let state = self.lock();
        Timings { oldest: state.started_at.map(|at| at.elapsed()), ..state.ended }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
