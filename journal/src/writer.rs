//! The writer thread, which runs the log with group commit.
//!
//! Group commit waits up to `sync_window`, but only if the last group was large. Always waiting would slow a single
//! client. Ending the wait at the first pause in the arrivals would cost throughput.
//!
//! A worker never syncs the journal itself, even when it is idle. That would save two hand-overs. But a disk that
//! stalls would then also stop the node's reads, heartbeats and health checks.

use crate::index_queue::IndexQueue;
use crate::log::Log;
use crate::poison::Poison;
use crate::reader::{ReaderRequest, notify_reader};
use crate::{Batch, BytePosition, Error, Options, Purged, Stopwatch, SyncMode};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Idle time after which the synced position is recorded in a batch mark.
const ATTEST_AFTER: Duration = Duration::from_secs(1);

/// Interval between allocation attempts on a full disk.
const ALLOCATION_RETRY: Duration = Duration::from_secs(1);

/// A log that rolls into the space for merges has at most this many segments afterwards.
const BORROWING_SEGMENTS_MAX: usize = 3;

/// After a group of at least this many records, the next sync waits for `sync_window`. A single client produces smaller
/// groups.
const LARGE_GROUP: usize = 8;

/// The longest time for which a lazy batch waits for an urgent one. It outlasts the gap between two waves of bundles.
const LAZY_WAIT_MAX: Duration = Duration::from_millis(20);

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

pub(crate) enum WriterRequest {
    Append(Batch),
    AppendLazily(Batch),
    /// Ends the wait of the lazy batches before it.
    Hasten,
    Purge(BytePosition, OnPurged),
}

/// What the threads publish for the handle.
#[derive(Default)]
pub(crate) struct Gauges {
    pub(crate) live_bytes: AtomicU64,
    pub(crate) segment_count: AtomicUsize,
    pub(crate) pending_bytes: AtomicUsize,
    pub(crate) batch_count: AtomicU64,
    pub(crate) sync_count: AtomicU64,
    /// Runs whenever the writer works, and records only its syncs.
    pub(crate) syncs: Stopwatch,
    pub(crate) index_bytes: Arc<AtomicUsize>,
    pub(crate) left_in_segment: AtomicU64,
    /// The disk has no space for another segment.
    pub(crate) is_disk_full: AtomicBool,
    /// See [`crate::Journal::leave_free`].
    pub(crate) left_free: AtomicU64,
    /// The part of `left_free` that the next checkpoint needs.
    pub(crate) left_for_checkpoint: AtomicU64,
    /// Error message of the last failed allocation.
    pub(crate) refusal: Mutex<String>,
}

pub(crate) struct WriterThread {
    log: Log,
    inbox: Receiver<WriterRequest>,
    /// Batches that are waiting for disk space. Bounded by [`Options::pending_max`].
    waiting: Vec<Batch>,
    /// The current segment is full and there is no spare. Writes pause until the next allocation attempt.
    is_stalled: bool,
    /// Time of the next allocation attempt on a full disk.
    allocation_due: Option<Instant>,
    /// The number of the current segment, and when it is sealed even if it is not full.
    roll_due: (u64, Instant),
    segment_age_max: Duration,
    segment_size: u64,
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
    /// The position of the last notification.
    reported: BytePosition,
    failure_reported: bool,
    poison: Poison,
}

impl WriterThread {
    /// Preallocates the next segment and publishes the gauges, so that the handle knows its capacity from the start.
    pub(crate) fn new(
        log: Log,
        inbox: Receiver<WriterRequest>,
        (reader, index_queue): (SyncSender<ReaderRequest>, IndexQueue),
        on_durable: OnDurable,
        gauges: Arc<Gauges>,
        options: &Options,
    ) -> Result<Self, Error> {
        let mut writer = Self {
            poison: log.poison(),
            reported: log.synced(),
            roll_due: (log.current_number(), Instant::now() + options.segment_age_max),
            segment_age_max: options.segment_age_max,
            segment_size: options.segment_size.into(),
            log,
            inbox,
            waiting: Vec::new(),
            is_stalled: false,
            allocation_due: None,
            reader,
            index_queue,
            on_durable,
            gauges,
            mode: options.sync,
            sync_window: options.sync_window,
            group_began: Instant::now(),
            group_size: 0,
            sync_due: None,
            failure_reported: false,
        };
        writer.preallocate_next()?;
        writer.measure();
        Ok(writer)
    }

