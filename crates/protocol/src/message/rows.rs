//! Messages that stream rows to a replica that is being rebuilt.

use crate::bytes::Bytes;
use crate::key::{Key, Range, RoutingKey, murmur3};
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// Asks for a page of the entries of whole shards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchEntries {
    /// The shards.
    pub ranges: Vec<Range>,
    /// Inclusive lower bound, for paging.
    pub from: Option<EntryPosition>,
}

impl FetchEntries {
    /// Whether one of the shards contains `routing`.
    pub fn covers(&self, routing: RoutingKey) -> bool {
        self.ranges.iter().any(|range| range.contains(routing))
    }
}

/// A byte in the value of an entry. Positions sort as entries are stored: by table first, and then all changes by time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntryPosition {
    /// The partition.
    pub key: Key,
    /// The entry's name.
    pub name: Bytes,
    /// The offset in its value.
    pub offset: u64,
}

impl EntryPosition {
    /// The position before all entries of a partition.
    pub fn start_of(key: Key) -> Self {
        Self { key, name: Bytes::default(), offset: 0 }
    }

    /// The encoded [`crate::ChangeKey`] or a prefix of one, if the position is among the changes.
    pub fn change(&self) -> Option<&Bytes> {
        (self.key.table == crate::CHANGES_TABLE).then_some(&self.key.partition)
    }
}

impl Ord for EntryPosition {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = (self.key.table, &self.key, &self.name, self.offset);
        (self.change(), order).cmp(&(other.change(), (other.key.table, &other.key, &other.name, other.offset)))
    }
}

impl PartialOrd for EntryPosition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The value of an entry, or a part of a value that is too large for one message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Piece {
    /// Where `bytes` start.
    pub at: EntryPosition,
    /// The value or the part.
    pub bytes: Bytes,
    /// For a part: the length and hash of the whole value, which may change between two pages.
    pub whole: Option<(u64, i64)>,
}

impl Piece {
    /// Up to `most` bytes of `value`, starting at `at`.
    pub fn of(at: EntryPosition, value: &Bytes, most: usize) -> Self {
        if at.offset == 0 && value.len() <= most {
            return Self { at, bytes: value.clone(), whole: None };
        }
        Self::part(at, value, murmur3(value), most)
    }

    /// Like [`Self::of`], for a value of several pieces whose `hash` is known from an earlier one.
    pub fn part(at: EntryPosition, value: &[u8], hash: i64, most: usize) -> Self {
        let rest = usize::try_from(at.offset).ok().and_then(|offset| value.get(offset..)).unwrap_or_default();
        let whole = Some((value.len() as u64, hash));
        Self { at, bytes: Bytes::copy_of(&rest[..rest.len().min(most)]), whole }
    }

    /// Where the rest of the value starts, if there is any.
    pub fn rest(&self) -> Option<EntryPosition> {
        let offset = self.at.offset.saturating_add(self.bytes.len() as u64);
        self.whole.filter(|(length, _)| offset < *length).map(|_| EntryPosition { offset, ..self.at.clone() })
    }
}

/// A page of entries and the time span that they reflect. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntriesFetched {
    /// The entries in order.
    pub pieces: Vec<Piece>,
    /// Where the next page starts; `None` if this is the last.
    pub next: Option<EntryPosition>,
    /// The sender's GC watermark. The entries include every transaction below it.
    pub gc_before: Hlc,
    /// No write in the entries has a later execution time.
    pub latest: Hlc,
}

impl EntriesFetched {
    /// Merges the pages of two stores. The result ends where the first incomplete page ends.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        let next = self.next.into_iter().chain(other.next).min();
        self.pieces.extend(other.pieces);
        self.pieces.retain(|piece| next.as_ref().is_none_or(|next| piece.at < *next));
        self.pieces.sort_by(|one, other| one.at.cmp(&other.at));
        Self {
            pieces: self.pieces,
            next,
            gc_before: self.gc_before.min(other.gc_before),
            latest: self.latest.max(other.latest),
        }
    }
}
