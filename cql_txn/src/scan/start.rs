//! Starts a page: checks the request and its paging state, and finds the partitions to read.

use super::access::Choice;
use super::combine::Combined;
use super::pace::Pace;
use super::page::{self, Paging, PagingState, Position};
use super::ranges::Ranges;
use super::{HeldValues, PAGE_BYTES, PageRows, Scan, WHOLE_READ_BYTES, range};
use crate::bind::Prepared;
use crate::expr::Moment;
use crate::template::{PLAN_BYTES_MAX, Value};
use cql_schema::{Schema, Storage};
use cql_value::error::Error;
use protocol::{ClusterVersion, Key, Range};
use std::collections::VecDeque;

/// The byte budget of each read in the first attempt of a filtered SELECT, whose page may fill early.
const FILTERED_BUDGET: usize = 256 << 10;

/// A scan is cheaper than an index that lists more than one in this many partitions, each of which takes a seek. A vector
/// search of the whole table skips most rows, so it is cheaper sooner.
const SCAN_FROM: u128 = 8;
const SEARCH_FROM: u128 = 32;

/// The same where the index also finds the rows within a partition. A scan then reads each wide partition by itself, even
/// one that the index would not list.
const WIDE_SCAN_FROM: u128 = 2;

/// The partitions in which a SELECT looks for rows.
#[derive(Clone, Debug)]
pub(crate) enum Partitions {
    /// Sorted.
    Named(Vec<Key>),
    Range(Range),
}

impl Prepared {
    /// Those of a SELECT without bind markers.
    pub(crate) fn partitions(&self, moment: &Moment, schema: &Schema) -> Result<Partitions, Error> {
        let template = self.template();
        let table = &template.tables[0];
        let computed = self.computed();
        let (values, _) = self.all_values(&[], &computed, Some(moment), schema)?;
        if let Some(scan) = &template.scan {
            return Ok(range::of(scan, table, &values)?.map_or(Partitions::Named(Vec::new()), Partitions::Range));
        }
        // Only its execution knows the partition that a unique index names.
        if !template.derived.is_empty() {
            return Ok(Partitions::Range(Range::whole(table.group)));
        }
        let mut keys = template.named_keys(&values)?;
        keys.sort_unstable();
        Ok(Partitions::Named(keys))
    }

    /// Starts a page if this is a SELECT that can have several. Otherwise the statement must be bound directly.
    ///
    /// Fails like [`Prepared::bind`], and also for a damaged or foreign paging state.
    pub fn scan(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        paging: Paging<'_>,
        version: ClusterVersion,
    ) -> Result<Option<Scan>, Error> {
        let template = self.template();
        let Some(table) = template.tables.first().filter(|_| template.page_header.is_some()) else { return Ok(None) };
        let is_named = template.scan.is_none();
        self.check(values, schema)?;
        let open_as_of = |state, issued| {
            PagingState::open(state, table, page::fingerprint(self, paging.text, table.id, values, issued))
        };
        // A scan may have begun before cluster version 7 was active.
        let open = |state| open_as_of(state, version).or_else(|_| open_as_of(state, ClusterVersion::V6));
        let state = paging.page.state.map(open).transpose()?;
        let computed = self.computed();
        let (values, warnings) = self.all_values(values, &computed, moment, schema)?;
        let (range, mut keys) = match &template.scan {
            Some(of) => (range::of(of, table, &values)?, VecDeque::new()),
            None => (None, template.named_keys(&values)?.into()),
        };
        if !is_named {
            // The values of filters and limits must be valid even if the scan finds no partition to bind them for.
            self.bind_found(&values, &[Key::new(table.group, table.id, &[0])], version, PLAN_BYTES_MAX)?;
        }
        match &state {
            None if is_named && keys.is_empty() => return Ok(None),
            None => {}
            Some(PagingState { fingerprint: None, .. }) if is_named => return Err(page::damaged()),
            Some(PagingState { position, .. }) if is_named => {
                let index = keys.iter().position(|key| *key == position.key).ok_or_else(page::foreign)?;
                keys.drain(..=index);
            }
            Some(PagingState { position: Position { key, inside: Some(_) }, .. })
                if !range.is_some_and(|range| range.contains(key.routing)) =>
            {
                return Err(page::foreign());
            }
            Some(_) => {}
        }
        let combined = Combined::of(template, self.result_columns().unwrap_or_default());
        let mut projection = template.shape.as_ref().map(|shape| shape.bind(&values, moment)).transpose()?;
        let mut page_size = paging.page.size.filter(|_| combined.is_none()).map(|size| size.clamp(1, i32::MAX as u32));
        let mut left = template.limit(&values)?.filter(|_| combined.is_none());
        let mut per_partition = template.per_partition_limit(&values)?;
        match &mut projection {
            Some(projection) if projection.form().needs_all_rows() => {
                if state.is_some() {
                    return Err(page::foreign());
                }
                // As in Cassandra, a vector search returns all its rows in one page.
                let is_ranked = projection.form().nearest.is_some();
                projection.page_size = page_size.take().filter(|_| !is_ranked);
                // No partition has more rows among the first of a sorted result than LIMIT allows in all.
                let limit = projection.limit.filter(|_| !projection.form().combines() && !is_ranked);
                per_partition = per_partition.into_iter().chain(limit).min();
            }
            Some(projection) => left = left.or(projection.limit),
            None => {}
        }
        let lookups = match template.scan.as_ref().filter(|scan| !scan.indexes.is_empty()) {
            Some(scan) => crate::index::lookups(&scan.indexes, &template.filters(&values)?),
            None => Vec::new(),
        };
        let is_pruned =
            table.storage == Storage::Accord && projection.as_ref().is_some_and(|of| of.form().nearest.is_some());
        let scan_from = if !template.row_indexes.is_empty() {
            WIDE_SCAN_FROM
        } else if is_pruned {
            SEARCH_FROM
        } else {
            SCAN_FROM
        };
        let page_bytes = page_size.map(|_| PAGE_BYTES.min(paging.bytes_max));
        let whole_budget = (is_named && state.is_none()).then(|| {
            let wanted = match page_size {
                _ if template.has_filters() && combined.is_none() => FILTERED_BUDGET,
                Some(_) => PAGE_BYTES + PAGE_BYTES / 4,
                None => WHOLE_READ_BYTES,
            };
            wanted.min(WHOLE_READ_BYTES / keys.len()) as u32
        });
        Ok(Some(Scan {
            values: HeldValues::of(&values),
            table: table.id,
            version,
            choice: Choice::new(is_named, lookups, scan_from),
            whole_budget,
            attempt_bytes_max: PLAN_BYTES_MAX,
            range,
            listed_after: state.as_ref().map(|state| state.position.key.clone()),
            keys,
            asked: VecDeque::new(),
            ready: VecDeque::new(),
            ranges: Ranges::default(),
            left: left.map(|limit| state.as_ref().map_or(limit, |state| limit.min(state.left))),
            position: state.map(|state| state.position),
            per_partition,
            projection,
            page_size,
            page_bytes,
            rows: PageRows::default(),
            is_byte_bound: false,
            pace: Pace::default(),
            combined,
            warnings,
            rows_read: 0,
        }))
    }
}
