//! The requests of `accordd backup` on the client port. Each follows [`PREFIX`], and its answer is a
//! `Result<Reply, String>`; both are MessagePack.

use crate::pieces::Piece;
use crate::{BackupId, Groups, Round, Stage};
use protocol::message::{EntriesFetched, FetchEntries, Service};
use protocol::{Bytes, Entry, Epoch, Hlc, Key, Micros, NodeId, Timestamp, TxnId, UnfinishedIds};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

pub use crate::refusal::Refusal;

/// The kind and version of a request.
pub const PREFIX: [u8; 2] = Service::Backup.prefix(1);

/// How long a node stays paused if the command does not resume it.
pub const PAUSE_MAX: Micros = Micros::from_secs(2);

/// A request to one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Answered by [`Reply::Described`].
    Describe,
    /// Keep the current row files, and record every write that they lack.
    Pin(BackupId),
    /// Answered by [`Reply::Probed`]. The node stops recording the writes that execute at or after a given time.
    Probe(BackupId, Option<Hlc>),
    /// Stop recording, and keep as many writes of each store as [`Probe::writes`] has counted.
    Freeze(BackupId, Vec<u64>),
    /// Keep a frozen snapshot from expiring. Fails if the node has none.
    Renew(BackupId),
    /// Answered by [`Reply::Page`]. Only transactional tables are read from the snapshot.
    Page(BackupId, Stage, FetchEntries),
    /// Drop the snapshot.
    Release(BackupId),
    /// Make the loaded entries durable, and then store the mark.
    Mark(Mark),
    /// Merge entries into the tables that are being restored, if the node has this [`crate::placement`].
    Load(BackupId, i64, Stage, Vec<(Key, Entry)>),
    /// Replace the schema, which must be the version before this one, and the roles unless they are empty.
    Install {
        /// The encoded schema.
        schema: Bytes,
        /// The encoded roles.
        roles: Bytes,
    },
    /// Answered by [`Reply::Version`].
    Version,
    /// Hold votes and proposals for at most [`PAUSE_MAX`], then probe.
    Pause(BackupId),
    /// End the pause and vote above this point from now on, then probe. Fails if the pause has lapsed.
    Resume(BackupId, Hlc),
    /// Raise the logical clock to the point of the backup that is being restored. The cluster time follows once two
    /// nodes have.
    Advance(BackupId, Hlc),
    /// A piece of a large request. The last gets that request's answer.
    Piece(Piece),
    /// Asks for a page of hardened tables, with a nonce. Answered by [`Reply::SignedPage`].
    SignedPage(BackupId, FetchEntries, Bytes),
    /// Start or stop capturing all transactional tables.
    Capture(bool),
    /// Answered by [`Reply::Changes`] or [`Reply::Gap`].
    Changes {
        /// The first execution time. `None` asks only for a time from which all writes are captured.
        from: Option<Timestamp>,
        /// The version of the roles that the command has.
        roles: u64,
    },
    /// Asks for what follows the last [`Reply::Piece`] on this connection.
    NextPiece,
    /// Like [`Self::Changes`] for some groups. It may also be answered by [`Reply::Hindered`], and by [`Reply::Gap`] only
    /// if all groups have one.
    ChangesOf {
        /// Whose rows to read. The changes to the schema come in any case.
        groups: Groups,
        /// As in [`Self::Changes`].
        from: Option<Timestamp>,
        /// As in [`Self::Changes`].
        roles: u64,
    },
    /// Like [`Self::Pin`], but probes do not wait for the transactions that have only keys of these groups.
    PinWithout(BackupId, BTreeSet<u8>),
    /// Tells the node what a continuous backup can restore.
    Report(CaptureReport),
    /// A step in the snapshot of the quorum tables.
    Quorum(BackupId, QuorumStep),
    /// Like [`Self::Page`], from that snapshot or from its batches.
    QuorumPage(BackupId, Stage, FetchEntries),
    /// Run an encoded `quorum::backups::MissingWrite` on a table that is being restored.
    Complete(BackupId, Bytes),
    /// Ask whether a keyspace may have more replicas than nodes.
    AllowsMissingReplicas,
    /// Answered by [`Reply::Identity`].
    Identity,
    /// Like [`Self::Report`], with the id and the name of the location.
    ReportOf(BackupId, String, CaptureReport),
    /// Expect no further reports about this location. [`Reply::Flag`] says if the node did.
    Retire(BackupId),
    /// [`Reply::Flag`] says whether clients must log in.
    HasLogins,
    /// Like [`Self::Describe`], without the metadata and the schema. Only a node that serves only hardened tables answers
    /// it, and such a node refuses [`Self::Describe`]. No node can therefore make a backup leave out the other tables.
    DescribeHardenedOnly,
    /// Like [`Self::Probe`], but these sorted transactions do not count as unfinished until they have an outcome. The reply
    /// has [`Probe::by_id`]. It needs cluster version 7.
    ProbeWithout(BackupId, Hlc, Vec<TxnId>),
}

