//! Resolves CREATE INDEX and DROP INDEX, and chooses the index for a SELECT.

use super::Binder;
use super::ddl::{TABLE_NAME_MAX, check_name, keyspace_of};
use crate::ast::{Comparison, CreateIndex, DropTable};
use crate::ddl::Ddl;
use crate::error::{Class, Error};
use crate::index::Definition;
use crate::plan::FilterKind;
use crate::schema::{ColumnKind, Index, IndexTarget, SIMILARITY_FUNCTION, Schema, Storage, VECTOR_TUNING};
use crate::template::{Choices, FilterUse, IndexUse};
use crate::value::{Analyzer, Similarity};

pub(super) fn create(create: &CreateIndex, current: Option<&str>) -> Result<Ddl, Error> {
    let (keyspace, at) = (keyspace_of(&create.table, current)?, create.column.at);
    if let Some(name) = &create.name {
        check_name(name, "secondary index", TABLE_NAME_MAX, Class::Config)?;
    }
    let class = create.class.clone().filter(|class| !class.eq_ignore_ascii_case("legacy_local_table"));
    match class.as_deref().map(|class| class.rsplit('.').next().unwrap_or(class).to_ascii_lowercase()).as_deref() {
        None if !create.options.is_empty() => {
            return Err(Error::invalid(at, "only an index with USING 'sai' takes options"));
        }
        None | Some("sai" | "storageattachedindex") => {}
        Some("sasiindex") => return Err(Error::invalid(at, "SASI indexes are not supported; use 'sai'")),
        Some(_) => return Err(Error::config(at, "custom index classes are not supported; use 'sai'")),
    }
    for (name, value) in &create.options {
        match (&**name, &*value.to_ascii_lowercase()) {
            (name, "true" | "false") if Analyzer::is_option(name) => {}
            (name, _) if Analyzer::is_option(name) => {
                return Err(Error::invalid(
                    at,
                    format!("index option {name} must be 'true' or 'false', not '{value}'"),
                ));
            }
            (SIMILARITY_FUNCTION, measure) if Similarity::named(measure).is_some() => {}
            (SIMILARITY_FUNCTION, _) => {
                let message = format!("{name} must be 'cosine', 'dot_product' or 'euclidean', not '{value}'");
                return Err(Error::invalid(at, message));
            }
            (name, _) if VECTOR_TUNING.contains(&name) => {}
            _ => return Err(Error::config(at, format!("unknown index option {name}"))),
        }
    }
    Ok(Ddl::CreateIndex {
        keyspace,
        table: create.table.name.text.clone(),
        name: create.name.as_ref().map(|name| name.text.clone()),
        if_not_exists: create.if_not_exists,
        column: create.column.text.clone(),
        target: create.target,
        class,
        options: create.options.iter().cloned().collect(),
    })
}

pub(super) fn drop(drop: &DropTable, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let (keyspace, name) = (keyspace_of(&drop.table, current)?, drop.table.name.text.clone());
    let table = schema.keyspaces.get(&keyspace).and_then(|of| of.index(&name)).map(|(table, _)| table.name.clone());
    Ok(Ddl::DropIndex { keyspace, table, name, if_exists: drop.if_exists })
}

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
                && index.target.serves(filter.kind)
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
        let is_bound = |filter: &&FilterUse| matches!(filter.kind, FilterKind::Compare(of) if of != Comparison::Eq);
        let best = filters.iter().filter(|filter| self.index_for(table, filter).is_some()).min_by_key(is_bound)?;
        let index = self.index_for(table, best)?;
        let mut served: Vec<usize> =
            (0..filters.len()).filter(|at| self.index_for(table, &filters[*at]) == Some(index)).collect();
        // Each of two CONTAINS may be met by another element, so only bounds narrow each other.
        if !matches!(best.kind, FilterKind::Compare(_)) {
            served.truncate(1);
        }
        Some(IndexUse { id: index.id, definition: Definition::of(self.tables[table].table, index)?, filters: served })
    }
}
