//! Limits the rows that statements hold beyond what the client port has reserved for them.
//!
//! Replicas send whole rows, so a statement may fetch far more than the data that its plan reads. Each element
//! that it writes to a collection becomes a cell, which may be forty times as large.

use crate::Failure;
use cql_txn::Allowance;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const TOO_LARGE: &str = "the rows that the statement must read and the elements that it writes need more than an eighth \
                         of [node] memory_max, and nothing was written; split it, or give the node more memory";

/// The memory that all statements of a node share.
#[derive(Debug)]
pub struct RowPool {
    capacity: usize,
    used: AtomicUsize,
}

impl RowPool {
    /// The pool of a node that has `memory` bytes.
    pub fn of_node(memory: usize) -> Arc<Self> {
        Arc::new(Self { capacity: memory / 8, used: AtomicUsize::new(0) })
    }
}

/// One statement's part of a pool. Dropping the value frees it. The default has no limit.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    pool: Option<Arc<RowPool>>,
    bytes: usize,
}

impl Claim {
    pub(crate) fn on(pool: &Arc<RowPool>) -> Self {
        Self { pool: Some(Arc::clone(pool)), bytes: 0 }
    }

    /// Records that the statement holds `held` bytes. After a failure it must end, because statements that waited for
    /// each other's memory would never go on.
    pub(crate) fn set(&mut self, held: usize) -> Result<(), Failure> {
        let bytes = held.saturating_sub(Allowance::Full.bytes());
        let Some(pool) = self.pool.as_ref().filter(|_| bytes != self.bytes) else { return Ok(()) };
        if bytes > pool.capacity {
            return Err(Failure::Invalid(TOO_LARGE));
        }
        let replace = |used: usize| Some(used - self.bytes + bytes).filter(|used| *used <= pool.capacity);
        pool.used.try_update(Relaxed, Relaxed, replace).map_err(|_| Failure::Overloaded)?;
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.used.fetch_sub(self.bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_told_to_retry_only_if_it_would_fit_alone() {
        let pool = RowPool::of_node(800);
        let reserved = Allowance::Full.bytes();
        let mut first = Claim::on(&pool);
        let mut second = Claim::on(&pool);
        assert_eq!(first.set(reserved + 60), Ok(()));
        assert_eq!(second.set(reserved + 40), Ok(()));
        assert_eq!(second.set(reserved + 41), Err(Failure::Overloaded));
        drop(second);
        assert_eq!(first.set(reserved + 100), Ok(()));
        assert_eq!(first.set(reserved + 101), Err(Failure::Invalid(TOO_LARGE)));
        drop(first);
        assert_eq!(pool.used.load(Relaxed), 0);
    }
}
