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
    /// The replica's GC watermark when it listed `deps`, which may omit the writes below it. Peers receive it from
    /// cluster version 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gc_before: Option<Hlc>,
}

/// Asks a replica to read once it has applied `deps`. The reply is a `ReadOk`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadEphemeral {
    /// The transaction's definition.
    pub txn: Txn,
    /// The union of the dependencies that a quorum of the shard reported.
    pub deps: Deps,
}
