//! Performs a plan's reads on a replica. [`super::slots`] describes the data that they produce.

use super::slots::{READ, UNREADABLE};
use crate::index::RowTerms;
use crate::plan::{
    Fetched, Plan, PlanTable, RETAINED_MAX, ROW_TIMES, ROW_WRITE_TIME, Read, ReadMode, Slice, fetched_of,
};
use crate::row::{Cell, Header, Row, clustering_of, name_of, seconds_of, span_of};
use cql_value::Type;
use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};
use protocol::message::ReadOk;
use protocol::{HEADER, Key, PartitionReader, SOLE_ENTRY, TableId, Timestamp};
use smallvec::SmallVec;
use std::borrow::Cow;

/// A count that several readers raise.
pub(super) type Counter = std::cell::Cell<usize>;

/// The reads of a plan, grouped by partition so that a plan with many keys is not searched again for each.
pub(super) struct Reads<'a> {
    plan: Plan<'a>,
    pub(super) term: Option<RowTerms>,
    /// The indices of the reads, sorted by table and partition, and otherwise in plan order.
    sorted: SmallVec<usize, 4>,
    /// Each partition's share of the plan's [`crate::Allowance`].
    share: Option<usize>,
    /// The rows that the reads have stepped through. Replicas differ in that, so no transaction's data may depend on it.
    pub(super) visited: Counter,
}

fn partition_of<'p>(plan: &'p Plan<'_>, read: usize) -> (TableId, &'p [u8]) {
    let key = &plan.steps.keys[plan.steps.reads[read].key];
    (plan.tables[key.table].id, &key.partition)
}

impl<'a> Reads<'a> {
    pub(super) fn of(plan: Plan<'a>, term: Option<RowTerms>, allowance: Option<usize>) -> Self {
        let mut sorted: SmallVec<usize, 4> = (0..plan.steps.reads.len()).collect();
        sorted.sort_by_key(|read| partition_of(&plan, *read));
        let share = allowance.map(|bytes| bytes / plan.steps.keys.len().max(1));
        Self { plan, term, sorted, share, visited: Counter::default() }
    }

    pub(super) fn plan(&self) -> &Plan<'a> {
        &self.plan
    }

    /// Replaces the only partition of the plan.
    pub(super) fn aim_at(&mut self, key: &Key) {
        let partition = self.plan.steps.keys[0].partition.to_mut();
        partition.clear();
        partition.extend_from_slice(&key.partition);
    }

    /// Performs the reads of `key` as of `at`. The result is empty if the plan does not read that key.
    pub(super) fn collect(&self, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        let Self { plan, term, sorted, share, visited } = self;
        let bytes_max = share.unwrap_or(ReadOk::BYTES_MAX);
        let wanted = (key.table, &*key.partition);
        let start = sorted.partition_point(|read| partition_of(plan, *read) < wanted);
        let end = sorted.partition_point(|read| partition_of(plan, *read) <= wanted);
        if start == end {
            return Vec::new();
        }
        let header = rows.get(HEADER);
        let Some(header) = Header::open(header.as_deref()) else { return vec![UNREADABLE] };
        let mut out = Vec::with_capacity(64);
        out.push(READ);
        for read in sorted[start..end].iter().map(|read| &plan.steps.reads[*read]) {
            let index = plan.steps.keys[read.key].table;
            let dropped = plan.steps.header.as_ref().map_or(&[][..], |header| &header.dropped[index]);
            let reading = Reading {
                key,
                term: term.as_ref(),
                read,
                table: &plan.tables[index],
                dropped,
                header,
                now: seconds_of(at),
                share: *share,
                visited,
                is_outdated: false.into(),
            };
            if out.len() <= bytes_max && reading.put_slot(rows, &mut out).is_none() {
                return vec![UNREADABLE];
            }
        }
        if out.len() > bytes_max && share.is_some() { ReadOk::WITHHELD.to_vec() } else { out }
    }
}

