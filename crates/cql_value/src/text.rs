//! The text and JSON forms of values, as `CAST(… AS text)` and `toJson()` return them.

use super::calendar::{DAY_MILLIS, civil_date};
use super::collection::{components, entries};
use super::number::{decimal, double, float, integer, put_double, put_float};
use super::{Duration, Type, parts, vector};
use num_bigint::{BigInt, Sign};
use std::fmt::{LowerExp, Write as _};

impl Type {
    /// The text of a scalar value.
    pub fn text_of(&self, value: &[u8]) -> String {
        match self.unfrozen() {
            Self::TinyInt | Self::SmallInt | Self::Int | Self::BigInt | Self::Counter => integer(value).to_string(),
            Self::VarInt => BigInt::from_signed_bytes_be(value).to_string(),
            Self::Decimal => decimal_text(value),
            Self::Double => float_text(double(value)),
            Self::Float => float_text(float(value)),
            Self::Boolean => value.iter().any(|byte| *byte != 0).to_string(),
            Self::Text | Self::Ascii => String::from_utf8_lossy(value).into_owned(),
            Self::Uuid | Self::TimeUuid | Self::SignedTimeUuid if value.len() == 16 => {
                [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| hex::encode(&value[range])).join("-")
            }
            Self::Inet if value.len() == 4 => value.iter().map(u8::to_string).collect::<Vec<_>>().join("."),
            Self::Inet => {
                let groups = value.as_chunks().0.iter().map(|pair| format!("{:x}", u16::from_be_bytes(*pair)));
                groups.collect::<Vec<_>>().join(":")
            }
            Self::Date => date_text(i64::from(integer(value) as u32) - (1 << 31)),
            Self::Time => {
                format!("{}.{:09}", clock_text(integer(value) / 1_000_000_000), integer(value) % 1_000_000_000)
            }
            Self::Timestamp => timestamp_text(integer(value), 'T'),
            Self::Duration => Duration::decode(value).map(|duration| duration.to_string()).unwrap_or_default(),
            _ => format!("0x{}", hex::encode(value)),
        }
    }

    /// Appends the JSON form of a value; `None` is null.
    pub fn put_json(&self, out: &mut String, value: Option<&[u8]>) {
        self.put_json_with(out, value, put_null);
    }

    /// Like [`Self::put_json`], but NaN and the infinities are strings, so that null means only an absent value.
    pub fn put_exact_json(&self, out: &mut String, value: Option<&[u8]>) {
        self.put_json_with(out, value, put_string);
    }

    /// Whether `value`, or its last component, is a NaN with other bits than the literal. Its JSON is that of the literal.
    pub fn ends_with_unusual_nan(&self, value: &[u8]) -> bool {
        match self.unfrozen() {
            _ if value.is_empty() => false,
            Self::Double => put_double(double(value)) != value,
            Self::Float => put_float(float(value)) != value,
            Self::Vector(of, dimension) => {
                let items = vector::items(of, *dimension, value).unwrap_or_default();
                items.last().is_some_and(|item| of.ends_with_unusual_nan(item))
            }
            Self::Tuple(_) | Self::User(_) => {
                let types = parts(self);
                let last = components(value, types.len()).unwrap_or_default().pop().flatten();
                types.last().zip(last).is_some_and(|(ty, last)| ty.ends_with_unusual_nan(last))
            }
            _ => false,
        }
    }

    fn put_json_with(&self, out: &mut String, value: Option<&[u8]>, non_finite: NonFinite) {
        let Some(value) = value else { return out.push_str("null") };
        match self.unfrozen() {
            ty if value.is_empty() && ty.may_be_empty() => out.push_str("\"\""),
            Self::List(of) | Self::Set(of) => {
                put_all(out, "[]", entries(value, 1).unwrap_or_default(), |out, item| {
                    of.put_json_with(out, Some(item), non_finite)
                });
            }
            Self::Vector(of, dimension) => {
                let items = vector::items(of, *dimension, value).unwrap_or_default();
                put_all(out, "[]", items, |out, item| of.put_json_with(out, Some(item), non_finite));
            }
            Self::Map(of) => {
                put_all(out, "{}", entries(value, 2).unwrap_or_default().as_chunks().0, |out, [key, value]| {
                    let mut text = String::new();
                    of.0.put_json_with(&mut text, Some(key), non_finite);
                    if text.starts_with('"') {
                        out.push_str(&text)
                    } else {
                        put_string(out, &text)
                    }
                    out.push_str(": ");
                    of.1.put_json_with(out, Some(value), non_finite);
                });
            }
            Self::Tuple(of) => {
                let items = of.iter().zip(components(value, of.len()).unwrap_or_default());
                put_all(out, "[]", items, |out, (ty, item)| ty.put_json_with(out, item, non_finite));
            }
            Self::User(user) => {
                let values = components(value, parts(self).len()).unwrap_or_default();
                let members = user.fields.iter().zip(values).map(|((name, ty), value)| (&**name, ty, value));
                put_object(out, members, non_finite);
            }
            ty @ Self::Double if !double(value).is_finite() => non_finite(out, &ty.text_of(value)),
            ty @ Self::Float if !float(value).is_finite() => non_finite(out, &ty.text_of(value)),
            Self::Timestamp => put_string(out, &timestamp_text(integer(value), ' ')),
            ty if super::is_number(ty) || *ty == Self::Boolean => out.push_str(&ty.text_of(value)),
            ty => put_string(out, &ty.text_of(value)),
        }
    }
}

