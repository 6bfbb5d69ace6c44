//! Performs a store's row effects, and hands its write buffer to checkpoints.

use super::{Address, CommandStoreActor, Log, Runner};
use crate::StoreInput;
use actix::{Context, Handler, Message, MessageResult};
use protocol::{Bytes, GroupSet, Hlc, Key, PinQuery, RowAnswer, RowQuery, TableId, Tell, Timestamp, TxnKind};
use row_store::{Buffer, Error, GroupHorizons, Job, JobResult, JobRunner, Rows, Started};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// With this many unfinished jobs, a store drops the queries that no transaction waits for, like lost messages.
const JOBS_MAX: usize = 8192;

/// How long a client's query that no transaction waits for may wait for the disk. The store then drops it, and its
/// coordinator asks again.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The most jobs that one thread runs in sequence. Batches save wake-ups, but share the latency of a slow disk.
const BATCH_MAX: usize = 8;

/// A store's rows and their reads from the disk.
pub struct StoreRows {
    pub(super) rows: Rows,
    runner: Arc<dyn JobRunner>,
    /// Jobs that have not been passed to the runner yet.
    new_jobs: Vec<Job>,
    unfinished: usize,
    pub(super) has_written: bool,
    /// Partition reads of each table, for metrics.
    pub(super) reads: BTreeMap<TableId, u64>,
}

impl StoreRows {
    /// `runner` serves the cache misses of `rows`.
    pub fn new(rows: Rows, runner: Arc<dyn JobRunner>) -> Self {
        // The replay may have filled the buffer.
        Self { rows, runner, new_jobs: Vec::new(), unfinished: 0, has_written: true, reads: BTreeMap::new() }
    }

    /// Returns the answer if it needs no disk.
    pub(super) fn query(&mut self, query: RowQuery) -> Option<Result<RowAnswer, Error>> {
        let mut is_optional = !matches!(&query, RowQuery::Pinned(_, query) if !matches!(query, PinQuery::Read(..)));
        if let RowQuery::Read { id, keys, .. } = &query {
            for key in keys {
                *self.reads.entry(key.table).or_default() += 1;
            }
            is_optional = id.txn_id.kind() == TxnKind::EphemeralRead;
        }
        if is_optional && self.unfinished >= JOBS_MAX {
            return None;
        }
        let is_of_client = matches!(
            query,
            RowQuery::Read { .. } | RowQuery::Range { .. } | RowQuery::List { .. } | RowQuery::Pinned(..)
        );
        match self.rows.start(query, || self.runner.snapshot()) {
            Started::Answered(answer) => return Some(Ok(answer)),
            Started::Job(mut job) => {
                if let Some(result) = job.run_cached() {
                    return Some(self.finish(result));
                }
                if is_optional && is_of_client {
                    job.skip_after(WAIT_MAX);
                }
                self.new_jobs.push(*job);
            }
        }
        self.unfinished += 1;
        None
    }

    fn finish(&mut self, result: JobResult) -> Result<RowAnswer, Error> {
        if let Some((table, count)) = result.scanned {
            *self.reads.entry(table).or_default() += count;
        }
        self.rows.finish(result)
    }
}

impl<L: Log> Runner<L> {
    pub(super) fn write(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        if let Err(error) = self.rows.rows.apply(at, writes) {
            return self.check(Err(error.to_string()));
        }
        self.rows.has_written = true;
        self.recordings.add(at, writes);
        for (key, watcher) in &self.callbacks.watched {
            for (written, write) in writes {
                if written == key {
                    watcher(write);
                }
            }
        }
    }

    /// Starts the new jobs and reports the size of the write buffer.
    pub(super) fn flush_rows(&mut self, address: impl Fn() -> Address<L>) {
        let mut jobs = self.rows.new_jobs.drain(..).peekable();
        while jobs.peek().is_some() {
            let mut batch = Vec::from_iter(std::iter::from_fn(|| jobs.next_if(|job| !job.is_long())).take(BATCH_MAX));
            if batch.is_empty() {
                batch.extend(jobs.next());
            }
            let store = address();
            self.rows.runner.run(batch, Box::new(move |results| store.do_send(Tell(results))));
        }
        if std::mem::take(&mut self.rows.has_written) {
            (self.callbacks.buffered)(self.rows.rows.usage());
        }
    }
}

impl<L: Log> Handler<Tell<Vec<JobResult>>> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Tell(results): Tell<Vec<JobResult>>, ctx: &mut Context<Self>) {
        self.0.borrow_mut().rows.unfinished -= results.len();
        let mut inbox = Vec::with_capacity(results.len());
        for result in results {
            let runner = &mut *self.0.borrow_mut();
            match runner.rows.finish(result) {
                Ok(answer) => inbox.push(StoreInput::Rows(answer)),
                Err(Error::Skipped(Some(read))) => runner.machine.on_query_dropped(read),
                Err(Error::Skipped(None)) => {}
                Err(error) => return runner.check(Err(error.fatal_message())),
            }
        }
        self.process(inbox, ctx);
    }
}

/// Seals the write buffer for the checkpoint with this number. Returns it with the store's horizons.
///
/// The buffer may include writes whose deltas are not durable yet. The caller must not persist it until the journal is
/// durable up to the last append before the reply. Otherwise a crash could leave rows that are ahead of the journal.
#[derive(Clone, Copy, Debug)]
pub struct Seal(pub u64);

impl Message for Seal {
    /// `None` if the store has failed, because its buffer may then be ahead of its journal.
    type Result = Option<(Arc<Buffer>, Hlc, GroupHorizons)>;
}

impl<L: Log> Handler<Seal> for CommandStoreActor<L> {
    type Result = MessageResult<Seal>;

    fn handle(&mut self, Seal(number): Seal, _: &mut Context<Self>) -> Self::Result {
        let runner = &mut *self.0.borrow_mut();
        let sealed = if runner.has_failed {
            None
        } else {
            Some((runner.rows.rows.seal(number), runner.machine.horizon(), runner.machine.horizons_ahead()))
        };
        (runner.callbacks.buffered)(runner.rows.rows.usage());
        MessageResult(sealed)
    }
}

/// Drops the sealed buffer, whose checkpoint with this horizon is on the disk.
#[derive(Clone, Copy, Debug)]
pub struct Release(pub Hlc);

impl Message for Release {
    type Result = ();
}

impl<L: Log> Handler<Release> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Release(horizon): Release, _: &mut Context<Self>) {
        let runner = &mut *self.0.borrow_mut();
        runner.rows.rows.release(horizon);
        (runner.callbacks.buffered)(runner.rows.rows.usage());
    }
}

/// Asks whether the rows of dropped tables may be removed, and discards their read counters.
#[derive(Clone)]
pub struct DropTables {
    /// The replication groups that keep their dropped tables for now.
    pub skipped: GroupSet,
    /// Only transactions with a lower id may still read the tables.
    pub since: Hlc,
    /// Whether a table has been dropped.
    pub is_gone: Arc<dyn Fn(TableId) -> bool + Send + Sync>,
}

impl Message for DropTables {
    /// Whether the GC watermark has reached `since`.
    type Result = bool;
}

impl<L: Log> Handler<DropTables> for CommandStoreActor<L> {
    type Result = bool;

    fn handle(&mut self, DropTables { skipped, since, is_gone }: DropTables, _: &mut Context<Self>) -> bool {
        let runner = &mut *self.0.borrow_mut();
        runner.rows.reads.retain(|table, _| !is_gone(*table));
        runner.machine.gc_before_outside(skipped).unwrap_or_default() >= since
    }
}
