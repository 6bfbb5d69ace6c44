//! The options after WITH.

use std::ops::RangeInclusive;
use std::time::Duration;

use encoding_rs::{Encoding, UTF_8};

use super::dialect::{Dialect, Escaping};
use super::progress::note;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    To,
    From,
}

/// The value of DATETIMEFORMAT for timestamps that are numbers.
pub(super) const MILLISECONDS: &str = "milliseconds";

pub(super) const ISO_DATE: &str = "%Y-%m-%d";

/// cqlsh rejects a statement with one of these, so a load need not consider how cqlsh reads the file.
const UNKNOWN_TO_CQLSH: [&str; 5] = ["BLOBFORMAT", "DATEFORMAT", "ESCAPEFORMULAS", "QUOTEDNULL", "TRIM"];

/// These tune cqlsh's processes, or round what this shell writes exactly. They are accepted so that its scripts run.
const IGNORED: [&str; 10] = [
    "CHILDTIMEOUT",
    "CHUNKSIZE",
    "DOUBLEPRECISION",
    "FLOATPRECISION",
    "MAXBACKOFFATTEMPTS",
    "MAXINFLIGHTMESSAGES",
    "MAXPENDINGCHUNKS",
    "MINBATCHSIZE",
    "NUMPROCESSES",
    "PREPAREDSTATEMENTS",
];

/// Where a property of the file is `None`, a load tries each value, and an export writes standard CSV.
#[derive(Clone, Default)]
pub(super) struct Options {
    pub(super) header: Option<bool>,
    pub(super) delimiter: Option<u8>,
    pub(super) quote: u8,
    pub(super) escaping: Option<Escaping>,
    /// Whether the statement itself asks for doubled quotes.
    pub(super) is_rfc_4180: bool,
    pub(super) trim: Option<bool>,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) writes_bom: bool,
    pub(super) is_ascii: bool,
    pub(super) null: Option<String>,
    pub(super) is_quoted_null: Option<bool>,
    pub(super) date_format: Option<String>,
    pub(super) datetime_format: Option<String>,
    pub(super) decimal_separator: Option<char>,
    pub(super) thousands_separator: Option<char>,
    /// The words for true and for false.
    pub(super) booleans: Option<(String, String)>,
    pub(super) is_base64: Option<bool>,
    pub(super) escapes_formulas: bool,
    pub(super) is_unknown_to_cqlsh: bool,
    pub(super) is_dry_run: bool,
    pub(super) wants_snapshot: bool,
    pub(super) attempts_max: u32,
    pub(super) timeout: Option<Duration>,
    pub(super) report_interval: Option<Duration>,
    pub(super) page_rows: u32,
    pub(super) begin_token: Option<i64>,
    pub(super) end_token: Option<i64>,
    pub(super) skipped_rows: u64,
    pub(super) skipped_columns: Vec<String>,
    pub(super) rows_max: Option<u64>,
    pub(super) ttl: Option<u64>,
    pub(super) error_file: Option<String>,
    pub(super) parse_errors_max: Option<u64>,
    pub(super) insert_errors_max: Option<u64>,
    pub(super) rows_per_second: Option<u64>,
    pub(super) batch_rows: usize,
    pub(super) requests_max: usize,
}

impl Options {
    /// `escapes_formulas` is the shell's flag, which applies to exports.
    pub(super) fn new(
        given: &[(String, String)],
        direction: Direction,
        escapes_formulas: bool,
    ) -> Result<Self, String> {
        let mut options = Self {
            quote: b'"',
            wants_snapshot: true,
            escapes_formulas: escapes_formulas && direction == Direction::To,
            attempts_max: 20,
            page_rows: 5000,
            insert_errors_max: Some(1000),
            batch_rows: 64,
            requests_max: 32,
            ..Self::default()
        };
        for (name, value) in given {
            options.set(name, value, direction).map_err(|reason| format!("{name} = '{value}': {reason}"))?;
        }
        options.is_unknown_to_cqlsh |= given.iter().any(|(name, _)| UNKNOWN_TO_CQLSH.contains(&name.as_str()));
        if options.escaping == Some(Escaping::Everywhere(options.quote)) {
            options.escaping = Some(Escaping::Doubled);
        }
        // A spreadsheet knows no escape character. It would end the cell at `\"`, and evaluate what follows.
        if options.escapes_formulas && *options.escaping.get_or_insert(Escaping::Doubled) != Escaping::Doubled {
            return Err("ESCAPEFORMULAS needs doubled quotes, as spreadsheets read them; leave ESCAPE out".to_owned());
        }
        options.is_rfc_4180 = options.escaping == Some(Escaping::Doubled);
        if direction == Direction::To {
            options.escaping.get_or_insert(Escaping::Doubled);
        }
        let delimiter = options.dialect().delimiter;
        if delimiter == options.quote || Some(delimiter) == options.dialect().escape() {
            return Err("DELIMITER must differ from QUOTE and ESCAPE".to_owned());
        }
        if options.null().bytes().any(|byte| [delimiter, options.quote, b'\r', b'\n'].contains(&byte)) {
            return Err("NULL cannot contain the delimiter, the quote or a line break".to_owned());
        }
        if options.thousands_separator == Some(options.decimal_separator()) {
            return Err("THOUSANDSSEP must differ from DECIMALSEP, which is '.' by default".to_owned());
        }
        Ok(options)
    }

