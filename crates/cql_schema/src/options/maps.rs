//! Table options whose value is a map of sub-options.
//!
//! Spellings that only older Cassandra versions accept are valid too, because deployed schemas contain them.

use super::{Setting, one_of, wrong_type, wrong_value};
use cql_syntax::parser::parse_option_map;
use cql_value::error::{At, Error};
use std::collections::BTreeMap;

type Entries = BTreeMap<String, String>;

/// The valid values of a sub-option.
#[derive(Clone, Copy)]
enum Rule {
    Any,
    IntFrom(i64),
    NonNegative,
    PowerOfTwo,
    OneOf(&'static [&'static str]),
}

type Rules = &'static [(&'static str, Rule)];

const BOOLEAN: Rule = Rule::OneOf(&["true", "false"]);
const RESOLUTION: Rule = Rule::OneOf(&["SECONDS", "MILLISECONDS", "MICROSECONDS", "NANOSECONDS"]);

const COMPACTION: Rules = &[
    ("class", Rule::Any),
    ("enabled", BOOLEAN),
    ("log_all", BOOLEAN),
    ("max_threshold", Rule::IntFrom(2)),
    ("min_threshold", Rule::IntFrom(2)),
    ("only_purge_repaired_tombstones", BOOLEAN),
    ("provide_overlapping_tombstones", Rule::OneOf(&["NONE", "ROW", "CELL"])),
    ("tombstone_compaction_interval", Rule::IntFrom(0)),
    ("tombstone_threshold", Rule::NonNegative),
    ("unchecked_tombstone_compaction", BOOLEAN),
];

const SIZE_TIERED: Rules =
    &[("bucket_high", Rule::NonNegative), ("bucket_low", Rule::NonNegative), ("min_sstable_size", Rule::IntFrom(0))];

const LEVELED: Rules =
    &[("fanout_size", Rule::IntFrom(1)), ("single_sstable_uplevel", BOOLEAN), ("sstable_size_in_mb", Rule::IntFrom(1))];

const EXPIRY: Rules =
    &[("expired_sstable_check_frequency_seconds", Rule::IntFrom(0)), ("unsafe_aggressive_sstable_expiration", BOOLEAN)];

const TIME_WINDOW: Rules = &[
    ("compaction_window_size", Rule::IntFrom(1)),
    ("compaction_window_unit", Rule::OneOf(&["MINUTES", "HOURS", "DAYS"])),
    ("timestamp_resolution", RESOLUTION),
];

const DATE_TIERED: Rules = &[
    ("base_time_seconds", Rule::IntFrom(1)),
    ("max_sstable_age_days", Rule::NonNegative),
    ("max_window_size_seconds", Rule::IntFrom(0)),
    ("timestamp_resolution", RESOLUTION),
];

const UNIFIED: Rules = &[
    ("base_shard_count", Rule::IntFrom(1)),
    ("flush_size_override", Rule::Any),
    ("max_sstables_to_compact", Rule::Any),
    ("min_sstable_size", Rule::Any),
    ("overlap_inclusion_method", Rule::OneOf(&["NONE", "SINGLE", "TRANSITIVE"])),
    ("parallelize_output_shards", BOOLEAN),
    ("scaling_parameters", Rule::Any),
    ("sstable_growth", Rule::Any),
    ("target_sstable_size", Rule::Any),
];

const STRATEGIES: &[(&str, &[Rules])] = &[
    ("SizeTieredCompactionStrategy", &[COMPACTION, SIZE_TIERED]),
    ("LeveledCompactionStrategy", &[COMPACTION, SIZE_TIERED, LEVELED]),
    ("TimeWindowCompactionStrategy", &[COMPACTION, SIZE_TIERED, EXPIRY, TIME_WINDOW]),
    ("DateTieredCompactionStrategy", &[COMPACTION, SIZE_TIERED, EXPIRY, DATE_TIERED]),
    ("UnifiedCompactionStrategy", &[COMPACTION, EXPIRY, UNIFIED]),
];

const COMPRESSION: Rules = &[
    ("chunk_length_in_kb", Rule::PowerOfTwo),
    ("class", Rule::Any),
    ("crc_check_chance", Rule::NonNegative),
    ("enabled", BOOLEAN),
    ("min_compress_ratio", Rule::NonNegative),
];

