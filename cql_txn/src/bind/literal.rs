//! Type checking of terms and their conversion to value sources.

use super::{Binder, ColumnSpec};
use crate::caveat::{Caveat, is_mapped_address};
use crate::template::Source;
use cql_syntax::ast::{Term, TermKind};
use cql_value::error::{At, Error};
use cql_value::{ScalarText, Type, composite};
use std::borrow::Cow;

/// The most bytes of types that the values of one statement may copy. A user type can expand to megabytes.
const TYPE_BYTES_MAX: usize = 256 << 20;

/// How many times a copy counts if the prepared statement keeps it.
pub(super) const KEPT: usize = 16;

/// The limits on the parts of a statement suffice for the copies of a type of this size.
const SMALL_TYPE_BYTES: usize = 16;

impl Binder<'_> {
    /// Counts the type of a selector, a reference or an expression.
    pub(super) fn count_result_type(&mut self, ty: &Type, at: At) -> Result<(), Error> {
        if ty.size() > SMALL_TYPE_BYTES { self.count_type(ty, KEPT, at) } else { Ok(()) }
    }

    pub(super) fn count_type(&mut self, ty: &Type, copies: usize, at: At) -> Result<(), Error> {
        self.type_bytes += copies * ty.size();
        if self.type_bytes <= TYPE_BYTES_MAX {
            return Ok(());
        }
        let message =
            format!("the types of the statement's values expand to more than {TYPE_BYTES_MAX} bytes; split it");
        Err(Error::invalid(at, message))
    }

    /// Binds `term` as a value with the name and type in `spec`.
    pub(super) fn source_of(&mut self, mut spec: ColumnSpec, term: &Term) -> Result<Source, Error> {
        let is_kept = matches!(term.kind, TermKind::Marker(_) | TermKind::Call(..));
        self.count_type(&spec.ty, if is_kept { KEPT } else { 1 }, term.at)?;
        if let TermKind::Marker(index) = &term.kind {
            let ty = spec.ty.clone();
            if let Some(name) = self.markers.get(*index).and_then(|marker| marker.name.clone()) {
                spec.name = name;
            }
            if let Some(variable) = self.variables.get_mut(*index) {
                *variable = Some(spec);
            }
            return Ok(Source::Marker { index: *index, ty });
        }
        if matches!((&spec.ty, &term.kind), (Type::Inet, TermKind::Text(text)) if is_mapped_address(text)) {
            self.template.caveats.add(Caveat::MappedAddress);
        }
        let wrong = |why: String| Error::invalid(term.at, format!("column {}: {why}", spec.name));
        match (spec.ty.unfrozen(), &term.kind) {
            (_, TermKind::Null) => Ok(Source::Null),
            (_, TermKind::Call(..) | TermKind::Arithmetic(..) | TermKind::Negate(_) | TermKind::Convert(..)) => {
                self.computed(&spec, term)
            }
            (_, TermKind::Cast(ty, inner)) => self.cast(&spec, ty, inner),
            (Type::Timestamp, TermKind::Text(text)) if text.eq_ignore_ascii_case("now") => {
                self.current_timestamp(term.at)
            }
            (ty, TermKind::Tuple(terms)) if is_parenthesized(ty, terms) => self.source_of(spec, &terms[0]),
            (ty, kind) => match constant(kind) {
                Some(constant) => self.literal_value(ty, constant).map(Source::Bytes).map_err(wrong),
                None => self.composite_of(&spec, part_types(ty, kind).map_err(wrong)?, term),
            },
        }
    }

    /// Binds a collection, tuple or user type literal. If all parts are constants, it is serialized immediately.
    fn composite_of(
        &mut self,
        spec: &ColumnSpec,
        terms: Vec<(&Type, Option<&Term>)>,
        term: &Term,
    ) -> Result<Source, Error> {
        let mut parts = Vec::with_capacity(terms.len());
        for (position, (ty, part)) in terms.into_iter().enumerate() {
            parts.push(match part {
                Some(part) => self.source_of(spec.with(part_name(spec, position), ty), part)?,
                None => Source::Null,
            });
        }
        let known = parts.iter().map(|part| match part {
            Source::Bytes(bytes) => Some(Some(Cow::Borrowed(&bytes[..]))),
            Source::Null => Some(None),
            _ => None,
        });
        match known.collect::<Option<Vec<_>>>() {
            Some(known) => composite(&spec.ty, known)
                .map(Source::Bytes)
                .map_err(|why| Error::invalid(term.at, format!("column {}: {why}", spec.name))),
            None => Ok(Source::Composite { ty: spec.ty.clone(), parts }),
        }
    }
}

