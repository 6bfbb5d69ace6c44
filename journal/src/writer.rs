//! The journal: runs the log on a writer thread, with group commit.

use crate::index_queue::IndexQueue;
use crate::log::{Log, Opened};
use crate::poison::Poison;
use crate::reader::{Answer, Reader, ReaderRequest, ReaderThread, RecordReader, notify_reader};
use crate::record::RecordId;
use crate::space::SpaceLeft;
use crate::{
    Batch, BytePosition, Capacity, Disk, Error, HlcReservation, Options, Purged, Replay, SyncMode, VerifiedLog,
};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Idle time after which the synced position is recorded in a batch mark.
const ATTEST_AFTER: Duration = Duration::from_secs(1);

/// Interval between allocation attempts on a full disk.
const ALLOCATION_RETRY: Duration = Duration::from_secs(1);

/// After a group of at least this many records, the next sync waits for `sync_window`. A single client produces smaller
/// groups.
const LARGE_GROUP: usize = 8;

/// The longest time for which a lazy batch waits for an urgent one.
const LAZY_WAIT_MAX: Duration = Duration::from_millis(2);

/// A durability notification. The writer thread delivers them in position order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Durable {
    /// All records up to here survive a power cut.
    Synced(BytePosition),
    /// All records up to here are written but not synced. Only sent in `Periodic` mode, where callers treat it as
    /// durable.
    Written(BytePosition),
    /// A write or sync failed. This is the last notification, and later appends fail.
    Failed(Arc<str>),
}

/// Called for each [`Durable`]; must not block.
pub type OnDurable = Box<dyn Fn(Durable) + Send>;

type OnPurged = Box<dyn FnOnce(Result<Purged, Error>) + Send>;

enum WriterRequest {
    Append(Batch),
    AppendLazily(Batch),
    Purge(BytePosition, OnPurged),
}

/// Statistics of a running journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stats {
    /// Bytes in live segments.
    pub live_bytes: u64,
    /// Live segments.
    pub segment_count: usize,
    /// Bytes appended and not yet written.
    pub pending_bytes: usize,
    /// Batches written so far.
    pub batch_count: u64,
    /// Number of syncs that advanced the durable position.
    pub sync_count: u64,
    /// Memory of the index, in bytes.
    pub index_bytes: usize,
}

#[derive(Default)]
struct Gauges {
    live_bytes: AtomicU64,
    segment_count: AtomicUsize,
    pending_bytes: AtomicUsize,
    batch_count: AtomicU64,
    sync_count: AtomicU64,
    index_bytes: Arc<AtomicUsize>,
    left_in_segment: AtomicU64,
    /// The disk has no space for another segment.
    is_disk_full: AtomicBool,
    /// See [`Journal::leave_free`].
    left_free: AtomicU64,
    /// Error message of the last failed allocation.
    refusal: Mutex<String>,
}

/// The handle of a running journal: one owner appends. Dropping it writes what is queued and waits for the threads.
pub struct Journal {
    dir: PathBuf,
    requests: Option<Sender<WriterRequest>>,
    reader: Reader,
    appended: BytePosition,
    options: Options,
    gauges: Arc<Gauges>,
    poison: Poison,
    threads: Vec<JoinHandle<()>>,
}

impl Journal {
    /// Opens or creates the log in `dir` and starts its threads. All records in the returned replay are durable.
    ///
    /// # Errors
    /// Those of [`Log::open`]; `Io` if a thread cannot be started.
    pub fn open(
        dir: &Path,
        options: &Options,
        disk: Arc<dyn Disk>,
        on_durable: OnDurable,
    ) -> Result<(Self, Replay), Error> {
        Self::start(VerifiedLog::read(dir, options, disk)?, on_durable)
    }

