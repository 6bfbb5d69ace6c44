//! The built-in functions and operators, after their argument types are resolved.

use super::time::{Moment, TimeFunction};
use super::units::Quantity;
use crate::template::RING_END;
use cql_syntax::ast::{Comparison, Operator};
use cql_value::arithmetic::{absolute, calculate, common_type, convert, negate, round, through_double};
use cql_value::error::Class;
use cql_value::{FloatTotal, Similarity, Type, add, average, composite, element, entries, field, logarithm, zero};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A function and the types of its arguments. Unless stated otherwise, a null argument gives null.
///
/// The names of the variants that are [replicable](Self::is_replicable) are part of the plan format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Builtin {
    Arithmetic(Operator, Type, Type),
    Concatenate,
    Negate(Type),
    Math(Math, Type),
    /// A number of the first type as one of the second.
    Convert(Type, Type),
    Time(TimeFunction),
    /// The bytes of the argument, which must be a valid value of this type.
    Reinterpret(Type),
    ToText(Type),
    /// Null gives the text `null`.
    ToJson(Type),
    /// A number of this type, and up to two units, as text.
    Format(Quantity, Type),
    /// The number of UTF-16 code units.
    Length,
    OctetLength,
    /// The token of a partition key with these components.
    Token,
    /// A collection, vector, tuple or user type from its parts, which may be null.
    Build(Type),
    Element(Type),
    Field(Type, u16),
    /// Part of a set or map. A null bound leaves that side open.
    Slice(Type),
    MapKeys,
    MapValues,
    Count,
    /// The least or greatest element, or the sum or average, of a collection with elements of this type.
    Least(Type),
    Greatest(Type),
    Sum(Type),
    Average(Type),
    /// The conditions of a transaction are never null. A comparison with null is false, except that `!=` is true, so
    /// the binder adds tests for null to that.
    Compare(Comparison, Type),
    /// The first argument equals one of the others.
    In(Type),
    /// CONTAINS, or with the flag CONTAINS KEY.
    Contains(Type, bool),
    IsNull,
    Not,
    /// AND and OR. They stop at the first argument that decides the result.
    All,
    Any,
    Similarity(Similarity),
    /// The compensated sum, or with the flag the average, of a collection of floats.
    FloatTotal(Type, bool),
    /// `!=` that is false for two nulls, and can warn of that. Only the plans of release 0.6.0 have it.
    Differs(Type),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Math {
    Abs,
    Round,
    Exp,
    Log,
    Log10,
}

impl Builtin {
    /// Whether every node and every later release computes the same bytes, so that a plan may contain the function.
    pub(crate) fn is_replicable(&self) -> bool {
        !matches!(
            self,
            Self::ToJson(_)
                | Self::ToText(_)
                | Self::Format(..)
                | Self::Similarity(_)
                | Self::Math(Math::Exp | Math::Log | Math::Log10, _)
        )
    }

    /// The result if an argument is an [empty value](Type::may_be_empty), which most functions take for null.
    pub(super) fn of_empty(&self, arguments: &[Option<&[u8]>], is_replicated: bool) -> Option<Option<Vec<u8>>> {
        match (self, arguments) {
            // In a plan this is an error, which replicas must repeat. Elsewhere the result is an empty value.
            (Self::Reinterpret(_), _) if is_replicated => None,
            (Self::Reinterpret(ty), [Some([])]) if ty.may_be_empty() => Some(Some(Vec::new())),
            (Self::ToJson(ty), [Some([])]) if ty.may_be_empty() => Some(Some(b"null".to_vec())),
            (Self::ToText(ty) | Self::Format(_, ty), [Some([]), ..]) if ty.may_be_empty() => Some(None),
            (Self::Arithmetic(..) | Self::Negate(_) | Self::Math(..) | Self::Convert(..) | Self::Time(_), _) => {
                arguments.contains(&Some(&[])).then_some(None)
            }
            _ => None,
        }
    }

