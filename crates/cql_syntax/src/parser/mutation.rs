//! Parses INSERT, UPDATE and DELETE.

use super::{Names, Parser};
use crate::ast::{
    Assignment, AssignmentOp, Delete, Insert, Json, Name, Operand, Operator, Part, Relation, RowCondition,
    RowConditionKind, RowTest, RowTestKind, TableName, Term, TermKind, Update, Using,
};
use crate::lexer::{Kind, Symbol};
use cql_value::error::{At, Error};

impl Parser<'_> {
    pub(super) fn insert(&mut self) -> Result<Insert, Error> {
        let at = self.token.at;
        self.expect_word("insert")?;
        self.expect_word("into")?;
        let table = self.table_name()?;
        if self.is_word("json") {
            return self.insert_json(table, at);
        }
        self.expect(Symbol::Open)?;
        let columns = self.list(|parser| parser.name("a column"))?;
        self.expect(Symbol::Close)?;
        self.expect_word("values")?;
        let values_at = self.token.at;
        self.expect(Symbol::Open)?;
        let values = self.list(Self::operand)?;
        self.expect(Symbol::Close)?;
        if columns.len() != values.len() {
            let message = format!("{} columns but {} values; give one value per column", columns.len(), values.len());
            return Err(Error::invalid(values_at, message));
        }
        let condition = self.insert_condition()?;
        let using = self.using()?;
        Ok(Insert { table, values: columns.into_iter().zip(values).collect(), json: None, condition, using, at })
    }

    fn insert_json(&mut self, table: TableName, at: At) -> Result<Insert, Error> {
        self.expect_word("json")?;
        let text_at = self.token.at;
        let text = self.term()?;
        if !matches!(text.kind, TermKind::Text(_) | TermKind::Marker(_)) {
            return Err(Error::syntax(text_at, "a string or a bind marker expected after JSON"));
        }
        let mut keeps_others = false;
        if self.accept_word("default")? {
            keeps_others = self.accept_word("unset")?;
            if !keeps_others {
                self.expect_word("null")?;
            }
        }
        let condition = self.insert_condition()?;
        let using = self.using()?;
        let json = Some(Json { text, keeps_others, at: text_at });
        Ok(Insert { table, values: Vec::new(), json, condition, using, at })
    }

    fn insert_condition(&mut self) -> Result<Option<RowCondition>, Error> {
        let at = self.token.at;
        if !self.accept_word("if")? {
            return Ok(None);
        }
        self.expect_word("not")?;
        self.expect_word("exists")?;
        Ok(Some(RowCondition { kind: RowConditionKind::NotExists, at }))
    }

    pub(super) fn update(&mut self) -> Result<Update, Error> {
        let at = self.token.at;
        self.expect_word("update")?;
        let table = self.table_name()?;
        let using = self.using()?;
        self.expect_word("set")?;
        let assignments = self.list(Self::assignment)?;
        let relations = self.written_rows()?;
        let condition = self.row_condition()?;
        Ok(Update { table, using, assignments, relations, condition, at })
    }

    pub(super) fn delete(&mut self) -> Result<Delete, Error> {
        let at = self.token.at;
        self.expect_word("delete")?;
        let columns = if self.is_word("from") { Vec::new() } else { self.list(Self::deleted_column)? };
        self.expect_word("from")?;
        let table = self.table_name()?;
        let using = self.using()?;
        if let Some(ttl) = &using.ttl {
            return Err(Error::syntax(ttl.at, "USING TTL is not allowed on DELETE"));
        }
        let relations = self.written_rows()?;
        let condition = self.row_condition()?;
        Ok(Delete { columns, table, using, relations, condition, at })
    }

    fn written_rows(&mut self) -> Result<Vec<Relation>, Error> {
        if self.in_job && !self.is_word("where") {
            return Ok(Vec::new());
        }
        self.expect_word("where")?;
        self.relations()
    }

    fn deleted_column(&mut self) -> Result<(Name, Option<Part>), Error> {
        Ok((self.name("a column")?, self.part()?))
    }

    pub(super) fn using(&mut self) -> Result<Using, Error> {
        let mut using = Using::default();
        if !self.accept_word("using")? {
            return Ok(using);
        }
        loop {
            let slot = if self.is_word("timestamp") {
                &mut using.timestamp
            } else if self.is_word("ttl") || self.is_word("expiry") {
                using.is_expiry = self.is_word("expiry");
                &mut using.ttl
            } else {
                return Err(self.unexpected("TIMESTAMP, TTL or EXPIRY"));
            };
            if slot.is_some() {
                return Err(Error::syntax(self.token.at, "USING may set TIMESTAMP once, and TTL or EXPIRY once"));
            }
            self.advance()?;
            *slot = Some(self.value()?);
            if !self.accept_word("and")? {
                return Ok(using);
            }
        }
    }

    fn row_condition(&mut self) -> Result<Option<RowCondition>, Error> {
        let at = self.token.at;
        if !self.accept_word("if")? {
            return Ok(None);
        }
        if self.is_word("exists") && self.second().0 != Kind::Symbol(Symbol::Eq) {
            self.advance()?;
            return Ok(Some(RowCondition { kind: RowConditionKind::Exists, at }));
        }
        let mut tests = vec![self.row_test()?];
        while self.accept_word("and")? {
            self.check_list_limit(tests.len())?;
            tests.push(self.row_test()?);
        }
        Ok(Some(RowCondition { kind: RowConditionKind::Columns(tests), at }))
    }

    fn row_test(&mut self) -> Result<RowTest, Error> {
        let (column, part) = (self.name("a column")?, self.part()?);
        let kind = if self.accept_word("in")? {
            match self.is(Symbol::Question) || self.is(Symbol::Colon) {
                true => RowTestKind::InList(self.primary()?),
                false => RowTestKind::In(self.listed_terms()?),
            }
        } else if part.is_none() && self.accept_word("contains")? {
            match self.accept_word("key")? {
                true => RowTestKind::ContainsKey(self.term()?),
                false => RowTestKind::Contains(self.term()?),
            }
        } else {
            RowTestKind::Compare(self.comparison()?, self.term()?)
        };
        Ok(RowTest { column, part, kind })
    }

    fn assignment(&mut self) -> Result<Assignment, Error> {
        let column = self.name("a column")?;
        let part = self.part()?;
        if part.is_some() {
            self.expect(Symbol::Eq)?;
            return Ok(Assignment { column, part, op: AssignmentOp::Set, operand: self.operand()? });
        }
        if self.accept(Symbol::AddAssign)? {
            return Ok(Assignment { column, part, op: AssignmentOp::Add, operand: self.operand()? });
        }
        if self.accept(Symbol::SubtractAssign)? {
            return Ok(Assignment { column, part, op: AssignmentOp::Subtract, operand: self.operand()? });
        }
        self.expect(Symbol::Eq)?;
        let whole = self.with_names(Names::References, Self::expression)?;
        let as_expression = self.in_job.then(|| whole.clone());
        let (op, term) = match (split_assigned(&column, whole), as_expression) {
            // In a job, `b = a + 1` and `n = 1 + n` are sums, and only a list can be prepended to.
            (Err(_), Some(whole)) => (AssignmentOp::Set, whole),
            (Ok((AssignmentOp::Prepend, term)), Some(whole)) if !matches!(term.kind, TermKind::List(_)) => {
                (AssignmentOp::Set, whole)
            }
            (split, _) => split?,
        };
        if !self.in_transaction && !self.in_job && term.reads_rows() {
            return Err(Error::syntax(
                term.at,
                format!("a value expected; column {} can only be computed from itself, as in c = c + 1", column.text),
            ));
        }
        Ok(Assignment { column, part, op, operand: term.into() })
    }

    /// Parses a term, which inside a transaction may contain references.
    fn value(&mut self) -> Result<Term, Error> {
        let names = if self.in_transaction || self.in_job { Names::References } else { Names::None };
        self.with_names(names, Self::expression)
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        self.value().map(Operand::from)
    }
}

