//! Binding of function calls and type hints in terms.

use super::prepared::Extra;
use super::{Binder, ColumnSpec};
use crate::ast::{Name, Term, TermKind, TypeName};
use crate::error::{At, Error};
use crate::template::{Argument, Call, Scalar, Source};
use crate::value::Type;

/// Maximum number of values that function calls and INSERT JSON may produce in one statement.
const HIDDEN_MAX: usize = 16_384;

impl Binder<'_> {
    /// Binds a function call, whose return type must be assignable to `spec`.
    pub(super) fn called(&mut self, spec: &ColumnSpec, name: &Name, arguments: &[Term]) -> Result<Source, Error> {
        let call = self.call(spec, name, arguments)?;
        let ty = call.function.ty();
        fits(spec, &ty, name)?;
        let index = self.hide(1, Extra::Call(call), name.at)?;
        Ok(Source::Marker { index, ty: spec.ty.clone() })
    }

    /// Reserves `count` hidden markers after the client's, for the values that `extra` computes. Returns the first
    /// index.
    pub(super) fn hide(&mut self, count: usize, extra: Extra, at: At) -> Result<u16, Error> {
        let first = self.hidden;
        self.hidden += count;
        if self.hidden > HIDDEN_MAX {
            let message = format!("functions and JSON produce more than {HIDDEN_MAX} values; split the statement");
            return Err(Error::invalid(at, message));
        }
        self.extras.push(extra);
        Ok((self.markers.len() + first) as u16)
    }

    fn call(&mut self, spec: &ColumnSpec, name: &Name, arguments: &[Term]) -> Result<Call, Error> {
        let plain = |function| Ok((function, None));
        let (function, argument) = match (&*name.text, arguments) {
            ("uuid", []) => plain(Scalar::Uuid),
            ("now" | "currenttimeuuid" | "current_timeuuid", []) => plain(Scalar::Now),
            ("currenttimestamp" | "current_timestamp", []) => plain(Scalar::Timestamp),
            ("currentdate" | "current_date", []) => plain(Scalar::Date),
            ("currenttime" | "current_time", []) => plain(Scalar::Time),
            ("totimestamp" | "to_timestamp", [term]) => self.time_of(spec, term, Scalar::ToTimestamp),
            ("todate" | "to_date", [term]) => self.time_of(spec, term, Scalar::ToDate),
            ("tounixtimestamp" | "to_unix_timestamp", [term]) => self.time_of(spec, term, Scalar::ToUnixTimestamp),
            ("mintimeuuid" | "min_timeuuid", [term]) => self.timestamp(spec, term, Scalar::MinTimeUuid),
            ("maxtimeuuid" | "max_timeuuid", [term]) => self.timestamp(spec, term, Scalar::MaxTimeUuid),
            (text, _) => {
                let message = format!("unknown function {text} with {} arguments", arguments.len());
                return Err(Error::invalid(name.at, message));
            }
        }?;
        Ok(Call { function, argument, at: name.at })
    }

    fn timestamp(
        &mut self,
        spec: &ColumnSpec,
        term: &Term,
        function: Scalar,
    ) -> Result<(Scalar, Option<Argument>), Error> {
        let (argument, ty) = self.argument(spec, term, Type::Timestamp)?;
        if ty != Type::Timestamp {
            return Err(Error::invalid(term.at, format!("a timestamp expected, found a {}", ty.cql_name())));
        }
        Ok((function, Some(argument)))
    }

    /// A time that a function is applied to: a call, or a value whose type can be told.
    fn time_of(
        &mut self,
        spec: &ColumnSpec,
        term: &Term,
        function: impl FnOnce(Type) -> Scalar,
    ) -> Result<(Scalar, Option<Argument>), Error> {
        let (argument, ty) = self.argument(spec, term, Type::TimeUuid)?;
        if !matches!(ty, Type::TimeUuid | Type::Timestamp | Type::Date) {
            let message = format!("a timeuuid, timestamp or date expected, found a {}", ty.cql_name());
            return Err(Error::invalid(term.at, message));
        }
        Ok((function(ty), Some(argument)))
    }

    /// What a function is applied to, and its type: `usual` if the term does not tell.
    fn argument(&mut self, spec: &ColumnSpec, term: &Term, usual: Type) -> Result<(Argument, Type), Error> {
        Ok(match &term.kind {
            TermKind::Call(name, arguments) => {
                let call = self.call(spec, name, arguments)?;
                let ty = call.function.ty();
                (Argument::Call(Box::new(call)), ty)
            }
            kind => {
                let ty = match kind {
                    TermKind::Cast(of, _) => self.cast_type(spec, of)?,
                    TermKind::Text(_) | TermKind::Integer(_) => Type::Timestamp,
                    _ => usual,
                };
                let of = ColumnSpec { name: "arg0".to_owned(), ty: ty.clone(), ..spec.clone() };
                (Argument::Source(self.source_of(of, term)?), ty)
            }
        })
    }

    /// `(type) term`: a value of that type, which must fit `spec`.
    pub(super) fn cast(&mut self, spec: &ColumnSpec, of: &TypeName, term: &Term) -> Result<Source, Error> {
        let ty = self.cast_type(spec, of)?;
        fits(spec, &ty, &of.name)?;
        match self.source_of(ColumnSpec { ty, ..spec.clone() }, term)? {
            // Its bytes are canonical in the type of the column too.
            Source::Marker { index, .. } => Ok(Source::Marker { index, ty: spec.ty.clone() }),
            source => Ok(source),
        }
    }

    fn cast_type(&self, spec: &ColumnSpec, of: &TypeName) -> Result<Type, Error> {
        super::types::resolve(of, self.schema, &spec.keyspace)
    }
}

fn fits(spec: &ColumnSpec, ty: &Type, name: &Name) -> Result<(), Error> {
    if spec.ty.accepts(ty) {
        return Ok(());
    }
    let (wanted, found) = (spec.ty.cql_name(), ty.cql_name());
    let message =
        format!("column {}: a value of type {wanted} expected, found {} of type {found}", spec.name, name.text);
    Err(Error::invalid(name.at, message))
}
