//! Sends many requests for one row through all nodes, during the faults and after them.
//!
//! T-TURN: without faults, no request keeps guessing wrong or conflicting, whatever runs beside it.

#[cfg(test)]
mod scripts;

use super::super::World;

/// Of the bursts during the faults.
pub(super) const FAULTY_PERCENT: u32 = 4;
/// Of the runs.
const CHECKED_PERCENT: u32 = 10;
const REQUESTS: usize = 16;

impl World<'_> {
    pub(super) fn send_crowd(&mut self) {
        for request in self.catalog().draw_crowd(&mut self.programs.rng, REQUESTS) {
            let node = self.draw_coordinator();
            self.open_session(node, request, 0);
        }
    }

    /// Starts a last crowd in some runs, once the cluster has recovered.
    pub(super) fn check_turns(&mut self) {
        if self.programs.rng.percent(CHECKED_PERCENT) {
            self.await_programs(Self::unfinished_programs);
            self.counters.add("programs: turns checked", 1);
            self.programs.checks_turns = true;
            self.send_crowd();
        }
    }
}
