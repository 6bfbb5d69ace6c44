//! Messages between nodes, and between a verifying client and its proxy.

use crate::hardened::{Attestation, Order};
use crate::merkle::Page;
use protocol::message::{EntryPosition, KeysListed, ListKeys, RangeRead, ReadRange, Service};
use protocol::{Bytes, Entry, Epoch, Key, NodeId, NodeSet, Range};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The kind and version bytes that start a [`Message`] on a peer link. Accord's messages have other kinds.
pub const PREFIX: [u8; 2] = Service::QuorumTables.prefix(1);

/// Why a node refuses a request that it cannot decode, such as one of a later release.
pub const MALFORMED: &str = "the request is malformed";

/// Why a quorum table's read fails if a replica cannot send its answer.
pub const ROW_TOO_LARGE: &str = "a row is too large to pass between nodes: the limit is 256 MiB, or 40 MiB before cluster \
                                 version 4; delete the row, or overwrite its largest columns";

/// Why a hardened table's read fails if the answers exceed 6 MiB.
pub const ANSWER_TOO_LARGE: &str =
    "a hardened row is too large to be read: an answer may have 6 MiB; delete the row, or write all of it again";

/// The causes of a [`Reply::Refused`] on which a client acts. Their texts are a part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusedFor {
    /// See [`MALFORMED`].
    Malformed,
    /// See [`ANSWER_TOO_LARGE`].
    AnswerTooLarge,
}

impl RefusedFor {
    /// Decodes what a node has sent; `None` for any other cause.
    pub fn of(text: &str) -> Option<Self> {
        match text {
            MALFORMED => Some(Self::Malformed),
            ANSWER_TOO_LARGE => Some(Self::AnswerTooLarge),
            _ => None,
        }
    }
}

/// The most bytes of an answer from a hardened table.
pub const DATA_MAX: usize = 6 << 20;

/// A SHA-256 hash. For a quorum table, a 128-bit XXH3 hash and zeros.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Digest(pub [u8; 32]);

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer)?.try_into().map(Self).map_err(serde::de::Error::custom)
    }
}

/// Authenticates the client of a request to each replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Auth {
    /// The client that sent the request.
    pub client: u32,
    /// The version of the table in the client's policy.
    pub version: u64,
    /// The MAC vector: one MAC of the request for each replica.
    pub seals: Vec<(NodeId, Bytes)>,
}

/// Entries to merge into a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Write {
    /// The partition.
    pub key: Key,
    /// The names and values.
    pub entries: Vec<Entry>,
    /// Whether the sender only passes on what others have signed.
    pub is_relayed: bool,
    /// Present if a verifying client waits for the replicas' statements.
    pub auth: Option<Auth>,
}

impl Write {
    /// Whether it is a client's write to a quorum table, and no repair.
    pub fn is_from_client(&self) -> bool {
        !self.is_relayed && self.auth.is_none()
    }
}

/// A query of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Read {
    /// The partition.
    pub key: Key,
    /// An encoded [`crate::Query`].
    pub query: Bytes,
    /// A verifying client's random bytes, which prove that the answers are fresh.
    pub nonce: Bytes,
    /// Present if a verifying client waits for the replicas' statements.
    pub auth: Option<Auth>,
}

/// Queries of partitions of one hardened table, under one MAC vector.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedRead {
    /// Each partition with an encoded [`crate::Query`]. All have the same replicas.
    pub queries: Vec<(Key, Bytes)>,
    /// The client's random bytes, which prove that the answers are fresh.
    pub nonce: Bytes,
    /// The client and its MACs.
    pub auth: Auth,
}

/// How much of its answer a replica sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Form {
    /// Only its digest.
    Digest,
    /// The entries without their signatures.
    Data,
    /// The entries as stored.
    Full,
}

/// Whether a replica has served a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Status {
    /// The write is durable, or the answer is.
    Ok,
    /// The replica has another definition of the table, or none.
    Outdated,
    /// The client lacks the permission.
    Denied,
    /// A timestamp is too far ahead of the replica's clock.
    Future,
    /// The request is malformed, or its signature or MAC is wrong.
    Invalid,
    /// The replica is overloaded or has no disk space.
    Busy,
}

/// What a replica says about one request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Statement {
    /// The replica.
    pub node: NodeId,
    /// Whether it served the request.
    pub status: Status,
    /// The digest of its answer without signatures, on which replicas with the same writes agree.
    pub digest: Option<Digest>,
    /// With [`Form::Full`], the digest of its answer as sent. A proxy could otherwise discredit a write by damaging
    /// its signature.
    pub full_digest: Option<Digest>,
    /// For a verifying client, the replica's MAC or signature of the request and the fields above.
    pub proof: Bytes,
}

impl Statement {
    /// A statement without an answer or a proof.
    pub fn bare(node: NodeId, status: Status) -> Self {
        Self { node, status, digest: None, full_digest: None, proof: Bytes::default() }
    }
}

