//! Messages that open, read and end a snapshot. The `snapshot` crate has the argument.

use super::{KeysListed, ListKeys, RangeDeps, RangeRead, ReadOk, ReadRange, Survey, Surveyed};
use crate::bytes::{Blob, Bytes};
use crate::deps::Deps;
use crate::key::{Key, Range, TableId};
use crate::timestamp::Hlc;
use serde::{Deserialize, Serialize};

/// Identifies a snapshot. Both fields are random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SnapshotId {
    /// What listings show.
    pub number: u64,
    /// Only the snapshot's client knows it, so a reader of a listing can neither renew nor release the snapshot.
    pub secret: u64,
}

/// The secret in the id of every statement snapshot.
const OF_STATEMENTS: u64 = u64::from_be_bytes(*b"no token");

impl SnapshotId {
    /// The id of a *statement snapshot*, which a coordinator holds while it computes one page of some statements. No client
    /// gets a token of it.
    pub const fn of_statements(number: u64) -> Self {
        Self { number, secret: OF_STATEMENTS }
    }

    /// Whether it is the id of a statement snapshot.
    pub const fn is_of_statements(self) -> bool {
        self.secret == OF_STATEMENTS
    }

    /// Whether the snapshot belongs to a client, and so counts against the limits of [`SnapshotTerms`].
    pub const fn is_of_client(self) -> bool {
        !self.is_moment() && !self.is_of_statements()
    }
}

/// A request about a snapshot, to all stores of a node. Its id has the shape of a [`super::ReadResolved`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UseSnapshot {
    /// The snapshot.
    pub id: SnapshotId,
    /// What the replica does.
    pub step: Box<SnapshotStep>,
}

/// What a replica does for a snapshot. Each time is that of the snapshot, which has the writes below it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotStep {
    /// Keep the rows as they are, and record later writes.
    Pin(SnapshotTerms),
    /// Vote only above this time, and add the writes below it to the pinned rows.
    Fix(Hlc),
    /// Vote only above this time, and name the writes that may execute below it. It needs no pinned rows.
    Name(Hlc, SnapshotScope),
    /// Read the pinned rows, if they have those of the named writes that execute below this time.
    Read(Hlc, Deps, SnapshotRead),
    /// Start the idle timeout again.
    Renew,
    /// End the snapshot for its client.
    Release,
    /// End the snapshot with this number, whatever its secret. With a role, only if that role has opened it.
    Cancel(Option<String>),
    /// [`Self::Pin`] for a request that its client may repeat.
    PinFor(SnapshotTerms, SnapshotOrigin),
    /// The client has come back with the snapshot's token, in a request with this timestamp.
    Resume(Option<i64>),
    /// The client has been sent the last page, and may still ask for it again.
    Finish,
    /// Prepare local reads. The snapshot's id is not used.
    Survey(Survey),
    /// [`Self::Pin`] of one table, for a [statement snapshot](SnapshotId::of_statements). It needs cluster version 7.
    PinTable(TableId),
}

/// The request that opens a snapshot. A driver may send it several times, and then uses only one of the snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotOrigin {
    /// Tells [`SnapshotTerms::role`] from an earlier or later role of that name.
    pub role_id: Option<u64>,
    /// A digest of the role, the statement and its values.
    pub digest: u64,
    /// The client's timestamp of the request, if it has one.
    pub sent: Option<i64>,
}

/// The owner and the limits of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotTerms {
    /// The client's role; `None` if logins are off.
    pub role: Option<String>,
    /// A replica that has this many open snapshots refuses the new one, unless another role has more than its share.
    pub count_max: u32,
    /// The snapshot ends once it has not been renewed for this many microseconds.
    pub idle_max: u64,
    /// The age at which the snapshot ends, in microseconds.
    pub age_max: u64,
}

/// The partitions whose writes a replica names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotScope {
    /// These, which are sorted.
    Keys(Vec<Key>),
    /// The first page of a token range.
    Range(ListKeys),
}

/// A read of pinned rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotRead {
    /// Perform [`crate::Semantics::read`] of this body on sorted keys.
    Keys(Vec<Key>, Blob),
    /// List partitions. The list need only be complete in these ranges.
    List(Vec<Range>, ListKeys),
    /// Run a body on each partition of some ranges.
    Range(ReadRange),
}