/// The rows of one of the reads of `plan`, whose partition is `key`; `None` if an entry cannot be decoded.
pub(super) fn collect_one(
    plan: &Plan<'_>,
    read: &Read<'_>,
    key: &Key,
    rows: &mut dyn PartitionReader,
    at: Timestamp,
) -> Option<Vec<u8>> {
    let index = plan.steps.keys[read.key].table;
    let dropped = plan.steps.header.as_ref().map_or(&[][..], |header| &header.dropped[index]);
    let header = rows.get(HEADER);
    let header = Header::open(header.as_deref())?;
    let table = &plan.tables[index];
    let mut out = Vec::new();
    Reading {
        key,
        term: None,
        read,
        table,
        dropped,
        header,
        now: seconds_of(at),
        share: None,
        visited: &Counter::default(),
        is_outdated: false.into(),
    }
    .put_slot(rows, &mut out)?;
    Some(out)
}

/// One read of one partition. Its methods return `None` if an entry cannot be decoded.
struct Reading<'a> {
    key: &'a Key,
    term: Option<&'a RowTerms>,
    read: &'a Read<'a>,
    table: &'a PlanTable<'a>,
    /// The sorted ids of the table's dropped columns.
    dropped: &'a [u16],
    header: Header<'a>,
    /// Seconds since 1970.
    now: u64,
    /// See [`Reads::share`].
    share: Option<usize>,
    visited: &'a Counter,
    /// Whether it has met a number that is too wide for the plan's type.
    is_outdated: std::cell::Cell<bool>,
}

