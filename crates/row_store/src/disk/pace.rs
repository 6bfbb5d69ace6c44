//! Spreads checkpoints and merges over time, so that they take CPU time from transactions evenly.

use super::tree::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Takes the share of a checkpoint that is written, and returns the share that should be by now. From 1 on, the
/// checkpoint runs at full speed.
pub type Pace = Box<dyn Fn(f64) -> f64 + Send>;

/// Entries between two reports of a checkpoint's progress.
pub(crate) const REPORT_STRIDE: u64 = 32;

/// Entries between two pauses. Smaller checkpoints and merges never pause.
pub(crate) const STRIDE: u64 = 1024;

/// Interval at which a checkpoint that is ahead reads its pace again.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// Merges stay slow for this long after a checkpoint's last pause, which bridges the gap to the next checkpoint.
const SLOW_FOR: Duration = Duration::from_secs(10);

/// A slow merge pauses this many times as long as it has worked, up to `MERGE_PAUSE_MAX`.
const MERGE_PAUSE_FACTOR: u32 = 11;
const MERGE_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Slows merges while checkpoints have time to spare.
#[derive(Default)]
pub(crate) struct MergePace {
    slow_until: Mutex<Option<Instant>>,
}

impl MergePace {
    pub(crate) fn set_slow(&self, is_slow: bool) {
        *lock(&self.slow_until) = is_slow.then(|| Instant::now() + SLOW_FOR);
    }

    /// Pauses a merge that has worked since `resumed`, if merges are slow.
    pub(crate) fn pause(&self, resumed: &mut Instant) {
        if lock(&self.slow_until).is_some_and(|until| Instant::now() < until) {
            std::thread::sleep((resumed.elapsed() * MERGE_PAUSE_FACTOR).min(MERGE_PAUSE_MAX));
        }
        *resumed = Instant::now();
    }
}
