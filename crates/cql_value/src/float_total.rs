//! Sums and averages of `float` and `double` values, by Kahan's summation in double precision.
//!
//! Adding in the values' own type loses each small value once the sum is large: a `float` sum of ones stops at 2^24.

use super::Type;
use super::number::{double, float, put_double, put_float};

/// Scales an average's sum so far down that it cannot overflow again. It is 2^-64, which changes no digit.
const OVERFLOW_SCALE: f64 = 1.0 / (1u128 << 64) as f64;

/// A running sum or average. Every call must pass the same type. Plans use it, so its results must never change.
#[derive(Clone, Debug)]
pub struct FloatTotal {
    is_average: bool,
    count: u64,
    sum: f64,
    /// The rounding error of the last addition, which the next one makes up for.
    excess: f64,
    /// The sum without compensation. It is needed because compensating an infinity gives NaN.
    plain_sum: f64,
    /// The factor by which the three numbers above are scaled.
    scale: f64,
}

impl FloatTotal {
    /// Whether it adds values of this type.
    pub fn serves(ty: &Type) -> bool {
        matches!(ty, Type::Float | Type::Double)
    }

    /// The total of no values, which is zero.
    pub fn new(is_average: bool) -> Self {
        Self { is_average, count: 0, sum: 0.0, excess: 0.0, plain_sum: 0.0, scale: 1.0 }
    }

    /// Adds a value. An empty one does not count.
    pub fn take(&mut self, ty: &Type, value: &[u8]) {
        if value.is_empty() {
            return;
        }
        let value = if *ty == Type::Float { f64::from(float(value)) } else { double(value) };
        if self.is_average && self.scale > OVERFLOW_SCALE && (self.sum + (value - self.excess)).is_infinite() {
            for number in [&mut self.sum, &mut self.excess, &mut self.plain_sum, &mut self.scale] {
                *number *= OVERFLOW_SCALE;
            }
        }
        let value = value * self.scale;
        let step = value - self.excess;
        let sum = self.sum + step;
        self.excess = (sum - self.sum) - step;
        self.sum = sum;
        self.plain_sum += value;
        self.count += 1;
    }

    /// The sum or average, as a value of type `ty`.
    pub fn finish(self, ty: &Type) -> Vec<u8> {
        // Adding the last error, rather than subtracting it, gives the same last bit as Cassandra.
        let compensated = self.sum + self.excess;
        let sum = if compensated.is_nan() && self.plain_sum.is_infinite() { self.plain_sum } else { compensated };
        let total = if self.is_average { sum / self.count.max(1) as f64 / self.scale } else { sum };
        if *ty == Type::Float { put_float(total as f32) } else { put_double(total) }
    }
}

/// Compares bits, so that a state with a NaN equals itself.
impl PartialEq for FloatTotal {
    fn eq(&self, other: &Self) -> bool {
        let bits = |total: &Self| [total.sum, total.excess, total.plain_sum, total.scale].map(f64::to_bits);
        self.is_average == other.is_average && self.count == other.count && bits(self) == bits(other)
    }
}

impl Eq for FloatTotal {}
