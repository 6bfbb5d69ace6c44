//! The errors of the row store.

use protocol::{ReadId, UnknownFormat};
use std::io;
use std::path::PathBuf;

/// Why the row store cannot continue. Only a [full disk](Self::is_disk_full) and a skipped or postponed job are temporary.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("{path}: cannot {action}: {source}", path = path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is missing or fails verification.
    #[error("{path}: damaged row store: {reason}", path = path.display())]
    Damaged {
        /// The affected file or directory.
        path: PathBuf,
        /// The check that failed.
        reason: String,
    },
    /// Data passed its checksum, but this build cannot decode it.
    #[error(transparent)]
    Format(#[from] UnknownFormat),
    /// The lock, the marker or a file's format version was refused.
    #[cfg(feature = "disk")]
    #[error(transparent)]
    File(#[from] journal::Error),
    /// An earlier failure, or shutdown, has stopped the row store.
    #[error("{0}")]
    Stopped(String),
    /// A job has waited beyond [`crate::Job::skip_after`]. The row store goes on. It has the id if the job was a read.
    #[error("a query has waited too long for the disk")]
    Skipped(Option<ReadId>),
    /// A read of [`crate::Snapshot::cached`] needs the disk, or has used up its budget. The job runs again on a thread.
    #[error("a query needs more than the cached blocks")]
    NotCached,
}

impl Error {
    /// Whether the cause is a full disk or quota. Such an error loses no data, and the operation can be retried.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            #[cfg(feature = "disk")]
            Self::File(error) => error.is_disk_full(),
            _ => false,
        }
    }

    /// The last message of a node that stops because of this error.
    pub fn fatal_message(&self) -> String {
        match self {
            Self::Damaged { .. } | Self::Io { .. } => format!(
                "{self}; check the disk and restart the node, which verifies its rows; if it refuses to start, move the \
                 data directory away and run `accordd rebuild`"
            ),
            _ => self.to_string(),
        }
    }

    pub(crate) fn unknown(what: &str) -> Self {
        Self::Format(UnknownFormat(format!("{what} in the row store")))
    }
}
