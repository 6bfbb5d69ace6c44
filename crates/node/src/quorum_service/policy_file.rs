//! The signed policy on disk. It holds the bytes that the administrator signed, so it needs no checksum.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("hardened").join("policy")
}

/// Whether the node has ever had a policy.
pub(crate) fn exists(data_dir: &Path) -> bool {
    path(data_dir).exists()
}

pub(super) fn read(data_dir: &Path) -> io::Result<Option<Vec<u8>>> {
    exists(data_dir).then(|| fs::read(path(data_dir))).transpose()
}

/// Replaces the policy atomically and durably.
pub(super) fn write(data_dir: &Path, signed: &[u8]) -> io::Result<()> {
    fs::create_dir_all(data_dir.join("hardened"))?;
    files::replace(&path(data_dir), |file| file.write_all(signed))?;
    File::open(data_dir)?.sync_all()
}
