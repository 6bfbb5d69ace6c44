//! The restrictions of a view or unique index on the values of columns.

use crate::plan::{Filter, FilterKind};
use crate::row::CellWrite;
use cql_syntax::ast::Comparison;
use cql_value::Type;
use protocol::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A restriction on one column of a base table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ColumnFilter {
    pub(crate) id: u16,
    pub(crate) ty: Type,
    pub(crate) test: ColumnTest,
    /// As in a [`Filter`].
    pub(crate) is_negated: bool,
    pub(crate) values: Vec<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ColumnTest {
    IsNull,
    NotNull,
    Compare(Comparison),
    Contains,
    ContainsKey,
}

impl ColumnFilter {
    pub(super) fn wants_null(&self) -> bool {
        self.test == ColumnTest::IsNull
    }

    /// Whether the outline of the column is too little. That of a collection can lose the element that stands for all.
    pub(super) fn needs_cells(&self) -> bool {
        self.ty.is_open() || !matches!(self.test, ColumnTest::IsNull | ColumnTest::NotNull)
    }

    pub(super) fn admits(&self, value: &[u8]) -> bool {
        let kind = match self.test {
            ColumnTest::IsNull => return false,
            ColumnTest::NotNull => return true,
            ColumnTest::Compare(comparison) => FilterKind::Compare(comparison),
            ColumnTest::Contains => FilterKind::Contains,
            ColumnTest::ContainsKey => FilterKind::ContainsKey,
        };
        let values = self.values.iter().map(|value| Cow::Borrowed(&**value)).collect();
        Filter { column: 0, kind, is_negated: self.is_negated, values }
            .passes(|_| (&self.ty, Some(self.ty.widened(value))))
    }

    /// Whether the column would pass if it had only this cell. Each element of a collection expires by itself.
    pub(super) fn admits_cell(&self, cell: &CellWrite) -> bool {
        let Some(value) = &cell.value else { return false };
        let Some(path) = &cell.path else { return self.admits(value) };
        let element = self.ty.unpack_element(value);
        element.is_some_and(|(key, value)| self.admits(&self.ty.join([(path, key, value)].into_iter())))
    }
}
