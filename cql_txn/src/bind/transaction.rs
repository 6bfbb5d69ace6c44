//! Binds BEGIN TRANSACTION. Errors are reported in this order: LET, SELECT, writes, conditions.

use super::expression::{Scope, Typed, is_untyped, unbracketed};
use super::{Binder, ColumnSpec};
use crate::expr::{Builtin, Expr};
use crate::plan;
use crate::template::{ConditionUse, ReferenceUse, Source, TestUse, compared_with_null};
use cql_schema::ColumnKind;
use cql_syntax::ast::{
    BodyStatement, Branch, Comparison, Condition, ConditionTest, Name, Part, Reference, Returning, Term, TermKind,
    Transaction,
};
use cql_value::arithmetic::common_type;
use cql_value::error::{At, Error};
use cql_value::{Type, is_number};

/// A test that a plan can hold without expressions: of a reference for null, or against a value.
enum PlainTest<'t> {
    Null(Reference, bool),
    Compare(Reference, Comparison, &'t Term),
}

impl<'a> Binder<'a> {
    /// Binds a transaction. Returns the result columns if it has a SELECT.
    pub(super) fn transaction(&mut self, of: &'a Transaction) -> Result<Option<Vec<ColumnSpec>>, Error> {
        self.in_transaction = true;
        let mutations = BodyStatement::mutations(&of.body);
        mutations.iter().try_for_each(|mutation| self.check_overwrites(mutation))?;
        if mutations.is_empty() && of.returning.is_none() {
            return Err(Error::invalid(
                of.at,
                "the transaction neither returns nor changes anything; add a SELECT or an update",
            ));
        }
        if mutations.is_empty() && !of.body.is_empty() {
            return Err(Error::invalid(of.at, "the IF block changes nothing; put an update between THEN and END IF"));
        }
        of.lets.iter().try_for_each(|clause| self.let_clause(clause))?;
        let result = match &of.returning {
            None => None,
            Some(Returning::Select(select)) => Some(self.returning_select(select)?),
            Some(Returning::References(references, _)) => Some(self.returning_references(references)?),
        };
        self.template.own = (self.template.partitions.len(), self.template.reads.len());
        if let [BodyStatement::If(branches)] = &of.body[..]
            && let [Branch { condition: Some(condition), body }] = &branches[..]
            && body.iter().all(|step| matches!(step, BodyStatement::Mutation(_)))
            && let Some(tests) = self.plain_tests(condition)
        {
            self.steps(body, &mut Vec::new())?;
            tests.into_iter().try_for_each(|test| self.plain_test(test))?;
            return Ok(result);
        }
        let mut conditions = Vec::new();
        self.steps(&of.body, &mut conditions)?;
        for (branch, condition) in conditions {
            let expr = self.in_scope(Scope::References, |binder| binder.condition(condition, false))?;
            self.template.logic.plan.branches[branch].condition = Some(self.logic_value(expr, of.at)?);
        }
        Ok(result)
    }

