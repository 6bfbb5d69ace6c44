//! The files of a load. Each is read several times, so a pipe is first copied to a temporary file.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use encoding_rs::Encoding;

use crate::encoding::TextReader;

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

impl Input {
    /// Finds the files that `names` lists. `None` is standard input.
    pub(super) fn all(names: Option<&str>) -> Result<Vec<Self>, String> {
        let Some(names) = names else {
            let spool = spool(io::stdin()).map_err(|error| format!("cannot buffer standard input: {error}"))?;
            return Ok(vec![Self { path: "stdin".into(), spool: Some(spool) }]);
        };
        let names = if expand_home(names).exists() { vec![names] } else { names.split(',').map(str::trim).collect() };
        let mut inputs = Vec::new();
        for name in names {
            let failed = |error: io::Error| format!("{name}: {error}");
            for path in expand_star(expand_home(name)).map_err(failed)? {
                let spool =
                    if path.is_file() { None } else { Some(File::open(&path).and_then(spool).map_err(failed)?) };
                inputs.push(Self { path, spool });
            }
        }
        Ok(inputs)
    }

    /// Reads from the start. An earlier reader must not be used afterwards.
    pub(super) fn open(&self, encoding: Option<&'static Encoding>) -> io::Result<TextReader> {
        let mut file = self.spool.as_ref().map_or_else(|| File::open(&self.path), File::try_clone)?;
        let mut start = Vec::new();
        file.rewind()?;
        (&file).take(4).read_to_end(&mut start)?;
        if let Some((_, remedy)) = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(io::Error::other(*remedy));
        }
        file.rewind()?;
        Ok(TextReader::with_encoding(file, encoding, ENCODING_REMEDY))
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
