//! I2: a transaction depends, directly or transitively, on each conflicting transaction that executes before it.

use crate::ghost::{Decision, Ghost};
use crate::options::Options;
use protocol::{DepSet, Hlc, Key, Timestamp, TxnId};
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// What the run has done at one key.
#[derive(Default)]
struct AtKey<'g> {
    /// The committed transactions whose route has the key, with their execution times.
    committed: Vec<(TxnId, Timestamp)>,
    /// For each committed transaction, its execution time and the distinct sets that stores have recorded as stable.
    stable: BTreeMap<TxnId, (Timestamp, Vec<&'g DepSet>)>,
}

pub(super) fn check(options: &Options, ghost: &mut Ghost) {
    // A key begins a new history once its shard is abandoned.
    let mut keys: BTreeMap<(&Key, bool), AtKey<'_>> = BTreeMap::new();
    for (id, txn) in &ghost.txns {
        let Some(Decision::Commit(at)) = txn.decided else { continue };
        for key in txn.route.iter().flat_map(|route| route.keys()) {
            let is_abandoned = ghost.is_abandoned(*id, key);
            // The other shards finish a transaction without an abandoned one, which may never have heard of it.
            if !is_abandoned || txn.stable.values().any(|deps| deps.at(key).is_some()) {
                keys.entry((key, is_abandoned)).or_default().committed.push((*id, at));
            }
        }
        for (key, set) in txn.stable.values().flat_map(|deps| deps.sets()) {
            let (_, sets) = keys
                .entry((key, ghost.is_abandoned(*id, key)))
                .or_default()
                .stable
                .entry(*id)
                .or_insert((at, Vec::new()));
            if !sets.contains(&set) {
                sets.push(set);
            }
        }
    }
    let verdict = keys.iter().find_map(|((key, _), at_key)| {
        let watermarks = ghost.gc_watermarks.iter().filter(|(range, _)| range.contains(key.routing));
        let (id, other) = at_key.first_gap(&watermarks.map(|(_, bound)| *bound).collect(), options.is_elided)?;
        Some(format!("{other} executes before {id} on key {key:?} and is not among its dependencies"))
    });
    if let Some(verdict) = verdict {
        ghost.violate("I2", verdict);
    }
}

impl AtKey<'_> {
    /// A transaction and one that it must depend on, but does not. Without elision every dependency must be direct.
    fn first_gap(&self, watermarks: &BTreeSet<Hlc>, is_elided: bool) -> Option<(TxnId, TxnId)> {
        for (id, (at, sets)) in &self.stable {
            // A transaction may omit those that a GC watermark separates from it.
            let watermark = watermarks.range(..=id.hlc()).next_back().copied().unwrap_or_default();
            let is_needed = |(other, time): &&(TxnId, Timestamp)| {
                time < at && other.hlc().max(time.hlc()) >= watermark && id.witnesses(*other)
            };
            for set in sets {
                let needed = self.committed.iter().filter(is_needed).map(|(other, _)| *other);
                let mut missing: BTreeSet<TxnId> = needed.filter(|other| !set.contains(*other)).collect();
                if is_elided && !missing.is_empty() {
                    self.remove_reachable(set, *at, &mut missing);
                }
                if let Some(other) = missing.first() {
                    return Some((*id, *other));
                }
            }
        }
        None
    }

    /// Removes from `missing` what `set` reaches through committed transactions that execute before `at`.
    fn remove_reachable(&self, set: &DepSet, at: Timestamp, missing: &mut BTreeSet<TxnId>) {
        let mut found: BTreeSet<TxnId> = set.iter().map(|dep| dep.id).collect();
        // The newest come first, because the missing ones are recent.
        let mut open: BinaryHeap<TxnId> = found.iter().copied().collect();
        while let Some(through) = open.pop().filter(|_| !missing.is_empty()) {
            let Some((_, sets)) = self.stable.get(&through).filter(|(time, _)| *time < at) else { continue };
            for further in sets.iter().flat_map(|set| set.iter()).map(|dep| dep.id) {
                if found.insert(further) {
                    missing.remove(&further);
                    open.push(further);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Setting;
    use protocol::{Deps, Epoch, Loss, NodeId, Range, Route, StoreId, TableId, TxnKind, TxnShape};

    #[test]
    fn a_transaction_that_was_finished_without_a_shard_is_no_dependency_there() {
        let key = Key::new(3, TableId(1), &[1]);
        let shape = TxnShape { kind: TxnKind::Write, ..TxnShape::default() };
        for (is_abandoned, is_stable, is_gap) in [(true, false, false), (true, true, true), (false, false, true)] {
            let mut ghost = Ghost::default();
            for (hlc, is_stable) in [(100, is_stable), (200, true)] {
                let id = TxnId::new(Epoch(1), Hlc(hlc), NodeId(1), shape);
                let txn = ghost.txns.entry(id).or_default();
                txn.route = Some(Route::of_keys(vec![key.clone()], &key));
                txn.decided = Some(Decision::Commit(id.as_timestamp()));
                if is_stable {
                    txn.stable.insert((NodeId(1), StoreId(0)), Deps::from_sets([(key.clone(), DepSet::default())]));
                }
            }
            if is_abandoned {
                ghost.record_losses(&[Loss { range: Range::whole(3), before: Hlc(300), abandoned_in: Epoch(2) }]);
            }
            check(&Setting::default().options(), &mut ghost);
            assert_eq!(ghost.violation.is_some(), is_gap, "{is_abandoned}, {is_stable}");
        }
    }
}
