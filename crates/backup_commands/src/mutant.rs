//! The bugs that the simulator injects into the commands, to show that its checks can fail.

/// An injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A missing segment counts as the end of the backup, so `verify` passes and `restore` stops there.
    HoleEndsBackup,
    /// A repeated restore takes the latest moment, and leaves the keyspace of the interrupted one behind.
    RepeatStartsAnother,
    /// A full backup whose cleanup has failed is tried again in its folder, which has a manifest by then.
    FinishedFolderReused,
    /// The capture of all keyspaces waits for one that cannot be read.
    CaptureWaitsForAll,
    /// Pruning deletes what the last full backup before the period replaces, also if that lacks a table.
    PruneTrustsLastFull,
    /// The full backup of a capture ends while writes can still commit below its point.
    PointLeftOpen,
    /// A command continues the files of any cluster that has the same configured id.
    ConfiguredIdSuffices,
}
