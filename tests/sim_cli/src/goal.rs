//! Coverage goals of a simulation run.

use super::directed;
use sim::{Counters, Summary};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

/// Counters shared by all worker threads.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) next: AtomicUsize,
    pub(super) failed: AtomicUsize,
    pub(super) txns: AtomicU64,
}

/// The coverage that a run must reach, and its deadline.
#[derive(Debug)]
pub(super) struct Goal {
    seeds: usize,
    txns: u64,
    /// Required visits of each recovery branch. Zero also disables the other branch coverage checks.
    branches: u64,
    end: Instant,
}

impl Goal {
    /// The goal of the `ci` profile.
    pub(super) fn ci(end: Instant) -> Self {
        Self { seeds: 10_000, txns: 1_000_000, branches: 100, end }
    }

    /// A million transactions, with no branch coverage required.
    pub(super) fn long(end: Instant) -> Self {
        Self { seeds: 0, txns: 1_000_000, branches: 0, end }
    }

    /// How often the directed tier has to take each of its branches.
    pub(super) fn visits(&self) -> u64 {
        self.branches.max(1)
    }

    /// Whether the seed and transaction counts are reached or the deadline has passed.
    pub(super) fn is_over(&self, progress: &Progress) -> bool {
        let is_reached =
            progress.next.load(Ordering::Relaxed) >= self.seeds && progress.txns.load(Ordering::Relaxed) >= self.txns;
        is_reached || Instant::now() >= self.end
    }

    /// Describes each unmet goal. Visits by the `directed` seeds count for the rare branches.
    pub(super) fn shortfalls(&self, summary: &Summary, directed: &Counters) -> Vec<String> {
        let mut short = Vec::new();
        let mut want = |what: &str, count: u64, least: u64| {
            if count < least {
                short.push(format!("{what}: {count}, at least {least}"));
            }
        };
        want("seeds", summary.seeds, self.seeds as u64);
        want("transactions", summary.txns, self.txns);
        if self.branches == 0 {
            return short;
        }
        let supplied = |branch: &str| if directed::is_rare(branch) { directed.get(branch) } else { 0 };
        for (branch, count) in summary.counters.recoveries() {
            want(&branch, count + supplied(&branch), self.branches);
        }
        short.extend(summary.counters.missing().into_iter().filter(|name| supplied(name) == 0));
        short.extend(summary.unmet_pairs().iter().map(|(one, other)| format!("{one:?} never met {other:?}")));
        short
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_run_misses_every_goal_and_stops_at_the_deadline() {
        let goal = Goal::ci(Instant::now());
        let short = goal.shortfalls(&Summary::default(), &Counters::default());
        assert!(short.contains(&"seeds: 0, at least 10000".to_owned()), "{short:?}");
        assert!(short.contains(&"recovery FoundApplied: 0, at least 100".to_owned()), "{short:?}");
        assert!(goal.is_over(&Progress::default()));
    }
}
