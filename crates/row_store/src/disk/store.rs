//! The handle of an open row store and its threads.

use super::compactor::Compactor;
use super::pace::Pace;
use super::readers::{self, JobBatch};
use super::tree::{Tree, Version, lock};
use super::writer::{Writer, WriterRequest};
use crate::{Checkpoint, Error, Job, JobResult, JobRunner, Snapshot, TableSize, WantedIndex};
use journal::{Disk, Marker, Stopwatch, Timings};
use lsm_tree::AbstractTree;
use protocol::{RowFormat, TableId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Disk space for a checkpoint: a fixed overhead, plus a multiple of the changed bytes for the new table and later
/// merges.
const SPACE_MIN: u64 = 8 << 20;
const SPACE_PER_BYTE: u64 = 4;

/// Free disk space, in bytes, needed to checkpoint `size` bytes of changes.
pub fn space_for_rows(size: u64) -> u64 {
    SPACE_MIN.saturating_add(size.saturating_mul(SPACE_PER_BYTE))
}

/// The settings of a [`RowStore`].
#[derive(Clone, Debug)]
pub struct RowOptions {
    /// Directory that holds the directory `rows` and the marker.
    pub dir: PathBuf,
    /// Identifies the cluster and node. A marker with a different owner is rejected.
    pub owner: [u8; 32],
    /// Size in bytes of the cache of file blocks, indexes and Bloom filters.
    pub block_cache_bytes: u64,
    /// Number of threads that serve cache misses.
    pub read_threads: usize,
    /// The pause between two passes of the scrub.
    pub scrub_period: Duration,
    /// The tree is merged into one run at this interval, so that its files lose all deleted and overwritten values.
    pub erase_period: Duration,
    /// Target size in bytes of the tables that a merge writes, except in large levels. The top level's size is a multiple of it.
    pub table_bytes: u64,
}

impl RowOptions {
    /// Defaults for this directory and node.
    pub fn new(dir: &Path, owner: [u8; 32]) -> Self {
        let scrub_period = Duration::from_secs(24 * 3600);
        Self {
            dir: dir.to_path_buf(),
            owner,
            block_cache_bytes: 16 << 20,
            read_threads: 4,
            scrub_period,
            erase_period: Duration::from_secs(24 * 3600),
            table_bytes: 64 << 20,
        }
    }

    /// Path of the row directory.
    pub fn rows_dir(&self) -> PathBuf {
        self.dir.join("rows")
    }

    /// The marker that records which journal position the rows cover.
    pub fn marker(&self) -> Marker {
        Marker::new(&self.dir, self.owner)
    }
}

/// The size of the files and the progress of the scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreStats {
    /// The live data before compression.
    pub live: TableSize,
    /// The size of the table files in bytes.
    pub file_bytes: u64,
    /// The number of table files.
    pub files: usize,
    /// The memory of the files' top-level indexes in bytes, which no cache limits.
    pub index_bytes: u64,
    /// The memory of the cache of file blocks in bytes.
    pub block_cache_bytes: u64,
    /// The number of level-0 runs, which wait for a merge.
    pub runs: usize,
    /// Bytes of keys and values that merges have written since the start, before compression.
    pub merged_bytes: u64,
    /// The most of them that one merge has written.
    pub largest_merge_bytes: u64,
    /// Bytes that the scrub has verified since the start.
    pub scrubbed_bytes: u64,
    /// No file holds a value that was replaced longer ago than this.
    pub since_erasure: Duration,
}

/// What the handle and the threads share.
pub(crate) struct Shared {
    pub(crate) tree: Tree,
    pub(crate) format: Arc<dyn RowFormat>,
    pub(crate) options: RowOptions,
    pub(crate) disk: Arc<dyn Disk>,
    /// Whether leveled merges, which soon reduce the level-0 runs, are running.
    pub(crate) is_merging_runs: AtomicBool,
    /// Whether the rewrite of a file runs, or waits for the end of a checkpoint.
    pub(crate) is_reclaiming: AtomicBool,
    /// Dropped tables that a full merge has removed from all files.
    pub(crate) erased: Mutex<BTreeSet<TableId>>,
    /// No file holds a value that was replaced before this time.
    pub(crate) erased_at: Mutex<SystemTime>,
    pub(crate) scrubbed_bytes: AtomicU64,
    /// See [`RowStore::erased_steps`].
    pub(crate) erased_steps: AtomicU64,
    compactor: SyncSender<()>,
    /// One for each reader thread, and a last one for trial reads.
    reads: Vec<Stopwatch>,
    is_trying: AtomicBool,
}

impl Shared {
    /// A disk whose free space cannot be queried counts as full.
    fn free(&self) -> u64 {
        self.disk.free(&self.options.dir).unwrap_or(0)
    }

    pub(crate) fn has_space(&self, size: u64) -> bool {
        self.free() >= space_for_rows(size)
    }

