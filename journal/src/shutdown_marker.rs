//! The clean-shutdown marker. It records where the log ended, so that a truncation while the node is stopped is
//! detected.
//!
//! ```text
//! closed.mark  | magic 8| format 4| position 8| newest segment 8| crc32 4|
//! ```

use crate::disk::{Disk, OpenMode, read_whole, remove_if_there, replace_durably};
use crate::{BytePosition, Error, segment};
use std::io;
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 8] = b"accordE\n";
const FORMAT: u32 = 1;

/// The end of the log at a clean shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShutdownMarker {
    pub(crate) position: BytePosition,
    pub(crate) segment: u64,
}

impl ShutdownMarker {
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
        Ok(Some(Self { position: BytePosition(u64::from_be_bytes(*position)), segment: u64::from_be_bytes(*segment) }))
    }

    /// Writes the marker. A log without one is treated as crashed.
    pub(crate) fn write(self, dir: &Path, disk: &dyn Disk) -> Result<(), Error> {
        replace_durably(disk, dir, &path(dir), &self.encode())
    }

    /// Reads the marker. Returns `None` if it is missing or damaged.
    pub(crate) fn read(dir: &Path, disk: &dyn Disk) -> Result<Option<Self>, Error> {
        let path = path(dir);
        match disk.open(&path, OpenMode::Read).and_then(|file| read_whole(&*file, 4096)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => Self::decode(&read.map_err(Error::io("read", &path))?, &path),
        }
    }

    /// Removes the marker. The caller must sync the directory before appending.
    pub(crate) fn remove(dir: &Path, disk: &dyn Disk) -> Result<(), Error> {
        remove_if_there(disk, &path(dir))
    }

    /// Fails if the log ends before the marker's position.
    pub(crate) fn check(self, dir: &Path, end: BytePosition) -> Result<(), Error> {
        if end >= self.position {
            return Ok(());
        }
        let reason = format!("the journal was closed cleanly at position {} but now ends earlier", self.position);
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
    fn marker_bytes_are_pinned_and_a_damaged_marker_is_ignored() {
        let shutdown_marker = ShutdownMarker { position: BytePosition(0x0102_0304), segment: 17 };
        let bytes = shutdown_marker.encode();
        let golden = "6163636f7264450a0000000100000000010203040000000000000011860715e2";
        let hex: String = hex::encode(&bytes);
        assert_eq!(hex, golden);
        let decode = |bytes: &[u8]| ShutdownMarker::decode(bytes, Path::new("closed.mark")).expect("a known format");
        assert_eq!(decode(&bytes), Some(shutdown_marker));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert_eq!(decode(&bad), None, "byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "{at} bytes");
        }
    }
}
