//! The row store, which holds the writes of transactions whose journal records have been deleted.
//!
//! It is an LSM tree (lsm-tree) without its own write-ahead log. Changes become durable as tables, which a new version
//! of the tree adds atomically.

use crate::long_key::shorten;
use crate::quarantine::move_stray_files;
use crate::row_manifest::live_tables;
use crate::{BytePosition, DirLock, Error};
use lsm_tree::compaction::Leveled;
use lsm_tree::config::FilterPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SeqNo, SequenceNumberCounter};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Key of the entry that holds the checkpoint position. Row keys are longer.
pub(crate) const POSITION: [u8; 1] = [0];

/// Number of level-0 runs that triggers a merge.
const TABLES: u8 = 16;
/// Limit on level-0 runs while the disk is too full to merge. lsm-tree stores their count in one byte.
const TABLES_MAX: usize = 200;

/// Target size in bytes of the tables that a merge writes.
const TABLE_SIZE: u64 = 64 << 20;

/// Upper bound in bytes on one merge: the tree's 1 GiB first level and the overlapping tables above and below it.
const MERGE_MAX: u64 = 4 << 30;

/// Approximate overhead per row, in bytes.
pub(crate) const ENTRY_COST: usize = 16;

/// An update or deletion of one row, in the caller's encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// Keys are ordered bytewise.
    pub key: Vec<u8>,
    /// The new value; `None` deletes.
    pub value: Option<Vec<u8>>,
}

impl RowChange {
    /// Key and value, in bytes.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

/// Estimates the size in bytes of the rows after a full merge.
#[derive(Default)]
struct SizeEstimate {
    /// Size of all rows when they were last loaded or merged.
    whole: AtomicU64,
    /// Size of the changes since then, some of which may overwrite others.
    since: AtomicU64,
}

impl SizeEstimate {
    fn set(&self, whole: u64, since: u64) {
        self.whole.store(whole, Ordering::Relaxed);
        self.since.store(since, Ordering::Relaxed);
    }
}

/// An open row directory. Its calls block; clones share it.
#[derive(Clone)]
pub struct Rows {
    dir: PathBuf,
    tree: AnyTree,
    /// Sequence number of the next change.
    next: SequenceNumberCounter,
    estimate: Arc<SizeEstimate>,
    _lock: Arc<DirLock>,
}

impl Rows {
    /// Opens or creates the directory for writing. Verify existing tables with [`crate::RowSnapshot`] first, because
    /// lsm-tree may panic on a damaged one.
    ///
    /// # Errors
    /// `Rows`, `RowsDamaged`, `Unknown`, `Locked`, `Io`.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let mut lock = DirLock::acquire(dir)?;
        // lsm-tree deletes the tables that its metadata does not list, so the metadata must be intact.
        live_tables(dir)?;
        lock.record_pid();
        move_stray_files(dir)?;
        // Opening deletes the files of older versions, so the current version must be durable first.
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io("sync", dir))?;
        let next = SequenceNumberCounter::default();
        let config = Config::new(dir, next.clone(), SequenceNumberCounter::default());
        let config = config.use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)));
        // Rows are only read by full scans, so Bloom filters are not needed.
        let tree = config.filter_policy(FilterPolicy::disabled()).open();
        let tree = tree.map_err(Error::rows(dir))?;
        next.set(tree.get_highest_seqno().map_or(0, |last| last + 1));
        Ok(Self { dir: dir.to_path_buf(), tree, next, estimate: Arc::default(), _lock: Arc::new(lock) })
    }

    /// Applies changes in order, in memory only until [`sync`](Self::sync). Keys are longer than one byte.
    pub fn apply(&self, changes: &[RowChange]) {
        let bytes: u64 = changes.iter().map(|change| (change.size() + ENTRY_COST) as u64).sum();
        self.estimate.since.fetch_add(bytes, Ordering::Relaxed);
        for change in changes {
            let number = self.next.next();
            match (shorten(&change.key), &change.value) {
                (None, Some(value)) => self.tree.insert(change.key.as_slice(), value.as_slice(), number),
                (None, None) => self.tree.remove(change.key.as_slice(), number),
                (Some((key, before)), Some(value)) => self.tree.insert(key, [&before[..], value].concat(), number),
                (Some((key, _)), None) => self.tree.remove(key, number),
            };
        }
    }

    pub(crate) fn set_live_bytes(&self, bytes: u64) {
        self.estimate.set(bytes, 0);
    }

    /// Stores the checkpoint position among the rows. Comparing it with the marker detects a row directory that was
    /// replaced by an older copy.
    pub(crate) fn set_position(&self, position: BytePosition) {
        self.tree.insert(POSITION, position.0.to_be_bytes(), self.next.next());
    }

    /// Flushes all applied changes to a new durable table.
    ///
    /// # Errors
    /// `Rows` or `Io`. As with any failed fsync, the error is permanent unless the disk was merely full.
    pub fn sync(&self) -> Result<(), Error> {
        if self.tree.l0_run_count() >= TABLES_MAX {
            return Err(Error::io("merge the tables in", &self.dir)(io::ErrorKind::StorageFull.into()));
        }
        self.tree.rotate_memtable();
        // Overwritten values are never read, so the flush may drop them.
        self.tree.flush(&self.tree.get_flush_lock(), SeqNo::MAX).map_err(Error::rows(&self.dir))?;
        Ok(())
    }

    /// Whether it is time to [`merge`](Self::merge).
    pub fn needs_merge(&self) -> bool {
        self.tree.l0_run_count() >= TABLES.into()
    }

    /// Runs one leveled compaction, which needs as much free space as its input tables take.
    ///
    /// # Errors
    /// Those of [`sync`](Self::sync).
    pub fn merge(&self) -> Result<(), Error> {
        let strategy = Arc::new(Leveled::default().with_l0_threshold(TABLES));
        self.tree.compact(strategy, SeqNo::MAX).map_err(Error::rows(&self.dir))
    }

    /// Merges all tables into one run, which needs as much free space as the live rows take.
    ///
    /// # Errors
    /// Those of [`sync`](Self::sync).
    pub fn merge_all(&self) -> Result<(), Error> {
        self.tree.major_compact(TABLE_SIZE, SeqNo::MAX).map_err(Error::rows(&self.dir))?;
        // The memtable was not part of the merge.
        self.estimate.set(self.size_on_disk(), self.tree.active_memtable().size());
        Ok(())
    }

    /// Bytes that a merge may write before it frees any space. The tree splits merges larger than `MERGE_MAX`.
    pub(crate) fn merge_space(&self) -> u64 {
        let SizeEstimate { whole, since } = &*self.estimate;
        let rows = whole.load(Ordering::Relaxed) + since.load(Ordering::Relaxed);
        self.size_on_disk().min(rows).min(MERGE_MAX)
    }

    /// Whether a full merge is estimated to shrink the tables by at least a quarter.
    pub(crate) fn has_grown(&self) -> bool {
        let (size, whole) = (self.size_on_disk(), self.estimate.whole.load(Ordering::Relaxed));
        size <= MERGE_MAX && size.saturating_sub(whole) > size / 4
    }

    /// Size of the directory's tables, in bytes.
    pub fn size_on_disk(&self) -> u64 {
        self.tree.disk_space()
    }
}
