//! Converts records to rows, and orders the rows that must not be written at the same time.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use client::Value;
use cql_schema::ColumnKind;
use cql_value::Type;

use super::dialect::Escaping;
use super::options::Options;
use super::reading::{Reading, Role, Slot};
use super::records::{Record, is_blank};
use super::target::Column;
use super::values;
use crate::escape::escape;

pub(super) struct Row {
    pub(super) record: Record,
    /// One for each column of the reading.
    pub(super) values: Vec<Value>,
}

/// The values of a record, or why it is refused.
pub(super) fn convert(record: &Record, reading: &Reading) -> Result<Vec<Value>, String> {
    let Reading { options, slots, .. } = reading;
    let dialect = options.dialect();
    let count = record.fields().len();
    let lacks_fields = slots.iter().skip(count).any(|slot| !matches!(slot, Slot::Unnamed));
    let is_ignored = |raw: &str| is_blank(raw) && reading.role != Role::Cqlsh;
    if lacks_fields || !record.fields().skip(slots.len()).all(is_ignored) {
        let malformed = record.fields().zip(1..).find_map(|(raw, number)| Some((number, dialect.read(raw).err()?)));
        return Err(match malformed {
            Some((number, reason)) => format!("field {number}: {reason}"),
            None => format!(
                "expected {} fields separated by {:?}, found {count}",
                slots.len(),
                char::from(dialect.delimiter)
            ),
        });
    }
    let mut values = Vec::with_capacity(slots.len());
    let mut null_key = None;
    for (position, (raw, slot)) in record.fields().zip(slots).enumerate() {
        // cqlsh removes the escapes before it looks for null.
        let is_null = raw == options.null() && !matches!(dialect.escaping, Escaping::Lenient(_));
        // A skipped field is checked too, because its open quote would hide the rows after it.
        let text = dialect
            .read(if is_null { "" } else { raw })
            .map_err(|reason| format!("field {}: {reason}", position + 1))?;
        let column = match slot {
            Slot::Column(column) => column,
            Slot::Unnamed if !is_blank(&text) => {
                return Err(format!(
                    "field {0} has a value, but no name in the header; SKIPCOLS = '{0}' ignores it",
                    position + 1
                ));
            }
            Slot::Skipped | Slot::Unnamed => continue,
        };
        let is_literal = dialect.is_quoted(raw) || dialect.escaping == Escaping::Postgres;
        let value = if is_null { Ok(None) } else { values::field(&column.ty, &text, is_literal, options) };
        let value = value.map_err(|reason| format!("column {}: {reason}", column.name))?;
        if value.is_none() && column.is_key() {
            null_key = Some(column);
        }
        values.push(value);
    }
    match null_key {
        Some(column) if !is_static_only(slots.iter().filter_map(Slot::column), &values) => {
            Err(format!("column {} is part of the primary key, and has no value", column.name))
        }
        _ => Ok(values),
    }
}

/// A row as it would be stored, on one line. Control characters and backslashes are escaped as in the shell's tables.
pub(super) fn describe<'a>(columns: impl Iterator<Item = &'a Column>, values: &[Value]) -> String {
    let cell = |(column, value): (&Column, &Value)| {
        let literal = crate::literal::literal(column.ty.unfrozen(), value.as_deref(), &Options::default());
        format!("{} = {}", column.name, escape(&literal.unwrap_or_else(|reason| reason)))
    };
    columns.zip(values).map(cell).collect::<Vec<_>>().join(", ")
}

/// Whether the values stand for a partition that has static values and no rows.
pub(super) fn is_static_only<'a>(columns: impl IntoIterator<Item = &'a Column>, values: &[Value]) -> bool {
    let mut has_static = false;
    for (column, value) in columns.into_iter().zip(values) {
        if column.kind == ColumnKind::Static {
            has_static |= value.is_some();
        } else if value.is_some() != column.is_of_partition() {
            return false;
        }
    }
    has_static
}

/// Divides rows into rounds that are written one after another, so that the last line wins where two write the same
/// cell. The rows of one round may be written in any order. A collision of two keys' hashes only adds a round.
pub(super) fn into_rounds(rows: Vec<Row>, columns: &[Column]) -> Vec<Vec<Row>> {
    let statics = || columns.iter().filter(|column| column.kind == ColumnKind::Static);
    let has_statics = statics().next().is_some();
    // Two concurrent writes of the same list or counter would add up.
    let do_statics_add_up = statics().any(|column| matches!(column.ty, Type::List(_) | Type::Counter));
    let mut rounds: Vec<Vec<Row>> = Vec::new();
    let mut next_round_of_key: HashMap<u64, usize> = HashMap::with_capacity(rows.len());
    let mut last_of_partition: HashMap<u64, (usize, u64)> = HashMap::new();
    for row in rows {
        let next_round = next_round_of_key.entry(hash(&row, columns, Column::is_key)).or_default();
        let mut round = *next_round;
        if has_statics {
            let partition = hash(&row, columns, |column| column.kind == ColumnKind::PartitionKey);
            let shared = hash(&row, columns, Column::is_of_partition);
            if let Some(&(last_round, last_shared)) = last_of_partition.get(&partition) {
                round = round.max(last_round + usize::from(do_statics_add_up || shared != last_shared));
            }
            last_of_partition.insert(partition, (round, shared));
        }
        *next_round = round + 1;
        if round == rounds.len() {
            rounds.push(Vec::new());
        }
        rounds[round].push(row);
    }
    rounds
}

/// Sorts a round by token, so that each batch concerns few replicas and few of their workers.
pub(super) fn sort_by_token(round: &mut [Row], columns: &[Column], partition_key: &[String]) {
    let positions: Vec<usize> =
        partition_key.iter().filter_map(|name| columns.iter().position(|column| column.name == *name)).collect();
    round.sort_by_cached_key(|row| (is_static_only(columns, &row.values), token(row, &positions)));
}

fn token(row: &Row, positions: &[usize]) -> i64 {
    let mut composite = Vec::new();
    for position in positions {
        let part = row.values[*position].as_deref().unwrap_or_default();
        if positions.len() == 1 {
            return protocol::murmur3(part);
        }
        composite.extend_from_slice(&(part.len() as u16).to_be_bytes());
        composite.extend_from_slice(part);
        composite.push(0);
    }
    protocol::murmur3(&composite)
}

fn hash(row: &Row, columns: &[Column], is_included: fn(&Column) -> bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (column, value) in columns.iter().zip(&row.values) {
        if is_included(column) {
            value.hash(&mut hasher);
        }
    }
    hasher.finish()
}
