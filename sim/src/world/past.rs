//! Sync points while everything else goes on, logs that give up what is settled, and the end, when nothing may be left.

use super::{Event, World};
use crate::checker::Rng;
use crate::node::SimNode;
use crate::options::{Generator, TICK};
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::{Mutant, NodeId, StoreId};

/// Sync points of each node at the end: the first may find somebody who has missed something.
const CLOSING_ROUNDS: u32 = 12;

/// Ticks between two looks at a log that is being shortened, and how often anybody looks.
const LOOK: u64 = 2;
const LOOKS_MAX: u32 = 200;

/// A log on its way to lose its oldest records.
pub(super) struct Shortening {
    /// Records that go.
    end: usize,
    step: Step,
    looks: u32,
}

enum Step {
    /// Whoever is still on record is written anew.
    Rewriting,
    /// So are the bounds.
    Bounds,
    /// What all the others have written must be on disk, and the log be durable up to there.
    Rows,
}

impl World<'_> {
    /// None on an island: its few transactions are over before there is a past to settle.
    pub(super) fn plan_past(&mut self, rng: &mut Rng) {
        let count = if self.options.has_island() { 0 } else { [0, 3, 12][rng.index(3)] };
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
        if self.node(node).is_up {
            self.give_coordinator(node, CoordinatorInput::Settle);
            self.give_coordinator(node, CoordinatorInput::CatchUp);
        }
        let percent = self.options.compact_percent;
        let compacts = self.tape.number(|| format!("compact {node}"), 0, || self.schedule.percent(percent).into()) == 1;
        if compacts && self.node(node).is_up {
            self.shorten_log(node);
            self.node(node).write_rows();
        }
    }

    /// Begins to give up the oldest part of a log, as a node does with a segment: whoever is still on record is written anew.
    fn shorten_log(&mut self, node: NodeId) {
        let SimNode { synced, is_shortening, .. } = self.node(node);
        let synced = *synced as u64;
        if synced == 0 || *is_shortening {
            return;
        }
        let end = self.tape.number(|| format!("gives up {node}"), synced, || 1 + self.compaction.below(synced));
        let (end, mutant) = (end.min(synced) as usize, self.options.mutant);
        self.trace.say(self.time, || format!("-- {node} gives up {end} of {synced} records"));
        self.node(node).is_shortening = true;
        for (store, ids) in self.node(node).survivors(end, mutant) {
            ids.into_iter().for_each(|txn_id| self.give_store(node, store, StoreInput::Rewrite { txn_id }));
        }
        self.look_at_shortening(node, Shortening { end, step: Step::Rewriting, looks: 0 });
    }

    fn look_at_shortening(&mut self, node: NodeId, shortening: Shortening) {
        let incarnation = self.node(node).incarnation;
        self.after(LOOK, Event::Shorten(node, incarnation, shortening));
    }

    /// Goes on with it. A log that takes no more is left as it is.
    pub(super) fn shorten(&mut self, node: NodeId, Shortening { end, step, looks }: Shortening) {
        let has_old_rows = self.options.mutant == Some(Mutant::LogGoesBeforeRows);
        let state = self.node(node);
        let is_busy = state.stores.iter().any(|store| !store.inbox.is_empty() || store.machine.rewrites_left() > 0);
        let next = match step {
            _ if looks == LOOKS_MAX => {
                state.is_shortening = false;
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
            Step::Rows if state.is_syncing || state.hollow_from.is_some() => step,
            Step::Rows if !has_old_rows && !state.write_rows() => step,
            Step::Rows => {
                state.give_up(end);
                return self.counters.add("log compacted", 1);
            }
        };
        self.look_at_shortening(node, Shortening { end, step: next, looks: looks + 1 });
    }

    /// When nothing is under way and all replicas are there, the whole past can be settled: no transaction stays on record.
    pub(super) fn settle_all(&mut self) {
        if self.ghost.violation.is_some() || self.nodes.iter().any(|node| !node.is_up) {
            return;
        }
        // beyond whatever any clock has issued
        let latest = self.nodes.iter().map(|node| node.clock.last().0).max().unwrap_or_default();
        let slowest = self.nodes.iter().map(|node| node.now(self.time).wall.0).min().unwrap_or_default();
        self.time += latest.saturating_sub(slowest);
        for _ in 0..CLOSING_ROUNDS {
            self.time += (self.options.lag + 2 * self.options.period) * TICK;
            for node in self.options.node_ids() {
                self.settle(node);
            }
            self.run();
            if self.ghost.violation.is_some() || self.on_record().is_none() {
                return self.counters.add("past settled", 1);
            }
        }
        if let Some(left) = self.on_record() {
            self.ghost.violate("L5", format!("{left} when everything is over and settled"));
        }
    }

    fn on_record(&self) -> Option<String> {
        let stores = self.nodes.iter().flat_map(|node| node.stores.iter().map(move |store| (node.id, store)));
        let mut counts = stores.map(|(node, store)| (node, store.machine.entry_count(), store.machine.txn_ids()));
        let left = counts.find(|(_, entries, ids)| *entries > 0 || !ids.is_empty());
        left.map(|(node, entries, ids)| format!("{node} has {entries} conflicts and the commands {ids:?} on record"))
    }
}
