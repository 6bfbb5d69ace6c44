//! Builds a transaction's result from the state before its writes.

mod page;

use super::size::{self, Failure};
use super::slots::{Found, Slots, part_of};
use crate::overflow::{OnOverflow, Warnings};
use crate::plan::{Columns, Filter, Item, Name, PageLimit, Part, Plan, PlanTable, Returning};
use crate::result::{self, Partial, Portion};
use crate::scan::Running;
use cql_syntax::ast::Function;
use cql_value::error::{At, Error};
use cql_value::overflow::integer_width;
use cql_value::{Type, add, average, integer, zero};
use page::Fit;
use protocol::Blob;
use std::borrow::Cow;
use std::ops::Range;

/// Encodes the result. Fails if it is too large, or if a sum or average cannot be represented.
pub(super) fn result(
    plan: &Plan<'_>,
    slots: &Slots<'_>,
    is_applied: bool,
    warnings: &[String],
) -> Result<Blob, Failure> {
    let mut out = result::begin(warnings);
    match &plan.steps.returning {
        Returning::Nothing => result::put_void(&mut out),
        Returning::Rows { page, .. } => {
            let start = out.len();
            let rows_read = page.filter(|page| page.counts_rows).map(|_| slots.row_count());
            result::put_rows_read(&mut out, rows_read);
            let mut wrapped = Warnings::default();
            if let Some(selected) = Selected::of(plan, slots)
                && let Some(partial) = selected.put(plan, *page, &mut out, &mut wrapped)?
            {
                return Ok(result::partial(&partial, rows_read));
            }
            if !wrapped.0.is_empty() {
                out.splice(..start, result::begin(&[warnings, &wrapped.0].concat()));
            }
        }
        Returning::References(references) => {
            result::put_rows_head(&mut out, references.len(), 1);
            for at in references {
                size::put_value(&mut out, slots.value(at).as_deref())?;
            }
        }
        Returning::Applied { read, columns } => {
            let row = read.and_then(|read| slots.rows(read).next().map(|row| (read, row)));
            put_applied(slots, is_applied, row.into_iter(), columns, &mut out)?;
        }
        Returning::Conditional { read, columns } => {
            put_applied(slots, is_applied, slots.rows(*read).map(|row| (*read, row)), columns, &mut out)?;
        }
    }
    Ok(result::blob(out))
}

/// The rows that a page takes from the only partition of `plan`; `None` if they cannot be computed.
pub(super) fn portion(plan: &Plan<'_>, slots: &Slots<'_>) -> Option<Portion> {
    let Returning::Rows { page: Some(page), .. } = plan.steps.returning else { return None };
    Selected::of(plan, slots)?.partial(page).ok()?.portions.pop()
}

/// The rows that a SELECT returns or aggregates.
struct Selected<'s, 'p> {
    slots: &'s Slots<'p>,
    reads: Range<usize>,
    limit: usize,
    per_partition: usize,
    items: &'s [Item<'s>],
    filters: &'s [Filter<'s>],
}

impl<'s, 'p> Selected<'s, 'p> {
    fn of(plan: &'s Plan<'s>, slots: &'s Slots<'p>) -> Option<Self> {
        let Returning::Rows { first, reads, limit, per_partition, items, filters, .. } = &plan.steps.returning else {
            return None;
        };
        let [limit, per_partition] = [limit, per_partition].map(|of| of.map_or(usize::MAX, |limit| limit as usize));
        Some(Self { slots, reads: *first..first + reads, limit, per_partition, items, filters })
    }

    fn is_aggregate(&self) -> bool {
        self.items.iter().any(|item| item.function.is_some_and(Function::is_aggregate))
    }

    /// The rows of one read that pass the filters and PER PARTITION LIMIT.
    fn rows_of(&self, read: usize) -> impl Iterator<Item = Found<'p>> {
        let matches = move |row: &Found<'_>| self.filters.iter().all(|filter| passes(self.slots, read, *row, filter));
        self.slots.rows(read).filter(matches).take(self.per_partition)
    }

    fn rows(&self) -> impl Iterator<Item = (usize, Found<'p>)> {
        self.reads.clone().flat_map(|read| self.rows_of(read).map(move |row| (read, row)))
    }

    /// Appends the row set, or returns the result that replaces it because it is not the whole answer.
    fn put(
        &self,
        plan: &Plan<'_>,
        page: Option<PageLimit>,
        out: &mut Vec<u8>,
        wrapped: &mut Warnings,
    ) -> Result<Option<Partial>, Failure> {
        if let Some(page) = page {
            let fit = match (page.may_complete, self.is_aggregate()) {
                (false, _) => Fit::Exceeded,
                (true, false) => self.put_if_whole(page, out)?,
                (true, true) if self.reads.clone().any(|read| self.is_open(read)) => Fit::Unknown,
                (true, true) => return self.put(plan, None, out, wrapped),
            };
            return Ok(match fit {
                Fit::Whole => None,
                Fit::Unknown => Some(self.retry(plan).map_or_else(|| self.partial(page), Ok)?),
                Fit::Exceeded => Some(self.partial(page)?),
            });
        }
        if self.is_aggregate() {
            // With `IN ()` there is no read. A SELECT with aggregates has exactly one table, so use that.
            let table = self.reads.clone().next().map(|read| self.slots.table_of(read)).or(plan.tables.first());
            put_aggregates(plan, self.slots, table, self.rows().collect(), self.items, out, wrapped)?;
        } else {
            put_rows(self.slots, self.rows().take(self.limit).collect(), self.items, out)?;
        }
        Ok(None)
    }
}

