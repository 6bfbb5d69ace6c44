//! Draws the features of a mixed run, and its faults.

use super::{Generator, Language, Options, Overrides, Work};
use crate::faults::{Fault, FaultClass, Leftover, Planned, Tail};
use crate::features::{Feature, Features};
use crate::hardened;
use crate::mixed::Mix;
use crate::reshape::{self, Founding};
use crate::world::stream;
use protocol::{Mutant, NodeId, TableId};

/// Percentages of the default seeds. A mixed run has twenty times the events of an average one.
const MIXED_PERCENT: u32 = 2;
const FEED_PERCENT: u32 = 10;

/// The percentage of the mixed runs that have each feature. Signatures make hardened tables expensive.
fn percent_of(feature: Feature) -> u32 {
    match feature {
        Feature::Transactions | Feature::QuorumTables => 100,
        Feature::Bundles | Feature::Checks | Feature::Snapshots => 80,
        Feature::Conditions | Feature::BatchLog | Feature::Backups | Feature::SerialTables => 65,
        Feature::ModeChange | Feature::Feed => 50,
        Feature::Moves | Feature::LostDisks | Feature::Programs => 40,
        Feature::HardenedTables => 30,
        Feature::Regions => crate::regions::PERCENT,
        Feature::Capture => 10,
    }
}

impl Overrides {
    /// Whether the seed alone chooses the kind of run.
    pub(super) fn is_free(&self) -> bool {
        let is_of_language = self.mutant.is_some_and(Mutant::is_of_language);
        self.generator.is_none() && self.layout.is_none() && self.work != Some(Work::Cql) && !is_of_language
    }

    pub(super) fn with_feed(&self, seed: u64) -> Self {
        Self { has_feed: self.has_feed || self.is_free() && stream(seed, 120).percent(FEED_PERCENT), ..*self }
    }

    /// The features of `seed`, if its run is mixed.
    pub fn mixed_features(&self, seed: u64) -> Option<Features> {
        let rng = &mut stream(seed, 121);
        let is_drawn = rng.percent(MIXED_PERCENT) && self.is_free();
        if !is_drawn && self.generator != Some(Generator::Mixed) {
            return None;
        }
        let has = |feature: &Feature| {
            let is_drawn = rng.percent(percent_of(*feature)) || self.features.has(*feature);
            match feature {
                Feature::Bundles => self.has_bundles.unwrap_or(is_drawn),
                Feature::Programs => self.has_programs.unwrap_or(is_drawn),
                Feature::Regions => self.has_regions.unwrap_or(is_drawn),
                Feature::Feed => self.has_feed || is_drawn,
                // It replaces the consumer of the feed, and has a generator of its own.
                Feature::Capture if self.generator.is_some() => self.features.has(*feature),
                _ => is_drawn,
            }
        };
        Some(Feature::ALL.into_iter().filter(has).collect())
    }
}

impl Options {
    pub(super) fn mixed(seed: u64, overrides: &Overrides, features: Features) -> Self {
        let founding = Founding::draw_mixed(seed, &mut stream(seed, reshape::STREAM), features);
        let founding = founding.with_programs_of(seed, features, overrides.mutant);
        let mut options = Self::founded_on(founding, seed, overrides, features);
        if features.has(Feature::Programs) {
            // They need the latest cluster version.
            options = Self { has_programs: true, has_old_bundles: false, txn_count: options.txn_count / 2, ..options };
        }
        if features.has(Feature::Capture) { options.fitted_to_capture() } else { options }
    }

    /// A run in which the cluster's agents move the quorum table of `cells`.
    pub(crate) fn of_moving_table(cells: &hardened::Options) -> Self {
        let mut features = Features::from_iter([Feature::Transactions, Feature::QuorumTables, Feature::Moves]);
        if cells.disk_losses > 0 {
            features = features.with(Feature::LostDisks);
        }
        let mut founding = Founding::draw_mixed(cells.seed, &mut stream(cells.seed, reshape::STREAM), features);
        let mix = founding.mix.as_mut().expect("the run is mixed");
        *mix = Mix { cells: cells.clone(), statements: 0, has_wrong_clocks: false, ..mix.clone() };
        let overrides = Overrides { quorum_mutant: cells.mutant, has_extremes: Some(false), ..Overrides::default() };
        Self::founded_on(founding, cells.seed, &overrides, features)
    }

