//! A Bloom filter of the partitions in a table file, so that a read of one partition skips the files without it.
//!
//! lsm-tree's filters hold whole keys, and cannot answer for a range of them. These filters are kept only in memory. The
//! compactor builds one once reads have probed its file often enough to pay for reading it, so a table that is only written
//! gets none.

use super::tree::Tree;
use crate::{Error, key};
use lsm_tree::Table;
use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A filter errs for about one partition in a hundred.
const BITS_PER_PARTITION: f32 = 10.0;

/// Reading this many blocks in order takes less time than one probe of a disk.
const BLOCKS_PER_PROBE: u64 = 16;

/// A filter has a part for this many partitions, whose hashes a build holds in memory.
const PART_PARTITIONS: usize = 1 << 16;

struct Part {
    /// The last of its partitions.
    last: key::TokenPrefix,
    bloom: Vec<u8>,
}

/// The filter of one file, which all versions of the tree with that file share.
#[derive(Default)]
pub(super) struct PartitionFilter {
    probes: AtomicU64,
    /// `None` if the memory did not suffice.
    parts: OnceLock<Option<Vec<Part>>>,
}

impl PartitionFilter {
    /// Whether the file may have a key that starts with `token`, even a deleted one.
    pub(super) fn may_have(&self, token: &key::TokenPrefix) -> bool {
        let Some(Some(parts)) = self.parts.get() else { return true };
        let Some(part) = parts.get(parts.partition_point(|part| part.last < *token)) else { return false };
        StandardBloomFilterReader::new(&part.bloom).expect("the filter was built here").contains(token)
    }

    /// Like [`Self::may_have`], for a read that otherwise loads a data block.
    pub(super) fn probe(&self, token: &key::TokenPrefix) -> bool {
        if self.parts.get().is_none() {
            self.probes.fetch_add(1, Relaxed);
        }
        self.may_have(token)
    }

    /// The memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.parts.get().into_iter().flatten().flatten().map(|part| part.bloom.len()).sum()
    }

    fn is_due(&self, file: &Table) -> bool {
        self.parts.get().is_none() && self.probes.load(Relaxed) > file.metadata.data_block_count / BLOCKS_PER_PROBE
    }
}

/// Builds the filter of the newest file that has earned one, within `bytes_max` for all. Returns false if there is none.
pub(super) fn build_next(tree: &Tree, bytes_max: usize) -> Result<bool, Error> {
    let tables = tree.current().tables;
    let Some((file, filter)) = tables.filters().find(|(file, filter)| filter.is_due(file)) else { return Ok(false) };
    let free = bytes_max.saturating_sub(tables.filters().map(|(_, filter)| filter.memory()).sum());
    let parts = build(tree, file, free).map_err(Error::tree(&file.path))?;
    filter.parts.get_or_init(|| parts);
    Ok(true)
}

