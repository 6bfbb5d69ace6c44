//! A replica's entries in memory.

use cql_txn::Storage;
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, KeysListed, ListKeys, Piece};
use protocol::{Bytes, Entry, HEADER, Hlc, Key, MemoryPartition, Micros, Range, RowFormat, TableId};
use quorum::hardened::envelope::{self, Envelope};
use quorum::hardened::{Policy, PolicyFormat};
use quorum::{Format, Page, Query};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The entries of all tables, and the policy by which they are merged.
#[derive(Clone, Debug, Default)]
pub struct Store(pub(super) BTreeMap<Key, MemoryPartition>, Option<Arc<Policy>>);

impl Store {
    /// Performs [`quorum::Effect::SavePolicy`].
    pub fn follow(&mut self, policy: &Arc<Policy>) {
        self.1 = Some(Arc::clone(policy));
    }

    fn format(&self) -> impl RowFormat + use<> {
        let policy = self.1.clone();
        PolicyFormat(move || policy.clone())
    }

    /// Performs [`quorum::Effect::List`].
    pub fn list(&self, list: &ListKeys) -> KeysListed {
        KeysListed::of(self.0.keys(), list)
    }

    /// Performs [`quorum::Effect::Write`].
    pub fn write(&mut self, key: &Key, entries: &[Entry]) {
        let format = self.format();
        let rows = &mut self.0.entry(key.clone()).or_default().0;
        for (name, value) in entries {
            let merged = rows.get(name).map_or_else(
                || value.clone(),
                |old| format.merge(key.table, name, old, value).expect("a merge never fails"),
            );
            rows.insert(name.clone(), merged);
        }
    }

    /// Performs [`quorum::Effect::Read`].
    pub fn read(&self, key: &Key, query: &[u8], wall: Micros) -> Bytes {
        let empty = MemoryPartition::default();
        let mut rows = self.0.get(key).unwrap_or(&empty);
        Query::decode(query)
            .map_or_else(Vec::new, |query| query.answer_in(&self.format(), key.table, &mut rows, Hlc(wall.0)))
            .into()
    }

    /// The entries of a partition that its header has not deleted.
    fn purged(&self, key: &Key, wall: Micros) -> Vec<Entry> {
        let Some(MemoryPartition(rows)) = self.0.get(key) else { return Vec::new() };
        let purge = self.format().purge(key.table, rows.get(HEADER).map(|header| &**header), Hlc(wall.0));
        rows.iter().filter_map(|(name, value)| Some((name.clone(), purge(name, value)?))).collect()
    }

    /// Does what a merge of the row files does.
    pub fn purge(&mut self, wall: Micros) {
        let purged =
            self.0.keys().map(|key| (key.clone(), MemoryPartition(self.purged(key, wall).into_iter().collect())));
        self.0 = purged.collect();
    }

    /// Performs [`quorum::Effect::Scan`], with pages of `size` entries.
    pub fn scan(&self, table: TableId, fetch: &FetchEntries, size: usize, wall: Micros) -> Page {
        let keys = self.0.keys().filter(|key| key.table == table && fetch.covers(key.routing));
        let pieces = keys.flat_map(|key| {
            let piece =
                |(name, bytes)| Piece { at: EntryPosition { key: key.clone(), name, offset: 0 }, bytes, whole: None };
            self.purged(key, wall).into_iter().map(piece)
        });
        let mut pieces = pieces.filter(|piece| fetch.from.as_ref().is_none_or(|from| piece.at >= *from));
        let page = pieces.by_ref().take(size).collect();
        let fetched = EntriesFetched { pieces: page, next: pieces.next().map(|piece| piece.at), ..Default::default() };
        Page::of(fetched, table, Hlc(wall.0))
    }

    /// Performs [`quorum::Effect::Retain`].
    pub fn retain(&mut self, is_hardened: bool, kept: &[Range]) {
        let is_kept = |key: &Key| kept.iter().any(|range| range.contains(key.routing));
        self.0.retain(|key, _| Storage::is_hardened(key.table) != is_hardened || is_kept(key));
    }

    /// Whether the store has these writes, newer ones, or a newer deletion of the partition.
    pub(super) fn includes(&self, key: &Key, entries: &[Entry], wall: Micros) -> bool {
        let Some(MemoryPartition(rows)) = self.0.get(key) else { return false };
        let purge = Format.purge(key.table, rows.get(HEADER).map(|header| &**header), Hlc(wall.0));
        entries.iter().all(|(name, value)| {
            let live = |value: &Bytes| purge(name, value).map(|value| unsigned(key, &value));
            match rows.get(name) {
                // During a revocation, an entry also keeps the writes that frozen ones supersede.
                Some(own) => {
                    live(&Format::merged(key.table, name, own, value))
                        == live(&Format::merged(key.table, name, own, own))
                }
                None => live(value).is_none(),
            }
        })
    }

    /// What must be equal on replicas that have converged.
    pub(super) fn content(&self, key: &Key, wall: Micros) -> Vec<Entry> {
        self.purged(key, wall).into_iter().map(|(name, value)| (name, unsigned(key, &value))).collect()
    }
}

/// An entry without its signatures.
pub(super) fn unsigned(key: &Key, value: &Bytes) -> Bytes {
    if !Storage::is_hardened(key.table) {
        return value.clone();
    }
    envelope::entry(envelope::envelopes(value).map(|of| Envelope { proof: &[], ..of })).unwrap_or_default()
}
