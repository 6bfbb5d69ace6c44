//! Type checking of expressions.
//!
//! A literal or marker has no type of its own. It takes the type of its receiver or of the other operand, or else the
//! usual one for its spelling.

use super::label::label;
use super::literal::{KEPT, constant, is_parenthesized, part_name, part_types};
use super::prepared::Extra;
use super::strict::Site;
use super::{Binder, ColumnSpec};
use crate::expr::{Builtin, Expr, TimeFunction};
use crate::template::Source;
use cql_syntax::ast::{Name, Operator, Term, TermKind, TypeName};
use cql_value::arithmetic::common_type;
use cql_value::error::{At, Error};
use cql_value::{Type, from_text, is_number};

/// Maximum number of values that expressions and JSON may produce in one statement.
const HIDDEN_MAX: usize = cql_syntax::parser::NODES_MAX;

/// What the names in an expression stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Constants,
    /// The columns of this table, and aggregates of them.
    Row(usize),
    /// The columns of this table, inside an aggregate or GROUP BY.
    Argument(usize),
    /// The LETs of a transaction.
    References,
}

pub(super) struct Typed {
    pub(super) expr: Expr,
    pub(super) ty: Type,
}

impl Typed {
    pub(super) fn call(function: Builtin, arguments: impl IntoIterator<Item = Self>, ty: Type) -> Self {
        Self { expr: Expr::Call(function, arguments.into_iter().map(|argument| argument.expr).collect()), ty }
    }

    /// This number as one of type `ty`.
    pub(super) fn converted(self, ty: &Type) -> Self {
        if self.ty == *ty {
            self
        } else {
            Self::call(Builtin::Convert(self.ty.clone(), ty.clone()), [self], ty.clone())
        }
    }
}

impl ColumnSpec {
    pub(super) fn with(&self, name: String, ty: &Type) -> Self {
        Self { keyspace: self.keyspace.clone(), table: self.table.clone(), name, ty: ty.clone() }
    }
}

/// The term without brackets around it. The parser cannot tell them from a tuple with one component.
pub(super) fn unbracketed(term: &Term) -> &Term {
    match &term.kind {
        TermKind::Tuple(terms) if terms.len() == 1 => unbracketed(&terms[0]),
        _ => term,
    }
}

/// Whether the term's type can only come from its context.
pub(super) fn is_untyped(term: &Term) -> bool {
    match &term.kind {
        TermKind::List(terms) | TermKind::Set(terms) => terms.iter().all(is_untyped),
        TermKind::Tuple(terms) => terms.iter().any(is_untyped),
        TermKind::Call(name, _) => is_from_json(name),
        TermKind::Null | TermKind::Marker(_) | TermKind::Map(_) | TermKind::Fields(_) => true,
        kind => constant(kind).is_some(),
    }
}

fn is_from_json(name: &Name) -> bool {
    matches!(&*name.text, "fromjson" | "from_json")
}

/// The usual type for the spelling of a literal.
fn spelled_type(term: &Term) -> Option<Type> {
    let first = |terms: &[Term]| terms.iter().find_map(spelled_type).map(Box::new);
    Some(match &unbracketed(term).kind {
        TermKind::Integer(digits) if digits.parse::<i32>().is_ok() => Type::Int,
        TermKind::Integer(digits) if digits.parse::<i64>().is_ok() => Type::BigInt,
        TermKind::Integer(_) => Type::VarInt,
        TermKind::Float(_) => Type::Double,
        TermKind::Text(text) if text.is_ascii() => Type::Ascii,
        TermKind::Text(_) => Type::Text,
        TermKind::Boolean(_) => Type::Boolean,
        TermKind::Blob(_) => Type::Blob,
        TermKind::Uuid(_) => Type::Uuid,
        TermKind::Duration(_) => Type::Duration,
        TermKind::List(terms) => Type::List(first(terms)?),
        TermKind::Set(terms) => Type::Set(first(terms)?),
        TermKind::Tuple(terms) => Type::Tuple(terms.iter().map(spelled_type).collect::<Option<_>>()?),
        TermKind::Map(entries) => {
            Type::Map(Box::new(entries.iter().find_map(|(key, value)| spelled_type(key).zip(spelled_type(value)))?))
        }
        _ => return None,
    })
}

