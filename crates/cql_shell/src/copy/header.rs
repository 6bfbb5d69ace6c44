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
    /// The same in the order of CREATE TABLE, if that differs and the statement lists none.
    pub(super) declared: Option<Vec<Slot>>,
    /// Whether the statement lists them.
    is_listed: bool,
    /// The simplified names of all columns of the table.
    table_names: Vec<String>,
}

impl Expected {
    pub(super) fn new(listed: &[String], target: &Target, options: &Options) -> Result<Self, String> {
        let all: Vec<String> = target.columns.iter().map(|column| column.name.clone()).collect();
        let slot = |name: &String| match is_skipped(name, options) {
            true => Ok(Slot::Skipped),
            false => target.column(name).cloned().map(Slot::Column),
        };
        let slots =
            if listed.is_empty() { &all[..] } else { listed }.iter().map(slot).collect::<Result<Vec<_>, _>>()?;
        let has_other_order = listed.is_empty() && target.declared.len() == all.len() && target.declared != all;
        let declared = has_other_order.then(|| target.declared.iter().map(slot).collect()).transpose()?;
        let missing = names(target.columns.iter().filter(|column| column.is_key() && !holds(&slots, column)));
        if !missing.is_empty() {
            return Err(format!("COPY FROM needs the whole primary key, and lacks {missing}"));
        }
        Ok(Self {
            slots,
            declared,
            is_listed: !listed.is_empty(),
            table_names: all.iter().map(|name| simplified(name)).collect(),
        })
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.slots.iter().filter_map(Slot::column)
    }

    /// Whether each column that a header names is at its expected position.
    fn agrees_with(&self, found: &[Slot]) -> bool {
        let mut pairs = found.iter().zip(&self.slots);
        pairs.all(|(found, listed)| found.column().is_none_or(|column| holds(std::slice::from_ref(listed), column)))
    }

    /// Whether no two columns take the same kind of value, so that rows in another order would be refused.
    fn is_ordered_by_types(&self) -> bool {
        let mut kinds = Vec::new();
        for column in self.columns() {
            let kind = match column.ty {
                Type::Text | Type::Ascii => "text",
                Type::Timestamp | Type::Date | Type::Time => "time",
                ref ty if cql_value::is_number(ty) => "number",
                _ => "other",
            };
            if kinds.contains(&kind) {
                return false;
            }
            kinds.push(kind);
        }
        true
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
        if self.options.header == Some(false) {
            return Ok(reading);
        }
        let dialect = reading.options.dialect();
        let is_declared = self.options.header == Some(true);
        let skipped_lines = self.options.skipped_rows + u64::from(is_declared);
        let is_skipped = |record: &Record| self.rows_before + record.line <= skipped_lines;
        let is_row = |record: &Record| rows::convert(record, &reading).is_ok();
        // A record with broken quotes may be a row with another escape.
        let may_be_row = |record: &Record| is_row(record) || record.fields().any(|raw| dialect.read(raw).is_err());
        let has_name =
            |record: &Record| titles(record, dialect).iter().any(|title| self.expected.find(title).is_some());
        let has_values = reading.columns().any(|column| !matches!(column.ty, Type::Text | Type::Ascii));
        let width = |record: &Record| record.fields().filter(|raw| !is_blank(raw)).count();
        let counts: Vec<_> = sample.iter().map(|record| self.named_columns(record, dialect)).collect();
        let most = counts.iter().copied().max().flatten();
        // One name is enough in a line that precedes the rows, and cannot be one.
        let named = counts.iter().position(|count| most.is_some() && *count == most).or_else(|| {
            let mut leading = sample.iter().take_while(|record| is_skipped(record) || !may_be_row(record));
            leading.position(|record| width(record) >= reading.slots.len() && has_name(record) && !may_be_row(record))
        });
        let mut position = named.unwrap_or(0);
        let (above, candidate) = (&sample[..position], &sample[position]);
        let line = candidate.line;
        let as_header = self.assign(candidate, dialect, false, &mut Vec::new());
        let is_reordered = as_header.as_ref().is_ok_and(|slots| !self.expected.agrees_with(slots));
        let list = as_header.as_ref().map(|slots| names(slots.iter().filter_map(Slot::column)));
        let list = list.unwrap_or_else(|_| "the file's columns in their order".to_owned());
        let option =
            if position == 0 { "HEADER = true".to_owned() } else { format!("SKIPROWS = {line}, without HEADER") };
        let remedy = format!("if it is a header, write COPY table ({list}) FROM ... WITH {option}");
        let ambiguity = format!("line {line} may be a header or a row; {remedy}; if it is a row, set HEADER = false");
        let row_note = format!("line {line} is read as a row; {remedy}");
        let mut is_order_known = false;
        if is_declared {
            // Only a title may precede a declared header.
            if counts[0].is_some() || width(first) >= width(candidate) || above.iter().any(is_row) {
                is_order_known = position > 0 && counts[0].is_none() && as_header.is_ok();
                if is_order_known && (is_reordered || position == 1 && !is_skipped(candidate)) {
                    return Err(format!("{ambiguity} AND SKIPROWS = {skipped_lines}"));
                }
                reading.notes.extend((is_order_known && !is_skipped(candidate)).then_some(row_note));
                position = 0;
            }
        } else if named.is_none() {
            let stands_apart =
                sample.get(1).is_some_and(|second| second.line > line + first.height() && width(second) > 1);
            if stands_apart && width(first) == 1 && !is_skipped(first) && is_row(first) {
                return Err(format!("line {line} may be a title or a row; set SKIPROWS = {line} or HEADER = false"));
            }
            // If all columns are text, every header is also a valid row.
            reading.notes.extend((!is_skipped(first) && (has_name(first) || !has_values)).then_some(row_note));
            return Ok(reading);
        } else if !(position == 0 && most == Some(reading.columns().count()))
            && sample[..=position].iter().any(|record| !is_skipped(record) && is_row(record))
        {
            // A number or a date is no name, so a row with one is no header that merely lacks a column.
            if has_values && as_header.is_err() && is_row(candidate) {
                return Ok(reading);
            }
            // COPY TO writes only rows, with no blank line or carriage return between them.
            let is_export = above.iter().chain([candidate]).all(|record| may_be_row(record) && !record.ends_with_cr)
                && above.iter().map(Record::height).sum::<u64>() + 1 == line;
            if position == 0 || is_skipped(first) || is_reordered || !is_export {
                return Err(ambiguity);
            }
            reading.notes.push(row_note);
            return Ok(reading);
        }
        let line = sample[position].line;
        if position > 0 {
            let above = first.line;
            reading
                .notes
                .push(format!("the header is in line {line}; the text above it, from line {above}, is skipped"));
        }
        let slots = self.assign(&sample[position], dialect, is_order_known, &mut reading.notes);
        let slots = slots.map_err(|reason| format!("the header in line {line} {reason}"))?;
        let has_quoted_header = line == 1 && first.fields().all(|raw| dialect.is_quoted(raw));
        Ok(Reading { header_line: line, has_header: true, has_quoted_header, slots, ..reading })
    }

