//! A query that needs the disk. It holds all that it reads, so it can run on any thread at any later time.

use crate::buffer::Deltas;
use crate::buffer_index::Names;
use crate::cached_partition::{CachedPartition, Fill};
use crate::compare::View;
use crate::held::CutValue;
use crate::layers::Layers;
use crate::matching::Matching;
use crate::neighbours::Neighbours;
use crate::pinned_read::PinnedRead;
use crate::reader::{DiskReader, FillBudget};
use crate::{Buffer, Error, RowsConfig, Snapshot, fetch, inspect, list, range, resolved};
use protocol::message::{IndexLookup, ListedWithDeps, ReadOk, ReplyVerb};
use protocol::{Bytes, Deps, Key, PinQuery, RowAnswer, RowQuery, Size, TableId, first_time_at, invariant};
use std::sync::Arc;
use std::time::Duration;

/// The most cache memory that one job fills with small rows, in bytes. It holds the fills of all its partitions until it ends.
const FILLS_MAX: Size = Size::new("fills of a job", 4 << 20, 200);

/// The most partitions that [`Job::run_cached`] tries to read.
const CACHED_KEYS_MAX: usize = 64;

/// Runs jobs off the store's thread.
pub trait JobRunner {
    /// The current version of the stored tree. Must not block on the disk.
    fn snapshot(&self) -> Arc<dyn Snapshot>;

    /// Runs `jobs` and passes their results to `done`, on any thread.
    fn run(&self, jobs: Vec<Job>, done: Box<dyn FnOnce(Vec<JobResult>) + Send>);
}

/// A query with the state of the rows at the time when it was issued.
pub struct Job {
    pub(crate) query: RowQuery,
    pub(crate) config: Arc<RowsConfig>,
    pub(crate) snapshot: Arc<dyn Snapshot>,
    /// The buffer that is being flushed, unless `snapshot` contains it.
    pub(crate) sealed: Option<Arc<Buffer>>,
    pub(crate) captured: Captured,
    pub(crate) wait_max: Duration,
}

/// The parts of the cache and the active buffer that a job needs.
#[derive(Default)]
pub(crate) struct Captured {
    /// For a read: the data of each key, which is empty where the cache missed.
    pub(crate) data: Vec<(Key, Bytes)>,
    /// The size of `data`. No further partition is read once it exceeds [`ReadOk::BYTES_MAX`].
    pub(crate) bytes: usize,
    pub(crate) misses: Vec<Miss>,
    /// What the fills of one partition may take.
    pub(crate) fill_budget: FillBudget,
    /// For a range read or a check: the first buffered partitions.
    pub(crate) buffered: fetch::Buffered,
    /// For a fetch, and for a page of the feed. They are boxed, because every read creates and moves this struct.
    pub(crate) streamed: Option<Box<fetch::Streamed>>,
    pub(crate) resolved: Option<Box<resolved::BufferedPage>>,
    pub(crate) pinned: Option<Box<PinnedRead>>,
}

/// A partition that the cache could not serve.
pub(crate) struct Miss {
    /// Its index in [`Captured::data`].
    pub(crate) index: usize,
    pub(crate) cached: CachedPartition,
    pub(crate) deltas: Option<Deltas>,
    /// For the lookups of the read, the entries among `deltas` that may have their terms.
    pub(crate) with_term: Vec<(IndexLookup, Names)>,
    /// The number of the partition's next change; see `Loading`.
    pub(crate) next_change: u64,
}

/// What a job found. Pass it to [`crate::Rows::finish`].
pub struct JobResult {
    pub(crate) answer: Result<RowAnswer, Error>,
    pub(crate) fills: Vec<(Key, u64, Vec<Fill>)>,
    pub(crate) cut: Option<Box<CutValue>>,
    /// For a range read: its table, and the number of partitions that it has read.
    pub scanned: Option<(TableId, u64)>,
}

impl JobResult {
    /// The error, if the job failed.
    pub fn error(&self) -> Option<&Error> {
        self.answer.as_ref().err().filter(|error| !matches!(error, Error::Skipped(_)))
    }

    /// The answer of a query that fills no cache, and so need not return to its [`crate::Rows`].
    pub fn into_answer(self) -> Result<RowAnswer, Error> {
        invariant!(self.fills.is_empty(), "the result of a read goes back to the cache");
        self.answer
    }
}

impl Job {
    /// Whether the job goes through many partitions, so that no other should queue behind it.
    pub fn is_long(&self) -> bool {
        matches!(
            self.query,
            RowQuery::Range { .. }
                | RowQuery::Resolved { .. }
                | RowQuery::Hash { .. }
                | RowQuery::Compare { .. }
                | RowQuery::Inspect { .. }
                | RowQuery::Pinned(..)
        )
    }

