//! The thread that merges table files, deletes those of dropped tables, builds their filters and runs the scrub.
//!
//! A small tree sheds its garbage in one merge. A large one does so [file by file](super::reclaim), between other merges.
//! Both are merged as a whole once in each erase period.

use super::levels::{LAST_LEVEL_FACTOR, LEVEL_FILES, RUNS, merge_down, merge_levels};
use super::partition_filter;
use super::reclaim::Reclaimer;
use super::scrub::Scrub;
use super::store::Shared;
use super::tree::{Tree, Version, lock};
use crate::{Error, key};
use lsm_tree::compaction::PullDown;
use lsm_tree::{AbstractTree, SeqNo};
use protocol::TableId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, SystemTime};

/// Interval between checks for work while nothing is written.
const IDLE: Duration = Duration::from_secs(1);

/// Level-0 runs are merged with each other, instead of rewriting the next level for them, while they have at most the size of
/// a table or of the tree divided by this.
const SMALL_RUNS_SHARE: u64 = 8;

/// Garbage is freed when it exceeds this many bytes and the size of the files divided by `GARBAGE_SHARE`.
const GARBAGE_MIN: u64 = 256 << 10;
const GARBAGE_SHARE: u64 = 3;

/// Bytes that a table file needs per key besides the key and value.
const KEY_OVERHEAD: u64 = 12;

/// A tree is small if it has at most the size of this many tables. A leveled merge is rarely larger.
const SMALL_TREE_TABLES: u64 = 64;

/// No tree above the size of this many tables is erased. It needs larger files than a merge of whole levels writes.
const ERASED_TREE_TABLES: u64 = LAST_LEVEL_FACTOR * LEVEL_FILES;

/// A leveled merge usually takes at most this many files.
const MERGE_FILES: u64 = 12;

/// The filters of partitions get as much memory as the cache of blocks divided by this.
const FILTER_SHARE: u64 = 2;

impl Version {
    /// An upper estimate of the files' size in bytes after a full merge.
    pub(crate) fn live_size(&self) -> u64 {
        let live = self.summary.total();
        self.tables.size().min(live.bytes + live.keys * KEY_OVERHEAD)
    }

    /// Bytes that a leveled merge may write before it frees any space.
    pub(crate) fn merge_space(&self, table_bytes: u64) -> u64 {
        let largest_merge = (SMALL_TREE_TABLES * table_bytes).max(MERGE_FILES * self.tables.largest_file());
        self.live_size().min(largest_merge)
    }

    /// Estimated bytes that a full merge would free. Compression hides garbage from the sizes, so the number of keys
    /// gives a second estimate.
    pub(crate) fn garbage(&self) -> u64 {
        let size = self.tables.size();
        let stored_keys: u64 = self.tables.iter().map(|table| table.metadata.item_count).sum();
        let live = self.summary.total();
        let live_pieces = if self.has_pieces { live.bytes / super::pieces::BYTES_PER_PIECE_MIN } else { 0 };
        let dead_keys = stored_keys.saturating_sub(live.keys + live_pieces);
        let by_keys = u128::from(size) * u128::from(dead_keys) / u128::from(stored_keys.max(1));
        (size - self.live_size()).max(by_keys as u64)
    }

    /// Whether it is time to free the garbage, of which `residue` bytes are known to stay.
    pub(crate) fn has_much_garbage(&self, residue: u64) -> bool {
        let size = self.tables.size().saturating_sub(residue);
        self.garbage().saturating_sub(residue) > GARBAGE_MIN.max(size / GARBAGE_SHARE)
    }
}

/// Merges all tables into one run.
pub(crate) fn merge_all(tree: &Tree) -> Result<bool, Error> {
    tree.compact(false, |lsm| lsm.major_compact(tree.table_bytes, SeqNo::MAX))
}

pub(crate) struct Compactor {
    shared: Arc<Shared>,
    scrub: Scrub,
    reclaimer: Reclaimer,
    /// The dropped tables whose own files have been deleted.
    cleared: BTreeSet<TableId>,
    /// What the last full merge left of the estimated garbage, which is the error of the estimate.
    residue: u64,
}