/// A replica's reply to a read or write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Response {
    /// What it says.
    pub statement: Statement,
    /// Its encoded [`crate::Answer`].
    pub data: Option<Bytes>,
}

impl Response {
    /// Whether the response can be passed on. A lying replica could otherwise make its proxy's reply too large to send.
    pub fn is_small(&self) -> bool {
        self.statement.proof.len() <= 512 && !self.has_too_much_data()
    }

    /// Whether its answer exceeds the limit for hardened tables.
    pub fn has_too_much_data(&self) -> bool {
        self.data.as_ref().is_some_and(|data| data.len() > DATA_MAX)
    }
}

/// The entries of a table from `from` (inclusive) to `to` (exclusive; `None` is the end of the table), as far as both
/// nodes replicate them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// Also names the table.
    pub from: EntryPosition,
    /// In the same table.
    pub to: Option<EntryPosition>,
}

/// What a replica says about itself with a page of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Source {
    /// Names the placement by which it chose the ranges: the epoch of its policy for a hardened table, and otherwise
    /// the last epoch that changed a shard.
    pub epoch: u64,
    /// False while it refills the table.
    pub is_complete: bool,
}

/// Why a node has not passed a message on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Cause {
    /// A queue was full. Another attempt may succeed.
    Crowded,
    /// The message exceeds the limit of a link, or its answer exceeds [`DATA_MAX`].
    TooLarge,
}

/// A message between nodes. A reply has the `id` of its request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Message {
    /// Answered by `Response`.
    Write { id: u64, write: Write },
    /// Answered by `Response`.
    Read { id: u64, read: Read, form: Form },
    /// Answered by `Response`, whose data are [`crate::hardened::SharedAnswers`].
    SharedRead { id: u64, read: SharedRead, form: Form },
    /// A replica's reply.
    Response { id: u64, response: Response },
    /// Lists partitions. `is_fence` is always false, and keeps the positions of the fields.
    List { id: u64, list: ListKeys, is_fence: bool },
    /// The reply to `List`.
    Listed { id: u64, keys: KeysListed },
    /// Asks for the Merkle root of an interval, or with the sender's `leaves` for the entries under those that differ.
    Compare {
        id: u64,
        interval: Interval,
        leaves: Vec<Digest>,
        /// The ranges that both nodes replicate, for a receiver that may not know them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        ranges: Vec<Range>,
    },
    /// The reply to `Compare`. It covers the interval up to `to`.
    Compared {
        id: u64,
        to: Option<EntryPosition>,
        root: Digest,
        entries: Vec<(EntryPosition, Bytes)>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        source: Option<Source>,
    },
    /// The epoch of the sender's policy, or zero. A node with a newer one sends that.
    Epoch(u64),
    /// A signed policy.
    Policy(Bytes),
    /// Reads ranges of a quorum table.
    ReadRange { id: u64, read: Box<ReadRange> },
    /// The reply to `ReadRange`; `None` if the replica refuses.
    RangeRead { id: u64, found: Option<RangeRead> },
    /// Reads a page of a table that is changing its mode.
    FetchPage { id: u64, request: PageRequest },
    /// The reply to `FetchPage`; `None` if the replica refuses.
    Page { id: u64, page: Option<Page> },
    /// Stands in for the reply to any request, if that reply or the request was dropped. A host also makes one in the
    /// name of a peer.
    Dropped { id: u64, cause: Cause },
    /// Like `Read`, but an answer of more than `limit` bytes is `Withheld`.
    ReadWithin { id: u64, read: Read, form: Form, limit: u32 },
    /// The size of an answer that exceeds the limit of its `ReadWithin`.
    Withheld { id: u64, bytes: u32 },
    /// The times, in microseconds since 1970, before which the sender and all members have every deletion of the quorum
    /// tables. Requires cluster version 7.
    CaughtUp { own: u64, floor: u64 },
    /// The sender has no logged batch on a table with a view or unique index in this version of the schema. Requires
    /// cluster version 7.
    BatchesEnded(u64),
}

/// Which end of a message waits, and for which request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Waiter {
    /// The message is a request.
    Sender(u64),
    /// The message is a reply.
    Receiver(u64),
}

impl Message {
    /// The node that must get [`Self::Dropped`] if this message is not passed on.
    pub fn waiter(&self) -> Option<Waiter> {
        match *self {
            Self::Write { id, .. }
            | Self::Read { id, .. }
            | Self::ReadWithin { id, .. }
            | Self::SharedRead { id, .. }
            | Self::List { id, .. }
            | Self::Compare { id, .. }
            | Self::ReadRange { id, .. }
            | Self::FetchPage { id, .. } => Some(Waiter::Sender(id)),
            Self::Response { id, .. }
            | Self::Listed { id, .. }
            | Self::Withheld { id, .. }
            | Self::Compared { id, .. }
            | Self::RangeRead { id, .. }
            | Self::Page { id, .. } => Some(Waiter::Receiver(id)),
            Self::Epoch(_) | Self::Policy(_) | Self::Dropped { .. } => None,
            Self::CaughtUp { .. } | Self::BatchesEnded(_) => None,
        }
    }

