//! Rows on disk: a checkpoint that stands for what the log has given up.
//!
//! They lie in an LSM tree (lsm-tree) without a log of its own: what counts is written as tables, and a version of the tree names them all
//! or none. `docs/decisions.md` says what was here before.

use crate::long_key::shorten;
use crate::quarantine::move_stray_files;
use crate::row_manifest::live_tables;
use crate::{DirLock, Error, Lsn};
use lsm_tree::compaction::Leveled;
use lsm_tree::config::FilterPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, SeqNo, SequenceNumberCounter};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Key of the position up to which the rows hold; those of rows are longer.
pub(crate) const POSITION: [u8; 1] = [0];

/// New tables that lie side by side before they are merged with all the others.
const TABLES: u8 = 16;
/// The most of them that there may be while the disk has no room to merge them: a version of the tree counts to 255.
const TABLES_MAX: usize = 200;

/// What is merged is cut into tables of this size. *Units*: bytes.
const TABLE_SIZE: u64 = 64 << 20;

/// The largest merge: the tree's first level of 1 GiB, and what lies above and below it. *Units*: bytes.
const MERGE_MAX: u64 = 4 << 30;

/// What a row takes beside its key and value, about. *Units*: bytes.
pub(crate) const ENTRY_COST: usize = 16;

/// A row as it is to be, in the caller's encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// Sorts as bytes.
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

/// What a merge of all tables will leave. *Units*: bytes.
#[derive(Default)]
struct Extent {
    /// All rows, when they were last read or merged.
    whole: AtomicU64,
    /// Changes since; some may have replaced others.
    since: AtomicU64,
}

impl Extent {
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
    /// Of the next change.
    next: SequenceNumberCounter,
    extent: Arc<Extent>,
    _lock: Arc<DirLock>,
}

impl Rows {
    /// Opens or creates the directory with a cache of this many bytes.
    ///
    /// After an unclean stop run [`probe`](crate::probe) in a child process first: a library that panics on damage ends its process.
    ///
    /// # Errors
    /// `Rows`, `Locked`, `Io`.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let mut lock = DirLock::acquire(dir)?;
        // lsm-tree deletes the tables that its metadata does not list, so the metadata must be intact.
        live_tables(dir)?;
        lock.record_pid();
        move_stray_files(dir)?;
        // opening removes what an older version named: that the newest counts must be certain by then
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io("sync", dir))?;
        let next = SequenceNumberCounter::default();
        let config = Config::new(dir, next.clone(), SequenceNumberCounter::default());
        let config = config.use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)));
        // rows are read all together, and never looked for
        let tree = config.filter_policy(FilterPolicy::disabled()).open();
        let tree = tree.map_err(Error::rows(dir))?;
        next.set(tree.get_highest_seqno().map_or(0, |last| last + 1));
        Ok(Self { dir: dir.to_path_buf(), tree, next, extent: Arc::default(), _lock: Arc::new(lock) })
    }

    /// Applies changes in order, in memory only until [`sync`](Self::sync). Keys are longer than one byte.
    pub fn apply(&self, changes: &[RowChange]) {
        let bytes: u64 = changes.iter().map(|change| (change.size() + ENTRY_COST) as u64).sum();
        self.extent.since.fetch_add(bytes, Ordering::Relaxed);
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
        self.extent.set(bytes, 0);
    }

    /// Writes down behind the rows up to which journal position they hold.
    ///
    /// Why here as well as in the marker: whoever puts an older directory in the place of this one is found out.
    pub(crate) fn set_position(&self, position: Lsn) {
        self.tree.insert(POSITION, position.0.to_be_bytes(), self.next.next());
    }

    /// Makes all applied changes durable, as a table of their own.
    ///
    /// # Errors
    /// `Rows`; final, as with any failed fsync, unless the disk was only full.
    pub fn sync(&self) -> Result<(), Error> {
        if self.tree.l0_run_count() >= TABLES_MAX {
            return Err(Error::io("merge the tables in", &self.dir)(io::ErrorKind::StorageFull.into()));
        }
        self.tree.rotate_memtable();
        // nobody reads what was true before
        self.tree.flush(&self.tree.get_flush_lock(), SeqNo::MAX).map_err(Error::rows(&self.dir))?;
        Ok(())
    }

    /// Whether it is time to [`merge`](Self::merge).
    pub fn is_crowded(&self) -> bool {
        self.tree.l0_run_count() >= TABLES.into()
    }

    /// Merges tables, for which the disk must have as much room as they take.
    ///
    /// # Errors
    /// Those of [`sync`](Self::sync).
    pub fn merge(&self) -> Result<(), Error> {
        let way = Arc::new(Leveled::default().with_l0_threshold(TABLES));
        self.tree.compact(way, SeqNo::MAX).map_err(Error::rows(&self.dir))
    }

    /// Makes all tables one, for which the disk must have as much room as the rows take.
    ///
    /// # Errors
    /// Those of [`sync`](Self::sync).
    pub fn merge_all(&self) -> Result<(), Error> {
        self.tree.major_compact(TABLE_SIZE, SeqNo::MAX).map_err(Error::rows(&self.dir))?;
        // what is only in memory as yet was not merged
        self.extent.set(self.size_on_disk(), self.tree.active_memtable().size());
        Ok(())
    }

    /// What a merge may write before it gives anything back: the tree takes larger ones apart. *Units*: bytes.
    pub(crate) fn merge_room(&self) -> u64 {
        let Extent { whole, since } = &*self.extent;
        let rows = whole.load(Ordering::Relaxed) + since.load(Ordering::Relaxed);
        self.size_on_disk().min(rows).min(MERGE_MAX)
    }

    /// Whether all tables in one would be smaller by a quarter, as far as can be known.
    pub(crate) fn has_grown(&self) -> bool {
        let (size, whole) = (self.size_on_disk(), self.extent.whole.load(Ordering::Relaxed));
        size <= MERGE_MAX && size.saturating_sub(whole) > size / 4
    }

    /// Size of the directory's tables, in bytes.
    pub fn size_on_disk(&self) -> u64 {
        self.tree.disk_space()
    }
}
