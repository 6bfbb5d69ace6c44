//! The file in which a repair saves the target's rows before it changes them.
//!
//! Each line is a CRC-32 in hexadecimal, a space and a JSON object: first the header, then the rows. The header counts the
//! rows that are durable, and the repair changes only those. A reader can therefore tell the torn end that a killed
//! repair leaves from a file that has lost rows.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const FORMAT: u32 = 1;
const HEADER_BYTES_MAX: u64 = 64 << 10;
const ROW_BYTES_MAX: u64 = 2 << 30;

/// The header of an undo file, which is rewritten in place. Only the checksum and the count change, and both lie in the
/// file's first sector.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    format: u32,
    /// Twenty digits.
    rows: String,
    /// When the repair began, in microseconds.
    began: i64,
    cluster: String,
}

pub(crate) struct UndoWriter {
    pub(crate) path: PathBuf,
    pub(crate) rows: u64,
    header: Header,
    file: BufWriter<File>,
}

impl UndoWriter {
    /// Creates a file in `dir` that only its owner can read. It never replaces another.
    pub(crate) fn create(dir: &Path, cluster: &str, began: i64) -> io::Result<Self> {
        let time = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(began.unsigned_abs()));
        let path = dir.join(format!("accordd-repair-{}.undo", time.to_string().replace(['-', ':'], "")));
        let header = Header { format: FORMAT, rows: format!("{:020}", 0), began, cluster: cluster.to_owned() };
        let mut staged = tempfile::NamedTempFile::new_in(dir)?;
        staged.write_all(&encode(&header))?;
        staged.as_file().sync_all()?;
        let file = staged.persist_noclobber(&path)?;
        File::open(dir)?.sync_all()?;
        Ok(Self { path, rows: 0, header, file: BufWriter::new(file) })
    }

    pub(crate) fn append(&mut self, row: &impl Serialize) -> io::Result<()> {
        let line = encode(row);
        if line.len() as u64 > ROW_BYTES_MAX {
            return Err(io::Error::other(format!("a row takes more than {ROW_BYTES_MAX} bytes")));
        }
        self.file.write_all(&line)?;
        self.rows += 1;
        Ok(())
    }

    /// Makes all appended rows durable.
    pub(crate) fn commit(&mut self) -> io::Result<()> {
        let rows = format!("{:020}", self.rows);
        if rows == self.header.rows {
            return Ok(());
        }
        self.file.flush()?;
        let file = self.file.get_ref();
        // The count must not reach the disk before the rows.
        file.sync_data()?;
        self.header.rows = rows;
        file.write_all_at(&encode(&self.header), 0)?;
        file.sync_data()
    }
}

pub(crate) struct UndoReader {
    pub(crate) cluster: String,
    /// When the repair began, in microseconds.
    pub(crate) began: i64,
    /// The committed rows that have not been returned. At the end, they are those that are damaged or missing.
    pub(crate) rows_left: u64,
    lines_left: u64,
    file: BufReader<File>,
}

impl UndoReader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let invalid = || io::Error::other("it is not from a repair, or its first line is damaged");
        let mut file = BufReader::new(File::open(path)?);
        let header: Header = decode(&read_line(&mut file, HEADER_BYTES_MAX)?).ok_or_else(invalid)?;
        if header.format != FORMAT {
            return Err(io::Error::other(format!("it has the unknown format {}", header.format)));
        }
        let rows = header.rows.parse().map_err(|_| invalid())?;
        Ok(Self { cluster: header.cluster, began: header.began, rows_left: rows, lines_left: rows, file })
    }

    /// The next intact row, and the bytes of its line.
    pub(crate) fn next_row<T: DeserializeOwned>(&mut self) -> io::Result<Option<(T, usize)>> {
        while self.lines_left > 0 {
            let line = read_line(&mut self.file, ROW_BYTES_MAX)?;
            if line.is_empty() {
                break;
            }
            self.lines_left -= 1;
            if let Some(row) = decode(&line) {
                self.rows_left -= 1;
                return Ok(Some((row, line.len())));
            }
        }
        Ok(None)
    }
}

fn read_line(file: &mut BufReader<File>, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    file.take(bytes_max).read_until(b'\n', &mut line)?;
    Ok(line)
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let json = serde_json::to_string(value).expect("a line has no maps");
    format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes())).into_bytes()
}

fn decode<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    let (checksum, json) = str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
    if u32::from_str_radix(checksum, 16) != Ok(crc32fast::hash(json.as_bytes())) {
        return None;
    }
    serde_json::from_str(json).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    /// The rows 1 to 3 are committed, and 4 is not.
    fn killed_repair(dir: &Path) -> PathBuf {
        let mut writer = UndoWriter::create(dir, "new", 7).unwrap();
        for row in 1..=4 {
            writer.commit().unwrap();
            writer.append(&row).unwrap();
        }
        writer.path
    }

    /// The intact rows, and the count of the others.
    fn read(path: &Path) -> io::Result<(Vec<u32>, u64)> {
        let mut reader = UndoReader::open(path)?;
        let mut rows = Vec::new();
        while let Some((row, _)) = reader.next_row()? {
            rows.push(row);
        }
        Ok((rows, reader.rows_left))
    }

    #[test]
    fn the_file_is_private_is_never_replaced_and_has_a_pinned_format() {
        let dir = tempfile::tempdir().unwrap();
        let path = killed_repair(dir.path());
        assert!(path.ends_with("accordd-repair-19700101T000000.000007Z.undo"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(UndoWriter::create(dir.path(), "new", 7).is_err());
        let header = r#"{"format":1,"rows":"00000000000000000003","began":7,"cluster":"new"}"#;
        let rows = "83dcefb7 1\n1ad5be0d 2\n6dd28e9b 3\nf3b61b38 4\n";
        assert_eq!(fs::read_to_string(&path).unwrap()[9..], format!("{header}\n{rows}"));
    }

    #[test]
    fn any_cut_or_flipped_bit_is_noticed_unless_it_spares_the_committed_rows() {
        let dir = tempfile::tempdir().unwrap();
        let path = killed_repair(dir.path());
        let whole = fs::read(&path).unwrap();
        let committed = whole.len() - encode(&4).len();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for damaged in [&whole[..at], &flipped] {
                fs::write(&path, damaged).unwrap();
                match read(&path) {
                    Ok((rows, 0)) => assert_eq!(rows, [1, 2, 3], "byte {at}"),
                    _ => assert!(at < committed, "byte {at}"),
                }
            }
        }
    }
}
