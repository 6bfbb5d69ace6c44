//! The settings, inputs and effects of an [`super::Agent`].

use crate::{Change, Cluster, Copysets, Message, PendingDrops, Pressure, Proposal, Register};
use cql_txn::Schema;
use protocol::message::Reply;
use protocol::{
    Blob, Bytes, Distances, DroppedTables, Entry, Epoch, Hlc, Key, Micros, NodeId, NodeSet, Range, StoreReport,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The settings of an agent.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The interval between statuses. A node that misses six counts as down.
    pub heartbeat: Micros,
    /// A node that has been silent or unable to vote for less than this is never fenced.
    pub fence_after: Micros,
    /// The most bytes per second that this node receives as a new replica.
    pub stream_rate: u64,
    /// The bytes after which streamed rows are flushed, so that a restart continues from there.
    pub stream_flush: u64,
    /// How far sync points trail the clock, and the length of their periods.
    pub sync_point: (Micros, Micros),
    /// `None` if this node proposes no copysets.
    pub copysets: Option<Copysets>,
}

/// What the host knows about this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Local {
    /// The joined reports of the stores.
    pub stores: StoreReport,
    /// Whether the node's cluster has been founded. Until then the agent is silent.
    pub is_enabled: bool,
    /// Whether every node reports its links, and knows slow replicas, stuck keys and abandoned shards, which need cluster version 7.
    pub shares_links: bool,
    /// The id of the node's journal, if a rebuild has created that.
    pub rebuilt: Option<u64>,
    /// The journal's number of syncs, if records are waiting for the next one.
    pub awaited_sync: Option<u64>,
    /// See [`crate::Status::is_able`].
    pub is_able: bool,
    /// See [`crate::Status::is_behind`].
    pub is_behind: bool,
    /// See [`crate::Status::pressure`].
    pub pressure: Pressure,
    /// The last [`Cluster::move_stage`] for which this node has the rows of the tables that are not transactional.
    pub others_streamed: Epoch,
}

/// How much of a move this node has received and flushed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The first epoch of the move. Zero if the node has never received rows.
    pub since: Epoch,
    /// The complete shards.
    pub done: Vec<Range>,
    /// The shards of the current transfer, and its first incomplete partition.
    pub partial: Option<(Vec<Range>, Key)>,
    /// No write in the received rows executed later.
    pub latest: Hlc,
}

/// Entries of a node that was fenced, which another replica does not have with the same value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outdated {
    /// Their stored writes that executed below this time must go.
    pub floor: Hlc,
    /// Their partitions and names.
    pub entries: Vec<(Key, Bytes)>,
}

/// What a node has persisted.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The metadata.
    pub cluster: Arc<Cluster>,
    /// The schema.
    pub schema: Arc<Schema>,
    /// The last move.
    pub progress: Progress,
    /// The last [`Effect::SaveDrops`], or the default.
    pub drops: PendingDrops,
}

/// Identifies an effect that the host answers with [`Input::Done`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Job(pub(super) u64);

/// The keyspaces whose dropped tables no transaction may use any more when a change of the schema is acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AwaitedDrops(pub Vec<String>);

impl AwaitedDrops {
    /// For a change that says nothing about dropped tables.
    pub const NONE: Self = Self(Vec::new());

    /// The keyspaces in which two schemas differ.
    pub fn between(old: &Schema, new: &Schema) -> Self {
        let names = old.keyspaces.keys().chain(new.keyspaces.keys());
        Self(names.filter(|name| old.keyspaces.get(*name) != new.keyspaces.get(*name)).cloned().collect())
    }
}

/// An input to an agent.
#[derive(Clone, Debug)]
pub enum Input {
    /// The state of this node. It must come several times per heartbeat, and soon after each `Adopt` and `Drop`.
    Local(Local),
    /// See [`crate::Status::work`].
    Worked(u64),
    /// This node's distances, once it has measured them all, and after each change.
    Distances(Distances),
    /// A message from a peer's agent.
    Message(NodeId, Message),
    /// The gate holds a message of this peer.
    Ahead(NodeId),
    /// The link to a peer has opened or closed.
    Link(NodeId, bool),
    /// A local store has applied a write to a register.
    Written(Register, Bytes),
    /// A reply to `Effect::Request`.
    Reply(NodeId, Reply),
    /// An effect has ended, with whether it succeeded.
    Done(Job, bool),
    /// The result of a proposal; `None` if it did not execute or its outcome is unknown.
    Proposed(Job, Option<Blob>),
    /// An operator's request, with a ticket for the answer.
    Change(u64, Change),
    /// Asks for `Effect::Agreed` with this ticket once the nodes have this version of the schema.
    AwaitSchema(u64, u64, AwaitedDrops),
}

/// An action for the host. It must perform them in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Send a message to the agents of these nodes.
    Send(NodeSet, Message),
    /// Send a request to the stores of these nodes.
    Request(NodeSet, protocol::message::Message),
    /// Durably replace the local copy of a register.
    Persist(Job, Register, Bytes),
    /// Durably replace the progress of the move.
    SaveProgress(Job, Progress),
    /// Durably replace the pending drops.
    SaveDrops(Job, PendingDrops),
    /// Mark outgoing messages with the new epoch, give the topology to the coordinator and the stores, and then open the
    /// gate. A running `Erase` ends.
    Adopt(Arc<Cluster>),
    /// Make the stores refuse these tables.
    Drop(DroppedTables),
    /// Bind clients' statements against this schema.
    Publish(Arc<Schema>),
    /// Start the sync points of the replica sets that have these shards.
    SyncPoint(Vec<Range>),
    /// Give this check to the coordinator.
    ProgressCheck(protocol::ProgressCheck),
    /// Run a write transaction.
    Propose(Job, Proposal),
    /// Mark entries of the stores' rows as outdated, and then merge entries into the rows.
    Ingest(Job, Outdated, Vec<(Key, Entry)>),
    /// Prune the outdated entries, and make all rows durable. No replay may repeat a write that they have by now.
    Flush(Job),
    /// Durably remove the rows outside these ranges, also from the caches.
    Erase(Job, Vec<Range>),
    /// Answer an operator's request.
    Answer(u64, Result<(), String>),
    /// The nodes that are up have the schema, and no transaction can use a table whose drop was awaited.
    Agreed(u64),
    /// The cluster cannot take its next step, for this reason.
    Stuck(String),
}

/// The effects of one step, and the numbering of jobs.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) effects: Vec<Effect>,
    last_job: u64,
}

impl Outbox {
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn start(&mut self, effect: impl FnOnce(Job) -> Effect) -> Job {
        self.last_job += 1;
        self.effects.push(effect(Job(self.last_job)));
        Job(self.last_job)
    }
}
