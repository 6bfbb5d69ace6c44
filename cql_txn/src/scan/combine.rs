//! Computes the aggregates of a statement whose rows are read in several transactions.

use super::Row;
use crate::bind::ColumnSpec;
use crate::plan::{Item, Part, PlanTable};
use crate::template::{ReturningUse, Template};
use crate::version1;
use cql_syntax::ast::Function;
use cql_value::error::{At, Error};
use cql_value::{Average, FloatTotal, Type, add, integer, zero};
use std::cmp::Ordering;

/// The running aggregates.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Combined {
    columns: Vec<(Running, Type)>,
    has_rows: bool,
}

/// The state of one aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Running {
    /// A column that is not an aggregate has its value in the first row, even if that is null.
    First(Option<Vec<u8>>),
    /// `count(*)` also counts nulls.
    Count {
        count: i64,
        counts_nulls: bool,
    },
    Sum(Option<Vec<u8>>),
    Average(Average),
    /// The sum or average of floating-point numbers.
    Floats(FloatTotal),
    /// The minimum or maximum: a value replaces the current one if it compares like this.
    Extreme(Ordering, Option<Vec<u8>>),
}

impl Combined {
    /// `None` if the statement has no aggregates.
    pub(super) fn of(template: &Template, specs: &[ColumnSpec]) -> Option<Self> {
        let ReturningUse::Rows { items, .. } = &template.returning else { return None };
        let columns = items
            .iter()
            .zip(specs)
            .map(|(item, spec)| (Running::of(item.function, &spec.ty, item.column.is_none()), spec.ty.clone()));
        template.is_aggregate().then(|| Self { columns: columns.collect(), has_rows: false })
    }

    /// `None` unless `items` are aggregates that give the same result when they are computed for consecutive parts of the
    /// rows and then merged in order. A sum of floats does not, and one of long numbers may fail at another point.
    pub(crate) fn in_parts(items: &[Item<'_>], table: &PlanTable<'_>) -> Option<Self> {
        let column = |item: &Item<'_>| {
            let ty =
                item.column.and_then(|column| table.columns.get(column)).map_or(&Type::BigInt, |column| &column.ty);
            let is_exact = match item.function {
                Some(Function::Sum) => {
                    matches!(ty, Type::BigInt | Type::Counter | Type::Int | Type::SmallInt | Type::TinyInt)
                }
                Some(Function::Avg) => false,
                _ => true,
            };
            (is_exact && item.part == Part::Whole)
                .then(|| (Running::of(item.function, ty, item.column.is_none()), ty.clone()))
        };
        let is_aggregate = items.iter().any(|item| item.function.is_some_and(Function::is_aggregate));
        let columns = items.iter().map(column).collect::<Option<_>>().filter(|_| is_aggregate)?;
        Some(Self { columns, has_rows: false })
    }

    /// Returns the aggregates of the rows since the last call, if there were any. See [`Self::in_parts`].
    pub(crate) fn take_part(&mut self) -> Option<Row> {
        let take = |(running, _): &mut (Running, Type)| match running {
            Running::Count { count, .. } => Some(std::mem::take(count).to_be_bytes().to_vec()),
            Running::First(value) | Running::Sum(value) | Running::Extreme(_, value) => value.take(),
            Running::Average(_) | Running::Floats(_) => None,
        };
        std::mem::take(&mut self.has_rows).then(|| self.columns.iter_mut().map(take).collect())
    }

    /// Merges a result of [`Self::take_part`].
    pub(super) fn add_part(&mut self, part: &Row) -> Result<(), Error> {
        let is_first = !std::mem::replace(&mut self.has_rows, true);
        for ((running, ty), value) in self.columns.iter_mut().zip(part) {
            match running {
                Running::Count { count, .. } => *count += value.as_deref().map_or(0, integer),
                _ => running.take(ty, value.as_deref(), is_first)?,
            }
        }
        Ok(())
    }

    /// Adds one row, which holds the argument of each aggregate.
    pub(crate) fn take_row<'v>(&mut self, values: impl Iterator<Item = Option<&'v [u8]>>) -> Result<(), Error> {
        let is_first = !std::mem::replace(&mut self.has_rows, true);
        self.columns.iter_mut().zip(values).try_for_each(|((running, ty), value)| running.take(ty, value, is_first))
    }

    /// Merges the aggregates of one partition, from a version 1 plan.
    pub(super) fn take_partition(&mut self, row: Row) -> Result<(), Error> {
        self.has_rows |= version1::scan::merge_aggregates(&mut self.columns, row, !self.has_rows)?;
        Ok(())
    }

    pub(super) fn finish(self) -> Row {
        self.columns.into_iter().map(|(running, ty)| running.finish(&ty)).collect()
    }
}

impl Running {
    /// `ty` is the type of the result.
    pub(crate) fn of(function: Option<Function>, ty: &Type, counts_nulls: bool) -> Self {
        match function {
            Some(Function::Count) => Self::Count { count: 0, counts_nulls },
            Some(total @ (Function::Sum | Function::Avg)) if FloatTotal::serves(ty) => {
                Self::Floats(FloatTotal::new(total == Function::Avg))
            }
            Some(Function::Sum) => Self::Sum(None),
            Some(Function::Avg) => Self::Average(Average::new(ty)),
            Some(Function::Min) => Self::Extreme(Ordering::Less, None),
            Some(Function::Max) => Self::Extreme(Ordering::Greater, None),
            _ => Self::First(None),
        }
    }

    pub(crate) fn finish(self, ty: &Type) -> Option<Vec<u8>> {
        match self {
            Self::First(value) | Self::Extreme(_, value) => value,
            Self::Count { count, .. } => Some(count.to_be_bytes().to_vec()),
            Self::Sum(None) => Some(zero(ty)),
            // Adding zero, as Cassandra does, turns 1E+2 into 100.
            Self::Sum(Some(sum)) => Some(add(ty, &zero(ty), &sum, false).unwrap_or(sum)),
            Self::Average(average) => Some(average.finish(ty)),
            Self::Floats(total) => Some(total.finish(ty)),
        }
    }

    pub(crate) fn take(&mut self, ty: &Type, value: Option<&[u8]>, is_first: bool) -> Result<(), Error> {
        let failed = |why| Error::invalid(At::NOWHERE, format!("cannot compute the sum: {why}"));
        match (self, value) {
            (Self::First(first), _) if is_first => *first = value.map(<[u8]>::to_vec),
            (Self::Count { count, counts_nulls }, _) => *count += i64::from(*counts_nulls || value.is_some()),
            (Self::First(_), _) | (_, None) => {}
            (Self::Sum(Some(sum)), Some(value)) => *sum = add(ty, sum, value, false).map_err(failed)?,
            (Self::Sum(sum), Some(value)) => *sum = Some(value.to_vec()),
            (Self::Average(average), Some(value)) => average.take(ty, value).map_err(failed)?,
            (Self::Floats(total), Some(value)) => total.take(ty, value),
            (Self::Extreme(wanted, best), Some(value)) => {
                if best.as_ref().is_none_or(|best| ty.compare(value, best) == *wanted) {
                    *best = Some(value.to_vec());
                }
            }
        }
        Ok(())
    }
}
