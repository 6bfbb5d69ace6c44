//! Steps through stored entries where they lie in their blocks.
//!
//! lsm-tree's iterators allocate each key and count a reference for each value, and its merger keeps them in a heap. That is
//! half of a scan's time. This reader uses lsm-tree's own decoders and block cache, and copies only the key.

use crate::Error;
use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::data_block::DataBlockParsedItem;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock};
use lsm_tree::{DescriptorTable, Slice, Table};
use protocol::Span;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::vec::IntoIter;

/// Loads the blocks of one tree's files.
#[derive(Clone)]
pub(crate) struct Blocks {
    /// The id under which lsm-tree caches the tree's blocks and descriptors.
    tree: u64,
    descriptors: FileAccessor,
}

impl Blocks {
    pub(crate) fn new(tree: u64, descriptors: Arc<DescriptorTable>) -> Self {
        Self { tree, descriptors: FileAccessor::DescriptorTable(descriptors) }
    }

    /// With a `budget`, it fails instead of reading the file.
    fn load(
        &self,
        file: &Table,
        handle: &BlockHandle,
        kind: BlockType,
        budget: Option<&Budget>,
    ) -> Result<Block, Error> {
        let id = (self.tree, file.id()).into();
        if let Some(budget) = budget {
            let block = file.cache.get_block(id, handle.offset()).ok_or(Error::NotCached)?;
            budget.spend(BLOCK_COST + block.size() / BYTES_PER_COST)?;
            return Ok(block);
        }
        let metadata = &file.metadata;
        let compression =
            if kind == BlockType::Data { metadata.data_block_compression } else { metadata.index_block_compression };
        load_block(id, &file.path, &self.descriptors, &file.cache, handle, kind, compression)
            .map_err(Error::tree(&file.path))
    }
}

/// The work that a query may still do on a thread that must not wait. A unit is about that of one entry.
pub(super) struct Budget(AtomicUsize);

/// A query gets a few hundred microseconds, which is a few times the cost of handing it to another thread.
const BUDGET: usize = 2048;
const BLOCK_COST: usize = 2;
const BYTES_PER_COST: usize = 2048;

impl Budget {
    pub(super) fn new() -> Self {
        Self(AtomicUsize::new(BUDGET))
    }

    pub(super) fn spend(&self, cost: usize) -> Result<(), Error> {
        // Only one thread uses it.
        self.0.store(self.0.load(Relaxed).checked_sub(cost).ok_or(Error::NotCached)?, Relaxed);
        Ok(())
    }
}

/// Steps through the newest entry of each stored key in a span, in ascending order.
pub(super) struct Newest<'a> {
    source: Source<'a>,
    /// Sorted by their keys, and then by age. Most entries come from the largest run, which then stays in front.
    #[expect(clippy::vec_box, reason = "the readers are large, and change places often")]
    readers: Vec<Box<RunReader<'a>>>,
    /// The key of the last entry. It is empty at first, which no stored key is.
    key: Vec<u8>,
}

/// What the readers of all runs share.
struct Source<'a> {
    blocks: &'a Blocks,
    span: Span,
    budget: Option<&'a Budget>,
}

impl<'a> Newest<'a> {
    /// `runs` has the files of each run that may have keys of `span`, the newest run first.
    pub(super) fn new(
        blocks: &'a Blocks,
        runs: impl Iterator<Item = &'a [Table]>,
        span: &Span,
        budget: Option<&'a Budget>,
    ) -> Result<Self, Error> {
        let source = Source { blocks, span: span.clone(), budget };
        let mut readers = Vec::new();
        for (age, files) in runs.enumerate() {
            let mut reader = RunReader::new(files, age);
            if reader.advance(&source)? {
                readers.push(Box::new(reader));
            }
        }
        readers.sort_by(|one, other| one.position().cmp(&other.position()));
        Ok(Self { source, readers, key: Vec::new() })
    }

    /// The next key and its value, which a tombstone lacks.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Entry<'_>>, Error> {
        // Within a run too, the versions of a key come newest first.
        while let Some(first) = self.readers.first_mut().filter(|first| first.key == self.key) {
            if !first.advance(&self.source)? {
                self.readers.remove(0);
                continue;
            }
            let mut at = 1;
            while at < self.readers.len() && self.readers[at].position() < self.readers[at - 1].position() {
                self.readers.swap(at - 1, at);
                at += 1;
            }
        }
        let Some(first) = self.readers.first() else { return Ok(None) };
        self.key.clone_from(&first.key);
        Ok(Some((&self.key, first.value())))
    }
}

type Entry<'e> = (&'e [u8], Option<&'e [u8]>);

/// A position in one run.
struct RunReader<'a> {
    /// The number of newer runs.
    age: usize,
    /// The current file, and what remains of each level: files, index blocks, data blocks and entries.
    file: Option<&'a Table>,
    files: std::slice::Iter<'a, Table>,
    indexes: IntoIter<Listed>,
    handles: IntoIter<Listed>,
    /// The entries of `block`, and the index of the one after the current one.
    entries: Vec<DataBlockParsedItem>,
    next: usize,
    block: Slice,
    key: Vec<u8>,
}