impl Reading<'_> {
    fn put_slot(&self, rows: &mut dyn PartitionReader, out: &mut Vec<u8>) -> Option<()> {
        let start = out.len();
        out.push(0);
        let (count, is_cut) = match self.read.mode {
            ReadMode::Stored => (self.put_stored(rows, out)?, false),
            ReadMode::Retained => (self.put_retained(out)?, false),
            _ => self.put_found(rows, out)?,
        };
        set_count(out, start, count);
        out.extend(self.read.budget.map(|_| u8::from(is_cut)));
        (!self.is_outdated.get()).then_some(())
    }

    /// Appends the row of a [`ReadMode::Stored`] read, and returns the number of rows.
    fn put_stored(&self, rows: &mut dyn PartitionReader, out: &mut Vec<u8>) -> Option<usize> {
        let Some(clustering) = self.read.slices.first().map(Slice::start) else { return Some(0) };
        let entry = rows.get(&name_of(clustering));
        let row = Row::of_entry(&self.header, clustering, entry.as_deref(), self.now)?;
        put_bytes(out, clustering);
        for column in self.read.columns.iter() {
            let (what, index) = fetched_of(column);
            let cells = row.cells(self.table.columns[index].id);
            match what {
                _ if column == usize::from(ROW_TIMES) => {
                    put_cells(row.liveness().into_iter().chain(row.tombstone()), out)
                }
                Fetched::Cells => put_cells(cells, out),
                _ => put_cells(cells.take(1).filter(|cell| cell.path.is_none()), out),
            }
        }
        row.end(1)
    }

    /// Appends the row of a [`ReadMode::Retained`] read, if any, and returns the number of rows.
    fn put_retained(&self, out: &mut Vec<u8>) -> Option<usize> {
        let (RETAINED_MAX.., Some(newest)) = self.header.retained(self.now)? else { return Some(0) };
        put_bytes(out, &[]);
        self.read.columns.iter().for_each(|_| put_nullable(out, Some(&newest.to_be_bytes())));
        Some(1)
    }

    /// Like [`Self::put_rows`], but appends the static row if there is no other and the read's mode asks for it.
    fn put_found(&self, rows: &mut dyn PartitionReader, out: &mut Vec<u8>) -> Option<(usize, bool)> {
        let Self { read, table, .. } = self;
        let has_statics = table.clustering_count > 0;
        let fetches_statics = read.columns.iter().any(|column| table.columns[fetched_of(column).1].is_static);
        let mut entry = if has_statics && fetches_statics { rows.get(SOLE_ENTRY) } else { None };
        let statics = self.statics(entry.as_deref())?;
        let (mut count, is_cut) = self.put_rows(rows, statics.as_ref(), out)?;
        if let Some(statics) = &statics {
            statics.end(())?;
        }
        if count == 0 && has_statics {
            let is_whole = read.mode == ReadMode::Select && read.slices.contains(&Slice::Prefix(Cow::Borrowed(&[])));
            if is_whole && !fetches_statics {
                entry = rows.get(SOLE_ENTRY);
            }
            let is_tested = |statics: &Row<'_>| {
                let has_value = |column| statics.values(table.columns[fetched_of(column).1].id).next().is_some();
                read.mode != ReadMode::Select && read.columns.iter().any(has_value)
            };
            if let Some(statics) = self.statics(entry.as_deref())? {
                if is_whole || is_tested(&statics) {
                    self.put_row(&statics, Some(&statics), out);
                    count = 1;
                }
                statics.end(())?;
            }
        }
        Some((count, is_cut))
    }

    /// The static row, if it has a value.
    fn statics<'r>(&'r self, entry: Option<&'r [u8]>) -> Option<Option<Row<'r>>> {
        let Some(entry) = entry else { return Some(None) };
        let row = Row::open(&self.header, &[], entry, self.now)?;
        let exists = row.exists_without(self.dropped);
        row.end(())?;
        Some(exists.then_some(row))
    }

    /// Appends the rows in the read's slices. Returns their number, and whether the budget left one out.
    fn put_rows(
        &self,
        rows: &mut dyn PartitionReader,
        statics: Option<&Row<'_>>,
        out: &mut Vec<u8>,
    ) -> Option<(usize, bool)> {
        let Self { read, table, .. } = self;
        let limit = read.limit.map_or(usize::MAX, |limit| limit as usize);
        let (start, mut count, mut is_cut) = (out.len(), 0, false);
        // Returns whether the read goes on.
        let mut visit = |clustering: &[u8], value: &[u8]| {
            self.visited.update(|rows| rows + 1);
            let row = Row::open(&self.header, clustering, value, self.now)?;
            let is_static = table.clustering_count > 0 && clustering.is_empty();
            let is_live = match read.mode {
                ReadMode::TestedStatics => row.liveness().is_some(),
                ReadMode::Occupied => row.is_occupied(),
                _ => row.exists_without(self.dropped),
            };
            if is_live && !is_static && self.term.is_none_or(|term| term.are_in(self.key, &row)) {
                is_cut = count > 0 && read.budget.is_some_and(|budget| out.len() - start >= budget as usize);
                if is_cut {
                    return row.end(false);
                }
                self.put_row(&row, statics, out);
                count += 1;
            }
            row.end(count < limit && out.len() <= self.share.unwrap_or(ReadOk::BYTES_MAX))
        };
        let mut goes_on = Some(limit > 0);
        let mut slices = read.slices.iter();
        while goes_on? && let Some(slice) = if read.backwards { slices.next_back() } else { slices.next() } {
            match slice {
                Slice::Prefix(key) if is_whole_key(table, key) => {
                    goes_on = rows.get(&name_of(key)).map_or(goes_on, |value| visit(key, &value));
                }
                _ => {
                    let span = span_of(slice.start(), slice.end().as_deref());
                    let mut visit_entry = |name: &[u8], value: &[u8]| {
                        goes_on = clustering_of(name).and_then(|clustering| visit(clustering, value));
                        goes_on == Some(true)
                    };
                    match self.term {
                        Some(term) => rows.scan_terms(&term.lookups, &span, read.backwards, &mut |name, value| {
                            visit_entry(name, value)
                        }),
                        None => rows.scan_borrowed(&span, read.backwards, &mut visit_entry),
                    }
                }
            }
        }
        Some((count, is_cut))
    }

    fn put_row(&self, row: &Row<'_>, statics: Option<&Row<'_>>, out: &mut Vec<u8>) {
        put_bytes(out, row.clustering);
        for column in self.read.columns.iter() {
            self.put_column(column, row, statics, out);
        }
    }

    fn put_column(&self, column: usize, row: &Row<'_>, statics: Option<&Row<'_>>, out: &mut Vec<u8>) {
        if column == usize::from(ROW_WRITE_TIME) {
            let time = row.write_time_without(self.dropped).map(i64::to_be_bytes);
            return put_nullable(out, time.as_ref().map(|time| &time[..]));
        }
        let (table, (what, column)) = (self.table, fetched_of(column));
        let known = &table.columns[column];
        let is_static_row = table.clustering_count > 0 && row.clustering.is_empty();
        let from = if known.is_static { statics } else { (!is_static_row).then_some(row) };
        if what == Fetched::Value && column < table.partition_count + table.clustering_count {
            return put_nullable(out, row.key_as_written(known.id));
        }
        let Some(from) = from else { return put_nullable(out, None) };
        let mut cells = from.values(known.id);
        match what {
            Fetched::Value => match cells.next() {
                Some(first) if first.path.is_some() => {
                    let elements = std::iter::once(first).chain(cells).filter_map(|cell| {
                        let (key, value) = known.ty.unpack_element(cell.value?)?;
                        Some((cell.path?, key, value))
                    });
                    put_nullable(out, Some(&known.ty.join(elements)));
                }
                whole => {
                    // The data are withheld if one value reaches the share, so the rest of it need not be copied.
                    let value = whole.and_then(|cell| cell.value);
                    if let Some(value) =
                        value.filter(|value| known.ty.number_width().is_some_and(|width| width != value.len()))
                    {
                        return self.put_other_width(&known.ty, value, out);
                    }
                    put_nullable(out, value.map(|value| &value[..value.len().min(self.share.unwrap_or(usize::MAX))]));
                }
            },
            Fetched::Cells => put_cells(cells, out),
            // A version 1 plan takes a collection for one cell, with the times of its newest and longest-lived element.
            Fetched::WriteTime => {
                let time = cells.map(|cell| cell.write_time()).max().map(i64::to_be_bytes);
                put_nullable(out, time.as_ref().map(|time| &time[..]));
            }
            Fetched::TimeToLive => {
                let expiry = cells.map(|cell| cell.expiry.unwrap_or(u64::MAX)).max();
                let left = expiry.and_then(|expiry| i32::try_from(expiry - self.now).ok()).map(i32::to_be_bytes);
                put_nullable(out, left.as_ref().map(|left| &left[..]));
            }
        }
    }
}

