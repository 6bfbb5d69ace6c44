//! Gives up the oldest segments of the journal. Sync points have settled nearly all they say of transactions; the few that are left are
//! written anew, and then rows are awaited on disk that show what all the others have written.

use super::checkpoint::Checkpointer;
use super::durability::{Durability, wait_for};
use super::log::NodeLog;
use crate::Error;
use crate::node::peers::admission::Standing;
use actix::Addr;
use command_store::StoreInput;
use command_store::actor::{CommandStoreActor, RewritesLeft, Survivors};
use journal::{Lsn, Oldest, RealDisk, RecordId, Room};
use protocol::{Inbox, Tell, Timestamp, TxnId};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

/// Pause between two looks at the oldest segment.
const PAUSE: Duration = Duration::from_secs(1);

/// Pause after a failure; the journal goes on growing meanwhile, up to its bound.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Pause between two looks at transactions that are being read back.
const REWRITE_PAUSE: Duration = Duration::from_millis(5);

/// Transactions written anew at once.
const CHUNK: usize = 128;

/// A segment is left alone while more than one in so many of its bytes is needed, and more than so many.
const SURVIVORS_SHARE: usize = 20;
const SURVIVORS_MIN: usize = 64 << 10;

/// Transactions that a store is asked about at once: its clients wait meanwhile.
const ASKED_MAX: usize = 1024;

/// As many segments that only wait for rows on disk do not wait for the next checkpoint's time: at first, since a node that ends again and again
/// would keep them all; and later, or fewer if they come to a quarter of what the journal may hold.
const READY_FIRST: usize = 4;
const READY_MAX: u64 = 16;

/// What it takes to shorten the journal of a node.
pub(crate) struct Compactor {
    pub(crate) dir: PathBuf,
    pub(crate) log: Rc<RefCell<NodeLog>>,
    pub(crate) stores: Vec<Addr<CommandStoreActor<NodeLog>>>,
    pub(crate) standing: Rc<Standing>,
    pub(crate) checkpointer: Rc<Checkpointer>,
    pub(crate) news: watch::Receiver<Durability>,
    /// See [`ready_max`].
    pub(crate) ready_max: usize,
}

/// A segment that can go as soon as rows are on disk that were taken after `after`.
struct Ready {
    end: Lsn,
    after: Lsn,
}

/// How far the compactor has come.
#[derive(Default)]
struct Progress {
    /// In the order of the journal.
    ready: VecDeque<Ready>,
    /// What was read of the next one.
    next: Option<Oldest>,
    /// Rows were asked for when they stood for the journal up to here.
    asked: Option<Lsn>,
}

/// Segments that may wait for rows on disk. *Units*: bytes.
pub(crate) fn ready_max(journal_max: u64, segment_size: u64) -> usize {
    (journal_max / segment_size.max(1) / 4).clamp(1, READY_MAX) as usize
}

impl Compactor {
    /// Goes on until it is dropped.
    pub(crate) async fn run(self) {
        let mut progress = Progress::default();
        loop {
            let done = self.step(&mut progress).await;
            sleep(match done {
                Ok(true) => Duration::ZERO,
                Ok(false) => PAUSE,
                Err(error) => {
                    warn!("the journal cannot be shortened now: {error}");
                    FAILURE_PAUSE
                }
            })
            .await;
        }
    }

    /// False if there is nothing to do just now.
    async fn step(&self, progress: &mut Progress) -> Result<bool, Error> {
        let reached = self.checkpointer.reached.get();
        let free = progress.ready.iter().take_while(|ready| ready.after <= reached).count();
        if let Some(ready) = progress.ready.drain(..free).next_back() {
            self.give_up_below(ready.end).await?;
            return Ok(true);
        }
        let is_scarce = !progress.ready.is_empty() && self.log.borrow().room() != Room::Ample;
        let enough = if progress.asked.is_none() { READY_FIRST.min(self.ready_max) } else { self.ready_max };
        if (is_scarce || progress.ready.len() >= enough) && progress.asked.replace(reached) != Some(reached) {
            self.checkpointer.wanted.notify_one();
        }
        let Some(segment) = self.next(progress).await? else { return Ok(false) };
        let (end, after) = (segment.end, self.write_anew(segment).await?);
        let Some(after) = after else { return Ok(false) };
        progress.ready.push_back(Ready { end, after });
        progress.next = None;
        Ok(true)
    }

