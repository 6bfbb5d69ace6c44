//! The handle through which a node appends to its journal, and which starts and stops the journal's threads.

use crate::index_queue::IndexQueue;
use crate::log::{Log, Opened};
use crate::poison::Poison;
use crate::reader::{OnRead, Reader, ReaderThread, RecordReader};
use crate::record::RecordId;
use crate::space::SpaceLeft;
use crate::writer::{Gauges, OnDurable, WriterRequest, WriterThread};
use crate::{
    Batch, BytePosition, Capacity, Disk, Error, HlcReservation, Options, Purged, Replay, Timings, VerifiedLog,
};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, PoisonError};
use std::thread::{self, JoinHandle};

/// Lazy appends wait only while they fill less than [`Options::pending_max`] divided by this.
const LAZY_SHARE: usize = 64;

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

/// The handle of a running journal: one owner appends. Dropping it writes what is queued and waits for the threads.
pub struct Journal {
    dir: PathBuf,
    requests: Option<Sender<WriterRequest>>,
    reader: Reader,
    appended: BytePosition,
    /// Whether a lazy append has followed the last [`Journal::hasten`].
    has_lazy: bool,
    options: Options,
    gauges: Arc<Gauges>,
    poison: Poison,
    /// The reader and the writer.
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
        let dir = verified.dir.clone();
        let options = verified.options.clone();
        let disk = verified.disk.clone();
        let Opened { log, index, replay } = Log::open_verified(verified)?;
        let gauges = Arc::new(Gauges {
            left_free: options.left_free.into(),
            left_for_checkpoint: options.left_free.into(),
            ..Gauges::default()
        });
        let (reader_requests, reader_inbox) = mpsc::sync_channel(options.reads_max.saturating_mul(2).max(1024));
        let reader = Reader::new(reader_requests.clone(), options.reads_max);
        let records = RecordReader::new(&dir, disk);
        let index_queue = IndexQueue::default();
        let update = (index_queue.clone(), log.appended());
        let reading = ReaderThread::new(index, records, update, &reader, gauges.index_bytes.clone());
        let (requests, inbox) = mpsc::channel();
        let appended = log.appended();
        let poison = log.poison();
        let to_reader = (reader_requests, index_queue);
        let writing = WriterThread::new(log, inbox, to_reader, on_durable, gauges.clone(), &options)?;
        let start = |name: &str, work: Box<dyn FnOnce() + Send>| {
            thread::Builder::new().name(name.to_owned()).spawn(work).map_err(Error::io("start a thread for", &dir))
        };
        let threads = vec![
            start("journal-reader", Box::new(move || reading.run(&reader_inbox)))?,
            start("journal", Box::new(move || writing.run()))?,
        ];
        let requests = Some(requests);
        Ok((Self { dir, requests, reader, appended, has_lazy: false, options, gauges, poison, threads }, replay))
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
        let position = self.queue(batch, WriterRequest::Append)?;
        self.wake_writer();
        Ok(position)
    }

    /// Syncs the lazy appends at once, because something has begun to wait for them.
    pub fn hasten(&mut self) {
        // At most one request follows each batch, so `pending_max` also bounds their number.
        if std::mem::take(&mut self.has_lazy)
            && self.pending_bytes() > 0
            && self.requests.as_ref().is_some_and(|requests| requests.send(WriterRequest::Hasten).is_ok())
        {
            self.wake_writer();
        }
    }

    fn wake_writer(&self) {
        if let Some(writer) = self.threads.last() {
            writer.thread().unpark();
        }
    }

    /// Like [`append`](Self::append), but the records wait up to 20 ms to share the sync of the next such call.
    ///
    /// # Errors
    /// Those of [`append`](Self::append).
    pub fn append_lazily(&mut self, batch: &mut Batch) -> Result<BytePosition, Error> {
        if self.pending_bytes() + batch.size() > self.options.pending_max / LAZY_SHARE {
            return self.append(batch);
        }
        self.has_lazy = true;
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
        let pending = self.pending_bytes();
        let more = batch.size();
        let max = self.options.pending_max;
        if pending.saturating_add(more) > max {
            return Err(Error::Full { pending, more, max });
        }
        let size = batch.largest();
        let max = self.options.record_max();
        if size > max { Err(Error::RecordTooLarge { size, max }) } else { Ok(()) }
    }

    /// The journal's remaining space, for admission control.
    pub fn capacity(&self) -> Capacity {
        self.space_left().capacity()
    }

    /// The share of a segment that work which frees disk space may still append. It is zero unless the capacity is
    /// scarce only because of the disk.
    pub fn reserve_share(&self) -> f64 {
        self.space_left().reserve_share()
    }

    fn space_left(&self) -> SpaceLeft {
        let gauges = &self.gauges;
        let pending = self.pending_bytes() as u64;
        let live = gauges.live_bytes.load(Ordering::Relaxed);
        let is_full = gauges.is_disk_full.load(Ordering::Relaxed);
        SpaceLeft {
            segment_size: u64::from(self.options.segment_size),
            under_cap: self.options.max_bytes.saturating_sub(live + pending),
            on_full_disk: is_full.then(|| gauges.left_in_segment.load(Ordering::Relaxed).saturating_sub(pending)),
        }
    }

    /// Makes new segments leave these bytes of the disk free, or [`Options::left_free`] if that is more. A journal that
    /// is short of space may borrow from `for_merges`.
    pub fn leave_free(&self, for_checkpoint: u64, for_merges: u64) {
        let least = self.options.left_free;
        self.gauges.left_for_checkpoint.store(for_checkpoint.max(least), Ordering::Relaxed);
        self.gauges.left_free.store(for_checkpoint.saturating_add(for_merges).max(least), Ordering::Relaxed);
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
    pub fn read(&self, store: u16, id: &RecordId, answer: OnRead) -> Result<(), Error> {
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
        requests.send(WriterRequest::Purge(position, Box::new(done))).map_err(|_| Error::Closed("journal"))?;
        self.wake_writer();
        Ok(())
    }

    /// The times of the syncs. The operation in flight may also be a write or an allocation, which can hang as well.
    pub fn sync_timings(&self) -> Timings {
        self.gauges.syncs.timings()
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
        self.wake_writer();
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
