//! Combines per-partition aggregates into the aggregates of a whole scan.

use super::Row;
use crate::ast::Function;
use crate::bind::ColumnSpec;
use crate::error::{At, Error};
use crate::template::{ReturningUse, Template};
use crate::value::{Type, add, zero};

/// The running aggregates.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Combined {
    columns: Vec<(Option<Function>, Type)>,
    row: Row,
    /// Whether a row has been seen. Columns that are not aggregates come from the first row, even if null.
    has_rows: bool,
}

impl Combined {
    /// `None` if the statement has no aggregates.
    pub(super) fn of(template: &Template, specs: &[ColumnSpec]) -> Option<Self> {
        let ReturningUse::Rows { items, .. } = &template.returning else { return None };
        if !items.iter().any(crate::template::ItemUse::is_aggregate) {
            return None;
        }
        let columns = items.iter().zip(specs).map(|(item, spec)| (item.function, spec.ty.clone())).collect();
        let columns: Vec<(Option<Function>, Type)> = columns;
        let nothing = |(function, ty): &(Option<Function>, Type)| match function {
            Some(Function::Count) => Some(zero(&Type::BigInt)),
            Some(Function::Sum) => Some(zero(ty)),
            _ => None,
        };
        Some(Self { row: columns.iter().map(nothing).collect(), columns, has_rows: false })
    }

    /// Merges the aggregates of one partition. The last value of `row` is the partition's row count.
    pub(super) fn take(&mut self, mut row: Row) -> Result<(), Error> {
        if row.pop().flatten() == Some(zero(&Type::BigInt)) {
            return Ok(());
        }
        let is_first = !std::mem::replace(&mut self.has_rows, true);
        for (((function, ty), so_far), next) in self.columns.iter().zip(&mut self.row).zip(row) {
            let Some(next) = next.filter(|_| is_first || function.is_some_and(Function::is_aggregate)) else {
                continue;
            };
            let Some(before) = so_far.take() else {
                *so_far = Some(next);
                continue;
            };
            *so_far = Some(match function {
                Some(Function::Count) => sum(&Type::BigInt, &before, &next)?,
                Some(Function::Sum) => sum(ty, &before, &next)?,
                Some(Function::Min) if ty.compare(&next, &before).is_lt() => next,
                Some(Function::Max) if ty.compare(&next, &before).is_gt() => next,
                _ => before,
            });
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Row {
        self.row
    }
}

fn sum(ty: &Type, before: &[u8], next: &[u8]) -> Result<Vec<u8>, Error> {
    add(ty, before, next, false).map_err(|why| Error::invalid(At::NOWHERE, format!("cannot compute the sum: {why}")))
}
