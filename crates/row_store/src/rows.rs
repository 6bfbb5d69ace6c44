//! The rows of one command store: its write buffer and cache, in front of the node's stored tree.

use crate::cache::Cache;
use crate::cached_partition::{CachedPartition, MergeContext};
use crate::held::{HeldBudget, HeldValues};
use crate::job::{Captured, Miss};
use crate::large_rows::RowSizes;
use crate::layers::Layers;
use crate::pinned_read::PinnedRead;
use crate::pins::{PinBudget, Pins};
use crate::reader::{CacheReader, FillBudget};
use crate::resolved::BufferedPage;
use crate::{Buffer, Error, Job, JobResult, PageSource, Snapshot, fetch, inspect, list, range, version1};
use protocol::message::{
    EntriesCompared, EntriesFetched, FetchEntries, ReadOk, ReplyVerb, SnapshotId, SnapshotLoss, SnapshotReply,
};
use protocol::{
    Blob, Bytes, ChangeKey, Entry, EntryList, Hlc, Key, MemoryPartition, Micros, PinQuery, RowAnswer, RowFormat,
    RowQuery, Semantics, Size, Span, Timestamp, Token, UnknownFormat, invariant,
};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The most changes that are kept for a partition while it is read from the disk. An older read fills no cache.
const CHANGES_MAX: Size = Size::new("changes during a read", 4096, 1);

/// The most bytes of those changes. A row that is too large for the cache may be read from the disk without a pause.
const CHANGED_BYTES_MAX: usize = 256 << 10;

/// The most cache memory that one read of a partition fills with small rows, in bytes.
const FILL_MAX: usize = 1 << 20;

/// A read fills at most this divided by the number of reads from the disk, whose results may all wait for their store.
/// It may always fill [`FILL_MIN`].
const FILLS_SHARED: usize = 8 << 20;
const FILL_MIN: usize = 4 << 10;

/// The largest write whose entries' memory is kept for the next, in bytes.
const SPARE_WRITE_MAX: usize = 4096;

/// The settings of [`Rows`].
pub struct RowsConfig {
    /// Defines the entries.
    pub format: Arc<dyn RowFormat>,
    /// Performs the reads of transactions.
    pub semantics: Arc<dyn Semantics>,
    /// The store's part of the ring. The stored tree also holds the partitions of the node's other stores.
    pub tokens: RangeInclusive<Token>,
    /// The capacity of the cache in bytes.
    pub cache_bytes: usize,
}

/// The memory and counters of [`Rows`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RowsUsage {
    /// Memory of the buffer that takes writes, in bytes.
    pub active_bytes: usize,
    /// Memory of the buffer that is being flushed, in bytes.
    pub sealed_bytes: usize,
    /// Estimated size of both buffers on disk, in bytes.
    pub unwritten_bytes: u64,
    /// Partitions in both buffers.
    pub buffered_partitions: usize,
    /// Memory of the cache, in bytes.
    pub cache_bytes: usize,
    /// Partitions in the cache.
    pub cached_partitions: usize,
    /// Partition reads that the cache served.
    pub hits: u64,
    /// Partition reads that needed the disk.
    pub misses: u64,
    /// Whether the active buffer has changed a [full](crate::LargeRows::full) partition, which a checkpoint may relieve.
    pub wants_checkpoint: bool,
}

impl RowsUsage {
    /// Memory of the buffers and the cache, in bytes.
    pub fn memory(&self) -> usize {
        self.active_bytes + self.sealed_bytes + self.cache_bytes
    }

    /// Partitions in memory. One that is both buffered and cached counts twice.
    pub fn partitions(&self) -> usize {
        self.buffered_partitions + self.cached_partitions
    }
}

/// The state of a query after [`Rows::start`].
pub enum Started {
    /// The answer to a query that needed no read from the disk.
    Answered(RowAnswer),
    /// Run the job, and pass its result to [`Rows::finish`].
    Job(Box<Job>),
}

/// The recent changes to a partition that jobs are reading. They bring a job's fills up to date.
#[derive(Clone, Default)]
struct Loading {
    jobs: usize,
    /// The number of `changes[0]`, counted from the start of the first job.
    first: u64,
    changes: VecDeque<Entry>,
    /// The size of the values in `changes`.
    bytes: usize,
}

