//! Estimates the work of functions. A unit is about one byte that is copied, compared or searched.
//!
//! The estimates of replicable functions decide the outcome of a metered plan, so they are part of the plan format.

use super::{Builtin, Expr, Math};
use cql_value::Type;

/// The work of a call apart from its arguments.
const CALL: u64 = 100;

/// The work of `exp` or a logarithm for each pair of digits, and their fewest and most digits.
const SERIES_STEP: u64 = 130;
const SERIES_DIGITS: (u64, u64) = (32, 200);

/// Multiplication, division and the conversion to text take about one unit for this many pairs of bytes.
const PAIRS_PER_UNIT: u64 = 16;

fn is_unbounded(ty: &Type) -> bool {
    matches!(ty, Type::Decimal | Type::VarInt)
}

/// The work of printing a value of `bytes` as text or JSON.
pub(crate) fn of_text(ty: &Type, bytes: u64) -> u64 {
    if is_unbounded(ty) { bytes * bytes / PAIRS_PER_UNIT } else { 8 * bytes }
}

impl Builtin {
    /// The work of one call whose arguments have `bytes` in all.
    pub(super) fn cost(&self, bytes: u64) -> u64 {
        CALL + match self {
            Self::Math(Math::Exp | Math::Log | Math::Log10, ty) if is_unbounded(ty) => {
                let digits = (bytes * 12 / 5).clamp(SERIES_DIGITS.0, SERIES_DIGITS.1);
                SERIES_STEP * digits * digits
            }
            Self::Arithmetic(_, one, other) | Self::Convert(one, other) if is_unbounded(one) || is_unbounded(other) => {
                bytes * bytes / PAIRS_PER_UNIT
            }
            Self::ToText(ty) | Self::ToJson(ty) | Self::Format(_, ty) | Self::Math(Math::Round, ty) => {
                of_text(ty, bytes)
            }
            Self::IsNull | Self::Not | Self::OctetLength | Self::Count => 0,
            _ => bytes,
        }
    }
}

impl Expr {
    /// The work of one evaluation if every call has arguments of `bytes`.
    pub(crate) fn cost(&self, bytes: u64) -> u64 {
        match self {
            Self::Call(function, arguments) => {
                arguments.iter().map(|inner| inner.cost(bytes)).fold(function.cost(bytes), u64::saturating_add)
            }
            Self::Constant(_) | Self::Marker(..) | Self::Input(_) => 0,
        }
    }

    /// How often the expression names an input.
    pub(crate) fn input_count(&self) -> usize {
        match self {
            Self::Call(_, arguments) => arguments.iter().map(Self::input_count).sum(),
            Self::Input(_) => 1,
            Self::Constant(_) | Self::Marker(..) => 0,
        }
    }
}
