//! Messages with which a replica that was fenced finds the entries that differ from another replica's.

use super::{EntriesFetched, EntryPosition, FetchEntries};
use crate::bytes::Bytes;
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// Asks for the hashes of a page of entries. A node sends it only to its own stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HashEntries {
    /// The shards, and the start of the page.
    pub fetch: FetchEntries,
    /// The entries are purged at this horizon, so that it does not matter how much each replica has purged.
    pub floor: Hlc,
    /// The seed of the hashes.
    pub seed: u64,
    /// About how many bytes to read.
    pub bytes: u64,
}

/// The reply to [`HashEntries`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntriesHashed {
    /// The entries in order, each with the hash of its position and value.
    pub hashes: Vec<(EntryPosition, u64)>,
    /// Where the next page starts; `None` if this is the last.
    pub next: Option<EntryPosition>,
}

impl EntriesHashed {
    /// Merges the pages of two stores. The result ends where the first incomplete page ends.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        let next = self.next.into_iter().chain(other.next).min();
        self.hashes.extend(other.hashes);
        self.hashes.retain(|(at, _)| next.as_ref().is_none_or(|next| at < next));
        self.hashes.sort();
        Self { hashes: self.hashes, next }
    }
}

/// Asks for those entries of a page that the sender lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CompareEntries {
    /// The page, and how its entries are hashed.
    pub page: HashEntries,
    /// The page ends before this position at the latest.
    pub until: Option<EntryPosition>,
    /// The hashes of the sender's entries up to there.
    pub hashes: Vec<u64>,
}

/// The reply to [`CompareEntries`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntriesCompared {
    /// The entries whose hashes the request lacks.
    pub missing: EntriesFetched,
    /// One bit for each hash of the request, the lowest first. It is set if the replica has found that entry.
    pub found: Bytes,
    /// The bytes that the replica has read.
    pub bytes: u64,
    /// An estimate of how much of the shards' data precedes the next page, in parts of [`Self::WHOLE`].
    pub share: u32,
    /// No transaction of the shards with an id below the floor executes later. Only the first page has it.
    pub latest_below_floor: Hlc,
}

impl EntriesCompared {
    /// The share at the end of the shards.
    pub const WHOLE: u32 = 1_000_000;

    /// Whether the replica has the entry with the `nth` hash. It says nothing about entries beyond the page.
    pub fn has_found(&self, nth: usize) -> bool {
        self.found.get(nth / 8).is_some_and(|byte| byte & (1 << (nth % 8)) != 0)
    }

    /// Merges the replies of two stores.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let found = Vec::from_iter(self.found.iter().zip(other.found.iter()).map(|(one, other)| one | other));
        Self {
            missing: self.missing.join(other.missing),
            found: found.into(),
            bytes: self.bytes + other.bytes,
            share: self.share.min(other.share),
            latest_below_floor: self.latest_below_floor.max(other.latest_below_floor),
        }
    }
}
