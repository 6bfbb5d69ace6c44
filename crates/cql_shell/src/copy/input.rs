//! The files of a load. Each is read several times, so a pipe is first copied to a temporary file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use encoding_rs::{Encoding, UTF_8};

use super::options::Options;
use super::records::Records;
use crate::encoding::TextReader;
use crate::script;

const ENCODING_REMEDY: &str = "name the file's encoding, as in WITH ENCODING = 'windows-1252' or 'utf-16le'";

/// The first bytes of files that are mistaken for CSV, and what to do with them.
const OTHER_FORMATS: [(&[u8], &str); 3] = [
    (b"PK\x03\x04", "it is a workbook or a ZIP archive; save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "it is an Excel workbook; save it as CSV"),
    (b"\x1f\x8b", "it is compressed with gzip; unpack it"),
];

pub(super) struct Input {
    pub(super) path: PathBuf,
    spool: Option<File>,
}

/// What a pass over a whole file has found.
pub(super) struct Contents {
    has_byte: [bool; 256],
    /// Whether the text of NULL occurs between two quotes.
    pub(super) has_quoted_null: bool,
    /// Whether `\N` is a whole field after a tab.
    pub(super) has_postgres_null: bool,
    length: usize,
}

impl Contents {
    pub(super) fn has(&self, byte: u8) -> bool {
        self.has_byte[usize::from(byte)]
    }
}

impl Input {
    /// Finds the files that `names` lists. `None` is standard input.
    pub(super) fn all(names: Option<&str>, script: Option<&Path>) -> Result<Vec<Self>, String> {
        let Some(names) = names else {
            let spool = spool(io::stdin()).map_err(|error| format!("cannot buffer standard input: {error}"))?;
            return Ok(vec![Self { path: "stdin".into(), spool: Some(spool) }]);
        };
        let locate = |name: &str| script::locate(expand_home(name), script);
        let names = if locate(names).exists() { vec![names] } else { names.split(',').map(str::trim).collect() };
        let mut inputs = Vec::new();
        for name in names {
            let failed = |error: io::Error| format!("{name}: {error}");
            let beside = |error| expand_star(script.ok_or(error)?.with_file_name(name));
            for path in expand_star(locate(name)).or_else(beside).map_err(failed)? {
                let spool =
                    if path.is_file() { None } else { Some(File::open(&path).and_then(spool).map_err(failed)?) };
                inputs.push(Self { path, spool });
            }
        }
        Ok(inputs)
    }

    pub(super) fn records(&self, options: &Options) -> Result<Records, String> {
        Ok(Records::new(self.open(options.encoding).map_err(|error| error.to_string())?, options.dialect()))
    }

    /// Decodes the whole file.
    pub(super) fn contents(&self, options: &Options) -> Result<Contents, String> {
        let quoted_null = format!("{0}{1}{0}", char::from(options.quote), options.null());
        let contents = self.scan(options.encoding, &quoted_null).map_err(|error| error.to_string())?;
        // Text in another encoding is valid UTF-8 only if it is ASCII, or by a rare accident.
        if let Some(encoding) = options.encoding.filter(|encoding| *encoding != UTF_8)
            && encoding.is_ascii_compatible()
            && self.scan(None, &quoted_null).is_ok_and(|as_utf8| as_utf8.length != contents.length)
        {
            return Err(format!("the file is UTF-8, and not {}; leave ENCODING out", encoding.name()));
        }
        Ok(contents)
    }

    fn scan(&self, encoding: Option<&'static Encoding>, quoted_null: &str) -> io::Result<Contents> {
        let mut reader = self.open(encoding)?;
        let mut contents =
            Contents { has_byte: [false; 256], has_quoted_null: false, has_postgres_null: false, length: 0 };
        let mut previous = String::new();
        loop {
            let chunk = reader.read()?;
            if chunk.is_empty() {
                contents.has_postgres_null |= previous.ends_with("\t\\N");
                return Ok(contents);
            }
            for byte in chunk.bytes() {
                contents.has_byte[usize::from(byte)] = true;
            }
            contents.length += chunk.len();
            let joined = previous + &chunk;
            contents.has_quoted_null |= joined.contains(quoted_null);
            contents.has_postgres_null |=
                contents.has(b'\\') && ["\t\\N\t", "\t\\N\n", "\t\\N\r"].iter().any(|field| joined.contains(field));
            previous = chunk;
        }
    }

    pub(super) fn has_utf8_mark(&self) -> bool {
        let mut start = [0; 3];
        self.file().and_then(|file| file.read_at(&mut start, 0)).is_ok() && start == *b"\xef\xbb\xbf"
    }

    fn file(&self) -> io::Result<File> {
        self.spool.as_ref().map_or_else(|| File::open(&self.path), File::try_clone)
    }

    fn open(&self, encoding: Option<&'static Encoding>) -> io::Result<TextReader> {
        let file = self.file()?;
        let mut start = [0; 4];
        let length = file.read_at(&mut start, 0)?;
        if let Some((_, remedy)) = OTHER_FORMATS.iter().find(|(magic, _)| start[..length].starts_with(magic)) {
            return Err(io::Error::other(*remedy));
        }
        Ok(TextReader::with_encoding(Cursor { file, offset: 0 }, encoding, ENCODING_REMEDY))
    }
}

/// A reader with a position of its own. The clones of a `File` share theirs.
struct Cursor {
    file: File,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buffer, self.offset).inspect(|count| self.offset += *count as u64)
    }
}

fn spool(mut source: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut source, &mut file)?;
    Ok(file)
}

pub(super) fn expand_home(name: &str) -> PathBuf {
    match (name.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => Path::new(&home).join(rest),
        _ => name.into(),
    }
}

/// The files that match one `*` in the last part of the path, by name.
fn expand_star(pattern: PathBuf) -> io::Result<Vec<PathBuf>> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let Some((start, end)) = name.split_once('*') else { return Ok(vec![pattern]) };
    let mut paths = Vec::new();
    for entry in fs::read_dir(pattern.with_file_name("."))? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if !text.starts_with('.') && text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)) {
            paths.push(pattern.with_file_name(&name));
        }
    }
    paths.sort();
    if paths.is_empty() { Err(io::Error::other("no file matches")) } else { Ok(paths) }
}
