//! What a statement has fetched of one partition, and the next query that its plan needs.

use super::spans::Spans;
use crate::query::{Answer, ENTRIES_MAX, Query, point};
use cql_txn::by_timestamp::{Narrowing, Wanted};
use protocol::{Bytes, MemoryPartition, PartitionReader, Span};
use std::collections::BTreeSet;

/// The factor by which each further query raises its limit.
const GROWTH: u32 = 8;

/// Several indexes take turns, so the one with the fewest rows ends the read. Their limit starts at this, and grows by the
/// second factor once each has had its turn.
const FIRST_TURN_LIMIT: u32 = 6;
const TURN_GROWTH: u32 = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    pub(super) rows: MemoryPartition,
    /// The names whose entries have been fetched, if they have one.
    covered: Spans,
    /// The spans in which `rows` have all rows that the plan selects. They include `covered`.
    searched: Spans,
    /// The rows on which the replicas of a narrowed query have differed.
    doubtful: BTreeSet<Bytes>,
    pub(super) queries: u32,
    /// How many of them have used an index.
    turns: u32,
    /// Its part of [`super::Run::held`].
    pub(super) bytes: usize,
    /// Whether the plan has not read the last answer yet.
    pub(super) is_fresh: bool,
}

/// What a read has missed.
#[derive(Default)]
pub(super) struct Missed {
    spans: Spans,
    /// The spans in which an index can find the rows.
    indexed: Spans,
    /// The direction of the first scan that missed.
    pub(super) backwards: Option<bool>,
}

impl Missed {
    pub(super) fn is_empty(&self) -> bool {
        self.spans.0.is_empty() && self.indexed.0.is_empty()
    }
}

impl Known {
    /// The query that must precede the next read of the plan, if any.
    pub(super) fn query_of_doubtful(&self) -> Option<Query> {
        let spans = Vec::from_iter(self.doubtful.iter().map(|name| point(name)).take(ENTRIES_MAX - 1));
        let limit = spans.len() as u32 + 1;
        (!spans.is_empty()).then(|| Query::new(spans, false, limit))
    }

    /// The query for what a read has `missed`. The plan wants this many `rows`.
    pub(super) fn query_of(&mut self, missed: Missed, rows: u32, wanted: &Wanted) -> Query {
        let uses_index = missed.spans.0.is_empty();
        let spans = if uses_index { missed.indexed } else { missed.spans };
        let spans = Vec::from_iter(spans.0.into_iter().map(|(start, end)| Span { start, end }).take(ENTRIES_MAX));
        // One more than needed, so that the answer to a query of single entries is not cut.
        let mut limit = rows.saturating_add(spans.len() as u32 + 1).saturating_mul(GROWTH.saturating_pow(self.queries));
        let mut lookup = None;
        if uses_index {
            let count = wanted.lookups.len() as u32;
            lookup = Some(wanted.lookups[(self.turns % count) as usize].clone());
            if count > 1 {
                limit = FIRST_TURN_LIMIT.saturating_mul(TURN_GROWTH.saturating_pow(self.turns / count));
            }
            self.turns += 1;
        }
        let is_narrowed = lookup.is_some() || wanted.columns.is_some();
        let narrowing = is_narrowed.then(|| Box::new(Narrowing { lookup, columns: wanted.columns.clone() }));
        Query { spans, backwards: missed.backwards.unwrap_or(false), limit: limit.min(ENTRIES_MAX as u32), narrowing }
    }

    /// Adds the answer to `query`.
    pub(super) fn add(&mut self, query: Query, answer: Answer, uses_indexes: bool) {
        if !self.doubtful.is_empty() {
            self.doubtful.retain(|name| !(query.contains(name) && query.reaches(answer.cut.as_ref(), name)));
        }
        for (name, value) in answer.entries {
            if query.narrowing.is_some() && value.is_empty() {
                self.rows.0.remove(&name);
                self.doubtful.insert(name);
            } else {
                self.rows.0.insert(name, value);
            }
        }
        let has_all_rows = query.narrowing.is_none_or(|narrowing| narrowing.lookup.is_none());
        for mut span in query.spans {
            match &answer.cut {
                Some(cut) if query.backwards => span.start = span.start.max(cut.clone()),
                Some(cut) => span.end = span.end.into_iter().chain(point(cut).end).min(),
                None => {}
            }
            if uses_indexes && !span.is_empty() {
                self.searched.add(span.clone());
            }
            if has_all_rows && !span.is_empty() {
                self.covered.add(span);
            }
        }
    }
}

/// Reads what is known, and records what is not.
pub(super) struct MissRecorder<'k> {
    known: &'k Known,
    /// Whether a scan may leave out the rows that an index does not list.
    uses_indexes: bool,
    pub(super) missed: Missed,
}

impl<'k> MissRecorder<'k> {
    pub(super) fn new(known: &'k Known, wanted: &Wanted) -> Self {
        Self { known, uses_indexes: !wanted.lookups.is_empty(), missed: Missed::default() }
    }
}

impl PartitionReader for MissRecorder<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        // Every answer has the header, and it does not matter without other entries.
        if !name.is_empty() && !self.known.covered.last_from(Some(name)).is_some_and(|span| span.contains(name)) {
            self.missed.spans.add(point(name));
        }
        self.known.rows.0.get(name).cloned()
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        let (fetched, missed) = if self.uses_indexes {
            (&self.known.searched, &mut self.missed.indexed)
        } else {
            (&self.known.covered, &mut self.missed.spans)
        };
        let (covered, rest) = fetched.split(span, backwards);
        let mut goes_on = true;
        if let Some(covered) = covered {
            (&self.known.rows).scan(&covered, backwards, &mut |name, value| {
                goes_on = visit(name, value);
                goes_on
            });
        }
        if goes_on && let Some(rest) = rest {
            missed.add(rest);
            self.missed.backwards.get_or_insert(backwards);
        }
    }
}
