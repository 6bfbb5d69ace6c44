//! Counts open and applied transactions per shard and period. Replicas compare the counts for garbage collection and
//! catch-up.
//!
//! The counts are updated with every entry, so the cost of a comparison does not depend on the number of transactions.

use protocol::message::Period;
use protocol::{Epoch, Shard, paranoid};
use protocol::{Hlc, Key, Micros, TxnId, invariant};
use std::collections::{BTreeMap, BTreeSet};

/// The garbage-collection state of a transaction at one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GcState {
    /// Not yet applied, or not yet known to be durable.
    Open,
    /// Applied locally, and stored by a quorum of every shard.
    Applied,
    /// Invalidated.
    Invalidated,
}

#[derive(Clone, PartialEq, Debug, Default)]
struct PeriodCounts {
    open: u64,
    applied: u64,
    sum: u64,
    /// The keys to visit when the period is garbage-collected. May contain duplicates.
    keys: Vec<Key>,
}

/// The open transactions of one period and epoch.
pub(crate) struct OpenPeriod {
    pub(crate) start: Hlc,
    pub(crate) epoch: Epoch,
    /// Their distinct keys.
    pub(crate) keys: Vec<Key>,
}

/// The counts of one store, by shard index, period number and the epoch of the ids.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Ledger {
    /// Length of a period in microseconds. Must be equal on all nodes.
    period: u64,
    by_period: BTreeMap<(usize, u64, Epoch), PeriodCounts>,
}

impl Ledger {
    pub(crate) fn new(period: Micros) -> Self {
        Self { period: period.0.max(1), by_period: BTreeMap::new() }
    }

    fn counts(&mut self, shard: usize, at: Hlc, epoch: Epoch) -> &mut PeriodCounts {
        self.by_period.entry((shard, at.0 / self.period, epoch)).or_default()
    }

    /// Records a state change of `id` at `key`. `None` means that there is no entry.
    pub(crate) fn change(&mut self, shard: usize, key: &Key, id: TxnId, from: Option<GcState>, to: Option<GcState>) {
        if from == to {
            return;
        }
        let counts = self.counts(shard, id.hlc(), id.epoch());
        match from {
            Some(GcState::Open) => {
                invariant!(counts.open > 0, "{id} was open but its period did not count it");
                counts.open -= 1;
            }
            Some(GcState::Applied) => {
                invariant!(counts.applied > 0, "{id} was applied but its period did not count it");
                counts.applied -= 1;
                counts.sum = counts.sum.wrapping_sub(fingerprint(key, id));
                paranoid!(counts.applied > 0 || counts.sum == 0, "the checksum of no transactions is zero");
            }
            Some(GcState::Invalidated) => {}
            None => counts.keys.push(key.clone()),
        }
        match to {
            Some(GcState::Open) => counts.open += 1,
            Some(GcState::Applied) => {
                counts.applied += 1;
                counts.sum = counts.sum.wrapping_add(fingerprint(key, id));
            }
            Some(GcState::Invalidated) | None => {}
        }
    }

    /// Schedules `key` for garbage collection once the GC watermark passes `at`.
    pub(crate) fn schedule_gc(&mut self, shard: usize, key: Key, at: Hlc) {
        self.counts(shard, at, Epoch(0)).keys.push(key);
    }

    /// The counts of a shard from `gc_before` (inclusive) to `bound` (exclusive). A period may appear more than once.
    pub(crate) fn periods(
        &self,
        (index, shard): (usize, &Shard),
        gc_before: Hlc,
        bound: Hlc,
    ) -> impl Iterator<Item = Period> {
        let position = |at: Hlc| (index, at.0 / self.period, Epoch(0));
        self.by_period.range(position(gc_before)..position(bound.max(gc_before))).map(|((_, number, epoch), counts)| {
            let PeriodCounts { open, applied, sum, .. } = *counts;
            Period { number: *number, open, applied, sum, generation: shard.generation(*epoch) }
        })
    }

    /// The start of the first period in which `shard` has an open transaction, of those that begin at `from` or later.
    pub(crate) fn first_open(&self, shard: usize, from: Hlc) -> Option<Hlc> {
        let mut periods = self.by_period.range((shard, from.0 / self.period, Epoch(0))..(shard + 1, 0, Epoch(0)));
        periods.find(|(_, counts)| counts.open > 0).map(|((_, number, _), _)| Hlc(number * self.period))
    }

