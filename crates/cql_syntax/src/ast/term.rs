//! Terms: constants, markers and the expressions made of them and of columns.

use super::{ColumnSelector, Function, Name, Operand, Operator, Part, Reference, TypeName};
use cql_value::error::At;

/// A constant, a marker or an expression.
#[derive(Clone, PartialEq, Debug)]
pub struct Term {
    /// The kind of term and its contents.
    pub kind: TermKind,
    /// The position in the text.
    pub at: At,
}

/// Kinds of term. Numbers are kept as text, because their type is known only once the column is resolved.
#[derive(Clone, PartialEq, Debug)]
pub enum TermKind {
    /// `null`
    Null,
    /// An integer with an optional sign.
    Integer(String),
    /// A number with a decimal point or exponent, NaN or Infinity.
    Float(String),
    /// `0x…`
    Blob(Vec<u8>),
    /// A UUID literal.
    Uuid(String),
    /// `[…]`
    List(Vec<Term>),
    /// `{…}`; without elements it may also be an empty map.
    Set(Vec<Term>),
    /// `{key: value, …}`
    Map(Vec<(Term, Term)>),
    /// `(…)`
    Tuple(Vec<Term>),
    /// `{field: value, …}`
    Fields(Vec<(Name, Term)>),
    /// A string, unescaped.
    Text(String),
    /// `true` or `false`
    Boolean(bool),
    /// A bind marker, as an index into [`Statement::markers`](super::Statement::markers).
    Marker(usize),
    /// `function(terms)`
    Call(Name, Vec<Term>),
    /// `(type) term`
    Cast(TypeName, Box<Term>),
    /// A duration such as `1h30m`, as written.
    Duration(String),
    /// `CAST(term AS type)`
    Convert(Box<Term>, Name),
    /// `term operator term`
    Arithmetic(Box<Term>, Operator, Box<Term>),
    /// `-term`
    Negate(Box<Term>),
    /// A column in a select list, or a LET in the rest of a transaction.
    Column(Name),
    /// `term.field`, or a column of a LET.
    Field(Box<Term>, Name),
    /// `term[key]`
    Element(Box<Term>, Box<Term>),
    /// `term[low..high]`
    Slice(Box<Term>, Option<Box<Term>>, Option<Box<Term>>),
    /// `count(*)`
    CountRows,
}

impl Term {
    /// The terms directly inside this one.
    pub fn children(&self) -> Vec<&Self> {
        match &self.kind {
            TermKind::List(terms) | TermKind::Set(terms) | TermKind::Tuple(terms) | TermKind::Call(_, terms) => {
                terms.iter().collect()
            }
            TermKind::Map(entries) => entries.iter().flat_map(|(key, value)| [key, value]).collect(),
            TermKind::Fields(fields) => fields.iter().map(|(_, value)| value).collect(),
            TermKind::Cast(_, inner)
            | TermKind::Convert(inner, _)
            | TermKind::Negate(inner)
            | TermKind::Field(inner, _) => vec![inner],
            TermKind::Arithmetic(left, _, right) | TermKind::Element(left, right) => vec![left, right],
            TermKind::Slice(inner, low, high) => {
                [Some(inner), low.as_ref(), high.as_ref()].into_iter().flatten().map(|term| &**term).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Like [`Self::children`], to change them.
    pub fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.kind {
            TermKind::List(terms) | TermKind::Set(terms) | TermKind::Tuple(terms) | TermKind::Call(_, terms) => {
                terms.iter_mut().collect()
            }
            TermKind::Map(entries) => entries.iter_mut().flat_map(|(key, value)| [key, value]).collect(),
            TermKind::Fields(fields) => fields.iter_mut().map(|(_, value)| value).collect(),
            TermKind::Cast(_, inner)
            | TermKind::Convert(inner, _)
            | TermKind::Negate(inner)
            | TermKind::Field(inner, _) => vec![inner],
            TermKind::Arithmetic(left, _, right) | TermKind::Element(left, right) => vec![left, right],
            TermKind::Slice(inner, low, high) => {
                [Some(inner), low.as_mut(), high.as_mut()].into_iter().flatten().map(|term| &mut **term).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether the term names a column or a LET, or counts rows.
    pub fn reads_rows(&self) -> bool {
        matches!(self.kind, TermKind::Column(_) | TermKind::CountRows)
            || self.children().into_iter().any(Self::reads_rows)
    }

    /// The term without an element or field access at its end, and that access.
    fn split_part(&self) -> (&Self, Option<Part>) {
        match &self.kind {
            TermKind::Field(inner, name) => (inner, Some(Part::Field(name.clone()))),
            TermKind::Element(inner, key) if !key.reads_rows() => (inner, Some(Part::Element((**key).clone()))),
            _ => (self, None),
        }
    }

    /// The name, if the term is nothing else.
    pub fn as_name(&self) -> Option<&Name> {
        if let TermKind::Column(name) = &self.kind { Some(name) } else { None }
    }

    /// The term as a reference of a transaction, if it has that form.
    pub fn as_reference(&self) -> Option<Reference> {
        let of_column = |term: &Self, part| match &term.kind {
            TermKind::Field(row, column) => {
                Some(Reference { name: row.as_name()?.clone(), column: Some(column.clone()), part })
            }
            _ => None,
        };
        let of_row = || Some(Reference { name: self.as_name()?.clone(), column: None, part: None });
        of_column(self, None).or_else(of_row).or_else(|| {
            let (inner, part) = self.split_part();
            of_column(inner, part)
        })
    }

    /// The term as a column, a part of one or a [`Function`] of one, if it has that form.
    pub fn as_column_selector(&self) -> Option<ColumnSelector> {
        let (function, arguments) = match &self.kind {
            TermKind::CountRows => {
                let column = Name { text: "*".to_owned(), at: self.at };
                return Some(ColumnSelector {
                    function: Some(Function::Count),
                    column,
                    others: Vec::new(),
                    part: None,
                });
            }
            TermKind::Call(name, arguments) => (Some(Function::named(&name.text)?), &arguments[..]),
            _ => (None, std::slice::from_ref(self)),
        };
        let (first, others) = arguments.split_first()?;
        let (column, part) = first.split_part();
        let fits = (part.is_none() || function.is_none_or(Function::is_time))
            && (others.is_empty() || function == Some(Function::Token));
        let others = others.iter().map(|term| term.as_name().cloned()).collect::<Option<_>>()?;
        fits.then_some(ColumnSelector { function, column: column.as_name()?.clone(), others, part })
    }
}

impl From<Term> for Operand {
    fn from(term: Term) -> Self {
        match term.as_reference() {
            Some(reference) => Self::Reference(reference),
            None if term.reads_rows() => Self::Computed(term),
            None => Self::Term(term),
        }
    }
}

impl Reference {
    /// The inverse of [`Term::as_reference`].
    pub fn to_term(&self) -> Term {
        let term = |kind| Term { kind, at: self.name.at };
        let parts = self.column.iter().cloned().map(Part::Field).chain(self.part.clone());
        parts.fold(term(TermKind::Column(self.name.clone())), |inner, part| match part {
            Part::Field(name) => term(TermKind::Field(Box::new(inner), name)),
            Part::Element(key) => term(TermKind::Element(Box::new(inner), Box::new(key))),
        })
    }
}
