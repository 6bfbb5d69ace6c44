//! Flushes the stores' write buffers to the row store: periodically, when they are large, and at shutdown.
//!
//! The first checkpoint comes 1 s after the start. A node in a crash loop would otherwise never shorten its journal.

use super::buffers::Buffers;
use super::durability::{Durability, wait_for};
use super::log::{NodeLog, StoreLog};
use crate::Fatal;
use crate::{Boxed, Error};
use actix::Addr;
use command_store::actor::{CommandStoreActor, EvictErased, Position, Release, Seal};
use journal::{BytePosition, Journal};
use protocol::{Hlc, Range};
use row_store::disk::{Pace, RowStore, space_for_rows};
use row_store::{Buffer, Checkpoint, Eraser, GroupHorizons};
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// Interval between checks of the disk. It is also the delay before the first checkpoint, because a node that keeps
/// crashing within one period would otherwise never compact its journal, and each restart would take longer.
const POLL: Duration = Duration::from_secs(1);

/// How long a stopping node waits for a journal that may be stalled on a full disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A checkpoint aims to end when this share of the time or memory until the next one is used.
const SPREAD_SHARE: f64 = 0.8;

/// The longest time over which a checkpoint is spread, and the time that is kept for its final sync.
const SPREAD_MAX: Duration = Duration::from_secs(30);
const SYNC_TIME: Duration = Duration::from_secs(1);

/// An actor that has the write buffer and the cache of one slice of the ring. Each result is `None` if it has stopped.
pub(crate) trait RowOwner {
    /// Seals the buffer for checkpoint `number`. Returns it with the times below which its rows may be purged.
    fn seal(&self, number: u64) -> Boxed<'_, Option<(Arc<Buffer>, Hlc, GroupHorizons)>>;

    /// See [`row_store::Rows::release`].
    fn release(&self, horizon: Hlc) -> Boxed<'_, Option<()>>;

    /// See [`row_store::Rows::evict_erased`].
    fn evict(&self, eraser: Eraser) -> Boxed<'_, Option<()>>;
}

impl RowOwner for Addr<CommandStoreActor<StoreLog>> {
    fn seal(&self, number: u64) -> Boxed<'_, Option<(Arc<Buffer>, Hlc, GroupHorizons)>> {
        Box::pin(async move { self.send(Seal(number)).await.ok()? })
    }

    fn release(&self, horizon: Hlc) -> Boxed<'_, Option<()>> {
        Box::pin(async move { self.send(Release(horizon)).await.ok() })
    }

    fn evict(&self, eraser: Eraser) -> Boxed<'_, Option<()>> {
        Box::pin(async move { self.send(EvictErased(eraser)).await.ok() })
    }
}

/// Takes the checkpoints of one row store: that of transactional, of quorum or of hardened tables.
pub(crate) struct Checkpointer {
    rows: Arc<RowStore>,
    stores: Vec<Box<dyn RowOwner>>,
    buffers: Arc<Buffers>,
    log: Arc<NodeLog>,
    durable_rx: watch::Receiver<Durability>,
    /// Notified when the node stops.
    pub(crate) end: Notify,
    /// Notified when journal compaction needs a checkpoint.
    pub(crate) wanted: Notify,
    /// The number of checkpoints begun.
    count: Cell<u64>,
    /// The number of checkpoints that are durable.
    finished: watch::Sender<u64>,
    /// Whether buffers are sealed and not flushed. No further checkpoint may begin until they are.
    is_sealed: Cell<bool>,
    /// The journal position that the last checkpoint covers.
    pub(crate) reached: Cell<BytePosition>,
    /// See [`cluster::Agent::purge_limit`].
    pub(crate) purge_limit: Cell<Hlc>,
    /// The limit of [`Checkpoint::ahead`], if the cluster version allows that.
    pub(crate) purge_limit_ahead: Cell<Option<Hlc>>,
    /// See [`Checkpoint::marks_final`].
    pub(crate) marks_final: Cell<bool>,
}

impl Checkpointer {
    pub(crate) fn new(
        rows: Arc<RowStore>,
        stores: Vec<impl RowOwner + 'static>,
        buffers: Arc<Buffers>,
        log: Arc<NodeLog>,
        durable_rx: watch::Receiver<Durability>,
    ) -> Self {
        let (end, wanted, count, is_sealed) = Default::default();
        Self {
            rows,
            stores: stores.into_iter().map(|store| Box::new(store) as _).collect(),
            buffers,
            log,
            durable_rx,
            end,
            wanted,
            count,
            is_sealed,
            finished: watch::Sender::new(0),
            reached: Cell::new(BytePosition::ZERO),
            purge_limit: Cell::new(Hlc(0)),
            purge_limit_ahead: Cell::new(None),
            marks_final: Cell::new(false),
        }
    }

