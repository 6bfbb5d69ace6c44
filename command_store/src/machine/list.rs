//! Read-only handlers that list keys for scans and return pages of entries for a rebuild or a check.

use super::{CommandStore, ReplyTo, Turn};
use crate::cfk::Entry;
use protocol::Hlc;
use protocol::message::{CompareEntries, FetchEntries, HashEntries, InspectEntries, KeysListed, ListKeys};
use protocol::{Effect, Hooks, Key, Requester, RowQuery, Scope, TxnId, TxnKind, paranoid};
use std::collections::BTreeSet;

impl ReplyTo {
    pub(super) fn requester(self) -> Requester {
        Requester { node: self.from, ticket: self.ticket, txn_id: self.txn_id }
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Lists the keys that have rows or entries. An unapplied write has only an entry, and a garbage-collected one only
    /// rows, so both must be taken at the same instant.
    pub(super) fn on_list_keys(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, list: ListKeys, names_deps: bool) {
        let known = match list.index {
            // An index lists the applied writes that match, so only the others must be added.
            Some(_) => KeysListed::of(self.keys_with_pending_writes(&list).into_iter(), &list),
            None => self.recent_keys(&list),
        };
        turn.out.push(Effect::QueryRows(RowQuery::List { requester: reply_to.requester(), list, known, names_deps }));
    }

    /// The first page of the keys whose transactions are not garbage-collected.
    pub(super) fn recent_keys(&self, list: &ListKeys) -> KeysListed {
        KeysListed::of(self.keys.first_of(list, |_| true).map(|(key, _)| key), list)
    }

    /// Those keys of `list` at which a write is neither applied nor invalidated. They are found through the unfinished
    /// transactions, which are far fewer than the keys that wait for garbage collection.
    fn keys_with_pending_writes(&self, list: &ListKeys) -> BTreeSet<&Key> {
        let is_write = |id: &TxnId| id.kind() == TxnKind::Write;
        let is_pending = |entry: &Entry| is_write(&entry.id) && !entry.status.is_done();
        let unfinished = self.commands.iter().filter(|(_, tracked)| !tracked.command.status().is_terminal());
        let in_scope = unfinished.map(|(id, tracked)| (id, tracked.command.scope().map_or(&[][..], Scope::keys)));
        let named = self.transitive_keys.iter().map(|(id, keys)| (id, &keys[..]));
        let mut pending = BTreeSet::new();
        for (id, keys) in in_scope.chain(named).filter(|(id, _)| is_write(id)) {
            let has_entry = |key: &Key| self.keys.get(key).and_then(|cfk| cfk.get(*id)).is_some_and(is_pending);
            pending.extend(keys.iter().filter(|key| list.takes(key) && has_entry(key)));
        }
        paranoid!(
            self.hooks.has_mutant()
                || self.keys.iter().all(|(key, cfk)| {
                    pending.contains(key) == (list.takes(key) && cfk.entries().iter().any(is_pending))
                }),
            "a pending write has a command, or is known as a dependency"
        );
        pending
    }

    /// Fetches a page of entries, with the GC watermark and the time of the latest write that the page may contain.
    pub(super) fn on_fetch_entries(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, fetch: FetchEntries) {
        let gc_before = self.watermarks.gc_before_in(&fetch.ranges);
        // See `horizon`.
        let mut shards = fetch.ranges.iter().flat_map(|range| self.config.topology.shards_in(*range));
        let horizon = if shards.any(|(_, shard)| shard.is_moving()) { Hlc(0) } else { gc_before };
        let requester = reply_to.requester();
        let latest = self.latest_in_rows(gc_before);
        turn.out.push(Effect::QueryRows(RowQuery::Fetch { requester, fetch, gc_before, latest, horizon }));
    }

    pub(super) fn on_hash_entries(turn: &mut Turn<'_>, reply_to: ReplyTo, request: HashEntries) {
        turn.out
            .push(Effect::QueryRows(RowQuery::Hash { requester: reply_to.requester(), request: Box::new(request) }));
    }

    pub(super) fn on_compare_entries(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, request: CompareEntries) {
        let requester = reply_to.requester();
        let latest = self.latest_in_rows(self.watermarks.gc_before_in(&request.page.fetch.ranges));
        let is_first = request.page.fetch.from.is_none();
        let latest_below_floor = if is_first { self.latest_execution_below(request.page.floor) } else { Hlc(0) };
        let request = Box::new(request);
        turn.out.push(Effect::QueryRows(RowQuery::Compare { requester, request, latest, latest_below_floor }));
    }

    pub(super) fn on_inspect_entries(&self, turn: &mut Turn<'_>, reply_to: ReplyTo, request: InspectEntries) {
        let requester = reply_to.requester();
        let gc_before = self.watermarks.gc_before_in(&request.fetch.ranges);
        let latest = self.latest_in_rows(self.watermarks.max_gc_before());
        turn.out.push(Effect::QueryRows(RowQuery::Inspect {
            requester,
            request: Box::new(request),
            gc_before,
            latest,
        }));
    }

    /// An upper bound on the execution times in rows with this GC watermark. Those of a rebuild were never applied here.
    fn latest_in_rows(&self, gc_before: Hlc) -> Hlc {
        self.latest_write.max(gc_before).max(self.watermarks.max_rebuilt())
    }

    /// An upper bound on the execution times of the applied transactions with ids below `floor`. It visits every key.
    fn latest_execution_below(&self, floor: Hlc) -> Hlc {
        let old = self.keys.values().flat_map(|cfk| cfk.entries().iter().take_while(|entry| entry.id.hlc() < floor));
        old.map(|entry| entry.at.hlc()).fold(self.watermarks.max_in_rows(), Hlc::max)
    }
}
