//! The interface between consensus and the query language.

use crate::bytes::{Blob, Bytes};
use crate::key::Key;
use crate::timestamp::{Timestamp, TxnId};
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

/// Interprets transaction bodies, writes and rows, which are opaque to the protocol.
///
/// Every method is a pure function. Recovery may call it again on another node, replay may call `apply` on rows that
/// already hold the write, and both must produce the same bytes.
pub trait Semantics: Send + Sync + 'static {
    /// Checks that this build knows the format of `body`. Call it before [`Self::read`] and [`Self::execute`].
    fn check_format(&self, _body: &Blob) -> Result<(), UnknownFormat> {
        Ok(())
    }

    /// Extracts the data that `body` reads from `rows`, the stored partition of `key`, just before `at`.
    ///
    /// The result is empty if the transaction does not read this key.
    fn read(&self, body: &Blob, key: &Key, rows: Option<&[u8]>, at: Timestamp) -> Vec<u8>;

    /// Whether `body` reads nothing, so that its outcome does not depend on stored data.
    fn is_blind(&self, _body: &Blob) -> bool {
        false
    }

    /// Runs the transaction over the data read, sorted by key, one entry for each of its keys.
    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution;

    /// An execution without writes whose result is the error `why`. Empty for a language without error results.
    fn refuse(&self, _why: &str) -> Execution {
        Execution::default()
    }

    /// The partition after applying a write at `at`; `None` if nothing remains stored.
    ///
    /// Applying a write again, even after later writes, changes nothing. Fails if this build cannot decode the write or
    /// the rows.
    fn apply(
        &self,
        key: &Key,
        at: Timestamp,
        write: &[u8],
        rows: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, UnknownFormat>;
}
