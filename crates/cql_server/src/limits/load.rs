//! Estimates the memory that the requests in flight on one connection hold or will need.
//!
//! The size of a result is unknown when its request is admitted, and a small request can return megabytes. It is
//! therefore taken to be like the connection's recent results.

use std::cell::Cell;

/// The size of the results that a new connection is expected to get.
const FIRST_RESULT_BYTES: usize = 1 << 20;

/// Each smaller result lowers the estimate by one part in this many.
const DECAY: usize = 8;

/// What one request counts for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Weight {
    /// The size of the transaction, or of the values that a paged read keeps.
    pub(crate) bytes: usize,
    pub(crate) returns_rows: bool,
}

#[derive(Debug)]
pub(crate) struct Load {
    request_bytes: Cell<usize>,
    /// The requests that will return rows.
    results: Cell<usize>,
    result_bytes: Cell<usize>,
}

impl Load {
    pub(crate) fn new() -> Self {
        Self { request_bytes: Cell::new(0), results: Cell::new(0), result_bytes: Cell::new(FIRST_RESULT_BYTES) }
    }

    pub(crate) fn add(&self, weight: Weight) {
        self.request_bytes.set(self.request_bytes.get() + weight.bytes);
        self.results.set(self.results.get() + usize::from(weight.returns_rows));
    }

    pub(crate) fn remove(&self, weight: Weight) {
        self.request_bytes.set(self.request_bytes.get() - weight.bytes);
        self.results.set(self.results.get() - usize::from(weight.returns_rows));
    }

    /// Records the size of a response with rows.
    pub(crate) fn record_result(&self, bytes: usize) {
        let estimate = self.result_bytes.get();
        self.result_bytes.set(bytes.max(estimate - estimate / DECAY));
    }

    /// Zero if no request is in flight.
    pub(crate) fn bytes(&self) -> usize {
        self.request_bytes.get() + self.results.get() * self.result_bytes.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_rises_at_once_and_falls_with_small_results() {
        let load = Load::new();
        let read = Weight { bytes: 10, returns_rows: true };
        load.add(read);
        assert_eq!(load.bytes(), 10 + FIRST_RESULT_BYTES);
        for _ in 0..100 {
            load.record_result(50);
        }
        assert_eq!(load.bytes(), 60);
        load.record_result(3 << 20);
        assert_eq!(load.bytes(), 10 + (3 << 20));
        load.remove(read);
        assert_eq!(load.bytes(), 0);
    }
}
