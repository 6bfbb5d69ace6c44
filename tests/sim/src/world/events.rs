//! The events of the simulation, and their order.

use super::{agents, backup, capture, checks, clocks, drivers, feed, gc, programs, tables};
use protocol::message::Message;
use protocol::{NodeId, StoreId, TxnId};

pub(super) enum Event {
    Deliver {
        from: NodeId,
        to: NodeId,
        /// The sender's epoch.
        epoch: protocol::Epoch,
        message: Box<Message>,
    },
    Agent(NodeId, agents::AgentEvent),
    Clock(clocks::ClockEvent),
    Detect,
    /// An operator or a client changes the cluster or the schema.
    Change,
    StoreTurn(NodeId, u32, StoreId),
    CoordinatorTurn(NodeId, u32, usize),
    /// A store's reply reaches the worker that merges it.
    Reduce(NodeId, u32, usize, Box<crate::node::Held>),
    Synced(NodeId, u32, usize),
    Loaded(NodeId, u32, StoreId, TxnId),
    RowsRead(NodeId, u32, StoreId, Box<row_store::Job>),
    Client(u32, u32),
    Driver(drivers::DriverEvent),
    Crash(NodeId, bool),
    Restart(NodeId),
    List,
    /// Injects the planned fault with this index.
    Fault(usize),
    /// Crashes or restarts a flapping node.
    Flap(NodeId),
    Settle(NodeId),
    Compact(NodeId, u32, gc::Compaction),
    Ask(u32),
    Backup(backup::BackupEvent),
    Feed(feed::FeedEvent),
    Capture(Box<capture::CaptureEvent>),
    Tables(Box<tables::TableEvent>),
    Programs(programs::ProgramEvent),
    Check(checks::CheckEvent),
    /// Notifies node `to` that its link to `about` broke or reconnected.
    LinkChanged {
        to: NodeId,
        about: NodeId,
    },
}

pub(super) struct Queued {
    pub(super) time: u64,
    pub(super) sequence: u64,
    pub(super) event: Event,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Self) -> bool {
        (self.time, self.sequence) == (other.time, other.sequence)
    }
}

impl Eq for Queued {}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Queued {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.time, self.sequence).cmp(&(other.time, other.sequence))
    }
}
