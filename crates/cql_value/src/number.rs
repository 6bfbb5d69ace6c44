//! Parsing and arithmetic for the numeric types.

use super::Type;
use num_bigint::BigInt;
use std::cmp::Ordering;

/// Whether `ty` supports numeric `+=` and `-=`.
pub fn is_number(ty: &Type) -> bool {
    use Type::{BigInt, Counter, Decimal, Double, Float, Int, SmallInt, TinyInt, VarInt};
    matches!(ty, BigInt | Counter | Int | SmallInt | TinyInt | VarInt | Decimal | Double | Float)
}

/// A big-endian two's complement number of one, two, four or eight bytes.
pub fn integer(bytes: &[u8]) -> i64 {
    match bytes {
        [a, b, c, d] => i32::from_be_bytes([*a, *b, *c, *d]).into(),
        [a, b] => i16::from_be_bytes([*a, *b]).into(),
        [a] => (*a as i8).into(),
        bytes => bytes.try_into().map(i64::from_be_bytes).unwrap_or_default(),
    }
}

pub(super) fn double(bytes: &[u8]) -> f64 {
    bytes.try_into().map(f64::from_be_bytes).unwrap_or_default()
}

pub(super) fn float(bytes: &[u8]) -> f32 {
    bytes.try_into().map(f32::from_be_bytes).unwrap_or_default()
}

/// Serializes a computed double. The sign of a computed NaN depends on the CPU and the compiler, and values are compared
/// by their bits, so every NaN becomes the one that the literal `NaN` denotes.
pub(super) fn put_double(value: f64) -> Vec<u8> {
    let bits = if value.is_nan() { 0x7ff8_0000_0000_0000 } else { value.to_bits() };
    bits.to_be_bytes().to_vec()
}

/// Like [`put_double`].
pub(super) fn put_float(value: f32) -> Vec<u8> {
    let bits = if value.is_nan() { 0x7fc0_0000 } else { value.to_bits() };
    bits.to_be_bytes().to_vec()
}

/// `old + operand` or `old - operand`. Fixed-width integers wrap; text is concatenated.
///
/// *Errors*: the scales of two decimals differ too much, or the result exceeds the size limit.
/// The error texts are stored in transaction outcomes, so all releases must agree on them.
pub fn add(ty: &Type, old: &[u8], operand: &[u8], subtract: bool) -> Result<Vec<u8>, String> {
    if (old.is_empty() || operand.is_empty()) && ty.may_be_empty() {
        // A sum starts with its first value, which may be empty.
        return Ok(if old.is_empty() { operand } else { old }.to_vec());
    }
    let sum = sum(ty, old, operand, subtract)?;
    if matches!(ty, Type::VarInt | Type::Decimal) { ty.check_scalar(&sum).map(|()| sum) } else { Ok(sum) }
}

fn sum(ty: &Type, old: &[u8], operand: &[u8], subtract: bool) -> Result<Vec<u8>, String> {
    let wrapped = || {
        let (old, operand) = (integer(old), integer(operand));
        if subtract { old.wrapping_sub(operand) } else { old.wrapping_add(operand) }
    };
    Ok(match ty {
        Type::BigInt | Type::Counter => wrapped().to_be_bytes().to_vec(),
        Type::Int => (wrapped() as i32).to_be_bytes().to_vec(),
        Type::SmallInt => (wrapped() as i16).to_be_bytes().to_vec(),
        Type::TinyInt => (wrapped() as i8).to_be_bytes().to_vec(),
        Type::Double => {
            let (old, operand) = (double(old), double(operand));
            put_double(if subtract { old - operand } else { old + operand })
        }
        Type::Float => {
            let (old, operand) = (float(old), float(operand));
            put_float(if subtract { old - operand } else { old + operand })
        }
        Type::VarInt => {
            let (old, operand) = (BigInt::from_signed_bytes_be(old), BigInt::from_signed_bytes_be(operand));
            (if subtract { old - operand } else { old + operand }).to_signed_bytes_be()
        }
        Type::Decimal => add_decimals(old, operand, subtract)?,
        _ => [old, operand].concat(),
    })
}

/// Zero as a value of type `ty`.
pub fn zero(ty: &Type) -> Vec<u8> {
    match ty {
        Type::Decimal => put_decimal(&BigInt::from(0), 0),
        Type::VarInt | Type::TinyInt => vec![0],
        Type::SmallInt => vec![0; 2],
        Type::Int | Type::Float => vec![0; 4],
        _ => vec![0; 8],
    }
}

