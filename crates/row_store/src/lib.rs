//! Stores partitions of any size as ordered entries, in bounded memory. A [`protocol::RowFormat`] defines the entries
//! and the order of their versions. See `docs/internals/storage.md`.
//!
//! [`Rows`] holds one command store's write buffer and cache. A write never reads the disk. A read that the cache
//! cannot serve becomes a [`Job`], which runs on any thread against a [`Snapshot`] of the files. A [`Flush`] merges
//! sealed buffers into the files, and a [`Sweeper`] removes deleted and expired data from them.
//!
//! Only the `disk` module performs I/O. The simulator runs everything else on [`MemoryFiles`].
#![deny(missing_docs)]

mod buffer;
mod buffer_index;
mod cache;
mod cached_partition;
mod changes;
mod compare;
mod delta;
#[cfg(feature = "disk")]
pub mod disk;
mod entry_map;
mod erase;
mod error;
mod fetch;
mod flush;
mod group_horizons;
mod held;
mod index;
mod inspect;
mod job;
mod key;
mod large_rows;
mod layers;
mod list;
mod matching;
mod nearest;
mod neighbours;
mod pager;
mod pinned_read;
mod pins;
mod prune;
mod range;
mod reader;
mod resolved;
mod rows;
mod snapshot;
mod spill;
mod summary;
mod survey;
mod sweep;
mod terms;
mod turn;
mod update;
mod vector_codes;
mod version1;

pub use buffer::Buffer;
pub use changes::{Trimmer, change_after};
pub use erase::Eraser;
pub use error::Error;
pub use flush::{Checkpoint, Flush};
pub use group_horizons::GroupHorizons;
pub use held::HeldBudget;
pub use index::{StoredIndex, WantedIndex, build_indexes};
pub use job::{Job, JobResult, JobRunner};
pub use large_rows::{Excess, FullRows, LARGE_ROWS_MAX, LargeRows, RowSizes, row_hash};
pub use pager::{PageSource, page_of};
pub use pins::PinBudget;
pub use rows::{Rows, RowsConfig, RowsUsage, Started};
pub use snapshot::{Change, Cursor, MemoryFiles, Scan, Snapshot};
pub use spill::{Run, Spill};
pub use summary::{Summary, TableSize};
pub use survey::{PartitionSize, Survey, TableSurvey};
pub use sweep::Sweeper;
pub use turn::reserve_memory_with;
pub use vector_codes::VectorCodes;
pub use version1::Migration;
