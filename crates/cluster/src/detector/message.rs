//! The probe that every node sends to each peer. Times are in microseconds.

use protocol::message::Service;
use protocol::{NodeId, NodeSet};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The kind and version bytes that start a [`Probe`] on a peer link.
pub const PREFIX: [u8; 2] = Service::Detector.prefix(1);

/// What is wrong with a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Trouble {
    /// A sync of its journal does not end.
    DiskHung,
    /// One of its workers does not run.
    WorkerHung,
    /// The node exchanges messages with none of its peers.
    Isolated,
    /// Its process stops again and again.
    Pauses,
    /// Its syncs take much longer than those of its peers.
    SlowSyncs,
    /// Its reads take much longer than those of its peers.
    SlowReads,
    /// Its workers lag much more than those of its peers.
    SlowWorkers,
    /// The observer receives nothing from it, or has no connection to it.
    Silent,
    /// The observer hears it, but it receives nothing from the observer.
    Deaf,
    /// Messages between it and the observer stop again and again.
    Unsteady,
}

impl fmt::Display for Trouble {
    /// A phrase that follows the node's name.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::DiskHung => "has a disk that does not finish a sync",
            Self::WorkerHung => "has a worker thread that does not run",
            Self::Isolated => "cannot exchange messages with any peer",
            Self::Pauses => "pauses repeatedly",
            Self::SlowSyncs => "syncs its disk much more slowly than its peers",
            Self::SlowReads => "reads its disk much more slowly than its peers",
            Self::SlowWorkers => "has worker threads that lag far behind those of its peers",
            Self::Silent => "is silent",
            Self::Deaf => "sends messages but does not receive them",
            Self::Unsteady => "has a link that repeatedly stalls or loses packets",
        })
    }
}

/// How long a node's own operations take at present. Zero if there were none lately.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Delays {
    /// A sync of the journal.
    pub sync: u64,
    /// A read of rows.
    pub read: u64,
    /// The wait for a worker, or a pause of the process.
    pub work: u64,
}

/// A node's verdicts, which are the same in its probes to all peers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Opinion {
    /// The sender's own trouble, however short.
    pub(super) trouble: Option<Trouble>,
    pub(super) cannot_serve: bool,
    pub(super) unreachable: NodeSet,
    /// The lasting trouble of the sender and of its peers.
    pub(super) lasting: Vec<(NodeId, Trouble)>,
}

/// A heartbeat. It has no reply, because the recipient's next probe acknowledges it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Probe {
    /// The sender's monotonic time.
    pub(super) sent_at: u64,
    /// `sent_at` of the recipient's last probe, plus the time since it arrived.
    pub(super) echo: Option<u64>,
    /// For how long the recipient's next probe has been overdue at the sender.
    pub(super) overdue: u64,
    pub(super) delays: Delays,
    pub(super) opinion: Opinion,
    /// The time until the sender's next probe, if that is longer than usual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) next_in: Option<u64>,
}

impl Probe {
    /// The message with its [`PREFIX`].
    pub fn encode(&self) -> Vec<u8> {
        crate::encode(&PREFIX, self)
    }

    /// Leaves out what `sender` says about other nodes, for a recipient that does not trust its peers.
    pub fn only_about(mut self, sender: NodeId) -> Self {
        self.opinion.unreachable = NodeSet::new();
        self.opinion.lasting.retain(|(node, _)| *node == sender);
        self
    }

    /// Decodes a message with its [`PREFIX`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let probe: Self = crate::decode(bytes.strip_prefix(&PREFIX)?)?;
        let named = probe.opinion.lasting.len().max(probe.opinion.unreachable.len());
        (named <= crate::MEMBERS_MAX).then_some(probe)
    }
}
