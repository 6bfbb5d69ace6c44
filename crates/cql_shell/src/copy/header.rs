//! Finds a file's header, and decides which field belongs to which column.

use cql_value::Type;

use super::dialect::Dialect;
use super::options::Options;
use super::reading::{Reading, Slot};
use super::records::{Record, is_blank};
use super::rows;
use super::survey::Survey;
use super::target::{Column, Target, names};

/// The fields of a file without a header.
pub(super) struct Expected {
    pub(super) slots: Vec<Slot>,
    /// Whether the statement lists them.
    is_listed: bool,
}

impl Expected {
    pub(super) fn new(listed: &[String], target: &Target, options: &Options) -> Result<Self, String> {
        let all: Vec<String> = target.columns.iter().map(|column| column.name.clone()).collect();
        let mut slots = Vec::new();
        for name in if listed.is_empty() { &all[..] } else { listed } {
            slots.push(if is_skipped(name, options) {
                Slot::Skipped
            } else {
                Slot::Column(target.column(name)?.clone())
            });
        }
        let missing = names(target.columns.iter().filter(|column| column.is_key() && !holds(&slots, column)));
        if !missing.is_empty() {
            return Err(format!("COPY FROM needs the whole primary key, and lacks {missing}"));
        }
        Ok(Self { slots, is_listed: !listed.is_empty() })
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.slots.iter().filter_map(Slot::column)
    }

    /// The column of exactly this name, or else the only one of a similar name.
    fn find(&self, title: &str) -> Option<&Column> {
        let exact = self.columns().find(|column| column.name == title);
        let title = simplified(title);
        let mut similar = self.columns().filter(|column| simplified(&column.name) == title);
        exact.or_else(|| similar.next().filter(|_| similar.next().is_none()))
    }
}