    /// Whether a merge that writes `size` bytes leaves space for a small checkpoint.
    pub(crate) fn can_merge(&self, size: u64) -> bool {
        self.free() >= space_for_rows(0).saturating_add(size)
    }

    /// Disables all writes, unless the step that failed can be retried.
    pub(crate) fn note_failure(&self, error: &Error) {
        if !error.is_disk_full() && !matches!(error, Error::Stopped(_)) {
            self.tree.fail(error);
        }
    }

    pub(crate) fn wake_compactor(&self) {
        // A full channel already holds a wake-up.
        let _ = self.compactor.try_send(());
    }
}

/// An open row store. Dropping it finishes the queued checkpoint, aborts merges and waits for its threads.
pub struct RowStore {
    shared: Arc<Shared>,
    /// `None` once the threads are told to stop.
    queues: Option<(Sender<WriterRequest>, crossbeam_channel::Sender<JobBatch>)>,
    threads: Vec<JoinHandle<()>>,
}

impl RowStore {
    /// Opens or creates the row store, migrates it if the first release wrote it, and starts its threads. Check the
    /// directory with [`super::Tables::read`] first.
    pub fn open(options: &RowOptions, format: Arc<dyn RowFormat>, disk: Arc<dyn Disk>) -> Result<Self, Error> {
        disk.make_dir(&options.dir).map_err(Error::io("create", &options.dir))?;
        // The first release must refuse the directory before it holds anything in a newer format.
        options.marker().upgrade(&*disk)?;
        let tree = Tree::open(&options.rows_dir(), options.block_cache_bytes, options.table_bytes)?;
        // A restart must not postpone the next erasure.
        let oldest = tree.current().tables.iter().map(|file| *file.metadata.created_at).min();
        let erased_at = oldest.map_or_else(SystemTime::now, |nanos| UNIX_EPOCH + Duration::from_nanos_u128(nanos));
        let (compactor, wake) = mpsc::sync_channel(1);
        let shared = Arc::new(Shared {
            tree,
            format,
            options: options.clone(),
            disk,
            is_merging_runs: AtomicBool::new(false),
            is_reclaiming: AtomicBool::new(false),
            erased: Mutex::default(),
            erased_at: Mutex::new(erased_at),
            scrubbed_bytes: AtomicU64::new(0),
            erased_steps: AtomicU64::new(0),
            compactor,
            is_trying: AtomicBool::new(false),
            reads: (0..=options.read_threads).map(|_| Stopwatch::default()).collect(),
        });
        shared.migrate()?;
        let (requests, inbox) = mpsc::channel();
        let (batches, queue) = crossbeam_channel::unbounded();
        let mut store = Self { shared, queues: Some((requests, batches)), threads: Vec::new() };
        store.spawn("rows-writer", move |shared| Writer::new(shared).run(&inbox))?;
        store.spawn("rows-compactor", move |shared| Compactor::new(shared).run(&wake))?;

        for index in 0..store.shared.options.read_threads {
            let queue = queue.clone();
            store.spawn("rows-reader", move |shared| readers::run(&shared, &queue, &shared.reads[index]))?;
        }
        Ok(store)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce(Arc<Shared>) + Send + 'static) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || work(shared));
        self.threads.push(thread.map_err(Error::io("start a thread for", &self.shared.options.dir))?);
        Ok(())
    }

    /// Reports the large rows that are stored from now on. Only the first call has an effect.
    pub fn report_to(&self, sizes: crate::RowSizes) {
        self.shared.tree.sizes.get_or_init(|| sizes);
    }

    /// Flushes a checkpoint, writes the marker, and calls `done` on another thread. The journal must be durable up to
    /// the last write in its buffers. After a [full disk](Error::is_disk_full) the same checkpoint can be retried.
    pub fn checkpoint(&self, checkpoint: Checkpoint, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        self.checkpoint_at_pace(checkpoint, Box::new(|_| 1.0), done);
    }

    /// Like [`Self::checkpoint`], but pauses while it is ahead of `pace`, unless other background work waits.
    pub fn checkpoint_at_pace(
        &self,
        checkpoint: Checkpoint,
        pace: Pace,
        done: impl FnOnce(Result<(), Error>) + Send + 'static,
    ) {
        self.send(WriterRequest::Checkpoint(checkpoint, pace, Box::new(done)));
    }

    /// Runs `eraser` in the background and then calls `done`, which is dropped instead if it fails or is stopped.
    pub fn erase(&self, eraser: crate::Eraser, done: impl FnOnce() + Send + 'static) {
        self.send(WriterRequest::Erase(Some((eraser, Box::new(done)))));
    }

    /// Runs `trimmer` in the background, and calls `done` once it has finished. After a failure `done` is dropped.
    pub fn trim(&self, trimmer: crate::Trimmer, done: impl FnOnce() + Send + 'static) {
        self.send(WriterRequest::Trim((trimmer, Box::new(done))));
    }

