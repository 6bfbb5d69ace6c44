//! The writable LSM tree. Sorted changes go straight into new tables, which a new version of the tree adds atomically.

use super::blocks::Blocks;
use super::code_cache::CodeCache;
use super::levels::{BLOCK_BYTES, LEVEL_FILES};
use super::long_key::{shorten, sort_groups};
use super::manifest::{live_tables, table_dir_entries};
use super::merge_filter::{MergeControl, MergeFilters};
use super::pieces;
use super::quarantine::move_stray_files;
use super::tables::{OPEN_FILES_MAX, SUSPECT, Tables};
use crate::{Change, Error, RowSizes, Snapshot, Summary, key};
use journal::DirLock;
use lsm_tree::config::{BlockSizePolicy, CompressionPolicy, PinningPolicy};
use lsm_tree::table::Writer;
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, Config, DescriptorTable, InternalValue, SeqNo,
    SequenceNumberCounter, Table, ValueType,
};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak};

/// Limit on level-0 runs while they cannot be merged. lsm-tree stores their count in one byte.
const RUNS_MAX: usize = 200;

/// Locks a mutex. A panic aborts the node, so poisoning needs no handling.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The current version of the tree.
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) tables: Arc<Tables>,
    pub(crate) summary: Arc<Summary>,
    /// Whether the files have [`pieces`], which the summary does not count as keys.
    pub(crate) has_pieces: bool,
}

pub(crate) struct Tree {
    pub(crate) dir: PathBuf,
    pub(crate) lsm: AnyTree,
    /// Target size of the tables that a merge writes, except in large levels.
    pub(crate) table_bytes: u64,
    /// [`LEVEL_FILES`], unless a test has scaled it down.
    pub(crate) level_files: u64,
    seqno: SequenceNumberCounter,
    current: Mutex<Version>,
    /// The number of the last checkpoint, and the snapshots that may be in use. Held while a version is installed.
    published: Mutex<(u64, Vec<Weak<Tables>>)>,
    /// Held shared while table files are written, and exclusively when no other write may run.
    writing: RwLock<()>,
    pub(crate) control: Arc<MergeControl>,
    pub(crate) sizes: OnceLock<RowSizes>,
    /// The codes of vectors, which may take as much memory as the cache of blocks.
    codes: Arc<CodeCache>,
    /// The first failure. After a failed fsync a later one proves nothing, so it disables all writes.
    failure: OnceLock<String>,
    _lock: DirLock,
}

impl Tree {
    /// `summary` for a write that adds index keys. The limit needs the same cluster version as values in pieces.
    pub(crate) fn with_term_limit(&self, summary: &Summary) -> Summary {
        Summary { limits_terms: self.sizes.get().is_some(), ..summary.clone() }
    }

