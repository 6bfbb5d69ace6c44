//! Positions in the log.

use std::fmt;

/// A position in the log: the total bytes of all records appended up to that point.
///
/// It counts record headers and payloads over the life of the directory. It excludes segment headers and batch marks,
/// so the appending thread can compute positions without asking the writer thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BytePosition(pub u64);

impl BytePosition {
    /// The position before the first record.
    pub const ZERO: Self = Self(0);

    /// Advances the position by `bytes`, saturating at `u64::MAX`.
    pub fn plus(self, bytes: usize) -> Self {
        Self(self.0.saturating_add(bytes as u64))
    }
}

impl fmt::Display for BytePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