    /// The class of this function's errors, unless that is Invalid.
    pub(super) fn failure(&self) -> Option<Class> {
        let (operator, types) = match self {
            Self::Arithmetic(operator, left, right) => (*operator, [left, right]),
            Self::Time(TimeFunction::Shift(ty, false)) => (Operator::Add, [ty, &Type::Duration]),
            Self::Time(TimeFunction::Shift(ty, true)) => (Operator::Subtract, [ty, &Type::Duration]),
            _ => return None,
        };
        let function = match operator {
            Operator::Add => "_add",
            // Cassandra's spelling.
            Operator::Subtract => "_substract",
            Operator::Multiply => "_multiply",
            Operator::Divide => "_divide",
            _ => "_modulo",
        };
        let arguments = types.iter().map(|ty| ty.cql_name().into_owned()).collect();
        Some(Class::FunctionFailure { function: function.to_owned(), arguments })
    }

    /// `nth` distinguishes the UUIDs of one `moment`.
    pub(super) fn apply(
        &self,
        arguments: &[Option<&[u8]>],
        moment: Option<&Moment>,
        nth: u64,
    ) -> Result<Option<Vec<u8>>, String> {
        let truth = |holds: bool| Ok(Some(vec![u8::from(holds)]));
        match (self, arguments) {
            (Self::ToJson(ty), [value]) => {
                let mut out = String::new();
                ty.put_json(&mut out, *value);
                Ok(Some(out.into_bytes()))
            }
            (Self::Build(ty), parts) => {
                composite(ty, parts.iter().map(|part| part.map(Cow::Borrowed)).collect()).map(Some)
            }
            (Self::Format(quantity, ty), [value, units @ ..]) => {
                value.map(|value| quantity.format(ty, value, units)).transpose()
            }
            (Self::Slice(ty), [value, low, high]) => Ok(value.and_then(|value| ty.slice(value, *low, *high))),
            (Self::Compare(comparison, ty), [Some(left), Some(right)]) => {
                truth(comparison.holds(ty.compare(left, right)))
            }
            (Self::Compare(comparison, _), _) => truth(*comparison == Comparison::Ne),
            (Self::Differs(ty), [Some(left), Some(right)]) => truth(ty.compare(left, right).is_ne()),
            (Self::Differs(_), sides) => truth(sides.iter().any(Option::is_some)),
            (Self::In(ty), [value, others @ ..]) => {
                truth(value.is_some_and(|value| others.iter().flatten().any(|other| ty.compare(value, other).is_eq())))
            }
            (Self::Contains(ty, is_key), [collection, value]) => {
                truth(collection.zip(*value).is_some_and(|(collection, value)| ty.contains(collection, value, *is_key)))
            }
            (Self::IsNull, [value]) => truth(value.is_none()),
            (Self::Not, [value]) => truth(*value != Some(&[1])),
            _ => match (self, arguments.iter().copied().collect::<Option<Vec<_>>>()) {
                (_, None) => Ok(None),
                (Self::Time(function), Some(values)) => function.apply(&values, moment, nth).map(Some),
                (_, Some(values)) => self.of_values(&values),
            },
        }
    }

