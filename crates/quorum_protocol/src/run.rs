//! Runs a CQL plan against partitions that are fetched as needed.
//!
//! The plan's read runs on what is known of a partition. The entries that it would need beyond that make up the next
//! query, and the read runs again. So a replica that lacks a tombstone cannot shorten a result.

use crate::hardened::envelope;
use crate::hardened::growth::Growth;
use crate::query::{Answer, ENTRIES_MAX, Query, point};
use cql_txn::by_timestamp::{self, Executed};
use cql_txn::{Allowance, At, Class, CqlSemantics, Error, Storage};
use protocol::message::ReadOk;
use protocol::{Blob, Bytes, Key, MemoryPartition, PartitionReader, Semantics, Span, Timestamp, invariant, paranoid};
use std::collections::BTreeMap;

/// The most queries of one partition. Each returns up to 1 MiB or [`ENTRIES_MAX`] entries.
const QUERIES_MAX: u32 = 64;

/// The limit of the first query if the plan has none, and the factor by which each further query raises it.
const FIRST_LIMIT: u32 = 1024;
const GROWTH: u32 = 8;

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

#[derive(Clone, Debug, Default)]
struct Known {
    rows: MemoryPartition,
    covered: Spans,
    queries: u32,
    /// Its part of [`Run::held`].
    bytes: usize,
    /// Whether the plan has not read the last answer yet.
    is_fresh: bool,
}

/// A set of names: the end of each span by its start. No two spans overlap or touch.
#[derive(Clone, Debug, Default)]
struct Spans(BTreeMap<Bytes, Option<Bytes>>);

impl Spans {
    fn add(&mut self, Span { mut start, mut end }: Span) {
        while let Some(touching) =
            self.last_from(end.as_deref()).filter(|of| of.end.as_ref().is_none_or(|of| *of >= start))
        {
            self.0.remove(&touching.start);
            start = start.min(touching.start);
            end = end.zip(touching.end).map(|(one, other)| one.max(other));
        }
        self.0.insert(start, end);
    }

    /// The last span that starts at or below `name`; `None` is above all names.
    fn last_from(&self, name: Option<&[u8]>) -> Option<Span> {
        let upper = name.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Included);
        let (start, end) = self.0.range::<[u8], _>((std::ops::Bound::Unbounded, upper)).next_back()?;
        Some(Span { start: start.clone(), end: end.clone() })
    }

    /// Splits `span` into the part that a scan meets first if that is covered, and the rest.
    fn split(&self, span: &Span, backwards: bool) -> (Option<Span>, Option<Span>) {
        let ends_before = |one: &Span, other: &Span| one.end.is_some() && (other.end.is_none() || one.end < other.end);
        let covered = match backwards {
            false => self.last_from(Some(&span.start)).filter(|of| of.contains(&span.start)),
            true => self.last_from(span.end.as_deref()).filter(|of| !ends_before(of, span)),
        };
        let cut = match covered {
            None => return (None, Some(span.clone())),
            Some(of) if backwards => Some(of.start).filter(|start| *start > span.start),
            Some(of) if ends_before(&of, span) => of.end,
            Some(_) => None,
        };
        let Some(cut) = cut else { return (Some(span.clone()), None) };
        let lower = Span { end: Some(cut.clone()), ..span.clone() };
        let upper = Span { start: cut, ..span.clone() };
        if backwards { (Some(upper), Some(lower)) } else { (Some(lower), Some(upper)) }
    }
}

/// Reads what is known, and records what is not.
struct MissRecorder<'k> {
    known: &'k Known,
    missed: Spans,
    /// The direction of the first scan that missed.
    backwards: Option<bool>,
}

impl PartitionReader for MissRecorder<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        // Every answer has the header, and it does not matter without other entries.
        if !name.is_empty() && !self.known.covered.last_from(Some(name)).is_some_and(|span| span.contains(name)) {
            self.missed.add(point(name));
        }
        self.known.rows.0.get(name).cloned()
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        let (covered, rest) = self.known.covered.split(span, backwards);
        let mut goes_on = true;
        if let Some(covered) = covered {
            (&self.known.rows).scan(&covered, backwards, &mut |name, value| {
                goes_on = visit(name, value);
                goes_on
            });
        }
        if goes_on && let Some(rest) = rest {
            self.missed.add(rest);
            self.backwards.get_or_insert(backwards);
        }
    }
}