/// Writes `[applied]` alone, or, if the conditions failed and there are `rows`, `[applied]` and `columns` for each.
fn put_applied<'p>(
    slots: &Slots<'p>,
    is_applied: bool,
    rows: impl ExactSizeIterator<Item = (usize, Found<'p>)>,
    columns: &Columns<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let applied = [u8::from(is_applied)];
    if is_applied || rows.len() == 0 {
        result::put_rows_head(out, 1, 1);
        return size::put_value(out, Some(&applied));
    }
    result::put_rows_head(out, 1 + columns.len(), rows.len());
    for (read, row) in rows {
        result::put_value(out, Some(&applied));
        for column in columns.iter() {
            size::put_value(out, slots.value_in(read, column, row).as_deref())?;
        }
    }
    Ok(())
}

pub(super) fn passes(slots: &Slots<'_>, read: usize, row: Found<'_>, filter: &Filter<'_>) -> bool {
    slots.meter.spend(filter.values.len())
        && filter.passes(|column| (slots.type_of(read, column), slots.value_in(read, column, row)))
}

type Rows<'p> = Vec<(usize, Found<'p>)>;

fn put_rows(slots: &Slots<'_>, rows: Rows<'_>, items: &[Item<'_>], out: &mut Vec<u8>) -> Result<(), Failure> {
    result::put_rows_head(out, items.len(), rows.len());
    for (read, row) in rows {
        for item in items {
            size::put_value(out, value(slots, read, row, item).as_deref())?;
        }
    }
    Ok(())
}

pub(super) fn value<'p>(slots: &Slots<'p>, read: usize, row: Found<'p>, item: &Item<'_>) -> Option<Cow<'p, [u8]>> {
    let column = item.column?;
    match item.function {
        Some(function) if function.is_time() => return super::times::of(slots, read, row, item),
        Some(Function::Token) => return Some(Cow::Owned(slots.token(read).to_be_bytes().to_vec())),
        _ => {}
    }
    let value = slots.value_in(read, column, row)?;
    if item.part == Part::Whole {
        return Some(value);
    }
    part_of(slots.type_of(read, column), value, &item.part)
}

/// The sum of no values is zero.
fn sum<'v>(ty: &Type, mut values: impl Iterator<Item = Cow<'v, [u8]>>) -> Result<Cow<'v, [u8]>, String> {
    let first = values.next().unwrap_or_else(|| Cow::Owned(zero(ty)));
    values.try_fold(first, |sum, next| add(ty, &sum, &next, false).map(Cow::Owned))
}

/// Writes the single row of an aggregate query. A plain column has its value in the first row, even if that is null.
fn put_aggregates(
    plan: &Plan<'_>,
    slots: &Slots<'_>,
    table: Option<&PlanTable<'_>>,
    rows: Rows<'_>,
    items: &[Item<'_>],
    out: &mut Vec<u8>,
    wrapped: &mut Warnings,
) -> Result<(), Failure> {
    let rule = table.map_or(OnOverflow::Wrap, |table| table.on_overflow);
    result::put_rows_head(out, items.len(), 1);
    for item in items {
        slots.meter.check()?;
        let values = rows.iter().filter_map(|(read, row)| value(slots, *read, *row, item));
        let column = table.zip(item.column).and_then(|(table, column)| table.columns.get(column));
        let ty = column.map_or(&Type::BigInt, |column| &column.ty);
        let sum_error = |why: String| {
            let name = column.map_or_else(Name::default, |column| column.name.clone());
            Error::invalid(At::NOWHERE, format!("the numbers of {name} cannot be added up: {why}"))
        };
        let shown: Option<Cow<'_, [u8]>> = match item.function {
            Some(Function::Count) => {
                let count = if item.column.is_some() { values.count() } else { rows.len() };
                Some(Cow::Owned((count as i64).to_be_bytes().to_vec()))
            }
            Some(Function::Min) => {
                values.reduce(|best, next| if ty.compare(&next, &best).is_lt() { next } else { best })
            }
            Some(Function::Max) => {
                values.reduce(|best, next| if ty.compare(&next, &best).is_gt() { next } else { best })
            }
            Some(Function::Sum) if rule != OnOverflow::Wrap && integer_width(ty).is_some() => {
                let total = Running::Total(values.map(|value| i128::from(integer(&value))).sum());
                let place = table.zip(column).map(|(table, column)| format!("{}.{}", table.name, column.name));
                total.check(ty, rule, &place.unwrap_or_default(), wrapped)?;
                total.finish(ty).map(Cow::Owned)
            }
            Some(Function::Sum) => {
                let sum = sum(ty, values.filter(|value| !value.is_empty())).map_err(sum_error)?;
                // Version 2 adds zero, as Cassandra does, which turns 1E+2 into 100 and -0.0 into 0.0.
                let from_zero = plan.steps.header.as_ref().and_then(|_| add(ty, &zero(ty), &sum, false).ok());
                Some(from_zero.map_or(sum, Cow::Owned))
            }
            Some(Function::Avg) => Some(Cow::Owned(average(ty, values).map_err(sum_error)?)),
            Some(Function::WriteTime | Function::MaxWriteTime | Function::Token | Function::Ttl) | None => {
                rows.first().and_then(|(read, row)| value(slots, *read, *row, item))
            }
        };
        size::put_value(out, shown.as_deref())?;
    }
    Ok(())
}
