//! Binds the restrictions that are tested row by row.

use super::Binder;
use super::names::{Given, GivenValues};
use super::part::Usage;
use crate::plan::FilterKind;
use crate::template::{Choices, FilterUse, KeyPart, PartUse, RowsUse};
use cql_syntax::ast::{Comparison, Part, Relation, RelationTest};
use cql_value::Type;
use cql_value::error::Error;

fn compared_with_null(name: &str) -> String {
    format!("column {name} cannot be compared with null in WHERE")
}

impl Binder<'_> {
    pub(super) fn filter(&mut self, table: usize, column: usize, relation: &Relation) -> Result<FilterUse, Error> {
        let (at, name) = (relation.column.at, &relation.column.text);
        let spec = self.tables[table].spec(self.column_at(table, column));
        let known_references = self.template.logic.inputs.len();
        let (kind, is_negated, choices) = match (&relation.test, Given::of(column, &relation.test)) {
            (_, Some((comparison, given))) => {
                if spec.ty.is_open() && !self.is_local {
                    let error = Error::invalid(at, format!("column {name} is not frozen, so WHERE cannot compare it"));
                    if self.in_transaction {
                        return Err(error);
                    }
                    self.refuse_alone(error);
                }
                if spec.ty.has_duration() && !matches!(comparison, Comparison::Eq | Comparison::Ne) {
                    return Err(Error::invalid(at, "durations have no order; compare them with '=' or '!='"));
                }
                let is_negated = comparison == Comparison::Ne && !matches!(given.values, GivenValues::One(_));
                let comparison = if is_negated { Comparison::Eq } else { comparison };
                let kind =
                    given.tuple.map_or(FilterKind::Compare(comparison), |width| FilterKind::Tuple(comparison, width));
                (kind, is_negated, self.choices(&self.given_spec(table, &given), &given, compared_with_null)?)
            }
            (RelationTest::Contains { is_key, is_negated, term }, _) => {
                let kind = if *is_key { FilterKind::ContainsKey } else { FilterKind::Contains };
                (kind, *is_negated, Choices::One(self.contained(spec, term, *is_key)?))
            }
            (RelationTest::Entry(key, comparison @ (Comparison::Eq | Comparison::Ne), term), _)
                if !matches!(spec.ty.unfrozen(), Type::Set(_)) =>
            {
                let (part, element) = self.part_of(&spec, Some(&Part::Element(key.clone())), Usage::Condition)?;
                let value = self.choices(
                    &element,
                    &Given { column, tuple: None, values: GivenValues::One(term) },
                    compared_with_null,
                )?;
                let (PartUse::Element(key), Choices::One(value)) = (part, value) else {
                    return Err(Error::server("internal error: an element was bound without its key"));
                };
                (FilterKind::Entry, *comparison == Comparison::Ne, Choices::Each(vec![key, value]))
            }
            (RelationTest::Entry(..), _) => {
                return Err(Error::invalid(at, "WHERE compares an element of a map or list only with '=' or '!='"));
            }
            (RelationTest::Like(term), _) if matches!(spec.ty, Type::Text | Type::Ascii) => (
                FilterKind::Like,
                false,
                self.choices(
                    &spec,
                    &Given { column, tuple: None, values: GivenValues::One(term) },
                    compared_with_null,
                )?,
            ),
            (RelationTest::Like(_), _) => {
                return Err(Error::invalid(
                    at,
                    format!("LIKE needs text, but column {name} has type {}", spec.ty.cql_name()),
                ));
            }
            (RelationTest::IsNull | RelationTest::NotNull, _) => {
                super::require_v7(self.version, "a test for null in WHERE", at)?;
                (FilterKind::IsNull, relation.test == RelationTest::NotNull, Choices::Each(Vec::new()))
            }
            _ => return Err(Error::invalid(at, "token() cannot be restricted in this statement")),
        };
        if self.template.logic.inputs.len() > known_references {
            let message = format!("the filter on column {name} cannot use a reference; give a value or a bind marker");
            return Err(Error::invalid(at, message));
        }
        if is_negated || !matches!(kind, FilterKind::Compare(_)) {
            self.prefers_v2 = true;
        }
        Ok(FilterUse { column, kind, is_negated, choices, at })
    }

    /// The filters that the clustering key can serve: `=` or IN on its leading columns, and bounds on the next ones.
    pub(super) fn filtered_rows(&self, table: usize, filters: &[FilterUse]) -> Option<RowsUse> {
        let (used, mut rows) = (&self.tables[table], RowsUse::default());
        loop {
            let index = used.table.partition_key().len() + rows.width();
            let own =
                filters.iter().filter(|filter| filter.column == index && used.is_key(index) && !filter.is_negated);
            let parts: Vec<_> = own.filter_map(|filter| self.as_key_part(table, filter)).collect();
            match parts.iter().find(|(comparison, _)| *comparison == Comparison::Eq) {
                Some((_, equal)) => rows.prefix.push(equal.clone()),
                None => {
                    rows.bounds.extend(parts.into_iter().filter(|(comparison, _)| *comparison != Comparison::Ne));
                    return (rows != RowsUse::default()).then_some(rows);
                }
            }
        }
    }

    fn as_key_part(&self, table: usize, filter: &FilterUse) -> Option<(Comparison, KeyPart)> {
        let (comparison, width) = match filter.kind {
            FilterKind::Compare(comparison) => (comparison, 0),
            FilterKind::Tuple(comparison, width) => (comparison, width),
            _ => return None,
        };
        let (first, columns) =
            (self.column_at(table, filter.column), &self.tables[table].columns[filter.column..][..width]);
        let tuple: Vec<_> = columns.iter().map(|column| (column.ty.clone(), column.descending)).collect();
        let ty =
            if width == 0 { first.ty.clone() } else { Type::Tuple(tuple.iter().map(|(ty, _)| ty.clone()).collect()) };
        let (choices, name) = (filter.choices.clone(), first.name.clone());
        Some((comparison, KeyPart { choices, ty, descending: first.descending, tuple, name, at: filter.at }))
    }
}