    /// Like [`open`](Self::open), for a log that the caller has already verified.
    ///
    /// # Errors
    /// `DiskFull`, `Io`.
    pub fn start(verified: VerifiedLog, on_durable: OnDurable) -> Result<(Self, Replay), Error> {
        let (dir, options, disk) = (verified.dir.clone(), verified.options.clone(), verified.disk.clone());
        let Opened { log, index, replay } = Log::open_verified(verified)?;
        let gauges = Arc::new(Gauges { left_free: options.left_free.into(), ..Gauges::default() });
        let (reader_requests, reader_inbox) = mpsc::sync_channel(options.reads_max.saturating_mul(2).max(1024));
        let reader = Reader::new(reader_requests.clone(), options.reads_max);
        let records = RecordReader::new(&dir, disk);
        let index_queue = IndexQueue::default();
        let update = (index_queue.clone(), log.appended());
        let reading = ReaderThread::new(index, records, update, &reader, gauges.index_bytes.clone());
        let (requests, inbox) = mpsc::channel();
        let (appended, poison) = (log.appended(), log.poison());
        let mut writing = WriterThread {
            log,
            inbox,
            waiting: Vec::new(),
            is_stalled: false,
            allocation_due: None,
            reader: reader_requests,
            index_queue,
            on_durable,
            gauges: gauges.clone(),
            mode: options.sync,
            sync_window: options.sync_window,
            group_began: Instant::now(),
            group_size: 0,
            sync_due: None,
            failure_reported: false,
            poison: poison.clone(),
        };
        writing.preallocate_next()?;
        writing.measure();
        let start = |name: &str, work: Box<dyn FnOnce() + Send>| {
            thread::Builder::new().name(name.to_owned()).spawn(work).map_err(Error::io("start a thread for", &dir))
        };
        let threads = vec![
            start("journal-reader", Box::new(move || reading.run(&reader_inbox)))?,
            start("journal", Box::new(move || writing.run()))?,
        ];
        Ok((Self { dir, requests: Some(requests), reader, appended, options, gauges, poison, threads }, replay))
    }

    /// An empty batch for this journal.
    pub fn batch(&self) -> Batch {
        Batch::new(&self.options)
    }

    /// Queues the records, empties the batch and returns the position after them. Never blocks.
    ///
    /// On a full disk the records wait in memory, so check [`capacity`](Self::capacity) before admitting new work.
    ///
    /// # Errors
    /// `Full` or `RecordTooLarge`, which leave the batch unchanged; `Poisoned` after a failure.
    pub fn append(&mut self, batch: &mut Batch) -> Result<BytePosition, Error> {
        self.queue(batch, WriterRequest::Append)
    }

    /// Like [`append`](Self::append), but the records wait up to 2 ms to share the sync of the next such call.
    ///
    /// # Errors
    /// Those of [`append`](Self::append).
    pub fn append_lazily(&mut self, batch: &mut Batch) -> Result<BytePosition, Error> {
        self.queue(batch, WriterRequest::AppendLazily)
    }

    fn queue(&mut self, batch: &mut Batch, request: fn(Batch) -> WriterRequest) -> Result<BytePosition, Error> {
        self.poison.check()?;
        if batch.is_empty() {
            return Ok(self.appended);
        }
        self.check_limits(batch)?;
        let requests = self.requests.as_ref().ok_or(Error::Closed("journal"))?;
        let position = self.appended.plus(batch.size());
        self.gauges.pending_bytes.fetch_add(batch.size(), Ordering::Relaxed);
        requests.send(request(batch.take())).map_err(|_| Error::Closed("journal"))?;
        self.appended = position;
        Ok(position)
    }

    fn check_limits(&self, batch: &Batch) -> Result<(), Error> {
        let (pending, more, max) = (self.pending_bytes(), batch.size(), self.options.pending_max);
        if pending.saturating_add(more) > max {
            return Err(Error::Full { pending, more, max });
        }
        let (size, max) = (batch.largest(), self.options.record_max());
        if size > max { Err(Error::RecordTooLarge { size, max }) } else { Ok(()) }
    }

    /// The journal's remaining space, for admission control.
    pub fn capacity(&self) -> Capacity {
        let gauges = &self.gauges;
        let pending = self.pending_bytes() as u64;
        let live = gauges.live_bytes.load(Ordering::Relaxed);
        let is_full = gauges.is_disk_full.load(Ordering::Relaxed);
        let left = SpaceLeft {
            segment_size: u64::from(self.options.segment_size),
            under_cap: self.options.max_bytes.saturating_sub(live + pending),
            on_full_disk: is_full.then(|| gauges.left_in_segment.load(Ordering::Relaxed).saturating_sub(pending)),
        };
        left.capacity()
    }

    /// Makes new segments leave `bytes` of the disk free, or [`Options::left_free`] if that is more.
    pub fn leave_free(&self, bytes: u64) {
        self.gauges.left_free.store(bytes.max(self.options.left_free), Ordering::Relaxed);
    }

