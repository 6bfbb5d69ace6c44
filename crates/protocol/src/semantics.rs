//! The interface between consensus and the query language.

use crate::bundle::Bundling;
use crate::bytes::{Blob, Bytes};
use crate::key::{Key, TableId};
use crate::rows::PartitionReader;
use crate::timestamp::{Timestamp, TxnId};
use crate::vector_query::{Ranked, VectorQuery};
use std::fmt;

/// Data that this build cannot decode, with a description of it.
///
/// The node must stop. Skipping a write, or rejecting a transaction that another build executes, would make replicas
/// diverge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnknownFormat(pub String);

impl fmt::Display for UnknownFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this build cannot decode {}; run the release that wrote it, or a later one", self.0)
    }
}

impl std::error::Error for UnknownFormat {}

/// The writes and result of executing a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Execution {
    /// One opaque write per written key, sorted by key, each key once.
    pub writes: Vec<(Key, Bytes)>,
    /// The client's result. A transaction that the language rejects has an error result and no writes.
    pub result: Blob,
}

/// The most bytes that one transaction may read, and that its result and writes may have.
///
/// They follow from its body and not from a configuration, because recovery may execute the transaction on another node
/// and must reach the same outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SizeLimits {
    /// Of the data of all keys.
    pub read: usize,
    /// See [`crate::Outcome::len_bytes`].
    pub outcome: usize,
}

impl SizeLimits {
    /// The limits that every release applies.
    pub const STANDARD: Self = Self { read: 12 << 20, outcome: 8 << 20 };

    /// Enough for the largest value that a request can hold.
    pub const LARGE: Self = Self { read: 20 << 20, outcome: 20 << 20 };
}

/// Performs [`Semantics::read`] of one body for any of its keys.
pub type KeyReader<'a> = Box<dyn Fn(&Key, &mut dyn PartitionReader) -> Vec<u8> + 'a>;

/// Runs one body on many partitions in key order, and collects what it finds.
pub trait RangeReader {
    /// Adds a partition. Returns false, and adds nothing, if the partition must be read by a transaction of its own.
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool;

    /// The size of what [`Self::take`] would return.
    fn size(&self) -> usize;

    /// Whether the partitions so far, including those taken, have all the rows that the body asks for.
    fn is_satisfied(&self) -> bool {
        false
    }

    /// Whether an index finds the rows within a partition. A wide partition is then left to a transaction of its own.
    fn uses_row_index(&self) -> bool {
        false
    }

    /// Returns the data of the partitions that were added since the last call.
    fn take(&mut self) -> Vec<u8>;

    /// Present if the body wants only the rows whose vectors rank highest. The caller may then leave out any row that
    /// enough others of the same [`Self::take`] outrank, and may pass each row of a partition to [`Self::read`] by itself.
    fn vector_query(&self) -> Option<VectorQuery> {
        None
    }

    /// Ranks the only row of `rows` for the [`Self::vector_query`], and adds nothing.
    fn rank(&mut self, _key: &Key, _rows: &mut dyn PartitionReader) -> Ranked {
        Ranked::Unknown
    }
}

/// Interprets transaction bodies, which are opaque to the protocol. [`crate::RowFormat`] interprets their writes.
///
/// Every method is a pure function. Recovery may call it again on another node, which must produce the same bytes.
pub trait Semantics: Send + Sync + 'static {
    /// Checks that this build knows the format of `body`. Call it before [`Self::read`] and [`Self::execute`].
    fn check_format(&self, _body: &Blob) -> Result<(), UnknownFormat> {
        Ok(())
    }

    /// Extracts the data that `body` reads from `rows`, the stored partition of `key`, just before `at`.
    ///
    /// The result is empty if the transaction does not read this key. It must not depend on what has been purged, and
    /// the read should stop once it exceeds [`crate::message::ReadOk::BYTES_MAX`].
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8>;

    /// Prepares to read several keys, so that `body` need not be decoded again for each.
    fn reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> KeyReader<'a> {
        Box::new(move |key, rows| self.read(body, key, rows, at))
    }

    /// Prepares to run `body`, which only reads and names one partition, on other partitions instead. With `None`, a
    /// range read only lists the partitions.
    fn range_reader<'a>(&'a self, _body: &'a Blob, _at: Timestamp) -> Option<Box<dyn RangeReader + 'a>> {
        None
    }

    /// Like [`Self::range_reader`], for a read whose `condition` has its time and says which partitions it may take.
    fn conditional_range_reader<'a>(&'a self, _body: &'a Blob, _condition: &[u8]) -> Option<Box<dyn RangeReader + 'a>> {
        None
    }

    /// Whether `body` is a step of bulk work. Its reads fill no cache, so that they evict none of the clients' rows.
    fn is_bulk(&self, _body: &Blob) -> bool {
        false
    }

    /// Whether `body` reads nothing, so that its outcome does not depend on stored data.
    fn is_blind(&self, _body: &Blob) -> bool {
        false
    }

    /// Whether a transaction with this `result` has run. If it was rejected, the same request may run again.
    fn has_taken_effect(&self, _result: &Blob) -> bool {
        true
    }

    /// The limits that apply to `body`.
    fn size_limits(&self, _body: &Blob) -> SizeLimits {
        SizeLimits::STANDARD
    }

    /// Runs the transaction over the data read, sorted by key, one entry for each of its keys.
    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution;

    /// Whether [`Self::execute`] may take more than a few milliseconds on this many bytes of data.
    fn is_costly(&self, _body: &Blob, _data_bytes: usize) -> bool {
        false
    }

    /// Whether `body` may be a member of a [`crate::bundle`].
    fn bundling(&self, _body: &Blob) -> Bundling {
        Bundling::Never
    }

    /// What [`Self::read`] would have returned in place of `data` if `write` had just been applied to `key`. `None` if
    /// that cannot be derived.
    fn read_after(&self, _body: &Blob, _key: &Key, _data: &[u8], _write: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// One write with the effect of `first` and then `second`, which `body` has made; `None` if they need two execution times.
    fn compose(&self, _body: &Blob, _first: &[u8], _second: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// `write` to `table` as the member at `index` of a bundle makes it.
    fn of_member(&self, _table: TableId, write: Bytes, _index: usize) -> Bytes {
        write
    }

    /// Whether `body`, which has these `keys`, may write to a captured table without leaving a change for the feed.
    fn evades_capture(&self, _body: &Blob, _keys: &[Key], _is_captured: &dyn Fn(TableId) -> bool) -> bool {
        false
    }

    /// Whether `body`, which has these `keys`, may write to a table without knowing the `generation` of its views.
    fn evades_views(&self, _body: &Blob, _keys: &[Key], _generation: &dyn Fn(TableId) -> Option<u32>) -> bool {
        false
    }

    /// An execution without writes whose result is the error `why`. Empty for a language without error results.
    fn refuse(&self, _why: &str) -> Execution {
        Execution::default()
    }
}
