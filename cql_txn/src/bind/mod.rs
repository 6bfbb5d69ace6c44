//! The binder: resolves names and checks types against a schema, turning a parsed statement into a prepared one.

mod check;
mod counter;
mod defaults;
mod derived;
mod expression;
mod filter;
mod function;
mod index;
mod job;
mod json;
mod label;
mod literal;
mod mutation;
mod names;
mod part;
mod prepared;
mod projection;
mod reference;
mod relations;
mod scan;
mod select;
mod single;
mod snapshot;
mod storage;
mod strict;
mod transaction;
mod unique;
mod view;

pub(crate) use check::of_column as checks_of_column;
pub(crate) use job::RowWrite;
pub use prepared::{Action, Bound, ColumnSpec, Prepared, TableAccess};
pub(crate) use view::view_filters;

use crate::check::Check;
use crate::overflow::OnOverflow;
use crate::plan::{Header, Name, PlanColumn, PlanTable};
use crate::program::ViewsAndImages;
use crate::template::{ItemUse, Source, TableUse, Template};
use cql_schema::{Column, ColumnKind, Keyspace, Schema, Storage, Table, resolve};
use cql_syntax::ast::{JobAction, JobStatement, Marker, Select, Statement, StatementKind, Term};
use cql_value::error::{At, Error};
use cql_value::{Type, parts};
use expression::Scope;
use prepared::Extra;
use protocol::ClusterVersion;
use std::borrow::Cow;
use std::rc::Rc;

/// Prepares `statement` against `schema`, for a cluster at the latest version. Unqualified table names refer to
/// `keyspace`.
///
/// Reports the errors that do not depend on bound values.
pub fn prepare(statement: &Statement, schema: &Schema, keyspace: Option<&str>) -> Result<Prepared, Error> {
    prepare_at(statement, schema, keyspace, ClusterVersion::LATEST)
}

/// Like [`prepare`], for a cluster at `version`.
pub fn prepare_at(
    statement: &Statement,
    schema: &Schema,
    keyspace: Option<&str>,
    version: ClusterVersion,
) -> Result<Prepared, Error> {
    if let StatementKind::Job(JobStatement { name, action }) = &statement.kind {
        require_v7(version, "a job", name.name.at)?;
        if let JobAction::Create { if_not_exists, options, change } = action {
            if let Some(marker) = statement.markers.first() {
                return Err(Error::invalid(marker.at, "the statement of a job cannot contain bind markers"));
            }
            return job::create(name, (*if_not_exists, options), change, schema, keyspace);
        }
    }
    if let Some(mut action) = schema_action(&statement.kind, schema, keyspace, &statement.markers)? {
        if let Action::Ddl(ddl) = &mut action {
            ddl.v7_feature().map_or(Ok(()), |feature| require_v7(version, feature, At::NOWHERE))?;
            view::check_new(ddl, schema)?;
            defaults::check_new(ddl, schema)?;
            if version >= ClusterVersion::V7 {
                ddl.raise_to_v7(
                    schema,
                    matches!(&statement.kind, StatementKind::AlterTable(alter) if alter.skips_rows()),
                );
            }
            if let Some(restated) = ddl.restating_strict(schema, version) {
                *ddl = restated;
            }
        }
        return Ok(Prepared::without_template(action, schema.version).with_clauses(&statement.kind, keyspace));
    }
    let mut binder = Binder { version, ..Binder::new(schema, keyspace, &statement.markers) };
    let result = match &statement.kind {
        StatementKind::Select(select) => Some(binder.returning_select(select)?),
        StatementKind::Mutation(mutation) => binder.single(std::slice::from_ref(mutation))?,
        StatementKind::Batch(batch) => binder.batch(batch)?,
        StatementKind::Transaction(transaction) => binder.transaction(transaction)?,
        StatementKind::Control(_) => {
            return Err(Error::invalid(At::NOWHERE, "an interactive transaction is not possible here"));
        }
        _ => return Err(Error::server("internal error: the binder does not handle this schema statement")),
    };
    binder.check_storage()?;
    binder.refuse_late_failure()?;
    let checks = check::of_writes(&binder.tables, version)?;
    let written = binder.tables.iter().filter(|used| used.is_written).map(|used| (used.keyspace, used.table));
    let views_and_images = ViewsAndImages::of(schema, written)?;
    let refusal = binder.refusal.take();
    let prepared = binder.finish(result, checks).with_views_and_images(views_and_images, version);
    if matches!(&statement.kind, StatementKind::Select(select) if select.clauses.snapshot) {
        snapshot::check_tables(prepared.template())?;
    }
    refusal.map_or(Ok(prepared), Err)
}

