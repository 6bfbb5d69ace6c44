//! Which functions are arithmetic, and when their results [overflow](crate::overflow).

use super::{Builtin, Math, TimeFunction};
use crate::overflow::Overflow;
use cql_syntax::ast::Operator;
use cql_value::arithmetic::common_type;
use cql_value::overflow::{self, integer_width};
use cql_value::{Type, entries, integer};

impl Builtin {
    /// How CQL spells the function, if it is arithmetic or a conversion between numbers.
    pub(crate) fn operation(&self) -> Option<&'static str> {
        Some(match self {
            Self::Arithmetic(Operator::Add, ..) | Self::Concatenate | Self::Time(TimeFunction::Shift(_, false)) => {
                "'+'"
            }
            Self::Arithmetic(Operator::Subtract, ..) | Self::Negate(_) | Self::Time(TimeFunction::Shift(_, true)) => {
                "'-'"
            }
            Self::Arithmetic(Operator::Multiply, ..) => "'*'",
            Self::Arithmetic(Operator::Divide, ..) => "'/'",
            Self::Arithmetic(Operator::Remainder, ..) => "'%'",
            Self::Math(Math::Abs, _) => "abs()",
            Self::Math(Math::Round, _) => "round()",
            Self::Math(Math::Exp, _) => "exp()",
            Self::Math(Math::Log, _) => "log()",
            Self::Math(Math::Log10, _) => "log10()",
            Self::Sum(_) | Self::FloatTotal(_, false) => "collection_sum()",
            Self::Average(_) | Self::FloatTotal(_, true) => "collection_avg()",
            Self::Convert(..) => "CAST",
            _ => return None,
        })
    }

    /// Whether some arguments give an error on a strict table.
    pub(crate) fn may_fail(&self) -> bool {
        let is_float = |ty: &Type| matches!(ty, Type::Float | Type::Double);
        match self {
            _ if self.may_overflow() => true,
            // An exact number may be divided by zero, or get too many digits.
            Self::Arithmetic(_, left, right) => !is_float(&common_type(left, right)),
            Self::Math(Math::Abs, _) => false,
            Self::Math(_, ty) | Self::Sum(ty) => !is_float(ty),
            Self::Average(ty) => matches!(ty, Type::Decimal | Type::VarInt),
            Self::Convert(from, to) => integer_width(from).is_none() && !is_float(to),
            Self::Reinterpret(ty) => *ty != Type::Blob,
            Self::Time(TimeFunction::ToDate(from)) => !matches!(from, Type::TimeUuid | Type::Date),
            Self::Time(function) => matches!(function, TimeFunction::Shift(..) | TimeFunction::Floor(_)),
            Self::Build(ty) => !matches!(ty.unfrozen(), Type::Tuple(_) | Type::User(_)),
            Self::Format(..) | Self::Similarity(_) => true,
            _ => false,
        }
    }

    /// Whether some arguments give an [`Self::overflow`].
    fn may_overflow(&self) -> bool {
        match self {
            Self::Arithmetic(Operator::Remainder, ..) => false,
            Self::Arithmetic(_, left, right) => integer_width(&common_type(left, right)).is_some(),
            Self::Math(Math::Round, ty) => matches!(ty, Type::Float | Type::Double),
            Self::Negate(ty) | Self::Math(_, ty) | Self::Sum(ty) => integer_width(ty).is_some(),
            Self::Convert(from, to) => match (integer_width(from), integer_width(to)) {
                (Some(from), Some(to)) => from > to,
                (Some(_), None) => false,
                (None, _) => !matches!((from, to), (_, Type::VarInt | Type::Decimal) | (Type::Float, Type::Double)),
            },
            _ => false,
        }
    }

    /// The overflow in the result for these arguments, if there is one.
    pub(super) fn overflow(&self, arguments: &[Option<&[u8]>]) -> Option<Overflow> {
        if !self.may_overflow() {
            return None;
        }
        let found = |ty: &Type, overflows: bool| {
            let operation = self.operation().filter(|_| overflows)?;
            Some(Overflow { operation, ty: ty.clone() })
        };
        match (self, arguments) {
            (Self::Arithmetic(operator, left_type, right_type), [Some(left), Some(right)]) => {
                let ty = common_type(left_type, right_type);
                found(&ty, overflow::in_calculation(*operator, &ty, left, right))
            }
            (Self::Negate(ty) | Self::Math(Math::Abs, ty), [Some(value)]) => {
                found(ty, overflow::in_negation(ty, value))
            }
            (Self::Math(Math::Round, ty), [Some(value)]) => {
                found(if *ty == Type::Float { &Type::Int } else { &Type::BigInt }, overflow::in_rounding(ty, value))
            }
            (Self::Math(Math::Exp, ty), [Some(value)]) => found(ty, overflow::in_function(ty, value, f64::exp)),
            // A logarithm of any base is small, or is not a finite number.
            (Self::Math(_, ty), [Some(value)]) => found(ty, integer(value) <= 0),
            (Self::Convert(from, to), [Some(value)]) => found(to, overflow::in_conversion(from, to, value)),
            (Self::Sum(ty), [Some(collection)]) => {
                let total = entries(collection, 1)?.into_iter().map(|item| i128::from(integer(item))).sum();
                found(ty, overflow::exceeds(ty, total))
            }
            _ => None,
        }
    }
}
