//! Scripts in which the nodes keep the cluster time.

use super::{Script, Setting};
use crate::faults::Leftover;
use crate::node::{SimNode, Stall};
use crate::options::TICK;
use crate::world::World;
use protocol::{Hlc, StoreReport};

impl Script {
    /// Creates an idle cluster whose nodes have agreed on the cluster time.
    pub fn keeping_time(setting: Setting) -> Self {
        let mut options = setting.options();
        options.storm.keeps_time = true;
        let mut world = World::new(7, options, None);
        world.sent = Some(Vec::new());
        world.run();
        let is_confirmed = |node: &SimNode| node.keeper.as_ref().is_some_and(|keeper| keeper.is_confirmed());
        assert!(world.nodes.iter().all(is_confirmed), "the nodes agree on the time");
        Self { world, rebuild: None }
    }

    /// Suspends the process of `node` for `ticks`.
    pub fn freeze(&mut self, node: u32, ticks: u64) {
        self.world.nodes[node as usize - 1].stall = Stall { until: self.world.time + ticks * TICK, step: None };
    }

    /// Restarts all nodes with reservations that are `ticks` ahead, as an older release leaves them after a jump.
    pub fn restart_with_future_journals(&mut self, ticks: u64) {
        self.world.leave_over(Leftover::Reservations, ticks * TICK);
    }

    /// How far the logical clock of `node`, with its reservation, is ahead of the true time, in ticks.
    pub fn clock_lead(&self, node: u32) -> u64 {
        let node = &self.world.nodes[node as usize - 1];
        node.clock.highest().0.saturating_sub(node.true_time(self.world.time)) / TICK
    }

    /// The id that the GC watermark must pass before a move, if `node` replayed its journal now.
    pub fn barrier(&self, node: u32) -> Hlc {
        let restarted = self.world.nodes[node as usize - 1].restarted(&self.world.options, self.world.time);
        let reports = restarted.stores.iter().map(|store| store.machine.report());
        reports.reduce(StoreReport::join).unwrap_or_default().highest
    }
}
