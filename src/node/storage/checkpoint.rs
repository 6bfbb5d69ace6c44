//! The row checkpoint: now and then, and at the end, what changed goes to disk.

use super::durability::{Durability, wait_for};
use super::log::NodeLog;
use super::row_key;
use crate::Error;
use crate::node::startup::start::Fatal;
use actix::Addr;
use command_store::actor::{CommandStoreActor, CountDirty, Position, TakeDirty};
use journal::{Journal, Lsn, Room, RowChange, RowCheckpoint};
use protocol::{Bytes, Key};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::sleep;
use tracing::{debug, error};

/// Changes handed over at once.
const CHUNK: usize = 1024;

/// Pause behind each chunk, and the most that all pauses of a checkpoint come to.
const CHUNK_PAUSE: Duration = Duration::from_millis(50);
const PAUSES_MAX: Duration = Duration::from_secs(20);

/// The first checkpoint comes this soon after the start: a node that ends again and again before a period is over would keep its whole
/// journal, and take ever longer to come back.
const FIRST: Duration = Duration::from_secs(1);

/// How long a node that stops waits for a journal that may have no room.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// Pause before changes are handed over again that the row thread had no room for.
const FULL_PAUSE: Duration = Duration::from_millis(5);

/// Brings rows of the stores to the row thread.
pub(crate) struct Checkpointer {
    pub(crate) checkpoint: RowCheckpoint,
    pub(crate) stores: Vec<Addr<CommandStoreActor<NodeLog>>>,
    pub(crate) log: Rc<RefCell<NodeLog>>,
    pub(crate) news: watch::Receiver<Durability>,
    pub(crate) fatal: Fatal,
    /// Rings when the node stops.
    pub(crate) end: Notify,
    /// Rings when the journal is waiting for rows to be written down.
    pub(crate) wanted: Notify,
    /// Rows were taken from the stores and did not arrive: a marker would vouch for what is not there.
    pub(crate) has_failed: Cell<bool>,
    /// The rows on disk stand for everything in the journal up to here.
    pub(crate) reached: Cell<Lsn>,
}

/// What no checkpoint has yet.
struct Changed {
    rows: usize,
    /// About how many.
    bytes: u64,
}

impl Changed {
    /// What is left of it once `written` rows are on disk.
    fn beyond(&self, written: usize) -> u64 {
        let rows = self.rows.max(1) as u64;
        self.bytes / rows * rows.saturating_sub(written as u64)
    }

    fn chunk_pause(&self) -> Duration {
        let chunks = self.rows.div_ceil(CHUNK).max(1);
        CHUNK_PAUSE.min(PAUSES_MAX / u32::try_from(chunks).unwrap_or(u32::MAX))
    }
}

/// Rows, and `None` for one that is gone.
type ChangedRows = Vec<(Key, Option<Bytes>)>;

