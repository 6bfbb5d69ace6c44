//! The write buffer: the changes to each entry since the last flush, not yet merged with the stored value.

use crate::buffer_index::{BufferIndex, Names};
use crate::changes::Changes;
use crate::delta::Delta;
use crate::entry_map::EntryMap;
use protocol::message::{IndexLookup, KeysListed, ListKeys};
use protocol::{Bytes, CHANGES_TABLE, Entry, Hlc, Key, ListableMap, RowFormat, TableId, UnknownFormat};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Estimated memory per partition and per entry besides their bytes, including unused capacity.
const PARTITION_OVERHEAD: usize = 192;
pub(crate) const ENTRY_OVERHEAD: usize = 96;

/// The memory of a larger merge is not kept for the next, because no limit counts it.
const SCRATCH_MAX: usize = 4 << 20;

pub(crate) type Deltas = EntryMap<Delta, 1>;

/// Changed entries, by partition.
#[derive(Clone, Debug, Default)]
pub struct Buffer {
    partitions: ListableMap<Deltas>,
    pub(crate) changes: Changes,
    /// The stored keys of the entries that the checkpoint prunes, each with the time below which its writes go.
    pub(crate) outdated: BTreeMap<Bytes, Hlc>,
    entries: usize,
    /// The size of the partition keys, names and values.
    data_bytes: usize,
    scratch: Vec<u8>,
    /// Sorted by table.
    indexes: Vec<BufferIndex>,
    /// Their memory.
    index_bytes: usize,
}

impl Buffer {
    /// Merges one change into the buffer.
    pub fn merge(&mut self, format: &dyn RowFormat, key: &Key, entry: &Entry) -> Result<(), UnknownFormat> {
        self.merge_and_measure(format, key, entry).map(drop)
    }

    /// Like [`Self::merge`]. Returns the size of all buffered changes to the entry.
    pub(crate) fn merge_and_measure(
        &mut self,
        format: &dyn RowFormat,
        key: &Key,
        entry: &Entry,
    ) -> Result<usize, UnknownFormat> {
        let (name, delta) = entry;
        if key.table == CHANGES_TABLE {
            self.add_change(key.partition.clone(), delta.clone());
            return Ok(0);
        }
        let deltas = match self.partitions.get_mut(key) {
            Some(deltas) => deltas,
            None => {
                self.data_bytes += key.partition.len();
                self.partitions.get_or_default(key.clone())
            }
        };
        let mut size = delta.len();
        if let Some(known) = deltas.get_mut(name) {
            let before = known.len();
            known.add(format, key.table, entry, &mut self.scratch)?;
            size = known.len();
            self.data_bytes = self.data_bytes + size - before;
            if self.scratch.capacity() > SCRATCH_MAX {
                self.scratch = Vec::new();
            }
        } else {
            self.entries += 1;
            self.data_bytes += name.len() + delta.len();
            deltas.insert(name.clone(), Delta::new(delta.clone()));
        }
        let first = self.indexes.partition_point(|index| index.table < key.table);
        for index in self.indexes[first..].iter_mut().take_while(|index| index.table == key.table) {
            self.index_bytes -= index.memory;
            index.add(key, name, delta);
            self.index_bytes += index.memory;
        }
        Ok(size)
    }

    /// Copies the partition `key` from `source`, even an empty one, unless this buffer has it. It updates no index.
    pub(crate) fn copy_once(&mut self, source: &Self, key: &Key) {
        if self.get(key).is_some() {
            return;
        }
        let deltas = source.get(key).cloned().unwrap_or_default();
        self.data_bytes += key.partition.len();
        for (name, delta) in deltas.range((Bound::Unbounded, Bound::Unbounded), false) {
            self.entries += 1;
            self.data_bytes += name.len() + delta.len();
        }
        *self.partitions.get_or_default(key.clone()) = deltas;
    }

