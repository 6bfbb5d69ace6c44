//! Binds values to the keys that depend on references.

use super::{Filling, ItemUse, logic};
use crate::plan::Derived;
use cql_value::error::{At, Error};

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct DerivedUse {
    /// An index into the template's partitions.
    pub(crate) partition: usize,
    /// Each with the index of its read in the template.
    pub(crate) inputs: Vec<(usize, ItemUse)>,
    /// Without its key and inputs, and with markers in its expressions.
    pub(crate) plan: Derived,
}

impl DerivedUse {
    pub(super) fn fill(&self, filling: &Filling<'_>) -> Result<Derived, Error> {
        let mut derived = self.plan.clone();
        derived.key = filling.key_indices[self.partition][0];
        derived.inputs = logic::fill_inputs(&self.inputs, filling)?;
        let bounds = derived.bounds.iter_mut().map(|(_, bound)| bound);
        for expr in derived.partition.iter_mut().chain(&mut derived.prefix).chain(bounds) {
            *expr = expr.bind(filling.values, At::NOWHERE)?;
        }
        Ok(derived)
    }
}