    /// Lets the runner skip the job once it has waited for `wait_max`, because its requester has timed out or asked
    /// again. A queue of such jobs would hold up all others, and keep old write buffers in memory.
    pub fn skip_after(&mut self, wait_max: Duration) {
        self.wait_max = wait_max;
    }

    /// Like [`Self::run`], for a job that has `waited` in a queue. The result may be [`Error::Skipped`].
    pub fn run_after(self, waited: Duration) -> JobResult {
        if waited <= self.wait_max {
            return self.run();
        }
        let Captured { data, misses, .. } = self.captured;
        let fills = misses.iter().map(|miss| (data[miss.index].0.clone(), miss.next_change, Vec::new())).collect();
        let id = if let RowQuery::Read { id, .. } = self.query { Some(id) } else { None };
        JobResult { answer: Err(Error::Skipped(id)), fills, cut: None, scanned: None }
    }

    /// Performs the query. Blocks on the disk.
    pub fn run(self) -> JobResult {
        let mut fills = Vec::new();
        let mut scanned = None;
        let mut cut = None;
        JobResult { answer: crate::turn::run(|| self.answer(&mut fills, &mut cut, &mut scanned)), fills, cut, scanned }
    }

    /// Performs a small query without waiting, if the blocks that it needs are cached. The job can still run otherwise.
    pub fn run_cached(&mut self) -> Option<JobResult> {
        let is_small = match &self.query {
            RowQuery::Read { .. } => self.captured.misses.len() <= CACHED_KEYS_MAX,
            RowQuery::List { list, .. } => list.index.is_some() && self.sealed.iter().all(|of| of.keeps_index(list)),
            RowQuery::Range { read, .. } => (1..=CACHED_KEYS_MAX).contains(&read.keys.len()),
            _ => false,
        };
        if !is_small {
            return None;
        }
        let snapshot = Arc::clone(&self.snapshot);
        let mut fills = Vec::new();
        let mut scanned = None;
        // The thread that runs the job again reports any other error.
        let answer = self.answer_client(&*snapshot.cached()?, &mut fills, &mut scanned).ok()?;
        Some(JobResult { answer: Ok(answer), fills, cut: None, scanned })
    }

    /// Performs a read, a listing or a range read, and leaves the job as it was.
    fn answer_client(
        &mut self,
        snapshot: &dyn Snapshot,
        fills: &mut Vec<(Key, u64, Vec<Fill>)>,
        scanned: &mut Option<(TableId, u64)>,
    ) -> Result<RowAnswer, Error> {
        let Self { query, config, sealed, captured, .. } = self;
        match &*query {
            RowQuery::Read { id, body, at, .. } => {
                let mut data = captured.data.clone();
                let mut bytes = captured.bytes;
                let mut fills_left = FillBudget { ordinary: FILLS_MAX.get(), ..captured.fill_budget };
                let read = config.semantics.reader(body, *at);
                let missed = captured.misses.iter().map(|miss| &captured.data[miss.index].0);
                let neighbours =
                    config.semantics.is_bulk(body).then(|| Neighbours::read(snapshot, &config.tokens, missed));
                let neighbours = neighbours.transpose()?;
                let snapshot = neighbours.as_ref().map_or(snapshot, |neighbours| neighbours);
                for Miss { index, cached, deltas, with_term, next_change } in &captured.misses {
                    let (key, found) = &mut data[*index];
                    invariant!(found.is_empty(), "the disk serves only the keys that the cache has not");
                    if bytes > ReadOk::BYTES_MAX {
                        fills.push((key.clone(), *next_change, Vec::new()));
                        continue;
                    }
                    let buffered = sealed.iter().filter_map(|sealed| sealed.get(key)).chain(deltas);
                    let layers = Layers::new(&*config.format, snapshot, key, buffered);
                    let matching = Matching { key, sealed: sealed.as_deref(), active: with_term, unindexed: None };
                    let ordinary = captured.fill_budget.ordinary.min(fills_left.ordinary);
                    let fill_budget = FillBudget { ordinary, ..fills_left };
                    let mut reader = DiskReader::new(cached, layers, matching, fill_budget)?;
                    *found = read(key, &mut reader).into();
                    bytes += ReadOk::weight(found);
                    fills_left.ordinary -= ordinary - reader.fill_budget.ordinary;
                    fills_left.large = reader.fill_budget.large;
                    fills.push((key.clone(), *next_change, reader.finish()?));
                }
                Ok(RowAnswer::Data { id: *id, data })
            }
            RowQuery::List { requester, list, known, names_deps } => {
                let mut listed = list::stored(config, snapshot, list)?.join(known.clone());
                if let Some(sealed) = sealed {
                    listed = listed.join(list::buffered(&*config.format, sealed, list));
                }
                let verb = if *names_deps {
                    ReplyVerb::ListedWithDeps(ListedWithDeps { listed, deps: Deps::NONE })
                } else {
                    ReplyVerb::KeysListed(listed)
                };
                Ok(RowAnswer::Reply { requester: *requester, verb })
            }
            RowQuery::Range { requester, read, unread } => {
                let sealed = sealed.as_ref().map(|sealed| range::buffered(sealed, read)).unwrap_or_default();
                let buffers = [sealed, std::mem::take(&mut captured.buffered)];
                let found = range::read(config, snapshot, &buffers, read, (requester.txn_id.as_timestamp(), unread));
                [_, captured.buffered] = buffers;
                let (found, count) = found?;
                *scanned = Some((read.list.table, count));
                Ok(RowAnswer::Reply { requester: *requester, verb: ReplyVerb::RangeRead(found) })
            }
            _ => unreachable!("the caller performs the other queries"),
        }
    }

