//! The audit log's file, which is rotated by size and holds only whole lines.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The current file and its predecessors `.1` (the newest) to `.3`.
const FILES: u64 = 4;

pub(crate) struct RotatingFile {
    path: PathBuf,
    file_max_bytes: u64,
    is_failing: bool,
}

impl RotatingFile {
    pub(crate) fn open(path: &Path, max_bytes: u64) -> io::Result<Self> {
        let this = Self { path: path.to_owned(), file_max_bytes: max_bytes / FILES, is_failing: false };
        let (mut file, len) = this.reopen()?;
        // A power cut may have left a partial line, which must not merge with the next record.
        let mut last = *b"\n";
        if len > 0 && file.read_at(&mut last, len - 1).is_ok() && last != *b"\n" {
            let _ = file.write_all(b"\n");
        }
        Ok(this)
    }

    /// Appends a line and returns whether it was written. The first of a series of failures is logged.
    pub(crate) fn append(&mut self, line: &str) -> bool {
        let written = self.try_append(line);
        if let (Err(error), false) = (&written, self.is_failing) {
            tracing::error!("{}: cannot write the audit log: {error}; records are being dropped", self.path.display());
        }
        self.is_failing = written.is_err();
        written.is_ok()
    }

    fn try_append(&self, line: &str) -> io::Result<()> {
        let (mut file, mut len) = self.reopen()?;
        if len > 0 && len + line.len() as u64 > self.file_max_bytes {
            self.rotate()?;
            (file, len) = self.reopen()?;
        }
        file.write_all(line.as_bytes()).inspect_err(|_| drop(file.set_len(len)))
    }

    /// Opens the file and returns its length. Doing so for each line lets a log shipper move the file at any time.
    fn reopen(&self) -> io::Result<(File, u64)> {
        let file = File::options().create(true).read(true).append(true).mode(0o600).open(&self.path)?;
        let len = file.metadata()?.len();
        Ok((file, len))
    }

    fn rotate(&self) -> io::Result<()> {
        let ages = (0..FILES - 1).rev();
        ages.filter(|age| self.aged(*age).exists()).try_for_each(|age| fs::rename(self.aged(age), self.aged(age + 1)))
    }

    fn aged(&self, age: u64) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        if age > 0 {
            name.push(format!(".{age}"));
        }
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_keeps_the_newest_lines_within_the_limit() {
        let dir = std::env::temp_dir().join(format!("accordd-rotation-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("audit"), "torn").unwrap();
        let mut file = RotatingFile::open(&dir.join("audit"), 16).unwrap();
        assert_eq!(fs::read_to_string(dir.join("audit")).unwrap(), "torn\n");
        assert!((0..10).all(|nth| file.append(&format!("{nth}\n"))));
        let kept = [3, 2, 1, 0].map(|age| fs::read_to_string(file.aged(age)).unwrap());
        assert_eq!(kept, ["2\n3\n", "4\n5\n", "6\n7\n", "8\n9\n"]);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 4);
        fs::remove_dir_all(dir).unwrap();
        assert!(!file.append("lost\n"));
    }
}
