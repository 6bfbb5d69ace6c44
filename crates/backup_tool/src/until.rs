//! Reads the time of `restore --until`, in the forms that RFC 3339, `date`, Python, cqlsh and the feed use.

use jiff::fmt::temporal::Pieces;
use jiff::fmt::{rfc2822, strtime};
use jiff::tz::Offset;
use jiff::{Timestamp, ZonedDateTime};
use protocol::Hlc;

/// What `date` prints in the C and the English locales, once its zone is an offset.
const DATE_FORMATS: [&str; 5] = [
    "%a %b %d %H:%M:%S %z %Y",
    "%a %b %d %I:%M:%S %p %z %Y",
    "%a %d %b %H:%M:%S %z %Y",
    "%a %d %b %Y %H:%M:%S %z",
    "%a %d %b %Y %I:%M:%S %p %z",
];

/// Reads an inclusive time, and returns the first one after it.
pub(crate) fn parse(text: &str) -> Result<Hlc, String> {
    let text = text.trim();
    let time = match since_1970(text).or_else(|| iso(text)).or_else(|| mail(text)) {
        Some(time) => Some(time),
        None => with_zone(text)?,
    };
    let micros = time.and_then(|time| u64::try_from(time.as_microsecond()).ok());
    micros.map(|micros| Hlc(micros + 1)).ok_or_else(|| {
        "give a time in UTC or with its offset, such as 2026-03-01T12:30:00Z or 2026-03-01T14:30:00+02:00, or the \
         microseconds since 1970 that the feed prints"
            .to_owned()
    })
}

/// Microseconds have 16 digits, and seconds 10 and perhaps a fraction. Other lengths are likely a mistake.
fn since_1970(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let micros = match whole.len() {
        10 => format!("{whole}{fraction:0<6.6}"),
        16.. if fraction.is_empty() => whole.to_owned(),
        _ => return None,
    };
    Timestamp::from_microsecond(micros.parse().ok()?).ok()
}

/// A time without an offset is in UTC. A date alone is refused, because it may mean either end of the day.
fn iso(text: &str) -> Option<Timestamp> {
    let text = without_excess_digits(text);
    let pieces = Pieces::parse(&text).ok()?;
    let civil = pieces.date().to_datetime(pieces.time()?);
    match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(_), Some(_)) => Some(text.parse::<ZonedDateTime>().ok()?.timestamp()),
        (None, Some(_)) => pieces.to_time_zone().ok()??.to_ambiguous_timestamp(civil).unambiguous().ok(),
        (offset, None) => offset.unwrap_or(Offset::UTC).to_timestamp(civil).ok(),
    }
}

/// RFC 3339 allows a fraction of any length, and jiff nine digits.
fn without_excess_digits(text: &str) -> String {
    let Some((head, tail)) = text.split_once('.') else { return text.to_owned() };
    let digits = tail.bytes().take_while(u8::is_ascii_digit).count();
    format!("{head}.{}{}", &tail[..digits.min(9)], &tail[digits..])
}

/// RFC 2822 takes an unknown zone for UTC, so only a numeric offset counts.
fn mail(text: &str) -> Option<Timestamp> {
    let has_offset = text.rsplit(' ').next()?.starts_with(['+', '-']);
    rfc2822::parse(text).ok().filter(|_| has_offset).map(|time| time.timestamp())
}

/// The forms in which the zone is a word of its own.
fn with_zone(text: &str) -> Result<Option<Timestamp>, String> {
    let mut words = Vec::from_iter(text.split_whitespace().map(str::to_owned));
    for word in words.iter_mut().skip(1) {
        if word.len() == 3 && word.starts_with(['+', '-']) {
            word.push_str("00");
        } else if word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase()) {
            *word = offset_of(word)?.strftime("%z").to_string();
        }
    }
    let text = words.join(" ");
    let dated = DATE_FORMATS.iter().find_map(|format| strtime::parse(format, &text).ok()?.to_timestamp().ok());
    Ok(dated.or_else(|| mail(&text)).or_else(|| iso(&text.replace(" +", "+").replace(" -", "-"))))
}

