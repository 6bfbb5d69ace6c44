//! Table options: their names, defaults and valid values.
//!
//! The schema stores each option as the text that the statement gave. Values are parsed and normalized on read, so
//! tables created before options were validated need no migration. Only those named by a constant change behaviour; the
//! other options tune Cassandra's storage engine and are kept so that existing schemas load and can be read back.

mod maps;

use super::{Storage, Table};
use cql_syntax::ast::OptionValue;
use cql_value::error::{At, Error};
use cql_value::quote_text;
use protocol::ClusterVersion;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

pub(crate) const DEFAULT_TTL: &str = "default_time_to_live";

pub(super) const GC_GRACE: &str = "gc_grace_seconds";

pub(super) const GC_GRACE_DEFAULT: &str = "864000";

/// The table option that makes a transactional table keep its tombstones.
pub(crate) const KEEP_DELETIONS: &str = "keep_deletions";
const AUTO_SNAPSHOT: &str = "allow_auto_snapshot";

/// `accordd import` refuses to write to a table that has it.
pub(crate) const IMPORT_FINISHED: &str = "import_finished";

/// Whether an overflow or arithmetic on null is an error.
pub(crate) const STRICT: &str = "strict";

/// How a table that is not transactional stores `strict = true`, which the rules of stored DDL refuse for it.
pub(crate) const STRICT_BY_DEFAULT: &str = "default";

/// How old a SELECT at LOCAL_ONE or LOCAL_QUORUM may be, or `off`.
pub(crate) const LOCAL_READS: &str = "local_reads";

/// The longest TTL in seconds: 20 years.
const TTL_MAX: i32 = 630_720_000;

/// The value of a table option, normalized as Cassandra reports it.
#[derive(Clone, PartialEq, Debug)]
pub enum Setting {
    /// A `boolean`.
    Boolean(bool),
    /// An `int`.
    Int(i32),
    /// A `double`.
    Double(f64),
    /// A `text`.
    Text(String),
    /// A `uuid`.
    Uuid([u8; 16]),
    /// Sub-options by name.
    Map(BTreeMap<String, String>),
}

/// Writes the value as a CQL literal.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Double(value) => write!(f, "{value:?}"),
            Self::Text(value) => f.write_str(&quote_text(value)),
            Self::Uuid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                write!(f, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
            Self::Map(entries) => OptionValue::Map(entries.clone().into_iter().collect()).fmt(f),
        }
    }
}

type Parse = fn(&str) -> Result<Setting, Error>;

/// The name, default and parser of every option, in the order of Cassandra's DESCRIBE.
const OPTIONS: &[(&str, Option<&str>, Parse)] = &[
    ("id", None, uuid),
    ("additional_write_policy", Some("99p"), retry_policy),
    (AUTO_SNAPSHOT, Some("true"), boolean),
    ("bloom_filter_fp_chance", Some("0.01"), |text| double(text, 0.000_067_1..=1.0)),
    ("caching", Some("{'keys': 'ALL'}"), maps::caching),
    ("cdc", Some("false"), boolean),
    ("comment", Some(""), |text| Ok(Setting::Text(text.to_owned()))),
    ("compaction", Some("{'class': 'SizeTieredCompactionStrategy'}"), maps::compaction),
    ("compression", Some("{'class': 'LZ4Compressor'}"), maps::compression),
    // These are the memtable configurations that Cassandra's sample configuration file defines.
    ("memtable", Some("default"), |text| one_of(text, &["default", "skiplist", "trie"])),
    ("crc_check_chance", Some("1.0"), |text| double(text, 0.0..=1.0)),
    ("fast_path", Some("keyspace"), maps::fast_path),
    (DEFAULT_TTL, Some("0"), |text| int(text, 0..=TTL_MAX)),
    ("extensions", Some("{}"), maps::extensions),
    (GC_GRACE, Some(GC_GRACE_DEFAULT), |text| int(text, 0..=i32::MAX)),
    ("incremental_backups", Some("true"), boolean),
    ("max_index_interval", Some("2048"), |text| int(text, 1..=i32::MAX)),
    ("memtable_flush_period_in_ms", Some("0"), |text| int(text, 0..=i32::MAX)),
    ("min_index_interval", Some("128"), |text| int(text, 1..=i32::MAX)),
    ("read_repair", Some("BLOCKING"), |text| one_of(text, &["BLOCKING", "NONE"])),
    ("speculative_retry", Some("99p"), retry_policy),
    ("auto_repair", None, maps::auto_repair),
    (KEEP_DELETIONS, None, boolean),
    (IMPORT_FINISHED, None, boolean),
    (crate::feed::ROW_IMAGES, None, boolean),
    (STRICT, None, |text| boolean(if text == STRICT_BY_DEFAULT { "true" } else { text })),
    (LOCAL_READS, None, staleness),
];

