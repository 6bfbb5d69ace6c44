//! The mark of a log that was closed in order: where it ended, so that what is lost at its end while nobody runs is seen.
//!
//! ```text
//! closed.mark  | magic 8| format 4| position 8| newest segment 8| crc32 4|
//! ```

use crate::disk::{Disk, OpenMode, read_whole, remove_if_there, replace_durably};
use crate::{Error, Lsn, segment};
use std::io;
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 8] = b"accordE\n";
const FORMAT: u32 = 1;

/// Where a log ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ending {
    pub(crate) position: Lsn,
    pub(crate) segment: u64,
}

impl Ending {
    fn encode(self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&FORMAT.to_be_bytes());
        out.extend_from_slice(&self.position.0.to_be_bytes());
        out.extend_from_slice(&self.segment.to_be_bytes());
        let crc = crc32fast::hash(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out
    }

    /// Returns `None` for damaged bytes, and an error for an intact marker of another format.
    fn decode(bytes: &[u8], path: &Path) -> Result<Option<Self>, Error> {
        let intact = bytes.split_last_chunk().filter(|(body, crc)| crc32fast::hash(body).to_be_bytes() == **crc);
        let Some((format, fields)) = intact.and_then(|(body, _)| body.strip_prefix(MAGIC)?.split_first_chunk()) else {
            return Ok(None);
        };
        let found = u32::from_be_bytes(*format);
        if found != FORMAT {
            let path = path.to_path_buf();
            return Err(Error::Unknown { path, what: "shutdown marker format", found: found.into(), known: "1" });
        }
        let ([position, segment], []) = fields.as_chunks() else { return Ok(None) };
        Ok(Some(Self { position: Lsn(u64::from_be_bytes(*position)), segment: u64::from_be_bytes(*segment) }))
    }

    /// Leaves the mark. A log without one counts as stopped hard.
    pub(crate) fn write(self, dir: &Path, disk: &dyn Disk) -> Result<(), Error> {
        replace_durably(disk, dir, &path(dir), &self.encode())
    }

    /// The mark of the last stop; `None` if there is none that can be believed.
    pub(crate) fn read(dir: &Path, disk: &dyn Disk) -> Result<Option<Self>, Error> {
        let path = path(dir);
        match disk.open(&path, OpenMode::Read).and_then(|file| read_whole(&*file, 4096)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Self::decode(&read.map_err(Error::io("read", &path))?, &path),
        }
    }

    /// Takes the mark away; the caller makes that durable before it appends.
    pub(crate) fn remove(dir: &Path, disk: &dyn Disk) -> Result<(), Error> {
        remove_if_there(disk, &path(dir))
    }

    /// Refuses a log that ends before the mark.
    pub(crate) fn check(self, dir: &Path, end: Lsn) -> Result<(), Error> {
        if end >= self.position {
            return Ok(());
        }
        let reason = format!("the log was closed in order at position {} and now ends before it", self.position);
        Err(Error::Corrupt { path: segment::path(dir, self.segment), offset: 0, position: end.0, reason })
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join("closed.mark")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_reads_back_and_a_damaged_one_is_none() {
        let ending = Ending { position: Lsn(0x0102_0304), segment: 17 };
        let bytes = ending.encode();
        let golden = "6163636f7264450a0000000100000000010203040000000000000011860715e2";
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden);
        let decode = |bytes: &[u8]| Ending::decode(bytes, Path::new("closed.mark")).expect("a known format");
        assert_eq!(decode(&bytes), Some(ending));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert_eq!(decode(&bad), None, "byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