    /// The error that explains why space is short, or `None` if it is ample.
    pub fn shortage(&self) -> Option<Error> {
        if self.capacity() == Capacity::Ample {
            return None;
        }
        let dir = self.dir.clone();
        if self.gauges.is_disk_full.load(Ordering::Relaxed) {
            let refusal = self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone();
            return Some(Error::DiskFull { dir, needed: u64::from(self.options.segment_size), refusal });
        }
        Some(Error::OverCapacity {
            dir,
            live: self.gauges.live_bytes.load(Ordering::Relaxed),
            max: self.options.max_bytes,
        })
    }

    /// Appends a clock reservation; the clock may use it once the position is durable.
    ///
    /// # Errors
    /// Those of [`append`](Self::append).
    pub fn reserve_hlc(&mut self, upto: u64) -> Result<BytePosition, Error> {
        let mut batch = self.batch();
        HlcReservation { upto }.push(&mut batch)?;
        self.append(&mut batch)
    }

    /// Position after the last append.
    pub fn appended(&self) -> BytePosition {
        self.appended
    }

    /// Bytes queued for writing. Admit new work only well below [`Options::pending_max`].
    pub fn pending_bytes(&self) -> usize {
        self.gauges.pending_bytes.load(Ordering::Relaxed)
    }

    /// Asks for the records of a (store, id) with all appends so far; see [`Reader::read`].
    ///
    /// # Errors
    /// Those of [`Reader::read`].
    pub fn read(&self, store: u16, id: &RecordId, answer: Answer) -> Result<(), Error> {
        self.reader.read(store, id, self.appended, answer)
    }

    /// A handle for reads from other threads.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Deletes the leading segments that end at or before `position`, then calls `done`. The caller guarantees that
    /// their records are covered by a durable checkpoint or were appended again.
    ///
    /// # Errors
    /// `Closed` if the writer thread has stopped.
    pub fn purge_below(
        &self,
        position: BytePosition,
        done: impl FnOnce(Result<Purged, Error>) + Send + 'static,
    ) -> Result<(), Error> {
        let requests = self.requests.as_ref().ok_or(Error::Closed("journal"))?;
        requests.send(WriterRequest::Purge(position, Box::new(done))).map_err(|_| Error::Closed("journal"))
    }

    /// Current statistics.
    pub fn stats(&self) -> Stats {
        Stats {
            live_bytes: self.gauges.live_bytes.load(Ordering::Relaxed),
            segment_count: self.gauges.segment_count.load(Ordering::Relaxed),
            pending_bytes: self.pending_bytes(),
            batch_count: self.gauges.batch_count.load(Ordering::Relaxed),
            sync_count: self.gauges.sync_count.load(Ordering::Relaxed),
            index_bytes: self.gauges.index_bytes.load(Ordering::Relaxed),
        }
    }

    /// Writes and syncs the queued records and stops the threads.
    ///
    /// # Errors
    /// `Poisoned` if any write or sync failed or the queued records did not fit on the disk; `Closed` if a thread
    /// panicked.
    pub fn close(mut self) -> Result<(), Error> {
        self.stop()?;
        self.poison.check()
    }