impl Survey<'_> {
    /// How many columns the record names, if it could be a header.
    pub(super) fn named_columns(&self, record: &Record, dialect: Dialect) -> Option<usize> {
        let mut titles = titles(record, dialect);
        titles.retain(|title| !title.is_empty() && !is_skipped(title, self.options));
        let count = titles.iter().filter_map(|title| self.expected.find(title)).count();
        (count > 1 || count == 1 && titles.len().min(self.expected.slots.len()) == 1).then_some(count)
    }

    /// `reading` is the one that the file has without a header.
    pub(super) fn find_header(&self, mut reading: Reading, sample: &[Record]) -> Result<Reading, String> {
        let Some(first) = sample.first() else {
            reading.notes.push("the file is empty".to_owned());
            return Ok(reading);
        };
        let dialect = reading.options.dialect();
        let counts: Vec<_> = sample.iter().map(|record| self.named_columns(record, dialect)).collect();
        let most = counts.iter().copied().max().flatten();
        let is_skipped = |record: &Record| self.rows_before + record.line <= self.options.skipped_rows;
        let is_row = |record: &Record| rows::convert(record, &reading).is_ok();
        let width = |record: &Record| record.fields().filter(|raw| !is_blank(raw)).count();
        let position = match (self.options.header, counts.iter().position(|count| most.is_some() && *count == most)) {
            (Some(false), _) => return Ok(reading),
            (None, None) => {
                let after_first = first.line + first.text.lines().count() as u64;
                let stands_apart = sample.get(1).is_some_and(|second| second.line > after_first && width(second) > 1);
                if stands_apart && width(first) == 1 && !is_skipped(first) && is_row(first) {
                    let line = first.line;
                    return Err(format!(
                        "line {line} may be a title or a row; set SKIPROWS = {line} or HEADER = false"
                    ));
                }
                if !is_skipped(first) && titles(first, dialect).iter().any(|title| self.expected.find(title).is_some())
                {
                    reading
                        .notes
                        .push(format!("line {} is read as a row; if it is a header, set HEADER = true", first.line));
                }
                return Ok(reading);
            }
            // Only a title may precede a declared header.
            (Some(true), Some(position))
                if counts[0].is_none()
                    && width(first) < width(&sample[position])
                    && !sample[..position].iter().any(is_row) =>
            {
                position
            }
            (Some(true), _) => 0,
            (None, Some(position))
                if sample[..=position].iter().any(|record| !is_skipped(record) && is_row(record)) =>
            {
                // A number or a date is no name, so a row with one is no header that merely lacks a column.
                let has_values = reading.columns().any(|column| !matches!(column.ty, Type::Text | Type::Ascii));
                let as_header = self.assign(&titles(&sample[position], dialect), false, &mut Vec::new());
                if has_values && as_header.is_err() && is_row(&sample[position]) {
                    return Ok(reading);
                }
                let line = sample[position].line;
                return Err(format!("line {line} may be a header or a row; set HEADER = true or HEADER = false"));
            }
            (None, Some(position)) => position,
        };
        let header = &sample[position];
        let line = header.line;
        if position > 0 {
            let above = first.line;
            reading
                .notes
                .push(format!("the header is in line {line}; the text above it, from line {above}, is skipped"));
        }
        let is_declared = self.options.header == Some(true) || is_skipped(header);
        let slots = self.assign(&titles(header, dialect), is_declared, &mut reading.notes);
        let slots = slots.map_err(|reason| format!("the header in line {line} {reason}"))?;
        Ok(Reading { header_line: line, has_header: true, slots, ..reading })
    }

    fn assign(&self, titles: &[String], is_declared: bool, notes: &mut Vec<String>) -> Result<Vec<Slot>, String> {
        let mut slots = Vec::new();
        let mut unknown = Vec::new();
        for title in titles {
            slots.push(match self.expected.find(title) {
                Some(column) if holds(&slots, column) => return Err(format!("names column {} twice", column.name)),
                Some(column) => Slot::Column(column.clone()),
                None if title.is_empty() => Slot::Unnamed,
                None if is_skipped(title, self.options) => Slot::Skipped,
                None => {
                    unknown.push(format!("'{title:.40}'"));
                    Slot::Skipped
                }
            });
        }
        let unknown = unknown.join(", ");
        let absent: Vec<&Column> = self.expected.columns().filter(|column| !holds(&slots, column)).collect();
        let missing = names(absent.iter().copied());
        if absent.is_empty() {
            if !unknown.is_empty() {
                notes.push(format!("no column is loaded from the fields {unknown}"));
            }
            return Ok(slots);
        }
        if unknown.is_empty() && !self.expected.is_listed && !absent.iter().any(|column| column.is_key()) {
            notes.push(format!("the file lacks the columns {missing}, which keep their values"));
            return Ok(slots);
        }
        // cqlsh ignores the names. That is safe if the statement has the order or the header, and no name contradicts it.
        let agrees = |(found, listed): (&Slot, &Slot)| {
            found.column().is_none_or(|column| holds(std::slice::from_ref(listed), column))
        };
        let listed = &self.expected.slots;
        if (self.expected.is_listed || is_declared)
            && slots.len() >= listed.len()
            && slots.iter().zip(listed).all(agrees)
        {
            return Ok(listed.clone());
        }
        if unknown.is_empty() {
            return Err(format!("lacks the columns {missing}"));
        }
        Err(format!(
            "has {unknown} and lacks {missing}; list the file's columns in their order, as in COPY table (a, b) FROM, \
             or set SKIPCOLS or DELIMITER"
        ))
    }
}

fn titles(record: &Record, dialect: Dialect) -> Vec<String> {
    record.fields().map(|raw| dialect.read(raw.trim()).map_or_else(|_| raw.to_owned(), String::from)).collect()
}

/// `Unit Price` and `unitPrice` both name `unit_price`.
fn simplified(name: &str) -> String {
    name.trim().trim_start_matches('\'').to_lowercase().replace([' ', '_', '-'], "")
}

fn is_skipped(name: &str, options: &Options) -> bool {
    options.skipped_columns.iter().any(|skipped| skipped.to_lowercase() == name.to_lowercase())
}

fn holds(slots: &[Slot], wanted: &Column) -> bool {
    slots.iter().filter_map(Slot::column).any(|column| column.name == wanted.name)
}
