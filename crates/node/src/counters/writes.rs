//! Tracks whether the writes that this node coordinates succeed.

use protocol::Micros;

/// This many failed writes in a row are a problem.
const FAILURES_MIN: usize = 3;

/// When the last writes of a worker's clients ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteOutcomes {
    applied_at: Option<Micros>,
    /// Oldest first.
    failed_at: [Option<Micros>; FAILURES_MIN],
}

impl WriteOutcomes {
    pub(crate) fn record(&mut self, is_applied: bool, now: Micros) {
        if is_applied {
            self.applied_at = Some(now);
        } else {
            self.add_failure(Some(now));
        }
    }

    fn add_failure(&mut self, at: Option<Micros>) {
        self.failed_at[0] = self.failed_at[0].max(at);
        self.failed_at.sort_unstable();
    }

    /// Combines the outcomes of two workers.
    pub(crate) fn join(mut self, other: Self) -> Self {
        self.applied_at = self.applied_at.max(other.applied_at);
        for at in other.failed_at {
            self.add_failure(at);
        }
        self
    }

    /// The time of the last failure, if enough writes have failed since the last one that was applied.
    pub(crate) fn failing_at(&self) -> Option<Micros> {
        if self.failed_at[0] > self.applied_at { self.failed_at[FAILURES_MIN - 1] } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_failures_on_any_workers_count_until_any_worker_applies_a_write() {
        let mut first = WriteOutcomes::default();
        let mut second = WriteOutcomes::default();
        first.record(false, Micros(1));
        second.record(true, Micros(2));
        first.record(false, Micros(3));
        first.record(false, Micros(4));
        assert_eq!(first.join(second).failing_at(), None);
        second.record(false, Micros(5));
        assert_eq!(first.join(second).failing_at(), Some(Micros(5)));
        first.record(true, Micros(6));
        assert_eq!(second.join(first).failing_at(), None);
    }
}
