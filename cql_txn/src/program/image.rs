//! A program's copy of the rows that it has fetched, with its own writes so far.
//!
//! The image records what the program uses. A row that was not fetched reads as absent and is recorded as lacking, so one
//! run finds as much of the right footprint as it can.

use super::damaged;
use super::fetch::{Fetch, Footprint, READ, Rows};
use crate::row::image::{COPIED, flatten, merge_into, version_of};
use crate::row::{self, Header, Row, RowWrite, Write, captured, clustering_of, seconds_of};
use crate::semantics::meter::{LOOKUP, Meter};
use crate::semantics::size::{self, Failure};
use cql_value::encoding::Reader;
use cql_value::error::Error;
use protocol::{Bytes, Entry, HEADER, Key, MemoryPartition, PartitionReader, Span, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Excluded;

/// A fetch whose limit was too low asks for this many times as many rows.
const LIMIT_GROWTH: u32 = 8;

#[derive(Default)]
struct Partition {
    rows: MemoryPartition,
    /// Whether the transaction has this key.
    is_declared: bool,
    /// What the replicas have answered, each with its detail.
    fetched: BTreeMap<Fetch, Option<Bytes>>,
    /// What belongs in the footprint; `None` if not even the key does.
    used: Option<BTreeSet<Fetch>>,
    /// Whether the run has read anything that was not fetched.
    has_missed: bool,
    /// Those of the lacking fetches whose rows decide about the rest of the footprint.
    decisive: BTreeSet<Fetch>,
    writes: Vec<Bytes>,
    /// For the feed: the written rows as they were before the transaction, by name.
    before: BTreeMap<Bytes, RowWrite>,
}

impl Partition {
    /// Records a read, and returns its detail.
    fn need(&mut self, fetch: Fetch, is_decisive: bool) -> Option<Bytes> {
        let detail = self.fetched.get(&fetch).cloned();
        self.has_missed |= detail.is_none();
        if detail.is_none() && is_decisive {
            self.decisive.insert(fetch.clone());
        }
        self.used.get_or_insert_default().insert(fetch);
        detail.flatten()
    }
}

pub(crate) struct Image {
    pub(crate) at: Timestamp,
    /// Limits the work of all steps together.
    pub(crate) meter: Meter,
    /// Whether the coordinator runs the program only to find its footprint.
    pub(super) is_guess: bool,
    /// Whether any row of a table may decide about the footprint.
    pub(super) scouts_all: bool,
    partitions: BTreeMap<Key, Partition>,
    written_bytes: usize,
}

impl Image {
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            meter: Meter::new(true),
            is_guess: false,
            scouts_all: false,
            partitions: BTreeMap::new(),
            written_bytes: 0,
        }
    }

    /// All that the replicas return was live when they read it, so a guess needs no clock.
    pub(super) fn for_guess(scouts_all: bool) -> Self {
        Self { is_guess: true, scouts_all, ..Self::new(Timestamp::NONE) }
    }

    fn partition(&mut self, key: &Key) -> &mut Partition {
        self.partitions.entry(key.clone()).or_default()
    }

    /// Adds a key of the transaction, and the `data` that its replicas have returned for `fetches`.
    pub(super) fn load(&mut self, key: &Key, fetches: Option<&BTreeSet<Fetch>>, data: &[u8]) -> Option<()> {
        let of_members = version_of(self.at, 1);
        let partition = self.partition(key);
        partition.is_declared = true;
        let Some(fetches) = fetches else { return Some(()) };
        let mut from = Reader(data.strip_prefix(&[READ])?);
        partition.rows.0.extend(row::entries(from.bytes()?, COPIED)?);
        for fetch in fetches {
            partition.fetched.insert(fetch.clone(), from.nullable()?.map(Bytes::copy_of));
        }
        if !from.is_empty() {
            merge_into(&mut partition.rows, row::entries(from.0, &of_members)?)?;
        }
        Some(())
    }

    /// Adds to the footprint what another branch of the program would need. This run can do without it.
    pub(crate) fn declare(&mut self, key: &Key, fetch: Option<Fetch>) {
        let scouts_all = self.scouts_all;
        let partition = self.partition(key);
        partition
            .decisive
            .extend(fetch.iter().filter(|fetch| scouts_all && !partition.fetched.contains_key(fetch)).cloned());
        partition.used.get_or_insert_default().extend(fetch);
    }

    pub(super) fn is_declared(&self, key: &Key) -> bool {
        self.is_guess || self.partitions.get(key).is_some_and(|partition| partition.is_declared)
    }

    /// Records a read, and returns its detail.
    pub(super) fn need(&mut self, key: &Key, fetch: Fetch, is_decisive: bool) -> Option<Bytes> {
        self.partition(key).need(fetch, is_decisive)
    }

    pub(super) fn detail(&self, key: &Key, fetch: &Fetch) -> Option<&Bytes> {
        self.partitions.get(key)?.fetched.get(fetch)?.as_ref()
    }

    /// See [`Fetch::Retained`].
    pub(crate) fn newest_if_full(&mut self, key: &Key) -> Option<Bytes> {
        self.need(key, Fetch::Retained, false)
    }

    /// Serves one read of a plan, which takes at most `limit` rows.
    pub(crate) fn reader(&mut self, key: &Key, limit: Option<u32>, is_decisive: bool) -> impl PartitionReader {
        let partition = self.partitions.entry(key.clone()).or_default();
        partition.used.get_or_insert_default();
        Reading {
            partition,
            meter: &self.meter,
            limit: limit.unwrap_or(u32::MAX),
            is_decisive: is_decisive || self.scouts_all,
        }
    }

    /// Records a read of one row, unless a read of a whole range has it.
    pub(super) fn need_row(&mut self, key: &Key, name: &Bytes) {
        let is_decisive = self.scouts_all;
        let partition = self.partitions.entry(key.clone()).or_default();
        // No name starts with this byte, so all fetches of ranges follow.
        let ranges = (Excluded(Fetch::Row(Bytes::copy_of(&[u8::MAX]))), Excluded(Fetch::Retained));
        let has_row = |fetch: &&Fetch| {
            self.meter.spend(LOOKUP)
                && matches!(fetch, Fetch::Rows(rows) if rows.limit == u32::MAX && rows.span().contains(name))
        };
        let range = partition.used.get_or_insert_default().range(ranges).find(has_row).cloned();
        partition.need(range.unwrap_or_else(|| Fetch::Row(name.clone())), is_decisive);
    }

    /// Records a read of all rows in `span`, and returns their names.
    pub(super) fn need_rows(&mut self, key: &Key, span: &Span) -> Vec<Bytes> {
        let mut names = Vec::new();
        self.reader(key, None, false).scan(span, false, &mut |name, _| {
            names.push(Bytes::copy_of(name));
            true
        });
        names
    }

    /// The present state of a row whose read is recorded.
    pub(super) fn row(&self, key: &Key, name: &[u8]) -> Result<RowWrite, Error> {
        let entry = |name: &[u8]| self.partitions.get(key)?.rows.0.get(name).map(|value| &**value);
        self.meter.spend(entry(name).map_or(0, <[u8]>::len));
        self.meter.check()?;
        let copy = || {
            Row::of_entry(&Header::open(entry(HEADER))?, clustering_of(name)?, entry(name), seconds_of(self.at))?.copy()
        };
        copy().ok_or_else(damaged)
    }

    /// Keeps `row` for the feed, unless an earlier step has written it.
    pub(super) fn keep_before(&mut self, key: &Key, name: &Bytes, row: &RowWrite) {
        self.partition(key).before.entry(name.clone()).or_insert_with(|| row.clone());
    }

    /// The entries of the next write to `key`.
    pub(super) fn entries(&self, key: &Key, write: &[u8]) -> Result<Vec<Entry>, Error> {
        let earlier = self.partitions.get(key).map_or(0, |partition| partition.writes.len());
        row::entries(write, &version_of(self.at, 2 + earlier)).ok_or_else(damaged)
    }

    /// Adds a write. Later reads see its `entries`, which may be left out if there is no such read.
    pub(super) fn write(&mut self, key: &Key, write: Bytes, entries: Vec<Entry>) -> Result<(), Failure> {
        self.written_bytes += write.len();
        size::check(self.written_bytes)?;
        let partition = self.partition(key);
        partition.used.get_or_insert_default();
        partition.writes.push(write);
        let work = merge_into(&mut partition.rows, entries).ok_or_else(damaged)?;
        self.meter.spend(work);
        Ok(self.meter.check()?)
    }

    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Whether the run has read a row that was not fetched. Nothing that it has computed since then counts.
    pub(super) fn has_missed_read(&self) -> bool {
        self.partitions.values().any(|partition| partition.has_missed)
    }

    pub(super) fn has_undeclared_write(&self) -> bool {
        self.partitions.values().any(|partition| !partition.is_declared && !partition.writes.is_empty())
    }

    /// Takes the fetches that a guess must make before it can go on.
    pub(super) fn take_decisive(&mut self) -> Footprint {
        let lacking = self.partitions.iter_mut().filter(|(_, partition)| !partition.decisive.is_empty());
        lacking.map(|(key, partition)| (key.clone(), std::mem::take(&mut partition.decisive))).collect()
    }

    /// All that the run has used or declared.
    pub(super) fn into_footprint(self) -> Footprint {
        self.partitions.into_iter().filter_map(|(key, partition)| Some((key, partition.used?))).collect()
    }

    /// One write for each written key, in order.
    pub(super) fn into_writes(self, is_captured: bool) -> Result<Vec<(Key, Bytes)>, Error> {
        let mut all = Vec::new();
        for (key, Partition { writes, before, .. }) in
            self.partitions.into_iter().filter(|(_, of)| !of.writes.is_empty())
        {
            let mut write = flatten(&writes, self.at).ok_or_else(damaged)?;
            if is_captured && !before.is_empty() {
                let before = Write { rows: before.into_values().collect(), ..Write::default() };
                write = captured::wrap_with_rows(&before.encode(crate::PLAN_VERSION_2), &write);
            } else if is_captured && key.table != crate::REQUESTS_TABLE {
                write = captured::wrap(&write);
            }
            all.push((key, write));
        }
        Ok(all)
    }
}

