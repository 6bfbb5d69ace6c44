//! Settings of the log.

use crate::Error;
use crate::segment::{MARK_SIZE, SEGMENT_HEADER_SIZE};
use std::time::Duration;

/// The longest [`Options::sync_window`].
const WINDOW_MAX: Duration = Duration::from_millis(100);

/// When the journal reports a position as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// After the fdatasync that covers the position. All queued batches share one fdatasync.
    Group,
    /// Immediately after the write, with one fdatasync per interval. A power cut loses the writes acknowledged since
    /// the last sync. Intended for comparisons with systems that acknowledge before syncing; opening the log yields a
    /// warning.
    Periodic {
        /// Time between syncs.
        interval: Duration,
    },
}

/// Settings of a log directory.
#[derive(Clone, Debug)]
pub struct Options {
    /// Identifies the cluster and node. A log with a different owner is rejected.
    pub owner: [u8; 32],
    /// A random number, new at each start, that keeps client data from being mistaken for a batch mark.
    pub salt: u64,
    /// Largest size of a segment file, in bytes. 1 KiB to 1 GiB, default 32 MiB.
    pub segment_size: u32,
    /// A segment with records is sealed once it has been open for this long, so that an idle log can purge it. Default 1 h.
    pub segment_age_max: Duration,
    /// A record of up to this many bytes that does not fit a segment gets a larger one for itself. Default 0.
    pub oversized_max: usize,
    /// Maximum bytes queued for writing, default 1 GiB. The caller should shed load well below it.
    pub pending_max: usize,
    /// Cap on the bytes of all live segments, default 8 GiB.
    pub max_bytes: u64,
    /// Disk space in bytes that new segments must leave free, default 0. Old segments can only be deleted after a row
    /// checkpoint, which needs this space.
    pub left_free: u64,
    /// Maximum number of queued reads, default 1024.
    pub reads_max: usize,
    /// When positions are reported as durable.
    pub sync: SyncMode,
    /// Group commit: the minimum time between syncs under load. The default is 1.5 ms, and zero disables the wait.
    pub sync_window: Duration,
}

impl Options {
    /// Default settings for the given owner.
    pub fn new(owner: [u8; 32], salt: u64) -> Self {
        Self {
            owner,
            salt,
            segment_size: 32 << 20,
            segment_age_max: Duration::from_secs(3600),
            oversized_max: 0,
            pending_max: 1 << 30,
            max_bytes: 8 << 30,
            left_free: 0,
            reads_max: 1024,
            sync: SyncMode::Group,
            sync_window: Duration::from_micros(1500),
        }
    }

    /// The largest record, header included, in bytes.
    pub fn record_max(&self) -> usize {
        (self.segment_size as usize).saturating_sub(SEGMENT_HEADER_SIZE + MARK_SIZE).max(self.oversized_max)
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        let refuse = |key, reason: String| Err(Error::Setting { section: "journal", key, reason });
        if !(1 << 10..=1 << 30).contains(&self.segment_size) {
            return refuse("segment_size", format!("{} bytes; choose 1KiB to 1GiB", self.segment_size));
        }
        if self.pending_max < self.record_max() {
            return refuse("pending_max", format!("{} bytes cannot hold one record", self.pending_max));
        }
        if self.max_bytes < 2 * u64::from(self.segment_size) {
            return refuse("max_bytes", format!("{} bytes; choose at least two segments", self.max_bytes));
        }
        if self.max_bytes / u64::from(self.segment_size) >= u64::from(u16::MAX / 2) {
            return refuse("segment_size", "max_bytes needs more than 32766 segments; choose larger ones".into());
        }
        if self.reads_max == 0 {
            return refuse("reads_max", "0; choose at least 1".into());
        }
        if self.sync_window > WINDOW_MAX {
            return refuse(
                "sync_window",
                format!("{:?} would delay every reply; choose at most {WINDOW_MAX:?}", self.sync_window),
            );
        }
        match self.sync {
            SyncMode::Periodic { interval } if interval.is_zero() => {
                refuse("sync_interval", "must be above zero unless sync = \"group\"".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_errors_name_the_key() {
        let good = Options::new([0; 32], 0);
        assert!(good.validate().is_ok());
        let refused = |options: Options| options.validate().expect_err("the call fails").to_string();
        assert!(refused(Options { segment_size: 10, ..good.clone() }).contains("segment_size"));
        assert!(refused(Options { pending_max: 10, ..good.clone() }).contains("pending_max"));
        assert!(refused(Options { max_bytes: 10, ..good.clone() }).contains("max_bytes"));
        assert!(refused(Options { segment_size: 1 << 10, ..good.clone() }).contains("32766"));
        assert!(refused(Options { sync_window: Duration::from_secs(1), ..good.clone() }).contains("sync_window"));
        let sync = SyncMode::Periodic { interval: Duration::ZERO };
        assert!(refused(Options { sync, ..good }).contains("sync_interval"));
    }
}
