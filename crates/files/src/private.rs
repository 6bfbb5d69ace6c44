//! Keeps other users out of a directory that holds rows.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const GROUP_AND_OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// Creates `dir` for its owner alone, or takes the permissions of all other users from an existing one.
///
/// A directory that belongs to another user, such as the root of a volume, cannot be closed. This user's entries in it
/// are closed instead. A directory for all users, such as `/tmp`, is left as it is. In both, the caller's umask must close
/// new files.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if fs::metadata(dir)?.permissions().mode() & STICKY != 0 || close(dir)? {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_type()?.is_symlink() {
            close(&entry.path())?;
        }
    }
    Ok(())
}

/// Returns false if `path` is open and belongs to another user.
fn close(path: &Path) -> io::Result<bool> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 {
        return Ok(true);
    }
    match fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHERS)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
        changed => changed.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_existing_directories_are_closed_unless_they_are_for_all_users() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("data/node-1");
        let mode_after = || {
            create_private_dir(&dir).unwrap();
            fs::metadata(&dir).unwrap().permissions().mode() & 0o1777
        };
        assert_eq!(mode_after(), 0o700);
        for (before, after) in [(0o755, 0o700), (0o770, 0o700), (0o1777, 0o1777)] {
            fs::set_permissions(&dir, Permissions::from_mode(before)).unwrap();
            assert_eq!(mode_after(), after);
        }
    }
}