    pub(crate) fn run(mut self) {
        loop {
            let step = match self.next_group() {
                Ok(first) => {
                    self.gather();
                    self.gauges.syncs.start();
                    self.take_queued(first)
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.gauges.syncs.start();
                    self.on_timeout()
                }
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let step = step.and_then(|()| self.roll_if_old());
            self.gauges.syncs.stop(0);
            self.report_failure(step);
        }
        let end = self.end();
        self.report_failure(end);
        let _ = notify_reader(&self.reader, ReaderRequest::Ended);
        if !self.failure_reported {
            // No further notification is sent, so `Journal::close` reports this failure.
            if let Err(error) = self.log.close() {
                self.poison.set(&error);
            }
        }
    }

    /// Waits for the next request. Times out when a periodic sync, an allocation attempt, an idle batch mark or a roll is due.
    fn wait(&self) -> Result<WriterRequest, RecvTimeoutError> {
        if self.failure_reported {
            return self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected);
        }
        let timeout = match self.sync_due.into_iter().chain(self.allocation_due).min() {
            Some(due) => due.saturating_duration_since(Instant::now()),
            None if self.log.needs_attest() => ATTEST_AFTER,
            None => self.roll_due.1.saturating_duration_since(Instant::now()),
        };
        self.inbox.recv_timeout(timeout)
    }

    /// Waits for the request with which the next group is written.
    fn next_group(&mut self) -> Result<WriterRequest, RecvTimeoutError> {
        if self.mode != SyncMode::Group {
            return self.wait();
        }
        // The outcome of a transaction comes soon after the sync of its vote, and then does not wake this thread.
        let mut first = None;
        loop {
            if let Some(request) = self.await_urgent(first) {
                return Ok(request);
            }
            first = Some(self.wait()?);
        }
    }

