//! Binding of function calls and type hints in terms.

use super::literal::constant;
use super::prepared::Extra;
use super::{Binder, ColumnSpec};
use crate::ast::{Name, Term, TermKind, TypeName};
use crate::error::{At, Error};
use crate::template::{Argument, Call, Scalar, Source};
use crate::value::{Type, from_text};

/// Maximum number of values that function calls and INSERT JSON may produce in one statement.
const HIDDEN_MAX: usize = 16_384;

impl Binder<'_> {
    /// Binds a function call, whose return type must be assignable to `spec`.
    pub(super) fn called(&mut self, spec: &ColumnSpec, name: &Name, arguments: &[Term]) -> Result<Source, Error> {
        let call = self.call(spec, name, arguments)?;
        let ty = call.function.ty();
        check_assignable(spec, &ty, name)?;
        let index = self.hide(1, Extra::Call(call), name.at)?;
        Ok(Source::Marker { index, ty: spec.ty.clone() })
    }

    /// Binds the timestamp string `'now'`.
    pub(super) fn current_timestamp(&mut self, at: At) -> Result<Source, Error> {
        let index = self.hide(1, Extra::Call(Call { function: Scalar::Timestamp, argument: None, at }), at)?;
        Ok(Source::Marker { index, ty: Type::Timestamp })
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
        let (lowest, highest) = if matches!(spec.ty, Type::TimeUuid | Type::Uuid) { (0, 0xff) } else { (0x80, 0x7f) };
        let of = &ColumnSpec { name: format!("arg0(system.{})", name.text), ..spec.clone() };
        let plain = |function| Ok((function, None));
        let (function, argument) = match (&*name.text, arguments) {
            ("uuid", []) => plain(Scalar::Uuid),
            ("now" | "currenttimeuuid" | "current_timeuuid", []) => plain(Scalar::Now),
            ("currenttimestamp" | "current_timestamp", []) => plain(Scalar::Timestamp),
            ("currentdate" | "current_date", []) => plain(Scalar::Date),
            ("currenttime" | "current_time", []) => plain(Scalar::Time),
            ("totimestamp" | "to_timestamp", [term]) => self.time_of(of, term, Scalar::ToTimestamp),
            ("todate" | "to_date", [term]) => self.time_of(of, term, Scalar::ToDate),
            ("tounixtimestamp" | "to_unix_timestamp", [term]) => self.time_of(of, term, Scalar::ToUnixTimestamp),
            ("mintimeuuid" | "min_timeuuid", [term]) => self.timestamp(of, term, Scalar::MinTimeUuid(lowest)),
            ("maxtimeuuid" | "max_timeuuid", [term]) => self.timestamp(of, term, Scalar::MaxTimeUuid(highest)),
            (text, _) => {
                let message = format!("unknown function {text} with {} arguments", arguments.len());
                return Err(Error::invalid(name.at, message));
            }
        }?;
        Ok(Call { function, argument, at: name.at })
    }

    /// Binds the argument of a function that takes a timestamp.
    fn timestamp(
        &mut self,
        spec: &ColumnSpec,
        term: &Term,
        function: Scalar,
    ) -> Result<(Scalar, Option<Argument>), Error> {
        let (argument, ty) = self.argument(spec, term, Type::Timestamp)?;
        if ty != Type::Timestamp {
            return Err(Error::invalid(term.at, format!("expected a timestamp, found type {}", ty.cql_name())));
        }
        Ok((function, Some(argument)))
    }

    /// Binds the argument of a function that takes a timeuuid, timestamp or date.
    fn time_of(
        &mut self,
        spec: &ColumnSpec,
        term: &Term,
        function: impl FnOnce(Type) -> Scalar,
    ) -> Result<(Scalar, Option<Argument>), Error> {
        let (argument, ty) = self.argument(spec, term, Type::TimeUuid)?;
        if !matches!(ty, Type::TimeUuid | Type::Timestamp | Type::Date) {
            let message = format!("expected a timeuuid, timestamp or date, found type {}", ty.cql_name());
            return Err(Error::invalid(term.at, message));
        }
        Ok((function(ty), Some(argument)))
    }

    /// Binds a time argument and infers its type, which is `default` for a marker. A bigint counts as a timestamp.
    fn argument(&mut self, spec: &ColumnSpec, term: &Term, default: Type) -> Result<(Argument, Type), Error> {
        let as_time = |ty| if ty == Type::BigInt { Type::Timestamp } else { ty };
        let ty = match &term.kind {
            TermKind::Call(name, arguments) => {
                let call = self.call(spec, name, arguments)?;
                let ty = as_time(call.function.ty());
                return Ok((Argument::Call(Box::new(call)), ty));
            }
            TermKind::Cast(of, _) => as_time(self.cast_type(spec, of)?),
            TermKind::Text(_) | TermKind::Integer(_) => Type::Timestamp,
            _ => default,
        };
        Ok((Argument::Source(self.source_of(ColumnSpec { ty: ty.clone(), ..spec.clone() }, term)?), ty))
    }

    /// Binds `(type) term`. A hint converts nothing: the term must be valid for both the hinted and the receiving type.
    pub(super) fn cast(&mut self, spec: &ColumnSpec, of: &TypeName, term: &Term) -> Result<Source, Error> {
        let ty = self.cast_type(spec, of)?;
        check_assignable(spec, &ty, &of.name)?;
        if let Some(constant) = constant(&term.kind) {
            from_text(&ty, constant).map_err(|why| Error::invalid(term.at, format!("column {}: {why}", spec.name)))?;
        }
        self.source_of(spec.clone(), term)
    }

    fn cast_type(&self, spec: &ColumnSpec, of: &TypeName) -> Result<Type, Error> {
        super::types::resolve(of, self.schema, &spec.keyspace)
    }
}

/// Checks that the bytes of a value of type `ty` can be used unchanged as a value for `spec`.
fn check_assignable(spec: &ColumnSpec, ty: &Type, name: &Name) -> Result<(), Error> {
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
    let message =
        format!("column {}: expected a value of type {wanted}, found {} of type {found}", spec.name, name.text);
    Err(Error::invalid(name.at, message))
}