const LZ4: Rules =
    &[("lz4_compressor_type", Rule::OneOf(&["fast", "high"])), ("lz4_high_compressor_level", Rule::IntFrom(1))];

const ZSTD: Rules = &[("compression_level", Rule::IntFrom(-131_072))];

const COMPRESSORS: &[(&str, &[Rules])] = &[
    ("LZ4Compressor", &[COMPRESSION, LZ4]),
    ("SnappyCompressor", &[COMPRESSION]),
    ("DeflateCompressor", &[COMPRESSION]),
    ("NoopCompressor", &[COMPRESSION]),
    ("ZstdCompressor", &[COMPRESSION, ZSTD]),
    ("ZstdDictionaryCompressor", &[COMPRESSION, ZSTD]),
];

/// The sub-options of `compression` that have an older name.
const RENAMED_COMPRESSION: [(&str, &str); 2] =
    [("sstable_compression", "class"), ("chunk_length_kb", "chunk_length_in_kb")];

/// The greatest valid value of the sub-options of `compression` that have one.
const COMPRESSION_MAXIMA: [(&str, f64); 4] = [
    ("chunk_length_in_kb", 1_048_576.0),
    ("chunk_length_kb", 1_048_576.0),
    ("compression_level", 22.0),
    ("lz4_high_compressor_level", 17.0),
];

pub(super) fn caching(text: &str) -> Result<Setting, Error> {
    let mut entries = entries(text)?;
    check(&entries, &[&[("keys", Rule::OneOf(&["ALL", "NONE"])), ("rows_per_partition", Rule::Any)]])?;
    set_defaults(&mut entries, &[("keys", "NONE"), ("rows_per_partition", "NONE")]);
    entries.values_mut().for_each(|value| value.make_ascii_uppercase());
    let rows = &entries["rows_per_partition"];
    if rows != "ALL" && rows != "NONE" && rows.parse::<u32>().is_err() {
        return Err(wrong_value("ALL, NONE or a number of rows for rows_per_partition", rows));
    }
    Ok(Setting::Map(entries))
}

pub(super) fn compaction(text: &str) -> Result<Setting, Error> {
    let mut entries = entries(text)?;
    check_class(&mut entries, "org.apache.cassandra.db.compaction.", STRATEGIES)?;
    set_defaults(&mut entries, &[("max_threshold", "32"), ("min_threshold", "4")]);
    let (min, max) = (&entries["min_threshold"], &entries["max_threshold"]);
    if min.parse::<i64>().ok() > max.parse().ok() {
        return Err(wrong_value(&format!("a min_threshold of at most max_threshold ({max})"), min));
    }
    Ok(Setting::Map(entries))
}

pub(super) fn compression(text: &str) -> Result<Setting, Error> {
    let mut entries = entries(text)?;
    for (old, new) in RENAMED_COMPRESSION {
        if let Some(value) = entries.remove(old) {
            entries.entry(new.to_owned()).or_insert(value);
        }
    }
    let has = |name: &str, value: &str| entries.get(name).is_some_and(|given| given.eq_ignore_ascii_case(value));
    if entries.is_empty() || has("enabled", "false") || has("class", "") {
        return Ok(Setting::Map([("enabled".to_owned(), "false".to_owned())].into()));
    }
    check_class(&mut entries, "org.apache.cassandra.io.compress.", COMPRESSORS)?;
    entries.remove("enabled");
    set_defaults(&mut entries, &[("chunk_length_in_kb", "16")]);
    Ok(Setting::Map(entries))
}

