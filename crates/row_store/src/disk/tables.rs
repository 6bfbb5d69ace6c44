//! A fixed set of table files.
//!
//! It serves as a snapshot, because lsm-tree deletes a replaced file only when its last handle is dropped, and reads
//! need none of the tree's locks. It also gives read-only access to a directory, which lsm-tree lacks: opening a tree
//! creates and deletes files.

use super::blocks::{Blocks, Budget, Newest};
use super::cached::CachedTables;
use super::code_cache::CodeCache;
use super::cursor::RunCursor;
use super::long_key::{may_be_unordered, restore, shorten, sort_groups, widen};
use super::manifest::{live_tables, unreadable, verify_sections, verify_table};
use super::partition_filter::PartitionFilter;
use super::pieces;
use crate::snapshot::visit_all;
use crate::{Cursor, Error, Scan, Snapshot, Summary, VectorCodes, key};
use journal::BytePosition;
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{Cache, Checksum, DescriptorTable, InternalValue, SeqNo, Slice, Table};
use protocol::{Bytes, Span, TableId, VectorQuery, paranoid};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Block cache size in bytes for a directory that is only checked.
const CACHE_BYTES: u64 = 1 << 20;

/// The file descriptors that a row store keeps for reads. A node has three row stores, and under the common limit of 1,024
/// its clients leave it 168 descriptors.
pub(crate) const OPEN_FILES_MAX: usize = 32;

/// How many bytes of tables [`Verify::Newest`] reads.
const VERIFIED_MAX: u64 = 64 << 20;

/// A larger top-level index may not stay in the block cache, so its file is read through lsm-tree's pinned copy.
const CACHED_INDEX_BYTES_MAX: u32 = 256 << 10;

/// A running node creates this file when it finds damage. The next start then verifies every table.
pub(crate) const SUSPECT: &str = "SUSPECT";

/// Which table files [`Tables::read`] reads whole to verify their checksums. Once a running node has found
/// damage, it reads all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verify {
    /// None.
    Metadata,
    /// The newest, up to 64 MiB.
    Newest,
    /// All of them.
    All,
}

/// An immutable version of the row store.
pub struct Tables {
    dir: PathBuf,
    /// Newest data first. The tables of one run are sorted and do not overlap.
    runs: Vec<Vec<Table>>,
    /// How many of the runs are in level 0, if the tree is open. Asking lsm-tree would wait for its syncs.
    pub(crate) new_runs: usize,
    /// Present if the tree is open.
    pub(super) codes: Option<Arc<CodeCache>>,
    /// By the id of the file. Empty unless the tree is open.
    filters: FxHashMap<u64, Arc<PartitionFilter>>,
    blocks: Blocks,
    checkpoint: u64,
    summary: OnceLock<Arc<Summary>>,
}

impl Tables {
    pub(crate) fn new(dir: &Path, runs: Vec<Vec<Table>>, blocks: Blocks, checkpoint: u64) -> Self {
        let is_before = |one: &Table, next: &Table| one.metadata.key_range.max() <= next.metadata.key_range.min();
        paranoid!(runs.iter().all(|run| run.is_sorted_by(is_before)), "the tables of a run are in key order");
        Self {
            dir: dir.to_path_buf(),
            runs,
            new_runs: 0,
            codes: None,
            filters: FxHashMap::default(),
            blocks,
            checkpoint,
            summary: OnceLock::new(),
        }
    }

    /// Another version of the same open tree. Its files keep their filters.
    pub(super) fn successor(&self, runs: Vec<Vec<Table>>, checkpoint: u64) -> Self {
        let filter_of = |file: &Table| (file.id(), self.filters.get(&file.id()).cloned().unwrap_or_default());
        let filters = runs.iter().flatten().map(filter_of).collect();
        Self { filters, ..Self::new(&self.dir, runs, self.blocks.clone(), checkpoint) }
    }

    /// The files that can have a filter, the newest first.
    pub(super) fn filters(&self) -> impl Iterator<Item = (&Table, &PartitionFilter)> {
        self.iter().filter_map(|file| Some((file, &**self.filters.get(&file.id())?)))
    }

