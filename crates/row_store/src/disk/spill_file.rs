//! Keeps the index keys and pieces of a large checkpoint in files without a name, which end with the process.
//!
//! ```text
//! change   length of the key u32 | length of the value u32 | 1 if it is added, 0 if it is removed | key | value
//! ```

use crate::{Change, Error, Run, Spill};
use protocol::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

/// The memory of the changes that a checkpoint sorts at once, in bytes.
const MEMORY_MAX: usize = 16 << 20;

/// The files are created in this directory.
pub(super) struct SpillFiles<'a>(pub(super) &'a Path);

impl Spill for SpillFiles<'_> {
    fn memory_max(&self) -> usize {
        MEMORY_MAX
    }

    fn store(&self, changes: BTreeMap<Bytes, Option<Bytes>>) -> Result<Run<'static>, Error> {
        let dir = self.0.to_owned();
        let mut file = SpillFile::write(&dir, changes).map_err(Error::io("sort changes in", &dir))?;
        Ok(Box::new(std::iter::from_fn(move || file.next().map_err(Error::io("sort changes in", &dir)).transpose())))
    }
}

struct SpillFile {
    file: BufReader<File>,
    left: usize,
    /// The checksum of what was written, and of what has been read. A mismatch fails the checkpoint before it is durable.
    written: u64,
    read: Xxh3,
}

impl SpillFile {
    fn write(dir: &Path, changes: BTreeMap<Bytes, Option<Bytes>>) -> io::Result<Self> {
        let left = changes.len();
        let mut out = BufWriter::new(tempfile::tempfile_in(dir)?);
        let mut sum = Xxh3::new();
        for (key, value) in changes {
            let bytes = value.as_deref().unwrap_or_default();
            let lengths = [key.len(), bytes.len()].map(|length| (length as u32).to_be_bytes());
            let record = [lengths.as_flattened(), &[u8::from(value.is_some())], &key, bytes].concat();
            sum.update(&record);
            out.write_all(&record)?;
        }
        let mut file = out.into_inner()?;
        file.rewind()?;
        Ok(Self { file: BufReader::new(file), left, written: sum.digest(), read: Xxh3::new() })
    }

    fn next(&mut self) -> io::Result<Option<Change>> {
        let damaged = || io::Error::other("a temporary file has changed");
        if self.left == 0 {
            return if self.read.digest() == self.written { Ok(None) } else { Err(damaged()) };
        }
        self.left -= 1;
        let mut lengths = [[0; 4]; 2];
        self.file.read_exact(lengths.as_flattened_mut())?;
        let [key_length, value_length] = lengths.map(u32::from_be_bytes);
        let mut record = Vec::new();
        (&mut self.file).take(1 + u64::from(key_length) + u64::from(value_length)).read_to_end(&mut record)?;
        self.read.update(lengths.as_flattened());
        self.read.update(&record);
        let (is_added, rest) = record.split_first().ok_or_else(damaged)?;
        let (key, value) = rest.split_at_checked(key_length as usize).ok_or_else(damaged)?;
        Ok(Some((Bytes::copy_of(key), (*is_added == 1).then(|| Bytes::copy_of(value)))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_come_back_merged_and_leave_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let change =
            |number: u32| (Bytes::copy_of(&number.to_be_bytes()), number.is_multiple_of(5).then(Bytes::default));
        let store = |first| SpillFiles(dir.path()).store((first..30_000).step_by(3).map(change).collect()).unwrap();
        let runs = (0..3).map(store).collect();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(crate::spill::merge(runs).map(Result::unwrap).eq((0..30_000).map(change)));
    }
}
