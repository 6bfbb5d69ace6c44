//! Sorts the changed index keys of a checkpoint in bounded memory.
//!
//! They follow all entries in the tree's order, so they must be kept until those are written. Their size does not
//! follow from that of the buffers: one tombstone removes the keys of all elements of a collection.

use crate::{Change, Error};
use protocol::Bytes;
use std::collections::BTreeMap;

/// Changes in key order.
pub type Run<'a> = Box<dyn Iterator<Item = Result<Change, Error>> + 'a>;

/// Where the changes go that exceed their memory.
pub trait Spill {
    /// The memory from which changes are passed to [`Self::store`], in bytes.
    fn memory_max(&self) -> usize;

    /// Stores `changes` outside memory, and returns what reads them back.
    fn store(&self, changes: BTreeMap<Bytes, Option<Bytes>>) -> Result<Run<'static>, Error>;
}

/// Merges runs that share no key. It ends with the first error.
pub(crate) fn merge(runs: Vec<Run<'_>>) -> impl Iterator<Item = Result<Change, Error>> {
    let mut unread: Vec<usize> = (0..runs.len()).collect();
    let mut runs = runs;
    let mut heads = BTreeMap::new();
    std::iter::from_fn(move || {
        while let Some(run) = unread.pop() {
            match runs[run].next() {
                Some(Ok((key, value))) => drop(heads.insert(key, (value, run))),
                Some(Err(error)) => {
                    unread.clear();
                    heads.clear();
                    return Some(Err(error));
                }
                None => {}
            }
        }
        let (key, (value, run)) = heads.pop_first()?;
        unread.push(run);
        Some(Ok((key, value)))
    })
}