/// Some time in a zone with this abbreviation. Fails unless all zones that use it mean the same offset.
fn offset_of(abbreviation: &str) -> Result<ZonedDateTime, String> {
    /// January and July of 2025, which between them have the winter and the summer time of each zone.
    const SAMPLES: [Timestamp; 2] = [Timestamp::constant(1_736_000_000, 0), Timestamp::constant(1_752_000_000, 0)];
    let database = jiff::tz::db();
    let mut found = Vec::new();
    for zone in database.available().filter_map(|name| database.get(name.as_str()).ok()) {
        let named = SAMPLES.into_iter().filter(|time| zone.to_offset_info(*time).abbreviation() == abbreviation);
        found.extend(named.map(|time| time.to_zoned_datetime(zone.clone())));
    }
    let problem = match found.pop() {
        Some(last) if found.iter().all(|other| other.offset() == last.offset()) => return Ok(last),
        Some(_) => "has several meanings",
        None => "is not known",
    };
    Err(format!("the zone {abbreviation} {problem}; replace it by its offset, such as -0800, or use `date -Iseconds`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-30T10:00:00Z.
    const SECOND: u64 = 1_798_624_800_000_000;

    #[test]
    fn every_usual_form_gives_the_same_instant() {
        for text in [
            "2026-12-30T10:00:00Z",
            "2026-12-30t10:00:00z",
            "2026-12-30 10:00:00",
            "2026-12-30T10:00:00-00:00",
            "2026-12-30T12:00:00+02:00",
            "2026-12-30T12:00+02:00",
            "2026-12-29 23:30:00-10:30",
            "2026-12-30 12:00:00 +0200",
            "2026-12-30 10:00:00 UTC",
            "2026-12-30T11:00:00[Europe/Berlin]",
            "Wed Dec 30 10:00:00 UTC 2026",
            "Wed Dec 30 11:00:00 CET 2026",
            "Wed Dec 30 13:00:00 +03 2026",
            "Wed Dec 30 07:00:00 PM JST 2026",
            "Wed 30 Dec 10:00:00 GMT 2026",
            "Wed 30 Dec 2026 05:00:00 AM EST",
            "Wed, 30 Dec 2026 12:00:00 +0200",
            "Wed, 30 Dec 2026 11:00:00 CET",
            "1798624800",
            "@1798624800",
            " 1798624800000000\n",
        ] {
            assert_eq!(parse(text), Ok(Hlc(SECOND + 1)), "{text}");
        }
        for text in [
            "2026-12-30T12:00:00.5+02:00",
            "2026-12-30T12:00:00,500000999+02:00",
            "2026-12-30T10:00:00.500000999999Z",
            "2026-12-30 10:00:00.500000+0000",
            "2026-12-30 05:00:00.500000-0500",
            "2026-12-30 10:00:00.500000",
            "1798624800.5",
            "1798624800.5000004",
        ] {
            assert_eq!(parse(text), Ok(Hlc(SECOND + 500_001)), "{text}");
        }
        assert_eq!(parse("Wed Dec  2 10:00:00 UTC 2026"), parse("2026-12-02T10:00:00Z"));
    }

    #[test]
    fn a_time_that_could_mean_two_instants_is_refused() {
        for text in [
            "",
            "yesterday",
            "2026-12-30",
            "1798624800000",
            "2026-12-30T10:00:00.5 Berlin",
            "2026-12-30T10:00:00Z +02:00",
            "2026-10-25T02:30:00[Europe/Berlin]",
            "Wed Dec 30 10:00:00 CST 2026",
            "Wed, 30 Dec 2026 10:00:00 XYZ",
            "Wed, 30 Dec 2026 10:00:00 cet",
            "Thu Dec 30 10:00:00 UTC 2026",
            "1969-12-30T10:00:00Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
