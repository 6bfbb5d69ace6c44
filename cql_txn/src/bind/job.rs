//! Binds the statement of a job, as a transaction on one row whose key each batch fills in.
//!
//! The transaction reads the row as a LET would, and its write takes its key and its values from that reference. It
//! returns the row if that passes the filters, which is how the plan carries them.

use super::select::column_term;
use super::{Action, Binder, Prepared, UsedLet, check};
use crate::expr::Moment;
use crate::program::{Inheritance, Statement, ViewsAndImages};
use crate::scan::Partitions;
use crate::template::{PartitionUse, ReadUse, ReturningUse};
use cql_schema::ddl::{Ddl, JobChange};
use cql_schema::{ColumnKind, JobTable, JobWork, Schema, Storage, Table, resolve};
use cql_syntax::ast::{
    self, BulkChange, Clauses, Comparison, Insert, Let, Mutation, Name, Operand, Part, Relation, RelationTest, Select,
    Selection, Selector, TableName, TableOption, Term, TermKind,
};
use cql_value::error::{At, Error};
use protocol::ClusterVersion;

/// The name of the reference to the row.
const ROW: &str = "row";
/// The same for the row that an INSERT with IF NOT EXISTS would overwrite.
const EXISTING: &str = "existing";

/// The longest statement of a job. Each of its batches carries the plan.
const TEXT_MAX: usize = 256 << 10;
/// How much of it the schema keeps.
const SHOWN_CHARS_MAX: usize = 1000;

/// A job's statement, bound for one version of the schema.
#[derive(Clone, Debug)]
pub(crate) struct RowWrite {
    pub(crate) statement: Statement,
    pub(crate) views_and_images: ViewsAndImages,
    pub(crate) inheritance: Option<Inheritance>,
    pub(crate) partitions: Partitions,
}

/// The same before its functions are evaluated.
struct Resolved {
    prepared: Prepared,
    tables: Vec<JobTable>,
    inheritance: Option<Inheritance>,
    /// A SELECT of the partitions that may have a row to change.
    partitions: Prepared,
}

/// Prepares CREATE JOB.
pub(super) fn create(
    name: &TableName,
    (if_not_exists, options): (bool, &[TableOption]),
    change: &BulkChange,
    schema: &Schema,
    keyspace: Option<&str>,
) -> Result<Prepared, Error> {
    resolve::check_job_name(&name.name)?;
    let mut change = change.clone();
    let resolved = resolve_change(&mut change, schema, keyspace)?;
    resolved.bind(&Moment { micros: 0, random: [0; _] }, schema)?;
    let (Some(walked), Some(written)) = (resolved.tables.first(), resolved.tables.last()) else {
        unreachable!("a job has a table")
    };
    if let Some(given) = name.keyspace.as_ref().filter(|given| given.text != walked.keyspace) {
        let message = format!("a job is in the keyspace of the table that it walks, which is {}", walked.keyspace);
        return Err(Error::invalid(given.at, message));
    }
    let text = change.to_string();
    if text.len() > TEXT_MAX {
        return Err(Error::invalid(name.name.at, format!("the statement of a job can have {TEXT_MAX} bytes")));
    }
    let shown = cql_syntax::normalize(&text).text.chars().take(SHOWN_CHARS_MAX).collect();
    let statement = cql_schema::JobStatement { shown, owner: None, micros: 0, tables: resolved.tables.clone() };
    let ddl = Ddl::Job {
        keyspace: walked.keyspace.clone(),
        name: name.name.text.clone(),
        id: 0,
        written: Some((written.keyspace.clone(), written.name.clone())),
        change: JobChange::Create {
            if_not_exists,
            table: walked.name.clone(),
            work: JobWork::Statement(Box::new(statement)),
            rate: resolve::job_rate(options)?,
            text,
        },
    };
    Ok(Prepared::without_template(Action::Ddl(ddl), schema.version).with_accesses(resolved.prepared.accesses()))
}

impl RowWrite {
    /// Binds the stored `text` of a job, whose functions take `micros` for the current time.
    pub(crate) fn of(text: &str, micros: u64, schema: &Schema) -> Result<Self, Error> {
        let resolved = resolve_change(&mut cql_syntax::parser::parse_bulk_change(text)?, schema, None)?;
        resolved.bind(&Moment { micros, random: [0; _] }, schema)
    }
}

