//! The entry list of one key. Removing old entries takes amortised time proportional to their number, so collecting a
//! long history in many small steps is linear overall.

use super::Entry;
use std::ops::{Deref, DerefMut};

/// A vector of entries with cheap removal near the front.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    slots: Vec<Entry>,
    /// Slots before this index hold removed entries. They are freed once they make up half of the vector.
    start: usize,
}

impl Entries {
    pub(super) fn insert(&mut self, index: usize, entry: Entry) {
        self.slots.insert(self.start + index, entry);
    }

    /// Removes the matching entries among the first `len`, and keeps the order of the rest.
    pub(super) fn remove_from_prefix(&mut self, len: usize, matches: impl Fn(&Entry) -> bool) {
        let mut first_kept = len;
        for index in (0..len).rev() {
            if !matches(&self[index]) {
                first_kept -= 1;
                self.swap(index, first_kept);
            }
        }
        self.start += first_kept;
        if self.start * 2 >= self.slots.len() {
            self.slots.drain(..std::mem::take(&mut self.start));
        }
    }
}

impl Deref for Entries {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.slots[self.start..]
    }
}

impl DerefMut for Entries {
    fn deref_mut(&mut self) -> &mut [Entry] {
        &mut self.slots[self.start..]
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}