    /// The partition of the largest entry in a write or a page.
    pub fn largest_partition(&self) -> Option<&Key> {
        let entries = match self {
            Self::Write { write, .. } => return Some(&write.key),
            Self::Compared { entries, .. } | Self::Page { page: Some(Page { entries, .. }), .. } => entries,
            _ => return None,
        };
        entries.iter().max_by_key(|(_, value)| value.len()).map(|(at, _)| &at.key)
    }

    /// Whether it is a request on a quorum table, whose replicas the sender has chosen by the cluster's metadata.
    pub fn depends_on_topology(&self) -> bool {
        match self {
            Self::Write { write: Write { key, .. }, .. }
            | Self::Read { read: Read { key, .. }, .. }
            | Self::ReadWithin { read: Read { key, .. }, .. } => !cql_txn::Storage::is_hardened(key.table),
            other => matches!(other, Self::List { .. } | Self::ReadRange { .. }),
        }
    }

    /// Appends the message with its [`PREFIX`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&PREFIX);
        crate::encode(self, out);
    }

    /// Decodes a message with its [`PREFIX`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        crate::decode(bytes.strip_prefix(&PREFIX)?)
    }
}

/// A request to a node's client port, in an envelope with the opcode `QUORUM`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Request {
    /// Sends a write to all replicas, and waits for `needed` of them besides those in `avoid`.
    Write { write: Write, needed: u8, avoid: NodeSet },
    /// Collects a quorum of answers besides those in `avoid`. With `is_full`, all replicas send their entries.
    Read { read: Read, is_full: bool, avoid: NodeSet },
    /// Collects the responses of a quorum, if possible besides those in `avoid`. They need not agree.
    SharedRead { read: SharedRead, avoid: NodeSet },
    /// Asks for the policy if its epoch is above this one.
    GetPolicy(u64),
    /// Installs a signed policy, and asks for the one that the node then has.
    PutPolicy(Bytes),
    /// Starts to repair the tables that have one of these names, as `keyspace` or `keyspace.table`; all if there is
    /// none. Needs a superuser if logins are on.
    Repair(Vec<String>),
    /// Asks how far the last repair has come.
    RepairProgress,
    /// Asks for which move of the hardened tables the node has all rows.
    Received,
    /// Asks this replica for the partitions in one of its shards of a hardened table. The data of its response is an
    /// encoded [`KeysListed`].
    List { list: ListKeys, nonce: Bytes, auth: Auth },
    /// Offers a policy if there is one, and asks for an [`Attestation`], with the policy if its epoch is `above` this one.
    Attest { nonce: Bytes, above: u64, offered: Option<Bytes> },
    /// A request that needs a superuser, from the holder of the administrator's key.
    Order(Order),
}

impl Request {
    /// Whether an encoded request is a `Read`, a `SharedRead` or a `Write`, without decoding it.
    pub fn is_read_or_write(encoded: &[u8]) -> bool {
        // MessagePack: a map with one entry, whose key is the name of the variant.
        [&b"\x81\xa4Read"[..], b"\x81\xaaSharedRead", b"\x81\xa5Write"].iter().any(|name| encoded.starts_with(name))
    }
}

/// The reply to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// What the replicas said.
    Responses(Vec<Response>),
    /// The signed policy.
    Policy(Option<Bytes>),
    /// The state of the last repair.
    Repair(RepairProgress),
    /// The node does not serve the request, for this reason.
    Refused(String),
    /// The epoch of the policy that began that move, or zero.
    Received(u64),
    /// The node's state, its signature of that and the nonce, and its signed policy.
    #[expect(missing_docs, reason = "the variant describes its fields")]
    Attested { attestation: Attestation, signature: Bytes, policy: Option<Bytes> },
}

impl Reply {
    /// Whether a replica has served the request, which it does only for a client with a key.
    pub fn was_served(&self) -> bool {
        matches!(self, Self::Responses(all) if all.iter().any(|response| response.statement.status == Status::Ok))
    }
}

/// The state of a node's last repair.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RepairProgress {
    /// The pairs of a table and a peer that remain to be compared.
    pub remaining: u64,
    /// Local entries that were compared with a peer's.
    pub compared: u64,
    /// Entries that were fetched and stored.
    pub fetched: u64,
    /// Why comparisons failed.
    pub failures: Vec<String>,
}

/// Asks a replica for a page of a table that is changing its mode.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    /// The start of the page. It also names the table.
    pub from: EntryPosition,
    /// The tokens of which the page has the entries that the replica holds.
    pub range: Range,
    /// The last epoch that has changed a shard. A replica with another placement refuses.
    pub reshaped: Epoch,
    /// The step that has frozen the range. Without one, the replica does not fence it, and the page is only an estimate.
    pub step: Option<u64>,
}