    /// Takes checkpoints until the node stops. A failure of the row store is fatal.
    pub(crate) async fn run(self: Rc<Self>, period: Duration, fatal: Fatal) {
        if let Err(error) = self.take_all(period).await {
            fatal(error.fatal_message());
        }
    }

    /// Waits until all rows that the stores have now are durable.
    pub(crate) async fn flush_all(&self) -> Option<()> {
        let number = self.count.get() + 1;
        self.wanted.notify_one();
        self.finished().wait_for(|finished| *finished >= number).await.ok().map(drop)
    }

    /// Follows the number of checkpoints that are durable.
    pub(crate) fn finished(&self) -> watch::Receiver<u64> {
        self.finished.subscribe()
    }

    /// Removes the partitions outside `kept`. The stores must have stopped writing them.
    pub(crate) async fn erase(&self, kept: Vec<Range>) -> Option<()> {
        let eraser = Eraser::new(kept);
        let (done, erased) = oneshot::channel();
        self.flush_all().await?;
        // The waiting task may have been cancelled.
        self.rows.erase(eraser.clone(), move || done.send(()).unwrap_or(()));
        erased.await.ok()?;
        for store in &self.stores {
            store.evict(eraser.clone()).await?;
        }
        Some(())
    }

    async fn take_all(&self, period: Duration) -> Result<(), row_store::Error> {
        let mut due_at = Instant::now() + period.min(POLL);
        let mut began = Instant::now();
        let mut is_wanted = false;
        loop {
            tokio::select! {
                biased;
                () = self.end.notified() => return Ok(()),
                () = self.wanted.notified() => {
                    due_at = Instant::now();
                    is_wanted = true;
                }
                () = self.buffers.wanted.notified() => {}
                () = sleep(period.min(POLL)) => {}
            }
            self.rows.check()?;
            let has_space = self.reserve_space();
            let is_tight = self.is_tight();
            if !has_space {
                if self.pause().await {
                    return Ok(());
                }
            } else if is_tight || self.buffers.is_due() || Instant::now() >= due_at {
                let interval = std::mem::replace(&mut began, Instant::now()).elapsed();
                let spread = interval.mul_f64(SPREAD_SHARE).saturating_sub(SYNC_TIME).min(SPREAD_MAX);
                if !self.take_one(if is_tight || is_wanted { Duration::ZERO } else { spread }).await? {
                    return Ok(());
                }
                due_at = began + period;
                is_wanted = false;
            }
        }
    }

    /// Whether to flush at once, while the changes still fit on the disk.
    fn is_tight(&self) -> bool {
        !self.rows.has_space(2 * self.buffers.unwritten())
    }

    /// Makes the journal leave disk space for the buffered changes, unless they no longer fit. Returns whether they do.
    fn reserve_space(&self) -> bool {
        let size = self.buffers.unwritten();
        let has_space = self.rows.has_space(size);
        if has_space {
            self.log.leave_free(space_for_rows(size), self.rows.merge_space());
        } else {
            self.log.leave_free(0, 0);
        }
        self.buffers.set_lacks_space(!has_space);
        has_space
    }

    /// Takes one checkpoint in about `spread`, retrying while the disk is full. Returns false if the node stopped first.
    async fn take_one(&self, mut spread: Duration) -> Result<bool, row_store::Error> {
        let Some(checkpoint) = self.seal().await else { return Ok(false) };
        self.buffers.set_progress(0.0);
        let upto = self.log.appended();
        if !self.wait_durable(upto).await {
            return Ok(false);
        }
        while let Err(error) = self.flush_over(std::mem::take(&mut spread), checkpoint.clone()).await {
            if !error.is_disk_full() {
                return Err(error);
            }
            self.buffers.set_lacks_space(true);
            if self.pause().await {
                return Ok(false);
            }
        }
        self.buffers.set_progress(1.0);
        self.buffers.set_lacks_space(false);
        self.reached.set(BytePosition(checkpoint.position));
        for store in &self.stores {
            // A store that has stopped takes its buffer with it.
            store.release(checkpoint.horizon).await;
        }
        self.is_sealed.set(false);
        self.finished.send_replace(checkpoint.number);
        debug!(number = checkpoint.number, "row checkpoint");
        // Freeing the buffers would hold up the node's thread.
        spawn_blocking(move || drop(checkpoint));
        Ok(true)
    }