/// Fails unless all nodes can run `feature`.
fn require_v7(version: ClusterVersion, feature: &str, at: At) -> Result<(), Error> {
    if version >= ClusterVersion::V7 {
        return Ok(());
    }
    Err(Error::invalid(at, format!("{feature} needs cluster version 7; finish the upgrade of all nodes first")))
}

/// Prepares a SELECT on a table of `schema` whose rows the caller passes to [`Prepared::select_from`].
///
/// It may restrict any column without ALLOW FILTERING, and order by any column.
pub fn prepare_local(
    select: &Select,
    markers: &[Marker],
    schema: &Schema,
    keyspace: Option<&str>,
) -> Result<Prepared, Error> {
    let mut binder = Binder { is_local: true, ignores_overflow: true, ..Binder::new(schema, keyspace, markers) };
    let result = binder.returning_select(select)?;
    let UsedTable { table, columns, .. } = &binder.tables[0];
    let position = |column: &Column| table.columns.iter().take_while(|other| other.id != column.id).count();
    binder.template.local_columns = columns.iter().map(|column| (position(column), column.ty.clone())).collect();
    Ok(binder.finish(Some(result), Vec::new()))
}

/// A table and the columns that the statement uses, primary key columns first.
struct UsedTable<'a> {
    keyspace: &'a Keyspace,
    table: &'a Table,
    /// Where the statement first names the table.
    at: At,
    columns: Vec<&'a Column>,
    is_read: bool,
    is_written: bool,
}

/// A LET: its name, its read, and the columns that it has selected.
struct UsedLet<'a> {
    name: &'a str,
    read: usize,
    table: usize,
    /// `None` is `SELECT *`.
    columns: Option<Vec<usize>>,
    /// The selectors that have an alias, with their types.
    aliases: Vec<(&'a str, ItemUse, Type)>,
}

/// The state of preparing one statement.
struct Binder<'a> {
    schema: &'a Schema,
    keyspace: Option<&'a str>,
    /// Decides which rules and features apply. The format of a plan follows the version at which values are bound.
    version: ClusterVersion,
    markers: &'a [Marker],
    variables: Vec<Option<ColumnSpec>>,
    tables: Vec<UsedTable<'a>>,
    lets: Vec<UsedLet<'a>>,
    template: Template,
    /// Function calls and JSON rows. Their values are computed at bind time and numbered after the markers.
    extras: Vec<Extra>,
    /// The number of values that `extras` produce.
    hidden: usize,
    /// The size of the types that values have copied so far.
    type_bytes: usize,
    in_transaction: bool,
    /// Whether the caller holds the table's rows.
    is_local: bool,
    /// Whether integers wrap in silence and a literal may become infinite, whatever the tables say.
    ignores_overflow: bool,
    /// What the names in an expression stand for.
    scope: Scope,
    /// The values that the plan of a SELECT returns for its projection.
    items: Vec<ItemUse>,
    /// The branch of a transaction that is being bound.
    branch: Option<usize>,
    /// Whether the statement, or any statement of the batch, has an IF clause.
    is_conditional: bool,
    /// What the IF clauses of the statement or batch test.
    tested: single::Tested,
    /// Whether a version 2 plan can give a different result than a version 1 plan.
    prefers_v2: bool,
    /// See [`Self::refuse_alone`]. Any other error comes first.
    refusal: Option<Error>,
    /// USING TIMESTAMP of a batch.
    batch_time: Option<Rc<Term>>,
    /// Its value, which is bound once for all statements unless it is a marker.
    batch_time_source: Option<Source>,
}

