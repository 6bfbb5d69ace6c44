//! The functions of times and UUIDs.

use cql_value::calendar::{DAY_MILLIS, add_months, civil_date};
use cql_value::{Duration, Type};
use serde::{Deserialize, Serialize};

/// The clock reading and randomness that `now()` and `uuid()` use in one execution of a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// Microseconds since 1970.
    pub micros: u64,
    /// Random bytes, unique to this execution.
    pub random: [u8; 16],
}

impl Moment {
    /// A version 1 UUID with this time. Each `nth` gives a different UUID.
    pub fn time_uuid(&self, nth: u64) -> [u8; 16] {
        time_uuid(self.micros * 10 + nth % 10, random_uuid(self, nth))
    }

    /// The `nth` random (version 4) uuid of this binding.
    pub fn random_uuid(&self, nth: u64) -> [u8; 16] {
        random_uuid(self, nth)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum TimeFunction {
    /// `uuid()`
    Uuid,
    /// `now()`
    Now,
    /// `currentTimestamp()`
    Timestamp,
    /// `currentDate()`
    Date,
    /// `currentTime()`
    Time,
    /// `toTimestamp` of a value of this type
    ToTimestamp(Type),
    /// `toDate`
    ToDate(Type),
    /// `toUnixTimestamp`
    ToUnixTimestamp(Type),
    /// `minTimeuuid`, with the byte that sorts first in the receiving column's type
    MinTimeUuid(u8),
    /// `maxTimeuuid`, with the byte that sorts last
    MaxTimeUuid(u8),
    /// A timestamp or date plus a duration, or with the flag minus it.
    Shift(Type, bool),
    /// `floor` of a value of this type to a multiple of a duration, counted from an optional start.
    Floor(Type),
}

/// 100 ns intervals from the timeuuid epoch (1582-10-15) to 1970.
const GREGORIAN: u64 = 0x01b2_1dd2_1381_4000;

impl TimeFunction {
    /// The return type.
    pub(crate) fn ty(&self) -> Type {
        match self {
            Self::Uuid => Type::Uuid,
            Self::Now | Self::MinTimeUuid(_) | Self::MaxTimeUuid(_) => Type::TimeUuid,
            Self::Timestamp | Self::ToTimestamp(_) => Type::Timestamp,
            Self::Date | Self::ToDate(_) => Type::Date,
            Self::Time => Type::Time,
            Self::ToUnixTimestamp(_) => Type::BigInt,
            Self::Floor(Type::TimeUuid) => Type::Timestamp,
            Self::Shift(ty, _) | Self::Floor(ty) => ty.clone(),
        }
    }

    /// `nth` distinguishes the UUIDs of one `moment`.
    pub(super) fn apply(&self, arguments: &[&[u8]], moment: Option<&Moment>, nth: u64) -> Result<Vec<u8>, String> {
        let moment = || moment.ok_or("internal error: a function was called without the current time");
        let now = || moment().map(|moment| (moment.micros / 1_000) as i64);
        let timestamp = |millis: i64| millis.to_be_bytes().to_vec();
        let result = |millis: Option<i64>| if self.ty() == Type::Date { day(millis?) } else { millis.map(timestamp) };
        let value = match (self, arguments) {
            (Self::Uuid, []) => Some(random_uuid(moment()?, nth).to_vec()),
            (Self::Now, []) => Some(moment()?.time_uuid(nth).to_vec()),
            (Self::Timestamp | Self::Date, []) => result(Some(now()?)),
            (Self::Time, []) => Some(timestamp(now()?.rem_euclid(DAY_MILLIS) * 1_000_000)),
            (Self::ToTimestamp(ty) | Self::ToUnixTimestamp(ty) | Self::ToDate(ty), [value]) => {
                result(millis_of(ty, value))
            }
            (Self::MinTimeUuid(fill), [value]) => bound_uuid(value, 0, *fill),
            (Self::MaxTimeUuid(fill), [value]) => bound_uuid(value, 9_999, *fill),
            (Self::Shift(ty, is_back), [value, duration]) => {
                let (duration, sign) = (duration_for(ty, duration)?, if *is_back { -1 } else { 1 });
                result(millis_of(ty, value).and_then(|millis| shift(millis, duration, sign)))
            }
            (Self::Floor(Type::Time), [value, duration]) => {
                let (duration, nanos) = (step_for(&Type::Time, duration)?, millis_of(&Type::Time, value));
                nanos.map(|nanos| timestamp(nanos - nanos.checked_rem(duration.nanos).unwrap_or(0)))
            }
            (Self::Floor(ty), [value, duration, start @ ..]) => {
                let start_type = if *ty == Type::Date { &Type::Date } else { &Type::Timestamp };
                let start = start.first().map_or(Some(0), |start| millis_of(start_type, start));
                match millis_of(ty, value).zip(start) {
                    Some((millis, start)) if start > millis => {
                        return Err("floor() needs a start at or before the time".to_owned());
                    }
                    Some((millis, start)) => result(floor(millis, step_for(ty, duration)?, start)),
                    None => None,
                }
            }
            _ => None,
        };
        value.ok_or_else(|| "the argument is out of range for the function's return type".to_owned())
    }
}

/// Decodes a duration, which must not be more precise than values of `ty`.
fn duration_for(ty: &Type, bytes: &[u8]) -> Result<Duration, String> {
    let duration = Duration::decode(bytes).ok_or("the duration is malformed")?;
    match ty {
        Type::Date if duration.nanos != 0 => Err(format!("a date needs a duration of whole days, not {duration}")),
        Type::Time if duration.months != 0 || duration.days != 0 => {
            Err(format!("a time needs a duration without days or months, not {duration}"))
        }
        Type::Timestamp | Type::TimeUuid if duration.nanos % 1_000_000 != 0 => {
            Err(format!("a timestamp needs a duration of whole milliseconds, not {duration}"))
        }
        _ => Ok(duration),
    }
}

fn step_for(ty: &Type, bytes: &[u8]) -> Result<Duration, String> {
    let duration = duration_for(ty, bytes)?;
    if duration.is_negative() { Err("floor() needs a duration that is not negative".to_owned()) } else { Ok(duration) }
}

/// Adds `duration`, `times` times over.
fn shift(millis: i64, duration: Duration, times: i64) -> Option<i64> {
    let rest = i64::from(duration.days) * DAY_MILLIS + duration.nanos / 1_000_000;
    add_months(millis, i64::from(duration.months).checked_mul(times)?)?.checked_add(rest.checked_mul(times)?)
}

/// The last time at or before `millis` that is a whole number of steps after `start`.
fn floor(millis: i64, step: Duration, start: i64) -> Option<i64> {
    if step.months == 0 {
        return Some(millis - millis.checked_sub(start)?.checked_rem(shift(0, step, 1)?).unwrap_or(0));
    }
    let month = |millis: i64| {
        let (year, month, _) = civil_date(millis.div_euclid(DAY_MILLIS));
        year * 12 + i64::from(month)
    };
    // A binary search for the number of steps. `low` steps never pass `millis`.
    let (mut low, mut high) = (0, (month(millis) - month(start)) / i64::from(step.months));
    while low < high {
        let middle = high - (high - low) / 2;
        (low, high) = if shift(start, step, middle).is_some_and(|end| end <= millis) {
            (middle, high)
        } else {
            (low, middle - 1)
        };
    }
    shift(start, step, low)
}

/// Milliseconds since 1970 of a timeuuid, timestamp or date.
fn millis_of(ty: &Type, value: &[u8]) -> Option<i64> {
    match ty {
        Type::TimeUuid => {
            let [a, b, c, d, e, f, g, h, ..] = *value else { return None };
            let units = u64::from_be_bytes([g & 0x0f, h, e, f, a, b, c, d]);
            Some((units as i64 - GREGORIAN as i64).div_euclid(10_000))
        }
        Type::Date => {
            let days = u32::from_be_bytes(value.try_into().ok()?);
            (i64::from(days) - (1 << 31)).checked_mul(DAY_MILLIS)
        }
        _ => value.try_into().ok().map(i64::from_be_bytes),
    }
}

/// The date of a time in milliseconds since 1970.
fn day(millis: i64) -> Option<Vec<u8>> {
    let days = u32::try_from(millis.div_euclid(DAY_MILLIS).checked_add(1 << 31)?).ok()?;
    Some(days.to_be_bytes().to_vec())
}

/// A uuid of version 4.
fn random_uuid(moment: &Moment, nth: u64) -> [u8; 16] {
    let mut bytes = u128::from_be_bytes(moment.random).wrapping_add(u128::from(nth) << 3).to_be_bytes();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

/// A version 1 UUID for `units` of 100 ns since 1970. The clock sequence and node come from `rest`; the multicast bit
/// marks the node as not being a MAC address.
fn time_uuid(units: u64, rest: [u8; 16]) -> [u8; 16] {
    let mut bytes = rest;
    let [g, h, e, f, a, b, c, d] = (units + GREGORIAN).to_be_bytes();
    bytes[..8].copy_from_slice(&[a, b, c, d, e, f, g & 0x0f | 0x10, h]);
    bytes[10] |= 1;
    bytes
}

/// The first or last timeuuid of a millisecond. Times outside the 60-bit range (years 1582 to 5236) are clamped to it.
fn bound_uuid(millis: &[u8], units: i64, fill: u8) -> Option<Vec<u8>> {
    let millis = i64::from_be_bytes(millis.try_into().ok()?);
    let units = millis.saturating_mul(10_000).saturating_add(GREGORIAN as i64 + units).clamp(0, (1 << 60) - 1);
    let [g, h, e, f, a, b, c, d] = units.to_be_bytes();
    let mut bytes = [fill; 16];
    bytes[..8].copy_from_slice(&[a, b, c, d, e, f, g & 0x0f | 0x10, h]);
    Some(bytes.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const MOMENT: Moment = Moment { micros: 1_700_000_000_123_456, random: [0xab; 16] };

    fn call(function: TimeFunction, arguments: &[&[u8]]) -> Vec<u8> {
        function.apply(arguments, Some(&MOMENT), 1).unwrap()
    }

    #[test]
    fn time_functions_agree_within_one_execution() {
        let (now, millis) = (call(TimeFunction::Now, &[]), 1_700_000_000_123i64.to_be_bytes());
        assert!(Type::TimeUuid.check(&now).is_ok() && Type::Uuid.check(&call(TimeFunction::Uuid, &[])).is_ok());
        assert_eq!(call(TimeFunction::ToTimestamp(Type::TimeUuid), &[&now]), millis);
        assert_eq!(call(TimeFunction::Timestamp, &[]), millis);
        let days = call(TimeFunction::ToDate(Type::TimeUuid), &[&now]);
        assert_eq!(days, call(TimeFunction::Date, &[]));
        assert_eq!(days, (19_675u32 + (1 << 31)).to_be_bytes());
        assert!(Type::Time.check(&call(TimeFunction::Time, &[])).is_ok());
        let (low, high) =
            (call(TimeFunction::MinTimeUuid(0), &[&millis]), call(TimeFunction::MaxTimeUuid(0xff), &[&millis]));
        assert!(Type::TimeUuid.compare(&low, &now).is_lt() && Type::TimeUuid.compare(&now, &high).is_lt());
    }

    #[test]
    fn uuids_of_one_execution_differ() {
        for function in [TimeFunction::Uuid, TimeFunction::Now] {
            let all: BTreeSet<_> = (0..1000).map(|nth| function.apply(&[], Some(&MOMENT), nth).unwrap()).collect();
            assert_eq!(all.len(), 1000);
        }
    }
}
