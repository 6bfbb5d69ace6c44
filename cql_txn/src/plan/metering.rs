//! Decides whether the work of a plan is limited.
//!
//! A plan that uses stored values only a few times takes time in proportion to what it reads. One that uses them
//! thousands of times could hold every coordinator that executes it for minutes. Its body is marked with
//! [`crate::PLAN_METERED`], and every node then stops it after the same amount of work.

use super::{Assigned, Returning, Steps, Value};
use crate::expr::Expr;

/// The most uses of stored values in a plan that is not metered.
const USES_MAX: usize = 32;

impl Steps<'_> {
    /// The version of the body with which Accord runs the plan.
    pub(crate) fn replicated_version(&self) -> u8 {
        self.version() | crate::PLAN_LARGE | if self.needs_metering() { crate::PLAN_METERED } else { 0 }
    }

    pub(crate) fn needs_metering(&self) -> bool {
        self.uses() > USES_MAX
    }

    /// How often the plan uses a stored value.
    pub(crate) fn uses(&self) -> usize {
        let returned = match &self.returning {
            Returning::Rows { items, filters, .. } => {
                items.len() + filters.iter().map(|filter| filter.values.len().max(1)).sum::<usize>()
            }
            Returning::References(references) => references.len(),
            // These name each column once.
            Returning::Nothing | Returning::Applied { .. } | Returning::Conditional { .. } => 0,
        };
        let uses_stored = |of: &&Assigned<'_>| of.read.is_some() || matches!(of.value, Value::Reference(_));
        let assigned = self.writes.iter().flat_map(|write| &write.assignments).filter(uses_stored).count();
        let computed: usize = self.logic.iter().flat_map(|logic| &logic.values).map(Expr::input_count).sum();
        returned + self.conditions.len() + assigned + computed
    }
}