/// Whether `(terms)` is a value of type `ty` in parentheses. The parser cannot tell that from a tuple with one component.
pub(super) fn is_parenthesized(ty: &Type, terms: &[Term]) -> bool {
    let [only] = terms else { return false };
    match ty.unfrozen() {
        Type::Tuple(_) => false,
        // The term is the only field if it cannot be the whole value.
        Type::User(user) if user.fields.len() == 1 => match &only.kind {
            TermKind::List(_) | TermKind::Map(_) => false,
            TermKind::Set(elements) => elements.is_empty(),
            TermKind::Tuple(components) => components.len() == 1,
            kind => constant(kind).is_none(),
        },
        _ => true,
    }
}

/// Pairs the terms of a collection, tuple or user type literal with their types, in serialization order.
pub(super) fn part_types<'t>(ty: &'t Type, kind: &'t TermKind) -> Result<Vec<(&'t Type, Option<&'t Term>)>, String> {
    Ok(match (ty.unfrozen(), kind) {
        (Type::List(of), TermKind::List(terms)) | (Type::Set(of), TermKind::Set(terms)) => {
            terms.iter().map(|term| (&**of, Some(term))).collect()
        }
        (Type::Vector(of, dimension), TermKind::List(terms)) if terms.len() == usize::from(*dimension) => {
            terms.iter().map(|term| (&**of, Some(term))).collect()
        }
        (Type::Vector(_, dimension), TermKind::List(terms)) => {
            return Err(format!("type {} needs {dimension} elements, got {}", ty.cql_name(), terms.len()));
        }
        (Type::Map(of), TermKind::Map(entries)) => {
            let entry = |(key, value)| [(&of.0, Some(key)), (&of.1, Some(value))];
            entries.iter().map(|(key, value)| (key, value)).flat_map(entry).collect()
        }
        (Type::Map(_), TermKind::Set(terms)) if terms.is_empty() => Vec::new(),
        (Type::Tuple(of), TermKind::Tuple(terms)) if terms.len() <= of.len() => {
            of.iter().enumerate().map(|(at, ty)| (ty, terms.get(at))).collect()
        }
        (Type::User(of), TermKind::Tuple(terms)) if terms.len() == of.fields.len() => {
            of.fields.iter().zip(terms).map(|((_, ty), term)| (ty, Some(term))).collect()
        }
        (Type::User(of), TermKind::Set(terms)) if terms.is_empty() => {
            of.fields.iter().map(|(_, ty)| (ty, None)).collect()
        }
        (Type::User(of), TermKind::Fields(fields)) => {
            let unknown = fields.iter().find(|(name, _)| of.fields.iter().all(|(known, _)| *known != name.text));
            if let Some((name, _)) = unknown {
                return Err(format!("type {} has no field {}", of.name, name.text));
            }
            let term = |wanted: &str| fields.iter().rfind(|(name, _)| name.text == wanted).map(|(_, term)| term);
            of.fields.iter().map(|(name, ty)| (ty, term(name))).collect()
        }
        (ty, _) => {
            return Err(format!("the collection, tuple or user type literal does not match type {}", ty.cql_name()));
        }
    })
}

/// The name of a marker at `position` inside a literal for `spec`.
pub(super) fn part_name(spec: &ColumnSpec, position: usize) -> String {
    match spec.ty.unfrozen() {
        Type::Tuple(_) | Type::Vector(..) => format!("{}[{position}]", spec.name),
        Type::User(user) => format!("{}.{}", spec.name, user.fields[position].0),
        Type::Map(_) if position.is_multiple_of(2) => format!("key({})", spec.name),
        _ => format!("value({})", spec.name),
    }
}

/// The term as a scalar literal, if it is one.
pub(super) fn constant(kind: &TermKind) -> Option<ScalarText<'_>> {
    Some(match kind {
        TermKind::Integer(digits) => ScalarText::Integer(digits),
        TermKind::Float(digits) => ScalarText::Float(digits),
        TermKind::Text(text) => ScalarText::Text(text),
        TermKind::Boolean(value) => ScalarText::Boolean(*value),
        TermKind::Blob(bytes) => ScalarText::Blob(bytes),
        TermKind::Uuid(text) => ScalarText::Uuid(text),
        TermKind::Duration(text) => ScalarText::Duration(text),
        _ => return None,
    })
}
