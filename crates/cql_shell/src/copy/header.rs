//! Finds a file's header, and decides which field belongs to which column.

use super::dialect::Dialect;
use super::layout::{Layout, Slot, Survey};
use super::options::Options;
use super::records::Record;
use super::rows;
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

    fn columns(&self) -> impl Iterator<Item = &Column> {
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

    /// `positional` is the layout that the file has without a header.
    pub(super) fn find_header(&self, positional: Layout, sample: &[Record]) -> Result<Layout, String> {
        let Some(first) = sample.first() else {
            self.note("the file is empty");
            return Ok(positional);
        };
        let dialect = positional.dialect;
        let counts: Vec<_> = sample.iter().map(|record| self.named_columns(record, dialect)).collect();
        let most = counts.iter().copied().max().flatten();
        let is_row = |record: &Record| rows::convert(record, &positional, self.options).is_ok();
        let position = match (self.options.header, counts.iter().position(|count| most.is_some() && *count == most)) {
            (Some(false), _) => return Ok(positional),
            (None, None) => {
                if titles(first, dialect).iter().any(|title| self.expected.find(title).is_some()) {
                    self.note(&format!("line {} is read as a row; if it is a header, set HEADER = true", first.line));
                }
                return Ok(positional);
            }
            (Some(true), None) => 0,
            (None, Some(position)) if sample[..=position].iter().any(is_row) => {
                let line = sample[position].line;
                return Err(format!("line {line} may be a header or a row; set HEADER = true or HEADER = false"));
            }
            (_, Some(position)) => position,
        };
        let line = sample[position].line;
        if position > 0 {
            self.note(&format!(
                "the header is in line {line}; the text above it, from line {}, is skipped",
                first.line
            ));
        }
        let slots = self.assign(&titles(&sample[position], dialect));
        let slots = slots.map_err(|reason| format!("the header in line {line} {reason}"))?;
        Ok(Layout { dialect, header_line: line, slots })
    }

    fn assign(&self, titles: &[String]) -> Result<Vec<Slot>, String> {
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
                self.note(&format!("no column is loaded from the fields {unknown}"));
            }
            return Ok(slots);
        }
        if unknown.is_empty() && !self.expected.is_listed && !absent.iter().any(|column| column.is_key()) {
            self.note(&format!("the file lacks the columns {missing}, which keep their values"));
            return Ok(slots);
        }
        // cqlsh ignores the names. That is safe if the user has given the order, and no name contradicts it.
        let agrees = |(found, listed): (&Slot, &Slot)| {
            found.column().is_none_or(|column| holds(std::slice::from_ref(listed), column))
        };
        let listed = &self.expected.slots;
        if self.expected.is_listed && slots.len() >= listed.len() && slots.iter().zip(listed).all(agrees) {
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
