//! Decodes text files. Windows PowerShell, for example, writes UTF-16 when output is redirected to a file.

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use std::io;
use std::path::Path;

/// Decodes UTF-8, or the encoding of the byte-order mark, which is removed. Returns `None` for malformed input.
///
/// With `starts_with_ascii`, a zero in the first two bytes identifies UTF-16 without a mark.
pub fn decode_text(bytes: &[u8], starts_with_ascii: bool) -> Option<String> {
    let without_mark = match bytes {
        [_, 0, ..] if starts_with_ascii => UTF_16LE,
        [0, _, ..] if starts_with_ascii => UTF_16BE,
        _ => UTF_8,
    };
    let (text, _, is_malformed) = without_mark.decode(bytes);
    (!is_malformed).then(|| text.into_owned())
}

/// Reads a whole file with [`decode_text`]. An error of kind `InvalidData` includes the remedy.
pub fn read_text(path: &Path) -> io::Result<String> {
    decode_text(&std::fs::read(path)?, false)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid text encoding; save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_encodings_are_rejected() {
        for bytes in [&b"caf\xe9"[..], b"\xff\xfe{\0}", b"\xfe\xff\xd8\0", b"\xef\xbb\xbf\xff"] {
            assert_eq!(decode_text(bytes, false), None, "{bytes:?}");
        }
    }
}
