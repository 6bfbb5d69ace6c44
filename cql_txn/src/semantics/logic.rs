//! Evaluates the branches and expressions of a transaction, which leaves a plan with plain writes.

use super::returned;
use super::size::{self, Failure};
use super::slots::Slots;
use crate::expr::{Checks, Datum, Evaluator};
use crate::overflow::{Place, PlanExpr, Warnings};
use crate::plan::{ColumnRef, Item, Logic, Part, Plan, Value};
use crate::result;
use crate::template::ttl_of;
use cql_value::error::{At, Error};
use cql_value::integer;
use protocol::Blob;
use std::borrow::Cow;

/// The values that a transaction needs. Those of branches that are not taken are never computed, so they cannot fail.
pub(super) struct Decided<'p> {
    logic: &'p Logic,
    /// Whether the plan's own conditions hold. If not, no write applies.
    is_applied: bool,
    is_taken: Vec<bool>,
    /// Whether a condition has its value only because `!=` is true for null.
    pub(super) relies_on_null_inequality: bool,
    /// Whether one has its value only because `!=` is false for two nulls.
    pub(super) relies_on_equal_nulls: bool,
    values: Vec<Option<Option<Vec<u8>>>>,
}

impl<'p> Decided<'p> {
    pub(super) fn of(
        plan: &Plan<'_>,
        logic: &'p Logic,
        slots: &Slots<'_>,
        is_applied: bool,
        wrapped: &mut Warnings,
    ) -> Result<Self, Error> {
        let inputs = inputs(&logic.inputs, slots);
        let inputs: Vec<Option<&[u8]>> = inputs.iter().map(Option::as_deref).collect();
        let mut evaluator = Evaluator::of_plan(slots.meter.left());
        let expr_at = |index: usize| PlanExpr { plan, inputs: &logic.inputs, expr: &logic.values[index] };
        let (mut is_taken, mut is_decided) = (Vec::<bool>::new(), vec![false; logic.branches.len()]);
        let mut relies_on_null_inequality = false;
        let mut relies_on_equal_nulls = false;
        for branch in &logic.branches {
            let mut holds = branch.parent.map_or(is_applied, |parent| is_taken[parent]) && !is_decided[branch.block];
            if let Some(condition) = branch.condition.filter(|_| holds) {
                // The copy has its own allowance, so that the warning cannot change the outcome.
                let mut other_rule = evaluator.clone();
                let value = evaluate(&mut evaluator, expr_at(condition), &inputs, None)?;
                holds = value.is_some_and(|value| *value == [1]);
                if std::mem::take(&mut evaluator.has_met_two_nulls) && !relies_on_equal_nulls {
                    let mut old_rule = other_rule.clone();
                    old_rule.nulls_differ = true;
                    relies_on_equal_nulls = old_rule.holds(&logic.values[condition], &inputs) != Ok(holds);
                }
                if std::mem::take(&mut evaluator.has_met_null_inequality) && !relies_on_null_inequality {
                    other_rule.excludes_null = true;
                    relies_on_null_inequality = other_rule.holds(&logic.values[condition], &inputs) != Ok(holds);
                }
            }
            is_decided[branch.block] |= holds;
            is_taken.push(holds);
        }
        let mut decided = Self {
            logic,
            is_applied,
            is_taken,
            relies_on_null_inequality,
            relies_on_equal_nulls,
            values: vec![None; logic.values.len()],
        };
        let mut needed = Vec::from_iter(logic.returned.iter().map(|index| (*index, None)));
        for (write, ttl) in decided.applying(&plan.steps.writes) {
            let table = &plan.tables[plan.steps.keys[write.key].table];
            for assigned in &write.assignments {
                if let Value::Computed(index) = assigned.value {
                    needed.push((index, Some(Place { table, column: Some(assigned.column) })));
                }
            }
            needed.extend(ttl.map(|index| (index, Some(Place { table, column: None }))));
        }
        for (index, target) in needed {
            if decided.values[index].is_none() {
                let value = evaluate(&mut evaluator, expr_at(index), &inputs, target)?;
                if let Some(Cow::Borrowed(value)) = value {
                    evaluator.charge(value.len()).map_err(|why| Error::invalid(At::NOWHERE, why))?;
                }
                decided.values[index] = Some(value.map(Cow::into_owned));
            }
        }
        wrapped.extend(evaluator.warnings);
        Ok(decided)
    }

