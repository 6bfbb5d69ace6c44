//! Binds the keys that depend on references.

use super::expression::Scope;
use super::names::Restricted;
use super::{Binder, ColumnSpec};
use crate::expr::Expr;
use crate::plan::{DEPTH_MAX, Derived};
use crate::template::{Choices, DerivedUse, ItemUse, KeyPart, PartitionUse, RowsUse, Source};
use cql_syntax::ast::{Comparison, Term};
use cql_value::Type;
use cql_value::error::{At, Error};

pub(super) fn expr_of(part: KeyPart) -> Result<Expr, Error> {
    match part.choices {
        Choices::One(source) if part.tuple.is_empty() => Ok(source.into()),
        _ => Err(Error::invalid(
            part.at,
            "a statement with a reference in its key cannot use IN or a tuple; write one statement for each row",
        )),
    }
}

impl Binder<'_> {
    /// Binds a value of a key column.
    pub(super) fn key_source(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Source, Error> {
        if !self.in_transaction || !term.reads_rows() {
            return self.source_of(spec.clone(), term);
        }
        let mut expr = self.in_scope(Scope::References, |binder| binder.expression_for(spec, term))?;
        let site = self.site_within(&expr, Some(spec));
        self.hoist(&mut expr, &site, term.at)?;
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
        let is_view = self.tables[table].table.view().is_some();
        let plan = Derived {
            may_be_empty: is_view && partition.len() == 1,
            partition: partition.into_iter().map(expr_of).collect::<Result<_, _>>()?,
            prefix: rows.prefix.into_iter().map(expr_of).collect::<Result<_, _>>()?,
            bounds: bounds.collect::<Result<_, Error>>()?,
            ..Derived::default()
        };
        self.add_derived(table, plan, inputs, at)
    }

    pub(super) fn add_derived(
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
}
