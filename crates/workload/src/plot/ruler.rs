//! The scales of axes, and the text of numbers.

use std::ops::Range;

use plotters::coord::combinators::{IntoLogRange, LogCoord};
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;

use crate::plot::figure::Axis;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scale {
    Linear,
    /// Logarithmic. Values of 0 or less are placed at the low end.
    Log,
    /// For quantiles below 1: 90 %, 99 % and 99.9 % are equally spaced.
    Nines,
}

/// Ticks of [`Scale::Nines`].
const NINES: [f64; 9] = [0.0, 0.5, 0.9, 0.99, 0.999, 0.9999, 0.99999, 0.999999, 0.9999999];

/// The part of a linear range that stays free beyond the last value, so that its mark fits.
const HEADROOM: f64 = 0.03;

/// An axis with its range. It is one type for all scales, because a chart is generic over the types of its axes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ruler {
    scale: Scale,
    low: f64,
    high: f64,
}

impl Ruler {
    /// Fits `axis` to `values`. The range is never empty.
    pub(crate) fn new(axis: &Axis, values: impl Iterator<Item = f64>) -> Self {
        let usable = values.filter(|value| value.is_finite() && (axis.scale != Scale::Log || *value > 0.0));
        let ends = usable.map(|value| (value, value)).reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        let (low, high) = ends.unwrap_or((1.0, 1.0));
        let (low, high) = match axis.scale {
            Scale::Linear => {
                let low = if axis.from_zero { low.min(0.0) } else { low };
                let span = if high - low > high.abs() * 1e-9 { high - low } else { high.abs().max(1.0) };
                (if low == 0.0 { low } else { low - HEADROOM * span }, high + HEADROOM * span)
            }
            Scale::Log => {
                // A label has six decimals.
                let first = low.log10().floor().max(-6.0);
                (10f64.powf(first), 10f64.powf(high.log10().ceil().max(first + 1.0)))
            }
            Scale::Nines => (0.0, NINES[2..].iter().copied().find(|tick| *tick >= high).unwrap_or(NINES[8])),
        };
        Self { scale: axis.scale, low, high }
    }

    /// The label of the tick at `value`.
    pub(crate) fn tick_text(&self, value: f64) -> String {
        match self.scale {
            Scale::Linear | Scale::Log => trimmed(number(value, 6)),
            Scale::Nines => format!("{} %", trimmed(number(100.0 * value, 6))),
        }
    }

    fn forward(&self, value: f64) -> f64 {
        let value = value.clamp(self.low, self.high);
        match self.scale {
            Scale::Linear => value,
            Scale::Log => value.log10(),
            Scale::Nines => -(1.0 - value).log10(),
        }
    }
}

impl Ranged for Ruler {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, pixels: (i32, i32)) -> i32 {
        RangedCoordf64::from(self.forward(self.low)..self.forward(self.high)).map(&self.forward(*value), pixels)
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        match self.scale {
            Scale::Linear => RangedCoordf64::from(self.range()).key_points(hint),
            // The library's powers of ten are not exact, and it drops one that falls just outside the range.
            Scale::Log => LogCoord::from((self.low * 0.999..self.high * 1.001).log_scale()).key_points(hint),
            Scale::Nines => NINES.into_iter().filter(|tick| *tick <= self.high).collect(),
        }
    }

    fn range(&self) -> Range<f64> {
        self.low..self.high
    }
}

/// A number with commas between thousands.
pub(crate) fn number(value: f64, decimals: usize) -> String {
    let plain = format!("{:.decimals$}", value.abs());
    let (whole, rest) = plain.split_at(plain.find('.').unwrap_or(plain.len()));
    let mut text = String::new();
    if value < 0.0 && plain.bytes().any(|digit| (b'1'..=b'9').contains(&digit)) {
        text.push('−');
    }
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text + rest
}

/// Formats a value with about three significant digits, keeping all integer digits and trimming trailing zeros.
pub(crate) fn rounded(value: f64) -> String {
    trimmed(number(value, [100.0, 10.0, 1.0].iter().filter(|bound| value.abs() < **bound).count()))
}

fn trimmed(text: String) -> String {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ruler(scale: Scale, from_zero: bool, values: &[f64]) -> Ruler {
        Ruler::new(&Axis { label: String::new(), scale, from_zero }, values.iter().copied())
    }

    fn texts(ruler: Ruler) -> Vec<String> {
        ruler.key_points(6).into_iter().map(|tick| ruler.tick_text(tick)).collect()
    }

    #[test]
    fn ticks_are_round_numbers() {
        let thousands = ["0", "5,000", "10,000", "15,000", "20,000", "25,000"];
        assert_eq!(texts(ruler(Scale::Linear, true, &[24_903.0])), thousands);
        assert_eq!(texts(ruler(Scale::Linear, true, &[0.0, 1.0])), ["0", "0.2", "0.4", "0.6", "0.8", "1"]);
        assert_eq!(texts(ruler(Scale::Log, false, &[0.7, 30.0])), ["0.1", "1", "10", "100"]);
        let nines = ["0 %", "50 %", "90 %", "99 %", "99.9 %", "99.99 %"];
        assert_eq!(texts(ruler(Scale::Nines, true, &[0.0, 0.9995])), nines);
    }

    #[test]
    fn values_that_are_all_the_same_or_missing_still_give_an_axis() {
        for scale in [Scale::Linear, Scale::Log, Scale::Nines] {
            for values in [&[][..], &[0.0], &[100.0, 100.0], &[f64::NAN], &[1e300], &[1e-300]] {
                for from_zero in [false, true] {
                    let ruler = ruler(scale, from_zero, values);
                    assert!((1..=20).contains(&texts(ruler).len()), "{scale:?} {values:?}: {:?}", texts(ruler));
                    assert!(values.iter().all(|value| (0..=100).contains(&ruler.map(value, (0, 100)))));
                }
            }
        }
    }

    #[test]
    fn numbers_are_grouped_and_rounded() {
        assert_eq!((number(1_234_567.0, 0), number(999.5, 1)), ("1,234,567".to_owned(), "999.5".to_owned()));
        assert_eq!((number(-18.54, 1), number(-0.01, 1)), ("−18.5".to_owned(), "0.0".to_owned()));
        let measured = [24_903.4, 123.4, 12.34, 1.234, 0.25, 0.0, 100.0].map(rounded);
        assert_eq!(measured, ["24,903", "123", "12.3", "1.23", "0.25", "0", "100"]);
    }
}
