//! The `duration` type: months, days and nanoseconds, all with one sign.

use super::vint;
use crate::encoding::Reader;
use std::fmt;

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// The units from largest to smallest: symbol, index of the component, and size in that component.
const UNITS: [(&str, usize, i64); 10] = [
    ("y", 0, 12),
    ("mo", 0, 1),
    ("w", 1, 7),
    ("d", 1, 1),
    ("h", 2, HOUR),
    ("m", 2, MINUTE),
    ("s", 2, SECOND),
    ("ms", 2, 1_000_000),
    ("us", 2, 1_000),
    ("ns", 2, 1),
];

/// A CQL duration. Its parts have the same sign, and none converts into another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Duration {
    /// The whole months.
    pub months: i32,
    /// The whole days.
    pub days: i32,
    /// The nanoseconds.
    pub nanos: i64,
}

impl Duration {
    /// Parses the bound on the age of a local read, which is from 1 ms to one hour. Returns it in milliseconds.
    pub fn parse_staleness(text: &str) -> Option<u32> {
        let duration = Self::parse(text).filter(|duration| duration.months == 0 && duration.days == 0)?;
        u32::try_from(duration.nanos / 1_000_000).ok().filter(|millis| (1..=3_600_000).contains(millis))
    }

    /// Decodes the form of the native protocol.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Reader(bytes);
        let mut next = || vint::take(&mut from).map(|zigzag| (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        let parts = [next()?, next()?, next()?];
        let has_one_sign = parts.iter().all(|part| *part >= 0) || parts.iter().all(|part| *part <= 0);
        from.end(Self::of(parts)?).filter(|_| has_one_sign)
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(12);
        self.parts().into_iter().for_each(|part| vint::put(&mut out, (part << 1 ^ part >> 63).cast_unsigned()));
        out
    }

    fn of([months, days, nanos]: [i64; 3]) -> Option<Self> {
        Some(Self { months: months.try_into().ok()?, days: days.try_into().ok()?, nanos })
    }

    fn parts(self) -> [i64; 3] {
        [self.months.into(), self.days.into(), self.nanos]
    }

    /// Whether any part is below zero.
    pub fn is_negative(self) -> bool {
        self.parts().iter().any(|part| *part < 0)
    }

    /// Parses `1h30m`, or the ISO 8601 forms `PT1H30M`, `P2W` and `P0000-00-00T01:30:00`, with an optional minus sign.
    pub fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let text = text.to_lowercase().replace('µ', "u");
        let amounts = match text.strip_prefix('p') {
            Some(iso) => iso_amounts(iso)?,
            None => amounts(&text)?,
        };
        let (mut parts, mut units) = ([0i64; 3], UNITS.iter());
        for (amount, symbol) in amounts {
            let (_, part, size) = units.find(|(known, ..)| *known == symbol)?;
            parts[*part] = parts[*part].checked_add(amount.checked_mul(*size)?)?;
        }
        Self::of(parts.map(|part| sign * part))
    }
}

/// Splits `1h30m` into numbers and their units.
fn amounts(mut text: &str) -> Option<Vec<(i64, &str)>> {
    let mut found = Vec::new();
    while !text.is_empty() {
        let (digits, rest) = text.split_at(text.find(|next: char| !next.is_ascii_digit())?);
        let (unit, rest) = rest.split_at(rest.find(|next: char| next.is_ascii_digit()).unwrap_or(rest.len()));
        found.push((digits.parse().ok()?, unit));
        text = rest;
    }
    Some(found)
}

fn iso_amounts(text: &str) -> Option<Vec<(i64, &str)>> {
    let (date, time) = text.split_once('t').unwrap_or((text, ""));
    if date.contains('-') {
        let numbers = date.split('-').chain(time.split(':')).map(|digits| digits.parse().ok());
        let numbers: [i64; 6] = numbers.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        return Some(numbers.into_iter().zip(["y", "mo", "d", "h", "m", "s"]).collect());
    }
    let (date, time) = (amounts(date)?, amounts(time)?);
    let is_weeks = matches!((&*date, &*time), ([(_, "w")], []));
    let fits = date.iter().all(|(_, unit)| matches!(*unit, "y" | "m" | "d"))
        && time.iter().all(|(_, unit)| matches!(*unit, "h" | "m" | "s"));
    let date = date.into_iter().map(|(amount, unit)| (amount, if unit == "m" { "mo" } else { unit }));
    Some(date.chain(time).collect::<Vec<_>>()).filter(|all| is_weeks || fits && !all.is_empty())
}

/// Writes the standard form, in which zero is the empty string.
impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_negative() { "-" } else { "" })?;
        let mut parts = self.parts().map(i64::unsigned_abs);
        for (symbol, part, size) in UNITS.into_iter().filter(|(symbol, ..)| *symbol != "w") {
            let amount = parts[part] / size.unsigned_abs();
            parts[part] %= size.unsigned_abs();
            if amount > 0 {
                write!(f, "{amount}{symbol}")?;
            }
        }
        Ok(())
    }
}