impl Run {
    /// Starts the plan `body` on its `keys`. See [`by_timestamp::execute`] for the times.
    pub fn new(body: Blob, keys: Vec<Key>, at: Timestamp, timestamp: i64) -> Self {
        let open = (0..keys.len()).map(|index| (index, Known::default())).collect();
        Self {
            fetched: 0,
            held: 0,
            elements: if body.bytes.len() < COUNTED_PLAN_BYTES { 0 } else { by_timestamp::element_count(&body) },
            released_at: 0,
            fetched_max: Allowance::limit_of(&body).unwrap_or(usize::MAX),
            body,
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
            let mut recorder = MissRecorder { known, missed: Spans::default(), backwards: None };
            let read = reader(key, &mut recorder);
            let is_complete = recorder.missed.0.is_empty() && read != ReadOk::WITHHELD;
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
            let (key, data) = &mut self.data[index];
            let mut recorder = MissRecorder { known: &known, missed: Spans::default(), backwards: None };
            let read = reader(key, &mut recorder);
            let MissRecorder { missed, backwards, .. } = recorder;
            if read == ReadOk::WITHHELD {
                return Ok(self.refusal());
            }
            if missed.0.is_empty() {
                self.held = self.held - known.bytes + read.len();
                *data = read.into();
                continue;
            }
            if known.queries == QUERIES_MAX {
                let message = "the statement reads too many deleted rows of one partition; restrict the clustering key";
                return Err(Error::new(Class::Invalid, At::NOWHERE, message));
            }
            let spans: Vec<Span> =
                missed.0.into_iter().map(|(start, end)| Span { start, end }).take(ENTRIES_MAX).collect();
            let rows = match backwards {
                Some(_) => *wanted.get_or_insert_with(|| by_timestamp::rows_wanted(&self.body).unwrap_or(FIRST_LIMIT)),
                None => 0,
            };
            // One more than needed, so that the answer to a query of single entries is not cut.
            let limit =
                rows.saturating_add(spans.len() as u32 + 1).saturating_mul(GROWTH.saturating_pow(known.queries));
            let limit = limit.min(ENTRIES_MAX as u32);
            let query = Query { spans, backwards: backwards.unwrap_or(false), limit };
            paranoid!(Query::decode(&query.encode()).as_ref() == Some(&query), "replicas accept the query {query:?}");
            queries.push((index, query));
            known.queries += 1;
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
    pub fn found(&mut self, index: usize, query: Query, answer: Answer) {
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
        for (name, value) in answer.entries {
            if self.is_conditional {
                let newest = by_timestamp::newest_timestamp(&name, &value, self.at.hlc().0.cast_signed() + SKEW_MAX);
                self.timestamp = newest.map_or(self.timestamp, |newest| self.timestamp.max(newest + 1));
            }
            let value = if is_hardened { envelope::as_row(&name, &value) } else { value };
            known.rows.0.insert(name, value);
        }
        for mut span in query.spans {
            match &answer.cut {
                Some(cut) if query.backwards => span.start = span.start.max(cut.clone()),
                Some(cut) => span.end = span.end.into_iter().chain(point(cut).end).min(),
                None => {}
            }
            if !span.is_empty() {
                known.covered.add(span);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn span((start, end): (u8, u8)) -> Span {
        Span { start: Bytes::copy_of(&[start]), end: (end < 12).then(|| Bytes::copy_of(&[end])) }
    }

    proptest! {
            #[test]
            fn a_scan_gets_exactly_its_covered_start(
                added in prop::collection::vec((1..12u8, 1..13u8), 0..6), asked in (1..12u8, 1..13u8), backwards: bool,
            ) {
                prop_assume!(asked.0 < asked.1);
                let mut spans = Spans::default();
    for of in added.iter().filter(|of| of.0 < of.1) {
    spans.add(span(*of));
    }
                let mut names: Vec<u8> = (asked.0..asked.1).collect();
                if backwards {
                    names.reverse();
                }
                let covered = names.iter().take_while(|name| added.iter().any(|of| span(*of).contains(&[**name]))).count();
                let (first, rest) = spans.split(&span(asked), backwards);
                for (index, name) in names.iter().enumerate() {
                    let is_in = |span: &Option<Span>| span.as_ref().is_some_and(|span| span.contains(&[*name]));
                    prop_assert_eq!((is_in(&first), is_in(&rest)), (index < covered, index >= covered));
                }
            }
        }
}