/// How the sub-options of `compression` contradict each other or ask for the impossible, if they do.
pub(super) fn compression_contradiction(text: &str) -> Option<String> {
    let entries = entries(text).ok()?;
    if parse_option_map(text)?.len() > entries.len() {
        return Some("a sub-option is given twice".to_owned());
    }
    for (old, new) in RENAMED_COMPRESSION {
        if entries.contains_key(old) && entries.contains_key(new) {
            return Some(format!("{old} is the old name of {new}; give only one of them"));
        }
    }
    let is_disabled = entries.get("enabled").is_some_and(|value| value.eq_ignore_ascii_case("false"));
    if is_disabled && let Some(other) = entries.keys().find(|name| *name != "enabled") {
        return Some(format!("'enabled': 'false' allows no other sub-option; remove {other:.100}"));
    }
    if entries.get("class").is_some_and(String::is_empty) {
        return Some("class is empty; write {'enabled': 'false'} to turn compression off".to_owned());
    }
    let number = |name: &str| entries.get(name).and_then(|value| value.parse::<f64>().ok());
    if number("min_compress_ratio").is_some_and(|ratio| ratio > 0.0 && ratio < 1.0) {
        return Some("min_compress_ratio must be 0 or at least 1".to_owned());
    }
    let (name, most) =
        COMPRESSION_MAXIMA.iter().find(|(name, most)| number(name).is_some_and(|value| value > *most))?;
    Some(format!("{name} must be at most {most}"))
}

/// Cassandra accepts any map here and discards it: only server plug-ins can set extensions.
pub(super) fn extensions(text: &str) -> Result<Setting, Error> {
    entries(text).map(|_| Setting::Map(Entries::new()))
}

pub(super) fn fast_path(text: &str) -> Result<Setting, Error> {
    let Ok(entries) = entries(text) else { return one_of(text, &["keyspace", "simple", "up"]) };
    check(&entries, &[&[("size", Rule::IntFrom(1)), ("dcs", Rule::Any)]])?;
    Ok(Setting::Map(entries))
}

pub(super) fn auto_repair(text: &str) -> Result<Setting, Error> {
    const RULES: Rules = &[
        ("full_enabled", BOOLEAN),
        ("incremental_enabled", BOOLEAN),
        ("preview_repaired_enabled", BOOLEAN),
        ("priority", Rule::IntFrom(0)),
    ];
    let entries = entries(text)?;
    check(&entries, &[RULES])?;
    Ok(Setting::Map(entries))
}

fn entries(text: &str) -> Result<Entries, Error> {
    parse_option_map(text).map(Entries::from_iter).ok_or_else(|| wrong_type("a map", text))
}

fn set_defaults(entries: &mut Entries, defaults: &[(&str, &str)]) {
    for (name, value) in defaults {
        entries.entry((*name).to_owned()).or_insert_with(|| (*value).to_owned());
    }
}

/// Expands `class` to its full name and checks the sub-options that the class takes.
///
/// A class from another package is a plug-in with unknown sub-options, and is accepted as written.
fn check_class(entries: &mut Entries, package: &str, classes: &[(&str, &[Rules])]) -> Result<(), Error> {
    let class = entries.get_mut("class").ok_or_else(|| Error::config(At::NOWHERE, "sub-option class is missing"))?;
    let short = class.strip_prefix(package).unwrap_or(class);
    if short.contains('.') {
        return Ok(());
    }
    let Some((name, rules)) = classes.iter().find(|(name, _)| *name == short) else {
        let names: Vec<&str> = classes.iter().map(|(name, _)| *name).collect();
        return Err(wrong_value(&format!("one of the classes {}", names.join(", ")), class));
    };
    *class = format!("{package}{name}");
    check(entries, rules)
}

fn check(entries: &Entries, rules: &[Rules]) -> Result<(), Error> {
    for (name, value) in entries {
        let Some((_, rule)) = rules.iter().copied().flatten().find(|(known, _)| known == name) else {
            return Err(Error::config(At::NOWHERE, format!("unknown sub-option {name}")));
        };
        let expected = match *rule {
            Rule::IntFrom(min) if !value.parse().is_ok_and(|value: i64| value >= min) => {
                format!("an integer of at least {min}")
            }
            Rule::NonNegative if !value.parse().is_ok_and(|value: f64| value >= 0.0) => "a non-negative number".into(),
            Rule::PowerOfTwo if !value.parse().is_ok_and(u32::is_power_of_two) => "a power of two".into(),
            Rule::OneOf(choices) if one_of(value, choices).is_err() => choices.join(" or "),
            _ => continue,
        };
        return Err(wrong_value(&format!("{expected} for {name}"), value));
    }
    Ok(())
}