    /// The numbers of the branches that are taken, from 1; `None` if there is no IF.
    pub(super) fn taken(&self) -> Option<Vec<usize>> {
        let numbers = (1..).zip(&self.is_taken).filter(|(_, is_taken)| **is_taken).map(|(number, _)| number);
        (!self.is_taken.is_empty()).then(|| numbers.collect())
    }

    /// The writes of the branches that are taken, each with the index of its computed TTL.
    fn applying<'w, W>(&self, writes: &'w [W]) -> impl Iterator<Item = (&'w W, Option<usize>)> {
        let statements = self.logic.statements.iter().flat_map(|of| std::iter::repeat_n(of, of.writes as usize));
        let applying = writes
            .iter()
            .zip(statements)
            .filter(|(_, of)| of.branch.map_or(self.is_applied, |branch| self.is_taken[branch]));
        applying.map(|(write, of)| (write, of.ttl))
    }

    fn value(&self, index: usize) -> Option<&[u8]> {
        self.values[index].as_ref()?.as_deref()
    }

    /// The plan with only the writes that apply, and with their values filled in.
    pub(super) fn resolve<'r>(&'r self, plan: &Plan<'r>) -> Result<Plan<'r>, Error> {
        let mut writes = Vec::new();
        for (write, ttl) in self.applying(&plan.steps.writes) {
            let mut write = write.clone();
            for assigned in &mut write.assignments {
                if let Value::Computed(index) = assigned.value {
                    assigned.value = self.value(index).map_or(Value::Null, |bytes| Value::Bytes(bytes.into()));
                }
            }
            if let Some(index) = ttl {
                write.ttl = ttl_of(self.value(index).map_or(0, integer), At::NOWHERE)?;
            }
            writes.push(write);
        }
        let mut resolved = plan.clone();
        (resolved.steps.writes, resolved.steps.logic) = (writes, None);
        Ok(resolved)
    }

    /// The result, if the transaction selects computed values.
    pub(super) fn result(&self, warnings: &[String]) -> Option<Result<Blob, Failure>> {
        let returned = Some(&self.logic.returned).filter(|returned| !returned.is_empty())?;
        let mut out = result::begin(warnings);
        result::put_rows_head(&mut out, returned.len(), 1);
        let put = returned.iter().try_for_each(|index| size::put_value(&mut out, self.value(*index)));
        Some(put.map(|()| result::blob(out)))
    }
}

/// Evaluates an expression under the rules of its tables. `target` receives the value: a column, or else the TTL of a write.
fn evaluate<'v>(
    evaluator: &mut Evaluator,
    of: PlanExpr<'v>,
    inputs: &[Option<&'v [u8]>],
    target: Option<Place<'_>>,
) -> Result<Datum<'v>, Error> {
    let checks = Checks { rule: of.rule(target), needs_operands: target.is_some() };
    let place = || match target {
        Some(Place { table, column: None }) => format!("the TTL for {}", table.name),
        Some(place) => place.to_string(),
        None => of.describe(),
    };
    evaluator.checked(of.expr, inputs, checks, place).map_err(|why| Error::invalid(At::NOWHERE, why))
}

/// The values of the inputs of expressions.
pub(super) fn inputs<'p>(inputs: &[(usize, Item<'_>)], slots: &Slots<'p>) -> Vec<Datum<'p>> {
    let value = |(read, item): &(usize, Item<'_>)| match item.column {
        Some(_) => returned::value(slots, *read, slots.rows(*read).next()?, item)
            .filter(|value| !slots.is_empty_value(*read, item.column, value)),
        None => (!slots.is_null(&ColumnRef { read: *read, column: None, part: Part::Whole }))
            .then_some(Cow::Borrowed(&[][..])),
    };
    inputs.iter().map(value).collect()
}