impl Loading {
    fn record(&mut self, entries: &[Entry]) {
        self.changes.extend(entries.iter().cloned());
        self.bytes += entries.iter().map(|(_, value)| value.len()).sum::<usize>();
        while (self.changes.len() > CHANGES_MAX.get() || self.bytes > CHANGED_BYTES_MAX)
            && let Some((_, value)) = self.changes.pop_front()
        {
            self.bytes -= value.len();
            self.first += 1;
        }
    }

    /// Keeps the running jobs from filling the cache.
    fn discard_fills(&mut self) {
        self.first += std::mem::take(&mut self.changes).len() as u64 + 1;
        self.bytes = 0;
    }
}

/// The rows of one command store. No method blocks on the disk, except those for startup and tests.
#[derive(Clone)]
pub struct Rows {
    config: Arc<RowsConfig>,
    active: Buffer,
    /// The buffer that is being flushed, with the number of its checkpoint.
    sealed: Option<(u64, Arc<Buffer>)>,
    cache: Cache,
    pins: Pins,
    held: HeldValues,
    /// The horizon of the last checkpoint.
    horizon: Hlc,
    loading: FxHashMap<Key, Loading>,
    /// The sum of the jobs in `loading`.
    loading_count: usize,
    spare: EntryList,
    sizes: Option<RowSizes>,
    wants_checkpoint: bool,
    hits: u64,
    misses: u64,
}

impl Rows {
    /// Creates an empty buffer and cache.
    pub fn new(config: RowsConfig) -> Self {
        let cache = Cache::new(config.cache_bytes);
        let config = Arc::new(config);
        Self {
            config,
            active: Buffer::default(),
            sealed: None,
            cache,
            pins: Pins::default(),
            held: HeldValues::within(Arc::new(HeldBudget::new(usize::MAX))),
            horizon: Hlc(0),
            loading: FxHashMap::default(),
            loading_count: 0,
            spare: EntryList::default(),
            sizes: None,
            wants_checkpoint: false,
            hits: 0,
            misses: 0,
        }
    }

    /// Reports the large rows in the buffers from now on.
    #[must_use]
    pub fn reporting_to(self, sizes: RowSizes) -> Self {
        Self { sizes: Some(sizes), ..self }
    }

    /// Limits the memory of the snapshots from now on.
    #[must_use]
    pub fn pinning_within(mut self, budget: Arc<PinBudget>) -> Self {
        self.pins.budget = Some(budget);
        self
    }

    /// Limits the memory of the large values that are held while other replicas fetch their pieces.
    #[must_use]
    pub fn holding_within(self, budget: Arc<HeldBudget>) -> Self {
        Self { held: HeldValues::within(budget), ..self }
    }

    /// Drops the held values whose receivers have stopped asking. Call it regularly, with the monotonic time.
    pub fn expire_held(&mut self, now: Micros) {
        self.held.expire(now);
    }

    /// The memory and the version of the files that the rows of a snapshot hold; `None` if they are not pinned.
    pub fn pinned(&self, id: SnapshotId) -> Option<(usize, Arc<dyn Snapshot>)> {
        Some((self.pins.bytes_of(id)?, Arc::clone(&self.pins.get(id)?.files)))
    }

    /// Applies the writes of a transaction that executes at `at`. After an error the node must stop.
    pub fn apply(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) -> Result<(), UnknownFormat> {
        if writes.len() > 1 {
            self.active.prefetch(writes.iter().map(|(key, _)| key));
            self.cache.prefetch(writes.iter().map(|(key, _)| key));
        }
        for (key, write) in writes {
            let mut list = std::mem::take(&mut self.spare);
            self.config.format.list_entries(key.table, at, write, &mut list)?;
            self.merge(key, list.as_slice())?;
            if !self.pins.is_empty() {
                self.pins.record(&*self.config.format, &self.active, at.hlc(), key, list.as_slice())?;
            }
            if let Some(kind) = self.config.format.captured_as(key.table, write) {
                self.active.add_change(ChangeKey::new(kind, at, key).encode(), write.clone());
            }
            if write.len() <= SPARE_WRITE_MAX {
                self.spare = list;
            }
        }
        Ok(())
    }

