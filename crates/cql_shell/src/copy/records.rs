//! Splits a file into records and fields, and leaves their quotes and escapes to the `Dialect`. The `csv` crate cannot
//! do this: it knows no escapes outside quotes, and does not tell which fields had quotes.

use std::ops::Range;

use super::dialect::{Dialect, Escaping};
use crate::encoding::TextReader;

/// A request of 16 MiB has twice that size in hexadecimal.
const RECORD_BYTES_MAX: usize = 64 << 20;
const FIELDS_MAX: usize = 1 << 16;
/// A record reserves at most this much for its text before it knows its size.
const RESERVED_BYTES_MAX: usize = 1024;

pub(super) struct Record {
    /// The line in which it starts.
    pub(super) line: u64,
    /// As in the file, without the line end.
    pub(super) text: String,
    pub(super) ends_with_cr: bool,
    fields: Vec<Range<usize>>,
}

impl Record {
    /// The fields with their quotes and escapes.
    pub(super) fn fields(&self) -> impl ExactSizeIterator<Item = &str> {
        self.fields.iter().map(|range| &self.text[range.clone()])
    }

    /// For each field, whether TRIM has dropped a space before it.
    pub(super) fn padding(&self) -> impl Iterator<Item = bool> {
        self.fields.iter().map(|range| self.text[..range.start].ends_with(' '))
    }

    /// The number of its lines.
    pub(super) fn height(&self) -> u64 {
        self.text.lines().count().max(1) as u64
    }

    pub(super) fn is_blank(&self) -> bool {
        self.fields().all(is_blank)
    }
}

/// Whether a field has nothing in it, not even quotes.
pub(super) fn is_blank(raw: &str) -> bool {
    raw.trim_ascii().is_empty()
}

pub(super) struct Records {
    /// `None` after the end.
    source: Option<TextReader>,
    dialect: Dialect,
    chunk: std::vec::IntoIter<u8>,
    line: u64,
    follows_cr: bool,
    /// About the bytes and the fields of the last record. The next one is usually alike.
    last_size: (usize, usize),
}

impl Records {
    pub(super) fn new(source: TextReader, dialect: Dialect) -> Self {
        Self {
            source: Some(source),
            dialect,
            chunk: Vec::new().into_iter(),
            line: 1,
            follows_cr: false,
            last_size: (0, 0),
        }
    }

    pub(super) fn read(&mut self) -> Result<Option<Record>, String> {
        let dialect = self.dialect;
        let line = self.line;
        let mut text = Vec::with_capacity(self.last_size.0.min(RESERVED_BYTES_MAX));
        let mut fields = Vec::with_capacity(self.last_size.1);
        let mut start = 0;
        // A quote opens at the start of a field, or directly after a closing one, which it doubles.
        let mut quote_opens_at = 0;
        let mut is_in_quotes = false;
        let mut is_escaped = false;
        loop {
            let Some(byte) = self.next_byte()? else {
                if text.is_empty() {
                    return Ok(None);
                }
                break;
            };
            let ends_crlf = std::mem::replace(&mut self.follows_cr, byte == b'\r') && byte == b'\n';
            if ends_crlf && text.is_empty() {
                continue;
            }
            if byte == b'\r' || byte == b'\n' {
                self.line += u64::from(!ends_crlf);
                if !is_in_quotes || matches!(dialect.escaping, Escaping::Lenient(_)) {
                    break;
                }
            }
            let at = text.len();
            text.push(byte);
            if is_escaped || Some(byte) == dialect.escape_in(is_in_quotes) {
                is_escaped = !is_escaped;
            } else if dialect.is_quote(byte) && (is_in_quotes || at == quote_opens_at) {
                is_in_quotes = !is_in_quotes;
                quote_opens_at = at + 1;
            } else if byte == dialect.delimiter && !is_in_quotes {
                fields.push(start..at);
                (start, quote_opens_at) = (at + 1, at + 1);
            } else if byte == b' ' && dialect.trims && at == start {
                (start, quote_opens_at) = (at + 1, at + 1);
            }
            if text.len() > RECORD_BYTES_MAX || fields.len() == FIELDS_MAX {
                let limits = format!("{} MiB or {FIELDS_MAX} fields", RECORD_BYTES_MAX >> 20);
                return Err(format!("the row in line {line} has more than {limits}; is a quote not closed?"));
            }
        }
        fields.push(start..text.len());
        self.last_size = (text.len() + text.len() / 4, fields.len());
        let text = String::from_utf8(text).expect("valid text is split only at ASCII characters");
        if dialect.trims {
            for field in &mut fields {
                field.end = field.start + text[field.clone()].trim_end_matches(' ').len();
            }
        }
        Ok(Some(Record { line, text, ends_with_cr: self.follows_cr, fields }))
    }

    fn next_byte(&mut self) -> Result<Option<u8>, String> {
        if self.chunk.len() == 0
            && let Some(source) = &mut self.source
        {
            self.chunk = source.read().map_err(|error| error.to_string())?.into_bytes().into_iter();
            self.source.take_if(|_| self.chunk.len() == 0);
        }
        Ok(self.chunk.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::{Cursor, Read};

    /// Reads `text` in two chunks.
    fn read_all(text: &str, cut: usize, dialect: Dialect) -> Vec<Record> {
        let (first, second) = text.as_bytes().split_at(cut % (text.len() + 1));
        let source = TextReader::new(Cursor::new(first.to_vec()).chain(Cursor::new(second.to_vec())));
        let mut records = Records::new(source, dialect);
        std::iter::from_fn(|| records.read().unwrap()).filter(|record| !record.is_blank()).collect()
    }

    #[test]
    fn a_record_knows_its_line_whatever_the_line_ends() {
        let dialect = Dialect { delimiter: b',', quote: b'"', escaping: Escaping::Doubled, trims: true };
        for cut in 0..30 {
            let records = read_all("a\r\n  \r\nb, \"c\nd\"\r,,\n\ne,", cut, dialect);
            let found: Vec<_> =
                records.iter().map(|record| (record.line, record.fields().collect::<Vec<_>>())).collect();
            assert_eq!(found, [(1, vec!["a"]), (3, vec!["b", "\"c\nd\""]), (7, vec!["e", ""])]);
        }
    }

    proptest! {
        #[test]
        fn written_fields_are_read_back(text in "[aé,;\" \r\n\\\\]{0,12}", cut: usize, trims: bool) {
            for escaping in [Escaping::Doubled, Escaping::Everywhere(b'\\')] {
                let dialect = Dialect { delimiter: b',', quote: b'"', escaping, trims };
                let mut field = String::new();
                dialect.write(&mut field, &text, "");
                let records = read_all(&format!("{field},{field}\r\n{field}"), cut, dialect);
                let found: Vec<_> = records.iter().flat_map(Record::fields).map(|raw| dialect.read(raw).unwrap()).collect();
                prop_assert_eq!(found, vec![text.as_str(); 3]);
                // Without its quotes the text may be malformed, which must not cause a panic.
                for record in read_all(&text, cut, dialect) {
                    let _ = dialect.read(&record.text);
                }
            }
        }
    }
}
