//! Converts the text of a field to a value. Text that could mean two values is refused, with the option that decides.

use std::borrow::Cow;

use base64::Engine;
use client::Value;
use cql_value::overflow::check_literal;
use cql_value::{ScalarText, Type, from_text};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};

use super::format::{ZERO_BYTES, needs_apostrophe};
use super::nested;
use super::options::{MILLISECONDS, Options};

/// Converts a whole field, which is without its quotes and escapes.
pub(super) fn field(ty: &Type, text: &str, is_quoted: bool, options: &Options) -> Result<Value, String> {
    let ty = ty.unfrozen();
    if (!is_quoted || options.is_quoted_null == Some(true)) && text == options.null() {
        return Ok(None);
    }
    if matches!(ty, Type::Text | Type::Ascii) {
        let unescaped = text.strip_prefix('\'').filter(|rest| options.escapes_formulas && needs_apostrophe(rest));
        return scalar(ty, unescaped.unwrap_or(text), options).map(Some);
    }
    let text = text.trim();
    if text.is_empty() {
        return Ok((is_quoted && *ty == Type::Blob).then(Vec::new));
    }
    let value = if cql_value::is_number(ty) {
        let plain = with_plain_signs(text);
        let value = without_separators(&plain, options).and_then(|digits| scalar(ty, &digits, options));
        value.map_err(|error| if plain == text { error } else { format!("{error}; the file has '{text:.60}'") })
    } else if crate::literal::is_nested(ty) {
        nested::parse(ty, text, options)
    } else {
        scalar(ty, text, options)
    };
    match value {
        // Some programs put every field in quotes, also the marker for null.
        Err(_) if text == options.null() => Ok(None),
        value => value.map(Some),
    }
}

pub(super) fn scalar(ty: &Type, text: &str, options: &Options) -> Result<Vec<u8>, String> {
    let value = match ty {
        Type::Text => Ok(text.as_bytes().to_vec()),
        _ if text == ZERO_BYTES && ty.may_be_empty() => Ok(Vec::new()),
        Type::Ascii | Type::Inet => literal(ty, ScalarText::Text(text), ""),
        Type::Boolean => boolean(text, options),
        Type::Blob => blob(text, options),
        Type::Uuid | Type::TimeUuid | Type::SignedTimeUuid => literal(ty, ScalarText::Uuid(text), ""),
        Type::Duration => literal(ty, ScalarText::Duration(text), "; write it as 1h30m or PT1H30M"),
        Type::Time if text.contains(':') => literal(ty, ScalarText::Text(text), TIME_FORM),
        Type::Time => Err(TIME_FORM),
        Type::Date | Type::Timestamp => moment(ty, text, options),
        _ => number(ty, text),
    };
    value.map_err(|remedy| format!("'{text:.60}' is not a valid {}{remedy}", ty.cql_name()))
}

const TIME_FORM: &str = "; write it as 13:30:00";

/// A serialized value, or the end of the error message.
type Parsed = Result<Vec<u8>, &'static str>;

fn literal(ty: &Type, text: ScalarText<'_>, remedy: &'static str) -> Parsed {
    from_text(ty, text).map_err(|_| remedy)
}

fn boolean(text: &str, options: &Options) -> Parsed {
    let given = options.booleans.iter().map(|(yes, no)| (yes.as_str(), no.as_str()));
    let mut pairs = given.chain([("true", "false"), ("1", "0"), ("yes", "no"), ("t", "f"), ("y", "n")]);
    let pair = pairs.find(|(yes, no)| text.eq_ignore_ascii_case(yes) || text.eq_ignore_ascii_case(no));
    let (yes, _) = pair.ok_or("; name the words for true and false, as in BOOLSTYLE = 'on,off'")?;
    Ok(vec![u8::from(text.eq_ignore_ascii_case(yes))])
}

/// cqlsh writes `0x` and hexadecimal digits, PostgreSQL writes `\x` instead, and dsbulk writes Base64.
fn blob(text: &str, options: &Options) -> Parsed {
    let marked = ["0x", "0X", "\\x"].iter().find_map(|mark| text.strip_prefix(mark));
    let is_hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let bytes = match (options.is_base64, marked) {
        (Some(false), _) | (None, Some(_)) => hex::decode(marked.unwrap_or(text)).ok(),
        (None, None) if is_hex(text) => None,
        _ => base64::engine::general_purpose::STANDARD.decode(text).ok(),
    };
    bytes.ok_or("; write it as 0xcafe, or set BLOBFORMAT = 'hex' or 'base64'")
}

fn number(ty: &Type, text: &str) -> Parsed {
    let has_digit = |text: &str| text.bytes().any(|byte| byte.is_ascii_digit());
    let digits = match text.split_once('.') {
        _ if matches!(ty, Type::Float | Type::Double | Type::Decimal) => text,
        // Spreadsheets write 12 as 12.0 or 12.00, but 12.000 may be twelve thousand.
        Some((whole, "0" | "00")) => whole,
        _ => text,
    };
    let Ok(bytes) = from_text(ty, ScalarText::Integer(digits)) else {
        return Err(match text.strip_prefix(['-', '+']).unwrap_or(text) {
            _ if !has_digit(text) => "; if it marks a missing value, set NULL to it",
            rest if rest.bytes().all(|byte| byte.is_ascii_digit()) => ": it is out of range",
            rest if rest.contains(|letter: char| {
                !letter.is_ascii_digit() && !letter.is_whitespace() && !".,'’_".contains(letter)
            }) =>
            {
                ""
            }
            _ => "; if it has separators, set DECIMALSEP and THOUSANDSSEP",
        });
    };
    check_literal(ty, ScalarText::Integer(digits)).map(|()| bytes).map_err(|_| ": it is out of range")
}

