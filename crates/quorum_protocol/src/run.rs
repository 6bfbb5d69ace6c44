//! Runs a CQL plan against partitions that are fetched as needed.
//!
//! The plan's read runs on what is known of a partition. The entries that it would need beyond that make up the next
//! query, and the read runs again. So a replica that lacks a tombstone cannot shorten a result.

mod known;
mod spans;

use crate::hardened::envelope;
use crate::hardened::growth::Growth;
use crate::query::{Answer, Query};
use cql_txn::by_timestamp::{self, Executed, Wanted};
use cql_txn::{Allowance, At, Class, CqlSemantics, Error, Storage};
use known::{Known, MissRecorder};
use protocol::message::ReadOk;
use protocol::{Blob, Bytes, Key, Semantics, Timestamp, invariant, paranoid};
use std::collections::BTreeMap;

/// The most queries of one partition. Each returns up to 1 MiB or [`crate::query::ENTRIES_MAX`] entries.
const QUERIES_MAX: u32 = 64;

/// The limit of the first query if the plan has none. Writes may arrive between two queries, so one takes all that it can.
const FIRST_LIMIT: u32 = crate::query::ENTRIES_MAX as u32;

/// The same on a hardened table. It is part of the format of proofs, whose check derives each query again.
const FIRST_HARDENED_LIMIT: u32 = 1024;

/// A conditional write follows the writes that it has read if their timestamps are at most this far ahead, in
/// microseconds. It loses to later ones, as in Cassandra, and so does not pass their timestamps on to other cells.
const SKEW_MAX: i64 = 60_000_000;

/// The product of the sizes of a plan and of its data from which a step may take milliseconds.
const COSTLY_WORK: usize = 64 << 20;

/// What a fetched entry takes in memory besides its name and value.
const ENTRY_BYTES: usize = 96;

/// [`Run::release_rows`] decodes the plan, so it waits until this many more bytes have been fetched.
const RELEASE_BYTES: usize = 4 << 20;

/// What a written element of a collection takes in memory besides its bytes.
const ELEMENT_BYTES: usize = 192;

/// The elements of a smaller plan are not counted.
const COUNTED_PLAN_BYTES: usize = 256 << 10;

/// A statement with IF or on a hardened table cannot store this many elements, so their cells are not built.
const ELEMENTS_MAX: usize = 750_000;

/// One statement.
#[derive(Clone, Debug)]
pub struct Run {
    body: Blob,
    wanted: Wanted,
    at: Timestamp,
    timestamp: i64,
    /// Whether it is a statement with IF on a quorum table.
    is_conditional: bool,
    /// Each key, with the result of its read once that is complete.
    data: Vec<(Key, Bytes)>,
    /// The partitions whose reads are not complete, by the index of their key.
    open: BTreeMap<usize, Known>,
    /// Present once the plan has executed, while its changes to hardened tables are checked against their limits.
    checking: Option<Box<Checking>>,
    /// The bytes of all answers so far. Once they exceed `fetched_max`, the statement ends without an effect.
    fetched: usize,
    fetched_max: usize,
    /// The memory of the entries in `open`, and of `data`.
    held: usize,
    /// The elements of collections that the plan writes, if it is large.
    elements: usize,
    /// The value of `fetched` when rows were last released.
    released_at: usize,
}

#[derive(Clone, Debug)]
struct Checking {
    executed: Executed,
    /// By the index of the key.
    partitions: BTreeMap<usize, Growth>,
    outcome: Result<(), &'static str>,
}

/// What a statement needs next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RunStep {
    /// Query these partitions, given by the index of their key, and pass each answer to [`Run::found`].
    Read(Vec<(usize, Query)>),
    /// Write the changes, then return the result.
    Done(Executed),
}

impl Run {
    /// Starts the plan `body` on its `keys`. See [`by_timestamp::execute`] for the times.
    pub fn new(body: Blob, keys: Vec<Key>, at: Timestamp, timestamp: i64) -> Self {
        let (wanted, body) = Wanted::of(body);
        let open = (0..keys.len()).map(|index| (index, Known::default())).collect();
        Self {
            fetched: 0,
            held: 0,
            elements: if body.bytes.len() < COUNTED_PLAN_BYTES { 0 } else { by_timestamp::element_count(&body) },
            released_at: 0,
            fetched_max: Allowance::limit_of(&body).unwrap_or(usize::MAX),
            body,
            wanted,
            at,
            timestamp,
            is_conditional: false,
            data: keys.into_iter().map(|key| (key, Bytes::default())).collect(),
            open,
            checking: None,
        }
    }

