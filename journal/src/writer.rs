//! The journal: the log on a thread of its own, with group commit.

use crate::log::{Log, Opened};
use crate::poison::Poison;
use crate::reader::{Answer, Reader, ReaderOrder, ReaderThread, RecordReader, tell};
use crate::record::RecordId;
use crate::room::Left;
use crate::written::Board;
use crate::{Batch, Disk, Error, Forgotten, HlcReservation, Lsn, Options, Replay, Room, SyncMode, VerifiedLog};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long the log is quiet before it writes down what is known synced.
const ATTEST_AFTER: Duration = Duration::from_secs(1);

/// Pause before a full disk is asked for room again.
const ROOM_PAUSE: Duration = Duration::from_secs(1);

/// Records in a group from which on the next one waits for company; one client at a time makes fewer.
const CROWD: usize = 8;

/// News of durability, given on the journal's thread in the order of positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Durable {
    /// All records up to here survive a power cut.
    Synced(Lsn),
    /// All records up to here are written but may be lost to a power cut; in mode `Periodic` they count as published.
    Written(Lsn),
    /// A write or sync failed. Said once; no position follows, later appends are refused.
    Failed(Arc<str>),
}

/// Called for each [`Durable`]; must not block.
pub type OnDurable = Box<dyn Fn(Durable) + Send>;

type OnForgotten = Box<dyn FnOnce(Result<Forgotten, Error>) + Send>;

enum WriterOrder {
    Append(Batch),
    Forget(Lsn, OnForgotten),
}

/// Figures of a running journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stats {
    /// Bytes in live segments.
    pub live_bytes: u64,
    /// Live segments.
    pub segment_count: usize,
    /// Bytes appended and not yet published.
    pub pending_bytes: usize,
    /// Batches written so far.
    pub batch_count: u64,
    /// Syncs that published a position so far.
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
    /// The disk has no room for another segment.
    is_disk_full: AtomicBool,
    /// See [`Journal::leave_free`].
    left_free: AtomicU64,
    /// What it said when it was asked last.
    refusal: Mutex<String>,
}

/// The handle of a running journal: one owner appends. Dropping it writes what is queued and waits for the threads.
pub struct Journal {
    dir: PathBuf,
    orders: Option<Sender<WriterOrder>>,
    reader: Reader,
    appended: Lsn,
    options: Options,
    gauges: Arc<Gauges>,
    poison: Poison,
    threads: Vec<JoinHandle<()>>,
}

impl Journal {
    /// Opens or creates the log in `dir` and starts its threads. All that the replay holds is durable.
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
    /// `NoRoom`, `Io`.
    pub fn start(verified: VerifiedLog, on_durable: OnDurable) -> Result<(Self, Replay), Error> {
        let (dir, options, disk) = (verified.dir.clone(), verified.options.clone(), verified.disk.clone());
        let Opened { log, index, replay } = Log::open_verified(verified)?;
        let gauges = Arc::new(Gauges { left_free: options.left_free.into(), ..Gauges::default() });
        let (reader_orders, reader_inbox) = mpsc::sync_channel(options.reads_max.saturating_mul(2).max(1024));
        let reader = Reader::new(reader_orders.clone(), options.reads_max);
        let records = RecordReader::new(&dir, disk);
        let board = Board::default();
        let news = (board.clone(), log.appended());
        let reading = ReaderThread::new(index, records, news, &reader, gauges.index_bytes.clone());
        let (orders, inbox) = mpsc::channel();
        let (appended, poison) = (log.appended(), log.poison());
        let mut writing = WriterThread {
            log,
            inbox,
            waiting: Vec::new(),
            is_stalled: false,
            room_due: None,
            reader: reader_orders,
            board,
            on_durable,
            gauges: gauges.clone(),
            mode: options.sync,
            sync_window: options.sync_window,
            group_began: Instant::now(),
            group_size: 0,
            sync_due: None,
            failure_told: false,
            poison: poison.clone(),
        };
        writing.keep_ahead()?;
        writing.measure();
        let start = |name: &str, work: Box<dyn FnOnce() + Send>| {
            thread::Builder::new().name(name.to_owned()).spawn(work).map_err(Error::io("start a thread for", &dir))
        };
        let threads = vec![
            start("journal-reader", Box::new(move || reading.run(&reader_inbox)))?,
            start("journal", Box::new(move || writing.run()))?,
        ];
        Ok((Self { dir, orders: Some(orders), reader, appended, options, gauges, poison, threads }, replay))
    }

