//! Scalar functions. They are evaluated at bind time, so a transaction body contains only their results.

use super::source::{Source, Value};
use crate::error::{At, Error};
use crate::value::Type;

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

/// A function call with at most one argument.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Call {
    pub(crate) function: Scalar,
    pub(crate) argument: Option<Argument>,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Argument {
    Source(Source),
    Call(Box<Call>),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Scalar {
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
}

const DAY_MILLIS: i64 = 86_400_000;

/// 100 ns intervals from the timeuuid epoch (1582-10-15) to 1970.
const GREGORIAN: u64 = 0x01b2_1dd2_1381_4000;

impl Scalar {
    /// The return type.
    pub(crate) fn ty(&self) -> Type {
        match self {
            Self::Uuid => Type::Uuid,
            Self::Now | Self::MinTimeUuid(_) | Self::MaxTimeUuid(_) => Type::TimeUuid,
            Self::Timestamp | Self::ToTimestamp(_) => Type::Timestamp,
            Self::Date | Self::ToDate(_) => Type::Date,
            Self::Time => Type::Time,
            Self::ToUnixTimestamp(_) => Type::BigInt,
        }
    }
}

impl Call {
    /// Evaluates the call; `None` is null. `nth` counts the calls of one execution, which keeps their UUIDs distinct.
    pub(crate) fn value(&self, values: &[Value<'_>], moment: &Moment, nth: &mut u64) -> Result<Option<Vec<u8>>, Error> {
        *nth += 1;
        let own = *nth;
        let millis = (moment.micros / 1_000) as i64;
        let argument = match &self.argument {
            None => None,
            Some(Argument::Call(call)) => call.value(values, moment, nth)?,
            Some(Argument::Source(source)) => source.bytes(values, self.at)?,
        };
        if self.argument.is_some() && argument.is_none() {
            return Ok(None);
        }
        let argument = argument.unwrap_or_default();
        let value = match &self.function {
            Scalar::Uuid => Some(random_uuid(moment, own).to_vec()),
            Scalar::Now => Some(moment.time_uuid(own).to_vec()),
            Scalar::Timestamp => Some(millis.to_be_bytes().to_vec()),
            Scalar::Date => day(millis),
            Scalar::Time => Some((millis.rem_euclid(DAY_MILLIS) * 1_000_000).to_be_bytes().to_vec()),
            Scalar::ToTimestamp(ty) | Scalar::ToUnixTimestamp(ty) => {
                millis_of(ty, &argument).map(|millis| millis.to_be_bytes().to_vec())
            }
            Scalar::ToDate(ty) => millis_of(ty, &argument).and_then(day),
            Scalar::MinTimeUuid(fill) => bound_uuid(&argument, 0, *fill),
            Scalar::MaxTimeUuid(fill) => bound_uuid(&argument, 9_999, *fill),
        };
        value
            .map(Some)
            .ok_or_else(|| Error::invalid(self.at, "the argument is out of range for the function's return type"))
    }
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

    fn call(function: Scalar, argument: Option<Call>) -> Call {
        let argument = argument.map(|call| Argument::Call(Box::new(call)));
        Call { function, argument, at: At::NOWHERE }
    }

    #[test]
    fn time_functions_agree_within_one_execution() {
        let now = || call(Scalar::Now, None);
        let value = |call: Call| call.value(&[], &MOMENT, &mut 0).unwrap().unwrap();
        assert!(
            Type::TimeUuid.check(&value(now())).is_ok() && Type::Uuid.check(&value(call(Scalar::Uuid, None))).is_ok()
        );
        let millis = 1_700_000_000_123i64.to_be_bytes();
        assert_eq!(value(call(Scalar::ToTimestamp(Type::TimeUuid), Some(now()))), millis);
        assert_eq!(value(call(Scalar::Timestamp, None)), millis);
        let days = value(call(Scalar::ToDate(Type::TimeUuid), Some(now())));
        assert_eq!(days, value(call(Scalar::Date, None)));
        assert_eq!(days, (19_675u32 + (1 << 31)).to_be_bytes());
        assert!(Type::Time.check(&value(call(Scalar::Time, None))).is_ok());
        let bounds = [Scalar::MinTimeUuid(0), Scalar::Now, Scalar::MaxTimeUuid(0xff)].map(|function| match function {
            Scalar::Now => value(now()),
            function => value(call(function, Some(call(Scalar::Timestamp, None)))),
        });
        assert!(bounds.is_sorted_by(|left, right| Type::TimeUuid.compare(left, right).is_lt()));
    }

    #[test]
    fn uuids_of_one_execution_are_distinct() {
        for function in [Scalar::Uuid, Scalar::Now] {
            let mut nth = 0;
            let one = call(function, None);
            let all: BTreeSet<_> = (0..4096).map(|_| one.value(&[], &MOMENT, &mut nth).unwrap()).collect();
            assert_eq!(all.len(), 4096);
        }
    }
}