    /// Keeps lazy batches until another request comes or their time is up. Returns the last request. The thread parks
    /// meanwhile, and a lazy append does not unpark it.
    fn await_urgent(&mut self, mut last: Option<WriterRequest>) -> Option<WriterRequest> {
        let deadline = Instant::now() + LAZY_WAIT_MAX;
        while matches!(last, None | Some(WriterRequest::AppendLazily(_))) {
            match (self.inbox.try_recv(), deadline.checked_duration_since(Instant::now())) {
                (Ok(next), _) => {
                    if let Some(WriterRequest::AppendLazily(batch)) = last.replace(next) {
                        self.waiting.push(batch);
                    }
                }
                (Err(TryRecvError::Empty), Some(left)) => thread::park_timeout(left),
                (Err(_), _) => break,
            }
        }
        last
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
                WriterRequest::Hasten => {}
                WriterRequest::Purge(position, done) => purges.push((position, done)),
            }
        }
        // Whatever arrived during the previous sync forms this group, so groups grow with the load by themselves.
        self.group_began = Instant::now();
        self.group_size = self.waiting.iter().map(Batch::count).sum();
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
            self.report(update);
        }
        // The allocation syncs the directory, so it comes after the notification that replies wait for.
        self.preallocate_next()?;
        self.measure();
        Ok(())
    }

    fn report(&mut self, update: Durable) {
        assert!(!self.failure_reported, "a failure is the last notification");
        if let Durable::Synced(position) | Durable::Written(position) = update {
            assert!(position >= self.reported, "the durable position never falls");
            self.reported = position;
        }
        (self.on_durable)(update);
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
        let pending = self.gauges.pending_bytes.fetch_sub(size, Ordering::Relaxed);
        assert!(pending >= size, "a batch counts as pending from its append until its write");
        self.is_stalled = !waiting.is_empty();
        self.waiting = waiting;
        Ok(())
    }

    /// Writes all of the batches, or none if the disk is full. Returns the number written.
    fn write_some(&mut self, batches: &[Batch]) -> Result<usize, Error> {
        let entries = match self.log.write(batches) {
            Err(Error::DiskFull { refusal, .. }) => {
                self.note_full(refusal);
                return Ok(0);
            }
            written => written?,
        };
        if self.index_queue.add(entries, self.log.appended()) {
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
            Err(Error::DiskFull { refusal, .. }) => {
                self.note_full(refusal);
                self.borrow_segment()?;
            }
            preallocate => {
                preallocate?;
                self.allocation_due = None;
                self.gauges.is_disk_full.store(false, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Renews the current segment from the space that is kept for merges, once a quarter of it is used. The work that
    /// frees space goes there, and could otherwise use it up. The caller purges the old segment soon.
    fn borrow_segment(&mut self) -> Result<(), Error> {
        if self.log.left_in_segment() > self.segment_size / 4 * 3 || self.log.segment_count() >= BORROWING_SEGMENTS_MAX
        {
            return Ok(());
        }
        self.try_roll(self.gauges.left_for_checkpoint.load(Ordering::Relaxed))
    }

    /// Seals a segment that has been current for too long. Its records may hold data that was deleted since.
    fn roll_if_old(&mut self) -> Result<(), Error> {
        let (number, due) = self.roll_due;
        let is_same = number == self.log.current_number();
        if self.failure_reported || (is_same && Instant::now() < due) {
            return Ok(());
        }
        if is_same {
            self.try_roll(self.gauges.left_free.load(Ordering::Relaxed))?;
            self.preallocate_next()?;
            self.measure();
        }
        self.roll_due = (self.log.current_number(), Instant::now() + self.segment_age_max);
        Ok(())
    }

    fn try_roll(&mut self, left_free: u64) -> Result<(), Error> {
        match self.log.roll_early(left_free) {
            Err(Error::DiskFull { .. }) => Ok(()),
            rolled => rolled,
        }
    }

    fn note_full(&mut self, refusal: String) {
        self.allocation_due = Some(Instant::now() + ALLOCATION_RETRY);
        *self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
        self.gauges.is_disk_full.store(true, Ordering::Relaxed);
    }

    fn sync(&mut self) -> Result<Durable, Error> {
        self.sync_due = None;
        self.gauges.syncs.start();
        let synced = self.log.sync()?;
        self.gauges.syncs.stop(1);
        self.gauges.syncs.start();
        assert_eq!(synced, self.log.appended(), "one sync covers the whole group");
        self.gauges.sync_count.fetch_add(1, Ordering::Relaxed);
        Ok(Durable::Synced(synced))
    }

    fn on_timeout(&mut self) -> Result<(), Error> {
        if self.allocation_due.is_some_and(|due| due <= Instant::now()) {
            return self.publish();
        }
        if self.sync_due.is_some() {
            let update = self.sync()?;
            self.report(update);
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
        let first_segment = purged.first_segment;
        let segments = purged.segments.clone();
        let done = Box::new(move |removed: Result<(), Error>| done(removed.map(|()| purged)));
        // If the reader has stopped, the callback is dropped and the next open reads the files again.
        let _ = notify_reader(&self.reader, ReaderRequest::Purge { first_segment, segments, done });
        Ok(())
    }

    fn report_failure(&mut self, step: Result<(), Error>) {
        let Err(error) = step else { return };
        let text = self.poison.set(&error);
        self.sync_due = None;
        self.allocation_due = None;
        if !self.failure_reported {
            self.failure_reported = true;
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