    /// Keeps a captured write under an encoded [`protocol::ChangeKey`].
    pub(crate) fn add_change(&mut self, key: Bytes, write: Bytes) {
        let size = key.len() + write.len();
        if self.changes.insert(key, write).is_none() {
            self.entries += 1;
            self.data_bytes += size;
        }
    }

    /// See [`crate::Rows::outdate`].
    pub(crate) fn outdate(&mut self, key: &Key, name: &[u8], floor: Hlc) {
        let stored = [&crate::key::partition_prefix(key)[..], name].concat();
        let size = stored.len();
        if self.outdated.insert(stored.into(), floor).is_none() {
            self.entries += 1;
            self.data_bytes += size;
        }
    }

    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        protocol::prefetch(&self.partitions, keys);
    }

    /// An empty buffer that keeps the same indexes.
    pub(crate) fn successor(&self) -> Self {
        Self { indexes: self.indexes.iter().filter_map(BufferIndex::successor).collect(), ..Self::default() }
    }

    /// Keeps the index of `lookup` from now on. The first call for an index goes through the buffer.
    pub(crate) fn keep_index(&mut self, format: &dyn RowFormat, table: TableId, lookup: &IndexLookup) {
        if let Some(index) = self.indexes.iter_mut().find(|index| index.serves(table, lookup)) {
            index.idle_buffers = 0;
            return;
        }
        let Some(indexer) = format.indexer(&lookup.definition) else { return };
        let mut index = BufferIndex::new(table, lookup, indexer);
        for (key, deltas) in self.partitions.iter().filter(|(key, _)| key.table == table) {
            for (name, delta) in deltas.range((Bound::Unbounded, Bound::Unbounded), false) {
                for run in delta.runs() {
                    index.add(key, name, run);
                }
            }
        }
        self.index_bytes += index.memory;
        let position = self.indexes.partition_point(|other| other.table < table);
        self.indexes.insert(position, index);
    }

    /// Whether [`Self::look_up`] answers `list`.
    pub(crate) fn keeps_index(&self, list: &ListKeys) -> bool {
        list.index.as_ref().is_some_and(|lookup| self.indexes.iter().any(|index| index.serves(list.table, lookup)))
    }

    /// Answers `list` if the buffer keeps its index.
    pub(crate) fn look_up(&self, list: &ListKeys) -> Option<KeysListed> {
        let lookup = list.index.as_ref()?;
        let index = self.indexes.iter().find(|index| index.serves(list.table, lookup))?;
        Some(index.list(list, lookup, |key| self.get(key)))
    }

    /// The entries of one partition that may have a term of `lookup`, if the buffer keeps its index and that can tell.
    pub(crate) fn names_with_term(&self, key: &Key, lookup: &IndexLookup) -> Option<Names> {
        let index = self.indexes.iter().find(|index| index.serves(key.table, lookup))?;
        index.names_of(lookup, key)
    }

    /// A buffer for merging one entry. It is freed with the write buffer.
    pub(crate) fn scratch(&mut self) -> &mut Vec<u8> {
        &mut self.scratch
    }

    /// Estimated memory in bytes.
    pub fn memory(&self) -> usize {
        self.data_bytes + self.index_bytes + self.partitions.len() * PARTITION_OVERHEAD + self.entries * ENTRY_OVERHEAD
    }

    /// Estimated size in bytes of the changes on disk, before compression.
    pub fn disk_size(&self) -> u64 {
        (self.data_bytes + self.entries * crate::summary::STORED_OVERHEAD) as u64
    }

    /// The number of changed partitions. Each captured write counts as one.
    pub fn partition_count(&self) -> usize {
        self.partitions.len() + self.changes.len()
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Deltas> {
        self.partitions.get(key)
    }

    /// See [`ListableMap::first_of`].
    pub(crate) fn first_of(
        &self,
        list: &ListKeys,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> impl Iterator<Item = (&Key, &Deltas)> {
        self.partitions.first_of(list, is_wanted)
    }

    /// The changed partitions, unordered.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &Deltas)> {
        self.partitions.iter()
    }
}
