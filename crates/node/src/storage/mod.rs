//! The data directory: journal, row checkpoint, replay, compaction and rebuild.

pub(super) mod buffers;
pub(super) mod checkpoint;
pub(super) mod compaction;
pub(super) mod dropped;
pub(super) mod durability;
mod import;
pub(super) mod layout;
pub(super) mod log;
pub(super) mod rebuild;
pub(super) mod recover;
mod replayer;
pub(super) mod row_check;
pub(super) mod row_limit;