/// Recognizes `column + terms`, `column - terms` and `term + column` on the right of `column =`.
fn split_assigned(column: &Name, term: Term) -> Result<(AssignmentOp, Term), Error> {
    let TermKind::Arithmetic(left, operator @ (Operator::Add | Operator::Subtract), right) = &term.kind else {
        return Ok((AssignmentOp::Set, term));
    };
    let (left, operator, right) = (left.clone(), *operator, right.clone());
    let op = if operator == Operator::Add { AssignmentOp::Add } else { AssignmentOp::Subtract };
    if let Some(name) = left.as_name() {
        return same_column(column, name).map(|()| (op, *right));
    }
    if let Some(name) = right.as_name().filter(|_| operator == Operator::Add) {
        return same_column(column, name).map(|()| (AssignmentOp::Prepend, *left));
    }
    Ok(match split_assigned(column, *left)? {
        // `c - a + b` is `c - (a - b)`.
        (first @ (AssignmentOp::Add | AssignmentOp::Subtract), rest) => {
            let operator = if first == op { Operator::Add } else { Operator::Subtract };
            (first, Term { at: rest.at, kind: TermKind::Arithmetic(Box::new(rest), operator, right) })
        }
        _ => (AssignmentOp::Set, term),
    })
}

fn same_column(assigned: &Name, named: &Name) -> Result<(), Error> {
    if assigned.text == named.text {
        return Ok(());
    }
    let message = format!("column {} can only be computed from itself, not from {}", assigned.text, named.text);
    Err(Error::syntax(named.at, message))
}
