//! Records whether a store has every write that the node has acknowledged, in two empty files of its directory.
//!
//! | store   | file        | meaning                                               |
//! |---------|-------------|-------------------------------------------------------|
//! | exists  | none        | complete, as in the directory of an earlier release   |
//! | any     | `refilling` | incomplete; the file precedes the store's first write |
//! | missing | `unused`    | complete, because the node has never stored a write   |
//! | missing | none        | incomplete: the node is new, or has lost the store    |
//!
//! An old copy of the directory would bring its own files along. So a file beside the directory has a position, in eight
//! bytes, that the store's journal has reached. It trails the journal by up to a second and is not synced: a value that is
//! too low only lets a very recent copy pass, and one that is too high only causes a refill.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

const REFILLING: &str = "refilling";
const UNUSED: &str = "unused";

pub(super) fn has_store(dir: &Path) -> bool {
    dir.join("journal").exists() || dir.join("rows").exists()
}

/// Whether the store in `dir` may lack writes that the node has acknowledged.
pub(crate) fn is_incomplete(dir: &Path) -> bool {
    let is_unused = || dir.join(UNUSED).exists() && !is_old_copy(dir, 0);
    dir.join(REFILLING).exists() || !(has_store(dir) || is_unused())
}

fn position_file(dir: &Path) -> PathBuf {
    dir.with_extension("position")
}

/// Whether the store in `dir` has had a journal that was longer than `end`.
pub(super) fn is_old_copy(dir: &Path, end: u64) -> bool {
    let recorded = fs::read(position_file(dir)).ok().and_then(|bytes| bytes.try_into().ok());
    recorded.is_some_and(|bytes| u64::from_be_bytes(bytes) > end)
}

/// Records that the store has acknowledged the writes of its journal up to `position`.
pub(super) fn record_position(dir: &Path, position: u64) -> io::Result<()> {
    // Truncating would leave an empty file after a crash.
    let mut file = File::options().create(true).write(true).truncate(false).open(position_file(dir))?;
    file.write_all(&position.to_be_bytes())
}

/// Call it before an incomplete store is created or written.
pub(super) fn mark_refilling(dir: &Path) -> io::Result<()> {
    create(dir, REFILLING)?;
    remove(&position_file(dir))
}

/// Call it once the store exists, and before it acknowledges a write.
pub(super) fn mark_used(dir: &Path) -> io::Result<()> {
    remove(&dir.join(UNUSED))
}

/// Call it once the refilled rows are durable.
pub(super) fn mark_complete(dir: &Path) -> io::Result<()> {
    if !has_store(dir) {
        create(dir, UNUSED)?;
        remove(&position_file(dir))?;
    }
    remove(&dir.join(REFILLING))
}

/// Does not create the parent of `dir`, because a data directory that was removed must not come back in part.
fn create(dir: &Path, name: &str) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    File::create(dir.join(name))?.sync_all()?;
    for changed in dir.ancestors().take(2) {
        File::open(changed)?.sync_all()?;
    }
    Ok(())
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(file.with_file_name("."))?.sync_all()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_incomplete_from_its_loss_until_its_refill_has_ended() {
        let parent = std::env::temp_dir().join(format!("accordd-completeness-{}", std::process::id()));
        let dir = parent.join("quorum");
        let journal = dir.join("journal");
        assert!(mark_complete(&dir).is_err() && !parent.exists(), "the data directory is not created");
        fs::create_dir(&parent).unwrap();
        assert!(is_incomplete(&dir));
        mark_complete(&dir).unwrap();
        assert!(!is_incomplete(&dir), "the node has had nothing to store");

        fs::create_dir(&journal).unwrap();
        mark_used(&dir).unwrap();
        assert!(!is_incomplete(&dir));
        fs::remove_dir(&journal).unwrap();
        assert!(is_incomplete(&dir), "the store is lost, although its directory remains");

        mark_refilling(&dir).unwrap();
        fs::create_dir(&journal).unwrap();
        mark_used(&dir).unwrap();
        assert!(is_incomplete(&dir));
        mark_complete(&dir).unwrap();
        assert!(!is_incomplete(&dir));

        record_position(&dir, 9).unwrap();
        assert_eq!([8, 9].map(|end| is_old_copy(&dir, end)), [true, false]);
        fs::remove_dir(&journal).unwrap();
        create(&dir, UNUSED).unwrap();
        assert!(is_incomplete(&dir), "the directory is a copy from before the first write");
        mark_complete(&dir).unwrap();
        assert!(!is_incomplete(&dir));
        fs::remove_dir_all(&parent).unwrap();
    }
}
