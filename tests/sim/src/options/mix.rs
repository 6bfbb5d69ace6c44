//! The features that only a share of the seeds has. Each has its own random stream, so the other seeds do not depend on it.

use super::{Generator, Language, Options, Overrides};
use crate::world::stream;
use protocol::{NodeId, quorum};
use std::sync::Arc;

/// Percentages of all runs, of the CQL runs, and of the runs with long outages.
const WORKERS_PERCENT: u32 = 30;
const COUNTERS_PERCENT: u32 = 40;
/// A hold lets open transactions finish, which hides the bugs that need one fault right after another.
const HOLDS_PERCENT: u32 = 30;
/// Of the runs with lists. An island has few transactions, so that their recoveries meet.
const DRIVERS_PERCENT: u32 = 40;
const ISLAND_DRIVERS_PERCENT: u32 = 10;
/// Of the runs with drivers that can have a small electorate.
const ELECTORATE_PERCENT: u32 = 50;

impl Options {
    pub(super) fn with_mix(mut self, seed: u64, overrides: &Overrides) -> Self {
        let rng = &mut stream(seed, 90);
        let workers = if rng.percent(WORKERS_PERCENT) { [2, 2, 3, 4][rng.index(4)] } else { 1 };
        self.workers = overrides.workers.unwrap_or(workers);
        // A node splits its stores until each worker has one.
        self.store_count = self.store_count.max(self.workers);
        // An island scenario needs all its transactions on the same keys.
        let has_counters = stream(seed, 91).percent(COUNTERS_PERCENT) && !self.has_island();
        self.has_counters = overrides.has_counters.unwrap_or(has_counters);
        let has_outages = matches!(self.generator, Generator::Storm | Generator::Reshape | Generator::LostDisk);
        self.has_holds = has_outages && overrides.has_holds.unwrap_or(stream(seed, 92).percent(HOLDS_PERCENT));
        self
    }

    /// Stamps need cluster version 7, and their checker needs the lists.
    pub(super) fn with_drivers(mut self, seed: u64, overrides: &Overrides) -> Self {
        let is_possible = !matches!(self.language, Language::Cql(_)) && self.txn_count > 0 && !self.has_old_bundles;
        let percent = if self.has_island() { ISLAND_DRIVERS_PERCENT } else { DRIVERS_PERCENT };
        self.has_drivers = is_possible && overrides.has_drivers.unwrap_or(stream(seed, 1060).percent(percent));
        // A small electorate gives stamped writes their first voters. In the other runs only outages shrink it.
        let rng = &mut stream(seed, 1062);
        let is_plain = (self.has_island() || self.generator == Generator::Swarm) && !self.has_feed;
        if !self.has_drivers || !is_plain || self.layout.shards().len() > 1 || !rng.percent(ELECTORATE_PERCENT) {
            return self;
        }
        let count = self.layout.node_count() as usize;
        self.electors = Some((quorum::slow_quorum(count) + rng.index(quorum::max_failures(count))) as u32);
        self.placed()
    }

    /// Derives the topology from the layout, because case files do not store it.
    pub(crate) fn placed(mut self) -> Self {
        let with_electors = self.electors.map(|count| self.layout.with_electors(count));
        self.topology = Arc::new(with_electors.unwrap_or_else(|| self.layout.topology()));
        self
    }

    /// Whether nodes route their messages between workers, and call local stores directly.
    pub(crate) fn has_workers(&self) -> bool {
        self.workers > 1
    }

    /// The workers of `node` in one incarnation. Their number differs between nodes and changes with restarts, so a
    /// worker also gets the ids that another one has issued.
    pub(crate) fn worker_count(&self, node: NodeId, incarnation: u32) -> usize {
        let has_fewer = (node.0 + incarnation).is_multiple_of(3);
        usize::from(self.workers).saturating_sub(has_fewer.into()).max(1)
    }
}