    /// Starts a statement with IF on a quorum table. Its timestamp is at least `lowest`, and rises with what it reads.
    pub fn conditional(body: Blob, keys: Vec<Key>, at: Timestamp, lowest: i64) -> Self {
        Self { is_conditional: true, ..Self::new(body, keys, at, lowest) }
    }

    /// Limits a statement on several partitions to what a transaction may read. A SELECT then reads them one by one.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        if self.data.len() > 1 {
            self.fetched_max = self.fetched_max.min(ReadOk::BYTES_MAX);
        }
        self
    }

    /// Each partition's share of the plan's [`Allowance`], if it has one.
    pub fn share(&self) -> Option<usize> {
        Allowance::limit_of(&self.body).map(|limit| limit / self.data.len().max(1))
    }

    /// Records that an answer was above [`Self::share`].
    pub fn exceed(&mut self) {
        self.fetched = usize::MAX;
    }

    /// Whether the statement has read too much. Its next step then ends it, whatever answers are missing.
    pub fn is_exceeded(&self) -> bool {
        self.fetched > self.fetched_max
    }

    /// Whether the next step may take more than a few milliseconds, after an answer of `more` bytes.
    pub fn is_costly(&self, more: usize) -> bool {
        // No flag tells how often a plan of these tables uses each value.
        let bytes = self.fetched.saturating_add(more);
        !self.is_exceeded()
            && (self.body.bytes.len() * bytes > COSTLY_WORK || CqlSemantics.is_costly(&self.body, bytes))
    }

    fn refusal(&self) -> RunStep {
        let most = self.fetched_max;
        let result = match Allowance::limit_of(&self.body) {
            Some(_) => Allowance::exceeded().clone(),
            None => {
                CqlSemantics
                    .refuse(&format!("the statement reads more than {most} bytes; name fewer partitions"))
                    .result
            }
        };
        RunStep::Done(Executed { changes: BTreeMap::new(), result, origin: Default::default() })
    }

    /// The write time of statements without USING TIMESTAMP.
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// The key with this index.
    pub fn key(&self, index: usize) -> &Key {
        &self.data[index].0
    }

    /// The time at which the plan runs.
    pub fn at(&self) -> Timestamp {
        self.at
    }

    /// Discards what was found of the partition with this index.
    pub fn restart(&mut self, index: usize) {
        self.held -= self.open.insert(index, Known::default()).map_or(0, |known| known.bytes);
    }

    /// About how much memory the statement holds of what it has fetched.
    pub fn held(&self) -> usize {
        self.held
    }

    /// About how much memory the cells of the plan's collections will take.
    pub fn element_bytes(&self) -> usize {
        self.elements * ELEMENT_BYTES
    }

    /// Replaces the rows of each partition whose read is complete by what the plan needs of them. A write to many large
    /// rows then holds only the columns that it edits.
    pub fn release_rows(&mut self) {
        if self.open.len() < 2 || self.fetched - self.released_at < RELEASE_BYTES {
            return;
        }
        self.released_at = self.fetched;
        let reader = CqlSemantics.reader(&self.body, self.at);
        self.open.retain(|index, known| {
            if !std::mem::take(&mut known.is_fresh) {
                return true;
            }
            let (key, data) = &mut self.data[*index];
            let mut recorder = MissRecorder::new(known, &self.wanted);
            let read = reader(key, &mut recorder);
            let is_complete =
                recorder.missed.is_empty() && read != ReadOk::WITHHELD && known.query_of_doubtful().is_none();
            if is_complete {
                self.held = self.held - known.bytes + read.len();
                *data = read.into();
            }
            !is_complete
        });
    }

    /// The next step. After an error the statement has written nothing.
    pub fn step(&mut self) -> Result<RunStep, Error> {
        if self.is_exceeded() {
            return Ok(self.refusal());
        }
        if let Some(checking) = self.checking.take() {
            return self.check(*checking);
        }
        let mut queries = Vec::new();
        let mut wanted = None;
        let reader = CqlSemantics.reader(&self.body, self.at);
        for (index, mut known) in std::mem::take(&mut self.open) {
            let query = if let Some(query) = known.query_of_doubtful() {
                query
            } else {
                let (key, data) = &mut self.data[index];
                let mut recorder = MissRecorder::new(&known, &self.wanted);
                let read = reader(key, &mut recorder);
                let missed = recorder.missed;
                if read == ReadOk::WITHHELD {
                    return Ok(self.refusal());
                }
                if missed.is_empty() {
                    self.held = self.held - known.bytes + read.len();
                    *data = read.into();
                    continue;
                }
                if known.queries == QUERIES_MAX {
                    let message =
                        "the statement reads too many deleted rows of one partition; restrict the clustering key";
                    return Err(Error::new(Class::Invalid, At::NOWHERE, message));
                }
                let first = if Storage::is_hardened(key.table) { FIRST_HARDENED_LIMIT } else { FIRST_LIMIT };
                let rows = match missed.backwards {
                    Some(_) => wanted.get_or_insert_with(|| by_timestamp::rows_wanted(&self.body)).unwrap_or(first),
                    None => 0,
                };
                let query = known.query_of(missed, rows, &self.wanted);
                known.queries += 1;
                query
            };
            paranoid!(Query::decode(&query.encode()).as_ref() == Some(&query), "replicas accept the query {query:?}");
            queries.push((index, query));
            known.is_fresh = false;
            self.open.insert(index, known);
        }
        invariant!(queries.len() == self.open.len(), "a plan executes only once all its reads are complete");
        if !queries.is_empty() {
            return Ok(RunStep::Read(queries));
        }
        drop(reader);
        if self.elements > ELEMENTS_MAX
            && (self.is_conditional || self.data.iter().any(|(key, _)| Storage::is_hardened(key.table)))
        {
            let message = format!(
                "the statement writes {} elements of collections, and one with IF or on a hardened table can store fewer \
                 than {ELEMENTS_MAX}; split it",
                self.elements
            );
            return Err(Error::new(Class::Invalid, At::NOWHERE, message));
        }
        let execute = if self.is_conditional { by_timestamp::execute_conditional } else { by_timestamp::execute };
        let executed = execute(&self.body, self.at, self.timestamp, &self.data)?;
        if Allowance::limit_of(&self.body).is_some_and(|limit| executed.result.bytes.len() > limit) {
            return Ok(self.refusal());
        }
        let hardened = executed.changes.iter().filter(|(index, _)| Storage::is_hardened(self.key(**index).table));
        let partitions = hardened.filter_map(|(index, change)| Some((*index, Growth::of(change)?))).collect();
        self.check(Checking { executed, partitions, outcome: Ok(()) })
    }

    fn check(&mut self, checking: Checking) -> Result<RunStep, Error> {
        checking.outcome.map_err(|message| Error::new(Class::Invalid, At::NOWHERE, message))?;
        let queries = Vec::from_iter(checking.partitions.iter().filter_map(|(index, of)| Some((*index, of.query()?))));
        if queries.is_empty() {
            return Ok(RunStep::Done(checking.executed));
        }
        self.checking = Some(Box::new(checking));
        Ok(RunStep::Read(queries))
    }

    /// Accepts the answer to a query of the last step.
    pub fn found(&mut self, index: usize, query: Query, mut answer: Answer) {
        if let Some(checking) = &mut self.checking
            && let Some(growth) = checking.partitions.get_mut(&index)
        {
            checking.outcome = checking.outcome.and(growth.check(&query, &answer));
        }
        let size = answer.size();
        self.fetched = self.fetched.saturating_add(size);
        if self.is_exceeded() {
            return self.open.clear();
        }
        let Some(known) = self.open.get_mut(&index) else { return };
        let bytes = size + ENTRY_BYTES * answer.entries.len();
        self.held += bytes;
        known.bytes += bytes;
        known.is_fresh = true;
        let is_hardened = Storage::is_hardened(self.data[index].0.table);
        for (name, value) in &mut answer.entries {
            if self.is_conditional {
                let newest = by_timestamp::newest_timestamp(name, value, self.at.hlc().0.cast_signed() + SKEW_MAX);
                self.timestamp = newest.map_or(self.timestamp, |newest| self.timestamp.max(newest + 1));
            }
            if is_hardened {
                *value = envelope::as_row(name, value);
            }
        }
        known.add(query, answer, !self.wanted.lookups.is_empty());
    }
}
