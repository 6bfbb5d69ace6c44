//! The row store's files, which are an lsm-tree directory without a write-ahead log, and the threads that use them.
//!
//! To start, check the directory with [`Tables::read`], which changes nothing, then call [`RowStore::open`].

mod blocks;
mod cached;
mod code_cache;
pub(crate) mod compactor;
mod cursor;
pub(crate) mod levels;
mod long_key;
mod manifest;
mod merge_filter;
mod pace;
mod partition_filter;
mod pieces;
mod quarantine;
mod read_ahead;
mod readers;
mod reclaim;
mod scrub;
mod spill_file;
pub(crate) mod store;
mod tables;
#[cfg(test)]
mod testing;
pub(crate) mod tree;
mod writer;

pub use pace::Pace;
pub use quarantine::set_aside;
pub use store::{RowOptions, RowStore, StoreStats, space_for_rows};
pub use tables::{Tables, Verify};

use crate::Error;
use std::io;
use std::path::Path;

impl Error {
    fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_path_buf(), source }
    }

    fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_path_buf(), reason: reason.into() }
    }

    /// Converts an error of lsm-tree about `path`. Any error that the operating system did not report means damage.
    fn tree(path: &Path) -> impl Fn(lsm_tree::Error) -> Self {
        move |error| match error {
            lsm_tree::Error::Io(source) if source.kind() == io::ErrorKind::NotFound => {
                Self::damaged(path, "a file is missing")
            }
            lsm_tree::Error::Io(source)
                if source.raw_os_error().is_some() && source.kind() != io::ErrorKind::InvalidInput =>
            {
                Self::io("access the row store", path)(source)
            }
            lsm_tree::Error::ChecksumMismatch { .. } => Self::damaged(path, "a block's checksum does not match"),
            error => Self::damaged(path, format!("a table is malformed ({error})")),
        }
    }
}
