//! Journal compaction. Most transactions in the oldest segments are below the GC watermark. The remaining ones are
//! copied forward, and a segment is deleted once a row checkpoint covers the writes of the others.
//!
//! Journal compaction deletes the oldest segment and merges nothing. Merging would write everything twice. Instead, the
//! segment's live commands are copied to the end of the journal once they are at most 5 % of it.
//!
//! Index cleanup and file deletion run in small steps. Done at once, they stall transactions for seconds.

use super::checkpoint::Checkpointer;
use super::deltas::{SHARED_TAGS, txn_id};
use super::durability::{Durability, wait_for};
use super::layout::Layout;
use super::log::{NodeLog, StoreLog};
use crate::Error;
use actix::Addr;
use command_store::StoreInput;
use command_store::actor::{CommandStoreActor, Position, RewritesLeft, Survivors};
use journal::{BytePosition, Capacity, Oldest, RealDisk};
use protocol::StoreId;
use protocol::{Inbox, Tell, TxnId};
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

/// Interval between checks of the oldest segment.
const PAUSE: Duration = Duration::from_secs(1);

/// Delay after a failure. The journal keeps growing meanwhile, up to its size limit.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Poll interval while a store loads transactions to copy them forward.
const REWRITE_PAUSE: Duration = Duration::from_millis(5);

/// Number of transactions copied forward at once.
const CHUNK: usize = 128;

/// A segment is not compacted while its live records exceed `SURVIVORS_MIN` bytes plus 1/`SURVIVORS_SHARE` of its size.
const SURVIVORS_SHARE: usize = 20;
const SURVIVORS_MIN: usize = 64 << 10;

/// Maximum transaction ids per query to a store, which serves no client while it answers.
const QUERY_IDS_MAX: usize = 1024;

/// Number of segments awaiting a checkpoint that triggers an early one. The first threshold is lower so that a node in
/// a crash loop still compacts. Both are capped at a quarter of the journal's size limit.
const READY_FIRST: usize = 4;
const READY_MAX: u64 = 16;

/// The task that compacts a node's journal.
pub(crate) struct Compactor {
    pub(crate) dir: PathBuf,
    pub(crate) log: Arc<NodeLog>,
    pub(crate) stores: Vec<Addr<CommandStoreActor<StoreLog>>>,
    pub(crate) layout: Layout,
    /// Journals where the journal starts, before the segments below are deleted.
    pub(crate) record_start: Box<dyn Fn(BytePosition) -> Result<Position, String>>,
    pub(crate) checkpointer: Rc<Checkpointer>,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    /// See [`ready_max`].
    pub(crate) ready_max: usize,
    /// Whether half of the journal is used, and some shard waits for a fenced replica.
    pub(crate) is_blocked: Box<dyn Fn() -> bool>,
}

/// A segment that can be deleted once a checkpoint covers position `after`.
struct Ready {
    end: BytePosition,
    after: BytePosition,
}

/// The compactor's state between steps.
#[derive(Default)]
struct Progress {
    /// Segments awaiting a checkpoint, oldest first.
    ready: VecDeque<Ready>,
    /// Cached summary of the next segment to compact.
    next: Option<Oldest>,
    /// The checkpoint position when an early checkpoint was last requested.
    asked: Option<BytePosition>,
}

/// How much of a segment may still be copied forward.
struct CopyBudget {
    bytes_left: usize,
    /// The shared records so far. Each is copied once, however many stores need it.
    counted: BTreeSet<(u16, TxnId)>,
}

impl CopyBudget {
    /// Returns false if the records of `id` with `tag` do not fit.
    fn spend(&mut self, segment: &Oldest, tag: u16, id: TxnId) -> bool {
        if SHARED_TAGS.contains(&tag) && !self.counted.insert((tag, id)) {
            return true;
        }
        let Some(left) = self.bytes_left.checked_sub(segment.size_of(tag, &id.to_bytes())) else { return false };
        self.bytes_left = left;
        true
    }
}

/// Number of segments that may await a checkpoint. Both arguments are in bytes.
pub(crate) fn ready_max(journal_max: u64, segment_size: u64) -> usize {
    (journal_max / segment_size.max(1) / 4).clamp(1, READY_MAX) as usize
}

impl Compactor {
    /// Runs until the task is cancelled.
    pub(crate) async fn run(self) {
        let mut progress = Progress::default();
        loop {
            let done = self.step(&mut progress).await;
            sleep(match done {
                Ok(true) => Duration::ZERO,
                Ok(false) => PAUSE,
                Err(error) => {
                    warn!("journal compaction failed and will be retried: {error}");
                    FAILURE_PAUSE
                }
            })
            .await;
        }
    }