impl Setting {
    /// The options of a table that sets none.
    pub fn defaults() -> Vec<(&'static str, Self)> {
        settings(&BTreeMap::new())
    }
}

impl Table {
    /// Every option except `transactional_mode`. An option that is unset, or whose stored text is invalid, has its default.
    /// So has a `cdc` that an earlier release has stored for a table without a feed, which a copy could not have.
    pub fn settings(&self) -> Vec<(&'static str, Setting)> {
        let mut options = self.options.clone();
        if !self.can_have_feed() {
            options.remove(crate::feed::CDC);
        }
        settings(&options)
    }

    /// Whether its rows may stay after a DROP or TRUNCATE.
    pub(crate) fn allows_auto_snapshot(&self) -> bool {
        self.options.get(AUTO_SNAPSHOT).and_then(|text| parse_boolean(text)) != Some(false)
    }

    /// Whether transactions retain the deletions without USING TIMESTAMP too. Counters have no timestamps to lose by.
    pub fn keeps_deletions(&self) -> bool {
        let is_set = self.options.get(KEEP_DELETIONS).and_then(|text| parse_boolean(text)) == Some(true);
        is_set && self.storage() == Storage::Accord && !self.has_counters()
    }

    /// The milliseconds by which a SELECT at a local consistency level may be stale, if the table allows that.
    pub fn local_reads(&self) -> Option<u32> {
        cql_value::Duration::parse_staleness(self.options.get(LOCAL_READS)?)
    }

    /// Whether a statement fails where a number overflows, or where it would write the result of arithmetic on null.
    /// From cluster version 7 on, that holds for every table without `strict = false`.
    pub fn is_strict_at(&self, version: ClusterVersion) -> bool {
        self.options.get(STRICT).and_then(|text| parse_boolean(text)).unwrap_or(version >= ClusterVersion::V7)
    }

    /// Whether the table stores `strict = true`.
    pub fn says_strict(&self) -> bool {
        asks_for_strictness(&self.options)
    }
}

/// Whether `options` set `strict = true`.
pub(crate) fn asks_for_strictness(options: &BTreeMap<String, String>) -> bool {
    options.get(STRICT).and_then(|text| parse_boolean(text)) == Some(true)
}

pub(crate) fn settings(stored: &BTreeMap<String, String>) -> Vec<(&'static str, Setting)> {
    let setting = |(name, default, parse): &(&'static str, Option<&str>, Parse)| {
        let given = stored.get(*name).and_then(|text| parse(text).ok());
        Some((*name, given.or_else(|| parse((*default)?).ok())?))
    };
    OPTIONS.iter().filter_map(setting).collect()
}

pub(crate) fn is_known(name: &str) -> bool {
    OPTIONS.iter().any(|(known, ..)| *known == name)
}

/// Parses the value of option `name`.
///
/// *Errors*: Syntax for a value of the wrong type and Config for one out of range, as in Cassandra.
pub(crate) fn parse(name: &str, text: &str) -> Result<Setting, Error> {
    let Some((.., parse)) = OPTIONS.iter().find(|(known, ..)| *known == name) else {
        return Err(Error::syntax(At::NOWHERE, format!("unknown table option {name}")));
    };
    parse(text).map_err(|error| of_option(name, error))
}

