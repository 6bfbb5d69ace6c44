//! Arithmetic between numbers of any two types, and conversions between them. Integers of a fixed width wrap.
//!
//! Transactions run this code, so results and error texts cannot change within a plan version.

use super::Type;
use super::number::{add, decimal, decimal_from, double, float, integer, put_decimal, put_double, put_float};
use super::text::float_text;
use num_bigint::{BigInt, Sign};
use serde::{Deserialize, Serialize};

/// The most zeros that aligning or converting a decimal may append.
const SHIFT_MAX: i64 = 20_000;
/// The significant digits of a decimal quotient, which is also its smallest scale; and its largest scale.
const QUOTIENT_DIGITS: i64 = 32;
const QUOTIENT_SCALE_MAX: i64 = 1000;

/// The width of a numeric type in bytes, and whether it has fractions.
fn shape(ty: &Type) -> (usize, bool) {
    match ty {
        Type::TinyInt => (1, false),
        Type::SmallInt => (2, false),
        Type::Int => (4, false),
        Type::Float => (4, true),
        Type::Double => (8, true),
        Type::VarInt => (usize::MAX, false),
        Type::Decimal => (usize::MAX, true),
        _ => (8, false),
    }
}

/// The type in which two numeric types are combined: as wide as the wider, with fractions if either has them.
pub fn common_type(left: &Type, right: &Type) -> Type {
    let (left, right) = (shape(left), shape(right));
    match (left.0.max(right.0), left.1 || right.1) {
        (1, _) => Type::TinyInt,
        (2, _) => Type::SmallInt,
        (4, false) => Type::Int,
        (4, true) => Type::Float,
        (8, false) => Type::BigInt,
        (8, true) => Type::Double,
        (_, false) => Type::VarInt,
        (_, true) => Type::Decimal,
    }
}

/// Converts a number. Fractions are cut off; an integer keeps its low bits, and a float stops at the ends of an `int` or
/// `bigint`.
pub fn convert(from: &Type, to: &Type, value: &[u8]) -> Result<Vec<u8>, String> {
    let converted = match (from, to) {
        _ if from == to => value.to_vec(),
        (Type::Float, Type::Double) => put_double(float(value).into()),
        (Type::Double, Type::Float) => put_float(double(value) as f32),
        (Type::Float, Type::Decimal) => decimal_of(&float_text(float(value)))?,
        (Type::Double, Type::Decimal) => decimal_of(&float_text(double(value)))?,
        (Type::Float | Type::Double, _) => {
            let number = if *from == Type::Float { float(value).into() } else { double(value) };
            match shape(to).0 {
                ..=4 => narrow(to, &(number as i32).into()),
                8 => narrow(to, &(number as i64).into()),
                _ => convert(&Type::Decimal, to, &decimal_of(&float_text(number))?)?,
            }
        }
        (_, Type::Float) => put_float(from.text_of(value).parse().unwrap_or_default()),
        (_, Type::Double) => put_double(from.text_of(value).parse().unwrap_or_default()),
        (_, Type::Decimal) => put_decimal(&BigInt::from_signed_bytes_be(value), 0),
        (Type::Decimal, _) => {
            let (unscaled, scale) = decimal(value);
            narrow(to, &shifted(unscaled, -i64::from(scale))?)
        }
        _ => narrow(to, &BigInt::from_signed_bytes_be(value)),
    };
    to.check_scalar(&converted).map(|()| converted)
}

fn decimal_of(text: &str) -> Result<Vec<u8>, String> {
    decimal_from(text).ok_or_else(|| format!("{text} cannot be converted to an exact number"))
}

/// The low bytes of `number`, as many as the integer type `ty` has.
fn narrow(ty: &Type, number: &BigInt) -> Vec<u8> {
    if *ty == Type::VarInt {
        return number.to_signed_bytes_be();
    }
    let mut bytes = number.to_signed_bytes_le();
    bytes.resize(shape(ty).0, if number.sign() == Sign::Minus { 0xff } else { 0 });
    bytes.reverse();
    bytes
}

/// `number` times ten to the power of `places`, rounded towards zero.
pub(super) fn shifted(number: BigInt, places: i64) -> Result<BigInt, String> {
    match places {
        0..=SHIFT_MAX => Ok(number * BigInt::from(10).pow(places as u32)),
        ..0 if places.unsigned_abs() > number.bits() => Ok(BigInt::ZERO),
        ..0 => Ok(number / BigInt::from(10).pow(places.unsigned_abs() as u32)),
        _ => Err(format!("the result needs more than {SHIFT_MAX} digits")),
    }
}

