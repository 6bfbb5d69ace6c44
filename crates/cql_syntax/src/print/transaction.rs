//! Prints BEGIN TRANSACTION as CQL text.

use super::Printer;
use crate::ast::{BodyStatement, Branch, Condition, ConditionTest, Returning, Transaction};
use std::fmt;

impl Printer<'_, '_> {
    pub(super) fn transaction(&mut self, of: &Transaction) -> fmt::Result {
        self.text("BEGIN TRANSACTION ")?;
        for clause in &of.lets {
            self.text("LET ")?;
            self.name(&clause.name)?;
            self.text(" = (")?;
            self.select(&clause.select)?;
            self.text("); ")?;
        }
        match &of.returning {
            None => {}
            Some(Returning::Select(select)) => self.select(select).and_then(|()| self.text("; "))?,
            Some(Returning::References(selectors, _)) => self.bracketed("SELECT ", selectors, "; ", Self::selector)?,
        }
        self.each(&of.body, "", Self::step)?;
        self.text("COMMIT TRANSACTION")
    }

    fn step(&mut self, step: &BodyStatement) -> fmt::Result {
        match step {
            BodyStatement::Mutation(mutation) => self.mutation(mutation).and_then(|()| self.text("; ")),
            BodyStatement::If(branches) => {
                self.each(branches, "ELSE ", Self::branch).and_then(|()| self.text("END IF "))
            }
        }
    }

    fn branch(&mut self, branch: &Branch) -> fmt::Result {
        if let Some(condition) = &branch.condition {
            self.text("IF ")?;
            self.condition(condition)?;
            self.text(" THEN ")?;
        }
        self.each(&branch.body, "", Self::step)
    }

    fn condition(&mut self, condition: &Condition) -> fmt::Result {
        match condition {
            Condition::All(parts) => self.each(parts, " AND ", Self::inner_condition),
            Condition::Any(parts) => self.each(parts, " OR ", Self::inner_condition),
            Condition::Not(inner) => self.text("NOT ").and_then(|()| self.inner_condition(inner)),
            Condition::Test(left, test) => {
                self.term(left)?;
                let (words, right) = match test {
                    ConditionTest::Null => return self.text(" IS NULL"),
                    ConditionTest::NotNull => return self.text(" IS NOT NULL"),
                    ConditionTest::In(terms) => return self.bracketed(" IN (", terms, ")", Self::term),
                    ConditionTest::Compare(comparison, right) => (comparison.symbol(), right),
                    ConditionTest::Contains(right) => ("CONTAINS", right),
                    ConditionTest::ContainsKey(right) => ("CONTAINS KEY", right),
                };
                write!(self.f, " {words} ")?;
                self.term(right)
            }
        }
    }

    fn inner_condition(&mut self, condition: &Condition) -> fmt::Result {
        match condition {
            Condition::All(_) | Condition::Any(_) => {
                self.bracketed("(", std::slice::from_ref(condition), ")", Self::condition)
            }
            _ => self.condition(condition),
        }
    }
}