    /// Opens a directory that no process is writing to, without changing it. A missing directory is empty. The metadata
    /// of every table is verified.
    pub fn read(dir: &Path, verify: Verify) -> Result<Self, Error> {
        let cache = Arc::new(Cache::with_capacity_bytes(CACHE_BYTES));
        let files = Arc::new(DescriptorTable::new(OPEN_FILES_MAX));
        let tree_id = 0;
        let mut budget = match verify {
            _ if dir.join(SUSPECT).exists() => u64::MAX,
            Verify::Metadata => 0,
            Verify::Newest => VERIFIED_MAX,
            Verify::All => u64::MAX,
        };
        let mut runs: Vec<Vec<Table>> = Vec::new();
        for entry in live_tables(dir)? {
            let size = std::fs::metadata(&entry.path).map_err(unreadable(&entry.path))?.len();
            if let Some(left) = budget.checked_sub(size) {
                budget = left;
                verify_table(&entry.path, entry.checksum)?;
            }
            verify_sections(&entry.path, size)?;
            let checksum = Checksum::from_raw(entry.checksum);
            let pin = false;
            let table = Table::recover(
                entry.path.clone(),
                checksum,
                entry.global_seqno,
                tree_id,
                cache.clone(),
                Some(files.clone()),
                pin,
                pin,
            );
            let table = table.map_err(Error::tree(&entry.path))?;
            match runs.last_mut() {
                Some(run) if entry.continues_run => run.push(table),
                _ => runs.push(vec![table]),
            }
        }
        Ok(Self::new(dir, runs, Blocks::new(tree_id, files), 0))
    }

    /// The journal position of the last checkpoint, or zero if there is none.
    pub fn position(&self) -> Result<BytePosition, Error> {
        let Some(bytes) = self.get(key::POSITION)? else { return Ok(BytePosition::ZERO) };
        let bytes =
            bytes[..].try_into().map_err(|_| Error::damaged(&self.dir, "the checkpoint position is malformed"))?;
        Ok(BytePosition(u64::from_be_bytes(bytes)))
    }

    /// The size of the files in bytes.
    pub fn size(&self) -> u64 {
        self.iter().map(|table| table.metadata.file_size).sum()
    }

    /// The size of the largest file in bytes.
    pub(crate) fn largest_file(&self) -> u64 {
        self.iter().map(|table| table.metadata.file_size).max().unwrap_or(0)
    }

    /// The bytes of the indexes and filters that stay in memory, outside the block cache.
    pub(crate) fn index_bytes(&self) -> u64 {
        let filter_index = |table: &Table| table.regions.filter_tli.map_or(0, |block| u64::from(block.size()));
        let indexes: u64 = self.iter().map(|table| table.pinned_block_index_size() as u64 + filter_index(table)).sum();
        indexes + self.filters().map(|(_, filter)| filter.memory() as u64).sum::<u64>()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Table> {
        self.runs.iter().flatten()
    }
}

/// The tables of a run from the first that may hold `key` or a later key.
pub(super) fn reaching<'a>(run: &'a [Table], key: &[u8]) -> &'a [Table] {
    &run[run.partition_point(|table| **table.metadata.key_range.max() < *key)..]
}

/// The newest entry of the stored `key` in a run.
pub(super) fn look_up(run: &[Table], key: &[u8]) -> Result<Option<InternalValue>, Error> {
    let Some(table) = reaching(run, key).first().filter(|table| **table.metadata.key_range.min() <= *key) else {
        return Ok(None);
    };
    table.get(key, SeqNo::MAX, Bloom::get_hash(key)).map_err(Error::tree(&table.path))
}

/// The value of the first of `entries`, which come from the runs in order.
fn newest(mut entries: impl Iterator<Item = Result<Option<InternalValue>, Error>>) -> Result<Option<Bytes>, Error> {
    let entry = entries.find_map(Result::transpose).transpose()?.filter(|entry| !entry.is_tombstone());
    Ok(entry.map(|entry| {
        Bytes::copy_of(restore(&entry.key.user_key, &entry.value).map_or(&entry.value, |(_, value)| value))
    }))
}

/// Whether only [`Snapshot::scan`] can read an entry, because its key is shortened or its value is in pieces.
pub(super) fn is_unusual(stored: &[u8], value: Option<&[u8]>) -> bool {
    may_be_unordered(stored) || value.is_some_and(pieces::is_head)
}

