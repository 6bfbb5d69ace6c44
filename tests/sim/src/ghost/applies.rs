//! Checks the order in which each store applies transactions (I3, I4).

use super::{At, Decision, Ghost, conflict, takes_part};
use protocol::{CommandDiff, Key, NodeId, Route, StoreId, Timestamp, TxnId};
use std::collections::BTreeSet;

impl Ghost {
    pub(super) fn on_applied(&mut self, at: At, id: TxnId) {
        if matches!(self.txn(id).decided, Some(Decision::Commit(_))) {
            self.applied.entry(at).or_default().insert(id);
            self.check_order(at, id, &self.own_keys(at, id));
        }
    }

    /// Records the parts of a split bundle in `diff`, and checks the keys at which it applies them.
    pub(super) fn on_applied_early(&mut self, at: At, id: TxnId, diff: &CommandDiff) {
        let Some(parts) = &diff.parts else { return };
        if let Some((_, known)) = &mut self.txn(id).split {
            known.merge(parts);
        }
        // A part relies on a privileged coordinator's own Stable record as an outcome does, so that record counts from now on.
        let is_local_decision = at.0 == id.node() && id.shape().fast_path.is_privileged();
        if is_local_decision
            && self.txn(id).stable.contains_key(&at)
            && let Some(time) = self.times.get(&at).and_then(|times| times.get(&id)).copied()
        {
            self.decide(id, Decision::Commit(time), at);
        }
        if !matches!(self.txn(id).decided, Some(Decision::Commit(_))) {
            self.violate("I4", format!("{} {} applies a part of {id}, which is not committed", at.0, at.1));
        }
        self.record_applied_early(at, id, diff);
        self.check_order(at, id, &parts.applied);
    }

    fn record_applied_early(&mut self, at: At, id: TxnId, diff: &CommandDiff) {
        for key in diff.parts.iter().flat_map(|parts| &parts.applied) {
            self.applied_early.insert((at, id, key.clone()));
        }
    }

    /// Checks that at `own`, the store has already applied all committed conflicting transactions that execute before `id`.
    /// The new replicas of an abandoned shard start without the writes of earlier ones.
    fn check_order(&mut self, at: At, id: TxnId, own: &[Key]) {
        let Some(Decision::Commit(time)) = self.txn(id).decided else { return };
        let (seen, mut unapplied) = self.unapplied.remove(&at).unwrap_or_default();
        let applied = self.applied.entry(at).or_default();
        let is_local = |key: &Key| self.place.as_ref().is_some_and(|(slices, _)| slices.store_of(key.routing) == at.1);
        let may_be_local = |id| self.txns[id].route.as_ref().is_none_or(|route| route.keys().iter().any(is_local));
        unapplied.retain(|(other, _)| !applied.contains(other));
        unapplied.extend(self.commits[seen..].iter().filter(|(new, _)| !applied.contains(new) && may_be_local(new)));
        let local = own.iter().filter(|key| is_local(key));
        let shards = local.filter_map(|key| Some((key, self.topology_of(at)?.shard_of(key.routing)?)));
        let mut missing = None;
        for (key, shard) in shards {
            let has_key = |other| self.txns[&other].route.as_ref().is_some_and(|route| route.keys().contains(key));
            let is_missing = |(other, other_time): &&(TxnId, Timestamp)| {
                *other_time < time
                    && takes_part(shard, at.0, *other)
                    && conflict(id, *other)
                    && has_key(*other)
                    && !self.is_abandoned(*other, key)
                    && !self.applied_early.contains(&(at, *other, key.clone()))
            };
            missing = missing.or(unapplied.iter().find(is_missing).map(|(other, _)| *other));
        }
        self.unapplied.insert(at, (self.commits.len(), unapplied));
        if let Some(missing) = missing {
            self.violate("I4", format!("{} {} applies {id} before {missing}, which executes earlier", at.0, at.1));
        }
    }

    /// Returns the keys of `id` that the store owns, taken from its stable dependencies.
    fn own_keys(&self, at: At, id: TxnId) -> Vec<Key> {
        let deps = self.txns.get(&id).and_then(|txn| txn.stable.get(&at));
        deps.map_or_else(Vec::new, |deps| deps.sets().iter().map(|(key, _)| key.clone()).collect())
    }

    /// Checks that a store applies the writes to `key` in increasing timestamp order.
    pub(crate) fn on_write(&mut self, at: At, key: &Key, time: Timestamp) {
        let last = self.last_write.entry((at, key.clone())).or_default();
        let before = std::mem::replace(last, time);
        if before >= time {
            self.violate("I3", format!("{} {} writes {key:?} at {time} after {before}", at.0, at.1));
        }
    }

    /// Resets the ghost state of `node` to its replayed journal. Applies that were not synced are lost and will be
    /// repeated.
    pub(crate) fn on_restart<'a>(
        &mut self,
        node: NodeId,
        applied: impl Iterator<Item = (StoreId, BTreeSet<TxnId>)>,
        has_truncated: impl Fn(StoreId, TxnId, &[Key]) -> bool,
        deltas: impl Iterator<Item = (StoreId, TxnId, &'a CommandDiff)>,
    ) {
        self.times.retain(|at, _| at.0 != node);
        self.unapplied.retain(|at, _| at.0 != node);
        self.applied_early.retain(|(at, ..)| at.0 != node);
        for (store, id, diff) in deltas {
            self.record_time((node, store), id, diff);
            self.record_applied_early((node, store), id, diff);
        }
        self.last_write.retain(|((of, _), _), _| *of != node);
        for (store, mut ids) in applied {
            // Garbage-collected transactions still count as applied, although the store has no record of them.
            let before = self.applied.remove(&(node, store)).unwrap_or_default();
            let routes = &self.txns;
            let keys = |id: &TxnId| routes.get(id).and_then(|txn| txn.route.as_ref()).map_or(&[][..], Route::keys);
            ids.extend(before.into_iter().filter(|id| has_truncated(store, *id, keys(id))));
            self.applied.insert((node, store), ids);
        }
    }

    /// Records that `node` was rebuilt from its peers' rows, which include all transactions that they applied.
    pub(crate) fn on_rebuilt(&mut self, node: NodeId, store_count: u16) {
        let elsewhere = self.applied.iter().filter(|(at, _)| at.0 != node).flat_map(|(_, ids)| ids.iter().copied());
        let applied: BTreeSet<TxnId> = elsewhere.collect();
        self.unapplied.retain(|at, _| at.0 != node);
        for store in 0..store_count {
            self.applied.insert((node, StoreId(store)), applied.clone());
        }
    }
}