    /// An empty batch for this journal.
    pub fn batch(&self) -> Batch {
        Batch::new(&self.options)
    }

    /// Queues the records and returns the position after them; never blocks. The batch is emptied.
    ///
    /// # Errors
    /// `Full`, `RecordTooLarge` (the batch keeps its records); `Poisoned` after a failure. A full disk is none: what is appended waits
    /// for room, unpublished, so look at [`room`](Self::room) before you begin something.
    pub fn append(&mut self, batch: &mut Batch) -> Result<Lsn, Error> {
        self.poison.check()?;
        if batch.is_empty() {
            return Ok(self.appended);
        }
        self.check_room(batch)?;
        let orders = self.orders.as_ref().ok_or(Error::Closed("journal"))?;
        let position = self.appended.plus(batch.size());
        self.gauges.pending_bytes.fetch_add(batch.size(), Ordering::Relaxed);
        orders.send(WriterOrder::Append(batch.take())).map_err(|_| Error::Closed("journal"))?;
        self.appended = position;
        Ok(position)
    }

    fn check_room(&self, batch: &Batch) -> Result<(), Error> {
        let (pending, more, max) = (self.pending_bytes(), batch.size(), self.options.pending_max);
        if pending.saturating_add(more) > max {
            return Err(Error::Full { pending, more, max });
        }
        let (size, max) = (batch.largest(), self.options.record_max());
        if size > max { Err(Error::RecordTooLarge { size, max }) } else { Ok(()) }
    }

    /// What may still be begun.
    pub fn room(&self) -> Room {
        let gauges = &self.gauges;
        let pending = self.pending_bytes() as u64;
        let live = gauges.live_bytes.load(Ordering::Relaxed);
        let is_full = gauges.is_disk_full.load(Ordering::Relaxed);
        let left = Left {
            segment_size: u64::from(self.options.segment_size),
            under_cap: self.options.max_bytes.saturating_sub(live + pending),
            on_full_disk: is_full.then(|| gauges.left_in_segment.load(Ordering::Relaxed).saturating_sub(pending)),
        };
        left.room()
    }

    /// Leaves so many bytes of the disk to others from now on, or [`Options::left_free`] if that is more.
    pub fn leave_free(&self, bytes: u64) {
        self.gauges.left_free.store(bytes.max(self.options.left_free), Ordering::Relaxed);
    }

