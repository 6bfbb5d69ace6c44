//! The cluster and the faults of a run with programs; see [`crate::cql::programs`].

use super::{Generator, Options, Overrides, Work};
use crate::checker::Rng;
use crate::cql::programs::Catalog;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::features::{Feature, Features};
use crate::layout::Layout;
use crate::reshape::{self, Founding};
use crate::world::stream;
use protocol::{Mutant, NodeId, Shard};
use std::sync::Arc;

/// Of the runs with programs. A run with moves costs several times as much as one without.
const MOVES_PERCENT: u32 = 7;

/// A build waits for the stores' grace period twice, so the agents need not be faster.
const SLOWNESS: u64 = 3;

impl Founding {
    pub(crate) fn draw_programs(rng: &mut Rng, options: &Options) -> Self {
        let has_moves = options.has_moves();
        let (layout, count, factor) = match rng.below(10) {
            choice if has_moves => (Layout::Five, 3 + choice as u32 % 2, 3),
            0 => (Layout::Five, 5, [3, 5][rng.index(2)]),
            1 => (Layout::FourOverlapping, 4, 3),
            2 => (Layout::Three, 3, [1, 2][rng.index(2)]),
            _ => (Layout::Three, 3, 3),
        };
        let journal_max = if has_moves { [150, u64::MAX][rng.index(2)] } else { u64::MAX };
        let founding = Self { layout, journal_max, slowness: SLOWNESS, ..Self::new(count, factor) };
        let draw = if options.extremes.sizes == 0 { Catalog::draw } else { Catalog::draw_varied };
        let catalog = draw(rng, options.mutant);
        let percent = [0, 30, 60][rng.index(3)];
        founding.with_catalog(catalog, || rng.percent(percent))
    }

    /// Adds the tables of programs to a mixed run that has them.
    pub(crate) fn with_programs_of(self, seed: u64, features: Features, mutant: Option<Mutant>) -> Self {
        if !features.has(Feature::Programs) {
            return self;
        }
        let rng = &mut stream(seed, 159);
        self.with_catalog(Catalog::draw_varied(rng, mutant), || rng.percent(50))
    }

    /// See [`Catalog::found`].
    pub(crate) fn with_catalog(self, catalog: Catalog, has_next: impl FnMut() -> bool) -> Self {
        Self { schema: Arc::new(catalog.found(&self.schema, has_next)), catalog: Some(Arc::new(catalog)), ..self }
    }
}

impl Options {
    /// Whether `seed`, which has drawn these options, runs programs instead. The seeds that reach the rare branches of
    /// recovery keep their meaning.
    pub(super) fn yields_to_programs(&self, seed: u64, overrides: &Overrides) -> bool {
        let percent = match self.generator {
            Generator::Calm => 80,
            Generator::Swarm => 15,
            _ => 0,
        };
        overrides.is_free() && overrides.work.is_none() && !overrides.has_feed && stream(seed, 150).percent(percent)
    }

    pub(super) fn with_programs(seed: u64, overrides: &Overrides) -> Self {
        let rng = &mut stream(seed, 151);
        let overrides = &Overrides {
            generator: Some(Generator::Reshape),
            work: Some(Work::ListAppend),
            has_regions: Some(false),
            ..*overrides
        };
        let mut options = Self { has_programs: true, ..Self::of_seed(seed, overrides) };
        options.features = Features::default().with(Feature::Transactions);
        if rng.percent(MOVES_PERCENT) || overrides.features.has(Feature::Moves) {
            options.features = options.features.with(Feature::Moves);
        }
        options.found(Founding::draw_programs(&mut stream(seed, reshape::STREAM), &options));
        options.make_storm(rng, 2600);
        // The cluster's faults may end early, but clients must outlast a build.
        options.fault_end = options.fault_end.max(2000);
        if rng.percent(85) {
            options.soften_storm();
        }
        let kept_percent = [25, 50, 100][rng.index(3)];
        options.storm.planned.retain(|_| rng.percent(kept_percent));
        options.storm.links.retain(|_| rng.percent(kept_percent));
        if rng.percent(25) {
            // A whole build may pass without this node.
            let fault = Fault::Crash { tail: Tail::Torn(0), down: Some(500 + rng.below(2000)) };
            let node = NodeId(1 + rng.below(3) as u32);
            options.storm.planned.push(Planned { at: rng.below(1500), node, fault, class: FaultClass::PowerCut });
        }
        let clocks = rng.below(10);
        let has_wrong_clocks = clocks < 4;
        if clocks == 0 {
            options = options.with_clock_faults(rng);
        } else if !has_wrong_clocks {
            options.correct_clocks();
        }
        // Nodes with programs keep the cluster time. Clocks that stay apart are a harder test, but the ids of a slow node
        // would stay below the GC watermark of a shard that it does not replicate.
        let is_partial = |shard: &Shard| shard.nodes().len() < options.node_ids().len();
        if has_wrong_clocks && (options.has_moves() || options.topology.shards().iter().any(is_partial)) {
            options.storm.keeps_time = true;
        }
        // The sessions take the place of the clients of the lists, and need the latest cluster version.
        Self {
            txn_count: 0,
            client_count: 0,
            keys: 1,
            has_holds: false,
            has_feed: false,
            has_old_bundles: false,
            ..options
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_wrong_clocks_keep_the_cluster_time_unless_each_has_all_shards() {
        let overrides = Overrides { has_extremes: Some(false), ..Overrides::default() };
        let mut checked = 0;
        for seed in 0..500 {
            let options = Options::with_programs(seed, &overrides);
            let is_partial =
                options.topology.shards().iter().any(|shard| shard.nodes().len() < options.node_ids().len());
            if is_partial && options.storm.clocks.iter().any(|clock| clock.offset != 0) {
                assert!(options.storm.keeps_time, "seed {seed}");
                checked += 1;
            }
        }
        assert!(checked >= 5, "{checked}");
    }
}
