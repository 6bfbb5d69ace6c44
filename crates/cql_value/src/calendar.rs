//! Parsing of date, time and timestamp strings, and calendar arithmetic.

use super::zone;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::str::FromStr;

const DAY_NANOS: i64 = 86_400_000_000_000;
/// The milliseconds of one day.
pub const DAY_MILLIS: i64 = 86_400_000;
const EPOCH: Date = Date::constant(1970, 1, 1);
/// The Gregorian calendar repeats every 400 years.
const CYCLE_YEARS: i32 = 400;
const CYCLE_DAYS: i64 = 146_097;
/// `jiff` supports years up to ±9999 and CQL millions, so whole cycles beyond this year are counted separately.
const DIRECT_YEAR_MAX: i32 = 9_000;

pub(super) fn is_time_of_day(bytes: &[u8]) -> bool {
    bytes.try_into().map(i64::from_be_bytes).is_ok_and(|nanos| (0..DAY_NANOS).contains(&nanos))
}

/// Parses `yyyy-m-d` to a day number in which 2^31 is 1970-01-01.
pub(super) fn date(text: &str) -> Option<u32> {
    // In `04-03-24`, any of the numbers could be the year. Cassandra accepts such a year only in a timestamp.
    let (year, _) = split_digits(text.strip_prefix(['+', '-']).unwrap_or(text));
    if year.len() < 4 {
        return None;
    }
    let (day, "") = Day::parse(text)? else { return None };
    u32::try_from(day.epoch_millis(0, &TimeZone::UTC)? / DAY_MILLIS + (1 << 31)).ok()
}

/// Parses `h:m[:s[.fraction]]` to nanoseconds since midnight.
pub(super) fn time_of_day(text: &str) -> Option<i64> {
    let (nanos, "") = clock(text.trim())? else { return None };
    (nanos < DAY_NANOS).then_some(nanos)
}

/// Parses `y-m-d[(T| )h:m[:s[.fraction]]][ ][zone]` to milliseconds since 1970. The default zone is UTC.
pub(super) fn timestamp(text: &str) -> Option<i64> {
    let (day, rest) = Day::parse(text)?;
    let (nanos, zone) = rest.strip_prefix(['T', ' ']).and_then(|time| clock(time.trim())).unwrap_or((0, rest));
    day.epoch_millis(nanos / 1_000_000, &zone::parse(zone.trim())?)
}

/// The day that is `cycles` times 400 years after `date`.
struct Day {
    date: Date,
    cycles: i32,
}

impl Day {
    /// Parses a leading `[+|-]y-m-d` and returns it with the remaining text.
    fn parse(text: &str) -> Option<(Self, &str)> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let (year, rest) = number::<i32>(text.strip_prefix(['+', '-']).unwrap_or(text))?;
        let (month, rest) = number(rest.strip_prefix('-')?)?;
        let (day, rest) = number(rest.strip_prefix('-')?)?;
        let cycles = sign * ((year - DIRECT_YEAR_MAX).max(0) / CYCLE_YEARS);
        let year = i16::try_from(sign * year - cycles * CYCLE_YEARS).ok()?;
        Some((Self { date: Date::new(year, month, day).ok()?, cycles }, rest))
    }

    /// The instant at which clocks in `zone` show `millis` past midnight of this day.
    fn epoch_millis(&self, millis: i64, zone: &TimeZone) -> Option<i64> {
        let local = self.date.to_datetime(Time::midnight()).checked_add(SignedDuration::from_millis(millis)).ok()?;
        let instant = zone.to_timestamp(local).map(Timestamp::as_millisecond).ok()?;
        i64::from(self.cycles).checked_mul(CYCLE_DAYS * DAY_MILLIS)?.checked_add(instant)
    }
}

/// Parses a leading time of day, up to and including 24:00. Returns nanoseconds and the remaining text.
fn clock(text: &str) -> Option<(i64, &str)> {
    let (hour, rest) = number(text)?;
    let (minute, rest) = number(rest.strip_prefix(':')?)?;
    let (second, rest) = rest.strip_prefix(':').map_or(Some((0, rest)), number)?;
    let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    let nanos = format!("{fraction:0<9}").parse().ok().filter(|_| fraction.len() <= 9)?;
    if (hour, minute, second, nanos) == (24, 0, 0, 0) {
        return Some((DAY_NANOS, rest));
    }
    let elapsed = Time::new(hour, minute, second, nanos).ok()?.duration_since(Time::midnight());
    Some((elapsed.as_nanos().try_into().ok()?, rest))
}

