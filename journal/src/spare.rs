//! Preallocated files for future segments, so that the log cannot run out of disk space in the middle of a write.
//!
//! `spare-000018.log` is renamed to `segment-000018.log` once its header is durable. Its name therefore proves that
//! segment 17 existed, which detects the loss of the newest segment.
//!
//! That fails only after a crash between creating a segment and creating its spare.
//!
//! The next segment is preallocated. When the disk is too full for that, the current segment is a reserve for the work
//! in flight. The node can then refuse new work and stay up. Compaction may exceed `max_bytes`.

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::segment::{self, SegmentHeader};
use crate::{BytePosition, Error};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// The preallocated file of a future segment.
struct Spare {
    number: u64,
    file: Box<dyn DiskFile>,
}

/// The spare files, lowest number first.
#[derive(Default)]
pub(crate) struct Spares(VecDeque<Spare>);

impl Spares {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The file of the spare at `index`, which must exist.
    pub(crate) fn file(&mut self, index: usize) -> &mut dyn DiskFile {
        &mut *self.0[index].file
    }

    /// Preallocates files of `size` bytes, numbered from `next`, until there are `count`. Leaves at least `left_free`
    /// bytes of the disk free.
    ///
    /// # Errors
    /// `DiskFull`, which can be retried, or `Io` if the directory sync fails, which is permanent.
    pub(crate) fn fill(
        &mut self,
        count: usize,
        next: u64,
        dir: &Path,
        (size, left_free): (u64, u64),
        disk: &dyn Disk,
    ) -> Result<(), Error> {
        assert!(self.0.front().is_none_or(|spare| spare.number == next), "the first spare follows the last segment");
        while self.0.len() < count {
            let number = next + self.0.len() as u64;
            let path = path(dir, number);
            let reserved = reserve(&path, size, left_free, disk);
            let file = reserved.map_err(|source| {
                // Release the partial allocation.
                let _ = disk.remove(&path);
                Error::DiskFull { dir: dir.to_path_buf(), needed: size, refusal: source.to_string() }
            })?;
            // Sync after each file, so that a power cut cannot keep a spare and lose a lower-numbered one.
            disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
            self.0.push_back(Spare { number, file });
        }
        Ok(())
    }

    /// Durably turns the first spare into a segment with this header.
    pub(crate) fn take(
        &mut self,
        dir: &Path,
        header: &SegmentHeader,
        disk: &dyn Disk,
    ) -> Result<Box<dyn DiskFile>, Error> {
        let Some(Spare { number, mut file }) = self.0.pop_front().filter(|spare| spare.number == header.number) else {
            let reason = format!("internal error: segment {} was not preallocated", header.number);
            return Err(Error::io("begin a segment in", dir)(io::Error::other(reason)));
        };
        let from = path(dir, number);
        let to = segment::path(dir, number);
        // The header is durable before the rename, so a power cut never leaves a segment without one.
        file.write_at(0, &header.encode()).map_err(Error::io("write", &from))?;
        file.sync_data().map_err(Error::io("sync", &from))?;
        disk.rename(&from, &to).map_err(Error::io("rename to", &to))?;
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        Ok(file)
    }
}

/// Creates and preallocates a spare. One left by an earlier run is reused regardless of `left_free`: it holds at most a
/// header, its space is already allocated, and removing it could leave a gap before a later spare.
fn reserve(path: &Path, size: u64, left_free: u64, disk: &dyn Disk) -> io::Result<Box<dyn DiskFile>> {
    let (mut file, is_new) = match disk.open(path, OpenMode::CreateNew) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => (disk.open(path, OpenMode::Write)?, false),
        opened => (opened?, true),
    };
    file.reserve(size)?;
    if is_new {
        leaves(left_free, path, disk)?;
    }
    Ok(file)
}

/// Fails if less than `left_free` bytes are free. Succeeds if the free space cannot be queried.
fn leaves(left_free: u64, path: &Path, disk: &dyn Disk) -> io::Result<()> {
    match disk.free(path.parent().unwrap_or(path)) {
        Ok(free) if free < left_free => {
            let missing = (left_free - free).div_ceil(1 << 20);
            Err(io::Error::other(format!("{left_free} bytes are kept for rows, so free another {missing} MiB")))
        }
        _ => Ok(()),
    }
}

/// Fails if the lowest spare's number shows that the newest segment is missing.
pub(crate) fn check_newest(dir: &Path, names: &[String], newest: Option<u64>, end: BytePosition) -> Result<(), Error> {
    let Some(spare) = names.iter().filter_map(|name| number_of(name)).min() else { return Ok(()) };
    // An empty log may have spare 1, since the first segment also starts as a spare.
    if newest.unwrap_or(0) + 1 >= spare {
        return Ok(());
    }
    let reason = format!("the segment is missing, although its successor {} exists", path(dir, spare).display());
    Err(Error::Corrupt { path: segment::path(dir, spare - 1), offset: 0, position: end.0, reason })
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("spare-{number:06}.log"))
}

fn number_of(name: &str) -> Option<u64> {
    segment::number_of(&format!("segment-{}", name.strip_prefix("spare-")?))
}