impl Resolved {
    fn bind(&self, moment: &Moment, schema: &Schema) -> Result<RowWrite, Error> {
        let bound = self.prepared.bind_at(&[], Some(moment), schema, ClusterVersion::LATEST)?;
        let work = bound.program.expect("the key of the write is derived").work;
        let statement = work.statements().next().expect("a statement is one step").clone();
        let partitions = self.partitions.partitions(moment, schema)?;
        Ok(RowWrite {
            statement,
            views_and_images: work.views_and_images,
            inheritance: self.inheritance.clone(),
            partitions,
        })
    }
}

/// Also changes `change` so that it means the same in every keyspace, and after a column is added.
fn resolve_change(change: &mut BulkChange, schema: &Schema, keyspace: Option<&str>) -> Result<Resolved, Error> {
    let mut binder = Binder { in_transaction: true, ..Binder::new(schema, keyspace, &[]) };
    let (source, relations) = match change {
        BulkChange::Update(update) => (&mut update.table, update.relations.clone()),
        BulkChange::Delete(delete) => (&mut delete.table, delete.relations.clone()),
        BulkChange::Insert { select, .. } => (&mut select.table, select.relations.clone()),
    };
    let walked = binder.job_table(source)?;
    let source = source.clone();
    let table = binder.tables[walked].table;
    binder.tables[walked].is_read = true;
    let mut mutation = match change {
        BulkChange::Update(update) => Mutation::Update(ast::Update { relations: own_key(table), ..update.clone() }),
        BulkChange::Delete(delete) => {
            refuse_leftover_statics(table, delete)?;
            Mutation::Delete(ast::Delete { relations: own_key(table), ..delete.clone() })
        }
        BulkChange::Insert { table: target, columns, select, using, .. } => {
            if binder.job_table(target)? == walked {
                let message = "a job cannot insert into the table that it reads, because it would meet its own rows";
                return Err(Error::invalid(target.name.at, message));
            }
            select.selection = Selection::Columns(binder.selectors(walked, select).into_owned());
            let values = inserted_values(columns, select)?;
            let (table, using) = (target.clone(), using.clone());
            Mutation::Insert(Insert { table, values, json: None, condition: None, using, at: select.at })
        }
    };
    let (columns, inheritance) = binder.refer_to_row(&mut mutation)?;
    binder.read_row(columns, &relations)?;
    let existing = match (&*change, &mutation) {
        (BulkChange::Insert { if_not_exists: true, .. }, Mutation::Insert(insert)) => {
            Some(read_of_written_row(binder.tables[binder.tables.len() - 1].table, insert))
        }
        _ => None,
    };
    existing.iter().try_for_each(|read| binder.let_clause(read))?;
    binder.template.own = (binder.template.partitions.len(), binder.template.reads.len());
    binder.check_overwrites(&mutation)?;
    binder.mutation(&mutation)?;
    existing.iter().try_for_each(|read| binder.require_null(&read.name))?;
    if let Some(assigned) = binder.template.writes[0].assignments.iter().find(|assigned| assigned.is_static) {
        return Err(Error::invalid(assigned.at, "a job writes each row once, so it cannot write a static column"));
    }
    let tables = Vec::from_iter(binder.tables.iter().map(|used| JobTable {
        keyspace: used.keyspace.name.clone(),
        name: used.table.name.clone(),
        id: used.table.id,
        columns: used.columns.iter().copied().cloned().collect(),
    }));
    let checks = check::of_writes(&binder.tables, binder.version)?;
    let written = binder.tables.iter().filter(|used| used.is_written).map(|used| (used.keyspace, used.table));
    let views_and_images = ViewsAndImages::of(schema, written)?;
    let prepared = binder.finish(None, checks).with_views_and_images(views_and_images, ClusterVersion::LATEST);
    Ok(Resolved { prepared, tables, inheritance, partitions: select_partitions(schema, source, table, relations)? })
}

/// Refuses a DELETE that names whole partitions, because a job would leave their static values.
fn refuse_leftover_statics(table: &Table, delete: &ast::Delete) -> Result<(), Error> {
    let is_of_row = |relation: &Relation| {
        let kind = table.column(&relation.column.text).map(|column| column.kind);
        !matches!(kind, Some(ColumnKind::PartitionKey | ColumnKind::Static))
    };
    let has_statics = table.columns.iter().any(|column| column.kind == ColumnKind::Static);
    if has_statics && delete.columns.is_empty() && !delete.relations.iter().any(is_of_row) {
        let message = "a job deletes rows, and would leave the static values of their partitions; restrict a clustering \
                       or regular column, or delete the partitions by their keys";
        return Err(Error::invalid(delete.at, message));
    }
    Ok(())
}