/// Why a snapshot cannot be read. Of several reasons, the client is told the last in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SnapshotLoss {
    /// The replica has restarted, or has missed the opening.
    Unknown,
    /// The replica has not served the rows for the whole life of the snapshot.
    Moved,
    /// The replica needed the memory, the disk space or the place for another snapshot.
    Evicted,
    /// The snapshot was not renewed in time.
    Idle,
    /// The snapshot has reached its maximum age.
    TooOld,
    /// The table has been dropped or truncated.
    TableChanged,
    /// Its client has ended it.
    Released,
    /// An operator has ended it, or has dropped its role.
    Cancelled,
}

/// The reply to [`UseSnapshot`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// No execution time that the replica has voted for, accepted or applied is later.
    Pinned(Hlc),
    /// The replica votes only above the snapshot's time. Sent after fsync.
    Fixed,
    /// The same, with the writes that it has named.
    Named(RangeDeps),
    /// See [`SnapshotRead::Keys`].
    Data(Vec<(Key, Bytes)>),
    /// See [`SnapshotRead::List`].
    Listed(KeysListed),
    /// See [`SnapshotRead::Range`].
    Range(RangeRead),
    /// Whether the replica had the snapshot that it was to renew or end.
    Found(bool),
    /// The replica lacks a named write, or its clock is below the snapshot's time. It may be asked again soon.
    Behind,
    /// The replica has too many snapshots.
    Full,
    /// The replica will never serve the request.
    Lost(SnapshotLoss),
    /// See [`SnapshotStep::Survey`].
    Surveyed(Surveyed),
}

impl SnapshotReply {
    /// Merges the replies of two stores. A refusal prevails.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self, other) {
            (Self::Pinned(one), Self::Pinned(other)) => Self::Pinned(one.max(other)),
            (Self::Named(one), Self::Named(other)) => Self::Named(one.join(other)),
            (Self::Data(mut data), Self::Data(other)) => {
                data.extend(other);
                data.sort_by(|one, next| one.0.cmp(&next.0));
                Self::Data(ReadOk::of(data).data)
            }
            (Self::Listed(one), Self::Listed(other)) => Self::Listed(one.join(other)),
            (Self::Range(one), Self::Range(other)) => Self::Range(one.join(other)),
            (Self::Found(one), Self::Found(other)) => Self::Found(one || other),
            (Self::Surveyed(one), Self::Surveyed(other)) => Self::Surveyed(one.join(other)),
            (Self::Fixed, Self::Fixed) => Self::Fixed,
            (Self::Lost(one), Self::Lost(other)) => Self::Lost(one.max(other)),
            (Self::Lost(loss), _) | (_, Self::Lost(loss)) => Self::Lost(loss),
            (Self::Full, _) | (_, Self::Full) => Self::Full,
            _ => Self::Behind,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_cluster_version_6_are_pinned() {
        let terms = SnapshotTerms { role: None, count_max: 3, idle_max: 4, age_max: 5 };
        let origin = SnapshotOrigin { role_id: Some(6), digest: 7, sent: Some(8) };
        let pinned: [(_, &[u8]); 3] = [
            (SnapshotStep::PinFor(terms, origin), b"\x81\xa6PinFor\x92\x94\xc0\x03\x04\x05\x93\x06\x07\x08"),
            (SnapshotStep::Resume(Some(9)), b"\x81\xa6Resume\x09"),
            (SnapshotStep::Finish, b"\xa6Finish"),
        ];
        for (step, bytes) in pinned {
            assert_eq!(rmp_serde::to_vec(&step).unwrap(), bytes);
        }
    }

    #[test]
    fn the_opening_of_a_statement_snapshot_is_pinned() {
        let request =
            UseSnapshot { id: SnapshotId::of_statements(1), step: Box::new(SnapshotStep::PinTable(TableId(64))) };
        assert_eq!(rmp_serde::to_vec(&request).unwrap(), b"\x92\x92\x01\xcfno token\x81\xa8PinTable\x40");
    }
}
