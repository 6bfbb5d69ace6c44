//! BEGIN TRANSACTION: references, expressions on them, and the choice of branches.

use super::rows::Found;
use super::strict::Rule;
use super::{Answer, Done, Run, Stop, encoded, select};
use crate::cql::value::{Given, Type, Value, given, value_of};
use cql_txn::ast::{
    BodyStatement, Comparison, Condition, ConditionTest, Let, Mutation, Operand, Operator, Reference, Returning,
    Selection, Term, TermKind, Transaction,
};

fn count_branches(steps: &[BodyStatement]) -> u32 {
    let count = |step: &BodyStatement| match step {
        BodyStatement::Mutation(_) => 0,
        BodyStatement::If(branches) => branches.iter().map(|branch| 1 + count_branches(&branch.body)).sum(),
    };
    steps.iter().map(count).sum()
}

/// The value of `!=` with a null on either side.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unequal {
    False,
    /// Only finds the runs in which the rule has mattered.
    True,
}

impl<'r> Run<'r> {
    pub(super) fn transaction(&mut self, of: &'r Transaction) -> Result<Done, Stop> {
        for clause in &of.lets {
            let (table, rows) = self.rows_of(&clause.select, true)?;
            self.lets.push((clause, table, rows.into_iter().next()));
        }
        let answer = match &of.returning {
            None => Answer::Void,
            Some(Returning::Select(select)) => Answer::Rows(self.select(select)?),
            Some(Returning::References(selectors, _)) => {
                let values = selectors
                    .iter()
                    .map(|of| self.evaluated(&of.term, &Type::BigInt, self.rule_of_term(&of.term)).map(encoded));
                Answer::Rows(vec![values.collect::<Result<_, _>>()?])
            }
        };
        let mut chosen = Vec::new();
        let mut branches = Vec::new();
        let relies_on_null = self.choose(&of.body, 1, &mut chosen, &mut branches)?;
        let condition = of.body.iter().any(|step| matches!(step, BodyStatement::If(_))).then_some(!chosen.is_empty());
        if condition == Some(false) {
            return Ok(Done { answer, after: None, dropped: 0, condition, relies_on_null, branches });
        }
        let (after, dropped) = self.mutations(&chosen, None)?;
        Ok(Done { answer, after: Some(after), dropped, condition, relies_on_null, branches })
    }

    /// Collects the mutations and the numbers of the branches that are taken, which count from `first`. Returns whether the
    /// rule for `!=` on null has decided one.
    fn choose(
        &self,
        steps: &[BodyStatement],
        mut first: u32,
        chosen: &mut Vec<Mutation>,
        taken: &mut Vec<u32>,
    ) -> Result<bool, Stop> {
        let mut relies_on_null = false;
        for step in steps {
            match step {
                BodyStatement::Mutation(mutation) => chosen.push((**mutation).clone()),
                BodyStatement::If(branches) => {
                    let mut number = first;
                    first += count_branches(std::slice::from_ref(step));
                    for branch in branches {
                        let condition = branch.condition.as_ref();
                        let is_taken = condition
                            .map_or(Ok(true), |of| self.holds(of, false, Unequal::False, self.rule_of_condition(of)))?;
                        relies_on_null |= condition
                            .map_or(Ok(true), |of| self.holds(of, false, Unequal::True, Rule::Ignore))
                            != Ok(is_taken);
                        if is_taken {
                            taken.push(number);
                            relies_on_null |= self.choose(&branch.body, number + 1, chosen, taken)?;
                            break;
                        }
                        number += 1 + count_branches(&branch.body);
                    }
                }
            }
        }
        Ok(relies_on_null)
    }

    pub(super) fn referred(&self, of: &Reference) -> Result<&(&'r Let, usize, Option<Found>), Stop> {
        let found = self.lets.iter().find(|(clause, ..)| clause.name.text == of.name.text);
        found.ok_or(Stop::Unsupported("an unknown reference"))
    }

    /// The column that a reference names, directly or by an alias of its LET.
    fn column_of(&self, of: &Reference) -> Result<usize, Stop> {
        let mut name = of.column.as_ref().ok_or(Stop::Unsupported("a row as a value"))?;
        let (clause, table, _) = self.referred(of)?;
        if let Selection::Columns(selectors) = &clause.select.selection
            && let Some(aliased) = selectors.iter().find(|of| of.alias.as_ref().is_some_and(|is| is.text == name.text))
        {
            name = aliased.term.as_name().ok_or(Stop::Unsupported("this alias"))?;
        }
        self.column(*table, &name.text)
    }

    fn value(&self, of: &Reference) -> Result<Option<Value>, Stop> {
        let ((_, table, row), column) = (self.referred(of)?, self.column_of(of)?);
        let value = row.as_ref().and_then(|row| row.value(&self.tables[*table], column));
        self.part(value, &self.tables[*table].columns[column].ty, of.part.as_ref())
    }

