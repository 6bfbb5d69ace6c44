//! Stamps: what a replica needs to recognise a write that a driver has sent twice, or that arrives after a newer one.
//!
//! Cassandra's drivers resend and speculate because its ordinary tables order writes by the driver's timestamp. A
//! transactional table cannot do that across clients, so the replicas compare only the writes of one client. A stamp is
//! part of a PreAccept, needs cluster version 7, and is never stored. `command_store/src/recent_writes.rs` has the argument.

mod clock;
mod touch;

pub use clock::DriverClock;
pub use touch::{Change, Extent, Touch, Touches};

use crate::bytes::Bytes;
use crate::key::Key;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::fmt;

/// Describes one write of a client.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// A hash of the client's role, and of its `CLIENT_ID` or else its address.
    pub client: u64,
    /// The driver's timestamp, in microseconds. It is compared only with others of the same client.
    pub timestamp: i64,
    /// A hash of the statement and its values.
    pub digest: u32,
    /// The cluster time in microseconds at which the client sent the write, as its [`DriverClock`] estimates it.
    pub sent_at: u64,
    /// A cluster time before which the client had not sent the write, whatever its clock shows. At most `sent_at`.
    pub sent_after: u64,
    /// A cluster time by which the client had sent the write. Zero if its timestamps alone prove the order of its writes.
    pub sent_by: u64,
    /// The constants of this type that apply.
    pub flags: u8,
    /// For each written partition, its [`partition_id`] and its encoded [`Touch`]es. Sorted by id.
    #[serde(with = "crate::few")]
    pub partitions: SmallVec<(u64, Bytes), 2>,
}

impl Stamp {
    /// The write has no condition, no value from a read and no `USING TIMESTAMP`, so it makes its changes whatever is stored.
    pub const UNCONDITIONAL: u8 = 1;
    /// The write has a request id. A repeat is harmless, and may make no change.
    pub const HAS_REQUEST_ID: u8 = 2;
    /// The write may be acknowledged without running, if a newer one that began after `sent_by` has replaced all that it
    /// writes. It then counts as executed just before that one, which agrees with real time.
    pub const REPLACEABLE: u8 = 4;
    /// The driver takes a new timestamp for each attempt, and a caller waits for each write. Its equal timestamps are
    /// therefore no repeats, and its writes that are in flight together have no order.
    pub const SYNCHRONOUS: u8 = 8;
    /// The driver gives each speculative attempt a new timestamp, so an attempt looks like a new, equal write.
    pub const RENEWS: u8 = 16;
    /// The driver can be told to send the write again, which it does only if its caller still waits.
    pub const CONFIRMABLE: u8 = 32;

    /// This stamp for a transaction that may change anything in the partitions `keys`.
    pub fn on_whole(&self, keys: &[Key]) -> Self {
        let mut touches = Vec::new();
        Touch::UNKNOWN.put(&mut touches);
        let touches = Bytes::from(touches);
        let mut partitions: SmallVec<_, _> = keys.iter().map(|key| (partition_id(key), touches.clone())).collect();
        partitions.sort_unstable_by_key(|(id, _): &(u64, Bytes)| *id);
        Self { partitions, ..*self }
    }
}

/// Names a partition in a stamp. Two partitions have the same id about as rarely as the same token.
pub fn partition_id(key: &Key) -> u64 {
    key.routing.token.0.cast_unsigned() ^ u64::from(key.table.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A replica's reasons to suspect an abandoned speculative attempt. It objects if it has both, and otherwise tells them
/// with its vote. `command_store/src/recent_writes/attempts.rs` has the argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Doubts {
    /// Another client's write to the same cells began after this one was sent. The vote is then not for the id.
    pub is_overtaken: bool,
    /// An equal write of the client may have been in flight with this one.
    pub may_be_attempt: bool,
}

impl Doubts {
    /// The doubts of two replicas or writes together.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            is_overtaken: self.is_overtaken || other.is_overtaken,
            may_be_attempt: self.may_be_attempt || other.may_be_attempt,
        }
    }
}

/// Why a replica casts no vote for a stamped write. If replicas disagree, the greatest objection counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Objection {
    /// The replica no longer knows all that the client has written since it sent this write.
    TooOld,
    /// Another attempt, or another write of the client to the same cells, is unfinished.
    Unfinished,
    /// This [`Stamp::CONFIRMABLE`] write may be an abandoned attempt, which would undo the write of another client.
    Unconfirmed,
    /// A newer write of the client has replaced all that this [`Stamp::REPLACEABLE`] one writes.
    Replaced,
    /// A newer write of the client to the same cells has been applied.
    Overtaken,
    /// A write of the client with the same timestamp, statement and values has been applied.
    Repeated,
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooOld => {
                "the write arrived too late to be checked against the client's newer writes, so this attempt was not \
                 applied; an earlier attempt may have been. If the write is new, repeat it and check the client's clock"
            }
            Self::Unfinished => {
                "an earlier attempt, or another write of this client to the same cells, is still unfinished, so this \
                 attempt was not applied; the earlier one may be"
            }
            Self::Unconfirmed => "this attempt may be speculative, and was not applied; send the write again",
            Self::Replaced => "a newer write of this client has replaced all that this one writes",
            Self::Overtaken => {
                "a newer write of this client to the same cells came first, so this attempt was not applied; if the two \
                 have no order, as those of two threads, repeat this one; otherwise wait for each write before you send \
                 the next"
            }
            Self::Repeated => {
                "this client has sent the same write twice, and the other attempt has been applied, so this one was not; \
                 if they were two operations, repeat one"
            }
        })
    }
}
