//! The cluster and the faults of a run with a continuous backup.

use super::{Generator, Options, Overrides, Work};
use crate::checker::Rng;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::features::{Feature, Features};
use crate::layout::Layout;
use crate::reshape::{self, CELLS_COLUMNS, Founding, altered, simple};
use crate::script::Setting;
use crate::world::stream;
use protocol::{Mutant, NodeId};
use std::sync::Arc;

/// Of a thousand default seeds, how many have a capture.
const DEFAULT_PERMILLE: u64 = 10;

/// Of a thousand runs with a capture, how many are mixed. One of those costs as much as dozens of the others.
const MIXED_PERMILLE: u64 = 5;

/// The feed advances once a second, so a run lasts many. Agents at their usual pace would cause most of its events.
const SLOWNESS: u64 = 5;

impl Overrides {
    /// Whether the run of `seed` is that of [`Generator::Capture`].
    pub(super) fn has_capture(&self, seed: u64) -> bool {
        self.generator == Some(Generator::Capture) || self.is_free() && stream(seed, 140).below(1000) < DEFAULT_PERMILLE
    }
}

impl Founding {
    /// The keyspace `lists` has three replicas, and `small` has `factor`.
    pub(crate) fn for_capture(layout: Layout, factor: u64) -> Self {
        let founding = Self::new(layout.node_count(), 3);
        let schema = altered(&founding.schema, &format!("CREATE KEYSPACE small WITH {}", simple(factor)));
        let schema = altered(&schema, &format!("CREATE TABLE small.cells {CELLS_COLUMNS}"));
        Self { schema: Arc::new(schema), layout, has_capture: true, slowness: SLOWNESS, ..founding }
    }

    pub(crate) fn draw_capture(rng: &mut Rng) -> Self {
        let layout = if rng.percent(10) { Layout::FourOverlapping } else { Layout::Three };
        Self::for_capture(layout, [1, 1, 2, 3][rng.index(4)])
    }
}

impl Options {
    pub(super) fn with_capture(seed: u64, overrides: &Overrides) -> Self {
        let rng = &mut stream(seed, 141);
        if rng.below(1000) < MIXED_PERMILLE {
            let features = overrides.features.with(Feature::Capture);
            return Self::of_seed(seed, &Overrides { generator: Some(Generator::Mixed), features, ..*overrides });
        }
        let overrides = &Overrides { generator: Some(Generator::Reshape), work: Some(Work::ListAppend), ..*overrides };
        let mut options = Self::of_seed(seed, overrides);
        options.found(Founding::draw_capture(&mut stream(seed, reshape::STREAM)));
        options.features = Features::from_iter([Feature::Transactions, Feature::Capture]);
        options.make_storm(rng, 6500);
        // The cluster's faults may end early, but the operator needs some seconds of backup to work with.
        options.fault_end = options.fault_end.max(4500);
        options.soften_storm();
        // A restart holds up the feed for seconds, so a whole storm leaves the commands little to do.
        let kept_percent = [0, 25, 50, 100][rng.index(4)];
        options.storm.planned.retain(|_| rng.percent(kept_percent));
        options.storm.links.retain(|_| rng.percent(kept_percent));
        // The plan of the faults may stand still at its first tick.
        for period in &mut options.storm.links {
            period.from = period.from.max(1);
        }
        if rng.percent(30) {
            let fault = Fault::Crash { tail: Tail::Torn(0), down: Some(1000 + rng.below(4000)) };
            let node = NodeId(1 + rng.below(3) as u32);
            let at = rng.below(options.fault_end - 2000);
            options.storm.planned.push(Planned { at, node, fault, class: FaultClass::PowerCut });
        }
        if rng.percent(10) {
            options.storm.keeps_time = true;
            options = options.with_clock_faults(rng);
        } else {
            options.correct_clocks();
        }
        // The clients of the capture take the place of those of the lists, which are in no backup.
        Self { txn_count: 0, client_count: 0, keys: 1, has_holds: false, ..options }.fitted_to_capture()
    }

    /// A run without random faults, whose nodes serve backups.
    pub(crate) fn calm_capture(founding: Founding, mutant: Option<Mutant>) -> Self {
        let calm = Setting { mutant, ..Setting::default() }.options();
        let mut options =
            Self { generator: Generator::Reshape, features: Features::default().with(Feature::Capture), ..calm };
        options.found(founding);
        options
    }

    /// Fits a run to a capture, which needs the latest cluster version and brings its own consumer of the feed.
    pub(super) fn fitted_to_capture(self) -> Self {
        Self { has_feed: false, has_old_bundles: false, ..self }
    }

    /// Whether an operator changes the members and the replication factors of a run with agents.
    pub(crate) fn has_moves(&self) -> bool {
        self.features.has(Feature::Moves)
            || (self.mix().is_none() && !self.features.has(Feature::Capture) && !self.has_programs)
    }
}
