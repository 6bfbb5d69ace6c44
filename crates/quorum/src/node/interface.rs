//! The inputs and effects of a [`super::Node`].

use super::{Checked, Checking, Internal, Outgoing, RangeRequest, Signing};
use auth::{AdminPublic, ClusterId, NodeSecrets};
use cql_txn::Schema;
use hardened_server::{Audit, Audited, Forgery};
use protocol::message::{FetchEntries, KeysListed, ListKeys, RangeRead, ReadRange};
use protocol::{Blob, Bytes, Entry, Key, Micros, NodeId, NodeSet, TableId, Topology};
use quorum_protocol::hardened::Policy;
use quorum_protocol::merkle::Page;
use quorum_protocol::message::{Message, PageRequest};
use quorum_protocol::{Answer, Consistency, Query};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a node needs to serve hardened tables.
#[derive(Clone, Debug)]
pub struct NodeKeys {
    /// The cluster.
    pub cluster: ClusterId,
    /// The key that signs the policy.
    pub admin: AdminPublic,
    /// The node's own keys.
    pub secrets: NodeSecrets,
}

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// Places quorum tables. The policy places hardened ones.
    pub topology: Arc<Topology>,
    /// The most bytes per second that this node fetches as a new replica.
    pub stream_rate: u64,
    /// `None` if peers use no MACs.
    pub keys: Option<NodeKeys>,
    /// How long a coordinator waits for replicas.
    pub timeout: Micros,
    /// How long a hint is kept; zero turns hints off.
    pub hint_window: Micros,
    /// The pause between two scheduled repairs; zero turns them off.
    pub repair_period: Micros,
    /// A random number, so that a late reply to an earlier process matches no request.
    pub first_id: u64,
    /// For quorum and for hardened tables: whether the store may lack writes that this node has acknowledged. The host
    /// must keep that durable until [`Effect::Refilled`].
    pub is_incomplete: [bool; 2],
}

/// A request from this node's client port.
#[derive(Clone, PartialEq, Debug)]
pub enum Submission {
    /// Merges entries into a partition of a quorum table.
    Write(Key, Vec<Entry>, Consistency),
    /// Reads a partition. For a hardened table the level is always a Byzantine quorum.
    Read(Key, Query, Consistency),
    /// Like `Read`, but it may fail with [`Failure::Withheld`] if the answer has more than this many bytes.
    ReadWithin(Key, Query, Consistency, usize),
    /// Lists partitions of a quorum table.
    List(ListKeys, Consistency),
    /// Reads a range of a quorum table. The outcome may be a mere listing.
    ReadRange(Box<RangeRequest>),
    /// An encoded [`quorum_protocol::message::Request`].
    Relay {
        /// The bytes from the client.
        request: Vec<u8>,
        /// Whether the client may run a repair.
        is_operator: bool,
        /// Identifies the client's connection. Each has its own budget for the signatures that it causes.
        connection: u64,
    },
    /// Reads a page from each of these replicas, for a change of mode.
    Pages(NodeSet, PageRequest),
    /// Like `Write`, but also waits for a majority of all replicas.
    Commit(Key, Vec<Entry>, Consistency),
    /// Sends nothing. The outcome is `Written` if enough replicas for a `Commit` are connected.
    CheckCommit(Key, Consistency),
    /// Writes to several partitions of quorum tables through the batch log.
    Batch(Vec<(Key, Vec<Entry>)>, Consistency, cql_txn::by_timestamp::WriteOrigin),
}

/// Why a submission failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Too few replicas are connected. Nothing was sent.
    Unavailable {
        /// Replicas needed.
        required: usize,
        /// Replicas connected.
        alive: usize,
    },
    /// Too few replicas served the request in time. A write may be stored on some.
    Timeout {
        /// Replicas needed.
        required: usize,
        /// Replicas that served it.
        received: usize,
    },
    /// Too many requests are in flight. Nothing was sent.
    Overloaded,
    /// The answer to a [`Submission::ReadWithin`] is too large.
    Withheld,
    /// The request is not valid.
    Invalid(&'static str),
    /// A majority has stored a `Commit`, but too few replicas for its level.
    BelowLevel {
        /// Replicas needed.
        required: usize,
        /// Replicas that stored it.
        received: usize,
    },
    /// Too few nodes have logged a `Batch` in time. Those that have will apply all of it.
    Unlogged {
        /// Nodes needed.
        required: usize,
        /// Nodes that logged it.
        received: usize,
    },
}

