//! When to send the next request: the throttle, the size of a page, and retries. The caller supplies the time.

use client::{Error, ErrorCode};
use std::time::Duration;

/// Unused allowance is kept for this long.
const BURST: Duration = Duration::from_secs(1);
/// The size that a page should have.
const PAGE_BYTES: usize = 1 << 20;
/// The rows of a range's first page, when nothing is known of their size.
const FIRST_PAGE_ROWS: u32 = 16;
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Limits the rows and bytes per second of all ranges together. A rate of zero is no limit.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    rows_per_second: u64,
    bytes_per_second: u64,
    /// When the rates will have allowed all that was read.
    paid_at: Duration,
}

impl Throttle {
    pub(crate) fn new(rows_per_second: u64, bytes_per_second: u64) -> Self {
        Self { rows_per_second, bytes_per_second, paid_at: Duration::ZERO }
    }

    /// Counts a page, and returns how long its reader must wait.
    pub(crate) fn charge(&mut self, now: Duration, rows: usize, bytes: usize) -> Duration {
        let time = |amount: usize, rate: u64| match rate {
            0 => Duration::ZERO,
            rate => Duration::from_secs_f64(amount as f64 / rate as f64),
        };
        let cost = time(rows, self.rows_per_second).max(time(bytes, self.bytes_per_second));
        self.paid_at = self.paid_at.max(now.saturating_sub(BURST)) + cost;
        self.paid_at.saturating_sub(now)
    }
}

/// Cassandra limits a page by its rows only, so the reader adapts their number to their size.
#[derive(Debug)]
pub(crate) struct PageSize {
    rows: u32,
    rows_max: u32,
}

impl PageSize {
    pub(crate) fn new(rows_max: u32) -> Self {
        Self { rows: FIRST_PAGE_ROWS.min(rows_max), rows_max }
    }

    pub(crate) fn rows(&self) -> u32 {
        self.rows
    }

    pub(crate) fn received(&mut self, rows: usize, bytes: usize) {
        let Some(row_bytes) = bytes.checked_div(rows) else { return };
        let fitting = (PAGE_BYTES / row_bytes.max(1)) as u32;
        self.rows = fitting.min(self.rows * 4).clamp(1, self.rows_max);
    }

    /// A smaller page has fewer bytes and tombstones, which may be why this one failed.
    pub(crate) fn failed(&mut self) {
        self.rows = (self.rows / 2).max(1);
    }
}

/// What follows a failed request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    /// Send it again after `pause`, and prefer other nodes for `avoid`.
    Retry {
        pause: Duration,
        avoid: Duration,
    },
    /// The statement or its values are at fault.
    Refused,
    Denied,
    GiveUp,
}

/// Decides after `failures` earlier failures. `is_late` says that the time for retries is over. Every request of the
/// import can be repeated, so an unknown outcome is retried too.
pub(crate) fn after_failure(error: &Error, failures: u32, is_late: bool) -> Next {
    let avoid = match (error, error.server().map(|server| server.code)) {
        (Error::TooLong { .. }, _) => return Next::Refused,
        (_, Some(ErrorCode::Invalid | ErrorCode::SyntaxError | ErrorCode::ConfigError)) => return Next::Refused,
        (_, Some(ErrorCode::Unauthorized)) => return Next::Denied,
        (Error::Auth { .. } | Error::Decode { .. }, _) | (_, Some(ErrorCode::ProtocolError)) => return Next::GiveUp,
        _ if is_late => return Next::GiveUp,
        // A silent node costs a whole timeout for each request that it gets.
        (Error::Timeout { .. }, _) => Duration::from_secs(60),
        _ => Duration::from_secs(1),
    };
    Next::Retry { pause: (PAUSE_MIN * (1 << failures.min(16))).min(PAUSE_MAX), avoid }
}

/// What the operator can do about an error of Cassandra that retries may not get past.
pub(crate) fn advice(error: &Error) -> Option<&'static str> {
    // Cassandra 3 does not name the reason.
    (error.server()?.code == ErrorCode::ReadFailure).then_some(
        "the usual cause is a read over too many tombstones: raise tombstone_failure_threshold at the source, or compact \
         the table there once gc_grace_seconds has passed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::{Detail, Payload, ServerError};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_stricter_rate_holds_for_all_readers_together() {
        let mut throttle = Throttle::new(100, 1000);
        assert_eq!(throttle.charge(Duration::ZERO, 100, 0), SECOND);
        assert_eq!(throttle.charge(Duration::ZERO, 100, 3000), 4 * SECOND);
        // A long pause earns one second of allowance, not more.
        assert_eq!(throttle.charge(100 * SECOND, 300, 0), 2 * SECOND);
        assert_eq!(Throttle::default().charge(SECOND, 1 << 30, 1 << 30), Duration::ZERO);
    }

    #[test]
    fn a_page_grows_for_small_rows_and_shrinks_for_large_ones_or_a_failure() {
        let mut size = PageSize::new(1000);
        let mut after = |row_bytes: usize| {
            let rows = size.rows() as usize;
            size.received(rows, rows * row_bytes);
            size.rows()
        };
        assert_eq!([10, 10, 10, 10, 1 << 16, 1 << 24, 10].map(&mut after), [64, 256, 1000, 1000, 16, 1, 4]);
        size.received(0, 0);
        size.failed();
        assert_eq!(size.rows(), 2);
    }

    fn server(code: ErrorCode) -> Error {
        let payload = Payload::default();
        let error = ServerError { code, message: String::new(), detail: Detail::None, payload, warnings: Vec::new() };
        Error::Server(Box::new(error))
    }

    #[test]
    fn only_a_failed_read_gets_advice_on_tombstones() {
        assert!(advice(&server(ErrorCode::ReadFailure)).unwrap().contains("tombstone_failure_threshold"));
        assert_eq!(advice(&server(ErrorCode::Unavailable)), None);
    }

    #[test]
    fn only_failures_that_may_pass_are_retried() {
        let lost = Error::ConnectionLost { reason: String::new() };
        for error in
            [server(ErrorCode::WriteTimeout), server(ErrorCode::Unavailable), server(ErrorCode::Overloaded), lost]
        {
            assert_eq!(after_failure(&error, 0, false), Next::Retry { pause: PAUSE_MIN, avoid: SECOND });
            assert_eq!(after_failure(&error, 99, false), Next::Retry { pause: PAUSE_MAX, avoid: SECOND });
            assert_eq!(after_failure(&error, 99, true), Next::GiveUp);
        }
        let silent = Error::Timeout { after: SECOND };
        assert_eq!(after_failure(&silent, 0, false), Next::Retry { pause: PAUSE_MIN, avoid: 60 * SECOND });
        assert_eq!(after_failure(&server(ErrorCode::Invalid), 0, false), Next::Refused);
        assert_eq!(after_failure(&server(ErrorCode::Unauthorized), 0, false), Next::Denied);
    }
}