/// Applies `operator` to two numbers of type `ty`.
pub fn calculate(operator: Operator, ty: &Type, left: &[u8], right: &[u8]) -> Result<Vec<u8>, String> {
    let floating = |left: f64, right: f64| match operator {
        Operator::Multiply => left * right,
        Operator::Divide => left / right,
        _ => left % right,
    };
    let result = match (operator, ty) {
        (Operator::Add | Operator::Subtract, _) => add(ty, left, right, operator == Operator::Subtract)?,
        (_, Type::Double) => put_double(floating(double(left), double(right))),
        // A double has more than twice the digits of a float, so rounding twice gives the correctly rounded result.
        (_, Type::Float) => put_float(floating(float(left).into(), float(right).into()) as f32),
        (_, Type::Decimal) => decimals(operator, decimal(left), decimal(right))?,
        _ => {
            let (left, right) = (BigInt::from_signed_bytes_be(left), BigInt::from_signed_bytes_be(right));
            let result = match operator {
                Operator::Multiply => left * right,
                Operator::Divide => left / divisor(right)?,
                _ => left % divisor(right)?,
            };
            narrow(ty, &result)
        }
    };
    ty.check_scalar(&result).map(|()| result)
}

fn divisor(number: BigInt) -> Result<BigInt, String> {
    if number == BigInt::ZERO { Err("division by zero".to_owned()) } else { Ok(number) }
}

fn decimals(
    operator: Operator,
    (left, left_scale): (BigInt, i32),
    (right, right_scale): (BigInt, i32),
) -> Result<Vec<u8>, String> {
    let (left_scale, right_scale) = (i64::from(left_scale), i64::from(right_scale));
    let (unscaled, scale) = match operator {
        Operator::Multiply => (left * right, left_scale + right_scale),
        Operator::Divide => {
            let magnitude = |number: &BigInt, scale: i64| number.magnitude().to_string().len() as i64 - scale;
            let first_digit = magnitude(&left, left_scale) - magnitude(&right, right_scale);
            let scale = (QUOTIENT_DIGITS - first_digit).max(left_scale).max(right_scale);
            let scale = scale.clamp(QUOTIENT_DIGITS, QUOTIENT_SCALE_MAX);
            let tenfold = shifted(left, scale + 1 + right_scale - left_scale)? / divisor(right)?;
            match round_last_digit(tenfold) {
                quotient if quotient == BigInt::ZERO => (quotient, 0),
                quotient => without_zeros(quotient, scale, i64::MIN),
            }
        }
        _ => {
            let scale = left_scale.max(right_scale);
            let rest = shifted(left.clone(), scale - left_scale)?;
            let right = divisor(shifted(right, scale - right_scale)?)?;
            // The scale falls towards that of the dividend as far as the quotient has trailing zeros.
            let (_, spare) = without_zeros(&rest / &right, 0, left_scale - scale);
            (shifted(rest % right, spare)?, scale + spare)
        }
    };
    Ok(put_decimal(&unscaled, scale.try_into().map_err(|_| "the scale of the result is out of range")?))
}

/// Divides by ten and rounds half away from zero.
pub(super) fn round_last_digit(number: BigInt) -> BigInt {
    let half = if number.sign() == Sign::Minus { -5 } else { 5 };
    (number + half) / 10
}

/// Removes trailing zeros, down to the scale `lowest`.
fn without_zeros(unscaled: BigInt, scale: i64, lowest: i64) -> (BigInt, i64) {
    if unscaled == BigInt::ZERO {
        return (unscaled, lowest);
    }
    let zeros = unscaled.to_string().bytes().rev().take_while(|digit| *digit == b'0').count() as i64;
    let zeros = zeros.min(scale.saturating_sub(lowest));
    (unscaled / BigInt::from(10).pow(zeros as u32), scale - zeros)
}

/// A number with the opposite sign.
pub fn negate(ty: &Type, value: &[u8]) -> Vec<u8> {
    match ty {
        Type::Double => put_double(-double(value)),
        Type::Float => put_float(-float(value)),
        Type::Decimal => put_decimal(&-decimal(value).0, decimal(value).1),
        _ => narrow(ty, &-BigInt::from_signed_bytes_be(value)),
    }
}

/// A number without its sign.
pub fn absolute(ty: &Type, value: &[u8]) -> Vec<u8> {
    let sign = value.get(if *ty == Type::Decimal { 4 } else { 0 });
    if sign.is_some_and(|sign| *sign >= 0x80) { negate(ty, value) } else { value.to_vec() }
}

/// Rounds to a whole number: a decimal half away from zero, and a float half up and to the range of an integer of its
/// width.
pub fn round(ty: &Type, value: &[u8]) -> Result<Vec<u8>, String> {
    let half_up = |number: f64| if number - number.floor() >= 0.5 { number.floor() + 1.0 } else { number.floor() };
    Ok(match ty {
        Type::Double => put_double(half_up(double(value)) as i64 as f64),
        Type::Float => put_float(half_up(float(value).into()) as i32 as f32),
        Type::Decimal => {
            let (unscaled, scale) = decimal(value);
            put_decimal(&round_last_digit(shifted(unscaled, 1 - i64::from(scale))?), 0)
        }
        _ => value.to_vec(),
    })
}

/// Applies a function of doubles to a number of a fixed-width type.
pub fn through_double(ty: &Type, value: &[u8], function: fn(f64) -> f64) -> Result<Vec<u8>, String> {
    let number = match ty {
        Type::Double => double(value),
        Type::Float => float(value).into(),
        _ => integer(value) as f64,
    };
    convert(&Type::Double, ty, &put_double(function(number)))
}

/// An arithmetic operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operator {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

impl Operator {
    /// The operator in CQL syntax.
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
        }
    }
}
