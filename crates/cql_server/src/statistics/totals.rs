//! One call of a statement, and the sums over many.

use hdrhistogram::Histogram;

/// About two minutes. The percentiles count a longer call as this.
const LATENCY_MAX_US: u64 = (1 << 27) - 1;
/// One decimal digit gives 16 buckets per power of two, and 3 KiB in all.
const SIGNIFICANT_DIGITS: u8 = 1;

/// Sorted, as the keys of a CQL map are.
const PATHS: [&str; 10] =
    ["ephemeral", "fast", "hardened", "local", "medium", "quorum", "recovery", "scan", "serial", "slow"];

/// One execution of a statement, or one page of it.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// From the decoding of the request until the response is queued.
    pub duration_us: u64,
    /// See [`protocol::Waits::queue`].
    pub queue_us: u64,
    /// See [`protocol::Waits::dependencies`].
    pub dependency_us: u64,
    /// The rows in the response.
    pub rows: u64,
    /// The rows that replicas have read for it.
    pub rows_read: u64,
    /// The path, or the name of the error. The error's message may quote values.
    pub outcome: Result<&'static str, &'static str>,
}

/// The sums over calls, including those that failed.
#[derive(Clone, Debug)]
pub struct Totals {
    /// When the first call ended, in microseconds since 1970.
    pub since_us: u64,
    /// The number of calls.
    pub calls: u64,
    /// The calls that were answered with an error.
    pub errors: u64,
    /// The name of a recent error.
    pub last_error: Option<&'static str>,
    /// The sum of [`Call::rows`].
    pub rows: u64,
    /// The sum of [`Call::rows_read`].
    pub rows_read: u64,
    /// The sum of [`Call::duration_us`].
    pub total_us: u64,
    /// The longest call.
    pub max_us: u64,
    /// The sum of [`Call::queue_us`].
    pub queue_us: u64,
    /// The sum of [`Call::dependency_us`].
    pub dependency_us: u64,
    paths: [u64; PATHS.len()],
    latencies: Histogram<u64>,
}

impl Totals {
    pub(super) fn new(since_us: u64) -> Self {
        Self {
            since_us,
            calls: 0,
            errors: 0,
            last_error: None,
            rows: 0,
            rows_read: 0,
            total_us: 0,
            max_us: 0,
            queue_us: 0,
            dependency_us: 0,
            paths: [0; PATHS.len()],
            latencies: Histogram::new_with_max(LATENCY_MAX_US, SIGNIFICANT_DIGITS).expect("the bounds are valid"),
        }
    }

    pub(super) fn add(&mut self, call: &Call) {
        self.calls += 1;
        self.rows += call.rows;
        self.rows_read += call.rows_read;
        self.total_us += call.duration_us;
        self.max_us = self.max_us.max(call.duration_us);
        self.queue_us += call.queue_us;
        self.dependency_us += call.dependency_us;
        self.latencies.saturating_record(call.duration_us);
        match call.outcome {
            Ok(path) => {
                if let Some(index) = PATHS.iter().position(|known| *known == path) {
                    self.paths[index] += 1;
                }
            }
            Err(name) => {
                self.errors += 1;
                self.last_error = Some(name);
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.since_us = self.since_us.min(other.since_us);
        self.calls += other.calls;
        self.errors += other.errors;
        self.last_error = self.last_error.or(other.last_error);
        self.rows += other.rows;
        self.rows_read += other.rows_read;
        self.total_us += other.total_us;
        self.max_us = self.max_us.max(other.max_us);
        self.queue_us += other.queue_us;
        self.dependency_us += other.dependency_us;
        for (sum, count) in self.paths.iter_mut().zip(other.paths) {
            *sum += count;
        }
        self.latencies.add(&other.latencies).expect("all histograms have the same bounds");
    }

    /// The mean duration.
    pub fn mean_us(&self) -> u64 {
        self.total_us / self.calls.max(1)
    }

    /// The duration that `share` of the calls do not exceed. It is too high by at most one sixteenth.
    pub fn quantile_us(&self, share: f64) -> u64 {
        self.latencies.value_at_quantile(share).min(self.max_us)
    }

    /// The upper bound and the count of each bucket that has calls, from which quantiles over several nodes follow.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        self.latencies.iter_recorded().map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value()))
    }

    /// The successful calls by path, sorted by name.
    pub fn paths(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        PATHS.into_iter().zip(self.paths).filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Path::{Ephemeral, Fast, Medium, Recovery, Slow};

    #[test]
    fn the_paths_are_sorted_and_include_those_of_accord() {
        assert!(PATHS.is_sorted());
        assert!([Fast, Medium, Slow, Ephemeral, Recovery].iter().all(|path| PATHS.contains(&path.name())));
    }
}
