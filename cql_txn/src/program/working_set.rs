//! A program's copy of the rows that it has fetched, with its own writes so far.
//!
//! The working set records what the program uses. A row that was not fetched reads as absent and is recorded as
//! lacking, so one run finds as much of the right footprint as it can. The same holds for a column of which it has only
//! the outline.

use super::fetch::{Fetch, Footprint, Rows, Scopes, open_data, scopes_of};
use super::{Work, damaged};
use crate::row::image::{COPIED, flatten, merge_into, version_of};
use crate::row::{
    self, Depth, Header, Row, RowWrite, Selection, Write, captured, clustering_of, seconds_of, shortened_columns,
};
use crate::semantics::copy::GUARDS_TABLE;
use crate::semantics::meter::{LOOKUP, Meter};
use crate::semantics::size::{self, Failure};
use cql_value::error::Error;
use protocol::{
    Bytes, Entry, HEADER, Key, MemoryPartition, PartitionReader, Span, TableId, Timestamp, invariant, paranoid,
};
use std::collections::BTreeMap;
use std::ops::Bound::Excluded;

/// A fetch whose limit was too low asks for this many times as many rows.
const LIMIT_GROWTH: u32 = 8;

#[derive(Default)]
struct Partition {
    rows: MemoryPartition,
    /// Whether the transaction has this key.
    is_declared: bool,
    /// The scopes that the replicas have answered, each with its cells and its detail.
    fetched: BTreeMap<Fetch, (Selection, Option<Bytes>)>,
    /// Whether any row was fetched in part.
    has_outlines: bool,
    /// By row, what makes up for the outlines of its [`shortened_columns`].
    stale_outlines: BTreeMap<Bytes, Selection>,
    /// What belongs in the footprint; `None` if not even the key does.
    used: Option<Scopes>,
    /// Whether the run has read anything that was not fetched.
    has_missed: bool,
    /// Those of the lacking fetches whose rows decide about the rest of the footprint.
    decisive: Scopes,
    writes: Vec<Bytes>,
    /// For the feed: the written rows as they were before the transaction, by name.
    before: BTreeMap<Bytes, RowWrite>,
}

impl Partition {
    /// The detail of `scope`, if these cells of it were fetched.
    fn answer(&self, scope: &Fetch, selection: &Selection) -> Option<&Option<Bytes>> {
        self.fetched.get(scope).filter(|(fetched, _)| fetched.covers(selection)).map(|(_, detail)| detail)
    }

    /// Records a read, and returns its [`Self::answer`].
    fn need(&mut self, scope: Fetch, selection: &Selection, is_decisive: bool) -> Option<Option<Bytes>> {
        invariant!(!matches!(scope, Fetch::Only(..)), "a read has one selection");
        let answer = self.answer(&scope, selection).cloned();
        self.has_missed |= answer.is_none();
        if answer.is_none() && is_decisive {
            self.decisive.add(scope.clone(), selection);
        }
        self.used.get_or_insert_default().add(scope, selection);
        answer
    }

    /// Records that the run must know whether a row exists, and until when. It has read `known` of that row.
    fn need_outlines(&mut self, name: &[u8], known: &Selection, is_decisive: bool) {
        if let Some(lacking) = self.stale_outlines.get(name).filter(|lacking| !known.covers(lacking)).cloned() {
            self.need(Fetch::Row(Bytes::copy_of(name)), &lacking, is_decisive);
        }
    }

    /// `entry` for a reader of `selection`, to which the values that were not fetched are null.
    fn shown(&self, entry: &Bytes, selection: &Selection, is_fetched: bool) -> Bytes {
        if self.has_outlines && !is_fetched { selection.without_outlines(entry) } else { entry.clone() }
    }

    /// Merges the entries of a write, and returns the size of the results.
    fn apply(&mut self, entries: Vec<Entry>) -> Option<usize> {
        for (name, written) in entries.iter().filter(|(name, _)| self.has_outlines && **name != *HEADER) {
            let Some(old) = self.rows.0.get(name) else { continue };
            for column in shortened_columns(old, written)? {
                self.stale_outlines.entry(name.clone()).or_default().add(column, Depth::TIMES);
            }
        }
        merge_into(&mut self.rows, entries)
    }
}

