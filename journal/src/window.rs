//! Reads a segment sequentially through a small buffer, which is cheaper than allocating memory for the whole file.

use crate::disk::DiskFile;
use crate::record::{Head, RECORD_HEADER_SIZE};
use std::io;

/// Bytes per read, unless a record is longer. Small enough to stay in the CPU cache.
const PIECE: usize = 256 << 10;

/// The part of a file that was read last.
pub(crate) struct Window {
    file: Box<dyn DiskFile>,
    /// File size in bytes.
    size: usize,
    /// File offset of `bytes`.
    from: usize,
    bytes: Vec<u8>,
}

impl Window {
    pub(crate) fn new(file: Box<dyn DiskFile>) -> io::Result<Self> {
        let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
        Ok(Self { file, size, from: 0, bytes: Vec::new() })
    }

    /// Returns the bytes from offset `at`, including the whole record that starts there unless the file ends first.
    pub(crate) fn rest(&mut self, at: usize) -> io::Result<&[u8]> {
        loop {
            let known = self.known(at);
            let record = Head::peek(known).map_or(RECORD_HEADER_SIZE, |head| head.size());
            let wanted = record.min(self.size.saturating_sub(at));
            if known.len() >= wanted {
                break;
            }
            self.fill(at, wanted.max(PIECE))?;
        }
        Ok(self.known(at))
    }

    fn known(&self, at: usize) -> &[u8] {
        at.checked_sub(self.from).and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }

    fn fill(&mut self, at: usize, wanted: usize) -> io::Result<()> {
        self.bytes.resize(wanted.min(self.size - at), 0);
        let read = self.file.read_at(at as u64, &mut self.bytes)?;
        if read < self.bytes.len() {
            // The file was truncated after it was opened.
            self.bytes.truncate(read);
            self.size = at + read;
        }
        self.from = at;
        Ok(())
    }
}