fn number<T: FromStr>(text: &str) -> Option<(T, &str)> {
    let (digits, rest) = split_digits(text);
    Some((digits.parse().ok()?, rest))
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// The year, month and day that is `days` after 1970-01-01.
pub fn civil_date(days: i64) -> (i64, i8, i8) {
    let within = SignedDuration::from_hours(24 * days.rem_euclid(CYCLE_DAYS));
    let date = EPOCH.saturating_add(within);
    (i64::from(date.year()) + days.div_euclid(CYCLE_DAYS) * i64::from(CYCLE_YEARS), date.month(), date.day())
}

/// The timestamp that is `months` later in UTC. A day that the new month lacks becomes its last day.
pub fn add_months(millis: i64, months: i64) -> Option<i64> {
    let (year, month, day) = civil_date(millis.div_euclid(DAY_MILLIS));
    let months = (year - i64::from(EPOCH.year())) * 12 + i64::from(month - 1) + months;
    let (cycles, within) =
        (months.div_euclid(12 * i64::from(CYCLE_YEARS)), months.rem_euclid(12 * i64::from(CYCLE_YEARS)));
    let first = Date::new(EPOCH.year() + (within / 12) as i16, (within % 12) as i8 + 1, 1).ok()?;
    let days = first.duration_since(EPOCH).as_hours() / 24 + i64::from(day.min(first.days_in_month()) - 1);
    (i128::from(cycles * CYCLE_DAYS + days) * i128::from(DAY_MILLIS) + i128::from(millis.rem_euclid(DAY_MILLIS)))
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_cover_the_whole_range_of_the_type() {
        assert_eq!(date("1970-01-01"), Some(1 << 31));
        assert_eq!(date("2024-02-29"), Some((1 << 31) + 19_782));
        assert_eq!(date("-5877641-06-23"), Some(0));
        assert_eq!(date("+5881580-07-11"), Some(u32::MAX));
        for text in ["-5877641-06-22", "+5881580-07-12", "2023-02-29", "2147483647-01-01", "2024-01-01x", "04-03-24"] {
            assert_eq!(date(text), None, "{text}");
        }
    }

    #[test]
    fn spellings_of_one_instant_agree() {
        for text in [
            "2024-03-05",
            "2024-03-05Z",
            "2024-3-5 0:0",
            "2024-03-04 24:00",
            "2024-03-05 00:00:00.0009 UTC",
            "2024-03-05T02:00+02",
            "2024-03-04 20:30:00 -0330",
            "2024-03-05 05:45 GMT+05:45",
            "2024-03-04 16:00 PST",
            "2024-03-04 19:00 Eastern Standard Time",
            "2024-03-05 01:00 Europe/Paris",
        ] {
            assert_eq!(timestamp(text), Some(19_787 * DAY_MILLIS), "{text}");
        }
        assert_eq!(timestamp("24-11-29T02:00"), timestamp("0024-11-29T02:00"));
        assert_eq!(timestamp("1970-01-01+0200"), Some(-7_200_000));
        assert_eq!(timestamp("1969-12-31 23:59:59.9999"), Some(-1));
    }

    #[test]
    fn skipped_and_repeated_local_times_use_the_offset_before_the_change() {
        assert_eq!(timestamp("2024-03-10 02:30 America/New_York"), Some(1_710_055_800_000));
        assert_eq!(timestamp("2024-11-03 01:30 America/New_York"), Some(1_730_611_800_000));
    }

    #[test]
    fn impossible_times_and_unknown_zones_are_refused() {
        for rest in [" 24:01", " 0:60", " 0:0:60", "T", " 0:0+0260", "+1801", " IST", " Nowhere", "+é1"] {
            assert_eq!(timestamp(&format!("2024-03-05{rest}")), None, "{rest}");
        }
        assert_eq!(time_of_day("23:59:59.999999999"), Some(DAY_NANOS - 1));
        assert_eq!(time_of_day("24:00:00"), None);
    }
}
