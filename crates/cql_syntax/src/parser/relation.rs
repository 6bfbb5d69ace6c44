//! Parses WHERE.

use super::{Names, Parser};
use crate::ast::{Comparison, Name, Relation, RelationTest, Term, TokenBound, TokenTest};
use crate::lexer::Symbol;
use cql_value::error::Error;

impl Parser<'_> {
    /// The restrictions after WHERE.
    pub(super) fn relations(&mut self) -> Result<Vec<Relation>, Error> {
        let mut relations = Vec::new();
        loop {
            self.check_list_limit(relations.len())?;
            self.relation(&mut relations)?;
            if !self.accept_word("and")? {
                return Ok(relations);
            }
        }
    }

    /// Appends one restriction, or two for BETWEEN.
    fn relation(&mut self, relations: &mut Vec<Relation>) -> Result<(), Error> {
        if self.is_word("token") {
            return self.token_relation(relations);
        }
        if self.is_word("expr") && self.at_call() {
            return Err(self.refused("custom index expressions"));
        }
        if self.is_word("lower") && self.at_call() {
            let message = "WHERE cannot apply lower() to a column; write `column = value`, which ignores case if an index \
                           on lower(column) serves the statement";
            return Err(Error::syntax(self.token.at, message));
        }
        if !self.accept(Symbol::Open)? {
            let column = self.name("a column")?;
            let tests = self.column_tests()?;
            relations.extend(tests.into_iter().map(|test| Relation { column: column.clone(), test }));
            return Ok(());
        }
        let Ok(columns) = self.attempt(Self::column_list) else {
            self.nested("restrictions", |parser| parser.relation(relations))?;
            return self.expect(Symbol::Close);
        };
        for test in self.value_tests()? {
            relations.push(Relation {
                column: columns[0].clone(),
                test: RelationTest::Tuple(columns.clone(), Box::new(test)),
            });
        }
        Ok(())
    }

    /// Parses `column, …)`.
    fn column_list(&mut self) -> Result<Vec<Name>, Error> {
        let columns = self.list(|parser| parser.name("a column"))?;
        self.expect(Symbol::Close).map(|()| columns)
    }

    fn column_tests(&mut self) -> Result<Vec<RelationTest>, Error> {
        if self.accept(Symbol::OpenSquare)? {
            let key = self.term()?;
            self.expect(Symbol::CloseSquare)?;
            return Ok(vec![RelationTest::Entry(key, self.comparison()?, self.term()?)]);
        }
        if self.accept_word("like")? {
            return Ok(vec![RelationTest::Like(self.term()?)]);
        }
        if self.accept_word("is")? {
            let test = if self.accept_word("not")? { RelationTest::NotNull } else { RelationTest::IsNull };
            self.expect_word("null")?;
            return Ok(vec![test]);
        }
        let is_negated = self.second().1.eq_ignore_ascii_case("contains") && self.accept_word("not")?;
        if self.accept_word("contains")? {
            return Ok(vec![RelationTest::Contains {
                is_key: self.accept_word("key")?,
                is_negated,
                term: self.term()?,
            }]);
        }
        self.value_tests()
    }

    /// The tests that apply to a column and to a tuple of columns.
    fn value_tests(&mut self) -> Result<Vec<RelationTest>, Error> {
        if !self.is_word("in") && !self.is_word("not") {
            let bounds = self.bounds(Self::key_term)?;
            return Ok(bounds.into_iter().map(|(comparison, term)| RelationTest::Compare(comparison, term)).collect());
        }
        let is_negated = self.accept_word("not")?;
        self.expect_word("in")?;
        Ok(vec![match (self.is(Symbol::Question) || self.is(Symbol::Colon), is_negated) {
            (true, false) => RelationTest::InList(self.primary()?),
            (true, true) => RelationTest::NotInList(self.primary()?),
            (false, false) => RelationTest::In(self.listed_terms()?),
            (false, true) => RelationTest::NotIn(self.listed_terms()?),
        }])
    }

    /// A term that may contain references inside a transaction. A constant such as `P1D` is not taken for a name.
    fn key_term(&mut self) -> Result<Term, Error> {
        match self.attempt(Self::term) {
            Err(_) if self.in_transaction => self.with_names(Names::References, Self::expression),
            parsed => parsed,
        }
    }

    /// `op value`, or `BETWEEN low AND high`, which is the same as `>= low` and `<= high`.
    fn bounds<T>(&mut self, value: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<(Comparison, T)>, Error> {
        if !self.accept_word("between")? {
            return Ok(vec![(self.comparison()?, value(self)?)]);
        }
        let low = value(self)?;
        self.expect_word("and")?;
        Ok(vec![(Comparison::Ge, low), (Comparison::Le, value(self)?)])
    }

    /// Parses `(term, …)`, which may be empty.
    pub(super) fn listed_terms(&mut self) -> Result<Vec<Term>, Error> {
        self.expect(Symbol::Open)?;
        let terms = if self.is(Symbol::Close) { Vec::new() } else { self.items(Self::key_term)? };
        self.expect(Symbol::Close)?;
        Ok(terms)
    }

    /// `token(columns) op value`, where the value may be `token(values)`.
    fn token_relation(&mut self, relations: &mut Vec<Relation>) -> Result<(), Error> {
        self.expect_word("token")?;
        self.expect(Symbol::Open)?;
        let columns = self.column_list()?;
        let bound = |parser: &mut Self| match parser.accept_word("token")? {
            true => parser.listed_terms().map(TokenBound::Of),
            false => parser.term().map(TokenBound::Value),
        };
        for (comparison, bound) in self.bounds(bound)? {
            let test = RelationTest::Token(TokenTest { columns: columns.clone(), comparison, bound });
            relations.push(Relation { column: columns[0].clone(), test });
        }
        Ok(())
    }
}