/// The LET that reads the row of `table` which `insert` writes.
fn read_of_written_row(table: &Table, insert: &Insert) -> Let {
    let is_key = |name: &Name| table.column(&name.text).is_some_and(|column| column.kind < ColumnKind::Static);
    let relations = insert.values.iter().filter(|(name, _)| is_key(name)).map(|(name, value)| Relation {
        column: name.clone(),
        test: RelationTest::Compare(Comparison::Eq, term_of(value)),
    });
    let select = select_of_keys(insert.table.clone(), table, relations.collect());
    Let { name: Name { text: EXISTING.to_owned(), at: insert.at }, select }
}

/// A SELECT of no value besides the first column of the key.
fn select_of_keys(name: TableName, table: &Table, relations: Vec<Relation>) -> Select {
    let term = column_term(&table.columns[0].name, At::NOWHERE);
    let selection = Selection::Columns(vec![Selector { term, alias: None }]);
    Select { selection, table: name, relations, clauses: Clauses::default(), limit: None, at: At::NOWHERE }
}

fn term_of(operand: &Operand) -> Term {
    match operand {
        Operand::Term(term) | Operand::Computed(term) => term.clone(),
        Operand::Reference(reference) => reference.to_term(),
    }
}

/// The restrictions that name the row itself.
fn own_key(table: &Table) -> Vec<Relation> {
    let relation = |column: &cql_schema::Column| Relation {
        column: Name { text: column.name.clone(), at: At::NOWHERE },
        test: RelationTest::Compare(Comparison::Eq, reference_to(Name { text: column.name.clone(), at: At::NOWHERE })),
    };
    table.partition_key().iter().chain(table.clustering()).map(relation).collect()
}

fn reference_to(column: Name) -> Term {
    let at = column.at;
    Term { kind: TermKind::Field(Box::new(column_term(ROW, at)), column), at }
}

fn inserted_values(columns: &[Name], select: &Select) -> Result<Vec<(Name, Operand)>, Error> {
    let Selection::Columns(selectors) = &select.selection else { unreachable!("the caller has spelled * out") };
    if select.limit.is_some()
        || select.clauses != (Clauses { allow_filtering: select.clauses.allow_filtering, ..Clauses::default() })
    {
        return Err(Error::invalid(select.at, "the SELECT of a job takes only a list of values, a table and WHERE"));
    }
    if !columns.is_empty() && columns.len() != selectors.len() {
        let message = format!("{} columns but {} values; select one value per column", columns.len(), selectors.len());
        return Err(Error::invalid(select.at, message));
    }
    let value = |(position, Selector { term, alias }): (usize, &Selector)| {
        let name = columns.get(position).or(alias.as_ref()).or(term.as_name());
        let name = name.ok_or_else(|| Error::invalid(term.at, "name the column that gets this value, with AS"))?;
        Ok((name.clone(), Operand::Computed(term.clone())))
    };
    selectors.iter().enumerate().map(value).collect()
}

/// Prepares a SELECT with those of `relations` that narrow the walk: all of the partition key, or its token.
fn select_partitions(
    schema: &Schema,
    name: TableName,
    table: &Table,
    mut relations: Vec<Relation>,
) -> Result<Prepared, Error> {
    let names_values =
        |of: &Relation| matches!(of.test, RelationTest::Compare(Comparison::Eq, _) | RelationTest::In(_));
    let key = table.partition_key();
    let names_all =
        key.iter().all(|column| relations.iter().any(|of| of.column.text == column.name && names_values(of)));
    relations.retain(|of| {
        matches!(of.test, RelationTest::Token(_))
            || names_all && names_values(of) && key.iter().any(|column| column.name == of.column.text)
    });
    let select = select_of_keys(name, table, relations);
    super::prepare(&ast::Statement { kind: ast::StatementKind::Select(select), markers: Vec::new() }, schema, None)
}

/// Makes each column in `term` one of the reference to the row, and adds its name to `named`.
fn refer(term: &mut Term, named: &mut Vec<Name>) -> Result<(), Error> {
    match &term.kind {
        TermKind::Column(name) => {
            named.push(name.clone());
            *term = reference_to(name.clone());
            Ok(())
        }
        TermKind::Call(name, _) if ["uuid", "now", "currenttimeuuid"].contains(&&*name.text.replace('_', "")) => {
            let message = format!(
                "a job cannot call {}(), because all rows would get one value; for the time, use currentTimestamp()",
                name.text
            );
            Err(Error::invalid(term.at, message))
        }
        _ => term.children_mut().into_iter().try_for_each(|inner| refer(inner, named)),
    }
}