    pub(super) fn dialect(&self) -> Dialect {
        let escaping = self.escaping.unwrap_or(Escaping::Everywhere(b'\\'));
        let delimiter = self.delimiter.unwrap_or(if escaping == Escaping::Postgres { b'\t' } else { b',' });
        Dialect { delimiter, quote: self.quote, escaping, trims: self.trim == Some(true) && delimiter != b' ' }
    }

    pub(super) fn null(&self) -> &str {
        self.null.as_deref().unwrap_or(if self.escaping == Some(Escaping::Postgres) { "\\N" } else { "" })
    }

    pub(super) fn decimal_separator(&self) -> char {
        self.decimal_separator.unwrap_or('.')
    }

    pub(super) fn date_format(&self) -> Option<&str> {
        self.date_format.as_deref().or(self.datetime_format.as_deref())
    }

    fn set(&mut self, name: &str, value: &str, direction: Direction) -> Result<(), String> {
        match (name, direction) {
            ("HEADER", _) => self.header = Some(flag(value)?),
            ("DELIMITER", _) => self.delimiter = Some(symbol(value)?),
            ("QUOTE", _) => self.quote = symbol(value)?,
            ("ESCAPE", Direction::From) if value.len() > 2 => {
                self.is_unknown_to_cqlsh = true;
                self.escaping = Some(match value.to_ascii_lowercase().as_str() {
                    "cqlsh" => Escaping::Twice,
                    "dsbulk" => Escaping::InQuotes,
                    "postgresql" => Escaping::Postgres,
                    _ => return Err("expected one ASCII symbol, 'cqlsh', 'dsbulk' or 'postgresql'".to_owned()),
                });
            }
            ("ESCAPE", Direction::To) if value.len() > 2 => {
                return Err(
                    "expected one ASCII symbol; 'cqlsh', 'dsbulk' and 'postgresql' are only for COPY FROM".to_owned()
                );
            }
            ("ESCAPE", _) => self.escaping = Some(Escaping::Everywhere(symbol(value)?)),
            ("NULL", _) => self.null = Some(value.to_owned()),
            ("QUOTEDNULL", Direction::From) => self.is_quoted_null = Some(flag(value)?),
            ("DRYRUN", Direction::From) => self.is_dry_run = flag(value)?,
            ("SNAPSHOT", Direction::To) => self.wants_snapshot = flag(value)?,
            ("ENCODING", _) => self.set_encoding(value, direction)?,
            ("DATETIMEFORMAT", _) if value == MILLISECONDS || value.contains('%') => {
                self.datetime_format = Some(value.to_owned());
            }
            ("DATETIMEFORMAT", _) => return Err(format!("expected a format such as '%d.%m.%Y', or '{MILLISECONDS}'")),
            ("DATEFORMAT", Direction::From) if value.contains('%') => self.date_format = Some(value.to_owned()),
            ("DATEFORMAT", Direction::From) => return Err("expected a format such as '%d.%m.%Y'".to_owned()),
            ("DECIMALSEP", _) => self.decimal_separator = Some(number_separator(value)?),
            ("THOUSANDSSEP", _) if value.is_empty() => self.thousands_separator = None,
            ("THOUSANDSSEP", Direction::From) => self.thousands_separator = Some(number_separator(value)?),
            ("BOOLSTYLE", _) => self.booleans = Some(booleans(value)?),
            ("ESCAPEFORMULAS", _) => self.escapes_formulas = flag(value)?,
            ("MAXATTEMPTS", _) => self.attempts_max = number(value, 1..=1000)? as u32,
            ("MAXREQUESTS", _) => self.requests_max = number(value, 1..=1024)? as usize,
            ("REPORTFREQUENCY", _) => self.report_interval = Some(seconds(value)?),
            ("PAGETIMEOUT" | "REQUESTTIMEOUT", _) => self.timeout = Some(seconds(value)?),
            ("PAGESIZE", Direction::To) => self.page_rows = number(value, 1..=1_000_000)? as u32,
            ("BEGINTOKEN", Direction::To) => self.begin_token = Some(number(value, i64::MIN..=i64::MAX)?),
            ("ENDTOKEN", Direction::To) => self.end_token = Some(number(value, i64::MIN..=i64::MAX)?),
            ("BLOBFORMAT", Direction::From) => match value.to_ascii_lowercase().as_str() {
                "hex" => self.is_base64 = Some(false),
                "base64" => self.is_base64 = Some(true),
                _ => return Err("expected 'hex' or 'base64'".to_owned()),
            },
            ("TRIM", Direction::From) => self.trim = Some(flag(value)?),
            ("SKIPROWS", Direction::From) => self.skipped_rows = limit(value)?.unwrap_or(0),
            ("SKIPCOLS", Direction::From) => {
                self.skipped_columns = value.split_terminator(',').map(|name| name.trim().to_owned()).collect();
            }
            ("MAXROWS", Direction::From) => self.rows_max = limit(value)?,
            ("TTL", Direction::From) => self.ttl = limit(value)?,
            ("ERRFILE", Direction::From) => self.error_file = Some(value.to_owned()),
            ("MAXPARSEERRORS", Direction::From) => self.parse_errors_max = limit(value)?,
            ("MAXINSERTERRORS", Direction::From) => self.insert_errors_max = limit(value)?,
            ("INGESTRATE", Direction::From) => self.rows_per_second = Some(number(value, 1..=1 << 30)? as u64),
            ("MAXBATCHSIZE", Direction::From) => self.batch_rows = number(value, 1..=4096)? as usize,
            _ if IGNORED.contains(&name) => note(&format!("{name} has no effect in this shell")),
            (_, Direction::To) => return Err("COPY TO has no such option; HELP COPY lists them".to_owned()),
            (_, Direction::From) => return Err("COPY FROM has no such option; HELP COPY lists them".to_owned()),
        }
        Ok(())
    }

