//! Samples the CPU speed of the load driver's machine during and after a run.
//!
//! A virtual CPU that shares a physical core with another guest can run at little more than half speed for minutes, and
//! no operating system counter shows it. A loop of independent arithmetic operations does, because it saturates the
//! core's execution units.

use std::hint::black_box;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// Time between samples, chosen so that sampling uses 1 % of one CPU.
const PAUSE: Duration = Duration::from_millis(5);

/// Divides the iteration counts in debug builds, where the full loops would cost seconds of CPU per run.
const DEBUG_DIVISOR: u32 = if cfg!(debug_assertions) { 30 } else { 1 };

/// Loop iterations per sample, about 50 µs of work.
const SAMPLE_STEPS: u32 = 12_000 / DEBUG_DIVISOR;

/// Iterations between `black_box` calls, during which the values stay in registers.
const BATCH_STEPS: u32 = 200;

/// Iterations per round of the final scaling measurement, and the number of rounds.
const ROUND_STEPS: u32 = 333 / DEBUG_DIVISOR * SAMPLE_STEPS;
const ROUNDS: usize = 5;

/// The speed of a machine in a fixed loop of arithmetic.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Speed {
    /// Peak single-thread speed, in millions of iterations per second. It approximates an unshared core.
    pub alone: f64,
    /// Mean speed during the run as a percentage of `alone`. Any load on the same core lowers it, including the run's
    /// own processes.
    pub given_percent: f64,
    /// CPU steal time in percent, if the operating system reports it.
    pub stolen_percent: Option<f64>,
    /// Speed-up of all CPUs over one CPU, measured right after the run.
    pub scaling: f64,
}

/// An aggregate of speed samples.
#[derive(Debug, Clone, Copy, Default)]
struct Samples {
    count: u32,
    sum: f64,
    fastest: f64,
}

impl Samples {
    fn add(&mut self, other: Self) {
        self.count += other.count;
        self.sum += other.sum;
        self.fastest = self.fastest.max(other.fastest);
    }

    /// Returns the mean, capped at the maximum because rounding in the sum could push it higher.
    fn mean(self) -> Option<f64> {
        (self.count > 0).then(|| (self.sum / f64::from(self.count)).min(self.fastest))
    }
}

/// Samples CPU speed on a background thread.
#[derive(Debug)]
pub(crate) struct Gauge {
    /// Samples taken since the last call to `recent`.
    recent: Arc<Mutex<Samples>>,
    earlier: Samples,
    /// System CPU times when sampling started.
    times: Option<Times>,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Gauge {
    pub(crate) fn begin() -> Self {
        let (recent, (stop, stopped)) = (Arc::new(Mutex::new(Samples::default())), channel());
        let shared = recent.clone();
        let sample = move || {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let rate = timed(SAMPLE_STEPS, &thread_cpu_time);
                let one = Samples { count: 1, sum: rate, fastest: rate };
                shared.lock().unwrap_or_else(PoisonError::into_inner).add(one);
            }
        };
        // If the thread cannot be spawned, the run continues without samples.
        let thread = thread::Builder::new().name("gauge".to_owned()).spawn(sample).ok();
        Self { recent, earlier: Samples::default(), times: Times::read(), stop, thread }
    }

    /// Returns the mean speed since the last call, in millions of iterations per second, or `None` without samples.
    pub(crate) fn recent(&mut self) -> Option<f64> {
        let recent = std::mem::take(&mut *self.recent.lock().unwrap_or_else(PoisonError::into_inner));
        self.earlier.add(recent);
        recent.mean()
    }

