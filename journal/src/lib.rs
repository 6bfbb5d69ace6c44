//! A node's write-ahead log of opaque records, and the marker of how much of it the rows cover. See
//! `docs/internals/formats.md`.
//!
//! [`Log`], [`Index`] and [`RecordReader`] make blocking calls on a [`Disk`], so tests can drive them under injected
//! faults. [`Journal`] does its I/O on background threads.
//!
//! To start, call [`DirLock::acquire`], replay the [`VerifiedLog`], then call
//! [`Journal::start`]. A reply that depends on a position may be sent only once [`Durable`] has reported that position.
//! No position is reported after [`Durable::Failed`].

mod batch;
mod blocks;
mod deletion_queue;
mod disk;
mod error;
mod fault_disk;
mod handle;
mod hlc;
mod index;
mod index_queue;
mod inspect;
mod lock;
mod log;
mod marker;
mod mount;
mod oldest;
mod options;
mod poison;
mod position;
mod reader;
mod record;
mod replay;
mod scan;
mod segment;
mod shutdown_marker;
mod space;
mod spare;
mod stopwatch;
mod verify;
mod version1;
mod window;
mod writer;

pub use batch::Batch;
pub use disk::{Disk, DiskFile, OpenMode, RealDisk};
pub use error::Error;
pub use fault_disk::{AfterFailure, FaultDisk};
pub use handle::{Journal, Stats};
pub use hlc::HlcReservation;
pub use index::{Index, Location};
pub use inspect::{Inspection, KindSummary, SegmentSummary};
pub use lock::DirLock;
pub use log::{IndexEntry, Log, Opened, Purged};
pub use marker::Marker;
pub use mount::Mount;
pub use oldest::Oldest;
pub use options::{Options, SyncMode};
pub use position::BytePosition;
pub use reader::{OnRead, Reader, RecordReader, Stored};
pub use record::{Kind, RECORD_HEADER_SIZE, RecordId};
pub use replay::{Replay, Replayed, Warning};
pub use segment::SEGMENT_HEADER_SIZE;
pub use space::Capacity;
pub use stopwatch::{Stopwatch, Timings};
pub use verify::VerifiedLog;
pub use writer::{Durable, OnDurable};
