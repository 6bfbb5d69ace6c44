//! Constraints as a plan carries them, and their enforcement on the writes that apply.
//!
//! The rules and the error texts decide the outcome of a transaction, so they are part of the plan format.

use crate::plan::{Assigned, Op, Plan, PlanColumn, PlanTable, PlanWrite, Value, WriteKind};
use cql_syntax::ast::Comparison;
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::{Type, partition_component};
use regex_lite::{Regex, RegexBuilder};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;

/// The most bytes of a compiled pattern, and of a value that is matched against one. The time is their product.
const PATTERN_BYTES_MAX: usize = 64 << 10;
const MATCHED_BYTES_MAX: usize = 64 << 10;

/// One constraint of a column of a table that the plan writes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Check {
    /// An index into the plan's tables.
    pub(crate) table: usize,
    /// The id of the column, which the plan need not use.
    pub(crate) column: u16,
    pub(crate) is_static: bool,
    pub(crate) name: String,
    /// The constraint in CQL.
    pub(crate) text: String,
    pub(crate) rule: Rule,
    /// From cluster version 7 on, only NOT NULL forbids null.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allows_null: bool,
}

/// The pattern of a [`Rule::Matches`], once it is needed.
pub(crate) type Pattern = OnceCell<Option<Regex>>;

/// A value without bytes fails every rule but [`Self::NotNull`], which accepts an empty text or blob.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Rule {
    NotNull,
    Json,
    Compare(Comparison, #[serde(with = "serde_bytes")] Vec<u8>),
    /// In UTF-16 code units.
    Characters(Comparison, u32),
    Bytes(Comparison, u32),
    /// The pattern, and whether the whole text must match it or must not.
    Matches(String, bool),
}

/// Compiles a pattern that must match a whole text.
pub(crate) fn compile(pattern: &str) -> Result<Regex, regex_lite::Error> {
    // The pattern is compiled alone first, so that it cannot close the group around it.
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
    build(pattern).and_then(|_| build(&format!(r"\A(?:{pattern})\z")))
}

/// Enforces the constraints of one plan.
pub(crate) struct Checker<'p> {
    plan: &'p Plan<'p>,
    checks: &'p [Check],
    /// One for each check.
    patterns: Vec<Pattern>,
}

impl<'p> Checker<'p> {
    pub(crate) fn of(plan: &'p Plan<'p>) -> Self {
        let checks = plan.steps.header.as_ref().map_or(&[][..], |header| &header.checks);
        Self { plan, checks, patterns: vec![OnceCell::new(); checks.len()] }
    }

    /// Checks the key of `write`, and that it gives a value to each column that needs one. A deletion needs neither, so
    /// a row from before a constraint can be deleted.
    pub(crate) fn row(&self, write: &PlanWrite<'_>) -> Result<(), Error> {
        if self.checks.is_empty() || write.kind != WriteKind::Insert && write.assignments.iter().all(adds_nothing) {
            return Ok(());
        }
        let key = &self.plan.steps.keys[write.key];
        let table = &self.plan.tables[key.table];
        let (partition, rest) = table.columns.split_at(table.partition_count);
        for (position, column) in partition.iter().enumerate() {
            self.value(write.key, column, partition_component(&key.partition, position, partition.len()).as_deref())?;
        }
        let is_static = write.clustering.is_empty() && table.clustering_count > 0;
        let mut from = Reader(&write.clustering);
        for column in rest[..table.clustering_count].iter().filter(|_| !is_static) {
            self.value(write.key, column, column.ty.take_ordered(&mut from, column.descending).as_deref())?;
        }
        let is_assigned = |id: u16| write.assignments.iter().any(|of| table.columns[of.column].id == id);
        let mut required = self.checks.iter().filter(|check| check.table == key.table && check.rule == Rule::NotNull);
        match required.find(|check| check.is_static == is_static && !is_assigned(check.column)) {
            Some(check) => Err(violation(table, check, "needs a value in every INSERT and UPDATE")),
            None => Ok(()),
        }
    }