/// The average as a value of type `ty`, or zero if there are no values. Integers are truncated; decimals keep the scale
/// of the sum and round half to even.
///
/// *Errors*: as for [`add`].
pub fn average<V: AsRef<[u8]>>(ty: &Type, values: impl Iterator<Item = V>) -> Result<Vec<u8>, String> {
    let mut average = Average::new(ty);
    for value in values {
        average.take(ty, value.as_ref())?;
    }
    Ok(average.finish(ty))
}

/// The running state of [`average`]. Every call must pass the same type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Average {
    count: u64,
    sum: Sum,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Sum {
    /// The bits of a double.
    Float(u64),
    Decimal(Vec<u8>),
    Integer(BigInt),
}

impl Average {
    /// The average of no values of type `ty`.
    pub fn new(ty: &Type) -> Self {
        let sum = match ty {
            Type::Double | Type::Float => Sum::Float((-0.0f64).to_bits()),
            Type::Decimal => Sum::Decimal(zero(ty)),
            _ => Sum::Integer(BigInt::from(0)),
        };
        Self { count: 0, sum }
    }

    /// Adds a value. An empty one does not count.
    pub fn take(&mut self, ty: &Type, value: &[u8]) -> Result<(), String> {
        if value.is_empty() {
            return Ok(());
        }
        self.count += 1;
        match &mut self.sum {
            Sum::Float(sum) => {
                let value = if *ty == Type::Float { f64::from(float(value)) } else { double(value) };
                *sum = (f64::from_bits(*sum) + value).to_bits();
            }
            Sum::Decimal(sum) => *sum = add(ty, sum, value, false)?,
            Sum::Integer(sum) if *ty == Type::VarInt => *sum += BigInt::from_signed_bytes_be(value),
            Sum::Integer(sum) => *sum += integer(value),
        }
        Ok(())
    }

    /// The average, as a value of type `ty`.
    pub fn finish(self, ty: &Type) -> Vec<u8> {
        let count = BigInt::from(self.count.max(1));
        match self.sum {
            Sum::Float(sum) => {
                let average = if self.count == 0 { 0.0 } else { f64::from_bits(sum) / self.count as f64 };
                if *ty == Type::Float { put_float(average as f32) } else { put_double(average) }
            }
            Sum::Decimal(sum) => {
                let (sum, scale) = decimal(&sum);
                put_decimal(&divide_to_even(&sum, &count), scale)
            }
            Sum::Integer(sum) if *ty == Type::VarInt => (sum / count).to_signed_bytes_be(),
            // The average is between the minimum and the maximum, so it fits the type.
            Sum::Integer(sum) => {
                i64::try_from(sum / count).unwrap_or_default().to_be_bytes()[8 - zero(ty).len()..].to_vec()
            }
        }
    }
}

fn divide_to_even(sum: &BigInt, count: &BigInt) -> BigInt {
    let (quotient, rest) = (sum / count, sum % count);
    let twice = rest.magnitude() * 2u32;
    let is_odd = quotient.bit(0);
    match twice.cmp(count.magnitude()) {
        Ordering::Less => quotient,
        Ordering::Equal if !is_odd => quotient,
        _ if sum.sign() == num_bigint::Sign::Minus => quotient - 1,
        _ => quotient + 1,
    }
}

/// Maximum difference between the scales of two decimals that are added.
const ALIGN_MAX: u32 = 10_000;

fn add_decimals(old: &[u8], operand: &[u8], subtract: bool) -> Result<Vec<u8>, String> {
    let ((one, scale), (other, other_scale)) = (decimal(old), decimal(operand));
    let wanted = scale.max(other_scale);
    let gap = |scale: i32| u32::try_from(i64::from(wanted) - i64::from(scale)).unwrap_or(u32::MAX);
    if gap(scale).max(gap(other_scale)) > ALIGN_MAX {
        return Err(format!("the two decimals lie more than {ALIGN_MAX} digits apart"));
    }
    let aligned = |value: BigInt, scale: i32| value * BigInt::from(10).pow(gap(scale));
    let (one, other) = (aligned(one, scale), aligned(other, other_scale));
    Ok(put_decimal(&(if subtract { one - other } else { one + other }), wanted))
}

/// Splits a decimal into its unscaled value and scale.
pub(super) fn decimal(bytes: &[u8]) -> (BigInt, i32) {
    let (scale, unscaled) = bytes.split_first_chunk().unwrap_or((&[0; 4], &[0]));
    (BigInt::from_signed_bytes_be(unscaled), i32::from_be_bytes(*scale))
}

pub(super) fn put_decimal(unscaled: &BigInt, scale: i32) -> Vec<u8> {
    let mut out = scale.to_be_bytes().to_vec();
    out.extend(unscaled.to_signed_bytes_be());
    out
}

