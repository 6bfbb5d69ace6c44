//! The signatures of the built-in functions and of CAST.

use super::expression::{Scope, Typed, is_untyped, unbracketed, unknown_type};
use super::{Binder, ColumnSpec};
use crate::caveat::Caveat;
use crate::expr::{Builtin, Math, Quantity, TimeFunction};
use cql_syntax::ast::{Function, Name, Term, TermKind};
use cql_value::error::Error;
use cql_value::{FloatTotal, Similarity, Type, is_number};

/// A function call that is being bound.
struct Call<'c> {
    place: &'c ColumnSpec,
    name: &'c Name,
    terms: &'c [Term],
    /// The type that the context prefers for the result.
    wanted: Option<&'c Type>,
}

impl Call<'_> {
    fn argument(&self, position: usize, ty: &Type) -> ColumnSpec {
        self.place.with(format!("arg{position}(system.{})", self.name.text), ty)
    }

    fn takes(&self, what: &str, found: &Type) -> Error {
        Error::invalid(
            self.name.at,
            format!("{}() takes {what}, not a value of type {}", self.name.text, found.cql_name()),
        )
    }
}

/// Whether the term is a number that is valid for a `date`, as well as for a `timestamp`.
fn is_number_of_date(term: &Term) -> bool {
    matches!(&unbracketed(term).kind, TermKind::Integer(digits) | TermKind::Text(digits) if digits.parse::<u32>().is_ok())
}

