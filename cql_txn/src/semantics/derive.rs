//! Computes the keys that depend on references, and puts them into their plan.

use super::logic;
use super::slots::Slots;
use crate::expr::{Checks, Evaluator, Expr};
use crate::overflow::{Place, PlanExpr};
use crate::plan::{Derived, Op, Plan, PlanColumn, PlanTable, PlanWrite, Read, Slice, Slices, Value};
use crate::program::IndexKey;
use crate::template::{Choices, KEY_MAX, KeyPart, RowsUse, Source, join_partition};
use cql_value::error::{At, Error};
use cql_value::{Analyzer, Type};
use std::collections::BTreeMap;

/// Why a statement has no key.
#[derive(Clone)]
pub(super) enum NoKey {
    /// No row has such a key, for example because it is null. Only a write fails.
    Impossible(Error),
    /// An expression has failed.
    Failed(Error),
}

/// The rows that a statement names in its partition.
pub(super) struct Rows {
    slices: Slices<'static>,
    /// The values of the leading clustering columns.
    prefix: RowsUse,
}

/// The key of one statement.
pub(super) struct Computed {
    /// The partition key, which may be known although the rows are not.
    pub(super) partition: Option<Vec<u8>>,
    pub(super) rows: Result<Rows, NoKey>,
}

struct Computation<'c> {
    plan: &'c Plan<'c>,
    derived: &'c Derived,
    table: &'c PlanTable<'c>,
    inputs: Vec<Option<&'c [u8]>>,
    evaluator: &'c mut Evaluator,
}

pub(super) fn compute(plan: &Plan<'_>, derived: &Derived, slots: &Slots<'_>, evaluator: &mut Evaluator) -> Computed {
    let inputs = logic::inputs(&derived.inputs, slots);
    let inputs = inputs.iter().map(Option::as_deref).collect();
    let mut computation =
        Computation { plan, derived, table: &plan.tables[plan.steps.keys[derived.key].table], inputs, evaluator };
    match computation.partition() {
        Ok(partition) => Computed { partition: Some(partition), rows: computation.rows() },
        Err(why) => Computed { partition: None, rows: Err(why) },
    }
}

impl<'c> Computation<'c> {
    fn impossible(&self, column: &PlanColumn<'_>, why: &str) -> NoKey {
        let message = format!(
            "key column {}.{} {why}; test its reference with IF before the write",
            self.table.name, column.name
        );
        NoKey::Impossible(Error::invalid(At::NOWHERE, message))
    }

    fn value(&mut self, expr: &'c Expr, column: &PlanColumn<'_>, ty: &Type) -> Result<Vec<u8>, NoKey> {
        let failed = |why| NoKey::Failed(Error::invalid(At::NOWHERE, why));
        let rule = PlanExpr { plan: self.plan, inputs: &self.derived.inputs, expr }
            .rule(Some(Place { table: self.table, column: None }));
        // A null key finds no row, and fails a write under every rule.
        let checks = Checks { rule, needs_operands: false };
        let place = || format!("{}.{}", self.table.name, column.name);
        let value = self.evaluator.checked(expr, &self.inputs, checks, place).map_err(failed)?;
        let value = value.ok_or_else(|| self.impossible(column, "is null"))?;
        let value = ty.canonical(&value).ok().filter(|value| value.len() <= KEY_MAX);
        let value = value.ok_or_else(|| self.impossible(column, "is too long or has an empty part"))?;
        self.evaluator.charge(value.len()).map_err(failed)?;
        Ok(value.into_owned())
    }

    fn partition(&mut self) -> Result<Vec<u8>, NoKey> {
        let Derived { partition, indexed, index_columns, .. } = self.derived;
        let columns = &self.table.columns;
        if !index_columns.is_empty() {
            let mut key = IndexKey::default();
            for (expr, (ty, analyzer)) in partition.iter().zip(index_columns) {
                key.push(ty, *analyzer, &self.value(expr, &columns[0], ty)?);
            }
            return Ok(key.shortened());
        }
        let values = partition
            .iter()
            .zip(columns)
            .map(|(expr, column)| self.value(expr, column, indexed.as_ref().unwrap_or(&column.ty)));
        let mut partition = join_partition(&values.collect::<Result<Vec<_>, _>>()?);
        if let Some(ty) = indexed {
            let mut key = IndexKey::default();
            key.push(ty, Analyzer::default(), &partition);
            partition = key.ordered;
        }
        if partition.is_empty() && !self.derived.may_be_empty || partition.len() > KEY_MAX {
            return Err(self.impossible(&self.table.columns[0], "is empty or too long"));
        }
        Ok(partition)
    }

    fn part(&mut self, expr: &'c Expr, position: usize) -> Result<KeyPart, NoKey> {
        let column = &self.table.columns[self.table.partition_count + position];
        let choices = Choices::One(Source::Bytes(self.value(expr, column, &column.ty)?));
        let PlanColumn { ty, descending, .. } = column.clone();
        Ok(KeyPart { choices, ty, descending, tuple: Vec::new(), name: String::new(), at: At::NOWHERE })
    }

    fn rows(&mut self) -> Result<Rows, NoKey> {
        let mut rows = RowsUse::default();
        for (position, expr) in self.derived.prefix.iter().enumerate() {
            rows.prefix.push(self.part(expr, position)?);
        }
        for (comparison, expr) in &self.derived.bounds {
            rows.bounds.push((*comparison, self.part(expr, rows.prefix.len())?));
        }
        Ok(Rows { slices: rows.slices(&[]).map_err(NoKey::Failed)?, prefix: rows })
    }
}

impl Rows {
    /// Replaces the made-up clustering keys of a read. One of the static columns has none.
    pub(super) fn aim_read(&self, read: &mut Read<'_>) {
        if read.slices.iter().any(|slice| !slice.start().is_empty()) {
            read.slices = self.slices.clone();
        }
    }

    pub(super) fn aim_write(&self, write: &mut PlanWrite<'_>, table: &PlanTable<'_>) {
        if let [Slice::Prefix(clustering)] = &self.slices[..]
            && !write.clustering.is_empty()
        {
            write.clustering = clustering.clone();
        }
        for assigned in write.assignments.iter_mut().filter(|assigned| assigned.op == Op::KeepKey) {
            let part = assigned
                .column
                .checked_sub(table.partition_count)
                .and_then(|position| self.prefix.prefix.get(position));
            assigned.value =
                part.and_then(KeyPart::constant).map_or(Value::Null, |value| Value::Bytes(value.to_vec().into()));
        }
    }
}

/// Fails if two writes assign the same cell. The binder has checked that only for the keys that it knew.
pub(super) fn refuse_overlap(plan: &Plan<'_>) -> Result<(), Error> {
    let mut writers = BTreeMap::new();
    for (index, write) in plan.steps.writes.iter().enumerate() {
        let table = &plan.tables[plan.steps.keys[write.key].table];
        for assigned in write.assignments.iter().filter(|assigned| assigned.op.is_explicit()) {
            let column = &table.columns[assigned.column];
            let clustering = if column.is_static { &[][..] } else { &write.clustering };
            let earlier = writers.insert((write.key, clustering, assigned.column), index);
            if earlier.is_some_and(|earlier| earlier != index) && column.ty != Type::Counter {
                let message = format!(
                    "two statements assign {}.{} in the same row; test with IF that their keys differ",
                    table.name, column.name
                );
                return Err(Error::invalid(At::NOWHERE, message));
            }
        }
    }
    Ok(())
}
