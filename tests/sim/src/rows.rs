//! The rows of a simulated store: the real write buffer and cache, over files in memory.

use crate::options::{Language, Options};
use crate::reshape::ListsAndSchema;
use protocol::{
    BatchNumber, Bytes, Entry, Hlc, Key, MemoryPartition, Mutant, RowFormat, RowQuery, StoreId, TableId, Timestamp,
};
use row_store::{
    Buffer, Checkpoint, GroupHorizons, MemoryFiles, Rows, RowsConfig, Snapshot, Started, Summary, Sweeper,
};
use std::sync::Arc;

/// Bytes that the sweeper reads after a flush. It is small, so that sweeps are interrupted.
const SWEEP_BYTES: usize = 600;
/// The same for building indexes.
const BUILD_BYTES: usize = 2000;

const KNOWN: &str = "the simulator writes only known formats";

/// The state of a store's checkpoint.
#[derive(Clone)]
enum Phase {
    Idle,
    /// The buffer may be flushed once the journal is durable up to this batch.
    Sealed(Checkpoint, BatchNumber),
    /// The files contain the sealed buffer and have this horizon, but the store has not been told.
    Flushed(Hlc),
}

#[derive(Clone)]
pub(crate) struct SimRows {
    pub(crate) rows: Rows,
    /// What survives a crash.
    pub(crate) files: MemoryFiles,
    format: Arc<dyn RowFormat>,
    phase: Phase,
    sweeper: Sweeper,
    indexes: Vec<row_store::WantedIndex>,
    /// An injected bug.
    builds_without_rows: bool,
    /// The summary of the files when the store started.
    opened: Summary,
    /// Which writes are kept for the feed; see [`is_captured`].
    captured: Option<(u8, Option<[TableId; 2]>)>,
}

/// Whether `key` is of the workload, whose keys have this `group`, or of a table that a mixed run adds.
pub(crate) fn is_captured(key: &Key, (group, of_mix): (u8, Option<[TableId; 2]>)) -> bool {
    let is_of_workload =
        key.routing.group == group && ![cql_txn::SCHEMA_TABLE, cluster::METADATA_TABLE].contains(&key.table);
    is_of_workload || of_mix.is_some_and(|tables| tables.contains(&key.table))
}

/// Whether the write is the receipt or the copy of a logged batch, which replicas keep with the changes.
pub(crate) fn is_of_batch(key: &Key, write: &[u8]) -> bool {
    key.table == cql_txn::REQUESTS_TABLE && cql_txn::by_timestamp::Trail::of_write(write).is_some()
}

/// Files that hold `entries`.
pub(crate) fn files_of(format: &dyn RowFormat, entries: impl IntoIterator<Item = (Key, Entry)>) -> MemoryFiles {
    let (mut buffer, mut files) = (Buffer::default(), MemoryFiles::default());
    entries.into_iter().for_each(|(key, entry)| buffer.merge(format, &key, &entry).expect(KNOWN));
    files.flush(format, &Checkpoint { buffers: vec![Arc::new(buffer)], ..Checkpoint::default() }).expect(KNOWN);
    files
}

impl SimRows {
    pub(crate) fn open(options: &Options, store: StoreId, files: MemoryFiles) -> Self {
        let format: Arc<dyn RowFormat> = match (&options.language, options.mutant) {
            (Language::Reshape(founding), Some(Mutant::ForeignSweepTrusted)) => {
                Arc::new(cluster::WithMetadata(ListsAndSchema::trusting_sweep_marks(founding)))
            }
            (language, _) => language.format(),
        };
        let semantics = options.language.semantics();
        let tokens = options.slices().tokens_of(store);
        let rows =
            Rows::new(RowsConfig { format: Arc::clone(&format), semantics, tokens, cache_bytes: options.row_cache });
        let opened = Summary::read(&files).expect(KNOWN);
        let indexes = match &options.language {
            Language::Cql(cql) => cql.wanted_indexes(),
            _ => Vec::new(),
        };
        let builds_without_rows = options.mutant == Some(Mutant::IndexBuiltWithoutRows);
        Self {
            rows,
            files,
            format,
            phase: Phase::Idle,
            sweeper: Sweeper::default(),
            indexes,
            builds_without_rows,
            opened,
            captured: options.has_feed.then(|| (options.group(), options.mixed_tables())),
        }
    }

