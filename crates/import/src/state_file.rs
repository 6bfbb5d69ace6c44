//! Keeps the progress in a file, which one import at a time may use.

use crate::Error;
use crate::progress::Progress;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

pub(crate) struct StateFile {
    path: PathBuf,
    /// The file itself is replaced at each save, so the lock is on another.
    _lock: File,
}

impl StateFile {
    /// Returns the saved progress, or an empty one if there is no file.
    pub(crate) fn open(path: &Path, clusters: [String; 2]) -> Result<(Self, Progress), Error> {
        let unusable = |why: String| Error::Usage(format!("state file {}: {why}", path.display()));
        let lock = File::create(beside(path, "lock"))
            .map_err(|error| unusable(format!("{error}; choose another with --state")))?;
        lock.try_lock().map_err(|_| unusable("another import is using it".to_owned()))?;
        let file = Self { path: path.to_owned(), _lock: lock };
        let progress = match fs::read(path) {
            Ok(bytes) => Progress::decode(&bytes, &clusters),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Progress::new(clusters)),
            Err(error) => Err(error.to_string()),
        };
        let progress = progress.map_err(|why| unusable(format!("{why}; choose another with --state, or remove it")))?;
        Ok((file, progress))
    }

    /// After a crash the file is the old or the new one. Either is a valid place to continue.
    pub(crate) fn save(&self, progress: &Progress) -> Result<(), Error> {
        // Paging states contain primary keys.
        files::replace_private(&self.path, |file| file.write_all(&progress.encode()))
            .map_err(|error| self.failed(&error))
    }

    pub(crate) fn remove(self) -> Result<(), Error> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.failed(&error)),
            _ => Ok(()),
        }
    }

    fn failed(&self, error: &io::Error) -> Error {
        Error::Failed(format!("state file {}: {error}", self.path.display()))
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        // A lock file that stays is harmless.
        let _ = fs::remove_file(beside(&self.path, "lock"));
    }
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{ending}"));
    name.into()
}
