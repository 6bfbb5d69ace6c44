//! A page of entries, and the Merkle tree by which two replicas compare it.
//!
//! An entry's leaf depends only on its position, so both build the same tree without agreeing on boundaries.

use crate::codec::length;
use crate::format::Format;
use crate::hardened::{Rules, envelope};
use crate::message::Digest;
use cql_txn::Storage;
use protocol::message::{EntriesFetched, EntryPosition};
use protocol::{Bytes, Hlc, RowFormat, TableId, invariant, paranoid};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of leaves of a page's Merkle tree.
pub const LEAVES: usize = 256;

/// An entry's position and value.
pub type PageEntry = (EntryPosition, Bytes);

/// Consecutive entries of one table.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// In order.
    pub entries: Vec<(EntryPosition, Bytes)>,
    /// Where the next page starts; `None` at the end of the table.
    pub next: Option<EntryPosition>,
}

impl Page {
    /// The part of a row store's page that belongs to `table`. The store has purged all but the headers at `now`.
    pub fn of(fetched: EntriesFetched, table: TableId, now: Hlc) -> Self {
        paranoid!(fetched.pieces.is_sorted_by(|one, next| one.at < next.at), "the store's page is in order");
        let purge = Format.purge(table, None, now);
        let pieces = fetched.pieces.into_iter().filter(|piece| piece.at.key.table == table);
        let entries = pieces.filter_map(|piece| match piece.at.name.is_empty() {
            true => purge(&[], &piece.bytes).map(|header| (piece.at, header)),
            false => Some((piece.at, piece.bytes)),
        });
        Self { entries: entries.collect(), next: fetched.next.filter(|next| next.key.table == table) }
    }

    /// Ends the page at `to`, if that comes first.
    pub fn end_at(&mut self, to: Option<&EntryPosition>) {
        if let Some(to) = to.filter(|to| self.next.as_ref().is_none_or(|next| *to < next)) {
            self.entries.truncate(self.entries.partition_point(|(at, _)| at < to));
            self.next = Some(to.clone());
        }
    }

    /// The hashes of the leaves. They leave out signatures, because one write may have several.
    pub fn leaves(&self) -> Vec<Digest> {
        let mut leaves = vec![Sha256::new(); LEAVES];
        let mut bare = Vec::new();
        for (at, value) in &self.entries {
            bare.clear();
            if Storage::is_hardened(at.key.table) {
                envelope::put_stripped(&mut bare, value);
            }
            for bytes in [&*at.key.partition, &*at.name, if bare.is_empty() { value } else { &bare }] {
                leaves[leaf_of(at)].update(length(bytes));
                leaves[leaf_of(at)].update(bytes);
            }
        }
        leaves.into_iter().map(|leaf| Digest(leaf.finalize().into())).collect()
    }

    /// The root of the page's Merkle tree.
    pub fn root(&self) -> Digest {
        Digest(self.leaves().iter().fold(Sha256::new(), |root, leaf| root.chain_update(leaf.0)).finalize().into())
    }

    /// The entries under the leaves that differ from `theirs`, which has [`LEAVES`] hashes.
    pub fn differing(self, theirs: &[Digest]) -> Vec<PageEntry> {
        invariant!(theirs.len() == LEAVES, "a peer's leaves are counted before its request is served");
        let own = self.leaves();
        self.entries.into_iter().filter(|(at, _)| own[leaf_of(at)] != theirs[leaf_of(at)]).collect()
    }

    /// What a peer's entry would add to this page, if anything.
    pub fn news(&self, rules: Option<&Rules>, (at, value): PageEntry) -> Option<PageEntry> {
        let Ok(index) = self.entries.binary_search_by(|(own, _)| own.cmp(&at)) else { return Some((at, value)) };
        let own = &self.entries[index].1;
        if !Storage::is_hardened(at.key.table) {
            return (Format::merged(at.key.table, &at.name, own, &value) != *own).then_some((at, value));
        }
        envelope::news(rules, own, &value).map(|value| (at, value))
    }
}

fn leaf_of(at: &EntryPosition) -> usize {
    xxh3_64_with_seed(&at.name, at.key.routing.token.0.cast_unsigned()) as usize % LEAVES
}
