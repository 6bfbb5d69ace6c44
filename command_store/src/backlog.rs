//! Backlog limits. Above them, a replica marks its vote as a soft reject, which asks the coordinator to shed the
//! transaction.
//!
//! A replica judges a transaction by the largest backlog among its keys. A sum over the keys would count one large
//! transaction once per key.
//!
//! The suggested retry delay is the mean age of the backlog. In that time, about as much work completes as is waiting
//! now.

use protocol::Micros;
use protocol::message::Backlog;

/// Limits on the number and age of the unapplied transactions that conflict with a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BacklogLimits {
    /// A backlog up to this size is accepted regardless of age.
    pub count_min: u64,
    /// A backlog above this size is excessive regardless of age.
    pub count_max: u64,
    /// Maximum age of the oldest transaction.
    pub age_max: Micros,
    /// Maximum sum of the transactions' ages.
    pub age_sum_max: Micros,
    /// Bytes of bodies and outcomes that a store admits while its node is far behind. It then declines new transactions.
    pub lagging_bytes_max: usize,
    /// The memory of a store's unfinished transactions above which any backlog is excessive.
    pub unfinished_bytes_max: usize,
}

impl Default for BacklogLimits {
    fn default() -> Self {
        Self {
            count_min: 100,
            count_max: 1000,
            age_max: Micros::from_secs(10),
            age_sum_max: Micros::from_secs(60),
            lagging_bytes_max: 256 << 20,
            unfinished_bytes_max: 512 << 20,
        }
    }
}

impl BacklogLimits {
    /// Whether `backlog` calls for a soft reject.
    pub(crate) fn is_exceeded(&self, backlog: &Backlog) -> bool {
        backlog.count > self.count_min
            && (backlog.count > self.count_max
                || backlog.max_age > self.age_max.0
                || backlog.sum_age > self.age_sum_max.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_above_the_minimum_is_limited_by_count_and_age() {
        let limits = BacklogLimits::default();
        let asks = |count, max_age, sum_age| limits.is_exceeded(&Backlog { count, max_age, sum_age });
        let second = 1_000_000;
        assert!(!asks(100, 3600 * second, 3600 * second), "a small backlog is accepted at any age");
        assert!(!asks(101, 10 * second, 60 * second) && !asks(1000, 0, 0));
        assert!(asks(101, 10 * second + 1, 0) && asks(101, 0, 60 * second + 1) && asks(1001, 0, 0));
    }
}
