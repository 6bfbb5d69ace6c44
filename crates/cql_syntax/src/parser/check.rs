//! Parses the constraints of a column.

use super::Parser;
use crate::ast::{Constraint, ConstraintKind, Name, Term};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;

/// The most constraints of one column.
const CONSTRAINTS_MAX: usize = 32;

/// Parses the stored text of a column's constraints.
pub fn parse_constraints(text: &str) -> Result<Vec<Constraint>, Error> {
    let mut parser = Parser::new(text)?;
    let constraints = parser.constraints()?;
    parser.expect_end().map(|()| constraints)
}

/// Parses the stored text of a column's default.
pub fn parse_default(text: &str) -> Result<Term, Error> {
    let mut parser = Parser::new(text)?;
    let term = parser.term()?;
    parser.expect_end().map(|()| term)
}

impl Parser<'_> {
    /// Parses `[NOT NULL] [CHECK constraint AND …]`.
    pub(super) fn column_constraints(&mut self) -> Result<Vec<Constraint>, Error> {
        let mut constraints = Vec::new();
        if self.is_word("not") && !self.second().1.eq_ignore_ascii_case("valid") {
            constraints.push(self.constraint()?);
        }
        if self.accept_word("check")? {
            constraints.extend(self.constraints()?);
        }
        if constraints.len() > CONSTRAINTS_MAX {
            return Err(too_many(&constraints[CONSTRAINTS_MAX]));
        }
        Ok(constraints)
    }

    /// Fails at SQL's `CHECK (…)`, `CHECK column > …` or `CONSTRAINT name CHECK (…)` in the place of a column. Both
    /// words are valid names of columns too.
    pub(super) fn refuse_table_constraint(&self) -> Result<(), Error> {
        let mut ahead = self.lexer;
        let mut next = || ahead.next_token().map_or((Kind::End, ""), |token| (token.kind, ahead.slice(token)));
        let is_any = |word: &str, words: &[&str]| words.iter().any(|known| word.eq_ignore_ascii_case(known));
        let is_constraint = if self.is_word("check") {
            match [next(), next()] {
                [(Kind::Symbol(Symbol::Open), _), _] => true,
                [(_, ty), (_, "<")] => !is_any(ty, &["frozen", "list", "map", "set", "tuple", "vector"]),
                [_, (_, test)] => is_any(test, &["(", "=", "!=", "<=", ">", ">=", "in", "between"]),
            }
        } else {
            self.is_word("constraint")
                && matches!([next(), next(), next()], [_, (_, word), (_, "(")] if is_any(word, &["check"]))
        };
        if is_constraint {
            let message = "a table cannot have a constraint of its own; put it after the type of one column, as in \
                           `n int CHECK n > 0`, or run ALTER TABLE t ALTER n CHECK n > 0";
            return Err(Error::syntax(self.token.at, message));
        }
        Ok(())
    }

    /// The error for a test that WHERE has and a constraint lacks, if one is next.
    fn unsupported_test(&self) -> Option<Error> {
        let advice = match &*self.slice().to_ascii_lowercase() {
            _ if self.token.kind != Kind::Word => return None,
            "in" => "IN; write bounds as in `n >= 1 AND n <= 3`, or for text REGEXP() = 'a|b'",
            "not" => "NOT IN or NOT LIKE; write `n != 1 AND n != 2`, or for text REGEXP() != 'a|b'",
            "between" => "BETWEEN; write `n >= 1 AND n <= 3`",
            "like" => "LIKE; write REGEXP() = 'a.*'",
            "is" => "IS; write NOT NULL after the type",
            _ => return None,
        };
        Some(Error::syntax(self.token.at, format!("a constraint cannot use {advice}")))
    }

    fn constraints(&mut self) -> Result<Vec<Constraint>, Error> {
        let mut constraints = vec![self.constraint()?];
        while self.accept_word("and")? {
            let next = self.constraint()?;
            if constraints.len() == CONSTRAINTS_MAX {
                return Err(too_many(&next));
            }
            constraints.push(next);
        }
        if self.is_word("or") {
            return Err(Error::syntax(self.token.at, "constraints can be combined only with AND"));
        }
        Ok(constraints)
    }

    fn constraint(&mut self) -> Result<Constraint, Error> {
        let at = self.token.at;
        if self.accept_word("not")? {
            return self.expect_word("null").map(|()| Constraint { kind: ConstraintKind::NotNull, at });
        }
        if self.accept(Symbol::Open)? {
            let message = "a constraint follows its column's type and has no parentheses, as in `n int CHECK n > 0`";
            return Err(Error::syntax(at, message));
        }
        let name = self.name("a column or constraint function")?;
        let is_call = self.accept(Symbol::Open)?;
        if is_call && !self.accept(Symbol::Close)? {
            let name = name.text.to_ascii_uppercase();
            return Err(Error::syntax(
                self.token.at,
                format!("a constraint applies to its own column; write {name}()"),
            ));
        }
        let kind = match self.attempt(Self::comparison) {
            Ok(comparison) if is_call => ConstraintKind::Function(name, comparison, self.signed()?),
            Ok(comparison) => ConstraintKind::Compare(name, comparison, self.signed()?),
            Err(_) if name.text == "json" => ConstraintKind::Json,
            Err(_) => return Err(self.unsupported_test().unwrap_or_else(|| unknown(&name))),
        };
        Ok(Constraint { kind, at })
    }
}

fn too_many(first_excess: &Constraint) -> Error {
    Error::invalid(first_excess.at, format!("a column cannot have more than {CONSTRAINTS_MAX} constraints"))
}

fn unknown(name: &Name) -> Error {
    let message = format!("constraint {} needs a comparison; only NOT NULL and JSON stand alone", name.text);
    Error::invalid(name.at, message)
}
