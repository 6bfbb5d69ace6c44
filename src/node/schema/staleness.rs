//! Whether this node may have missed a change of the schema: after its start, and whenever a peer connects anew.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counted, so that a doubt that comes while an earlier one is looked into is not settled with it.
#[derive(Debug)]
pub(crate) struct Doubts {
    raised: AtomicU64,
    settled: AtomicU64,
}

impl Default for Doubts {
    /// A node that has just started has one.
    fn default() -> Self {
        Self { raised: AtomicU64::new(1), settled: AtomicU64::new(0) }
    }
}

impl Doubts {
    pub(crate) fn raise(&self) {
        self.raised.fetch_add(1, Ordering::Relaxed);
    }

    /// Those until now, for [`settle`](Self::settle).
    pub(crate) fn raised(&self) -> u64 {
        self.raised.load(Ordering::Relaxed)
    }

    pub(crate) fn settle(&self, upto: u64) {
        self.settled.fetch_max(upto, Ordering::Relaxed);
    }

    pub(crate) fn are_settled(&self) -> bool {
        self.settled.load(Ordering::Relaxed) == self.raised()
    }
}

#[cfg(test)]
mod tests {
    use super::Doubts;

    #[test]
    fn a_doubt_that_comes_meanwhile_stays() {
        let doubts = Doubts::default();
        let first = doubts.raised();
        doubts.raise();
        doubts.settle(first);
        assert!(!doubts.are_settled());
        doubts.settle(doubts.raised());
        assert!(doubts.are_settled());
    }
}
