//! Tells the keys of unfinished transactions from the others, so that a transaction which waits for an unavailable shard
//! stops nothing else.

use super::CommandStore;
use crate::cfk::Entry;
use crate::ledger::{GcState, Ledger, OpenPeriod};
use protocol::message::{Except, Settle, Settled};
use protocol::{Epoch, Hlc, Hooks, Key, Mutant, NodeSet, TableId, TxnId, invariant};

/// The most transactions among which [`CommandStore::find_stuck`] searches, oldest first.
const VISITS_MAX: usize = 1000;

impl<H: Hooks> CommandStore<H> {
    /// The unfinished transactions that have a key without a quorum while `down` are, each with its first key that has one.
    pub fn find_stuck(&self, down: &NodeSet) -> Vec<(TxnId, Key)> {
        let stuck = |id: TxnId| {
            let has_quorum = |key: &&Key| {
                let placement = self.config.topology.shard_of(key.routing).map(|shard| shard.placement(id.epoch()));
                placement.is_none_or(|placement| placement.deciding_sets().all(|set| set.has_quorum_without(down)))
            };
            let keys = self.command(id)?.scope()?.keys();
            let healthy = keys.iter().find(has_quorum)?;
            (!keys.iter().all(|key| has_quorum(&key))).then(|| (id, healthy.clone()))
        };
        self.progress.lowest(VISITS_MAX).into_iter().filter_map(stuck).collect()
    }

    /// See [`Ledger::open_periods`].
    fn open_periods(&mut self, shard: usize, limits: (Hlc, Epoch)) -> Vec<OpenPeriod> {
        let Self { ledger, keys, watermarks, config, .. } = self;
        ledger.open_periods(shard, limits, |key, start, epoch| {
            let entries = keys.get(key).map_or(&[][..], |cfk| cfk.entries());
            let first = entries.partition_point(|entry| entry.id.hlc() < start);
            let in_period = entries[first..].iter().take_while(|entry| entry.id.hlc().0 < start.0 + config.period.0);
            let is_open = |entry: &&Entry| {
                entry.gc_state() == GcState::Open && entry.id.epoch() == epoch && !watermarks.is_below_gc(entry.id, key)
            };
            in_period.filter(is_open).count() as u64
        })
    }

    /// The start of the first period in which `shard` has an open transaction on `tables`, or on any if that is empty.
    pub(super) fn first_open(&mut self, shard: usize, tables: &[TableId], now: Hlc) -> Option<Hlc> {
        let first = self.ledger.first_open(shard, Hlc(0))?;
        // The last two periods nearly always have open transactions, which end sooner than a search would pay.
        let recent = Hlc(now.0.saturating_sub(self.config.period.0));
        if tables.is_empty() || first >= recent {
            return Some(first);
        }
        let ignores_tables = self.hooks.mutant(Mutant::FeedPassesStuckTable);
        let is_of_tables = |period: &&OpenPeriod| {
            let others = period.keys.iter().filter(|(key, _)| !tables.contains(&key.table) || ignores_tables);
            others.map(|(_, count)| count).sum::<u64>() < period.count
        };
        let earlier = self.open_periods(shard, (recent, Epoch(u64::MAX)));
        earlier.iter().find(is_of_tables).map(|period| period.start).or_else(|| self.ledger.first_open(shard, recent))
    }

    /// See [`Settled::open`].
    pub(super) fn open_keys(&mut self, settle: &Settle, except: &Except) -> Vec<Key> {
        let mut open = Vec::new();
        for shard in Vec::from_iter(self.shards_in(&settle.ranges).map(|(index, _)| index)) {
            let periods = self.open_periods(shard, (settle.bound, except.before));
            open.extend(periods.into_iter().flat_map(|period| period.keys).map(|(key, _)| key));
        }
        open.sort_unstable();
        open.dedup();
        open.retain(|key| except.keys.binary_search(key).is_err());
        Except::limit(&mut open);
        open
    }

    /// Subtracts the transactions at `keys` from the `counts` that answer `settle`.
    pub(super) fn leave_out(&self, counts: &mut Settled, settle: &Settle, keys: &[Key]) {
        for (index, shard) in self.shards_in(&settle.ranges) {
            let mut ledger = Ledger::new(self.config.period);
            for key in keys.iter().filter(|key| shard.range.contains(key.routing)) {
                let entries = self.keys.get(key).map_or(&[][..], |cfk| cfk.entries());
                for entry in entries.iter().filter(|entry| !self.watermarks.is_below_gc(entry.id, key)) {
                    ledger.change(index, key, entry.id, None, Some(entry.gc_state()));
                }
            }
            for part in ledger.periods((index, shard), counts.gc_before, settle.bound) {
                let Some(whole) = counts.periods.iter_mut().find(|whole| whole.key() == part.key()) else { continue };
                invariant!(part.open <= whole.open && part.applied <= whole.applied, "a key is part of its shard");
                whole.open -= part.open;
                whole.applied -= part.applied;
                whole.sum = whole.sum.wrapping_sub(part.sum);
            }
        }
    }
}
