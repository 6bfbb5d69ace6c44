//! Paging of `Recount` replies.
//!
//! A replica lists one period of one shard in key order. If the request's scope holds a key, the list starts after that
//! key.

use super::Recounted;
use crate::{Key, Size, invariant};

/// Counts the contents of one page. A page ends with the key that fills it, so a key's entries are never split.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecountPage {
    entries: usize,
    key_bytes: usize,
}

impl RecountPage {
    /// Entries that fill a page. All nodes must use the same value.
    pub const ENTRIES_MAX: Size = Size::new("page of a recount", 16_384, 2);
    /// Partition key bytes that fill a page. All nodes must use the same value.
    pub const KEY_BYTES_MAX: usize = 1 << 20;

    /// Counts one entry at `key`.
    pub fn add(&mut self, key: &Key) {
        self.entries += 1;
        self.key_bytes += key.partition.len();
    }

    /// Whether the next key belongs on another page.
    pub fn is_full(&self) -> bool {
        self.entries >= Self::ENTRIES_MAX.get() || self.key_bytes >= Self::KEY_BYTES_MAX
    }
}

impl Recounted {
    /// Sorts the reply and cuts it to one page. Returns the key to continue after, or `None` on the last page.
    ///
    /// A node concatenates one page from each of its stores, so only the first page of the result is free of gaps.
    pub fn cut_to_page(&mut self) -> Option<Key> {
        self.applied.sort_unstable();
        let mut page = RecountPage::default();
        let last = self.applied.iter().find_map(|(key, _)| {
            page.add(key);
            page.is_full().then(|| key.clone())
        })?;
        self.applied.truncate(self.applied.partition_point(|(key, _)| *key <= last));
        invariant!(
            self.applied.last().is_some_and(|(key, _)| *key == last),
            "the next page starts where this one ends"
        );
        Some(last)
    }
}