    pub(crate) fn apply(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        self.rows.apply(at, writes).expect(KNOWN);
        // The workloads' writes have no wrapper that asks for a change.
        let Some(captured) = self.captured else { return };
        for (key, write) in writes.iter().filter(|(key, write)| is_captured(key, captured) || is_of_batch(key, write)) {
            let partition = protocol::ChangeKey::new(protocol::ChangeKind::Rows, at, key).encode();
            let change = Key { table: protocol::CHANGES_TABLE, partition, routing: key.routing };
            self.rows.merge(&change, &[(Bytes::default(), write.clone())]).expect(KNOWN);
        }
    }

    /// Applies a write from the journal. Unlike a node, it also repeats checkpointed writes above the horizon.
    pub(crate) fn replay(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        self.apply(at, &self.opened.replayable(at, writes));
    }

    pub(crate) fn start(&mut self, query: RowQuery) -> Started {
        self.rows.start(query, || Arc::new(self.files.clone()))
    }

    /// The current contents of a partition without tombstones and expiring data, which replicas purge at different times.
    pub(crate) fn partition(&self, key: &Key) -> MemoryPartition {
        let mut partition = self.rows.partition(&self.files, key).expect(KNOWN);
        partition.purge(&*self.format, key.table, Hlc(u64::MAX));
        partition
    }

    /// Moves the checkpoint to its next phase, if the journal allows it.
    pub(crate) fn advance(
        &mut self,
        gc_before: Hlc,
        ahead: GroupHorizons,
        appended: BatchNumber,
        durable: BatchNumber,
    ) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle => {
                let number = self.files.checkpoint() + 1;
                let buffers = vec![self.rows.seal(number)];
                let checkpoint =
                    Checkpoint { number, buffers, position: appended.0, horizon: gc_before, ahead, marks_final: true };
                Phase::Sealed(checkpoint, appended)
            }
            Phase::Sealed(checkpoint, after) if after <= durable => {
                self.sweeper.on_flush(&*self.format, &checkpoint);
                self.files.flush(&*self.format, &checkpoint).expect(KNOWN);
                self.sweep();
                let summary = Summary::read(&self.files).expect(KNOWN);
                let source = if self.builds_without_rows { &MemoryFiles::default() } else { &self.files };
                let built = row_store::build_indexes(&*self.format, source, summary, &self.indexes, BUILD_BYTES);
                self.files.write(built.expect(KNOWN).unwrap_or_default());
                Phase::Flushed(checkpoint.horizon)
            }
            sealed @ Phase::Sealed(..) => sealed,
            Phase::Flushed(horizon) => {
                self.rows.release(horizon);
                Phase::Idle
            }
        };
    }

    /// Takes one step of the sweeper. Returns whether anything was due.
    fn sweep(&mut self) -> bool {
        let summary = Summary::read(&self.files).expect(KNOWN);
        let swept = self.sweeper.step(&*self.format, &self.files, summary, SWEEP_BYTES).expect(KNOWN);
        let Some(changes) = swept else { return false };
        self.files.write(changes);
        true
    }

    /// A copy that has flushed and swept all that is due at each of the `horizons`.
    pub(crate) fn aged(&self, horizons: &[Hlc]) -> Self {
        let mut aged = self.clone();
        for horizon in horizons {
            aged.checkpoint(*horizon);
            while aged.sweep() {}
        }
        aged
    }

    /// The name of a stored entry of which nothing should remain at `horizon`.
    pub(crate) fn garbage(&self, key: &Key, horizon: Hlc) -> Option<Bytes> {
        let stored = self.rows.partition(&self.files, key).expect(KNOWN);
        let mut purged = stored.clone();
        purged.purge(&*self.format, key.table, horizon);
        stored.0.into_keys().find(|name| !purged.0.contains_key(name))
    }

    /// Removes the partitions outside `kept`. They must have been flushed.
    pub(crate) fn erase(&mut self, kept: Vec<protocol::Range>) {
        let mut eraser = row_store::Eraser::new(kept);
        while let Some(changes) =
            eraser.step(&*self.format, &self.files, Summary::read(&self.files).expect(KNOWN), SWEEP_BYTES).expect(KNOWN)
        {
            self.files.write(changes);
        }
        self.rows.evict_erased(&eraser);
    }

    /// Flushes everything that has been written. The whole journal must be durable.
    pub(crate) fn checkpoint(&mut self, gc_before: Hlc) {
        let has_old_buffer = !matches!(self.phase, Phase::Idle);
        for _ in 0..=u8::from(has_old_buffer) {
            loop {
                self.advance(gc_before, GroupHorizons::default(), BatchNumber::default(), BatchNumber(u64::MAX));
                if matches!(self.phase, Phase::Idle) {
                    break;
                }
            }
        }
    }
}
