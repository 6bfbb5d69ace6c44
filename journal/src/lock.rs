//! Restricts a directory to one process.

use crate::Error;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// An exclusive lock on a directory, released on drop or when the process exits for any reason.
///
/// A lock that is dropped before [`record_pid`](Self::record_pid) leaves the directory's contents unchanged.
#[derive(Debug)]
pub struct DirLock {
    file: File,
    path: PathBuf,
    remove_on_drop: bool,
}

impl DirLock {
    /// Locks `dir/LOCK`. The directory must exist.
    ///
    /// # Errors
    /// `Locked` if another `DirLock`, in any process, holds the directory; `Io`.
    pub fn acquire(dir: &Path) -> Result<Self, Error> {
        let path = dir.join("LOCK");
        let is_new = !path.exists();
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let file = opened.map_err(Error::io("open the lock file", &path))?;
        let inode = |metadata: io::Result<fs::Metadata>| metadata.ok().map(|metadata| metadata.ino());
        match file.try_lock() {
            // The previous holder may have removed the file after this process opened it.
            Ok(()) if inode(file.metadata()) == inode(path.metadata()) => {
                Ok(Self { file, path, remove_on_drop: is_new })
            }
            Ok(()) | Err(TryLockError::WouldBlock) => Err(Error::Locked { holder: holder(&file), path }),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &path)(source)),
        }
    }

    /// Writes this process's id to the lock file, for the error message of other processes.
    pub fn record_pid(&mut self) {
        self.remove_on_drop = false;
        let text = format!("{}\n", std::process::id());
        // The id is only informational, so a full disk must not fail the start here.
        let _ = self.file.write_all_at(text.as_bytes(), 0).and_then(|()| self.file.set_len(text.len() as u64));
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        if self.remove_on_drop {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn holder(file: &File) -> String {
    // A holder that is still verifying the directory has not replaced its predecessor's id yet.
    match io::read_to_string(file.take(20)).ok().and_then(|text| text.trim().parse::<u32>().ok()) {
        Some(pid) => format!("another process (last opened for writing by process {pid})"),
        None => "another process".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_exclusive_and_leaves_no_file_until_the_pid_is_recorded() {
        let dir = std::env::temp_dir().join(format!("journal-lock-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("create the directory");
        drop(DirLock::acquire(&dir).expect("lock a new directory"));
        assert!(!dir.join("LOCK").exists());
        let mut held = DirLock::acquire(&dir).expect("lock the directory");
        held.record_pid();
        let refused = DirLock::acquire(&dir).expect_err("the directory is locked").to_string();
        assert!(refused.contains(&format!("process {}", std::process::id())), "{refused}");
        drop(held);
        DirLock::acquire(&dir).expect("lock the released directory");
        fs::remove_dir_all(&dir).expect("remove the directory");
    }
}
