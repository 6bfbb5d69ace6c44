//! Evaluates the branches and expressions of a transaction, which leaves a plan with plain writes.

use super::returned;
use super::size::{self, Failure};
use super::slots::Slots;
use crate::expr::{Datum, Evaluator};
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
    values: Vec<Option<Option<Vec<u8>>>>,
}

impl<'p> Decided<'p> {
    pub(super) fn of(plan: &Plan<'_>, logic: &'p Logic, slots: &Slots<'_>, is_applied: bool) -> Result<Self, Error> {
        let inputs = inputs(&logic.inputs, slots);
        let inputs: Vec<Option<&[u8]>> = inputs.iter().map(Option::as_deref).collect();
        let mut evaluator = Evaluator::of_plan(slots.meter.left());
        let failed = |why| Error::invalid(At::NOWHERE, why);
        let (mut is_taken, mut is_decided) = (Vec::<bool>::new(), vec![false; logic.branches.len()]);
        let mut relies_on_null_inequality = false;
        for branch in &logic.branches {
            let mut holds = branch.parent.map_or(is_applied, |parent| is_taken[parent]) && !is_decided[branch.block];
            if let Some(condition) = branch.condition.filter(|_| holds) {
                // The copy has its own allowance, so that the warning cannot change the outcome.
                let mut other_rule = evaluator.clone();
                holds = evaluator.holds(&logic.values[condition], &inputs).map_err(failed)?;
                if std::mem::take(&mut evaluator.has_met_null_inequality) && !relies_on_null_inequality {
                    other_rule.excludes_null = true;
                    relies_on_null_inequality = other_rule.holds(&logic.values[condition], &inputs) != Ok(holds);
                }
            }
            is_decided[branch.block] |= holds;
            is_taken.push(holds);
        }
        let mut decided =
            Self { logic, is_applied, is_taken, relies_on_null_inequality, values: vec![None; logic.values.len()] };
        let mut needed = logic.returned.clone();
        for (write, ttl) in decided.applying(&plan.steps.writes) {
            let computed = write
                .assignments
                .iter()
                .filter_map(|of| if let Value::Computed(index) = of.value { Some(index) } else { None });
            needed.extend(computed.chain(ttl));
        }
        for index in needed {
            if decided.values[index].is_none() {
                let value = evaluator.value(&logic.values[index], &inputs).map_err(failed)?;
                if let Some(Cow::Borrowed(value)) = value {
                    evaluator.charge(value.len()).map_err(failed)?;
                }
                decided.values[index] = Some(value.map(Cow::into_owned));
            }
        }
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
