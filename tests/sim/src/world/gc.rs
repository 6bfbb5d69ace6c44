//! Garbage collection: sync points and journal compaction during a run, and the final check that no transaction is
//! retained.

use super::{Event, World};
use crate::checker::Rng;
use crate::node::SimNode;
use crate::options::{Generator, TICK};
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::{Mutant, NodeId, StoreId};

/// Maximum number of final sync point rounds. Early rounds may find replicas that have to catch up.
const CLOSING_ROUNDS: u32 = 12;

/// Ticks between polls of a running compaction, and the maximum number of polls.
const POLL_TICKS: u64 = 2;
const POLLS_MAX: u32 = 200;

/// A journal compaction in progress.
pub(super) struct Compaction {
    /// Number of leading records to delete.
    end: usize,
    step: Step,
    polls: u32,
}

enum Step {
    /// Rewriting the commands that are still needed.
    Rewriting,
    /// Rewriting the watermarks.
    Bounds,
    /// Waiting for a journal sync and a row checkpoint that covers the deleted commands.
    Rows,
}

impl World<'_> {
    /// Schedules sync points. Island runs have none, because they end before there is anything to collect. Agents
    /// start their own.
    pub(super) fn plan_sync_points(&mut self, rng: &mut Rng) {
        let count = if self.options.has_island() || self.options.generator == Generator::Reshape {
            0
        } else {
            [0, 3, 12][rng.index(3)]
        };
        let count = if self.options.generator == Generator::Lagging { 60 } else { count };
        let count = self.tape.number(|| "settles".to_owned(), 0, || count);
        for _ in 0..count {
            let delay = rng.below(self.options.fault_end + 200);
            for node in self.options.node_ids() {
                self.after(delay + rng.below(3), Event::Settle(node));
            }
        }
    }

    pub(super) fn settle(&mut self, node: NodeId) {
        self.tick_maintenance(node, true);
    }

    /// Starts the sync points of `node`, and may start a compaction.
    pub(super) fn tick_maintenance(&mut self, node: NodeId, catches_up: bool) {
        if self.node(node).is_up {
            self.give_coordinator(node, CoordinatorInput::SyncPoint);
            if catches_up {
                self.give_coordinator(node, CoordinatorInput::CatchUp);
            }
        }
        let percent = self.options.compact_percent;
        let compacts = self.tape.number(|| format!("compact {node}"), 0, || self.schedule.percent(percent).into()) == 1;
        if compacts && self.node(node).is_up {
            self.start_compaction(node);
            self.node(node).write_rows();
        }
    }

    /// Starts compacting a random prefix of the journal, as a real node does with a segment.
    fn start_compaction(&mut self, node: NodeId) {
        let SimNode { synced, is_compacting, .. } = self.node(node);
        let synced = *synced as u64;
        if synced == 0 || *is_compacting {
            return;
        }
        let end = self.tape.number(|| format!("gives up {node}"), synced, || 1 + self.compaction.below(synced));
        self.compact(node, end.min(synced) as usize);
    }

    /// Starts compacting the first `end` records, which are synced.
    pub(crate) fn compact(&mut self, node: NodeId, end: usize) {
        let synced = self.node(node).synced;
        let mutant = self.options.mutant;
        if mutant != Some(Mutant::CopyRefersToOldRecord) {
            self.node(node).shared.clear();
        }
        self.trace.say(self.time, || format!("-- {node} compacts {end} of {synced} records"));
        self.node(node).is_compacting = true;
        for (store, ids) in self.node(node).survivors(end, mutant) {
            ids.into_iter().for_each(|txn_id| self.give_store(node, store, StoreInput::Rewrite { txn_id }));
        }
        self.schedule_compaction_step(node, Compaction { end, step: Step::Rewriting, polls: 0 });
    }

    fn schedule_compaction_step(&mut self, node: NodeId, compaction: Compaction) {
        let incarnation = self.node(node).incarnation;
        self.after(POLL_TICKS, Event::Compact(node, incarnation, compaction));
    }

    /// Advances a compaction by one step, and abandons it if the journal makes no progress.
    pub(super) fn step_compaction(&mut self, node: NodeId, Compaction { end, step, polls }: Compaction) {
        let has_old_rows = self.options.mutant == Some(Mutant::LogGoesBeforeRows);
        let state = self.node(node);
        let is_busy = state.stores.iter().any(|store| !store.inbox.is_empty() || store.machine.rewrites_left() > 0);
        let next = match step {
            _ if polls == POLLS_MAX => {
                state.is_compacting = false;
                return;
            }
            Step::Rewriting | Step::Bounds if is_busy => step,
            Step::Rewriting => {
                for store in 0..self.options.store_count {
                    self.give_store(node, StoreId(store), StoreInput::RewriteBounds);
                }
                Step::Bounds
            }
            Step::Bounds => Step::Rows,
            Step::Rows if state.is_syncing || state.not_durable_from.is_some() => step,
            Step::Rows if !has_old_rows && !state.write_rows() => step,
            Step::Rows => {
                state.delete_prefix(end);
                return self.counters.add("log compacted", 1);
            }
        };
        self.schedule_compaction_step(node, Compaction { end, step: next, polls: polls + 1 });
    }

    /// L5: with all replicas up and idle, garbage collection must remove every transaction.
    pub(super) fn check_final_gc(&mut self) {
        if self.ghost.violation.is_some() || self.nodes.iter().any(|node| !node.is_up) {
            return;
        }
        self.outwait_clocks();
        for _ in 0..CLOSING_ROUNDS {
            self.time += (self.options.lag + 2 * self.options.period) * TICK;
            // Let a catch-up that lost a message reach its longest timeout.
            self.time += 48 * self.options.timeout * TICK;
            for node in self.options.node_ids() {
                self.settle(node);
            }
            self.run();
            if self.ghost.violation.is_some() || self.retained_state().is_none() {
                return self.counters.add("past settled", 1);
            }
        }
        if let Some(left) = self.retained_state() {
            self.ghost.violate("L5", format!("{left} after the final garbage collection"));
        }
    }

    fn retained_state(&self) -> Option<String> {
        let stores = self.nodes.iter().flat_map(|node| node.stores.iter().map(move |store| (node.id, store)));
        let mut counts = stores.map(|(node, store)| (node, store.machine.entry_count(), store.machine.txn_ids()));
        let left = counts.find(|(_, entries, ids)| *entries > 0 || !ids.is_empty());
        left.map(|(node, entries, ids)| format!("{node} retains {entries} conflict entries and the commands {ids:?}"))
    }
}
