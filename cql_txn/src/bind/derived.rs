//! Binds the keys that depend on references, and the lookups in a unique index, which are such keys.

use super::expression::Scope;
use super::names::{Given, GivenValues, Restricted};
use super::scan::Split;
use super::{Binder, ColumnSpec, UsedTable};
use crate::expr::Expr;
use crate::plan::{DEPTH_MAX, Derived};
use crate::template::{Choices, DerivedUse, ItemUse, KeyPart, PartUse, PartitionUse, ReadUse, RowsUse, Source};
use cql_schema::{Build, ColumnKind, Table, ViewKind};
use cql_syntax::ast::{Comparison, Relation, RelationTest, Select, Term};
use cql_value::Type;
use cql_value::error::{At, Error};

fn expr_of(part: KeyPart) -> Result<Expr, Error> {
    match part.choices {
        Choices::One(source) if part.tuple.is_empty() => Ok(source.into()),
        _ => Err(Error::invalid(
            part.at,
            "a statement with a reference in its key cannot use IN or a tuple; write one statement for each row",
        )),
    }
}

impl<'a> Binder<'a> {
    /// Binds a value of a key column.
    pub(super) fn key_source(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Source, Error> {
        if !self.in_transaction || !term.reads_rows() {
            return self.source_of(spec.clone(), term);
        }
        let mut expr = self.in_scope(Scope::References, |binder| binder.expression_for(spec, term))?;
        self.hoist(&mut expr, term.at)?;
        Ok(match expr {
            Expr::Marker(index, _) => Source::Marker { index, ty: spec.ty.clone() },
            expr => Source::Derived(Box::new(expr)),
        })
    }

    /// Like [`Self::restricted`], for restrictions that use `inputs`.
    pub(super) fn derived_from(
        &mut self,
        table: usize,
        partition: Vec<KeyPart>,
        rows: RowsUse,
        inputs: Vec<(usize, ItemUse)>,
        at: At,
    ) -> Result<Restricted, Error> {
        let bounds = rows.bounds.into_iter().map(|(comparison, part)| Ok((comparison, expr_of(part)?)));
        let plan = Derived {
            partition: partition.into_iter().map(expr_of).collect::<Result<_, _>>()?,
            prefix: rows.prefix.into_iter().map(expr_of).collect::<Result<_, _>>()?,
            bounds: bounds.collect::<Result<_, Error>>()?,
            ..Derived::default()
        };
        self.add_derived(table, plan, inputs, at)
    }

    fn add_derived(
        &mut self,
        table: usize,
        mut plan: Derived,
        inputs: Vec<(usize, ItemUse)>,
        at: At,
    ) -> Result<Restricted, Error> {
        let template = &mut self.template;
        let depth_of = |read: usize| {
            let found = template.derived.binary_search_by_key(&template.reads[read].partition, |key| key.partition);
            found.map_or(0, |index| template.derived[index].plan.depth)
        };
        plan.depth = 1 + inputs.iter().map(|(read, _)| depth_of(*read)).max().unwrap_or(0);
        if plan.depth > DEPTH_MAX {
            return Err(Error::invalid(at, format!("a key can follow references through at most {DEPTH_MAX} rows")));
        }
        let clustering = self.tables[table].table.clustering();
        let made_up = |position: usize| KeyPart {
            choices: Choices::One(Source::Bytes(vec![1])),
            ty: Type::Blob,
            descending: false,
            tuple: Vec::new(),
            name: clustering[position].name.clone(),
            at,
        };
        let width = plan.prefix.len();
        let bounds = Vec::from_iter(plan.bounds.first().map(|_| (Comparison::Ge, made_up(width))));
        let rows = RowsUse { prefix: (0..width).map(made_up).collect(), bounds }.into();
        let partition = template.partitions.len();
        template.partitions.push(PartitionUse { table, parts: Vec::new() });
        template.derived.push(DerivedUse { partition, inputs, plan });
        self.prefers_v2 = true;
        let is_one_row = width == clustering.len();
        Ok(Restricted { partition, rows, is_every_row: is_one_row, is_one_row, is_one_partition: true })
    }

    /// The restrictions of `select`, if a unique index finds its row better than its primary key does.
    pub(super) fn by_unique_index(
        &mut self,
        table: usize,
        select: &Select,
        names_partitions: bool,
        is_let: bool,
    ) -> Result<Option<Split>, Error> {
        let UsedTable { keyspace, table: base, .. } = self.tables[table];
        let index_for = |relation: &Relation| {
            let column = base
                .column(&relation.column.text)
                .filter(|column| !names_partitions || column.kind == ColumnKind::Regular)?;
            // Another index may make the column compare text loosely.
            let is_exact = base.indexes.iter().all(|index| index.column != column.id || index.analyzer().is_exact());
            let (index, _) = keyspace.views_of(base).find(|(_, view)| view.kind == ViewKind::Unique(column.id))?;
            (is_exact && index.build() == Build::Done).then_some(index)
        };
        let found = select.relations.iter().enumerate().find_map(|(position, relation)| match &relation.test {
            RelationTest::Compare(Comparison::Eq, term) => Some((position, term, index_for(relation)?)),
            _ => None,
        });
        let has_token = select.relations.iter().any(|relation| matches!(relation.test, RelationTest::Token(_)));
        let Some((position, term, index)) = found.filter(|_| !has_token && select.clauses.nearest.is_none()) else {
            return Ok(None);
        };
        let mut filters = Vec::new();
        for (_, other) in select.relations.iter().enumerate().filter(|(other, _)| *other != position) {
            if is_let {
                let message = "in a LET, a lookup by a unique index takes no other restriction; test the row with IF";
                return Err(Error::invalid(other.column.at, message));
            }
            let column = self.restricted_column(table, other)?;
            let filter = self.filter(table, column, other)?;
            filters.push(self.analyzed(table, filter));
        }
        let column = self.column(table, &select.relations[position].column)?;
        let indexed = Some(self.indexed_row(table, column, term, index)?);
        Ok(Some(Split { is_scan: false, keyed: Vec::new(), filters, indexed }))
    }

    /// Adds a read of `index`, and the key of the row whose `column` has the value `term`.
    fn indexed_row(&mut self, table: usize, column: usize, term: &Term, index: &'a Table) -> Result<Restricted, Error> {
        let other_inputs = std::mem::take(&mut self.template.logic.inputs);
        let value = self.key_part(table, &Given { column, tuple: None, values: GivenValues::One(term) })?;
        let inputs = std::mem::replace(&mut self.template.logic.inputs, other_inputs);
        let index = self.use_table(self.tables[table].keyspace, index, term.at);
        let plan = Derived { indexed: Some(value.ty.clone()), partition: vec![expr_of(value)?], ..Derived::default() };
        let entry = self.add_derived(index, plan, inputs, term.at)?;
        let columns = self.tables[index].all_columns().split_off(1);
        let read = self.add_read(ReadUse::of_rows(entry.partition, entry.rows, self.fetched(index, &columns)));
        let input = |column: &usize| {
            (read, ItemUse { function: None, column: Some(*column), part: PartUse::Whole, at: term.at })
        };
        let mut partition = Vec::from_iter((0..columns.len()).map(Expr::Input));
        let prefix = partition.split_off(self.tables[table].table.partition_key().len());
        self.add_derived(
            table,
            Derived { partition, prefix, ..Derived::default() },
            columns.iter().map(input).collect(),
            term.at,
        )
    }
}