    /// Merges `entries` into the partition of `key`. After an error the node must stop.
    pub fn merge(&mut self, key: &Key, entries: &[Entry]) -> Result<(), UnknownFormat> {
        let format = &*self.config.format;
        if !self.pins.is_empty() {
            self.pins.preserve(&self.active, key);
        }
        for entry in entries {
            let bytes = self.active.merge_and_measure(format, key, entry)?;
            if let Some(sizes) = &mut self.sizes {
                self.wants_checkpoint |= sizes.on_buffered(key, &entry.0, bytes);
            }
        }
        let context = MergeContext { format, table: key.table, horizon: self.horizon };
        let scratch = self.active.scratch();
        let merge = |cached: &mut CachedPartition| {
            entries.iter().try_for_each(|entry| cached.merge_in_place(context, entry, scratch))
        };
        self.cache.update(key, merge).transpose()?;
        if let Some(loading) = self.loading.get_mut(key) {
            loading.record(entries);
        }
        Ok(())
    }

    /// Makes the next checkpoint drop the stored writes of an entry that executed below `floor`, before it merges the
    /// buffered ones. No transaction may read the partition until then.
    pub fn outdate(&mut self, key: &Key, name: &[u8], floor: Hlc) {
        self.active.outdate(key, name, floor);
        self.cache.update(key, |cached| *cached = CachedPartition::default());
        if let Some(loading) = self.loading.get_mut(key) {
            loading.discard_fills();
        }
    }

    /// Returns a function that reads one page of whole entries as they are now, purged at `horizon`. It blocks on the
    /// disk, and can run on any thread.
    pub fn pager(
        &self,
        fetch: FetchEntries,
        horizon: Hlc,
        snapshot: Arc<dyn Snapshot>,
    ) -> impl FnOnce() -> Result<EntriesFetched, Error> + Send + use<> {
        let source = self.page_source(&fetch, snapshot);
        move || crate::page_of(vec![source], &fetch, horizon)
    }

    /// Captures the current entries for [`crate::page_of`].
    pub fn page_source(&self, fetch: &FetchEntries, snapshot: Arc<dyn Snapshot>) -> PageSource {
        PageSource {
            config: Arc::clone(&self.config),
            sealed: self.sealed_above(&*snapshot).cloned(),
            active: fetch::Buffered::of(&self.active, fetch),
            snapshot,
        }
    }

    /// Starts a query. Its answer shows the rows as they are now. `snapshot` returns the current stored tree.
    pub fn start(&mut self, mut query: RowQuery, snapshot: impl FnOnce() -> Arc<dyn Snapshot>) -> Started {
        let mut captured = Captured::default();
        match &mut query {
            RowQuery::Read { id, body, at, keys } => {
                if keys.len() > 1 {
                    self.cache.prefetch(keys.iter());
                }
                captured = self.read_cached(body, *at, std::mem::take(keys).into_iter());
                if captured.misses.is_empty() {
                    return Started::Answered(RowAnswer::Data { id: *id, data: captured.data });
                }
            }
            RowQuery::List { list, known, .. } => {
                if let Some(lookup) = &list.index {
                    self.active.keep_index(&*self.config.format, list.table, lookup);
                }
                *known = std::mem::take(known).join(list::buffered(&*self.config.format, &self.active, list))
            }
            RowQuery::Pinned(id, query) => {
                return self.start_pinned(*id, std::mem::replace(query, PinQuery::Unpin), snapshot);
            }
            RowQuery::Range { read, .. } => captured.buffered = range::buffered(&self.active, read),
            RowQuery::Fetch { requester, fetch, gc_before, latest, .. } => {
                if let Some(page) = self.held.page(&self.config, requester.node, fetch) {
                    let verb =
                        ReplyVerb::EntriesFetched(EntriesFetched { gc_before: *gc_before, latest: *latest, ..page });
                    return Started::Answered(RowAnswer::Reply { requester: *requester, verb });
                }
                captured.streamed = Some(Box::new(fetch::Streamed::of(&self.active, fetch)))
            }
            RowQuery::Hash { request, .. } => {
                captured.streamed = Some(Box::new(fetch::Streamed::of(&self.active, &request.fetch)))
            }
            RowQuery::Compare { requester, request, latest, .. } => {
                if let Some(page) = self.held.page(&self.config, requester.node, &request.page.fetch) {
                    let verb = ReplyVerb::EntriesCompared(EntriesCompared {
                        missing: EntriesFetched { latest: *latest, ..page },
                        found: vec![0u8; request.hashes.len().div_ceil(8)].into(),
                        ..EntriesCompared::default()
                    });
                    return Started::Answered(RowAnswer::Reply { requester: *requester, verb });
                }
                captured.streamed = Some(Box::new(fetch::Streamed::of(&self.active, &request.page.fetch)))
            }
            RowQuery::Inspect { request, .. } => captured.buffered = inspect::buffered(&self.active, request),
            RowQuery::Resolved { read, .. } => captured.resolved = Some(Box::new(BufferedPage::of(&self.active, read))),
        }
        let snapshot = snapshot();
        let sealed = self.sealed_above(&*snapshot).cloned();
        Started::Job(Box::new(Job {
            query,
            config: Arc::clone(&self.config),
            snapshot,
            sealed,
            captured,
            wait_max: Duration::MAX,
        }))
    }

