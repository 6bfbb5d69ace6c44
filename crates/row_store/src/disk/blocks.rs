//! Steps through stored entries where they lie in their blocks.
//!
//! lsm-tree's iterators allocate each key and count a reference for each value, and its merger keeps them in a heap. That is
//! half of a scan's time. This reader uses lsm-tree's own decoders and block cache, and copies only the key.

use crate::Error;
use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::data_block::DataBlockParsedItem;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock};
use lsm_tree::{DescriptorTable, Slice, Table};
use protocol::Span;
use std::sync::Arc;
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

    fn load(&self, file: &Table, handle: &BlockHandle, kind: BlockType) -> Result<Block, Error> {
        let metadata = &file.metadata;
        let compression =
            if kind == BlockType::Data { metadata.data_block_compression } else { metadata.index_block_compression };
        let id = (self.tree, file.id()).into();
        load_block(id, &file.path, &self.descriptors, &file.cache, handle, kind, compression)
            .map_err(Error::tree(&file.path))
    }

    /// The blocks that the block `index` lists, from the first that may have `start` or a later key.
    fn listed_in(&self, file: &Table, index: &BlockHandle, start: &[u8]) -> Result<IntoIter<BlockHandle>, Error> {
        let index = IndexBlock::new(self.load(file, index, BlockType::Index)?);
        let mut items = index.iter();
        if !items.seek(start, u64::MAX) {
            return Ok(IntoIter::default());
        }
        Ok(Vec::from_iter(items.map(|item| BlockHandle::new(item.offset, item.size))).into_iter())
    }

    /// Passes the newest entry of each stored key in `span` to `visit`, in ascending order and until it returns false. A
    /// tombstone has no value. `runs` has the files of each run that may have such keys, the newest run first.
    pub(super) fn visit_newest<'a>(
        &'a self,
        runs: impl Iterator<Item = &'a [Table]>,
        span: &'a Span,
        mut visit: impl FnMut(&[u8], Option<&[u8]>) -> bool,
    ) -> Result<(), Error> {
        // Sorted by their keys, and then by age. Most entries come from the largest run, which then stays in front.
        let mut readers = Vec::new();
        for (age, files) in runs.enumerate() {
            let mut reader = Box::new(RunReader::new(self, files, &span.start, age));
            if reader.advance()? {
                readers.push(reader);
            }
        }
        readers.sort_by(|one, other| one.position().cmp(&other.position()));
        // No stored key is empty.
        let mut previous = Vec::new();
        while let Some(first) = readers.first_mut() {
            if span.end.as_deref().is_some_and(|end| *first.key >= *end) {
                break;
            }
            // Within a run too, the versions of a key come newest first.
            if first.key != previous && !visit(&first.key, first.value()) {
                break;
            }
            std::mem::swap(&mut previous, &mut first.key);
            if !first.advance()? {
                readers.remove(0);
                continue;
            }
            let mut at = 1;
            while at < readers.len() && readers[at].position() < readers[at - 1].position() {
                readers.swap(at - 1, at);
                at += 1;
            }
        }
        Ok(())
    }
}

/// A position in one run.
struct RunReader<'a> {
    blocks: &'a Blocks,
    start: &'a [u8],
    /// The number of newer runs.
    age: usize,
    /// The current file, and what remains of each level: files, index blocks, data blocks and entries.
    file: Option<&'a Table>,
    files: std::slice::Iter<'a, Table>,
    indexes: IntoIter<BlockHandle>,
    handles: IntoIter<BlockHandle>,
    /// The entries of `block`, the current one last.
    entries: Vec<DataBlockParsedItem>,
    block: Slice,
    key: Vec<u8>,
}

impl<'a> RunReader<'a> {
    /// A reader before the first entry from `start` on.
    fn new(blocks: &'a Blocks, files: &'a [Table], start: &'a [u8], age: usize) -> Self {
        Self {
            blocks,
            start,
            age,
            file: None,
            files: files.iter(),
            indexes: IntoIter::default(),
            handles: IntoIter::default(),
            entries: Vec::new(),
            block: Slice::empty(),
            key: Vec::new(),
        }
    }

    fn position(&self) -> (&[u8], usize) {
        (&self.key, self.age)
    }

    fn value(&self) -> Option<&[u8]> {
        let value = self.entries.last()?.value.as_ref()?;
        Some(&self.block[value.0..value.1])
    }

    /// Goes to the next entry. Returns false at the end of the run.
    #[inline]
    fn advance(&mut self) -> Result<bool, Error> {
        self.entries.pop();
        loop {
            if let Some(entry) = self.entries.last() {
                let block = &self.block[..];
                self.key.clear();
                if let Some(prefix) = &entry.prefix {
                    self.key.extend_from_slice(&block[prefix.0..prefix.1]);
                }
                self.key.extend_from_slice(&block[entry.key.0..entry.key.1]);
                return Ok(true);
            }
            if !self.load_block()? {
                return Ok(false);
            }
        }
    }

    /// Decodes the next data block. Returns false if there is none.
    fn load_block(&mut self) -> Result<bool, Error> {
        let Some((file, handle)) = self.next_handle()? else { return Ok(false) };
        let block = DataBlock::new(self.blocks.load(file, &handle, BlockType::Data)?);
        let mut entries = block.iter();
        // The result says only whether the block has that very key.
        entries.seek(self.start);
        self.entries.extend(entries);
        self.entries.reverse();
        self.block = block.inner.data;
        Ok(true)
    }

    fn next_handle(&mut self) -> Result<Option<(&'a Table, BlockHandle)>, Error> {
        loop {
            if let Some(file) = self.file {
                if let Some(handle) = self.handles.next() {
                    return Ok(Some((file, handle)));
                }
                if let Some(index) = self.indexes.next() {
                    self.handles = self.blocks.listed_in(file, &index, self.start)?;
                    continue;
                }
            }
            let Some(file) = self.files.next() else { return Ok(None) };
            self.file = Some(file);
            let listed = self.blocks.listed_in(file, &file.regions.tli, self.start)?;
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
