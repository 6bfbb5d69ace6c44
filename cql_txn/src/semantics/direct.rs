//! Selects rows for a range read or an aggregate straight from their entries.
//!
//! A transaction encodes what it reads, so that another node can execute it. A range read executes where it reads, so for
//! the usual plans it can filter each stored row and hand its values on in one pass.

use super::collect::Counter;
use crate::grouping::Values;
use crate::index::RowTerms;
use crate::plan::{Part, Plan, PlanTable, ReadMode, Returning};
use crate::row::{Header, Row, clustering_of, span_of};
use cql_syntax::ast::Function;
use cql_value::encoding::Reader;
use cql_value::partition_component;
use protocol::{HEADER, Key, PartitionReader, Size, Span};
use smallvec::SmallVec;
use std::borrow::Cow;

/// A plan with more items and filter values has its work metered, which only the general way does.
const TERMS_MAX: usize = 256;

/// A pass through one partition ends after this many bytes of entries.
const VISITED_BYTES_MAX: Size = Size::new("bytes of a pass through a partition", 16 << 20, 100);

/// How a pass through a partition has ended.
pub(super) enum End {
    /// No further row is selected.
    Complete,
    /// Further rows may follow this clustering key.
    After(Vec<u8>),
    /// The pass has handed no row on, and the general way must read the partition.
    Declined,
}

/// What a plan needs of each row.
pub(super) struct Direct {
    /// The entry names of each slice.
    spans: Vec<Span>,
    /// The sorted ids of the stored columns, and their indices among the plan's.
    ids: Vec<u16>,
    indices: Vec<usize>,
    /// For each of them, its [`cql_value::Type::number_width`].
    widths: Vec<Option<usize>>,
    /// How many columns of the partition key, and of the clustering key, the items and filters reach.
    partition_used: usize,
    clustering_used: usize,
}

/// What a pass works with.
pub(super) struct Pass<'p> {
    pub(super) plan: &'p Plan<'p>,
    pub(super) terms: Option<&'p RowTerms>,
    pub(super) key: &'p Key,
    /// Seconds since 1970.
    pub(super) now: u64,
    pub(super) visited: &'p Counter,
    /// Present in a transaction, whose data must not depend on what a replica has purged. It then limits the pass in
    /// place of [`VISITED_BYTES_MAX`].
    pub(super) live: Option<&'p LiveRows>,
}

/// The live rows that a pass has read, whether or not they were selected.
pub(super) struct LiveRows {
    count: Counter,
    /// Of the clustering keys and values.
    bytes_left: Counter,
}

impl LiveRows {
    pub(super) fn within(bytes: usize) -> Self {
        Self { count: Counter::default(), bytes_left: Counter::new(bytes) }
    }

    pub(super) fn count(&self) -> usize {
        self.count.get()
    }

    /// Returns `None` if the earlier rows have used up the bytes.
    fn add(&self, clustering: &[u8], values: &[Option<&[u8]>]) -> Option<()> {
        let left = self.bytes_left.get().checked_sub(1)?;
        let bytes = clustering.len() + values.iter().flatten().map(|value| value.len()).sum::<usize>();
        self.bytes_left.set(left.saturating_sub(bytes));
        self.count.update(|count| count + 1);
        Some(())
    }
}

impl Direct {
    /// `None` unless the plan reads forwards, and uses only whole values of key columns and of regular ones without
    /// elements.
    pub(super) fn of(plan: &Plan<'_>) -> Option<Self> {
        let ([read], Returning::Rows { items, filters, .. }) = (&*plan.steps.reads, &plan.steps.returning) else {
            return None;
        };
        let table = &plan.tables[plan.steps.keys[read.key].table];
        let key_count = table.partition_count + table.clustering_count;
        let is_stored_whole = |index: &usize| {
            // A clustering column is fetched only if its values are kept as written.
            *index >= key_count && table.columns.get(*index).is_some_and(|of| !of.is_static && !of.ty.is_open())
        };
        let is_plain = read.mode == ReadMode::Select
            && !read.backwards
            && read.columns.iter().all(|index| is_stored_whole(&index))
            && items.iter().all(|item| item.part == Part::Whole && item.function.is_none_or(Function::is_aggregate))
            && items.len() + filters.iter().map(|filter| filter.values.len().max(1)).sum::<usize>() <= TERMS_MAX;
        if !is_plain {
            return None;
        }
        let mut stored = Vec::from_iter(read.columns.iter().map(|index| (table.columns[index].id, index)));
        stored.sort_unstable();
        let (ids, indices): (_, Vec<usize>) = stored.into_iter().unzip();
        let widths = indices.iter().map(|index| table.columns[*index].ty.number_width()).collect();
        let tested = filters.iter().flat_map(|filter| filter.column..filter.column + filter.width());
        let used = Vec::from_iter(items.iter().filter_map(|item| item.column).chain(tested));
        let reach = |end: usize| used.iter().filter(|index| **index < end).map(|index| index + 1).max().unwrap_or(0);
        Some(Self {
            spans: read.slices.iter().map(|slice| span_of(slice.start(), slice.end().as_deref())).collect(),
            ids,
            indices,
            widths,
            partition_used: reach(table.partition_count),
            clustering_used: reach(key_count).saturating_sub(table.partition_count),
        })
    }