    fn answer(
        mut self,
        fills: &mut Vec<(Key, u64, Vec<Fill>)>,
        cut: &mut Option<Box<CutValue>>,
        scanned: &mut Option<(TableId, u64)>,
    ) -> Result<RowAnswer, Error> {
        if let RowQuery::Read { .. } | RowQuery::List { .. } | RowQuery::Range { .. } = self.query {
            return self.answer_client(&*Arc::clone(&self.snapshot), fills, scanned);
        }
        let Self { query, config, snapshot, sealed, captured, .. } = self;
        match query {
            RowQuery::Read { .. } | RowQuery::List { .. } | RowQuery::Range { .. } => unreachable!("handled above"),
            RowQuery::Fetch { requester, fetch, gc_before, latest, horizon } => {
                let sealed = sealed.map(|sealed| fetch::Streamed::of(&sealed, &fetch)).unwrap_or_default();
                let active = *captured.streamed.unwrap_or_default();
                let (page, value) = fetch::streamed_page(&config, &*snapshot, [sealed, active], &fetch, horizon)?;
                *cut = CutValue::of(requester.node, &fetch, &page, value);
                let page = protocol::message::EntriesFetched { gc_before, latest, ..page };
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::EntriesFetched(page) })
            }
            RowQuery::Hash { requester, request } => {
                let sealed = sealed.map(|sealed| fetch::Streamed::of(&sealed, &request.fetch)).unwrap_or_default();
                let buffers = [sealed, *captured.streamed.unwrap_or_default()];
                let hashed = View { config: &config, snapshot: &*snapshot, buffers }.hashes(&request)?;
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::EntriesHashed(hashed) })
            }
            RowQuery::Compare { requester, request, latest, latest_below_floor } => {
                let sealed = sealed.map(|sealed| fetch::Streamed::of(&sealed, &request.page.fetch)).unwrap_or_default();
                let buffers = [sealed, *captured.streamed.unwrap_or_default()];
                let (mut compared, value) =
                    View { config: &config, snapshot: &*snapshot, buffers }.compare(&request)?;
                *cut = CutValue::of(requester.node, &request.page.fetch, &compared.missing, value);
                compared.missing.latest = latest;
                compared.latest_below_floor = latest_below_floor;
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::EntriesCompared(compared) })
            }
            RowQuery::Inspect { requester, request, gc_before, latest } => {
                let sealed = sealed.map(|sealed| inspect::buffered(&sealed, &request)).unwrap_or_default();
                let page = inspect::page(&config, &*snapshot, &[sealed, captured.buffered], &request)?;
                let page = protocol::message::EntriesInspected { gc_before, latest, ..page };
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::EntriesInspected(page) })
            }
            RowQuery::Pinned(_, PinQuery::Read(requester, at, read)) => {
                let pinned = *captured.pinned.expect("the job has captured its pin");
                let reply = pinned.run(&config, &*snapshot, *read, first_time_at(at), scanned)?;
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::SnapshotReply(reply) })
            }
            RowQuery::Pinned(..) => unreachable!("only the reads of a snapshot are jobs"),
            RowQuery::Resolved { requester, read, state, horizon } => {
                let sealed = sealed.map(|sealed| resolved::BufferedPage::of(&sealed, &read)).unwrap_or_default();
                let active = *captured.resolved.unwrap_or_default();
                let page = resolved::page(&config, &*snapshot, [sealed, active], &read, horizon, *state)?;
                Ok(RowAnswer::Reply { requester, verb: ReplyVerb::ResolvedPage(page) })
            }
        }
    }
}