impl<'a> Binder<'a> {
    fn new(schema: &'a Schema, keyspace: Option<&'a str>, markers: &'a [Marker]) -> Self {
        Self {
            schema,
            keyspace,
            version: ClusterVersion::LATEST,
            markers,
            variables: vec![None; markers.len()],
            tables: Vec::new(),
            lets: Vec::new(),
            template: Template::default(),
            extras: Vec::new(),
            hidden: 0,
            type_bytes: 0,
            in_transaction: false,
            is_local: false,
            ignores_overflow: false,
            scope: Scope::Constants,
            items: Vec::new(),
            branch: None,
            is_conditional: false,
            tested: single::Tested::default(),
            prefers_v2: false,
            refusal: None,
            batch_time: None,
            batch_time_source: None,
        }
    }

    /// Marks a construct that Cassandra refuses on ordinary tables. It is valid inside BEGIN TRANSACTION.
    fn refuse_alone(&mut self, error: Error) {
        if !self.in_transaction {
            self.refusal.get_or_insert(error);
        }
    }

    fn finish(mut self, result: Option<Vec<ColumnSpec>>, checks: Vec<Check>) -> Prepared {
        if !checks.is_empty() {
            self.prefers_v2 = true;
        }
        let omits_columns = matches!(&*self.tables, [used] if used.omits_collection());
        if self.prefers_v2 || self.tables.iter().any(UsedTable::prefers_v2) {
            let dropped = self.tables.iter().map(|used| used.table.dropped_ids()).collect();
            self.template.header = Some(Header { is_transaction: self.in_transaction, dropped, checks, omits_columns });
        }
        if let ([used], false) = (&*self.tables, self.in_transaction)
            && self.template.selects_many(used.table.clustering().len())
        {
            self.template.page_header =
                Some(Header { dropped: vec![used.table.dropped_ids()], omits_columns, ..Header::default() });
        }
        let plan_tables = Vec::from_iter(self.tables.iter().zip(self.plan_rules()).map(|(used, rule)| used.plan(rule)));
        let Self { mut template, tables, variables, schema, extras, type_bytes, .. } = self;
        template.seal(&plan_tables);
        template.tables = tables.iter().map(|used| used.table_use(schema)).collect();
        let accesses = tables.iter().map(UsedTable::access).collect();
        let variables = variables.into_iter().map(Option::unwrap_or_default).collect();
        Prepared::of_template(template, variables, result, accesses, schema.version).with_extras(extras, type_bytes)
    }
}

impl<'a> UsedTable<'a> {
    fn new(keyspace: &'a Keyspace, table: &'a Table, at: At) -> Self {
        let columns = table.partition_key().iter().chain(table.clustering()).collect();
        Self { keyspace, table, at, columns, is_read: false, is_written: false }
    }

    /// The index of `column` among the used columns. Adds it if necessary.
    fn index_of(&mut self, column: &'a Column) -> usize {
        self.columns.iter().position(|known| known.id == column.id).unwrap_or_else(|| {
            self.columns.push(column);
            self.columns.len() - 1
        })
    }

    fn is_key(&self, index: usize) -> bool {
        index < self.table.partition_key().len() + self.table.clustering().len()
    }

    /// Whether this is a clustering column whose values cannot be restored exactly from the ordered clustering key.
    fn is_kept_as_written(&self, index: usize) -> bool {
        self.columns.get(index).is_some_and(|column| column.kind == ColumnKind::Clustering && has_decimal(&column.ty))
    }

    /// Whether the statement only reads a quorum table, and has no use for one of its collections.
    fn omits_collection(&self) -> bool {
        let is_unused = |column: &Column| self.columns.iter().all(|used| used.id != column.id);
        self.table.storage() == Storage::Quorum
            && !self.is_written
            && self.table.columns.iter().any(|column| column.ty.contained(false).is_some() && is_unused(column))
    }

    fn prefers_v2(&self) -> bool {
        let has_dropped = self.table.columns.len() < usize::from(self.table.next_column);
        let keeps_deletions = self.is_written && self.table.keeps_deletions();
        has_dropped || keeps_deletions || (0..self.columns.len()).any(|index| self.is_kept_as_written(index))
    }

    /// The indices of all columns of the table, in the order of `SELECT *`.
    fn all_columns(&mut self) -> Vec<usize> {
        self.table.columns.iter().map(|column| self.index_of(column)).collect()
    }