    fn of_values(&self, arguments: &[&[u8]]) -> Result<Option<Vec<u8>>, String> {
        let count = |count: usize| (count as i32).to_be_bytes().to_vec();
        let items = |value, width| entries(value, width).unwrap_or_default().into_iter();
        let list = |items: Vec<&[u8]>| {
            composite(&Type::List(Box::new(Type::Blob)), items.into_iter().map(|item| Some(item.into())).collect())
        };
        Ok(Some(match (self, arguments) {
            (Self::Arithmetic(operator, left_type, right_type), [left, right]) => {
                let ty = common_type(left_type, right_type);
                calculate(*operator, &ty, &widen(left_type, &ty, left)?, &widen(right_type, &ty, right)?)?
            }
            (Self::Concatenate, parts) => parts.concat(),
            (Self::Negate(ty), [value]) => negate(ty, value),
            (Self::Math(Math::Abs, ty), [value]) => absolute(ty, value),
            (Self::Math(Math::Round, ty), [value]) => round(ty, value)?,
            (Self::Math(Math::Exp, ty @ (Type::Decimal | Type::VarInt)), [value]) => logarithm::exp(ty, value)?,
            (Self::Math(base, ty @ (Type::Decimal | Type::VarInt)), [value]) => {
                logarithm::log(ty, value, *base == Math::Log10)?
            }
            (Self::Math(Math::Exp, ty), [value]) => through_double(ty, value, f64::exp)?,
            (Self::Math(Math::Log, ty), [value]) => through_double(ty, value, f64::ln)?,
            (Self::Math(Math::Log10, ty), [value]) => through_double(ty, value, f64::log10)?,
            (Self::Convert(from, to), [value]) => convert(from, to, value)?,
            (Self::Reinterpret(ty), [value]) => ty.canonical(value)?.into_owned(),
            (Self::ToText(ty), [value]) => ty.text_of(value).into_bytes(),
            (Self::Length, [value]) => count(String::from_utf8_lossy(value).encode_utf16().count()),
            (Self::OctetLength, [value]) => count(value.len()),
            (Self::Token, [[]]) => RING_END.0.to_be_bytes().to_vec(),
            (Self::Token, [value]) => protocol::murmur3(value).to_be_bytes().to_vec(),
            (Self::Token, parts) => {
                let part = |part: &&[u8]| [&(part.len() as u16).to_be_bytes()[..], part, &[0]].concat();
                protocol::murmur3(&parts.iter().flat_map(part).collect::<Vec<u8>>()).to_be_bytes().to_vec()
            }
            (Self::Element(ty), [value, key]) => return Ok(element(ty, value, key).map(Vec::from)),
            (Self::Field(ty, number), [value]) => return Ok(field(ty, value, usize::from(*number)).map(Vec::from)),
            (Self::MapKeys, [map]) => list(items(map, 2).step_by(2).collect())?,
            (Self::MapValues, [map]) => list(items(map, 2).skip(1).step_by(2).collect())?,
            (Self::Count, [collection]) => collection.iter().take(4).copied().collect(),
            (Self::Least(ty), [value]) => return Ok(items(value, 1).min_by(|a, b| ty.compare(a, b)).map(Vec::from)),
            (Self::Greatest(ty), [value]) => {
                return Ok(items(value, 1).rev().max_by(|a, b| ty.compare(a, b)).map(Vec::from));
            }
            (Self::Sum(ty), [value]) => items(value, 1).try_fold(zero(ty), |sum, item| add(ty, &sum, item, false))?,
            (Self::Average(ty), [value]) => average(ty, items(value, 1))?,
            (Self::FloatTotal(ty, is_average), [value]) => {
                let mut total = FloatTotal::new(*is_average);
                for item in items(value, 1) {
                    total.take(ty, item);
                }
                total.finish(ty)
            }
            (Self::Similarity(similarity), [left, right]) => {
                similarity.check(left)?;
                similarity.check(right)?;
                similarity.score(left, right).to_be_bytes().to_vec()
            }
            _ => return Err(self.wrong_arity(arguments.len())),
        }))
    }

    /// The binder checks every call, so only a malformed plan has this error.
    fn wrong_arity(&self, given: usize) -> String {
        let expected = match self {
            Self::Arithmetic(..) | Self::Element(_) | Self::Contains(..) | Self::Similarity(_) => "2 arguments",
            Self::Slice(_) => "3 arguments",
            Self::Format(..) | Self::In(_) => "at least 1 argument",
            _ => "1 argument",
        };
        format!("function {self:?} takes {expected}, got {given}")
    }
}

/// Converts an operand. Unlike CAST, arithmetic takes a float to a decimal by way of a double.
fn widen(from: &Type, to: &Type, value: &[u8]) -> Result<Vec<u8>, String> {
    match (from, to) {
        (Type::Float, Type::Decimal) => convert(&Type::Double, to, &convert(from, &Type::Double, value)?),
        _ => convert(from, to, value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_number_of_arguments_names_the_function_and_both_counts() {
        let error = Builtin::Length.apply(&[Some(b"a"), Some(b"b")], None, 0).unwrap_err();
        assert_eq!(error, "function Length takes 1 argument, got 2");
    }
}
