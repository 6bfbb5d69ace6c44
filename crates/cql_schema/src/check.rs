//! Constraints as the schema stores them: as text, in an option for each column that no statement can name.

use super::{Column, Table};
use cql_syntax::ast::Constraint;
use cql_syntax::parser::parse_constraints;
use cql_syntax::print::Constraints;

/// The id of the column follows.
const OPTION_PREFIX: &str = "check:";

fn option_of(column: u16) -> String {
    format!("{OPTION_PREFIX}{column}")
}

impl Table {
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
