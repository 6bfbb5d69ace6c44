//! One way of reading a file, and the rows that it yields.

use cql_value::{Type, quote_text};

use super::dialect::{END_MARKER, Escaping};
use super::input::Input;
use super::nested::holds;
use super::options::{ISO_DATE, Options};
use super::records::{Record, Records};
use super::target::{Column, names};

#[derive(Clone)]
pub(super) struct Reading {
    /// The statement's options, with a value for each property of the file that they leave open.
    pub(super) options: Options,
    /// The line of the header, or of Excel's `sep=`, or 0. The rows start after it.
    pub(super) header_line: u64,
    pub(super) has_header: bool,
    /// Whether the header is the first line and has all its names in quotes, as that of a default export.
    pub(super) has_quoted_header: bool,
    /// What each field of a row holds.
    pub(super) slots: Vec<Slot>,
    pub(super) role: Role,
    /// What the user is told if this reading is used.
    pub(super) notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Loadable,
    /// A reading that can make a file ambiguous, but is used only if options ask for it.
    Rival,
    /// What cqlsh does with the statement. It is a rival only if it refuses no row.
    Cqlsh,
}

#[derive(Clone)]
pub(super) enum Slot {
    Column(Column),
    Skipped,
    /// The header has no name for it, so it must be empty.
    Unnamed,
}

impl Slot {
    pub(super) fn column(&self) -> Option<&Column> {
        match self {
            Self::Column(column) => Some(column),
            Self::Skipped | Self::Unnamed => None,
        }
    }
}

pub(super) const COLUMNS: &str = "the list of columns";

impl Reading {
    /// A reading without a header.
    pub(super) fn new(options: Options, header_line: u64, slots: Vec<Slot>, role: Role) -> Self {
        Self { options, header_line, has_header: false, has_quoted_header: false, slots, role, notes: Vec::new() }
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> + Clone {
        self.slots.iter().filter_map(Slot::column)
    }

    /// The name and value of everything in which two readings can differ. The first four are always printed.
    pub(super) fn settings(&self) -> [(&'static str, String); 10] {
        let options = &self.options;
        let dialect = options.dialect();
        let has_dates = self.columns().any(|column| holds(&column.ty, &Type::Date));
        let symbol = |c: char| if c == '\t' { "'\\t'".to_owned() } else { quote_text(&c.to_string()) };
        let escape = match dialect.escaping {
            Escaping::Doubled => symbol(dialect.quote.into()),
            Escaping::Everywhere(escape) | Escaping::Lenient(escape) => symbol(escape.into()),
            Escaping::InQuotes => "'dsbulk'".to_owned(),
            Escaping::Twice => "'cqlsh'".to_owned(),
            Escaping::Postgres => "'postgresql'".to_owned(),
        };
        [
            (COLUMNS, format!("({})", names(self.columns()))),
            ("DELIMITER", symbol(dialect.delimiter.into())),
            ("HEADER", self.has_header.to_string()),
            ("ESCAPE", escape),
            ("TRIM", dialect.trims.to_string()),
            ("QUOTEDNULL", (options.is_quoted_null == Some(true)).to_string()),
            ("DECIMALSEP", symbol(options.decimal_separator())),
            ("THOUSANDSSEP", options.thousands_separator.map_or_else(|| "''".to_owned(), symbol)),
            ("DATEFORMAT", quote_text(options.date_format().filter(|_| has_dates).unwrap_or(ISO_DATE))),
            ("DATETIMEFORMAT", quote_text(options.datetime_format.as_deref().unwrap_or_default())),
        ]
    }

    /// `count` is the number of rows in the earlier files of the statement.
    pub(super) fn rows(&self, input: &Input, count: u64) -> Result<Rows<'_>, String> {
        Ok(Rows { reading: self, records: input.records(&self.options)?, count, end_line: None })
    }
}

/// The records below the header that SKIPROWS and MAXROWS select. Blank ones are among them.
pub(super) struct Rows<'a> {
    reading: &'a Reading,
    records: Records,
    /// As in cqlsh, it counts over all files, and MAXROWS includes the rows that SKIPROWS skips.
    pub(super) count: u64,
    /// The line of PostgreSQL's end marker.
    pub(super) end_line: Option<u64>,
}

impl Rows<'_> {
    pub(super) fn read(&mut self) -> Result<Option<Record>, String> {
        let options = &self.reading.options;
        while self.end_line.is_none()
            && options.rows_max.is_none_or(|max| self.count < max)
            && let Some(record) = self.records.read()?
        {
            let is_above = record.line <= self.reading.header_line;
            // In standard CSV with one column, the marker is a text like any other.
            if record.text == END_MARKER && !(options.is_rfc_4180 && self.reading.slots.len() == 1) {
                self.end_line = Some(record.line);
            } else if self.count < options.skipped_rows {
                let is_broken = || record.fields().any(|raw| options.dialect().read(raw).is_err());
                if record.text.contains(['\r', '\n']) && is_broken() {
                    return Err(format!(
                        "an open quote in line {} makes SKIPROWS skip further lines; remove it",
                        record.line
                    ));
                }
                // cqlsh knows no header but the one that HEADER declares, so SKIPROWS counts any other.
                if !is_above || options.header != Some(true) {
                    self.count += if is_above || self.reading.role == Role::Cqlsh { record.height() } else { 1 };
                }
            } else if !is_above {
                self.count += u64::from(!record.is_blank());
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}
