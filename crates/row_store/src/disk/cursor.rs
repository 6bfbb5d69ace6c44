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
        while next.as_ref().is_some_and(|entry| *entry.key.user_key < *key) {
            if self.credit == 0 {
                self.position = None;
                self.backoff = (2 * self.backoff).min(LOOKUPS_MAX);
                self.lookups = self.backoff;
                return look_up(self.run, key);
            }
            self.credit -= 1;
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