impl Binder<'_> {
    /// Resolves a table of a job, and adds its keyspace to `name`.
    fn job_table(&mut self, name: &mut TableName) -> Result<usize, Error> {
        let index = self.table(name)?;
        let (keyspace, table) = (self.tables[index].keyspace, self.tables[index].table);
        let problem = match table.view() {
            Some(_) => "is a materialized view; a job needs its base table",
            None if table.storage() != Storage::Accord => "lacks transactional_mode = 'full', which a job needs",
            None => {
                name.keyspace = Some(Name { text: keyspace.name.clone(), at: name.name.at });
                return Ok(index);
            }
        };
        Err(Error::invalid(name.name.at, format!("{}.{} {problem}", keyspace.name, table.name)))
    }

    /// Makes the values of `mutation` refer to the row. Returns the columns that they use, and the expiries that they take.
    fn refer_to_row(&mut self, mutation: &mut Mutation) -> Result<(Vec<usize>, Option<Inheritance>), Error> {
        let is_insert = matches!(mutation, Mutation::Insert(_));
        let (operands, using, condition): (Vec<(&Name, &mut Operand)>, _, _) = match mutation {
            Mutation::Insert(of) => {
                (of.values.iter_mut().map(|(name, value)| (&*name, value)).collect(), &mut of.using, &of.condition)
            }
            Mutation::Update(of) => {
                let keys = of
                    .assignments
                    .iter()
                    .filter_map(|of| if let Some(Part::Element(key)) = &of.part { Some(key) } else { None });
                keys.cloned().try_for_each(|mut key| refer(&mut key, &mut Vec::new()))?;
                (
                    of.assignments.iter_mut().map(|of| (&of.column, &mut of.operand)).collect(),
                    &mut of.using,
                    &of.condition,
                )
            }
            Mutation::Delete(of) => (Vec::new(), &mut of.using, &of.condition),
        };
        if let Some(at) =
            condition.as_ref().map(|condition| condition.at).or(using.timestamp.as_ref().map(|term| term.at))
        {
            return Err(Error::invalid(at, "a job takes neither IF nor USING TIMESTAMP; put its conditions in WHERE"));
        }
        let written = self.tables.len() - 1;
        let mut used = Vec::new();
        let mut sources = Vec::new();
        for (column, operand) in operands {
            let mut term = term_of(operand);
            let mut named = Vec::new();
            refer(&mut term, &mut named)?;
            *operand = term.into();
            let own = Vec::from_iter(named.iter().map(|name| self.column(0, name)));
            let own = own.into_iter().collect::<Result<Vec<_>, _>>()?;
            let target = self.column(written, column).map(|index| self.column_at(written, index).id)?;
            let stored = own.iter().map(|index| self.column_at(0, *index)).filter(|of| of.kind >= ColumnKind::Static);
            sources.push((target, stored.map(|column| column.id).chain((!is_insert).then_some(target)).collect()));
            used.extend(own);
        }
        let Some(ttl) = &mut using.ttl else {
            let read = Vec::from_iter(used.iter().map(|index| self.column_at(0, *index).id));
            return Ok((
                used,
                (!sources.is_empty()).then_some(Inheritance { sources, read, keeps_default: is_insert }),
            ));
        };
        let mut named = Vec::new();
        refer(ttl, &mut named)?;
        for name in &named {
            used.push(self.column(0, name)?);
        }
        Ok((used, None))
    }

    /// Adds the first read of the plan, which fetches the key of the row, `columns`, and what `relations` test.
    fn read_row(&mut self, mut columns: Vec<usize>, relations: &[Relation]) -> Result<(), Error> {
        let mut filters = Vec::new();
        for relation in relations.iter().filter(|relation| !matches!(relation.test, RelationTest::Token(_))) {
            let column = self.filtered_column(0, relation)?;
            let filter = self.filter(0, column, relation)?;
            filters.push(self.analyzed(0, filter));
            columns.push(column);
        }
        columns.extend((0..).take_while(|column| self.tables[0].is_key(*column)));
        self.template.partitions.push(PartitionUse { table: 0, parts: Vec::new() });
        let read = self.add_read(ReadUse::of_rows(0, Default::default(), self.fetched(0, &columns)));
        protocol::invariant!(read == 0 && self.template.partitions.len() == 1, "a batch aims the first read");
        self.lets.push(UsedLet { name: ROW, read, table: 0, columns: None, aliases: Vec::new() });
        self.template.returning = ReturningUse::Rows { read, items: Vec::new(), filters, limit: None };
        Ok(())
    }
}
