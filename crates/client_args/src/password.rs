//! Passwords and password files.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::Error;

/// Maximum size of a password file or a typed password, in bytes.
pub(crate) const BYTES_MAX: usize = 4096;

/// A password that `Debug` does not print.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl From<String> for Password {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Reads a file of one line, in UTF-8 or in UTF-16 with a byte-order mark.
///
/// The mark and trailing line endings are removed. Spaces are part of the password.
pub fn read_password_file(path: &Path) -> Result<String, Error> {
    let password = File::open(path).map_err(|error| error.to_string()).and_then(read);
    password.map_err(|reason| Error(format!("password file {}: {reason}", path.display())))
}

fn read(file: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() > BYTES_MAX {
        return Err(format!("larger than {BYTES_MAX} bytes; it must contain only the password"));
    }
    // UTF-32, and UTF-16 without a byte-order mark, decode with NULs.
    let text = files::decode_text(&bytes, false)
        .filter(|text| !text.contains('\0'))
        .ok_or("unsupported text encoding; save it as UTF-8")?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err("empty; it must contain the password".to_owned()),
        text if text.contains(['\r', '\n']) => Err("more than one line; it must contain only the password".to_owned()),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_line_endings_are_removed_and_spaces_are_kept() {
        for ending in ["", "\n", "\r\n", "\r", "\r\n\r\n"] {
            let plain = format!(" pä ss {ending}");
            let marked = format!("\u{feff}{plain}");
            let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect::<Vec<_>>();
            for bytes in [plain.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)] {
                assert_eq!(read(bytes).as_deref(), Ok(" pä ss "));
            }
        }
    }

    #[test]
    fn unusable_files_are_rejected_without_quoting_them() {
        for (bytes, reason) in [
            (&b""[..], "empty"),
            (b"\xef\xbb\xbf\r\n", "empty"),
            (b"alice\nsesame\n", "more than one line"),
            (b"sesame\xe9", "unsupported text encoding"),
            (b"s\0e\0", "unsupported text encoding"),
        ] {
            let error = read(bytes).unwrap_err();
            assert!(error.starts_with(reason) && !error.contains("sesame"), "{error}");
        }
        assert!(read(std::io::repeat(b'x')).unwrap_err().starts_with("larger than 4096 bytes"));
    }
}
