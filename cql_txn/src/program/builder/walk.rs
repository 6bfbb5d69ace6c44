//! Chooses the batches of one run of a job. [`crate::program::job`] explains why several nodes may do that at once.

use super::listing::Listing;
use super::read_ahead::ReadAhead;
use super::{BuildTask, TaskResult};
use crate::bind::{RowWrite, checks_of_column};
use crate::program::fetch::Rows;
use crate::program::job::{Action, Answer, Batch, BatchWork, Cursor, End, JobRead, Sieve, Visit};
use crate::program::{Guesser, Program, Step, Verdict, ViewsAndImages, Work, damaged, decode};
use crate::roles::{Actor, Catalog, Need, Permission, Resource};
use crate::row::span_of;
use crate::scan::Partitions;
use crate::{Outcome, decode_result};
use cql_schema::{Job, JobProgress, JobState, JobStatement, JobWork, Keyspace, Schema, Table};
use cql_value::error::{At, Error};
use cql_value::quote_name;
use protocol::message::KeysListed;
use protocol::{Blob, ClusterVersion, Micros, Range, Size, invariant};
use std::num::NonZeroU32;

/// The rows of the first batch and of the largest. Writes to its partitions wait while it executes.
const FIRST_ROWS: Size = Size::new("first batch of a job", 16, 1);
const ROWS_MAX: Size = Size::new("batch of a job", 512, 2);
/// A batch passes over at most this many times as many rows as it may change.
const PASSED_FACTOR: usize = 4;
/// A batch grows while it reads less than half of this.
const BATCH_BYTES: usize = 512 << 10;
/// The most partitions of a batch, with those of views and of another table.
const KEYS_MAX: usize = 2048;
/// A job with a rate runs about this many batches in a second, so that its load is even.
const PACED_BATCHES: u32 = 10;
/// After this many wrong guesses a batch is tried with fewer rows. A single row is tried until it succeeds.
const MISSES_MAX: u32 = 2;

/// What the builder does next for a job.
pub(super) enum Next {
    Task(BuildTask),
    /// The schema should record this end.
    Ended(JobProgress, JobState),
    /// The table takes no writes for now.
    Wait,
}

/// The job with the table that it walks, in one version of the schema.
#[derive(Clone, Copy)]
pub(super) struct Subject<'s> {
    pub(super) schema: &'s Schema,
    pub(super) keyspace: &'s Keyspace,
    pub(super) table: &'s Table,
    pub(super) job: &'s Job,
    /// `None` if logins are off.
    pub(super) roles: Option<&'s Catalog>,
}

/// The work of a job, bound for one version of the schema.
#[derive(Debug)]
struct BoundWork {
    version: u64,
    action: Action,
    views_and_images: ViewsAndImages,
    is_captured: bool,
    partitions: Partitions,
}

#[derive(Debug)]
enum Awaited {
    Cursor(JobRead),
    Text(JobRead),
    Keys,
    Batch(Box<Guesser>),
}

#[derive(Debug)]
pub(super) struct Walk {
    /// As this node has last seen it.
    cursor: Option<Cursor>,
    /// The statement of a client's job.
    text: Option<String>,
    work: Option<BoundWork>,
    listing: Listing,
    read_ahead: ReadAhead,
    /// What the last task was for. A batch stays here between its transactions.
    awaited: Option<Awaited>,
    /// Present once the job cannot go on.
    failure: Option<String>,
    batch_rows: usize,
    /// How many rows a partition is expected to have.
    width: usize,
    /// The limits of the last batch: the rows in a second, and the batches.
    rates: [Option<NonZeroU32>; 2],
}

fn failure(why: impl Into<String>) -> Error {
    Error::invalid(At::NOWHERE, why)
}

/// Fails if the role of a job has lost a permission that the job needs. Returns its limit on requests.
fn authorize(statement: &JobStatement, roles: Option<&Catalog>) -> Result<Option<NonZeroU32>, Error> {
    let Some(((name, id), roles)) = statement.owner.clone().zip(roles) else { return Ok(None) };
    let actor = Actor { name, id };
    let rights = roles.rights(&actor).ok_or_else(|| actor.revoked())?;
    for (permission, table) in
        [(Permission::Select, statement.tables.first()), (Permission::Modify, statement.tables.last())]
    {
        let table = table.ok_or_else(damaged)?;
        rights.check(&Need::new(permission, &Resource::Table(table.keyspace.clone(), table.name.clone())))?;
    }
    Ok(rights.limits().requests_per_second)
}