/// Normalizes a decimal to its sign, the exponent of its first digit, and its significant digits.
pub(super) fn normal(bytes: &[u8]) -> (Ordering, i64, String) {
    let (unscaled, scale) = decimal(bytes);
    let sign = unscaled.sign();
    let digits = unscaled.magnitude().to_string();
    let exponent = digits.len() as i64 - i64::from(scale);
    let digits = digits.trim_end_matches('0').to_owned();
    match sign {
        num_bigint::Sign::Minus => (Ordering::Less, exponent, digits),
        num_bigint::Sign::NoSign => (Ordering::Equal, 0, String::new()),
        num_bigint::Sign::Plus => (Ordering::Greater, exponent, digits),
    }
}

/// Parses a decimal literal with an optional fraction and exponent.
pub(super) fn decimal_from(text: &str) -> Option<Vec<u8>> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let scale = i32::try_from(fraction.len()).ok()?.checked_sub(exponent)?;
    Some(put_decimal(&varint_from(&format!("{whole}{fraction}"))?, scale))
}

/// Whether two decimal literals have the same numeric value.
pub fn is_same_number(left: &str, right: &str) -> bool {
    decimal_from(left).zip(decimal_from(right)).is_some_and(|(left, right)| normal(&left) == normal(&right))
}

/// Maximum number of digits in a numeric literal.
pub(super) const DIGITS_MAX: usize = 20_000;

pub(super) fn varint_from(digits: &str) -> Option<BigInt> {
    let value = digits.strip_prefix(['-', '+']).unwrap_or(digits);
    let fits = !value.is_empty() && value.len() <= DIGITS_MAX && value.bytes().all(|byte| byte.is_ascii_digit());
    if fits { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_wrap_and_text_is_appended() {
        let wrap = |ty, old: &[u8], operand: &[u8], subtract| add(&ty, old, operand, subtract).unwrap();
        assert_eq!(wrap(Type::Int, &i32::MAX.to_be_bytes(), &1i32.to_be_bytes(), false), i32::MIN.to_be_bytes());
        assert_eq!(wrap(Type::BigInt, &i64::MIN.to_be_bytes(), &1i64.to_be_bytes(), true), i64::MAX.to_be_bytes());
        assert_eq!(wrap(Type::TinyInt, &[127], &[1], false), [0x80]);
        assert_eq!(wrap(Type::Text, b"ab", b"c", false), b"abc");
        assert_eq!(wrap(Type::VarInt, &[0x7f], &[1], false), [0, 0x80]);
    }

    #[test]
    fn averages_truncate_or_round_half_to_even() {
        let ints = |values: &[i32]| average(&Type::Int, values.iter().map(|value| value.to_be_bytes())).unwrap();
        assert_eq!(ints(&[1, 2]), 1i32.to_be_bytes());
        assert_eq!(ints(&[-1, -2]), (-1i32).to_be_bytes());
        assert_eq!(ints(&[i32::MAX; 3]), i32::MAX.to_be_bytes());
        assert_eq!(ints(&[]), [0; 4]);
        let decimals =
            |texts: &[&str]| average(&Type::Decimal, texts.iter().map(|text| decimal_from(text).unwrap())).unwrap();
        assert_eq!(decimals(&["1.0", "1.5"]), decimal_from("1.2").unwrap());
        assert_eq!(decimals(&["1.0", "1.7"]), decimal_from("1.4").unwrap());
        assert_eq!(decimals(&["-0.1", "-0.2"]), decimal_from("-0.2").unwrap());
        let doubles = average(&Type::Double, [1.5f64, 2.5].iter().map(|value| value.to_be_bytes())).unwrap();
        assert_eq!(doubles, 2f64.to_be_bytes());
    }

    #[test]
    fn a_sum_cannot_exceed_the_size_limit() {
        let mut sum = zero(&Type::Decimal);
        let grown = (1..).find_map(|step| {
            let operand = put_decimal(&BigInt::from(1), 9_990 * step);
            add(&Type::Decimal, &sum, &operand, false).map(|next| sum = next).err()
        });
        assert!(grown.is_some_and(|why| why.contains("at most 8192 bytes")));
        assert!(sum.len() <= 8192);
    }

    #[test]
    fn decimals_are_aligned_before_they_are_added() {
        let of = |text| decimal_from(text).unwrap();
        assert_eq!(add(&Type::Decimal, &of("1.35"), &of("0.5"), false), Ok(of("1.85")));
        assert_eq!(add(&Type::Decimal, &of("1"), &of("0.25"), true), Ok(of("0.75")));
        assert!(add(&Type::Decimal, &of("1e2000000000"), &of("1"), false).is_err());
        assert_eq!(normal(&of("1.50")), normal(&of("15e-1")));
    }
}
