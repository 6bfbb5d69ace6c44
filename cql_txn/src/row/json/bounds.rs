//! Turns the bounds of a range tombstone back into clustering values.
//!
//! A bound is the ordered bytes of some values, which is before all rows that have them, or the successor of those bytes,
//! which is after those rows.

use super::{put_columns, take_clustering};
use cql_schema::Column;
use cql_value::encoding::Reader;

/// More than the 0xff bytes at the end of the ordered form of any usual value. A longer run is tried afterwards.
const PADDING: usize = 64;

/// No clustering key is longer.
const PADDING_MAX: usize = 2 << 16;

enum Bound {
    Before(Vec<Vec<u8>>),
    After(Vec<Vec<u8>>),
}

fn ordered(columns: &[Column], values: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (column, value) in columns.iter().zip(values) {
        column.ty.put_ordered(&mut bytes, value, column.descending);
    }
    bytes
}

fn decode(columns: &[Column], bytes: &[u8]) -> Option<Bound> {
    let is_valid = |values: &Vec<Vec<u8>>| columns.iter().zip(values).all(|(of, value)| of.ty.check(value).is_ok());
    let exact = take_clustering(columns, &mut Reader(bytes)).filter(is_valid);
    let Some(values) = exact.filter(|values| ordered(columns, values) == bytes) else {
        return preceding_values(columns, bytes).map(Bound::After);
    };
    // The successor of NaN or of an infinity is another NaN, which a consumer would take for the usual one.
    let is_ambiguous = |values: &[Vec<u8>]| {
        columns.iter().zip(values).next_back().is_some_and(|(column, value)| column.ty.ends_with_unusual_nan(value))
    };
    if is_ambiguous(&values)
        && let Some(preceding) = preceding_values(columns, bytes)
        && !is_ambiguous(&preceding)
    {
        return Some(Bound::After(preceding));
    }
    Some(Bound::Before(values))
}

/// The values whose ordered form has the successor `bytes`.
fn preceding_values(columns: &[Column], bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    // The successor has lost the 0xff bytes at the end, and has raised the byte before them.
    let (last, head) = bytes.split_last()?;
    let predecessor = [head, &[last.checked_sub(1)?]].concat();
    [PADDING, PADDING_MAX].into_iter().find_map(|padding| {
        let padded = [&predecessor[..], &vec![0xff; padding]].concat();
        let mut from = Reader(&padded);
        let mut values = Vec::new();
        for column in columns {
            if from.0.len() <= padding {
                break;
            }
            values.push(column.ty.take_ordered(&mut from, column.descending)?);
        }
        Some(values)
    })
}

/// Appends the members `from` and `to` for the rows from `start` (inclusive) to `end` (exclusive).
pub(super) fn put(out: &mut String, columns: &[Column], start: &[u8], end: Option<&[u8]>) -> Option<()> {
    // A range without a lower bound starts just after the static row.
    let start = Some(start).filter(|start| !matches!(start, [] | [0]));
    for (name, bytes, is_start) in [("from", start, true), ("to", end, false)] {
        super::put_name(out, name);
        let Some(bytes) = bytes else {
            out.push_str("null");
            continue;
        };
        let (values, is_inclusive) = match decode(columns, bytes) {
            Some(Bound::Before(values)) => (values, is_start),
            Some(Bound::After(values)) => (values, !is_start),
            // Only the static row precedes this end.
            None if bytes == [0] => (Vec::new(), false),
            None => return None,
        };
        out.push_str("{\"key\":{");
        put_columns(out, columns, &values);
        out.push_str(if is_inclusive { "},\"inclusive\":true}" } else { "},\"inclusive\":false}" });
    }
    Some(())
}
