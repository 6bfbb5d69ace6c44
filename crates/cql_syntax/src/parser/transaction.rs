//! Parses BEGIN TRANSACTION and BEGIN BATCH.

use super::{Names, Parser};
use crate::ast::{
    Batch, BatchKind, BodyStatement, Branch, Condition, ConditionTest, Control, Let, StatementKind, Transaction,
};
use crate::lexer::{Kind, Symbol};
use cql_value::error::{At, Error};
use cql_value::keyword;

impl Parser<'_> {
    pub(super) fn begin(&mut self) -> Result<StatementKind, Error> {
        let at = self.token.at;
        self.expect_word("begin")?;
        if self.is_word("batch") || self.is_word("unlogged") || self.is_word("counter") {
            return self.batch(at).map(StatementKind::Batch);
        }
        if self.accept_word("work")? || self.at_statement_end() || self.is_word("read") {
            return self.bare_begin();
        }
        self.expect_word("transaction")?;
        if self.at_statement_end() || self.is_word("read") {
            return self.bare_begin();
        }
        self.in_transaction = true;
        self.transaction(at).map(StatementKind::Transaction)
    }

    /// A BEGIN with nothing after it is SQL's way to write START TRANSACTION.
    fn bare_begin(&mut self) -> Result<StatementKind, Error> {
        let start = self.access_mode()?;
        let advice = self.open_transaction();
        self.expect_end().map_err(|_| advice)?;
        Ok(StatementKind::Control(start))
    }

    /// Parses READ ONLY, if it is next.
    fn access_mode(&mut self) -> Result<Control, Error> {
        if !self.accept_word("read")? {
            return Ok(Control::Start);
        }
        self.expect_word("only").map(|()| Control::StartReadOnly)
    }

    fn at_statement_end(&self) -> bool {
        self.is(Symbol::Semicolon) || self.token.kind == Kind::End
    }

    /// Parses START TRANSACTION, COMMIT or ROLLBACK, if one is next.
    pub(super) fn control(&mut self) -> Result<Option<Control>, Error> {
        if self.accept_word("start")? {
            self.expect_word("transaction")?;
            return self.access_mode().map(Some);
        }
        for (word, control) in [("commit", Control::Commit), ("rollback", Control::Rollback)] {
            if self.accept_word(word)? {
                if !self.accept_word("work")? {
                    self.accept_word("transaction")?;
                }
                return Ok(Some(control));
            }
        }
        Ok(None)
    }

    /// The error for SQL's other statements about a transaction of several requests.
    pub(super) fn open_transaction(&self) -> Error {
        let message = "send BEGIN TRANSACTION, its reads and writes, and COMMIT TRANSACTION as one statement; a \
                       transaction of several statements takes START TRANSACTION, and COMMIT or ROLLBACK";
        Error::syntax(self.token.at, message)
    }

    fn batch(&mut self, at: At) -> Result<Batch, Error> {
        let kind = match () {
            () if self.accept_word("unlogged")? => BatchKind::Unlogged,
            () if self.accept_word("counter")? => BatchKind::Counter,
            () => BatchKind::Logged,
        };
        self.expect_word("batch")?;
        let using = self.using()?;
        let mut mutations = Vec::new();
        while self.at_mutation() {
            self.check_length(mutations.len(), super::ITEMS_MAX)?;
            mutations.push(self.mutation()?);
            self.accept(Symbol::Semicolon)?;
        }
        if !self.accept_word("apply")? {
            return Err(self.unexpected("INSERT, UPDATE, DELETE or APPLY BATCH"));
        }
        self.expect_word("batch")?;
        Ok(Batch { kind, using, mutations, at })
    }

    fn transaction(&mut self, at: At) -> Result<Transaction, Error> {
        let mut lets = Vec::new();
        while self.is_word("let") {
            self.check_list_limit(lets.len())?;
            lets.push(self.let_clause()?);
            self.expect(Symbol::Semicolon)?;
        }
        let mut returning = None;
        if self.is_word("select") {
            returning = Some(self.returning()?);
            self.expect(Symbol::Semicolon)?;
        }
        let body = self.steps()?;
        if !self.accept_word("commit")? && !self.accept_word("apply")? {
            return Err(self.unexpected("INSERT, UPDATE, DELETE, IF or COMMIT TRANSACTION"));
        }
        if !self.accept_word("transaction")? {
            return Err(self.unexpected("TRANSACTION, as in COMMIT TRANSACTION,"));
        }
        Ok(Transaction { lets, returning, body, at })
    }

    fn steps(&mut self) -> Result<Vec<BodyStatement>, Error> {
        let mut steps = Vec::new();
        while self.at_mutation() || self.is_word("if") {
            if self.accept_word("if")? {
                steps.push(BodyStatement::If(self.nested("IF blocks", Self::branches)?));
                self.accept(Symbol::Semicolon)?;
            } else {
                self.check_length(self.steps, super::ITEMS_MAX)?;
                self.steps += 1;
                steps.push(BodyStatement::Mutation(Box::new(self.mutation()?)));
                self.expect(Symbol::Semicolon)?;
            }
        }
        Ok(steps)
    }

    /// Parses all that follows IF, up to and including END IF.
    fn branches(&mut self) -> Result<Vec<Branch>, Error> {
        let mut branches = Vec::new();
        loop {
            self.check_list_limit(branches.len())?;
            let condition = self.with_names(Names::References, Self::condition)?;
            if !self.accept_word("then")? {
                return Err(self.unexpected("AND, OR or THEN"));
            }
            branches.push(Branch { condition: Some(condition), body: self.steps()? });
            if !self.accept_word("else")? {
                break;
            }
            if !self.accept_word("if")? {
                branches.push(Branch { condition: None, body: self.steps()? });
                break;
            }
        }
        if !self.accept_word("end")? {
            return Err(self.unexpected("INSERT, UPDATE, DELETE or END IF"));
        }
        self.expect_word("if").map(|()| branches)
    }

    fn let_clause(&mut self) -> Result<Let, Error> {
        self.expect_word("let")?;
        if self.token.kind == Kind::Word && keyword::is_keyword(self.slice()) {
            return Err(self.unexpected("a name that is not a keyword"));
        }
        if self.token.kind != Kind::Word {
            return Err(self.unexpected("an unquoted name after LET"));
        }
        let name = self.name("a LET")?;
        self.expect(Symbol::Eq)?;
        self.expect(Symbol::Open)?;
        let select = self.let_select()?;
        self.expect(Symbol::Close)?;
        Ok(Let { name, select })
    }

    fn condition(&mut self) -> Result<Condition, Error> {
        self.joined("or", Condition::Any, |parser| parser.joined("and", Condition::All, Self::negation))
    }

    /// One or more of `item`, separated by `word`.
    fn joined(
        &mut self,
        word: &str,
        join: fn(Vec<Condition>) -> Condition,
        item: fn(&mut Self) -> Result<Condition, Error>,
    ) -> Result<Condition, Error> {
        let mut items = vec![item(self)?];
        while self.accept_word(word)? {
            self.check_list_limit(items.len())?;
            items.push(item(self)?);
        }
        Ok(if items.len() == 1 { items.remove(0) } else { join(items) })
    }

    fn negation(&mut self) -> Result<Condition, Error> {
        if self.accept_word("not")? {
            return Ok(Condition::Not(Box::new(self.nested("conditions", Self::negation)?)));
        }
        if !self.is(Symbol::Open) {
            return self.test();
        }
        // A bracket starts either a term or a condition. The error is that of the reading that gets further.
        self.attempt(Self::test).or_else(|first| {
            self.advance()?;
            let inner =
                self.nested("conditions", Self::condition).and_then(|inner| self.expect(Symbol::Close).map(|()| inner));
            inner.map_err(|second| std::cmp::max_by_key(first, second, |error| (error.line(), error.column())))
        })
    }

    fn test(&mut self) -> Result<Condition, Error> {
        if self.is_word("token") {
            return Err(self.unexpected("a reference or a value"));
        }
        let left = self.expression()?;
        if self.accept_word("is")? {
            let test = if self.accept_word("not")? { ConditionTest::NotNull } else { ConditionTest::Null };
            return self.expect_word("null").map(|()| Condition::Test(left, test));
        }
        let is_negated = self.accept_word("not")?;
        let test = if self.accept_word("in")? {
            self.expect(Symbol::Open)?;
            let terms = if self.is(Symbol::Close) { Vec::new() } else { self.items(Self::expression)? };
            self.expect(Symbol::Close)?;
            ConditionTest::In(terms)
        } else if self.accept_word("contains")? {
            match self.accept_word("key")? {
                true => ConditionTest::ContainsKey(self.expression()?),
                false => ConditionTest::Contains(self.expression()?),
            }
        } else if is_negated {
            return Err(self.unexpected("IN or CONTAINS"));
        } else {
            ConditionTest::Compare(self.comparison()?, self.expression()?)
        };
        let test = Condition::Test(left, test);
        Ok(if is_negated { Condition::Not(Box::new(test)) } else { test })
    }
}
