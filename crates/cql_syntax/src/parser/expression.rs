//! Parses operators, function calls, and access to elements and fields.

use super::{Names, Parser};
use crate::ast::{Name, Operator, Term, TermKind};
use crate::lexer::{Kind, Symbol};
use cql_value::error::{At, Error};

/// The most levels of operators and brackets in a term. Each operator of `a + b + c` adds one.
const HEIGHT_MAX: usize = 48;

impl Parser<'_> {
    /// Parses a term in which no name may occur.
    pub(super) fn term(&mut self) -> Result<Term, Error> {
        self.with_names(Names::None, Self::expression)
    }

    pub(super) fn expression(&mut self) -> Result<Term, Error> {
        let mut sum = self.product()?;
        loop {
            // The lexer reads `a -1` as a name and a negative number.
            let is_signed = matches!(self.token.kind, Kind::Integer | Kind::Float) && self.slice().starts_with('-');
            let operator = match () {
                () if is_signed && self.names != Names::None || self.accept(Symbol::Plus)? => Operator::Add,
                () if self.accept(Symbol::Minus)? => Operator::Subtract,
                () => return Ok(sum),
            };
            let right = self.product()?;
            sum = combined(sum.at, TermKind::Arithmetic(Box::new(sum), operator, Box::new(right)))?;
        }
    }

    fn product(&mut self) -> Result<Term, Error> {
        let mut product = self.signed()?;
        loop {
            let operator = match self.token.kind {
                Kind::Symbol(Symbol::Star) => Operator::Multiply,
                Kind::Symbol(Symbol::Slash) => Operator::Divide,
                Kind::Symbol(Symbol::Percent) => Operator::Remainder,
                _ => return Ok(product),
            };
            self.advance()?;
            let right = self.signed()?;
            product = combined(product.at, TermKind::Arithmetic(Box::new(product), operator, Box::new(right)))?;
        }
    }

    pub(super) fn signed(&mut self) -> Result<Term, Error> {
        if !self.is(Symbol::Minus) || self.at_negative_word() {
            return self.accessed();
        }
        let at = self.advance()?.at;
        let operand = self.accessed()?;
        match &operand.kind {
            // The lexer takes the sign as part of `-3d`, but not of the ISO 8601 forms.
            TermKind::Duration(text) if text.starts_with(['P', 'p']) => {
                Ok(Term { kind: TermKind::Duration(format!("-{text}")), at })
            }
            _ => combined(at, TermKind::Negate(Box::new(operand))),
        }
    }

    /// A primary term with any number of `.field`, `[key]` and `[low..high]` after it.
    fn accessed(&mut self) -> Result<Term, Error> {
        let mut term = self.primary()?;
        while self.names != Names::None {
            let at = term.at;
            let kind = if self.accept(Symbol::Dot)? {
                TermKind::Field(Box::new(term), self.name("a column or field")?)
            } else if self.accept(Symbol::OpenSquare)? {
                self.nested("values", |parser| parser.element_or_slice(Box::new(term)))?
            } else {
                break;
            };
            term = combined(at, kind)?;
        }
        Ok(term)
    }

    fn element_or_slice(&mut self, of: Box<Term>) -> Result<TermKind, Error> {
        let low = if self.is(Symbol::Range) { None } else { Some(Box::new(self.expression()?)) };
        let kind = match (self.accept(Symbol::Range)?, low) {
            (false, Some(key)) => TermKind::Element(of, key),
            (_, low @ Some(_)) if self.is(Symbol::CloseSquare) => TermKind::Slice(of, low, None),
            (_, low) => TermKind::Slice(of, low, Some(Box::new(self.expression()?))),
        };
        self.expect(Symbol::CloseSquare).map(|()| kind)
    }

    /// Whether the current token starts `function(` or `keyspace.function(`.
    pub(super) fn at_call(&self) -> bool {
        if !matches!(self.token.kind, Kind::Word | Kind::QuotedName) || self.is_constant() {
            return false;
        }
        let mut ahead = self.lexer;
        let mut next = || ahead.next_token().map_or(Kind::End, |token| token.kind);
        match next() {
            Kind::Symbol(Symbol::Dot) => {
                matches!(next(), Kind::Word | Kind::QuotedName) && next() == Kind::Symbol(Symbol::Open)
            }
            kind => kind == Kind::Symbol(Symbol::Open),
        }
    }

    pub(super) fn call(&mut self) -> Result<TermKind, Error> {
        if self.second().0 == Kind::Symbol(Symbol::Dot) {
            if !self.accept_word("system")? {
                return Err(self.refused("user-defined functions"));
            }
            self.advance()?;
        }
        let name = match self.is_word("token") {
            true => Name { text: "token".to_owned(), at: self.advance()?.at },
            false => self.name("a function")?,
        };
        self.expect(Symbol::Open)?;
        let is_number = self.token.kind == Kind::Integer && self.second().0 == Kind::Symbol(Symbol::Close);
        let kind = match &*name.text {
            "count" if self.names == Names::Columns && (is_number || self.is(Symbol::Star)) => {
                self.advance()?;
                TermKind::CountRows
            }
            "cast" => {
                let term = self.expression()?;
                self.expect_word("as")?;
                TermKind::Convert(Box::new(term), self.name("a type")?)
            }
            _ if self.is(Symbol::Close) => TermKind::Call(name, Vec::new()),
            _ => TermKind::Call(name, self.list(Self::expression)?),
        };
        self.expect(Symbol::Close).map(|()| kind)
    }
}

fn combined(at: At, kind: TermKind) -> Result<Term, Error> {
    fn height(term: &Term) -> usize {
        1 + term.children().into_iter().map(height).max().unwrap_or_default()
    }
    let term = Term { kind, at };
    if height(&term) > HEIGHT_MAX {
        return Err(Error::syntax(at, format!("the expression has more than {HEIGHT_MAX} levels of operators")));
    }
    Ok(term)
}