    /// Passes the clustering key and the values of each selected row to `take`, which returns false if it refuses the row.
    pub(super) fn select(
        &self,
        pass: &Pass<'_>,
        rows: &mut dyn PartitionReader,
        mut take: impl FnMut(&[u8], &[Option<&[u8]>]) -> bool,
    ) -> End {
        let Pass { plan, terms, key, now, visited, live } = *pass;
        let Returning::Rows { items, filters, per_partition, .. } = &plan.steps.returning else { return End::Declined };
        let read = &plan.steps.reads[0];
        let table_index = plan.steps.keys[read.key].table;
        let table = &plan.tables[table_index];
        let dropped = plan.steps.header.as_ref().map_or(&[][..], |header| &header.dropped[table_index]);
        let header = rows.get(HEADER);
        let Some(header) = Header::open(header.as_deref()) else { return End::Declined };
        let partition: SmallVec<_, 2> =
            (0..self.partition_used).map(|at| partition_component(&key.partition, at, table.partition_count)).collect();
        let mut live_left = read.limit.unwrap_or(u32::MAX);
        let mut selected_left = per_partition.unwrap_or(u32::MAX);
        let mut has_live_row = false;
        // Returns `None` if the row is refused or cannot be decoded, and otherwise whether a limit allows further rows.
        let mut select = |clustering: &[u8], entry: &[u8]| {
            let row = Row::open(&header, clustering, entry, now)?;
            let is_static = table.clustering_count > 0 && clustering.is_empty();
            if is_static || !row.exists_without(dropped) || terms.is_some_and(|terms| !terms.are_in(key, &row)) {
                return row.end(true);
            }
            let decoded = self.clustering_values(table, clustering)?;
            let mut widened = Vec::new();
            let mut columns: Values<'_> = smallvec::from_elem(None, table.columns.len());
            for (column, value) in columns.iter_mut().zip(&partition) {
                *column = value.as_deref();
            }
            for (column, value) in columns[table.partition_count..].iter_mut().zip(&decoded) {
                *column = Some(value);
            }
            row.visit_values(&self.ids, |position, value| {
                let index = self.indices[position];
                columns[index] = Some(value);
                if self.widths[position].is_some_and(|width| width != value.len()) {
                    widened.push((index, table.columns[index].ty.widened(value)));
                }
            });
            row.end(())?;
            for (index, value) in &widened {
                // The general way reports a plan whose type is too narrow.
                columns[*index] =
                    Some(Some(&**value).filter(|value| !table.columns[*index].ty.is_narrower_than(value))?);
            }
            if let Some(live) = live {
                live.add(clustering, &columns)?;
            }
            let column = |index: usize| (&table.columns[index].ty, columns[index].map(Cow::Borrowed));
            if filters.iter().all(|filter| filter.passes(column)) {
                let mut values = Values::new();
                for item in items {
                    values.push(item.column.and_then(|index| columns[index]));
                }
                take(clustering, &values).then_some(())?;
                selected_left = selected_left.saturating_sub(1);
            }
            has_live_row = true;
            live_left = live_left.saturating_sub(1);
            Some(live_left > 0 && selected_left > 0)
        };
        let mut bytes_left = if live.is_some() { usize::MAX } else { VISITED_BYTES_MAX.get() };
        let mut last: SmallVec<u8, 32> = SmallVec::new();
        // Present once the pass has ended early, with whether the partition is complete.
        let mut ended = None;
        for span in &self.spans {
            rows.scan_borrowed(span, false, &mut |name, entry| {
                visited.update(|rows| rows + 1);
                let clustering = clustering_of(name).filter(|_| bytes_left > 0 || last.is_empty());
                match clustering.and_then(|clustering| Some((clustering, select(clustering, entry)?))) {
                    Some((clustering, true)) => {
                        last.clear();
                        last.extend_from_slice_copy(clustering);
                    }
                    stop => ended = Some(stop.is_some()),
                }
                bytes_left = bytes_left.saturating_sub(entry.len());
                ended.is_none()
            });
            if ended.is_some() {
                break;
            }
        }
        match ended {
            // The static row may stand for a partition without live rows.
            None if !has_live_row && table.clustering_count > 0 => End::Declined,
            Some(false) if !has_live_row => End::Declined,
            Some(false) => End::After(last.to_vec()),
            None | Some(true) => End::Complete,
        }
    }

    #[inline]
    fn clustering_values(&self, table: &PlanTable<'_>, clustering: &[u8]) -> Option<SmallVec<Vec<u8>, 2>> {
        let mut from = Reader(clustering);
        let mut values = SmallVec::new();
        for column in &table.columns[table.partition_count..][..self.clustering_used] {
            values.push(column.ty.take_ordered(&mut from, column.descending)?);
        }
        Some(values)
    }
}
