//! The journal and rows of one kind of table.

use super::QuorumSetup;
use super::actor::{Event, QuorumActor};
use crate::clock::Clock;
use actix::Addr;
use journal::{Batch, BytePosition, Capacity, Durable, Journal, Kind, RealDisk, VerifiedLog};
use protocol::message::{FetchEntries, KeysListed, ListKeys, ReadRange, ReplyVerb};
use protocol::{
    BatchNumber, Blob, Bytes, Entry, Epoch, Hlc, Key, Micros, NodeId, Now, ReadId, Requester, RowAnswer, RowQuery,
    TableId, Tell, Ticket, Timestamp, Token, TxnId,
};
use quorum::hardened::PolicyFormat;
use quorum::{Done, Input, Page, SyncQueue};
use row_store::disk::{RowOptions, RowStore, Tables, Verify};
use row_store::{Checkpoint, Job, JobResult, JobRunner, Rows, RowsConfig, Started};
use rustc_hash::FxHashMap;
use std::path::Path;
use std::sync::Arc;
use tokio::task::spawn_blocking;

const RECORD_VERSION: u8 = 1;

/// Writes are refused while this many bytes wait for the journal, or for a flush beyond the two write buffers.
const BACKLOG_MAX: usize = 64 << 20;

/// A checkpoint is taken once the journal has grown by this much, or by a quarter of its limit.
const JOURNAL_GROWTH: u64 = 256 << 20;

/// The most reads that wait for the disk, and the most that one thread runs in sequence.
const JOBS_MAX: usize = 8192;
const JOBS_PER_BATCH: usize = 8;

pub(super) struct Store {
    index: usize,
    actor: Addr<QuorumActor>,
    journal: Journal,
    batch: Batch,
    buffer: Vec<u8>,
    files: RowStore,
    rows: Rows,
    durable: u64,
    unsynced: SyncQueue<Input>,
    new_jobs: Vec<Job>,
    /// By ticket, the batch that each read from the disk waits for.
    reading: FxHashMap<u64, BatchNumber>,
    checkpoint: Checkpointing,
    /// What to erase once the checkpoint with this number is flushed.
    erasure: Option<(u64, row_store::Eraser)>,
}