    /// `is_order_known` says that a later line names the columns in the expected order.
    fn assign(
        &self,
        header: &Record,
        dialect: Dialect,
        is_order_known: bool,
        notes: &mut Vec<String>,
    ) -> Result<Vec<Slot>, String> {
        let listed = &self.expected.slots;
        let titles = titles(header, dialect);
        let mut slots = Vec::new();
        let mut unknown = Vec::new();
        for (at, title) in titles.iter().enumerate() {
            slots.push(match self.expected.find(title) {
                Some(column) if holds(&slots, column) => return Err(format!("names column {} twice", column.name)),
                Some(column) => Slot::Column(column.clone()),
                None if is_skipped(title, self.options) || is_skipped(&(at + 1).to_string(), self.options) => {
                    Slot::Skipped
                }
                None if title.is_empty() => {
                    listed.get(at).filter(|slot| slot.column().is_none()).cloned().unwrap_or(Slot::Unnamed)
                }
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
            // pandas writes its index there.
            if let Some(first @ Slot::Unnamed) = slots.first_mut() {
                *first = Slot::Skipped;
                notes.push("no column is loaded from the first field, which has no name".to_owned());
            }
            return Ok(slots);
        }
        if unknown.is_empty() && !self.expected.is_listed && !absent.iter().any(|column| column.is_key()) {
            notes.push(format!("the file lacks the columns {missing}, which keep their values"));
            return Ok(slots);
        }
        // cqlsh ignores the names. That is safe only if the order is known, and no name contradicts it.
        let line = header.line;
        if (self.expected.is_listed || is_order_known || self.expected.is_ordered_by_types())
            && slots.len() >= listed.len()
            && self.expected.agrees_with(&slots)
        {
            for (title, slot) in titles.iter().zip(listed) {
                if let Some(column) = slot.column()
                    && self.expected.find(title).is_none()
                    && self.expected.table_names.contains(&simplified(title))
                {
                    return Err(format!(
                        "has the column {title} where the statement lists {}; correct the list, or set HEADER = false \
                         AND SKIPROWS = {line}",
                        column.name
                    ));
                }
            }
            notes.push(format!(
                "line {line} is skipped as the header, although it does not name {missing}; if it is a row, set \
                 HEADER = false"
            ));
            return Ok(listed.clone());
        }
        if unknown.is_empty() {
            return Err(format!("lacks the columns {missing}"));
        }
        Err(format!(
            "has {unknown} and lacks {missing}; list the file's columns in their order, as in COPY table (a, b) FROM, \
             or set SKIPCOLS or DELIMITER; if it is a row, set HEADER = false"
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
