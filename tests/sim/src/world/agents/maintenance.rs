//! The periodic sync points and catch-up surveys of a node with an agent. They make most of a run's messages.
//!
//! Running them less often only leaves the cluster with less help, so no check becomes easier to pass.

use super::super::World;
use coordinator::CatchUpStatus;
use protocol::{Epoch, NodeId};

/// After the faults, the pause between sync points grows by one interval after this many without a new epoch.
const BACKOFF_INTERVALS: u64 = 8;

/// The longest pause, in intervals. A move that waits for a slow clock can stand still for many seconds.
const PAUSE_MAX: u64 = 5;

#[derive(Default)]
pub(super) struct Maintenance {
    epoch: Epoch,
    /// The intervals since the node adopted `epoch`, and since its last sync points.
    in_epoch: u64,
    paused: u64,
    /// The rounds of sync points since the node started.
    rounds: u64,
}

impl World<'_> {
    /// Call it once in each interval.
    pub(super) fn maintain(&mut self, node: NodeId) {
        let is_faulty = self.is_faulty();
        let survey_rounds = self.changes.survey_rounds;
        let epoch = self.node(node).topology.epoch();
        let has_caught_up = self.node(node).workers[0].coordinator.catch_up_status() == CatchUpStatus::CaughtUp;
        // Sync points would cause half of the events of such a run, which waits for none.
        let pause_min =
            if self.options.has_programs && self.options.mix().is_none() && !self.options.has_moves() { 4 } else { 1 };
        let state = &mut self.host(node).maintenance;
        if is_faulty || state.epoch != epoch {
            state.epoch = epoch;
            state.in_epoch = 0;
        }
        state.in_epoch += 1;
        state.paused += 1;
        if state.paused < (1 + state.in_epoch / BACKOFF_INTERVALS).min(PAUSE_MAX).max(pause_min) {
            return;
        }
        state.paused = 0;
        state.rounds += 1;
        let surveys = !has_caught_up || (state.rounds + u64::from(node.0)).is_multiple_of(survey_rounds);
        self.tick_maintenance(node, surveys);
    }
}
