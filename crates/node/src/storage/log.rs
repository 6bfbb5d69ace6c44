//! Adapts the journal to the command stores' `Log` trait. Each processing step of a store appends one batch.

use super::deltas::{SHARED_TAGS, fold, tag_of};
use crate::failpoint;
use crate::lock::lock;
use cluster::JournalSpace;
use cluster::admission::NodeMetadata;
use command_store::actor::{Loaded, Log, Position};
use journal::{Batch, BytePosition, Capacity, Error, Journal, Kind, Stats, Stored, Timings};
use protocol::shared_record::{Appended, Content};
use protocol::{CommandDiff, Key, Status, StoreId, TxnId, codec};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// The buffer of a larger record is freed once that is in the batch.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// Version in the record header of a command delta. The payload has its own version as well.
const DELTA_VERSION: u8 = 1;

/// The journal, shared by all threads. The lock is held only to queue a batch or to read a gauge.
pub(crate) struct NodeLog {
    /// `None` once the node has closed the journal.
    journal: Mutex<Option<Journal>>,
    /// Locked before `journal`.
    shared: Mutex<Appended>,
}

/// One store's access to the journal.
pub(crate) struct StoreLog {
    log: Arc<NodeLog>,
    /// Those of shared records, and then [`super::layout::Layout::tags_of`].
    tags: Vec<u16>,
    batch: Batch,
    /// Empty between calls.
    shared_batch: Batch,
    buffer: Vec<u8>,
}

impl NodeLog {
    pub(crate) fn new(journal: Journal) -> Self {
        Self { journal: Mutex::new(Some(journal)), shared: Mutex::default() }
    }

    /// Takes the journal in order to close it. Later calls from the stores fail.
    pub(crate) fn take(&self) -> Option<Journal> {
        lock(&self.journal).take()
    }

    /// An empty batch with the journal's limits.
    pub(crate) fn batch(&self) -> Batch {
        self.with(|journal| Ok(journal.batch())).unwrap_or_default()
    }

    /// Appends and empties `batch`, and returns the position to wait for.
    pub(crate) fn append(&self, batch: &mut Batch) -> Result<Position, String> {
        self.with(|journal| journal.append(batch)).map(position).map_err(|error| error.to_string())
    }

    /// Ensures that no later delta refers to a shared record so far.
    pub(crate) fn forget_shared_records(&self) {
        lock(&self.shared).clear();
    }

    /// Appends a clock reservation and returns the position to wait for.
    pub(crate) fn reserve(&self, upto: u64) -> Result<Position, String> {
        let reserved = self.with(|journal| journal.reserve_hlc(upto));
        reserved.map(position).map_err(|error| error.to_string())
    }

    /// Appends the node metadata and returns the position to wait for.
    pub(crate) fn append_metadata(&self, metadata: &NodeMetadata) -> Result<Position, String> {
        let appended = self.with(|journal| {
            let mut batch = journal.batch();
            crate::storage::metadata::append(metadata, &mut batch)?;
            journal.append(&mut batch)
        });
        appended.map(position).map_err(|error| error.to_string())
    }

    /// Deletes all segments that end at or before `end`. Returns false if there were none.
    ///
    /// # Errors
    /// The journal has failed, or a file cannot be deleted.
    pub(crate) async fn purge_below(&self, end: BytePosition) -> Result<bool, crate::Error> {
        let failed = |error: Error| crate::Error::Failed(error.to_string());
        loop {
            let (sender, receiver) = oneshot::channel();
            let done = move |purged| {
                // The waiting task may have been cancelled.
                let _ = sender.send(purged);
            };
            self.with(|journal| journal.purge_below(end, done)).map_err(failed)?;
            let ended = |_| crate::Error::Failed("the journal is closed".to_owned());
            let mut purged = receiver.await.map_err(ended)?.map_err(failed)?;
            if purged.held.is_empty() {
                return Ok(!purged.segments.is_empty());
            }
            self.with(|journal| journal.append(&mut purged.held)).map_err(failed)?;
        }
    }

    /// Position after the last append.
    pub(crate) fn appended(&self) -> Position {
        lock(&self.journal).as_ref().map_or(Position(0), |journal| position(journal.appended()))
    }

    /// Bytes queued for writing.
    pub(crate) fn pending_bytes(&self) -> usize {
        lock(&self.journal).as_ref().map_or(0, Journal::pending_bytes)
    }

    /// The journal's remaining space. A closed journal reports `Ample`, so that shutdown raises no disk-space warning.
    pub(crate) fn capacity(&self) -> Capacity {
        lock(&self.journal).as_ref().map_or(Capacity::Ample, Journal::capacity)
    }

    /// [`Self::capacity`] in the terms of the `cluster` crate, which does not link the journal.
    pub(crate) fn space(&self) -> JournalSpace {
        match self.capacity() {
            Capacity::Ample => JournalSpace::Ample,
            Capacity::Scarce => JournalSpace::Scarce,
            Capacity::Exhausted => JournalSpace::Exhausted,
        }
    }

