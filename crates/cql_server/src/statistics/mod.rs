//! Statistics by statement, and the log of slow statements.
//!
//! Each thread of the port records into a shard of its own, whose lock another thread takes only to read or reset it. A
//! statement is normalized once, and recording allocates only for the first call of a statement by a role.

mod label;
mod meter;
mod shard;
mod slow;
mod totals;

pub use label::Label;
pub(crate) use meter::Meter;
pub use slow::SlowStatement;
pub use totals::{Call, Totals};

use cql_txn::roles::Actor;
use shard::Shard;
use slow::SlowCounter;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The name that is shown for the clients of a node without logins.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// The settings of the statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StatisticsConfig {
    /// Whether statements are measured at all.
    pub is_enabled: bool,
    /// Maximum pairs of a statement and a role on each thread.
    pub statements_max: usize,
    /// A call that takes this long is slow. With zero, none is.
    pub slow_threshold: Duration,
    /// The number of slow calls that are kept.
    pub slow_max: usize,
}

impl Default for StatisticsConfig {
    fn default() -> Self {
        Self { is_enabled: true, statements_max: 500, slow_threshold: Duration::from_millis(500), slow_max: 200 }
    }
}

/// The calls of one statement by one role, on all threads.
#[derive(Clone, Debug)]
pub struct StatementTotals {
    /// The statement.
    pub label: Arc<Label>,
    /// The name of the role.
    pub role: String,
    /// Its calls.
    pub totals: Totals,
}

/// What can be read and reset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    Statements,
    SlowStatements,
}

/// The statistics of one port.
pub struct Statistics {
    /// For the readers. A thread that records has its own copy.
    config: Mutex<StatisticsConfig>,
    shards: Vec<Padded>,
    slow_counter: SlowCounter,
}

/// No two threads write to the same cache line.
#[repr(align(128))]
#[derive(Default)]
struct Padded {
    shard: Mutex<Shard>,
    /// These count even if the statistics are off.
    succeeded: AtomicU64,
    failed: AtomicU64,
    conflicts: AtomicU64,
}

/// The requests that the port has answered since its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Answers {
    /// With a result.
    pub succeeded: u64,
    /// With an error.
    pub failed: u64,
}

impl Padded {
    fn count_answer(&self, has_failed: bool) {
        let count = if has_failed { &self.failed } else { &self.succeeded };
        // Only the shard's own thread writes, so the addition need not be atomic.
        count.store(count.load(Relaxed) + 1, Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Shard> {
        self.shard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Statistics {
    pub(crate) fn new(config: StatisticsConfig, threads: usize) -> Self {
        let shards = (0..threads).map(|_| Padded::default()).collect();
        Self { config: Mutex::new(config), shards, slow_counter: SlowCounter::new() }
    }

    /// The settings.
    pub fn config(&self) -> StatisticsConfig {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_config(&self, config: StatisticsConfig) {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = config;
    }

    /// The statements of the roles that `is_visible` accepts, those with the most time first.
    pub fn statements(&self, is_visible: impl Fn(Option<&Actor>) -> bool) -> Vec<StatementTotals> {
        let mut merged = BTreeMap::new();
        for shard in &self.shards {
            // Merging takes longer than copying, and the shard's thread may be waiting.
            let entries = shard.lock().entries();
            for entry in entries.into_iter().filter(|entry| is_visible(entry.role.as_deref())) {
                let role = role_name(entry.role.as_deref()).to_owned();
                merged
                    .entry((entry.label.id, role.clone()))
                    .and_modify(|known: &mut StatementTotals| known.totals.merge(&entry.totals))
                    .or_insert(StatementTotals { label: entry.label, role, totals: entry.totals });
            }
        }
        let mut all = Vec::from_iter(merged.into_values());
        all.sort_by_key(|statement| Reverse(statement.totals.total_us));
        all
    }

    /// The last slow calls, newest first.
    pub fn slow_statements(&self) -> Vec<SlowStatement> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.lock().slow.iter().cloned());
        }
        all.sort_by_key(|slow| Reverse(slow.number));
        all.truncate(self.config().slow_max);
        all
    }

    /// The answers of all threads.
    pub fn answers(&self) -> Answers {
        let succeeded = self.shards.iter().map(|shard| shard.succeeded.load(Relaxed)).sum();
        let failed = self.shards.iter().map(|shard| shard.failed.load(Relaxed)).sum();
        Answers { succeeded, failed }
    }

    /// The requests of interactive transactions that have met a conflict since the start.
    pub fn conflict_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.conflicts.load(Relaxed)).sum()
    }

    /// The entries that were evicted since the start.
    pub fn evicted_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.lock().evicted_count).sum()
    }

    /// The slow calls since the start.
    pub fn slow_count(&self) -> u64 {
        self.slow_counter.count()
    }

    pub(crate) fn reset(&self, record: Record) {
        for shard in &self.shards {
            shard.lock().reset(record);
        }
    }
}

fn role_name(role: Option<&Actor>) -> &str {
    role.map_or(ANONYMOUS, |role| &role.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(duration_us: u64) -> Call {
        Call { duration_us, queue_us: 1, dependency_us: 2, rows: 3, rows_read: 4, outcome: Ok("fast") }
    }

    #[test]
    fn the_threads_are_merged_and_the_roles_are_not() {
        let statistics = Statistics::new(StatisticsConfig::default(), 2);
        let label = Arc::new(Label::of("SELECT v FROM t WHERE p = 1", None));
        let alice = Actor { name: "alice".into(), id: 4 };
        for duration_us in 1..=100 {
            statistics.shards[duration_us as usize % 2].lock().record(
                &label,
                Some(&alice),
                &call(duration_us),
                || 0,
                9,
            );
        }
        let failed = Call { outcome: Err("Overloaded"), ..call(7) };
        statistics.shards[0].lock().record(&label, None, &failed, || 0, 9);

        let [of_alice, other] = &statistics.statements(|_| true)[..] else { panic!("expected two rows") };
        let totals = &of_alice.totals;
        assert_eq!((totals.calls, totals.total_us, totals.max_us, totals.mean_us()), (100, 5050, 100, 50));
        assert_eq!((totals.queue_us, totals.dependency_us, totals.rows, totals.errors), (100, 200, 300, 0));
        assert_eq!([0.5, 0.95, 1.0].map(|share| totals.quantile_us(share)), [51, 95, 100]);
        assert_eq!(Vec::from_iter(totals.paths()), [("fast", 100)]);
        assert_eq!((&*other.role, other.totals.errors, other.totals.last_error), (ANONYMOUS, 1, Some("Overloaded")));
        assert_eq!(statistics.statements(|role| role == Some(&alice)).len(), 1);
    }
}
