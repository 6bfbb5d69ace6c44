//! Reads from the row files, which take time, and checkpoints, which advance between a store's turns.

use super::{Event, World};
use command_store::StoreInput;
use protocol::{Hlc, NodeId, RowQuery, StoreId};
use row_store::{Job, Started};

/// Ticks that a read from the files usually takes at most, and the percentage and limit of slow reads.
const READ_TICKS: u64 = 4;
const SLOW_PERCENT: u32 = 5;
const SLOW_TICKS: u64 = 60;

/// The percentage of a store's turns after which its checkpoint advances.
const ADVANCE_PERCENT: u32 = 12;

impl World<'_> {
    pub(super) fn query_rows(&mut self, node: NodeId, store: StoreId, query: RowQuery) {
        let job = match self.node(node).stores[usize::from(store.0)].rows.start(query) {
            Started::Job(job) => job,
            Started::Answered(answer) => {
                self.counters.add("row cache hit", 1);
                return self.give_store(node, store, StoreInput::Rows(answer));
            }
        };
        let draw = || {
            let Some(rng) = &mut self.row_io else { return 0 };
            let most = if rng.percent(SLOW_PERCENT) { SLOW_TICKS } else { READ_TICKS };
            rng.below(most)
        };
        let ticks = self.tape.number(|| format!("read rows {node}"), 0, draw);
        match self.detectors.start_read(node, self.time, ticks) {
            0 => self.finish_job(node, store, *job),
            delay => {
                self.counters.add("row read delayed", 1);
                let incarnation = self.node(node).incarnation;
                self.after(delay, Event::RowsRead(node, incarnation, store, job));
            }
        }
    }

    pub(super) fn finish_job(&mut self, node: NodeId, store: StoreId, job: Job) {
        match self.node(node).stores[usize::from(store.0)].rows.rows.finish(job.run()) {
            Ok(answer) => self.give_store(node, store, StoreInput::Rows(answer)),
            Err(error) => self.ghost.violate("I1", error.to_string()),
        }
    }

    /// A run without agents gains no shards, and needs no limit.
    pub(super) fn purge_limit_ahead(&self, node: NodeId) -> Hlc {
        let index = node.0 as usize - 1;
        let now = self.nodes[index].now(self.time);
        self.hosts.get(index).map_or(Hlc(u64::MAX), |host| host.agent.purge_limit_ahead(now))
    }

    pub(super) fn advance_checkpoint(&mut self, node: NodeId, store: StoreId) {
        let draw = || self.row_io.as_mut().is_some_and(|rng| rng.percent(ADVANCE_PERCENT)).into();
        if self.tape.number(|| format!("checkpoint {node}"), 0, draw) == 1 && self.node(node).is_up {
            let limit = self.purge_limit_ahead(node);
            let store = &mut self.node(node).stores[usize::from(store.0)];
            let ahead = store.machine.horizons_ahead().at_most(limit);
            let is_ahead = !ahead.0.is_empty();
            store.rows.advance(store.machine.horizon(), ahead, store.machine.appended(), store.durable);
            self.counters.add("checkpoint steps beside a blocked shard", is_ahead.into());
        }
    }
}