/// Rewrites full-width characters, a typographic minus, and the brackets in which accountants put a negative number.
pub(super) fn with_plain_signs(number: &str) -> Cow<'_, str> {
    const FULL_WIDTH_OFFSET: u32 = '０' as u32 - '0' as u32;
    if number.is_ascii() && !number.starts_with('(') {
        return Cow::Borrowed(number);
    }
    // Unicode's normal forms would also turn 10² into 102.
    let plain = String::from_iter(number.chars().map(|letter| match letter {
        '−' => '-',
        '！'..='～' => char::from((u32::from(letter) - FULL_WIDTH_OFFSET) as u8),
        _ => letter,
    }));
    let bracketed = plain.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    match bracketed.filter(|inner| inner.starts_with(|first: char| first.is_ascii_digit())) {
        Some(inner) => Cow::Owned(format!("-{inner}")),
        None => Cow::Owned(plain),
    }
}

/// Rewrites a number with DECIMALSEP and THOUSANDSSEP as in CQL.
fn without_separators<'a>(text: &'a str, options: &Options) -> Result<Cow<'a, str>, String> {
    if options.decimal_separator() == '.' && options.thousands_separator.is_none() {
        return Ok(Cow::Borrowed(text));
    }
    let (whole, fraction) = text.split_at(text.find(options.decimal_separator()).unwrap_or(text.len()));
    // Spreadsheets group digits with several kinds of no-break space.
    let is_separator =
        |c: char| options.thousands_separator.is_some_and(|given| c == given || given == ' ' && c.is_whitespace());
    let digits = whole.replace(is_separator, "");
    // `0.750` and `1234.567` are fractions in any form.
    let first = whole.trim_start_matches(['-', '+']).split_once(is_separator);
    let starts_badly = first.is_some_and(|(group, _)| !(1..=3).contains(&group.len()) || group.starts_with('0'));
    let ends_badly = whole.rsplit_once(is_separator).is_some_and(|(_, group)| group.len() != 3);
    if digits.contains('.') || starts_badly || ends_badly {
        return Err(format!("the separators of '{text:.60}' do not match DECIMALSEP and THOUSANDSSEP"));
    }
    Ok(Cow::Owned(digits + &fraction.replace(options.decimal_separator(), ".")))
}

/// A date or a timestamp.
fn moment(ty: &Type, text: &str, options: &Options) -> Parsed {
    const FORM: &str = "; write it as 2024-12-31, or give its form, as in DATETIMEFORMAT = '%d/%m/%Y %H:%M'";
    const MISMATCH: &str = ": it does not match the given DATETIMEFORMAT or DATEFORMAT; %Y is a year of four digits and %y \
                            one of two, and %s counts seconds, unlike the format 'milliseconds'";
    let format = if *ty == Type::Date { options.date_format() } else { options.datetime_format.as_deref() };
    if let Some(iso) = format.and_then(|format| to_iso(ty, text, format)) {
        return literal(ty, ScalarText::Text(&iso), FORM);
    }
    let unsigned = text.trim_start_matches(['-', '+']);
    // Thirteen digits are the milliseconds of the years 2001 to 2286, unless the format sets another unit.
    let is_milliseconds =
        format == Some(MILLISECONDS) || unsigned.len() == 13 && format.is_none_or(|format| !format.contains("%s"));
    let remedy = if format.is_some() { MISMATCH } else { FORM };
    match unsigned.find(|c: char| !c.is_ascii_digit()) {
        None if *ty == Type::Timestamp && is_milliseconds => literal(ty, ScalarText::Integer(text), ""),
        None if format.is_none() => {
            Err(": the number may be a spreadsheet's serial number; format the cells as 2024-12-31, or set \
                     DATETIMEFORMAT to '%Y%m%d', '%s' or 'milliseconds'")
        }
        Some(4..) => literal(ty, ScalarText::Text(text), remedy),
        // Any part of 04-03-24 could be the year.
        _ => Err(remedy),
    }
}

/// Rewrites a time in the user's format. It may lack the format's time of day, and is in UTC unless it has a zone.
fn to_iso(ty: &Type, text: &str, format: &str) -> Option<String> {
    let day_format = format.find("%H").or_else(|| format.find("%I")).map_or(format, |at| format[..at].trim_end());
    let parsed = strtime::parse(format, text).or_else(|_| strtime::parse(day_format, text)).ok()?;
    let civil = match (parsed.to_timestamp(), parsed.iana_time_zone()) {
        (Ok(instant), _) => Offset::UTC.to_datetime(instant),
        // A time that the zone's clocks skip or repeat has no single meaning.
        (Err(_), Some(name)) => {
            let local = TimeZone::get(name).ok()?.to_ambiguous_timestamp(parsed.to_datetime().ok()?);
            Offset::UTC.to_datetime(local.unambiguous().ok()?)
        }
        (Err(_), None) => parsed.to_datetime().ok()?,
    };
    // %Y also takes the two digits of 31/12/24.
    if civil.year() < 100 && !text.contains(&format!("{:04}", civil.year())) {
        return None;
    }
    Some(if *ty == Type::Date { parsed.to_date().unwrap_or(civil.date()).to_string() } else { civil.to_string() })
}
