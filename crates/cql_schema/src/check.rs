//! Constraints and defaults as the schema stores them: as text, in options that no statement can name.

use super::{Column, Table};
use cql_syntax::ast::{Constraint, ConstraintKind, Term};
use cql_syntax::parser::{parse_constraints, parse_default};
use cql_syntax::print::Constraints;

/// The id of the column follows.
const OPTION_PREFIX: &str = "check:";
const DEFAULT_PREFIX: &str = "default:";

fn option_of(column: u16) -> String {
    format!("{OPTION_PREFIX}{column}")
}

/// Whether the stored text `new` has a constraint that `old` lacks.
pub(crate) fn adds_constraint(old: &str, new: &str) -> bool {
    let each = |text: &str| {
        let print = |one: Constraint| Constraints { all: &[one], column: Some("c") }.to_string();
        Vec::from_iter(parse_constraints(text).unwrap_or_default().into_iter().map(print))
    };
    let old = each(old);
    each(new).iter().any(|constraint| !old.contains(constraint))
}

impl Table {
    /// Whether any column has a default.
    pub fn has_defaults(&self) -> bool {
        self.options.keys().any(|name| name.starts_with(DEFAULT_PREFIX))
    }

    /// Replaces the default of the column with this id. An empty text means none.
    pub(crate) fn set_default(&mut self, column: u16, text: &str) {
        let option = format!("{DEFAULT_PREFIX}{column}");
        if text.is_empty() {
            self.options.remove(&option);
        } else {
            self.options.insert(option, text.to_owned());
        }
    }

    /// The text after DEFAULT in the definition of `column`.
    pub fn default_text(&self, column: &Column) -> Option<&str> {
        self.options.get(&format!("{DEFAULT_PREFIX}{}", column.id)).map(String::as_str)
    }

    /// The default of `column`.
    pub fn default_of(&self, column: &Column) -> Result<Option<Term>, cql_value::error::Error> {
        self.default_text(column).map(parse_default).transpose()
    }

    /// Whether `column` has NOT NULL.
    pub fn requires(&self, column: &Column) -> bool {
        self.constraints(column).is_ok_and(|all| all.iter().any(|one| one.kind == ConstraintKind::NotNull))
    }

    pub(crate) fn stored_checks(&self, column: u16) -> &str {
        self.options.get(&option_of(column)).map_or("", String::as_str)
    }

    /// Whether any column has a constraint.
    pub fn has_checks(&self) -> bool {
        self.options.keys().any(|name| name.starts_with(OPTION_PREFIX))
    }

    /// Replaces the constraints of the column with this id. An empty text means none.
    pub(crate) fn set_checks(&mut self, column: u16, text: &str) {
        if text.is_empty() {
            self.options.remove(&option_of(column));
        } else {
            self.options.insert(option_of(column), text.to_owned());
        }
    }

    /// The constraints of `column`. They may have a name from before the column was renamed.
    pub fn constraints(&self, column: &Column) -> Result<Vec<Constraint>, cql_value::error::Error> {
        self.options.get(&option_of(column.id)).map_or(Ok(Vec::new()), |text| parse_constraints(text))
    }

    /// The text after CHECK in the definition of `column`, if it has constraints.
    pub fn check_text(&self, column: &Column) -> Option<String> {
        let all = self.constraints(column).ok().filter(|all| !all.is_empty())?;
        Some(Constraints { all: &all, column: Some(&column.name) }.to_string())
    }
}