struct Reading<'i> {
    partition: &'i mut Partition,
    meter: &'i Meter,
    limit: u32,
    is_decisive: bool,
}

impl PartitionReader for Reading<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        if name != HEADER {
            self.partition.need(Fetch::Row(Bytes::copy_of(name)), self.is_decisive);
        }
        self.partition.rows.0.get(name).filter(|value| name == HEADER || self.meter.spend(value.len())).cloned()
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        let with_limit = |limit| Fetch::Rows(Rows { backwards, limit, ..Rows::all(span.clone()) });
        let limit = match self.partition.fetched.range(with_limit(self.limit)..=with_limit(u32::MAX)).next_back() {
            Some((Fetch::Rows(longest), _)) => longest.limit,
            _ => self.limit,
        };
        let last = self.partition.need(with_limit(limit), self.is_decisive);
        let mut wants_more = true;
        (&self.partition.rows).scan(span, backwards, &mut |name, value| {
            // Stored rows may lie between the last one that was fetched and one that the program has written.
            let is_fetched = last.as_deref().is_none_or(|last| if backwards { last <= name } else { name <= last });
            if is_fetched {
                wants_more = self.meter.spend(LOOKUP + value.len()) && visit(name, value);
            }
            is_fetched && wants_more
        });
        if wants_more && last.is_some() {
            self.partition.need(with_limit(limit.saturating_mul(LIMIT_GROWTH)), self.is_decisive);
        }
    }
}