    /// Binds the writes of `steps`, and collects their conditions, each with the index of its branch.
    fn steps(&mut self, steps: &'a [BodyStatement], conditions: &mut Vec<(usize, &'a Condition)>) -> Result<(), Error> {
        for step in steps {
            match step {
                BodyStatement::Mutation(mutation) => self.mutation(mutation)?,
                BodyStatement::If(branches) => {
                    let (parent, block) = (self.branch, self.template.logic.plan.branches.len());
                    for branch in branches {
                        let index = self.template.logic.plan.branches.len();
                        self.template.logic.plan.branches.push(plan::Branch { parent, block, condition: None });
                        conditions.extend(branch.condition.as_ref().map(|condition| (index, condition)));
                        self.branch = Some(index);
                        self.steps(&branch.body, conditions)?;
                    }
                    self.branch = parent;
                }
            }
        }
        Ok(())
    }

    /// The condition as plain tests that must all hold, if it has that form.
    fn plain_tests<'t>(&self, condition: &'t Condition) -> Option<Vec<PlainTest<'t>>> {
        let plain = |condition: &'t Condition| match condition {
            Condition::Test(left, ConditionTest::Null) => Some(PlainTest::Null(self.plain_reference(left)?, true)),
            Condition::Test(left, ConditionTest::NotNull) => Some(PlainTest::Null(self.plain_reference(left)?, false)),
            Condition::Test(left, ConditionTest::Compare(comparison, right)) if !right.reads_rows() => {
                Some(PlainTest::Compare(self.plain_reference(left)?, *comparison, right))
            }
            Condition::Test(left, ConditionTest::Compare(comparison, right)) if !left.reads_rows() => {
                Some(PlainTest::Compare(self.plain_reference(right)?, comparison.mirrored(), left))
            }
            _ => None,
        };
        match condition {
            Condition::All(parts) => parts.iter().map(plain).collect(),
            one => Some(vec![plain(one)?]),
        }
    }

    /// Lets the writes apply only if the LET with this name has found no row.
    pub(super) fn require_null(&mut self, name: &Name) -> Result<(), Error> {
        self.plain_test(PlainTest::Null(Reference { name: name.clone(), column: None, part: None }, true))
    }

    fn plain_test(&mut self, test: PlainTest<'_>) -> Result<(), Error> {
        let condition = match test {
            PlainTest::Null(reference, is_null) => {
                let test = if is_null { TestUse::Null } else { TestUse::NotNull };
                ConditionUse { column: self.tested_for_null(&reference)?, test, at: reference.name.at }
            }
            PlainTest::Compare(reference, comparison, term) => {
                let (column, spec) = self.compared_reference(&reference)?;
                let source = self.source_of(spec, term)?;
                if source == Source::Null {
                    return Err(compared_with_null(term.at));
                }
                if comparison == Comparison::Ne {
                    // See `compared`.
                    let has_value = ConditionUse { column: column.clone(), test: TestUse::NotNull, at: term.at };
                    self.template.conditions.push(has_value);
                }
                ConditionUse { column, test: TestUse::Compare(comparison, source), at: term.at }
            }
        };
        self.template.conditions.push(condition);
        Ok(())
    }

    fn tested_for_null(&mut self, reference: &Reference) -> Result<ReferenceUse, Error> {
        match reference.part {
            None => {
                let (mut tested, table) = self.reference(reference)?;
                if tested.column.is_none() && self.may_find_static_row(table, tested.read) {
                    // A LET that finds only static values is not null, as in Cassandra. It has the first column, which
                    // is of the partition key.
                    tested.column = Some(0);
                }
                Ok(tested)
            }
            Some(_) => Ok(self.column_reference(reference, "IS NULL")?.0),
        }
    }

    /// Whether the read can find static values without a row. One that restricts a clustering column cannot.
    fn may_find_static_row(&self, table: usize, read: usize) -> bool {
        let rows = &self.template.reads[read].rows;
        let has_statics = self.tables[table].table.columns.iter().any(|column| column.kind == ColumnKind::Static);
        has_statics && rows.prefix.is_empty() && rows.bounds.is_empty()
    }

    /// `is_negated` says that the condition is under an odd number of NOTs.
    fn condition(&mut self, condition: &Condition, is_negated: bool) -> Result<Expr, Error> {
        let (function, parts, is_negated) = match condition {
            Condition::All(parts) => (Builtin::All, &parts[..], is_negated),
            Condition::Any(parts) => (Builtin::Any, &parts[..], is_negated),
            Condition::Not(inner) => (Builtin::Not, std::slice::from_ref(&**inner), !is_negated),
            Condition::Test(left, test) => return self.test(left, test, is_negated),
        };
        let parts = parts.iter().map(|part| self.condition(part, is_negated));
        Ok(Expr::Call(function, parts.collect::<Result<_, _>>()?))
    }

    fn test(&mut self, left: &Term, test: &ConditionTest, is_negated: bool) -> Result<Expr, Error> {
        match test {
            ConditionTest::Null | ConditionTest::NotNull => {
                let value = match self.plain_reference(unbracketed(left)) {
                    Some(reference) => self.tested_for_null(&reference).map(|of| self.logic_input(of))?,
                    None => self.tested(left)?.0.expr,
                };
                let is_null = Expr::Call(Builtin::IsNull, vec![value]);
                Ok(if *test == ConditionTest::Null { is_null } else { Expr::Call(Builtin::Not, vec![is_null]) })
            }
            ConditionTest::Compare(comparison, right) => {
                let (left, comparison, right) =
                    if left.reads_rows() { (left, *comparison, right) } else { (right, comparison.mirrored(), left) };
                let (left, spec) = self.tested(left)?;
                let (at, right) = (right.at, self.other_side(&spec, right)?);
                let ty = comparable(&left.ty, &right.ty, at)?;
                let sides = [left, right].map(|side| if is_number(&ty) { side.converted(&ty) } else { side });
                Ok(compared(Builtin::Compare(comparison, ty), sides.map(|side| side.expr).into(), is_negated))
            }
            ConditionTest::In(terms) => {
                let (left, spec) = self.tested(left)?;
                let others = terms.iter().map(|term| self.not_null(&spec, term)).collect::<Result<Vec<_>, _>>()?;
                Ok(compared(Builtin::In(left.ty), [vec![left.expr], others].concat(), is_negated))
            }
            ConditionTest::Contains(term) | ConditionTest::ContainsKey(term) => {
                let (is_key, (left, spec)) = (matches!(test, ConditionTest::ContainsKey(_)), self.tested(left)?);
                let value = self.not_null(&super::single::contained_spec(spec, is_key, term.at)?, term)?;
                Ok(Expr::Call(Builtin::Contains(left.ty, is_key), vec![left.expr, value]))
            }
        }
    }

    /// Binds the side of a test that has references. Also returns the name and type for a marker on the other side.
    fn tested(&mut self, term: &Term) -> Result<(Typed, ColumnSpec), Error> {
        if let Some(reference) = self.plain_reference(term) {
            let (of, spec) = self.compared_reference(&reference)?;
            return Ok((Typed { expr: self.logic_input(of), ty: spec.ty.clone() }, spec));
        }
        if !term.reads_rows() {
            return Err(Error::syntax(term.at, "a condition must test a reference to a LET"));
        }
        let place = self.logic_place(term);
        let typed = self.expression(&place, term, None)?;
        let spec = ColumnSpec { ty: typed.ty.clone(), ..place };
        Ok((typed, spec))
    }

    fn other_side(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Typed, Error> {
        match is_untyped(term) {
            true => Ok(Typed { expr: self.not_null(spec, term)?, ty: spec.ty.clone() }),
            false => self.expression(spec, term, Some(&spec.ty)),
        }
    }

    fn not_null(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Expr, Error> {
        if term.kind == TermKind::Null { Err(compared_with_null(term.at)) } else { self.expression_for(spec, term) }
    }

    /// Resolves a reference that is compared. Also returns the name and type for a marker on the other side.
    fn compared_reference(&mut self, reference: &Reference) -> Result<(ReferenceUse, ColumnSpec), Error> {
        let (column, mut spec) = self.column_reference(reference, "a comparison")?;
        self.refuse_set_element(reference)?;
        if let Some(name) = &reference.column {
            spec.name = match &reference.part {
                None => name.text.clone(),
                Some(Part::Element(_)) => format!("value({})", name.text),
                Some(Part::Field(field)) => format!("{}.{}", name.text, field.text),
            };
        }
        Ok((column, spec))
    }

    /// Refuses a comparison with `set[element]`, whose value can only be that element or null.
    fn refuse_set_element(&mut self, reference: &Reference) -> Result<(), Error> {
        let Some(Part::Element(term)) = &reference.part else { return Ok(()) };
        let (of, table) = self.reference(reference)?;
        let is_set =
            of.column.is_some_and(|column| matches!(self.column_at(table, column).ty.unfrozen(), Type::Set(_)));
        if is_set {
            return Err(Error::invalid(term.at, "a set element can only be tested with IS NULL or IS NOT NULL"));
        }
        Ok(())
    }
}

/// A comparison or `IN` of `sides`. As in SQL, a null lets neither it nor its negation hold.
///
/// Plans have only true and false. Under a NOT, a test of a null is therefore true, which makes the NOT false.
fn compared(function: Builtin, sides: Vec<Expr>, is_negated: bool) -> Expr {
    // A plan's `!=` is true for null, and must stay so for the plans that releases have stored.
    let holds_for_null = matches!(function, Builtin::Compare(Comparison::Ne, _));
    if !holds_for_null && !is_negated {
        return Expr::Call(function, sides);
    }
    // The function comes first, so that all sides are evaluated, as in the other cases.
    let mut tests = vec![Expr::Call(function, sides.clone())];
    for side in sides.into_iter().filter(|side| !matches!(side, Expr::Constant(Some(_)))) {
        let is_null = Expr::Call(Builtin::IsNull, vec![side]);
        tests.push(if is_negated { is_null } else { Expr::Call(Builtin::Not, vec![is_null]) });
    }
    Expr::Call(if is_negated { Builtin::Any } else { Builtin::All }, tests)
}

/// The type in which two values are compared.
fn comparable(left: &Type, right: &Type, at: At) -> Result<Type, Error> {
    match () {
        () if is_number(left) && is_number(right) => Ok(common_type(left, right)),
        () if left.accepts(right) => Ok(left.clone()),
        () if right.accepts(left) => Ok(right.clone()),
        () => Err(Error::invalid(
            at,
            format!("a value of type {} cannot be compared with one of type {}", left.cql_name(), right.cql_name()),
        )),
    }
}
