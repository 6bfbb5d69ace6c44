//! Messages that split a bundle.

use super::Stable;
use crate::bytes::Bytes;
use crate::key::Key;
use serde::{Deserialize, Serialize};

/// Lets the parts of a stable bundle go on without those that wait for dependencies. See [`crate::bundle::Parts`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Split {
    /// The decision in full. Its readers send a [`SplitRead`] whenever further keys are ready.
    pub stable: Stable,
    /// The data of the parts that are complete, sorted by key. Each replica applies them once their keys are ready.
    pub data: Vec<(Key, Bytes)>,
}

/// One store's data for some keys of a split bundle. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SplitRead {
    /// The data just before the execution time.
    pub data: Vec<(Key, Bytes)>,
    /// The store's keys at which the bundle still waits for dependencies.
    pub waiting: Vec<Key>,
}
