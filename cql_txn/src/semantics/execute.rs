//! Executes a plan on the data that it read: first the conditions, then the writes. The result shows the state before
//! the writes.

use super::logic::Decided;
use super::meter::Meter;
use super::size::Failure;
use super::slots::Slots;
use super::{returned, writes};
use crate::ast::Comparison;
use crate::error::{At, Error};
use crate::plan::{ColumnRef, Part, Plan, Returning, Test};
use crate::value::Type;
use protocol::{Bytes, Execution, Key, Timestamp};
use std::borrow::Cow;

/// Executes `plan`. On an error the transaction is rejected and writes nothing.
pub(super) fn run(plan: &Plan<'_>, meter: Meter, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Failure> {
    let mut slots = Slots::open(plan, data, at)?;
    slots.meter = meter;
    let execution = run_on(plan, &slots, at, data);
    // Values were missing from then on, so neither an outcome nor another error counts.
    slots.meter.check()?;
    execution
}

fn run_on(plan: &Plan<'_>, slots: &Slots<'_>, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Failure> {
    let is_applied = all_hold(plan, slots)?;
    let decided = plan.steps.logic.as_ref().map(|logic| Decided::of(plan, logic, slots, is_applied)).transpose()?;
    let resolved = decided.as_ref().map(|decided| decided.resolve(plan)).transpose()?;
    let plan = resolved.as_ref().unwrap_or(plan);

    let (writes, warnings) = if is_applied { writes::build(plan, slots, at)? } else { Default::default() };
    let writes = writes.into_iter().map(|(key, write)| (data[key].0.clone(), write.into())).collect();
    let computed = decided.as_ref().and_then(|decided| decided.result(&warnings));
    let result = computed.unwrap_or_else(|| returned::result(plan, slots, is_applied, &warnings))?;
    Ok(Execution { writes, result })
}

/// Evaluates the conditions in order, up to the first that fails.
pub(super) fn all_hold(plan: &Plan<'_>, slots: &Slots<'_>) -> Result<bool, Error> {
    for (at, test) in &plan.steps.conditions {
        if matches!(plan.steps.returning, Returning::Conditional { .. }) && has_negative_index(slots, at) {
            return Err(Error::invalid(At::NOWHERE, "a list index in an IF condition must not be negative"));
        }
        if !holds(slots, at, test) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether `at` has a negative index into a list that is not null.
fn has_negative_index(slots: &Slots<'_>, at: &ColumnRef<'_>) -> bool {
    let (Some(column), Part::Element(index)) = (at.column, &at.part) else { return false };
    matches!(slots.type_of(at.read, column).unfrozen(), Type::List(_))
        && index.first().is_some_and(|sign| *sign >= 0x80)
        && !slots.is_null(&ColumnRef { part: Part::Whole, ..*at })
}

/// Evaluates one condition. A comparison with a null column is false, except that `!=` is true.
fn holds(slots: &Slots<'_>, at: &ColumnRef<'_>, test: &Test<'_>) -> bool {
    let (comparison, right) = match test {
        Test::Null => return slots.is_null(at),
        Test::NotNull => return !slots.is_null(at),
        Test::AnyValue => return slots.has_any_value(at.read),
        Test::Compare(comparison, right) => (*comparison, right),
        Test::In(values) => return is_one_of(slots, at, values),
        Test::Contains(value) => return contains(slots, at, value, false),
        Test::ContainsKey(value) => return contains(slots, at, value, true),
    };
    let (Some(left), Some(ty)) = (slots.value(at), slots.type_of_part(at)) else { return comparison == Comparison::Ne };
    comparison.holds(ty.compare(&left, right))
}

fn is_one_of(slots: &Slots<'_>, at: &ColumnRef<'_>, values: &[Option<Cow<'_, [u8]>>]) -> bool {
    let (Some(left), Some(ty)) = (slots.value(at), slots.type_of_part(at)) else {
        return values.iter().any(Option::is_none);
    };
    values.iter().flatten().any(|right| ty.compare(&left, right).is_eq())
}

fn contains(slots: &Slots<'_>, at: &ColumnRef<'_>, value: &[u8], is_key: bool) -> bool {
    let (Some(collection), Some(ty)) = (slots.value(at), slots.type_of_part(at)) else { return false };
    ty.contains(&collection, value, is_key)
}