impl BoundWork {
    fn of(Subject { schema, keyspace, table, job, .. }: Subject<'_>, text: Option<&str>) -> Result<Self, Error> {
        let of_table = |action, views_and_images| Self {
            version: schema.version,
            action,
            views_and_images,
            is_captured: schema.captures(table),
            partitions: Partitions::Range(Range::whole(keyspace.group_of(table))),
        };
        let of_write = |RowWrite { statement, views_and_images, inheritance, partitions }| Self {
            is_captured: statement.plan.version & crate::PLAN_CAPTURED != 0,
            partitions,
            ..of_table(Action::write(table, statement, inheritance), views_and_images)
        };
        match &job.work {
            JobWork::Statement(statement) => {
                if let Some(used) = statement.tables.iter().find(|used| used.find_in(schema).is_none()) {
                    return Err(failure(format!(
                        "table {}.{} was dropped, truncated or changed",
                        used.keyspace, used.name
                    )));
                }
                RowWrite::of(text.ok_or_else(damaged)?, statement.micros, schema).map(of_write)
            }
            JobWork::Check { column, fills_at, .. } => {
                let column = table.columns.iter().find(|known| known.id == *column).ok_or_else(damaged)?;
                let fill = fills_at.zip(table.default_text(column)).map(|(micros, default)| {
                    let [keyspace, table, column] =
                        [&keyspace.name, &table.name, &column.name].map(|name| quote_name(name));
                    RowWrite::of(
                        &format!("UPDATE {keyspace}.{table} SET {column} = {default} WHERE {column} IS NULL"),
                        micros,
                        schema,
                    )
                });
                // A default such as uuid() cannot be written in bulk, but an empty table does not need it.
                if let Some(Ok(fill)) = fill {
                    return Ok(of_write(fill));
                }
                let checks = checks_of_column(0, table, column, ClusterVersion::LATEST)?;
                Ok(of_table(Action::check(table, column, checks), ViewsAndImages::default()))
            }
            JobWork::Erase(_) => {
                let views = ViewsAndImages::of(schema, [(keyspace, table)].into_iter())?.without_images();
                Ok(of_table(Action::erase(table), views))
            }
        }
    }
}

impl Walk {
    pub(super) fn new() -> Self {
        Self {
            cursor: None,
            text: None,
            work: None,
            listing: Listing::default(),
            read_ahead: ReadAhead::default(),
            awaited: None,
            failure: None,
            batch_rows: FIRST_ROWS.get(),
            width: 1,
            rates: [None; 2],
        }
    }

    /// How far the job is known to have got.
    pub(super) fn progress(&self) -> JobProgress {
        self.cursor.as_ref().map(|cursor| cursor.progress).unwrap_or_default()
    }

    pub(super) fn next(&mut self, subject: Subject<'_>) -> Next {
        self.try_next(subject).unwrap_or_else(|error| {
            invariant!(self.failure.is_none(), "the batch that ends a job cannot fail to bind");
            self.failure = Some(error.message);
            self.awaited = None;
            self.next(subject)
        })
    }

