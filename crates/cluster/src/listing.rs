//! An operator's requests on the client port, and the state of the cluster that answers them.

use crate::{Agent, Change, MovePhase, State};
use protocol::{Hooks, NodeId, NodeSet, Now};
use serde::{Deserialize, Serialize};

/// A request of `accordd node`. It follows [`crate::PREFIX`], and the reply is a `Result<Listing, String>`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Changes nothing.
    List,
    /// Is answered once the change is committed, which is before any data has moved.
    Change(Change),
    /// Changes nothing, and is refused if the change would be. Released nodes cannot decode it.
    Check(Change),
    /// Asks what a move waits for. The reply is a `Result<Option<String>, String>`. Released nodes cannot decode it.
    Explain,
    /// Asks what [`Change::Abandon`] would lose. The reply is a `Result<Abandonment, String>`. It needs a node of 0.7.0.
    Preview(NodeSet),
    /// Asks for a transaction that cannot finish. The reply is that of `Explain`. It needs a node of 0.7.0.
    Stuck,
}

/// The cluster as one node sees it. The field names are those of `accordd node list --json`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Listing {
    /// The epoch of the metadata.
    pub epoch: u64,
    /// `stable`, `waiting` for a node to start a move, `draining` or `streaming`.
    pub phase: String,
    /// The members, including those that have left.
    pub nodes: Vec<NodeRow>,
}

/// One member.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the other fields are those of a member")]
pub struct NodeRow {
    pub id: u32,
    pub peer_addr: String,
    pub client_addr: String,
    pub data_centre: String,
    pub rack: String,
    /// `normal`, `joining`, `replacing`, `leaving`, `left`, `fencing`, `fenced` or `rejoining`.
    pub state: String,
    /// The verdict of the failure detector.
    pub up: bool,
    /// The number of its tokens.
    pub tokens: usize,
    /// The part of the ring that it replicates, from 0 to 1, as the mean over the keyspaces' replication settings.
    pub owns: f64,
    /// Of the move in progress: the shards that it has received, their total, and the bytes since it started.
    pub streamed_shards: u32,
    pub streaming_shards: u32,
    pub streamed_bytes: u64,
}

impl crate::Cluster {
    /// See [`NodeRow::state`].
    pub fn state_of(&self, node: NodeId) -> &'static str {
        let is_fenced_in_a_shard =
            || self.topology.shards().iter().any(|shard| !shard.is_closed && shard.has_fenced(node));
        match self.metadata.members.get(&node).map_or(State::Left, |member| member.state) {
            State::Left => "left",
            State::Leaving => "leaving",
            State::Joining(_) => "joining",
            State::Replacing(_) => "replacing",
            State::Normal if self.metadata.map.fenced.contains(node) => "fenced",
            State::Normal if is_fenced_in_a_shard() && self.bypassed().contains(node) => "fencing",
            State::Normal if is_fenced_in_a_shard() => "rejoining",
            State::Normal => "normal",
        }
    }
}

impl<H: Hooks> Agent<H> {
    /// Fails with the reason if the adopted metadata does not allow `change`.
    pub fn check(&self, now: Now, change: &Change) -> Result<(), String> {
        let statuses = self.statuses(now);
        let applied =
            change.apply(&self.cluster().metadata, self.schema(), &|node| change.counts_as_up(statuses.get(&node)));
        // Most refusals advise another change, which needs a quorum too.
        applied.map(drop).map_err(|why| match self.lost_quorum(now, &statuses) {
            Some(quorum) if !why.lacks_quorum => format!("{}; but no change is possible without {quorum}", why.text),
            _ => why.text,
        })
    }

    /// The state of the cluster.
    pub fn listing(&self, now: Now) -> Listing {
        let cluster = self.cluster();
        let statuses = self.statuses(now);
        let owns = crate::ownership(&cluster.metadata, self.schema());
        let nodes = cluster.metadata.members.iter().map(|(node, member)| {
            let (streamed_shards, streaming_shards, streamed_bytes) =
                statuses.get(node).map(|status| status.streaming).unwrap_or_default();
            NodeRow {
                id: node.0,
                peer_addr: member.peer_addr.clone(),
                client_addr: member.client_addr.clone(),
                data_centre: member.site.data_centre.clone(),
                rack: member.site.rack.clone(),
                state: cluster.state_of(*node).to_owned(),
                up: statuses.contains_key(node),
                tokens: cluster.metadata.tokens_of(*node).count(),
                owns: owns.get(node).copied().unwrap_or(0.0),
                streamed_shards,
                streaming_shards,
                streamed_bytes,
            }
        });
        let phase = match cluster.phase() {
            MovePhase::Stable | MovePhase::Adapting if cluster.has_work(self.schema()) => "waiting",
            MovePhase::Stable | MovePhase::Adapting => "stable",
            MovePhase::Draining => "draining",
            MovePhase::Streaming => "streaming",
        };
        Listing { epoch: cluster.epoch().0, phase: phase.to_owned(), nodes: nodes.collect() }
    }
}