impl Binder<'_> {
    pub(super) fn function(
        &mut self,
        place: &ColumnSpec,
        name: &Name,
        terms: &[Term],
        wanted: Option<&Type>,
    ) -> Result<Typed, Error> {
        let call = Call { place, name, terms, wanted };
        // Most functions have a name in camel case and one in snake case.
        let word = name.text.replace('_', "");
        if let Some(typed) = self.time_function(&call, &word)? {
            return Ok(typed);
        }
        if let Some(similarity) = name.text.strip_prefix("similarity_").and_then(Similarity::named) {
            return self.similarity(&call, similarity);
        }
        let scalar = |name: Option<&str>| Type::named(name?);
        if let ([_], Some(ty)) = (terms, scalar(word.strip_suffix("asblob"))) {
            return Ok(Typed { ty: Type::Blob, ..self.argument_of(&call, 0, &ty)? });
        }
        if let ([_], Some(ty)) = (terms, scalar(word.strip_prefix("blobas"))) {
            return Ok(Typed::call(Builtin::Reinterpret(ty.clone()), [self.argument_of(&call, 0, &Type::Blob)?], ty));
        }
        match (&*word, terms.len()) {
            ("tojson", 1) => {
                let value = self.argument(&call, 0, None)?;
                Ok(Typed::call(Builtin::ToJson(value.ty.clone()), [value], Type::Text))
            }
            ("length", 1) => Ok(Typed::call(Builtin::Length, [self.argument_of(&call, 0, &Type::Text)?], Type::Int)),
            ("octetlength", 1) => Ok(Typed::call(Builtin::OctetLength, [self.argument(&call, 0, None)?], Type::Int)),
            ("abs", 1) => self.math(&call, Math::Abs),
            ("round", 1) => self.math(&call, Math::Round),
            ("exp", 1) => self.math(&call, Math::Exp),
            ("log", 1) => self.math(&call, Math::Log),
            ("log10", 1) => self.math(&call, Math::Log10),
            (
                "mapkeys" | "mapvalues" | "collectioncount" | "collectionmin" | "collectionmax" | "collectionsum"
                | "collectionavg",
                1,
            ) => self.of_collection(&call, &word),
            ("formatbytes", 1..=3) => self.format(&call, Quantity::Bytes),
            ("formattime", 1..=3) => self.format(&call, Quantity::Time),
            ("token", _) => self.token(&call),
            (word, count) => {
                let message = match Function::named(word) {
                    Some(function) if function.is_time() => {
                        format!("{word}() takes a column, element or field in a select list")
                    }
                    Some(_) if count == 1 => {
                        format!("the aggregate {word}() is allowed only in a select list, outside other aggregates")
                    }
                    _ if name.text.starts_with("mask_") => {
                        "masking functions (dynamic data masking) are not supported".to_owned()
                    }
                    _ => format!(
                        "unknown function {} with {count} arguments; check the name and the number of arguments (user-defined functions are not supported)",
                        name.text
                    ),
                };
                Err(Error::invalid(name.at, message))
            }
        }
    }

    fn argument(&mut self, call: &Call<'_>, position: usize, wanted: Option<&Type>) -> Result<Typed, Error> {
        self.expression(&call.argument(position, &call.place.ty), &call.terms[position], wanted)
    }

    fn argument_of(&mut self, call: &Call<'_>, position: usize, ty: &Type) -> Result<Typed, Error> {
        Ok(Typed { expr: self.expression_for(&call.argument(position, ty), &call.terms[position])?, ty: ty.clone() })
    }

    fn time_function(&mut self, call: &Call<'_>, word: &str) -> Result<Option<Typed>, Error> {
        let (lowest, highest) =
            if matches!(call.wanted, Some(Type::TimeUuid | Type::Uuid)) { (0, 0xff) } else { (0x80, 0x7f) };
        let mut arguments = Vec::new();
        let mut time = |binder: &mut Self, allowed: &[Type]| {
            let typed = binder.time_argument(call, allowed)?;
            let ty = typed.ty.clone();
            arguments.push(typed);
            Ok::<_, Error>(ty)
        };
        let instants = [Type::TimeUuid, Type::Timestamp, Type::Date];
        let function = match (word, call.terms.len()) {
            ("uuid", 0) => TimeFunction::Uuid,
            ("now" | "currenttimeuuid", 0) => TimeFunction::Now,
            ("currenttimestamp", 0) => TimeFunction::Timestamp,
            ("currentdate", 0) => TimeFunction::Date,
            ("currenttime", 0) => TimeFunction::Time,
            ("totimestamp", 1) => TimeFunction::ToTimestamp(time(self, &instants)?),
            ("todate", 1) => TimeFunction::ToDate(time(self, &instants)?),
            ("tounixtimestamp", 1) => TimeFunction::ToUnixTimestamp(time(self, &instants)?),
            ("mintimeuuid", 1) => time(self, &[Type::Timestamp]).map(|_| TimeFunction::MinTimeUuid(lowest))?,
            ("maxtimeuuid", 1) => time(self, &[Type::Timestamp]).map(|_| TimeFunction::MaxTimeUuid(highest))?,
            ("floor", count @ (2 | 3)) => {
                let allowed = [Type::Timestamp, Type::TimeUuid, Type::Date, Type::Time];
                let ty = time(self, &allowed[..if count == 2 { 4 } else { 3 }])?;
                arguments.push(self.argument_of(call, 1, &Type::Duration)?);
                if count == 3 {
                    arguments.push(self.argument_of(call, 2, if ty == Type::Date { &ty } else { &Type::Timestamp })?);
                }
                TimeFunction::Floor(ty)
            }
            _ => return Ok(None),
        };
        match function {
            TimeFunction::MinTimeUuid(_) | TimeFunction::MaxTimeUuid(_) if call.wanted == Some(&Type::Uuid) => {
                self.template.caveats.add(Caveat::UuidBound);
            }
            TimeFunction::ToTimestamp(_) if is_number_of_date(&call.terms[0]) => {
                self.template.caveats.add(Caveat::NumberAsTimestamp);
            }
            _ => {}
        }
        let ty = function.ty();
        Ok(Some(Typed::call(Builtin::Time(function), arguments, ty)))
    }

    /// Binds the first argument, which must have one of the `allowed` types. A marker has the first of them, and a
    /// number or string is a timestamp.
    fn time_argument(&mut self, call: &Call<'_>, allowed: &[Type]) -> Result<Typed, Error> {
        let typed = match &unbracketed(&call.terms[0]).kind {
            TermKind::Text(_) | TermKind::Integer(_) => self.argument_of(call, 0, &Type::Timestamp)?,
            TermKind::Cast(hint, inner) if hint.name.text == "bigint" && is_untyped(inner) => {
                let source = self.cast(&call.argument(0, &Type::Timestamp), hint, inner)?;
                Typed { expr: source.into(), ty: Type::Timestamp }
            }
            _ if is_untyped(&call.terms[0]) => self.argument_of(call, 0, &allowed[0])?,
            _ => self.argument(call, 0, None)?,
        };
        let ty = match typed.ty {
            Type::BigInt => Type::Timestamp,
            Type::SignedTimeUuid => Type::TimeUuid,
            ty => ty,
        };
        if !allowed.contains(&ty) {
            return Err(
                call.takes(&format!("a {}", allowed.iter().map(Type::cql_name).collect::<Vec<_>>().join(" or ")), &ty)
            );
        }
        Ok(Typed { expr: typed.expr, ty })
    }

    fn math(&mut self, call: &Call<'_>, function: Math) -> Result<Typed, Error> {
        let number = self.argument(call, 0, call.wanted.filter(|ty| is_number(ty)))?;
        match number.ty.clone() {
            ty if is_number(&ty) => Ok(Typed::call(Builtin::Math(function, ty.clone()), [number], ty)),
            ty => Err(call.takes("a number", &ty)),
        }
    }

    /// A literal or marker takes the type of the other argument. Of two literals, the first gives the dimension.
    fn similarity(&mut self, call: &Call<'_>, similarity: Similarity) -> Result<Typed, Error> {
        let Call { name, terms, .. } = *call;
        if terms.len() != 2 {
            return Err(Error::invalid(name.at, format!("{}() takes 2 arguments, got {}", name.text, terms.len())));
        }
        let dimension = |term: &Term| match &unbracketed(term).kind {
            TermKind::List(elements) if !elements.is_empty() => u16::try_from(elements.len()).ok(),
            _ => None,
        };
        let typed = terms.iter().position(|term| !is_untyped(term) && dimension(term).is_none());
        let first = match (typed, terms.iter().find_map(dimension)) {
            (Some(position), _) => self.argument(call, position, None)?,
            (None, Some(dimension)) => self.argument_of(call, 0, &Type::Vector(Box::new(Type::Float), dimension))?,
            (None, None) => return Err(unknown_type(&terms[0])),
        };
        if !first.ty.is_float_vector() {
            return Err(call.takes("vectors of floats", &first.ty));
        }
        // Every measure is symmetric, so the order of the arguments does not matter.
        let second = self.argument_of(call, 1 - typed.unwrap_or(0), &first.ty)?;
        Ok(Typed::call(Builtin::Similarity(similarity), [first, second], Type::Float))
    }

    fn format(&mut self, call: &Call<'_>, quantity: Quantity) -> Result<Typed, Error> {
        use Type::{Ascii, BigInt, Int, SmallInt, Text, TinyInt, VarInt};
        let mut arguments = vec![self.argument(call, 0, None)?];
        // As in Cassandra, a timestamp counts as its milliseconds.
        let ty = if arguments[0].ty == Type::Timestamp { BigInt } else { arguments[0].ty.clone() };
        if !matches!(ty, TinyInt | SmallInt | Int | BigInt | VarInt | Ascii | Text) {
            return Err(call.takes("an integer, a timestamp or text", &ty));
        }
        for position in 1..call.terms.len() {
            arguments.push(self.argument_of(call, position, &Ascii)?);
        }
        Ok(Typed::call(Builtin::Format(quantity, ty), arguments, Text))
    }

    fn of_collection(&mut self, call: &Call<'_>, word: &str) -> Result<Typed, Error> {
        let collection = self.argument(call, 0, None)?;
        let (function, ty) = match (word, collection.ty.unfrozen()) {
            ("mapkeys", Type::Map(of)) => (Builtin::MapKeys, Type::Set(Box::new(of.0.clone()))),
            ("mapvalues", Type::Map(of)) => (Builtin::MapValues, Type::List(Box::new(of.1.clone()))),
            ("collectioncount", Type::List(_) | Type::Set(_) | Type::Map(_)) => (Builtin::Count, Type::Int),
            ("collectionmin", Type::List(of) | Type::Set(of)) => (Builtin::Least((**of).clone()), (**of).clone()),
            ("collectionmax", Type::List(of) | Type::Set(of)) => (Builtin::Greatest((**of).clone()), (**of).clone()),
            ("collectionsum" | "collectionavg", Type::List(of) | Type::Set(of)) if FloatTotal::serves(of) => {
                (Builtin::FloatTotal((**of).clone(), word == "collectionavg"), (**of).clone())
            }
            ("collectionsum", Type::List(of) | Type::Set(of)) if is_number(of) => {
                (Builtin::Sum((**of).clone()), (**of).clone())
            }
            ("collectionavg", Type::List(of) | Type::Set(of)) if is_number(of) => {
                (Builtin::Average((**of).clone()), (**of).clone())
            }
            ("mapkeys" | "mapvalues", ty) => return Err(call.takes("a map", ty)),
            ("collectioncount", ty) => return Err(call.takes("a collection", ty)),
            ("collectionmin" | "collectionmax", ty) => return Err(call.takes("a list or set", ty)),
            (_, ty) => return Err(call.takes("a list or set of numbers", ty)),
        };
        if function == Builtin::Average(Type::Decimal) {
            self.template.caveats.add(Caveat::DecimalAverage);
        }
        Ok(Typed::call(function, [collection], ty))
    }

    /// `token()` of values with the types of the table's partition key.
    fn token(&mut self, call: &Call<'_>) -> Result<Typed, Error> {
        let table =
            self.schema.table(&call.place.keyspace, &call.place.table).filter(|_| self.scope != Scope::References);
        let Some(key) = table.map(|table| table.partition_key()).filter(|key| key.len() == call.terms.len()) else {
            return Err(Error::invalid(
                call.name.at,
                "token() takes one value for each partition key column of the table",
            ));
        };
        let parts = key.iter().enumerate().map(|(position, column)| self.argument_of(call, position, &column.ty));
        Ok(Typed::call(Builtin::Token, parts.collect::<Result<Vec<_>, _>>()?, Type::BigInt))
    }

    /// Binds `CAST(term AS target)`.
    pub(super) fn conversion(&mut self, place: &ColumnSpec, term: &Term, target: &Name) -> Result<Typed, Error> {
        let to =
            Type::named(&target.text).ok_or_else(|| Error::syntax(target.at, "CAST needs a scalar type after AS"))?;
        let value = self.expression(&place.with(format!("arg0(system.cast_as_{})", to.cql_name()), &to), term, None)?;
        let from = if value.ty == Type::SignedTimeUuid { Type::TimeUuid } else { value.ty.clone() };
        let has_text = from.components().is_empty() && !matches!(from, Type::Blob | Type::Duration | Type::Text);
        let function = match (&from, &to) {
            _ if from == to => return Ok(value),
            (Type::Timestamp, Type::BigInt) => Builtin::Reinterpret(Type::BigInt),
            _ if is_number(&from) && is_number(&to) && to != Type::Counter => Builtin::Convert(from, to.clone()),
            (_, Type::Text | Type::Ascii) if has_text => Builtin::ToText(from),
            (Type::TimeUuid | Type::Timestamp, Type::Date) => Builtin::Time(TimeFunction::ToDate(from)),
            (Type::TimeUuid | Type::Date, Type::Timestamp) => Builtin::Time(TimeFunction::ToTimestamp(from)),
            _ => {
                return Err(Error::invalid(
                    term.at,
                    format!("a value of type {} cannot be cast to {}", from.cql_name(), to.cql_name()),
                ));
            }
        };
        Ok(Typed::call(function, [value], to))
    }
}