    fn try_next(&mut self, subject: Subject<'_>) -> Result<Next, Error> {
        let Subject { schema, keyspace, table, job, roles } = subject;
        let Some(cursor) = &self.cursor else {
            let read = JobRead::of_cursor(keyspace, table, job);
            return Ok(self.ask(BuildTask::Transact(read.txn()), Awaited::Cursor(read)));
        };
        if let Some(end) = cursor.end_of(job.run) {
            return Ok(Next::Ended(cursor.progress, end.state()));
        }
        let batch = Batch {
            cursor: Cursor::key(keyspace, table, job),
            run: job.run,
            after: cursor.batches,
            work: BatchWork::End(End::Done),
        };
        let end = match &self.failure {
            _ if job.state == JobState::Cancelling => Some(End::Cancelled),
            Some(why) => Some(End::Failed(why.clone())),
            None => self.listing.is_complete().then_some(End::Done),
        };
        if let Some(end) = end {
            let work = Work { is_captured: true, ..Work::default() };
            return self.begin(Batch { work: BatchWork::End(end), ..batch }, work, schema);
        }
        if let Some(Awaited::Batch(guesser)) = self.awaited.take() {
            return self.attempt(guesser);
        }
        if job.statement().is_some() && self.text.is_none() {
            let read = JobRead::of_text(schema, job);
            return Ok(self.ask(BuildTask::Transact(read.txn()), Awaited::Text(read)));
        }
        let requests = job.statement().map_or(Ok(None), |statement| authorize(statement, roles))?;
        self.rates = [job.rate, requests];
        let bound = match self.work.take().filter(|bound| bound.version == schema.version) {
            Some(bound) => bound,
            None => BoundWork::of(subject, self.text.as_deref())?,
        };
        let bound = self.work.insert(bound);
        if self.listing.pending.is_empty() {
            let range = match &bound.partitions {
                Partitions::Range(range) => *range,
                Partitions::Named(keys) => {
                    let later = keys.iter().filter(|key| Some(*key) > self.listing.listed_through.as_ref());
                    self.listing.on_listed(KeysListed { keys: later.cloned().collect(), is_all: true });
                    return self.try_next(subject);
                }
            };
            let fetches = bound.action.sieve().map(|sieve| sieve.fetches());
            let task = self.read_ahead.task(&self.listing, range, table.id, fetches);
            return Ok(self.ask(task, Awaited::Keys));
        }
        let work = Work {
            views_and_images: bound.views_and_images.clone(),
            is_captured: bound.is_captured,
            ..Work::default()
        };
        let action = Box::new(bound.action.clone());
        let partitions = self.next_partitions(table, action.sieve());
        self.begin(Batch { work: BatchWork::Rows(partitions, action), ..batch }, work, schema)
    }

    fn ask(&mut self, task: BuildTask, awaited: Awaited) -> Next {
        self.awaited = Some(awaited);
        Next::Task(task)
    }

    fn next_partitions(&mut self, table: &Table, mut sieve: Option<Sieve<'_>>) -> Vec<Visit> {
        if let Some(rate) = self.rates[0] {
            self.batch_rows = self.batch_rows.min(rate.get().div_ceil(PACED_BATCHES) as usize);
        }
        // A partition with clustering columns is known to end only if it has fewer rows than the limit.
        let each = if table.clustering().is_empty() { 1 } else { self.width + 1 };
        let count = (self.batch_rows / each).clamp(1, self.listing.pending.len());
        let limit = (self.batch_rows / count) as u32;
        // A rate counts the rows that are passed over too.
        let span_max = if self.rates[0].is_some() { self.batch_rows } else { PASSED_FACTOR * self.batch_rows };
        let beginning = span_of(&[], None).start;
        let mut visits = Vec::new();
        let mut spanned = 0;
        let mut passed = 0;
        for (index, (key, start)) in self.listing.pending.iter().enumerate() {
            // Only a visit moves the cursor, so a batch ends with one.
            let is_last = index + 1 == self.listing.pending.len() || spanned + each >= span_max;
            if !is_last
                && *start == beginning
                && let Some((fetches, data)) = self.read_ahead.get(key)
                && let Some(rows) = sieve.as_mut().and_then(|sieve| sieve.idle_rows(key, fetches, data))
            {
                passed += rows;
                spanned += rows.max(1) as usize;
                continue;
            }
            let rows = Rows { start: start.clone(), end: None, backwards: false, limit };
            visits.push(Visit { key: key.clone(), rows, passed: std::mem::take(&mut passed) });
            spanned += each;
            if is_last || visits.len() == count {
                break;
            }
        }
        visits
    }

    fn begin(&mut self, batch: Batch, work: Work, schema: &Schema) -> Result<Next, Error> {
        let work = Work {
            steps: vec![Step::Job(Box::new(batch))],
            commits: true,
            returns_last: true,
            is_selective: true,
            ..work
        };
        self.attempt(Box::new(Guesser::new(
            Program { work, is_bulk: true, ..Program::default() },
            schema.version,
            KEYS_MAX,
        )))
    }