impl Reading<'_> {
    /// Appends a number that is empty, or whose column had another type when the number or the plan was written.
    #[cold]
    fn put_other_width(&self, ty: &Type, value: &[u8], out: &mut Vec<u8>) {
        self.is_outdated.set(self.is_outdated.get() || ty.is_narrower_than(value));
        put_nullable(out, Some(&ty.widened(value)));
    }
}

/// Appends cells as one value, which is null if there are none.
fn put_cells<'c>(cells: impl Iterator<Item = Cell<'c>>, out: &mut Vec<u8>) {
    let mut data = Vec::new();
    cells.for_each(|cell| cell.put_fetched(&mut data));
    put_nullable(out, Some(&data[..]).filter(|data| !data.is_empty()));
}

/// Whether `prefix` has a value for every clustering column, so that it names one row.
pub(crate) fn is_whole_key(table: &PlanTable<'_>, prefix: &[u8]) -> bool {
    let mut from = Reader(prefix);
    let mut columns = table.columns.iter().skip(table.partition_count).take(table.clustering_count);
    columns.all(|column| column.ty.skip_ordered(&mut from, column.descending).is_some())
}

/// Replaces the byte at `position` with an encoded count.
fn set_count(out: &mut Vec<u8>, position: usize, count: usize) {
    if count < 0x80 {
        out[position] = count as u8;
        return;
    }
    let mut encoded = Vec::new();
    put_count(&mut encoded, count);
    out.splice(position..=position, encoded);
}
