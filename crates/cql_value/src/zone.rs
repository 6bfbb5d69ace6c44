//! Time zones in timestamp strings.

use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};

const OFFSET_SECONDS_MAX: i32 = 18 * 3600;

/// IANA zone, English name without "Standard Time" and the like, and abbreviations.
///
/// As in Cassandra, a name selects the region and the date decides on daylight saving: PST in July is UTC-7.
/// Ambiguous abbreviations such as IST and BST are left out.
const REGIONS: &[(&str, &str, &[&str])] = &[
    ("UTC", "Coordinated Universal", &["Z", "z"]),
    ("UTC", "Greenwich Mean", &[]),
    ("Africa/Johannesburg", "South Africa", &["SAST"]),
    ("Africa/Lagos", "West Africa", &["WAT"]),
    ("Africa/Maputo", "Central Africa", &["CAT"]),
    ("Africa/Nairobi", "East Africa", &["EAT"]),
    ("America/Argentina/Buenos_Aires", "Argentina", &["ART"]),
    ("America/Chicago", "Central", &["CST", "CDT", "CT"]),
    ("America/Denver", "Mountain", &["MST", "MDT"]),
    ("America/Halifax", "Atlantic", &["AST", "ADT"]),
    ("America/Juneau", "Alaska", &["AKST", "AKDT"]),
    ("America/Los_Angeles", "Pacific", &["PST", "PDT", "PT"]),
    ("America/New_York", "Eastern", &["EST", "EDT", "ET"]),
    ("America/Sao_Paulo", "Brasilia", &["BRT", "BRST"]),
    ("America/St_Johns", "Newfoundland", &["NST", "NDT"]),
    ("Asia/Bangkok", "Indochina", &["ICT"]),
    ("Asia/Hong_Kong", "Hong Kong", &["HKT"]),
    ("Asia/Jakarta", "Western Indonesia", &["WIB"]),
    ("Asia/Karachi", "Pakistan", &["PKT"]),
    ("Asia/Kolkata", "India", &[]),
    ("Asia/Seoul", "Korean", &["KST"]),
    ("Asia/Shanghai", "China", &[]),
    ("Asia/Singapore", "Singapore", &["SGT"]),
    ("Asia/Tokyo", "Japan", &["JST"]),
    ("Atlantic/Canary", "Western European", &["WET", "WEST"]),
    ("Australia/Perth", "Australian Western", &["AWST"]),
    ("Australia/Sydney", "Australian Eastern", &["AEST", "AEDT"]),
    ("Europe/Bucharest", "Eastern European", &["EET", "EEST"]),
    ("Europe/Moscow", "Moscow", &["MSK"]),
    ("Europe/Paris", "Central European", &["CET", "CEST", "MET", "MEST"]),
    ("Pacific/Auckland", "New Zealand", &["NZST", "NZDT"]),
    ("Pacific/Honolulu", "Hawaii-Aleutian", &["HST"]),
];

/// Parses an offset (optionally after UTC, GMT or UT), a name in [`REGIONS`] or an IANA name. Empty text is UTC.
pub(super) fn parse(text: &str) -> Option<TimeZone> {
    match ["UTC", "GMT", "UT"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text) {
        "" => Some(TimeZone::UTC),
        signed if signed.starts_with(['+', '-']) => offset(signed).map(TimeZone::fixed),
        // The bundled database gives the same result on every node, whatever the host has installed.
        _ => TimeZoneDatabase::bundled().get(region(text).unwrap_or(text)).ok().filter(|zone| !zone.is_unknown()),
    }
}

fn region(text: &str) -> Option<&'static str> {
    let suffixes = [" Standard Time", " Daylight Time", " Summer Time", " Time"];
    let stem = suffixes.iter().find_map(|suffix| text.strip_suffix(suffix));
    let found = REGIONS.iter().find(|(_, name, abbreviations)| stem == Some(name) || abbreviations.contains(&text));
    found.map(|(zone, ..)| *zone)
}

/// Parses a sign and `hh[[:]mm[[:]ss]]`.
fn offset(text: &str) -> Option<Offset> {
    let digits = text[1..].replace(':', "");
    if !matches!(digits.len(), 2 | 4 | 6) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: i32 = format!("{digits:0<6}").parse().ok()?;
    let (hours, minutes, seconds) = (number / 10_000, number / 100 % 100, number % 100);
    let total = hours * 3600 + minutes * 60 + seconds;
    if minutes > 59 || seconds > 59 || total > OFFSET_SECONDS_MAX {
        return None;
    }
    Offset::from_seconds(if text.starts_with('-') { -total } else { total }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_region_is_in_the_database() {
        for (zone, name, _) in REGIONS {
            assert_eq!(parse(&format!("{name} Time")).unwrap().iana_name(), Some(*zone));
        }
    }
}