/// `None` if the parts would take more than `free` bytes, or the store is closing.
fn build(tree: &Tree, file: &Table, mut free: usize) -> lsm_tree::Result<Option<Vec<Part>>> {
    let mut entries = file.scan()?;
    let mut parts = Vec::new();
    let mut last = None;
    loop {
        let mut hashes = Vec::new();
        while hashes.len() < PART_PARTITIONS
            && let Some(entry) = entries.next().transpose()?
        {
            if tree.is_stopping() {
                return Ok(None);
            }
            if let Some(token) = key::token_prefix_of(&entry.key.user_key).filter(|token| last.as_ref() != Some(*token))
            {
                hashes.push(Builder::get_hash(token));
                last = Some(*token);
            }
        }
        let Some(last) = last.filter(|_| !hashes.is_empty()) else { return Ok(Some(parts)) };
        let mut builder = Builder::with_bpk(hashes.len(), BITS_PER_PARTITION);
        for hash in hashes {
            builder.set_with_hash(hash);
        }
        let bloom = builder.build();
        let Some(left) = free.checked_sub(bloom.len()) else { return Ok(None) };
        free = left;
        parts.push(Part { last, bloom });
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::Snapshot;
    use crate::disk::testing::{TestTree, noise, reads_of};
    use protocol::{Bytes, Key, Span, TableId, Token};

    const RUNS: i64 = 4;
    const PARTITIONS: i64 = 20_000;

    fn prefix(token: i64) -> Vec<u8> {
        key::partition_prefix(&Key::with_token(3, Token(token), TableId(1), b"k"))
    }

    fn row(token: i64) -> Bytes {
        [&prefix(token)[..], b"row"].concat().into()
    }

    /// Each run has every fourth even token.
    fn loaded(name: &str) -> TestTree {
        let test = TestTree::new(name, 64 << 20);
        for run in 0..RUNS {
            let tokens = (run..PARTITIONS).step_by(RUNS as usize).map(|nth| 2 * nth);
            test.tree.write(tokens.map(|token| Ok((row(token), Some(noise(token as u32))))), None).unwrap();
        }
        test
    }

    /// The number of rows in the partition.
    fn read(test: &TestTree, token: i64) -> usize {
        test.tree.current().tables.scan(&key::entries_in(&prefix(token), &Span::default()), false).count()
    }

    /// The reads from files for each of 1,000 partitions, which are there if `remainder` is 0.
    fn reads_for_each(test: &TestTree, remainder: i64) -> f64 {
        let tokens = (0..1000).map(|nth| 2 * (nth * 7919 % PARTITIONS) + remainder);
        let reads = reads_of(|| {
            for token in tokens {
                assert_eq!(read(test, token), usize::from(remainder == 0));
            }
        });
        reads as f64 / 1000.0
    }

    #[test]
    fn a_partition_takes_about_one_read_and_an_absent_one_none() {
        let test = loaded("filters");
        assert!(!build_next(&test.tree, usize::MAX).unwrap(), "no read has probed a file");
        let before = [0, 1].map(|remainder| reads_for_each(&test, remainder));
        while build_next(&test.tree, usize::MAX).unwrap() {}
        let after = [0, 1].map(|remainder| reads_for_each(&test, remainder));
        assert!(before[0] > 3.0 && before[1] > 3.0 && after[0] < 1.3 && after[1] < 0.1, "{before:?} {after:?}");
    }

    #[test]
    fn a_filter_keeps_the_deletions_of_its_file_and_outlasts_a_write() {
        let test = loaded("deletions");
        test.tree.write([0, 10].into_iter().map(|token| Ok((row(token), None))), None).unwrap();
        assert_eq!([0, 2, 10].map(|token| read(&test, token)), [0, 1, 0]);
        assert!(build_next(&test.tree, usize::MAX).unwrap());
        test.write(std::iter::empty());
        assert!(test.tree.current().tables.filters().any(|(_, filter)| filter.memory() > 0));
        assert_eq!([0, 2, 10].map(|token| read(&test, token)), [0, 1, 0]);
        let tables = test.tree.current().tables;
        assert_eq!([0, 2, 10].map(|token| tables.get(&row(token)).unwrap().is_some()), [false, true, false]);
    }

    #[test]
    fn filters_stay_within_their_memory_and_have_all_partitions_of_a_large_file() {
        let test = TestTree::new("parts", 64 << 20);
        let count = 2 * PART_PARTITIONS as i64 + 5;
        for _ in 0..2 {
            test.tree.write((0..count).map(|token| Ok((row(token), Some(Bytes::copy_of(b"v"))))), None).unwrap();
        }
        assert!((0..1000).all(|token| read(&test, token) == 1));
        while build_next(&test.tree, 200_000).unwrap() {}
        let tables = test.tree.current().tables;
        let filters = Vec::from_iter(tables.filters().map(|(_, filter)| filter));
        assert_eq!(Vec::from_iter(filters.iter().map(|filter| filter.memory() / 100_000)), [1, 0]);
        assert!((0..count).all(|token| filters[0].may_have(key::token_prefix_of(&row(token)).unwrap())));
    }
}