    #[cold]
    fn start_pinned(&mut self, id: SnapshotId, query: PinQuery, files: impl FnOnce() -> Arc<dyn Snapshot>) -> Started {
        match &query {
            PinQuery::Pin | PinQuery::PinTables(_) => {
                let files = files();
                let sealed = self.sealed_above(&*files).cloned();
                self.pins.pin(id, files, sealed);
                if let PinQuery::PinTables(tables) = query {
                    self.pins.restrict(id, tables);
                }
            }
            PinQuery::Fix(at) => self.pins.fix(&*self.config.format, &self.active, id, *at),
            PinQuery::SetRetained(is_retained) => self.pins.set_retained(id, *is_retained),
            PinQuery::Unpin => self.pins.unpin(id),
            PinQuery::Read(requester, _, read) => {
                let Some(pin) = self.pins.get(id) else {
                    let verb = ReplyVerb::SnapshotReply(SnapshotReply::Lost(SnapshotLoss::Evicted));
                    return Started::Answered(RowAnswer::Reply { requester: *requester, verb });
                };
                let pinned = PinnedRead::capture(&*self.config.format, pin, &mut self.active, read);
                return Started::Job(Box::new(Job {
                    query: RowQuery::Pinned(id, query),
                    config: Arc::clone(&self.config),
                    snapshot: Arc::clone(&pin.files),
                    sealed: None,
                    captured: Captured { pinned: Some(Box::new(pinned)), ..Captured::default() },
                    wait_max: Duration::MAX,
                }));
            }
        }
        Started::Answered(RowAnswer::Done)
    }

    /// The sealed buffer, unless `snapshot` contains it. A flush may have purged the tombstones of its entries.
    fn sealed_above(&self, snapshot: &dyn Snapshot) -> Option<&Arc<Buffer>> {
        self.sealed.as_ref().filter(|(number, _)| *number > snapshot.checkpoint()).map(|(_, sealed)| sealed)
    }

    fn read_cached(&mut self, body: &Blob, at: Timestamp, keys: impl ExactSizeIterator<Item = Key>) -> Captured {
        let most = if self.config.semantics.is_bulk(body) { 0 } else { self.cache.partition_max() / 2 };
        let share = (FILLS_SHARED / (1 + self.loading_count)).max(FILL_MIN).min(most);
        let fill_budget = FillBudget { ordinary: share.min(FILL_MAX), large: share.saturating_sub(FILL_MAX) };
        let mut captured = Captured { data: Vec::with_capacity(keys.len()), fill_budget, ..Captured::default() };
        let empty = CachedPartition::default();
        let read = self.config.semantics.reader(body, at);
        for (index, key) in keys.enumerate() {
            // The coordinator refuses the transaction whatever the other partitions hold.
            if captured.bytes > ReadOk::BYTES_MAX {
                captured.data.push((key, Bytes::default()));
                continue;
            }
            let cached = self.cache.read(&key, self.horizon).unwrap_or(&empty);
            let mut reader = CacheReader { cached, has_missed: false, lookups: Vec::new() };
            let data = read(&key, &mut reader);
            if reader.has_missed {
                self.misses += 1;
                let loading = self.loading.entry(key.clone()).or_default();
                loading.jobs += 1;
                self.loading_count += 1;
                let next_change = loading.first + loading.changes.len() as u64;
                let cached = reader.cached.clone();
                let deltas = self.active.get(&key).cloned();
                let mut with_term = Vec::new();
                for lookup in reader.lookups {
                    self.active.keep_index(&*self.config.format, key.table, &lookup);
                    with_term.extend(self.active.names_with_term(&key, &lookup).map(|names| (lookup, names)));
                }
                captured.misses.push(Miss { index, cached, deltas, with_term, next_change });
                captured.data.push((key, Bytes::default()));
            } else {
                self.hits += 1;
                captured.bytes += ReadOk::weight(&data);
                captured.data.push((key, data.into()));
            }
        }
        captured
    }

