//! Binds values to the branches and expressions of a transaction.

use super::{Filling, ItemUse};
use crate::plan::{Item, Logic, Part};
use cql_value::error::{At, Error};

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct LogicUse {
    /// Each with the index of its read in the template.
    pub(crate) inputs: Vec<(usize, ItemUse)>,
    /// Without inputs and numbers of writes, and with markers in its expressions.
    pub(crate) plan: Logic,
}

impl LogicUse {
    /// `statements` has the index of the statement for each write. Returns `None` if the plan needs no logic.
    pub(super) fn fill(&self, filling: &Filling<'_>, statements: &[usize]) -> Result<Option<Logic>, Error> {
        if self.plan.values.is_empty() {
            return Ok(None);
        }
        let mut logic = self.plan.clone();
        for value in &mut logic.values {
            *value = value.bind(filling.values, At::NOWHERE)?;
        }
        logic.inputs = fill_inputs(&self.inputs, filling)?;
        statements.iter().for_each(|statement| logic.statements[*statement].writes += 1);
        Ok(Some(logic))
    }

    pub(super) fn without_writes(&self) -> Self {
        let plan = Logic { branches: Vec::new(), statements: Vec::new(), ..self.plan.clone() };
        if plan.returned.is_empty() { Self::default() } else { Self { inputs: self.inputs.clone(), plan } }
    }
}

pub(super) fn fill_inputs(
    inputs: &[(usize, ItemUse)],
    filling: &Filling<'_>,
) -> Result<Vec<(usize, Item<'static>)>, Error> {
    let mut filled = Vec::with_capacity(inputs.len());
    for (read, ItemUse { function, column, part, at }) in inputs {
        let part = match part.fill(filling, *at)? {
            Part::Whole => Part::Whole,
            Part::Element(key) => Part::Element(key.into_owned().into()),
            Part::Field(number) => Part::Field(number),
        };
        filled.push((filling.first_reads[*read], Item { function: *function, column: *column, part }));
    }
    Ok(filled)
}