impl Compactor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let scrub = Scrub::new(shared.options.scrub_period);
        Self { shared, scrub, reclaimer: Reclaimer::default(), cleared: BTreeSet::new(), residue: 0 }
    }

    pub(crate) fn run(mut self, wake: &Receiver<()>) {
        while !self.shared.tree.is_stopping() {
            let merged = self.merge();
            if !matches!(merged, Ok(true)) {
                self.shared.is_merging_runs.store(false, Ordering::Relaxed);
            }
            let merged = merged.and_then(|has_merged| Ok(self.reclaim(has_merged)? || has_merged));
            let filter_bytes = (self.shared.options.block_cache_bytes / FILTER_SHARE) as usize;
            let merged = merged
                .and_then(|has_work| Ok(partition_filter::build_next(&self.shared.tree, filter_bytes)? || has_work));
            let scrubbed = self.scrub.step(&self.shared.tree);
            if let Ok(bytes) = scrubbed {
                self.shared.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            let has_work = scrubbed.and(merged).unwrap_or_else(|error| {
                self.shared.note_failure(&error);
                false
            });
            if !has_work {
                // A timeout also means that it is time to check again.
                let _ = wake.recv_timeout(IDLE);
            }
        }
    }

    /// Performs one merge. Returns false if none was needed or there is no space for it.
    fn merge(&mut self) -> Result<bool, Error> {
        let tree = &self.shared.tree;
        let version = tree.current();
        let size = version.tables.size();
        let now = SystemTime::now();
        // If the clock was set back, the age is unknown.
        let age = now.duration_since(*lock(&self.shared.erased_at));
        let is_old = age.ok().is_none_or(|age| age >= self.shared.options.erase_period);
        let is_small = self.is_small(&version);
        let wants_full_merge = (is_old && size > 0) || (is_small && version.has_much_garbage(self.residue));
        let live_size = version.live_size();
        let merge_space = version.merge_space(tree.table_bytes);
        let summary = Arc::clone(&version.summary);
        // A snapshot would keep the replaced files on the disk.
        drop(version);
        self.cleared.retain(|table| summary.dropped.contains(table));
        if let Some(table) = summary.dropped.difference(&self.cleared).next().copied() {
            for prefix in [key::table_prefix(table), key::index_prefix(table), key::pieces_prefix(table)] {
                tree.compact(false, |lsm| lsm.drop_range::<&[u8], _>(key::with_prefix(&prefix).bounds()))?;
            }
            return Ok(self.cleared.insert(table));
        }
        // The journal refuses writes once only the space for a leveled merge is left, so a long merge stays clear of that.
        let margin = if is_small { 0 } else { 2 * merge_space };
        let may_merge_all = size <= ERASED_TREE_TABLES * tree.table_bytes && self.shared.can_merge(live_size + margin);
        if wants_full_merge && may_merge_all {
            if is_small {
                merge_all(tree)?;
            } else {
                self.shared.is_merging_runs.store(true, Ordering::Relaxed);
                merge_down(tree)?;
            }
            *lock(&self.shared.erased_at) = now;
            lock(&self.shared.erased).extend(&summary.dropped);
            self.residue = if tree.new_runs() == 0 { tree.current().garbage() } else { 0 };
            return Ok(true);
        }
        let new_bytes = tree.lsm.current_version().l0().size();
        let is_little = new_bytes <= tree.table_bytes.min(size) / SMALL_RUNS_SHARE;
        // Without space for leveled merges, the runs would pile up until no checkpoint could store a deletion.
        let is_starved = !self.shared.can_merge(merge_space);
        if tree.new_runs() >= RUNS.into() && (is_little || is_starved) && self.shared.can_merge(new_bytes) {
            // The result becomes the newest run, so no newer one may be added meanwhile.
            return tree.compact(true, |lsm| lsm.compact(Arc::new(PullDown(0, 0)), SeqNo::MAX));
        }
        if is_starved {
            return Ok(false);
        }
        self.shared.is_merging_runs.store(true, Ordering::Relaxed);
        merge_levels(tree)
    }

    fn is_small(&self, version: &Version) -> bool {
        version.tables.size() <= SMALL_TREE_TABLES * self.shared.tree.table_bytes
    }

    /// Frees the garbage of one file of a large tree. Returns false if there is none to free, or merges come first.
    fn reclaim(&mut self, has_merged: bool) -> Result<bool, Error> {
        let tree = &self.shared.tree;
        if self.is_small(&tree.current()) || (has_merged && tree.new_runs() >= RUNS.into()) {
            return Ok(false);
        }
        self.reclaimer.step(&self.shared)
    }
}
