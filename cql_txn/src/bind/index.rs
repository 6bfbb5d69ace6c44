//! Resolves CREATE INDEX and DROP INDEX, and chooses the index for a SELECT.

use super::Binder;
use crate::plan::FilterKind;
use crate::template::{Choices, FilterUse, IndexUse};
use cql_schema::index_terms::Definition;
use cql_schema::{ColumnKind, Index, Storage};
use cql_syntax::ast::{Comparison, IndexTarget};
use cql_value::Analyzer;

impl<'a> Binder<'a> {
    /// An index that finds the rows that pass `filter`.
    pub(super) fn index_for(&self, table: usize, filter: &FilterUse) -> Option<&'a Index> {
        let has_one_value = match &filter.choices {
            Choices::One(_) => true,
            Choices::Each(values) => values.len() == 1 || filter.kind == FilterKind::Entry,
            Choices::List(_) => false,
        };
        let of = self.tables[table].table;
        let column = self.column_at(table, filter.column).id;
        let analyzer = if let FilterKind::Analyzed(_, analyzer) = filter.kind { analyzer } else { Analyzer::default() };
        let serves = |index: &&Index| {
            index.column == column
                && filter.kind.is_served_by(index.target)
                && index.analyzer() == analyzer
                && index.similarity(of).is_none()
        };
        of.indexes.iter().find(serves).filter(|_| has_one_value && !filter.is_negated)
    }

    /// Makes a test for equality, or its negation, compare text as the column's index does. That holds even if the index
    /// cannot find the rows, so that `IN` and `!=` agree with `=`.
    pub(super) fn analyzed(&self, table: usize, filter: FilterUse) -> FilterUse {
        let (target, is_negated) = match filter.kind {
            FilterKind::Compare(Comparison::Eq) => (IndexTarget::Full, filter.is_negated),
            FilterKind::Compare(Comparison::Ne) => (IndexTarget::Full, true),
            FilterKind::Contains => (IndexTarget::Values, filter.is_negated),
            FilterKind::ContainsKey => (IndexTarget::Keys, filter.is_negated),
            _ => return filter,
        };
        let column = self.column_at(table, filter.column).id;
        let mut indexes = self.tables[table].table.indexes.iter();
        match indexes.find(|index| index.column == column && index.target == target && !index.analyzer().is_exact()) {
            Some(index) => FilterUse { kind: FilterKind::Analyzed(target, index.analyzer()), is_negated, ..filter },
            None => filter,
        }
    }

    /// The best index, if it tells the rows of a partition apart.
    pub(super) fn row_index(&self, table: usize, filters: &[FilterUse]) -> Option<IndexUse> {
        let of = self.tables[table].table;
        if of.clustering().is_empty() || of.storage() != Storage::Accord {
            return None;
        }
        let index = self.best_index(table, filters)?;
        let column = self.column_at(table, filters[*index.filters.first()?].column);
        matches!(column.kind, ColumnKind::Clustering | ColumnKind::Regular).then_some(index)
    }

    /// The index of the first equality that has one, or else of the first bound.
    pub(super) fn best_index(&self, table: usize, filters: &[FilterUse]) -> Option<IndexUse> {
        let is_bound = |filter: &&FilterUse| matches!(filter.kind, FilterKind::Compare(of) | FilterKind::Tuple(of, _) if of != Comparison::Eq);
        let best = filters.iter().filter(|filter| self.index_for(table, filter).is_some()).min_by_key(is_bound)?;
        let index = self.index_for(table, best)?;
        let mut served: Vec<usize> =
            (0..filters.len()).filter(|at| self.index_for(table, &filters[*at]) == Some(index)).collect();
        // Each of two CONTAINS may be met by another element, so only bounds narrow each other.
        if !matches!(best.kind, FilterKind::Compare(_) | FilterKind::Tuple(..)) {
            served.truncate(1);
        }
        Some(IndexUse { id: index.id, definition: Definition::of(self.tables[table].table, index)?, filters: served })
    }
}