/// Appends a number that JSON lacks, given its text.
type NonFinite = fn(&mut String, &str);

fn put_null(out: &mut String, _: &str) {
    out.push_str("null");
}

/// Appends an object. A name with upper-case letters is quoted inside its string, as INSERT JSON expects it.
pub fn put_json_object<'a>(out: &mut String, members: impl Iterator<Item = (&'a str, &'a Type, Option<&'a [u8]>)>) {
    put_object(out, members, put_null);
}

fn put_object<'a>(
    out: &mut String,
    members: impl Iterator<Item = (&'a str, &'a Type, Option<&'a [u8]>)>,
    non_finite: NonFinite,
) {
    put_all(out, "{}", members, |out, (name, ty, value)| {
        if name == name.to_lowercase() {
            put_string(out, name)
        } else {
            put_string(out, &format!("\"{name}\""))
        }
        out.push_str(": ");
        ty.put_json_with(out, value, non_finite);
    });
}

fn put_all<T>(out: &mut String, brackets: &str, items: impl IntoIterator<Item = T>, put: impl Fn(&mut String, T)) {
    out.push_str(&brackets[..1]);
    for (index, item) in items.into_iter().enumerate() {
        out.push_str(if index == 0 { "" } else { ", " });
        put(out, item);
    }
    out.push_str(&brackets[1..]);
}

/// Appends `text` as a JSON string.
pub fn put_string(out: &mut String, text: &str) {
    out.push('"');
    for next in text.chars() {
        match next {
            '"' | '\\' => out.extend(['\\', next]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' => drop(write!(out, "\\u{:04X}", u32::from(next))),
            _ => out.push(next),
        }
    }
    out.push('"');
}

/// The shortest digits that identify the number, but at least two. Small and large numbers have an exponent.
pub(super) fn float_text<F: LowerExp + Into<f64> + Copy>(number: F) -> String {
    let wide: f64 = number.into();
    if !wide.is_finite() {
        return wide.to_string().replace("inf", "Infinity");
    }
    let shortest = format!("{number:e}");
    let text = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, digits) = (if wide.is_sign_negative() { "-" } else { "" }, mantissa.replace(['-', '.'], ""));
    match exponent.parse::<i32>().unwrap_or_default() {
        exponent @ -3..0 => format!("{sign}0.{}{}", "0".repeat((-exponent - 1) as usize), digits.trim_end_matches('0')),
        exponent @ 0..7 => {
            let digits = format!("{digits:0<width$}", width = exponent as usize + 2);
            let (whole, fraction) = digits.split_at(exponent as usize + 1);
            format!("{sign}{whole}.{fraction}")
        }
        exponent => format!("{mantissa}E{exponent}"),
    }
}

/// Plain notation, unless the scale is negative or the number is below 1E-6.
fn decimal_text(value: &[u8]) -> String {
    let (unscaled, scale) = decimal(value);
    let (sign, digits) = (if unscaled.sign() == Sign::Minus { "-" } else { "" }, unscaled.magnitude().to_string());
    let exponent = digits.len() as i64 - 1 - i64::from(scale);
    let with_point = |digits: &str, at: usize| match digits.split_at(at) {
        (whole, "") => format!("{sign}{whole}"),
        (whole, fraction) => format!("{sign}{whole}.{fraction}"),
    };
    match usize::try_from(scale) {
        Ok(scale) if exponent >= -6 => {
            let digits = "0".repeat((scale + 1).saturating_sub(digits.len())) + &digits;
            with_point(&digits, digits.len() - scale)
        }
        _ => format!("{}E{exponent:+}", with_point(&digits, 1)),
    }
}

fn date_text(days: i64) -> String {
    let (year, month, day) = civil_date(days);
    let sign = match year {
        ..0 => "-",
        0..=9999 => "",
        _ => "+",
    };
    format!("{sign}{:04}-{month:02}-{day:02}", year.unsigned_abs())
}

fn clock_text(seconds: i64) -> String {
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

fn timestamp_text(millis: i64, separator: char) -> String {
    let (date, rest) = (date_text(millis.div_euclid(DAY_MILLIS)), millis.rem_euclid(DAY_MILLIS));
    format!("{date}{separator}{}.{:03}Z", clock_text(rest / 1000), rest % 1000)
}