pub(crate) struct WorkingSet {
    pub(crate) at: Timestamp,
    /// Limits the work of all steps together.
    pub(crate) meter: Meter,
    /// Whether the coordinator runs the program only to find its footprint.
    pub(super) is_guess: bool,
    /// Whether any row of a table may decide about the footprint.
    pub(super) prefetches_all_rows: bool,
    /// See [`Work::is_selective`].
    pub(super) is_selective: bool,
    /// See [`Work::is_abridged`].
    pub(super) is_abridged: bool,
    /// For each followed table, what a write needs of its rows. Sorted.
    deciding: Vec<(TableId, Selection)>,
    partitions: BTreeMap<Key, Partition>,
    written_bytes: usize,
}

impl WorkingSet {
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            meter: Meter::new(true),
            is_guess: false,
            prefetches_all_rows: false,
            is_selective: false,
            is_abridged: false,
            deciding: Vec::new(),
            partitions: BTreeMap::new(),
            written_bytes: 0,
        }
    }

    /// All that the replicas return was live when they read it, so a guess needs no clock.
    pub(super) fn for_guess(prefetches_all_rows: bool) -> Self {
        Self { is_guess: true, prefetches_all_rows, ..Self::new(Timestamp::NONE) }
    }

    /// Prepares a run of `work`.
    pub(super) fn begin(&mut self, work: &Work) {
        self.is_selective = work.is_selective;
        self.is_abridged = work.is_abridged;
        let tables = work.views_and_images.generations().filter(|_| work.is_selective);
        self.deciding = tables
            .filter_map(|(id, _)| Some((id, work.views_and_images.of_table(id)?.deciding(work.is_abridged))))
            .collect();
    }

    /// What a write needs of the rows of this table.
    pub(super) fn deciding(&self, table: TableId) -> Selection {
        let found = self.deciding.binary_search_by_key(&table, |(other, _)| *other);
        found.map_or(Selection::WHOLE, |index| self.deciding[index].1.clone())
    }

    fn partition(&mut self, key: &Key) -> &mut Partition {
        self.partitions.entry(key.clone()).or_default()
    }

    /// Adds a key of the transaction, and the `data` that its replicas have returned for `fetches`.
    pub(super) fn load<'f>(
        &mut self,
        key: &Key,
        fetches: Option<impl IntoIterator<Item = &'f Fetch> + Copy>,
        data: &[u8],
    ) -> Option<()> {
        let of_members = version_of(self.at, 1);
        let partition = self.partition(key);
        partition.is_declared = true;
        let Some(fetches) = fetches else { return Some(()) };
        let (copies, mut from) = open_data(data)?;
        let copies = row::entries(copies, COPIED)?;
        if fetches.into_iter().any(Fetch::needs_version_5) {
            partition.has_outlines = true;
            // Several scopes may have different cells of one row. A value wins against its outline, which is empty.
            merge_into(&mut partition.rows, copies)?;
        } else {
            partition.rows.0.extend(copies);
        }
        for (scope, selection) in scopes_of(fetches) {
            let (fetched, detail) = partition.fetched.entry(scope.clone()).or_default();
            fetched.extend(&selection);
            *detail = from.nullable()?.map(Bytes::copy_of);
        }
        if !from.is_empty() {
            partition.apply(row::entries(from.0, &of_members)?)?;
        }
        Some(())
    }

    /// Adds to the footprint what a write in another branch of the program would need. This run can do without it.
    pub(crate) fn declare(&mut self, key: &Key, fetch: Option<Fetch>) {
        let Some(scope) = fetch else {
            self.partition(key).used.get_or_insert_default();
            return;
        };
        let selection = self.deciding(key.table);
        let prefetches_all_rows = self.prefetches_all_rows;
        let partition = self.partition(key);
        if prefetches_all_rows && partition.answer(&scope, &selection).is_none() {
            partition.decisive.add(scope.clone(), &selection);
        }
        partition.used.get_or_insert_default().add(scope, &selection);
    }

    /// Adds to the footprint further cells of a written row that another run may need, unless they are large.
    pub(super) fn declare_if_small(&mut self, key: &Key, name: &Bytes, selection: &Selection) {
        if !self.deciding(key.table).covers(selection) {
            self.partition(key).used.get_or_insert_default().add(Fetch::SmallRow(name.clone()), selection);
        }
    }

    pub(super) fn is_declared(&self, key: &Key) -> bool {
        self.is_guess || self.partitions.get(key).is_some_and(|partition| partition.is_declared)
    }

    /// Records a read, and returns its detail.
    pub(super) fn need(&mut self, key: &Key, fetch: Fetch, is_decisive: bool) -> Option<Bytes> {
        self.partition(key).need(fetch, &Selection::WHOLE, is_decisive).flatten()
    }

    /// Like [`Self::need`], for some cells that do not decide about the footprint.
    pub(super) fn need_cells(&mut self, key: &Key, scope: Fetch, selection: &Selection) -> Option<Bytes> {
        self.partition(key).need(scope, selection, false).flatten()
    }

    /// Records a [`Fetch::RowImage`]. Returns false if the row is too large for that.
    pub(super) fn need_row_image(&mut self, key: &Key, name: &Bytes) -> bool {
        self.partition(key).need(Fetch::RowImage(name.clone()), &Selection::WHOLE, false) != Some(None)
    }

    /// See [`Fetch::Retained`].
    pub(crate) fn newest_if_full(&mut self, key: &Key) -> Option<Bytes> {
        self.need(key, Fetch::Retained, false)
    }

    /// Serves one read of a plan, which takes at most `limit` rows.
    pub(crate) fn reader(
        &mut self,
        key: &Key,
        selection: Selection,
        limit: Option<u32>,
        is_decisive: bool,
    ) -> Reading<'_> {
        let partition = self.partitions.entry(key.clone()).or_default();
        partition.used.get_or_insert_default();
        Reading {
            partition,
            meter: &self.meter,
            selection: if self.is_selective { selection } else { Selection::WHOLE },
            limit: limit.unwrap_or(u32::MAX),
            is_decisive: is_decisive || self.prefetches_all_rows,
        }
    }

    /// Records a read of one row, unless another read has those cells. Returns whether they were fetched.
    pub(super) fn need_row(&mut self, key: &Key, name: &Bytes, selection: &Selection, is_decisive: bool) -> bool {
        let partition = self.partitions.entry(key.clone()).or_default();
        let small = Fetch::SmallRow(name.clone());
        if partition.answer(&small, selection).is_some_and(Option::is_some) {
            return partition.need(small, selection, is_decisive).is_some();
        }
        // No name starts with this byte, so all fetches of ranges follow.
        let ranges = (Excluded(Fetch::Row(Bytes::copy_of(&[u8::MAX]))), Excluded(Fetch::Retained));
        let has_row = |(fetch, cells): &(&Fetch, &Selection)| {
            self.meter.spend(LOOKUP)
                && matches!(fetch, Fetch::Rows(rows) if rows.limit == u32::MAX && rows.span().contains(name))
                && cells.covers(selection)
        };
        let range = partition.used.get_or_insert_default().0.range(ranges).find(has_row);
        let scope = range.map_or_else(|| Fetch::Row(name.clone()), |(range, _)| range.clone());
        partition.need(scope, selection, is_decisive).is_some()
    }

    /// Records a read of all rows in `span`. Returns their names, and whether those cells were fetched.
    pub(super) fn need_rows(&mut self, key: &Key, span: &Span, selection: &Selection) -> (Vec<Bytes>, bool) {
        let mut names = Vec::new();
        self.reader(key, selection.clone(), None, false).scan(span, false, &mut |name, _| {
            names.push(Bytes::copy_of(name));
            true
        });
        (names, self.partition(key).answer(&Fetch::Rows(Rows::all(span.clone())), selection).is_some())
    }

    /// Records a read of `rows`, which then answers the reads of each of them too. Returns their names, and that of the
    /// last one if the limit has ended the fetch; `None` if they were not fetched.
    pub(super) fn walk(
        &mut self,
        key: &Key,
        rows: &Rows,
        selection: &Selection,
        is_decisive: bool,
    ) -> Option<(Vec<Bytes>, Option<Bytes>)> {
        let partition = self.partition(key);
        let last = partition.need(Fetch::Rows(rows.clone()), selection, is_decisive)?;
        let stored = partition.rows.0.range(rows.start.clone()..).map(|(name, _)| name);
        let names = Vec::from_iter(stored.take_while(|name| last.as_ref().is_none_or(|last| *name <= last)).cloned());
        for name in &names {
            partition.fetched.entry(Fetch::Row(name.clone())).or_default().0.extend(selection);
        }
        Some((names, last))
    }

    /// Records that the run must know how long each column of a written row lives.
    pub(super) fn need_outlines(&mut self, key: &Key, name: &[u8]) {
        let known = self.deciding(key.table);
        let is_decisive = self.prefetches_all_rows;
        self.partition(key).need_outlines(name, &known, is_decisive);
    }

    /// Whether the row may have elements that outlast those in its outlines.
    pub(super) fn has_stale_outlines(&self, key: &Key, name: &[u8]) -> bool {
        self.partitions.get(key).is_some_and(|partition| partition.stale_outlines.contains_key(name))
    }

    /// The size of what it has of a row.
    pub(super) fn bytes_of(&self, key: &Key, name: &[u8]) -> usize {
        self.partitions.get(key).and_then(|partition| partition.rows.0.get(name)).map_or(0, |entry| entry.len())
    }

    /// The present state of a row whose read is recorded, as far as it was fetched.
    pub(super) fn row(&self, key: &Key, name: &[u8]) -> Result<RowWrite, Error> {
        self.cells(key, name, &Selection::WHOLE, true)
    }

    /// Like [`Self::row`], with outlines of the columns that are not selected.
    pub(super) fn cells(
        &self,
        key: &Key,
        name: &[u8],
        selection: &Selection,
        is_fetched: bool,
    ) -> Result<RowWrite, Error> {
        let partition = self.partitions.get(key);
        let entry =
            partition.and_then(|partition| Some(partition.shown(partition.rows.0.get(name)?, selection, is_fetched)));
        self.meter.spend(entry.as_ref().map_or(0, |entry| entry.len()));
        self.meter.check()?;
        let copy = || {
            let header = partition.and_then(|partition| partition.rows.0.get(HEADER));
            let header = Header::open(header.map(|header| &**header))?;
            Row::of_entry(&header, clustering_of(name)?, entry.as_deref(), seconds_of(self.at))?.copy(selection)
        };
        copy().ok_or_else(damaged)
    }

    pub(super) fn has_before(&self, key: &Key, name: &Bytes) -> bool {
        self.partitions.get(key).is_some_and(|partition| partition.before.contains_key(name))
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
        let work = partition.apply(entries).ok_or_else(damaged)?;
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

    /// Like [`Self::has_missed_read`], for one partition.
    pub(crate) fn has_missed(&self, key: &Key) -> bool {
        self.partitions.get(key).is_some_and(|partition| partition.has_missed)
    }

    pub(super) fn has_undeclared_write(&self) -> bool {
        self.partitions.values().any(|partition| !partition.is_declared && !partition.writes.is_empty())
    }

    /// Whether it is a guess that lacks rows which decide about the footprint.
    pub(crate) fn awaits_scout(&self) -> bool {
        self.is_guess && self.partitions.values().any(|partition| !partition.decisive.0.is_empty())
    }

    /// Takes the fetches that a guess must make before it can go on.
    pub(super) fn take_decisive(&mut self) -> Footprint {
        let lacking = self.partitions.iter_mut().filter(|(_, partition)| !partition.decisive.0.is_empty());
        lacking.map(|(key, partition)| (key.clone(), std::mem::take(&mut partition.decisive).into_fetches())).collect()
    }

    /// All that the run has used or declared.
    pub(super) fn into_footprint(mut self) -> Footprint {
        self.take_footprint()
    }

    /// Like [`Self::into_footprint`]. The rows and writes stay, so that another program can be guessed after this one.
    pub(super) fn take_footprint(&mut self) -> Footprint {
        self.meter = Meter::new(true);
        self.written_bytes = 0;
        let used =
            self.partitions.iter_mut().filter_map(|(key, of)| Some((key.clone(), of.used.take()?.into_fetches())));
        let mut footprint = Footprint::new();
        footprint.extend(used);
        paranoid!(
            self.is_selective || !self.is_guess || !footprint.values().flatten().any(Fetch::needs_version_5),
            "a program of the first layout fetches whole rows"
        );
        footprint
    }

    /// One write for each written key, in order.
    pub(super) fn into_writes(mut self, is_captured: bool) -> Result<Vec<(Key, Bytes)>, Error> {
        let mut all = Vec::new();
        for (key, Partition { writes, before, .. }) in
            self.partitions.iter_mut().filter(|(_, of)| !of.writes.is_empty())
        {
            let mut write = flatten(writes, self.at).ok_or_else(damaged)?;
            if is_captured && !before.is_empty() {
                let before = Write { rows: std::mem::take(before).into_values().collect(), ..Write::default() };
                write = captured::wrap_with_rows(&before.encode(crate::PLAN_VERSION_2), &write);
            } else if is_captured && !matches!(key.table, crate::REQUESTS_TABLE | GUARDS_TABLE) {
                write = captured::wrap(&write);
            }
            all.push((key.clone(), write));
        }
        Ok(all)
    }
}

