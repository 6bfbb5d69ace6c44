//! Detects the results of [`crate::arithmetic`] that do not fit their type, and are therefore wrapped or clamped.
//!
//! Transactions run this code, so its answers cannot change within a plan version.

use super::arithmetic::{Operator, convert};
use super::number::{double, float, integer};
use super::{ScalarText, Type};
use num_bigint::BigInt;

/// The width in bytes of an integer type whose values wrap; `None` for any other type.
pub fn integer_width(ty: &Type) -> Option<usize> {
    match ty {
        Type::TinyInt => Some(1),
        Type::SmallInt => Some(2),
        Type::Int => Some(4),
        Type::BigInt | Type::Counter => Some(8),
        _ => None,
    }
}

/// Whether `ty` is an integer type that cannot hold `number`.
pub fn exceeds(ty: &Type, number: i128) -> bool {
    integer_width(ty).is_some_and(|width| !matches!(number >> (8 * width - 1), 0 | -1))
}

/// Whether the result of `operator` overflows its type `ty`. The operands may be narrower than that.
pub fn in_calculation(operator: Operator, ty: &Type, left: &[u8], right: &[u8]) -> bool {
    if integer_width(ty).is_none() {
        return false;
    }
    let left = i128::from(integer(left));
    let right = i128::from(integer(right));
    let exact = match operator {
        Operator::Add => left + right,
        Operator::Subtract => left - right,
        Operator::Multiply => left * right,
        // A division by zero has its own error.
        Operator::Divide => left.checked_div(right).unwrap_or(0),
        Operator::Remainder => 0,
    };
    exceeds(ty, exact)
}

/// Whether `value` is the least integer of its type, which has no opposite.
pub fn in_negation(ty: &Type, value: &[u8]) -> bool {
    exceeds(ty, -i128::from(integer(value)))
}

/// Whether a number is outside the range of type `to`. Losing a fraction or precision is no overflow.
pub fn in_conversion(from: &Type, to: &Type, value: &[u8]) -> bool {
    let floating = floating(from, value);
    match (integer_width(to), floating) {
        (Some(_), Some(number)) => float_exceeds(to, number),
        (Some(_), None) => {
            let whole = convert(from, &Type::VarInt, value).map(|whole| BigInt::from_signed_bytes_be(&whole));
            whole.ok().and_then(|whole| i128::try_from(whole).ok()).is_none_or(|whole| exceeds(to, whole))
        }
        (None, Some(number)) if !number.is_finite() => false,
        (None, _) if matches!(to, Type::Float | Type::Double) => {
            convert(from, to, value).is_ok_and(|converted| self::floating(to, &converted).is_some_and(f64::is_infinite))
        }
        (None, _) => false,
    }
}

/// Whether [`crate::arithmetic::round`] clamps `value` to the range of the integer type of its width.
pub fn in_rounding(ty: &Type, value: &[u8]) -> bool {
    let range = if *ty == Type::Float { &Type::Int } else { &Type::BigInt };
    floating(ty, value).is_some_and(|number| float_exceeds(range, number))
}

/// Whether the result of [`crate::arithmetic::through_double`] overflows an integer type.
pub fn in_function(ty: &Type, value: &[u8], function: fn(f64) -> f64) -> bool {
    integer_width(ty).is_some() && float_exceeds(ty, function(integer(value) as f64))
}

/// Fails if the literal is a finite number that [`crate::from_text`] would turn into an infinity of type `ty`.
pub fn check_literal(ty: &Type, literal: ScalarText<'_>) -> Result<(), String> {
    let (ScalarText::Integer(digits) | ScalarText::Float(digits)) = literal else { return Ok(()) };
    let is_infinite = match ty.unfrozen() {
        Type::Float => digits.parse().is_ok_and(f32::is_infinite),
        Type::Double => digits.parse().is_ok_and(f64::is_infinite),
        _ => false,
    };
    if is_infinite && digits.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(format!("{digits} does not fit type {}; use a wider type, or write Infinity", ty.cql_name()));
    }
    Ok(())
}

fn floating(ty: &Type, value: &[u8]) -> Option<f64> {
    match ty {
        Type::Float => Some(float(value).into()),
        Type::Double => Some(double(value)),
        _ => None,
    }
}

fn float_exceeds(integer_type: &Type, number: f64) -> bool {
    // The cast saturates far outside the range of every integer type.
    number.is_nan() || exceeds(integer_type, number as i128)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arithmetic::calculate;
    use crate::number::decimal_from;

    #[test]
    fn an_operation_overflows_exactly_if_its_result_differs_from_that_of_varints() {
        let edges = [i8::MIN, -127, -64, -2, -1, 1, 2, 63, 64, i8::MAX].map(i8::to_be_bytes);
        for operator in [Operator::Add, Operator::Subtract, Operator::Multiply, Operator::Divide, Operator::Remainder] {
            for (left, right) in edges.iter().flat_map(|left| edges.iter().map(move |right| (left, right))) {
                let [narrow, exact] = [Type::TinyInt, Type::VarInt].map(|ty| calculate(operator, &ty, left, right));
                assert_eq!(in_calculation(operator, &Type::TinyInt, left, right), narrow != exact);
            }
        }
    }

    #[test]
    fn a_conversion_overflows_just_beyond_the_range_of_its_target() {
        let of_double = |number: f64, to| in_conversion(&Type::Double, &to, &number.to_be_bytes());
        assert!(!of_double(127.9, Type::TinyInt) && of_double(128.0, Type::TinyInt));
        assert!(!of_double(-128.9, Type::TinyInt) && of_double(-129.0, Type::TinyInt));
        assert!(!of_double(i64::MIN as f64, Type::BigInt) && of_double(-(i64::MIN as f64), Type::BigInt));
        assert!(of_double(f64::NAN, Type::Int) && of_double(f64::INFINITY, Type::BigInt));
        assert!(
            of_double(1e39, Type::Float) && !of_double(1e38, Type::Float) && !of_double(f64::INFINITY, Type::Float)
        );
        let of_decimal = |text, to| in_conversion(&Type::Decimal, &to, &decimal_from(text).unwrap());
        assert!(!of_decimal("-32768.9", Type::SmallInt) && of_decimal("32768", Type::SmallInt));
        assert!(of_decimal("1e400", Type::Double) && !of_decimal("1e400", Type::VarInt));
        assert!(!in_conversion(&Type::BigInt, &Type::TinyInt, &(-128i64).to_be_bytes()));
    }
}
