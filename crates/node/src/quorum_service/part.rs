//! One slice's part of a store: its write buffer and cache, and what waits for a verification, the journal or the disk.

use super::inbox::{Inboxes, Job};
use super::replay::RECORD_VERSION;
use super::store::Store;
use crate::storage::buffers::Fill;
use cql_txn::{Storage, by_timestamp};
use journal::{Batch, Capacity, Kind};
use protocol::{BatchNumber, Blob, Entry, Epoch, Hlc, Key, NodeId, ReadId, RowAnswer, RowQuery, Timestamp, TxnId};
use quorum::{Backlog, Counts, Done, Input, Ready, Sealed, SyncQueue, Verified};
use row_store::{JobResult, JobRunner, Rows, Started};
use rustc_hash::FxHashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::{spawn_blocking, spawn_local};
use tracing::warn;

/// Writes are refused while this many bytes wait for the journal.
const UNWRITTEN_MAX: usize = 64 << 20;

/// The buffer of a larger record is freed once that is in the batch.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// The most reads that wait for the disk, and the most that one thread runs in sequence.
const JOBS_MAX: usize = 8192;
const JOBS_PER_BATCH: usize = 8;

pub(super) type Visit = Box<dyn FnOnce(&mut Part) + Send>;

/// An operation that must see earlier writes.
pub(super) enum Waiting {
    Read { ticket: u64, key: Key, query: Blob, at: Hlc },
    Visit(Visit),
}

pub(super) struct Part {
    index: usize,
    slice: usize,
    inboxes: Arc<Inboxes>,
    pub(super) store: Arc<Store>,
    pub(super) rows: Rows,
    backlog: Backlog<Waiting>,
    batch: Batch,
    buffer: Vec<u8>,
    /// How large the batch may grow in this turn. Finding out takes a lock that all workers share.
    batch_max: Option<usize>,
    /// The writes that were too large for the journal.
    oversized: u64,
    unsynced: SyncQueue<Input>,
    /// Notified after each turn that leaves results in `unsynced`.
    waits: Rc<Notify>,
    /// `[quorum] timeout`, after which no coordinator waits for a read.
    pub(super) timeout: Duration,
    new_jobs: Vec<row_store::Job>,
    /// By ticket, the batch that each read from the disk waits for.
    reading: FxHashMap<u64, BatchNumber>,
    /// Inputs for the slices whose tickets they have.
    pub(super) results: Vec<Input>,
}

