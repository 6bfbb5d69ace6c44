//! `exp`, `log` and `log10` of a `decimal` or `varint`.
//!
//! A result has as many significant digits as its argument, and at least `DIGITS_MIN`.

use super::Type;
use super::arithmetic::{convert, round_last_digit, shifted};
use super::number::{decimal, put_decimal};
use num_bigint::{BigInt, Sign};

const DIGITS_MIN: i64 = 32;
/// The most significant digits of an argument. The cost grows with the cube of their number.
const DIGITS_MAX: i64 = 200;
/// The most digits before the point in an argument of `exp`, so that the scale of the result fits an `int`.
const EXPONENT_DIGITS_MAX: i64 = 9;

/// A number as its unscaled value and scale.
type Decimal = (BigInt, i64);

/// The exponential function.
pub fn exp(ty: &Type, value: &[u8]) -> Result<Vec<u8>, String> {
    apply(ty, value, |at, (unscaled, scale)| {
        if unscaled == BigInt::ZERO {
            return Ok((1.into(), 0));
        }
        if digits(&unscaled) - scale > EXPONENT_DIGITS_MAX {
            return Err("the argument of exp() is out of range".to_owned());
        }
        let (exponent, ln_10) = (shifted(unscaled, at.scale - scale)?, at.ln_10());
        let tens = i64::try_from(&exponent / &ln_10).unwrap_or_default();
        at.rounded(at.exp(&(exponent % ln_10)), at.scale - tens)
    })
}

/// The natural logarithm, or with `is_decimal` that to base ten.
pub fn log(ty: &Type, value: &[u8], is_decimal: bool) -> Result<Vec<u8>, String> {
    apply(ty, value, |at, (unscaled, scale)| {
        if unscaled.sign() != Sign::Plus {
            return Err("the logarithm of an exact number needs a positive argument".to_owned());
        }
        let count = digits(&unscaled);
        let (mantissa, tens) = (shifted(unscaled, at.scale + 1 - count)?, count - 1 - scale);
        if mantissa == at.one && (is_decimal || tens == 0) {
            return Ok((tens.into(), 0));
        }
        let ln_10 = at.ln_10();
        let natural = at.ln(&mantissa) + &ln_10 * tens;
        at.rounded(if is_decimal { natural * &at.one / ln_10 } else { natural }, at.scale)
    })
}

fn apply(
    ty: &Type,
    value: &[u8],
    function: impl FnOnce(&FixedPoint, Decimal) -> Result<Decimal, String>,
) -> Result<Vec<u8>, String> {
    let (unscaled, scale) = decimal(&convert(ty, &Type::Decimal, value)?);
    let precision = digits(&unscaled).max(DIGITS_MIN);
    if precision > DIGITS_MAX {
        return Err(format!("exp() and the logarithms take at most {DIGITS_MAX} digits"));
    }
    let (unscaled, scale) = function(&FixedPoint::new(precision), (unscaled, scale.into()))?;
    let scale = scale.try_into().map_err(|_| "the scale of the result is out of range")?;
    convert(&Type::Decimal, ty, &put_decimal(&unscaled, scale))
}

fn digits(number: &BigInt) -> i64 {
    number.magnitude().to_string().len() as i64
}

/// Arithmetic on integers that stand for multiples of ten to the power of `-scale`.
struct FixedPoint {
    /// The significant digits of the result.
    precision: i64,
    scale: i64,
    one: BigInt,
}

impl FixedPoint {
    fn new(precision: i64) -> Self {
        // The logarithm of a number near 1 starts with up to `precision` zeros.
        let scale = 2 * precision + 20;
        Self { precision, scale, one: BigInt::from(10).pow(scale as u32) }
    }

    /// The Taylor series, for a small `x`.
    fn exp(&self, x: &BigInt) -> BigInt {
        let (mut sum, mut term, mut nth) = (BigInt::ZERO, self.one.clone(), 0);
        while term != BigInt::ZERO {
            sum += &term;
            nth += 1;
            term = term * x / &self.one / nth;
        }
        sum
    }

    /// The series of `2 atanh((x - 1) / (x + 1))`, for `x` from 1 to 10.
    fn ln(&self, x: &BigInt) -> BigInt {
        let mut power = (x - &self.one) * &self.one / (x + &self.one);
        let square = &power * &power / &self.one;
        let (mut sum, mut odd) = (BigInt::ZERO, 1);
        while power != BigInt::ZERO {
            sum += &power / odd;
            odd += 2;
            power = power * &square / &self.one;
        }
        sum * 2
    }

    fn ln_10(&self) -> BigInt {
        self.ln(&(&self.one * 10))
    }

    fn rounded(&self, unscaled: BigInt, scale: i64) -> Result<Decimal, String> {
        let extra = digits(&unscaled) - self.precision;
        let rounded = round_last_digit(shifted(unscaled, 1 - extra)?);
        let carry = digits(&rounded) - self.precision;
        Ok((shifted(rounded, -carry)?, scale - extra - carry))
    }
}