/// The warning for a value of option `name` that [`parse`] accepts, although it contradicts itself.
pub(crate) fn contradiction(name: &str, text: &str) -> Option<String> {
    if name != "compression" {
        return None;
    }
    let why = maps::compression_contradiction(text)?;
    Some(format!("table option {name} is stored, but Cassandra would refuse it: {why}"))
}

fn of_option(name: &str, error: Error) -> Error {
    Error { message: format!("table option {name}: {}", error.message), ..error }
}

fn wrong_type(expected: &str, text: &str) -> Error {
    Error::syntax(At::NOWHERE, format!("expected {expected}, got {text}"))
}

fn wrong_value(expected: &str, text: &str) -> Error {
    Error::config(At::NOWHERE, format!("expected {expected}, got {text}"))
}

/// Parses the spellings of a boolean that options accept.
pub(crate) fn parse_boolean(text: &str) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        "true" | "yes" | "1" => Some(true),
        "false" | "no" | "0" => Some(false),
        _ => None,
    }
}

fn boolean(text: &str) -> Result<Setting, Error> {
    parse_boolean(text).map(Setting::Boolean).ok_or_else(|| wrong_type("true or false", text))
}

fn staleness(text: &str) -> Result<Setting, Error> {
    if !text.eq_ignore_ascii_case("off") && cql_value::Duration::parse_staleness(text).is_none() {
        return Err(wrong_value("'off' or a time from '1ms' to '1h', such as '5s'", text));
    }
    Ok(Setting::Text(text.to_owned()))
}

fn int(text: &str, range: RangeInclusive<i32>) -> Result<Setting, Error> {
    within(text.parse().map_err(|_| wrong_type("a 32-bit integer", text))?, range).map(Setting::Int)
}

fn double(text: &str, range: RangeInclusive<f64>) -> Result<Setting, Error> {
    within(text.parse().map_err(|_| wrong_type("a number", text))?, range).map(Setting::Double)
}

fn within<T: PartialOrd + fmt::Display>(value: T, range: RangeInclusive<T>) -> Result<T, Error> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(wrong_value(&format!("a value from {} to {}", range.start(), range.end()), &value.to_string()))
}

fn one_of(text: &str, choices: &[&str]) -> Result<Setting, Error> {
    match choices.iter().find(|choice| choice.eq_ignore_ascii_case(text)) {
        Some(choice) => Ok(Setting::Text((*choice).to_owned())),
        None => Err(wrong_value(&choices.join(" or "), text)),
    }
}

fn uuid(text: &str) -> Result<Setting, Error> {
    let bytes = hex::decode(text.replace('-', "")).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.map(Setting::Uuid).ok_or_else(|| wrong_value("a uuid", text))
}

fn retry_policy(text: &str) -> Result<Setting, Error> {
    let percentile = |text: &str| {
        let value: f64 = text.strip_suffix("PERCENTILE").or(text.strip_suffix('P'))?.parse().ok()?;
        (value > 0.0 && value < 100.0).then(|| format!("{value}p"))
    };
    let delay = |text: &str| {
        let value: f64 = text.strip_suffix("MS")?.parse().ok()?;
        (value >= 0.0 && value.is_finite()).then(|| format!("{}ms", value.trunc()))
    };
    let hybrid = |text: &str| {
        let (function, arguments) = text.strip_suffix(')')?.split_once('(')?;
        let (first, second) = arguments.split_once(',').map(|(first, second)| (first.trim(), second.trim()))?;
        let (percentile, delay) = percentile(first).zip(delay(second)).or(percentile(second).zip(delay(first)))?;
        matches!(function, "MIN" | "MAX").then(|| format!("{function}({percentile},{delay})"))
    };
    let policy = match &*text.to_ascii_uppercase() {
        "NONE" | "NEVER" => Some("NEVER".to_owned()),
        "ALWAYS" => Some("ALWAYS".to_owned()),
        other => percentile(other).or_else(|| delay(other)).or_else(|| hybrid(other)),
    };
    let expected = "ALWAYS, NEVER, a percentile such as 99p, a delay such as 50ms, or MIN or MAX of both";
    policy.map(Setting::Text).ok_or_else(|| wrong_value(expected, text))
}