    /// The oldest segment that nobody has looked after yet. What is written anew lies in a later one and may be written anew again: at most
    /// one byte in twenty each time.
    async fn next<'a>(&self, progress: &'a mut Progress) -> Result<Option<&'a Oldest>, Error> {
        let count = self.log.borrow().stats().map_or(0, |stats| stats.segment_count);
        if progress.next.is_none() && count > 1 + progress.ready.len() {
            let (dir, from) = (self.dir.clone(), progress.ready.back().map_or(Lsn::ZERO, |ready| ready.end));
            let read = spawn_blocking(move || Oldest::read(&dir, &RealDisk, from)).await;
            progress.next = read.map_err(|error| Error::Failed(error.to_string()))?.map_err(failed)?;
        }
        Ok(progress.next.as_ref())
    }

    /// Has whatever of a segment is still on record written anew, and gives the position after that; `None` if it is too much.
    async fn write_anew(&self, segment: &Oldest) -> Result<Option<Lsn>, Error> {
        let mut bytes_left = SURVIVORS_MIN + segment.size() / SURVIVORS_SHARE;
        let mut survivors = Vec::new();
        for (nth, store) in (0..).zip(&self.stores) {
            let Some(ids) = survivors_of(segment, nth, store, &mut bytes_left).await? else { return Ok(None) };
            survivors.push(ids);
        }
        for (store, ids) in self.stores.iter().zip(&survivors) {
            rewrite(store, ids).await?;
        }
        let rewritten: usize = survivors.iter().map(Vec::len).sum();
        debug!(end = %segment.end, rewritten, "a segment waits for the next row checkpoint");
        Ok(Some(Lsn(self.log.borrow().appended().0)))
    }

    async fn give_up_below(&self, end: Lsn) -> Result<(), Error> {
        let noted = self.standing.give_up_below(end).map_err(Error::Failed)?;
        wait_for(&mut self.news.clone(), noted).await.map_err(Error::Failed)?;
        NodeLog::give_up(&self.log, end).await?;
        debug!(%end, "the journal begins later now");
        Ok(())
    }
}

/// The transaction that a record is about.
fn txn_id(id: &RecordId) -> Option<TxnId> {
    Timestamp::from_bytes(id).ok().and_then(TxnId::from_timestamp)
}

/// The transactions in a segment that a store must keep; `None` once they come to more than `bytes_left`.
async fn survivors_of(
    segment: &Oldest,
    nth: u16,
    store: &Addr<CommandStoreActor<NodeLog>>,
    bytes_left: &mut usize,
) -> Result<Option<Vec<TxnId>>, Error> {
    let mut survivors = Vec::new();
    let mut ids = segment.ids(nth).filter_map(txn_id).peekable();
    while ids.peek().is_some() {
        let asked = ids.by_ref().take(ASKED_MAX).collect();
        for id in store.send(Survivors(asked)).await.map_err(gone)? {
            let Some(left) = bytes_left.checked_sub(segment.size_of(nth, &id.as_timestamp().to_bytes())) else {
                return Ok(None);
            };
            *bytes_left = left;
            survivors.push(id);
        }
    }
    Ok(Some(survivors))
}

/// Has a store append the whole records of `ids`, and its bounds.
async fn rewrite(store: &Addr<CommandStoreActor<NodeLog>>, ids: &[TxnId]) -> Result<(), Error> {
    for chunk in ids.chunks(CHUNK) {
        let inputs: Inbox<StoreInput> = chunk.iter().map(|id| StoreInput::Rewrite { txn_id: *id }).collect();
        store.do_send(Tell(inputs));
        while store.send(RewritesLeft).await.map_err(gone)? > 0 {
            sleep(REWRITE_PAUSE).await;
        }
    }
    store.send(Tell(vec![StoreInput::RewriteBounds])).await.map_err(gone)
}

fn gone(error: actix::MailboxError) -> Error {
    Error::Failed(format!("a store does not answer: {error}"))
}

fn failed(error: journal::Error) -> Error {
    Error::Failed(error.to_string())
}