    /// See [`Journal::reserve_share`].
    pub(crate) fn reserve_share(&self) -> f64 {
        lock(&self.journal).as_ref().map_or(0.0, Journal::reserve_share)
    }

    /// See [`Journal::leave_free`].
    pub(crate) fn leave_free(&self, for_checkpoint: u64, for_merges: u64) {
        if let Some(journal) = &*lock(&self.journal) {
            journal.leave_free(for_checkpoint, for_merges);
        }
    }

    /// The error that explains why journal space is short, if it is.
    pub(crate) fn shortage(&self) -> Option<Error> {
        lock(&self.journal).as_ref().and_then(Journal::shortage)
    }

    /// The journal's statistics, or `None` once it is closed.
    pub(crate) fn stats(&self) -> Option<Stats> {
        lock(&self.journal).as_ref().map(Journal::stats)
    }

    /// See [`Journal::sync_timings`].
    pub(crate) fn sync_timings(&self) -> Timings {
        lock(&self.journal).as_ref().map(Journal::sync_timings).unwrap_or_default()
    }

    fn with<T>(&self, action: impl FnOnce(&mut Journal) -> Result<T, Error>) -> Result<T, Error> {
        action(lock(&self.journal).as_mut().ok_or(Error::Closed("journal"))?)
    }
}

impl StoreLog {
    pub(crate) fn new(log: &Arc<NodeLog>, tags: Vec<u16>) -> Self {
        Self {
            log: Arc::clone(log),
            tags: SHARED_TAGS.into_iter().chain(tags).collect(),
            batch: log.batch(),
            shared_batch: log.batch(),
            buffer: Vec::new(),
        }
    }

    fn encode(&mut self, txn_id: TxnId, diff: &CommandDiff, body: &[u8]) {
        self.buffer.clear();
        codec::encode_diff_compact(txn_id, diff, body, &mut self.buffer);
    }

    /// Appends the shared record with the `content` of `diff`, unless another store has. That happens at once, because
    /// another store may refer to the record and commit before this one.
    fn share(&mut self, txn_id: TxnId, content: Content, diff: &CommandDiff, body: &[u8]) -> Result<(), Error> {
        if lock(&self.log.shared).contains(txn_id, content) {
            return Ok(());
        }
        // A large record takes long to encode, so the lock is free meanwhile.
        self.encode(txn_id, &diff.shared(content), body);
        self.shared_batch.push(
            Kind::COMMAND_DELTA,
            DELTA_VERSION,
            tag_of(content),
            &txn_id.to_bytes(),
            &self.buffer,
        )?;
        let mut appended = lock(&self.log.shared);
        if appended.contains(txn_id, content) {
            self.shared_batch = self.log.batch();
            return Ok(());
        }
        self.log.with(|journal| journal.append_lazily(&mut self.shared_batch))?;
        appended.insert(txn_id, content);
        Ok(())
    }
}

fn position(lsn: BytePosition) -> Position {
    Position(lsn.0)
}

impl Log for StoreLog {
    fn push(&mut self, _: StoreId, txn_id: TxnId, diff: &CommandDiff, body: &[u8]) -> Result<(), String> {
        match diff.status {
            Some(Status::PreAccepted) => failpoint::hit("store-pre-accept"),
            Some(Status::PreApplied | Status::Applied) => failpoint::hit("store-apply"),
            _ => {}
        }
        self.encode(txn_id, diff, body);
        let id = txn_id.to_bytes();
        let pushed =
            self.batch.push(Kind::COMMAND_DELTA, DELTA_VERSION, self.tags[self.tags.len() - 1], &id, &self.buffer);
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        pushed.map_err(|error| format!("{txn_id}: {error}"))
    }

    fn push_shared(
        &mut self,
        store: StoreId,
        txn_id: TxnId,
        diff: &CommandDiff,
        body: &[u8],
        route: &[Key],
    ) -> Result<(), String> {
        let own = diff.referring().indexing(route);
        for content in own.lacking() {
            self.share(txn_id, *content, diff, body).map_err(|error| format!("{txn_id}: {error}"))?;
        }
        self.push(store, txn_id, &own, &[])
    }

    fn commit(&mut self, is_urgent: bool) -> Result<Position, String> {
        let append = if is_urgent { Journal::append } else { Journal::append_lazily };
        let appended = self.log.with(|journal| append(journal, &mut self.batch));
        appended.map(position).map_err(|error| error.to_string())
    }

    fn hasten(&mut self) {
        if let Some(journal) = lock(&self.log.journal).as_mut() {
            journal.hasten();
        }
    }

    fn load(&mut self, _: StoreId, txn_id: TxnId, answer: Loaded) -> Result<bool, String> {
        let id = txn_id.to_bytes();
        let answer = Box::new(move |read: Result<Vec<Stored>, Error>| {
            answer(read.map_err(|error| error.to_string()).and_then(|records| fold(txn_id, &records)));
        });
        // The read waits until all earlier appends are written.
        self.hasten();
        match self.log.with(|journal| journal.reader().read_all(&self.tags, &id, journal.appended(), answer)) {
            Ok(()) => Ok(true),
            Err(Error::ReadsFull { .. }) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }
}
