//! Typed expressions: operators and functions over constants, bind markers and the values of a row.
//!
//! Terms are evaluated when values are bound, and selectors by the coordinator after it has read the rows. Only the
//! expressions on the references of a transaction are part of its plan.

mod checks;
pub(crate) mod cost;
mod function;
mod interrupt;
mod time;
mod units;

pub(crate) use function::{Builtin, Math};
pub use interrupt::Interrupt;
pub use time::Moment;
pub(crate) use time::TimeFunction;
pub(crate) use units::Quantity;

use crate::overflow::{OnOverflow, Overflow, Warnings, null_operand};
use crate::template::{Source, Value};
use cql_syntax::ast::Comparison;
use cql_value::Type;
use cql_value::error::{At, Class, Error};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The most bytes that the functions of one row, or of one statement's terms, may produce in all.
const PRODUCED_MAX: usize = 32 << 20;

/// The most [work](cost) of the functions of one row, or of one statement's terms.
const ROW_WORK_MAX: u64 = 250_000_000;

/// The most work of the functions on the rows of one read. No driver waits that long by default.
const READ_WORK_MAX: u64 = 20_000_000_000;

/// The names of the variants are part of the plan format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Expr {
    /// `None` is null.
    Constant(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
    /// A bound value, which [`Self::bind`] replaces.
    #[serde(skip)]
    Marker(usize, Type),
    /// The value with this index among those that the caller supplies.
    Input(usize),
    Call(Builtin, Vec<Self>),
}

/// A value that may be null.
pub(crate) type Datum<'v> = Option<Cow<'v, [u8]>>;

/// The state of an evaluation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Evaluator {
    pub(crate) interrupt: Option<Interrupt>,
    moment: Option<Moment>,
    /// Counts the calls of time functions, which keeps their UUIDs distinct.
    calls: u64,
    produced: usize,
    row_work: Work,
    read_work: Work,
    /// Whether the results are part of a transaction's outcome, and so cannot change.
    is_replicated: bool,
    /// The class of the last error, unless that is Invalid.
    failure: Option<Box<Class>>,
    /// Whether `!=` has met a null, and whether it is then false.
    pub(crate) has_met_null_inequality: bool,
    pub(crate) excludes_null: bool,
    /// Whether [`Builtin::Differs`] has met two nulls, and whether it is then true.
    pub(crate) has_met_two_nulls: bool,
    pub(crate) nulls_differ: bool,
    /// Set only during [`Self::checked`].
    checks: Checks,
    /// The first fault of the expression that is being checked.
    fault: Option<Box<Fault>>,
    pub(crate) warnings: Warnings,
}

