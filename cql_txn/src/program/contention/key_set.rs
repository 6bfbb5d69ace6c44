//! Sets of partitions by their hashes. A collision only makes a request wait without need.

use protocol::Key;
use serde::{Deserialize, Serialize};

/// All nodes must agree on it.
fn hash_of(key: &Key) -> u32 {
    key.routing.token.0 as u32 ^ key.table.0.wrapping_mul(0x9e37_79b9)
}

/// Sorted and distinct.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<u32>")]
pub(crate) struct KeySet(Vec<u32>);

impl From<Vec<u32>> for KeySet {
    fn from(mut hashes: Vec<u32>) -> Self {
        hashes.sort_unstable();
        hashes.dedup();
        Self(hashes)
    }
}

impl KeySet {
    pub(crate) fn of<'k>(keys: impl IntoIterator<Item = &'k Key>) -> Self {
        Vec::from_iter(keys.into_iter().map(hash_of)).into()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn union(&self, other: &Self) -> Self {
        [&self.0[..], &other.0].concat().into()
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.iter().all(|hash| self.0.binary_search(&hash).is_ok())
    }

    pub(super) fn meets(&self, other: &Self) -> bool {
        let (fewer, more) = if self.0.len() < other.0.len() { (self, other) } else { (other, self) };
        fewer.iter().any(|hash| more.0.binary_search(&hash).is_ok())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().copied()
    }
}

/// A Bloom filter of one word, which spares most transactions the lock around the claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary(pub u64);

impl Summary {
    pub(super) fn with(self, hashes: impl Iterator<Item = u32>) -> Self {
        Self(hashes.fold(self.0, |bits, hash| bits | (1 << (hash % u64::BITS))))
    }

    /// False if it has none of `keys`.
    #[inline]
    pub fn may_contain(self, keys: &[Key]) -> bool {
        self.0 != 0 && self.0 & Self(0).with(keys.iter().map(hash_of)).0 != 0
    }
}
