//! Writes key files without losing existing ones.

use node::Error;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

/// A file to be written.
pub(crate) struct NewFile {
    path: PathBuf,
    text: String,
    is_secret: bool,
    may_replace: bool,
}

impl NewFile {
    pub(crate) fn public(path: PathBuf, text: &str) -> Self {
        Self { path, text: text.to_owned(), is_secret: false, may_replace: false }
    }

    pub(crate) fn secret(path: PathBuf, text: &str) -> Self {
        Self { is_secret: true, ..Self::public(path, text) }
    }

    /// Sets whether an existing file is backed up and replaced. Otherwise it is an error.
    pub(crate) fn replacing(self, may_replace: bool) -> Self {
        Self { may_replace, ..self }
    }

    /// Does everything but replace an existing file, and adds each file that it creates to `created`.
    fn stage(&self, created: &mut Vec<PathBuf>) -> io::Result<Staged> {
        let (name, mode) = (self.path.display(), if self.is_secret { 0o600 } else { 0o644 });
        if !(self.may_replace && self.path.exists()) {
            create(&self.path, self.text.as_bytes(), mode, created)?;
            let line = format!("wrote {name}{}\n", if self.is_secret { "  (secret, mode 0600)" } else { "" });
            return Ok(Staged { line, rename: None });
        }
        let path = self.path.canonicalize()?;
        let (backup, staged, old) = (unused_name(&path, "old"), unused_name(&path, "new"), path.metadata()?);
        create(&backup, &fs::read(&path)?, mode, created)?;
        create(&staged, self.text.as_bytes(), mode, created)?;
        // A node that runs as another user must still be able to read the file, and must never see a part of it.
        chown(&staged, Some(old.uid()), Some(old.gid()))?;
        fs::set_permissions(&staged, old.permissions())?;
        let line = format!("replaced {name}; the previous file is {}\n", backup.display());
        Ok(Staged { line, rename: Some((staged, path)) })
    }
}

/// A file that is written, but may have yet to take the place of an older one.
struct Staged {
    line: String,
    rename: Option<(PathBuf, PathBuf)>,
}

/// Writes `files` in order and returns a line for each. Changes nothing if one conflicts with another file or cannot
/// be written, so that no key is left without its certificate.
pub(crate) fn write_all(files: &[NewFile]) -> Result<String, Error> {
    let failed = |file: &NewFile, text: &str| Error::Failed(format!("{}: {text}", file.path.display()));
    for (at, file) in files.iter().enumerate() {
        if !file.may_replace && file.path.exists() {
            return Err(failed(file, "exists already; keys are never overwritten: keep them, or move them away first"));
        }
        if files[..at].iter().any(|earlier| earlier.path == file.path) {
            return Err(failed(file, "two files have this path; give each its own, with {id} for the node id"));
        }
    }
    let mut created = Vec::new();
    let mut staged = Vec::new();
    for file in files {
        match file.stage(&mut created) {
            Ok(done) => staged.push(done),
            Err(error) => {
                for path in &created {
                    let _ = fs::remove_file(path);
                }
                return Err(failed(file, &format!("cannot be written: {error}; no file was changed")));
            }
        }
    }
    let mut text = String::new();
    for (file, Staged { line, rename }) in files.iter().zip(staged) {
        if let Some((from, to)) = rename {
            fs::rename(from, to).map_err(|error| failed(file, &format!("cannot be replaced: {error}\n{text}")))?;
        }
        text += &line;
    }
    Ok(text)
}

/// The first of `path.suffix1`, `path.suffix2`, ... that does not exist.
fn unused_name(path: &Path, suffix: &str) -> PathBuf {
    let mut number = 1;
    loop {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{suffix}{number}"));
        if !Path::new(&name).exists() {
            return name.into();
        }
        number += 1;
    }
}

fn create(path: &Path, bytes: &[u8], mode: u32, created: &mut Vec<PathBuf>) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    let mut out = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    created.push(path.to_owned());
    out.write_all(bytes)?;
    out.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_written_leaves_all_others_as_they_were() {
        let dir = std::env::temp_dir().join(format!("accordd-key-files-{}", std::process::id()));
        let key = dir.join("node.key");
        write_all(&[NewFile::secret(key.clone(), "old")]).expect("written");
        let files = [
            NewFile::secret(key.clone(), "new").replacing(true),
            NewFile::public(dir.join("other"), "new"),
            NewFile::public(key.join("below a file"), "new"),
        ];
        let error = write_all(&files).expect_err("the last path is invalid").to_string();
        let left = (fs::read_to_string(&key).expect("the key"), fs::read_dir(&dir).expect("a directory").count());
        fs::remove_dir_all(&dir).expect("removed");
        assert!(error.ends_with("no file was changed"), "{error}");
        assert_eq!(left, ("old".to_owned(), 1));
    }
}
