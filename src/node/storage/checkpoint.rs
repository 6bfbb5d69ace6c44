//! Writes changed rows to the row store, periodically and at shutdown.

use super::durability::{Durability, wait_for};
use super::log::NodeLog;
use super::row_key;
use crate::Error;
use crate::node::startup::start::Fatal;
use actix::Addr;
use command_store::actor::{CommandStoreActor, CountDirty, Position, TakeDirty};
use journal::{BytePosition, Capacity, Journal, RowChange, RowCheckpoint};
use protocol::{Bytes, Key};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::sleep;
use tracing::{debug, error};

/// Number of changes sent to the row thread at once.
const CHUNK: usize = 1024;

/// The pause after each chunk, and the limit on the sum of one checkpoint's pauses.
const CHUNK_PAUSE: Duration = Duration::from_millis(50);
const PAUSES_MAX: Duration = Duration::from_secs(20);

/// Delay before the first checkpoint. It is short because a node that keeps crashing within one period would otherwise
/// never compact its journal, and each restart would take longer.
const FIRST: Duration = Duration::from_secs(1);

/// How long a stopping node waits for a journal that may be stalled on a full disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Retry interval while the row thread's queue is full.
const FULL_PAUSE: Duration = Duration::from_millis(5);

/// Copies changed rows from the command stores to the row thread.
pub(crate) struct Checkpointer {
    pub(crate) checkpoint: RowCheckpoint,
    pub(crate) stores: Vec<Addr<CommandStoreActor<NodeLog>>>,
    pub(crate) log: Rc<RefCell<NodeLog>>,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    pub(crate) fatal: Fatal,
    /// Notified when the node stops.
    pub(crate) end: Notify,
    /// Notified when journal compaction needs a checkpoint.
    pub(crate) wanted: Notify,
    /// Changes were taken from the stores but not written. No further marker may be written, since it would cover
    /// missing rows.
    pub(crate) has_failed: Cell<bool>,
    /// The journal position that the last checkpoint covers.
    pub(crate) reached: Cell<BytePosition>,
}

/// The amount of changed rows that no checkpoint has written yet.
struct Changed {
    rows: usize,
    /// Approximate total size.
    bytes: u64,
}

impl Changed {
    /// Estimated bytes that remain after `written` rows.
    fn beyond(&self, written: usize) -> u64 {
        let rows = self.rows.max(1) as u64;
        self.bytes / rows * rows.saturating_sub(written as u64)
    }

    fn chunk_pause(&self) -> Duration {
        let chunks = self.rows.div_ceil(CHUNK).max(1);
        CHUNK_PAUSE.min(PAUSES_MAX / u32::try_from(chunks).unwrap_or(u32::MAX))
    }
}

/// Changed rows, with `None` for a deleted one.
type ChangedRows = Vec<(Key, Option<Bytes>)>;

impl Checkpointer {
    /// Takes a checkpoint every `period` and on request, until the node stops. A disk failure is fatal: written rows
    /// may be lost, and the journal would grow without bound.
    ///
    /// Not cancel-safe, because the stores hand out each change only once.
    pub(crate) async fn run(self: Rc<Self>, period: Duration) {
        let (mut pause, mut is_first) = (period.min(FIRST), true);
        loop {
            tokio::select! {
                () = self.end.notified() => return,
                () = self.wanted.notified() => {}
                () = self.space_runs_low() => {}
                () = sleep(pause) => {}
            }
            let changed = match self.changed().await {
                Some(changed) if self.checkpoint.has_space(changed.bytes) => changed,
                _ => {
                    debug!("skipping the row checkpoint because the disk is full; changed rows stay in memory");
                    pause = period.min(FIRST);
                    continue;
                }
            };
            // Do not throttle the first checkpoint, or a node in a crash loop might never finish one.
            let chunk_pause = if is_first { Duration::ZERO } else { changed.chunk_pause() };
            (pause, is_first) = (period, false);
            match self.take_one(&changed, chunk_pause).await {
                Ok(rows) => debug!(rows, "row checkpoint"),
                Err(error) => {
                    self.has_failed.set(true);
                    self.log.borrow().leave_free(0);
                    if let Err(lost) = self.checkpoint.check() {
                        return (self.fatal)(lost.to_string());
                    }
                    return error!(
                        "row checkpoints are disabled until the node restarts, so the journal will grow: {error}"
                    );
                }
            }
        }
    }

    /// Returns when the disk still has space for the changed rows, but not for twice as many.
    async fn space_runs_low(&self) {
        loop {
            sleep(FIRST).await;
            let changed = self.changed().await.map_or(0, |changed| changed.bytes);
            if self.checkpoint.has_space(changed) && !self.checkpoint.has_space(2 * changed) {
                return;
            }
        }
    }

    /// Measures the changed rows and makes the journal leave disk space for them. Returns `None` if a store has
    /// stopped.
    async fn changed(&self) -> Option<Changed> {
        let mut changed = Changed { rows: 0, bytes: 0 };
        for store in &self.stores {
            let (rows, bytes) = store.send(CountDirty).await.ok()?;
            changed.rows += rows;
            changed.bytes += bytes as u64;
        }
        // If the checkpoint no longer fits, let the journal use the remaining space.
        let is_possible = self.checkpoint.has_space(changed.bytes);
        self.log.borrow().leave_free(if is_possible { self.checkpoint.space_needed(changed.bytes) } else { 0 });
        Some(changed)
    }