pub(crate) struct Reading<'i> {
    partition: &'i mut Partition,
    meter: &'i Meter,
    selection: Selection,
    limit: u32,
    is_decisive: bool,
}

impl PartitionReader for Reading<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        if name == HEADER {
            return self.partition.rows.0.get(name).cloned();
        }
        let answer = self.partition.need(Fetch::Row(Bytes::copy_of(name)), &self.selection, self.is_decisive);
        self.partition.need_outlines(name, &self.selection, self.is_decisive);
        let entry = self.partition.rows.0.get(name).filter(|value| self.meter.spend(value.len()))?;
        Some(self.partition.shown(entry, &self.selection, answer.is_some()))
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if span.is_empty() {
            return;
        }
        let with_limit = |limit| Fetch::Rows(Rows { backwards, limit, ..Rows::all(span.clone()) });
        let mut fetched = self.partition.fetched.range(with_limit(self.limit)..=with_limit(u32::MAX));
        let limit = match fetched.rfind(|(_, (cells, _))| cells.covers(&self.selection)) {
            Some((Fetch::Rows(longest), _)) => longest.limit,
            _ => self.limit,
        };
        let answer = self.partition.need(with_limit(limit), &self.selection, self.is_decisive);
        let has_cells = answer.is_some();
        let last = answer.flatten();
        let mut stale = Vec::new();
        let mut wants_more = true;
        (&self.partition.rows).scan(span, backwards, &mut |name, value| {
            // Stored rows may lie between the last one that was fetched and one that the program has written.
            let is_fetched = last.as_deref().is_none_or(|last| if backwards { last <= name } else { name <= last });
            if is_fetched {
                stale.extend(self.partition.stale_outlines.get_key_value(name).map(|(name, _)| name.clone()));
                wants_more = self.meter.spend(LOOKUP + value.len())
                    && visit(name, &self.partition.shown(value, &self.selection, has_cells));
            }
            is_fetched && wants_more
        });
        for name in stale {
            self.partition.need_outlines(&name, &self.selection, self.is_decisive);
        }
        if wants_more && last.is_some() {
            self.partition.need(with_limit(limit.saturating_mul(LIMIT_GROWTH)), &self.selection, self.is_decisive);
        }
    }
}
