//! Looks up ascending keys in one run of tables.
//!
//! A lookup goes through a Bloom filter, two index blocks and a data block. Where the keys lie close together, stepping
//! from one to the next is cheaper.

use super::tables::{look_up, reaching};
use crate::Error;
use lsm_tree::{InternalValue, Slice, Table};
use std::ops::Bound;

/// This many steps cost about as much as a lookup.
const STEPS_PER_LOOKUP: usize = 16;

/// A step counts once more for each this many bytes of its entry, which a Bloom filter would have kept from being read.
const STEP_BYTES: usize = 128;

/// The most steps that close keys can save up for a gap.
const CREDIT_MAX: usize = 16 * STEPS_PER_LOOKUP;

/// The most lookups between two attempts to step.
const LOOKUPS_MAX: usize = 1024;

type Entries<'a> = Box<dyn Iterator<Item = Result<InternalValue, Error>> + 'a>;

pub(super) struct RunCursor<'a> {
    run: &'a [Table],
    /// While stepping: the first entry at or above the last key, and those that follow.
    position: Option<(Option<InternalValue>, Entries<'a>)>,
    /// The steps that may be taken before lookups would have been cheaper.
    credit: usize,
    /// The lookups before the next attempt to step, and before the one after that if it fails soon.
    lookups: usize,
    backoff: usize,
}

impl<'a> RunCursor<'a> {
    pub(super) fn new(run: &'a [Table]) -> Self {
        Self { run, position: None, credit: 0, lookups: 1, backoff: 1 }
    }

    /// The newest entry of `key`, which may be a tombstone.
    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<InternalValue>, Error> {
        if self.lookups > 0 {
            self.lookups -= 1;
            return look_up(self.run, key);
        }
        let (next, entries) = match &mut self.position {
            Some(position) => position,
            None => {
                let mut entries = entries_from(self.run, key);
                self.credit = CREDIT_MAX / 4;
                self.position.insert((entries.next().transpose()?, entries))
            }
        };
        self.credit = (self.credit + STEPS_PER_LOOKUP).min(CREDIT_MAX);
        if self.credit == CREDIT_MAX {
            self.backoff = 1;
        }
        while let Some(entry) = next.as_ref().filter(|entry| *entry.key.user_key < *key) {
            let cost = 1 + (entry.key.user_key.len() + entry.value.len()) / STEP_BYTES;
            if self.credit < cost {
                self.position = None;
                self.backoff = (2 * self.backoff).min(LOOKUPS_MAX);
                self.lookups = self.backoff;
                return look_up(self.run, key);
            }
            self.credit -= cost;
            *next = entries.next().transpose()?;
        }
        Ok(next.as_ref().filter(|entry| *entry.key.user_key == *key).cloned())
    }
}

/// The entries of a run from `key` on. The versions of a key come newest first.
fn entries_from<'a>(run: &'a [Table], key: &[u8]) -> Entries<'a> {
    let start = Slice::from(key);
    Box::new(reaching(run, key).iter().flat_map(move |table| {
        let entries = table.range((Bound::Included(start.clone()), Bound::Unbounded));
        entries.map(|entry| entry.map_err(Error::tree(&table.path)))
    }))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use crate::Snapshot;
    use crate::disk::testing::{TestTree, bytes_read};

    #[test]
    fn looking_for_new_keys_does_not_read_the_large_rows_between_them() {
        let test = TestTree::new("cursor", 64 << 20);
        test.write((0..4000).map(|row| (2 * row, Some(row))));
        let tables = test.tree.current().tables;
        let mut cursor = tables.cursor();
        let read = bytes_read(|| {
            for row in (1..8000).step_by(16) {
                assert_eq!(cursor(&TestTree::key(row)).unwrap(), None);
            }
        });
        assert!(read < tables.size() / 10, "{read} of {} bytes", tables.size());
    }
}
