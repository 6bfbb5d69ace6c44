//! Reads configuration and key files in the encodings that editors and shells save.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Size limit of a configuration or key file, in bytes.
const FILE_MAX: u64 = 1 << 20;

/// Reads a UTF-8 or UTF-16 file, removes its byte-order mark and converts CR and CRLF line ends to LF.
///
/// An error of kind `InvalidData` concerns the file's contents and includes the remedy.
pub fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
    decode(&bytes).map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() as u64 > FILE_MAX {
        return Err(format!("the file is larger than the limit of {FILE_MAX} bytes; check the path"));
    }
    let text = files::decode_text(bytes, true);
    let text =
        text.filter(|text| !text.contains('\0')).ok_or("the file is not UTF-8 or UTF-16 text; save it as UTF-8")?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Zürich 🏦\n\nid = 1\n";

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for mark in ["", "\u{feff}"] {
            for line_end in ["\n", "\r\n", "\r"] {
                let saved = format!("{mark}{}", TEXT.replace('\n', line_end));
                let wide = |unit: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(unit).collect();
                for bytes in [saved.clone().into_bytes(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                    assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn latin_1_utf_32_and_truncated_utf_16_are_refused_with_advice() {
        for bytes in [&b"# Z\xfcrich"[..], b"\xff\xfe\0\0#\0\0\0", b"\xff\xfe#\0a"] {
            assert!(decode(bytes).unwrap_err().contains("save it as UTF-8"));
        }
    }
}
