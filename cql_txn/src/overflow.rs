//! What happens to a number that does not fit its type, and to arithmetic on null: the rules of strict tables.
//!
//! Each table has its own rule, so a statement means the same alone, in a batch and in a transaction. An assignment
//! follows the table that it writes. An expression is strict if it reads from a strict table or writes to one.
//!
//! The rules and the texts decide the outcome of a transaction, so they are part of the plan format. No text has a value,
//! because the client may lack the permission to read it.

use crate::expr::Expr;
use crate::plan::{Item, Op, Plan, PlanColumn, PlanTable};
use cql_syntax::ast::Operator;
use cql_value::error::{At, Error};
use cql_value::overflow::in_calculation;
use cql_value::{Type, add};
use std::fmt;

/// The start of the error and of the warning.
const PREFIX: &str = "overflow in ";

/// The most warnings about overflows in one result.
const WARNINGS_MAX: usize = 8;

/// The rule of a table, from the most lenient.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[repr(u8)]
pub(crate) enum OnOverflow {
    /// The value wraps in silence.
    #[default]
    Wrap = 0,
    /// The value wraps, and the client gets a warning.
    Warn = 1,
    /// The statement fails. So it does for arithmetic on null whose result would be written.
    Fail = 2,
}

/// A result that does not fit its type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Overflow {
    /// The operator or function, as CQL spells it.
    pub(crate) operation: &'static str,
    pub(crate) ty: Type,
}

/// The warnings about overflows, each once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Warnings(pub(crate) Vec<String>);

impl Warnings {
    /// Applies `rule` to an overflow in the column or expression `place`. The message of a failure is the error.
    #[cold]
    pub(crate) fn report(&mut self, rule: OnOverflow, place: &str, overflow: &Overflow) -> Result<(), String> {
        let Overflow { operation, ty } = overflow;
        let cause = format!("{PREFIX}{place}: the result of {operation} does not fit type {}", ty.cql_name());
        match rule {
            OnOverflow::Wrap => {}
            OnOverflow::Warn => {
                self.add(format!("{cause}, and was wrapped or clamped; use a wider type, or a strict table"))
            }
            OnOverflow::Fail => return Err(format!("{cause}, which is an error with a strict table")),
        }
        Ok(())
    }

    pub(crate) fn extend(&mut self, other: Self) {
        for warning in other.0 {
            self.add(warning);
        }
    }

    fn add(&mut self, warning: String) {
        if self.0.len() < WARNINGS_MAX && !self.0.contains(&warning) {
            self.0.push(warning);
        }
    }
}

/// The result of `+=` or `-=` on the `old` value of a number or text, under the rule of its table.
pub(crate) fn increment(
    table: &PlanTable<'_>,
    column: &PlanColumn<'_>,
    op: Op,
    old: &[u8],
    operand: &[u8],
    warnings: &mut Warnings,
) -> Result<Vec<u8>, Error> {
    let place = || format!("{}.{}", table.name, column.name);
    let operator = if op == Op::Subtract { Operator::Subtract } else { Operator::Add };
    if in_calculation(operator, &column.ty, old, operand) {
        let overflow = Overflow { operation: op.sign(), ty: column.ty.clone() };
        warnings.report(table.on_overflow, &place(), &overflow).map_err(|why| Error::invalid(At::NOWHERE, why))?;
    }
    add(&column.ty, old, operand, op == Op::Subtract)
        .map_err(|why| Error::invalid(At::NOWHERE, format!("{}: {why}", place())))
}

/// Whether a strict statement has failed with `error` because of an overflow.
pub(crate) fn has_caused(error: &Error) -> bool {
    error.message.starts_with(PREFIX)
}

/// The message for an operand that is null.
pub(crate) fn null_operand(place: &str, operation: &str) -> String {
    format!(
        "arithmetic on null in {place}: an operand of {operation} is null or its row does not exist, which is an error with a strict table"
    )
}

/// The error for arithmetic on a row or value that does not exist.
pub(crate) fn missing_value(place: &str, operation: &str) -> Error {
    let message = format!(
        "arithmetic on null in {place}: {operation} finds no row or no value, which is an error with a strict table; \
         insert the value first, or test it with IF"
    );
    Error::invalid(At::NOWHERE, message)
}

/// A table of a plan, and one of its columns.
#[derive(Clone, Copy)]
pub(crate) struct Place<'p> {
    pub(crate) table: &'p PlanTable<'p>,
    pub(crate) column: Option<usize>,
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.column {
            Some(column) => write!(f, "{}.{}", self.table.name, self.table.columns[column].name),
            None => write!(f, "{}", self.table.name),
        }
    }
}

/// An expression of a plan, with the inputs that it may use.
#[derive(Clone, Copy)]
pub(crate) struct PlanExpr<'p> {
    pub(crate) plan: &'p Plan<'p>,
    pub(crate) inputs: &'p [(usize, Item<'static>)],
    pub(crate) expr: &'p Expr,
}

impl<'p> PlanExpr<'p> {
    /// The rule for the expression, if its value goes to `target`.
    pub(crate) fn rule(self, target: Option<Place<'_>>) -> OnOverflow {
        let rules = || self.plan.tables.iter().map(|table| table.on_overflow);
        let is_strict = |place: Place<'_>| place.table.on_overflow == OnOverflow::Fail;
        let reads_strict = || self.expr.has(&|expr| self.input(expr).is_some_and(is_strict));
        if rules().any(|rule| rule == OnOverflow::Fail) && (target.is_some_and(is_strict) || reads_strict()) {
            return OnOverflow::Fail;
        }
        // The tables that are not strict all have the same rule.
        rules().min().unwrap_or_default()
    }

    /// Names an expression that is assigned to no column by the first column that it reads.
    pub(crate) fn describe(self) -> String {
        match self.first_column(self.expr) {
            Some(place) => format!("an expression on {place}"),
            None => "an expression".to_owned(),
        }
    }

    fn first_column(self, expr: &Expr) -> Option<Place<'p>> {
        match expr {
            Expr::Call(_, arguments) => arguments.iter().find_map(|inner| self.first_column(inner)),
            _ => self.input(expr).filter(|place| place.column.is_some()),
        }
    }

    fn input(self, expr: &Expr) -> Option<Place<'p>> {
        let Expr::Input(index) = expr else { return None };
        let (read, item) = self.inputs.get(*index)?;
        let Plan { tables, steps } = self.plan;
        Some(Place { table: &tables[steps.keys[steps.reads[*read].key].table], column: item.column })
    }
}
