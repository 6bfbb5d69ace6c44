//! Type checking of terms and their conversion to value sources.

use super::{Binder, ColumnSpec};
use crate::ast::{Term, TermKind};
use crate::error::Error;
use crate::template::Source;
use crate::value::{ScalarText, Type, composite, from_text};
use std::borrow::Cow;

impl Binder<'_> {
    /// Binds `term` as a value for `column` of `table`.
    pub(super) fn source(&mut self, table: usize, column: usize, term: &Term) -> Result<Source, Error> {
        let column = self.column_at(table, column);
        let spec = self.tables[table].spec(column);
        self.source_of(spec, term)
    }

    /// Binds `term` as a value with the name and type in `spec`.
    pub(super) fn source_of(&mut self, mut spec: ColumnSpec, term: &Term) -> Result<Source, Error> {
        if let TermKind::Marker(index) = &term.kind {
            let (ty, place) = (spec.ty.clone(), usize::from(*index));
            if let Some(name) = self.markers.get(place).and_then(|marker| marker.name.clone()) {
                spec.name = name;
            }
            if let Some(variable) = self.variables.get_mut(place) {
                *variable = Some(spec);
            }
            return Ok(Source::Marker { index: *index, ty });
        }
        let wrong = |why: String| Error::invalid(term.at, format!("column {}: {why}", spec.name));
        let constant = match &term.kind {
            TermKind::Null => return Ok(Source::Null),
            TermKind::Call(name, arguments) => return self.called(&spec, name, arguments),
            TermKind::Cast(ty, inner) => return self.cast(&spec, ty, inner),
            TermKind::Integer(digits) => ScalarText::Integer(digits),
            TermKind::Float(digits) => ScalarText::Float(digits),
            TermKind::Text(text) => ScalarText::Text(text),
            TermKind::Boolean(value) => ScalarText::Boolean(*value),
            TermKind::Blob(bytes) => ScalarText::Blob(bytes),
            TermKind::Uuid(text) => ScalarText::Uuid(text),
            kind => {
                let parts = part_types(&spec.ty, kind).map_err(wrong)?;
                return self.composite_of(&spec, parts, term);
            }
        };
        from_text(&spec.ty, constant).map(Source::Bytes).map_err(wrong)
    }

    /// Binds a collection, tuple or user type literal. If all parts are constants, it is serialized immediately.
    fn composite_of(
        &mut self,
        spec: &ColumnSpec,
        terms: Vec<(Type, Option<&Term>)>,
        term: &Term,
    ) -> Result<Source, Error> {
        let mut parts = Vec::with_capacity(terms.len());
        for (ty, part) in terms {
            parts.push(match part {
                Some(part) => self.source_of(ColumnSpec { ty, ..spec.clone() }, part)?,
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

/// The types of the terms in a bracketed value, in the order in which they are stored.
fn part_types<'t>(ty: &Type, kind: &'t TermKind) -> Result<Vec<(Type, Option<&'t Term>)>, String> {
    Ok(match (ty.thawed(), kind) {
        (Type::List(of), TermKind::List(terms)) | (Type::Set(of), TermKind::Set(terms)) => {
            terms.iter().map(|term| ((**of).clone(), Some(term))).collect()
        }
        (Type::Map(of), TermKind::Map(entries)) => {
            let entry = |(key, value)| [(of.0.clone(), Some(key)), (of.1.clone(), Some(value))];
            entries.iter().map(|(key, value)| (key, value)).flat_map(entry).collect()
        }
        (Type::Map(_), TermKind::Set(terms)) if terms.is_empty() => Vec::new(),
        (Type::Tuple(of), TermKind::Tuple(terms)) if terms.len() <= of.len() => {
            of.iter().enumerate().map(|(at, ty)| (ty.clone(), terms.get(at))).collect()
        }
        (Type::User(of), TermKind::Set(terms)) if terms.is_empty() => {
            of.fields.iter().map(|(_, ty)| (ty.clone(), None)).collect()
        }
        (Type::User(of), TermKind::Fields(fields)) => {
            let unknown = fields.iter().find(|(name, _)| of.fields.iter().all(|(known, _)| *known != name.text));
            if let Some((name, _)) = unknown {
                return Err(format!("type {} has no field {}", of.name, name.text));
            }
            let term = |wanted: &str| fields.iter().find(|(name, _)| name.text == wanted).map(|(_, term)| term);
            of.fields.iter().map(|(name, ty)| (ty.clone(), term(name))).collect()
        }
        (ty, _) => return Err(format!("a value of type {} expected, found a value in other brackets", ty.cql_name())),
    })
}
