//! The parameters of a run in which one disk is lost, also in shards with one or two replicas.

use crate::checker::Rng;
use crate::layout::Layout;
use crate::options::{Generator, Options, Overrides, Work};
use crate::world::stream;
use protocol::Mutant;

/// Percentage of the default seeds.
const PERCENT: u32 = 8;

/// The last has a shard with one replica.
const LAYOUTS: [Layout; 9] = [
    Layout::Three,
    Layout::FourOverlapping,
    Layout::SixDisjoint,
    Layout::Five,
    Layout::Pairs,
    Layout::Pairs,
    Layout::PairAndTriple,
    Layout::PairAndTriple,
    Layout::PairAndSingle,
];

impl Overrides {
    /// Chooses the generator for some seeds and then its layout, from a separate random stream.
    pub(crate) fn with_lost_disk(mut self, seed: u64) -> Self {
        let mut rng = stream(seed, 50);
        if rng.percent(PERCENT) && self.generator.is_none() && self.layout.is_none() {
            self.generator = Some(Generator::LostDisk);
        }
        if self.generator != Some(Generator::LostDisk) || self.layout.is_some() {
            return self;
        }
        // Only the clients of list-append can stop using a lost key.
        let is_cql = self.work == Some(Work::Cql) || self.mutant.is_some_and(Mutant::is_of_language);
        let layout = LAYOUTS[rng.index(LAYOUTS.len() - usize::from(is_cql))];
        if layout == Layout::PairAndSingle {
            self.work = Some(Work::ListAppend);
        }
        Self { layout: Some(layout), ..self }
    }
}

impl Options {
    /// Keeps the clients busy for the whole fault period, so that the disk is lost under load.
    pub(crate) fn make_lost_disk(&mut self, rng: &mut Rng) {
        self.has_permanent_loss = false;
        self.txn_count = 10 + rng.below(40) as u32;
        self.client_count = 2 + rng.below(4) as u32;
        self.fault_end = 300 + rng.below(500);
        if self.layout == Layout::PairAndSingle {
            // A transaction that also has a lost key may end in a way that contradicts what the lost disk had decided.
            self.multi_percent = 0;
        }
    }
}
