//! Chooses the worker that coordinates a transaction. Any choice is correct.
//!
//! A transaction usually runs beside the store of one of its keys. But one with several partitions needs several stores
//! anyway, and each store journals its own records for each bundle. Small ones are therefore *gathered* on as few workers
//! as their number needs, which keeps their bundles full. A worker that falls behind raises that number.

use crate::LANGUAGE;
use protocol::bundle::Bundling;
use protocol::{Blob, Key, NodeId, Semantics};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// With fewer workers, bundles are large enough without gathering.
const GATHERING_WORKERS_MIN: usize = 4;

/// With more keys or bytes, a few clients could saturate one worker.
const GATHERED_KEYS_MAX: usize = 4;
const GATHERED_BODY_MAX: usize = 1 << 10;

/// The key that selects the worker. The lowest token would favour the first slices of the ring, so only the low bits count.
pub(super) fn leading_key(keys: &[Key]) -> Option<&Key> {
    keys.iter().min_by_key(|key| (key.routing.group, low_bits(key)))
}

fn low_bits(key: &Key) -> u32 {
    key.routing.token.0 as u32
}

/// Counts the gathered transactions of a node, and assigns them to workers.
#[repr(align(128))]
pub(crate) struct Gathering {
    workers: usize,
    in_flight: AtomicUsize,
}

impl Gathering {
    pub(super) fn new(workers: usize) -> Self {
        Self { workers, in_flight: AtomicUsize::new(0) }
    }

    /// Whether a transaction is gathered. Only one on single rows is sure to be cheap.
    pub(crate) fn takes(&self, keys: &[Key], body: &Blob) -> bool {
        self.workers >= GATHERING_WORKERS_MIN
            && keys.len() <= GATHERED_KEYS_MAX
            && keys.iter().any(|key| key.routing.token != keys[0].routing.token)
            && body.bytes.len() <= GATHERED_BODY_MAX
            && LANGUAGE.bundling(body) == Bundling::Shared
    }

    /// Counts a transaction until [`Self::leave`], and returns its worker. The workers in use double whenever they have
    /// more than `per_worker` transactions each. Between those steps, transactions on the same keys meet in one queue.
    pub(crate) fn enter(&self, node: NodeId, keys: &[Key], per_worker: usize) -> usize {
        let in_flight = self.in_flight.fetch_add(1, Relaxed) + 1;
        let in_use = in_flight.div_ceil(per_worker).next_power_of_two().min(self.workers);
        let offset = leading_key(keys).map_or(0, low_bits) as usize % in_use;
        // The worker also selects the one that decodes the requests on each peer, so each node begins at another.
        (node.0 as usize + offset) % self.workers
    }

    pub(crate) fn leave(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use command_store::Slices;
    use protocol::TableId;
    use std::collections::BTreeSet;

    fn keys(number: u32, count: u32) -> Vec<Key> {
        let key = |index: u32| Key::new(3, TableId(7), &(number * count + index).to_be_bytes());
        let mut keys = Vec::from_iter((0..count).map(key));
        keys.sort();
        keys
    }

    #[test]
    fn the_workers_in_use_follow_the_transactions_in_flight() {
        let gathering = Gathering::new(6);
        let used_by = |count: u32| {
            BTreeSet::from_iter((0..count).map(|number| gathering.enter(NodeId(5), &keys(number, 2), 64))).len()
        };
        assert_eq!([64, 64, 128, 256].map(used_by), [1, 2, 4, 6]);
        for _ in 0..512 {
            gathering.leave();
        }
        assert_eq!(used_by(64), 1);
    }

    #[test]
    fn transactions_with_many_keys_spread_evenly() {
        let mut counts = [0; 16];
        for number in 0..3200 {
            let keys = keys(number, 10);
            let key = leading_key(&keys).expect("it has keys");
            counts[usize::from(Slices::new(16).store_of(key.routing).0)] += 1;
        }
        assert!(counts.iter().all(|count| (140..260).contains(count)), "{counts:?}");
    }
}