    fn set_encoding(&mut self, name: &str, direction: Direction) -> Result<(), String> {
        self.writes_bom = name.eq_ignore_ascii_case("utf-8-sig");
        // `encoding_rs` takes these names for windows-1252.
        self.is_ascii = ["ascii", "us-ascii", "ansi_x3.4-1968"].contains(&name.trim().to_ascii_lowercase().as_str());
        // Python, whose names cqlsh takes, writes `latin-1`.
        let find = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
        let found = if self.writes_bom || self.is_ascii {
            Some(UTF_8)
        } else {
            find(name).or_else(|| find(&name.replace('-', "")))
        };
        let encoding = found.ok_or("expected an encoding such as 'utf-8', 'windows-1252' or 'shift_jis'")?;
        if direction == Direction::To && encoding.output_encoding() != encoding {
            return Err("this encoding can only be read; for Excel, use 'utf-8-sig'".to_owned());
        }
        self.encoding = Some(encoding);
        Ok(())
    }
}

fn flag(value: &str) -> Result<bool, String> {
    value.to_ascii_lowercase().parse().map_err(|_| "expected true or false".to_owned())
}

fn symbol(value: &str) -> Result<u8, String> {
    match value.as_bytes() {
        b"\\t" => Ok(b'\t'),
        b"\\\\" => Ok(b'\\'),
        [byte] if !byte.is_ascii_alphanumeric() && !b"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII symbol, or '\\t' for a tab".to_owned()),
    }
}

fn number_separator(value: &str) -> Result<char, String> {
    let separator = value.parse::<char>().ok().filter(|c| !c.is_alphanumeric() && !"+-".contains(*c));
    separator.ok_or_else(|| "expected one character that is no part of a number".to_owned())
}

fn booleans(value: &str) -> Result<(String, String), String> {
    let words: Vec<&str> = value.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    match words[..] {
        [yes, no] if !yes.eq_ignore_ascii_case(no) => Ok((yes.to_owned(), no.to_owned())),
        _ => Err("expected two different words, such as 'yes,no'".to_owned()),
    }
}

fn number(value: &str, range: RangeInclusive<i64>) -> Result<i64, String> {
    let number = value.parse::<i64>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("expected a whole number from {} to {}", range.start(), range.end()))
}

/// As in cqlsh, -1 means that there is none.
fn limit(value: &str) -> Result<Option<u64>, String> {
    Ok(u64::try_from(number(value, -1..=i64::MAX)?).ok())
}

fn seconds(value: &str) -> Result<Duration, String> {
    let seconds = value.parse::<f64>().ok().filter(|seconds| (0.001..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or_else(|| "expected 0.001 to 86400 seconds".to_owned())
}