    /// The type of a reference. The generator computes only with `bigint`.
    fn type_of(&self, term: &Term) -> Result<&'r Type, Stop> {
        let Some(of) = term.as_reference() else { return Ok(&Type::BigInt) };
        let ty = &self.tables[self.referred(&of)?.1].columns[self.column_of(&of)?].ty;
        Ok(if of.part.is_some() { ty.element().map_or(ty, |(element, _)| element) } else { ty })
    }

    /// Evaluates an expression whose constants have type `ty`.
    pub(super) fn evaluated(&self, term: &Term, ty: &Type, rule: Rule) -> Result<Option<Value>, Stop> {
        if let Some(reference) = term.as_reference() {
            return self.value(&reference);
        }
        if let TermKind::Tuple(bracketed) = &term.kind
            && let [inner] = &bracketed[..]
        {
            return self.evaluated(inner, ty, rule);
        }
        let TermKind::Arithmetic(left, operator, right) = &term.kind else { return Ok(value_of(term, ty, self.binds)) };
        let (Some(Value::Integer(left)), Some(Value::Integer(right))) =
            (self.evaluated(left, ty, rule)?, self.evaluated(right, ty, rule)?)
        else {
            return if rule == Rule::FailOnNull { Err(Stop::Strict) } else { Ok(None) };
        };
        let [left, right] = [left, right].map(i128::from);
        let exact = match operator {
            Operator::Divide | Operator::Remainder if right == 0 => return Err(Stop::Refused),
            Operator::Add => left + right,
            Operator::Subtract => left - right,
            Operator::Multiply => left * right,
            Operator::Divide => left / right,
            Operator::Remainder => left % right,
        };
        self.fitted(exact, &Type::BigInt, rule).map(Some)
    }

    fn is_null(&self, term: &Term, rule: Rule) -> Result<bool, Stop> {
        match term.as_reference().filter(|of| of.column.is_none()) {
            Some(row) => Ok(self.referred(&row)?.2.is_none()),
            None => Ok(self.evaluated(term, &Type::BigInt, rule)?.is_none()),
        }
    }

    /// AND and OR stop at the first part that decides them, so a later part cannot overflow. Under an odd number of NOTs
    /// a comparison with null counts as true, so that it helps no condition to hold.
    fn holds(&self, of: &Condition, is_negated: bool, unequal: Unequal, rule: Rule) -> Result<bool, Stop> {
        let has = |all: &[Condition], wanted: bool| {
            all.iter().try_fold(false, |found, of| Ok(found || self.holds(of, is_negated, unequal, rule)? == wanted))
        };
        match of {
            Condition::All(all) => Ok(!has(all, false)?),
            Condition::Any(all) => has(all, true),
            Condition::Not(inner) => Ok(!self.holds(inner, !is_negated, unequal, rule)?),
            Condition::Test(term, ConditionTest::Null) => self.is_null(term, rule),
            Condition::Test(term, ConditionTest::NotNull) => Ok(!self.is_null(term, rule)?),
            Condition::Test(left, ConditionTest::Compare(comparison, right)) => {
                let of_null = is_negated || (unequal == Unequal::True && *comparison == Comparison::Ne);
                Ok(self.compares(left, *comparison, right, rule)?.unwrap_or(of_null))
            }
            Condition::Test(left, ConditionTest::In(terms)) => terms.iter().try_fold(false, |found, right| {
                Ok(found || self.compares(left, Comparison::Eq, right, rule)?.unwrap_or(is_negated))
            }),
            Condition::Test(..) => Err(Stop::Unsupported("this condition")),
        }
    }

    /// `None` if a side is null.
    fn compares(&self, left: &Term, comparison: Comparison, right: &Term, rule: Rule) -> Result<Option<bool>, Stop> {
        let ty = self.type_of(if left.reads_rows() { left } else { right })?;
        let sides = self.evaluated(left, ty, rule)?.zip(self.evaluated(right, ty, rule)?);
        Ok(sides.map(|(left, right)| select::compare(comparison, left.cmp(&right))))
    }

    /// Evaluates the right-hand side of an assignment to `table` as a value of `ty`.
    pub(super) fn operand(&self, table: usize, of: &Operand, ty: &Type) -> Result<Given, Stop> {
        let value = match of {
            Operand::Term(term) => return Ok(given(term, ty, self.binds)),
            Operand::Reference(of) => self.value(of)?,
            Operand::Computed(term) => self.evaluated(term, ty, self.rule_of_written(term, table))?,
        };
        Ok(value.map_or(Given::Null, Given::Value))
    }
}
