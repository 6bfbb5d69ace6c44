//! Fills the template of a SELECT with the reads of one page.

use super::expand::{self, successor};
use super::size::PlanSize;
use super::{FilledPlan, Filling, ItemUse, KeyPart, LimitUse, ReturningUse, Template, Value};
use crate::BodyKind;
use crate::index::{self, RowTerms};
use crate::plan::{Header, PageLimit, Returning, Slice, Slices, Steps};
use cql_value::error::Error;
use protocol::{Blob, Key};
use std::borrow::Cow;

/// About the most bytes that slices derived from filters add to a plan.
const FILTER_SLICES_BYTES_MAX: usize = 128 << 10;

/// What the reads of one transaction of a page cover.
pub(crate) struct PageRead<'r> {
    /// Unique, in result order.
    pub(crate) keys: &'r [Key],
    /// Only rows that follow this clustering key in result order are read.
    pub(crate) after: Option<&'r [u8]>,
    /// The rows that LIMIT still allows.
    pub(crate) left: Option<u32>,
    /// The rows that PER PARTITION LIMIT still allows.
    pub(crate) partition_left: Option<u32>,
    /// The byte budget of each read.
    pub(crate) budget: u32,
    pub(crate) page: PageLimit,
    /// The most bytes of the plan.
    pub(crate) bytes_max: usize,
}

impl Template {
    /// Whether this is a SELECT that can return or aggregate several rows of a table with `clustering_count` clustering
    /// columns.
    pub(crate) fn selects_many(&self, clustering_count: usize) -> bool {
        let (ReturningUse::Rows { .. }, [read], [partition]) = (&self.returning, &*self.reads, &*self.partitions)
        else {
            return false;
        };
        self.scan.is_some()
            || read.rows.width() < clustering_count
            || !partition.parts.iter().chain(&read.rows.prefix).all(KeyPart::is_one)
    }

    pub(crate) fn is_aggregate(&self) -> bool {
        matches!(&self.returning, ReturningUse::Rows { items, .. } if items.iter().any(ItemUse::is_aggregate))
    }

    pub(crate) fn has_filters(&self) -> bool {
        matches!(&self.returning, ReturningUse::Rows { filters, .. } if !filters.is_empty())
    }

    /// The statement's PER PARTITION LIMIT, if any.
    pub(crate) fn per_partition_limit(&self, values: &[Value<'_>]) -> Result<Option<u32>, Error> {
        LimitUse::fill_option(self.reads.first().and_then(|read| read.per_partition.as_ref()), values)
    }

    /// The partitions that a SELECT names, in result order.
    pub(crate) fn named_keys(&self, values: &[Value<'_>]) -> Result<Vec<Key>, Error> {
        let (keys, indices) = expand::keys(self, values, &[])?;
        Ok(if keys.len() == 1 { keys } else { indices.iter().flatten().map(|index| keys[*index].clone()).collect() })
    }

    /// Encodes a version 2 plan for `wanted`. The template must satisfy [`Self::selects_many`].
    pub(crate) fn fill_page(
        &self,
        header: &Header,
        values: &[Value<'_>],
        wanted: &PageRead<'_>,
    ) -> Result<FilledPlan, Error> {
        let mut keys = wanted.keys.to_vec();
        keys.sort_unstable();
        let key_indices = vec![wanted.keys.iter().map(|key| keys.binary_search(key).unwrap_or_default()).collect()];
        let size = PlanSize::new(wanted.bytes_max);
        let filling = Filling {
            values,
            is_v2: true,
            takes_empty: false,
            keeps_overwrites: false,
            key_indices,
            first_reads: vec![0],
            size,
        };
        let mut reads = Vec::with_capacity(keys.len());
        self.reads.iter().try_for_each(|read| read.fill(&filling, &mut reads))?;
        let mut returning = self.returning.fill(&filling, &mut reads, &self.reads)?;
        if let Returning::Rows { limit, per_partition, page, .. } = &mut returning {
            *per_partition = wanted.partition_left.filter(|_| self.has_filters());
            (*limit, *page) = (wanted.left, Some(wanted.page));
        }
        // One row beyond the page shows whether another page follows.
        let limits = [wanted.partition_left, wanted.left, wanted.page.rows.checked_add(1)];
        // Values that cannot form keys, such as too many combinations, are left to the filters. So are slices that would
        // make the plan large.
        let slices = self.filtered_rows.as_ref().and_then(|rows| rows.slices(values).ok());
        let size = |slices: &Slices<'_>| slices.iter().map(|slice| 8 + 2 * slice.start().len()).sum::<usize>();
        let slices = slices.filter(|slices| size(slices) * keys.len() <= FILTER_SLICES_BYTES_MAX);
        for read in &mut reads {
            if let Some(slices) = &slices {
                read.slices.clone_from(slices);
            }
            read.limit = limits.into_iter().flatten().min().filter(|_| !self.has_filters());
            read.budget = Some(wanted.budget);
            if let Some(after) = wanted.after {
                read.slices = following(&read.slices, after, read.backwards);
            }
        }
        let steps = Steps {
            header: Some(Cow::Borrowed(header)),
            keys: keys.iter().map(|key| self.plan_key(key)).collect(),
            reads,
            conditions: Vec::new(),
            returning,
            writes: Vec::new(),
            logic: None,
        };
        let bytes = steps.encode(&self.encoded_tables).into();
        let mut body = Blob { kind: BodyKind::Plan.tag(), version: self.body_version(&steps), bytes };
        drop(steps);
        if !self.row_indexes.is_empty() {
            body = RowTerms::attach(&index::lookups(&self.row_indexes, &self.filters(values)?), body);
        }
        Ok(FilledPlan { keys, body, is_read_only: true, unguarded: Vec::new(), derived: Vec::new() })
    }
}

/// The parts of `slices` above `clustering`, or below it if `backwards`. They never select a static row alone.
fn following(slices: &[Slice<'_>], clustering: &[u8], backwards: bool) -> Slices<'static> {
    let above = [clustering, &[0]].concat();
    let narrowed = |slice: &Slice<'_>| {
        let end = match slice {
            Slice::Prefix(prefix) => successor(prefix),
            Slice::Between(_, end) => end.as_deref().map(<[u8]>::to_vec),
        };
        let (start, end) = match backwards {
            false => (slice.start().max(&above), end.as_deref()),
            true => (slice.start(), Some(end.as_deref().map_or(clustering, |end| end.min(clustering)))),
        };
        let owned = |bytes: &[u8]| Cow::Owned(bytes.to_vec());
        end.is_none_or(|end| start < end).then(|| Slice::Between(owned(start), end.map(owned)))
    };
    slices.iter().filter_map(narrowed).collect()
}