/// The result of a submission.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Enough replicas have the write.
    Written,
    /// The merged answer.
    Found(Answer),
    /// The merged list.
    Listed(KeysListed),
    /// What the replicas of a range agree on, and the other partitions as unread.
    RangeRead(RangeRead),
    /// An encoded [`quorum_protocol::message::Reply`].
    Relayed(Vec<u8>),
    /// No result.
    Failed(Failure),
    /// The merged pages, as far as all of them reach.
    Page(Page),
}

/// The result of a storage effect.
#[derive(Debug)]
pub enum Done {
    /// The write is durable.
    Stored,
    /// The encoded answer. Everything in it is durable.
    Read(Bytes),
    /// The partitions.
    Listed(KeysListed),
    /// What the range read has found. Everything in it is durable.
    RangeRead(RangeRead),
    /// The entries.
    Scanned(Page),
    /// The result of the audit.
    Audited(Audited),
    /// The store is overloaded or has no disk space, and did nothing.
    Refused,
}

/// An event.
#[derive(Debug)]
pub enum Input {
    /// A message from an authenticated peer.
    Message(NodeId, Message),
    /// A request, with a number for its [`Effect::Answer`].
    Submit(u64, Submission),
    /// The result of the effect with this ticket.
    Done(u64, Done),
    /// A [`hardened_server::Backlog`] has dropped a write.
    Forged(Forgery),
    /// The result of [`Effect::Sign`].
    Signed(Outgoing),
    /// The result of [`Effect::Check`].
    Checked(Checked),
    /// From another slice of this node.
    Internal(Internal),
    /// The oldest hints for a node, each with its number.
    Hints(NodeId, Vec<(u64, Bytes)>),
    /// The schema that Accord stores. Until the first, the node serves no quorum table.
    Schema(Arc<Schema>),
    /// The last `Schema` is as new as one that a quorum had after this node started.
    SchemaConfirmed,
    /// The active cluster version. A node that serves only hardened tables has none.
    Version(protocol::ClusterVersion),
    /// The placement of quorum tables, and the first epoch of the move in progress or zero.
    Topology(Arc<Topology>, protocol::Epoch),
    /// The connected peers.
    Live(NodeSet),
    /// The nodes that the failure detector suspects, perhaps with this one. They are asked last, and count as ever.
    Suspects(NodeSet),
    /// The round trips to the distant nodes. The nearest replicas are asked first.
    Distances(protocol::Distances),
    /// The fenced nodes that the operator removes or replaces. A refill of a quorum table waits for them only in
    /// shards where they still vote.
    Abandoned(NodeSet),
    /// Time has passed.
    Tick,
    /// The members of each data centre. It precedes the topology in which they are replicas.
    DataCentres(Vec<NodeSet>),
    /// The store of quorum tables is from an earlier process, so its batch log may have entries.
    ReplayBatchLog,
}

/// A party that has misbehaved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Culprit {
    /// A member.
    Node(NodeId),
    /// The holder of a client key.
    Client(u32),
}

impl std::fmt::Display for Culprit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {}", node.0),
            Self::Client(client) => write!(f, "client {client}"),
        }
    }
}

/// Something that a party sent to this node, and that no correct party sends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Evidence {
    /// Who sent it.
    pub culprit: Culprit,
    /// When, in microseconds since 1970.
    pub at: u64,
    /// What is wrong with it.
    pub what: String,
    /// Its first bytes.
    pub sample: Bytes,
}

