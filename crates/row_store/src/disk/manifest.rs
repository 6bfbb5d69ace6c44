//! Verifies the files of a row directory.
//!
//! lsm-tree writes a chain of checksums: `current` holds that of the version file, which holds that of each table. It
//! verifies neither when it opens a tree, although a flipped bit in the version file can change a table's sequence
//! numbers and bring overwritten values back. It also treats a directory without `current` as a new tree, whose next
//! open deletes all tables. This module checks the chain.

use crate::Error;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// lsm-tree's on-disk format version.
const FORMAT: u8 = 3;
/// lsm-tree's code for the 128-bit XXH3 checksum.
const XXH3: u8 = 0;
/// The list of a table's sections lies within this many bytes of its end.
const SECTIONS_MAX: u64 = 4096;

/// A table that the current version file lists.
pub(crate) struct TableEntry {
    pub(crate) path: PathBuf,
    pub(crate) checksum: u128,
    /// Added to the sequence number of every entry in the table.
    pub(crate) global_seqno: u64,
    /// Whether it is in the same run as the table before it.
    pub(crate) continues_run: bool,
}

/// Compares the checksum of a whole table file with the recorded one.
pub(crate) fn verify_table(path: &Path, checksum: u128) -> Result<(), Error> {
    let found = file_checksum(path).map_err(unreadable(path))?;
    if found == checksum { Ok(()) } else { Err(Error::damaged(path, "the table's checksum does not match")) }
}

/// Verifies a table's list of sections, for which the `sfa` crate allocates memory before it compares the checksum.
pub(crate) fn verify_sections(path: &Path, size: u64) -> Result<(), Error> {
    let mut tail = Vec::new();
    let tail_start = size.saturating_sub(SECTIONS_MAX);
    let read = File::open(path)
        .and_then(|mut file| file.seek(SeekFrom::Start(tail_start)).and_then(|_| file.read_to_end(&mut tail)));
    read.map_err(unreadable(path))?;
    // The file ends with the list's checksum, position and length.
    let is_intact = || {
        let mut trailer = &tail.last_chunk::<32>()?[..];
        let checksum = u128::from_le_bytes(take(&mut trailer)?);
        let start = usize::try_from(u64::from_le_bytes(take(&mut trailer)?).checked_sub(tail_start)?).ok()?;
        let length = usize::try_from(u64::from_le_bytes(take(&mut trailer)?)).ok()?;
        Some(xxh3_128(tail.get(start..)?.get(..length)?) == checksum)
    };
    if is_intact() == Some(true) {
        Ok(())
    } else {
        Err(Error::damaged(path, "the checksum of the table's sections does not match"))
    }
}

/// Verifies `current` and the version file, and lists the live tables, newest data first. A missing directory has none,
/// and neither has one whose creation was interrupted.
pub(crate) fn live_tables(dir: &Path) -> Result<Vec<TableEntry>, Error> {
    let current = dir.join("current");
    let pointer = match fs::read(&current) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                && !table_dir_entries(dir)?.iter().any(|path| is_table(path)) =>
        {
            return Ok(Vec::new());
        }
        read => read.map_err(unreadable(&current))?,
    };
    let mut rest = pointer.as_slice();
    let (Some(version), Some(checksum), Some([algorithm])) = (take(&mut rest), take(&mut rest), take(&mut rest)) else {
        return Err(Error::damaged(&current, "the file is truncated"));
    };
    if algorithm != XXH3 {
        return Err(journal::Error::Unknown {
            path: current,
            what: "checksum type",
            found: algorithm.into(),
            known: "0",
        }
        .into());
    }
    let path = dir.join(format!("v{}", u64::from_le_bytes(version)));
    let bytes = fs::read(&path).map_err(unreadable(&path))?;
    if xxh3_128(&bytes) != u128::from_le_bytes(checksum) {
        return Err(Error::damaged(&path, "the version file does not match the checksum in `current`"));
    }
    let malformed = || Error::damaged(&path, "the version file is malformed");
    let archive = sfa::Reader::from_reader(&mut io::Cursor::new(&bytes)).map_err(|_| malformed())?;
    let section = |name: &[u8]| {
        let entry = archive.toc().section(name)?;
        bytes.get(entry.pos() as usize..)?.get(..entry.len() as usize)
    };
    match section(b"format_version") {
        Some([FORMAT]) => section(b"tables").and_then(|list| decode_tables(dir, list)).ok_or_else(malformed),
        Some(&[found]) => {
            Err(journal::Error::Unknown { path, what: "row store format", found: found.into(), known: "3" }.into())
        }
        _ => Err(malformed()),
    }
}

/// Decodes the `tables` section: a counted list of levels, each of runs, each of tables.
fn decode_tables(dir: &Path, mut rest: &[u8]) -> Option<Vec<TableEntry>> {
    let mut tables = Vec::new();
    for _level in 0..u8::from_le_bytes(take(&mut rest)?) {
        for _run in 0..u8::from_le_bytes(take(&mut rest)?) {
            for nth in 0..u32::from_le_bytes(take(&mut rest)?) {
                let id = u64::from_le_bytes(take(&mut rest)?);
                rest = rest.strip_prefix(&[XXH3])?;
                let checksum = u128::from_le_bytes(take(&mut rest)?);
                let global_seqno = u64::from_le_bytes(take(&mut rest)?);
                let path = dir.join(format!("tables/{id}"));
                tables.push(TableEntry { path, checksum, global_seqno, continues_run: nth > 0 });
            }
        }
    }
    rest.is_empty().then_some(tables)
}

/// Lists the files that are not part of the tree and would keep lsm-tree from opening it: anything in `tables` that is not
/// a table, and a file named `version`, which lsm-tree takes as the sign of its first format.
pub(crate) fn stray_files(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut strays = table_dir_entries(dir)?;
    strays.retain(|path| !is_table(path));
    let version = dir.join("version");
    if version.exists() {
        strays.push(version);
    }
    Ok(strays)
}

pub(crate) fn table_dir_entries(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let tables = dir.join("tables");
    match fs::read_dir(&tables).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(Error::io("list", &tables)),
    }
}

/// Only the canonical spelling of an id counts: lsm-tree would load a file named `07` as table 7.
fn is_table(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.parse::<u64>().is_ok_and(|id| id.to_string() == name) && !path.is_dir()
}

fn file_checksum(path: &Path) -> io::Result<u128> {
    let mut file = BufReader::with_capacity(256 << 10, File::open(path)?);
    let mut hasher = Xxh3Default::new();
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hasher.digest128())
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// A missing file is damage. Other I/O errors, such as a denied permission, say nothing about the data.
pub(crate) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => Error::damaged(path, "the file is missing"),
        _ => Error::io("read", path)(error),
    }
}
