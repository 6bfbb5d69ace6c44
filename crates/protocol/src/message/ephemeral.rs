//! Messages of ephemeral reads, which leave no record at any replica.

use crate::bytes::Bytes;
use crate::deps::Deps;
use crate::id::NodeId;
use crate::key::Key;
use crate::timestamp::Hlc;
use crate::txn::Txn;
use serde::{Deserialize, Serialize};

/// Asks which writes a read must come after. Nothing is recorded or promised.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GetEphemeralReadDeps {
    /// The definition; empty for all but the reader.
    pub txn: Txn,
    /// The replica that also returns data, if it has applied all dependencies that it reports.
    pub reader: NodeId,
}

/// The conflicting writes that a replica knows. Does not wait for fsync.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EphemeralReadDeps {
    /// The writes on the replica's keys, regardless of id. Transitive dependencies are omitted.
    pub deps: Deps,
    /// The reader's data, read after all of `deps` were applied there.
    pub data: Option<Vec<(Key, Bytes)>>,
    /// The replica's GC watermark when it listed `deps`, which may omit the writes below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gc_before: Option<Hlc>,
}

impl EphemeralReadDeps {
    /// What a reply to a bundle has in place of one GC watermark. Replicas with equal checksums have collected the same
    /// writes at each key.
    pub fn checksum<'k>(watermarks: impl Iterator<Item = (&'k Key, Hlc)>) -> Hlc {
        let hash = |(key, bound): (&Key, Hlc)| {
            let both = u128::from(key.routing.token.0.cast_unsigned()) << 64 | u128::from(bound.0);
            crate::murmur3(&both.to_be_bytes()).cast_unsigned()
        };
        Hlc(watermarks.map(hash).fold(0, u64::wrapping_add) & CHECKSUM_MASK)
    }

    /// Merges the replies of two stores to a bundle.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let mut data: Vec<(Key, Bytes)> = self.data.into_iter().chain(other.data).flatten().collect();
        data.sort_by(|one, next| one.0.cmp(&next.0));
        let sum = |(one, other): (Hlc, Hlc)| Hlc(one.0.wrapping_add(other.0) & CHECKSUM_MASK);
        Self {
            deps: self.deps.union(&other.deps),
            data: Some(data).filter(|data| !data.is_empty()),
            gc_before: self.gc_before.zip(other.gc_before).map(sum),
        }
    }
}

/// A clock value has 63 bits.
const CHECKSUM_MASK: u64 = u64::MAX >> 1;

/// Asks a replica to read once it has applied `deps`. The reply is a `ReadOk`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadEphemeral {
    /// The transaction's definition.
    pub txn: Txn,
    /// The union of the dependencies that a quorum of the shard reported.
    pub deps: Deps,
}