    /// The steps in which erasers have removed rows since the store was opened.
    pub fn erased_steps(&self) -> u64 {
        self.shared.erased_steps.load(Ordering::Relaxed)
    }

    /// Stops the running eraser before any later checkpoint is flushed.
    pub fn stop_erasing(&self) {
        self.send(WriterRequest::Erase(None));
    }

    /// Removes the tables for which `is_gone` holds, now or once they are flushed. No transaction may read them again.
    pub fn drop_tables(&self, is_gone: Arc<dyn Fn(TableId) -> bool + Send + Sync>) {
        self.send(WriterRequest::DropTables(is_gone));
    }

    /// Builds those of these indexes that the tree lacks, in the background. [`Self::drop_tables`] removes indexes too.
    pub fn want_indexes(&self, indexes: Vec<WantedIndex>) {
        self.send(WriterRequest::WantIndexes(indexes));
    }

    fn send(&self, request: WriterRequest) {
        if let Some((requests, _)) = &self.queues {
            // The thread ends only when this handle is dropped.
            let _ = requests.send(request);
        }
    }

    /// The times of the partition reads that have missed the cache.
    pub fn read_timings(&self) -> Timings {
        readers::timings(&self.shared.reads)
    }

    /// Adds a read for which no client waits to [`Self::read_timings`], unless one is in flight.
    pub fn start_trial_read(&self, random: u64) {
        if self.shared.is_trying.swap(true, Ordering::Relaxed) {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let read = move |_: Vec<JobResult>| {
            readers::read_any_block(&shared, random, &shared.reads[shared.options.read_threads]);
            shared.is_trying.store(false, Ordering::Relaxed);
        };
        self.run(Vec::new(), Box::new(read));
    }

    /// Whether the disk has enough free space for `size` bytes of changes.
    pub fn has_space(&self, size: u64) -> bool {
        self.shared.has_space(size)
    }

    /// Free disk space, in bytes, needed for `size` bytes of changes and for merging the existing tables.
    pub fn space_needed(&self, size: u64) -> u64 {
        space_for_rows(size).saturating_add(self.merge_space())
    }

    /// Free disk space, in bytes, needed for merging the existing tables.
    pub fn merge_space(&self) -> u64 {
        self.shared.tree.current().merge_space(self.shared.options.table_bytes)
    }

    /// Fails if a read, write or scrub has failed. The node must then stop.
    pub fn check(&self) -> Result<(), Error> {
        self.shared.tree.check()
    }

    /// The size of the files and the progress of the scrub.
    pub fn stats(&self) -> StoreStats {
        let tree = &self.shared.tree;
        let Version { tables, summary, .. } = tree.current();
        StoreStats {
            live: summary.total(),
            file_bytes: tables.size(),
            files: tables.iter().count(),
            index_bytes: tables.index_bytes(),
            block_cache_bytes: tree.lsm.tree_config().cache.size(),
            runs: tables.new_runs,
            merged_bytes: tree.control.merged_bytes.load(Ordering::Relaxed),
            largest_merge_bytes: tree.control.largest_merge_bytes.load(Ordering::Relaxed),
            scrubbed_bytes: self.shared.scrubbed_bytes.load(Ordering::Relaxed),
            since_erasure: lock(&self.shared.erased_at).elapsed().unwrap_or_default(),
        }
    }

    /// The stored data of each table and index, without the write buffers.
    pub fn table_sizes(&self) -> BTreeMap<TableId, TableSize> {
        self.shared.tree.current().summary.tables.clone()
    }

    /// The [`crate::StoredIndex::percent`] of each index whose build has begun.
    pub fn index_progress(&self) -> BTreeMap<TableId, u8> {
        self.shared.tree.current().summary.indexes.iter().map(|(id, index)| (*id, index.percent())).collect()
    }

    /// The live data of one table.
    pub fn table_size(&self, table: TableId) -> TableSize {
        self.shared.tree.current().summary.tables.get(&table).copied().unwrap_or_default()
    }

    /// Aborts the running merge and starts no other background work. Checkpoints and reads continue.
    pub fn stop_background_work(&self) {
        self.shared.tree.stop_merges();
        self.shared.wake_compactor();
    }
}

impl JobRunner for RowStore {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        self.shared.tree.current().tables
    }

    fn run(&self, jobs: Vec<Job>, done: Box<dyn FnOnce(Vec<JobResult>) + Send>) {
        if let Some((_, batches)) = &self.queues {
            // The threads end only when this handle is dropped.
            let _ = batches.send((jobs, std::time::Instant::now(), done));
        }
    }
}

impl Drop for RowStore {
    fn drop(&mut self) {
        self.stop_background_work();
        self.queues = None;
        for thread in self.threads.drain(..) {
            // A panic has already been reported.
            let _ = thread.join();
        }
    }
}
