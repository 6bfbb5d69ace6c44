//! Finds out how a file is written, before any of its rows is loaded.

use std::cmp::Reverse;

use super::dialect::{DELIMITERS, Dialect, Escaping};
use super::header::Expected;
use super::input::Input;
use super::options::Options;
use super::progress::note;
use super::records::{Record, Records, is_blank};
use super::target::Column;

/// The delimiter and the header are looked for in this many records, or bytes.
const SAMPLE_RECORDS: usize = 50;
const SAMPLE_BYTES: usize = 1 << 20;

pub(super) struct Layout {
    pub(super) dialect: Dialect,
    /// The line in which the header starts, or 0. The rows start after it.
    pub(super) header_line: u64,
    /// What each field of a row holds.
    pub(super) slots: Vec<Slot>,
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

pub(super) struct Survey<'a> {
    pub(super) input: &'a Input,
    pub(super) options: &'a Options,
    pub(super) expected: &'a Expected,
}

/// How well one way of escaping explains a file.
#[derive(Default)]
struct Fit {
    malformed_records: usize,
    /// The first line that this way reads with an escape.
    first_escape: Option<u64>,
    /// Whether a backslash is outside quotes, where COPY TO never writes one.
    has_bare_backslash: bool,
}

impl Survey<'_> {
    pub(super) fn layout(&self) -> Result<Layout, String> {
        let has_backslash = self.check_encoding().map_err(|error| error.to_string())?;
        let quote = self.options.quote;
        let escaping =
            self.options.escape.filter(|escape| *escape != quote).map_or(Escaping::Doubled, Escaping::Everywhere);
        let mut dialect = Dialect { delimiter: b',', quote, escaping, trims: false };
        let announced = self.sample(dialect).first().and_then(announced_delimiter);
        dialect.delimiter = self.options.delimiter.or(announced).unwrap_or_else(|| self.find_delimiter(dialect));
        dialect.trims = dialect.delimiter != b' ' && self.options.trim.unwrap_or_else(|| self.is_padded(dialect));
        if has_backslash && self.options.escape.is_none() {
            dialect.escaping = self.find_escaping(dialect)?;
        }
        let mut sample = self.sample(dialect);
        let header_line = if announced.is_some() && !sample.is_empty() { sample.remove(0).line } else { 0 };
        // Semicolons are usual where the point separates thousands.
        if dialect.delimiter == b';'
            && self.options.decimal_separator == '.'
            && let Some(number) = sample.iter().flat_map(Record::fields).find(|raw| may_be_thousands(raw))
        {
            self.note(&format!(
                "the point in {number} is read as a decimal point; DECIMALSEP and THOUSANDSSEP change that"
            ));
        }
        self.find_header(Layout { dialect, header_line, slots: self.expected.slots.clone() }, &sample)
    }

    pub(super) fn note(&self, text: &str) {
        note(&format!("{}: {text}", self.input.path.display()));
    }

    pub(super) fn records(&self, dialect: Dialect) -> Result<Records, String> {
        Ok(Records::new(self.input.open(self.options.encoding).map_err(|error| error.to_string())?, dialect))
    }

    /// Decodes the whole file, and returns whether it has a backslash.
    fn check_encoding(&self) -> std::io::Result<bool> {
        let mut reader = self.input.open(self.options.encoding)?;
        let mut has_backslash = false;
        loop {
            let chunk = reader.read()?;
            if chunk.is_empty() {
                return Ok(has_backslash);
            }
            has_backslash |= chunk.contains('\\');
        }
    }

    /// The first records. An error only ends them: the dialect is a guess, and the load reports a real one.
    fn sample(&self, dialect: Dialect) -> Vec<Record> {
        let mut sample = Vec::new();
        let Ok(mut records) = self.records(dialect) else { return sample };
        let mut bytes = 0;
        while sample.len() < SAMPLE_RECORDS
            && bytes < SAMPLE_BYTES
            && let Ok(Some(record)) = records.read()
        {
            bytes += record.text.len();
            sample.push(record);
        }
        sample
    }

    /// Prefers the delimiter that reveals a header, and then the one that gives most rows the expected width.
    fn find_delimiter(&self, dialect: Dialect) -> u8 {
        let width = self.expected.slots.len();
        let score = |dialect: Dialect| {
            let sample = self.sample(dialect);
            let named = sample.iter().filter_map(|record| self.named_columns(record, dialect)).max();
            // Any delimiter that does not occur gives rows of one field.
            let fits = |record: &&Record| {
                width > 1
                    && record.fields().len() >= width
                    && record.fields().skip(width).all(is_blank)
                    && record.fields().all(|raw| dialect.read(raw).is_ok())
            };
            (named, sample.iter().filter(fits).count())
        };
        let best = DELIMITERS.into_iter().min_by_key(|&delimiter| {
            let dialect = Dialect { delimiter, trims: true, ..dialect };
            Reverse(score(dialect).max(score(Dialect { escaping: Escaping::InQuotes, ..dialect })))
        });
        best.unwrap_or(b',')
    }

    /// Whether a space follows every delimiter, except perhaps before a quote.
    fn is_padded(&self, dialect: Dialect) -> bool {
        let sample = self.sample(dialect);
        let fields = sample.iter().flat_map(|record| {
            // A quote after padding, or an escaped one, makes the later boundaries of the record unreliable.
            let is_doubtful =
                |raw: &str| raw.contains('\\') || raw.starts_with(' ') && dialect.is_quoted(raw.trim_start());
            record.fields().skip(1).take(record.fields().position(is_doubtful).unwrap_or(usize::MAX))
        });
        let mut fields = fields.filter(|raw| !raw.is_empty() && !dialect.is_quoted(raw)).peekable();
        let is_padded = fields.peek().is_some() && fields.all(|raw| raw.starts_with(' '));
        if is_padded {
            self.note("a space follows every delimiter, so spaces around fields are dropped; TRIM = false keeps them");
        }
        is_padded
    }

    /// Reads the whole file in each way, and takes the one that finds the fewest malformed records.
    fn find_escaping(&self, dialect: Dialect) -> Result<Escaping, String> {
        let plain = self.fit(dialect, usize::MAX);
        let mut best: Option<(Escaping, Fit)> = None;
        for escaping in [Escaping::Twice, Escaping::Everywhere(b'\\'), Escaping::InQuotes] {
            let limit =
                best.as_ref().map_or(plain.malformed_records.saturating_add(1), |(_, fit)| fit.malformed_records);
            let fit = self.fit(Dialect { escaping, ..dialect }, limit);
            if fit.malformed_records < limit {
                best = Some((escaping, fit));
            }
        }
        let Some((escaping, fit)) = best else { return Ok(Escaping::Doubled) };
        let Some(line) = fit.first_escape else { return Ok(Escaping::Doubled) };
        let is_tied = fit.malformed_records == plain.malformed_records;
        let as_text = format!("ESCAPE = '{}'", char::from(dialect.quote));
        if escaping == Escaping::Twice {
            self.note(&format!(
                "line {line}: backslashes are read as cqlsh exports them; {as_text} reads them as text"
            ));
        } else if is_tied && fit.has_bare_backslash {
            return Err(format!(
                "line {line}: the backslashes may be escapes or text; set ESCAPE = '\\' for escapes, or {as_text} for text"
            ));
        } else if is_tied {
            self.note(&format!("line {line}: backslashes are read as escapes; {as_text} reads them as text"));
        }
        Ok(escaping)
    }

    /// Stops at `limit` malformed records.
    fn fit(&self, dialect: Dialect, limit: usize) -> Fit {
        let unfit = Fit { malformed_records: usize::MAX, ..Fit::default() };
        let Ok(mut records) = self.records(dialect) else { return unfit };
        let mut fit = Fit::default();
        while fit.malformed_records < limit {
            let record = match records.read() {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(_) => return unfit,
            };
            let mut is_malformed = false;
            for raw in record.fields().filter(|raw| *raw != self.options.null) {
                is_malformed |= dialect.read(raw).is_err();
                if !raw.contains('\\') {
                    continue;
                }
                let is_quoted = dialect.is_quoted(raw);
                // cqlsh ends its lines with CRLF, and quotes a field only for a delimiter in it.
                let is_like_cqlsh = record.ends_with_cr && is_quoted == raw.contains(char::from(dialect.delimiter));
                if dialect.escaping == Escaping::Twice && !is_like_cqlsh {
                    return unfit;
                }
                if is_quoted || dialect.escaping != Escaping::InQuotes {
                    fit.first_escape.get_or_insert(record.line);
                }
                fit.has_bare_backslash |= !is_quoted;
            }
            fit.malformed_records += usize::from(is_malformed);
        }
        fit
    }
}

fn may_be_thousands(raw: &str) -> bool {
    let Some((whole, group)) = raw.trim_start_matches('-').split_once('.') else { return false };
    matches!(whole.parse::<u16>(), Ok(1..=999)) && group.len() == 3 && group.parse::<u16>().is_ok()
}

/// Excel takes the delimiter from a first line such as `sep=;`.
fn announced_delimiter(record: &Record) -> Option<u8> {
    match record.text.strip_prefix("sep=")?.as_bytes() {
        [delimiter] if DELIMITERS.contains(delimiter) => Some(*delimiter),
        _ => None,
    }
}
