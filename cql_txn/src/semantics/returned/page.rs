//! Builds the result of a paged SELECT that does not fit its page or whose reads stopped at their byte budget.

use super::{Selected, value};
use crate::plan::{PageLimit, Plan};
use crate::result::{self, Partial, Portion, response_size};
use crate::scan::WHOLE_READ_BYTES;
use crate::semantics::size::{Failure, put_value};
use cql_value::encoding::put_bytes;

/// A transaction that has read this many bytes is not repeated with a larger budget.
const RETRY_BELOW_BYTES: usize = 8 << 20;

/// Whether the rows of a paged SELECT can be returned as an ordinary row set.
pub(super) enum Fit {
    /// The rows are the whole result and fit the page.
    Whole,
    /// Rows are missing, but the whole result may fit the page.
    Unknown,
    /// The result needs more than one page.
    Exceeded,
}

impl Selected<'_, '_> {
    /// Whether the statement needs rows that the budget kept `read` from returning.
    pub(super) fn is_open(&self, read: usize) -> bool {
        self.slots.is_cut(read) && (self.per_partition == usize::MAX || self.rows_of(read).count() < self.per_partition)
    }

    /// Appends the rows as an ordinary row set. The output is usable only for [`Fit::Whole`].
    pub(super) fn put_if_whole(&self, page: PageLimit, out: &mut Vec<u8>) -> Result<Fit, Failure> {
        let rows: Vec<_> = self.rows().take(self.limit.min((page.rows as usize).saturating_add(1))).collect();
        if rows.len() > page.rows as usize {
            return Ok(Fit::Exceeded);
        }
        let last = rows.last().filter(|_| rows.len() == self.limit);
        let is_open = (self.reads.start..last.map_or(self.reads.end, |(read, _)| *read)).any(|read| self.is_open(read));
        result::put_rows_head(out, self.items.len(), rows.len());
        let mut size = 0;
        for (read, row) in &rows {
            for item in self.items {
                let value = value(self.slots, *read, *row, item);
                size += response_size(value.as_deref());
                if size > page.bytes as usize && rows.len() > 1 {
                    // Under a LIMIT, the missing rows of one partition may displace larger rows of a later one.
                    let may_shrink = is_open && self.limit < usize::MAX && self.reads.len() > 1;
                    return Ok(if may_shrink { Fit::Unknown } else { Fit::Exceeded });
                }
                if !is_open {
                    put_value(out, value.as_deref())?;
                }
            }
        }
        Ok(if is_open { Fit::Unknown } else { Fit::Whole })
    }

    /// Asks for another attempt, in which the reads that were cut share the bytes that this one left unused. `None` if
    /// too few are left.
    pub(super) fn retry(&self, plan: &Plan<'_>) -> Option<Partial> {
        let size: usize = self.reads.clone().map(|read| self.slots.size(read)).sum();
        let cut = self.reads.clone().filter(|read| self.slots.is_cut(*read)).count();
        let budget = plan.steps.reads.get(self.reads.start)?.budget.filter(|_| size < RETRY_BELOW_BYTES)?;
        let more = (WHOLE_READ_BYTES - size).checked_div(cut)?;
        Some(Partial { retry_budget: Some(budget.saturating_add(more as u32)), portions: Vec::new() })
    }

    /// The rows up to the end of the page or of the first read that was cut.
    pub(super) fn partial(&self, page: PageLimit) -> Result<Partial, Failure> {
        let is_aggregate = self.is_aggregate();
        let rows_max = if is_aggregate { usize::MAX } else { self.limit.min(page.rows as usize) };
        let (mut portions, mut count, mut size) = (Vec::new(), 0, 0);
        for read in self.reads.clone() {
            let (mut rows, mut last, mut is_full) = (Vec::new(), None, false);
            for row in self.rows_of(read) {
                let start = rows.len();
                let clustering = if is_aggregate { &[][..] } else { row.clustering() };
                put_bytes(&mut rows, clustering);
                size += rows.len() - start;
                let exceeds_page = |size: usize| count == rows_max || count > 0 && size > page.bytes as usize;
                for item in self.items {
                    let value = value(self.slots, read, row, item);
                    size += response_size(value.as_deref());
                    if exceeds_page(size) {
                        break;
                    }
                    put_value(&mut rows, value.as_deref())?;
                }
                is_full = exceeds_page(size);
                if is_full {
                    rows.truncate(start);
                    break;
                }
                (count, last) = (count + 1, Some(row));
            }
            let resume = match (is_full, last) {
                (true, None) => break,
                (true, last) => last,
                (false, _) if self.is_open(read) => self.slots.rows(read).last(),
                (false, _) => None,
            };
            let columns = self.items.len();
            portions.push(Portion { columns, rows, resume: resume.map(|row| row.clustering().to_vec()) });
            if resume.is_some() {
                break;
            }
        }
        Ok(Partial { retry_budget: None, portions })
    }
}
