//! The data directory: journal, row checkpoint, replay, compaction and rebuild.

pub(super) mod checkpoint;
pub(super) mod compaction;
pub(super) mod durability;
pub(super) mod log;
pub(super) mod rebuild;
pub(super) mod recover;
pub(super) mod row_check;
pub(super) mod row_key;
