//! Parsing and printing of durations (`"10s"`), sizes (`"64MiB"`) and ratios.

/// Serde form of a `Duration`, in `humantime` syntax.
pub(crate) mod duration {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;

    const UNITS: [(&str, u64); 5] =
        [("h", 3_600_000_000), ("m", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

    pub(crate) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&print(*value))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        parse(&String::deserialize(from)?).map_err(D::Error::custom)
    }

    /// Formats the duration in the largest unit that gives a whole number.
    pub(crate) fn print(value: Duration) -> String {
        let micros = u64::try_from(value.as_micros()).unwrap_or(u64::MAX);
        let fits = |(_, unit): &&(&str, u64)| micros > 0 && micros.is_multiple_of(*unit);
        let (name, unit) = UNITS.iter().find(fits).unwrap_or(&("s", 1_000_000));
        format!("{}{name}", micros / unit)
    }

    pub fn parse(text: &str) -> Result<Duration, String> {
        // Timers count whole microseconds in a u64. humantime reads "M" as months, where minutes are more likely meant.
        let is_usable = |value: &Duration| {
            value.subsec_nanos().is_multiple_of(1000) && u64::try_from(value.as_micros()).is_ok() && !text.contains('M')
        };
        let parsed = humantime::parse_duration(text).ok().filter(is_usable);
        parsed.ok_or_else(|| format!("invalid duration {text:?}; use a number and us, ms, s, m or h, as in \"10s\""))
    }
}

/// Serde form of a number of bytes: a number, which may have a fraction, and a binary or decimal unit.
pub(crate) mod size {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    const UNITS: [(&str, u64); 5] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
    const DECIMAL_UNITS: [(&str, u64); 4] =
        [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1000)];

    pub(crate) fn serialize<S: Serializer>(value: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&print(*value))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        parse(&String::deserialize(from)?).map_err(D::Error::custom)
    }

    /// Formats the size in the largest unit that gives a whole number.
    pub(crate) fn print(value: u64) -> String {
        let fits = |(_, unit): &&(&str, u64)| value > 0 && value.is_multiple_of(*unit);
        let (name, unit) = UNITS.iter().find(fits).unwrap_or(&("B", 1));
        format!("{}{name}", value / unit)
    }

    pub(crate) fn parse(text: &str) -> Result<u64, String> {
        bytes(text).ok_or_else(|| {
            format!("invalid size {text:?}; use a number and B, KiB, MiB, GiB, TiB, kB, MB, GB or TB, as in \"64MiB\"")
        })
    }

    /// Rounds down to whole bytes.
    fn bytes(text: &str) -> Option<u64> {
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (_, scale) = UNITS.iter().chain(&DECIMAL_UNITS).find(|(name, _)| name.eq_ignore_ascii_case(unit.trim()))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10u128.checked_pow(fraction.len().try_into().ok()?)?;
        (digits.checked_mul((*scale).into())? / divisor).try_into().ok()
    }
}

/// Serde form of a size that has no default.
pub(crate) mod optional_size {
    use serde::{Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(value: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
        value.map(super::size::print).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        super::size::deserialize(from).map(Some)
    }
}

/// Serde form of a ratio from 0 to 1, stored in thousandths.
pub(crate) mod ratio {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(value: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(f64::from(*value) / 1000.0)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        let value = f64::deserialize(from)?;
        if !(0.0..=1.0).contains(&value) {
            return Err(D::Error::custom(format!("invalid ratio {value}; use a number from 0.0 to 1.0")));
        }
        Ok((value * 1000.0).round() as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::{duration, size};
    use proptest::prelude::*;
    use std::time::Duration;

    #[test]
    fn common_forms_are_read() {
        assert_eq!(duration::parse("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(duration::parse("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration::parse("2h"), Ok(Duration::from_secs(7200)));
        for text in ["90000000us", "090s", "1m 30s", "1.5m", "90 sec"] {
            assert_eq!(duration::parse(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert_eq!(size::parse("64MiB"), Ok(64 << 20));
        for (text, bytes) in
            [("7B", 7), ("2GB", 2_000_000_000), ("1.5GiB", 3 << 29), ("64 mib", 64 << 20), ("0.1KiB", 102)]
        {
            assert_eq!(size::parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn errors_show_the_expected_syntax() {
        for text in ["", "10", "s", "1ns", "10M", "-1s", "10x", "99999999999999999999s", "18446744073709551615h"] {
            let error = duration::parse(text).expect_err(text);
            assert!(error.contains("as in \"10s\""), "{error}");
        }
        for text in ["", "10", "64M", "GiB", ".GiB", "1.2.3GiB", "1,5GiB", "-1B", "99999999999TiB"] {
            let error = size::parse(text).expect_err(text);
            assert!(error.contains("as in \"64MiB\""), "{error}");
        }
    }

    proptest! {
        #[test]
        fn printed_values_round_trip(micros in 0..u64::MAX / 1000, bytes: u64) {
            let value = Duration::from_micros(micros);
            prop_assert_eq!(duration::parse(&duration::print(value)), Ok(value));
            prop_assert_eq!(size::parse(&size::print(bytes)), Ok(bytes));
        }
    }
}
