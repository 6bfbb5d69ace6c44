//! A map by key whose entries can be fetched into the CPU's cache for many keys at once.
//!
//! A lookup in a large map misses the cache several times, each after the last. Loading one level for a whole batch lets
//! the CPU wait for those misses together.

use crate::key::Key;
use indexmap::IndexMap;
use indexmap::map::RawEntryApiV1;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use std::hash::BuildHasher;
use std::hint::black_box;

/// A smaller map is in the cache anyway.
const PREFETCHED_LEN_MIN: usize = 1024;

/// More keys would push the first out of the cache before they are used.
const PREFETCHED_KEYS_MAX: usize = 512;

/// The keys that [`prefetch_rest`] loads at once.
const PIECE_KEYS: usize = 128;

/// Its entries lie in one vector, in an order that depends only on the insertions and removals.
pub type KeyMap<V> = IndexMap<Key, V, FxBuildHasher>;

/// A value that [`prefetch`] can load. The results of the methods are ignored, but must depend on what they read.
pub trait Prefetch {
    /// Reads a field in each cache line of the value, without branching on it.
    fn touch(&self) -> usize;

    /// Reads the memory that the value points to and that is needed first.
    fn touch_heap(&self) -> usize;
}

impl Prefetch for crate::Bytes {
    fn touch(&self) -> usize {
        self.len()
    }

    fn touch_heap(&self) -> usize {
        usize::from(self.first().copied().unwrap_or(0) ^ self.last().copied().unwrap_or(0))
    }
}

/// Loads the entries of `keys` into the CPU's cache. It has no other effect.
pub fn prefetch<'k, V: Prefetch>(map: &KeyMap<V>, keys: impl Iterator<Item = &'k Key>) {
    if map.len() < PREFETCHED_LEN_MIN {
        return;
    }
    // Comparing the keys would wait for each entry. A wrong match only loads another one.
    let index_of = |key| map.raw_entry_v1().index_from_hash(map.hasher().hash_one(key), |_| true);
    let indices: SmallVec<usize, 128> = keys.take(PREFETCHED_KEYS_MAX).filter_map(index_of).collect();
    if indices.len() < 2 {
        return;
    }
    let entries = || indices.iter().filter_map(|index| map.get_index(*index));
    black_box(entries().fold(0, |sum, (key, value)| sum ^ key.table.0 as usize ^ value.touch()));
    black_box(entries().fold(0, |sum, (_, value)| sum ^ value.touch_heap()));
}

/// Call it for each key of a loop with the keys that remain. In a long loop, it loads them a piece at a time.
#[inline]
pub fn prefetch_rest<'k, V: Prefetch>(map: &KeyMap<V>, rest: impl ExactSizeIterator<Item = &'k Key>) {
    if rest.len() > 0 && rest.len().is_multiple_of(PIECE_KEYS) {
        prefetch(map, rest.take(PIECE_KEYS));
    }
}