    fn stop(&mut self) -> Result<(), Error> {
        self.requests = None;
        // Join the writer first, because it tells the reader to stop.
        let ended: Vec<_> = self.threads.drain(..).rev().map(JoinHandle::join).collect();
        if ended.iter().all(Result::is_ok) { Ok(()) } else { Err(Error::Closed("journal")) }
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

struct WriterThread {
    log: Log,
    inbox: Receiver<WriterRequest>,
    /// Batches that are waiting for disk space. Bounded by [`Options::pending_max`].
    waiting: Vec<Batch>,
    /// The current segment is full and there is no spare. Writes pause until the next allocation attempt.
    is_stalled: bool,
    /// Time of the next allocation attempt on a full disk.
    allocation_due: Option<Instant>,
    reader: SyncSender<ReaderRequest>,
    /// Locations of written records, for the reader thread to index.
    index_queue: IndexQueue,
    on_durable: OnDurable,
    gauges: Arc<Gauges>,
    mode: SyncMode,
    /// See [`Options::sync_window`].
    sync_window: Duration,
    /// When the last group was dequeued.
    group_began: Instant,
    /// Number of records in the last group.
    group_size: usize,
    /// When the next periodic sync is due; `None` if nothing is unsynced.
    sync_due: Option<Instant>,
    failure_reported: bool,
    poison: Poison,
}

impl WriterThread {
    fn run(mut self) {
        loop {
            let first = match self.wait() {
                Ok(request) => Some(request),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let step = match first {
                Some(first) => {
                    let first = self.await_urgent(first);
                    self.gather();
                    self.take_queued(first)
                }
                None => self.on_timeout(),
            };
            self.report_failure(step);
        }
        let end = self.end();
        self.report_failure(end);
        let _ = notify_reader(&self.reader, ReaderRequest::Ended);
        if !self.failure_reported {
            let closed = self.log.close();
            // No further notification is sent, so `Journal::close` reports this failure.
            let _ = closed.inspect_err(|error| drop(self.poison.set(error)));
        }
    }

    /// Waits for the next request. Times out when a periodic sync, an allocation attempt or an idle batch mark is due.
    fn wait(&self) -> Result<WriterRequest, RecvTimeoutError> {
        if self.failure_reported {
            return self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected);
        }
        let timeout = match self.sync_due.into_iter().chain(self.allocation_due).min() {
            Some(due) => due.saturating_duration_since(Instant::now()),
            None if self.log.needs_attest() => ATTEST_AFTER,
            None => return self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        self.inbox.recv_timeout(timeout)
    }

    /// Keeps lazy batches until another request comes or their time is up. Returns the last request.
    fn await_urgent(&mut self, mut request: WriterRequest) -> WriterRequest {
        let deadline = Instant::now() + LAZY_WAIT_MAX;
        while let WriterRequest::AppendLazily(batch) = request {
            let left = deadline.checked_duration_since(Instant::now()).filter(|_| self.mode == SyncMode::Group);
            match left.and_then(|left| self.inbox.recv_timeout(left).ok()) {
                Some(next) => request = next,
                None => return WriterRequest::Append(batch),
            }
            self.waiting.push(batch);
        }
        request
    }

    /// Group commit: waits for more appends if the last group was large. A single client is not delayed.
    fn gather(&self) {
        if self.mode == SyncMode::Group && self.group_size >= LARGE_GROUP {
            thread::sleep(self.sync_window.saturating_sub(self.group_began.elapsed()));
        }
    }

    /// Processes all queued requests with one write and one sync.
    fn take_queued(&mut self, first: WriterRequest) -> Result<(), Error> {
        let queued: Vec<WriterRequest> = std::iter::once(first).chain(self.inbox.try_iter()).collect();
        let mut purges = Vec::new();
        for request in queued {
            match request {
                WriterRequest::Append(batch) | WriterRequest::AppendLazily(batch) => self.waiting.push(batch),
                WriterRequest::Purge(position, done) => purges.push((position, done)),
            }
        }
        (self.group_began, self.group_size) = (Instant::now(), self.waiting.iter().map(Batch::count).sum());
        self.publish()?;
        let purged = purges.into_iter().try_for_each(|(position, done)| self.purge(position, done));
        self.measure();
        purged
    }

    /// Writes the waiting batches that fit on the disk and reports the durable position.
    fn publish(&mut self) -> Result<(), Error> {
        let committed = self.commit();
        // Update the statistics first, so that they are current when the notification arrives.
        self.measure();
        if let Some(update) = committed? {
            (self.on_durable)(update);
        }
        self.preallocate_next()?;
        self.measure();
        Ok(())
    }

    /// Writes the batches and syncs if a sync is due. Returns the notification to send.
    fn commit(&mut self) -> Result<Option<Durable>, Error> {
        let before = self.log.appended();
        self.write()?;
        let upto = self.log.appended();
        if upto == before {
            return Ok(None);
        }
        if let SyncMode::Periodic { interval } = self.mode {
            let due = *self.sync_due.get_or_insert_with(|| Instant::now() + interval);
            if due > Instant::now() {
                return Ok(Some(Durable::Written(upto)));
            }
        }
        self.sync().map(Some)
    }

    /// Writes all batches at once or, if they do not fit, one at a time until the disk is full.
    fn write(&mut self) -> Result<(), Error> {
        if self.is_stalled && self.allocation_due.is_some_and(|due| due > Instant::now()) {
            return Ok(());
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        let mut written = self.write_some(&waiting)?;
        while written < waiting.len() && self.write_some(&waiting[written..=written])? == 1 {
            written += 1;
        }
        let size: usize = waiting.drain(..written).map(|batch| batch.size()).sum();
        self.gauges.pending_bytes.fetch_sub(size, Ordering::Relaxed);
        self.is_stalled = !waiting.is_empty();
        self.waiting = waiting;
        Ok(())
    }

    /// Writes all of the batches, or none if the disk is full. Returns the number written.
    fn write_some(&mut self, batches: &[Batch]) -> Result<usize, Error> {
        let placements = match self.log.write(batches) {
            Err(Error::DiskFull { refusal, .. }) => {
                self.note_full(refusal);
                return Ok(0);
            }
            written => written?,
        };
        if self.index_queue.add(placements, self.log.appended()) {
            notify_reader(&self.reader, ReaderRequest::Written)?;
        }
        self.gauges.batch_count.fetch_add(batches.len() as u64, Ordering::Relaxed);
        Ok(batches.len())
    }

    /// Preallocates the next segment before it is needed.
    fn preallocate_next(&mut self) -> Result<(), Error> {
        let has_spare = self.log.spare_count() > 0;
        if self.allocation_due.map_or(has_spare, |due| due > Instant::now()) {
            return Ok(());
        }
        match self.log.preallocate(1, self.gauges.left_free.load(Ordering::Relaxed)) {
            Err(Error::DiskFull { refusal, .. }) => self.note_full(refusal),
            preallocate => {
                preallocate?;
                self.allocation_due = None;
                self.gauges.is_disk_full.store(false, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn note_full(&mut self, refusal: String) {
        self.allocation_due = Some(Instant::now() + ALLOCATION_RETRY);
        *self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
        self.gauges.is_disk_full.store(true, Ordering::Relaxed);
    }

    fn sync(&mut self) -> Result<Durable, Error> {
        self.sync_due = None;
        let synced = self.log.sync()?;
        self.gauges.sync_count.fetch_add(1, Ordering::Relaxed);
        Ok(Durable::Synced(synced))
    }

    fn on_timeout(&mut self) -> Result<(), Error> {
        if self.allocation_due.is_some_and(|due| due <= Instant::now()) {
            return self.publish();
        }
        if self.sync_due.is_some() {
            let update = self.sync()?;
            (self.on_durable)(update);
            return Ok(());
        }
        self.log.attest()?;
        self.measure();
        Ok(())
    }

    /// Writes the waiting batches at shutdown. Those that do not fit are dropped, as in a crash.
    fn end(&mut self) -> Result<(), Error> {
        if self.failure_reported || self.waiting.is_empty() {
            return Ok(());
        }
        self.allocation_due = None;
        self.publish()?;
        let needed = self.waiting.iter().map(Batch::size).sum::<usize>() as u64;
        let refusal = self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let dir = self.log.dir().to_path_buf();
        if self.waiting.is_empty() { Ok(()) } else { Err(Error::DiskFull { dir, needed, refusal }) }
    }

    fn purge(&mut self, position: BytePosition, done: OnPurged) -> Result<(), Error> {
        // Records that the caller copied forward must be durable before their originals are deleted.
        if let Err(error) = self.log.sync() {
            done(Err(Error::Poisoned(self.poison.set(&error))));
            return Err(error);
        }
        let purged = self.log.purge_below(position);
        let (first_segment, segments) = (purged.first_segment, purged.segments.clone());
        let done = Box::new(move |removed: Result<(), Error>| done(removed.map(|()| purged)));
        // If the reader has stopped, the callback is dropped and the next open reads the files again.
        let _ = notify_reader(&self.reader, ReaderRequest::Purge { first_segment, segments, done });
        Ok(())
    }

    fn report_failure(&mut self, step: Result<(), Error>) {
        let Err(error) = step else { return };
        let text = self.poison.set(&error);
        (self.sync_due, self.allocation_due) = (None, None);
        if !std::mem::replace(&mut self.failure_reported, true) {
            let _ = notify_reader(&self.reader, ReaderRequest::Failed(text.clone()));
            (self.on_durable)(Durable::Failed(text));
        }
    }

    fn measure(&self) {
        self.gauges.live_bytes.store(self.log.live_bytes(), Ordering::Relaxed);
        self.gauges.segment_count.store(self.log.segment_count(), Ordering::Relaxed);
        self.gauges.left_in_segment.store(self.log.left_in_segment(), Ordering::Relaxed);
    }
}
