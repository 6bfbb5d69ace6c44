//! The terms of one secondary index in a write buffer, so that a lookup does not go through the whole buffer.
//!
//! A store keeps them only for the indexes in which clients look up. Terms are only added. A lookup tests each entry
//! that it finds, because a later change may have replaced the value that had the term.

use crate::buffer::Deltas;
use crate::delta::Delta;
use crate::entry_map::EntryMap;
use crate::terms::{self, OVERFLOW};
use protocol::message::{IndexLookup, KeysListed, ListKeys};
use protocol::{Bytes, Indexer, Key, Size, TableId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// Estimated memory of one term of one entry besides its bytes.
const TERM_OVERHEAD: usize = 192;

/// The buffers that keep an index after its last lookup. A dropped index thus stops costing anything.
const IDLE_BUFFERS_MAX: u32 = 64;

/// The most terms and entries that the store's thread goes through to find the rows of a range in one partition.
const RANGE_MAX: Size = Size::new("buffered terms of a range", 1024, 2);

/// The names of some entries of a partition.
pub(crate) type Names = EntryMap<(), 1>;

#[derive(Clone)]
pub(crate) struct BufferIndex {
    id: TableId,
    pub(crate) table: TableId,
    definition: Bytes,
    indexer: Arc<Indexer>,
    /// The names of the entries, by term and partition. The partition is `None` only in the bound of a range.
    names: BTreeMap<(Bytes, Option<Key>), Names>,
    pub(crate) memory: usize,
    /// The buffers that were sealed since the last lookup.
    pub(crate) idle_buffers: u32,
}

impl fmt::Debug for BufferIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {:?} with {} terms", self.id, self.names.len())
    }
}

impl BufferIndex {
    pub(crate) fn new(table: TableId, lookup: &IndexLookup, indexer: Indexer) -> Self {
        Self {
            id: lookup.id,
            table,
            definition: lookup.definition.clone(),
            indexer: Arc::new(indexer),
            names: BTreeMap::new(),
            memory: 0,
            idle_buffers: 0,
        }
    }

    /// The index for the next buffer, unless it has been idle for too long.
    pub(crate) fn successor(&self) -> Option<Self> {
        (self.idle_buffers < IDLE_BUFFERS_MAX).then(|| Self {
            id: self.id,
            table: self.table,
            definition: self.definition.clone(),
            indexer: Arc::clone(&self.indexer),
            names: BTreeMap::new(),
            memory: 0,
            idle_buffers: self.idle_buffers + 1,
        })
    }

    pub(crate) fn serves(&self, table: TableId, lookup: &IndexLookup) -> bool {
        (self.id, self.table, &self.definition) == (lookup.id, table, &lookup.definition)
    }

    /// Adds the terms of one change. Each term of a merged entry is a term of one of its changes.
    pub(crate) fn add(&mut self, key: &Key, name: &Bytes, delta: &[u8]) {
        for term in terms::of(&self.indexer, key, name, delta) {
            let bytes = TERM_OVERHEAD + term.len() + name.len();
            if self.names.entry((term.into(), Some(key.clone()))).or_default().insert(name.clone(), ()).is_none() {
                self.memory += bytes;
            }
        }
    }

    /// The entries of one partition that may have a term of `lookup`; `None` if finding them would take too long.
    pub(crate) fn names_of(&self, lookup: &IndexLookup, key: &Key) -> Option<Names> {
        let under = |term: Bytes| self.names.get(&(term, Some(key.clone())));
        let mut names = Names::default();
        let mut further = Vec::from_iter(under(Bytes::copy_of(OVERFLOW)));
        if lookup.is_one_term() {
            names = under(lookup.start.clone()).cloned().unwrap_or_default();
        } else {
            let terms = lookup.terms();
            let in_range = self.names.range((lookup.start.clone(), None)..);
            let in_range = in_range.take_while(|((term, _), _)| terms.contains(term));
            if in_range.clone().nth(RANGE_MAX.get()).is_some() {
                return None;
            }
            further.extend(in_range.filter(|((_, of), _)| of.as_ref() == Some(key)).map(|(_, names)| names));
        }
        let further = further.into_iter().flat_map(|names| names.range((Bound::Unbounded, Bound::Unbounded), false));
        for (count, (name, ())) in further.enumerate() {
            if count == RANGE_MAX.get() && !lookup.is_one_term() {
                return None;
            }
            names.insert(name.clone(), ());
        }
        Some(names)
    }

    /// The first page of the partitions that have one of the terms. `deltas_of` returns a partition of the buffer.
    pub(crate) fn list<'b>(
        &self,
        list: &ListKeys,
        lookup: &IndexLookup,
        deltas_of: impl Fn(&Key) -> Option<&'b Deltas>,
    ) -> KeysListed {
        let terms = lookup.terms();
        // The partitions of one term are in the order of the listing, so a page need not visit the others.
        let is_one_term = lookup.is_one_term();
        let start = (lookup.start.clone(), list.after.clone().filter(|_| is_one_term));
        let mut keys = BTreeSet::new();
        for ((term, key), names) in self.names.range(start..) {
            if !terms.contains(term) || is_one_term && keys.len() > list.most.max(1) as usize {
                break;
            }
            let Some(key) = key.as_ref().filter(|key| list.takes(key) && !keys.contains(key)) else { continue };
            let still_matches = |name: &Bytes| {
                let delta = deltas_of(key).and_then(|deltas| deltas.get(name));
                delta
                    .into_iter()
                    .flat_map(Delta::runs)
                    .any(|value| terms::any(&terms::of(&self.indexer, key, name, value), |term| terms.contains(term)))
            };
            if names.range((Bound::Unbounded, Bound::Unbounded), false).any(|(name, ())| still_matches(name)) {
                keys.insert(key);
            }
        }
        keys.extend(self.names.range((Bytes::copy_of(OVERFLOW), None)..).filter_map(|((_, key), _)| key.as_ref()));
        KeysListed::of(keys.into_iter(), list)
    }
}
