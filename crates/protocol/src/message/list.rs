//! Listing partition keys: the first round of an index query, and of a scan that cannot use a range read.
//!
//! The list includes the key of every acknowledged write, because a quorum recorded the
//! write and a quorum is asked for the list.

use crate::bytes::Bytes;
use crate::invariant;
use crate::key::{Key, Range, TableId};
use crate::{Size, Span};
use serde::{Deserialize, Serialize};

/// Asks for a table's keys within a range. Replicas record nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListKeys {
    /// The token range.
    pub range: Range,
    /// The table.
    pub table: TableId,
    /// Exclusive lower bound, for paging.
    pub after: Option<Key>,
    /// The maximum number of keys; a replica may return fewer.
    pub most: u32,
    /// If present, a replica may leave out the keys that the index does not list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<IndexLookup>,
}

/// A range of the terms of a secondary index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexLookup {
    /// The id of the index.
    pub id: TableId,
    /// See [`crate::RowFormat::indexer`]. With it, a replica can answer before it has built the index.
    pub definition: Bytes,
    /// Inclusive lower bound.
    pub start: Bytes,
    /// Exclusive upper bound; `None` is unbounded.
    pub end: Option<Bytes>,
}

impl IndexLookup {
    /// The terms that are looked up.
    pub fn terms(&self) -> Span {
        Span { start: self.start.clone(), end: self.end.clone() }
    }

    /// Whether `start` is the only term. Its entries are then indexed in the order of the table.
    pub fn is_one_term(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.strip_suffix(&[0]) == Some(&self.start))
    }
}

impl ListKeys {
    /// Whether `key` is asked for.
    pub fn takes(&self, key: &Key) -> bool {
        key.table == self.table
            && self.range.contains(key.routing)
            && self.after.as_ref().is_none_or(|after| after < key)
    }

    /// Whether a reply with this many keys, whose partition keys have this many bytes, takes no further key.
    pub fn is_page_full(&self, keys: usize, bytes: usize) -> bool {
        keys >= self.keys_max() || bytes >= BYTES_MAX
    }

    /// The most keys of one reply.
    pub fn keys_max(&self) -> usize {
        (self.most as usize).clamp(1, KEYS_MAX.get())
    }
}

/// Keys that hold rows or have a recorded transaction. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeysListed {
    /// The keys, sorted and unique.
    pub keys: Vec<Key>,
    /// Whether the list is complete. If not, more keys may follow the last one.
    pub is_all: bool,
}

/// Maximum number of keys in one reply.
const KEYS_MAX: Size = Size::new("page of keys", 16_384, 1);

/// A reply ends once its partition keys exceed this many bytes.
const BYTES_MAX: usize = 1 << 20;

impl KeysListed {
    /// The first page of the unsorted `keys` that match `list`.
    pub fn of<'k>(keys: impl Iterator<Item = &'k Key>, list: &ListKeys) -> Self {
        let mut keys: Vec<&Key> = keys.filter(|key| list.takes(key)).collect();
        let most = list.keys_max();
        let mut is_all = keys.len() <= most;
        if !is_all {
            keys.select_nth_unstable(most);
            keys.truncate(most);
        }
        keys.sort_unstable();
        let mut bytes = 0;
        let mut fitting = 0;
        while fitting < keys.len() && bytes < BYTES_MAX {
            bytes += keys[fitting].partition.len();
            fitting += 1;
        }
        is_all &= fitting == keys.len();
        invariant!(is_all || fitting > 0, "an incomplete page has a key to continue after");
        Self { keys: keys.into_iter().take(fitting).cloned().collect(), is_all }
    }

    /// Merges the lists of two replicas or stores. The result ends where the first incomplete list ends.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let reach = |listed: &Self| if listed.is_all { None } else { Some(listed.keys.last().cloned()) };
        let end = match (reach(&self), reach(&other)) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        let mut keys = self.keys;
        keys.extend(other.keys);
        keys.sort_unstable();
        keys.dedup();
        if let Some(end) = &end {
            // An empty incomplete list covers no keys.
            keys.retain(|key| end.as_ref().is_some_and(|end| key <= end));
        }
        Self { keys, is_all: end.is_none() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Token;

    fn listed(tokens: &[i64], is_all: bool) -> KeysListed {
        let key = |token: &i64| Key::with_token(3, Token(*token), TableId(1), b"k");
        KeysListed { keys: tokens.iter().map(key).collect(), is_all }
    }

    #[test]
    fn joined_lists_reach_as_far_as_the_shorter_incomplete_one() {
        assert_eq!(listed(&[1, 5], true).join(listed(&[3, 5], true)), listed(&[1, 3, 5], true));
        assert_eq!(listed(&[1, 9], true).join(listed(&[3, 5], false)), listed(&[1, 3, 5], false));
        assert_eq!(listed(&[2, 4], false).join(listed(&[3, 5], false)), listed(&[2, 3, 4], false));
        assert_eq!(listed(&[1], true).join(listed(&[], false)), listed(&[], false));
    }

    #[test]
    fn the_order_of_joining_does_not_matter() {
        let lists = [listed(&[1, 7], false), listed(&[2, 3, 9], true), listed(&[4, 6], false), listed(&[], true)];
        let all = |order: [usize; 4]| order.iter().map(|at| lists[*at].clone()).reduce(KeysListed::join);
        for order in [[3, 2, 1, 0], [1, 3, 0, 2], [2, 0, 3, 1]] {
            assert_eq!(all(order), all([0, 1, 2, 3]));
        }
    }
}
