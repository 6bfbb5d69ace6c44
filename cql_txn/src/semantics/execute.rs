//! Executes a plan on the data that it read: first the conditions, then the writes. The result shows the state before
//! the writes.

use super::logic::Decided;
use super::meter::Meter;
use super::size::Failure;
use super::slots::Slots;
use super::{returned, writes};
use crate::overflow::Warnings;
use crate::plan::{ColumnRef, Part, Plan, Returning, Test};
use crate::result;
use crate::row::captured;
use cql_syntax::ast::Comparison;
use cql_value::Type;
use cql_value::error::{At, Error};
use protocol::{Bytes, Execution, Key, Timestamp};
use std::borrow::Cow;

// These two warnings are part of the results of stored plans. In a new plan, `!=` on a null decides nothing.
const NULL_INEQUALITY: &str = "a branch was chosen because != is true for null, where Cassandra has false; add IS NULL or \
                               IS NOT NULL to the condition, or set [cluster] null_inequality = \"cassandra\"";

const EQUAL_NULLS: &str = "a branch was chosen because != is false for two nulls, where release 0.4.0 had true; add IS NULL or \
                           IS NOT NULL to the condition";

/// Executes `plan`, whose body has this `version`. On an error the transaction is rejected and writes nothing.
pub(super) fn run(plan: &Plan<'_>, version: u8, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Failure> {
    let mut slots = Slots::open(plan, data, at)?;
    slots.meter = Meter::new(version & crate::PLAN_METERED != 0);
    let execution = run_on(plan, version, &slots, at, data, None, Warnings::default());
    // Values were missing from then on, so neither an outcome nor another error counts.
    slots.meter.check()?;
    execution
}

/// Checks a plan that has only the writes that apply.
pub(super) type WriteCheck<'c> = &'c dyn Fn(&Plan<'_>) -> Result<(), Error>;

/// Like [`run`], with reads that are made. Only the keys of `data` are used. `wrapped` has the overflows in those keys.
pub(super) fn run_on(
    plan: &Plan<'_>,
    version: u8,
    slots: &Slots<'_>,
    at: Timestamp,
    data: &[(Key, Bytes)],
    check: Option<WriteCheck<'_>>,
    mut wrapped: Warnings,
) -> Result<Execution, Failure> {
    let verdict = test_all(plan, slots)?;
    let is_applied = verdict != Verdict::Fails;
    let has_tests = !plan.steps.conditions.is_empty();
    let decided =
        plan.steps.logic.as_ref().map(|logic| Decided::of(plan, logic, slots, is_applied, &mut wrapped)).transpose()?;
    let resolved = decided.as_ref().map(|decided| decided.resolve(plan)).transpose()?;
    let plan = resolved.as_ref().unwrap_or(plan);

    if let Some(check) = check.filter(|_| is_applied) {
        check(plan)?;
    }
    let (writes, mut warnings) =
        if is_applied { writes::build(plan, slots, at, &mut wrapped)? } else { Default::default() };
    warnings.append(&mut wrapped.0);
    // Earlier releases execute only plans without this flag, and report neither the branches nor this
    // warning. A statement with its own IF returns
    // `[applied]`, and agrees with Cassandra on null.
    let reports_branches = version & crate::PLAN_LARGE != 0
        && !matches!(plan.steps.returning, Returning::Applied { .. } | Returning::Conditional { .. });
    if reports_branches
        && (verdict == Verdict::HoldsByNull
            || decided.as_ref().is_some_and(|decided| decided.relies_on_null_inequality))
    {
        warnings.push(NULL_INEQUALITY.to_owned());
    } else if reports_branches && decided.as_ref().is_some_and(|decided| decided.relies_on_equal_nulls) {
        warnings.push(EQUAL_NULLS.to_owned());
    }
    let stored =
        |write: Vec<u8>| if version & crate::PLAN_CAPTURED == 0 { write.into() } else { captured::wrap(&write) };
    let writes = writes.into_iter().map(|(key, write)| (data[key].0.clone(), stored(write))).collect();
    let computed = decided.as_ref().and_then(|decided| decided.result(&warnings));
    let mut result = computed.unwrap_or_else(|| returned::result(plan, slots, is_applied, &warnings))?;
    if reports_branches && has_tests {
        // The tests of a plan stand for one IF without ELSE.
        result = result::with_branches(result, if is_applied { &[1] } else { &[] });
    } else if reports_branches && let Some(taken) = decided.as_ref().and_then(Decided::taken) {
        result = result::with_branches(result, &taken);
    }
    Ok(Execution { writes, result })
}

/// The result of some conditions, in the order in which one decides that of all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Verdict {
    Fails,
    /// The conditions hold because `!=` is true for null.
    HoldsByNull,
    Holds,
}

pub(super) fn all_hold(plan: &Plan<'_>, slots: &Slots<'_>) -> Result<bool, Error> {
    Ok(test_all(plan, slots)? != Verdict::Fails)
}

/// Evaluates the conditions in order, up to the first that fails.
fn test_all(plan: &Plan<'_>, slots: &Slots<'_>) -> Result<Verdict, Error> {
    let mut verdict = Verdict::Holds;
    for (at, test) in &plan.steps.conditions {
        if matches!(plan.steps.returning, Returning::Conditional { .. }) && has_negative_index(slots, at) {
            return Err(Error::invalid(At::NOWHERE, "a list index in an IF condition must not be negative"));
        }
        verdict = verdict.min(verdict_of(slots, at, test));
        if verdict == Verdict::Fails {
            break;
        }
    }
    Ok(verdict)
}

/// Whether `at` has a negative index into a list that is not null.
fn has_negative_index(slots: &Slots<'_>, at: &ColumnRef<'_>) -> bool {
    let (Some(column), Part::Element(index)) = (at.column, &at.part) else { return false };
    matches!(slots.type_of(at.read, column).unfrozen(), Type::List(_))
        && index.first().is_some_and(|sign| *sign >= 0x80)
        && !slots.is_null(&ColumnRef { part: Part::Whole, ..*at })
}

/// Evaluates one condition. A comparison with a null column is false, except that `!=` is true.
fn verdict_of(slots: &Slots<'_>, at: &ColumnRef<'_>, test: &Test<'_>) -> Verdict {
    let holds = match test {
        Test::Null => slots.is_null(at),
        Test::NotNull => !slots.is_null(at),
        Test::AnyValue => slots.has_any_value(at.read),
        Test::In(values) => is_one_of(slots, at, values),
        Test::Contains(value) => contains(slots, at, value, false),
        Test::ContainsKey(value) => contains(slots, at, value, true),
        Test::Compare(comparison, right) => match (slots.value(at), slots.type_of_part(at)) {
            (Some(left), Some(ty)) => comparison.holds(ty.compare(&left, right)),
            _ if *comparison == Comparison::Ne => return Verdict::HoldsByNull,
            _ => false,
        },
    };
    if holds { Verdict::Holds } else { Verdict::Fails }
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