/// The steps that `quorum::backups` explains, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum QuorumStep {
    /// Record the batches that are in the log, and those that enter it.
    Record,
    /// Keep the current rows. Fails if the node has a later epoch.
    Pin(Epoch),
    /// Record further batches as late ones.
    Seal,
    /// Stop recording. Fails if the recording is incomplete.
    Stop,
    /// Drop the recording.
    Discard,
    /// Keep the snapshot from expiring. Fails if the node has none.
    Renew,
    /// Drop the snapshot.
    Release,
}

impl Request {
    /// The request of one round of a barrier.
    pub fn of_round(id: BackupId, round: Round) -> Self {
        match round {
            Round::ProbeWithout(point, ids) => Self::ProbeWithout(id, point, ids),
            Round::Pause => Self::Pause(id),
            Round::Resume(point) => Self::Resume(id, point),
            Round::Probe(point) => Self::Probe(id, point),
        }
    }
}

/// The result of a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The request has taken effect.
    Done,
    /// The state of the node.
    Described(Description),
    /// The state of its snapshot.
    Probed(Probe),
    /// Whole entries in order.
    Page(EntriesFetched),
    /// The active cluster version.
    Version(u8),
    /// Whole entries in order, and the node's signature of their [`page_message`].
    SignedPage(EntriesFetched, Bytes),
    /// The changes of the whole cluster.
    Changes(Changes),
    /// Why the cluster no longer has all changes from that time on.
    Gap(String),
    /// A piece of an answer that exceeds the limits of the client port.
    Piece(Piece),
    /// One of the groups cannot be read, while the others may be.
    Hindered(Hindrance),
    /// The node's `[cluster] allow_missing_replicas`.
    AllowsMissingReplicas(bool),
    /// The identity of the cluster, which [`Description::metadata`] lacks.
    Identity(cluster::identity::Identity),
    /// Yes or no.
    Flag(bool),
}

/// Why the changes of one group cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hindrance {
    /// The group.
    pub group: u8,
    /// The cause, with the names of the keyspaces.
    pub why: String,
    /// Present if the changes before this time are lost for good. A request from this time on does not need them.
    pub lost_until: Option<Hlc>,
}

/// The state of a continuous backup. Its command sends it to all nodes at least once in each period.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CaptureReport {
    /// The last moment at which all tables can be restored.
    pub restorable: Option<Hlc>,
    /// The point of the last full backup that has all tables.
    pub full: Option<Hlc>,
    /// The intended time between two segments, in microseconds.
    pub period_us: u64,
    /// The intended time between two full backups, in microseconds.
    pub full_period_us: u64,
    /// What the command is waiting for, one cause to a line.
    pub problems: Vec<String>,
}

/// What a continuous backup reads at a time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Changes {
    /// See [`crate::Segment::changes`].
    pub changes: Vec<(Bytes, Bytes)>,
    /// Where the next request starts; `None` if the node has found no time yet.
    pub next: Option<Timestamp>,
    /// See [`crate::Segment::roles`]; `None` if the node has no newer version.
    pub roles: Option<(Hlc, Bytes)>,
    /// Whether a table [`crate::bypasses_feed`] during these changes, or UNDROP returns one.
    pub is_bypassed: bool,
}

/// What `node` signs when it answers a request, given with its nonce, with `page`.
pub fn page_message(
    cluster: &[u8; 16],
    node: NodeId,
    request: (&FetchEntries, &[u8]),
    page: &EntriesFetched,
) -> Vec<u8> {
    // Each party encodes the decoded values itself, so the bytes are canonical.
    let (fetch, nonce) = request;
    let digest = Sha256::digest(cluster::encode(&[], &(fetch, Bytes::copy_of(nonce), page)));
    [&b"AHC1.backup"[..], cluster, &node.0.to_be_bytes(), &digest].concat()
}

/// What a node knows about itself and its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Description {
    /// The node.
    pub node: NodeId,
    /// The cluster id in hexadecimal digits.
    pub cluster_id: String,
    /// The cluster name.
    pub cluster_name: String,
    /// The encoded metadata.
    pub metadata: Bytes,
    /// The encoded schema.
    pub schema: Bytes,
    /// The node's wall clock.
    pub now: Hlc,
    /// How far a restore has come on this node.
    pub mark: Option<Mark>,
}