    /// Why there is not ample room, and what to do; `None` if there is.
    pub fn shortage(&self) -> Option<Error> {
        if self.room() == Room::Ample {
            return None;
        }
        let dir = self.dir.clone();
        if self.gauges.is_disk_full.load(Ordering::Relaxed) {
            let refusal = self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone();
            return Some(Error::NoRoom { dir, needed: u64::from(self.options.segment_size), refusal });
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
    pub fn reserve_hlc(&mut self, upto: u64) -> Result<Lsn, Error> {
        let mut batch = self.batch();
        HlcReservation { upto }.push(&mut batch)?;
        self.append(&mut batch)
    }

    /// Position after the last append.
    pub fn appended(&self) -> Lsn {
        self.appended
    }

    /// Bytes that wait for the disk: admit new work only well below [`Options::pending_max`].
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

    /// Removes the leading segments that lie wholly below `position`; the caller vouches that nothing in them is needed
    /// (folded into a durable checkpoint, or appended again). `done` runs when the files are gone.
    ///
    /// # Errors
    /// `Closed` if the journal's thread has ended.
    pub fn forget_below(
        &self,
        position: Lsn,
        done: impl FnOnce(Result<Forgotten, Error>) + Send + 'static,
    ) -> Result<(), Error> {
        let orders = self.orders.as_ref().ok_or(Error::Closed("journal"))?;
        orders.send(WriterOrder::Forget(position, Box::new(done))).map_err(|_| Error::Closed("journal"))
    }

    /// Current figures.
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

    /// Writes and syncs what is queued and ends the threads.
    ///
    /// # Errors
    /// `Poisoned` if a write or sync failed at any time, or if a full disk had no room for what was queued; `Closed` if a thread panicked.
    pub fn close(mut self) -> Result<(), Error> {
        self.stop()?;
        self.poison.check()
    }

    fn stop(&mut self) -> Result<(), Error> {
        self.orders = None;
        // The writer first: it tells the reader to end.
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
    inbox: Receiver<WriterOrder>,
    /// Appended and not written for want of room; bounded by [`Options::pending_max`].
    waiting: Vec<Batch>,
    /// The current segment is full and there is no other: nothing is written before the disk was asked again.
    is_stalled: bool,
    /// When a full disk is asked for room again.
    room_due: Option<Instant>,
    reader: SyncSender<ReaderOrder>,
    /// What the reader is to know without being told each time.
    board: Board,
    on_durable: OnDurable,
    gauges: Arc<Gauges>,
    mode: SyncMode,
    /// See [`Options::sync_window`].
    sync_window: Duration,
    /// When the last group was taken.
    group_began: Instant,
    /// Records of the last group.
    group_size: usize,
    /// When the next periodic sync is due; `None` if nothing is unsynced.
    sync_due: Option<Instant>,
    failure_told: bool,
    poison: Poison,
}

impl WriterThread {
    fn run(mut self) {
        loop {
            let first = match self.wait() {
                Ok(order) => Some(order),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let step = match first {
                Some(first) => {
                    self.gather();
                    self.take_queued(first)
                }
                None => self.on_quiet(),
            };
            self.settle(step);
        }
        let end = self.end();
        self.settle(end);
        let _ = tell(&self.reader, ReaderOrder::Ended);
        if !self.failure_told {
            let closed = self.log.close();
            // nobody hears of news any more, but whoever closes the journal hears of the failure
            let _ = closed.inspect_err(|error| drop(self.poison.set(error)));
        }
    }

    /// The next order, or a time-out when something is due or the log has been quiet.
    fn wait(&self) -> Result<WriterOrder, RecvTimeoutError> {
        if self.failure_told {
            return self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected);
        }
        let patience = match self.sync_due.into_iter().chain(self.room_due).min() {
            Some(due) => due.saturating_duration_since(Instant::now()),
            None if self.log.needs_attest() => ATTEST_AFTER,
            None => return self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        self.inbox.recv_timeout(patience)
    }

    /// Waits for others to share the next sync, if others shared the last one: who works alone is not held up.
    fn gather(&self) {
        if self.mode == SyncMode::Group && self.group_size >= CROWD {
            thread::sleep(self.sync_window.saturating_sub(self.group_began.elapsed()));
        }
    }

    /// Takes all that is queued: one write, one sync.
    fn take_queued(&mut self, first: WriterOrder) -> Result<(), Error> {
        let queued: Vec<WriterOrder> = std::iter::once(first).chain(self.inbox.try_iter()).collect();
        let mut forgets = Vec::new();
        for order in queued {
            match order {
                WriterOrder::Append(batch) => self.waiting.push(batch),
                WriterOrder::Forget(position, done) => forgets.push((position, done)),
            }
        }
        (self.group_began, self.group_size) = (Instant::now(), self.waiting.iter().map(Batch::count).sum());
        self.publish()?;
        let forgotten = forgets.into_iter().try_for_each(|(position, done)| self.forget(position, done));
        self.measure();
        forgotten
    }

    /// Writes what waits, as far as there is room, and tells how far the log is durable.
    fn publish(&mut self) -> Result<(), Error> {
        let committed = self.commit();
        // Figures first: whoever hears the news finds them true.
        self.measure();
        if let Some(news) = committed? {
            (self.on_durable)(news);
        }
        self.keep_ahead()?;
        self.measure();
        Ok(())
    }

    /// Writes the batches and syncs them if it is time; what is to be published.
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

    /// Writes all batches at once; if there is no room for that, one by one while there is.
    fn write(&mut self) -> Result<(), Error> {
        if self.is_stalled && self.room_due.is_some_and(|due| due > Instant::now()) {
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

    /// Writes all of these batches or, for want of room, none; how many that were.
    fn write_some(&mut self, batches: &[Batch]) -> Result<usize, Error> {
        let placements = match self.log.write(batches) {
            Err(Error::NoRoom { refusal, .. }) => {
                self.note_full(refusal);
                return Ok(0);
            }
            written => written?,
        };
        if self.board.add(placements, self.log.appended()) {
            tell(&self.reader, ReaderOrder::Written)?;
        }
        self.gauges.batch_count.fetch_add(batches.len() as u64, Ordering::Relaxed);
        Ok(batches.len())
    }

    /// Sees to it that the next segment has its room before it is needed.
    fn keep_ahead(&mut self) -> Result<(), Error> {
        let has_spare = self.log.spare_count() > 0;
        if self.room_due.map_or(has_spare, |due| due > Instant::now()) {
            return Ok(());
        }
        match self.log.set_aside(1, self.gauges.left_free.load(Ordering::Relaxed)) {
            Err(Error::NoRoom { refusal, .. }) => self.note_full(refusal),
            set_aside => {
                set_aside?;
                self.room_due = None;
                self.gauges.is_disk_full.store(false, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn note_full(&mut self, refusal: String) {
        self.room_due = Some(Instant::now() + ROOM_PAUSE);
        *self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
        self.gauges.is_disk_full.store(true, Ordering::Relaxed);
    }

    fn sync(&mut self) -> Result<Durable, Error> {
        self.sync_due = None;
        let synced = self.log.sync()?;
        self.gauges.sync_count.fetch_add(1, Ordering::Relaxed);
        Ok(Durable::Synced(synced))
    }

    fn on_quiet(&mut self) -> Result<(), Error> {
        if self.room_due.is_some_and(|due| due <= Instant::now()) {
            return self.publish();
        }
        if self.sync_due.is_some() {
            let news = self.sync()?;
            (self.on_durable)(news);
            return Ok(());
        }
        self.log.attest()?;
        self.measure();
        Ok(())
    }

    /// The last words: what waits is written, or given up as a crash would.
    fn end(&mut self) -> Result<(), Error> {
        if self.failure_told || self.waiting.is_empty() {
            return Ok(());
        }
        self.room_due = None;
        self.publish()?;
        let needed = self.waiting.iter().map(Batch::size).sum::<usize>() as u64;
        let refusal = self.gauges.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let dir = self.log.dir().to_path_buf();
        if self.waiting.is_empty() { Ok(()) } else { Err(Error::NoRoom { dir, needed, refusal }) }
    }

    fn forget(&mut self, position: Lsn, done: OnForgotten) -> Result<(), Error> {
        // What the caller appended again instead must be durable first.
        if let Err(error) = self.log.sync() {
            done(Err(Error::Poisoned(self.poison.set(&error))));
            return Err(error);
        }
        let forgotten = self.log.forget_below(position);
        let (first_segment, segments) = (forgotten.first_segment, forgotten.segments.clone());
        let done = Box::new(move |removed: Result<(), Error>| done(removed.map(|()| forgotten)));
        // A reader that has ended drops the callback; the files are read again at the next open.
        let _ = tell(&self.reader, ReaderOrder::Forget { first_segment, segments, done });
        Ok(())
    }

    fn settle(&mut self, step: Result<(), Error>) {
        let Err(error) = step else { return };
        let text = self.poison.set(&error);
        (self.sync_due, self.room_due) = (None, None);
        if !std::mem::replace(&mut self.failure_told, true) {
            let _ = tell(&self.reader, ReaderOrder::Failed(text.clone()));
            (self.on_durable)(Durable::Failed(text));
        }
    }

    fn measure(&self) {
        self.gauges.live_bytes.store(self.log.live_bytes(), Ordering::Relaxed);
        self.gauges.segment_count.store(self.log.segment_count(), Ordering::Relaxed);
        self.gauges.left_in_segment.store(self.log.left_in_segment(), Ordering::Relaxed);
    }
}
