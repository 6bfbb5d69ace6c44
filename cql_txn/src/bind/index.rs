//! Resolves CREATE INDEX and DROP INDEX, and finds the indexes that can serve a SELECT.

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
    pub(super) fn analyzed(&mut self, table: usize, filter: FilterUse) -> FilterUse {
        let (target, is_negated) = match filter.kind {
            FilterKind::Compare(Comparison::Eq) => (IndexTarget::Full, filter.is_negated),
            FilterKind::Compare(Comparison::Ne) => (IndexTarget::Full, true),
            FilterKind::Contains => (IndexTarget::Values, filter.is_negated),
            FilterKind::ContainsKey => (IndexTarget::Keys, filter.is_negated),
            _ => return filter,
        };
        let column = self.column_at(table, filter.column).id;
        let mut indexes = self.tables[table].table.indexes.iter();
        let analyzes =
            |index: &&Index| index.column == column && index.target == target && !index.analyzer().is_exact();
        let Some(index) = indexes.find(analyzes) else { return filter };
        // The first layout of a plan has no such filter.
        self.prefers_v2 = true;
        FilterUse { kind: FilterKind::Analyzed(target, index.analyzer()), is_negated, ..filter }
    }

    /// The indexes that tell the rows of a partition apart.
    pub(super) fn row_indexes(&self, table: usize, filters: &[FilterUse]) -> Vec<IndexUse> {
        let of = self.tables[table].table;
        if of.clustering().is_empty() || of.storage() == Storage::Hardened {
            return Vec::new();
        }
        let mut indexes = self.index_uses(table, filters);
        indexes.retain(|index| match self.column_at(table, filters[index.filters[0]].column).kind {
            ColumnKind::Regular => true,
            // The slices of the read usually cover such a range.
            ColumnKind::Clustering => !index.filters.iter().all(|at| is_bound(&filters[*at])),
            ColumnKind::PartitionKey | ColumnKind::Static => false,
        });
        indexes
    }

    /// Each index that can find the rows, with the filters that it serves. The bound values decide between them.
    pub(super) fn index_uses(&self, table: usize, filters: &[FilterUse]) -> Vec<IndexUse> {
        let mut uses: Vec<IndexUse> = Vec::new();
        for (at, filter) in filters.iter().enumerate() {
            let Some(index) = self.index_for(table, filter) else { continue };
            // Each of two CONTAINS may be met by another element, so only comparisons narrow each other.
            let narrows = matches!(filter.kind, FilterKind::Compare(_) | FilterKind::Tuple(..));
            if let Some(known) = uses.iter_mut().find(|known| narrows && known.id == index.id) {
                known.filters.push(at);
            } else if let Some(definition) = Definition::of(self.tables[table].table, index) {
                uses.push(IndexUse { id: index.id, definition, filters: vec![at] });
            }
        }
        uses
    }
}

fn is_bound(filter: &FilterUse) -> bool {
    matches!(filter.kind, FilterKind::Compare(of) | FilterKind::Tuple(of, _) if of != Comparison::Eq)
}