/// Wakes `slice` when the journal or a checkpoint has advanced. Others' syncs leave a worker asleep unless it `waits`.
fn wake_after_syncs(
    waits: Rc<Notify>,
    store: &Store,
    inboxes: Arc<Inboxes>,
    slice: usize,
) -> impl Future<Output = ()> + use<> {
    let mut durable_rx = store.durable_rx.clone();
    let mut fill = store.buffers.watch_fill();
    async move {
        loop {
            waits.notified().await;
            let changed = tokio::select! {
                changed = durable_rx.changed() => changed,
                changed = fill.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            inboxes.wake(slice);
        }
    }
}

impl Part {
    /// Takes the rows of `slice` from the store with this `index`.
    pub(super) fn new(
        store: Arc<Store>,
        index: usize,
        slice: usize,
        inboxes: &Arc<Inboxes>,
        backlog: Backlog<Waiting>,
        timeout: Duration,
    ) -> Option<Self> {
        let rows = store.claim(slice)?;
        let waits = Rc::new(Notify::new());
        spawn_local(wake_after_syncs(Rc::clone(&waits), &store, Arc::clone(inboxes), slice));
        Some(Self {
            index,
            slice,
            inboxes: Arc::clone(inboxes),
            batch: store.log.batch(),
            store,
            rows,
            backlog,
            buffer: Vec::new(),
            batch_max: None,
            oversized: 0,
            unsynced: SyncQueue::default(),
            waits,
            timeout,
            new_jobs: Vec::new(),
            reading: FxHashMap::default(),
            results: Vec::new(),
        })
    }

    /// Returns false if it has refused the write.
    pub(super) fn write(
        &mut self,
        ticket: u64,
        key: Key,
        entries: Vec<Entry>,
        sealed: Option<Sealed>,
    ) -> Result<bool, String> {
        let is_due = sealed.as_ref().is_none_or(|sealed| sealed.is_trusted);
        if self.backlog.is_full() || (is_due && !self.journal(ticket, &key, &entries)) {
            self.results.push(Input::Done(ticket, Done::Refused));
            return Ok(false);
        }
        let ready = self.backlog.write(ticket, key, entries, sealed);
        self.perform(ready)?;
        Ok(true)
    }

    /// Adds a write to the batch, and its acknowledgement to what waits for the sync. Returns false without space.
    fn journal(&mut self, ticket: u64, key: &Key, entries: &[Entry]) -> bool {
        let Store { log, buffers, .. } = &*self.store;
        let share = || UNWRITTEN_MAX.saturating_sub(log.pending_bytes()) / self.inboxes.slices.count();
        let batch_max = *self.batch_max.get_or_insert_with(|| {
            if log.capacity() == Capacity::Ample && buffers.shortage().is_none() { share() } else { 0 }
        });
        // On a full disk, the rest of the journal's segment takes what frees space.
        let frees_space = || {
            !Storage::is_hardened(key.table)
                && entries.iter().all(|(name, value)| by_timestamp::is_deletion(name, value))
                && log.reserve_share() > 0.0
                && buffers.shortage().is_none()
                && !buffers.lacks_space()
                && self.batch.size() < share()
        };
        if self.batch.size() >= batch_max && !frees_space() {
            return false;
        }
        self.buffer.clear();
        quorum::encode(&(key, entries), &mut self.buffer);
        let size = self.buffer.len();
        let is_added = self.batch.push(Kind::ENTRIES, RECORD_VERSION, 0, &[0; 20], &self.buffer).is_ok();
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        if is_added {
            self.unsynced.on_write(key.routing.token, Input::Done(ticket, Done::Stored));
        } else {
            self.log_oversized(key, size);
        }
        is_added
    }

    /// Logs only at powers of two, because a refill tries again and again.
    fn log_oversized(&mut self, key: &Key, size: usize) {
        self.oversized += 1;
        if self.oversized.is_power_of_two() {
            warn!(
                table = key.table.0,
                "refused a write of {size} bytes to the partition with the token {}: a row may have 256 MiB, and a \
                 quarter of [journal] max_bytes",
                key.routing.token.0
            );
        }
    }

    pub(super) fn read(&mut self, ticket: u64, key: Key, query: Blob, at: Hlc) -> Result<(), String> {
        let ready = self.backlog.read(Some(key.routing.token), Waiting::Read { ticket, key, query, at });
        self.perform(ready)
    }

    /// Runs `visit` once the rows have all earlier writes.
    pub(super) fn visit(&mut self, visit: Visit) -> Result<(), String> {
        let ready = self.backlog.read(None, Waiting::Visit(visit));
        self.perform(ready)
    }

    pub(super) fn on_verified(&mut self, verified: Verified) -> Result<(), String> {
        let ready = self.backlog.on_verified(verified);
        self.perform(ready)
    }

    fn perform(&mut self, ready: impl IntoIterator<Item = Ready<Waiting>>) -> Result<(), String> {
        for ready in ready {
            match ready {
                Ready::Write(ticket, ref key, ref entries) if !self.journal(ticket, key, entries) => {
                    self.results.push(Input::Done(ticket, Done::Refused));
                }
                Ready::Write(_, key, entries) | Ready::Merge(key, entries) => {
                    self.rows.merge(&key, &entries).map_err(|error| error.to_string())?;
                }
                Ready::Forged(forgery) => self.results.push(Input::Forged(forgery)),
                Ready::Start(Waiting::Read { ticket, key, query, at }) => self.start_read(ticket, key, query, at)?,
                Ready::Start(Waiting::Visit(visit)) => {
                    // Checkpoints and refills rely on the journal's end being above all that they have seen.
                    self.append()?;
                    visit(self);
                }
            }
        }
        Ok(())
    }

    /// Starts a read whose result is passed on once the writes that it sees are durable.
    fn start_read(&mut self, ticket: u64, key: Key, query: Blob, at: Hlc) -> Result<(), String> {
        if self.reading.len() >= JOBS_MAX {
            self.results.push(Input::Done(ticket, Done::Refused));
            return Ok(());
        }
        let after = self.unsynced.last_write(key.routing.token);
        let query = RowQuery::Read {
            id: ReadId { txn_id: TxnId::NONE, serial: ticket },
            body: query,
            at: Timestamp::new(Epoch(0), at, 0, NodeId(0)),
            keys: vec![key].into(),
        };
        match self.rows.start(query, || self.store.files.snapshot()) {
            Started::Answered(answer) => self.answer(after, answer),
            Started::Job(mut job) => {
                job.skip_after(self.timeout);
                self.reading.insert(ticket, after);
                match job.run_cached() {
                    Some(result) => self.on_read(vec![result])?,
                    None => self.new_jobs.push(*job),
                }
            }
        }
        Ok(())
    }

    fn answer(&mut self, after: BatchNumber, answer: RowAnswer) {
        let RowAnswer::Data { id, mut data } = answer else { unreachable!("a read is answered with data") };
        let after = self.reading.remove(&id.serial).unwrap_or(after);
        let done = data.pop().map_or(Done::Refused, |(_, data)| Done::Read(data));
        self.unsynced.answer(after, Input::Done(id.serial, done), &mut self.results);
    }

    pub(super) fn on_read(&mut self, results: Vec<JobResult>) -> Result<(), String> {
        for result in results {
            match self.rows.finish(result) {
                Ok(answer) => self.answer(BatchNumber::default(), answer),
                Err(row_store::Error::Skipped(Some(id))) => {
                    self.reading.remove(&id.serial);
                    self.results.push(Input::Done(id.serial, Done::Refused));
                }
                Err(error) => return Err(error.fatal_message()),
            }
        }
        Ok(())
    }

    /// Passes on what is durable. While checkpoints or verifications lag it holds everything, which slows the clients.
    pub(super) fn release(&mut self) {
        let buffers = &self.store.buffers;
        let waits_for_checkpoint = buffers.fill() != Fill::Normal && !buffers.lacks_space();
        if !waits_for_checkpoint && !self.backlog.is_behind() {
            self.unsynced.release(self.store.durable(), &mut self.results);
        }
    }

    pub(super) fn append(&mut self) -> Result<(), String> {
        if !self.batch.is_empty() {
            let end = self.store.log.append(&mut self.batch)?;
            self.unsynced.on_appended(end.0);
        }
        self.batch_max = None;
        Ok(())
    }

    /// Ends a turn: appends its writes, and starts its reads and a verification.
    pub(super) fn end_turn(&mut self) -> Result<(), String> {
        let Self { index, slice, .. } = *self;
        self.store.buffers.update(slice, self.rows.usage());
        let mut jobs = self.new_jobs.drain(..).peekable();
        while jobs.peek().is_some() {
            let inboxes = Arc::clone(&self.inboxes);
            let done = move |results| inboxes.push(slice, Job::Read(index, results));
            self.store.files.run(jobs.by_ref().take(JOBS_PER_BATCH).collect(), Box::new(done));
        }
        drop(jobs);
        if let Some(verification) = self.backlog.verification() {
            let inboxes = Arc::clone(&self.inboxes);
            spawn_blocking(move || inboxes.push(slice, Job::Verified(index, verification.run())));
        }
        self.append()?;
        if self.unsynced.is_waiting() {
            self.waits.notify_one();
        }
        Ok(())
    }

    pub(super) fn count(&self, counts: &mut Counts) {
        counts.add_backlog(&self.backlog);
    }
}