/// The type of an untyped term: `wanted` if the term is valid for it, or else that of its spelling.
fn assumed_type(term: &Term, wanted: Option<&Type>) -> Option<Type> {
    let fits = |ty: &&Type| constant(&unbracketed(term).kind).is_none_or(|constant| from_text(ty, constant).is_ok());
    wanted.filter(fits).cloned().or_else(|| spelled_type(term))
}

impl Binder<'_> {
    /// Binds a function call or operation without names. It is evaluated when values are bound.
    pub(super) fn computed(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Source, Error> {
        if let TermKind::Call(name, arguments) = &term.kind
            && let ([text], true) = (&arguments[..], is_from_json(name))
        {
            return self.json_value(spec, name, text);
        }
        let expr = self.in_scope(Scope::Constants, |binder| binder.expression_for(spec, term))?;
        let extra = Extra::Expression(expr, term.at, self.site_of(spec));
        Ok(Source::Marker { index: self.hide(1, extra, term.at)?, ty: spec.ty.clone() })
    }

    /// Binds the timestamp string `'now'`.
    pub(super) fn current_timestamp(&mut self, at: At) -> Result<Source, Error> {
        let now = Expr::Call(Builtin::Time(TimeFunction::Timestamp), Vec::new());
        Ok(Source::Marker {
            index: self.hide(1, Extra::Expression(now, at, Site::default()), at)?,
            ty: Type::Timestamp,
        })
    }

    /// Reserves `count` hidden markers after the client's, for the values that `extra` computes. Returns the first
    /// index.
    pub(super) fn hide(&mut self, count: usize, extra: Extra, at: At) -> Result<usize, Error> {
        let first = self.hidden;
        self.hidden += count;
        if self.hidden > HIDDEN_MAX {
            let message = format!("functions and JSON produce more than {HIDDEN_MAX} values; split the statement");
            return Err(Error::invalid(at, message));
        }
        self.extras.push(extra);
        Ok(self.markers.len() + first)
    }

    pub(super) fn in_scope<T>(&mut self, scope: Scope, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let bound = bind(self);
        self.scope = outer;
        bound
    }

    /// Binds `(type) term`. A hint converts nothing: the term must be valid for both the hinted and the receiving type.
    pub(super) fn cast(&mut self, spec: &ColumnSpec, of: &TypeName, term: &Term) -> Result<Source, Error> {
        let ty = cql_schema::resolve::types::resolve(of, self.schema, &spec.keyspace)?;
        check_assignable(spec, &ty, &of.name.text, of.name.at)?;
        if let Some(constant) = constant(&term.kind) {
            from_text(&ty, constant).map_err(|why| Error::invalid(term.at, format!("column {}: {why}", spec.name)))?;
        }
        self.source_of(spec.clone(), term)
    }

    /// Binds `term` as a value for `spec`.
    pub(super) fn expression_for(&mut self, spec: &ColumnSpec, term: &Term) -> Result<Expr, Error> {
        let wrong = |why: String| Error::invalid(term.at, format!("column {}: {why}", spec.name));
        match &term.kind {
            TermKind::Tuple(terms) if is_parenthesized(&spec.ty, terms) => self.expression_for(spec, &terms[0]),
            TermKind::List(_) | TermKind::Set(_) | TermKind::Tuple(_) | TermKind::Map(_) | TermKind::Fields(_)
                if term.reads_rows() =>
            {
                let mut parts = Vec::new();
                for (position, (ty, part)) in part_types(&spec.ty, &term.kind).map_err(wrong)?.into_iter().enumerate() {
                    let spec = spec.with(part_name(spec, position), ty);
                    self.count_type(ty, KEPT, term.at)?;
                    parts.push(part.map_or(Ok(Expr::Constant(None)), |part| self.expression_for(&spec, part))?);
                }
                Ok(Expr::Call(Builtin::Build(spec.ty.clone()), parts))
            }
            TermKind::Call(name, _) if is_from_json(name) && (term.reads_rows() || term.children().len() != 1) => {
                Err(Error::invalid(term.at, "fromJson() takes one constant or bind marker"))
            }
            TermKind::List(_) | TermKind::Set(_) | TermKind::Tuple(_) => {
                self.source_of(spec.clone(), term).map(Expr::from)
            }
            _ if is_untyped(term) => self.source_of(spec.clone(), term).map(Expr::from),
            _ => {
                let typed = self.expression(spec, term, Some(&spec.ty))?;
                if self.scope == Scope::References
                    && is_number(&spec.ty)
                    && is_number(&typed.ty)
                    && common_type(&spec.ty, &typed.ty) == common_type(&spec.ty, &spec.ty)
                {
                    return Ok(typed.converted(&spec.ty).expr);
                }
                check_assignable(spec, &typed.ty, &label(term), term.at)?;
                Ok(if spec.ty == typed.ty {
                    typed.expr
                } else {
                    Expr::Call(Builtin::Reinterpret(spec.ty.clone()), vec![typed.expr])
                })
            }
        }
    }

    /// Binds `term` and finds its type. `place` names its markers, and `wanted` is the type that its context prefers.
    pub(super) fn expression(
        &mut self,
        place: &ColumnSpec,
        term: &Term,
        wanted: Option<&Type>,
    ) -> Result<Typed, Error> {
        let typed = self.uncounted_expression(place, term, wanted)?;
        self.count_result_type(&typed.ty, term.at)?;
        Ok(typed)
    }

    fn uncounted_expression(&mut self, place: &ColumnSpec, term: &Term, wanted: Option<&Type>) -> Result<Typed, Error> {
        if let Some(input) = self.input(term)? {
            return Ok(input);
        }
        if is_untyped(term) {
            let ty = assumed_type(term, wanted).ok_or_else(|| unknown_type(term))?;
            return Ok(Typed { expr: self.expression_for(&place.with(place.name.clone(), &ty), term)?, ty });
        }
        match &term.kind {
            TermKind::Tuple(terms) if terms.len() == 1 => self.expression(place, &terms[0], wanted),
            TermKind::Tuple(terms) => {
                let parts =
                    terms.iter().map(|term| self.expression(place, term, None)).collect::<Result<Vec<_>, _>>()?;
                let ty = Type::Tuple(parts.iter().map(|part| part.ty.clone()).collect());
                Ok(Typed::call(Builtin::Build(ty.clone()), parts, ty))
            }
            TermKind::List(terms) | TermKind::Set(terms) => {
                self.collection(place, terms, matches!(term.kind, TermKind::Set(_)))
            }
            TermKind::Cast(ty, inner) => {
                let ty = cql_schema::resolve::types::resolve(ty, self.schema, &place.keyspace)?;
                Ok(Typed { expr: self.expression_for(&place.with(place.name.clone(), &ty), inner)?, ty })
            }
            TermKind::Call(name, arguments) => self.function(place, name, arguments, wanted),
            TermKind::Convert(inner, ty) => self.conversion(place, inner, ty),
            TermKind::Arithmetic(left, operator, right) => self.arithmetic(place, *operator, [left, right], wanted),
            TermKind::Negate(inner) => {
                let number =
                    self.expression(&place.with("arg0(system._negate)".to_owned(), &place.ty), inner, wanted)?;
                let ty = number.ty.clone();
                if !is_number(&ty) {
                    return Err(Error::invalid(
                        term.at,
                        format!("a value of type {} cannot be negated", ty.cql_name()),
                    ));
                }
                Ok(Typed::call(Builtin::Negate(ty.clone()), [number], ty))
            }
            TermKind::Field(inner, _) | TermKind::Element(inner, _) | TermKind::Slice(inner, ..) => {
                let whole = self.expression(place, inner, None)?;
                self.access(&place.with(label(inner), &whole.ty), whole, term)
            }
            _ => Err(Error::invalid(term.at, format!("{} is not allowed here", label(term)))),
        }
    }

    /// Binds a term that is read from a row as it stands, or that aggregates rows.
    fn input(&mut self, term: &Term) -> Result<Option<Typed>, Error> {
        match self.scope {
            Scope::Constants => Ok(None),
            Scope::Row(table) | Scope::Argument(table) => self.selected_input(table, term),
            Scope::References => self.reference_input(term),
        }
    }

    /// A list or set literal that gets its type from its first typed element.
    fn collection(&mut self, place: &ColumnSpec, terms: &[Term], is_set: bool) -> Result<Typed, Error> {
        let position = terms.iter().take_while(|term| is_untyped(term)).count();
        let first = self.expression(place, &terms[position], None)?;
        let of = if first.ty.is_open() { Type::Frozen(Box::new(first.ty)) } else { first.ty };
        let spec = place.with(format!("value({})", place.name), &of);
        let others = terms.iter().enumerate().filter(|(at, _)| *at != position);
        let mut parts = others.map(|(_, term)| self.expression_for(&spec, term)).collect::<Result<Vec<_>, _>>()?;
        parts.insert(position, first.expr);
        let ty = if is_set { Type::Set(Box::new(of)) } else { Type::List(Box::new(of)) };
        Ok(Typed { expr: Expr::Call(Builtin::Build(ty.clone()), parts), ty })
    }

    /// Binds `term`, which is a field, element or slice of `whole`.
    fn access(&mut self, spec: &ColumnSpec, whole: Typed, term: &Term) -> Result<Typed, Error> {
        let lacks = || {
            Error::invalid(
                term.at,
                format!("{} of type {} has no such field, element or slice", spec.name, spec.ty.cql_name()),
            )
        };
        let mut key = |role: &str, ty: &Type, term: Option<&Term>| match term {
            Some(Term { kind: TermKind::Null, at }) => {
                Err(Error::invalid(*at, "the index or key of an element may not be null"))
            }
            Some(term) => self.expression_for(&spec.with(format!("{role}({})", spec.name), ty), term),
            None => Ok(Expr::Constant(None)),
        };
        let keyed = match spec.ty.unfrozen() {
            Type::List(of) => Some(("idx", &Type::Int, &**of)),
            Type::Set(of) => Some(("value", &**of, &**of)),
            Type::Map(of) => Some(("key", &of.0, &of.1)),
            _ => None,
        };
        let (function, keys, ty) = match (&term.kind, spec.ty.unfrozen(), keyed) {
            (TermKind::Field(_, name), Type::User(user), _) => {
                let number = user.fields.iter().position(|(known, _)| *known == name.text).ok_or_else(lacks)?;
                (Builtin::Field(whole.ty, number as u16), Vec::new(), &user.fields[number].1)
            }
            (TermKind::Element(_, term), _, Some((role, of, value))) => {
                (Builtin::Element(whole.ty), vec![key(role, of, Some(term))?], value)
            }
            (TermKind::Slice(_, low, high), Type::Set(_) | Type::Map(_), Some((role, of, _))) => (
                Builtin::Slice(whole.ty),
                vec![key(role, of, low.as_deref())?, key(role, of, high.as_deref())?],
                &spec.ty,
            ),
            _ => return Err(lacks()),
        };
        Ok(Typed { expr: Expr::Call(function, [vec![whole.expr], keys].concat()), ty: ty.clone() })
    }

    fn arithmetic(
        &mut self,
        place: &ColumnSpec,
        operator: Operator,
        terms: [&Term; 2],
        wanted: Option<&Type>,
    ) -> Result<Typed, Error> {
        let name = match operator {
            Operator::Add => "_add",
            Operator::Subtract => "_substract",
            Operator::Multiply => "_multiply",
            Operator::Divide => "_divide",
            Operator::Remainder => "_modulo",
        };
        let is_time = |ty: &Type| matches!(ty, Type::Timestamp | Type::Date);
        let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Ascii);
        let wanted = wanted.filter(|ty| is_number(ty) || is_time(ty) || is_text(ty));
        let mut bind = |position: usize, other: Option<&Type>| {
            let term = terms[position];
            let wanted = match other {
                Some(Type::Duration) => wanted.or(Some(&Type::Timestamp)),
                Some(other) if is_time(other) => Some(&Type::Duration),
                Some(other) if spelled_type(term).is_none() && is_untyped(term) => wanted.or(Some(other)),
                _ => wanted,
            };
            let place = place.with(format!("arg{position}(system.{name})"), &place.ty);
            self.expression(&place, term, wanted).or_else(|error| {
                // A duration such as `P1D` is also a valid name. A column of that name has precedence.
                let name = term.as_name().filter(|_| wanted == Some(&Type::Duration)).ok_or_else(|| error.clone())?;
                let literal = Term { kind: TermKind::Duration(name.text.to_uppercase()), at: term.at };
                self.expression(&place, &literal, wanted).map_err(|_| error)
            })
        };
        // The operand whose type is better known goes first.
        let vagueness = |term: &Term| {
            (
                is_untyped(term) && !matches!(term.kind, TermKind::Duration(_)),
                is_untyped(term) && spelled_type(term).is_none(),
            )
        };
        let (left, right) = if vagueness(terms[0]) <= vagueness(terms[1]) {
            let left = bind(0, None)?;
            let right = bind(1, Some(&left.ty))?;
            (left, right)
        } else {
            let right = bind(1, None)?;
            (bind(0, Some(&right.ty))?, right)
        };
        let (function, ty) = match (&left.ty, operator, &right.ty) {
            (left, _, right) if is_number(left) && is_number(right) => {
                (Builtin::Arithmetic(operator, left.clone(), right.clone()), common_type(left, right))
            }
            (Type::Ascii, Operator::Add, Type::Ascii) => (Builtin::Concatenate, Type::Ascii),
            (left, Operator::Add, right) if is_text(left) && is_text(right) => (Builtin::Concatenate, Type::Text),
            (time, Operator::Add | Operator::Subtract, Type::Duration) if is_time(time) => {
                (Builtin::Time(TimeFunction::Shift(time.clone(), operator == Operator::Subtract)), time.clone())
            }
            (left, _, right) => {
                let message = format!(
                    "'{}' is not supported between {} and {}",
                    operator.symbol(),
                    left.cql_name(),
                    right.cql_name()
                );
                return Err(Error::invalid(terms[0].at, message));
            }
        };
        Ok(Typed::call(function, [left, right], ty))
    }
}

pub(super) fn unknown_type(term: &Term) -> Error {
    Error::invalid(term.at, format!("the type of {} is not known; put one in front of it, as in (int) ?", label(term)))
}

/// Checks that the bytes of a value of type `ty` can be used unchanged as a value for `spec`.
fn check_assignable(spec: &ColumnSpec, ty: &Type, name: &str, at: At) -> Result<(), Error> {
    let same_bytes = matches!(
        (&spec.ty, ty),
        (Type::Blob, _)
            | (Type::VarInt, Type::Int | Type::BigInt | Type::Timestamp)
            | (Type::BigInt, Type::Timestamp)
            | (Type::Timestamp | Type::Time, Type::BigInt)
            | (Type::Date, Type::Int)
    );
    if same_bytes || spec.ty.accepts(ty) {
        return Ok(());
    }
    let (wanted, found) = (spec.ty.cql_name(), ty.cql_name());
    Err(Error::invalid(
        at,
        format!("column {}: expected a value of type {wanted}, found {name} of type {found}", spec.name),
    ))
}