/// A block, and whether it may have keys from the end of the span on.
type Listed = (BlockHandle, bool);

impl Source<'_> {
    /// Those of the blocks that the block `index` lists which may have keys of the span.
    fn listed_in(&self, file: &Table, index: &BlockHandle) -> Result<IntoIter<Listed>, Error> {
        let index = IndexBlock::new(self.blocks.load(file, index, BlockType::Index, self.budget)?);
        let mut items = index.iter();
        let mut listed = Vec::new();
        if items.seek(&self.span.start, u64::MAX) {
            for item in items {
                let is_last = self.span.end.as_ref().is_some_and(|end| item.compare_key(end, index.as_slice()).is_ge());
                listed.push((BlockHandle::new(item.offset, item.size), is_last));
                if is_last {
                    break;
                }
            }
        }
        Ok(listed.into_iter())
    }
}

impl<'a> RunReader<'a> {
    /// A reader before the first entry of the span.
    fn new(files: &'a [Table], age: usize) -> Self {
        Self {
            age,
            file: None,
            files: files.iter(),
            indexes: IntoIter::default(),
            handles: IntoIter::default(),
            entries: Vec::new(),
            next: 0,
            block: Slice::empty(),
            key: Vec::new(),
        }
    }

    fn position(&self) -> (&[u8], usize) {
        (&self.key, self.age)
    }

    fn value(&self) -> Option<&[u8]> {
        let value = self.entries[self.next - 1].value.as_ref()?;
        Some(&self.block[value.0..value.1])
    }

    /// Goes to the next entry. Returns false at the end of the span.
    #[inline]
    fn advance(&mut self, source: &Source<'_>) -> Result<bool, Error> {
        loop {
            if let Some(entry) = self.entries.get(self.next) {
                let block = &self.block[..];
                self.next += 1;
                self.key.clear();
                if let Some(prefix) = &entry.prefix {
                    self.key.extend_from_slice(&block[prefix.0..prefix.1]);
                }
                self.key.extend_from_slice(&block[entry.key.0..entry.key.1]);
                return Ok(true);
            }
            if !self.load_block(source)? {
                return Ok(false);
            }
        }
    }

    /// Decodes the entries of the span in the next data block. Returns false if there is none.
    fn load_block(&mut self, source: &Source<'_>) -> Result<bool, Error> {
        let Some((file, (handle, is_last))) = self.next_handle(source)? else { return Ok(false) };
        let block = DataBlock::new(source.blocks.load(file, &handle, BlockType::Data, source.budget)?);
        let mut entries = block.iter();
        if self.key.is_empty() {
            // The result says only whether the block has that very key.
            entries.seek(&source.span.start);
        }
        self.entries.clear();
        self.next = 0;
        match source.span.end.as_ref().filter(|_| is_last) {
            Some(end) => self.entries.extend(entries.take_while(|at| at.compare_key(end, block.as_slice()).is_lt())),
            None => self.entries.extend(entries),
        }
        self.block = block.inner.data;
        source.budget.map_or(Ok(()), |budget| budget.spend(self.entries.len()))?;
        Ok(true)
    }

    fn next_handle(&mut self, source: &Source<'_>) -> Result<Option<(&'a Table, Listed)>, Error> {
        loop {
            if let Some(file) = self.file {
                if let Some(handle) = self.handles.next() {
                    return Ok(Some((file, handle)));
                }
                if let Some((index, _)) = self.indexes.next() {
                    self.handles = source.listed_in(file, &index)?;
                    continue;
                }
            }
            let Some(file) = self.files.next() else { return Ok(None) };
            self.file = Some(file);
            let listed = source.listed_in(file, &file.regions.tli)?;
            // The top-level index of a file without partitions lists the data blocks itself.
            if file.regions.index.is_some() {
                self.indexes = listed;
            } else {
                self.handles = listed;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Snapshot;
    use crate::disk::compactor::merge_all;
    use crate::disk::testing::TestTree;
    use proptest::prelude::*;
    use protocol::{Bytes, Span};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        /// The oldest run has several files. The other files have several index blocks, if they have many rows.
        #[test]
        fn a_visit_finds_what_lsm_trees_iterators_do(
            runs in prop::collection::vec(prop::collection::btree_map(0u32..2000, any::<Option<u32>>(), 0..1500), 1..5),
            bounds in prop::collection::vec((0u32..2100, prop::option::of(0u32..2100), 1usize..3000), 8),
        ) {
            let test = TestTree::new("visit", 200 << 10);
            for (nth, rows) in runs.into_iter().enumerate() {
                test.write(rows.into_iter());
                if nth == 0 {
                    merge_all(&test.tree).unwrap();
                }
            }
            let tables = test.tree.current().tables;
            for (start, end, limit) in bounds {
                let span = Span { start: TestTree::key(start), end: end.map(TestTree::key) };
                let mut visited = Vec::new();
                tables.visit(&span, &mut |key, value| {
                    visited.push((Bytes::copy_of(key), Bytes::copy_of(value)));
                    visited.len() < limit
                }).unwrap();
                prop_assert!(visited == Vec::from_iter(tables.scan(&span, false).take(limit).map(Result::unwrap)));
            }
        }
    }
}
