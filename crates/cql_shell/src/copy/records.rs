//! Splits a file into records. It drives the `csv` crate's parser itself, because that crate's reader does not tell
//! which fields had quotes, and only the quotes tell empty text from null.

use std::ops::Range;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use super::dialect::Dialect;
use crate::encoding::TextReader;

/// A request of 16 MiB has twice that size in hexadecimal.
const RECORD_BYTES_MAX: usize = 64 << 20;
const FIELDS_MAX: usize = 1 << 16;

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
}

/// Whether a field has nothing in it, not even quotes.
pub(super) fn is_blank(raw: &str) -> bool {
    raw.trim_ascii().is_empty()
}

pub(super) struct Records {
    source: TextReader,
    dialect: Dialect,
    parser: Reader,
    /// The parser's copy of a field, which is not used.
    scratch: Vec<u8>,
    chunk: String,
    offset: usize,
    has_ended: bool,
    line: u64,
    last_byte: u8,
}

impl Records {
    pub(super) fn new(source: TextReader, dialect: Dialect) -> Self {
        let parser =
            ReaderBuilder::new().delimiter(dialect.delimiter).quote(dialect.quote).escape(dialect.escape()).build();
        let scratch = Vec::new();
        Self {
            source,
            dialect,
            parser,
            scratch,
            chunk: String::new(),
            offset: 0,
            has_ended: false,
            line: 1,
            last_byte: 0,
        }
    }

    /// The next record that has a field that is not blank.
    pub(super) fn read(&mut self) -> Result<Option<Record>, String> {
        while let Some(byte) = self.peek()? {
            if byte == b'\r' || byte == b'\n' || byte == b' ' && self.dialect.trims {
                self.advance(1);
                continue;
            }
            let mut record = Record { line: self.line, text: String::new(), ends_with_cr: false, fields: Vec::new() };
            while self.read_field(&mut record)? {}
            if !record.fields().all(is_blank) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Returns whether the record has another field.
    fn read_field(&mut self, record: &mut Record) -> Result<bool, String> {
        // The parser takes a quote after a space for text.
        while self.dialect.trims && self.peek()? == Some(b' ') {
            self.advance(1);
        }
        let start = record.text.len();
        let goes_on = loop {
            self.peek()?;
            let (result, count, _) = self.parser.read_field(&self.chunk.as_bytes()[self.offset..], &mut self.scratch);
            record.text.push_str(&self.chunk[self.offset..self.offset + count]);
            self.advance(count);
            if record.text.len() > RECORD_BYTES_MAX || record.fields.len() == FIELDS_MAX {
                let limits = format!("{} MiB or {FIELDS_MAX} fields", RECORD_BYTES_MAX >> 20);
                return Err(format!("the row in line {} has more than {limits}; is a quote not closed?", record.line));
            }
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break !record_end,
                ReadFieldResult::End => break false,
            }
        };
        if !goes_on && !self.has_ended {
            record.ends_with_cr = record.text.pop() == Some('\r');
        }
        let raw = &record.text[start..record.text.len() - usize::from(goes_on)];
        let length = if self.dialect.trims { raw.trim_end_matches(' ').len() } else { raw.len() };
        record.fields.push(start..start + length);
        Ok(goes_on)
    }

    fn peek(&mut self) -> Result<Option<u8>, String> {
        if self.offset == self.chunk.len() && !self.has_ended {
            self.chunk = self.source.read().map_err(|error| error.to_string())?;
            self.offset = 0;
            self.has_ended = self.chunk.is_empty();
            // With space for the whole chunk, the parser never stops inside a character.
            self.scratch.resize(self.chunk.len() + 1, 0);
        }
        Ok(self.chunk.as_bytes().get(self.offset).copied())
    }

    fn advance(&mut self, count: usize) {
        for &byte in &self.chunk.as_bytes()[self.offset..self.offset + count] {
            if byte == b'\r' || byte == b'\n' && self.last_byte != b'\r' {
                self.line += 1;
            }
            self.last_byte = byte;
        }
        self.offset += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::dialect::Escaping;
    use proptest::prelude::*;
    use std::io::{Cursor, Read};

    /// Reads `text` in two chunks.
    fn read_all(text: &str, cut: usize, dialect: Dialect) -> Vec<Record> {
        let (first, second) = text.as_bytes().split_at(cut % (text.len() + 1));
        let source = TextReader::new(Cursor::new(first.to_vec()).chain(Cursor::new(second.to_vec())));
        let mut records = Records::new(source, dialect);
        std::iter::from_fn(|| records.read().unwrap()).collect()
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