    fn attempt(&mut self, mut guesser: Box<Guesser>) -> Result<Next, Error> {
        if guesser.pause().is_some() {
            return Ok(Next::Wait);
        }
        match guesser.next_txn() {
            Ok(bound) => Ok(self.ask(BuildTask::Transact(bound), Awaited::Batch(guesser))),
            Err(error) if self.batch_rows == 1 => Err(error),
            Err(_) => {
                self.shrink();
                Ok(Next::Wait)
            }
        }
    }

    fn shrink(&mut self) {
        self.batch_rows = self.batch_rows.div_ceil(4);
    }

    /// Takes the result of a task. Returns the bytes that it has read, and how long after its start the next one is due.
    /// Returns `None` if it has failed.
    pub(super) fn on_result(&mut self, result: TaskResult) -> Option<(usize, Micros)> {
        match (self.awaited.take()?, result) {
            (Awaited::Keys, TaskResult::Listed(read)) => {
                self.listing.on_listed(self.read_ahead.on_read(read)?);
                return Some((self.read_ahead.bytes(), Micros(0)));
            }
            (Awaited::Cursor(read), TaskResult::Executed(result)) => {
                self.move_to(Cursor::decode(read.value_in(&result).ok()?).ok()?);
            }
            (Awaited::Text(read), TaskResult::Executed(result)) => match read.value_in(&result).ok()? {
                Some(text) => self.text = Some(String::from_utf8(text).ok()?),
                None => self.failure = Some("its statement is kept for 30 days, which have passed".to_owned()),
            },
            (Awaited::Batch(mut guesser), TaskResult::Executed(result)) => match guesser.on_result(&result) {
                Ok(Verdict::Done) => return self.on_answer(&result),
                Ok(Verdict::Again(_)) if guesser.misses() >= MISSES_MAX && self.batch_rows > 1 => self.shrink(),
                Ok(Verdict::Again(pause)) => {
                    self.awaited = Some(Awaited::Batch(guesser));
                    return Some((0, pause));
                }
                Err(error) => self.on_rejected(error),
            },
            _ => {
                self.batch_rows = self.batch_rows.div_ceil(2);
                return None;
            }
        }
        Some((0, Micros(0)))
    }

    fn on_answer(&mut self, result: &Blob) -> Option<(usize, Micros)> {
        let answer: Answer = match decode_result(result).ok()?.outcome {
            Outcome::Rows(rows) => decode(rows.first()?.first()?.as_deref()?)?,
            Outcome::Rejected(error) => {
                self.on_rejected(error);
                return Some((0, Micros(0)));
            }
            _ => return None,
        };
        let rows = answer.cursor.progress.read.saturating_sub(self.progress().read);
        let is_inside = answer.cursor.position.as_ref().is_some_and(|(_, rest)| rest.is_some());
        let widest = answer.widest as usize;
        self.width = if is_inside { 2 * widest } else { widest.max(self.width * 7 / 8) }.clamp(1, ROWS_MAX.get());
        if answer.bytes > BATCH_BYTES {
            self.batch_rows = self.batch_rows.div_ceil(2);
        } else if 2 * answer.bytes < BATCH_BYTES {
            self.batch_rows = ROWS_MAX.get().min(2 * self.batch_rows);
        }
        self.move_to(answer.cursor);
        // The rows of another node's batches are not this one's to wait for.
        let counts = [rows.min(ROWS_MAX.get() as u64), 1];
        let times = counts
            .into_iter()
            .zip(self.rates)
            .filter_map(|(count, rate)| Some(count * 1_000_000 / u64::from(rate?.get())));
        Some((answer.bytes, Micros(times.max().unwrap_or(0))))
    }

    fn move_to(&mut self, cursor: Cursor) {
        if self.cursor.as_ref().is_some_and(|known| known.batches > cursor.batches) {
            self.failure = Some("it has made no progress for so long that its position is lost".to_owned());
        }
        if let Some((key, rest)) = &cursor.position {
            self.listing.skip_to(key, rest.as_ref());
        }
        self.cursor = Some(cursor);
    }

    /// The batch may only have been too large. Smaller ones also take the job up to the row that fails.
    fn on_rejected(&mut self, error: Error) {
        if self.batch_rows == 1 {
            self.failure.get_or_insert(error.message);
        }
        self.shrink();
    }
}
