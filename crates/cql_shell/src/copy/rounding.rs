//! Refuses files in which different keys become equal, because a key column has fewer digits than the file.

use std::hash::{DefaultHasher, Hash, Hasher};

use cql_value::Type;

use super::input::Input;
use super::nested::holds;
use super::reading::Reading;
use super::records::Record;
use super::rows;
use super::target::Column;

/// The most rows whose keys are compared. They take 512 MiB.
const ROWS_MAX: usize = 32 << 20;
/// The decimal digits that a `float` and a `double` always keep.
const FLOAT_DIGITS: usize = 6;
const DOUBLE_DIGITS: usize = 15;

/// A file of the statement, its reading, and the number of rows in the files before it.
pub(super) type File<'a> = (&'a Input, Reading, u64);

/// A row's key, as the digests of the stored key and of the texts that have lost digits in it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    stored: u64,
    rounded: u32,
    /// The position among the rows of all files.
    row: u32,
}

pub(super) fn refuse_merged_keys(files: &[File<'_>]) -> Result<(), String> {
    let may_round = |column: &Column| {
        column.is_key()
            && [Type::Timestamp, Type::Date, Type::Float, Type::Double].iter().any(|ty| holds(&column.ty, ty))
    };
    if !files.iter().any(|(_, reading, _)| reading.columns().any(may_round)) {
        return Ok(());
    }
    let mut first_rounded = None;
    visit_records(files, |_, reading, record| {
        first_rounded = rounded_fields(reading, record).next().map(|(column, _)| column.clone());
        first_rounded.is_none()
    })?;
    let Some(Column { name, ty, .. }) = first_rounded else { return Ok(()) };
    let cause = format!("the {} of the key column {name} has fewer digits than the file", ty.cql_name());
    let mut keys = Vec::new();
    let mut row = 0;
    visit_records(files, |_, reading, record| {
        keys.extend(key_of(reading, record, row));
        row += 1;
        (row as usize) <= ROWS_MAX
    })?;
    if row as usize > ROWS_MAX {
        return Err(format!(
            "{cause}, and the keys of over {ROWS_MAX} rows cannot be compared; round them in the file"
        ));
    }
    keys.sort_unstable();
    let merged = keys.windows(2).filter(|pair| pair[0].stored == pair[1].stored && pair[0].rounded != pair[1].rounded);
    let Some(pair) = merged.min_by_key(|pair| pair[0].row.max(pair[1].row)) else { return Ok(()) };
    let mut places = Vec::new();
    row = 0;
    visit_records(files, |input, _, record| {
        if pair.iter().any(|key| key.row == row) {
            places.push(format!("line {} of {}", record.line, input.path.display()));
        }
        row += 1;
        places.len() < pair.len()
    })?;
    Err(format!(
        "{} have different keys that would become equal, because {cause}; add a column to the primary key, or give {name} \
         another type",
        places.join(" and ")
    ))
}

/// Calls `visit` with each record until it returns false.
fn visit_records(files: &[File<'_>], mut visit: impl FnMut(&Input, &Reading, &Record) -> bool) -> Result<(), String> {
    for (input, reading, rows_before) in files {
        let mut rows = reading.rows(input, *rows_before)?;
        while let Some(record) = rows.read()? {
            if !visit(input, reading, &record) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// `None` if the load refuses the record.
fn key_of(reading: &Reading, record: &Record, row: u32) -> Option<Key> {
    let values = rows::convert(record, reading).ok()?;
    // The files may have their columns in different orders, so the digests of the columns are added.
    let stored = reading.columns().zip(&values).filter(|(column, _)| column.is_key());
    let stored = stored.map(|(column, value)| digest((&column.name, value))).fold(0, u64::wrapping_add);
    let rounded = rounded_fields(reading, record).map(|(column, raw)| digest((&column.name, raw)));
    Some(Key { stored, rounded: rounded.fold(0, u64::wrapping_add) as u32, row })
}

fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The fields of the key that may have more digits than their columns.
fn rounded_fields<'a>(reading: &'a Reading, record: &'a Record) -> impl Iterator<Item = (&'a Column, &'a str)> {
    let fields = reading.slots.iter().zip(record.fields()).filter_map(|(slot, raw)| Some((slot.column()?, raw)));
    fields.filter(|(column, raw)| column.is_key() && may_lose_digits(&column.ty, raw))
}

fn may_lose_digits(ty: &Type, text: &str) -> bool {
    let digits = || text.bytes().filter(u8::is_ascii_digit).count();
    holds(ty, &Type::Timestamp) && has_microseconds(text)
        || holds(ty, &Type::Date) && text.contains(':')
        || holds(ty, &Type::Float) && digits() > FLOAT_DIGITS
        || holds(ty, &Type::Double) && digits() > DOUBLE_DIGITS
}

fn has_microseconds(text: &str) -> bool {
    // The points of 31.12.2024 start no fraction.
    let time = match text.split_once(':') {
        Some((_, time)) => time,
        None if text.matches('.').count() == 1 => text,
        None => return false,
    };
    let has_more = |fraction: &str| fraction.bytes().take_while(u8::is_ascii_digit).skip(3).any(|digit| digit != b'0');
    time.split(['.', ',']).skip(1).any(has_more)
}