    /// The periods of `shard` below `bound` that have open transactions of epochs below `before`, in order. `count_open`
    /// counts those at one key, for the start of a period and an epoch.
    ///
    /// The keys that are found move to the front of their period, so that the next search takes only their time.
    pub(crate) fn open_periods(
        &mut self,
        shard: usize,
        (bound, before): (Hlc, Epoch),
        count_open: impl Fn(&Key, Hlc, Epoch) -> u64,
    ) -> Vec<OpenPeriod> {
        let mut periods = Vec::new();
        let all = self.by_period.range_mut((shard, 0, Epoch(0))..(shard, bound.0 / self.period, Epoch(0)));
        for ((_, number, epoch), counts) in all.filter(|((.., epoch), counts)| counts.open > 0 && *epoch < before) {
            let start = Hlc(number * self.period);
            let mut period = OpenPeriod { start, epoch: *epoch, keys: Vec::new() };
            let mut seen = BTreeSet::new();
            let mut found = 0;
            for index in 0..counts.keys.len() {
                let key = &counts.keys[index];
                let count = if seen.contains(key) { 0 } else { count_open(key, period.start, *epoch) };
                if count == 0 {
                    continue;
                }
                seen.insert(key.clone());
                period.keys.push(key.clone());
                counts.keys.swap(period.keys.len() - 1, index);
                found += count;
                if found >= counts.open {
                    break;
                }
            }
            paranoid!(found == counts.open, "the ledger counts the open entries of its keys");
            periods.push(period);
        }
        periods
    }

    /// The keys of one period, sorted and unique.
    pub(crate) fn keys(&self, shard: usize, period: u64) -> Vec<Key> {
        let counts = self.by_period.range((shard, period, Epoch(0))..=(shard, period, Epoch(u64::MAX)));
        distinct(counts.flat_map(|(_, counts)| counts.keys.iter().cloned()).collect())
    }

    /// Removes the periods of `shard` below `bound` and returns their distinct keys.
    pub(crate) fn take_below(&mut self, shard: usize, bound: Hlc) -> Vec<Key> {
        let mut keys = Vec::new();
        let range = (shard, 0, Epoch(0))..(shard, bound.0 / self.period, Epoch(0));
        while let Some((position, _)) = self.by_period.range(range.clone()).next() {
            let position = *position;
            if let Some(counts) = self.by_period.remove(&position) {
                keys.extend(counts.keys);
            }
        }
        distinct(keys)
    }

    /// Gives each shard its new index. Removes the counts of the shards that have none, and returns their distinct keys.
    pub(crate) fn renumber(&mut self, new_index: impl Fn(usize) -> Option<usize>) -> Vec<Key> {
        let mut keys = Vec::new();
        for ((shard, period, epoch), counts) in std::mem::take(&mut self.by_period) {
            match new_index(shard) {
                Some(shard) => {
                    let other = self.by_period.insert((shard, period, epoch), counts);
                    invariant!(other.is_none(), "no two shards get the same index");
                }
                None => keys.extend(counts.keys),
            }
        }
        distinct(keys)
    }
}

/// A hot key appears once per transaction, but needs to be visited only once.
fn distinct(mut keys: Vec<Key>) -> Vec<Key> {
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// A 64-bit hash of a key and a transaction id. It must be identical on every node and in every release.
fn fingerprint(key: &Key, id: TxnId) -> u64 {
    let identity = u64::from(id.node().0) << 8 | u64::from(id.as_timestamp().flags());
    let parts =
        [id.hlc().0, identity, key.routing.token.0 as u64, u64::from(key.table.0) << 8 | u64::from(key.routing.group)];
    parts.into_iter().fold(0x243f_6a88_85a3_08d3, |hash: u64, part| {
        let mixed = (hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93) ^ mixed >> 29
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, NodeId, TableId, Token, TxnShape};

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(1), TxnShape::default())
    }

    fn key(token: i64) -> Key {
        Key::with_token(3, Token(token), TableId(1), b"k")
    }

    fn shard() -> Shard {
        Shard::new(protocol::Range::whole(1), protocol::Replicas::of([NodeId(1)].into_iter().collect()))
    }

    fn ledger(applied: &[(i64, u64)]) -> Ledger {
        let mut ledger = Ledger::new(Micros(10));
        for (token, hlc) in applied {
            ledger.change(0, &key(*token), id(*hlc), None, Some(GcState::Open));
            ledger.change(0, &key(*token), id(*hlc), Some(GcState::Open), Some(GcState::Applied));
        }
        ledger
    }

    #[test]
    fn sums_depend_on_the_transactions_but_not_their_order() {
        let sums = |applied: &[(i64, u64)]| ledger(applied).periods((0, &shard()), Hlc(0), Hlc(20)).collect::<Vec<_>>();
        assert_eq!(sums(&[(1, 5), (2, 7), (1, 12)]), sums(&[(1, 12), (2, 7), (1, 5)]));
        assert_ne!(sums(&[(1, 5), (2, 7)]), sums(&[(1, 5), (3, 7)]));
        assert_eq!(sums(&[(1, 5)])[0].open, 0);
    }

    #[test]
    fn take_below_removes_only_earlier_periods() {
        let mut ledger = ledger(&[(1, 5), (2, 7), (1, 8), (1, 12)]);
        assert_eq!(ledger.take_below(0, Hlc(10)), [key(1), key(2)]);
        assert_eq!(ledger.take_below(0, Hlc(10)), []);
        assert_eq!(
            ledger.periods((0, &shard()), Hlc(0), Hlc(100)).map(|period| period.number).collect::<Vec<_>>(),
            [1]
        );
    }
}
