//! Overflows, and the rules of strict tables. The reference computes exact results, and then fits them into their type.

use super::{Run, Stop};
use crate::cql::table::Table;
use crate::cql::value::{Type, Value};
use cql_txn::ast::{Condition, ConditionTest, Term};

/// What an overflow does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Ignore,
    Warn,
    Fail,
    /// Arithmetic on null fails too, because its result would be written.
    FailOnNull,
}

impl Rule {
    pub(super) fn of(table: &Table) -> Self {
        if table.is_strict { Self::Fail } else { Self::Warn }
    }
}

pub(super) fn number(value: &Value) -> Result<i128, Stop> {
    match value {
        Value::Integer(number) => Ok((*number).into()),
        Value::Int(number) => Ok((*number).into()),
        _ => Err(Stop::Unsupported("arithmetic on this type")),
    }
}

impl Run<'_> {
    /// The low bits of `exact`, as a value of type `ty`.
    pub(super) fn fitted(&self, exact: i128, ty: &Type, rule: Rule) -> Result<Value, Stop> {
        let value = if *ty == Type::Int { Value::Int(exact as i32) } else { Value::Integer(exact as i64) };
        match rule {
            _ if number(&value)? == exact => {}
            Rule::Ignore => {}
            Rule::Warn => self.has_wrapped.set(true),
            Rule::Fail | Rule::FailOnNull => return Err(Stop::Strict),
        }
        Ok(value)
    }

    /// The strictest rule of the tables that `term` reads.
    pub(super) fn rule_of_term(&self, term: &Term) -> Rule {
        match term.as_reference().and_then(|reference| self.referred(&reference).ok()) {
            Some((_, table, _)) => Rule::of(&self.tables[*table]),
            None => term.children().into_iter().map(|inner| self.rule_of_term(inner)).max().unwrap_or(Rule::Warn),
        }
    }

    /// The rule for a term whose value is written to `table`.
    pub(super) fn rule_of_written(&self, term: &Term, table: usize) -> Rule {
        match self.rule_of_term(term).max(Rule::of(&self.tables[table])) {
            Rule::Fail => Rule::FailOnNull,
            rule => rule,
        }
    }

    /// A whole condition has one rule.
    pub(super) fn rule_of_condition(&self, condition: &Condition) -> Rule {
        if !self.checks_conditions {
            return Rule::Ignore;
        }
        match condition {
            Condition::All(parts) | Condition::Any(parts) => {
                parts.iter().map(|part| self.rule_of_condition(part)).max().unwrap_or(Rule::Warn)
            }
            Condition::Not(inner) => self.rule_of_condition(inner),
            Condition::Test(left, ConditionTest::Compare(_, right)) => {
                self.rule_of_term(left).max(self.rule_of_term(right))
            }
            Condition::Test(term, _) => self.rule_of_term(term),
        }
    }
}
