//! Computes the aggregates of a statement whose rows are read in several transactions.

use super::Row;
use crate::bind::ColumnSpec;
use crate::overflow::{OnOverflow, Overflow, Warnings};
use crate::plan::{Item, Part, PlanTable};
use crate::template::{ReturningUse, Template};
use cql_syntax::ast::Function;
use cql_value::error::{At, Error};
use cql_value::overflow::{exceeds, integer_width};
use cql_value::{Average, FloatTotal, Type, add, integer, zero};
use std::cmp::Ordering;
use std::sync::Arc;

/// The running aggregates.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Combined {
    columns: Vec<(Running, Type)>,
    has_rows: bool,
    /// The sums of integers, by their position. A replica leaves their check to the coordinator, and has none.
    summed: Vec<(usize, Summed)>,
}

/// The rule for the sum of a column of integers, and the name of the column in a message.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Summed {
    pub(crate) rule: OnOverflow,
    pub(crate) place: Arc<str>,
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
    /// The exact sum of integers. Only the final value must fit their type, so the order of the rows does not matter.
    Total(i128),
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
        if !template.is_aggregate() {
            return None;
        }
        let mut combined = Self { columns: Vec::new(), has_rows: false, summed: Vec::new() };
        for (position, (item, spec)) in items.iter().zip(specs).enumerate() {
            let summed = template.summed.iter().find(|(column, _)| item.column == Some(*column));
            let rule = summed.map_or(OnOverflow::Wrap, |(_, summed)| summed.rule);
            combined.columns.push((Running::of(item.function, &spec.ty, item.column.is_none(), rule), spec.ty.clone()));
            combined.summed.extend(summed.map(|(_, summed)| (position, summed.clone())));
        }
        Some(combined)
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
                .then(|| (Running::of(item.function, ty, item.column.is_none(), table.on_overflow), ty.clone()))
        };
        let is_aggregate = items.iter().any(|item| item.function.is_some_and(Function::is_aggregate));
        let columns = items.iter().map(column).collect::<Option<_>>().filter(|_| is_aggregate)?;
        Some(Self { columns, has_rows: false, summed: Vec::new() })
    }

    /// Returns the aggregates of the rows since the last call, if there were any. See [`Self::in_parts`].
    pub(crate) fn take_part(&mut self) -> Option<Row> {
        let take = |(running, _): &mut (Running, Type)| match running {
            Running::Count { count, .. } => Some(std::mem::take(count).to_be_bytes().to_vec()),
            Running::Total(total) => Some(std::mem::take(total).to_be_bytes().to_vec()),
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
                Running::Total(total) => {
                    let part = value.as_deref().and_then(|part| part.try_into().ok()).ok_or_else(super::unexpected)?;
                    *total = total.wrapping_add(i128::from_be_bytes(part));
                }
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

    pub(super) fn finish(self, warnings: &mut Warnings) -> Result<Row, Error> {
        for (position, Summed { rule, place }) in &self.summed {
            let (running, ty) = &self.columns[*position];
            running.check(ty, *rule, place, warnings)?;
        }
        Ok(self.columns.into_iter().map(|(running, ty)| running.finish(&ty)).collect())
    }
}

impl Running {
    /// `ty` is the type of the result.
    pub(crate) fn of(function: Option<Function>, ty: &Type, counts_nulls: bool, rule: OnOverflow) -> Self {
        match function {
            Some(Function::Count) => Self::Count { count: 0, counts_nulls },
            Some(total @ (Function::Sum | Function::Avg)) if FloatTotal::serves(ty) => {
                Self::Floats(FloatTotal::new(total == Function::Avg))
            }
            Some(Function::Sum) if rule != OnOverflow::Wrap && integer_width(ty).is_some() => Self::Total(0),
            Some(Function::Sum) => Self::Sum(None),
            Some(Function::Avg) => Self::Average(Average::new(ty)),
            Some(Function::Min) => Self::Extreme(Ordering::Less, None),
            Some(Function::Max) => Self::Extreme(Ordering::Greater, None),
            _ => Self::First(None),
        }
    }

    /// Applies `rule` if this is a sum that does not fit its type.
    pub(crate) fn check(&self, ty: &Type, rule: OnOverflow, place: &str, warnings: &mut Warnings) -> Result<(), Error> {
        if !matches!(self, Self::Total(total) if exceeds(ty, *total)) {
            return Ok(());
        }
        let overflow = Overflow { operation: "sum()", ty: ty.clone() };
        warnings.report(rule, place, &overflow).map_err(|why| Error::invalid(At::NOWHERE, why))
    }

    pub(crate) fn finish(self, ty: &Type) -> Option<Vec<u8>> {
        match self {
            Self::First(value) | Self::Extreme(_, value) => value,
            Self::Count { count, .. } => Some(count.to_be_bytes().to_vec()),
            Self::Total(total) => Some(total.to_be_bytes()[size_of::<i128>() - integer_width(ty)?..].to_vec()),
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
            (Self::Total(total), Some(value)) => *total = total.wrapping_add(integer(value).into()),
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