struct Checkpointing {
    flush_at: usize,
    growth_max: u64,
    period: Micros,
    due_at: Micros,
    /// The last one that was sealed.
    last: Checkpoint,
    state: CheckpointState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckpointState {
    Idle,
    /// It waits for the journal, or for disk space.
    Sealed,
    Flushing,
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Store {
    /// Opens or creates the store in `dir`, and replays its journal.
    pub(super) fn open(
        setup: &QuorumSetup,
        dir: &Path,
        index: usize,
        actor: Addr<QuorumActor>,
    ) -> Result<Self, String> {
        let section = setup.config.quorum_rows();
        let journal_dir = dir.join("journal");
        let options = setup.config.journal_options(setup.owner, crate::entropy::number().map_err(text)?);
        let row_options = RowOptions {
            block_cache_bytes: section.memory().block_cache,
            ..setup.config.row_options(dir, setup.owner)
        };
        journal::Disk::make_dir(&RealDisk, dir).map_err(text)?;
        let log = VerifiedLog::read(&journal_dir, &options, Arc::new(RealDisk)).map_err(text)?;
        let stored =
            Tables::read(&row_options.rows_dir(), Verify::Newest).and_then(|tables| tables.position()).map_err(text)?;
        // The store of quorum tables does not look at the policy.
        let policy = (index == 1).then(|| Arc::clone(&setup.policy));
        let format = Arc::new(PolicyFormat(move || policy.as_ref()?.load_full()));
        let tokens = Token(i64::MIN)..=Token(i64::MAX);
        let cache_bytes = section.memory().row_cache;
        let mut rows = Rows::new(RowsConfig { format: format.clone(), semantics: format.clone(), tokens, cache_bytes });
        let replay = log.replay();
        if stored < replay.first() {
            return Err("the rows are missing or older than the journal".to_owned());
        }
        if stored > BytePosition::ZERO && !journal_dir.exists() {
            return Err("the journal is missing".to_owned());
        }
        // Without fsync, a power cut can leave the rows ahead of the journal. Merging a write twice does no harm.
        let stored = if stored > replay.end() { BytePosition::ZERO } else { stored };
        for record in replay {
            let record = record.map_err(text)?;
            let is_known = (record.kind, record.version) == (Kind::ENTRIES, RECORD_VERSION);
            let decoded = if is_known { quorum::decode::<(Key, Vec<Entry>)>(&record.payload) } else { None };
            let (key, entries) = decoded.ok_or("the journal has a record that this build cannot decode")?;
            if record.position > stored {
                rows.merge(&key, &entries).map_err(text)?;
            }
        }
        let notified = actor.clone();
        let on_durable = Box::new(move |durable| notified.do_send(Tell((index, Event::Durable(durable)))));
        let (journal, _) = Journal::start(log, on_durable).map_err(text)?;
        let checkpoint = Checkpointing {
            flush_at: section.memory().flush_at,
            growth_max: JOURNAL_GROWTH.min(options.max_bytes / 4),
            period: Micros(section.checkpoint_period.as_micros().try_into().unwrap_or(u64::MAX)),
            due_at: Micros(0),
            last: Checkpoint::default(),
            state: CheckpointState::Idle,
        };
        Ok(Self {
            index,
            actor,
            batch: journal.batch(),
            buffer: Vec::new(),
            durable: journal.appended().0,
            journal,
            files: RowStore::open(&row_options, format, Arc::new(RealDisk)).map_err(text)?,
            rows,
            unsynced: SyncQueue::default(),
            new_jobs: Vec::new(),
            reading: FxHashMap::default(),
            checkpoint,
            erasure: None,
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.rows.usage().memory()
    }

    pub(super) fn files(&self) -> &RowStore {
        &self.files
    }

    /// Removes the partitions outside `kept` in the background.
    pub(super) fn retain(&mut self, kept: Vec<protocol::Range>) {
        let eraser = row_store::Eraser::new(kept);
        self.files.stop_erasing();
        self.rows.evict_erased(&eraser);
        self.erasure = Some((self.checkpoint.last.number + 1, eraser));
        self.checkpoint.due_at = Micros(0);
    }

    pub(super) fn write(
        &mut self,
        ticket: u64,
        key: &Key,
        entries: &[Entry],
        out: &mut Vec<Input>,
    ) -> Result<(), String> {
        let has_space = self.journal.capacity() == Capacity::Ample
            && self.journal.pending_bytes() + self.batch.size() < BACKLOG_MAX
            && self.rows.usage().active_bytes < self.checkpoint.flush_at + BACKLOG_MAX;
        self.buffer.clear();
        quorum::encode(&(key, entries), &mut self.buffer);
        if !has_space || self.batch.push(Kind::ENTRIES, RECORD_VERSION, 0, &[0; 20], &self.buffer).is_err() {
            out.push(Input::Done(ticket, Done::Refused));
            return Ok(());
        }
        self.unsynced.on_write(key.routing.token, Input::Done(ticket, Done::Stored));
        self.rows.merge(key, entries).map_err(text)
    }

    pub(super) fn read(&mut self, ticket: u64, key: Key, query: Bytes, now: Now, out: &mut Vec<Input>) {
        let after = self.unsynced.last_write(key.routing.token);
        let id = ReadId { txn_id: TxnId::NONE, serial: ticket };
        let at = Timestamp::new(Epoch(0), Hlc(now.wall.0), 0, NodeId(0));
        let body = Blob { bytes: query, ..Blob::default() };
        self.start(ticket, after, RowQuery::Read { id, body, at, keys: vec![key].into() }, out);
    }

    pub(super) fn list(&mut self, ticket: u64, list: ListKeys, out: &mut Vec<Input>) {
        let requester = Requester { node: NodeId(0), ticket: Ticket(ticket), txn_id: TxnId::NONE };
        let known = KeysListed { keys: Vec::new(), is_all: true };
        self.start(ticket, BatchNumber::default(), RowQuery::List { requester, list, known }, out);
    }

    pub(super) fn read_range(&mut self, ticket: u64, read: Box<ReadRange>, out: &mut Vec<Input>) {
        let requester = Requester { node: NodeId(0), ticket: Ticket(ticket), txn_id: TxnId::NONE };
        self.start(ticket, self.unsynced.last_batch(), RowQuery::Range { requester, read, unread: Vec::new() }, out);
    }

    /// Starts a query whose result is passed on once the batch `after` is durable.
    fn start(&mut self, ticket: u64, after: BatchNumber, query: RowQuery, out: &mut Vec<Input>) {
        if self.reading.len() >= JOBS_MAX {
            return out.push(Input::Done(ticket, Done::Refused));
        }
        match self.rows.start(query, || self.files.snapshot()) {
            Started::Answered(answer) => self.unsynced.answer(after, Input::Done(ticket, done_of(answer).1), out),
            Started::Job(job) => {
                self.reading.insert(ticket, after);
                self.new_jobs.push(*job);
            }
        }
    }

    pub(super) fn scan(&self, ticket: u64, table: TableId, fetch: FetchEntries, now: Now) {
        let horizon = Hlc(now.wall.0);
        let actor = self.actor.clone();
        let index = self.index;
        let pager = self.rows.pager(fetch, horizon, self.files.snapshot());
        spawn_blocking(move || {
            let event = match pager() {
                Ok(fetched) => Event::Input(Input::Done(ticket, Done::Scanned(Page::of(fetched, table, horizon)))),
                Err(error) => Event::Failed(error.fatal_message()),
            };
            actor.do_send(Tell((index, event)));
        });
    }

    /// Captures a page of entries with their tombstones.
    pub(super) fn pager(&self, fetch: FetchEntries) -> super::Pager {
        Box::new(self.rows.pager(fetch, Hlc(0), self.files.snapshot()))
    }

    /// The positions up to which the journal is appended, and durable.
    pub(super) fn journal_ends(&self) -> (u64, u64) {
        (self.journal.appended().0, self.durable)
    }

    pub(super) fn on_jobs(&mut self, results: Vec<JobResult>, out: &mut Vec<Input>) -> Result<(), String> {
        for result in results {
            let (ticket, done) = done_of(self.rows.finish(result).map_err(|error| error.fatal_message())?);
            let after = self.reading.remove(&ticket).unwrap_or_default();
            self.unsynced.answer(after, Input::Done(ticket, done), out);
        }
        Ok(())
    }

    pub(super) fn on_durable(&mut self, durable: Durable) -> Result<(), String> {
        match durable {
            Durable::Synced(upto) | Durable::Written(upto) => self.durable = self.durable.max(upto.0),
            Durable::Failed(why) => return Err(why.to_string()),
        }
        Ok(())
    }

    /// Passes on what is durable. While both write buffers are full it holds everything, which slows the clients.
    pub(super) fn release(&mut self, out: &mut Vec<Input>) {
        let is_behind = self.checkpoint.state == CheckpointState::Flushing
            && self.rows.usage().active_bytes >= self.checkpoint.flush_at;
        if !is_behind {
            self.unsynced.release(self.durable, out);
        }
    }

    /// Ends a turn: appends its writes, starts its reads, and advances the checkpoint.
    pub(super) fn end_turn(&mut self, now: Now, clock: &Clock) -> Result<(), String> {
        if !self.batch.is_empty() {
            let end = self.journal.append(&mut self.batch).map_err(text)?.0;
            self.unsynced.on_appended(end);
        }
        let mut jobs = self.new_jobs.drain(..).peekable();
        while jobs.peek().is_some() {
            let actor = self.actor.clone();
            let index = self.index;
            let done = move |results| actor.do_send(Tell((index, Event::Jobs(results))));
            let mut batch = Vec::from_iter(jobs.next());
            while batch.len() < JOBS_PER_BATCH
                && !batch[0].is_long()
                && let Some(job) = jobs.next_if(|job| !job.is_long())
            {
                batch.push(job);
            }
            self.files.run(batch, Box::new(done));
        }
        let checkpoint = &mut self.checkpoint;
        let position = self.journal.appended().0;
        let is_large = self.rows.usage().active_bytes >= checkpoint.flush_at
            || position - checkpoint.last.position >= checkpoint.growth_max;
        if checkpoint.state == CheckpointState::Idle && (is_large || now.mono >= checkpoint.due_at) {
            let number = checkpoint.last.number + 1;
            let horizon = clock.purge_horizon();
            checkpoint.last = Checkpoint { number, buffers: vec![self.rows.seal(number)], position, horizon };
            checkpoint.state = CheckpointState::Sealed;
            checkpoint.due_at = Micros(0);
        }
        if checkpoint.state == CheckpointState::Sealed
            && self.durable >= checkpoint.last.position
            && now.mono >= checkpoint.due_at
        {
            let actor = self.actor.clone();
            let index = self.index;
            self.files.checkpoint(checkpoint.last.clone(), move |result| {
                actor.do_send(Tell((index, Event::Flushed(result))))
            });
            checkpoint.state = CheckpointState::Flushing;
        }
        Ok(())
    }

    pub(super) fn on_flushed(&mut self, result: Result<(), row_store::Error>, now: Now) -> Result<(), String> {
        let checkpoint = &mut self.checkpoint;
        match result {
            Ok(()) => {
                checkpoint.state = CheckpointState::Idle;
                checkpoint.due_at = now.mono + checkpoint.period;
            }
            Err(error) if error.is_disk_full() => {
                checkpoint.state = CheckpointState::Sealed;
                checkpoint.due_at = now.mono + Micros::from_secs(1);
                return Ok(());
            }
            Err(error) => return Err(error.fatal_message()),
        }
        self.rows.release(checkpoint.last.horizon);
        match self.erasure.take_if(|(number, _)| *number <= checkpoint.last.number) {
            Some((_, eraser)) => self.files.erase(eraser, || ()),
            None if self.erasure.is_some() => checkpoint.due_at = now.mono,
            None => {}
        }
        let buffers = std::mem::take(&mut checkpoint.last.buffers);
        // Freeing the buffer would hold up the node's thread.
        spawn_blocking(move || drop(buffers));
        // A segment that cannot be deleted now is tried again after the next checkpoint.
        self.journal.purge_below(BytePosition(checkpoint.last.position), drop).map_err(text)
    }

    /// Why the journal has no space for writes.
    pub(super) fn shortage(&self) -> Option<String> {
        self.journal.shortage().map(text)
    }

    /// Call it every second.
    pub(super) fn check(&self) -> Result<(), String> {
        let size = self.rows.usage().unwritten_bytes;
        self.journal.leave_free(if self.files.has_space(size) { self.files.space_needed(size) } else { 0 });
        self.files.check().map_err(|error| error.fatal_message())
    }

    /// The next start replays what no checkpoint holds.
    pub(super) fn close(self) -> Result<(), String> {
        self.journal.close().map_err(text)
    }
}

/// The ticket and result of a query.
fn done_of(answer: RowAnswer) -> (u64, Done) {
    match answer {
        RowAnswer::Data { id, mut data } => (id.serial, data.pop().map_or(Done::Refused, |(_, data)| Done::Read(data))),
        RowAnswer::Reply { requester, verb: ReplyVerb::KeysListed(keys) } => (requester.ticket.0, Done::Listed(keys)),
        RowAnswer::Reply { requester, verb: ReplyVerb::RangeRead(found) } => {
            (requester.ticket.0, Done::RangeRead(found))
        }
        RowAnswer::Reply { requester, .. } => (requester.ticket.0, Done::Refused),
    }
}
