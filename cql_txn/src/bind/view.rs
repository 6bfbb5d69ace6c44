//! Binds the WHERE clause of a view or unique index, and what is special about the reads of a view.

use super::Binder;
use super::names::Restricted;
use crate::plan::FilterKind;
use crate::program::{ColumnFilter, ColumnTest, KeyFilter};
use crate::template::{KeyPart, ReturningUse};
use cql_schema::ddl::{Ddl, ViewChange};
use cql_schema::{Build, Column, ColumnKind, Keyspace, Schema, Table, View};
use cql_syntax::ast::RelationTest;
use cql_value::error::{At, Error};

/// A reader must not see a view that lacks rows.
pub(super) fn check_built(keyspace: &Keyspace, table: &Table, at: At) -> Result<(), Error> {
    let Some(view) = table.view() else { return Ok(()) };
    let state = match table.build() {
        Build::Done => return Ok(()),
        Build::Failed(_) => "could not be built; accord.view_builds shows why",
        Build::Announced | Build::Copying { .. } => "is still being built; accord.view_builds shows the progress",
    };
    Err(Error::missing(at, format!("{} {state}", view.title(&keyspace.name))))
}

impl Restricted {
    /// Whether it has one value for each key column of a view, except for the one that no statement can name.
    pub(super) fn lacks_only_tie_breaker(&self, view: &Table) -> bool {
        view.has_tie_breaker()
            && self.rows.width() + 1 == view.clustering().len()
            && self.rows.prefix.iter().all(KeyPart::is_one)
    }
}

/// Checks the WHERE clause of a new view, which every write to its base binds again.
pub(super) fn check_new(ddl: &Ddl, schema: &Schema) -> Result<(), Error> {
    if let Ddl::View { keyspace, change: ViewChange::Create { view, .. }, .. } = ddl
        && let Some(view) = view.view()
    {
        let keyspace = &schema.keyspaces[keyspace];
        // The positions are those in the stored text.
        bind_filters(Binder::new(schema, None, &[]), keyspace, &keyspace.tables[view.base], view)
            .map_err(|error| Error { at: At::NOWHERE, ..error })?;
    }
    Ok(())
}

/// The WHERE clause of a view of `base`: the comparisons of its primary key, and the other restrictions.
pub(crate) fn view_filters(
    schema: &Schema,
    keyspace: &Keyspace,
    base: &Table,
    view: View<'_>,
) -> Result<(Vec<KeyFilter>, Vec<ColumnFilter>), Error> {
    // The rows of a view must not depend on whether its base is strict at the time.
    bind_filters(Binder { ignores_overflow: true, ..Binder::new(schema, None, &[]) }, keyspace, base, view)
}

fn bind_filters<'a>(
    mut binder: Binder<'a>,
    keyspace: &'a Keyspace,
    base: &'a Table,
    view: View<'_>,
) -> Result<(Vec<KeyFilter>, Vec<ColumnFilter>), Error> {
    let schema = binder.schema;
    let filter_of = |column: &Column, test, is_negated, values| ColumnFilter {
        id: column.id,
        ty: column.ty.clone(),
        test,
        is_negated,
        values,
    };
    let mut relations = Vec::new();
    let mut others = Vec::new();
    for relation in view.relations()? {
        let regular = base.column(&relation.column.text).filter(|column| column.kind == ColumnKind::Regular);
        match relation.null_test() {
            None => relations.push(relation),
            // As in Cassandra, this never filters a view. A key needs a value anyway.
            Some(_) if relation.test == RelationTest::NotNull && !view.is_unique() => {}
            Some(wants_null) => {
                let test = if wants_null { ColumnTest::IsNull } else { ColumnTest::NotNull };
                others.extend(regular.map(|column| filter_of(column, test, false, Vec::new())));
            }
        }
    }
    if relations.is_empty() {
        return Ok((Vec::new(), others));
    }
    let table = binder.use_table(keyspace, base, At::NOWHERE);
    binder.check_relations(&relations);
    let mut filters = Vec::new();
    for relation in &relations {
        let column = binder.restricted_column(table, relation)?;
        filters.push(binder.filter(table, column, relation)?);
    }
    binder.template.returning = ReturningUse::Rows { read: 0, items: Vec::new(), filters, limit: None };
    let columns = binder.tables[table].columns.clone();
    if let Some(error) = binder.refusal.take() {
        return Err(error);
    }
    let prepared = binder.finish(None, Vec::new());
    if prepared.needs_moment() {
        return Err(Error::invalid(At::NOWHERE, "the WHERE clause of a view cannot depend on the current time"));
    }
    let computed = prepared.computed();
    let values = prepared.all_values(&[], &computed, None, schema)?.0;
    let mut of_key = Vec::new();
    for filter in prepared.template().filters(&values)? {
        let column = columns[filter.column];
        let is_negated = filter.is_negated;
        let values = filter.values.iter().map(|value| protocol::Bytes::copy_of(value)).collect();
        let key_filter =
            |comparison, width, values| KeyFilter { column: filter.column, comparison, width, is_negated, values };
        match filter.kind {
            FilterKind::Compare(comparison) if column.kind == ColumnKind::Regular => {
                others.push(filter_of(column, ColumnTest::Compare(comparison), is_negated, values));
            }
            FilterKind::Compare(comparison) => of_key.push(key_filter(comparison, None, values)),
            FilterKind::Tuple(comparison, width) => of_key.push(key_filter(comparison, Some(width), values)),
            FilterKind::Contains => others.push(filter_of(column, ColumnTest::Contains, is_negated, values)),
            FilterKind::ContainsKey => others.push(filter_of(column, ColumnTest::ContainsKey, is_negated, values)),
            FilterKind::Entry | FilterKind::Like | FilterKind::Analyzed(..) | FilterKind::IsNull => {
                let message = "a view or unique index filters only with comparisons, IN, CONTAINS and tests for null";
                return Err(Error::invalid(At::NOWHERE, message));
            }
        }
    }
    Ok((of_key, others))
}