    /// Adds what a job has read to the cache, and returns its answer. After an error but [`Error::Skipped`], the
    /// node must stop.
    pub fn finish(&mut self, result: JobResult) -> Result<RowAnswer, Error> {
        let format = &*self.config.format;
        for (key, next_change, fills) in result.fills {
            let Some(loading) = self.loading.get_mut(&key) else { continue };
            if !fills.is_empty()
                && let Some(seen) = next_change.checked_sub(loading.first)
            {
                invariant!(seen as usize <= loading.changes.len(), "a job has seen no change that is yet to come");
                // The job has read an older state. The writes since then are merged on top, before any read sees it.
                self.cache.admit(&key);
                let context = MergeContext { format, table: key.table, horizon: self.horizon };
                let update = |cached: &mut CachedPartition| {
                    for fill in fills {
                        cached.fill(context, fill)?;
                    }
                    for entry in loading.changes.range(seen as usize..) {
                        cached.merge(context, entry)?;
                    }
                    Ok::<_, UnknownFormat>(())
                };
                self.cache.update(&key, update).transpose()?;
            }
            loading.jobs -= 1;
            self.loading_count -= 1;
            if loading.jobs == 0 {
                self.loading.remove(&key);
            }
        }
        if let Some(cut) = result.cut {
            self.held.hold(*cut);
        }
        result.answer
    }

    /// Seals the active buffer for checkpoint `number`. The previous one must have been [released](Self::release).
    pub fn seal(&mut self, number: u64) -> Arc<Buffer> {
        invariant!(self.sealed.is_none(), "a buffer is sealed only after the previous one was flushed");
        invariant!(number > 0, "checkpoints count from 1, or reads would take the buffer for flushed");
        self.wants_checkpoint = false;
        if let Some(sizes) = &mut self.sizes {
            sizes.on_sealed();
        }
        let next = self.active.successor();
        let sealed = Arc::new(std::mem::replace(&mut self.active, next));
        self.pins.on_sealed(&sealed);
        self.sealed = Some((number, Arc::clone(&sealed)));
        sealed
    }

    /// Drops the sealed buffer once its checkpoint, which has this horizon, is in the stored tree.
    pub fn release(&mut self, horizon: Hlc) {
        invariant!(self.sealed.is_some(), "each checkpoint releases the buffer that it has sealed");
        self.sealed = None;
        if let Some(sizes) = &mut self.sizes {
            sizes.on_released();
        }
        if self.config.format.horizon_may_fall() || horizon > self.horizon {
            self.horizon = horizon;
        }
    }

    /// Evicts the partitions that `eraser` has removed from the stored tree. No buffer may hold any of them.
    pub fn evict_erased(&mut self, eraser: &crate::Eraser) {
        let keeps = |key: &Key| eraser.keeping(key.routing).is_some();
        self.cache.retain(keeps);
        for (_, loading) in self.loading.iter_mut().filter(|(key, _)| !keeps(key)) {
            loading.discard_fills();
        }
    }

    /// The current memory and counters. Takes constant time.
    pub fn usage(&self) -> RowsUsage {
        let sealed = self.sealed.as_ref().map(|(_, sealed)| &**sealed);
        RowsUsage {
            active_bytes: self.active.memory(),
            sealed_bytes: sealed.map_or(0, Buffer::memory),
            unwritten_bytes: self.active.disk_size() + sealed.map_or(0, Buffer::disk_size),
            buffered_partitions: self.active.partition_count() + sealed.map_or(0, Buffer::partition_count),
            cache_bytes: self.cache.memory(),
            cached_partitions: self.cache.partition_count(),
            hits: self.hits,
            misses: self.misses,
            wants_checkpoint: self.wants_checkpoint,
        }
    }

    /// Reads a whole partition without the cache, also one that has not been migrated yet. Blocks on the disk.
    pub fn partition(&self, snapshot: &dyn Snapshot, key: &Key) -> Result<MemoryPartition, Error> {
        let format = &*self.config.format;
        let legacy = version1::unmigrated(format, snapshot, key)?;
        let buffers = [Some(&legacy), self.sealed_above(snapshot).map(|sealed| &**sealed), Some(&self.active)];
        let layers =
            Layers::new(format, snapshot, key, buffers.into_iter().flatten().filter_map(|buffer| buffer.get(key)));
        layers.scan(&Span::default(), false).collect::<Result<_, _>>().map(MemoryPartition)
    }
}