    /// Stops sampling, then measures scaling across `cpus` threads for about 200 ms.
    pub(crate) fn end(mut self, cpus: usize) -> Speed {
        // Sending fails only if the sampling thread is not running.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
        self.recent();
        let stolen_percent = self.times.and_then(|before| Times::read()?.stolen_percent_since(before));
        let (mut one, mut all, mut alone) = (0.0, 0.0, self.earlier.fastest);
        let round = || timed(ROUND_STEPS, &uptime);
        for _ in 0..ROUNDS {
            let rate = round();
            (one, alone) = (one + rate, alone.max(rate));
            all += thread::scope(|scope| {
                let others: Vec<_> = (1..cpus).map(|_| scope.spawn(round)).collect();
                round() + others.into_iter().map(|other| other.join().unwrap_or_default()).sum::<f64>()
            });
        }
        let given = self.earlier.mean().unwrap_or(one / ROUNDS as f64);
        // Divide first, so that rounding cannot produce more than 100 %.
        Speed { alone, given_percent: 100.0 * (given / alone), stolen_percent, scaling: all / one }
    }
}

/// Runs the loop and returns millions of iterations per second according to `clock`.
///
/// The slower of two halves is reported, so that a clock jump cannot inflate the result.
fn timed(steps: u32, clock: &impl Fn() -> Duration) -> f64 {
    let half = || {
        let (began, mut lanes) = (clock(), [1_u64, 2, 3, 4, 5, 6, 7, 8]);
        for _ in 0..steps / 2 / BATCH_STEPS {
            for _ in 0..BATCH_STEPS {
                for lane in &mut lanes {
                    *lane = (lane.rotate_left(5) ^ (*lane >> 3)).wrapping_add(0x9e37);
                }
            }
            black_box(&mut lanes);
        }
        f64::from(steps / 2) / clock().saturating_sub(began).as_secs_f64().max(1e-6) / 1e6
    };
    f64::min(half(), half())
}

/// Returns the CPU time used by this thread.
fn thread_cpu_time() -> Duration {
    // All supported platforms provide this clock.
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

fn uptime() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from)
}

/// Cumulative CPU times since boot, in kernel ticks.
#[derive(Debug, Clone, Copy)]
struct Times {
    all: u64,
    stolen: u64,
}

impl Times {
    fn read() -> Option<Self> {
        Self::of(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    /// From the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq, steal.
    fn of(stat: &str) -> Option<Self> {
        let numbers = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(8);
        let numbers: Vec<u64> = numbers.map_while(|number| number.parse().ok()).collect();
        Some(Self { all: numbers.iter().sum(), stolen: *numbers.get(7)? })
    }

    fn stolen_percent_since(self, before: Self) -> Option<f64> {
        let all = self.all.checked_sub(before.all).filter(|ticks| *ticks > 0)?;
        Some(100.0 * self.stolen.saturating_sub(before.stolen) as f64 / all as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_is_relative_to_the_fastest_sample() {
        let mut gauge = Gauge::begin();
        let recent = loop {
            if let Some(rate) = gauge.recent() {
                break rate;
            }
            thread::yield_now();
        };
        let speed = gauge.end(2);
        assert!(recent > 0.0 && speed.alone >= recent, "{recent} of {speed:?}");
        assert!(speed.given_percent > 0.0 && speed.given_percent <= 100.0, "{speed:?}");
        assert!(speed.scaling > 0.0 && speed.scaling.is_finite(), "{speed:?}");
    }

    #[test]
    fn mean_of_equal_samples_does_not_exceed_them() {
        for rate in (1..1000).map(|n| f64::from(n) / 10.0) {
            let mut samples = Samples::default();
            for count in 1..20 {
                samples.add(Samples { count: 1, sum: rate, fastest: rate });
                let mean = samples.mean().expect("at least one sample");
                assert!(mean <= rate && mean > 0.999 * rate, "{mean} of {count} times {rate}");
            }
        }
    }

    #[test]
    fn stolen_time_is_a_share_of_all_time() {
        let times = |text| Times::of(text).expect("a valid cpu line");
        let (before, after) = (times("cpu  50 0 20 20 0 0 0 10 0 0\ncpu0 1"), times("cpu  80 0 40 50 0 0 0 30 0 0"));
        assert_eq!(after.stolen_percent_since(before), Some(20.0));
        assert!(before.stolen_percent_since(before).is_none() && Times::of("cpu  1 2 3").is_none());
    }
}
