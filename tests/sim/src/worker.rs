//! A worker of a simulated node: a coordinator with its mailbox, its share of the clock, and its fan-in.

use crate::hooks::SimHooks;
use crate::options::Options;
use command_store::FanIn;
use coordinator::{Coordinator, CoordinatorInput};
use protocol::{Epoch, Hlc, Micros, NodeClock, NodeId, StoreId, Topology};
use std::sync::Arc;

pub(crate) struct Worker {
    pub(crate) coordinator: Coordinator<SimHooks>,
    pub(crate) inbox: Vec<CoordinatorInput>,
    pub(crate) wake_at: Option<Micros>,
    pub(crate) is_turn_queued: bool,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) fan_in: FanIn,
    /// Until when the worker's thread waits for a core.
    pub(crate) descheduled_until: u64,
    /// The topology that the coordinator has taken from its inbox.
    pub(crate) topology: Arc<Topology>,
    /// Until when the coordinator leaves a new topology in its inbox.
    pub(crate) adopts_at: u64,
}

/// The state of the call that is routing messages on a node.
#[derive(Default)]
pub(crate) struct Switch {
    /// The worker on whose thread it runs.
    pub(crate) worker: usize,
    /// The stores that the caller will run itself; `None` if it calls none.
    pub(crate) calls: Option<Vec<StoreId>>,
}

impl Worker {
    /// Starts the workers of a node whose clock resumes above `resume_at`.
    pub(crate) fn start_all(options: &Options, node: NodeId, incarnation: u32, resume_at: Hlc) -> Vec<Self> {
        let count = options.worker_count(node, incarnation);
        let hooks = SimHooks::with_mutant(options.mutant);
        let start = |(index, clock)| Self {
            coordinator: Coordinator::new(options.coordinator_config(node), options.language.semantics(), hooks),
            inbox: Vec::new(),
            wake_at: None,
            is_turn_queued: false,
            clock: Arc::new(clock),
            fan_in: FanIn::of_worker(options.slices(), index, count),
            descheduled_until: 0,
            topology: Arc::clone(&options.topology),
            adopts_at: 0,
        };
        NodeClock::new(node, Epoch(1), resume_at).per_worker(count).into_iter().enumerate().map(start).collect()
    }
}
