//! Decodes a script or a CSV file. A byte-order mark overrides the given encoding, which is UTF-8 by default.

use std::io::{self, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

const CHUNK_BYTES: usize = 64 << 10;

/// Streams the text of a reader. Malformed input is an error, because a replacement character would corrupt data.
pub(crate) struct TextReader {
    reader: Box<dyn Read + Send>,
    decoder: Decoder,
    bytes_read: usize,
    chars_checked: usize,
    remedy: &'static str,
}

impl TextReader {
    pub(crate) fn new(reader: impl Read + Send + 'static) -> Self {
        Self::with_encoding(reader, None, "save the script as UTF-8")
    }

    /// `remedy` ends the message about malformed input.
    pub(crate) fn with_encoding(
        reader: impl Read + Send + 'static,
        encoding: Option<&'static Encoding>,
        remedy: &'static str,
    ) -> Self {
        let decoder = encoding.unwrap_or(UTF_8).new_decoder();
        let chars_checked = if encoding.is_some() { 2 } else { 0 };
        Self { reader: Box::new(reader), decoder, bytes_read: 0, chars_checked, remedy }
    }

    /// Returns the next chunk of text. An empty chunk or an error ends the input; do not call again after that.
    pub(crate) fn read(&mut self) -> io::Result<String> {
        let mut bytes = vec![0; CHUNK_BYTES];
        loop {
            let count = match self.reader.read(&mut bytes) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            };
            let text = self.decode(&bytes[..count])?;
            if count == 0 || !text.is_empty() {
                return Ok(text);
            }
        }
    }

    fn decode(&mut self, bytes: &[u8]) -> io::Result<String> {
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.expect("a chunk is too small to overflow usize"));
        let (result, count) = self.decoder.decode_to_string_without_replacement(bytes, &mut text, bytes.is_empty());
        self.bytes_read += count;
        if result != DecoderResult::InputEmpty {
            let (encoding, offset) = (self.decoder.encoding().name(), self.bytes_read);
            return Err(io::Error::other(format!("invalid {encoding} near byte {offset}; {}", self.remedy)));
        }
        // UTF-32, and UTF-16 without a byte-order mark, decode with a NUL among the first two characters.
        for c in text.chars().take(2 - self.chars_checked) {
            self.chars_checked += 1;
            if c == '\0' {
                return Err(io::Error::other(format!("unsupported text encoding; {}", self.remedy)));
            }
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OneByteAtATime(io::Cursor<Vec<u8>>);

    impl Read for OneByteAtATime {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn read_all(bytes: &[u8]) -> io::Result<String> {
        let mut reader = TextReader::new(OneByteAtATime(io::Cursor::new(bytes.to_vec())));
        let mut text = String::new();
        loop {
            match reader.read()?.as_str() {
                "" => return Ok(text),
                chunk => text.push_str(chunk),
            }
        }
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        for text in ["", "aé銀𝄞"] {
            let marked = format!("\u{feff}{text}");
            let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect::<Vec<_>>();
            for bytes in [text.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)] {
                assert_eq!(read_all(bytes).expect("a supported encoding"), text);
            }
        }
    }

    #[test]
    fn malformed_text_and_other_encodings_are_rejected_with_advice() {
        for bytes in [&b"caf\xe9;"[..], b"a\xc3", b"\xef\xbb", b"\xff\xfea", b"-\0-\0", b"\0-\0-", b"\xff\xfe\0\0"] {
            let error = read_all(bytes).expect_err("an unsupported encoding").to_string();
            assert!(error.ends_with("save the script as UTF-8"), "{error}");
        }
    }
}
