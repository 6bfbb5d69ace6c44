//! Tells the keys of unfinished transactions from the others, so that a transaction which waits for an unavailable shard
//! stops nothing else.
//!
//! A bundle that waits for such a transaction has members with other keys. It stays open there for garbage collection, but
//! once it is [applied early](super::split), the store has its decision and its writes, as it has those of a finished one.

use super::CommandStore;
use crate::cfk::{CommandsForKey, Entry};
use crate::ledger::{GcState, Ledger, OpenPeriod};
use protocol::message::{Except, Settle, Settled};
use protocol::{Epoch, Hlc, Hooks, Key, Micros, Mutant, NodeSet, TableId, TxnId, invariant};
use std::sync::Arc;

/// The most transactions among which [`CommandStore::find_stuck`] searches, oldest first.
const VISITS_MAX: usize = 1000;

/// The entries of a key whose ids are in the period of this `length` from `start` on.
fn in_period(key: Option<&CommandsForKey>, start: Hlc, length: Micros) -> impl Iterator<Item = &Entry> {
    let entries = key.map_or(&[][..], CommandsForKey::entries);
    let first = entries.partition_point(|entry| entry.id.hlc() < start);
    entries[first..].iter().take_while(move |entry| entry.id.hlc().0 < start.0 + length.0)
}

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

    /// The open entries of `shard` below the `limits` of [`Ledger::open_periods`], each with its key and the start of its
    /// period. The periods are in order.
    fn open_entries(&mut self, shard: usize, limits: (Hlc, Epoch)) -> impl Iterator<Item = (Hlc, Key, &Entry)> {
        let Self { ledger, keys, watermarks, config, .. } = self;
        let keys = &*keys;
        let watermarks = &*watermarks;
        let length = config.period;
        let open_at = move |key: &Key, start: Hlc, epoch: Epoch| {
            let is_open = |entry: &&Entry| {
                entry.gc_state() == GcState::Open && entry.id.epoch() == epoch && !watermarks.is_below_gc(entry.id, key)
            };
            Vec::from_iter(in_period(keys.get(key), start, length).filter(is_open))
        };
        let periods = ledger.open_periods(shard, limits, |key, start, epoch| open_at(key, start, epoch).len() as u64);
        periods.into_iter().flat_map(move |OpenPeriod { start, epoch, keys }| {
            let entries_of =
                move |key: Key| open_at(&key, start, epoch).into_iter().map(move |of| (start, key.clone(), of));
            keys.into_iter().flat_map(entries_of)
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
        let is_awaited = |(_, key, entry): &(Hlc, Key, &Entry)| {
            tables.contains(&key.table) && !entry.is_applied_early && !ignores_tables
        };
        let earlier = self.open_entries(shard, (recent, Epoch(u64::MAX))).find(is_awaited).map(|(start, ..)| start);
        earlier.or_else(|| self.ledger.first_open(shard, recent))
    }

    /// Sets [`Settled::open`] in the `counts` that answer `settle`, and counts there as applied what is applied early.
    pub(super) fn sort_open_keys(&mut self, counts: &mut Settled, settle: &Settle, except: &Except) {
        let topology = Arc::clone(&self.config.topology);
        for (index, shard) in settle.ranges.iter().flat_map(|range| topology.shards_in(*range)) {
            let mut early = Ledger::new(self.config.period);
            let entries = self.open_entries(index, (settle.bound, except.before));
            for (_, key, entry) in entries.filter(|(_, key, _)| except.keys.binary_search(key).is_err()) {
                if entry.is_applied_early {
                    early.change(index, &key, entry.id, None, Some(GcState::Applied));
                } else {
                    if except.wants_ids {
                        counts.oldest.push((entry.id, key.clone()));
                    }
                    counts.open.push(key);
                }
            }
            for part in early.periods((index, shard), counts.gc_before, settle.bound) {
                let Some(whole) = counts.periods.iter_mut().find(|whole| whole.key() == part.key()) else { continue };
                invariant!(part.applied <= whole.open, "what is applied early is open");
                whole.open -= part.applied;
                whole.applied += part.applied;
                whole.sum = whole.sum.wrapping_add(part.sum);
            }
        }
        counts.open.sort_unstable();
        counts.open.dedup();
        Except::limit(&mut counts.open);
        counts.limit_oldest();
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
