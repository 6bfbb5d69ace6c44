//! Formats `varint` and `decimal` values.

use cql_value::Type;

/// Far above the 8 KiB that a node stores, because it may compute longer numbers. Conversion takes superlinear time.
const BYTES_MAX: usize = 1 << 20;
/// Maximum leading zeros in a fraction before exponent notation is used.
const ZEROS_MAX: i64 = 30;

/// Formats a big-endian two's complement integer as a node does; `None` if it is empty or longer than `BYTES_MAX`.
pub(crate) fn varint(raw: &[u8]) -> Option<String> {
    (1..=BYTES_MAX).contains(&raw.len()).then(|| Type::VarInt.text_of(raw))
}

/// Formats a decimal, serialized as a four-byte scale and an unscaled varint; `None` if malformed.
pub(crate) fn decimal(raw: &[u8]) -> Option<String> {
    let (scale, unscaled) = raw.split_first_chunk::<4>()?;
    let scale = i64::from(i32::from_be_bytes(*scale));
    let unscaled = varint(unscaled)?;
    let (sign, digits) = unscaled.strip_prefix('-').map_or(("", unscaled.as_str()), |digits| ("-", digits));
    let point = digits.len() as i64 - scale;
    Some(match scale {
        0 => unscaled,
        1.. if point > 0 => {
            let (whole, fraction) = digits.split_at(point as usize);
            format!("{sign}{whole}.{fraction}")
        }
        1.. if point >= -ZEROS_MAX => format!("{sign}0.{}{digits}", "0".repeat(point.unsigned_abs() as usize)),
        _ => format!("{unscaled}E{:+}", -scale),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn decimals_keep_their_scale() {
        let decimal = |scale: i32, unscaled: &[u8]| decimal(&[&scale.to_be_bytes(), unscaled].concat());
        assert_eq!(decimal(2, &[0, 135]).as_deref(), Some("1.35"));
        assert_eq!(decimal(5, &[0xff]).as_deref(), Some("-0.00001"));
        assert_eq!(decimal(0, &[12]).as_deref(), Some("12"));
        assert_eq!(decimal(-3, &[2]).as_deref(), Some("2E+3"));
        assert_eq!(decimal(i32::MAX, &[2]).as_deref(), Some("2E-2147483647"));
        assert_eq!(decimal(i32::MIN, &[2]).as_deref(), Some("2E+2147483648"));
        assert_eq!(decimal(1, &[]), None);
    }

    #[test]
    fn long_number_has_all_its_digits() {
        let mut raw = vec![0; 26];
        raw[0] = 1;
        assert_eq!(varint(&raw).as_deref(), Some("1606938044258990275541962092341162602522202993782792835301376"));
        assert_eq!(varint(&[0x80, 0]).as_deref(), Some("-32768"));
        assert_eq!(varint(&vec![1; BYTES_MAX + 1]), None);
    }

    proptest! {
        #[test]
        fn varint_prints_as_the_number(number: i128) {
            prop_assert_eq!(varint(&number.to_be_bytes()), Some(number.to_string()));
        }

        #[test]
        fn no_panic_on_arbitrary_bytes(raw: Vec<u8>) {
            prop_assert_eq!(varint(&raw).is_some(), !raw.is_empty());
            prop_assert_eq!(decimal(&raw).is_some(), raw.len() > 4);
        }
    }
}