    /// Takes one checkpoint, in chunks with pauses, so that it does not monopolise the stores, the CPU or the disk.
    async fn take_one(&self, changed: &Changed, chunk_pause: Duration) -> Result<usize, Error> {
        let from = self.log.borrow().appended();
        let mut count = 0;
        for store in &self.stores {
            loop {
                let rest = changed.beyond(count) + self.checkpoint.unwritten();
                self.log.borrow().leave_free(self.checkpoint.space_needed(rest));
                self.wait_for_space(rest).await?;
                let rows = take(store, CHUNK).await?;
                if rows.is_empty() {
                    break;
                }
                // Rows must not reach the disk before the journal records that produced them are durable.
                let upto = self.log.borrow().appended();
                self.wait_durable(upto).await?;
                write_rows(&self.checkpoint, &rows).await?;
                count += rows.len();
                // Do not throttle when the journal needs this checkpoint to free space.
                if self.log.borrow().capacity() == Capacity::Ample {
                    self.pause(chunk_pause).await;
                }
            }
        }
        self.commit_with_retry(BytePosition(from.0)).await?;
        self.reached.set(BytePosition(from.0));
        Ok(count)
    }

    /// Commits the checkpoint at `position`, retrying while the disk is full. The changes stay in memory meanwhile.
    async fn commit_with_retry(&self, position: BytePosition) -> Result<(), Error> {
        loop {
            match commit_checkpoint(&self.checkpoint, position).await {
                Err(error) if error.is_disk_full() => {
                    self.wait_while_full().await?;
                    self.wait_for_space(self.checkpoint.unwritten()).await?;
                }
                ended => return ended.map_err(failed),
            }
        }
    }

    /// Sleeps before a retry on a full disk. Fails if the node is stopping.
    async fn wait_while_full(&self) -> Result<(), Error> {
        let stops = self.pause(FIRST).await;
        if stops {
            Err(Error::Failed("checkpoint abandoned: the node is stopping and its disk is full".to_owned()))
        } else {
            Ok(())
        }
    }

    /// Waits until the journal is durable up to `upto`. A stopping node times out, since a full disk can stall the
    /// journal.
    async fn wait_durable(&self, upto: Position) -> Result<(), Error> {
        let mut durable_rx = self.durable_rx.clone();
        let durable = pin!(wait_for(&mut durable_rx, upto));
        let stopped = async {
            while !self.pause(FIRST).await {}
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            reached = durable => reached.map_err(Error::Failed),
            () = stopped => Err(Error::Failed("checkpoint abandoned: the node is stopping and its journal is stalled".to_owned())),
        }
    }

    /// Waits for enough free space, since the disk may fill up during a checkpoint.
    async fn wait_for_space(&self, bytes: u64) -> Result<(), Error> {
        while !self.checkpoint.has_space(bytes) {
            self.wait_while_full().await?;
        }
        Ok(())
    }

    /// Sleeps for `pause`. Returns true early if the node is stopping.
    async fn pause(&self, pause: Duration) -> bool {
        tokio::select! {
            () = sleep(pause) => false,
            () = self.end.notified() => {
                self.end.notify_one();
                true
            }
        }
    }

    /// Shuts down: collects the last changes, closes the journal, then writes a final checkpoint.
    pub(crate) async fn finish(self) -> Result<(), Error> {
        let has_space = self.changed().await.is_some_and(|changed| self.checkpoint.has_space(changed.bytes));
        let from = self.log.borrow().appended();
        let mut rows = Vec::new();
        for store in &self.stores {
            rows.extend(take(store, usize::MAX).await?);
        }
        let journal = self.log.borrow_mut().take();
        journal.map_or(Ok(()), Journal::close).map_err(failed)?;
        if self.has_failed.get() || !has_space {
            return Ok(());
        }
        write_rows(&self.checkpoint, &rows).await?;
        match commit_checkpoint(&self.checkpoint, BytePosition(from.0)).await {
            Err(error) if error.is_disk_full() => Ok(()),
            ended => ended.and_then(|()| self.checkpoint.close()).map_err(failed),
        }
    }
}

/// Takes up to `most` changed rows from a store.
async fn take(store: &Addr<CommandStoreActor<NodeLog>>, most: usize) -> Result<ChangedRows, Error> {
    store
        .send(TakeDirty(most))
        .await
        .map_err(|error| Error::Failed(format!("cannot collect changed rows from a command store: {error}")))
}

/// Sends rows to the row thread, waiting while its queue is full.
pub(crate) async fn write_rows(checkpoint: &RowCheckpoint, rows: &[(Key, Option<Bytes>)]) -> Result<(), Error> {
    let change = |(key, rows): &(Key, Option<Bytes>)| RowChange {
        key: row_key::encode(key),
        value: rows.as_ref().map(|rows| rows.to_vec()),
    };
    for chunk in rows.chunks(CHUNK) {
        loop {
            match checkpoint.apply(chunk.iter().map(change).collect()) {
                Err(journal::Error::RowsFull { .. }) => sleep(FULL_PAUSE).await,
                applied => break applied.map_err(failed)?,
            }
        }
    }
    Ok(())
}

/// Makes all rows sent so far durable and records that they cover the journal up to `position`.
///
/// # Errors
/// A disk error. If the disk was merely full, a later call may succeed.
pub(crate) async fn commit_checkpoint(
    checkpoint: &RowCheckpoint,
    position: BytePosition,
) -> Result<(), journal::Error> {
    let (done, waiting) = oneshot::channel();
    let done = Box::new(move |result| {
        // The waiting task may have been cancelled.
        let _ = done.send(result);
    });
    checkpoint.checkpoint(position, done)?;
    waiting.await.unwrap_or(Err(journal::Error::Closed("row checkpoint"))).map(|_| ())
}

fn failed(error: journal::Error) -> Error {
    Error::Failed(error.to_string())
}
