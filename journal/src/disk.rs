//! The file system interface, which lets tests run the log on a disk that injects faults.

use crate::Error;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Existing file, reads only.
    Read,
    /// Existing file, reads and writes.
    Write,
    /// A new file; an existing one is an error.
    CreateNew,
}

/// The file system operations that the log uses.
///
/// Directory entries become durable only through [`sync_dir`](Self::sync_dir), and file contents only through
/// [`DiskFile::sync_data`].
pub trait Disk: Send + Sync {
    /// Makes the directory and its missing parents, durably.
    fn make_dir(&self, dir: &Path) -> io::Result<()>;
    /// Opens one file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Names of the files in a directory, in no order; names that are not UTF-8 are left out.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Renames a file, replacing the target.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creates, renames and removes in this directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Free space, in bytes, on the file system that holds `dir`.
    fn free(&self, dir: &Path) -> io::Result<u64>;
}

/// An open file, addressed by byte offset.
pub trait DiskFile: Send {
    /// Reads until `out` is full or the file ends, and returns the number of bytes read.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes`; on error any part of them may have been written.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Preallocates disk space for the first `size` bytes, without changing the file's size or contents.
    ///
    /// Does nothing on a file system without preallocation, where a later write may find the disk full.
    fn reserve(&mut self, size: u64) -> io::Result<()>;
    /// Truncates or zero-extends the file to `size` bytes.
    fn truncate(&mut self, size: u64) -> io::Result<()>;
    /// Makes contents and size durable.
    fn sync_data(&mut self) -> io::Result<()>;
}

/// Reads a whole file of at most `max` bytes; a longer one is an error.
pub(crate) fn read_whole(file: &dyn DiskFile, max: u64) -> io::Result<Vec<u8>> {
    let size = file.size()?;
    if size > max {
        return Err(io::Error::other(format!("file has {size} bytes, at most {max} are expected")));
    }
    let mut bytes = vec![0; size as usize];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Replaces a small file so that a power cut leaves the old or the new one.
pub(crate) fn replace_durably(disk: &dyn Disk, dir: &Path, path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let fresh = path.with_extension("new");
    remove_if_there(disk, &fresh)?;
    let mut file = disk.open(&fresh, OpenMode::CreateNew).map_err(Error::io("create", &fresh))?;
    file.write_at(0, bytes).map_err(Error::io("write", &fresh))?;
    file.sync_data().map_err(Error::io("sync", &fresh))?;
    disk.rename(&fresh, path).map_err(Error::io("rename to", path))?;
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

pub(crate) fn remove_if_there(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match disk.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io("remove", path)),
    }
}

/// The operating system's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        if dir.is_dir() {
            return Ok(());
        }
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        if let Some(parent) = parent {
            self.make_dir(parent)?;
        }
        match fs::create_dir(dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        self.sync_dir(parent.unwrap_or(Path::new(".")))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode != OpenMode::Read).create_new(mode == OpenMode::CreateNew);
        Ok(Box::new(RealFile(options.open(path)?)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.extend(entry.file_name().into_string().ok());
            }
        }
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn free(&self, dir: &Path) -> io::Result<u64> {
        let found = nix::sys::statvfs::statvfs(dir)?;
        Ok(found.blocks_available() as u64 * found.fragment_size() as u64)
    }
}

struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < out.len() {
            match self.0.read_at(&mut out[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Only Linux preallocates. Elsewhere a full disk can fail a later write, which stops the node.
    #[cfg(not(target_os = "linux"))]
    fn reserve(&mut self, _size: u64) -> io::Result<()> {
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn reserve(&mut self, size: u64) -> io::Result<()> {
        use nix::errno::Errno;
        use nix::fcntl::{FallocateFlags, fallocate};

        let size = i64::try_from(size).map_err(io::Error::other)?;
        match fallocate(&self.0, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, size) {
            Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(()),
            reserved => Ok(reserved?),
        }
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }
}
