//! Resolves `column[element]` and `column.field`, and names their result columns and markers as Cassandra does.

use super::label::{key_label, label};
use super::{Binder, ColumnSpec};
use crate::template::{PartUse, Source};
use cql_syntax::ast::{Name, Part};
use cql_value::error::Error;
use cql_value::{Type, quote_name};

/// Where a part is used, which decides the name of its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    /// `m['x']`, `u.a`. Cassandra names the part of a reference by its bytes instead, as in `m[0x78]` and `u.0x0000`.
    Selector,
    /// `value(m)`, `u.a`
    Assignment,
    /// `m['x']`, `u.'a'`
    Condition,
}

impl Binder<'_> {
    /// Resolves a part of the column `spec`. Returns how to find the part, and the name and type of its value.
    pub(super) fn part_of(
        &mut self,
        spec: &ColumnSpec,
        part: Option<&Part>,
        usage: Usage,
    ) -> Result<(PartUse, ColumnSpec), Error> {
        let column = &spec.name;
        let lacks = |at, what: &str| {
            Error::invalid(at, format!("column {column} of type {} has no {what}", spec.ty.cql_name()))
        };
        let named = |ty: &Type, name: String| ColumnSpec { ty: ty.clone(), name, ..spec.clone() };
        match part {
            None => Ok((PartUse::Whole, spec.clone())),
            Some(Part::Element(term)) => {
                let (role, key, value) = match spec.ty.unfrozen() {
                    Type::List(of) => ("idx", &Type::Int, &**of),
                    Type::Set(of) => ("value", &**of, &**of),
                    Type::Map(of) => ("key", &of.0, &of.1),
                    _ => return Err(lacks(term.at, "elements")),
                };
                let source = self.source_of(named(key, format!("{role}({column})")), term)?;
                let name = match (usage, &source) {
                    (_, Source::Null) => {
                        return Err(Error::invalid(term.at, "the index or key of an element may not be null"));
                    }
                    (Usage::Condition, _) => format!("{}[{}]", quote_name(column), key_label(term)),
                    (Usage::Selector, _) => format!("{column}[{}]", label(term)),
                    (Usage::Assignment, _) => format!("value({column})"),
                };
                Ok((PartUse::Element(source), named(value, name)))
            }
            Some(Part::Field(Name { text, at })) => {
                let Type::User(user) = spec.ty.unfrozen() else { return Err(lacks(*at, "fields")) };
                let Some(number) = user.fields.iter().position(|(name, _)| name == text) else {
                    return Err(lacks(*at, &format!("field {text}")));
                };
                let name = match usage {
                    Usage::Selector | Usage::Assignment => format!("{column}.{text}"),
                    Usage::Condition => format!("{}.'{text}'", quote_name(column)),
                };
                Ok((PartUse::Field(number as u16), named(&user.fields[number].1, name)))
            }
        }
    }
}