    /// Spreads a flush over `spread`. It speeds up if the next buffers or the disk fill, or another task waits for it.
    async fn flush_over(&self, spread: Duration, checkpoint: Checkpoint) -> Result<(), row_store::Error> {
        let is_urgent = Arc::new(AtomicBool::new(spread.is_zero()));
        let urgent = Arc::clone(&is_urgent);
        let buffers = Arc::clone(&self.buffers);
        let began = Instant::now();
        let pace = move |progress| {
            buffers.set_progress(progress);
            if urgent.load(Relaxed) {
                1.0
            } else {
                began.elapsed().div_duration_f64(spread).max(buffers.active_share() / SPREAD_SHARE)
            }
        };
        let mut flushing = pin!(flush_at_pace(&self.rows, checkpoint, Box::new(pace)));
        let tight = async {
            while !self.is_tight() {
                self.reserve_space();
                // A timeout also means that it is time to check again.
                let _ = timeout(POLL, self.buffers.wanted.notified()).await;
            }
        };
        tokio::select! {
            () = tight => {}
            flushed = &mut flushing => return flushed,
            () = self.wanted.notified() => self.wanted.notify_one(),
            () = self.end.notified() => self.end.notify_one(),
        }
        is_urgent.store(true, Relaxed);
        flushing.await
    }

    /// Seals the buffers of all stores. Returns `None` if one has stopped.
    async fn seal(&self) -> Option<Checkpoint> {
        self.count.set(self.count.get() + 1);
        self.is_sealed.set(true);
        let number = self.count.get();
        let position = self.log.appended().0;
        let limit = self.purge_limit.get();
        let limit_ahead = self.purge_limit_ahead.get();
        let marks_final = self.marks_final.get();
        let mut checkpoint = Checkpoint { number, position, horizon: limit, marks_final, ..Checkpoint::default() };
        let mut by_group = Vec::new();
        for store in &self.stores {
            let (buffer, gc_before, ahead) = store.seal(number).await?;
            checkpoint.buffers.push(buffer);
            checkpoint.horizon = checkpoint.horizon.min(gc_before);
            by_group.push(ahead);
        }
        if let Some(limit) = limit_ahead {
            checkpoint.ahead = by_group.into_iter().reduce(GroupHorizons::common).unwrap_or_default().at_most(limit);
        }
        Some(checkpoint)
    }

    /// Waits until the journal is durable up to `upto`. Returns false if the journal fails, or if the node is stopping
    /// and a full disk has stalled the journal.
    async fn wait_durable(&self, upto: Position) -> bool {
        let mut durable_rx = self.durable_rx.clone();
        let durable = pin!(wait_for(&mut durable_rx, upto));
        let stopped = async {
            while !self.pause().await {}
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            reached = durable => reached.is_ok(),
            () = stopped => false,
        }
    }

    /// Sleeps for one poll interval. Returns true early if the node is stopping.
    async fn pause(&self) -> bool {
        tokio::select! {
            () = sleep(POLL) => false,
            () = self.end.notified() => {
                self.end.notify_one();
                true
            }
        }
    }

    /// Shuts down: seals the last changes, closes the journal, then takes a final checkpoint if the disk has space.
    pub(crate) async fn finish(&self) -> Result<(), Error> {
        self.rows.stop_background_work();
        let is_possible = !self.is_sealed.get() && self.rows.has_space(self.buffers.unwritten());
        let checkpoint = if is_possible { self.seal().await } else { None };
        let journal = self.log.take();
        journal.map_or(Ok(()), Journal::close).map_err(|error| Error::Failed(error.to_string()))?;
        let Some(checkpoint) = checkpoint else { return Ok(()) };
        match flush(&self.rows, checkpoint).await {
            Err(error) if !error.is_disk_full() => Err(Error::Failed(error.to_string())),
            _ => Ok(()),
        }
    }
}

/// Makes a checkpoint durable. If the disk was merely full, a later call may succeed.
pub(crate) async fn flush(rows: &RowStore, checkpoint: Checkpoint) -> Result<(), row_store::Error> {
    flush_at_pace(rows, checkpoint, Box::new(|_| 1.0)).await
}

async fn flush_at_pace(rows: &RowStore, checkpoint: Checkpoint, pace: Pace) -> Result<(), row_store::Error> {
    let (done, waiting) = oneshot::channel();
    // The waiting task may have been cancelled.
    rows.checkpoint_at_pace(checkpoint, pace, move |result| drop(done.send(result)));
    waiting.await.unwrap_or_else(|_| Err(row_store::Error::Stopped("the row store is closed".to_owned())))
}
