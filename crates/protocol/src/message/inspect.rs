//! Messages with which `accordd check` compares the replicas of a table.

use super::{EntriesHashed, EntryPosition, FetchEntries};
use crate::key::TableId;
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// Asks for the hashes of the old values in a page of rows. Its id has the shape of a [`super::ReadResolved`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InspectEntries {
    /// The shards, and the start of the page.
    pub fetch: FetchEntries,
    /// Where the page ends at the latest (exclusive).
    pub until: EntryPosition,
    /// A value is *old* if its write executed below this time.
    pub before: Hlc,
    /// The values that have expired at this time are left out. It is not below `before`.
    pub horizon: Hlc,
    /// About how many bytes to read.
    pub bytes: u64,
}

/// A fault that a replica finds in an entry by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EntryFault {
    /// The entry cannot be decoded.
    Undecodable,
    /// The secondary index with this id does not list the entry under one of its terms.
    Unindexed(TableId),
}

/// The reply to [`InspectEntries`], with the state of the replica at the instant of the read. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EntriesInspected {
    /// The rows that have an old value. There is no next page if this one has reached the end of the request.
    pub page: EntriesHashed,
    /// Some may lie beyond the end of the page.
    pub faults: Vec<(EntryPosition, EntryFault)>,
    /// The work of the read, in bytes.
    pub bytes: u64,
    /// The GC watermark of the shards. The rows have every write that executes below it.
    pub gc_before: Hlc,
    /// The rows have no later write, and were purged at no later horizon.
    pub latest: Hlc,
}

impl EntriesInspected {
    /// Merges the replies of two stores.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.faults.extend(other.faults);
        Self {
            page: self.page.join(other.page),
            faults: self.faults,
            bytes: self.bytes + other.bytes,
            gc_before: self.gc_before.min(other.gc_before),
            latest: self.latest.max(other.latest),
        }
    }
}