impl Checkpointer {
    /// Takes a checkpoint every `period`, and when one is wanted, until the node stops. A disk that fails is final for the node, as it is under its
    /// journal: what it had taken may be gone, and without checkpoints the journal would grow for ever.
    ///
    /// Must not be dropped half-way, since rows are taken from the stores only once.
    pub(crate) async fn run(self: Rc<Self>, period: Duration) {
        let (mut pause, mut is_first) = (period.min(FIRST), true);
        loop {
            tokio::select! {
                () = self.end.notified() => return,
                () = self.wanted.notified() => {}
                () = self.room_dwindles() => {}
                () = sleep(pause) => {}
            }
            let changed = match self.changed().await {
                Some(changed) if self.checkpoint.has_room(changed.bytes) => changed,
                _ => {
                    debug!("no row checkpoint while the disk is full: the rows stay in memory");
                    pause = period.min(FIRST);
                    continue;
                }
            };
            // whoever ends again and again would never reach the end of a slow one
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
                    return error!("no more row checkpoints, so the next start replays more of the journal: {error}");
                }
            }
        }
    }

    /// Returns when the disk has room for what has changed, and soon will not have it any more.
    async fn room_dwindles(&self) {
        loop {
            sleep(FIRST).await;
            let changed = self.changed().await.map_or(0, |changed| changed.bytes);
            if self.checkpoint.has_room(changed) && !self.checkpoint.has_room(2 * changed) {
                return;
            }
        }
    }

    /// What a checkpoint would write, for which the journal leaves room from now on; `None` if a store does not answer.
    async fn changed(&self) -> Option<Changed> {
        let mut changed = Changed { rows: 0, bytes: 0 };
        for store in &self.stores {
            let (rows, bytes) = store.send(CountDirty).await.ok()?;
            changed.rows += rows;
            changed.bytes += bytes as u64;
        }
        // what is too late for the rows is not kept from the journal
        let is_possible = self.checkpoint.has_room(changed.bytes);
        self.log.borrow().leave_free(if is_possible { self.checkpoint.room_wanted(changed.bytes) } else { 0 });
        Some(changed)
    }

    /// Why in small steps with pauses: a hundred thousand rows at once make everybody else wait for the stores, the processors and the disk.
    async fn take_one(&self, changed: &Changed, chunk_pause: Duration) -> Result<usize, Error> {
        let from = self.log.borrow().appended();
        let mut count = 0;
        for store in &self.stores {
            loop {
                let rest = changed.beyond(count) + self.checkpoint.unwritten();
                self.log.borrow().leave_free(self.checkpoint.room_wanted(rest));
                self.wait_for_room(rest).await?;
                let rows = take(store, CHUNK).await?;
                if rows.is_empty() {
                    break;
                }
                // a disk must not know rows that the log may yet lose
                let upto = self.log.borrow().appended();
                self.wait_durable(upto).await?;
                write_rows(&self.checkpoint, &rows).await?;
                count += rows.len();
                // a journal that is short of room waits for this
                if self.log.borrow().room() == Room::Ample {
                    self.pause(chunk_pause).await;
                }
            }
        }
        self.vouch_in_time(Lsn(from.0)).await?;
        self.reached.set(Lsn(from.0));
        Ok(count)
    }

    /// Vouches as soon as the disk has room: until then, what was handed over stays in memory.
    async fn vouch_in_time(&self, position: Lsn) -> Result<(), Error> {
        loop {
            match vouch(&self.checkpoint, position).await {
                Err(error) if error.is_lack_of_room() => {
                    self.wait_while_full().await?;
                    self.wait_for_room(self.checkpoint.unwritten()).await?;
                }
                ended => return ended.map_err(failed),
            }
        }
    }

    /// A pause for a disk that is full.
    async fn wait_while_full(&self) -> Result<(), Error> {
        let stops = self.pause(FIRST).await;
        if stops { Err(Error::Failed("the node stops while its disk is full".to_owned())) } else { Ok(()) }
    }

    /// Waits for the log, which on a full disk may stand still: then a node that stops does not wait for ever.
    async fn wait_durable(&self, upto: Position) -> Result<(), Error> {
        let mut news = self.news.clone();
        let durable = pin!(wait_for(&mut news, upto));
        let stopped = async {
            while !self.pause(FIRST).await {}
            sleep(STOP_PATIENCE).await;
        };
        tokio::select! {
            reached = durable => reached.map_err(Error::Failed),
            () = stopped => Err(Error::Failed("the node stops while its journal cannot write".to_owned())),
        }
    }

    /// The disk may fill up while a checkpoint is at work.
    async fn wait_for_room(&self, bytes: u64) -> Result<(), Error> {
        while !self.checkpoint.has_room(bytes) {
            self.wait_while_full().await?;
        }
        Ok(())
    }

    /// Whether the node stops, which ends the pause early.
    async fn pause(&self, pause: Duration) -> bool {
        tokio::select! {
            () = sleep(pause) => false,
            () = self.end.notified() => {
                self.end.notify_one();
                true
            }
        }
    }

    /// The end: the last rows are taken, the journal is closed, and then the rows.
    pub(crate) async fn finish(self) -> Result<(), Error> {
        let has_room = self.changed().await.is_some_and(|changed| self.checkpoint.has_room(changed.bytes));
        let from = self.log.borrow().appended();
        let mut rows = Vec::new();
        for store in &self.stores {
            rows.extend(take(store, usize::MAX).await?);
        }
        let journal = self.log.borrow_mut().take();
        journal.map_or(Ok(()), Journal::close).map_err(failed)?;
        if self.has_failed.get() || !has_room {
            return Ok(());
        }
        write_rows(&self.checkpoint, &rows).await?;
        match vouch(&self.checkpoint, Lsn(from.0)).await {
            Err(error) if error.is_lack_of_room() => Ok(()),
            ended => ended.and_then(|()| self.checkpoint.close()).map_err(failed),
        }
    }
}

/// At most so many of the changed rows of a store.
async fn take(store: &Addr<CommandStoreActor<NodeLog>>, most: usize) -> Result<ChangedRows, Error> {
    store.send(TakeDirty(most)).await.map_err(|error| Error::Failed(format!("a store does not answer: {error}")))
}

/// Hands rows to the row thread, as fast as it takes them.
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

/// Waits until everything handed over is durable; from then on it stands for the log up to `position`.
///
/// *Errors*: those of the disk; if it was only full, a later call may succeed.
pub(crate) async fn vouch(checkpoint: &RowCheckpoint, position: Lsn) -> Result<(), journal::Error> {
    let (done, waiting) = oneshot::channel();
    let done = Box::new(move |result| {
        // whoever waited may have been stopped
        let _ = done.send(result);
    });
    checkpoint.checkpoint(position, done)?;
    waiting.await.unwrap_or(Err(journal::Error::Closed("row checkpoint"))).map(|_| ())
}

fn failed(error: journal::Error) -> Error {
    Error::Failed(error.to_string())
}
