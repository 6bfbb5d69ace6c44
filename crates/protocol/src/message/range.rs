//! Range reads: a quorum names the recent writes in a token range, and one replica of each shard then reads the range.
//!
//! Each partition is read as by an ephemeral read, but the reader never waits. It leaves a partition unread if it has not
//! applied a named write there, and the client port reads that one separately.

use super::list::{KeysListed, ListKeys};
use crate::bytes::{Blob, Bytes};
use crate::deps::Deps;
use crate::key::{Key, Range};
use serde::{Deserialize, Serialize};

/// Asks for the writes that a read of the partitions in `list` must see. Replicas record nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GetRangeDeps {
    /// The table, the range and the most keys to name.
    pub list: Box<ListKeys>,
    /// If not empty, the only partitions in question, sorted.
    pub keys: Vec<Key>,
}

/// The writes that a replica has not garbage-collected. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeDeps {
    /// The writes, by key. A key without a write is left out.
    pub deps: Deps,
    /// The last key that `deps` covers; `None` if it covers all that were asked for.
    pub through: Option<Key>,
}

impl RangeDeps {
    /// Merges the replies of two replicas or stores. The result ends where the first of them ends.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let through = self.through.into_iter().chain(other.through).min();
        let deps = self.deps.union(&other.deps);
        Self { deps: through.as_ref().map(|last| deps.slice(|key| key <= last)).unwrap_or(deps), through }
    }
}

/// Asks for a listing by an index, and for the writes that a read of the listed partitions must see. It saves the round of
/// [`GetRangeDeps`], and needs cluster version 7.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListWithDeps(pub Box<ListKeys>);

/// The reply to [`ListWithDeps`]. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedWithDeps {
    /// The keys.
    pub listed: KeysListed,
    /// As in [`RangeDeps`], but only for the keys that this replica lists.
    pub deps: Deps,
}

impl ListedWithDeps {
    /// Merges the replies of two stores.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self { listed: self.listed.join(other.listed), deps: self.deps.union(&other.deps) }
    }
}

/// Asks a replica to run a body on each partition of some ranges.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadRange {
    /// The table, the position, and the most partitions that a store goes through.
    pub list: Box<ListKeys>,
    /// The parts of the list's range that this replica reads, sorted and disjoint.
    pub ranges: Vec<Range>,
    /// As in [`GetRangeDeps`].
    pub keys: Vec<Key>,
    /// What a quorum has named. No partition beyond its end is read.
    pub named: RangeDeps,
    /// See [`crate::Semantics::range_reader`].
    pub body: Blob,
    /// Only for a quorum table; see [`crate::Semantics::conditional_range_reader`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<Bytes>,
}

impl ReadRange {
    /// Whether `key` is in the ranges that the replica reads.
    pub fn takes(&self, key: &Key) -> bool {
        let range = self.ranges.get(self.ranges.partition_point(|range| range.last() < key.routing));
        self.list.takes(key)
            && range.is_some_and(|range| range.contains(key.routing))
            && self.named.through.as_ref().is_none_or(|last| key <= last)
    }
}

/// What a range read has found. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeRead {
    /// In key order.
    pub parts: Vec<RangePart>,
    /// The last key that the parts cover; `None` if they cover all that were asked for.
    pub through: Option<Key>,
}

/// Consecutive partitions of one store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangePart {
    /// The last of them.
    pub last: Key,
    /// What the body has made of them; `None` if the part is one partition that is still to be read.
    pub data: Option<Bytes>,
    /// See [`RangeRead::COST_MAX`].
    pub cost: u64,
}

impl RangePart {
    /// The part of a partition that is still to be read.
    pub fn unread(key: Key) -> Self {
        let cost = RangeRead::PARTITION_COST + RangeRead::SENT_BYTE_COST * key.partition.len() as u64;
        Self { last: key, data: None, cost }
    }
}

impl RangeRead {
    /// A read ends once it has this cost, which bounds its time and its reply. A stored byte that it reads costs 1.
    pub const COST_MAX: u64 = 16 << 20;
    /// The cost of a partition, besides its entries.
    pub const PARTITION_COST: u64 = 1024;
    /// The cost of an entry, besides its bytes.
    pub const ENTRY_COST: u64 = 64;
    /// The cost of a byte in the reply.
    pub const SENT_BYTE_COST: u64 = 32;

    /// Merges the replies for disjoint ranges. The result ends where the first of them ends, or at [`Self::COST_MAX`].
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.parts.extend(other.parts);
        self.parts.sort_by(|one, next| one.last.cmp(&next.last));
        let mut joined = self.up_to(other.through);
        let mut cost = 0u64;
        let full = joined.parts.iter().position(|part| {
            cost = cost.saturating_add(part.cost);
            cost >= Self::COST_MAX
        });
        if let Some(last) = full.filter(|last| last + 1 < joined.parts.len()) {
            joined.parts.truncate(last + 1);
            joined.through = Some(joined.parts[last].last.clone());
        }
        joined
    }

    /// Ends the result at `last`, unless it ends earlier. No part may straddle that key.
    #[must_use]
    pub fn up_to(mut self, last: Option<Key>) -> Self {
        self.through = self.through.into_iter().chain(last).min();
        if let Some(last) = &self.through {
            self.parts.truncate(self.parts.partition_point(|part| part.last <= *last));
        }
        self
    }
}

impl From<KeysListed> for RangeRead {
    /// A listing leaves every partition unread. An incomplete one must have a key.
    fn from(listed: KeysListed) -> Self {
        let through = listed.keys.last().filter(|_| !listed.is_all).cloned();
        crate::invariant!(listed.is_all || through.is_some(), "an incomplete listing has a key to continue after");
        Self { parts: listed.keys.into_iter().map(RangePart::unread).collect(), through }
    }
}

impl From<RangeRead> for KeysListed {
    /// For a read that has left every partition unread.
    fn from(read: RangeRead) -> Self {
        Self { keys: read.parts.into_iter().map(|part| part.last).collect(), is_all: read.through.is_none() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{TableId, Token};

    fn key(token: i64) -> Key {
        Key::with_token(3, Token(token), TableId(1), b"k")
    }

    fn read(tokens: &[i64], cost: u64, through: Option<i64>) -> RangeRead {
        let part = |token: &i64| RangePart { last: key(*token), data: Some(Bytes::default()), cost };
        RangeRead { parts: tokens.iter().map(part).collect(), through: through.map(key) }
    }

    #[test]
    fn joined_reads_end_where_the_first_ends() {
        assert_eq!(read(&[7, 9], 1, None).join(read(&[1, 3], 1, None)), read(&[1, 3, 7, 9], 1, None));
        assert_eq!(read(&[7, 9], 1, None).join(read(&[1, 3], 1, Some(3))), read(&[1, 3], 1, Some(3)));
        assert_eq!(read(&[7], 1, Some(8)).join(read(&[1, 20], 1, None)), read(&[1, 7], 1, Some(8)));
    }

    #[test]
    fn joined_reads_end_at_the_highest_cost() {
        let half = RangeRead::COST_MAX / 2;
        assert_eq!(read(&[1], half, None).join(read(&[5], half, None)), read(&[1, 5], half, None));
        assert_eq!(read(&[1, 9], half, None).join(read(&[5], half, None)), read(&[1, 5], half, Some(5)));
    }
}
