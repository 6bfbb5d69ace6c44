//! Serves range reads: names the recent writes in a range, and reads the partitions at which they are applied.

use super::ephemeral::is_in_later_second;
use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{GetRangeDeps, KeysListed, ListedWithDeps, RangeDeps, ReadRange, ReplyVerb};
use protocol::{DepSet, Deps, Effect, Hooks, Key, Mutant, RowQuery, Timestamp, TxnId};

impl<H: Hooks> CommandStore<H> {
    /// A garbage-collected write is left out. Every replica has applied it, and the reader reads after this reply.
    fn recent_writes_at(&self, read: TxnId, keys: &[Key]) -> Deps {
        let at_key = |key: &Key| {
            // A write with a higher id may have been acknowledged before the read began, because clocks differ.
            let deps = self.keys.get(key)?.conflicts(read, Timestamp::MAX, self.config.elide).deps;
            (!deps.is_empty()).then(|| (key.clone(), deps))
        };
        Deps::from_sets(keys.iter().filter_map(at_key))
    }

    /// Answers [`protocol::message::ListWithDeps`] once the rows have listed their keys.
    pub(super) fn name_listed_writes(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, listed: KeysListed) {
        // The store may have dropped keys, with their writes, since the request arrived.
        if reply_to.txn_id.epoch() < self.config.topology.reshaped() {
            return self.refuse(turn, reply_to, "the topology has changed");
        }
        let keys = if self.hooks.mutant(Mutant::ListingNamesNoWrites) { &[] } else { &listed.keys[..] };
        let deps = self.recent_writes_at(reply_to.txn_id, keys);
        self.answer(turn, reply_to, ReplyVerb::ListedWithDeps(ListedWithDeps { listed, deps }), false);
    }

    pub(super) fn on_get_range_deps(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, get: GetRangeDeps) {
        let recent =
            if get.keys.is_empty() { self.recent_keys(&get.list) } else { KeysListed { keys: get.keys, is_all: true } };
        let through = recent.keys.last().filter(|_| !recent.is_all).cloned();
        let deps = self.recent_writes_at(reply_to.txn_id, &recent.keys);
        self.answer(turn, reply_to, ReplyVerb::RangeDeps(RangeDeps { deps, through }), false);
    }

    pub(super) fn on_read_range(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, mut read: ReadRange) {
        if self.watermarks.may_be_unreadable(reply_to.txn_id.as_timestamp()) {
            return self.refuse(turn, reply_to, "the rows of the rebuilt replica may be newer than the read");
        }
        if is_in_later_second(self.watermarks.max_in_rows(), reply_to.txn_id) {
            return self.refuse(turn, reply_to, "garbage collection has overtaken the read");
        }
        let is_own = |key: &Key| self.config.slices.store_of(key.routing) == self.config.store && read.takes(key);
        let is_behind = |(key, deps): &&(Key, DepSet)| {
            is_own(key)
                && !deps.iter().all(|dep| self.is_done_at(dep.id, key))
                && !self.hooks.mutant(Mutant::RangeReadIgnoresDeps)
        };
        let mut unread: Vec<Key> =
            read.named.deps.sets().iter().filter(is_behind).map(|(key, _)| key.clone()).collect();
        // A read of the single partition can move to the time of a write that has overtaken it.
        if is_in_later_second(self.latest_write, reply_to.txn_id) {
            let is_overtaken = |key: &&Key| {
                read.takes(key)
                    && (read.keys.is_empty() || read.keys.binary_search(key).is_ok())
                    && self.overtaken_at(reply_to.txn_id, std::slice::from_ref(key)).is_some()
            };
            unread.extend(self.keys.keys().filter(is_overtaken).cloned());
            unread.sort_unstable();
            unread.dedup();
        }
        read.named.deps = Deps::NONE;
        let query = RowQuery::Range { requester: reply_to.requester(), read: Box::new(read), unread };
        turn.out.push(Effect::QueryRows(query));
    }
}
