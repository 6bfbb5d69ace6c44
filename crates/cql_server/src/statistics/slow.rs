//! A slow call, and its line in the node's log.

use super::{Call, Label, role_name};
use cql_txn::roles::Actor;
use protocol::TxnId;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// The least time between two lines of a node.
const LOG_INTERVAL_US: u64 = 1_000_000;

/// A call that took at least the threshold.
#[derive(Clone, Debug)]
pub struct SlowStatement {
    /// Counts the slow calls of the node, from 1.
    pub number: u64,
    /// When it ended, in microseconds since 1970.
    pub at_us: u64,
    /// The statement.
    pub label: Arc<Label>,
    pub(crate) role: Option<Arc<Actor>>,
    /// The client's address.
    pub client: IpAddr,
    /// Its transaction, if it had one.
    pub txn_id: Option<TxnId>,
    /// What was measured.
    pub call: Call,
}

impl SlowStatement {
    /// The name of the client's role.
    pub fn role_name(&self) -> &str {
        role_name(self.role.as_deref())
    }

    /// Users' text goes into fields only, which both formats of the log quote and escape.
    pub(super) fn log(&self, not_logged: u64) {
        tracing::info!(
            duration_us = self.call.duration_us,
            queue_us = self.call.queue_us,
            dependency_us = self.call.dependency_us,
            rows = self.call.rows,
            rows_read = self.call.rows_read,
            path = self.call.outcome.ok(),
            error = self.call.outcome.err(),
            role = self.role_name(),
            client = %self.client,
            not_logged,
            statement_id = self.label.id(),
            keyspace = self.label.keyspace.as_deref(),
            statement = self.label.text.as_str(),
            "slow statement"
        );
    }
}

/// Numbers the slow calls of all threads and chooses those to log, without a lock: in an overload every call is slow.
pub(super) struct SlowCounter {
    started: Instant,
    count: AtomicU64,
    last_logged: AtomicU64,
    /// In microseconds since `started`.
    next_line_at: AtomicU64,
}

impl SlowCounter {
    pub(super) fn new() -> Self {
        let [count, last_logged, next_line_at] = [0; 3].map(AtomicU64::new);
        Self { started: Instant::now(), count, last_logged, next_line_at }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Returns the number of a new slow call and, if a line is due, how many have had none since the last line.
    pub(super) fn next(&self, now: Instant) -> (u64, Option<u64>) {
        let number = self.count.fetch_add(1, Relaxed) + 1;
        let now_us = now.saturating_duration_since(self.started).as_micros() as u64;
        let postpone = |due| (now_us >= due).then_some(now_us + LOG_INTERVAL_US);
        if self.next_line_at.try_update(Relaxed, Relaxed, postpone).is_err() {
            return (number, None);
        }
        (number, Some(number.saturating_sub(self.last_logged.swap(number, Relaxed) + 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn one_line_a_second_is_logged_and_counts_the_others() {
        let counter = SlowCounter::new();
        let lines = [0, 1, 999, 1000, 1001, 5000].map(|ms| counter.next(counter.started + Duration::from_millis(ms)));
        assert_eq!(lines, [(1, Some(0)), (2, None), (3, None), (4, Some(2)), (5, None), (6, Some(1))]);
    }
}