    /// The error for a row that is left without a value in `column`; `None` unless that has NOT NULL.
    pub(crate) fn lack_of(&self, key: usize, column: &PlanColumn<'_>) -> Option<Error> {
        let index = self.plan.steps.keys[key].table;
        let (check, _) = self.checks_of(index, column).find(|(check, _)| check.rule == Rule::NotNull)?;
        Some(violation(&self.plan.tables[index], check, "needs a value, and the row has none"))
    }

    /// Checks the value that `assigned` gives to its column. Only NOT NULL forbids deleting a column.
    pub(crate) fn assigned(&self, key: usize, assigned: &Assigned<'_>, value: Option<&[u8]>) -> Result<(), Error> {
        if self.checks.is_empty() {
            return Ok(());
        }
        let index = self.plan.steps.keys[key].table;
        let table = &self.plan.tables[index];
        let column = &table.columns[assigned.column];
        if assigned.op != Op::Delete {
            return self.value(key, column, value);
        }
        match self.checks_of(index, column).find(|(check, _)| check.rule == Rule::NotNull) {
            Some((check, _)) => Err(violation(table, check, "cannot be deleted")),
            None => Ok(()),
        }
    }

    fn checks_of(&self, table: usize, column: &PlanColumn<'_>) -> impl Iterator<Item = (&Check, &Pattern)> {
        self.checks
            .iter()
            .zip(&self.patterns)
            .filter(move |(check, _)| check.table == table && check.column == column.id)
    }

    fn value(&self, key: usize, column: &PlanColumn<'_>, value: Option<&[u8]>) -> Result<(), Error> {
        let index = self.plan.steps.keys[key].table;
        let table = &self.plan.tables[index];
        for (check, pattern) in self.checks_of(index, column) {
            if let Some(problem) = check.problem(&column.ty, value, pattern) {
                return Err(violation(table, check, &problem));
            }
        }
        Ok(())
    }
}

impl Check {
    /// Why `value` fails it, if it does. The text leaves out the value, because the client may lack the permission to read it.
    pub(crate) fn problem(&self, ty: &Type, value: Option<&[u8]>, pattern: &Pattern) -> Option<String> {
        Some(match value {
            None if self.allows_null => return None,
            None => "cannot be null".to_owned(),
            Some([]) if self.rule != Rule::NotNull => "cannot be empty".to_owned(),
            Some(value) if matches!(self.rule, Rule::Matches(..)) && value.len() > MATCHED_BYTES_MAX => {
                format!("cannot have more than {MATCHED_BYTES_MAX} bytes")
            }
            Some(value) if self.rule.holds(ty, value, pattern) => return None,
            Some(_) => "cannot have the new value".to_owned(),
        })
    }
}

impl Rule {
    fn holds(&self, ty: &Type, value: &[u8], compiled: &Pattern) -> bool {
        let text = || String::from_utf8_lossy(value);
        match self {
            Self::NotNull => true,
            Self::Json => serde_json::from_slice::<IgnoredAny>(value).is_ok(),
            Self::Compare(comparison, bound) => {
                ty.canonical(bound).is_ok() && comparison.holds(ty.compare(value, bound))
            }
            Self::Characters(comparison, bound) => {
                comparison.holds(text().encode_utf16().count().cmp(&(*bound as usize)))
            }
            Self::Bytes(comparison, bound) => comparison.holds(value.len().cmp(&(*bound as usize))),
            Self::Matches(pattern, must_match) => {
                let compiled = compiled.get_or_init(|| compile(pattern).ok());
                compiled.as_ref().is_some_and(|compiled| compiled.is_match(&text()) == *must_match)
            }
        }
    }
}

fn adds_nothing(assigned: &Assigned<'_>) -> bool {
    matches!(assigned.op, Op::Delete | Op::KeepKey | Op::Ensure)
        || assigned.op == Op::Put && assigned.value == Value::Null
}

/// What marks the message of a [`crate::Rejection::FailedCheck`].
pub(crate) const BECAUSE: &str = ", because of CHECK ";

fn violation(table: &PlanTable<'_>, check: &Check, problem: &str) -> Error {
    let Check { name, text, .. } = check;
    Error::invalid(At::NOWHERE, format!("column {}.{name} {problem}{BECAUSE}{text}", table.name))
}
