//! Constants, markers, literals in brackets, and comparisons.

use super::{ITEMS_MAX, Names, Parser, unquote};
use crate::ast::{Comparison, Marker, Name, Part, Term, TermKind, TypeName};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;
use cql_value::{Duration, Type, keyword};

impl Parser<'_> {
    /// Parses a term without operators.
    pub(super) fn primary(&mut self) -> Result<Term, Error> {
        let at = self.token.at;
        self.value_count += 1;
        self.check_node_limit(self.value_count, "values")?;
        let kind = match self.token.kind {
            Kind::Symbol(Symbol::Question | Symbol::Colon) => return self.marker(),
            Kind::Integer => TermKind::Integer(self.slice().to_owned()),
            Kind::Text => TermKind::Text(unquote(self.slice(), '\'')),
            Kind::DollarText => TermKind::Text(self.slice()[2..self.slice().len() - 2].to_owned()),
            Kind::Word | Kind::QuotedName if self.at_call() => {
                return Ok(Term { kind: self.nested("values", Self::call)?, at });
            }
            Kind::Word if self.at_iso_duration() => TermKind::Duration(self.slice().to_owned()),
            Kind::Word | Kind::QuotedName if self.names != Names::None && !self.is_constant() => {
                return Ok(Term { kind: TermKind::Column(self.name("a column")?), at });
            }
            Kind::Word => self.word_term()?,
            Kind::Duration => TermKind::Duration(self.slice().to_owned()),
            Kind::Float => TermKind::Float(self.slice().to_owned()),
            Kind::Uuid => TermKind::Uuid(self.slice().to_ascii_lowercase()),
            Kind::Blob => match hex::decode(&self.slice()[2..]).ok() {
                Some(bytes) => TermKind::Blob(bytes),
                None => return Err(Error::invalid(at, "a blob literal must have an even number of hex digits")),
            },
            Kind::Symbol(Symbol::Open | Symbol::OpenSquare | Symbol::OpenCurly) => {
                return Ok(Term { kind: self.nested("values", Self::composite)?, at });
            }
            Kind::Symbol(Symbol::Minus) if self.at_negative_word() => {
                self.advance()?;
                TermKind::Float(format!("-{}", self.slice().to_ascii_lowercase()))
            }
            _ => return Err(self.unexpected("a value")),
        };
        self.advance()?;
        Ok(Term { kind, at })
    }

    /// Whether `-NaN` or `-Infinity` is next.
    pub(super) fn at_negative_word(&self) -> bool {
        let (kind, word) = self.second();
        kind == Kind::Word && ["nan", "infinity"].iter().any(|known| word.eq_ignore_ascii_case(known))
    }

    /// Whether the current word is a duration such as `P2D`. In a select list, it is a column.
    fn at_iso_duration(&self) -> bool {
        let may_be = match self.names {
            Names::None => true,
            Names::Columns => false,
            Names::References => self.slice().starts_with('P') && self.second().0 != Kind::Symbol(Symbol::Dot),
        };
        may_be && Duration::parse(self.slice()).is_some()
    }

    /// Parses `type)` after an opening bracket. Where names are terms, another term must follow.
    fn hint(&mut self) -> Result<TypeName, Error> {
        let ty = self.type_name()?;
        self.expect(Symbol::Close)?;
        let is_built_in = Type::named(&ty.name.text).is_some() || !ty.arguments.is_empty();
        let starts_term = match self.token.kind {
            Kind::Word if self.is_constant() || self.is_word("token") => true,
            Kind::Word => {
                !keyword::is_reserved(self.slice())
                    && !["as", "then", "contains", "per"].iter().any(|word| self.is_word(word))
            }
            Kind::Integer | Kind::Float if self.slice().starts_with('-') => is_built_in,
            Kind::Symbol(Symbol::OpenSquare) => is_built_in,
            Kind::Symbol(Symbol::Minus) => self.at_negative_word(),
            Kind::Symbol(symbol) => {
                matches!(symbol, Symbol::Open | Symbol::OpenCurly | Symbol::Question | Symbol::Colon)
            }
            kind => kind != Kind::End,
        };
        if starts_term || self.names == Names::None { Ok(ty) } else { Err(self.unexpected("a value")) }
    }

    /// Parses a list, set, map, tuple or user type literal, or a type hint.
    fn composite(&mut self) -> Result<TermKind, Error> {
        if self.accept(Symbol::OpenSquare)? {
            let items = if self.is(Symbol::CloseSquare) { Vec::new() } else { self.items(Self::expression)? };
            self.expect(Symbol::CloseSquare)?;
            return Ok(TermKind::List(items));
        }
        if self.accept(Symbol::Open)? {
            if self.at_name() && !self.at_iso_duration() {
                match self.attempt(Self::hint) {
                    Ok(ty) => return Ok(TermKind::Cast(ty, Box::new(self.signed()?))),
                    Err(error) if self.names == Names::None => return Err(error),
                    Err(_) => {}
                }
            }
            let items = self.list(Self::expression)?;
            self.expect(Symbol::Close)?;
            return Ok(TermKind::Tuple(items));
        }
        self.expect(Symbol::OpenCurly)?;
        let kind = if self.is(Symbol::CloseCurly) {
            TermKind::Set(Vec::new())
        } else if self.at_name()
            && !self.at_iso_duration()
            && (self.names == Names::None || self.second().0 == Kind::Symbol(Symbol::Colon))
        {
            TermKind::Fields(self.list(|parser| {
                let name: Name = parser.name("a field")?;
                parser.expect(Symbol::Colon)?;
                Ok((name, parser.expression()?))
            })?)
        } else {
            self.set_or_map()?
        };
        self.expect(Symbol::CloseCurly)?;
        Ok(kind)
    }

    fn set_or_map(&mut self) -> Result<TermKind, Error> {
        let first = self.expression()?;
        if !self.accept(Symbol::Colon)? {
            let mut items = vec![first];
            while self.accept(Symbol::Comma)? {
                self.check_length(items.len(), ITEMS_MAX)?;
                items.push(self.expression()?);
            }
            return Ok(TermKind::Set(items));
        }
        let mut entries = vec![(first, self.expression()?)];
        while self.accept(Symbol::Comma)? {
            self.check_length(entries.len(), ITEMS_MAX)?;
            let key = self.expression()?;
            self.expect(Symbol::Colon)?;
            entries.push((key, self.expression()?));
        }
        Ok(TermKind::Map(entries))
    }

    fn word_term(&self) -> Result<TermKind, Error> {
        if self.is_word("nan") || self.is_word("infinity") {
            return Ok(TermKind::Float(self.slice().to_ascii_lowercase()));
        }
        if self.is_word("null") {
            return Ok(TermKind::Null);
        }
        if self.is_word("true") || self.is_word("false") {
            return Ok(TermKind::Boolean(self.is_word("true")));
        }
        Err(self.unexpected("a value"))
    }

    pub(super) fn is_constant(&self) -> bool {
        ["true", "false", "null", "nan", "infinity"].iter().any(|word| self.is_word(word))
    }

    fn marker(&mut self) -> Result<Term, Error> {
        let at = self.token.at;
        let name = if self.accept(Symbol::Question)? {
            None
        } else {
            self.expect(Symbol::Colon)?;
            Some(self.name("a bind marker")?.text)
        };
        let index = self.markers.len();
        self.markers.push(Marker { name, at });
        Ok(Term { kind: TermKind::Marker(index), at })
    }

    /// Whether the current token is an identifier rather than a constant or a function name.
    pub(super) fn at_name(&self) -> bool {
        matches!(self.token.kind, Kind::Word | Kind::QuotedName) && !self.is_constant() && !self.at_call()
    }

    /// `[term]` or `.field`, one level deep.
    pub(super) fn part(&mut self) -> Result<Option<Part>, Error> {
        let part = if self.accept(Symbol::OpenSquare)? {
            let term = self.term()?;
            self.expect(Symbol::CloseSquare)?;
            Part::Element(term)
        } else if self.accept(Symbol::Dot)? {
            Part::Field(self.name("a field")?)
        } else {
            return Ok(None);
        };
        if self.is(Symbol::OpenSquare) || self.is(Symbol::Dot) {
            return Err(Error::syntax(
                self.token.at,
                "nested element or field access is not supported; access only one level",
            ));
        }
        Ok(Some(part))
    }

    pub(super) fn comparison(&mut self) -> Result<Comparison, Error> {
        let comparison = match self.token.kind {
            Kind::Symbol(Symbol::Eq) => Comparison::Eq,
            Kind::Symbol(Symbol::Ne) => Comparison::Ne,
            Kind::Symbol(Symbol::Lt) => Comparison::Lt,
            Kind::Symbol(Symbol::Le) => Comparison::Le,
            Kind::Symbol(Symbol::Gt) => Comparison::Gt,
            Kind::Symbol(Symbol::Ge) => Comparison::Ge,
            _ => return Err(self.unexpected("a comparison such as '='")),
        };
        self.advance()?;
        Ok(comparison)
    }
}
