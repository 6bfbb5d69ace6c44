//! Limits the rate at which a replica fetches rows, for all kinds of table.

use crate::Micros;

/// When the rate allows the next page. Idle time earns no credit.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamPace {
    free_at: Micros,
}

impl StreamPace {
    /// Counts a page of `bytes` that has arrived at `now`, against `rate` bytes a second.
    pub fn charge(&mut self, now: Micros, bytes: u64, rate: u64) {
        self.free_at = self.free_at.max(now) + Micros(bytes * 1_000_000 / rate.max(1));
    }

    /// Whether a page may be fetched at `time`.
    pub fn allows(self, time: Micros) -> bool {
        self.free_at <= time
    }
}
