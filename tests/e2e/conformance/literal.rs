//! Parses the string values in case files: CQL literals, optionally prefixed by `@uuid:`, `@decimal:` or `@varint:`.

use client::ColumnType;
use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use num_bigint::BigInt;
use std::net::IpAddr;

/// Serializes `text` as a value of type `kind`; `None` if it is not valid.
pub(crate) fn parse(text: &str, kind: &ColumnType) -> Option<Vec<u8>> {
    match kind {
        ColumnType::Text | ColumnType::Ascii => Some(text.as_bytes().to_vec()),
        ColumnType::Blob => hex(text.strip_prefix("0x")?),
        ColumnType::Uuid | ColumnType::Timeuuid => {
            let digits = text.strip_prefix("@uuid:").unwrap_or(text).replace('-', "");
            hex(&digits).filter(|raw| raw.len() == 16)
        }
        ColumnType::Varint => text.strip_prefix("@varint:").unwrap_or(text).parse().ok().map(minimal),
        ColumnType::Decimal => decimal(text.strip_prefix("@decimal:").unwrap_or(text)),
        ColumnType::Double => text.parse::<f64>().ok().map(|number| number.to_be_bytes().to_vec()),
        ColumnType::Float => text.parse::<f32>().ok().map(|number| number.to_be_bytes().to_vec()),
        ColumnType::Date => days(text)?.checked_add(1 << 31).map(|days| (days as u32).to_be_bytes().to_vec()),
        ColumnType::Time => nanoseconds(text).map(|time| time.to_be_bytes().to_vec()),
        ColumnType::Timestamp => timestamp(text).map(|time| time.to_be_bytes().to_vec()),
        ColumnType::Inet => match text.parse().ok()? {
            IpAddr::V4(address) => Some(address.octets().to_vec()),
            IpAddr::V6(address) => Some(address.octets().to_vec()),
        },
        _ => None,
    }
}

/// Bytes from pairs of hexadecimal digits.
pub(crate) fn hex(digits: &str) -> Option<Vec<u8>> {
    if !digits.len().is_multiple_of(2) || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).ok()).collect()
}

/// The shortest two's complement form of a number.
pub(crate) fn minimal(number: i128) -> Vec<u8> {
    BigInt::from(number).to_signed_bytes_be()
}

/// A decimal of this scale and unscaled number.
pub(crate) fn decimal_bytes(scale: i32, unscaled: i128) -> Vec<u8> {
    let mut out = scale.to_be_bytes().to_vec();
    out.extend(minimal(unscaled));
    out
}

fn decimal(text: &str) -> Option<Vec<u8>> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let unscaled: i128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = i32::try_from(fraction.len()).ok()?.checked_sub(exponent.parse().ok()?)?;
    Some(decimal_bytes(scale, unscaled))
}

/// Days since 1970-01-01 of a date `yyyy-mm-dd`.
fn days(text: &str) -> Option<i64> {
    Some(text.parse::<Date>().ok()?.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24)
}

/// Nanoseconds since midnight of a time `hh:mm[:ss[.fraction]]`.
fn nanoseconds(text: &str) -> Option<i64> {
    text.parse::<Time>().ok()?.duration_since(Time::midnight()).as_nanos().try_into().ok()
}

/// Milliseconds since 1970 of an ISO 8601 date or timestamp. The default zone is UTC.
fn timestamp(text: &str) -> Option<i64> {
    text.parse().or_else(|_| TimeZone::UTC.to_timestamp(text.parse()?)).ok().map(Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_takes_as_few_bytes_as_it_can() {
        assert_eq!(minimal(0), [0]);
        assert_eq!(minimal(127), [127]);
        assert_eq!(minimal(128), [0, 128]);
        assert_eq!(minimal(-128), [128]);
        assert_eq!(minimal(-129), [255, 127]);
    }

    #[test]
    fn a_decimal_keeps_its_scale() {
        assert_eq!(parse("@decimal:1.35", &ColumnType::Decimal), Some(vec![0, 0, 0, 2, 0, 135]));
        assert_eq!(parse("@decimal:-2e3", &ColumnType::Decimal), Some(vec![255, 255, 255, 253, 254]));
    }

    #[test]
    fn dates_count_from_1970() {
        assert_eq!(days("1970-01-01"), Some(0));
        assert_eq!(days("2024-02-29"), Some(19_782));
        assert_eq!(days("1969-12-31"), Some(-1));
        assert_eq!(parse("1970-01-02", &ColumnType::Date), Some(vec![0x80, 0, 0, 1]));
    }

    #[test]
    fn a_timestamp_may_name_its_zone() {
        assert_eq!(timestamp("1970-01-01T00:00:01.5Z"), Some(1_500));
        assert_eq!(timestamp("1970-01-01 01:00+0100"), Some(0));
        assert_eq!(timestamp("1970-01-02"), Some(86_400_000));
    }

    #[test]
    fn invalid_values_are_refused() {
        assert_eq!(parse("0x0g", &ColumnType::Blob), None);
        assert_eq!(parse("abc", &ColumnType::Int), None);
        assert_eq!(parse("@uuid:00", &ColumnType::Uuid), None);
        assert_eq!(parse("1.2.3", &ColumnType::Inet), None);
    }
}