    /// Opens or creates the directory. Check it with [`Tables::read`] first, because lsm-tree trusts its metadata.
    pub(crate) fn open(dir: &Path, cache_bytes: u64, table_bytes: u64) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let mut dir_lock = DirLock::acquire(dir)?;
        // lsm-tree deletes the tables that its metadata does not list, so the metadata must be intact.
        live_tables(dir)?;
        dir_lock.record_pid();
        move_stray_files(dir)?;
        // Opening deletes the files of older versions, so the current version must be durable first.
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(Error::io("sync", dir))?;
        // The file is usually absent. If it stays, the next start only takes longer.
        let _ = fs::remove_file(dir.join(SUSPECT));
        let seqno = SequenceNumberCounter::default();
        let control = Arc::new(MergeControl::default());
        let descriptors = Arc::new(DescriptorTable::new(OPEN_FILES_MAX));
        // Partitioned and unpinned, the indexes and Bloom filters take most of their memory from the block cache.
        let lsm = Config::new(dir, seqno.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes(cache_bytes)))
            .use_descriptor_table(Some(Arc::clone(&descriptors)))
            .data_block_size_policy(BlockSizePolicy::new(BLOCK_BYTES))
            .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
            .index_block_partitioning_policy(PinningPolicy::all(true))
            .filter_block_partitioning_policy(PinningPolicy::all(true))
            .index_block_pinning_policy(PinningPolicy::disabled())
            .filter_block_pinning_policy(PinningPolicy::disabled())
            .with_compaction_filter_factory(Some(Arc::new(MergeFilters(Arc::clone(&control)))))
            .open()
            .map_err(Error::tree(dir))?;
        seqno.set(lsm.get_highest_seqno().map_or(0, |last| last + 1));
        let current = Mutex::new(Version {
            tables: Arc::new(Tables::new(dir, Vec::new(), Blocks::new(lsm.id(), descriptors), 0)),
            summary: Arc::default(),
            has_pieces: false,
        });
        let tree = Self {
            dir: dir.to_path_buf(),
            lsm,
            table_bytes,
            level_files: LEVEL_FILES,
            seqno,
            current,
            published: Mutex::default(),
            writing: RwLock::default(),
            control,
            sizes: OnceLock::new(),
            codes: Arc::new(CodeCache::new(cache_bytes as usize)),
            failure: OnceLock::new(),
            _lock: dir_lock,
        };
        tree.publish(&mut lock(&tree.published))?;
        Ok(tree)
    }

    pub(crate) fn current(&self) -> Version {
        lock(&self.current).clone()
    }

    /// The number of level-0 runs.
    pub(crate) fn new_runs(&self) -> usize {
        self.lsm.l0_run_count()
    }

    /// Whether a merge has chosen its tables and is writing.
    pub(crate) fn is_merging(&self) -> bool {
        self.control.running.load(Ordering::Acquire) > 0
    }

    /// A sequence number above those of all stored entries.
    pub(crate) fn next_seqno(&self) -> SeqNo {
        self.seqno.next()
    }

    /// The tables of lsm-tree's latest version, which is ahead of the current one after a step that a full disk has ended.
    pub(crate) fn latest_tables(&self, checkpoint: u64) -> Tables {
        let version = self.lsm.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter()).map(|run| run.to_vec()).collect();
        let mut tables = self.current().tables.successor(runs, checkpoint);
        tables.new_runs = version.l0().run_count();
        tables.codes = Some(Arc::clone(&self.codes));
        tables
    }

    /// Makes lsm-tree's latest version the current one.
    fn publish(&self, (checkpoint, snapshots): &mut (u64, Vec<Weak<Tables>>)) -> Result<(), Error> {
        let tables = Arc::new(self.latest_tables(*checkpoint));
        let summary = tables.summary()?;
        snapshots.retain(|snapshot| snapshot.strong_count() > 0);
        snapshots.push(Arc::downgrade(&tables));
        lock(&self.control.dropped).clone_from(&summary.dropped);
        if let Some(sizes) = self.sizes.get() {
            sizes.on_dropped(&summary.dropped);
        }
        self.codes.retain(&tables.iter().map(Table::id).collect());
        let has_pieces = tables.has_had(&[key::PIECE])?;
        // Dropping the old version may delete files, so it must outlive the lock.
        let old = std::mem::replace(&mut *lock(&self.current), Version { tables, summary, has_pieces });
        drop(old);
        Ok(())
    }

    /// Stores sorted changes atomically and durably, as checkpoint number `checkpoint` if there is one. Only one thread
    /// may call this.
    pub(crate) fn write(
        &self,
        changes: impl Iterator<Item = Result<Change, Error>>,
        checkpoint: Option<u64>,
    ) -> Result<(), Error> {
        self.guard(false, || {
            if self.new_runs() >= RUNS_MAX {
                return Err(Error::io("merge the tables in", &self.dir)(io::ErrorKind::StorageFull.into()));
            }
            let sizes = self.sizes.get();
            let report = sizes.map(|sizes| sizes.of_write(checkpoint.is_some()));
            let changes = changes.inspect(|change| {
                if let (Some(report), Ok(change)) = (&report, change) {
                    report(change);
                }
            });
            let before = self.current().tables;
            let changes = pieces::split(&before, sizes.is_some(), changes);
            let shortened = changes.map(|change| {
                change.map(|(key, value)| match shorten(&key) {
                    Some((short, rest)) => (short.into(), value.map(|value| [&rest[..], &value].concat().into())),
                    None => (key, value),
                })
            });
            let seqno = self.seqno.next();
            let mut cause = None;
            let entries = sort_groups(shortened, false).map(|change| match change {
                Ok((key, Some(value))) => {
                    Ok(InternalValue::from_components(&key[..], &value[..], seqno, ValueType::Value))
                }
                Ok((key, None)) => Ok(InternalValue::new_tombstone(&key[..], seqno)),
                Err(error) => {
                    cause = Some(error);
                    Err(lsm_tree::Error::Unrecoverable)
                }
            });
            let written = self.lsm.flush_to_tables(entries);
            let written = written.map_err(|error| cause.unwrap_or_else(|| Error::tree(&self.dir)(error)))?;
            let (tables, _) = written.unwrap_or_default();
            // The lock keeps a merge from publishing these tables under the previous checkpoint's number. A read would
            // then merge the sealed buffer in again, with rows whose tombstones the flush has purged.
            let mut published = lock(&self.published);
            self.lsm.register_tables(&tables, None, None, &[], SeqNo::MAX).map_err(Error::tree(&self.dir))?;
            if let Some(checkpoint) = checkpoint {
                published.0 = checkpoint;
            }
            self.publish(&mut published)
        })
    }

    /// Writes sorted entries durably into one table for level 0. lsm-tree's flush would start another after 64 MiB.
    pub(crate) fn write_table(
        &self,
        entries: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
    ) -> lsm_tree::Result<Option<Table>> {
        let config = self.lsm.tree_config();
        let id = self.lsm.get_next_table_id();
        let path = config.path.join(format!("tables/{id}"));
        let mut writer = Writer::new(path.clone(), id, 0)?
            .use_data_block_compression(CompressionType::Lz4)
            .use_partitioned_index()
            .use_partitioned_filter();
        for entry in entries {
            writer.write(entry?)?;
        }
        let Some((_, checksum)) = writer.finish()? else { return Ok(None) };
        let global_seqno = 0;
        let cache = Arc::clone(&config.cache);
        let files = config.descriptor_table.clone();
        let pin = false;
        Table::recover(path, checksum, global_seqno, self.lsm.id(), cache, files, pin, pin).map(Some)
    }

    /// Runs one of lsm-tree's compactions, if `is_exclusive` without concurrent writes. Returns whether it changed the
    /// tree. Snapshots hold their own tables, so it may discard all overwritten values.
    pub(crate) fn compact(
        &self,
        is_exclusive: bool,
        run: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>,
    ) -> Result<bool, Error> {
        self.guard(is_exclusive, || {
            if is_exclusive {
                self.slow_merges(false);
            }
            let before = self.lsm.current_version().id();
            let done = run(&self.lsm).map_err(Error::tree(&self.dir));
            if self.is_stopping() {
                return Err(Error::Stopped("the row store is closing".to_owned()));
            }
            done?;
            if self.lsm.current_version().id() == before {
                return Ok(false);
            }
            // `drop_range` keeps the earlier versions, and with them the files.
            self.lsm.get_version_history_lock().maintenance(&self.dir, SeqNo::MAX).map_err(Error::tree(&self.dir))?;
            self.publish(&mut lock(&self.published)).map(|()| true)
        })
    }

    /// Runs a step that writes files. On a full disk its partial output is deleted and it can be retried.
    fn guard<T>(&self, is_exclusive: bool, step: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        self.check()?;
        let result = {
            let _shared = (!is_exclusive).then(|| self.writing.read());
            let _exclusive = is_exclusive.then(|| self.writing.write());
            step()
        };
        match &result {
            Err(error) if error.is_disk_full() => self.delete_orphans().inspect_err(|error| self.fail(error))?,
            Err(Error::Stopped(_)) | Ok(_) => {}
            Err(error) => self.fail(error),
        }
        result
    }

    /// Deletes the table files that neither a version on disk or in memory nor a snapshot uses.
    fn delete_orphans(&self) -> Result<(), Error> {
        let _exclusive = self.writing.write();
        let name = |path: &Path| path.file_name().map(ToOwned::to_owned);
        let mut used: BTreeSet<_> = live_tables(&self.dir)?.iter().map(|table| name(&table.path)).collect();
        used.extend(self.lsm.current_version().iter_tables().map(|table| name(&table.path)));
        for snapshot in lock(&self.published).1.iter().filter_map(Weak::upgrade) {
            used.extend(snapshot.iter().map(|table| name(&table.path)));
        }
        let is_table =
            |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().parse::<u64>().is_ok());
        for orphan in
            table_dir_entries(&self.dir)?.into_iter().filter(|path| is_table(path) && !used.contains(&name(path)))
        {
            // The next start deletes a file that stays.
            let _ = fs::remove_file(orphan);
        }
        Ok(())
    }

    /// Records a failure, which disables all later writes. If the files may be damaged, the next start verifies them.
    pub(crate) fn fail(&self, error: &Error) {
        if matches!(error, Error::Damaged { .. } | Error::Io { .. }) {
            // If this fails too, the damage is found again by a read or the scrub.
            let _ = File::create(self.dir.join(SUSPECT));
        }
        self.failure.get_or_init(|| error.fatal_message());
    }

    /// Fails if a read, write or scrub has failed.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.failure.get().map_or(Ok(()), |failure| Err(Error::Stopped(failure.clone())))
    }

    /// Aborts the running merge and all later ones.
    pub(crate) fn stop_merges(&self) {
        self.control.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn slow_merges(&self, is_slow: bool) {
        self.control.pace.set_slow(is_slow);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.control.is_stopping.load(Ordering::Relaxed)
    }
}