    /// A mixed run is a `Reshape` with further tables, on fewer nodes and with a shorter storm.
    fn founded_on(founding: Founding, seed: u64, overrides: &Overrides, features: Features) -> Self {
        let overrides = &Overrides {
            generator: Some(Generator::Reshape),
            work: Some(Work::ListAppend),
            has_bundles: Some(features.has(Feature::Bundles)),
            has_feed: features.has(Feature::Feed),
            has_regions: Some(false),
            ..*overrides
        };
        let rng = &mut stream(seed, 122);
        let mut options = Self { features, quorum_mutant: overrides.quorum_mutant, ..Self::of_seed(seed, overrides) };
        options.found(founding);
        options.txn_count = 20 + rng.below(60) as u32;
        options.client_count = 2 + rng.below(4) as u32;
        options = options.with_bundles(seed, overrides);
        options.make_storm(rng, 5000);
        if rng.percent(70) {
            options.soften_storm();
        }
        if features.has(Feature::Moves) && rng.percent(50) {
            // An outage that is long enough for a node to be fenced.
            let fault = Fault::Crash { tail: Tail::Torn(0), down: Some(300 + rng.below(4000)) };
            let node = NodeId(1 + rng.below(3) as u32);
            options.storm.planned.push(Planned {
                at: rng.below(options.fault_end),
                node,
                fault,
                class: FaultClass::PowerCut,
            });
        }
        if features.has(Feature::Regions) {
            options.add_regional_outages(&mut stream(seed, 962));
        }
        // Conditions, the batch log and changes of mode exist only at cluster versions whose nodes keep the cluster time.
        let has_wrong_clocks = options.mix().is_some_and(|mix| mix.has_wrong_clocks);
        options.storm.keeps_time = has_wrong_clocks;
        options = options.with_clock_faults(rng);
        if !has_wrong_clocks {
            options.correct_clocks();
        }
        // The tables are created while the plan of the faults stands still at its first tick.
        for period in &mut options.storm.links {
            period.from = period.from.max(1);
        }
        if features.has(Feature::LostDisks) {
            options.storm.classes.insert(FaultClass::LostNode);
        }
        options
    }

    /// A condition takes a dozen messages in a row, and a range of a change of mode several dozen. At the usual rates of
    /// loss few would end before the faults do.
    pub(super) fn soften_storm(&mut self) {
        self.drop_percent /= 6;
        self.slow_percent /= 8;
        self.death_permille /= 6;
        self.lag_percent /= 10;
        self.base = self.base.min(4);
    }

    pub(super) fn correct_clocks(&mut self) {
        let storm = &mut self.storm;
        storm.clocks.clear();
        storm
            .planned
            .retain(|of| !matches!(of.fault, Fault::ClockJump(_) | Fault::Leftover(Leftover::Reservations, _)));
        for class in [FaultClass::ClockOffset, FaultClass::ClockDrift, FaultClass::ClockJump, FaultClass::ClockLeap] {
            storm.classes.remove(&class);
        }
    }

    /// See [`Founding::mixed_tables`]; `None` unless the run is mixed.
    pub(crate) fn mixed_tables(&self) -> Option<[TableId; 2]> {
        let Language::Reshape(founding) = &self.language else { return None };
        founding.mix.as_ref().map(|_| founding.mixed_tables())
    }

    /// `None` unless the run is mixed.
    pub(crate) fn mix(&self) -> Option<&Mix> {
        let Language::Reshape(founding) = &self.language else { return None };
        founding.mix.as_ref()
    }
}