/// Something for the host to do. It must answer each ticket with one [`Input::Done`].
#[derive(Debug)]
pub enum Effect {
    /// Send a message to other nodes. It may be lost. A host that drops it must tell its [`Message::waiter`].
    Send(NodeSet, Message),
    /// Answer the submission with this number.
    Answer(u64, Outcome),
    /// Merge entries into a partition. Later reads must see them. If [`super::Node::sealed`] knows the ticket, they must
    /// pass through a [`hardened_server::Backlog`].
    Write(u64, Key, Vec<Entry>),
    /// Answer an encoded query.
    Read(u64, Key, Bytes),
    /// List partitions.
    List(u64, ListKeys),
    /// Read ranges of a quorum table.
    ReadRange(u64, Box<ReadRange>),
    /// Read a page of a table's entries.
    Scan(u64, TableId, FetchEntries),
    /// Sign a response.
    Sign(Box<Signing>),
    /// Verify a replica's signature of its response.
    Check(Box<Checking>),
    /// Queue [`Input::Internal`] for this slice before any later effect.
    Pass(usize, Internal),
    /// Run an audit.
    Audit(u64, Audit),
    /// Remove the partitions of hardened or of quorum tables outside the sorted ranges, and stop removing others.
    #[expect(missing_docs, reason = "the variant describes its fields")]
    Retain { is_hardened: bool, kept: Vec<protocol::Range> },
    /// Record that the store of hardened or of quorum tables is complete, once its earlier writes are durable. The
    /// `doubtful` tables had too few other replicas with all their rows, so acknowledged writes may be lost.
    #[expect(missing_docs, reason = "the variant describes its fields")]
    Refilled { is_hardened: bool, doubtful: Vec<String> },
    /// Store a hint for a node. It may be lost.
    SaveHint(NodeId, Vec<u8>),
    /// Pass the oldest hints for a node to [`Input::Hints`].
    LoadHints(NodeId),
    /// Delete these hints for a node.
    DropHints(NodeId, Vec<u64>),
    /// Make the policy durable before any later effect.
    SavePolicy(Arc<Policy>),
    /// Store evidence. It may be lost.
    Accuse(Evidence),
    /// Run this body as a transaction that writes these sorted keys. The result is `Stored` if it has executed and was
    /// not rejected, else `Refused`.
    Transact(u64, Vec<Key>, Blob),
}

/// Sits between a node and its host, to make the node lie in a simulation, a demo or a benchmark.
pub trait Interceptor: Send + std::fmt::Debug {
    /// May change an input before the node gets it.
    fn input(&mut self, input: &mut Input);

    /// May change an effect before the host performs it.
    fn effect(&mut self, effect: &mut Effect);
}

/// Counters since the node started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Writes that this node coordinated or relayed.
    pub writes: u64,
    /// Reads that this node coordinated or relayed.
    pub reads: u64,
    /// Those that failed for want of replicas.
    pub failures: u64,
    /// Reads that needed the entries of all replicas.
    pub full_reads: u64,
    /// Reads that wrote entries back.
    pub read_repairs: u64,
    /// Range reads that this node coordinated and that replicas served.
    pub range_reads: u64,
    /// Hints passed to the host.
    pub hints_saved: u64,
    /// Hints that a replica has stored.
    pub hints_delivered: u64,
    /// Entries that repair has fetched.
    pub entries_repaired: u64,
    /// Writes that this replica verified by signature because their MAC was wrong.
    pub mac_fallbacks: u64,
    /// Requests that this replica refused.
    pub refusals: u64,
    /// Signatures made.
    pub signatures: u64,
    /// Signatures verified for a request or a repair.
    pub verifications: u64,
    /// Signatures verified for writes whose acknowledgements did not wait for that.
    pub background_verifications: u64,
    /// Requests that this replica passed to its store.
    pub served: u64,
    /// Conditional writes that this node has decided.
    pub conditional_writes: u64,
    /// Batches of this node's clients that went through the batch log.
    pub batches_logged: u64,
    /// Batches that this node has finished from its log.
    pub batches_replayed: u64,
    /// The batches that are in this node's log now.
    pub batches_held: u64,
    /// The held batches whose replays keep failing, although all members are connected.
    pub batches_stalled: u64,
    /// How often each party was caught.
    pub caught: BTreeMap<Culprit, u64>,
}

impl Counts {
    /// Adds the signatures that `backlog` has verified.
    pub fn add_backlog<T>(&mut self, backlog: &crate::Backlog<T>) {
        self.verifications += backlog.verifications();
        self.background_verifications += backlog.background_verifications();
    }

    /// Adds the counters of another slice.
    pub fn add(&mut self, other: &Self) {
        self.writes += other.writes;
        self.reads += other.reads;
        self.failures += other.failures;
        self.full_reads += other.full_reads;
        self.read_repairs += other.read_repairs;
        self.range_reads += other.range_reads;
        self.hints_saved += other.hints_saved;
        self.hints_delivered += other.hints_delivered;
        self.entries_repaired += other.entries_repaired;
        self.mac_fallbacks += other.mac_fallbacks;
        self.refusals += other.refusals;
        self.signatures += other.signatures;
        self.verifications += other.verifications;
        self.background_verifications += other.background_verifications;
        self.served += other.served;
        self.conditional_writes += other.conditional_writes;
        self.batches_logged += other.batches_logged;
        self.batches_replayed += other.batches_replayed;
        self.batches_held += other.batches_held;
        self.batches_stalled += other.batches_stalled;
        for (culprit, count) in &other.caught {
            *self.caught.entry(*culprit).or_default() += count;
        }
    }
}
