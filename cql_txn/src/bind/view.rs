//! Binds the WHERE clause of a materialized view, and refuses reads of one that is not built.

use super::Binder;
use crate::plan::FilterKind;
use crate::program::KeyFilter;
use crate::template::ReturningUse;
use cql_schema::ddl::{Ddl, ViewChange};
use cql_schema::{Build, Keyspace, Schema, Table, ViewKind};
use cql_syntax::ast::RelationTest;
use cql_syntax::parser::parse_view_where;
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

/// Checks the WHERE clause of a new view, which every write to its base binds again.
pub(super) fn check_new(ddl: &Ddl, schema: &Schema) -> Result<(), Error> {
    if let Ddl::View { keyspace, change: ViewChange::Create { view, .. }, .. } = ddl
        && let Some(cql_schema::View { base, kind: ViewKind::Materialized { filter, .. }, .. }) = view.view()
    {
        let keyspace = &schema.keyspaces[keyspace];
        // The positions are those in the stored text.
        view_filters(schema, keyspace, &keyspace.tables[base], filter)
            .map_err(|error| Error { at: At::NOWHERE, ..error })?;
    }
    Ok(())
}

/// The restrictions on the primary key of `base` in `text`, the WHERE clause of one of its views.
pub(crate) fn view_filters(
    schema: &Schema,
    keyspace: &Keyspace,
    base: &Table,
    text: &str,
) -> Result<Vec<KeyFilter>, Error> {
    let mut relations = parse_view_where(text)?;
    relations.retain(|relation| relation.test != RelationTest::NotNull);
    if relations.is_empty() {
        return Ok(Vec::new());
    }
    let mut binder = Binder::new(schema, None, &[]);
    let table = binder.use_table(keyspace, base, At::NOWHERE);
    binder.check_relations(&relations);
    let mut filters = Vec::new();
    for relation in &relations {
        let column = binder.restricted_column(table, relation)?;
        filters.push(binder.filter(table, column, relation)?);
    }
    binder.template.returning = ReturningUse::Rows { read: 0, items: Vec::new(), filters, limit: None };
    let prepared = binder.finish(None, Vec::new());
    prepared.check_version(protocol::ClusterVersion::LATEST)?;
    if prepared.needs_moment() {
        return Err(Error::invalid(At::NOWHERE, "the WHERE clause of a view cannot depend on the current time"));
    }
    let computed = prepared.computed();
    let values = prepared.all_values(&[], &computed, None, schema)?;
    let mut bound = Vec::new();
    for filter in prepared.template().filters(&values)? {
        let (comparison, width) = match filter.kind {
            FilterKind::Compare(comparison) => (comparison, None),
            FilterKind::Tuple(comparison, width) => (comparison, Some(width)),
            _ => {
                return Err(Error::invalid(
                    At::NOWHERE,
                    "a view restricts its rows only with comparisons, IN and IS NOT NULL",
                ));
            }
        };
        let values = filter.values.iter().map(|value| protocol::Bytes::copy_of(value)).collect();
        bound.push(KeyFilter { column: filter.column, comparison, width, is_negated: filter.is_negated, values });
    }
    Ok(bound)
}