    /// Performs one compaction step. Returns false if there was no work.
    async fn step(&self, progress: &mut Progress) -> Result<bool, Error> {
        let reached = self.checkpointer.reached.get();
        let free = progress.ready.iter().take_while(|ready| ready.after <= reached).count();
        if let Some(ready) = progress.ready.drain(..free).next_back() {
            self.purge_below(ready.end).await?;
            return Ok(true);
        }
        let is_scarce = !progress.ready.is_empty() && self.log.capacity() != Capacity::Ample;
        let enough = if progress.asked.is_none() { READY_FIRST.min(self.ready_max) } else { self.ready_max };
        if (is_scarce || progress.ready.len() >= enough) && progress.asked.replace(reached) != Some(reached) {
            self.checkpointer.wanted.notify_one();
        }
        let Some(segment) = self.next(progress).await? else { return Ok(false) };
        let end = segment.end;
        let after = self.copy_forward(segment).await?;
        let Some(after) = after else { return Ok(false) };
        progress.ready.push_back(Ready { end, after });
        progress.next = None;
        Ok(true)
    }

    /// The oldest segment not yet processed. Copied records may be copied again from their new segment, but only about
    /// a twentieth of a segment is copied each time.
    async fn next<'a>(&self, progress: &'a mut Progress) -> Result<Option<&'a Oldest>, Error> {
        let count = self.log.stats().map_or(0, |stats| stats.segment_count);
        if progress.next.is_none() && count > 1 + progress.ready.len() {
            let dir = self.dir.clone();
            let from = progress.ready.back().map_or(BytePosition::ZERO, |ready| ready.end);
            let read = spawn_blocking(move || Oldest::read(&dir, &RealDisk, from)).await;
            progress.next = read.map_err(|error| Error::Failed(error.to_string()))?.map_err(failed)?;
            // A delta that referred to this segment after its store was asked for survivors would lose its shared record.
            self.log.forget_shared_records();
        }
        Ok(progress.next.as_ref())
    }

    /// Copies a segment's live transactions forward and returns the position after them, or `None` if too much of the
    /// segment is live.
    async fn copy_forward(&self, segment: &Oldest) -> Result<Option<BytePosition>, Error> {
        // The transactions of a blocked shard stay until its replica returns, and must not pin their segments.
        let bytes_left = SURVIVORS_MIN + segment.size() / if (self.is_blocked)() { 1 } else { SURVIVORS_SHARE };
        let mut budget = CopyBudget { bytes_left, counted: BTreeSet::new() };
        let mut survivors = Vec::new();
        for (nth, store) in (0..).zip(&self.stores) {
            let mut all = Vec::new();
            for tag in self.layout.tags_of(StoreId(nth)).into_iter().chain(SHARED_TAGS) {
                let Some(ids) = survivors_of(segment, tag, store, &mut budget).await? else { return Ok(None) };
                all.extend(ids);
            }
            all.sort_unstable();
            all.dedup();
            survivors.push(all);
        }
        for (store, ids) in self.stores.iter().zip(&survivors) {
            rewrite(store, ids).await?;
        }
        let rewritten: usize = survivors.iter().map(Vec::len).sum();
        debug!(end = %segment.end, rewritten, "a segment waits for the next row checkpoint");
        Ok(Some(BytePosition(self.log.appended().0)))
    }

    async fn purge_below(&self, end: BytePosition) -> Result<(), Error> {
        let noted = (self.record_start)(end).map_err(Error::Failed)?;
        wait_for(&mut self.durable_rx.clone(), noted).await.map_err(Error::Failed)?;
        self.log.purge_below(end).await?;
        debug!(%end, "deleted compacted journal segments");
        Ok(())
    }
}

/// The transactions in a segment that a store still needs, or `None` if their records exceed `budget`.
async fn survivors_of(
    segment: &Oldest,
    tag: u16,
    store: &Addr<CommandStoreActor<StoreLog>>,
    budget: &mut CopyBudget,
) -> Result<Option<Vec<TxnId>>, Error> {
    let mut survivors = Vec::new();
    let mut ids = segment.ids(tag).filter_map(txn_id).peekable();
    while ids.peek().is_some() {
        let asked = ids.by_ref().take(QUERY_IDS_MAX).collect();
        for id in store.send(Survivors(asked)).await.map_err(gone)? {
            if !budget.spend(segment, tag, id) {
                return Ok(None);
            }
            survivors.push(id);
        }
    }
    Ok(Some(survivors))
}

/// Makes a store append the full state of `ids`, followed by its watermarks.
async fn rewrite(store: &Addr<CommandStoreActor<StoreLog>>, ids: &[TxnId]) -> Result<(), Error> {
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
    Error::Failed(format!("a command store has stopped: {error}"))
}

fn failed(error: journal::Error) -> Error {
    Error::Failed(error.to_string())
}
