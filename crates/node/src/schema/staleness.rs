//! Tracks whether this node may have missed a schema change, which is possible after startup, after a peer
//! reconnects, and once its lease on the schema has ended.

use cluster::SchemaTrust;
use protocol::Micros;
use std::sync::atomic::{AtomicU64, Ordering};

/// Uses two counters, so that a refresh does not clear a mark that was set while it ran.
#[derive(Debug)]
pub(crate) struct Staleness {
    raised: AtomicU64,
    resolved: AtomicU64,
    /// See [`SchemaTrust`].
    trusted_until: AtomicU64,
    awake_until: AtomicU64,
}

impl Default for Staleness {
    /// The schema is possibly stale at startup.
    fn default() -> Self {
        Self {
            raised: AtomicU64::new(1),
            resolved: AtomicU64::new(0),
            trusted_until: AtomicU64::new(0),
            awake_until: AtomicU64::new(0),
        }
    }
}

impl Staleness {
    pub(crate) fn raise(&self) {
        self.raised.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of marks so far. Read it before a refresh and pass it to [`resolve`](Self::resolve) afterwards.
    pub(crate) fn raised(&self) -> u64 {
        self.raised.load(Ordering::Relaxed)
    }

    pub(crate) fn resolve(&self, upto: u64) {
        self.resolved.fetch_max(upto, Ordering::Relaxed);
    }

    /// Call it after publishing the schema that `trust` is about.
    pub(crate) fn set_trust(&self, trust: SchemaTrust) {
        self.trusted_until.store(trust.until.0, Ordering::Release);
        self.awake_until.store(trust.awake_until.0, Ordering::Relaxed);
    }

    pub(crate) fn has_lease(&self, now: Micros) -> bool {
        now.0 < self.trusted_until.load(Ordering::Acquire)
    }

    /// Whether the process was stopped so recently that its peers may not have reconnected yet.
    pub(crate) fn was_paused(&self, now: Micros) -> bool {
        now.0 >= self.awake_until.load(Ordering::Relaxed)
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.resolved.load(Ordering::Relaxed) == self.raised()
    }
}

#[cfg(test)]
mod tests {
    use super::Staleness;

    #[test]
    fn a_mark_set_during_a_refresh_survives_it() {
        let staleness = Staleness::default();
        let first = staleness.raised();
        staleness.raise();
        staleness.resolve(first);
        assert!(!staleness.is_fresh());
        staleness.resolve(staleness.raised());
        assert!(staleness.is_fresh());
    }
}
