//! The data directory: journal, row checkpoint, replay and compaction.

pub(super) mod buffers;
pub(super) mod checkpoint;
pub(super) mod compaction;
pub(super) mod deltas;
pub(super) mod durability;
pub(super) mod layout;
pub(super) mod log;
pub(super) mod metadata;
pub(super) mod recover;
mod replayer;
pub(super) mod row_check;
pub(super) mod row_limit;
