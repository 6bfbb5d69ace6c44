//! Runs the filters of a SELECT on rows that the caller holds in memory.

use super::{ReturningUse, Template, Value};
use crate::Row;
use crate::plan::{Filter, FilterKind};
use cql_syntax::ast::Comparison;
use cql_value::error::Error;
use std::borrow::Cow;

impl Template {
    /// The statement's filters with their values.
    pub(crate) fn filters<'v>(&'v self, values: &[Value<'v>]) -> Result<Vec<Filter<'v>>, Error> {
        let ReturningUse::Rows { filters, .. } = &self.returning else { return Ok(Vec::new()) };
        filters.iter().map(|filter| filter.fill(values)).collect()
    }

    /// What a plan would return for a table with these rows.
    pub(crate) fn read_local(&self, values: &[Value<'_>], rows: &[Row]) -> Result<Vec<Row>, Error> {
        let ReturningUse::Rows { items, .. } = &self.returning else { return Ok(Vec::new()) };
        let filters = self.filters(values)?;
        let mut found = Vec::new();
        for row in rows {
            let column = |index: usize| {
                let (position, ty) = &self.local_columns[index];
                (ty, row.get(*position).and_then(Option::as_deref).map(Cow::Borrowed))
            };
            if filters.iter().all(|filter| filter.passes(column)) {
                found.push(items.iter().map(|item| column(item.column?).1.map(Cow::into_owned)).collect());
            }
        }
        Ok(found)
    }

    /// The one value that the key column at `position` is restricted to, if there is one.
    pub(crate) fn local_key(&self, position: usize, values: &[Value<'_>]) -> Result<Option<Vec<u8>>, Error> {
        let names_key = |filter: &Filter<'_>| {
            (filter.column, filter.kind, filter.is_negated, filter.values.len())
                == (position, FilterKind::Compare(Comparison::Eq), false, 1)
        };
        Ok(self.filters(values)?.into_iter().find(names_key).map(|filter| filter.values[0].to_vec()))
    }
}