/// What [`Evaluator::checked`] looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Checks {
    pub(crate) rule: OnOverflow,
    /// Whether a strict rule also forbids arithmetic on null. It does unless the client or a condition sees the null.
    pub(crate) needs_operands: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Fault {
    Overflow(Overflow),
    /// An operand of this operation is null.
    Null(&'static str),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Work {
    done: u64,
    most: u64,
}

impl From<Source> for Expr {
    fn from(source: Source) -> Self {
        match source {
            Source::Null => Self::Constant(None),
            Source::Derived(expr) => *expr,
            Source::Bytes(bytes) => Self::Constant(Some(bytes)),
            Source::Marker { index, ty } => Self::Marker(index, ty),
            Source::Composite { ty, parts } => {
                Self::Call(Builtin::Build(ty), parts.into_iter().map(Self::from).collect())
            }
        }
    }
}

impl Expr {
    /// Whether `wanted` holds for this expression or for one inside it.
    pub(crate) fn has(&self, wanted: &impl Fn(&Self) -> bool) -> bool {
        wanted(self) || matches!(self, Self::Call(_, arguments) if arguments.iter().any(|inner| inner.has(wanted)))
    }

    pub(crate) fn has_input(&self) -> bool {
        self.has(&|expr| matches!(expr, Self::Input(_)))
    }

    /// Replaces the markers by their values. Fails if one is unset or invalid for its type.
    pub(crate) fn bind(&self, values: &[Value<'_>], at: At) -> Result<Self, Error> {
        Ok(match self {
            Self::Marker(index, ty) => {
                Self::Constant(Source::Marker { index: *index, ty: ty.clone() }.bytes(values, at)?)
            }
            Self::Call(function, arguments) => Self::Call(
                function.clone(),
                arguments.iter().map(|inner| inner.bind(values, at)).collect::<Result<_, _>>()?,
            ),
            other => other.clone(),
        })
    }
}

impl Evaluator {
    /// `moment` determines the results of functions such as `now()`.
    pub(crate) fn new(moment: Option<&Moment>) -> Self {
        let [row_work, read_work] = [ROW_WORK_MAX, READ_WORK_MAX].map(|most| Work { done: 0, most });
        Self {
            interrupt: None,
            moment: moment.copied(),
            calls: 0,
            produced: 0,
            row_work,
            read_work,
            is_replicated: false,
            failure: None,
            has_met_null_inequality: false,
            excludes_null: false,
            has_met_two_nulls: false,
            nulls_differ: false,
            checks: Checks::default(),
            fault: None,
            warnings: Warnings::default(),
        }
    }

    /// For the expressions of a plan, which may do `work_max` of work.
    pub(crate) fn of_plan(work_max: u64) -> Self {
        let [row_work, read_work] = [work_max, u64::MAX].map(|most| Work { done: 0, most });
        Self { row_work, read_work, is_replicated: true, ..Self::new(None) }
    }

    /// The error for the client after [`Self::value`] has failed with `why`.
    pub(crate) fn error(&mut self, at: At, why: String) -> Error {
        Error::new(self.failure.take().map_or(Class::Invalid, |class| *class), at, why)
    }

    /// Starts a row, which gets its own allowances of bytes and work.
    pub(crate) fn next_row(&mut self) {
        self.produced = 0;
        self.row_work.done = 0;
    }

    /// Starts on the rows of another read.
    pub(crate) fn next_read(&mut self) {
        self.read_work.done = 0;
    }

    /// Counts work before it is done.
    pub(crate) fn spend(&mut self, work: u64) -> Result<(), String> {
        if self.interrupt.as_ref().is_some_and(Interrupt::is_raised) {
            return Err("the evaluation was interrupted".to_owned());
        }
        self.row_work.done = self.row_work.done.saturating_add(work);
        self.read_work.done = self.read_work.done.saturating_add(work);
        let Work { done, most } = self.row_work;
        if done > most {
            return Err(format!(
                "the expressions of one row or statement need at least {done} units of work, more than {most}; \
                 use fewer functions or shorter values"
            ));
        }
        let Work { done, most } = self.read_work;
        if done > most {
            return Err(format!("the expressions need more than {most} units of work for one page; use smaller pages"));
        }
        Ok(())
    }

    /// Like [`Self::value`], but an overflow fails or adds a warning, in which `place` names the expression.
    pub(crate) fn checked<'v>(
        &mut self,
        expr: &'v Expr,
        inputs: &[Option<&'v [u8]>],
        checks: Checks,
        place: impl FnOnce() -> String,
    ) -> Result<Datum<'v>, String> {
        self.checks = checks;
        let value = self.value(expr, inputs);
        self.checks = Checks::default();
        let Some(fault) = self.fault.take() else { return value };
        // A strict fault comes before any error that its wrong value has caused.
        let reported = match *fault {
            Fault::Overflow(overflow) => self.warnings.report(checks.rule, &place(), &overflow),
            Fault::Null(operation) => Err(null_operand(&place(), operation)),
        };
        reported.inspect_err(|_| self.failure = None).and(value)
    }

    fn find_fault(&self, function: &Builtin, arguments: &[Option<&[u8]>], is_null: bool) -> Option<Fault> {
        if !is_null {
            return function.overflow(arguments).map(Fault::Overflow);
        }
        // Like an assignment of a reference, a conversion only passes a null on.
        let is_error = self.checks.rule == OnOverflow::Fail
            && self.checks.needs_operands
            && !matches!(function, Builtin::Convert(..));
        function.operation().filter(|_| is_error).map(Fault::Null)
    }

    /// Evaluates a bound expression, in which integers wrap.
    pub(crate) fn value<'v>(&mut self, expr: &'v Expr, inputs: &[Option<&'v [u8]>]) -> Result<Datum<'v>, String> {
        let (function, arguments) = match expr {
            Expr::Constant(value) => return Ok(value.as_deref().map(Cow::Borrowed)),
            Expr::Input(index) => return Ok(inputs.get(*index).copied().flatten().map(Cow::Borrowed)),
            Expr::Marker(..) => return Err("internal error: an expression was not bound".to_owned()),
            Expr::Call(function, arguments) => (function, arguments),
        };
        if let Builtin::All | Builtin::Any = function {
            let decisive = *function == Builtin::Any;
            for argument in arguments {
                if self.holds(argument, inputs)? == decisive {
                    return Ok(Some(vec![u8::from(decisive)].into()));
                }
            }
            return Ok(Some(vec![u8::from(!decisive)].into()));
        }
        let values = arguments.iter().map(|inner| self.value(inner, inputs)).collect::<Result<Vec<_>, _>>()?;
        if let Builtin::Build(_) = function {
            self.charge(values.iter().flatten().map(|value| value.len()).sum())?;
        }
        let values: Vec<Option<&[u8]>> = values.iter().map(Option::as_deref).collect();
        self.spend(function.cost(values.iter().flatten().map(|value| value.len() as u64).sum()))?;
        self.calls += u64::from(matches!(function, Builtin::Time(_)));
        if matches!(function, Builtin::Differs(_)) && values == [None, None] {
            self.has_met_two_nulls = true;
            if self.nulls_differ {
                return Ok(Some(vec![1].into()));
            }
        } else if matches!(function, Builtin::Compare(Comparison::Ne, _) | Builtin::Differs(_))
            && values.contains(&None)
        {
            self.has_met_null_inequality = true;
            if self.excludes_null {
                return Ok(Some(vec![0].into()));
            }
        }
        let value = match function.of_empty(&values, self.is_replicated) {
            Some(value) => value,
            None => function.apply(&values, self.moment.as_ref(), self.calls).inspect_err(|_| {
                self.failure = function.failure().map(Box::new);
            })?,
        };
        if self.checks.rule != OnOverflow::Wrap && self.fault.is_none() {
            self.fault = self.find_fault(function, &values, value.is_none()).map(Box::new);
        }
        self.charge(value.as_ref().map_or(0, Vec::len))?;
        Ok(value.map(Cow::Owned))
    }

    /// Evaluates a condition.
    pub(crate) fn holds<'v>(&mut self, expr: &'v Expr, inputs: &[Option<&'v [u8]>]) -> Result<bool, String> {
        Ok(self.value(expr, inputs)?.is_some_and(|value| *value == [1]))
    }

    /// Counts bytes against the allowance.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.produced += bytes;
        if self.produced > PRODUCED_MAX {
            return Err(format!("the expressions produce more than {PRODUCED_MAX} bytes"));
        }
        Ok(())
    }
}
