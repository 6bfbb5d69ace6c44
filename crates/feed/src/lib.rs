//! The feed: the committed changes of captured tables, as whole transactions in serial order. See
//! `docs/reference/feed.md`.
//!
//! Replicas keep each captured write under its execution time. A [`Round`] asks enough of them for a page, and finds
//! the time below which it is complete; [`coverage`] explains why. A [`Tail`] joins pages into whole transactions. A
//! [`Read`] serves one request of a consumer, with the schemas of a [`History`], and [`Answer::render`] writes its
//! JSON. A [`CaptureRead`] serves one request of a continuous backup.
//!
//! The crate performs no I/O, and reads no clock.
//!
//! The coordinator flags a transaction that writes a captured table. One second after a replica has learned that a
//! table has a feed, it refuses unflagged transactions on that table. A consumer that starts at `now` or `snapshot`
//! waits for that moment. Schema changes are captured too, so the node renders each change with the schema that was
//! current at its time.
//!
//! The cluster's metadata holds the time below which changes may be removed. Every node therefore knows that a cursor
//! is too old before any replica lacks a change.
//!
//! A shard that has lost its only replica records the gap among its own changes. The gap then moves with the shard, and
//! the feeds of other keyspaces go on.
//!
//! Changes are keys of the row store, in time order. Checkpoints, moves and rebuilds then carry them like rows. The
//! journal is compacted too soon to retain them.
#![deny(missing_docs)]

mod capture;
pub mod coverage;
mod cursor;
mod error;
mod history;
mod read;
mod reader;
mod render;
pub mod retention;
mod round;
mod selection;
mod tail;
#[cfg(test)]
mod tests;

pub use capture::{CaptureRead, Captured};
pub use cursor::{Cursor, Position, issuer};
pub use error::Error;
pub use history::History;
pub use read::{Answer, Read, Request};
pub use reader::{Context, Reader};
pub use render::{Event, Page};
pub use round::{Env, Merged, Round};
pub use selection::Selection;
pub use tail::{Batch, Tail};