    /// The indices of all static columns of the table.
    fn static_columns(&mut self) -> Vec<usize> {
        let statics = self.table.columns.iter().filter(|column| column.kind == ColumnKind::Static);
        statics.map(|column| self.index_of(column)).collect()
    }

    fn is_static(&self, index: usize) -> bool {
        self.columns[index].kind == ColumnKind::Static
    }

    fn spec(&self, column: &Column) -> ColumnSpec {
        ColumnSpec {
            keyspace: self.keyspace.name.clone(),
            table: self.table.name.clone(),
            name: column.name.clone(),
            ty: column.ty.clone(),
        }
    }

    fn plan(&self, on_overflow: OnOverflow) -> PlanTable<'a> {
        let column = |column: &&'a Column| PlanColumn {
            id: column.id,
            ty: column.ty.clone(),
            descending: column.descending,
            is_static: column.kind == ColumnKind::Static,
            name: Name(Cow::Borrowed(column.name.as_bytes())),
        };
        PlanTable {
            id: self.table.id,
            name: Name(Cow::Owned(format!("{}.{}", self.keyspace.name, self.table.name).into_bytes())),
            partition_count: self.table.partition_key().len(),
            clustering_count: self.table.clustering().len(),
            columns: self.columns.iter().map(column).collect(),
            on_overflow,
        }
    }

    fn table_use(&self, schema: &Schema) -> TableUse {
        TableUse {
            id: self.table.id,
            group: self.keyspace.group_of(self.table),
            storage: self.table.storage(),
            keyspace: self.keyspace.name.clone(),
            name: self.table.name.clone(),
            statics: (0..self.columns.len()).filter(|column| self.is_static(*column)).collect(),
            open: (0..self.columns.len()).filter(|column| self.columns[*column].ty.is_open()).collect(),
            lists: (0..self.columns.len()).filter(|column| matches!(self.columns[*column].ty, Type::List(_))).collect(),
            has_counters: self.table.has_counters(),
            gc_grace: self.table.gc_grace(),
            keeps_deletions: self.table.keeps_deletions(),
            is_captured: schema.captures(self.table),
        }
    }

    fn access(&self) -> TableAccess {
        TableAccess {
            keyspace: self.keyspace.name.clone(),
            // As in Cassandra, a view has the permissions of its base.
            table: self.table.view().map_or(&*self.table.name, |view| view.base).to_owned(),
            is_read: self.is_read,
            is_written: self.is_written,
        }
    }
}

/// Whether two values of the type can be equal although their bytes differ.
pub(crate) fn has_decimal(ty: &Type) -> bool {
    match ty.unfrozen() {
        Type::Decimal => true,
        Type::List(of) | Type::Set(of) | Type::Vector(of, _) => has_decimal(of),
        Type::Map(of) => has_decimal(&of.0) || has_decimal(&of.1),
        ty => parts(ty).into_iter().any(has_decimal),
    }
}

/// Resolves a DDL or USE statement; returns `None` for any other statement.
fn schema_action(
    kind: &StatementKind,
    schema: &Schema,
    keyspace: Option<&str>,
    markers: &[Marker],
) -> Result<Option<Action>, Error> {
    let takes_values = matches!(
        kind,
        StatementKind::Select(_) | StatementKind::Mutation(_) | StatementKind::Batch(_) | StatementKind::Transaction(_)
    );
    if let Some(marker) = markers.first().filter(|_| !takes_values) {
        return Err(Error::syntax(marker.at, "a schema statement cannot contain bind markers"));
    }
    let StatementKind::Use(name) = kind else {
        return Ok(resolve::ddl(kind, schema, keyspace, check::stored_text)?.map(Action::Ddl));
    };
    if !schema.keyspaces.contains_key(&name.text) && !resolve::is_system(&name.text) {
        return Err(Error::invalid(name.at, format!("unknown keyspace {}", name.text)));
    }
    Ok(Some(Action::Use(name.text.clone())))
}

#[cfg(test)]
mod tests {
    use crate::testing;

    #[test]
    fn a_printed_transaction_binds_to_the_same_body() {
        let schema = testing::schema();
        for text in testing::SIMPLE_BANK {
            let printed = cql_syntax::parse(text).unwrap().to_string();
            assert_eq!(testing::bound(&schema, &printed), testing::bound(&schema, text));
        }
    }
}