fn unshorten(entry: &InternalValue) -> (Bytes, Bytes) {
    match restore(&entry.key.user_key, &entry.value) {
        Some((key, value)) => (key.into(), Bytes::copy_of(value)),
        None => (Bytes::copy_of(&entry.key.user_key), Bytes::copy_of(&entry.value)),
    }
}

impl Tables {
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The value of `key`, or its head if it is stored in [`pieces`].
    pub(super) fn stored(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let short = shorten(key);
        let key = short.as_ref().map_or(key, |(short, _)| short);
        let may_have = |run: &&Vec<Table>| {
            let filter = reaching(run, key).first().and_then(|file| self.filters.get(&file.id()));
            filter.zip(key::token_prefix_of(key)).is_none_or(|(filter, token)| filter.may_have(token))
        };
        newest(self.runs.iter().filter(may_have).map(|run| look_up(run, key)))
    }

    /// Like [`Self::stored`], for ascending keys.
    pub(super) fn stored_cursor(&self) -> Cursor<'_> {
        let mut runs: Vec<RunCursor<'_>> = self.runs.iter().map(|run| RunCursor::new(run)).collect();
        Box::new(move |key| {
            // Shortened keys are stored in another order.
            if shorten(key).is_some() { self.stored(key) } else { newest(runs.iter_mut().map(|run| run.get(key))) }
        })
    }

    /// For each run that has any, the files that may hold stored keys of `span`.
    fn files_in(&self, span: &Span) -> impl Iterator<Item = &[Table]> {
        let is_below_end = |table: &Table| span.end.as_ref().is_none_or(|end| **table.metadata.key_range.min() < **end);
        let runs = self.runs.iter().map(|run| reaching(run, &span.start));
        let last = span.end.as_deref().and_then(key::token_prefix_of);
        let token = key::token_prefix_of(&span.start).filter(|first| last == Some(first));
        let may_have = move |file: &Table| {
            token.is_none_or(|token| self.filters.get(&file.id()).is_none_or(|filter| filter.probe(token)))
        };
        let within = runs.map(move |tables| &tables[..tables.partition_point(is_below_end)]);
        within.filter(move |tables| tables.iter().any(may_have))
    }

    /// `None` if only [`Snapshot::scan`] can read `span`.
    pub(super) fn newest_in<'a>(
        &'a self,
        span: &Span,
        budget: Option<&'a Budget>,
    ) -> Result<Option<Newest<'a>>, Error> {
        let runs: SmallVec<_, 8> = self.files_in(span).collect();
        let has_large_index = |files: &&[Table]| files[0].regions.tli.size() > CACHED_INDEX_BYTES_MAX;
        let is_long = [Some(&span.start), span.end.as_ref()].into_iter().flatten().any(|key| may_be_unordered(key));
        if is_long || runs.iter().any(has_large_index) {
            return Ok(None);
        }
        Newest::new(&self.blocks, runs.into_iter(), span, budget).map(Some)
    }

    /// The entries of each run that has stored keys of `span`.
    fn runs_in<'a>(
        &'a self,
        span: &Span,
    ) -> Vec<impl DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + use<'a>> {
        let bounds = (span.bounds().0.map(Slice::from), span.bounds().1.map(Slice::from));
        let entries_of = |tables: &'a [Table]| {
            let bounds = bounds.clone();
            tables.iter().flat_map(move |table| table.range(bounds.clone()))
        };
        self.files_in(span).map(entries_of).collect()
    }

    /// Whether a file has a key with `prefix`, even a deleted one.
    pub(super) fn has_had(&self, prefix: &[u8]) -> Result<bool, Error> {
        for table in self.runs.iter().filter_map(|run| reaching(run, prefix).first()) {
            let first = table.range(Slice::from(prefix)..).next().transpose().map_err(Error::tree(&table.path))?;
            if first.is_some_and(|entry| entry.key.user_key.starts_with(prefix)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Snapshot for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.stored(key)?.map_or(Ok(None), |stored| pieces::join(self, key, stored))
    }

    fn read_ahead(&self, format: &dyn protocol::RowFormat, upcoming: &[(&protocol::Key, &[u8])]) {
        super::read_ahead::read_ahead(self, format, upcoming);
    }

    fn cursor(&self) -> Cursor<'_> {
        let mut stored = self.stored_cursor();
        Box::new(move |key| stored(key)?.map_or(Ok(None), |stored| pieces::join(self, key, stored)))
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        if span.is_empty() {
            return Box::new(std::iter::empty());
        }
        let mut newest = MvccStream::new(Merger::new(self.runs_in(&widen(span))));
        let entries = std::iter::from_fn(move || if backwards { newest.next_back() } else { newest.next() })
            .filter(|entry| !entry.as_ref().is_ok_and(InternalValue::is_tombstone))
            .map(|entry| entry.map(|entry| unshorten(&entry)).map_err(Error::tree(&self.dir)));
        let span = span.clone();
        Box::new(sort_groups(entries, backwards).filter_map(move |entry| match entry {
            Ok((key, _)) if !span.contains(&key) => None,
            Ok((key, stored)) => Some(pieces::join(self, &key, stored).transpose()?.map(|value| (key, value))),
            Err(error) => Some(Err(error)),
        }))
    }

    fn visit(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
        if span.is_empty() {
            return Ok(());
        }
        let Some(mut newest) = self.newest_in(span, None)? else { return visit_all(self.scan(span, false), visit) };
        while let Some((stored, value)) = newest.next()? {
            if is_unusual(stored, value) {
                let start = widen(&Span { start: Bytes::copy_of(stored), end: None }).start;
                drop(newest);
                return visit_all(self.scan(&Span { start, end: span.end.clone() }, false), visit);
            }
            if value.is_some_and(|value| !visit(stored, value)) {
                break;
            }
        }
        Ok(())
    }

    fn summary(&self) -> Result<Arc<Summary>, Error> {
        if let Some(summary) = self.summary.get() {
            return Ok(Arc::clone(summary));
        }
        let summary = Arc::new(Summary::read(self)?);
        Ok(Arc::clone(self.summary.get_or_init(|| summary)))
    }

    fn cached(&self) -> Option<Box<dyn Snapshot + '_>> {
        Some(Box::new(CachedTables::new(self, Arc::clone(self.summary.get()?))))
    }

    fn vector_codes(
        &self,
        table: TableId,
        span: &Span,
        query: &VectorQuery,
    ) -> Result<Option<Vec<Arc<VectorCodes>>>, Error> {
        let Some(codes) = &self.codes else { return Ok(None) };
        codes.of_files(self.files_in(&widen(span)).flatten(), table, query)
    }

    fn checkpoint(&self) -> u64 {
        self.checkpoint
    }

    fn files(&self) -> Vec<(u64, u64)> {
        self.iter().map(|table| (table.id(), table.metadata.file_size)).collect()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::disk::compactor::merge_all;
    use crate::disk::testing::{TestTree, bytes_read};

    /// Four rows fill a file.
    fn loaded(name: &str, rows: u32) -> TestTree {
        let test = TestTree::new(name, 4 << 10);
        test.write((0..rows).map(|row| (row, Some(row))));
        merge_all(&test.tree).unwrap();
        test
    }

    /// A salvage reads a stopped node's rows in pages.
    #[test]
    fn a_page_of_a_stopped_tree_reads_only_its_own_files() {
        let [few, many] = [20, 200].map(|rows| {
            let test = loaded("page", rows);
            let tables = Tables::read(&test.tree.dir, Verify::Metadata).unwrap();
            bytes_read(|| assert!(tables.scan(&key::all_entries(), false).next().is_some()))
        });
        assert!(many < 2 * few, "{few} and {many} bytes");
    }

    #[test]
    fn reading_all_files_keeps_few_open() {
        let test = loaded("descriptors", 400);
        let tables = test.tree.current().tables;
        assert!(tables.iter().count() > 2 * OPEN_FILES_MAX);
        assert_eq!(tables.scan(&key::all_entries(), false).map(Result::unwrap).count(), 400);
        let dir = test.tree.dir.join("tables").canonicalize().unwrap();
        let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten().flat_map(|fd| fd.path().read_link());
        let open = links.filter(|path| path.starts_with(&dir)).count();
        assert!((1..=OPEN_FILES_MAX).contains(&open), "{open} descriptors");
    }
}