/// The status of a node that records writes, in one round of probes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Probe {
    /// The epoch of its stores; zero if they differ.
    pub epoch: Epoch,
    /// No execution time that it has voted for, accepted or applied is later.
    pub highest: Hlc,
    /// The write transactions that it knows, that may execute before the given time, and that it has not applied.
    pub unfinished: u64,
    /// For each store, the number of recorded transactions that executed before the given time.
    pub writes: Vec<u64>,
    /// Only in the reply to [`Request::ProbeWithout`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_id: Option<UnfinishedIds>,
}

impl Probe {
    /// Adds what one store has found.
    pub fn add(&mut self, epoch: Epoch, highest: Hlc, unfinished: u64, writes: u64) {
        self.epoch = if self.writes.is_empty() || self.epoch == epoch { epoch } else { Epoch(0) };
        self.highest = self.highest.max(highest);
        self.unfinished += unfinished;
        self.writes.push(writes);
    }
}

/// The progress of a restore that a node has made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// The backup.
    pub backup: BackupId,
    /// The number of parts, counted through all stages.
    pub parts: u64,
}

impl Mark {
    /// The `parts` that end a restore on nodes that serve only hardened tables. Other nodes see the end in their schema.
    pub const COMPLETE: u64 = u64::MAX;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_pinned() {
        let mark = Mark { backup: BackupId(7), parts: 3 };
        let text = |request: Request| cluster::encode(&PREFIX, &request).escape_ascii().to_string();
        assert_eq!(text(Request::Mark(mark)), r"\xd2\x01\x81\xa4Mark\x92\xb00000000000000007\x03");
        assert_eq!(text(Request::Capture(true)), r"\xd2\x01\x81\xa7Capture\xc3");
        assert_eq!(text(Request::Changes { from: None, roles: 3 }), r"\xd2\x01\x81\xa7Changes\x92\xc0\x03");
        assert_eq!(text(Request::Identity), r"\xd2\x01\xa8Identity");
        assert_eq!(text(Request::HasLogins), r"\xd2\x01\xa9HasLogins");
        assert_eq!(text(Request::Retire(BackupId(7))), r"\xd2\x01\x81\xa6Retire\xb00000000000000007");
        assert_eq!(
            text(Request::ReportOf(BackupId(7), "b".to_owned(), CaptureReport::default())),
            r"\xd2\x01\x81\xa8ReportOf\x93\xb00000000000000007\xa1b\x95\xc0\xc0\x00\x00\x90"
        );
        assert_eq!(text(Request::Describe), r"\xd2\x01\xa8Describe");
        assert_eq!(text(Request::AllowsMissingReplicas), r"\xd2\x01\xb5AllowsMissingReplicas");
        assert_eq!(text(Request::Version), r"\xd2\x01\xa7Version");
        assert_eq!(text(Request::Pause(BackupId(7))), r"\xd2\x01\x81\xa5Pause\xb00000000000000007");
        assert_eq!(text(Request::Resume(BackupId(7), Hlc(3))), r"\xd2\x01\x81\xa6Resume\x92\xb00000000000000007\x03");
        assert_eq!(text(Request::Advance(BackupId(7), Hlc(3))), r"\xd2\x01\x81\xa7Advance\x92\xb00000000000000007\x03");
    }

    #[test]
    fn the_steps_of_a_quorum_snapshot_are_pinned() {
        let text = |step| cluster::encode(&[], &Request::Quorum(BackupId(7), step)).escape_ascii().to_string();
        assert_eq!(text(QuorumStep::Record), r"\x81\xa6Quorum\x92\xb00000000000000007\xa6Record");
        assert_eq!(text(QuorumStep::Pin(Epoch(3))), r"\x81\xa6Quorum\x92\xb00000000000000007\x81\xa3Pin\x03");
    }

    #[test]
    fn signed_pages_are_pinned() {
        let fetch = FetchEntries { ranges: Vec::new(), from: None };
        let request = cluster::encode(&PREFIX, &Request::SignedPage(BackupId(7), fetch.clone(), Bytes::copy_of(b"n")));
        let pinned = r"\xd2\x01\x81\xaaSignedPage\x93\xb00000000000000007\x92\x90\xc0\xc4\x01n";
        assert_eq!(request.escape_ascii().to_string(), pinned);
        let digest = Sha256::digest(b"\x93\x92\x90\xc0\xc4\x01n\x94\x90\xc0\x00\x00");
        let message = page_message(b"0123456789abcdef", NodeId(9), (&fetch, b"n"), &EntriesFetched::default());
        assert_eq!(message, [&b"AHC1.backup0123456789abcdef\0\0\0\x09"[..], &digest].concat());
    }
}
